"""Stand-in for Gandi LiveDNS."""

import re
from collections.abc import Iterable
from typing import Any

from tests.support.push.providers.base import ZONE, Answer, Fake, Key, RefusedRequest, absolute, relative
from tests.support.push.providers.rates import SlidingWindow, admit

_DEFAULT_TTL = 10800


class FakeGandi(Fake):
    """Gandi allows 1,000 requests a minute. An RRset with the TTL None is listed without one.

    Source: api.gandi.net/docs/livedns. The rate is quoted by others from api.gandi.net/docs/reference. The statuses
    400 for a bad field and 409 for a CNAME conflict, the default TTL and the largest page are assumptions.
    """

    prefix = "/v5/livedns"
    types = frozenset(
        re.findall(
            r"\w+",
            "A AAAA ALIAS CAA CDS CNAME DNAME DS HTTPS KEY LOC MX NAPTR NS OPENPGPKEY PTR RP SOA SPF SRV SSHFP SVCB "
            "TLSA TXT WKS",
        )
    )
    ttl_min = 300
    ttl_max = 2_592_000
    page_rows = 500

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self._minute = SlidingWindow(1000, 60)

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        ttl, texts = super().served(name, type_)
        return _DEFAULT_TTL if ttl is None else ttl, texts

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        return self.too_many_requests() if admit(now, self._minute) else None

    def invalid(self, text: str) -> Answer:
        return 400, {}, {"status": "error", "errors": [{"location": "body", "name": "", "description": text}]}

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        if len(parts) < 2 or parts[0] != "domains" or parts[1] not in self.zones:
            return _error(404, "the domain was not found")
        zone = parts[1]
        match method, parts[2:]:
            case "GET", []:
                return 200, {}, {"fqdn": zone}
            case "GET", ["records"]:
                keys = self.keys_in(zone, type_=query.get("rrset_type"))
                rows = [self._row(zone, key) for key in self.page(keys, query, self.page_rows)[0]]
                return 200, {"Total-Count": str(len(keys))}, rows
            case _, ["records", node]:
                return self._name(method, zone, absolute(node, zone), body)
            case _, ["records", node, type_]:
                return self._rrset(method, zone, (absolute(node, zone), type_), body)
        return _error(404, "the path was not found")

    def _name(self, method: str, zone: str, name: str, body: Any) -> Answer:
        keys = self.keys_in(zone, name)
        if method == "GET":
            return 200, {}, [self._row(zone, key) for key in keys]
        self.require(method in ("PUT", "DELETE"), "the stand-in lacks this method")
        for key in keys:
            self.put(*key, 0, [])
        if method == "DELETE":
            return 204, {}, None
        for item in body["items"]:
            self._write(zone, (name, item["rrset_type"]), item)
        return 201, {}, {"message": "created"}

    def _rrset(self, method: str, zone: str, key: Key, body: Any) -> Answer:
        self.require_type(key[1])
        if method == "POST" and key in self.rrsets:
            return _error(409, "the RRset exists")
        if method in ("PUT", "POST"):
            self._write(zone, key, body)
            return 201, {}, {"message": "created"}
        if key not in self.rrsets:
            return _error(404, "the RRset was not found")
        if method == "GET":
            return 200, {}, self._row(zone, key)
        self.require(method == "DELETE", "the stand-in lacks this method")
        self.put(*key, 0, [])
        return 204, {}, None

    def _write(self, zone: str, key: Key, item: Any) -> None:
        ttl = item.get("rrset_ttl", _DEFAULT_TTL)
        texts = item["rrset_values"]
        self.require_type(key[1])
        self.require_ttl(ttl)
        self.require(texts, "an RRset needs a value")
        self.require(
            all(re.fullmatch(r"[ -~]{1,16384}", text) for text in texts), "a value is not printable ASCII"
        )
        self.require_values("CNAME" if key[1] == "ALIAS" else key[1], texts, zone)
        if self.has_cname_conflict(*key):
            raise RefusedRequest(_error(409, "a CNAME record must be alone at its name"))
        self.put(*key, ttl, texts)

    def _row(self, zone: str, key: Key) -> dict[str, Any]:
        ttl, texts = self.rrsets[key]
        row = {"rrset_name": relative(key[0], zone), "rrset_type": key[1], "rrset_values": texts}
        return row if ttl is None else row | {"rrset_ttl": ttl}


def _error(status: int, text: str) -> Answer:
    return status, {}, {"code": status, "message": text, "object": "dns-record", "cause": "error"}
