"""Nodes start without an address, a right clock or a valid certificate, or run out of memory."""

import contextlib
import datetime as dt
import re
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import requests

from node.certificates.issuing import create_ca, issue
from raft.errors import EXIT_TRY_AGAIN
from raft.identity import NodeIdentity
from raft.network.certificates import KeyPair
from tests.live.disks import SmallDisks
from tests.live.failures.incident import ADDRESS, PATIENCE_S, Incident, wait_for
from tests.live.failures.scenario import Steps, common_tables, scenario
from tests.live.loaded_cluster import DISK_BYTES, Clocks, LoadedCluster
from tests.support.documents import ROOT
from tests.support.netns import Lab, run_ip
from tests.support.nodes import DNS_PORT, ENDPOINT, Nodes, ask
from tests.support.repeatable_failures import excuse_crashes

DAY_S = 86_400
ANYCAST = "2001:db8::53"
OFFLINE_CA = 'tls = { ca = "tls/ca.pem", cert = "tls/{node}.pem", key = "file:tls/{node}.key" }'
ONLINE_CA = OFFLINE_CA.replace(" }", ', ca_key = "tls/ca.key" }')
WITH_FULL_SHM = 'mount -t tmpfs -o size=4k tmpfs /dev/shm && head -c 4096 /dev/zero >/dev/shm/full && exec "$@"'


def _days_ago(days: int) -> dt.datetime:
    return dt.datetime.now(dt.UTC) - dt.timedelta(days=days)


def _write_pair(certificate: Path, key: Path, pair: KeyPair) -> None:
    for path, content in ((certificate, pair.certificate), (key, pair.key)):
        path.parent.mkdir(exist_ok=True)
        path.touch(0o600)
        path.write_bytes(content)


def _issue(nodes: Nodes, ca: KeyPair, number: int, days_ago: int = 0) -> None:
    pair = issue(ca, NodeIdentity("lab", f"ns{number}", "voter"), days=90, now=lambda: _days_ago(days_ago))
    _write_pair(nodes.folder / f"tls/ns{number}.pem", nodes.folder / f"tls/ns{number}.key", pair)


def _install_ca(nodes: Nodes, ca: KeyPair, key: str) -> None:
    _write_pair(nodes.folder / "tls/ca.pem", nodes.folder / key, ca)
    for number in nodes.numbers:
        _issue(nodes, ca, number)


def _edit_config(nodes: Nodes, old: str, new: str) -> None:
    path = nodes.folder / "cluster.toml"
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new, 1))


def _cert(nodes: Nodes, *words: str) -> subprocess.CompletedProcess[str]:
    """Run ``qdns cert`` in the folder that all nodes share, so that nothing needs copying."""
    command = [sys.executable, "-m", "node", "cert", *words, "--directory", str(nodes.folder)]
    return subprocess.run(command, check=False, capture_output=True, text=True, cwd=ROOT, timeout=PATIENCE_S)


def _run_cert(nodes: Nodes, *words: str) -> None:
    done = _cert(nodes, *words)
    assert done.returncode == 0, done.stderr


def _add_anycast(lab: Lab, number: int, verb: str = "add") -> None:
    run_ip("-n", lab.namespace(number), "addr", verb, f"{ANYCAST}/128", "dev", f"v{number}")


@contextlib.contextmanager
def start(folder: Path) -> Iterator[LoadedCluster]:
    """The nodes have certificates, three DNS addresses, and a full /dev/shm."""
    folder.chmod(0o755)
    lab = Lab(3)
    clocks = Clocks(folder)
    with SmallDisks([folder / f"cluster/data/ns{number}" for number in (1, 2, 3)], DISK_BYTES) as disks:

        def around(node: int) -> list[str]:
            full_shm = ("unshare", "--mount", "sh", "-c", WITH_FULL_SHM, "-")
            return [*disks.command_prefix(), *full_shm, *clocks.command_prefix(node)]

        nodes = Nodes(lab, folder / "cluster", [ENDPOINT], {}, around=around, more=common_tables(folder))
        _edit_config(nodes, 'name   = "lab"', f'name   = "lab"\n{OFFLINE_CA}')
        _edit_config(nodes, "listen = [", f'listen = ["127.0.0.1:{DNS_PORT}", "[{ANYCAST}]:{DNS_PORT}", ')
        services = re.search(r"\[\[services]].*?\n\n", (nodes.folder / "cluster.toml").read_text(), re.DOTALL)
        assert services is not None
        _edit_config(nodes, services[0], "")  # its endpoint would be down
        _install_ca(nodes, create_ca("lab"), "offline/ca.key")
        try:
            lab.start()
            for number in nodes.numbers:
                _add_anycast(lab, number)
            with lab.entered(), contextlib.ExitStack() as stack:
                stack.callback(nodes.stop)
                nodes.start()
                nodes.wait_ready()
                yield LoadedCluster(nodes, disks, clocks)
        finally:
            lab.stop()


@scenario("`/dev/shm` is full")
def shared_memory_full(incident: Incident) -> None:
    nodes = incident.nodes
    incident.write("first")
    for number in nodes.numbers:
        assert shutil.disk_usage(f"/proc/{nodes.pid(number)}/root/dev/shm").free == 0
    wait_for(lambda: nodes.api("GET", 1, "/v1/status", timeout_s=60).json()["health"] == "healthy", "healthy")


@scenario("an address is not assigned yet")
def address_missing(incident: Incident) -> None:
    nodes = incident.nodes
    lab = incident.nodes.lab
    namespace = lab.namespace(3)
    own = f"{Lab.address(3)}/24"

    def answers_at(address: str) -> bool:
        return lab.inside(lambda: ask(address, DNS_PORT, "first.example.org"), namespace) == {ADDRESS}

    incident.terminate(3)
    _add_anycast(lab, 3, "del")
    run_ip("-n", namespace, "addr", "del", own, "dev", "v3")
    nodes.start(3)
    wait_for(lambda: answers_at("127.0.0.1"), "ns3 answers from its disk")
    wait_for(lambda: f"does not have the address {Lab.address(3)}" in nodes.log(3), "ns3 logs the address")
    run_ip("-n", namespace, "addr", "add", own, "dev", "v3")
    run_ip("-n", namespace, "route", "replace", "default", "via", Lab.address(3).removesuffix("2") + "1")
    incident.write("with-address", 1, 3)
    incident.confirm("ns3", by=3)
    wait_for(lambda: nodes.api("GET", 3, "/healthz", timeout_s=60).ok, "nothing restarts ns3")
    assert ANYCAST in nodes.api("GET", 3, "/readyz?noleader", timeout_s=60).text
    _add_anycast(lab, 3)
    wait_for(lambda: answers_at(ANYCAST), "ns3 answers after duplicate address detection")
    wait_for(lambda: nodes.api("GET", 3, "/readyz", timeout_s=60).ok, "ns3 is ready")


@scenario("a node is refused more memory, as with `ulimit`")
def out_of_memory(incident: Incident) -> None:
    nodes = incident.nodes
    pid = nodes.pid(2)
    used = re.search(r"VmData:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert used is not None
    resource.prlimit(pid, resource.RLIMIT_DATA, (int(used[1]) * 1024, resource.RLIM_INFINITY))
    written = 0

    def write_until_exit() -> bool:
        nonlocal written
        rdatas = [f'"{number:0250}"' for number in range(200)]
        incident.put(1, f"/v1/zones/example.org/rrsets/large-{written}.example.org/TXT", {"rdatas": rdatas})
        written += 1
        return nodes.has_ended(2)

    wait_for(write_until_exit, "ns2 runs out of memory")
    # A library written in C may crash instead. systemd starts the node again after both.
    assert nodes.wait_ended(2) in (EXIT_TRY_AGAIN, -signal.SIGABRT, -signal.SIGSEGV)
    excuse_crashes(nodes.folder / "ns2.log")
    incident.write("without-memory", 1, 3)
    incident.confirm("ns2", by=1)
    incident.expect_answer("first", "SERVFAIL", 2)
    nodes.start(2)
    incident.expect_answer("without-memory", ADDRESS, 2)

    def has_same_data() -> bool:
        with contextlib.suppress(requests.RequestException):
            rows = [nodes.api("GET", number, "/v1/status?scope=local").json() for number in (1, 2)]
            return rows[0]["state_digest"] == rows[1]["state_digest"] != ""
        return False

    wait_for(has_same_data, "ns2 has every entry")
    assert "entry.failed" not in nodes.log(2)


@scenario("the kernel kills the main process, as at the memory limit of a cgroup")
def killed_by_kernel(incident: Incident) -> None:
    """The test sends the kernel's signal itself, because most containers cannot create a cgroup."""
    incident.write("before-kill")
    incident.nodes.kill(3)
    incident.write("after-kill", 1, 2)
    incident.confirm("ns3", by=1)
    incident.expect_answer("before-kill", "SERVFAIL", 3)
    incident.nodes.start(3)
    incident.expect_answer("after-kill", ADDRESS, 3)


@scenario("a node starts before NTP has set its clock")
def clock_before_ntp(incident: Incident) -> None:
    incident.terminate(2)
    incident.cluster.move_clock(2, -400 * DAY_S)
    incident.nodes.start(2)
    incident.expect_answer("first", ADDRESS, 2)
    incident.write("before-ntp", 1, 2)
    incident.confirm("ns2", by=1)
    incident.cluster.move_clock(2, 0)
    incident.write("with-ntp", 1, 2)


@scenario("a node starts with an expired certificate")
def certificate_expired(incident: Incident) -> None:
    nodes = incident.nodes
    incident.terminate(3)
    ca = KeyPair((nodes.folder / "tls/ca.pem").read_bytes(), (nodes.folder / "offline/ca.key").read_bytes())
    _issue(nodes, ca, 3, days_ago=100)
    nodes.start(3)
    incident.expect_answer("first", ADDRESS, 3)
    incident.confirm("ns3", by=3)
    _run_cert(nodes, "renew", "ns3")
    incident.write("renewed", 1, 3)


def _restart_with_expired_ca(incident: Incident, key: str) -> None:
    nodes = incident.nodes
    nodes.stop()
    _install_ca(nodes, create_ca("lab", days=1, now=lambda: _days_ago(10)), key)
    nodes.start()
    incident.expect_answer("first", ADDRESS)


@scenario("the CA has expired")
def ca_expired(incident: Incident) -> None:
    nodes = incident.nodes
    _restart_with_expired_ca(incident, "offline/ca.key")
    assert "qdns cert new-ca" in _cert(nodes, "renew", "ns1").stderr
    incident.confirm("ns1", by=1)
    _run_cert(nodes, "new-ca")
    for number in nodes.numbers:
        _run_cert(nodes, "renew", f"ns{number}")
    _run_cert(nodes, "drop-old-ca")
    incident.write("new-offline-ca")

    _edit_config(nodes, OFFLINE_CA, ONLINE_CA)
    _restart_with_expired_ca(incident, "tls/ca.key")
    _run_cert(nodes, "new-ca")
    (nodes.folder / "tls/new-ca.key").rename(nodes.folder / "tls/ca.key")
    incident.write("new-online-ca")
    _run_cert(nodes, "drop-old-ca")
    incident.write("only-new-ca")


STEPS: Steps = [
    [shared_memory_full],
    [address_missing, out_of_memory],
    [killed_by_kernel],
    [clock_before_ntp, certificate_expired],
    [ca_expired],
]
