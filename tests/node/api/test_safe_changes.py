"""Each way to write refuses a worse answer, and its advice works."""

from typing import Any

import pytest

from node.state.apply import tokens
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import ApiToken
from node.zone.name import from_text
from tests.node.api.conftest import SETTINGS, WWW, Api, FakeCluster, service
from tests.support.api.forms import SERVICE, hidden, send
from tests.support.api.tokens import bearer, digest_of

ONE, TWO = "192.0.2.10", "192.0.2.11"
TOKEN = "qdns_customer_1"
PATH = "/v1/services/www.example.org"
RRSET = {"name": "www.example.org.", "type": "A", "changetype": "REPLACE", "records": [{"content": TWO}]}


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
        ("PATCH", "/api/v1/servers/localhost/zones/example.org.", {"json": {"rrsets": [RRSET]}}),
    ],
)
def test_hint_works(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    fail_second(api.cluster)
    refused = api.call(method, path, **options)
    assert f"without a healthy endpoint: {TWO} is down" in refused.text
    assert "or add ?allow_empty=true" in refused.text
    assert api.call(method, f"{path}?allow_empty=true", **options).is_success
    assert (TWO,) == api.cluster.state.services[WWW].published


def test_batch_may_pass_through_an_empty_service(api: Api) -> None:
    fail_second(api.cluster)
    operations = [{"method": method, "path": f"{PATH}/endpoints/{ONE}/drain"} for method in ("PUT", "DELETE")]
    assert api.call("POST", "/v1/batch", json={"operations": operations}).is_success


def test_dashboard_offers_to_apply_anyway(api: Api) -> None:
    fail_second(api.cluster)
    path = f"{SERVICE}/endpoints/{ONE}"
    refused = send(api, path, action="remove", reason="gone")
    assert 409 == refused.status_code
    assert f"{TWO} is down" in refused.text
    assert 303 == api.call("POST", path, data=hidden(refused)).status_code
    assert ((TWO,), "gone") == (api.cluster.state.services[WWW].published, api.cluster.entries[-1].reason)


def test_dry_run_lists_automatic_hints(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/www.example.org/HTTPS", json={"rdatas": ["1 . ipv4hint=auto"]})
    answers = api.put(f"{PATH}/endpoints/{ONE}/drain?dry_run=true").json()["answers"]
    assert ["A", "HTTPS"] == [answer["type"] for answer in answers]
    assert (True, False) == (ONE in answers[1]["before"][0], ONE in answers[1]["after"][0])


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
