"""The addresses of a host name in commands, problems, metrics and pages."""

import json

import pytest

from node.probe.history import History
from node.state.model.command_types import WithdrawnVote, WithdrawVotes
from node.state.publishers import published_addresses
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.cli.results import RunCommands

NAME = "api.example.org"
FRA = "in.fra.example.org"
NYC = "in.nyc.example.org"
FQDN = from_text(NAME)
PAGE = f"/services/{NAME}"
ONE = "203.0.113.1"
TWO = "203.0.113.2"
THREE = "203.0.113.3"
FAR = "198.51.100.1"


@pytest.fixture(autouse=True)
def _service(run_commands: RunCommands, cluster: FakeCluster) -> None:
    """Of the three addresses at fra, the last one is down."""
    results = run_commands(
        f"record set {FRA} A {ONE} {TWO} {THREE}",
        f"record set {NYC} A {FAR}",
        f"service create {NAME} {FRA} {NYC} --check tcp://{{}}:443",
        f"endpoint set {NAME}/{FRA} --site fra",
    )
    assert not any(result.code for result in results), results
    for address in (ONE, TWO, FAR, THREE):
        cluster.vote(address, address != THREE, fqdn=FQDN)


def answer(cluster: FakeCluster, name: str = NAME) -> set[str]:
    return set(published_addresses(cluster.state.services[from_text(name)]))


def overridden(cluster: FakeCluster, name: str = NAME) -> set[str]:
    return set(dict(cluster.state.services[from_text(name)].overrides))


def problems(cluster: FakeCluster) -> list[str]:
    rows = Api(cluster).get("/v1/status").json()["problems"]
    return [row["text"] for row in rows if NAME in row["text"]]


def line_of(output: str, word: str) -> list[str]:
    return next(line.split() for line in output.splitlines() if word in line.split())


def test_commands_show_each_address(run_commands: RunCommands) -> None:
    shown, listed, endpoints, of_host, of_address, as_json = run_commands(
        f"service show {NAME}",
        "service list",
        f"endpoint list {NAME}",
        f"endpoint show {NAME}/{FRA}",
        f"endpoint show {NAME}/{THREE}",
        f"endpoint list {NAME} --json",
    )
    assert line_of(shown.out, FRA) == [FRA, "yes", "●", "up"]
    assert line_of(shown.out, THREE)[:4] == [THREE, "no", "✕", "down"]
    assert "3 up ✕ 1 down" in " ".join(line_of(listed.out, NAME))
    assert "3 of 4" in " ".join(line_of(listed.out, NAME))
    assert line_of(endpoints.out, THREE)[-1] == FRA
    assert TWO in of_host.out
    assert FAR not in of_host.out
    assert THREE in of_address.out
    assert TWO not in of_address.out
    assert line_of(of_address.out, "fra") == ["site", "fra"]
    assert [row["host"] for row in json.loads(as_json.out)] == ["", FRA, FRA, FRA, "", NYC]


def test_status_names_an_address_or_its_dead_host_name(run_commands: RunCommands, cluster: FakeCluster) -> None:
    assert [problem.partition(":")[0] for problem in problems(cluster)] == [
        f"{NAME} {THREE} of {FRA} is withdrawn"
    ]
    run_commands(f"service set {NAME} --fail-open 0")
    for address in (ONE, TWO):
        cluster.vote(address, False, fqdn=FQDN)
    assert problems(cluster) == [f"{NAME} {FRA} is withdrawn: all its addresses are down"]


def test_explain_events_and_metrics_name_the_host(run_commands: RunCommands, cluster: FakeCluster) -> None:
    short, of_host, of_address, events = run_commands(
        f"explain {NAME}", f"explain {NAME}/{FRA} -v", f"explain {THREE}", f"event list --service {NAME} --json"
    )
    assert f"{THREE} of {FRA} is not published: it is down" in short.out
    assert "verdict up: 2 of 3 addresses up" in of_host.out
    assert THREE in of_host.out
    assert f"{FAR} of" not in of_host.out
    assert "no vote" not in of_host.out.partition(f"{ONE} of")[0]
    assert "is not published" in of_address.out
    assert "is published" not in of_address.out
    assert f"an address of {FRA}" in events.out
    metrics = Api(cluster).get("/metrics").text
    assert f'qdns_endpoint_published{{address="{THREE}",service="{NAME}"}} 0' in metrics
    assert f'qdns_endpoint_host{{address="{THREE}",host="{FRA}",service="{NAME}"}} 1' in metrics


@pytest.mark.parametrize("pattern", [f"{NAME}/{ONE}", f"*/{ONE}", ONE, f"*/{ONE}/32"])
def test_one_address_is_drained(run_commands: RunCommands, cluster: FakeCluster, pattern: str) -> None:
    (drained,) = run_commands(f"endpoint drain {pattern}")
    assert drained.code == 0
    assert overridden(cluster) == {ONE}
    assert answer(cluster) == {TWO, FAR}
    run_commands(f"endpoint undrain {pattern}")
    cluster.vote(ONE, True, fqdn=FQDN)
    assert answer(cluster) == {ONE, TWO, FAR}


@pytest.mark.parametrize("pattern", [FRA, "site:fra", "*fra*"])
def test_host_name_is_drained_as_a_whole(run_commands: RunCommands, cluster: FakeCluster, pattern: str) -> None:
    _, undrained = run_commands(f"endpoint drain {NAME}/{pattern}", f"endpoint undrain {NAME}/{ONE}")
    assert overridden(cluster) == {FRA}
    assert answer(cluster) == {FAR}
    assert f"{ONE} stays drained, as its host name {FRA} is" in undrained.err
    assert len(problems(cluster)) == 1


def test_server_is_drained_in_its_pool_and_not_in_the_services_above(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    outer = "shop.example.org"
    run_commands(f"service create {outer} {NAME} --check none", f"endpoint drain */{ONE}")
    assert overridden(cluster, outer) == set()
    assert answer(cluster, outer) == {TWO, FAR}
    run_commands(f"endpoint undrain {NAME}/{ONE}")
    cluster.vote(ONE, True, fqdn=FQDN)
    assert ONE in answer(cluster, outer)


def test_drained_address_is_listed_after_it_has_left(run_commands: RunCommands, cluster: FakeCluster) -> None:
    *_, shown, explained = run_commands(
        f"endpoint drain {NAME}/{ONE}",
        f"record set {FRA} A {TWO}",
        f"service show {NAME}",
        f"explain {NAME} -v",
    )
    assert all("its host name no longer has it" in result.out for result in (shown, explained))
    assert "the host name no longer has this address" in text(Api(cluster).get(PAGE).text)
    run_commands(f"endpoint undrain {NAME}/{ONE}")
    assert ONE not in dict(cluster.state.services[FQDN].endpoints)


def test_failover_to_an_address_and_to_its_host_name(run_commands: RunCommands, cluster: FakeCluster) -> None:
    for target, expected in ((FAR, {FAR}), (ONE, {ONE}), (FRA, {ONE, TWO})):
        (result,) = run_commands(f"service failover {NAME} --to {target}")
        assert result.code == 0, result
        assert answer(cluster) == expected, result
    run_commands(f"service failover {NAME} --auto")
    cluster.vote(FAR, True, fqdn=FQDN)
    assert overridden(cluster) == set()
    assert answer(cluster) == {ONE, TWO, FAR}


def test_failover_to_an_address_does_not_undrain_its_host_name(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    _, refused = run_commands(f"endpoint drain {NAME}/{FRA}", f"service failover {NAME} --to {ONE}")
    assert refused.code == 7
    assert overridden(cluster) == {FRA}
    assert answer(cluster) == {FAR}
    assert f"endpoint undrain {NAME}/{FRA}" in refused.err


@pytest.mark.parametrize("command", [f"delete {NAME}/{ONE}", f"set {NAME}/{ONE} --site ams"])
def test_address_has_no_definition_to_change(run_commands: RunCommands, command: str) -> None:
    (refused,) = run_commands(f"endpoint {command}")
    assert refused.code
    assert f"an address of {FRA}" in refused.err


def test_pages_show_and_drain_an_address(cluster: FakeCluster) -> None:
    api = Api(cluster)
    overview = text(api.get(PAGE).text)
    assert "3 of 4 up" in overview
    assert "2 of 3 addresses up" in overview
    assert "not confirmed" not in overview
    assert f"{THREE} of {FRA} is down" in text(api.get("/").text)
    assert NAME in text(api.get(f"/services?q={THREE}").text)
    assert f"{THREE} of {FRA}" in text(api.get(f"{PAGE}/history").text)
    assert "Addresses" in text(api.get(f"{PAGE}/endpoints/{FRA}").text)
    of_address = text(api.get(f"{PAGE}/endpoints/{ONE}").text)
    assert f"has the settings of {FRA}" in of_address
    assert "Remove endpoint" not in of_address
    assert send(api, PAGE, action="drain", endpoint=ONE).status_code == 303
    assert answer(cluster) == {TWO, FAR}


def test_history_of_an_address_ends_with_it(run_commands: RunCommands, cluster: FakeCluster) -> None:
    history = History(lambda: 1_700_000_000.0)
    history.observe(cluster.state)
    for address in (ONE, TWO):
        history.add(FQDN, address, up=True, latency_ms=3)
    run_commands(f"record set {FRA} A {TWO}")
    history.observe(cluster.state)
    assert [any(history.cells(FQDN, address, "1h")) for address in (ONE, TWO)] == [False, True]


def test_find_says_whether_the_address_itself_is_in_dns(run_commands: RunCommands) -> None:
    (found,) = run_commands(f"find {THREE}")
    assert f"an address of {FRA}, not in DNS, down" in found.out


def test_addresses_beyond_the_limit_are_a_problem(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"record set {FRA} A {' '.join(f'203.0.113.{number}' for number in range(256))}")
    assert sum("1 address of its host names" in problem for problem in problems(cluster)) == 1


def test_new_address_that_no_node_checks_is_a_problem_with_the_reason(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    cluster.now_ms += 60_000
    before = problems(cluster)
    run_commands(f"record add {FRA} A 10.0.0.1")
    assert problems(cluster) == before
    cluster.do(WithdrawVotes("ns1", (WithdrawnVote(FQDN, "10.0.0.1", "it is forbidden"),)))
    cluster.now_ms += 60_000
    expected = (
        f"{NAME}: no majority yet for 10.0.0.1; "
        "until then, such endpoints stay out of DNS (ns1: it is forbidden)"
    )
    assert problems(cluster) == [*before, expected]


def test_fallback_can_be_cleared(run_commands: RunCommands, cluster: FakeCluster) -> None:
    results = run_commands(f"service set {NAME} --fallback 192.0.2.9", f"service set {NAME} --fallback=")
    service = cluster.state.services[FQDN].service
    assert [result.code for result in results] == [0, 0]
    assert service.when_down == "auto"
    assert service.fallback == ()


@pytest.mark.parametrize(
    ("failback", "has_crashed", "is_told"),
    [("manual", True, True), ("manual", False, False), ("auto", True, False)],
)
@pytest.mark.parametrize("endpoint", [NYC, FAR])
def test_undrain_says_that_a_crashed_server_waits(
    run_commands: RunCommands,
    cluster: FakeCluster,
    endpoint: str,
    failback: str,
    has_crashed: bool,
    is_told: bool,
) -> None:
    run_commands(f"service set {NAME} --failback {failback}")
    cluster.vote(FAR, not has_crashed, fqdn=FQDN)
    _, undrained = run_commands(f"endpoint drain {NAME}/{endpoint}", f"endpoint undrain {NAME}/{endpoint}")
    assert (f"run: qdns endpoint failback {NAME}/{endpoint}" in undrained.err) == is_told

    cluster.vote(FAR, True, fqdn=FQDN)
    assert (FAR not in answer(cluster)) == is_told


def test_fallback_is_not_counted_as_an_endpoint(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(f"service set {NAME} --fallback 192.0.2.99")
    for address in (ONE, TWO, FAR):
        cluster.vote(address, False, fqdn=FQDN)
    assert answer(cluster) == {"192.0.2.99"}

    listed, maintenance = run_commands("service list", f"service maintenance {NAME} on")
    assert "0 of 4" in listed.out
    assert "0 of 4 in DNS" in maintenance.out
