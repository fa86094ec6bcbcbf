"""Events of services."""

import msgspec

from node.health.service import Endpoint, HostName
from node.health.verdict import Rule
from node.state.model.command import CastVotes, DeleteService, HealthVote, PutService
from node.state.model.command_types import ApplySchedule, SetMaintenance, SetOverrides
from node.state.state import Event
from node.state.texts.events import event_text
from tests.support.state.hosts import LB, ORG, HostCluster, alias, pool
from tests.support.state.services import ONE, THREE, TWO, ServiceCluster
from tests.support.state.strategies import WWW, endpoint_keys


def newest(cluster: ServiceCluster | HostCluster, kind: str) -> Event:
    return next(each for _, each in sorted(cluster.state.events.items(), reverse=True) if each.kind == kind)


def test_event_has_reason_for_withdrawal() -> None:
    cluster = ServiceCluster(ttl=60, ttl_min=5)
    cluster.cast(ONE, True)
    cluster.do(CastVotes("n1", (HealthVote(WWW, ONE, False, 7, "HTTP 503"),)))
    cast = newest(cluster, "vote.cast").data
    assert tuple(cast[key] for key in ("before", "evidence", "latency_ms")) == ("up", "HTTP 503", "7")
    cluster.do(CastVotes("n2", (HealthVote(WWW, ONE, False),)))
    assert newest(cluster, "verdict.changed").data["rule"] == "majority"
    event = newest(cluster, "service.records_changed")
    assert event_text(event) == f"{ONE} withdrawn (down); 2 addresses are in DNS"
    assert event.data == {
        "service": "www.example.org.",
        "withdrawn": ONE,
        "withdrawn_reasons": "down",
        "records_count": "2",
    }
    cluster.do(SetOverrides(endpoint_keys(TWO), "drain", until_ms=9_000_000))
    assert (
        event_text(newest(cluster, "service.records_changed"))
        == f"{TWO} withdrawn (drained); 1 address is in DNS"
    )
    assert newest(cluster, "endpoint.drained").data["until_ms"] == "9000000"
    cluster.do(SetOverrides(endpoint_keys(TWO), "up"))
    assert newest(cluster, "endpoint.forced_up").data["before"] == "drain"
    cluster.do(SetMaintenance(WWW, True, 0, 5_000_000))
    cluster.do(ApplySchedule(6_000_000))
    ended = newest(cluster, "maintenance.ended").data
    assert tuple(ended[key] for key in ("before", "author", "why")) == ("started", "alice", "work")
    cluster.do(DeleteService(WWW))
    event = newest(cluster, "service.records_changed")
    assert event_text(event) == (
        f"{TWO} withdrawn (no longer an endpoint), {THREE} withdrawn (no longer an endpoint); "
        "no addresses are in DNS"
    )


def test_event_has_changes_of_definition() -> None:
    cluster = ServiceCluster()
    service = cluster.state.services[WWW].service
    endpoints = (Endpoint(TWO), Endpoint(ONE, weight=3), Endpoint("192.0.2.9"))
    other = msgspec.structs.replace(service, endpoints=endpoints, ttl=7, rule=Rule("any"))
    cluster.do(PutService(other))
    event = newest(cluster, "service.changed")
    assert (
        event_text(event)
        == f"rule majority -> any, ttl 5 -> 7; 192.0.2.9 added; {THREE} removed; {ONE}: weight 1 -> 3"
    )
    cluster.do(PutService(msgspec.structs.replace(other, endpoints=endpoints[::-1])))
    assert event_text(newest(cluster, "service.changed")) == "order of endpoints"
    many = tuple(Endpoint(f"192.0.2.{number}") for number in range(10, 20))
    cluster.do(PutService(msgspec.structs.replace(other, endpoints=many)))
    assert "and 6 more added" in event_text(newest(cluster, "service.changed"))


def test_alias_to_a_dead_service_does_not_report_its_target_as_up() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", ONE, when_down="nodata"))
    cluster.vote("www.example.org", ONE, up=False)
    cluster.do(alias("example.org", "www.example.org"))
    cluster.do(pool("www.example.org", ONE, when_down="all"), allow_empty=True)
    assert cluster.answer("example.org") == ONE
    event = newest(cluster, "service.records_changed")
    assert event.subject == "example.org."
    assert event.data["published_reasons"] == "kept"


def test_new_kind_of_answer_is_reported_although_the_same_fallback_is_published() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", fallback=(HostName(LB),), when_down="fallback"))
    assert cluster.answer("www.example.org") == ""
    cluster.do(pool("www.example.org", fallback=(HostName(LB),), when_down="fallback", answer="cname"))
    assert cluster.answer("www.example.org") == LB
    assert event_text(newest(cluster, "service.records_changed")) == f"the CNAME points to {LB}"


def test_alert_ends_when_a_customer_chooses_a_family_in_which_the_host_name_resolves() -> None:
    cluster = HostCluster()
    cluster.do(pool("www.example.org", LB, family="ipv6"), (ORG,))
    cluster.agree("www.example.org", "")
    assert "endpoint.unresolved" in cluster.kinds
    corrected = pool("www.example.org", LB, family="ipv4")
    cluster.do(msgspec.structs.replace(corrected, first_addresses=((LB, (ONE,)),)), (ORG,))
    assert "endpoint.resolved" in cluster.kinds
