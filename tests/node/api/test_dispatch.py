"""What all routes have in common: when a request needs the cluster, how long it waits, and its headers."""

import asyncio
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from node.api.app import ApiApp
from node.api.dispatch import IMPORT_TIMEOUT_S, WRITE_TIMEOUT_S
from node.api.http.watchers import StateWatch, Watchers
from node.imports import zone_file
from node.state.changes.plan import encode
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.plans import WIDER
from tests.support.state.records import record

RECORD = "/v1/zones/example.org/rrsets/a.example.org/A"
BODY = {"rdatas": ["192.0.2.1"]}


@pytest.mark.parametrize(
    ("method", "path", "options", "status"),
    [
        ("GET", RECORD, {}, 404),
        ("PUT", RECORD, {"json": {"rdatas": ["no address"]}}, 422),
        ("POST", "/v1/plan", {"content": encode(WIDER)}, 200),
    ],
    ids=["missing record", "invalid record", "plan"],
)
def test_request_that_needs_no_quorum(
    api: Api, method: str, path: str, options: dict[str, Any], status: int
) -> None:
    api.cluster.refusal = NotCommitted("no-leader", "an election is in progress")
    assert api.call(method, path, **options).status_code == status


def test_reads_do_not_wait_until_dns_has_the_last_change(api: Api) -> None:
    wait_applied = AsyncMock(return_value=False)
    api.context.cluster.wait_applied = wait_applied
    api.get("/v1/zones/example.org").raise_for_status()
    api.call("POST", "/v1/plan", content=encode(WIDER)).raise_for_status()
    wait_applied.assert_not_called()


def test_only_the_commit_of_an_import_gets_the_long_timeout(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zone_file, "SINGLE_ENTRY_CHANGES_MAX", 0)
    propose = AsyncMock(wraps=api.cluster.propose)
    api.context.cluster.propose = propose
    api.put("/v1/zones/example.org/file", content="@ NS ns1\na A 192.0.2.1\n").raise_for_status()
    timeouts_s = [call.kwargs["timeout_s"] for call in propose.call_args_list]
    assert timeouts_s == [WRITE_TIMEOUT_S, IMPORT_TIMEOUT_S]


def test_write_that_changes_nothing_has_nothing_to_undo(api: Api) -> None:
    assert "Qdns-Undo" in api.put(RECORD, json=BODY).headers
    for attempt in ("first", "retry"):
        response = api.put(RECORD, json=BODY, headers={"Idempotency-Key": "same"})
        assert "Qdns-Undo" not in response.headers, attempt


def test_only_reads_of_verdicts_warn_that_they_are_frozen(api: Api) -> None:
    assert "Qdns-Warning" not in api.get("/v1/services").headers
    api.context.dns.freshness.frozen_reason = lambda: "the verdicts are frozen"
    assert "frozen" in api.get("/v1/services").headers["Qdns-Warning"]
    assert "Qdns-Warning" not in api.get("/healthz").headers


def test_dry_run_that_would_leave_no_healthy_endpoint_is_refused(api: Api) -> None:
    api.cluster.vote("192.0.2.10", True)
    api.cluster.vote("192.0.2.11", False)
    response = api.call("DELETE", "/v1/services/www.example.org/endpoints/192.0.2.10?dry_run=true")
    assert response.json()["code"] == "worse_answer"


def test_watch_of_a_response_without_an_index_ends_at_once(api: Api) -> None:
    response = api.get("/metrics?index=1")
    assert response.status_code == 200


def test_write_warns_that_a_push_target_is_paused(api: Api) -> None:
    api.call("POST", "/v1/push/knot/pause").raise_for_status()
    response = api.put("/v1/services/www.example.org/endpoints/192.0.2.10/drain")
    assert "knot" in response.headers["Qdns-Warning"]


def test_watch_returns_the_change_that_it_has_waited_for(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    changes = [ChangeZone(ZONE, (PutRRset(record("a")),))]

    async def wait(_watch: StateWatch, _timeout_s: float) -> bool:
        api.cluster.do(changes.pop())  # a second wait fails here
        return True

    monkeypatch.setattr(StateWatch, "wait", wait)
    index = api.cluster.state.index
    response = api.get(f"/v1/zones/example.org/rrsets?index={index}")
    assert response.headers["Qdns-Index"] == str(index + 1)


def test_watch_ends_when_its_time_is_up(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StateWatch, "wait", AsyncMock(side_effect=[False]))
    assert api.get(f"/v1/zones/example.org/rrsets?index={api.cluster.state.index}").status_code == 200


def test_stop_ends_the_watches(api: Api) -> None:
    async def stop() -> Watchers:
        watchers = Watchers(api.context.cluster)
        ApiApp(api.settings, replace(api.context, watchers=watchers)).close()
        return watchers

    assert asyncio.run(stop()).closed


def test_warnings_that_do_not_fit_are_counted(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.api.dispatch.WARNINGS_MAX", 0)
    api.context.dns.freshness.frozen_reason = lambda: "the verdicts are frozen"
    assert "and 1 more" in api.get("/v1/services").headers["Qdns-Warning"]


@pytest.mark.parametrize("path", ["/ca.pem", "/login/oidc"])
def test_stranger_asks_for_what_is_not_configured(api: Api, path: str) -> None:
    assert api.get(path).status_code == 404
