"""An undo warns if an endpoint comes back without its wait for a manual failback."""

import json

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.flap_damping import Failback
from node.state.model.command import Command, DeleteEndpoint, DeleteService, PutService
from node.state.state import Accepted
from tests.support.api.fake_cluster import WWW, Api, service
from tests.support.api.forms import fields
from tests.support.api.pages import text

WAITING = "192.0.2.10"
SERVING = "192.0.2.11"
MANUAL = service(WAITING, SERVING, failback=Failback("manual"))
REMOVE = DeleteEndpoint(WWW, WAITING)
WARNING = "www.example.org: {} will not wait for a manual failback; drain an endpoint that must stay out of DNS"


@pytest.fixture(autouse=True)
def _wait_for_failback(api: Api) -> None:
    commit(api, PutService(MANUAL))
    api.cluster.vote(SERVING, True)
    for is_up in (True, False, True):
        api.cluster.vote(WAITING, is_up)
    assert api.cluster.state.services[WWW].published == (SERVING,)


def commit(api: Api, *commands: Command) -> int:
    """Apply commands, and return the index of the last."""
    for command in commands:
        assert isinstance(api.cluster.do(command), Accepted)
    return api.cluster.state.index


def failback_warnings(api: Api, index: int) -> list[str]:
    preview = api.get(f"/v1/audit/{index}/undo").raise_for_status()
    return [
        warning for warning in json.loads(preview.headers.get("Qdns-Warning", "[]")) if "failback" in warning
    ]


@pytest.mark.parametrize(
    ("command", "named"), [(REMOVE, WAITING), (DeleteService(WWW), f"{WAITING}, {SERVING}")]
)
def test_restored_endpoint_does_not_wait(api: Api, command: Command, named: str) -> None:
    index = commit(api, command)
    assert failback_warnings(api, index) == [WARNING.format(named)]
    api.call("POST", f"/v1/audit/{index}/undo", json={}).raise_for_status()
    api.cluster.vote(WAITING, True)
    assert WAITING in api.cluster.state.services[WWW].published


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param((PutService(replace(MANUAL, ttl=77)),), id="the endpoint stays"),
        pytest.param((PutService(replace(MANUAL, failback=Failback("auto"))), REMOVE), id="automatic failback"),
        pytest.param((PutService(replace(MANUAL, check=Check("none", 0))), REMOVE), id="no check"),
    ],
)
def test_no_warning_if_no_wait_is_lost(api: Api, commands: tuple[Command, ...]) -> None:
    assert failback_warnings(api, commit(api, *commands)) == []


def test_dashboard_shows_the_warning_before_the_undo(api: Api) -> None:
    index = commit(api, REMOVE)
    sent = api.call("POST", f"/undo/{index}", data=fields(api.get("/new-zone"), next="/services"))
    assert api.cluster.state.index == index
    assert text(api.get(sent.headers["location"]).text).count(WARNING.format(WAITING)) == 1
