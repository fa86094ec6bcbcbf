"""Commands, events, problems and pages call an endpoint by its name."""

import pytest
from msgspec.structs import replace

from node.health.service import Endpoint, parse_endpoint
from node.state.model.command import PutService
from node.state.state import Accepted
from tests.support.api.fake_cluster import Api, FakeCluster, service
from tests.support.api.forms import SERVICE, send
from tests.support.cli.results import RunCommands

NAME = "www.example.org"
WEB1 = "192.0.2.10"
WEB2 = "192.0.2.11"
UNNAMED = "192.0.2.12"


def name_endpoints(cluster: FakeCluster, *names: str) -> None:
    addresses = (WEB1, WEB2, UNNAMED)
    endpoints = tuple(
        Endpoint(parse_endpoint(address), name) for address, name in zip(addresses, names, strict=True)
    )
    assert isinstance(cluster.do(PutService(replace(service(), endpoints=endpoints))), Accepted)
    for address in addresses:
        cluster.vote(address, True)


@pytest.fixture(autouse=True)
def _named(cluster: FakeCluster) -> None:
    name_endpoints(cluster, "web1", "web2", "")


def test_results_of_commands_have_name_and_address(run_commands: RunCommands) -> None:
    drained, explained, shown, failed_over, removed = run_commands(
        f"endpoint drain {NAME}/{WEB1}",
        f"explain {NAME}",
        f"service show {NAME}",
        f"service failover {NAME} --to web2",
        f"endpoint delete {NAME}/web1 --yes",
    )
    assert f"Endpoint {NAME}/web1 ({WEB1}) drained: out of DNS" in drained.out
    assert f"web1 ({WEB1}) is not published: it is drained" in explained.out
    assert f"\n{UNNAMED} is published: it is up" in explained.out
    assert "\nweb1: " in shown.out
    assert f"{NAME}: web2 ({WEB2}) published; web1 ({WEB1}), {UNNAMED} withdrawn" in failed_over.out
    assert f"Endpoint {NAME}/web1 ({WEB1}) removed" in removed.out


@pytest.mark.parametrize(("second_name", "label"), [("web2", "web1"), ("web1", f"web1 ({WEB1})")])
def test_events_have_the_name_in_their_text_only(cluster: FakeCluster, second_name: str, label: str) -> None:
    name_endpoints(cluster, "web1", second_name, "")
    cluster.vote(WEB1, False, evidence="HTTP 503")

    rows = Api(cluster).get("/v1/events").json()["items"]
    texts = {(row["subject"], row["text"]) for row in rows}
    assert (f"{NAME}. {WEB1}", f"{label}: up -> down (2 of 3 nodes: HTTP 503)") in texts
    assert (f"{NAME}.", f"{label} withdrawn (down); 2 addresses are in DNS") in texts
    assert (f"{NAME}. {UNNAMED}", "undecided -> up (2 of 3 nodes)") in texts


def test_event_of_a_new_name_keeps_the_address(run_commands: RunCommands, cluster: FakeCluster) -> None:
    results = run_commands(f"endpoint set {NAME}/web1 --name web3", f"endpoint set {NAME}/web2 --site fra")
    assert [result.code for result in results] == [0, 0], results

    rows = Api(cluster).get("/v1/events").json()["items"]
    texts = [row["text"] for row in rows if row["kind"] == "service.changed"]
    assert texts[-2:] == [f"{WEB1}: name web1 -> web3", "web2: site set to fra"]


def test_event_of_a_first_name_and_a_removed_one(cluster: FakeCluster) -> None:
    name_endpoints(cluster, "web1", "", "web3")

    rows = Api(cluster).get("/v1/events").json()["items"]
    texts = [row["text"] for row in rows if row["kind"] == "service.changed"]
    assert texts[-1] == f"{WEB2}: name web2 removed, {UNNAMED}: named web3"


def test_problem_lists_endpoints_by_name(cluster: FakeCluster) -> None:
    for address in (WEB1, WEB2, UNNAMED):
        cluster.vote(address, False)

    texts = [problem["text"] for problem in Api(cluster).get("/v1/status").json()["problems"]]
    assert f"{NAME} is down: every endpoint is down; web1, web2, {UNNAMED} stay published" in texts


def test_dashboard_confirms_a_drain_with_the_name(cluster: FakeCluster) -> None:
    api = Api(cluster)
    sent = send(api, SERVICE, action="drain", endpoint=WEB1)
    assert "web1 drained." in api.get(sent.headers["location"]).text


def test_one_endpoint_is_counted_in_the_singular(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(PutService(service(WEB1)))
    cluster.vote(WEB1, False)
    explained, _, status = run_commands(
        f"explain {NAME} -v", f"service maintenance {NAME} on", "status -o json"
    )
    assert "0 of 1 counted endpoint is up" in explained.out
    assert "1 of 1 endpoint is down" in status.out
