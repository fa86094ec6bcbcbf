"""Stand-in for Dynu."""

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Any, Literal

from tests.support.push.providers.base import TOKEN, ZONE, Answer, RefusedRequest, absolute, relative
from tests.support.push.providers.records import FakeRecord, RecordFake

_VALUE_FIELDS = {"A": "ipv4Address", "AAAA": "ipv6Address", "TXT": "textData", "SPF": "textData"}
_FAMILIES = {"A": "ipv4", "AAAA": "ipv6"}
_EXCEPTIONS = {401: "Authentication", 404: "Request", 501: "Argument", 503: "Quota", 505: "Validation"}
_EMPTY_DOMAIN = {
    "group": "",
    "ipv4Address": None,
    "ipv6Address": None,
    "ttl": 90,
    "ipv4": False,
    "ipv6": False,
    "ipv4WildcardAlias": False,
    "ipv6WildcardAlias": False,
    "allowZoneTransfer": False,
    "dnssec": False,
}


class FakeDynu(RecordFake):
    """Dynu publishes no rate. It limits the records of a domain, and has statuses of its own from 501 on.

    Source: the OpenAPI file of Dynu's API v2. The types and the refusal of wildcards are from DNSControl's page on
    Dynu, and the status 505 is from other clients. No source settles the minimum TTL, so it has switches. These are
    assumptions: a domain's own address is served beside the records of the apex but not listed with them, an update
    resets the fields that it omits, and twins and CNAME conflicts get the status 501.
    """

    header = ("API-Key", TOKEN)
    prefix = "/v2"
    types = frozenset(
        re.findall(
            r"\w+",
            "A AAAA AFSDB CAA CERT CNAME DHCID DNAME HINFO HTTPS KEY LOC MX NAPTR NS OPENPGPKEY PTR RP SMIMEA SPF SRV "
            "SSHFP SVCB TLSA TXT URI",
        )
    )
    ttl_min = 30

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.is_free = False
        """A free domain has four addresses, four MX records, and four records of the other types."""
        self.records_max = 500
        """The quota of a member's domain."""
        self.error_form: Literal["status", "exception", "flat"] = "status"
        """An error has its own status, or it is a 200 with ``exception.statusCode``, or one with ``statusCode``."""
        self.raises_low_ttl = False
        """Whether a TTL below ``ttl_min`` is silently raised instead of refused."""
        self.domains: dict[str, dict[str, Any]] = defaultdict(lambda: dict(_EMPTY_DOMAIN))
        """The settings of each domain, with the API's names."""

    def set_apex(self, address: str, zone: str = ZONE, *, has_wildcard: bool = False) -> None:
        """Give a domain an address of its own, as Dynu's control panel does for a new one."""
        family = "ipv6" if ":" in address else "ipv4"
        self.domains[zone] |= {
            family: True,
            f"{family}Address": address,
            f"{family}WildcardAlias": has_wildcard,
        }

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        ttl, texts = super().served(name, type_)
        zone = self.zone_of(name)
        family = _FAMILIES.get(type_)
        if zone is None or family is None:
            return ttl, texts
        domain = self.domains[zone]
        address = domain[family] and domain[f"{family}Address"]
        if address and (name == zone or (domain[f"{family}WildcardAlias"] and not self.keys_in(zone, name))):
            return max(ttl, domain["ttl"]), sorted({*texts, address})
        return ttl, texts

    def error(self, code: int, text: str, form: str = "") -> Answer:
        form = form or self.error_form
        exception = {"statusCode": code, "type": f"{_EXCEPTIONS[code]} Exception", "message": text}
        return code if form == "status" else 200, {}, exception if form == "flat" else {"exception": exception}

    def unauthorized(self) -> Answer:
        return self.error(401, "the key is not valid", "status")

    def invalid(self, text: str) -> Answer:
        return self.error(501, text)

    def _missing(self) -> Answer:
        """The OpenAPI file has the code 404 only in the bodies of responses with the status 200."""
        return self.error(404, "not found", "flat" if self.error_form == "flat" else "exception")

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        match method, parts:
            case "GET", ["dns"]:
                return _result(domains=[self._domain(zone) for zone in self.zones])
            case "GET", ["dns", "getroot", name] if zone := self.zone_of(name):
                return _result(id=self._id(zone), domainName=zone, hostname=name, node=relative(name, zone, ""))
            case "GET", ["dns", "record", name] if zone := self.zone_of(name):
                self.require_type(query["recordType"])
                return self._list(zone, self.records(zone, name, query["recordType"]))
            case _, ["dns", number, *rest] if number.isdecimal() and (zone := self.zone_with(int(number) - 41)):
                return self._zone(method, zone, rest, body)
        return self._missing()

    def _zone(self, method: str, zone: str, parts: list[str], body: Any) -> Answer:
        match method, parts:
            case "GET", []:
                return _result(**self._domain(zone))
            case "POST", []:
                return self._change_domain(zone, body)
            case "GET", ["limit"]:
                return _result(limits=self._limits(zone))
            case "GET", ["record"]:
                return self._list(zone, self.records(zone))
            case "POST", ["record"]:
                for limit in self._limits(zone):
                    if body["recordType"] in limit["recordTypes"] and limit["remainingCount"] == 0:
                        return self.error(503, "the domain has too many records")
                return self._write(zone, self.new_id(), body)
            case _, ["record", record_id] if record := self.find(zone, record_id):
                if method == "GET":
                    return _result(**self._row(zone, record))
                self.remove(record)
                if method == "DELETE":
                    return _result()
                self.require(method == "POST", "an update needs the method POST")
                self.require(body["recordType"] == record.type, "the type of a record cannot change")
                return self._write(zone, record.id, body)
        return self._missing()

    def _change_domain(self, zone: str, body: Any) -> Answer:
        self.require(body["name"] == zone, "the name is not that of the domain")
        domain = {field: body.get(field, default) for field, default in _EMPTY_DOMAIN.items()}
        for type_, family in _FAMILIES.items():
            if address := domain[f"{family}Address"]:
                self._require_address(type_, address)
        self.domains[zone] = domain | {"ttl": self._accept_ttl(domain["ttl"])}
        return _result()

    def _write(self, zone: str, record_id: int, body: Any) -> Answer:
        type_ = body["recordType"]
        self.require_type(type_)
        self.require("*" not in body["nodeName"], "the API makes no wildcard records")
        name = absolute(body["nodeName"].lower(), zone)
        text = body[_VALUE_FIELDS.get(type_, "host")]
        if type_ in _FAMILIES:
            self._require_address(type_, text)
        record = FakeRecord(
            record_id, name, type_, self._accept_ttl(body["ttl"]), text, body.get("state", False)
        )
        self.require(not self.has_twin(record), "the record exists")
        self.require(not self.has_cname_conflict(name, type_), "a CNAME record must be alone at its name")
        self.add(record)
        return _result(**self._row(zone, record))

    def _require_address(self, type_: str, text: str) -> None:
        try:
            self.require_values(type_, [text])
        except RefusedRequest:
            raise RefusedRequest(self.error(505, "the address is not valid")) from None

    def _accept_ttl(self, ttl: int) -> int:
        if self.raises_low_ttl:
            ttl = max(ttl, self.ttl_min)
        self.require(self.ttl_min <= ttl <= self.ttl_max, "Invalid.")  # Dynu need not say which field is wrong
        return ttl

    def _limits(self, zone: str) -> list[dict[str, Any]]:
        free_groups = [{"A", "AAAA"}, {"MX"}, self.types - {"A", "AAAA", "MX"}]
        quota = 4 if self.is_free else self.records_max
        records = self.records(zone)
        limits = []
        for types in free_groups if self.is_free else [self.types]:
            count = sum(record.type in types for record in records)
            limits.append(
                {"recordTypes": sorted(types), "activeCount": count, "remainingCount": max(0, quota - count)}
            )
        return limits

    def _id(self, zone: str) -> int:
        return 41 + self.zones[zone]

    def _domain(self, zone: str) -> dict[str, Any]:
        return {"id": self._id(zone), "name": zone, "state": "Complete", **self.domains[zone]}

    def _list(self, zone: str, records: list[FakeRecord]) -> Answer:
        return _result(dnsRecords=[self._row(zone, record) for record in records])

    def _row(self, zone: str, record: FakeRecord) -> dict[str, Any]:
        return {
            "id": record.id,
            "domainId": self._id(zone),
            "domainName": zone,
            "nodeName": relative(record.name, zone, ""),
            "hostname": record.name,
            "recordType": record.type,
            "ttl": record.ttl,
            "state": record.is_enabled,
            _VALUE_FIELDS.get(record.type, "host"): record.text,
        }


def _result(**fields: Any) -> Answer:
    return 200, {}, {"statusCode": 200, **fields}
