"""Planning and cancelling drains and maintenances in the dashboard."""

import pytest

from tests.support.api.customers import BLUE, add_customers
from tests.support.api.fake_cluster import Api
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text
from tests.support.api.schedule import HOUR_S, Leader, list_plans, plan_drain

SERVICE = "/services/www.example.org"
START = "2099-01-01T22:00"


@pytest.mark.parametrize(
    ("sent", "shown"),
    [
        ({"action": "drain", "endpoints": "192.0.2.10"}, "www.example.org A would become 192.0.2.11"),
        ({"action": "maintenance", "services": "www.*"}, "maintenance from 2099-01-01 22:00:00 UTC"),
    ],
)
def test_plan_is_made_after_a_preview(api: Api, sent: dict[str, str], shown: str) -> None:
    preview = send(api, "/schedule", from_at=START, **sent)
    assert shown in text(preview.text)
    assert list_plans(api) == []
    api.call("POST", "/schedule", data=hidden(preview) | {"reason": "<b>move"})
    assert [plan["action"] for plan in list_plans(api)] == [sent["action"]]
    assert "local: &lt;b&gt;move" in api.get("/schedule").text


def test_preview_names_the_class_that_gets_another_answer(api: Api) -> None:
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).raise_for_status()
    body = {"class_addresses": ["office=10.0.0.5"]}
    api.put(f"/v1{SERVICE}/endpoints/192.0.2.11", json=body).raise_for_status()
    preview = send(api, "/schedule", action="drain", endpoints="192.0.2.10", from_at=START)
    assert "www.example.org A (class office) would become 10.0.0.5" in text(preview.text)


def test_consent_to_an_empty_answer_outlasts_the_preview(api: Api) -> None:
    preview = send(api, "/schedule", action="drain", endpoints="*/*", from_at=START, allow_empty="on")
    api.call("POST", "/schedule", data=hidden(preview))
    assert list_plans(api)[0]["allow_empty"]


def test_plan_needs_a_start(api: Api) -> None:
    assert send(api, "/schedule", action="drain", endpoints="192.0.2.10").status_code == 422


def test_service_plans_a_drain(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint="192.0.2.10", from_at=START)
    page = text(api.get(SERVICE).text)
    assert "Drain planned from 2099-01-01 22:00 UTC. www.example.org/192.0.2.10 will leave DNS." in page


@pytest.mark.parametrize(
    ("path", "action", "left"), [("/schedule", "cancel", []), (SERVICE, "cancel-plan", [["www.a.shop"]])]
)
def test_page_of_a_service_cancels_only_its_part(
    api: Api, path: str, action: str, left: list[list[str]]
) -> None:
    add_customers(api.cluster, "a.shop")
    (plan,) = plan_drain(api, "192.0.2.10", BLUE).json()["plans"]
    send(api, path, action=action, plan=plan["id"])
    assert [row["services"] for row in list_plans(api)] == left


@pytest.mark.parametrize("path", ["/schedule", SERVICE])
def test_blocked_plan_says_why(api: Api, path: str) -> None:
    plan_drain(api, "www.example.org/*")
    Leader(api.cluster).run_at(HOUR_S)
    assert "would leave www.example.org without a healthy endpoint" in text(api.get(path).text)


def test_warning_of_a_blocked_drain_names_the_field(api: Api) -> None:
    label = "Drain even if a name is left without a healthy endpoint"
    preview = text(send(api, "/schedule", action="drain", endpoints="*/*", from_at=START).text)
    assert label in preview
    assert "allow_empty=true" not in preview
    assert label in api.get("/schedule").text


def test_start_is_listed_in_utc_as_it_was_typed(api: Api) -> None:
    send(api, SERVICE, action="drain", endpoint="192.0.2.10", from_at=START)
    page = api.get("/schedule").text
    assert "2099-01-01 22:00 UTC" in page
    assert "data-local" not in page
