"""Catalog zones, and the secondaries that transfer zones from the cluster."""

from typing import Literal

import msgspec
from msgspec import Struct

from node.api_types.field_types import Index


class CatalogStatus(Struct):
    """The present contents of a catalog zone."""

    members: list[str]
    serial: int


class CatalogRow(CatalogStatus):
    """A catalog with those keys of its definition that ``qdns`` reads."""

    name: str
    zones: list[str]
    group: dict[str, str]
    secondaries: list[str]
    index: Index


class SecondaryLag(msgspec.Struct, frozen=True):
    """One zone on one secondary."""

    zone: str
    secondary: str
    state: Literal["current", "behind", "ahead", "missing", "unsigned", "unreachable"]
    serial: int | None
    cluster_serial: int
    behind_s: int | None = None
    """Age of the oldest change that it lacks, as far as history and events go back."""
    warning: str = ""
