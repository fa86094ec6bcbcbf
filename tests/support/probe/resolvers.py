"""A resolver whose answers a test sets."""

import asyncio
from collections import Counter

from node.probe.hosts.resolver import AddressAnswer, Resolver
from node.zone.name import Name, format_name
from node.zone.rrset import AAAA, A

SERVFAIL = AddressAnswer(error="192.0.2.53:53: SERVFAIL")
HANGS = AddressAnswer(error="192.0.2.53:53: no response")
"""This answer takes the whole timeout."""


class StubResolver(Resolver):
    """Names without an answer do not exist."""

    def __init__(self) -> None:
        super().__init__()
        self.answers: dict[tuple[str, int], AddressAnswer] = {}
        self.queries: Counter[tuple[str, int]] = Counter()
        self.running = self.running_max = 0

    def put(self, name: str, *addresses: str, ttl_s: int = 5, cnames: tuple[Name, ...] = ()) -> None:
        self.answers[name, A] = AddressAnswer(
            tuple(text for text in addresses if ":" not in text), ttl_s, cnames
        )
        self.answers[name, AAAA] = AddressAnswer(
            tuple(text for text in addresses if ":" in text), ttl_s, cnames
        )

    def fail(self, name: str, answer: AddressAnswer = SERVFAIL) -> None:
        self.answers[name, A] = self.answers[name, AAAA] = answer

    async def look_up(self, name: Name, type_: int, timeout_s: float) -> AddressAnswer:
        self.queries[format_name(name), type_] += 1
        answer = self.answers.get((format_name(name), type_), AddressAnswer(is_nxdomain=True))
        self.running += 1
        self.running_max = max(self.running_max, self.running)
        try:
            await asyncio.sleep(timeout_s if answer is HANGS else 0)
        finally:
            self.running -= 1
        return answer
