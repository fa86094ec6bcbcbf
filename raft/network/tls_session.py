"""TLS on one connection, without a socket.

The TLS transports of asyncio and uvloop are not used. They close a failed handshake without sending its alert, so the
refused node could not say why. They also take 256 KiB for every stranger who connects.
"""

import mmap
import ssl
from collections.abc import Iterator
from typing import Final

from raft.network.tls import Credentials

_RECORD_BYTES: Final = 16 * 1024
"""Maximum bytes of plaintext in one record (RFC 8446 section 5.1)."""
_SPARE_BYTES: Final = 2 * 1024 * 1024
"""More than any allocation of OpenSSL for a session, and than the 1 MiB by which glibc then tries to grow the heap."""


def _raise_if_out_of_memory(error: ssl.SSLError) -> None:
    """Raise ``MemoryError`` in place of an ``ssl.SSLError`` if the process gets no more memory.

    OpenSSL reports a refused allocation like a fault of the peer. Its text depends on the version, and must not decide
    anyway: a stranger who can provoke that text could end the node. So this asks the kernel.
    """
    try:
        mmap.mmap(-1, _SPARE_BYTES, flags=mmap.MAP_PRIVATE).close()
    except OSError:
        raise MemoryError("out of memory in TLS") from error


class TlsSession:
    """Encrypts and decrypts. After ``feed`` and after an error, send ``take_output()`` to the peer.

    A lack of memory always raises ``MemoryError``.
    """

    def __init__(self, credentials: Credentials, *, is_dialling: bool) -> None:
        context = credentials.dialling if is_dialling else credentials.accepting
        try:
            self._incoming = ssl.MemoryBIO()
            self._outgoing = ssl.MemoryBIO()
            # No server name: it would be sent in the clear.
            self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=not is_dialling)
        except ssl.SSLError as error:
            _raise_if_out_of_memory(error)
            raise
        self.peer_certificate: bytes | None = None
        """The peer's verified certificate in DER; None until the handshake is complete."""
        self.is_ended = False
        """Whether ``read`` has met the peer's close_notify. Later bytes are never read (RFC 8446 section 6.1)."""

    def feed(self, data: bytes) -> None:
        """Take bytes from the peer, and continue the handshake. Raises ``ssl.SSLError``."""
        try:
            self._incoming.write(data)
            if self.peer_certificate is None:
                self._tls.do_handshake()
                self.peer_certificate = self._tls.getpeercert(binary_form=True)
        except ssl.SSLWantReadError:
            return
        except ssl.SSLError as error:
            _raise_if_out_of_memory(error)
            raise

    def read(self) -> Iterator[bytes]:
        """Yield the plaintext of all complete records. Raises ``ssl.SSLError``."""
        while self._incoming.pending:
            try:
                plaintext = self._tls.read(_RECORD_BYTES)
            except ssl.SSLWantReadError:
                return
            except ssl.SSLZeroReturnError:
                plaintext = b""
            except ssl.SSLError as error:
                _raise_if_out_of_memory(error)
                raise
            if not plaintext:
                self.is_ended = True
                return
            yield plaintext

    def encrypt(self, plaintext: bytes) -> bytes:
        """Return the records to send. Raises ``ssl.SSLError``."""
        records = []
        rest = memoryview(plaintext)
        try:
            while rest:  # record by record, because a MemoryBIO never shrinks
                rest = rest[self._tls.write(rest[:_RECORD_BYTES]) :]
                records.append(self._outgoing.read())
        except ssl.SSLError as error:
            _raise_if_out_of_memory(error)
            raise
        return b"".join(records)

    def take_output(self) -> bytes:
        """Return the handshake messages and alerts that wait to be sent."""
        return self._outgoing.read()
