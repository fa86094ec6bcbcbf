"""Zone imports in several parts."""

import msgspec
import pytest

from node.state import snapshot
from node.state.apply import zone_import
from node.state.machine import apply_entry
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    Entry,
    ExpireImports,
    HealthVote,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    Change,
    DeleteRRset,
    LeaseRequest,
    PutRRset,
    RollKey,
    SignZone,
)
from node.state.model.zone_settings import zone_settings
from node.state.state import Accepted, Refused, State
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import NS, SOA, A, RRset
from node.zone.zone import Zone
from tests.support.state.commands import accept
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.quotas import quota
from tests.support.state.signing import KEY, KEYRING, NEW_KEY, TIME_S, findings

OTHER = from_text("example.net")


def stage(
    part: int, *changes: Change | RRset, id_: str = "i", zone: Name = ZONE, **fields: object
) -> StageImport:
    staged = tuple(PutRRset(each) if isinstance(each, RRset) else each for each in changes)
    return StageImport(id_, zone, part, staged, **fields)  # type: ignore[arg-type]


def refusal(result: object) -> tuple[str, str]:
    assert isinstance(result, Refused)
    return result.code, result.detail


def contents(zone: Zone) -> set[RRset]:
    return {each for each in zone.iter_rrsets() if each.type != SOA}


def test_import_is_visible_after_commit(cluster: MemoryCluster) -> None:
    before = cluster.state.zones[ZONE]
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("old", "A", "192.0.2.9")),)))
    zone = cluster.state.zones[ZONE]
    for part in range(3):
        result = cluster.do(stage(part, *(rrset(f"h{part}-{n}", "A", f"192.0.2.{n}") for n in range(5)))).result
        assert isinstance(result, Accepted)
    cluster.do(stage(3, DeleteRRset(from_text("old.example.org"), A)))
    assert zone is cluster.state.zones[ZONE]
    applied = cluster.do(CommitImport(ZONE, "i", 4))
    after = cluster.state.zones[ZONE]
    assert applied.result == Accepted(cluster.state.index, True, zone.serial + 1)
    assert after.serial == zone.serial + 1
    assert after.rrset_count == before.rrset_count + 15
    assert after.serial == after.history[0].serial_from
    assert after.serial == after.history[0].serial_to
    assert applied.changed.zones == (ZONE,)
    assert len(cluster.state.imports) == 0
    soa = after.get(ZONE, SOA)
    assert soa is not None
    assert after.serial.to_bytes(4, "big") == soa.rdatas[0][-20:-16]
    assert zone.nodes[WWW].index == after.nodes[WWW].index


def test_import_equals_single_change(cluster: MemoryCluster) -> None:
    changes = (PutRRset(rrset("a", "A", "192.0.2.1")), PutRRset(rrset("@", "MX", "10 a")))
    replica = MemoryCluster()
    replica.state = cluster.state
    replica.do(ChangeZone(ZONE, changes))
    cluster.do(stage(0, changes[0]))
    cluster.do(stage(1, changes[1]))
    cluster.do(CommitImport(ZONE, "i", 2))
    one = cluster.state.zones[ZONE]
    other = replica.state.zones[ZONE]
    assert one.digest == other.digest
    assert one.rrset_count == other.rrset_count
    assert contents(one) == contents(other)


def test_order_of_parts(cluster: MemoryCluster) -> None:
    part = stage(0, rrset("a", "A", "192.0.2.1"))
    cluster.do(part)
    state = cluster.state
    assert isinstance(cluster.do(part).result, Accepted)
    assert state.imports == cluster.state.imports
    assert (
        "part 2 of the import is out of order"
        in refusal(cluster.do(stage(2, rrset("b", "A", "192.0.2.1"))).result)[1]
    )
    assert (
        "import j is not in progress"
        in refusal(cluster.do(stage(1, rrset("b", "A", "192.0.2.1"), id_="j")).result)[1]
    )
    assert "1 of 2 parts" in refusal(cluster.do(CommitImport(ZONE, "i", 2)).result)[1]
    assert "import j is not in progress" in refusal(cluster.do(CommitImport(ZONE, "j", 1)).result)[1]
    assert refusal(cluster.do(CommitImport(OTHER, "i", 1)).result)[0] == "precondition"


def test_verdict_during_import_is_kept(cluster: MemoryCluster) -> None:
    for node in ("ns1", "ns2", "ns3"):
        cluster.do(CastVotes(node, tuple(HealthVote(WWW, f"192.0.2.{n}", True) for n in (1, 2, 3))))
    cluster.do(stage(0, rrset("a", "A", "192.0.2.1")))
    for node in ("ns1", "ns2"):
        cluster.do(CastVotes(node, (HealthVote(WWW, "192.0.2.1", False),)))
    published = cluster.addresses()
    assert len(published) == 2
    assert isinstance(cluster.do(CommitImport(ZONE, "i", 1)).result, Accepted)
    assert cluster.addresses() == published
    assert cluster.addresses(A, from_text("a.example.org"))


def test_commit_fails_after_concurrent_change(cluster: MemoryCluster) -> None:
    cluster.do(stage(0, rrset("a", "A", "192.0.2.1")))
    cluster.do(ChangeZone(ZONE, (AddRdatas(rrset("b", "A", "192.0.2.1")),)))
    zone = cluster.state.zones[ZONE]
    assert "it changed in the meantime" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]
    assert zone is cluster.state.zones[ZONE]


def put(*rrsets: RRset) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)))


def fail_over(cluster: MemoryCluster, address: str = "192.0.2.1") -> None:
    accept(cluster, *(CastVotes(node, (HealthVote(WWW, address, False),)) for node in ("ns1", "ns2", "ns3")))


HOST = rrset("host", "A", "192.0.2.7")
HINTS = rrset("web", "HTTPS", "1 host ipv4hint=auto")


@pytest.mark.parametrize("is_signed", [False, True])
@pytest.mark.parametrize(
    "commands",
    [
        [put(rrset("new", "TXT", "x"))],
        [put(rrset("www", "TXT", "x"))],
        [put(rrset("new", "HTTPS", "1 ."))],
        [put(rrset("web", "HTTPS", "2 ."))],
        [put(HINTS, rrset("host", "A", "192.0.2.8"))],
        [ChangeZone(ZONE, (DeleteRRset(HINTS.name, HINTS.type),))],
        [stage(0, rrset("new", "TXT", "x"), id_="other"), CommitImport(ZONE, "other", 1)],
    ],
)
def test_failover_hides_no_concurrent_change(
    cluster: MemoryCluster, commands: list[Command], is_signed: bool
) -> None:
    cluster.keyring = KEYRING
    accept(cluster, put(HOST, HINTS), *[SignZone(ZONE, KEY, TIME_S)] * is_signed)
    accept(cluster, stage(0, rrset("a", "A", "192.0.2.1")), *commands)
    fail_over(cluster)
    assert "it changed in the meantime" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]


def test_commit_fails_after_a_new_key(cluster: MemoryCluster) -> None:
    cluster.keyring = KEYRING
    accept(cluster, SignZone(ZONE, KEY, TIME_S), stage(0, HOST), RollKey(ZONE, NEW_KEY, TIME_S))
    assert "it changed in the meantime" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]


def test_failover_does_not_stop_the_import_of_a_signed_zone(cluster: MemoryCluster) -> None:
    cluster.keyring = KEYRING
    accept(cluster, SignZone(ZONE, KEY, TIME_S), stage(0, HOST))
    fail_over(cluster)
    accept(cluster, CommitImport(ZONE, "i", 1))
    assert len(cluster.addresses()) == 2
    assert findings(cluster.state.zones[ZONE]) == []


def test_earlier_change_does_not_stop_the_import(cluster: MemoryCluster) -> None:
    accept(cluster, put(HOST))
    accept(cluster, stage(0, rrset("a", "A", "192.0.2.1"), if_serial=cluster.state.zones[ZONE].serial))
    fail_over(cluster)
    accept(cluster, CommitImport(ZONE, "i", 1))


def test_address_replaces_an_alias_that_changes_meanwhile(cluster: MemoryCluster) -> None:
    alias = rrset("host", "ALIAS", "www")
    accept(cluster, put(alias), stage(0, DeleteRRset(alias.name, alias.type), HOST))
    fail_over(cluster)
    accept(cluster, CommitImport(ZONE, "i", 1))
    assert cluster.addresses(A, HOST.name) == HOST.rdatas


def test_commit_takes_only_a_copy_of_its_own_zone(cluster: MemoryCluster) -> None:
    """The client's rights are checked for the zone that the commit names."""
    accept(cluster, PutZone(OTHER, SETTINGS), stage(0, HOST))
    assert "not in progress" in refusal(cluster.do(CommitImport(OTHER, "i", 1)).result)[1]


def test_commit_cannot_hide_new_service(cluster: MemoryCluster) -> None:
    cluster.do(stage(0, rrset("sub", "NS", "ns.example.com.")))
    cluster.do(PutService(service("192.0.2.9", fqdn=from_text("api.sub.example.org"))))
    assert "would hide the service" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]
    assert isinstance(cluster.do(DeleteService(from_text("api.sub.example.org"))).result, Accepted)


def test_commit_cannot_add_cname_at_new_service(cluster: MemoryCluster) -> None:
    cluster.do(stage(0, rrset("x", "CNAME", "y")))
    cluster.do(PutService(service("192.0.2.9", fqdn=from_text("x.example.org"))))
    for node in ("ns1", "ns2", "ns3"):
        cluster.do(CastVotes(node, (HealthVote(from_text("x.example.org"), "192.0.2.9", True),)))
    assert "CNAME beside A" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]


def test_failover_hides_no_cname_at_a_new_service(cluster: MemoryCluster) -> None:
    """The commit takes over the addresses of the ALIAS and of the service, and must check both names."""
    accept(cluster, put(rrset("a", "ALIAS", "www")), stage(0, rrset("x", "CNAME", "y")))
    accept(cluster, PutService(service("192.0.2.9", fqdn=from_text("x", ZONE))))
    fail_over(cluster)
    assert len(cluster.addresses(A, from_text("a", ZONE))) == 2
    assert "CNAME beside A" in refusal(cluster.do(CommitImport(ZONE, "i", 1)).result)[1]


def test_parts_are_validated(cluster: MemoryCluster) -> None:
    for change, fragment in (
        (PutRRset(rrset("www", "A", "192.0.2.99")), "belongs to the service"),
        (PutRRset(rrset("a.example.com.", "A", "192.0.2.99")), "not inside the zone"),
        (DeleteRRset(ZONE, NS), "must keep its"),
    ):
        assert fragment in refusal(cluster.do(stage(0, change)).result)[1]
        assert len(cluster.state.imports) == 0


def test_import_creates_zone(cluster: MemoryCluster) -> None:
    first = stage(0, rrset("a.example.net.", "A", "192.0.2.1"), zone=OTHER, create=SETTINGS)
    cluster.do(first)
    assert OTHER not in cluster.state.zones
    assert cluster.do(CommitImport(OTHER, "i", 1, serial=2026)).result == Accepted(3, True, 2026)
    assert cluster.state.zones[OTHER].serial == 2026
    assert cluster.state.zones[OTHER].rrset_count == 3
    assert zone_settings(cluster.state.zones[OTHER]) == SETTINGS


def test_commit_fails_after_zone_was_created(cluster: MemoryCluster) -> None:
    cluster.do(stage(0, rrset("a.example.net.", "A", "192.0.2.1"), zone=OTHER, create=SETTINGS))
    cluster.do(PutZone(OTHER, SETTINGS))
    assert "was created or deleted" in refusal(cluster.do(CommitImport(OTHER, "i", 1)).result)[1]
    assert refusal(cluster.do(stage(0, id_="k", zone=from_text("example.com"))).result)[0] == "not-found"
    assert refusal(cluster.do(stage(0, id_="k", zone=OTHER, if_serial=77)).result)[0] == "precondition"


@pytest.mark.parametrize(
    ("zone", "nameservers", "code"), [(ZONE, SETTINGS.nameservers, "precondition"), (OTHER, (), "invalid")]
)
def test_import_creates_no_existing_or_invalid_zone(
    cluster: MemoryCluster, zone: Name, nameservers: tuple[Name, ...], code: str
) -> None:
    settings = msgspec.structs.replace(SETTINGS, nameservers=nameservers)
    assert refusal(cluster.do(stage(0, zone=zone, create=settings)).result)[0] == code


def test_new_zone_cannot_hide_a_service(cluster: MemoryCluster) -> None:
    accept(cluster, stage(0, zone=WWW, create=SETTINGS))
    assert "belongs to the zone example.org" in refusal(cluster.do(CommitImport(WWW, "i", 1)).result)[1]


def test_new_zone_needs_readable_keys(cluster: MemoryCluster) -> None:
    accept(cluster, stage(0, zone=OTHER, create=SETTINGS))
    assert refusal(cluster.do(CommitImport(OTHER, "i", 1, signing=b"damaged")).result)[0] == "invalid"


def test_new_zone_starts_with_serial_1(cluster: MemoryCluster) -> None:
    accept(cluster, stage(0, zone=OTHER, create=SETTINGS), CommitImport(OTHER, "i", 1))
    assert cluster.state.zones[OTHER].serial == 1


@pytest.mark.parametrize(
    ("rrsets", "serial", "keeps_serial", "expected"),
    [
        ((HOST,), 500, False, 2),
        ((HOST,), 500, True, 500),
        ((HOST,), None, True, 2),
        ((), 500, True, 500),
        ((), 1, True, 1),
        ((rrset("@", "RRSIG", "SOA 13 2 60 20900101000000 20200101000000 7 @ AAAA"),), 500, False, 500),
    ],
)
def test_import_adopts_a_newer_serial(
    rrsets: tuple[RRset, ...], serial: int | None, keeps_serial: bool, expected: int
) -> None:
    """It does so on request, and for a zone whose SOA record has a signature from elsewhere."""
    cluster = MemoryCluster()
    accept(
        cluster, PutZone(ZONE, SETTINGS), stage(0, *rrsets), CommitImport(ZONE, "i", 1, serial, keeps_serial)
    )
    assert cluster.state.zones[ZONE].serial == expected


def test_restore_is_not_bound_by_the_present_quota(cluster: MemoryCluster) -> None:
    accept(cluster, quota(aliases=1))
    aliases = (rrset("a", "ALIAS", "www"), rrset("b", "ALIAS", "www"))
    accept(cluster, stage(0, *aliases, defers_quota=True))


def test_import_without_changes(cluster: MemoryCluster) -> None:
    zone = cluster.state.zones[ZONE]
    cluster.do(stage(0, rrset("a", "A", "192.0.2.1")))
    cluster.do(stage(1, DeleteRRset(from_text("a.example.org"), A)))
    cluster.do(CommitImport(ZONE, "i", 2))
    assert zone is cluster.state.zones[ZONE]


def test_import_ends_leases_of_deleted_records(cluster: MemoryCluster) -> None:
    host = rrset("host", "A", "192.0.2.7")
    key = LeaseKey(ZONE, host.name, A)
    cluster.do(ChangeZone(ZONE, (PutRRset(host),), leases=(LeaseRequest(key, 30),)))
    cluster.do(stage(0, DeleteRRset(host.name, A)))
    assert cluster.do(CommitImport(ZONE, "i", 1)).changed.leases == (key,)
    assert len(cluster.state.leases) == 0


def test_import_changes_the_list_of_a_leased_directory(cluster: MemoryCluster) -> None:
    old = rrset("a.host", "A", "192.0.2.7")
    new = rrset("b.c.host", "A", "192.0.2.8")
    key = LeaseKey(ZONE, from_text("host", ZONE))
    cluster.do(ChangeZone(ZONE, (PutRRset(old),), leases=(LeaseRequest(key, 30),)))
    cluster.do(stage(0, DeleteRRset(old.name, A), PutRRset(new)))
    cluster.do(CommitImport(ZONE, "i", 1))
    assert cluster.state.leases[key].rrsets == ((new.name, A),)


def test_number_of_imports_is_limited(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zone_import, "IMPORTS_MAX", 4)
    monkeypatch.setattr(zone_import, "ZONE_IMPORTS_MAX", 5)
    for number in range(4):
        cluster.do(stage(0, id_=str(number)))
    assert "which is the limit" in refusal(cluster.do(stage(0, id_="more")).result)[1]
    cluster.do(ExpireImports((("0", cluster.state.imports["0"].index), ("1", 99))))
    assert sorted(cluster.state.imports) == ["1", "2", "3"]
    assert "1 to 64 characters" in refusal(cluster.do(stage(0, id_="x" * 65)).result)[1]


@pytest.mark.parametrize("ids", ["abc", "bac"])
def test_third_import_of_a_zone_replaces_its_oldest(cluster: MemoryCluster, ids: str) -> None:
    accept(cluster, stage(0, id_="other", zone=OTHER, create=SETTINGS), *(stage(0, id_=id_) for id_ in ids))
    assert set(cluster.state.imports) == {"other", *ids[1:]}


def test_size_of_imports_is_limited(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    rrset_count = cluster.state.zones[ZONE].rrset_count + 1
    monkeypatch.setattr(zone_import, "IMPORT_RRSETS_MAX", rrset_count)
    monkeypatch.setattr(zone_import, "ALL_RRSETS_MAX", rrset_count)
    accept(cluster, stage(0, HOST))
    assert "at most" in refusal(cluster.do(stage(1, HINTS)).result)[1]
    assert "which is the limit" in refusal(cluster.do(stage(0, id_="more")).result)[1]


def test_expiry_skips_an_import_that_has_ended(cluster: MemoryCluster) -> None:
    accept(cluster, ExpireImports((("gone", 1),)))


def test_import_survives_snapshot(cluster: MemoryCluster) -> None:
    cluster.do(PutZone(ZONE, SETTINGS, serial_policy="date"))
    cluster.do(stage(0, rrset("a", "A", "192.0.2.1")))
    restored = snapshot.load(snapshot.dump(cluster.state))
    assert snapshot.digest(cluster.state) == snapshot.digest(restored)
    assert cluster.state == msgspec.structs.replace(
        restored, zones=cluster.state.zones, imports=cluster.state.imports
    )
    replica = MemoryCluster()
    replica.state = restored
    for command in (stage(1, rrset("b", "A", "192.0.2.1")), CommitImport(ZONE, "i", 2)):
        assert cluster.do(command).result == replica.do(command).result
    assert snapshot.digest(cluster.state) == snapshot.digest(replica.state)


@pytest.mark.parametrize(
    ("policy", "serial", "expected"),
    [
        ("increment", 5000, 2),
        ("unixtime", None, 1_700_000_000),
        ("date", None, 2023111400),
        ("keep", 5000, 5000),
        ("keep", 1, 2),
        ("keep", None, 2),
    ],
)
def test_serial_policies(policy: str, serial: int | None, expected: int) -> None:
    cluster = MemoryCluster()
    cluster.do(PutZone(ZONE, SETTINGS, serial_policy=policy))  # type: ignore[arg-type]
    change = ChangeZone(ZONE, (PutRRset(rrset("b", "A", "192.0.2.1")),), serial=serial)
    before = cluster.state.zones[ZONE].serial
    cluster.do(change, at_ms=1_700_000_000_000)
    assert before == 1
    assert cluster.state.zones[ZONE].serial == expected
    again = cluster.do(ChangeZone(ZONE, (PutRRset(rrset("c", "A", "192.0.2.1")),)), at_ms=1_700_000_000_000)
    assert again.result == Accepted(3, True, expected + 1)


def test_serial_policy_is_kept() -> None:
    cluster = MemoryCluster()
    cluster.do(PutZone(ZONE, SETTINGS, serial_policy="date"))
    cluster.do(PutZone(ZONE, msgspec.structs.replace(SETTINGS, default_ttl=9)))
    assert cluster.state.serial_policies[ZONE] == "date"
    cluster.do(PutZone(ZONE, SETTINGS, serial_policy="increment"))
    assert State().serial_policies == cluster.state.serial_policies


def test_if_serial(cluster: MemoryCluster) -> None:
    serial = cluster.state.zones[ZONE].serial
    change = ChangeZone(ZONE, (PutRRset(rrset("a", "A", "192.0.2.1")),), if_serial=serial)
    assert isinstance(cluster.do(change).result, Accepted)
    change = ChangeZone(ZONE, (PutRRset(rrset("a", "A", "192.0.2.2")),), if_serial=serial)
    assert refusal(cluster.do(change).result)[0] == "precondition"
    assert "it changed in the meantime" in refusal(cluster.do(change).result)[1]


def test_imports_have_shares_and_a_reserve(cluster: MemoryCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zone_import, "IMPORTS_MAX", 4)
    zones = [from_text(f"customer{number}.test") for number in range(4)]
    for zone in zones:
        cluster.do(PutZone(zone, SETTINGS))

    def start(zone: Name, *, is_limited: bool = True) -> Accepted | Refused:
        index = cluster.state.index + 1
        writable_zones = (zone,) if is_limited else None
        entry = Entry(
            stage(0, id_=str(index), zone=zone), 0, writable_zones=writable_zones, has_small_budget=is_limited
        )
        applied = apply_entry(cluster.state, index, entry)
        cluster.state = applied.state
        return applied.result

    assert all(isinstance(start(zone), Accepted) for zone in zones[:3])
    assert "the limit for your zones" in refusal(start(zones[0]))[1]
    assert "the limit except for administrators" in refusal(start(zones[3]))[1]
    assert isinstance(start(zones[3], is_limited=False), Accepted)
