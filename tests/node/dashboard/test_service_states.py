"""Badges, rows and counts of the dashboard say what DNS answers."""

from collections.abc import Callable
from typing import Any

import pytest

from node.cluster.peers import PeerAnswer, Peers
from node.dashboard.badges import health_badge
from node.health.flap_damping import Failback
from node.state import service_health
from node.state.model.command_types import SetMaintenance
from node.state.state import ServiceState
from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.pages import text
from tests.support.api_context import returning
from tests.support.state.hosts import unchecked
from tests.support.state.sites import EU, NEW, ONE, SORRY, TWO, WITH_FALLBACK, WWW, Site

SERVICE = f"/services/{WWW}"


def page(site: Site, path: str) -> str:
    return text(Api(FakeCluster(site.state, now_ms=site.now_ms)).get(path).text)


def recover(site: Site) -> None:
    site.fail(ONE)
    site.vote(WWW, ONE, up=True)


def recover_in_maintenance(site: Site) -> None:
    site.fail(ONE)
    site.do(SetMaintenance(from_text(WWW), True))
    site.vote(WWW, ONE, up=True)


@pytest.mark.parametrize(
    ("fields", "act", "badge", "count"),
    [
        ({"mode": "active-standby"}, lambda site: None, ("2 of 2 up", "ok"), "healthy"),
        ({}, lambda site: site.fail(ONE), ("1 of 2 up", "warn"), "degraded"),
        ({}, lambda site: site.fail(ONE, TWO), ("Down, 0 of 2 up", "bad"), "down"),
        ({}, lambda site: site.override("down", ONE), ("1 up, 1 forced down", "info"), "with overrides"),
        (
            {},
            lambda site: site.override("down", ONE, TWO),
            ("No address, 2 forced down", "warn"),
            "missing addresses",
        ),
        (WITH_FALLBACK, lambda site: site.fail(ONE, TWO), ("Fallback answers, 0 of 2 up", "bad"), "down"),
        (
            WITH_FALLBACK,
            lambda site: site.override("down", ONE, TWO),
            ("Fallback answers, 2 forced down", "info"),
            "on fallback",
        ),
        ({"failback": Failback("manual")}, recover, ("1 up, 1 on hold", "warn"), "degraded"),
        ({}, recover_in_maintenance, ("1 up, 1 not in DNS", "info"), "in maintenance"),
    ],
)
def test_badge_and_count_of_a_service(
    fields: dict[str, Any], act: Callable[[Site], None], badge: tuple[str, str], count: str
) -> None:
    site = Site(**fields)
    act(site)
    assert health_badge(site.state, site.stored) == badge
    for path in ("/", "/services", SERVICE):
        assert badge[0] in page(site, path)
    assert f"Services 1 1 {count} Zones" in page(site, "/")


def test_service_without_a_check_is_not_called_healthy() -> None:
    site = Site()
    site.do(unchecked(WWW, ONE, TWO))
    assert health_badge(site.state, site.stored) == ("Not checked", "")
    assert "1 not checked" in page(site, "/")


def test_pool_that_waits_for_a_manual_failback_is_on_hold() -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU, NEW, failback=Failback("manual")))
    site.fail(ONE, TWO)
    site.vote(EU, ONE, up=True)
    assert health_badge(site.state, site.stored) == ("1 up, 1 on hold", "warn")
    assert "Put back into DNS now" in page(site, SERVICE)


@pytest.mark.parametrize(
    "act", [lambda site: site.fail(ONE, TWO), lambda site: site.override("drain", ONE, TWO)]
)
def test_list_names_the_fallback_that_answers(act: Callable[[Site], None]) -> None:
    site = Site(**WITH_FALLBACK)
    act(site)
    assert f"the fallback {SORRY} answers" in page(site, "/services")


def test_row_says_that_maintenance_keeps_it_out_of_dns() -> None:
    site = Site()
    recover_in_maintenance(site)
    assert "not in DNS: it is up, but maintenance keeps its former verdict" in page(site, SERVICE)


def test_row_of_a_standby_says_why_it_is_not_in_dns() -> None:
    assert "not in DNS: other endpoints come first" in page(Site(mode="active-standby"), SERVICE)


def test_pool_has_the_state_of_its_own_checks() -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU, NEW))
    shown = page(site, SERVICE)
    assert f"{EU} Up" in shown
    assert f"{NEW} Not checked" in shown


def test_home_does_not_say_that_the_failure_of_a_standby_has_changed_the_answer() -> None:
    site = Site(mode="active-standby")
    site.fail(TWO)
    assert f"{TWO} is down. {WWW} points to 1 other endpoint." in page(site, "/")


def test_home_names_the_fallback_that_answers_beside_a_failed_endpoint() -> None:
    site = Site(EU, **WITH_FALLBACK)
    site.do(unchecked(WWW, EU, NEW))
    site.fail(ONE, TWO)
    assert f"{EU} is down, and a fallback answers" in page(site, "/")


def test_pages_judge_only_the_services_that_have_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Thousands of services would take a second otherwise."""
    site = Site()
    site.fail(ONE)
    page(site, "/")
    site.do(unchecked(EU, NEW))
    judged: set[bytes] = set()
    is_plainly_up = service_health.is_plainly_up

    def note(stored: ServiceState) -> bool:
        judged.add(stored.service.fqdn)
        return is_plainly_up(stored)

    monkeypatch.setattr(service_health, "is_plainly_up", note)
    assert "1 degraded, 1 not checked" in page(site, "/")
    assert judged == {from_text(EU)}


@pytest.mark.parametrize(("lag", "is_compared"), [(0, True), (1, False)])
def test_home_computes_the_digest_only_to_compare_it(
    api: Api, monkeypatch: pytest.MonkeyPatch, lag: int, is_compared: bool
) -> None:
    index = api.cluster.state.index
    digests = ["0" * 32]
    peer = {"name": "ns2", "state": "ready", "applied_index": index - lag, "state_digest": "1" * 32}
    monkeypatch.setattr(Peers, "ask", returning({"ns2": PeerAnswer(peer)}))
    monkeypatch.setattr(api.context.cluster, "digest", lambda: (index, digests.pop()))
    assert ("differs from that of" in api.get("/").text) == is_compared
    assert (not digests) == is_compared


def test_a_server_that_only_its_pool_has_withdrawn_shows_in_the_badge() -> None:
    site = Site(EU)
    site.do(unchecked(WWW, EU))
    site.fail(ONE)
    assert health_badge(site.state, site.stored) == ("Pool degraded", "warn")
