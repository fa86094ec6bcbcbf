"""The dashboard in Chromium: live updates, keyboard, accessibility, 360 px width."""

import asyncio
import hashlib
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest

from node.api.context import Token
from node.api.monitoring.status_page import StatusPage
from node.api.server import ApiServer
from node.state.apply.tokens import TOKEN
from node.state.model.command import ChangeZone
from node.state.model.command_types import (
    ApiToken,
    EndpointKey,
    PutRRset,
    ReportPush,
    SetOverrides,
    SignZone,
)
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from tests.node.api.conftest import KEYRING, SEED, WWW, ZONE, FakeCluster
from tests.support.api.cluster_tables import Node
from tests.support.api.forms import SERVICE
from tests.support.api.server import SETTINGS, serve, until
from tests.support.browser import CHROMIUM, page_of, run_in_thread
from tests.support.ports import free_ports

PAGES = (
    "/",
    "/services",
    SERVICE,
    "/zones",
    "/zones/example.org",
    "/activity",
    "/activity?at=1",
    "/audit",
    "/undo/1",
    "/settings/push",
    "/settings/notifications",
    "/settings/tsig",
    "/settings/classes",
    "/settings/catalogs",
    "/settings/secondaries",
    "/secondary-zone",
    "/nodes",
    "/query?name=a.b",
    "/search?q=example",
    "/records",
    "/new-zone",
    "/account",
    "/zones/example.org/edit",
    "/zones/example.org/check",
    "/new-service",
    f"{SERVICE}/edit",
    "/tokens",
    "/queries",
    "/status",
)
WITHOUT_PERIODIC_REFRESH = "const later = setTimeout; setTimeout = (act, ms) => ms >= 5000 || later(act, ms)"
AXE = Path(__file__).parent.parent.parent.parent / ".ci" / "axe" / "axe.min.js"
pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(240),
    pytest.mark.skipif(CHROMIUM is None, reason="chromium is missing"),
]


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
                page.get_by_text("● live, served by ns1").wait_for()
                page.evaluate("window.before = 1")
                asyncio.run_coroutine_threadsafe(streaming(), loop).result(10)
                loop.call_soon_threadsafe(lambda: cluster.vote("192.0.2.11", False, evidence="refused"))
                page.get_by_text("down, withdrawn").wait_for()
                assert 1 == page.evaluate("window.before")

        async def streaming() -> None:
            app = server._app
            await until(lambda: app is not None and app._streams == 1)

        await asyncio.to_thread(look)

    serve(cluster, work, limit_s=200)
    assert [] == errors


def test_drain_with_the_keyboard(cluster: FakeCluster) -> None:
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            page.goto(SERVICE)
            page.keyboard.press("Tab")
            assert "Skip to content" == page.evaluate("document.activeElement.textContent")
            tab_to(page, "SUMMARY")
            outline = page.evaluate("getComputedStyle(document.activeElement).outlineStyle")
            assert "none" != outline
            page.keyboard.press("Enter")
            page.keyboard.press("Tab")
            page.keyboard.type("CHG-77")
            tab_to(page, "BUTTON")
            page.keyboard.press("Enter")
            page.get_by_text("Committed at index").wait_for()
            assert page.get_by_text("by local: CHG-77").first.is_visible()

    run_in_thread(cluster, work)
    assert "drain" == dict(cluster.state.services[WWW].overrides)["192.0.2.10"].kind
    assert [] == errors


def tab_to(page: Any, tag: str) -> None:
    """Press Tab until an element with this tag has the focus."""
    for _ in range(40):
        page.keyboard.press("Tab")
        if page.evaluate("document.activeElement.tagName") == tag:
            return
    raise AssertionError(f"no {tag} is reached by Tab")


def test_copy_ds_record_with_the_keyboard(cluster: FakeCluster) -> None:
    copied: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport={"width": 390, "height": 800}) as page:
            page.context.grant_permissions(["clipboard-read", "clipboard-write"])
            page.goto("/zones/example.org")
            page.get_by_role("button", name="Sign zone").press("Enter")
            page.get_by_role("button", name="Commit").press("Enter")
            field = page.get_by_label("DS record for the registrar")
            field.focus()
            assert field.evaluate("each => each.scrollHeight <= each.clientHeight")
            page.keyboard.press("Tab")
            page.keyboard.press("Enter")
            page.get_by_role("button", name="Copied").wait_for()
            copied.extend((page.evaluate("navigator.clipboard.readText()"), field.input_value()))

    run_in_thread(cluster, work)
    assert copied[0] == copied[1]
    assert " 13 2 " in copied[0]


def test_login_and_logout(cluster: FakeCluster) -> None:
    secret = "qdns_operator_of_the_pages"
    tokens = (Token("ops", hashlib.sha256(secret.encode()).hexdigest(), ("endpoints:operate",)),)
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors) as page:
            page.goto("/")
            page.get_by_label("Token").fill(secret)
            page.keyboard.press("Enter")
            page.get_by_role("link", name="www.example.org").click()
            page.locator("summary").first.click()
            page.get_by_label("Reason").first.fill("CHG-79")
            page.get_by_role("button", name="Drain", exact=True).first.click()
            page.get_by_text("by ops: CHG-79").first.wait_for()
            page.get_by_role("button", name="log out").click()
            page.get_by_label("Token").wait_for()

    run_in_thread(cluster, work, tokens=tokens, trusted_loopback=False)
    assert not [each for each in errors if "401" not in each]


def test_drain_without_javascript(cluster: FakeCluster) -> None:
    errors: list[str] = []

    def work(server: ApiServer) -> None:
        with page_of(server, errors, java_script_enabled=False) as page:
            page.goto(SERVICE)
            page.locator("summary").first.click()
            page.get_by_label("Reason").first.fill("CHG-78")
            page.get_by_role("button", name="Drain", exact=True).first.click()
            page.get_by_text("Committed at index").wait_for()

    run_in_thread(cluster, work)


def test_untouched_forms_change_nothing(cluster: FakeCluster) -> None:
    api = Node(cluster).api(cluster)
    service = {
        "healthcheck": "tcp://{}:1",
        "endpoints": [{"address": "192.0.2.1", "site": "fra", "tags": ["a", "b"]}],
    }
    rules = {"rule": "40%", "flap_limit": {"hold": "9s"}, "failback": "manual", "fallback": ["192.0.2.9"]}
    target = {"type": "rfc2136", "server": "127.0.0.1:1", "zones": ["a.test", "b.test"], "fence": True}
    api.put(f"/v1{SERVICE}", json=service | rules).raise_for_status()
    api.put("/v1/push/knot", json=target | {"min_interval": "5s", "ownership": "name"}).raise_for_status()

    def work(server: ApiServer) -> None:
        with page_of(server, []) as page:
            for path, button in (
                (f"{SERVICE}/edit", "Show changes"),
                (f"{SERVICE}/edit", "Change 192"),
                ("/settings/push", "Show changes"),
            ):
                page.goto(path)
                if path == "/settings/push":
                    page.get_by_text("Edit or delete").click()
                page.get_by_role("button", name=button).click()
                page.get_by_text("No changes.").wait_for()

    run_in_thread(cluster, work, tables__push_target=api.context.tables.push_target)


def test_accessibility_of_every_page(cluster: FakeCluster) -> None:
    cluster.vote("192.0.2.10", True)
    cluster.vote("2001:db8::12", False, evidence="HTTP 503")
    cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), cluster.now_ms // 1000))
    cluster.do(
        ReportPush("knot", "ns1", 1, ok=False, detail="192.0.2.53:5300 refuses connections; does it run?")
    )
    secret, scope = (
        "qdns_admin_of_the_pages",
        "records:write zone=example.org name=**.lab.example.org type=A,AAAA",
    )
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
            for path in PAGES:
                page.goto(path)
                page.evaluate("document.querySelectorAll('details').forEach(each => each.open = true)")
                assert (path, 360) == (path, page.evaluate("document.documentElement.scrollWidth"))
                if AXE.exists():
                    page.evaluate(AXE.read_text())
                    found.extend(f"{path}: {each}" for each in accessibility_errors(page))
                    page.emulate_media(color_scheme="dark")
                    found.extend(
                        f"{path}, dark: {each}" for each in accessibility_errors(page, "color-contrast")
                    )
                    page.emulate_media(color_scheme="light")

    run_in_thread(cluster, work, status_page=StatusPage({"Web shop": WWW}))
    assert [] == found
    assert [] == errors
    if not AXE.exists():
        pytest.skip("axe-core, which .ci/run installs, is missing: only the width was checked")


def accessibility_errors(page: Any, *rules: str) -> list[str]:
    """Return the violations found by axe, with their first element."""
    options = {"resultTypes": ["violations"], **({"runOnly": list(rules)} if rules else {})}
    result = page.evaluate("options => axe.run(document, options)", options)
    return [f"{each['id']}: {json.dumps(each['nodes'][0]['html'])[:200]}" for each in result["violations"]]


@contextmanager
def two_nodes(cluster: FakeCluster, **fields: Any) -> Iterator[tuple[ApiServer, ApiServer, Callable[[], None]]]:
    """Serve a cluster at ns1 and ns2; also yields a function that stops ns1."""
    dead = f"http://127.0.0.1:{free_ports(1)[0]}"
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    def wait_for(work: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(work, loop).result(20)

    # Both nodes read this dict. The URL of a node is filled in when it has its port.
    urls = {"ns1": dead, "ns2": dead, "ns3": dead}
    servers = {
        name: ApiServer(SETTINGS, cluster.context(node=name, peer_urls=urls, **fields))
        for name in ("ns1", "ns2")
    }
    try:
        for name, server in servers.items():
            wait_for(server.start())
            urls[name] = f"http://{server.addresses[0]}"
        yield servers["ns1"], servers["ns2"], lambda: wait_for(servers["ns1"].stop())
    finally:
        for server in servers.values():
            wait_for(server.stop())
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def test_page_switches_to_another_node(cluster: FakeCluster) -> None:
    """A form with input stays: it offers links to the other nodes."""
    errors: list[str] = []
    with two_nodes(cluster) as (first, second, kill), page_of(first, errors) as page:
        page.goto(f"{SERVICE}?span=24h")
        page.get_by_text("● live, served by ns1").wait_for()
        writing = page.context.new_page()
        writing.goto(SERVICE)
        writing.locator("summary").first.click()
        writing.get_by_label("Reason").first.fill("CHG-80")
        kill()
        page.get_by_text("● live, served by ns2").wait_for(timeout=25_000)
        assert f"http://{second.addresses[0]}{SERVICE}?span=24h" == page.url
        offered = writing.get_by_role("alert")
        offered.get_by_text("✓ ready").wait_for(timeout=25_000)
        assert ["ns2 ✓ ready", "ns3 ✕ no answer"] == [
            " ".join(each.split()) for each in offered.get_by_role("listitem").all_inner_texts()
        ]
        assert "CHG-80" == writing.get_by_label("Reason").first.input_value()
        offered.get_by_role("link", name="ns2").click()
        writing.get_by_text("● live, served by ns2").wait_for()
        assert f"http://{second.addresses[0]}{SERVICE}" == writing.url
        # The node that stops refuses connections, or says 503 on those that are open.
        assert not [fault for fault in errors if "net::ERR_" not in fault and "503" not in fault]


def test_page_with_login_offers_other_nodes(cluster: FakeCluster) -> None:
    secret = "qdns_operator_of_the_pages"
    tokens = (Token("ops", hashlib.sha256(secret.encode()).hexdigest(), ("endpoints:operate",)),)
    errors: list[str] = []

    def log_in(page: Any) -> None:
        page.get_by_label("Token").fill(secret)
        page.keyboard.press("Enter")

    with (
        two_nodes(cluster, tokens=tokens, trusted_loopback=False) as (first, _second, kill),
        page_of(first, errors) as page,
    ):
        page.goto(SERVICE)
        log_in(page)
        page.get_by_text("● live, served by ns1").wait_for()
        address = first.addresses[0]
        kill()
        offered = page.get_by_role("alert")
        offered.get_by_text("✓ ready").wait_for(timeout=25_000)
        assert "login required" in offered.inner_text()
        assert f"http://{address}{SERVICE}" == page.url
        page.context.clear_cookies()  # those of 127.0.0.1 hold for all its ports, those of two hosts do not
        offered.get_by_role("link", name="ns2").click()
        log_in(page)
        page.get_by_text("● live, served by ns2").wait_for()
        assert page.url.endswith(SERVICE)


@pytest.mark.parametrize("width", [1440, 390])
def test_long_values_do_not_overlap(cluster: FakeCluster, width: int) -> None:
    name = from_text("a-long-name-of-a-host.example.org")
    cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(name, 16, 2_147_483_647, [b"\x63" + b"x" * 99])),)))
    cluster.do(SetOverrides((EndpointKey(WWW, "2001:db8::12"),), "down"), reason="a long reason " * 5)
    boxes = """selector => [...document.querySelectorAll(selector)].map(each => {
        const range = document.createRange(); range.selectNodeContents(each);
        const box = range.getBoundingClientRect(); return [box.left, box.right, box.top, box.bottom]; })"""

    def work(server: ApiServer) -> None:
        with page_of(server, [], viewport={"width": width, "height": 900}) as page:
            page.goto("/zones/example.org")
            assert all(bottom - top < 30 for _, _, top, bottom in page.evaluate(boxes, ".records td.number"))
            page.goto("/activity")
            kinds, subjects = (
                page.evaluate(boxes, f".events tbody {part}") for part in ("th", "td:nth-child(4)")
            )
            for kind, subject in zip(kinds, subjects, strict=True):
                assert kind[1] <= subject[0] or kind[3] <= subject[2] + 1

    run_in_thread(cluster, work)
