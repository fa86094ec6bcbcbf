"""The results of probes and heartbeats."""

from typing import Annotated, Literal

from msgspec import Struct

from node.api_types.field_types import Index, doc
from node.health.endpoint_texts import label_with_address
from node.health.terms import HealthVerdict


class ProbeOutcome(Struct):
    """The result of one probe."""

    address: str
    result: Annotated[Literal["up", "down", "untested"], doc("untested: the node could not check")]
    latency_ms: int
    evidence: str
    host: Annotated[str, doc("the host name that resolved to this address; empty if there is none")]
    name: Annotated[str, doc("the name of the endpoint; empty if it has none")]

    @property
    def label(self) -> str:
        """The address, with its name or host name if it has one."""
        return label_with_address(self.address, self.name, self.host)


class NodeOutcomes(Struct):
    """The probes of one node."""

    name: str
    probes: list[ProbeOutcome]
    error: Annotated[str, doc("why the node did not take part")] = ""


class ServiceTestRow(Struct):
    """The results of a test, by node."""

    service: str
    nodes: list[NodeOutcomes]


class HeartbeatReceipt(Struct):
    """A received heartbeat, its lease, and the endpoint."""

    service: str
    address: str
    node: str
    lease_s: int
    verdict: HealthVerdict
    published: bool
    index: Index
