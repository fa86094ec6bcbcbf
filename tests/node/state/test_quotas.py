"""Quotas of zones, and the rates of clients."""

from typing import Any

import pytest
from immutables import Map
from msgspec.structs import replace

from node.cluster.write_rates import WriteRates
from node.health.service import Endpoint
from node.state import snapshot
from node.state.apply.classes import CLASS
from node.state.apply.quotas import NAME_BYTES, QUOTA, zone_usage
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.zone_import import ZONE_IMPORTS_MAX
from node.state.machine import apply_entry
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
    Entry,
    HealthVote,
    PutEndpoint,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, LeaseRequest, PutRRset, SignZone, UnsignZone
from node.state.model.quota_types import ALL, Quota
from node.state.model.secondary_types import FinishRefresh, FollowCatalog, SecondaryZone
from node.state.quota_limits import zone_limits
from node.state.shares import owner_of
from node.state.state import Accepted, Refused, State
from node.zone.lease import LeaseKey
from node.zone.name import format_name, from_text
from node.zone.rrset import TXT, RRset
from raft.formats import FORMAT
from tests.support.state.commands import SHOP, accept, refusal, restored
from tests.support.state.examples import _ZONE_KEY, KEYRING
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.quotas import quota

HOST = from_text("host", ZONE)
OFFICE = CLASS.put(ClientClass("office", ("192.0.2.0/24",)))


def puts(prefix: str, count: int) -> tuple[PutRRset, ...]:
    return tuple(PutRRset(rrset(f"{prefix}{number}", "TXT", "a")) for number in range(count))


def used(cluster: MemoryCluster, limit: str) -> int:
    return zone_usage(cluster.state, ZONE)[limit]


def refuse(cluster: MemoryCluster, command: Command) -> Refused:
    before = snapshot.digest(cluster.state)
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    assert result.code == "forbidden"
    assert snapshot.digest(cluster.state) == before
    return result


_TXT = PutRRset(rrset("host", "TXT", "a"))


@pytest.mark.parametrize(
    ("limit", "command"),
    [
        ("records", ChangeZone(ZONE, (_TXT,))),
        ("records", ChangeZone(ZONE, (PutRRset(RRset(HOST, TXT, 5, (b"\x01a",), disabled=True)),))),
        ("records", BatchCommand((StageImport("id", ZONE, 0, (_TXT,)), CommitImport(ZONE, "id", 1)))),
        ("bytes", BatchCommand((ChangeZone(ZONE, (_TXT,)),))),
        ("bytes", SignZone(ZONE, _ZONE_KEY, 1_700_000_000)),
        ("services", PutService(service("192.0.2.1", fqdn=HOST))),
        ("endpoints", PutEndpoint(WWW, Endpoint("192.0.2.9"))),
        ("leases", ChangeZone(ZONE, (_TXT,), leases=(LeaseRequest(LeaseKey(ZONE, HOST, TXT), 30),))),
        ("class_records", ChangeClassRRset((ZONE, HOST, TXT, "office"), (_TXT,))),
    ],
)
def test_growth_is_refused_until_the_quota_is_raised(
    cluster: MemoryCluster, limit: str, command: Command
) -> None:
    cluster.keyring = KEYRING
    before = used(cluster, limit)
    accept(cluster, OFFICE, quota(**{limit: before}))
    refused = refuse(cluster, command)
    assert f"{limit.replace('_', ' ')}, but its quota is {before:,}; an administrator" in refused.detail
    accept(cluster, quota(**{limit: 100_000}), command)
    assert used(cluster, limit) > before


def test_full_zone_shrinks_and_fails_over(cluster: MemoryCluster) -> None:
    def vote(*, up: bool) -> None:
        accept(
            cluster, *(CastVotes(node, (HealthVote(WWW, "192.0.2.1", up),)) for node in ("ns1", "ns2", "ns3"))
        )

    accept(cluster, ChangeZone(ZONE, puts("a", 3)))
    vote(up=False)
    accept(cluster, quota(records=0, bytes=0, services=0, endpoints=0))
    vote(up=True)
    assert len(cluster.addresses()) == 3
    accept(
        cluster, ChangeZone(ZONE, (DeleteRRset(from_text("a0", ZONE), TXT),)), DeleteEndpoint(WWW, "192.0.2.3")
    )
    accept(cluster, ChangeZone(ZONE, (PutRRset(rrset("a1", "TXT", "b")),)))


def test_default_and_quota_outlive_the_zone(cluster: MemoryCluster) -> None:
    accept(cluster, quota(ALL, records=2, leases=7), quota(format_name(SHOP), records=3))
    one, two = (rrset(f"{name}.shop.example.", "TXT", "a") for name in "ab")
    accept(cluster, PutZone(SHOP, SETTINGS, (one,)), DeleteZone(SHOP))
    refuse(cluster, PutZone(SHOP, SETTINGS, (one, two)))
    assert zone_limits(cluster.state, SHOP)["records"] == 3
    assert zone_limits(cluster.state, SHOP)["leases"] == 7
    accept(cluster, quota(format_name(SHOP)))
    refuse(cluster, PutZone(SHOP, SETTINGS, (one,)))


def test_comments_and_empty_names_count(cluster: MemoryCluster) -> None:
    before = used(cluster, "bytes")
    name = from_text("a." * 50 + "b", ZONE)
    accept(cluster, ChangeZone(ZONE, (PutRRset(RRset(name, TXT, 5, (b"\x01a",), "x" * 200)),)))
    assert used(cluster, "bytes") == before + len(name) + 12 + 200 + 51 * NAME_BYTES
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(name, TXT),)))
    assert used(cluster, "bytes") == before


def test_usage_and_quotas_survive_snapshots_and_backups(cluster: MemoryCluster) -> None:
    cluster.keyring = KEYRING
    accept(cluster, ChangeZone(ZONE, puts("a", 5)), quota(records=50))
    copy = restored(cluster.state)
    assert zone_usage(cluster.state, ZONE) == zone_usage(copy, ZONE)
    assert list(QUOTA.changes(cluster.state, copy)) == []
    accept(cluster, SignZone(ZONE, _ZONE_KEY, 1_700_000_000), ChangeZone(ZONE, puts("b", 5)))
    for is_sorted in (True, False):
        state = snapshot.load(snapshot.dump(cluster.state, is_sorted=is_sorted))
        assert zone_usage(cluster.state, ZONE) == zone_usage(state, ZONE)
        assert QUOTA.find(cluster.state, ("zone", format_name(ZONE))) == QUOTA.find(
            state, ("zone", format_name(ZONE))
        )


def test_imports_cannot_pile_up(cluster: MemoryCluster) -> None:
    accept(cluster, quota(records=20), StageImport("id", ZONE, 0, puts("a", 15)))
    refuse(cluster, StageImport("id", ZONE, 1, puts("b", 15)))
    accept(cluster, *(StageImport(f"id{number}", ZONE, 0, puts("a", 15)) for number in range(10)))
    assert len(cluster.state.imports) == ZONE_IMPORTS_MAX
    accept(cluster, CommitImport(ZONE, "id9", 1))


def test_import_may_add_before_it_deletes(cluster: MemoryCluster) -> None:
    old = puts("a", 15)
    accept(cluster, quota(records=20), ChangeZone(ZONE, old), StageImport("id", ZONE, 0, puts("b", 15)))
    deletions = tuple(DeleteRRset(change.rrset.name, TXT) for change in old)
    accept(cluster, StageImport("id", ZONE, 1, deletions), CommitImport(ZONE, "id", 2))


@pytest.mark.parametrize("limits", [{"writes_per_s": 5}, {"records": -1}])
def test_invalid_quotas(cluster: MemoryCluster, limits: dict[str, int]) -> None:
    assert isinstance(cluster.do(quota(**limits)).result, Refused)


def test_rate_must_allow_some_writes(cluster: MemoryCluster) -> None:
    assert "from 1 to" in refusal(cluster, QUOTA.put(Quota("client", "ci", (("writes_per_s", 0),))))


_SIGN = SignZone(ZONE, _ZONE_KEY, 1_700_000_000)
_CREATE = PutZone(ZONE, SETTINGS, tuple(change.rrset for change in puts("a", 5)))


@pytest.fixture(name="empty")
def _empty(cluster: MemoryCluster) -> MemoryCluster:
    """A cluster that can sign zones, and has none."""
    cluster.keyring = KEYRING
    accept(cluster, DeleteService(WWW), DeleteZone(ZONE))
    return cluster


def test_signatures_of_a_new_zone_count_once(empty: MemoryCluster) -> None:
    create_signed = BatchCommand((_CREATE, _SIGN))
    accept(empty, create_signed)
    signed_bytes = used(empty, "bytes")
    accept(empty, DeleteZone(ZONE), quota(bytes=signed_bytes), create_signed)
    assert empty.state.zones[ZONE].is_signed


def test_new_zone_needs_no_quota_for_signatures_of_the_zone_that_it_replaces(
    empty: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "node.state.apply.signing.SIGNED_NAMES_MAX", 3
    )  # signatures are removed in several entries
    large = ChangeZone(ZONE, puts("b", 20))
    accept(empty, _CREATE, large, _SIGN, UnsignZone(ZONE, _SIGN.now_s, force=True))
    assert empty.state.signing[ZONE].step == "unsign"
    accept(empty, quota(bytes=used(empty, "bytes")))
    accept(empty, BatchCommand((DeleteZone(ZONE), PutZone(ZONE, SETTINGS), _SIGN)))
    assert empty.state.zones[ZONE].is_signed


def test_batch_can_delete_the_zone_that_it_creates_and_signs(empty: MemoryCluster) -> None:
    accept(empty, BatchCommand((_CREATE, _SIGN, DeleteZone(ZONE))))
    assert ZONE not in empty.state.zones


def test_rate_has_a_burst_and_a_debt() -> None:
    rates = WriteRates()
    state = State(format=FORMAT)
    rates.count(state, "ci", 1_999, 0.0)
    assert rates.wait_s(state, "ci", 0.0) == 0
    rates.count(state, "ci", 1_000, 0.0)
    assert [rates.wait_s(state, "ci", now_s) for now_s in (0.0, 4.0, 5.0)] == [5, 1, 0]
    assert rates.wait_s(state, "other", 0.0) == 0
    rates.count(state, "ci", 2_199, 1_000.0)  # a long pause saves up no more than the burst
    assert rates.wait_s(state, "ci", 1_000.0) == 1


def test_raised_rate_ends_the_wait(cluster: MemoryCluster) -> None:
    rates = WriteRates()
    rates.count(cluster.state, "ci", 3_000, 0.0)
    assert rates.wait_s(cluster.state, "ci", 0.0) > 0
    accept(cluster, QUOTA.put(Quota("client", "ci", (("writes_per_s", 1_000),))))
    assert rates.wait_s(cluster.state, "ci", 0.0) == 0


def test_history_of_long_records_is_short(cluster: MemoryCluster) -> None:
    for number in range(200):
        accept(cluster, ChangeZone(ZONE, (PutRRset(RRset(HOST, 65_300, 5, (bytes([number]) * 60_000,))),)))
    assert 100 < len(cluster.state.zones[ZONE].history) < 20_000_000 / 120_000


def test_a_token_does_not_use_up_the_rate_of_its_user() -> None:
    rates = WriteRates()
    state = State(format=FORMAT)
    rates.count(state, "alice/stolen", 10_000, 0)
    assert rates.wait_s(state, "alice/new", 0) > 0
    assert rates.wait_s(state, "alice", 0) == 0


def test_keys_with_a_slash_are_clients_of_their_own() -> None:
    rates = WriteRates()
    state = State(format=FORMAT)
    rates.count(state, "tsig:0/26.2.0.192.in-addr.arpa", 10_000, 0)
    assert rates.wait_s(state, "tsig:0/26.100.51.198.in-addr.arpa", 0) == 0
    assert owner_of("tsig:0/26.2.0.192.in-addr.arpa") != owner_of("tsig:0/26.100.51.198.in-addr.arpa")


def test_records_of_classes_count_as_bytes(cluster: MemoryCluster) -> None:
    large = PutRRset(RRset(HOST, TXT, 5, ((b"\xff" + 255 * b"a") * 40,)))
    command = ChangeClassRRset((ZONE, HOST, TXT, "office"), (large,))
    accept(cluster, OFFICE, quota(bytes=used(cluster, "bytes") + 10_300), command)
    assert "bytes, but its quota" in refuse(cluster, ChangeZone(ZONE, puts("a", 2))).detail
    more = PutRRset(replace(large.rrset, rdatas=(*large.rrset.rdatas, b"\xff" + 255 * b"b")))
    assert "bytes, but its quota" in refuse(cluster, replace(command, changes=(more,))).detail


_CATALOG = from_text("catalog.example")
_LEASE = ChangeZone(ZONE, (_TXT,), leases=(LeaseRequest(LeaseKey(ZONE, HOST, TXT), 30),))


def follow_shop(cluster: MemoryCluster) -> FinishRefresh:
    """Follow a catalog with one member, and return the first transfer of that."""
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(_CATALOG, ("192.0.2.54:53",), is_catalog=True)))
    accept(cluster, FollowCatalog(_CATALOG, cluster.state.index, 1, (SHOP,), (b"a",)))
    changes = (PutRRset(rrset("a.shop.example.", "TXT", "a")),)
    return FinishRefresh(zone=SHOP, since=cluster.state.index, if_serial=1, serial=2, changes=changes)


def test_usage_is_the_same_on_a_node_with_a_snapshot(cluster: MemoryCluster) -> None:
    transfer = follow_shop(cluster)
    commands = (
        transfer,
        _LEASE,
        BatchCommand((OFFICE, ChangeClassRRset((ZONE, HOST, TXT, "office"), (_TXT,)))),
        PutEndpoint(WWW, Endpoint("192.0.2.9")),
        DeleteService(WWW),
        DeleteZone(ZONE),
        DeleteZone(_CATALOG),
    )
    for command in commands:
        before = cluster.state.usage
        accept(cluster, command)
        assert before != cluster.state.usage == snapshot.load(snapshot.dump(cluster.state)).usage
        assert cluster.state.usage == restored(cluster.state).usage
    assert not cluster.state.usage


class Unlisted:
    """A map that fails the test if somebody looks at all of it."""

    def __init__(self, items: "Map[Any, Any]") -> None:
        self._items = items
        self.get = items.get

    def __getitem__(self, key: object) -> Any:
        return self._items[key]

    def __contains__(self, key: object) -> bool:
        return key in self._items

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Any:
        pytest.fail("all items were read")

    def set(self, key: object, value: object) -> "Unlisted":
        return Unlisted(self._items.set(key, value))


def test_growth_is_found_without_looking_at_everything(cluster: MemoryCluster) -> None:
    transfer = follow_shop(cluster)
    fields = {name: Unlisted(getattr(cluster.state, name)) for name in ("services", "secondary_zones")}
    state = replace(cluster.state, **fields)
    for command in (transfer, PutService(service("192.0.2.1", fqdn=HOST)), PutEndpoint(WWW, Endpoint("::9"))):
        assert isinstance(apply_entry(state, state.index + 1, Entry(command, 1_000)).result, Accepted)


def test_signing_counts_the_records_that_its_batch_adds(
    empty: MemoryCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.state.apply.signing.SIGNED_NAMES_MAX", 3)
    accept(empty, _CREATE)
    accept(empty, quota(bytes=used(empty, "bytes") + 25_000))
    growth = ChangeZone(ZONE, puts("b", 100))
    assert "bytes" in refuse(empty, BatchCommand((growth, _SIGN))).detail
    accept(empty, growth)
