"""Client for Cloudflare.

Its batch request deletes before it adds and is not published atomically, so records are changed one by one.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from encodings.punycode import punycode_decode
from typing import Any
from urllib.parse import quote

from node.push.delivery import TTL_OPEN
from node.push.desired_rrsets import Key
from node.push.pacing import Rate
from node.push.providers.base import ProviderRow, host_text
from node.push.providers.http_client import Reply
from node.push.providers.single_records import RecordProvider
from node.zone.name import Name
from node.zone.rrset import type_to_text

_AUTOMATIC_TTL = 1
_AUTOMATIC_TTL_S = 300
_BAD_TOKEN_CODES = frozenset({6003, 6111, 9103, 9106})
_FORBIDDEN_CODES = frozenset({9109, 10000, 10001})
"""A token also gets these codes for a zone that it has no rights in."""
_NOTE_LABEL = "_quorumdns-proxied"


class Cloudflare(RecordProvider):
    """Cloudflare chooses the TTL of proxied records. A new record is proxied if its name is, or was.

    Cloudflare forgets the proxy with the last record of a name, and the next address would be public. So a TXT record
    notes the name meanwhile. Any node finds that note, also after a restart.
    """

    service = "Cloudflare"
    url = "https://api.cloudflare.com/client/v4"
    # The limit is 1,200, and one more request blocks the user for five minutes. Their dashboard counts, too.
    rates = (Rate(1_000, 300), Rate(200, 1))
    ttl_min = 60
    ttl_max = 86_400
    open_ttl = _AUTOMATIC_TTL_S

    def status_of(self, status: int, data: Any) -> int:
        """Return the status; the body shows whether the request succeeded.

        A request to wait or an outage can have the same code as a missing right, so there the status counts.
        """
        if status >= 429 or not isinstance(data, dict) or data.get("success") is not False:
            return status
        codes = {error.get("code") for error in data.get("errors") or () if isinstance(error, dict)}
        if codes & _BAD_TOKEN_CODES:
            return 401
        return 403 if codes & _FORBIDDEN_CODES else max(status, 400)

    async def look_up_path(self, zone: Name) -> str:
        """Cloudflare keeps the names of zones in Unicode, and does not always find them by their A-labels."""
        host = host_text(zone)
        for name in dict.fromkeys((host, ".".join(map(_decode_label, host.split("."))))):
            reply = await self.call("GET", "/zones", zone=zone, query={"name": name})
            if reply.data["result"]:
                # Another account of the user may have the same zone, as a copy that nobody asks.
                chosen = min(reply.data["result"], key=lambda row: row.get("status") != "active")
                return f"/zones/{_id(chosen)}/dns_records"
        raise self.no_zone(zone)

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        records = await self._list(zone, {} if name is None else {"name": host_text(name)})
        return [
            ProviderRow(f"{row['name']}.", row["type"], _ttl(row), [row["content"]], _id(row), source=row)
            for row in records
            if row["type"] in self.types
        ]

    async def add(self, zone: Name, key: Key, ttl: int, text: str, neighbours: Sequence[ProviderRow]) -> None:
        host = host_text(key[0])
        path = await self.zone_path(zone)
        notes = [] if neighbours else await self._find_notes(zone, host)
        is_proxied = bool(notes) or any(row.source.get("proxied") for row in neighbours)
        body = {
            "type": type_to_text(key[1]),
            "name": host,
            "content": text.removesuffix("."),
            "ttl": _AUTOMATIC_TTL if is_proxied or ttl == TTL_OPEN else ttl,
            "proxied": is_proxied,
        }
        await self.call("POST", path, zone=zone, body=body)
        if notes:
            await self.call("DELETE", f"{path}/{_id(notes[0])}")

    async def update(self, zone: Name, row: ProviderRow, ttl: int, text: str) -> None:
        body: dict[str, Any] = {"content": text.removesuffix(".")}
        if TTL_OPEN not in (ttl, row.ttl):
            body["ttl"] = ttl
        await self.call("PATCH", f"{await self.zone_path(zone)}/{row.id}", body=body)

    async def remove(self, zone: Name, row: ProviderRow, neighbours: Sequence[ProviderRow]) -> None:
        path = await self.zone_path(zone)
        if row.source.get("proxied"):
            await self._keep_proxy(zone, row, neighbours)
        await self.call("DELETE", f"{path}/{row.id}")

    async def _keep_proxy(self, zone: Name, leaving: ProviderRow, neighbours: Sequence[ProviderRow]) -> None:
        """Keep a name proxied without this record, which also hides the addresses that are not proxied themselves."""
        if any(row.type == leaving.type and row.source.get("proxied") for row in neighbours):
            return
        path = await self.zone_path(zone)
        for row in neighbours:
            if not row.source.get("proxied"):
                await self.call("PATCH", f"{path}/{row.id}", body={"proxied": True, "ttl": _AUTOMATIC_TTL})
        host = leaving.source["name"]
        if not neighbours and not await self._find_notes(zone, host):
            note = {"type": "TXT", "name": _note_name(zone), "content": f'"{host}"', "ttl": _AUTOMATIC_TTL}
            await self.call("POST", path, zone=zone, body=note)

    async def _find_notes(self, zone: Name, host: str) -> list[Any]:
        notes = await self._list(zone, {"name": _note_name(zone), "type": "TXT"})
        return [note for note in notes if note["content"].strip('"') == host]

    async def _list(self, zone: Name, wanted: Mapping[str, str]) -> list[Any]:
        query = {**wanted, "per_page": 1_000}
        pages = self.pages(await self.zone_path(zone), zone=zone, query=query, next_page=_next_page)
        return [row async for page in pages for row in page.data["result"]]


def _decode_label(label: str) -> str:
    """Return an A-label in Unicode, and any other label as it is."""
    with suppress(UnicodeError):
        if label.startswith("xn--"):
            decoded = punycode_decode(label.removeprefix("xn--"), "strict")
            return decoded if decoded.isprintable() else label
    return label


def _note_name(zone: Name) -> str:
    return f"{_NOTE_LABEL}.{host_text(zone)}"


def _next_page(page: Reply, number: int) -> Mapping[str, Any] | None:
    paging = page.data.get("result_info") or {}
    page_count = int(paging.get("total_pages") or 1)
    return {"page": number} if number <= page_count else None


def _id(row: Any) -> str:
    return quote(str(row["id"]), safe="")


def _ttl(row: Any) -> int:
    if row.get("proxied"):
        return TTL_OPEN
    return _AUTOMATIC_TTL_S if int(row["ttl"]) == _AUTOMATIC_TTL else int(row["ttl"])
