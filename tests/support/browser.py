"""Opens the dashboard in Chromium."""

import asyncio
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import httpx
import pytest

from node.api.server import ApiServer
from tests.node.api.conftest import FakeCluster
from tests.support.api.server import serve

CHROMIUM = shutil.which("chromium")

sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is missing")


@contextmanager
def page_of(server: ApiServer, errors: list[str], **options: Any) -> Iterator[Any]:
    """Open a page in a new browser; console errors are added to ``errors``."""
    with sync_api.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        context = browser.new_context(base_url=f"http://{server.addresses[0]}", **options)
        page = context.new_page()
        page.on("console", lambda each: errors.append(each.text) if each.type in ("error", "warning") else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
        browser.close()


def run_in_thread(cluster: FakeCluster, work: Callable[[ApiServer], None], **fields: Any) -> None:
    """Call a function in a thread while the cluster is served."""

    async def go(server: ApiServer, _client: httpx.AsyncClient) -> None:
        await asyncio.to_thread(work, server)

    serve(cluster, go, limit_s=200, **fields)
