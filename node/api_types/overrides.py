"""The results of drains, forced verdicts and maintenance."""

from typing import Annotated

from msgspec import UNSET, Struct, UnsetType, field

from node.api_types.field_types import doc
from node.api_types.plans import AnswerChange
from node.api_types.schedule import ScheduledRow
from node.api_types.services import MaintenanceRow, OverrideRow
from node.api_types.writes import IsPartial, Skipped, Written
from node.health.endpoint_texts import label_with_address

MAINTENANCE_S = 3_600
"""The duration of a maintenance for which no end is given."""


class ChangedEndpoint(Struct):
    """An endpoint after a change of its override."""

    service: str
    address: str
    published: bool
    ttl: int | None
    override: OverrideRow | None
    name: Annotated[str, doc("the name of the endpoint; empty if it has none")]
    is_unvisited: Annotated[
        bool, doc("whether it is `published` only in a pool that no public name uses at the moment")
    ] = False

    @property
    def label(self) -> str:
        """The address, with its name if it has one."""
        return label_with_address(self.address, self.name)


class OverridesChanged(Written):
    """Result of draining, forcing or releasing endpoints."""

    endpoints: list[ChangedEndpoint]
    cached_s: Annotated[int, doc("seconds until resolvers have forgotten the former answers")]
    skipped: Skipped = field(default_factory=dict)
    is_partial: IsPartial = False
    plans: Annotated[
        list[ScheduledRow], doc("for a drain that begins later: its plan; `endpoints` is empty")
    ] = field(default_factory=list)
    answers: Annotated[list[AnswerChange], doc("for such a drain: the answers that it would change today")] = (
        field(default_factory=list)
    )


class MaintenanceChanged(Written):
    """Result of starting, planning or ending a maintenance."""

    service: str
    maintenance: MaintenanceRow | None
    published: int | UnsetType = UNSET
    endpoints: int | UnsetType = UNSET
    cancelled: Annotated[bool, doc("whether the next maintenance was cancelled, because none was running")] = (
        False
    )
    plans: Annotated[list[ScheduledRow], doc("all planned maintenances of the service")] = field(
        default_factory=list
    )


class RefreshedTargets(Struct):
    """Push targets of a service that are compared now."""

    service: str
    targets: list[str]
