"""Endpoints say by themselves that they are well, with a token that is good for nothing else."""

import asyncio
import hashlib
import threading
from typing import Any
from unittest.mock import patch

import httpx
import msgspec
import pytest
from starlette.responses import Response

from node.api import dispatch
from node.api.http.routes import find_route
from node.cluster.write_rates import WriteRates
from node.daemon import outer_routes  # noqa: F401 (registers their routes)
from node.health.check import Check
from node.health.fail_open import FailOpen
from node.state.apply.tokens import TOKEN
from node.state.model.command import DeleteService, Member, PutService
from node.state.model.command_types import ApiToken
from node.zone.name import Name
from raft.consensus.halt import Halt
from tests.support.api.fake_cluster import WWW, Api, FakeCluster, Replica, service
from tests.support.api.server import until

PATH = "/v1/services/www.example.org/endpoints/192.0.2.1/heartbeat"
SECRET = "qdns_jobs_0123456789abcdef0123456789abcdef"


def api(cluster: FakeCluster, *scopes: str, **fields: Any) -> tuple[Api, list[tuple[Name, str]]]:
    heard: list[tuple[Name, str]] = []

    def hear(fqdn: Name, address: str) -> bool:
        heard.append((fqdn, address))
        return address == "192.0.2.1"

    digest = hashlib.sha256(SECRET.encode()).digest()
    cluster.do(TOKEN.put(ApiToken("jobs", digest, scopes), force=True))
    definition = service("192.0.2.1", "192.0.2.2", fail_open=FailOpen(0))
    cluster.do(DeleteService(WWW))
    cluster.do(PutService(msgspec.structs.replace(definition, check=Check("push", 0, lease_s=30), **fields)))
    return Api(cluster, prober__record_heartbeat=hear), heard


def post(api: Api, path: str = PATH, secret: str = SECRET) -> Any:
    return api.call("POST", path, headers={"Authorization": f"Bearer {secret}"})


def test_heartbeat(cluster: FakeCluster) -> None:
    """The answer says for how long it counts and how the endpoint stands; nothing is written for it."""
    here, heard = api(cluster, "heartbeat name=www.example.org")
    before = cluster.state.index
    answer = post(here)
    assert answer.status_code == 200
    assert heard == [(WWW, "192.0.2.1")]
    assert cluster.state.index == before
    body = answer.json()
    assert tuple(body[key] for key in ("node", "lease_s", "verdict", "published")) == (
        "ns1",
        30,
        "undecided",
        True,
    )


def test_heartbeats_pass_while_all_threads_are_busy(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, heard = api(cluster, "heartbeat name=www.example.org")
    started = threading.Event()
    may_end = threading.Event()

    def block(*_: Any) -> Response:
        started.set()
        may_end.wait(60)
        return Response()

    monkeypatch.setattr(dispatch, "THREADS", 1)
    monkeypatch.setattr(find_route("GET", "/login")[0], "handler", block)

    async def ask(client: httpx.AsyncClient) -> None:
        reading = asyncio.create_task(client.get("/login"))
        await until(started.is_set)
        await client.post(PATH, headers={"Authorization": f"Bearer {SECRET}"})
        assert heard == [(WWW, "192.0.2.1")]
        assert not reading.done()
        may_end.set()
        await reading

    here.run(ask)


def test_heartbeats_pass_although_the_quota_of_writes_is_used_up(cluster: FakeCluster) -> None:
    here, _ = api(cluster, "heartbeat name=www.example.org")
    with patch.object(WriteRates, "wait_s", return_value=60.0):
        assert post(here).status_code == 200


def test_heartbeat_scope(cluster: FakeCluster) -> None:
    """Not for another name, not for reading, not without it."""
    here, heard = api(cluster, "heartbeat name=other.example.org")
    assert post(here).status_code == 403
    assert here.get("/v1/status", headers={"Authorization": f"Bearer {SECRET}"}).status_code == 403
    assert 401 == here.call("POST", PATH).status_code == post(here, secret="qdns_wrong").status_code
    assert heard == []


def test_other_scopes(cluster: FakeCluster) -> None:
    """The scope is part of those that may take endpoints out."""
    here, heard = api(cluster, "endpoints:operate")
    assert post(here).status_code == 200
    assert len(heard) == 1


def test_refused_heartbeats(cluster: FakeCluster) -> None:
    """A service that is probed, an endpoint that is not there, one just learned of, a node that does not vote."""
    here, _ = api(cluster, "heartbeat")
    assert post(here, PATH.replace("192.0.2.1", "192.0.2.9")).status_code == 404
    assert post(here, PATH.replace("192.0.2.1", "192.0.2.2")).status_code == 503
    members = cluster.state.members
    cluster.state = msgspec.structs.replace(cluster.state, members=(Member("ns2"),))
    assert "ns1 does not vote" in post(here).json()["detail"]
    cluster.state = msgspec.structs.replace(cluster.state, members=members)
    cluster.do(PutService(service("192.0.2.1")))
    refused = post(here)
    assert refused.status_code == 409
    assert "is probed by http://" in refused.json()["detail"]


@pytest.mark.parametrize(
    ("component", "member", "value"),
    [
        pytest.param("cluster", "status", lambda: Replica(halt=Halt(1, "the disk is full")), id="halted"),
        pytest.param("cluster", "status", lambda: Replica(has_quorum=False), id="cut off"),
        pytest.param("cluster", "status", lambda: Replica(ready=False), id="catching up"),
        pytest.param("cluster", "blocked_s", lambda: 6.0, id="hanging disk"),
        pytest.param("prober", "is_isolated", True, id="isolated"),
    ],
)
def test_node_that_cannot_vote_records_the_heartbeat_and_refers_to_another(
    cluster: FakeCluster, component: str, member: str, value: object
) -> None:
    here, heard = api(cluster, "heartbeat")
    setattr(getattr(here.context, component), member, value)
    response = post(here)
    assert response.status_code == 503
    assert response.json()["code"] == "not_ready"
    assert heard == [(WWW, "192.0.2.1")]


@pytest.mark.parametrize("status", [Replica(halt=Halt(1, "the disk is full")), Replica(has_quorum=False)])
@pytest.mark.parametrize(
    ("path", "secret", "refusal"),
    [
        pytest.param(PATH.replace("192.0.2.1", "192.0.2.9"), SECRET, 404, id="new endpoint"),
        pytest.param(PATH.replace("www", "jobs"), SECRET, 404, id="new service"),
        pytest.param(PATH, "qdns_new", 401, id="new token"),
    ],
)
def test_outdated_node_leaves_refusals_to_the_others(
    cluster: FakeCluster, status: Replica, path: str, secret: str, refusal: int
) -> None:
    here, heard = api(cluster, "heartbeat")
    assert post(here, path, secret).status_code == refusal
    here.context.cluster.status = lambda: status
    assert post(here, path, secret).status_code == 503
    assert heard == []


def test_unknown_token_blocks_no_login_at_an_outdated_node(cluster: FakeCluster) -> None:
    here, _ = api(cluster, "heartbeat")
    here.context.cluster.status = lambda: Replica(has_quorum=False)
    assert {post(here, secret="qdns_new").status_code for _ in range(30)} == {503}
    assert here.get("/v1/status", headers={"Authorization": "Bearer qdns_new"}).status_code == 401


def test_push_check(cluster: FakeCluster) -> None:
    """In one line or in full; nobody probes, so there is nowhere to probe from."""
    here = Api(cluster)
    path = "/v1/services/jobs.example.org"
    assert here.put(path, json={"healthcheck": "push://5m", "endpoints": ["192.0.2.1"]}).status_code == 200
    read = here.get(path).json()
    assert read["definition"]["healthcheck"] == {"url": "push://300s"}
    assert read["check_text"] == "push://300s"
    narrowed = [{"address": "192.0.2.1", "probe_from": ["ns1"]}]
    assert (
        "sends heartbeats"
        in here.put(path, json={"healthcheck": "push://5m", "endpoints": narrowed}).json()["detail"]
    )
    assert here.put(path, json={"healthcheck": "push://soon"}).status_code == 422
