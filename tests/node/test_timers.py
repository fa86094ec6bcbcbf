"""Periodic tasks wake up together."""

import asyncio
from unittest.mock import Mock

from node.util.timers import next_period
from tests.support.probe.virtual_time import run_virtually


def test_tasks_share_a_timer_that_outlasts_a_cancelled_one() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        await next_period(1.0)
        await asyncio.sleep(0.8)
        started_s = loop.time()
        loop.call_at = Mock(wraps=loop.call_at)
        cancelled, *others = (asyncio.create_task(next_period(period_s)) for period_s in (0.25, 0.5, 1.0))
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.gather(*others)
        assert loop.call_at.call_count == 1
        assert round(loop.time() - started_s, 3) == 0.2

    run_virtually(main)
