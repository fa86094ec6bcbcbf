"""Client for Amazon Route 53, with AWS signatures.

A deletion must contain the present RRset, so a batch fails if another writer was faster. The token of the
target is ``ACCESS_KEY_ID:SECRET_ACCESS_KEY``, with ``:SESSION_TOKEN`` behind it for a temporary one.
"""

import hmac
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode, urlsplit
from xml.etree import ElementTree as ET

import requests
from requests.auth import AuthBase

from node.push.delivery import PushReplacement
from node.push.desired_rrsets import Key
from node.push.errors import PushError
from node.push.providers.base import Provider, ProviderRow
from node.push.providers.http_client import Reply
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import RRset, rdata_texts, type_to_text

BATCH_RECORDS_MAX = 400
"""A request may name 1,000 records; each replacement names those before and those after."""
_ALGORITHM = "AWS4-HMAC-SHA256"
_BASE = "/2013-04-01"
_NAMESPACE = "https://route53.amazonaws.com/doc/2013-04-01/"
_OCTAL = re.compile(r"\\([0-7]{3})")
_STATUS_OF_CODE = {
    "Throttling": 429,
    "ThrottlingException": 429,
    "PriorRequestNotComplete": 429,
    "NoSuchHostedZone": 404,
    "AccessDenied": 403,
    "InvalidClientTokenId": 403,
    "SignatureDoesNotMatch": 403,
    "InvalidSignature": 403,
    "MissingAuthenticationToken": 403,
    "IncompleteSignature": 403,
    "ExpiredToken": 403,
    "InvalidChangeBatch": 409,
}
"""Status codes for the error codes of status 400."""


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
    shows_soa = True

    def __init__(self, url: str, token: str) -> None:
        super().__init__(url, token)
        self._auth = AwsSignature(token)
        self._paths: dict[Name, str] = {}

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
        if status == 400 and isinstance(data, ET.Element):
            return _STATUS_OF_CODE.get(data.findtext("{*}Error/{*}Code") or data.tag.rpartition("}")[2], status)
        return status

    async def rows(self, zone: Name, key: Key | None) -> Iterable[ProviderRow]:
        path = f"{await self._path(zone)}/rrset"
        if key is None:
            documents = [
                page.data async for page in self.pages(path, zone=zone, query={}, next_page=_next_page)
            ]
        else:
            query = {"name": to_text(key[0]), "type": type_to_text(key[1]), "maxitems": "1"}
            documents = [(await self.call("GET", path, zone=zone, query=query)).data]
        rows: list[ProviderRow] = []
        for document in documents:
            rows += map(_row, _child(document, "ResourceRecordSets"))
        return rows

    async def replace(self, zone: Name, replacements: Sequence[PushReplacement]) -> None:
        """Replace in as few requests as possible; each is atomic."""
        with self.parsing():
            path = f"{await self._path(zone)}/rrset/"
        for batch in _batches(replacements):
            request = ET.Element("ChangeResourceRecordSetsRequest", xmlns=_NAMESPACE)
            changes = ET.SubElement(ET.SubElement(request, "ChangeBatch"), "Changes")
            for replacement in batch:
                for action, rrset in (("DELETE", replacement.before), ("CREATE", replacement.after)):
                    if rrset is not None:
                        _add_change(changes, action, rrset)
            body = ET.tostring(request, encoding="utf-8", xml_declaration=True)
            try:
                await self.call("POST", path, zone=zone, body=body)
            except PushError as error:
                if error.code == "conflict-there":
                    raise PushError("conflict", "conflict", str(error)) from None
                raise

    async def _path(self, zone: Name) -> str:
        """Return the path of the public hosted zone. Raises ``PushError``."""
        if zone not in self._paths:
            query = {"dnsname": to_text(zone), "maxitems": "10"}
            reply = await self.call("GET", f"{_BASE}/hostedzonesbyname", zone=zone, query=query)
            for row in _child(reply.data, "HostedZones"):
                is_private = row.findtext("{*}Config/{*}PrivateZone") == "true"
                if from_text(_name(row)) == zone and not is_private:
                    self._paths[zone] = f"{_BASE}/hostedzone/{_text(row, 'Id').rpartition('/')[2]}"
                    break
            else:
                raise self.no_zone(zone)
        return self._paths[zone]


def _batches(replacements: Sequence[PushReplacement]) -> Iterator[list[PushReplacement]]:
    batch: list[PushReplacement] = []
    size = 0
    for replacement in replacements:
        record_count = sum(
            len(rrset.rdatas) for rrset in (replacement.before, replacement.after) if rrset is not None
        )
        if batch and size + record_count > BATCH_RECORDS_MAX:
            yield batch
            batch = []
            size = 0
        batch.append(replacement)
        size += record_count
    if batch:
        yield batch


def _add_change(changes: ET.Element, action: str, rrset: RRset) -> None:
    change = ET.SubElement(changes, "Change")
    ET.SubElement(change, "Action").text = action
    row = ET.SubElement(change, "ResourceRecordSet")
    ET.SubElement(row, "Name").text = to_text(rrset.name)
    ET.SubElement(row, "Type").text = type_to_text(rrset.type)
    ET.SubElement(row, "TTL").text = str(rrset.ttl)
    records = ET.SubElement(row, "ResourceRecords")
    for text in rdata_texts(rrset):
        ET.SubElement(ET.SubElement(records, "ResourceRecord"), "Value").text = text


# --- XML ------------------------------------------------------------------------------------------


def _next_page(page: Reply, _number: int) -> Mapping[str, str] | None:
    if _text(page.data, "IsTruncated") != "true":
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
    return _OCTAL.sub(lambda match: f"\\{int(match[1], 8):03}", _text(row, "Name"))
