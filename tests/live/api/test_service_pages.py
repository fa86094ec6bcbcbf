"""The pages of services in Chromium: the tasks of operators within their clicks, with mouse and keyboard."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.api.server import ApiServer
from node.health.check import Check
from node.health.flap_damping import Failback
from node.monitoring.context import Token
from node.probe.result import ProbeResult
from node.state.model.command import PutService
from node.state.model.command_types import EndpointKey, SetOverrides
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, WWW, Api, FakeCluster
from tests.support.api.forms import SERVICE
from tests.support.api.tokens import ADMIN, digest_of
from tests.support.api_context import returning
from tests.support.browser import BROWSER_MARKS, box_of, page_defects, page_of, run_in_thread, tab_to
from tests.support.state.regions import APP, EU, EU_1, US_1, TwoRegions

pytestmark = BROWSER_MARKS
PHONE = {"width": 390, "height": 750}
DESKTOP = {"width": 1440, "height": 900}
SHOP = from_text("shop.example.org")
FAILED = "192.0.2.11"
TOKENS = (Token("admin", digest_of(ADMIN), ("admin",)),)


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    for address in ("192.0.2.10", "2001:db8::12"):
        cluster.vote(address, True)
    cluster.vote(FAILED, False, evidence="HTTP 503")
    return cluster


def activate(page: Any, target: Any, device: str) -> None:
    if device == "mouse":
        target.click()
    else:
        tab_to(page, target)
        page.keyboard.press("Enter")


def is_on_first_screen(page: Any, target: Any) -> bool:
    target.wait_for()
    return bool(target.evaluate("element => element.getBoundingClientRect().bottom + scrollY <= innerHeight"))


@pytest.mark.parametrize(("device", "viewport"), [("mouse", DESKTOP), ("mouse", PHONE), ("keyboard", DESKTOP)])
def test_see_why_an_endpoint_is_down_and_drain_it(cluster: FakeCluster, device: str, viewport: Any) -> None:
    """It takes two clicks from Home."""
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport=viewport) as page:
            page.goto("/")
            link = page.locator(f'main a[href="{SERVICE}"]').first
            assert is_on_first_screen(page, link)
            activate(page, link, device)
            drain = page.get_by_role("button", name=f"Drain {FAILED}", exact=True)  # else it matches "Undrain"
            assert is_on_first_screen(page, drain)
            assert is_on_first_screen(page, page.get_by_role("cell", name="Down HTTP 503"))
            activate(page, drain, device)
            page.get_by_text(f"{FAILED} drained.").wait_for()
            assert dict(cluster.state.services[WWW].overrides)[FAILED].kind == "drain"
            activate(page, page.get_by_role("button", name="Undo"), device)
            drain.wait_for()

    run_in_thread(cluster, work)
    assert cluster.state.services[WWW].overrides == ()
    assert errors == []


@pytest.mark.parametrize("device", ["mouse", "keyboard"])
def test_give_an_a_record_a_health_check(cluster: FakeCluster, device: str) -> None:
    """It takes four clicks from Home."""
    record = {"ttl": 600, "rdatas": ["192.0.2.7"]}
    Api(cluster).put("/v1/zones/example.org/rrsets/shop.example.org/A", json=record).raise_for_status()
    index = cluster.state.index
    errors = list[str]()

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport=DESKTOP) as page:
            page.goto("/")
            for target in (
                page.get_by_role("navigation").get_by_role("link", name="Zones"),
                page.get_by_role("link", name="example.org", exact=True),
                page.get_by_role("link", name="Add check to shop"),
                page.get_by_role("button", name="Add check"),
            ):
                activate(page, target, device)
            page.get_by_text("Health check added.").wait_for()

    run_in_thread(cluster, work)
    assert cluster.state.index == index + 1
    assert cluster.state.services[SHOP].published == ("192.0.2.7",)
    assert errors == []


def test_new_service_shows_the_fields_of_its_check_and_tests_it(cluster: FakeCluster) -> None:
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport=DESKTOP) as page:
            page.goto("/new-service")
            page.get_by_label("Name", exact=True).fill("shop.example.org")
            page.get_by_label("IP address or host name 1").fill("192.0.2.7")
            fields = [page.get_by_label(label, exact=True).first for label in ("Path", "Send", "Weight")]
            assert [field.is_visible() for field in fields] == [True, False, False]
            page.get_by_label("Check type").select_option("tcp")
            page.get_by_role("radio", name="Weighted").check()
            assert [field.is_visible() for field in fields] == [False, True, True]
            page.get_by_label("Port", exact=True).fill("25")
            page.get_by_role("button", name="Test now").click()
            page.get_by_role("cell", name="Failed connection refused").wait_for()
            assert page_defects(page) == []
            assert SHOP not in cluster.state.services
            page.get_by_label("Port", exact=True).press("Enter")
            page.get_by_text("Service created.").wait_for()

    run_in_thread(
        cluster, work, prober__run_trial=returning({"192.0.2.7": ProbeResult(False, 0, "connection refused")})
    )
    service = cluster.state.services[SHOP].service
    assert service.check == Check("tcp", 25)
    assert service.selection == "weighted"
    assert errors == []


def test_untouched_forms_change_nothing(cluster: FakeCluster) -> None:
    service = {
        "healthcheck": {
            "url": "https://{}:81/a?b",
            "expect_status": [200, "300-302"],
            "tls": {"verify": False},
        },
        "endpoints": [{"address": "192.0.2.1", "site": "fra", "tags": ["a", "b"]}],
    }
    rules = {
        "rule": "40%",
        "flap_limit": {"hold": "9s"},
        "failback": "manual",
        "fallback": ["192.0.2.9"],
        "fall": 7,
    }
    Api(cluster).put(f"/v1{SERVICE}", json=service | rules).raise_for_status()
    before = cluster.state.services[WWW].service

    def work(server: ApiServer) -> None:
        with page_of(server, []) as page:
            page.goto(f"{SERVICE}/settings")
            assert page.locator("form#settings :is(input, select):visible").count() == 7
            for path in ("settings", "endpoints/192.0.2.1"):
                page.goto(f"{SERVICE}/{path}")
                page.get_by_role("button", name="Save").last.click()
                page.get_by_text("saved.").wait_for()

    run_in_thread(cluster, work)
    assert cluster.state.services[WWW].service == before


def test_drain_without_javascript(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, [], java_script_enabled=False) as page:
            page.goto(SERVICE)
            page.get_by_role("link", name=f"Details of {FAILED}").click()
            page.get_by_label("Reason").fill("CHG-78")
            page.get_by_role("button", name="Apply").click()
            page.get_by_text(f"{FAILED} drained.").wait_for()

    run_in_thread(cluster, work)
    assert dict(cluster.state.services[WWW].overrides)[FAILED].reason == "CHG-78"


def test_accessibility(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport=PHONE) as page:
            for path in (
                "/services",
                f"{SERVICE}/history",
                f"{SERVICE}/settings",
                f"{SERVICE}/endpoints/{FAILED}",
                SERVICE,
            ):
                page.goto(path)
                assert page_defects(page) == [], path
            page.get_by_role("button", name="Add endpoint").click()
            assert page_defects(page) == []

    run_in_thread(cluster, work)


@pytest.mark.parametrize("viewport", [PHONE, DESKTOP])
def test_accessibility_of_a_tree(viewport: Any) -> None:
    regions = TwoRegions()
    regions.begin_maintenance(EU)
    regions.fail(EU_1, US_1)

    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport=viewport) as page:
            page.goto(f"/services/{APP}")
            page.get_by_text("Where visitors go").wait_for()
            assert page_defects(page) == []

    run_in_thread(FakeCluster(regions.state, now_ms=regions.now_ms), work)


def test_not_yet_safe_becomes_yes_and_the_drain_can_be_ended(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.dashboard.pages.confirm_unused", returning({}))
    cluster.do(SetOverrides((EndpointKey(WWW, FAILED),), "drain"))
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport=PHONE) as page:
            page.request.post("/login", form={"token": ADMIN})
            page.goto(f"/search?q={FAILED}&switch_off=1")
            page.get_by_text(f"Not yet: {FAILED} is cached").wait_for()
            cluster.now_ms += 60_000
            page.get_by_text("Yes, as far as the cluster knows").wait_for(timeout=120_000)

            page.get_by_role("button", name="Undrain everywhere").click()
            page.get_by_text(f"www.example.org/{FAILED} drained -> no override").wait_for()
            page.get_by_role("button", name="Confirm").click()
            page.get_by_text("2 of 3 up").wait_for()

    run_in_thread(cluster, work, tokens=TOKENS)
    assert cluster.state.services[WWW].overrides == ()
    assert errors == []


def test_drain_a_flapping_server_everywhere_in_three_taps(cluster: FakeCluster) -> None:
    for fqdn in (SHOP, from_text("api.example.org")):
        cluster.do(PutService(replace(cluster.state.services[WWW].service, fqdn=fqdn)))
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, viewport=PHONE, has_touch=True) as page:
            page.request.post("/login", form={"token": ADMIN})
            page.goto(SERVICE)  # the first tap, on the link of the alert
            addresses = page.locator("#endpoints th a")
            order = addresses.all_inner_texts()
            cluster.vote(FAILED, True)

            drain = page.get_by_role("button", name=f"Drain {FAILED}", exact=True)  # else it matches "Undrain"
            assert is_on_first_screen(page, drain)
            drain.tap()
            page.get_by_text("It is still in 2 other services: api.example.org, shop.example.org.").wait_for()
            assert addresses.all_inner_texts() == order
            assert page_defects(page) == []

            everywhere = page.get_by_role("button", name=f"Drain {FAILED} everywhere")
            assert is_on_first_screen(page, everywhere)
            everywhere.tap()
            page.get_by_text(f"{FAILED} drained in 2 more services.").wait_for()

    run_in_thread(cluster, work, tokens=TOKENS)
    kinds = [dict(stored.overrides)[FAILED].kind for stored in cluster.state.services.values()]
    assert kinds == ["drain"] * 3
    assert errors == []


def test_approval_of_a_failback_appears_on_an_open_page(cluster: FakeCluster) -> None:
    cluster.do(PutService(replace(cluster.state.services[WWW].service, failback=Failback("manual"))))
    for is_up in (True, False):
        cluster.vote("192.0.2.10", is_up)

    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport=PHONE) as page:
            page.goto(SERVICE)
            cluster.vote(FAILED, True)
            cluster.vote("192.0.2.10", True)
            approve = page.get_by_role("button", name="Put back into DNS now").first
            approve.wait_for()
            assert page_defects(page) == []
            approve.click()
            page.get_by_text("is no longer on hold").wait_for()

    run_in_thread(cluster, work)


def test_results_of_a_test_go_away_when_a_server_that_passed_fails(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport=DESKTOP) as page:
            page.goto(SERVICE)
            page.get_by_role("button", name="Test now").click()
            results = page.get_by_role("heading", name="Test results")
            results.wait_for()
            cluster.do(SetOverrides((EndpointKey(WWW, FAILED),), "drain"))
            page.get_by_text("2 up, 1 drained").wait_for()
            assert results.is_visible()
            cluster.vote("192.0.2.10", False)
            results.wait_for(state="hidden")

    run_in_thread(cluster, work, prober__run_trial=returning({"192.0.2.10": ProbeResult(True, 3, "HTTP 200")}))


def test_drain_has_a_large_target_away_from_details_on_a_phone(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport=PHONE) as page:
            page.goto(SERVICE)
            drain = box_of(page.get_by_role("button", name=f"Drain {FAILED}"))
            details = box_of(page.get_by_role("link", name=f"Details of {FAILED}"))
            assert min(drain["width"], drain["height"]) >= 44
            assert details["x"] - (drain["x"] + drain["width"]) >= 24

    run_in_thread(cluster, work)
