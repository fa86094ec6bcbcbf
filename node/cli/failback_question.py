"""Asks at a terminal before a write gives a name to a primary that waits for its manual failback."""

from node.api_types.plans import FAILBACK_SKIPPED, DryRun
from node.cli.decoding import decode
from node.cli.errors import RefusedDryRun, usage
from node.cli.output import Json
from node.cli.session import Session, has_terminal


def confirm_early_return(session: Session, method: str, path: str, body: Json | None = None) -> None:
    """Try a write, and ask if it would skip a failback. A script is warned by the write itself. Raises ``Failure``."""
    if not session.needs_confirmation or not has_terminal():
        return
    count = len(session.warnings)
    try:
        preview = decode(DryRun, session.client.preview(method, path, body, params={"dry_run": "true"}))
    except RefusedDryRun:
        return  # the write reports the refusal
    finally:
        del session.warnings[count:]  # the write brings those that apply to it
    if texts := [finding.text for finding in preview.findings if finding.code == FAILBACK_SKIPPED]:
        session.warnings += texts
        if not session.ask("Make the change anyway?"):
            raise usage("cancelled")
