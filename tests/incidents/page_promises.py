"""What ``docs/reference/events.md`` promises about incidents, written without the code that reports and sends them.

Whether a name has an outage is read from the State after each log entry; ``tests/visitors`` checks that it is right.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf

from node.state.name_health import assess_name
from node.state.publishers import iter_publishers
from node.state.state import ServiceState
from node.state.tree import is_public, iter_services
from node.zone.name import format_name, to_text
from tests.incidents.cluster import ELECTION_S, Inbox, IncidentCluster
from tests.incidents.event_promises import TAKEOVER_S, is_calm
from tests.incidents.order_promises import Body, position

LOOK_S = 1.0
"""Seconds within which a leader that works has looked at a log entry."""
STARTS = ("service.down", "service.fail_open_started")


@dataclass
class Outage:
    """An outage of a public name. Its indexes are those of log entries."""

    name: str
    first: int
    end: float = inf
    unplanned: int = 0
    """When it had to page, if ever."""
    has_event: bool = False
    """Whether the name had an event of its own then, which a receiver of events gets."""


def list_outages(cluster: IncidentCluster) -> list[Outage]:
    """Return the outages. One pages if it is unplanned, and begins with an event or is there when the leader looks."""
    outages: list[Outage] = []
    present: dict[str, Outage] = {}
    for state, changed in zip(cluster.states, cluster.changes, strict=True):
        started = {event.subject for event in changed.events if event.kind in STARTS}
        is_seen = _looked_index(cluster, state.index) == state.index
        before = present
        present = {}
        for fqdn, publisher in iter_publishers(state):
            health = assess_name(state, publisher)
            is_pool = isinstance(publisher, ServiceState) and not is_public(state, publisher)
            if is_pool or not health.has_outage:
                continue
            name = format_name(fqdn)
            if name not in before:
                outages.append(Outage(name, state.index))
            outage = present[name] = before.get(name, outages[-1])

            tree = list(iter_services(state, publisher))
            is_unprobed = any(row.index < row.undrained_index for stored in tree for _, row in stored.endpoints)
            has_begun = bool(tree) and to_text(tree[0].service.fqdn) in started
            if (
                not outage.unplanned
                and not health.is_in_maintenance
                and (has_begun or (is_seen and not is_unprobed))
            ):
                outage.unplanned = state.index
                outage.has_event = to_text(fqdn) in started
        for name in before.keys() - present.keys():
            before[name].end = state.index
    return outages


def _looked_index(cluster: IncidentCluster, index: int) -> int:
    """Return the last entry before a leader has certainly looked at this one, without the nodes' own reports."""
    due_s = cluster.times_s[index - 1] + LOOK_S
    for (changed_s, _, majority), (next_s, _, _) in pairwise([*cluster.node_changes, (inf, (), ())]):
        if changed_s - LOOK_S < due_s and (next_s > due_s - LOOK_S - ELECTION_S):
            due_s = max(due_s, (changed_s if majority else next_s) + ELECTION_S + LOOK_S)
    later = zip(cluster.states[index:], cluster.changes[index:], cluster.times_s[index:], strict=True)
    return max(
        (state.index for state, changed, at_s in later if at_s <= due_s and changed.publishers), default=index
    )


def list_received(inbox: Inbox) -> list[Body]:
    """Return what a receiver has accepted about failures, in order, and with duplicates."""
    bodies = (body for attempt in inbox.events if attempt.outcome == "accepted" for body in attempt.bodies)
    return [body for body in bodies if body["event"].startswith(("incident.", "service.", "endpoint."))]


def _list_once(inbox: Inbox) -> list[Body]:
    return sorted({body["id"]: body for body in list_received(inbox)}.values(), key=position)


def _iter_pages(bodies: Sequence[Body], name: str) -> Iterator[tuple[int, float]]:
    """Yield from when to when the receiver was told that a name is down."""
    for number, body in enumerate(bodies):
        data = body["data"]
        if body["phase"] != "problem" or body["severity"] != "critical":
            continue
        if name in data.get("down", "").split() or body["subject"] == f"{name}.":
            ends = (later["index"] for later in bodies[number + 1 :] if later["incident"] == body["incident"])
            yield int(data.get("start_index", body["index"])), next(ends, inf)


def check_pages(cluster: IncidentCluster, inbox: Inbox, outages: Collection[Outage]) -> None:
    """No outage goes unpaged, however short it is, and whatever happens to the leader."""
    bodies = _list_once(inbox)
    for outage in outages:
        if outage.unplanned:
            latest = _looked_index(cluster, outage.unplanned)
            next_change = next((later for later in _iter_service_entries(cluster) if later > latest), inf)
            pages = list(_iter_pages(bodies, outage.name))
            is_paged = any(start < next_change and end > outage.first for start, end in pages)
            assert is_paged, f"{inbox.receiver.name} is not paged for {outage}; its pages are {pages}"


def _iter_service_entries(cluster: IncidentCluster) -> Iterator[int]:
    return (number for number, changed in enumerate(cluster.changes, 1) if changed.publishers)


def check_ends(inbox: Inbox) -> None:
    """Once all is repaired, the last that a receiver has heard of each alert is its end."""
    last = {body["incident"]: body for body in list_received(inbox)}
    open_alerts = [body["id"] for body in last.values() if body["phase"] == "problem"]
    assert not open_alerts, f"{inbox.receiver.name} gets no end for {open_alerts}"


def check_truth(inbox: Inbox, outages: Collection[Outage]) -> None:
    """A page names only names that have had an outage, once for each, and lasts as long as that."""
    where = inbox.receiver.name
    pages_left = len(outages)
    latest: dict[str, Body] = {}
    for body in _list_once(inbox):
        assert body["event"].startswith("incident.") or body["event"].endswith("resolved"), (
            f"{where} gets {body}"
        )
        previous = latest.get(body["subject"], {"phase": "resolved", "data": {}})
        latest[body["subject"]] = body
        was_down = previous["data"].get("down", "").split() if previous["phase"] == "problem" else []
        is_down = body["data"].get("down", "").split() if body["phase"] == "problem" else []
        start = int(body["data"].get("start_index", 0))
        if body["phase"] == "resolved" and start:
            assert previous["phase"] == "problem", f"{where}: {body['id']} ends nothing"
        pages_left -= bool(is_down and not was_down)

        for name in is_down:
            has_outage = any(outage.name == name and outage.first < body["index"] for outage in outages)
            assert has_outage, f"{where}: {body['id']} pages for {name}, which has worked"
        for name in set(was_down).difference(is_down):
            has_ended = any(outage.name == name and outage.end < body["index"] for outage in outages)
            assert has_ended, f"{where}: {body['id']} ends the page for {name}, which is still down"
    assert pages_left >= 0, f"{where} gets more pages than there are outages"


def check_duplicates(cluster: IncidentCluster, inbox: Inbox) -> None:
    """A message comes twice only if a node fails."""
    accepted_s: dict[str, float] = {}
    for attempt in inbox.events:
        for body in attempt.bodies if attempt.outcome == "accepted" else ():
            if body["id"] in accepted_s:
                is_needless = is_calm(cluster, accepted_s[body["id"]] - TAKEOVER_S, attempt.at_s)
                assert not is_needless, f"{inbox.receiver.name} gets {body['id']} twice"
            accepted_s[body["id"]] = attempt.at_s
