"""Explain why a starting node has not caught up yet, for the log, the status and the health endpoints."""

import asyncio
from collections.abc import Callable, Sequence

import structlog

from node.state.node_tags import NodeTags, decode
from node.state.state import State
from node.util.text import pluralize
from raft.status import RaftStatus

logger = structlog.get_logger()

POLL_S = 5.0
"""Seconds between two checks of the reason. Shorter starts are not logged."""


async def log_wait(find: Callable[[], str]) -> None:
    """Log the reason whenever it changes; return when the node has caught up."""
    logged = ""
    await asyncio.sleep(POLL_S)
    while reason := find():
        if reason != logged:
            logger.warning("node.waiting", detail=reason)
            logged = reason
        await asyncio.sleep(POLL_S)


def waits_for(state: State, replica: RaftStatus, own: NodeTags) -> str:
    """Return the reason and what to do; an empty text if the node has caught up, or has halted with data."""
    if state.seeded and (replica.ready or replica.halt is not None):
        return ""
    if replica.halt is not None:
        return replica.halt.reason
    if replica.leader is None or not replica.has_quorum:
        return _describe_leader_wait(replica)

    if replica.stuck_s:
        return f"no progress in catching up with the leader {replica.leader}; check the logs of both"
    received, total = replica.snapshot_bytes
    if total:
        return f"received {100 * received // total}% of the leader's snapshot"
    if state.seeded:
        changes = pluralize(replica.commit_index - replica.applied_index, "change")
        return f"catching up with the leader, {changes} to go"

    # The cluster has a leader, but no data yet.
    if reason := _describe_restore_wait(state, replica, own):
        return reason
    missing = [peer.name for peer in replica.voting_peers if not peer.connected]
    if missing:
        return f"the leader {replica.leader} is waiting a few seconds for {', '.join(missing)}"
    return f"the leader {replica.leader} has not created the cluster yet; check its log if this takes long"


def _describe_leader_wait(replica: RaftStatus) -> str:
    if replica.survey.empty_voters:
        return describe_empty_majority(replica)
    if replica.survey.has_data_vanished:
        return (
            "no node has data now, but one did after this node started. Mount the data directories and restart their "
            "nodes. Restart the nodes that show this message only to restore a backup or to create a new cluster"
        )
    return _describe_bootstrap_wait(replica) if replica.survey.awaited else _majority_problem(replica)


def _describe_restore_wait(state: State, replica: RaftStatus, own: NodeTags) -> str:
    """Return how far the restore of a backup is, or what holds it up; an empty text if neither applies."""
    others = {peer.name: decode(peer.tags) for peer in replica.voting_peers if peer.connected}
    backup_format = max(own.restore_format, *(tags.restore_format for tags in others.values()), 0)
    if state.restoring is not None:
        progress = f"{pluralize(state.restoring.next, 'piece')} so far"
        if backup_format:
            return f"the backup of {state.restoring.source} is being restored, {progress}"
        return (
            f"the restore of the backup of {state.restoring.source} has stopped, {progress}: "
            "no connected node has the file; start the node that had it with qdns restore again"
        )

    deciding = others if replica.node in replica.replica_names else {replica.node: own} | others
    too_old = [name for name, tags in deciding.items() if tags.reads_format < backup_format]
    if too_old:
        return f"a backup cannot be restored before {', '.join(too_old)} runs the version that wrote it: upgrade it"

    for peer in replica.voting_peers:
        if not peer.connected and decode(peer.last_tags).restore_format:
            return f"{peer.name} stopped before it could restore its backup; start it with qdns restore again"
    return ""


def describe_empty_majority(status: RaftStatus) -> str:
    """Explain which nodes still have the data after too many have lost it, and how to recover the cluster."""
    empty = status.survey.empty_voters
    holders = status.survey.holders
    voters = [name for name in holders if name not in status.replica_names]
    # An unreachable voter may have later changes than those that are known here.
    candidates = [name for name in status.voters if name not in empty]
    if not voters:
        # Voters that list a replica with data would never create the cluster for the backup.
        recovery = (
            f"run qdns backup create FILE --data DIR on the replica {holders[0]}, remove the replicas from the "
            "[[nodes]] of the voters, and restore that backup, "
            'as described under "Restore from a replica" in docs/guides/backup.md'
        )
        if candidates:
            recovery = f"start {', '.join(candidates)}; only if no voter has data, {recovery}"
    elif len(candidates) == 1:
        recovery = f"stop {candidates[0]}, and run qdns node force-new-cluster there"
    else:
        recovery = (
            f"stop {', '.join(candidates)}, and run qdns node force-new-cluster --dry-run on each; "
            "it says how to choose the one that continues"
        )
    return (
        f"{', '.join(empty)} lost {'its' if len(empty) == 1 else 'their'} data, "
        "and the other voters are not a majority; "
        f"keep the data of {', '.join(holders)}. If a data directory is just not mounted, mount it and restart its "
        f"node. Otherwise {recovery}"
    )


def _describe_bootstrap_wait(status: RaftStatus) -> str:
    awaited = ", ".join(status.survey.awaited)
    text = (
        f"this node has no data and waits for {awaited}, which may have it: a new cluster needs all listed nodes; "
        f"{_connection_advice(status, status.survey.awaited)}. If this node had data, mount its data directory and "
        "restart it"
    )
    if 2 * status.reached_voters > len(status.voters):
        text += f". If the cluster really is new, qdns node bootstrap creates it without {awaited}"
    return text


def _connection_advice(status: RaftStatus, missing: Sequence[str]) -> str:
    refusals = dict(status.refusals)
    silent = [name for name in missing if name not in refusals]
    advice = [f"start {', '.join(silent)}, or check the network and the firewall"] if silent else []
    advice += [f"no connection to {name} ({refusals[name]})" for name in missing if name in refusals]
    return "; ".join(advice)


def _majority_problem(replica: RaftStatus) -> str:
    voters = len(replica.voters)
    reached = replica.reached_voters
    missing = [peer.name for peer in replica.peers if not peer.connected]
    needed = voters // 2 + 1
    if reached >= needed:
        refused = [name for name in missing if name in dict(replica.refusals)]
        return "; ".join(filter(None, ("no contact with a leader yet", _connection_advice(replica, refused))))
    are = "is" if reached == 1 else "are"
    nodes = pluralize(voters, "node")
    return f"{needed} of {nodes} must be connected, but {reached} {are}; {_connection_advice(replica, missing)}"
