"""A State that nobody touches stays small."""

import sys
from collections import Counter

import pytest
from msgspec import Struct
from msgspec.structs import astuple, replace

from node.state import backup, snapshot
from node.state.apply.signing import signing_work
from node.state.machine import apply_entry
from node.state.memory import zone_bytes
from node.state.model.command import (
    AddressReport,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    Entry,
    ExpireFormerRecords,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    ReportAddresses,
    RequestId,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    AddTokenSession,
    AddUserToken,
    ApiToken,
    ApplySchedule,
    LeaseRequest,
    NoteDs,
    PutRRset,
    RecordTokenUses,
    ReportNode,
    ReportNotification,
    ReportProblem,
    ReportPush,
)
from node.state.state import Accepted, State
from node.zone.lease import LeaseKey
from node.zone.rrset import with_comments
from node.zone.zone import RENEWAL_HISTORY_RRSETS
from raft.formats import FORMAT
from tests.support.state.commands import accept
from tests.support.state.examples import HISTORY, KEYRING
from tests.support.state.machine import WWW, ZONE, rrset
from tests.support.state.signing import DAY_S, TIME_S, SigningCluster, findings, many, signed

NODES = ("ns1", "ns2", "ns3")
SHORT_LISTS = (
    "node.state.draft.EVENTS_MAX",
    "node.state.changes.older_events.OLDER_EVENTS_MAX",
    "node.state.changes.audit_log.ACTOR_ENTRIES_MAX",
    "node.state.changes.audit_log.SUMMARIES_MAX",
    "node.state.apply.deduplication.NODE_REQUESTS_MAX",
)
"""These lists have a fixed length, which they would reach only after many years."""


class AgingCluster:
    """A State with something of everything, and the entries that it gets without an operator."""

    def __init__(self) -> None:
        self.state = State(format=FORMAT)
        self.now_ms = 1_000
        for command in HISTORY:
            self.do(command)

    def do(self, command: Command) -> None:
        index = self.state.index + 1
        entry = Entry(command, self.now_ms, "test", request_id=RequestId("ns1", index, b"", index))
        applied = apply_entry(self.state, index, entry, KEYRING)
        assert isinstance(applied.result, Accepted), applied.result
        self.state = applied.state

    def pass_day(self, day: int) -> None:
        self.now_ms = 1000 * (TIME_S + day * DAY_S)
        self._report_health(day)
        self._serve_clients(day)
        self._do_tasks_of_leader()

    def _report_health(self, day: int) -> None:
        """Let an endpoint and a node flap, and give the target of an ALIAS a new address."""
        is_up = day % 2 == 0
        report = AddressReport(ZONE, "lb.cloud.example", (f"198.18.{day // 256}.{day % 256}",))
        for node in NODES[:2]:
            self.do(
                CastVotes(node, (HealthVote(WWW, "192.0.2.1", is_up),), self.state.vote_epochs.get(node, 0))
            )
            self.do(ReportAddresses(node, (report,)))
        self.do(ReportProblem("node_halted", "ns3", "ns3 has halted", 1_000, 61_000))
        self.do(ReportNode("ns3", is_up))
        assert ("192.0.2.1" in self.state.services[WWW].published) == is_up

    def _serve_clients(self, day: int) -> None:
        """Answer an ACME challenge at a new name, and let a user and a token log in."""
        challenge = rrset(f"_acme-challenge.day{day:03}", "TXT", f"{day:043}")
        lease = LeaseKey(ZONE, challenge.name, challenge.type)
        self.do(ChangeZone(ZONE, (AddRdatas(challenge),), leases=(LeaseRequest(lease, 600),)))
        self.do(ExpireLeases((LeasePeriod(lease, self.state.index),)))

        secret = day.to_bytes(32, "big")
        end_ms = self.now_ms + 3_600_000
        self.do(AddUserToken("alice", ApiToken(f"{day:04}", secret, (), end_ms)))
        self.do(AddTokenSession(secret, b"\x04" * 32, end_ms))
        self.do(RecordTokenUses(self.now_ms // 1000 // DAY_S, ("admin",)))

    def _do_tasks_of_leader(self) -> None:
        now_s = self.now_ms // 1000
        for command in filter(None, signing_work(self.state, ZONE, now_s)):
            if command.index == self.state.signing[ZONE].index:  # a new step ends the pass
                self.do(command)
        self.do(NoteDs(ZONE, now_s, (self.state.signing[ZONE].ds_key.tag,), 3600))
        self.do(ApplySchedule(self.now_ms))
        self.do(ExpireFormerRecords(self.now_ms, tuple(sorted(self.state.former_records))))

        for target in sorted(self.state.targets):
            self.do(ReportPush(target, "ns1", self.state.index, ok=True))
        self.do(ReportNotification("ops", "ns1", "delivered", self.state.events_next))


def bytes_by_table(state: State) -> Counter[str]:
    sizes: Counter[str] = Counter()
    for piece in snapshot.dump(state, is_sorted=False):
        sizes[snapshot.split_piece(piece)[0]] += len(piece)
    return sizes


def test_second_year_adds_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in SHORT_LISTS:
        monkeypatch.setattr(limit, 100)
    cluster = AgingCluster()
    peaks: list[Counter[str]] = [Counter(), Counter()]
    for day in range(2 * 365):
        cluster.pass_day(day)
        peaks[day // 365] |= bytes_by_table(cluster.state)

    # Indexes and serials get more digits.
    first, second = peaks
    assert {table: (first[table], size) for table, size in second.items() if size > 1.1 * first[table]} == {}
    assert second["zone"] < 200_000


def test_new_signatures_fill_neither_history_nor_backup() -> None:
    cluster = signed()
    accept(cluster, ChangeZone(ZONE, many(10)))
    first_backup = b"".join(backup.iter_pieces(cluster.state))
    for day in range(60):
        cluster.keep(TIME_S + day * DAY_S)

    zone = cluster.zone
    assert findings(zone, TIME_S + 60 * DAY_S) == []
    assert zone.rrset_count < zone.history_rrsets <= RENEWAL_HISTORY_RRSETS + zone.rrset_count
    assert len(b"".join(backup.iter_pieces(cluster.state))) < 1.2 * len(first_backup)


def test_newest_change_stays_although_it_is_larger_than_the_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.zone.zone.RENEWAL_HISTORY_RRSETS", -100)
    cluster = signed()
    cluster.keep(TIME_S + DAY_S)
    cluster.keep(TIME_S + 15 * DAY_S)
    assert [delta.serial_to for delta in cluster.zone.history] == [cluster.zone.serial]


@pytest.mark.parametrize(("is_signed", "addresses"), [(False, 1), (False, 50), (True, 1)])
def test_estimate_covers_a_zone_after_a_restart(is_signed: bool, addresses: int) -> None:
    cluster = signed() if is_signed else SigningCluster()
    records = rrset("host", "A", *(f"192.0.2.{number}" for number in range(addresses)))
    for ttl in range(100):
        accept(cluster, ChangeZone(ZONE, (PutRRset(replace(records, ttl=ttl)),)))
    assert len(cluster.zone.history) >= 100
    pieces = list(snapshot.dump(State(zones=cluster.state.zones), is_sorted=False))

    loaded = snapshot.load(pieces).zones[ZONE]
    assert zone_bytes(loaded) == zone_bytes(cluster.zone)
    assert 1 < zone_bytes(loaded) / memory_of(tuple(loaded.history)) < 1.6


@pytest.mark.parametrize("comment", ["", "ab"])
def test_history_of_many_short_records_is_limited(monkeypatch: pytest.MonkeyPatch, comment: str) -> None:
    monkeypatch.setattr("node.zone.zone.HISTORY_RRSETS_MAX", 100)
    cluster = SigningCluster()
    records = rrset("host", "A", *(f"192.0.2.{number}" for number in range(250)))
    records = with_comments(records, dict.fromkeys(records.rdatas[1:], comment))
    for ttl in range(25):
        accept(cluster, ChangeZone(ZONE, (PutRRset(replace(records, ttl=ttl)),)))

    assert memory_of(tuple(cluster.zone.history)) < cluster.zone.history_bytes < 100 * 2_500


def test_staged_copy_is_the_same_after_a_restart() -> None:
    cluster = SigningCluster()
    accept(cluster, StageImport("first", ZONE, 0, many(1)))
    accept(cluster, CommitImport(ZONE, "first", 1))
    accept(cluster, StageImport("second", ZONE, 0, many(2)))
    assert snapshot.load(snapshot.dump(cluster.state)).imports == cluster.state.imports


def memory_of(value: object) -> int:
    """Return the bytes of an object and its parts, if these are not shared."""
    if isinstance(value, int) or not value:
        return 0
    parts = astuple(value) if isinstance(value, Struct) else value
    own_bytes = -(-sys.getsizeof(value) // 16) * 16
    return own_bytes + (sum(map(memory_of, parts)) if isinstance(parts, tuple) else 0)
