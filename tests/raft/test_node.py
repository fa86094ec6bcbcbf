"""Real nodes: proposals, reads, snapshots, restarts and lost nodes."""

import errno
import socket
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from structlog.testing import capture_logs

import raft.storage.disk
from raft.consensus.outbox import Outbox
from raft.errors import EXIT_TRY_AGAIN, RaftError
from raft.membership import MembershipChange
from raft.network.tls_session import TlsSession
from raft.node import RaftNode
from raft.proposal import Committed, NotCommitted, Unknown
from raft.settings import RaftSettings
from raft.storage import compaction
from raft.storage.journal import WalJournal
from tests.raft.nodes import (
    NAMES,
    SECRET,
    RaftCluster,
    RecordingStateMachine,
    ThreeNodes,
    running_node,
    single_node_settings,
)
from tests.support.ports import free_ports
from tests.support.wait import wait_until


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[ThreeNodes]:
    cluster = ThreeNodes(tmp_path)
    cluster.start()
    yield cluster
    cluster.stop()


def test_single_node_commits() -> None:
    machine = RecordingStateMachine()
    with running_node(single_node_settings(), machine) as node:
        outcome = node.propose(b"x").result(60)
        assert isinstance(outcome, Committed)
        assert outcome.result == 1
        assert isinstance(node.read_index().result(60), Committed)
        assert node.status().ready
    assert isinstance(node.propose(b"y").result(60), NotCommitted)


def test_hint_reaches_only_the_named_voter(tmp_path: Path) -> None:
    cluster = ThreeNodes(tmp_path)
    hints: list[tuple[str, bytes]] = []
    for name, settings in cluster.settings.items():
        cluster.settings[name] = replace(
            settings, on_hint=lambda content, name=name: hints.append((name, content))
        )
    cluster.start()
    try:
        leader = cluster.leader()
        first, second = cluster.followers()
        cluster.nodes[leader].send_hint([first], b"one")
        cluster.nodes[leader].send_hint([second], b"two")
        wait_until(lambda: len(hints) >= 2, "both hints arrive")
    finally:
        cluster.stop()
    assert sorted(hints) == sorted([(first, b"one"), (second, b"two")])


def test_single_node_applies_its_log_after_a_restart(tmp_path: Path) -> None:
    with running_node(single_node_settings(tmp_path), RecordingStateMachine()) as node:
        for number in range(20):
            assert isinstance(node.propose(b"%d" % number).result(60), Committed)
    machine = RecordingStateMachine()
    with running_node(single_node_settings(tmp_path), machine) as node:
        wait_until(lambda: node.status().ready, "ready")
        assert [b"%d" % number for number in range(20)] == machine.commands


def test_every_node_accepts_proposals(cluster: ThreeNodes) -> None:
    cluster.leader()
    for name in NAMES:
        outcome = cluster.propose(name, f"from {name}")
        assert isinstance(outcome, Committed)
        assert cluster.state_machines[name].commands[-1] == f"from {name}".encode()
        assert len(cluster.state_machines[name].commands) == outcome.result


def test_followers_sync_while_the_leader_syncs(cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = cluster.leader()
    assert isinstance(cluster.propose(leader, "warm"), Committed)
    target = cluster.nodes[leader].status().last_index + 1
    threads = {cluster.nodes[name]._thread: name for name in NAMES}
    is_there = threading.Event()
    waited = list[bool]()
    fdatasync = raft.storage.disk._RealFile.fdatasync

    def watched(file: raft.storage.disk._RealFile) -> None:
        name = threads.get(threading.current_thread())
        if name is not None and cluster.nodes[name]._driver.core.engine.last_index >= target:  # type: ignore[union-attr]
            if name == leader and not waited:
                waited.append(is_there.wait(5.0))
            elif name != leader:
                is_there.set()
        fdatasync(file)

    monkeypatch.setattr(raft.storage.disk._RealFile, "fdatasync", watched)
    assert isinstance(cluster.propose(leader, "x"), Committed)
    assert waited == [True]


def test_concurrent_proposals_have_one_order(cluster: ThreeNodes) -> None:
    cluster.leader()
    futures = {
        command: cluster.nodes[name].propose(command)
        for number in range(200)
        for name in NAMES
        for command in (b"%s %d" % (name.encode(), number),)
    }
    outcomes = {command: future.result(10) for command, future in futures.items()}
    committed = {command: each for command, each in outcomes.items() if isinstance(each, Committed)}
    assert committed

    def entries(name: str) -> list[tuple[int, bytes]]:
        machine = cluster.state_machines[name]
        return list(zip(machine.indexes, machine.commands, strict=False))  # its thread may be between the two

    last = max(each.index for each in committed.values())
    wait_until(lambda: all(entries(name)[-1:] and entries(name)[-1][0] >= last for name in NAMES), "applied")
    wait_until(lambda: entries("ns1") == entries("ns2") == entries("ns3"), "all have applied the same")
    assert {command: each.index for command, each in committed.items()}.items() <= {
        command: index for index, command in entries("ns1")
    }.items()


def test_read_index_includes_writes_of_other_nodes(cluster: ThreeNodes) -> None:
    cluster.leader()
    for number in range(30):
        assert isinstance(cluster.propose(NAMES[number % 3], str(number)), Committed)
        reader = NAMES[(number + 1) % 3]
        assert isinstance(cluster.nodes[reader].read_index().result(60), Committed)
        assert cluster.state_machines[reader].commands[-1] == str(number).encode()


def test_read_index_waits_until_a_follower_has_applied(cluster: ThreeNodes) -> None:
    leader = cluster.leader()
    reader = cluster.followers()[0]
    with patch.object(cluster.nodes[reader]._driver.core, "_apply_committed"):  # type: ignore[union-attr]
        assert isinstance(cluster.propose(leader, "x"), Committed)
        read = cluster.nodes[reader].read_index(60)
        assert isinstance(cluster.nodes[reader].read_index(0.3).result(60), NotCommitted)
    assert isinstance(read.result(60), Committed)
    assert cluster.state_machines[reader].commands == [b"x"]


def test_cluster_accepts_writes_after_the_leader_stops(cluster: ThreeNodes) -> None:
    leader = cluster.leader()
    assert isinstance(cluster.propose(leader, "before"), Committed)
    cluster.stop(leader)
    (follower,) = cluster.followers()
    assert isinstance(cluster.propose(follower, "after"), Committed)


def test_stopping_leader_repeats_a_lost_transfer(cluster: ThreeNodes) -> None:
    leader = cluster.leader()
    assert isinstance(cluster.propose(leader, "before"), Committed)
    send = Outbox.send
    transfers = []

    def lose_first_transfer(outbox: Outbox, node: Any, message: Any) -> bool:
        if message["type"] == "timeout_now":
            transfers.append(message)
            if len(transfers) == 1:
                return True
        return send(outbox, node, message)

    with patch.object(Outbox, "send", lose_first_transfer):
        cluster.nodes.pop(cluster.leader()).stop(timeout_s=60)
    assert len(transfers) >= 2


def test_stopping_leader_asks_another_follower_if_the_first_does_not_take_over(cluster: ThreeNodes) -> None:
    assert isinstance(cluster.propose(cluster.leader(), "before"), Committed)
    send = Outbox.send
    asked = []

    def ignore_at_first_follower(outbox: Outbox, node: Any, message: Any) -> bool:
        if message["type"] == "timeout_now":
            asked.append(node.id)
            if node.id == asked[0]:
                return True
        return send(outbox, node, message)

    with patch.object(Outbox, "send", ignore_at_first_follower):
        cluster.nodes.pop(cluster.leader()).stop(timeout_s=20)
    assert len(set(asked)) == 2


def test_proposal_without_quorum_is_not_committed(cluster: ThreeNodes) -> None:
    survivor = cluster.leader()
    cluster.stop(*cluster.followers())
    first = cluster.propose(survivor, "lost?", 3.0)
    assert isinstance(first, Unknown | NotCommitted)
    wait_until(lambda: cluster.nodes[survivor].status().role != "leader", "steps down")
    second = cluster.propose(survivor, "refused")
    assert isinstance(second, NotCommitted)
    assert second.reason == "no-leader"
    read = cluster.nodes[survivor].read_index(2.0).result(60)
    assert isinstance(read, NotCommitted)


def test_restarted_follower_catches_up(cluster: ThreeNodes) -> None:
    leader = cluster.leader()
    away = cluster.followers()[0]
    assert isinstance(cluster.propose(leader, "one"), Committed)
    cluster.stop(away)
    for number in range(50):
        assert isinstance(cluster.propose(leader, str(number)), Committed)
    cluster.start(away)
    wait_until(
        lambda: cluster.state_machines[away].commands == cluster.state_machines[leader].commands, "caught up"
    )


def test_restart_of_all_nodes_keeps_all_entries(cluster: ThreeNodes) -> None:
    cluster.leader()
    proposed = []
    for number in range(60):
        name = NAMES[number % 3]
        assert isinstance(cluster.propose(name, str(number)), Committed)
        proposed.append(str(number).encode())
    cluster.stop()
    cluster.start()
    cluster.leader()
    assert isinstance(cluster.propose("ns1", "again"), Committed)
    wait_until(
        lambda: all(each.commands == [*proposed, b"again"] for each in cluster.state_machines.values()),
        "all is there",
    )


def test_isolated_node_does_not_raise_the_term(cluster: ThreeNodes) -> None:
    lonely = cluster.followers()[0]
    cluster.stop(*[name for name in NAMES if name != lonely])
    wait_until(lambda: cluster.nodes[lonely].status().leader is None, "the leader is missed")
    term = cluster.nodes[lonely].status().term  # not earlier: a stopping leader may have asked it to take over
    wait_until(lambda: isinstance(cluster.propose(lonely, "x", 1.0), NotCommitted), "refused")
    assert cluster.nodes[lonely].status().term == term


@pytest.fixture(name="short_log")
def _short_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compaction, "TRAILING_ENTRIES", 10)


@pytest.mark.usefixtures("short_log")
def test_restart_from_snapshot_and_log(tmp_path: Path) -> None:
    settings = replace(single_node_settings(tmp_path), snapshot_entries=300)
    with running_node(settings, RecordingStateMachine()) as node:
        futures = [node.propose(b"%d" % number, 60) for number in range(900)]
        assert all(isinstance(future.result(60), Committed) for future in futures)
        wait_until(lambda: node.status().snapshot_index > 600, "snapshots are written", 60)
        node.propose(b"last").result(60)
    machine = RecordingStateMachine()
    with running_node(settings, machine) as node:
        wait_until(lambda: node.status().ready, "ready")
        assert machine.commands == [*(b"%d" % number for number in range(900)), b"last"]
        assert len(machine.indexes) < 900  # most came with the snapshot, not entry by entry


@pytest.mark.usefixtures("short_log")
def test_follower_far_behind_gets_a_snapshot(tmp_path: Path) -> None:
    cluster = ThreeNodes(tmp_path)
    cluster.settings = {name: replace(each, snapshot_entries=100) for name, each in cluster.settings.items()}
    cluster.start()
    try:
        away = cluster.followers()[0]
        cluster.stop(away)
        for _ in range(6):
            rest = 100
            while rest:  # a busy machine may change leaders meanwhile
                leader = cluster.leader()
                futures = [cluster.nodes[leader].propose(b"x" * 200, 60) for _ in range(rest)]
                rest -= sum(isinstance(future.result(60), Committed) for future in futures)
            count = len(cluster.state_machines[leader].commands)
            wait_until(
                lambda of=cluster.nodes[leader], count=count: of.status().snapshot_index > count - 90,
                "a snapshot",
            )
        cluster.start(away)
        wait_until(
            lambda: cluster.state_machines[away].commands == cluster.state_machines[leader].commands,
            "caught up",
            60,
        )
        assert len(cluster.state_machines[away].indexes) < len(cluster.state_machines[leader].commands)
        assert isinstance(cluster.propose(away, "and on"), Committed)
        cluster.stop(away)
        cluster.start(away)
        wait_until(
            lambda: cluster.state_machines[away].commands == cluster.state_machines[leader].commands,
            "again after a restart",
        )
    finally:
        cluster.stop()


@pytest.mark.usefixtures("short_log")
def test_journal_without_its_snapshot_is_refused(tmp_path: Path) -> None:
    settings = replace(single_node_settings(tmp_path), snapshot_entries=100)
    with running_node(settings, RecordingStateMachine()) as node:
        futures = [node.propose(b"x", 60) for _ in range(150)]
        assert all(isinstance(future.result(60), Committed) for future in futures)
        engine = node._driver.core.engine  # type: ignore[union-attr]
        wait_until(lambda: engine.base_index > 1, "the journal is cut after the snapshot", 60)
    (tmp_path / "snapshot").unlink()
    with pytest.raises(RaftError, match="between them are missing"):
        RaftNode(settings, RecordingStateMachine()).start()


def test_proposal_above_the_size_limit_is_refused() -> None:
    machine = RecordingStateMachine()
    with running_node(replace(single_node_settings(), proposal_bytes_max=10), machine) as node:
        outcome = node.propose(b"x" * 11).result(60)
        assert isinstance(outcome, NotCommitted)
        assert outcome.reason == "too-large"
        assert isinstance(node.propose(b"x" * 10).result(60), Committed)
    assert machine.commands == [b"x" * 10]


def test_cluster_of_several_nodes_needs_a_data_directory() -> None:
    members = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
    node = RaftNode(RaftSettings("ns1", members, members["ns1"], "test", None, SECRET), RecordingStateMachine())
    with pytest.raises(RaftError, match="data_dir is required"):
        node.start()


def test_address_in_use_is_an_error(tmp_path: Path) -> None:
    members = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", int(members["ns1"].rpartition(":")[2])))
        taken.listen()
        node = RaftNode(
            RaftSettings("ns1", members, members["ns1"], "test", tmp_path, SECRET), RecordingStateMachine()
        )
        with pytest.raises(RaftError, match=members["ns1"]):
            node.start()


def test_failed_apply_stops_the_node() -> None:
    exit_codes: list[int] = []

    class Broken(RecordingStateMachine):
        def apply(self, index: int, command: bytes) -> object:
            raise ZeroDivisionError

    node = RaftNode(single_node_settings(), Broken(), on_fatal=exit_codes.append)
    node.start()
    outcome = node.propose(b"x").result(60)
    assert isinstance(outcome, Unknown)
    wait_until(lambda: exit_codes, "on_fatal is called")


def test_snapshot_is_written_outside_the_raft_thread(tmp_path: Path) -> None:
    threads: dict[str, set[int]] = {"applies": set(), "walks": set()}

    class Watched(RecordingStateMachine):
        def apply(self, index: int, command: bytes) -> object:
            threads["applies"].add(threading.get_ident())
            return super().apply(index, command)

        def snapshot(self) -> Iterator[bytes]:
            for each in super().snapshot():
                threads["walks"].add(threading.get_ident())
                yield each

    settings = RaftSettings("solo", {"solo": "127.0.0.1:0"}, "127.0.0.1:0", "test", tmp_path, None)
    node = RaftNode(replace(settings, snapshot_entries=5), Watched())
    node.start()
    try:
        for number in range(10):
            node.propose(b"%d" % number).result(60)
        wait_until(lambda: node.status().snapshot_index > 1, "a snapshot")
    finally:
        node.stop()
    assert threads["walks"]
    assert not threads["walks"] & threads["applies"]


def test_disk_error_in_the_last_sync_does_not_turn_a_stop_into_a_failure(tmp_path: Path) -> None:
    close = WalJournal.close

    def fail_to_close(journal: WalJournal) -> None:
        journal.add(b"never confirmed", journal[-1][1] + 1, journal.getCurrentTerm())
        with patch("os.fdatasync", side_effect=OSError(errno.EIO, "Input/output error")):
            close(journal)

    exit_codes: list[int] = []
    node = RaftNode(single_node_settings(tmp_path), RecordingStateMachine(), on_fatal=exit_codes.append)
    node.start()
    with patch.object(WalJournal, "close", fail_to_close), capture_logs() as lines:
        node.stop(60)
    assert exit_codes == []
    assert "disk.failed" in [line["event"] for line in lines]


@pytest.mark.parametrize("method", ["__init__", "feed", "encrypt"])
def test_node_ends_if_tls_lacks_memory(tmp_path: Path, method: str) -> None:
    cluster = RaftCluster(tmp_path)
    try:
        with patch.object(TlsSession, method, side_effect=MemoryError):
            for name in ("n1", "n2"):
                cluster.start(name, "n1", "n2")
            wait_until(lambda: cluster.exit_codes, "a node ends")
        assert set(cluster.exit_codes.values()) == {EXIT_TRY_AGAIN}
    finally:
        for node in cluster.nodes.values():
            node.stop()


def test_single_node_without_a_secret_runs_with_a_public_address(tmp_path: Path) -> None:
    """It does not listen there. Before its start, it has a status and refuses proposals."""
    settings = RaftSettings("solo", {"solo": "192.0.2.1:7300"}, "192.0.2.1:7300", "test", tmp_path, None)
    node = RaftNode(settings, RecordingStateMachine())
    assert not node.status().ready
    assert node.status().clock.now_ms() > 0
    assert node.blocked_s() is None
    assert isinstance(node.propose(b"x").result(0), NotCommitted)
    node.start()
    try:
        assert node.blocked_s() is not None
    finally:
        node.stop()


def test_single_node_without_a_secret_changes_its_own_address(tmp_path: Path) -> None:
    settings = RaftSettings("solo", {"solo": "192.0.2.1:7300"}, "192.0.2.1:7300", "test", tmp_path, None)
    with running_node(settings, RecordingStateMachine()) as node:
        change = MembershipChange("add", "solo", "192.0.2.2:7300")
        assert isinstance(node.change_members(change).result(60), Committed)
