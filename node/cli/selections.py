"""Commands that change all zones, services or endpoints that selectors stand for.

The functions import the structs of responses themselves, so that ``--help`` does not wait for msgspec.
"""

from collections.abc import Sequence

from node.cli.api_address import segment
from node.cli.output import Json
from node.cli.session import Session
from node.cli.writes import confirm_preview, show_first, show_preview, show_skipped
from node.util.progress import show_progress
from node.util.selectors import has_wildcard
from node.util.text import pluralize


def names_one(session: Session, kind: str, selectors: Sequence[str]) -> bool:
    """Return whether the selectors are the name of one of the ``zones`` or ``services``.

    ``*.example.com`` is a pattern only if no object has this name.
    """
    first = selectors[0]
    if len(set(selectors)) > 1:
        return False
    return not has_wildcard(first) or session.client.find(f"/v1/{kind}/{segment(first)}") is not None


def write_selection(session: Session, method: str, path: str, body: Json, *, noun: str, verb: str) -> Json:
    """Make the change at once, as in an emergency, and list its objects. Raises ``Failure``."""
    reply = _write(session, method, path, body)
    if session.out.is_for_people:
        show_first(
            session.out, [f"  {name}   {reply['notes'].get(name, '')}".rstrip() for name in reply["selected"]]
        )
        show_skipped(session.out, reply["skipped"])
    _report(session, reply, noun, verb)
    return reply


def confirm_selection(session: Session, method: str, path: str, body: Json, *, noun: str, verb: str) -> Json:
    """Show what the change would do, ask for confirmation, and make it. Raises ``Failure``."""
    from node.api_types.plans import DryRun, harms_of
    from node.cli.decoding import decode

    if not session.settings.dry_run:  # else the write is the preview
        with show_progress("Planning the change"):
            preview = decode(DryRun, session.client.preview(method, path, body, params={"dry_run": "true"}))
        if session.out.is_for_people:
            show_preview(session.out, preview)
        if preview.changed:
            question = f"Change {pluralize(len(preview.selected or ()), noun)}?"
            confirm_preview(session, question, harms_of(preview.findings))
        # The node refuses the write if it would now concern other objects than those that were shown.
        body = body | {"plan": preview.plan}
    reply = _write(session, method, path, body)
    _report(session, reply, noun, verb)
    return reply


def _write(session: Session, method: str, path: str, body: Json) -> Json:
    with show_progress("Making the change"):
        reply = session.client.write(method, path, body)
    # A node that answers a retry may know only the result.
    return {"selected": [], "skipped": {}, "is_partial": False, "notes": {}} | reply


def _report(session: Session, reply: Json, noun: str, verb: str) -> None:
    objects = pluralize(len(reply["selected"]), noun) if reply["selected"] else f"the {noun}s are"
    text = f"{objects} {verb}" if reply["changed"] else "no changes"
    skipped = f"; {len(reply['skipped']):,} skipped" if reply["skipped"] else ""
    session.out.result(reply, text + skipped)
