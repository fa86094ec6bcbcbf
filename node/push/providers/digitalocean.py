"""Client for DigitalOcean."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from node.push.desired_rrsets import Key
from node.push.pacing import Rate
from node.push.providers.base import ProviderRow, host_text, node_text, zone_text
from node.push.providers.http_client import Reply
from node.push.providers.single_records import RecordProvider
from node.zone.name import Name
from node.zone.rrset import type_to_text


class DigitalOcean(RecordProvider):
    """DigitalOcean; its rates are for each token."""

    service = "DigitalOcean"
    url = "https://api.digitalocean.com"
    rates = (Rate(250, 60), Rate(5_000, 3_600))
    ttl_min = 30

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        wanted = {} if name is None else {"name": host_text(name)}
        pages = self.pages(_path(zone), zone=zone, query={**wanted, "per_page": 200}, next_page=_next_page)
        rows = []
        async for page in pages:
            rows += [row for row in page.data["domain_records"] if row["type"] in self.types]
        return [
            ProviderRow(row["name"], row["type"], int(row["ttl"]), [row["data"]], str(int(row["id"])))
            for row in rows
        ]

    async def add(self, zone: Name, key: Key, ttl: int, text: str, neighbours: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        body = {"type": type_to_text(key[1]), "name": node_text(key[0], zone), "data": text, "ttl": ttl}
        await self.call("POST", _path(zone), zone=zone, body=body)

    async def update(self, zone: Name, row: ProviderRow, ttl: int, text: str) -> None:
        await self.call("PATCH", f"{_path(zone)}/{row.id}", body={"type": row.type, "data": text, "ttl": ttl})

    async def remove(self, zone: Name, row: ProviderRow, neighbours: Sequence[ProviderRow]) -> None:  # noqa: ARG002
        await self.call("DELETE", f"{_path(zone)}/{row.id}")


def _path(zone: Name) -> str:
    return f"/v2/domains/{zone_text(zone)}/records"


def _next_page(page: Reply, number: int) -> Mapping[str, Any] | None:
    links = page.data.get("links") or {}
    return {"page": number} if (links.get("pages") or {}).get("next") else None
