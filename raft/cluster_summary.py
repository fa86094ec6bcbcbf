"""Age and size of a cluster, by which an operator chooses between two clusters of one name."""

from typing import Annotated

import msgspec

_Count = Annotated[int, msgspec.Meta(ge=0)]


class ClusterSummary(msgspec.Struct, frozen=True, array_like=True):
    """The data of one node. It travels in handshakes, so later versions may only append fields with defaults."""

    created_ms: Annotated[int, msgspec.Meta(ge=0, le=2**47)]
    """See ``Membership.created_ms``."""
    entries: _Count
    """Log index up to which the node has applied entries."""
    zones: _Count
    rrsets: _Count
    cluster_id: Annotated[str, msgspec.Meta(max_length=255)]
