"""Stand-in for DigitalOcean."""

from collections.abc import Iterable
from typing import Any

from tests.support.push.providers.base import ZONE, Answer, absolute, relative, retry_after, unix_time_in
from tests.support.push.providers.rates import SlidingWindow, admit
from tests.support.push.providers.records import FakeRecord, RecordFake

_NOT_FOUND: Answer = (404, {}, {"id": "not_found", "message": "not found"})


class FakeDigitalOcean(RecordFake):
    """A token has 5,000 requests an hour and 250 a minute. Only the latter's refusal has ``Retry-After``.

    Source: the repository digitalocean/openapi. The minimum TTL and the error for a CNAME conflict are from the
    reports of its users. That an update cannot change the type, and that twins are refused, are assumptions.
    """

    types = frozenset({"A", "AAAA", "CAA", "CNAME", "MX", "NS", "SOA", "SRV", "TXT"})
    ttl_min = 30
    page_rows = 200

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self._hour = SlidingWindow(5000, 3600)
        self._minute = SlidingWindow(250, 60)

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        wait_s = admit(now, self._hour, self._minute)
        if not wait_s:
            return None
        headers = retry_after(wait_s) if self._hour.remaining(now) else {}
        return 429, headers | {"ratelimit-remaining": "0"}, self.too_many_requests()[2]

    def rate_headers(self, now: float) -> dict[str, str]:
        return {
            "ratelimit-limit": str(self._hour.limit),
            "ratelimit-remaining": str(self._hour.remaining(now)),
            "ratelimit-reset": unix_time_in(self._hour.reset_s(now)),
        }

    def too_many_requests(self) -> Answer:
        return 429, {}, {"id": "too_many_requests", "message": "too many requests"}

    def unauthorized(self) -> Answer:
        return 401, {}, {"id": "unauthorized", "message": "the token is not valid"}

    def invalid(self, text: str) -> Answer:
        return 422, {}, {"id": "unprocessable_entity", "message": text}

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        match method, parts:
            case "GET", ["v2", "domains", zone] if zone in self.zones:
                return 200, {}, {"domain": {"name": zone, "ttl": 1800}}
            case "GET", ["v2", "domains", zone, "records"] if zone in self.zones:
                return self._list(zone, query)
            case "POST", ["v2", "domains", zone, "records"] if zone in self.zones:
                return 201, {}, self._write(zone, self.new_id(), {"ttl": 1800} | body)
            case _, ["v2", "domains", zone, "records", record_id] if record := self.find(zone, record_id):
                return self._record(method, zone, record, body)
        return _NOT_FOUND

    def _record(self, method: str, zone: str, record: FakeRecord, body: Any) -> Answer:
        if method == "GET":
            return 200, {}, {"domain_record": _row(zone, record)}
        self.remove(record)
        if method == "DELETE":
            return 204, {}, None
        self.require(body["type"] == record.type, "the type of a record cannot change")
        return 200, {}, self._write(zone, record.id, _row(zone, record) | body)

    def _write(self, zone: str, record_id: int, row: Any) -> dict[str, Any]:
        record = FakeRecord(
            record_id, absolute(row["name"].lower(), zone), row["type"], row["ttl"], row["data"]
        )
        self.require_type(record.type)
        self.require_ttl(record.ttl)
        if record.type in ("A", "AAAA", "CNAME"):
            self.require_values(record.type, [*self.served(record.name, record.type)[1], record.text])
        self.require(not self.has_twin(record), "the record exists")
        self.require(
            not self.has_cname_conflict(record.name, record.type), "a CNAME record must be alone at its name"
        )
        self.add(record)
        return {"domain_record": _row(zone, record)}

    def _list(self, zone: str, query: dict[str, str]) -> Answer:
        if "type" in query:
            self.require_type(query["type"])
        found = self.records(zone, query.get("name"), query.get("type"))
        records, number, last = self.page(found, query, 20)
        links = {"pages": {"next": f"http://elsewhere.test/?page={number + 1}"}} if number < last else {}
        rows = [_row(zone, record) for record in records]
        return 200, {}, {"domain_records": rows, "links": links, "meta": {"total": len(found)}}


def _row(zone: str, record: FakeRecord) -> dict[str, Any]:
    name = relative(record.name, zone)
    return {"id": record.id, "type": record.type, "name": name, "data": record.text, "ttl": record.ttl}
