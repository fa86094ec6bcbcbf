"""Receives and answers UDP datagrams in batches (recvmmsg, sendmmsg).

A response is written over its query, after the ID, which stays. The structures are those of 64-bit Linux;
``udp_workers.is_supported`` excludes other systems.
"""

import ctypes
import errno
import mmap
import socket
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache

from node.dns.worker import stats
from node.dns.worker.cache_entry import HEAD_BYTES, TURNS, is_for_packet
from node.dns.worker.slow_path import Client, Key, SlowPath

BATCH = 64
PACKET_BYTES_MAX = 4096
"""Longer datagrams are dropped: no normal query is that long."""
_HEAD = slice(2, 2 + HEAD_BYTES)
_NAME_BYTES, _CONTROL_BYTES = 32, 64
_HEADER_WORDS = 8
_QUESTION = 12
"""Start of the question in a packet (RFC 1035 section 4.1.1)."""
_LENGTH_WORD = 7
_IP_PKTINFO = 8
_PKTINFO_BYTES = {socket.AF_INET: socket.CMSG_SPACE(12), socket.AF_INET6: socket.CMSG_SPACE(20)}
_CMSG = struct.Struct("=Qii")
_SEND_TRIES = 3


@dataclass(frozen=True, slots=True)
class Sender:
    """Address of a client and the ancillary data for the response."""

    name: bytes
    """The socket address in the kernel's format."""
    control: bytes
    """Ancillary data with our own address, or empty."""

    def address(self) -> "tuple[str, int] | tuple[str, int, int, int]":
        """Return the address in the format of the socket module."""
        family = int.from_bytes(self.name[:2], "little")
        port = int.from_bytes(self.name[2:4], "big")
        if family == socket.AF_INET:
            return socket.inet_ntop(socket.AF_INET, self.name[4:8]), port
        host = socket.inet_ntop(socket.AF_INET6, self.name[8:24])
        return host, port, 0, int.from_bytes(self.name[24:28], "little")


ForwardPacket = Callable[[int, bytes, Sender], None]
"""Called with the socket's number, the packet and its sender."""


def send_one(bound: socket.socket, packet: bytes, sender: Sender) -> bool:
    ancillary = []
    if sender.control:
        _, level, kind = _CMSG.unpack_from(sender.control)
        ancillary.append((level, kind, sender.control[_CMSG.size :]))
    try:
        bound.sendmsg([packet], ancillary, socket.MSG_DONTWAIT, sender.address())
    except OSError:
        return False
    return True


class SystemBatch:
    """Serves a socket in batches."""

    turn = BATCH
    """Maximum number of datagrams per call of ``serve``; if it is reached, more may be waiting."""

    def __init__(self, number: int, bound: socket.socket, slow_path: SlowPath, forward: ForwardPacket) -> None:
        library = ctypes.PyDLL(None, use_errno=True)
        self._recvmmsg, self._sendmmsg = library.recvmmsg, library.sendmmsg
        self._recvmmsg.argtypes = [ctypes.c_int, ctypes.c_void_p, ctypes.c_uint, ctypes.c_int, ctypes.c_void_p]
        self._sendmmsg.argtypes = [ctypes.c_int, ctypes.c_void_p, ctypes.c_uint, ctypes.c_int]
        self.number = number
        self._fd = bound.fileno()
        self._slow_path = slow_path
        self._forward = forward
        self._line = slow_path.cache.line
        self._counts = [0] * stats.LINE_WORDS
        """Counts of the current batch; a list is faster than shared memory."""
        self._buffers = [mmap.mmap(-1, PACKET_BYTES_MAX) for _ in range(BATCH)]
        self._has_control = _has_pktinfo(bound)
        self._is_ipv6 = bound.family == socket.AF_INET6
        self._zeroes_interface = self._has_control and bound.family == socket.AF_INET
        self._lay_out(bound.family)

    def use(self, slow_path: SlowPath) -> None:
        self._slow_path = slow_path

    def take_names(self) -> Iterator[bytes]:
        """Yield the wire names of queries that are still in the buffers, each once."""
        for buffer in self._buffers:
            name, end, _ = buffer[_QUESTION : _QUESTION + 255].partition(b"\0")
            if name and end:
                buffer[_QUESTION] = 0
                yield name + end

    def serve(self) -> int:
        """Answer one batch of waiting datagrams; return how many were read."""
        self._head[: len(self._fresh)] = self._fresh
        count: int = self._recvmmsg(self._fd, self._received_at, BATCH, socket.MSG_DONTWAIT, None)
        if count <= 0:
            return 0
        began = time.monotonic_ns()
        self._slow_path.cache.check_notices()
        clients = (
            None if self._slow_path.clients.is_idle else self._slow_path.clients.of_batch(self._keys(count))
        )
        if clients is None:
            self._answer(count)
        else:
            self._answer_limited(count, clients)
        self._note_time(began, count)
        return count

    def forward_batch(self) -> int:
        """Forward one batch of waiting datagrams without a look at the table; return how many were read."""
        self._head[: len(self._fresh)] = self._fresh
        count: int = self._recvmmsg(self._fd, self._received_at, BATCH, socket.MSG_DONTWAIT, None)
        for number in range(count):
            length = self._words[_HEADER_WORDS * number + _LENGTH_WORD]
            self._forward(self.number, self._buffers[number][:length], self._sender(number))
        return max(count, 0)

    def _answer(self, count: int) -> None:
        """Answer the received messages. A response is written around the question in its buffer."""
        lengths, behind_id, counts, miss = self._reply_lengths, _slices_behind_id(), self._counts, self._miss
        ready_answers = self._slow_path.cache.ready_answers
        get, get_tail, get_known, plans = (
            ready_answers.whole.get,
            ready_answers.tails.get,
            ready_answers.known.get,
            ready_answers.plans,
        )
        find, ready_for = self._slow_path.cache.shared_answers.find, self._slow_path.cache.ready
        unsent, by_class = 0, ready_answers.by_class
        is_lower = True
        """Whether the last name was in lower case. Clients that mix upper and lower case do it in all queries."""
        received = self._words[_LENGTH_WORD : 8 * count : 8].tolist()
        for number, buffer, length in zip(range(count), self._buffers, received, strict=False):
            packet = buffer[behind_id[length]]
            if is_lower:
                ready = get(packet)
                if ready is None:
                    lowered = packet.lower()
                    is_lower = lowered == packet
            else:
                lowered = packet.lower()
                is_lower = lowered == packet
                ready = get(packet) if is_lower else None
            if ready is None:
                tail = get_tail(lowered)
                if tail is not None:
                    head, place, behind = plans[tail[-1]]
                    counts[place] += 1
                    end = length - behind
                    size = end + len(tail)
                    lengths[number] = size - 1
                    buffer[_HEAD] = head
                    buffer[end:size] = tail
                    continue
                known = (
                    self._slow_path.cache.for_sender(lowered, self._memory[self._addresses[number]])
                    if lowered in by_class
                    else get_known(lowered) or find(lowered)
                )
            else:
                place = ready[-1]
                if place != TURNS:
                    counts[place] += 1
                    lengths[number] = size = len(ready) + 1
                    buffer[behind_id[size + 1]] = ready
                    continue
                known = get_known(packet)
            if known is not None and (known[6] is None or is_for_packet(known, packet)):
                head, end, tail, turns, place, _, _ = known
                counts[place] += 1
                tail = tail or next(turns)
                end += 2
                lengths[number] = size = end + len(tail)
                buffer[_HEAD] = head
                buffer[end:size] = tail
                continue
            # The packet itself was not looked up if it only differs from its lower-case form.
            answer = None if is_lower else ready_for(packet)
            if answer is None:
                answer = miss(number, length)
            if answer:
                lengths[number] = size = len(answer) + 2
                buffer[behind_id[size]] = answer
                continue
            if number > unsent:
                self._send(unsent, number)
            unsent = number + 1
        if count > unsent:
            self._send(unsent, count)

    def _answer_limited(self, count: int, clients: list[Client]) -> None:
        """Answer the received messages for clients with a rate limit or recursion."""
        unsent = 0
        for number in range(count):
            if not self._answer_one(number, clients[number]):
                if number > unsent:
                    self._send(unsent, number)
                unsent = number + 1
        if count > unsent:
            self._send(unsent, count)

    def _note_time(self, began_ns: int, count: int) -> None:
        """Record the duration of a batch and its counts."""
        line, counts = self._line, self._counts
        for place in self._slow_path.cache.ready_answers.places:
            if counts[place]:
                line[place] += counts[place]
                counts[place] = 0
        line[stats.BATCHES] += 1
        microseconds = (time.monotonic_ns() - began_ns) // 1000
        line[stats.TIMES + min(microseconds.bit_length(), stats.TIME_BUCKETS - 1)] += count

    def _answer_one(self, number: int, client: Client | None) -> bool:
        """Write the response to one message of the batch; return whether there is one."""
        length, buffer = self._words[_HEADER_WORDS * number + _LENGTH_WORD], self._buffers[number]
        slow_path = self._slow_path
        answer = slow_path.cache.ready(buffer[2:length], self._memory[self._addresses[number]])
        if answer is None:
            answer = self._miss(number, length)
        if client is not None and answer:
            answer = slow_path.limited(client, slow_path.cache.source, answer, buffer[:length])
        if answer:
            self._reply_lengths[number] = size = len(answer) + 2
            buffer[2:size] = answer
        return bool(answer)

    def _miss(self, number: int, length: int) -> bytes | None:
        """Answer a packet that is not cached, or forward it to the main process."""
        if length >= PACKET_BYTES_MAX:
            self._line[stats.OVERSIZED] += 1
            return None
        packet = self._buffers[number][:length]
        answer = self._slow_path.answer(packet, self._memory[self._addresses[number]])
        if answer is None:
            self._forward(self.number, packet, self._sender(number))
        return answer

    def _keys(self, count: int) -> list[Key]:
        """Return the addresses of a batch's senders."""
        if self._is_ipv6:
            return [self._key(number) for number in range(count)]
        first = self._names_start // 8
        words = self._words[first : first + 4 * count : _NAME_BYTES // 8].tolist()
        return [word >> 32 for word in words]

    def _key(self, number: int) -> Key:
        start = self._names_start + _NAME_BYTES * number
        if self._is_ipv6:
            return bytes(self._head[start + 8 : start + 24])
        key: int = self._words[start // 8] >> 32
        return key

    def _sender(self, number: int) -> Sender:
        word = _HEADER_WORDS * number
        length = self._words[word + 1] & 0xFFFF_FFFF
        start = self._names_start + _NAME_BYTES * number
        name = bytes(self._head[start : start + length])
        control = self._controls_start + _CONTROL_BYTES * number
        size = int.from_bytes(self._head[control : control + 8], "little") if self._has_control else 0
        if self._zeroes_interface:
            self._forget_interface(number)
        return Sender(name, bytes(self._head[control : control + size]))

    def _forget_interface(self, number: int) -> None:
        """Let the kernel route the response instead of using the interface of the query."""
        self._words[(self._controls_start + _CONTROL_BYTES * number) // 8 + 2] &= 0xFFFF_FFFF_0000_0000

    def _send(self, first: int, last: int) -> None:
        """Send a range of responses; one that the kernel rejects is dropped."""
        if self._zeroes_interface:
            for number in range(first, last):
                self._forget_interface(number)
        while first < last:
            sent = self._sendmmsg(self._fd, self._replies_at + 64 * first, last - first, socket.MSG_DONTWAIT)
            if sent <= 0:
                if ctypes.get_errno() == errno.EINTR:
                    continue
                self._line[stats.UNSENT] += 1
                sent = 1
            first += sent

    def _lay_out(self, family: int) -> None:
        """Write the message headers for the kernel; later only lengths change."""
        sizes = (64, 64, 16, 16, _NAME_BYTES, _CONTROL_BYTES)
        places = [BATCH * sum(sizes[:number]) for number in range(len(sizes))]
        head = mmap.mmap(-1, BATCH * sum(sizes))
        base = ctypes.addressof(ctypes.c_char.from_buffer(head))
        received, replies, reads, writes, names, controls = places
        words = memoryview(head).cast("Q")
        name_bytes = 16 if family == socket.AF_INET else 28
        control_bytes = _PKTINFO_BYTES[socket.AddressFamily(family)] if self._has_control else 0
        for number in range(BATCH):
            name, control = base + names + _NAME_BYTES * number, base + controls + _CONTROL_BYTES * number
            shared = (control if self._has_control else 0, control_bytes, 0, 0)
            for start, vectors in ((received, reads), (replies, writes)):
                vector = vectors + 16 * number
                header = (name, name_bytes, base + vector, 1, *shared)
                words[start // 8 + 8 * number : start // 8 + 8 * number + 8] = _pack_words(header)
                words[vector // 8] = ctypes.addressof(ctypes.c_char.from_buffer(self._buffers[number]))
                words[vector // 8 + 1] = PACKET_BYTES_MAX
        self._head = memoryview(head)
        self._words = words
        self._memory = head
        first, width = (names + 4, 4) if family == socket.AF_INET else (names + 8, 16)
        self._addresses = [slice(at, at + width) for at in range(first, controls, _NAME_BYTES)]
        self._fresh = bytes(self._head[: BATCH * 64])
        self._received_at, self._replies_at = base + received, base + replies
        self._reply_lengths = words[writes // 8 + 1 : (writes + 16 * BATCH) // 8 : 2]
        self._names_start, self._controls_start = names, controls


@cache
def _slices_behind_id() -> list[slice]:
    """Return slices by message length; creating one costs as much as copying a message.

    They take 0.4 MB, and processes with the compiled reader do not need them.
    """
    return [slice(2, length) for length in range(PACKET_BYTES_MAX + 1)]


def _pack_words(values: tuple[int, ...]) -> memoryview:
    return memoryview(struct.pack("8Q", *values)).cast("Q")


def _has_pktinfo(bound: socket.socket) -> bool:
    if bound.family == socket.AF_INET6:
        return bool(bound.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO))
    return bool(bound.getsockopt(socket.IPPROTO_IP, _IP_PKTINFO))
