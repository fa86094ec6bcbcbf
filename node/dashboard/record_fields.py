"""The fields in which the record editor shows and reads the data of each type."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from node.api.http.names import read_host, read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.record_index import data_text
from node.util.field_types import parse_whole_seconds
from node.util.text import is_whole_number
from node.zone.name import BadName, Name, format_name, from_text, is_within, relative_text, to_text
from node.zone.octal_escapes import refuse_octal_escapes
from node.zone.rdata_text import rdata_from_input
from node.zone.rrset import CAA, SOA, TTL_MAX, TXT, BadRdata, type_to_text


@dataclass(frozen=True, slots=True)
class DataField:
    """A part of the data of a record. An empty field is an error; ``initial`` is its value in a new form."""

    name: str
    label: str
    example: str
    kind: Literal["number", "host", "word", "text"] = "text"
    initial: str = ""


TYPE_FIELDS: Mapping[str, tuple[DataField, ...]] = {
    "A": (DataField("ipv4", "IPv4 address", "192.0.2.1"),),
    "AAAA": (DataField("ipv6", "IPv6 address", "2001:db8::1"),),
    "CNAME": (DataField("cname", "Target", "shop.example.net", "host"),),
    "ALIAS": (DataField("alias", "Target", "lb.example.net", "host"),),
    "MX": (
        DataField(name="mx_priority", label="Priority", example="10", kind="number", initial="10"),
        DataField("mx_server", "Mail server", "mail.example.net", "host"),
    ),
    "TXT": (DataField("text", "Text", "v=spf1 mx -all"),),
    "SRV": (
        DataField(name="srv_priority", label="Priority", example="10", kind="number", initial="10"),
        DataField(name="srv_weight", label="Weight", example="0", kind="number", initial="0"),
        DataField("srv_port", "Port", "5060", "number"),
        DataField("srv_target", "Target", "sip.example.net", "host"),
    ),
    "CAA": (
        DataField(name="caa_flags", label="Flags", example="0", kind="number", initial="0"),
        DataField(name="caa_tag", label="Tag", example="issue", kind="word", initial="issue"),
        DataField("caa_value", "Value", "letsencrypt.org"),
    ),
    "NS": (DataField("ns", "Name server", "ns1.example.net", "host"),),
    "PTR": (DataField("ptr", "Host name", "www.example.net", "host"),),
}
PLAIN_FIELD = DataField("data", "Data", "as in a zone file")
"""The field of all other types."""
PLAIN_TYPES = ("DNAME", "DS", "HTTPS", "LOC", "NAPTR", "SSHFP", "SVCB", "TLSA", "URI")
OTHER_TYPE = "Other"
"""The choice for types that the list lacks; the field ``other_type`` names them."""
_NUMBER_MAX = 65_535


def field_values(type_: int, rdata: bytes) -> dict[str, str]:
    """Return the fields of the form for the type and data of a record."""
    type_text = type_to_text(type_)
    text = data_text(type_, rdata)
    if type_text in PLAIN_TYPES:
        return {"type": type_text, PLAIN_FIELD.name: text}
    fields = TYPE_FIELDS.get(type_text, ())
    parts = text.split(" ", len(fields) - 1)
    if type_ == CAA and re.fullmatch(r'"[^\\ ]([^\\]*[^\\ ])?"', parts[-1]):
        parts[-1] = parts[-1][1:-1]  # other values need their quotes
    if not fields or text.startswith("\\#"):
        return {"type": OTHER_TYPE, "other_type": type_text, PLAIN_FIELD.name: text}
    if fields[-1].kind == "host" and _looks_like_address(parts[-1]):
        parts[-1] += "."
    return {"type": type_text} | {field.name: part for field, part in zip(fields, parts, strict=True)}


def _looks_like_address(text: str) -> bool:
    """Return whether a supposed host name looks like an IP address or a URL. A final dot marks it as a host name."""
    return not text.endswith(".") and (":" in text or re.fullmatch(r"([0-9]+\.){3}[0-9]+", text) is not None)


def read_data(sent: Mapping[str, str], apex: Name) -> tuple[int, bytes]:
    """Return the type and the data in a form. Raises ``Problem`` with the fields that are wrong."""
    choice = sent.get("type", "")
    type_field = "other_type" if choice == OTHER_TYPE else "type"
    try:
        type_ = read_type(sent.get(type_field, ""))
    except Problem as problem:
        raise invalid_body([(f"/{type_field}", problem.detail)]) from None
    if type_ == SOA:
        raise invalid_body([(f"/{type_field}", "change the SOA record in the settings of the zone")])
    fields = TYPE_FIELDS.get(choice, (PLAIN_FIELD,))
    parts = []
    errors = []
    for field in fields:
        try:
            parts.append(_read_part(field, sent.get(field.name, ""), apex))
        except Problem as problem:
            errors.append((f"/{field.name}", problem.detail))
    if errors:
        raise invalid_body(errors)
    if choice == "CAA" and not parts[-1].startswith('"'):
        parts[-1] = '"' + parts[-1].replace("\\", "\\\\").replace('"', '\\"') + '"'
    try:
        return type_, rdata_from_input(type_, " ".join(parts), apex)
    except BadRdata as error:
        hint = "; leave out the quotes, or close them" if type_ == TXT else ""
        raise invalid_body([(f"/{fields[-1].name}", f"{error}{hint}")]) from None


def _read_part(field: DataField, text: str, apex: Name) -> str:
    """Return a field in zone file syntax. Raises ``Problem``."""
    if not text:
        raise Problem(
            "invalid", "enter the data" if field is PLAIN_FIELD else f"enter a value, such as {field.example}"
        )
    if field.kind == "number":
        limit = 255 if field.name == "caa_flags" else _NUMBER_MAX
        if not (is_whole_number(text, digits_max=5) and int(text) <= limit):
            raise Problem("invalid", f"enter a number from 0 to {limit}")
    if field.kind == "word" and not (text.isascii() and text.isalnum()):
        raise Problem("invalid", f"enter one word, such as {field.example}")
    if field.kind == "host":
        if _looks_like_address(text) or len(text.split()) > 1:
            raise Problem("invalid", f"enter a host name, such as {field.example}")
        read_host(text, apex)
    return text


def read_owner(text: str, apex: Name) -> Name:
    """Read a record's name, with or without the zone's name. An empty name means the apex. Raises ``Problem``."""
    if len(text.split()) > 1:
        raise invalid_body([("/name", "a name cannot contain spaces")])
    try:
        refuse_octal_escapes(text)
        name = apex if text in ("", "@") else from_text(text)
        if not is_within(name, apex):
            name = from_text(text, apex)
    except BadName as error:
        raise invalid_body([("/name", str(error))]) from None
    if not is_within(name, apex):
        raise invalid_body([("/name", f"{to_text(name)} is not in {format_name(apex)}")])
    return name


def write_owner(name: Name, apex: Name) -> str:
    """Write the name of a record as ``read_owner`` reads it.

    In example.org, ``www.example.org.example.org`` stays in full: its short form would be read as ``www``.
    """
    text = relative_text(name, apex)
    return text if read_owner(text, apex) == name else to_text(name)


def read_seconds(sent: Mapping[str, str], field: str) -> int | None:
    """Read a time as zone files write it: ``300``, ``5m``, ``1h30m``. None if it is empty. Raises ``Problem``."""
    text = sent.get(field, "").replace(" ", "")
    if not text:
        return None
    with suppress(ValueError):
        if (seconds := parse_whole_seconds(text)) <= TTL_MAX:
            return seconds
    raise invalid_body([(f"/{field}", "enter a time such as 300, 5m, 1h or 1d")])
