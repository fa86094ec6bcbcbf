"""The harm ``other_cluster``: a file is applied to a cluster that it was not written for."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome


def names_other_cluster(intent: Intent) -> bool:
    """Return whether the write comes from a file whose ``[cluster] name`` is not this cluster's."""
    return bool(intent.request.other_cluster)


def iter_other_cluster_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn that the file names another cluster."""
    if named := outcome.intent.request.other_cluster:
        yield (
            f"the file is for the cluster {named}, but this is {outcome.context.cluster_name}; "
            "choose the cluster with --api or qdns login, or correct [cluster] name"
        )
