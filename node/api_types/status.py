"""The status of the cluster."""

from typing import Annotated, Literal

from msgspec import UNSET, Struct, UnsetType

from node.api_types.field_types import Index, Row, doc, reference
from node.api_types.node_status import NodeStatus
from node.api_types.problems import FailureGroup, StatusProblem
from node.api_types.services import ServiceSummary
from node.api_types.zones import ZoneSummary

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
    failure_groups: Annotated[
        list[FailureGroup], doc("the problems of services that have one cause; empty with `brief`")
    ] = []
    frozen: Annotated[str | UnsetType, doc("why and since when the verdicts in `services` are frozen")] = UNSET
    behind: Annotated[str | UnsetType, doc("why this node is behind, if the cluster works without it")] = UNSET
    merged_problems: Annotated[
        list[StatusProblem] | UnsetType,
        doc("only with `brief`: the problems for people, with one for each of the `failure_groups`"),
    ] = UNSET
