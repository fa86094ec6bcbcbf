"""Opens the dashboard in Chromium."""

import asyncio
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import httpx
import pytest

from node.api.http.routes import ROUTES
from node.api.server import ApiServer
from node.dashboard.layout import render_problem_page
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import serve
from tests.support.wait import wait_until

CHROMIUM = shutil.which("chromium-headless-shell")
AXE = Path(__file__).parents[2] / ".ci" / "axe" / "axe.min.js"
BROWSER_MARKS = [
    pytest.mark.live,
    pytest.mark.skipif(CHROMIUM is None, reason="chromium-headless-shell is missing"),
]
"""The ``pytestmark`` of a module with browser tests."""
PATH_VALUES = {
    "zone": "example.org",
    "fqdn": "www.example.org",
    "index": "1",
    "address": "192.0.2.10",
    "name": "knot",
    "class": "office",
}

sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is missing")


@contextmanager
def new_browser() -> Iterator[Any]:
    """Start Chromium. Tests that run in one thread can share it."""
    with sync_api.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield browser
        browser.close()


@pytest.fixture(name="shared_browser", scope="module")
def _shared_browser() -> Iterator[Any]:
    """One browser for the tests of a module: its start takes more processor time than most of them."""
    with new_browser() as browser:
        yield browser


def in_thread[T](work: Callable[[], T]) -> T:
    """Playwright's event loop runs in the test's thread, so ``Api`` cannot start its own there."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


@contextmanager
def page_of(server: ApiServer | str, errors: list[str], browser: Any = None, **options: Any) -> Iterator[Any]:
    """Open a page for a server or its address, by default in a new browser; console errors are added to ``errors``."""
    address = server if isinstance(server, str) else server.addresses[0]
    options.setdefault("timezone_id", "UTC")  # pages must not depend on the time zone of the machine
    with (
        nullcontext(browser) if browser else new_browser() as running,
        running.new_context(base_url=f"http://{address}", **options) as context,
    ):
        page = context.new_page()
        page.on("console", lambda each: errors.append(each.text) if each.type in ("error", "warning") else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page


def page_paths() -> list[str]:
    """Return a path for every page that is registered."""
    routes = [
        route for route in ROUTES if route.method == "GET" and route.render_problem is render_problem_page
    ]
    return [route.pattern.format(**PATH_VALUES) for route in routes if route.scope is not None]


def run_in_thread(cluster: FakeCluster, work: Callable[[ApiServer], None], **fields: Any) -> None:
    """Call a function in a thread while the cluster is served."""

    async def go(server: ApiServer, _client: httpx.AsyncClient) -> None:
        await asyncio.to_thread(work, server)

    serve(cluster, go, limit_s=600, **fields)


def settle(page: Any) -> None:
    """Wait until a page has the response to a click, and takes the next gesture."""
    page.locator("html:not([data-writing]) body:not([aria-busy])").wait_for(state="attached")
    page.wait_for_load_state()


def box_of(target: Any) -> dict[str, float]:
    """Return the place and size of a locator. A live update can replace its element while it is measured."""
    boxes = []

    def measure() -> object:
        boxes.append(target.bounding_box())
        return boxes[-1]

    wait_until(measure, "the element is visible", timeout_s=10.0)
    return dict(boxes[-1])


def tab_to(page: Any, target: Any) -> None:
    """Press Tab until the element of a locator has the focus."""
    target.wait_for()
    for _ in range(150):
        if target.evaluate("element => element === document.activeElement"):
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"Tab does not reach {target}")


def page_defects(page: Any) -> list[str]:
    """Return whether the page scrolls sideways, and what axe finds in both themes if ``.ci/run`` has installed it."""
    overflow = page.evaluate("document.documentElement.scrollWidth - innerWidth")
    defects = [f"{overflow} pixels too wide"] if overflow > 0 else []
    if not AXE.exists():
        return defects
    page.evaluate(AXE.read_text())
    for theme, options in (("dark", {"runOnly": ["color-contrast"]}), ("light", {})):
        page.emulate_media(color_scheme=theme)
        result = page.evaluate(
            "options => axe.run(document, options)", {"resultTypes": ["violations"], **options}
        )
        defects += [f"{theme}: {rule['id']}: {rule['nodes'][0]['html'][:200]}" for rule in result["violations"]]
    return defects
