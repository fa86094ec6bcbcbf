"""/v1/stats and the Traffic pages."""

import asyncio
import hashlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import pytest

from node.api.http.names import default_settings
from node.api.traffic import read_own_report, read_report
from node.cluster.peers import PeerAnswer, Peers
from node.monitoring.context import Token
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteZone, PutZone
from node.stats.reader import Report, TrafficQuestion
from node.stats.samples import DAY_S, NAME_FIELD_BYTES, Sample, name_bit, transfer_mark
from node.stats.store import Store
from node.util.capacity import Holder
from node.zone.name import from_text
from tests.node.api.conftest import NOW_MS, Api, FakeCluster
from tests.support.api.forms import send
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
        assert expected == {row["key"]: row["queries"] for row in reply["items"]}
        assert sum(expected.values()) == reply["queries"]
        assert [{"node": "ns3", "reason": "refused by 10.0.0.9"}] == reply["missing"]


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
    assert [""] * 16 + ["it is busy with other requests for statistics"] * 4 == errors


def test_follower_gets_each_query_once(make_api: MakeApi, store: Store) -> None:
    api, after = make_api(), ""
    for has_traffic in (True, False, True):
        if has_traffic:
            add_traffic(store)
        reply = api.get("/v1/stats/recent", params={"name": "www.*", "after": after}).json()
        assert ["www.example.org"] * 3 * has_traffic == [row["name"] for row in reply["items"]]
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
    api, headers = make_api("ns3", tokens=tokens), {"Authorization": "Bearer qdns_team"}
    response = api.get(path, headers=headers)
    assert 200 == response.status_code
    assert "192.0.2.0/24" in response.text or "example.org" in response.text
    assert not [word for word in ("example.net", "203.0.113", "10.0.0.9") if word in response.text]
    assert 403 == api.get('/v1/stats/node?question={"now_s":1}', headers=headers).status_code


def test_page_escapes_names(make_api: MakeApi, store: Store) -> None:
    add_traffic(store)
    for path in ("/traffic", "/traffic?name=*"):
        page = make_api(silent="ns3").get(path).text
        assert ("<script>alert" in page, "&lt;script&gt;alert" in page) == (False, True)
        assert "Queries to ns3 are missing." in text(page)


def put_records(api: Api, zone: str, records: dict[str, tuple[str, str]]) -> None:
    for name, (type_, rdata) in records.items():
        response = api.put(
            f"/v1/zones/{zone}/rrsets/{name}.{zone}/{type_}", json={"rdatas": [rdata], "ttl": 60}
        )
        assert response.is_success, response.text


def create_zone(cluster: FakeCluster, zone: str) -> None:
    cluster.do(PutZone(from_text(zone), default_settings(cluster.state, from_text(zone))))
    assert from_text(zone) in cluster.state.zones


def pass_days(cluster: FakeCluster, store: Store, days: int, *queried: bytes) -> None:
    """Let the node count for these days. The wire names are queried on the last one."""
    for _ in range(24 * days):
        store.flush(cluster.now_ms // 1000)
        cluster.now_ms += 3_600_000
    bits = sum(1 << name_bit(name) for name in queried)
    store.add_bits(cluster.now_ms // 1000 // DAY_S, bits.to_bytes(NAME_FIELD_BYTES, "little"))
    store.flush(cluster.now_ms // 1000)


def last_queried(api: Api, name: str, zone: str = "team.example") -> str:
    reply = api.get("/v1/stats/last-queried", params={"names": f"{name}.{zone}", "zone": zone}).json()
    return str(reply["items"][0]["text"])


@pytest.mark.parametrize("span_s", [3_600, 30 * DAY_S])
def test_new_owner_of_a_zone_sees_no_traffic_of_the_former(
    cluster: FakeCluster, make_api: MakeApi, store: Store, span_s: int
) -> None:
    tokens = (Token("team", hashlib.sha256(b"qdns_team").hexdigest(), ("read zone=team.example",)),)
    api, headers = make_api(tokens=tokens), {"Authorization": "Bearer qdns_team"}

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
    assert (3, {"former.team.example"}, {"former.team.example"}) == shown()
    cluster.now_ms += 5_000
    cluster.do(DeleteZone(from_text("team.example")))
    create_zone(cluster, "team.example")
    assert (0, set(), set()) == shown()
    cluster.now_ms += 1000 * max(600, span_s // 30)
    query("own.team.example")
    assert (3, {"own.team.example"}, {"own.team.example"}) == shown()


def test_names_of_a_new_zone_are_not_unused(cluster: FakeCluster, make_api: MakeApi, store: Store) -> None:
    api = make_api()
    pass_days(cluster, store, 2, from_text("former.team.example"))
    pass_days(cluster, store, 1)
    create_zone(cluster, "team.example")
    put_records(api, "team.example", dict.fromkeys(("www", "former"), ("A", "192.0.2.1")))
    assert ["unknown"] * 2 == [last_queried(api, name) for name in ("www", "former")]
    pass_days(cluster, store, 2)
    assert ["not in 2 days"] * 2 == [last_queried(api, name) for name in ("www", "former")]


@pytest.mark.parametrize(
    ("records", "queried", "name", "expected"),
    [
        ({"flat": ("ALIAS", "host.wild.team.example.")}, "flat", "*.wild", "unknown"),
        ({"old": ("DNAME", "new.wild.team.example.")}, "old", "*.wild", "today"),
        ({}, "*.wild", "host.wild", "today"),
        ({}, "other", "absent", "unknown"),
        ({}, "other", "*.wild", "not in 2 days"),
        (
            {"sub": ("NS", "ns.example."), "host.sub": ("A", "192.0.2.2"), "web": ("CNAME", "host.sub.team.example.")},
            *("web", "sub", "today"),
        ),
    ],
)  # fmt: skip
def test_name_in_indirect_use_is_not_unused(
    cluster: FakeCluster,
    make_api: MakeApi,
    store: Store,
    records: dict[str, tuple[str, str]],
    queried: str,
    name: str,
    expected: str,
) -> None:
    api = make_api()
    create_zone(cluster, "team.example")
    put_records(api, "team.example", {"*.wild": ("A", "192.0.2.1")} | records)
    pass_days(cluster, store, 2, from_text(f"{queried}.team.example"))
    assert expected == last_queried(api, name)


def test_parent_zone_tells_nothing_of_a_child_zone(
    cluster: FakeCluster, make_api: MakeApi, store: Store
) -> None:
    api = make_api()
    create_zone(cluster, "team.example")
    put_records(api, "team.example", {"child": ("NS", "ns.example."), "secret.child": ("A", "192.0.2.1")})
    create_zone(cluster, "child.team.example")
    put_records(api, "child.team.example", {"secret": ("A", "192.0.2.1")})
    pass_days(cluster, store, 2, from_text("secret.child.team.example"))
    assert "today" == last_queried(api, "secret", "child.team.example")
    assert ["unknown"] * 2 == [last_queried(api, name) for name in ("secret.child", "child")]


def test_transferred_zone_has_no_unused_names(cluster: FakeCluster, make_api: MakeApi, store: Store) -> None:
    api = make_api()
    create_zone(cluster, "team.example")
    put_records(api, "team.example", {"www": ("A", "192.0.2.1")})
    pass_days(cluster, store, 1, transfer_mark(from_text("team.example")))
    pass_days(cluster, store, 1)
    assert "unknown" == last_queried(api, "www")


@pytest.mark.parametrize("query", ["since_s=0", "since_s=2592001", "by=name-client", "rcode=x"])
def test_bad_parameter_is_refused(make_api: MakeApi, store: Store, query: str) -> None:
    add_traffic(store)
    assert 400 == make_api().get(f"/v1/stats?{query}").status_code


def test_last_queried(cluster: FakeCluster, make_api: MakeApi, store: Store) -> None:
    api = make_api()
    records = {
        "alias": ("CNAME", "middle.example.org."),
        "middle": ("CNAME", "host.wild.example.org."),
        "*.wild": ("A", "192.0.2.1"),
        "child": ("NS", "ns.child.example.org."),
        "ns.child": ("A", "192.0.2.2"),
        "idle": ("A", "192.0.2.3"),
    }
    put_records(api, "example.org", records)
    cluster.now_ms += 3_000 * DAY_S
    now_s = cluster.now_ms // 1000
    for name, days_ago in (("alias", 0), ("child", 2)):
        bits = 1 << name_bit(from_text(f"{name}.example.org"))
        store.add_bits(now_s // DAY_S - days_ago, bits.to_bytes(NAME_FIELD_BYTES, "little"))

    def ask(api: Api) -> list[str]:
        names = " ".join(f"{name}.example.org" for name in ("*.wild", "ns.child", "idle"))
        return [
            row["text"] for row in api.get("/v1/stats/last-queried", params={"names": names}).json()["items"]
        ]

    for flushed_s in range(NOW_S, now_s + 1, 3_600):
        store.flush(flushed_s)
    unknown = ["today", "unknown", "unknown"]
    assert unknown == ask(api)  # the zone has a push target
    cluster.do(TARGET.delete("knot"))
    assert ["today", "2 days ago", "not in 3 days"] == ask(api)
    assert unknown == ask(make_api(silent="ns2"))
    assert unknown == ask(make_api(dns__monitor__has_secondaries=lambda _zone: True))
    cluster.now_ms += 7_200_000
    store.flush(now_s + 7_200)
    assert "unknown" == ask(make_api())[2]


def test_pages_tell_of_the_last_query_before_a_deletion(make_api: MakeApi, store: Store) -> None:
    api = make_api()
    path = "/v1/zones/example.org/rrsets/mail.example.org/A"
    assert api.put(path, json={"rdatas": ["192.0.2.1"], "ttl": 60}).is_success
    for name in ("mail", "www"):
        bits = 1 << name_bit(from_text(f"{name}.example.org"))
        store.add_bits(NOW_S // DAY_S, bits.to_bytes(NAME_FIELD_BYTES, "little"))
    store.flush(NOW_S)

    async def wait_for_sentences(client: httpx.AsyncClient) -> None:
        async with asyncio.timeout(30):
            for name, page in (("mail", "/zones/example.org"), ("www", "/services/www.example.org/settings")):
                shown = ""
                while f"{name}.example.org was queried today." not in shown:
                    shown = (await client.get(page)).text

    api.run(wait_for_sentences)


def test_deletion_of_a_zone_says_when_it_was_queried(
    cluster: FakeCluster, make_api: MakeApi, store: Store
) -> None:
    create_zone(cluster, "team.example")
    create_zone(cluster, "idle.example")
    store.add_counts({("team.example", "NOERROR"): 1})
    store.flush(NOW_S)
    pass_days(cluster, store, 3)
    api = make_api(silent="ns3")
    preview = text(send(api, "/zones/team.example/settings", action="delete").text)
    assert "team.example was last queried 3 days ago. Queries to ns3 are not included." in preview
    assert "No queries for idle.example" in send(api, "/zones/idle.example/settings", action="delete").text


def test_deletion_of_a_service_says_when_it_was_queried(
    cluster: FakeCluster, make_api: MakeApi, store: Store
) -> None:
    pass_days(cluster, store, 2, from_text("www.example.org"))
    api = make_api()
    assert "today" == last_queried(api, "www", "example.org")
    deadline_s = time.monotonic() + 30
    while "www.example.org was queried today." not in api.get("/services/www.example.org/settings").text:
        assert time.monotonic() < deadline_s  # the page does not wait for slow nodes
