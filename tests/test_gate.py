"""The time limit of tests and the gate's second run, with the real Makefile and made-up live tests."""

import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from node.dns.worker.process import start_ticks
from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = pytest.mark.slow

CONFTEST = """
pytest_plugins = ["tests.support.leftover_processes", "tests.support.repeatable_failures", "tests.support.time_limit"]
"""
HEADER = """
import asyncio, os, subprocess, sys, threading, time
from pathlib import Path
import pytest
from tests.support import time_limit
pytestmark = pytest.mark.live

def is_first_run():
    runs = Path(__file__).with_suffix(".runs")
    with runs.open("a") as file:
        print(os.environ.get("PYTEST_XDIST_WORKER", "alone"), file=file)
    return len(runs.read_text().split()) == 1

def run_node(code, folder):
    with (folder / "ns1.log").open("ab") as log:
        subprocess.run([sys.executable, "-c", code], stdout=log, stderr=log)
"""
FAILS_ONCE = "def test_it(): assert not is_first_run(), 'the machine stalled'\n"
NODE_CRASHES = "def test_node(tmp_path): run_node({!r}, tmp_path)\n" + FAILS_ONCE
BUG = "from node.util.text import is_printable; is_printable(None)"
LOGGED_BUG = """
import structlog, node.util.logs
node.util.logs.configure_logging()
structlog.get_logger().error("task.failed", exc_info=KeyError())
"""
QUOTED_BUG = """
import json, subprocess, sys
print(json.dumps({"event": "collector.failed", "detail": subprocess.getoutput(sys.executable + " -c 1/0")}))
"""
NOT_REPEATED = {
    "safety": (f"@pytest.mark.safety\n{FAILS_ONCE}", "a test of safety"),
    "generated": (
        "from hypothesis import given, strategies\n@given(strategies.none())\ndef test_it(value): assert value",
        "generated input",
    ),
    "time limit": ("@pytest.mark.timeout(1)\ndef test_it(): time.sleep(600)", "exceeded the time limit"),
    "leak": (
        """
        from node.dns.table.shared_memory import create_memory
        from tests.support import memory_files
        memory_files._THREADS_END_S = 0
        def test_it(): create_memory("table", 1)
        """,
        "its clean-up failed",
    ),
    "thread": (
        "def test_it(): thread = threading.Thread(target=lambda: 1 / 0); thread.start(); thread.join()",
        "a thread crashed",
    ),
    "test process": ("def test_it(): is_first_run() and os._exit(1)", "its process crashed"),
    "import": ("import missing_module", "could not be imported"),
    "interruption": (FAILS_ONCE + "def test_end(): raise KeyboardInterrupt", "pytest has not finished"),
    "traceback": (NODE_CRASHES.format(BUG), "ns1.log shows a crash"),
    "logged exception": (NODE_CRASHES.format(LOGGED_BUG), "ns1.log shows a crash"),
    "collector": (NODE_CRASHES.format(QUOTED_BUG), "ns1.log shows a crash"),
    "signal": (NODE_CRASHES.format("import os; os.abort()"), "ns1.log shows a crash"),
    "command": (
        f"def test_it(): pytest.fail(subprocess.getoutput(sys.executable + ' -c \"{BUG}\"'))",
        "its output shows a crash",
    ),
}
HANGS = {
    "event loop": "asyncio.run(asyncio.sleep(600))",
    "event loop of nodes": "from raft.event_loop import EventLoop; EventLoop().run_forever()",
    "caught": "with pytest.raises(BaseException): time.sleep(600)",
    "clean-up": "try: time.sleep(600)\n    finally: time.sleep(600)",
    "fixture after a failure": "request.addfinalizer(lambda: time.sleep(600)); assert False",
    "thread": "threading.Thread(target=time.sleep, args=[600]).start(); time.sleep(600)",
}
HANGING_TEST = """
time_limit.CLEAN_UP_S = 3

@pytest.fixture
def nodes(tmp_path):
    child = subprocess.Popen(["sleep", "600"])
    detached_pid = subprocess.getoutput(f"setsid sleep 600 >{{tmp_path}}/log 2>&1 & echo $!")
    Path("pids").write_text(f"{{child.pid}} {{detached_pid}}")
    yield
    Path("cleaned").touch()

@pytest.mark.timeout(3)
def test_hang(nodes, request):
    {}

def test_next(): pass
"""


def run_gate(
    folder: Path, *sources: str, target: str = "check-live", workers: int = 1
) -> subprocess.CompletedProcess[str]:
    """Write the files ``made_up/test_0.py`` and so on, and run them as the gate runs a target."""
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(ROOT / name, folder)
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "made_up").mkdir()
    for number, source in enumerate(sources):
        (folder / f"made_up/test_{number}.py").write_text(HEADER + textwrap.dedent(source))
    paths = {"check-live": "LIVE=made_up", "check-failures": "FAILURES=made_up/test_0.py"}
    environ = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "PYTEST_ADDOPTS": f"-p no:schemathesis -p tests.support.memory_files --basetemp={folder}/tmp",
        "MAKEFLAGS": f"{paths[target]} WORKERS={workers}",
    }
    script = f'. "$1"; trap list_repeated_tests EXIT; make_with_second_run {target}'
    words = ["bash", "-euo", "pipefail", "-c", script, "gate", ROOT / ".ci/repeat.sh"]
    return subprocess.run(
        words, cwd=folder, env=environ, check=False, capture_output=True, text=True, timeout=120
    )


def runs_of(folder: Path, number: int) -> list[str]:
    return (folder / f"made_up/test_{number}.runs").read_text().split()


def test_three_failed_files_run_once_more_whole_and_alone(tmp_path: Path) -> None:
    unstable = FAILS_ONCE + "def test_other(): pass"
    done = run_gate(tmp_path, unstable, unstable, unstable, "def test_it(): assert is_first_run()")
    assert done.returncode == 0, done.stdout
    assert "AssertionError: the machine stalled" in done.stdout
    assert done.stdout.count("2 passed") == 3
    assert runs_of(tmp_path, 0) == ["gw0", "alone"]
    assert runs_of(tmp_path, 3) == ["gw0"]
    assert done.stdout.split()[-3:] == [f"made_up/test_{number}.py::test_it" for number in range(3)]


def test_four_failed_files_do_not(tmp_path: Path) -> None:
    done = run_gate(tmp_path, *[FAILS_ONCE] * 4)
    assert done.returncode != 0
    assert "No second run: more than 3 files" in done.stdout
    assert runs_of(tmp_path, 0) == ["gw0"]


def test_second_failure_is_final(tmp_path: Path) -> None:
    done = run_gate(tmp_path, "def test_it(): is_first_run(); assert False", FAILS_ONCE)
    assert done.returncode != 0
    assert runs_of(tmp_path, 0) == ["gw0", "alone"]


def test_table_of_failures_is_repeated_despite_an_intended_crash(tmp_path: Path) -> None:
    crash = f"""
from tests.support.repeatable_failures import excuse_crashes
def test_crash(tmp_path):
    run_node({BUG!r}, tmp_path)
    excuse_crashes(tmp_path / "ns1.log")
"""
    done = run_gate(tmp_path, crash + FAILS_ONCE, target="check-failures")
    assert done.returncode == 0, done.stdout
    assert runs_of(tmp_path, 0) == ["alone", "alone"]


@pytest.mark.parametrize("kind", NOT_REPEATED)
def test_one_serious_failure_prevents_the_second_run(kind: str, tmp_path: Path) -> None:
    source, objection = NOT_REPEATED[kind]
    done = run_gate(tmp_path, FAILS_ONCE, source)
    assert done.returncode != 0
    assert objection in done.stdout.partition("No second run:")[2], done.stdout
    assert done.stdout.endswith("no test was repeated\n")


@pytest.mark.parametrize(("kind", "workers"), [*((kind, 0) for kind in HANGS), ("thread", 1)])
def test_hanging_test_fails_and_leaves_no_process(kind: str, workers: int, tmp_path: Path) -> None:
    done = run_gate(tmp_path, HANGING_TEST.format(HANGS[kind]), workers=workers)
    assert done.returncode != 0
    assert "exceeded its time limit of 3 seconds" in done.stdout
    assert "1 failed, 1 passed" in done.stdout
    assert (tmp_path / "cleaned").exists()
    child_pid, detached_pid = map(int, (tmp_path / "pids").read_text().split())
    wait_until(lambda: not start_ticks(child_pid), "the child has ended")
    wait_until(lambda: not start_ticks(detached_pid), "the detached process has ended")


@pytest.mark.live
def test_hang_that_no_signal_ends_fails_and_leaves_no_node(tmp_path: Path) -> None:
    source = """
    import signal
    from tests.live.processes import child_pids
    from tests.support.process import Process

    @pytest.fixture(scope="module")
    def node(tmp_path_factory):
        with Process(tmp_path_factory.mktemp("node"), '[dns]\\nlisten = ["127.0.0.1:{port}"]') as node:
            yield node.process.pid

    def test_start(node):
        Path("pids").write_text(" ".join(map(str, [node, *child_pids(node)])))
        time_limit.CLEAN_UP_S = 1

    @pytest.mark.timeout(1)
    def test_hang(node):
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
        time.sleep(600)
    """
    done = run_gate(tmp_path, source)
    assert done.returncode != 0
    assert done.stderr.count("in test_hang") == 1
    pids = [int(pid) for pid in (tmp_path / "pids").read_text().split()]
    assert len(pids) > 1
    wait_until(lambda: not any(map(start_ticks, pids)), "the node and its workers have ended")


def test_thread_that_never_ends_fails_the_run(tmp_path: Path) -> None:
    source = """
    time_limit.CLEAN_UP_S = 1
    def test_it(): threading.Thread(target=time.sleep, args=[600]).start()
    """
    done = run_gate(tmp_path, source, workers=0)
    assert "1 passed" in done.stdout
    assert done.returncode != 0


@pytest.mark.live
def test_crash_of_a_real_worker_counts_also_after_a_restart(tmp_path: Path) -> None:
    source = """
    import signal
    from tests.live.processes import worker_pid
    from tests.support.process import Process

    def test_it(tmp_path):
        with Process(tmp_path, '[dns]\\nlisten = ["127.0.0.1:{port}"]') as node:
            os.kill(worker_pid(node.process.pid, "udp_worker"), signal.SIGSEGV)
            node.wait_for("udp_worker.replaced")
        with node:
            assert not is_first_run()
    """
    done = run_gate(tmp_path, source)
    assert done.returncode != 0
    assert "shows a crash" in done.stdout


def test_cluster_that_does_not_start_hides_no_failed_row_of_safety(tmp_path: Path) -> None:
    source = """
    from contextlib import nullcontext
    from tests.live.failures import test_table as table
    from tests.live.failures.test_table import _outcomes, test_dns_status_and_notification as test_row

    def start_cluster(folder, module):
        assert module is not table.CLUSTERS["links"], "not ready"
        return nullcontext()

    def run_scenario(cluster, scenario):
        assert scenario is not table.SCENARIOS["a node is down"], "a write is lost"

    table.start_cluster = start_cluster
    table.run_scenario = run_scenario
    test_row.pytestmark = [mark for mark in test_row.pytestmark if mark.name != "skipif"]
    """
    done = run_gate(tmp_path, source, target="check-failures")
    assert "AssertionError: not ready" in done.stdout
    (objection,) = [line for line in done.stdout.splitlines() if line.startswith("No second run")]
    assert objection.endswith("[a node is down]: it is a test of safety")
