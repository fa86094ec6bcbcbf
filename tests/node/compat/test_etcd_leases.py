"""etcd's TTLs on keys and directories, which users of HelixDNS rely on. They are implemented as leases.

Errors are pairs of an HTTP status and etcd's error code, such as 100 for "key not found".
"""

from dataclasses import dataclass, field
from typing import Any

import httpx
import pytest

from node.cluster.lease_ttl import LeaseAwareZones
from node.state.model.command import ExpireLeases, LeasePeriod
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.etcd import FOO, KEYS, error, set_
from tests.support.api.fake_cluster import NOW_MS, SEED, ZONE, Api, FakeCluster

HOST = f"{KEYS}/org/example/foo"


@dataclass
class Timed:
    """A cluster whose leader ends leases when time passes, and its API."""

    cluster: FakeCluster = field(default_factory=FakeCluster)
    now_s: float = 1_000.0

    def __post_init__(self) -> None:
        self.zones = LeaseAwareZones(self.cluster, lambda: self.now_s)
        self.cluster.listeners.append(self.zones.state_changed)
        self.cluster.do(SEED)
        self.api = Api(self.cluster, leases__left_s=self.zones.left_s)

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds
        self.cluster.now_ms += int(seconds * 1000)
        due = [key for key in self.cluster.state.leases if self.zones.left_s(key) == 0]
        grants = tuple(LeasePeriod(key, self.cluster.state.leases[key].index) for key in due)
        if grants:
            self.cluster.do(ExpireLeases(grants))

    def put(self, path: str, **fields: str) -> httpx.Response:
        return self.api.put(path, data=fields)

    def node(self, path: str) -> dict[str, Any]:
        found: dict[str, Any] = self.api.get(path).json()["node"]
        return found


@pytest.fixture(name="timed")
def _timed() -> Timed:
    return Timed()


def test_key_with_a_ttl(timed: Timed) -> None:
    """A key has a ttl and an absolute expiration; when that is over it is not found (100)."""
    written = set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    assert written.status_code == 201
    assert written.json()["node"]["ttl"] == 5
    assert written.json()["node"]["expiration"] == "2023-11-14T22:13:25.000000000Z"
    assert NOW_MS == 1_700_000_000_000  # 22:13:20, five seconds before that expiration
    timed.pass_time(1.5)
    assert timed.node(FOO)["ttl"] == 4
    # The TTL in DNS is at most half of the lease, rounded down.
    assert timed.cluster.state.zones[ZONE].nodes[from_text("foo.example.org")].rrsets[0].ttl == 2
    timed.pass_time(3.5)
    assert error(timed.api.get(FOO)) == (404, 100)


@pytest.mark.parametrize(
    "ttl", ["0", "-1", "soon", "NaN", "1.5", "99999999999999999999", "000000000001" + "0" * 20]
)
def test_ttl_is_a_number_of_seconds(timed: Timed, ttl: str) -> None:
    """No ttl of 0, below 0 or that is not a number (202)."""
    assert error(set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl=ttl)) == (400, 202)
    assert error(timed.api.get(FOO)) == (404, 100)


@pytest.mark.parametrize("fields", [{"ttl": "", "prevExist": "true"}, {}])
def test_remove_ttl(timed: Timed, fields: dict[str, str]) -> None:
    """An empty ttl, or a plain write without one, lets the key stay."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    updated = set_(timed.api, "/org/example/foo/A", "192.0.2.1", **fields)
    assert updated.status_code == 200
    assert "ttl" not in updated.json()["node"]
    timed.pass_time(60)
    assert timed.node(FOO)["value"] == "192.0.2.1"
    rrset = timed.cluster.state.zones[ZONE].get(from_text("foo.example.org"), A)
    assert rrset is not None
    assert rrset.ttl == 5  # the default TTL of HelixDNS, unrelated to the former lease


def test_refresh(timed: Timed) -> None:
    """A refresh renews without a change of value, serial or watchers; what is gone cannot be refreshed."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    zone = timed.cluster.state.zones[ZONE]
    for _ in range(5):
        timed.pass_time(4)
        refreshed = timed.put(FOO, ttl="5", refresh="true", prevExist="true")
        assert refreshed.status_code == 200
        assert refreshed.json()["action"] == "update"
        assert refreshed.json()["node"]["ttl"] == 5
        assert "192.0.2.1" == refreshed.json()["node"]["value"] == refreshed.json()["prevNode"]["value"]
    assert zone is timed.cluster.state.zones[ZONE]
    timed.pass_time(5)
    assert error(timed.put(FOO, ttl="5", refresh="true", prevExist="true")) == (404, 100)
    assert error(timed.api.get(FOO)) == (404, 100)


def test_refresh_needs_a_ttl_and_no_value(timed: Timed) -> None:
    """Value and refresh at once is an error (211), so is a refresh without a ttl (212)."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    assert error(timed.put(FOO, ttl="5", refresh="true", value="192.0.2.2")) == (400, 211)
    assert error(timed.put(FOO, refresh="true")) == (400, 212)


def test_refresh_under_a_condition(timed: Timed) -> None:
    """A refresh can be bound to the value and the index."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    assert error(timed.put(FOO, ttl="9", refresh="true", prevValue="192.0.2.9")) == (412, 101)
    assert timed.put(FOO, ttl="9", refresh="true", prevValue="192.0.2.1").json()["node"]["ttl"] == 9
    index = str(timed.node(FOO)["modifiedIndex"])
    assert timed.put(FOO, ttl="7", refresh="true", prevIndex=index).json()["node"]["ttl"] == 7
    assert error(timed.put(FOO, ttl="9", refresh="true", prevIndex="1")) == (412, 101)


def test_refresh_adds_ttl(timed: Timed) -> None:
    """A refresh can add a ttl to a permanent key."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1")
    assert timed.put(FOO, ttl="5", refresh="true").json()["node"]["ttl"] == 5
    timed.pass_time(6)
    assert error(timed.api.get(FOO)) == (404, 100)


def test_directory_with_a_ttl(timed: Timed) -> None:
    """A directory expires with all its keys, even those that have a longer ttl or were added later."""
    made = timed.put(HOST, ttl="30", dir="true")
    assert made.status_code == 201
    assert made.json()["action"] == "set"
    assert made.json()["node"]["dir"] is True
    assert made.json()["node"]["ttl"] == 30
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="300")
    set_(timed.api, "/org/example/foo/bar/TXT", "x")
    timed.pass_time(10)
    refreshed = timed.put(HOST, ttl="30", dir="true", refresh="true", prevExist="true")
    assert refreshed.status_code == 200
    assert refreshed.json()["action"] == "update"
    timed.pass_time(25)
    assert timed.node(HOST)["ttl"] == 5
    assert timed.node(FOO)["ttl"] == 265
    timed.pass_time(5)
    assert error(timed.api.get(HOST)) == (404, 100)
    assert error(timed.put(HOST, ttl="30", dir="true", prevExist="true")) == (404, 100)
    assert len(timed.cluster.state.leases) == 0


def test_refresh_directory(timed: Timed) -> None:
    """Renewing a directory does not renew its keys, and the directory outlives a key that expires."""
    timed.put(HOST, ttl="30", dir="true")
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="10")
    timed.pass_time(9)
    timed.put(HOST, ttl="30", dir="true", prevExist="true")
    timed.pass_time(1)
    assert error(timed.api.get(FOO)) == (404, 100)
    directory = timed.node(HOST)
    assert directory["key"] == "/helix/org/example/foo"
    assert directory["dir"] is True
    assert directory["nodes"] == []
    assert directory["ttl"] == 29


def test_create_directories(timed: Timed) -> None:
    """Creating a directory that exists fails with "not a file" (102).

    Empty directories are listed. Deleting a directory needs dir=true or recursive=true.
    """
    assert timed.put(HOST, dir="true").status_code == 201
    assert error(timed.put(HOST, dir="true")) == (403, 102)
    assert error(timed.put(HOST, dir="true", ttl="30")) == (403, 102)
    assert error(timed.put(HOST, dir="true", prevExist="false")) == (403, 102)
    assert error(timed.put(HOST, dir="true", prevValue="x")) == (403, 102)
    assert error(timed.put(KEYS, dir="true")) == (403, 107)
    assert "/helix/org/example/foo" in [each["key"] for each in timed.node(f"{KEYS}/org/example")["nodes"]]
    assert timed.put(f"{KEYS}/org/example/a/b/c", dir="true").is_success
    assert [each["key"] for each in timed.node(f"{KEYS}/org/example/a/b")["nodes"]] == [
        "/helix/org/example/a/b/c"
    ]
    assert error(timed.api.call("DELETE", HOST)) == (403, 102)
    assert timed.api.call("DELETE", f"{HOST}?dir=true").status_code == 200
    assert error(timed.api.get(HOST)) == (404, 100)
    assert timed.api.call("DELETE", f"{KEYS}/org/example/a?recursive=true").status_code == 200
    assert len(timed.cluster.state.leases) == 0


def test_change_ttl_of_directory(timed: Timed) -> None:
    """A directory that was created implicitly, by a key in it, can get a ttl and lose it again."""
    set_(timed.api, "/org/example/foo/A", "192.0.2.1")
    assert timed.put(HOST, dir="true", prevExist="true", ttl="30").status_code == 200
    assert timed.node(HOST)["ttl"] == 30
    freed = timed.put(HOST, dir="true", prevExist="true", ttl="")
    assert "ttl" not in freed.json()["node"]
    timed.pass_time(60)
    assert timed.node(FOO)["value"] == "192.0.2.1"


def test_ttl_of_single_records(timed: Timed) -> None:
    """Records of one RRset are leased, renewed and expire one by one; POST takes a ttl, too."""
    set_(timed.api, "/org/example/foo/A/1", "192.0.2.1", ttl="10")
    set_(timed.api, "/org/example/foo/A/2", "192.0.2.2", ttl="20")
    posted = timed.api.call("POST", FOO, data={"value": "192.0.2.3", "ttl": "30"})
    assert posted.json()["node"]["ttl"] == 30
    timed.pass_time(5)
    assert [each["ttl"] for each in timed.node(FOO)["nodes"]] == [5, 15, 25]
    refreshed = timed.put(f"{FOO}/1", ttl="20", refresh="true", prevExist="true")
    assert refreshed.json()["action"] == "update"
    assert refreshed.json()["node"]["value"] == "192.0.2.1"
    assert refreshed.json()["node"]["ttl"] == 20
    timed.pass_time(15)
    assert [each["value"] for each in timed.node(FOO)["nodes"]] == ["192.0.2.1", "192.0.2.3"]
    assert error(timed.put(f"{FOO}/2", ttl="20", refresh="true", prevExist="true")) == (404, 100)
    set_(timed.api, "/org/example/foo/A/1", "192.0.2.1", ttl="")
    timed.pass_time(60)
    assert [each["value"] for each in timed.node(FOO)["nodes"]] == ["192.0.2.1"]


def test_ttl_of_rrset(timed: Timed) -> None:
    """The directory of an RRset's records can be leased as a whole."""
    rrset = f"{KEYS}/org/example/foo/A"
    assert error(timed.put(rrset, dir="true", ttl="10")) == (400, 209)
    set_(timed.api, "/org/example/foo/A/1", "192.0.2.1")
    assert error(timed.put(rrset, dir="true", ttl="10")) == (403, 102)
    assert timed.put(rrset, dir="true", ttl="10", prevExist="true").json()["node"]["ttl"] == 10
    timed.pass_time(10)
    assert error(timed.api.get(rrset)) == (404, 100)


def test_watch_expiry(timed: Timed) -> None:
    """A watch reports the action "expire".

    For a key, the event has the previous value. For a directory, it names the directory, not the keys in it.
    """
    set_(timed.api, "/org/example/foo/A", "192.0.2.1", ttl="5")
    timed.pass_time(5)
    index = timed.cluster.state.index
    told = timed.api.get(f"{FOO}?wait=true&waitIndex={index}").json()
    assert told["action"] == "expire"
    assert told["node"]["key"] == "/helix/org/example/foo/A"
    assert told["prevNode"]["value"] == "192.0.2.1"
    timed.put(HOST, ttl="5", dir="true")
    set_(timed.api, "/org/example/foo/A", "192.0.2.1")
    timed.pass_time(5)
    index = timed.cluster.state.index
    for path in (FOO, HOST, f"{KEYS}/org"):
        told = timed.api.get(f"{path}?wait=true&recursive=true&waitIndex={index}").json()
        assert told["action"] == "expire"
        assert told["node"]["key"] == "/helix/org/example/foo"
        assert told["node"]["dir"] is True


def test_watch_expiry_of_record(timed: Timed) -> None:
    """The end of one of several records is told with its key."""
    set_(timed.api, "/org/example/foo/A/1", "192.0.2.1")
    set_(timed.api, "/org/example/foo/A/2", "192.0.2.2", ttl="5")
    timed.pass_time(5)
    told = timed.api.get(f"{FOO}?wait=true&waitIndex={timed.cluster.state.index}").json()
    assert told["action"] == "expire"
    assert told["node"]["key"] == "/helix/org/example/foo/A/2"


def test_lease_and_service(timed: Timed) -> None:
    """A service's records and the directory they are in cannot be leased."""
    www = f"{KEYS}/org/example/www"
    assert error(timed.put(www, dir="true", prevExist="true", ttl="30")) == (403, 106)
    assert error(timed.put(f"{www}/A", refresh="true", ttl="30")) == (403, 106)


def test_self_registration(timed: Timed) -> None:
    """A container that registers itself and is gone leaves nothing behind."""
    timed.put(f"{KEYS}/org/example/web1", dir="true", ttl="30")
    set_(timed.api, "/org/example/web1/A", "192.0.2.1")
    set_(timed.api, "/org/example/_tcp/_http/SRV", "0 0 80 web1.example.org.", ttl="30")
    timed.pass_time(31)
    assert error(timed.api.get(f"{KEYS}/org/example/web1")) == (404, 100)
    assert error(timed.api.get(f"{KEYS}/org/example/_tcp")) == (404, 100)


def test_v1_shows_leases(timed: Timed) -> None:
    """/v1 takes ``lease_s`` and shows what is left, of an RRset and of single records."""
    path = "/v1/zones/example.org/rrsets/foo.example.org/A"
    assert timed.api.put(path, json={"rdatas": ["192.0.2.1"], "ttl": 60, "lease_s": 90}).is_success
    timed.pass_time(10)
    row = timed.api.get(path).json()
    assert row["lease_s"] == 90
    assert row["lease_left_s"] == 80.0
    assert row["ttl"] == 45
    assert row["record_leases"] == []
    assert timed.api.call("PATCH", path, json={"add": ["192.0.2.2"], "lease_s": 20}).is_success
    row = timed.api.get(path).json()
    assert row["record_leases"] == [{"rdata": "192.0.2.2", "lease_s": 20, "lease_left_s": 20.0}]
    timed.pass_time(20)
    assert timed.api.get(path).json()["rdatas"] == ["192.0.2.1"]
    timed.pass_time(60)
    assert timed.api.get(path).status_code == 404
    assert 400 <= timed.api.put(path, json={"rdatas": ["192.0.2.1"], "lease_s": 0}).status_code < 500
