"""What one node knows about one zone of a push target."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from node.push.delivery import WHOLE_ZONE, RecordKey, Suspects
from node.push.errors import PushError
from node.push.write_proofs import WriteProofs

_PASSING_ERROR_TRIES = 10
"""These take about ten minutes."""
LASTING_ERROR_TRIES = 4
"""Even an error that asks for the operator may be a provider's glitch, so a change gets a few quick tries."""


@dataclass(slots=True)
class ZoneProgress:
    """It outlasts attempts, so that each continues where the last one ended. Times are the event loop's, in seconds."""

    pushed: int = 0
    """The zone has the changes up to this plan, except for ``failed``."""
    read: int = 0
    """The plan of this node's last full reading."""
    read_at: float = 0.0
    """When the next full reading is due."""
    compared_at: float = 0.0
    """When this node last compared any records of the zone."""
    serial: int | None = None
    is_serial_due: bool = False
    sent_plan: int | None = None
    """The plan of this node's last message, until it is clear that the message has overwritten no newer one."""
    failed: dict[RecordKey, PushError] = field(default_factory=dict)
    """The records that the target refuses."""
    proofs: WriteProofs = field(default_factory=WriteProofs)
    is_retry_due: bool = False
    """Whether the refused records and proofs are due for another try."""
    urgent_tries: int = 0
    """So many further tries count as changes. The later ones share the quota of verifying."""
    suspects: Suspects = field(default_factory=dict)
    """Records that were refused; they are sent last and one by one."""
    waits_until: float = 0.0
    """The end of a wait that the provider has asked for."""
    stops: int = 0
    """How often in a row an error of the whole target has ended the zone's step."""
    interruptions: Counter[bool] = field(default_factory=Counter)
    """How often in a row a step was interrupted without progress, by ``Step.is_background``."""

    @property
    def since(self) -> int:
        """The plan after which changes must be compared. It is 0 if the whole zone was refused."""
        return 0 if any(key.type == WHOLE_ZONE for key in self.list_refusals()) else self.pushed

    @property
    def is_stopped(self) -> bool:
        """Whether the zone counts as refused for an error that would otherwise concern the whole target."""
        return any(error.scope == "target" for error in self.failed.values())

    @property
    def due_at(self) -> float:
        """When the zone next has background work."""
        return max(0.0 if self.is_retry_due or self.is_serial_due else self.read_at, self.waits_until)

    def count_try(self, errors: Mapping[RecordKey, PushError], *, is_change: bool, is_retry: bool) -> None:
        """Update ``urgent_tries`` for the errors of a step. Call it before they are stored in ``failed``."""
        if is_retry:
            self.urgent_tries = max(0, self.urgent_tries - 1) if errors else 0
        for key in errors.keys() - self.failed.keys():
            if errors[key].kind == "retryable":
                self.urgent_tries = _PASSING_ERROR_TRIES
            elif is_change:
                self.urgent_tries = max(self.urgent_tries, LASTING_ERROR_TRIES)

    def list_refusals(self) -> dict[RecordKey, PushError]:
        """Return the errors of changes and proofs. If an RRset has both, that of the change says more."""
        return self.proofs.list_refusals() | self.failed
