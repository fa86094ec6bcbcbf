"""What commands and pages say about two marked pools below one public name."""

import time
from datetime import date

import pytest

from node.health.fail_open import read_fail_open
from node.state.model.command_types import EndpointKey, SetOverrides
from node.state.model.schedule_types import ReportSchedule
from node.state.schedule import list_plans
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.pages import text
from tests.support.cli.results import RunCommands
from tests.support.state.hosts import alias, pool, unchecked
from tests.support.state.regions import APP, EU, EU_1, EU_2, SERVERS, US, US_1, US_2, at_site

DRAIN = "endpoint drain */site:eu"
PLAN = f"{DRAIN} --start 2099-01-10T02:00+01:00 --for 2h"


@pytest.fixture(autouse=True)
def _regions(cluster: FakeCluster) -> None:
    cluster.do(at_site(pool(EU, EU_1, EU_2, pool=True), "eu"))
    cluster.do(at_site(pool(US, US_1, US_2, pool=True), "us"))
    for server, name in SERVERS.items():
        cluster.vote(server, True, fqdn=from_text(name))
    cluster.do(unchecked(APP, EU, US, mode="active-standby"))
    cluster.do(alias("shop.example.org", APP))


def fail(cluster: FakeCluster, *servers: str) -> None:
    for server in servers:
        cluster.vote(server, False, fqdn=from_text(SERVERS[server]))


def line_with(output: str, words: str) -> str:
    return next(line for line in output.splitlines() if words in line)


def page(cluster: FakeCluster) -> str:
    return text(Api(cluster).get(f"/services/{APP}").text)


# --- a drained pool -------------------------------------------------------------------------------


def test_a_drained_pool_is_not_in_use(run_commands: RunCommands) -> None:
    _, listed, shown = run_commands(DRAIN, "service list", f"service show {APP}")
    assert "● 2 up  ◌ 1 not in use" in line_with(listed.out, APP)
    assert "◌ not in use" in line_with(shown.out, EU)
    assert f"{EU} is not in DNS: the pool has no servers in use" in shown.out


def test_the_page_shows_no_fault_for_a_drained_pool(cluster: FakeCluster) -> None:
    cluster.do(SetOverrides(tuple(EndpointKey(from_text(EU), key) for key in (EU_1, EU_2)), "drain"))
    shown = page(cluster)
    assert "the pool has no servers in use" in shown
    assert "resolved" not in shown.lower()
    assert "No address" not in shown


def test_a_drained_pool_has_one_note(run_commands: RunCommands) -> None:
    _, status = run_commands(DRAIN, "status")
    (note,) = (line for line in status.out.splitlines() if line.startswith(f"#  {EU}"))
    assert f"{EU_1}, {EU_2} are drained" in note
    assert f"endpoint undrain '{EU}/*'" in status.out


def test_the_note_of_a_pool_does_not_end_another_drain(run_commands: RunCommands) -> None:
    *_, status = run_commands(
        f"endpoint create {EU}/192.0.2.9", f"endpoint drain {EU}/192.0.2.9 --for 1h", DRAIN, "status"
    )
    assert f"{EU_1}, {EU_2} are drained" in status.out
    assert f"{EU}/*" not in status.out


def test_an_undrain_does_not_say_that_visitors_get_unchecked_servers(run_commands: RunCommands) -> None:
    _, undrained = run_commands(DRAIN, "endpoint undrain */site:eu")
    assert "undrained: in its pool; visitors get it only after its check has passed" in undrained.out
    assert "clients notice" not in undrained.out
    assert "unchecked" not in undrained.err


def test_an_undrain_warns_if_visitors_do_get_unchecked_servers(run_commands: RunCommands) -> None:
    _, undrained = run_commands("endpoint drain */site:* --allow-empty", "endpoint undrain */site:eu")
    assert "undrained: in DNS" in undrained.out
    assert "published unchecked" in undrained.err


def test_a_wait_for_a_drained_pool_points_to_its_servers(run_commands: RunCommands) -> None:
    _, waited = run_commands(DRAIN, f"wait {EU}")
    assert "give their addresses to qdns wait" in waited.err
    assert "not drained" not in waited.err


@pytest.mark.parametrize("command", [DRAIN, PLAN])
def test_a_drain_of_a_site_warns_of_a_server_without_one(
    cluster: FakeCluster, run_commands: RunCommands, command: str
) -> None:
    plain, _ = run_commands(f"{command} --dry-run", f"endpoint create {EU}/192.0.2.9")
    cluster.vote("192.0.2.9", True, fqdn=from_text(EU))
    (with_canary,) = run_commands(command)
    assert "without a site" not in plain.err
    assert f"endpoint set {EU}/192.0.2.9 --site eu" in with_canary.err


# --- plans ----------------------------------------------------------------------------------------


def test_a_plan_names_its_time_zone(run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    planned, listed = run_commands(PLAN, "schedule list")
    assert "from 2099-01-10 10:00:00 JST until 2099-01-10 12:00:00 JST" in planned.out
    assert "2099-01-10 10:00:00 JST" in listed.out


def test_a_start_needs_a_time_zone(run_commands: RunCommands) -> None:
    naive, invalid = run_commands(f"{DRAIN} --start '2099-01-24 02:00'", f"{DRAIN} --start 2099-13-24")
    assert "add one: 2099-01-24T02:00Z or 2099-01-24T02:00+01:00" in naive.err
    assert "is not a time" in invalid.err


def test_fail_open_is_a_risk_only_if_the_pool_stays_in_use(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    cluster.do(at_site(pool(EU, EU_1, EU_2, pool=True, fail_open=read_fail_open("100%")), "eu"))
    whole, part = run_commands(f"{PLAN} --dry-run", f"endpoint drain {EU}/{EU_1} --dry-run")
    assert "fail-open keeps them" not in whole.err
    assert "fail-open keeps them" in part.err


def test_a_plan_suggests_the_mark(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.do(at_site(pool(EU, EU_1, EU_2), "eu"))
    (planned,) = run_commands(PLAN)
    assert f"service set {EU} --pool" in planned.err


def test_the_status_has_the_main_clause_of_a_refusal(cluster: FakeCluster, run_commands: RunCommands) -> None:
    run_commands(PLAN)
    (plan,) = list_plans(cluster.state)
    clause = f"this would leave {APP} without a healthy endpoint"
    cluster.do(ReportSchedule(plan.terms.id, plan.services, "blocked", f"{clause}: {US_1} is down"))
    status, listed = run_commands("status", "schedule list")
    assert f"cannot begin: {clause}" in status.out
    assert f"{US_1} is down" not in status.out
    assert f"{US_1} is down" in listed.out


# --- failures -------------------------------------------------------------------------------------


def test_the_status_of_a_failover_begins_with_the_visitors(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    fail(cluster, EU_1, EU_2)
    status, listed = run_commands("status", "service list")
    assert status.out.startswith(f"Visitors are served; the pool {EU} is down. ")
    assert f"service show {APP}" in status.out
    assert "(pool down)" in line_with(listed.out, APP)


def test_the_status_of_a_short_pool(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.do(at_site(pool(EU, EU_1, EU_2, pool=True, min_up=2), "eu"))
    fail(cluster, EU_1)
    (status,) = run_commands("status")
    assert status.out.startswith(f"Visitors are served; the pool {EU} is degraded. ")


def test_the_status_of_an_outage_names_the_public_service(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    fail(cluster, *SERVERS)
    (status,) = run_commands("status")
    assert status.out.startswith(f"{APP} is down. ")


def test_an_unrelated_outage_is_not_called_served(cluster: FakeCluster, run_commands: RunCommands) -> None:
    cluster.do(pool("wiki.example.org", "192.0.2.9"))
    cluster.vote("192.0.2.9", False, fqdn=from_text("wiki.example.org"))
    fail(cluster, EU_1, EU_2)
    (status,) = run_commands("status")
    assert status.out.startswith("wiki.example.org is down and ")


def test_a_dead_pool_is_described_once(cluster: FakeCluster, run_commands: RunCommands) -> None:
    fail(cluster, EU_1, EU_2)
    (shown,) = run_commands(f"service show {APP}")
    assert f"  {EU_1}, {EU_2} of {EU} at the site eu are down\n" in shown.out
    assert "is degraded" not in shown.out
    assert "Host names" not in shown.out


def test_a_standby_pool_stands_for_its_servers(run_commands: RunCommands) -> None:
    (shown,) = run_commands(f"service show {APP}")
    assert shown.out.count("is not in DNS") == 1


def test_the_page_of_a_failover(cluster: FakeCluster) -> None:
    fail(cluster, EU_1, EU_2)
    shown = page(cluster)
    assert "but its visitors are served" in shown
    assert "Checked in its pools" in shown
    assert "Resolved" not in shown


# --- uptime ---------------------------------------------------------------------------------------


def test_an_unreadable_day_gets_a_date_as_its_example(run_commands: RunCommands) -> None:
    (result,) = run_commands("service uptime --since 2026-12")
    assert "service uptime --since 2026-11-01" in result.err


def test_30_days_are_the_default(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cli.times.now_s", lambda: cluster.now_ms / 1000)
    default, typed = run_commands("service uptime", "service uptime --since 30d")
    first, _, last = typed.err.split()[-3:]
    assert (date.fromisoformat(last) - date.fromisoformat(first)).days == 29
    assert typed.err == default.err
