"""Searches every route for work that a tenant can make expensive with its data. Work is counted in function calls."""

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import product
from typing import Any

import httpx
import pytest

from node.api.http import worker_threads
from node.api.http.routes import ROUTES, Route
from node.state.apply.tokens import TOKEN
from node.state.model.command import BatchCommand, ChangeZone, PutService
from node.state.model.command_types import ApiToken, PutRRset
from node.state.state import Accepted
from node.zone.name import from_text
from node.zone.rrset import MX, TXT, A, RRset, type_from_text
from tests.support.api.fake_cluster import SEED, ZONE, Api, FakeCluster, service
from tests.support.api.forms import fields
from tests.support.api.tokens import SECRET, bearer, digest_of

SIZE = 10
WRITER = "qdns_writer_secret"
"""A token for all zones, for the routes that a client of one zone cannot use."""
LOOP_CALLS_PER_ITEM_MAX = 10
"""The event loop of the API may glance at each item; showing one takes hundreds of calls."""
CALLS_PER_ITEM_MAX = 15_000
"""For each unit of size, which adds one of everything. The names of all types in one CSYNC took 700,000."""
ALL_TYPES = bytes(6) + b"".join(bytes((window, 32)) + b"\xff" * 32 for window in range(1, 256))
VALUES = {
    "zone": ["example.org"],
    "id": ["example.org."],
    "fqdn": ["www.example.org"],
    "name": ["n0.example.org"],
    "type": ["MX", "CSYNC"],
    "address": ["192.0.2.10"],
    "index": ["3"],
    "key...": ["helix"],
}
QUERIES = ("q=192.0.2.10", "q=n", "name=n0.example.org", "recursive=true", "service=www.example.org")


def fill(size: int) -> Api:
    """Return an API whose tenant has about ``size`` of everything that is costly to show."""
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.do(
        TOKEN.put(ApiToken("shop", bytes.fromhex(digest_of(SECRET)), ("write zone=example.org",)), force=True)
    )
    names = [from_text(f"n{number}", ZONE) for number in range(size)]
    rrsets = [RRset(names[0], MX, 60, tuple(bytes((0, number)) + ZONE for number in range(size)))]
    for number, name in enumerate(names):
        rrsets.append(RRset(name, type_from_text("CSYNC"), 60, (ALL_TYPES,)))
        rrsets.append(RRset(name, TXT, 60, (b"\x01\x00" * 20,)))
        rrsets.append(RRset(from_text("*.a.b.c.d.e.f", name), A, 60, (bytes((192, 0, 2, number)),)))
    services = [PutService(service("192.0.2.10", fqdn=from_text("www", name))) for name in names]
    for command in (ChangeZone(ZONE, tuple(map(PutRRset, rrsets))), BatchCommand(tuple(services))):
        assert isinstance(cluster.do(command, "shop"), Accepted)
    cluster.do(
        TOKEN.put(ApiToken("writer", bytes.fromhex(digest_of(WRITER)), ("read", "records:write")), force=True)
    )
    return Api(cluster)


def urls_of(route: Route) -> list[str]:
    parts = (VALUES.get(part[1:-1], ["1"]) if "{" in part else [part] for part in route.pattern.split("/"))
    known = {parameter.name for parameter in route.parameters}
    is_open = route.method == "GET" and not route.pattern.startswith("/v1/")
    queries = (
        ["&".join(QUERIES)] if is_open else [query for query in QUERIES if query.partition("=")[0] in known]
    )
    queries += ["dry_run=true"] if "dry_run" in known else []
    return [
        f"{'/'.join(path)}?{query}" for path in product(*parts) for query in ([] if is_open else [""]) + queries
    ]


class CallCounter:
    """Counts the calls in the event loop and in worker threads. Applying an entry has its own budget."""

    def __init__(self) -> None:
        self.calls = Counter[str]()

    @contextmanager
    def counting(self, place: str) -> Iterator[None]:
        def count(_frame: object, event: str, _argument: object) -> None:
            self.calls[place] += event in ("call", "c_call")

        former = sys.getprofile()
        sys.setprofile(count)
        try:
            yield
        finally:
            sys.setprofile(former)

    def counted(self, place: str, function: Callable[..., Any]) -> Callable[..., Any]:
        return self.counting(place)(function)


def measure(size: int, counter: CallCounter) -> dict[str, Counter[str]]:
    """Return the calls for each request, which finds the same State."""
    api = fill(size)
    state = api.cluster.state
    api.cluster.do = counter.counted("log", api.cluster.do)
    form = fields(
        api.get("/new-zone", headers=bearer(SECRET)), name="a", type="A", new_ttl="9", action="delete"
    )

    async def walk(client: httpx.AsyncClient) -> dict[str, Counter[str]]:
        calls = {}
        for route in ROUTES:
            headers = bearer(SECRET if route.accepts_zone_scopes else WRITER)
            body: Any = {"data": form} if route.is_form else {"json": {}} if route.method != "GET" else {}
            for url in urls_of(route):
                api.cluster.state, counter.calls = state, Counter()
                with counter.counting("loop"):
                    response = await client.request(route.method, url, headers=headers, **body)
                assert response.status_code != 500, url
                assert route.scope is None or response.status_code not in (401, 429), url
                calls[f"{route.method} {url}"] = counter.calls
        return calls

    return api.run(walk)


def test_no_route_is_expensive_for_the_data_of_a_tenant(monkeypatch: pytest.MonkeyPatch) -> None:
    counter = CallCounter()
    monkeypatch.setattr(worker_threads, "call_charged", counter.counted("thread", lambda work: work()))
    # The counts must not depend on timing: the loop waits for each job, and no timer writes the last use of a token.
    monkeypatch.setattr(worker_threads, "QUICK_S", 5.0)
    monkeypatch.setattr("node.api.auth.authentication.TokenUses.record", lambda *_: None)
    monkeypatch.setattr("node.api.client_time.processor_share", lambda *_: 100.0)
    small = measure(1, counter)
    large = measure(1 + SIZE, counter)
    growth = {request: large[request] - small[request] for request in large}
    assert sum(calls["thread"] > 100 * SIZE for calls in growth.values()) > 10, "the data must matter"
    assert {
        request: calls
        for request, calls in growth.items()
        # Work in another pool of threads costs the loop some hundred calls.
        if calls["loop"] > 600 + LOOP_CALLS_PER_ITEM_MAX * SIZE or calls["thread"] > CALLS_PER_ITEM_MAX * SIZE
    } == {}
