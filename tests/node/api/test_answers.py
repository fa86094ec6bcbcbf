"""Every answer of ``/v1`` is as the description says: no key is missing, and none is there that it does not name."""

import hashlib
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
import requests

from node.api.http.routes import ROUTES
from node.api.v1.classes import RRSET_PATH
from node.api_types.secondaries import SecondaryLag
from node.cluster.cluster_tables import TsigKey
from node.cluster.parent_ds import ParentDs
from node.health.flap_damping import FlapLimit
from node.imports.zone_backup import ZoneBackup
from node.notify.settings import ReceiverStatus
from node.probe.history import Cell
from node.push.comparison import Comparison
from node.push.delivery import PushReplacement
from node.state.all_kinds import KINDS
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.join_tokens import JOIN_TOKEN
from node.state.apply.tokens import TOKEN
from node.state.changes.plan import DesiredState, encode
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import ChangeZone, PutService
from node.state.model.command_types import (
    ApiToken,
    EndpointKey,
    JoinToken,
    LeaseRequest,
    PutRRset,
    PutUser,
    ReportPush,
    SetMaintenance,
    SetOverrides,
)
from node.state.model.zone_settings import apex_rrsets
from node.state.state import ReceiverProgress
from node.stats.samples import Sample
from node.stats.store import Store
from node.zone.catalog import Catalog
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import A
from raft.proposal import Committed
from raft.status import CertificateStatus
from tests.node.api.described import Description
from tests.support.api.classes import map_body
from tests.support.api.fake_cluster import SEED, SETTINGS, WWW, ZONE, Api, FakeCluster, service
from tests.support.api.paths import filled
from tests.support.kind_examples import EXAMPLES
from tests.support.process import Process
from tests.support.state.classes import put_map
from tests.support.state.records import record
from tests.support.wait import wait_until

NOW_MS = 1_700_000_000_000
# test_dnssec.py compares the answers on signed zones.
NEED_CA = ("/v1/join", "/v1/join/cancel", "/v1/nodes/{name}/renew-certificate")
"""These need an online CA: see test_join.py, and the live tests of the online CA."""
NO_JSON = ("/v1/zones/{zone}/file", "/v1/backup")


@pytest.fixture(name="full", scope="module")
def _full(tmp_path_factory: pytest.TempPathFactory) -> Api:
    """Return the API of a cluster with an example of everything it can show, however rare."""
    cluster = FakeCluster()
    cluster.do(SEED)
    leased = record("leased")
    wishes = (
        LeaseRequest(LeaseKey(ZONE, leased.name, A), 90),
        LeaseRequest(LeaseKey(ZONE, leased.name, A, leased.rdatas[0]), 60),
    )
    steady = service("192.0.2.20", fqdn=from_text("steady.example.org"), flap_limit=FlapLimit())
    for command in (
        ChangeZone(ZONE, (PutRRset(leased), PutRRset(record("a"))), leases=wishes),
        PutService(steady),
        put_map("regions", eu="198.51.100.0/24"),
        CLASS.put(ClientClass("office", ("192.0.2.0/24",))),
        ChangeClassRRset((ZONE, record("a").name, A, "office"), (PutRRset(record("a")),)),
        SetOverrides((EndpointKey(WWW, "192.0.2.10"),), "drain", NOW_MS + 60_000),
        SetMaintenance(steady.fqdn, True),
        ReportPush("knot", "ns1", 1, ok=False, detail="timed out"),
        TOKEN.put(ApiToken("admin", b"\x01" * 32, ("admin",))),
        CATALOG.put(Catalog(from_text("catalog.invalid"), ("*",))),
        KINDS["oidc"].put(EXAMPLES["oidc"].spec),
        KINDS["schedule"].put(EXAMPLES["schedule"].spec),
        PutUser("alice", ("read",)),
        JOIN_TOKEN.put(JoinToken("a1b2c3", b"\x03" * 32, NOW_MS + 60_000)),
    ):
        cluster.do(command)
    cluster.vote("192.0.2.11", False)
    cluster.replica = replace(
        cluster.replica,
        certificate=CertificateStatus(0, NOW_MS / 1000, ""),
        refusals=(("ns2", "was removed"),),
    )
    stats_directory = tmp_path_factory.mktemp("stats")
    _store_one_query(stats_directory)
    api = Api(
        cluster,
        dns__stats_directory=stats_directory,
        tables__tsig_keys=[TsigKey("push", "hmac-sha256", ("**.example.org A",), transfer=True)],
        notifier__status=lambda: [
            ReceiverStatus(
                "ops", "webhook", "https://chat.test", ReceiverProgress(3, 1, failures=2, detail="HTTP 503")
            ),
            ReceiverStatus("new", "mail", "a@example.org", None),
        ],
        prober__history__cells=lambda *_: [Cell(5, 4, 2, 7), None],
        dns__monitor__survey=_survey,
        pusher__diff=_push_diff,
        cluster__change_nodes=_changed,
        prober__record_heartbeat=lambda *_: True,
        notifier__test=_tested,
    )
    api.context.replication_history.record(cluster.replica, NOW_MS)
    api.client_address = "unix:root"
    return api


def _store_one_query(directory: Path) -> None:
    now_s = NOW_MS // 1000
    store = Store(directory)
    store.add_samples(
        [Sample(now_s, "a.example.org", A, "NOERROR", "example.org", "", "192.0.2.0/24", "udp", 1)]
    )
    store.add_counts({("example.org", "NOERROR"): 1})
    store.flush(now_s)
    store.close()


async def _changed(*_: object, **__: object) -> Committed:
    return Committed(77, None)


async def _survey(zones: list[bytes]) -> dict[bytes, list[SecondaryLag]]:
    return {zone: [SecondaryLag("example.org", "192.0.2.53:53", "behind", 1, 2, 5)] for zone in zones}


async def _tested(_name: str, _text: str) -> str:
    return "HTTP 204"


async def _push_diff(_target: str) -> Comparison:
    rrset = record("a")
    changes = [
        (ZONE, PushReplacement(rrset.name, A, None, rrset)),
        (ZONE, PushReplacement(rrset.name, A, rrset, None)),
    ]
    return Comparison(changes, [(ZONE, rrset)])


@pytest.fixture(name="described", scope="module")
def _described(full: Api) -> Description:
    return Description(full.get("/openapi.json").json())


def test_reads_match_openapi(full: Api, described: Description) -> None:
    """What a cluster with some of everything shows is described to the last key."""
    paths = [path for path in described.gets() if path not in (*NO_JSON, *NEED_CA) and "dnssec" not in path]
    for path in paths:
        answer = full.get(filled(path))
        assert answer.status_code == 200, (path, answer.text)
        assert described.faults("get", path, answer.json()) == [], path
        items = answer.json().get("items", [1])
        assert items, f"{path} shows nothing"
    local = full.get("/v1/status?scope=local").json()
    assert described.faults("get", "/v1/nodes/{name}", local) == []
    paged = full.get("/v1/events?after=0&limit=1").json()
    assert described.faults("get", "/v1/events", paged) == []


ENDPOINT = "/v1/services/{fqdn}/endpoints/{address}"
WRITES: tuple[tuple[str, str, Mapping[str, Any]], ...] = (
    ("PUT", "/v1/zones/{zone}/rrsets/{name}/{type}", {"json": {"rdatas": ["192.0.2.9"]}}),
    ("PATCH", "/v1/zones/{zone}/rrsets/{name}/{type}", {"json": {"add": ["192.0.2.8"]}}),
    ("DELETE", "/v1/zones/{zone}/rrsets/{name}/{type}", {}),
    ("PUT", "/v1/zones/{zone}", {"json": {"nameservers": ["ns1.example.org"], "negative_ttl": 9}}),
    ("PUT", "/v1/classes/{name}", {"json": {"sites": ["fra"]}}),
    ("PUT", RRSET_PATH, {"json": {"rdatas": ["192.0.2.9"]}}),
    ("PATCH", RRSET_PATH, {"json": {"add": ["192.0.2.8"]}}),
    ("DELETE", RRSET_PATH, {}),
    ("DELETE", "/v1/classes/{name}", {}),
    ("PUT", "/v1/class-maps/{map}", {"json": map_body()}),
    ("DELETE", "/v1/class-maps/{map}", {}),
    ("PUT", ENDPOINT, {"json": {"name": "first"}}),
    ("PUT", f"{ENDPOINT}/drain", {}),
    ("DELETE", f"{ENDPOINT}/drain", {}),
    ("PUT", f"{ENDPOINT}/force", {"json": {"verdict": "down"}, "params": {"allow_empty": "true"}}),
    ("DELETE", f"{ENDPOINT}/force", {}),
    (
        "POST",
        "/v1/overrides",
        {
            "json": {"action": "drain", "endpoints": ["www.example.org/192.0.2.10"]},
            "params": {"allow_empty": "true"},
        },
    ),
    ("PUT", "/v1/services/{fqdn}/failover", {"json": {"to": "192.0.2.10"}, "params": {"allow_empty": "true"}}),
    ("DELETE", "/v1/services/{fqdn}/failover", {}),
    ("DELETE", "/v1/services/{fqdn}/failover", {}),
    ("PUT", "/v1/services/{fqdn}/maintenance", {}),
    ("DELETE", "/v1/services/{fqdn}/maintenance", {}),
    ("DELETE", "/v1/schedule/{id}", {}),
    (
        "POST",
        "/v1/rrsets",
        {"json": {"zones": ["example.org"], "action": "add", "name": "t", "type": "TXT", "rdatas": ["x"]}},
    ),
    ("PATCH", "/v1/zones", {"json": {"zones": ["example.org"], "negative_ttl": 10}}),
    (
        "POST",
        "/v1/endpoints",
        {"json": {"endpoints": ["www.*/192.0.2.10"], "action": "set", "settings": {"name": "one"}}},
    ),
    ("POST", "/v1/failovers", {"json": {"services": ["www.*"], "action": "end"}}),
    ("POST", "/v1/maintenances", {"json": {"services": ["www.*"], "action": "end"}}),
    ("POST", "/v1/services/{fqdn}/refresh", {}),
    ("POST", "/v1/services/{fqdn}/test", {}),
    ("POST", "/v1/services/{fqdn}/compare", {"json": {"healthcheck": "none", "endpoints": ["192.0.2.10"]}}),
    ("POST", "/v1/push/{name}/pause", {}),
    ("POST", "/v1/push/{name}/resume", {}),
    ("PUT", "/v1/zones/{zone}/file?dry_run=true", {"content": "b 60 IN A 192.0.2.1\n"}),
    ("PUT", "/v1/zones/{zone}/file", {"content": "b 60 IN A 192.0.2.1\n"}),
    ("PUT", "/v1/zone-files?accept_loss=true", {"content": '{"zone": "b.example.org", "file": "@ NS ns1"}'}),
    ("POST", "/v1/plan", {"content": encode(DesiredState(SEED.zones, SEED.services, ()))}),
    ("POST", "/v1/apply", {"content": encode(DesiredState(SEED.zones, SEED.services, ()))}),
    ("POST", "/v1/apply", {"content": encode(DesiredState(SEED.zones, SEED.services, ()))}),
    ("POST", "/v1/records/plan", {"json": {"data": "192.0.2.1", "new_ttl": 30}}),
    ("POST", "/v1/records/apply", {"json": {"data": "192.0.2.1", "new_ttl": 30}}),
    ("POST", "/v1/records/apply", {"json": {"data": "192.0.2.1", "new_ttl": 30}}),
    ("PUT", "/v1/quotas/zones/{zone}", {"json": {"records": 1000}}),
    ("PUT", "/v1/quotas/clients/{client}", {"json": {"writes_per_s": 1000}}),
    ("PUT", "/v1/log", {"json": {"level": "info"}}),
    ("POST", "/v1/acme/present", {"json": {"fqdn": "_acme-challenge.example.org.", "value": "x"}}),
    ("POST", "/v1/acme/cleanup", {"json": {"fqdn": "_acme-challenge.example.org.", "value": "x"}}),
    ("PUT", "/v1/services/{fqdn}", {"json": {"healthcheck": "push://60s", "endpoints": ["192.0.2.10"]}}),
    ("POST", f"{ENDPOINT}/heartbeat", {}),
    ("PUT", "/v1/nodes/{name}", {"json": {"raft": "192.0.2.4:7300"}}),
    ("PATCH", "/v1/nodes/{name}", {"json": {"site": "ams"}}),
    ("POST", "/v1/nodes/{name}/replace", {}),
    ("POST", "/v1/nodes/{name}/transfer-leader", {}),
    ("DELETE", "/v1/nodes/{name}", {}),
    ("POST", "/v1/upgrade/finish", {}),
    ("POST", "/v1/push/{name}/refresh", {}),
    ("POST", "/v1/notify/{name}/test", {}),
    (
        "POST",
        "/v1/batch",
        {
            "json": {
                "operations": [{"method": "DELETE", "path": "/v1/zones/example.org/rrsets/b.example.org/A"}]
            }
        },
    ),
    ("PUT", "/v1/tokens/{name}", {"json": {"sha256": "ab" * 32, "scopes": ["admin"]}}),
    ("PATCH", "/v1/tokens/{name}", {"json": {"expires_in_s": 600}}),
    ("PUT", "/v1/join-tokens/{name}", {"json": {"sha256": "cd" * 32}}),
    ("DELETE", "/v1/join-tokens/{name}", {}),
    ("PUT", "/v1/users/{name}", {"json": {"scopes": ["write"]}}),
    ("DELETE", "/v1/users/{name}/sessions", {}),
    ("DELETE", "/v1/users/{name}", {}),
    ("DELETE", ENDPOINT, {"params": {"allow_empty": "true"}}),
    ("DELETE", "/v1/services/{fqdn}", {}),
    ("DELETE", "/v1/tokens/{name}", {}),
    ("PUT", "/v1/notify/{name}", {"json": {"type": "webhook", "url": "https://chat.test"}}),
    ("PATCH", "/v1/notify/{name}", {"json": {"severity": "critical"}}),
    ("DELETE", "/v1/notify/{name}", {}),
    ("PUT", "/v1/settings", {"json": {"also_notify": ["192.0.2.53"]}}),
    (
        "PUT",
        "/v1/oidc",
        {
            "json": {
                "issuer": "https://id.test",
                "client_id": "a",
                "client_secret": "b",
                "roles": [{"value": "*", "scopes": "read"}],
            }
        },
    ),
    ("DELETE", "/v1/oidc", {}),
    ("PUT", "/v1/catalogs/{name}", {"json": {"zones": ["*"]}}),
    ("DELETE", "/v1/catalogs/{name}?force=true", {}),
    ("PUT", "/v1/tsig/{name}", {"json": {"secret": "c2VjcmV0"}}),
    ("PATCH", "/v1/tsig/{name}", {"json": {"transfer": True}}),
    ("POST", "/v1/tsig/{name}/test", {}),
    ("DELETE", "/v1/tsig/{name}", {}),
    ("POST", "/v1/audit/{index}/undo", {"json": {}}),
    ("PUT", "/v1/push/{name}", {"json": {"type": "rfc2136", "server": "192.0.2.53", "zones": ["example.org"]}}),
    ("DELETE", "/v1/push/{name}", {}),
    ("PUT", "/v1/zones/{zone}/source", {"json": {"primary": ["127.0.0.1:1"]}, "params": {"replace": "true"}}),
    ("POST", "/v1/zones/{zone}/refresh", {}),
    ("POST", "/v1/zones/{zone}/promote", {}),
    ("DELETE", "/v1/zones/{zone}", {}),
    (
        "PUT",
        "/v1/zones/{zone}/backup",
        {"content": msgspec.msgpack.encode(ZoneBackup(ZONE, 0, tuple(apex_rrsets(ZONE, SETTINGS))))},
    ),
)


def test_writes_match_openapi(full: Api, described: Description, monkeypatch: pytest.MonkeyPatch) -> None:
    """Answers to writes, too, every one of them, one after the other, on what the ones before left."""
    tested = AsyncMock(return_value=[{"server": "ns:53", "ok": True, "detail": ""}])
    monkeypatch.setattr("node.api.v1.tsig.check_tsig_key", tested)
    monkeypatch.setattr("node.api.v1.zone_restore.find_parent_ds", AsyncMock(return_value=ParentDs()))
    known = {(method, path.partition("?")[0]) for method, path, _ in WRITES}
    written = {(each.method, each.pattern) for each in ROUTES if each.documented and each.method != "GET"}
    written -= {("POST", path) for path in NEED_CA}
    is_tested_here = {
        (method, path) for method, path in written if path.startswith("/v1/") and "dnssec" not in path
    }
    assert is_tested_here == known
    for method, path, options in WRITES:
        if path == "/v1/zones/{zone}/source":  # it can have no services and leases
            full.call("DELETE", "/v1/services/steady.example.org")
            full.call("DELETE", "/v1/zones/example.org/rrsets/leased.example.org/A")
        answer = full.call(method, filled(path), **options)
        assert answer.status_code == 200, (method, path, answer.text)
        pattern = path.partition("?")[0]
        assert described.faults(method.lower(), pattern, answer.json()) == [], (method, path)


MORE = """
[dns]
listen = ["127.0.0.1:{port}"]

[[services]]
fqdn = "www.example.org"
endpoints = ["127.0.0.2"]
healthcheck = "tcp://{}:1"

[[catalogs]]
name = "catalog.invalid"

[[push]]
name = "knot"
type = "rfc2136"
server = "127.0.0.1:1"
zones = ["example.org"]

[oidc]
issuer = "https://127.0.0.1:1"
client_id = "qdns"
roles = [{ value = "ops", scopes = ["read"] }]

[[tsig]]
name = "push"
secret = "file:tsig-secret"
transfer = true

[[notify]]
name = "ops"
type = "webhook"
url = "http://127.0.0.1:1/"
"""


@pytest.mark.live
def test_running_node_matches_openapi(tmp_path: Path) -> None:
    """What a real node shows, asked for every path that can be read, is described to the last key."""
    (tmp_path / "tsig-secret").touch(0o600)
    (tmp_path / "tsig-secret").write_text("A" * 44)
    with Process(tmp_path, MORE) as node:
        url = f"http://127.0.0.1:{node.api}"
        wait_until(lambda: requests.get(f"{url}/readyz", timeout=30).ok, "the node is ready")
        wait_until(lambda: requests.get(f"{url}/v1/zones/example.org", timeout=30).ok, "it is seeded")
        record = {"rdatas": ["192.0.2.1"]}
        written = requests.put(f"{url}/v1/zones/example.org/rrsets/a.example.org/A", json=record, timeout=10)
        assert written.ok
        assert requests.put(f"{url}/v1/classes/office", json={}, timeout=10).ok
        assert requests.put(url + filled(RRSET_PATH), json=record, timeout=10).ok
        admin = {"sha256": hashlib.sha256(b"secret").hexdigest(), "scopes": ["admin"]}
        assert requests.put(f"{url}/v1/tokens/admin", json=admin, timeout=10).ok
        session = requests.Session()
        session.headers["Authorization"] = "Bearer secret"
        assert session.put(f"{url}/v1/users/alice", json={"scopes": ["read"]}, timeout=10).ok
        described = Description(session.get(f"{url}/openapi.json", timeout=10).json())
        first = session.get(f"{url}/v1/events", timeout=10).json()["items"][0]["index"]
        for path in described.gets():
            where = url + filled(path).replace("192.0.2.10", "127.0.0.2").replace(
                "/events/1", f"/events/{first}"
            )
            where = where.replace("/audit/1", f"/audit/{written.json()['index']}")
            answer = session.get(where, timeout=10)
            if path == "/v1/push/{name}/diff":  # nothing listens there
                assert answer.status_code == 502
                assert answer.json()["code"] == "unreachable"
                continue
            if path.startswith("/v1/zones/{zone}/dnssec"):  # a single node has no cluster secret to sign with
                assert answer.status_code == 404
                continue
            if path in ("/v1/join", "/v1/join-tokens/{name}"):  # this node has no online CA, and so no tokens
                assert answer.status_code == (409 if path == "/v1/join" else 404)
                continue
            assert answer.status_code == 200, (path, answer.text[:500])
            if path not in NO_JSON:
                assert described.faults("get", path, answer.json()) == [], path
        local = session.get(f"{url}/v1/status?scope=local", timeout=10).json()
        assert described.faults("get", "/v1/nodes/{name}", local) == []
