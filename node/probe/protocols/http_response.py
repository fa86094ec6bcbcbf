"""Reads HTTP/1 responses (RFC 9112) with httptools, within limits for hostile servers."""

import contextlib
import re
import zlib
from collections.abc import Callable

import httptools

from node.probe.result import ProbeFailed

HEAD_BYTES_MAX = 64 * 1024
"""Limit for interim responses and the final header together."""
RESPONSES_MAX = 8
"""Maximum number of responses to one request, with the interim ones. Each needs a parser of its own."""
BODY_BYTES_MAX = 256 * 1024
"""Limit for the body after decompression."""
_ENCODED_BYTES_MAX = 4 * BODY_BYTES_MAX
"""Limit for the body as it is sent: chunk extensions and empty compressed blocks add nothing to the decoded body."""
_GZIP_MEMBERS_MAX = 1024
_CHUNKS_MAX = 8192
"""Maximum number of chunks that are read: a body in chunks of one byte would take a second of the event loop."""
_CHUNK_LINE_BYTES_MAX = 4096
_BAD_CHUNK = "body has a bad chunk"
_HEAD_LINES_MAX = 1000
_REDIRECTS = (301, 302, 303, 307, 308)
_FIELDS_USED = frozenset(
    (b"location", b"connection", b"content-length", b"content-encoding", b"transfer-encoding")
)

_HEAD_END = re.compile(rb"\n\r?\n")
_FOLD = re.compile(rb"\r?\n[ \t]+")
_CHUNK_LINE = re.compile(rb"0*([0-9A-Fa-f]{1,16})[ \t]*(?:;.*)?\r?\n")
_STATUS_LINE = re.compile(rb"(HTTP/1\.[01]) +([1-5][0-9][0-9])(?: [^\r]*)?\r?")


class HttpReader:
    """Parses one response; ``status`` is 0 until the final header is complete."""

    def __init__(self, *, wants_body: bool, method: str = "GET") -> None:
        self.status = 0
        self.location = ""
        """Target of a redirect, one character for each byte; empty for other responses."""
        self.body = bytearray()
        """At most ``BODY_BYTES_MAX`` bytes, decoded and decompressed; empty unless wanted."""
        self.is_cut = False
        """Whether reading ended at a limit, and not at the end of the body."""
        self.is_framed = False
        """Whether it is a response of HTTP/1.1 whose end is known without closing the connection."""
        self._has_no_body = False
        self._wants_body = wants_body
        self._method = method
        self._buffer = bytearray()
        """The header so far. httptools has no limit, so it gets a header only when that is complete."""
        self._searched_bytes = 0
        self._interim_count = 0
        self._interim_bytes = 0
        self._encoded_bytes = 0
        self._ends_with_connection = False
        self._chunks: _ChunkDecoder | None = None
        self._inflater: _Inflater | None = None
        self._parser: httptools.HttpResponseParser
        self._message: _Message

    def feed(self, data: bytes, is_decided: Callable[[], bool] = lambda: False) -> bool:
        """Parse more data; return whether enough has been read. Raises ``ProbeFailed``.

        ``is_decided`` returns whether ``status`` and ``location`` are enough to judge the response. If they are,
        even a bad body does not count.
        """
        if self.status:
            return self._feed_body(data)
        self._buffer += data
        while (end := self._find_head_end()) is not None:
            head = bytes(self._buffer[:end])
            status = self._parse_head(head)
            del self._buffer[:end]
            if status >= 200 or status == 101:
                return self._begin_body(status, is_decided, is_version_1_1=head.startswith(b"HTTP/1.1"))
            # This was an interim response (RFC 9110 section 15.2).
            self._interim_count += 1
            if self._interim_count == RESPONSES_MAX:
                raise ProbeFailed(f"more than {RESPONSES_MAX} responses to one request")
            self._interim_bytes += end
            self._searched_bytes = 0
        return False

    @property
    def keeps_alive(self) -> bool:
        """Whether the server offers to leave the connection open after this response."""
        return self.is_framed and b"close" not in self._message.fields.get(b"connection", b"").lower()

    def skip(self, data: bytes) -> bool:
        """Drop more of a framed response of which enough has been read; return whether it has ended."""
        rest = bytes(self._buffer) + data
        self._buffer.clear()
        if self._has_no_body:
            return True
        if self._chunks is None:
            self._parse_body(rest)
            return self._message.is_complete
        self._chunks.feed(rest)
        return self._chunks.is_complete

    def finish(self) -> None:
        """Process the end of the connection. Raises ``ProbeFailed`` if the response is not complete."""
        if not self.status:
            raise ProbeFailed(
                "answer ended within its header" if self._buffer else "connection closed unanswered"
            )
        if not self._ends_with_connection:
            raise ProbeFailed("answer ended within its body")
        if self._inflater is not None:
            self._inflater.finish()

    def _find_head_end(self) -> int | None:
        """Return the length of the header with its empty line, or None if more must come."""
        empty_line = _HEAD_END.search(self._buffer, max(0, self._searched_bytes - 2))
        end = empty_line.end() if empty_line else len(self._buffer)
        if self._interim_bytes + end > HEAD_BYTES_MAX:
            raise ProbeFailed(f"header is longer than {HEAD_BYTES_MAX // 1024} KiB")
        if len(self._buffer) >= 5 and not self._buffer.startswith(b"HTTP/"):
            raise ProbeFailed("not an HTTP answer")
        self._searched_bytes = len(self._buffer)
        return end if empty_line else None

    def _parse_head(self, head: bytes) -> int:
        """Return the status of a complete header. Raises ``ProbeFailed``."""
        if head.count(b"\n") > _HEAD_LINES_MAX:
            raise ProbeFailed(f"header has more than {_HEAD_LINES_MAX} lines")
        if not self._start_parser(head) and not self._start_parser(_normalize_head(head)):
            raise ProbeFailed("answer has an invalid header")
        status: int = self._parser.get_status_code()
        if not head.startswith(b"HTTP/1.") or not 100 <= status <= 599:
            raise ProbeFailed("not an HTTP/1 answer")
        return status

    def _start_parser(self, head: bytes) -> bool:
        """Give a header to a new parser; return whether it was accepted."""
        self._message = _Message()
        self._parser = httptools.HttpResponseParser(self._message)
        # These are dangerous for a proxy, which must agree with others on where a message ends. A probe reads one
        # response, and sends no second request.
        self._parser.set_dangerous_leniencies(
            lenient_headers=True,
            lenient_chunked_length=True,
            lenient_optional_cr_before_lf=True,
        )
        try:
            self._parser.feed_data(head)
        except httptools.HttpParserUpgrade, httptools.HttpParserError:
            # For status 101, httptools raises either of them, depending on the field Upgrade. The status is enough.
            return bool(self._parser.get_status_code() == 101)
        return True

    def _begin_body(self, status: int, is_decided: Callable[[], bool], *, is_version_1_1: bool) -> bool:
        self.status = status
        fields = self._message.fields
        if status in _REDIRECTS:
            self.location = fields.get(b"location", b"").decode("latin-1")
        self._has_no_body = self._method == "HEAD" or status in (101, 204, 304)
        self._ends_with_connection = b"transfer-encoding" not in fields and b"content-length" not in fields
        self.is_framed = (
            is_version_1_1 and status != 101 and (self._has_no_body or not self._ends_with_connection)
        )
        if b"transfer-encoding" in fields:
            self._chunks = _ChunkDecoder()
        if self._has_no_body or is_decided():
            return True
        # Clients refuse a response whose length is unclear, so this counts even if the body is not wanted.
        if fields.get(b"transfer-encoding", b"chunked").lower() != b"chunked":
            raise ProbeFailed("body has an unknown transfer encoding")
        if not self._wants_body:
            return True
        encoding = fields.get(b"content-encoding", b"").lower()
        if encoding not in (b"", b"identity"):
            self._inflater = _Inflater(encoding)
        rest = bytes(self._buffer)
        self._buffer.clear()
        return self._feed_body(rest)

    def _feed_body(self, data: bytes) -> bool:
        self._encoded_bytes += len(data)
        is_too_costly = self._encoded_bytes > _ENCODED_BYTES_MAX
        if self._chunks is None:
            data = self._parse_body(data)
            is_complete = self._message.is_complete
        else:
            data = self._chunks.feed(data)
            is_complete = self._chunks.is_complete
            is_too_costly |= self._chunks.count > _CHUNKS_MAX
        space = BODY_BYTES_MAX - len(self.body)
        if self._inflater is not None:
            data = self._inflater.feed(data, space + 1)  # one byte more shows that the body is too long
        self.body += data[:space]
        self.is_cut = len(data) > space or (is_too_costly and not is_complete)
        # An error beyond the limit does not count, or the result would depend on how much one read returns.
        if self._chunks is not None and self._chunks.error and not self.is_cut:
            raise ProbeFailed(self._chunks.error)
        if is_complete and not self.is_cut and self._inflater is not None:
            self._inflater.finish()
        return is_complete or self.is_cut

    def _parse_body(self, data: bytes) -> bytes:
        """Return the part of the data that belongs to a body without chunks."""
        # Such a body may hold any bytes, so only what follows it can cause an error.
        with contextlib.suppress(httptools.HttpParserError):
            self._parser.feed_data(data)
        body = b"".join(self._message.pieces)
        self._message.pieces.clear()
        return body


class _ChunkDecoder:
    """Decodes a chunked body (RFC 9112 section 7.1). Extensions and the trailer are ignored.

    httptools cannot do this: it refuses legal white space in extensions, as in ``2; a=b``.
    """

    def __init__(self) -> None:
        self.count = 0
        """Number of chunks that have begun."""
        self.is_complete = False
        self.error = ""
        """Why decoding has stopped before the end of the body."""
        self._buffer = bytearray()
        self._missing_bytes = 0
        """Data of the current chunk that has not come yet."""
        self._needs_line_end = False

    def feed(self, data: bytes) -> bytes:
        """Return the data of the chunks; stop after ``_CHUNKS_MAX``, or at an ``error``."""
        self._buffer += data
        body = bytearray()
        while self._buffer and not self.is_complete and not self.error and self.count <= _CHUNKS_MAX:
            if self._missing_bytes:
                piece = self._buffer[: self._missing_bytes]
                del self._buffer[: len(piece)]
                self._missing_bytes -= len(piece)
                body += piece
            elif line := self._take_line():
                self._parse_line(line)
            else:
                break
        return bytes(body)

    def _take_line(self) -> bytes:
        """Return the next line with its end, or nothing if more must come."""
        bytes_max = len(b"\r\n") if self._needs_line_end else _CHUNK_LINE_BYTES_MAX
        end = self._buffer.find(b"\n", 0, bytes_max) + 1
        if not end and len(self._buffer) >= bytes_max:
            too_long = f"chunk header is longer than {_CHUNK_LINE_BYTES_MAX // 1024} KiB"
            self.error = _BAD_CHUNK if self._needs_line_end else too_long
        line = bytes(self._buffer[:end])
        del self._buffer[:end]
        return line

    def _parse_line(self, line: bytes) -> None:
        if self._needs_line_end and line in (b"\r\n", b"\n"):
            self._needs_line_end = False
            return
        size = _CHUNK_LINE.fullmatch(line)
        if size is None or self._needs_line_end:
            self.error = _BAD_CHUNK
            return
        self.count += 1
        self._missing_bytes = int(size[1], 16)
        self._needs_line_end = True
        self.is_complete = self._missing_bytes == 0


class _StopParsing(Exception):
    """Raised in a callback; httptools has no other way to stop within the data that it was given."""


class _Message:
    """Collects what httptools finds in one response."""

    def __init__(self) -> None:
        self.fields: dict[bytes, bytes] = {}
        """The fields that a probe uses, by lower-case name; repeated ones are joined (RFC 9110 section 5.2)."""
        self.pieces: list[bytes] = []
        """Parts of the body that the reader has not taken yet."""
        self.is_complete = False

    def on_message_begin(self) -> None:
        if self.is_complete:  # what follows the response is not part of it
            raise _StopParsing

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        if name.strip() not in _FIELDS_USED:
            return
        if name not in _FIELDS_USED or value.rstrip(b" ").endswith(b"\t"):
            raise _StopParsing  # httptools misreads such white space, so the header must be normalized
        if name in self.fields:
            self.fields[name] += b", " + value.strip()
        else:
            self.fields[name] = value.strip()

    def on_body(self, piece: bytes) -> None:
        self.pieces.append(piece)

    def on_message_complete(self) -> None:
        self.is_complete = True


def _normalize_head(head: bytes) -> bytes:
    """Rewrite a header that httptools has refused, or raise ``ProbeFailed`` with its fault.

    curl and browsers accept two spaces before the status, a space in a field name, and the same Content-Length twice
    (RFC 9110 section 8.6). Such an endpoint works for its users, so it must not be down.
    """
    status_line, *lines = _FOLD.sub(b" ", head).rstrip().split(b"\n")
    status = _STATUS_LINE.fullmatch(status_line)
    if status is None:
        raise ProbeFailed("not an HTTP/1 answer")
    kept_lines = [b"%s %s " % status.groups()]
    lengths: set[bytes] = set()
    for line in lines:
        name, colon, value = line.partition(b":")
        if not colon:
            raise ProbeFailed("answer has a header line without a colon")
        name = name.strip().lower()
        if name == b"content-length":
            lengths.update(number.strip() for number in value.split(b","))
        elif name in _FIELDS_USED:
            kept_lines.append(name + b": " + value.strip())
    if len(lengths) > 1:
        raise ProbeFailed("answer has two different content lengths")
    for length in lengths:
        if not length.isdigit() or len(length) > 18:
            raise ProbeFailed("answer has a bad content length")
        kept_lines.append(b"content-length: " + length)
    return b"\r\n".join(kept_lines) + b"\r\n\r\n"


class _Inflater:
    """Decompresses the content codings gzip and deflate (RFC 9110 section 8.4.1)."""

    def __init__(self, encoding: bytes) -> None:
        if encoding not in (b"gzip", b"x-gzip", b"deflate"):
            name = re.sub(rb"[^a-z0-9, -]", b"?", encoding[:20]).decode()
            raise ProbeFailed(f"body is encoded as {name}; only gzip and deflate can be read")
        self._is_gzip = encoding != b"deflate"
        self._stream: zlib._Decompress | None = None
        self._members = 0

    def feed(self, data: bytes, size_max: int) -> bytes:
        """Return at most ``size_max`` bytes of output; the caller stops at that size."""
        output = b""
        while data and len(output) < size_max:
            if self._stream is None or self._stream.eof:
                # A gzip file can have several members (RFC 1952 section 2.2). Clients ignore other trailing data.
                if self._stream is not None and not (self._is_gzip and data[0] == 0x1F):
                    break
                self._stream = self._begin_member(data[0])
            try:
                output += self._stream.decompress(data, size_max - len(output))
            except zlib.error:
                raise ProbeFailed("compressed body is damaged") from None
            data = self._stream.unused_data
        return output

    def finish(self) -> None:
        if self._stream is not None and not self._stream.eof:
            raise ProbeFailed("compressed body is incomplete")

    def _begin_member(self, first_byte: int) -> "zlib._Decompress":
        self._members += 1
        if self._members > _GZIP_MEMBERS_MAX:
            raise ProbeFailed(f"compressed body has more than {_GZIP_MEMBERS_MAX} members")
        if self._is_gzip:
            return zlib.decompressobj(16 + zlib.MAX_WBITS)
        # Some servers send deflate without the zlib header, whose first four bits are 8 (RFC 1950 section 2.2).
        has_header = first_byte & 0x0F == 8
        return zlib.decompressobj(zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
