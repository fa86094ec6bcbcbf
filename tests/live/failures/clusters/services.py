"""Endpoints, clocks, signatures, processes, and lost or damaged data."""

import contextlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import dns.dnssec
import dns.name
import dns.zone
from cryptography.hazmat.primitives.asymmetric import ec

from raft.errors import EXIT_DISK_FAULT
from raft.storage.set_aside import list_copies
from tests.live.cluster.faulty_endpoints import Endpoint
from tests.live.failures.incident import ADDRESS, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.live.processes import stopped, worker_pid
from tests.support.netns import Lab

HOUR_S = 3600
ENDPOINTS = [Lab.extra(number) for number in (2, 3, 4)]
FALLBACK = "198.51.100.1"
PORTS = {"one": 8081, "most": 8082, "all": 8083}
"""The port of the health check of each service."""


def tables(folder: Path) -> str:
    """Return the configuration for the scenarios of endpoints and clocks."""
    (folder / "exit-code").write_text("0")
    services = "".join(
        f'[[services]]\nfqdn = "{label}.example.org"\nhealthcheck = "tcp://{{}}:{port}"\nendpoints = {ENDPOINTS}\n'
        + (f'fallback = ["{FALLBACK}"]\n' if label == "all" else "")
        + ('fail_open = "50%"\n' if label == "most" else "")
        for label, port in PORTS.items()
    )
    return f"""{services}
[[services]]
fqdn        = "unchecked.example.org"
healthcheck = {{ exec = "plugin" }}
endpoints   = ["{ENDPOINTS[0]}"]
fallback    = ["{FALLBACK}"]

[checks.exec.plugin]
argv = ["/bin/sh", "-c", "read code < {folder}/exit-code; exit $code"]

[[zones]]
name        = "signed.test"
nameservers = ["ns1.example.org"]
"""


def _wait_until_up(incident: Incident, label: str) -> None:
    def is_up() -> bool:
        service = incident.nodes.api("GET", 1, f"/v1/services/{label}.example.org", timeout_s=60).json()
        return {endpoint["verdict"] for endpoint in service["endpoints"]} == {"up"}

    wait_for(is_up, f"all endpoints of {label} are up")


@contextlib.contextmanager
def _failed_endpoints(incident: Incident, label: str, count: int) -> Iterator[None]:
    """Start the endpoints of a service, and stop the first ones once all are up."""
    servers = [Endpoint(address, PORTS[label]) for address in ENDPOINTS]
    try:
        for server in servers:
            server.start()
        _wait_until_up(incident, label)
        incident.expect_answer(label, " ".join(ENDPOINTS))
        incident.ignore_earlier_notifications()  # the endpoints were down when the nodes started
        for server in servers[:count]:
            server.stop()
        yield
    finally:
        for server in servers:
            server.stop()


@scenario("an endpoint is down")
def endpoint_down(incident: Incident) -> None:
    with _failed_endpoints(incident, "one", 1):
        incident.confirm("one.example.org", by=1)
        incident.expect_answer("one", " ".join(ENDPOINTS[1:]))


@scenario("too few endpoints are up for `fail_open`")
def most_endpoints_down(incident: Incident) -> None:
    with _failed_endpoints(incident, "most", 2):
        incident.confirm("most.example.org", by=1)
        incident.expect_answer("most", " ".join(ENDPOINTS))


@scenario("all endpoints are down, with a fallback")
def all_endpoints_down(incident: Incident) -> None:
    with _failed_endpoints(incident, "all", 3):
        incident.confirm("all.example.org", by=1)
        incident.expect_answer("all", FALLBACK)


@scenario("too few nodes can check an endpoint")
def endpoint_unchecked(incident: Incident) -> None:
    _wait_until_up(incident, "unchecked")
    (incident.folder / "exit-code").write_text("3")  # "unknown" for a monitoring plugin
    incident.confirm("unchecked.example.org", by=1)
    incident.expect_answer("unchecked", ENDPOINTS[0])


@scenario("a worker is stopped")
def worker_stopped(incident: Incident) -> None:
    incident.write("before-worker")
    with stopped(worker_pid(incident.nodes.pid(3), "udp_worker")):
        incident.confirm("ns3", by=3)
        incident.expect_answer("before-worker", ADDRESS, 3)


@scenario("the main process is stopped")
def main_process_stopped(incident: Incident) -> None:
    incident.write("before-stop")
    with stopped(incident.nodes.pid(1)):
        incident.write("during-stop", 2, 3)
        incident.confirm("ns1", by=2)
        incident.expect_answer("before-stop", "SERVFAIL", 1)
    incident.expect_answer("during-stop", ADDRESS, 1)


def _empty(directory: Path) -> None:
    """Delete the contents of a directory. The directory itself stays, as it is a mount point."""
    for path in directory.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


@scenario("a data directory is lost")
def data_lost(incident: Incident) -> None:
    incident.terminate(3)
    _empty(incident.cluster.data(3))
    incident.nodes.start(3)
    incident.write("after-loss", 1, 2)
    incident.confirm("ns3", by=1)
    incident.expect_answer("after-loss", "SERVFAIL", 3)
    incident.terminate(3)
    _replace(incident, 3)
    incident.expect_answer("after-loss", ADDRESS, 3)


@scenario("a data directory is damaged")
def data_damaged(incident: Incident) -> None:
    incident.terminate(2)
    path = incident.cluster.data(2) / "journal"
    journal = bytearray(path.read_bytes())
    journal[len(journal) // 2] ^= 0xFF
    path.write_bytes(journal)
    incident.nodes.start(2)
    assert incident.nodes.wait_ended(2) == EXIT_DISK_FAULT
    assert "qdns node replace" in incident.cluster.last_line(2, "node.start_failed")
    incident.write("after-damage", 1, 3)
    incident.confirm("ns2", by=1)
    _replace(incident, 2)
    assert (list_copies(path.parent)[-1].path / "journal").read_bytes() == journal
    incident.expect_answer("after-damage", ADDRESS, 2)


def _replace(incident: Incident, node: int) -> None:
    """Follow the advice of the table for a stopped node, and wait until it votes again."""
    incident.qdns("node", "replace", f"ns{node}", by=1)
    incident.qdns("node", "set-aside", "--data", str(incident.cluster.data(node)))
    incident.nodes.start(node)

    def is_voter() -> bool:
        rows = incident.nodes.api("GET", 1, "/v1/status", timeout_s=60).json()["nodes"]
        return [(row["member_role"], row["state"]) for row in rows] == [("voter", "ready")] * 3

    wait_for(is_voter, f"ns{node} votes again")


def _is_valid(incident: Incident, node: int, zone: str, now_s: float) -> bool:
    """Return whether a node has a signature for the SOA of a zone that is valid at a Unix time."""
    soa = incident.query(node, zone, "SOA")
    keys = incident.query(node, zone, "DNSKEY")
    if soa is None or keys is None or len(soa.answer) != 2 or not keys.answer:
        return False
    try:
        dns.dnssec.validate(soa.answer[0], soa.answer[1], {dns.name.from_text(zone): keys.answer[0]}, now=now_s)
    except dns.dnssec.ValidationFailure:
        return False
    return True


def _expect_valid(incident: Incident, zone: str) -> None:
    for node in incident.nodes.numbers:
        wait_for(lambda n=node: _is_valid(incident, n, zone, time.time()), f"{zone} is valid on ns{node}")


@scenario("one clock is wrong")
def clock_wrong(incident: Incident) -> None:
    wrong = incident.nodes.leader()
    incident.cluster.move_clock(wrong, 3 * HOUR_S)
    incident.confirm(f"ns{wrong}", by=1)
    incident.put(wrong, "/v1/zones/signed.test/dnssec", {})
    _expect_valid(incident, "signed.test")
    incident.cluster.move_clock(wrong, 0)


@scenario("imported signatures end within 3 days")
def signatures_end(incident: Incident) -> None:
    text = "@ 300 SOA ns1.example.org. admin.example.org. 1 3600 600 86400 300\n@ 300 NS ns1.example.org.\n"
    zone = dns.zone.from_text(text, "imported.test", relativize=False)
    key = ec.generate_private_key(ec.SECP256R1())
    end_s = int(time.time()) + 24 * HOUR_S
    dnskey = dns.dnssec.make_dnskey(key.public_key(), "ECDSAP256SHA256", flags=257)
    dns.dnssec.sign_zone(zone, keys=[(key, dnskey)], inception=end_s - 48 * HOUR_S, expiration=end_s)
    (incident.folder / "imported.test.zone").write_text(zone.to_text(relativize=False))
    incident.qdns("import", "imported.test.zone", "--yes", by=1)
    incident.confirm("imported.test", by=1)
    _expect_valid(incident, "imported.test")
    assert not _is_valid(incident, 1, "imported.test", end_s + 1)


@scenario("a push target is down")
def push_target_down(incident: Incident) -> None:
    # Other scenarios let endpoints of example.org fail meanwhile, which would make this problem critical.
    incident.qdns("zone", "create", "pushed.test", "--ns", "ns1.example.org", by=1)
    target = (
        "rfc2136",
        "--server",
        Lab.extra(9),
        "--tsig",
        "push",
        "--zone",
        "pushed.test",
        "--records",
        "all",
    )
    incident.qdns("push", "add", "closed-port", *target, by=1)
    incident.confirm("closed-port", by=1)
    incident.write("not-pushed")


STEPS: Steps = [
    [
        endpoint_down,
        most_endpoints_down,
        all_endpoints_down,
        endpoint_unchecked,
        clock_wrong,
        signatures_end,
        push_target_down,
        worker_stopped,
    ],
    [main_process_stopped],
    [data_damaged],
    [data_lost],
]
