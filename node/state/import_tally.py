"""What the imports under way add up to. One entry can start hundreds, and must not count all again for each."""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from node.state.state import StagedImport
from node.zone.name import Name


class ImportTally:
    """The imports by zone, and the RRsets of all their copies."""

    def __init__(self, imports: Iterable[tuple[str, StagedImport]]) -> None:
        self._by_zone: dict[Name, dict[str, StagedImport]] = defaultdict(dict)
        self.rrset_count = 0
        for id_, staged in imports:
            self.replace(id_, None, staged)

    def replace(self, id_: str, old: StagedImport | None, new: StagedImport | None) -> None:
        """Follow the start, the progress or the end of an import."""
        if old is not None:
            del self._by_zone[old.zone.name][id_]
            self.rrset_count -= old.zone.rrset_count
        if new is not None:
            self._by_zone[new.zone.name][id_] = new
            self.rrset_count += new.zone.rrset_count

    def of_zone(self, zone: Name) -> Mapping[str, StagedImport]:
        """Return the imports of a zone by ID."""
        return self._by_zone.get(zone, {})
