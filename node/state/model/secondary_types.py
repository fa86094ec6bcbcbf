"""Secondary zones, which the cluster transfers from other name servers: definition, state and commands."""

from typing import Annotated, Any, Literal, Self

import msgspec

from node.state.model.command_base import BaseCommand, ZoneCommand
from node.state.model.command_types import Change, Row
from node.util.addresses import parse_server
from node.util.fields import Key, Spec, Typed
from node.util.validation import Listed, Require
from node.zone.field_types import DomainName, KeyNameOrEmpty
from node.zone.name import Name


class SecondaryZone(Spec, frozen=True):
    """A zone that the cluster transfers from other name servers."""

    name: Annotated[DomainName, Key("name of the zone", is_id=True, public=True)]
    primaries: Annotated[
        tuple[Annotated[str, Require(parse_server)], ...],
        Listed,
        Typed("ADDRESS"),
        Key(
            "servers to transfer the zone from, tried in this order; "
            "see [secondary zones](secondaries.md#secondary-zones)",
            name="primary",
            label="Primary servers",
            min_length=1,
            public=True,
            example=["192.0.2.53"],
        ),
    ]
    tsig: Annotated[
        KeyNameOrEmpty,
        Key("name of the TSIG key for transfers from the primaries", label="TSIG key", public=True),
    ] = ""
    tls: Annotated[
        str,
        Typed("NAME"),
        Key(
            "host name to expect in the primaries' certificates; setting it makes transfers use TLS",
            label="TLS name",
            public=True,
        ),
    ] = ""
    is_catalog: Annotated[
        bool,
        Key(
            "treat the zone as a catalog, and transfer the zones that it lists from the same primaries",
            name="catalog",
            public=True,
        ),
    ] = False

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> Self:
        """Add the usual port to the primaries: 53, or 853 with TLS."""
        is_tls = bool(values.get("tls"))
        values["primaries"] = tuple(parse_server(primary, is_tls=is_tls) for primary in values["primaries"])
        return cls(**values)


class SecondaryState(Row[SecondaryZone], frozen=True):
    """A secondary zone with its timers, in milliseconds since 1970 UTC by the cluster's time."""

    status: Literal["empty", "loaded", "expired"] = "empty"
    refreshed_ms: int = 0
    """When a primary last confirmed the zone. The expiry timer starts at this time."""
    checked_ms: int = 0
    due_ms: int = 0
    requested: int = 0
    """Log index of a NOTIFY or request that no refresh has covered yet, or 0."""
    forced: int = 0
    """Like ``requested``, but for a request to transfer the whole zone regardless of its serial."""
    failures: int = 0
    problem: str = ""
    """Why the last refresh failed, or which members of a catalog it left out."""
    catalog: Name | None = None
    """The catalog that added it."""
    label: bytes = b""
    """The zone's member label in that catalog."""


class PromoteZone(ZoneCommand, frozen=True):
    """Turn a secondary zone into a primary zone. A catalog is deleted, and its members are promoted."""

    is_step = True

    if_index: int | None = None


class RequestRefresh(BaseCommand, frozen=True):
    """Let the leader ask the primaries now; see ``SecondaryState.forced``. Other zones are ignored."""

    has_budget = False
    gives_access = False

    zones: tuple[Name, ...]
    force: bool = False


class FinishRefresh(ZoneCommand, frozen=True):
    """The result of a refresh that started at log index ``since``, when the zone had ``if_serial``."""

    is_automatic = True
    has_quota = True

    since: int
    if_serial: int
    serial: Annotated[int, msgspec.Meta(ge=0, lt=2**32)] | None = None
    """The primary's serial; None if the refresh failed."""
    changes: tuple[Change, ...] = ()
    staged: str = ""
    """ID of the import that has the changes, if they need several entries. A failure drops it."""
    problem: str = ""


class FollowCatalog(BaseCommand, frozen=True):
    """Add or delete some members of a transferred catalog; the conditions are those of ``FinishRefresh``."""

    is_automatic = True

    zone: Name
    since: int
    if_serial: int
    members: tuple[Name, ...]
    labels: tuple[bytes, ...]
    """The label of each member. An empty label deletes the member."""


class SerialConfirmation(msgspec.Struct, frozen=True, array_like=True):
    """At ``at_ms`` a primary had the zone's serial, in a refresh that started at log index ``since``."""

    zone: Name
    since: int
    serial: int
    at_ms: int


class UpdateTimers(BaseCommand, frozen=True):
    """Store refreshes that found nothing new, and expire zones whose time is up. Others are ignored."""

    is_automatic = True

    confirmed: tuple[SerialConfirmation, ...] = ()
    overdue: tuple[Name, ...] = ()
