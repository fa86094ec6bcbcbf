"""Answers packets that need rate limits, EDNS options or the main process.

Most clients need no special treatment. One set operation finds out for a whole batch.

The cache gets the query without its options, and reserves space for ours. The main process answers queries with
the option NSID.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from node.addresses import read_plain
from node.dns import cookie as cookies
from node.dns.client_subnet import CLIENT_SUBNET, MAPPED, SCOPE_MIN, deciding_address, read_subnet, with_scope
from node.dns.rate_limit import Limiter, Verdict, network_of
from node.dns.worker import stats
from node.dns.worker.cache import AnswerCache
from node.dns.worker.policy import Policy

Key = int | bytes
"""The bytes of an address; an IPv4 address may be a little-endian number."""

_KNOWN_MAX = 8_192
_RA = 0x80


@dataclass(frozen=True, slots=True)
class Client:
    """Treatment of a client's network."""

    network: bytes | None
    """Network for the rate limit, None without a limit."""
    has_recursion: bool


_FREE = Client(None, has_recursion=False)


class Clients:
    """Treatment of all clients under one policy."""

    def __init__(self, policy: Policy, limiter: Limiter | None) -> None:
        self._policy = policy
        self.limiter = limiter
        self.is_idle = limiter is None and not policy.forward_for
        """No client needs special treatment."""
        self._second = 0
        self._free: set[Key] = set()
        self._known: dict[Key, Client] = {}

    def close(self) -> None:
        if self.limiter is not None:
            self.limiter.close()

    def of_batch(self, keys: Sequence[Key]) -> list[Client] | None:
        """Return the client of each packet in a batch, or None if none of them needs special treatment."""
        if self._free.issuperset(keys):
            return None
        self._second = int(time.monotonic())
        return [self.of(key) for key in keys]

    def of(self, key: Key) -> Client:
        client = self._known.get(key)
        if client is None:
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
                self._free.clear()
            client = self._known[key] = self._learn(key)
            if client is _FREE:
                self._free.add(key)
        return client

    def check(self, client: Client, account: bytes) -> Verdict:
        """Count a response; return whether to send, truncate or drop it."""
        if client.network is None or self.limiter is None:
            return Verdict.SEND
        return self.limiter.count(client.network, account, self._second)

    def _learn(self, key: Key) -> Client:
        address = packed_address(key)
        limits = self._policy.limiter
        network = None if limits is None else network_of(address, limits)
        parsed = read_plain(address)
        has_recursion = any(parsed in each for each in self._policy.forward_for)
        return _FREE if network is None and not has_recursion else Client(network, has_recursion)


def packed_address(key: Key) -> bytes:
    return key if isinstance(key, bytes) else key.to_bytes(4, "little")


def set_recursion_available(answer: bytes) -> bytes:
    """Set RA in a response without ID."""
    return answer[:1] + bytes((answer[1] | _RA,)) + answer[2:]


_NSID = 3
_OPT_BYTES = 11
_OPTIONS_BYTES_MAX = 512
_OPTIONS_KNOWN_MAX = 4_096
_COOKIE_BYTES = 28
"""Size of the option with a client cookie and a server cookie of ours."""
_PERIOD_S = 30
"""The check of a cookie is cached for this time."""
_REFUSED = 5


@dataclass(frozen=True, slots=True)
class _Cookie:
    """Result of the check of a cookie: the option for the response, and whether it proves the client's address."""

    option: bytes
    is_trusted: bool


class OptionResponder:
    """Answers queries with EDNS options from a cache, under one policy."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._rolling = policy.roll()
        self._known: dict[tuple[bytes, bytes], _Cookie] = {}
        self._period = 0
        self.is_trusted = False
        """The last response goes to a client whose address is not forged."""

    def answer(self, cache: AnswerCache, packet: bytes, address: bytes) -> bytes | None:
        """Return the response without ID, or None to forward the packet."""
        self.is_trusted = False
        opt_start = _opt_start(packet)
        if not opt_start:
            return None
        options = _read_options(packet[opt_start + _OPT_BYTES :])
        if options is None or any(code == _NSID for code, _ in options):
            return None
        subnet, client = read_subnet(options) if self._policy.client_subnet else b"", cache.reader.client
        if subnet is None:
            return None
        client.address = deciding_address(subnet, address)
        offered = [data for code, data in options if code == cookies.COOKIE]
        known = None
        if offered and (self._policy.cookie_secrets or self._rolling is not None):
            if len(offered) > 1 or not cookies.is_well_formed_cookie(offered[0]):
                return None
            known = self._check_cookie(offered[0], address)
            if self._policy.require_cookies and not known.is_trusted:
                return None
        option = b"" if known is None else known.option
        bare = packet[: opt_start + _OPT_BYTES - 2] + b"\x00\x00"
        found = cache.answer_without_options(bare, len(option) + (4 + len(subnet) if subnet else 0))
        if found is None:
            return None
        if subnet:
            scope = max(client.find(client.address)[1], SCOPE_MIN) if client.matters else 0
            option += bytes((0, CLIENT_SUBNET, 0, len(subnet))) + with_scope(subnet, scope)
        self.is_trusted = known is not None and known.is_trusted
        return _with_option(found, option, cache)

    def _check_cookie(self, offered: bytes, address: bytes) -> _Cookie:
        """Check a cookie and make the one for the response; both are cached for a while."""
        now_s = int(time.time())
        if now_s // _PERIOD_S != self._period or len(self._known) >= _OPTIONS_KNOWN_MAX:
            self._period = now_s // _PERIOD_S
            self._known.clear()
        known = self._known.get((address, offered))
        if known is None:
            secrets, text = self._policy.secrets_at(now_s, self._rolling), str(read_plain(address))
            fresh = cookies.renew_cookie(offered, text, secrets, now_s)
            option = cookies.COOKIE.to_bytes(2, "big") + len(fresh).to_bytes(2, "big") + fresh
            known = _Cookie(option, cookies.is_valid_cookie(offered, text, secrets, now_s))
            self._known[address, offered] = known
        return known


def _with_option(answer: bytes, option: bytes, cache: AnswerCache) -> bytes:
    """Insert an option into the OPT record at the end of a response."""
    if not option:
        return answer
    is_refusal = answer[1] & 15 == _REFUSED
    start = len(answer) - len(cache.reader.refusal_opt if is_refusal else cache.reader.opt)
    length = int.from_bytes(answer[start + _OPT_BYTES - 2 : start + _OPT_BYTES], "big") + len(option)
    head = answer[: start + _OPT_BYTES - 2] + length.to_bytes(2, "big")
    return head + option + answer[start + _OPT_BYTES :]


def _opt_start(packet: bytes) -> int:
    """Return the offset of the OPT record in a query with one question and nothing else; 0 for other messages."""
    if packet[4:12] != b"\x00\x01\x00\x00\x00\x00\x00\x01":
        return 0
    position = 12
    while position < len(packet) and 0 < packet[position] < 64:
        position += 1 + packet[position]
    start = position + 5
    length = len(packet) - start - _OPT_BYTES
    if not 0 < length <= _OPTIONS_BYTES_MAX or packet[position] or packet[start : start + 3] != b"\x00\x00\x29":
        return 0
    is_whole = int.from_bytes(packet[start + 9 : start + _OPT_BYTES], "big") == length
    return start if is_whole else 0


def _read_options(data: bytes) -> list[tuple[int, bytes]] | None:
    """Parse options; return None if they are malformed."""
    options, position = [], 0
    while position < len(data):
        if position + 4 > len(data):
            return None
        code = int.from_bytes(data[position : position + 2], "big")
        end = position + 4 + int.from_bytes(data[position + 2 : position + 4], "big")
        if end > len(data):
            return None
        options.append((code, data[position + 4 : end]))
        position = end
    return options


class SlowPath:
    """The cache of one table and the treatment of clients, shared by all sockets of a worker."""

    def __init__(
        self, cache: AnswerCache, clients: Clients | None = None, policy: Policy | None = None
    ) -> None:
        self.policy = policy or Policy()
        self.cache = cache
        self.clients = clients or Clients(Policy(), None)
        self.options = OptionResponder(self.policy)
        cache.forwards_outside = bool(self.policy.forward_for)
        cache.account(is_accounted=not self.clients.is_idle)

    def answer(self, packet: bytes, address: bytes) -> bytes | None:
        """Answer a packet that is not cached, without ID; None forwards it, empty drops it."""
        self.cache.reader.client.address = address.removeprefix(MAPPED)
        answer = self.cache.answer(packet)
        if answer is not None or len(packet) < 12:
            return answer
        answer = self.options.answer(self.cache, packet, address)
        if self.options.is_trusted:
            self.cache.source = b""
        return answer

    def limited(self, client: Client, source: bytes, answer: bytes, packet: bytes) -> bytes:
        """Apply the rate limit and RA to a response; return ``b""`` to drop it."""
        verdict = self.clients.check(client, source) if source else Verdict.SEND
        if verdict is Verdict.DROP:
            self.cache.line[stats.LIMITED] += 1
            return b""
        if verdict is Verdict.CUT:
            self.cache.line[stats.CUT] += 1
            answer = self.cache.cut(packet)
        return set_recursion_available(answer) if client.has_recursion else answer
