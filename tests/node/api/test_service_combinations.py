"""Combinations of a service's settings work or are refused, in the same way in the API and in the file."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from node.zone.name import from_text
from tests.node.config.helpers import MINIMAL, accepted, errors_of, warnings_of
from tests.support.api.fake_cluster import Api, FakeCluster

PATH = "/v1/services/api.example.org"
A = "192.0.2.1"
B = "192.0.2.2"
C = "192.0.2.3"
FALLBACK = "198.51.100.1"
STANDBY = {"mode": "active-standby"}
BASE = {"healthcheck": "tcp://{}:80", "endpoints": [A, B]}
PING = {"icmp": True}


def second(**settings: Any) -> dict[str, Any]:
    return {"endpoints": [A, {"address": B, **settings}]}


def http(**options: Any) -> dict[str, Any]:
    return {"healthcheck": {"url": "http://{}:80", **options}}


# Settings, and the published addresses or a part of the error.
COMBINATIONS: list[tuple[dict[str, Any], list[str] | str]] = [
    (STANDBY, [A]),
    (STANDBY | {"endpoints": [B, {"address": A, "name": "spare"}]}, [B]),
    (STANDBY | {"endpoints": [{"address": A, "priority": 2}, B]}, [B]),
    (STANDBY | {"endpoints": [A, B, {"address": C, "priority": 2}], "selection": "sticky"}, [A, B]),
    (
        STANDBY | {"endpoints": [A, "2001:db8::1", B, "2001:db8::2"], "separate_families": True},
        [A, "2001:db8::1"],
    ),
    (STANDBY | second(priority=1), "all endpoints have the same priority"),
    (STANDBY | {"selection": "weighted"}, "only one address is published"),
    (second(priority=2), "priority of 192.0.2.2 has no effect"),
    (second(priority=2) | {"max_answers": 1}, [A]),
    (second(weight=0), "weight of 192.0.2.2 has no effect"),
    (second(weight=5) | {"prefer": "site"}, "weight of 192.0.2.2 has no effect"),
    (second(weight=5) | {"selection": "weighted"}, [A, B]),
    (second(weight=0) | {"selection": "weighted"}, [A]),
    (second(weight=5) | {"max_answers": 1}, [B]),
    ({"prefer": "nearest", "max_answers": 1}, "prefer nearest has no effect"),
    ({"selection": "sticky", "max_answers": 1}, "only one address is published"),
    ({"fallback": [FALLBACK]}, [A, B]),
    ({"fallback": [FALLBACK], "when_down": "nodata"}, "fallback has no effect with when_down = nodata"),
    ({"fallback": [FALLBACK], "when_down": "all"}, "fallback has no effect with when_down = all"),
    ({"when_down": "fallback"}, "needs fallback addresses"),
    ({"fallback": [FALLBACK, C], "max_answers": 1}, "more fallback addresses than max_answers"),
    ({"ttl": 30, "ttl_min": 30}, "ttl_min has no effect"),
    ({"ttl": 30, "ttl_min": 5}, [A, B]),
    ({"recheck": "3s"}, "recheck has no effect"),
    ({"interval": "200ms", "timeout": "100ms"}, [A, B]),
    ({"healthcheck": "push://60s"}, [A, B]),
    ({"healthcheck": "push://60s", "rise": 5}, "rise has no effect on heartbeats"),
    ({"healthcheck": "push://60s", "fall": 5}, "fall has no effect on heartbeats"),
    ({"healthcheck": "push://60s", "interval": "9s"}, "interval has no effect on heartbeats"),
    ({"healthcheck": "push://60s", "timeout": "900ms"}, "timeout has no effect on heartbeats"),
    ({"healthcheck": "push://60s", "recheck": "900ms"}, "recheck has no effect on heartbeats"),
    (http(method="HEAD", expect_body="ok"), "responses to HEAD have no body"),
    (http(expect_status=[204], expect_body="ok"), "204 or 304 have no body"),
    (http(expect_status=[100]), "no final status code"),
    (http(body="ping"), "ignore the body of a GET request"),
    (http(body="ping", method="POST"), [A, B]),
    (http(body="x" * 16_385, method="POST"), "at most 16 KiB"),
    (http(body="ping", method="POST", headers={"content-length": "2"}), "sets its own length"),
    (http(host="a.test", headers={"Host": "b.test"}), "host has no effect"),
    (http(verify=False, follow_redirects=False), "verify has no effect without TLS"),
    (http(verify=False), [A, B]),
    ({"healthcheck": {"url": "grpc://{}:1", "verify": False}}, "no effect without TLS"),
    ({"healthcheck": {"url": "tcp://{}:1", "follow_redirects": False}}, "no meaning in a check of kind tcp"),
    ({"healthcheck": {"url": "dns://{}:53", "expect": "www"}}, "not a record of the query's type"),
    (
        {"healthcheck": {"parts": [PING, PING | {"must_pass": True}], "min_passing": 1}},
        "the others have no effect",
    ),
    ({"healthcheck": "http://me:hunter2@{}/"}, "cannot contain a user or password"),
]
IDS = [str(settings)[:100] for settings, _ in COMBINATIONS]


@pytest.mark.parametrize(("settings", "expected"), COMBINATIONS, ids=IDS)
def test_api(api: Api, settings: dict[str, Any], expected: list[str] | str) -> None:
    response = api.put(PATH, json=BASE | settings)
    if isinstance(expected, str):
        assert response.status_code == 422
        assert api.get(PATH).status_code == 404
        assert expected in response.text
        assert "hunter2" not in response.text
    else:
        assert api.get(PATH).json()["published"] == expected


def toml_value(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {toml_value(entry)}" for key, entry in value.items()) + "}"
    return f"[{', '.join(map(toml_value, value))}]" if isinstance(value, list) else json.dumps(value)


@pytest.mark.parametrize(("settings", "expected"), COMBINATIONS, ids=IDS)
def test_file(api: Api, settings: dict[str, Any], expected: list[str] | str) -> None:
    lines = ["[[services]]", 'fqdn = "www.example.com"']
    for key, value in (BASE | settings).items():
        lines.append(f"{key} = {toml_value(value)}")
    text = MINIMAL + "\n".join(lines)
    if isinstance(expected, str):
        ((_, _, error),) = errors_of(text)
        assert expected in error
    else:
        (service,) = accepted(text).services
        api.put(PATH, json=BASE | settings)
        stored = api.cluster.state.services[from_text("api.example.org")].service
        assert service == replace(stored, fqdn=service.fqdn, zone=service.zone)


def test_client_certificate_needs_grpc_over_tls(api: Api) -> None:
    response = api.put(PATH, json=BASE | {"healthcheck": {"url": "grpc://{}:1", "credentials": "shop"}})
    assert response.status_code == 422
    assert "no effect without TLS" in response.text


def priorities(api: Api) -> list[int]:
    return [endpoint["priority"] for endpoint in api.get(PATH).json()["endpoints"]]


def test_standby_endpoints_keep_their_order(api: Api) -> None:
    api.put(PATH, json=BASE | STANDBY)
    assert api.put(f"{PATH}/endpoints/{C}").json()["changed"]
    assert api.put(f"{PATH}/endpoints/{B}", json={"tags": ["rack7"]}).json()["changed"]
    assert priorities(api) == [1, 2, 3]
    assert api.get(PATH).json()["published"] == [A]


def test_change_of_mode_adapts_priorities(api: Api) -> None:
    """The editor and the dashboard send the present priorities with the new mode."""
    api.put(PATH, json=BASE)
    api.put(PATH, json=BASE | second(priority=1) | STANDBY)
    assert priorities(api) == [1, 2]
    api.put(PATH, json=BASE | second(priority=2))
    assert priorities(api) == [1, 1]


def test_records_become_standbys(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/api.example.org/A", json={"rdatas": [A, B]})
    api.put(f"{PATH}?replace_records=true", json={"healthcheck": "icmp://{}"} | STANDBY)
    assert priorities(api) == [1, 2]


@pytest.mark.parametrize(
    ("method", "path", "body", "message"),
    [
        ("PUT", f"/endpoints/{B}", {"weight": 0}, "weight of 192.0.2.2 has no effect"),
        ("PUT", f"/endpoints/{B}", {"priority": 2}, "priority of 192.0.2.2 has no effect"),
        ("PUT", "", BASE | {"rule": 9}, "rule needs 9 votes"),
        ("PUT", "", BASE | {"min_voters": 9}, "min_voters needs 9 votes"),
        ("PUT", "", BASE | second(probe_from=["ns1"]) | {"rule": 2}, "gets at most 1"),
        ("PUT", "", BASE | {"failback": "8d"}, "must be auto, manual, or a time"),
    ],
)
def test_refused_changes(api: Api, method: str, path: str, body: dict[str, Any], message: str) -> None:
    api.put(PATH, json=BASE)
    response = api.call(method, PATH + path, json=body)
    assert response.status_code == 422
    assert message in response.text


def test_nearest_without_a_class_is_reported_everywhere(api: Api) -> None:
    def places(text: str) -> list[bool]:
        written = api.put(PATH, json=BASE | second(site="fra") | {"prefer": "nearest"})
        paths = ("/v1/status", "/v1/explain?name=api.example.org", "/services/api.example.org")
        return [text in str(written.headers), *(text in api.get(path).text for path in paths)]

    assert all(places("nearest has no effect: no client class has a site"))
    assert places("prefer nearest has no effect") == [True, True, True, False]
    assert places("Prefer nearest has no effect") == [False, False, False, True]  # a page shows a sentence
    assert "no client class has a site" in api.get("/new-service").text
    api.put("/v1/classes/eu", json={"networks": ["198.51.100.0/24"], "sites": ["ams"]})
    assert all(places("no client class has the site of an endpoint"))
    assert "has no effect" not in api.get("/new-service").text
    api.put("/v1/classes/eu", json={"networks": ["198.51.100.0/24"], "sites": ["ams", "fra"]})
    assert not any(places("has no effect"))


def test_status_names_settings_without_effect(api: Api, cluster: FakeCluster) -> None:
    def warnings() -> list[str]:
        problems = api.get("/v1/status").json()["problems"]
        return [problem["text"] for problem in problems if problem["code"] == "setting_without_effect"]

    api.put(PATH, json=BASE | {"prefer": "site"})
    assert ["no endpoint has a site" in text for text in warnings()] == [True]
    api.put(f"{PATH}/endpoints/{A}", json={"site": "moon"})
    assert ["no node has" in text for text in warnings()] == [True]
    member = replace(cluster.state.members[0], site="moon")
    cluster.state = replace(cluster.state, members=(member, *cluster.state.members[1:]))
    assert warnings() == []
    api.put(PATH, json=BASE | STANDBY | {"endpoints": [A, B, {"address": C, "priority": 2}]})
    api.call("DELETE", f"{PATH}/endpoints/{C}")
    assert ["the same priority" in text for text in warnings()] == [True]
    assert api.put(PATH, json=BASE | STANDBY | second(priority=1) | {"ttl": 9}).json()["changed"]


def test_fail_open_above_the_number_of_endpoints(api: Api) -> None:
    """A share whose percent sign was forgotten would keep every failed endpoint in DNS."""
    for _ in ("new service", "existing service"):
        refused = api.put(PATH, json=BASE | {"fail_open": 50})
        assert refused.status_code == 422
        assert 'write "50%" for a share' in refused.json()["detail"]
        api.put(PATH, json=BASE).raise_for_status()
    table = '[[services]]\nfqdn = "www.example.com"\nhealthcheck = "tcp://{}:80"\nendpoints = ["192.0.2.1"]\n'
    for text in (f"{table}fail_open = 50", f"[health]\nfail_open = 50\n{table}"):
        assert any("fail_open needs 50 endpoints up" in warning for *_, warning in warnings_of(MINIMAL + text))


def test_fail_open_lets_endpoints_come_and_go(api: Api) -> None:
    for endpoints in ([], [A], [A, B], [B]):
        api.put(PATH, json=BASE | {"fail_open": 2, "endpoints": endpoints}).raise_for_status()
        assert (len(endpoints) == 1) == ("fail_open needs 2 endpoints up" in api.get("/v1/status").text)


def test_change_of_fail_open_is_shown_as_written(api: Api) -> None:
    api.put(PATH, json=BASE)
    api.put(PATH, json=BASE | {"fail_open": 2})
    entry = api.get("/v1/audit").json()["items"][0]
    assert [entry["events"][0]["text"], entry["changes"][0]["text"]] == ["fail_open 1 -> 2"] * 2


def test_fail_open_as_a_number(api: Api) -> None:
    for written, read in ((2, 2), ("40%", "40%"), (0, "0%")):
        api.put(PATH, json=BASE | {"fail_open": written}).raise_for_status()
        assert api.get(PATH).json()["definition"]["fail_open"] == read
    for invalid in (-1, 257, 2**70, "101%", "2", True, 1.5):
        assert api.put(PATH, json=BASE | {"fail_open": invalid}).status_code == 422
