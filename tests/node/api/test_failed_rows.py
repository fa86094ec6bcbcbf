"""A failure in one row or check leaves the others visible, and is reported."""

import json
from importlib import import_module
from typing import Any

import pytest

from node.api.v1.event_rows import NO_TEXT
from node.cli import times
from node.monitoring.problem_rows import ProblemSearch, problem_row
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import SetMaintenance
from node.util.cancellation import RequestCancelled
from node.util.failures import Failures
from node.zone.name import from_text
from tests.support.api.classes import map_body
from tests.support.api.fake_cluster import SETTINGS, WWW, Api, FakeCluster, service
from tests.support.cli.fixtures import RunCommands, fixture_qdns, fixture_run_commands

__all__ = ["fixture_qdns", "fixture_run_commands"]

SHOP = from_text("shop.example.org")
LEFT_OUT = "left out after an internal error"


@pytest.fixture(autouse=True)
def _two_of_each(cluster: FakeCluster, api: Api) -> None:
    cluster.do(PutService(service("192.0.2.1", fqdn=SHOP)))
    cluster.do(PutZone(from_text("shop.test"), SETTINGS))
    api.put("/v1/zones/example.org/rrsets/shop2.example.org/TXT", json={"rdatas": ["shop"]})
    for name in ("shop", "office"):
        api.put(f"/v1/classes/{name}", json={})


def fail_once(monkeypatch: pytest.MonkeyPatch, target: str, *, calls: tuple[int, ...] = (1,)) -> None:
    """Let a function fail in these calls, which are counted from 1."""
    module, _, name = target.rpartition(".")
    function = getattr(import_module(module), name)
    made = []

    def failing(*arguments: Any, **options: Any) -> Any:
        made.append(arguments)
        if len(made) in calls:
            raise ValueError("a secret")
        return function(*arguments, **options)

    monkeypatch.setattr(target, failing)


@pytest.mark.parametrize(
    ("path", "builder", "calls"),
    [
        ("/v1/services", "node.api.v1.services.full_row", (1,)),
        ("/v1/zones", "node.api.v1.zones.zone_row", (1,)),
        ("/v1/zones/example.org/rrsets", "node.api.v1.rrsets._row", (1,)),
        ("/v1/audit", "node.api.v1.audit._entry_row", (1,)),
        ("/v1/quotas", "node.api.v1.quotas._row", (1,)),
        ("/v1/classes", "node.api.v1.kinds.object_row", (1, 2)),
    ],
)
def test_list_has_the_other_rows(
    api: Api, monkeypatch: pytest.MonkeyPatch, path: str, builder: str, calls: tuple[int, ...]
) -> None:
    complete = api.get(path).json()["items"]
    fail_once(monkeypatch, builder, calls=calls)
    response = api.get(path)
    assert response.json()["items"] == complete[1:]
    assert LEFT_OUT in response.json()["notes"][0]
    assert LEFT_OUT in response.headers["Qdns-Warning"]
    assert "a secret" not in response.text


@pytest.mark.parametrize(
    ("path", "builder"),
    [
        ("/", "node.monitoring.service_problems._shared_row"),
        ("/", "node.dashboard.sentences.entry_lines"),
        ("/services", "node.dashboard.service_pages._describe_trouble"),
        ("/zones", "node.dashboard.zones._list_row"),
        ("/zones/example.org", "node.dashboard.zone_records._row"),
        ("/zones/example.org", "node.dashboard.zone_records._find_problems"),
        ("/zones/example.org/history", "node.dashboard.zone_history._entry_row"),
        ("/activity", "node.dashboard.activity.entry_lines"),
        ("/audit", "node.dashboard.audit._entry_row"),
    ],
)
def test_page_names_the_row_that_it_lacks(
    api: Api, monkeypatch: pytest.MonkeyPatch, path: str, builder: str
) -> None:
    fail_once(monkeypatch, builder)
    response = api.get(path)
    assert response.status_code == 200
    assert LEFT_OUT in response.text.lower()


def test_export_of_the_audit_log_ends_with_the_failure(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_once(monkeypatch, "node.api.v1.audit._entry_row")
    assert LEFT_OUT in json.loads(api.get("/audit/export").text.splitlines()[-1])["error"]


@pytest.mark.parametrize(
    "part",
    [
        "cluster_problems.find_service_problems",
        "cluster_problems.find_node_problems",
        "cluster_problems.find_signing_problems",
        "cluster_status.service_row",
        "cluster_status._zone_summary",
    ],
)
def test_status_has_the_other_problems(
    api: Api, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, part: str
) -> None:
    cluster.do(SetMaintenance(SHOP, True))
    cluster.vote("192.0.2.10", False)
    fail_once(monkeypatch, f"node.monitoring.{part}")
    codes = {problem["code"] for problem in api.get("/v1/status").json()["problems"]}
    assert codes >= {"check_failed", "endpoint_down"}


def test_metrics_have_the_other_services(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_once(monkeypatch, "node.monitoring.metrics.service_row")
    text = api.get("/metrics").text
    assert 'qdns_service_fail_open{service="www.example.org"}' in text
    assert 'qdns_metrics_omitted{kind="service"} 1' in text


def test_metrics_have_the_other_groups(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_once(monkeypatch, "node.monitoring.metrics.iter_hosts")
    assert "qdns_push_state{" in api.get("/metrics").text


def test_cancelled_request_is_no_failed_row() -> None:
    with pytest.raises(RequestCancelled), Failures().isolate("row"):
        raise RequestCancelled


def test_check_that_cannot_begin_keeps_its_problems() -> None:
    problem = problem_row("push_failing", "critical", "it fails", "qdns push show", "knot")
    search = ProblemSearch({"push target knot": [problem]})
    with search.isolate("push target knot"):
        raise ValueError
    assert problem in search.list_failures("ns1")


@pytest.mark.parametrize("path", ["/v1/status", "/v1/services", "/metrics", "/", "/services/www.example.org"])
@pytest.mark.parametrize("from_ms", [253_402_300_799_000, 2**62, -(2**62)])
def test_stored_maintenance_at_any_time_is_shown(
    api: Api, cluster: FakeCluster, path: str, from_ms: int
) -> None:
    cluster.do(SetMaintenance(WWW, True, from_ms, abs(from_ms) + 3_600_000))
    response = api.get(path)
    assert response.status_code == 200
    assert LEFT_OUT not in response.text.lower()


def test_command_line_shows_the_last_second_of_9999() -> None:
    assert times.utc_minute("9999-12-31T23:59:59.000Z") == "9999-12-31 23:59 UTC"


def test_command_line_shows_a_time_that_has_no_local_form() -> None:
    assert times.clock("9999-12-31T23:59:59-23:00") == "9999-12-31T23:59:59-23:00"


@pytest.mark.parametrize(
    ("line", "builder"),
    [
        ("endpoint list", "node.api.v1.services.full_row"),
        ("service list", "node.monitoring.cluster_status.service_row"),
    ],
)
def test_command_lists_the_other_rows(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, line: str, builder: str
) -> None:
    fail_once(monkeypatch, builder)
    (result,) = run_commands(line)
    assert "www.example.org" in result.out
    assert LEFT_OUT in result.err


def test_command_does_not_act_on_an_incomplete_list(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_once(monkeypatch, "node.api.v1.zones.zone_row")
    (result,) = run_commands("zone check")
    assert "the list /v1/zones is incomplete" in result.err


def test_undo_offers_no_older_change_in_place_of_the_last(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_once(monkeypatch, "node.api.v1.audit._entry_row")
    (result,) = run_commands("undo")
    assert "Your last change" not in result.out
    assert LEFT_OUT in result.err


def test_page_of_the_audit_log_goes_on_after_a_failed_row(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    complete = api.get("/v1/audit?limit=1").json()
    fail_once(monkeypatch, "node.api.v1.audit._entry_row")
    assert api.get("/v1/audit?limit=1").json()["next"] == complete["next"]


@pytest.mark.parametrize(("call", "name"), [(1, "ns1"), (2, "ns2")])
def test_status_has_the_other_nodes(api: Api, monkeypatch: pytest.MonkeyPatch, call: int, name: str) -> None:
    fail_once(monkeypatch, "node.monitoring.cluster_status._lag", calls=(call,))
    status = api.get("/v1/status").json()
    assert [row["name"] for row in status["nodes"] if row["state"] == "unknown"] == [name]
    assert len(status["nodes"]) == 3
    assert status["health"] == "critical"


@pytest.mark.parametrize("path", ["/", "/nodes", "/v1/nodes", "/v1/upgrade"])
def test_pages_show_a_node_whose_row_has_failed(api: Api, monkeypatch: pytest.MonkeyPatch, path: str) -> None:
    fail_once(monkeypatch, "node.monitoring.cluster_status.local_row")
    assert api.get(path).status_code == 200


def test_commands_show_a_node_whose_row_has_failed(
    run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_once(monkeypatch, "node.monitoring.cluster_status.local_row", calls=(1, 2))
    for result in run_commands("status", "node list"):
        assert "ns3" in result.out


def test_event_whose_text_fails_is_listed_without_it(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    first, *others = api.get("/v1/events").json()["items"]
    fail_once(monkeypatch, "node.api.v1.event_rows.named_event_text")
    assert api.get("/v1/events").json()["items"] == [first | {"text": NO_TEXT}, *others]


@pytest.mark.parametrize("builder", ["_service_rows", "_record_rows"])
def test_search_has_the_other_matches(api: Api, monkeypatch: pytest.MonkeyPatch, builder: str) -> None:
    fail_once(monkeypatch, f"node.api.v1.search.{builder}")
    response = api.get("/v1/search?q=shop")
    assert "shop.test" in [row["name"] for row in response.json()["items"]]
    assert LEFT_OUT in response.headers["Qdns-Warning"]


def test_record_list_has_the_other_records_of_classes(
    api: Api, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("office", "shop"):
        path = f"/v1/zones/example.org/rrsets/shop2.example.org/TXT/for/{name}"
        api.put(path, json={"rdatas": [f"for-{name}"]}).raise_for_status()
    fail_once(monkeypatch, "node.api.v1.classes._show_rrset")
    (result,) = run_commands("record list example.org")
    assert "for-shop" in result.out
    assert LEFT_OUT in result.err


def test_list_has_the_other_class_maps(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("first", "second"):
        api.put(f"/v1/class-maps/{name}", json=map_body()).raise_for_status()
    fail_once(monkeypatch, "node.api.v1.classes._show_map")
    assert [row["name"] for row in api.get("/v1/class-maps").json()["items"]] == ["second"]
