"""Other servers answer from a wildcard for a service without addresses. Writes, status and zone check say so."""

from typing import Any

import pytest

from node.state.apply.push_targets import TARGET
from node.state.model.command_types import SignZone, Target
from node.zone.name import from_text
from tests.support.api.fake_cluster import KEYRING, NOW_MS, ZONE, Api, FakeCluster

SERVICE = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.1"], "when_down": "nodata"}
TEXT = "while it has no address, secondaries and push targets answer from *.example.org"


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    return Api(cluster, dns__monitor__has_secondaries=lambda _zone: True)


def write(api: Api, path: str, body: Any) -> bool:
    """Return whether the write warns of the wildcard."""
    response = api.put(path, json=body)
    assert response.status_code == 200, response.text
    return TEXT in response.headers.get("Qdns-Warning", "")


def put_record(api: Api, name: str, type_: str = "A", data: str = "192.0.2.99") -> bool:
    return write(api, f"/v1/zones/example.org/rrsets/{name}.example.org/{type_}", {"rdatas": [data]})


def put_service(api: Api, name: str, **keys: Any) -> bool:
    return write(api, f"/v1/services/{name}.example.org", SERVICE | keys)


def checked(api: Api) -> list[str]:
    findings = api.get("/v1/zones/example.org/check").json()["items"]
    return [finding["name"] for finding in findings if TEXT in finding["text"]]


def reported(api: Api) -> list[str]:
    problems = api.get("/v1/status").json()["problems"]
    return [problem["subject"] for problem in problems if problem["code"] == "wildcard_answers"]


@pytest.mark.parametrize("is_signed", [False, True])
@pytest.mark.parametrize("name", ["shop", "shop.eu", "*.eu"])
def test_warning_until_the_name_has_another_record(api: Api, name: str, is_signed: bool) -> None:
    fqdn = f"{name}.example.org"
    if is_signed:
        api.cluster.do(SignZone(ZONE, KEYRING.new_key(ZONE), NOW_MS // 1000))
    assert not put_service(api, name)
    assert put_record(api, "*")
    assert put_service(api, name, ttl=7)
    assert checked(api) == [fqdn]
    assert reported(api) == []
    api.cluster.vote("192.0.2.1", False, fqdn=from_text(fqdn))
    assert checked(api) == [fqdn]
    assert reported(api) == [fqdn]
    put_record(api, name, "TXT", '"keep"')
    assert checked(api) == []
    assert reported(api) == []


def test_no_warning_where_the_wildcard_cannot_answer(api: Api) -> None:
    assert not put_record(api, "*")  # the service of the fixture fails open
    assert not put_service(api, "spare", when_down="auto", fallback=["192.0.2.50"])
    put_record(api, "mail.eu")
    assert not put_service(api, "shop.eu")
    put_record(api, "below.parent")
    assert not put_service(api, "parent")
    assert checked(api) == []


@pytest.mark.parametrize(("standby", "is_warned"), [("db.example.net", True), ("192.0.2.2", False)])
def test_last_good_can_be_empty_only_with_a_host_name(api: Api, standby: str, is_warned: bool) -> None:
    put_record(api, "*")
    endpoints = ["192.0.2.1", standby]
    assert put_service(api, "db", when_down="last_good", endpoints=endpoints) == is_warned


def test_drain_and_alias(api: Api) -> None:
    put_record(api, "*", "CNAME", "elsewhere.test.")
    assert put_record(api, "shop", "ALIAS", "www.example.org.")
    assert not put_service(api, "one", when_down="auto")
    assert write(api, "/v1/services/one.example.org/endpoints/192.0.2.1/drain?allow_empty=true", {})


def test_only_with_other_servers(cluster: FakeCluster) -> None:
    """The push target of the fixture gets only services, so it does not have the wildcard."""
    api = Api(cluster)
    put_record(api, "*")
    assert not put_service(api, "shop")
    cluster.do(TARGET.put(Target("whole", "rfc2136", "127.0.0.1:5301", records="all")))
    assert put_service(api, "shop", ttl=7)


def test_secondaries_cache_empty_answers_for_too_long(api: Api) -> None:
    def warning(name: str, **keys: Any) -> str:
        return api.put(f"/v1/services/{name}.example.org", json=SERVICE | keys).headers.get("Qdns-Warning", "")

    def notes() -> list[str]:
        problems = api.get("/v1/status").json()["problems"]
        return [problem["subject"] for problem in problems if problem["code"] == "empty_answer_cached"]

    remedy = "qdns zone set example.org --negative-ttl 5"
    assert remedy not in warning("open", when_down="auto")
    assert remedy in warning("dual", when_down="auto", endpoints=["192.0.2.1", "2001:db8::1"])
    assert "resolvers cache" not in warning("slow", ttl=3600)
    assert notes() == []
    api.cluster.vote("2001:db8::1", False, fqdn=from_text("dual.example.org"))
    assert notes() == ["example.org"]
