"""The name servers that the benchmarks measure: ours, and the others that are installed."""

import contextlib
import ctypes
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from scripts.bench.support.process_usage import process_tree, processor_s
from scripts.bench.support.raft_cluster import free_ports
from scripts.build_native import build

ORIGIN = "bench.example."
QUERY = b"\x00\x01\x00\x00\x00\x01" + bytes(6) + b"\x02h1\x05bench\x07example\x00\x00\x01\x00\x01"
UPDATE_SECRET = "YSBzZWNyZXQgb2YgdGhlIGJlbmNobWFyaywgZm9yIGxvb3BiYWNr"
"""The secret of all ``UPDATE_KEYS``."""
UPDATE_KEYS = ("bench", *(f"bench{number}" for number in range(2, 17)))

OURS = """
import asyncio, signal, sys
from pathlib import Path
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.tcp_supervisor import TcpSupervisor
from node.dns.worker.policy import Policy
from node.dns.worker.udp_workers import UdpWorkers
from node.dns.query_types import QueryClient
from node.dns.respond import Send, View, respond
from node.dns.worker.supervisor import SupervisorSettings
from node.zone.files.zone_file import parse
from node.zone.name import from_text
from node.zone.zone import new_zone
from node.certificates.server import Certificate
from node.certificates.files import CertificateFiles

async def main(directory, zone_file, port, tls_port, udp_workers):
    name = from_text("bench.example.")
    zones = {name: new_zone(name, parse(Path(zone_file).read_text(), name, 300).rrsets, 1)}
    view = View(zones, True, "bench")
    def answer(packet, address):
        if not fast.is_shown:  # what is measured is the table
            return None
        outcome = respond(packet, QueryClient(address, "udp"), view)
        return outcome.packet if isinstance(outcome, Send) else None
    settings = SupervisorSettings(Path(directory), int(udp_workers), orphan_life_s=5.0)
    fast = UdpWorkers(settings, lambda: view, answer)
    ended = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    home = Path(directory).parent
    certificate = Certificate(CertificateFiles(home / "cert.pem", home / "key.pem"))
    settings = DnsSettings(
        (f"127.0.0.1:{port}",), (f"127.0.0.1:{tls_port}",), certificate.context, datagrams=False,
        connections=False,
    )
    server = DnsServer(settings, lambda: view)
    await server.start()
    await fast.start((f"127.0.0.1:{port}",))
    tcp = TcpSupervisor(server, Policy(), certificate.files, fast.capture_fd)
    fast.on_table = tcp.show_table
    serving = asyncio.create_task(tcp.run())
    await ended.wait()
    serving.cancel()
    await asyncio.wait([serving])
    await server.stop()
    await fast.stop()

asyncio.run(main(*sys.argv[1:]))
"""

KNOT = """server:
    listen: 127.0.0.1@{port}
    rundir: {home}
    udp-workers: {workers}
    tcp-workers: 1
    background-workers: 1
database:
    storage: {home}
log:
  - target: stderr
    any: error
zone:
  - domain: {origin}
    file: {zone}
    zonefile-sync: -1
"""
BIND = """options {{
  directory "{home}"; pid-file none; session-keyfile none; \
recursion no; notify no; dnssec-validation no; tcp-clients 1000;
  listen-on port {port} {{ 127.0.0.1; }}; listen-on port {tls_port} tls own {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
}};
tls own {{ cert-file "{home}/cert.pem"; key-file "{home}/key.pem"; }};
controls {{ }};
{keys}
zone "{origin}" {{ type primary; file "{zone}"; allow-update {{ {updaters} }}; {more} }};
"""
NSD = """server:
  ip-address: 127.0.0.1@{port}
  ip-address: 127.0.0.1@{tls_port}
  tls-port: {tls_port}
  tls-service-key: {home}/key.pem
  tls-service-pem: {home}/cert.pem
  tcp-count: 1000
  server-count: {workers}
  username: ""
  zonesdir: {home}
  pidfile: {home}/pid
  xfrdfile: {home}/xfrd
  zonelistfile: {home}/zones
  database: ""
  rrl-ratelimit: 0
remote-control:
  control-enable: no
zone:
  name: {origin}
  zonefile: {zone}
"""
GDNSD = """options => {{
  listen => 127.0.0.1:{port}, udp_threads => {workers}, tcp_threads => 1, \
run_dir => {home}/run, state_dir => {home}/state,
  zones_default_ttl => 300, disable_cookies => true
}}
"""
_TABLE = "memfd:quorumdns-table"
_DROP_CAPABILITY = 24
"""PR_CAPBSET_DROP of prctl(2)."""
_SYS_NICE = 23
"""CAP_SYS_NICE of capabilities(7)."""


@dataclass
class Server:
    """A running server."""

    name: str
    port: int
    tls_port: int
    process: "subprocess.Popen[bytes]"
    home: Path

    def port_for(self, transport: str) -> int:
        """Return the port for ``udp``, ``tcp`` or ``tls``."""
        return self.tls_port if transport == "tls" else self.port

    def cpu_s(self) -> float:
        """Return the processor time used so far."""
        return processor_s(self.process.pid)

    def memory_mib(self) -> float:
        """Return the memory of the processes that answer; shared pages count once.

        For our server that is the table, wherever it is mapped, and the UDP workers, without the main process.
        """
        if self.name != "ours":
            return sum(_mapped_kib(pid, "Pss") for pid in process_tree(self.process.pid)) / 1024
        control, *udp_workers = process_tree(self.process.pid)
        rest = sum(_mapped_kib(pid, "Pss") - _mapped_kib(pid, "Pss", _TABLE) for pid in udp_workers)
        return (rest + _mapped_kib(control, "Rss", _TABLE)) / 1024

    def stop(self) -> None:
        """Stop the server."""
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def _mapped_kib(pid: int, measure: str, name: str = "") -> int:
    """Sum one field of smaps(5) over the mappings of a process whose name contains ``name``."""
    total = 0
    is_meant = False
    for line in Path(f"/proc/{pid}/smaps").read_text().splitlines():
        word, _, rest = line.partition(":")
        if word == measure and is_meant:
            total += int(rest.split()[0])
        elif "-" in line.partition(" ")[0]:
            is_meant = name in line
    return total


def stay_on(cores: set[int]) -> None:
    """Pin this process to the cores, at normal priority: our UDP workers would raise theirs if they could."""
    os.sched_setaffinity(0, cores)
    ctypes.CDLL(None).prctl(_DROP_CAPABILITY, _SYS_NICE, 0, 0, 0)


def installed() -> list[str]:
    """Return the names of servers that can be measured here."""
    programs = {"bind": "named", "knot": "knotd", "nsd": "nsd", "gdnsd": "gdnsd"}
    ours = ("ours",) if build() else ()
    return [*ours, *(name for name, program in programs.items() if _program(program))]


def start(name: str, zone_file: Path, home: Path, workers: int, cores: set[int], more: str = "") -> Server:
    """Start a server on loopback, on these cores, and wait until it answers.

    ``more`` configures knot, gdnsd, or the zone of BIND.
    """
    home.mkdir(parents=True)
    port, tls_port = free_ports(2)
    write_certificate(home)
    values = {
        "port": port,
        "tls_port": tls_port,
        "home": home,
        "zone": zone_file,
        "origin": ORIGIN,
        "workers": workers,
    }
    config = home / "config"
    if name == "ours":
        words = [
            sys.executable,
            "-c",
            OURS,
            str(home / "run"),
            str(zone_file),
            str(port),
            str(tls_port),
            str(workers),
        ]
    elif name == "bind":
        keys = "\n".join(
            f'key {key} {{ algorithm hmac-sha256; secret "{UPDATE_SECRET}"; }};' for key in UPDATE_KEYS
        )
        updaters = " ".join(f"key {key};" for key in UPDATE_KEYS)
        config.write_text(BIND.format(**values, keys=keys, updaters=updaters, more=more))
        words = [_program("named"), "-g", "-c", str(config), "-n", str(workers)]
    elif name == "knot":
        config.write_text(more + KNOT.format(**values))
        words = [_program("knotd"), "-c", str(config)]
    elif name == "nsd":
        config.write_text(NSD.format(**values))
        words = [_program("nsd"), "-d", "-c", str(config)]
    else:
        for folder in ("zones", "run", "state"):
            (home / folder).mkdir()
        (home / "zones" / ORIGIN.rstrip(".")).symlink_to(zone_file)
        config.write_text(more + GDNSD.format(**values))
        words = [_program("gdnsd"), "-c", str(home), "start"]
    with (home / "log").open("wb") as log:
        process = subprocess.Popen(
            words,
            stdout=log,
            stderr=log,
            cwd=Path(__file__).resolve().parents[3],
            preexec_fn=lambda: stay_on(cores),  # noqa: PLW1509 - no threads here
        )
    server = Server(name, port, tls_port, process, home)
    if not await_answer(port, process):
        raise SystemExit(f"{name} does not answer: {(home / 'log').read_text()[-500:]}")
    return server


def await_answer(port: int, process: "subprocess.Popen[Any]") -> bool:
    """Wait until a server answers with the address of h1; return False if it ends first."""
    deadline = time.monotonic() + 600
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(0.2)
        client.connect(("127.0.0.1", port))
        while time.monotonic() < deadline and process.poll() is None:
            with contextlib.suppress(OSError):
                client.send(QUERY)
                if client.recv(4096).count(b"\x00\x04\x0a\x00\x00\x01"):
                    return True
            time.sleep(0.01)
    return False


def _program(name: str) -> str:
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/sbin") or ""


def write_certificate(home: Path) -> None:
    words = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    words += ["-subj", "/CN=bench", "-keyout", str(home / "key.pem"), "-out", str(home / "cert.pem")]
    subprocess.run(words, check=True, capture_output=True)
