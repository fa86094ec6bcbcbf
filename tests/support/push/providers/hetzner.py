"""Stand-in for the DNS of Hetzner Cloud."""

import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from tests.support.push.providers.base import (
    ZONE,
    Answer,
    Fake,
    Key,
    RefusedRequest,
    RRsets,
    absolute,
    relative,
    unix_time_in,
)
from tests.support.push.providers.rates import TokenBucket

_QUOTED_STRINGS = re.compile(r'("([^"\\]|\\.)*" ?)+')


class _Action(NamedTuple):
    ends_at: float
    error: str
    undo: RRsets


class FakeHetzner(Fake):
    """A project has 3,600 requests, and regains one each second. An RRset with the TTL None has that of its zone.

    Source: the reference at docs.hetzner.cloud and its OpenAPI file, and the error codes in hetznercloud/hcloud-go.
    The duration of actions is from qdm12/ddns-updater. Hetzner's webhook for external-dns runs many of them at once.
    The error for a CNAME conflict is an assumption, as are the refusal to read an unknown type and the undoing of a
    failed action.
    """

    prefix = "/v1"
    types = frozenset(re.findall(r"\w+", "A AAAA CAA CNAME DS HINFO HTTPS MX NS PTR RP SOA SRV SVCB TLSA TXT"))
    ttl_min = 60
    page_rows = 100

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.bucket = TokenBucket(3600, 1)
        self.zone_ttl = 3600
        self.protected: set[Key] = set()
        self.secondary_zones: set[str] = set()
        self.records_max: int | None = None
        """The quota of each zone, which depends on the account."""
        self.locked_writes = 0
        """So many of the next writes find another action running."""
        self.action_s = 20.0
        """How long an action runs. Its change shows at once."""
        self.action_error = ""
        """While this is set, the changes of new actions are undone when those end."""
        self._actions: list[_Action] = []

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        ttl, texts = super().served(name, type_)
        return self.zone_ttl if ttl is None else ttl, texts

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        return None if self.bucket.take(now) else self.too_many_requests()

    def rate_headers(self, now: float) -> dict[str, str]:
        """The reset is the time when the bucket is full again, not when the next request is allowed."""
        return {
            "RateLimit-Limit": str(self.bucket.size),
            "RateLimit-Remaining": str(int(self.bucket.tokens)),
            "RateLimit-Reset": unix_time_in((self.bucket.size - self.bucket.tokens) / self.bucket.per_second),
        }

    def too_many_requests(self) -> Answer:
        return _error(429, "rate_limit_exceeded", "too many requests")

    def unauthorized(self) -> Answer:
        return _error(401, "unauthorized", "the token is not valid")

    def invalid(self, text: str) -> Answer:
        return _error(422, "invalid_input", text)

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        for action in self._actions:
            if action.undo and self.clock() >= action.ends_at:
                key, (ttl, texts) = action.undo.popitem()
                self.put(*key, ttl, texts)
        match method, parts:
            case "GET", ["actions", number] | ["zones", "actions", number]:
                return 200, {}, self._show_action(int(number))
            case _, ["zones", given, *rest]:
                zone = self.zone_with(int(given)) if given.isdecimal() else given
                if zone in self.zones:
                    return self._zone(method, zone, rest, query, body)
        return _error(404, "not_found", "zone not found")

    def _zone(self, method: str, zone: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        mode = "secondary" if zone in self.secondary_zones else "primary"
        if method == "GET" and not parts:
            return 200, {}, {"zone": {"id": self.zones[zone], "name": zone, "mode": mode, "ttl": self.zone_ttl}}
        if mode == "secondary":
            return _error(422, "incorrect_zone_mode", "the zone is a secondary one")
        if method != "GET" and self.locked_writes:
            self.locked_writes -= 1
            return _error(423, "locked", "another action is running")
        match method, parts:
            case "GET", ["rrsets"]:
                return self._list(zone, query)
            case "POST", ["rrsets"]:
                key = self._key(zone, body["name"], body["type"])
                if key in self.rrsets:
                    return _error(409, "uniqueness_error", "rrset exists")
                self._write(zone, key, body.get("ttl"), _values(body))
                return 201, {}, {"rrset": self._row(zone, key), **self._start_action(key, None, [])}
            case _, ["rrsets", node, type_, *rest]:
                return self._rrset(method, zone, self._key(zone, node, type_), rest, body)
        return _error(404, "not_found", "path not found")

    def _rrset(self, method: str, zone: str, key: Key, parts: list[str], body: Any) -> Answer:
        if key not in self.rrsets and parts != ["actions", "add_records"]:
            return _error(404, "not_found", "rrset not found")
        if method == "GET":
            return 200, {}, {"rrset": self._row(zone, key)}
        if key in self.protected:
            return _error(423, "protected", "the RRset is protected")
        self.require(len((body or {}).get("records", ())) <= 50, "an action takes at most 50 records")
        ttl, texts = self.rrsets.get(key) or (body.get("ttl"), [])
        match method, parts:
            case "DELETE", []:
                self.put(*key, 0, [])
            case "POST", ["actions", "set_records"]:
                self._write(zone, key, ttl, _values(body))
            case "POST", ["actions", "change_ttl"]:
                self._write(zone, key, body["ttl"], texts)
            case "POST", ["actions", "add_records"]:
                self.require(body.get("ttl") in (None, ttl), "the TTL differs from that of the RRset")
                self._write(zone, key, ttl, texts + _values(body))
            case "POST", ["actions", "remove_records"]:
                self.put(*key, ttl, [text for text in texts if text not in _values(body)])
            case _:
                return _error(404, "not_found", "path not found")
        return 201, {}, self._start_action(key, ttl, texts)

    def _key(self, zone: str, node: str, type_: str) -> Key:
        self.require_type(type_)
        self.require(re.fullmatch(r"@|[a-z0-9_*./-]+", node), "the name has a character that is not allowed")
        self.require(not f".{node}".endswith((".", f".{zone}")), "the name must be relative to the zone")
        return absolute(node, zone), type_

    def _write(self, zone: str, key: Key, ttl: int | None, texts: list[str]) -> None:
        if ttl is not None:
            self.require_ttl(ttl)
        self.require(texts, "an RRset needs a record")
        self.require_values(key[1], texts, zone)
        self.require(key[1] != "TXT" or all(map(_QUOTED_STRINGS.fullmatch, texts)), "a text needs quotes")
        self.require(not self.has_cname_conflict(*key), "a CNAME record must be alone at its name")
        is_growing = len(texts) > len(self.served(*key)[1])
        self.put(*key, ttl, texts)
        count = sum(len(self.rrsets[other][1]) for other in self.keys_in(zone))
        if is_growing and self.records_max is not None and count > self.records_max:
            raise RefusedRequest(_error(403, "resource_limit_exceeded", "the zone has too many records"))

    def _list(self, zone: str, query: dict[str, str]) -> Answer:
        if "type" in query:
            self.require_type(query["type"])
        name = absolute(query["name"], zone) if "name" in query else None
        keys, number, last = self.page(self.keys_in(zone, name, query.get("type")), query, 25)
        paging = {"page": number, "next_page": number + 1 if number < last else None, "last_page": last}
        return 200, {}, {"rrsets": [self._row(zone, key) for key in keys], "meta": {"pagination": paging}}

    def _row(self, zone: str, key: Key) -> dict[str, Any]:
        ttl, texts = self.rrsets[key]
        return {
            "name": relative(key[0], zone),
            "type": key[1],
            "ttl": ttl,
            "protection": {"change": key in self.protected},
            "records": [{"value": text, "comment": ""} for text in texts],
        }

    def _start_action(self, key: Key, former_ttl: int | None, former_texts: list[str]) -> dict[str, Any]:
        undo = {key: (former_ttl, former_texts)} if self.action_error else {}
        self._actions.append(_Action(self.clock() + self.action_s, self.action_error, undo))
        return self._show_action(len(self._actions))

    def _show_action(self, number: int) -> dict[str, Any]:
        action = self._actions[number - 1]
        word = "running" if self.clock() < action.ends_at else "error" if action.error else "success"
        error = {"code": "failed", "message": action.error} if word == "error" else None
        return {"action": {"id": number, "status": word, "error": error}}


def _values(body: Any) -> list[str]:
    return [record["value"] for record in body["records"]]


def _error(status: int, code: str, text: str) -> Answer:
    return status, {}, {"error": {"code": code, "message": text}}
