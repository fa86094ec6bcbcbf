"""A disk that loses the end of a synced journal, as after a rollback to a snapshot of the virtual machine.

Raft assumes that this never happens. It survives only if the node keeps its term, its vote and its members,
and a majority has the lost entries without it. So only such losses are simulated.
"""

from raft.errors import RaftError
from raft.membership import MEMBERSHIP
from raft.storage.journal_records import Entry, Replayed, read_header, replay
from tests.sim.simulation import JOURNAL, SimulatedCluster


def shorten_journal(cluster: SimulatedCluster, name: str, lost_bytes: int) -> int:
    """Cut up to so many bytes from the journal of a stopped node; return the number of lost entries."""
    machine = cluster.machines[name]
    if machine.process is not None:
        return 0
    data = machine.disk.synced_bytes(JOURNAL)
    before = _replay(name, data)
    if before is None or not _is_safe_without(cluster, name, before.entries[-1]):
        return 0
    while lost_bytes:
        after = _replay(name, data[:-lost_bytes])
        if after is not None and _promises(before) == _promises(after):
            machine.disk.truncate(JOURNAL, len(data) - lost_bytes)
            cluster.note("shortened", name, lost_bytes)
            return len(set(before.entries) - set(after.entries))
        lost_bytes //= 2
    return 0


def _replay(name: str, data: bytes) -> Replayed | None:
    """Return the contents of a journal; None if it is empty, or a node would refuse it."""
    try:
        header, begin = read_header(JOURNAL, data, "sim", name)
        replayed = replay(JOURNAL, data, begin, header.salt)
    except RaftError:
        return None
    return replayed if replayed.entries else None


def _promises(journal: Replayed) -> tuple[object, ...]:
    memberships = [entry for entry in journal.entries if entry[0][:1] == MEMBERSHIP]
    return journal.term, journal.vote, memberships


def _is_safe_without(cluster: SimulatedCluster, name: str, last: Entry) -> bool:
    """Return whether the entry is committed, and on the disks of a majority without this node."""
    leader = cluster.leader()
    if leader is None:
        return False
    core = cluster.driver(leader).core
    if core.engine.commit_index < max(last[1], core.members.log.index):
        return False
    voters = core.members.log.current.voters
    journals = [
        _replay(voter, cluster.machines[voter].disk.synced_bytes(JOURNAL)) for voter in voters if voter != name
    ]
    holders = sum(journal is not None and last in journal.entries for journal in journals)
    return holders > len(voters) // 2
