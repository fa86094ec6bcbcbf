"""A client that uses much processor time waits or is refused, and the others are served."""

import asyncio
import gc
import json
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from starlette.responses import Response
from starlette.types import Message

from node.api import app, client_time, dispatch
from node.api.http.http_types import Download
from node.api.http.routes import find_route
from node.api.loop_thread import LoopThread
from node.cli.client import Client, _quota_wait_s
from node.cli.write_state import Writes
from node.cluster import write_queue, write_rates
from node.cluster.main_loop import MainLoop
from node.cluster.proposer import Proposer
from node.state.apply.tokens import TOKEN
from node.state.model.command import Command, Entry, decode
from node.state.model.command_types import ApiToken
from node.util.cancellation import raise_if_cancelled
from node.util.processor_time import TimeAccount, current_account, start_charging
from raft.proposal import Committed, Outcome
from tests.support.api.fake_cluster import Api
from tests.support.api.server import until
from tests.support.api.tokens import ADMIN, bearer, digest_of

SHOP = bearer("qdns_shop_1")
BLOG = bearer("qdns_blog_1")
RRSETS = "/v1/zones/example.org/rrsets"


@pytest.fixture(autouse=True)
def _tokens(api: Api) -> None:
    for name, secret, scope in (
        ("admin", ADMIN, "admin"),
        ("shop", "qdns_shop_1", "write zone=example.org"),
        ("blog", "qdns_blog_1", "write zone=example.org"),
    ):
        api.cluster.do(TOKEN.put(ApiToken(name, bytes.fromhex(digest_of(secret)), (scope,)), force=True))


def use_processor(seconds: float = 0.02) -> Response:
    until_s = time.thread_time() + seconds
    while time.thread_time() < until_s:
        pass
    return Response()


def replace_listing(monkeypatch: pytest.MonkeyPatch, work: Callable[[], Response]) -> None:
    monkeypatch.setattr(find_route("GET", RRSETS)[0], "handler", lambda _context, _request: work())


def test_expensive_reads_end_in_a_refusal(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_time, "processor_share", lambda *_: 0.0001)
    replace_listing(monkeypatch, use_processor)

    async def ask(client: httpx.AsyncClient) -> list[httpx.Response]:
        return [await client.get(RRSETS, headers=who) for who in (SHOP, SHOP, BLOG, *[bearer(ADMIN)] * 2)]

    responses = api.run(ask)
    assert [response.status_code for response in responses] == [200, 429, 200, 200, 200]
    assert "qdns quota set --client shop" in responses[1].text
    assert int(responses[1].headers["Retry-After"]) > 60


def test_programs_can_try_again(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """After status 429 external-dns would exit, and ``qdns`` waits only for a quota."""
    monkeypatch.setattr(client_time, "processor_share", lambda *_: 0.0001)
    replace_listing(monkeypatch, use_processor)

    async def ask(client: httpx.AsyncClient) -> list[httpx.Response]:
        return [await client.get(path, headers=SHOP) for path in (RRSETS, RRSETS, "/external-dns/records")]

    _, refused, external_dns = api.run(ask)
    assert external_dns.status_code == 503
    assert _quota_wait_s(refused) > 60

    refused.headers["Retry-After"] = "7"
    responses = iter([refused, httpx.Response(200)])
    waits = []
    monkeypatch.setattr("node.cli.client.time", SimpleNamespace(sleep=waits.append))
    sender = SimpleNamespace(_send_once=lambda *_, **__: next(responses), _writes=Writes(), _consenting_keys=())
    assert Client._send(sender, "GET", "", None).status_code == 200
    assert waits == [7]


def test_the_share_grows_with_the_quota(api: Api) -> None:
    shares = []
    for rate in (1, 200, 400):
        quota = {"writes_per_s": rate}
        assert api.put("/v1/quotas/clients/shop", json=quota, headers=bearer(ADMIN)).is_success
        shares.append(write_rates.processor_share(api.cluster.state, "shop/deploy"))
    assert shares == [0.25, 0.25, 0.5]


def test_reads_of_one_client_take_one_thread(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    started = []
    may_end = threading.Event()
    replace_listing(monkeypatch, lambda: (started.append(1), may_end.wait(60), Response())[-1])

    async def ask(client: httpx.AsyncClient) -> None:
        reads = asyncio.gather(*(client.get(RRSETS, headers=SHOP) for _ in range(2 * client_time.THREADS)))
        await until(lambda: bool(started))
        assert (await client.get("/v1/zones", headers=BLOG)).is_success
        written = await client.put(f"{RRSETS}/a.example.org/A", json={"rdatas": ["192.0.2.1"]}, headers=SHOP)
        assert written.status_code == 200
        assert len(started) == 1
        may_end.set()
        assert all(response.is_success for response in await reads)

    api.run(ask)


def test_quick_steps_of_administrators_stay_in_the_loop(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    in_loop = []
    work_s = 0.0

    def work() -> Response:
        in_loop.append(threading.current_thread() is threading.main_thread())
        use_processor(work_s)
        raise_if_cancelled()
        return Response()

    replace_listing(monkeypatch, work)

    async def ask(client: httpx.AsyncClient, who: dict[str, str], seconds: float) -> list[bool]:
        nonlocal work_s
        work_s = seconds
        in_loop.clear()
        assert (await client.get(RRSETS, headers=who)).is_success
        return list(in_loop)

    async def ask_all(client: httpx.AsyncClient) -> list[list[bool]]:
        admin = bearer(ADMIN)
        requests = ((admin, 0), (admin, 0), (SHOP, 0), (admin, 0.1), (admin, 0.1))
        return [await ask(client, who, seconds) for who, seconds in requests]

    monkeypatch.setattr(client_time, "QUICK_STEP_S", 0.04)
    monkeypatch.setattr(time, "perf_counter", time.thread_time)  # a busy machine must not make a step slow
    gc.disable()  # a collection would count as work
    try:
        assert api.run(ask_all) == [[False], [True], [False], [True, False], [False]]
    finally:
        gc.enable()


class SlowLog:
    """Routes the API's writes through the real proposer and write queue.

    The queue admits one quick entry at a time, and each entry waits for ``may_commit``.
    """

    def __init__(self, api: Api, monkeypatch: pytest.MonkeyPatch, wait_s_max: float) -> None:
        monkeypatch.setattr(write_queue, "WAIT_S_MAX", wait_s_max)
        monkeypatch.setattr(write_queue, "quick_entries_max", lambda *_: 1)
        self.may_commit = asyncio.Event()
        self.queued_count = self.proposed_count = 0
        self._cluster = api.cluster
        queue = write_queue.ClientWriteQueue(lambda: api.cluster.state)
        self._proposer = Proposer(self._commit, lambda: api.cluster.state.index, queue)
        api.context.cluster.propose = self._propose

    async def _propose(self, command: Command, **options: Any) -> Outcome:
        self.queued_count += 1
        entry = Entry(command, 0, options["actor"], has_small_budget=options["has_small_budget"])
        return await self._proposer.propose(entry, 60, options["check_rights"])

    async def _commit(self, data: bytes, _timeout_s: float) -> Outcome:
        self.proposed_count += 1
        await self.may_commit.wait()
        result = self._cluster.do(decode(data).command)
        return Committed(result.index, result)


def test_writes_that_wait_too_long_for_the_log_are_refused(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    log = SlowLog(api, monkeypatch, 0.05)

    async def ask(client: httpx.AsyncClient) -> list[int]:
        paths = [f"{RRSETS}/n{number}.example.org/A" for number in range(5)]
        writes = [
            asyncio.create_task(client.put(path, json={"rdatas": ["192.0.2.1"]}, headers=SHOP))
            for path in paths
        ]
        await until(lambda: sum(write.done() for write in writes) == 4)
        log.may_commit.set()
        return sorted(response.status_code for response in await asyncio.gather(*writes))

    assert api.run(ask) == [200, 429, 429, 429, 429]


def test_a_token_that_is_revoked_while_its_requests_wait_does_nothing(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = threading.Event()
    may_end = threading.Event()
    replace_listing(monkeypatch, lambda: (started.set(), may_end.wait(60), Response())[-1])
    log = SlowLog(api, monkeypatch, 60.0)

    async def ask(client: httpx.AsyncClient) -> tuple[int, Counter[int]]:
        read = asyncio.create_task(client.get(RRSETS, headers=SHOP))
        paths = [f"{RRSETS}/n{number}.example.org/A" for number in range(5)]
        writes = asyncio.gather(
            *(client.put(path, json={"rdatas": ["192.0.2.1"]}, headers=SHOP) for path in paths)
        )
        await until(lambda: started.is_set() and log.queued_count == 5)
        api.cluster.do(TOKEN.delete("shop"))
        may_end.set()
        log.may_commit.set()
        return (await read).status_code, Counter(response.status_code for response in await writes)

    assert api.run(ask) == (401, {200: 1, 401: 4})
    assert log.proposed_count == 1


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.parametrize("is_expired", [False, True])
def test_an_administrator_who_holds_back_the_body_loses_the_rights_too(
    api: Api, monkeypatch: pytest.MonkeyPatch, query: str, is_expired: bool
) -> None:
    expires_ms = api.cluster.now_ms + 60_000
    api.cluster.do(
        TOKEN.put(ApiToken("thief", bytes.fromhex(digest_of("qdns_thief_1")), ("admin",), expires_ms))
    )

    async def body() -> AsyncIterator[bytes]:
        if is_expired:
            api.cluster.now_ms = expires_ms
            monkeypatch.setattr(dispatch, "AUTHENTICATION_S_MAX", 0.0)
        else:
            api.cluster.do(TOKEN.delete("thief"))
        yield json.dumps({"sha256": digest_of("qdns_new_1"), "scopes": ["admin"]}).encode()

    async def ask(client: httpx.AsyncClient) -> int:
        headers = bearer("qdns_thief_1") | {"Content-Type": "application/json"}
        return (await client.put(f"/v1/tokens/new{query}", content=body(), headers=headers)).status_code

    assert api.run(ask) == 401
    assert "new" not in api.cluster.state.tokens


def test_a_token_that_is_revoked_while_it_waits_for_an_index_gets_no_backup(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def revoke(_index: int, _timeout_s: float) -> bool:
        api.cluster.do(TOKEN.delete("thief"))
        return True

    api.cluster.do(TOKEN.put(ApiToken("thief", bytes.fromhex(digest_of("qdns_thief_1")), ("admin",))))
    monkeypatch.setattr(api.context.cluster, "wait_applied", revoke)
    # A step that is known to be quick runs without a thread, and so without the check that follows one.
    monkeypatch.setattr(
        client_time.QuickSteps, "run", lambda _self, _request, _step, work, _run: asyncio.sleep(0, work())
    )
    assert api.get("/v1/backup?min_index=1", headers=bearer("qdns_thief_1")).status_code == 401


def test_a_download_is_cut_off_when_its_token_is_revoked(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    messages: list[Message] = []

    async def send(message: Message) -> None:
        messages.append(message)
        if message.get("body") == b"first":
            api.cluster.do(TOKEN.delete("shop"))

    async def ask() -> None:
        headers = [(b"authorization", SHOP["Authorization"].encode())]
        scope = {"type": "http", "method": "GET", "path": RRSETS, "query_string": b"", "headers": headers}
        await app.ApiApp(api.settings, api.context)(scope, asyncio.Queue[Message]().get, send)

    download = Download(lambda: iter([b"first", b"second"]), "text/plain", "zone", 1)
    monkeypatch.setattr(find_route("GET", RRSETS)[0], "handler", lambda _context, _request: download)
    monkeypatch.setattr(app, "CHUNK_BYTES", 1)
    asyncio.run(ask())
    # The response has no end, so the client cannot take a part for the whole file.
    assert [(message["body"], message["more_body"]) for message in messages[1:]] == [(b"first", True)]


@pytest.mark.parametrize(("scope", "status"), [("write", 200), ("write zone=example.com", 403)])
def test_a_request_that_has_waited_may_gain_rights(
    api: Api, monkeypatch: pytest.MonkeyPatch, scope: str, status: int
) -> None:
    def change_token() -> Response:
        token = ApiToken("shop", bytes.fromhex(digest_of("qdns_shop_1")), (scope,))
        api.cluster.do(TOKEN.put(token, force=True))
        return Response()

    replace_listing(monkeypatch, change_token)
    assert api.get(RRSETS, headers=SHOP).status_code == status


@pytest.mark.parametrize("query", ["", "?index=0"])
def test_downloads_are_charged(api: Api, monkeypatch: pytest.MonkeyPatch, query: str) -> None:
    accounts = []

    def pieces() -> Iterator[bytes]:
        accounts.append(current_account.get())
        yield b"; empty"

    download = Download(index=1, file_name="zone", content_type="text/plain", pieces=pieces)
    path = "/v1/zones/example.org/file"
    monkeypatch.setattr(find_route("GET", path)[0], "handler", lambda _context, _request: download)
    assert api.get(path + query, headers=SHOP).text == "; empty"
    assert isinstance(accounts[0], TimeAccount)


@pytest.mark.parametrize("place", ["task", "thread", "main loop"])
def test_work_for_a_request_is_charged_wherever_it_runs(place: str) -> None:
    account = TimeAccount(0.0001, 0)

    async def in_task() -> None:
        use_processor()

    async def serve(main_loop: MainLoop) -> None:
        start_charging(account)
        if place == "task":
            await asyncio.create_task(in_task())
        elif place == "thread":
            await asyncio.to_thread(use_processor)
        else:
            main_loop.call(use_processor)

    async def run() -> None:
        thread = LoopThread()
        await thread.run(serve(MainLoop(asyncio.get_running_loop())))
        await thread.stop()

    asyncio.run(run())
    assert account.wait_s() > 100


def test_calls_into_the_main_loop_return_raise_and_end_with_their_caller() -> None:
    started = threading.Event()
    cancelled = threading.Event()

    async def name_thread() -> int:
        return threading.get_ident()

    async def fail() -> None:
        raise KeyError

    async def hang() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    async def serve(main_loop: MainLoop, main_thread: int) -> None:
        assert threading.get_ident() != main_thread
        assert await main_loop.run(name_thread()) == main_thread
        assert main_loop.call(threading.get_ident) == main_thread
        with pytest.raises(KeyError):
            await main_loop.run(fail())
        hanging = asyncio.create_task(main_loop.run(hang()))
        await until(started.is_set)
        hanging.cancel()
        await until(cancelled.is_set)

    async def run() -> None:
        thread = LoopThread()
        await thread.run(serve(MainLoop(asyncio.get_running_loop()), threading.get_ident()))
        await thread.stop()

    asyncio.run(run())
