"""Checks of a simulated cluster, during the run and at its end."""

import zlib
from collections import Counter
from collections.abc import Callable

from node.cluster.cluster import Machine
from node.state import joined_writes
from node.state.changes.audit_log import find_entry
from node.state.model.command import BadCommand, RequestId, decode
from node.state.snapshot import digest
from node.state.state import Accepted, State
from node.zone.dnssec.keys import Keyring
from node.zone.zone import digest_with
from raft.membership import MEMBERSHIP, Membership, decode_membership, encode_membership
from raft.proposal import Committed, NotCommitted, Outcome
from tests.sim.records import index_of_value


class Violation(AssertionError):
    """A rule was broken."""


class ClusterChecker:
    """What all nodes and clients have observed."""

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}
        """Process that led, by term."""
        self.commands: dict[int, bytes] = {}
        """Applied command by index, the same everywhere."""
        self.digests: dict[int, str] = {0: digest(State())}
        """Digest of the state after an index, the same everywhere."""
        self.results: dict[int, object] = {}
        """What applying the entry gave, the same everywhere."""
        self.acknowledged_index = 0
        """Highest index of which any client was describe that it is committed."""
        self.tries: Counter[bytes] = Counter()
        """How often a command was proposed and not refused."""
        self.places: Counter[bytes] = Counter()
        """How often a command stands in the log."""
        self._counted: set[int] = set()
        self.effects: dict[tuple[str, int | str], int] = {}
        """Index at which the entry with a request ID changed something."""
        self.repetitions = 0
        self.joined = Counter[str]()
        """Writes in joined entries: ``accepted``, ``refused`` and ``repeated``, and those with a ``shared serial``."""
        self.memberships: dict[int, Membership] = {}
        """Applied membership by index."""
        self.allows_divergence = False
        """Set by tests that damage a state on purpose."""

    def leads(self, process: str, term: int) -> None:
        """A term has at most one leader."""
        if self.leaders.setdefault(term, process) != process:
            raise Violation(f"{self.leaders[term]} and {process} both lead in term {term}")

    # --- what nodes apply -----------------------------------------------------------------------------

    def applied(self, node: str, index: int, command: bytes, after: State, result: object) -> None:
        """All nodes apply the same commands at the same indexes with the same results."""
        if self.commands.setdefault(index, command) != command:
            raise Violation(
                f"{node} applies {describe(command)} at {index}, where {describe(self.commands[index])} was applied"
            )
        if self.allows_divergence:
            return
        after_digest = digest(after)
        if self.digests.setdefault(index, after_digest) != after_digest:
            raise Violation(f"the state of {node} after {index} differs from that of others")
        if self.results.setdefault(index, result) != result:
            raise Violation(f"{index} gives {result} on {node}, and {self.results[index]} on others")

    def counted(self, index: int, command: bytes, before: State, after: State) -> None:
        """A command is in the log at most once for each proposal that was not refused."""
        if index not in self._counted:
            self._counted.add(index)
            self.places[command] += 1
            self._check_count(command)
            self._note_effect(index, command, before, after)

    def _note_effect(self, index: int, command: bytes, before: State, after: State) -> None:
        """A request ID takes effect once."""
        if parts := joined_writes.split(command):
            self._note_joined(index, parts, after)
            return
        request_id = request_id_of(command)
        if request_id is None:
            return
        self.repetitions += self.places[command] > 1
        if after.zones is not before.zones and self.effects.setdefault(request_id, index) != index:
            raise Violation(f"{request_id} has its effect at {self.effects[request_id]} and at {index}")

    def _note_joined(self, index: int, parts: list[bytes], after: State) -> None:
        """Each write has an index that no other entry has, and an audit entry there exactly if it changed something."""
        results = self.results[index]
        assert isinstance(results, tuple), results
        for own_index, (part, result) in enumerate(zip(parts, results, strict=True), index + 1 - len(parts)):
            if own_index < index and own_index in self.commands:
                raise Violation(f"{describe(part)} has the index {own_index} of another entry")
            is_first = result.index == own_index
            is_accepted = isinstance(result, Accepted)
            self.joined["repeated" if not is_first else "accepted" if is_accepted else "refused"] += 1
            audited = find_entry(after.audit, own_index)
            if (audited is not None) != (is_first and is_accepted and result.changed):
                raise Violation(f"{describe(part)} gave {result}, and has the audit entry {audited}")
            request_id = request_id_of(part)
            if audited and request_id and self.effects.setdefault(request_id, own_index) != own_index:
                raise Violation(f"{request_id} has its effect at {self.effects[request_id]} and at {own_index}")
        deltas = (delta for zone in after.zones.values() for delta in zone.history)
        self.joined["shared serial"] += sum(
            delta.shares_serial and delta.index > index - len(parts) for delta in deltas
        )

    def _check_count(self, command: bytes) -> None:
        if self.places[command] > self.tries[command]:
            raise Violation(
                f"{describe(command)} is applied {self.places[command]} times, "
                f"of {self.tries[command]} tries not refused"
            )

    # --- who belongs to the cluster -------------------------------------------------------------------

    @property
    def membership(self) -> Membership | None:
        """The newest membership that any node has applied."""
        return self.memberships[max(self.memberships)] if self.memberships else None

    def membership_at(self, index: int) -> Membership:
        return self.memberships[max(each for each in self.memberships if each <= index)]

    def members(self) -> dict[str, str]:
        """Roles by name."""
        membership = self.membership
        return {} if membership is None else {member.name: member.role for member in membership.members}

    def members_changed(self, index: int, membership: Membership) -> None:
        """At most one voter changes at a time (Raft thesis, section 4.1)."""
        if index in self.memberships:
            return
        before = [each for each in self.memberships if each < index]
        if before and len({*self.memberships[max(before)].voters} ^ {*membership.voters}) > 1:
            raise Violation(f"at {index} more than one voter changes: {membership.voters}")
        self.memberships[index] = membership

    def check_voters(self, node: str, state: State) -> None:
        """The voters of elections and of health decisions are the same."""
        before = [each for each in self.memberships if each <= state.index]
        election_voters = sorted(self.memberships[max(before)].voters) if before else []
        voters = sorted(member.name for member in state.members)
        if election_voters != voters:
            raise Violation(f"at {state.index} {election_voters} elect and on {node} {voters} vote on health")

    # --- what clients are describe ------------------------------------------------------------------------

    def proposal_sent(self, command: bytes) -> None:
        self.tries[command] += 1

    def proposal_ended(self, command: bytes, outcome: Outcome) -> None:
        """Check that the reported outcome of a proposal matches what the nodes have applied."""
        if isinstance(outcome, Committed):
            if self.commands.get(outcome.index) != command:
                raise Violation(
                    f"{describe(command)} is called committed at {outcome.index}, where it is not applied"
                )
            if not self.allows_divergence and outcome.result != self.results[outcome.index]:
                raise Violation(f"{describe(command)} gave {outcome.result}, not {self.results[outcome.index]}")
            self.acknowledged_index = max(self.acknowledged_index, outcome.index)
        elif isinstance(outcome, NotCommitted):
            self.tries[command] -= 1
            self._check_count(command)

    def check_caught_up(self, node: str, applied_index: int, state: State) -> None:
        """A node that has caught up has every acknowledged write."""
        if applied_index < self.acknowledged_index:
            raise Violation(
                f"{node} has applied {applied_index}, but {self.acknowledged_index} is acknowledged"
            )
        last = max(index for index in self.digests if index <= applied_index)
        if self.digests[last] != digest(state):
            raise Violation(f"the state of {node} at {applied_index} differs from that of others")


def request_id_of(command: bytes) -> tuple[str, int | str] | None:
    try:
        request_id: RequestId | None = decode(command).request_id
    except BadCommand:
        return None
    return None if request_id is None else (request_id.client, request_id.key)


class CheckedMachine(Machine):
    """The state machine of a real node, compared with those of other nodes."""

    def __init__(
        self, checker: ClusterChecker, node: str, on_restore: Callable[[], None], keyring: Keyring
    ) -> None:
        super().__init__(lambda _changed: None, keyring=keyring)
        self._checker = checker
        self._on_restore = on_restore
        self._node = node

    def apply(self, index: int, command: bytes) -> object:
        before = self.state
        if index <= before.index:
            raise Violation(f"{self._node} applies {index} after {before.index}")
        result = super().apply(index, command)
        if self.skipped is not None and not self._checker.allows_divergence:
            raise Violation(f"{self._node} cannot apply {describe(command)} at {index}")
        self._checker.applied(self._node, index, command, self.state, result)
        self._checker.counted(index, command, before, self.state)
        self._checker.check_voters(self._node, self.state)
        return result

    def change_members(self, index: int, membership: Membership) -> object:
        before = self.state
        if index <= before.index:
            raise Violation(f"{self._node} applies {index} after {before.index}")
        result = super().change_members(index, membership)
        self._checker.applied(self._node, index, encode_membership(membership), self.state, result)
        self._checker.members_changed(index, membership)
        self._checker.check_voters(self._node, self.state)
        return result

    def install(self, prepared: State) -> None:
        super().install(prepared)
        is_known = self._checker.digests.get(self.state.index) == digest(self.state)
        if not is_known and not self._checker.allows_divergence:
            raise Violation(f"{self._node} restores a state after {self.state.index} that no node had")
        for zone in self.state.zones.values():
            if zone.digest != digest_with(0, zone.iter_rrsets()):
                raise Violation(f"{self._node} restores other records after {self.state.index}")
        self._checker.check_voters(self._node, self.state)
        self._on_restore()


def describe(command: bytes) -> str:
    if command[:1] == MEMBERSHIP:
        return f"the members {decode_membership(command).voters}"
    try:
        entry = decode(command)
    except BadCommand:
        return repr(command[:40])
    return f"{type(entry.command).__name__} ({entry.reason or entry.at_ms}) {zlib.crc32(command):08x}"


class ValueIndexes:
    """Checks that each value of a key is always seen with the same log index."""

    def __init__(self) -> None:
        self._indexes: dict[tuple[str, str], int] = {}

    def seen(self, state: State, key: str, value: str | None) -> int:
        """Return the index of the value at the key; 0 for none."""
        index = index_of_value(state, key)
        if value is None:
            return 0
        if self._indexes.setdefault((key, value), index) != index:
            raise Violation(f"{value} at {key} has the indexes {self._indexes[key, value]} and {index}")
        return index
