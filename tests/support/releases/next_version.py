"""Checks that run in the version which ``recipes.py`` makes: ``python -m tests.support.releases.next_version FILE``.

It writes to the file what entries with new things do before the upgrade is finished, for the old version to compare.
"""

import asyncio
import base64
import contextlib
import io
import re
import sys
from pathlib import Path
from typing import Any

import httpx
import msgspec

from node.api.server import ApiServer
from node.cli.main import main
from node.state import backup
from node.state.all_kinds import KINDS
from node.state.model.command import (
    BatchCommand,
    Command,
    Entry,
    Member,
    PutService,
    PutZone,
    Seed,
    SetFormat,
    StartRestore,
    encode,
)
from node.state.state import Accepted, State
from raft.consensus.pysyncobj_adapter import REGULAR
from raft.formats import FORMAT
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import KEYRING, SEED, Api, FakeCluster
from tests.support.api.server import serve
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.files import apply_record, describe
from tests.support.releases.histories import restore_commands
from tests.support.state.machine import SETTINGS, WWW, ZONE, service

OLD_FORMAT = FORMAT - 1
Outcomes = list[tuple[bytes, str, str]]
"""Records, each with its line and its result."""


def run(commands: list[Command], mark: int | None = None) -> tuple[State, Outcomes]:
    """Apply commands to an empty State. With ``mark``, the entries claim to have that format."""
    state = State()
    outcomes = []
    for command in commands:
        data = encode(Entry(command, 1_000, "test"))
        record = REGULAR + (data if mark is None else bytes((mark,)) + data[1:])
        applied = apply_record(state, record)
        state = applied.state
        outcomes.append((record, describe(record, applied), repr(applied.result)))
    return state, outcomes


def backup_commands(state: State) -> list[Command]:
    header = backup.make_header(state, "test", "ns1", "99.0.0", 0)
    return restore_commands(b"".join(backup.encode(header, backup.iter_pieces(state))), 1)


def run_new_commands() -> list[Outcomes]:
    """Check that each way to write the new things needs the new format, and works with it.

    Return the outcomes of the logs under the old format.
    """
    label = KINDS["label"]
    members = (Member("ns1"),)
    zones = (PutZone(ZONE, SETTINGS),)
    put_label = label.put(EXAMPLES["label"].spec)
    warm = service("192.0.2.1", warm_up_ms=10_000)
    seed = Seed(members, zones)
    assert encode(Entry(PutService(service("192.0.2.1", warm_up_ms=0)), 0))[0] <= OLD_FORMAT
    logs: list[list[Command]] = [
        [seed, PutService(warm)],
        [seed, put_label, label.delete("shop")],
        [seed, BatchCommand((PutService(warm),)), BatchCommand((put_label,))],
        [Seed(members, zones, (warm,))],
        [Seed(members, zones, objects=(put_label,))],
    ]
    outcomes = []
    for log in logs:
        for command in (command for command in log if command != seed):
            assert encode(Entry(command, 0))[0] == FORMAT, command
        state, new_outcomes = run([SetFormat(FORMAT), *log])
        assert all(result.startswith(Accepted.__name__) for *_, result in new_outcomes), new_outcomes
        # A backup of the new format is refused. One that only claims the old format has things that the old one lacks.
        start, *pieces = backup_commands(state)
        assert isinstance(start, StartRestore)
        assert encode(Entry(start, 0))[0] == FORMAT
        restored, _ = run([SetFormat(FORMAT), start, *pieces])
        assert restored.restored
        assert label.find(state, "shop") == label.find(restored, "shop")
        assert [row.service for row in state.services.values()] == [
            row.service for row in restored.services.values()
        ]
        forged = backup_commands(msgspec.structs.replace(state, format=OLD_FORMAT))
        for commands, mark in ((log, None), (log, OLD_FORMAT), ([start, *pieces], None), (forged, None)):
            outcomes.append(run([SetFormat(OLD_FORMAT), *commands], mark)[1])
    stored: Any = run([SetFormat(FORMAT), seed, PutService(warm)])[0].services[WWW].service
    assert stored.warm_up_ms == 10_000
    return outcomes


def check_api() -> None:
    """Check that the API refuses the new things until the upgrade is finished, and then stores them."""
    cluster = FakeCluster(state=State(format=OLD_FORMAT))
    cluster.do(msgspec.structs.replace(SEED, members=(Member("ns1"),), services=()))
    api: Api = Node(cluster).api(cluster)
    key = {"secret": base64.b64encode(bytes(32)).decode()}
    writes: dict[str, tuple[dict[str, Any], str, Any]] = {
        "/v1/labels/shop": ({}, "colour", "red"),
        "/v1/services/shop.example.org": (
            {"endpoints": ["192.0.2.1"], "healthcheck": "tcp://{}:22"},
            "warm_up",
            "10s",
        ),
        "/v1/services/rack.example.org": (
            {"healthcheck": "tcp://{}:22"},
            "endpoints",
            [{"address": "192.0.2.1", "rack": "r1"}],
        ),
        "/v1/services/check.example.org": (
            {"endpoints": ["192.0.2.1"]},
            "healthcheck",
            {"url": "http://{}:80/", "max_redirects": 2},
        ),
        "/v1/tsig/key": (key, "is_strict", True),
    }
    assert api.call("PUT", "/v1/tsig/plain", json=key | {"is_strict": False}).is_success
    plain = cluster.state.tsig_keys["plain"].spec
    assert b"is_strict" not in KEYRING.decrypt(b"tsig " + plain.name.encode(), plain.sealed)
    for path, (body, name, value) in writes.items():
        refusal = api.call("PUT", path, json=body | {name: value})
        assert refusal.status_code == 409, refusal.text
        assert "finish the upgrade" in refusal.text, refusal.text
    cluster.do(SetFormat(FORMAT))
    for path, (body, name, value) in writes.items():
        response = api.call("PUT", path, json=body | {name: value})
        assert response.is_success, response.text
    assert api.get("/v1/labels/shop").json()["colour"] == "red"
    assert '"warm_up":"10s"' in api.get("/v1/services/shop.example.org").text.replace(" ", "")
    assert api.get("/v1/services/rack.example.org").json()["endpoints"][0]["rack"] == "r1"
    assert api.get("/v1/services/check.example.org").json()["definition"]["healthcheck"]["max_redirects"] == 2
    check_setting_is_shown(cluster)


def check_setting_is_shown(cluster: FakeCluster) -> None:
    """Check that the dashboard's form and ``qdns service show`` have the new setting of the service shop."""
    form = Api(cluster).get("/services/shop.example.org/settings").text
    assert re.search(r'<input [^>]*name="warm_up"[^>]*value="10s"', form), "the form lacks the setting"

    async def show(server: ApiServer, _client: httpx.AsyncClient) -> None:
        words = ["service", "show", "shop.example.org", "--api", f"http://{server.addresses[0]}"]
        await asyncio.to_thread(main, words)

    with contextlib.redirect_stdout(io.StringIO()) as output:
        serve(cluster, show, limit_s=60)
    assert "warm_up  10s" in output.getvalue().splitlines(), output.getvalue()


if __name__ == "__main__":
    check_api()
    Path(sys.argv[1]).write_bytes(msgspec.msgpack.encode(run_new_commands()))
