"""Catalog zones, and the secondaries that transfer zones from the cluster."""

from msgspec import Struct


class CatalogStatus(Struct):
    """The present contents of a catalog zone."""

    members: list[str]
    serial: int
