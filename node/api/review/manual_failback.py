"""The advice that a write gives a name back to a primary that waits for its manual failback.

It is no harm, because the standby may have to leave at once. So a script acts, while ``qdns`` at a terminal and the
dashboard ask first.
"""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.state.changes.audit_log import find_entry
from node.state.endpoints import endpoint_names, serving_keys
from node.state.event_values import format_some
from node.state.model.command import Command
from node.state.model.command_types import ClearOverrides, EndHolds, SetOverrides
from node.state.state import ServiceState
from node.util.shell import quote_word
from node.zone.name import format_name, from_text


def find_waiting(stored: ServiceState) -> list[str]:
    """Return the endpoints that are out of DNS until an operator's failback."""
    if stored.service.failback.kind != "manual":
        return []
    serving = serving_keys(stored)
    return [key for key, row in stored.endpoints if row.is_waiting and key not in serving]


def iter_early_return_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the waiting endpoints that a write publishes by taking others away, also in a pool."""
    subjects = (event.data["service"] for event in outcome.events if event.kind == "service.records_changed")
    asked = {fqdn for step in outcome.intent.steps if _puts_back(step) for fqdn in step.own_services()}
    for fqdn in map(from_text, dict.fromkeys(subjects)):
        before = outcome.before.services.get(fqdn)
        if before is None or fqdn in asked or not (waiting := find_waiting(before)):
            continue
        after = outcome.visible.services.get(fqdn)
        if after is None or after.service.failback.kind != "manual":
            continue
        names = endpoint_names([before])
        serving = serving_keys(after)
        if labels := [names.get(key, key) for key in waiting if key in serving]:
            yield (
                f"{format_name(fqdn)} goes back to {format_some(labels)} without its manual failback, "
                "although it may lack the standby's latest data"
            )


def iter_lost_hold_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn that an undo leaves an endpoint in DNS that waited for its manual failback before the undone change."""
    purpose = outcome.intent.request.returning
    entry = find_entry(outcome.before.audit, purpose.index) if purpose and purpose.kind == "undo" else None
    for event in entry.events if entry else ():
        if event.kind != "endpoint.hold_ended" or event.data["hold"] != "failback":
            continue
        stored = outcome.visible.services.get(from_text(event.data["service"]))
        key = event.data["endpoint"]
        if stored is not None and stored.service.failback.kind == "manual" and key in stored.published:
            fqdn = format_name(stored.service.fqdn)
            yield (
                f"{fqdn}: {key} stays in DNS, because an undo cannot restore its wait for a manual failback; "
                f"to give the name to the standby, run: qdns service failover {quote_word(fqdn)} --to STANDBY"
            )


def _puts_back(step: Command) -> bool:
    """Return whether a step asks for endpoints to be published, as a failback or a failover does."""
    if isinstance(step, SetOverrides):
        return step.kind == "up" or bool(step.cleared)
    return isinstance(step, ClearOverrides | EndHolds)
