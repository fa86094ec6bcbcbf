"""The open incidents on Home, and above the zones of a limited client."""

import pytest

from node.state.model.command import PutZone
from node.zone.name import from_text
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.pages import text
from tests.support.state.hosts import COM, SETTINGS, alias, pool

APP = "app.example.org"


def lose_app(cluster: FakeCluster) -> None:
    cluster.do(PutZone(COM, SETTINGS))
    cluster.do(pool(APP, "192.0.2.77"))
    cluster.do(alias("shop.example.com", APP))
    cluster.vote("192.0.2.77", False, fqdn=from_text(APP), evidence="timeout")


def test_home_lists_incidents_before_other_problems(cluster: FakeCluster) -> None:
    lose_app(cluster)
    incidents, _, others = text(Api(cluster).get("/").text).partition("Other problems")

    assert (
        "Open incidents app.example.org and shop.example.com are down; 192.0.2.77 is down (timeout)"
        in incidents
    )
    assert "ns2 is connected; its status is unknown" in others


def test_home_has_no_heading_without_an_incident(cluster: FakeCluster) -> None:
    assert "Open incidents" not in Api(cluster).get("/").text


def test_limited_client_sees_only_its_part_of_an_incident(cluster: FakeCluster) -> None:
    lose_app(cluster)
    page = with_token(cluster, "read zone=example.com").get("/zones", headers=bearer()).text

    assert "Open incidents shop.example.com is down." in text(page)
    assert APP not in page
    assert "192.0.2.77" not in page


@pytest.mark.parametrize("has_alias", [False, True])
def test_age_of_an_incident_is_that_of_its_first_fault(cluster: FakeCluster, has_alias: bool) -> None:
    cluster.do(PutZone(COM, SETTINGS))
    cluster.do(pool(APP, "192.0.2.77", "192.0.2.78"))
    if has_alias:
        cluster.do(alias("shop.example.com", APP))
    cluster.vote("192.0.2.77", False, fqdn=from_text(APP))
    cluster.now_ms += 14_000
    cluster.vote("192.0.2.78", False, fqdn=from_text(APP))
    cluster.now_ms += 9_000

    assert "first failure 23s ago" in text(Api(cluster).get("/").text).lower()
