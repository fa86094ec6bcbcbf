"""Input in Chromium outlasts Back, reloads, filters and the end of a session; a gesture writes once."""

from dataclasses import replace
from typing import Any

import pytest

from node.state.model.command_types import RevokeUserTokens
from node.state.state import ServiceState
from node.util.passwords import is_password
from node.zone.name import from_text
from tests.support.api.fake_cluster import WWW, Api
from tests.support.api.form_table import FORMS, KEY, NEW_PASSWORD, put
from tests.support.api.users import PASSWORD
from tests.support.browser import BROWSER_MARKS, _shared_browser, box_of, page_defects, settle
from tests.support.form_user import FormUser, form_user

__all__ = ["_shared_browser"]
pytestmark = BROWSER_MARKS
PHONE = {"viewport": {"width": 390, "height": 800}, "has_touch": True, "is_mobile": True}


def service_of(user: FormUser) -> ServiceState:
    return user.nodes.cluster.state.services[WWW]


def log_in(page) -> None:
    page.get_by_label("Username").fill("alice")
    page.get_by_label("Password").fill(PASSWORD)


@pytest.mark.safety
@pytest.mark.parametrize("way", ["button", "browser", "restart"])
def test_back_from_a_preview_asks_for_the_secret_again(shared_browser: Any, way: str) -> None:
    case = FORMS["edit user"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill({"role": "write", **case.secrets})
        user.send(user.control("Continue"))
        user.fill({"reason": "promotion"})
        if way == "button":
            user.control("Back").click()
        elif way == "browser":
            user.page.evaluate("history.back()")
        else:
            user.nodes.stop("ns1")
            user.nodes.start("ns1")
            user.send(user.next_button())
        user.page.get_by_text("Enter this again.").wait_for()
        settle(user.page)
        assert user.read({"role": ""}) == {"role": "write"}
        assert NEW_PASSWORD not in user.page.content()
        user.fill(case.secrets)
        user.finish(case)
        assert is_password(NEW_PASSWORD, user.nodes.cluster.state.users["bob"].password)
        assert user.nodes.cluster.entries[-1].reason == "promotion"


def test_back_from_a_question_keeps_the_input(shared_browser: Any) -> None:
    only = put("/services/www.example.org", healthcheck="none", endpoints=["192.0.2.10"])
    case = replace(FORMS["drain for a time"], given=(only,))
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        user.send(user.control(case.button))
        user.control("Back").click()
        settle(user.page)
        assert user.read(case.typed) == case.typed
        assert not service_of(user).overrides
        user.send(user.control(case.button))
        user.send_with_three_clicks(user.control("Apply anyway"))
        assert service_of(user).overrides


def test_value_of_a_colleague_is_shown_in_full_if_both_changed_it(shared_browser: Any) -> None:
    case = replace(
        FORMS["edit record"],
        given=(put("/zones/example.org/rrsets/mail.example.org/A", rdatas=["192.0.2.25"]),),
    )
    theirs = "a long comment " * 15 + "<b>end</b>"
    with form_user(shared_browser, case, **PHONE) as user:
        user.open(case)
        user.fill({"comment": "mine"})
        colleague = user.colleague()
        colleague.open(case)
        colleague.fill({"comment": theirs})
        colleague.finish(case)
        user.finish(case)
        assert f"Comment is now {theirs}, but the field still has your value." in user.alerts()
        assert user.read({"comment": ""}) == {"comment": "mine"}
        assert page_defects(user.page) == []


@pytest.mark.parametrize("action", ["reload", "filter", "other editor", "other page", "other node"])
def test_edited_form_is_not_replaced_unasked(shared_browser: Any, action: str) -> None:
    case = FORMS["edit record"]
    with form_user(shared_browser, case) as user:
        page = user.page
        user.open(case)
        user.fill(case.typed)
        page.keyboard.type("!")  # a browser asks only after a real key or click
        with page.expect_event("dialog"):
            if action == "reload":
                page.evaluate("location.reload()")
            elif action == "filter":
                page.get_by_label("Filter by name, data or comment").fill("www")
            else:
                name = {"other editor": "Add record", "other page": "Settings", "other node": "ns2"}[action]
                page.locator("main").get_by_role("link", name=name, exact=True).dispatch_event("click")
        assert user.read(case.typed) == {"comment": "mine!"}


def test_saving_one_form_asks_before_it_drops_another(shared_browser: Any) -> None:
    case = FORMS["secondaries to notify"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill({"nameservers_from": "example.org", **case.typed})
        user.send(user.control(case.button))
        assert user.questions == ["confirm"]
        assert user.sent == []


@pytest.mark.parametrize("name", ["edit record", "edit service"])
def test_cancel_asks_nothing(shared_browser: Any, name: str) -> None:
    case = FORMS[name]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        user.control("Cancel").click()
        user.page.locator("form[data-edited], #record, #settings").wait_for(state="detached")
        assert user.questions == []


@pytest.mark.safety
def test_input_outlasts_the_end_of_the_session(shared_browser: Any) -> None:
    case = FORMS["edit service"]
    with form_user(shared_browser, case) as user:
        page = user.page
        user.open(case)
        user.fill(case.typed)
        user.nodes.cluster.do(RevokeUserTokens("alice"))
        page.get_by_text("This page is no longer updated.").wait_for()
        user.finish(case)
        with page.context.expect_page() as opened:
            page.get_by_role("link", name="Log in in a new tab").click()
        log_in(opened.value)
        opened.value.keyboard.press("Enter")
        opened.value.get_by_text("Served by ns1").wait_for()
        user.finish(case)
        assert service_of(user).service.check.path == "/"
        user.finish(case)
        assert service_of(user).service.check.path == "/health"


@pytest.mark.parametrize(
    ("name", "path"), [("edit service", "/services/www.example.org"), ("edit key", "/tsig/dhcp")]
)
def test_input_outlasts_the_deletion_of_its_object(shared_browser: Any, name: str, path: str) -> None:
    case = FORMS[name]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        session = user.page.context.cookies()[0]["value"]
        headers = {"Authorization": f"Bearer {session}", "Qdns-Confirmation": PASSWORD}
        assert user.page.request.delete(f"/v1{path}", headers=headers).ok
        user.finish(case)
        assert "Not saved" in user.alerts()
        assert user.read(case.typed) == case.typed


def test_edited_form_stays_when_its_node_stops(shared_browser: Any) -> None:
    case = FORMS["edit SOA"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        user.nodes.stop("ns1")
        user.page.locator("#connection").get_by_text("ready", exact=True).wait_for(timeout=60_000)
        assert user.read(case.typed) == case.typed


def test_update_does_not_reset_a_choice(shared_browser: Any) -> None:
    case = FORMS["transfer leadership"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill({"node": "ns3"})
        user.nodes.stop("ns1")
        user.nodes.start("ns1")
        user.send(user.control(case.button))
        user.field("reason").focus()
        user.page.evaluate("document.title = 'until the next update'")
        user.page.wait_for_function("() => document.title.startsWith('Nodes')")
        assert user.read({"node": ""}) == {"node": "ns3"}


def test_hidden_form_does_not_stop_updates(shared_browser: Any) -> None:
    case = FORMS["set TTL of records"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        user.control("Select mail A").uncheck()
        user.page.locator("h1").click()
        colleague = user.colleague()
        colleague.open(FORMS["add record"])
        colleague.fill(FORMS["add record"].typed)
        colleague.finish(FORMS["add record"])
        user.page.get_by_text("192.0.2.80").wait_for()


@pytest.mark.parametrize("gesture", ["tap", "key"])
def test_second_tap_or_key_does_not_end_a_drain(shared_browser: Any, gesture: str) -> None:
    case = FORMS["drain"]
    with form_user(shared_browser, case, **PHONE) as user:
        page = user.page
        page.clock.install()
        user.open(case)
        page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 600)  # so that both halves are in time
        button = user.control(case.button)
        button.focus()
        box = box_of(button)
        for _ in range(2):
            if gesture == "tap":
                page.touchscreen.tap(box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)
            else:
                page.keyboard.press("Enter")
            page.get_by_role("button", name="Undrain 192.0.2.10").wait_for()
        page.clock.resume()
        settle(page)
        assert len(user.sent) == 1


def test_double_click_on_undo_leaves_the_zone_restored(shared_browser: Any) -> None:
    case = FORMS["delete zone"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.finish(case)
        user.send_with_three_clicks(user.control("Undo"))
        assert from_text("old.test") in user.nodes.cluster.state.zones


def test_double_click_keeps_the_secret_of_a_new_token(shared_browser: Any) -> None:
    case = FORMS["add token"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.fill(case.typed)
        user.send(user.control(case.button))
        user.send_with_three_clicks(user.next_button())
        assert user.page.get_by_text("qdns_deploy_").is_visible()


def test_double_click_logs_in_once(shared_browser: Any) -> None:
    with form_user(shared_browser, FORMS["drain"]) as user:
        user.page.context.clear_cookies()
        user.page.goto("/zones")
        log_in(user.page)
        user.page.get_by_role("button", name="Log in").first.dblclick()
        user.page.get_by_text("Served by ns1").wait_for()
        assert len(user.sent) == 1


def test_error_of_a_deletion_does_not_stick_to_the_next_key(shared_browser: Any) -> None:
    def use_key(api: Api) -> None:
        put("/tsig/other", secret="b3RoZXIgc2VjcmV0IG9mIHRoaXJ0eS10d28gYnl0ZXMu")(api)
        put("/settings", also_notify=["192.0.2.53 key:dhcp"])(api)

    case = replace(FORMS["delete key"], given=(KEY, use_key))
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.finish(case)
        assert "uses this key" in user.alerts()
        user.control("Cancel").click()
        user.control("Delete other").click()
        assert user.alerts() == ""


def test_backup_is_downloaded(shared_browser: Any) -> None:
    case = FORMS["backup"]
    with form_user(shared_browser, case) as user:
        user.open(case)
        user.send(user.control(case.button))
        with user.page.expect_download() as download:
            user.send(user.next_button())
        assert download.value.path().stat().st_size > 0
        user.page.get_by_role("button", name=case.button).wait_for()
        assert user.field("confirmation").count() == 0


def test_back_after_a_wrong_password_leads_to_the_page(shared_browser: Any) -> None:
    case = FORMS["backup"]
    with form_user(shared_browser, case) as user:
        page = user.page
        page.context.clear_cookies()
        user.open(case)
        page.get_by_label("Username").fill("alice")
        page.get_by_label("Password").fill("wr0ng")
        page.keyboard.press("Enter")
        page.get_by_text("Wrong name or password.").wait_for()
        settle(page)
        log_in(page)
        page.keyboard.press("Enter")
        page.get_by_text("Served by ns1").wait_for()
        page.go_back()
        assert page.url == user.origin + case.path
        assert len(user.sent) == 2


def test_checkbox_that_was_hidden_comes_back_ticked(shared_browser: Any) -> None:
    case = FORMS["edit token"]
    with form_user(shared_browser, case, **PHONE) as user:
        user.open(case)
        user.fill({"where": "some", "zones": True})
        user.finish(case)

        user.open(case)
        user.fill({"role": "custom", "scopes": "nonsense"})
        user.send(user.control(case.button))
        assert user.page.locator("[data-refused]").count() == 1
        user.fill({"role": "read"})
        assert user.read({"zones": True}) == {"zones": True}
        assert page_defects(user.page) == []
