"""Loaded code takes most of the memory of an idle node, so it loads no libraries of unused features."""

import subprocess
import sys

import pytest

_IDLE_NODE = """
import asyncio, signal, sys
from node.cli.commands.run import _prepare_process

_prepare_process()
from node.cluster.peers import Peers
from node.daemon.run import run_dev
from node.daemon.settings import DevSettings

asyncio.run(Peers(lambda _: {"ns2": "http://127.0.0.1:1"}, dict).ask())
settings = DevSettings(None, dns_port=0, api_port=0, with_demo=False)
run_dev(settings, ready=lambda _: signal.raise_signal(signal.SIGTERM))
"""


def loaded_modules(script: str) -> set[str]:
    words = [sys.executable, "-c", f"{script}\nimport sys; print(*sys.modules)"]
    return set(subprocess.run(words, check=True, capture_output=True, text=True, timeout=60).stdout.split())


def test_imports_of_idle_node() -> None:
    unused = {"acme", "aiosmtplib", "apprise", "authlib", "jinja2", "maxminddb", "prometheus_client"}
    unused |= {"charset_normalizer", "colorama", "difflib", "greenlet", "rich", "sqlite3", "tomllib"}
    unused |= {"dns.dnssec", "dns.message", "dns.query", "dns.resolver", "dns.zone"}
    assert unused & loaded_modules(_IDLE_NODE) == set()


@pytest.mark.parametrize("module", ["node.dns.worker.udp_worker", "node.stats.collector"])
def test_imports_of_small_processes(module: str) -> None:
    """``dataclasses`` alone takes more than 1 MB in each of them."""
    unused = {"asyncio", "dataclasses", "logging", "ssl", "subprocess"}
    assert unused & loaded_modules(f"import {module}") == set()


def test_udp_worker_reports_a_crash_without_the_traceback_module() -> None:
    assert "traceback" not in loaded_modules("import node.dns.worker.udp_worker")
    script = """
from pathlib import Path
from node.dns.worker import sandbox, udp_worker
udp_worker.UdpWorker.run = lambda _: (sandbox.enter(Path("/"), needs_open=False), 1 / 0)
udp_worker.main(["/", "0", "identity", "-"])
"""
    words = [sys.executable, "-c", script]
    report = subprocess.run(words, check=False, capture_output=True, text=True, timeout=60).stderr
    assert ", in main" in report
    assert report.rstrip().endswith("ZeroDivisionError: division by zero")
