"""What ``docs/reference/events.md`` promises about the order of events, written without the code that sends them.

The backlog is derived from what the receiver saw: an event waits from its time until its last attempt.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from tests.incidents.cluster import EPOCH_MS, Attempt

Body = dict[str, Any]

OVERTAKE_S = 10
SERIES_BACKLOG = 100
SERIES_S = 1
"""With a backlog of more than ``SERIES_BACKLOG`` events, a sender records its progress only this often."""
ROUNDING_S = 0.002
"""The times of events are whole milliseconds."""


def happened_s(body: Body) -> float:
    return datetime.fromisoformat(body["at"]).timestamp() - EPOCH_MS / 1000


def position(body: Body) -> tuple[int, int]:
    return body["index"], body["number"]


@dataclass(frozen=True)
class Turn:
    """An attempt, and the backlog at its time."""

    attempt: Attempt
    waiting: list[Body]
    """The events that have happened and are sent now or later, the oldest first."""
    series: list[Body]
    """The events that this node has just delivered from a long backlog. It need not have recorded them yet."""

    @property
    def oldest_s(self) -> float:
        return happened_s(self.waiting[0])


def list_turns(attempts: Sequence[Attempt]) -> list[Turn]:
    bodies = {body["id"]: body for attempt in attempts for body in attempt.bodies}
    last_turns = {body["id"]: number for number, attempt in enumerate(attempts) for body in attempt.bodies}
    timed = [(happened_s(body), body) for body in sorted(bodies.values(), key=position)]
    turns: list[Turn] = []
    recent: list[Attempt] = []
    for number, attempt in enumerate(attempts):
        timed = [(at_s, body) for at_s, body in timed if last_turns[body["id"]] >= number]
        waiting = [body for at_s, body in timed if at_s <= attempt.at_s + ROUNDING_S]
        recent = [sent for sent in recent if sent.node == attempt.node and attempt.at_s - sent.at_s <= SERIES_S]
        turns.append(Turn(attempt, waiting, [sent.bodies[0] for sent in recent]))
        if attempt.outcome == "accepted" and len(attempt.bodies) == 1 and (recent or _is_long(waiting)):
            recent.append(attempt)
    return turns


def check_order(turn: Turn, where: str) -> None:
    """Events come in order, until one has waited for 10 seconds.

    Then critical events and their ends go first, each after the earlier events of its own service.
    """
    attempt = turn.attempt
    waited_s = attempt.at_s - turn.oldest_s
    for body in attempt.bodies:
        for older in turn.waiting:
            if position(older) >= position(body) or older in attempt.bodies:
                continue
            if older in turn.series and older["incident"] != body["incident"]:
                continue  # it has arrived, and a takeover repeats it
            overtake = f"{where}: {body['id']} overtakes {older['id']}"
            assert _service(older) != _service(body), f"{overtake} of the same service"
            assert older["severity"] != "critical", f"{overtake}, which is critical"
            assert _is_urgent(body, turn.waiting), f"{overtake} without a critical event"
            assert waited_s > OVERTAKE_S - ROUNDING_S, f"{overtake} after only {waited_s:.1f} s"

    # The events of a series are chosen at its start.
    chosen_s = attempt.at_s - (SERIES_S if turn.series else 0) - 0.1
    critical = [body for body in turn.waiting if body["severity"] == "critical" and happened_s(body) < chosen_s]
    if chosen_s - turn.oldest_s > OVERTAKE_S and any(body not in turn.series for body in critical):
        is_urgent = any(_is_urgent(body, turn.waiting) for body in attempt.bodies)
        assert is_urgent, f"{where}: the critical event {critical[0]['id']} waits behind it"


def _is_long(waiting: list[Body]) -> bool:
    return len(waiting) > SERIES_BACKLOG


def _service(body: Body) -> str:
    return str(body["data"].get("service", body["subject"]))


def _is_urgent(body: Body, waiting: list[Body]) -> bool:
    """Return whether an event is critical, or must come before a critical one."""
    return any(
        later["severity"] == "critical"
        and _service(later) == _service(body)
        and position(later) >= position(body)
        for later in waiting
    )
