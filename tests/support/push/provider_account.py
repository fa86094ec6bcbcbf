"""The real clients and pushers against a provider's stand-in, in virtual time."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Coroutine, Iterator
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

import requests
from msgspec.structs import replace

from node.cluster.cluster_tables import token_key
from node.push import planning
from node.push.clients import create_client
from node.push.delivery import DeliveryOptions, DeliveryResult, PushClient, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.providers import http_client
from node.push.settings import PusherSettings
from node.state.apply.push_targets import TARGET
from node.state.model.command import PutService
from node.state.model.command_types import Target
from node.util.http_client import HttpError
from node.zone.name import Name, from_text
from tests.support.push.memory_target import ZONE, Log, VirtualLoop, service
from tests.support.push.nodes import PusherNodes
from tests.support.push.providers import FAKES, Answer, Fake

LATENCY_S = 0.05
"""The time of each request; the provider sees it when half of that has passed."""
ADDRESSES = ("192.0.2.1", "192.0.2.2")


def domain_text(number: int) -> str:
    return f"domain{number:03}.example"


def www_of(number: int) -> Name:
    return from_text(f"www.{domain_text(number)}")


class ProviderAccount:
    """An account at a stand-in. Its clock continues from one ``run`` to the next."""

    def __init__(self, kind: str, fake: Fake | None = None) -> None:
        self.kind = kind
        self.fake = fake or FAKES[kind]()
        self.fake.clock = lambda: asyncio.get_running_loop().time()
        self.target = Target("far", kind, url="https://api.test", token="far")
        self.latency_s = 0.0
        self.create_loop: Callable[[float], VirtualLoop] = VirtualLoop
        self._now = 1000.0

    def run[T](self, main: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine whose clients call the stand-in without sockets and threads."""
        with self._connected(), asyncio.Runner(loop_factory=lambda: self.create_loop(self._now)) as runner:
            try:
                return runner.run(main)
            finally:
                self._now = runner.get_loop().time()

    def create_client(self, token: str = "") -> PushClient:
        settings = PusherSettings(tokens={token_key(self.target): token or self.fake.token})
        return create_client(self.target, settings)

    def deliver(
        self,
        *rrsets: DesiredRRset,
        token: str = "",
        zone: Name = ZONE,
        client: PushClient | None = None,
        **options: Any,
    ) -> DeliveryResult:
        """Deliver these RRsets once, by default with a new client."""

        async def always_current() -> None:
            pass

        with contextlib.closing(client or self.create_client(token)) as used:
            return self.run(
                deliver(used, ZonePlan(zone, rrsets), DeliveryOptions(1, **options), always_current)
            )

    def texts(self, name: str = "www.example.org", type_: str = "A") -> list[str]:
        return self.fake.served(name, type_)[1]

    def add_domains(self, count: int) -> PusherNodes:
        """Return three nodes that push one service with two addresses to each of so many new domains."""
        self.latency_s = LATENCY_S
        zones = tuple(from_text(domain_text(number)) for number in range(count))
        log = Log()
        for number, zone in enumerate(zones):
            self.fake.add_zone(domain_text(number))
            log.do(PutService(replace(service(*ADDRESSES, fqdn=www_of(number)), zone=zone)))
        log.do(TARGET.put(replace(self.target, zones=zones)))
        return self.create_nodes(log)

    def create_nodes(self, log: Log) -> PusherNodes:
        """Return three nodes that know only the log, as after their start."""
        return PusherNodes(log, self)

    def client_for(self, node: str) -> PushClient:
        return self.create_client()

    def break_requests(self, is_broken: Callable[[str, str], bool], status: int) -> None:
        """Answer with this status whenever ``is_broken`` is true for the method and the path."""
        answer = self.fake.answer

        def answer_or_fail(method: str, path: str, *rest: Any) -> Answer:
            return (status, {}, {"detail": "no"}) if is_broken(method, path) else answer(method, path, *rest)

        self.fake.answer = answer_or_fail

    def www_texts(self, number: int) -> list[str]:
        return self.texts(f"www.{domain_text(number)}")

    def count_most_requests(self, seconds: float, since: float = 0.0) -> int:
        """Return the highest number of requests in any span of that length."""
        times = [request.time for request in self.fake.log if request.time >= since]
        counts = (
            sum(1 for _ in itertools.takewhile((start + seconds).__gt__, times[number:]))
            for number, start in enumerate(times)
        )
        return max(counts, default=0)

    @contextlib.contextmanager
    def _connected(self) -> Iterator[None]:
        async def call_here[T](_subject: object, call: Callable[[], T]) -> T:
            return call()

        with (
            mock.patch.object(http_client, "fetch", self._fetch),
            mock.patch.object(http_client, "run_in_own_thread", self._send),
            mock.patch.object(planning, "run_in_own_thread", call_here),
        ):
            yield

    async def _send[T](self, _subject: object, call: Callable[[], T]) -> T:
        await asyncio.sleep(self.latency_s / 2)
        response = call()
        await asyncio.sleep(self.latency_s / 2)
        return response

    def _fetch(self, method: str, url: str, _limits: object, **options: Any) -> requests.Response:
        request = requests.Request(
            method,
            url,
            {"Host": urlsplit(url).netloc, **options["headers"]},
            data=options["body"],
            json=options["json"],
            params=options["query"],
            auth=options["auth"],
        ).prepare()
        parts = urlsplit(request.url)
        query = dict(parse_qsl(parts.query, keep_blank_values=True))
        try:
            status, headers, content = self.fake.request(
                method, parts.path, query, request.headers, request.body
            )
        except ConnectionResetError:
            raise HttpError("unreachable", "connection reset by peer") from None
        response = requests.Response()
        response.status_code = status
        response.headers.update(headers)
        response._content = content
        return response
