"""Loads and stores that other processes see in order. ``node/dns/table/layout.py`` lists the words that need them.

An ARM processor may make plain stores visible in any order, so a reader could see an offset before the data that it
points to. Python has no ordered access to memory, so on all machines these functions call ``node/dns/worker/words.c``.

Without the compiled reader there are no workers, but the main process still shares rings with the collector. Then a
lock gives the order.
"""

import _thread
import ctypes
from functools import cache

from node.util.native_library import LIBRARY, Unusable, address_of, open_checked


@cache
def _load_library() -> ctypes.PyDLL | None:
    try:
        library = open_checked(LIBRARY)
    except Unusable:
        return None
    library.native_load.argtypes = [ctypes.c_void_p]
    library.native_load.restype = ctypes.c_uint64
    library.native_store.argtypes = [ctypes.c_void_p, ctypes.c_uint64]
    library.native_store.restype = None
    return library


def fence() -> None:
    """Complete all earlier loads and stores before any later one. Only this orders a load after a store."""
    if library := _load_library():
        library.native_fence()
        return
    # Nothing moves down past a release or up past an acquire, and on x86-64 and aarch64 these two keep their order.
    lock = _thread.allocate_lock()
    lock.acquire()
    lock.release()
    lock.acquire()


class OrderedWords:
    """Ordered access to a writable view of aligned 64-bit words.

    Like the view, it raises ``IndexError`` outside of it, and ``ValueError`` once the view is released.
    """

    __slots__ = ("_address", "_library", "_words")

    def __init__(self, words: memoryview) -> None:
        self._words = words
        self._address = address_of(words)
        self._library = _load_library()

    def load(self, index: int) -> int:
        """Return a word, with acquire: all that its writer did before ``store`` is visible afterwards."""
        if not 0 <= index < len(self._words):
            raise IndexError(index)
        if self._library is None:
            value = self._words[index]
            fence()
        else:
            value = self._library.native_load(self._address + 8 * index)
        return value

    def store(self, index: int, value: int) -> None:
        """Set a word, with release: all earlier loads and stores are complete when it becomes visible."""
        if not 0 <= index < len(self._words):
            raise IndexError(index)
        if self._library is None:
            fence()
            self._words[index] = value
        else:
            self._library.native_store(self._address + 8 * index, value)
