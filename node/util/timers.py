"""Timers for periodic work.

They fire at the same moments, because waking up costs an idle node more than the work itself.
"""

import asyncio

_Moment = tuple[asyncio.AbstractEventLoop, float]
_sleepers: dict[_Moment, list[asyncio.Future[None]]] = {}
"""The tasks that wait for each moment.

They share one timer. Separate timers would also be rounded to different milliseconds.
"""


async def next_period(period_s: float) -> None:
    """Sleep until the event loop's clock is a multiple of the period. Use 0.25 s or a multiple of it."""
    loop = asyncio.get_running_loop()
    due_s = (loop.time() // period_s + 1) * period_s
    moment = loop, due_s
    if moment not in _sleepers:
        loop.call_at(due_s, _wake, moment)
        _sleepers[moment] = []
    woken = loop.create_future()
    _sleepers[moment].append(woken)
    await woken


def _wake(moment: _Moment) -> None:
    for woken in _sleepers.pop(moment):
        if not woken.cancelled():
            woken.set_result(None)
