"""Lists by what is asked: filters, keys, pages, and no question that means nothing."""

import fnmatch

import msgspec
import pytest

from node.api.http.routes import ROUTES
from node.state.apply.push_targets import TARGET
from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import EndpointKey, PutRRset, SetOverrides, Target
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, SETTINGS, ZONE, Api, FakeCluster, service
from tests.support.api.paths import filled
from tests.support.state.records import record

EMPTY = from_text("empty.example.org")


@pytest.fixture(name="api", scope="module")
def _api() -> Api:
    """Return an API with two zones, a disabled record, and two services, one of them fully drained."""
    cluster = FakeCluster()
    cluster.do(SEED)
    off = msgspec.structs.replace(record("off"), disabled=True)
    for command in (
        PutZone(from_text("other.test"), SETTINGS),
        PutService(service("192.0.2.20", fqdn=EMPTY)),
        ChangeZone(ZONE, (PutRRset(record("on")), PutRRset(off))),
        SetOverrides((EndpointKey(EMPTY, "192.0.2.20"),), "drain"),
        TARGET.put(Target("pdns", "powerdns", url="https://pdns.test")),
    ):
        cluster.do(command, allow_empty=True)
    cluster.vote("192.0.2.11", False)
    cluster.vote("192.0.2.10", True)
    return Api(cluster)


def shown(api: Api, path: str, key: str) -> list[str]:
    """Return the names of the items that a path shows."""
    answer = api.get(path)
    assert answer.status_code == 200, answer.text
    return [each[key] for each in answer.json()["items"]]


ZONES = "/v1/zones"
SERVICES = "/v1/services"
RECORDS = "/v1/zones/example.org/rrsets"
ENDPOINTS = "/v1/services/www.example.org/endpoints"


@pytest.mark.parametrize(
    ("path", "key", "expected"),
    [
        (f"{ZONES}?name=*.org", "zone", ["example.org"]),
        (f"{ZONES}?name=other.test.", "zone", ["other.test"]),
        (f"{ZONES}?name=none.*", "zone", []),
        (f"{SERVICES}?name=www.*", "fqdn", ["www.example.org"]),
        (f"{SERVICES}?verdict=down", "fqdn", ["www.example.org"]),
        (f"{SERVICES}?verdict=undecided&limit=1", "fqdn", ["empty.example.org"]),
        (f"{SERVICES}?verdict=undecided&after=empty.example.org", "fqdn", ["www.example.org"]),
        (f"{SERVICES}?published=true", "fqdn", ["www.example.org"]),
        (f"{SERVICES}?published=false", "fqdn", ["empty.example.org"]),
        (f"{SERVICES}?published=false&verdict=down", "fqdn", []),
        (f"{ENDPOINTS}?verdict=down", "address", ["192.0.2.11"]),
        (f"{ENDPOINTS}?published=false", "address", ["192.0.2.11"]),
        (f"{ENDPOINTS}?published=true&verdict=up", "address", ["192.0.2.10"]),
        (f"{ENDPOINTS}?limit=1&after=192.0.2.10", "address", ["192.0.2.11"]),
        (f"{RECORDS}?published=false", "name", ["off.example.org."]),
        (f"{RECORDS}?published=true&name=o*", "name", ["on.example.org."]),
        (f"{RECORDS}?published=true&name=o*&type=TXT", "name", []),
        ("/v1/push?limit=1", "name", ["knot"]),
        ("/v1/push?after=knot", "name", ["pdns"]),
        ("/v1/push?after=lost", "name", ["pdns"]),
        ("/v1/push?after=pdns", "name", []),
    ],
)
def test_filters(api: Api, path: str, key: str, expected: list[str]) -> None:
    """What fits all of what is asked is shown, in the list's order."""
    assert shown(api, path, key) == expected


def test_pages_of_filtered_lists(api: Api) -> None:
    """Going from page to page shows all that fits, once."""
    for path, key in (
        (f"{SERVICES}?verdict=undecided", "fqdn"),
        (f"{ENDPOINTS}?", "address"),
        ("/v1/push?", "name"),
    ):
        seen: list[str] = []
        after: str | None = ""
        while after is not None:
            page = api.get(f"{path}&limit=1" + (f"&after={after}" if after else "")).json()
            seen += [each[key] for each in page["items"]]
            after = page["next"]
        assert shown(api, path, key) == seen


def test_fields(api: Api) -> None:
    """``fields`` shows these keys of each item, in that order, and names what there is when one is not."""
    assert api.get(f"{RECORDS}?name=off*&fields=name,type").json()["items"] == [
        {"name": "off.example.org.", "type": "A"}
    ]
    assert set(api.get(f"{ENDPOINTS}?fields=address, verdict").json()["items"][0]) == {"verdict", "address"}
    for wrong in ("nmae", "name,", ""):
        refused = api.get(f"{RECORDS}?fields={wrong}")
        assert refused.status_code == 400
        assert refused.json()["code"] == "bad_request"
        assert "use one of: name, type, ttl, rdatas," in refused.json()["detail"]


LISTS = {
    each.pattern: [parameter.name for parameter in each.parameters]
    for each in ROUTES
    if any(parameter.name == "limit" for parameter in each.parameters)
}


@pytest.mark.parametrize("pattern", sorted(LISTS))
def test_unknown_parameters(api: Api, pattern: str) -> None:
    """A filter that is spelled wrong is refused with those that there are; what all reads take is taken."""
    path = filled(pattern)
    path += "&" if "?" in path else "?"
    refused = api.get(f"{path}vredict=down")
    assert refused.status_code == 400
    assert refused.json()["code"] == "bad_request"
    assert refused.json()["detail"].partition("use one of: ")[2].split(", ") == LISTS[pattern]
    assert api.get(f"{path}min_index=1&consistency=leader&limit=5").status_code == 200


@pytest.mark.parametrize(
    "question",
    [
        f"{SERVICES}?verdict=dwon",
        f"{SERVICES}?published=yes",
        f"{RECORDS}?published=",
        f"{ENDPOINTS}?verdict=&limit=1",
        f"{ZONES}?name={'x' * 256}",
        "/v1/push?limit=0",
    ],
)
def test_invalid_values(api: Api, question: str) -> None:
    """A value that means nothing is refused, with what it could be."""
    refused = api.get(question)
    assert refused.status_code == 400
    assert refused.json()["code"] == "bad_request"


def test_openapi_lists_parameters(api: Api) -> None:
    """Every list's questions stand in the description, besides what every read takes."""
    paths = api.get("/openapi.json").json()["paths"]
    for pattern, known in LISTS.items():
        assert {"min_index", "consistency", "index", "wait"} < set(known)
        assert [each["name"] for each in paths[pattern]["get"]["parameters"] if each["in"] == "query"] == known


@pytest.mark.parametrize("path", ["/v1/zones", "/v1/services", "/v1/zones/example.org/rrsets"])
def test_long_patterns(api: Api, path: str) -> None:
    """A longer pattern than any name is refused with what to do, by every door."""
    assert api.get(f"{path}?name={'*a' * 127}").status_code == 200
    refused = api.get(f"{path}?name={'*a' * 128}")
    assert refused.status_code == 400
    assert "name has 256 characters; the limit is 255" in refused.text
    assert refused.json()["hint"] == "use a shorter pattern"


@pytest.mark.parametrize(
    "path",
    [
        "/v1/zones?name=%s",
        "/v1/services?name=%s",
        "/v1/zones/example.org/rrsets?name=%s",
        "/v1/events?kind=%s",
        "/activity/events?kind=%s",
        "/api/v1/servers/localhost/search-data?q=%s",
    ],
)
def test_patterns_are_not_cached(api: Api, path: str) -> None:
    """Whoever asks by ever new patterns fills no cache of the process with them."""
    status = 400 if path.startswith("/v1/events") else 200  # the pattern has matched no kind
    before = fnmatch._compile_pattern.cache_info().misses  # type: ignore[attr-defined]
    assert api.get(path % f"*never-asked-before-{len(path)}*").status_code == status
    assert fnmatch._compile_pattern.cache_info().misses == before  # type: ignore[attr-defined]


@pytest.mark.parametrize("name", ["dry-run", "dryRun", "DRY_RUN"])
def test_misspelled_dry_run_changes_nothing(cluster: FakeCluster, name: str) -> None:
    refused = Api(cluster).call("DELETE", "/v1/services/www.example.org", params={name: "true"})
    assert refused.status_code == 400
    assert len(cluster.state.services) == 1
