"""Stand-in for the API of PowerDNS."""

import fnmatch
import re
from collections.abc import Iterable
from typing import Any

import dns.rdatatype

from tests.support.push.providers.base import TOKEN, ZONE, Answer, Fake, Key, RRsets


class FakePowerDns(Fake):
    """PowerDNS has no rates or quotas. A request is one transaction, whose changes are made in their order.

    Source: ``pdns/ws-auth.cc`` and ``docs/http-api`` in the repository PowerDNS/pdns. The stand-in lacks the change
    types EXTEND and PRUNE, as older servers do. It takes every type and spelling that dnspython knows, so a test with
    a real server checks the spelling.
    """

    header = ("X-API-Key", TOKEN)
    types = frozenset(dns.rdatatype.to_text(type_) for type_ in dns.rdatatype.RdataType)

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.disabled: RRsets = {}
        """Records that are listed but not served."""
        self.comments: dict[Key, list[Any]] = {}
        self.filter_hides_disabled = False
        """Whether a listing with ``rrset_name`` lacks the disabled records, as on older servers."""

    def save(self) -> dict[str, Any]:
        return super().save() | {"disabled": dict(self.disabled), "comments": dict(self.comments)}

    def unauthorized(self) -> Answer:
        return 401, {}, b"Unauthorized"

    def invalid(self, text: str) -> Answer:
        return 422, {}, {"error": text}

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        if parts == ["api", "v1", "servers", "localhost", "search-data"]:
            return 200, {}, self._search(query["q"])[: int(query["max"])]
        zone = "".join(parts[5:6]).replace("=2F", "/").removesuffix(".")
        if parts[:5] == ["api", "v1", "servers", "localhost", "zones"] and zone in self.zones:
            match method, parts[6:]:
                case "GET", []:
                    return 200, {}, self._zone(zone, query)
                case "PATCH", []:
                    return self._change(zone, body["rrsets"])
                case "PUT", ["notify"]:
                    return 200, {}, {"result": "queued"}
        return 404, {}, {"error": "Not Found"}

    def _search(self, pattern: str) -> list[dict[str, Any]]:
        """Find records by name, including the disabled ones."""
        keys = sorted(key for key in {*self.rrsets, *self.disabled} if fnmatch.fnmatch(key[0], pattern))
        rows = [self._row(key, self.disabled) for key in keys]
        return [
            {"zone": f"{self.zone_of(row['name'][:-1])}.", **record}
            | {field: row[field] for field in ("name", "type", "ttl")}
            for row in rows
            for record in row["records"]
        ]

    def _change(self, zone: str, rows: list[Any]) -> Answer:
        changes = {(row["name"].lower(), row["type"], row["changetype"]) for row in rows}
        self.require(len(changes) == len(rows), "the request has an RRset twice")
        for row in rows:
            key = (row["name"].lower().removesuffix("."), row["type"])
            self.require(row["name"].endswith("."), "the name lacks its final dot")
            if not re.fullmatch(r"TYPE\d+", key[1]):
                self.require_type(key[1])
            if row["changetype"] == "DELETE":
                self._replace(zone, key, {"records": [], "ttl": 0})
            else:
                self.require(row["changetype"] == "REPLACE", "the change type is not known")
                self._replace(zone, key, row)
        return 204, {}, None

    def _replace(self, zone: str, key: Key, row: Any) -> None:
        subject = f"RRset {key[0]}. IN {key[1]}"
        self.require(self.zone_of(key[0]) == zone, f"{subject}: the name is outside the zone")
        self.require("records" in row or "comments" in row, f"{subject}: the change is empty")
        if "records" in row:
            records = row["records"]
            self.require_ttl(row["ttl"])
            self.require_values(key[1], [record["content"] for record in records])
            self.require(
                not records or not self.has_cname_conflict(*key), f"{subject}: conflicts with another RRset"
            )
            self.put(*key, row["ttl"], [record["content"] for record in records if not record.get("disabled")])
            self.disabled.pop(key, None)
            if disabled := [record["content"] for record in records if record.get("disabled")]:
                self.disabled[key] = (row["ttl"], disabled)
            if not records:
                self.comments.pop(key, None)
        if "comments" in row:
            self.comments[key] = row["comments"]

    def _zone(self, zone: str, query: dict[str, str]) -> dict[str, Any]:
        settings = {"name": f"{zone}.", "kind": "Native", "serial": self.versions[zone]}
        if query.get("rrsets") == "false":
            return settings
        name = None
        type_ = None
        disabled = self.disabled
        if "rrset_name" in query:
            name = query["rrset_name"].lower().removesuffix(".")
            type_ = query.get("rrset_type")
            if self.filter_hides_disabled or query.get("include_disabled") == "false":
                disabled = {}
        keys = self.select({*self.rrsets, *disabled}, zone, name, type_)
        return settings | {"rrsets": [self._row(key, disabled) for key in keys]}

    def _row(self, key: Key, disabled: RRsets) -> dict[str, Any]:
        records = [
            {"content": text, "disabled": is_disabled}
            for rrsets, is_disabled in ((self.rrsets, False), (disabled, True))
            for text in rrsets.get(key, (0, []))[1]
        ]
        ttl = (self.rrsets.get(key) or disabled[key])[0]
        comments = self.comments.get(key, [])
        return {"name": f"{key[0]}.", "type": key[1], "ttl": ttl, "records": records, "comments": comments}
