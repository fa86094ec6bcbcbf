"""TCP checks."""

import asyncio
import errno
import os

import pytest

from node.health.check import Check
from node.probe.checks import run
from node.probe.protocols.tcp import explain_connect_error, explain_os_error
from node.probe.result import Progress
from node.zone.name import from_text
from tests.support.ports import free_port, needs_ipv6
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import listening, responds_by_line

FQDN = from_text("db.example.test")


def probe(handler, timeout_s=faulty_servers.PATIENCE_S, address="127.0.0.1", **options):
    async def main():
        async with listening(handler, address) as server:
            return await run(Check("tcp", server.port, **options), FQDN, address, timeout_s)

    return asyncio.run(main())


async def responds_in_two_pieces(reader, writer):
    writer.write(b"+PO")
    await writer.drain()
    await asyncio.sleep(0.02)
    writer.write(b"NG\r\n")
    await reader.read()


async def floods(reader, writer):
    while True:
        writer.write(b"x" * 4096)
        await writer.drain()
        await asyncio.sleep(0)


async def responds_partly(reader, writer):
    writer.write(b"+PO")
    await writer.drain()
    writer.write_eof()
    await reader.read()


REDIS = responds_by_line(replies={b"PING\r\n": b"+PONG\r\n"})
CASES = {
    "a connection": (faulty_servers.never_answers, {}, True, "connected"),
    "a banner": (responds_by_line(b"220 mail ESMTP\r\n"), {"expect": "220 "}, True, "expected text received"),
    "a question": (REDIS, {"send": "PING\r\n", "expect": "+PONG"}, True, "expected text received"),
    "an answer in two pieces": (responds_in_two_pieces, {"expect": "PONG"}, True, "expected text received"),
    "another answer": (
        REDIS,
        {"send": "QUIT\r\n", "expect": "+PONG"},
        False,
        "expected text not received within 400 ms",
    ),
    "silence": (faulty_servers.never_answers, {"expect": "220 "}, False, "no answer within 400 ms"),
    "silence after a real line break": (
        faulty_servers.never_answers,
        {"send": "PING\r\n", "expect": "+PONG"},
        False,
        "no answer within 400 ms",
    ),
    "another answer to a backslash escape": (
        REDIS,
        {"send": "ECHO a\\nb\r\n", "expect": "+PONG"},
        False,
        "expected text not received within 400 ms",
    ),
    "half an answer": (
        responds_partly,
        {"expect": "PONG"},
        False,
        "connection closed before the expected text",
    ),
    "a closed door": (faulty_servers.closes_at_once, {"expect": "220 "}, False, "connection closed unanswered"),
    "a flood": (floods, {"expect": "PONG"}, False, "expected text not in the first 64 KiB"),
}


@pytest.mark.parametrize("name", CASES)
def test_tcp(name):
    handler, options, up, evidence = CASES[name]
    result = probe(handler, faulty_servers.timeout_for(evidence), **options)
    assert result.up == up
    assert result.evidence == evidence
    assert result.answered is True


def test_silence_after_a_backslash_escape_gets_advice_that_does_not_quote_the_text():
    result = probe(REDIS, 0.4, send=r"AUTH hunter2\r\n", expect="+OK")
    assert result.evidence == (
        "no answer within 400 ms; send has a backslash escape, which is sent as typed: "
        r"""for a line break, write $'...\r\n' in Bash or "...\r\n" in TOML"""
    )


@needs_ipv6
def test_ipv6():
    assert probe(responds_by_line(), address="::1").up


@pytest.mark.parametrize("address", ["127.0.0.1", pytest.param("::1", marks=needs_ipv6)])
def test_closed_port_is_refused(address):
    result = asyncio.run(run(Check("tcp", free_port()), FQDN, address, 1))
    assert result.up is False
    assert result.evidence == "connection refused"
    assert result.answered is True


@pytest.mark.parametrize(
    ("number", "evidence", "answered", "tried"),
    [
        (errno.ECONNREFUSED, "connection refused", True, True),
        (errno.ECONNRESET, "connection reset", True, True),
        (errno.ENETUNREACH, "network unreachable", False, True),
        (errno.EHOSTUNREACH, "host unreachable", False, True),
        (errno.ETIMEDOUT, "connection timed out", False, True),
        (errno.EACCES, "prohibited by a router or firewall", False, True),
        (errno.ENOPROTOOPT, "protocol unreachable", False, True),
        (errno.EOPNOTSUPP, "host unreachable", False, True),  # ICMP code 5
        (errno.ENONET, "host unreachable", False, True),  # ICMP code 8
        (errno.EMFILE, "this node has no file descriptor left", False, False),
        (errno.EPERM, "connecting is not permitted on this node", False, False),
        (errno.ENETDOWN, "this node cannot connect: Network is down", False, False),
        (errno.EINVAL, "this node cannot connect: Invalid argument", False, False),
    ],
)
def test_operating_system_errors(number, evidence, answered, tried):
    """Errors of this node are untried, those of the endpoint or the network are down."""
    failure = explain_os_error(OSError(number, os.strerror(number)), Progress())
    assert str(failure) == evidence
    assert failure.answered == answered
    assert failure.tried == tried


def test_connect_error_of_this_node_is_untried():
    error = explain_connect_error(OSError(errno.EACCES, os.strerror(errno.EACCES)))
    assert not explain_os_error(error, Progress()).tried
