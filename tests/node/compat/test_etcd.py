"""The etcd v2 façade: HelixDNS keys, etcd's answers, its conditions, watches and error codes."""

import asyncio
import json
import shutil
import subprocess
from dataclasses import replace
from typing import Any

import httpx
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.api.server import ApiServer
from node.compat.etcd.keys import EtcdProblem, read_key, with_members
from node.state import snapshot
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteService,
    DeleteZone,
    Member,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.zone.files.helix import key_text
from node.zone.name import from_labels, from_text, to_text
from node.zone.rrset import A, make_rrset, type_from_text
from raft.proposal import NotCommitted
from tests.support.api.etcd import FOO, KEYS, error, set_
from tests.support.api.fake_cluster import CLOSED_PORT, ZONE, Api, FakeCluster
from tests.support.api.server import serve, until


def test_helixdns_example(cluster: FakeCluster) -> None:
    """The HelixDNS blog's first command works as printed; the record is there with ttl 5."""
    api = Api(cluster, dev=True)
    written = api.put(
        "/v2/keys/helix/com/example/foo/A",
        content=b"value=123.123.123.123",
        headers={"Content-Type": "application/x-www-form-urlencoded"},
    )
    assert written.status_code == 201
    assert written.json() == {
        "action": "set",
        "node": {
            "key": "/helix/com/example/foo/A",
            "value": "123.123.123.123",
            "createdIndex": 2,
            "modifiedIndex": 2,
        },
    }
    assert tuple(written.headers[name] for name in ("x-etcd-index", "x-raft-index", "x-raft-term")) == (
        "2",
        "2",
        "3",
    )
    rrset = cluster.state.zones[from_text("example.com")].get(from_text("foo.example.com"), A)
    assert rrset is not None
    assert rrset.ttl == 5
    assert rrset.rdatas == (bytes([123] * 4),)


def test_name_without_zone(api: Api) -> None:
    """Outside development mode a name in no zone is not found, and the zones are named."""
    refused = set_(api, "/com/example/foo/A", "192.0.2.1")
    assert error(refused) == (404, 100)
    assert "foo.example.com is not in any zone" in refused.json()["cause"]
    assert "the zones are: example.org" in refused.json()["cause"]


def test_get_set_delete(api: Api) -> None:
    """A key is read as it was set, a second set tells of the first, and a deleted key is gone."""
    set_(api, "/org/example/foo/A", "192.0.2.1")
    assert api.get(FOO).json()["action"] == "get"
    assert api.get(FOO).json()["node"]["value"] == "192.0.2.1"
    again = set_(api, "/org/example/foo/A", "192.0.2.2")
    assert again.status_code == 200
    assert again.json()["prevNode"]["value"] == "192.0.2.1"
    deleted = api.call("DELETE", FOO)
    assert deleted.status_code == 200
    assert deleted.json()["action"] == "delete"
    assert deleted.json()["prevNode"]["value"] == "192.0.2.2"
    assert error(api.get(FOO)) == (404, 100)
    assert error(api.call("DELETE", FOO)) == (404, 100)


@pytest.mark.parametrize(
    ("key", "value", "shown"),
    [
        ("/org/example/foo/AAAA", "2001:DB8::1", "2001:db8::1"),
        ("/org/example/foo/CNAME", "bar.example.org.", "bar.example.org."),
        ("/org/example/foo/CNAME", "bar.example.org", "bar.example.org."),
        ("/org/example/foo/TXT", 'say "hi" to them', '"say \\"hi\\" to them"'),
        ("/org/example/foo/TXT", '"a" "b"', '"a" "b"'),
        ("/org/example/foo/TXT", "x" * 300, f'"{"x" * 255}" "{"x" * 45}"'),
        ("/org/example/foo/MX", "10 mail.example.org.", "10 mail.example.org."),
        ("/org/example/FOO/A", "192.0.2.1", "192.0.2.1"),
        ("/org/example/%2A/A", "192.0.2.1", "192.0.2.1"),
    ],
)
def test_values(api: Api, key: str, value: str, shown: str) -> None:
    """Values of each type are read and shown as HelixDNS does; labels may be written in any case."""
    assert set_(api, key, value).status_code == 201
    assert api.get(f"{KEYS}{key}").json()["node"]["value"] == shown


def test_srv_and_soa_are_json(api: Api) -> None:
    """SRV values are a JSON list, protocol before service in the key; SOA values are a JSON object."""
    value = (
        '[{"Priority":10,"Weight":60,"Port":5060,"Target":"sip.example.org."},'
        '{"priority":20,"weight":0,"port":5060,"target":"b.example.org."}]'
    )
    assert set_(api, "/org/example/_tcp/_sip/SRV", value).status_code == 201
    assert api.cluster.state.zones[ZONE].get(from_text("_sip._tcp.example.org"), 33) is not None
    shown = json.loads(api.get(f"{KEYS}/org/example/_tcp/_sip/SRV").json()["node"]["value"])
    assert shown[0] == {"Priority": 10, "Weight": 60, "Port": 5060, "Target": "sip.example.org."}
    soa = json.loads(api.get(f"{KEYS}/org/example/SOA").json()["node"]["value"])
    assert soa["Ns"] == "ns1.example.org."
    assert soa["Minttl"] == 60
    soa |= {"Minttl": 30}
    assert set_(api, "/org/example/SOA", json.dumps(soa)).status_code == 200
    assert '"Minttl": 30' in api.get(f"{KEYS}/org/example/SOA").json()["node"]["value"]


@pytest.mark.parametrize(
    ("key", "value", "status", "code", "cause"),
    [
        ("/org/example/foo/A", "notanip", 400, 209, "notanip is not an IPv4 address"),
        ("/org/example/foo/A", "", 400, 209, "value is empty"),
        ("/org/example/foo/A", "010.0.0.1", 400, 209, "010.0.0.1 is not an IPv4 address"),
        ("/org/example/_sip/_tcp/SRV", "[]", 400, 209, "the protocol comes before the service"),
        ("/org/example/_tcp/_sip/SRV", "[]", 400, 209, "an empty list"),
        ("/org/example/_tcp/_sip/SRV", "[{]", 400, 209, "not JSON"),
        ("/org/example/_tcp/_sip/SRV", '[{"Port":1}]', 400, 209, "lacks Priority, Weight, Target"),
        (
            "/org/example/_tcp/_sip/SRV",
            '[{"Priority":1,"Weight":1,"Port":70000,"Target":"a."}]',
            400,
            209,
            "SRV",
        ),
        ("/org/example/foo", "192.0.2.1", 400, 209, "must be a record type in upper case"),
        ("/org/example.com/A", "192.0.2.1", 400, 209, "write each label as a separate path segment"),
        ("/org/example/foo/A/b/c", "192.0.2.1", 400, 209, "at most one path segment"),
        ("/org/example/foo/A/%20", "192.0.2.1", 400, 209, "cannot be a key"),
        ("/org/example/www/AAAA", "2001:db8::1", 403, 106, "belongs to the service"),
    ],
)
def test_bad_keys_and_values(api: Api, key: str, value: str, status: int, code: int, cause: str) -> None:
    """What cannot be stored is refused when it is written, with a readable cause."""
    before = api.cluster.state.zones
    refused = set_(api, key, value)
    assert error(refused) == (status, code)
    assert cause in refused.json()["cause"]
    assert before is api.cluster.state.zones


def test_other_roots(api: Api) -> None:
    """There is only keys below /helix."""
    assert error(api.get("/v2/keys/message")) == (404, 100)
    assert "only keys below /helix" in api.put("/v2/keys/message", data={"value": "x"}).json()["cause"]


def test_compare_and_swap(api: Api) -> None:
    """prevExist, prevValue and prevIndex are checked when the change is applied, with etcd's codes."""
    key = "/org/example/foo/A"
    assert error(set_(api, key, "192.0.2.1", prevExist="true")) == (404, 100)
    created = set_(api, key, "192.0.2.1", prevExist="false")
    assert created.status_code == 201
    assert created.json()["action"] == "create"
    assert error(set_(api, key, "192.0.2.9", prevExist="false")) == (412, 105)
    assert set_(api, key, "192.0.2.2", prevExist="true").json()["action"] == "update"
    lost = set_(api, key, "192.0.2.9", prevValue="192.0.2.1")
    assert error(lost) == (412, 101)
    assert lost.json()["cause"] == "[192.0.2.1 != 192.0.2.2]"
    assert error(set_(api, key, "192.0.2.9", prevValue="two")) == (412, 101)
    assert set_(api, key, "192.0.2.3", prevValue="192.0.2.2").json()["action"] == "compareAndSwap"
    index = api.get(FOO).json()["node"]["modifiedIndex"]
    assert error(set_(api, key, "192.0.2.9", prevIndex="1")) == (412, 101)
    assert set_(api, key, "192.0.2.4", prevIndex=str(index)).status_code == 200
    assert error(api.call("DELETE", f"{FOO}?prevValue=192.0.2.3")) == (412, 101)
    assert api.call("DELETE", f"{FOO}?prevValue=192.0.2.4").json()["action"] == "compareAndDelete"
    assert error(set_(api, key, "192.0.2.9", prevIndex="x")) == (400, 203)
    assert error(set_(api, key, "192.0.2.9", prevExist="maybe")) == (400, 209)


def test_several_records(api: Api) -> None:
    """A/1 and A/2 are records of one RRset; each keeps its key whatever the others do."""
    set_(api, "/org/example/foo/A/1", "192.0.2.9")
    set_(api, "/org/example/foo/A/2", "192.0.2.1")
    set_(api, "/org/example/foo/A/blue", "192.0.2.5")
    node = api.get(FOO).json()["node"]
    assert {each["key"].rpartition("/")[2]: each["value"] for each in node["nodes"]} == {
        "1": "192.0.2.9",
        "2": "192.0.2.1",
        "blue": "192.0.2.5",
    }
    changed = set_(api, "/org/example/foo/A/1", "192.0.2.2")
    assert changed.status_code == 200
    assert changed.json()["prevNode"]["value"] == "192.0.2.9"
    assert api.get(f"{FOO}/2").json()["node"]["value"] == "192.0.2.1"
    rrset = api.cluster.state.zones[ZONE].get(from_text("foo.example.org"), A)
    assert rrset is not None
    assert [rdata[3] for rdata in rrset.rdatas] == [1, 2, 5]
    api.call("DELETE", f"{FOO}/2")
    assert error(api.get(f"{FOO}/2")) == (404, 100)
    assert error(set_(api, "/org/example/foo/A", "192.0.2.1")) == (403, 102)
    assert error(api.call("DELETE", FOO)) == (403, 102)
    assert error(api.call("DELETE", f"{FOO}?dir=true")) == (403, 108)
    assert api.call("DELETE", f"{FOO}?recursive=true").status_code == 200
    assert error(api.get(FOO)) == (404, 100)


def test_delete_last_record(api: Api) -> None:
    """The RRset goes with its last record, and so does the name."""
    set_(api, "/org/example/foo/A/1", "192.0.2.9")
    assert api.call("DELETE", f"{FOO}/1").status_code == 200
    assert from_text("foo.example.org") not in api.cluster.state.zones[ZONE].nodes


def test_records_without_keys_are_numbered(api: Api) -> None:
    """An RRset of several records that came by another door is shown as 1, 2, ... in their order."""
    name = from_text("foo.example.org")
    api.cluster.do(ChangeZone(ZONE, (PutRRset(make_rrset(name, A, 60, [b"\xc0\0\2\2", b"\xc0\0\2\1"])),)))
    nodes = api.get(FOO).json()["node"]["nodes"]
    assert [(each["key"][-1], each["value"]) for each in nodes] == [("1", "192.0.2.1"), ("2", "192.0.2.2")]
    set_(api, "/org/example/foo/A/2", "192.0.2.7")
    rrset = api.cluster.state.zones[ZONE].get(name, A)
    assert rrset is not None
    assert [rdata[3] for rdata in rrset.rdatas] == [1, 7]
    assert rrset.ttl == 60


def test_concurrent_writers_keep_all_records(api: Api) -> None:
    """Two writers of different records at once both win: the loser of the race plans again."""
    other = make_rrset(from_text("foo.example.org"), A, 60, [b"\xc0\0\2\1", b"\xc0\0\2\2"])
    api.cluster.before = lambda: api.cluster.do(ChangeZone(ZONE, (PutRRset(other),))) and None
    assert set_(api, "/org/example/foo/A/blue", "192.0.2.3").status_code == 201
    rrset = api.cluster.state.zones[ZONE].get(from_text("foo.example.org"), A)
    assert rrset is not None
    assert [rdata[3] for rdata in rrset.rdatas] == [1, 2, 3]


@pytest.mark.parametrize("key", [FOO, f"{FOO}/x"])
def test_answer_describes_own_write(api: Api, key: str) -> None:
    """A write that another writer undid at once succeeded, and is told so."""
    name = from_text("foo.example.org")
    api.overtake(ChangeZone(ZONE, (DeleteRRset(name, A),)))
    answer = api.put(key, data={"value": "192.0.2.1"})
    assert answer.status_code == 201
    assert answer.json()["node"]["value"] == "192.0.2.1"


def test_post_adds(api: Api) -> None:
    """POST adds a record under a key that follows all others."""
    first = api.call("POST", FOO, data={"value": "192.0.2.2"})
    second = api.call("POST", FOO, data={"value": "192.0.2.1"})
    assert first.status_code == 201
    assert first.json()["action"] == "create"
    assert first.json()["node"]["key"] < second.json()["node"]["key"]
    assert len(api.get(FOO).json()["node"]["nodes"]) == 2


def test_listing(api: Api) -> None:
    """A directory lists what is below it, sorted, ``_`` names too; recursive shows everything."""
    set_(api, "/org/example/_tcp/_sip/SRV", "0 0 5060 sip.example.org.")
    set_(api, "/org/example/b/a/TXT", "x")
    node = api.get(f"{KEYS}/org/example").json()["node"]
    assert [each["key"] for each in node["nodes"]] == [
        "/helix/org/example/NS",
        "/helix/org/example/SOA",
        "/helix/org/example/_tcp",
        "/helix/org/example/b",
        "/helix/org/example/www",
    ]
    assert [each["key"] for each in api.get(KEYS).json()["node"]["nodes"]] == ["/helix/org"]
    found: list[str] = []

    def walk(node: dict[str, Any]) -> None:
        for each in node.get("nodes", ()):
            walk(each)
        if "value" in node:
            found.append(node["key"])

    walk(api.get(f"{KEYS}/?recursive=true&sorted=true").json()["node"])
    assert "/helix/org/example/b/a/TXT" in found
    assert "/helix/org/example/_tcp/_sip/SRV" in found
    assert "/helix/org/example/www/A/1" in found
    assert error(api.get(f"{KEYS}/org/example/nothing")) == (404, 100)


def test_delete_a_directory(api: Api) -> None:
    """A recursive delete takes all below in one entry and leaves the zone's own records."""
    for name in ("a", "a/b", "a/c/d", "e"):
        set_(api, f"/org/example/{name}/TXT", "x")
    assert error(api.call("DELETE", f"{KEYS}/org/example/a")) == (403, 102)
    index = api.cluster.state.index
    assert api.call("DELETE", f"{KEYS}/org/example/a?recursive=true").status_code == 200
    assert api.cluster.state.index == index + 1
    assert error(api.get(f"{KEYS}/org/example/a")) == (404, 100)
    assert api.get(f"{KEYS}/org/example/e/TXT").status_code == 200
    assert error(api.call("DELETE", f"{KEYS}/org?recursive=true")) == (403, 107)


def test_errors_of_raft(api: Api) -> None:
    """Without a leader a write fails at once with code 301."""
    api.cluster.refusal = NotCommitted("no-leader", "an election is going on")
    refused = set_(api, "/org/example/foo/A", "192.0.2.1")
    assert error(refused) == (503, 301)
    assert "not changed" in refused.json()["cause"]
    assert error(api.get(f"{FOO}?quorum=true")) == (503, 301)


def test_watch(cluster: FakeCluster) -> None:
    """A watch returns the next change; with waitIndex also one that was already there."""

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        app = server._app
        waiting = asyncio.create_task(client.get(f"{FOO}?wait=true"))
        await until(lambda: app is not None and app._waiting.used == 1)
        await client.put(f"{KEYS}/org/example/bar/A", data={"value": "192.0.2.1"})
        await client.put(FOO, data={"value": "192.0.2.2"})
        change = (await waiting).json()
        assert change["action"] == "set"
        assert change["node"]["value"] == "192.0.2.2"
        first = cluster.state.index - 1
        again = (await client.get(f"{KEYS}/org?recursive=true&wait=true&waitIndex={first}")).json()
        assert again["node"]["key"] == "/helix/org/example/bar/A"
        assert again["node"]["modifiedIndex"] == first
        await client.delete(FOO)
        gone = (await client.get(f"{FOO}?wait=true&waitIndex={first + 2}")).json()
        assert gone["action"] == "delete"
        assert gone["prevNode"]["value"] == "192.0.2.2"

    serve(cluster, work)


def test_watch_old_index(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A watch from before what the zone remembers is told so with code 401."""
    monkeypatch.setattr("node.zone.zone.HISTORY_DELTAS_MAX", 1)
    for number in range(3):
        set_(api, "/org/example/foo/A", f"192.0.2.{number}")
    assert error(api.get(f"{FOO}?wait=true&waitIndex=2")) == (400, 401)
    assert api.get(f"{FOO}?wait=true&waitIndex=4").json()["node"]["value"] == "192.0.2.2"


@pytest.mark.parametrize("cause", ["large change", "batch", "import", "deleted zone"])
def test_watch_misses_nothing_in_silence(api: Api, monkeypatch: pytest.MonkeyPatch, cause: str) -> None:
    monkeypatch.setattr("node.zone.zone.HISTORY_RRSETS_MAX", 3)
    monkeypatch.setattr("node.compat.etcd.reads.WATCH_S", 0)
    foo, bar = (PutRRset(make_rrset(from_text(name, ZONE), A, 5, [bytes(4)])) for name in ("foo", "bar"))
    steps = {
        "large change": [ChangeZone(ZONE, (foo, bar))],
        "batch": [ChangeZone(ZONE, (foo,)), ChangeZone(ZONE, (bar,))],
        "import": [StageImport("id", ZONE, 0, (foo,)), CommitImport(ZONE, "id", 1)],
        "deleted zone": [*map(DeleteService, api.cluster.state.services), DeleteZone(ZONE)],
    }
    api.cluster.do(BatchCommand(tuple(steps[cause])))
    api.cluster.state = snapshot.load(snapshot.dump(api.cluster.state))

    index = api.cluster.state.index
    assert error(api.get(f"{FOO}?wait=true&waitIndex={index}")) == (400, 401)
    assert api.get(f"{FOO}?wait=true&waitIndex={index + 1}").status_code == 200
    assert api.get(f"{FOO}?wait=true&waitIndex=0").status_code == 200


def test_watch_ignores_the_serial(api: Api) -> None:
    """A deletion elsewhere in the zone moves its serial, which is no news for a recursive watch."""
    set_(api, "/org/example/foo/A", "192.0.2.1")
    api.cluster.do(ChangeZone(ZONE, (DeleteRRset(from_text("foo.example.org"), A),)))
    change = api.get(f"{KEYS}/org?recursive=true&wait=true&waitIndex=3").json()
    assert change["action"] == "delete"
    assert change["node"]["key"] == "/helix/org/example/foo/A"


labels = st.binary(min_size=1, max_size=63)


@given(st.lists(labels, max_size=4), st.sampled_from(["A", "MX", "TYPE65400", "CNAME"]))
def test_keys_round_trip(parts: list[bytes], type_: str) -> None:
    """Any legal name maps to a key and back to itself, the type too."""
    from urllib.parse import quote

    name = from_labels(parts)
    number = type_from_text(type_)
    raw = "/".join(quote(step, safe="") for step in key_text(name, number).split("/"))
    key = read_key(raw.removeprefix("/"))
    assert to_text(name) == to_text(key.name)
    assert key.type == number


@given(st.text(max_size=60))
def test_any_path(raw: str) -> None:
    """Whatever stands in a path, it is a key or refused as etcd does."""
    try:
        answer = str(read_key(f"helix/{raw}"))
    except EtcdProblem as problem:
        answer = problem.detail
    assert answer


@pytest.mark.live
@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcdctl is not installed")
def test_etcdctl(cluster: FakeCluster) -> None:
    """etcdctl of the v2 API sets, gets, lists and removes, as HelixDNS' README does."""

    def etcdctl(server: ApiServer, *arguments: str) -> str:
        done = subprocess.run(
            ["etcdctl", "--no-sync", "--endpoints", f"http://{server.addresses[0]}", *arguments],
            env={"ETCDCTL_API": "2", "PATH": "/usr/bin:/bin"},
            capture_output=True,
            text=True,
            timeout=20,
            check=False,
        )
        return (done.stdout + done.stderr).strip()

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        def ctl(*arguments: str) -> Any:
            return asyncio.to_thread(etcdctl, server, *arguments)

        assert await ctl("set", "/helix/org/example/foo/A", "123.123.123.123") == "123.123.123.123"
        assert await ctl("get", "/helix/org/example/foo/A") == "123.123.123.123"
        assert "/helix/org/example/foo/A" in await ctl("ls", "--recursive", "/helix")
        assert await ctl("update", "/helix/org/example/foo/A", "192.0.2.1") == "192.0.2.1"
        assert await ctl("rm", "/helix/org/example/foo/A") == "PrevNode.Value: 192.0.2.1"
        assert "100" in await ctl("get", "/helix/org/example/foo/A")
        cluster.state = msgspec.structs.replace(cluster.state, members=(Member("ns1"),))  # at this server's URL
        assert "cluster is healthy" in await ctl("cluster-health")

    serve(cluster, work)


@pytest.mark.parametrize("key", [FOO, f"{FOO}/x"])
def test_answer_ignores_later_writes(api: Api, key: str) -> None:
    """The value and modifiedIndex of an answer are those of this write, so that two clients never share a lock."""
    name = from_text("foo.example.org")
    set_(api, key.removeprefix(KEYS), "192.0.2.1")
    api.overtake(ChangeZone(ZONE, (PutRRset(make_rrset(name, A, 60, [b"\xc0\0\2\7"])),)))
    answer = api.put(key, data={"value": "192.0.2.2", "ttl": "60"})
    written = api.cluster.state.index - 1
    node = answer.json()["node"]
    assert node["value"] == "192.0.2.2"
    assert node["modifiedIndex"] == written
    assert node["ttl"] == 60
    assert answer.json()["prevNode"]["value"] == "192.0.2.1"
    assert str(written) == answer.headers["x-etcd-index"]
    lost = api.put(key, data={"value": "192.0.2.3", "prevIndex": str(written)})
    assert lost.status_code in (403, 412)


def test_compare_failed_shows_value(api: Api) -> None:
    """A refused write tells the value that stood there when it was refused, not a later one."""
    set_(api, "/org/example/foo/A", "192.0.2.1")
    name = from_text("foo.example.org")
    api.overtake(ChangeZone(ZONE, (PutRRset(make_rrset(name, A, 60, [b"\xc0\0\2\7"])),)))
    lost = api.put(FOO, data={"value": "192.0.2.9", "prevValue": "192.0.2.7"})
    assert error(lost) == (412, 101)
    assert lost.json()["cause"] == "[192.0.2.7 != 192.0.2.1]"


def test_concurrent_posts(api: Api) -> None:
    """Two clients that add a record at the same time get two keys."""

    def post_faster() -> None:
        key = f"{api.cluster.state.index + 1:020d}"
        rrset = with_members(make_rrset(from_text("foo.example.org"), A, 60, []), {key: b"\xc0\0\2\2"})
        api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset),)))

    api.cluster.before = post_faster
    assert api.call("POST", FOO, data={"value": "192.0.2.1"}).status_code == 201
    values = [node["value"] for node in api.get(FOO).json()["node"]["nodes"]]
    assert sorted(values) == ["192.0.2.1", "192.0.2.2"]


def test_value_does_not_replace_directory(api: Api) -> None:
    """Whether a key has one value is checked when the write is applied: a node that is behind deletes nothing."""
    name = from_text("foo.example.org")
    several = ChangeZone(ZONE, (PutRRset(make_rrset(name, A, 60, [b"\xc0\0\2\1", b"\xc0\0\2\2"])),))
    for method, form in (("PUT", {"value": "192.0.2.9"}), ("DELETE", {})):
        set_(api, "/org/example/foo/A", "192.0.2.1")
        api.cluster.before = lambda: api.cluster.do(several) and None
        assert error(api.call(method, FOO, data=form)) == (403, 102)
        assert len(api.get(FOO).json()["node"]["nodes"]) == 2
        api.call("DELETE", f"{FOO}?recursive=true")


def test_members(api: Api) -> None:
    """/v2/machines, /v2/members/leader and /v2/stats/self answer as python-etcd and etcdctl read them."""
    machines = api.get("/v2/machines").text
    assert ", ".join(f"http://127.0.0.{number}:{CLOSED_PORT}" for number in (1, 2, 3)) == machines
    leader = api.get("/v2/stats/self").json()["leaderInfo"]["leader"]
    assert leader == "ns1"
    assert api.get("/v2/members/leader").json()["id"] == leader
    api.cluster.replica = replace(api.cluster.replica, leader=None)
    assert error(api.get("/v2/members/leader")) == (503, 301)


def test_watch_of_a_zone_that_was_deleted_long_ago(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    api = Api(cluster, dev=True)
    monkeypatch.setattr("node.compat.etcd.reads.WATCH_S", 0)
    monkeypatch.setattr("node.state.draft.EVENTS_MAX", 10)
    api.cluster.do(BatchCommand((*map(DeleteService, api.cluster.state.services), DeleteZone(ZONE))))
    index = api.cluster.state.index
    for number in range(12):
        set_(api, "/net/other/foo/A", f"192.0.2.{number}")

    assert error(api.get(f"{KEYS}/?wait=true&recursive=true&waitIndex={index}")) == (400, 401)
    assert api.get(f"{FOO}?wait=true").status_code == 200
    assert error(api.get(f"{FOO}?wait=true&waitIndex={index}")) == (400, 401)
