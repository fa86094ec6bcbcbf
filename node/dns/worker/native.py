"""Loads the compiled reader of the answer table, and fills its C structures.

It answers usual queries and leaves the others to ``respond`` in the main process, so it affects nothing but speed.
"""

import ctypes
import mmap
import struct
import time
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from node.dns.rate_limit import Limiter
from node.dns.table import layout
from node.dns.worker import stats
from node.dns.worker.policy import Policy
from node.stats.memory import RECORD, CaptureMemory
from node.stats.samples import PROTOCOLS
from node.util.addresses import Network
from node.util.native_library import LIBRARY, Unusable, address_of, open_checked

PACKET_BYTES_MAX = 4096
"""Longer datagrams are dropped: no normal query is that long."""
BATCH = 64
"""Maximum number of datagrams per system call."""
BATCHES = 4
"""Maximum number of batches per call before other sockets are served."""
_STREAM_BYTES = 12 * 1024
"""Maximum size of the responses of one call, which takes about as long as one response of ``respond``."""
_NAME_BYTES_MAX = 255
TYPES = 258
"""Record types from this number on have no counters of their own."""
TURNS = 4096
"""Number of counters by which the addresses of answers rotate."""
_NSID = 3
_ZONE_PLACES = 256
"""Initial size of the hash table of zones."""
_TRANSPORTS = {name: number for number, name in enumerate(PROTOCOLS)}
_PY_BUFFER_WORDS = 10
"""Size of ``Py_buffer`` in the stable ABI. Its first field is the address."""


class _Network(ctypes.Structure):
    _fields_ = (("address", ctypes.c_uint8 * 16), ("length", ctypes.c_uint8), ("bits", ctypes.c_uint8))


class _OptionPolicy(ctypes.Structure):
    """``struct option_policy``."""

    _fields_ = (
        ("secrets", ctypes.c_char_p),
        ("nsid", ctypes.c_char_p),
        ("secret_count", ctypes.c_uint32),
        ("now_s", ctypes.c_uint32),
        ("idle_tenths", ctypes.c_uint16),
        ("transport", ctypes.c_uint8),
        ("uses_subnet", ctypes.c_uint8),
        ("requires_cookies", ctypes.c_uint8),
    )


class _Capture(ctypes.Structure):
    """``struct capture``."""

    _fields_ = (
        ("memory", ctypes.c_void_p),
        ("random", ctypes.c_uint64),
        ("line", ctypes.c_uint32),
        ("sampling", ctypes.c_uint32 * 5),
        ("port", ctypes.c_uint16),
        ("pending", ctypes.c_uint8 * RECORD.size),
    )


class _Reader(ctypes.Structure):
    """``struct reader``."""

    _fields_ = (
        ("table", ctypes.c_void_p),
        ("epoch", ctypes.c_void_p),
        ("line", ctypes.c_void_p),
        ("zones", ctypes.POINTER(ctypes.c_uint32)),
        ("zones_word", ctypes.c_uint64),
        ("noticed", ctypes.c_uint64),
        ("constants", ctypes.c_void_p),
        ("accounts", ctypes.c_void_p),
        ("exempt", ctypes.POINTER(_Network)),
        ("forward", ctypes.POINTER(_Network)),
        ("options", _OptionPolicy),
        ("modulus", ctypes.c_uint64),
        ("multiplier", ctypes.c_uint64),
        ("limit", ctypes.c_uint64),
        ("zones_mask", ctypes.c_uint32),
        ("rows", ctypes.c_uint32),
        ("row", ctypes.c_uint32),
        ("slip", ctypes.c_uint32),
        ("exempt_count", ctypes.c_uint32),
        ("forward_count", ctypes.c_uint32),
        ("ipv4_prefix", ctypes.c_uint8),
        ("ipv6_prefix", ctypes.c_uint8),
        ("is_apex_length", ctypes.c_uint8 * (_NAME_BYTES_MAX + 1)),
        ("type_places", ctypes.c_uint8 * TYPES),
        ("turns", ctypes.c_uint16 * TURNS),
        ("hash_modulus", ctypes.c_uint64),
        ("hash_multiplier", ctypes.c_uint64),
        ("hash_powers", ctypes.c_uint64 * 32),
        ("capture", _Capture),
    )


class BatchHeader(ctypes.Structure):
    """``struct batch``: the data for ``native_serve`` about one socket."""

    _fields_ = (
        ("received", ctypes.c_void_p),
        ("replies", ctypes.c_void_p),
        ("backlog", ctypes.c_void_p),
        ("fd", ctypes.c_int32),
        ("forgets_interface", ctypes.c_int32),
        ("left_count", ctypes.c_int32),
        ("left", ctypes.c_uint8 * BATCH),
        ("tickets", ctypes.c_uint32 * BATCH),
    )


def load_library(path: Path = LIBRARY) -> ctypes.PyDLL | None:
    """Return the library, or None if none fits this program."""
    try:
        return open_library(path)
    except Unusable:
        return None


def rejection_reason(path: Path = LIBRARY) -> str:
    """Return why there is no library that fits this program; empty if there is one."""
    try:
        open_library(path)
    except Unusable as error:
        return str(error)
    return ""


@cache
def open_library(path: Path) -> ctypes.PyDLL:
    """Load a library; it stays loaded if the file is replaced. Raises ``Unusable``."""
    library = open_checked(path)
    if (library.native_format(), library.native_size()) != (layout.FORMAT, ctypes.sizeof(_Reader)):
        raise Unusable(f"{path} was built from another source than {LIBRARY.parent}")
    pointer = ctypes.c_void_p
    integer = ctypes.c_int
    library.native_answer.argtypes = [pointer, ctypes.c_char_p, integer, ctypes.c_char_p, integer, pointer]
    library.native_answer_stream.argtypes = [
        pointer,
        pointer,
        integer,
        ctypes.c_char_p,
        integer,
        pointer,
        integer,
        pointer,
    ]
    library.native_serve.argtypes = [pointer, pointer, integer]
    library.native_refresh.argtypes = [pointer]
    return library


class NativeReader:
    """Answers from one table at a time. Raises ``OSError`` without a library."""

    def __init__(self, library: ctypes.PyDLL | None = None) -> None:
        library = library or load_library()
        if library is None:
            raise OSError(f"there is no usable compiled reader at {LIBRARY}")
        self._answer_by = library.native_answer
        self._serve_by = library.native_serve
        self._answer_stream_by = library.native_answer_stream
        self._refresh_by = library.native_refresh
        self._reader = _Reader()
        self._at = ctypes.addressof(self._reader)
        self._reader.type_places[:] = _type_places()
        self._options = self._reader.options
        self.set_policy(Policy())
        self._reader.zones = (ctypes.c_uint32 * _ZONE_PLACES)()
        self._reader.zones_mask = _ZONE_PLACES - 1
        self.use_counters(memoryview(bytearray(stats.LINE_WORDS * 8)).cast("Q"))
        self._answer = ctypes.create_string_buffer(PACKET_BYTES_MAX)
        self._answer_at = ctypes.addressof(self._answer)

    def use_table(self, table: mmap.mmap, epoch: memoryview | None = None) -> None:
        """Use another table. ``epoch`` is this reader's word; only the thread that writes the table needs none.

        The caller keeps both open.
        """
        self._reader.epoch = None if epoch is None else address_of(epoch)
        self._reader.table = _address_of_read_only(table)
        self.refresh()

    def use_counters(self, line: memoryview) -> None:
        """Count in this line of ``stats``."""
        self.line, self._reader.line = line, address_of(line)

    def use_capture(self, memory: CaptureMemory, line: int) -> None:
        """Record responses in a line of this memory, for statistics and dnstap."""
        assert line < len(memory.lines)
        self._capture_memory = memory  # keeps the memory alive to which the library points
        capture = self._reader.capture
        capture.memory, capture.line, capture.random = address_of(memory.buffer), line, time.time_ns()

    def use_limiter(self, limiter: Limiter | None) -> None:
        """Limit the rate of responses with the accounts of this limiter; None removes the limit."""
        self._limiter = limiter  # keeps the memory alive to which the library points
        reader = self._reader
        exempt: Sequence[Network] = ()
        reader.accounts = None
        if limiter is not None:
            settings = limiter.settings
            reader.accounts = address_of(limiter.words)
            reader.modulus, reader.multiplier = limiter.modulus, limiter.multiplier
            reader.limit, reader.slip = limiter.limit, settings.slip
            reader.rows, reader.row = limiter.rows, limiter.row
            reader.ipv4_prefix, reader.ipv6_prefix = settings.ipv4_prefix, settings.ipv6_prefix
            exempt = settings.exempt
        reader.exempt, reader.exempt_count = _networks(exempt), len(exempt)

    def set_policy(self, policy: Policy) -> None:
        """Set the networks whose responses have RA, and the rules for EDNS options."""
        self._reader.forward = _networks(policy.forward_for)
        self._reader.forward_count = len(policy.forward_for)
        self._options.uses_subnet, self._options.requires_cookies = policy.client_subnet, policy.require_cookies
        nsid = policy.nsid.encode()[:255]
        self._options.nsid = struct.pack("!HH", _NSID, len(nsid)) + nsid if nsid else None
        self._policy, self._rolling, self._now_s = policy, policy.roll(), -1

    def _follow_clock(self) -> None:
        """Set the time and the secrets of cookies, once a second."""
        now_s = int(time.time())
        if now_s != self._now_s:
            secrets = self._policy.secrets_at(now_s, self._rolling)
            self._options.secrets, self._options.secret_count = b"".join(secrets), len(secrets)
            self._options.now_s = self._now_s = now_s

    def refresh(self) -> None:
        """Read zones and constants again."""
        # The library allocates nothing. If its hash table of zones is too small, it returns the size it needs.
        while places := self._refresh_by(self._at):
            self._reader.zones, self._reader.zones_mask = (ctypes.c_uint32 * places)(), places - 1

    def answer(self, packet: bytes, address: bytes) -> bytes | None:
        """Return the response to a packet, None to forward it, or empty to drop it.

        Tests and benchmarks use it. It reads the list of zones each time.
        """
        self._follow_clock()
        self.refresh()
        length: int = self._answer_by(self._at, packet, len(packet), address, len(address), self._answer_at)
        return None if length < 0 else self._answer.raw[:length]

    def serve(self, batch: BatchHeader) -> int:
        """Answer up to ``BATCHES`` batches; return how many datagrams were read.

        The caller forwards those in ``batch.left`` to the main process.
        """
        self._follow_clock()
        count: int = self._serve_by(self._at, ctypes.addressof(batch), BATCHES)
        if batch.left_count and not self._reader.constants:
            self.refresh()  # new zones may need a larger hash table, which the library cannot allocate
        return count


class StreamReader(NativeReader):
    """Answers usual queries over TCP and TLS."""

    def __init__(self, library: ctypes.PyDLL | None = None) -> None:
        super().__init__(library)
        self.counters: dict[str, memoryview] = {
            transport: memoryview(bytearray(stats.LINE_WORDS * 8)).cast("Q") for transport in ("tcp", "tls")
        }
        """A line of ``stats`` for each transport."""
        self._written = ctypes.c_int()
        self._written_at = ctypes.addressof(self._written)
        self._responses = ctypes.create_string_buffer(_STREAM_BYTES)
        self._responses_at = ctypes.addressof(self._responses)

    def set_idle_timeout(self, idle_s: float) -> None:
        """Set the timeout that clients can ask for (RFC 7828)."""
        self._options.idle_tenths = min(int(idle_s * 10), 65_535)

    def answer_stream(self, data: bytearray, address: bytes, transport: str) -> tuple[int, bytes]:
        """Answer the first messages of ``data``; return their size with prefixes, and the responses.

        0 means that the first message is incomplete, or that ``respond`` must answer it.
        """
        if self._reader.table is None or len(data) < 2:
            return 0, b""
        self._follow_clock()
        self._reader.line = address_of(self.counters[transport])
        self._options.transport = _TRANSPORTS[transport]
        arguments = address_of(data), len(data), address, len(address)
        results = self._responses_at, _STREAM_BYTES, self._written_at
        answered = -1
        while answered < 0:  # again after each change of the zones
            answered = self._answer_stream_by(self._at, *arguments, *results)
            if answered < 0:
                self.refresh()
        if not answered:
            return 0, b""
        return answered, ctypes.string_at(self._responses_at, self._written.value)


def _address_of_read_only(buffer: mmap.mmap) -> int:
    """Return the address of a mapping that ``from_buffer`` refuses."""
    view = (ctypes.c_size_t * _PY_BUFFER_WORDS)()
    ctypes.pythonapi.PyObject_GetBuffer(ctypes.py_object(buffer), view, 0)
    address: int = view[0]
    ctypes.pythonapi.PyBuffer_Release(view)
    return address


def _networks(networks: Sequence[Network]) -> "ctypes.Array[_Network]":
    rows = (_Network * len(networks))()
    for row, network in zip(rows, networks, strict=True):
        packed = network.network_address.packed
        row.address[: len(packed)] = list(packed)
        row.length = len(packed)
        row.bits = network.prefixlen
    return rows


def _type_places() -> list[int]:
    """Return the row of counters for each type; index 0 is for types without a row."""
    return [stats.answer_place(number, 0) // len(stats.RCODES) for number in range(TYPES)]
