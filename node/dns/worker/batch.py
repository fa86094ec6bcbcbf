"""Buffers in which the compiled reader receives and answers UDP datagrams in batches (recvmmsg, sendmmsg).

A response is written over its query, after the ID, which stays. The structures are those of 64-bit Linux;
``udp_workers.is_supported`` excludes other systems.
"""

import ctypes
import mmap
import socket
import struct
from collections.abc import Callable
from typing import NamedTuple

from node.dns.worker.backlog import NO_TICKET, Backlog, datagram_flow
from node.dns.worker.native import BATCH, PACKET_BYTES_MAX, BatchHeader, NativeReader
from node.util.native_library import address_of

_NAME_BYTES = 32
_CONTROL_BYTES = 64
_HEADER_WORDS = 8
"""Size of ``struct mmsghdr`` in words of 64 bits."""
_LENGTH_WORD = 7
"""Index of ``msg_len`` in ``struct mmsghdr``."""
_PKTINFO_BYTES = {socket.AF_INET: socket.CMSG_SPACE(12), socket.AF_INET6: socket.CMSG_SPACE(20)}
_CMSG = struct.Struct("=Qii")


class Sender(NamedTuple):
    """Address of a client and the ancillary data for the response."""

    name: bytes
    """The socket address in the kernel's format."""
    control: bytes
    """Ancillary data with our own address, or empty."""
    ticket: int = NO_TICKET
    """The place of the client's query in the worker's ``Backlog``."""

    @property
    def packed_address(self) -> bytes:
        return self.name[4:8] if int.from_bytes(self.name[:2], "little") == socket.AF_INET else self.name[8:24]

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
    """Send one response, from the address that the query went to; return whether the kernel took it."""
    ancillary = []
    if sender.control:
        _, level, kind = _CMSG.unpack_from(sender.control)
        ancillary.append((level, kind, sender.control[_CMSG.size :]))
    try:
        bound.sendmsg([packet], ancillary, socket.MSG_DONTWAIT, sender.address())
    except OSError:
        return False
    return True


class SocketBatch:
    """Serves the socket with this number in batches; ``forward`` gets the queries for the main process."""

    def __init__(
        self, number: int, bound: socket.socket, forward: ForwardPacket, backlog: Backlog | None = None
    ) -> None:
        """The caller releases the tickets of forwarded queries in ``backlog``, which its sockets may share."""
        self.backlog = backlog or Backlog()
        self._recvmmsg = ctypes.PyDLL(None).recvmmsg
        self._recvmmsg.argtypes = [ctypes.c_int, ctypes.c_void_p, ctypes.c_uint, ctypes.c_int, ctypes.c_void_p]
        self.number = number
        self._fd = bound.fileno()
        self._forward = forward
        self._packets = mmap.mmap(-1, BATCH * PACKET_BYTES_MAX)  # one mapping, as a page may have 64 KiB
        self._has_control = _has_pktinfo(bound)
        self._zeroes_interface = self._has_control and bound.family == socket.AF_INET
        self._lay_out(bound.family)
        self._header = BatchHeader(
            self._received_at,
            self._replies_at,
            ctypes.addressof(self.backlog),
            self._fd,
            self._zeroes_interface,
        )

    def serve(self, reader: NativeReader) -> int:
        """Answer or forward waiting datagrams; return how many were read, at most ``BATCH * BATCHES``."""
        count = reader.serve(self._header)
        # The reader has sent its own responses. ``left`` has the indexes of the datagrams that it left to us.
        if self._header.left_count:
            for number in self._header.left[: self._header.left_count]:
                sender = self._sender(number, self._header.tickets[number])
                self._forward(self.number, self._packet(number), sender)
        return count

    def forward_batch(self) -> int:
        """Forward one batch of waiting datagrams without a look at the table; return how many were read.

        Those without a place in the backlog have no ticket.
        """
        # The kernel has overwritten the lengths in the headers with those of the last datagrams.
        self._head[: len(self._initial_headers)] = self._initial_headers
        count: int = self._recvmmsg(self._fd, self._received_at, BATCH, socket.MSG_DONTWAIT, None)
        for number in range(count):
            packet = self._packet(number)
            sender = self._sender(number, NO_TICKET)
            ticket = self.backlog.admit(datagram_flow(packet, sender.packed_address, lambda _: 0))
            self._forward(self.number, packet, sender._replace(ticket=ticket))
        return max(count, 0)

    def _packet(self, number: int) -> bytes:
        start = number * PACKET_BYTES_MAX
        return self._packets[start : start + self._words[_HEADER_WORDS * number + _LENGTH_WORD]]

    def _sender(self, number: int, ticket: int) -> Sender:
        word = _HEADER_WORDS * number
        length = self._words[word + 1] & 0xFFFF_FFFF
        start = self._names_start + _NAME_BYTES * number
        name = bytes(self._head[start : start + length])
        control = self._controls_start + _CONTROL_BYTES * number
        size = int.from_bytes(self._head[control : control + 8], "little") if self._has_control else 0
        if self._zeroes_interface:
            self._forget_interface(number)
        return Sender(name, bytes(self._head[control : control + size]), ticket)

    def _forget_interface(self, number: int) -> None:
        """Let the kernel route the response instead of using the interface of the query."""
        self._words[(self._controls_start + _CONTROL_BYTES * number) // 8 + 2] &= 0xFFFF_FFFF_0000_0000

    def _lay_out(self, family: int) -> None:
        """Write the message headers for the kernel; later only lengths change."""
        # There are six arrays with an element for each datagram: ``mmsghdr`` to receive and to send, ``iovec``
        # to receive and to send, socket addresses, and ancillary data.
        sizes = (64, 64, 16, 16, _NAME_BYTES, _CONTROL_BYTES)
        places = [BATCH * sum(sizes[:number]) for number in range(len(sizes))]
        head = mmap.mmap(-1, BATCH * sum(sizes))
        base = address_of(head)
        received, replies, reads, writes, names, controls = places
        words = memoryview(head).cast("Q")
        name_bytes = 16 if family == socket.AF_INET else 28
        control_bytes = _PKTINFO_BYTES[socket.AddressFamily(family)] if self._has_control else 0
        for number in range(BATCH):
            name = base + names + _NAME_BYTES * number
            control = base + controls + _CONTROL_BYTES * number
            # Both headers point to the same address, ancillary data and buffer, so a response needs no copies.
            shared = (control if self._has_control else 0, control_bytes, 0, 0)
            for start, vectors in ((received, reads), (replies, writes)):
                vector = vectors + 16 * number
                header = (name, name_bytes, base + vector, 1, *shared)
                first_word = start // 8 + 8 * number
                words[first_word : first_word + 8] = memoryview(struct.pack("8Q", *header)).cast("Q")
                words[vector // 8] = address_of(self._packets) + number * PACKET_BYTES_MAX
                words[vector // 8 + 1] = PACKET_BYTES_MAX
        self._head = memoryview(head)
        self._words = words
        self._initial_headers = bytes(self._head[: BATCH * 64])
        self._received_at = base + received
        self._replies_at = base + replies
        self._names_start = names
        self._controls_start = controls


def _has_pktinfo(bound: socket.socket) -> bool:
    if bound.family == socket.AF_INET6:
        return bool(bound.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO))
    return bool(bound.getsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO))
