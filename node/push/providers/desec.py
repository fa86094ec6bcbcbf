"""Client for deSEC."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from node.push.delivery import PushReplacement
from node.push.desired_rrsets import Key
from node.push.pacing import Rate, now
from node.push.providers.base import Provider, ProviderRow, host_text, list_types, node_text, zone_text
from node.push.providers.http_client import Reply
from node.zone.name import Name
from node.zone.rdata_text import rdata_texts
from node.zone.rrset import type_to_text

_DOMAINS_KEPT_S = 3 * 3_600
"""The support can change the minimum TTL of a domain."""


class DeSec(Provider):
    """The deSEC service, or another server with its API."""

    service = "deSEC"
    url = "https://desec.io/api/v1"
    # A domain also has only 100 writes in an hour, and 300 in a day.
    rates = (
        Rate(10, 1, "reads"),
        Rate(50, 60, "reads"),
        Rate(2, 1, "writes of a zone"),
        Rate(15, 60, "writes of a zone"),
        Rate(2_000, 86_400),
    )
    ttl_max = 86_400
    types = list_types(
        "A AAAA AFSDB APL CAA CDNSKEY CDS CERT CNAME CSYNC DHCID DLV DNAME DNSKEY DS EUI48 EUI64 HINFO HTTPS KX L32 "
        "L64 LOC LP MX NAPTR NID NS OPENPGPKEY PTR RP SMIMEA SPF SRV SSHFP SVCB TLSA TXT URI"
    )
    few_names = 1  # a page has 500 RRsets

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._minimum_ttls: dict[str, int] = {}
        self._listed_at = -math.inf
        self._has_listed = False
        """Whether this attempt has listed the domains."""

    def headers(self, token: str) -> dict[str, str]:
        return {"Authorization": f"Token {token}"}

    def close(self) -> None:
        super().close()
        self._has_listed = False

    async def minimum_ttl(self, zone: Name) -> int:
        """Return the domain's minimum TTL, usually an hour. One request tells those of 500 domains."""
        domain = host_text(zone)
        is_known = domain in self._minimum_ttls and now() < self._listed_at + _DOMAINS_KEPT_S
        if not is_known and not self._has_listed:
            pages = self.pages("/domains/", zone=zone, query={"cursor": ""}, next_page=_next_page)
            with self.parsing():
                self._minimum_ttls = {
                    row["name"]: int(row["minimum_ttl"]) async for page in pages for row in page.data
                }
            self._listed_at = now()
            self._has_listed = True
        if domain not in self._minimum_ttls:
            raise self.no_zone(zone)
        return self._minimum_ttls[domain]

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        query = {"cursor": ""} if name is None else {"cursor": "", "subname": node_text(name, zone, apex="")}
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
    link = page.links.get("next")
    return None if link is None else dict(parse_qsl(urlsplit(link["url"]).query, keep_blank_values=True))
