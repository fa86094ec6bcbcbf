"""Whatever a tenant sends, the zones of others keep their records and answers, and shared stores keep their data."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from hypothesis import Phase, example, find, given, settings
from hypothesis import strategies as st

from node.dns.lookup import lookup, zone_for
from node.state import draft
from node.state.apply import classes, deduplication, leases, secondary_zones
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import with_usage
from node.state.apply.secondary_zones import followed_members
from node.state.changes import audit_log
from node.state.draft import Draft
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteZone,
    PutZone,
    RequestId,
    StageImport,
)
from node.state.model.command_types import LeaseRequest, PutRRset, Target
from node.state.model.secondary_types import FollowCatalog, PromoteZone, SecondaryZone
from node.state.name_servers import name_servers_at
from node.state.state import Accepted, Refused, State
from node.state.texts.events import event_text
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text, is_within, to_text
from node.zone.rrset import DS, GENERATED_TYPES, NS, SOA, TXT, A, RRset
from node.zone.zone import Replacement, Zone
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster
from tests.support.state.hosts import ORG, HostCluster, record
from tests.support.tenant_requests import (
    FOLLOWED_CATALOG,
    OTHER_ZONES,
    SECONDARY_ZONE,
    WAYS,
    HttpRequest,
    Records,
    TenantCluster,
    TenantRequest,
    Update,
    catalog_transfer,
    requests,
)

DELEGATIONS = frozenset(map(from_text, ("team.corp.test", "new.corp.test", SECONDARY_ZONE)))
"""The tenant's zones below zones of others."""
INNER = from_text("inner.tenant.test")
VICTIM, CORP, TENANT = map(from_text, ("victim.test", "corp.test", "tenant.test"))
SIGN = HttpRequest("PUT", "/v1/zones/tenant.test/dnssec", {})


def put_zone(zone: str, host: str = "ns.example.") -> HttpRequest:
    return HttpRequest("PUT", f"/v1/zones/{zone}", {"nameservers": [host]})


def put_records(zone: str, name: str, type_: str, value: str) -> ChangeZone:
    return ChangeZone(from_text(zone), (PutRRset(Records(name, type_, (value,)).as_rrset()),))


def accept(cluster: FakeCluster, *commands: Command) -> None:
    for command in commands:
        result = cluster.do(command, "admin")
        assert isinstance(result, Accepted), result


def records_of(zone: Zone) -> set[RRset]:
    """Return the RRsets without serial, signatures, and the tenant's delegations."""
    rrsets = (rrset for rrset in zone.iter_rrsets() if rrset.type not in (SOA, *GENERATED_TYPES))
    return {rrset for rrset in rrsets if rrset.name not in DELEGATIONS or rrset.type not in (NS, DS)}


def iter_questions(state: State) -> Iterator[tuple[Name, int]]:
    """Yield questions for the names of others, and for some that do not exist."""
    for zone in OTHER_ZONES:
        names = {rrset.name for rrset in records_of(state.zones[from_text(zone)])}
        names |= {from_text(f"{label}.{zone}") for label in ("shop", "www", "below._acme-challenge")}
        for name in names:
            yield from ((name, type_) for type_ in (A, NS, DS, TXT) if (name, type_) != (INNER, DS))


QUESTIONS = list(iter_questions(TenantCluster().state))


def seen_by_others(state: State) -> dict[object, object]:
    """Return the records, services and answers of the zones that the tenant does not own.

    One of these zones has the tenant's zone as its parent, so the tenant decides its DS.
    """
    others = [from_text(zone) for zone in OTHER_ZONES]
    seen: dict[object, object] = {zone: records_of(state.zones[zone]) for zone in others}
    seen["services"] = [fqdn for fqdn, value in state.services.items() if value.service.zone in others]
    seen["leases"] = [key for key in state.leases if key.zone in others]
    seen["classes"] = [rrset for rrset in classes.iter_class_rrsets(state) if rrset.zone in others]
    for name, type_ in QUESTIONS:
        answer = lookup(state.zones, name, type_)
        zone = zone_for(state.zones, name, type_)
        referral = [rrset for rrset in answer.authority if rrset.type != SOA]
        seen[name, type_] = zone and zone.name, answer.kind, answer.answer, referral, answer.glue
    return seen


def is_granted_in_parent(state: State, request: TenantRequest) -> bool:
    """Return whether an UPDATE is for the names of a zone that the tenant has deleted.

    The grant of a TSIG key is for names, so it still covers them when they belong to the parent zone again.
    """
    team = from_text("team.corp.test")
    if not isinstance(request, Update) or team in state.zones:
        return False
    return all(is_within(from_text(records.name), team) for records in request.rrsets)


@settings(max_examples=2 * settings().max_examples)
@given(st.lists(requests(), min_size=3, max_size=10))
@example([put_zone("tenant.test", "www.victim.test."), SIGN])
@example([put_zone("www.victim.test")])
@example([catalog_transfer("_acme-challenge.victim.test")])
@example([catalog_transfer("below._acme-challenge.victim.test")])
@example([catalog_transfer("test")])
@example([Update("corp.test", "add", (Records("www.team.corp.test", "A", ("192.0.2.1",)),))])
def test_zones_of_others_stay_unchanged(sent: list[TenantRequest]) -> None:
    cluster = TenantCluster()
    before = seen_by_others(cluster.state)
    for request in sent:
        if is_granted_in_parent(cluster.state, request):
            continue
        cluster.send(request)
        assert seen_by_others(cluster.state) == before, request
    for _ in range(2):
        cluster.pass_time()
        assert seen_by_others(cluster.state) == before
    assert with_usage(cluster.state).usage == cluster.state.usage, "a node with a snapshot would disagree"


@pytest.mark.parametrize("way", WAYS)
def test_each_way_changes_the_tenants_zones(way: str) -> None:
    """Else the test above would pass because all requests are refused."""
    first = TenantCluster()
    assert first.send(HttpRequest("PUT", "/v1/zones/-/rrsets/old.tenant.test./A", {"rdatas": ["192.0.2.9"]}))

    def has_effect(request: TenantRequest) -> bool:
        cluster = TenantCluster(first.state)
        return cluster.send(request) and cluster.state.zones is not first.state.zones

    find(
        WAYS[way](2), has_effect, settings=settings(max_examples=500, phases=[Phase.generate], derandomize=True)
    )


# --- effects ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("zone", "name", "type_", "value"),
    [
        ("victim.test", "new.victim.test", "A", "192.0.2.1"),
        ("corp.test", "team.corp.test", "TXT", "beside-the-delegation"),
        ("corp.test", "partner.corp.test", "NS", "ns.example."),
        ("victim.test", "_dsboot.team.corp.test._signal.victim.test", "CDS", f"1 13 2 {'ab' * 32}"),
    ],
)
def test_any_other_effect_refuses_the_entry(
    monkeypatch: pytest.MonkeyPatch, zone: str, name: str, type_: str, value: str
) -> None:
    """A fault in some later feature is simulated."""
    cluster = TenantCluster()
    rrset = Records(name, type_, (value,)).as_rrset()

    def write_elsewhere(self: Draft, *_: object) -> None:
        self.change_zone(self.state.zones[from_text(zone)], [Replacement(rrset.name, rrset.type, rrset)])

    monkeypatch.setattr(Draft, "delegate", write_elsewhere)
    before = cluster.state.zones
    result = cluster.do(put_records("team.corp.test", "team.corp.test", "NS", "ns.example."))
    assert isinstance(result, Refused)
    assert result.code == "forbidden"
    assert result.detail == f"this would also change {name} {type_} in the zone {zone}"
    assert before is cluster.state.zones


TEAM = from_text("team.corp.test")
SIGNALS = "_signal.ns1.victim.test"
CDS_TEXT = f"1 13 2 {'ab' * 32}"
EDIT_TEAM = put_records("team.corp.test", "www.team.corp.test", "A", "192.0.2.1")


def try_with_effect(cluster: TenantCluster, command: Command, effect: Callable[[Draft], None]) -> Any:
    """Apply a command that also has this effect, as it might through a bug in some later feature."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Draft, "make_later_changes", effect)
        return cluster.do(command)


def writing(zone: str, name: str, type_: str, value: str) -> Callable[[Draft], None]:
    """Return the effect that sets a record, even in a secondary zone."""
    apex = from_text(zone)
    rrset = Records(name, type_, (value,)).as_rrset()

    def write(self: Draft) -> None:
        self.writable.add(apex)
        self.change_zone(self.state.zones[apex], [Replacement(rrset.name, rrset.type, rrset)])

    return write


@pytest.mark.parametrize(
    ("command", "zone", "name", "type_", "value"),
    [
        (EDIT_TEAM, "corp.test", "lab.team.corp.test", "NS", "ns.example."),
        (DeleteZone(TEAM), "corp.test", "no-zone.team.corp.test", "NS", "ns.example."),
        (DeleteZone(TEAM), "corp.test", SECONDARY_ZONE, "NS", "ns.example."),
        (DeleteZone(TEAM), "lab.team.corp.test", "lab.team.corp.test", "NS", "ns.example."),
        (EDIT_TEAM, SIGNALS, f"_dsboot.team.corp.test.{SIGNALS}", "TXT", "no-signal"),
        (EDIT_TEAM, SIGNALS, f"_dsboot.corp.test.{SIGNALS}", "CDS", CDS_TEXT),
        (EDIT_TEAM, SIGNALS, f"team.corp.test.{SIGNALS}", "CDS", CDS_TEXT),
        (EDIT_TEAM, "victim.test", "_dsboot.team.corp.test.victim.test", "CDS", CDS_TEXT),
    ],
)
def test_an_effect_that_only_resembles_a_delegation_or_signal_refuses_the_entry(
    command: Command, zone: str, name: str, type_: str, value: str
) -> None:
    cluster = TenantCluster()
    accept(cluster, PutZone(from_text("lab.team.corp.test"), SETTINGS), PutZone(from_text(SIGNALS), SETTINGS))
    result = try_with_effect(cluster, command, writing(zone, name, type_, value))
    assert isinstance(result, Refused)
    assert result.detail == f"this would also change {name} {type_} in the zone {zone}"


@pytest.mark.parametrize(
    ("zone", "effect"),
    [
        ("inner.tenant.test", lambda self: self.drop_zone(INNER)),
        ("inner.tenant.test", lambda self: self.put_zone(Zone(INNER, 1))),
        ("other.example", lambda self: self.put_zone(Zone(from_text("other.example"), 1), ())),
    ],
    ids=["deleted", "replaced", "created"],
)
def test_an_effect_on_a_whole_other_zone_refuses_the_entry(zone: str, effect: Callable[[Draft], None]) -> None:
    result = try_with_effect(TenantCluster(), EDIT_TEAM, effect)
    assert isinstance(result, Refused)
    assert result.detail == f"this would also change all records in the zone {zone}"


def test_promoting_a_catalog_may_change_no_secondary_zone_outside_it() -> None:
    cluster = TenantCluster()
    assert cluster.send(catalog_transfer())
    effect = writing(SECONDARY_ZONE, f"www.{SECONDARY_ZONE}", "A", "192.0.2.1")
    result = try_with_effect(cluster, PromoteZone(from_text(FOLLOWED_CATALOG)), effect)
    assert isinstance(result, Refused)
    assert result.detail == f"this would also change www.{SECONDARY_ZONE} A in the zone {SECONDARY_ZONE}"


def with_zone_at_cname(name: str) -> TenantCluster:
    """Return a cluster with a zone at a name where corp.test has a CNAME, which a delegation above it hides."""
    cluster = TenantCluster()
    accept(
        cluster, PutZone(from_text(name), SETTINGS), put_records("corp.test", name, "CNAME", "mail.corp.test.")
    )
    return cluster


@pytest.mark.parametrize("writable_zones", [(TEAM,), (CORP, TEAM)])
def test_deleting_a_zone_replaces_no_cname_above_it(writable_zones: tuple[Name, ...]) -> None:
    """corp.test must then delegate the zone below the deleted one, and NS records cannot be beside a CNAME."""
    cluster = with_zone_at_cname("lab.team.corp.test")
    result = cluster.do(DeleteZone(TEAM), writable_zones=writable_zones)
    assert isinstance(result, Refused)
    assert result.detail.startswith("the CNAME of lab.team.corp.test in corp.test is in the way")


def test_a_catalog_that_drops_a_member_replaces_no_cname_above_it() -> None:
    """Listing the zone above as a member gives the catalog no rights to it."""
    cluster = with_zone_at_cname(f"lab.{SECONDARY_ZONE}")
    catalog = from_text(FOLLOWED_CATALOG)
    member = from_text(SECONDARY_ZONE)
    serial = cluster.state.zones[catalog].serial
    accept(cluster, FollowCatalog(catalog, cluster.state.index, serial, (member,), (b"m0",)))
    assert followed_members(cluster.state, catalog) == [member]

    result = cluster.do(FollowCatalog(catalog, cluster.state.index, serial, (member, CORP), (b"", b"m1")))
    assert isinstance(result, Refused)
    assert result.detail.startswith(f"the CNAME of lab.{SECONDARY_ZONE} in corp.test is in the way")


def test_a_tenant_keeps_its_delegation_up_to_date() -> None:
    cluster = TenantCluster()
    name = from_text("new.corp.test")
    (server,) = name_servers_at(cluster.state.zones[CORP], CORP)
    assert cluster.send(put_zone("new.corp.test", to_text(server)))
    assert cluster.send(HttpRequest("PUT", "/v1/zones/new.corp.test/dnssec", {}))
    cluster.pass_time()
    assert all(cluster.state.zones[CORP].get(name, type_) for type_ in (NS, DS))
    assert cluster.send(HttpRequest("DELETE", "/v1/zones/new.corp.test"))
    assert name not in cluster.state.zones[CORP].nodes


@pytest.mark.parametrize(
    ("name", "type_", "value", "is_free"),
    [
        ("new.corp.test", "TXT", "used", False),
        ("deep.below.new.corp.test", "A", "192.0.2.1", False),
        ("*.corp.test", "A", "192.0.2.1", False),
        ("new.corp.test", "NS", "ns.elsewhere.example.", False),
        ("new.corp.test", "NS", "ns1.victim.test.", True),
    ],
)
def test_a_new_zone_takes_only_unused_names(name: str, type_: str, value: str, *, is_free: bool) -> None:
    """The last case delegates the name to the cluster's own name server."""
    cluster = TenantCluster()
    accept(cluster, put_records("corp.test", name, type_, value))
    assert cluster.send(put_zone("new.corp.test")) == is_free
    accept(cluster, PutZone(from_text("new.corp.test"), SETTINGS))
    assert cluster.send(put_zone("new.corp.test"))


@pytest.mark.parametrize(
    ("name", "expected"),
    [("www.new.example.org", Refused), ("*.example.org", Refused), ("other.example.org", Accepted)],
)
def test_a_new_zone_takes_no_names_of_client_classes(name: str, expected: type) -> None:
    cluster = HostCluster()
    new = from_text("new.example.org")
    cluster.do(classes.CLASS.put(ClientClass("office", ("10.0.0.0/8",))))
    cluster.do(ChangeClassRRset((ORG, from_text(name), A, "office"), record(name, "A", "10.0.0.1").changes))
    assert isinstance(cluster.try_(PutZone(new, SETTINGS), tenant=(new,)).result, expected)


def test_class_records_of_a_zone_further_down_do_not_stop_a_new_zone() -> None:
    cluster = HostCluster()
    new = from_text("new.example.org")
    lab = from_text("lab.new.example.org")
    cluster.do(PutZone(lab, SETTINGS))
    cluster.do(classes.CLASS.put(ClientClass("office", ("10.0.0.0/8",))))
    cluster.do(
        ChangeClassRRset((lab, lab, A, "office"), record("lab.new.example.org", "A", "10.0.0.1").changes)
    )
    cluster.do(PutZone(new, SETTINGS), tenant=(new,))
    assert new in cluster.state.zones


SHOP = from_text("shop.example.org")
BLOG = from_text("blog.example.org")


@pytest.mark.parametrize(
    "command",
    [
        ChangeZone(SHOP, record("www.shop.example.org", "A", "192.0.2.2").changes, create=SETTINGS),
        BatchCommand((PutZone(BLOG, SETTINGS), PutZone(SHOP, SETTINGS))),
    ],
    ids=["with its first record", "after a harmless zone"],
)
def test_no_way_to_create_a_zone_takes_used_names(command: Command) -> None:
    cluster = HostCluster()
    cluster.do(record("shop.example.org", "A", "192.0.2.1"))
    result = cluster.try_(command, tenant=(BLOG, SHOP)).result
    assert isinstance(result, Refused)
    assert "shop.example.org would take over names of the zone example.org" in result.detail


def test_a_zone_that_is_deleted_and_created_in_one_batch_takes_no_names() -> None:
    cluster = HostCluster()
    cluster.do(record("*.example.org", "A", "192.0.2.1"))
    cluster.do(PutZone(SHOP, SETTINGS))
    cluster.kinds.clear()
    cluster.do(BatchCommand((DeleteZone(SHOP), PutZone(SHOP, SETTINGS))), tenant=(SHOP,))
    assert cluster.kinds == ["zone.deleted", "zone.created"]


def test_a_zone_that_exists_only_within_a_batch_takes_no_names() -> None:
    cluster = HostCluster()
    cluster.do(record("*.example.org", "A", "192.0.2.1"))
    cluster.kinds.clear()
    cluster.do(BatchCommand((PutZone(SHOP, SETTINGS), DeleteZone(SHOP))), tenant=(SHOP,))
    assert cluster.kinds == ["zone.created", "zone.deleted"]


def test_a_tenant_may_split_its_own_zone() -> None:
    cluster = HostCluster()
    new = from_text("new.example.org")
    cluster.do(record("*.example.org", "A", "192.0.2.1"))
    assert isinstance(cluster.try_(PutZone(new, SETTINGS), tenant=(new,)).result, Refused)
    assert isinstance(cluster.try_(PutZone(new, SETTINGS), tenant=(new, ORG)).result, Accepted)


def test_a_service_does_not_block_glue_in_the_zone_above() -> None:
    cluster = TenantCluster()
    body = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.1"]}
    assert cluster.send(HttpRequest("PUT", "/v1/services/ns.team.corp.test", body))
    accept(cluster, put_records("corp.test", "ns.team.corp.test", "A", "192.0.2.7"))


def test_an_administrator_allows_a_member_inside_another_zone() -> None:
    cluster = TenantCluster()
    catalog = from_text(FOLLOWED_CATALOG)
    accept(cluster, TARGET.put(Target("knot", "rfc2136", "192.0.2.54:53", (from_text("pushed.example"),))))
    members = ("partner.corp.test", "pushed.example", "test")
    assert cluster.send(catalog_transfer(*members))
    assert followed_members(cluster.state, catalog) == []
    problem = cluster.state.secondary_zones[catalog].problem
    assert all(
        why in problem for why in ("it is inside corp.test", "it is pushed to a push target", "it contains")
    )
    primaries = cluster.state.secondary_zones[catalog].spec.primaries
    accept(cluster, secondary_zones.SECONDARY_ZONE.put(SecondaryZone(from_text(members[0]), primaries)))
    assert cluster.send(catalog_transfer(*members))
    assert [format_name(name) for name in followed_members(cluster.state, catalog)] == [members[0]]


# --- shared stores ----------------------------------------------------------------------------------


def test_audit_log_reports_what_it_dropped(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_log, "ACTOR_ENTRIES_MAX", 6)
    monkeypatch.setattr(audit_log, "ACTOR_UNDO_BYTES_MAX", 1)
    accept(api.cluster, put_records("example.org", "a.example.org", "A", "192.0.2.1"))
    index = api.cluster.state.index
    for number in range(10):
        api.cluster.do(put_records("example.org", "_acme-challenge.example.org", "TXT", f"t{number}"), "acme")
    total, summary = api.get("/v1/audit").json()["notes"]
    assert total == "the audit log has dropped 4 older entries"
    assert summary.startswith("dropped 4 entries of acme, ")
    assert summary.endswith(": zone.changed, example.org.")
    oldest = api.get("/v1/audit?actor=acme").json()["items"][-1]
    assert [change["name"] for change in oldest["changes"]] == ["_acme-challenge.example.org TXT"]
    assert "_acme-challenge.example.org TXT was changed" in api.get("/audit").text
    assert api.get(f"/v1/audit/{oldest['index']}/undo").status_code == 410
    assert api.call("POST", f"/v1/audit/{index}/undo", json={}).status_code == 200


@pytest.mark.parametrize("limit", ["CLIENT_REQUESTS_MAX", "ALL_CLIENT_REQUESTS_MAX"])
def test_a_client_drops_only_its_own_idempotency_keys(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(deduplication, limit, 5)
    cluster = TenantCluster()
    command = put_records("corp.test", "a.corp.test", "A", "192.0.2.1")

    def write(client: str, key: str) -> Any:
        return cluster.do(command, client, "", RequestId(client, key, b"", cluster.state.index))

    first = write("alice", "key")
    for number in range(20):
        write("mallory", f"key {number}")
    assert write("alice", "key") == first
    assert len(cluster.state.client_requests.rows) <= 6


def lease(zone: str, count: int) -> ChangeZone:
    rrsets = [Records(f"n{number}.{zone}", "A", ("192.0.2.1",)).as_rrset() for number in range(count)]
    wanted = tuple(LeaseRequest(LeaseKey(from_text(zone), rrset.name, A), 60) for rrset in rrsets)
    return ChangeZone(from_text(zone), tuple(map(PutRRset, rrsets)), leases=wanted)


def test_other_zones_have_a_reserve_of_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leases, "LEASES_MAX", 40)
    cluster = TenantCluster()
    accept(cluster, lease("tenant.test", 40), lease("corp.test", 2))
    assert isinstance(cluster.do(lease("tenant.test", 41)), Refused)
    assert isinstance(cluster.do(lease("corp.test", 3)), Refused)
    accept(cluster, lease("tenant.test", 40))


def test_other_zones_have_a_reserve_of_class_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(classes, "NAMES_MAX", 20)
    cluster = TenantCluster()

    def put(zone: str, number: int) -> ChangeClassRRset:
        rrset = Records(f"n{number}.{zone}", "A", ("192.0.2.1",)).as_rrset()
        return ChangeClassRRset((from_text(zone), rrset.name, A, "office"), (PutRRset(rrset),))

    accept(cluster, *(put("tenant.test", number) for number in range(20)))
    assert isinstance(cluster.do(put("tenant.test", 20)), Refused)
    accept(cluster, put("inner.tenant.test", 0))


def test_a_catalog_leaves_room_for_other_secondary_zones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secondary_zones, "ZONES_MAX", 60)
    cluster = TenantCluster()
    members = [f"z{number}.example" for number in range(60)]
    assert cluster.send(catalog_transfer(*members[:59]))  # and one zone from before
    assert not cluster.send(catalog_transfer(*members))
    accept(
        cluster,
        secondary_zones.SECONDARY_ZONE.put(SecondaryZone(from_text("other.example"), ("192.0.2.54:53",))),
    )


def test_abandoned_imports_of_a_zone_replace_each_other() -> None:
    cluster = TenantCluster()
    accept(cluster, StageImport("other", CORP, 0, ()))
    accept(cluster, *(StageImport(f"own{number}", TENANT, 0, ()) for number in range(5)))
    assert sorted(cluster.state.imports) == ["other", "own3", "own4"]


def test_one_entry_has_few_events_about_records() -> None:
    cluster = TenantCluster()
    first = cluster.state.events_next
    accept(cluster, lease("tenant.test", 300))
    events = [cluster.state.events[number] for number in range(first, cluster.state.events_next)]
    granted = [event for event in events if event.kind == "lease.granted"]
    assert draft.REPEATED_EVENTS_MAX == len(granted) == len(events) - 1
    assert event_text(granted[0]).endswith("after 200 more such events")


def test_a_busy_zone_leaves_the_removed_records_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """A push target would keep such a record for ever."""
    monkeypatch.setattr("node.state.removed_records.REMOVED_RECORDS_MAX", 10)
    cluster = TenantCluster()
    accept(cluster, TARGET.put(Target("knot", "rfc2136", "192.0.2.54:53", (CORP, TENANT), records="all")))
    accept(cluster, put_records("corp.test", "mail.corp.test", "A", "192.0.2.1"))
    accept(cluster, *(put_records("tenant.test", "a.tenant.test", "TXT", f"t{number}") for number in range(30)))
    removed = cluster.state.deliveries["knot"].removed_records
    assert len(removed) <= 10
    assert removed[0].zone == CORP
