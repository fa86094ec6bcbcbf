"""The server side of TLS connections, which counts them before their handshake."""

import asyncio
import ssl
from asyncio.sslproto import SSLProtocol, _SSLProtocolTransport
from typing import Protocol

_BUFFER_BYTES = 32 * 1024


class Countable(Protocol):
    """The connection limit that ``TlsProtocol`` needs of the protocol above it."""

    def open(self, transport: asyncio.Transport) -> bool:
        """Count the connection before the handshake; return False to close it."""

    def forget(self) -> None:
        """Stop counting the connection; may be called twice."""


class _Transport(_SSLProtocolTransport):
    """Stays usable if it is closed after the client has hung up, like a transport without TLS.

    That of asyncio then forgets its protocol, and most methods raise ``AttributeError``.
    """

    def close(self) -> None:
        if not self._closed:
            super().close()


class TlsProtocol(SSLProtocol):
    """TLS under ``protocol``; made by the factory of a ``create_server`` that has no ``ssl``.

    With ``ssl``, asyncio reports a connection only after the handshake, uses a buffer of 256 KiB, and leaves it to the
    garbage collector if the handshake fails.
    """

    max_size = _BUFFER_BYTES
    _app_transport: _SSLProtocolTransport | None  # type: ignore[assignment]  # the stubs lack None

    def __init__(self, protocol: Countable, context: ssl.SSLContext, handshake_s: float) -> None:
        super().__init__(
            asyncio.get_running_loop(),
            protocol,  # type: ignore[arg-type]
            context,
            None,  # type: ignore[arg-type]
            server_side=True,
            ssl_handshake_timeout=handshake_s,  # type: ignore[arg-type]
            ssl_shutdown_timeout=handshake_s,
        )
        self._countable = protocol

    def _get_app_transport(self) -> _SSLProtocolTransport:
        if self._app_transport is None:
            self._app_transport = _Transport(self._loop, self)
        return self._app_transport

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin the handshake unless there are too many connections (asyncio's call)."""
        if self._countable.open(transport):
            super().connection_made(transport)
        else:
            transport.abort()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Forget the connection, also when its handshake failed (asyncio's call)."""
        super().connection_lost(exc)
        self._countable.forget()
        del self._countable  # it may refer to this object
        if exc is not None:
            exc.__traceback__ = None  # its frames hold the exception itself, and the buffers
