"""Warnings about what a write has done to services, read from its events. It need not have named these services."""

from collections.abc import Collection, Iterator

from node.api.review.outcome import Outcome
from node.state.endpoints import counted_states, dead_published, unhealthy_keys
from node.state.event_values import format_some
from node.state.model.token_scopes import whole_zones
from node.state.state import Event
from node.state.texts.events import event_text
from node.state.texts.sentences import describe_event
from node.util.cancellation import until_cancelled
from node.zone.name import format_name, from_text, to_text

_WARNING_EVENTS = ("endpoint.unresolved", "service.down", "service.fail_open_started")


def _find_effects(outcome: Outcome, kinds: Collection[str]) -> list[Event]:
    """Return the events of these kinds that a write has caused.

    A client that is limited to zones must not learn who else points at its names, so it hears only of services that it
    may read.
    """
    events = [event for event in outcome.events if event.kind in kinds]
    readable = outcome.identity.readable_zones if events else None
    return [event for event in events if readable is None or event.zone in map(to_text, readable)]


def effect_warnings(outcome: Outcome) -> list[str]:
    """Return warnings about what a write did to services and ALIAS records, also through host names.

    Writes of records are never refused for that.
    """
    warnings = []
    for event in _find_effects(outcome, _WARNING_EVENTS):
        service = event.data["service"].removesuffix(".")
        if event.kind == "service.down":
            warnings.append(f"{describe_event(event)} now")
        elif event.kind == "service.fail_open_started":
            warnings.append(f"{service} fails open now, and publishes endpoints that are down")
        elif whole_zones(outcome.identity.scopes) is None:
            warnings.append(f"{service} points to {event.data['endpoint']}: {event_text(event)}")
    return warnings


def iter_last_good_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if, by a write, ``last_good`` publishes a down or new endpoint in place of a dead one.

    For example, the dead primary of a database is drained for the repair, and its replicas get the name.
    """
    events = _find_effects(outcome, ("service.records_changed",))
    for fqdn in until_cancelled(dict.fromkeys(from_text(event.subject) for event in events)):
        old = outcome.before.services.get(fqdn)
        new = outcome.after.services.get(fqdn)
        if old is None or new is None or new.service.when_down != "last_good":
            continue
        displaced = sorted({*dead_published(old), *old.awaited}.difference(new.published))
        added = unhealthy_keys(new).intersection(new.published, counted_states(new)).difference(old.published)
        if displaced and added:
            yield (
                f"{format_name(fqdn)}: last_good now publishes {format_some(sorted(added))} in place of "
                f"{format_some(displaced)}, without a passed check; if that is a database's replica, "
                "promote it, or give the name back with qdns service failover"
            )
