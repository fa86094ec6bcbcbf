"""HTTP checks."""

import asyncio
import gzip
import os
import tracemalloc
from itertools import pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.health.check import Check
from node.probe.checks import run
from node.probe.protocols.http_request import HttpRequest, encode_request
from node.probe.protocols.http_response import BODY_BYTES_MAX, HttpReader
from node.probe.result import ProbeFailed
from node.zone.name import from_text
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import (
    listening,
    responds,
    responds_and_stays_open,
    responds_endlessly,
    responds_slowly,
)

FQDN = from_text("www.example.test")
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
HEAD = b"HTTP/1.1 200 OK\r\n"


def build_request(check, host):
    return encode_request(HttpRequest(check, host))


def probe(handler, timeout_s=faulty_servers.PATIENCE_S, **options):
    async def main():
        async with listening(handler) as server:
            return await run(Check("http", server.port, **options), FQDN, "127.0.0.1", timeout_s)

    return asyncio.run(main())


GOOD = {
    "200": (responds(OK), {}, "HTTP 200"),
    "a status without a reason": (responds(b"HTTP/1.1 204\r\n\r\n"), {}, "HTTP 204"),
    "HTTP/1.0 that ends by closing": (
        responds(b"HTTP/1.0 200 OK\r\n\r\nfine"),
        {"expect_body": "fine"},
        "HTTP 200",
    ),
    "bare line feeds": (responds(b"HTTP/1.1 200 OK\nA: b\n\nx"), {}, "HTTP 200"),
    "a space in a field name": (
        responds(HEAD + b"X Powered By : me\r\n\r\nok"),
        {"expect_body": "ok"},
        "HTTP 200",
    ),
    "an offer to upgrade": (
        responds(HEAD + b"Upgrade: h2\r\nConnection: Upgrade, close\r\nContent-Length: 2\r\n\r\nok"),
        {"expect_body": "ok"},
        "HTTP 200",
    ),
    "a second response": (responds(OK + OK), {"expect_body": "^ok$"}, "HTTP 200"),
    "103 and then 200": (responds(b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK), {}, "HTTP 200"),
    "100, 102 and then 200, apart": (
        responds(b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.1 102 P\r\n\r\n", OK, pause_s=0.01),
        {},
        "HTTP 200",
    ),
    "an expected redirect is not followed": (
        responds(b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\n\r\n"),
        {"expect_status": ((302, 302),)},
        "HTTP 302 to http://127.0.0.1:1/",
    ),
    "a redirect with secrets": (
        responds(b"HTTP/1.1 302 Found\r\nLocation: https://me:pw@a.test/t0ken/\x1b;id=1?key=2\r\n\r\n"),
        {"path": "/t0ken?a=b", "follow_redirects": False},
        "HTTP 302 to https://a.test/(hidden)/%1B",
    ),
    "text in chunks without the last one": (
        responds_and_stays_open(HEAD + b"Transfer-Encoding: chunked\r\n\r\n7\r\nhealthy\r\n"),
        {"expect_body": "healthy"},
        "HTTP 200",
    ),
    "text behind 64 KiB": (
        responds(HEAD + b"\r\n" + b"x" * 70_000 + b"healthy"),
        {"expect_body": "healthy"},
        "HTTP 200",
    ),
    "text in a compressed body": (
        responds(HEAD + b"Content-Encoding: gzip\r\n\r\n" + gzip.compress(b"healthy")),
        {"expect_body": "^healthy$"},
        "HTTP 200",
    ),
    "a huge body that nobody asked about": (responds_endlessly(HEAD + b"\r\n", b"x" * 65536), {}, "HTTP 200"),
    "a body held back that nobody asked about": (
        responds_and_stays_open(HEAD + b"Content-Length: 9\r\n\r\n"),
        {},
        "HTTP 200",
    ),
    "text in a body with a length, connection left open": (
        responds_and_stays_open(HEAD + b'Content-Length: 15\r\n\r\n{"status":"ok"}'),
        {"expect_body": '"status": ?"ok"'},
        "HTTP 200",
    ),
    "text in chunks, one of them split in the middle": (
        responds(
            HEAD + b"Transfer-Encoding: chunked\r\n\r\n3;a=b\r\nhea",
            b"\r\n4\r\nlt",
            b"hy\r\n0\r\n\r\n",
            pause_s=0.01,
        ),
        {"expect_body": "^healthy$"},
        "HTTP 200",
    ),
    "text at the start of an endless body": (
        responds_endlessly(HEAD + b"\r\nready", b"x" * 4096),
        {"expect_body": "^ready"},
        "HTTP 200",
    ),
    "a HEAD answer has no body": (
        responds_and_stays_open(HEAD + b"Content-Length: 9\r\n\r\n"),
        {"method": "HEAD"},
        "HTTP 200",
    ),
    "503 where it is expected": (
        responds(b"HTTP/1.1 503 Busy\r\n\r\n"),
        {"expect_status": ((200, 299), (503, 503))},
        "HTTP 503",
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_good_endpoints_are_up(name):
    handler, options, evidence = GOOD[name]
    result = probe(handler, **options)
    assert result.up is True
    assert result.evidence == evidence
    assert result.answered is True


BAD = {
    "503": (responds(b"HTTP/1.1 503 Service Unavailable\r\n\r\n"), {}, "HTTP 503"),
    "a status below the range": (responds(OK), {"expect_status": ((204, 204),)}, "HTTP 200"),
    "101 is final": (responds(b"HTTP/1.1 101 Switching Protocols\r\n\r\n"), {}, "HTTP 101"),
    "only 103": (
        responds_and_stays_open(b"HTTP/1.1 103 Hints\r\n\r\n"),
        {},
        "no complete answer within 400 ms",
    ),
    "103 without end": (
        responds_endlessly(b"", b"HTTP/1.1 103 Hints\r\nA: b\r\n\r\n"),
        {},
        "more than 8 responses to one request",
    ),
    "never answers": (faulty_servers.never_answers, {}, "no answer within 400 ms"),
    "resets after the request": (faulty_servers.resets_after_request, {}, "connection reset"),
    "closes after the request": (responds(), {}, "connection closed unanswered"),
    "closes within the header": (responds(b"HTTP/1.1 200 OK\r\nA: b"), {}, "answer ended within its header"),
    "drips its header": (
        responds_slowly(b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 100),
        {},
        "no complete answer within 400 ms",
    ),
    "drips garbage": (responds_slowly(b"x" * 1000, 0.01), {}, "not an HTTP answer"),
    "a header without end": (
        responds_endlessly(HEAD, b"A: " + b"x" * 512 + b"\r\n"),
        {},
        "header is longer than 64 KiB",
    ),
    "a header line without end": (
        responds_endlessly(HEAD + b"A: ", b"x" * 4096),
        {},
        "header is longer than 64 KiB",
    ),
    "an SSH banner": (responds(b"SSH-2.0-OpenSSH_9.2\r\n"), {}, "not an HTTP answer"),
    "garbage": (responds(bytes(range(256))), {}, "not an HTTP answer"),
    "HTTP/2": (responds(b"HTTP/2 200\r\n\r\n"), {}, "not an HTTP/1 answer"),
    "a status of two digits": (responds(b"HTTP/1.1 20 OK\r\n\r\n"), {}, "not an HTTP/1 answer"),
    "another body": (responds(OK), {"expect_body": "^healthy$"}, "body does not match"),
    "a body cut short": (
        responds(HEAD + b"Content-Length: 100\r\n\r\nhealthy"),
        {"expect_body": "healthy"},
        "answer ended within its body",
    ),
    "a body held back": (
        responds_and_stays_open(HEAD + b"Content-Length: 100\r\n\r\nhealthy"),
        {"expect_body": "healthy$"},
        "no complete answer within 400 ms",
    ),
    "a body dripped": (
        responds_slowly(HEAD + b"\r\n" + b"x" * 1000, 0.01),
        {"expect_body": "x$"},
        "no complete answer within 400 ms",
    ),
    "a huge body without the text": (
        responds_endlessly(HEAD + b"\r\n", b"x" * 65536),
        {"expect_body": "y"},
        "body does not match in its first 256 KiB",
    ),
    "the text behind the limit": (
        responds(HEAD + b"\r\n" + b"x" * BODY_BYTES_MAX + b"healthy"),
        {"expect_body": "healthy"},
        "body does not match in its first 256 KiB",
    ),
    "chunk extensions without end": (
        responds_endlessly(
            HEAD + b"Transfer-Encoding: chunked\r\n\r\n", (b"1;" + b"e" * 900 + b"\r\nx\r\n") * 64
        ),
        {"expect_body": "healthy"},
        "body does not match in its first 1 KiB",
    ),
    "a redirect in place of the text": (
        responds(b"HTTP/1.1 302 Found\r\nLocation: /default.cgi\r\nContent-Length: 0\r\n\r\n"),
        {"expect_body": "healthy", "follow_redirects": False},
        "HTTP 302 to /default.cgi: body does not match",
    ),
    "an unknown compression": (
        responds(HEAD + b"Content-Encoding: br\r\n\r\nhealthy"),
        {"expect_body": "healthy"},
        "body is encoded as br; only gzip and deflate can be read",
    ),
    "a bad chunk": (
        responds(HEAD + b"Transfer-Encoding: chunked\r\n\r\nzz\r\nhealthy"),
        {"expect_body": "healthy"},
        "body has a bad chunk",
    ),
    "a chunk without its end": (
        responds(HEAD + b"Transfer-Encoding: chunked\r\n\r\n7\r\nhealthyXX0\r\n\r\n"),
        {"expect_body": "healthy"},
        "body has a bad chunk",
    ),
    "a chunk size without end": (
        responds_endlessly(HEAD + b"Transfer-Encoding: chunked\r\n\r\n", b"1" * 512),
        {"expect_body": "healthy"},
        "chunk header is longer than 4 KiB",
    ),
    "chunks cut short": (
        responds(HEAD + b"Transfer-Encoding: chunked\r\n\r\n7\r\nhealthy\r\n"),
        {"expect_body": "healthy"},
        "answer ended within its body",
    ),
    "two lengths": (
        responds(HEAD + b"Content-Length: 2\r\nContent-Length: 3\r\n\r\nok!"),
        {"expect_body": "ok"},
        "answer has two different content lengths",
    ),
    "a negative length": (
        responds(HEAD + b"Content-Length: -1\r\n\r\nok"),
        {"expect_body": "ok"},
        "answer has a bad content length",
    ),
    "a compressed body cut short": (
        responds(HEAD + b"Content-Encoding: gzip\r\n\r\n\x1f\x8b"),
        {"expect_body": "ok"},
        "compressed body is incomplete",
    ),
    "an unknown transfer encoding": (
        responds(HEAD + b"Transfer-Encoding: gzip, chunked\r\n\r\n"),
        {"expect_body": "ok"},
        "body has an unknown transfer encoding",
    ),
}


@pytest.mark.parametrize("name", BAD)
def test_bad_endpoints_are_down(name):
    handler, options, evidence = BAD[name]
    result = probe(handler, faulty_servers.timeout_for(evidence), **options)
    assert result.up is False
    assert result.evidence == evidence
    assert result.answered is True


def test_too_slow_pattern_is_untried():
    handler = responds(HEAD + b"\r\n" + b"a" * 5000 + b"!")
    result = probe(handler, 20.0, expect_body="(a+)+$")
    expected = (False, False, True, "expect_body takes more than 250 ms on this body")
    assert (result.up, result.tried, result.answered, result.evidence) == expected


def test_request_headers():
    """Proxy variables are ignored, and the connection is not reused."""
    received = []

    async def handler(reader, writer):
        received.append(await faulty_servers.read_head(reader))
        received.append(writer.get_extra_info("sockname")[1])
        writer.write(OK)

    os.environ["HTTP_PROXY"] = os.environ["http_proxy"] = "http://127.0.0.1:1"
    try:
        result = probe(handler, path="/health?a=b c", headers=(("X-Probe", "qdns"), ("user-agent", "me")))
    finally:
        del os.environ["HTTP_PROXY"], os.environ["http_proxy"]
    assert result.up
    expected = [
        b"GET /health?a=b%20c HTTP/1.1",
        b"Host: www.example.test:%d" % received[1],
        b"Accept: */*",
        b"Accept-Encoding: gzip",
        b"X-Probe: qdns",
        b"user-agent: me",
        b"Connection: close",
        b"",
        b"",
    ]
    assert received[0].split(b"\r\n") == expected


HOSTS = {
    ("http", 80, "www.test"): "www.test",
    ("http", 8080, "www.test"): "www.test:8080",
    ("http", 443, "www.test"): "www.test:443",
    ("https", 443, "www.test"): "www.test",
    ("https", 80, "www.test"): "www.test:80",
    ("http", 8080, "www.test:80"): "www.test:80",
    ("http", 80, "[2001:db8::1]"): "[2001:db8::1]",
    ("http", 8080, "[2001:db8::1]"): "[2001:db8::1]:8080",
    ("http", 8080, "[2001:db8::1]:80"): "[2001:db8::1]:80",
    ("http", 8080, "2001:db8::1"): "[2001:db8::1]:8080",
}


@pytest.mark.parametrize(("kind", "port", "host"), HOSTS)
def test_host_header_has_non_default_port(kind, port, host):
    """RFC 9110 section 7.2."""
    request = build_request(Check(kind, port), host).decode()
    assert request.split("\r\n")[1] == f"Host: {HOSTS[kind, port, host]}"


def test_configured_host_header_is_used():
    request = build_request(Check("http", 8080, headers=(("host", "other.test"),)), "www.test")
    assert [line for line in request.split(b"\r\n") if line.lower().startswith(b"host")] == [
        b"host: other.test"
    ]


@pytest.mark.parametrize(
    ("method", "headers", "expected"),
    [
        ("GET", (), []),
        ("HEAD", (), []),
        ("OPTIONS", (), []),
        ("POST", (), ["Content-Length: 0"]),
        ("post", (), ["Content-Length: 0"]),
        ("PUT", (), ["Content-Length: 0"]),
        ("PATCH", (), ["Content-Length: 0"]),
        ("POST", (("content-length", "00"),), ["content-length: 00"]),
        ("POST", (("Transfer-Encoding", "chunked"),), []),
    ],
)
def test_content_length_of_methods_with_body(method, headers, expected):
    """RFC 9110 section 8.6."""
    lines = build_request(Check("http", 80, method=method, headers=headers), "a").decode().split("\r\n")
    assert [line for line in lines if line.lower().startswith("content-length")] == expected
    assert lines[0] == f"{method.upper()} / HTTP/1.1"


def read(*pieces: bytes) -> tuple[object, bytes] | str:
    """Return status and body, or the error."""
    reader = HttpReader(wants_body=True)
    try:
        for piece in pieces:
            if reader.feed(piece):
                return reader.status, bytes(reader.body)
        reader.finish()
    except ProbeFailed as error:
        return str(error)
    return reader.status, bytes(reader.body)


def chunked(body: bytes, sizes: list[int]) -> bytes:
    out = bytearray()
    while body:
        size = sizes.pop() if sizes else len(body)
        out += f"{len(body[:size]):x};q=1\r\n".encode() + body[:size] + b"\r\n"
        body = body[size:]
    return bytes(out) + b"0\r\nTrailer: x\r\n\r\n"


@given(
    st.binary(max_size=300),
    st.lists(st.integers(1, 40)),
    st.lists(st.integers(0, 500), max_size=20),
    st.sampled_from("clx"),
)
def test_response_in_any_pieces(body, sizes, cuts, framing):
    heads = {
        "c": b"Transfer-Encoding: chunked\r\n\r\n" + chunked(body, sizes),
        "l": b"Content-Length: %d\r\n\r\n" % len(body) + body,
        "x": b"\r\n" + body,
    }
    data = b"HTTP/1.1 103 Early Hints\r\nLink: <a>\r\n\r\n" + HEAD + heads[framing]
    edges = [0, *sorted(min(cut, len(data)) for cut in cuts), len(data)]
    pieces = [data[start:end] for start, end in pairwise(edges)]
    assert read(*pieces) == (200, body)


@given(st.binary(max_size=400), st.binary(max_size=400))
@example(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0", b"\r\n")
@example(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n", b"")
@example(b"HTTP/1.1 999 OK\r\n\r\n", b"")
def test_any_bytes_raise_only_probe_failed(first, second):
    for start in (b"", HEAD, HEAD + b"Transfer-Encoding: chunked\r\n\r\n", HEAD + b"Content-Length: 5\r\n\r\n"):
        result = read(start + first, second)
        assert isinstance(result, str) or len(result[1]) <= BODY_BYTES_MAX


def test_body_size_is_limited():
    body = b"x" * (BODY_BYTES_MAX + 5)
    for data in (
        b"\r\n" + body,
        b"Content-Length: 99999999\r\n\r\n" + body,
        b"Transfer-Encoding: chunked\r\n\r\n" + chunked(body, []),
        b"Transfer-Encoding: chunked\r\n\r\n" + chunked(body, [1000] * 60),
    ):
        assert read(HEAD + data) == (200, body[:BODY_BYTES_MAX])


def test_decompression_is_limited():
    bomb = HEAD + b"Content-Encoding: gzip\r\n\r\n" + gzip.compress(bytes(50_000_000))
    tracemalloc.start()
    try:
        result = read(bomb)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert result == (200, bytes(BODY_BYTES_MAX))
    assert peak_bytes < 10 * BODY_BYTES_MAX


@given(st.lists(st.binary(max_size=100), min_size=1, max_size=3), st.integers(1, 30))
def test_compressed_body_in_any_pieces(members, size):
    data = HEAD + b"Content-Encoding: gzip\r\n\r\n" + b"".join(map(gzip.compress, members))
    assert read(*(data[start : start + size] for start in range(0, len(data), size))) == (
        200,
        b"".join(members),
    )


def test_repeated_content_length():
    """RFC 9110 section 8.6."""
    assert read(HEAD + b"Content-Length: 2\r\nContent-Length: 2\r\n\r\nok") == (200, b"ok")


def test_transfer_encoding_overrides_content_length():
    """RFC 9112 section 6.3."""
    assert read(HEAD + b"Content-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n") == (
        200,
        b"ok",
    )


@pytest.mark.parametrize("trailer", [b"", b"\r", b"A: b\r\n", b"A b: c\r\n\r\n", b"0\r\n\r\n"])
def test_body_is_complete_with_its_last_chunk(trailer):
    reader = HttpReader(wants_body=True)
    if not reader.feed(HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n" + trailer):
        reader.finish()
    assert reader.is_cut is False
    assert reader.body == b"ok"


@pytest.mark.parametrize("rest", [b"", b"0", b"1\r\n", b"2\r\n", b"9\r\n", b"9\r\nab"])
def test_body_is_incomplete_without_its_last_chunk(rest):
    reader = HttpReader(wants_body=True)
    assert not reader.feed(HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n" + rest)
    with pytest.raises(ProbeFailed, match="ended within its body"):
        reader.finish()


@pytest.mark.parametrize("field", [b"Transfer-Encoding: chunked\t", b"Transfer-Encoding : chunked"])
def test_white_space_around_the_transfer_encoding(field):
    reader = HttpReader(wants_body=True)
    assert not reader.feed(HEAD + field + b"\r\n\r\n2\r\nok\r\n")
    assert reader.body == b"ok"
    with pytest.raises(ProbeFailed, match="ended within its body"):
        reader.finish()


def test_tiny_chunks_end_the_reading_early():
    reader = HttpReader(wants_body=True)
    assert reader.feed(HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\nA\r\n" * 10_000)
    assert reader.is_cut is True
    assert len(reader.body) == 8192


def test_endless_trailer_is_not_read():
    reader = HttpReader(wants_body=True)
    assert reader.feed(HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n" + b"A: b\r\n" * 2000)
    assert reader.is_cut is False
    assert reader.body == b"ok"


@pytest.mark.parametrize("extension", [b"; a=b", b" ; a = b", b";\ta", b';a="b; c"; d=e', b";", b" "])
def test_white_space_in_chunk_extensions(extension):
    """RFC 9112 section 7.1.1."""
    chunks = b"4%s\r\n1; a\r\n0%s\r\n\r\n" % (extension, extension)
    assert read(HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + chunks) == (200, b"1; a")


@pytest.mark.parametrize("read_bytes", [1000, 1_000_000])
def test_bad_chunk_after_the_body_limit_is_not_seen_however_the_reads_are_split(read_bytes):
    size = BODY_BYTES_MAX + 2000
    response = HEAD + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\nzz\r\n" % (size, b"a" * size)
    reader = HttpReader(wants_body=True)
    assert any(reader.feed(response[at : at + read_bytes]) for at in range(0, len(response), read_bytes))
    assert reader.is_cut is True
    assert len(reader.body) == BODY_BYTES_MAX


def test_header_lines_are_limited():
    with pytest.raises(ProbeFailed, match="more than 1000 lines"):
        HttpReader(wants_body=False).feed(HEAD + b":\n" * 30_000 + b"\n")


@pytest.mark.parametrize(
    ("pattern", "first"), [(r"replicas: 1\b", b"replicas: 1"), (r"1 \B", b"1 "), (r"C:\\$", b"C:\\")]
)
def test_pattern_that_depends_on_the_next_character_waits_for_it(pattern, first):
    head = HEAD + b"Content-Length: %d\r\n\r\n" % (len(first) + 1)

    async def main():
        async with listening(responds(head + first, b"0", pause_s=1)) as server:
            check = Check("http", server.port, expect_body=pattern)
            return await run(check, from_text("www.test"), "127.0.0.1", 20)

    assert asyncio.run(main()).evidence == "body does not match"
