r"""Record data in the text that PowerDNS gives.

PowerDNS stores text, and clients compare what they read with what they wrote. So a text that differs from
``record_content`` is kept with its record: octoDNS writes ``"a\;b"``, which has the same bytes as ``"a;b"``.
"""

import base64
import re
from typing import NamedTuple

from node.zone.address_hints import SVCB_TYPES
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, CAA, CDNSKEY, CDS, DNSKEY, DS, RRSIG, SOA, TXT, RRset, split_records

_CERT = 37
_NID = 104
_L64 = 106
_FIELDS_BEFORE_DATA = {
    **dict.fromkeys((DS, CDS, 32769, DNSKEY, CDNSKEY, 52, 53, 63), 3),  # also DLV, TLSA, SMIMEA, ZONEMD
    44: 2,  # SSHFP
    45: 4,  # IPSECKEY
    49: 0,  # DHCID
    RRSIG: 8,
}
"""Types that end with hexadecimal or base64 data, which dnspython writes with spaces."""
_STRING_TYPES = frozenset({TXT, 13, 35, 99, 256, CAA, *SVCB_TYPES})
"""Types in which case matters: also HINFO, NAPTR, SPF and URI."""
_QUOTED_PARAMETER = re.compile(r' (mandatory|alpn|port|ipv4hint|ipv6hint)="([^"\\ ]*)"')


class ShownRecord(NamedTuple):
    """A record with the text that clients read."""

    content: str
    is_disabled: bool
    rdata: bytes


def list_records(rrset: RRset) -> list[ShownRecord]:
    """Return the records by their text, which is the order in which PowerDNS-Admin pairs them with comments."""
    texts = dict(rrset.written.texts) if rrset.written else {}
    return sorted(
        ShownRecord(texts.get(rdata) or record_content(rrset.type, rdata), is_disabled, rdata)
        for is_disabled, rdatas in zip((False, True), split_records(rrset), strict=True)
        for rdata in rdatas
    )


def record_content(type_: int, rdata: bytes) -> str:
    """Write a record as PowerDNS does."""
    if type_ == TXT:
        return _text_content(rdata)
    if type_ == _CERT and len(rdata) > 5:  # numbers in place of mnemonics (RFC 4398 section 2.2)
        form = int.from_bytes(rdata[:2], "big")
        tag = int.from_bytes(rdata[2:4], "big")
        return f"{form} {tag} {rdata[4]} {base64.b64encode(rdata[5:]).decode()}"
    text = rdata_to_text(type_, rdata)
    field_count = 2 if text.startswith("\\# ") else _FIELDS_BEFORE_DATA.get(type_)
    if field_count is not None:
        fields = text.split(" ")
        return " ".join([*fields[:field_count], "".join(fields[field_count:])]).rstrip()
    if type_ in SVCB_TYPES:
        return _QUOTED_PARAMETER.sub(r" \1=\2", text)
    return text.upper() if type_ in (_NID, _L64) else text


def _text_content(rdata: bytes) -> str:
    """Write a text that was cut only for its length as one string."""
    # A long text is stored as strings of 255 bytes, each after a length byte. It was cut only for its length if
    # every piece of 256 bytes is exactly one string.
    pieces = [rdata[start : start + 256] for start in range(0, len(rdata), 256)]
    if len(pieces) < 2 or any(len(piece) != piece[0] + 1 for piece in pieces):
        return rdata_to_text(TXT, rdata)
    return f'"{"".join(rdata_to_text(TXT, piece)[1:-1] for piece in pieces)}"'


def keeps_text(type_: int, rdata: bytes, written: str) -> bool:
    """Return whether a record must be read back in the text that was written, and not in ours."""
    if type_ in (AAAA, SOA):  # PowerDNS rewrites addresses, and the serial changes
        return False
    content = record_content(type_, rdata)
    return written != content if type_ in _STRING_TYPES else written.lower() != content.lower()
