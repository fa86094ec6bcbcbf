"""Divide a store that all clients use, so that one client cannot push out or lock out the others."""

from collections.abc import Iterable

import msgspec
from immutables import Map

RESERVE_DIVISOR = 20
"""An owner's reserve is the limit divided by this number.

A client has at most 16 zones, so the sum of its reserves stays below the limit.
"""


def fits_share(total: int, own: int, limit: int) -> bool:
    """Return whether a store may have ``total`` items, of which ``own`` belong to the owner that adds one.

    Up to the limit, anybody may add items. Beyond it, each owner still has a reserve of 5 % of the limit, until
    the store holds twice the limit. For example, if one owner has used up a limit of 1,000, that owner is
    refused, and each of the others can still have 50 items.
    """
    return total <= limit or (own <= limit // RESERVE_DIVISOR and total <= 2 * limit)


def is_tsig_key(actor: str) -> bool:
    """Return whether an actor is the key of a dynamic update."""
    return actor.startswith("tsig:")


def client_of(actor: str) -> str:
    """Return the name under which an actor has its quota: the tokens of a user have that of the user.

    The name of a TSIG key can have a slash, too, as in ``tsig:0/26.2.0.192.in-addr.arpa`` (RFC 2317).
    """
    return actor if is_tsig_key(actor) else actor.partition("/")[0]


def owner_of(actor: str) -> str:
    """Return whose share an actor uses.

    The tokens of a user are named ``user/token``. They have one share together, as users can make new ones. It is not
    that of the user, or a stolen token could push out what its user did.
    """
    if "/" not in actor or client_of(actor) == actor:
        return actor
    return f"{client_of(actor)}/*"


class Share(msgspec.Struct, frozen=True, gc=False):
    """One owner's items in a queue: the numbers of the oldest and the newest, their count, and their size."""

    oldest: int
    newest: int
    count: int
    size: int


class Shares(msgspec.Struct, frozen=True):
    """Says whose numbered items are in a store, and which are the oldest of each owner.

    It follows from the items, so snapshots do not have it.
    """

    by_owner: "Map[str, Share]" = Map()
    following: "Map[int, int]" = Map()
    """For each item, the number of the same owner's next item.

    This forms a linked list for each owner, so that the oldest item can be found without a search.
    """
    size: int = 0

    def with_item(self, owner: str, number: int, size: int) -> "Shares":
        """Add an item that is newer than all others."""
        old = self.by_owner.get(owner)
        if old is None:
            share = Share(number, number, 1, size)
            following = self.following
        else:
            share = Share(old.oldest, number, old.count + 1, old.size + size)
            following = self.following.set(old.newest, number)
        return Shares(self.by_owner.set(owner, share), following, self.size + size)

    def list_oldest(self, owner: str, count: int) -> list[int]:
        """Return the numbers of an owner's ``count`` oldest items, which must exist."""
        numbers = [self.by_owner[owner].oldest]
        while len(numbers) < count:
            numbers.append(self.following[numbers[-1]])
        return numbers

    def without_oldest(self, owner: str, sizes: list[int]) -> "Shares":
        """Remove the oldest items of an owner, which have these sizes."""
        if not sizes:
            return self
        old = self.by_owner[owner]
        following = self.following.mutate()
        size = sum(sizes)
        oldest = old.oldest
        for _ in sizes:
            oldest = following.pop(oldest, 0)  # the newest item has no successor; the share is then deleted
        share = Share(oldest, old.newest, old.count - len(sizes), old.size - size)
        by_owner = self.by_owner.set(owner, share) if share.count else self.by_owner.delete(owner)
        return Shares(by_owner, following.finish(), self.size - size)

    def find_oversized(self, writer: str) -> str:
        """Return the owner that loses items when the store is full.

        This is the writer if its share is above the average, and otherwise the owner of the largest share.
        """
        own = self.by_owner.get(writer)
        # The writer's only item may be the one just added, so it does not give way for being above the average.
        if own is not None and own.count > 1 and own.size * len(self.by_owner) >= self.size:
            return writer
        # The name breaks ties: the order of a ``Map`` differs between nodes.
        return max((share.size, owner) for owner, share in self.by_owner.items())[1]


def make_shares(items: Iterable[tuple[str, int, int]], shares: Shares = Shares()) -> Shares:  # noqa: B008 - immutable
    """Add items, oldest first; each has its owner, number and size."""
    for item in items:
        shares = shares.with_item(*item)
    return shares
