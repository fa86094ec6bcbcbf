"""A whole node shows and undoes each of several joined writes by itself."""

import asyncio
import contextlib
import json

import pytest

from node.state.model.command import ChangeZone, PutZone, ZoneSettings
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A
from scripts.bench.support.http_client import HttpConnection
from tests.support.running_node import running_node
from tests.support.state.machine import ZONE, rrset

SETTINGS = ZoneSettings(nameservers=(from_text("ns.example.net"),), contact=from_text("host.example.net"))


async def undo_the_middle_write(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_node(monkeypatch) as api:
        cluster = api._context.cluster
        await cluster.propose(PutZone(ZONE, SETTINGS))
        commands = {label: ChangeZone(ZONE, (PutRRset(rrset(label, "A", "192.0.2.1")),)) for label in "abc"}
        outcomes = await asyncio.gather(
            *(cluster.propose(command, actor=f"tsig:{label}") for label, command in commands.items())
        )
        assert len({outcome.result.serial for outcome in outcomes}) == 1
        index = outcomes[1].index
        with contextlib.closing(HttpConnection("127.0.0.1", int(api.url.rpartition(":")[2]))) as client:
            audit = json.loads(await client.request("GET", "/v1/audit", b""))["items"]
            assert [row["actor"] for row in audit if row["index"] == index] == ["tsig:b"]
            await client.request("POST", f"/v1/audit/{index}/undo", b"{}")
        zone = cluster.state.zones[ZONE]
        assert [label for label in commands if zone.get(from_text(label, ZONE), A)] == ["a", "c"]


def test_undo_of_a_joined_write_leaves_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(undo_the_middle_write(monkeypatch))
