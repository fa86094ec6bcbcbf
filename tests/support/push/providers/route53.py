"""Stand-in for Amazon Route 53."""

import hashlib
import hmac
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote
from xml.etree import ElementTree as ET
from xml.sax.saxutils import escape

from tests.support.push.providers.base import ZONE, Answer, Fake, Key, RefusedRequest, parse_value
from tests.support.push.providers.rates import SlidingWindow, TokenBucket, admit

AWS = "https://route53.amazonaws.com/doc/2013-04-01/"
_ESCAPE = re.compile(r"\\(\d{3}|.)")
_NAME = re.compile(r"(\\[0-3][0-7]{2}|\\[^\d]|[!-\[\]-~])+")
_VALUE = re.compile(r"(\\[0-3][0-7]{2}|\\[^\d]|[ -\[\]-~])+")


class FakeRoute53(Fake):
    """Route 53 has XML, signed requests, atomic batches, and errors in the bodies of responses with the status 400.

    Names and values have octal escapes, also in ``rrsets``, and a target is absolute even without a final dot. Each
    zone has a private twin, which is listed first.

    Source: the Developer Guide, with its pages on quotas, on throttling, on the format of domain names and on record
    types. The sizes of the bucket for changes and the limit of characters in a batch could not be confirmed.
    """

    token = "AKIDEXAMPLE:wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
    types = frozenset(
        re.findall(r"\w+", "A AAAA CAA CNAME DS HTTPS MX NAPTR NS PTR SOA SPF SRV SSHFP SVCB TLSA TXT")
    )
    page_rows = 300
    batch_records_max = 1000
    batch_characters_max = 32_000
    rrsets_max = 10_000

    def __init__(self, zones: Iterable[str] = (ZONE,)) -> None:
        super().__init__(zones)
        self.has_older_rate = False
        """The older pages allow 5 requests a second; the newer ones allow 50 at once, and then 10 a second."""
        self.busy_s = 0.0
        """For so long after a change, the next change of its zone gets ``PriorRequestNotComplete``."""
        self.has_public_twins = False
        """Whether each zone also has an unused public twin, which is listed last."""
        self._older_rate = SlidingWindow(5, 1)
        self._request_bucket = TokenBucket(50, 10)
        self._change_bucket = TokenBucket(1500, 100)
        self._busy_until: dict[str, float] = {}

    def served(self, name: str, type_: str) -> tuple[int, list[str]]:
        """The values are in the syntax of zone files."""
        ttl, texts = super().served(name, type_)
        return ttl, sorted(_standard_text(type_, text) for text in texts)

    def read_body(self, data: bytes) -> Any:
        return data

    def is_allowed(self, method: str, path: str, query: dict[str, str], headers: Any, body: Any) -> bool:
        """Check the AWS signature."""
        match = re.fullmatch(
            r"AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/(\d{8})/us-east-1/route53/aws4_request, "
            r"SignedHeaders=host;x-amz-date, Signature=([0-9a-f]{64})",
            headers.get("Authorization", ""),
        )
        if match is None:
            return False
        date = headers["X-Amz-Date"]
        host = headers["Host"]
        pairs = "&".join(f"{quote(k, safe='')}={quote(v, safe='')}" for k, v in sorted(query.items()))
        digest = hashlib.sha256(body or b"").hexdigest()
        request = f"{method}\n{path}\n{pairs}\nhost:{host}\nx-amz-date:{date}\n\nhost;x-amz-date\n{digest}"
        scope = f"{match[1]}/us-east-1/route53/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
        key = b"AWS4" + self.token.partition(":")[2].encode()
        for part in scope.split("/"):
            key = hmac.digest(key, part.encode(), "sha256")
        return date.startswith(match[1]) and hmac.digest(key, text.encode(), "sha256").hex() == match[2]

    def throttle(self, now: float, method: str, parts: list[str], body: Any) -> Answer | None:
        if self.has_older_rate:
            is_admitted = not admit(now, self._older_rate)
        else:
            changes = (body or b"").count(b"<Action>") + (body or b"").count(b"<Action>UPSERT")
            is_admitted = self._request_bucket.take(now) and self._change_bucket.take(
                now, min(changes, self._change_bucket.size)
            )
        if not is_admitted:
            return self.too_many_requests()
        if method == "POST":
            path = "/".join(parts)
            if now < self._busy_until.get(path, now):
                return self.error(400, "PriorRequestNotComplete", "another change of the zone is running")
            self._busy_until[path] = now + self.busy_s
        return None

    def too_many_requests(self) -> Answer:
        return self.error(400, "Throttling", "Rate exceeded")

    def unauthorized(self) -> Answer:
        return self.error(403, "SignatureDoesNotMatch", "the signature does not match")

    def invalid(self, text: str) -> Answer:
        return self.error(400, "InvalidInput", text)

    def error(self, status: int, code: str, text: str) -> Answer:
        inner = f"<Error><Type>Sender</Type><Code>{code}</Code><Message>{escape(text)}</Message></Error>"
        return status, {}, self._xml("ErrorResponse", inner)[2]

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Any) -> Answer:
        self.require("" not in query.values(), "a parameter is empty")
        match method, parts:
            case "GET", ["2013-04-01", "hostedzonesbyname"]:
                return self._zones(query.get("dnsname", ""), min(int(query.get("maxitems", 100)), 100))
            case _, ["2013-04-01", "hostedzone", zone_id, "rrset"]:
                for zone, number in self.zones.items():
                    if zone_id == f"Z{number}PUBLIC":
                        return self._change(zone, body) if method == "POST" else self._list(zone, query)
        return self.error(404, "NoSuchHostedZone", "the zone was not found")

    def _zones(self, start: str = "", size: int = 100) -> Answer:
        first = _order(_stored_name(start))
        kinds = [("PRIVATE", "true"), ("PUBLIC", "false")]
        if self.has_public_twins:
            kinds.append(("UNUSED", "false"))
        rows = [
            f"<HostedZone><Id>/hostedzone/Z{self.zones[zone]}{kind}</Id><Name>{zone}.</Name>"
            f"<Config><PrivateZone>{is_private}</PrivateZone></Config></HostedZone>"
            for zone in sorted(self.zones, key=_order)
            if _order(zone) >= first
            for kind, is_private in kinds
        ]
        inner = f"<HostedZones>{''.join(rows[:size])}</HostedZones>{_truncated(rows[size:])}"
        return self._xml("ListHostedZonesByNameResponse", inner)

    def _list(self, zone: str, query: dict[str, str]) -> Answer:
        if "type" in query:
            self.require_type(query["type"])
            self.require("name" in query, "a type needs a name")
        self.require(_NAME.fullmatch(query.get("name", zone)), "the name has a bad character or escape")
        start = (_order(_stored_name(query.get("name", zone))), query.get("type", ""))
        positions = {(_order(key[0]), key[1]): key for key in self.keys_in(zone)}
        keys = [key for position, key in sorted(positions.items()) if position >= start]
        size = min(int(query.get("maxitems", self.page_rows)), self.page_rows)
        inner = f"<ResourceRecordSets>{''.join(map(self._row, keys[:size]))}</ResourceRecordSets>"
        inner += _truncated(keys[size:])
        for name, type_ in keys[size : size + 1]:
            inner += (
                f"<NextRecordName>{_listed_name(name)}</NextRecordName><NextRecordType>{type_}</NextRecordType>"
            )
        return self._xml("ListResourceRecordSetsResponse", inner)

    def _row(self, key: Key) -> str:
        ttl, texts = self.rrsets[key]
        values = "".join(f"<ResourceRecord><Value>{escape(text)}</Value></ResourceRecord>" for text in texts)
        return (
            f"<ResourceRecordSet><Name>{_listed_name(key[0])}</Name><Type>{key[1]}</Type><TTL>{ttl}</TTL>"
            f"<ResourceRecords>{values}</ResourceRecords></ResourceRecordSet>"
        )

    def _change(self, zone: str, body: bytes) -> Answer:
        changes = list(ET.fromstring(body).iter(f"{{{AWS}}}Change"))
        self.require(changes, "the batch is empty")
        counted: list[str] = []
        for change in changes:
            action, name, type_, ttl = (
                change.findtext(f".//{{*}}{tag}") or "" for tag in ("Action", "Name", "Type", "TTL")
            )
            texts = [value.text or "" for value in change.iter(f"{{{AWS}}}Value")]
            self.require(action in ("CREATE", "DELETE", "UPSERT"), "the action is not known")
            self.require_type(type_)
            self.require_ttl(int(ttl))
            self.require(texts, "an RRset needs a value")
            self._require_in_batch(_NAME.fullmatch(name), "a name has a bad character or escape")
            self._apply(zone, action, (_stored_name(name), type_), int(ttl), texts)
            counted += texts * (2 if action == "UPSERT" else 1)
        self._require_in_batch(len(counted) <= self.batch_records_max, "the batch has too many records")
        self._require_in_batch(sum(map(len, counted)) <= self.batch_characters_max, "the batch is too long")
        self._require_in_batch(len(self.keys_in(zone)) <= self.rrsets_max, "the zone has too many RRsets")
        inner = "<ChangeInfo><Id>/change/C1</Id><Status>PENDING</Status></ChangeInfo>"
        return self._xml("ChangeResourceRecordSetsResponse", inner)

    def _apply(self, zone: str, action: str, key: Key, ttl: int, texts: list[str]) -> None:
        name, type_ = key
        values = sorted(_standard_text(type_, text) for text in texts)
        if action == "DELETE":
            self._require_in_batch(
                self.served(*key) == (ttl, values), f"{name} does not match the current values"
            )
            self.put(*key, 0, [])
            return
        are_valid = all(
            _VALUE.fullmatch(text) and len(text) <= 4000 and parse_value(type_, _decimal_escapes(text), ".")
            for text in texts
        )
        self._require_in_batch(f".{name}".endswith(f".{zone}"), f"{name} is outside the zone")
        self._require_in_batch(action == "UPSERT" or key not in self.rrsets, f"{name} already exists")
        self._require_in_batch(are_valid, f"{name} has a value that is not valid")
        self._require_in_batch(len(set(values)) == len(values), f"{name} has a value twice")
        self._require_in_batch(len(texts) <= (1 if type_ == "CNAME" else 400), f"{name} has too many values")
        self._require_in_batch(
            not self.has_cname_conflict(*key), f"{name} cannot have a CNAME beside other records"
        )
        self._require_in_batch(type_ != "NS" or not name.startswith("*."), "a wildcard cannot have NS records")
        self.put(*key, ttl, texts)

    def _require_in_batch(self, condition: object, text: str) -> None:
        if not condition:
            raise RefusedRequest(self.error(400, "InvalidChangeBatch", text))

    def _xml(self, tag: str, inner: str) -> Answer:
        return 200, {}, f"<?xml version='1.0'?><{tag} xmlns='{AWS}'>{inner}</{tag}>".encode()


def _stored_name(name: str) -> str:
    """Return a name in lower case without the final dot, with octal escapes for unusual characters except ``*``."""

    def convert(match: re.Match[str]) -> str:
        text = match[1] or match[0]
        character = chr(int(text, 8)) if len(text) == 3 else text
        return character.lower() if re.fullmatch(r"[\w*-]", character, re.ASCII) else f"\\{ord(character):03o}"

    return re.sub(r"\\([0-7]{3}|.)|[^.]", convert, name).removesuffix(".")


def _listed_name(name: str) -> str:
    return name.replace("*", "\\052") + "."


def _order(name: str) -> str:
    return "".join(f"{label}." for label in reversed(name.split(".")))


def _decimal_escapes(text: str) -> str:
    return _ESCAPE.sub(lambda match: f"\\{int(match[1], 8):03}" if len(match[1]) == 3 else match[0], text)


def _standard_text(type_: str, text: str) -> str:
    rdata = parse_value(type_, _decimal_escapes(text), ".") if _VALUE.fullmatch(text) else None
    return text if rdata is None else rdata.to_text()


def _truncated(rest: list[Any]) -> str:
    return f"<IsTruncated>{'true' if rest else 'false'}</IsTruncated>"
