"""The next step of a rolling upgrade, from the status of the nodes."""

from collections.abc import Iterable, Iterator, Sequence

from node.api_types.node_status import NodeStatus
from node.api_types.problems import StatusProblem
from node.api_types.upgrade import UpgradeNode, UpgradeStatus, UpgradeStep
from node.monitoring.node_problems import LAG_ENTRIES_MAX
from node.monitoring.problem_rows import problem_row
from node.monitoring.replication_problems import find_digest_problems, has_reported_difference
from node.util.faults import START_WOULD_FAIL
from node.util.version import VersionKey, version_key


def newest_read(nodes: Iterable[NodeStatus]) -> int:
    """Return the newest format that any voter or learner reads."""
    return max((node.reads_format or 0 for node in nodes if node.member_role != "replica"), default=0)


def nodes_blocking_upgrade(needed: int, nodes: Iterable[NodeStatus]) -> tuple[str, ...]:
    """Return the nodes, as text, that are not known to read the format.

    A replica that is away does not count. If it comes back too old, it halts and keeps answering.
    """
    members = (node for node in nodes if not _is_absent_replica(node))
    return tuple(_describe_version(node) for node in members if (node.reads_format or 0) < needed)


def _is_absent_replica(node: NodeStatus) -> bool:
    return node.member_role == "replica" and node.reads_format is None


def _describe_version(node: NodeStatus) -> str:
    return f"{node.name} (version {node.version})" if node.version else f"{node.name} (does not answer)"


def upgrade_status(cluster_format: int, nodes: Sequence[NodeStatus]) -> UpgradeStatus:
    """Return the next step for a cluster of this format."""
    # Replicas come first, as the voters do not wait for them. The leader comes last, so it changes only once.
    in_order = sorted(nodes, key=lambda node: (node.member_role != "replica", node.role == "leader", node.name))
    newest_format = max(cluster_format, newest_read(nodes))
    step, next_node, text = _next_step(in_order, is_unfinished=newest_format > cluster_format)
    rows = [
        UpgradeNode(
            node.name, "leader" if node.role == "leader" else node.member_role, node.version, node.reads_format
        )
        for node in in_order
    ]
    return UpgradeStatus(step, next_node, text, cluster_format, newest_format, rows)


def _next_step(nodes: list[NodeStatus], *, is_unfinished: bool) -> tuple[UpgradeStep, str | None, str]:
    answering = [node for node in nodes if node.reads_format is not None]
    newest = max(answering, key=_release)
    older = [node for node in answering if _release(node) < _release(newest)]
    if older:
        name = older[0].name
        progress = f"{len(answering) - len(older)} of {len(nodes)} nodes run version {newest.version}"
        if obstacle := _find_obstacle(nodes, restarted=name):
            return "wait", name, f"{progress}; do not restart {name} yet: {obstacle}"
        return "upgrade", name, f"{progress}; upgrade {name} next: {_restart_effect(nodes, older[0])}"
    who = "all nodes" if len(answering) == len(nodes) else "the nodes that answer"
    progress = f"{who} run version {newest.version}"
    obstacle = _find_obstacle(nodes)
    if is_unfinished and obstacle:
        return "wait", None, f"{progress}; do not finish the upgrade yet: {obstacle}"
    if is_unfinished:
        return "finish", None, f"{progress}; finish the upgrade when you no longer need to go back"
    if obstacle:
        return "none", None, f"{progress}; do not begin an upgrade now: {obstacle}"
    first = answering[0]
    return (
        "none",
        first.name,
        f"{progress}; for a newer version, begin an upgrade with {first.name}: {_restart_effect(nodes, first)}",
    )


def _release(node: NodeStatus) -> tuple[int, VersionKey]:
    return node.reads_format or 0, version_key(node.version or "")


def find_data_conflict(nodes: list[NodeStatus]) -> str:
    """Return why the nodes' data forbids any further step; an empty text if it does not."""
    is_different = has_reported_difference(nodes) or any(find_digest_problems(nodes))
    return "the data of the nodes differs" if is_different else ""


def _find_obstacle(nodes: list[NodeStatus], restarted: str = "") -> str:
    """Return why the cluster cannot spare a node now; an empty text if it can."""
    if conflict := find_data_conflict(nodes):
        return conflict
    for node in nodes:
        if node.name == restarted or node.member_role == "replica":
            continue
        if node.state == "connected":
            return f"the status of {node.name} is unknown"
        if node.state in ("ready", "outdated") and not node.quorum:  # "outdated" would suggest an old version
            return f"{node.name} has no quorum"
        if node.state != "ready":
            return f"{node.name} is {node.state}"
        if (node.lag_entries or 0) > LAG_ENTRIES_MAX:
            return f"{node.name} is {node.lag_entries} changes behind"
    return ""


def _restart_effect(nodes: list[NodeStatus], restarted: NodeStatus) -> str:
    if any(fault.code == START_WOULD_FAIL for fault in restarted.faults):
        return "first correct its files, because it would not start again, or would lose a secret (see qdns status)"
    voters = sum(node.member_role == "voter" for node in nodes)
    if restarted.member_role == "voter" and voters < 3:
        return "changes and failover pause while it restarts"
    return "it is safe to restart it now"


def find_upgrade_problems(cluster_format: int, nodes: Sequence[NodeStatus]) -> Iterator[StatusProblem]:
    """Yield a note while an upgrade is in progress. Different versions alone degrade nothing."""
    status = upgrade_status(cluster_format, nodes)
    if status.step == "finish":
        yield problem_row("upgrade_unfinished", "note", status.text, "qdns upgrade finish")
    elif status.step != "none":
        yield problem_row("upgrade_in_progress", "note", status.text, "qdns upgrade status")
