"""Client classes in the State: refusals, snapshots, backups, plans and undo."""

import pytest

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state import snapshot
from node.state.apply.classes import CLASS, iter_class_rrsets, match_client
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import DesiredState, decode, encode, make_plan
from node.state.changes.undo import plan_undo
from node.state.model.class_types import ClassMap, ClientClass, PutClassMap
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    PutService,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import Accepted, Refused, State
from node.zone.name import from_text
from tests.support.state.classes import SIGN, for_class, put_map, with_classes
from tests.support.state.machine import WWW, ZONE, rrset
from tests.support.state.restore import restore


def service_at(label: str) -> PutService:
    return PutService(Service(from_text(label, ZONE), ZONE, Check("tcp", 80), (Endpoint("192.0.2.1"),)))


def contents(state: State) -> object:
    return (
        {each.spec for each in state.classes.values()},
        {(each.name, each.classes, each.data) for each in state.class_maps.values()},
        {each.key: each.rrset for each in iter_class_rrsets(state)},
    )


def test_own_networks_come_first_then_maps_by_name() -> None:
    state = with_classes(put_map("carriers", mobile="203.0.112.0/23")).state
    assert [
        match_client(state, each).describe()
        for each in ("10.1.2.3", "::ffff:198.51.100.1", "203.0.113.9", "127.0.0.1")
    ] == [
        "the class office by its own networks, like all of 10.0.0.0/8",
        "the class eu by the map regions, like all of 198.51.100.0/25",
        "the class mobile by the map carriers, like all of 203.0.112.0/23",
        "no class, like all of 64.0.0.0/2",
    ]
    assert not any("10.0.0.0" in repr(each) for each in state.events.values())


@pytest.mark.parametrize(
    ("commands", "text"),
    [
        ([CLASS.put(ClientClass("lab", ("10.0.0.0/8",)))], "both classes lab and office"),
        ([CLASS.put(ClientClass("lab", ("10.0.0.1/8",)))], "write 10.0.0.0/8"),
        ([CLASS.put(ClientClass("a.b"))], "is not a valid class name"),
        (
            [BatchCommand(tuple(CLASS.put(ClientClass(f"c{each}")) for each in range(248)))],
            "there are 250 classes",
        ),
        ([PutClassMap(ClassMap("bad", ("eu",), b"x"))], "damaged"),
        ([CLASS.delete("office")], "it has records"),
        ([CLASS.delete("eu")], "in the map regions"),
        ([for_class("lab", "a", "A", "10.0.0.1")], "no class lab"),
        ([for_class("eu", "sub", "NS", "ns")], "the same for all"),
        ([for_class("eu", "www", "CNAME", "a")], "CNAME for some"),
        ([for_class("eu", "a", "CNAME", "b"), for_class("us", "a", "TXT", "x")], "CNAME for some"),
        (
            [for_class("eu", "a", "TXT", "x"), ChangeZone(ZONE, (PutRRset(rrset("a", "CNAME", "b")),))],
            "CNAME for some",
        ),
        ([for_class("eu", "a", "CNAME", "b"), service_at("a")], "CNAME for some"),
        ([SIGN, for_class("eu", "www", "A", "10.0.0.1"), DeleteService(WWW)], "in a signed zone"),
        ([SIGN, for_class("eu", "mail", "TXT", "x")], "in a signed zone"),
        ([for_class("eu", "mail", "TXT", "x"), SIGN], "in a signed zone"),
        ([SIGN, ChangeZone(ZONE, (DeleteRRset(from_text("mail", ZONE), 1),))], "in a signed zone"),
    ],
)
def test_refusals(commands: list[Command], text: str) -> None:
    result = with_classes(*commands[:-1]).do(commands[-1]).result
    assert isinstance(result, Refused)
    assert text in result.detail


def test_snapshot_and_backup_have_classes() -> None:
    state = with_classes(for_class("eu", "mail", "A", "192.0.2.26")).state
    assert contents(state) == contents(snapshot.load(snapshot.dump(state))) == contents(restore(state).state)


@pytest.mark.parametrize(
    "command",
    [
        CLASS.put(ClientClass("office", sites=("fra",))),
        BatchCommand((CLASS.put(ClientClass("lab")), for_class("lab", "a", "TXT", "x"))),
        BatchCommand((for_class("office", "mail", "A"), CLASS.delete("office"))),
        BatchCommand((DeleteService(WWW), DeleteZone(ZONE))),
    ],
)
def test_undo(command: Command) -> None:
    before = contents(with_classes().state)
    cluster = with_classes(command)
    entry = find_entry(cluster.state.audit, cluster.state.index)
    assert entry is not None
    assert contents(cluster.state) != before
    cluster.do(BatchCommand(plan_undo(cluster.state, entry, lambda: None).steps))
    assert contents(cluster.state) == before


def test_plan_moves_a_network_and_prunes_only_unused_classes() -> None:
    cluster = with_classes(CLASS.put(ClientClass("old")))
    desired = decode(
        encode(
            DesiredState(
                objects=(CLASS.put(ClientClass("lab", ("10.0.0.0/8",))), CLASS.put(ClientClass("office")))
            )
        )
    ).desired
    cluster.do(BatchCommand(make_plan(cluster.state, desired, prune=True).steps))
    assert set(cluster.state.classes) == {"eu", "us", "lab", "office"}
    assert make_plan(cluster.state, desired, prune=True).steps == ()


def test_staged_change_cannot_end_records_of_a_class() -> None:
    stage = StageImport("plan", ZONE, 0, (PutRRset(rrset("a", "CNAME", "b")),))
    result = with_classes(for_class("eu", "a", "TXT", "x"), stage).do(CommitImport(ZONE, "plan", 1)).result
    assert isinstance(result, Refused)
    assert "CNAME for some" in result.detail


def test_service_can_replace_a_signed_record_that_a_class_has() -> None:
    remove = ChangeZone(ZONE, (DeleteRRset(from_text("mail", ZONE), 1),))
    assert isinstance(with_classes(SIGN).do(BatchCommand((remove, service_at("mail")))).result, Accepted)


def test_rrsets_of_all_classes_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.classes.RRSETS_MAX", 1)
    cluster = with_classes(for_class("office", "mail", "A", "10.0.0.26"))
    assert isinstance(cluster.do(for_class("eu", "mail", "A", "10.0.0.27")).result, Refused)
