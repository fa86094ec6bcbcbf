"""A service has the same keys, units and defaults in the file and in the API."""

import pytest
import tomli

from node.cli.commands.plan import encode_request
from node.health.service import Service, ServiceDefaults
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import SetServiceDefaults
from node.state.state import Refused
from node.zone.name import from_text
from tests.node.config.helpers import MINIMAL, SERVICE, accepted
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.tokens import bearer, body

PATH = "/v1/services/new.example.org"
PLAIN = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.1"]}
DEFAULTS = 'default_ttl = 30\n[health]\ninterval = "10s"\nfall = 5\nflap_limit = { changes = 4 }\n'
"""Follows the table [dns] at the end of ``MINIMAL``."""


def stored(api: Api, fqdn: str = "new.example.org") -> Service:
    return api.cluster.state.services[from_text(fqdn)].service


def test_api_takes_the_table_of_the_file(api: Api) -> None:
    table = """
        fqdn = "www.example.com"
        zone = "example.com"
        interval = "10s"
        fail_open = "20%"
        failback = "5m"
        healthcheck = { url = "https://{}/health", expect_status = [204], tls = { warn_expiry = "14d" } }
        endpoints = ["192.0.2.1", { address = "192.0.2.2", tags = "rack7" }]
    """
    (in_file,) = accepted(f"{MINIMAL}[[services]]{table}").services
    assert api.put("/v1/services/www.example.com", json=tomli.loads(table)).status_code == 200
    assert stored(api, "www.example.com") == in_file
    shown = api.get("/v1/services/www.example.com").json()["definition"]
    assert shown["interval"] == "10s"
    assert shown["fail_open"] == "20%"
    assert shown["failback"] == "5m"


def test_seeded_defaults_apply_to_the_api_and_the_form() -> None:
    cluster = FakeCluster()
    cluster.do(accepted(MINIMAL + DEFAULTS).seed())
    api = Api(cluster)
    assert api.put("/v1/services/new.example.com", json=PLAIN | {"fall": 4}).status_code == 200
    service = stored(api, "new.example.com")
    assert service.ttl == 30
    assert service.interval_ms == 10_000
    assert service.fall == 4
    assert service.flap_limit is not None
    assert 'placeholder="10s"' in api.get("/new-service").text
    api.put("/v1/services/new.example.com", json=PLAIN | {"flap_limit": False})
    assert stored(api, "new.example.com").flap_limit is None


def test_apply_changes_the_defaults_and_undo_restores_them(api: Api) -> None:
    request = encode(DesiredState(service_defaults=accepted(MINIMAL + DEFAULTS).service_defaults))
    changes = api.call("POST", "/v1/plan", content=request).json()["changes"]
    (change,) = [change for change in changes if change["kind"] == "defaults"]
    assert change["before"]["interval"] == "2s"
    assert change["after"]["interval"] == "10s"
    index = api.call("POST", "/v1/apply", content=request).json()["index"]
    assert not api.call("POST", "/v1/apply", content=request).json()["changed"]
    api.put(PATH, json=PLAIN)
    assert api.call("POST", f"/v1/audit/{index}/undo", json={}).status_code == 200
    assert api.cluster.state.service_defaults == ServiceDefaults()
    assert stored(api).ttl == 30
    assert stored(api).interval_ms == 10_000


def test_file_without_defaults_keeps_them_unless_it_prunes() -> None:
    cluster = FakeCluster()
    seeded = accepted(MINIMAL + DEFAULTS)
    cluster.do(seeded.seed())
    api = Api(cluster)
    api.put("/v1/tokens/admin", json=body("admin", secret="admin-secret"))
    api.put("/v1/tokens/ci", json=body("write", secret="ci-secret"), headers=bearer("admin-secret"))
    config = accepted(MINIMAL + SERVICE)

    reply = api.call(
        "POST", "/v1/apply", content=encode_request(config, prune=False), headers=bearer("ci-secret")
    )
    assert reply.status_code == 200, reply.text
    changes = {(change["change"], change["kind"]) for change in reply.json()["changes"]}
    assert changes == {("left", "defaults"), ("added", "service")}
    assert seeded.service_defaults == cluster.state.service_defaults

    pruning = encode_request(config, prune=True)
    assert api.call("POST", "/v1/apply", content=pruning, headers=bearer("ci-secret")).status_code == 403
    assert api.call("POST", "/v1/apply", content=pruning, headers=bearer("admin-secret")).status_code == 200
    assert cluster.state.service_defaults == ServiceDefaults()


@pytest.mark.parametrize("written", ["default_ttl = 5\n", "[health]\nfall = 2\n"])
def test_file_can_set_the_defaults_back(api: Api, written: str) -> None:
    api.cluster.do(SetServiceDefaults(ServiceDefaults(ttl=30, fall=5)))
    request = encode_request(accepted(MINIMAL + written), prune=False)
    assert api.call("POST", "/v1/apply", content=request).status_code == 200
    assert api.cluster.state.service_defaults == ServiceDefaults()


def test_invalid_defaults_are_refused_when_applied(cluster: FakeCluster) -> None:
    result = cluster.do(SetServiceDefaults(ServiceDefaults(interval_ms=1)))
    assert isinstance(result, Refused)
    assert "interval must be at least 100ms" in result.detail
