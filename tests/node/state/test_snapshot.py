"""Snapshots, digests, and differences between states."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.health.selection import SERVICE_TYPES
from node.state import snapshot
from node.state.apply.push_targets import TARGET
from node.state.backup import iter_pieces
from node.state.changes import comparison
from node.state.machine import apply
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    CommitImport,
    DeleteService,
    HealthVote,
    PutZone,
    StageImport,
)
from node.state.model.command_types import PutRRset, Target
from node.state.publishers import has_publisher
from node.state.snapshot import BadState, digest, dump, load
from node.state.state import State
from node.zone.name import from_text
from node.zone.rrset import RRSIG, SOA, TXT, A, RRset
from raft.formats import FORMAT
from tests.support.state.commands import accept
from tests.support.state.machine import COMMANDS, SETTINGS, WWW, ZONE, rrset, seeded
from tests.support.state.restore import restore


def compare(before: State, after: State) -> list[comparison.Difference]:
    return list(comparison.compare(before, after, dump(before), dump(after)))


def comparable(state: State) -> dict[tuple[object, ...], object]:
    """Return everything that can differ, by kind and name."""
    result: dict[tuple[object, ...], object] = {}
    for name, zone in state.zones.items():
        result["zone", name] = True
        for each in zone.iter_rrsets():
            if each.type != SOA and not (each.type in SERVICE_TYPES and has_publisher(state, each.name)):
                result["rrset", name, each.name, each.type] = each
    result |= {("service", fqdn): each.service for fqdn, each in state.services.items()}
    return result | {("target", name): each.spec for name, each in state.targets.items()}


@given(st.lists(COMMANDS, max_size=15), st.lists(COMMANDS, max_size=15))
def test_state_differences(first_commands: list[Command], second_commands: list[Command]) -> None:
    first = seeded()
    second = seeded()
    for command in first_commands:
        first.do(command)
    for command in second_commands:
        second.do(command)
    before = comparable(first.state)
    after = comparable(second.state)
    expected = sorted(
        (str(key[0]), "removed" if key not in after else "added" if key not in before else "changed")
        for key in before | after
        if key not in after or key not in before or before[key] != after[key]
    )
    assert sorted((each.kind, each.change) for each in compare(first.state, second.state)) == expected


@given(st.lists(COMMANDS, max_size=15))
def test_no_differences_after_restore(history: list[Command]) -> None:
    before = seeded()
    for command in history:
        before.do(command)
    assert compare(before.state, restore(before.state).state) == []


def test_records_in_place_of_a_service_are_a_difference() -> None:
    first = seeded()
    second = seeded()
    second.do(DeleteService(WWW, keep_records=True))
    differences = {(difference.kind, difference.change) for difference in compare(first.state, second.state)}
    assert differences == {("service", "removed"), ("rrset", "added")}


def test_votes_are_not_compared() -> None:
    first = seeded()
    second = seeded()
    for node in ("ns1", "ns2"):
        second.do(CastVotes(node, (HealthVote(WWW, "192.0.2.1", False),)))
    assert compare(first.state, second.state) == []


def test_texts_of_differences() -> None:
    first = seeded()
    second = seeded()
    first.do(ChangeZone(ZONE, (PutRRset(rrset("a", "A", "192.0.2.1")),)))
    second.do(ChangeZone(ZONE, (PutRRset(rrset("a", "A", "192.0.2.2", "192.0.2.3", ttl=5)),)))
    first.do(ChangeZone(ZONE, (PutRRset(msgspec.structs.replace(rrset("b", "TXT", "x"), disabled=True)),)))
    second.do(PutZone(from_text("new.test"), SETTINGS))
    second.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53")))
    second.do(DeleteService(WWW))
    differences = [
        (each.change, each.name, each.before, each.after) for each in compare(first.state, second.state)
    ]
    assert ("changed", "a.example.org. A", "60 192.0.2.1", "5 192.0.2.2, 192.0.2.3") in differences
    assert ("removed", "b.example.org. TXT", '60 "x" (disabled)', "") in differences
    assert ("added", "new.test. NS", "", "3600 ns1.example.org.") in differences
    assert ("added", "knot", "", "192.0.2.53:53") in differences
    service = "http port 80, active-active, ttl 5: 192.0.2.1 192.0.2.2 192.0.2.3"
    assert ("removed", "www.example.org.", service, "") in differences


@given(st.lists(COMMANDS, max_size=30))
def test_snapshot_round_trip(history: list[Command]) -> None:
    """Both states apply later entries to equal digests."""
    cluster = seeded()
    for command in history[: len(history) // 2]:
        cluster.do(command)
    replica = load(dump(cluster.state, is_sorted=False))
    assert cluster.state == replica == load(dump(cluster.state))
    for command in history[len(history) // 2 :]:
        cluster.do(command)
        replica = apply(replica, replica.index + 1, cluster.log[-1]).state
    assert cluster.state == replica
    assert digest(cluster.state) == digest(replica)


@given(st.lists(COMMANDS, max_size=20))
def test_replayed_log_gives_same_state(history: list[Command]) -> None:
    cluster = seeded()
    for command in history:
        cluster.do(command)
    replayed = State(format=FORMAT)
    for index, data in enumerate(cluster.log, 1):
        replayed = apply(replayed, index, data).state
    assert cluster.state == replayed


@given(st.binary(max_size=200))
def test_any_bytes_in_log_raise_nothing(data: bytes) -> None:
    for entry in (data, b"\x01" + data):
        apply(State(), 1, entry)


def test_damaged_snapshots_are_rejected() -> None:
    cluster = seeded()
    pieces = list(dump(cluster.state))
    damaged = [
        pieces[:-1],
        pieces[1:],
        [pieces[0], *pieces],
        [pieces[0], *pieces[2:]],
        [*pieces[:-1], pieces[-1].replace(b"end", b"and", 1)],
        [*pieces, pieces[-1]],
        [msgspec.msgpack.encode(["format", 99]), *pieces[1:]],
        [pieces[0], b"\xff", *pieces[1:]],
        [pieces[0], msgspec.msgpack.encode(["rrsets", []]), *pieces[1:]],
        [piece.replace(b"ns2", b"ns8") for piece in pieces],
    ]
    for each in damaged:
        with pytest.raises(BadState):
            load(each)


def test_import_in_parts_goes_on_after_a_restart() -> None:
    cluster = seeded()
    staged = rrset("new", "A", "192.0.2.7")
    accept(cluster, StageImport("import", ZONE, 0, (PutRRset(staged),)))
    cluster.state = load(dump(cluster.state, is_sorted=False))
    assert cluster.state.zones[ZONE].get(staged.name, A) is None
    accept(cluster, CommitImport(ZONE, "import", 1))
    assert cluster.state.zones[ZONE].get(staged.name, A) == staged


def test_few_large_rows_are_split_into_pieces() -> None:
    """A backup is read one piece at a time, and a piece that is too large counts as damage."""
    cluster = seeded()
    strings = (b"\xf9" + bytes(249)) * 240
    for number in range(40):
        large = RRset(from_text(f"t{number}", ZONE), TXT, 60, (strings,))
        accept(cluster, ChangeZone(ZONE, (PutRRset(large),)))
    assert max(map(len, iter_pieces(cluster.state))) < 2 * 1024 * 1024


def test_digest_of_different_states() -> None:
    cluster = seeded()
    digests = {digest(cluster.state)}
    for command in (
        CastVotes("ns1", (HealthVote(WWW, "192.0.2.1", False),)),
        ChangeZone(ZONE, (PutRRset(rrset("x", "A", "192.0.2.1")),)),
        TARGET.put(Target("t", "rfc2136")),
        ClearVotes("ns1"),
    ):
        cluster.do(command)
        assert digest(cluster.state) not in digests
        digests.add(digest(cluster.state))


@pytest.mark.parametrize(("ttl", "size"), [(2**40, 1), (60, 70_000)])
@pytest.mark.parametrize("type_", [RRSIG, TXT])
def test_impossible_records_are_refused(type_: int, ttl: int, size: int) -> None:
    rows = [(1, RRset(WWW, A, 60, (bytes(4),))), (1, RRset(WWW, type_, ttl, (bytes(size),)))]
    pieces = ["format", 1], ["zone", snapshot.ZoneHead(ZONE, 1, bytes(16), ())], ["rrsets", rows]
    with pytest.raises(BadState, match="cannot be read"):
        load(map(msgspec.msgpack.encode, pieces))
