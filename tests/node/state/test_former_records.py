"""Until when resolvers may have records that DNS no longer gives."""

import pytest
from msgspec.structs import replace

from node.state import former_records, snapshot
from node.state.apply.signing import SLACK_S
from node.state.exposure import find_exposure
from node.state.former_records import CACHED_S_MAX, KEPT_MS, RECENT_ROWS_MAX, ROWS_MAX
from node.state.model.command import (
    ChangeZone,
    CommitImport,
    DeleteService,
    DeleteZone,
    ExpireFormerRecords,
    PutZone,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, PutRRset, SignZone
from node.state.state import State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import format_name, from_text
from node.zone.rrset import ANY, A, type_to_text
from tests.support.state import signing
from tests.support.state.classes import SIGN, for_class, with_classes
from tests.support.state.hosts import (
    COM,
    LB,
    ORG,
    SETTINGS,
    HostCluster,
    alias,
    cached_until_ms,
    pool,
    put_alias,
    record,
    unchecked,
)
from tests.support.state.machine import rrset
from tests.support.state.restore import restore

SERVER = "192.0.2.7"
OTHER = "192.0.2.8"
WWW = "www.example.org"


@pytest.fixture(name="log")
def _log() -> HostCluster:
    return HostCluster()


def put(name: str, *addresses: str, ttl: int = 60) -> ChangeZone:
    return ChangeZone(ORG, (PutRRset(rrset(name, "A", *addresses, ttl=ttl)),))


def published(state: State, server: str = SERVER) -> list[str]:
    return [
        f"{format_name(row.name)} {type_to_text(row.type)}" for row in find_exposure(state, server).published
    ]


def cached_s(log: HostCluster, server: str = SERVER) -> float:
    """Return the seconds until caches have forgotten a server that is not published."""
    assert published(log.state, server) == []
    return max(0, cached_until_ms(log.state, server) - log.now_ms) / 1000


def test_removed_address_is_cached_for_its_ttl(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.do(put("www", SERVER, OTHER, ttl=90))
    assert published(log.state) == [f"{WWW} A"]
    assert len(log.state.former_records) == 0
    log.do(put("www", OTHER, ttl=5))
    log.wait(20)
    assert cached_s(log) == 70
    assert cached_s(log, "192.0.2.9") == 0


def test_end_of_a_longer_ttl_never_moves_back(log: HostCluster) -> None:
    log.do(put("www", SERVER, ttl=3600))
    log.do(put("www", SERVER, ttl=5))
    log.wait(600)
    log.do(put("www", OTHER, ttl=5))
    assert cached_s(log) == 3000


def test_no_resolver_keeps_a_record_for_years(log: HostCluster) -> None:
    log.do(put("www", SERVER, ttl=2**31 - 1))
    log.do(put("www", OTHER))
    assert cached_s(log) == CACHED_S_MAX


def test_disabled_record_has_left(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.do(ChangeZone(ORG, (PutRRset(replace(rrset("www", "A", SERVER), disabled=True)),)))
    log.wait(10)
    log.do(record(WWW, "A"))
    assert cached_s(log) == 50


def test_failover_reaches_aliases_and_hints(log: HostCluster) -> None:
    log.do(pool(WWW, SERVER, OTHER, ttl=30))
    log.do(alias("example.com", WWW))
    log.do(record(WWW, "HTTPS", "1 . ipv4hint=auto"))
    assert set(published(log.state)) == {f"{WWW} A", f"{WWW} HTTPS", "example.com A"}
    log.vote(WWW, SERVER, up=False)
    rows = find_exposure(log.state, SERVER).former
    assert len({(row.name, row.type) for row in rows}) == 3
    assert cached_s(log) >= 30


def test_host_name_counts_where_records_lead_to_it(log: HostCluster) -> None:
    log.do(record("mail.example.org", "A", SERVER))
    log.do(record("example.org", "MX", "10 MAIL.example.org."))
    assert published(log.state, "mail.example.org") == ["example.org MX"]
    log.do(record("example.org", "MX", "10 other.example.org."))
    assert cached_s(log, "mail.example.org") == 60


def test_host_name_as_endpoint_is_remembered_after_its_service(log: HostCluster) -> None:
    log.do(unchecked(WWW, LB, ttl=5))
    log.agree(WWW, SERVER)
    assert published(log.state, LB) == [f"{WWW} ALIAS"]
    log.do(DeleteService(from_text(WWW)))
    assert 5 == cached_s(log, LB) == cached_s(log)


def test_cname_target_by_weight_is_not_in_the_zone(log: HostCluster) -> None:
    command = pool(WWW, "a.example.net", "b.example.net", answer="cname", selection="weighted", ttl=30)
    endpoints = tuple(replace(endpoint, priority=1) for endpoint in command.service.endpoints)
    log.do(replace(command, service=replace(command.service, endpoints=endpoints)))
    assert log.answer(WWW) == "a.example.net"
    assert published(log.state, "b.example.net") == [f"{WWW} CNAME"]
    log.vote(WWW, "b.example.net", up=False)
    assert cached_s(log, "b.example.net") == 30


def test_service_that_only_push_targets_have(log: HostCluster) -> None:
    log.do(pool("www.pushed.test", SERVER, OTHER, ttl=30))
    assert published(log.state) == ["www.pushed.test A"]
    log.vote("www.pushed.test", SERVER, up=False)
    assert cached_s(log) == 30


@pytest.mark.parametrize(("existing", "is_covered"), [("mail", True), ("www", False), ("below.www", False)])
def test_new_service_remembers_the_wildcard_that_answered(
    log: HostCluster, existing: str, is_covered: bool
) -> None:
    log.do(put("*", SERVER))
    log.do(record(f"{existing}.example.org", "TXT", "text"))
    log.do(pool(WWW, OTHER))
    assert [format_name(row.name) for row in find_exposure(log.state, SERVER).former] == (
        [WWW] if is_covered else []
    )


def test_many_names_below_a_large_wildcard_make_few_rows(log: HostCluster) -> None:
    log.do(put("*", *(f"10.0.0.{number}" for number in range(200))))
    log.do(ChangeZone(ORG, tuple(alias(f"a{number}.example.org", LB).changes[0] for number in range(9))))
    rows = log.state.former_records[ORG].rows
    assert {(format_name(row.name), row.type, row.ttl) for row in rows} == {
        ("a0.example.org", A, 60),
        ("example.org", ANY, 60),
    }


@pytest.mark.parametrize("type_", ["CNAME", "NS"])
def test_redirection_outlasts_the_service_that_replaced_it(log: HostCluster, type_: str) -> None:
    log.do(record(WWW, type_, f"{LB}."))
    log.do(record(WWW, type_))
    log.do(unchecked(WWW, SERVER, ttl=5))
    log.do(DeleteService(from_text(WWW)))
    assert cached_s(log) == 60


def test_name_servers_of_a_deleted_zone_are_no_delegation(log: HostCluster) -> None:
    for server in ("a.example.net.", "b.example.net."):
        log.do(ChangeZone(ORG, (PutRRset(rrset("@", "NS", server, ttl=86_400)),)))
    log.do(put("www", SERVER, ttl=5))
    log.do(DeleteZone(ORG))
    assert cached_s(log) == 5


def test_cname_to_a_name_that_now_points_elsewhere_counts(log: HostCluster) -> None:
    log.do(put("web", SERVER, ttl=5))
    log.do(record("lb.example.org", "CNAME", "web.example.org."))
    log.do(record("lb.example.org", "CNAME", f"{LB}."))
    log.wait(100)
    log.do(record(WWW, "CNAME", "lb.example.org."))
    log.do(record(WWW, "CNAME"))
    log.do(put("www", SERVER, ttl=5))
    log.do(put("www", OTHER, ttl=5))
    assert cached_s(log, "web.example.org") == 60


def test_cname_that_an_alias_of_a_service_replaced(log: HostCluster) -> None:
    log.do(record("shop.example.com", "CNAME", f"{LB}."))
    log.do(record("shop.example.com", "CNAME"))
    log.do(unchecked(WWW, SERVER, OTHER, ttl=5))
    log.do(alias("shop.example.com", WWW))
    log.do(unchecked(WWW, OTHER, ttl=5))
    assert cached_s(log) == 60


def test_records_of_classes() -> None:
    cluster = with_classes()
    assert published(cluster.state, "10.0.0.25") == ["mail.example.org A"]
    cluster.do(for_class("office", "mail", "A"), at_ms=5_000)
    exposure = find_exposure(cluster.state, "10.0.0.25")
    assert exposure.published == []
    assert exposure.former[0].until_ms == 65_000


def test_signing_lowers_the_ttl_of_records_of_classes() -> None:
    cluster = with_classes()
    cluster.do(SIGN, at_ms=5_000)
    assert cached_until_ms(cluster.state, "10.0.0.25") == 65_000


def test_alias_loses_the_records_of_classes_with_its_target() -> None:
    name = from_text("shop.example.org")
    zone = from_text("example.org")
    cluster = with_classes(
        for_class("office", "www", "A", "10.0.0.80"), put_alias(name, zone, "www.example.org")
    )
    cluster.do(put_alias(name, zone, "mail.example.org"), at_ms=5_000)
    assert [row.name for row in find_exposure(cluster.state, "10.0.0.80").former] == [name]


def test_signing_covers_the_records_of_classes_that_an_alias_inherits() -> None:
    name = from_text("shop.example.org")
    cluster = with_classes(
        for_class("office", "www", "A", "10.0.0.80"), put_alias(name, ORG, "www.example.org"), SIGN
    )
    rows = cluster.state.former_records[ORG].rows
    assert [row.ttl for row in rows if row.type == ANY] == [cluster.state.aliases[name].ttl]


def test_deleted_zone_keeps_its_ends_and_a_new_owner_sees_no_names(log: HostCluster) -> None:
    log.do(put("secret", SERVER, ttl=100_000))
    log.do(DeleteZone(ORG))
    assert cached_s(log) == 100_000
    assert cached_s(log, OTHER) == 0
    log.do(PutZone(ORG, SETTINGS))
    assert cached_s(log) == 100_000
    assert [(row.name, row.type) for row in log.state.former_records[ORG].rows] == [(ORG, ANY)]


@pytest.mark.parametrize(("names_max", "other_s"), [(100, 0), (1, 100_000)])
def test_import_is_compared_or_folded(
    log: HostCluster, monkeypatch: pytest.MonkeyPatch, names_max: int, other_s: int
) -> None:
    monkeypatch.setattr(former_records, "COMPARED_NAMES_MAX", names_max)
    log.do(put("www", SERVER, ttl=100_000))
    log.do(StageImport("one", ORG, 0, (DeleteRRset(from_text(WWW), A),)))
    log.do(CommitImport(ORG, "one", 1))
    assert cached_s(log) == 100_000
    assert cached_s(log, OTHER) == other_s
    assert log.state.zones[ORG].longest_ttl < 100_000


def test_busy_zone_does_not_prolong_an_import_for_ever(
    log: HostCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(former_records, "COMPARED_NAMES_MAX", 0)
    log.do(put("www", SERVER))
    log.do(StageImport("one", ORG, 0, (DeleteRRset(from_text(WWW), A),)))
    log.do(CommitImport(ORG, "one", 1))
    log.now_ms += 1000 * int(cached_s(log, OTHER))
    for number in range(2 * ROWS_MAX):
        log.do(put("www", f"10.0.{number // 200}.{number % 200}"))
    assert cached_s(log, OTHER) == 0


def test_rows_that_do_not_fit_keep_their_ends(log: HostCluster) -> None:
    addresses = [f"10.0.{number // 200}.{number % 200}" for number in range(2 * ROWS_MAX)]
    ends = {}
    for number, address in enumerate(addresses):
        ttl = 600 + number * 37 % 500
        log.do(put("www", address, ttl=ttl))
        log.now_ms += 100
        ends[address] = log.now_ms + 1000 * ttl
    log.do(record(WWW, "A"))
    assert len(log.state.former_records[ORG].rows) <= ROWS_MAX + RECENT_ROWS_MAX + 1
    assert all(cached_until_ms(log.state, address) >= end for address, end in ends.items())
    loaded = snapshot.load(snapshot.dump(log.state, is_sorted=False))
    assert log.state.former_records == loaded.former_records
    assert log.state.zones == loaded.zones


def test_digest_has_the_rows(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.do(put("www", OTHER))
    assert snapshot.digest(log.state) != snapshot.digest(
        replace(log.state, former_records=State().former_records)
    )


def test_entry_from_a_clock_that_is_ahead_drops_nothing(log: HostCluster) -> None:
    log.do(put("www", SERVER, ttl=3600))
    log.do(put("www", OTHER, ttl=5))
    log.now_ms += 400 * KEPT_MS
    log.do(put("www", "192.0.2.9"))
    log.now_ms -= 400 * KEPT_MS
    log.do(ExpireFormerRecords(log.now_ms, (ORG,)))
    assert cached_s(log) == 3600
    assert cached_s(log, OTHER) == 5


def test_entry_from_a_clock_that_is_behind_ends_no_earlier(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.now_ms -= KEPT_MS
    log.do(put("www", OTHER))
    log.now_ms += KEPT_MS
    assert cached_s(log) == 60


def test_rows_go_a_day_after_their_end(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.do(put("www", OTHER))
    log.do(ExpireFormerRecords(log.now_ms + KEPT_MS, (ORG, COM)))
    assert ORG in log.state.former_records
    log.do(ExpireFormerRecords(log.now_ms + 2 * KEPT_MS, (ORG, COM)))
    assert not log.state.former_records


def test_view_has_only_its_zones(log: HostCluster) -> None:
    log.do(put("www", SERVER))
    log.do(put("www", OTHER))
    own, foreign = (update_view(ZoneView(readable=frozenset({zone})), log.state) for zone in (ORG, COM))
    assert find_exposure(own, SERVER).former
    assert ([], [], set(), {}, [], []) == find_exposure(foreign, SERVER) == find_exposure(foreign, OTHER)


def test_after_a_restore_anything_may_be_cached_for_the_longest_ttl(log: HostCluster) -> None:
    log.do(put("www", SERVER, ttl=200_000))
    log.do(put("www", OTHER, ttl=100_000))
    state = restore(log.state).state
    assert [(row.type, row.ttl) for row in state.former_records[ORG].rows] == [(ANY, 100_000)]
    assert cached_until_ms(state, SERVER) == 1_000 + 100_000_000


def test_ds_waits_for_a_ttl_that_has_fallen() -> None:
    cluster = signing.SigningCluster()
    at_ms = 1000 * (signing.TIME_S - SLACK_S)
    cluster.do(put("www", SERVER, ttl=signing.DAY_S), at_ms)
    cluster.do(put("www", SERVER, ttl=60), at_ms)
    cluster.do(SignZone(ORG, signing.KEY, signing.TIME_S))
    assert cluster.zone.longest_ttl < signing.DAY_S - SLACK_S
    assert cluster.state.signing[ORG].ds_from_s == signing.TIME_S - SLACK_S + signing.DAY_S


def test_wait_for_a_server_covers_the_zones_that_still_publish_it(log: HostCluster) -> None:
    log.do(put(WWW, SERVER))
    assert find_exposure(log.state, SERVER).zones == {ORG}
