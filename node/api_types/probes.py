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

    def describe_total_failure(self) -> str:
        """Say why one endpoint has failed a new check if none has passed it; else return an empty text."""
        probes = [probe for node in self.nodes for probe in node.probes]
        failed = next((probe for probe in probes if probe.result == "down"), None)
        if failed is None or any(probe.result == "up" for probe in probes):
            return ""
        return f"the new check fails on all endpoints of {self.service} ({failed.label}: {failed.evidence})"


class HeartbeatReceipt(Struct):
    """A received heartbeat, its lease, and the endpoint."""

    service: str
    address: str
    node: str
    lease_s: int
    verdict: HealthVerdict
    published: bool
    index: Index
