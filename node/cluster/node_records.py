"""Background work for the cluster's name servers.

Their address records follow a node that was replaced or has moved. Name servers in a customer's zone stop being
the default for new zones.
"""

import ipaddress
from collections.abc import Callable
from functools import partial

import structlog
from msgspec.structs import replace

from node.cluster.cluster import Cluster
from node.state.apply.settings import FIRST_ZONE
from node.state.model.command import ChangeZone
from node.state.model.command_types import Change, Prerequisite, PutRRset, RemoveRdatas
from node.state.name_servers import (
    NodeRecord,
    addresses_in,
    all_name_servers,
    first_zone,
    is_foreign,
    iter_node_records,
    node_addresses,
    node_comment,
    node_rrset,
    shared_name_servers,
    source_zone,
)
from node.state.state import Accepted, State
from node.state.terms import SINGLE_KEY
from node.state.zone_queries import is_read_only
from node.util.addresses import is_host_name
from node.util.threads import run_in_own_thread
from node.util.timers import next_period
from node.zone.name import Name, format_name
from node.zone.rrset import record_comments, with_comments, with_records
from raft.proposal import Committed

logger = structlog.get_logger()

PERIOD_S = 1.0
RESCAN_PERIODS = 60
"""Periods between two scans while the members are unchanged. The scans catch refused changes and restored zones."""


async def follow_nodes(
    cluster: Cluster, is_writable: Callable[[Name], bool], has_tenant: Callable[[Name], bool]
) -> None:
    """Run on every node. The functions are those of ``AddressWriters``."""
    checked_index = -1
    seen: dict[str, str] = {}
    periods = 0

    while True:
        await next_period(PERIOD_S)
        status = cluster.status()
        state = cluster.state
        if status.has_quorum and state.index != checked_index:
            checked_index = state.index
            await mark_first_zone(cluster, has_tenant)

        if status.role != "leader" or not status.has_quorum or not status.ready:
            seen = {}
            continue

        # A new machine counts once it votes, as it has all zones then.
        running = {status.node, *(peer.name for peer in status.peers if peer.connected)}
        addresses = {node: address for node, address in node_addresses(state).items() if node in running}
        periods += 1
        if addresses == seen and periods < RESCAN_PERIODS:
            continue

        seen = addresses
        periods = 0
        for server, command in await run_in_own_thread(follow_nodes, partial(plan_changes, state, addresses)):
            if not may_follow(state, command.zone, server, is_writable):
                continue
            outcome = await cluster.propose(command, actor=status.node, reason="the node has a new address")
            if not (isinstance(outcome, Committed) and isinstance(outcome.result, Accepted)):
                logger.warning(
                    "name_server.not_updated", name=format_name(server)
                )  # the status reports the old address


async def mark_first_zone(cluster: Cluster, has_tenant: Callable[[Name], bool]) -> None:
    """Record in the log if a limited client can change the name servers of the first zone.

    Otherwise a customer could point them at a server of its own, and they would be the default again when its
    token expires. Every node does this, as each knows only the keys and tokens of its own configuration file.
    """
    state = cluster.state
    first = first_zone(state)
    if not first.has_had_tenant and is_foreign(state, first.zone, has_tenant):
        command = FIRST_ZONE.put(replace(first, has_had_tenant=True), FIRST_ZONE.index_of(state, SINGLE_KEY))
        await cluster.propose(command, actor=cluster.status().node)  # if it fails, the next change repeats it


def may_follow(state: State, apex: Name, server: Name, is_writable: Callable[[Name], bool]) -> bool:
    """Return whether a record's comment counts. A limited client could write one to learn a node's private address."""
    is_default = apex == source_zone(state) and server in shared_name_servers(state)
    return is_default or not is_writable(server)


def plan_changes(state: State, addresses: dict[str, str]) -> list[tuple[Name, ChangeZone]]:
    """Return the name servers that must change, with their commands. ``addresses`` is by the name of the node."""
    planned = []
    for record in iter_node_records(state, all_name_servers(state)):
        address = addresses.get(record.node, record.address)
        if address == record.address or is_host_name(address) or is_read_only(state, record.zone):
            continue
        if command := _plan_change(record, address):
            planned.append((record.rrset.name, command))
    return planned


def _plan_change(record: NodeRecord, address: str) -> ChangeZone | None:
    old = record.rrset
    new = node_rrset(record.rrset.name, record.node, address)
    present = addresses_in(old)
    conditions = [Prerequisite("rrset-equals", old.name, old.type, old.rdatas)]
    former_comment = node_comment(record.node, record.address)
    comments = {key: "" for key, text in record_comments(old).items() if text == former_comment}
    comments |= record_comments(new)
    changes: list[Change]
    if record.address not in present:
        if address not in present:
            return None  # the operator chose another address
        changes = [PutRRset(with_comments(old, comments))]  # qdns node move has changed the data
        return ChangeZone(record.zone.name, tuple(changes), tuple(conditions))
    former = ipaddress.ip_address(record.address)
    if former.is_global and not ipaddress.ip_address(address).is_global:
        return None  # the new machine is behind NAT, and only the operator knows its public address
    if new.type == old.type:
        rdatas = {*old.rdatas, *new.rdatas} - {former.packed}
        moved = with_records(replace(old, written=None), rdatas, old.disabled_rdatas)
        changes = [PutRRset(with_comments(moved, comments))]
    elif record.zone.get(new.name, new.type) is None:
        conditions.append(Prerequisite("rrset-absent", new.name, new.type))
        changes = [
            RemoveRdatas(node_rrset(old.name, record.node, record.address)),
            PutRRset(replace(new, ttl=old.ttl)),
        ]
    else:
        return None  # the records of the other address family are the operator's
    return ChangeZone(record.zone.name, tuple(changes), tuple(conditions))
