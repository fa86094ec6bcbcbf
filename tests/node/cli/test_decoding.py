"""Responses of a node of another version."""

import asyncio
import json
import pkgutil
import subprocess
import sys
from typing import Any

import msgspec
import pytest

import node.api_types
from node.api.server import ApiServer
from node.api_types.classes import ClassRow, ClassStatus
from node.api_types.push import TargetRow, TargetStatus
from node.api_types.secondaries import CatalogRow, CatalogStatus
from node.api_types.services import EndpointRow, OverrideRow, ServiceKeys
from node.health.service import Endpoint, Service
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.util.fields import keys_of
from tests.node.cli.fake import Serve, complete, scene
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import serve as serve_api
from tests.support.cli.results import Qdns, Result

WWW = "GET /v1/services/www.example.com"


def newer_status() -> dict[str, Any]:
    """Return a status with fields and values that this version does not know."""
    status = scene("degraded")["GET /v1/status"]["body"]
    status["weather"] = {"sun": True}
    fault = {"code": "new", "severity": "fatal", "text": "", "since": 3}
    status["nodes"][0] |= {"state": "dozing", "rack": 7, "faults": [fault]}
    status["problems"][0]["severity"] = "fatal"
    status["pushes"][0]["state"] = "throttled"
    first, second, *_ = status["services"][0]["endpoints"]
    first |= {"verdict": "shaky", "reason": "shaky", "colour": "red"}
    second["override"] = complete(OverrideRow, kind="pinned")
    return status


def test_unknown_fields_and_values_are_shown(qdns: Qdns, serve: Serve) -> None:
    serve({"GET /v1/status": newer_status()})
    result = qdns("status", "-v")
    assert result.code == 10
    assert result.err == ""
    assert [text for text in ("dozing", "1 shaky", "1 pinned") if text in result.out] == [
        "dozing",
        "1 shaky",
        "1 pinned",
    ]


def test_json_output_is_what_the_node_sent(qdns: Qdns, serve: Serve) -> None:
    status = newer_status()
    serve({"GET /v1/status": status})
    assert json.loads(qdns("status", "--json").out) == status
    assert status["nodes"] == json.loads(qdns("node", "list", "--json").out)
    assert status["services"] == [*map(json.loads, qdns("service", "list", "-o", "jsonl").out.splitlines())]


@pytest.mark.parametrize(
    ("body", "fact"),
    [
        (newer_status() | {"term": "twelve"}, "Expected `int`, got `str` - at `$.term`"),
        ({"cluster": "prod"}, "Object missing required field `health`"),
        ([1], "Expected `object`, got `array`"),
    ],
)
def test_response_that_does_not_fit(body: Any, fact: str, qdns: Qdns, serve: Serve) -> None:
    serve({"GET /v1/status": {"body": body}})
    result = qdns("status")
    hint = "hint: check that the node has the same version as this program"
    assert result.code == 4
    assert result.err == f"error: cannot read the node's response\n  {fact}\n{hint}\n"


def test_unreadable_result_of_a_write_says_that_it_was_accepted(qdns: Qdns, serve: Serve) -> None:
    serve({"POST /v1/overrides": {"index": 7, "changed": True}})
    result = qdns("endpoint", "drain", "www.example.com/192.0.2.10")
    assert result.code == 9
    assert "the node accepted the request" in result.err


@pytest.mark.parametrize(("rule", "is_kept"), [("majority", True), ("any", False)])
def test_verdict_is_kept_by_the_rule_of_the_service(rule: str, is_kept: bool, qdns: Qdns, serve: Serve) -> None:
    answers = scene("degraded")
    service = answers[WWW].get("body", answers[WWW])
    service["definition"] |= {"rule": rule, "min_voters": 1}
    endpoint = service["endpoints"][0]
    service["endpoints"] = [endpoint | {"verdict": "down", "votes": [endpoint["votes"][0] | {"up": False}]}]
    serve(answers)
    result = qdns("service", "show", "www.example.com")
    assert result.code == 0
    assert ("(kept)" in result.out) == is_kept


@pytest.mark.parametrize(
    ("row", "status", "spec"),
    [
        (TargetRow, TargetStatus, TARGET.spec),
        (CatalogRow, CatalogStatus, CATALOG.spec),
        (ClassRow, ClassStatus, CLASS.spec),
        (ServiceKeys, msgspec.Struct, Service),
    ],
)
def test_rows_name_only_keys_of_their_spec(row: Any, status: Any, spec: Any) -> None:
    assert set(row.__struct_fields__) <= {*status.__struct_fields__, *keys_of(spec), "index"}


def test_endpoint_row_has_all_keys_of_an_endpoint() -> None:
    """Other responses get the keys of their spec from ``to_data``, so only this row repeats them all."""
    missing = [name for name in keys_of(Endpoint) if name not in EndpointRow.__struct_fields__]
    assert not missing, (
        f"add {', '.join(missing)} to EndpointRow, with a default; see docs/development/recipes.md"
    )


def test_structs_import_little() -> None:
    """A command imports them at its start."""
    modules = [module.name for module in pkgutil.iter_modules(node.api_types.__path__, "node.api_types.")]
    script = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], check=True, capture_output=True, text=True).stdout
    assert {"node.state.state", "node.util.fields", "dns", "cryptography"} & set(loaded.split()) == set()


def test_client_of_one_zone_can_read_its_responses(
    qdns: Qdns, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They lack what the client may not see."""

    def run_all() -> list[Result]:
        qdns("service", "create", "shop.example.org", "192.0.2.1", "--check", "http://{}:80/secret")
        monkeypatch.setenv("QDNS_TOKEN", qdns("token", "create", "root", "--scope", "admin").out.strip())
        monkeypatch.setenv(
            "QDNS_TOKEN", qdns("token", "create", "one", "--scope", "read zone=example.org").out.strip()
        )
        lines = ("service show shop.example.org", "nodes", "zone show example.org", "records", "events")
        return [qdns(*line.split()) for line in lines]

    async def work(server: ApiServer, _: object) -> list[Result]:
        monkeypatch.setenv("QDNS_API", f"http://{server.addresses[0]}")
        return await asyncio.to_thread(run_all)

    results = serve_api(cluster, work, limit_s=60)
    assert [(result.code, result.err) for result in results] == [(0, "")] * 5
    assert "/secret" not in results[0].out
