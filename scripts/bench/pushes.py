"""The time from a verdict until a DNS provider has the failover, by the number of domains in the account.

Three pushers and the real clients run against the stand-ins of the tests, which enforce each provider's rates. Each
request takes 50 ms. The clock skips idle time but counts processor time, so a first push of half an hour takes seconds.
"""

import argparse
import asyncio
import logging
import random
import statistics
import time
from typing import NamedTuple

import structlog

from node.push.pacing import now
from scripts.bench.support.progress import counted
from tests.support.push.memory_target import VirtualLoop, until
from tests.support.push.nodes import PusherNodes
from tests.support.push.provider_account import ADDRESSES, ProviderAccount, www_of
from tests.support.push.providers import FAKES

DEAD, ALIVE = ADDRESSES
LIMIT_S = 7_200


class BusyLoop(VirtualLoop):
    """A virtual clock that also advances while the processor works."""

    def time(self) -> float:
        return self.now + time.process_time()


class Figures(NamedTuple):
    first_push_s: float
    failovers_s: list[float]
    all_failovers_s: float
    throttled: int


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--providers", nargs="+", choices=FAKES, default=list(FAKES), help="default: all")
    parser.add_argument("--domains", nargs="+", type=int, default=[1, 30, 300], help="default: 1 30 300")
    parser.add_argument("--rounds", type=int, default=9, help="failovers of one service (default %(default)s)")


def run(arguments: argparse.Namespace) -> int:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    print(
        "| provider | domains | one service: median, worst | one server in all domains | first push | throttled |"
    )
    print("|---|---|---|---|---|---|")
    for kind in counted(arguments.providers, "provider"):
        for count in counted(arguments.domains, "size"):
            account = ProviderAccount(kind)
            account.create_loop = BusyLoop
            figures = account.run(measure(account, account.add_domains(count), count, arguments.rounds))
            one = f"{statistics.median(figures.failovers_s):.2f} s, {max(figures.failovers_s):.2f} s"
            others = f"{figures.all_failovers_s:.1f} s | {figures.first_push_s:.0f} s | {figures.throttled}"
            print(f"| {kind} | {count} | {one} | {others} |", flush=True)
    return 0


async def measure(account: ProviderAccount, nodes: PusherNodes, count: int, rounds: int) -> Figures:
    choices = random.Random(count)

    async def change(numbers: list[int], *, is_up: bool) -> float:
        """Return the seconds until the provider has the verdict in these domains."""
        for number in numbers:
            nodes.log.vote(DEAD, up=is_up, fqdn=www_of(number))
        started = now()
        waiting = list(numbers)
        while waiting:
            waiting = [number for number in waiting if (DEAD in account.www_texts(number)) != is_up]
            await asyncio.sleep(0.002 if len(numbers) == 1 else 0.1)
        return now() - started

    async with nodes.running():
        first_push_s = await until(nodes.is_synced, "synced", LIMIT_S, every_s=1)
        failovers_s = []
        for _ in range(rounds):
            # The moments are spread over a round of verifying, so that some failovers meet it.
            await asyncio.sleep(choices.uniform(60, 120))
            numbers = [choices.randrange(count)]
            failovers_s.append(await change(numbers, is_up=False))
            await change(numbers, is_up=True)
        await asyncio.sleep(300)
        all_failovers_s = await change(list(range(count)), is_up=False)
    return Figures(first_push_s, failovers_s, all_failovers_s, account.fake.throttled)
