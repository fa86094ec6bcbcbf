"""Odd HTTP and TLS servers, and the verdicts of our check, curl and the blackbox exporter on each."""

import asyncio
import gzip
import re
import zlib
from dataclasses import dataclass, field
from typing import Any

from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import Handler, Reader, Writer, responds, responds_and_stays_open

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
WORD = {"expect_body": "healthy"}
FOLLOW = {"follow_redirects": True, **WORD}
POST = {"method": "POST", "body": "ping"}
USER = "monitor"
PASSWORD = "s3cret pass"
TOKEN = "t0ken"
OTHER_HOST = "127.0.0.2"
"""Every server also listens here, on the same port."""


@dataclass(frozen=True)
class Case:
    """A server, the options of the check, and the expected verdicts."""

    handler: Handler
    verdicts: str
    """``up`` or ``down`` if all agree, else three words: for our check, curl and the exporter."""
    options: dict[str, Any] = field(default_factory=dict)
    why: str = ""
    """The reason for a difference."""
    tls: str = ""
    """Kind of the server's certificate or TLS settings; empty for plain HTTP."""
    compression: str = ""
    """The exporter decompresses only what its module names."""


def page(body: bytes = b"healthy", *fields: str, status: str = "200 OK") -> bytes:
    lines = [f"HTTP/1.1 {status}", *fields, f"Content-Length: {len(body)}", "", ""]
    return "\r\n".join(lines).encode("latin-1") + body


def redirect(location: str, status: int = 302) -> bytes:
    return page(b"", f"Location: {location}", "Connection: close", status=f"{status} Moved")


def routes(*rules: tuple[bytes, bytes]) -> Handler:
    """Send the response of the first pattern that matches the request, else 400. ``PORT`` is the server's port."""

    async def handler(reader: Reader, writer: Writer) -> None:
        request = await faulty_servers.read_head(reader)
        if length := re.search(rb"(?i)content-length: (\d+)", request):
            request += await reader.readexactly(int(length[1]))
        matches = (response for pattern, response in rules if re.search(pattern, request, re.DOTALL))
        response = next(matches, page(b"", status="400 Bad Request"))
        writer.write(response.replace(b"PORT", b"%d" % writer.get_extra_info("sockname")[1]))
        await reader.read(1)

    return handler


def moves(location: str, status: int = 302, then: bytes = rb"^GET /new ") -> Handler:
    return routes((rb"^\w+ / ", redirect(location, status)), (then, page()))


def chain(length: int) -> Handler:
    steps = [(b"^GET /%s " % (b"a" * step), redirect("/" + "a" * (step + 1))) for step in range(length)]
    return routes(*steps, (b"^GET", page()))


async def streams_events(reader: Reader, writer: Writer) -> None:
    await faulty_servers.read_head(reader)
    writer.write(CHUNKED)
    while True:
        writer.write(b"f\r\ndata: healthy\n\n\r\n")
        await writer.drain()
        await asyncio.sleep(0.05)


def compressed(encoding: str, body: bytes) -> Handler:
    return responds(page(body, f"Content-Encoding: {encoding}"))


GZIP = gzip.compress(b"healthy")
GOOD = responds(page())
_HEAD_ONLY = "without expect_body we decide by the header, as HAProxy does, and do not download the body"
_ARRIVED = "the text has come, which is enough for HAProxy too; the others wait for the end"
_LENIENT = "curl tolerates this violation of RFC 9112; Go programs and strict proxies do not"
_LIMIT = "we limit what an endpoint can make a node read; the evidence names the limit"

CASES = {
    # --- status lines and headers
    "200": Case(GOOD, "up", WORD),
    "204": Case(responds_and_stays_open(b"HTTP/1.1 204 No Content\r\n\r\n"), "up"),
    "304 with a length": Case(responds_and_stays_open(b"HTTP/1.1 304 Same\r\nContent-Length: 9\r\n\r\n"), "up"),
    "404": Case(responds(page(status="404 Not Found")), "down"),
    "503 with the text": Case(responds(page(status="503 Busy")), "down", WORD),
    "status 999": Case(responds(page(status="999 Odd")), "down"),
    "status of two digits": Case(responds(page(status="20 OK")), "down"),
    "no reason phrase": Case(responds(page(status="200")), "up", WORD),
    "Latin-1 reason phrase": Case(responds(page(status="200 Tr\xe8s bien")), "up", WORD),
    "two spaces before the status": Case(responds(page(status=" 200 OK")), "up", WORD),
    "HTTP/1.0": Case(responds(b"HTTP/1.0 200 OK\r\n\r\nhealthy"), "up", WORD),
    "HTTP/0.9": Case(responds(b"healthy\n"), "down", WORD),
    "lower-case protocol": Case(responds(page().replace(b"HTTP", b"http")), "down up down", {}, _LENIENT),
    "empty line before the status": Case(responds(b"\r\n" + page()), "down"),
    "bare line feeds": Case(responds(page().replace(b"\r\n", b"\n")), "up", WORD),
    "100 first": Case(responds(b"HTTP/1.1 100 Continue\r\n\r\n", page()), "up", WORD),
    "103 first": Case(responds(b"HTTP/1.1 103 Hints\r\nLink: </a>\r\n\r\n", page()), "up", WORD),
    "103 and nothing": Case(responds(b"HTTP/1.1 103 Hints\r\n\r\n"), "down"),
    "folded header": Case(responds(page(b"healthy", "A: b", " c")), "up", WORD),
    "folded header that looks like a length": Case(
        responds(page(b"healthy", "A: b", " Content-Length: 1")), "up", WORD
    ),
    "header without a colon": Case(responds(page(b"healthy", "nonsense")), "down"),
    "header of 40 KiB": Case(responds(page(b"healthy", "Set-Cookie: " + "a" * 40_000)), "up", WORD),
    "header of 90 KiB": Case(responds(page(b"healthy", "A: " + "a" * 90_000)), "down up up", WORD, _LIMIT),
    "header cut short": Case(responds(OK + b"A: b"), "down up down", {}, _LENIENT),
    "one byte at a time": Case(faulty_servers.responds_slowly(page(), 0.001), "up", WORD),
    "SSH banner": Case(responds(b"SSH-2.0-OpenSSH_9.2\r\n"), "down"),
    "silence": Case(faulty_servers.never_answers, "down"),
    "close without a response": Case(responds(), "down"),
    "reset": Case(faulty_servers.resets_after_request, "down"),
    # --- length of the body
    "connection stays open": Case(responds_and_stays_open(page()), "up", WORD),
    "HEAD with a length": Case(
        responds_and_stays_open(OK + b"Content-Length: 9\r\n\r\n"), "up", {"method": "HEAD"}
    ),
    "other text": Case(responds(page(b"broken")), "down", WORD),
    "text behind the length": Case(responds(page(b"no") + b"healthy"), "down", WORD),
    "body cut short": Case(responds(OK + b"Content-Length: 99\r\n\r\nheal"), "down", WORD),
    "body cut short, not wanted": Case(
        responds(OK + b"Content-Length: 99\r\n\r\nheal"), "up down down", {}, _HEAD_ONLY
    ),
    "the same length twice": Case(responds(page(b"healthy", "Content-Length: 7")), "up", WORD),
    "two lengths": Case(responds(page(b"healthy", "Content-Length: 3")), "down up down", {}, _LENIENT),
    "negative length": Case(responds(OK + b"Content-Length: -1\r\n\r\nhealthy"), "down"),
    "length that is no number": Case(responds(OK + b"Content-Length: many\r\n\r\nhealthy"), "down"),
    "text behind 64 KiB": Case(responds(page(b"x" * 200_000 + b"healthy")), "up", WORD),
    "text behind 256 KiB": Case(responds(page(b"x" * 300_000 + b"healthy")), "down up up", WORD, _LIMIT),
    "text at the start of 2 MB": Case(responds(page(b"healthy" + b"x" * 2_000_000)), "up", WORD),
    "text among bytes that are not UTF-8": Case(responds(page(b"\xff\x00\xe4healthy\xc3")), "up", WORD),
    "text in UTF-16": Case(responds(page("healthy".encode("utf-16"))), "down", WORD),
    "anchored text that goes on later": Case(
        responds(CHUNKED + b"2\r\nok\r\n", b"4\r\n: no\r\n0\r\n\r\n", pause_s=0.3),
        "down",
        {"expect_body": "^ok$"},
    ),
    # --- chunks
    "text across chunks": Case(responds(CHUNKED + b"3\r\nhea\r\n4\r\nlthy\r\n0\r\n\r\n"), "up", WORD),
    "chunk extension and trailer": Case(
        responds(CHUNKED + b"7;a=b\r\nhealthy\r\n0\r\nA: b\r\n\r\n"), "up", WORD
    ),
    "space in a chunk extension": Case(
        responds(CHUNKED + b"2; a=b\r\nhe\r\n5; c = d\r\nalthy\r\n0; e\r\n\r\n"), "up", WORD
    ),
    "empty chunk extension": Case(responds(CHUNKED + b"7;\r\nhealthy\r\n0\r\n\r\n"), "up", WORD),
    "chunk longer than its size": Case(responds(CHUNKED + b"7\r\nhealthy!\r\n0\r\n\r\n"), "down", WORD),
    "chunks and a length": Case(
        responds(OK + b"Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n7\r\nhealthy\r\n0\r\n\r\n"),
        "up",
        WORD,
    ),
    "bad chunk size": Case(responds(CHUNKED + b"zz\r\nhealthy\r\n0\r\n\r\n"), "down", WORD),
    "chunks cut short": Case(responds(CHUNKED + b"7\r\nheal"), "down", WORD),
    "no last chunk": Case(
        responds_and_stays_open(CHUNKED + b"7\r\nhealthy\r\n"), "up down down", WORD, _ARRIVED
    ),
    "no last chunk, other text": Case(responds_and_stays_open(CHUNKED + b"6\r\nbroken\r\n"), "down", WORD),
    "stream of events": Case(streams_events, "up down down", WORD, _ARRIVED),
    "unknown transfer encoding": Case(responds(OK + b"Transfer-Encoding: odd\r\n\r\nhealthy"), "down", WORD),
    # --- compression
    "gzip": Case(compressed("gzip", GZIP), "up", WORD, compression="gzip"),
    "x-gzip": Case(compressed("X-Gzip", GZIP), "up", WORD, compression="gzip"),
    "gzip in chunks": Case(
        responds(
            OK
            + b"Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n"
            % (len(GZIP), GZIP)
        ),
        "up",
        WORD,
        compression="gzip",
    ),
    "gzip with two members": Case(
        compressed("gzip", gzip.compress(b"hea") + gzip.compress(b"lthy")),
        "up down up",
        WORD,
        "curl reads only the first member; RFC 1952 allows several",
        compression="gzip",
    ),
    "gzip with a bad checksum": Case(
        compressed("gzip", GZIP[:-8] + bytes(8)), "down", WORD, compression="gzip"
    ),
    "gzip without its end": Case(
        compressed("gzip", GZIP[:-8]),
        "down up down",
        WORD,
        "curl does not notice the missing checksum",
        compression="gzip",
    ),
    "plain text called gzip": Case(compressed("gzip", b"healthy"), "down", WORD, compression="gzip"),
    "gzip bomb": Case(compressed("gzip", gzip.compress(bytes(5_000_000))), "down", WORD, compression="gzip"),
    "deflate": Case(
        compressed("deflate", zlib.compress(b"healthy" * 9)),
        "up up down",
        {"expect_body": "(healthy){9}"},
        "the exporter reads deflate only without the header that RFC 9110 requires",
        compression="deflate",
    ),
    "deflate without a header": Case(
        compressed("deflate", zlib.compress(b"healthy")[2:-4]), "up", WORD, compression="deflate"
    ),
    "Brotli": Case(
        compressed("br", b"\x0b\x03\x80healthy\x03"),
        "down up up",
        WORD,
        "we ask for no compression and read only gzip and deflate; the evidence says so",
        compression="br",
    ),
    "Brotli, not wanted": Case(compressed("br", b"\x0b\x03\x80healthy\x03"), "up"),
    # --- redirects
    "redirect, not followed": Case(moves("/new"), "up", {"follow_redirects": False}),
    "redirect in place of the text": Case(moves("/new"), "down", WORD | {"follow_redirects": False}),
    "relative redirect": Case(moves("a/../new"), "up", FOLLOW),
    "absolute redirect": Case(moves("http://localhost:PORT/new#part", 301), "up", FOLLOW),
    "redirect without a scheme": Case(moves("//LOCALHOST:PORT/new"), "up", FOLLOW),
    "redirect with a space and UTF-8": Case(
        moves("/a b\xc3\xa4", then=rb"(?i)^GET /a%20b%C3%A4 "), "up", FOLLOW
    ),
    "redirect to an error": Case(moves("/gone"), "down", FOLLOW),
    "redirect to a closed port": Case(moves("http://localhost:1/"), "down", FOLLOW),
    "redirect to a file": Case(moves("file:///etc/passwd"), "down", {"follow_redirects": True}),
    "redirect to a bad URL": Case(moves("http://[::1/"), "down", {"follow_redirects": True}),
    "redirect without a target": Case(responds(page(status="302 Found")), "up", FOLLOW),
    "redirect loop": Case(
        moves("/"),
        "down down up",
        {"follow_redirects": True},
        "the exporter stops and accepts the last 302; no client gets a page",
    ),
    "10 redirects": Case(chain(10), "up", FOLLOW),
    "11 redirects": Case(chain(11), "down", FOLLOW),
    "redirect to another host": Case(
        moves(f"http://{OTHER_HOST}:PORT/new"),
        "down up up",
        FOLLOW,
        "another host says nothing about the endpoint, and an endpoint must not direct the nodes to other addresses",
    ),
    "302 turns POST into GET": Case(moves("/new", then=rb"^GET /new .*\r\n\r\n$"), "up", FOLLOW | POST),
    "303 turns POST into GET": Case(moves("/new", 303), "up", FOLLOW | POST),
    "307 repeats the body": Case(moves("/new", 307, rb"^POST /new .*ping$"), "up", FOLLOW | POST),
    # --- requests
    "body": Case(routes((rb"^POST .*\r\n\r\nping$", page())), "up", POST),
    "POST without a body": Case(routes((rb"Content-Length: 0\r\n", page())), "up", {"method": "POST"}),
    "header": Case(routes((rb"X-Probe: yes\r\n", page())), "up", {"headers": (("X-Probe", "yes"),)}),
    "port in the Host header": Case(routes((rb"Host: localhost:\d+\r\n", page())), "up"),
    "password": Case(
        routes((rb"Authorization: Basic bW9uaXRvcjpzM2NyZXQgcGFzcw==\r\n", page())),
        "up",
        {"credentials": "password"},
    ),
    "token": Case(routes((rb"Authorization: Bearer t0ken\r\n", page())), "up", {"credentials": "token"}),
    "password after a redirect": Case(
        moves("/new", then=rb"^GET /new .*Authorization: Basic"), "up", FOLLOW | {"credentials": "password"}
    ),
    # --- TLS
    "TLS 1.3": Case(GOOD, "up", WORD, tls="good"),
    "TLS 1.2": Case(GOOD, "up", WORD, tls="version 1.2"),
    "intermediate certificate": Case(GOOD, "up", tls="chain"),
    "intermediate certificate missing": Case(GOOD, "down", tls="broken chain"),
    "expired certificate": Case(GOOD, "down", tls="expired"),
    "expired certificate, not verified": Case(GOOD, "up", {"verify": False}, tls="expired"),
    "certificate from the future": Case(GOOD, "down", tls="future"),
    "certificate for another name": Case(GOOD, "down", tls="other name"),
    "certificate for the address only": Case(GOOD, "down", tls="address"),
    "certificate of an unknown CA": Case(GOOD, "down", tls="unknown CA"),
    "certificate with only a common name": Case(
        GOOD, "down up down", {}, "browsers refuse it as well (RFC 9525 section 6.3)", tls="common name"
    ),
    "common name beside another name": Case(GOOD, "down", tls="common and other name"),
    "client certificate": Case(GOOD, "up", {"credentials": "certificate"}, tls="mutual"),
    "client certificate with TLS 1.2": Case(GOOD, "up", {"credentials": "certificate"}, tls="mutual 1.2"),
    "client certificate missing": Case(GOOD, "down", tls="mutual"),
    "no TLS on the port": Case(faulty_servers.responds_by_line(page()), "down", tls="none"),
    "redirect within HTTPS": Case(moves("/new"), "up", FOLLOW, tls="good"),
}
