"""Merge the changes that one command makes to an RRset, so that it is sorted and checked once."""

import msgspec

from node.zone.rrset import RRset, charge_comparison, lowercase_names


class RRsetEdit:
    """An RRset while records are added and removed. Each change costs only as much as its own records."""

    def __init__(self, present: RRset | None) -> None:
        self._model = present
        """The RRset that gives the result its name, TTL, comment and state."""
        self._rdatas: dict[bytes, bytes] = {}
        """The records by their form in lower case. A present record keeps the case of its names."""
        if present is not None:
            self._take(present)

    @property
    def is_empty(self) -> bool:
        """Whether no record is left."""
        return not self._rdatas

    def add(self, given: RRset) -> None:
        """Add records, and take their TTL."""
        if self._model is None or self.is_empty:
            self._model = given
        elif self._model.ttl != given.ttl:
            self._model = msgspec.structs.replace(self._model, ttl=given.ttl)
        self._take(given)

    def remove(self, given: RRset) -> None:
        """Remove records; those that are not there are ignored."""
        charge_comparison(given.type, given.rdatas)
        for rdata in given.rdatas:
            self._rdatas.pop(lowercase_names(given.type, rdata), None)

    def finish(self) -> RRset | None:
        """Return the RRset, or None if it has no records."""
        if self._model is None or self.is_empty:
            return None
        return msgspec.structs.replace(self._model, rdatas=tuple(sorted(self._rdatas.values())))

    def _take(self, rrset: RRset) -> None:
        charge_comparison(rrset.type, rrset.rdatas)
        for rdata in rrset.rdatas:
            self._rdatas.setdefault(lowercase_names(rrset.type, rdata), rdata)
