"""``wait=all`` and ``/v1/confirmation``: who is waited for, and what is said of the others."""

import asyncio
import contextlib
import hashlib
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import msgspec
import pytest
from immutables import Map

from node.api.waiting import all_servers, nodes
from node.cluster.delegation_checks import DelegationChecks
from node.cluster.peers import PeerAnswer, Peers
from node.dns.server import secondary_monitor
from node.dns.server.notify import NotifySettings
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.dns.sockets import read_address
from node.dns.tsig import SharedKey
from node.monitoring.context import Token
from node.state.apply.push_targets import TARGET
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import (
    ApplySchedule,
    ControlPush,
    RecordFailure,
    ReportPush,
    Target,
)
from node.state.node_tags import NodeTags
from node.state.state import Accepted
from node.util.egress import EgressPolicy
from node.zone.name import format_name, from_text
from node.zone.rrset import A
from raft.membership import RaftMember
from tests.support.api.fake_cluster import SEED, SETTINGS, WWW, ZONE, Api, FakeCluster, Peer, service

PATH = "/v1/zones/example.org/rrsets/a.example.org/A"
DRAIN = "/v1/services/www.example.org/endpoints/192.0.2.10/drain"
BODY = {"rdatas": ["192.0.2.1"], "ttl": 60}
OTHER = from_text("example.net")
TOKENS = (Token("tenant", hashlib.sha256(b"own").hexdigest(), ("write zone=example.org",)),)
TENANT = {"Authorization": "Bearer own"}
Answers = dict[str, list[PeerAnswer]]


class SerialServer:
    """Answers SOA queries over UDP with the serials that it last copied from the cluster."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))
        self.socket.settimeout(0.02)
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"
        self.is_silent = False
        self.is_truncating = False
        self.after_response: Callable[[], object] = lambda: None
        self.transfer()
        self._is_running = True
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def transfer(self) -> None:
        self.serials = {format_name(name): zone.serial for name, zone in self._cluster.state.zones.items()}

    def close(self) -> None:
        self._is_running = False
        self._thread.join()
        self.socket.close()

    def _serve(self) -> None:
        while self._is_running:
            with contextlib.suppress(TimeoutError):
                packet, client = self.socket.recvfrom(512)
                response = dns.message.make_response(dns.message.from_wire(packet, question_only=True))
                name = response.question[0].name
                serial = self.serials.get(name.to_text(omit_final_dot=True))
                if b"hmac-sha256" in packet:  # it knows no keys
                    response.set_rcode(dns.rcode.NOTAUTH)
                elif self.is_truncating:
                    response.flags |= dns.flags.TC
                elif serial is None:
                    response.set_rcode(dns.rcode.REFUSED)
                else:
                    response.flags |= dns.flags.AA
                    response.answer.append(dns.rrset.from_text(name, 5, "IN", "SOA", f". . {serial} 1 1 1 1"))
                if not self.is_silent:
                    self.socket.sendto(response.to_wire(), client)
                self.after_response()


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    """Two zones and a service, without a push target."""
    cluster = FakeCluster()
    for command in (SEED, TARGET.delete("knot"), PutZone(OTHER, SETTINGS)):
        assert isinstance(cluster.do(command), Accepted)
    return cluster


@pytest.fixture
def server(cluster: FakeCluster) -> Iterator[SerialServer]:
    with contextlib.closing(SerialServer(cluster)) as serial_server:
        yield serial_server


@pytest.fixture(autouse=True)
def answers(monkeypatch: pytest.MonkeyPatch) -> Answers:
    """Script the responses of the other nodes.

    Each node returns the items of its list in order, and then repeats the last one.
    """
    by_node = {name: [PeerAnswer({"name": name})] for name in ("ns2", "ns3")}

    async def ask(_self: Peers, path: str, _replicas: object) -> dict[str, PeerAnswer]:
        assert "min_index=" in path
        return {name: rest.pop(0) if len(rest) > 1 else rest[0] for name, rest in by_node.items()}

    monkeypatch.setattr(Peers, "ask", ask)
    return by_node


@pytest.fixture(autouse=True)
def _wait_for_dns_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each server is asked only once, and a busy machine may delay the thread of ``SerialServer``."""
    for module in (nodes, secondary_monitor):
        monkeypatch.setattr(module, "ANSWER_S", 30.0)


@pytest.fixture
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the wait for all servers to an hour, so that no test passes by timing out."""
    monkeypatch.setattr(all_servers, "WAIT_S", 3_600.0)


def write(api: Api, path: str = PATH, body: Any = BODY, **options: Any) -> tuple[int, dict[str, Any]]:
    response = api.put(f"{path}?wait=all", json=body, **options)
    return response.status_code, response.json()


def with_secondary(cluster: FakeCluster, *also_notify: str, key: SharedKey | None = None, **fields: Any) -> Api:
    keys = {read_address(address): key for address in also_notify if key}
    settings = NotifySettings(also=also_notify, keys=keys)
    monitor = SecondaryMonitor(
        lambda: cluster.state, lambda: settings, lambda: cluster.now_ms, EgressPolicy(), DelegationChecks()
    )
    return Api(cluster, dns__monitor=monitor, **fields)


def add_alias(cluster: FakeCluster) -> None:
    """Let the other zone follow the service."""
    path = "/v1/zones/example.net/rrsets/example.net/ALIAS"
    assert Api(cluster).put(path, json={"rdatas": ["www.example.org."]}).status_code == 200


# --- nodes ----------------------------------------------------------------------------------------


def cut_off(cluster: FakeCluster, answers: Answers, *dns_addresses: str) -> None:
    """Kill the main process of ns3, which has announced these DNS addresses."""
    dead = Peer("ns3", "127.0.0.1:7300", connected=False, last_tags=NodeTags(dns=dns_addresses).encode())
    cluster.replica = replace(cluster.replica, peers=(Peer("ns2"), dead))
    answers["ns3"] = [PeerAnswer(error="connection refused 127.0.0.3:7380")]


@pytest.mark.usefixtures("patience")
def test_wait_for_all_nodes(api: Api, answers: Answers) -> None:
    answers["ns3"].insert(0, PeerAnswer(error="timed out"))
    status, body = write(api)
    assert status == 200
    assert body["changed"] is True
    assert body["confirmed"]["nodes"] == ["ns1", "ns2", "ns3"]
    assert "unconfirmed" not in body
    assert len(answers["ns3"]) == 1


@pytest.mark.parametrize(
    ("query", "headers", "status"), [("", {"If-Match": '"1"'}, 412), ("&dry_run=true", {}, 200)]
)
def test_write_that_was_not_made_is_not_reported_as_accepted(
    api: Api, answers: Answers, query: str, headers: dict[str, str], status: int
) -> None:
    """Status 202 would tell the client that the write is committed."""
    answers["ns3"] = [PeerAnswer(error="timed out")]
    assert api.put(f"{PATH}?wait=all{query}", json=BODY, headers=headers).status_code == status


def test_undrain_is_unconfirmed_while_the_endpoint_is_down(api: Api, cluster: FakeCluster) -> None:
    """A script that restarts one server after the other must not go on to the next."""
    api.put(DRAIN, json={}).raise_for_status()
    cluster.vote("192.0.2.10", up=False)
    response = api.call("DELETE", f"{DRAIN}?wait=all")
    assert response.status_code == 202
    assert list(response.json()["unconfirmed"]) == ["endpoint www.example.org/192.0.2.10"]


def test_unconfirmed_nodes(cluster: FakeCluster, answers: Answers) -> None:
    """The write has succeeded, so it is no error: 202, with a reason for each node, this one too."""
    answers["ns3"] = [PeerAnswer(error="timed out 127.0.0.3:7380")]

    async def wait_applied(_index: int, _timeout_s: float) -> bool:
        return False

    status, body = write(Api(cluster, cluster__wait_applied=wait_applied))
    assert status == 202
    assert body["changed"] is True
    assert body["unconfirmed"] == {"ns1": "its DNS answers are behind", "ns3": "timed out 127.0.0.3:7380"}


@pytest.mark.usefixtures("patience")
@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_node_without_main_process(api: Api, answers: Answers, server: SerialServer, host: str) -> None:
    cut_off(api.cluster, answers, server.address.replace("127.0.0.1", host))
    status, body = write(api)
    assert status == 202
    assert f"with serial {server.serials['example.org']} of example.org" in body["unconfirmed"]["ns3"]
    server.transfer()
    assert "ns3" in write(api)[1]["confirmed"]["nodes"]
    server.close()
    status, body = write(api, body={"rdatas": ["192.0.2.2"]})
    assert status == 200
    assert body["confirmed"]["nodes"] == ["ns1", "ns2"]


def test_serial_says_nothing_about_weights(api: Api, answers: Answers, server: SerialServer) -> None:
    api.cluster.do(PutService(service("192.0.2.10", "192.0.2.11", selection="weighted")))
    server.transfer()
    cut_off(api.cluster, answers, server.address)
    status, body = write(api, "/v1/services/www.example.org/endpoints/192.0.2.10", {"weight": 5})
    assert server.serials["example.org"] == api.cluster.state.zones[ZONE].serial
    assert status == 202
    assert "may be outdated" in body["unconfirmed"]["ns3"]


@pytest.mark.usefixtures("patience")
def test_node_that_cannot_be_asked(
    api: Api, answers: Answers, server: SerialServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nodes, "ANSWER_S", 0.05)
    server.is_silent = True
    cut_off(api.cluster, answers, server.address)
    assert "cannot be reached" in write(api)[1]["unconfirmed"]["ns3"]
    cut_off(api.cluster, answers, "garbage")
    assert "no DNS address of its own" in write(api)[1]["unconfirmed"]["ns3"]


def test_anycast_address_confirms_nothing(api: Api, answers: Answers, server: SerialServer) -> None:
    write(api)
    server.transfer()
    cut_off(api.cluster, answers, server.address)
    dead = api.cluster.replica.peers[1]
    api.cluster.replica = replace(api.cluster.replica, peers=(Peer("ns2", last_tags=dead.last_tags), dead))
    assert "no DNS address of its own" in write(api)[1]["unconfirmed"]["ns3"]


def test_loopback_address_of_another_machine(api: Api, answers: Answers, server: SerialServer) -> None:
    server.close()
    cut_off(api.cluster, answers, server.address)
    remote = replace(api.cluster.replica.peers[1], address="192.0.2.3:7300")
    api.cluster.replica = replace(api.cluster.replica, peers=(Peer("ns2"), remote))
    assert "no DNS address of its own" in write(api)[1]["unconfirmed"]["ns3"]


def test_wildcard_address_of_the_other_family(api: Api, answers: Answers, server: SerialServer) -> None:
    """A node that listens on [::]:53 alone has a closed port at its IPv4 address, although it runs."""
    server.close()
    cut_off(api.cluster, answers, server.address.replace("127.0.0.1", "[::]"))
    assert "no DNS address of its own" in write(api)[1]["unconfirmed"]["ns3"]


def test_api_address_that_leads_to_another_node(api: Api, answers: Answers, server: SerialServer) -> None:
    """As with a floating address that has moved away from the dead node."""
    cut_off(api.cluster, answers, server.address)
    answers |= {"ns2": [PeerAnswer({"name": "ns1"})], "ns3": [PeerAnswer({"name": "ns1"})]}
    unconfirmed = write(api)[1]["unconfirmed"]
    assert unconfirmed["ns2"] == "its API address leads to ns1"
    assert "still answers DNS queries" in unconfirmed["ns3"]


def test_refusals_do_not_wait(api: Api) -> None:
    """A write can have ``wait=all`` only."""
    assert api.put(f"{PATH}?wait=5s", json=BODY).status_code == 400
    assert api.put(f"{PATH}?wait=all", json={"rdatas": ["x"], "ttl": 60}).status_code == 422


@pytest.mark.parametrize("connected", [False, True])
def test_replica_without_addresses(api: Api, connected: bool) -> None:
    members = (RaftMember("ns4", "127.0.0.4:7300", "replica"),)
    learners = (Peer("ns4", connected=connected),)
    api.cluster.replica = replace(api.cluster.replica, learners=learners, members=members)
    assert list(write(api)[1]["unconfirmed"]) == ["ns4"]


# --- secondaries ----------------------------------------------------------------------------------


def test_secondary_that_is_behind(cluster: FakeCluster, server: SerialServer) -> None:
    api = with_secondary(cluster, server.address)
    serial = server.serials["example.org"]
    expected = {
        f"secondary {server.address}": f"it has serial {serial} of example.org; the cluster has {serial + 1}"
    }
    assert write(api)[1]["unconfirmed"] == expected
    status, body = write(api)  # a script tries again
    assert status == 202
    assert body["changed"] is False
    assert body["unconfirmed"] == expected
    assert api.get("/v1/confirmation").json()["unconfirmed"] == expected
    assert api.get("/v1/confirmation?zones=example.net").json()["unconfirmed"] == {}
    server.serials["example.org"] += 100
    assert write(api)[0] == 202


@pytest.mark.usefixtures("patience")
def test_secondary_catches_up(cluster: FakeCluster, server: SerialServer) -> None:
    server.after_response = server.transfer
    status, body = write(with_secondary(cluster, server.address))
    assert status == 200
    assert body["confirmed"]["secondaries"] == [server.address]


def test_silent_secondary(cluster: FakeCluster, server: SerialServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secondary_monitor, "ANSWER_S", 0.02)
    server.is_silent = True
    assert [*write(with_secondary(cluster, server.address))[1]["unconfirmed"].values()] == [
        "it does not answer"
    ]


def test_only_servers_that_answer_are_outdated(
    cluster: FakeCluster, answers: Answers, server: SerialServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    api = with_secondary(cluster, server.address)
    api.put(PATH, json=BODY)
    cut_off(cluster, answers, server.address)
    servers = {"ns3", f"secondary {server.address}"}
    assert asyncio.run(all_servers.wait_for_records(api.context, {ZONE: []})).outdated == servers
    server.is_silent = True
    for module in (nodes, secondary_monitor):
        monkeypatch.setattr(module, "ANSWER_S", 0.02)
    progress = asyncio.run(all_servers.wait_for_records(api.context, {ZONE: []}))
    assert set(progress.unconfirmed) == servers
    assert progress.outdated == set()


def test_alias_of_a_tenant_does_not_delay_the_node(cluster: FakeCluster, server: SerialServer) -> None:
    add_alias(cluster)
    context = with_secondary(cluster, server.address).context
    assert asyncio.run(all_servers.confirm(context, "admin", {ZONE})).unconfirmed
    assert not asyncio.run(all_servers.wait_for_records(context, {ZONE: []})).unconfirmed


def test_secondary_that_limits_its_rate(cluster: FakeCluster, server: SerialServer) -> None:
    """Its truncated response does not mean that it lacks the zone."""
    server.is_truncating = True
    assert write(with_secondary(cluster, server.address))[0] == 202


def test_secondary_that_rejects_our_key(cluster: FakeCluster, server: SerialServer) -> None:
    """It transfers nothing, but gives everybody else its old copy."""
    key = SharedKey(from_text("key"), from_text("hmac-sha256"), b"secret")
    api = with_secondary(cluster, server.address, key=key)
    assert "it has serial" in write(api)[1]["unconfirmed"][f"secondary {server.address}"]


def test_secondary_without_the_zone(cluster: FakeCluster, server: SerialServer) -> None:
    """Only a catalog says that it must have the zone."""
    server.serials = {}
    status, body = write(with_secondary(cluster, server.address))
    assert status == 200
    assert body["confirmed"]["secondaries"] == []
    catalog = {"zones": ["*"], "secondaries": [server.address]}
    assert Api(cluster).put("/v1/catalogs/catalog.invalid", json=catalog).status_code == 200
    assert [*write(with_secondary(cluster))[1]["unconfirmed"].values()] == ["it does not serve example.org"]


@pytest.mark.parametrize("is_withdrawn", [False, True])
def test_zone_that_follows(cluster: FakeCluster, server: SerialServer, is_withdrawn: bool) -> None:
    """It counts also if the drain changes no record, because the check was faster."""
    add_alias(cluster)
    server.transfer()
    if is_withdrawn:
        cluster.vote("192.0.2.10", False)
    del server.serials["example.org"]
    _, body = write(with_secondary(cluster, server.address), DRAIN, {})
    assert "of example.net" in body["unconfirmed"][f"secondary {server.address}"]


def test_zone_that_follows_through_a_pushed_zone(cluster: FakeCluster, server: SerialServer) -> None:
    """The zone in the middle exists only on a push target."""
    add_target(cluster)
    api = with_secondary(cluster, server.address)
    middle = {"zone": "pushed.test", "healthcheck": "none", "endpoints": [{"address": "www.example.org"}]}
    assert api.put("/v1/services/www.pushed.test", json=middle).status_code == 200
    api.put("/v1/zones/example.net/rrsets/example.net/ALIAS", json={"rdatas": ["www.pushed.test."]})
    server.transfer()
    del server.serials["example.org"]
    for _ in range(2):  # the second drain has no events that name the zones
        assert "of example.net" in write(api, DRAIN, {})[1]["unconfirmed"][f"secondary {server.address}"]


def test_queued_changes(api: Api) -> None:
    add_alias(api.cluster)
    api.cluster.state = msgspec.structs.replace(api.cluster.state, stale_publishers=Map({OTHER: 1}))
    confirmation = api.get("/v1/confirmation?zones=example.org").json()
    assert confirmation["confirmed"]["nodes"] == []
    assert "yet to follow" in confirmation["unconfirmed"]["ns1"]


@pytest.mark.usefixtures("patience")
def test_goal_includes_queued_changes(api: Api) -> None:
    cluster = api.cluster
    add_alias(cluster)
    cluster.state = msgspec.structs.replace(cluster.state, stale_publishers=Map({OTHER: 1}))
    index = cluster.state.index

    async def ask(client: Any) -> Any:
        request = asyncio.create_task(client.get("/v1/confirmation?zones=example.org"))
        await asyncio.wait([request], timeout=0.2)
        cluster.do(ApplySchedule(cluster.now_ms))
        return (await request).json()

    confirmation = api.run(ask)
    assert confirmation["index"] == index + 1
    assert confirmation["unconfirmed"] == {}


# --- push targets ---------------------------------------------------------------------------------


def add_target(cluster: FakeCluster) -> None:
    cluster.do(TARGET.put(Target("knot", "rfc2136", "127.0.0.1:5300", records="all")))
    deliver(cluster)


def deliver(cluster: FakeCluster, *failures: RecordFailure) -> None:
    cluster.do(ReportPush("knot", "ns1", cluster.state.index, True, failures=failures, failed=len(failures)))


def test_push_target(api: Api) -> None:
    add_target(api.cluster)
    assert write(api)[1]["unconfirmed"] == {"push target knot": "it is behind"}
    assert api.get("/v1/confirmation?zones=example.net").json()["confirmed"]["push_targets"] == ["knot"]
    deliver(api.cluster, RecordFailure(ZONE, WWW, A, "refused"))
    assert "www.example.org. A: refused" in write(api)[1]["unconfirmed"]["push target knot"]
    deliver(api.cluster, RecordFailure(OTHER, OTHER, A, "refused"))
    assert write(api)[1]["confirmed"]["push_targets"] == ["knot"]


@pytest.mark.usefixtures("patience")
def test_paused_push_target(api: Api) -> None:
    add_target(api.cluster)
    api.cluster.do(ControlPush("knot", "pause"))
    status, body = write(api)
    assert status == 202
    assert body["unconfirmed"]["push target knot"].startswith("it is paused")


@pytest.mark.parametrize("action", ["resume", "refresh"])
def test_write_that_starts_a_push(api: Api, action: str) -> None:
    """It changes no zone, but the target has yet to get its records."""
    cluster = api.cluster
    add_target(cluster)
    if action == "resume":
        cluster.do(ControlPush("knot", "pause"))
        api.put(PATH, json=BODY)
    body = api.call("POST", f"/v1/push/knot/{action}?wait=all").json()
    assert body["unconfirmed"] == {"push target knot": "it is behind"}
    assert api.call("POST", "/v1/push/knot/pause?wait=all").status_code == 200


def test_new_push_target(api: Api) -> None:
    _, body = write(
        api, "/v1/push/far", {"type": "rfc2136", "server": "127.0.0.1:5301", "zones": ["example.org"]}
    )
    assert body["unconfirmed"] == {"push target far": "it is behind"}


# --- limited clients ------------------------------------------------------------------------------


def test_limited_client_learns_nothing_of_others(cluster: FakeCluster, server: SerialServer) -> None:
    add_alias(cluster)
    add_target(cluster)
    deliver(cluster, RecordFailure(OTHER, OTHER, 0, "refused", "knot refuses example.net"))
    api = with_secondary(cluster, server.address, tokens=TOKENS)
    _, body = write(api, DRAIN, {}, headers=TENANT)
    assert set(body["unconfirmed"]) == {"push target #1", "secondary #1"}
    assert not [word for word in ("example.net", "knot", "127.0.0.1") if word in str(body)]
    server.serials["example.org"] = cluster.state.zones[ZONE].serial  # the other zone stays behind
    assert api.get("/v1/confirmation", headers=TENANT).json()["confirmed"]["secondaries"] == ["#1"]
    for zone in ("example.net", "example.com"):
        assert api.get(f"/v1/confirmation?zones={zone}", headers=TENANT).status_code == 404
