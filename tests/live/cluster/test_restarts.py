"""Nodes that restart without a leader, stopped processes, and damaged data directories."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rcode
import pytest
import requests

from node.dns.worker.native import load_library
from node.dns.worker.process import stop_orphans
from node.dns.worker.udp_workers import is_supported
from raft.errors import EXIT_DISK_FAULT, EXIT_WRONG_SETUP
from raft.storage.journal_records import decode_header, replay
from tests.live.cluster.local_cluster import LocalCluster
from tests.live.processes import stopped, worker_pid
from tests.support.wait import wait_until

pytestmark = pytest.mark.live
needs_workers = pytest.mark.skipif(
    not is_supported() or load_library() is None, reason="the workers need the compiled reader"
)

NAMES = ("ns1", "ns2", "ns3")
ADDRESS = "192.0.2.7"


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster(tmp_path)
    yield cluster
    cluster.stop()


def start(
    cluster: LocalCluster, *names: str, replicas: tuple[str, ...] = (), dns_lines: str = "", workers: int = 1
) -> None:
    """Start a cluster and write www.example.org; return as soon as all nodes answer with it."""
    for name in names:
        cluster.configure(name, *names, replicas=replicas, dns=f"udp_workers = {workers}\n{dns_lines}")
        cluster.start(name)
    cluster.wait_for("ns1", **{name: "replica" if name in replicas else "voter" for name in names})
    cluster.qdns("record", "set", "www.example.org", "A", ADDRESS, by="ns1")
    for name in names:
        wait_for_answer(cluster, name, ADDRESS)


def answer(cluster: LocalCluster, name: str, *, tcp: bool = False) -> str:
    """Return the address of www.example.org, else the response code; an empty text without a response."""
    send = dns.query.tcp if tcp else dns.query.udp
    try:
        response = send(dns.message.make_query("www.example.org", "A"), cluster.address(name), 1, 5300)
    except OSError, EOFError, dns.exception.Timeout:
        return ""
    return str(response.answer[0][0]) if response.answer else dns.rcode.to_text(response.rcode())


def first_answer(cluster: LocalCluster, name: str, *, tcp: bool = False) -> str:
    """Like ``answer``, but ask until there is a response: the workers may be starting, or slow."""
    answers: list[str] = []

    def responds() -> bool:
        answers.append(answer(cluster, name, tcp=tcp))
        return bool(answers[-1])

    wait_until(responds, f"{name} responds")
    return answers[-1]


def wait_for_answer(cluster: LocalCluster, name: str, expected: str, *, tcp: bool = False) -> None:
    wait_until(lambda: answer(cluster, name, tcp=tcp) == expected, f"{name} answers {expected}")


def get(cluster: LocalCluster, name: str, path: str) -> requests.Response:
    return requests.get(cluster.url(name) + path, timeout=10)


def problems(cluster: LocalCluster, name: str) -> set[str]:
    return {problem["code"] for problem in cluster.status(name)["problems"]}


def cut_power(cluster: LocalCluster, *names: str) -> None:
    """Kill nodes with their workers."""
    for name in names:
        cluster.kill(name)
    for name in names:
        stop_orphans(cluster.folder / "data" / name / "udp_workers")


def damage_journal(cluster: LocalCluster, name: str) -> str:
    """Damage the journal of a node; return the log of its failed start."""
    cluster.terminate(name)
    data = cluster.folder / "data" / name
    journal = bytearray((data / "journal").read_bytes())
    header, begin = decode_header(bytes(journal))
    journal[replay(data, bytes(journal), begin, header.salt).offsets[-1] + 20] ^= 0xFF  # in the last entry
    (data / "journal").write_bytes(journal)
    cluster.start(name)
    assert cluster.exit_code(name) == EXIT_DISK_FAULT
    return (cluster.folder / f"{name}.log").read_text()


@pytest.mark.safety
def test_nodes_without_a_leader_answer_with_their_last_write(cluster: LocalCluster) -> None:
    start(cluster, *NAMES, "ns4", replicas=("ns4",))
    cut_power(cluster, *NAMES, "ns4")
    for name in ("ns1", "ns4"):
        cluster.start(name)
    for name in ("ns1", "ns4"):
        wait_for_answer(cluster, name, ADDRESS)
        wait_for_answer(cluster, name, ADDRESS, tcp=True)
        cluster.wait_for_api(name)  # DNS starts before the API
        wait_until(lambda n=name: get(cluster, n, "/readyz?noleader").ok, "it is ready for queries")
        assert "[!]data may be outdated: no contact" in get(cluster, name, "/readyz?noleader").text
        assert get(cluster, name, "/readyz").status_code == 503
        wait_until(lambda n=name: {"no_quorum", "node_outdated"} <= problems(cluster, n), "the status says why")
    assert "DNS queries are still answered" in cluster.qdns("status", by="ns1", code=11)
    cluster.qdns("record", "set", "www.example.org", "A", "192.0.2.8", by="ns1", code=8)
    cluster.start("ns2")

    def is_up_to_date() -> bool:
        readiness = get(cluster, "ns1", "/readyz")
        return readiness.ok and "outdated" not in readiness.text

    wait_until(is_up_to_date, "ns1 has a leader and has caught up")


def test_serve_stale_for_counts_across_restarts(cluster: LocalCluster) -> None:
    start(cluster, "ns1", "ns2", dns_lines='serve_stale_for = "8s"')
    cluster.terminate("ns2")
    wait_for_answer(cluster, "ns1", "SERVFAIL")
    cut_power(cluster, "ns1")
    cluster.start("ns1")

    def has_expired() -> bool:
        assert answer(cluster, "ns1") != ADDRESS
        with contextlib.suppress(requests.ConnectionError):
            return "data_expired" in problems(cluster, "ns1")
        return False

    wait_until(has_expired, "the status says why")
    readiness = get(cluster, "ns1", "/readyz?noleader")
    assert readiness.status_code == 503
    assert "serve_stale_for" in readiness.text
    assert first_answer(cluster, "ns1") == "SERVFAIL"
    assert first_answer(cluster, "ns1", tcp=True) == "SERVFAIL"
    cluster.start("ns2")
    wait_for_answer(cluster, "ns1", ADDRESS)


@needs_workers
def test_workers_enforce_serve_stale_for(cluster: LocalCluster) -> None:
    start(cluster, "ns1", dns_lines='serve_stale_for = "3s"')
    wait_for_answer(cluster, "ns1", ADDRESS, tcp=True)
    with stopped(cluster.pid("ns1")):
        wait_for_answer(cluster, "ns1", "SERVFAIL")
        wait_for_answer(cluster, "ns1", "SERVFAIL", tcp=True)
    wait_for_answer(cluster, "ns1", ADDRESS)
    wait_for_answer(cluster, "ns1", ADDRESS, tcp=True)


@needs_workers
@pytest.mark.parametrize("module", ["udp_worker", "tcp_worker"])
def test_stopped_worker_is_reported_and_replaced(cluster: LocalCluster, module: str) -> None:
    start(cluster, "ns1")
    wait_for_answer(cluster, "ns1", ADDRESS, tcp=True)
    with stopped(worker_pid(cluster.pid("ns1"), module)):
        wait_until(lambda: "worker_failed" in problems(cluster, "ns1"), "the status names the worker")
        assert get(cluster, "ns1", "/healthz").status_code == 503
        wait_for_answer(cluster, "ns1", ADDRESS, tcp=module == "tcp_worker")
    wait_until(lambda: get(cluster, "ns1", "/healthz").ok, "the node is healthy again")
    assert f"{module}.hung" in (cluster.folder / "ns1.log").read_text()


@pytest.mark.safety
def test_advice_for_a_damaged_single_node_works(cluster: LocalCluster) -> None:
    start(cluster, "ns1")
    cluster.qdns("record", "set", "last.example.org", "A", ADDRESS, by="ns1")
    (cluster.folder / "earlier.qdns").write_bytes(b"a good backup")
    assert "qdns restore FILE" in damage_journal(cluster, "ns1")
    cluster.qdns("backup", "create", "earlier.qdns", "-c", "ns1.toml", "--data", "data/ns1", code=7)
    assert (cluster.folder / "earlier.qdns").read_bytes() == b"a good backup"
    cluster.qdns("backup", "create", "today.qdns", "-c", "ns1.toml", "--data", "data/ns1", code=10)
    cluster.qdns("node", "set-aside", "-c", "ns1.toml", "--node", "ns1")
    cluster.start("ns1", command=("restore", "today.qdns"))
    wait_for_answer(cluster, "ns1", ADDRESS)


@needs_workers
def test_workers_of_a_failed_restart_answer_only_without_a_majority(cluster: LocalCluster) -> None:
    start(cluster, *NAMES, workers=3)
    cluster.kill("ns3")
    cluster.configure("ns3", *NAMES, dns="udp_wrokers = 3")
    cluster.start("ns3")
    assert cluster.exit_code("ns3") == EXIT_WRONG_SETUP
    wait_for_answer(cluster, "ns3", "SERVFAIL")
    assert {first_answer(cluster, "ns3") for _ in range(30)} == {"SERVFAIL"}  # each worker gets some
    assert "answers_outdated" not in problems(cluster, "ns1")
    cluster.terminate("ns2")
    wait_until(lambda: answer(cluster, "ns3") == ADDRESS, "ns3 answers again", 60)
    assert first_answer(cluster, "ns1") == ADDRESS
