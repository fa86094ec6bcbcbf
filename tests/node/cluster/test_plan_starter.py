"""The leader starts planned drains and maintenances."""

from typing import Any

import pytest

from node.cluster.plan_starter import RETRY_S
from node.cluster.proposer import QUEUE_FULL
from node.state.apply.quotas import zone_usage
from node.state.event_queries import newest_events
from node.state.model.command import named_services
from node.state.model.command_types import ApplySchedule, EndpointKey, SetMaintenance, SetOverrides
from node.zone.name import from_text
from raft.proposal import NotCommitted, Outcome
from tests.support.api.customers import BLUE, GREEN, add_customers
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import NOW_MS, SEED, WWW, Api, FakeCluster
from tests.support.api.schedule import HOUR_S, Leader, list_plans, plan_drain, plan_maintenance

SERVICE = "/v1/services/www.example.org"
ONE = "192.0.2.10"
TWO = "192.0.2.11"
SIX = "2001:db8::12"
START_S = HOUR_S
END_S = 2 * HOUR_S


@pytest.fixture(name="api")
def _api() -> Api:
    cluster = FakeCluster()
    cluster.do(SEED)
    for address in (ONE, TWO, SIX):
        cluster.vote(address, True)
    return Api(cluster)


@pytest.fixture(name="leader")
def _leader(api: Api) -> Leader:
    return Leader(api.cluster)


def drains(api: Api) -> dict[str, Any]:
    return dict(api.cluster.state.services[WWW].overrides)


def event_kinds(api: Api) -> list[str]:
    return [event.kind for event in newest_events(api.cluster.state)]


def problems(api: Api) -> dict[str, Any]:
    return {problem["code"]: problem for problem in api.get("/v1/status").json()["problems"]}


def test_drain_begins_and_ends_in_the_name_of_its_author(api: Api, leader: Leader) -> None:
    plan_drain(api, f"*/{ONE}", headers={"Qdns-Reason": "power work"})
    leader.run_at(START_S - 1)
    assert not drains(api)

    leader.run_at(START_S)
    assert (drains(api)[ONE].author, drains(api)[ONE].reason) == ("local", "power work")
    assert list_plans(api) == []
    newest = api.get("/v1/audit").json()["items"][0]
    assert newest["request"]["text"] == "The drain that local planned began in www.example.org"

    leader.run_at(END_S)
    assert not drains(api)


def test_drain_of_a_site_includes_later_servers(api: Api, leader: Leader) -> None:
    api.put(f"{SERVICE}/endpoints/{ONE}", json={"site": "eu"})
    plan_drain(api, "*/site:eu")
    api.put(f"{SERVICE}/endpoints/192.0.2.20", json={"site": "eu"})
    leader.run_at(START_S)
    api.put(f"{SERVICE}/endpoints/192.0.2.21", json={"site": "eu"})
    assert set(drains(api)) == {ONE, "192.0.2.20", "192.0.2.21"}


def test_drain_leaves_out_later_services(api: Api, leader: Leader) -> None:
    add_customers(api.cluster, "a.shop")
    plan_drain(api, BLUE)
    add_customers(api.cluster, "b.shop")
    leader.run_at(START_S)
    assert api.get("/v1/services/www.a.shop").json()["published"] == [GREEN]
    assert api.get("/v1/services/www.b.shop").json()["published"] == [BLUE]


def test_refused_drain_waits_and_is_reported(api: Api, leader: Leader) -> None:
    add_customers(api.cluster, "a.shop")
    plan_drain(api, ONE, BLUE)
    api.cluster.vote(TWO, False)
    leader.run_at(START_S)
    assert not drains(api)
    assert api.get("/v1/services/www.a.shop").json()["published"] == [BLUE]
    assert "www.example.org" in list_plans(api)[0]["blocked"]
    assert problems(api)["schedule_blocked"]["severity"] == "warning"

    api.cluster.vote(TWO, True)
    entries = len(api.cluster.entries)
    leader.run_at(START_S + RETRY_S - 1)
    assert len(api.cluster.entries) == entries
    leader.run_at(START_S + RETRY_S)
    assert set(drains(api)) == {ONE}
    assert "schedule_blocked" not in problems(api)


def test_warning_about_a_plan_of_one_service_has_that_subject(api: Api, leader: Leader) -> None:
    """The subject decides whether a receiver with the filter ``services`` gets it."""
    plan_drain(api, "www.example.org/*")
    leader.run_at(START_S)
    assert problems(api)["schedule_blocked"]["subject"] == "www.example.org"


def test_warning_about_many_services_is_for_none_of_them(api: Api, leader: Leader) -> None:
    add_customers(api.cluster, "a.shop", "b.shop")
    plan_drain(api, BLUE, GREEN)
    leader.run_at(START_S)
    assert problems(api)["schedule_blocked"]["subject"] == list_plans(api)[0]["id"]


def test_drain_begins_in_a_zone_whose_quota_is_full(api: Api, leader: Leader) -> None:
    add_customers(api.cluster, "a.shop")
    api.put("/v1/services/www.a.shop/endpoints/198.51.100.21", json={"priority": 2}).raise_for_status()
    records = zone_usage(api.cluster.state, from_text("a.shop"))["records"]
    api.put("/v1/quotas/zones/a.shop", json={"records": records}).raise_for_status()
    plan_drain(api, BLUE)
    leader.run_at(START_S)
    assert api.get("/v1/services/www.a.shop").json()["published"] == [GREEN, "198.51.100.21"]


def test_drain_begins_however_many_signed_names_it_changes(
    api: Api, leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    zones = ("a.shop", "b.shop", "c.shop")
    add_customers(api.cluster, *zones)
    for zone in zones:
        sign(api.cluster, from_text(zone))
    monkeypatch.setattr("node.state.draft.CHANGED_NAMES_MAX", 2)
    assert "Qdns-Warning" not in plan_drain(api, BLUE).headers
    leader.run_at(START_S)
    assert api.get("/v1/services/www.c.shop").json()["published"] == [GREEN]


def test_retries_leave_no_events(api: Api, leader: Leader) -> None:
    plan_drain(api, "www.example.org/*")
    before = event_kinds(api)
    for attempt in range(3):
        leader.run_at(START_S + attempt * RETRY_S)
    assert event_kinds(api) == before


def test_allow_empty_is_kept_until_the_start(api: Api, leader: Leader) -> None:
    plan_drain(api, "www.example.org/*", params={"allow_empty": "true"})
    leader.run_at(START_S)
    assert len(drains(api)) == 3


def test_blocked_plan_stops_no_other(api: Api, leader: Leader) -> None:
    plan_drain(api, "www.example.org/*", after_s=START_S - 1)
    plan_drain(api, ONE)
    leader.run_at(START_S)
    assert set(drains(api)) == {ONE}


def test_internal_error_stops_no_timer(api: Api, leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    plan_drain(api, ONE)
    api.put(f"{SERVICE}/endpoints/{SIX}/drain", json={"for_s": 60})
    monkeypatch.setattr("node.cluster.plan_starter.find_steps", None)
    leader.run_at(START_S)
    assert not drains(api)
    assert "internal error" in list_plans(api)[0]["blocked"]


def test_forced_up_endpoint_blocks_the_drain(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    api.put(f"{SERVICE}/endpoints/{ONE}/force", json={"verdict": "up"})
    leader.run_at(START_S)
    assert drains(api)[ONE].kind == "up"
    assert f"www.example.org/{ONE} is forced up" in list_plans(api)[0]["blocked"]


def test_drain_without_a_match_is_blocked(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    api.call("DELETE", f"{SERVICE}/endpoints/{ONE}")
    leader.run_at(START_S)
    assert list_plans(api)[0]["blocked"] == "no endpoint matches"


@pytest.mark.parametrize(("for_s", "end_s"), [(None, None), (3 * HOUR_S, 3 * HOUR_S), (START_S + 60, END_S)])
def test_running_drain_is_never_shortened(
    api: Api, leader: Leader, for_s: int | None, end_s: int | None
) -> None:
    plan_drain(api, f"www.example.org/{ONE}")
    api.put(f"{SERVICE}/endpoints/{ONE}/drain", json={"for_s": for_s})
    leader.run_at(START_S)
    assert drains(api)[ONE].until_ms == (NOW_MS + 1000 * end_s if end_s else 0)
    assert list_plans(api) == []


@pytest.mark.parametrize(("for_s", "end_s"), [(3 * HOUR_S, 3 * HOUR_S), (START_S + 60, END_S)])
def test_running_maintenance_is_never_shortened(api: Api, leader: Leader, for_s: int, end_s: int) -> None:
    plan_maintenance(api)
    api.put(f"{SERVICE}/maintenance", json={"for_s": for_s})
    leader.run_at(START_S)
    assert api.cluster.state.services[WWW].maintenance.until_ms == NOW_MS + 1000 * end_s
    assert list_plans(api) == []


def test_drain_just_before_the_start_is_not_shortened(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    api.cluster.before = lambda: api.cluster.do(SetOverrides((EndpointKey(WWW, ONE),), "drain"))
    leader.run_at(START_S)
    leader.run_at(START_S + 1)
    assert drains(api)[ONE].until_ms == 0
    assert list_plans(api) == []


def test_maintenance_just_before_the_start_is_not_shortened(api: Api, leader: Leader) -> None:
    plan_maintenance(api)
    api.cluster.before = lambda: api.cluster.do(SetMaintenance(WWW, True))
    leader.run_at(START_S)
    assert api.cluster.state.services[WWW].maintenance.until_ms == 0


def test_plan_that_is_cancelled_just_before_the_start_does_not_begin(api: Api, leader: Leader) -> None:
    plan_maintenance(api)
    api.cluster.before = lambda: api.cluster.do(SetMaintenance(WWW, False))
    leader.run_at(START_S)
    assert api.cluster.state.services[WWW].maintenance is None


def test_server_stays_out_between_two_drains_in_a_row(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    plan_drain(api, ONE, after_s=END_S)
    leader.run_at(START_S)
    leader.run_at(END_S)
    assert "endpoint.override_cleared" not in event_kinds(api)
    assert drains(api)[ONE].until_ms == NOW_MS + 3000 * HOUR_S


def test_maintenances_in_a_row_have_no_gap_if_the_starts_need_several_rounds(
    api: Api, leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_customers(api.cluster, "a.shop")
    for fqdn in ("www.example.org", "www.a.shop"):
        api.put(f"/v1/services/{fqdn}/maintenance", json={"for_s": START_S})
        plan_maintenance(api, fqdn)
    propose = leader.propose

    async def propose_slowly(command: Any, **how: Any) -> Outcome:
        api.cluster.now_ms += 2_000
        return await propose(command, **how)

    monkeypatch.setattr(leader, "propose", propose_slowly)
    leader.run_at(START_S)
    assert len(list_plans(api)) == 1
    leader.run_at(START_S + 5)
    assert list_plans(api) == []
    assert "maintenance.ended" not in event_kinds(api)


def test_drains_in_a_row_have_no_gap_if_an_operator_acts_at_the_start(api: Api, leader: Leader) -> None:
    api.put(f"{SERVICE}/endpoints/{ONE}/drain", json={"for_s": START_S})
    plan_drain(api, ONE)
    api.cluster.before = lambda: api.cluster.do(SetOverrides((EndpointKey(WWW, SIX),), "drain"))
    leader.run_at(START_S)
    assert len(list_plans(api)) == 1
    leader.run_at(START_S + 1)
    assert "endpoint.override_cleared" not in event_kinds(api)
    assert drains(api)[ONE].until_ms == NOW_MS + 1000 * END_S


def test_no_entry_ends_a_drain_before_the_next_has_begun(api: Api) -> None:
    """The leader also proposes this command for other work, such as stale publishers."""
    api.put(f"{SERVICE}/endpoints/{ONE}/drain", json={"for_s": START_S})
    plan_drain(api, ONE)
    api.cluster.do(ApplySchedule(NOW_MS + 1000 * START_S))
    assert ONE in drains(api)


def test_blocked_plan_holds_up_no_timer(api: Api, leader: Leader) -> None:
    api.put(f"{SERVICE}/endpoints/{ONE}/drain", json={"for_s": START_S})
    plan_drain(api, TWO)
    leader.run_at(START_S)
    assert list_plans(api)[0]["blocked"]
    assert not drains(api)


@pytest.fixture(name="stuck_plans")
def _stuck_plans(api: Api, leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two early plans of a customer, whose starts each wait in vain for longer than a round."""
    add_customers(api.cluster, "a.shop", "b.shop")
    for fqdn in ("www.a.shop", "www.b.shop"):
        plan_maintenance(api, fqdn, after_s=START_S - 1)
    propose = leader.propose

    async def propose_in_vain(command: Any, **how: Any) -> Outcome:
        if named_services(command) <= {WWW}:
            return await propose(command, **how)
        api.cluster.now_ms += 2_000
        return QUEUE_FULL

    monkeypatch.setattr(leader, "propose", propose_in_vain)


@pytest.mark.usefixtures("stuck_plans")
def test_stuck_plans_hold_up_no_timer_of_another_service(api: Api, leader: Leader) -> None:
    api.put(f"{SERVICE}/endpoints/{ONE}/drain", json={"for_s": START_S})
    leader.run_at(START_S)
    assert not drains(api)


@pytest.mark.usefixtures("stuck_plans")
def test_stuck_plans_take_turns_with_the_others(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    for turn in range(3):
        leader.run_at(START_S + 3 * turn)
    assert ONE in drains(api)


def test_each_of_several_maintenances_takes_place(api: Api, leader: Leader) -> None:
    plan_maintenance(api, after_s=5 * HOUR_S)
    plan_maintenance(api)
    seen = []
    for hour in range(7):
        leader.run_at(hour * HOUR_S)
        seen.append(api.cluster.state.services[WWW].is_in_maintenance)
    assert seen == [False, True, False, False, False, True, False]


def test_next_leader_starts_late_and_keeps_the_end(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    api.cluster.refusal = NotCommitted("no-leader", "there is no leader")
    leader.run_at(START_S)
    api.cluster.refusal = None
    assert list_plans(api)[0]["blocked"] == ""

    Leader(api.cluster).run_at(END_S - 60)
    assert drains(api)[ONE].until_ms == NOW_MS + 1000 * END_S


def test_missed_plan_changes_nothing_and_is_reported(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    plan_maintenance(api)
    leader.run_at(END_S)
    assert event_kinds(api)[:3] == ["schedule.missed", "schedule.missed", "maintenance.scheduled"]
    assert list_plans(api) == []


@pytest.mark.parametrize("after_s", [START_S, END_S])
def test_plans_wait_for_an_agreed_time(api: Api, leader: Leader, after_s: int) -> None:
    plan_drain(api, ONE)
    leader.is_time_agreed = False
    leader.run_at(after_s)
    assert len(list_plans(api)) == 1


def test_undo_of_the_start_ends_the_drain_for_good(api: Api, leader: Leader) -> None:
    plan_drain(api, ONE)
    leader.run_at(START_S)
    api.call("POST", f"/v1/audit/{api.cluster.state.index}/undo", json={}).raise_for_status()
    leader.run_at(START_S + 60)
    assert not drains(api)


def test_undo_of_a_plan_that_has_begun_says_so(api: Api, leader: Leader) -> None:
    index = plan_drain(api, ONE).json()["index"]
    leader.run_at(START_S)
    assert "it has begun" in api.call("POST", f"/v1/audit/{index}/undo", json={}).json()["detail"]


def test_maintenance_that_an_earlier_format_has_stored_begins(api: Api, leader: Leader) -> None:
    api.cluster.do(SetMaintenance(WWW, True, NOW_MS + 1000 * START_S, NOW_MS + 1000 * END_S))
    plan_maintenance(api, after_s=5 * HOUR_S)
    leader.run_at(START_S)
    assert api.cluster.state.services[WWW].is_in_maintenance
    assert len(list_plans(api)) == 1
