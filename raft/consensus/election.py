"""What PySyncObj's election needs from us: pre-vote, adaptive timeouts and guards (Raft §5.2).

PySyncObj runs the election timer, starts terms, grants and counts votes, and lets a leader without a majority
step down. It has no pre-vote (Raft thesis §9.6), so one broken link would depose leaders forever.
"""

from collections.abc import Callable
from math import inf

from raft.consensus.member_tracker import MemberTracker, by_name
from raft.consensus.outbox import Outbox
from raft.consensus.pysyncobj_adapter import CANDIDATE, FOLLOWER, LEADER, NEVER_S, Engine, Message, Node, now_s
from raft.consensus.timeouts import ELECTION_TIMEOUT_S, Timeouts

DEGRADED_TIMEOUTS = 3
"""Number of election timeouts for which leader and followers wait for each other in a degraded cluster.

This is long enough for a packet that is lost twice. In a healthy cluster, the other voters bridge such a gap.
"""


class Election:
    """Decides when PySyncObj may start an election, and which votes it sees."""

    def __init__(
        self,
        engine: Engine,
        members: MemberTracker,
        timeouts: Timeouts,
        outbox: Outbox,
        on_leader_changed: Callable[[], None],
    ) -> None:
        self.count = 0
        """Elections that this process has started."""
        self.is_degraded = False
        """Whether so many voters are missing that the leader needs all the rest. The leader tells its followers."""
        self.leader_contact_s = -inf
        self.last_leader: tuple[Node, int] | None = None
        """The sender and term of the last ``append_entries``, unless that node is known to have stepped down."""
        self.stands_aside = False
        """This node votes, but starts no election: its state differs from the majority's."""
        self._engine = engine
        self._members = members
        self._timeouts = timeouts
        self._outbox = outbox
        self._on_leader_changed = on_leader_changed
        self._ticked_s = now_s()
        self._was_paused = False
        """Whether this process did not run for a while. Received messages are then handled before timeouts."""
        self._announced_leader: Node | None = None
        self._hears_until_s = -inf
        self._disk_allowance_s = 0.0
        self._pre_vote_term = 0
        self._pre_votes: set[str] = set()
        self._votes: set[str] = set()
        self._skips_pre_vote = False
        self._is_transfer = False

    # --- timeouts ----------------------------------------------------------------------------------

    def timeout_s(self, leader: Node | None = None) -> float:
        """Return the minimum election timeout of this leader's followers; without one, the farthest voter counts."""
        return self._timeouts.election_timeout_s(self._members.voters if leader is None else (leader,))

    def current_timeout_s(self) -> float:
        """Return how long this node waits for its leader at least."""
        leader = self._engine.leader
        if self.is_degraded and leader is not None:
            return DEGRADED_TIMEOUTS * self.timeout_s(leader)
        return self.timeout_s(leader)

    def hears_leader(self) -> bool:
        """Return whether this node leads, or heard a leader within the minimum election timeout."""
        return self._engine.role == LEADER or now_s() < self._hears_until_s

    def note_leader_contact(self) -> None:
        self.leader_contact_s = now_s()
        self._hears_until_s = self.leader_contact_s + self.current_timeout_s()

    def before_tick(self) -> None:
        """Notice a pause of this process, but never twice in a row, and set a leader's timeout."""
        now = now_s()
        gap_s = now - self._ticked_s
        self._ticked_s = now
        self._was_paused = gap_s > ELECTION_TIMEOUT_S / 2 and not self._was_paused
        self.allow_for_disk()
        if self._engine.role == LEADER:
            self._adapt_leader_timeout()

    def allow_for_disk(self) -> None:
        """Extend the running timers if this node's disk has slowed down, because the leader's probably has, too."""
        allowance_s = self._timeouts.own_disk_allowance_s
        growth_s = allowance_s - self._disk_allowance_s
        self._disk_allowance_s = allowance_s
        if growth_s > 0:
            self._engine.election_deadline_s += growth_s
            self._hears_until_s += growth_s

    def _adapt_leader_timeout(self) -> None:
        """Tell PySyncObj how long this leader may be without a majority.

        The library has one timeout for all voters, but each may be silent for a time that suits its distance.
        So it gets the time from the last reply of a majority to the moment at which no majority is left.
        """
        members = self._members
        now = now_s()
        needed = members.other_voters_needed
        if needed == 0 or self._was_paused:
            self._engine.set_leader_timeout(NEVER_S)
            return
        heard = 0
        voters = []
        for node in members.voters:
            replied_s = self._engine.last_reply_s[node]
            timeout_s = self._timeouts.election_timeout_s((node,))
            if now - replied_s < timeout_s:
                heard += 1
            voters.append((node, replied_s, timeout_s))
        if heard >= needed:
            # A bare majority: one more silent voter would end this leadership.
            self.is_degraded = heard == needed and heard < len(voters)
        replies_s = []
        deadlines_s = []
        for node, replied_s, timeout_s in voters:
            factor = DEGRADED_TIMEOUTS if self.is_degraded and node in members.connected else 2
            replies_s.append(replied_s)
            deadlines_s.append(replied_s + factor * timeout_s)
        majority_replied_s = sorted(replies_s)[-needed]
        majority_lost_s = sorted(deadlines_s)[-needed]
        self._engine.set_leader_timeout(majority_lost_s - majority_replied_s)

    # --- change of leader --------------------------------------------------------------------------

    def observe_term(self, node: Node, term: int) -> None:
        """Guard: PySyncObj ignores a later term in a reply, so an old leader never learns of the new one.

        Replicas cannot raise the term. Learners can: one that voted before it was removed may have a later
        term, and would reject this leader forever.
        """
        if term <= self._engine.term:
            return
        member = self._members.log.current.member(str(node.id))
        if member is not None and member.role != "replica":
            self.adopt_term(term)

    def adopt_term(self, term: int) -> None:
        """Become a follower without a leader in this later term."""
        self._engine.set_term(term, None)
        self.step_down()

    def step_down(self) -> None:
        """Become a follower without a leader."""
        self._engine.leader = None
        self._engine.role = FOLLOWER
        self._pre_vote_term = 0
        self.announce_leader()

    def announce_leader(self) -> None:
        """Guard: PySyncObj does not report every change of leader, nor restart a former leader's election timer."""
        engine = self._engine
        if engine.leader is not self._announced_leader and engine.role != CANDIDATE:
            if self._announced_leader is engine.own:
                engine.reset_election_timer()
            self._announced_leader = engine.leader
            self._on_leader_changed()

    def on_timeout_now(self, node: Node, message: Message) -> None:
        """Start an election at once: the leader transfers its leadership (Raft thesis §3.10)."""
        is_from_leader = node is self._engine.leader and message["term"] == self._engine.term
        if is_from_leader and self._members.may_start_election() and not self.stands_aside:
            self.start(transfer=True)

    # --- pre-vote ----------------------------------------------------------------------------------

    def may_become_candidate(self) -> bool:
        """Return whether PySyncObj may start a term after its election timeout; otherwise start a pre-vote."""
        members = self._members
        is_only_voter = members.is_voter and not members.voters
        if self._skips_pre_vote or (is_only_voter and members.may_start_election()):
            self.count += 1
            self._pre_vote_term = 0
            self._votes = set()
            return True
        if not self._was_paused:
            self._follow_nobody()
            if members.may_start_election() and not self.stands_aside:
                self._start_pre_vote()
        return False

    def _follow_nobody(self) -> None:
        """No leader was heard in time: wait another election timeout."""
        self._engine.role = FOLLOWER
        if not self.hears_leader():
            self._engine.leader = None
        self._engine.reset_election_timer()

    def _start_pre_vote(self) -> None:
        """Ask the voters whether they would vote for this node in the next term, without starting that term."""
        engine = self._engine
        self._pre_vote_term = engine.term + 1
        self._pre_votes = set()
        request = {
            "type": "pre_vote",
            "term": self._pre_vote_term,
            "last_log_index": engine.last_index,
            "last_log_term": engine.last_term,
        }
        for node in by_name(self._members.voters):
            self._outbox.send(node, request | self._members.vote_conditions(node))

    def on_pre_vote(self, node: Node, message: Message) -> None:
        """Answer whether this node would vote for the candidate.

        If both ask at the same time, the one whose name sorts first continues. Otherwise each would vote for
        itself, which happens often if a round trip takes long.
        """
        engine = self._engine
        if (node, engine.term) == self.last_leader:
            # It leads no more, so its long messages, such as those of a repair, must not hold up the election.
            self.last_leader = None
        # The candidate's log must be at least as new as this one: a later last term, or the same term and no fewer
        # entries. So the winner has all committed entries (Raft §5.4.1).
        granted = (
            self._members.may_be_voter(node)
            and message["term"] > engine.term
            and not self.hears_leader()
            and (message["last_log_term"], message["last_log_index"]) >= (engine.last_term, engine.last_index)
            and self._members.may_vote(message)
        )
        if granted and str(node.id) < str(engine.own.id):
            self._pre_vote_term = 0
        reply = {"type": "pre_vote_reply", "term": engine.term, "asked": message["term"], "granted": granted}
        self._outbox.send(node, reply)

    def on_pre_vote_reply(self, node: Node, message: Message) -> None:
        """Start the election once a majority would vote for this node."""
        engine = self._engine
        members = self._members
        self.observe_term(node, message["term"])
        is_awaited = engine.role == FOLLOWER and self._pre_vote_term == message["asked"] == engine.term + 1
        if not (is_awaited and message["granted"] and node in members.voters):
            return
        self._pre_votes.add(node.id)
        if len(self._pre_votes) >= members.other_voters_needed and not self.hears_leader():
            self.start()

    def start(self, *, transfer: bool = False) -> None:
        """Let PySyncObj become a candidate now.

        In a leadership transfer (``transfer``), followers vote even though they still hear from the leader.
        """
        self._skips_pre_vote = True
        self._is_transfer = transfer
        self._engine.election_deadline_s = -inf
        try:
            self._engine.tick()
        finally:
            self._skips_pre_vote = self._is_transfer = False

    # --- votes -------------------------------------------------------------------------------------

    def send_request_vote(self, node: Node, message: Message) -> bool:
        """Send PySyncObj's request, with the fields that ``on_request_vote`` needs."""
        message.update(self._members.vote_conditions(node), transfer=self._is_transfer)
        return self._outbox.send(node, message)

    def on_request_vote(self, node: Node, message: Message) -> None:
        """Guard: PySyncObj votes for any node, while it hears a leader, and after it has lost its data directory."""
        is_needed = message.get("transfer") or not self.hears_leader()
        if is_needed and self._members.may_be_voter(node) and self._members.may_vote(message):
            self._engine.receive(node, message)

    def on_response_vote(self, node: Node, message: Message) -> None:
        """Guard: PySyncObj counts messages instead of voters, so a repeated vote elects a leader."""
        if message["term"] == self._engine.term and node in self._members.voters and node.id not in self._votes:
            self._votes.add(node.id)
            self._engine.receive(node, message)
