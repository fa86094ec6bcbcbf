"""The lookup of new host names before a write is proposed."""

import asyncio
import json
import time
from dataclasses import replace

import httpx
import pytest

from node.api import first_addresses
from node.api.review.effects import effect_warnings
from node.probe.hosts.resolver import AddressAnswer
from node.state.apply.tokens import TOKEN
from node.state.model.command import PutService
from node.state.model.command_types import ApiToken
from node.state.publishers import addresses_of
from node.zone.name import from_text
from node.zone.rrset import AAAA, A
from tests.support.api.fake_cluster import WWW, ZONE, Api, FakeCluster, service
from tests.support.api.review import make_outcome
from tests.support.api.tokens import bearer, digest_of
from tests.support.probe.resolvers import SERVFAIL, StubResolver

LB = "lb.example.net"
APP = from_text("app", ZONE)
APP_PATH = "/v1/services/app.example.org"
WWW_PATH = "/v1/services/www.example.org"


@pytest.fixture(name="resolver")
def _resolver(api: Api) -> StubResolver:
    resolver = api.context.prober.lookups.resolver = StubResolver()
    return resolver


def own_warnings(response: httpx.Response) -> list[str]:
    """Return the warnings of a write, except that about the push target of the fixture."""
    return [
        text for text in json.loads(response.headers.get("Qdns-Warning", "[]")) if "push targets" not in text
    ]


def body(*endpoints: str) -> dict[str, object]:
    return {"healthcheck": "none", "endpoints": list(endpoints)}


def test_first_commit_has_the_addresses(api: Api, cluster: FakeCluster, resolver: StubResolver) -> None:
    resolver.put(LB, "192.0.2.1")
    resolver.put("cdn.test", "192.0.2.2")
    operations = [
        {"method": "PUT", "path": APP_PATH, "body": body(LB)},
        {"method": "PUT", "path": f"{WWW_PATH}/endpoints/{LB}", "body": {}},
    ]
    response = api.call("POST", "/v1/batch", json={"operations": operations})
    assert response.status_code == 200
    assert LB not in response.headers.get("Qdns-Warning", "")
    assert cluster.state.zones[ZONE].get(APP, A).rdatas == (bytes([192, 0, 2, 1]),)
    assert addresses_of(cluster.state.services[WWW], LB) == ("192.0.2.1",)
    assert api.put(APP_PATH, json=body(LB, "cdn.test")).is_success
    assert addresses_of(cluster.state.services[APP], "cdn.test") == ("192.0.2.2",)
    assert resolver.queries[LB, A] == 1


OLD = {"address": "old.cloud.test", "weight": 95}
NEW = {"address": "new.cloud.test", "weight": 5}
ALL_OF_IPV6 = "new.cloud.test gets 100% of the AAAA answers, but 5% of the A answers"


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"selection": "weighted", "endpoints": [OLD, NEW]}, ALL_OF_IPV6),
        ({"selection": "sticky", "endpoints": [OLD, NEW | {"address": "six.cloud.test"}]}, "5% of the weight"),
        ({"selection": "weighted", "endpoints": [OLD, NEW], "family": "ipv4"}, ""),
        ({"selection": "weighted", "endpoints": [OLD | {"weight": 1}, NEW | {"weight": 9}]}, ""),
        ({"selection": "weighted", "endpoints": [NEW | {"weight": 0}]}, ""),
        ({"selection": "weighted", "endpoints": ["old.cloud.test", "six.cloud.test"]}, ""),
        (
            {
                "selection": "weighted",
                "endpoints": [OLD | {"address": "192.0.2.1"}, "192.0.2.2", "2001:db8::2"],
            },
            "",
        ),
        (
            {
                "selection": "weighted",
                "endpoints": [
                    {"address": "192.0.2.1", "weight": 95},
                    {"address": "192.0.2.2", "weight": 5, "name": "canary"},
                    {"address": "2001:db8::2", "weight": 5, "name": "canary"},
                ],
            },
            "canary gets 100% of the AAAA answers",
        ),
        (
            {"mode": "active-standby", "endpoints": ["old.cloud.test", "new.cloud.test"]},
            (
                "AAAA queries get no address: "
                "no published endpoint has IPv6, and 2001:db8::2 of new.cloud.test is not published"
            ),
        ),
        ({"endpoints": ["old.cloud.test", "new.cloud.test"]}, ""),
    ],
)
def test_write_and_explain_say_if_the_families_differ(
    api: Api, resolver: StubResolver, settings: dict[str, object], expected: str
) -> None:
    resolver.put("old.cloud.test", "192.0.2.1")
    resolver.put("new.cloud.test", "192.0.2.2", "2001:db8::2")
    resolver.put("six.cloud.test", "2001:db8::3")
    response = api.put(APP_PATH, json=body() | settings)
    assert response.is_success, response.text
    warning = " ".join(own_warnings(response))
    assert bool(warning) == bool(expected), warning
    assert expected in warning, warning
    assert expected in api.get("/v1/explain?name=app.example.org&type=AAAA").text


def test_added_endpoint_warns_of_its_share_before_it_is_up(api: Api, resolver: StubResolver) -> None:
    resolver.put("old.cloud.test", "192.0.2.1")
    resolver.put("new.cloud.test", "192.0.2.2", "2001:db8::2")
    settings = {"healthcheck": "tcp://{}:443", "selection": "weighted", "endpoints": [OLD]}
    assert api.put(APP_PATH, json=settings).is_success
    assert ALL_OF_IPV6 in api.put(f"{APP_PATH}/endpoints/new.cloud.test", json=NEW).headers["Qdns-Warning"]


def test_service_that_replaces_an_alias_has_addresses_at_once(
    api: Api, cluster: FakeCluster, resolver: StubResolver
) -> None:
    resolver.put(LB, "192.0.2.1")
    assert api.put(
        "/v1/zones/example.org/rrsets/app.example.org/ALIAS", json={"ttl": 60, "rdatas": [LB]}
    ).is_success
    assert api.put(f"{APP_PATH}?replace_records=true", json=body()).is_success
    assert APP in cluster.state.services
    assert APP not in cluster.state.aliases
    assert cluster.state.zones[ZONE].get(APP, A).rdatas == (bytes([192, 0, 2, 1]),)


def test_name_without_address_gives_a_warning(api: Api, cluster: FakeCluster, resolver: StubResolver) -> None:
    resolver.fail("cdn.test")
    response = api.put(APP_PATH, json=body(LB, "cdn.test"))
    assert APP in cluster.state.services
    assert own_warnings(response) == [
        f"app.example.org: {LB} has no address",
        "app.example.org: cdn.test could not be looked up (192.0.2.53:53: SERVFAIL)",
    ]


@pytest.mark.parametrize(
    ("ipv4", "ipv6"),
    [
        (AddressAnswer(is_nxdomain=True), AddressAnswer(is_nxdomain=True)),
        (SERVFAIL, AddressAnswer(("2001:db8::1",))),
    ],
)
def test_records_are_not_replaced_by_nothing(
    api: Api, cluster: FakeCluster, resolver: StubResolver, ipv4: AddressAnswer, ipv6: AddressAnswer
) -> None:
    assert api.put(APP_PATH, json=body("192.0.2.7")).is_success
    assert api.call("DELETE", f"{APP_PATH}?keep_records=true").is_success
    resolver.answers |= {(LB, A): ipv4, (LB, AAAA): ipv6}
    refused = api.put(f"{APP_PATH}?replace_records=true", json=body(LB))
    assert refused.status_code == 409
    assert "the current addresses would be lost" in refused.text
    assert cluster.state.zones[ZONE].get(APP, A).rdatas == (bytes([192, 0, 2, 7]),)
    resolver.put(LB, "192.0.2.1")
    assert api.put(f"{APP_PATH}?replace_records=true", json=body(LB)).is_success
    assert cluster.state.zones[ZONE].get(APP, A).rdatas == (bytes([192, 0, 2, 1]),)


@pytest.mark.parametrize("answer", ["addresses", "cname"])
def test_service_keeps_its_endpoints_if_the_new_one_does_not_exist(api: Api, answer: str) -> None:
    refused = api.put(WWW_PATH, json=body(LB) | {"answer": answer})
    assert refused.status_code == 409
    assert "the current addresses would be lost" in refused.text


def test_loop_through_foreign_cnames_is_refused(api: Api, resolver: StubResolver) -> None:
    resolver.put(LB, "192.0.2.10", cnames=(WWW,))
    refused = api.put(WWW_PATH, json=body(LB))
    assert refused.status_code == 409
    assert "lead back to www.example.org" in refused.text


def test_write_does_not_wait_for_a_hanging_lookup(
    api: Api, resolver: StubResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(first_addresses, "DEADLINE_S", 0.01)
    monkeypatch.setattr(resolver, "look_up", lambda *_: asyncio.Event().wait())
    assert "took too long" in api.put(APP_PATH, json=body(LB)).headers["Qdns-Warning"]


def test_limited_client_learns_nothing_of_internal_names(
    api: Api, cluster: FakeCluster, resolver: StubResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(first_addresses, "DEADLINE_S", 0.2)
    token = ApiToken("tenant", bytes.fromhex(digest_of("qdns_tenant_1")), ("write zone=example.org",))
    cluster.do(TOKEN.put(token, force=True))
    resolver.put("internal.test", "127.0.0.1")
    resolver.fail("broken.test")
    seen = set()
    for name in ("internal.test", "broken.test", "missing.test"):
        started_s = time.monotonic()
        response = api.put(APP_PATH, json=body(name), headers=bearer("qdns_tenant_1"))
        assert time.monotonic() - started_s >= 0.19
        assert addresses_of(cluster.state.services[APP], name) == ()
        seen.add(response.headers["Qdns-Warning"].replace(name, ""))
    assert len(seen) == 1


@pytest.mark.parametrize("is_limited", [False, True])
def test_deletion_of_a_target_gives_a_warning(api: Api, cluster: FakeCluster, is_limited: bool) -> None:
    token = ApiToken("tenant", bytes.fromhex(digest_of("qdns_tenant_1")), ("write zone=example.org",))
    assert api.put(APP_PATH, json=body("www.example.org")).is_success
    if is_limited:
        cluster.do(TOKEN.put(token, force=True))
    response = api.call("DELETE", WWW_PATH, headers=bearer("qdns_tenant_1") if is_limited else {})
    assert response.is_success
    warning = response.headers.get("Qdns-Warning", "")
    assert ("app.example.org points to www.example.org: it does not exist" in warning) != is_limited


def test_endpoint_with_a_port_is_explained(api: Api) -> None:
    assert "put the scheme and the port in the check" in api.put(APP_PATH, json=body(f"{LB}:8080")).text


def test_write_is_not_blamed_for_the_outage_of_a_later_one(cluster: FakeCluster) -> None:
    cluster.do(PutService(service("192.0.2.1", fqdn=APP)))
    cluster.vote("192.0.2.1", True, "ns1", "ns2", fqdn=APP)
    cluster.vote("192.0.2.1", False, "ns1", fqdn=APP)
    index = cluster.state.index
    cluster.vote("192.0.2.1", False, "ns2", fqdn=APP)
    outcome = make_outcome(cluster.state, cluster.state)
    assert "app.example.org has no healthy endpoint" in " ".join(
        effect_warnings(replace(outcome, index=index + 1))
    )
    assert effect_warnings(replace(outcome, index=index)) == []
