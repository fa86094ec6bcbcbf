"""Before format 5, a service has no A record if the address of its active host name is also a standby."""

import pytest
from msgspec.structs import replace

from node.health.terms import OverrideKind
from node.state.model.command import Command
from node.state.model.command_types import EndpointKey, SetMaintenance, SetOverrides
from node.zone.name import from_text
from tests.support.state.hosts import HostCluster, pool, record, unchecked
from tests.support.state.problems import service_and_host_problems

WWW = "www.example.org"
HOST = "host.example.org"
STANDBY = "192.0.2.2"
IPV6 = "2001:db8::1"
SERVICE = unchecked(WWW, HOST, STANDBY, mode="active-standby")


def cluster_after(*commands: Command) -> HostCluster:
    cluster = HostCluster()
    cluster.state = replace(cluster.state, format=4)
    for command in (record(HOST, "A", STANDBY), record(HOST, "AAAA", IPV6), *commands):
        cluster.do(command)
    return cluster


def override(key: str, kind: OverrideKind) -> SetOverrides:
    return SetOverrides((EndpointKey(from_text(WWW), key),), kind)


def codes(cluster: HostCluster) -> list[str]:
    problems = service_and_host_problems(cluster.state, cluster.now_ms)
    return [problem.code for problem in problems if problem.severity == "critical"]


def test_missing_a_record_is_critical() -> None:
    cluster = cluster_after(SERVICE)
    assert cluster.answer(WWW) == IPV6
    (problem,) = service_and_host_problems(cluster.state, cluster.now_ms)
    assert problem.severity == "critical"
    assert problem.subject == WWW
    assert problem.state == "ipv4_down"


def test_forcing_the_standby_up_does_not_end_the_problem() -> None:
    cluster = cluster_after(SERVICE, override(STANDBY, "up"))
    assert cluster.answer(WWW) == IPV6
    assert codes(cluster) == ["no_address"]


def test_failure_of_the_standby_does_not_end_the_problem() -> None:
    cluster = cluster_after(pool(WWW, HOST, STANDBY, mode="active-standby"))
    cluster.vote(WWW, STANDBY, up=False)
    assert codes(cluster) == ["no_address"]


@pytest.mark.parametrize("remedy", [unchecked(WWW, HOST, mode="active-standby"), override(HOST, "drain")])
def test_advice_restores_the_a_record(remedy: Command) -> None:
    cluster = cluster_after(SERVICE, remedy)
    assert STANDBY in cluster.answer(WWW)
    assert codes(cluster) == []


INTENDED = {
    "maintenance": (SERVICE, SetMaintenance(from_text(WWW), True)),
    "drained address": (SERVICE, override(STANDBY, "drain")),
    "name has only IPv6": (record(HOST, "A"), SERVICE),
    "name is not active": (unchecked(WWW, "2001:db8::9", HOST, STANDBY, mode="active-standby"),),
    "standby name shares the active address": (unchecked(WWW, IPV6, HOST, STANDBY, mode="active-standby"),),
    "address is no standby": (unchecked(WWW, STANDBY, HOST, mode="active-standby"), override(STANDBY, "down")),
    "all are active": (unchecked(WWW, HOST, STANDBY),),
}


@pytest.mark.parametrize("case", INTENDED)
def test_intended_answer_is_no_problem(case: str) -> None:
    assert codes(cluster_after(*INTENDED[case])) == []
