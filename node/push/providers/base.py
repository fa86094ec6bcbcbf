"""Base classes for clients of DNS services."""

import ipaddress
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import quote

from node.push.delivery import TTL_OPEN, PushReplacement, RecordKey, ServerRRsets
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.http_client import HttpApi
from node.zone.name import BadName, Name, from_text, relative_text, to_text
from node.zone.rrset import (
    AAAA,
    SOA,
    A,
    BadRdata,
    RRset,
    lowercase_names,
    make_rrset,
    rdata_from_text,
    type_from_text,
    type_to_text,
)
from node.zone.zone import negative_ttl

FEW_KEYS = 4
"""Maximum number of RRsets that are read one by one; for more, the whole zone is listed."""


class ProviderRow(NamedTuple):
    """An RRset, or one record of it, as a service lists it."""

    name: str
    """The name is absolute with a final dot, else relative to the zone."""
    type: str
    ttl: int
    texts: Sequence[str]
    id: str = ""
    problem: str = ""
    """The reason if it cannot be replaced."""


class Provider(HttpApi):
    """A service that replaces whole RRsets."""

    can_fence = False
    batch_max = 50
    ttl_min = 0
    open_ttl = 3600
    shows_soa = False
    """Whether ``rows`` has the SOA record, which the user can then change."""

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        """Return the rows of one name and type, or of the whole zone."""
        raise NotImplementedError

    async def put(self, zone: Name, change: PushReplacement) -> None:
        """Make one replacement."""
        raise NotImplementedError

    async def serial(self, zone: Name) -> int | None:  # noqa: ARG002
        """Return None: most APIs do not show the serial."""
        return None

    async def negative_ttl(self, zone: Name) -> int | None:
        if not self.shows_soa:
            return None
        soa = (await self.read(zone, {(zone, SOA)})).get((zone, SOA))
        return negative_ttl(soa) if isinstance(soa, RRset) else None

    async def prove_writes(self, keys: Collection[RecordKey]) -> dict[RecordKey, PushError]:  # noqa: ARG002
        """Send nothing, because providers ration writes."""
        return {}

    async def minimum_ttl(self, zone: Name) -> int:  # noqa: ARG002
        """Return the lowest TTL that the service accepts, in seconds."""
        return self.ttl_min

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        asked: Iterable[Key | None] = keys if len(keys) <= FEW_KEYS else (None,)
        listed: list[ProviderRow] = []
        with self.parsing():
            for key in asked:
                listed += await self.rows(zone, key)
            groups = grouped(zone, keys, listed)
        return {key: self.rrset(zone, key, rows) for key, rows in groups.items()}

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Make the replacements one after the other."""
        for change in replacements:
            with self.parsing():
                await self.put(zone, change)

    def rrset(self, zone: Name, key: Key, rows: Sequence[ProviderRow]) -> RRset | PushError:
        """Return the rows' RRset, or an error if it cannot be replaced."""
        problem = next((row.problem for row in rows if row.problem), "")
        rdatas: list[bytes] = []
        try:
            for row in rows:
                rdatas += [rdata_from_text(key[1], text, zone) for text in row.texts]
        except BadRdata as error:
            problem = f"is in a form that is not understood: {error}"
        if problem:
            text = f"{to_text(key[0])} {type_to_text(key[1])} at {self.service} {problem}"
            return PushError("permanent", "unreadable", text, scope="records")
        return make_rrset(
            *key,
            max((row.ttl for row in rows), default=0),
            [lowercase_names(key[1], rdata) for rdata in rdatas],
        )


class RecordProvider(Provider):
    """A service that changes single records.

    New records are added before old ones are removed, so that an RRset is never empty. Only addresses are supported, as
    each service has its own syntax for other types.
    """

    batch_max = 1

    async def add(self, zone: Name, key: Key, ttl: int, address: str, siblings: Sequence[ProviderRow]) -> None:
        """Add a record; ``siblings`` are the present records of the RRset."""
        raise NotImplementedError

    async def change_ttl(self, zone: Name, row: ProviderRow, ttl: int) -> None:
        """Set the TTL of one record, in seconds."""
        raise NotImplementedError

    async def remove(self, zone: Name, row: ProviderRow) -> None:
        """Remove a record; a missing one is no error."""
        raise NotImplementedError

    async def read(self, zone: Name, keys: Collection[Key]) -> ServerRRsets:
        """Return the present RRsets, with errors for unsupported types."""
        carried = {key for key in keys if key[1] in (A, AAAA)}
        rrsets = await super().read(zone, carried)
        for key in set(keys) - carried:
            text = f"a target of this type supports only A and AAAA records, not {type_to_text(key[1])}"
            rrsets[key] = PushError("permanent", "type", text, scope="records")
        return rrsets

    async def put(self, zone: Name, change: PushReplacement) -> None:
        """Make one replacement, after reading the present records again."""
        rows = grouped(zone, [change.key], await self.rows(zone, change.key)).get(change.key, [])
        present = self.rrset(zone, change.key, rows)
        if isinstance(present, PushError):
            raise present
        if present.rdatas != (change.before.rdatas if change.before else ()):
            raise PushError("conflict", "conflict", "someone else changed the records")
        ttl, rdatas = (0, ()) if change.after is None else (change.after.ttl, change.after.rdatas)
        missing = [str(ipaddress.ip_address(rdata)) for rdata in rdatas]
        surplus = []
        for row in rows:
            address = str(ipaddress.ip_address(row.texts[0]))
            if address not in missing:
                surplus.append(row)
                continue
            missing.remove(address)
            if ttl not in (row.ttl, TTL_OPEN) and row.ttl != TTL_OPEN:
                await self.change_ttl(zone, row, ttl)
        for address in missing:
            await self.add(zone, change.key, ttl, address, rows)
        for row in surplus:
            await self.remove(zone, row)


def grouped(zone: Name, keys: Collection[Key], rows: Iterable[ProviderRow]) -> dict[Key, list[ProviderRow]]:
    """Return the rows by key; rows of other or unknown types are ignored."""
    groups: dict[Key, list[ProviderRow]] = {}
    for row in rows:
        with suppress(BadName, BadRdata):
            key = from_text(row.name, zone), type_from_text(row.type)
            if key in keys and (row.texts or row.problem):
                groups.setdefault(key, []).append(row)
    return groups


def zone_text(zone: Name) -> str:
    """Return the zone's name without final dot, quoted for a URL path."""
    return quote(host_text(zone), safe="")


def host_text(name: Name) -> str:
    """Return a name without its final dot."""
    return to_text(name).rstrip(".")


def node_text(name: Name, zone: Name, apex: str = "@") -> str:
    """Return a name relative to its zone; ``apex`` is the API's name for the zone itself."""
    return apex if name == zone else relative_text(name, zone)
