"""The base of the stand-ins whose API changes single records."""

import itertools
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from tests.support.push.providers.base import ZONE, Fake, RRsets


class FakeRecord(NamedTuple):
    id: int
    name: str
    type: str
    ttl: int
    text: str
    is_enabled: bool = True


class RecordFake(Fake):
    """Each record has an ID, which survives an update, and a TTL. ``rrsets`` shows the highest TTL."""

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.disabled: RRsets = {}
        """Records that are listed but not served. Only Dynu has them."""
        self._ids: dict[tuple[str, str, str, bool], int] = {}
        self._ttls: dict[tuple[str, str], dict[int, int]] = {}
        self._new_ids = itertools.count(1000)

    def save(self) -> dict[str, Any]:
        copies = {"disabled": dict(self.disabled), "_ids": dict(self._ids), "_ttls": dict(self._ttls)}
        return super().save() | copies

    def put(self, name: str, type_: str, ttl: int | None, texts: Sequence[str]) -> None:
        with self._lock:
            self._ttls.pop((name, type_), None)
            super().put(name, type_, ttl, texts)

    def records(self, zone: str, name: str | None = None, type_: str | None = None) -> list[FakeRecord]:
        keys = self.select({*self.rrsets, *self.disabled}, zone, name, type_)
        return [record for key in keys for record in self.records_of(*key)]

    def records_of(self, name: str, type_: str) -> list[FakeRecord]:
        records = []
        own_ttls = self._ttls.get((name, type_), {})
        for rrsets, is_enabled in ((self.rrsets, True), (self.disabled, False)):
            ttl, texts = rrsets.get((name, type_), (0, []))
            for text in texts:
                record_id = self._ids.setdefault((name, type_, text, is_enabled), self.new_id())
                records.append(
                    FakeRecord(record_id, name, type_, own_ttls.get(record_id, ttl), text, is_enabled)
                )
        return records

    def find(self, zone: str, record_id: str) -> FakeRecord | None:
        return next((record for record in self.records(zone) if str(record.id) == record_id), None)

    def new_id(self) -> int:
        return next(self._new_ids)

    def has_twin(self, record: FakeRecord) -> bool:
        """Return whether another record has the same name, type, value and state."""
        siblings = self.records_of(record.name, record.type)
        return any((other.text, other.is_enabled) == (record.text, record.is_enabled) for other in siblings)

    def add(self, record: FakeRecord) -> None:
        records = sorted([*self.records_of(record.name, record.type), record])
        self._ids[record.name, record.type, record.text, record.is_enabled] = record.id
        self._store(record.name, record.type, records)

    def remove(self, record: FakeRecord) -> None:
        records = [other for other in self.records_of(record.name, record.type) if other.id != record.id]
        del self._ids[record.name, record.type, record.text, record.is_enabled]
        self._store(record.name, record.type, records)

    def _store(self, name: str, type_: str, records: list[FakeRecord]) -> None:
        enabled = [record for record in records if record.is_enabled]
        disabled = [record for record in records if not record.is_enabled]
        ttl = max((record.ttl for record in enabled), default=0)
        self.put(name, type_, ttl, [record.text for record in enabled])
        self.disabled.pop((name, type_), None)
        if disabled:
            self.disabled[name, type_] = (disabled[0].ttl, [record.text for record in disabled])
        self._ttls[name, type_] = {record.id: record.ttl for record in records}
