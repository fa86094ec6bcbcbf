"""The leader looks after the DNS ports of nodes without a Raft connection.

Their UDP workers may have outlived the main process, so it tells them that a majority works. A node that answers with
old data in spite of that is a critical problem.
"""

import asyncio
import contextlib
import heapq
from collections.abc import Sequence

from node.api.waiting.nodes import ADDRESSES_MAX, ask_dns_port, find_dns_addresses, find_dns_listeners
from node.api.waiting.progress import ServerProgress
from node.dns.server.secondary_monitor import ANSWER_S
from node.dns.sockets import ListenAddress
from node.dns.worker.process import make_notice
from node.dns_client import BadResponse, build_query, exchange_udp, read_response, with_random_id
from node.monitoring.context import NodeContext
from node.push.desired_rrsets import zone_change_index
from node.state.state import State
from node.util.addresses import host_of, is_loopback
from node.util.behind import BEHIND_S
from node.util.egress import is_own_address
from node.util.faults import ANSWERS_OUTDATED, Fault, faults
from node.util.threads import run_in_own_thread
from node.zone.name import ROOT, Name
from node.zone.rrset import SOA
from raft.status import PeerStatus, RaftStatus

_ZONES_ASKED = 3
_NOTICE_S = 0.5
"""Time for a notice to arrive. Workers do not reply to it."""


def find_absent_nodes(status: RaftStatus) -> dict[str, PeerStatus]:
    """Return the members without a connection by name; none unless this node leads a majority."""
    if status.role != "leader" or not (status.has_quorum and status.ready):
        return {}
    return {peer.name: peer for peer in (*status.peers, *status.learners) if not peer.connected}


async def check_absent_nodes(context: NodeContext, absent: dict[str, PeerStatus]) -> None:
    """Send the notices, and report the nodes that still answer with old data."""
    status = context.cluster.status()
    state = context.cluster.state
    peers = status.other_members
    addresses = find_dns_addresses(context, peers)
    nodes_by_host: dict[str, set[str]] = {}
    for member in state.all_members:
        nodes_by_host.setdefault(host_of(member.raft), set()).add(member.name)
    forwarded = {
        name: _find_forwarded_addresses(raft_host, listeners)
        for name, (raft_host, listeners) in find_dns_listeners(context, peers).items()
        if name in absent and nodes_by_host.get(raft_host, set()) <= {name}
    }
    notices = {member.name: make_notice(member.data_dir_id) for member in status.members}
    if not status.tells_of_majority:  # for example, if none of its nodes serves DNS
        notices = {}
    zones = await run_in_own_thread(_find_last_changed, lambda: _find_last_changed(state))
    progress = ServerProgress()

    async def check(peer: PeerStatus, own: Sequence[ListenAddress]) -> None:
        guessed = [address for address in forwarded.get(peer.name, ()) if address not in own]
        if notice := notices.get(peer.name):  # it has no effect on other nodes or servers
            await asyncio.gather(*(_send(notice, address) for address in (*guessed, *own)))
        if peer.last_contact_s is None or peer.last_contact_s > BEHIND_S:
            zone = min(zones, default=ROOT)
            confirmed = [address for address in guessed if await _leads_to(context, peer.name, address, zone)]
            # These come first, as the node's private address may belong to another machine in this network.
            await ask_dns_port(progress, peer.name, (*confirmed, *own), state, zones)

    await asyncio.gather(*(check(peer, addresses.get(name, ())) for name, peer in absent.items()))
    # A node that was starting has answered only after it connected and caught up, so its answer is not old.
    still_absent = find_absent_nodes(context.cluster.status())
    faults.end_all(ANSWERS_OUTDATED)
    for name in sorted(progress.outdated.intersection(still_absent)):
        text = (
            f"{name} is {progress.unconfirmed[name]}; "
            "its answers may point to servers that are down, so repair or stop it"
        )
        faults.begin(Fault(ANSWERS_OUTDATED, "critical", text, name), name)


def _find_forwarded_addresses(raft_host: str, listeners: Sequence[ListenAddress]) -> list[ListenAddress]:
    """Return the addresses that NAT may forward to the listeners of a node.

    For example, a node in another region listens on 10.0.0.5:53 and has the Raft address 192.0.2.3:7300. This
    machine can reach its DNS port only at 192.0.2.3:53.
    """
    if is_own_address(raft_host):
        return []
    ports = {address.port for address in listeners if not is_loopback(address.host)}
    return [ListenAddress(raft_host, port) for port in sorted(ports)[:ADDRESSES_MAX]]


async def _leads_to(context: NodeContext, node: str, address: ListenAddress, zone: Name) -> bool:
    """Return whether the server at an address has the NSID of a node.

    Another server with our zones may have the port: a secondary, a former primary, or a node under another host name.
    """
    query = with_random_id(build_query(zone, SOA, nsid=True))
    config = context.file.config
    nsid = node if config is None else config.tables_of(node).dns.nsid
    try:
        async with asyncio.timeout(ANSWER_S):  # also for the lookup of a host name
            packet = await exchange_udp(query, (address.host, address.port), ANSWER_S)
        response = read_response(packet, zone, SOA)
        return response is not None and response.read_nsid() == nsid.encode()
    except OSError, BadResponse:
        return False


def _find_last_changed(state: State) -> list[Name]:
    """Return the zones that changed last: a node that has missed any change has missed theirs."""
    return [zone.name for zone in heapq.nlargest(_ZONES_ASKED, state.zones.values(), key=zone_change_index)]


async def _send(notice: bytes, address: ListenAddress) -> None:
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_NOTICE_S):  # also for the lookup of a host name
            await exchange_udp(notice, (address.host, address.port), _NOTICE_S)
