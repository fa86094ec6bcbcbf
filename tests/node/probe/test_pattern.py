"""Regular expressions for response bodies: searches have a time limit."""

import asyncio
import signal

import pytest

from node.health.check import Check
from node.probe import pattern
from node.probe.checks import ProbeResources, run
from node.probe.pattern import NotSearched, Patterns, PatternTooSlow, cannot_backtrack
from node.zone.name import from_text
from tests.support.probe.faulty_servers import PATIENCE_S, listening, responds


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
        worker = patterns._worker._process
        worker.send_signal(signal.SIGSTOP)  # the search cannot end before the event loop has had its turns
        try:
            slow = asyncio.create_task(patterns.search("(a+)+$", "a" * 3000 + "!"))
            for _ in range(20):
                await asyncio.sleep(0)
            assert not slow.done()
            worker.send_signal(signal.SIGCONT)
            with pytest.raises(PatternTooSlow):
                await slow
        finally:
            await patterns.close()

    asyncio.run(main())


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


def slow_worker(may_start):
    """Write a worker that starts when this file exists."""
    path = may_start.with_name("worker.py")
    path.write_text(
        "import os, runpy, time\n"
        f"while not os.path.exists({str(may_start)!r}): time.sleep(0.01)\n"
        f"runpy.run_path({str(pattern._WORKER)!r}, run_name='__main__')\n"
    )
    return path


def test_probes_during_worker_start_are_untried(tmp_path, monkeypatch):
    may_start = tmp_path / "may-start"
    monkeypatch.setattr(pattern, "_WORKER", slow_worker(may_start))

    async def main():
        resources = ProbeResources()
        async with listening(responds(b"HTTP/1.1 200 OK\r\n\r\nhealthy")) as server:
            check = Check("http", server.port, expect_body="(?i)HEALTHY")
            fqdn = from_text("a.test")
            results = [await run(check, fqdn, "127.0.0.1", 0.25, resources) for _ in range(2)]
            may_start.touch()
            results.append(await run(check, fqdn, "127.0.0.1", PATIENCE_S, resources))
        await resources.close()
        return results

    *first, last = asyncio.run(main())
    assert last.up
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
