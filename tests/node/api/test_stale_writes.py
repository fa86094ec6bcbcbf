"""A write is never refused from a State that may be old."""

from typing import Any

import pytest

from node.state.model.command import ChangeZone, PutZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from raft.proposal import Committed, NotCommitted, Outcome
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api

FOO = from_text("foo.example.org")
KEY = "/v2/keys/helix/org/example/foo/A"
NEW = "/v1/zones/new.example/rrsets/www.new.example/A"
WRITES = [
    ("DELETE", KEY, {}),
    ("PUT", KEY, {"data": {"value": "192.0.2.9", "prevExist": "true"}}),
    ("PUT", f"{KEY}/1", {"data": {"value": "192.0.2.9", "prevValue": "192.0.2.1"}}),
    ("PUT", NEW, {"json": {"rdatas": ["192.0.2.1"]}}),
    ("DELETE", "/v1/zones/new.example", {}),
    ("PATCH", "/api/v1/servers/localhost/zones/new.example.", {"json": {"rrsets": []}}),
    ("PUT", "/api/v1/servers/localhost/zones/new.example.", {"json": {"kind": "Native"}}),
]


@pytest.mark.parametrize(("method", "path", "options"), WRITES)
def test_writes_without_quorum(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    """A node that is cut off says 503, never "not found" from what it last heard."""
    api.cluster.refusal = NotCommitted("no-leader", "an election is in progress")
    assert api.call(method, path, **options).status_code == 503


@pytest.mark.parametrize(("method", "path", "options"), WRITES)
def test_writes_on_node_that_is_behind(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    """A node that is behind looks again after a read barrier before it says that something does not exist."""
    cluster = api.cluster
    rrset = make_rrset(FOO, A, 60, [b"\xc0\0\2\1"] + ([b"\xc0\0\2\2"] if path.endswith("/1") else []))
    newer = (ChangeZone(ZONE, (PutRRset(rrset),)), PutZone(from_text("new.example"), SETTINGS))

    def catch_up() -> None:
        for command in newer:
            cluster.do(command)

    async def barrier(_timeout_s: float) -> Outcome:
        cluster.before = None
        catch_up()
        return Committed(cluster.state.index, None)

    cluster.before = catch_up  # a write that reaches the log is decided there
    api.context.cluster.read_index = barrier
    assert api.call(method, path, **options).status_code in (200, 201, 204)
