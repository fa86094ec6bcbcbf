"""Client classes in the State: refusals, snapshots, backups, plans and undo."""

from collections.abc import Callable

import pytest
from immutables import Map
from msgspec.structs import replace

from node.health.check import Check
from node.health.service import Endpoint, HostName, Service
from node.state import snapshot
from node.state.apply.classes import CLASS, find_class_rrset, iter_class_rrsets, match_client
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import DesiredState, decode, encode, make_plan
from node.state.changes.undo import plan_undo
from node.state.model.class_types import ChangeClassRRset, ClassMap, ClassRRset, ClientClass, PutClassMap
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import Accepted, Refused, State
from node.zone.class_map import MAPS_MAX
from node.zone.name import Name, from_text
from node.zone.rrset import RRset
from tests.support.state.classes import SIGN, for_class, put_map, with_classes
from tests.support.state.commands import SHOP, accept, refusal
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset
from tests.support.state.restore import START, parts, pieces, restore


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


def for_office(records: RRset, zone: Name = ZONE) -> ChangeClassRRset:
    return ChangeClassRRset((zone, records.name, records.type, "office"), (PutRRset(records),))


_OFFICE_MAIL = rrset("mail", "A", "10.0.0.26")


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (CLASS.put(ClientClass("lab", ("2001:DB8:1::/48",))), "not in its canonical form"),
        (for_office(replace(_OFFICE_MAIL, name=SHOP)), "not inside the zone"),
        (for_office(replace(_OFFICE_MAIL, disabled_rdatas=(bytes(4),))), "cannot be disabled"),
        (for_class("office", "mail", "HTTPS", "1 . ipv4hint=auto"), "cannot have automatic hints"),
    ],
    ids=["network", "name", "disabled", "hint"],
)
def test_invalid_networks_and_records_are_refused(command: Command, text: str) -> None:
    assert text in refusal(with_classes(), command)


@pytest.mark.parametrize(
    "records",
    [
        rrset("mail", "HTTPS", "1 . ipv4hint=10.0.0.25"),
        replace(rrset("mail", "HTTPS", "1 . ipv4hint=auto"), type=65_300),
    ],
    ids=["fixed hint", "private type with the bytes of an automatic hint"],
)
def test_class_can_have_records_without_automatic_hints(records: RRset) -> None:
    command = for_office(records)
    assert find_class_rrset(with_classes(command).state, command.key).rrset == records


def test_class_can_replace_the_cname_of_a_service() -> None:
    endpoints = (Endpoint(HostName("lb.example.net")),)
    service = Service(from_text("app", ZONE), ZONE, Check("tcp", 80), endpoints, answer="cname")
    command = for_class("office", "app", "CNAME", "mail")
    assert find_class_rrset(with_classes(PutService(service), command).state, command.key)


def test_records_in_the_parent_zone_do_not_conflict_with_a_cname() -> None:
    child = from_text("sub", ZONE)
    cluster = with_classes(for_class("office", "a.sub", "TXT", "x"), PutZone(child, SETTINGS))
    command = for_office(rrset("a.sub", "CNAME", "mail"), child)
    accept(cluster, command)
    assert find_class_rrset(cluster.state, command.key)


def test_batch_cannot_hide_the_records_that_it_gives_to_a_class() -> None:
    cname = rrset("a", "CNAME", "mail")
    put_cname = ChangeZone(ZONE, (PutRRset(cname),))
    delete_cname = ChangeZone(ZONE, (DeleteRRset(cname.name, cname.type),))
    batch = BatchCommand((delete_cname, for_class("eu", "a", "TXT", "x"), put_cname))
    assert "CNAME for some" in refusal(with_classes(put_cname), batch)


def test_changed_class_keeps_its_number_in_answer_tables() -> None:
    cluster = with_classes(CLASS.put(ClientClass("old")), CLASS.put(ClientClass("lab")), CLASS.delete("old"))
    number = cluster.state.classes["lab"].number
    accept(cluster, CLASS.put(ClientClass("lab", sites=("fra",))))
    assert cluster.state.classes["lab"].number == number


def test_plan_shows_the_sites_of_a_new_class() -> None:
    desired = DesiredState(objects=(CLASS.put(ClientClass("lab", sites=("fra", "nyc"))),))
    differences = make_plan(with_classes().state, desired).differences
    (created,) = (difference for difference in differences if difference.name == "lab")
    assert "fra nyc" in created.text


def test_map_adds_to_the_own_networks_of_a_class() -> None:
    state = with_classes(put_map("branches", office="9.0.0.0/8 11.0.0.0/8 ::/96")).state
    own = match_client(state, "10.1.2.3")
    assert own.known.spec.name == "office"
    assert own.map == ""
    # The last address is the same number as 10.1.2.3.
    for address in ("9.255.255.255", "11.0.0.0", "::a01:203"):
        assert match_client(state, address).map == "branches"


# --- limits ---------------------------------------------------------------------------------------


def test_networks_of_all_classes_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.classes.NETWORKS_MAX", 3)
    cluster = with_classes(CLASS.put(ClientClass("lab", ("172.16.0.0/12",))))
    assert "can list at most" in refusal(cluster, CLASS.put(ClientClass("guests", ("192.168.0.0/16",))))


def test_map_can_be_replaced_at_the_limit_of_maps() -> None:
    cluster = with_classes(*(put_map(f"map{number}", eu="9.0.0.0/8") for number in range(MAPS_MAX - 1)))
    assert "at most 8 maps" in refusal(cluster, put_map("another", eu="11.0.0.0/8"))
    accept(cluster, put_map("regions", eu="11.0.0.0/8"))
    assert match_client(cluster.state, "11.0.0.1").map == "regions"


def test_records_at_one_name_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.classes.NAME_BYTES_MAX", 1024)
    texts = [letter * 250 for letter in "abc"]
    cluster = with_classes(for_class("eu", "a", "TXT", *texts))
    assert "1 KiB of records at a name" in refusal(cluster, for_class("us", "a", "TXT", *texts))


def test_limit_of_names_refuses_only_new_names(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = with_classes(for_class("eu", "a", "TXT", "x"))
    monkeypatch.setattr("node.state.apply.classes.NAMES_MAX", 1)  # with two names, the reserves are used up too
    accept(cluster, for_class("us", "a", "TXT", "x"))
    assert "at most 1 names" in refusal(cluster, for_class("us", "b", "TXT", "x"))
    move = BatchCommand((for_class("us", "a", "TXT"), for_class("us", "b", "TXT", "x")))
    assert "at most 1 names" in refusal(cluster, move)


def test_batch_cannot_move_names_to_a_zone_without_a_share(monkeypatch: pytest.MonkeyPatch) -> None:
    def in_shop(label: str) -> ChangeClassRRset:
        name = from_text(label, SHOP)
        records = replace(rrset(label, "TXT", "x"), name=name)
        return ChangeClassRRset((SHOP, name, records.type, "eu"), (PutRRset(records),))

    cluster = with_classes(PutZone(SHOP, SETTINGS), in_shop("a"), for_class("eu", "a", "TXT", "x"))
    monkeypatch.setattr("node.state.apply.classes.NAMES_MAX", 2)
    move = BatchCommand((for_class("eu", "a", "TXT"), in_shop("b")))
    assert "at most 2 names" in refusal(cluster, move)


# --- damaged backups ------------------------------------------------------------------------------


def with_networks(state: State, name: str, *networks: str) -> State:
    row = replace(state.classes[name], spec=ClientClass(name, networks))
    return replace(state, classes=state.classes.set(name, row))


def with_class_rrset(state: State, records: RRset, zone: Name = ZONE) -> State:
    return replace(state, class_rrsets=Map({records.name: (ClassRRset("office", zone, records, 1),)}))


def without_class(state: State, name: str) -> State:
    return replace(state, classes=state.classes.delete(name))


_UPPER_CASE_NAME = Name(b"\x01A" + ZONE)


@pytest.mark.parametrize(
    ("damage", "text"),
    [
        (lambda state: with_networks(state, "eu", "10.0.0.0/8"), "both classes eu and office"),
        (lambda state: with_networks(state, "eu", "1.0.0.0/8", "2.0.0.0/8", "3.0.0.0/8"), "can list at most"),
        (lambda state: without_class(state, "eu"), "classes conflict"),
        (lambda state: without_class(state, "office"), "classes conflict"),
        (lambda state: with_class_rrset(state, replace(_OFFICE_MAIL, name=SHOP), SHOP), "classes conflict"),
        (lambda state: with_class_rrset(state, replace(_OFFICE_MAIL, name=_UPPER_CASE_NAME)), "not inside"),
    ],
    ids=["shared network", "many networks", "class of a map", "class of records", "zone", "name"],
)
def test_backup_with_damaged_classes_is_refused(
    damage: Callable[[State], State], text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The part with the damage is refused, so the rest of the backup need not be sent."""
    monkeypatch.setattr("node.state.apply.classes.NETWORKS_MAX", 2)
    without_end = pieces(damage(with_classes().state))[:-1]
    (part,) = parts(without_end, len(without_end))
    cluster = MemoryCluster()
    accept(cluster, START)
    assert text in refusal(cluster, part)
