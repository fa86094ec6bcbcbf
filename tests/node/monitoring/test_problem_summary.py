"""People read one line for one cause, which blames the right thing."""

import dataclasses

import pytest
from msgspec.structs import replace

from node.api_types.problem_summary import merge_problems
from node.api_types.status import ClusterStatus
from node.cli.output import Printer
from node.cli.status_view import headline, parts, show
from node.cli.terminal import Terminal
from node.monitoring.cluster_status import build_status
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import EndpointKey, SetOverrides
from node.util.faults import ANSWERS_OUTDATED, FAULTS_MAX, Fault, faults
from node.zone.name import from_text
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import SETTINGS, WWW, Api, FakeCluster
from tests.support.api.pages import text
from tests.support.api.status import decided, peers
from tests.support.api.tokens import ADMIN, SECRET, bearer, body
from tests.support.state.hosts import pool, unchecked


def printed(status: ClusterStatus, *, has_details: bool = False) -> str:
    written: list[str] = []
    show(status, dataclasses.replace(Printer(Terminal()), write=written.append), has_details=has_details)
    return "\n".join(written)


def test_a_failed_endpoint_degrades_its_service(cluster: FakeCluster) -> None:
    decided(cluster).vote("192.0.2.10", False)
    status = build_status(cluster.context(), peers(cluster))
    assert headline(status).startswith(f"www.example.org is degraded. Cluster {status.cluster} is healthy")
    assert status.health == "degraded"  # for the exit code
    for address in ("192.0.2.11", "2001:db8::12"):
        cluster.vote(address, False)
    status = build_status(cluster.context(), peers(cluster, disk_write_ms=900))
    assert headline(status).startswith(f"www.example.org is down. Cluster {status.cluster} is degraded")


def test_service_with_a_dead_and_a_healthy_address_is_not_down(cluster: FakeCluster) -> None:
    Api(decided(cluster)).put("/v1/services/www.example.org/maintenance").raise_for_status()
    cluster.vote("192.0.2.10", False)
    assert headline(build_status(cluster.context(), peers(cluster))).startswith("www.example.org is failing.")


def test_advice_about_outdated_answers_names_that_node_and_not_the_leader(cluster: FakeCluster) -> None:
    advice = "ns3 is not connected to the cluster, so repair or stop it"
    healthy_peers = peers(decided(cluster))
    faults.begin(Fault(ANSWERS_OUTDATED, "critical", advice, "ns3"), "ns3")
    status = build_status(cluster.context(), healthy_peers)
    assert [problem.text for problem in status.problems] == [advice]
    assert "qdns node show ns3" in printed(status)

    page = text(Api(cluster).get("/").text)
    assert advice in page
    assert f"ns1: {advice}" not in page


def test_each_exposed_file_keeps_its_advice(cluster: FakeCluster) -> None:
    faults.begin(Fault("secret_exposed", "warning", "run: chmod 600 /tls/ns1.key"))
    other = {"code": "secret_exposed", "severity": "warning", "text": "run: chmod 600 /tls/ns3.key"}
    status = build_status(decided(cluster).context(), peers(cluster, faults=[other]))
    assert sorted(problem.text for problem in merge_problems(status)) == [
        "ns1: run: chmod 600 /tls/ns1.key (also on ns2)",
        "ns3: run: chmod 600 /tls/ns3.key",
    ]


def test_one_cause_is_one_problem(cluster: FakeCluster) -> None:
    for zone in ("a1.test", "a2.test"):
        faults.begin(Fault("zone_not_signed", "warning", f"cannot sign {zone}", zone), zone)
    faults.begin(Fault("reload_failed", "warning", "bad key"))
    other_cause = {"code": "reload_failed", "severity": "warning", "text": "no file"}
    status = build_status(decided(cluster).context(), peers(cluster, faults=[other_cause]))
    assert sorted(problem.text for problem in merge_problems(status)) == [
        "ns1: bad key (also on ns2)",
        "ns1: cannot sign a1.test (also on ns2)",
        "ns1: cannot sign a2.test (also on ns2)",
        "ns3: no file",
    ]


@pytest.mark.parametrize("state", ["ready", "halted"])
def test_a_full_disk_is_one_problem(cluster: FakeCluster, state: str) -> None:
    codes = ("disk_low", "collector_replaced", "statistics_unsaved", "history_not_saved")
    reported = [{"code": code, "severity": "warning", "text": f"<{code}>"} for code in codes]
    status = build_status(decided(cluster).context(), peers(cluster, state=state, faults=reported))

    assert [problem.code for problem in merge_problems(status)] == [
        "node_halted" if state == "halted" else "disk_low"
    ]
    assert "<history_not_saved>" not in printed(status)
    assert all(f"<{code}>" in printed(status, has_details=True) for code in codes)
    assert set(codes) <= {problem.code for problem in status.problems}


def test_a_full_disk_hides_nothing_critical_and_nothing_of_other_nodes(cluster: FakeCluster) -> None:
    faults.begin(Fault("history_not_saved", "warning", "no history"))
    reported = [
        {"code": "disk_low", "severity": "warning", "text": "no space"},
        {"code": "statistics_unsaved", "severity": "critical", "text": "no statistics"},
    ]
    status = build_status(decided(cluster).context(), peers(cluster, faults=reported))

    assert [problem.text for problem in merge_problems(status)] == [
        "ns3: no statistics",
        "ns1: no history (also on ns2)",
        "ns3: no space",
    ]


def test_a_server_that_is_drained_in_15_services_is_one_note(cluster: FakeCluster) -> None:
    www = decided(cluster).state.services[WWW].service
    fqdns = [from_text(f"s{number:02}.example.org") for number in range(15)]
    for fqdn in fqdns:
        cluster.do(PutService(replace(www, fqdn=fqdn)))
        for endpoint in www.endpoints:
            cluster.vote(endpoint.key, True, fqdn=fqdn)
    cluster.do(SetOverrides(tuple(EndpointKey(fqdn, "192.0.2.10") for fqdn in fqdns), "drain"))

    status = build_status(cluster.context(), peers(cluster))
    (note,) = merge_problems(status)
    assert note.text.startswith("192.0.2.10 is drained")
    assert note.text.endswith("in 15 services: s00.example.org, s01.example.org, s02.example.org and 12 more")
    assert note.next == ["qdns", "endpoint", "undrain", "*/192.0.2.10"]
    assert "# Notes" in printed(status)
    assert "# Problems" not in printed(status)
    assert text(Api(cluster).get("/").text).count(note.text) == 1

    # A drain with another end has its own note, and the advice of the first one must not end it.
    cluster.do(SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain", cluster.now_ms + 60_000))
    shared, single = merge_problems(build_status(cluster.context(), peers(cluster)))
    assert shared.text == note.text
    assert shared.next == ["qdns", "service", "list"]
    assert " until " in single.text


def test_a_wrong_ds_at_the_registrar_blames_its_zone(cluster: FakeCluster) -> None:
    faults.begin(Fault("ds_mismatch", "critical", "resolvers refuse it", "example.org"), "example.org")
    status = build_status(decided(cluster).context(), peers(cluster))
    assert headline(status).startswith(f"Zone example.org needs attention. Cluster {status.cluster} is healthy")
    assert status.health == "critical"


def test_watch_shows_a_zone_that_breaks(cluster: FakeCluster) -> None:
    faults.begin(Fault("ds_mismatch", "critical", "resolvers refuse it", "example.org"), "example.org")
    status = build_status(decided(cluster).context(), peers(cluster))
    assert "Zone example.org needs attention" in parts(status)["cluster"]


def test_many_broken_zones_do_not_hide_a_fault_of_the_node(cluster: FakeCluster) -> None:
    for zone in (f"z{number}.test" for number in range(FAULTS_MAX)):
        faults.begin(Fault("ds_mismatch", "critical", f"resolvers refuse {zone}", zone), zone)
    faults.begin(Fault("log_blocked", "warning", "nothing reads the log"))
    status = build_status(decided(cluster).context(), peers(cluster))
    assert f"Cluster {status.cluster} is degraded" in headline(status)


def test_many_slow_zones_do_not_hide_a_slow_node() -> None:
    for zone in (f"z{number}.test" for number in range(FAULTS_MAX)):
        faults.begin(Fault("answers_slow", "warning", f"the zone {zone} is answered slowly", zone), zone)
    of_node = Fault("answers_slow", "warning", "the answer table has failed")
    faults.begin(of_node, "table")
    assert of_node in faults.present()


def test_a_tenant_breaks_only_its_zone(api: Api) -> None:
    cluster = decided(api.cluster)
    cluster.do(PutZone(from_text("sub.example.org"), SETTINGS))
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    api.put(
        "/v1/tokens/ci", json=body("records:write zone=example.org"), headers=bearer(ADMIN)
    ).raise_for_status()
    for type_, rdata in (("NS", "ns.example.net."), ("DS", f"1 13 2 {'ab' * 32}")):
        path = f"/v1/zones/example.org/rrsets/sub.example.org/{type_}"
        api.put(path, json={"rdatas": [rdata]}, headers=bearer(SECRET)).raise_for_status()
    status = build_status(cluster.context(), peers(cluster))
    assert headline(status).startswith(
        f"Zone sub.example.org needs attention. Cluster {status.cluster} is healthy"
    )
    assert status.health == "degraded"


def test_signatures_that_the_cluster_fails_to_renew_blame_the_cluster(cluster: FakeCluster) -> None:
    sign(decided(cluster))
    cluster.now_ms += 40 * 86_400_000
    status = build_status(cluster.context(), peers(cluster))
    assert headline(status).startswith(f"Cluster {status.cluster} is critical")


def test_a_server_behind_50_services_is_named_once(cluster: FakeCluster) -> None:
    www = decided(cluster).state.services[WWW].service
    for number in range(50):
        fqdn = from_text(f"s{number:02}.example.org")
        cluster.do(PutService(replace(www, fqdn=fqdn, endpoints=www.endpoints[: 1 if number < 2 else 2])))
        cluster.vote("192.0.2.10", False, fqdn=fqdn, evidence="timeout")
    cluster.vote("2001:db8::12", False)

    problems = merge_problems(build_status(cluster.context(), peers(cluster)))
    (shared,) = (problem for problem in problems if problem.severity != "note")
    assert shared.severity == "critical"
    assert shared.text == (
        "s00.example.org and s01.example.org are down; 192.0.2.10 and 2001:db8::12 are down (timeout); "
        "s02.example.org and 48 names are still served"
    )
    assert text(Api(cluster).get("/").text).count(shared.text) == 1


def add_server_during_an_outage(cluster: FakeCluster) -> None:
    """Let the pool eu.example.org die and get a server that has no verdict yet."""
    cluster.do(pool("eu.example.org", "192.0.2.1"))
    cluster.vote("192.0.2.1", False, fqdn=from_text("eu.example.org"))
    cluster.do(pool("eu.example.org", "192.0.2.1", "192.0.2.2"))


def test_outage_that_waits_for_a_first_verdict(cluster: FakeCluster) -> None:
    decided(cluster)
    add_server_during_an_outage(cluster)
    expected = "eu.example.org is still down: it publishes 192.0.2.2 unchecked, and waits for a first verdict"
    problems = build_status(cluster.context(), peers(cluster)).problems
    assert [problem.text for problem in problems if problem.code == "service_down"] == [expected]
    page = text(Api(cluster).get("/services/eu.example.org").text)
    assert expected in page
    assert "Failing open" not in page
    assert "Failed checks from" not in text(Api(cluster).get("/").text)


def test_pool_that_waits_for_a_first_verdict_is_no_fail_open(cluster: FakeCluster) -> None:
    decided(cluster)
    add_server_during_an_outage(cluster)
    cluster.do(unchecked("shop.example.org", "eu.example.org"))
    problems = build_status(cluster.context(), peers(cluster)).problems
    (problem,) = (problem for problem in problems if problem.subject == "shop.example.org")
    assert "eu.example.org is published for want of a better endpoint" in problem.text
    assert "waits for a first verdict" in problem.text
    page = text(Api(cluster).get("/services/shop.example.org").text)
    assert "eu.example.org is down, and waits for a first verdict" in page


def test_service_that_works_over_ipv6_is_down_for_ipv4(cluster: FakeCluster) -> None:
    decided(cluster)
    for address in ("192.0.2.10", "192.0.2.11"):
        cluster.vote(address, False)
    status = build_status(cluster.context(), peers(cluster))
    assert headline(status).startswith("www.example.org is down for IPv4. Cluster")
    assert "Down for IPv4." in text(Api(cluster).get("/services/www.example.org").text)
