"""``/v1/outages``: what it says of an outage, also when events are missing."""

from typing import Any

import pytest
from immutables import Map
from msgspec.structs import replace

from node.api.auth.token_sessions import hash_secret
from node.api_types.times import format_time
from node.state.apply.tokens import TOKEN
from node.state.model.command import ChangeZone, Command, DeleteService, PutZone
from node.state.model.command_types import ApiToken, PutRRset, SetMaintenance
from node.state.state import Accepted
from node.zone.name import from_text
from node.zone.rrset import ALIAS, make_rrset
from tests.support.api.fake_cluster import NOW_MS, SETTINGS, Api
from tests.support.api.tokens import bearer
from tests.support.state.hosts import alias, pool, unvalidated

SHOP = "shop.example.org"
OTHER = "shop.example.com"
ONE = "192.0.2.1"
TWO = "192.0.2.2"
SIX = "2001:db8::1"


def do(api: Api, command: Command) -> None:
    result = api.cluster.do(command)
    assert isinstance(result, Accepted), result


def create(api: Api, *addresses: str, name: str = SHOP, **fields: Any) -> None:
    do(api, pool(name, *addresses, **fields))
    for address in addresses:
        vote(api, address, True, name)


def vote(api: Api, address: str, up: bool, name: str = SHOP, evidence: str = "HTTP 503") -> str | None:
    """Let a minute pass and all nodes vote; return the time."""
    api.cluster.now_ms += 60_000
    api.cluster.vote(address, up, fqdn=from_text(name), evidence=evidence)
    return format_time(api.cluster.now_ms)


def read(api: Api, **params: Any) -> dict[str, Any]:
    page: dict[str, Any] = api.get("/v1/outages", params=params).raise_for_status().json()
    return page


def outages(api: Api, **params: Any) -> list[dict[str, Any]]:
    return list(read(api, **params)["items"])


def answers(row: dict[str, Any]) -> list[str]:
    return [answer["text"] for answer in row["answers"]]


def forget_events(api: Api) -> None:
    api.cluster.state = replace(api.cluster.state, events=Map())


def test_outage(api: Api) -> None:
    create(api, ONE, TWO)
    vote(api, ONE, False, evidence="timeout")
    assert outages(api) == []

    start = vote(api, TWO, False)
    end = vote(api, ONE, True)
    (row,) = outages(api)
    assert (row["service"], row["zone"]) == (SHOP, "example.org")
    assert (row["start"], row["end"], row["duration_s"]) == (start, end, 60)
    assert row["outcome"] == "recovered"
    assert {each["address"]: each["reason"] for each in row["endpoints"]} == {ONE: "timeout", TWO: "HTTP 503"}
    assert answers(row) == [f"{ONE}, {TWO} (failed)"]
    assert read(api)["complete_since"] == format_time(NOW_MS)


def test_history_tab_shows_the_same(api: Api) -> None:
    create(api, ONE)
    assert "No outages found" in api.get(f"/services/{SHOP}/history").text
    vote(api, ONE, False, evidence="<b>busy</b>")
    vote(api, ONE, True)
    vote(api, ONE, False)
    html = api.get(f"/services/{SHOP}/history").text
    assert f"Down: {ONE} (&lt;b&gt;busy&lt;/b&gt;)" in html
    assert f"Visitors got: {ONE} (failed)" in html
    assert html.count("Ongoing") == 1


def test_answer_changes_during_outage(api: Api) -> None:
    create(api, ONE, when_down="nodata")
    vote(api, ONE, False)
    do(api, pool(SHOP, ONE, when_down="fallback", fallback=(unvalidated(TWO),)))
    vote(api, ONE, True)
    (row,) = outages(api)
    assert answers(row) == ["no address", f"{TWO} (the fallback)"]


def test_reason_of_a_pool(api: Api) -> None:
    create(api, ONE)
    do(api, pool("front.example.org", SHOP))
    vote(api, ONE, False)
    (row,) = outages(api, service="front.example.org")
    assert row["endpoints"][0]["reason"] == f"the pool {SHOP} is down"


def test_lasting_outage(api: Api) -> None:
    create(api, ONE)
    start = vote(api, ONE, False)
    api.cluster.now_ms += 5_000
    (row,) = outages(api, since=format_time(api.cluster.now_ms))
    assert (row["start"], row["end"], row["duration_s"], row["outcome"]) == (start, None, 5, "ongoing")


def test_outage_from_before_the_events(api: Api) -> None:
    create(api, ONE)
    vote(api, ONE, False)
    forget_events(api)
    (row,) = outages(api)
    assert (row["start"], row["duration_s"], row["outcome"]) == (None, None, "ongoing")
    assert row["endpoints"][0]["reason"] == "HTTP 503"

    do(api, SetMaintenance(from_text(SHOP), True))
    do(api, SetMaintenance(from_text(SHOP), False))  # this repeats service.down
    end = vote(api, ONE, True)
    (row,) = outages(api)
    assert (row["start"], row["end"], row["duration_s"]) == (None, end, None)


def test_missing_end_is_not_ongoing(api: Api) -> None:
    create(api, ONE)
    vote(api, ONE, False)
    before = api.cluster.state
    vote(api, ONE, True)
    api.cluster.state = replace(api.cluster.state, events=before.events, events_next=before.events_next)
    assert [(row["outcome"], row["duration_s"]) for row in outages(api)] == [("unknown", None)]
    vote(api, ONE, False)
    assert [row["outcome"] for row in outages(api)] == ["unknown", "ongoing"]


@pytest.mark.parametrize("format_", [4, 5])
def test_outage_widens_to_ipv6(api: Api, format_: int) -> None:
    api.cluster.state = replace(api.cluster.state, format=format_)
    create(api, ONE, SIX)
    start = vote(api, ONE, False)
    assert [row["only_ipv4"] for row in outages(api)] == [True]
    vote(api, SIX, False)
    end = vote(api, ONE, True)
    (row,) = outages(api)
    assert (row["start"], row["end"], row["only_ipv4"]) == (start, end, False)
    assert [each["address"] for each in row["endpoints"]] == ([ONE, SIX] if format_ == 5 else [])


def test_deleted_service(api: Api) -> None:
    create(api, ONE)
    vote(api, ONE, False)
    do(api, DeleteService(from_text(SHOP)))
    assert [row["outcome"] for row in outages(api, service=SHOP)] == ["removed"]


def test_period_and_pages(api: Api) -> None:
    create(api, ONE)
    times = [vote(api, ONE, up) for up in (False, True) * 3]
    assert [row["start"] for row in outages(api, since=times[1], until=times[2])] == [times[0], times[2]]
    assert [row["start"] for row in outages(api, since=times[4])] == [times[4]]
    first = read(api, limit=2)
    assert first["items"] + outages(api, after=first["next"]) == outages(api)


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("service=typo.example.org", 404),
        ("zone=typo.test", 404),
        ("since=yesterday", 400),
        ("since=2026-01-02T00:00:00Z&until=2026-01-01T00:00:00Z", 400),
        ("zones=example.org", 400),
    ],
)
def test_mistakes_are_errors(api: Api, query: str, status: int) -> None:
    assert api.get(f"/v1/outages?{query}").status_code == status


def test_limited_token_sees_only_its_zones(api: Api) -> None:
    do(api, PutZone(from_text("example.com"), SETTINGS))
    for name in (SHOP, OTHER):
        create(api, ONE, name=name)
        vote(api, ONE, False, name)
    assert [row["service"] for row in outages(api, zone="example.com")] == [OTHER]

    secret = "the-secret-of-a-customer"
    do(api, TOKEN.put(ApiToken("admin", hash_secret("another"), ("admin",))))
    do(api, TOKEN.put(ApiToken("customer", hash_secret(secret), ("read zone=example.org",))))
    assert [row["service"] for row in api.get("/v1/outages", headers=bearer(secret)).json()["items"]] == [SHOP]
    for query in (
        "outages?zone=example.",
        "outages?service=shop.example.",
        "events?zone=example.",
        "events?service=shop.example.",
    ):
        existing = api.get(f"/v1/{query}com", headers=bearer(secret))
        missing = api.get(f"/v1/{query}net", headers=bearer(secret))
        assert existing.status_code == 404
        assert existing.json()["detail"] == missing.json()["detail"].replace(".net", ".com")


@pytest.mark.parametrize("path", ["/v1/outages", "/v1/events", f"/services/{SHOP}/history"])
def test_limited_token_learns_nothing_of_a_pool_in_another_zone(api: Api, path: str) -> None:
    inner = "inner.example.com"
    do(api, PutZone(from_text("example.com"), SETTINGS))
    create(api, ONE, name=inner)
    do(api, pool(OTHER, inner))
    do(api, pool(SHOP, OTHER))
    vote(api, ONE, False, inner, evidence="private words")

    secret = "the-secret-of-a-customer"
    do(api, TOKEN.put(ApiToken("admin", hash_secret("another"), ("admin",))))
    do(api, TOKEN.put(ApiToken("customer", hash_secret(secret), ("read zone=example.org",))))
    shown = api.get(path, headers=bearer(secret)).text
    assert f"the pool {OTHER} is down" in shown
    assert inner not in shown
    assert "private words" not in shown


@pytest.fixture(name="_short_lists")
def fixture_short_lists(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 20)
    monkeypatch.setattr("node.state.changes.older_events.OLDER_EVENTS_MAX", 60)


@pytest.mark.usefixtures("_short_lists")
@pytest.mark.parametrize("format_", [4, 5])
def test_routine_events_displace_no_outage(api: Api, format_: int) -> None:
    api.cluster.state = replace(api.cluster.state, format=format_)
    create(api, ONE)
    start = vote(api, ONE, False)
    end = vote(api, ONE, True)
    for ttl in range(10, 100):
        do(api, pool(SHOP, ONE, ttl=ttl))

    if format_ == 4:  # its rule must stay, and the answer must admit the loss
        assert outages(api) == []
        assert read(api)["complete_since"] == end
        return
    assert [(row["start"], row["end"]) for row in outages(api)] == [(start, end)]
    assert read(api)["complete_since"] == format_time(NOW_MS)
    assert len(api.get("/v1/events?kind=endpoint.down").json()["items"]) == 1


@pytest.mark.usefixtures("_short_lists")
def test_flapping_zone_shortens_only_its_own_history(api: Api) -> None:
    do(api, PutZone(from_text("example.com"), SETTINGS))
    create(api, ONE)
    create(api, ONE, name=OTHER)
    start = vote(api, ONE, False)
    vote(api, ONE, True)
    starts = []
    for _ in range(40):
        starts.append(vote(api, ONE, False, OTHER))
        vote(api, ONE, True, OTHER)
        page = read(api, service=OTHER)
        assert {at for at in starts if at > page["complete_since"]} <= {row["start"] for row in page["items"]}

    assert len(outages(api, service=OTHER)) < len(starts)
    assert [row["start"] for row in outages(api, service=SHOP)] == [start]
    assert read(api, service=SHOP)["complete_since"] == format_time(NOW_MS)


def add_customer(api: Api, *names: str) -> None:
    do(api, PutZone(from_text("example.com"), SETTINGS))
    for name in names:
        do(api, alias(name, SHOP))


@pytest.mark.parametrize("query", [{"service": OTHER}, {"zone": "example.com"}])
def test_an_alias_has_the_outages_of_its_service_since_it_was_set(api: Api, query: dict[str, str]) -> None:
    create(api, ONE)
    vote(api, ONE, False)
    vote(api, ONE, True)
    vote(api, ONE, False)
    api.cluster.now_ms += 10_000
    add_customer(api, OTHER)
    set_at = format_time(api.cluster.now_ms)
    first_end = vote(api, ONE, True)
    second_start = vote(api, ONE, False)

    page = read(api, **query)

    assert [(row["service"], row["start"], row["end"]) for row in page["items"]] == [
        (OTHER, set_at, first_end),
        (OTHER, second_start, None),
    ]
    assert page["items"][0]["endpoints"][0]["address"] == ONE
    assert page["complete_since"] == set_at


def test_the_outages_of_many_aliases_come_in_pages_and_only_with_a_filter(api: Api) -> None:
    names = [f"{letter}.example.com" for letter in "abc"]
    create(api, ONE)
    add_customer(api, *names)
    for up in (False, True, False, True):
        vote(api, ONE, up)

    first = read(api, zone="example.com", limit=4)
    second = read(api, zone="example.com", limit=4, after=first["next"])

    assert [row["service"] for row in (*first["items"], *second["items"])] == names * 2
    assert second["next"] is None
    assert [row["service"] for row in outages(api)] == [SHOP, SHOP]


def test_an_alias_keeps_its_outages_when_its_ttl_changes(api: Api) -> None:
    create(api, ONE)
    add_customer(api, OTHER)
    vote(api, ONE, False)
    vote(api, ONE, True)
    before = read(api, service=OTHER)

    for ttl in (30, 20):
        rrset = make_rrset(from_text(OTHER), ALIAS, ttl, [from_text(SHOP)])
        do(api, ChangeZone(from_text("example.com"), (PutRRset(rrset),)))

    assert len(before["items"]) == 1
    assert read(api, service=OTHER) == before


@pytest.mark.parametrize("query", [f"service={OTHER}", ""])
def test_a_customer_sees_the_outages_of_her_alias_without_their_details(api: Api, query: str) -> None:
    create(api, ONE)
    add_customer(api, OTHER)
    start = vote(api, ONE, False)
    secret = "the-secret-of-a-customer"
    do(api, TOKEN.put(ApiToken("admin", hash_secret("another"), ("admin",))))
    do(api, TOKEN.put(ApiToken("customer", hash_secret(secret), ("read zone=example.com",))))

    response = api.get(f"/v1/outages?{query}", headers=bearer(secret))

    assert [row["start"] for row in response.json()["items"]] == [start]
    assert SHOP not in response.text
    assert ONE not in response.text
