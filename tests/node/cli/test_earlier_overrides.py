"""A selector neither ends nor shortens an override, and an undo is the way back."""

import json

import pytest
from msgspec.structs import replace

from node.cli.errors import ExitCode
from node.health.service import Override
from node.zone.name import from_text
from tests.support.api.customers import BLUE, GREEN, add_customers
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

EARLIER = f"www.a.shop/{GREEN}"
DRAIN = f"endpoint drain {EARLIER} --reason damaged"
FAILOVER = "service failover *.shop --to tag:green"
CONFLICTS = pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (DRAIN, "endpoint drain *.shop/tag:green --for 1m"),
        (f"{DRAIN} --for 1h", f"endpoint drain {GREEN} --for 1m"),
        (DRAIN, "endpoint force *.shop/site:ams up"),
        (DRAIN, FAILOVER),
        (DRAIN, f"service failover *.shop --to {GREEN}"),
        (f"endpoint force {EARLIER} up", f"endpoint drain */{GREEN}"),
        (f"endpoint force {EARLIER} up", "endpoint force *.shop/tag:green down"),
        (f"endpoint force {EARLIER} down", "endpoint force *.shop/tag:green down --for 1m"),
        (f"endpoint force {EARLIER} down", FAILOVER),
        (f"endpoint force www.a.shop/{BLUE} up", FAILOVER),
        (f"endpoint force www.a.shop/{BLUE} down", f"{FAILOVER} --for 1m"),
        (f"service failover www.a.shop --to {BLUE}", FAILOVER),
    ],
)


@pytest.fixture(autouse=True)
def _customers(cluster: FakeCluster) -> None:
    add_customers(cluster, "a.shop", "b.shop")


def overrides(cluster: FakeCluster, fqdn: str) -> dict[str, Override]:
    return dict(cluster.state.services[from_text(fqdn)].overrides)


@CONFLICTS
def test_selector_skips_and_lists(
    cluster: FakeCluster, run_commands: RunCommands, earlier: str, later: str
) -> None:
    run_commands(earlier)
    before = overrides(cluster, "www.a.shop")
    preview, result = run_commands(f"{later} --dry-run", later)
    assert overrides(cluster, "www.a.shop") == before
    assert overrides(cluster, "www.b.shop")
    assert "! www.a.shop" in preview.out
    assert "! www.a.shop" in result.out
    assert result.code == ExitCode.DEGRADED


@pytest.mark.parametrize(
    "later", ["endpoint drain www.a.shop/tag:green --for 1m", "service failover *.a.shop --to tag:green"]
)
def test_result_is_partial_if_all_are_skipped(run_commands: RunCommands, later: str) -> None:
    _, preview, result, for_programs = run_commands(DRAIN, f"{later} --dry-run", later, f"{later} -o json")
    assert "drained by local (damaged)" in preview.out
    assert "drained by local (damaged)" in result.out
    assert result.code == ExitCode.DEGRADED
    assert json.loads(for_programs.out)["is_partial"]


def test_other_endpoints_of_the_service_are_drained(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands(DRAIN, "endpoint drain www.a.shop/tag:web --for 1m --allow-empty")
    assert overrides(cluster, "www.a.shop")[BLUE].until_ms
    assert not overrides(cluster, "www.a.shop")[GREEN].until_ms


@pytest.mark.parametrize(
    "later",
    [
        f"endpoint drain {EARLIER} --for 1m",
        f"endpoint force {EARLIER} up",
        f"service failover www.a.shop --to {GREEN}",
    ],
)
def test_named_endpoint_loses_its_override(cluster: FakeCluster, run_commands: RunCommands, later: str) -> None:
    run_commands(DRAIN)
    before = overrides(cluster, "www.a.shop")[GREEN]
    (result,) = run_commands(later)
    assert result.code == 0
    assert overrides(cluster, "www.a.shop").get(GREEN) != before


def test_failover_of_one_service_to_a_tag_ends_no_drain(run_commands: RunCommands) -> None:
    _, result = run_commands(DRAIN, "service failover www.a.shop --to tag:green")
    assert result.code == ExitCode.CONFLICT
    assert f"service failover www.a.shop --to {GREEN}" in result.err


def test_failover_by_selector_replaces_another(cluster: FakeCluster, run_commands: RunCommands) -> None:
    *_, result = run_commands(FAILOVER, FAILOVER, "service failover *.shop --to tag:blue")
    assert result.code == ExitCode.DONE
    assert list(overrides(cluster, "www.a.shop")) == [GREEN]


def test_undo_keeps_the_way_to_the_next_failover_open(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands(FAILOVER, "service failover *.shop --to tag:blue")
    *_, result = run_commands(f"undo {cluster.state.index} --yes", "service failover *.shop --to tag:blue")
    assert result.code == ExitCode.DONE


@pytest.mark.parametrize(
    "earlier",
    [
        [FAILOVER, f"endpoint force www.a.shop/{BLUE} down --reason damaged"],
        [f"endpoint force www.a.shop/{BLUE} down --reason damaged", FAILOVER],
        [f"endpoint force www.a.shop/{BLUE} down --for 1h", FAILOVER],
        ["endpoint force *.shop/tag:blue down", FAILOVER],
        [FAILOVER, "endpoint force *.shop/tag:blue down --reason damaged"],
        [FAILOVER, f"endpoint force {BLUE} down --reason damaged", FAILOVER],
    ],
)
def test_way_back_spares_the_force_of_an_operator(
    cluster: FakeCluster, run_commands: RunCommands, earlier: list[str]
) -> None:
    *_, result = run_commands(*earlier, "service failover *.shop --to tag:blue")
    assert result.code == ExitCode.DEGRADED
    assert list(overrides(cluster, "www.a.shop")) == [BLUE]


def test_format_5_gets_no_new_field(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.state = replace(cluster.state, format=5)
    assert run_commands(FAILOVER)[0].code == ExitCode.DONE


def test_named_service_switches_between_tags(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands("service failover www.a.shop --to tag:green", "service failover www.a.shop --to tag:blue")
    assert list(overrides(cluster, "www.a.shop")) == [GREEN]


@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (DRAIN, f"endpoint drain */{GREEN}"),
        (f"endpoint force {EARLIER} down --reason damaged", "service failover *.shop --to tag:blue"),
    ],
)
def test_same_override_keeps_its_reason(
    cluster: FakeCluster, run_commands: RunCommands, earlier: str, later: str
) -> None:
    _, first, repeated = run_commands(earlier, f"{later} --reason reboot", later)
    assert first.code == 0
    assert repeated.code == 0
    assert overrides(cluster, "www.a.shop")[GREEN].reason == "damaged"
    assert overrides(cluster, "www.b.shop")[GREEN].reason == "reboot"


def test_selector_prolongs_a_drain(cluster: FakeCluster, run_commands: RunCommands) -> None:
    _, result = run_commands(f"{DRAIN} --for 1m", f"endpoint drain */{GREEN} --for 1h")
    assert result.code == 0
    assert overrides(cluster, "www.a.shop")[GREEN].until_ms == cluster.now_ms + 3_600_000


def test_selector_adds_a_force_to_a_drain(cluster: FakeCluster, run_commands: RunCommands) -> None:
    _, result = run_commands(DRAIN, f"endpoint force */{GREEN} down --for 1m")
    assert result.code == 0
    assert overrides(cluster, "www.a.shop")[GREEN].kinds == ("drain", "down")


@pytest.mark.parametrize(
    "later", [f"endpoint drain */{GREEN}", f"endpoint force */{GREEN} down", f"endpoint force {EARLIER} up"]
)
def test_printed_undo_leaves_the_earlier_drain(
    cluster: FakeCluster, run_commands: RunCommands, later: str
) -> None:
    _, result = run_commands(DRAIN, later)
    index = cluster.state.index
    assert result.out.endswith(f" undo {index}\n")
    run_commands(f"undo {index} --yes")
    assert overrides(cluster, "www.a.shop")[GREEN].kinds == ("drain",)
    assert overrides(cluster, "www.b.shop") == {}
