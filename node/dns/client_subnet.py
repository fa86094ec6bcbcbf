"""The option EDNS Client Subnet (RFC 7871 section 6); ``options.c`` has the same rules."""

from collections.abc import Iterable

CLIENT_SUBNET = 8
SCOPE_MIN = 1
"""Of an answer that differs by class: resolvers may give one with scope 0 to clients of the other family, too."""
_WIDTHS = {b"\x00\x01": 4, b"\x00\x02": 16}
MAPPED = bytes(10) + b"\xff\xff"
"""IPv6 sockets show IPv4 senders with this prefix."""


def read_subnet(options: Iterable[tuple[int, bytes]]) -> bytes | None:
    """Return the data of the option among those of a query: empty without one, None if it is malformed."""
    found = [data for code, data in options if code == CLIENT_SUBNET]
    if not found:
        return b""
    data = found[0]
    if len(found) > 1 or len(data) < 4 or data[:2] not in _WIDTHS or data[3]:
        return None
    bits = data[2]
    fits = bits <= 8 * _WIDTHS[data[:2]] and len(data) == 4 + (bits + 7) // 8
    return data if fits and not (bits % 8 and data[-1] & 0xFF >> bits % 8) else None


def deciding_address(subnet: bytes, sender: bytes) -> bytes:
    """Return the address whose class counts: that of the option, unless the client asks for privacy with prefix 0."""
    if subnet and subnet[2]:
        return subnet[4:].ljust(_WIDTHS[subnet[:2]], b"\0")
    return sender.removeprefix(MAPPED)


def with_scope(subnet: bytes, scope: int) -> bytes:
    """Return the data of the option for a response that holds for a prefix of this length."""
    return subnet[:3] + bytes((scope if subnet[2] else 0,)) + subnet[4:]
