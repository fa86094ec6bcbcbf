"""Pushes RRsets to a name server with dynamic updates."""

import asyncio
from typing import Any

from node.config.tsig import TsigSecret
from node.push.delivery import DeliveryOptions, PushReplacement, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.rfc2136 import Rfc2136
from node.zone.name import from_text
from tests.support.push.memory_target import ZONE, A, addresses, replaced_or_raise
from tests.support.push.servers import KEY_NAME, SECRET, NameServer


def client(server: NameServer, secret: str = SECRET, name: str = KEY_NAME) -> Rfc2136:
    return Rfc2136(server.address, name, TsigSecret("hmac-sha256", secret))


def desired(*texts: str, known: tuple[str, ...] = (), name: str = "www", ttl: int = 5) -> DesiredRRset:
    return DesiredRRset(from_text(name, ZONE), A, ttl, addresses(*texts), addresses(*texts, *known))


async def no_guard() -> None:
    """A guard that never stops an update."""


def push(client: Any, *rrsets: DesiredRRset, **options: Any) -> tuple[PushReplacement, ...]:
    return replaced_or_raise(
        asyncio.run(
            deliver(client, ZonePlan(ZONE, rrsets), DeliveryOptions(**{"plan": 1, **options}), no_guard)
        )
    )
