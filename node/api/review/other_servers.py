"""Advice about push targets and secondaries that will answer differently than the nodes."""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.api.review.rrsets import iter_written_rrsets
from node.state.model.command import (
    ChangeZone,
    Command,
    PutService,
    steps_of,
)
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import Delivery, State
from node.state.texts.problems import describe_delivery
from node.state.wildcard_fallthrough import (
    can_lose_family,
    describe_fallthrough,
    describe_long_denial,
    is_served_elsewhere,
    iter_fallthroughs,
)
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name
from node.zone.rrset import AAAA, ALIAS, CNAME, A

_WILDCARD_LABEL = b"\x01*"


def iter_push_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if a write has changed the answer of a service or ALIAS, and a push target is unlikely to get that soon."""
    state = outcome.visible
    index = outcome.index
    words = {
        name: describe_delivery(state.deliveries.get(name, Delivery()), index)[0] for name in state.targets
    }
    stuck = sorted(name for name, word in words.items() if word in ("paused", "failing"))
    if not stuck or outcome.is_waiting:  # the search below is too slow for every write
        return

    # The command does not name all of them: an ALIAS in any zone may follow what it has changed.
    publishers = until_cancelled(iter_publishers(state))
    zones = {publisher.zone for _, publisher in publishers if publisher.published_index == index}
    for name in stuck:
        if any(state.targets[name].spec.covers(zone) for zone in zones):
            yield f"push target {name} is {words[name]}, so it may still give the old answer: qdns push show {name}"


def iter_wildcard_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the written services and ALIAS records that other servers answer badly while they have no addresses."""
    state = outcome.after
    steps = steps_of(outcome.command)
    written = {zone_and_name for step in steps for zone_and_name in _iter_publishers_and_wildcards(state, step)}
    if not written:
        return

    has_secondaries = outcome.context.dns.monitor.has_secondaries
    fqdns = {name for _, name in written}
    if zones := {zone for zone, name in written if name.startswith(_WILDCARD_LABEL)}:
        fqdns.update(fqdn for fqdn, publisher in iter_publishers(state) if publisher.zone in zones)
    publishers = [*filter(None, (find_publisher(state, fqdn) for fqdn in sorted(fqdns)))]

    for publisher in publishers:
        is_redefined = publisher.index >= outcome.index  # a drain does not change what can happen
        if is_redefined and can_lose_family(publisher):
            warning = describe_long_denial(state, publisher, has_secondaries)
            if warning:
                yield warning
                break  # one is enough, as the remedy is for the whole zone

    for publisher, wildcard in iter_fallthroughs(state, publishers):
        zone = publisher.zone
        fqdn = publisher.definition.fqdn
        is_affected = (zone, fqdn) in written or (zone, wildcard) in written
        if is_affected and is_served_elsewhere(state, zone, wildcard, has_secondaries):
            yield f"{format_name(fqdn)}: {describe_fallthrough(publisher, wildcard)}"


def _iter_publishers_and_wildcards(state: State, step: Command) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the services, ALIAS records and wildcards that a step of a command writes."""
    if isinstance(step, ChangeZone):
        for rrset in iter_written_rrsets(step):
            if rrset.type == ALIAS or (
                rrset.name.startswith(_WILDCARD_LABEL) and rrset.type in (A, AAAA, CNAME)
            ):
                yield step.zone, rrset.name
        return
    for fqdn in [step.service.fqdn] if isinstance(step, PutService) else step.own_services():
        if publisher := find_publisher(state, fqdn):
            yield publisher.zone, fqdn
