"""Passwords, tokens and client certificates of health checks.

A check holds only a name. The secrets are in each node's own files, so they never enter the replicated data.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from node.health.check import Check, CredentialScope
from node.probe.result import ProbeFailed
from node.zone.name import Name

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

    authorization: str = field(default="", repr=False)
    """Value of the Authorization header; empty for none."""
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
        self._loaded: dict[str, tuple[float, CheckCredentials]] = {}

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
        now_s = self._clock_s()
        if name not in self._loaded or now_s - self._loaded[name][0] >= REREAD_S:
            try:
                self._loaded[name] = now_s, source.read()
            except OSError as error:
                raise _cannot_check(f"the credentials {name} cannot be read: {error}") from None
        return self._loaded[name][1]


def _cannot_check(evidence: str) -> ProbeFailed:
    return ProbeFailed(evidence, answered=False, tried=False)
