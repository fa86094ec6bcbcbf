"""Problems in the status."""

from typing import Annotated

from msgspec import UNSET, Struct, UnsetType

from node.api_types.field_types import Timestamp, doc
from node.state.explanation_types import Condition
from node.util.faults import FaultSeverity


class StatusProblem(Struct):
    """Something that needs attention, or a note on overrides and maintenance."""

    code: Annotated[str, doc("machine-readable code")]
    subject: Annotated[str, doc("the node, zone, service, push target or receiver, if any")]
    severity: FaultSeverity
    text: str
    since_at: Timestamp
    next: Annotated[list[str], doc("the command to run next")]
    state: Annotated[
        Condition | UnsetType, doc("the `health.state` of the service, if that is the problem")
    ] = UNSET
    is_pool: Annotated[bool | UnsetType, doc("true if it concerns a pool that nobody visits")] = UNSET


class FailureGroup(Struct):
    """Problems of services that have one cause."""

    summary: Annotated[StatusProblem, doc("the one problem that people read in their place")]
    codes: list[str]
    subjects: Annotated[list[str], doc("it stands for their problems that have one of the `codes`")]
