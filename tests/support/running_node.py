"""A whole node in this process."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from node.api.context import ApiContext
from node.daemon import run
from node.daemon.api_component import ApiComponent
from node.daemon.lifetime import Lifetime
from node.daemon.settings import DevSettings, dev_settings
from node.daemon.systemd import SystemdNotifier


@contextlib.asynccontextmanager
async def running_node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ApiComponent]:
    """Start the node, and yield its API when it is ready."""
    apis = []

    def make_api(config: Any, secrets: Any, context: ApiContext, sockets: Any) -> ApiComponent:
        apis.append(ApiComponent(config, secrets, context, sockets))
        return apis[0]

    monkeypatch.setattr(run, "ApiComponent", make_api)
    monkeypatch.setattr(run, "tune_interpreter", lambda: None)  # it would outlast the test
    settings = dev_settings(DevSettings(None, dns_port=0, api_port=0, with_demo=False))
    async with contextlib.AsyncExitStack() as stack:
        await run._start_all(stack, settings, None, SystemdNotifier(), Lifetime())
        async with asyncio.timeout(60):
            while not apis[0]._context.cluster.status().ready:  # noqa: ASYNC110 - no event tells
                await asyncio.sleep(0.01)
        yield apis[0]
