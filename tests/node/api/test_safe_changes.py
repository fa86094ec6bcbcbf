"""Each way to write refuses a worse answer, and its advice works."""

from typing import Any

import pytest

from node.state.apply import tokens
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import ApiToken
from node.zone.name import from_text
from tests.support.api.fake_cluster import SETTINGS, WWW, Api, FakeCluster, service
from tests.support.api.forms import SERVICE, hidden, send
from tests.support.api.tokens import bearer, digest_of

ONE = "192.0.2.10"
TWO = "192.0.2.11"
TOKEN = "qdns_customer_1"
PATH = "/v1/services/www.example.org"


def fail_second(cluster: FakeCluster) -> None:
    cluster.do(PutService(service(ONE, TWO)))
    cluster.vote(ONE, True)
    cluster.vote(TWO, False)


@pytest.mark.parametrize(
    ("method", "path", "options"),
    [
        (
            "POST",
            "/v1/batch",
            {"json": {"operations": [{"method": "DELETE", "path": f"{PATH}/endpoints/{ONE}"}]}},
        ),
        ("POST", "/v1/apply", {"content": encode(DesiredState(services=(service(TWO),)), prune=False)}),
    ],
)
def test_hint_works(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    fail_second(api.cluster)
    refused = api.call(method, path, **options)
    assert f"without a healthy endpoint: {TWO} is down" in refused.text
    assert "or add ?allow_empty=true" in refused.text
    assert api.call(method, f"{path}?allow_empty=true", **options).is_success
    assert api.cluster.state.services[WWW].published == (TWO,)


def test_batch_may_pass_through_an_empty_service(api: Api) -> None:
    fail_second(api.cluster)
    operations = [{"method": method, "path": f"{PATH}/endpoints/{ONE}/drain"} for method in ("PUT", "DELETE")]
    assert api.call("POST", "/v1/batch", json={"operations": operations}).is_success


def test_dashboard_offers_to_apply_anyway(api: Api) -> None:
    fail_second(api.cluster)
    path = f"{SERVICE}/endpoints/{ONE}"
    refused = send(api, path, action="remove", reason="gone")
    assert refused.status_code == 409
    assert f"{TWO} is down" in refused.text
    assert api.call("POST", path, data=hidden(refused)).status_code == 303
    assert api.cluster.state.services[WWW].published == (TWO,)
    assert api.cluster.entries[-1].reason == "gone"


def test_dry_run_lists_automatic_hints(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/www.example.org/HTTPS", json={"rdatas": ["1 . ipv4hint=auto"]})
    answers = api.put(f"{PATH}/endpoints/{ONE}/drain?dry_run=true").json()["answers"]
    assert [answer["type"] for answer in answers] == ["A", "HTTPS"]
    assert ONE in answers[1]["before"][0]
    assert ONE not in answers[1]["after"][0]


def test_drain_of_the_only_pool_also_withdraws_its_answers_for_classes(api: Api) -> None:
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]}).raise_for_status()
    inner_path = "/v1/zones/example.org/rrsets/www.example.org/A/for/office"
    api.put(inner_path, json={"rdatas": ["10.9.0.1"]}).raise_for_status()
    outer_path = "/v1/services/shop.example.org"
    api.put(outer_path, json={"healthcheck": "none", "endpoints": ["www.example.org"]}).raise_for_status()

    preview = api.put(f"{outer_path}/endpoints/www.example.org/drain?dry_run=true&allow_empty=true").json()
    answers = {answer["clients"]: answer for answer in preview["answers"]}
    assert answers["class office"]["before"] == ["10.9.0.1"]
    assert answers["class office"]["after"] == []


def test_client_of_one_zone_learns_nothing_of_another(api: Api) -> None:
    api.cluster.do(PutZone(from_text("rival.test"), SETTINGS))
    outer = {"healthcheck": "none", "endpoints": ["www.example.org"], "family": "ipv6"}
    assert api.put("/v1/services/www.rival.test", json=outer).is_success
    path = f"{PATH}/endpoints/2001:db8::12/drain"
    assert "www.rival.test without a healthy endpoint" in api.put(path).text
    scopes = ("read zone=example.org", "endpoints:operate zone=example.org")
    api.cluster.do(tokens.TOKEN.put(ApiToken("customer", bytes.fromhex(digest_of(TOKEN)), scopes), force=True))
    for query in ("?dry_run=true", ""):
        response = api.put(path + query, headers=bearer(TOKEN))
        assert response.is_success, response.text
        assert "rival" not in f"{response.text} {response.headers}"


def customer(api: Api) -> dict[str, str]:
    """Return the headers of a client that may change the zone example.org."""
    scopes = tuple(f"{scope} zone=example.org" for scope in ("read", "records:write", "services:write"))
    api.cluster.do(tokens.TOKEN.put(ApiToken("customer", bytes.fromhex(digest_of(TOKEN)), scopes), force=True))
    return bearer(TOKEN)


def test_refusal_has_its_own_code_also_for_a_retry(api: Api) -> None:
    api.put(f"{PATH}/endpoints/192.0.2.13")
    undo = f"/v1/audit/{api.cluster.state.index}/undo"
    for address in (ONE, TWO, "2001:db8::12", "192.0.2.13"):
        api.cluster.vote(address, address == "192.0.2.13")
    for _ in range(2):
        refused = api.call("POST", undo, json={}, headers={"Idempotency-Key": "k"})
        assert refused.status_code == 409
        assert refused.json()["code"] == "worse_answer"


def test_plan_of_a_customer_follows_what_an_administrator_defined(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/pool.example.org/A", json={"rdatas": ["192.0.2.1"]})
    api.put("/v1/zones/example.org/rrsets/example.org/ALIAS", json={"rdatas": ["pool.example.org."]})
    body = {"data": "192.0.2.1", "new_data": "192.0.2.2"}
    plan = api.call("POST", "/v1/records/plan", json=body, headers=customer(api)).json()
    assert [(answer["name"], answer["after"]) for answer in plan["answers"]] == [("example.org", ["192.0.2.2"])]


def test_dry_run_lists_answers_that_follow_later(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    names = {f"a{number}.example.org" for number in range(20)}
    for name in names:
        api.put(f"/v1/zones/example.org/rrsets/{name}/ALIAS", json={"rdatas": ["www.example.org."]})
    monkeypatch.setattr("node.state.apply.hosts.FOLLOW_STEPS_MAX", 2_000)
    response = api.put(f"{PATH}/endpoints/{ONE}/drain?dry_run=true")
    assert {answer["name"] for answer in response.json()["answers"]} == {"www.example.org", *names}
    assert "Qdns-Warning" not in response.headers


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
def test_customer_is_warned_of_its_own_services_only(api: Api, query: str) -> None:
    pool = "/v1/zones/example.org/rrsets/pool.example.org/A"
    api.put(pool, json={"rdatas": [ONE, TWO]})
    api.cluster.do(PutZone(from_text("rival.test"), SETTINGS))
    for name in ("app.example.org", "app.rival.test"):
        api.put(f"/v1/services/{name}", json={"healthcheck": "tcp://{}:80", "endpoints": ["pool.example.org"]})
        for address in (ONE, TWO):
            api.cluster.vote(address, address == ONE, fqdn=from_text(name))
    response = api.put(pool + query, json={"rdatas": [TWO]}, headers=customer(api))
    assert "app.example.org has no healthy endpoint" in response.headers["Qdns-Warning"]
    assert "rival" not in f"{response.text} {response.headers}"
