"""What ``troubleshooting.md`` and ``events.md`` promise about the notifications of problems, nodes and the quorum."""

from collections import Counter, defaultdict
from itertools import pairwise

from node.state.event_queries import newest_events
from tests.incidents.cluster import (
    NO_QUORUM,
    OBSERVED,
    OBSERVER,
    Attempt,
    Inbox,
    IncidentCluster,
    ProblemKey,
    Round,
)
from tests.incidents.event_promises import (
    RETRY_MAX_S,
    TAKEOVER_S,
    is_calm,
    is_selected,
    last_node_change_s,
    retry_s,
)
from tests.incidents.order_promises import Body, happened_s
from tests.support.state.hosts import NODES

ROUND_S = 5
BEGIN_S = {"critical": 15, "warning": 25}
END_S = 15
START_S = 30
SHARING_S = 10
SENDING_S = 4
"""The time for the replies to the alarms that are sent first."""
SETTLING_S = 150
"""The time after a change of the nodes in which they start, and each has its turn to raise or end an alarm."""
EVENTS = {"no_quorum": ("quorum.lost", "quorum.restored"), "node_unreachable": ("node.down", "node.up")}


def _events_of(key: ProblemKey) -> tuple[str, str]:
    return EVENTS.get(key[0], ("problem.started", "problem.ended"))


def _key_of(body: Body) -> ProblemKey:
    code = body["data"]["code"]
    return NO_QUORUM if code == "no_quorum" else (code, body["subject"].removeprefix(f"{code} "))


def check_alarms(cluster: IncidentCluster, inbox: Inbox, end_s: float) -> None:
    by_problem: dict[ProblemKey, list[tuple[Attempt, Body]]] = defaultdict(list)
    for attempt in inbox.alarms:
        for body in attempt.bodies:
            where = f"{inbox.receiver.name}, {attempt.at_s:.1f} s, {body['id']} from {attempt.node}"
            _check_reason(cluster, inbox, body, where)
            if attempt.outcome in ("accepted", "rejected"):
                by_problem[_key_of(body)].append((attempt, body))

    for told in by_problem.values():
        _check_repetitions(cluster, inbox, told)

    # An alert is most overdue just before something changes.
    changes_s = [change[0] for change in (*cluster.node_changes, *cluster.problem_changes)]
    keys = {key for _, problems in cluster.problem_changes for key in problems}
    keys |= {NO_QUORUM, *(("node_unreachable", name) for name in NODES)}
    for at_s in sorted({*changes_s, end_s})[1:]:
        for key in sorted(keys):
            _check_last_word(cluster, inbox, key, by_problem[key], at_s - 0.001)


def check_event_list(cluster: IncidentCluster) -> None:
    """Check that the end of a problem is stored once, however many nodes have reported it."""
    ends = [event for event in newest_events(cluster.state) if event.kind == "problem.ended"]
    counts = Counter((event.subject, *event.data.items()) for event in ends)
    assert [end for end, count in counts.items() if count > 1] == []


def _check_reason(cluster: IncidentCluster, inbox: Inbox, body: Body, where: str) -> None:
    """Check that the notification of an alarm is justified.

    The node that raised or ended the alarm must have watched the problem, or its absence, for long enough.
    """
    key = _key_of(body)
    assert body["event"] == _events_of(key)[body["phase"] == "resolved"], where
    service = key[1] if key[0] == "no_address" else ""
    assert is_selected(inbox.receiver, body["event"], body["severity"], service), f"{where}: not asked for"

    decided_s = happened_s(body) + 0.01
    rounds = [seen for seen in cluster.rounds[body["actor"]] if seen.at_s < decided_s]
    last = rounds[-1]
    assert last.at_s - last.started_s > START_S - 1, f"{where}: {body['actor']} has only just started"
    if body["phase"] == "resolved":
        assert all(key not in seen.problems for seen in rounds[-END_S // ROUND_S :]), (
            f"{where}: it is closed early"
        )
        assert not _is_hidden(rounds, key), f"{where}: it is closed without news of that node"
        if key == OBSERVED and body["actor"] != OBSERVER:  # it may take over from a node that is gone
            assert NO_QUORUM not in last.problems, f"{where}: it is closed by a node that is cut off"
            assert not is_calm(cluster, last.at_s - SETTLING_S, last.at_s), f"{where}: it is closed early"
        return

    assert key in last.problems or _is_hidden(rounds[:-1], key) or _is_hidden(rounds, key), (
        f"{where}: there is no such problem"
    )
    severities = _latest_episode(rounds, key)
    begin_s = min(BEGIN_S[severity] for severity in severities)
    assert len(severities) * ROUND_S >= begin_s, f"{where}: the problem has not lasted long enough"
    assert body["event"] != "node.down" or NO_QUORUM not in last.problems, f"{where}: its sender is cut off"


def _is_hidden(rounds: list[Round], key: ProblemKey) -> bool:
    """Return whether a problem cannot count as solved, because its node still counts as unreachable."""
    return key[1] in NODES and any(key[1] not in seen.reached for seen in rounds[-END_S // ROUND_S :])


def _latest_episode(rounds: list[Round], key: ProblemKey) -> list[str]:
    """Return the severities that a process has seen since the problem was last solved."""
    rounds = [seen for seen in rounds if seen.started_s == rounds[-1].started_s]
    severities = []
    absent_rounds = 0
    while rounds and absent_rounds * ROUND_S < END_S:
        if key in rounds[-1].problems:
            severities.append(rounds[-1].problems[key])
            absent_rounds = 0
        elif not _is_hidden(rounds, key) and not _is_hidden(rounds[:-1], key):
            absent_rounds += 1
        rounds.pop()
    return severities


def _check_repetitions(cluster: IncidentCluster, inbox: Inbox, told: list[tuple[Attempt, Body]]) -> None:
    """Check that no message is a duplicate, unless a node or the receiver has failed."""
    for (earlier, old), (attempt, new) in pairwise(told):
        where = f"{inbox.receiver.name}, {attempt.at_s:.1f} s, {new['id']} from {attempt.node}"
        assert old["incident"] == new["incident"], f"{where}: it is another incident"
        if earlier.outcome != "accepted" or not is_calm(cluster, earlier.at_s - SETTLING_S, attempt.at_s):
            continue
        if _retries_end_s(inbox, attempt.at_s) > earlier.at_s - SETTLING_S:
            continue
        is_worse = (old["severity"], new["severity"]) == ("warning", "critical")
        assert old["phase"] != new["phase"] or is_worse, f"{where}: a needless duplicate"


def _retries_end_s(
    inbox: Inbox, at_s: float, outcomes: tuple[str, ...] = ("refused", "unreachable", "rejected")
) -> float:
    """Return the time by which the attempts that failed up to ``at_s`` must have been retried."""
    failures = 0
    last_s = 0.0
    end_s = 0.0
    for attempt in inbox.alarms:
        if attempt.at_s <= at_s and attempt.outcome != "accepted":
            failures = failures + 1 if attempt.at_s - last_s < 2 * RETRY_MAX_S else 1
            last_s = attempt.at_s
            if attempt.outcome in outcomes:
                end_s = attempt.ended_s + retry_s(failures) + ROUND_S
    return end_s


def _find_truth(cluster: IncidentCluster, key: ProblemKey, at_s: float) -> tuple[str | None, float]:
    """Return the severity of a problem, "" if it is absent, or None if no node can tell; and since when that holds."""
    changed_s, running, majority = [change for change in cluster.node_changes if change[0] <= at_s][-1]
    is_complete = len(majority) == len(NODES)
    if key == NO_QUORUM:
        # A node that is cut off soon after another one may miss the end of that one's alarm, and so raise none.
        # The majority reports it as down all the same.
        is_first = is_calm(cluster, changed_s - SETTLING_S, changed_s - 0.001)
        if running - majority and (is_first or not majority):
            return "critical", 0.0
        return "" if is_complete else None, 0.0
    if key[0] == "node_unreachable":
        if majority and key[1] not in majority:
            return "warning", 0.0
        return "" if is_complete else None, 0.0

    severity = ""
    since_s = 0.0
    for changed_s, problems in cluster.problem_changes:
        if changed_s <= at_s and problems.get(key, "") != severity:
            severity = problems.get(key, "")
            since_s = changed_s
    source = OBSERVER if key == OBSERVED else key[1]
    is_visible = bool(majority) and (source not in NODES or source in majority)
    return severity if is_visible else None, since_s


def _check_last_word(
    cluster: IncidentCluster, inbox: Inbox, key: ProblemKey, told: list[tuple[Attempt, Body]], at_s: float
) -> None:
    """Check that the last message about a problem is true once all delays have passed."""
    severity, since_s = _find_truth(cluster, key, at_s)
    if severity is None:
        return

    due_s = since_s + (BEGIN_S[severity] + SHARING_S if severity else END_S) + SENDING_S
    if key == OBSERVED and severity:
        due_s += TAKEOVER_S
    if not is_calm(cluster, since_s - SETTLING_S, at_s):
        due_s = max(since_s, last_node_change_s(cluster, at_s)) + SETTLING_S
    # Rejected alarms are repeated too, and the others may wait for the next attempt, but no longer.
    due_s = max(due_s, _retries_end_s(inbox, due_s), _retries_end_s(inbox, at_s, ("refused", "unreachable")))
    if at_s < due_s + SENDING_S:
        return

    where = f"{inbox.receiver.name}, {at_s:.1f} s, {key}"
    bodies = [body for attempt, body in told if attempt.at_s <= at_s]
    is_open = bool(bodies) and bodies[-1]["phase"] == "problem"
    service = key[1] if key[0] == "no_address" else ""
    if not severity:
        assert not is_open, f"{where}: the alert stays open"
    elif is_selected(inbox.receiver, _events_of(key)[0], severity, service):
        assert is_open, f"{where}: the problem is not reported"
        assert bodies[-1]["severity"] in (severity, "critical"), f"{where}: it is not reported as critical"
