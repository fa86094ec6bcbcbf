"""An outage ends only when a server works; see "The end of an outage" in docs/reference/service-changes.md."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from node.dns.explain import explain
from node.health.check import NO_CHECK, Check
from node.health.fail_open import read_fail_open
from node.health.flap_damping import Failback
from node.health.service import Endpoint, IpAddress
from node.notify.muting import MutedEvents
from node.state.model.command import CastVotes, DeleteService, HealthVote, PutService
from node.state.model.command_types import EndpointKey, SetOverrides, WithdrawnVote, WithdrawVotes
from node.state.state import ServiceState
from node.zone.name import from_text
from node.zone.rrset import A
from raft.formats import FORMAT
from tests.support.state.hosts import LB, NODES, HostCluster, alias, pool, record, unchecked, unvalidated

EU = "eu.example.org"
US = "us.example.org"
MIDDLE = "middle.example.org"
WWW = "www.example.org"
HOST = "host.example.org"
DEAD = "192.0.2.1"
NEW = "192.0.2.2"
STANDBY = "192.0.2.3"
OTHER = "192.0.2.4"
FALLBACK = "198.51.100.1"
DEAD_IPV6 = "2001:db8::1"
NEW_IPV6 = "2001:db8::2"
STANDBY_IPV6 = "2001:db8::3"
TCP = Check("tcp", 80)
WITH_FALLBACK: dict[str, Any] = {"fallback": (IpAddress(FALLBACK),), "when_down": "fallback"}
ALERTS = ("service.down", "service.up", "service.fail_open_started", "service.fail_open_ended")


class Outage(HostCluster):
    """A cluster whose service ``EU`` has only dead endpoints."""

    def __init__(self, *dead: str, format_: int = FORMAT, **fields: Any) -> None:
        super().__init__()
        self.state = replace(self.state, format=format_)
        self._fields = fields
        self._next_event = 0
        self.define(*dead)
        self.set_verdicts(EU, *dead, up=False)
        self.alerts()

    def define(self, *keys: str) -> None:
        self.do(pool(EU, *keys, **self._fields))

    def set_verdicts(self, name: str, *keys: str, up: bool) -> None:
        for key in keys:
            self.vote(name, key, up=up)

    def cannot_check(self, key: str) -> None:
        self.do(WithdrawVotes("ns1", (WithdrawnVote(from_text(EU), key, "no route"),)))

    def force_up(self, key: str) -> None:
        self.do(SetOverrides((EndpointKey(from_text(EU), key),), "up"))

    def service(self, name: str = EU) -> ServiceState:
        return self.state.services[from_text(name)]

    def alerts(self, name: str = EU) -> list[str]:
        """Return the alerts about a service since the last call."""
        events = [self.state.events[number] for number in range(self._next_event, self.state.events_next)]
        self._next_event = self.state.events_next
        return [event.kind for event in events if event.kind in ALERTS and event.subject == f"{name}."]

    def explanation(self, name: str) -> str:
        explanation = explain(self.state, from_text(name), A)
        lines = [*explanation.lines, *(line for row in explanation.endpoints for line in row.lines)]
        return "\n".join(line.text for line in lines)


# --- the service itself ---------------------------------------------------------------------------


@pytest.mark.parametrize("fields", [{}, {"when_down": "nodata"}, {"when_down": "last_good"}], ids=str)
@pytest.mark.parametrize("keys", [(DEAD, NEW), (NEW,)], ids=["added", "replaced"])
def test_newcomer_is_published_but_the_outage_lasts(keys: tuple[str, ...], fields: dict[str, Any]) -> None:
    cluster = Outage(DEAD, **fields)
    cluster.define(*keys)
    assert cluster.answer(EU) == NEW
    assert cluster.service().is_down
    cluster.vote(EU, NEW, up=False)
    assert cluster.alerts() == []


def test_format_3_ends_the_outage_without_a_verdict() -> None:
    cluster = Outage(DEAD, format_=3)
    cluster.define(DEAD, NEW)
    assert cluster.alerts() == ["service.fail_open_ended", "service.up"]


ENDS: dict[str, Callable[[Outage], object]] = {
    "verdict": lambda cluster: cluster.vote(EU, NEW, up=True),
    "recovery of the old one": lambda cluster: cluster.vote(EU, DEAD, up=True),
    "force up": lambda cluster: cluster.force_up(NEW),
    "no node can check it": lambda cluster: cluster.cannot_check(NEW),
    "no check": lambda cluster: cluster.do(unchecked(EU, DEAD, NEW)),
}


@pytest.mark.parametrize("end", ENDS)
def test_end_of_the_wait(end: str) -> None:
    cluster = Outage(DEAD)
    cluster.define(DEAD, NEW)
    assert cluster.alerts() == []
    ENDS[end](cluster)
    assert cluster.alerts() == ["service.fail_open_ended", "service.up"]
    assert cluster.service().awaited == ()


def test_forced_endpoint_that_cannot_be_checked_ends_the_outage() -> None:
    cluster = Outage(DEAD)
    cluster.define(DEAD, NEW, OTHER)
    cluster.cannot_check(NEW)
    assert cluster.service().awaited == (OTHER,)
    cluster.force_up(NEW)
    assert not cluster.service().is_down


def test_host_name_whose_probe_address_cannot_be_checked_is_not_waited_for() -> None:
    cluster = Outage(DEAD)
    cluster.do(record(HOST, "A", NEW))
    endpoint = Endpoint(unvalidated(HOST), probe_address=IpAddress(OTHER))
    cluster.do(PutService(replace(cluster.service().service, endpoints=(endpoint,))))
    assert cluster.service().awaited == (NEW,)
    cluster.cannot_check(HOST)
    assert not cluster.service().is_down


def test_address_of_a_host_name_that_cannot_be_checked_is_not_waited_for() -> None:
    cluster = Outage(DEAD_IPV6)
    cluster.do(record(HOST, "AAAA", NEW_IPV6))
    cluster.define(HOST)
    assert cluster.service().awaited == (NEW_IPV6,)
    cluster.cannot_check(NEW_IPV6)
    assert not cluster.service().is_down


def test_new_address_of_a_dead_load_balancer() -> None:
    cluster = Outage(DEAD)
    cluster.do(record(HOST, "A", DEAD))
    cluster.define(HOST)
    cluster.do(record(HOST, "A", NEW))
    assert cluster.answer(EU) == NEW
    assert cluster.alerts() == []


def test_service_without_verdicts_is_not_down() -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(WWW, DEAD))
    cluster.do(pool(WWW, DEAD, NEW))
    assert not cluster.service(WWW).is_down


def test_wait_starts_no_fail_open() -> None:
    cluster = Outage(DEAD, fail_open=read_fail_open(0))
    cluster.define(DEAD, NEW)
    assert not cluster.service().fail_open


def test_fail_open_may_start_during_the_wait() -> None:
    cluster = Outage(DEAD, when_down="nodata")
    cluster.do(pool(EU, DEAD, NEW, OTHER, fail_open=read_fail_open(2)))
    cluster.vote(EU, OTHER, up=False)
    assert cluster.service().awaited == (NEW,)
    assert cluster.service().fail_open


# --- IPv4 and IPv6 --------------------------------------------------------------------------------


def test_loss_of_ipv4_lasts_until_an_ipv4_endpoint_is_up() -> None:
    cluster = Outage(DEAD, STANDBY_IPV6, separate_families=True)
    cluster.vote(EU, STANDBY_IPV6, up=True)
    cluster.define(NEW, STANDBY_IPV6)
    assert cluster.answer(EU) == f"{NEW} {STANDBY_IPV6}"
    assert cluster.service().is_only_ipv4_down
    assert cluster.alerts() == []
    assert f"{EU} is still down for IPv4: it publishes {NEW} unchecked" in cluster.explanation(EU)
    cluster.vote(EU, NEW, up=True)
    assert "service.up" in cluster.alerts()


def test_host_name_that_shares_an_ipv6_address_does_not_end_a_loss_of_ipv4() -> None:
    cluster = Outage(DEAD, STANDBY_IPV6, separate_families=True)
    cluster.vote(EU, STANDBY_IPV6, up=True)
    cluster.do(record(HOST, "AAAA", STANDBY_IPV6))
    cluster.define(NEW, STANDBY_IPV6, HOST)
    assert cluster.service().awaited == (NEW,)


def test_second_alert_follows_if_ipv6_fails_during_the_wait_for_ipv4() -> None:
    cluster = Outage(DEAD, STANDBY_IPV6, separate_families=True)
    cluster.vote(EU, STANDBY_IPV6, up=True)
    cluster.define(NEW, STANDBY_IPV6)
    cluster.alerts()
    cluster.vote(EU, STANDBY_IPV6, up=False)
    assert cluster.alerts() == ["service.down"]


@pytest.mark.parametrize(("is_ipv6_dead", "alerts"), [(True, 1), (False, 2)])
def test_receivers_hear_once_that_the_whole_service_is_down(is_ipv6_dead: bool, alerts: int) -> None:
    cluster = HostCluster()
    cluster.do(pool(EU, DEAD, NEW_IPV6, separate_families=True))
    for _ in range(2):  # each outage counts by itself
        cluster.vote(EU, DEAD, up=True)
        cluster.vote(EU, NEW_IPV6, up=not is_ipv6_dead)
        first = cluster.state.events_next
        cluster.vote(EU, DEAD, up=False)
        for is_up in (True, False, True, False):
            cluster.vote(EU, NEW_IPV6, up=is_up)
        state = cluster.state
        downs = [
            number for number in range(first, state.events_next) if state.events[number].kind == "service.down"
        ]
        assert sum(MutedEvents().find_reason(state, number) is None for number in downs) == alerts


def test_wait_does_not_widen_a_loss_of_ipv4() -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(WWW, DEAD, NEW_IPV6))
    cluster.vote(WWW, DEAD, up=False)
    cluster.alerts()
    cluster.do(pool(WWW, DEAD, NEW_IPV6, NEW))
    assert cluster.service(WWW).is_only_ipv4_down
    assert cluster.alerts(WWW) == []


def test_replacement_that_gets_its_addresses_one_by_one_pages_nobody() -> None:
    cluster = Outage(DEAD)
    cluster.define(DEAD, NEW_IPV6)
    cluster.define(NEW_IPV6)
    cluster.define(NEW_IPV6, NEW)
    cluster.set_verdicts(EU, NEW, NEW_IPV6, up=False)
    assert cluster.alerts() == []


def test_ipv6_endpoint_that_is_up_leaves_the_wait_for_ipv4() -> None:
    cluster = Outage(DEAD, separate_families=True)
    cluster.define(NEW, NEW_IPV6)
    assert not cluster.service().is_only_ipv4_down
    cluster.vote(EU, NEW_IPV6, up=True)
    assert cluster.service().is_only_ipv4_down
    assert cluster.service().awaited == (NEW,)


def test_service_that_never_lost_ipv4_does_not_wait_for_it() -> None:
    cluster = Outage(DEAD_IPV6, separate_families=True)
    cluster.define(NEW, NEW_IPV6)
    cluster.vote(EU, NEW_IPV6, up=True)
    assert not cluster.service().is_down


# --- services that use the pool -------------------------------------------------------------------


def reach_pool(cluster: Outage, way: str) -> str:
    """Return the name through which an outer service reaches ``EU``."""
    if way == "directly":
        return EU
    cluster.do(alias(MIDDLE, EU) if way == "through an ALIAS" else unchecked(MIDDLE, EU))
    return MIDDLE


WAYS = pytest.mark.parametrize("way", ["directly", "through an ALIAS", "through a pool"])
CHECKS = pytest.mark.parametrize("check", [NO_CHECK, TCP], ids=["unchecked", "checked"])


@WAYS
@CHECKS
def test_working_standby_keeps_the_visitors(way: str, check: Check) -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(US, STANDBY))
    cluster.vote(US, STANDBY, up=True)
    cluster.do(pool(WWW, reach_pool(cluster, way), US, check=check, mode="active-standby"))
    cluster.vote(WWW, STANDBY, up=True)
    cluster.define(NEW)
    assert cluster.answer(WWW) == STANDBY
    cluster.vote(EU, NEW, up=True)
    cluster.vote(WWW, NEW, up=True)
    assert cluster.answer(WWW) == NEW


@WAYS
@CHECKS
def test_pool_is_used_if_nothing_is_better(way: str, check: Check) -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(US, STANDBY))
    cluster.vote(US, STANDBY, up=False)
    cluster.do(pool(WWW, US, reach_pool(cluster, way), check=check, mode="active-standby"))
    cluster.alerts()
    cluster.define(NEW)
    assert cluster.answer(WWW) == NEW
    assert cluster.alerts(WWW) == []
    assert cluster.service(WWW).awaited == (NEW,)


def test_fallback_answers_during_the_wait() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, **WITH_FALLBACK))
    cluster.alerts()
    cluster.define(NEW)
    assert cluster.answer(WWW) == FALLBACK
    assert cluster.alerts(WWW) == []


@pytest.mark.parametrize(
    ("is_separate", "answer"), [(False, f"{NEW} {NEW_IPV6}"), (True, f"{NEW} {STANDBY_IPV6}")]
)
def test_standby_with_only_ipv6_is_no_substitute(is_separate: bool, answer: str) -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, STANDBY_IPV6, mode="active-standby", separate_families=is_separate))
    cluster.define(NEW, NEW_IPV6)
    assert cluster.answer(WWW) == answer


def test_pool_with_only_ipv6_waits_beside_a_standby_with_only_ipv6() -> None:
    cluster = Outage(DEAD_IPV6)
    cluster.do(unchecked(WWW, EU, STANDBY_IPV6, mode="active-standby"))
    cluster.define(NEW_IPV6)
    assert cluster.answer(WWW) == STANDBY_IPV6


def test_standby_without_an_address_does_not_keep_ipv4_from_the_pool() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, LB, STANDBY_IPV6))
    cluster.define(NEW)
    assert cluster.answer(WWW) == f"{NEW} {STANDBY_IPV6}"


def test_service_for_ipv6_keeps_a_pool_that_waits_only_for_ipv4() -> None:
    cluster = Outage(DEAD, NEW_IPV6, separate_families=True)
    cluster.vote(EU, NEW_IPV6, up=True)
    cluster.do(unchecked(WWW, EU, STANDBY_IPV6, mode="active-standby", family="ipv6"))
    cluster.define(NEW, NEW_IPV6)
    assert cluster.answer(WWW) == NEW_IPV6


def test_service_for_ipv6_learns_of_the_wait_through_an_alias() -> None:
    cluster = Outage(DEAD_IPV6)
    cluster.do(alias(MIDDLE, EU))
    cluster.do(unchecked(WWW, MIDDLE, family="ipv6", when_down="nodata"))
    cluster.define(NEW_IPV6)
    assert cluster.answer(WWW) == NEW_IPV6


def test_pool_that_is_new_itself_waits_for_the_outer_check_even_beside_ipv6() -> None:
    cluster = Outage(DEAD)
    cluster.define(NEW)
    cluster.do(pool(WWW, STANDBY_IPV6))
    cluster.vote(WWW, STANDBY_IPV6, up=True)
    cluster.do(pool(WWW, STANDBY_IPV6, EU))
    assert cluster.answer(WWW) == STANDBY_IPV6


def test_drained_standby_does_not_keep_ipv4_from_the_pool() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, STANDBY, STANDBY_IPV6))
    cluster.do(SetOverrides((EndpointKey(from_text(WWW), STANDBY),), "drain"), allow_empty=True)
    cluster.define(NEW)
    assert cluster.answer(WWW) == f"{NEW} {STANDBY_IPV6}"


@pytest.mark.parametrize(("is_up", "answer"), [(True, NEW), (False, STANDBY)])
def test_own_verdict_of_the_outer_service_decides(is_up: bool, answer: str) -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(WWW, EU, STANDBY, mode="active-standby"))
    cluster.define(NEW)
    cluster.vote(WWW, NEW, up=is_up)
    assert cluster.answer(WWW) == answer
    assert "regardless of the nodes' votes" not in cluster.explanation(WWW)


@pytest.mark.parametrize("fields", [{"answer": "cname"}, {"check": Check("push", 0, lease_s=20)}], ids=str)
def test_older_votes_on_the_name_of_a_pool_do_not_decide(fields: dict[str, Any]) -> None:
    cluster = Outage(DEAD)
    cluster.do(record(HOST, "A", STANDBY))
    cluster.do(pool(WWW, EU, HOST, mode="active-standby", **fields))
    cluster.set_verdicts(WWW, EU, HOST, up=True)
    cluster.define(NEW)
    assert EU not in cluster.service(WWW).published
    cluster.vote(EU, NEW, up=True)
    assert EU in cluster.service(WWW).published


def test_older_votes_on_the_probe_address_of_a_pool_do_not_decide() -> None:
    cluster = Outage(DEAD)
    service = pool(WWW, EU, STANDBY, mode="active-standby").service
    primary, standby = service.endpoints
    cluster.do(
        PutService(replace(service, endpoints=(replace(primary, probe_address=IpAddress(OTHER)), standby)))
    )
    cluster.set_verdicts(WWW, EU, STANDBY, up=True)
    cluster.define(NEW)
    assert dict(cluster.service(WWW).endpoints)[EU].verdict == "down"
    assert cluster.answer(WWW) == STANDBY


def test_address_that_a_dead_pool_has_too_is_used() -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(US, NEW))
    cluster.vote(US, NEW, up=False)
    cluster.do(unchecked(WWW, US, EU, when_down="nodata"))
    cluster.define(NEW)
    assert cluster.answer(WWW) == NEW


def test_ipv6_newcomer_does_not_excuse_the_dead_ipv4_address_of_a_pool() -> None:
    cluster = Outage(DEAD, DEAD_IPV6)
    cluster.do(pool(US, STANDBY, STANDBY_IPV6))
    cluster.set_verdicts(US, STANDBY, STANDBY_IPV6, up=False)
    cluster.do(unchecked(WWW, US, EU, mode="active-standby"))
    cluster.do(unchecked(MIDDLE, US, EU, mode="active-standby", family="ipv6"))
    cluster.define(DEAD, NEW_IPV6)
    assert DEAD not in cluster.answer(WWW)
    assert cluster.answer(MIDDLE) == NEW_IPV6


def test_pool_that_is_deleted_during_the_wait_stays_down() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, when_down="nodata"))
    cluster.define(NEW)
    assert cluster.answer(WWW) == NEW
    cluster.do(DeleteService(from_text(EU)))
    assert cluster.answer(WWW) == ""


@pytest.mark.parametrize(("is_blind", "answer"), [(True, NEW), (False, STANDBY)])
def test_outage_that_only_blind_nodes_saw_needs_no_failback_after_the_wait(is_blind: bool, answer: str) -> None:
    cluster = Outage(DEAD)
    cluster.do(record(HOST, "A", OTHER))
    cluster.do(pool(US, HOST))
    cluster.vote(US, OTHER, up=True)
    cluster.do(unchecked(WWW, US, STANDBY, mode="active-standby", failback=Failback("manual")))
    for node in NODES:
        cluster.do(CastVotes(node, (HealthVote(from_text(US), OTHER, False, is_blind=is_blind),)))
    cluster.do(record(HOST, "A", NEW))
    cluster.vote(US, NEW, up=True)
    assert cluster.answer(WWW) == answer


def test_blind_outage_of_a_pool_that_proves_real_needs_a_failback() -> None:
    cluster = Outage(DEAD)
    cluster.do(pool(US, OTHER))
    cluster.vote(US, OTHER, up=True)
    cluster.do(unchecked(WWW, US, STANDBY, mode="active-standby", failback=Failback("manual")))
    for node in NODES:
        cluster.do(CastVotes(node, (HealthVote(from_text(US), OTHER, False, is_blind=True),)))
    cluster.vote(US, OTHER, up=False)
    cluster.vote(US, OTHER, up=True)
    assert cluster.answer(WWW) == STANDBY


def test_second_repair_of_a_pool_is_not_refused() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, STANDBY_IPV6))
    cluster.define(DEAD, NEW)
    cluster.define(DEAD, NEW, OTHER)
    assert cluster.answer(WWW) == f"{NEW} {OTHER} {STANDBY_IPV6}"


def test_waiting_pool_that_fails_the_outer_check_can_be_replaced() -> None:
    cluster = Outage(DEAD)
    cluster.do(record(HOST, "A", STANDBY))
    cluster.do(pool(WWW, EU, answer="cname"))
    cluster.vote(WWW, EU, up=False)
    cluster.define(NEW)
    cluster.do(pool(WWW, HOST, answer="cname"))
    assert cluster.answer(WWW) == HOST


def test_last_pool_is_not_drained_by_mistake_during_its_wait() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU))
    cluster.define(NEW)
    drain = SetOverrides((EndpointKey(from_text(WWW), EU),), "drain")
    assert "without a healthy endpoint" in cluster.refusal(drain)


def test_explanation_names_the_wait() -> None:
    cluster = Outage(DEAD)
    cluster.do(unchecked(WWW, EU, STANDBY))
    cluster.define(DEAD, NEW)
    of_pool = cluster.explanation(EU)
    assert f"{EU} is still down: it publishes {NEW} unchecked, and waits for a first verdict" in of_pool
    assert "fail-open" not in of_pool
    assert f"{EU} is not published: the pool {EU} waits for a first verdict" in cluster.explanation(WWW)
