"""Health checks that clients without the scope admin write."""

import pytest
from msgspec.structs import replace

from node.health.check import Check
from node.health.service import Endpoint
from node.probe.permissions import CheckPermissions
from node.state.apply.tokens import TOKEN
from node.state.model.command import Command, DeleteEndpoint, DeleteService, PutEndpoint, PutService
from node.state.model.command_types import ApiToken
from node.zone.name import from_text
from tests.node.api.conftest import ZONE, Api, FakeCluster, service
from tests.support.api.tokens import bearer, digest_of

APP = from_text("app", ZONE)
PATH = "/v1/services/app.example.org"
TENANT, ADMIN = bearer("qdns_tenant_1"), bearer("qdns_admin_1")


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    for name, scope in (("admin", "admin"), ("tenant", "write zone=example.org")):
        cluster.do(TOKEN.put(ApiToken(name, bytes.fromhex(digest_of(f"qdns_{name}_1")), (scope,)), force=True))
    return Api(cluster, prober__permissions__refusal=CheckPermissions().refusal)


def body(*endpoints: object, **fields: object) -> dict[str, object]:
    return {"healthcheck": "http://{}:80/health", "endpoints": list(endpoints), **fields}


@pytest.mark.parametrize(
    "endpoint", ["127.0.0.1", {"address": "203.0.113.1", "probe_address": "169.254.169.254"}]
)
def test_only_an_administrator_checks_a_forbidden_address(
    api: Api, cluster: FakeCluster, endpoint: object
) -> None:
    refused = api.put(PATH, json=body(endpoint), headers=TENANT)
    assert 403 == refused.status_code
    assert "[egress] allow" in refused.json()["detail"]
    assert APP not in cluster.state.services
    assert api.put(PATH, json=body(endpoint), headers=ADMIN).is_success
    assert () == cluster.state.services[APP].limited


def test_tenant_cannot_redefine_the_probe_of_an_administrator(api: Api, cluster: FakeCluster) -> None:
    assert api.put(PATH, json=body("127.0.0.1"), headers=ADMIN).is_success
    for change in (
        {"healthcheck": "http://{}:7380/health"},
        {"healthcheck": "http://{}:80/x"},
        {"interval": "1500ms"},
    ):
        assert 403 == api.put(PATH, json=body("127.0.0.1", **change), headers=TENANT).status_code
    assert 403 == api.put(f"{PATH}/endpoints/127.0.0.2", json={}, headers=TENANT).status_code
    assert api.put(PATH, json=body("127.0.0.1", ttl=9), headers=TENANT).is_success
    assert api.put(f"{PATH}/endpoints/203.0.113.1", json={}, headers=TENANT).is_success
    assert ("203.0.113.1",) == cluster.state.services[APP].limited


def test_undo_and_batch_are_checked(api: Api, cluster: FakeCluster) -> None:
    cluster.do(PutService(service("127.0.0.1", fqdn=APP)))
    cluster.do(DeleteService(APP), actor="tenant")
    undo = api.call("POST", f"/v1/audit/{cluster.state.index}/undo", json={}, headers=TENANT)
    assert (403, True) == (undo.status_code, "loopback" in undo.text)

    def batch(address: str) -> int:
        operations = [{"method": "PUT", "path": PATH, "body": body(address)}]
        return api.call("POST", "/v1/batch", json={"operations": operations}, headers=TENANT).status_code

    assert (403, 200) == (batch("127.0.0.1"), batch("203.0.113.1"))
    assert ("203.0.113.1",) == cluster.state.services[APP].limited


def test_endpoint_stays_limited_until_an_administrator_chooses_its_target(cluster: FakeCluster) -> None:
    written = service("203.0.113.1", fqdn=APP)
    cluster.do(PutService(written, is_limited=True))
    cluster.do(PutService(replace(written, check=Check("tcp", 81))))
    cluster.do(PutEndpoint(APP, Endpoint("203.0.113.2")))
    assert ("203.0.113.1",) == cluster.state.services[APP].limited
    cluster.do(PutEndpoint(APP, Endpoint("203.0.113.1", probe_address="127.0.0.1")))
    assert () == cluster.state.services[APP].limited


def undo_as_administrator(api: Api, index: int) -> None:
    response = api.call("POST", f"/v1/audit/{index}/undo", json={}, headers=ADMIN)
    assert response.is_success, response.text


@pytest.mark.parametrize(
    "removal",
    [
        DeleteService(APP),
        DeleteEndpoint(APP, "203.0.113.1"),
        PutEndpoint(APP, Endpoint("203.0.113.1", probe_address="203.0.113.2")),
    ],
)
def test_undo_brings_each_endpoint_back_as_limited_as_it_was(
    api: Api, cluster: FakeCluster, removal: Command
) -> None:
    cluster.do(PutService(service("127.0.0.1", fqdn=APP)))
    cluster.do(PutEndpoint(APP, Endpoint("203.0.113.1"), is_limited=True))
    before = cluster.state.services[APP].service
    cluster.do(removal)
    undo_as_administrator(api, cluster.state.index)
    after = cluster.state.services[APP]
    assert (before, ("203.0.113.1",)) == (after.service, after.limited)


def test_administrator_does_not_add_an_unlimited_endpoint_to_the_check_of_a_tenant(
    api: Api, cluster: FakeCluster
) -> None:
    cluster.do(PutService(service("127.0.0.1", "203.0.113.1", fqdn=APP)))
    cluster.do(DeleteEndpoint(APP, "127.0.0.1"), actor="tenant")
    removed_at = cluster.state.index
    assert api.put(
        PATH, json=body("203.0.113.1", healthcheck="http://{}:7380/v1/backup"), headers=TENANT
    ).is_success
    undo_as_administrator(api, removed_at)
    assert "127.0.0.1" in cluster.state.services[APP].limited

    cluster.do(DeleteService(APP), actor="tenant")
    undo_as_administrator(api, cluster.state.index)
    assert api.put(f"{PATH}/endpoints/127.0.0.2", json={}, headers=ADMIN).is_success
    assert {"127.0.0.1", "127.0.0.2", "203.0.113.1"} == set(cluster.state.services[APP].limited)
