"""Leader election and pre-vote (Raft §5.2).

Corrections of PySyncObj, each with the failure without it:

- A pre-vote comes before a new term (Raft thesis §9.6). Otherwise one broken link deposes leaders forever.
- Followers that hear a leader ignore candidates, for the same reason.
- Votes count once per voter and term. Otherwise a repeated or late reply elects a leader.
- An outdated message is answered with the term. Otherwise an old leader never learns of the new one.
- A leader without a majority steps down after an election timeout. Otherwise it calls itself leader for 30
s.
"""

from collections.abc import Callable
from typing import Any

from raft.pysyncobj_adapter import CANDIDATE, FOLLOWER, LEADER, Node, now_s, random_timeout_s
from raft.timeouts import Timeouts

Message = dict[str, Any]

DEGRADED_TIMEOUTS = 3
"""Election timeouts that leader and followers wait for each other in a degraded cluster. That covers a packet which is
lost twice; otherwise the other voters cover it."""


class Election(Timeouts):
    """The part of the core that elects the leader."""

    become_leader: Callable[[], None]
    """See ``core``."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self.elections = 0
        self.is_degraded = False
        """The leader misses voters, and needs all others for a majority. It tells its followers."""
        self._pre_vote_term = 0
        self._pre_votes: set[str] = set()
        self._votes: set[str] = set()
        self.leader_contact_s = float("-inf")
        self._hears_until_s = float("-inf")
        super().__init__(*arguments, **keywords)

    @property
    def majority(self) -> int:
        """Number of voters needed for a majority."""
        return (len(self.voters) + self.is_voter) // 2 + 1

    def hears_leader(self) -> bool:
        """Return whether this node leads, or heard a leader within the minimum election timeout."""
        return self.role == LEADER or now_s() < self._hears_until_s

    def follow_leader(self, node: Node, term: int) -> None:
        """Follow the leader of a term that is not older than ours."""
        if term > self.term:
            self.set_term(term, None)
        if self.leader is not node or self.role != FOLLOWER:
            self.leader = node
            self.set_role(FOLLOWER)
            self.leader_changed()
        self.leader_contact_s = now_s()
        self._hears_until_s = self.leader_contact_s + self._patience_s()
        self.reset_election_timer()

    def reset_election_timer(self) -> None:
        """Wait for another election timeout."""
        self.election_deadline_s = now_s() + random_timeout_s(self._patience_s())

    def _patience_s(self) -> float:
        is_longer = self.is_degraded and self.leader is not None
        return self.election_timeout_s(self.leader) * (DEGRADED_TIMEOUTS if is_longer else 1)

    def observe_term(self, node: Node, term: int) -> None:
        """Become follower if a voter or learner has a later term. Replicas cannot raise the term.

        A learner that voted before it was removed may have a later term, and would reject this leader
        forever.
        """
        member = self.membership_log.current.member(str(node.id))
        if term > self.term and member is not None and member.role != "replica":
            self.set_term(term, None)
            self.step_down()

    def step_down(self) -> None:
        """Stop leading or being a candidate, and wait for a leader."""
        was_active = self.role != FOLLOWER or self.leader is not None
        self.leader = None
        if self.role == LEADER:
            self.reset_election_timer()
        self.set_role(FOLLOWER)
        if was_active:
            self.leader_changed()

    def leader_changed(self) -> None:
        """See ``core``."""

    # --- starting an election ----------------------------------------------------------------------

    def run_elections(self) -> None:
        """Start an election if no leader was heard in time; step down if no majority was."""
        if self.role == LEADER:
            self._check_majority()
        elif self.election_deadline_s < now_s():
            if not self.may_start_election():
                self._follow_nobody()
            elif self.majority == 1 and self.is_voter:
                self.start_election()
            else:
                self._start_pre_vote()

    def _check_majority(self) -> None:
        now = now_s()
        silences = {
            node: (now - self.last_reply_s.get(node, 0.0)) / self.election_timeout_s(node)
            for node in self.voters
        }
        needed, heard = self.majority - self.is_voter, sum([each < 1 for each in silences.values()])
        if heard >= needed:
            self.is_degraded = heard == needed < len(silences)
            return
        longer = self.connected if self.is_degraded else set()
        if sum(each < (DEGRADED_TIMEOUTS if node in longer else 2) for node, each in silences.items()) < needed:
            self.step_down()

    def _start_pre_vote(self) -> None:
        """Ask the voters whether they would vote for this node in the next term, without starting that term."""
        self._follow_nobody()
        self._pre_vote_term = self.term + 1
        self._pre_votes = set()
        self._send_to_voters({"type": "pre_vote", "term": self._pre_vote_term, **self._last_entry()})

    def _follow_nobody(self) -> None:
        """No leader was heard in time: wait another election timeout."""
        if self.role == CANDIDATE:
            self.set_role(FOLLOWER)
        if self.leader is not None and not self.hears_leader():
            self.step_down()
        self.reset_election_timer()

    def start_election(self, *, transfer: bool = False) -> None:
        """Start a new term as a candidate. In a leadership transfer, followers vote although they hear the leader."""
        self.elections += 1
        self._pre_vote_term = 0
        self.leader = None
        self.reset_election_timer()
        self.set_role(CANDIDATE)
        self.set_term(self.term + 1, self.selfNode.id)
        self._votes = set()
        message = {"type": "request_vote", "term": self.term, "transfer": transfer, **self._last_entry()}
        self._send_to_voters(message)
        self._count_votes()

    def _last_entry(self) -> Message:
        return {"last_index": self.last_index, "last_term": self.last_term}

    def _send_to_voters(self, message: Message) -> None:
        for node in sorted(self.voters, key=lambda each: str(each.id)):
            self.transport.send(node, {**message, **self.vote_conditions(node)})

    def may_be_voter(self, node: Node) -> bool:
        """Return whether the node may ask for votes: it may have become a voter without this log saying so yet."""
        return node in self.voters or (node in self.learners and getattr(node, "role", "voter") == "voter")

    def _count_votes(self) -> None:
        if self.role == CANDIDATE and len(self._votes) + self.is_voter >= self.majority:
            self.become_leader()

    # --- messages ----------------------------------------------------------------------------------

    def on_pre_vote(self, node: Node, message: Message) -> None:
        """Answer whether this node would vote for the candidate.

        If both ask at the same time, the one whose name sorts first continues. Otherwise each would vote for
        itself, which happens often if a round trip takes long.
        """
        granted = (
            self.may_be_voter(node)
            and message["term"] > self.term
            and not self.hears_leader()
            and self._is_up_to_date(message)
            and self.may_vote(message)
        )
        if granted and str(node.id) < str(self.selfNode.id):
            self._pre_vote_term = 0
        reply = {"type": "pre_vote_reply", "term": self.term, "asked": message["term"], "granted": granted}
        self.transport.send(node, reply)

    def on_pre_vote_reply(self, node: Node, message: Message) -> None:
        """Start the election once a majority would vote for this node."""
        self.observe_term(node, message["term"])
        wanted = self._pre_vote_term == message["asked"] == self.term + 1
        if not (wanted and message["granted"] is True and node in self.voters and self.role == FOLLOWER):
            return
        self._pre_votes.add(node.id)
        if len(self._pre_votes) + self.is_voter >= self.majority and not self.hears_leader():
            self.start_election()

    def on_request_vote(self, node: Node, message: Message) -> None:
        """Vote once per term, for a voter whose log is not behind ours."""
        if not self.may_be_voter(node) or (self.hears_leader() and not message.get("transfer")):
            return
        if message["term"] > self.term:
            self.set_term(message["term"], None)
            self.step_down()
        granted = (
            message["term"] == self.term
            and self.role == FOLLOWER
            and self.voted_for in (None, node.id)
            and self._is_up_to_date(message)
            and self.may_vote(message)
        )
        if granted:
            self.set_term(self.term, node.id)
            self.reset_election_timer()
        self.transport.send(node, {"type": "vote_reply", "term": self.term, "granted": granted})

    def on_vote_reply(self, node: Node, message: Message) -> None:
        """Count a vote of this term, once per voter."""
        self.observe_term(node, message["term"])
        if message["term"] == self.term and message["granted"] is True and node in self.voters:
            self._votes.add(node.id)
            self._count_votes()

    def _is_up_to_date(self, message: Message) -> bool:
        return (message["last_term"], message["last_index"]) >= (self.last_term, self.last_index)
