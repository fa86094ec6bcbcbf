"""Secondary zones, and the catalogs of other servers."""

import pytest
from msgspec.structs import replace

from node.state.apply import secondary_zones
from node.state.apply.catalogs import CATALOG
from node.state.apply.push_targets import TARGET
from node.state.apply.secondary_zones import SECONDARY_ZONE, followed_members, split_members
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import BatchCommand, ChangeZone, Command, PutService, PutZone, StageImport
from node.state.model.command_types import LeaseRequest, PutRRset, Target
from node.state.model.secondary_types import (
    FinishRefresh,
    FollowCatalog,
    PromoteZone,
    RequestRefresh,
    SecondaryZone,
    SerialConfirmation,
    UpdateTimers,
)
from node.state.state import ZoneView
from node.state.zone_queries import is_served
from node.state.zone_view import update_view
from node.zone.catalog import Catalog
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from tests.support.state.commands import ONE, SHOP, TWO, accept, refusal, restored, undo_last
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.restore import START, parts, pieces, restore
from tests.support.state.signing import signed

PRIMARIES = ("192.0.2.53:53",)
NEW_PRIMARIES = ("192.0.2.54:53",)
BLOG = from_text("blog.example")
EXPIRE_MS = 3_600_000


def follow(zone: Name, primaries: tuple[str, ...] = PRIMARIES, *, is_catalog: bool = False) -> Command:
    """Return the command that follows a zone, also in place of one of the cluster's own."""
    return SECONDARY_ZONE.put(SecondaryZone(zone, primaries, is_catalog=is_catalog), force=True)


def transfer(cluster: MemoryCluster, zone: Name, serial: int) -> FinishRefresh:
    """Return the result of a transfer that starts now. The zone expires after an hour."""
    soa = rrset("@", "SOA", f"ns1 host {serial} 600 60 3600 60")
    changes = (PutRRset(replace(soa, name=zone)),)
    return FinishRefresh(zone, cluster.state.index, cluster.state.zones[zone].serial, serial, changes)


def failure(cluster: MemoryCluster, zone: Name, staged: str = "") -> FinishRefresh:
    serial = cluster.state.zones[zone].serial
    return FinishRefresh(zone, cluster.state.index, serial, staged=staged, problem="connection refused")


def add_members(cluster: MemoryCluster, catalog: Name, *members: Name) -> FollowCatalog:
    labels = tuple(member.hex().encode() for member in members)
    return FollowCatalog(catalog, cluster.state.index, cluster.state.zones[catalog].serial, members, labels)


def numbered(count: int) -> list[Name]:
    return [from_text(f"zone{number}.example") for number in range(count)]


@pytest.fixture(name="loaded")
def _loaded(cluster: MemoryCluster) -> MemoryCluster:
    """Return a cluster that has transferred ``SHOP`` with the serial 10."""
    accept(cluster, follow(SHOP))
    accept(cluster, transfer(cluster, SHOP, 10))
    return cluster


@pytest.fixture(name="following")
def _following(cluster: MemoryCluster) -> MemoryCluster:
    """Return a cluster that follows the catalog ``ONE`` with the member ``SHOP``."""
    accept(cluster, follow(ONE, is_catalog=True))
    accept(cluster, add_members(cluster, ONE, SHOP))
    return cluster


# --- operators ------------------------------------------------------------------------------------


def test_only_a_catalog_needs_room_for_labels_below_its_name(cluster: MemoryCluster) -> None:
    name = from_text(".".join(["a" * 60] * 4))
    assert "the name of a catalog can have at most" in refusal(cluster, follow(name, is_catalog=True))
    accept(cluster, follow(name))


def test_zone_and_catalog_do_not_turn_into_each_other(cluster: MemoryCluster) -> None:
    accept(cluster, follow(ONE, is_catalog=True), follow(SHOP))
    assert "is a catalog" in refusal(cluster, follow(ONE))
    assert "is no catalog" in refusal(cluster, follow(SHOP, is_catalog=True))


@pytest.mark.parametrize(
    ("own", "is_catalog", "words"),
    [
        (PutZone(SHOP, SETTINGS), True, "already exists"),
        (CATALOG.put(Catalog(SHOP, ("*.org",))), False, "already exists"),
        (
            ChangeZone(
                SHOP, (), create=SETTINGS, leases=(LeaseRequest(LeaseKey(SHOP, from_text("a", SHOP)), 30),)
            ),
            False,
            "has leased records",
        ),
    ],
    ids=["by a catalog", "a catalog", "with a lease"],
)
def test_own_zone_is_not_replaced(cluster: MemoryCluster, own: Command, is_catalog: bool, words: str) -> None:
    accept(cluster, own)
    assert words in refusal(cluster, follow(SHOP, is_catalog=is_catalog))


def test_zone_that_the_cluster_signs_is_not_replaced() -> None:
    assert "the cluster signs" in refusal(signed(), follow(ZONE))


def test_secondary_zone_cannot_take_the_name_of_a_service(cluster: MemoryCluster) -> None:
    assert "belongs to the zone example.org" in refusal(cluster, follow(WWW))


def test_promotion_is_refused_if_the_primaries_have_changed_since(loaded: MemoryCluster) -> None:
    seen = loaded.state.secondary_zones[SHOP].index
    accept(loaded, follow(SHOP, NEW_PRIMARIES))
    assert refusal(loaded, PromoteZone(SHOP, if_index=seen))
    accept(loaded, PromoteZone(SHOP, if_index=loaded.state.secondary_zones[SHOP].index))
    assert SHOP not in loaded.state.secondary_zones


def test_client_sees_only_its_own_secondary_zones(loaded: MemoryCluster) -> None:
    accept(loaded, follow(BLOG))
    view = update_view(ZoneView(readable=frozenset({ZONE, SHOP})), loaded.state)
    assert set(view.secondary_zones) == {SHOP}


# --- refreshes ------------------------------------------------------------------------------------


def test_forced_refresh_is_not_met_by_a_transfer_that_began_before_it(loaded: MemoryCluster) -> None:
    running = transfer(loaded, SHOP, 11)
    accept(loaded, RequestRefresh((SHOP,), force=True), running)
    assert loaded.state.secondary_zones[SHOP].forced
    accept(loaded, transfer(loaded, SHOP, 5))
    assert not loaded.state.secondary_zones[SHOP].forced


def test_forced_refresh_survives_a_restore(loaded: MemoryCluster) -> None:
    """The request gets an index of the new log, so that the next transfer meets it."""
    accept(loaded, RequestRefresh((SHOP,), force=True))
    state = restored(loaded.state)
    assert state.secondary_zones[SHOP].forced == state.index


def test_failed_transfer_leaves_no_copy_of_the_zone(loaded: MemoryCluster) -> None:
    accept(loaded, StageImport("transfer", SHOP, 0, ()))
    assert "transfer" in loaded.state.imports
    accept(loaded, failure(loaded, SHOP, staged="transfer"))
    assert not loaded.state.imports


def test_zone_is_not_served_after_a_failed_first_transfer(cluster: MemoryCluster) -> None:
    accept(cluster, follow(SHOP))
    accept(cluster, failure(cluster, SHOP))
    assert cluster.state.secondary_zones[SHOP].failures == 1
    assert not is_served(cluster.state, SHOP)


def test_zone_expires_once_and_keeps_the_reason(loaded: MemoryCluster) -> None:
    accept(loaded, failure(loaded, SHOP))
    overdue = UpdateTimers(overdue=(SHOP,))
    first = loaded.do(overdue, at_ms=2 * EXPIRE_MS)
    assert [event.kind for event in first.changed.events] == ["zone.expired"]
    assert loaded.state.secondary_zones[SHOP].problem == "connection refused"
    second = loaded.do(overdue, at_ms=3 * EXPIRE_MS)
    assert not second.changed.events


@pytest.mark.parametrize(("serial", "is_kept"), [(10, True), (9, False)])
def test_only_a_confirmation_of_the_present_serial_delays_the_expiry(
    loaded: MemoryCluster, serial: int, is_kept: bool
) -> None:
    confirmation = SerialConfirmation(SHOP, loaded.state.index, serial, EXPIRE_MS)
    loaded.do(UpdateTimers((confirmation,), overdue=(SHOP,)), at_ms=EXPIRE_MS + 60_000)
    assert is_served(loaded.state, SHOP) == is_kept


# --- catalogs -------------------------------------------------------------------------------------


def test_members_get_the_new_primaries_of_their_catalog(following: MemoryCluster) -> None:
    accept(following, follow(ONE, NEW_PRIMARIES, is_catalog=True))
    assert following.state.secondary_zones[SHOP].spec == SecondaryZone(SHOP, NEW_PRIMARIES)


def test_operator_cannot_delete_a_member(following: MemoryCluster) -> None:
    assert "comes from the catalog" in refusal(following, SECONDARY_ZONE.delete(SHOP))


def test_catalog_deletes_only_its_own_members(following: MemoryCluster) -> None:
    accept(following, follow(TWO, is_catalog=True), follow(BLOG))
    zones = set(following.state.zones)
    names = (SHOP, BLOG, ZONE, from_text("unknown.example"))
    labels = (b"",) * len(names)
    accept(following, replace(add_members(following, TWO, *names), labels=labels))
    assert set(following.state.zones) == zones
    accept(following, replace(add_members(following, ONE, *names), labels=labels))
    assert set(following.state.zones) == zones - {SHOP}


def test_member_gets_no_service_that_would_prevent_its_deletion(following: MemoryCluster) -> None:
    inside = replace(service("192.0.2.1", fqdn=from_text("www", SHOP)), zone=SHOP)
    assert "is a secondary zone" in refusal(following, PutService(inside))


def test_member_stays_if_a_backup_has_given_it_a_service(following: MemoryCluster) -> None:
    fqdn = from_text("www", SHOP)
    inside = replace(following.state.services[WWW].service, fqdn=fqdn, zone=SHOP)
    row = replace(following.state.services[WWW], service=inside)
    cluster = restore(replace(following.state, services=following.state.services.set(fqdn, row)))
    deletion = replace(add_members(cluster, ONE, SHOP), labels=(b"",))
    assert "is still in the zone" in refusal(cluster, deletion)
    assert followed_members(cluster.state, ONE) == [SHOP]


def test_each_member_needs_a_label(following: MemoryCluster) -> None:
    assert "with labels" in refusal(following, replace(add_members(following, ONE, BLOG), labels=()))


def test_member_may_lie_above_a_catalog(cluster: MemoryCluster) -> None:
    catalog = from_text("catalog", SHOP)
    accept(cluster, follow(catalog, is_catalog=True))
    accept(cluster, add_members(cluster, catalog, SHOP))
    assert followed_members(cluster.state, catalog) == [SHOP]


def test_undo_keeps_a_zone_that_a_catalog_manages_now(following: MemoryCluster) -> None:
    accept(following, follow(BLOG))
    entry = find_entry(following.state.audit, following.state.index)
    assert entry is not None
    assert plan_undo(following.state, entry, lambda: None).steps
    accept(following, add_members(following, ONE, BLOG))
    assert not plan_undo(following.state, entry, lambda: None).steps


def test_undo_leaves_it_to_the_catalog_to_bring_back_its_members(following: MemoryCluster) -> None:
    accept(following, BatchCommand((SECONDARY_ZONE.delete(ONE), SECONDARY_ZONE.delete(SHOP))))
    undo_last(following)
    assert set(following.state.zones) == {ZONE, ONE}


def test_backup_with_a_member_of_a_missing_catalog_is_refused(following: MemoryCluster) -> None:
    state = following.state
    damaged = replace(state, zones=state.zones.delete(ONE), secondary_zones=state.secondary_zones.delete(ONE))
    [content] = parts(pieces(damaged), size=100)
    empty = MemoryCluster()
    accept(empty, START)
    assert "the catalog of a secondary zone is missing" in refusal(empty, content)


def test_catalog_has_members_up_to_the_limit(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secondary_zones, "ZONES_MAX", 20)
    *members, one_more = numbered(21)
    accept(cluster, follow(ONE, is_catalog=True))
    accept(cluster, add_members(cluster, ONE, *members))
    assert "which is the limit" in refusal(cluster, add_members(cluster, ONE, one_more))


def test_zones_outside_catalogs_cannot_use_up_the_reserve_of_a_catalog(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reserve is 5% of the limit, which is one zone here."""
    monkeypatch.setattr(secondary_zones, "ZONES_MAX", 20)
    accept(cluster, follow(ONE, is_catalog=True), follow(TWO, is_catalog=True), *map(follow, numbered(18)))
    assert "which is the limit" in refusal(cluster, follow(SHOP))
    accept(cluster, add_members(cluster, ONE, SHOP))
    accept(cluster, add_members(cluster, TWO, BLOG))
    assert len(cluster.state.secondary_zones) == 22


def test_members_that_are_too_much_work_together_get_an_entry_each(
    following: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secondary_zones, "LIMITED_STEPS_MAX", 100)
    accept(following, TARGET.put(Target("bind", "rfc2136", "192.0.2.53:53")))
    deleted = (SHOP, b"")
    unknown = (BLOG, b"")
    assert list(split_members(following.state, [deleted, unknown])) == [[deleted], [unknown]]
