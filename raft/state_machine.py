"""The interface that the log drives: apply, snapshot, restore."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Protocol

from raft.errors import EXIT_WRONG_SETUP, RaftError
from raft.membership import Membership


class BadSnapshot(Exception):
    """The bytes are not a snapshot that this state machine can restore; the message says why."""


class CannotApply(RaftError):
    """The state machine cannot follow the log, although others can: it is too old, for example. It is unchanged.

    A voter or learner ends. A replica halts: see ``raft.consensus.halt``.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message, exit_code=EXIT_WRONG_SETUP)


class StateMachine(Protocol):
    """Every node applies the same commands in the same order.

    ``apply`` is deterministic (no clock, randomness, set order or configuration). It returns a result for
    any bytes. ``apply``, ``change_members`` and ``prepare`` may raise ``CannotApply``.
    """

    def apply(self, index: int, command: bytes) -> object:
        """Apply the command at this log index and return its result. Called in the Raft thread."""

    def change_members(self, index: int, membership: Membership) -> object:
        """Apply a membership that is valid from this index on."""

    def snapshot(self) -> Iterator[bytes]:
        """Return the current state in pieces of at most 1 MiB.

        The call is cheap: it takes an immutable version. Another thread reads the iterator while ``apply``
        continues.
        """

    def digest(self) -> Callable[[], str]:
        """Return a function that computes a digest of the current state, of at most 128 characters.

        Equal states have equal digests. As with ``snapshot``, the call is cheap, and another thread does the work.
        """

    def prepare(self, pieces: Iterable[bytes]) -> Any:
        """Decode a complete state for ``install`` without changing the current one. Raises ``BadSnapshot``.

        Called in another thread while ``apply`` continues, and in the Raft thread only at the start.
        """

    def install(self, prepared: Any) -> None:
        """Replace the current state by a prepared one. Must be cheap: called in the Raft thread."""
