r"""Names and records as the keys and values that HelixDNS stores in etcd.

A key contains the labels of a name in reversed order, then the type in upper case::

    /helix/org/example/www        the name www.example.org: a directory of its RRsets and the names below it
    /helix/org/example/www/A      its A RRset: a value if it has one record, else a directory of records
    /helix/org/example/www/A/web1 one record in that directory, called a member

An SRV RRset is one value, a JSON list, however many records it has. An RRset whose records were written as
members stays a directory even with one record. Zones do not appear in the tree. Special characters in labels
are escaped as in zone files (``a\.b``).
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from node.zone.name import ROOT, BadName, Name, from_labels, from_text, iter_labels, to_text
from node.zone.rdata_text import rdata_from_input, rdata_to_text
from node.zone.rrset import ALIAS, SOA, SRV, BadRdata, type_from_text, type_to_text


class BadKeyOrValue(ValueError):
    """The text is not a key or a value of HelixDNS; the message says why."""


class ForeignKey(BadKeyOrValue):
    """The key is not below /helix."""


ROOT_STEP = "helix"
_TYPE = re.compile(r"[A-Z][A-Z0-9-]*")
_PROTOCOLS = (b"_tcp", b"_udp", b"_sctp", b"_dccp", b"_tls")


@dataclass(frozen=True, slots=True)
class EtcdKey:
    """A key: a name, perhaps with a type, and perhaps with the key of one of several records."""

    name: Name
    type: int | None = None
    member: str | None = None

    def __str__(self) -> str:
        """Write the key as etcd does."""
        return key_text(self.name, self.type, self.member)


def parse_key(raw: str) -> EtcdKey:
    """Read a key from the raw path behind ``/v2/keys/``. Raises ``BadKeyOrValue``."""
    steps = [_step(raw, step) for step in raw.split("/") if step]
    if steps[:1] != [ROOT_STEP]:
        raise ForeignKey(f"/{raw}: only keys below /{ROOT_STEP} are supported")
    labels: list[bytes] = []
    for position, step in enumerate(steps[1:], 1):
        type_ = _read_type(step)
        if type_ is None:
            labels.append(_read_label(raw, step))
            continue
        if type_ == ALIAS:
            raise BadKeyOrValue(f"/{raw}: this API has no ALIAS records; use /v1 or qdns record")
        behind = steps[position + 1 :]
        if len(behind) > 1:
            raise BadKeyOrValue(f"/{raw}: at most one path segment can follow the type {step}")
        return EtcdKey(_name(raw, labels), type_, behind[0] if behind else None)
    return EtcdKey(_name(raw, labels))


def key_text(name: Name, type_: int | None = None, member: str | None = None) -> str:
    """Write the key of a name, of an RRset, or of one of its records."""
    steps = [_label_text(label) for label in reversed(list(iter_labels(name)))]
    if type_ is not None:
        steps.append(type_to_text(type_))
    if member is not None:
        steps.append(member)
    return "/".join(["", ROOT_STEP, *steps])


def srv_order_problem(key: EtcdKey) -> str | None:
    """Return a sentence when the steps of an SRV key are in the order of the name instead of reversed."""
    first = next(iter_labels(key.name), b"")
    if key.type != SRV or first not in _PROTOCOLS:
        return None
    return f"{key}: the protocol comes before the service, as in /helix/com/example/_tcp/_sip/SRV"


def _step(raw: str, step: str) -> str:
    try:
        return unquote(step, errors="strict")
    except UnicodeDecodeError:
        raise BadKeyOrValue(f"/{raw}: {step} is not percent-encoded UTF-8") from None


def _read_type(step: str) -> int | None:
    """Return the type that a step names, or None for a label: ``MX`` is the type, and ``mx`` a label."""
    if not _TYPE.fullmatch(step):
        return None
    try:
        return type_from_text(step)
    except BadRdata:
        return None


def _read_label(raw: str, step: str) -> bytes:
    """Read one label; a dot in it must be escaped, so that a name is never taken for a label."""
    try:
        labels = list(iter_labels(from_text(step)))
    except BadName as error:
        raise BadKeyOrValue(f"/{raw}: {error}") from None
    if len(labels) != 1 or (step.endswith(".") and not step.endswith("\\.")):
        raise BadKeyOrValue(f"/{raw}: {step} is not one label; write each label as a separate path segment")
    return labels[0]


def _name(raw: str, labels: list[bytes]) -> Name:
    try:
        return from_labels(labels[::-1])
    except BadName as error:
        raise BadKeyOrValue(f"/{raw}: {error}") from None


def _label_text(label: bytes) -> str:
    # A slash in a label would begin a new step, so it gets the decimal escape of zone files.
    return to_text(from_labels([label]))[:-1].replace("/", "\\047")


_SRV_FIELDS = ("Priority", "Weight", "Port", "Target")
_SOA_FIELDS = ("Ns", "Mbox", "Serial", "Refresh", "Retry", "Expire", "Minttl")


def parse_value(type_: int, text: str) -> list[bytes]:
    """Return the records in a value; only a JSON list of SRV records has several. Raises ``BadKeyOrValue``."""
    if not text:
        raise BadKeyOrValue("value is empty")
    try:
        return [rdata_from_input(type_, record_text, ROOT) for record_text in _texts(type_, text)]
    except BadRdata as error:
        raise BadKeyOrValue(str(error)) from None


def write_records(type_: int, rdatas: tuple[bytes, ...]) -> str:
    """Write records that are one value: any number of SRV, one of every other type."""
    texts = [rdata_to_text(type_, rdata) for rdata in rdatas]
    if type_ == SRV:
        return json.dumps([_object(_SRV_FIELDS, text) for text in texts])
    return json.dumps(_object(_SOA_FIELDS, texts[0])) if type_ == SOA else texts[0]


def _texts(type_: int, text: str) -> list[str]:
    """Return the text of every record in a value. Raises ``BadKeyOrValue``."""
    if type_ == SRV and text.lstrip()[:1] in ("[", "{"):
        rows = _json(text)
        rows = rows if isinstance(rows, list) else [rows]
        if not rows:
            raise BadKeyOrValue("value is an empty list")
        return [_text(_SRV_FIELDS, row) for row in rows]
    if type_ == SOA and text.lstrip()[:1] == "{":
        return [_text(_SOA_FIELDS, _json(text))]
    return [text]


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise BadKeyOrValue(f"value is not JSON: {error}") from None


def _text(fields: tuple[str, ...], row: object) -> str:
    """Write a JSON object's fields in the order of the record; the case of keys does not matter."""
    given = {str(key).lower(): value for key, value in row.items()} if isinstance(row, Mapping) else {}
    missing = [field for field in fields if not isinstance(given.get(field.lower()), int | str)]
    if missing:
        raise BadKeyOrValue(f"value lacks {', '.join(missing)}")
    return " ".join(str(given[field.lower()]) for field in fields)


def _object(fields: tuple[str, ...], text: str) -> dict[str, Any]:
    parts = text.split()
    return {field: int(part) if part.isdigit() else part for field, part in zip(fields, parts, strict=False)}
