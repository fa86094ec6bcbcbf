"""The status of the cluster."""

from typing import Annotated, Literal

from msgspec import UNSET, Struct, UnsetType

from node.responses.field_types import Index, Row, doc, reference
from node.responses.node_status import NodeStatus
from node.responses.problems import StatusProblem
from node.responses.services import ServiceSummary
from node.responses.zones import ZoneSummary

Health = Literal["healthy", "degraded", "critical"]


class LogFormats(Struct):
    """Format of the cluster, newest format that a node reads, and nodes that block the upgrade."""

    present: int
    newest: int
    blocked_by: list[str]


class ClusterStatus(Struct):
    """Status of the cluster as one node sees it."""

    cluster: str
    health: Annotated[Health, doc("the combined health of the cluster and its services")]
    node: str
    leader: str | None
    term: int
    quorum: bool
    commit_index: Index
    applied_index: Index
    state_digest: str
    format: LogFormats
    nodes: list[NodeStatus]
    services: list[ServiceSummary]
    pushes: list[Annotated[Row, doc, reference("PushTarget")]]
    zones: list[ZoneSummary]
    problems: list[StatusProblem]
    frozen: Annotated[str | UnsetType, doc("why and since when the verdicts in `services` are frozen")] = UNSET
    behind: Annotated[str | UnsetType, doc("why this node is behind, if the cluster works without it")] = UNSET
