"""The response rate limit, which all processes of a node share."""

import asyncio
import mmap
import socket
from ipaddress import ip_network
from typing import Any

import dns.asyncquery
import dns.edns
import dns.flags
import dns.message

from node.dns.access import LOOPBACK
from node.dns.cookie import COOKIE
from node.dns.query_types import RespondSettings
from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter, LimiterSettings, LineLimit, Verdict
from node.dns.server.dns_server import DnsServer, DnsSettings
from tests.support.dns.server import serve, until
from tests.support.dns.zones import query, view, zones

SERVED = zones({"example.": "www A 192.0.2.1\n*.wild A 192.0.2.2\n"})
LIMITED = DnsSettings(("127.0.0.1:0",), limiter=LimiterSettings(responses_per_s=5, burst_s=1))


def test_only_udp_is_limited() -> None:
    """Names below a wildcard count as one, as do negative responses of a zone."""

    async def test(server: DnsServer, host: str, port: int) -> None:
        loop = asyncio.get_running_loop()
        with socket.socket(type=socket.SOCK_DGRAM) as flood:
            flood.setblocking(False)
            flood.connect((host, port))
            for suffix in ("wild.example.", "example."):
                for number in range(40):
                    await loop.sock_sendall(flood, query(f"x{number}.{suffix} A"))
            # Count first: the last queries may be dropped, and then no response ends a wait at the socket.
            await until(lambda: server.counters.queries["udp", "A"] + server.counters.dropped["limited"] >= 80)
            answers = [
                dns.message.from_wire(await loop.sock_recv(flood, 4096))
                for _ in range(server.counters.queries["udp", "A"])
            ]
        truncated = [answer for answer in answers if answer.flags & dns.flags.TC]
        assert len(truncated) == server.counters.cut >= 30
        assert 10 <= len(answers) - len(truncated) <= 20
        assert all(not answer.answer and answer.question for answer in truncated)
        answer = await dns.asyncquery.tcp(
            dns.message.make_query("x.wild.example.", "A"), host, port=port, timeout=30
        )
        assert answer.answer

    serve(test, LIMITED, lambda: view(SERVED))


def test_client_with_cookie_is_not_limited() -> None:
    """RFC 7873 section 5.2.5: its address is not forged."""
    view_ = view(SERVED, RespondSettings(cookie_secrets=(bytes(16),)))

    async def test(server: DnsServer, host: str, port: int) -> None:
        option = b"clientco"
        for _ in range(30):
            request = dns.message.make_query(
                "www.example.", "A", use_edns=0, options=[dns.edns.GenericOption(COOKIE, option)]
            )
            answer = await dns.asyncquery.udp(request, host, port=port, timeout=30)
            option = next(each.to_wire() for each in answer.options if each.otype == COOKIE)
            assert answer.answer
        assert server.counters.cut + server.counters.dropped["limited"] == 0

    serve(test, LIMITED, lambda: view_)


def test_log_lines_are_limited() -> None:
    limit = LineLimit(3)
    assert [limit.admits(5.5) for _ in range(5)] == [True] * 3 + [False] * 2
    assert limit.admits(6.1)


KEY = bytes.fromhex("9e3779b97f4a7c15f39cc0605cedc835")
NAME = b"\x03www\x00"


def make_limiters(count: int, **settings: Any) -> list[Limiter]:
    """Make the limiters of several processes."""
    memory = mmap.mmap(-1, ACCOUNTS_BYTES)
    shared = LimiterSettings(responses_per_s=4, **settings)
    return [Limiter(memory, count, row, shared, KEY) for row in range(count)]


def test_processes_share_the_limit() -> None:
    """4 responses a second are sent; then every second one is truncated, the others dropped."""
    first, second = make_limiters(2)
    verdicts = [each.check("192.0.2.1", 0, NAME, 7.5) for each in (first, second) * 5]
    assert verdicts[:4] == [Verdict.SEND] * 4
    assert Verdict.SEND not in verdicts[4:]
    assert 2 <= verdicts[4:].count(Verdict.CUT) <= 4


def test_limit_starts_again_each_second() -> None:
    first, second = make_limiters(2, slip=0)
    for _ in range(20):
        first.check("192.0.2.1", 0, NAME, 7.0)
    assert Verdict.DROP is second.check("192.0.2.1", 0, NAME, 7.9)
    assert Verdict.SEND is second.check("192.0.2.1", 0, NAME, 8.0)


def test_limit_is_per_network_name_and_rcode() -> None:
    (limiter,) = make_limiters(1, slip=0)
    for _ in range(20):
        limiter.check("192.0.2.1", 0, NAME, 7.0)
    assert Verdict.DROP is limiter.check("192.0.2.250", 0, NAME, 7.0)
    for address, rcode, name in (
        ("192.0.3.1", 0, NAME),
        ("192.0.2.1", 3, NAME),
        ("192.0.2.1", 0, b"\x01a\x00"),
    ):
        assert Verdict.SEND is limiter.check(address, rcode, name, 7.0)
    assert Verdict.DROP is limiter.check("::ffff:192.0.2.9", 0, NAME, 7.0)


def test_exempt_networks_are_not_limited() -> None:
    (limiter,) = make_limiters(1, exempt=(*LOOPBACK, ip_network("10.0.0.0/8")))
    for address in ("127.0.0.1", "::1", "10.1.2.3", "::ffff:10.1.2.3"):
        assert [limiter.check(address, 0, b"", 1.0) for _ in range(20)] == [Verdict.SEND] * 20


def test_hash_spreads_accounts() -> None:
    (limiter,) = make_limiters(1)
    accounts = [(bytes((192, 0, net, 0)), b"\x00" + NAME) for net in range(256)]
    accounts += [(bytes((192, 0, 2, 0)), bytes((rcode,)) + NAME) for rcode in range(16)]
    for number in range(1000):
        label = b"%d" % number
        for name in (bytes((len(label),)) + label + NAME, NAME[:-1] + bytes((len(label),)) + label + b"\x00"):
            accounts.append((bytes((192, 0, 2, 0)), b"\x00" + name))
    slots = {limiter._place(*account) for account in accounts}
    assert len(slots) > len(set(accounts)) * 0.97
