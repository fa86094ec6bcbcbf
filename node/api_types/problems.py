"""Problems in the status."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Timestamp, doc
from node.util.faults import FaultSeverity


class StatusProblem(Struct):
    """Something that needs attention, or a note on overrides and maintenance."""

    code: Annotated[str, doc("machine-readable code")]
    subject: Annotated[str, doc("the node, zone, service, push target or receiver, if any")]
    severity: FaultSeverity
    text: str
    since_at: Timestamp
    next: Annotated[list[str], doc("the command to run next")]

    @property
    def effect(self) -> str:
        """The code, unless summaries word the problem differently.

        It is ``ipv4_down`` for a service that is down only for IPv4, and ``empty`` for one that has no address although
        nothing has failed.
        """
        if (self.code, self.severity) == ("no_address", "warning"):
            return "empty"
        is_for_ipv4 = self.text.startswith(
            (f"{self.subject} is down for IPv4", f"{self.subject} is still down for IPv4")
        )
        return "ipv4_down" if is_for_ipv4 else self.code
