"""The leader looks after the DNS ports of nodes without a Raft connection.

Their UDP workers may have outlived the main process, so it tells them that a majority works. A node that answers with
old data in spite of that is a critical problem.
"""

import asyncio
import contextlib
import heapq
from collections.abc import Sequence

from node.api.waiting.nodes import ask_dns_port, find_dns_addresses
from node.api.waiting.progress import ServerProgress
from node.dns.sockets import ListenAddress
from node.dns.worker.process import make_notice
from node.dns_client import exchange_udp
from node.monitoring.context import NodeContext
from node.push.desired_rrsets import zone_change_index
from node.state.state import State
from node.util.behind import BEHIND_S
from node.util.faults import Fault, faults
from node.util.threads import run_in_own_thread
from node.zone.name import Name
from raft.status import PeerStatus, RaftStatus

ANSWERS_OUTDATED = "answers_outdated"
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
    addresses = find_dns_addresses(context, {peer.name: peer for peer in (*status.peers, *status.learners)})
    notices = {member.name: make_notice(member.data_dir_id) for member in status.members}
    if not status.tells_of_majority:  # for example, if none of its nodes serves DNS
        notices = {}
    zones = await run_in_own_thread(_find_last_changed, lambda: _find_last_changed(state))
    progress = ServerProgress()

    async def check(peer: PeerStatus, own: Sequence[ListenAddress]) -> None:
        if notice := notices.get(peer.name):
            await asyncio.gather(*(_send(notice, address) for address in own))
        if peer.last_contact_s is None or peer.last_contact_s > BEHIND_S:
            await ask_dns_port(progress, peer.name, own, state, zones)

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


def _find_last_changed(state: State) -> list[Name]:
    """Return the zones that changed last: a node that has missed any change has missed theirs."""
    return [zone.name for zone in heapq.nlargest(_ZONES_ASKED, state.zones.values(), key=zone_change_index)]


async def _send(notice: bytes, address: ListenAddress) -> None:
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_NOTICE_S):  # also for the lookup of a host name
            await exchange_udp(notice, (address.host, address.port), _NOTICE_S)
