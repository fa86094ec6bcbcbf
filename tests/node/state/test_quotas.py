"""Quotas of zones, and the rates of clients."""

import pytest

from node.health.service import Endpoint
from node.state import snapshot
from node.state.class_types import ChangeClassRRset, ClientClass
from node.state.classes import CLASS
from node.state.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteEndpoint,
    DeleteZone,
    HealthVote,
    PutEndpoint,
    PutService,
    PutZone,
    StageImport,
)
from node.state.command_types import DeleteRRset, LeaseRequest, Put, PutRRset, SignZone
from node.state.quota_types import ALL, Quota
from node.state.quotas import NAME_BYTES, QUOTA, zone_limits, zone_usage
from node.state.state import Refused, State
from node.state.write_rates import WriteRates
from node.state.zone_import import ZONE_IMPORTS_MAX
from node.zone.lease import LeaseKey
from node.zone.name import from_text, plain
from node.zone.rrset import TXT, RRset
from tests.node.state.conftest import SETTINGS, WWW, ZONE, Cluster, rrset, service
from tests.node.state.examples import _ZONE_KEY, KEYRING
from tests.node.state.test_catalogs import SHOP, accept, restored

HOST = from_text("host", ZONE)
OFFICE = CLASS.put(ClientClass("office", ("192.0.2.0/24",)))


def quota(name: str = plain(ZONE), **limits: int) -> Put:
    return QUOTA.put(Quota("zone", name, tuple(sorted(limits.items()))))


def puts(prefix: str, count: int) -> tuple[PutRRset, ...]:
    return tuple(PutRRset(rrset(f"{prefix}{number}", "TXT", "a")) for number in range(count))


def used(cluster: Cluster, limit: str) -> int:
    return zone_usage(cluster.state, ZONE)[limit]


def refuse(cluster: Cluster, command: Command) -> Refused:
    before = snapshot.digest(cluster.state)
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    assert ("forbidden", before) == (result.code, snapshot.digest(cluster.state))
    return result


_TXT = PutRRset(rrset("host", "TXT", "a"))


@pytest.mark.parametrize(
    ("limit", "command"),
    [
        ("records", ChangeZone(ZONE, (_TXT,))),
        ("records", ChangeZone(ZONE, (PutRRset(RRset(HOST, TXT, 5, (b"\x01a",), disabled=True)),))),
        ("records", BatchCommand((StageImport("id", ZONE, 0, (_TXT,)), CommitImport("id", ZONE, 1)))),
        ("bytes", BatchCommand((ChangeZone(ZONE, (_TXT,)),))),
        ("bytes", SignZone(ZONE, _ZONE_KEY, 1_700_000_000)),
        ("services", PutService(service("192.0.2.1", fqdn=HOST))),
        ("endpoints", PutEndpoint(WWW, Endpoint("192.0.2.9"))),
        ("leases", ChangeZone(ZONE, (_TXT,), leases=(LeaseRequest(LeaseKey(ZONE, HOST, TXT), 30),))),
        ("class_records", ChangeClassRRset((ZONE, HOST, TXT, "office"), (_TXT,))),
    ],
)
def test_growth_is_refused_until_the_quota_is_raised(cluster: Cluster, limit: str, command: Command) -> None:
    cluster.keyring = KEYRING
    before = used(cluster, limit)
    accept(cluster, OFFICE, quota(**{limit: before}))
    refused = refuse(cluster, command)
    assert f"{limit.replace('_', ' ')}, but its quota is {before:,}; an administrator" in refused.detail
    accept(cluster, quota(**{limit: 100_000}), command)
    assert used(cluster, limit) > before


def test_full_zone_shrinks_and_fails_over(cluster: Cluster) -> None:
    def vote(*, up: bool) -> None:
        accept(
            cluster, *(CastVotes(node, (HealthVote(WWW, "192.0.2.1", up),)) for node in ("ns1", "ns2", "ns3"))
        )

    accept(cluster, ChangeZone(ZONE, puts("a", 3)))
    vote(up=False)
    accept(cluster, quota(records=0, bytes=0, services=0, endpoints=0))
    vote(up=True)
    assert 3 == len(cluster.addresses())
    accept(
        cluster, ChangeZone(ZONE, (DeleteRRset(from_text("a0", ZONE), TXT),)), DeleteEndpoint(WWW, "192.0.2.3")
    )
    accept(cluster, ChangeZone(ZONE, (PutRRset(rrset("a1", "TXT", "b")),)))


def test_default_and_quota_outlive_the_zone(cluster: Cluster) -> None:
    accept(cluster, quota(ALL, records=2, leases=7), quota(plain(SHOP), records=3))
    one, two = (rrset(f"{name}.shop.example.", "TXT", "a") for name in "ab")
    accept(cluster, PutZone(SHOP, SETTINGS, (one,)), DeleteZone(SHOP))
    refuse(cluster, PutZone(SHOP, SETTINGS, (one, two)))
    assert (3, 7) == (zone_limits(cluster.state, SHOP)["records"], zone_limits(cluster.state, SHOP)["leases"])
    accept(cluster, quota(plain(SHOP)))
    refuse(cluster, PutZone(SHOP, SETTINGS, (one,)))


def test_comments_and_empty_names_count(cluster: Cluster) -> None:
    before = used(cluster, "bytes")
    name = from_text("a." * 50 + "b", ZONE)
    accept(cluster, ChangeZone(ZONE, (PutRRset(RRset(name, TXT, 5, (b"\x01a",), "x" * 200)),)))
    assert before + len(name) + 12 + 200 + 51 * NAME_BYTES == used(cluster, "bytes")
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(name, TXT),)))
    assert before == used(cluster, "bytes")


def test_usage_and_quotas_survive_snapshots_and_backups(cluster: Cluster) -> None:
    cluster.keyring = KEYRING
    accept(cluster, ChangeZone(ZONE, puts("a", 5)), quota(records=50))
    copy = restored(cluster.state)
    assert zone_usage(cluster.state, ZONE) == zone_usage(copy, ZONE)
    assert [] == list(QUOTA.changes(cluster.state, copy))
    accept(cluster, SignZone(ZONE, _ZONE_KEY, 1_700_000_000), ChangeZone(ZONE, puts("b", 5)))
    for is_sorted in (True, False):
        state = snapshot.load(snapshot.dump(cluster.state, is_sorted=is_sorted))
        assert (zone_usage(cluster.state, ZONE), QUOTA.find(cluster.state, ("zone", plain(ZONE)))) == (
            zone_usage(state, ZONE),
            QUOTA.find(state, ("zone", plain(ZONE))),
        )


def test_imports_cannot_pile_up(cluster: Cluster) -> None:
    accept(cluster, quota(records=20), StageImport("id", ZONE, 0, puts("a", 15)))
    refuse(cluster, StageImport("id", ZONE, 1, puts("b", 15)))
    accept(cluster, *(StageImport(f"id{number}", ZONE, 0, puts("a", 15)) for number in range(10)))
    assert ZONE_IMPORTS_MAX == len(cluster.state.imports)
    accept(cluster, CommitImport("id9", ZONE, 1))


def test_import_may_add_before_it_deletes(cluster: Cluster) -> None:
    old = puts("a", 15)
    accept(cluster, quota(records=20), ChangeZone(ZONE, old), StageImport("id", ZONE, 0, puts("b", 15)))
    deletions = tuple(DeleteRRset(change.rrset.name, TXT) for change in old)
    accept(cluster, StageImport("id", ZONE, 1, deletions), CommitImport("id", ZONE, 2))


@pytest.mark.parametrize("limits", [{"writes_per_s": 5}, {"records": -1}])
def test_invalid_quotas(cluster: Cluster, limits: dict[str, int]) -> None:
    assert isinstance(cluster.do(quota(**limits)).result, Refused)


def test_rate_has_a_burst_and_a_debt() -> None:
    rates, state = WriteRates(), State()
    rates.count(state, "ci", 1_999, 0.0)
    assert 0 == rates.wait_s(state, "ci", 0.0)
    rates.count(state, "ci", 1_000, 0.0)
    assert [5, 1, 0] == [rates.wait_s(state, "ci", now_s) for now_s in (0.0, 4.0, 5.0)]
    assert 0 == rates.wait_s(state, "other", 0.0)
    rates.count(state, "ci", 2_199, 1_000.0)  # a long pause saves up no more than the burst
    assert 1 == rates.wait_s(state, "ci", 1_000.0)


def test_history_of_long_records_is_short(cluster: Cluster) -> None:
    for number in range(200):
        accept(cluster, ChangeZone(ZONE, (PutRRset(RRset(HOST, 65_300, 5, (bytes([number]) * 60_000,))),)))
    assert 100 < len(cluster.state.zones[ZONE].history) < 20_000_000 / 120_000
