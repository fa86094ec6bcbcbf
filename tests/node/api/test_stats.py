"""/v1/stats and the Traffic pages."""

import asyncio
import hashlib
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.api.http.names import default_settings
from node.api.traffic import read_own_report, read_report
from node.cluster.peers import PeerAnswer, Peers
from node.monitoring.context import Token
from node.state.model.command import DeleteZone, PutZone
from node.stats.reader import Report, TrafficQuestion
from node.stats.samples import DAY_S, Sample
from node.stats.store import Store
from node.util.capacity import Holder
from node.zone.name import from_text
from tests.support.api.fake_cluster import NOW_MS, Api, FakeCluster
from tests.support.api.pages import text

NOW_S = NOW_MS // 1000
MakeApi = Callable[..., Api]
HOSTILE = "<script>alert</script>.example.org"


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store(tmp_path)
    yield store
    store.close()


@pytest.fixture
def make_api(cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> MakeApi:
    """The two other nodes have the same traffic as this one. ``silent`` names one that does not answer."""
    peer = Api(cluster, dns__stats_directory=tmp_path)

    def make(silent: str = "", **fields: Any) -> Api:
        async def ask(_peers: Peers, path: str, _replicas: object) -> dict[str, PeerAnswer]:
            row = (await asyncio.to_thread(peer.get, path)).json()
            refused = PeerAnswer(error="refused by 10.0.0.9")
            return {
                name: refused if name == silent else PeerAnswer(row | {"name": name}) for name in ("ns2", "ns3")
            }

        monkeypatch.setattr(Peers, "ask", ask)
        return Api(cluster, dns__stats_directory=tmp_path, **fields)

    return make


def add_traffic(store: Store) -> None:
    for name, zone, rcode, network, weight in (
        ("www.example.org", "example.org", "NOERROR", "192.0.2.0/24", 10),
        (HOSTILE, "example.org", "NXDOMAIN", "198.51.100.0/24", 2),
        ("secret.example.net", "example.net", "NOERROR", "203.0.113.0/24", 7),
    ):
        store.add_samples([Sample(NOW_S, name, 1, rcode, zone, "", network, "udp", weight)])
        store.add_counts({(zone, rcode): weight})
    store.flush(NOW_S)


def test_nodes_are_added_up_and_silent_ones_named(make_api: MakeApi, store: Store) -> None:
    add_traffic(store)
    api = make_api(silent="ns3")
    for query, expected in {
        "by=name": {"www.example.org": 20, "secret.example.net": 14, HOSTILE: 4},
        "by=zone": {"example.org": 24, "example.net": 14},
        "by=node&zone=example.org": {"ns1": 12, "ns2": 12},
        "by=client&rcode=NXDOMAIN": {"198.51.100.0/24": 4},
        "by=client&zone=example.org&name=www.*": {"192.0.2.0/24": 20},
        "by=type&since_s=2592000": {"A": 38},
    }.items():
        reply = api.get(f"/v1/stats?{query}").json()
        assert {row["key"]: row["queries"] for row in reply["items"]} == expected
        assert sum(expected.values()) == reply["queries"]
        assert reply["missing"] == [{"node": "ns3", "reason": "refused by 10.0.0.9"}]


def test_reads_beyond_the_limit_are_refused(
    make_api: MakeApi, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    have_begun = threading.Event()
    monkeypatch.setattr(
        "node.api.traffic.read_report", lambda *words, **_: have_begun.wait(60) and read_report(*words)
    )
    add_traffic(store)
    context = replace(make_api().context, holder=Holder("shop"))

    async def read_at_once() -> list[Report]:
        reads = asyncio.gather(*(read_own_report(context, TrafficQuestion(NOW_S, 3_600)) for _ in range(20)))
        await asyncio.sleep(0)
        have_begun.set()
        return await reads

    errors = [report.error for report in asyncio.run(read_at_once())]
    assert errors == [""] * 16 + ["it is busy with other requests for statistics"] * 4


def test_follower_gets_each_query_once(make_api: MakeApi, store: Store) -> None:
    api = make_api()
    after = ""
    for has_traffic in (True, False, True):
        if has_traffic:
            add_traffic(store)
        reply = api.get("/v1/stats/recent", params={"name": "www.*", "after": after}).json()
        assert [row["name"] for row in reply["items"]] == ["www.example.org"] * 3 * has_traffic
        after = reply["next"]


@pytest.mark.parametrize(
    "path",
    [
        *(f"/v1/stats?by={group}" for group in ("name", "zone", "client")),
        *("/v1/stats/recent", "/traffic", "/traffic?name=*", "/zones/example.org/traffic?range=30d"),
        "/services/www.example.org/traffic",
    ],
)
def test_client_of_one_zone_sees_only_its_traffic(make_api: MakeApi, store: Store, path: str) -> None:
    add_traffic(store)
    tokens = (Token("team", hashlib.sha256(b"qdns_team").hexdigest(), ("read zone=example.org",)),)
    api = make_api("ns3", tokens=tokens)
    headers = {"Authorization": "Bearer qdns_team"}
    response = api.get(path, headers=headers)
    assert response.status_code == 200
    assert "192.0.2.0/24" in response.text or "example.org" in response.text
    assert not [word for word in ("example.net", "203.0.113", "10.0.0.9") if word in response.text]
    assert api.get('/v1/stats/node?question={"now_s":1}', headers=headers).status_code == 403


def test_page_escapes_names(make_api: MakeApi, store: Store) -> None:
    add_traffic(store)
    for path in ("/traffic", "/traffic?name=*"):
        page = make_api(silent="ns3").get(path).text
        assert "<script>alert" not in page
        assert "&lt;script&gt;alert" in page
        assert "Queries to ns3 are missing." in text(page)


def create_zone(cluster: FakeCluster, zone: str) -> None:
    cluster.do(PutZone(from_text(zone), default_settings(from_text(zone), ())))
    assert from_text(zone) in cluster.state.zones


@pytest.mark.parametrize("span_s", [3_600, 30 * DAY_S])
def test_new_owner_of_a_zone_sees_no_traffic_of_the_former(
    cluster: FakeCluster, make_api: MakeApi, store: Store, span_s: int
) -> None:
    tokens = (Token("team", hashlib.sha256(b"qdns_team").hexdigest(), ("read zone=team.example",)),)
    api = make_api(tokens=tokens)
    headers = {"Authorization": "Bearer qdns_team"}

    def query(name: str) -> None:
        cluster.now_ms += 5_000
        now_s = cluster.now_ms // 1000
        store.add_samples([Sample(now_s, name, 1, "NOERROR", "team.example", "", "192.0.2.0/24", "udp", 1)])
        store.add_counts({("team.example", "NOERROR"): 1})
        store.flush(now_s)

    def shown() -> tuple[int, set[str], set[str]]:
        top = api.get(f"/v1/stats?since_s={span_s}", headers=headers).json()
        recent = api.get("/v1/stats/recent", headers=headers).json()
        return top["queries"], {row["key"] for row in top["items"]}, {row["name"] for row in recent["items"]}

    create_zone(cluster, "team.example")
    query("former.team.example")
    assert shown() == (3, {"former.team.example"}, {"former.team.example"})
    cluster.now_ms += 5_000
    cluster.do(DeleteZone(from_text("team.example")))
    create_zone(cluster, "team.example")
    assert shown() == (0, set(), set())
    cluster.now_ms += 1000 * max(600, span_s // 30)
    query("own.team.example")
    assert shown() == (3, {"own.team.example"}, {"own.team.example"})


@pytest.mark.parametrize("query", ["since_s=0", "since_s=2592001", "by=name-client", "rcode=x"])
def test_bad_parameter_is_refused(make_api: MakeApi, store: Store, query: str) -> None:
    add_traffic(store)
    assert make_api().get(f"/v1/stats?{query}").status_code == 400
