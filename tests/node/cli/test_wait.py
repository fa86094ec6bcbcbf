"""``qdns wait``, ``--wait expired``, and what other commands say about caches."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec
import pytest

from node.cli import cache_wait
from node.cluster.delegation_checks import DelegationChecks
from node.cluster.peers import PeerAnswer, Peers
from node.dns.server.notify import NotifySettings
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.health.fail_open import FailOpen
from node.health.hosts import pack_address
from node.health.service import Endpoint, parse_endpoint
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.model.class_types import ClientClass
from node.state.model.command import ChangeZone, PutService
from node.state.model.command_types import (
    ClearOverrides,
    ControlPush,
    EndpointKey,
    PushedOver,
    PutRRset,
    ReportPush,
    SetOverrides,
    Target,
)
from node.state.state import Accepted
from node.util.egress import EgressPolicy
from node.util.text import format_wait
from node.zone.name import from_text
from node.zone.rrset import SOA, A, make_rrset
from node.zone.zone import negative_ttl
from raft.consensus.clocks import ClockStatus
from tests.support.api.fake_cluster import SEED, WWW, ZONE, FakeCluster, service
from tests.support.api.server import serve
from tests.support.cli.results import RunCommands
from tests.support.state.machine import rrset

SERVER = "192.0.2.7"
ENDPOINT = "192.0.2.10"
DRAIN = f"endpoint drain www.example.org/{ENDPOINT}"
WITHDRAW = SetOverrides((EndpointKey(WWW, ENDPOINT),), "down")


@dataclass
class Sleeper:
    """Moves the cluster's time in place of sleeping."""

    cluster: FakeCluster
    sleeps: list[float] = field(default_factory=list)
    meanwhile: list[Callable[[], object]] = field(default_factory=list)

    def sleep(self, seconds: float) -> None:
        self.sleeps.append(seconds)
        self.cluster.now_ms += int(1000 * seconds)
        while self.meanwhile:
            self.meanwhile.pop(0)()


@pytest.fixture(name="cluster")
def _cluster() -> FakeCluster:
    cluster = FakeCluster()
    for command in (SEED, TARGET.delete("knot"), PutService(service(ENDPOINT, "192.0.2.11", ttl=30))):
        assert isinstance(cluster.do(command), Accepted)
    cluster.now_ms += 100_000
    return cluster


@pytest.fixture(autouse=True)
def sleeper(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Sleeper:
    sleeper = Sleeper(cluster)
    monkeypatch.setattr(cache_wait, "time", sleeper)
    monkeypatch.setattr("node.api.waiting.all_servers.WAIT_S", 0.0)
    monkeypatch.setattr("node.api.waiting.caches.LATE_S", 3_600.0)
    return sleeper


@pytest.fixture(autouse=True)
def answers(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[PeerAnswer]]:
    """Script the responses of the other nodes.

    Each node returns the items of its list in order, and then repeats the last one.
    """
    by_node = {name: [PeerAnswer({"name": name})] for name in ("ns2", "ns3")}

    async def ask(_self: Peers, _path: str, _replicas: object) -> dict[str, PeerAnswer]:
        return {name: rest.pop(0) if len(rest) > 1 else rest[0] for name, rest in by_node.items()}

    monkeypatch.setattr(Peers, "ask", ask)
    return by_node


def put(cluster: FakeCluster, name: str, data: str, ttl: int, type_: str = "A") -> None:
    assert isinstance(cluster.do(ChangeZone(ZONE, (PutRRset(rrset(name, type_, data, ttl=ttl)),))), Accepted)


def move_mail(cluster: FakeCluster, ago_s: int) -> None:
    put(cluster, "mail", SERVER, 60)
    put(cluster, "mail", "192.0.2.8", 60)
    cluster.now_ms += 1000 * ago_s


# --- qdns wait ------------------------------------------------------------------------------------


def test_wait_sleeps_for_the_rest(run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper) -> None:
    move_mail(cluster, 3)
    dry, result, again = run_commands(f"wait {SERVER} --dry-run", f"wait {SERVER}", f"wait {SERVER} --json")
    lines = [
        "192.0.2.7 is out of DNS on 3 nodes.",
        "Resolvers may cache it for another 58 seconds: mail.example.org (TTL 60).",
        "Caches have forgotten it: it is safe to switch off.",
    ]
    assert dry.code == 12
    assert dry.out.splitlines() == lines[:2]
    assert result.code == 0
    assert result.out.splitlines() == lines
    assert sleeper.sleeps == [58]
    assert again.code == 0
    assert json.loads(again.out)["cached"]["left_s"] == 0


def test_server_that_catches_up_during_the_sleep_stays_unchecked(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, monkeypatch: pytest.MonkeyPatch
) -> None:
    warnings = ["the primary was not checked"]
    monkeypatch.setattr("node.api.waiting.all_servers.describe_unchecked_servers", lambda *_: "".join(warnings))
    sleeper.meanwhile.append(warnings.clear)
    move_mail(cluster, 3)
    (result,) = run_commands(f"wait {SERVER}")
    assert "it is safe" not in result.out
    assert "primary was not checked" in result.out


def test_published_server_exits_with_7(run_commands: RunCommands, cluster: FakeCluster) -> None:
    put(cluster, "@", "10 mail.example.net.", 60, "MX")
    address, host, wrong = run_commands(f"wait {ENDPOINT}", "wait Mail.Example.NET.", "wait 192.0.2")
    assert address.code == 7
    assert host.code == 7
    assert wrong.code == 2
    assert "www.example.org A (TTL 30)" in address.err
    assert "example.org MX (TTL 60)" in host.err


def test_own_addresses_of_a_host_name_get_a_warning(run_commands: RunCommands, cluster: FakeCluster) -> None:
    put(cluster, "web1", SERVER, 60)
    (result,) = run_commands("wait web1.example.org")
    assert result.code == 0
    assert (
        result.err
        == f"warning: web1.example.org keeps its own record, so clients that use this name still go to {SERVER}\n"
    )


def test_host_name_counts_where_other_names_have_its_address(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "web1", SERVER, 3600)
    put(cluster, "mail", SERVER, 60)
    (published,) = run_commands("wait web1.example.org")
    assert published.code == 7
    assert "mail.example.org A (TTL 60)" in published.err
    move_mail(cluster, 0)
    assert run_commands("wait web1.example.org")[0].code == 0
    assert sleeper.sleeps == [61]


def test_wait_ends_in_a_busy_zone(run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper) -> None:
    def replace_many() -> None:
        for data in ("192.0.2.1", "192.0.2.2"):
            changes = tuple(PutRRset(rrset(f"n{number}", "A", data, ttl=60)) for number in range(320))
            assert isinstance(cluster.do(ChangeZone(ZONE, changes)), Accepted)

    move_mail(cluster, 0)
    sleeper.meanwhile.append(replace_many)
    assert run_commands(f"wait {SERVER}")[0].code == 0
    assert sleeper.sleeps == [61]


def test_clock_that_is_behind_prolongs_the_wait(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    move_mail(cluster, 10)
    clock = ClockStatus(offsets_s={"ns1": 0.0, "ns2": -4.0, "ns3": -900.0})
    cluster.replica = replace(cluster.replica, clock=clock)
    assert run_commands(f"wait {SERVER}")[0].code == 0
    assert sleeper.sleeps == [55]


def test_server_that_returns_during_the_wait(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    cluster.do(WITHDRAW)
    release = ClearOverrides(WITHDRAW.endpoints)
    sleeper.meanwhile += [lambda: cluster.do(release), lambda: cluster.do(WITHDRAW)]
    assert run_commands(f"wait {ENDPOINT}")[0].code == 0
    assert sleeper.sleeps == [31, 31]
    move_mail(cluster, 0)
    sleeper.meanwhile.append(lambda: put(cluster, "other", SERVER, 5))
    assert run_commands(f"wait {SERVER}")[0].code == 7


def test_ttl_starts_when_a_late_node_has_confirmed(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, answers: dict[str, list[PeerAnswer]]
) -> None:
    move_mail(cluster, 600)
    answers["ns3"].insert(0, PeerAnswer(error="timed out"))
    late, repaired = run_commands(f"wait {SERVER}", f"wait {SERVER}")
    assert late.code == 13
    assert "ns3: timed out" in late.err
    assert repaired.code == 0
    assert sleeper.sleeps == [61]


def test_ttl_starts_when_a_paused_target_has_the_change(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    cluster.do(TARGET.put(Target("knot", "rfc2136", "127.0.0.1:5300", (ZONE,), records="all")))
    cluster.do(ControlPush("knot", "pause"))
    move_mail(cluster, 600)
    assert run_commands(f"wait {SERVER}")[0].code == 13
    cluster.do(ControlPush("knot", "resume"))
    former = PushedOver(ZONE, from_text("mail", ZONE), A, pack_address(SERVER), 60)
    cluster.do(ReportPush("knot", "ns1", cluster.state.index, ok=True, former=(former,)))
    cluster.now_ms += 20_000
    (result,) = run_commands(f"wait {SERVER}")
    assert result.code == 0
    assert sleeper.sleeps == [41]
    assert "on 3 nodes and 1 push target" in result.out


@pytest.mark.parametrize(("ago_s", "is_missed", "sleeps"), [(20, True, [41]), (20, False, []), (70, True, [])])
def test_ttl_starts_when_a_node_has_caught_up(
    run_commands: RunCommands,
    cluster: FakeCluster,
    sleeper: Sleeper,
    answers: dict[str, list[PeerAnswer]],
    ago_s: int,
    is_missed: bool,
    sleeps: list[int],
) -> None:
    move_mail(cluster, 600)
    index = cluster.state.index
    delay = [index - is_missed, index, cluster.now_ms - 1000 * ago_s]
    answers["ns3"] = [PeerAnswer({"name": "ns3", "delays": [delay]})]
    assert run_commands(f"wait {SERVER}")[0].code == 0
    assert sleeper.sleeps == sleeps


def test_wait_for_replaced_endpoints(run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper) -> None:
    cluster.vote(ENDPOINT, True)
    command = (
        f"service create www.example.org {SERVER} --replace --ttl 30s --check http://{{}}:80/ --wait expired"
    )
    for result in run_commands(command, command):
        assert result.code == 13
        assert f"it keeps {ENDPOINT}, 192.0.2.11 in DNS until" in result.err
        assert result.err.count("it keeps") == 1
    cluster.vote(SERVER, True)
    assert run_commands(command)[0].code == 0
    assert sleeper.sleeps == [31]


def test_wait_fails_if_all_endpoints_were_down_and_the_new_one_is_not_up(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    for address in (ENDPOINT, "192.0.2.11"):
        cluster.vote(address, False)
    (result,) = run_commands(
        f"service create www.example.org {SERVER} --replace --check tcp://{{}}:80 --wait all"
    )
    assert result.code == 13
    assert "no new endpoint is up yet" in result.err


def test_repeated_apply_waits_for_replaced_endpoints(
    run_commands: RunCommands, cluster: FakeCluster, tmp_path: Path
) -> None:
    cluster.vote(ENDPOINT, True)
    file = tmp_path / "cluster.toml"
    file.write_text(f"""
        [[nodes]]
        name = "ns1"
        raft = "127.0.0.1:7300"
        [[services]]
        fqdn = "www.example.org"
        zone = "example.org"
        healthcheck = "http://{{}}:80/"
        endpoints = ["{SERVER}"]
    """)
    command = f"apply -f {file} --yes --wait expired"
    for result in run_commands(command, command):
        assert result.code == 13, result.err
        assert "service www.example.org: " in result.err, result.err
    cluster.vote(SERVER, True)
    assert run_commands(command)[0].code == 0


def test_whole_ttl_counts_without_an_agreed_time(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    move_mail(cluster, 600)
    cluster.replica = replace(cluster.replica, clock=ClockStatus(is_agreed=False))
    assert run_commands(f"wait {SERVER}")[0].code == 0
    assert sleeper.sleeps == [61]


@pytest.mark.parametrize("server", ["192.0.2.1", "wbe1.example.org", "lb.example.net"])
def test_unknown_server_is_not_safe(run_commands: RunCommands, server: str) -> None:
    waited, found = run_commands(f"wait {server}", f"find {server}")
    assert waited.code == 6
    assert "safe" not in waited.out + found.out


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (f"service set www.example.org --fallback {SERVER}", "it is the fallback"),
        ("service set www.example.org --fallback web1.example.org", "it is the fallback"),
        (f"endpoint create www.example.org/{SERVER}", "it is not drained"),
    ],
)
def test_server_that_a_service_may_publish_is_not_safe(
    run_commands: RunCommands, cluster: FakeCluster, line: str, reason: str
) -> None:
    cluster.vote(ENDPOINT, True)
    put(cluster, "web1", SERVER, 60)
    _, waited = run_commands(line, "wait web1.example.org")
    assert waited.code == 7
    assert f"www.example.org: {reason}" in waited.err
    if "web1" not in line:
        _, waited, found = run_commands(
            "record delete web1.example.org A --yes", f"wait {SERVER}", f"find {SERVER}"
        )
        assert waited.code == 7
        assert reason in waited.err
        assert reason in found.out


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        ([f"endpoint drain */{ENDPOINT} --wait expired"], 13),
        ([f"{DRAIN} --wait expired"], 13),
        ([DRAIN, f"wait {ENDPOINT}"], 7),
        ([f"endpoint delete www.example.org/{ENDPOINT} --yes", f"wait {ENDPOINT}"], 7),
    ],
)
def test_other_server_dies_during_the_wait(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, lines: list[str], code: int
) -> None:
    sleeper.meanwhile.append(lambda: cluster.vote("192.0.2.11", False))
    *_, result, found = run_commands(*lines, f"find {ENDPOINT}")
    assert result.code == code
    assert sleeper.sleeps == [31]
    assert all("no other endpoint is healthy" in text for text in (result.err, found.out))


def test_service_that_fails_open_needs_the_server(run_commands: RunCommands, cluster: FakeCluster) -> None:
    others = ("192.0.2.11", "192.0.2.12", "192.0.2.13")
    cluster.do(PutService(service(ENDPOINT, *others, ttl=30, fail_open=FailOpen(50))))
    for address in (ENDPOINT, *others):
        cluster.vote(address, True)
    run_commands(DRAIN)
    for address in others[:2]:
        cluster.vote(address, False)
    (result,) = run_commands(f"wait {ENDPOINT}")
    assert result.code == 7
    assert "fails open" in result.err


def test_no_service_needs_a_dead_server(run_commands: RunCommands, cluster: FakeCluster) -> None:
    for address in (ENDPOINT, "192.0.2.11"):
        cluster.vote(address, False)
    assert run_commands(f"endpoint drain */{ENDPOINT} --wait expired")[0].code == 0


def test_outage_of_the_other_family_needs_no_server(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands(
        "endpoint create www.example.org/2001:db8::1", "service set www.example.org --separate-families"
    )
    cluster.vote("2001:db8::1", False)
    assert run_commands(f"endpoint drain */{ENDPOINT} --wait expired")[0].code == 0


def test_service_that_is_emptied_on_purpose_needs_no_server(run_commands: RunCommands) -> None:
    assert run_commands("endpoint drain */* --allow-empty --wait expired")[0].code == 0


def test_server_with_its_own_record(run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper) -> None:
    put(cluster, "web1", ENDPOINT, 3600)
    _, by_address, by_name = run_commands(DRAIN, f"wait {ENDPOINT}", "wait web1.example.org")
    assert by_address.code == 7
    assert by_address.err.endswith(" wait web1.example.org\n")
    assert by_name.code == 0
    assert sleeper.sleeps == [31]


@pytest.mark.parametrize(("address", "seconds"), [("10.0.0.0", 31), (ENDPOINT, 3001)])
def test_busy_zone_counts_only_if_it_had_the_server(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, address: str, seconds: int
) -> None:
    run_commands("zone create other.test --ns ns.example.net")
    zone = from_text("other.test")
    for network in (0, 1):
        addresses = [address if network == 0 else "10.1.0.0"]
        addresses += (f"10.{network}.{1 + number // 200}.{number % 200}" for number in range(400))
        changes = (
            PutRRset(make_rrset(from_text(f"n{number}.other.test"), A, 3000, [pack_address(text)]))
            for number, text in enumerate(addresses)
        )
        assert isinstance(cluster.do(ChangeZone(zone, tuple(changes))), Accepted)
    assert pack_address(address) not in {row.server for row in cluster.state.former_records[zone].rows}
    assert run_commands(DRAIN, f"wait {ENDPOINT}")[1].code == 0
    assert sleeper.sleeps == [seconds]


def test_push_target_of_another_zone_is_not_asked(run_commands: RunCommands, cluster: FakeCluster) -> None:
    run_commands("zone create other.test --ns ns.example.net")
    cluster.do(
        TARGET.put(Target("knot", "rfc2136", "127.0.0.1:5300", (from_text("other.test"),), records="all"))
    )
    cluster.do(ControlPush("knot", "pause"))
    results = run_commands(f"endpoint drain */{ENDPOINT} --wait expired", f"wait {ENDPOINT}")
    assert [result.code for result in results] == [0, 0]


# --- --wait expired -------------------------------------------------------------------------------


def test_drain_waits_for_a_former_longer_ttl(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "unrelated", "192.0.2.1", 3600)
    put(cluster, "unrelated", "192.0.2.2", 3600)
    lowered, drained = run_commands("service set www.example.org --ttl 5s", f"{DRAIN} --wait expired")
    assert "Resolvers may cache the old answers for up to 30 seconds" in lowered.out
    assert "clients notice within about 30 seconds" in drained.out
    assert drained.code == 0
    assert sleeper.sleeps == [31]


@pytest.mark.parametrize(("address", "seconds"), [("192.0.2.13", 5), (SERVER, 1800)])
def test_drain_waits_only_for_answers_with_its_address(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, address: str, seconds: int
) -> None:
    put(cluster, "shop", SERVER, 1800)
    *_, drained, waited = run_commands(
        "service create shop.example.org --replace --check none",
        "endpoint create shop.example.org/192.0.2.13",
        f"endpoint drain */{address}",
        f"wait {address} --dry-run --json",
    )
    assert f"clients notice within about {format_wait(seconds)} " in drained.out
    assert json.loads(waited.out)["cached"]["left_s"] == seconds + 1
    (repeated,) = run_commands(f"endpoint drain */{address} --wait expired")
    assert repeated.code == 0
    assert sleeper.sleeps == [seconds + 1]


@pytest.mark.parametrize(
    ("record", "is_deleted", "seconds"),
    [
        ("shop.eu CNAME lb.example.net.", False, 1800),
        ("shop.eu CNAME web.example.org.", False, 1800),
        ("shop.eu ALIAS web.example.org.", False, 1800),
        (f"* A {SERVER}", False, 1800),
        ("* ALIAS web.example.org.", False, 1800),
        ("*.eu CNAME lb.example.net.", False, 1800),
        ("* CNAME lb.example.net.", True, 1800),
        ("eu DNAME example.net.", True, 1800),
        ("shop.eu NS ns.example.net.", True, 1800),
        ("* A 192.0.2.99", False, 5),
        ("eu CNAME lb.example.net.", True, 5),
    ],
)
def test_drain_waits_for_what_answered_before_the_service(
    run_commands: RunCommands,
    cluster: FakeCluster,
    sleeper: Sleeper,
    record: str,
    is_deleted: bool,
    seconds: int,
) -> None:
    put(cluster, "web", SERVER, 1800)
    name, type_, data = record.split()
    results = run_commands(
        f"record set {name}.example.org {type_} {data} --ttl 30m",
        *([f"record delete {name}.example.org {type_} --yes"] if is_deleted else []),
        f"service create shop.eu.example.org {SERVER} 192.0.2.13 --replace --check none --ttl 5s",
        f"endpoint drain shop.eu.example.org/{SERVER} --wait expired",
    )
    assert [result.err for result in results if result.code] == []
    assert sleeper.sleeps == [seconds + 1]
    assert f"clients notice within about {format_wait(seconds)} " in results[-1].out


@pytest.mark.parametrize("verb", ["drain", "delete --yes"])
def test_wait_counts_the_cname_that_a_service_replaced(
    run_commands: RunCommands, cluster: FakeCluster, verb: str
) -> None:
    put(cluster, "old", "192.0.2.99", 0)
    put(cluster, "old", "192.0.2.98", 0)
    cluster.now_ms += 1_000
    put(cluster, "shop", "lb.example.net.", 1800, "CNAME")
    *_, endpoint, unrelated = run_commands(
        f"service create shop.example.org {SERVER} 192.0.2.13 --replace --check none",
        f"endpoint {verb} shop.example.org/{SERVER}",
        f"wait {SERVER} --dry-run",
        "wait 192.0.2.99 --dry-run",
    )
    assert "shop.example.org (TTL 1800)" in endpoint.out
    assert unrelated.code == 0


@pytest.mark.parametrize(("host", "seconds"), [("old", 1800), ("new", 5)])
def test_replaced_cname_counts_only_for_the_endpoint_that_it_named(
    run_commands: RunCommands, cluster: FakeCluster, host: str, seconds: int
) -> None:
    put(cluster, "old", SERVER, 60)
    put(cluster, "new", "192.0.2.13", 60)
    put(cluster, "shop", "old.example.org.", 1800, "CNAME")
    _, drained = run_commands(
        "service create shop.example.org old.example.org new.example.org --replace --check none --ttl 5s",
        f"endpoint drain shop.example.org/{host}.example.org",
    )
    assert f"clients notice within about {format_wait(seconds)} " in drained.out


@pytest.mark.parametrize(("target", "seconds"), [("lb.example.net.", 1800), ("www.example.org.", 30)])
def test_drain_everywhere_counts_the_cname_that_an_alias_replaced(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, target: str, seconds: int
) -> None:
    put(cluster, "shop", target, 1800, "CNAME")
    results = run_commands(
        "record delete shop.example.org CNAME --yes",
        "record set shop.example.org ALIAS www.example.org. --ttl 30s",
        f"endpoint drain */{ENDPOINT} --wait expired",
    )
    assert [result.err for result in results if result.code] == []
    assert sum(sleeper.sleeps) == seconds + 1


@pytest.mark.parametrize(("target", "seconds"), [("lb.example.net.", 1800), ("www.example.org.", 30)])
def test_drain_counts_the_cname_that_an_outer_service_replaced(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, target: str, seconds: int
) -> None:
    put(cluster, "shop", target, 1800, "CNAME")
    results = run_commands(
        "service create shop.example.org www.example.org --answer addresses --check none --replace --yes",
        f"endpoint drain www.example.org/{ENDPOINT} --wait expired",
    )
    assert [result.err for result in results if result.code] == []
    assert sum(sleeper.sleeps) == seconds + 1


def test_replaced_cname_outlasts_a_cname_service(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "shop", "lb.example.net.", 1800, "CNAME")
    put(cluster, "web", SERVER, 5)
    results = run_commands(
        "service create shop.example.org web.example.org --answer cname --check none --replace --yes",
        "service delete shop.example.org --yes",
        "wait web.example.org",
    )
    assert [result.err for result in results if result.code] == []
    assert sum(sleeper.sleeps) == 1801


def test_drain_of_a_server_that_registers_itself(run_commands: RunCommands, cluster: FakeCluster) -> None:
    put(cluster, "in.fra", SERVER, 60)
    _, undrained, drained = run_commands(
        "service create app.example.org in.fra.example.org 192.0.2.8 --check none",
        f"wait {SERVER}",
        f"endpoint drain */{SERVER} --wait expired",
    )
    assert undrained.err.endswith(f" find {SERVER}\n")
    assert drained.code == 13
    assert "hint: in.fra.example.org is an endpoint of app.example.org" in drained.err
    advice = f"record delete in.fra.example.org A {SERVER}"
    assert advice in drained.err
    assert [result.code for result in run_commands(advice, f"wait {SERVER}")] == [0, 0]


def test_old_name_server_of_an_imported_zone(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stay_silent(*_: object) -> dict[object, object]:
        return {}

    monkeypatch.setattr(SecondaryMonitor, "_ask", stay_silent)
    monitor = SecondaryMonitor(
        lambda: cluster.state, NotifySettings, lambda: cluster.now_ms, EgressPolicy(), DelegationChecks()
    )
    monkeypatch.setattr("tests.support.cli.fixtures.serve_api", partial(serve, dns__monitor=monitor))
    put(cluster, "old", "104.236.51.134", 60)
    run_commands("record add example.org NS old.example.org.")
    move_mail(cluster, 0)
    written, waited = run_commands(f"{DRAIN} --wait all", f"wait {SERVER}")
    for result in (written, waited):
        assert result.code == 13
        assert 'because of the record "example.org NS old.example.org."' in result.err
        assert result.err.endswith(" zone secondaries\n")
    advice = "record delete example.org NS old.example.org."
    assert advice in waited.err
    assert [result.code for result in run_commands(advice, f"wait {SERVER}")] == [0, 0]


def test_drain_after_the_check_has_withdrawn_the_endpoint(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "old", ENDPOINT, 45)
    put(cluster, "old", SERVER, 45)
    cluster.do(WITHDRAW)
    cluster.now_ms += 10_000
    assert run_commands(f"{DRAIN} --wait expired")[0].code == 0
    assert sleeper.sleeps == [36]


def test_drain_says_where_the_address_stays(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "mail", ENDPOINT, 60)
    others = " ".join(
        f"www.example.org/{key}" for key, _ in cluster.state.services[WWW].endpoints if key != ENDPOINT
    )
    *_, result = run_commands(
        f"service set www.example.org --fallback {ENDPOINT}",
        f"endpoint drain {others}",
        f"{DRAIN} --wait expired",
    )
    assert result.code == 13
    assert sleeper.sleeps == []
    assert f"{ENDPOINT} is still published at mail.example.org" in result.err
    assert f"service www.example.org: it still publishes {ENDPOINT}" in result.err


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (f"drain */{ENDPOINT}", 13),
        (f"drain {ENDPOINT}", 13),
        (f"drain {ENDPOINT}/32", 13),
        (f"force */{ENDPOINT} down", 13),
        (f"drain www.example.org/{ENDPOINT}", 0),
    ],
)
def test_drain_of_a_server_fails_if_another_name_has_it(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, words: str, code: int
) -> None:
    put(cluster, "mail", ENDPOINT, 60)
    (result,) = run_commands(f"endpoint {words} --wait expired")
    assert result.code == code
    assert sleeper.sleeps == ([] if code else [31])
    assert "mail.example.org" in result.err


@pytest.mark.parametrize("service_name", ["*", "www.example.org"])
def test_drain_of_a_fallback_fails_without_sleeping(
    run_commands: RunCommands, sleeper: Sleeper, service_name: str
) -> None:
    _, result = run_commands(
        f"service set www.example.org --fallback {ENDPOINT}",
        f"endpoint drain {service_name}/{ENDPOINT} --wait expired",
    )
    assert result.code == 13
    assert "it is the fallback" in result.err
    assert sleeper.sleeps == []


def test_drain_of_a_server_waits_for_a_record_that_left_meanwhile(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    sleeper.meanwhile.append(lambda: put(cluster, "mail", ENDPOINT, 60))
    sleeper.meanwhile.append(lambda: put(cluster, "mail", SERVER, 60))
    (result,) = run_commands(f"endpoint drain */{ENDPOINT} --wait expired --json")
    assert result.code == 0
    assert sleeper.sleeps == [31, 61]
    assert json.loads(result.out)["changed"] is True


@pytest.mark.parametrize(
    ("overrides", "code"),
    [
        (["drain {} --for 59s"], 7),
        (["force {} down --for 59s"], 7),
        (["drain {} --for 30m"], 0),
        (["drain {} --for 59s", "force {} down --for 30m"], 0),
    ],
)
def test_wait_names_the_end_of_a_drain(run_commands: RunCommands, overrides: list[str], code: int) -> None:
    run_commands(*(f"endpoint {line.format(f'www.example.org/{ENDPOINT}')}" for line in overrides))
    (result,) = run_commands(f"wait {ENDPOINT}")
    assert result.code == code
    assert "drain or force ends" in result.out + result.err


def test_wait_ignores_the_end_of_a_drain_beside_a_lasting_force(run_commands: RunCommands) -> None:
    place = f"www.example.org/{ENDPOINT}"
    *_, result = run_commands(
        f"endpoint drain {place} --for 59s", f"endpoint force {place} down", f"wait {ENDPOINT}"
    )
    assert result.out.rstrip().endswith("it is safe to switch off.")


@pytest.mark.parametrize("service_pattern", ["*", "www.example.org"])
def test_drain_that_ends_during_the_wait_fails(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, service_pattern: str
) -> None:
    sleeper.meanwhile.append(lambda: cluster.do(ClearOverrides(WITHDRAW.endpoints)))
    (result,) = run_commands(f"endpoint drain {service_pattern}/{ENDPOINT} --wait expired")
    assert result.code == 13
    assert "have forgotten" not in result.out


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        (f"record ttl 30s --value {SERVER} --yes", 900),
        ("record add mail.example.org A 192.0.2.8", 900),
        ("record remove mail.example.org A", 900),
        ("record set mail.example.org A 192.0.2.8 --ttl 5", 900),
        ("record add new.wild.example.org A 192.0.2.8", 7200),
    ],
)
def test_write_waits_also_when_it_is_repeated(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper, line: str, seconds: int
) -> None:
    put(cluster, "mail", SERVER, 900)
    put(cluster, "*.wild", "192.0.2.9", 7200)
    (result,) = run_commands(f"{line} --wait expired")
    assert result.code == 0
    assert sleeper.sleeps == [seconds + 1]
    assert result.out.endswith("Caches have forgotten the old answers.\n")
    if "remove" not in line:
        cluster.now_ms -= 100_000  # the first wait was interrupted
        assert run_commands(f"{line} --wait expired")[0].code == 0
        assert sleeper.sleeps[1:] == [100]


def test_new_name_waits_for_the_negative_ttl(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    soa = cluster.state.zones[ZONE].get(ZONE, SOA)
    assert soa is not None
    (result,) = run_commands("record add new.example.org A 192.0.2.8 --ttl 1d --wait expired")
    assert result.code == 0
    assert sleeper.sleeps == [negative_ttl(soa) + 1]
    assert "negative responses of example.org" in result.out


def test_record_of_a_class_waits_for_the_common_one(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    put(cluster, "mail", SERVER, 900)
    cluster.now_ms += 10**7
    cluster.do(CLASS.put(ClientClass("office", ("10.0.0.0/8",))))
    run_commands(
        "record set mail.example.org A 10.0.0.25 --class office --ttl 5 --wait expired",
        "class set office 10.1.0.0/16 --wait expired",
    )
    assert sleeper.sleeps == [901, 901]


def test_write_without_effect_on_dns_does_not_sleep(
    run_commands: RunCommands, cluster: FakeCluster, sleeper: Sleeper
) -> None:
    move_mail(cluster, 0)
    assert run_commands("class create office --wait expired")[0].code == 0
    assert sleeper.sleeps == []


def test_unconfirmed_write_exits_with_13(
    run_commands: RunCommands, sleeper: Sleeper, answers: dict[str, list[PeerAnswer]]
) -> None:
    answers["ns3"] = [PeerAnswer(error="timed out")]
    results = run_commands(f"{DRAIN} --wait expired", f"record ttl 1s --value {SERVER} --wait all")
    assert [result.code for result in results] == [13, 13]
    assert sleeper.sleeps == []


# --- other commands -------------------------------------------------------------------------------


def test_replace_says_when_the_old_ttl_is_forgotten(run_commands: RunCommands, cluster: FakeCluster) -> None:
    put(cluster, "shop", SERVER, 3600)
    (result,) = run_commands("service create shop.example.org --replace --check tcp://{}:80 --ttl 5s")
    assert "Resolvers may cache the old answers for up to 1 hour." in result.out
    assert "may cache them for another hour" in run_commands("explain shop.example.org A")[0].out


@pytest.mark.parametrize("record", ["ALIAS www.example.org.", "CNAME www.example.org."])
@pytest.mark.parametrize("address", [SERVER, ENDPOINT])
def test_replace_says_when_the_old_records_are_forgotten(
    run_commands: RunCommands, cluster: FakeCluster, record: str, address: str
) -> None:
    put(cluster, "shop", address, 1800)
    first, again = run_commands(*[f"record set shop.example.org {record} --replace"] * 2)
    assert "Resolvers may cache the replaced records for up to 30 minutes." in first.out
    assert "may cache" not in again.out


def test_find_says_cached_and_then_safe(
    run_commands: RunCommands, cluster: FakeCluster, answers: dict[str, list[PeerAnswer]]
) -> None:
    move_mail(cluster, 3)
    cached, published, name = run_commands(f"find {SERVER}", f"find {ENDPOINT}", "find mail.example.org")
    assert cached.code == 0
    assert cached.out.startswith("192.0.2.7 is cached until ")
    assert not any(word in published.out + name.out for word in ("cached", "safe"))
    cluster.now_ms += 58_000
    assert "safe to switch off" in run_commands(f"find {SERVER}")[0].out
    answers["ns3"] = [PeerAnswer(error="timed out")]
    (doubtful,) = run_commands(f"find {SERVER}")
    assert doubtful.code == 0
    assert "not confirmed by ns3" in doubtful.out


def test_wait_does_not_vouch_for_the_rest_of_a_push_target(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    move_mail(cluster, 600)
    cluster.do(TARGET.put(Target("knot", "rfc2136", "127.0.0.1:5300", (from_text("example.net"),))))
    for result in run_commands(
        f"wait {SERVER}", f"find {SERVER}", f"endpoint drain */{ENDPOINT} --wait expired"
    ):
        assert result.code == 0
        assert "secondaries, were not checked" in result.out
        assert "safe" not in result.out


def test_wait_says_that_it_has_not_checked_a_provider(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "node.dns.server.secondary_monitor.why_internal", lambda *_: ""
    )  # example.org is reserved
    monitor = SecondaryMonitor(
        lambda: cluster.state, NotifySettings, lambda: cluster.now_ms, EgressPolicy(), DelegationChecks()
    )
    monkeypatch.setattr("tests.support.cli.fixtures.serve_api", partial(serve, dns__monitor=monitor))
    run_commands("record add example.org NS ns.provider.net.")
    move_mail(cluster, 0)
    drain = f"endpoint drain */{ENDPOINT} --wait all"
    commands = (f"wait {SERVER}", f"find {SERVER}", drain, drain)  # the second drain writes nothing
    for result in run_commands(*commands):
        assert result.code == 0
        assert (result.out + result.err).count("were not checked (ns.provider.net)") == 1
        assert "safe" not in result.out


def test_endpoints_with_one_name_are_one_server(run_commands: RunCommands, cluster: FakeCluster) -> None:
    names = {ENDPOINT: "web1", "2001:db8::10": "web1", "192.0.2.11": "web2", "2001:db8::11": "web2"}
    endpoints = tuple(Endpoint(parse_endpoint(address), name) for address, name in names.items())
    cluster.do(PutService(msgspec.structs.replace(service(), endpoints=endpoints)))
    for address in names:
        cluster.vote(address, True)

    _, half, _, whole = run_commands(
        DRAIN, f"wait {ENDPOINT}", "endpoint drain */2001:db8::10", f"wait {ENDPOINT}"
    )
    assert half.code == 7
    assert "2001:db8::10 is the same server" in half.err
    assert whole.code == 0


def test_empty_answer_of_a_service_is_cached_only_for_its_ttl(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    cluster.do(PutService(service(ENDPOINT, "192.0.2.11", ttl=5, when_down="nodata")))
    cluster.vote(ENDPOINT, True)
    run_commands("endpoint drain www.example.org/192.0.2.11")
    cluster.now_ms += 600_000
    cluster.vote(ENDPOINT, False)
    assert not cluster.state.services[WWW].published
    cluster.vote(ENDPOINT, True)
    (result,) = run_commands("endpoint undrain www.example.org/192.0.2.11")
    assert "within about 5 seconds" in result.out
