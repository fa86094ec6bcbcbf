"""Events and audit entries store values, and their sentences are made when they are read."""

import re

import pytest
from msgspec.structs import replace

from node.notify.alarms import Alarm, alarm_event
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.delegations import DELEGATED
from node.state.model import command as commands
from node.state.model import command_types
from node.state.model.class_types import DeleteClassMap, PutClassMap
from node.state.model.command import AddressReport, ChangeZone, LeasePeriod, ReportAddresses
from node.state.model.command_types import ApiToken, ControlPush, LeaseRequest, PutRRset, ReportNotification
from node.state.notification import NAMES, Notification, local_event
from node.state.state import Applied, AuditEntry, Event, EventValues
from node.state.texts.events import TEXTS, event_text, fill
from node.state.texts.sentences import describe_event, describe_request
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import TXT
from raft.formats import FORMAT
from tests.support.kind_examples import EXAMPLES
from tests.support.releases import histories
from tests.support.releases.files import KEYRING
from tests.support.state.examples import COMMANDS
from tests.support.state.machine import WWW, ZONE, rrset, seeded, service
from tests.support.state.restore import restore

Step = tuple[bytes, Applied]
"""An encoded entry, and what it did."""


def record_rare_events() -> None:
    """Cause the events that the other histories lack."""
    log = histories.Recorder()
    target = EXAMPLES["target"].spec
    client_class = EXAMPLES["class"].spec
    log.require(commands.Seed(log.state.members, (commands.PutZone(ZONE, histories.SETTINGS),)))
    log.require(CLASS.put(client_class), CLASS.delete(client_class.name))
    put_map = next(command for command in COMMANDS if isinstance(command, PutClassMap))
    log.require(PutClassMap(put_map.map), DeleteClassMap(put_map.map.name))
    log.require(
        TARGET.put(target), *(ControlPush(target.name, action) for action in ("pause", "resume", "refresh"))
    )
    log.require(command_types.ReportNode("ns2", True), ReportNotification("ops", "ns1", "started"))
    for outcome, further in (("failed", 0), ("abandoned", 1)):
        log.require(ReportNotification("ops", "ns1", outcome, log.state.receivers["ops"].next + further, "503"))
    log.require(command_types.PutUser("bob", ("read",)))
    log.require(command_types.AddUserToken("bob", ApiToken("s1", bytes(32), (), 2**50)))
    log.require(command_types.RevokeUserTokens("bob"))
    key = LeaseKey(ZONE, from_text("a", ZONE), TXT)
    log.require(ChangeZone(ZONE, (PutRRset(rrset("a", "TXT", "x")),), leases=(LeaseRequest(key, 60),)))
    log.require(commands.ExpireLeases((LeasePeriod(key, log.state.index),)))
    log.require(commands.StageImport("i", ZONE, 0, (), log.state.zones[ZONE].serial))
    log.require(commands.ExpireImports((("i", log.state.index),)))
    # The addresses of an endpoint that is not published change.
    log.require(commands.PutService(service("192.0.2.1", "lb.cloud.example")))
    log.require(command_types.SetOverrides((command_types.EndpointKey(WWW, "lb.cloud.example"),), "drain"))
    report = AddressReport(WWW, "lb.cloud.example", ("192.0.2.7",))
    log.require(*(ReportAddresses(member.name, (report,)) for member in log.state.members))
    # The address leaves while it is down.
    vote = commands.HealthVote(WWW, "192.0.2.7", up=False)
    log.require(*(commands.CastVotes(member.name, (vote,)) for member in log.state.members))
    report = replace(report, addresses=("192.0.2.8",))
    log.require(*(ReportAddresses(member.name, (report,)) for member in log.state.members))
    log.require(commands.DeleteService(WWW))
    now_s = log.now_ms // 1000
    log.require(command_types.SignZone(ZONE, KEYRING.new_key(ZONE), now_s))
    log.require(command_types.KeepSignatures(ZONE, now_s - 10**7, log.state.signing[ZONE].index))
    log.require(commands.SetFormat(FORMAT + 1))


@pytest.fixture(name="steps", scope="module")
def _steps() -> list[Step]:
    steps: list[Step] = []

    def collect(record: bytes, applied: Applied) -> str:
        steps.append((record, applied))
        return ""

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(histories, "describe", collect)
        histories.record_examples()
        histories.record_keys()
        histories.record_failover()
        histories.record_aliases()
        histories.record_conflicts()
        histories.record_secondaries()
        record_rare_events()
    return steps


def local_events() -> list[Event]:
    """Return the events that receivers get although they are not in the log."""
    events = [
        local_event("notification.test", 1, 0, "ops", "key", detail="hello"),
        local_event("events.missed", 1, 0, "cluster", "key", dropped="3"),
    ]
    for code in ("no_quorum", "node_unreachable", "disk_full"):
        alarm = Alarm(code, "ns2", "warning", "no answer", "qdns status", "ns1", 1, 0, 1)
        events += [alarm_event(alarm), alarm_event(replace(alarm, has_ended=True))]
    return events


def test_every_kind_has_a_text() -> None:
    assert set(TEXTS) == {*NAMES, "verdict.changed"} - {"endpoint.up", "endpoint.down", "endpoint.undecided"}


def test_events_have_the_values_that_their_texts_need(steps: list[Step]) -> None:
    events = [*local_events(), *restore(seeded().state).state.events.values()]
    for _, applied in steps:
        events += applied.changed.events
    assert set(TEXTS) <= {event.kind for event in events}
    for event in events:
        if event.kind in TEXTS:
            # ``fill`` raises where ``event_text`` would list the values instead.
            assert event_text(event) == fill(TEXTS[event.kind], {"subject": event.subject, **event.data})
        assert not event.data.keys() & {"event", "component", "subject", "text", "index"}, "keys of log lines"


def test_only_events_about_zones_and_services_belong_to_a_zone(steps: list[Step]) -> None:
    """A value named ``zone`` shows an event to the clients of that zone."""
    kinds = {event.kind for _, applied in steps for event in applied.changed.events if event.zone}
    nouns = {"zone", "import", "lease", "dnssec", "service", "endpoint", "maintenance", "verdict", "vote"}
    nouns |= {"drain", "schedule"}  # a plan has one event for each of its services
    assert {kind for kind in kinds if kind.partition(".")[0] not in nouns} == {"class.records_changed"}


def test_the_state_has_only_words_that_came_with_a_command(steps: list[Step]) -> None:
    """Cached refusals are left out: they are in no digest."""
    given = b" ".join(record for record, _ in steps)
    # These are a comment by which the cluster knows its records, codes of the API, and the keys of quotas.
    given += f"{DELEGATED} forced up forced down client ci zone example".encode()
    stored = set()
    for _, applied in steps:
        state = applied.state
        rows = (applied.changed.events, state.deliveries, state.secondary_zones, state.services)
        newest = state.audit.entries.get(state.audit.next - 1)
        stored.update(re.findall(r"[a-z]{2,} [a-z]{2,}", repr((rows, newest))))
    assert {"forced down"} <= stored
    assert {pair for pair in stored if pair.encode() not in given} == set()


@pytest.mark.parametrize("kind", [*TEXTS, "label.polished", "odd", "change.undone"])
def test_unknown_kinds_and_values_are_shown(kind: str, steps: list[Step]) -> None:
    """They may come from a backup or a node of another version."""
    keys = {
        key
        for _, applied in steps
        for event in applied.changed.events
        if event.kind == kind
        for key in event.data
    }
    for data in ({}, dict.fromkeys(keys, "{odd} \\"), dict.fromkeys(keys, "-" + "9" * 400), {"colour": "red"}):
        event = Event(1, 0, 0, kind, "www.example.org.", data, "alice")
        entry = AuditEntry(1, 0, "alice", "", EventValues(kind, event.subject, data), ())
        assert describe_event(event) == describe_request(entry) != ""
        assert event_text(event) == Notification("prod", event).body()["text"]
        assert Notification("prod", event).title
    assert event_text(Event(1, 0, 0, "label.polished", "shop", {"colour": "red"})) == "colour red"


@pytest.mark.parametrize(
    ("kind", "sentence"), [("node.down", "ns3 is unreachable"), ("node.up", "ns3 is back")]
)
def test_node_is_named_once(kind: str, sentence: str) -> None:
    event = Event(1, 0, 0, kind, "ns3", {"node": "ns3", "detail": "ns3 is unreachable"})
    assert sentence == describe_event(event) == Notification("prod", event).title
