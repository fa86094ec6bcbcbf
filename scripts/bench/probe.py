"""Health checks: the load that they put on a whole node, and whether it keeps the time.

The endpoints answer at once, from another processor where there is one.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from scripts.bench.support.failover_systems import ROOT, SECRET, free_port, wait_until
from scripts.bench.support.progress import counted

LOADS = (("http", 1_000, 1), ("https", 300, 1), ("http", 4_000, 1), ("http", 10_000, 10))
"""Scheme, number of endpoints, interval in seconds."""
QUICK = (("http", 50, 1), ("https", 20, 1))
ENDPOINTS_PER_SERVICE = 10
NAMED_MAX = 1_000
"""Maximum number of endpoints that have metrics of their own."""
SETTLE_S = 22
"""The metrics on late probes are about the last 20 s, and the start is not measured."""
NAME = "s0.probe.test"
CONFIG = """
[cluster]
name   = "probe"
secret = "file:{folder}/secret"
[[nodes]]
name = "ns1"
raft = "127.0.0.1:{raft}"
api  = "http://127.0.0.1:{api}"
[raft]
data_dir = "{folder}/data"
[dns]
listen    = ["127.0.0.1:{dns}"]
udp_workers = 0
[checks]
ca_file = "{folder}/ca.pem"
[health]
interval = "{interval_s}s"
timeout  = "900ms"
recheck  = "500ms"
[[zones]]
name        = "probe.test"
nameservers = ["ns1.probe.test"]
"""
SERVICE = """
[[services]]
fqdn        = "s{number}.probe.test"
healthcheck = {check}
endpoints   = {endpoints}
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=15.0, help="length of one run (default %(default)s)")
    parser.add_argument("--quick", action="store_true", help="few endpoints, too short to mean anything")


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, set(cores[1:] or cores))
    print("| endpoints | probes/s | of one processor | late | longest delay ms |\n|---|---|---|---|---|")
    for scheme, count, interval_s in counted(QUICK if arguments.quick else LOADS, "load"):
        cells = _measure_load(scheme, count, interval_s, arguments.seconds, cores[0])
        print(" | ".join((f"| {count:,} {scheme.upper()} at {interval_s} s", *cells)) + " |", flush=True)
    print(f"\nload of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


def _measure_load(scheme: str, count: int, interval_s: int, seconds: float, core: int) -> tuple[str, ...]:
    with tempfile.TemporaryDirectory(prefix="bench-probe-") as home, contextlib.ExitStack() as stack:
        folder = Path(home)
        port = free_port()
        api = free_port()
        _write_certificate(folder)
        targets = str(Path(__file__).parent / "support" / "probe_targets.py")
        _start(stack, [sys.executable, targets, scheme, str(port), str(folder / "server.pem")], folder)
        config = folder / "cluster.toml"
        config.write_text(_config(folder, api, port, scheme, count, interval_s))
        words = [sys.executable, "-m", "node", "run", "-c", str(config), "--node", "ns1"]
        node = _start(stack, words, folder)
        os.sched_setaffinity(node.pid, {core})
        wait_until(lambda: _metrics(api).get("up", 0) >= min(count, NAMED_MAX), "all endpoints are up", 180)
        time.sleep(SETTLE_S)
        return _measure(node, api, seconds)


def _start(stack: contextlib.ExitStack, words: list[str], folder: Path) -> "subprocess.Popen[bytes]":
    """Start a program that ends with the stack."""
    log = stack.enter_context((folder / "log").open("ab"))
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    process = subprocess.Popen(words, stdout=log, stderr=log, cwd=folder, env=environment)
    stack.callback(process.wait, 20)
    stack.callback(process.terminate)
    return process


def _config(folder: Path, api: int, port: int, scheme: str, count: int, interval_s: int) -> str:
    """Return the configuration of a node that is alone in its cluster."""
    secret = folder / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    check = json.dumps(f"{scheme}://{{}}:{port}/")
    if scheme == "https":
        check = f'{{ url = {check}, host = "{NAME}" }}'
    addresses = [f"127.1.{number // 250}.{number % 250 + 1}" for number in range(count)]
    groups = [
        addresses[first : first + ENDPOINTS_PER_SERVICE] for first in range(0, count, ENDPOINTS_PER_SERVICE)
    ]
    return CONFIG.format(
        folder=folder, raft=free_port(), api=api, dns=free_port(), interval_s=interval_s
    ) + "".join(
        SERVICE.format(number=number, check=check, endpoints=json.dumps(group))
        for number, group in enumerate(groups)
    )


def _measure(node: "subprocess.Popen[bytes]", api: int, seconds: float) -> tuple[str, ...]:
    before = _metrics(api)
    busy_s = _processor_s(node.pid)
    begun_s = time.monotonic()
    time.sleep(seconds)
    after = _metrics(api)
    busy_s = _processor_s(node.pid) - busy_s
    took_s = time.monotonic() - begun_s
    probes, late = (
        after[name] - before[name] for name in ("qdns_probes_total", "qdns_probe_started_late_total")
    )
    delay_ms = 1000 * after["qdns_probe_delay_seconds"]
    return (
        f"{probes / took_s:,.0f}",
        f"{100 * busy_s / took_s:.0f} %",
        f"{100 * late / max(probes, 1):.2f} %",
        f"{delay_ms:.0f}",
    )


def _processor_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _metrics(api: int) -> dict[str, float]:
    """Return the metrics without labels, and the number of endpoints by verdict."""
    metrics: dict[str, float] = {}
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{api}/metrics", timeout=20) as answer:
            text = answer.read().decode()
    except OSError:
        return metrics
    for line in text.splitlines():
        name, _, value = line.rpartition(" ")
        if name and "{" not in name and not name.startswith("#"):
            metrics[name] = float(value)
        elif name.startswith("qdns_endpoint_verdict{"):
            verdict = name.partition('verdict="')[2].partition('"')[0]
            metrics[verdict] = metrics.get(verdict, 0) + float(value)
    return metrics


def _write_certificate(folder: Path) -> None:
    """Write a self-signed certificate for the service's name, which the node trusts as a CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "bench")])
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=7))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(NAME)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .sign(key, hashes.SHA256())
    )
    shown = certificate.public_bytes(serialization.Encoding.PEM)
    secret = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (folder / "ca.pem").write_bytes(shown)
    (folder / "server.pem").write_bytes(secret + shown)
