"""Problems reach metrics and receivers without a request, whichever component reports them."""

import asyncio
import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
import structlog
from msgspec import structs

from node.api_types.problems import StatusProblem
from node.cluster.cluster_tables import ClusterTables
from node.cluster.peers import DEADLINE_S, PeerAnswer
from node.daemon import problem_monitor
from node.daemon.problem_monitor import ProblemMonitor
from node.dns.server.transfer_clients import TransferClients
from node.monitoring.cluster_status import monitor_row
from node.notify.alarm_file import FILE_NAME
from node.notify.alarms import CONFIRMING_ROUNDS, Alarm
from node.notify.problems import ROUND_S, START_ROUNDS
from node.notify.settings import NotifierSettings, Receiver, Webhook
from node.state.apply.push_targets import TARGET
from node.state.notification import Notification
from node.util import logs
from node.util.faults import INTERNAL_ERROR_S, Fault, Faults, faults
from node.util.tasks import log_loop_error, start_task
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, FakeCluster
from tests.support.api.replicas import with_replicas
from tests.support.api.status import as_json, decided, peers, read_node, read_status
from tests.support.probe.virtual_time import run_virtually

SETTINGS = NotifierSettings("prod", {"ops": Receiver("ops", Webhook("https://hooks.example.net/"))})
TABLE = Fault("answers_slow", "warning", "the answer table has failed")


@pytest.fixture(autouse=True)
def _restore_logging() -> Iterator[None]:
    configuration = structlog.get_config()
    yield
    structlog.configure(**configuration)


@pytest.fixture
def cluster() -> FakeCluster:
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.do(TARGET.delete("knot"))
    return decided(cluster)


class Watched:
    """The problem monitor of one node; ``answers`` holds the responses of the other nodes."""

    def __init__(self, cluster: FakeCluster, data_dir: Path | None = None, **fields: Any) -> None:
        self.answers = peers(cluster)
        self.asked: list[Sequence[str]] = []
        self.received: list[tuple[str, str]] = []
        propose = partial(cluster.propose, reason="", timeout_s=5.0, request_id=None)
        context = cluster.context(
            cluster__propose=propose, cluster__digest=self._refuse_digest, notifier__settings=SETTINGS, **fields
        )
        self.context = context
        self.findings = context.findings
        self.monitor = ProblemMonitor(context, self._send, data_dir=data_dir)
        self.monitor._peers.ask = self.monitor._replicas.ask = self._ask  # type: ignore[method-assign,assignment]

    def _refuse_digest(self) -> tuple[int, str]:
        raise AssertionError("the digest costs too much for every round")

    async def _ask(self, _path: str, replicas: Sequence[str] = ()) -> dict[str, PeerAnswer]:
        self.asked.append(replicas)
        return {name: answer for name, answer in self.answers.items() if name in (replicas or ("ns2", "ns3"))}

    async def _send(self, _receiver: Receiver, notifications: Sequence[Notification], _node: str) -> str:
        self.received += [(sent.name, sent.event.subject) for sent in notifications]
        return "HTTP 200"

    def run(self, rounds: int = 2 * START_ROUNDS) -> None:
        async def run_rounds() -> None:
            for _ in range(rounds):
                await self.monitor.check_once()
                await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))

        asyncio.run(run_rounds())


def test_fault_becomes_status_metric_and_notification(cluster: FakeCluster) -> None:
    watched = Watched(cluster)
    watched.run()
    assert watched.findings.counts == {}
    assert watched.received == []
    faults.begin(TABLE)
    watched.run()
    status = read_status(cluster.context(), peers(cluster))
    assert status["health"] == "degraded"
    assert status["problems"][0]["text"] == "ns1: the answer table has failed"
    assert watched.findings.counts == {("answers_slow", "warning"): 1}
    faults.end(TABLE.code)
    watched.run()
    assert watched.findings.counts == {}
    assert watched.received == [("problem.started", "answers_slow ns1"), ("problem.ended", "answers_slow ns1")]


def test_nodes_tell_each_other_which_receivers_they_cannot_read(cluster: FakeCluster) -> None:
    """A receiver in the file wins over a stored one of the same name."""
    settings = replace(SETTINGS, unreadable={"in_file": "no such file"})
    stored = {
        ("receiver", "stored"): "wrong key",
        ("receiver", "ops"): "wrong key",
        ("tsig", "key"): "wrong key",
    }
    other = cluster.context(notifier__settings=settings, tables=ClusterTables(unreadable=stored))
    names = monitor_row(other).unreadable_receivers
    watched = Watched(cluster)
    for node, value in (("ns2", names), ("ns3", 5)):
        watched.answers[node] = PeerAnswer({**(watched.answers[node].row or {}), "unreadable_receivers": value})
    watched.run(1)
    assert watched.context.notifier.unable_nodes == {"in_file": {"ns2"}, "stored": {"ns2"}}


def test_transfer_clients_reach_other_nodes_and_outlast_a_restart(cluster: FakeCluster, tmp_path: Path) -> None:
    def start(data_dir: Path | None) -> tuple[Watched, TransferClients]:
        watched = Watched(cluster, data_dir)
        clients = TransferClients(lambda: {from_text("xfr")}, lambda: cluster.now_ms)
        watched.context.dns.monitor.transfer_clients = clients
        return watched, clients

    zone = next(iter(cluster.state.zones.values()))
    other, clients = start(None)
    clients.note_transfer(zone, "203.0.113.51", from_text("xfr"))
    watched, _ = start(tmp_path)
    watched.answers["ns2"] = PeerAnswer(as_json(monitor_row(other.context)))
    watched.run(1)
    restarted, clients = start(tmp_path)
    restarted.run(1)
    assert [target.host for target in clients.find(zone.name)] == ["203.0.113.51"]


def test_node_that_is_down_is_in_the_event_list(cluster: FakeCluster) -> None:
    watched = Watched(cluster)
    second, third = cluster.replica.peers
    cluster.replica = replace(cluster.replica, peers=(second, replace(third, connected=False)))
    watched.run()
    event = cluster.state.events[cluster.state.events_next - 1]
    assert [("node.down", "ns3")] == [(event.kind, event.subject)] == watched.received


def test_node_that_was_cut_off_does_not_blame_another_when_it_returns(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    connected = cluster.replica
    unreachable = StatusProblem("node_unreachable", "ns3", "warning", "ns3 is unreachable", None, [])

    def find_just_before_the_link_returns(*_: object) -> list[StatusProblem]:
        cluster.replica = connected
        return [unreachable]

    watched = Watched(cluster)
    cluster.replica = replace(connected, role="follower", leader=None, has_quorum=False)
    monkeypatch.setattr(problem_monitor, "find_own_problems", lambda *_: [unreachable])
    watched.run()
    monkeypatch.setattr(problem_monitor, "find_own_problems", find_just_before_the_link_returns)
    watched.run(1)
    assert not watched.monitor.alarms.is_raised("ns3")

    watched.run()  # now it has a quorum, and still misses ns3
    assert watched.received == [("node.down", "ns3")]


@pytest.mark.parametrize("moments", [[True], [True, False], [False, True]], ids=["all", "ends", "begins"])
def test_node_that_is_behind_alerts_only_about_itself(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, moments: list[bool]
) -> None:
    """``moments`` says whether it is behind at the start of a round, and at its end."""
    problems = [
        StatusProblem("node_unreachable", "ns3", "warning", "ns3 is unreachable", None, []),
        StatusProblem("node_behind", "ns1", "warning", "ns1 is behind", None, []),
    ]
    watched = Watched(cluster)
    monkeypatch.setattr(problem_monitor, "find_own_problems", lambda *_: problems)
    is_behind = itertools.cycle(moments)
    monkeypatch.setattr(type(watched.context), "behind_reason", lambda _: "behind" if next(is_behind) else "")
    watched.run()
    assert watched.received == [("problem.started", "node_behind ns1")]


def test_lost_quorum_is_not_sent_while_another_node_tells_of_a_majority(cluster: FakeCluster) -> None:
    """With a small MTU, pings arrive but no status does. So this node does not wait for those with a quorum."""
    cluster.replica = replace(
        cluster.replica, role="follower", leader=None, has_quorum=False, hears_of_majority=True
    )
    watched = Watched(cluster)
    watched.answers = {}
    watched.run()
    assert ("quorum.lost", "cluster") not in watched.received

    cluster.replica = replace(cluster.replica, hears_of_majority=False)
    watched.run(1)
    assert ("quorum.lost", "cluster") in watched.received


def test_old_news_of_a_hanging_raft_thread_holds_back_no_lost_quorum(cluster: FakeCluster) -> None:
    cluster.replica = replace(
        cluster.replica, role="follower", leader=None, has_quorum=False, hears_of_majority=True
    )
    watched = Watched(cluster, cluster__blocked_s=lambda: 600.0)
    watched.answers = {}
    watched.run()
    assert ("quorum.lost", "cluster") in watched.received


def test_removed_node_reports_only_its_removal(cluster: FakeCluster) -> None:
    peers_apart = tuple(replace(peer, connected=False) for peer in cluster.replica.peers)
    cluster.replica = replace(
        cluster.replica, role="follower", leader=None, has_quorum=False, peers=peers_apart, is_disowned=True
    )
    watched = Watched(cluster)
    watched.run()
    assert watched.findings.counts == {("node_removed", "warning"): 1}
    assert watched.received == [("problem.started", "node_removed ns1")]


def test_failed_check_is_a_problem_and_ends_no_other(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(cluster)
    faults.begin(TABLE)
    watched.run()
    monkeypatch.setattr(problem_monitor, "find_own_problems", lambda *_: 1 / 0)
    watched.run()
    assert watched.received == [
        ("problem.started", "answers_slow ns1"),
        ("problem.started", "check_failed ns1"),
    ]


def test_problem_of_a_replica_is_sent_and_shown_by_the_leader(cluster: FakeCluster) -> None:
    with_replicas(cluster)
    replica = Watched(cluster, node="r0", cluster__status=lambda: replace(cluster.replica, role="learner"))
    replica.run()
    assert replica.asked == []
    assert replica.received == []
    faults.begin(TABLE)
    replica.run()
    assert replica.received == [("problem.started", "answers_slow r0")]
    row = as_json(monitor_row(cluster.context(node="r0", findings=replica.findings)))
    faults.end(TABLE.code)

    leader = Watched(cluster)
    leader.answers["r0"] = leader.answers["r1"] = PeerAnswer(row)
    leader.run()
    assert leader.received.count(("problem.started", "answers_slow r0")) == 1
    assert leader.monitor._of_replicas["r1"] == [], "a replica speaks only of itself"
    cluster.replica = replace(cluster.replica, role="follower")
    leader.run()
    assert ("problem.ended", "answers_slow r0") not in leader.received
    cluster.replica = replace(cluster.replica, role="leader")
    leader_row = read_node(cluster.context(findings=leader.findings))
    status = read_status(cluster.context(node="ns2"), peers(cluster) | {"ns1": PeerAnswer(leader_row)})
    assert "r0: the answer table has failed" in [problem["text"] for problem in status["problems"]]


def test_push_target_that_is_behind() -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    decided(cluster).now_ms += 60_000
    watched = Watched(cluster)
    watched.run()
    assert watched.received == [("problem.started", "push_behind knot")]


def test_setting_without_effect_in_a_service_that_is_up(cluster: FakeCluster) -> None:
    ((fqdn, known),) = cluster.state.services.items()
    endpoints = tuple(structs.replace(endpoint, site="") for endpoint in known.service.endpoints)
    service = structs.replace(known.service, prefer="site", endpoints=endpoints)
    services = cluster.state.services.set(fqdn, structs.replace(known, service=service))
    cluster.state = structs.replace(cluster.state, services=services)
    watched = Watched(cluster)
    watched.run()
    assert watched.received == [("problem.started", "setting_without_effect www.example.org")]


def test_task_that_dies_is_critical() -> None:
    async def fail() -> None:
        raise ZeroDivisionError("a secret")

    async def main() -> None:
        await start_task(fail(), "renews signatures")

    asyncio.run(main())
    (fault,) = faults.present()
    assert fault.code == "task_failed"
    assert fault.severity == "critical"
    assert "the task that renews signatures has stopped" in fault.text
    assert "a secret" not in fault.text


def test_logged_exceptions_are_problems() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(log_loop_error)
        loop.call_soon(lambda: 1 / 0)
        await asyncio.sleep(0)

    structlog.configure(processors=[logs._report_exception, structlog.processors.KeyValueRenderer()])
    structlog.get_logger().error("certificate.refused")
    assert faults.present() == []
    structlog.get_logger().exception("lease.failed")
    asyncio.run(main())
    assert [fault.code for fault in faults.present()] == ["internal_error"] * 2
    assert '"lease.failed"' in faults.present()[0].text


def test_internal_error_ends_by_itself() -> None:
    now_s = 0.0
    own = Faults(lambda: now_s)
    own.note_internal_error("lease.failed")
    own.begin(TABLE)
    assert len(own.present()) == 2
    now_s += INTERNAL_ERROR_S
    assert own.present() == [TABLE]


def test_links_prefer_working_nodes_with_a_public_certificate(cluster: FakeCluster) -> None:
    watched = Watched(cluster, api_url="https://192.0.2.1:7380")
    watched.answers["ns2"].row.update(state="halted", public_url="https://two.example.net:7380")
    watched.answers["ns3"].row.update(public_url="https://three.example.net:7380")
    watched.run(1)
    assert list(watched.context.notifier.dashboards.values()) == [
        "https://three.example.net:7380",
        "https://192.0.2.1:7380",
    ]

    watched.context.file.find_public_host = lambda: "one.example.net"
    assert monitor_row(watched.context).public_url == "https://one.example.net:7380"


@pytest.mark.parametrize(("raised_by", "is_own"), [("ns1", True), ("ns2", False)])
def test_restart_resumes_the_open_alarms_of_lost_delegations(
    cluster: FakeCluster, tmp_path: Path, raised_by: str, is_own: bool
) -> None:
    alarm = partial(Alarm, severity="warning", text="", command="", node=raised_by, version=1, at_ms=1, index=1)
    alarms = [
        alarm("delegation_lost", "lost.com"),
        alarm("delegation_lost", "renewed.com", has_ended=True),
        alarm("ds_mismatch", "signed.com"),
    ]
    (tmp_path / FILE_NAME).write_bytes(msgspec.json.encode(alarms))
    context = cluster.context()
    ProblemMonitor(context, AsyncMock(), data_dir=tmp_path)
    assert context.delegations.lost_before == {from_text("lost.com"): is_own}


@pytest.mark.parametrize(
    ("code", "has_ended", "checks"),
    [
        ("delegation_lost", False, CONFIRMING_ROUNDS),
        ("ds_mismatch", False, CONFIRMING_ROUNDS),
        ("ds_mismatch", True, 0),
        ("signatures_end", False, 0),
    ],
)
def test_alarm_of_another_node_is_checked_for_a_few_rounds(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, code: str, has_ended: bool, checks: int
) -> None:
    watched = Watched(cluster)
    checked: list[bytes] = []
    monkeypatch.setattr(watched.context.delegations, "check_soon", checked.append)
    alarm = Alarm(code, "lost.com", "warning", "", "", "ns2", version=1, at_ms=0, index=0, has_ended=has_ended)
    row = {**(watched.answers["ns2"].row or {}), "alarms": [msgspec.to_builtins(alarm)]}
    watched.answers["ns2"] = PeerAnswer(row)
    watched.run(3 * CONFIRMING_ROUNDS)
    assert checked == [from_text("lost.com")] * checks


def test_silent_voter_and_replica_do_not_delay_the_next_round(cluster: FakeCluster) -> None:
    monitor = Watched(cluster).monitor
    starts_s = []

    async def wait_for_both() -> None:
        starts_s.append(asyncio.get_running_loop().time())
        await asyncio.sleep(2 * DEADLINE_S)

    async def run_rounds() -> None:
        await monitor.start()
        await asyncio.sleep(4 * ROUND_S)
        await monitor.stop()

    monitor.check_once = wait_for_both  # type: ignore[method-assign]
    run_virtually(run_rounds)
    assert starts_s[1] - starts_s[0] == pytest.approx(ROUND_S)


def test_failure_in_one_check_does_not_hold_back_other_alerts(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(cluster)
    monkeypatch.setattr("node.monitoring.cluster_problems.find_class_problems", lambda *_: 1 / 0)
    watched.run()
    faults.begin(TABLE)
    watched.run()
    faults.end(TABLE.code)
    watched.run()
    assert watched.received == [
        ("problem.started", "check_failed ns1"),
        ("problem.started", "answers_slow ns1"),
        ("problem.ended", "answers_slow ns1"),
    ]


def test_check_that_fails_does_not_end_its_own_alert(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(cluster)
    faults.begin(TABLE)
    watched.run()
    monkeypatch.setattr("node.monitoring.cluster_problems.find_fault_problems", lambda *_: 1 / 0)
    watched.run()
    assert watched.received == [
        ("problem.started", "answers_slow ns1"),
        ("problem.started", "check_failed ns1"),
    ]


def test_check_that_fails_since_a_restart_does_not_end_its_alert(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    faults.begin(TABLE)
    former = Watched(cluster, tmp_path)
    former.run()
    asyncio.run(former.monitor.stop())
    watched = Watched(cluster, tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("node.monitoring.cluster_problems.find_fault_problems", lambda *_: 1 / 0)
        watched.run()
    assert watched.received == [("problem.started", "check_failed ns1")]
    faults.end(TABLE.code)
    watched.run()
    assert ("problem.ended", "answers_slow ns1") in watched.received


def test_failed_row_of_a_node_does_not_end_its_alert(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(cluster)
    faults.begin(TABLE)
    watched.run()
    monkeypatch.setattr("node.monitoring.cluster_status.local_row", lambda *_, **__: 1 / 0)
    watched.run()
    assert ("problem.started", "check_failed ns1") in watched.received
    assert ("problem.ended", "answers_slow ns1") not in watched.received


def test_status_shows_a_failed_check_that_only_the_monitor_runs(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    watched = Watched(cluster)
    monkeypatch.setattr(type(watched.context.zone_checks), "scan_signatures", lambda *_: 1 / 0)
    watched.run()
    status = read_status(cluster.context(findings=watched.findings), peers(cluster))
    assert [problem["code"] for problem in status["problems"]] == ["check_failed"]
