"""Client for deSEC."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from node.push.delivery import PushReplacement
from node.push.desired_rrsets import Key
from node.push.providers.base import Provider, ProviderRow, node_text, zone_text
from node.push.providers.http_client import Reply
from node.zone.name import Name
from node.zone.rrset import rdata_texts, type_to_text

_NEXT = re.compile(r'<([^>]+)>;\s*rel="next"')


class DeSec(Provider):
    """The deSEC service, or another server with its API."""

    service = "deSEC"
    url = "https://desec.io/api/v1"

    def headers(self, token: str) -> dict[str, str]:
        return {"Authorization": f"Token {token}"}

    async def minimum_ttl(self, zone: Name) -> int:
        """Return the domain's minimum TTL, usually an hour."""
        with self.parsing():
            reply = await self.call("GET", f"/domains/{zone_text(zone)}/", zone=zone)
            return int(reply.data["minimum_ttl"])

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        query = {"cursor": "", **({} if key is None else _rrset_id(zone, key))}
        pages = self.pages(_path(zone), zone=zone, query=query, next_page=_next_page)
        rows = []
        async for page in pages:
            rows += page.data
        return [ProviderRow(row["name"], row["type"], int(row["ttl"]), row["records"]) for row in rows]

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        rows = []
        for change in replacements:
            row = _rrset_id(zone, change.key)
            if change.after is None:
                row["records"] = []  # this deletes the RRset
            else:
                row |= {"ttl": change.after.ttl, "records": rdata_texts(change.after)}
            rows.append(row)
        await self.call("PATCH", _path(zone), zone=zone, body=rows)


def _path(zone: Name) -> str:
    return f"/domains/{zone_text(zone)}/rrsets/"


def _rrset_id(zone: Name, key: Key) -> dict[str, Any]:
    return {"subname": node_text(key[0], zone, apex=""), "type": type_to_text(key[1])}


def _next_page(page: Reply, _number: int) -> Mapping[str, str] | None:
    link = _NEXT.search(page.headers.get("link", ""))
    return None if link is None else dict(parse_qsl(urlsplit(link[1]).query, keep_blank_values=True))
