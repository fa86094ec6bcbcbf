"""What ``docs/reference/events.md`` promises about the events of services, written without the code that sends them.

Whether something is down is read from the State after each log entry; ``tests/visitors`` checks that it is right.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import pairwise, takewhile

from node.notify.settings import Chat, Mail, Receiver
from node.state.event_queries import newest_events
from node.state.state import ServiceState, State
from node.zone.name import to_text
from tests.incidents.cluster import Attempt, Inbox, IncidentCluster
from tests.incidents.order_promises import Body, Turn, check_order, list_turns, position

AlertKey = tuple[str, str]
"""The event that opens an alert, and the subject."""

ENDPOINT_DOWN = "endpoint.down"
SERVICE_DOWN = "service.down"
FAIL_OPEN = "service.fail_open_started"
SEVERITIES = {
    ENDPOINT_DOWN: "warning",
    "endpoint.unresolved": "warning",
    SERVICE_DOWN: "critical",
    FAIL_OPEN: "critical",
}
CLOSES = {
    "endpoint.up": ENDPOINT_DOWN,
    "endpoint.left": ENDPOINT_DOWN,
    "endpoint.resolved": "endpoint.unresolved",
    "service.up": SERVICE_DOWN,
    "service.fail_open_ended": FAIL_OPEN,
}
WITHOUT_END = ("node.votes_cleared", "notification.failed", "notification.abandoned")
PEOPLE = ("mail", "chat")
GATHER_S = 5
RETRY_MAX_S = 300
TAKEOVER_S = 50
"""Each of two nodes may have its turn before the third one, which may have to catch up first, sends."""


def is_selected(receiver: Receiver, event: str, severity: str, service: str) -> bool:
    wanted = receiver.subscription
    if wanted.severity == "critical" and severity != "critical":
        return False
    if wanted.services and not any(fnmatchcase(service.rstrip("."), name) for name in wanted.services):
        return False
    return any(fnmatchcase(event, name) for name in wanted.events)


def retry_s(failures: int) -> int:
    return min(2**failures, RETRY_MAX_S) if failures else 0


def last_node_change_s(cluster: IncidentCluster, at_s: float) -> float:
    return max(changed_s for changed_s, _, _ in cluster.node_changes if changed_s <= at_s)


def is_calm(cluster: IncidentCluster, from_s: float, until_s: float) -> bool:
    """Return whether all nodes were running and connected for this whole time."""
    changes = [change for change in cluster.node_changes if change[0] <= until_s]
    if not changes:
        return False
    changed_s, _, majority = changes[-1]
    return changed_s < from_s and len(majority) == 3


# --- what receivers are told ----------------------------------------------------------------------


@dataclass(frozen=True)
class Outage:
    is_muted: bool = False
    is_confirmed: bool = True
    """Whether the receiver must know of the outage by now.

    It can be False for an outage that began muted, for example until the first probes after a drain.
    """
    awaits_probes: bool = False
    """Whether the verdict is only left over: a drain has just ended, or the host name has a new address."""
    is_held: bool = False
    """Whether the endpoint has recovered, but is on hold for flapping. That keeps an alert open, and opens none."""


def find_outages(state: State, before: dict[AlertKey, Outage]) -> dict[AlertKey, Outage]:
    outages = {}
    for fqdn, stored in state.services.items():
        service = to_text(fqdn)
        in_maintenance = stored.maintenance is not None and stored.maintenance.active
        if stored.is_down:
            outages[SERVICE_DOWN, service] = Outage(in_maintenance)
        if stored.fail_open:
            outages[FAIL_OPEN, service] = Outage(in_maintenance)
        for name, host in stored.hosts.items():
            if host.unresolved_ms:
                outages["endpoint.unresolved", f"{service} {name}"] = Outage()

        for key, row in stored.endpoints:
            alert = (ENDPOINT_DOWN, f"{service} {key}")
            if alert in before and _is_held(stored, key):
                outages[alert] = Outage(is_muted=True, is_held=True)
            if row.verdict != "down":
                continue
            down_votes = sum(not vote.up for _, vote in row.votes)
            # The alerts of its addresses are enough for a host name. Without addresses, it is reported as unresolved.
            outages[alert] = Outage(
                in_maintenance or _is_drained(stored, key),
                down_votes >= 2,
                _awaits_probes(stored, key, state.index),
            )
    return outages


def _is_held(stored: ServiceState, key: str) -> bool:
    """Return whether flap damping holds an endpoint back.

    A host name also counts as held if one of its addresses is held and came up in the same entry.
    """
    own = dict(stored.endpoints)[key]
    rows = [
        own,
        *(row for _, row in stored.endpoints if (row.host, row.index) == (key, own.index) and row.index),
    ]
    holds = [row.hold.kind for row in rows if row.hold and row.verdict != "down" and row.presence != "gone"]
    return own.verdict != "down" and "flapping" in holds


def _awaits_probes(stored: ServiceState, key: str, index: int) -> bool:
    rows = dict(stored.endpoints)
    host = stored.hosts.get(rows[key].host or key)
    if host is not None and host.is_gone:
        return False  # it is down whatever the probes say
    addresses = [row for row in rows.values() if row.host == key and row.presence != "gone"]
    return any(row.undrained_index == index or row.verdict == "undecided" for row in addresses or [rows[key]])


def _is_drained(stored: ServiceState, key: str) -> bool:
    overrides = {name: override.kind for name, override in stored.overrides}
    own = overrides.get(key)
    of_host = overrides.get(dict(stored.endpoints)[key].host)
    if own == "drain" or (of_host == "drain" and own != "down"):
        return True
    addresses = [address for address, row in stored.endpoints if row.host == key]
    return bool(addresses) and all(_is_drained(stored, address) for address in addresses)


class AlertBook:
    """The open alerts of one receiver, entry by entry."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._is_for_people = receiver.name in PEOPLE
        self._open: dict[AlertKey, str | None] = {}
        """The ID of the incident, if the alert has had a notification of its own."""
        self._was_drained: set[AlertKey] = set()
        """Outages whose endpoint has had an override since their alert, which may therefore be repeated."""
        self._implied: set[AlertKey] = set()
        """Fail-open of which people have not heard, because the service was down."""
        self._failed_hosts: set[str] = set()
        """Host names that have lost a failed address in this entry.

        That counts even if the remaining ones are drained.
        """
        self._outages: dict[AlertKey, Outage] = {}
        self._maintenance_starts: dict[str, tuple[int, int]] = {}
        """The position of the event that began the latest maintenance of each service."""

    def check_entry(self, state: State, outages: dict[AlertKey, Outage], bodies: list[Body]) -> None:
        before = self._outages
        self._outages = outages
        self._implied &= outages.keys()
        for (event, subject), outage in outages.items():
            # Fail-open may also start in the entry that ends the outage of the service.
            is_down = (SERVICE_DOWN, subject) in before | outages
            if self._is_for_people and event == FAIL_OPEN and is_down and not outage.is_muted:
                self._implied.add((event, subject))

        for logged in takewhile(lambda logged: logged.index == state.index, newest_events(state)):
            if logged.kind == "maintenance.started":
                self._maintenance_starts[logged.subject] = logged.index, logged.number

        brief = _find_brief_outages(bodies)
        self._failed_hosts = {f"{body['data']['service']} {body['data'].get('host')}" for body in brief}
        for body in bodies:
            ends_earlier_alert = (CLOSES.get(body["event"]), body["subject"]) in self._open
            if ends_earlier_alert or all(body["subject"] != failure["subject"] for failure in brief):
                self._read(body, before)

        for key in self._open:
            assert key in outages, f"the alert {key} stays open"
        for key, outage in outages.items():
            is_due = not outage.is_muted and (outage.is_confirmed or key not in before or before[key].is_held)
            if is_due and self._selects(key) and not self._is_implied(key):
                assert key in self._open, f"the outage {key} is not reported"

        for fqdn, stored in state.services.items():
            overridden = {key for key, _ in stored.overrides}
            for key, row in stored.endpoints:
                if overridden & {key, row.host}:
                    self._was_drained.add((ENDPOINT_DOWN, f"{to_text(fqdn)} {key}"))
        self._was_drained &= outages.keys()

    def _selects(self, key: AlertKey) -> bool:
        event, subject = key
        return is_selected(self._receiver, event, SEVERITIES[event], subject.split()[0])

    def _is_implied(self, key: AlertKey) -> bool:
        """Return whether this is a fail-open alert that the service's outage makes redundant.

        Receivers that people read are not notified of fail-open that starts while the service is down.
        """
        return self._is_for_people and key[0] == FAIL_OPEN and (SERVICE_DOWN, key[1]) in self._outages

    def _read(self, body: Body, before: dict[AlertKey, Outage]) -> None:
        event = body["event"]
        subject = body["subject"]
        data = body["data"]
        is_wanted = is_selected(self._receiver, event, body["severity"], data.get("service", ""))
        assert is_wanted, f"the receiver has not asked for {event} {subject}"

        if event in CLOSES:
            assert body["phase"] == "resolved"
            assert body["severity"] == SEVERITIES[CLOSES[event]]
            self._close((CLOSES[event], subject), body)
        elif event in SEVERITIES:
            assert body["phase"] == "problem"
            assert body["severity"] == SEVERITIES[event]
            self._begin((event, subject), body, before)
        else:
            assert event in WITHOUT_END, f"{event} is sent from the log"
            assert data.get("receiver") != self._receiver.name, "a receiver is told of its own failure"
            assert not (self._is_for_people and event == "node.votes_cleared"), "people get node.down instead"

    def _begin(self, key: AlertKey, body: Body, before: dict[AlertKey, Outage]) -> None:
        outage = self._outages.get(key)
        assert outage is not None, f"{key} is reported without an outage"
        # An override that expires may cause an outage, before the same entry starts a scheduled maintenance.
        is_before_maintenance = position(body) < self._maintenance_starts.get(body["data"]["service"], (0, 0))
        is_expected = outage.is_muted and not is_before_maintenance and key[1] not in self._failed_hosts
        assert not is_expected, f"{key} is reported although it is expected"
        assert not self._is_implied(key), f"{key} is reported to people while the service is down"
        was_down = key in before and not before[key].is_held
        assert not (was_down and outage.awaits_probes), f"{key} is reported before it is probed again"
        if key in self._open:
            is_undrained = body["data"].get("cause") == "undrained" and key in self._was_drained
            assert is_undrained, f"{key} is reported a second time"
        self._open[key] = body["incident"]
        self._was_drained.discard(key)

    def _close(self, key: AlertKey, body: Body) -> None:
        assert key not in self._outages, f"the alert {key} is closed early"
        assert key in self._open, f"the alert {key} is closed, but was never opened"
        assert self._open.pop(key) in (None, body["incident"]), f"the end of {key} is another incident"

        fail_open = (FAIL_OPEN, key[1])
        if key[0] == SERVICE_DOWN and fail_open in self._implied:
            self._open.setdefault(fail_open, None)  # the message says that fail-open continues


def _find_brief_outages(bodies: list[Body]) -> list[Body]:
    """Return the "down" events of addresses that are removed in the same log entry.

    This happens when an address is replaced. No State ever shows such an outage.
    """
    left = {body["subject"] for body in bodies if body["event"] == "endpoint.left"}
    return [body for body in bodies if body["event"] == ENDPOINT_DOWN and body["subject"] in left]


def check_alerts(cluster: IncidentCluster) -> None:
    """After each log entry, the open alerts of a receiver are the outages that are not muted."""
    outages: list[dict[AlertKey, Outage]] = []
    for state in cluster.states:
        outages.append(find_outages(state, outages[-1] if outages else {}))
    for name, inbox in cluster.inboxes.items():
        # A receiver that rejects a message has had its chance.
        told = [attempt for attempt in inbox.events if attempt.outcome in ("accepted", "rejected")]
        bodies = {position(body): body for attempt in told for body in attempt.bodies}
        by_index = defaultdict(list)
        for (index, _), body in sorted(bodies.items()):
            by_index[index].append(body)

        book = AlertBook(inbox.receiver)
        for state, present in zip(cluster.states, outages, strict=True):
            try:
                book.check_entry(state, present, by_index[state.index])
            except AssertionError as error:
                sent = [(body["event"], body["subject"]) for body in by_index[state.index]]
                raise AssertionError(f"{name}, entry {state.index}: {error}; it got {sent}") from error


# --- when and how often ---------------------------------------------------------------------------


def check_deliveries(cluster: IncidentCluster, inbox: Inbox) -> None:
    """Messages come in order and in time. They come twice only if a node fails."""
    name = inbox.receiver.name
    attempts_by_id: Counter[str] = Counter()
    accepted_s: dict[str, float] = {}
    failures: list[Attempt] = []
    turns = list_turns(inbox.events)
    for previous, turn in zip([None, *inbox.events], turns, strict=False):
        attempt = turn.attempt
        first = min(attempt.bodies, key=position)
        where = f"{name}, {attempt.at_s:.1f} s, {first['event']} {first['id']} from {attempt.node}"
        assert attempt.has_quorum, f"{where}: the node has no quorum, so its news may be old"
        _check_message(name, attempt, where)
        _check_refusal(cluster, inbox, attempt, previous, where)
        check_order(turn, where)

        if previous is not None:
            waiting_ids = {body["id"] for body in turn.waiting}
            finished = [body["id"] for body in previous.bodies if body["id"] not in waiting_ids]
            for event_id in finished:
                is_dropped = previous.outcome == "rejected" and attempts_by_id[event_id] >= 3
                assert event_id in accepted_s or is_dropped, f"{where}: {event_id} was given up"
            if finished:
                failures = []
        if first["id"] in accepted_s:
            assert not is_calm(cluster, accepted_s[first["id"]] - TAKEOVER_S, attempt.at_s), (
                f"{where}: a needless duplicate"
            )

        waits = 0 if previous and _is_continued(inbox, previous) else len(failures)
        _check_time(cluster, name, turn, previous, waits, where)
        if failures and is_calm(cluster, failures[0].at_s, attempt.at_s):
            assert attempt.node != failures[-1].node, f"{where}: no other node takes over"
            if failures[-1].outcome == "rejected":
                refused = min(failures[-1].bodies, key=position)
                if position(refused) > min(map(position, turn.waiting)):
                    # It has overtaken, so it is dropped only when the first node's turn has come again.
                    assert attempts_by_id[refused["id"]] <= max(2, len(cluster.state.members)), (
                        f"{where}: it is not dropped"
                    )
                else:
                    assert len(failures) < 3, f"{where}: it is not dropped"

        attempts_by_id.update(body["id"] for body in attempt.bodies)
        if attempt.outcome == "accepted":
            accepted_s |= {body["id"]: attempt.at_s for body in attempt.bodies}
        elif not _is_continued(inbox, attempt):
            failures.append(attempt)

    _check_senders(cluster, inbox, turns)


def _is_continued(inbox: Inbox, attempt: Attempt) -> bool:
    """Return whether the same node goes on at once after an attempt, with single events or a notice."""
    return attempt.outcome == "rejected" and isinstance(inbox.receiver.channel, Mail | Chat)


def _check_refusal(
    cluster: IncidentCluster, inbox: Inbox, attempt: Attempt, previous: Attempt | None, where: str
) -> None:
    """A rejected message is split, and a notice replaces only an event that was rejected by itself."""
    if previous is None or not _is_continued(inbox, previous):
        assert not attempt.is_notice, f"{where}: a notice replaces a text that was not rejected"
        return
    was_single = len(previous.bodies) == 1
    assert was_single or not attempt.is_notice, f"{where}: a notice replaces several events"
    if is_calm(cluster, previous.at_s - TAKEOVER_S, attempt.at_s):
        assert attempt.node == previous.node, f"{where}: {previous.node} does not go on"
        assert len(attempt.bodies) == 1, f"{where}: the events are not sent one by one"
        assert attempt.is_notice or not was_single, f"{where}: a rejected text is repeated"


def _check_senders(cluster: IncidentCluster, inbox: Inbox, turns: list[Turn]) -> None:
    """A sender finishes the events that have piled up. Any other event is first tried by the usual node."""
    usual_nodes = set()
    for earlier, turn in pairwise(turns):
        previous = earlier.attempt
        attempt = turn.attempt
        if previous.outcome != "accepted" or not is_calm(cluster, previous.at_s - TAKEOVER_S, attempt.at_s):
            continue
        where = f"{inbox.receiver.name}, {attempt.at_s:.1f} s, from {attempt.node}"
        waited_s = previous.ended_s - turn.oldest_s
        if waited_s > 0 and cluster.state.format >= 4:
            assert attempt.node == previous.node, f"{where}: {previous.node} does not finish the waiting events"
        elif waited_s < -0.1:
            usual_nodes.add(attempt.node)
            assert len(usual_nodes) == 1, f"{where}: the usual order has not returned"


def _check_message(name: str, attempt: Attempt, where: str) -> None:
    assert name in PEOPLE or len(attempt.bodies) == 1, f"{where}: a program gets several events at once"
    assert name == "mail" or len({body["phase"] for body in attempt.bodies}) == 1, f"{where}: mixed phases"
    latest: dict[str, Body] = {}
    for body in attempt.bodies:
        earlier = latest.get(body["incident"], body)
        is_in_order = earlier["phase"] == body["phase"] or position(earlier) < position(body)
        assert is_in_order, f"{where}: a failure and its recovery have changed places"
        latest[body["incident"]] = body


def _check_time(
    cluster: IncidentCluster, name: str, turn: Turn, previous: Attempt | None, failures: int, where: str
) -> None:
    attempt = turn.attempt
    gather_s = GATHER_S if name in PEOPLE else 0
    due_s = turn.oldest_s + gather_s
    if previous is not None:
        due_s = max(due_s, previous.ended_s + retry_s(failures))

    if is_calm(cluster, due_s - retry_s(failures) - TAKEOVER_S, attempt.at_s):
        is_counted = not failures or is_calm(cluster, turn.oldest_s, attempt.at_s)
        assert attempt.at_s > due_s - 0.1 or not is_counted, f"{where}: it was not due before {due_s:.1f} s"
        deadline_s = due_s + (gather_s if failures else 0) + 0.5
    else:  # the wait for a retry may begin again
        deadline_s = max(due_s, last_node_change_s(cluster, attempt.at_s))
        deadline_s += retry_s(failures) + gather_s + TAKEOVER_S
    assert attempt.at_s <= deadline_s, f"{where}: it was due at {deadline_s:.1f} s"
