"""Stand-in for Cloudflare."""

import math
import re
from collections.abc import Iterable
from typing import Any

from tests.support.push.providers.base import ZONE, Answer, RefusedRequest, absolute, retry_after
from tests.support.push.providers.rates import SlidingWindow, admit
from tests.support.push.providers.records import FakeRecord, RecordFake

_AUTOMATIC_TTL = 1
_PROXIABLE_TYPES = ("A", "AAAA", "CNAME")


class FakeCloudflare(RecordFake):
    """A user has 1,200 requests in five minutes; one more blocks all requests for five minutes.

    Source: developers.cloudflare.com, with its pages on rate limits, on batch record changes and on records with the
    same name, and the API's schema. The codes 971, 1004 and 9021 are from the reports of users, as is that a zone
    is found only by its name in Unicode. The other codes, the paid plans' quota, the largest page and that an update
    can change the type are assumptions.
    """

    prefix = "/client/v4"
    types = frozenset(
        re.findall(
            r"\w+",
            "A AAAA CAA CERT CNAME DNSKEY DS HTTPS LOC MX NAPTR NS OPENPGPKEY PTR SMIMEA SRV SSHFP SVCB TLSA TXT URI",
        )
    )
    ttl_min = 60
    ttl_max = 86400
    page_rows = 5000

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.proxied: set[str] = set()
        """The names that have a proxied record. A name leaves the set with its last such record."""
        self.records_max = 3500
        """The quota of each zone; the free plan has 200."""
        self._unproxied_ids: set[int] = set()
        self._five_minutes = SlidingWindow(1200, 300)
        self._second = SlidingWindow(200, 1)
        self._blocked_until = -math.inf

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        """For a proxied name, the values are those to which the proxy forwards."""
        ttl, texts = super().served(name, type_)
        is_automatic = ttl == _AUTOMATIC_TTL or any(map(self._is_proxied, self.records_of(name, type_)))
        return 300 if is_automatic else ttl, texts

    def save(self) -> dict[str, Any]:
        return super().save() | {"proxied": set(self.proxied), "_unproxied_ids": set(self._unproxied_ids)}

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        if now >= self._blocked_until and self._five_minutes.remaining(now) == 0:
            self._blocked_until = now + 300
        wait_s = max(self._blocked_until - now, 0) or admit(now, self._five_minutes, self._second)
        return (429, retry_after(wait_s), self.too_many_requests()[2]) if wait_s else None

    def rate_headers(self, now: float) -> dict[str, str]:
        remaining = self._five_minutes.remaining(now) if now >= self._blocked_until else 0
        reset_s = math.ceil(max(self._five_minutes.reset_s(now), self._blocked_until - now))
        return {
            "Ratelimit": f'"default";r={remaining};t={reset_s}',
            "Ratelimit-Policy": '"default";q=1200;w=300',
        }

    def too_many_requests(self) -> Answer:
        return _error(429, 971, "too many requests")

    def unauthorized(self) -> Answer:
        return _error(400, 6003, "the request's headers are not valid")

    def invalid(self, text: str, code: int = 9000) -> Answer:
        return _error(400, 1004, "validation failed", error_chain=[{"code": code, "message": text}])

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        if parts == ["zones"]:
            rows = [
                {"id": f"zone{number}", "name": name, "status": "active"}
                for zone, number in self.zones.items()
                if query.get("name", name := zone.encode().decode("idna")) == name
            ]
            return self._list(rows, query | {"per_page": str(min(int(query.get("per_page", 20)), 50))})
        zone = next(
            (zone for zone, number in self.zones.items() if parts[:2] == ["zones", f"zone{number}"]), None
        )
        if zone is None:
            return _error(404, 7003, "the zone's ID is not valid")
        match method, parts[2:]:
            case "GET", ["dns_records"]:
                records = self.records(zone, query.get("name.exact", query.get("name")), query.get("type"))
                return self._list([self._row(record) for record in records], query)
            case "POST", ["dns_records"]:
                return _result(self._create(zone, body))
            case "POST", ["dns_records", "batch"]:
                return _result(self._batch(zone, body))
            case _, ["dns_records", record_id]:
                return _result(self._record(method, zone, record_id, body))
        return _error(404, 7000, "the path was not found")

    def _batch(self, zone: str, body: Any) -> dict[str, Any]:
        self.require(sum(map(len, body.values())) <= 200, "a batch has at most 200 changes")
        result = {
            field: [self._record(method, zone, row["id"], row) for row in body.get(field, ())]
            for field, method in (("deletes", "DELETE"), ("patches", "PATCH"), ("puts", "PUT"))
        }
        return result | {"posts": [self._create(zone, row) for row in body.get("posts", ())]}

    def _create(self, zone: str, body: Any) -> dict[str, Any]:
        if len(self.records(zone)) >= self.records_max:
            raise RefusedRequest(_error(400, 81045, "the zone has too many records"))
        return self._write(zone, self.new_id(), body)

    def _record(self, method: str, zone: str, record_id: str, body: Any) -> dict[str, Any]:
        record = self.find(zone, record_id)
        if record is None:
            raise RefusedRequest(_error(404, 81044, "the record does not exist"))
        row = self._row(record)
        if method == "GET":
            return row
        self.remove(record)
        if not any(map(self._is_proxied, self.records(zone, record.name))):
            self.proxied.discard(record.name)
        if method == "DELETE":
            return {"id": record_id}
        return self._write(zone, record.id, row | body if method == "PATCH" else body)

    def _write(self, zone: str, record_id: int, row: Any) -> dict[str, Any]:
        name = row["name"].lower().removesuffix(".")
        if not f".{name}".endswith(f".{zone}"):
            name = absolute(name, zone)
        is_proxied = row.get("proxied", False)
        ttl = row.get("ttl", _AUTOMATIC_TTL)
        if ttl != _AUTOMATIC_TTL and not self.ttl_min <= ttl <= self.ttl_max:
            raise RefusedRequest(
                self.invalid(f"the TTL must be 1, or from {self.ttl_min} to {self.ttl_max}", 9021)
            )
        record = FakeRecord(record_id, name, row["type"], _AUTOMATIC_TTL if is_proxied else ttl, row["content"])
        self.require_type(record.type)
        self.require(record.type in _PROXIABLE_TYPES or not is_proxied, "this type cannot be proxied")
        siblings = self.records(zone, name)
        if self.has_twin(record):
            raise RefusedRequest(_error(400, 81058, "an identical record exists"))
        if record.type in _PROXIABLE_TYPES:
            self.require_values(record.type, [record.text], ".")
            types = {sibling.type for sibling in siblings}.intersection(_PROXIABLE_TYPES)
            if types and "CNAME" in (record.type, *types):
                code = 81053 if record.type == "CNAME" else 81054
                raise RefusedRequest(_error(400, code, "a CNAME record cannot share its name with an address"))
        if is_proxied:
            self._unproxied_ids |= {sibling.id for sibling in siblings if not self._is_proxied(sibling)}
            self._unproxied_ids.discard(record_id)
            self.proxied.add(name)
        elif name in self.proxied:
            self._unproxied_ids.add(record_id)
        self.add(record)
        return self._row(record)

    def _is_proxied(self, record: FakeRecord) -> bool:
        return (
            record.name in self.proxied
            and record.type in _PROXIABLE_TYPES
            and record.id not in self._unproxied_ids
        )

    def _list(self, rows: list[Any], query: dict[str, str]) -> Answer:
        page, number, last = self.page(rows, query, 100)
        return _result(page, result_info={"page": number, "total_pages": last, "total_count": len(rows)})

    def _row(self, record: FakeRecord) -> dict[str, Any]:
        is_proxied = self._is_proxied(record)
        return {
            "id": str(record.id),
            "type": record.type,
            "name": record.name,
            "content": record.text,
            "ttl": _AUTOMATIC_TTL if is_proxied else record.ttl,
            "proxied": is_proxied,
        }


def _result(result: Any, **more: Any) -> Answer:
    return 200, {}, {"success": True, "errors": [], "result": result, **more}


def _error(status: int, code: int, text: str, **more: Any) -> Answer:
    return status, {}, {"success": False, "errors": [{"code": code, "message": text, **more}], "result": None}
