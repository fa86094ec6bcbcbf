"""Tokens in the log: made, used, ended and taken back, and no way to lock everybody out."""

from typing import Any

import pytest

from node.monitoring.context import Token
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.tokens import ADMIN, SECRET, bearer, body, digest_of


@pytest.fixture(name="kept")
def _kept(cluster: FakeCluster) -> Api:
    """An API of a cluster that has an administrator's token."""
    cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of(ADMIN)), ("admin",))))
    return Api(cluster)


def test_lifecycle(kept: Api) -> None:
    """A token lets in from the answer on and no more once it is taken back; no answer and no event has its hash."""
    made = kept.put("/v1/tokens/ci", json=body("records:write zone=example.org"), headers=bearer(ADMIN))
    assert made.status_code == 200
    listed = kept.get("/v1/tokens", headers=bearer(ADMIN))
    assert [(each["name"], each["created_by"]) for each in listed.json()["items"]] == [
        ("admin", ""),
        ("ci", "admin"),
    ]
    events = kept.get("/v1/events", headers=bearer(ADMIN))
    told = events.json()["items"][-1]
    assert told["kind"] == "token.created"
    assert told["subject"] == "ci"
    assert told["actor"] == "admin"
    assert digest_of(SECRET) not in listed.text + events.text
    assert kept.call("DELETE", "/v1/tokens/ci", headers=bearer(ADMIN)).status_code == 200
    assert kept.get("/v1/events", headers=bearer(SECRET)).status_code == 401
    assert kept.call("DELETE", "/v1/tokens/ci", headers=bearer(ADMIN)).status_code == 404


def test_expiry(kept: Api) -> None:
    """A token is worth nothing from its end on, by the clock of the node that is asked."""
    kept.put("/v1/tokens/ci", json=body("read", expires_in_s=60), headers=bearer(ADMIN))
    assert kept.get("/v1/status", headers=bearer(SECRET)).status_code == 200
    kept.cluster.now_ms += 60_000
    assert kept.get("/v1/status", headers=bearer(SECRET)).status_code == 401
    shown = kept.get("/v1/tokens/ci", headers=bearer(ADMIN)).json()
    assert shown["expired"]


def test_requires_admin(kept: Api) -> None:
    """Tokens are listed, made and taken back by administrators alone."""
    kept.put("/v1/tokens/ci", json=body("write"), headers=bearer(ADMIN))
    for method, path in (("GET", "/v1/tokens"), ("PUT", "/v1/tokens/x"), ("DELETE", "/v1/tokens/admin")):
        refused = kept.call(method, path, json=body("admin"), headers=bearer(SECRET))
        assert refused.status_code == 403
        assert refused.json()["detail"] == "the token ci lacks the scope admin"
        assert refused.json()["hint"] == "ask an administrator to do this"


def test_first_token_is_admin(api: Api) -> None:
    """On loopback the first token must be one that can make others; over the socket any can come first."""
    assert api.put("/v1/tokens/ci", json=body("read")).status_code == 409
    assert api.put("/v1/tokens/ci", json=body("admin", expires_in_s=60)).status_code == 409
    assert api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).status_code == 200
    assert api.get("/v1/status").status_code == 401
    api.cluster.do(TOKEN.put(ApiToken("other", b"\x00" * 32, ("read",)), force=True))
    refused = api.call("DELETE", "/v1/tokens/admin", headers=bearer(ADMIN))
    assert refused.status_code == 409
    assert refused.json()["code"] == "conflict"
    api.client_address = "unix:root"
    assert api.call("DELETE", "/v1/tokens/admin").status_code == 200
    assert api.put("/v1/tokens/ci", json=body("read")).status_code == 200


@pytest.mark.parametrize("less", [body("read", secret=ADMIN), body("admin", secret=ADMIN, expires_in_s=60)])
@pytest.mark.parametrize("others", [0, 1])
def test_last_admin_token_stays(kept: Api, less: dict[str, Any], others: int) -> None:
    """Nobody makes the last administrator less, or lets it end, but over the socket or beside another one."""
    for _ in range(others):
        kept.put("/v1/tokens/ci", json=body("read"), headers=bearer(ADMIN))
    refused = kept.put("/v1/tokens/admin", json=less, headers=bearer(ADMIN))
    assert refused.status_code == 409
    assert refused.json()["code"] == "conflict"
    again = body("admin", secret=ADMIN)
    assert kept.put("/v1/tokens/admin", json=again, headers=bearer(ADMIN)).status_code == 200
    kept.put("/v1/tokens/second", json=body("admin", secret="second"), headers=bearer(ADMIN))
    assert kept.put("/v1/tokens/admin", json=less, headers=bearer(ADMIN)).status_code == 200
    kept.client_address = "unix:root"
    assert kept.put("/v1/tokens/second", json=body("read", secret="second")).status_code == 200


def test_loopback_after_last_token(kept: Api) -> None:
    """With the last token gone this machine's clients are let in as before the first."""
    assert kept.get("/v1/status").status_code == 401
    assert kept.call("DELETE", "/v1/tokens/admin", headers=bearer(ADMIN)).status_code == 200
    assert kept.get("/v1/status").status_code == 200
    kept.client_address = "192.0.2.9"
    assert kept.get("/v1/status").status_code == 403


@pytest.mark.parametrize(
    ("name", "given", "said"),
    [
        ("ci", body("records:wirte"), "is not a scope"),
        ("ci", body("admin zone=example.org"), "nothing can follow"),
        ("ci", body("records:write zone=example.org zone=example.net"), "the same key twice"),
        ("ci", body("records:write type=NONSENSE"), "NONSENSE"),
        ("ci", body("records:write name=a..b"), "a..b"),
        ("ci", body(), "/scopes"),
        ("ci", body(""), "is not a scope"),
        ("ci", body("  "), "is not a scope"),
        ("ci", body("x" * 400), "is not a scope"),
        ("ci", {"sha256": "AB", "scopes": ["read"]}, "/sha256"),
        ("a b", body("read"), "is not a valid token name"),
        ("local", body("read"), "is a reserved name"),
        ("ci", body("read", secret=ADMIN), "another token has this secret"),
    ],
)
def test_invalid_tokens(kept: Api, name: str, given: dict[str, Any], said: str) -> None:
    """A token that cannot be is refused with a sentence, and nothing is changed."""
    before = kept.cluster.state.tokens
    refused = kept.put(f"/v1/tokens/{name}", json=given, headers=bearer(ADMIN))
    assert refused.status_code in (409, 422)
    assert said in refused.text
    assert kept.cluster.state.tokens == before


def test_names_in_configuration(cluster: FakeCluster) -> None:
    """A token of the configuration file is listed beside the others, and its name stands for it alone."""
    api = Api(cluster, tokens=(Token("ci", digest_of(SECRET), ("admin",)),))
    assert api.put("/v1/tokens/ci", json=body("read", secret="x"), headers=bearer(SECRET)).status_code == 409
    assert api.put("/v1/tokens/b", json=body("read", secret="x"), headers=bearer(SECRET)).status_code == 200
    listed = api.get("/v1/tokens", headers=bearer(SECRET)).json()["items"]
    assert [(each["name"], each["source"]) for each in listed] == [("b", "cluster"), ("ci", "file")]


def test_same_name_in_file_and_cluster(cluster: FakeCluster) -> None:
    """The list hides neither token, and a revocation ends only that of the cluster."""
    cluster.do(TOKEN.put(ApiToken("ci", bytes.fromhex(digest_of(ADMIN)), ("read",)), force=True))
    api = Api(cluster, tokens=(Token("ci", digest_of(SECRET), ("admin",)),))

    def list_sources() -> list[str]:
        return [row["source"] for row in api.get("/v1/tokens", headers=bearer(SECRET)).json()["items"]]

    assert list_sources() == ["cluster", "file"]
    assert api.call("DELETE", "/v1/tokens/ci", headers=bearer(SECRET)).status_code == 200
    assert api.call("DELETE", "/v1/tokens/ci", headers=bearer(SECRET)).status_code == 404
    assert list_sources() == ["file"]


RECORD = "/v1/zones/example.org/rrsets/{}/{}"
NARROW = "records:write zone=example.org name=**.lab.example.org type=A,TXT"


@pytest.mark.parametrize(
    ("scope", "method", "path", "given", "status"),
    [
        (NARROW, "PUT", RECORD.format("a.lab.example.org", "A"), {"rdatas": ["192.0.2.1"]}, 200),
        (NARROW, "PUT", RECORD.format("a.example.org", "A"), {"rdatas": ["192.0.2.1"]}, 403),
        (NARROW, "PUT", RECORD.format("a.lab.example.org", "AAAA"), {"rdatas": ["2001:db8::1"]}, 403),
        (NARROW, "PATCH", RECORD.format("a.lab.example.org", "TXT"), {"add": ['"x"']}, 200),
        (NARROW, "DELETE", RECORD.format("a.lab.example.org", "TXT"), None, 200),
        (NARROW, "DELETE", "/v1/zones/example.org", None, 403),
        (NARROW, "PUT", "/v1/zones/example.net", {"nameservers": ["ns1.example.net"]}, 403),
        (
            "records:write zone=example.net",
            "PUT",
            "/v1/zones/example.net",
            {"nameservers": ["ns1.example.net"]},
            200,
        ),
        ("records:write zone=example.net", "DELETE", "/v1/zones/example.org", None, 403),
        ("acme", "PUT", RECORD.format("_acme-challenge.www.example.org", "TXT"), {"rdatas": ['"t"']}, 200),
        ("acme", "PUT", RECORD.format("_acme-challenge.www.example.org", "A"), {"rdatas": ["192.0.2.1"]}, 403),
        (
            "acme zone=example.net",
            "PUT",
            RECORD.format("_acme-challenge.example.org", "TXT"),
            {"rdatas": ['"t"']},
            404,
        ),
        ("acme", "PUT", "/v2/keys/helix/org/example/www/TXT?value=x", None, 403),
        (
            "acme",
            "PATCH",
            "/api/v1/servers/localhost/zones/example.org.",
            {
                "rrsets": [
                    {
                        "name": "www.example.org.",
                        "type": "TXT",
                        "changetype": "REPLACE",
                        "ttl": 5,
                        "records": [{"content": '"x"'}],
                    }
                ]
            },
            403,
        ),
        ("records:write", "PUT", "/v1/services/www.example.org/maintenance", {}, 403),
        ("endpoints:operate", "PUT", "/v1/services/www.example.org/maintenance", {}, 200),
        ("endpoints:operate", "DELETE", "/v1/services/www.example.org", None, 403),
        ("services:write", "DELETE", "/v1/services/www.example.org", None, 200),
        (
            "endpoints:operate",
            "POST",
            "/v1/overrides",
            {"endpoints": ["www.example.org/*"], "action": "failback"},
            200,
        ),
        ("write", "GET", "/v1/backup", None, 403),
    ],
)
def test_conditions_in_all_apis(kept: Api, scope: str, method: str, path: str, given: Any, status: int) -> None:
    """A scope with conditions lets change what they say, whichever door the change comes through."""
    kept.put("/v1/tokens/ci", json=body(scope), headers=bearer(ADMIN))
    options: dict[str, Any] = {} if given is None else {"json": given}
    answer = kept.call(method, path, headers=bearer(SECRET), **options)
    assert answer.status_code == status, answer.text
    assert (status == 200) == (kept.cluster.entries[-1].actor == "ci")


def test_a_refusal_names_the_scope(kept: Api) -> None:
    """Who lacks a scope is told which one, in the words in which it would be granted."""
    kept.put("/v1/tokens/ci", json=body("acme"), headers=bearer(ADMIN))
    refused = kept.put(
        RECORD.format("www.example.org", "MX"), json={"rdatas": ["1 a.test."]}, headers=bearer(SECRET)
    )
    scope = "records:write zone=example.org name=www.example.org type=MX"
    assert refused.json()["detail"] == f"the token ci lacks the scope {scope}"
    assert refused.json()["hint"] == "an administrator can grant it"
    kept.put("/v1/tokens/ci", json=body(scope), headers=bearer(ADMIN))
    again = kept.put(
        RECORD.format("www.example.org", "MX"), json={"rdatas": ["1 a.test."]}, headers=bearer(SECRET)
    )
    assert again.status_code == 200


def test_failed_condition_shows_token(kept: Api) -> None:
    """A write that another one overtook is refused with the token as it is now."""
    again = {"If-None-Match": "*", **bearer(ADMIN)}
    assert kept.put("/v1/tokens/ci", json=body("read"), headers=again).status_code == 200
    refused = kept.put("/v1/tokens/ci", json=body("write"), headers=again)
    assert refused.status_code == 412
    assert refused.json()["present"]["scopes"] == ["read"]
