"""Looks up the host names of other nodes, and remembers their addresses for when the resolver fails."""

import _thread
import asyncio
import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec
import structlog

from raft.identity import LOCALHOST, is_ip_address
from raft.settings import Lookup

logger = structlog.get_logger()


ADDRESSES_FILE: Final = "peer-addresses.json"
LOOKUP_WAIT_S: Final = 1.0
"""A connection waits this long for the resolver. A later answer serves the next attempt."""
LOOKUPS_MAX: Final = 64
"""Maximum number of threads that wait for the resolver; each name has at most one."""
_ADDRESSES_MAX: Final = 16
_NAMES_MAX: Final = 256
"""Maximum number of remembered names; those of removed nodes go first."""


@dataclass(frozen=True, slots=True)
class Resolution:
    """The IP addresses to try, in order."""

    addresses: tuple[str, ...]
    error: str = ""
    """Why the lookup failed; the addresses are then the known ones, if any."""


class PeerResolver:
    """Resolves the host names of peers. Used in the event loop's thread only.

    If a lookup fails, the name's last answer stands in. The name's ``hints`` are appended to every answer,
    because the answer may be wrong. The answers are kept in ``data_dir``, because a cluster may serve its own
    nodes' names. A wrong address lets no stranger in: TLS and the hello identify a node.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        lookup: Lookup,
        hints: Mapping[str, Sequence[str]],
        data_dir: Path | None,
    ) -> None:
        self._loop = loop
        self._lookup = lookup
        self._hints = hints
        self._path = None if data_dir is None else data_dir / ADDRESSES_FILE
        self._answers = {} if self._path is None else _read_answers(self._path)
        self._running: WeakValueDictionary[str, asyncio.Future[str]] = WeakValueDictionary()
        """The lookups in progress.

        The result of each is its error, or an empty text if it succeeded. The references are weak, so a thread
        that dies for lack of memory leaves no entry behind.
        """
        self._saving: asyncio.Task[None] | None = None
        self._is_saved = True
        self._has_save_failed = False
        """Whether the last attempt failed; the next answer then causes another."""
        self._is_closed = False

    def known_addresses(self, host: str) -> tuple[str, ...]:
        """Return the addresses of a host name or IP address that are known without a lookup."""
        if is_ip_address(host):
            return (host,)
        if host == LOCALHOST:
            return ("127.0.0.1", "::1")  # RFC 6761 section 6.3: never ask, because it needs no secret
        return tuple(dict.fromkeys((*self._answers.get(host, ()), *self._hints.get(host, ()))))

    async def resolve(self, host: str) -> Resolution:
        """Look the name up again; return within ``LOOKUP_WAIT_S``."""
        if is_ip_address(host) or host == LOCALHOST:
            return Resolution(self.known_addresses(host))
        lookup = self._running.get(host) or self._start_lookup(host)
        await asyncio.wait([lookup], timeout=LOOKUP_WAIT_S)
        error = lookup.result() if lookup.done() else f"no answer in {LOOKUP_WAIT_S:g} seconds"
        return Resolution(self.known_addresses(host), error)

    async def close(self) -> None:
        """Finish writing the answers. Lookups that still run are abandoned."""
        self._is_closed = True
        if self._saving is not None:
            await self._saving

    def _start_lookup(self, host: str) -> asyncio.Future[str]:
        """Start a daemon thread: nothing can interrupt ``getaddrinfo``, and an executor's threads delay the exit."""
        lookup: asyncio.Future[str] = self._loop.create_future()
        if len(self._running) >= LOOKUPS_MAX:
            lookup.set_result(f"{LOOKUPS_MAX} other lookups have no answer yet")
            return lookup
        try:
            # ``threading.Thread.start`` would wait for the thread: for ever, if that has no memory to begin.
            _thread.start_new_thread(self._run_lookup, (host, lookup))
        except RuntimeError as error:  # the limit of threads is reached
            lookup.set_result(str(error))
        else:
            self._running[host] = lookup
        return lookup

    def _run_lookup(self, host: str, lookup: asyncio.Future[str]) -> None:
        addresses: tuple[str, ...] = ()
        reason = "no address"
        try:
            addresses = tuple(dict.fromkeys(self._lookup(host)))[:_ADDRESSES_MAX]
        except OSError as error:
            reason = error.strerror or str(error) or reason
        finally:
            with contextlib.suppress(RuntimeError):  # the event loop was closed meanwhile
                self._loop.call_soon_threadsafe(self._finish_lookup, host, lookup, addresses, reason)

    def _finish_lookup(
        self, host: str, lookup: asyncio.Future[str], addresses: tuple[str, ...], reason: str
    ) -> None:
        if addresses and not self._is_closed:
            self._remember(host, addresses)
        del self._running[host]
        lookup.set_result("" if addresses else reason)

    def _remember(self, host: str, addresses: tuple[str, ...]) -> None:
        previous = self._answers.pop(host, ())
        self._answers[host] = addresses
        if len(self._answers) > _NAMES_MAX:
            del self._answers[next(iter(self._answers))]
        if self._path is None or (set(previous) == set(addresses) and not self._has_save_failed):
            return
        self._is_saved = False
        if self._saving is None or self._saving.done():
            self._saving = self._loop.create_task(self._save(self._path))

    async def _save(self, path: Path) -> None:
        while not self._is_saved:
            self._is_saved = True
            try:
                await asyncio.to_thread(_write_answers, path, msgspec.json.encode(self._answers))
            except OSError as error:
                if not self._has_save_failed:
                    logger.warning("peer_addresses.not_saved", path=str(path), detail=error.strerror)
                self._has_save_failed = True
            else:
                self._has_save_failed = False


def _read_answers(path: Path) -> dict[str, tuple[str, ...]]:
    try:
        answers = msgspec.json.decode(path.read_bytes(), type=dict[str, tuple[str, ...]])
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, msgspec.DecodeError) as error:
        logger.warning("peer_addresses.unreadable", path=str(path), detail=str(error))
        return {}
    return {host: tuple(filter(_is_answer, addresses)) for host, addresses in answers.items()}


def _is_answer(address: str) -> bool:
    """Return whether a stored value could have come from a lookup.

    No lookup returns a scope as in ``fe80::1%eth0``. A scope can be any text, and some make dialling fail
    badly.
    """
    return is_ip_address(address) and "%" not in address


def _write_answers(path: Path, content: bytes) -> None:
    """Replace the file atomically: it is needed most after a power failure."""
    temporary = path.with_suffix(".new")
    with temporary.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
