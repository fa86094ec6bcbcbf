"""When tokens were last used: noted once a day, by nobody else's request, and never where it cannot be."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from node.api.auth.authentication import TokenUses
from node.api.http.http_types import Identity
from node.api_types.times import DAY_MS
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken, RecordTokenUses
from raft.proposal import Unknown
from tests.support.api.fake_cluster import NOW_MS, Api, FakeCluster
from tests.support.api.pages import text
from tests.support.api.server import until
from tests.support.api.tokens import ADMIN, SECRET, bearer, digest_of

TODAY = NOW_MS // DAY_MS
CI = Identity("ci", ("read",), is_from_log=True)


@pytest.fixture(name="used")
def _used(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """Return a cluster with two tokens, whose nodes record each use without delay."""
    monkeypatch.setattr("node.api.auth.authentication.TokenUses.__init__.__defaults__", ((0.0, 0.0),))
    for name, secret, scope in (("admin", ADMIN, "admin"), ("ci", SECRET, "read")):
        cluster.do(TOKEN.put(ApiToken(name, bytes.fromhex(digest_of(secret)), (scope,)), force=True))
    return cluster


def notes(cluster: FakeCluster) -> list[Any]:
    """Return the ``RecordTokenUses`` commands in the log."""
    return [each.command for each in cluster.entries if isinstance(each.command, RecordTokenUses)]


def seen(cluster: FakeCluster, *identities: Identity, turns: int = 1, **fields: Any) -> None:
    """Record a use by each identity, ``turns`` times, and wait for the resulting writes."""

    async def go() -> None:
        uses = TokenUses(cluster.context(**fields))
        for _ in range(turns):
            for identity in identities:
                uses.record(identity)
            if uses._task is not None:
                await uses._task

    asyncio.run(go())


def test_once_a_day(used: FakeCluster) -> None:
    """A thousand requests are one entry, and the next day has another one; two tokens at once share one."""
    for _ in range(20):
        seen(used, CI, CI, turns=50)
    assert notes(used) == [RecordTokenUses(TODAY, ("ci",))]
    used.now_ms += DAY_MS
    seen(used, CI, Identity("admin", ("admin",), is_from_log=True))
    assert notes(used)[-1] == RecordTokenUses(TODAY + 1, ("admin", "ci"))
    assert used.entries[-1].actor == "ns1"
    assert len(notes(used)) == 2


@pytest.mark.parametrize(
    "identity",
    [
        Identity("ci", ("read",)),
        Identity("local", ("admin",), is_from_log=True),
        Identity("gone", ("read",), is_from_log=True),
    ],
)
def test_other_identities(used: FakeCluster, identity: Identity) -> None:
    """A token of the node's file under the same name, who needs none, and what is gone leave nothing in the log."""
    seen(used, identity)
    assert notes(used) == []


def test_not_before_ready(used: FakeCluster) -> None:
    """While a node has not caught up, nothing is proposed."""
    used.replica = replace(used.replica, ready=False)
    seen(used, CI)
    assert notes(used) == []


def test_retry(used: FakeCluster) -> None:
    """Without a quorum a request costs one try in ten minutes, not one each."""
    tries = []

    async def propose(command: Any, **_more: Any) -> Unknown:
        tries.append(command)
        return Unknown("no leader")

    seen(used, CI, turns=50, cluster__propose=propose)
    assert len(tries) == 1


def test_recorded_by_other_node(used: FakeCluster) -> None:
    """Another node noted it, or the token went, while this one waited its moment."""

    async def go() -> None:
        uses = TokenUses(used.context())
        uses.record(CI)
        used.do(RecordTokenUses(TODAY, ("ci",)))
        assert uses._task is not None
        await uses._task
        used.now_ms += DAY_MS
        uses.record(CI)
        used.do(TOKEN.delete("ci"))
        await uses._task

    asyncio.run(go())
    assert len(notes(used)) == 1


def test_leader_corrects_future_day(used: FakeCluster) -> None:
    """It does so once a day, whatever another clock says meanwhile; others leave it as it is."""
    used.do(RecordTokenUses(TODAY + 300, ("ci",)))

    async def see(*leaders: str) -> None:
        uses = TokenUses(used.context())
        for leader in leaders:
            used.replica = replace(used.replica, leader=leader)
            uses.record(CI)
            if uses._task is not None:
                await uses._task
            if leader == "ns1":
                used.do(RecordTokenUses(TODAY + 300, ("ci",)))

    asyncio.run(see("ns2"))
    assert used.state.tokens["ci"].used_day == TODAY + 300
    asyncio.run(see("ns2", "ns1", "ns1", "ns1"))
    ours = [each for each in notes(used) if each.corrects]
    assert ours == [RecordTokenUses(TODAY, ("ci",), corrects=True)]
    used.do(ours[0])
    assert used.state.tokens["ci"].used_day == TODAY


def test_shown_by_api_and_page(used: FakeCluster) -> None:
    """Requests are noted beside their answers; only administrators are shown tokens, on the page, too."""
    api = Api(used)

    async def work(client: Any) -> None:
        assert (await client.get("/v1/status", headers=bearer(SECRET))).status_code == 200
        assert (await client.get("/v1/tokens", headers=bearer(SECRET))).status_code == 403
        assert (await client.get("/v1/tokens", headers=bearer("qdns_wrong"))).status_code == 401
        await until(lambda: bool(notes(used)))

    api.run(work)
    assert notes(used) == [RecordTokenUses(TODAY, ("ci",))]
    # The administrator's own use may be noted before or after this answer, so a third token is the unused one.
    used.do(TOKEN.put(ApiToken("spare", bytes(32), ("read",)), force=True))
    rows = api.get("/v1/tokens", headers=bearer(ADMIN)).json()["items"]
    last_used = {row["name"]: row["last_used_on"] for row in rows}
    assert last_used["ci"] == "2023-11-14"
    assert last_used["spare"] is None
    page = api.get("/settings/tokens", headers={"Cookie": f"qdns_token={ADMIN}"})
    assert "ci Viewer All zones 0s ago 2023-11-14 Never" in text(page.text)
    page = api.get("/settings/tokens", headers={"Cookie": f"qdns_token={SECRET}"})
    assert "2023-11-14</time>" not in page.text
    assert "Only administrators can see tokens" in page.text
