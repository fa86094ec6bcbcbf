"""A client with scopes for some zones learns nothing of the others, on any route."""

import asyncio
import re
from itertools import product
from pathlib import Path
from typing import Any

import httpx
import msgspec
import pytest

from node.api.app import stream_events
from node.api.dispatch import Dispatcher
from node.api.http.http_types import EventStream, Request
from node.api.http.routes import ROUTES, Route, find_route
from node.cluster.cluster_tables import TsigKey
from node.notify.settings import ReceiverStatus
from node.state import draft
from node.state.apply import tokens
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes.plan import DesiredState, encode
from node.state.changes.staging import ENTRY_RRSETS_MAX
from node.state.event_queries import newest_events
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import BatchCommand, ChangeZone, DeleteService, DeleteZone, PutService, PutZone
from node.state.model.command_types import (
    ApiToken,
    LeaseRequest,
    PutRRset,
    PutUser,
    SignZone,
    Target,
)
from node.state.model.secondary_types import SecondaryZone
from node.state.model.token_scopes import covers
from node.state.state import Accepted, ZoneView
from node.state.zone_view import update_view
from node.zone.catalog import Catalog
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SETTINGS, ZONE, Api, FakeCluster, service
from tests.support.api.forms import fields
from tests.support.api.tokens import bearer, digest_of

OTHER = from_text("rival.test")
TOKEN = "qdns_customer_1"
OWN = bearer(TOKEN)
MARKS = re.compile(r"covert|203\.0\.113\.")
"""Everything that the client must not see has one of these, and no request has."""
CHECK = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.10"]}


def grant(cluster: FakeCluster, *scopes: str) -> None:
    cluster.do(tokens.TOKEN.put(ApiToken("customer", bytes.fromhex(digest_of(TOKEN)), scopes), force=True))


def record(zone: Name, label: str, address: bytes = bytes((203, 0, 113, 1))) -> ChangeZone:
    return ChangeZone(zone, (PutRRset(make_rrset(from_text(label, zone), A, 60, [address])),))


def foreign_service(label: str, zone: Name = OTHER) -> PutService:
    made = service("192.0.2.10", "203.0.113.2", fqdn=from_text(label, zone))
    return PutService(msgspec.structs.replace(made, zone=zone))


@pytest.fixture(name="api")
def _api(cluster: FakeCluster) -> Api:
    """Return an API with a client that is limited to example.org, and with objects of others.

    Log entries 2 to 5 change the objects of others; 3 and 4 also change the client's zone.
    """
    unknown = from_text("covert.test")
    others = (PutZone(OTHER, SETTINGS), PutZone(unknown, SETTINGS), *map(foreign_service, ("www", "covert")))
    for command in (
        BatchCommand(others),
        BatchCommand((record(OTHER, "covert-a"), record(ZONE, "a", bytes(4)))),
        BatchCommand((DeleteService(from_text("covert", OTHER)), record(ZONE, "b", bytes(4)))),
        SignZone(unknown, KEYRING.new_key(unknown), NOW_MS // 1000),
        TARGET.put(Target("covert", "rfc2136", "203.0.113.3:53", (ZONE, unknown))),
        PutUser("covert", ("read",)),
        CLASS.put(ClientClass("office", ("203.0.113.0/24",))),
        ChangeClassRRset((OTHER, from_text("www", OTHER), A, "office"), record(OTHER, "www").changes),
    ):
        assert isinstance(cluster.do(command), Accepted)
    grant(cluster, "write zone=example.org")
    return Api(
        cluster,
        notifier__status=lambda: [ReceiverStatus("covert", "webhook", "covert.test", None)],
        tables__tsig_keys=[TsigKey("covert", "hmac-sha256", (), transfer=True)],
        tables__unreadable={("tsig", "covert-key"): "no secret"},
    )


def urls(route: Route, zone: str) -> list[str]:
    """Return requests of a route for a zone, and for everything."""
    values = {
        "zone": [zone],
        "id": [f"{zone}."],
        "fqdn": [f"www.{zone}"],
        "name": [f"www.{zone}"],
        "type": ["A"],
        "address": ["192.0.2.10"],
        "index": ["2", "3", "4"],
        "key...": ["", "helix"],
        "class": ["office"],
    }
    parts = (values.get(each[1:-1], ["1"]) if "{" in each else [each] for each in route.pattern.split("/"))
    queries = [
        "q=192.0.2.10",
        "q=*ver*",
        "q=ver",
        f"name=www.{zone}",
        "name=192.0.2.10",
        "at=3",
        "at=4",
        "done=3",
        "recursive=true",
        "scope=local",
        f"service=www.{zone}",
        "after=0",
    ]
    if route.pattern.startswith("/v1/"):
        queries = [each for each in queries if any(each.startswith(f"{one.name}=") for one in route.parameters)]
    elif route.method != "GET" or "{" in route.pattern.replace("{key...}", ""):
        queries = []
    return [f"{'/'.join(path)}?{query}" for path in product(*parts) for query in ("", *queries)]


def leaking(api: Api, routes: list[Route], *zones: str) -> set[str]:
    """Return the routes whose responses reveal objects that the client may not see."""
    form = fields(api.get("/new-zone", headers=OWN), name="a", type="A", new_ttl="9", action="delete")

    async def walk(client: httpx.AsyncClient) -> set[str]:
        found = set()
        for route in routes:
            body: Any = {"type": "A", "new_ttl": 9} if "/records/" in route.pattern else {}
            options = {"data": form} if route.is_form else {"json": body}
            for url in dict.fromkeys(each for zone in zones for each in urls(route, zone)):
                response = await client.request(route.method, url, headers=OWN, **options)
                assert response.status_code not in (401, 500), url
                if MARKS.search(response.text):
                    found.add(route.pattern)
        return found

    found: set[str] = api.run(walk)
    return found


def test_no_route_shows_or_changes_other_zones(api: Api) -> None:
    before = api.cluster.state
    routes = sorted((each for each in ROUTES if each.scope is not None), key=lambda each: each.method != "GET")
    assert leaking(api, routes, "rival.test", "example.org") == set()
    assert before.zones[OTHER] is api.cluster.state.zones[OTHER]
    assert before.services[from_text("www", OTHER)] is api.cluster.state.services[from_text("www", OTHER)]


def test_the_walk_finds_what_a_reader_of_all_zones_sees(api: Api) -> None:
    grant(api.cluster, "read", "acme")
    paths = {"/v1/search", "/v1/explain", "/v1/audit", "/v1/events/{index}", "/metrics", "/v2/keys/{key...}"}
    paths |= {"/api/v1/servers/localhost/search-data", "/zones/{zone}", "/v1/records/plan", "/v1/status"}
    routes = [each for each in ROUTES if each.pattern in paths and each.scope == "read"]
    assert leaking(api, routes, "rival.test") == paths


@pytest.mark.parametrize("is_one_entry", [False, True])
def test_no_route_shows_an_earlier_zone_of_the_same_name(cluster: FakeCluster, is_one_entry: bool) -> None:
    cluster.do(BatchCommand((PutZone(OTHER, SETTINGS), record(OTHER, "covert-a"))), "covert")
    cluster.do(foreign_service("covert"), "covert")
    handover = (DeleteService(from_text("covert", OTHER)), DeleteZone(OTHER), PutZone(OTHER, SETTINGS))
    for command in (BatchCommand(handover),) if is_one_entry else handover:
        assert isinstance(cluster.do(command), Accepted)
    grant(cluster, "write zone=rival.test")

    routes = [route for route in ROUTES if route.scope is not None and route.accepts_zone_scopes]
    routes.sort(key=lambda route: route.method != "GET")
    assert leaking(Api(cluster), routes, "rival.test") == set()


def test_only_reviewed_routes_are_open() -> None:
    """Before you add a line to the file, read the conditions at ``Operation.accepts_zone_scopes``."""
    reviewed = (Path(__file__).parent / "zone_routes.txt").read_text().splitlines()
    assert set(reviewed) == {f"{route.method} {route.pattern}" for route in ROUTES if route.accepts_zone_scopes}


def test_other_routes_are_closed(api: Api) -> None:
    for route in ROUTES:
        if route.scope is not None and not route.accepts_zone_scopes:
            assert api.call(route.method, urls(route, "example.org")[0], headers=OWN).status_code in (401, 403)


def test_own_zone_with_history_and_undo(api: Api) -> None:
    for target in api.cluster.state.targets:  # undo keeps a name that a target may have had
        api.cluster.do(TARGET.delete(target))
    written = api.put("/v1/services/new.example.org", json=CHECK, headers=OWN).json()["index"]
    assert [each["index"] for each in api.get("/v1/audit", headers=OWN).json()["items"]] == [written]
    assert api.call("POST", f"/v1/audit/{written}/undo", json={}, headers=OWN).status_code == 200
    assert "a.example.org" in api.get("/v1/events/3", headers=OWN).text
    for path in ("/", "/services/www.example.org", "/activity", "/search?q=www", "/v1/status"):
        page = api.get(path, headers=OWN, follow_redirects=True)
        assert page.status_code == 200
        assert "example.org" in page.text
        for link in set(re.findall(r'<a href="(/[^"]*)"', page.text)):
            assert api.get(link, headers=OWN, follow_redirects=True).status_code == 200, link


def test_records_of_classes_need_the_scope_of_their_name(api: Api) -> None:
    grant(api.cluster, "records:write zone=example.org name=a.example.org")
    for label, status in (("a", 200), ("b", 403)):
        path = f"/v1/zones/-/rrsets/{label}.example.org/A/for/office"
        assert api.put(path, json={"rdatas": ["10.0.0.1"]}, headers=OWN).status_code == status
    assert "10.0.0.1" in api.get("/v1/explain?name=a.example.org&from=203.0.113.9", headers=OWN).text


def test_only_clients_that_may_change_a_service_compare_it(api: Api) -> None:
    """The response can have the secrets of the check."""
    for zone, status in (("example.org", 200), ("rival.test", 403)):
        grant(api.cluster, "read zone=example.org", f"services:write zone={zone}")
        response = api.call("POST", "/v1/services/www.example.org/compare", json=CHECK, headers=OWN)
        assert response.status_code == status
        assert ("192.0.2.11" in response.text) == (status == 200)


def test_a_template_must_be_readable(api: Api) -> None:
    for more, status in (((), 404), (("read zone=rival.test",), 200)):
        grant(api.cluster, "write zone=new.test", *more)
        assert api.put("/v1/zones/new.test", json={"template": "rival.test"}, headers=OWN).status_code == status


@pytest.mark.parametrize("more", [(), ("read",)])
def test_services_of_other_zones_stay(api: Api, more: tuple[str, ...]) -> None:
    check = {"url": "http://{}:80", "headers": {"X": "password"}}
    grant(api.cluster, "write")
    assert (
        api.put("/v1/services/www.rival.test", json=CHECK | {"healthcheck": check}, headers=OWN).status_code
        == 200
    )
    grant(api.cluster, "write zone=example.org", *more)
    before = api.cluster.state.services
    for name, zone in product(("www.rival.test", "new.rival.test", "a.b"), (None, "example.org", "rival.test")):
        api.put(f"/v1/services/{name}", json=CHECK | {"zone": zone}, headers=OWN)
    for action in ("maintenance", "endpoints/192.0.2.10/drain", "endpoints/192.0.2.9"):
        assert api.put(f"/v1/services/www.rival.test/{action}", json={}, headers=OWN).status_code in (403, 404)
    assert before is api.cluster.state.services
    assert "password" not in api.get("/v1/services", headers=OWN).text
    assert api.call("POST", "/v1/notify/ops/test", headers=OWN).status_code == 403


def test_users_cannot_make_tokens_that_read_more() -> None:
    own = ("records:write zone=example.org name=a.example.org",)
    assert [covers(own, f"read{each}") for each in (" zone=example.org", " zone=org", "")] == [
        True,
        False,
        False,
    ]


def test_watches_skip_other_zones(api: Api) -> None:
    watched = api.get("/v2/keys/helix?wait=true&recursive=true&waitIndex=2", headers=OWN)
    assert watched.json()["node"]["key"] == "/helix/org/example/a/A"


@pytest.mark.parametrize("scope", ["read", "read zone=example.org"])
def test_streams_end_when_the_zones_change(api: Api, scope: str) -> None:
    grant(api.cluster, scope)

    async def follow() -> bytes:
        dispatcher = Dispatcher(api.context)
        seen = b""
        headers = {"accept": "text/event-stream", "last-event-id": "0", "x-api-key": TOKEN}
        request = Request("GET", "/v1/events", *find_route("GET", "/v1/events"), headers=headers)
        stream = await dispatcher.respond(request, lambda _limit: asyncio.Future())
        assert isinstance(stream, EventStream)
        async for piece in stream_events(api.context.watchers, stream):
            seen += piece
            if b"example.org" in piece:
                grant(api.cluster, "read zone=new.test")
        dispatcher.close()
        return seen

    assert (scope == "read") == (b"rival.test" in asyncio.run(follow()))


def test_views_follow_the_events(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """They forget with the State, and a deleted zone's events do not pass to its parent."""
    monkeypatch.setattr(draft, "EVENTS_MAX", 30)
    child = from_text("child", ZONE)
    view = ZoneView(readable=frozenset({ZONE}))
    cluster.do(BatchCommand((PutZone(child, SETTINGS), foreign_service("covert", child))))
    cluster.do(BatchCommand((DeleteService(from_text("covert", child)), DeleteZone(child))))
    for number in range(40):
        view = update_view(view, cluster.state)
        assert not MARKS.search(str([each.subject for each in newest_events(view)]))
        cluster.do(record(ZONE, f"a{number}"))
    assert list(newest_events(cluster.state)) == list(newest_events(update_view(view, cluster.state)))


def test_networks_of_classes_stay_hidden(api: Api) -> None:
    for path in ("/settings/classes?address=203.0.113.9", "/v1/explain?name=a.example.org&from=203.0.113.9"):
        text = api.get(path, headers=OWN).text
        assert "the class office" in text
        assert "203.0.113.0" not in text


def test_only_administrators_delete_secondary_zones(api: Api) -> None:
    """Others could create the zone again, and so take it over."""
    api.cluster.do(SECONDARY_ZONE.put(SecondaryZone(from_text("new.test"), ("127.0.0.1:1",))))
    for scope, status in (("write zone=new.test", 403), ("admin", 200)):
        grant(api.cluster, scope)
        assert api.call("DELETE", "/v1/zones/new.test", headers=OWN).status_code == status


def test_undo_of_a_zone_in_a_catalog(api: Api) -> None:
    api.cluster.do(CATALOG.put(Catalog(from_text("covert.invalid"), ("*",))))
    api.cluster.do(PutZone(from_text("new.test"), SETTINGS))
    grant(api.cluster, "write zone=new.test")
    index = api.call("DELETE", "/v1/zones/new.test", headers=OWN).json()["index"]
    assert api.call("POST", f"/v1/audit/{index}/undo", json={}, headers=OWN).status_code == 200
    assert not MARKS.search(api.get("/v1/audit", headers=OWN).text)


def test_a_forbidden_large_change_stages_nothing(api: Api) -> None:
    grant(api.cluster, "records:write zone=example.org")
    names = (from_text(f"a{number}", ZONE) for number in range(ENTRY_RRSETS_MAX + 1))
    zone = PutZone(ZONE, SETTINGS, tuple(make_rrset(name, A, 60, [bytes(4)]) for name in names))
    desired = encode(DesiredState((zone,), (foreign_service("new", ZONE).service,)))
    assert api.call("POST", "/v1/apply", content=desired, headers=OWN).status_code == 403
    assert not api.cluster.state.imports


def test_a_repeated_request_needs_the_present_scopes(api: Api) -> None:
    """Its response shows the service as it is now, with the secrets of its check."""
    headers = OWN | {"Idempotency-Key": "one"}
    for zone, status in (("rival.test", 200), ("example.org", 403)):
        grant(api.cluster, "read", f"write zone={zone}")
        assert api.put("/v1/services/www.rival.test", json=CHECK, headers=headers).status_code == status


def test_new_zone_does_not_show_the_addresses_of_the_nodes(api: Api) -> None:
    grant(api.cluster, "write zone=new.example")
    refused = api.put("/v1/zones/new.example", json={}, headers=OWN)
    assert "enter at least one name server" in refused.json()["detail"]
    created = api.put("/v1/zones/new.example", json={"nameservers": ["ns1.example.net"]}, headers=OWN)
    assert created.status_code == 200


def test_view_has_the_leases_of_its_zones(cluster: FakeCluster) -> None:
    cluster.do(PutZone(OTHER, SETTINGS))
    view = update_view(ZoneView(readable=frozenset({ZONE})), cluster.state)
    for zone in (ZONE, OTHER):
        lease = LeaseRequest(LeaseKey(zone, from_text("leased", zone), A), 90)
        cluster.do(msgspec.structs.replace(record(zone, "leased"), leases=(lease,)))

    assert [key.zone for key in update_view(view, cluster.state).leases] == [ZONE]


def test_view_of_an_earlier_state_has_no_later_events(cluster: FakeCluster) -> None:
    """Threads share their views, so one may get a view that is newer than its State."""
    earlier = update_view(ZoneView(readable=frozenset({ZONE})), cluster.state)
    cluster.do(record(ZONE, "later"))
    later = update_view(earlier, cluster.state)

    assert list(newest_events(update_view(later, earlier.source))) == list(newest_events(earlier))
