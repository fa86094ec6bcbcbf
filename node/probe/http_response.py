"""Parser of HTTP/1 responses (RFC 9112), with limits for hostile servers."""

import re
import zlib

from node.probe.result import ProbeFailed

HEAD_BYTES_MAX = 64 * 1024
"""Limit for interim responses and the final header together."""
BODY_BYTES_MAX = 256 * 1024
"""Limit for the body after decompression."""
_ENCODED_BYTES_MAX = 4 * BODY_BYTES_MAX
"""Limit for the body as it is sent: chunk extensions and empty compressed blocks add nothing to the decoded body."""
_CHUNK_LINE_BYTES_MAX = 1024
_GZIP_MEMBERS_MAX = 1024
_CHUNKS_MAX = 8192
"""Reading ends after so many chunks: a body in chunks of one byte would take a second of the event loop."""
_HEAD_LINES_MAX = 1000
_REDIRECTS = (301, 302, 303, 307, 308)

_HEAD_END = re.compile(rb"\r?\n\r?\n")
_FOLD = re.compile(rb"\r?\n[ \t]+")
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] +([1-5][0-9][0-9])(?: [^\r\n]*)?\r?(?:\n|\Z)")
_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;[^\r\n]*)?")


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
        self._wants_body = wants_body
        self._method = method
        self._buffer = bytearray()
        self._searched = 0
        self._skipped = 0
        self._missing: int | None = None
        """Bytes that Content-Length still announces."""
        self._encoded_bytes = 0
        self._chunks: _Chunks | None = None
        self._inflater: _Inflater | None = None

    def feed(self, data: bytes) -> bool:
        """Parse more data; return whether enough has been read. Raises ``ProbeFailed``."""
        if self.status:
            return self._feed_body(data)
        self._buffer += data
        while (end := self._find_head_end()) is not None:
            head = bytes(self._buffer[:end])
            status = _read_status(head)
            if 100 <= status < 200 and status != 101:
                self._skip(end)
                continue
            rest = bytes(self._buffer[end:])
            self._buffer.clear()
            return self._begin_body(status, head, rest)
        return False

    def finish(self) -> None:
        """Process the end of the connection. Raises ``ProbeFailed`` if the response is not complete."""
        if not self.status:
            raise ProbeFailed(
                "answer ended within its header" if self._buffer else "connection closed unanswered"
            )
        if self._chunks is not None or self._missing is not None:
            raise ProbeFailed("answer ended within its body")
        if self._inflater is not None:
            self._inflater.finish()

    def _find_head_end(self) -> int | None:
        found = _HEAD_END.search(self._buffer, max(0, self._searched - 3))
        end = found.end() if found else len(self._buffer)
        if self._skipped + end > HEAD_BYTES_MAX:
            raise ProbeFailed(f"header is longer than {HEAD_BYTES_MAX // 1024} KiB")
        if found is None:
            if len(self._buffer) >= 5 and not self._buffer.startswith(b"HTTP/"):
                raise ProbeFailed("not an HTTP answer")
            self._searched = len(self._buffer)
            return None
        return end

    def _skip(self, size: int) -> None:
        """Remove an interim response (RFC 9110 section 15.2)."""
        del self._buffer[:size]
        self._skipped += size
        self._searched = 0

    def _begin_body(self, status: int, head: bytes, rest: bytes) -> bool:
        self.status = status
        fields = _read_fields(head)
        if status in _REDIRECTS:
            self.location = fields.get(b"location", b"").decode("latin-1")
        if self._method == "HEAD" or status in (101, 204, 304):
            return True
        # Clients refuse a response whose length is unclear, so this counts even if the body is not wanted.
        if b"transfer-encoding" in fields:
            if fields[b"transfer-encoding"].lower() != b"chunked":
                raise ProbeFailed("body has an unknown transfer encoding")
            self._chunks = _Chunks()
        elif b"content-length" in fields:
            self._missing = _read_length(fields[b"content-length"])
        if not self._wants_body:
            return True
        encoding = fields.get(b"content-encoding", b"").lower()
        if encoding not in (b"", b"identity"):
            self._inflater = _Inflater(encoding)
        return self._feed_body(rest)

    def _feed_body(self, data: bytes) -> bool:
        self._encoded_bytes += len(data)
        has_ended = False
        if self._chunks is not None:
            data, has_ended = self._chunks.feed(data)
        elif self._missing is not None:
            data = data[: self._missing]
            self._missing -= len(data)
            has_ended = self._missing == 0
        space = BODY_BYTES_MAX - len(self.body)
        if self._inflater is not None:
            data = self._inflater.feed(data, space + 1)  # one byte more shows that the body is too long
        self.body += data[:space]
        has_too_many_chunks = self._chunks is not None and self._chunks.count > _CHUNKS_MAX
        is_too_costly = self._encoded_bytes > _ENCODED_BYTES_MAX or has_too_many_chunks
        self.is_cut = len(data) > space or (is_too_costly and not has_ended)
        if has_ended and not self.is_cut and self._inflater is not None:
            self._inflater.finish()
        return has_ended or self.is_cut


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
        """Return at most ``size_max`` bytes of output; the caller stops if it gets so many."""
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


class _Chunks:
    """Decodes the chunked transfer encoding (RFC 9112 section 7.1)."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._left = 0
        """Missing bytes of the current chunk, including its final line break."""
        self.count = 0
        """Chunks that have begun. Above ``_CHUNKS_MAX``, nothing more is decoded."""

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """Return the decoded data, and whether the last chunk was read."""
        self._buffer += data
        decoded = bytearray()
        while self._buffer and (self._left > 0 or self._begin_chunk()):
            decoded += self._take()
        return bytes(decoded), self._left < 0

    def _begin_chunk(self) -> bool:
        """Parse a chunk's size; return whether data follows. The last chunk sets ``_left`` to -1."""
        end = self._buffer.find(b"\n", 0, _CHUNK_LINE_BYTES_MAX)
        if end < 0:
            if len(self._buffer) >= _CHUNK_LINE_BYTES_MAX:
                raise ProbeFailed("body has a bad chunk")
            return False
        size = _CHUNK_SIZE.fullmatch(bytes(self._buffer[:end]).rstrip(b"\r"))
        if size is None:
            raise ProbeFailed("body has a bad chunk")
        del self._buffer[: end + 1]
        length = int(size[1], 16)
        self._left = length + 2 if length else -1
        self.count += 1
        return length > 0 and self.count <= _CHUNKS_MAX

    def _take(self) -> bytearray:
        """Remove what has come of the current chunk; return it without the final line break."""
        piece = self._buffer[: self._left]
        size = max(0, min(len(piece), self._left - 2))
        if piece[size:].strip(b"\r\n"):
            raise ProbeFailed("body has a bad chunk")
        del self._buffer[: len(piece)]
        self._left -= len(piece)
        return piece[:size]


def _read_status(head: bytes) -> int:
    found = _STATUS_LINE.match(head)
    if found is None:
        raise ProbeFailed("not an HTTP/1 answer" if head.startswith(b"HTTP/") else "not an HTTP answer")
    return int(found[1])


def _read_fields(head: bytes) -> dict[bytes, bytes]:
    """Return the header fields by lower-case name; repeated ones are joined (RFC 9110 section 5.2)."""
    if head.count(b"\n") > _HEAD_LINES_MAX:
        raise ProbeFailed(f"header has more than {_HEAD_LINES_MAX} lines")
    fields: dict[bytes, bytes] = {}
    # A line that begins with white space continues the previous one (RFC 9112 section 5.2).
    for line in _FOLD.sub(b" ", head).rstrip().split(b"\n")[1:]:
        name, colon, value = line.partition(b":")
        if not colon:
            raise ProbeFailed("answer has a header line without a colon")
        key, text = name.strip().lower(), value.strip()
        fields[key] = fields[key] + b", " + text if key in fields else text
    return fields


def _read_length(text: bytes) -> int:
    """Parse Content-Length; a list of equal numbers counts as one (RFC 9110 section 8.6)."""
    numbers = {part.strip() for part in text.split(b",")}
    if len(numbers) != 1:
        raise ProbeFailed("answer has two different content lengths")
    number = numbers.pop()
    if not number.isdigit() or len(number) > 18:
        raise ProbeFailed("answer has a bad content length")
    return int(number)
