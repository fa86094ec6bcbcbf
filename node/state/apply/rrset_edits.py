"""Merge the changes that one command makes to an RRset, so that it is sorted and checked once."""

import msgspec

from node.zone.rrset import (
    RRset,
    WrittenForm,
    charge_comparison,
    lowercase_names,
    record_comments,
    split_records,
    with_comments,
    without_deletion,
)


class RRsetEdit:
    """An RRset while records are added and removed. Each change costs only as much as its own records."""

    def __init__(self, present: RRset | None) -> None:
        self._model = present and without_deletion(present)
        """The RRset that gives the result its name and TTL."""
        self._comments = record_comments(self._model) if self._model and self._model.comments else {}
        self._rdatas: dict[bytes, bytes] = {}
        """The records by their form in lower case. A present record keeps the case of its names."""
        self._disabled: set[bytes] = set()
        """The keys of the disabled records."""
        self._texts: dict[bytes, str] = {}
        if present is not None:
            self._take(present)

    @property
    def is_empty(self) -> bool:
        """Whether no record is left."""
        return not self._rdatas

    @property
    def has_enabled(self) -> bool:
        """Whether a record is left that is not disabled."""
        return len(self._rdatas) > len(self._disabled)

    def add(self, given: RRset) -> None:
        """Add records, and take their TTL. A record that is added again takes the given state, and comment if any."""
        if given.comments:
            self._comments |= record_comments(given)
        if self._model is None or self.is_empty:
            self._model = given
        elif self._model.ttl != given.ttl:
            self._model = msgspec.structs.replace(self._model, ttl=given.ttl)
        self._take(given)

    def remove(self, given: RRset) -> None:
        """Remove records; those that are not there are ignored."""
        charge_comparison(given.type, given.rdatas)
        for rdata in given.rdatas:
            key = lowercase_names(given.type, rdata)
            self._rdatas.pop(key, None)
            self._disabled.discard(key)
            self._comments.pop(key, None)

    def finish(self) -> RRset | None:
        """Return the RRset, or None if it has no records."""
        if self._model is None or self.is_empty:
            return None
        enabled = tuple(sorted(rdata for key, rdata in self._rdatas.items() if key not in self._disabled))
        disabled = tuple(sorted(rdata for key, rdata in self._rdatas.items() if key in self._disabled))
        texts = tuple((rdata, self._texts[rdata]) for rdata in enabled + disabled if rdata in self._texts)
        comments = self._model.written.comments if self._model.written else ()
        rrset = msgspec.structs.replace(
            self._model,
            comments="",
            rdatas=enabled or disabled,
            disabled=not enabled,
            disabled_rdatas=disabled if enabled else (),
            written=WrittenForm(tuple(sorted(texts)), comments) if texts or comments else None,
        )
        return with_comments(rrset, self._comments) if self._comments else rrset

    def _take(self, rrset: RRset) -> None:
        enabled, disabled = split_records(rrset)
        charge_comparison(rrset.type, enabled + disabled)
        for rdata in disabled:
            key = lowercase_names(rrset.type, rdata)
            self._rdatas.setdefault(key, rdata)
            self._disabled.add(key)
        for rdata in enabled:
            key = lowercase_names(rrset.type, rdata)
            self._rdatas.setdefault(key, rdata)
            self._disabled.discard(key)
        if rrset.written is not None:
            self._texts.update(rrset.written.texts)
