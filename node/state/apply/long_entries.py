"""Lets a limited client have one long entry in the log at a time, however many nodes it sends its writes to.

Example: three nodes each propose a long entry of one client after index 40. The first is applied at 41. The others were
proposed without knowledge of it, so they are postponed at no cost, and a vote at 44 has waited for one entry instead of
three. ``node.cluster.write_queue`` is the proposer's side.
"""

import msgspec

from node.state.model.command import Entry
from node.state.shares import owner_of
from node.state.state import State

CLIENTS_MAX = 64
"""The State remembers only the clients with the newest long entries, since a row matters for about a second."""


class EntryPostponed(Exception):
    """The entry has no effect, and does not use up its request ID. Its node proposes it again."""


def postpone() -> None:
    """Raise ``EntryPostponed``; this is the checkpoint of a quick entry."""
    raise EntryPostponed


def with_long_entry(state: State, index: int, entry: Entry) -> State:
    """Return the State with this entry recorded as its client's newest long entry, if it is long.

    Raises ``EntryPostponed``.
    """
    if entry.long_after_index is None:
        return state
    owner = owner_of(entry.actor)
    if state.long_entries.get(owner, 0) > entry.long_after_index:
        raise EntryPostponed
    indexes = state.long_entries.set(owner, index)
    if len(indexes) > CLIENTS_MAX:
        indexes = indexes.delete(min(indexes, key=indexes.__getitem__))
    return msgspec.structs.replace(state, long_entries=indexes)
