"""RRsets over HTTP: writing, reading, conditions, pages, and what is refused with which sentence."""

import pytest

from raft.proposal import NotCommitted, Unknown
from tests.support.api.fake_cluster import Api, FakeCluster

PATH = "/v1/zones/example.org/rrsets/mail.example.org./A"


def test_put_and_get(api: Api) -> None:
    """A written RRset is there right after, with the index it was written at as its ETag."""
    written = api.put(PATH, json={"ttl": 60, "rdatas": ["192.0.2.2", "192.0.2.1"], "comment": "two"})
    assert written.status_code == 200
    assert written.json() == {
        "index": 2,
        "serial": 3,
        "changed": True,
        "rdatas": ["192.0.2.1", "192.0.2.2"],
    }
    assert written.headers["qdns-index"] == "2"
    read = api.get(PATH)
    assert read.json() == {
        "name": "mail.example.org.",
        "type": "A",
        "ttl": 60,
        "rdatas": ["192.0.2.1", "192.0.2.2"],
        "comment": "two",
        "disabled": False,
        "managed_by": None,
        "index": 2,
        "lease_s": None,
        "lease_left_s": None,
        "record_leases": [],
    }
    assert read.headers["etag"] == '"2"'


def test_repeated_put_changes_nothing(api: Api) -> None:
    """The same PUT again is accepted and changes nothing."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    again = api.put(PATH, json={"rdatas": ["192.0.2.1"]}).json()
    assert again["index"] == 3
    assert again["serial"] == 3
    assert again["changed"] is False


def test_answer_contains_records(api: Api) -> None:
    """A name with a dot is absolute, a text without quotes is one string, and the answer says so."""
    alias = "/v1/zones/-/rrsets/alias.example.org/CNAME"
    assert api.put(alias, json={"rdatas": ["www.hosting.example"]}).json()["rdatas"] == ["www.hosting.example."]
    text = "/v1/zones/-/rrsets/example.org/TXT"
    assert api.call("PATCH", text, json={"add": ["v=spf1 a mx -all"]}).json()["rdatas"] == [
        '"v=spf1 a mx -all"'
    ]
    assert api.call("PATCH", text, json={"remove": ["v=spf1 a mx -all"]}).json()["rdatas"] == [
        '"v=spf1 a mx -all"'
    ]
    assert api.get(text).status_code == 404


def test_name_servers(api: Api) -> None:
    """A zone's name servers and mailbox without a dot lie in the zone."""
    api.put("/v1/zones/example.net", json={"nameservers": ["ns1", "ns2.example.com"], "contact": "admin"})
    row = api.get("/v1/zones/example.net").json()
    assert row["nameservers"] == ["ns1.example.net.", "ns2.example.com."]
    assert row["contact"] == "admin.example.net."


def test_default_ttl(api: Api) -> None:
    """Without a ttl the zone's default is taken."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    assert api.get(PATH).json()["ttl"] == 3600


def test_longest_zone(api: Api) -> None:
    """``-`` is the longest zone that holds the name; outside all zones the zones are named."""
    assert api.put("/v1/zones/-/rrsets/a.b.example.org/TXT", json={"rdatas": ['"x"']}).status_code == 200
    refused = api.put("/v1/zones/-/rrsets/a.example.net/A", json={"rdatas": ["192.0.2.1"]})
    assert refused.status_code == 404
    assert refused.json()["code"] == "not_found"
    assert refused.json()["hint"] == "the zones are: example.org"


def test_a_mistyped_name_creates_no_zone_in_development_mode(cluster: FakeCluster) -> None:
    api = Api(cluster, dev=True)
    for zone in ("-", "exmaple.org"):
        path = f"/v1/zones/{zone}/rrsets/www.exmaple.org/A"
        assert api.put(path, json={"rdatas": ["192.0.2.1"]}).status_code == 404


@pytest.mark.parametrize(
    ("path", "body", "status", "sentence"),
    [
        (PATH, {"rdatas": ["192.0.2.300"]}, 422, "/rdatas/0 192.0.2.300 is not an IPv4 address"),
        (PATH, {"rdatas": ["x", "y"]}, 422, "(and 1 more)"),
        (PATH, {"rdatas": []}, 422, "/rdatas"),
        (PATH, {"rdatas": ["192.0.2.1"], "tll": 5}, 422, "did you mean ttl?"),
        (PATH, {"rdatas": ["192.0.2.1"], "ttl": "5"}, 422, "/ttl"),
        (PATH, ["192.0.2.1"], 422, "the body must be an object, not a list"),
        ("/v1/zones/example.org/rrsets/a..b/A", {"rdatas": ["192.0.2.1"]}, 422, "empty label"),
        ("/v1/zones/example.org/rrsets/mail.example.net/A", {"rdatas": ["192.0.2.1"]}, 422, "not inside"),
        (
            "/v1/zones/example.org/rrsets/a.example.org/BOGUS",
            {"rdatas": ["192.0.2.1"]},
            422,
            "not a record type",
        ),
        ("/v1/zones/example.net/rrsets/a.example.net/A", {"rdatas": ["192.0.2.1"]}, 404, "no zone example.net"),
        (
            "/v1/zones/example.org/rrsets/www.example.org/A",
            {"rdatas": ["192.0.2.1"]},
            409,
            "belongs to the service",
        ),
        (
            "/v1/zones/example.org/rrsets/www.example.org/CNAME",
            {"rdatas": ["a."]},
            409,
            "belongs to the service",
        ),
    ],
)
def test_refusals(api: Api, path: str, body: object, status: int, sentence: str) -> None:
    """What is wrong is said in a sentence, and nothing changes."""
    before = api.cluster.state.zones
    refused = api.put(path, json=body)
    assert refused.status_code == status
    assert refused.headers["content-type"] == "application/problem+json"
    assert sentence in refused.json()["detail"]
    assert before is api.cluster.state.zones


def test_errors_have_pointers(api: Api) -> None:
    """Every fault of a body is told at once, each with a JSON pointer."""
    refused = api.put(PATH, json={"rdatas": "x", "ttl": 1.5, "colour": "red"}).json()
    assert sorted(each["pointer"] for each in refused["errors"]) == ["/colour", "/rdatas", "/ttl"]


def test_bad_json(api: Api) -> None:
    """Text that is not JSON is refused with its place."""
    refused = api.put(PATH, content=b'{"ttl": 5,\n "rdatas": [}')
    assert refused.status_code == 400
    assert refused.json()["code"] == "bad_request"
    assert "line 2, column 13" in refused.json()["detail"]


def test_invalid_utf8(api: Api) -> None:
    """A body that is not UTF-8, a number without end and deep nesting are refused as well."""
    for body in (b"\xff\xfe\xfa", b'{"ttl": NaN}', b'{"ttl": ' + b"9" * 5000 + b"}"):
        assert api.put(PATH, content=body).status_code == 400
    assert api.put(PATH, content=b"[" * 100_000).status_code == 413


def test_condition_is_checked_when_applied(api: Api) -> None:
    """If-Match loses against a writer that came between, and says so with 412."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    tag = api.get(PATH).headers["etag"]
    api.put(PATH, json={"rdatas": ["192.0.2.2"]})
    refused = api.put(PATH, json={"rdatas": ["192.0.2.3"]}, headers={"If-Match": tag})
    assert refused.status_code == 412
    assert refused.json()["code"] == "precondition"
    assert api.get(PATH).json() == refused.json()["present"]
    assert api.get(PATH).json()["rdatas"] == ["192.0.2.2"]


def test_create_only(api: Api) -> None:
    """If-None-Match: * writes only what does not exist."""
    only_new = {"If-None-Match": "*"}
    assert api.put(PATH, json={"rdatas": ["192.0.2.1"]}, headers=only_new).status_code == 200
    assert api.put(PATH, json={"rdatas": ["192.0.2.2"]}, headers=only_new).status_code == 412
    api.call("DELETE", PATH)
    gone = api.put(PATH, json={"rdatas": ["192.0.2.2"]}, headers={"If-Match": '"2"'})
    assert gone.status_code == 412
    assert gone.json()["present"] is None


def test_not_modified(api: Api) -> None:
    """A read with the present ETag is answered with 304."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    present = api.get(PATH).headers["etag"]
    for known in (present, f"W/{present}", f'"0", {present}', "*"):
        read = api.get(PATH, headers={"If-None-Match": known})
        assert read.status_code == 304
        assert read.content == b""


def test_patch(api: Api) -> None:
    """PATCH adds and removes single records and keeps the rest, the ttl included."""
    api.put(PATH, json={"rdatas": ["192.0.2.1", "192.0.2.2"], "ttl": 77})
    api.call("PATCH", PATH, json={"add": ["192.0.2.3"], "remove": ["192.0.2.1"]})
    assert api.get(PATH).json()["rdatas"] == ["192.0.2.2", "192.0.2.3"]
    assert api.get(PATH).json()["ttl"] == 77
    assert api.call("PATCH", PATH, json={}).status_code == 422


def test_delete(api: Api) -> None:
    """A deleted RRset is gone; deleting it again changes nothing."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    assert api.call("DELETE", PATH).json()["changed"]
    assert api.get(PATH).status_code == 404
    assert not api.call("DELETE", PATH).json()["changed"]


def test_pages_in_canonical_order(api: Api) -> None:
    """Pages follow the canonical order of RFC 4034 section 6.1 and stay right while data changes."""
    for name in ("b", "a.b", "z", "y.a", "a"):
        api.put(f"/v1/zones/example.org/rrsets/{name}.example.org/TXT", json={"rdatas": ['"x"']})
    path = "/v1/zones/example.org/rrsets?type=TXT&limit=2"
    first = api.get(path).json()
    assert [each["name"] for each in first["items"]] == ["a.example.org.", "y.a.example.org."]
    api.call("DELETE", "/v1/zones/example.org/rrsets/y.a.example.org/TXT")
    api.put("/v1/zones/example.org/rrsets/aa.example.org/TXT", json={"rdatas": ['"x"']})
    rest = api.get(f"{path}&after={first['next']}").json()
    assert [each["name"] for each in rest["items"]] == ["aa.example.org.", "b.example.org."]
    last = api.get(f"{path}&after={rest['next']}").json()
    assert [each["name"] for each in last["items"]] == ["a.b.example.org.", "z.example.org."]
    assert last["next"] is None


def test_filters(api: Api) -> None:
    """A list can be narrowed to a name, a pattern of names, and a type."""

    def names(query: str) -> list[str]:
        found = api.get(f"/v1/zones/example.org/rrsets?{query}").json()
        return [each["name"] for each in found["items"]]

    assert names("name=www.example.org") == ["www.example.org."] * 2
    assert names("name=w*&type=AAAA") == ["www.example.org."]
    assert names("name=nothing.example.org") == []
    assert api.get("/v1/zones/example.org/rrsets?after=rubbish").status_code == 400


def test_managed_by(api: Api) -> None:
    """RRsets that follow from a service say which."""
    assert api.get("/v1/zones/-/rrsets/www.example.org/A").json()["managed_by"] == "www.example.org"


def test_escaped_names(api: Api) -> None:
    """A label may hold a slash, a dot and a blank; the path carries them percent-encoded."""
    path = "/v1/zones/example.org/rrsets/a%2Fb\\.c%20d.example.org/TXT"
    assert api.put(path, json={"rdatas": ['"x"']}).status_code == 200
    assert api.get(path).json()["name"] == "a/b\\.c\\032d.example.org."


def test_outcomes(api: Api) -> None:
    """No quorum says that nothing was changed; an unknown outcome says that repeating is safe."""
    api.cluster.refusal = NotCommitted("no-quorum", "1 of 3 nodes")
    refused = api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    assert refused.status_code == 503
    assert refused.json()["code"] == "no_quorum"
    assert refused.headers["retry-after"] == "1"
    assert "not changed" in refused.json()["detail"]
    api.cluster.refusal = Unknown("the leader changed")
    refused = api.put(PATH, json={"rdatas": ["192.0.2.1"]})
    assert refused.status_code == 503
    assert refused.json()["code"] == "outcome_unknown"
    api.cluster.refusal = NotCommitted("too-large", "the entry")
    assert api.put(PATH, json={"rdatas": ["192.0.2.1"]}).status_code == 413


def test_actor_and_reason(api: Api) -> None:
    """A write carries who asked and why into the log."""
    api.put(PATH, json={"rdatas": ["192.0.2.1"]}, headers={"Qdns-Reason": "moving in — at last".encode()})
    entry = api.cluster.entries[-1]
    assert entry.actor == "local"
    assert entry.reason == "moving in — at last"


def test_min_index(api: Api) -> None:
    """A read can ask for an index and is refused when the node does not reach it in time."""
    assert api.get("/v1/zones?min_index=1").status_code == 200
    refused = api.get("/v1/zones?min_index=99")
    assert refused.status_code == 503
    assert refused.json()["code"] == "not_ready"
    assert api.get("/v1/zones?min_index=x").status_code == 400


def test_leader_consistency(api: Api) -> None:
    """A read through the leader fails without quorum, while a local one goes on."""
    assert api.get("/v1/zones?consistency=leader").status_code == 200
    api.cluster.refusal = NotCommitted("no-quorum", "1 of 3 nodes")
    assert api.get("/v1/zones?consistency=leader").status_code == 503
    assert api.get("/v1/zones").status_code == 200
