"""Client for Gandi."""

from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from node.push.delivery import PushReplacement
from node.push.desired_rrsets import Key
from node.push.pacing import Rate
from node.push.providers.base import Provider, ProviderRow, list_types, node_text, zone_text
from node.zone.name import Name
from node.zone.rdata_text import rdata_texts
from node.zone.rrset import type_to_text

_PAGE_ROWS = 100
_DEFAULT_TTL = 10_800


class Gandi(Provider):
    """Gandi LiveDNS; the token is a personal access token."""

    service = "Gandi"
    url = "https://api.gandi.net/v5/livedns"
    batch_max = 1
    rates = (Rate(1_000, 60),)
    ttl_min = 300
    ttl_max = 2_592_000
    types = list_types(
        "A AAAA CAA CDS CNAME DNAME DS HTTPS KEY LOC MX NAPTR NS OPENPGPKEY PTR RP SPF SRV SSHFP SVCB TLSA TXT WKS"
    )

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        if name is not None:
            reply = await self.call("GET", _name_path(zone, name))
            return [] if reply.is_missing else list(map(_row, reply.data))
        pages = self.pages(
            f"/domains/{zone_text(zone)}/records",
            zone=zone,
            query={"per_page": _PAGE_ROWS},
            next_page=lambda page, number: {"page": number} if len(page.data) == _PAGE_ROWS else None,
        )
        rows: list[ProviderRow] = []
        async for page in pages:
            rows += map(_row, page.data)
        return rows

    async def put(self, zone: Name, change: PushReplacement) -> None:
        if change.after is None:
            await self.call("DELETE", _path(zone, change.key))
        else:
            body = {"rrset_ttl": change.after.ttl, "rrset_values": rdata_texts(change.after)}
            await self.call("PUT", _path(zone, change.key), zone=zone, body=body)


def _name_path(zone: Name, name: Name) -> str:
    return f"/domains/{zone_text(zone)}/records/{quote(node_text(name, zone), safe='')}"


def _path(zone: Name, key: Key) -> str:
    return f"{_name_path(zone, key[0])}/{type_to_text(key[1])}"


def _row(row: Any) -> ProviderRow:
    ttl = int(row.get("rrset_ttl", _DEFAULT_TTL))
    return ProviderRow(row["rrset_name"], row["rrset_type"], ttl, row["rrset_values"])
