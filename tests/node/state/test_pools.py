"""The rules of ``node.state.apply.pools`` and ``outages``: a pool without evidence wins no visitors."""

from typing import Any

import pytest

from node.api_types.builders.services import service_row
from node.health.check import NO_CHECK, Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback
from node.health.service import IpAddress
from node.state.model.command import DeleteService, SetFormat
from node.state.model.command_types import SetOverrides, WithdrawnVote, WithdrawVotes
from node.zone.name import from_text
from tests.support.state.failures import FailureCluster, endpoint_keys
from tests.support.state.hosts import alias, pool, unchecked
from tests.support.state.restore import restore

EU = "eu.example.org"
US = "us.example.org"
MIDDLE = "middle.example.org"
WWW = "www.example.org"
FIRST = "192.0.2.1"
NEW = "192.0.2.2"
STANDBY = "192.0.2.3"
OTHER = "192.0.2.4"
APOLOGY = "198.51.100.1"
OUTER_APOLOGY = "198.51.100.2"
IPV6 = "2001:db8::1"
TCP = Check("tcp", 80)
WITH_APOLOGY: dict[str, Any] = {"fallback": (IpAddress(APOLOGY),), "when_down": "fallback"}
WITH_OUTER_APOLOGY: dict[str, Any] = {"fallback": (IpAddress(OUTER_APOLOGY),), "when_down": "fallback"}
OUTER_CHECKS = pytest.mark.parametrize("check", [NO_CHECK, TCP], ids=["unchecked", "checked"])


def with_two_pools(check: Check = NO_CHECK, format_: int = 5, **fields: Any) -> FailureCluster:
    """Return a cluster in which WWW has the pool EU with these fields, and the standby US."""
    cluster = FailureCluster(format_)
    cluster.create(pool(EU, FIRST, **fields))
    cluster.create(pool(US, STANDBY))
    cluster.create(pool(WWW, EU, US, check=check, mode="active-standby"))
    return cluster


def test_evidence_is_stored_for_each_family() -> None:
    cluster = FailureCluster()
    cluster.do(pool(EU, FIRST, IPV6, **WITH_APOLOGY))
    assert cluster.service(EU).proven == ()
    cluster.up(EU, FIRST, IPV6)
    assert cluster.service(EU).proven == ("IPv4", "IPv6")
    cluster.down(EU, FIRST)
    assert cluster.service(EU).proven == ("IPv6",)


def test_endpoint_that_cannot_be_checked_is_evidence() -> None:
    cluster = FailureCluster()
    cluster.do(pool(EU, IPV6))
    cluster.do(WithdrawVotes("ns1", (WithdrawnVote(from_text(EU), IPV6, "no route"),)))
    assert cluster.service(EU).proven == ("IPv6",)


def test_cname_is_evidence_for_both_families() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, "cdn.example.net", answer="cname"))
    assert cluster.service(EU).proven == ("IPv4", "IPv6")


@OUTER_CHECKS
@pytest.mark.parametrize("removal", ["drain", "delete the endpoint", "delete the pool"])
def test_booting_server_takes_no_visitors_after_the_dead_one_has_left(check: Check, removal: str) -> None:
    cluster = with_two_pools(check)
    cluster.down(EU, FIRST)
    if removal == "drain":
        cluster.drain(EU, FIRST, allow_empty=True)
    else:
        cluster.do(pool(EU) if removal == "delete the endpoint" else DeleteService(from_text(EU)))

    cluster.do(pool(EU, *([FIRST] if removal == "drain" else []), NEW))
    assert cluster.answer(WWW) == STANDBY

    cluster.up(EU, NEW)
    cluster.up(WWW, NEW)
    assert cluster.answer(WWW) == NEW


@OUTER_CHECKS
@pytest.mark.parametrize("is_dead", [False, True])
def test_fallback_of_a_drained_pool_gives_way_to_a_standby(check: Check, is_dead: bool) -> None:
    cluster = with_two_pools(check, **WITH_APOLOGY)
    if is_dead:
        cluster.down(EU, FIRST)
    cluster.drain(EU, FIRST)
    cluster.up(WWW, APOLOGY)
    assert cluster.answer(EU) == APOLOGY
    assert cluster.answer(WWW) == STANDBY


def test_drained_endpoint_that_is_the_fallback_of_its_pool_gives_way_to_a_standby() -> None:
    cluster = with_two_pools(fallback=(IpAddress(FIRST),), when_down="fallback")
    cluster.drain(EU, FIRST)
    assert cluster.answer(WWW) == STANDBY


def test_inherited_fallback_gives_way_to_a_standby() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, **WITH_APOLOGY))
    cluster.create(unchecked(MIDDLE, EU))
    cluster.create(pool(WWW, MIDDLE, STANDBY, mode="active-standby"))
    cluster.drain(EU, FIRST)
    cluster.up(WWW, APOLOGY)
    assert cluster.answer(WWW) == STANDBY


def test_drained_pool_lends_its_fallback_without_an_alert() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, **WITH_APOLOGY))
    cluster.create(unchecked(WWW, EU, **WITH_OUTER_APOLOGY))
    cluster.drain(EU, FIRST)
    assert cluster.answer(WWW) == APOLOGY
    assert cluster.alerts(WWW) == []


def test_drained_pool_that_lends_its_fallback_is_not_shown_as_up() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, **WITH_APOLOGY))
    cluster.create(unchecked(WWW, EU))
    assert service_row(cluster.state, cluster.service(WWW)).endpoints[0].verdict == "up"
    cluster.drain(EU, FIRST)
    assert service_row(cluster.state, cluster.service(WWW)).endpoints[0].verdict == "undecided"


def test_fallback_of_a_dead_pool_beats_a_dead_ipv4_address_beside_ipv6() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, **WITH_APOLOGY))
    cluster.create(pool(WWW, EU, OTHER, IPV6, failback=Failback("manual")))
    cluster.down(EU, FIRST)
    cluster.down(WWW, OTHER)
    cluster.drain(EU, FIRST)
    assert cluster.answer(WWW) == f"{APOLOGY} {IPV6}"


def test_drain_of_the_standby_pool_ends_no_failback() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST))
    cluster.create(pool(US, STANDBY, **WITH_APOLOGY))
    cluster.create(unchecked(WWW, EU, US, mode="active-standby", failback=Failback("manual")))
    cluster.down(EU, FIRST)
    cluster.up(EU, FIRST)
    cluster.drain(US, STANDBY)
    assert cluster.answer(WWW) == APOLOGY


def test_pool_is_trusted_at_the_creation_of_the_outer_service() -> None:
    cluster = FailureCluster()
    cluster.do(pool(EU, FIRST))
    cluster.create(unchecked(WWW, EU, STANDBY, mode="active-standby"))
    assert cluster.answer(WWW) == FIRST


def test_pool_that_is_added_later_needs_evidence() -> None:
    cluster = FailureCluster()
    cluster.do(pool(EU, FIRST))
    cluster.create(unchecked(WWW, STANDBY))
    cluster.do(unchecked(WWW, EU, STANDBY, mode="active-standby"))
    assert cluster.answer(WWW) == STANDBY
    cluster.up(EU, FIRST)
    assert cluster.answer(WWW) == FIRST


def test_unchecked_server_two_pools_down_takes_no_visitors() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST))
    cluster.create(pool(US, OTHER))
    cluster.create(unchecked(MIDDLE, EU, US))
    cluster.create(unchecked(WWW, MIDDLE, STANDBY, mode="active-standby"))
    cluster.down(EU, FIRST)
    cluster.do(pool(EU, NEW))
    cluster.down(US, OTHER)
    assert cluster.answer(WWW) == STANDBY


def test_service_for_ipv6_ignores_a_loss_of_ipv4_behind_an_alias() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, IPV6))
    cluster.do(alias(MIDDLE, EU))
    cluster.create(unchecked(WWW, MIDDLE, family="ipv6"))
    cluster.down(EU, FIRST)
    assert cluster.alerts(WWW) == []
    cluster.down(EU, IPV6)
    assert cluster.alerts(WWW) == ["service.down"]


@pytest.mark.parametrize("fields", [{"when_down": "nodata"}, {"fail_open": FailOpen(0, "endpoints")}, {}])
def test_outage_behind_a_fallback_lasts_until_a_server_is_up(fields: dict[str, Any]) -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, **fields))
    cluster.create(unchecked(WWW, EU, **WITH_OUTER_APOLOGY))
    cluster.down(EU, FIRST)
    cluster.do(pool(EU, FIRST, NEW, **fields))
    cluster.down(EU, NEW)
    assert cluster.alerts(WWW) == ["service.down"]
    cluster.up(EU, NEW)
    assert cluster.alerts(WWW) == ["service.up"]


def test_outage_lasts_while_the_only_endpoint_waits_behind_the_fallback() -> None:
    fields: dict[str, Any] = {"fallback": (IpAddress("2001:db8::9"),), "when_down": "fallback"}
    cluster = FailureCluster()
    cluster.create(pool(EU, IPV6, **fields))
    cluster.down(EU, IPV6)
    cluster.do(pool(EU, "2001:db8::2", **fields))
    cluster.down(EU, "2001:db8::2")
    assert cluster.alerts(EU) == ["service.down"]


def test_repair_of_a_pool_may_let_another_dead_pool_in() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST))
    cluster.create(pool(US, STANDBY))
    cluster.create(unchecked(WWW, OTHER, EU, US, fail_open=FailOpen(2, "endpoints"), max_answers=2))
    cluster.down(EU, FIRST)
    cluster.down(US, STANDBY)
    cluster.do(pool(EU, FIRST, NEW))
    cluster.up(EU, NEW)
    assert cluster.answer(WWW) == f"{NEW} {OTHER}"


# --- the end of an upgrade --------------------------------------------------------------------------


def finish_upgrade(cluster: FailureCluster) -> None:
    cluster.alerts(WWW)
    cluster.do(SetFormat(5))
    cluster.wait(1)


def test_new_rules_apply_without_a_further_change() -> None:
    cluster = with_two_pools(format_=4, **WITH_APOLOGY)
    cluster.do(SetOverrides(endpoint_keys(EU, FIRST), "drain"))
    assert cluster.answer(WWW) == APOLOGY
    finish_upgrade(cluster)
    assert cluster.answer(WWW) == STANDBY


@OUTER_CHECKS
@pytest.mark.parametrize("dead", [(), (EU,), (EU, US)])
@pytest.mark.parametrize("has_newcomer", [False, True])
def test_upgrade_changes_no_answer_and_sends_no_alert(
    check: Check, dead: tuple[str, ...], has_newcomer: bool
) -> None:
    cluster = with_two_pools(check, format_=4)
    for name in dead:
        cluster.down(name, FIRST, STANDBY)
    if has_newcomer:
        cluster.do(pool(EU, FIRST, NEW))
    answer = cluster.answer(WWW)
    finish_upgrade(cluster)
    assert cluster.service(WWW).format == 5
    assert cluster.answer(WWW) == answer
    assert cluster.alerts(WWW) == []


def test_new_rules_apply_after_the_restore_of_an_older_backup() -> None:
    cluster = with_two_pools(format_=4, **WITH_APOLOGY)
    cluster.drain(EU, FIRST)
    cluster.state = restore(cluster.state).state
    cluster.wait(1)
    assert cluster.answer(WWW) == STANDBY


def test_outage_lasts_while_an_undrained_endpoint_has_only_its_old_verdict() -> None:
    newcomer = "2001:db8::2"
    cluster = FailureCluster()
    cluster.create(pool(WWW, IPV6, **WITH_APOLOGY))
    cluster.drain(WWW, IPV6)
    cluster.down(WWW, IPV6)
    cluster.do(pool(WWW, IPV6, newcomer, **WITH_APOLOGY))
    cluster.down(WWW, newcomer)
    cluster.undrain(WWW, IPV6)
    cluster.do(pool(WWW, IPV6, **WITH_APOLOGY))
    cluster.down(WWW, IPV6)
    assert cluster.alerts(WWW) == ["service.down"]
    cluster.up(WWW, IPV6)
    assert cluster.alerts(WWW) == ["service.up"]


def test_pool_that_has_not_failed_does_not_give_way_to_the_other_family() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST))
    cluster.create(pool(WWW, EU, STANDBY, IPV6, separate_families=True, **WITH_OUTER_APOLOGY))
    cluster.drain(EU, FIRST, allow_empty=True)
    cluster.down(WWW, STANDBY)
    cluster.undrain(EU, FIRST)
    assert cluster.answer(WWW) == f"{FIRST} {IPV6}"


def test_pool_that_is_created_again_is_not_trusted_for_a_kept_address() -> None:
    cluster = FailureCluster()
    cluster.create(pool(EU, FIRST, IPV6))
    cluster.create(unchecked(WWW, EU, STANDBY, mode="active-standby", separate_families=True))
    cluster.do(DeleteService(from_text(EU)))
    cluster.do(pool(EU, FIRST, IPV6))
    assert cluster.answer(WWW) == f"{STANDBY} {IPV6}"
