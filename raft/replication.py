"""AppendEntries to followers, commit index (Raft §5.3).

Corrections of PySyncObj:

- Replies have a term, and only those of this term's followers count. Otherwise a late reply commits entries
that a follower does not have.
- A follower skips entries that it already has. PySyncObj truncates the log at every message, and so loses
acknowledged entries.
- A follower answers a conflict with the start of the conflicting term. PySyncObj goes back one entry per
heartbeat.
- The commit index never exceeds the index that is known to match.
- An attempt to change a committed entry ends the process.
- Entries in flight to a follower are limited. PySyncObj sends everything at once.
- Entries are never split, and followers are served in the order of their names.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final, NoReturn

from raft.election import Election, Message
from raft.errors import EXIT_DISK_FAULT, RaftError
from raft.frames import require_integers
from raft.pysyncobj_adapter import LEADER, Node, now_s

APPEND_BYTES_MAX: Final = 128 * 1024
"""Maximum size of the entries in one message; a single entry may be larger. A link of 10 Mbit/s needs 0.1 s for it,
and a follower hears nothing else meanwhile."""
APPEND_ENTRIES_MAX: Final = 4096
INFLIGHT_BYTES_MAX: Final = 2 * 1024 * 1024
"""Maximum size of unacknowledged entries for one follower; a single message may be larger."""


class Replication(Election):
    """The part of the core that replicates the log."""

    on_snapshot_chunk: Callable[[Node, Message], None]
    """Receives a part of the leader's snapshot; see ``core``."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self.round = 0
        """Number of the latest round of messages to the followers; their replies repeat it."""
        self.acknowledged_rounds: dict[str, int] = {}
        self._rejected_round: dict[str, int] = {}
        """Latest round when a follower's next index was decreased, by follower."""
        self.leader_commit_index = 0
        self.durable_index = 0
        """Last entry on this leader's own disk; see ``core``."""
        self.snapshot_sender: Any = None
        self._inflight: dict[Node, deque[tuple[int, int]]] = {}
        """Last index and size of each unacknowledged message."""
        super().__init__(*arguments, **keywords)

    # --- follower -------------------------------------------------------------------------------

    def on_append_entries(self, node: Node, message: Message) -> None:
        """Append entries of a leader whose term is not older than ours."""
        if message["term"] < self.term or not self.may_be_voter(node):
            self._send_term(node)
            return
        if self.role == LEADER and message["term"] == self.term:
            self.fail(f"two leaders, {self.selfNode.id} and {node.id}, lead in term {self.term}")
        self.is_degraded = "degraded" in message
        self.follow_leader(node, message["term"])
        if "prevLogIdx" not in message:
            self.on_snapshot_chunk(node, message)
            return
        self.leader_commit_index = max(self.leader_commit_index, message["commit_index"])
        matched = self._matching_index(message)
        if matched is None:
            self._reply(node, message, matched=None, hint=self._conflict_index(message["prevLogIdx"]))
            return
        last = self._append_new_entries(message["entries"], matched)
        self.advance_commit(min(message["commit_index"], last))
        if "no_reply" not in message:
            self._reply(node, message, matched=last, hint=last + 1)

    def _matching_index(self, message: Message) -> int | None:
        """Return the last index before the entries if the log matches the leader's there, else None."""
        previous = message["prevLogIdx"]
        if previous < self.base_index:
            return self.base_index  # compacted entries are committed, so they match
        return previous if self.term_at(previous) == message["prevLogTerm"] else None

    def _conflict_index(self, previous: int) -> int:
        """Return where the leader should continue: the start of the conflicting term."""
        if previous > self.last_index:
            return self.last_index + 1
        conflicting = self.term_at(previous)
        while previous > self.commit_index + 1 and self.term_at(previous - 1) == conflicting:
            previous -= 1
        return max(previous, self.base_index + 1)

    def _append_new_entries(self, entries: list[tuple[bytes, int, int]], matched: int) -> int:
        """Append new entries and replace conflicting ones; return the last matching index."""
        last = matched
        for command, index, term in entries:
            if index <= matched:
                continue
            if index != last + 1:
                raise ValueError(f"entry {index} does not follow {last}")
            known = self.term_at(index)
            if known != term:
                if known is not None:
                    self._truncate(index)
                is_membership = self.note_entry(index, command)
                self.log.add(command, index, term)
                if is_membership:
                    self.reconfigure()
            last = index
        return last

    def _truncate(self, index: int) -> None:
        if index <= self.commit_index:
            self.fail(f"the leader contradicts entry {index}, which is committed here")
        self.log.deleteEntriesFrom(index - self.base_index)
        if self.membership_log.truncate(index):
            self.reconfigure()
        self.entries_truncated(index)

    def entries_truncated(self, index: int) -> None:
        """See ``core``."""

    def on_part_received(self, node: Node, _message: Message) -> None:
        """A part of a long message is a sign of life, so a large entry over a slow link causes no election."""
        self.last_reply_s[node] = now_s()
        if node is self.leader:
            self.follow_leader(node, self.term)
            self._send_term(node)

    def _send_term(self, node: Node) -> None:
        """Reply to a leader with our term only. It acknowledges no round, or a later term could count it."""
        self._reply(node, {"round": 0}, matched=None, hint=self.last_index + 1)

    def _reply(self, node: Node, message: Message, *, matched: int | None, hint: int) -> None:
        reply = {"type": "append_reply", "term": self.term, "round": message["round"]}
        self.transport.send(node, {**reply, "matched": matched, "next": hint})

    # --- leader ---------------------------------------------------------------------------------

    def on_append_reply(self, node: Node, message: Message) -> None:
        """Update the follower's match index and next index."""
        self.observe_term(node, message["term"])
        if self.role != LEADER or message["term"] != self.term or node not in self.next_index:
            return
        require_integers(message["round"], message["next"], message["matched"] or 0)
        self.last_reply_s[node] = now_s()
        if message["round"] <= self.round:
            self.acknowledged_rounds[node.id] = max(message["round"], self.acknowledged_rounds.get(node.id, 0))
        matched = message["matched"]
        if matched is None:
            self._on_rejection(node, message)
        elif matched <= self.last_index:
            self.match_index[node] = max(self.match_index[node], matched)
            self.next_index[node] = max(self.next_index[node], self.match_index[node] + 1)
            if self.snapshot_sender is not None:
                self.snapshot_sender.note_match(node, matched)

    def _on_rejection(self, node: Node, message: Message) -> None:
        """Go back once for all messages sent so far: the follower will reject each of them."""
        if message["round"] > self._rejected_round.get(node.id, 0):
            self._rejected_round[node.id] = self.round
            self.decrease_next_index(node, message["next"])

    def decrease_next_index(self, node: Node, hint: int) -> None:
        """Continue from where the follower's log ends or conflicts."""
        self._inflight.pop(node, None)
        lowest = self.match_index[node] + 1
        self.next_index[node] = max(lowest, min(hint, self.last_index + 1, self.next_index[node]))
        self.append_due_s = 0.0

    def commit_by_majority(self) -> None:
        """Commit the entries that a majority has, if the last one is of this term (Raft §5.4.2)."""
        own = [self.durable_index] if self.is_voter else []
        held = sorted([*own, *(self.match_index.get(node, 0) for node in self.voters)], reverse=True)
        index = held[self.majority - 1]
        if index > self.commit_index and self.term_at(index) == self.term:
            self.advance_commit(index)
        self.leader_commit_index = self.commit_index

    def advance_commit(self, index: int) -> None:
        """Raise the commit index; it never decreases."""
        if index > self.commit_index:
            self.commit_index = index
            self.log.setRaftCommitIndex(index)

    def fail(self, what: str) -> NoReturn:
        """Raise ``RaftError``: if this node continued, nodes would differ."""
        raise RaftError(
            f"The replicated log of {self.selfNode.id} is broken: {what}. Stop this node, keep its data directory "
            "for a bug report, and let the node join again under another name.",
            exit_code=EXIT_DISK_FAULT,
        )

    def send_entries(self, *, wants_reply: bool = True) -> None:
        """Send every follower its missing entries, or a heartbeat; without ``wants_reply`` only the commit index."""
        if wants_reply:
            self.append_due_s = now_s() + self.heartbeat_s
        for node in sorted(self.voters | self.learners, key=lambda each: str(each.id)):
            if node not in self.connected:
                continue
            if wants_reply:
                self._send_to(node)
            elif self.next_index[node] > self.base_index:
                self.transport.send(node, self._message(self.next_index[node] - 1, []) | {"no_reply": True})

    def can_send_to(self, node: Node) -> bool:
        """Return whether the follower lacks entries, or a snapshot, and can receive them now."""
        if self.next_index[node] > self.base_index:
            return self.next_index[node] <= self.last_index and self._has_window(node)
        return self.snapshot_sender is not None and bool(self.snapshot_sender.can_send(node))

    def reset_progress(self, node: Node) -> None:
        """Messages in flight to this node are lost, or will be repeated."""
        self._inflight.pop(node, None)
        if self.snapshot_sender is not None:
            self.snapshot_sender.stop(node)

    def reset_all_progress(self) -> None:
        """Start or end of a leader term: no message of the next one is in flight."""
        for node in self.voters | self.learners:
            self.reset_progress(node)

    # --- entries --------------------------------------------------------------------------------------

    def _send_to(self, node: Node) -> None:
        if self.next_index[node] <= self.base_index:
            self._send_chunks(node)
            return
        sent = self._send_batch(node) if self._has_window(node) else False
        if not sent:
            self.transport.send(node, self._message(self.next_index[node] - 1, []))
        while sent and self.next_index[node] <= self.last_index and self._has_window(node):
            sent = self._send_batch(node)

    def _send_batch(self, node: Node) -> bool:
        """Send the next entries; False if there are none or the connection is lost."""
        first = self.next_index[node]
        entries = self._batch(first)
        if not entries or not self.transport.send(node, self._message(first - 1, entries)):
            return False
        last = first + len(entries) - 1
        self.next_index[node] = last + 1
        size = sum(len(command) for command, _, _ in entries)
        self._inflight.setdefault(node, deque()).append((last, size))
        return True

    def _batch(self, first: int) -> list[tuple[bytes, int, int]]:
        begin = first - self.base_index
        found = self.log[begin : begin + APPEND_ENTRIES_MAX]
        size = 0
        for count, (command, _, _) in enumerate(found):
            size += len(command)
            if size > APPEND_BYTES_MAX and count:
                return list(found[:count])
        return list(found)

    def _message(self, previous: int, entries: list[tuple[bytes, int, int]]) -> Message:
        return {
            "type": "append_entries",
            "term": self.term,
            "commit_index": self.commit_index,
            "entries": entries,
            "prevLogIdx": previous,
            "prevLogTerm": self.term_at(previous),
        }

    def _has_window(self, node: Node) -> bool:
        way = self._inflight.get(node)
        if not way:
            return True
        matched = self.match_index.get(node, 0)
        while way and way[0][0] <= matched:
            way.popleft()
        return sum(size for _, size in way) < INFLIGHT_BYTES_MAX

    # --- snapshots ------------------------------------------------------------------------------------

    def _send_chunks(self, node: Node) -> None:
        """Send parts of the newest snapshot while the connection accepts them; at least a heartbeat."""
        while True:
            piece = self.snapshot_sender.next_chunk(node) if self.snapshot_sender is not None else None
            message = {"type": "append_entries", "term": self.term, "commit_index": self.commit_index}
            sent = self.transport.send(node, {**message, "serialized": piece})
            if piece is None or not sent:
                return
