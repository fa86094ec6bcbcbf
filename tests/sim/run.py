"""Run one seed: random faults, then a recovery phase, then the checks."""

import random
from collections import Counter
from dataclasses import dataclass

from node.state.model.command import Entry, SetFormat, encode
from raft.formats import FORMAT
from raft.future import RaftFuture
from raft.proposal import Committed, Outcome
from tests.sim.checker import Violation
from tests.sim.clients import Clients, CrowdedClients
from tests.sim.faults import FaultInjector, random_conditions
from tests.sim.linearizable import find_unlinearizable_key
from tests.sim.operators import Operators
from tests.sim.records import put
from tests.sim.signing import Signing
from tests.sim.simulation import SimulatedCluster

LENGTH_S = 5.0
"""Virtual seconds of trouble in a run."""
RECOVERY_MAX_S = 6.0
"""From the end of all faults to a cluster in which every node commits: a dozen election timeouts."""

PEACE_TERMS_MAX = 5


@dataclass(frozen=True)
class Report:
    """Counters of a run."""

    seed: int
    nodes: int
    virtual_s: float
    messages: int
    troubles: int
    changes: int
    """Memberships after the first."""
    overwritten_changes: int
    refused_replacements: int
    committed: int
    refused: int
    unknown: int
    reads: int
    swaps: int
    repetitions: int
    """Entries that deduplication ignored."""
    terms: int
    snapshots: int
    lost_entries: int
    """Entries that were cut from synced journals."""
    restarts: int
    trace: int


def run_seed(seed: int, length_s: float = LENGTH_S, *, is_quiet: bool = False) -> Report:
    """Simulate one seed, and raise ``Violation`` if a rule is broken.

    A quiet run always has membership changes, but few writes and faults, so it is much faster.
    """
    rng = random.Random(seed)
    nodes = 3 if rng.random() < 0.65 else 5
    cluster = SimulatedCluster(
        rng.getrandbits(64), nodes, random_conditions(rng), snapshot_entries=rng.choice((12, 30, 1000))
    )
    with cluster.installed():
        for name in cluster.names:
            cluster.start(name)
        clients = Clients(
            cluster,
            random.Random(rng.random()),
            count=rng.choice((4, 8, 12)),
            keys=rng.choice((1, 2, 4)),
            think_s=2.0 if is_quiet else rng.choice((0.01, 0.03)),
        )
        trouble = FaultInjector(
            cluster,
            random.Random(rng.random()),
            mean_gap_s=4.0 if is_quiet else rng.choice((0.15, 0.4, 1.0, 2.0)),
        )
        has_operators = is_quiet or rng.random() < 0.5
        operators = Operators(cluster, random.Random(rng.random()), mean_gap_s=0.25) if has_operators else None
        is_signed = not is_quiet and rng.random() < 0.5
        signing = Signing(cluster, random.Random(rng.random()), mean_gap_s=0.1) if is_signed else None
        cluster.run_until(cluster.now_s + length_s)
        trouble.end()
        if signing is not None:
            signing.end()
        if operators is not None:
            operators.end()
        clients.end()
        term_after_faults = _term(cluster)
        changes = operators.count if operators is not None else 0
        _recover(cluster, operators)
        _check_result(cluster, clients, trouble.count + changes, term_after_faults)
        return Report(
            seed=seed,
            nodes=nodes,
            virtual_s=cluster.now_s - 100.0,
            messages=cluster.network.messages,
            troubles=trouble.count,
            changes=len(cluster.checker.memberships) - 1,
            overwritten_changes=operators.count_overwritten() if operators is not None else 0,
            refused_replacements=operators.refused_replacements if operators is not None else 0,
            committed=clients.committed,
            refused=clients.refused,
            unknown=clients.unknown,
            reads=clients.reads,
            swaps=clients.swaps,
            repetitions=cluster.checker.repetitions,
            terms=_term(cluster),
            snapshots=sum(machine.restores for machine in cluster.machines.values()),
            lost_entries=trouble.lost_entries,
            restarts=sum(machine.starts for machine in cluster.machines.values()) - nodes,
            trace=cluster.trace,
        )


def run_joined_seed(seed: int, length_s: float) -> tuple[Counter[str], int]:
    """Simulate faults while writes are joined; return ``ClusterChecker.joined`` and the last term."""
    rng = random.Random(seed)
    cluster = SimulatedCluster(
        rng.getrandbits(64), 3, random_conditions(rng), snapshot_entries=rng.choice((12, 30, 1000))
    )
    with cluster.installed():
        for name in cluster.names:
            cluster.start(name)
        while not all(cluster.process(name).machine.state.format == FORMAT for name in cluster.running()):
            _submit(cluster, rng.choice(cluster.running()), SetFormat(FORMAT))
            cluster.run_until(cluster.now_s + 0.5)
        clients = CrowdedClients(cluster, random.Random(rng.random()), count=12, keys=6, think_s=0.05)
        trouble = FaultInjector(cluster, random.Random(rng.random()), mean_gap_s=rng.choice((0.4, 1.0)))
        signing = Signing(cluster, random.Random(rng.random()), mean_gap_s=0.3) if seed % 2 else None
        cluster.run_until(cluster.now_s + length_s)
        trouble.end()
        if signing is not None:
            signing.end()
        clients.end()
        term_after_faults = _term(cluster)
        _recover(cluster, None)
        _check_result(cluster, clients, trouble.count, term_after_faults)
        return cluster.checker.joined, _term(cluster)


def _submit(cluster: SimulatedCluster, name: str, command: SetFormat) -> None:
    data = encode(Entry(command, 0))
    driver = cluster.process(name).driver
    cluster.in_node(name, lambda: cluster.propose_checked(driver, data, RaftFuture(), 1.0))


def _term(cluster: SimulatedCluster) -> int:
    return max((cluster.driver(name).core.engine.term for name in cluster.running()), default=0)


def _recover(cluster: SimulatedCluster, operators: Operators | None) -> None:
    """End the faults, and wait until every member has committed a write."""
    until_s = cluster.now_s + RECOVERY_MAX_S

    def has_leader() -> bool:
        _start_all(cluster, operators)
        return cluster.leader() is not None

    def have_all() -> bool:
        _start_all(cluster, operators)
        members = cluster.members()
        if not {*members} <= {*cluster.running()} or "learner" in cluster.checker.members().values():
            return False
        return len({cluster.driver(name).core.engine.applied_index for name in members}) == 1

    if not cluster.run_until(until_s, has_leader):
        raise Violation(f"no leader within {RECOVERY_MAX_S} s after the faults")
    if operators is not None and not cluster.run_until(until_s, have_all):
        raise Violation(
            f"not all members vote within {RECOVERY_MAX_S} s after the faults: {cluster.checker.members()}"
        )
    for name, role in cluster.checker.members().items():
        if role == "voter":
            _commit_one(cluster, name, until_s, operators)
    if not cluster.run_until(until_s, have_all):
        raise Violation(f"not all nodes have all within {RECOVERY_MAX_S} s after the faults")
    for name in cluster.members():
        process = cluster.process(name)
        cluster.checker.check_caught_up(name, process.driver.core.engine.applied_index, process.machine.state)


def _start_all(cluster: SimulatedCluster, operators: Operators | None) -> None:
    """Start stopped nodes and replace those that lost their disk."""
    for name in cluster.names:
        cluster.start_again(name)
    if operators is not None:
        operators.replace_wiped_node()


def _commit_one(cluster: SimulatedCluster, name: str, until_s: float, operators: Operators | None) -> None:
    outcomes: list[Outcome] = []
    tries = 0

    def is_committed() -> bool:
        nonlocal tries
        _start_all(cluster, operators)
        if (outcomes and isinstance(outcomes[-1], Committed)) or name not in cluster.checker.members():
            return True
        if len(outcomes) == tries:
            tries += 1
            _propose(cluster, name, f"{name}-{tries}", outcomes)
        return False

    if not cluster.run_until(until_s, is_committed):
        raise Violation(f"{name} commits nothing within {RECOVERY_MAX_S} s after the faults: {outcomes}")


def _propose(cluster: SimulatedCluster, name: str, value: str, outcomes: list[Outcome]) -> None:
    process = cluster.process(name)
    command = encode(Entry(put("peace", value), cluster.wall_ms(name)))
    future: RaftFuture = RaftFuture()
    future.add_done_callback(lambda done: outcomes.append(done.result()))
    cluster.in_node(name, lambda: cluster.propose_checked(process.driver, command, future, 1.0))


def _check_result(cluster: SimulatedCluster, clients: Clients, troubles: int, term_after_faults: int) -> None:
    key = find_unlinearizable_key(clients.history)
    if key is not None:
        raise Violation(f"the history of {key} is not linearizable")
    if _term(cluster) > term_after_faults + PEACE_TERMS_MAX:
        raise Violation(f"peace took terms from {term_after_faults} to {_term(cluster)}")
    if _term(cluster) > 10 + 6 * troubles:
        raise Violation(f"{troubles} troubles took {_term(cluster)} terms")
