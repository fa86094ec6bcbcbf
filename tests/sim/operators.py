"""Membership changes by operators during the faults."""

import random
from collections.abc import Callable
from functools import partial

from raft.future import RaftFuture
from raft.membership import MembershipChange, RefusedChange
from raft.proposal import Committed, Outcome, Unknown
from tests.sim.checker import Violation
from tests.sim.simulation import Process, SimulatedCluster

TIMEOUT_S = 2.0
VOTERS_MIN = 3
MEMBERS_MAX = 7
SWITCH_OFF_S = 1.0
"""So long the machine of a removed node may go on before somebody switches it off."""


class Operators:
    """Adds, removes, wipes and replaces nodes, one at a time."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random, mean_gap_s: float) -> None:
        self._cluster = cluster
        self._rng = rng
        self._mean_gap_s = mean_gap_s
        self._over = False
        self._is_busy = False
        self._wiped: str | None = None
        self._lost_directory = ""
        self._appended: list[tuple[bytes, int, int]] = []
        """The log entries of ``_change_on_leader``."""
        self.count = 0
        self.refused_replacements = 0
        """Replacements that would have lost the quorum."""
        self._kinds: list[tuple[int, Callable[[], None]]] = [
            (4, self._add),
            (1, self._add_replica),
            (5, self._remove),
            (2, self._lead),
            (2, self._wipe),
            (4, self._change_during_partition),
        ]
        self._next()

    def end(self) -> None:
        """Start no further change."""
        self._over = True

    def replace_wiped_node(self) -> None:
        if self._wiped is not None and not self._is_busy:
            self._replace(self._wiped)

    def count_overwritten(self) -> int:
        """Return how many changes a new leader has overwritten. Call this after the recovery."""
        return sum(self._cluster.checker.commands.get(index) != command for command, index, _ in self._appended)

    def _next(self) -> None:
        self._cluster.after(self._rng.expovariate(1 / self._mean_gap_s), self._act)

    def _act(self) -> None:
        if self._over:
            return
        if not self._is_busy and self._cluster.checker.membership is not None and self._is_last_entry_decided():
            if self._wiped is not None:
                self._replace(self._wiped)
            else:
                weights = [weight for weight, _ in self._kinds]
                self._rng.choices([act for _, act in self._kinds], weights)[0]()
        self._next()

    def _is_last_entry_decided(self) -> bool:
        """Return whether it is applied or can never be. Until then, nobody knows which voters can be spared."""
        if not self._appended:
            return True
        _, index, term = self._appended[-1]
        engines = [self._cluster.driver(name).core.engine for name in self._cluster.running()]
        return any(
            (engine.term_at(engine.applied_index) or 0, engine.applied_index) >= (term, index)
            for engine in engines
        )

    # --- what they do ---------------------------------------------------------------------------------

    def _add(self) -> None:
        self._add_member("learner")

    def _add_replica(self) -> None:
        self._add_member("replica")

    def _add_member(self, role: str) -> None:
        cluster = self._cluster
        free_names = cluster.free_names()
        if not free_names or len(cluster.checker.members()) >= MEMBERS_MAX:
            return
        name = self._rng.choice(free_names)
        machine = cluster.fresh_machine(name, "replica" if role == "replica" else "voter")

        def joined(outcome: Outcome) -> None:
            if isinstance(outcome, Committed | Unknown) and machine.process is None:
                cluster.start(name)

        self._propose(MembershipChange("add", name, cluster.address(name), role), joined)  # type: ignore[arg-type]

    def _remove(self) -> None:
        roles = self._cluster.checker.members()
        voters = [name for name, role in roles.items() if role == "voter"]
        leader = self._cluster.leader()
        name = leader if leader is not None and self._rng.random() < 0.3 else self._rng.choice(sorted(roles))
        if roles.get(name) == "voter" and len(voters) <= VOTERS_MIN:
            return

        machine = self._cluster.machines[name]

        def removed(outcome: Outcome) -> None:
            if isinstance(outcome, Committed):
                self._cluster.after(SWITCH_OFF_S, lambda: self._cluster.switch_off(machine))

        self._propose(MembershipChange("remove", name), removed)

    def _lead(self) -> None:
        name = self._rng.choice(self._cluster.names)
        self._propose(MembershipChange("lead", name), lambda _outcome: None)

    def _change_during_partition(self) -> None:
        """Cut the leader off from some nodes, and replace or remove a voter that still has its data.

        A leader that notices the partition may have to refuse. One that does not may lose its entry to the next leader.
        """
        cluster = self._cluster
        leader = cluster.leader()
        voters = [name for name, role in cluster.checker.members().items() if role == "voter"]
        if leader is None or len(voters) < VOTERS_MIN:
            return
        followers = [name for name in voters if name != leader]
        is_noticed = self._rng.random() < 0.5
        duration_s = self._rng.uniform(0.5, 1.5)
        for name in self._rng.sample(followers, self._rng.randint(1, len(followers))):
            for way in ((leader, name), (name, leader)):
                cluster.network.block(*way)
                cluster.after(duration_s, partial(cluster.network.unblock, *way))
            if is_noticed:
                cluster.network.break_connection(frozenset((leader, name)), notice_s=0.0)
        is_removal = len(voters) > VOTERS_MIN and self._rng.random() < 0.5
        change = MembershipChange("remove" if is_removal else "replace", self._rng.choice(followers))
        ask = partial(cluster.guarded(self._change_on_leader), cluster.process(leader), change, set(voters))
        cluster.after(0.0, lambda: cluster.in_node(leader, ask))  # after the leader has lost the connections
        self.count += 1

    def _change_on_leader(self, leader: Process, change: MembershipChange, voters: set[str]) -> None:
        """The leader refuses exactly if it reaches no majority of the voters that would remain."""
        core = leader.driver.core
        is_outdated = self._wiped is not None or set(core.members.log.current.voters) != voters
        if leader.is_over or is_outdated or leader.driver.changes.is_pending:
            return
        halted = {str(node.id) for node in core.halts.of_peers}
        reached = {leader.name, *self._cluster.network.transports[leader.name].current} - halted
        remaining = voters - {change.name}
        keeps_quorum = len(remaining & reached) > len(remaining - reached)
        try:
            leader.driver.changes.propose(change)
        except RefusedChange as refusal:
            if keeps_quorum:
                raise Violation(f"{change.kind} {change.name} is refused: {refusal}") from None
            self.refused_replacements += change.kind == "replace"
            return
        if not keeps_quorum:
            raise Violation(f"{change.kind} {change.name} loses the quorum: only {sorted(reached)} are reached")
        self._appended.append(core.engine.log[-1])

    def _wipe(self) -> None:
        """Lose a disk, if all other nodes know the cluster. Two lost disks at a time are more than Raft survives."""
        membership = self._cluster.checker.membership
        if membership is None or any(not member.data_dir_id for member in membership.members):
            return
        voters = membership.voters
        if len(voters) < VOTERS_MIN:
            return
        if len(voters) != len(membership.members) and self._rng.random() < 0.5:
            return
        name = self._rng.choice(voters)
        if not all(self._knows_its_past(other) for other in voters if other != name):
            return  # with one that never heard of the cluster it would found another, as new nodes do
        member = membership.member(name)
        assert member is not None
        self._cluster.wipe(name)
        self._wiped, self._lost_directory = name, member.data_dir_id
        self._cluster.after(self._rng.uniform(0.0, 0.5), lambda: self._cluster.start_again(name))

    def _knows_its_past(self, name: str) -> bool:
        process = self._cluster.machines[name].process
        return process is not None and process.driver.core.members.cluster_id != ""

    def _replace(self, name: str) -> None:
        membership = self._cluster.checker.membership
        member = membership.member(name) if membership is not None else None
        if member is None or (member.role == "voter" and member.data_dir_id not in ("", self._lost_directory)):
            self._wiped = None
        elif member.role == "voter":
            self._propose(MembershipChange("replace", name), lambda _outcome: None)
        else:
            self._bring_up_to_date(name)

    def _bring_up_to_date(self, name: str) -> None:
        """Give an emptied node the current members, as docs/reference/storage.md says."""
        cluster = self._cluster
        machine = cluster.machines[name]
        members = set(cluster.checker.members()) - {name}
        knows_voter = any(cluster.checker.members().get(other) == "voter" for other in machine.known)
        if machine.process is not None and not self._knows_its_past(name) and not knows_voter:
            machine.known = (*sorted(members), name)
            cluster.crash(name, power=False)
            cluster.start_again(name)

    # --- asking ---------------------------------------------------------------------------------------

    def _propose(self, change: MembershipChange, then: Callable[[Outcome], None]) -> None:
        """Ask a running voter."""
        cluster = self._cluster
        asked = [name for name in cluster.running() if cluster.checker.members().get(name) == "voter"]
        asked = [name for name in asked if name != self._wiped]
        if not asked:
            return
        self._is_busy = True
        self.count += 1
        process = cluster.process(self._rng.choice(asked))
        future: RaftFuture = RaftFuture()

        def ended(outcome: Outcome) -> None:
            cluster.note("change", change.kind, change.name, type(outcome).__name__)
            self._is_busy = False
            self._check(change, outcome)
            then(outcome)

        guarded = cluster.guarded(ended)
        future.add_done_callback(lambda done: guarded(done.result()))
        cluster.in_node(
            process.name, lambda: process.driver.dispatcher.change_members(change, future, TIMEOUT_S)
        )

        def fail() -> None:
            if not future.done():
                future.set_result(Unknown("the node died"))

        cluster.after(2 * TIMEOUT_S, fail)

    def _check(self, change: MembershipChange, outcome: Outcome) -> None:
        """A committed change is in the membership."""
        if not isinstance(outcome, Committed) or change.kind not in ("add", "remove"):
            return
        membership = self._cluster.checker.membership_at(outcome.index)
        if (membership.member(change.name) is not None) != (change.kind == "add"):
            raise Violation(f"{change.kind} {change.name} is called done at {outcome.index}, and is not")
