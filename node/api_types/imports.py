"""The results of imports and of their dry runs."""

from msgspec import UNSET, Struct, UnsetType

from node.api_types.field_types import Index
from node.api_types.plans import AnswerChange
from node.api_types.writes import MissingAddresses


class ImportReport(Struct):
    """The changes of a zone file, or of a dry run."""

    zone: str
    is_new: bool
    base_serial: int | None
    records: int
    rrsets_added: int
    rrsets_changed: int
    rrsets_removed: int
    diff: list[str]
    diff_is_cut: bool
    findings: list[str]
    default_ttl: int | UnsetType = UNSET
    """The zone's new default TTL. This is set only if the file's $TTL changes it apart from the SOA."""
    answers: list[AnswerChange] | UnsetType = UNSET
    """The answers of services, ALIAS records and automatic hints that would change.

    This is set only in a dry run, and only if there are such answers.
    """
    harms: list[str] | UnsetType = UNSET
    """Only in a dry run that finds any: the harms for which the import needs ``accept_loss=true``."""
    service_diff: list[str] | UnsetType = UNSET
    """Only when importing several files: the changes of services, client classes and their records."""
    shadowed: list[str] | UnsetType = UNSET
    """The name and type of each RRset that is left out because a service has its name.

    This is set only when several files are imported.
    """
    conflicts: list[str] | UnsetType = UNSET
    """The cluster's serial, services, overrides and classes that conflict with the zone.

    This is set only when several files are imported.
    """
    index: Index | UnsetType = UNSET
    serial: int | UnsetType | None = UNSET
    changed: bool | UnsetType = UNSET

    @property
    def has_changes(self) -> bool:
        """Whether the records or the default TTL change."""
        count = self.rrsets_added + self.rrsets_changed + self.rrsets_removed
        return count > 0 or self.default_ttl is not UNSET


class ImportReports(Struct):
    """The changes of several zone files, or of a dry run."""

    zones: list[ImportReport]
    refused: dict[str, str]
    """Only in a dry run: zones that cannot be imported, and why."""
    harms: list[str] | UnsetType = UNSET
    """Only in a dry run that finds any: the harms for which the import needs ``accept_loss=true``."""
    index: Index | UnsetType = UNSET
    changed: bool = False
    missing_addresses: list[MissingAddresses] = []
    """The host names in these zones that lack addresses afterwards. A dry run has none."""


class ZoneRestored(Struct):
    """The result of restoring a zone from a backup, or of a dry run."""

    zone: str
    records: int
    services: int
    key_tags: list[int]
    """The DNSSEC keys with which the cluster signs the zone."""
    problems: list[str]
    """Descriptions of anything that was not restored exactly, or does not work."""
    index: Index | UnsetType = UNSET
    changed: bool = False
