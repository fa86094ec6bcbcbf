"""Passwords, tokens and client certificates of health checks.

A check holds only a name. The secrets are in each node's own files, so they never enter the replicated data.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from node.health.check import Check, CredentialScope
from node.probe.result import ProbeFailed
from node.util.tasks import start_task
from node.util.threads import run_in_own_thread
from node.zone.name import Name

_READ_S = 1.0
"""Seconds after the start of a reading for which probes wait for it."""
REREAD_S = 10.0
"""Seconds after which the files are read again, so that a renewed secret needs no restart."""


class ClientCertificate(NamedTuple):
    """PEM files of a certificate chain and its key."""

    cert: Path
    key: Path
    changed_ns: tuple[int, int]
    """Modification times of both files."""


@dataclass(frozen=True, slots=True)
class CheckCredentials:
    """The secrets for one check."""

    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """Name and value of each HTTP header."""
    certificate: ClientCertificate | None = None


class CredentialSource(NamedTuple):
    """A table ``[checks.credentials.NAME]`` of this node."""

    scope: CredentialScope
    read: Callable[[], CheckCredentials]
    """This function reads the secrets. It raises ``OSError`` with a message that holds none of them."""


_NONE = CheckCredentials()


class CredentialStore:
    """Reads the secrets of ``[checks.credentials]``."""

    def __init__(self, sources: Mapping[str, CredentialSource], clock_s: Callable[[], float]) -> None:
        self._sources = sources
        self._clock_s = clock_s
        self._loaded: dict[str, CheckCredentials | str] = {}
        """The credentials by name, or why they cannot be read."""
        self._readings: dict[str, tuple[float, asyncio.Task[None]]] = {}
        """The start and the task of the latest reading, by name."""

    async def refresh(self, name: str) -> None:
        """Reload the credentials if they are missing or older than ``REREAD_S``.

        Call this before ``find``. If the disk hangs, the previous credentials stay in use.
        """
        if name not in self._sources:
            return
        now_s = self._clock_s()
        started_s, reading = self._readings.get(name, (now_s, None))
        is_due = now_s - started_s >= REREAD_S or not isinstance(self._loaded.get(name), CheckCredentials)
        if reading is None or (reading.done() and is_due):
            started_s, reading = self._readings[name] = now_s, start_task(self._read(name), "reads credentials")
        if not reading.done() and now_s < started_s + _READ_S:
            await asyncio.wait([reading], timeout=started_s + _READ_S - now_s)

    async def _read(self, name: str) -> None:
        try:
            self._loaded[name] = await run_in_own_thread(self._sources[name].read, self._sources[name].read)
        except OSError as error:
            self._loaded[name] = str(error)

    def find(self, check: Check, fqdn: Name) -> CheckCredentials:
        """Return the credentials for a check of this service. Raises ``ProbeFailed``, which does not count as down."""
        name = check.credentials
        if not name:
            return _NONE
        source = self._sources.get(name)
        if source is None:
            raise _cannot_check(f"this node has no [checks.credentials.{name}]")
        problem = source.scope.problem(check, fqdn)
        if problem:
            raise _cannot_check(problem)
        loaded = self._loaded.get(name, "their files do not respond")
        if isinstance(loaded, str):
            raise _cannot_check(f"the credentials {name} cannot be read: {loaded}")
        return loaded


def _cannot_check(evidence: str) -> ProbeFailed:
    return ProbeFailed(evidence, answered=False, tried=False)
