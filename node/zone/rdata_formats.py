"""The wire formats of record data, for all types whose fields the nodes read.

Code that takes stored records apart relies on this check. It does not use dnspython: all nodes must agree on the
result, whatever version of the library they have. Other types are opaque (RFC 3597).

These rules are part of the log's format. The stricter ones for new records are in ``node.zone.record_rules``.
"""

from collections.abc import Callable

from node.zone.address_hints import is_auto_value
from node.zone.budget import charge
from node.zone.name import LABEL_BYTES_MAX, NAME_BYTES_MAX

Field = int | Callable[[bytes, int], int]
"""A number of bytes, or a function that gets the data and the start of a field, and returns its end."""


class Malformed(Exception):
    """The message says what is wrong with a field."""


_TOO_SHORT = "it ends too early"
_DIGEST_BYTES = {1: 20, 2: 32, 3: 32, 4: 48}
"""By digest type of a DS: SHA-1, SHA-256, GOST, SHA-384."""
_WINDOW_BYTES_MAX = 32
_SVC_ITEM_BYTES = {0: 2, 4: 4, 6: 16}
"""Keys of SVCB whose value is a list, with the size of an item: mandatory, ipv4hint, ipv6hint."""
_SVC_VALUE_BYTES = {2: 0, 3: 2}
"""Keys whose value has a fixed size: no-default-alpn, port."""
_ALPN = 1


def format_problem(type_: int, rdata: bytes) -> str | None:
    """Return why the bytes do not have the fields of the type, or None."""
    fields = _FORMATS.get(type_)
    return None if fields is None else fields_problem(fields, rdata)


def fields_problem(fields: tuple[Field, ...], rdata: bytes) -> str | None:
    """Return why the bytes do not consist of these fields, or None."""
    position = 0
    try:
        for field in fields:
            position = position + field if isinstance(field, int) else field(rdata, position)
    except IndexError:
        return _TOO_SHORT
    except Malformed as error:
        return str(error)
    if position == len(rdata):
        return None
    return _TOO_SHORT if position > len(rdata) else "bytes follow its last field"


def count_listed_types(type_: int, rdata: bytes) -> int:
    """Return how many types the bitmap of an NSEC, NSEC3 or CSYNC lists; 0 for other or malformed records."""
    *fields, last = _FORMATS.get(type_, (0,))
    if last is not _skip_bitmap:
        return 0
    position = count = 0
    try:
        for field in fields:
            position = position + field if isinstance(field, int) else field(rdata, position)
        while position < len(rdata):
            start, position = position + 2, position + 2 + rdata[position + 1]
            count += int.from_bytes(rdata[start:position], "big").bit_count()
    except IndexError, Malformed:
        return 0
    return count


def skip_name(rdata: bytes, start: int) -> int:
    """Skip a name without compression."""
    position = start
    while length := rdata[position]:
        if length > LABEL_BYTES_MAX:
            raise Malformed("a stored name cannot hold a compression pointer")
        position += 1 + length
        if position - start >= NAME_BYTES_MAX:
            raise Malformed(f"a name has more than {NAME_BYTES_MAX} bytes")
    return position + 1


def skip_string(rdata: bytes, start: int) -> int:
    """Skip a string with its length byte."""
    return start + 1 + rdata[start]


def skip_filled_string(rdata: bytes, start: int) -> int:
    """Skip a string that must not be empty."""
    if not rdata[start]:
        raise Malformed("a field is empty")
    return skip_string(rdata, start)


def _skip_strings(rdata: bytes, start: int) -> int:
    """Skip one or more strings, up to the end."""
    position = start + 1 + rdata[start]
    count = 0
    while position < len(rdata):
        position += 1 + rdata[position]
        count += 1
    if count:
        charge(count // 8)
    return position


def skip_rest(rdata: bytes, start: int) -> int:
    """Skip all remaining bytes, if any."""
    return max(start, len(rdata))


def _skip_digest(rdata: bytes, start: int) -> int:
    """Skip the digest type and the digest of a DS (RFC 4034 section 5.1)."""
    size = len(rdata) - start - 1
    expected = _DIGEST_BYTES.get(rdata[start])
    if expected is not None and size != expected:
        raise Malformed(f"a digest of type {rdata[start]} has {expected} bytes, not {size}")
    return skip_rest(rdata, start + 2)


def _skip_bitmap(rdata: bytes, start: int) -> int:
    """Skip a type bitmap (RFC 4034 section 4.1.2)."""
    position = start
    former_window = -1
    while position < len(rdata):
        charge(1)
        window = rdata[position]
        length = rdata[position + 1]
        if window <= former_window or not 0 < length <= _WINDOW_BYTES_MAX:
            raise Malformed("its list of types is not valid")
        position = position + 2 + length
        former_window = window
    return position


def _skip_svc_params(rdata: bytes, start: int) -> int:
    """Skip the parameters of SVCB or HTTPS (RFC 9460 sections 2.2 and 7)."""
    position = start
    former_key = -1
    while position < len(rdata):
        charge(2)
        key = rdata[position] << 8 | rdata[position + 1]
        end = position + 4 + (rdata[position + 2] << 8 | rdata[position + 3])
        if key <= former_key:
            raise Malformed("its parameters are not in the order of their keys")
        if not _is_svc_value(key, rdata[position + 4 : end]):
            raise Malformed(f"the value of its parameter key{key} is not valid")
        position = end
        former_key = key
    return position


def _is_svc_value(key: int, value: bytes) -> bool:
    if key == _ALPN:
        return bool(value) and _skip_strings(value, 0) == len(value)
    if key in _SVC_ITEM_BYTES:
        return is_auto_value(key, value) or (bool(value) and len(value) % _SVC_ITEM_BYTES[key] == 0)
    return len(value) == _SVC_VALUE_BYTES.get(key, len(value))


_TYPES_BY_FORMAT: dict[tuple[Field, ...], tuple[int, ...]] = {
    # NS, MD, MF, CNAME, MB, MG, MR, PTR, NSAP-PTR, DNAME, ALIAS
    (skip_name,): (2, 3, 4, 5, 7, 8, 9, 12, 23, 39, 65401),
    (skip_name, skip_name): (14, 17, 58),  # MINFO, RP, TALINK
    (skip_name, skip_name, 20): (6,),  # SOA
    (2, skip_name): (15, 18, 21, 36, 107),  # MX, AFSDB, RT, KX, LP
    (2, skip_name, skip_name): (26,),  # PX
    (6, skip_name): (33,),  # SRV
    (5, skip_name): (66,),  # DSYNC
    (4, skip_string, skip_string, skip_string, skip_name): (35,),  # NAPTR
    (2, skip_name, _skip_svc_params): (64, 65),  # SVCB, HTTPS
    (_skip_strings,): (16, 56, 99, 258, 261, 262),  # TXT, NINFO, SPF, AVC, RESINFO, WALLET
    (skip_string, skip_string): (13,),  # HINFO
    (1, skip_filled_string, skip_rest): (257,),  # CAA
    (3, _skip_digest): (43, 59),  # DS, CDS
    (4, skip_rest): (25, 48, 60),  # KEY, DNSKEY, CDNSKEY
    (18, skip_name, skip_rest): (24, 46),  # SIG, RRSIG
    (skip_name, _skip_bitmap): (47,),  # NSEC
    (skip_name, skip_rest): (30,),  # NXT
    (4, skip_string, skip_filled_string, _skip_bitmap): (50,),  # NSEC3
    (4, skip_string): (51,),  # NSEC3PARAM
    (6, _skip_bitmap): (62,),  # CSYNC
}
_FORMATS: dict[int, tuple[Field, ...]] = {}
for _fields, _types in _TYPES_BY_FORMAT.items():
    _FORMATS |= dict.fromkeys(_types, _fields)
