"""``/v1/explain``: as text by depth, and which endpoints are published."""

import msgspec
from immutables import Map

from tests.support.api.fake_cluster import Api


def test_explain(api: Api) -> None:
    """The answer, why, and every endpoint of the asked family."""
    api.cluster.vote("192.0.2.10", False, evidence="HTTP 503")
    found = api.get("/v1/explain?name=www.example.org").json()
    assert tuple(found[key] for key in ("name", "type", "kind", "rcode")) == (
        "www.example.org",
        "A",
        "answer",
        0,
    )
    assert found["records"] == ["www.example.org. A 192.0.2.11"]
    assert [(each["address"], each["published"], each["reason"]) for each in found["endpoints"]] == [
        ("192.0.2.10", False, "down"),
        ("192.0.2.11", True, "undecided"),
    ]
    assert any("▼ ns1 fra  HTTP 503" in line["text"] for line in found["endpoints"][0]["lines"])
    assert api.cluster.state.index == found["index"]
    assert api.get("/v1/explain").status_code == 400
    assert api.get("/v1/explain?name=a..b").status_code == 422
    assert api.get("/v1/explain?name=a&type=NONSENSE").status_code == 422


def test_one_entry(api: Api) -> None:
    """Its events, and the records before and after; one that is too old is gone."""
    api.cluster.vote("192.0.2.10", False, "ns1", "ns2", evidence="HTTP 503")
    index = api.cluster.state.index
    found = api.get(f"/v1/events/{index}").json()
    kinds = ["vote.cast", "verdict.changed", "service.records_changed", "zone.changed"]
    assert [each["kind"] for each in found["events"]] == kinds
    assert found["records"][0]["removed"] == ["www.example.org. 5 A 192.0.2.10"]
    assert api.get(f"/v1/events/{index}.2").json() == found
    assert api.get("/v1/events/99").status_code == 404
    assert api.get("/v1/events/x").status_code == 400
    state = api.cluster.state
    last = state.events_next - 1
    api.cluster.state = msgspec.structs.replace(state, events=Map({last: state.events[last]}))
    gone = api.get("/v1/events/1")
    assert gone.status_code == 410
    assert gone.json()["hint"] == "qdns event list"


def test_address(api: Api) -> None:
    """An address is explained by the names that have it, and by each service it is an endpoint of."""
    api.cluster.vote("192.0.2.10", False, evidence="HTTP 503")
    gone = api.get("/v1/explain?name=192.0.2.10").json()
    assert gone["name"] == "192.0.2.10"
    assert gone["kind"] == "address"
    assert gone["records"] == []
    assert "www.example.org: 192.0.2.10 is not published" in gone["endpoints"][0]["lines"][0]["text"]
    here = api.get("/v1/explain?name=2001:DB8:0::12").json()
    assert here["records"] == ["www.example.org. AAAA 2001:db8::12"]
    assert "of any service" in api.get("/v1/explain?name=192.0.2.99").json()["lines"][1]["text"]
    assert "not published" in api.get("/query?name=192.0.2.10").text


def test_events_of_one_service(api: Api) -> None:
    """The filter comes before the limit, so newer events about other things do not hide them."""
    api.cluster.vote("192.0.2.10", False, "ns1", "ns2")
    assert api.get("/v1/events?limit=1").json()["items"][0]["kind"] == "zone.changed"
    (newest,) = api.get("/v1/events?limit=1&service=WWW.example.org").json()["items"]
    assert newest["kind"] == "service.records_changed"
    assert api.get("/v1/events?after=0&service=other.example.org").json()["items"] == []
    assert api.get("/v1/events?service=a..b").status_code == 422
