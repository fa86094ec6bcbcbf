"""Replicas that are away, too old or without the encryption secret block nothing, and the status reports them."""

import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import dns.rcode
import pytest
import requests

from node.cli.errors import ExitCode
from raft.formats import FORMAT
from tests.live.cluster.local_cluster import ANY_HEALTH, LocalCluster
from tests.support.wait import wait_until

pytestmark = pytest.mark.live

VOTER = "ns1"
REPLICA = "ns2"
OTHER_REPLICA = "ns3"
ENCRYPTION = '[encryption]\nsecret = "file:secret"\n'
NEXT_VERSION = "import raft.formats; raft.formats.FORMAT += 1"
"""Makes a node read one more log format."""
SHORT_LOG = "import raft.storage.compaction; raft.storage.compaction.TRAILING_ENTRIES = 10"
"""Makes a node drop the entries in its snapshot, instead of keeping thousands."""
PATIENCE_S = 60


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """A voter and two replicas, not started."""
    cluster = LocalCluster(tmp_path)
    for name in (VOTER, REPLICA, OTHER_REPLICA):
        configure(cluster, name, ENCRYPTION)
    yield cluster
    cluster.stop()


def configure(cluster: LocalCluster, name: str, more: str) -> None:
    cluster.configure(name, VOTER, REPLICA, OTHER_REPLICA, replicas=(REPLICA, OTHER_REPLICA), more=more)
    path = cluster.folder / f"{name}.toml"
    path.write_text(path.read_text().replace("[raft]\n", "[raft]\nsnapshot_every = 100\n"))


def start_with_record(cluster: LocalCluster, *replicas: str) -> None:
    for name in (VOTER, *replicas):
        cluster.start(name)
    is_listed = OTHER_REPLICA in (cluster.folder / f"{VOTER}.toml").read_text()
    if is_listed and OTHER_REPLICA not in replicas:  # the first start would wait for it
        cluster.wait_for_api(VOTER)
        cluster.qdns("node", "bootstrap", "-c", f"{VOTER}.toml", "--node", VOTER, "--yes")
    wait_answer(cluster, VOTER, "ns1")
    put(cluster, "before")
    for name in replicas:
        wait_answer(cluster, name, "before")


def put(cluster: LocalCluster, label: str, query: str = "") -> requests.Response:
    url = f"{cluster.url(VOTER)}/v1/zones/example.org/rrsets/{label}.example.org/A{query}"
    response = requests.put(url, json={"ttl": 300, "rdatas": ["192.0.2.1"]}, timeout=30)
    assert response.ok, response.text
    return response


def get(cluster: LocalCluster, name: str, path: str) -> requests.Response:
    return requests.get(f"{cluster.url(name)}{path}", timeout=10)


def wait_answer(cluster: LocalCluster, name: str, label: str) -> None:
    def is_answered() -> bool:
        with contextlib.suppress(requests.RequestException):
            return get(cluster, name, "/healthz").ok and bool(cluster.ask(name, f"{label}.example.org").answer)
        return False

    wait_until(is_answered, f"{name} answers for {label}", PATIENCE_S, every_s=0.1)


def wait_state(cluster: LocalCluster, by: str, name: str, state: str) -> dict[str, Any]:
    """Wait until one node shows another in this state; return the status."""
    status: dict[str, Any] = {}

    def is_shown() -> bool:
        with contextlib.suppress(requests.RequestException):
            status.update(cluster.status(by))
        return any((row["name"], row["state"]) == (name, state) for row in status.get("nodes", ()))

    wait_until(is_shown, f"{by} shows {name} as {state}", PATIENCE_S, every_s=0.1)
    return status


def wait_metric(cluster: LocalCluster, name: str, line: str) -> None:
    wait_until(lambda: line in get(cluster, name, "/metrics").text, f"{name} has {line}", PATIENCE_S, 0.1)


def problem_texts(cluster: LocalCluster, by: str) -> dict[str, str]:
    """Return the texts of the problems by code."""
    return {problem["code"]: problem["text"] for problem in cluster.status(by)["problems"]}


def assert_halted(cluster: LocalCluster, reason: str) -> None:
    """The replica stops answering, and every place says why."""
    wait_state(cluster, VOTER, VOTER, "ready")

    def reports_only_the_halt(by: str) -> bool:
        problems = problem_texts(cluster, by)
        return reason in problems.get("node_halted", "") and "no_quorum" not in problems

    for by in (REPLICA, VOTER):
        wait_state(cluster, by, REPLICA, "halted")
        # A restarted replica can halt before it has connected to the voter.
        wait_until(partial(reports_only_the_halt, by), f"{by} says why, and has a quorum", PATIENCE_S, 0.1)
    wait_until(lambda: reason in (cluster.folder / f"{REPLICA}.log").read_text(), "the reason is logged")
    readiness = get(cluster, REPLICA, "/readyz")
    assert readiness.status_code == 503
    assert reason in readiness.text

    def has_stopped() -> bool:
        return (
            "a majority of the nodes works without this one" in get(cluster, REPLICA, "/readyz?noleader").text
        )

    wait_until(has_stopped, "its anycast route is withdrawn", PATIENCE_S)
    assert get(cluster, REPLICA, "/healthz").ok
    wait_metric(cluster, REPLICA, "qdns_raft_halted 1")
    wait_metric(cluster, VOTER, f'qdns_raft_peer_halted{{peer="{REPLICA}"}} 1')
    assert reason in put(cluster, "after", "?wait=all").json()["unconfirmed"][REPLICA]
    # The replica answers SERVFAIL only while it hears of a working majority. After a slow restart of the voter, it
    # may have heard nothing for too long, and then answers normally for a while.
    wait_until(
        lambda: cluster.ask(REPLICA, "before.example.org").rcode() == dns.rcode.SERVFAIL,
        "it answers SERVFAIL",
        PATIENCE_S,
    )


def restart(cluster: LocalCluster, name: str, *patches: str) -> None:
    cluster.terminate(name)
    (cluster.folder / f"{name}.log").unlink()
    program = "; ".join((*patches, "import runpy; runpy.run_module('node', run_name='__main__')"))
    cluster.start(name, ("-c", program))


def compact_log(cluster: LocalCluster) -> None:
    """Write until a node that is behind needs the voter's snapshot."""
    for number in range(150):
        put(cluster, f"w{number}")
    wait_until(lambda: "snapshot.written" in (cluster.folder / f"{VOTER}.log").read_text(), "a snapshot")


def assert_caught_up(cluster: LocalCluster) -> None:
    wait_answer(cluster, REPLICA, "after")
    wait_state(cluster, VOTER, REPLICA, "connected")
    wait_until(
        lambda: (
            cluster.status(VOTER, "local")["state_digest"] == cluster.status(REPLICA, "local")["state_digest"]
        ),
        "both nodes have one digest",
        PATIENCE_S,
    )


def finish_upgrade(cluster: LocalCluster) -> str:
    wait_state(cluster, VOTER, VOTER, "ready")
    return cluster.qdns("upgrade", "finish", "--yes", by=VOTER)


@pytest.mark.safety
def test_old_replica_halts_at_new_format(cluster: LocalCluster) -> None:
    start_with_record(cluster, REPLICA)
    restart(cluster, VOTER, NEXT_VERSION)
    wait_state(cluster, VOTER, REPLICA, "connected")
    wait_state(cluster, VOTER, VOTER, "ready")
    assert f"upgrade {REPLICA} next" in cluster.qdns(
        "upgrade", "finish", "--yes", by=VOTER, code=ExitCode.CONFLICT
    )
    cluster.terminate(REPLICA)
    wait_state(cluster, VOTER, REPLICA, "unreachable")
    assert f"before they return: {REPLICA}" in finish_upgrade(cluster)
    cluster.start(REPLICA)
    assert_halted(cluster, "upgrade this node")
    assert cluster.status(VOTER)["format"] == {"present": FORMAT + 1, "newest": FORMAT + 1, "blocked_by": []}
    assert f"{REPLICA} has halted and receives" in cluster.qdns("status", by=VOTER, code=ANY_HEALTH)
    assert "has halted and has " in cluster.qdns("status", by=REPLICA, code=ANY_HEALTH)
    restart(cluster, REPLICA)
    assert_halted(cluster, "upgrade this node")
    restart(cluster, VOTER, NEXT_VERSION)
    assert_halted(cluster, "upgrade this node")
    restart(cluster, REPLICA, NEXT_VERSION)
    assert_caught_up(cluster)


@pytest.mark.safety
@pytest.mark.parametrize("reason", ["upgrade this node", "this node cannot sign"])
def test_replica_keeps_its_data_if_snapshot_is_unusable(cluster: LocalCluster, reason: str) -> None:
    configure(cluster, REPLICA, "")
    start_with_record(cluster, REPLICA)
    cluster.terminate(REPLICA)
    wait_state(cluster, VOTER, REPLICA, "unreachable")
    if reason == "upgrade this node":
        restart(cluster, VOTER, NEXT_VERSION, SHORT_LOG)
        wait_answer(cluster, VOTER, "before")
        finish_upgrade(cluster)
    else:
        restart(cluster, VOTER, SHORT_LOG)
        wait_state(cluster, VOTER, VOTER, "ready")
        cluster.qdns("dnssec", "sign", "example.org", by=VOTER)
    compact_log(cluster)
    cluster.start(REPLICA)
    assert_halted(cluster, reason)
    restart(cluster, REPLICA)
    assert_halted(cluster, reason)
    configure(cluster, REPLICA, ENCRYPTION)
    restart(cluster, REPLICA, NEXT_VERSION)
    assert_caught_up(cluster)
    wait_until(lambda: "snapshot.received" in (cluster.folder / f"{REPLICA}.log").read_text(), "a snapshot")


@pytest.mark.safety
def test_replica_without_secret(cluster: LocalCluster) -> None:
    configure(cluster, REPLICA, "")
    start_with_record(cluster, REPLICA)
    refusal = cluster.qdns("dnssec", "sign", "example.org", by=VOTER, code=ExitCode.CONFLICT)
    assert f"{REPLICA} has no [encryption] secret" in refusal
    assert OTHER_REPLICA not in refusal
    cluster.terminate(REPLICA)
    wait_state(cluster, VOTER, REPLICA, "unreachable")
    cluster.qdns("dnssec", "sign", "example.org", by=VOTER)
    cluster.start(REPLICA)
    assert_halted(cluster, "this node cannot sign")
    cluster.qdns("zone", "create", "example.net", "--ns", "ns1.example.org", by=VOTER)
    cluster.qdns("dnssec", "sign", "example.net", by=VOTER)
    configure(cluster, REPLICA, ENCRYPTION)
    restart(cluster, REPLICA)
    assert_caught_up(cluster)


def is_healthy(cluster: LocalCluster, by: str) -> bool:
    status = cluster.status(by)
    return (status["health"], status["problems"]) == ("healthy", [])


def wait_output(
    cluster: LocalCluster, text: str, *words: str, by: str, count: int = 1, code: tuple[int, ...] = (0,)
) -> None:
    """Repeat a command until it prints a text so often. A node waits only a second for the status of another."""
    wait_until(
        lambda: cluster.qdns(*words, by=by, code=code).count(text) >= count,
        f"qdns {' '.join(words)} by {by} prints {text}",
        PATIENCE_S,
    )


def test_status_of_replicas(cluster: LocalCluster) -> None:
    start_with_record(cluster, REPLICA, OTHER_REPLICA)
    for by in (VOTER, REPLICA):
        wait_state(cluster, by, OTHER_REPLICA, "connected")
        # A replica shares its problems every few seconds, so the first report may still say that it is starting.
        wait_until(partial(is_healthy, cluster, by), f"{by} reports no problems", PATIENCE_S)
        wait_output(cluster, "1 node, 2 of 2 replicas running", "status", by=by, code=ANY_HEALTH)
    for path in ("/", "/nodes", "/zones", "/v1/nodes"):
        assert get(cluster, VOTER, path).ok
    for by in (VOTER, REPLICA):
        wait_output(cluster, "● ready", "node", "show", OTHER_REPLICA, by=by)
        query = ("query", "before.example.org", f"@{OTHER_REPLICA}")
        wait_output(cluster, "192.0.2.1", *query, by=by, code=(ExitCode.DONE, ExitCode.UNREACHABLE))
    wait_output(cluster, "192.0.2.1", "query", "before.example.org", "--all", by=VOTER, count=3)
    cluster.terminate(VOTER)
    wait_state(cluster, REPLICA, VOTER, "unreachable")
    problems = wait_state(cluster, REPLICA, OTHER_REPLICA, "unknown")["problems"]
    unreachable_texts = [problem["text"] for problem in problems if problem["code"] == "node_unreachable"]
    assert len(unreachable_texts) == 1
    assert OTHER_REPLICA not in unreachable_texts[0]
    wait_until(lambda: "this node reaches 0 of 1 node" in str(cluster.status(REPLICA)["problems"]), "no quorum")


def test_replica_refuses_to_restore(cluster: LocalCluster) -> None:
    (cluster.folder / "backup").touch()
    output = cluster.qdns("restore", "backup", "-c", f"{REPLICA}.toml", "--node", REPLICA, code=ExitCode.CONFIG)
    assert "is a replica and cannot restore a backup" in output


@pytest.mark.safety
def test_voters_are_restored_while_the_replica_answers(cluster: LocalCluster) -> None:
    """The steps of "Restore from a replica" in docs/guides/backup.md, if one file lists all nodes."""
    voters = (VOTER, "ns3")
    for name in (*voters, REPLICA):
        cluster.configure(name, *voters, REPLICA, replicas=(REPLICA,))
        cluster.start(name)
    wait_answer(cluster, VOTER, "ns1")
    put(cluster, "before")
    wait_answer(cluster, REPLICA, "before")
    for name in voters:
        cluster.terminate(name)
        cluster.qdns("node", "set-aside", "--data", f"data/{name}")
        cluster.configure(name, *voters)

    cluster.qdns("backup", "create", "replica.qdns", "--data", f"data/{REPLICA}", "-c", f"{REPLICA}.toml")
    cluster.start(VOTER, command=("restore", "replica.qdns"))
    cluster.wait_for_api(VOTER)
    cluster.start("ns3")
    for name in (*voters, REPLICA):
        wait_answer(cluster, name, "before")
    cluster.qdns("node", "create", REPLICA, "--raft", f"{cluster.address(REPLICA)}:7300", "--replica", by=VOTER)
    cluster.terminate(REPLICA)
    cluster.qdns("node", "set-aside", "--data", f"data/{REPLICA}")
    cluster.start(REPLICA)
    put(cluster, "after")
    wait_answer(cluster, REPLICA, "after")


@pytest.mark.safety
def test_replica_that_is_only_in_its_own_file(cluster: LocalCluster) -> None:
    cluster.configure(VOTER, VOTER, more=ENCRYPTION)
    cluster.configure(REPLICA, VOTER, REPLICA, replicas=(REPLICA,), more=ENCRYPTION)
    start_with_record(cluster)
    add = ("node", "add", REPLICA, "--raft", f"{cluster.address(REPLICA)}:7300", "--replica")
    assert "start it now" in cluster.qdns(*add, by=VOTER)
    cluster.start(REPLICA)
    wait_answer(cluster, REPLICA, "before")
    assert "already a node" in cluster.qdns(*add, by=VOTER, code=ExitCode.CONFLICT)
    assert put(cluster, "after", "?wait=all").status_code == 200

    def is_shown_as_ready() -> bool:
        row = get(cluster, VOTER, f"/v1/nodes/{REPLICA}").json()
        return ("ready", cluster.url(REPLICA)) == (row["state"], row["api"])

    wait_until(is_shown_as_ready, "the voter knows the replica's state and URL", PATIENCE_S, 0.1)
    assert "config_drift" not in problem_texts(cluster, REPLICA)

    write = ("record", "set", "a.example.org", "A", "192.0.2.1")
    assert "replicas accept no writes" in cluster.qdns(*write, by=REPLICA, code=ExitCode.USAGE)
    assert "no voter answered" in cluster.qdns(
        *write, "--api", f"{cluster.url(REPLICA)},{cluster.url(OTHER_REPLICA)}", code=ExitCode.UNREACHABLE
    )

    cluster.terminate(REPLICA)
    status = wait_state(cluster, VOTER, REPLICA, "unreachable")
    assert cluster.url(REPLICA) == status["nodes"][-1]["api"]
    assert put(cluster, "away", "?wait=all").status_code == 200
    assert f"next: start {REPLICA}" in cluster.qdns("node", "show", REPLICA, by=VOTER)


def test_dnssec_commands_warn_of_replicas(cluster: LocalCluster) -> None:
    configure(cluster, REPLICA, "")
    start_with_record(cluster)
    warning = f"unreachable replicas get no new signatures: {REPLICA}, {OTHER_REPLICA}."
    assert warning in cluster.qdns("dnssec", "sign", "example.org", by=VOTER)
    cluster.start(REPLICA)
    wait_state(cluster, VOTER, REPLICA, "halted")
    for words in (("status",), ("status", "example.org"), ("ds", "example.org", "-o", "json")):
        output = cluster.qdns("dnssec", *words, by=VOTER)
        assert f"warning: halted replicas get no new signatures: {REPLICA}." in output
