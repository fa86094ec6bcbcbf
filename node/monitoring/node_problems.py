"""Problems of single nodes: their state, disks, probes and clocks."""

from collections import defaultdict
from collections.abc import Iterator

from msgspec.structs import replace

from node.api_types.node_status import NodeStatus, ProberStatus
from node.api_types.problems import StatusProblem
from node.monitoring.context import NodeContext
from node.monitoring.problem_rows import describe_difference, problem_row
from node.state.memory import MEMORY_HINT, MemoryUse
from node.state.state import State
from node.util.addresses import host_of, is_host_name, port_of
from node.util.faults import ANSWERS_OUTDATED
from node.util.text import describe_halt, format_seconds, pluralize
from raft.consensus.clocks import OFFSET_S_MAX
from raft.status import RaftStatus

MEMORY_WARNING_SHARE = 0.8
DISK_WRITE_MS_MAX = 250
LAG_ENTRIES_MAX = 100
"""Maximum number of log entries that a node may be behind before it is reported."""
LATE_PERCENT_MAX = 1.0
"""Maximum percentage of probes that may start late before the node is reported."""
STALE_S_MAX = 10.0
"""Maximum seconds that a replica may be without contact with a leader before it is reported."""


def find_node_problems(row: NodeStatus, *, is_cut_off: bool) -> Iterator[StatusProblem]:
    """Yield the problems in the status row of a node.

    ``is_cut_off`` is true if the node that asks has a quorum: another node without one is then isolated.
    """
    name = row.name
    show = ("qdns node show", row.name)
    if row.state == "unreachable":
        state = f"has been unreachable since {row.since_at[11:19]} UTC" if row.since_at else "is unreachable"
        text = f"{name} {state} ({row.error})"
        yield problem_row("node_unreachable", "warning", text, *show, since_at=row.since_at)
        return
    if row.state == "halted":
        text = describe_halt(name, row.error or "")
        yield problem_row("node_halted", "warning", text, *show)
        return

    if row.state == "unknown":
        code = "replica_unknown" if row.member_role == "replica" else "node_status_unknown"
        yield problem_row(code, "warning", f"the state of {name} is unknown: {row.error}", *show)
    if row.state == "starting":
        text = f"{name} is starting and answers SERVFAIL: {row.error or 'catching up with the leader'}"
        yield problem_row("node_starting", "warning", text, *show)

    yield from _answering_problems(row)
    if row.state == "connected" and row.error:  # a replica that was not asked has no error
        yield problem_row("node_status_unknown", "warning", f"{name} is connected; {row.error}", *show)
    if is_cut_off and row.quorum is False and not row.stalled_s:
        yield problem_row("node_isolated", "warning", f"{name} is not connected to the other nodes", *show)

    if (row.lag_entries or 0) > LAG_ENTRIES_MAX:
        yield problem_row("node_lags", "warning", f"{name} is {row.lag_entries} changes behind", *show)
    if row.member_role == "replica" and (row.stale_s or 0) > STALE_S_MAX:
        text = (
            f"{name} has had no contact with a leader for {format_seconds(round(row.stale_s or 0))}; "
            "its DNS data may be outdated"
        )
        yield problem_row("replica_stale", "warning", text, *show)

    if (row.disk_write_ms or 0) > DISK_WRITE_MS_MAX:
        text = f"the disk of {name} takes {row.disk_write_ms} ms per write; changes and failover may be slow"
        yield problem_row("disk_slow", "warning", text, *show)
    if row.unreadable:
        more = f" (and {len(row.unreadable) - 1} more)" if len(row.unreadable) > 1 else ""
        text = f"{name} cannot use the {row.unreadable[0]}{more}"
        yield problem_row("table_unreadable", "warning", text, "qdns config show")
    if row.probes is not None:
        yield from _probe_problems(name, row.probes, is_replica=row.member_role == "replica")


def _answering_problems(row: NodeStatus) -> Iterator[StatusProblem]:
    name = row.name
    show = ("qdns node show", row.name)
    if row.state == "outdated" and not row.has_caught_up:  # a lost quorum or connection has its own problem
        text = f"{name} has not caught up since it started: {row.error}"
        yield problem_row("node_outdated", "warning", text, *show)
    if row.state == "behind":
        yield problem_row("node_behind", "warning", f"{name} answers SERVFAIL: {row.error}", *show)
    if row.state == "expired":
        yield problem_row("data_expired", "critical", f"{name} answers SERVFAIL: {row.error}", *show)
    if row.worker_problem:
        text = f"{name} leaves DNS queries unanswered: {row.worker_problem}"
        yield problem_row("worker_failed", "critical", text, *show)


def find_fault_problems(row: NodeStatus) -> Iterator[StatusProblem]:
    """Yield what the components of a node have reported to ``node.util.faults``."""
    name = row.name
    for fault in row.faults:
        if fault.code == ANSWERS_OUTDATED:  # "ns1: ... stop it" would make an operator stop the healthy leader
            yield problem_row(fault.code, fault.severity, fault.text, "qdns node show", fault.subject)
            continue
        problem = problem_row(fault.code, fault.severity, f"{name}: {fault.text}", "qdns node show", name)
        yield replace(problem, subject=fault.subject or name)


def _probe_problems(name: str, probes: ProberStatus, *, is_replica: bool) -> Iterator[StatusProblem]:
    late = probes.late
    percent = probes.late_percent
    if late or percent > LATE_PERCENT_MAX:
        text = f"{percent:g}% of the probes of {name} start late, by up to {probes.delay_ms} ms"
        if late:
            text = f"{name} has {pluralize(late, 'overdue probe')}"
        is_full = probes.load >= 1
        why = "it has too many probes" if is_full else "its machine is busy or was paused"
        text += f", because {why}; its health votes are delayed"
        yield problem_row("probes_late", "warning", text, "qdns node show", name)
    if probes.isolated:
        text = f"{name} cannot reach any endpoint and does not vote; check its network"
        yield problem_row("probes_isolated", "warning", text, "qdns node show", name)
    if probes.stale and not is_replica:  # a replica never votes, and lacks the credentials of checks
        why = f": {probes.why_stale}" if probes.why_stale else ""
        text = f"{name} does not vote on {pluralize(probes.stale, 'endpoint')} that it cannot check{why}"
        yield problem_row("probes_stale", "warning", text, "qdns node show", name)


def find_memory_problems(memory: MemoryUse) -> Iterator[StatusProblem]:
    """Report data that needs most of the memory of the smallest voter."""
    if memory.needed_bytes >= MEMORY_WARNING_SHARE * memory.limit_bytes:
        text = f"{memory.describe()}; writes that do not fit are refused: {MEMORY_HINT}"
        yield problem_row("memory_low", "warning", text, "qdns zone list")


def find_clock_problems(status: RaftStatus) -> Iterator[StatusProblem]:
    """Report the nodes whose clocks are wrong, or that the voters do not agree on the time."""
    clock = status.clock
    if clock.is_disputed:
        voters_s = {name: offset_s for name, offset_s in clock.offsets_s.items() if name in status.voters}
        earliest = min(voters_s, key=voters_s.__getitem__)
        differences = ", ".join(
            f"{name} is {_offset_text(offset_s - voters_s[earliest])} {earliest}"
            for name, offset_s in voters_s.items()
            if name != earliest
        )
        text = (
            f"no majority agrees on the time: {differences}; signatures are not renewed, and drains, holds and "
            "maintenance do not start or end on schedule; synchronize the clocks with NTP"
        )
        yield problem_row("clocks_disagree", "warning", text, "qdns doctor")
        return
    for name, offset_s in clock.offsets_s.items():
        if abs(offset_s) > OFFSET_S_MAX:
            text = (
                f"the clock of {name} is {_offset_text(offset_s)} the cluster's time; synchronize it with NTP"
            )
            yield problem_row("clock_off", "warning", text, "qdns node show", name)


def _offset_text(offset_s: float) -> str:
    return f"{abs(offset_s):.1f} seconds {'ahead of' if offset_s > 0 else 'behind'}"


def _find_config_drift(nodes: list[NodeStatus]) -> Iterator[StatusProblem]:
    by_hash: dict[frozenset[tuple[str, str]], list[str]] = defaultdict(list)
    for row in nodes:
        if row.config_hashes:
            by_hash[frozenset(row.config_hashes.items())].append(row.name)
    if len(by_hash) > 1:
        difference = describe_difference("configuration", sorted(by_hash.values(), key=len))
        # A pair of setting and hash that not all nodes have names a setting that differs.
        not_shared = frozenset.union(*by_hash) - frozenset.intersection(*by_hash)
        settings = ", ".join(sorted({setting for setting, _ in not_shared}))
        text = f"{difference} in settings that must be equal: {settings}"
        yield problem_row("config_drift", "warning", text, "qdns config show")


def find_config_problems(
    context: NodeContext, state: State, nodes: list[NodeStatus]
) -> Iterator[StatusProblem]:
    """Report configuration files that differ from each other, or from the cluster's list of members."""
    # Another version may have more settings, or other hashes for the same file.
    for version in dict.fromkeys(row.version for row in nodes):
        yield from _find_config_drift([row for row in nodes if row.version == version])
    for row in nodes:
        yield from _address_problems(row)
    if not context.configured or not state.members:
        return
    voters = {member.name: member.raft for member in state.members}
    addresses = voters | {learner.member.name: learner.member.raft for learner in state.learners}
    differences = [
        *(f"{name} is in the file but not a member" for name in context.configured if name not in addresses),
        *(f"{name} is a member but not in the file" for name in voters if name not in context.configured),
    ]
    if differences:
        text = f"the configuration of {context.node} differs from the cluster: {'; '.join(differences)}"
        yield problem_row("config_differs", "warning", text, "qdns node list")


def _address_problems(node: NodeStatus) -> Iterator[StatusProblem]:
    """Report an unfinished move. The addresses of other nodes in a file do not matter: the log has them."""
    listed = node.raft
    configured = node.configured_raft
    if not listed or not configured or listed == configured:
        return
    has_host_name = is_host_name(host_of(listed)) or is_host_name(host_of(configured))
    if has_host_name or port_of(listed) != port_of(configured):
        command = f"qdns node set {node.name} --raft {configured}"
    else:
        command = f"qdns node move {node.name} {host_of(configured)}"
    text = f"{node.name} runs at {configured}, but the list of members has {listed}"
    yield problem_row("config_differs", "warning", text, command)
