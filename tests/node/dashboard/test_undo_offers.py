"""Undo is offered where it works, and Activity says what it did."""

from itertools import permutations

import pytest

from node.dashboard import undo_offers
from tests.support.api.authentication import bearer, with_token
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.api.pages import text

MX = "/v1/zones/example.org/rrsets/example.org/MX"
RECORD = "/v1/zones/example.org/rrsets/x.example.org/A"
ZONE_BODY = {"nameservers": ["ns1.example.net"]}


def put_record(api: Api, address: str) -> int:
    return int(api.put(RECORD, json={"rdatas": [address]}).json()["index"])


def count_offers(api: Api, index: int, headers: dict[str, str] | None = None) -> int:
    """Return how many of the five places offer to undo a change."""
    paths = (
        "/activity",
        "/audit",
        "/zones/example.org/history",
        f"/activity?at={index}",
        f"/zones?done={index}",
    )
    return sum(f'"/undo/{index}"' in api.get(path, headers=headers).text for path in paths)


def test_no_offer_while_a_later_change_is_in_the_way(api: Api) -> None:
    first = put_record(api, "192.0.2.1")
    assert count_offers(api, first) == 5
    second = put_record(api, "192.0.2.2")
    assert count_offers(api, first) == 0
    send(api, f"/undo/{second}")
    assert count_offers(api, first) == 5


def test_no_offer_for_what_is_undone_already(api: Api) -> None:
    index = put_record(api, "192.0.2.1")
    send(api, f"/undo/{index}")
    assert count_offers(api, index) == 0


def test_no_offer_for_the_deletion_of_a_signed_zone(api: Api) -> None:
    api.put("/v1/zones/signed.test", json={**ZONE_BODY, "sign": True})
    index = api.call("DELETE", "/v1/zones/signed.test").json()["index"]
    assert count_offers(api, index) == 0


@pytest.mark.parametrize(("scope", "count"), [("endpoints:operate", 0), ("records:write", 4)])
def test_offer_needs_the_scopes_of_the_undo(cluster: FakeCluster, scope: str, count: int) -> None:
    index = put_record(Api(cluster), "192.0.2.1")
    assert count_offers(with_token(cluster, "read", scope), index, bearer()) == count


def test_long_plan_is_left_to_the_preview(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    first = put_record(api, "192.0.2.1")
    put_record(api, "192.0.2.2")
    monkeypatch.setattr(undo_offers, "PAUSES_MAX", 0)
    assert count_offers(api, first) == 5


def test_message_of_an_undo_offers_no_undo(api: Api) -> None:
    done = send(api, f"/undo/{put_record(api, '192.0.2.1')}", next="/zones")
    page = api.get(done.headers["location"]).text
    assert "Change undone." in page
    assert "/undo/" not in page
    assert f'"/undo/{api.cluster.state.index}"' in api.get("/activity").text


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_records_that_were_deleted_one_by_one_come_back_in_any_order(api: Api, order: tuple[int, ...]) -> None:
    records = ["10 a.example.net.", "20 b.example.net.", "30 c.example.net."]
    api.put(MX, json={"rdatas": records, "ttl": 77, "comment": "mail"})
    before = api.get(MX).json()
    deletions = [api.call("PATCH", MX, json={"remove": [record]}).json()["index"] for record in records]
    assert send(api, f"/undo/{deletions[order[0]]}").status_code == 303
    assert api.get(MX).json()["rdatas"] == [records[order[0]]]
    for position in order[1:]:
        send(api, f"/undo/{deletions[position]}")
    assert api.get(MX).json() | {"index": 0} == before | {"index": 0}


def test_deleted_record_does_not_join_its_replacement(api: Api) -> None:
    put_record(api, "192.0.2.1")
    deletion = api.call("DELETE", RECORD).json()["index"]
    put_record(api, "192.0.2.2")
    assert api.call("POST", f"/v1/audit/{deletion}/undo", json={}).status_code == 409


@pytest.mark.safety
def test_undo_of_another_type_does_not_let_a_replaced_address_return(api: Api) -> None:
    other = api.put(RECORD.removesuffix("A") + "TXT", json={"rdatas": ['"a"']}).json()["index"]
    put_record(api, "192.0.2.1")
    deletion = api.call("DELETE", RECORD).json()["index"]
    put_record(api, "192.0.2.2")
    send(api, f"/undo/{other}")
    send(api, f"/undo/{deletion}")
    assert api.get(RECORD).json()["rdatas"] == ["192.0.2.2"]


@pytest.mark.safety
def test_address_does_not_join_the_one_that_it_replaced(api: Api) -> None:
    put_record(api, "192.0.2.1")
    replacement = put_record(api, "192.0.2.2")
    deletion = api.call("DELETE", RECORD).json()["index"]
    for index in (deletion, replacement, deletion):
        send(api, f"/undo/{index}")
    assert api.get(RECORD).json()["rdatas"] == ["192.0.2.1"]


def test_records_that_never_stood_together_are_not_joined(api: Api) -> None:
    deletions = []
    for address in ("192.0.2.1", "192.0.2.2"):
        put_record(api, address)
        deletions.append(api.call("DELETE", RECORD).json()["index"])
    for deletion in deletions:
        send(api, f"/undo/{deletion}")
    assert api.get(RECORD).json()["rdatas"] == ["192.0.2.1"]


@pytest.mark.parametrize(
    ("method", "path", "body", "effect"),
    [
        ("PUT", "/v1/zones/shop.test", ZONE_BODY, "deleted the zone shop.test"),
        ("DELETE", "/v1/services/www.example.org", None, "created the service www.example.org"),
        ("PUT", "/v1/classes/office", {}, "deleted the client class office"),
        (
            "POST",
            "/v1/overrides",
            {"endpoints": ["192.0.2.10"], "action": "drain"},
            "undrained 192.0.2.10 in www.example.org",
        ),
    ],
)
def test_activity_says_what_an_undo_did(api: Api, method: str, path: str, body: object, effect: str) -> None:
    index = api.call(method, path, json=body).json()["index"]
    send(api, f"/undo/{index}")
    assert f"local undid a change, and so {effect} 20" in text(api.get("/activity").text)  # the year follows
