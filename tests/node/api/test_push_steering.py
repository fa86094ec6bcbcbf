"""Steering push targets over HTTP, and the dry run."""

import pytest

from node.api.http.problem_details import Problem
from node.push.comparison import Comparison
from node.push.delivery import PushReplacement
from node.state.apply.push_targets import TARGET
from node.state.model.command_types import Target
from node.zone.rrset import RRset
from tests.support.api.fake_cluster import WWW, ZONE, Api

HELD = RRset(WWW, 1, 60, (b"\xc0\x00\x02\x01",))


@pytest.fixture
def far(cluster):
    cluster.do(TARGET.put(Target("far", "rfc2136", "192.0.2.53:53", (ZONE,), fence=True)))
    return cluster


def test_pause_and_resume(far, api):
    """The state is told in its row; what is so already is no change."""
    assert api.call("POST", "/v1/push/far/pause").json()["changed"]
    assert not api.call("POST", "/v1/push/far/pause").json()["changed"]
    assert tuple(api.get("/v1/push/far").json()[key] for key in ("state", "fence")) == ("paused", True)
    api.call("POST", "/v1/push/far/resume")
    assert api.get("/v1/push/far").json()["state"] != "paused"


def test_response_has_the_keys_of_the_file(far, api):
    """The status of the cluster shows a target in the same form. Neither has the key of its token."""
    far.do(TARGET.put(Target("cloud", "desec", zones=(ZONE,), token="cloud", min_interval_ms=5_000)))
    row = api.get("/v1/push/cloud").json()
    assert {"name": "cloud", "type": "desec", "min_interval": "5s"}.items() <= row.items()
    assert "token" not in row
    assert row in api.get("/v1/status").json()["pushes"]


def test_unknown_target(far, api):
    missing = api.call("POST", "/v1/push/near/pause")
    assert missing.status_code == 404
    assert missing.json()["hint"] == "qdns push list"


def test_diff(far):
    """What stands there and what would; nothing is proposed."""

    async def diff(target):
        assert target == "far"
        return Comparison([(ZONE, PushReplacement(WWW, 1, None, HELD))], [])

    before = far.state.index
    reply = Api(far, pusher__diff=diff).get("/v1/push/far/diff").json()
    change = {"zone": "example.org", "name": "www.example.org", "type": "A", "before": None}
    assert reply["changes"] == [change | {"after": {"ttl": 60, "records": ["192.0.2.1"]}, "problem": ""}]
    assert far.state.index == before


def test_diff_has_other_addresses(far):
    async def diff(_target):
        return Comparison([], [(ZONE, HELD)])

    api = Api(far, pusher__diff=diff)
    other = {"zone": "example.org", "name": "www.example.org", "type": "A", "records": ["192.0.2.1"]}
    assert api.get("/v1/push/far/diff").json()["other_addresses"] == [other]
    assert ">192.0.2.1<" in api.get("/settings/push/far/diff").text


def test_unreachable_target(far):
    """The sentence of the push tells why."""

    async def diff(_target):
        raise Problem("unreachable", "192.0.2.53:53 does not answer")

    reply = Api(far, pusher__diff=diff).get("/v1/push/far/diff")
    assert reply.status_code == 502
    assert reply.json()["detail"] == "192.0.2.53:53 does not answer"


@pytest.mark.parametrize(
    ("apex_ns", "note"),
    [(False, "NS records of the apex are not pushed"), (True, "the SOA record is not pushed")],
)
def test_diff_says_what_is_left_out(cluster, apex_ns: bool, note: str) -> None:
    async def diff(_name: str) -> Comparison:
        return Comparison([], [])

    cluster.do(TARGET.put(Target("far", "rfc2136", "192.0.2.53:53", (ZONE,), "all", apex_ns=apex_ns)))
    api = Api(cluster, pusher__diff=diff)
    assert note in api.get("/v1/push/far/diff").json()["note"]
    assert note in api.get("/settings/push/far/diff").text
    assert api.get("/v1/push/far").json()["apex_ns"] == apex_ns
