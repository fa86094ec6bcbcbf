"""DNS cookies (RFC 7873, RFC 9018)."""

import hmac

from node.util.addresses import read_plain

COOKIE = 10
"""Option code in EDNS."""
SECRET_BYTES = 16
CLIENT_BYTES = 8
SERVER_BYTES_MIN = 8
SERVER_BYTES_MAX = 32
_VERSION = b"\x01"
_OURS_BYTES = 16
AGE_S_MAX = 3600
AHEAD_S_MAX = 300
RENEWED_AFTER_S = 1800
_DAY_S = 86_400
_MASK = 2**64 - 1


def is_well_formed_cookie(option: bytes) -> bool:
    """Say whether the option has a client cookie, alone or with a server cookie (RFC 7873 section 5.2.2)."""
    length = len(option) - CLIENT_BYTES
    return length == 0 or SERVER_BYTES_MIN <= length <= SERVER_BYTES_MAX


def is_valid_cookie(option: bytes, address: str, secrets: tuple[bytes, ...], now_s: int) -> bool:
    """Say whether this cluster made the server cookie for this client recently (RFC 9018 section 4.3)."""
    client_cookie = option[:CLIENT_BYTES]
    server_cookie = option[CLIENT_BYTES:]
    if len(server_cookie) != _OURS_BYTES or server_cookie[:1] != _VERSION:
        return False
    if not -AHEAD_S_MAX <= _age_s(server_cookie, now_s) <= AGE_S_MAX:
        return False
    return any(
        hmac.compare_digest(server_cookie[8:], _hash(client_cookie, server_cookie[:8], address, secret))
        for secret in secrets
    )


def renew_cookie(option: bytes, address: str, secrets: tuple[bytes, ...], now_s: int) -> bytes:
    """Return the option for the response: the same cookie for 30 minutes, then a new one made with the first secret."""
    if is_valid_cookie(option, address, secrets[:1], now_s) and _age_s(option[8:], now_s) <= RENEWED_AFTER_S:
        return option
    client = option[:CLIENT_BYTES]
    # A server cookie has a version, three reserved bytes, the time, and a hash (RFC 9018 section 4).
    fixed = _VERSION + bytes(3) + (now_s % 2**32).to_bytes(4, "big")
    return client + fixed + _hash(client, fixed, address, secrets[0])


class RollingSecrets:
    """Secrets that change every day, derived from a master secret that all nodes share (RFC 7873 section 7.1).

    The secrets of yesterday and tomorrow are accepted too: cookies live for an hour, and clocks differ.
    """

    def __init__(self, master: bytes) -> None:
        self._master = master
        self._day = -1
        self._secrets: tuple[bytes, ...] = ()

    def at(self, now_s: int) -> tuple[bytes, ...]:
        """Return the secrets that are valid at a time; the first one makes new cookies."""
        day = now_s // _DAY_S
        if day != self._day:
            self._secrets = tuple(self._secret_of(valid_day) for valid_day in (day, day - 1, day + 1))
            self._day = day
        return self._secrets

    def _secret_of(self, day: int) -> bytes:
        return hmac.digest(self._master, b"cookies of day %d" % day, "sha256")[:SECRET_BYTES]


def _age_s(server: bytes, now_s: int) -> int:
    """Return the age of a server cookie in seconds, negative if it is from the future (RFC 1982 arithmetic)."""
    age_s = (now_s - int.from_bytes(server[4:8], "big")) % 2**32
    return age_s - 2**32 if age_s >= 2**31 else age_s


def _hash(client: bytes, fixed: bytes, address: str, secret: bytes) -> bytes:
    return siphash(secret, client + fixed + read_plain(address).packed)


def siphash(key: bytes, message: bytes) -> bytes:
    """Return the SipHash-2-4 of a message in little-endian order; ``key`` has 16 bytes."""
    low = int.from_bytes(key[:8], "little")
    high = int.from_bytes(key[8:], "little")
    state = (
        low ^ 0x736F6D6570736575,
        high ^ 0x646F72616E646F6D,
        low ^ 0x6C7967656E657261,
        high ^ 0x7465646279746573,
    )
    padded = message + bytes(7 - len(message) % 8) + bytes((len(message) & 255,))
    for start in range(0, len(padded), 8):
        word = int.from_bytes(padded[start : start + 8], "little")
        a, b, c, d = state
        a, b, c, d = _round(*_round(a, b, c, d ^ word))
        state = (a ^ word, b, c, d)
    a, b, c, d = state
    state = (a, b, c ^ 0xFF, d)
    for _ in range(4):
        state = _round(*state)
    return (state[0] ^ state[1] ^ state[2] ^ state[3]).to_bytes(8, "little")


def _round(a: int, b: int, c: int, d: int) -> tuple[int, int, int, int]:
    a = a + b & _MASK
    b = (b << 13 | b >> 51) & _MASK ^ a
    a = (a << 32 | a >> 32) & _MASK
    c = c + d & _MASK
    d = (d << 16 | d >> 48) & _MASK ^ c
    a = a + d & _MASK
    d = (d << 21 | d >> 43) & _MASK ^ a
    c = c + b & _MASK
    b = (b << 17 | b >> 47) & _MASK ^ c
    c = (c << 32 | c >> 32) & _MASK
    return a, b, c, d
