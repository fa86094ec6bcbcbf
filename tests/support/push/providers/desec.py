"""Stand-in for deSEC."""

import re
from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any

from tests.support.push.providers.base import (
    TOKEN,
    ZONE,
    Answer,
    Fake,
    Key,
    RefusedRequest,
    absolute,
    relative,
    retry_after,
)
from tests.support.push.providers.rates import SlidingWindow, admit

_AUTOMATIC_TYPES = frozenset({"KEY", "NSEC", "NSEC3", "NSEC3PARAM", "OPT", "RRSIG", "SOA"})
_SUBNAME = re.compile(r"|(\*|[a-z0-9_-]{1,63})(\.[a-z0-9_-]{1,63})*")
_NOT_FOUND: Answer = (404, {}, {"detail": "not found"})


class FakeDeSec(Fake):
    """deSEC limits reads for the account, writes for each domain, and all requests for a day.

    Source: the repository desec-io/desec-stack, with ``docs/rate-limits.rst``, ``docs/dns/rrsets.rst`` and the
    throttles, serializers and views in ``api/desecapi``. The day is counted by a throttle of its own, so a request
    that another rate refuses still uses it up.
    """

    header = ("Authorization", f"Token {TOKEN}")
    prefix = "/api/v1"
    types = frozenset(
        re.findall(
            r"\w+",
            "A AAAA AFSDB APL CAA CDNSKEY CDS CERT CNAME CSYNC DHCID DLV DNAME DNSKEY DS EUI48 EUI64 HINFO HTTPS KX "
            "L32 L64 LOC LP MX NAPTR NID NS OPENPGPKEY PTR RP SMIMEA SPF SRV SSHFP SVCB TLSA TXT URI",
        )
    )
    ttl_min = 3600
    ttl_max = 86400
    page_rows = 500

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.day = SlidingWindow(2000, 86400)
        self._read_rates = (SlidingWindow(10, 1), SlidingWindow(50, 60))
        self._write_rates: dict[str, list[SlidingWindow]] = defaultdict(
            lambda: [
                SlidingWindow(2, 1),
                SlidingWindow(15, 60),
                SlidingWindow(100, 3600),
                SlidingWindow(300, 86400),
            ]
        )

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        windows = self._read_rates if method == "GET" else self._write_rates["".join(parts[1:2])]
        wait_s = max(admit(now, *windows), admit(now, self.day))
        return (429, retry_after(wait_s), self.too_many_requests()[2]) if wait_s else None

    def too_many_requests(self) -> Answer:
        return 429, {}, {"detail": "the request was throttled"}

    def unauthorized(self) -> Answer:
        return 401, {}, {"detail": "the token is not valid"}

    def invalid(self, text: str) -> Answer:
        return 400, {}, {"non_field_errors": [text]}

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        match method, parts:
            case "GET", ["domains"]:
                return self._page([self._domain(zone) for zone in self.zones], "/domains/", query)
            case "GET", ["domains", zone] if zone in self.zones:
                return 200, {}, self._domain(zone)
            case "GET", ["domains", zone, "rrsets"] if zone in self.zones:
                if query.get("type") in _AUTOMATIC_TYPES:
                    return 403, {}, {"detail": f"deSEC manages the type {query['type']} itself"}
                name = absolute(query["subname"], zone) if "subname" in query else None
                rows = [self._row(zone, key) for key in self.keys_in(zone, name, query.get("type"))]
                return self._page(rows, f"/domains/{zone}/rrsets/", query)
            case "GET", ["domains", zone, "rrsets", node, type_] if zone in self.zones:
                key = (absolute(node, zone), type_)
                return (200, {}, self._row(zone, key)) if key in self.rrsets else _NOT_FOUND
            case "PATCH" | "PUT", ["domains", zone, "rrsets"] if zone in self.zones:
                return self._change(zone, body)
        return _NOT_FOUND

    def _change(self, zone: str, items: list[Any]) -> Answer:
        """Make all changes or none. A refusal has an entry for each item, which is empty for a good one."""
        self.require(isinstance(items, list), "the body must be a list")
        keys = [(absolute(item["subname"], zone), item["type"]) for item in items]
        for key, item in zip(keys, items, strict=True):
            ttl, texts = self.rrsets.get(key, (None, []))
            self.put(*key, item.get("ttl", ttl), item.get("records", texts))
        errors = []
        for key, item in zip(keys, items, strict=True):
            try:
                self.require(keys.count(key) == 1, "the request has this RRset twice")
                errors.append(self._check(zone, key, item))
            except RefusedRequest as refusal:
                errors.append(refusal.answer[2])
        if any(errors):
            raise RefusedRequest((400, {}, errors))
        return 200, {}, [self._row(zone, key) for key in keys if key in self.rrsets]

    def _check(self, zone: str, key: Key, item: Any) -> dict[str, list[str]]:
        name, type_ = key
        ttl, texts = self.rrsets.get(key, (item.get("ttl", self.ttl_min), []))
        if len(item["subname"]) > 178 or not _SUBNAME.fullmatch(item["subname"]):
            return {"subname": ["the subname is too long or has a character that is not allowed"]}
        if type_ not in self.types:
            return {"type": [f"the type {type_} is not supported"]}
        if ttl is None or not self.ttl_min <= ttl <= self.ttl_max:
            return {"ttl": [f"the TTL must be from {self.ttl_min} to {self.ttl_max}"]}
        if texts:
            self.require_values(type_, texts)
            self.require(len(texts) <= 4091 and len(str(texts)) <= 64_000, "the RRset is too large")
            self.require(not self.has_cname_conflict(*key), "a CNAME record must be alone at its name")
            self.require(type_ != ("DS" if name == zone else "DNSKEY"), f"{type_} is not allowed at this name")
        return {}

    def _page(self, rows: list[Any], path: str, query: dict[str, str]) -> Answer:
        if len(rows) <= self.page_rows:
            return 200, {}, rows
        url = f"http://elsewhere.test{path}?cursor="  # a client must not send its token to this host
        link = f'<{url}>; rel="first"'
        if "cursor" not in query:
            return 400, {"Link": link}, {"detail": "this list needs pagination"}
        start = int(query["cursor"] or 0)
        end = start + self.page_rows
        if end < len(rows):
            link += f', <{url}{end}>; rel="next"'
        return 200, {"Link": link}, rows[start:end]

    def _domain(self, zone: str) -> dict[str, Any]:
        touched = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=self.versions[zone])
        return {"name": zone, "minimum_ttl": self.ttl_min, "touched": touched.strftime("%Y-%m-%dT%H:%M:%S.%fZ")}

    def _row(self, zone: str, key: Key) -> dict[str, Any]:
        ttl, texts = self.rrsets[key]
        subname = relative(key[0], zone, "")
        return {"name": f"{key[0]}.", "subname": subname, "type": key[1], "ttl": ttl, "records": texts}
