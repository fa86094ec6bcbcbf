"""Undo of log entries."""

import pytest
from msgspec.structs import replace

from node.health.service import Endpoint
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import RECEIVER, TSIG_KEY
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes import audit, audit_log
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import Plan
from node.state.changes.undo import find_differences, plan_undo
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    BatchCommand,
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
    SetZoneMetadata,
    StageImport,
    Step,
)
from node.state.model.command_types import (
    ClearOverrides,
    DeleteRRset,
    EndpointKey,
    PutRRset,
    SealedTable,
    SetMaintenance,
    SetOverrides,
    Target,
    UnsignZone,
)
from node.state.model.secondary_types import FollowCatalog, SecondaryZone
from node.state.state import Refused
from node.zone.catalog import Catalog
from node.zone.name import Name, from_text
from node.zone.rrset import CNAME, MX, NS, TXT, A, RRset, WrittenForm, make_rrset, type_to_text
from tests.support.state.classes import for_class, put_map
from tests.support.state.commands import accept
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.signing import TIME_S, signed

NET = from_text("example.net")
SHOP = from_text("shop", ZONE)
ADDRESS = rrset("shop", "A", "192.0.2.80")
OTHER_ADDRESS = rrset("shop", "A", "192.0.2.81")
TEXT = rrset("shop", "TXT", "a")
SHOP_ALIAS = rrset("shop", "ALIAS", "lb.example.com.")
SHOP_CNAME = rrset("shop", "CNAME", "lb.example.com.")
SHOP_SERVICE = service("192.0.2.80", fqdn=SHOP)
FIRST_ENDPOINT = (EndpointKey(WWW, "192.0.2.1"),)
SERVICES_TARGET = Target("far", "rfc2136", "192.0.2.53:53")
ZONES_TARGET = replace(SERVICES_TARGET, records="all")
OFFICE = ClientClass("office", ("10.0.0.0/8",))


def plan(cluster: MemoryCluster, index: int) -> Plan:
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    return plan_undo(cluster.state, entry, lambda: None)


def undo(cluster: MemoryCluster, index: int) -> None:
    applied = cluster.do(BatchCommand(plan(cluster, index).steps))
    assert not isinstance(applied.result, Refused), applied.result


def write(cluster: MemoryCluster, *steps: Step) -> int:
    """Make one change, and return its number."""
    accept(cluster, BatchCommand(steps))
    return cluster.state.index


def preview(cluster: MemoryCluster, index: int) -> list[str]:
    return [f"{row.change} {row.name}" for row in plan(cluster, index).differences]


def history(cluster: MemoryCluster, index: int) -> list[str]:
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    return [f"{row.change} {row.name}: {row.text}" for row in find_differences(entry, lambda: None)]


def put(*rrsets: RRset, zone: Name = ZONE) -> ChangeZone:
    return ChangeZone(zone, tuple(map(PutRRset, rrsets)))


def delete(present: RRset, zone: Name = ZONE) -> ChangeZone:
    return ChangeZone(zone, (DeleteRRset(present.name, present.type),))


def set_account(*values: str) -> SetZoneMetadata:
    return SetZoneMetadata(NET, (("account", values),))


def put_receiver(secret: bytes) -> Step:
    return RECEIVER.put(SealedTable("receiver", "ops", secret, "webhook"))


def test_a_new_zone_stays_if_it_got_other_records_at_the_name_of_its_service(cluster: MemoryCluster) -> None:
    name = from_text("example.net")
    new = replace(service("192.0.2.1", fqdn=name), zone=name)
    index = cluster.do(BatchCommand((PutZone(name, SETTINGS), PutService(new)))).result.index
    cluster.do(CastVotes("ns1", (HealthVote(name, "192.0.2.1", up=False),)))
    assert plan(cluster, index).steps[-1] == DeleteZone(name)
    cluster.do(ChangeZone(name, (PutRRset(make_rrset(name, MX, 60, [b"\0\1" + WWW])),)))
    undo(cluster, index)
    assert cluster.state.zones[name].get(name, MX) is not None


def test_another_serial_policy_leaves_the_ttl_of_the_name_servers(cluster: MemoryCluster) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("@", "NS", "ns1", ttl=86_400)),)))
    before = cluster.state.zones[ZONE].digest
    index = cluster.do(PutZone(ZONE, SETTINGS, serial_policy="date")).result.index
    assert dict(cluster.state.serial_policies) == {ZONE: "date"}
    undo(cluster, index)
    assert not cluster.state.serial_policies
    assert cluster.state.zones[ZONE].digest == before


def test_undo_of_an_address_keeps_a_later_ttl(cluster: MemoryCluster) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.1", ttl=60)),)))
    index = cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.2", ttl=60)),))).result.index
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.2", ttl=5)),)))
    undo(cluster, index)
    expected = rrset("host", "A", "192.0.2.1", ttl=5)
    assert cluster.state.zones[ZONE].get(expected.name, expected.type) == expected


def test_undo_of_an_import_in_parts_brings_back_a_deleted_record(cluster: MemoryCluster) -> None:
    host = rrset("host", "A", "192.0.2.1")
    cluster.do(ChangeZone(ZONE, (PutRRset(host),)))
    cluster.do(StageImport("i", ZONE, 0, (DeleteRRset(host.name, host.type),)))
    index = cluster.do(CommitImport(ZONE, "i", 1)).result.index
    assert cluster.state.zones[ZONE].get(host.name, host.type) is None

    undo(cluster, index)
    assert cluster.state.zones[ZONE].get(host.name, host.type) == host


# --- what the audit log shows -----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (set_account("acme"), "changed example.net metadata account: old -> acme"),
        (set_account(), "removed example.net metadata account: old"),
        (SetZoneMetadata(NET, (("note", ("new",)),)), "added example.net metadata note: new"),
        (SetZoneMetadata(NET, (), "date"), "changed example.net: serial policy increment -> date"),
    ],
)
def test_history_of_a_zone(cluster: MemoryCluster, change: Step, expected: str) -> None:
    accept(cluster, PutZone(NET, SETTINGS), set_account("old"))
    assert history(cluster, write(cluster, change)) == [expected]


def test_history_names_the_records_whose_values_were_dropped(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_log, "ACTOR_UNDO_BYTES_MAX", 1)
    index = write(cluster, put(ADDRESS))
    accept(cluster, put(TEXT))
    assert history(cluster, index) == ["left shop.example.org A: was changed; the values are no longer kept"]


def test_undo_names_records_that_were_too_large_to_keep(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 100)
    (row,) = plan(cluster, write(cluster, put(ADDRESS, TEXT))).differences
    assert row.change == "left"
    assert "too large" in row.text


def test_undo_leaves_a_deleted_signed_zone_and_deletes_the_new_zone_of_that_change() -> None:
    cluster = signed()
    index = write(cluster, DeleteZone(ZONE), PutZone(NET, SETTINGS))
    (reason,) = [row.text for row in plan(cluster, index).differences if row.change == "left"]
    assert "a signed zone was deleted" in reason
    undo(cluster, index)
    assert not cluster.state.zones


# --- later changes ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("earlier", "change", "later", "reason"),
    [
        pytest.param(
            [put(ADDRESS)],
            put(OTHER_ADDRESS),
            [delete(ADDRESS)],
            "changed since",
            id="changed record is deleted",
        ),
        pytest.param(
            [],
            PutEndpoint(WWW, Endpoint("192.0.2.4")),
            [DeleteService(WWW)],
            "deleted since",
            id="service is deleted",
        ),
        pytest.param(
            [],
            PutService(SHOP_SERVICE),
            [PutEndpoint(SHOP, Endpoint("192.0.2.4"))],
            "changed since",
            id="new service is changed",
        ),
        pytest.param(
            [],
            DeleteService(WWW),
            [PutService(service("192.0.2.9"))],
            "created again",
            id="service is created again",
        ),
        pytest.param(
            [put_receiver(b"1")],
            put_receiver(b"2"),
            [put_receiver(b"3")],
            "changed since",
            id="receiver is changed",
        ),
        pytest.param(
            [put_receiver(b"1")],
            put_receiver(b"2"),
            [RECEIVER.delete("ops")],
            "deleted since",
            id="receiver is deleted",
        ),
        pytest.param(
            [],
            CLASS.put(OFFICE),
            [put_map("sites", office="192.0.2.0/24")],
            "in a map",
            id="new class is in a map",
        ),
        pytest.param(
            [PutZone(NET, SETTINGS), set_account("acme")],
            set_account(),
            [DeleteZone(NET)],
            "its zone was deleted",
            id="zone of metadata is deleted",
        ),
        pytest.param(
            [],
            PutZone(
                NET, SETTINGS, (rrset("a.example.net.", "A", "192.0.2.1"), rrset("a.example.net.", "TXT", "a"))
            ),
            [delete(rrset("a.example.net.", "TXT", "a"), NET)],
            "its records have changed since",
            id="new zone loses a record",
        ),
        pytest.param(
            [SECONDARY_ZONE.put(SecondaryZone(NET, ("192.0.2.53:53",)))],
            SECONDARY_ZONE.put(SecondaryZone(NET, ("192.0.2.54:53",))),
            [
                SECONDARY_ZONE.delete(NET),
                PutZone(NET, SETTINGS),
                PutService(replace(SHOP_SERVICE, fqdn=NET, zone=NET)),
            ],
            "deleted since",
            id="secondary zone is replaced by an own zone with a service",
        ),
    ],
)
def test_undo_leaves_an_object_that_was_changed_again_and_says_why(
    cluster: MemoryCluster, earlier: list[Command], change: Step, later: list[Command], reason: str
) -> None:
    accept(cluster, *earlier)
    index = write(cluster, change)
    accept(cluster, *later)
    assert plan(cluster, index).steps == ()
    (row,) = plan(cluster, index).differences
    assert row.change == "left"
    assert reason in row.text


@pytest.mark.parametrize(
    ("change", "later"),
    [
        pytest.param(PutZone(SHOP, SETTINGS), DeleteZone(SHOP), id="zone"),
        pytest.param(put(ADDRESS), delete(ADDRESS), id="pushed record"),
        pytest.param(PutService(SHOP_SERVICE), DeleteService(SHOP), id="pushed service"),
        pytest.param(TSIG_KEY.put(SealedTable("tsig", "key", b"1")), TSIG_KEY.delete("key"), id="TSIG key"),
        pytest.param(set_account("acme"), set_account(), id="metadata"),
        pytest.param(set_account("acme"), DeleteZone(NET), id="metadata with its zone"),
    ],
)
def test_nothing_is_left_to_undo_if_a_new_object_is_gone(
    cluster: MemoryCluster, change: Step, later: Step
) -> None:
    accept(cluster, PutZone(NET, SETTINGS), TARGET.put(ZONES_TARGET))
    index = write(cluster, change)
    assert preview(cluster, index)
    accept(cluster, later)
    assert preview(cluster, index) == []


def test_nothing_is_left_to_undo_if_a_new_catalog_is_gone_and_its_name_is_a_member(
    cluster: MemoryCluster,
) -> None:
    followed = from_text("catalog.invalid")
    index = write(cluster, CATALOG.put(Catalog(NET, ("*",))))
    accept(cluster, CATALOG.delete(NET, force=True))
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(followed, ("192.0.2.53:53",), is_catalog=True)))
    accept(cluster, FollowCatalog(followed, cluster.state.index, 1, (NET,), (b"a",)))
    assert NET in cluster.state.secondary_zones
    assert preview(cluster, index) == []


def test_undo_of_an_added_address_keeps_a_later_comment(cluster: MemoryCluster) -> None:
    both = rrset("shop", "A", "192.0.2.80", "192.0.2.81")
    accept(cluster, put(replace(ADDRESS, comments="old")))
    index = write(cluster, put(replace(both, comments="old")))
    accept(cluster, put(replace(both, comments="new")))
    undo(cluster, index)
    assert cluster.state.zones[ZONE].get(SHOP, A) == replace(ADDRESS, comments="new")


def test_undo_of_a_ttl_keeps_name_servers_deleted_for_the_powerdns_api(cluster: MemoryCluster) -> None:
    servers = rrset("@", "NS", "ns1", ttl=60)
    accept(cluster, put(servers))
    index = write(cluster, put(replace(servers, ttl=300)))
    accept(cluster, put(replace(servers, ttl=300, written=WrittenForm(is_deleted=True))))
    undo(cluster, index)
    assert cluster.state.zones[ZONE].get(ZONE, NS).ttl == 60
    assert cluster.state.zones[ZONE].get(ZONE, NS).is_marked_deleted


# --- services ---------------------------------------------------------------------------------------


def test_undo_of_endpoints_does_not_bring_back_one_that_was_removed_later(cluster: MemoryCluster) -> None:
    index = write(cluster, DeleteEndpoint(WWW, "192.0.2.1"), PutEndpoint(WWW, Endpoint("192.0.2.4")))
    accept(cluster, DeleteEndpoint(WWW, "192.0.2.2"))
    undo(cluster, index)
    endpoints = cluster.state.services[WWW].service.endpoints
    assert {endpoint.key for endpoint in endpoints} == {"192.0.2.1", "192.0.2.3"}


def test_undo_ends_a_drain_and_a_maintenance_of_one_change(cluster: MemoryCluster) -> None:
    undo(cluster, write(cluster, SetOverrides(FIRST_ENDPOINT, "drain"), SetMaintenance(WWW, True)))
    assert not cluster.state.services[WWW].overrides
    assert cluster.state.services[WWW].maintenance is None


@pytest.mark.parametrize(
    ("change", "later"),
    [
        (ClearOverrides(FIRST_ENDPOINT), DeleteEndpoint(WWW, "192.0.2.1")),
        (ClearOverrides(FIRST_ENDPOINT), DeleteService(WWW)),
        (SetMaintenance(WWW, False), DeleteService(WWW)),
    ],
)
def test_undo_restores_no_drain_or_maintenance_of_a_deleted_object(
    cluster: MemoryCluster, change: Step, later: Step
) -> None:
    accept(cluster, SetOverrides(FIRST_ENDPOINT, "drain"), SetMaintenance(WWW, True))
    index = write(cluster, change)
    assert plan(cluster, index).steps
    accept(cluster, later)
    assert plan(cluster, index).steps == ()


def test_undo_ends_the_drain_of_an_address_that_has_left_its_host_name(cluster: MemoryCluster) -> None:
    accept(cluster, put(rrset("shop", "A", "192.0.2.1", "192.0.2.2")), PutService(service("shop.example.org")))
    index = write(cluster, SetOverrides(FIRST_ENDPOINT, "drain"))
    accept(cluster, put(rrset("shop", "A", "192.0.2.2")))
    assert cluster.state.services[WWW].overrides
    undo(cluster, index)
    assert not cluster.state.services[WWW].overrides


def test_nothing_is_left_to_undo_of_an_address_that_a_service_has_replaced(cluster: MemoryCluster) -> None:
    index = write(cluster, put(OTHER_ADDRESS))
    write(cluster, delete(OTHER_ADDRESS), PutService(SHOP_SERVICE))
    assert preview(cluster, index) == []


def test_undo_of_deleted_records_skips_the_addresses_of_a_later_service(cluster: MemoryCluster) -> None:
    accept(cluster, put(OTHER_ADDRESS, TEXT))
    index = write(cluster, delete(OTHER_ADDRESS), delete(TEXT))
    accept(cluster, PutService(SHOP_SERVICE))
    assert "left shop.example.org A" in preview(cluster, index)
    undo(cluster, index)
    assert cluster.state.zones[ZONE].get(SHOP, TXT) == TEXT
    assert cluster.addresses(A, SHOP) == ADDRESS.rdatas


def test_a_restored_service_replaces_the_records_that_its_deletion_kept(cluster: MemoryCluster) -> None:
    index = write(cluster, DeleteService(WWW, keep_records=True))
    assert preview(cluster, index) == ["added www.example.org", "removed www.example.org A"]
    undo(cluster, index)
    assert WWW in cluster.state.services


def test_an_alias_of_an_administrator_does_not_come_back_limited(cluster: MemoryCluster) -> None:
    accept(cluster, put(SHOP_ALIAS))
    undo(cluster, write(cluster, delete(SHOP_ALIAS)))
    assert not cluster.state.aliases[SHOP].host.is_limited


# --- zones ------------------------------------------------------------------------------------------


def test_a_deleted_zone_comes_back_with_its_metadata(cluster: MemoryCluster) -> None:
    accept(cluster, PutZone(NET, SETTINGS), set_account("acme"))
    index = write(cluster, DeleteZone(NET))
    assert preview(cluster, index) == ["added example.net", "added example.net metadata account"]
    assert plan(cluster, index).differences[0].text == "2 RRsets"
    undo(cluster, index)
    assert cluster.state.zone_metadata[NET] == (("account", ("acme",)),)


def test_a_new_zone_does_not_get_the_metadata_of_a_deleted_one(cluster: MemoryCluster) -> None:
    accept(cluster, PutZone(NET, SETTINGS), set_account("acme"))
    index = write(cluster, DeleteZone(NET))
    accept(cluster, PutZone(NET, SETTINGS))
    assert preview(cluster, index) == ["left example.net", "left example.net metadata account"]


def test_a_serial_policy_and_a_record_are_undone_only_once(cluster: MemoryCluster) -> None:
    accept(cluster, put(ADDRESS))
    index = write(cluster, SetZoneMetadata(ZONE, (), "date"), put(OTHER_ADDRESS))
    undo(cluster, index)
    assert cluster.addresses(A, SHOP) == ADDRESS.rdatas
    assert preview(cluster, index) == []


def test_a_new_zone_is_deleted_although_its_alias_has_other_addresses(cluster: MemoryCluster) -> None:
    accept(cluster, put(ADDRESS))
    index = write(cluster, PutZone(NET, SETTINGS, (rrset("example.net.", "ALIAS", "shop"),)))
    accept(cluster, put(OTHER_ADDRESS))
    assert cluster.state.zones[NET].get(NET, A).rdatas == OTHER_ADDRESS.rdatas
    undo(cluster, index)
    assert NET not in cluster.state.zones


def test_a_new_zone_is_deleted_with_its_first_records_for_a_class(cluster: MemoryCluster) -> None:
    text = rrset("example.net.", "TXT", "a")
    accept(cluster, CLASS.put(OFFICE))
    index = write(
        cluster, PutZone(NET, SETTINGS), ChangeClassRRset((NET, NET, TXT, "office"), (PutRRset(text),))
    )
    accept(cluster, for_class("office", "shop", "TXT", "of another zone"))
    undo(cluster, index)
    assert NET not in cluster.state.zones


# --- other objects ----------------------------------------------------------------------------------


def test_undo_of_a_target_keeps_a_later_change_of_another_setting(cluster: MemoryCluster) -> None:
    accept(cluster, TARGET.put(SERVICES_TARGET))
    index = write(cluster, TARGET.put(ZONES_TARGET))
    accept(cluster, TARGET.put(replace(ZONES_TARGET, fence=True)))
    undo(cluster, index)
    assert cluster.state.targets["far"].spec == replace(SERVICES_TARGET, fence=True)


def test_a_target_that_stays_does_not_keep_a_class_of_the_same_name(cluster: MemoryCluster) -> None:
    index = write(cluster, TARGET.put(SERVICES_TARGET), CLASS.put(ClientClass("far")))
    accept(cluster, TARGET.put(ZONES_TARGET))
    undo(cluster, index)
    assert "far" in cluster.state.targets
    assert "far" not in cluster.state.classes


def test_a_map_keeps_neither_a_change_of_its_class_nor_a_target_of_the_same_name(
    cluster: MemoryCluster,
) -> None:
    accept(cluster, CLASS.put(OFFICE), put_map("sites", office="192.0.2.0/24"))
    target = replace(SERVICES_TARGET, name="office")
    undo(cluster, write(cluster, CLASS.put(replace(OFFICE, sites=("fra",))), TARGET.put(target)))
    assert cluster.state.classes["office"].spec == OFFICE
    assert not cluster.state.targets


# --- names that a push target may have had before ---------------------------------------------------

NET_WITH_ALIAS = PutZone(NET, SETTINGS, (rrset("example.net.", "ALIAS", "lb.example.com."),))
OTHER_TARGET = replace(SERVICES_TARGET, zones=(from_text("example.com"),))


@pytest.mark.parametrize(
    ("target", "earlier", "change", "expected"),
    [
        pytest.param(SERVICES_TARGET, [], [put(SHOP_ALIAS)], ["left shop.example.org ALIAS"], id="new ALIAS"),
        pytest.param(
            OTHER_TARGET, [], [put(SHOP_ALIAS)], ["removed shop.example.org ALIAS"], id="ALIAS is not pushed"
        ),
        pytest.param(SERVICES_TARGET, [], [NET_WITH_ALIAS], ["left example.net"], id="new zone with an ALIAS"),
        pytest.param(OTHER_TARGET, [], [NET_WITH_ALIAS], ["removed example.net"], id="zone is not pushed"),
        pytest.param(ZONES_TARGET, [], [PutZone(NET, SETTINGS)], ["removed example.net"], id="new empty zone"),
        pytest.param(
            ZONES_TARGET,
            [put(TEXT)],
            [put(rrset("shop", "TXT", "b"))],
            ["changed shop.example.org TXT"],
            id="changed record",
        ),
        pytest.param(
            ZONES_TARGET,
            [put(ADDRESS)],
            [delete(ADDRESS), PutService(SHOP_SERVICE)],
            ["removed shop.example.org", "added shop.example.org A"],
            id="service replaced an address",
        ),
        pytest.param(
            ZONES_TARGET,
            [put(TEXT)],
            [delete(TEXT), PutService(SHOP_SERVICE)],
            ["left shop.example.org", "added shop.example.org TXT"],
            id="service replaced a text",
        ),
        pytest.param(
            ZONES_TARGET,
            [put(TEXT)],
            [delete(TEXT), put(ADDRESS)],
            ["left shop.example.org A", "added shop.example.org TXT"],
            id="address replaced a text",
        ),
    ],
)
def test_undo_takes_no_name_from_a_push_target(
    cluster: MemoryCluster, target: Target, earlier: list[Command], change: list[Step], expected: list[str]
) -> None:
    accept(cluster, TARGET.put(target), *earlier)
    assert preview(cluster, write(cluster, *change)) == expected


# --- conflicts with later changes -------------------------------------------------------------------

MAIL = rrset("mail", "A", "192.0.2.25")
SHOP_SERVERS = rrset("shop", "NS", "ns.example.com.")
SHOP_DS = rrset("shop", "DS", f"1 13 2 {'ab' * 32}")


@pytest.mark.parametrize(
    ("deleted", "later"),
    [
        pytest.param(ADDRESS, put(SHOP_ALIAS), id="address beside an ALIAS"),
        pytest.param(SHOP_ALIAS, put(ADDRESS), id="ALIAS beside an address"),
        pytest.param(TEXT, put(SHOP_CNAME), id="text beside a CNAME"),
        pytest.param(SHOP_CNAME, put(TEXT), id="CNAME beside a text"),
        pytest.param(
            SHOP_SERVERS, put(rrset("www.shop", "ALIAS", "lb.example.com.")), id="delegation above an ALIAS"
        ),
    ],
)
def test_undo_leaves_out_only_the_record_that_conflicts(deleted: RRset, later: Command) -> None:
    cluster = signed()
    accept(cluster, put(deleted, MAIL))
    index = write(cluster, delete(deleted), delete(MAIL))
    accept(cluster, later)
    assert f"left shop.example.org {type_to_text(deleted.type)}" in preview(cluster, index)
    undo(cluster, index)
    assert cluster.zone.get(MAIL.name, A) == MAIL


def test_undo_leaves_out_a_ds_whose_delegation_is_gone() -> None:
    cluster = signed()
    accept(cluster, put(SHOP_SERVERS, SHOP_DS))
    index = write(cluster, delete(SHOP_DS))
    accept(cluster, delete(SHOP_SERVERS))
    assert preview(cluster, index) == ["left shop.example.org DS"]


def test_undo_leaves_a_delegation_that_has_got_a_ds() -> None:
    cluster = signed()
    index = write(cluster, put(SHOP_SERVERS))
    accept(cluster, put(SHOP_DS))
    assert preview(cluster, index) == ["left shop.example.org NS"]


def test_undo_keeps_an_address_if_the_cname_before_it_cannot_come_back() -> None:
    cluster = signed()
    accept(cluster, put(SHOP_CNAME))
    index = write(cluster, delete(SHOP_CNAME), put(ADDRESS))
    accept(cluster, put(TEXT))
    assert preview(cluster, index) == ["left shop.example.org A", "left shop.example.org CNAME"]


def test_undo_leaves_out_a_digest_of_the_zone() -> None:
    cluster = signed()
    digest = rrset("@", "ZONEMD", f"{cluster.zone.serial + 1} 1 1 {'ab' * 48}")
    accept(cluster, put(MAIL, digest))
    index = write(cluster, delete(MAIL))
    assert sorted(preview(cluster, index)) == ["added mail.example.org A", "left example.org ZONEMD"]


def test_undo_of_a_removed_endpoint_leaves_a_later_one_alone() -> None:
    cluster = signed()
    accept(cluster, PutService(service("192.0.2.1", "192.0.2.2")))
    index = write(cluster, PutService(service("192.0.2.1")))
    accept(cluster, PutService(service("192.0.2.1", "192.0.2.3")))
    undo(cluster, index)
    assert {endpoint.key for endpoint in cluster.state.services[WWW].service.endpoints} == {
        "192.0.2.1",
        "192.0.2.2",
        "192.0.2.3",
    }


# --- subzones of a signed zone ----------------------------------------------------------------------


def test_undo_deletes_a_new_cname_of_a_signed_zone() -> None:
    cluster = signed()
    undo(cluster, write(cluster, put(SHOP_CNAME)))
    assert cluster.zone.get(SHOP, CNAME) is None


def test_undo_puts_a_cname_back_in_place_of_a_delegation_to_other_servers() -> None:
    cluster = signed()
    accept(cluster, put(SHOP_CNAME))
    index = write(cluster, delete(SHOP_CNAME), put(rrset("shop", "NS", "ns.example.com.")))
    assert preview(cluster, index) == ["removed shop.example.org NS", "added shop.example.org CNAME"]
    undo(cluster, index)
    assert cluster.zone.get(SHOP, CNAME) == SHOP_CNAME


def test_undo_of_a_deleted_cname_does_not_remove_the_delegation_of_a_later_subzone() -> None:
    cluster = signed()
    accept(cluster, put(SHOP_CNAME))
    index = write(cluster, delete(SHOP_CNAME))
    accept(cluster, PutZone(SHOP, SETTINGS))
    assert cluster.zone.get(SHOP, NS) is not None
    assert "removed shop.example.org NS" not in preview(cluster, index)


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        pytest.param(delete(SHOP_CNAME), ["added shop.example.org"], id="CNAME is deleted"),
        pytest.param(
            BatchCommand((delete(SHOP_CNAME), PutZone(SHOP, SETTINGS))),
            ["left shop.example.org"],
            id="subzone is created again",
        ),
        pytest.param(
            UnsignZone(ZONE, TIME_S, force=True),
            ["added shop.example.org", "added shop.example.org NS", "removed shop.example.org CNAME"],
            id="parent is no longer signed",
        ),
    ],
)
def test_undo_of_a_cname_that_replaced_a_subzone(later: Command, expected: list[str]) -> None:
    cluster = signed()
    accept(cluster, PutZone(SHOP, SETTINGS))
    index = write(cluster, DeleteZone(SHOP), put(SHOP_CNAME))
    accept(cluster, later)
    assert preview(cluster, index) == expected
    cluster.do(BatchCommand(plan(cluster, index).steps))
    assert SHOP in cluster.state.zones
    assert cluster.zone.get(SHOP, CNAME) is None


def test_a_delegation_follows_a_restored_subzone_that_has_delegations_of_its_own() -> None:
    cluster = signed()
    accept(cluster, PutZone(SHOP, SETTINGS, (rrset("eu.shop", "NS", "ns.example.com."),)))
    delegation = cluster.zone.get(SHOP, NS)
    index = write(cluster, DeleteZone(SHOP))
    assert preview(cluster, index) == ["added shop.example.org"]
    undo(cluster, index)
    assert cluster.zone.get(SHOP, NS) == delegation


def test_undo_restores_an_edited_delegation_beside_a_service_of_the_same_name() -> None:
    cluster = signed()
    accept(cluster, PutZone(SHOP, SETTINGS))
    delegation = cluster.zone.get(SHOP, NS)
    assert delegation is not None
    edited = replace(delegation, rdatas=(from_text("ns.example.com"),))
    accept(cluster, put(edited))
    index = write(cluster, put(delegation), PutService(replace(SHOP_SERVICE, zone=SHOP)))
    assert preview(cluster, index) == ["removed shop.example.org", "changed shop.example.org NS"]
    undo(cluster, index)
    assert cluster.zone.get(SHOP, NS) == edited
