"""Selectors in the commands for endpoints and services, against a real API."""

import pytest

from node.cli.errors import ExitCode
from node.state.schedule import with_next_maintenance
from node.zone.name import format_name, from_text
from tests.support.api.customers import BLUE, GREEN, add_customers, blue_green
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

SERVICES = ("www.a.shop", "www.b.shop", "www.c.blog")


@pytest.fixture(autouse=True)
def _customers(cluster: FakeCluster) -> None:
    add_customers(cluster, "a.shop", "b.shop", "c.blog")


def published(cluster: FakeCluster) -> list[str]:
    return [" ".join(cluster.state.services[from_text(fqdn)].published) for fqdn in SERVICES]


def in_maintenance(cluster: FakeCluster) -> set[str]:
    """Return the services with a running or planned maintenance."""
    state = cluster.state
    return {
        format_name(fqdn) for fqdn, stored in state.services.items() if with_next_maintenance(state, stored)
    }


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ("*/tag:blue", [f"{fqdn}/{BLUE}" for fqdn in SERVICES]),
        ("*.shop/site:ams", [f"www.a.shop/{GREEN}", f"www.b.shop/{GREEN}"]),
        ("*.blog", [f"www.c.blog/{BLUE}", f"www.c.blog/{GREEN}"]),
        (GREEN, [f"{fqdn}/{GREEN}" for fqdn in SERVICES]),
    ],
)
def test_list(run_commands: RunCommands, selector: str, expected: list[str]) -> None:
    (listed,) = run_commands(f"endpoint list {selector} -o name")
    assert sorted(listed.out.split()) == sorted(expected)


def test_wide_list_has_sites_and_tags(run_commands: RunCommands) -> None:
    (listed,) = run_commands("endpoint list www.a.shop/tag:blue -o wide")
    assert " SITE " in listed.out
    assert " fra " in listed.out
    assert " blue,web " in listed.out


def test_switch_from_blue_to_green_and_back(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index + 1
    (switched,) = run_commands("endpoint set *.shop/tag:blue --priority 3")
    assert switched.out.startswith(f"  www.a.shop/{BLUE}\n  www.b.shop/{BLUE}\n2 endpoints changed\n")
    assert switched.out.endswith(f" undo {index}\n")
    assert published(cluster) == [GREEN, GREEN, BLUE]
    blue = cluster.state.services[from_text("www.a.shop")].service.endpoints[0]
    assert (blue.site, blue.tags) == ("fra", ("blue", "web"))
    run_commands(f"undo {index} -y")
    assert published(cluster) == [BLUE] * 3


def test_set_several_endpoints_of_one_service(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands("endpoint set www.a.shop/tag:web --site lhr")
    endpoints = cluster.state.services[from_text("www.a.shop")].service.endpoints
    assert [(endpoint.site, endpoint.priority) for endpoint in endpoints] == [("lhr", 1), ("lhr", 2)]


def test_one_refusal_stops_all(run_commands: RunCommands, cluster: FakeCluster) -> None:
    services = cluster.state.services
    (refused,) = run_commands("endpoint delete */tag:blue www.b.shop/tag:green -y")
    assert refused.code == ExitCode.CONFLICT
    assert cluster.state.services is services


def test_delete(run_commands: RunCommands, cluster: FakeCluster) -> None:
    (deleted,) = run_commands(f"endpoint delete {BLUE} -y")
    assert "3 endpoints removed" in deleted.out
    assert published(cluster) == [GREEN] * 3


def test_failover_lists_services_without_the_target(run_commands: RunCommands, cluster: FakeCluster) -> None:
    index = cluster.state.index + 1
    (result,) = run_commands("service failover * --to tag:green")
    assert "! www.example.org   skipped: it has no endpoint tag:green" in result.out
    assert "3 services failed over to tag:green; 1 skipped" in result.out
    assert result.out.endswith(f" undo {index}\n")
    assert published(cluster) == [GREEN] * 3
    run_commands("service failover *.shop/tag:blue --auto -y")
    assert published(cluster) == [BLUE, BLUE, GREEN]


@pytest.mark.parametrize("services", ["*", "www.a.shop www.b.shop"])
def test_end_of_many_failovers_asks_first(
    run_commands: RunCommands, cluster: FakeCluster, services: str
) -> None:
    *_, refused = run_commands(
        "service failover www.a.shop --to tag:green",
        f"endpoint force www.b.shop/{BLUE} down",
        f"service failover {services} --auto",
    )
    assert f"www.b.shop/{BLUE}" in refused.out
    assert "confirmation needs a terminal" in refused.err
    assert published(cluster) == [GREEN, GREEN, BLUE]


def test_end_of_no_failover_does_not_ask(run_commands: RunCommands) -> None:
    (result,) = run_commands("service failover * --auto")
    assert result.out == "no changes\n"


@pytest.mark.parametrize("words", ["www.a.shop www.example.org --to tag:green", "* --to tag:gren"])
def test_failover_needs_its_target(run_commands: RunCommands, cluster: FakeCluster, words: str) -> None:
    (refused,) = run_commands(f"service failover {words}")
    assert refused.code == ExitCode.NOT_FOUND
    assert published(cluster) == [BLUE] * 3


def test_maintenance(run_commands: RunCommands, cluster: FakeCluster) -> None:
    (started,) = run_commands("service maintenance */site:fra on --for 10m")
    assert "3 services in maintenance for 10 minutes" in started.out
    assert in_maintenance(cluster) == set(SERVICES)
    run_commands("service maintenance www.a.shop *.blog off")
    assert in_maintenance(cluster) == {"www.b.shop"}


def test_end_of_a_maintenance_keeps_the_plan_of_another(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    run_commands(
        "service maintenance *.shop on", "service maintenance *.blog on --start 2h", "service maintenance * off"
    )
    assert in_maintenance(cluster) == {"www.c.blog"}
    run_commands("service maintenance * off")
    assert in_maintenance(cluster) == set()


LINES = [
    "endpoint drain {}/tag:blue",
    "endpoint set {}/tag:blue --priority 3",
    f"endpoint set {{}}/{BLUE} --priority 3",
    f"endpoint delete {{}}/{BLUE} -y",
    "service failover {} --to tag:green",
    "service failover {}/tag:blue --to tag:green",
    "service maintenance {} on",
]


@pytest.mark.parametrize("line", LINES)
def test_exact_name_wins_over_the_pattern(run_commands: RunCommands, cluster: FakeCluster, line: str) -> None:
    cluster.do(blue_green("*.a.shop", "a.shop"))
    before = cluster.state.services
    run_commands(line.format("*.a.shop"))
    changed = [fqdn for fqdn, stored in cluster.state.services.items() if stored != before[fqdn]]
    assert changed == [from_text("*.a.shop")]


def test_list_of_an_exact_name(run_commands: RunCommands, cluster: FakeCluster) -> None:
    cluster.do(blue_green("*.a.shop", "a.shop"))
    (listed,) = run_commands("endpoint list *.a.shop -o name")
    assert listed.out.split() == [f"*.a.shop/{BLUE}", f"*.a.shop/{GREEN}"]


@pytest.mark.parametrize("line", [*LINES, "endpoint list {}", "endpoint list {}/tag:blue"])
def test_pattern_without_a_match_is_an_error(run_commands: RunCommands, line: str) -> None:
    (refused,) = run_commands(line.format("*.shpo"))
    assert refused.code == ExitCode.NOT_FOUND
    assert "matches *.shpo" in refused.err


def test_address_of_a_host_name_is_skipped(run_commands: RunCommands) -> None:
    _, listed, only, changed = run_commands(
        "service create shop.a.shop www.a.shop --check none",
        "endpoint list shop.a.shop/www.* -o name",
        "endpoint set shop.a.shop/198.* --site lhr",
        f"endpoint set */{BLUE} --site lhr",
    )
    assert sorted(listed.out.split()) == [f"shop.a.shop/{BLUE}", "shop.a.shop/www.a.shop"]
    assert "no match is an endpoint of its own" in only.err
    assert f"! shop.a.shop/{BLUE}   skipped: it is an address of www.a.shop" in changed.out
    assert "3 endpoints changed; 1 skipped" in changed.out


@pytest.mark.parametrize("place", ["*.shop/tag:blue", f"www.a.shop/{BLUE}"])
def test_set_shows_the_tags_that_it_removes(run_commands: RunCommands, place: str) -> None:
    (result,) = run_commands(f"endpoint set {place} --tag blue --tag rack7")
    assert f"www.a.shop/{BLUE} " in result.out
    assert "tags removed: web" in result.out


def test_mode_and_back_keeps_the_primary(run_commands: RunCommands, cluster: FakeCluster) -> None:
    *_, changed, _ = run_commands(
        "endpoint set www.a.shop/tag:blue --priority 3",
        "service set www.a.shop --mode active-active",
        "service set www.a.shop --mode active-standby",
    )
    assert changed.err == ""
    assert published(cluster) == [GREEN, BLUE, BLUE]


def test_change_of_the_mode_warns_of_shared_priorities(run_commands: RunCommands) -> None:
    _, changed = run_commands(
        "endpoint create www.a.shop/2001:db8::1 --priority 1", "service set www.a.shop --mode active-active"
    )
    assert "endpoints that shared one would each get their own" in changed.err
