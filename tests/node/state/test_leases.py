"""Leases of records."""

import pytest
from msgspec.structs import replace

from node.state import snapshot
from node.state.apply import leases
from node.state.apply.leases import LEASE_S_MAX, LEASES_MAX
from node.state.apply.quotas import QUOTA, zone_usage
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    DeleteRRset,
    LeaseRequest,
    Prerequisite,
    PutRRset,
    RemoveRdatas,
)
from node.state.model.quota_types import Quota
from node.state.model.zone_settings import zone_settings
from node.state.state import Accepted, Lease, Refused
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import AAAA, DS, MX, NS, TXT, A, RRset
from tests.support.state.commands import SHOP, accept, refusal
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.restore import restore
from tests.support.state.signing import signed

HOST = from_text("host.example.org")
KEY = LeaseKey(ZONE, HOST, A)
HOST_A = rrset("host", "A", "192.0.2.7")
DIRECTORY = LeaseKey(ZONE, HOST)
HOST_NS = rrset("host", "NS", "ns.example.net.")
HOST_DS = rrset("host", "DS", "12345 13 2 " + "ab" * 32)


def put_with_lease(ttl_s: int, *rrsets: RRset, key: LeaseKey = KEY) -> ChangeZone:
    changes = tuple(PutRRset(each) for each in rrsets or (HOST_A,))
    return ChangeZone(ZONE, changes, leases=(LeaseRequest(key, ttl_s),))


def lease_subtree(ttl_s: int | None, name: Name = HOST, *prerequisites: Prerequisite) -> ChangeZone:
    return ChangeZone(ZONE, (), prerequisites, leases=(LeaseRequest(LeaseKey(ZONE, name), ttl_s),))


def expiry_of(cluster: MemoryCluster, *keys: LeaseKey) -> ExpireLeases:
    return ExpireLeases(tuple(LeasePeriod(key, cluster.state.leases[key].index) for key in keys))


def lease_directories(zone: Name, count: int) -> ChangeZone:
    """Return the command that leases empty directories, and creates their zone if necessary."""
    keys = [LeaseKey(zone, from_text(f"d{number}", zone)) for number in range(count)]
    return ChangeZone(zone, (), create=SETTINGS, leases=tuple(LeaseRequest(key, 30) for key in keys))


def restored_with_lease(cluster: MemoryCluster, key: LeaseKey) -> MemoryCluster:
    """Restore a backup that has a lease which no command would grant."""
    return restore(replace(cluster.state, leases=cluster.state.leases.set(key, Lease(30, 1, 1))))


def test_expiry_deletes_records(cluster: MemoryCluster) -> None:
    cluster.do(put_with_lease(30))
    serial = cluster.state.zones[ZONE].serial
    applied = cluster.do(expiry_of(cluster, KEY))
    assert applied.result == Accepted(3, True)
    assert cluster.addresses(A, HOST) == ()
    assert cluster.state.zones[ZONE].serial == serial + 1
    assert cluster.state.zones[ZONE].history[-1].expired == (KEY,)
    assert [event.kind for event in applied.changed.events] == ["lease.expired", "zone.changed"]
    assert applied.changed.leases == (KEY,)
    assert tuple(sorted(applied.changed.names)) == ((ZONE, HOST), (ZONE, ZONE))
    assert len(cluster.state.leases) == 0


def test_renewal_cancels_expiry(cluster: MemoryCluster) -> None:
    """Without a new serial."""
    cluster.do(put_with_lease(30))
    late = expiry_of(cluster, KEY)
    zone = cluster.state.zones[ZONE]
    events = cluster.state.events_next
    renewed = cluster.do(put_with_lease(30))
    assert renewed.result == Accepted(3, True, zone.serial)
    assert cluster.state.leases[KEY] == Lease(30, 3, 2)
    assert cluster.state.zones[ZONE] == zone
    assert cluster.state.events_next == events
    assert cluster.do(late).result == Accepted(4, False)
    assert cluster.addresses(A, HOST) == (b"\xc0\x00\x02\x07",)


def test_expired_lease_cannot_be_renewed(cluster: MemoryCluster) -> None:
    cluster.do(put_with_lease(30))
    cluster.do(expiry_of(cluster, KEY))
    refused = cluster.do(ChangeZone(ZONE, (), leases=(LeaseRequest(KEY, 30),))).result
    assert isinstance(refused, Refused)
    assert refused.code == "not-found"
    assert "cannot be leased" in refused.detail
    assert len(cluster.state.leases) == 0


def test_ttl_is_at_most_half_the_lease(cluster: MemoryCluster) -> None:
    for lease_s, ttl in ((30, 15), (3, 1), (1, 1), (1_000, 60)):
        cluster.do(put_with_lease(lease_s))
        rrset_ = cluster.state.zones[ZONE].get(HOST, A)
        assert rrset_ is not None
        assert rrset_.ttl == ttl


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        (PutRRset(HOST_A), False),
        (PutRRset(rrset("host", "A", "192.0.2.8")), False),
        (AddRdatas(rrset("host", "A", "192.0.2.8")), True),
        (RemoveRdatas(HOST_A), False),
        (DeleteRRset(HOST, A), False),
        (DeleteRRset(HOST, TXT), True),
        (PutRRset(rrset("other", "A", "192.0.2.8")), True),
    ],
)
def test_put_without_lease_ends_lease(cluster: MemoryCluster, change: PutRRset, is_kept: bool) -> None:
    cluster.do(put_with_lease(30))
    assert isinstance(cluster.do(ChangeZone(ZONE, (change,))).result, Accepted)
    assert (KEY in cluster.state.leases) == is_kept


def test_leases_of_single_records(cluster: MemoryCluster) -> None:
    keys = [LeaseKey(ZONE, HOST, A, rdata_from_text(A, f"192.0.2.{last}", ZONE)) for last in (7, 8)]
    cluster.do(put_with_lease(30, HOST_A, key=keys[0]))
    addition = ChangeZone(
        ZONE, (AddRdatas(rrset("host", "A", "192.0.2.8")),), leases=(LeaseRequest(keys[1], 40),)
    )
    cluster.do(addition)
    assert sorted(cluster.state.leases) == keys
    cluster.do(expiry_of(cluster, keys[0]))
    assert cluster.addresses(A, HOST) == (keys[1].rdata,)
    assert sorted(cluster.state.leases) == [keys[1]]
    cluster.do(expiry_of(cluster, keys[1]))
    assert cluster.addresses(A, HOST) == ()


def test_lease_of_record_ignores_case(cluster: MemoryCluster) -> None:
    for text in ("1 Mail", "1 mAIL"):
        added = rrset("host", "MX", text)
        request = LeaseRequest(LeaseKey(ZONE, HOST, MX, added.rdatas[0]), 30)
        assert isinstance(cluster.do(ChangeZone(ZONE, (AddRdatas(added),), leases=(request,))).result, Accepted)
    (key,) = cluster.state.leases
    cluster.do(expiry_of(cluster, key))
    assert cluster.addresses(MX, HOST) == ()


def test_keep_leases(cluster: MemoryCluster) -> None:
    keys = [LeaseKey(ZONE, HOST, A, rdata_from_text(A, f"192.0.2.{last}", ZONE)) for last in (7, 8)]
    rrset_ = rrset("host", "A", "192.0.2.7", "192.0.2.8")
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset_),), leases=tuple(LeaseRequest(key, 30) for key in keys)))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.8")),), keep_leases=True))
    assert sorted(cluster.state.leases) == [keys[1]]


def test_lease_of_subtree(cluster: MemoryCluster) -> None:
    top = LeaseKey(ZONE, HOST)
    cluster.do(lease_subtree(30))
    longer = LeaseKey(ZONE, from_text("a.host.example.org"), A)
    cluster.do(put_with_lease(300, rrset("a.host", "A", "192.0.2.9"), HOST_A, key=longer))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("ghost", "A", "192.0.2.9")),)))
    assert set(cluster.state.leases) == {top, longer}
    applied = cluster.do(expiry_of(cluster, top))
    zone = cluster.state.zones[ZONE]
    assert zone.node(HOST) is None
    assert zone.node(from_text("a.host.example.org")) is None
    assert zone.node(from_text("ghost.example.org")) is not None
    assert set(applied.changed.leases) == {top, longer}
    assert len(cluster.state.leases) == 0
    assert len([event for event in applied.changed.events if event.kind == "lease.expired"]) == 1


def test_a_large_directory_expires_in_parts(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """No heartbeats are sent while an entry is applied. The lease is due until all is gone."""
    monkeypatch.setattr(leases, "EXPIRED_RRSETS_MAX", 5)
    top = LeaseKey(ZONE, HOST)
    cluster.do(
        ChangeZone(ZONE, tuple(PutRRset(rrset(f"h{number}.host", "A", "192.0.2.9")) for number in range(7)))
    )
    cluster.do(put_with_lease(30, key=top))
    for left in (3, 0):
        cluster.do(expiry_of(cluster, top))
        below = [name for name in cluster.state.zones[ZONE].nodes if name.endswith(HOST) and name != HOST]
        assert len(cluster.addresses(A, HOST)) + len(below) == left
    assert len(cluster.state.leases) == 0


def test_directory_lists_its_rrsets(cluster: MemoryCluster) -> None:
    inner = from_text("a.host.example.org")

    def listed(name: Name = HOST) -> set[tuple[Name, int]]:
        return set(cluster.state.leases[LeaseKey(ZONE, name)].rrsets)

    cluster.do(
        ChangeZone(
            ZONE, (PutRRset(rrset("a.host", "A", "192.0.2.9")), PutRRset(rrset("ghost", "A", "192.0.2.9")))
        )
    )
    cluster.do(lease_subtree(30))
    cluster.do(lease_subtree(30, inner))
    assert {(inner, A)} == listed() == listed(inner)
    cluster.do(
        ChangeZone(ZONE, (PutRRset(HOST_A), PutRRset(rrset("a.host", "TXT", "x")), DeleteRRset(inner, A)))
    )
    cluster.do(lease_subtree(60))
    assert listed() == {(HOST, A), (inner, TXT)}
    assert listed(inner) == {(inner, TXT)}
    assert zone_usage(cluster.state, ZONE)["leases"] == 5
    cluster.do(lease_subtree(0))
    assert listed() == set()


def test_rrsets_of_a_directory_count_as_leases(cluster: MemoryCluster) -> None:
    cluster.do(QUOTA.put(Quota("zone", "example.org", (("leases", 2),))))
    cluster.do(put_with_lease(30, key=LeaseKey(ZONE, HOST)))
    refused = cluster.do(ChangeZone(ZONE, (PutRRset(rrset("a.host", "A", "192.0.2.9")),))).result
    assert isinstance(refused, Refused)
    assert "would have 3 leases" in refused.detail


def test_expiry_of_a_directory_does_not_depend_on_the_size_of_the_zone(cluster: MemoryCluster) -> None:
    steps = []
    for count in (1, 4_000):
        others = [rrset(f"h{number}", "A", "192.0.2.9") for number in range(count)]
        cluster.do(put_with_lease(30, rrset("a.host", "A", "192.0.2.9"), *others, key=LeaseKey(ZONE, HOST)))
        steps.append(cluster.do(expiry_of(cluster, LeaseKey(ZONE, HOST))).steps)
        assert cluster.state.zones[ZONE].node(HOST) is None
    assert steps[1] < steps[0] + 100


def test_leases_expire_together(cluster: MemoryCluster) -> None:
    other = LeaseKey(ZONE, HOST, AAAA)
    cluster.do(put_with_lease(30))
    cluster.do(put_with_lease(30, rrset("host", "AAAA", "2001:db8::1"), key=other))
    serial = cluster.state.zones[ZONE].serial
    cluster.do(expiry_of(cluster, KEY, other))
    assert cluster.state.zones[ZONE].serial == serial + 1
    assert cluster.state.zones[ZONE].node(HOST) is None


def test_directory_prerequisites(cluster: MemoryCluster) -> None:
    exists = Prerequisite("directory-exists", HOST)
    absent = Prerequisite("directory-absent", HOST)
    assert isinstance(cluster.do(lease_subtree(30, HOST, exists)).result, Refused)
    assert isinstance(cluster.do(lease_subtree(0, HOST, absent)).result, Accepted)
    assert cluster.state.leases[LeaseKey(ZONE, HOST)] == Lease(0, 3, 3)
    assert isinstance(cluster.do(lease_subtree(0, HOST, absent)).result, Refused)
    assert isinstance(cluster.do(lease_subtree(30, HOST, exists)).result, Accepted)
    assert isinstance(cluster.do(lease_subtree(None, HOST)).result, Accepted)
    assert len(cluster.state.leases) == 0
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("below.host", "A", "192.0.2.9")),)))
    assert isinstance(cluster.do(lease_subtree(30, HOST, exists)).result, Accepted)


def test_directory_without_lease_never_expires(cluster: MemoryCluster) -> None:
    cluster.do(lease_subtree(0))
    assert cluster.do(expiry_of(cluster, LeaseKey(ZONE, HOST))).result == Accepted(3, False)


@pytest.mark.parametrize(
    ("command", "code", "fragment"),
    [
        (put_with_lease(LEASE_S_MAX + 1), "invalid", "between 1 and"),
        (put_with_lease(-1), "invalid", "between 1 and"),
        (lease_subtree(30, ZONE), "invalid", "belongs to the zone itself"),
        (lease_subtree(30, from_text("example.net")), "invalid", "not in the zone"),
        (ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, ZONE, NS), 30),)), "invalid", "zone itself"),
        (
            ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, WWW, A), 30),)),
            "conflict",
            "because of the service",
        ),
        (lease_subtree(30, WWW), "conflict", "because of the service www.example.org"),
        (ChangeZone(ZONE, (), leases=(LeaseRequest(KEY, 30),)), "not-found", "does not exist"),
        (put_with_lease(30, key=LeaseKey(ZONE, HOST, A, b"\1\2\3\4")), "not-found", "1.2.3.4 does not exist"),
    ],
)
def test_invalid_leases(cluster: MemoryCluster, command: ChangeZone, code: str, fragment: str) -> None:
    before = cluster.state
    refused = cluster.do(command).result
    assert isinstance(refused, Refused)
    assert refused.code == code
    assert fragment in refused.detail
    assert cluster.state.zones == before.zones
    assert cluster.state.leases == before.leases


def test_lease_of_a_directory_names_no_record(cluster: MemoryCluster) -> None:
    request = LeaseRequest(LeaseKey(ZONE, HOST, rdata=b"x"), 30)
    refused = cluster.do(ChangeZone(ZONE, (), leases=(request,))).result
    assert isinstance(refused, Refused)
    assert "cannot name a single record" in refused.detail


def test_service_below_lease_is_refused(cluster: MemoryCluster) -> None:
    cluster.do(lease_subtree(30))
    fqdn = from_text("api.host.example.org")
    refused = cluster.do(PutService(service("192.0.2.9", fqdn=fqdn))).result
    assert isinstance(refused, Refused)
    assert "would be deleted when the lease on everything at and below host.example.org" in refused.detail


def test_number_of_leases_is_limited(cluster: MemoryCluster) -> None:
    names = [from_text(f"h{number}.example.org") for number in range(LEASES_MAX)]
    requests = tuple(LeaseRequest(LeaseKey(ZONE, name), 30) for name in names)
    cluster.do(QUOTA.put(Quota("zone", "*", (("leases", 2 * LEASES_MAX),))))
    cluster.do(ChangeZone(ZONE, (), leases=requests))
    assert len(cluster.state.leases) == LEASES_MAX
    refused = cluster.do(put_with_lease(30)).result
    assert isinstance(refused, Refused)
    assert "has reached its limit" in refused.detail
    assert isinstance(cluster.do(lease_subtree(40, names[0])).result, Accepted)


def test_deleted_zone_ends_leases(cluster: MemoryCluster) -> None:
    other = from_text("example.net")
    host = from_text("host.example.net")
    key = LeaseKey(other, host)
    settings = zone_settings(cluster.state.zones[ZONE])
    cluster.do(ChangeZone(other, (), create=settings, leases=(LeaseRequest(key, 30),)))
    assert key in cluster.state.leases
    assert cluster.do(DeleteZone(other)).changed.leases == (key,)
    assert len(cluster.state.leases) == 0


def test_leases_in_snapshot_and_digest(cluster: MemoryCluster) -> None:
    cluster.do(put_with_lease(30))
    before = snapshot.digest(cluster.state)
    restored = snapshot.load(snapshot.dump(cluster.state))
    assert cluster.state.leases == restored.leases
    cluster.do(put_with_lease(30))
    assert snapshot.digest(cluster.state) != before


def test_invalid_names_are_refused(cluster: MemoryCluster) -> None:
    refused = cluster.do(
        ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, Name(b"\x05ab")), 5),))
    ).result
    assert isinstance(refused, Refused)
    assert "not a name" in refused.detail
    grants = (LeasePeriod(LeaseKey(Name(b"\xff"), HOST), 1),)
    assert isinstance(cluster.do(ExpireLeases(grants)).result, Refused)


def test_refusals_say_what_is_missing(cluster: MemoryCluster) -> None:
    renewal = ChangeZone(ZONE, (), leases=(LeaseRequest(KEY, 30),))
    assert " A does not exist" in refusal(cluster, renewal)
    assert "does not exist" in refusal(cluster, lease_subtree(30, HOST, Prerequisite("directory-exists", HOST)))
    accept(cluster, lease_subtree(0))
    assert "exists" in refusal(cluster, lease_subtree(30, HOST, Prerequisite("directory-absent", HOST)))


def test_ending_a_lease_that_the_zone_itself_cannot_have_changes_nothing(cluster: MemoryCluster) -> None:
    assert cluster.do(lease_subtree(None, ZONE)).result == Accepted(2, False, cluster.state.zones[ZONE].serial)


def test_addresses_of_an_alias_cannot_be_leased_while_its_target_changes(cluster: MemoryCluster) -> None:
    accept(cluster, put_alias(HOST, ZONE, "www.example.org"))
    change = put_alias(HOST, ZONE, "lb.cloud.example", leases=(LeaseRequest(KEY, 30),))
    assert "cannot be leased because of" in refusal(cluster, change)


def test_service_may_be_in_a_directory_that_never_expires(cluster: MemoryCluster) -> None:
    accept(cluster, lease_subtree(0), PutService(service("192.0.2.9", fqdn=HOST)))
    assert HOST in cluster.state.services


def test_import_keeps_the_leases_of_the_records_that_stay(cluster: MemoryCluster) -> None:
    both = rrset("host", "A", "192.0.2.7", "192.0.2.8")
    kept, dropped = (LeaseKey(ZONE, HOST, A, rdata) for rdata in both.rdatas)
    accept(
        cluster, ChangeZone(ZONE, (PutRRset(both),), leases=(LeaseRequest(kept, 30), LeaseRequest(dropped, 30)))
    )
    accept(cluster, StageImport("id", ZONE, 0, (PutRRset(HOST_A),)), CommitImport(ZONE, "id", 1))
    assert set(cluster.state.leases) == {kept}
    accept(cluster, expiry_of(cluster, kept))
    assert cluster.addresses(A, HOST) == ()


def test_large_zone_adds_no_work_to_renewals_or_to_imports_of_other_zones(cluster: MemoryCluster) -> None:
    """Otherwise they would exceed the budget of a limited client."""
    others = [rrset(f"h{number}", "A", "192.0.2.9") for number in range(500)]
    accept(cluster, put_with_lease(30, rrset("a.host", "A", "192.0.2.9"), *others, key=DIRECTORY))
    assert cluster.do(lease_subtree(30)).steps < len(others)

    added = replace(HOST_A, name=SHOP)
    accept(cluster, lease_directories(SHOP, 1), StageImport("id", SHOP, 0, (PutRRset(added),)))
    assert cluster.do(CommitImport(SHOP, "id", 1)).steps < len(others)
    assert cluster.state.zones[SHOP].get(SHOP, A) is not None


def test_comment_on_an_imported_nsec_does_not_change_the_count_of_leases(cluster: MemoryCluster) -> None:
    leftover = rrset("host", "NSEC", "www A NSEC")
    accept(cluster, put_with_lease(30, key=DIRECTORY), ChangeZone(ZONE, (PutRRset(leftover),), serial=10))
    before = zone_usage(cluster.state, ZONE)["leases"]
    commented = replace(leftover, comments="from the old signer")
    accept(cluster, ChangeZone(ZONE, (PutRRset(commented),), serial=11))
    assert zone_usage(cluster.state, ZONE)["leases"] == before


def test_zone_without_reserve_can_make_changes_that_need_no_new_lease(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reserve is 5% of the limit, which is one lease here."""
    monkeypatch.setattr(leases, "LEASES_MAX", 20)
    accept(cluster, lease_directories(ZONE, 20))
    new_service = PutService(service("192.0.2.9", fqdn=HOST))
    accept(cluster, BatchCommand((new_service, lease_directories(SHOP, 1))))
    assert "has used up its reserve" in refusal(cluster, lease_directories(ZONE, 21))
    accept(cluster, ChangeZone(ZONE, (PutRRset(rrset("a.d0", "A", "192.0.2.9")),)))


def test_leases_are_renewed_when_all_reserves_are_used_up(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "LEASES_MAX", 20)
    accept(cluster, lease_directories(ZONE, 20))
    accept(cluster, *(lease_directories(from_text(f"zone{number}.example"), 1) for number in range(20)))
    assert "has reached its limit" in refusal(cluster, lease_directories(SHOP, 1))
    accept(cluster, lease_directories(ZONE, 20))


def test_leases_of_several_zones_expire_together(cluster: MemoryCluster) -> None:
    accept(cluster, lease_directories(ZONE, 1), lease_directories(SHOP, 1))
    accept(cluster, expiry_of(cluster, *sorted(cluster.state.leases)))
    assert not cluster.state.leases


def test_next_zone_waits_if_an_expiry_has_no_budget_for_it(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "EXPIRED_RRSETS_MAX", 2_000)  # so many need the whole budget
    accept(cluster, lease_directories(ZONE, 1), lease_directories(SHOP, 1))
    expiry = expiry_of(cluster, *sorted(cluster.state.leases))
    for left in (1, 0):
        accept(cluster, expiry)
        assert len(cluster.state.leases) == left


def test_empty_directories_expire_in_parts_among_many_leases(
    cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The end of each directory is a search through all leases."""
    monkeypatch.setattr(leases, "EXPIRED_RRSETS_MAX", 5)
    accept(cluster, lease_directories(ZONE, 400))
    accept(cluster, expiry_of(cluster, *sorted(cluster.state.leases)[:10]))
    assert len(cluster.state.leases) == 395


def test_record_expires_together_with_its_directory(cluster: MemoryCluster) -> None:
    accept(cluster, lease_subtree(30), put_with_lease(30))
    accept(cluster, expiry_of(cluster, DIRECTORY, KEY))
    assert cluster.addresses(A, HOST) == ()
    assert not cluster.state.leases


def test_directories_end_with_the_directory_above_them(cluster: MemoryCluster) -> None:
    accept(
        cluster,
        lease_subtree(30),
        lease_subtree(0, from_text("a", HOST)),
        lease_subtree(300, from_text("b", HOST)),
    )
    accept(cluster, expiry_of(cluster, DIRECTORY))
    assert not cluster.state.leases


def test_ds_expires_with_the_last_enabled_name_server(cluster: MemoryCluster) -> None:
    servers = replace(HOST_NS, disabled_rdatas=rrset("host", "NS", "old.example.net.").rdatas)
    key = LeaseKey(ZONE, HOST, NS, HOST_NS.rdatas[0])
    accept(cluster, put_with_lease(30, servers, HOST_DS, key=key))
    accept(cluster, expiry_of(cluster, key))
    assert cluster.addresses(NS, HOST) == servers.disabled_rdatas
    assert cluster.addresses(DS, HOST) == ()


@pytest.mark.parametrize(
    ("is_signed", "has_child", "is_kept"), [(True, True, True), (True, False, False), (False, True, False)]
)
def test_directory_spares_only_a_signed_delegation_to_a_zone_of_the_cluster(
    cluster: MemoryCluster, is_signed: bool, has_child: bool, is_kept: bool
) -> None:
    if is_signed:
        cluster = signed()
    accept(cluster, put_with_lease(30, HOST_NS, key=DIRECTORY))
    if has_child:
        accept(cluster, PutZone(HOST, SETTINGS))
    accept(cluster, expiry_of(cluster, DIRECTORY))
    assert bool(cluster.addresses(NS, HOST)) == is_kept


def test_restored_directory_spares_the_addresses_of_a_service(cluster: MemoryCluster) -> None:
    key = LeaseKey(ZONE, WWW)
    cluster = restored_with_lease(cluster, key)
    accept(cluster, expiry_of(cluster, key))
    assert not cluster.state.leases
    assert len(cluster.addresses(A, WWW)) == 3


@pytest.mark.parametrize(
    "key",
    [LeaseKey(SHOP, from_text("host", SHOP)), LeaseKey(SHOP, SHOP, A), LeaseKey(ZONE, HOST, rdata=b"x")],
    ids=["directory without a zone", "record without a zone", "directory that names a record"],
)
def test_restored_lease_without_records_expires(cluster: MemoryCluster, key: LeaseKey) -> None:
    cluster = restored_with_lease(cluster, key)
    accept(cluster, expiry_of(cluster, key))
    assert not cluster.state.leases


@pytest.mark.parametrize(("format_", "stays"), [(4, True), (5, False)])
def test_directory_does_not_spare_an_address_for_the_service_of_a_subzone(cluster, format_, stays) -> None:
    app = rrset("app.host", "A", "192.0.2.7")
    cluster.state = replace(cluster.state, format=format_)
    accept(cluster, put_with_lease(30, app, key=DIRECTORY), PutZone(HOST, SETTINGS))
    accept(cluster, PutService(replace(service("192.0.2.9", fqdn=app.name), zone=HOST)))
    accept(cluster, expiry_of(cluster, DIRECTORY))
    assert bool(cluster.addresses(A, app.name)) == stays


def test_directory_takes_a_name_along_that_has_only_an_nsec(cluster: MemoryCluster) -> None:
    leftover = rrset("a.host", "NSEC", "www A NSEC")
    accept(cluster, put_with_lease(30, key=DIRECTORY), ChangeZone(ZONE, (PutRRset(leftover),), serial=10))
    accept(cluster, expiry_of(cluster, DIRECTORY))
    assert cluster.state.zones[ZONE].get(leftover.name, leftover.type) is None
