"""A primary can neither fill the cluster or its log, nor keep a zone from expiring."""

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable

from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.refresher import CONFIRMATIONS_S, GRACE_S, Refresher
from node.state.apply.catalogs import CATALOG
from node.state.apply.quotas import zone_usage
from node.state.memory import MemoryUse
from node.state.model.command import ChangeZone, Command, StageImport
from node.state.model.command_types import DeleteRRset
from node.state.model.secondary_types import RequestRefresh
from node.zone.catalog import Catalog
from node.zone.name import format_name
from node.zone.rrset import TXT
from raft.proposal import Committed
from tests.support.dns.log import KEYS
from tests.support.dns.refresher import (
    Pair,
    _pair,  # noqa: F401 - a fixture
    put,
    view_of,
)
from tests.support.state.commands import ONE, SHOP, accept
from tests.support.state.machine import SETTINGS
from tests.support.state.quotas import quota


class Leader:
    """One refresher for several refreshes, with a clock that the test sets."""

    def __init__(self, pair: Pair) -> None:
        self.pair = pair
        self.now_s = 1
        self.server = DnsServer(DnsSettings((pair.address,)), lambda: view_of(pair.primary))
        self.refresher = Refresher(
            lambda: pair.ours.state,
            self._propose,
            lambda: True,
            lambda: KEYS,
            ssl.create_default_context,
            lambda: 1000 * self.now_s,
        )

    async def _propose(self, command: Command, actor: str) -> Committed:
        result = self.pair.ours.do(command, 1000 * self.now_s).result
        return Committed(result.index, result)

    async def refresh(self, now_s: int) -> None:
        self.now_s = now_s
        assert await self.refresher.refresh(self.pair.ours.state, SHOP)

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            await self.server.start()
            await work()
            await self.server.stop()

        asyncio.run(run())


def test_refreshes_without_news_share_an_entry(pair: Pair) -> None:
    leader = Leader(pair)
    index = pair.ours.state.index

    async def work() -> None:
        for now_s in range(2, 10):
            await leader.refresh(now_s)
        assert pair.ours.state.index == index
        await leader.refresher.write_timers(time.monotonic() + CONFIRMATIONS_S)
        assert pair.ours.state.index == index + 1
        assert pair.ours.state.secondary_zones[SHOP].refreshed_ms == 9_000
        accept(pair.ours, RequestRefresh((SHOP,)))
        await leader.refresh(10)
        assert not pair.ours.state.secondary_zones[SHOP].requested

    leader.run(work)


def test_zone_expires_counted_from_a_refresh_that_the_log_lacks(pair: Pair) -> None:
    leader = Leader(pair)
    leader.run(lambda: leader.refresh(100))
    asyncio.run(leader.refresh(99 + SETTINGS.expire_s))
    secondary = pair.ours.state.secondary_zones[SHOP]
    assert secondary.status == "loaded"
    assert secondary.failures == 1
    assert secondary.refreshed_ms == 100_000


def test_zone_expires_while_its_transfer_runs(pair: Pair) -> None:
    leader = Leader(pair)
    started = pair.ours.state

    async def work() -> None:
        statuses = []
        for now_s, monotonic_s in ((0, 0), (0, GRACE_S), (1, 2 * GRACE_S), (1, 3 * GRACE_S)):
            leader.now_s = SETTINGS.expire_s + now_s
            await leader.refresher.write_timers(monotonic_s)
            statuses.append(pair.ours.state.secondary_zones[SHOP].status)
        assert statuses == ["loaded", "loaded", "loaded", "expired"]
        assert await leader.refresher.refresh(started, SHOP)
        assert pair.ours.state.secondary_zones[SHOP].status == "loaded"

    leader.run(work)


def test_zone_cannot_grow_step_by_step_but_can_shrink(pair: Pair) -> None:
    accept(pair.ours, quota(format_name(SHOP), records=23))
    problems = []
    for name in ("a", "b"):
        accept(pair.primary, ChangeZone(SHOP, (put(name),)))
        problems.append(pair.refresh().problem)
    assert problems == [
        "",
        "shop.example would have 24 records, but its quota is 23; an administrator can raise it",
    ]
    accept(pair.ours, quota(format_name(SHOP), records=5), RequestRefresh((SHOP,), force=True))
    accept(pair.primary, ChangeZone(SHOP, tuple(DeleteRRset(put(name).rrset.name, TXT) for name in "ab")))
    assert pair.refresh().problem == ""
    assert pair.is_equal() is True


def test_large_transfer_ends_before_the_log_gets_any_of_it(pair: Pair) -> None:
    accept(pair.ours, quota(format_name(SHOP), records=100))
    accept(pair.primary, ChangeZone(SHOP, tuple(put(f"m{number}") for number in range(1_100))))
    index = pair.ours.state.index
    assert "would have 101 records" in pair.refresh().problem
    assert pair.ours.state.index == index + 1


def test_transfer_that_outgrows_memory_ends_before_the_log_gets_any_of_it(pair: Pair) -> None:
    pair.memory = MemoryUse(100_000_000, 100_000_000, "ns2")
    accept(pair.primary, ChangeZone(SHOP, (put("n1", "b"),)))
    assert pair.refresh().problem == ""
    assert pair.is_equal() is True
    accept(pair.primary, ChangeZone(SHOP, tuple(put(f"m{number}") for number in range(1_100))))
    index = pair.ours.state.index
    assert "not enough memory" in pair.refresh().problem
    assert pair.ours.state.index == index + 1


def test_members_share_the_quota_of_their_catalog() -> None:
    pair = Pair()
    accept(pair.primary, CATALOG.put(Catalog(ONE, ("*",))))
    pair.follow(ONE)
    accept(pair.ours, quota(format_name(ONE), records=zone_usage(pair.ours.state, ONE)["records"] + 19))
    assert f"{format_name(ONE)} would have" in pair.refresh().problem
    accept(pair.ours, quota(format_name(ONE)))
    assert pair.refresh().status == "loaded"


def test_a_primary_has_one_entry_with_records_in_the_log(pair: Pair) -> None:
    refresher = Leader(pair).refresher
    pending: list[Command] = []
    pending_counts = []

    async def propose(command: Command, actor: str) -> Committed:
        pending.append(command)
        await asyncio.sleep(0)
        pending_counts.append(len(pending))
        pending.remove(command)
        return Committed(1, None)

    async def write_parts() -> None:
        await asyncio.gather(*(refresher._write(StageImport(id_, SHOP, 0, (put("www"),))) for id_ in "abc"))

    refresher._propose = propose
    asyncio.run(write_parts())
    assert pending_counts == [1, 1, 1]
