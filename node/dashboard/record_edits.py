"""Turns edits of single records into one change of their RRsets.

A page identifies a record by a key derived from all its displayed values. So an edit is refused if somebody
else changed that record meanwhile, but not if they changed another record of the same name.
"""

from functools import reduce
from hashlib import blake2b
from operator import xor

import msgspec
from msgspec.structs import replace

from node.api.http.names import read_name, read_type
from node.api.http.problem_details import Problem
from node.api.record_index import IndexedRecord, record_text, records_of
from node.state.apply.signing import find_own_rrset
from node.state.model.command import ChangeZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import State
from node.util.text import format_seconds
from node.zone.name import Name, relative_text, to_text
from node.zone.rrset import (
    AAAA,
    A,
    RRset,
    comparable_rdatas,
    lowercase_names,
    record_comments,
    split_records,
    type_to_text,
    with_comments,
    with_records,
    without_deletion,
    written_rrset,
)
from node.zone.zone import Zone

_ONLY = "only"
_RECORDS_NAMED = 3


def record_key(record: IndexedRecord) -> str:
    """Return ``name/type/identity/version``. The identity finds the record again after somebody changed it."""
    rrset = record.rrset
    is_alone = len(rrset.rdatas) + len(rrset.disabled_rdatas) == 1
    identity = _ONLY if is_alone else _data_hash(record)
    return f"{to_text(rrset.name)}/{type_to_text(rrset.type)}/{identity}/{_version(record)}"


def editor_key(record: IndexedRecord) -> str:
    """Like ``record_key``, but it also finds the record after a change of its data: by the others of its RRset.

    That takes a pass over the RRset, which is too slow for each row of a page.
    """
    others = _combine_hashes(records_of(record.rrset)) ^ _combine_hashes([record])
    place = record_key(record).rsplit("/", 2)[0]
    return f"{place}/{_data_hash(record)}-{others:x}/{_version(record)}"


def _combine_hashes(records: list[IndexedRecord]) -> int:
    """Return a hash of the data of all records. XOR with that of one record gives the hash of the others."""
    return reduce(xor, (int(_data_hash(record), 16) for record in records), 0)


def _data_hash(record: IndexedRecord) -> str:
    # Automatic hints change by themselves, which is no edit.
    return _hash_data(record.rrset.type, record.rdata or b"")


def _hash_data(type_: int, rdata: bytes) -> str:
    return blake2b(lowercase_names(type_, rdata), digest_size=8).hexdigest()


def _version(record: IndexedRecord) -> str:
    shown = (_data_hash(record), record.rrset.ttl, record.comment, record.is_disabled)
    return blake2b(msgspec.msgpack.encode(shown), digest_size=8).hexdigest()


class RecordLookup:
    """What has become of the record that a key names."""

    def __init__(self, state: State, zone: Zone, key: str) -> None:
        """Raises ``Problem`` for a text that is no key."""
        if key.count("/") < 3:
            raise Problem("bad_request", "this is not a link to a record", "open the zone again")
        name_text, type_text, identity, version = key.rsplit("/", 3)
        name = read_name(name_text)
        type_ = read_type(type_text)
        rrset = find_own_rrset(state, zone, name, type_)
        self._title = f"{type_to_text(type_)} record for {relative_text(name, zone.name)}"
        self._type = type_
        self._identity = identity
        self._present = [] if rrset is None else records_of(rrset)
        unchanged = [record for record in self._present if _version(record) == version]
        self.is_unchanged = bool(unchanged)
        self.record = next(iter(unchanged or self._find_successors(identity)), None)
        """The record as it is now; None if it is gone, or cannot be told from the others of its RRset."""

    def _find_successors(self, identity: str) -> list[IndexedRecord]:
        """Return the record with the same data, or else the one that stands beside the same other records."""
        if identity == _ONLY:
            return self._present if len(self._present) == 1 else []
        data, _, others = identity.partition("-")
        if same := [record for record in self._present if _data_hash(record) == data]:
            return same
        total = _combine_hashes(self._present)
        return [record for record in self._present if f"{total ^ _combine_hashes([record]):x}" == others]

    def had_data(self, rdata: bytes) -> bool:
        """Return whether the record had this data when its editor was opened."""
        return self._identity.partition("-")[0] == _hash_data(self._type, rdata)

    def require_unchanged(self, hint: str) -> IndexedRecord:
        """Return the record. Raises ``Problem`` if it is not as the page showed it."""
        if self.record is None or not self.is_unchanged:
            raise Problem("precondition", self._describe_change(), hint)
        return self.record

    def _describe_change(self) -> str:
        if not self._present:
            return f"Someone else deleted the {self._title} in the meantime."
        records = self._present if self.record is None else [self.record]
        texts = [record_text(record) for record in records[:_RECORDS_NAMED]]
        if len(records) > len(texts):
            texts.append(f"{len(records) - len(texts)} more")
        rrset = records[0].rrset
        details = [f"TTL {format_seconds(rrset.ttl)}"]
        if records[0].comment:
            details.append(f'comment "{records[0].comment}"')
        if records[0].is_disabled:
            details.append("disabled")
        now = f"{' and '.join(texts)} ({', '.join(details)})"
        if self.record is not None:
            return f"Someone else changed the {self._title} in the meantime. It is now {now}."
        is_deleted = self._identity.partition("-")[2] == f"{_combine_hashes(self._present):x}"
        what = f"The {'address' if self._type in (A, AAAA) else 'record'} was {'deleted' if is_deleted else 'replaced'}"
        return f"{what} by someone else in the meantime. The {self._title} now has {now}."


class ZoneEdit:
    """Collects changes of records in one zone."""

    def __init__(self, state: State, zone: Zone) -> None:
        self._state = state
        self._zone = zone
        self._rrsets: dict[tuple[Name, int], RRset] = {}
        """The changed RRsets. One without records will be deleted."""

    def rrset(self, name: Name, type_: int) -> RRset | None:
        """Return an RRset with the changes so far; None if it has no records."""
        rrset = self._rrsets.get((name, type_)) or find_own_rrset(self._state, self._zone, name, type_)
        return rrset if rrset is not None and rrset.rdatas else None

    def remove(self, record: IndexedRecord) -> None:
        """Remove a record."""
        name = record.rrset.name
        type_ = record.rrset.type
        if rrset := self.rrset(name, type_):
            enabled, disabled = (
                [rdata for rdata in part if rdata != record.rdata] for part in split_records(rrset)
            )
            self._rrsets[name, type_] = with_records(without_deletion(rrset), enabled, disabled)

    def add(self, new: RRset) -> None:
        """Add the records of ``new``. The other records of that name and type get its TTL.

        Raises ``Problem`` if one of them exists.
        """
        key = (new.name, new.type)
        present = self.rrset(new.name, new.type)
        enabled, disabled = split_records(present) if present else ((), ())
        if comparable_rdatas(new.type, new.rdatas) <= comparable_rdatas(new.type, enabled + disabled):
            raise Problem("conflict", "This record already exists.")
        new_enabled, new_disabled = split_records(new)
        # The emptied RRset still has the texts and comments that clients of the PowerDNS API compare.
        model = without_deletion(present or self._rrsets.get(key) or new)
        rrset = with_records(replace(model, ttl=new.ttl), enabled + new_enabled, disabled + new_disabled)
        self._rrsets[key] = with_comments(rrset, record_comments(new))

    def set_ttl(self, record: IndexedRecord, ttl: int) -> None:
        """Set the TTL of a record, and so of all records of its name and type (RFC 2181 section 5.2)."""
        self._rrsets[record.rrset.name, record.rrset.type] = replace(record.rrset, ttl=ttl)

    def command(self) -> ChangeZone:
        """Return the command. It fails with ``precondition`` if the RRsets change before it is applied."""
        changes = tuple(
            PutRRset(written_rrset(rrset)) if rrset.rdatas else DeleteRRset(rrset.name, rrset.type)
            for rrset in self._rrsets.values()
        )
        command = ChangeZone(self._zone.name, changes, keep_leases=True)
        if len(changes) > 1:  # ``if_index`` covers only the first change
            return replace(command, if_serial=self._zone.serial)
        ((name, type_),) = self._rrsets
        return replace(command, if_index=self._zone.nodes[name].index if self._zone.get(name, type_) else 0)
