"""Status rows of replicas, without a request to each.

Every voter has a Raft connection to every replica, and reports on them in its own status. The leader's report is the
best: only the leader knows how much of the log each replica has.
"""

from collections.abc import Iterator, Mapping

import msgspec

from node.api_types.node_status import NodeStatus, ReplicaReport
from node.api_types.problems import StatusProblem
from node.cluster.peers import PeerAnswer, announced_url
from node.monitoring.problem_rows import problem_row
from node.state.event_values import format_some
from node.state.node_tags import decode
from node.util.text import one_line
from raft.status import PeerStatus, RaftStatus


def report_replicas(status: RaftStatus) -> dict[str, ReplicaReport]:
    """Return what this node knows of the replicas, by name. A replica knows nothing of the others."""
    names = status.replica_names
    if status.node in names:
        return {}
    return {peer.name: _report(peer, status.commit_index) for peer in status.learners if peer.name in names}


def _report(peer: PeerStatus, commit_index: int) -> ReplicaReport:
    tags = decode(peer.tags)
    # A new leader starts with a match index of 0, which says nothing about a replica that is away.
    index = peer.halt.applied_index if peer.halt is not None else peer.match_index or None
    return ReplicaReport(
        connected=peer.connected,
        api=announced_url(peer),
        last_contact_s=None if peer.last_contact_s is None else round(peer.last_contact_s, 3),
        index=index,
        lag_entries=None if index is None else max(0, commit_index - index),
        version=tags.version or None,
        reads_format=tags.reads_format or None,
        is_empty=peer.match_index is not None and peer.match_index <= 1,
        halt_reason=None if peer.halt is None else one_line(peer.halt.reason),
    )


def best_reports(status: RaftStatus, answers: Mapping[str, PeerAnswer]) -> dict[str, tuple[str, ReplicaReport]]:
    """Return a reporting node and its report for each replica: the leader's, else this node's, else any.

    A node without a quorum counts last: if it is cut off, all replicas look dead to it.
    """
    by_node = _reports_by_node(status, answers)
    has_quorum = {name: bool((answer.row or {}).get("quorum")) for name, answer in answers.items()}
    has_quorum[status.node] = status.has_quorum

    leader = status.leader
    if status.halt is not None:  # a halted replica does not learn of new leaders
        leader = next(
            (name for name, answer in answers.items() if (answer.row or {}).get("role") == "leader"), None
        )
    best: dict[str, tuple[str, ReplicaReport]] = {}
    # The best reporter sorts last, so its reports overwrite the others.
    for reporter in sorted(by_node, key=lambda name: (has_quorum[name], name == leader, name == status.node)):
        best |= {replica: (reporter, report) for replica, report in by_node[reporter].items()}
    return best


def find_reach_problems(
    status: RaftStatus, answers: Mapping[str, PeerAnswer], nodes: list[NodeStatus]
) -> Iterator[StatusProblem]:
    """Report each voter that could be elected, but has no connection to replicas that work.

    A voter without a quorum has a problem of its own, and so has a replica that the leader cannot reach.
    """
    by_node = _reports_by_node(status, answers)
    working = {row.name for row in nodes if row.state in ("connected", "ready")}
    for row in nodes:
        if row.member_role != "voter" or not row.quorum:
            continue

        unconnected = {name for name, report in by_node.get(row.name, {}).items() if not report.connected}
        if missed := sorted(unconnected & working):
            text = (
                f"{row.name} has no connection to some replicas ({format_some(missed)}), which answer SERVFAIL "
                "whenever it is the leader; open the Raft port between them"
            )
            yield problem_row("replicas_unreached", "warning", text, "qdns node show", row.name)


def _reports_by_node(
    status: RaftStatus, answers: Mapping[str, PeerAnswer]
) -> dict[str, dict[str, ReplicaReport]]:
    by_node = {name: _read_reports(answer) for name, answer in answers.items()}
    by_node[status.node] = report_replicas(status)
    return by_node


def _read_reports(answer: PeerAnswer) -> dict[str, ReplicaReport]:
    """Return the reports in the status of a node. A node of another version may use another format."""
    try:
        return msgspec.convert((answer.row or {}).get("replicas", {}), dict[str, ReplicaReport])
    except msgspec.ValidationError:
        return {}


def read_replica_problems(row: Mapping[str, object]) -> list[StatusProblem]:
    """Return the ``replica_problems`` in the status of a node. Other versions may use another format."""
    try:
        return msgspec.convert(row.get("replica_problems", []), list[StatusProblem])
    except msgspec.ValidationError:
        return []
