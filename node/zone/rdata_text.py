"""Parse record data from text and from messages, and write it as text. dnspython does most of the work."""

import io
import re
import struct
from collections.abc import Iterator
from functools import lru_cache, partial
from ipaddress import IPv6Address

import dns.exception
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.rdtypes.ANY.LOC
import dns.tokenizer
import dns.ttl

from node.util.addresses import write_address
from node.zone import address_hints
from node.zone.address_hints import SVCB_TYPES
from node.zone.files.fast_records import plain_address, plain_text
from node.zone.name import Name, require_short_text
from node.zone.octal_escapes import refuse_octal_escapes
from node.zone.rdata_formats import count_listed_types
from node.zone.rrset import (
    AAAA,
    ALIAS,
    CNAME,
    FIXED_SIZES,
    KEY_RECORD,
    NSEC,
    NSEC3,
    STRING_BYTES_MAX,
    TEXT_TYPES,
    TYPE_MNEMONICS,
    A,
    BadRdata,
    RRset,
    character_strings,
    rdata_problem,
    split_records,
    type_to_text,
)

_APL = 42
"""The list in an APL record may be empty."""
_WKS = 11
_CSYNC = 62
_NID = 104
_L64 = 106
RDATA_CHARACTERS_MAX = 300_000
"""Enough for the longest record with every byte escaped."""
TTL_CHARACTERS_MAX = 20
_OTHER_SPACE = re.compile(r"[^\S\x00-\x7f]")
_WORD = re.compile(r'(?:\\.|[^ \t\n;"()\\])+;?')
"""A word of a zone file, with the semicolon that follows it directly."""
_NAME_ONLY_TYPES = {7: 1, 8: 1, 9: 1, 14: 2}
"""MB, MG, MR, MINFO (RFC 1035 section 3.3), with their number of names. dnspython does not parse them."""
_PASTED_START = re.compile(r'\s*(?:(?:[^\s"]+\s+){0,3}TXT\s+(?=[("])|(?=\(\s*"))')
"""What comes before the data in a pasted line of a zone file, such as ``mail._domainkey IN TXT ( "v=DKIM1; ...``."""
_ESCAPED = re.compile(r"\\.")


def iter_record_texts(rrset: RRset) -> Iterator[str]:
    """Yield the data of each record for people to read, such as ``192.0.2.1 (disabled)``."""
    for note, rdatas in zip(("", " (disabled)"), split_records(rrset), strict=True):
        for rdata in rdatas:
            yield rdata_to_text(rrset.type, rdata) + note


_LOC_SEA_LEVEL_CM = 10_000_000
_WRITTEN_TYPES_MAX = 128
"""A bitmap with more types is written in hexadecimal. The names of all types would turn 9 KB into 640 KB of text."""


def _syntax_of(type_: int) -> dns.rdatatype.RdataType:
    """Return the type as which dnspython reads and writes the data. It does not know ALIAS."""
    return dns.rdatatype.RdataType.make(CNAME if type_ == ALIAS else type_)


def parse_ttl(text: str) -> int:
    """Parse a TTL such as ``300`` or ``1h30m``. Raises ``dns.exception.DNSException`` and ``ValueError``."""
    if len(text) > TTL_CHARACTERS_MAX:  # dnspython would build a number of any length, digit by digit
        raise ValueError(f"a ttl can have at most {TTL_CHARACTERS_MAX} characters")
    return dns.ttl.from_text(text)


class RecordReader(dns.tokenizer.Tokenizer):
    """Parses a record in zone file syntax; it remembers what is stored differently."""

    def __init__(self, text: str) -> None:
        super().__init__(text, idna_codec=dns.name.IDNA_2008_Practical)
        self.encoded_names: dict[str, dns.name.Name] = {}
        """Names that are not ASCII, and their IDNA forms."""
        self.has_split_string = False
        self.has_unclear_text = False
        """Whether a blank splits a text without quotes, or a semicolon cuts it off."""
        self._text = text

    def as_name(
        self,
        token: dns.tokenizer.Token,
        origin: dns.name.Name | None = None,
        relativize: bool = False,
        relativize_to: dns.name.Name | None = None,
    ) -> dns.name.Name:
        """Parse a name. dnspython calls this for the names in all record types."""
        require_short_text(token.value)
        refuse_octal_escapes(token.value)
        name = super().as_name(token, origin, relativize, relativize_to)
        if not token.value.isascii():
            self.encoded_names[token.value] = name
        return name

    def get_ttl(self) -> int:
        """Parse a time. dnspython calls this for the times in SOA and RRSIG records."""
        return parse_ttl(self.get_identifier())

    def read_strings(self) -> list[dns.tokenizer.Token]:
        """Return the character strings up to the end of the line."""
        tokens = self.get_remaining()
        # It looks like the blank between two strings, but would become a part of the text.
        if any(not token.is_quoted_string() and _OTHER_SPACE.search(token.value) for token in tokens):
            raise ValueError("a space outside the quotes is not an ordinary blank")
        return tokens

    def read_rdata(self, type_: int, origin: dns.name.Name | None) -> tuple[bytes, str]:
        """Parse the data of a record up to the end of the text; return it with its comment.

        A string of more than 255 bytes becomes several. Raises ``dns.exception.DNSException`` and ``ValueError``.
        """
        result = self._read_data(type_, origin)
        if not self.get().is_eof():
            raise ValueError("there is more than one line")
        return result

    def _read_data(self, type_: int, origin: dns.name.Name | None) -> tuple[bytes, str]:
        first = self.get()
        self.unget(first)
        if first.value == "\\#" and first.is_identifier():
            return self._read_generic(type_)
        if type_ in TEXT_TYPES and not first.is_eol_or_eof():
            tokens = self.read_strings()
            strings = [token.unescape_to_bytes().value for token in tokens]
            if not all(token.is_quoted_string() for token in tokens):
                # cPanel quotes only the first string of a DKIM key. The blank after a full string is not text.
                loses_blank = any(len(string) != STRING_BYTES_MAX for string in strings[:-1])
                words = set(_WORD.findall(self._text))
                self.has_unclear_text = loses_blank or any(f"{token.value};" in words for token in tokens)
            if any(len(string) > STRING_BYTES_MAX for string in strings):
                self.has_split_string = True
            return b"".join(map(character_strings, strings)), self.get_eol_as_token().comment or ""

        if type_ in (_NID, _L64):
            return self._read_ilnp(), self.get_eol_as_token().comment or ""
        if type_ in _NAME_ONLY_TYPES:
            names = [self.get_name(origin).to_wire() or b"" for _ in range(_NAME_ONLY_TYPES[type_])]
            return b"".join(names), self.get_eol_as_token().comment or ""

        auto_keys: list[int] = []
        if type_ in SVCB_TYPES:
            rest, auto_keys = address_hints.hide_auto_in_text(self.file.read())
            self.file = io.StringIO(rest)
        rdata = dns.rdata.from_text(dns.rdataclass.IN, _syntax_of(type_), self, origin, relativize=False)
        try:
            wire = rdata.to_wire() or b""
        except OverflowError, struct.error:  # dnspython does not check the altitude of a LOC
            raise ValueError("a number is out of range") from None

        if isinstance(rdata, dns.rdtypes.ANY.LOC.LOC):
            # dnspython truncates the altitude: 0.29 m are 28.999... cm. It is the last field (RFC 1876 section 2).
            wire = wire[:-4] + (round(rdata.altitude) + _LOC_SEA_LEVEL_CM).to_bytes(4, "big")
        if auto_keys:
            wire = address_hints.mark_as_auto(wire, auto_keys)
        return wire, rdata.rdcomment or ""  # type: ignore[redundant-expr]

    def _read_generic(self, type_: int) -> tuple[bytes, str]:
        """Parse the form of RFC 3597. It is how we write stored data that dnspython refuses, so we must read that."""
        generic = dns.rdata.GenericRdata.from_text(dns.rdataclass.IN, type_, self)  # type: ignore[no-untyped-call]
        if problem := rdata_problem(type_, generic.data, is_stored=True):
            raise ValueError(problem)
        if type_ in SVCB_TYPES and address_hints.auto_keys(generic.data):
            raise ValueError("an address hint has the wrong length")
        return generic.data, self.get_eol_as_token().comment or ""

    def _read_ilnp(self) -> bytes:
        """Parse NID or L64 (RFC 6742). dnspython needs leading zeros, which BIND does not write."""
        preference = self.get_uint16()
        groups = self.get_identifier().split(":")
        if len(groups) != 4 or not all(1 <= len(group) <= 4 for group in groups):
            raise ValueError("expecting four groups of hexadecimal digits")
        return preference.to_bytes(2, "big") + b"".join(bytes.fromhex(group.zfill(4)) for group in groups)


class _InputReader(RecordReader):
    """Parses data from outside zone files, where a name with a dot is absolute."""

    def as_name(
        self,
        token: dns.tokenizer.Token,
        origin: dns.name.Name | None = None,
        relativize: bool = False,
        relativize_to: dns.name.Name | None = None,
    ) -> dns.name.Name:
        bare = _ESCAPED.sub("", token.value)
        if origin is None and not bare.endswith("."):
            raise ValueError(f"{token.value} has no final dot")
        return super().as_name(token, dns.name.root if "." in bare else origin, relativize, relativize_to)

    def read_strings(self) -> list[dns.tokenizer.Token]:
        tokens = super().read_strings()
        for token in tokens:
            if not token.is_quoted_string():
                raise ValueError(f"{token.value} is outside the quotes")
        return tokens


def rdata_from_text(type_: int, text: str, origin: Name) -> bytes:
    """Parse record data in zone file syntax; relative names end with ``origin``. Raises ``BadRdata``."""
    return _parse_rdata(type_, text, RecordReader, dnspython_name(origin))


def rdata_from_input(type_: int, text: str, origin: Name | None) -> bytes:
    """Parse record data from an API, a form or a command. Raises ``BadRdata``.

    A name with a dot is absolute; others end with ``origin``. A text without quotes is one string. Without ``origin``
    names need a final dot and strings need quotes, as in the PowerDNS API.
    """
    if len(text) > RDATA_CHARACTERS_MAX:
        raise BadRdata(f"the record has {len(text)} characters; the limit is {RDATA_CHARACTERS_MAX}")
    if type_ in TEXT_TYPES and is_plain_text(text):
        if origin is None:
            raise BadRdata(f'{_shorten(text)!r} is not in quotes; write "{_shorten(text)}"')
        return character_strings(text.encode())
    if type_ in TEXT_TYPES and (pasted := _PASTED_START.match(text)):
        text = text[pasted.end() :].strip()
    return _parse_rdata(type_, text, _InputReader, None if origin is None else dnspython_name(origin))


def is_plain_text(text: str) -> bool:
    """Return whether ``rdata_from_input`` takes the data of a TXT record literally, not as the syntax of zone files."""
    return not text.lstrip().startswith(('"', "\\#")) and not _PASTED_START.match(text)


def _parse_rdata(type_: int, text: str, kind: type[RecordReader], origin: dns.name.Name | None) -> bytes:
    plain = plain_address(type_, text)
    if plain is not None:
        return plain
    try:
        reader = kind(text)
        rdata, _ = reader.read_rdata(type_, origin)
    except (dns.exception.DNSException, ValueError) as error:
        raise BadRdata(rdata_error(type_, text, error)) from None
    return rdata


def rdata_texts(rrset: RRset) -> list[str]:
    """Write the data of each record in zone file syntax, leaving out single records that are disabled."""
    return [rdata_to_text(rrset.type, rdata) for rdata in rrset.rdatas]


def rdata_to_text(type_: int, rdata: bytes, origin: Name | None = None) -> str:
    """Write record data in zone file syntax, with names relative to ``origin`` if given."""
    plain = plain_text(type_, rdata, origin)
    if plain is not None:
        return plain
    if type_ not in TYPE_MNEMONICS or count_listed_types(type_, rdata) > _WRITTEN_TYPES_MAX:
        return _generic_text(rdata)
    if type_ in SVCB_TYPES and address_hints.auto_keys(rdata):
        return address_hints.write_with_auto(rdata, partial(rdata_to_text, type_, origin=origin))
    library_origin = None if origin is None else dnspython_name(origin)
    try:
        parsed = dns.rdata.from_wire(dns.rdataclass.IN, _syntax_of(type_), rdata, 0, len(rdata))
        text = parsed.to_text(origin=library_origin, relativize=library_origin is not None)
    except dns.exception.DNSException, ValueError:
        return _generic_text(rdata)
    return _generic_text(rdata) if _is_misread(type_, rdata, text) else text


def _is_misread(type_: int, rdata: bytes, text: str) -> bool:
    """Return whether dnspython would refuse the text that it has written, or read other bytes from it."""
    # The last field is empty, as in a TLSA without a digest.
    lacks_field = text.endswith(" ") or (not text and type_ != _APL)
    # There is a key after flags which say that there is none (RFC 2535 section 3.1.2).
    has_denied_key = type_ == KEY_RECORD and rdata[0] >> 6 == 3
    has_padded_bitmap = type_ == _WKS and rdata.endswith(b"\0")
    lists_type_zero = type_ in (NSEC, NSEC3, _CSYNC) and " TYPE0" in text
    return lacks_field or has_denied_key or has_padded_bitmap or lists_type_zero


def stable_rdata_text(type_: int, rdata: bytes) -> str:
    """Write record data without dnspython, whose texts change between versions. Rare types get the generic form."""
    if type_ == AAAA and len(rdata) == FIXED_SIZES[AAAA]:
        return write_address(IPv6Address(rdata))
    return plain_text(type_, rdata, None) or _generic_text(rdata)


def _generic_text(rdata: bytes) -> str:
    """Write record data as for an unknown type (RFC 3597 section 5)."""
    return f"\\# {len(rdata)} {rdata.hex()}".rstrip()


def rdata_from_wire(type_: int, message: bytes, start: int, length: int) -> bytes:
    """Return record data from a message, without name compression. Raises ``BadRdata``."""
    try:
        parsed = dns.rdata.from_wire(
            dns.rdataclass.IN, dns.rdatatype.RdataType.make(type_), message, start, length
        )
        return parsed.to_wire() or b""
    except (dns.exception.DNSException, ValueError) as error:
        raise BadRdata(rdata_error(type_, message[start : start + length].hex(), error)) from None


@lru_cache(maxsize=256)
def dnspython_name(name: Name) -> dns.name.Name:
    """Return a name as dnspython has it."""
    return dns.name.from_wire(name, 0)[0]


def rdata_error(type_: int, text: str, error: Exception) -> str:
    """Return why a text is not valid data of the type."""
    shown = _shorten(text)
    if type_ == A:
        return f"{shown} is not an IPv4 address"
    if type_ == AAAA:
        return f"{shown} is not an IPv6 address"
    return f"{shown!r} is not a record of type {type_to_text(type_)}: {str(error).rstrip('.').lower()}"


def _shorten(text: str) -> str:
    return text if len(text) <= 80 else f"{text[:77]}..."
