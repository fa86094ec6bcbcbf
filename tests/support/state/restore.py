"""Restores a backup through the log."""

from collections.abc import Sequence

from node.state.apply.restore import pieces_for_log
from node.state.backup import iter_pieces
from node.state.model.command import Member, RestorePieces, StartRestore
from node.state.state import Accepted, State
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from tests.support.state.machine import MemoryCluster

MEMBERS = (Member("a"), Member("b"), Member("c"))
STEP = 1000
START = StartRestore("f11e", MEMBERS, 1, STEP, "prod at index 7")


def pieces(state: State) -> list[bytes]:
    return list(pieces_for_log(iter_pieces(state)))


def parts(all_pieces: Sequence[bytes], size: int = 1) -> list[RestorePieces]:
    return [
        RestorePieces("f11e", first, tuple(all_pieces[first : first + size]))
        for first in range(0, len(all_pieces), size)
    ]


def restore(state: State, size: int = 1, keyring: Keyring = NO_KEYRING) -> MemoryCluster:
    cluster = MemoryCluster(keyring)
    assert isinstance(cluster.do(START).result, Accepted)
    for part in parts(pieces(state), size):
        assert isinstance(cluster.do(part).result, Accepted)
    return cluster
