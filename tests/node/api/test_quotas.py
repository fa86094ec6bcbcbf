"""Quotas through each API."""

import hashlib
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

from node.state.apply.quotas import QUOTA
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.model.quota_types import Quota
from tests.support.api.fake_cluster import ZONE, Api

RRSET = "/v1/zones/example.org/rrsets/a.example.org/TXT"
FILE = "/v1/zones/example.org/file"
HEAD = "@ SOA ns1 host 9 1 1 1 1\n@ NS ns1\n"
_POWERDNS = {
    "name": "a.example.org.",
    "type": "TXT",
    "ttl": 5,
    "changetype": "REPLACE",
    "records": [{"content": '"a"'}],
}
_ENDPOINT = {"dnsName": "a.example.org", "recordType": "A", "targets": ["192.0.2.1"]}
WRITES: list[tuple[str, str, dict[str, Any]]] = [
    ("PUT", RRSET, {"json": {"rdatas": ["a"]}}),
    (
        "POST",
        "/v1/batch",
        {"json": {"operations": [{"method": "PUT", "path": RRSET, "body": {"rdatas": ["a"]}}]}},
    ),
    ("PUT", FILE, {"content": f"{HEAD}a TXT a\n"}),
    ("POST", "/v1/acme/present", {"json": {"fqdn": "_acme-challenge.example.org.", "value": "a"}}),
    ("PATCH", "/api/v1/servers/localhost/zones/example.org.", {"json": {"rrsets": [_POWERDNS]}}),
    ("PUT", "/v2/keys/helix/org/example/a/A", {"data": {"value": "192.0.2.1"}}),
    ("POST", "/external-dns/records", {"json": {"create": [_ENDPOINT]}}),
]


def token(name: str) -> dict[str, str]:
    return {"Authorization": f"Bearer secret-of-{name}"}


@pytest.fixture(autouse=True)
def _tokens(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.api.dispatch.time", SimpleNamespace(monotonic=lambda: 0.0))
    for name, scope in (("admin", "admin"), ("tenant", "records:write zone=example.org")):
        api.cluster.do(
            TOKEN.put(
                ApiToken(name, hashlib.sha256(f"secret-of-{name}".encode()).digest(), (scope,)), force=True
            )
        )


@pytest.mark.parametrize(("method", "path", "options"), WRITES)
def test_zone_quota(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    quota = "/v1/quotas/zones/example.org"
    before = api.cluster.state.zones[ZONE]
    assert api.put(quota, json={"records": 1}, headers=token("admin")).status_code == 200
    refused = api.call(method, path, headers=token("tenant"), **options)
    status = 503 if "external-dns" in path else 403
    assert refused.status_code == status
    assert api.cluster.state.zones[ZONE] == before
    assert "but its quota is 1; an administrator can raise it" in refused.text
    assert api.put(quota, json={"records": 99}, headers=token("tenant")).status_code == 403
    api.put(quota, json={"records": 99}, headers=token("admin"))
    assert api.call(method, path, headers=token("tenant"), **options).is_success
    shown = api.get("/v1/zones/example.org", headers=token("tenant")).json()
    assert shown["quota"]["records"] == 99
    assert shown["usage"]["records"] == before.record_count + 1


def send_many(api: Api, name: str, method: str, path: str, options: dict[str, Any]) -> list[httpx.Response]:
    async def send(client: httpx.AsyncClient) -> list[httpx.Response]:
        return [await client.request(method, path, headers=token(name), **options) for _ in range(12)]

    responses: list[httpx.Response] = api.run(send)
    return responses


@pytest.mark.parametrize(("method", "path", "options"), WRITES)
def test_write_rate(api: Api, method: str, path: str, options: dict[str, Any]) -> None:
    api.cluster.do(QUOTA.put(Quota("client", "*", (("writes_per_s", 1),))))
    responses = send_many(api, "tenant", method, path, options)
    assert all(response.is_success for response in responses[:9])
    status = 503 if "external-dns" in path else 429
    assert responses[-1].status_code == status
    assert responses[-1].headers["Retry-After"] == "1"
    assert "tenant has exceeded its quota of 1 writes per second" in responses[-1].text
    assert all(response.is_success for response in send_many(api, "admin", method, path, options))


def test_large_write_succeeds_and_the_next_waits(api: Api) -> None:
    api.cluster.do(QUOTA.put(Quota("client", "tenant", (("writes_per_s", 1),))))
    responses = send_many(api, "tenant", "PUT", FILE, {"content": f"{HEAD}$GENERATE 1-1500 h$ A 192.0.2.1\n"})
    assert [response.status_code for response in responses[:2]] == [200, 429]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("tenant", "would make 1,000,000 records, but the quota of tenant is 10,000"),
        ("admin", "would have 1,000,000 records, but its quota is 999,999"),
    ],
)
def test_generate_is_refused_before_it_is_expanded(api: Api, name: str, text: str) -> None:
    """The records are invalid, which nobody finds out."""
    if name == "admin":
        api.cluster.do(QUOTA.put(Quota("zone", "example.org", (("records", 999_999),))))
    refused = api.put(FILE, content=HEAD + "$GENERATE 1-1000000 h$ A nonsense\n", headers=token(name))
    assert refused.status_code == 403
    assert text in refused.text


def test_zone_page_shows_usage_and_quota(api: Api) -> None:
    api.put("/v1/quotas/zones/example.org", json={"records": 1}, headers=token("admin"))
    used = api.cluster.state.zones[ZONE].record_count
    page = api.get("/zones/example.org/settings", headers=token("tenant")).text
    assert f'{used} of 1 <span class="badge warn">Over quota</span>' in page
