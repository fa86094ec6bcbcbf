"""Planning, listing and cancelling drains and maintenances. ``test_plan_starter`` has their start."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.state.model.command import BatchCommand, DeleteService, PutService
from node.state.model.command_types import SetMaintenance
from node.state.schedule import HIDDEN_REFUSAL
from node.state.state import ZoneView
from node.state.zone_view import update_view
from node.zone.name import from_text
from tests.support.api import tokens
from tests.support.api.authentication import bearer, with_token
from tests.support.api.customers import BLUE, GREEN, add_customers, blue_green
from tests.support.api.fake_cluster import NOW_MS, WWW, Api, FakeCluster
from tests.support.api.schedule import HOUR_S, Leader, list_plans, period, plan_drain, plan_maintenance
from tests.support.state.hosts import unchecked
from tests.support.state.regions import APP, TwoRegions

SERVICE = "/v1/services/www.example.org"
ONE = "192.0.2.10"
ADMIN = tokens.bearer(tokens.ADMIN)
CUSTOMER = tokens.bearer(tokens.SECRET)


def undo(api: Api, index: int) -> Any:
    return api.call("POST", f"/v1/audit/{index}/undo", json={})


def cancel(api: Api, plan: dict[str, Any], **options: Any) -> Any:
    return api.call("DELETE", f"/v1/schedule/{plan['id']}", **options)


@pytest.fixture(name="hoster")
def _hoster(api: Api) -> Api:
    """Two customers, and the token of the first."""
    add_customers(api.cluster, "a.shop", "b.shop")
    api.put("/v1/tokens/admin", json=tokens.body("admin", secret=tokens.ADMIN)).raise_for_status()
    api.put(
        "/v1/tokens/ci", json=tokens.body("endpoints:operate zone=a.shop"), headers=ADMIN
    ).raise_for_status()
    return api


def test_planned_drain_changes_nothing_yet(api: Api) -> None:
    before = api.cluster.state.services
    reply = plan_drain(api, ONE, headers={"Qdns-Reason": "power work"}).json()
    assert api.cluster.state.services is before
    assert list_plans(api) == reply["plans"]
    assert reply["plans"][0] | {"id": ""} == {
        "id": "",
        "action": "drain",
        "from_at": "2023-11-14T23:13:20.000Z",
        "until_at": "2023-11-15T00:13:20.000Z",
        "services": ["www.example.org"],
        "endpoints": [f"www.example.org/{ONE}"],
        "author": "local",
        "reason": "power work",
        "allow_empty": False,
        "blocked": "",
        "index": reply["index"],
    }


@pytest.mark.parametrize("params", [{}, {"dry_run": "true"}])
def test_planning_shows_the_answers_of_today(api: Api, params: dict[str, str]) -> None:
    (answer,) = plan_drain(api, ONE, params=params).json()["answers"]
    assert answer["after"] == ["192.0.2.11"]
    assert len(list_plans(api)) == (0 if params else 1)


def test_refusal_of_today_is_only_a_warning(api: Api) -> None:
    reply = plan_drain(api, "www.example.org/*")
    assert reply.status_code == 200
    assert "if the drain were due now, it would be blocked: " in reply.headers["Qdns-Warning"]
    assert "www.example.org" in reply.headers["Qdns-Warning"]


@pytest.mark.parametrize(
    ("after_s", "for_s", "overlaps"),
    [(HOUR_S + 60, 60, True), (60, None, True), (60, HOUR_S - 60, False), (2 * HOUR_S, None, False)],
)
def test_plan_names_another_one_in_its_tree_at_that_time(
    after_s: int, for_s: int | None, overlaps: bool
) -> None:
    api = Api(FakeCluster(TwoRegions(pool=True).state))
    (first,) = plan_drain(api, "*/site:eu").json()["plans"]
    reply = plan_drain(api, "*/site:us", after_s=after_s, for_s=for_s).raise_for_status()
    assert (f"plan {first['id']} (drain of site:eu from " in reply.headers.get("Qdns-Warning", "")) == overlaps


def test_maintenance_names_a_drain_below_it() -> None:
    api = Api(FakeCluster(TwoRegions(pool=True).state))
    (first,) = plan_drain(api, "*/site:eu").json()["plans"]
    body = {"services": [APP], "action": "start"} | period(HOUR_S, 60)
    assert first["id"] in plan_maintenance(api, APP).headers["Qdns-Warning"]
    assert first["id"] in api.call("POST", "/v1/maintenances", json=body).headers["Qdns-Warning"]


def test_plan_overlaps_neither_itself_nor_one_of_another_tree(api: Api) -> None:
    add_customers(api.cluster, "a.shop")
    plan_drain(api, BLUE).raise_for_status()
    plan_drain(api, ONE).raise_for_status()
    assert "overlaps" not in plan_drain(api, ONE).headers.get("Qdns-Warning", "")


def test_limited_client_hears_of_no_plan_in_the_pool_of_another_zone() -> None:
    regions = TwoRegions(pool=True)
    regions.do(unchecked("own.example.com", APP))
    api = Api(FakeCluster(regions.state))
    plan_drain(api, "*/site:eu").raise_for_status()
    limited = with_token(api.cluster, "endpoints:operate zone=example.com")
    reply = plan_maintenance(limited, "own.example.com", headers=bearer()).raise_for_status()
    assert "overlaps" not in reply.headers.get("Qdns-Warning", "")


def test_repeated_request_plans_nothing_twice(api: Api) -> None:
    plan_drain(api, ONE)
    assert not plan_drain(api, ONE).json()["changed"]
    assert len(list_plans(api)) == 1


def test_drain_whose_start_has_passed_begins_at_once(api: Api) -> None:
    (endpoint,) = plan_drain(api, ONE, after_s=-60, for_s=100).json()["endpoints"]
    assert endpoint["override"]["until_at"] == "2023-11-14T22:14:00.000Z"
    assert list_plans(api) == []


@pytest.mark.parametrize(
    ("more", "query", "text"),
    [
        (period(-HOUR_S, 60), "", "the drain would have ended"),
        ({"from_at": "2500-01-01T00:00:00Z"}, "", "100 years"),
        ({"from_at": "2030-01-01T00:00:00"}, "", "no offset from UTC"),
        ({"action": "force-down"}, "", "only a drain"),
        ({"automated": True}, "", "only a drain"),
        ({"for_s": 0.0001}, "", "would end before it begins"),
        ({"endpoints": [f"*/{ONE}{'*' * count}" for count in range(100)]}, "", "at most 4096 characters"),
        ({}, "?wait=expired", "cannot be waited for"),
    ],
)
def test_invalid_plan_is_refused(api: Api, more: dict[str, Any], query: str, text: str) -> None:
    body = {"endpoints": [ONE], "action": "drain"} | period(HOUR_S, 60) | more
    reply = api.call("POST", f"/v1/overrides{query}", json=body)
    assert reply.status_code == 422
    assert text in reply.text
    assert list_plans(api) == []


def test_response_lists_all_maintenances(api: Api) -> None:
    plan_maintenance(api, after_s=5 * HOUR_S)
    reply = plan_maintenance(api).json()
    assert [plan["from_at"][11:13] for plan in reply["plans"]] == ["23", "03"]


@pytest.mark.parametrize("is_running", [False, True])
def test_service_shows_its_next_maintenance(api: Api, is_running: bool) -> None:
    for hours in (5, 1, 9):
        plan_maintenance(api, after_s=hours * HOUR_S, headers={"Qdns-Reason": f"in {hours}"})
    if is_running:
        api.put(f"{SERVICE}/maintenance")
    shown = api.get(SERVICE).json()["maintenance"]
    assert shown["active"] == is_running
    assert (shown["planned"] if is_running else shown)["reason"] == "in 1"


def test_explanation_has_the_next_maintenance(api: Api) -> None:
    plan_maintenance(api)
    assert "maintenance planned from 2023-11-14" in api.get("/v1/explain?name=www.example.org").text


def test_off_cancels_the_maintenances_in_their_order(api: Api) -> None:
    plan_drain(api, ONE, after_s=60)
    plan_maintenance(api, after_s=5 * HOUR_S)
    plan_maintenance(api)
    api.cluster.do(SetMaintenance(WWW, True, NOW_MS + 3000 * HOUR_S))  # as an earlier format has stored it
    api.put(f"{SERVICE}/maintenance")
    left = [api.call("DELETE", f"{SERVICE}/maintenance").json()["plans"] for _ in range(4)]
    hours = [[plan["from_at"][11:13] for plan in plans] for plans in left]
    assert hours == [["23", "01", "03"], ["01", "03"], ["03"], []]
    assert [plan["action"] for plan in list_plans(api)] == ["drain"]


def test_maintenance_of_many_services_is_one_plan(api: Api) -> None:
    add_customers(api.cluster, "a.shop", "b.shop")
    api.call("POST", "/v1/maintenances", json={"services": ["*.shop"], "action": "start"} | period(60, 60))
    assert [plan["services"] for plan in list_plans(api)] == [["www.a.shop", "www.b.shop"]]
    api.call("DELETE", "/v1/services/www.a.shop/maintenance")
    assert [plan["services"] for plan in list_plans(api)] == [["www.b.shop"]]


def test_cancel_and_its_undo(api: Api) -> None:
    add_customers(api.cluster, "a.shop")
    plan_drain(api, ONE, BLUE, headers={"Qdns-Reason": "power work"})
    (plan,) = list_plans(api)
    index = cancel(api, plan).json()["index"]
    assert list_plans(api) == []
    assert cancel(api, plan).status_code == 404
    undo(api, index)
    assert list_plans(api) == [plan | {"index": api.cluster.state.index}]


def test_undo_of_a_plan_leaves_later_ones(api: Api) -> None:
    index = plan_maintenance(api).json()["index"]
    later = plan_maintenance(api, after_s=5 * HOUR_S).json()["plans"][1]
    undo(api, index)
    assert list_plans(api) == [later]


def test_pages_go_on_after_a_plan_that_is_gone(api: Api) -> None:
    for hours in range(1, 7):
        plan_maintenance(api, after_s=hours * HOUR_S)
    plans = list_plans(api)
    first = api.get("/v1/schedule?limit=2").json()
    cancel(api, plans[1])
    assert list_plans(api, params={"after": first["next"]}) == plans[2:]


def test_plan_goes_and_returns_with_its_service(api: Api) -> None:
    plan_drain(api, ONE)
    index = api.call("DELETE", SERVICE).json()["index"]
    assert list_plans(api) == []
    undo(api, index)
    assert len(list_plans(api)) == 1


def test_plan_does_not_return_without_its_service(api: Api) -> None:
    index = cancel(api, plan_drain(api, ONE).json()["plans"][0]).json()["index"]
    api.call("DELETE", SERVICE)
    assert "its service was deleted" in undo(api, index).json()["detail"]


def test_plan_does_not_reach_a_service_that_one_entry_replaces(api: Api) -> None:
    plan_drain(api, ONE)
    api.cluster.do(BatchCommand((DeleteService(WWW), PutService(api.cluster.state.services[WWW].service))))
    assert list_plans(api) == []


def test_before_the_finish_a_maintenance_replaces_the_former_plan(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    plan_maintenance(api)
    plan_maintenance(api, after_s=5 * HOUR_S)
    (plan,) = list_plans(api)
    assert plan["from_at"][11:13] == "03"
    cancel(api, plan)
    assert api.cluster.state.services[WWW].maintenance is None


def test_before_the_finish_a_drain_cannot_be_planned(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, format=5)
    reply = plan_drain(api, ONE)
    assert reply.status_code == 409
    assert "qdns upgrade" in reply.text


def test_customer_plans_only_in_her_zones(hoster: Api) -> None:
    assert plan_drain(hoster, BLUE, headers=CUSTOMER).json()["plans"][0]["services"] == ["www.a.shop"]
    assert plan_maintenance(hoster, "www.b.shop", headers=CUSTOMER).status_code == 404
    Leader(hoster.cluster).run_at(HOUR_S)
    assert hoster.cluster.state.services[from_text("www.a.shop")].published == (GREEN,)
    assert hoster.cluster.state.services[from_text("www.b.shop")].published == (BLUE,)


def test_customer_sees_and_cancels_only_her_part(hoster: Api) -> None:
    plan_drain(hoster, BLUE, headers=ADMIN)
    (foreign,) = plan_maintenance(hoster, "www.b.shop", headers=ADMIN).json()["plans"]
    (plan,) = list_plans(hoster, headers=CUSTOMER)
    assert plan["endpoints"] == [f"www.a.shop/{BLUE}"]
    assert cancel(hoster, foreign, headers=CUSTOMER).status_code == 404
    assert cancel(hoster, plan, headers=CUSTOMER).status_code == 200
    assert [row["services"] for row in list_plans(hoster, headers=ADMIN)] == [["www.b.shop"]] * 2


def test_customer_learns_no_refusal_about_other_zones(hoster: Api) -> None:
    plan_drain(hoster, BLUE, f"www.b.shop/{GREEN}", headers=ADMIN)
    Leader(hoster.cluster).run_at(HOUR_S)
    assert "b.shop" in list_plans(hoster, headers=ADMIN)[0]["blocked"]
    assert list_plans(hoster, headers=CUSTOMER)[0]["blocked"] == HIDDEN_REFUSAL
    assert "b.shop" not in hoster.get("/v1/status", headers=CUSTOMER).text


def test_customer_learns_why_her_own_plan_is_blocked(hoster: Api) -> None:
    plan_drain(hoster, BLUE, GREEN, headers=CUSTOMER)
    Leader(hoster.cluster).run_at(HOUR_S)
    assert "www.a.shop" in list_plans(hoster, headers=CUSTOMER)[0]["blocked"]


def test_plan_follows_a_service_into_another_zone(api: Api) -> None:
    api.cluster.do(blue_green("www.pushed.test", "pushed.test"))
    plan_maintenance(api, "www.pushed.test")
    view = update_view(ZoneView(readable=frozenset({from_text("pushed.test")})), api.cluster.state)
    assert len(view.schedule) == 1
    api.cluster.do(blue_green("www.pushed.test", "www.pushed.test"))
    assert not update_view(view, api.cluster.state).schedule
    assert len(list_plans(api)) == 1


def test_full_schedule_leaves_room_for_other_authors(hoster: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.apply.schedule.CHANGES_MAX", 20)
    replies = [plan_maintenance(hoster, "www.a.shop", 60 + second, headers=CUSTOMER) for second in range(21)]
    assert [reply.status_code for reply in replies] == [200] * 20 + [409]
    assert plan_maintenance(hoster, headers=ADMIN).status_code == 200
