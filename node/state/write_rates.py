"""Keep clients within their quota of writes per second.

Each node counts for itself, before it proposes: a write that the log refuses has cost an entry already.
"""

from node.state.command import BatchCommand, ChangeZone, Command, PutZone, StageImport
from node.state.quotas import limits_of
from node.state.secondary_types import FinishRefresh
from node.state.state import State

BURST_S = 10
"""A client that has been idle can use the writes of so many seconds at once."""
CHANGES_PER_WRITE = 100
BYTES_PER_WRITE = 16 * 1024
_CLIENTS_MIN = 1_000


def client_of(actor: str) -> str:
    """Return the name under which an actor has its quota: the tokens of a user share that of the user."""
    return actor.partition("/")[0]


def extra_writes(command: Command) -> float:
    """Return how many writes a command counts for its size, besides the one for its request."""
    match command:
        case BatchCommand():
            return len(command.steps) / CHANGES_PER_WRITE + sum(map(extra_writes, command.steps))
        case ChangeZone() | StageImport() | FinishRefresh():
            return len(command.changes) / CHANGES_PER_WRITE
        case PutZone():
            return len(command.rrsets) / CHANGES_PER_WRITE
        case _:
            return 0.0


def describe_wait(state: State, client: str, wait_s: int) -> str:
    """Return why a write is refused, and who can change that."""
    rate = limits_of(state, "client", client)["writes_per_s"]
    return (
        f"{client} has used its quota of {rate:,} writes per second, and {BURST_S * rate:,} at once: "
        f"try again in {wait_s} s, or ask an administrator to raise it"
    )


class WriteRates:
    """A token bucket for each client. Times are seconds of a monotonic clock; use it in one thread.

    A large request is never too large: it leaves a debt, for which the next request waits.
    """

    def __init__(self) -> None:
        self._used: dict[str, tuple[float, float]] = {}
        """The writes that are missing from a client's bucket, and when that was."""
        self._clients_max = _CLIENTS_MIN

    def wait_s(self, state: State, client: str, now_s: float) -> float:
        """Return how long the client must wait for its next write; 0 if it may write now."""
        rate = limits_of(state, "client", client)["writes_per_s"]
        return max(0.0, (self._missing(state, client, now_s) + 1) / rate - BURST_S)

    def count(self, state: State, client: str, writes: float, now_s: float) -> None:
        """Take writes from the client's bucket."""
        self._used[client] = self._missing(state, client, now_s) + writes, now_s
        if len(self._used) > self._clients_max:  # forget the full buckets, such as those of revoked tokens
            self._used = {name: used for name, used in self._used.items() if self._missing(state, name, now_s)}
            self._clients_max = _CLIENTS_MIN + 2 * len(self._used)

    def _missing(self, state: State, client: str, now_s: float) -> float:
        writes, at_s = self._used.get(client, (0.0, now_s))
        return max(0.0, writes - (now_s - at_s) * limits_of(state, "client", client)["writes_per_s"])
