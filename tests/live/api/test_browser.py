"""The frame of the dashboard in Chromium: live updates, keyboard, accessibility, 360 px width."""

import asyncio
import hashlib
from typing import Any

import httpx
import pytest

from node.api.server import ApiServer
from node.dashboard.results import redirect_with_message
from node.monitoring.context import Token
from node.state.apply.tokens import TOKEN
from node.state.model.command import ChangeZone
from node.state.model.command_types import (
    ApiToken,
    PutRRset,
    ReportPush,
    SignZone,
)
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import KEYRING, SEED, ZONE, Api, FakeCluster
from tests.support.api.forms import SERVICE
from tests.support.api.server import serve, until
from tests.support.api.two_nodes import two_nodes
from tests.support.browser import AXE, BROWSER_MARKS, page_defects, page_of, page_paths, run_in_thread, tab_to

PAGES_WITH_QUERIES = ("/activity?at=1", "/query?name=a.b", "/search?q=example")
WITHOUT_PERIODIC_REFRESH = "const later = setTimeout; setTimeout = (act, ms) => ms >= 5000 || later(act, ms)"
pytestmark = BROWSER_MARKS


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    return cluster


def test_new_verdict_is_shown_without_a_reload(cluster: FakeCluster) -> None:
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        cluster.vote(address, True)
    errors: list[str] = []

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        loop = asyncio.get_running_loop()

        def look() -> None:
            with page_of(server, errors) as page:
                page.add_init_script(WITHOUT_PERIODIC_REFRESH)
                page.goto("/")
                page.get_by_text("Served by ns1").wait_for()
                page.evaluate("window.before = 1")
                asyncio.run_coroutine_threadsafe(streaming(), loop).result(10)
                loop.call_soon_threadsafe(lambda: cluster.vote("192.0.2.11", False, evidence="refused"))
                page.get_by_text("192.0.2.11 is down.").wait_for()
                assert page.evaluate("window.before") == 1

        async def streaming() -> None:
            app = server._app
            await until(lambda: app is not None and app._streams.used == 1)

        await asyncio.to_thread(look)

    serve(cluster, work, limit_s=200)
    assert errors == []


def test_skip_link_search_key_and_theme(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, []) as page:
            page.goto("/")
            page.keyboard.press("Tab")
            assert page.evaluate("document.activeElement.textContent") == "Skip to content"
            assert page.evaluate("getComputedStyle(document.activeElement).outlineStyle") != "none"
            light = page.evaluate("getComputedStyle(document.body).backgroundColor")
            tab_to(page, page.get_by_role("button", name="Account"))
            page.keyboard.press("Enter")
            tab_to(page, page.get_by_role("button", name="Theme"))
            page.keyboard.press("Enter")
            page.keyboard.press("/")
            page.keyboard.type("192.0.2.10\n")
            page.get_by_role("heading", name="Search: 192.0.2.10").wait_for()
            assert page.evaluate("getComputedStyle(document.body).backgroundColor") != light

    run_in_thread(cluster, work)


def test_menu_of_a_phone_works_without_the_script(cluster: FakeCluster) -> None:
    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport={"width": 390, "height": 800}, java_script_enabled=False) as page:
            page.goto("/")
            link = page.get_by_label("Pages").get_by_role("link", name="Zones")
            assert not link.is_visible()
            page.get_by_role("button", name="Menu").click()
            link.click()
            page.wait_for_url("**/zones")

    run_in_thread(cluster, work)


def test_undo_takes_one_click(cluster: FakeCluster) -> None:
    name = from_text("new.example.org")
    cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(name, 16, 60, [b"\x01x"])),)), actor="local")
    location = redirect_with_message("/", cluster.state.index, "TXT record added.").headers["location"]
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            page.goto(location)
            page.get_by_role("status").get_by_text("TXT record added.").wait_for()
            page.get_by_role("button", name="Undo").click()
            page.get_by_role("status").get_by_text("Change undone.").wait_for()
            page.get_by_text(", and so deleted a TXT record at ").wait_for()
            assert "?" not in page.url

    run_in_thread(cluster, work)
    assert errors == []


@pytest.mark.safety
def test_login_and_logout(cluster: FakeCluster) -> None:
    secret = "qdns_operator_of_the_pages"
    tokens = (Token("ops", hashlib.sha256(secret.encode()).hexdigest(), ("endpoints:operate",)),)
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            page.goto("/")
            page.get_by_label("Token").fill(secret)
            page.keyboard.press("Enter")
            page.get_by_role("button", name="Account: ops").click()
            page.get_by_role("button", name="Log out").click()
            page.get_by_label("Token").wait_for()

    run_in_thread(cluster, work, tokens=tokens, trusted_loopback=False)
    assert not [each for each in errors if "401" not in each]


def test_untouched_form_of_a_push_target_changes_nothing(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    target = {"type": "rfc2136", "server": "127.0.0.1:1", "zones": ["a.test", "b.test"], "fence": True}
    api.put("/v1/push/knot", json=target | {"min_interval": "5s", "ownership": "name"}).raise_for_status()

    def work(server: ApiServer) -> None:
        with page_of(server, []) as page:
            page.goto("/settings/push")
            page.get_by_role("link", name="Edit knot").click()
            page.get_by_role("button", name="Save").click()
            page.get_by_text("Push target knot saved.").wait_for()

    before = cluster.state.targets["knot"].spec
    run_in_thread(cluster, work)
    assert cluster.state.targets["knot"].spec == before


def test_accessibility_of_every_page(cluster: FakeCluster) -> None:
    Api(cluster).put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).raise_for_status()
    cluster.vote("192.0.2.10", True)
    cluster.vote("2001:db8::12", False, evidence="HTTP 503")
    cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), cluster.now_ms // 1000))
    cluster.do(
        ReportPush("knot", "ns1", 1, ok=False, detail="192.0.2.53:5300 refuses connections; does it run?")
    )
    secret = "qdns_admin_of_the_pages"
    scope = "records:write zone=example.org name=**.lab.example.org type=A,AAAA"
    for name, scopes in (("admin", ("admin",)), ("ci-of-the-laboratory", (scope, "acme"))):
        cluster.do(
            TOKEN.put(ApiToken(name, hashlib.sha256(f"{secret}{name}".encode()).digest(), scopes), force=True)
        )
    headers = {"Authorization": f"Bearer {secret}admin"}
    errors: list[str] = []
    found: list[str] = []

    def work(server: ApiServer) -> None:
        viewport: Any = {"width": 360, "height": 800}
        with page_of(server, errors, viewport=viewport, extra_http_headers=headers) as page:
            for path in (*page_paths(), *PAGES_WITH_QUERIES):
                response = page.request.get(path)
                if not response.ok:
                    found.append(f"{path}: status {response.status}")
                if "text/html" not in response.headers["content-type"]:
                    continue  # a download
                page.goto(path)
                page.evaluate("document.querySelectorAll('details').forEach(details => details.open = true)")
                found.extend(f"{path}: {defect}" for defect in page_defects(page))

    run_in_thread(cluster, work)
    assert not found, "\n".join(found)
    assert errors == []
    if not AXE.exists():
        pytest.skip("axe-core, which .ci/run installs, is missing: only the width was checked")


def test_page_switches_to_another_node(cluster: FakeCluster) -> None:
    """A form with input stays: it offers links to the other nodes."""
    errors: list[str] = []
    with two_nodes(cluster) as nodes, page_of(nodes.addresses["ns1"], errors) as page:
        page.goto("/?range=1h")
        page.get_by_text("Served by ns1").wait_for()
        writing = page.context.new_page()
        writing.goto(SERVICE)
        writing.get_by_role("searchbox", name="Search", exact=True).fill("half a wor")
        nodes.stop("ns1")
        page.get_by_text("Served by ns2").wait_for(timeout=60_000)
        assert page.url == f"http://{nodes.addresses['ns2']}/?range=1h"
        offered = writing.locator("#connection")
        offered.get_by_text("ready", exact=True).wait_for(timeout=60_000)
        assert [" ".join(offer.split()) for offer in offered.locator("[data-other]").all_inner_texts()] == [
            "ns2 ready",
            "ns3 no answer",
        ]
        assert writing.get_by_role("searchbox", name="Search", exact=True).input_value() == "half a wor"
        offered.get_by_role("link", name="ns2").click()
        writing.get_by_text("Served by ns2").wait_for()
        assert writing.url == f"http://{nodes.addresses['ns2']}{SERVICE}"
        # The node that stops refuses connections, or says 503 on those that are open.
        assert not [fault for fault in errors if "net::ERR_" not in fault and "503" not in fault]


@pytest.mark.safety
def test_page_with_login_offers_other_nodes(cluster: FakeCluster) -> None:
    secret = "qdns_operator_of_the_pages"
    tokens = (Token("ops", hashlib.sha256(secret.encode()).hexdigest(), ("endpoints:operate",)),)
    errors: list[str] = []

    def log_in(page: Any) -> None:
        page.get_by_label("Token").fill(secret)
        page.keyboard.press("Enter")

    with (
        two_nodes(cluster, tokens=tokens, trusted_loopback=False) as nodes,
        page_of(nodes.addresses["ns1"], errors) as page,
    ):
        page.goto(SERVICE)
        log_in(page)
        page.get_by_text("Served by ns1").wait_for()
        nodes.stop("ns1")
        offered = page.locator("#connection")
        offered.get_by_text("ready", exact=True).wait_for(timeout=60_000)
        assert "log in there" in offered.inner_text()
        assert page.url == f"http://{nodes.addresses['ns1']}{SERVICE}"
        page.context.clear_cookies()  # those of 127.0.0.1 hold for all its ports, those of two hosts do not
        offered.get_by_role("link", name="ns2").click()
        log_in(page)
        page.get_by_text("Served by ns2").wait_for()
        assert page.url.endswith(SERVICE)
