"""Changes of the members, and what a machine gets when it joins."""

from typing import Annotated, Literal

from msgspec import Struct

from node.api_types.field_types import Index, Timestamp, doc


class LeaderTermRow(Struct):
    """The leader of a term."""

    term: int
    leader: str
    at: Timestamp
    began: Annotated[bool, doc("whether the node saw the term begin")]


class ReplicationHistoryRow(Struct):
    """Recent replication lag and leaders, as one node saw them."""

    name: Annotated[str, doc("the node that recorded this history")]
    step_s: int
    step: Annotated[int, doc("number of the last step")]
    lag_entries: Annotated[
        dict[str, list[int | None]],
        doc("replication lag in log entries by node, oldest first; null where unknown"),
    ]
    leaders: list[LeaderTermRow]


class LogLevel(Struct):
    """Log level of a node."""

    node: str
    level: str


class NodesChanged(Struct):
    """Result of a change of the nodes."""

    index: Index
    changed: bool


class NodeAdded(NodesChanged):
    """The result of adding a node."""

    is_new: Annotated[bool, doc("false if it was already a member")]


NO_JOIN_TOKENS = (
    "this cluster lists its nodes in cluster.toml or has no online CA, so machines cannot join it with a token"
)
"""The detail of the refusal by which ``qdns node replace`` recognizes such a cluster."""


class JoinInfo(Struct):
    """What a machine needs before it joins."""

    ca: Annotated[str, doc("the certificates of the cluster's CA in PEM")]
    dns_port: int


class Admission(Struct):
    """What a new node needs to start."""

    role: Literal["voter", "replica"]
    site: str
    nodes: Annotated[list[dict[str, str]], doc("name, raft and api of the other voters")]
    configuration: Annotated[str, doc("cluster.toml of the node that answers")]
    files: Annotated[dict[str, str], doc("secrets and other files in Base64, by relative path")]
    raft_certificate: str
    api_certificate: str


class RenewedCertificate(Struct):
    """The new certificate of a replica."""

    certificate: Annotated[str, doc("in PEM")]
