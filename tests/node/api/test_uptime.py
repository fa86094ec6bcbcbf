"""The uptime report: what counts as served, which days it covers, and whose history it takes."""

import asyncio
import csv
from typing import Any

import pytest

from node.api import uptime
from node.api.auth.token_sessions import hash_secret
from node.cluster.peers import PeerAnswer, Peers
from node.health.service import IpAddress
from node.probe.history import History
from node.state.apply.tokens import TOKEN
from node.state.model.command import DeleteService, PutZone
from node.state.model.command_types import ApiToken
from node.zone.name import from_text
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster
from tests.support.api.tokens import bearer
from tests.support.state.hosts import LB, alias, record, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, SERVERS, US, TwoRegions

DAY_S = 86_400
TODAY = "2023-11-14"
TOMORROW = "2023-11-15"


class Watched:
    """Two regions, with the histories of ns1, which the tests ask, and of ns2. ns3 runs an earlier version."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **pool_fields: Any) -> None:
        self.regions = TwoRegions(**pool_fields)
        self.histories = {node: History(lambda: self.regions.now_ms / 1000) for node in ("ns1", "ns2")}
        self.questions: list[str] = []
        monkeypatch.setattr(Peers, "ask_node", lambda _, node, path: self._answer(node, path))

    def api(self, node: str = "ns1") -> Api:
        cluster = FakeCluster(self.regions.state, now_ms=self.regions.now_ms)
        return Api(cluster, node=node, prober__history=self.histories[node])

    async def _answer(self, node: str, path: str) -> PeerAnswer:
        if node not in self.histories:
            return PeerAnswer(error="192.0.2.53:7380: it returned 404 Not Found")
        self.questions.append(path)
        response = await asyncio.to_thread(
            self.api(node).get, path, headers=bearer("admin") if self.regions.state.tokens else {}
        )
        return PeerAnswer(response.raise_for_status().json())

    def watch(self, seconds: int, *nodes: str) -> None:
        """Let time pass in steps of ten seconds, during which these nodes run; by default both."""
        for step in range(seconds // 10 + 1):
            self.regions.now_ms += 10_000 if step else 0
            for node in nodes or self.histories:
                self.histories[node].observe(self.regions.state)

    def read(self, **params: Any) -> dict[str, Any]:
        page: dict[str, Any] = self.api().get("/v1/uptime", params=params).raise_for_status().json()
        return page

    def seconds(self, name: str, **params: Any) -> tuple[int, int, int]:
        (row,) = self.read(name=name, **params)["items"]
        return row["served_s"], row["down_s"], row["maintenance_s"]


@pytest.fixture(name="watched")
def _watched(monkeypatch: pytest.MonkeyPatch) -> Watched:
    return Watched(monkeypatch)


@pytest.mark.parametrize("name", [APP, CUSTOMER])
def test_a_failover_counts_as_served_and_an_outage_as_down(watched: Watched, name: str) -> None:
    watched.watch(100)
    watched.regions.fail(EU_1, EU_2)
    watched.watch(100)
    watched.regions.fail(*SERVERS)
    watched.watch(100)

    (row,) = watched.read(name=name, since=TODAY)["items"]

    assert row["served_s"] == 200
    assert row["down_s"] == 100
    assert row["uptime"] == 66.666
    assert row["unknown_s"] == watched.regions.now_ms // 1000 % DAY_S - 300


def test_a_fallback_after_a_failure_counts_as_down(monkeypatch: pytest.MonkeyPatch) -> None:
    watched = Watched(monkeypatch, fallback=(IpAddress("198.51.100.1"),), when_down="fallback")
    watched.regions.fail(*SERVERS)

    watched.watch(50)

    assert watched.seconds(CUSTOMER) == (0, 50, 0)


def test_only_the_dead_time_of_a_pool_in_maintenance_is_maintenance_above_it(watched: Watched) -> None:
    watched.regions.begin_maintenance(EU)
    watched.watch(30)
    watched.regions.fail(EU_1)
    watched.watch(20)

    assert watched.seconds(CUSTOMER) == (30, 0, 20)
    assert watched.seconds(EU) == (0, 0, 50)


def test_a_name_that_nothing_checks_has_its_downtime_but_no_percentage(watched: Watched) -> None:
    watched.regions.do(alias("cdn.example.com", LB))
    watched.watch(10)
    watched.regions.agree("cdn.example.com", "198.51.100.1")
    watched.watch(100)

    assert watched.read(name="cdn.example.com")["items"][0]["uptime"] is None
    assert watched.seconds("cdn.example.com") == (0, 10, 0)


def test_the_page_of_a_service_without_a_check_has_its_downtime_but_no_percentage(watched: Watched) -> None:
    watched.regions.do(unchecked("static.example.org", EU_1))
    watched.regions.override("drain", "static.example.org", EU_1)
    watched.watch(20)

    page = watched.api().get("/services/static.example.org").raise_for_status().text

    assert "Down for 20 seconds" in page
    assert ">0%<" not in page


def test_a_name_keeps_its_past_when_an_alias_replaces_its_service(watched: Watched) -> None:
    watched.regions.do(record(CUSTOMER, "ALIAS"))
    watched.watch(30)
    watched.regions.do(DeleteService(from_text(APP)))
    watched.regions.do(alias(APP, US))
    watched.watch(20)

    assert watched.seconds(APP) == (50, 0, 0)


def test_each_day_comes_from_the_node_that_watched_it_longest(watched: Watched) -> None:
    watched.watch(20)
    watched.watch(100, "ns2")
    watched.regions.now_ms += 1000 * DAY_S
    watched.regions.fail(*SERVERS)
    watched.watch(10)
    watched.watch(30, "ns1")

    assert watched.seconds(CUSTOMER) == (120, 40, 0)
    assert watched.seconds(CUSTOMER, until=TODAY) == (120, 0, 0)
    assert watched.seconds(CUSTOMER, since=TOMORROW) == (0, 40, 0)


def test_a_voter_without_an_answer_is_named(watched: Watched) -> None:
    assert [node["node"] for node in watched.read()["missing"]] == ["ns3"]


def test_a_long_answer_of_a_voter_comes_in_parts(watched: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uptime, "_BYTES_MAX", 1)
    watched.watch(20, "ns2")

    rows = watched.read()["items"]

    assert [row["served_s"] for row in rows] == [20, 20, 20, 20]
    assert len(watched.questions) == 4


def test_pages_continue_after_a_name(watched: Watched) -> None:
    first = watched.read(limit=3)
    second = watched.read(limit=3, after=first["next"])

    assert [row["name"] for row in (*first["items"], *second["items"])] == [CUSTOMER, APP, EU, US]


@pytest.mark.parametrize(
    ("params", "days"),
    [
        ({}, ("2023-10-16", TODAY)),
        ({"since": "2023-10-01", "until": "2023-10-31"}, ("2023-10-01", "2023-10-31")),
        ({"since": "2023-10-01", "until": "2023-10-01"}, ("2023-10-01", "2023-10-01")),
        ({"since": "2023-10-01T12:00:00Z", "until": "2023-11-01T00:00:00Z"}, ("2023-10-01", "2023-10-31")),
        ({"since": "2020-01-01", "until": "2030-01-01"}, ("2023-08-17", TODAY)),
    ],
)
def test_a_report_covers_whole_days_that_are_kept(
    watched: Watched, params: dict[str, str], days: tuple[str, str]
) -> None:
    page = watched.read(**params)

    assert (page["first_day"], page["last_day"]) == days


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("name=typo.example.org", 404),
        ("zone=typo.test", 404),
        ("since=yesterday", 400),
        ("since=2023-10-02&until=2023-10-01", 400),
        ("until=2023-01-01", 400),
        (f"since={TOMORROW}", 400),
    ],
)
def test_mistakes_are_errors(watched: Watched, query: str, status: int) -> None:
    assert watched.api().get(f"/v1/uptime?{query}").status_code == status


def test_a_customer_gets_only_her_names_and_no_address_of_a_node(watched: Watched) -> None:
    watched.regions.do(TOKEN.put(ApiToken("admin", hash_secret("admin"), ("admin",))))
    watched.regions.do(TOKEN.put(ApiToken("customer", hash_secret("customer"), ("read zone=example.com",))))
    watched.watch(20)

    response = watched.api().get("/v1/uptime", headers=bearer("customer"))

    assert [(row["name"], row["served_s"]) for row in response.json()["items"]] == [(CUSTOMER, 20)]
    assert "192.0.2.53" not in response.text
    assert watched.api().get(f"/v1/uptime?name={APP}", headers=bearer("customer")).status_code == 404


def test_the_page_shows_the_rows_of_its_filter(watched: Watched) -> None:
    watched.watch(20)

    page = watched.api().get("/uptime?q=example.com&since=&until=").raise_for_status().text

    assert CUSTOMER in page
    assert APP not in page
    assert "100%" in page


@pytest.mark.parametrize(
    ("since", "until", "message"),
    [(TODAY, "2001-01-01", "is later than"), ("2001-01-01", "2001-01-02", "is outside of the 90 days")],
)
def test_the_page_keeps_its_form_for_a_wrong_period(
    watched: Watched, since: str, until: str, message: str
) -> None:
    page = watched.api().get(f"/uptime?since={since}&until={until}").text

    assert message in page
    assert f'name="since" value="{since}"' in page
    assert "Download CSV" not in page


def test_the_download_keeps_a_name_from_being_a_formula(watched: Watched) -> None:
    watched.regions.do(PutZone(from_text("-cmd.test"), SETTINGS))
    watched.regions.do(alias("-cmd.test", APP))
    watched.watch(20)

    response = watched.api().get(f"/uptime.csv?q=cmd&since={TODAY}")

    (row,) = csv.DictReader(response.text.splitlines())
    assert row["name"] == "'-cmd.test"
    assert row["uptime"] == "100.0"
    assert row["served"] == "20"
    assert row["first_day"] == TODAY
