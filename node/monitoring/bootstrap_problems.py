"""Problems of nodes that cannot form a cluster: most have no data, or their data is from two clusters."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from node.api_types.problems import StatusProblem
from node.api_types.times import format_time
from node.cluster.startup import describe_empty_majority
from node.monitoring.problem_rows import problem_row
from node.util.text import pluralize
from raft.cluster_summary import ClusterSummary
from raft.status import RaftStatus


def find_bootstrap_problems(status: RaftStatus) -> Iterator[StatusProblem]:
    """Yield the cluster-wide problems that follow from refused connections between this node and others."""
    survey = status.survey
    if survey.own_cluster is not None:
        text = _describe_clusters(status, survey.own_cluster)
        yield problem_row("two_clusters", "critical", text, "qdns backup create FILE --stale")
    elif survey.empty_voters and not status.has_quorum:
        yield problem_row(
            "majority_without_data", "critical", describe_empty_majority(status), "qdns node list"
        )


def explained_nodes(status: RaftStatus) -> set[str]:
    """Return the nodes whose refusals are explained by the problems of this module.

    The usual advice for a single refusal would be wrong for these nodes.
    """
    survey = status.survey
    if survey.other_clusters:
        return {status.node, *_connected(status), *survey.other_clusters}
    return set() if status.has_quorum else {*survey.empty_voters, *survey.holders}


def _connected(status: RaftStatus) -> list[str]:
    return [peer.name for peer in status.voting_peers if peer.connected]


def _describe_clusters(status: RaftStatus, own: ClusterSummary) -> str:
    others = status.survey.other_clusters
    names_by_id: dict[str, list[str]] = defaultdict(list)
    for name, summary in others.items():
        names_by_id[summary.cluster_id].append(name)
    clusters = {", ".join(sorted([status.node, *_connected(status)])): own}
    for names in names_by_id.values():
        clusters[", ".join(names)] = max((others[name] for name in names), key=lambda summary: summary.entries)
    by_age = sorted(clusters.items(), key=lambda cluster: (cluster[1].created_ms, cluster[0]))
    facts = " ".join(f"The cluster of {names} {_describe_summary(summary)}." for names, summary in by_age)
    return (
        f"{len(clusters)} clusters have the same name, and may give different DNS answers. {facts} {_compare(by_age)} "
        "Make a backup of each. Then stop the nodes of the unwanted cluster, run qdns node set-aside "
        "on them, and start them again; qdns status on a node that you keep then shows the next step"
    )


def _describe_summary(summary: ClusterSummary) -> str:
    created = (format_time(summary.created_ms) or "an unknown time")[:19].replace("T", " ")
    zones = pluralize(summary.zones, "zone")
    rrsets = pluralize(summary.rrsets, "RRset")
    return f"was created at {created} UTC, and has {zones} and {rrsets}"


def _compare(by_age: Sequence[tuple[str, ClusterSummary]]) -> str:
    """Recommend a cluster only if it is older and at least as large.

    Age alone is not enough, because a restore also creates a younger cluster.
    """
    (oldest_names, oldest), *younger = by_age
    largest_names, largest = max(by_age, key=lambda cluster: cluster[1].rrsets)
    if oldest.created_ms == younger[0][1].created_ms:
        return (
            "They have the same origin, for example after qdns node force-new-cluster:"
            " keep the one that has your latest changes."
        )
    if largest is not oldest:
        return (
            f"The cluster of {oldest_names} is older, but that of {largest_names} is larger: "
            "compare their zones before you choose."
        )
    size = "larger" if all(summary.rrsets < oldest.rrsets for _, summary in younger) else "at least as large"
    return (
        f"The cluster of {oldest_names} is older and {size}: keep it, unless you have replaced it on purpose."
    )
