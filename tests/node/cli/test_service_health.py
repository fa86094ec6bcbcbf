"""Commands, pages and metrics agree on how a service is."""

import pytest

from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.pages import text
from tests.support.cli.results import RunCommands
from tests.support.state.hosts import pool

WWW = "www.example.org"
EU = "eu.example.org"
ONE = "192.0.2.1"
TWO = "192.0.2.2"


def test_all_views_show_a_name_without_an_address(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"endpoint drain {WWW}/* --allow-empty")
    sentence = f"{WWW} has no address: every endpoint is drained or forced down"
    api = Api(cluster)
    assert api.get(f"/v1/services/{WWW}").json()["health"]["state"] == "no_address"
    assert sentence in text(api.get(f"/services/{WWW}").text)
    assert sentence in run_commands(f"service show {WWW}")[0].out
    assert "(no address)" in run_commands("service list")[0].out
    assert run_commands("service list -o csv")[0].out.rstrip().endswith(",no_address,down")
    (status,) = run_commands("status")
    assert status.code == 10
    assert status.out.startswith(f"{WWW} is missing addresses. Cluster")
    assert f'qdns_service_no_address{{service="{WWW}"}} 1' in api.get("/metrics").text
    assert f'qdns_service_down{{service="{WWW}"}} 0' in api.get("/metrics").text


def test_missing_address_in_maintenance_raises_no_alert(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(f"service maintenance {WWW} on", f"endpoint drain {WWW}/* --allow-empty")
    assert f'qdns_service_no_address{{service="{WWW}"}} 0' in Api(cluster).get("/metrics").text


def test_metric_says_that_a_service_is_down_beside_a_drained_endpoint(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(f"service create {EU} {ONE} {TWO} --check tcp://{{}}:80")
    for address in (ONE, TWO):
        cluster.vote(address, True, fqdn=from_text(EU))
    run_commands(f"endpoint drain {EU}/{TWO}")
    cluster.vote(ONE, False, fqdn=from_text(EU))
    assert f'qdns_service_down{{service="{EU}"}} 1' in Api(cluster).get("/metrics").text


def test_service_show_says_why_an_endpoint_that_is_up_is_not_in_dns(run_commands: RunCommands) -> None:
    run_commands(f"service create {EU} {ONE} {TWO} --check none --max-answers 1")
    assert f"{TWO} is not in DNS: other endpoints come first" in run_commands(f"service show {EU}")[0].out


def test_service_show_names_the_wait_of_an_outage(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(pool(EU, ONE))
    cluster.vote(ONE, False, fqdn=from_text(EU))
    cluster.do(pool(EU, ONE, TWO))
    (shown,) = run_commands(f"service show {EU}")
    assert f"it publishes {TWO} unchecked, and waits for a first verdict" in shown.out
    assert ": active" not in shown.out


@pytest.mark.parametrize(
    ("option", "fails_open"),
    [("--when-down auto", True), ("--when-down last_good", False), ("--fallback 192.0.2.99", False)],
)
def test_show_promises_fail_open_only_if_it_decides(
    run_commands: RunCommands, option: str, fails_open: bool
) -> None:
    *_, shown = run_commands(f"service set {WWW} --fail-open 1 {option}", f"service show {WWW}")
    assert ("fail-open if none is up" in shown.out) == fails_open


def test_list_counts_the_fallback_of_a_dead_pool_as_down(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(f"service create {EU} {ONE} --check tcp://{{}}:80 --fallback 192.0.2.99")
    run_commands(f"service create shop.example.org {EU} {TWO} --check none")
    cluster.vote(ONE, False, fqdn=from_text(EU))
    run_commands(f"endpoint drain {EU}/{ONE}")
    (line,) = [line for line in run_commands("service list")[0].out.splitlines() if line.startswith("shop")]
    assert "1 down" in line


def test_menu_counts_a_service_only_while_it_fails(run_commands: RunCommands, cluster: FakeCluster) -> None:
    badge = '1<span class="hidden"> with failures'
    api = Api(cluster)
    assert badge not in api.get("/zones").text
    run_commands(f"endpoint drain {WWW}/* --allow-empty")
    assert badge in api.get("/zones").text
    run_commands(f"endpoint undrain {WWW}/*")
    assert badge not in api.get("/zones").text
