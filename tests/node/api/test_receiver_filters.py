"""The filters of a receiver are shown, and saving them warns of the alerts that they drop."""

import json
from typing import Any

import httpx
import pytest

from tests.support.api.cluster_tables import Node
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.state.hosts import alias

PATH = "/v1/notify/ops"
HOOK = {"type": "webhook", "url": "https://hooks.test/"}
FILTERED = HOOK | {"services": ["*.example.org"]}
SILENCED = "receiver ops has a service filter, so it gets no alerts about nodes or a lost quorum"


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    return Node(cluster).api(cluster)


def read_warnings(response: httpx.Response) -> list[str]:
    return list(json.loads(response.raise_for_status().headers.get("Qdns-Warning", "[]")))


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", PATH, FILTERED),
        ("PATCH", PATH, {"services": ["WWW.example.org."]}),
        ("POST", "/v1/batch", {"operations": [{"method": "PUT", "path": PATH, "body": FILTERED}]}),
    ],
)
def test_saving_a_service_filter_warns(api: Api, method: str, path: str, body: Any, query: str) -> None:
    assert read_warnings(api.put(PATH, json=HOOK)) == []
    assert read_warnings(api.call(method, path + query, json=body)) == [SILENCED]
    assert read_warnings(api.put("/v1/notify/other", json=HOOK)) == []


def test_form_warns_of_a_service_filter(api: Api) -> None:
    page = "/settings/notifications"
    assert "a lost quorum" in api.get(f"{page}?new=webhook").text
    saved = send(api, page, action="add", service="webhook", name="ops", url=HOOK["url"], services="www.*")
    assert SILENCED in api.get(saved.headers["Location"]).text


def test_lone_wildcard_silences_nothing(api: Api) -> None:
    assert read_warnings(api.put(PATH, json=HOOK | {"services": ["*"]})) == []


def test_lone_wildcard_needs_no_service(api: Api) -> None:
    api.call("DELETE", "/v1/services/www.example.org").raise_for_status()
    assert read_warnings(api.put(PATH, json=HOOK | {"services": ["*"]})) == []


def test_lone_dot_is_no_pattern(api: Api) -> None:
    assert "is not a pattern for service names" in api.put(PATH, json=HOOK | {"services": ["."]}).text


def test_pattern_without_a_service(api: Api) -> None:
    response = api.put(PATH, json=HOOK | {"services": ["example.org", "www.*"]})
    _, warning = read_warnings(response)
    assert "no service matches example.org;" in warning


@pytest.mark.parametrize(
    ("pattern", "severity", "is_silent"),
    [
        ("endpoint.*", "critical", True),
        ("zone.changed", "warning", True),
        ("zone.changed", "info", False),
        ("endpoint.up", "warning", False),
        ("problem.ended", "critical", False),
        ("dnssec.step_changed", "warning", False),
    ],
)
def test_pattern_without_an_event_of_the_severity(
    api: Api, pattern: str, severity: str, is_silent: bool
) -> None:
    response = api.put(PATH, json=HOOK | {"events": ["quorum.*", pattern], "severity": severity})
    warning = f"receiver ops: {pattern} matches only events below its severity, {severity}, so it gets none"
    assert read_warnings(response) == ([warning] if is_silent else [])


def test_mistyped_wildcard_is_not_corrected_to_one_event(api: Api) -> None:
    response = api.put(PATH, json=HOOK | {"events": ["endpoints.*"]})
    assert 'did you mean "endpoint.*"' in response.json()["detail"]


def test_dry_run_and_audit_log_show_the_filters(api: Api) -> None:
    recipients = [f"person{number}@a-domain-with-a-long-name.example.net" for number in range(15)]
    api.put(PATH, json={"type": "mail", "server": "mx.test", "sender": "a@b.test", "to": recipients})
    filters = {"services": ["www.*"], "events": ["service.*"], "severity": "critical"}
    text = "(lowest severity: critical; services: www.*; events: service.*)"
    assert text in api.call("PATCH", f"{PATH}?dry_run=true", json=filters).text
    api.call("PATCH", PATH, json=filters)
    assert text in api.get("/v1/audit").text


@pytest.mark.parametrize(("alerts", "count"), [("events", 1), ("incidents", 0)])
def test_filter_of_only_alias_records_needs_incidents(cluster: FakeCluster, alerts: str, count: int) -> None:
    cluster.do(alias("shop.example.org", "www.example.org"))
    response = Node(cluster).api(cluster).put(PATH, json=HOOK | {"services": ["shop.*"], "alerts": alerts})
    assert sum("shop.* matches only ALIAS records" in warning for warning in read_warnings(response)) == count
