"""The routes of every kind of plain object. A new kind needs only an entry in ``tests.support.kind_examples``."""

import base64
import hashlib
import re
from typing import Any

import pytest

from node.api.http.routes import ROUTES
from node.state.all_kinds import KINDS
from node.state.apply.tokens import TOKEN
from node.state.kinds import Kind, key_text
from node.state.model.command_types import ApiToken, PutUser
from node.util.fields import hide_secrets, to_data
from tests.support.kind_examples import EXAMPLES, kinds_with, put


def name_of(kind: Kind[Any]) -> str:
    return key_text(kind.key(EXAMPLES[kind.name].spec))


def log_in(api: Any, scope: str) -> dict[str, str]:
    """Create a token, and return the headers of its requests."""
    name = scope.replace(":", "-")
    secret = f"qdns_{name}_1"
    api.cluster.do(TOKEN.put(ApiToken(name, hashlib.sha256(secret.encode()).digest(), (scope,)), force=True))
    return {"Authorization": f"Bearer {secret}"}


@pytest.mark.parametrize("kind", kinds_with("list"))
def test_list_and_get(api: Any, kind: Kind[Any]) -> None:
    headers = log_in(api, "admin")
    path = f"{kind.path}/{name_of(kind)}"
    missing = api.get(path, headers=headers)
    assert missing.status_code == 404
    assert missing.json()["hint"] == kind.list_command
    api.cluster.do(put(kind, EXAMPLES[kind.name].spec))
    shown = api.get(path, headers=headers)
    assert shown.headers["ETag"] == f'"{api.cluster.state.index}"'
    listed = api.get(f"{kind.path}?fields=index", headers=headers).json()["items"]
    assert {"index": shown.json()["index"]} in listed


@pytest.mark.parametrize("kind", kinds_with("write routes"))
def test_put_and_delete(api: Any, kind: Kind[Any]) -> None:
    example = EXAMPLES[kind.name]
    path = f"{kind.path}/{name_of(kind)}"
    key = kind.key(example.spec)
    for spec in (example.spec, example.other_spec):
        assert api.put(path, json=to_data(spec)).json()["changed"]
        assert kind.find(api.cluster.state, key) == spec
        assert hide_secrets(kind.spec, to_data(spec)).items() <= api.get(path).json().items()

    body = to_data(example.spec)
    stale = api.put(path, json=body, headers={"If-Match": '"1"'})
    assert stale.status_code == 412
    assert stale.json()["present"] == api.get(path).json()
    for wrong_key, value in (("name", "other"), ("unknown", 1), ("force", "yes")):
        refused = api.put(path, json=body | {wrong_key: value})
        assert [error["pointer"] for error in refused.json()["errors"]] == [f"/{wrong_key}"]
    assert example.other_spec == kind.find(api.cluster.state, key)

    assert api.call("DELETE", f"{path}?force=true").status_code == 200
    assert kind.find(api.cluster.state, key) is None
    assert api.call("DELETE", path).status_code == 404


@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.path])
def test_refusal_without_the_scope(api: Any, name: str) -> None:
    kind = KINDS[name]
    api.cluster.do(put(kind, EXAMPLES[name].spec))
    below = {
        "read": "heartbeat",
        "cluster:admin": "write",
        "services:write": "read",
    }  # scopes that are not enough
    reader, writer = (log_in(api, below[scope]) for scope in (kind.read_scope, kind.write_scope))
    before = api.cluster.state
    routes = [
        route for route in ROUTES if f"{route.pattern}/".startswith(f"{kind.path}/") and route.method != "POST"
    ]
    assert {"GET", "PUT"} <= {route.method for route in routes}
    for route in routes:
        is_read = route.method == "GET"
        assert route.scope == (kind.read_scope if is_read else kind.write_scope)
        path = re.sub(r"\{\w+\}", "example", route.pattern)
        response = api.call(route.method, path, headers=reader if is_read else writer)
        assert response.status_code == 403
        assert "lacks the scope" in response.text
    assert kind.rows(before) is kind.rows(api.cluster.state)


@pytest.mark.parametrize("path", ["/v1/users", "/v1/tokens"])
def test_only_administrators_list_users_and_tokens(api: Any, path: str) -> None:
    assert api.get(path, headers=log_in(api, "write")).status_code == 403


@pytest.mark.parametrize("name", ["user", "token"])
def test_batch_revokes_no_access(api: Any, name: str) -> None:
    """An undo would restore only the rest of the batch."""
    kind = KINDS[name]
    headers = log_in(api, "admin")
    api.cluster.do(put(kind, EXAMPLES[name].spec))
    operations = [{"method": "DELETE", "path": f"{kind.path}/{name_of(kind)}"}]
    response = api.call("POST", "/v1/batch", json={"operations": operations}, headers=headers)
    assert "is not possible in a batch" in response.text


def test_hashes_are_not_shown(api: Any) -> None:
    headers = log_in(api, "admin")
    password = "$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHRzYWx0c2FsdA$" + "A" * 43
    api.cluster.do(PutUser("alice", ("read",), password))
    assert api.cluster.state.users["alice"].password == password
    digest = api.cluster.state.tokens["admin"].spec.sha256
    for path in ("/v1/users", "/v1/users/alice", "/v1/tokens", "/v1/tokens/admin"):
        response = api.get(path, headers=headers)
        assert response.status_code == 200
        for secret in (password, digest.hex(), base64.b64encode(digest).decode()):
            assert secret not in response.text
