"""gRPC health checks over HTTP/2."""

import asyncio
import ssl

import pytest
import trustme
from hypothesis import given
from hypothesis import strategies as st

from node.health.check import Check
from node.probe.checks import run
from node.probe.protocols.grpc import GrpcReader, build_call
from node.probe.result import ProbeFailed
from node.zone.name import from_text
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import listening

FQDN = from_text("www.example.test")
SETTINGS = bytes.fromhex("000000040000000000")
SETTINGS_ACK = bytes.fromhex("000000040100000000")
PING = bytes.fromhex("000008060000000000") + b"abcdefgh"
HEADERS = bytes.fromhex("000001010400000001") + b"\x88"
TRAILERS_ONLY = bytes.fromhex("000001010500000001") + b"\x88"


def frame(kind, flags, payload, stream=1):
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def message(status):
    body = bytes((8, status)) if status else b""
    return b"\0" + len(body).to_bytes(4) + body


def answer(status):
    return SETTINGS + SETTINGS_ACK + HEADERS + frame(0, 0, message(status))


def responds_to_call(*pieces, pause_s=0.01):
    """Read the whole call, then send the pieces."""

    async def handler(reader, writer):
        assert await reader.readexactly(24) == b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
        while True:
            head = await reader.readexactly(9)
            await reader.readexactly(int.from_bytes(head[:3]))
            if head[3] == 0:
                break
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(pause_s)
        await reader.read()

    return handler


def probe(handler, timeout_s=faulty_servers.PATIENCE_S, **options):
    async def main():
        async with listening(handler) as server:
            return await run(Check("grpc", server.port, **options), FQDN, "127.0.0.1", timeout_s)

    return asyncio.run(main())


CASES = {
    "serving": (responds_to_call(answer(1)), True, "SERVING"),
    "serving, octet by octet": (
        responds_to_call(*(bytes((each,)) for each in answer(1)), pause_s=0),
        True,
        "SERVING",
    ),
    "serving, message in two frames": (
        responds_to_call(SETTINGS, HEADERS, frame(0, 0, message(1)[:3]), frame(0, 0, message(1)[3:])),
        True,
        "SERVING",
    ),
    "serving, padded": (
        responds_to_call(SETTINGS + HEADERS + frame(0, 8, b"\x02" + message(1) + b"\0\0")),
        True,
        "SERVING",
    ),
    "serving, after unknown frames": (
        responds_to_call(SETTINGS + frame(99, 0, b"x") + PING + answer(1)),
        True,
        "SERVING",
    ),
    "not serving": (responds_to_call(answer(2)), False, "NOT_SERVING"),
    "unknown": (responds_to_call(answer(0)), False, "UNKNOWN"),
    "unknown service": (responds_to_call(answer(3)), False, "SERVICE_UNKNOWN"),
    "a status of the future": (responds_to_call(answer(77)), False, "status 77"),
    "no health service": (responds_to_call(SETTINGS + TRAILERS_ONLY), False, "no answer from a health service"),
    "reset": (responds_to_call(SETTINGS + frame(3, 0, (7).to_bytes(4))), False, "call reset (HTTP/2 error 7)"),
    "goes away": (
        responds_to_call(SETTINGS + frame(7, 0, bytes(4) + (11).to_bytes(4), 0)),
        False,
        "server goes away (HTTP/2 error 11)",
    ),
    "compressed": (
        responds_to_call(SETTINGS + HEADERS + frame(0, 0, b"\1\0\0\0\1x")),
        False,
        "answer cannot be read",
    ),
    "too long a message": (
        responds_to_call(SETTINGS + HEADERS + frame(0, 0, b"\0\xff\xff\xff\xff")),
        False,
        "answer cannot be read",
    ),
    "too long a frame": (
        responds_to_call(SETTINGS + b"\xff\xff\xff\0\0\0\0\0\1"),
        False,
        "not an HTTP/2 answer",
    ),
    "without settings": (responds_to_call(HEADERS), False, "not an HTTP/2 answer"),
    "HTTP/1.1": (responds_to_call(b"HTTP/1.1 400 Bad Request\r\n\r\n"), False, "not an HTTP/2 answer"),
    "frames without end": (
        responds_to_call(SETTINGS + frame(99, 0, b"x" * 16_000) * 5),
        False,
        "answer is longer than 64 KiB",
    ),
    "settings and silence": (responds_to_call(SETTINGS), False, "no answer within 400 ms"),
    "silence": (faulty_servers.never_answers, False, "no answer within 400 ms"),
}


@pytest.mark.parametrize("name", CASES)
def test_grpc(name):
    """Only SERVING is up."""
    handler, up, evidence = CASES[name]
    result = probe(handler, faulty_servers.timeout_for(evidence))
    assert result.up == up
    assert result.evidence == evidence
    assert result.answered is True


def test_request_bytes():
    """Preface, settings, an uncompressed header (RFC 7541) and the message."""
    call = build_call("shop.Cart", "www.example.test", is_secure=False)
    header = bytes.fromhex("8386") + b"\x04\x1c/grpc.health.v1.Health/Check" + b"\x01\x10www.example.test"
    header += b"\x0f\x10\x10application/grpc" + b"\x00\x02te\x08trailers"
    expected = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + SETTINGS
    expected += frame(1, 4, header) + frame(0, 1, b"\0\0\0\0\x0b\x0a\x09shop.Cart")
    assert call == expected
    assert bytes.fromhex("8387") in build_call("", "a", is_secure=True)
    long = build_call("x" * 300, "h" * 130, is_secure=False)
    assert b"\x01\x7f\x03" + b"h" * 130 in long
    assert b"\x0a\xac\x02" + b"x" * 300 in long


def test_authority_has_port():
    """RFC 9113 section 8.3.1."""
    requests = []

    async def handler(reader, writer):
        requests.append((await reader.read(4096), writer.get_extra_info("sockname")[1]))
        writer.write(answer(1))

    assert probe(handler).up
    call, port = requests[0]
    assert b"www.example.test:%d" % port in call


def test_settings_and_pings_are_acknowledged():
    """RFC 9113 sections 6.5.3 and 6.7."""
    reader = GrpcReader()
    assert reader.feed(SETTINGS + PING + SETTINGS_ACK) is None
    assert bytes(reader.replies) == SETTINGS_ACK + bytes.fromhex("000008060100000000") + b"abcdefgh"


@given(st.lists(st.binary(max_size=60), max_size=8))
def test_any_bytes_raise_only_probe_failed(pieces):
    reader = GrpcReader()
    try:
        for piece in [SETTINGS, *pieces]:
            reader.feed(piece)
    except ProbeFailed:
        pass


def test_grpc_over_tls():
    """ALPN is h2 (RFC 7301), and the certificate is verified."""
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("www.example.test").configure_cert(context)
    context.set_alpn_protocols(["http/1.1", "h2"])
    protocols = []

    async def handler(reader, writer):
        protocols.append(writer.get_extra_info("ssl_object").selected_alpn_protocol())
        await responds_to_call(answer(1))(reader, writer)

    async def main(verify):
        async with listening(handler, tls=context) as server:
            check = Check("grpc", server.port, tls=True, verify=verify)
            return await run(check, FQDN, "127.0.0.1", 2)

    assert asyncio.run(main(False)).up
    assert asyncio.run(main(True)).evidence == "certificate is not from a trusted issuer"
    assert protocols == ["h2"]
