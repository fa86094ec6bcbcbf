"""``ipv4hint=auto`` and ``ipv6hint=auto`` in SVCB and HTTPS records (RFC 9460 section 7.3).

The stored value of an automatic hint is the byte ``MARK``, followed by the TTL and the addresses that it has
now, if any. No valid record has a value of that length. So one rdata holds both of its forms:

    stored     ipv4hint = 00  00 00 00 05  c0 00 02 01
    written    ipv4hint = 00                            ``written_rdata``: compared, and shown as ``auto``
    served     ipv4hint = c0 00 02 01                   ``served_rdata``: answered, signed, transferred and pushed

The RRset keeps the TTL that its author wrote. It is served with at most the TTL of its hints; see ``limit_by_hints``.

All functions accept invalid data.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice

from node.zone.name import ROOT, Name

SVCB_TYPES = frozenset({64, 65})
"""SVCB and HTTPS."""
MARK = b"\x00"
_ADDRESSES_START = len(MARK) + 4
HINTS_MAX = 16
"""Maximum number of addresses in an automatic hint."""
# Limits of an RRset with automatic hints, which each failover of a target rewrites and signs.
RECORDS_MAX = 8
RRSET_BYTES_MAX = 4_096

_MANDATORY = 0
ADDRESS_TYPES = {4: 1, 6: 28}
"""The record type of the addresses, A or AAAA, by the key of a hint."""
_ADDRESS_BYTES = {4: 4, 6: 16}
_PLACEHOLDERS = {4: "0.0.0.0", 6: "::"}  # noqa: S104
"""What dnspython reads and writes in place of ``auto``."""
_AUTO_TEXT = re.compile(r'(?<![^\s(])ipv([46])hint=(?:auto|"auto")(?![^\s);])|"(?:\\.|[^"\\])*"|\\.|;.*')
"""An automatic hint, or text that cannot contain one: a string, an escaped character, a comment."""

Params = dict[int, bytes]
"""Values by key, in the order of the record."""


def _head_size(rdata: bytes) -> int:
    """Return the size in bytes of the priority and the target."""
    position = 2
    while position < len(rdata) and rdata[position]:
        position += 1 + rdata[position]
    return position + 1


def iter_params(rdata: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the key and the value of each parameter."""
    position = _head_size(rdata)
    while position + 4 <= len(rdata):
        end = position + 4 + int.from_bytes(rdata[position + 2 : position + 4])
        yield int.from_bytes(rdata[position : position + 2]), rdata[position + 4 : end]
        position = end


def _split(rdata: bytes) -> tuple[bytes, Params]:
    """Return the priority with the target, and the parameters."""
    return rdata[: _head_size(rdata)], dict(iter_params(rdata))


def _join(head: bytes, params: Params) -> bytes:
    return head + b"".join(key.to_bytes(2) + len(value).to_bytes(2) + value for key, value in params.items())


def is_auto_value(key: int, value: bytes) -> bool:
    """Return whether a parameter is an automatic hint."""
    if key not in _ADDRESS_BYTES or not value.startswith(MARK):
        return False
    return value == MARK or (len(value) - _ADDRESSES_START) % _ADDRESS_BYTES[key] == 0


def _iter_first_params(rdata: bytes) -> Iterator[tuple[int, bytes]]:
    # Keys ascend (RFC 9460 section 2.2), so the hints are among the first seven of perhaps thousands of parameters.
    return islice(iter_params(rdata), max(ADDRESS_TYPES) + 1)


def auto_keys(rdata: bytes) -> list[int]:
    """Return the keys of a record's automatic hints: 4, 6, both or none."""
    first_params = dict(_iter_first_params(rdata))
    return [key for key, value in first_params.items() if is_auto_value(key, value)]


def may_have_auto(rdatas: Sequence[bytes]) -> bool:
    """Return whether an RRset is small enough for automatic hints. Searching a full one takes milliseconds."""
    return len(rdatas) <= RECORDS_MAX


def _with_auto_values(rdata: bytes, new_value: Callable[[int], bytes]) -> bytes:
    keys = auto_keys(rdata)
    if not keys:
        return rdata
    head, params = _split(rdata)
    return _join(head, params | {key: new_value(key) for key in keys})


def written_rdata(rdata: bytes) -> bytes:
    """Return a record without the addresses of its automatic hints."""
    return _with_auto_values(rdata, lambda _: MARK)


def filled_rdata(rdata: bytes, records: Mapping[int, tuple[int, Sequence[bytes]]]) -> bytes:
    """Return a record with its automatic hints filled in.

    ``records`` maps each address type of the target to its TTL and addresses.
    """

    def value(key: int) -> bytes:
        if ADDRESS_TYPES[key] not in records:
            return MARK
        ttl, addresses = records[ADDRESS_TYPES[key]]
        return MARK + ttl.to_bytes(4) + b"".join(addresses[:HINTS_MAX])

    return _with_auto_values(rdata, value)


def limit_by_hints(ttl: int, rdatas: Iterable[bytes]) -> int:
    """Return the TTL of an RRset, or that of the addresses in its automatic hints if it is lower."""
    for rdata in rdatas:
        for key, value in _iter_first_params(rdata):
            if value != MARK and is_auto_value(key, value):
                ttl = min(ttl, int.from_bytes(value[len(MARK) : _ADDRESSES_START]))
    return ttl


def largest_size(rdata: bytes) -> int:
    """Return the size in bytes that a record has when its automatic hints are full."""
    return len(written_rdata(rdata)) + sum(HINTS_MAX * _ADDRESS_BYTES[key] for key in auto_keys(rdata))


def served_rdata(rdata: bytes) -> bytes:
    """Return a record as DNS has it. A hint without addresses is left out, and so is its entry in ``mandatory``."""
    keys = auto_keys(rdata)
    if not keys:
        return rdata
    head, params = _split(rdata)
    for key in keys:
        params[key] = params[key][_ADDRESSES_START:]
        if not params[key]:
            del params[key]
            # Clients reject a record that lacks a mandatory key, or has an empty list (RFC 9460 section 8).
            listed = _items(params.get(_MANDATORY, b""), 2)
            if remaining := b"".join(item for item in listed if item != key.to_bytes(2)):
                params[_MANDATORY] = remaining
            else:
                params.pop(_MANDATORY, None)
    return _join(head, params)


def _items(value: bytes, size: int) -> Iterator[bytes]:
    return (value[start : start + size] for start in range(0, len(value), size))


def iter_literal_hints(rdata: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the key and each address of the hints that are not automatic."""
    for key, value in _iter_first_params(rdata):
        if key in _ADDRESS_BYTES and not is_auto_value(key, value):
            yield from ((key, address) for address in _items(value, _ADDRESS_BYTES[key]))


def effective_target(owner: Name, rdata: bytes) -> Name:
    """Return the name whose addresses a record hints at: "." means the owner (RFC 9460 section 2.5.2)."""
    target = Name(_split(rdata)[0][2:].lower())
    return owner if target == ROOT else target


def auto_targets(owner: Name, rdatas: Sequence[bytes]) -> list[Name]:
    """Return the targets of the records with automatic hints, sorted."""
    if not may_have_auto(rdatas):
        return []
    return sorted({effective_target(owner, rdata) for rdata in rdatas if auto_keys(rdata)})


# --- text: dnspython does not know "auto", so it gets a placeholder ---------------------------------


def hide_auto_in_text(text: str) -> tuple[str, list[int]]:
    """Return the text of a record with placeholders for ``auto``, and their keys."""
    keys = []

    def replace(match: re.Match[str]) -> str:
        if match[1] is None:
            return match[0]
        keys.append(int(match[1]))
        return f"ipv{match[1]}hint={_PLACEHOLDERS[keys[-1]]}"

    return _AUTO_TEXT.sub(replace, text), keys


def mark_as_auto(rdata: bytes, keys: Sequence[int]) -> bytes:
    """Return a record with automatic hints at these keys."""
    head, params = _split(rdata)
    return _join(head, params | dict.fromkeys(keys, MARK))


def write_with_auto(rdata: bytes, write: Callable[[bytes], str]) -> str:
    """Return a record as text; ``write`` does that for records without automatic hints."""
    text = write(_with_auto_values(rdata, lambda key: bytes(_ADDRESS_BYTES[key])))
    for key in auto_keys(rdata):
        text = text.replace(f' ipv{key}hint="{_PLACEHOLDERS[key]}"', f" ipv{key}hint=auto")
    return text
