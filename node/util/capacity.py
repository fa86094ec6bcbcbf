"""Divides a limited resource of a node, such as streams or memory, among its clients."""

from dataclasses import dataclass
from typing import NamedTuple

_MIB = 1024 * 1024


class Holder(NamedTuple):
    """The client whose share is used: the owner of a quota, or an address if the client is not authenticated."""

    name: str
    is_admin: bool = False


@dataclass(frozen=True, slots=True)
class Shortage:
    """Why a client gets no more."""

    is_own: bool
    """True if the client has used up its share, False if other clients have used up the rest."""
    text: str


def client_share(total: int) -> int:
    """Return how much one client can have."""
    return max(1, total // 4)


def unreserved(total: int) -> int:
    """Return how much all clients can have together; the rest is for administrators."""
    return total - round(total / 5)


class Capacity:
    """Counts what each client holds. Use it in one thread.

    A client gets at most a quarter, and the last fifth is a reserve for administrators. One administrator gets all but
    a fifth, so that a script with a leak does not lock out the others. Of 200 streams, a client can have 50, all
    clients together 160, and an administrator always finds 40 that only other administrators can have taken.
    """

    def __init__(
        self, what: str, total: int, *, share: int = 0, has_reserve: bool = True, is_bytes: bool = False
    ) -> None:
        """``what`` is a plural noun for refusals. ``share`` replaces the usual shares, also that of administrators."""
        self._what = what
        self._is_bytes = is_bytes
        self._total = total
        self._unreserved = unreserved(total) if has_reserve else total
        self._client_share = share or client_share(total)
        self._admin_share = share or self._unreserved
        self._held: dict[Holder, int] = {}
        self._used_by_clients = 0
        self.used = 0
        """The amount that all holders have together."""

    def share_of(self, holder: Holder) -> int:
        """Return the most that a holder can have."""
        return self._admin_share if holder.is_admin else self._client_share

    def take(self, holder: Holder, amount: int = 1) -> Shortage | None:
        """Take an amount and return None, or take nothing and return why."""
        share = self.share_of(holder)
        if self._held.get(holder, 0) + amount > share:
            return Shortage(
                True, f"{holder.name} has reached its limit of {self._describe(share)} on this node"
            )
        if self.used + amount > self._total:
            return Shortage(False, f"this node has reached its limit of {self._describe(self._total)}")
        if not holder.is_admin and self._used_by_clients + amount > self._unreserved:
            limit = self._describe(self._unreserved)
            return Shortage(
                False, f"this node has reached its limit of {limit}; the rest is for administrators"
            )
        self._add(holder, amount)
        return None

    def release(self, holder: Holder, amount: int = 1) -> None:
        """Release an amount that the holder has taken."""
        self._add(holder, -amount)

    def _add(self, holder: Holder, amount: int) -> None:
        self.used += amount
        if not holder.is_admin:
            self._used_by_clients += amount
        if held := self._held.pop(holder, 0) + amount:
            self._held[holder] = held

    def _describe(self, amount: int) -> str:
        return f"{amount / _MIB:.3g} MiB of {self._what}" if self._is_bytes else f"{amount} {self._what}"
