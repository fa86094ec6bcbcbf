"""Client for Amazon Route 53, with AWS signatures.

A deletion must contain the present RRset, so a batch fails if another writer was faster. The token of the
target is ``ACCESS_KEY_ID:SECRET_ACCESS_KEY``, with ``:SESSION_TOKEN`` behind it for a temporary one.
"""

import hmac
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from itertools import groupby
from operator import attrgetter
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote, urlencode, urlsplit
from xml.etree import ElementTree as ET

import requests
from requests.auth import AuthBase

from node.push.delivery import PushReplacement, RecordKey
from node.push.errors import PushError
from node.push.pacing import Rate
from node.push.providers.base import Provider, ProviderRow, list_types
from node.push.providers.http_client import Reply, error_message
from node.zone.name import ROOT, Name, from_text, to_text
from node.zone.octal_escapes import to_decimal_escapes, to_octal_escapes
from node.zone.rdata_text import rdata_from_text, rdata_texts
from node.zone.rrset import RRset, type_to_text

BATCH_RECORDS_MAX = 400
"""A request may name 1,000 records; each replacement names those before and those after."""
BATCH_CHARACTERS_MAX = 32_000
"""The limit for all values of a request."""
_ALGORITHM = "AWS4-HMAC-SHA256"
_BASE = "/2013-04-01"
_NAMESPACE = "https://route53.amazonaws.com/doc/2013-04-01/"
_OUTDATED = re.compile(r"not found|already exists|not match")
"""Route 53 has one code for a batch that another writer has outdated, and for one that it will never take."""
_NAME_ROWS = 10
"""The size of a page in the listing that begins at one name."""
_STATUS_OF_CODE = {
    "Throttling": 429,
    "ThrottlingException": 429,
    "PriorRequestNotComplete": 429,
    "NoSuchHostedZone": 404,
    "AccessDenied": 403,
    "InvalidClientTokenId": 401,
    "SignatureDoesNotMatch": 401,
    "InvalidSignature": 401,
    "MissingAuthenticationToken": 401,
    "IncompleteSignature": 401,
    "ExpiredToken": 401,
}
"""The usual statuses for what the error codes mean. Route 53 sends most of them with 400 or 403."""


class AwsSignature(AuthBase):
    """Signs requests with AWS signature version 4; botocore, which also can, would add 33 MB to an installation."""

    def __init__(
        self,
        token: str,
        service_scope: str = "us-east-1/route53",
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        """``service_scope`` is region and service. Raises ``PushError`` for a token that is no access key."""
        self._key_id, _, rest = token.partition(":")
        self._secret, _, self._session = rest.partition(":")
        self._service_scope = service_scope
        self._now = now
        if not self._key_id or not self._secret:
            raise PushError("permanent", "token", "the token for Route 53 is ACCESS_KEY_ID:SECRET_ACCESS_KEY")

    def __call__(self, request: requests.PreparedRequest) -> requests.PreparedRequest:
        url = urlsplit(request.url or "")
        moment = self._now().strftime("%Y%m%dT%H%M%SZ")
        headers = {"host": url.netloc, "x-amz-date": moment}
        if self._session:
            headers["x-amz-security-token"] = self._session
        names = ";".join(headers)
        query = urlencode(sorted(parse_qsl(url.query, keep_blank_values=True)), quote_via=quote, safe="~")
        lines = [f"{name}:{value}" for name, value in headers.items()]
        body = request.body.encode() if isinstance(request.body, str) else request.body or b""
        signed = "\n".join((request.method or "", url.path, query, *lines, "", names, sha256(body).hexdigest()))
        scope = f"{moment[:8]}/{self._service_scope}/aws4_request"
        # A chain of HMACs: date, region, service and "aws4_request" derive the key, and the last link is the signature.
        key = f"AWS4{self._secret}".encode()
        for part in (
            *scope.split("/"),
            f"{_ALGORITHM}\n{moment}\n{scope}\n{sha256(signed.encode()).hexdigest()}",
        ):
            key = hmac.digest(key, part.encode(), "sha256")
        proof = f"Credential={self._key_id}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        request.headers.update({**headers, "Authorization": f"{_ALGORITHM} {proof}"})
        return request


class Route53(Provider):
    """Route 53, or another server with its API."""

    service = "Route 53"
    url = "https://route53.amazonaws.com"
    rates = (Rate(5, 1),)  # the newer documentation allows more, but not every account may have that
    types = list_types("A AAAA CAA CNAME DS HTTPS MX NAPTR NS PTR SOA SPF SRV SSHFP SVCB TLSA TXT")
    shows_soa = True

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._auth = AwsSignature(token)
        self._ambiguous: dict[Name, PushError] = {}
        """The names of several public hosted zones, each with the error that says so."""

    def close(self) -> None:
        super().close()
        for zone in tuple(self._ambiguous):  # the operator may delete the unused ones by the next attempt
            self._zone_paths.pop(zone, None)

    async def prove_writes(self, keys: Collection[RecordKey]) -> dict[RecordKey, PushError]:
        """Send nothing, but report the RRsets whose failovers may go to a hosted zone that no resolver asks."""
        return {key: error for key in keys if (error := self._ambiguous.get(key.zone))}

    def headers(self, token: str) -> dict[str, str]:  # noqa: ARG002
        return {"Accept": "application/xml"}

    def parse(self, body: bytes) -> ET.Element:
        """Parse XML in UTF-8 without a document type declaration. Raises ``ValueError``."""
        if b"<!" in body or b"\0" in body:  # a wider encoding could hide one
            raise ValueError("a document type is declared, or the encoding is not UTF-8")
        try:
            return ET.fromstring(body)  # noqa: S314  # entities need a document type
        except ET.ParseError as error:
            raise ValueError(str(error)) from None

    def status_of(self, status: int, data: Any) -> int:
        if status < 400 or not isinstance(data, ET.Element):
            return status
        code = data.findtext("{*}Error/{*}Code") or data.tag.rpartition("}")[2]
        if code == "InvalidChangeBatch" and _OUTDATED.search(error_message(data)):
            return 409
        return _STATUS_OF_CODE.get(code, status)

    def parse_rdata(self, zone: Name, type_: int, text: str) -> bytes:  # noqa: ARG002
        """A name in a record is absolute, also without a final dot."""
        return rdata_from_text(type_, to_decimal_escapes(text), ROOT)

    async def look_up_path(self, zone: Name) -> str:
        """Return the path of the first public hosted zone. To refuse one of several would lose its failovers."""
        query = {"dnsname": _name_text(zone), "maxitems": "100"}
        reply = await self.call("GET", f"{_BASE}/hostedzonesbyname", zone=zone, query=query)
        ids = [
            _text(row, "Id").rpartition("/")[2]
            for row in _child(reply.data, "HostedZones")
            if from_text(_name(row)) == zone and row.findtext("{*}Config/{*}PrivateZone") != "true"
        ]
        if not ids:
            raise self.no_zone(zone)
        if len(ids) > 1:
            text = (
                f"Route 53 has several public zones {to_text(zone)}; keep only the delegated one."
                f" Changes go to {ids[0]}, and not to {', '.join(ids[1:])}"
            )
            self._ambiguous[zone] = PushError("permanent", "several-zones", text, scope="records")
        else:
            self._ambiguous.pop(zone, None)
        return f"{_BASE}/hostedzone/{ids[0]}"

    async def rows(self, zone: Name, name: Name | None) -> Iterable[ProviderRow]:
        path = f"{await self.zone_path(zone)}/rrset"
        query = {} if name is None else {"name": _name_text(name), "maxitems": str(_NAME_ROWS)}
        pages = self.pages(path, zone=zone, query=query, next_page=partial(_next_page, name))
        return [_row(row) async for page in pages for row in _child(page.data, "ResourceRecordSets")]

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Replace in as few requests as possible; each is atomic."""
        with self.parsing():
            path = f"{await self.zone_path(zone)}/rrset/"
        by_name = groupby(replacements, key=attrgetter("name"))
        for batch in _batches([self._list_changes(same_name) for _, same_name in by_name]):
            request = ET.Element("ChangeResourceRecordSetsRequest", xmlns=_NAMESPACE)
            changes = ET.SubElement(ET.SubElement(request, "ChangeBatch"), "Changes")
            for change in batch:
                _add_change(changes, change)
            body = ET.tostring(request, encoding="utf-8", xml_declaration=True)
            try:
                await self.call("POST", path, zone=zone, body=body)
            except PushError as error:
                if error.code == "conflict-there":
                    raise PushError("conflict", "conflict", str(error)) from None
                raise

    def _list_changes(self, replacements: Iterable[PushReplacement]) -> list["_Change"]:
        changes = []
        for replacement in replacements:
            if replacement.before is not None:
                # A deletion must match, so it spells the records as Route 53 has listed them.
                listed = [text for row in self.last_rows.get(replacement.key, ()) for text in row.texts]
                changes.append(_Change("DELETE", replacement.before, listed or _texts(replacement.before)))
            if replacement.after is not None:
                changes.append(_Change("CREATE", replacement.after, _texts(replacement.after)))
        return changes


class _Change(NamedTuple):
    action: str
    rrset: RRset
    texts: Sequence[str]


def _batches(groups: Iterable[list[_Change]]) -> Iterator[list[_Change]]:
    """Join the changes of several names. Those of one name stay together, so that it is never empty."""
    batch: list[_Change] = []
    for group in groups:
        texts = [text for change in (*batch, *group) for text in change.texts]
        if batch and (len(texts) > BATCH_RECORDS_MAX or sum(map(len, texts)) > BATCH_CHARACTERS_MAX):
            yield batch
            batch = []
        batch += group
    if batch:
        yield batch


def _add_change(changes: ET.Element, change: _Change) -> None:
    element = ET.SubElement(changes, "Change")
    ET.SubElement(element, "Action").text = change.action
    row = ET.SubElement(element, "ResourceRecordSet")
    ET.SubElement(row, "Name").text = _name_text(change.rrset.name)
    ET.SubElement(row, "Type").text = type_to_text(change.rrset.type)
    ET.SubElement(row, "TTL").text = str(change.rrset.ttl)
    records = ET.SubElement(row, "ResourceRecords")
    for text in change.texts:
        ET.SubElement(ET.SubElement(records, "ResourceRecord"), "Value").text = text


def _texts(rrset: RRset) -> list[str]:
    return [to_octal_escapes(text) for text in rdata_texts(rrset)]


def _name_text(name: Name) -> str:
    return to_octal_escapes(to_text(name))


# --- XML ------------------------------------------------------------------------------------------


def _next_page(name: Name | None, page: Reply, _number: int) -> Mapping[str, str] | None:
    """Return the query for the next page, unless that has nothing of the name that is being read."""
    if _text(page.data, "IsTruncated") != "true":
        return None
    if name is not None and from_text(to_decimal_escapes(_text(page.data, "NextRecordName"))) != name:
        return None
    tags = {"name": "NextRecordName", "type": "NextRecordType", "identifier": "NextRecordIdentifier"}
    return {query: _text(page.data, tag) for query, tag in tags.items() if _text(page.data, tag)}


def _row(row: ET.Element) -> ProviderRow:
    problem = ""
    if any(row.find(f"{{*}}{tag}") is not None for tag in ("AliasTarget", "SetIdentifier")):
        problem = "has an alias or a routing policy, which quorumdns does not replace"
    texts = [_text(record, "Value") for record in row.findall("{*}ResourceRecords/{*}ResourceRecord")]
    return ProviderRow(_name(row), _text(row, "Type"), int(_text(row, "TTL") or 0), texts, problem=problem)


def _child(data: ET.Element, tag: str) -> ET.Element:
    """Return a child element. Raises ``ValueError`` if it is missing."""
    child = data.find(f"{{*}}{tag}")
    if child is None:
        raise ValueError(tag)
    return child


def _text(data: ET.Element, tag: str) -> str:
    return data.findtext(f"{{*}}{tag}") or ""


def _name(row: ET.Element) -> str:
    """Return a name with decimal instead of octal escapes."""
    return to_decimal_escapes(_text(row, "Name"))
