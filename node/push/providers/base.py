"""The base class for clients of DNS services."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import quote

from node.push.delivery import PushReplacement, RecordKey, RunningChange, ServerRRsets
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.http_client import HttpApi
from node.zone.name import BadName, Name, from_text, relative_text, to_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import (
    CNAME,
    SOA,
    TTL_MAX,
    BadRdata,
    RRset,
    lowercase_names,
    make_rrset,
    type_from_text,
    type_to_text,
)
from node.zone.zone import negative_ttl


class ProviderRow(NamedTuple):
    """An RRset, or one record of it, as a service lists it."""

    name: str
    """The name is absolute with a final dot, else relative to the zone."""
    type: str
    ttl: int
    texts: Sequence[str]
    """The records that the service serves, in its own syntax."""
    id: str = ""
    problem: str = ""
    """The reason if it cannot be replaced."""
    source: Any = None
    """The service's own object, with the fields that a change must keep."""


class Provider(HttpApi):
    """A service that replaces whole RRsets."""

    can_fence = False
    batch_max = 50
    ttl_min = 0
    ttl_max = TTL_MAX
    open_ttl = 0
    types: Collection[str] = ()
    """The types that can be pushed; empty for all."""
    few_names = 4
    """Maximum number of names that are read one by one; for more, the whole zone is listed."""
    shows_soa = False
    """Whether ``rows`` has the SOA record, which the user can then change."""

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self.last_rows: dict[Key, list[ProviderRow]] = {}
        """What the last reading found, and so what the replacements that follow it replace."""
        self.running: list[RunningChange] = []

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        """Return the rows of all types at one name, or of the whole zone. There may be further ones."""
        raise NotImplementedError

    async def put(self, zone: Name, change: PushReplacement) -> None:
        """Make one replacement."""
        raise NotImplementedError

    def parse_rdata(self, zone: Name, type_: int, text: str) -> bytes:
        """Parse a record in the service's syntax. Raises ``BadRdata``."""
        return rdata_from_text(type_, text, zone)

    def close(self) -> None:
        super().close()
        self.last_rows = {}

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
        """Return the present RRsets and the CNAMEs at their names, with errors for types that the service lacks."""
        rrsets: ServerRRsets = {key: self._type_error(key) for key in keys if not self._has_type(key[1])}
        carried = {key for key in keys if key not in rrsets}
        names = sorted({name for name, _ in carried})

        rows_by_key: dict[Key, list[ProviderRow]] = {}
        wanted = carried | {(name, CNAME) for name in names}
        for name in names if len(names) <= self.few_names else (None,):
            try:
                with self.parsing():
                    listed = grouped(zone, wanted, await self.rows(zone, name))
            except PushError as error:
                if name is None or error.scope == "target" or error.code != "rejected":
                    raise
                error.scope = "records"  # such as a name with a character that the service does not allow
                rrsets |= {key: error for key in carried if key[0] == name}
            else:
                rows_by_key |= {key: rows for key, rows in listed.items() if name in (None, key[0])}

        await asyncio.sleep(
            0
        )  # a reading that was cancelled meanwhile must not replace the rows of a newer one
        self.last_rows = rows_by_key
        with self.parsing():
            for key, rows in rows_by_key.items():
                if any(row.texts or row.problem for row in rows):
                    rrsets[key] = self.rrset(zone, key, rows)
        return rrsets

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Make the replacements one after the other.

        There are several only if a CNAME and other records take each other's place. If the new records are refused,
        the old ones come back, so that the name does not stay empty.
        """
        for number, change in enumerate(replacements):
            try:
                with self.parsing():
                    await self.put(zone, change)
            except PushError:
                for made in reversed(replacements[:number]):
                    with suppress(PushError), self.parsing():
                        await self.put(zone, PushReplacement(made.name, made.type, made.after, made.before))
                raise

    def rrset(self, zone: Name, key: Key, rows: Sequence[ProviderRow]) -> RRset | PushError:
        """Return the rows' RRset, or an error if it cannot be replaced."""
        problem = next((row.problem for row in rows if row.problem), "")
        rdatas: list[bytes] = []
        try:
            for row in rows:
                rdatas += [self.parse_rdata(zone, key[1], text) for text in row.texts]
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

    def _has_type(self, type_: int) -> bool:
        return not self.types or type_to_text(type_) in self.types

    def _type_error(self, key: Key) -> PushError:
        text = f"records of type {type_to_text(key[1])} cannot be pushed to {self.service}"
        return PushError("permanent", "type", text, scope="records")


def grouped(zone: Name, keys: Collection[Key], rows: Iterable[ProviderRow]) -> dict[Key, list[ProviderRow]]:
    """Return the rows by key; rows of other or unknown types are ignored."""
    groups: dict[Key, list[ProviderRow]] = {}
    for row in rows:
        with suppress(BadName, BadRdata):
            key = from_text(row.name, zone), type_from_text(row.type)
            if key in keys:
                groups.setdefault(key, []).append(row)
    return groups


def list_types(text: str) -> frozenset[str]:
    """Return the types in a text that has spaces between them."""
    return frozenset(text.split())


def zone_text(zone: Name) -> str:
    """Return the zone's name without final dot, quoted for a URL path."""
    return quote(host_text(zone), safe="")


def host_text(name: Name) -> str:
    """Return a name without its final dot."""
    return to_text(name).rstrip(".")


def node_text(name: Name, zone: Name, apex: str = "@") -> str:
    """Return a name relative to its zone; ``apex`` is the API's name for the zone itself."""
    return apex if name == zone else relative_text(name, zone)
