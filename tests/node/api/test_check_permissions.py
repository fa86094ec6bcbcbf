"""Health checks that clients without the scope admin write."""

import pytest
from msgspec.structs import replace

from node.api.auth.check_permissions import require_permitted_checks
from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.health.check import Check
from node.health.service import Endpoint
from node.probe.permissions import CheckPermissions
from node.state.apply.tokens import TOKEN
from node.state.model.command import (
    AddressReport,
    Command,
    DeleteEndpoint,
    DeleteService,
    PutEndpoint,
    PutService,
    ReportAddresses,
)
from node.state.model.command_types import AddUserToken, ApiToken, PutUser
from node.zone.name import from_text
from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster, service
from tests.support.api.tokens import bearer, digest_of
from tests.support.state.hosts import NODES, alias, record

APP = from_text("app", ZONE)
PATH = "/v1/services/app.example.org"
TENANT = bearer("qdns_tenant_1")
ADMIN = bearer("qdns_admin_1")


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
    assert refused.status_code == 403
    assert "[egress] allow" in refused.json()["detail"]
    assert APP not in cluster.state.services
    assert api.put(PATH, json=body(endpoint), headers=ADMIN).is_success
    assert cluster.state.services[APP].limited == ()


def test_tenant_cannot_redefine_the_probe_of_an_administrator(api: Api, cluster: FakeCluster) -> None:
    assert api.put(PATH, json=body("127.0.0.1"), headers=ADMIN).is_success
    for change in (
        {"healthcheck": "http://{}:7380/health"},
        {"healthcheck": "http://{}:80/x"},
        {"interval": "1500ms"},
    ):
        assert api.put(PATH, json=body("127.0.0.1", **change), headers=TENANT).status_code == 403
    assert api.put(f"{PATH}/endpoints/127.0.0.2", json={}, headers=TENANT).status_code == 403
    assert api.put(PATH, json=body("127.0.0.1", ttl=9), headers=TENANT).is_success
    assert api.put(f"{PATH}/endpoints/203.0.113.1", json={}, headers=TENANT).is_success
    assert cluster.state.services[APP].limited == ("203.0.113.1",)


def test_undo_and_batch_are_checked(api: Api, cluster: FakeCluster) -> None:
    cluster.do(PutService(service("127.0.0.1", fqdn=APP)))
    cluster.do(DeleteService(APP), actor="tenant")
    undo = api.call("POST", f"/v1/audit/{cluster.state.index}/undo", json={}, headers=TENANT)
    assert undo.status_code == 403
    assert "loopback" in undo.text

    def batch(address: str) -> int:
        operations = [{"method": "PUT", "path": PATH, "body": body(address)}]
        return api.call("POST", "/v1/batch", json={"operations": operations}, headers=TENANT).status_code

    assert batch("127.0.0.1") == 403
    assert batch("203.0.113.1") == 200
    assert cluster.state.services[APP].limited == ("203.0.113.1",)


def test_endpoint_stays_limited_until_an_administrator_chooses_its_target(cluster: FakeCluster) -> None:
    written = service("203.0.113.1", fqdn=APP)
    cluster.do(PutService(written, is_limited=True))
    cluster.do(PutService(replace(written, check=Check("tcp", 81))))
    cluster.do(PutEndpoint(APP, Endpoint("203.0.113.2")))
    assert cluster.state.services[APP].limited == ("203.0.113.1",)
    cluster.do(PutEndpoint(APP, Endpoint("203.0.113.1", probe_address="127.0.0.1")))
    assert cluster.state.services[APP].limited == ()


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
    assert after.service == before
    assert after.limited == ("203.0.113.1",)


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
    assert set(cluster.state.services[APP].limited) == {"127.0.0.1", "127.0.0.2", "203.0.113.1"}


def with_registered_address(cluster: FakeCluster, address: str, *, is_writable: bool = False) -> Api:
    """Return the API of a cluster whose service checks an address of ``in.example.org``."""
    permissions = CheckPermissions()
    permissions.egress.is_writable = lambda _name: is_writable
    api = Node(cluster).api(cluster, prober__permissions=permissions)
    cluster.do(TOKEN.put(ApiToken("admin", bytes.fromhex(digest_of("qdns_admin_1")), ("admin",))))
    cluster.do(record("in.example.org", "A", address, zone=ZONE))
    assert api.put(PATH, json=body("in.example.org"), headers=ADMIN).is_success
    return api


def token_body(scope: str) -> dict[str, object]:
    return {"sha256": digest_of("qdns_ci_1"), "scopes": [scope]}


@pytest.mark.parametrize(
    ("path", "rights"),
    [
        ("tokens/ci", token_body("write")),
        ("tokens/ci?dry_run=true", token_body("records:write zone=example.org")),
        ("users/alice", {"scopes": ["write"]}),
        ("tsig/dhcp", {"secret": "A" * 43 + "=", "grant": ["*.example.org A"]}),
    ],
)
def test_new_rights_do_not_end_running_checks(cluster: FakeCluster, path: str, rights: object) -> None:
    """Rights that would stop a running health check are refused.

    Once a limited client may write ``in.example.org``, [egress] forbids probing the private address of that name.
    """
    api = with_registered_address(cluster, "10.0.0.1")
    refused = api.put(f"/v1/{path}", json=rights, headers=ADMIN)
    assert refused.status_code == 409, refused.text
    assert all(word in refused.text for word in ("app.example.org", "in.example.org", "10.0.0.1", "[egress]"))
    assert [*cluster.state.tokens, *cluster.state.users, *cluster.state.tsig_keys] == ["admin"]


@pytest.mark.parametrize(
    ("address", "scope", "is_writable"),
    [
        ("203.0.113.1", "write", False),
        ("10.0.0.1", "write", True),  # the checks have already ended
        ("10.0.0.1", "records:write name=**.lab.example.org", False),
        ("10.0.0.1", "write zone=org", False),
        ("10.0.0.1", "acme", False),
    ],
)
def test_rights_that_end_no_check_are_given(
    cluster: FakeCluster, address: str, scope: str, is_writable: bool
) -> None:
    api = with_registered_address(cluster, address, is_writable=is_writable)
    assert api.put("/v1/tokens/ci", json=token_body(scope), headers=ADMIN).is_success


def test_personal_token_of_an_administrator_does_not_end_running_checks(cluster: FakeCluster) -> None:
    """The user is no limited client, but the token is one."""
    api = with_registered_address(cluster, "10.0.0.1")
    cluster.do(PutUser("alice", ("admin",)))
    alice = Identity("alice", ("admin",), user="alice")
    command = AddUserToken("alice", ApiToken("ci", bytes(32), ("write",)))
    with pytest.raises(Problem, match="would stop the failover"):
        require_permitted_checks(api.context, alice, command, cluster.state)


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({}, 409),
        ({"healthcheck": "none"}, 200),
        ({"endpoints": [{"address": "in.example.org", "probe_address": "10.0.0.2"}]}, 200),
    ],
    ids=["probed", "not checked", "probed elsewhere"],
)
def test_rights_are_refused_only_for_addresses_that_are_probed(
    cluster: FakeCluster, fields: dict[str, object], status: int
) -> None:
    api = with_registered_address(cluster, "10.0.0.1")
    api.put(PATH, json=body("in.example.org", **fields), headers=ADMIN).raise_for_status()
    assert api.put("/v1/tokens/ci", json=token_body("write"), headers=ADMIN).status_code == status


def test_new_rights_do_not_take_the_addresses_of_an_alias_away(cluster: FakeCluster) -> None:
    """The nodes would discard the private address, because it comes from other name servers."""
    api = with_registered_address(cluster, "203.0.113.1")
    cluster.do(record("out.example.org", "CNAME", "lb.cloud.example."))
    cluster.do(alias("intranet.example.org", "out.example.org"))
    report = AddressReport(from_text("intranet", ZONE), "lb.cloud.example", ("10.0.0.1",))
    for node in NODES:
        cluster.do(ReportAddresses(node, (report,)))
    refused = api.put("/v1/tokens/ci", json=token_body("write"), headers=ADMIN)
    assert "would stop the failover of intranet.example.org" in refused.text
