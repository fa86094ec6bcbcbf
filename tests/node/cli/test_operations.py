"""Commands that override endpoints: requests and output."""

import json
from typing import Any

import pytest

from node.api_types.services import MaintenanceRow, OverrideRow
from tests.node.cli.fake import Serve, complete, problem, scene
from tests.support.cli.results import Qdns, RunCommands

WWW = "/v1/services/www.example.com"
OVERRIDE = complete(OverrideRow, kind="drain", author="alice")


def endpoint(address: str, *, published: bool = False, until: str | None = None, kind: str = "drain") -> Any:
    override = None if published else OVERRIDE | {"until_at": until, "kind": kind}
    return {
        "service": "www.example.com",
        "address": address,
        "published": published,
        "ttl": 5,
        "override": override,
        "name": "",
    }


def response(*endpoints: Any, **more: Any) -> Any:
    return {"index": 48230, "serial": None, "changed": True, "endpoints": list(endpoints), "cached_s": 0} | more


def test_drain(qdns: Qdns, serve: Serve) -> None:
    until = "2026-11-22T14:45:12.000Z"
    reply = response(endpoint("192.0.2.10", until=until), endpoint("192.0.2.11", until=until), cached_s=5)
    node = serve({"POST /v1/overrides": reply})
    result = qdns(
        "endpoint", "drain", "www.example.com/192.0.2.1*", "--for", "30m", "--reason", "kernel update"
    )
    assert result.code == 0
    assert result.err == ""
    assert result.out == (
        "Endpoint www.example.com/192.0.2.10 drained: out of DNS\n"
        "Endpoint www.example.com/192.0.2.11 drained: out of DNS\n"
        "clients notice within about 5 seconds (TTL)\n"
        "ends 14:45:12\nundo: qdns undo 48230\n"
    )
    (request,) = node.writes
    assert request.body == {"endpoints": ["www.example.com/192.0.2.1*"], "action": "drain", "for_s": 1800.0}
    assert request.headers["qdns-reason"] == "kernel update"


def test_drain_of_last_endpoint(qdns: Qdns, serve: Serve) -> None:
    detail = "this would leave www.example.com without a healthy endpoint: 192.0.2.8 is down"
    serve({"POST /v1/overrides": problem(409, "conflict", detail, "repair it first, or add ?allow_empty=true")})
    result = qdns("endpoint", "drain", "www.example.com/*")
    assert result.code == 7
    assert "without a healthy endpoint" in result.err
    assert "hint: repair it first, or add --allow-empty" in result.err


@pytest.mark.parametrize(
    ("words", "method", "path", "body"),
    [
        (
            ("endpoint", "undrain", "a/b", "c/d"),
            "POST",
            "/v1/overrides",
            {"endpoints": ["a/b", "c/d"], "action": "release"},
        ),
        (
            ("endpoint", "force", "a/b", "down"),
            "POST",
            "/v1/overrides",
            {"endpoints": ["a/b"], "action": "force-down"},
        ),
        (
            ("endpoint", "force", "a/b", "auto"),
            "POST",
            "/v1/overrides",
            {"endpoints": ["a/b"], "action": "force-auto"},
        ),
        (
            ("service", "failover", "www.example.com", "--to", "ams", "--for", "1h"),
            "PUT",
            f"{WWW}/failover",
            {"to": "ams", "for_s": 3600.0},
        ),
        (("service", "failover", "www.example.com", "--auto"), "DELETE", f"{WWW}/failover", None),
    ],
    ids=str,
)
def test_requests(words: tuple[str, ...], method: str, path: str, body: Any, qdns: Qdns, serve: Serve) -> None:
    node = serve({f"{method} {path}": response(endpoint("192.0.2.10"))})
    result = qdns(*words)
    assert result.code == 0
    assert result.err == ""
    (request,) = node.writes
    assert request.method == method
    assert request.target == path
    assert request.body == body


def test_failover(qdns: Qdns, serve: Serve) -> None:
    reply = response(endpoint("192.0.2.21", published=True), endpoint("192.0.2.20", kind="down"))
    serve({f"PUT {WWW}/failover": reply})
    result = qdns("service", "failover", "www.example.com", "--to", "192.0.2.21")
    assert result.out.splitlines()[0] == "www.example.com: 192.0.2.21 published; 192.0.2.20 withdrawn"
    assert qdns("service", "failover", "www.example.com").code == 2


def test_maintenance(qdns: Qdns, serve: Serve) -> None:
    row = {"active": True, "author": "", "reason": "", "from_at": "2026-11-22T14:12:03.000Z", "index": 5}
    reply = response(service="www.example.com", published=2, endpoints=3)
    on = reply | {"maintenance": row | {"until_at": "2026-11-22T15:12:00.000Z"}}
    node = serve({f"PUT {WWW}/maintenance": on, f"DELETE {WWW}/maintenance": reply | {"maintenance": None}})
    result = qdns("service", "maintenance", "www.example.com", "on", "--for", "1h", "--start", "2h")
    assert result.out == (
        "www.example.com: in maintenance until 15:12:00 (2 of 3 in DNS); "
        "dead servers stay in DNS, and no alerts are sent"
        "\nundo: qdns undo 48230\n"
    )
    assert node.writes[0].body == {"for_s": 3600.0, "from_at": "2026-11-22T16:12:03Z"}
    assert "maintenance ended" in qdns("service", "maintenance", "www.example.com", "off").out
    assert qdns("service", "maintenance", "www.example.com", "on", "--start", "soon").code == 2
    assert qdns("service", "maintenance", "www.example.com", "off", "--for", "1h").code == 2


def test_refresh(qdns: Qdns, serve: Serve) -> None:
    serve({f"POST {WWW}/refresh": {"service": "www.example.com", "targets": ["desec", "knot-eu"]}})
    assert "desec, knot-eu will be checked" in qdns("service", "refresh", "www.example.com").out


def test_service_show_and_status_show_overrides(qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    row = answers[f"GET {WWW}"].get("body", answers[f"GET {WWW}"])
    override = OVERRIDE | {"reason": "kernel", "until_at": "2026-11-22T14:45:12.000Z"}
    row["endpoints"][0]["override"] = override
    status = answers["GET /v1/status"]["body"]
    shown = next(each for each in status["services"] if each["fqdn"] == "www.example.com")
    shown["endpoints"][0]["override"] = override
    shown["maintenance"] = complete(MaintenanceRow, active=True)
    serve(answers)
    result = qdns("service", "show", "www.example.com")
    assert "◌ drained until 14:45:12" in result.out
    assert "192.0.2.10: ◌ drained until 14:45:12, by alice: kernel; verdict by votes: up" in result.out
    services = qdns("services").out
    assert "◌ 1 drained" in services
    assert "(maintenance)" in services


def test_status_counts_starting_nodes_and_does_not_align_long_problems(qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    status = answers["GET /v1/status"]["body"]
    for node in status["nodes"]:
        node["state"] = "starting"
    first = status["problems"][0]
    status["problems"] = [first | {"text": "long " * 80}, first | {"text": "short"}]
    serve(answers)
    lines = qdns("status").out.splitlines()
    assert lines[0].endswith(": 0 of 3 nodes running, 3 starting.")
    assert lines[-1].startswith("#  short")
    assert len(lines[-1]) < 200


def test_status_has_one_line_for_many_replicas(qdns: Qdns, serve: Serve) -> None:
    answers = scene("healthy")
    nodes = answers["GET /v1/status"]["body"]["nodes"]
    replica = nodes[-1] | {"member_role": "replica", "role": None, "state": "connected"}
    nodes += [replica | {"name": f"edge{number}", "lag_entries": number} for number in range(30)]
    nodes[-1]["state"] = "halted"
    serve(answers)
    status = qdns("status", "-v").out
    assert "3 of 3 nodes, 29 of 30 replicas running" in status
    assert "30 replicas: ● 29 connected  ! 1 halted, largest lag 29" in status
    assert "edge7" not in status
    assert "edge7" in qdns("node", "list").out
    assert "edge7" not in qdns("service", "show", "api.example.com").out


def test_active_standby_publishes_only_the_first_address(run_commands: RunCommands) -> None:
    _, shown = run_commands(
        "service create app.example.org --mode active-standby 192.0.2.9 192.0.2.1 --check tcp://{}:80",
        "service show app.example.org --json",
    )
    assert json.loads(shown.out)["published"] == ["192.0.2.9"]


def test_push_diff_says_what_is_left_out(qdns: Qdns, serve: Serve) -> None:
    note = "the NS records of the apex are not pushed"
    serve({"GET /v1/push/far/diff": {"target": "far", "changes": [], "note": note, "other_addresses": []}})
    assert qdns("push", "diff", "far").out == f"note: {note}\nfar has no differences\n"


@pytest.mark.parametrize(("is_changed", "text"), [(True, "failover ended"), (False, "no failover was active")])
def test_end_of_a_failover_reads_the_response_to_a_retry(
    qdns: Qdns, serve: Serve, is_changed: bool, text: str
) -> None:
    serve({f"DELETE {WWW}/failover": {"index": 4, "serial": None, "changed": is_changed}})
    assert text in qdns("service", "failover", "www.example.com", "--auto").out
