"""Backups of a State."""

from node.state.backup import encode, iter_pieces, make_header
from node.state.state import State
from tests.support.state.machine import seeded


def backup_of(state: State) -> bytes:
    header = make_header(state, "prod", "ns1", "1.0.0", 1_700_000_000_000)
    return b"".join(encode(header, iter_pieces(state)))


def small_backup() -> bytes:
    return backup_of(seeded().state)
