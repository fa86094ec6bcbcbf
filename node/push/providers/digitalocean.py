"""Client for DigitalOcean."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from node.push.desired_rrsets import Key
from node.push.providers.base import ProviderRow, RecordProvider, host_text, node_text, zone_text
from node.push.providers.http_client import Reply
from node.zone.name import Name
from node.zone.rrset import type_to_text


class DigitalOcean(RecordProvider):
    """DigitalOcean allows 5,000 requests an hour."""

    service = "DigitalOcean"
    url = "https://api.digitalocean.com"
    ttl_min = 30

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        wanted = {} if key is None else {"name": host_text(key[0]), "type": type_to_text(key[1])}
        pages = self.pages(_path(zone), zone=zone, query={**wanted, "per_page": 200}, next_page=_next_page)
        rows = []
        async for page in pages:
            rows += [row for row in page.data["domain_records"] if row["type"] in ("A", "AAAA")]
        return [
            ProviderRow(row["name"], row["type"], int(row["ttl"]), [row["data"]], str(int(row["id"])))
            for row in rows
        ]

    async def add(self, zone: Name, key: Key, ttl: int, address: str, siblings: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        body = {"type": type_to_text(key[1]), "name": node_text(key[0], zone), "data": address, "ttl": ttl}
        await self.call("POST", _path(zone), zone=zone, body=body)

    async def change_ttl(self, zone: Name, row: ProviderRow, ttl: int) -> None:
        await self.call("PATCH", f"{_path(zone)}/{row.id}", body={"type": row.type, "ttl": ttl})

    async def remove(self, zone: Name, row: ProviderRow) -> None:
        await self.call("DELETE", f"{_path(zone)}/{row.id}")


def _path(zone: Name) -> str:
    return f"/v2/domains/{zone_text(zone)}/records"


def _next_page(page: Reply, number: int) -> Mapping[str, Any] | None:
    links = page.data.get("links") or {}
    return {"page": number} if (links.get("pages") or {}).get("next") else None
