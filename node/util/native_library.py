"""Finds and checks the library that is built from the C files in ``node/dns/worker``."""

import ctypes
import struct
from functools import cache
from pathlib import Path
from zlib import crc32

LIBRARY = Path(__file__).parents[1] / "dns" / "worker" / "libnative.so"
SOURCES = tuple(sorted(LIBRARY.parent.glob("*.[ch]")))
_ELF_64 = b"\x7fELF\x02"
_ELF_HEADER_BYTES = 64


class Unusable(Exception):
    """No library fits this program; the message says why."""


@cache
def checksum() -> str:
    """Return the checksum of the C sources, which the library must contain. Raises ``OSError``.

    It is cached: later changes of the files do not belong to this process.
    """
    # Not hashlib: it would load OpenSSL into the collector.
    return "".join(f"{crc32(source.read_bytes()):08x}" for source in SOURCES)


def _is_whole(data: bytes) -> bool:
    """Say whether the file is complete: the section headers at its end exist."""
    if data[:5] != _ELF_64:
        return True  # the linker rejects it with a reason
    if len(data) < _ELF_HEADER_BYTES:
        return False
    # These are e_shoff, e_shentsize and e_shnum of elf(5).
    start, size, count = struct.unpack_from("<40xQ10xHH", data)
    return bool(start + size * count <= len(data))


@cache
def open_checked(path: Path) -> ctypes.PyDLL:
    """Load a library; it stays loaded if the file is replaced. Raises ``Unusable``."""
    if not path.exists():
        raise Unusable(f"there is no compiled reader at {path}: install quorumdns with a C compiler")
    try:
        source = checksum().encode()
        data = path.read_bytes()
        # Check before loading: the linker caches libraries by name, and a truncated file ends the process.
        if not _is_whole(data):
            raise Unusable(f"{path} is cut off: install the package again")
        is_ours = source in data
        if is_ours:
            library = ctypes.PyDLL(str(path))
            library.native_source.restype = ctypes.c_char_p
            is_ours = library.native_source() == source
    except (OSError, AttributeError) as error:
        raise Unusable(f"{path} is not a compiled reader of this version: {error}") from None
    if not is_ours:
        raise Unusable(f"{path} was built from another source than {LIBRARY.parent}")
    return library


def address_of(buffer: object) -> int:
    """Return the address of a writable buffer; the caller keeps the buffer alive."""
    return ctypes.addressof(ctypes.c_char.from_buffer(buffer))  # type: ignore[arg-type]
