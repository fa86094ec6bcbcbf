"""Host names in commands, problems, metrics and pages."""

import json
from pathlib import Path

import pytest

from node.api_types.builders.services import service_row
from node.monitoring.host_problems import PENDING_MS_MAX, SPREAD_MS_MAX, find_host_problems
from node.state.event_queries import entry_time_ms
from node.state.model.command import AddressReport, ReportAddresses
from node.state.model.command_types import WithdrawnVote, WithdrawVotes
from node.state.state import Accepted, ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.cli.results import RunCommands
from tests.support.state.problems import service_and_host_problems

NAME = "api.example.org"
LB = "lb.cloud.example"
FQDN = from_text(NAME)


def report(cluster: FakeCluster, host: str = LB, **addresses: str) -> None:
    for node, words in addresses.items():
        command = ReportAddresses(node, (AddressReport(FQDN, host, tuple(words.split())),))
        assert isinstance(cluster.do(command), Accepted)


def problems(cluster: FakeCluster, after_ms: int = 0) -> list[tuple[str, str, str]]:
    state = cluster.state
    now_ms = entry_time_ms(state, state.services[FQDN].index) + after_ms
    rows = service_and_host_problems(state, now_ms)
    return [(row.code, row.severity, row.subject) for row in rows if row.code != "undecided"]


@pytest.fixture(name="created")
def _created(run_commands: RunCommands) -> None:
    (created,) = run_commands(f"service create {NAME} LB.cloud.example. 192.0.2.10 --check none")
    assert created.code == 0, created


@pytest.mark.usefixtures("created")
def test_addresses_and_lookups_are_shown(run_commands: RunCommands, cluster: FakeCluster) -> None:
    report(cluster, ns1="203.0.113.66", ns2="192.0.2.7 2001:db8::7", ns3="192.0.2.7 2001:db8::7")
    shown, listed, explained, by_address, found, as_json = run_commands(
        f"service show {NAME}",
        "service list",
        f"explain {NAME}/{LB} AAAA -v",
        "explain 192.0.2.7 -v",
        "find 192.0.2.7",
        f"service show {NAME} --json",
    )
    assert f"{LB}  192.0.2.7 2001:db8::7\n  found by a majority of the nodes\n" in shown.out
    assert "ns1  203.0.113.66  (differs from the majority)" in shown.out
    assert "check  none" in shown.out
    assert "(kept)" not in shown.out
    assert "A AAAA" in next(line for line in listed.out.splitlines() if NAME in line)
    assert "ns1 has found 203.0.113.66" in explained.out
    assert "the service has no health check" in explained.out
    assert f"{NAME}: 192.0.2.7 of {LB} is published" in by_address.out
    assert LB in found.out
    assert [row["outvoted"] for row in json.loads(as_json.out)["hosts"][0]["lookups"]] == [True, False, False]
    api = Api(cluster)
    assert "203.0.113.66 Differs from the majority" in text(api.get(f"/services/{NAME}").text)
    assert 'qdns_host_names_outvoted{node="ns1"} 1' in api.get("/metrics").text
    assert problems(cluster, 2 * SPREAD_MS_MAX) == [("resolver_disagrees", "note", "ns1")]


@pytest.mark.usefixtures("created")
def test_unresolved_name(run_commands: RunCommands, cluster: FakeCluster) -> None:
    report(cluster, ns1="192.0.2.7 192.0.2.8", ns2="192.0.2.7 192.0.2.8")
    report(cluster, ns1="", ns2="")
    assert problems(cluster) == [("host_unresolved", "warning", NAME)]
    status, shown = run_commands("status -v", f"service show {NAME}")
    assert f"{NAME}: {LB} does not resolve" in status.out
    assert "1 unresolved" in status.out
    assert "its last addresses stay for up to 60 minutes" in shown.out
    api = Api(cluster)
    assert f'qdns_host_unresolved{{host="{LB}",service="{NAME}"}} 1' in api.get("/metrics").text
    assert f"{LB} does not resolve" in text(api.get("/services").text)
    home = text(api.get("/").text)
    assert "1 degraded" in home
    assert "1 up, 1 unresolved" in home


@pytest.mark.parametrize("others", ["", "192.0.2.10"])
def test_name_without_an_address_is_one_problem_on_home(
    run_commands: RunCommands, cluster: FakeCluster, others: str
) -> None:
    run_commands(f"service create {NAME} {LB} {others} --check none")
    report(cluster, ns1="", ns2="")
    assert text(Api(cluster).get("/").text).count("Open service") == 1
    (status,) = run_commands("status")
    assert "is withdrawn" not in status.out


def test_manual_failback_is_a_warning(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(
        f"service create {NAME} 192.0.2.1 192.0.2.2 --mode active-standby --failback manual --check tcp://{{}}:443"
    )
    for address, up in (("192.0.2.2", True), ("192.0.2.1", True), ("192.0.2.1", False), ("192.0.2.1", True)):
        cluster.vote(address, up, fqdn=FQDN)
    problems = Api(cluster).get("/v1/status").json()["problems"]
    assert [problem["severity"] for problem in problems if problem["code"] == "failback"] == ["warning"]


@pytest.mark.usefixtures("created")
def test_name_that_nobody_looked_up(run_commands: RunCommands, cluster: FakeCluster) -> None:
    assert problems(cluster) == []
    assert problems(cluster, PENDING_MS_MAX) == [("host_pending", "warning", NAME)]
    run_commands(f"endpoint remove {NAME}/192.0.2.10 --allow-empty", f"endpoint add {NAME}/other.cloud.example")
    assert problems(cluster, PENDING_MS_MAX).count(("no_address", "critical", NAME)) == 1


def test_service_without_a_first_lookup_is_not_healthy(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"service create {NAME} {LB} --check none")
    assert cluster.state.services[FQDN].hosts[LB].addresses == ()
    assert problems(cluster) == [("host_pending", "warning", NAME)]
    assert ("no_address", "critical", NAME) in problems(cluster, PENDING_MS_MAX)
    report(cluster, ns1="192.0.2.7", ns2="192.0.2.7")
    assert problems(cluster) == []


@pytest.mark.usefixtures("created")
def test_resolver_that_denies_a_name(cluster: FakeCluster) -> None:
    report(cluster, ns1="192.0.2.7", ns2="192.0.2.7", ns3="")
    assert problems(cluster) == [("resolver_disagrees", "note", "ns3")]
    assert problems(cluster, 2 * SPREAD_MS_MAX) == [("resolver_disagrees", "warning", "ns3")]


@pytest.mark.usefixtures("created")
def test_client_of_one_zone_sees_no_lookups_of_an_administrator(cluster: FakeCluster) -> None:
    report(cluster, ns1="10.0.0.1", ns2="192.0.2.7", ns3="192.0.2.7")
    view = update_view(ZoneView(readable=frozenset({from_text("example.org")})), cluster.state)
    (host,) = service_row(view, view.services[FQDN]).hosts
    assert host.addresses == ["192.0.2.7"]
    assert host.lookups == []
    assert list(find_host_problems(view, 0)) == []


def test_endpoint_commands_take_host_names(run_commands: RunCommands, cluster: FakeCluster) -> None:
    *done, bad_service, bad_endpoint = run_commands(
        f"service create {NAME} 192.0.2.10 --check tcp://{{}}:443",
        f"endpoint add {NAME}/LB.cloud.example. --name cloud",
        f"endpoint set {NAME}/LB.cloud.example. --site fra",
        f"endpoint drain {NAME}/LB.cloud.example.",
        "service create bad.example.org 192.0.2.300 --check none",
        f"endpoint add {NAME}/192.0.2.300",
    )
    assert [result.code for result in done] == [0, 0, 0, 0], done
    stored = cluster.state.services[FQDN]
    assert stored.service.endpoints[1].name == "cloud"
    assert stored.service.endpoints[1].site == "fra"
    assert list(dict(stored.overrides)) == [LB]
    for refused in (bad_service, bad_endpoint):
        assert refused.code
        assert "192.0.2.300" in refused.err


def test_cname_answer(run_commands: RunCommands) -> None:
    _, shown, explained = run_commands(
        f"service create {NAME} a.cdn.example b.cdn.example --answer cname --mode active-standby --check tcp://{{}}:443",
        f"service show {NAME}",
        f"explain {NAME} -v",
    )
    assert "CNAME" in shown.out.splitlines()[0]
    assert f"the CNAME of {NAME} follows the health of a service" in explained.out
    assert "b.cdn.example is not published" in explained.out


def test_alias_is_explained(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"record set {NAME} ALIAS {LB}")
    report(cluster, ns1="192.0.2.7", ns2="192.0.2.7")
    (explained,) = run_commands(f"explain {NAME} -v")
    assert f"it is an ALIAS of {LB}" in explained.out
    assert "ns3 has no result" in explained.out
    assert "verdict" not in explained.out


def test_form_creates_a_service_without_a_check(cluster: FakeCluster) -> None:
    api = Api(cluster)
    assert (
        send(api, "/new-service", fqdn=NAME, address_0=LB, address_1="192.0.2.10", kind="none").status_code
        == 303
    )
    assert list(cluster.state.services[FQDN].hosts) == [LB]


@pytest.mark.parametrize(("addresses", "is_frozen"), [("192.0.2.7", True), ("", False)])
def test_withdrawn_votes_freeze_only_a_name_with_addresses(
    run_commands: RunCommands, cluster: FakeCluster, addresses: str, is_frozen: bool
) -> None:
    run_commands(f"service create {NAME} {LB} 192.0.2.10 --check tcp://{{}}:443")
    report(cluster, ns1=addresses, ns2=addresses)
    cluster.vote("192.0.2.7", False, fqdn=FQDN)
    for node in ("ns1", "ns2", "ns3"):
        cluster.do(WithdrawVotes(node, (WithdrawnVote(FQDN, "192.0.2.7", "no route"),)))
    (status,) = run_commands("status")
    assert ("failover is frozen" in status.out) == is_frozen


@pytest.mark.parametrize("option", ["--answer cname", "--mode active-standby", "--max-answers 1"])
def test_list_counts_standbys(run_commands: RunCommands, cluster: FakeCluster, option: str) -> None:
    run_commands(f"service create {NAME} a.cdn.example b.cdn.example {option} --check tcp://{{}}:443")
    for host, address in (("a.cdn.example", "192.0.2.7"), ("b.cdn.example", "192.0.2.8")):
        report(cluster, host, ns1=address, ns2=address)
        cluster.vote(host if "cname" in option else address, True, fqdn=FQDN)
    (listed,) = run_commands("service list")
    (line,) = (line for line in listed.out.splitlines() if NAME in line)
    assert "1 up" in line
    assert "1 standby" in line


@pytest.mark.parametrize("verb", ["set", "add"])
def test_hints_without_effect_give_a_warning(run_commands: RunCommands, verb: str) -> None:
    _, weighted, plain = run_commands(
        f"service create {NAME} 192.0.2.1 192.0.2.2 --selection weighted --check none",
        f"record {verb} {NAME} HTTPS 1 . ipv4hint=auto",
        f"record {verb} www.example.org HTTPS 1 . ipv4hint=auto",
    )
    assert f"warning: {NAME} HTTPS: its automatic hints are left out" in weighted.err
    assert weighted.code == 0
    assert plain.code == 0
    assert plain.err == ""


def test_pages_of_a_name_without_an_address(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"service create {NAME} {LB} --check tcp://{{}}:443")
    report(cluster, ns1="", ns2="")
    page, form = (text(Api(cluster).get(f"/services/{NAME}{path}").text) for path in ("", "/settings"))
    assert "the host name has no address" in page
    assert "not confirmed" not in page
    assert "A CNAME" in form
    assert "see host names" not in form


def test_one_file_brings_a_class_and_the_addresses_for_it(run_commands: RunCommands, tmp_path: Path) -> None:
    file = tmp_path / "pool.toml"
    file.write_text(
        '[[services]]\nfqdn = "eu.example.org"\nzone = "example.org"\nhealthcheck = "none"\n'
        'endpoints = [{ address = "192.0.2.1", class_addresses = ["lab=10.0.0.1"] }]\n'
        '[[classes]]\nname = "lab"\nnetworks = ["10.0.0.0/8"]\n'
    )
    applied, shown = run_commands(f"apply --config {file} --yes", "service show eu.example.org")
    assert applied.code == 0, applied
    assert "192.0.2.1 for classes: lab=10.0.0.1" in shown.out
