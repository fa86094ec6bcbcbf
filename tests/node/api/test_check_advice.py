"""What operators are told about their checks: load, host names, rate limits and certificates."""

import pytest

from node.health.check import Check
from node.health.service import Endpoint, IpAddress, Service
from node.health.terms import RATE_LIMITED
from node.state.changes.plan import DesiredState
from node.state.model.command import CastVotes, HealthVote, PutService, PutZone
from node.zone.name import Name, from_text
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import SEED, WWW, ZONE, Api, FakeCluster
from tests.support.api.forms import SERVICE, send
from tests.support.api.pages import text
from tests.support.api.plans import post
from tests.support.api.status import codes, decided, peers, read_status

SERVER = "203.0.113.9"
SITE = {"healthcheck": "http://{}:80/", "endpoints": [SERVER]}
LOAD = f"{SERVER} gets 10.5 probes a second from 21 services"


def sites(count: int, zone: Name = ZONE) -> tuple[Service, ...]:
    endpoints = (Endpoint(IpAddress(SERVER)),)
    return tuple(
        Service(from_text(f"site{number}", zone), zone, Check("http", 80), endpoints) for number in range(count)
    )


def add_sites(cluster: FakeCluster, count: int, zone: Name = ZONE) -> None:
    for service in sites(count, zone):
        cluster.do(PutService(service))


def status_codes(cluster: FakeCluster) -> list[str]:
    return codes(read_status(cluster.context(), peers(cluster)))


def test_more_than_ten_probes_a_second_are_reported(api: Api) -> None:
    add_sites(api.cluster, 19)
    assert "probes a second" not in api.put("/v1/services/a.example.org", json=SITE).headers["Qdns-Warning"]
    assert "many_probes" not in status_codes(api.cluster)

    warning = api.put("/v1/services/b.example.org", json=SITE).headers["Qdns-Warning"]
    assert LOAD in warning
    assert "ALIAS" in warning
    status = read_status(api.cluster.context(), peers(api.cluster))
    (note,) = [problem for problem in status["problems"] if problem["code"] == "many_probes"]
    assert note["severity"] == "note"
    assert note["text"][: len(LOAD)] == LOAD

    other = api.put("/v1/services/c.example.org", json=SITE | {"endpoints": ["192.0.2.77"]})
    assert "probes a second" not in other.headers["Qdns-Warning"]


def test_one_fast_service_is_not_told_to_use_an_alias(api: Api) -> None:
    fast = SITE | {"healthcheck": {"parts": ["tcp://{}:80", "tcp://{}:443"]}, "interval": "100ms"}
    assert "probes a second" not in api.put("/v1/services/a.example.org", json=fast).headers["Qdns-Warning"]
    assert "gets 20.5 probes" in api.put("/v1/services/b.example.org", json=SITE).headers["Qdns-Warning"]


def test_apply_reports_the_load(api: Api) -> None:
    assert LOAD in post(api, "/v1/apply", DesiredState(services=sites(21))).headers["Qdns-Warning"]


def test_form_reports_the_load(api: Api) -> None:
    add_sites(api.cluster, 20)
    response = send(api, "/new-service", fqdn="new.example.org", address_0=SERVER, kind="http", policy="all")
    cookies = {"Cookie": "; ".join(f"{name}={value}" for name, value in response.cookies.items())}
    assert LOAD in text(api.get(response.headers["Location"], headers=cookies).text)


def test_client_of_one_zone_learns_nothing_of_the_load_from_others(cluster: FakeCluster) -> None:
    other = from_text("example.net")
    cluster.do(PutZone(other, SEED.zones[0].settings))
    add_sites(cluster, 30, other)
    api = with_token(cluster, "read zone=example.org", "services:write zone=example.org")
    response = api.put("/v1/services/a.example.org", json=SITE | {"endpoints": [SERVER]}, headers=bearer())
    assert response.status_code == 200, response.text
    assert "probes a second" not in response.headers["Qdns-Warning"]
    assert "many_probes" not in api.get("/v1/status", headers=bearer()).text


@pytest.mark.parametrize(
    ("check", "host"),
    [
        ("http://{}:80/", "a.example.org"),
        ({"url": "tls://{}:853", "host": "dot.example.net"}, "dot.example.net"),
        ({"url": "http://{}:80/", "headers": {"Host": "s3cret"}}, "as in its Host header"),
        ({"parts": ["tcp://{}:22", "https://{}/", "http://{}/"]}, "a.example.org"),
        ("tcp://{}:22", ""),
    ],
)
def test_host_name_of_a_check_is_shown(api: Api, check: object, host: str) -> None:
    api.put("/v1/services/a.example.org", json=SITE | {"healthcheck": check})
    assert api.get("/v1/services/a.example.org").json()["check_host"] == host
    assert (f"Host name: {host}" in text(api.get("/services/a.example.org").text)) == bool(host)


def test_certificate_warning_is_a_problem_until_it_ends(api: Api) -> None:
    cluster = api.cluster
    warning = "the certificate expires on 2023-11-20"
    decided(cluster)
    cluster.do(CastVotes("ns2", (HealthVote(WWW, "192.0.2.10", True, warning=warning),)))
    status = read_status(cluster.context(), peers(cluster))
    assert status["problems"][0]["code"] == "endpoint_certificate_ends"
    assert status["problems"][0]["severity"] == "warning"
    assert f"192.0.2.10: {warning}, as seen by ns2" in status["problems"][0]["text"]
    assert f"192.0.2.10: {warning}" in text(api.get(SERVICE).text)

    cluster.vote("192.0.2.10", True, "ns2")
    assert "endpoint_certificate_ends" not in status_codes(cluster)


def test_rate_limit_is_shown(api: Api) -> None:
    decided(api.cluster)
    assert RATE_LIMITED not in text(api.get(SERVICE).text)
    api.cluster.vote("192.0.2.10", True, "ns2", evidence=RATE_LIMITED)
    assert RATE_LIMITED in text(api.get(SERVICE).text)
