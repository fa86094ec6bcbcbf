"""Applies and undoes commands, and restores the State."""

from node.state import backup
from node.state.apply.restore import pieces_for_log
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import BatchCommand, Command, RestorePieces, StartRestore
from node.state.state import Accepted, Refused, State
from node.zone.name import from_text
from tests.support.state.machine import MemoryCluster

ONE, TWO, SHOP = map(from_text, ("one.invalid", "two.invalid", "shop.example"))


def accept(cluster: MemoryCluster, *commands: Command) -> None:
    for command in commands:
        result = cluster.do(command).result
        assert isinstance(result, Accepted), result


def refusal(cluster: MemoryCluster, command: Command) -> str:
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    return result.detail


def restored(state: State) -> State:
    other = MemoryCluster()
    pieces = tuple(pieces_for_log(backup.iter_pieces(state)))
    accept(other, StartRestore("sum", state.members, 1, 100), RestorePieces("sum", 0, pieces))
    return other.state


def undo_last(cluster: MemoryCluster) -> None:
    entry = find_entry(cluster.state.audit, cluster.state.index)
    assert entry is not None
    accept(cluster, BatchCommand(plan_undo(cluster.state, entry, lambda: None).steps))
