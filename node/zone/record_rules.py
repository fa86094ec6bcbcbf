"""The rules for new records: secondaries must be able to parse them, and a CAA record must mean what it says.

BIND, Knot DNS and NSD reject a whole transfer for one record that they cannot parse, and then miss every failover.
``tests/live/interop/test_record_rules.py`` compares these rules with all three.

The rules are applied where a write arrives (``node.state.changes.new_records``) and by the zone check, never to a log
entry. So they may change in any release, unlike those of ``node.zone.rdata_formats``, which they add to.
"""

import re
import struct
from collections.abc import Callable, Iterator

from node.zone.address_hints import iter_params
from node.zone.name import NAME_BYTES_MAX, Name, format_name, iter_labels
from node.zone.naptr import substitution_problem
from node.zone.rdata_formats import (
    Field,
    Malformed,
    fields_problem,
    format_problem,
    skip_filled_string,
    skip_name,
    skip_rest,
    skip_string,
)
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import (
    CAA,
    MESSAGE_BYTES_MAX,
    NSEC3,
    RRset,
    comparable_rdatas,
    lowercase_names,
    split_records,
    type_to_text,
)

BIND_COUNT_MAX = 100
"""The default of BIND's ``max-records-per-type`` and ``max-types-per-name``."""
_SHOWN_CHARACTERS_MAX = 80
_TSIG_BYTES_MAX = NAME_BYTES_MAX + 10 + len(b"\x0bhmac-sha512\0") + 16 + 64
"""The longest signature of a message: key name, record head, algorithm, fixed fields and MAC (RFC 8945 section 4.2)."""
_NAME_AND_DATA_BYTES_MAX = MESSAGE_BYTES_MAX - 12 - 10 - _TSIG_BYTES_MAX
"""What a signed message of a transfer has left beside its header and the head of one record."""

_CAA_TAGS = frozenset(b"issue issuewild issuemail issuevmc iodef contactemail contactphone".split())
_CAA_CRITICAL = 128
_LABEL = rb"[a-zA-Z0-9]+(?:-+[a-zA-Z0-9]+)*"
_PARAMETER = rb"%s[ \t]*=[ \t]*(?:[!-:<-~]+[ \t]*)?" % _LABEL
_ISSUE_VALUE = re.compile(
    rb"[ \t]*(?:%s(?:\.%s)*[ \t]*)?(?:;[ \t]*(?:%s(?:;[ \t]*%s)*)?)?" % (_LABEL, _LABEL, _PARAMETER, _PARAMETER)
)
"""RFC 8659 section 4.2."""
_BAD_ISSUER = (
    "this value forbids every certificate authority (RFC 8659 section 4.2); write the domain of one authority, as in "
    '0 issue "letsencrypt.org", or ";" to forbid all on purpose'
)

_MANDATORY = 0
_ALPN = 1
_NO_DEFAULT_ALPN = 2
_DOHPATH = 7
_PERCENT = rb"%[0-9a-fA-F]{2}"
_VARIABLE = rb"(?:\w|%s)+(?:\*|:[1-9][0-9]{0,3})?" % _PERCENT
_URI_TEMPLATE = re.compile(rb"/(?:[^{%%]|%s|\{[+#./;?&]?%s(?:,%s)*\})*" % (_PERCENT, _VARIABLE, _VARIABLE))
"""RFC 6570 section 2."""
_DNS_VARIABLE = re.compile(rb"\{[+#./;?&]?(?:(?:[^{}]*,)?[^,{}:]*,)?dns[,*:}]")
"""BIND overlooks it directly after a variable with a length, as in ``{a:1,dns}``."""

_HASHED_LABEL = re.compile(
    rb"(?:[0-9a-v]{8})*(?:[0-9a-v][048cgkos]|[0-9a-v]{3}[0g]|[0-9a-v]{4}[02468acegikmoqsu]|[0-9a-v]{6}[08go])?"
)
"""Base32hex without padding, whose unused bits are zero (RFC 4648 sections 3.5 and 7)."""
_MILLISECONDS_PER_DEGREE = 3_600_000
_ADDRESS_BYTES = {1: 4, 2: 16}
"""By address family of APL, and by type of the gateway of IPSECKEY and AMTRELAY."""
_NAMED_GATEWAY = 3
_NSD_FIELDS_MAX = 64
_PRIVATE_DNS = 253


def record_problem(name: Name, type_: int, rdata: bytes) -> str | None:
    """Return why a record must not be added, or None. What ``rdata_problem`` refuses is left to that."""
    if len(name) + len(rdata) > _NAME_AND_DATA_BYTES_MAX:
        return (
            f"a record of {len(rdata)} bytes does not fit into a signed zone transfer; "
            f"the limit at this name is {_NAME_AND_DATA_BYTES_MAX - len(name)}"
        )
    fields = _FORMATS.get(type_)
    if fields is None:
        return None
    problem = fields_problem(fields, rdata)
    if type_ == NSEC3 and not _HASHED_LABEL.fullmatch(name, 1, 1 + name[0]):
        problem = "its name must start with a hash in base32hex"
    if problem:
        is_reported = format_problem(type_, rdata) is not None
        return None if is_reported else f"secondaries would reject the whole zone, because {problem}"
    if type_ == CAA and _caa_tag(rdata) in (b"issue", b"issuewild"):
        return None if _ISSUE_VALUE.fullmatch(rdata, 2 + rdata[1]) else _BAD_ISSUER
    return None


def is_ordinary(rrset: RRset) -> bool:
    """Return quickly whether an RRset certainly has neither problems nor warnings, as nearly all in a large zone."""
    rdatas = rrset.rdatas + rrset.disabled_rdatas
    is_single = len(rdatas) == 1 and len(rdatas[0]) <= _NAME_AND_DATA_BYTES_MAX - NAME_BYTES_MAX
    return is_single and rrset.type not in _FORMATS


def iter_record_problems(rrset: RRset, stored: RRset | None = None) -> Iterator[str]:
    """Yield the problem of each record that a write adds to ``stored`` or enables, with the start of its data."""
    for rdata in rrset.rdatas + rrset.disabled_rdatas:
        problem = record_problem(rrset.name, rrset.type, rdata)
        if problem is not None and not _is_stored(rdata, rrset, stored):
            yield f"{rdata_to_text(rrset.type, rdata):.{_SHOWN_CHARACTERS_MAX}}: {problem}"


def describe_new_problem(rrset: RRset, stored: RRset | None) -> str | None:
    """Return the first of ``iter_record_problems`` with the name and the type, or None."""
    problem = next(iter_record_problems(rrset, stored), None)
    return problem and f"{format_name(rrset.name)} {type_to_text(rrset.type)} {problem}"


def _is_stored(rdata: bytes, rrset: RRset, stored: RRset | None) -> bool:
    if stored is None:
        return False
    enabled, disabled = split_records(stored)
    known = enabled if rdata in split_records(rrset)[0] else enabled + disabled
    return rdata in known or lowercase_names(rrset.type, rdata) in comparable_rdatas(rrset.type, known)


def iter_record_warnings(rrset: RRset) -> Iterator[str]:
    """Yield what is allowed, but may not work as intended."""
    if len(rrset.rdatas) > BIND_COUNT_MAX:
        yield describe_bind_limit(len(rrset.rdatas), "records", "max-records-per-type")
    for rdata in rrset.rdatas if rrset.type == CAA else ():
        if _caa_tag(rdata) not in _CAA_TAGS:
            effect = "issue no certificates" if rdata[0] & _CAA_CRITICAL else "ignore the record"
            tag = _caa_tag(rdata).decode(errors="replace")
            yield f"authorities that do not know the tag {tag!r} {effect}; common tags are issue, issuewild and iodef"


def describe_bind_limit(count: int, noun: str, option: str) -> str:
    """Return the warning about a number above ``BIND_COUNT_MAX``."""
    return f"has {count} {noun}; a BIND secondary rejects a zone with over {BIND_COUNT_MAX}; raise its {option}"


def _caa_tag(rdata: bytes) -> bytes:
    return rdata[2 : 2 + rdata[1]].lower()


def _require(condition: object, problem: str) -> None:
    if not condition:
        raise Malformed(problem)


def _matching(pattern: bytes, problem: str) -> Callable[[bytes, int], int]:
    """Return a field that consists of what the pattern matches."""
    compiled = re.compile(pattern, re.DOTALL)

    def skip(rdata: bytes, start: int) -> int:
        match = compiled.match(rdata, start)
        if match is None or start > len(rdata):
            raise Malformed(problem)
        return match.end()

    return skip


_skip_data = _matching(rb".+", "its last field is missing")
_skip_bits = _matching(rb"\Z|.{0,8191}[^\0]\Z", "its bitmap is too long, or ends with a zero byte")


def _skip_substitution(rdata: bytes, start: int) -> int:
    end = skip_string(rdata, start)
    if problem := substitution_problem(rdata[start + 1 : end]):
        raise Malformed(problem)
    return end


def _skip_caa_tag(rdata: bytes, start: int) -> int:
    _require(_caa_tag(rdata).isalnum(), "its tag may have only letters and digits")
    return skip_string(rdata, start)


def _skip_x25_address(rdata: bytes, start: int) -> int:
    _require(rdata[start] >= 4 and rdata[start + 1 :].isdigit(), "its address must have four or more digits")
    return skip_string(rdata, start)


def _skip_optional_string(rdata: bytes, start: int) -> int:
    return skip_string(rdata, start) if start < len(rdata) else start


def _skip_location(rdata: bytes, start: int) -> int:
    """Skip a whole LOC record (RFC 1876 section 2)."""
    _require(len(rdata) == 16, "it must have 16 bytes")
    version, *sizes, latitude, longitude = struct.unpack_from("!4B2I", rdata, start)
    if version == 0:
        is_decimal = all(size == 0 or (1 <= size >> 4 <= 9 and size & 15 <= 9) for size in sizes)
        _require(is_decimal, "its size or precision is out of range")
        _require(abs(latitude - 2**31) <= 90 * _MILLISECONDS_PER_DEGREE, "its latitude is beyond 90 degrees")
        _require(
            abs(longitude - 2**31) <= 180 * _MILLISECONDS_PER_DEGREE, "its longitude is beyond 180 degrees"
        )
    return len(rdata)


def _skip_a6(rdata: bytes, start: int) -> int:
    """Skip a whole A6 record (RFC 2874 section 3.1.1)."""
    prefix = rdata[start]
    _require(prefix <= 128, "its prefix is longer than 128 bits")
    end = start + 1 + 16 - prefix // 8
    _require(int.from_bytes(rdata[start + 1 : end]) < 2 ** (128 - prefix), "its address has bits of the prefix")
    return skip_name(rdata, end) if prefix else end


def _skip_prefixes(rdata: bytes, start: int) -> int:
    """Skip the items of an APL record (RFC 3123 section 4)."""
    position = start
    count = 0
    while position < len(rdata):
        count += 1
        _require(count <= _NSD_FIELDS_MAX, f"NSD reads at most {_NSD_FIELDS_MAX} prefixes in a record")
        size = rdata[position + 3] & 127
        size_max = _ADDRESS_BYTES.get(int.from_bytes(rdata[position : position + 2]), 127)
        _require(size <= size_max and rdata[position + 2] <= 8 * size_max, "an address or a prefix is too long")
        position += 4 + size
        _require(not size or rdata[position - 1], "an address ends with a zero byte")
    return position


def _skip_gateway(rdata: bytes, start: int, kind: int) -> int:
    return skip_name(rdata, start) if kind == _NAMED_GATEWAY else start + _ADDRESS_BYTES.get(kind, 0)


def _skip_ipsec_gateway(rdata: bytes, start: int) -> int:
    _require(rdata[1] <= _NAMED_GATEWAY, "the type of its gateway must be 0 to 3")
    return _skip_gateway(rdata, start, rdata[1])


def _skip_relay(rdata: bytes, start: int) -> int:
    kind = rdata[1] & 127
    return _skip_gateway(rdata, start, kind) if kind <= _NAMED_GATEWAY else len(rdata)


def _skip_host_identity(rdata: bytes, start: int) -> int:
    """Skip the tag, the key and the servers of a HIP record (RFC 8005 section 5)."""
    key_bytes = int.from_bytes(rdata[2:4])
    _require(rdata[0] and key_bytes, "its tag or its key is empty")
    position = start + rdata[0] + key_bytes
    while position < len(rdata):
        position = skip_name(rdata, position)
    return position


def _digest(sizes: dict[int, int], size_min: int) -> Callable[[bytes, int], int]:
    """Return a field of a digest type and a digest. ``size_min`` is for the types that ``sizes`` lacks."""

    def skip(rdata: bytes, start: int) -> int:
        size = len(rdata) - start - 1
        expected = sizes.get(rdata[start], max(size, size_min))
        _require(size == expected, f"a digest of type {rdata[start]} needs {expected} bytes, not {size}")
        return len(rdata)

    return skip


def _skip_key(rdata: bytes, start: int) -> int:
    """Skip a public key, which follows its algorithm. A private algorithm is named in it (RFC 4034 appendix A.1.1)."""
    if rdata[start - 1] == _PRIVATE_DNS:
        skip_name(rdata, start)
    return _skip_data(rdata, start)


def _skip_optional_key(rdata: bytes, start: int) -> int:
    """Skip the key of a KEY record, whose first two flags can say that it has none (RFC 2535 section 3.1.2)."""
    return start if rdata[0] >> 6 == 3 else _skip_key(rdata, start)


def _skip_signer(rdata: bytes, start: int) -> int:
    end = skip_name(rdata, start)
    signer_labels = sum(1 for _ in iter_labels(Name(rdata[start:end])))
    _require(rdata[3] >= signer_labels, "its number of labels is lower than that of its signer")
    return end


def _skip_hash(rdata: bytes, start: int) -> int:
    """Skip the next hashed name of an NSEC3 record. The algorithm 1 is SHA-1, and a label has room for 39 bytes."""
    _require(rdata[start] == 20 if rdata[0] == 1 else rdata[start] <= 39, "its hash has the wrong length")
    return skip_string(rdata, start)


def _skip_types(rdata: bytes, start: int) -> int:
    """Skip a type bitmap (RFC 4034 section 4.1.2)."""
    position = start
    while position < len(rdata):
        position = skip_string(rdata, position + 1)
        _require(rdata[position - 1], "its list of types has a block that ends with a zero byte")
    return position


def _skip_parameters(rdata: bytes, _start: int) -> int:
    """Skip the parameters of SVCB or HTTPS (RFC 9460 sections 7 and 8, RFC 9461 section 5)."""
    values = dict(iter_params(rdata))
    count_max = _NSD_FIELDS_MAX - 2  # the priority and the target are fields, too
    _require(len(values) <= count_max, f"NSD reads at most {count_max} parameters in a record")
    listed = values.get(_MANDATORY, b"")
    mandatory = [int.from_bytes(listed[at : at + 2]) for at in range(0, len(listed), 2)]
    _require(
        mandatory == sorted(values.keys() & set(mandatory) - {_MANDATORY}),
        "mandatory must list other parameters of the record, each once and in order",
    )
    _require(_ALPN in values or _NO_DEFAULT_ALPN not in values, "no-default-alpn needs alpn")
    protocols = values.get(_ALPN, b"")
    position = 0
    while position < len(protocols):
        position = skip_filled_string(protocols, position)
    if (path := values.get(_DOHPATH)) is not None:
        is_utf8 = path.decode(errors="ignore").encode() == path
        _require(
            is_utf8 and _URI_TEMPLATE.fullmatch(path) and _DNS_VARIABLE.search(path),
            "dohpath must be a URI template that starts with / and has the variable dns, such as /dns-query{?dns}",
        )
    return len(rdata)


_skip_covered_type = _matching(rb"(?!\0\0)..", "it covers the type 0")

_TYPES_BY_FORMAT: dict[tuple[Field, ...], tuple[int, ...]] = {
    (5, _skip_bits): (11,),  # WKS
    (_skip_x25_address,): (19,),  # X25
    (skip_string, _skip_optional_string): (20,),  # ISDN
    (_skip_data,): (10, 22, 31, 32, 49, 61, 67, 68),  # NULL, NSAP, EID, NIMLOC, DHCID, OPENPGPKEY, HHIT, BRID
    (_skip_covered_type, 16, skip_name, _skip_data): (24,),  # SIG
    (4, _skip_optional_key): (25,),  # KEY
    (skip_string, skip_string, skip_string): (27,),  # GPOS
    (_skip_location,): (29,),  # LOC
    (skip_name, _matching(rb"\Z|(?=[\0-\x7f]).{0,15}[^\0]\Z", "its list of types is not valid")): (30,),  # NXT
    (_matching(rb"\x01[0-9]+|[^\x01].+", "its address is not valid"),): (34,),  # ATMA
    (4, skip_string, skip_string, _skip_substitution, skip_name): (35,),  # NAPTR
    (5, _skip_data): (37,),  # CERT
    (_skip_a6,): (38,),  # A6
    (3, skip_rest): (40,),  # SINK
    (_skip_prefixes,): (42,),  # APL
    (1, _digest({1: 20, 2: 32}, 0)): (44,),  # SSHFP
    (3, _skip_ipsec_gateway, _skip_data): (45,),  # IPSECKEY
    (_skip_covered_type, 16, _skip_signer, _skip_data): (46,),  # RRSIG
    (skip_name, _matching(rb"(?=.)", "its list of types is empty"), _skip_types): (47,),  # NSEC
    (4, _skip_key): (48, 60),  # DNSKEY, CDNSKEY
    (4, skip_string, _skip_hash, _skip_types): (50,),  # NSEC3
    (3, _skip_data): (52, 53),  # TLSA, SMIMEA
    (4, _skip_host_identity): (55,),  # HIP
    (_matching(rb"\0\0", "its flags must be 0"), 2, _skip_key): (57,),  # RKEY
    (6, _skip_types): (62,),  # CSYNC
    (5, _digest({1: 48, 2: 64}, 12)): (63,),  # ZONEMD
    (_skip_parameters,): (64, 65),  # SVCB, HTTPS
    (10,): (104, 106),  # NID, L64
    (6,): (105, 108),  # L32, EUI48
    (8,): (109,),  # EUI64
    (4, skip_rest): (256,),  # URI
    (1, _skip_caa_tag, skip_rest): (CAA,),
    (9, skip_string, skip_rest): (259,),  # DOA
    (2, _skip_relay): (260,),  # AMTRELAY
    (3, _digest({1: 20, 2: 32, 4: 48}, 1)): (32768, 32769),  # TA, DLV
}
_FORMATS = {type_: fields for fields, types in _TYPES_BY_FORMAT.items() for type_ in types}
