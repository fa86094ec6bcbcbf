"""Problems of the zones that the cluster signs."""

from collections.abc import Iterator
from typing import Literal

from node.api_types.builders.dnssec import describe_queued_zones, describe_step
from node.api_types.problems import StatusProblem
from node.api_types.times import format_time
from node.monitoring.problem_rows import problem_row
from node.monitoring.zone_problems import DAY_S, SIGNATURE_DAYS
from node.state.apply.signing import find_queued_zones
from node.state.state import State, ZoneSigning
from node.zone.dnssec.signer import CLOCK_ERROR_S, VALIDITY_S
from node.zone.name import format_name


def find_signing_problems(state: State, now_s: int) -> Iterator[StatusProblem]:
    """Report why resolvers refuse signed zones now or will soon, and the steps that wait for an operator."""
    if queued := find_queued_zones(state, state.signing):
        yield problem_row("signing_queued", "note", describe_queued_zones(queued), "qdns dnssec status")
    for zone, signing in state.signing.items():
        if signing.is_queued:
            continue
        name = format_name(zone)
        left_s = signing.valid_until_s - now_s
        if signing.valid_until_s and left_s < SIGNATURE_DAYS * DAY_S:
            day = (format_time(signing.valid_until_s * 1000) or "")[:10]
            text = (
                f"the signatures of {name} {'expire' if left_s > 0 else 'expired'} on {day} "
                "and are not being renewed"
            )
            severity: Literal["critical", "warning"] = "critical" if left_s < 3 * DAY_S else "warning"
            yield problem_row("signatures_end", severity, text, "qdns dnssec status", name)
        yield from _signing_time_problems(name, signing, now_s)
        if signing.ds_tags and not signing.has_usable_ds:
            text = f"resolvers refuse {name}: the parent zone has no DS for its key {signing.ds_key.tag}"
            yield problem_row("ds_missing", "critical", text, "qdns dnssec status", name)
        elif signing.step in ("replace-ds", "withdraw-ds") and not signing.next_s:
            yield problem_row(
                "ds_outdated", "note", f"{name}: {describe_step(signing)}", "qdns dnssec status", name
            )


def expired_signatures_reason(state: State, now_s: int) -> str:
    """Return since when resolvers refuse every zone that the cluster signs; an empty text unless they do.

    Signatures from an import or a primary do not count. They end on all nodes at once, and concern only their zone.
    """
    last_end_s = 0
    for signing in state.signing.values():
        if signing.step != "unsign" and not signing.is_queued:
            last_end_s = max(last_end_s, max(signing.time_s, signing.ahead_s) + VALIDITY_S)
            if last_end_s >= now_s:
                return ""
    if not last_end_s:
        return ""
    return (
        f"all signatures of the zones that the cluster signs expired by {format_time(last_end_s * 1000)}, and it is "
        f"{format_time(now_s * 1000)}; check the clock of this node, and its connection to a leader"
    )


def _signing_time_problems(zone: str, signing: ZoneSigning, now_s: int) -> Iterator[StatusProblem]:
    """Report signatures from the future until all are replaced, and afterwards that the clock went back."""
    latest_s = signing.time_s if signing.valid_until_s else max(signing.time_s, signing.ahead_s)
    if latest_s - CLOCK_ERROR_S > now_s and signing.step != "unsign":
        text = (
            f"{zone} was signed at {format_time(latest_s * 1000)}, which is in the future; "
            "resolvers refuse these signatures until the leader has replaced them"
        )
        yield problem_row("signatures_ahead", "critical", text, "qdns dnssec status", zone)
    elif signing.ahead_s > now_s:
        text = (
            f"the clock went back after {zone} was signed at {format_time(signing.ahead_s * 1000)}; "
            f"check that the current time really is {format_time(now_s * 1000)}"
        )
        yield problem_row("clock_went_back", "note", text, "qdns doctor")
