"""Client classes in the API and the dashboard."""

from node.state.apply.classes import CLASS
from node.state.model.class_types import ClientClass
from node.zone.class_map import make_layer
from tests.support.api.authentication import bearer, with_token
from tests.support.api.classes import LAYER, map_body
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.api.previews import commit

RECORDS = "/v1/zones/-/rrsets/wiki.example.org/A/for/office"


def test_records_of_a_class(api: Api) -> None:
    assert api.put(RECORDS, json={"rdatas": ["10.0.0.6"]}).status_code == 404
    api.put("/v1/classes/office", json={"networks": ["10.0.0.0/8"]})
    api.put(RECORDS, json={"rdatas": ["10.0.0.6", "10.0.0.7"], "ttl": 30})
    api.call("PATCH", RECORDS, json={"add": ["10.0.0.8"], "remove": ["10.0.0.6"]})
    (row,) = api.get("/v1/class-rrsets?class_name=office&name=wiki.*").json()["items"]
    assert row["ttl"] == 30
    assert row["rdatas"] == ["10.0.0.7", "10.0.0.8"]
    assert api.get(RECORDS).json() == row
    rcodes = [
        api.get(f"/v1/explain?name=wiki.example.org&from={each}").json()["rcode"]
        for each in ("10.1.2.3", "::1")
    ]
    assert rcodes == [0, 3]
    for path in ("/v1/search?q=10.0.0.0/24", "/v1/explain?name=10.0.0.8"):
        assert "wiki.example.org" in api.get(path).text
    assert api.call("DELETE", RECORDS, headers={"If-Match": '"1"'}).status_code == 412
    assert api.put(RECORDS, json={"rdatas": ["10.0.0.6"], "lease_s": 60}).status_code == 422
    for more in ({"comment": "one"}, {"disabled": True}):
        assert api.call("PATCH", RECORDS, json={"add": ["10.0.0.7"], **more}).status_code == 422
    assert [
        api.call("DELETE", each).status_code for each in ("/v1/classes/office", RECORDS, "/v1/classes/office")
    ] == [409, 200, 200]


def test_client_of_one_zone_learns_the_class_of_an_address_but_not_its_network(cluster: FakeCluster) -> None:
    cluster.do(CLASS.put(ClientClass("office", ("10.0.0.0/8",))))
    api = with_token(cluster, "read zone=example.org")
    for address, finding in (("10.1.2.3", "is in the class office"), ("11.1.2.3", "is in no class")):
        explained = api.get(f"/v1/explain?name=www.example.org&from={address}", headers=bearer()).text
        assert f'"{address} {finding}"' in explained
        assert ".0.0.0/" not in explained


def test_maps(api: Api) -> None:
    for bad in (LAYER[:-1], LAYER.replace(b"\x01\0\0\0\x02", b"\x03\0\0\0\x02"), make_layer([(4, 1, 2, 2)])):
        assert api.put("/v1/class-maps/regions", json=map_body(bad)).status_code == 422
    assert [api.put("/v1/class-maps/regions", json=map_body()).json()["changed"] for _ in range(2)] == [
        True,
        False,
    ]
    found = api.get("/v1/clients/1.2.3.4").json()
    assert found["class_name"] == "eu"
    assert found["network"] == "1.0.0.0/8"
    assert found["map"] == "regions"
    commit(api, "/settings/classes", "map regions", action="unload", name="regions")
    assert api.get("/v1/clients/1.2.3.4").json()["class_name"] is None


def test_dashboard(api: Api) -> None:
    assert (
        "write 10.0.0.0/8"
        in send(api, "/settings/classes?new=class", action="add", name="office", networks="10.0.0.1/8").text
    )
    send(
        api, "/settings/classes?new=class", action="add", name="office", networks="10.0.0.0/8", sites="fra, nyc"
    )
    record = {"action": "records", "name": "wiki.example.org", "type": "a"}
    assert send(api, "/settings/classes/office", **record, index="0", rdatas="10.0.0.6").status_code == 303
    assert send(api, "/settings/classes/office", **record, index="0", rdatas="10.0.0.7").status_code == 412
    for path in (
        "/settings/classes/office",
        "/zones/example.org",
        "/query?name=wiki.example.org&from=10.1.2.3",
    ):
        assert "10.0.0.6" in text(api.get(path).text)
    assert "is in the class office" in api.get("/settings/classes?address=10.1.2.3").text
    assert "it has records" in send(api, "/settings/classes/office", action="delete", name="office").text
    send(api, "/settings/classes/office", **record | {"action": "delete-records"})
    send(api, "/settings/classes/office", action="delete", name="office")
    assert not api.cluster.state.classes
