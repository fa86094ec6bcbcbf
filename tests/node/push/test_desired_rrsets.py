"""The desired records of push targets."""

from typing import Any

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.health.service import Endpoint
from node.push.delivery import plan_of, replacement, sentinel_name, sentinel_rrset
from node.push.desired_rrsets import (
    DesiredRRset,
    desired_rrsets,
    latest_change_index,
    too_large,
    zone_change_index,
)
from node.push.schedule import assignment_order, preferred_nodes
from node.state.apply.push_targets import TARGET
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    HealthVote,
    PutEndpoint,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import (
    ControlPush,
    DeleteRRset,
    EndpointKey,
    PutRRset,
    RecordFailure,
    ReportPush,
    SetOverrides,
)
from node.state.rendezvous import rendezvous_order
from node.state.state import Delivery, PushAttempt
from node.state.terms import UNWRITABLE
from node.state.texts.problems import describe_delivery
from node.zone.name import from_text, to_text
from node.zone.rrset import DNAME, NS, SOA, RRset, make_rrset
from node.zone.zone import HISTORY_DELTAS_MAX, new_zone
from tests.support.push.memory_target import (
    AAAA,
    NODES,
    SETTINGS,
    WWW,
    ZONE,
    A,
    Log,
    addresses,
    rrset,
    service,
    target,
    with_target,
)
from tests.support.state.hosts import LB, put_alias


def desired_of(log: Log, since: int = 0, name: str = "far") -> dict[Any, DesiredRRset]:
    plans = desired_rrsets(log.state, log.state.targets[name].spec, since)
    return {desired.key: desired for plan in plans for desired in plan.rrsets}


def test_known_addresses_include_former_ones() -> None:
    log = with_target("192.0.2.1", "192.0.2.2", "192.0.2.3")
    log.vote("192.0.2.2", up=False)
    log.do(DeleteEndpoint(WWW, "192.0.2.3"))
    desired = desired_of(log)[(WWW, A)]
    assert addresses("192.0.2.1") == desired.rdatas
    assert addresses("192.0.2.1", "192.0.2.2", "192.0.2.3") == desired.owned
    assert (WWW, AAAA) not in desired_of(log)


def test_removed_address_family_is_desired_empty() -> None:
    """With ownership = "name", both families always are desired."""
    log = with_target("192.0.2.1", "2001:db8::1")
    log.do(DeleteEndpoint(WWW, "2001:db8::1"))
    assert desired_of(log)[(WWW, AAAA)].rdatas == ()
    assert desired_of(log)[(WWW, AAAA)].owned != ()
    other = with_target("192.0.2.1", ownership="name")
    assert desired_of(other)[(WWW, AAAA)].rdatas == ()


def test_deleted_service_is_desired_empty_until_report() -> None:
    log = with_target("192.0.2.1")
    log.do(ReportPush("far", "ns1", latest_change_index(log.state, log.state.targets["far"].spec), True))
    log.do(DeleteService(WWW))
    goal = latest_change_index(log.state, log.state.targets["far"].spec)
    assert log.state.index == goal
    assert addresses("192.0.2.1") == desired_of(log)[(WWW, A)].owned
    assert desired_of(log)[(WWW, A)].rdatas == ()
    log.do(ReportPush("far", "ns1", goal, True))
    assert desired_of(log) == {}
    assert latest_change_index(log.state, log.state.targets["far"].spec) == goal


def test_kept_records_of_deleted_service_stay_on_target() -> None:
    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(DeleteEndpoint(WWW, "192.0.2.2"), DeleteService(WWW, keep_records=True))
    desired = desired_of(log)[(WWW, A)]
    assert desired.rdatas == ()
    assert addresses("192.0.2.2") == desired.owned


@pytest.mark.parametrize("own", ["addresses", "name"])
@pytest.mark.parametrize("records", ["all", "services"])
def test_kept_records_are_never_removed(records: str, own: str) -> None:
    service_and_target = PutService(service("192.0.2.1")), TARGET.put(target(records=records, ownership=own))
    log = Log(*service_and_target, zones=True)
    since = log.state.index
    log.do(DeleteService(WWW, keep_records=True))
    present = make_rrset(WWW, A, 5, addresses("192.0.2.1"))
    for desired in (desired_of(log), desired_of(log, since)):
        desired_ = desired.get((WWW, A))
        assert (
            desired_ is None or replacement(desired_, present, log.state.targets["far"].spec.ownership) is None
        )


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, []),
        ({"ownership": "name"}, ["192.0.2.1"]),
        ({"records": "all"}, ["192.0.2.1"]),
        ({"records": "all", "zones": (from_text("example.net"),)}, ["192.0.2.1"]),
    ],
)
def test_ordinary_record_in_place_of_a_deleted_service(fields: dict[str, Any], expected: list[str]) -> None:
    """A target that gets ordinary records, or gives us the whole name, does not lose it with the service."""
    log = Log(PutService(service("192.0.2.1")), TARGET.put(target()), zones=True)
    log.do(DeleteService(WWW), ChangeZone(ZONE, (PutRRset(rrset("www", "A", "192.0.2.1")),)))
    log.do(TARGET.put(target(**fields)))
    assert desired_of(log)[WWW, A].rdatas == addresses(*expected)


def test_recreated_service_knows_former_addresses() -> None:
    log = with_target("192.0.2.1")
    log.do(DeleteService(WWW), PutService(service("192.0.2.9")))
    desired = desired_of(log)[(WWW, A)]
    assert addresses("192.0.2.9") == desired.rdatas
    assert addresses("192.0.2.1", "192.0.2.9") == desired.owned


def test_zones_of_target() -> None:
    other_zones = (from_text("example.net"),)
    assert desired_of(with_target("192.0.2.1", zones=other_zones)) == {}
    assert desired_of(with_target("192.0.2.1", zones=())) != {}


def test_unrelated_entries_make_no_new_plan() -> None:
    log = with_target("192.0.2.1")
    goal = latest_change_index(log.state, log.state.targets["far"].spec)
    log.do(TARGET.put(target("another")), ReportPush("far", "ns2", 1, False, "silent"))
    assert latest_change_index(log.state, log.state.targets["far"].spec) == goal
    log.do(PutEndpoint(WWW, Endpoint("192.0.2.7")))
    assert log.state.index == latest_change_index(log.state, log.state.targets["far"].spec)


def test_verdict_makes_a_new_plan_even_if_the_answer_stays() -> None:
    """The address may have become ours without a plan, as that of a host name, and the target may have it."""
    log = with_target("192.0.2.1")
    log.vote("192.0.2.1", up=False)
    assert log.state.services[WWW].published_index < log.state.index
    assert log.state.index == latest_change_index(log.state, log.state.targets["far"].spec)


def test_unsigned_zone_is_pushed_with_its_own_keys_but_without_aliases() -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    rrsets = [rrset(f"host{number}", "A", "192.0.2.1") for number in range(10)]
    rrsets.append(rrset("@", "CDS", "0 0 0 00"))
    log.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    log.do(*(put_alias(from_text(f"alias{number}", ZONE), ZONE, LB) for number in range(10)))
    assert len(log.state.aliases) == 10
    assert desired_of(log).keys() == {(stored.name, stored.type) for stored in rrsets}


def test_all_records_except_soa_and_apex_ns() -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(ChangeZone(ZONE, (PutRRset(rrset("mail", "MX", "10 mx.example.net.")),)))
    log.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns.example.net.")),)))
    keys = desired_of(log).keys()
    assert keys == {(from_text("mail", ZONE), 15), (from_text("sub", ZONE), NS)}
    assert (ZONE, SOA) not in keys
    assert log.state.index == latest_change_index(log.state, log.state.targets["far"].spec)
    log.do(ReportPush("far", "ns1", latest_change_index(log.state, log.state.targets["far"].spec), True))
    log.do(ChangeZone(ZONE, (DeleteRRset(from_text("mail", ZONE), 15),)))
    assert log.state.index == latest_change_index(log.state, log.state.targets["far"].spec)
    gone = desired_of(log)[(from_text("mail", ZONE), 15)]
    assert gone.rdatas == ()
    assert len(gone.owned) == 1
    assert [each for each in desired_of(log, log.state.index - 1).values() if not each.rdatas] == [gone]


@pytest.mark.parametrize("apex_ns", [True, False])
def test_apex_ns_on_request(apex_ns: bool) -> None:
    log = Log(TARGET.put(target(records="all", apex_ns=apex_ns)), zones=True)
    old = rrset("@", "NS", "old.example.net.")
    new = rrset("@", "NS", "new.example.net.")
    log.do(ChangeZone(ZONE, (PutRRset(old),)))
    log.do(ChangeZone(ZONE, (PutRRset(new),)))
    desired = desired_of(log)
    assert desired.keys() == ({(ZONE, NS)} if apex_ns else set())
    if apex_ns:
        assert new.rdatas == desired[ZONE, NS].rdatas
        assert old.rdatas[0] in desired[ZONE, NS].owned
        log.do(TARGET.put(target(records="all")))
        assert not desired_of(log)


def sync(log: Log) -> dict[Any, RRset]:
    """Apply the desired records to an empty target, and report that."""
    present = apply_desired({}, desired_of(log))
    log.do(ReportPush("far", "ns1", latest_change_index(log.state, log.state.targets["far"].spec), True))
    return present


REMOVAL = DeleteRRset(from_text("static1", ZONE), A)
DISABLED = msgspec.structs.replace(rrset("static1", "A", "192.0.2.1"), disabled=True)


@pytest.mark.parametrize(
    "removal",
    [
        (ChangeZone(ZONE, (REMOVAL,)),),
        (StageImport("i", ZONE, 0, (REMOVAL,)), CommitImport(ZONE, "i", 1)),
        (ChangeZone(ZONE, (PutRRset(DISABLED),)),),
    ],
    ids=["change", "import", "disabled"],
)
def test_records_removed_during_outage(removal: tuple[Command, ...]) -> None:
    """Also after more changes than the zone's history has."""
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1), *step("static", 2))
    present = sync(log)
    log.do(*removal)
    for number in range(HISTORY_DELTAS_MAX + 1):
        log.do(ChangeZone(ZONE, (PutRRset(rrset("busy", "TXT", str(number))),)))
    result = apply_desired(present, desired_of(log))
    assert {to_text(name).partition(".")[0] for name, _ in result} == {"static2", "busy"}


def test_deleted_zone_stays_on_target() -> None:
    """When the zone is created again, the target loses what the new zone does not have."""
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1), *step("static", 2))
    present = sync(log)
    log.do(DeleteZone(ZONE))
    assert apply_desired(present, desired_of(log)) == present
    log.do(TARGET.put(target("another")), PutZone(ZONE, SETTINGS), *step("static", 2))
    assert [name for name, _ in apply_desired(present, desired_of(log))] == [from_text("static2", ZONE)]
    sync(log)
    assert log.state.deliveries["far"].removed_records == ()


def test_deleted_zone_keeps_its_records_beside_one_that_was_deleted_before() -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    text = rrset("www", "TXT", "text")
    log.do(ChangeZone(ZONE, (PutRRset(text),)), PutService(service("192.0.2.1")))
    present = sync(log)
    log.do(DeleteService(WWW), DeleteZone(ZONE))
    assert (WWW, text.type) in apply_desired(present, desired_of(log))


def test_records_of_a_deleted_zone_are_remembered_across_pushes() -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1))
    present = sync(log)
    assert present
    log.do(DeleteZone(ZONE))
    sync(log)
    log.do(PutZone(ZONE, SETTINGS))
    assert apply_desired(present, desired_of(log)) == {}


@pytest.mark.parametrize(("code", "is_repeated"), [("refused", True), (UNWRITABLE, False)])
def test_removal_is_repeated_only_while_the_target_lacks_a_change(code: str, is_repeated: bool) -> None:
    """An unwritable RRset is correct on the target, which would only refuse its next change."""
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1))
    sync(log)
    log.do(ChangeZone(ZONE, (REMOVAL,)))
    failures = (RecordFailure(ZONE, WWW, A, code),)
    log.do(ReportPush("far", "ns1", log.state.index, ok=True, failures=failures, failed=1))
    assert ((REMOVAL.name, A) in desired_of(log)) == is_repeated


@pytest.mark.parametrize(
    "fields",
    [{"records": "services"}, {"records": "all", "zones": (from_text("example.net"),)}],
    ids=["records", "zones"],
)
def test_deleted_zone_is_left_alone_once_the_target_no_longer_gets_it(fields: dict[str, Any]) -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1))
    assert sync(log)
    log.do(DeleteZone(ZONE), TARGET.put(target(**fields)), PutZone(ZONE, SETTINGS))
    assert desired_rrsets(log.state, log.state.targets["far"].spec) == ()


def test_too_many_removed_records_make_target_partial(monkeypatch: pytest.MonkeyPatch) -> None:
    """Until an operator refreshes it."""
    monkeypatch.setattr("node.state.removed_records.REMOVED_RECORDS_MAX", 4)
    log = Log(TARGET.put(target(records="all")), zones=True)
    for number in range(6):
        log.do(ChangeZone(ZONE, (PutRRset(rrset("busy", "TXT", str(number))),)))
    sync(log)
    assert describe_delivery(log.state.deliveries["far"], 1)[0] == "partial"
    log.do(ControlPush("far", "refresh"))
    sync(log)
    assert describe_delivery(log.state.deliveries["far"], 1)[0] == "synced"


def test_import_into_large_zone_makes_target_partial(monkeypatch: pytest.MonkeyPatch) -> None:
    """A comparison would take longer than an election timeout."""
    monkeypatch.setattr("node.state.removed_records.REMOVED_RECORDS_MAX", 2)
    log = Log(TARGET.put(target(records="all")), zones=True)
    log.do(*step("static", 1), *step("static", 2), *step("static", 3))
    for limit, is_forgotten in ((100, False), (3, True)):
        monkeypatch.setattr("node.state.removed_records.COMPARED_RRSETS_MAX", limit)
        change = PutRRset(rrset(f"new{limit}", "A", "192.0.2.9"))
        log.do(StageImport("i", ZONE, 0, (change,)), CommitImport(ZONE, "i", 1))
        assert log.state.deliveries.get("far", Delivery()).forgotten == is_forgotten


@pytest.mark.parametrize(("count", "omitted", "pushed"), [(100_000, (), [ZONE]), (100_001, (ZONE,), [])])
def test_too_large_zone_is_omitted(count: int, omitted: object, pushed: object) -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    large = msgspec.structs.replace(log.state.zones[ZONE], rrset_count=count)
    state = msgspec.structs.replace(log.state, zones=log.state.zones.set(ZONE, large))
    assert too_large(state, state.targets["far"].spec) == omitted
    assert [plan.zone for plan in desired_rrsets(state, state.targets["far"].spec)] == pushed


steps = st.lists(
    st.tuples(
        st.sampled_from(["add", "remove", "vote", "delete", "static", "disable", "unstatic"]), st.integers(1, 4)
    ),
    max_size=12,
)


@given(before=steps, after=steps, records=st.sampled_from(["services", "all"]))
@example(before=[], after=[("static", 1), ("static", 2)], records="all")
def test_incremental_plan_gives_same_records(before: Any, after: Any, records: str) -> None:
    log = Log(PutService(service("192.0.2.1")), TARGET.put(target(records=records)), zones=True)
    apply_steps(log, before)
    plan = latest_change_index(log.state, log.state.targets["far"].spec)
    present = apply_desired({}, desired_of(log))
    apply_steps(log, after)
    assert apply_desired({}, desired_of(log)) == apply_desired(present, desired_of(log, plan))

    # The same holds if the zone's history no longer reaches back to that plan.
    zone = log.state.zones[ZONE]
    zone = msgspec.structs.replace(zone, history=zone.history[-1:])
    log.state = msgspec.structs.replace(log.state, zones=log.state.zones.set(ZONE, zone))
    assert apply_desired({}, desired_of(log)) == apply_desired(present, desired_of(log, plan))


@pytest.mark.parametrize(
    ("name", "expected"),
    [("www", {"www": A}), ("ns.sub", {"ns.sub": A, "sub": NS}), ("gone.old", {"old": DNAME})],
)
def test_retried_name_comes_with_our_records_that_hide_it(name: str, expected: dict[str, int]) -> None:
    log = Log(PutService(service("192.0.2.1")), zones=True)
    rrsets = rrset("sub", "NS", "ns.sub"), rrset("ns.sub", "A", "192.0.2.2"), rrset("old", "DNAME", "new")
    log.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    (plan,) = desired_rrsets(log.state, target(records="all"), log.state.index, again=[from_text(name, ZONE)])
    expected_keys = {(from_text(owner, ZONE), type_) for owner, type_ in expected.items()}
    assert {desired.key for desired in plan.rrsets} == expected_keys


def test_changed_glue_comes_with_its_delegation() -> None:
    log = Log(TARGET.put(target(records="all")), zones=True)
    rrsets = rrset("sub", "NS", "ns.sub"), rrset("ns.sub", "A", "192.0.2.2")
    log.do(*(ChangeZone(ZONE, (PutRRset(added),)) for added in rrsets))
    assert desired_of(log, log.state.index - 1).keys() == {(added.name, added.type) for added in rrsets}


def apply_steps(log: Log, changes: Any) -> None:
    for action, number in changes:
        log.do(*step(action, number))


def step(action: str, number: int) -> tuple[Command, ...]:
    address = f"192.0.2.{number}"
    static = rrset(f"static{number}", "A", address)
    votes = (HealthVote(WWW, address, number % 2 == 0),)
    return {
        "add": (PutEndpoint(WWW, Endpoint(address)),),
        "remove": (DeleteEndpoint(WWW, address),),
        "vote": tuple(CastVotes(node, votes) for node in NODES[:2]),
        "delete": (DeleteService(WWW), PutService(service(address))),
        "static": (ChangeZone(ZONE, (PutRRset(static),)),),
        "disable": (ChangeZone(ZONE, (PutRRset(msgspec.structs.replace(static, disabled=True)),)),),
        "unstatic": (ChangeZone(ZONE, (DeleteRRset(static.name, A),)),),
    }[action]


def apply_desired(present: dict[Any, RRset], rrsets: dict[Any, DesiredRRset]) -> dict[Any, RRset]:
    """Return the records of a server after a push."""
    result = dict(present)
    for key, each in rrsets.items():
        change = replacement(each, result.get(key), "addresses")
        if change is not None and change.after is not None:
            result[key] = change.after
        elif change is not None:
            result.pop(key, None)
    return result


@given(
    ours=st.sets(st.integers(1, 6)),
    former=st.sets(st.integers(1, 6)),
    existing=st.sets(st.integers(1, 9)),
    ttl=st.sampled_from([5, 60]),
)
def test_replacement_keeps_foreign_records(
    ours: set[int], former: set[int], existing: set[int], ttl: int
) -> None:
    rdatas = {number: bytes((192, 0, 2, number)) for number in range(10)}
    known = tuple(rdatas[number] for number in sorted(ours | former))
    each = DesiredRRset(WWW, A, 5, tuple(rdatas[number] for number in sorted(ours)), known)
    present = make_rrset(WWW, A, ttl, [rdatas[number] for number in existing]) if existing else None
    change = replacement(each, present, "addresses")
    result = present if change is None else change.after
    expected = {rdatas[number] for number in ours | (existing - ours - former)}
    assert set(result.rdatas if result is not None else ()) == expected
    if ours and result is not None:
        assert result.ttl == 5
    if change is not None:
        assert change.before != change.after


def test_sentinel_round_trip() -> None:
    name = sentinel_name(ZONE)
    assert plan_of(sentinel_rrset(name, 48_240)) == 48_240
    assert plan_of(None) == 0
    assert plan_of(rrset("_quorumdns", "TXT", '"plan=x"', '"something"', '"plan="')) == 0


def test_assignment_order() -> None:
    """The node that pushed last is first. Failed nodes are not waited for."""
    ranked = rendezvous_order(NODES, "far")
    assert sorted(ranked) == sorted(NODES)
    assert rendezvous_order(tuple(reversed(NODES)), "far") == ranked
    assert len({rendezvous_order(NODES, f"target{number}")[0] for number in range(20)}) > 1
    last = ranked[2]
    delivery = Delivery(
        applied_index=7, attempts=((last, PushAttempt(7, True, 0)), (ranked[0], PushAttempt(7, False, 0)))
    )
    ordered = assignment_order(NODES, "far", delivery)
    assert ordered == (last, ranked[0], ranked[1])
    assert delivery.has_failed(ranked[0])
    assert preferred_nodes(ranked[1], ordered, delivery, None) == (last,)
    assert preferred_nodes(ranked[1], ordered, delivery, {ranked[0], ranked[1]}) == ()


def test_drained_endpoint_is_not_desired() -> None:
    """An override without effect makes no new plan."""
    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(SetOverrides((EndpointKey(WWW, "192.0.2.1"),), "drain"))
    index = log.state.index
    assert addresses("192.0.2.2") == desired_of(log)[(WWW, A)].rdatas
    log.do(SetOverrides((EndpointKey(WWW, "192.0.2.2"),), "up"))
    assert latest_change_index(log.state, log.state.targets["far"].spec) == index


def test_zone_without_history_is_searched_once() -> None:
    zone = new_zone(ZONE, [make_rrset(WWW, A, 60, [b"1234"])], 7)
    assert zone_change_index(zone) == 7
    msgspec.structs.force_setattr(zone.nodes[WWW], "index", 8)  # a second search would find this
    assert zone_change_index(zone) == 7
    for index in range(9, 99):  # some of these zones get the memory address of an earlier one
        assert zone_change_index(new_zone(ZONE, [make_rrset(WWW, A, 60, [b"1234"])], index)) == index
