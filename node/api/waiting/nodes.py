"""Asks the nodes whether they answer DNS queries with a change.

A node confirms over its API. If its main process is dead, its UDP workers go on answering from the old data. So a node
that neither has a Raft connection nor answers over its API gets a query on its DNS port.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from node.api.context import ApiContext
from node.api.waiting.progress import ServerProgress
from node.cluster.leader_contact import Delay
from node.cluster.peers import PeerAnswer
from node.dns.server.secondary_monitor import ANSWER_S, read_serial
from node.dns.sockets import ListenAddress, ListenFailed, read_address
from node.dns_client import build_query, exchange_udp, with_random_id
from node.monitoring.context import NodeContext
from node.push.desired_rrsets import publisher_change_index, zone_change_index
from node.state.auto_hints import answers_vary
from node.state.node_tags import decode
from node.state.publishers import iter_publishers
from node.state.state import State
from node.util.addresses import host_of
from node.util.egress import is_own_address
from node.util.text import describe_halt
from node.zone.name import ROOT, Name, format_name
from node.zone.rrset import SOA
from raft.status import PeerStatus

ZONES_MAX = 32
"""A node without its main process is asked for this many serials at most; with more zones it has not confirmed."""
ADDRESSES_MAX = 4
_CUT_OFF = "not connected to the cluster"


async def ask_nodes(context: ApiContext, state: State, zones: Collection[Name]) -> ServerProgress:
    """Ask all nodes once whether they answer with this State, which must be a whole one."""
    status = context.cluster.status()
    halted = {peer.name for peer in (*status.peers, *status.learners) if peer.halt}
    # With ``min_index``, a node answers only when it has applied the write. The scope ``local`` would also make it
    # compute a digest of all zones.
    path = f"/v1/status?scope=monitor&min_index={state.index}"
    answers = await context.peers.ask(path, status.replica_names - halted)

    status = context.cluster.status()  # connections may have changed during the requests
    peers = status.other_members
    progress = ServerProgress()
    cut_off = []
    for name in sorted({*peers, *answers, *status.replica_names} - {context.node}):
        peer = peers.get(name)
        answer = answers.get(name, PeerAnswer(error="its API address is not known"))
        if peer is not None and peer.halt:
            progress.unconfirmed[name] = describe_halt("it", peer.halt.reason)
            if peer.connected:
                progress.outdated.add(name)
        elif answer.row is not None and answer.row["name"] == name:
            progress.confirmed.add(name)
            context.delays.of_nodes[name] = [Delay(*delay) for delay in answer.row.get("delays", ())]
        elif peer is not None and peer.connected:
            # Another node answers if, for example, a floating address has moved.
            reason = answer.error if answer.row is None else f"its API address leads to {answer.row['name']}"
            progress.add_lagging(name, reason)
        else:
            cut_off.append(name)

    if cut_off:
        addresses = find_dns_addresses(context, peers)
        await asyncio.gather(
            *(ask_dns_port(progress, name, addresses.get(name, ()), state, zones) for name in cut_off)
        )

    if await context.main_loop.run(context.cluster.wait_applied(state.index, ANSWER_S)):
        progress.confirmed.add(context.node)
        context.delays.of_nodes[context.node] = context.dns.freshness.find_delays(context.state().whole)
    else:
        progress.add_lagging(context.node, "its DNS answers are behind")
        progress.outdated.add(context.node)
    return progress


def find_dns_listeners(
    context: NodeContext, peers: Mapping[str, PeerStatus]
) -> dict[str, tuple[str, list[ListenAddress]]]:
    """Return for each node the host of its Raft address, and the addresses on which it listens for DNS queries.

    The addresses are those that the node announced. If it announced none, they come from the configuration file.
    """
    nodes = context.file.config.nodes if context.file.config else ()
    listeners = {node.name: (node.raft, node.dns) for node in nodes}
    for name, peer in peers.items():
        if announced := decode(peer.last_tags).dns:
            listeners[name] = peer.address, announced
    return {name: (host_of(raft), list(_read_addresses(dns))) for name, (raft, dns) in listeners.items()}


def _read_addresses(texts: Sequence[str]) -> Iterator[ListenAddress]:
    for text in texts:
        with contextlib.suppress(ListenFailed):  # nobody has checked what a node announces
            yield read_address(text)


def find_dns_addresses(context: NodeContext, peers: Mapping[str, PeerStatus]) -> dict[str, list[ListenAddress]]:
    """Return for each node the DNS addresses at which no other node answers."""
    listeners = find_dns_listeners(context, peers)
    addresses = {name: set(_iter_addresses(raft_host, dns)) for name, (raft_host, dns) in listeners.items()}
    # At an anycast address, a healthy node would confirm in place of the dead one.
    counts = Counter(address for own in addresses.values() for address in own)
    return {
        name: sorted((address for address in own if counts[address] == 1), key=str)[:ADDRESSES_MAX]
        for name, own in addresses.items()
    }


def _iter_addresses(raft_host: str, listeners: Sequence[ListenAddress]) -> Iterator[ListenAddress]:
    """Yield the addresses at which this machine can reach the listeners of a node."""
    for address in listeners:
        if address.is_wildcard:
            if (":" in address.host) == (":" in raft_host):  # in the other family its port may be closed
                yield ListenAddress(raft_host, address.port)
        # The 127.0.0.1:53 of another machine, or its floating address that has moved here, would lead to this one.
        elif not is_own_address(address.host) or is_own_address(raft_host):
            yield address


async def ask_dns_port(
    progress: ServerProgress,
    node: str,
    addresses: Sequence[ListenAddress],
    state: State,
    zones: Collection[Name],
) -> None:
    """Add a node to ``progress`` by what its DNS port says. If the port is closed, the node serves nobody.

    Of the addresses that answer, the first one counts.
    """
    names = sorted(filter(state.zones.__contains__, zones))[:ZONES_MAX] or [ROOT]
    outcomes = await asyncio.gather(*(_ask_serials(address, names) for address in addresses))
    serials = next((outcome for outcome in outcomes if isinstance(outcome, dict)), None)
    if serials is not None:
        if difference := _find_difference(state, zones, serials):
            progress.unconfirmed[node] = f"{_CUT_OFF}, but it still answers DNS queries {difference}"
            if any(serial is not None for serial in serials.values()):
                progress.outdated.add(node)
        else:
            progress.confirmed.add(node)
    elif not addresses:
        progress.unconfirmed[node] = f"{_CUT_OFF}, and no DNS address of its own is known"
    elif not any(isinstance(outcome, ConnectionRefusedError) for outcome in outcomes):
        progress.unconfirmed[node] = f"{_CUT_OFF}, and its DNS address {addresses[0]} cannot be reached"


async def _ask_serials(address: ListenAddress, zones: Sequence[Name]) -> dict[Name, int | None] | OSError:
    """Return the serials of zones, or the error of the first query. Stop at the first zone without a serial."""
    serials: dict[Name, int | None] = {}
    for zone in zones:
        try:
            async with asyncio.timeout(ANSWER_S):  # also for the lookup of a host name
                query = with_random_id(build_query(zone, SOA))
                response = await exchange_udp(query, (address.host, address.port), ANSWER_S)
        except OSError as error:
            return serials or error
        serials[zone] = read_serial(response, zone)
        if serials[zone] is None:
            break
    return serials


def _find_difference(state: State, zones: Collection[Name], serials: Mapping[Name, int | None]) -> str:
    """Return how the answers of a node with these serials may be outdated; an empty text if they are not."""
    for name, serial in serials.items():
        if name in state.zones and serial is not None and serial != state.zones[name].serial:
            return f"with serial {serial} of {format_name(name)}; the cluster has {state.zones[name].serial}"
    has_all_serials = bool(zones) and all(
        name in state.zones and serials.get(name) is not None for name in zones
    )
    return "" if has_all_serials and _serials_cover_answers(state, zones) else "from data that may be outdated"


def _serials_cover_answers(state: State, zones: Collection[Name]) -> bool:
    """Return whether equal serials mean equal answers. Answers by class, site or weight change without a new serial."""
    if state.classes:
        return False
    changed_at = {name: zone_change_index(state.zones[name]) for name in zones}
    return not any(
        answers_vary(state, publisher.zone, fqdn)
        or publisher_change_index(publisher) > changed_at[publisher.zone]
        for fqdn, publisher in iter_publishers(state)
        if publisher.zone in changed_at
    )
