"""For a client that is limited to zones, the history of a zone begins with its latest creation."""

import asyncio

import pytest
from msgspec.structs import replace

from node.api.app import stream_events
from node.api.auth.token_sessions import hash_secret
from node.api.dispatch import Dispatcher
from node.api.http.http_types import EventStream
from node.health.check import Check
from node.state import draft, snapshot
from node.state.apply.catalogs import CATALOG
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.tokens import TOKEN
from node.state.model.command import BatchCommand, ChangeZone, Command, DeleteService, DeleteZone, PutZone
from node.state.model.command_types import ApiToken, PutRRset
from node.state.model.secondary_types import SecondaryZone
from node.state.state import Accepted
from node.zone.catalog import Catalog
from node.zone.name import from_text
from tests.support.api.fake_cluster import KEYRING, SETTINGS, Api, FakeCluster
from tests.support.api.rights import first_state, put_service, rrset, secret_of, send
from tests.support.api.tokens import bearer
from tests.support.state.restore import restore

ZONE = from_text("empty.test")
CUSTOMER = bearer(secret_of("write@"))
ADMIN = bearer(secret_of("admin"))
CREATE = PutZone(ZONE, SETTINGS)
DELETE = DeleteZone(ZONE)
WRITE = ChangeZone(ZONE, (PutRRset(rrset("a.empty.test", "A")),))
ZONE_FILE = "@ 60 SOA ns1.example.com. host.example.com. 9 3600 600 604800 60\n@ 60 NS ns1.example.com.\n"
HISTORY = {"/v1/audit", "/v1/events"}


def commit(api: Api, command: Command) -> int:
    result = api.cluster.do(command)
    assert isinstance(result, Accepted), result
    return result.index


def paths_with(api: Api, text: str) -> set[str]:
    """Return the lists in which the customer finds a text."""
    return {path for path in HISTORY if text in api.get(path, headers=CUSTOMER).raise_for_status().text}


def undo(api: Api, index: int, client: dict[str, str]) -> int:
    return api.call("POST", f"/v1/audit/{index}/undo", json={}, headers=client).status_code


@pytest.fixture(name="api")
def _api() -> Api:
    """The last change has deleted the service "recent". The service "former" was in an earlier zone."""
    api = Api(FakeCluster(first_state()))
    commit(api, put_service("recent.empty.test"))
    commit(api, DeleteService(from_text("recent", ZONE)))
    return api


@pytest.mark.parametrize(
    "creation",
    [
        CREATE,
        replace(WRITE, create=SETTINGS),
        SECONDARY_ZONE.put(SecondaryZone(ZONE, ("192.0.2.53:53",))),
        CATALOG.put(Catalog(ZONE)),
    ],
    ids=["primary", "first record", "secondary", "catalog"],
)
def test_each_kind_of_creation_hides_the_history(api: Api, creation: Command) -> None:
    commit(api, DELETE)
    commit(api, creation)
    assert paths_with(api, "recent") == set()


@pytest.mark.parametrize("is_deleted", [False, True])
def test_import_hides_the_history_only_of_a_deleted_zone(api: Api, is_deleted: bool) -> None:
    if is_deleted:
        commit(api, DELETE)
    headers = ADMIN | {"Content-Type": "text/dns"}
    api.put("/v1/zones/empty.test/file", content=ZONE_FILE, headers=headers).raise_for_status()
    assert paths_with(api, "recent") == (set() if is_deleted else HISTORY)


def test_deletion_neither_hides_nor_reveals_history(api: Api) -> None:
    commit(api, DELETE)
    assert paths_with(api, "recent") == HISTORY
    assert paths_with(api, "former") == set()


def test_undos_from_before_an_undone_deletion_need_an_administrator(api: Api) -> None:
    service_deletion = api.cluster.state.index
    assert undo(api, commit(api, DELETE), CUSTOMER) == 200
    assert undo(api, service_deletion, CUSTOMER) == 404
    assert undo(api, service_deletion, ADMIN) == 200


@pytest.mark.parametrize("cluster_scope", ["read", "acme", "records:write"])
def test_right_to_read_all_zones_gives_no_secrets_of_an_earlier_zone(api: Api, cluster_scope: str) -> None:
    scopes = (cluster_scope, "write zone=empty.test", "write zone=example.org")
    commit(api, TOKEN.put(ApiToken("mixed", hash_secret(secret_of("mixed")), scopes), force=True))
    client = bearer(secret_of("mixed"))
    other_zone_write = commit(
        api, ChangeZone(from_text("example.org"), (PutRRset(rrset("b.example.org", "A")),))
    )
    commit(api, put_service("app.empty.test", Check("http", 80)))
    commit(api, put_service("app.empty.test", Check("http", 80, path="/hunter2")))
    deletion = commit(api, DeleteService(from_text("app", ZONE)))
    paths = ["/v1/audit", "/audit", f"/v1/audit/{deletion}/undo", "/zones/empty.test/history"]
    assert [path for path in paths if "hunter2" in api.get(path, headers=client).text] == paths

    commit(api, DELETE)
    commit(api, CREATE)
    assert [path for path in paths if "hunter2" in api.get(path, headers=client).text] == []
    refusal = api.call("POST", f"/v1/audit/{deletion}/undo", json={}, headers=client)
    assert refusal.status_code == 403
    assert "before the zone empty.test was last created" in refusal.text
    assert undo(api, other_zone_write, client) == 200

    restored = Api(FakeCluster(restore(api.cluster.state, 50, KEYRING).state))
    assert "hunter2" in restored.get("/v1/audit", headers=ADMIN).text
    assert [path for path in paths if "hunter2" in restored.get(path, headers=client).text] == []


def test_administrator_is_warned_before_an_undo_from_an_earlier_zone(api: Api) -> None:
    index = api.cluster.state.index
    warning = "before the zone empty.test was last created"
    assert warning not in api.get(f"/v1/audit/{index}/undo", headers=ADMIN).headers.get("Qdns-Warning", "")

    commit(api, DELETE)
    commit(api, CREATE)
    assert warning in api.get(f"/v1/audit/{index}/undo", headers=ADMIN).headers["Qdns-Warning"]
    assert warning in api.get(f"/undo/{index}", headers=ADMIN).text


def test_other_zones_keep_their_history(api: Api) -> None:
    child = from_text("child", ZONE)
    commit(api, PutZone(child, SETTINGS))
    commit(api, PutZone(from_text("new.test"), SETTINGS))
    assert paths_with(api, "recent") == HISTORY


@pytest.mark.parametrize("write_count", [0, draft.REPEATED_EVENTS_MAX + 20])
def test_entry_that_replaces_a_zone_shows_only_the_creation(api: Api, write_count: int) -> None:
    rrsets = (rrset(f"r{number}.empty.test", "A") for number in range(write_count))
    writes = [ChangeZone(ZONE, (PutRRset(written),)) for written in rrsets]
    index = commit(api, BatchCommand((*writes, DELETE, CREATE)))
    events = api.get(f"/v1/events/{index}", headers=CUSTOMER).json()["events"]
    assert [event["kind"] for event in events] == ["zone.created"]
    assert undo(api, index, CUSTOMER) == 404


def test_batch_cannot_undo_in_an_earlier_zone(api: Api) -> None:
    operations = [
        {"method": "DELETE", "path": "/v1/zones/empty.test"},
        {"method": "POST", "path": "/v1/audit/6/undo", "body": {}},
    ]
    response = api.call("POST", "/v1/batch", json={"operations": operations}, headers=CUSTOMER)
    assert "the audit log has no change 6" in response.text


def test_older_events_are_hidden(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    count = len(api.cluster.state.events)
    monkeypatch.setattr(draft, "EVENTS_MAX", count)
    for number in range(count):
        commit(api, ChangeZone(from_text("example.net"), (PutRRset(rrset("a.example.net", "TXT", number)),)))
    assert paths_with(api, "recent") == HISTORY
    assert paths_with(api, "former") == set()


def test_open_stream_loses_the_earlier_events(api: Api) -> None:
    async def read_after_handover() -> bytes:
        dispatcher = Dispatcher(api.context)
        headers = {"Accept": "text/event-stream"}
        stream = await send(dispatcher, "write@", "GET", "/v1/events?after=0", headers=headers)
        assert isinstance(stream, EventStream)
        pieces = stream_events(api.context.watchers, stream)
        await anext(pieces)
        commit(api, DELETE)
        commit(api, CREATE)
        events = await anext(pieces)
        await pieces.aclose()
        dispatcher.close()
        return events

    events = asyncio.run(read_after_handover())
    assert b"empty.test" in events
    assert b"recent" not in events


@pytest.mark.parametrize(("offset", "text"), [(0, '"errorCode":401'), (1, '"action":"set"')])
def test_etcd_watch_does_not_skip_a_hidden_deletion(api: Api, offset: int, text: str) -> None:
    wait_index = commit(api, DELETE) + offset
    commit(api, replace(WRITE, create=SETTINGS))
    url = f"/v2/keys/helix/test/empty/a/A?wait=true&waitIndex={wait_index}"
    assert text in api.get(url, headers=CUSTOMER).text


def test_forgotten_zone_reveals_no_history(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.state.zone_lifetimes.DELETED_ZONES_MAX", 2)
    commit(api, DELETE)
    for name in map(from_text, ("a.test", "b.test")):
        commit(api, BatchCommand((PutZone(name, SETTINGS), DeleteZone(name))))
    restarted = Api(FakeCluster(snapshot.load(snapshot.dump(api.cluster.state))))

    assert ZONE not in restarted.cluster.state.zone_lifetimes
    assert paths_with(restarted, "empty.test") == set()
    assert paths_with(restarted, "api.example.org") == HISTORY
