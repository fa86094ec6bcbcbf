"""Keep clients within their quota of writes per second.

Each node counts for itself, before it proposes: a write that the log refuses has cost an entry already.
"""

from node.state.model.command import BatchCommand, ChangeZone, Command, PutZone, StageImport
from node.state.model.secondary_types import FinishRefresh
from node.state.quota_limits import limits_of
from node.state.shares import client_of, owner_of
from node.state.state import State
from node.util.token_bucket import TokenBucket

BURST_S = 10
"""Seconds of its rate that a client can use at once after it has been idle."""
CHANGES_PER_WRITE = 100
BYTES_PER_WRITE = 16 * 1024
_SHARE_MIN = 0.25
_PROCESSOR_S_PER_WRITE = 0.00125
_QUICK_ENTRIES_PER_PROCESSOR = 64
_CLIENTS_MIN = 1_000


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


def processor_share(state: State, actor: str) -> float:
    """Return the share of a processor that an actor's reads and writes may use on one node.

    It grows with the quota of writes. A quota below the default does not reduce the share, because it is not
    meant to slow down reads.
    """
    return max(_SHARE_MIN, _rate_of(state, actor) * _PROCESSOR_S_PER_WRITE)


def quick_entries_max(state: State, actor: str) -> int:
    """Return how many quick entries of an actor one node may have in the log: 16 with the default quota.

    That lets it use its quota while a commit takes up to 80 ms.
    """
    return round(_QUICK_ENTRIES_PER_PROCESSOR * processor_share(state, actor))


def describe_wait(state: State, client: str, wait_s: int) -> str:
    """Return why a write is refused, and who can change that."""
    rate = _rate_of(state, client)
    return (
        f"{client} has exceeded its quota of {rate:,} writes per second (bursts of {BURST_S * rate:,}): "
        f"try again in {wait_s} s, or ask an administrator to raise it"
    )


class WriteRates:
    """A token bucket for each client. Times are seconds of a monotonic clock; use it in one thread.

    No request is refused for its size. A large one overdraws the bucket, so the next request has to wait. The
    tokens of a user have one bucket and the user has another, so that a token cannot keep its user from
    revoking it.
    """

    def __init__(self) -> None:
        self._buckets: dict[str, TokenBucket] = {}
        self._clients_max = _CLIENTS_MIN

    def wait_s(self, state: State, actor: str, now_s: float) -> float:
        """Return how long the actor must wait for its next write; 0 if it may write now."""
        return self._bucket_of(state, owner_of(actor)).wait_s(now_s, 1)

    def count(self, state: State, actor: str, writes: float, now_s: float) -> None:
        """Take writes from the actor's bucket."""
        owner = owner_of(actor)
        bucket = self._buckets[owner] = self._bucket_of(state, owner)
        bucket.spend(writes, now_s)
        if len(self._buckets) > self._clients_max:  # forget the full buckets, such as those of revoked tokens
            full = [name for name in self._buckets if self._bucket_of(state, name).is_full(now_s)]
            for name in full:
                del self._buckets[name]
            self._clients_max = _CLIENTS_MIN + 2 * len(self._buckets)

    def _bucket_of(self, state: State, owner: str) -> TokenBucket:
        """Return the actor's bucket, or a full one if it has none.

        The current quota is applied, so that raising it shortens the wait at once.
        """
        rate = _rate_of(state, owner)
        bucket = self._buckets.get(owner) or TokenBucket(rate, BURST_S * rate)
        bucket.rate, bucket.capacity = rate, BURST_S * rate
        return bucket


def _rate_of(state: State, actor: str) -> int:
    return limits_of(state, "client", client_of(actor))["writes_per_s"]
