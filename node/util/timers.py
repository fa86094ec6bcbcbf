"""Periodic work. Waking up costs an idle node more than the work does, so all of it starts at the same moments."""

import asyncio


async def next_period(period_s: float) -> None:
    """Sleep until the event loop's clock is a multiple of the period. Use 0.25 s or a multiple of it."""
    await asyncio.sleep(period_s - asyncio.get_running_loop().time() % period_s)
