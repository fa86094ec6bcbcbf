"""Client for Hetzner."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote

from node.push.delivery import TTL_OPEN, PushReplacement
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import Provider, ProviderRow, node_text, zone_text
from node.push.providers.http_client import Reply, error_message
from node.zone.name import Name
from node.zone.rrset import rdata_texts, type_to_text

ACTION_POLLS_MAX = 20
ACTION_POLL_S = 0.5


class Hetzner(Provider):
    """Hetzner DNS; the token belongs to the zone's project."""

    service = "Hetzner"
    url = "https://api.hetzner.cloud/v1"
    batch_max = 1
    ttl_min = 60

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        if key is not None:
            reply = await self.call("GET", _path(zone, key))
            return [] if reply.is_missing else [_row(reply.data["rrset"])]
        path = f"/zones/{zone_text(zone)}/rrsets"
        pages = self.pages(path, zone=zone, query={"per_page": 50}, next_page=_next_page)
        rows: list[ProviderRow] = []
        async for page in pages:
            rows += map(_row, page.data["rrsets"])
        return rows

    async def put(self, zone: Name, change: PushReplacement) -> None:
        path = _path(zone, change.key)
        if change.after is None:
            await self._act("DELETE", path)
            return
        records = {"records": [{"value": text} for text in rdata_texts(change.after)]}
        if change.before is None:
            name = {"name": node_text(change.name, zone), "type": type_to_text(change.type)}
            body = {**name, "ttl": change.after.ttl, **records}
            await self._act("POST", f"/zones/{zone_text(zone)}/rrsets", body, zone)
            return
        if change.before.rdatas != change.after.rdatas:
            await self._act("POST", f"{path}/actions/set_records", records)
        if change.before.ttl != change.after.ttl:
            await self._act("POST", f"{path}/actions/change_ttl", {"ttl": change.after.ttl})

    async def _act(self, method: str, path: str, body: Any = None, zone: Name | None = None) -> None:
        """Start an action and wait for its end; without ``zone``, a 404 is a success."""
        reply = await self.call(method, path, zone=zone, body=body)
        for _ in range(ACTION_POLLS_MAX):
            if reply.is_missing:
                return
            action = reply.data["action"]
            if action["status"] == "success":
                return
            if action["status"] == "error":
                text = f"the change failed at Hetzner: {error_message(action)[:120]}"
                raise PushError("retryable", "action", text, scope="records")
            await asyncio.sleep(ACTION_POLL_S)
            reply = await self.call("GET", f"/actions/{action['id']}")
        raise PushError("retryable", "action", "Hetzner has not finished the change yet")


def _path(zone: Name, key: Key) -> str:
    return f"/zones/{zone_text(zone)}/rrsets/{quote(node_text(key[0], zone), safe='@')}/{type_to_text(key[1])}"


def _next_page(page: Reply, _number: int) -> Mapping[str, Any] | None:
    number = page.data["meta"]["pagination"]["next_page"]
    return None if number is None else {"page": number}


def _row(row: Any) -> ProviderRow:
    ttl = TTL_OPEN if row["ttl"] is None else int(row["ttl"])
    return ProviderRow(row["name"], row["type"], ttl, [record["value"] for record in row["records"]])
