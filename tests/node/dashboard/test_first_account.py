"""The link that creates the first account."""

import hashlib

import httpx
import pytest

from node.monitoring.context import FileSettings, Token
from node.state.apply.users import USER
from node.state.model.command_types import PutUser
from tests.support.api import users
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.state.restore import restore

EXPIRES_S = 4_000_000_000
CODE = f"secret_{EXPIRES_S}"
PASSWORD = "a long password"


@pytest.fixture(name="api")
def fixture_api(cluster: FakeCluster) -> Api:
    tokens = (Token("admin", "0" * 64, ("admin",)),)
    return Api(cluster, file=FileSettings(tokens, setup_sha256=hashlib.sha256(CODE.encode()).hexdigest()))


def send(api: Api, **changes: str) -> httpx.Response:
    fields = {"code": CODE, "user": "alice", "password": PASSWORD, "repeated": PASSWORD}
    return api.call("POST", "/setup", data=fields | changes)


def test_link_works_once(api: Api) -> None:
    assert api.get("/setup").status_code == 200
    cookie = send(api).headers["Set-Cookie"].partition(";")[0]
    listed = api.get("/v1/users", headers={"Cookie": cookie}).json()["items"]
    assert [(user["name"], user["scopes"]) for user in listed] == [("alice", ["admin"])]
    assert api.call("POST", "/login", data={"user": "alice", "password": PASSWORD}).status_code == 303
    assert CODE not in repr(api.cluster.entries)
    assert api.get("/setup").status_code == 410
    assert send(api, user="eve").status_code == 410
    api.cluster.do(USER.delete("alice", force=True))
    assert send(api, user="eve").status_code == 410
    assert len(api.cluster.state.users) == 0


@pytest.mark.parametrize("name", ["alice", "bob"])
def test_account_from_other_node_wins(api: Api, name: str) -> None:
    api.cluster.before = lambda: api.cluster.do(PutUser(name, ("read",)))
    assert send(api).status_code == 409
    assert [(user.name, user.scopes) for user in api.cluster.state.users.values()] == [(name, ("read",))]


def test_link_expires(api: Api) -> None:
    api.cluster.now_ms = EXPIRES_S * 1000
    assert send(api).status_code == 410
    assert send(api, code=f"secret_{EXPIRES_S + 1}").status_code == 401
    assert len(api.cluster.state.users) == 0
    api.cluster.now_ms -= 1
    assert send(api).status_code == 303


def test_restore_does_not_revive_link(api: Api) -> None:
    before_use = api.cluster.state
    assert send(api).status_code == 303
    api.cluster.state = restore(before_use).state
    assert send(api, user="eve").status_code == 410
    assert len(api.cluster.state.users) == 0


def test_link_does_not_work_while_an_empty_cluster_waits_for_its_backup(api: Api) -> None:
    """Only the backup knows that the link was used, and a cluster with a user would refuse the backup."""
    api.cluster.state = FakeCluster().state
    assert send(api, user="eve").status_code == 503
    assert len(api.cluster.state.users) == 0


def test_wrong_codes_are_limited(api: Api) -> None:
    statuses = [send(api, code=code).status_code for code in ("", api.context.file.setup_sha256, *"123456789")]
    assert statuses == [401] * 10 + [429]
    assert len(api.cluster.state.users) == 0


def test_cluster_without_link(cluster: FakeCluster) -> None:
    assert send(Api(cluster), code="").status_code == 404
    assert len(cluster.state.users) == 0


@pytest.mark.parametrize(
    ("field", "value"), [("user", "a b"), ("user", "admin"), ("password", "short"), ("repeated", "other")]
)
def test_mistake_does_not_use_link_up(api: Api, field: str, value: str) -> None:
    page = send(api, **{field: value})
    assert page.status_code == 422
    assert CODE in page.text
    assert PASSWORD not in page.text
    assert f'name="{field}" aria-invalid="true"' in page.text
    assert send(api).status_code == 303


@pytest.mark.parametrize("path", ["/settings/users?add=1", "/settings/tokens?add=1"])
def test_only_the_first_account_starts_as_an_administrator(cluster: FakeCluster, path: str) -> None:
    api = Api(cluster)
    assert 'value="admin" checked' in api.get(path).text
    cluster.do(PutUser("alice", ("admin",), users.password_hash()))
    page = api.get(path, headers={"Cookie": f"qdns_token={users.session_of(api)}"})
    assert 'value="read" checked' in page.text
