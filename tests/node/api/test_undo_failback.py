"""An endpoint that an undo returns waits for the failback. Where it cannot, the undo warns."""

import json

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.flap_damping import Failback
from node.health.service import Endpoint, HostName
from node.state.model.command import Command, DeleteEndpoint, DeleteService, PutService
from node.state.model.command_types import EndHolds, EndpointKey
from node.state.state import Accepted
from node.zone.name import from_text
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
    ("command", "named", "format_"), [(REMOVE, WAITING, 4), (DeleteService(WWW), f"{WAITING}, {SERVING}", 5)]
)
def test_restored_endpoint_does_not_wait(api: Api, command: Command, named: str, format_: int) -> None:
    api.cluster.state = replace(api.cluster.state, format=format_)
    index = commit(api, command)
    assert failback_warnings(api, index) == [WARNING.format(named)]
    api.call("POST", f"/v1/audit/{index}/undo", json={}).raise_for_status()
    api.cluster.vote(WAITING, True)
    assert WAITING in api.cluster.state.services[WWW].published


def undo(api: Api, index: int) -> None:
    api.call("POST", f"/v1/audit/{index}/undo", json={}).raise_for_status()


@pytest.mark.parametrize("failback", [Failback("manual"), Failback("after", 600_000)])
def test_returned_endpoint_waits_for_the_failback(api: Api, failback: Failback) -> None:
    undo(api, commit(api, PutService(replace(MANUAL, failback=failback)), REMOVE))
    api.cluster.vote(WAITING, True)
    assert api.cluster.state.services[WWW].published == (SERVING,)
    commit(api, EndHolds((EndpointKey(WWW, WAITING),)))
    assert WAITING in api.cluster.state.services[WWW].published


def test_returned_endpoint_does_not_wait_if_no_other_works(api: Api) -> None:
    index = commit(api, REMOVE)
    api.cluster.vote(SERVING, False)
    undo(api, index)
    api.cluster.vote(WAITING, True)
    assert api.cluster.state.services[WWW].published == (WAITING,)


@pytest.mark.parametrize("check", [Check("none", 0), MANUAL.check])
def test_returned_pool_waits_for_the_failback(api: Api, check: Check) -> None:
    pool = replace(service(WAITING), fqdn=from_text("eu.example.org"), check=Check("none", 0))
    endpoints = (Endpoint(HostName("eu.example.org")), MANUAL.endpoints[1])
    commit(api, PutService(pool), PutService(replace(MANUAL, check=check, endpoints=endpoints)))
    undo(api, commit(api, DeleteEndpoint(WWW, "eu.example.org")))
    api.cluster.vote(WAITING, True)
    assert api.cluster.state.services[WWW].published == (SERVING,)
    commit(api, EndHolds((EndpointKey(WWW, "eu.example.org"),)))
    assert WAITING in api.cluster.state.services[WWW].published


def test_undo_says_how_to_end_the_wait(api: Api) -> None:
    (warning,) = failback_warnings(api, commit(api, REMOVE))
    assert warning.endswith(f"qdns endpoint failback www.example.org/{WAITING}")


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
    assert text(api.get(sent.headers["location"]).text).count(f"{WAITING} will wait for a manual failback") == 1
