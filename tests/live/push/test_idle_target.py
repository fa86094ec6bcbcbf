"""Real name servers break while no push is due.

The status and the metric name the cause, and clear after the repair.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import requests

from tests.support.ports import free_port
from tests.support.push.servers import (
    KEY_NAME,
    SECRET,
    WRONG_SECRET,
    ZONE_TEXT,
    Knot,
    Named,
    NameServer,
    PowerDns,
    program_path,
)
from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = pytest.mark.live

FAST_NODE = """
import functools, sys
from node.push import settings
settings.PusherSettings.__init__ = functools.partialmethod(
    settings.PusherSettings.__init__, serial_every_s=0.3, verify_every_s=1.0, verify_api_every_s=1.0, retry_max_s=1.0
)
from node.cli.main import main
sys.exit(main())
"""
"""The program with short timers. With QDNS_REAL_TIMERS=1 the test uses the defaults, and takes a quarter of an hour."""
LIMIT_S = 120

Fault = Callable[[NameServer], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def stopped(server: NameServer) -> Iterator[None]:
    server.stop()
    yield
    server.start()


@contextlib.contextmanager
def hung(server: NameServer) -> Iterator[None]:
    assert server._process is not None
    server._process.send_signal(signal.SIGSTOP)
    yield
    server._process.send_signal(signal.SIGCONT)


def edited(old: str, new: str) -> Fault:
    """Return a fault that replaces a text in the configuration file."""

    @contextlib.contextmanager
    def fault(server: NameServer) -> Iterator[None]:
        (path,) = server.folder.glob("*.conf")
        original = path.read_text()
        assert old in original

        def restart(text: str) -> None:
            server.stop()
            path.write_text(text)
            server.start()

        restart(original.replace(old, new))
        yield
        restart(original)

    return fault


def commanded(breaking: str, repairing: str) -> Fault:
    """Return a fault that the server's control program causes."""

    def run(server: NameServer, words: str) -> None:
        program, *arguments = words.split()
        option = {"rndc": "-c{}/rndc.config", "knotc": "-c{}/knot.conf", "pdnsutil": "--config-dir={}"}[program]
        subprocess.run([program_path(program), option.format(server.folder), *arguments], check=True)
        if program == "pdnsutil":  # the server caches metadata
            server.stop()
            server.start()

    @contextlib.contextmanager
    def fault(server: NameServer) -> Iterator[None]:
        run(server, breaking)
        yield
        run(server, repairing)

    return fault


class ControlledNamed(Named):
    """BIND that rndc can freeze."""

    def write(self) -> None:
        super().write()
        port = free_port()
        path = self.folder / "named.conf"
        key = f'key rndc {{ algorithm hmac-sha256; secret "{WRONG_SECRET}"; }};'
        controls = f"{key} controls {{ inet 127.0.0.1 port {port} allow {{ any; }} keys {{ rndc; }}; }};"
        path.write_text(path.read_text().replace("controls { };", controls))
        options = f"options {{ default-key rndc; default-server 127.0.0.1; default-port {port}; }};"
        (self.folder / "rndc.config").write_text(key + options)


ALLOWED = f"allow-update {{ key {KEY_NAME}; }}"
SET_KEY = "pdnsutil set-meta example.org TSIG-ALLOW-DNSUPDATE"
COMMON = [(stopped, "refuses connections"), (hung, "does not answer")]
FAULTS: dict[type[NameServer], list[tuple[Fault, str]]] = {
    ControlledNamed: [
        *COMMON,
        (edited(SECRET, WRONG_SECRET), "different secret"),
        (edited(f"key {KEY_NAME}", "key other"), "does not know the TSIG key"),
        (edited(ALLOWED, "allow-update { none; }"), "may this key or node not change it"),
        (edited(ALLOWED, f"update-policy {{ grant {KEY_NAME} name a.example.org A; }}"), "this name and type"),
        (edited(ALLOWED, f"update-policy {{ grant {KEY_NAME} zonesub A CNAME; }}"), "www.example.org. AAAA"),
        (edited("recursion no;", "recursion no; allow-query { !key push; any; };"), "may this node query it"),
        (commanded("rndc freeze example.org", "rndc thaw example.org"), "frozen"),
    ],
    Knot: [
        *COMMON,
        (edited(SECRET, WRONG_SECRET), "different secret"),
        (edited("acl: [update, transfer]", "acl: [transfer]"), "does not let the TSIG key update"),
        (edited("action: update", "action: update\n    update-type: [A, AAAA]"), "cdn.example.org. CNAME"),
        (commanded("knotc -b zone-freeze example.org", "knotc zone-thaw example.org"), "frozen"),
    ],
    PowerDns: [
        *COMMON,
        (edited("dnsupdate=yes", "dnsupdate=no"), "refused the update"),
        (edited("from=127.0.0.0/8,", "from="), "refused the update"),
        (commanded(f"{SET_KEY} other", f"{SET_KEY} {KEY_NAME}"), "may this key or node not change it"),
        (
            commanded(
                f"pdnsutil delete-tsig-key {KEY_NAME}",
                f"pdnsutil import-tsig-key {KEY_NAME} hmac-sha256 {SECRET}",
            ),
            "key",
        ),
    ],
}


@contextlib.contextmanager
def pushing_node(folder: Path, server: NameServer) -> Iterator[str]:
    """Run a node that pushes three RRsets to the server, and yield the URL of its API."""
    url = f"http://127.0.0.1:{free_port()}"
    (folder / "cluster.toml").write_text(
        f"""nodes = [{{ name = "ns1", raft = "127.0.0.1:{free_port()}", api = "{url}" }}]
raft = {{ data_dir = "data" }}
dns = {{ listen = [] }}
tsig = [{{ name = "{KEY_NAME}", secret = "env:SECRET" }}]
push = [{{ name = "far", type = "rfc2136", server = "{server.address}", zones = ["example.org"], tsig = "{KEY_NAME}" }}]
services = [
  {{ fqdn = "www.example.org", zone = "example.org", healthcheck = "none", endpoints = ["192.0.2.1", "2001:db8::1"] }},
  {{ fqdn = "cdn.example.org", zone = "example.org", healthcheck = "none", answer = "cname", endpoints = ["www.example.org"] }},
]
"""  # noqa: E501
    )
    program = ["-m", "node"] if os.environ.get("QDNS_REAL_TIMERS") else ["-c", FAST_NODE]
    words = [sys.executable, *program, "run", "-c", str(folder / "cluster.toml")]
    with (folder / "node.log").open("wb") as log:
        node = subprocess.Popen(words, cwd=ROOT, env=os.environ | {"SECRET": SECRET}, stdout=log, stderr=log)
    try:
        wait_until(lambda: node.poll() is not None or server.ask("cdn.example.org", "CNAME"), "the first push")
        assert node.poll() is None, (folder / "node.log").read_text()
        yield url
    finally:
        node.terminate()
        node.wait(60)


def read_report(url: str) -> tuple[str, bool]:
    """Return the texts of the problems with push targets, and whether the metric says synced."""
    problems = requests.get(f"{url}/v1/status", timeout=30).json()["problems"]
    metrics = requests.get(f"{url}/metrics", timeout=30).text.splitlines()
    (synced,) = (line for line in metrics if line.startswith("qdns_push_state") and '"synced"' in line)
    return " ".join(row["text"] for row in problems if row["code"].startswith("push_")), bool(
        float(synced.split()[1])
    )


@pytest.mark.parametrize("kind", FAULTS, ids=lambda kind: kind.program)
def test_broken_target_is_reported_and_a_healthy_one_is_left_alone(
    kind: type[NameServer], tmp_path: Path
) -> None:
    server = kind(tmp_path / "server", ZONE_TEXT)
    with contextlib.ExitStack() as stack:
        server.start()
        stack.callback(server.stop)
        url = stack.enter_context(pushing_node(tmp_path, server))
        wait_until(lambda: read_report(url) == ("", True), "the target is synced")
        soa = server.ask("example.org", "SOA")

        def is_reported(cause: str) -> bool:
            text, is_synced = read_report(url)
            reports.add(text)
            return cause in text and not is_synced

        for fault, cause in FAULTS[kind]:
            reports: set[str] = set()
            with fault(server):
                begun_s = time.monotonic()
                wait_until(lambda cause=cause: is_reported(cause), f"the status says: {cause}", LIMIT_S, 0.2)
                print(f"{time.monotonic() - begun_s:.0f} s: {reports}")
            wait_until(lambda: read_report(url) == ("", True), f"{cause} has cleared", LIMIT_S, 0.2)
        assert server.ask("example.org", "SOA") == soa
