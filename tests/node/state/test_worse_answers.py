"""No write makes an answer worse: refusals, new endpoints and drained sites."""

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback
from node.health.hosts import pack_address
from node.health.service import Endpoint, HostName, IpAddress, Service
from node.state.apply.restore import _rows_problem
from node.state.endpoints import current_selection
from node.state.machine import apply_entry
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteEndpoint,
    DeleteService,
    Entry,
    PutEndpoint,
    PutService,
    PutZone,
    ZoneSettings,
)
from node.state.model.command_types import (
    ApplySchedule,
    ClearOverrides,
    EndpointKey,
    PutRRset,
    SetMaintenance,
    SetOverrides,
    WithdrawnVote,
    WithdrawVotes,
)
from node.state.state import Accepted, Refused
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.state.hosts import COM, LB, ORG, HostCluster, alias, pool, put_alias, record, unchecked
from tests.support.state.services import ADDRESSES, ONE, THREE, TWO, ServiceCluster
from tests.support.state.strategies import WWW, ZONE, endpoint_keys

SETTINGS = ZoneSettings((from_text("ns.example.com"),), from_text("hostmaster.example.com"))
FOUR = "192.0.2.4"
FIVE = "192.0.2.5"
SIX = "2001:db8::6"
SHOP = "shop.example.org"
EU = "eu.example.org"
US = "us.example.org"


def endpoints(*addresses: str, site: str = "") -> tuple[Endpoint, ...]:
    return tuple(Endpoint(IpAddress(address), site=site) for address in addresses)


def make_cluster(up: tuple[str, ...], down: tuple[str, ...] = (), **fields: object) -> ServiceCluster:
    cluster = ServiceCluster(**{"endpoints": endpoints(*up, *down), "fail_open": FailOpen(50)} | fields)
    for address in (*up, *down):
        cluster.cast(address, address in up)
    return cluster


def redefined(cluster: ServiceCluster, **fields: object) -> PutService:
    return PutService(replace(cluster.state.services[WWW].service, **fields))


def drain(*addresses: str) -> SetOverrides:
    return SetOverrides(endpoint_keys(*addresses), "drain")


def drain_in(name: str, key: str) -> SetOverrides:
    return SetOverrides((EndpointKey(from_text(name), key),), "drain")


@pytest.mark.parametrize(
    "command",
    [
        drain(ONE),
        SetOverrides(endpoint_keys(ONE), "down"),
        DeleteEndpoint(WWW, ONE),
        PutService(Service(WWW, ZONE, Check("tcp", 80), endpoints(TWO))),
        BatchCommand((drain(TWO), drain(ONE), ClearOverrides(endpoint_keys(TWO)))),
    ],
)
def test_last_healthy_endpoint_stays(command: Command) -> None:
    cluster = make_cluster((ONE,), (TWO,))
    refused = cluster.do_refused(command)
    assert refused.detail == f"this would leave www.example.org without a healthy endpoint: {TWO} is down"
    assert refused.hint == "repair it first, or add --allow-empty"
    assert cluster.published == (ONE,)
    cluster.do(command, allow_empty=True)
    assert cluster.published == (TWO,)


@pytest.mark.parametrize(
    ("others", "obstacles", "advice"),
    [
        ((), "", "keep one endpoint in DNS"),
        ((TWO, THREE), f": {TWO} is down, {THREE} is down", "repair one first"),
        ((FOUR,), f": {FOUR} is drained", "undrain another endpoint first"),
        ((EU,), f": {EU} has no address", "keep one endpoint in DNS"),
    ],
)
def test_refusal_says_why_no_other_endpoint_can_take_over(
    others: tuple[str, ...], obstacles: str, advice: str
) -> None:
    cluster = HostCluster()
    cluster.do(pool(SHOP, ONE, *others))
    for address in (TWO, THREE):
        cluster.vote(SHOP, address, up=False)
    if FOUR in others:
        cluster.do(drain_in(SHOP, FOUR))

    refused = cluster.try_(drain_in(SHOP, ONE)).result
    assert isinstance(refused, Refused)
    assert refused.detail == f"this would leave {SHOP} without a healthy endpoint{obstacles}"
    assert refused.hint == f"{advice}, or add --allow-empty"


@pytest.mark.parametrize("dead", [TWO, SIX])
def test_answer_without_a_working_endpoint_may_gain_one_that_is_down(dead: str) -> None:
    cluster = make_cluster((), (ONE, dead, THREE))
    cluster.do(drain(dead))
    assert cluster.published == (ONE, THREE)
    cluster.do(SetOverrides(endpoint_keys(THREE), "up", cleared=endpoint_keys(dead)))
    assert cluster.published == (ONE, dead, THREE)


def test_write_does_not_start_fail_open() -> None:
    cluster = make_cluster((ONE, TWO), (THREE, FOUR))
    assert f"publish {THREE}, {FOUR}, which are down" in cluster.do_refused(drain(ONE)).detail
    cluster.do(SetOverrides(endpoint_keys(ONE, THREE), "down"))
    assert f"publish {THREE}, {FOUR}" in cluster.do_refused(ClearOverrides(endpoint_keys(THREE))).detail


@pytest.mark.parametrize("is_timer", [False, True])
@pytest.mark.parametrize("was_up", [False, True])
def test_undrained_endpoint_is_new(is_timer: bool, was_up: bool) -> None:
    cluster = make_cluster((ONE, TWO))
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain", cluster.now_ms + 1_000))
    cluster.cast(ONE, was_up)
    cluster.do(ApplySchedule(cluster.now_ms + 1_000) if is_timer else ClearOverrides(endpoint_keys(ONE)))
    assert cluster.published == (TWO,)
    cluster.do_refused(drain(TWO))
    cluster.cast(ONE, True)
    assert cluster.published == (ONE, TWO)


def test_undrain_is_no_manual_failback() -> None:
    cluster = make_cluster((ONE, TWO), failback=Failback("manual"))
    cluster.cast(ONE, False)
    cluster.cast(ONE, True)
    cluster.do(drain(ONE))
    cluster.do(ClearOverrides(endpoint_keys(ONE)))
    assert cluster.published == (TWO,)
    cluster.cast(ONE, True)
    assert cluster.published == (TWO,)
    cluster.cast(TWO, False)
    assert cluster.published == (ONE,)


def test_failover_to_a_drained_endpoint_goes_by_its_verdict() -> None:
    cluster = make_cluster((ONE, TWO))
    cluster.do(drain(ONE))
    cluster.do(SetOverrides(endpoint_keys(TWO), "down", cleared=endpoint_keys(ONE)))
    assert cluster.published == (ONE,)


def test_batch_counts_as_a_whole() -> None:
    cluster = make_cluster((ONE, TWO))
    cluster.do(SetOverrides(endpoint_keys(TWO), "down"))
    cluster.do(BatchCommand((drain(ONE), SetOverrides(endpoint_keys(TWO), "up"))))
    assert cluster.published == (TWO,)


def test_undecided_endpoint_is_healthy_only_if_it_was_published() -> None:
    cluster = ServiceCluster()
    cluster.do(drain(ONE, TWO))
    refused = cluster.do_refused(BatchCommand((drain(THREE), ClearOverrides(endpoint_keys(ONE)))))
    assert refused.hint.startswith("wait for the first verdict")


def test_fallback_is_healthy() -> None:
    cluster = make_cluster((ONE,), (TWO,), fallback=(IpAddress(FIVE),), when_down="fallback")
    cluster.do(drain(ONE))
    assert cluster.published == (FIVE,)
    cluster.do(drain(TWO))
    cluster.do_refused(redefined(cluster, fallback=(), when_down="auto"))


@pytest.mark.parametrize("fallback", ["missing.example.org", LB, EU])
def test_fallback_without_addresses_is_not_healthy(fallback: str) -> None:
    """The name is missing in our zone, or the voters do not find it, or it is a service that publishes nothing."""
    cluster = HostCluster()
    cluster.do(unchecked(EU))
    cluster.do(pool(SHOP, ONE, when_down="fallback", fallback=(HostName(fallback),)))
    cluster.agree(SHOP, "")
    assert "without a healthy endpoint" in cluster.refusal(drain_in(SHOP, ONE))


def test_cname_target_is_healthy_although_its_addresses_are_unknown() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE))
    cluster.do(unchecked(US, LB, answer="cname"))
    cluster.do(unchecked(SHOP, EU, US, answer="cname"))

    cluster.do(drain_in(SHOP, EU))
    assert cluster.answer(SHOP) == US


def test_each_separate_family_keeps_a_healthy_endpoint() -> None:
    make_cluster((ONE, SIX)).do(drain(SIX))
    refused = make_cluster((ONE, SIX), separate_families=True).do_refused(drain(SIX))
    assert refused.detail == "this would leave www.example.org without a healthy IPv6 endpoint"


def test_service_that_is_down_can_be_changed() -> None:
    cluster = make_cluster((), (ONE, TWO))
    cluster.do(drain(ONE))
    cluster.do(ClearOverrides(endpoint_keys(ONE)))
    cluster.do(drain(ONE, TWO))
    assert cluster.published == ()


def test_timers_and_deletion_are_never_refused() -> None:
    cluster = make_cluster((ONE,), (TWO, THREE), fail_open=FailOpen(0))
    cluster.do(SetOverrides(endpoint_keys(TWO, THREE), "down", cluster.now_ms + 1_000))
    cluster.do(redefined(cluster, fail_open=FailOpen(50)))
    cluster.do(ApplySchedule(cluster.now_ms + 1_000))
    assert cluster.published == ADDRESSES
    cluster.do(DeleteService(WWW))


def test_maintenance_hides_no_loss() -> None:
    """Its timer would empty the name later."""
    cluster = make_cluster((ONE,), (TWO,))
    cluster.do(SetMaintenance(WWW, True, 0, cluster.now_ms + 1_000))
    cluster.do_refused(drain(ONE))
    cluster.cast(TWO, True)
    cluster.cast(ONE, False)
    assert cluster.published == (ONE,)
    cluster.do_refused(drain(TWO))


@pytest.mark.parametrize("is_limited", [False, True])
def test_outer_service_counts_unless_it_is_in_a_foreign_zone(is_limited: bool) -> None:
    cluster = make_cluster((ONE, SIX))
    other = from_text("example.net")
    for zone in (ZONE, other):
        cluster.do(PutZone(zone, SETTINGS))
    inner = (Endpoint(HostName("www.example.org")),)
    cluster.do(PutService(Service(from_text("v6.example.net"), other, Check("none", 0), inner, family="ipv6")))
    entry = Entry(drain(SIX), cluster.now_ms, writable_zones=(ZONE,) if is_limited else None)
    result = apply_entry(cluster.state, cluster.state.index + 1, entry).result
    assert isinstance(result, Accepted if is_limited else Refused)
    assert is_limited or "v6.example.net without a healthy endpoint" in str(result)


def test_outer_service_counts_in_each_zone_that_the_client_may_write() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE, SIX))
    cluster.do(unchecked("shop.example.com", EU, family="ipv6"))

    refused = cluster.try_(drain_in(EU, SIX), tenant=(COM, ORG)).result
    assert isinstance(refused, Refused)
    assert "shop.example.com without a healthy endpoint" in refused.detail


def test_refusal_counts_the_services_that_would_lose_their_endpoint() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE))
    cluster.do(unchecked(SHOP, EU))
    assert cluster.refusal(drain_in(EU, ONE)).endswith("(1 of 2 problems; a dry run lists all)")


def test_change_of_records_is_not_refused_beside_the_drain_in_another_service() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE, TWO))
    cluster.do(record(US, "A", THREE, FOUR))
    cluster.do(pool(SHOP, US))
    cluster.vote(SHOP, FOUR, up=False)

    cluster.do(BatchCommand((drain_in(EU, ONE), record(US, "A", FOUR))))
    assert cluster.answer(SHOP) == FOUR


def test_batch_may_replace_a_service_by_an_alias_to_one_that_it_changes() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE))
    cluster.do(unchecked(SHOP, TWO))

    cluster.do(BatchCommand((unchecked(EU, ONE, TWO), DeleteService(from_text(SHOP)), alias(SHOP, EU))))
    assert cluster.answer(SHOP) == f"{ONE} {TWO}"


def test_address_of_an_inner_service_is_not_healthy_if_the_outer_check_fails() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, ONE, TWO))
    cluster.do(pool(SHOP, EU))
    cluster.vote(SHOP, TWO, up=False)
    assert f"{TWO} is down" in cluster.refusal(drain_in(EU, ONE))


def test_added_inner_service_cannot_take_over_before_it_is_up() -> None:
    cluster = HostCluster()
    cluster.do(unchecked(EU, TWO))
    cluster.do(pool(SHOP, ONE))
    cluster.vote(SHOP, ONE, up=True)
    cluster.do(pool(SHOP, ONE, EU))
    assert f"{TWO} is undecided" in cluster.refusal(drain_in(SHOP, ONE))

    cluster.vote(SHOP, TWO, up=True)
    cluster.do(drain_in(SHOP, ONE))
    assert cluster.answer(SHOP) == TWO


def test_write_does_not_publish_the_dead_address_of_a_published_host_name() -> None:
    cluster = HostCluster()
    cluster.do(record(EU, "A", ONE, TWO, THREE))
    cluster.do(pool(SHOP, EU, fail_open=FailOpen(60)))
    cluster.vote(SHOP, THREE, up=False)
    assert f"publish {THREE}, which is down" in cluster.refusal(drain_in(SHOP, ONE))


def test_new_endpoints_wait_for_their_first_up() -> None:
    cluster = make_cluster((ONE,), failback=Failback("manual"))
    cluster.do(redefined(cluster, endpoints=endpoints(*ADDRESSES)))
    assert cluster.published == (ONE,)
    cluster.cast(TWO, False)
    cluster.cast(THREE, False)
    assert cluster.published == (ONE,)
    assert dict(current_selection(cluster.state.services[WWW]).reasons)[TWO] == "new"
    cluster.cast(TWO, True)
    assert cluster.published == (ONE, TWO)


def test_new_endpoint_is_published_if_no_other_is_up() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(PutEndpoint(WWW, *endpoints(TWO)))
    assert "is undecided" in cluster.do_refused(drain(ONE)).detail
    cluster.cast(ONE, False)
    assert cluster.published == (TWO,)


def test_new_endpoint_does_not_replace_the_fallback() -> None:
    cluster = make_cluster((), (ONE, TWO), fallback=(IpAddress(FIVE),), when_down="fallback")
    cluster.do(PutEndpoint(WWW, *endpoints(THREE)))
    assert cluster.published == (FIVE,)
    cluster.cast(THREE, True)
    assert THREE in cluster.published


def test_endpoints_without_addresses_cannot_replace_all_others() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(PutZone(ZONE, SETTINGS))
    cluster.do_refused(redefined(cluster, endpoints=(Endpoint(HostName("missing.example.org")),)))


def test_deleted_endpoint_keeps_its_verdict_as_the_address_of_a_host_name() -> None:
    cluster = make_cluster((ONE,))
    pool = from_text("pool.example.org")
    cluster.do(PutZone(ZONE, SETTINGS, (make_rrset(pool, A, 5, [pack_address(ONE)]),)))
    cluster.do(PutEndpoint(WWW, Endpoint(HostName("pool.example.org"))))
    cluster.do(DeleteEndpoint(WWW, ONE))
    assert dict(cluster.state.services[WWW].endpoints)[ONE].verdict == "up"


def test_forced_and_unchecked_endpoints_are_not_new() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(redefined(cluster, endpoints=endpoints(*ADDRESSES)))
    cluster.do(SetOverrides(endpoint_keys(TWO), "up"))
    assert cluster.published == (ONE, TWO)
    cluster.do(redefined(cluster, check=Check("none", 0)))
    assert cluster.published == ADDRESSES


def test_replaced_endpoints_stay_until_a_new_one_is_up() -> None:
    cluster = make_cluster((ONE,), (FOUR,))
    cluster.do(redefined(cluster, endpoints=endpoints(TWO, THREE)))
    assert cluster.published == (ONE,)
    cluster.cast(TWO, False)
    cluster.cast(THREE, False)
    cluster.do(redefined(cluster, ttl=77))
    assert cluster.published == (ONE,)
    cluster.cast(THREE, True)
    stored = cluster.state.services[WWW]
    assert stored.published == (THREE,)
    assert list(dict(stored.endpoints)) == [TWO, THREE]
    assert stored.replaced == ()
    assert ONE in stored.retired


def test_replaced_endpoint_leaves_when_it_fails() -> None:
    cluster = make_cluster((ONE,), fallback=(IpAddress(FIVE),), when_down="fallback")
    cluster.do(redefined(cluster, endpoints=endpoints(TWO)))
    assert cluster.published == (ONE,)
    cluster.cast(ONE, False)
    assert cluster.published == (FIVE,)
    cluster.cast(ONE, True)
    assert cluster.published == (ONE,)


@pytest.mark.parametrize("change", ["check", "cname", "inner service"])
def test_replacement_is_refused_if_the_old_addresses_cannot_stay(change: str) -> None:
    cluster = make_cluster((ONE,))
    outer = from_text("outer.example.org")
    cluster.do(PutZone(ZONE, SETTINGS))
    command = redefined(cluster, endpoints=endpoints(TWO), check=Check("tcp", 9090))
    if change != "check":
        inner = (Endpoint(HostName("www.example.org")),)
        old = Service(
            outer, ZONE, Check("tcp", 80), inner, answer="cname" if change == "cname" else "addresses"
        )
        cluster.do(PutService(old))
        command = PutService(
            replace(old, endpoints=(Endpoint(HostName("lb.example.net")),)),
            first_addresses=(("lb.example.net", (TWO,)),),
        )
    assert cluster.do_refused(command).hint.startswith("add the new endpoint in a change of its own")


def test_ipv6_address_can_be_replaced_if_no_node_can_check_it() -> None:
    cluster = make_cluster((ONE,), endpoints=endpoints(ONE, SIX))
    cluster.do(WithdrawVotes(cluster.state.members[0].name, (WithdrawnVote(WWW, SIX, "no route"),)))
    cluster.do(redefined(cluster, endpoints=endpoints(ONE, "2001:db8::7")))
    assert cluster.published == (ONE, "2001:db8::7")


def test_replacement_can_be_taken_back_or_corrected() -> None:
    cluster = make_cluster((ONE,))
    for address in (TWO, THREE, ONE):
        cluster.do(redefined(cluster, endpoints=endpoints(address)))
        assert cluster.published == (ONE,)
    ((_, row),) = cluster.state.services[WWW].endpoints
    assert row.verdict == "up"
    assert row.presence == "current"


def test_replaced_endpoint_is_protected_like_others() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(redefined(cluster, endpoints=endpoints(TWO)))
    cluster.do_refused(drain(ONE))
    cluster.do_refused(DeleteEndpoint(WWW, TWO))
    cluster.do(SetOverrides(endpoint_keys(TWO), "up"))
    assert cluster.published == (TWO,)


def test_replaced_endpoint_stays_limited() -> None:
    """Otherwise a customer could have the nodes probe a private address."""
    cluster = make_cluster((ONE,))
    for address in (TWO, THREE):
        cluster.do(replace(redefined(cluster, endpoints=endpoints(address)), is_limited=address == TWO))
        cluster.cast(TWO, True)
    assert cluster.state.services[WWW].limited == (TWO,)

    cluster.cast(THREE, True)
    assert cluster.state.services[WWW].limited == ()


def test_addresses_of_a_replaced_host_name_stay() -> None:
    cluster = make_cluster((ONE,))
    pool = from_text("pool.example.org")
    cluster.do(PutZone(ZONE, SETTINGS, (make_rrset(pool, A, 5, [pack_address(FOUR)]),)))
    cluster.do(redefined(cluster, endpoints=(Endpoint(HostName("pool.example.org")),)))
    assert cluster.published == (ONE,)
    cluster.cast(FOUR, True)
    cluster.do(redefined(cluster, endpoints=endpoints(TWO)))
    assert cluster.published == (FOUR,)


def test_backup_has_replaced_endpoints() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(redefined(cluster, endpoints=endpoints(TWO)))
    assert _rows_problem(cluster.state.services[WWW]) is None


def test_replaced_family_keeps_records() -> None:
    cluster = make_cluster((ONE, SIX))
    cluster.do(redefined(cluster, endpoints=endpoints(TWO, SIX)))
    assert set(cluster.published) == {ONE, SIX}
    cluster.cast(TWO, True)
    assert cluster.published == (TWO, SIX)


def test_addresses_of_a_host_name_count_singly() -> None:
    """A server may always sign off by removing its record."""
    cluster = ServiceCluster()
    pool = from_text("pool.example.org")
    cluster.do(PutZone(ZONE, SETTINGS))

    def register(*addresses: str) -> None:
        cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(pool, A, 5, list(map(pack_address, addresses)))),)))

    register(FOUR, FIVE)
    cluster.do(redefined(cluster, endpoints=(Endpoint(HostName("pool.example.org")),)))
    cluster.cast(FOUR, True)
    cluster.cast(FIVE, True)
    cluster.cast(FIVE, False)
    for key in (FOUR, "pool.example.org"):
        assert "without a healthy endpoint" in cluster.do_refused(drain(key)).detail
    register(FIVE)
    assert cluster.state.services[WWW].is_down


@pytest.mark.parametrize("sites", [("fra",), ()])
def test_endpoint_that_joins_a_drained_site_is_drained(sites: tuple[str, ...]) -> None:
    """The replacement of a single drained server is not."""
    cluster = make_cluster((ONE, TWO), endpoints=endpoints(ONE, site="fra") + endpoints(TWO, site="nyc"))
    cluster.do(SetOverrides(endpoint_keys(ONE), "drain", cluster.now_ms + 1_000, sites=sites))
    cluster.do(PutEndpoint(WWW, *endpoints(THREE, site="fra")))
    cluster.do(PutEndpoint(WWW, *endpoints(FOUR, site="nyc")))
    cluster.cast(THREE, True)
    cluster.cast(FOUR, True)
    assert cluster.published == ((TWO, FOUR) if sites else (TWO, THREE, FOUR))
    cluster.do(ApplySchedule(cluster.now_ms + 1_000))
    cluster.cast(ONE, True)
    cluster.cast(THREE, True)
    assert cluster.published == (*ADDRESSES, FOUR)


def test_all_endpoints_can_be_replaced_during_maintenance() -> None:
    cluster = make_cluster((ONE,))
    cluster.do(SetMaintenance(WWW, True))
    cluster.do(redefined(cluster, endpoints=endpoints(TWO)))
    assert cluster.published == (ONE,)
    cluster.cast(TWO, True)
    assert cluster.published == (TWO,)


def test_service_that_recovers_during_maintenance_is_protected() -> None:
    cluster = make_cluster((), (ONE, TWO))
    cluster.do(SetMaintenance(WWW, True))
    cluster.cast(ONE, True)
    assert cluster.do_refused(drain(ONE)).code == "worse-answer"


def test_end_of_a_maintenance_may_keep_a_dead_endpoint_that_is_in_dns() -> None:
    cluster = make_cluster((ONE, TWO))
    cluster.do(SetMaintenance(WWW, True))
    cluster.cast(TWO, False)

    cluster.do(BatchCommand((redefined(cluster, fail_open=FailOpen(60)), SetMaintenance(WWW, False))))
    assert cluster.state.services[WWW].fail_open
    assert cluster.published == (ONE, TWO)


def test_many_aliases_do_not_hide_an_outer_service(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.hosts.FOLLOW_STEPS_MAX", 2_000)
    cluster = make_cluster((ONE, SIX))
    cluster.do(PutZone(ZONE, SETTINGS))
    for number in range(20):
        cluster.do(put_alias(from_text(f"a{number}.example.org"), ZONE, "www.example.org"))
    inner = (Endpoint(HostName("www.example.org")),)
    cluster.do(
        PutService(Service(from_text("outer.example.org"), ZONE, Check("none", 0), inner, family="ipv6"))
    )
    assert "outer.example.org without a healthy endpoint" in cluster.do_refused(drain(SIX)).detail
    cluster.do(drain(SIX), allow_empty=True)
    assert cluster.state.stale_publishers


@pytest.mark.parametrize(
    "command",
    [
        drain(ONE),
        SetOverrides(endpoint_keys(ONE), "down"),
        DeleteEndpoint(WWW, ONE),
        PutService(Service(WWW, ZONE, Check("tcp", 80), endpoints(SIX))),
    ],
)
def test_last_ipv4_endpoint_stays(command: Command) -> None:
    cluster = make_cluster((ONE, SIX))
    refused = cluster.do_refused(command)
    assert refused.detail == "this would leave www.example.org without a healthy IPv4 endpoint"
    cluster.do(command, allow_empty=True)
    assert cluster.published == (SIX,)


def test_last_ipv4_endpoint_is_not_protected_in_format_5() -> None:
    cluster = make_cluster((ONE, SIX))
    stored = replace(cluster.state.services[WWW], format=5)
    cluster.state = replace(cluster.state, format=5, services=cluster.state.services.set(WWW, stored))
    cluster.do(drain(ONE))
    assert cluster.published == (SIX,)


@pytest.mark.parametrize(("format_", "outcome"), [(5, Accepted), (6, Refused)])
def test_no_dead_ipv4_address_joins_the_fallback_of_a_pool(format_: int, outcome: type) -> None:
    cluster = HostCluster()
    cluster.state = replace(cluster.state, format=format_)
    cluster.do(pool(EU, ONE, when_down="fallback", fallback=(IpAddress(FIVE),)))
    cluster.do(pool(SHOP, EU, SIX, fail_open=FailOpen(60)))
    for name, address in ((EU, ONE), (SHOP, ONE), (SHOP, SIX)):
        cluster.vote(name, address, up=True)
    cluster.vote(EU, ONE, up=False)
    cluster.do(drain_in(EU, ONE))
    cluster.vote(SHOP, FIVE, up=True)
    cluster.do(PutEndpoint(from_text(SHOP), *endpoints(TWO)))
    cluster.vote(SHOP, TWO, up=False)
    assert cluster.answer(SHOP) == f"{FIVE} {SIX}"
    assert isinstance(cluster.try_(drain_in(SHOP, SIX)).result, outcome)


def test_dead_ipv4_endpoint_can_be_drained() -> None:
    cluster = make_cluster((SIX,), (ONE,))
    cluster.do(drain(ONE))
    assert cluster.published == (SIX,)


def test_primary_without_ipv4_can_come_first() -> None:
    cluster = make_cluster((ONE, SIX))
    ranked = (Endpoint(IpAddress(SIX)), Endpoint(IpAddress(ONE), priority=2))
    cluster.do(redefined(cluster, mode="active-standby", endpoints=ranked))
    assert cluster.published == (SIX,)


def test_ipv4_that_no_node_can_check_may_move_to_the_standby() -> None:
    other_six = "2001:db8::7"
    priorities = {ONE: 1, SIX: 1, TWO: 2, other_six: 2}
    ranked = tuple(Endpoint(IpAddress(address), priority=priority) for address, priority in priorities.items())
    cluster = ServiceCluster(endpoints=ranked, mode="active-standby")
    for address in (SIX, other_six):
        cluster.cast(address, True)
    cluster.do(drain(ONE, SIX))
    assert set(cluster.published) == {TWO, other_six}
