"""The base class for clients of DNS services that change single records."""

from collections.abc import Sequence

from node.push.delivery import TTL_OPEN, PushReplacement
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import Provider, ProviderRow, grouped
from node.zone.name import ROOT, Name
from node.zone.rdata_text import rdata_from_text, rdata_to_text
from node.zone.rrset import AAAA, CNAME, A, lowercase_names


class RecordProvider(Provider):
    """A service that changes single records.

    An old record is changed into a new one, so that a full account still fails over. Further records are added before
    others are removed, so that an RRset is never empty. Only the types of services are supported, as each provider has
    its own syntax for the others.
    """

    batch_max = 1
    types = ("A", "AAAA", "CNAME")

    async def add(self, zone: Name, key: Key, ttl: int, text: str, neighbours: Sequence[ProviderRow]) -> None:
        """Add a record; ``neighbours`` are the present records of its name."""
        raise NotImplementedError

    async def update(self, zone: Name, row: ProviderRow, ttl: int, text: str) -> None:
        """Give a record this TTL and this value, and keep its other settings."""
        raise NotImplementedError

    async def remove(self, zone: Name, row: ProviderRow, neighbours: Sequence[ProviderRow]) -> None:
        """Remove a record; ``neighbours`` are the records that stay at its name. A missing one is no error."""
        raise NotImplementedError

    def parse_rdata(self, zone: Name, type_: int, text: str) -> bytes:
        """These services list the target of a CNAME without its final dot."""
        return rdata_from_text(type_, text, zone if text == "@" else ROOT)

    async def put(self, zone: Name, change: PushReplacement) -> None:
        """Make one replacement, after reading the present records again."""
        keys = [(change.name, type_) for type_ in (A, AAAA, CNAME)]
        rows_by_key = grouped(zone, keys, await self.rows(zone, change.name))
        neighbours = [row for rows in rows_by_key.values() for row in rows]
        rows = rows_by_key.get(change.key, [])
        present = self.rrset(zone, change.key, rows)
        if isinstance(present, PushError):
            raise present
        if present.rdatas != (change.before.rdatas if change.before else ()):
            raise PushError("conflict", "conflict", "someone else changed the records")

        ttl = 0 if change.after is None else change.after.ttl
        wanted = () if change.after is None else change.after.rdatas
        missing = [rdata_to_text(change.type, rdata) for rdata in wanted if rdata not in present.rdatas]
        kept = [row for row in rows if self._has_value_in(zone, change.key, row, wanted)]
        surplus = [row for row in rows if row not in kept]

        for row, text in zip(surplus, missing, strict=False):
            await self.update(zone, row, ttl, text)
        for text in missing[len(surplus) :]:
            await self.add(zone, change.key, ttl, text, neighbours)
        for row in surplus[len(missing) :]:
            neighbours.remove(row)
            await self.remove(zone, row, neighbours)
        for row in kept:
            if TTL_OPEN not in (ttl, row.ttl) and row.ttl != ttl:
                rdata = self.parse_rdata(zone, change.type, row.texts[0])
                await self.update(zone, row, ttl, rdata_to_text(change.type, rdata))

    def _has_value_in(self, zone: Name, key: Key, row: ProviderRow, rdatas: Sequence[bytes]) -> bool:
        return lowercase_names(key[1], self.parse_rdata(zone, key[1], row.texts[0])) in rdatas
