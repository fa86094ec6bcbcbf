"""A process that stops itself right before it sends an update: ADDRESS PLAN IP KNOWN."""

import asyncio
import os
import signal
import sys

from node.config.tsig import TsigSecret
from node.push.delivery import DeliveryOptions, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.errors import PushError
from node.push.rfc2136 import Rfc2136
from tests.support.push.memory_target import WWW, ZONE, A, addresses
from tests.support.push.servers import KEY_NAME, SECRET


async def suspend() -> None:
    os.kill(os.getpid(), signal.SIGSTOP)


async def main(address: str, plan: str, latest_change_index: str, known: str) -> None:
    """Push one plan and print the result."""
    client = Rfc2136(address, KEY_NAME, TsigSecret("hmac-sha256", SECRET))
    desired = DesiredRRset(WWW, A, 5, addresses(latest_change_index), addresses(latest_change_index, known))
    try:
        await deliver(client, ZonePlan(ZONE, (desired,)), DeliveryOptions(int(plan), fence=True), suspend)
    except PushError as error:
        print(error.kind)
    else:
        print("delivered")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
