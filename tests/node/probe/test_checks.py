"""Composite checks."""

import asyncio
import socket
import time

import pytest

from node.health.check import Check, Part
from node.probe.checks import Deadline, NodeTooBusy, ProbeResources, combine_results, run
from node.probe.result import ProbeResult
from node.zone.name import from_text
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import listening, responds

GOOD = ProbeResult(True, 3, "HTTP 200", True)
BAD = ProbeResult(False, 7, "HTTP 503", True)
UNTRIED = ProbeResult(False, 0, "may not ping", tried=False)
HTTP = Check("http", 80)


def combine(results, min_passing=0, must=(), observe=()):
    parts = tuple(Part(HTTP, index in must, index in observe) for index in range(len(results)))
    return combine_results(Check("composite", 0, parts=parts, min_passing=min_passing), results)


CASES = [
    ([GOOD, GOOD], {}, True),
    ([GOOD, BAD], {}, False),
    ([GOOD, BAD], {"min_passing": 1}, True),
    ([BAD, BAD], {"min_passing": 1}, False),
    ([GOOD, GOOD, BAD], {"min_passing": 2}, True),
    ([GOOD, BAD, BAD], {"min_passing": 2}, False),
    ([BAD, GOOD, GOOD], {"min_passing": 1, "must": {0}}, False),
    ([GOOD, BAD, BAD], {"min_passing": 1, "must": {0}}, True),
    ([GOOD, BAD], {"observe": {1}}, True),
    ([BAD, GOOD], {"observe": {1}}, False),
    ([BAD, GOOD], {"min_passing": 1, "observe": {1}}, False),
]


@pytest.mark.parametrize(("results", "options", "up"), CASES)
def test_composite_result(results, options, up):
    """min_passing parts are needed, and all ``must`` parts. ``observe`` parts never count."""
    result = combine(results, **options)
    assert result.up == up
    assert result.tried is True


UNTRIED_CASES = [
    ([GOOD, UNTRIED], {}, False, False),
    ([BAD, UNTRIED], {}, False, True),
    ([GOOD, UNTRIED], {"min_passing": 1}, True, True),
    ([BAD, UNTRIED], {"min_passing": 1}, False, False),
    ([GOOD, UNTRIED], {"min_passing": 1, "must": {1}}, False, False),
    ([GOOD, UNTRIED], {"observe": {1}}, True, True),
]


@pytest.mark.parametrize(("results", "options", "up", "tried"), UNTRIED_CASES)
def test_composite_with_untried_parts(results, options, up, tried):
    """The result is untried if the untried part could have changed it."""
    result = combine(results, **options)
    assert result.up == up
    assert result.tried == tried


def test_composite_evidence():
    assert combine([GOOD, BAD]).evidence == "1 of 2 good, 2 needed; http 80: HTTP 503"
    assert combine([GOOD, BAD], observe={1}).evidence == "1 of 1 good, 1 needed; http 80: HTTP 503"
    long = ProbeResult(False, 0, "x" * 150, True)
    assert len(combine([long] * 8).evidence) == 300
    assert combine([GOOD, BAD]).latency_ms == 7


def test_parts_are_probed_in_parallel():
    async def main():
        async with (
            listening(responds(b"HTTP/1.1 200 OK\r\n\r\n")) as web,
            listening(faulty_servers.never_answers) as silent,
        ):
            slow = Part(Check("tcp", silent.port, expect="x"))
            check = Check("composite", 0, parts=(slow, slow, Part(Check("http", web.port))), min_passing=1)
            return await run(check, from_text("www.example.test"), "127.0.0.1", 0.3)

    result = asyncio.run(main())
    assert result.up is True
    assert result.answered is True
    assert result.evidence.startswith("1 of 3 good, 1 needed; tcp ")


def block(seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pass


def test_timeout():
    async def main():
        with pytest.raises(TimeoutError):
            async with Deadline(0.05):
                await asyncio.sleep(10)
        await asyncio.sleep(0)
        assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


def test_no_timeout_after_block_ends():
    async def main():
        async with Deadline(0.02):
            await asyncio.sleep(0)
        await asyncio.sleep(0.04)
        return "done"

    assert asyncio.run(main()) == "done"


def test_cancellation_is_not_a_timeout():
    async def wait(timeout_s=0.03):
        async with Deadline(timeout_s):
            await asyncio.sleep(60)

    async def main(delay):
        task = asyncio.create_task(wait(30))
        asyncio.get_running_loop().call_later(delay, task.cancel)
        with pytest.raises((asyncio.CancelledError, TimeoutError)) as caught:
            await task
        return caught.type

    assert asyncio.CancelledError is asyncio.run(main(0.01))

    async def cancel_at_deadline():
        task = asyncio.create_task(wait())
        await asyncio.sleep(0)
        loop = asyncio.get_running_loop()
        loop.call_at(loop.time() + 0.03, task.cancel)
        block(0.04)
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cancel_at_deadline())


def test_response_during_blocked_loop_counts():
    async def main():
        async with listening(responds(b"HTTP/1.1 200 OK\r\n\r\n")) as server:
            asyncio.get_running_loop().call_soon(block, 0.4)
            return await run(Check("http", server.port), from_text("www.example.test"), "127.0.0.1", 0.2)

    result = asyncio.run(main())
    assert result.up is True
    assert result.evidence == "HTTP 200"


def test_timeout_after_blocked_loop():
    """The blocked time is added once, at most a whole timeout."""

    async def main():
        loop = asyncio.get_running_loop()
        loop.call_soon(block, 0.5)
        started = time.monotonic()
        with pytest.raises(TimeoutError):
            async with Deadline(0.1):
                await asyncio.sleep(10)
        return time.monotonic() - started

    assert asyncio.run(main()) > 0.52


def test_repeatedly_blocked_loop_raises_node_too_busy():
    async def main():
        loop = asyncio.get_running_loop()
        end_s = loop.time() + 10

        def block_in_pieces():
            block(0.25)
            if loop.time() < end_s:
                loop.call_later(0.001, block_in_pieces)

        loop.call_soon(block_in_pieces)
        with pytest.raises(NodeTooBusy):
            async with Deadline(0.5):
                await asyncio.sleep(10)
        end_s = 0

    asyncio.run(main())


def test_probe_on_busy_node_is_untried():
    async def main():
        loop = asyncio.get_running_loop()

        def block_again():
            block(0.6)
            loop.call_later(0.01, block_again)

        with socket.create_server(("127.0.0.1", 0)) as silent:  # accepts by its backlog, and never answers
            loop.call_soon(block_again)
            return await run(
                Check("http", silent.getsockname()[1]),
                from_text("www.example"),
                "127.0.0.1",
                0.1,
                ProbeResources(),
            )

    result = asyncio.run(main())
    assert result.up is False
    assert result.tried is False
    assert result.evidence == "this node is too busy to check"


def test_blocked_event_loop_does_not_count_against_a_connection(monkeypatch):
    monkeypatch.setattr("node.probe.checks.AUTO_RESPONSE_S", 0.2)
    monkeypatch.setattr("node.probe.checks.AUTO_TIMEOUT_S", faulty_servers.PATIENCE_S)

    async def main():
        with faulty_servers.full_backlog() as port:
            running = asyncio.ensure_future(
                run(Check("tcp", port), from_text("www.example"), "127.0.0.1", None)
            )
            while not running.done():
                await asyncio.sleep(0)
                time.sleep(0.25)  # noqa: ASYNC251 - this is the busy node
            return running.result()

    result = asyncio.run(main())
    assert result.evidence == "this node is too busy to check"
    assert result.tried is False
