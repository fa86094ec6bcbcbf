"""Clients of push targets work outside the event loop."""

import asyncio
import threading

import pytest

from node.push import rfc2136
from node.push.clients import create_threaded_client
from node.push.delivery import PushReplacement
from node.push.settings import PusherSettings
from node.state.model.command_types import Target
from tests.support.push.memory_target import WWW, ZONE, A, rrset
from tests.support.push.scripted_server import ScriptedServer, reply


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_slow_records_do_not_stop_the_event_loop(is_cancelled: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """An attempt that is cancelled meanwhile sends nothing: another node may have pushed newer records by then."""
    server = ScriptedServer(lambda wire, _: reply(wire))
    has_begun = threading.Event()
    may_continue = threading.Event()
    has_ended = threading.Event()
    replace = rfc2136.Rfc2136.replace
    convert = rfc2136.library_rdataset

    def convert_slowly(records):
        has_begun.set()
        assert may_continue.wait(30)
        return convert(records)

    async def replace_and_note(*arguments):
        try:
            await replace(*arguments)
        finally:
            has_ended.set()

    monkeypatch.setattr(rfc2136, "library_rdataset", convert_slowly)
    monkeypatch.setattr(rfc2136.Rfc2136, "replace", replace_and_note)

    async def push() -> None:
        async with server.running() as address:
            client = create_threaded_client(
                Target(name="far", kind="rfc2136", server=address), PusherSettings()
            )
            change = PushReplacement(WWW, A, None, rrset("www", "A", "192.0.2.1"))
            task = asyncio.create_task(client.replace(ZONE, [change]))
            assert await asyncio.to_thread(has_begun.wait, 30)
            if is_cancelled:
                task.cancel()
                await asyncio.wait([task])
            may_continue.set()
            assert await asyncio.to_thread(has_ended.wait, 30)
            if not is_cancelled:
                await task

    asyncio.run(push())
    assert server.transports == ([] if is_cancelled else ["udp"])
