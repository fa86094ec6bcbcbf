"""The outages of ALIAS records: each has those of its service since it was set.

They are made on demand, because a zone may have thousands of ALIAS records above one service.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from node.state.event_queries import entry_time_ms
from node.state.outage_history import Outage, find_outages
from node.state.state import AliasState, ServiceState, State
from node.state.tree import find_pool, iter_tree
from node.util.cancellation import until_cancelled
from node.zone.name import to_text


@dataclass(frozen=True, slots=True)
class AliasLink:
    """An ALIAS that leads to a service."""

    name: str
    zone: str
    service: ServiceState
    index: int
    """Log index at which its target was set, or that of a later ALIAS on its way."""
    since_ms: int
    """The time of that entry; 0 if its event is no longer stored."""


def find_links(state: State, aliases: Iterable[AliasState]) -> list[AliasLink]:
    """Return those of the ALIAS records that lead to a service, even to one that the client may not see."""
    whole = state.whole
    times_ms: dict[int, int] = {}
    links = []
    for alias in until_cancelled(aliases):
        if (service := find_pool(whole, alias.host)) is None:
            continue
        index = max(_iter_indexes(whole, alias))
        if index not in times_ms:  # an import sets many in one entry
            times_ms[index] = entry_time_ms(whole, index)
        links.append(
            AliasLink(to_text(alias.definition.fqdn), to_text(alias.zone), service, index, times_ms[index])
        )
    return links


def _iter_indexes(state: State, alias: AliasState) -> Iterator[int]:
    for publisher in iter_tree(state, alias):
        if not isinstance(publisher, AliasState):
            return
        yield publisher.target_index or publisher.index


def iter_alias_outages(
    state: State, links: Sequence[AliasLink], first_position: tuple[int, int], since_ms: int, until_ms: int
) -> Iterator[Outage]:
    """Yield the outages of ALIAS records from a position on, by position and name.

    Those that cannot reach into the period are left out.
    """
    by_service: dict[str, list[AliasLink]] = {}
    for link in sorted(links, key=lambda link: link.name):
        by_service.setdefault(to_text(link.service.service.fqdn), []).append(link)

    # Outages whose events are gone all have the first position.
    by_position: dict[tuple[int, int], list[Outage]] = {}
    for outage in find_outages(state.whole) if links else ():
        if (
            outage.service in by_service
            and outage.position >= first_position
            and outage.may_overlap(since_ms, until_ms)
        ):
            by_position.setdefault(outage.position, []).append(outage)

    for outages in until_cancelled(by_position.values()):
        inherited = [
            _inherit(state, link, outage)
            for outage in outages
            for link in by_service[outage.service]
            if outage.outcome == "ongoing" or max(outage.position[0], outage.end_index) > link.index
        ]
        yield from sorted(inherited, key=lambda outage: outage.service)


def _inherit(state: State, link: AliasLink, outage: Outage) -> Outage:
    inherited = replace(outage, service=link.name, zone=link.zone, is_of_alias=True, target=outage.service)
    if outage.position[0] < link.index:  # the visitors of the ALIAS have had only the rest of it
        inherited.start_ms = link.since_ms or None
    if link.service.service.fqdn not in state.services:
        inherited.target = ""
        inherited.phases = []
    return inherited
