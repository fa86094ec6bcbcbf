"""A write warns if ``last_good`` gives the name of a dead primary to a server that has not passed its check."""

import pytest

from node.state.changes.plan import DesiredState
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api
from tests.support.api.plans import post
from tests.support.state.hosts import pool, record

DB = "db.example.org"
HOST = "replica.example.org"
PRIMARY = "192.0.2.1"
REPLICA = "192.0.2.2"
ADDED = "192.0.2.3"
ENDPOINTS = f"/v1/services/{DB}/endpoints"


def make_database(api: Api, *, when_down: str = "last_good", is_primary_up: bool = False) -> None:
    api.cluster.do(pool(DB, PRIMARY, REPLICA, when_down=when_down))
    api.cluster.vote(REPLICA, False, fqdn=from_text(DB))
    api.cluster.vote(PRIMARY, True, fqdn=from_text(DB))
    api.cluster.vote(PRIMARY, is_primary_up, fqdn=from_text(DB))


def write(api: Api, method: str, path: str) -> str:
    """Return the warnings of an accepted write."""
    response = api.call(method, path, json={})
    assert response.is_success, response.text
    return response.headers.get("Qdns-Warning", "")


def published(api: Api) -> list[str]:
    return list(api.cluster.state.services[from_text(DB)].published)


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.parametrize(
    ("method", "path", "successor"),
    [("PUT", f"{PRIMARY}/drain", REPLICA), ("DELETE", PRIMARY, REPLICA), ("PUT", ADDED, ADDED)],
)
def test_dead_primary_loses_the_name(api: Api, method: str, path: str, successor: str, query: str) -> None:
    make_database(api)
    warnings = write(api, method, f"{ENDPOINTS}/{path}{query}")
    assert f"last_good now publishes {successor} in place of {PRIMARY}" in warnings


def test_unchecked_server_loses_the_name(api: Api) -> None:
    make_database(api)
    write(api, "PUT", f"{ENDPOINTS}/{ADDED}")
    warnings = write(api, "DELETE", f"{ENDPOINTS}/{ADDED}?allow_empty=true")
    assert f"publishes {PRIMARY}, {REPLICA} in place of {ADDED}" in warnings


def test_plan_warns(api: Api) -> None:
    make_database(api)
    desired = DesiredState(services=(pool(DB, PRIMARY, REPLICA, ADDED, when_down="last_good").service,))
    assert f"publishes {ADDED} in place of {PRIMARY}" in post(api, "/v1/plan", desired).headers["Qdns-Warning"]


def test_new_address_of_a_host_name_gets_the_name(api: Api) -> None:
    make_database(api)
    api.cluster.do(record(HOST, "A", REPLICA))
    api.cluster.do(pool(DB, PRIMARY, HOST, when_down="last_good"))
    response = api.put(f"/v1/zones/example.org/rrsets/{HOST}/A", json={"ttl": 60, "rdatas": [REPLICA, ADDED]})
    assert f"publishes {ADDED} in place of {PRIMARY}" in response.headers["Qdns-Warning"]


def test_dead_primary_keeps_the_name(api: Api) -> None:
    make_database(api)
    assert "last_good" not in write(api, "PUT", f"{ENDPOINTS}/{REPLICA}/drain")


def test_replica_is_added_beside_a_working_primary(api: Api) -> None:
    make_database(api, is_primary_up=True)
    assert "last_good" not in write(api, "PUT", f"{ENDPOINTS}/{ADDED}")


def test_other_answers_in_an_outage_get_no_such_warning(api: Api) -> None:
    make_database(api, when_down="all")
    assert "last_good" not in write(api, "PUT", f"{ENDPOINTS}/{ADDED}")


@pytest.mark.parametrize("loss", ["added replica", "drain"])
def test_steps_of_the_guide_give_the_name_back_until_a_promotion(api: Api, loss: str) -> None:
    make_database(api)
    if loss == "drain":
        write(api, "PUT", f"{ENDPOINTS}/{PRIMARY}/drain")
        api.call("DELETE", f"{ENDPOINTS}/{PRIMARY}/drain").raise_for_status()
    else:
        write(api, "PUT", f"{ENDPOINTS}/{ADDED}")
        api.cluster.vote(ADDED, False, fqdn=from_text(DB))
    assert published(api) != [PRIMARY]

    api.put(f"/v1/services/{DB}/failover", json={"to": PRIMARY}).raise_for_status()
    api.call("DELETE", f"/v1/services/{DB}/failover").raise_for_status()
    assert published(api) == [PRIMARY]

    api.cluster.vote(REPLICA, True, fqdn=from_text(DB))
    assert published(api) == [REPLICA]
