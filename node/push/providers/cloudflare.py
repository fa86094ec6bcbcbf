"""Client for Cloudflare.

Its batch request deletes before it adds and is not published atomically, so records are changed one by one.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import quote

from node.push.delivery import TTL_OPEN
from node.push.desired_rrsets import Key
from node.push.providers.base import ProviderRow, RecordProvider, host_text
from node.push.providers.http_client import Reply
from node.zone.name import Name
from node.zone.rrset import type_to_text

_AUTOMATIC_TTL = 1
_AUTHENTICATION_CODES = frozenset({6003, 6111, 9103, 9106, 9109, 10000, 10001})


class Cloudflare(RecordProvider):
    """Cloudflare chooses the TTL of proxied records. New records are proxied if their siblings are."""

    service = "Cloudflare"
    url = "https://api.cloudflare.com/client/v4"
    ttl_min = 60
    open_ttl = 300

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._paths: dict[Name, str] = {}
        self._proxied: set[str] = set()

    def status_of(self, status: int, data: Any) -> int:
        """Return the status; the body shows whether the request succeeded."""
        if not isinstance(data, dict) or data.get("success") is not False:
            return status
        codes = {error.get("code") for error in data.get("errors") or () if isinstance(error, dict)}
        return 403 if codes & _AUTHENTICATION_CODES else max(status, 400)

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        wanted = {} if key is None else {"name": host_text(key[0]), "type": type_to_text(key[1])}
        path = await self._path(zone)
        query = {**wanted, "per_page": 100}
        pages = self.pages(path, zone=zone, query=query, next_page=_next_page)
        rows = []
        async for page in pages:
            rows += [row for row in page.data["result"] if row["type"] in ("A", "AAAA")]
        self._proxied |= {_id(row) for row in rows if row.get("proxied")}
        return [
            ProviderRow(f"{row['name']}.", row["type"], _ttl(row), [row["content"]], _id(row)) for row in rows
        ]

    async def add(self, zone: Name, key: Key, ttl: int, address: str, siblings: Sequence[ProviderRow]) -> None:
        proxied = any(row.id in self._proxied for row in siblings)
        body = {
            "type": type_to_text(key[1]),
            "name": host_text(key[0]),
            "content": address,
            "ttl": _AUTOMATIC_TTL if proxied or ttl == TTL_OPEN else ttl,
            "proxied": proxied,
        }
        await self.call("POST", await self._path(zone), zone=zone, body=body)

    async def change_ttl(self, zone: Name, row: ProviderRow, ttl: int) -> None:
        await self.call("PATCH", f"{await self._path(zone)}/{row.id}", body={"ttl": ttl})

    async def remove(self, zone: Name, row: ProviderRow) -> None:
        await self.call("DELETE", f"{await self._path(zone)}/{row.id}")

    async def _path(self, zone: Name) -> str:
        if zone not in self._paths:
            reply = await self.call("GET", "/zones", zone=zone, query={"name": host_text(zone)})
            if not reply.data["result"]:
                raise self.no_zone(zone)
            self._paths[zone] = f"/zones/{_id(reply.data['result'][0])}/dns_records"
        return self._paths[zone]


def _next_page(page: Reply, number: int) -> Mapping[str, Any] | None:
    paging = page.data.get("result_info") or {}
    page_count = int(paging.get("total_pages") or 1)
    return {"page": number} if number <= page_count else None


def _id(row: Any) -> str:
    return quote(str(row["id"]), safe="")


def _ttl(row: Any) -> int:
    return TTL_OPEN if row.get("proxied") or int(row["ttl"]) == _AUTOMATIC_TTL else int(row["ttl"])
