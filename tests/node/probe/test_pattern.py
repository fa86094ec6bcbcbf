"""Regular expressions for response bodies: searches have a time limit."""

import asyncio

import pytest

from node.health.check import Check
from node.probe import pattern
from node.probe.checks import ProbeResources, run
from node.probe.pattern import NotSearched, Patterns, PatternTooSlow, cannot_backtrack
from node.zone.name import from_text
from tests.node.probe.faulty_servers import listening, responds


def search(*searches, then=None):
    """Search several texts with one worker process."""

    async def main():
        patterns = Patterns()
        try:
            return [await patterns.search(*arguments) for arguments in searches]
        finally:
            await patterns.close()

    return asyncio.run(main())


def test_cannot_backtrack():
    """Only such patterns are searched in the event loop."""
    assert [cannot_backtrack(text) for text in ("healthy", "^ok$", '"status": "ok"', r"[a-f]\.x")] == [True] * 4
    branching = ("a*", "a+", "a?", "a{3}", "a|b", "(a)", r"(.)\1", "a" * 201)
    assert [cannot_backtrack(text) for text in branching] == [False] * 8


def test_search():
    searches = [("ok", "it is ok"), ("^ok$", "it is ok"), ("o+k", "it is ook"), ("(x|y)z", "it is ok")]
    assert search(*searches) == [True, False, True, False]


@pytest.mark.parametrize("pattern", ["[", "("], ids=["event loop", "worker"])
def test_invalid_pattern_is_not_searched(pattern):
    """So the node does not vote: another version of Python has accepted the pattern."""

    async def main():
        patterns = Patterns()
        try:
            with pytest.raises(NotSearched, match="this node cannot compile expect_body"):
                await patterns.search(pattern, pattern)
            assert await patterns.search("a+", "a")
        finally:
            await patterns.close()

    asyncio.run(main())


def test_slow_pattern_is_stopped():
    """It is not searched again, and other patterns are."""

    async def main():
        patterns = Patterns()
        text = "a" * 3000 + "!"
        try:
            with pytest.raises(PatternTooSlow):
                await patterns.search("(a+)+$", text)
            assert patterns._worker is None
            with pytest.raises(PatternTooSlow):
                await patterns.search("(a+)+$", text)
            assert patterns._worker is None  # nobody was asked again
            assert await patterns.search("a+!", text)
        finally:
            await patterns.close()

    asyncio.run(main())


def test_slow_search_does_not_block_event_loop():
    async def main():
        patterns = Patterns()
        await patterns.search("a+", "a")
        slow = asyncio.create_task(patterns.search("(a+)+$", "a" * 3000 + "!"))
        turns = 0
        while not slow.done():
            await asyncio.sleep(0.005)
            turns += 1
        with pytest.raises(PatternTooSlow):
            slow.result()
        await patterns.close()
        return turns

    assert asyncio.run(main()) > 3


def test_cancelled_search_has_no_effect_on_next():
    async def main():
        patterns = Patterns()
        try:
            for _ in range(5):
                slow = asyncio.create_task(patterns.search("a+b", "ab" * 30_000))
                await asyncio.sleep(0)
                slow.cancel()
                assert not await patterns.search("x+y", "ab")
        finally:
            await patterns.close()

    asyncio.run(main())


def slow_worker(tmp_path, seconds):
    """Write a worker that starts after a delay."""
    path = tmp_path / "worker.py"
    path.write_text(
        f"import time, runpy\ntime.sleep({seconds})\nrunpy.run_path({str(pattern._WORKER)!r}, run_name='__main__')\n"
    )
    return path


def test_probes_during_worker_start_are_untried(tmp_path, monkeypatch):
    monkeypatch.setattr(pattern, "_WORKER", slow_worker(tmp_path, 0.6))

    async def main():
        resources = ProbeResources()
        options = {"expect_body": "(?i)HEALTHY"}
        results = []
        async with listening(responds(b"HTTP/1.1 200 OK\r\n\r\nhealthy")) as server:
            while not results or (not results[-1].up and len(results) < 100):
                check = Check("http", server.port, **options)
                results.append(await run(check, from_text("a.test"), "127.0.0.1", 0.25, resources))
        await resources.close()
        return results

    *first, last = asyncio.run(main())
    assert last.up
    assert first
    assert not any(each.tried for each in first)


def test_a_killed_worker_is_replaced():
    """At most one search fails."""

    async def main():
        patterns = Patterns()
        assert await patterns.search("a+", "a")
        patterns._worker._process.kill()
        matches = []
        for _ in range(3):
            try:
                matches.append(await patterns.search("a+", "a"))
            except PatternTooSlow:
                raise
            except NotSearched:
                continue
        await patterns.close()
        return matches

    assert len(asyncio.run(main())) >= 2


def test_worker_that_cannot_start(monkeypatch):
    monkeypatch.setattr("sys.executable", "/nowhere/python")

    async def main():
        patterns = Patterns()
        for _ in range(2):
            with pytest.raises(NotSearched, match="the process that searches bodies did not start"):
                await patterns.search("a+", "a")
        await patterns.close()

    asyncio.run(main())


def test_slow_body_does_not_affect_other_endpoints():
    async def main():
        patterns = Patterns()
        for source in ("one", "one"):
            with pytest.raises(PatternTooSlow):
                await patterns.search("(a+)+$", "a" * 3000 + "!", source)
        assert await patterns.search("(a+)+$", "a", "two")
        await patterns.close()

    asyncio.run(main())
