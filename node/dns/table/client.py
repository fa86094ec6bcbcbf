"""Chooses among the variants of a name for the client of a query."""

import mmap
import struct

from node.dns.client_subnet import SubnetClient, classify_client
from node.dns.table import layout
from node.zone.class_map import StackSearch

_KNOWN_MAX = 65_536


class TableClient:
    """The client of the current query; set ``address`` (4 or 16 bytes, or a subnet) before each."""

    def __init__(self, buffer: mmap.mmap, words: memoryview) -> None:
        self._buffer, self._words = buffer, words
        self.address: bytes | SubnetClient = bytes(4)
        self.matters = False
        """The last answer depends on its class."""
        self._known: dict[bytes | SubnetClient, tuple[int, int]] = {}
        """Class and scope by address."""
        self._search: tuple[int, StackSearch] | None = None

    def refresh(self) -> None:
        """Forget the classes of addresses: the map may have changed."""
        self._known.clear()
        self._search = None

    def find(self, address: bytes | SubnetClient) -> tuple[int, int]:
        """Return the class of an address, and its scope."""
        found = self._known.get(address)
        if found is None:
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            stack = self._words[layout.WORD_CLASSES] + layout.BLOCK_HEAD.size
            if self._search is None or self._search[0] != stack:
                self._search = stack, StackSearch(self._buffer, stack)
            found = self._known[address] = classify_client(address, self._search[1].find)
        return found

    def choose(self, node: int, name: bytes, type_: int) -> int:
        """Return the offset of the client's variant of a node, or 0 if the name does not exist for it.

        ``type_`` is 0 for a name above the queried one, of which only the existence matters.
        """
        buffer, head = self._buffer, node + 9 + len(name)
        if not node or not buffer[head] & layout.NODE_CLASSES:
            return node
        _, count, types = layout.VARIANTS_HEAD.unpack_from(buffer, head)
        *differing, classes = struct.unpack_from(f"<{types}H{count}s", buffer, head + layout.VARIANTS_HEAD.size)
        offsets = struct.unpack_from(f"<{count}I", buffer, head + layout.VARIANTS_HEAD.size + 2 * types + count)
        offset: int = offsets[0]
        if not offset or (type_ and not differing) or type_ in differing:
            self.matters = True
            offset = offsets[max(0, classes.find(self.find(self.address)[0]))]
        return offset and node + offset
