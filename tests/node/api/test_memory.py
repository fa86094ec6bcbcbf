"""The status and imports of a cluster that has little memory left."""

import json

import httpx
import pytest

from node.state.memory import MemoryUse
from tests.support.api.fake_cluster import Api

HEAD = "@ 60 NS ns1.example.org.\n"


def leave_free(api: Api, free_bytes: int) -> None:
    api.cluster.memory = MemoryUse(500_000_000 - free_bytes, 500_000_000, "ns2")


def hosts(count: int, address: str = "192.0.2.1") -> str:
    return HEAD + "".join(f"h{number} 60 A {address}\n" for number in range(count))


def put(api: Api, text: str, query: str = "") -> httpx.Response:
    return api.put(f"/v1/zones/new.test/file{query}", content=text.encode())


@pytest.mark.parametrize(("free_bytes", "expected"), [(100_000_001, []), (100_000_000, ["warning"])])
def test_status_warns_at_80_percent(api: Api, free_bytes: int, expected: list[str]) -> None:
    leave_free(api, free_bytes)
    rows = [row for row in api.get("/v1/status").json()["problems"] if row["code"] == "memory_low"]
    assert [row["severity"] for row in rows] == expected
    assert all("400.0 MB of memory, and the limit of ns2 is 500.0 MB" in row["text"] for row in rows)


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
@pytest.mark.parametrize(
    "text",
    [hosts(900), hosts(2_000) + "never read\n", HEAD + "$GENERATE 1-1000000 h$ 60 A 192.0.2.1\nnever read\n"],
    ids=["small", "large", "generated"],
)
def test_import_is_refused_before_it_is_proposed(api: Api, text: str, query: str) -> None:
    leave_free(api, 1_000_000)
    index = api.cluster.state.index
    response = put(api, text, query)
    assert response.status_code == 409
    assert api.cluster.state.index == index
    assert "the limit of ns2 is 500.0 MB" in response.json()["detail"]


def test_zones_of_one_request_count_together(api: Api) -> None:
    leave_free(api, 1_000_000)
    lines = [json.dumps({"zone": zone, "file": hosts(500)}) for zone in ("a.test", "b.test")]
    refused = api.put("/v1/zone-files?dry_run=true", content="\n".join(lines)).json()["refused"]
    assert list(refused) == ["b.test"]
    assert "not enough memory" in refused["b.test"]


def test_full_cluster_takes_smaller_file_but_no_large_replacement(api: Api) -> None:
    put(api, hosts(5_000)).raise_for_status()
    leave_free(api, 0)
    assert put(api, hosts(5_000, "192.0.2.2")).status_code == 409
    assert put(api, hosts(5_000)).status_code == 200
    assert put(api, hosts(1_000, "192.0.2.2")).status_code == 200


def test_dry_run_of_a_write_predicts_the_refusal(api: Api) -> None:
    put(api, hosts(1)).raise_for_status()
    leave_free(api, 0)
    path = "/v1/zones/new.test/rrsets/{}.new.test/A?dry_run=true"
    body = {"rdatas": ["192.0.2.2"]}
    assert api.put(path.format("h0"), json=body).status_code == 200
    response = api.put(path.format("h1"), json=body)
    assert response.status_code == 409
    assert "not enough memory" in response.json()["detail"]
