"""Logging: what a line may hold and what it must not."""

import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import structlog

from node.util.logs import RepeatLimit, component_of, log_omitted_lines

ROOT = Path(__file__).parent.parent.parent

_FAIL = """
import structlog
from node.util.logs import configure_logging

configure_logging("info", "{format}")


def handle(headers):
    raise LookupError("no such row")


try:
    handle({{"authorization": "Bearer " + "qdns_" + "top" + "secret"}})
except LookupError:
    structlog.get_logger().exception("request.failed")
"""


@pytest.mark.parametrize("log_format", ["console", "json"])
def test_traces_hold_no_local_variables(log_format: str) -> None:
    """A trace says where and why, never what the variables held: those hold tokens and keys."""
    code = _FAIL.format(format=log_format)
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=20)
    assert "no such row" in ended.stderr
    assert "handle" in ended.stderr
    assert "qdns_topsecret" not in ended.stderr


_LIBRARY = """
import logging
from node.util.logs import configure_logging

configure_logging("info", "json")
logging.getLogger("uvicorn.error").error("Exception in %s\\n", "ASGI application", exc_info=LookupError("no row"))
logging.getLogger("asyncio").error("Fatal error on transport", exc_info=ConnectionResetError("reset"))
"""


def test_lines_of_libraries_have_the_format_of_the_log() -> None:
    command = [sys.executable, "-c", _LIBRARY]
    ended = subprocess.run(command, capture_output=True, text=True, check=True, timeout=20)
    fault, reset = map(json.loads, ended.stderr.splitlines())
    assert fault["detail"] == "Exception in ASGI application"
    assert fault["exception"][0]["exc_value"] == "no row"
    assert reset["error"] == "reset"


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def written(repeats: RepeatLimit, count: int, method: str = "warning", **fields: object) -> int:
    """Log the same event ``count`` times, and return how many lines pass the limit."""
    lines = 0
    for number in range(count):
        with contextlib.suppress(structlog.DropEvent):
            repeats(None, method, {"event": "push.failed", "number": number, **fields})
            lines += 1
    return lines


def test_repeats_are_summed() -> None:
    """Five lines that say the same within a minute, then how many more; other texts are other lines."""
    clock = Clock()
    repeats = RepeatLimit(clock)
    assert written(repeats, 20, target="a") == 5
    assert written(repeats, 5, target="b") == 5
    assert written(repeats, 20, "info", target="a") == 20
    assert list(repeats.omitted()) == []
    clock.now_s += 61
    assert written(repeats, 3, target="a") == 0
    assert list(repeats.omitted()) == [("push.failed target=a", 18)]
    assert list(repeats.omitted()) == []
    assert written(repeats, 20, target="a") == 5


def test_one_event_cannot_flood_with_ever_other_texts() -> None:
    """Two hundred lines a minute, whatever they say; what is remembered is bounded."""
    clock = Clock()
    repeats = RepeatLimit(clock)
    assert sum(written(repeats, 1, detail=str(number)) for number in range(3_000)) == 200
    assert len(repeats._windows) <= 1_000
    clock.now_s += 61
    assert ("push.failed", 2_800) in list(repeats.omitted())


def test_lines_left_out_are_told_of() -> None:
    """The task of the daemon writes one line for them."""

    async def main() -> None:
        task = asyncio.create_task(log_omitted_lines())
        async with asyncio.timeout(60):
            while not logs:  # noqa: ASYNC110 - the log has no event
                await asyncio.sleep(0.01)
        task.cancel()

    with pytest.MonkeyPatch.context() as patch, structlog.testing.capture_logs() as logs:
        clock = Clock()
        repeats = RepeatLimit(clock)
        written(repeats, 9, target="a")
        clock.now_s += 61
        patch.setattr("node.util.logs.repeats", repeats)
        patch.setattr("node.util.logs._REPORT_INTERVAL_S", 0.01)
        asyncio.run(main())
    (line,) = logs
    assert line["event"] == "log.repeated"
    assert line["of"] == "push.failed target=a"
    assert line["count"] == 4


@pytest.mark.parametrize(
    ("path", "component"),
    [
        ("node/daemon/run.py", "main"),
        ("node/config/reader.py", "load_conf"),
        ("node/daemon/reload.py", "load_conf"),
        ("node/push/pusher.py", "push"),
        ("node/api/dispatch.py", "api"),
        ("node/dashboard/login.py", "api"),
        ("node/compat/external_dns.py", "api"),
        ("node/dns/server/component.py", "dns"),
        ("raft/consensus/core.py", "raft"),
        ("/usr/lib/python3/asyncio/events.py", "main"),
    ],
)
def test_every_line_names_its_component(path: str, component: str) -> None:
    """By the file that it is written in, so that one can look for it."""
    assert (ROOT / path).exists() or Path(path).is_absolute()
    assert component_of(str(ROOT / path)) == component


_SAY = """
import structlog
from node.util.logs import configure_logging, set_level
configure_logging("info", "{format}")
log = structlog.get_logger()
log.debug("a.hidden")
set_level("debug")
log.debug("a.shown", target="t")
set_level("error")
log.warning("a.late")
"""


def said(log_format: str, **environ: str) -> list[str]:
    """Return the log lines of a process that changes its log level while it runs."""
    code = _SAY.format(format=log_format)
    ended = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=True,
        timeout=20,
        env={**os.environ, **environ},
    )
    return ended.stderr.splitlines()


def test_the_level_changes_at_run_time() -> None:
    """Also for loggers that were used before; JSON and console both name the component."""
    (line,) = said("json")
    expected = {"event": "a.shown", "level": "debug", "component": "main", "target": "t"}
    assert expected.items() <= json.loads(line).items()
    assert "pathname" not in line
    (line,) = said("console")
    assert "[main] a.shown" in line
    assert line.endswith("target=t")


def fields_of(datagram: bytes) -> dict[str, str]:
    """Read a datagram as journald does."""
    fields = {}
    while datagram:
        line, _, rest = datagram.partition(b"\n")
        name, equals, value = line.partition(b"=")
        if not equals:
            length = int.from_bytes(rest[:8], "little")
            value = rest[8 : 8 + length]
            rest = rest[9 + length :]
        fields[name.decode()] = value.decode()
        datagram = rest
    return fields


def test_the_journal_gets_fields(tmp_path: Path) -> None:
    """Priority, identifier, the place in the code, and every value of the line under a name of its own."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journald:
        journald.bind(str(tmp_path / "socket"))
        journald.settimeout(30)
        code = f"""
import structlog
from node.util import log_output
from node.util.logs import configure_logging
log_output.JournalLogger.__init__.__defaults__ = ({str(tmp_path / "socket")!r},)
configure_logging("info", "journal")
log = structlog.get_logger()
log.warning("push.failed", target="knot-eu", detail="a\\nb", **{{"odd key!": 1}})
try:
    raise LookupError("no such row")
except LookupError:
    log.exception("request.failed", secret_free=True)
"""
        subprocess.run([sys.executable, "-c", code], check=True, timeout=20)
        failed = fields_of(journald.recv(65_536))
        crashed = fields_of(journald.recv(65_536))
    expected = {
        "MESSAGE": "[main] push.failed target=knot-eu detail=a\nb odd key!=1",
        "PRIORITY": "4",
        "SYSLOG_IDENTIFIER": "quorumdns",
        "QDNS_EVENT": "push.failed",
        "QDNS_COMPONENT": "main",
        "QDNS_TARGET": "knot-eu",
        "QDNS_DETAIL": "a\nb",
        "QDNS_ODD_KEY_": "1",
        "CODE_FILE": "<string>",
        "CODE_FUNC": "<module>",
    }
    assert expected.items() <= failed.items()
    assert failed["CODE_LINE"].isdigit()
    assert crashed["MESSAGE"].startswith("[main] request.failed")
    assert crashed["MESSAGE"].endswith("LookupError: no such row")
    assert crashed["PRIORITY"] == "3"


def test_a_journal_that_is_gone_leaves_standard_error() -> None:
    """The line is not lost, and the node goes on; JOURNAL_STREAM of another stream is not ours."""
    assert any("[main] a.shown target=t" in line for line in said("journal"))
    (line,) = said("auto", JOURNAL_STREAM="1:2")
    assert json.loads(line)["event"] == "a.shown"


_GO_ON = """
import structlog
from node.util.logs import configure_logging

configure_logging()
structlog.get_logger().error("disk.failed")
print("went on")
"""


def test_log_file_on_a_full_disk_does_not_fail_the_caller() -> None:
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-c", _GO_ON],
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=full,
            text=True,
            check=False,
        )
    assert done.stdout == "went on\n"


_FLOOD = """
import logging, sys, threading, warnings
import structlog
from node.util import log_output, logs
from node.util.faults import faults

result = sys.stdout
log_output.JournalLogger.__init__.__defaults__ = (sys.argv[2],)
logs.configure_logging("info", sys.argv[1])
logs._BLOCKED_S = 1e-9


def report(reported):
    reported = logs.report_dropped_lines(reported)
    print(log_output.log_queue.dropped, *(fault.code for fault in faults.present()), file=result, flush=True)
    return reported


for _ in range(300):
    structlog.get_logger().info("a.line", text="x" * 10_000)
warnings.warn("of a library")
logging.getLogger("library").error("of a library")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
reported = report(0)
for _ in sys.stdin:
    log_output.log_queue.flush()
    reported = report(reported)
    structlog.get_logger().info("a.last")
"""


def flood(stderr: int, log_format: str = "json", journal: Path | str = "") -> "subprocess.Popen[str]":
    """Start a process that logs 3 MB. It prints its dropped lines and faults then, and for each line of input."""
    words = [sys.executable, "-c", _FLOOD, log_format, str(journal)]
    return subprocess.Popen(
        words, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True
    )


@pytest.mark.parametrize("log_format", ["json", "journal"])
def test_process_goes_on_and_ends_while_nothing_reads_its_log(tmp_path: Path, log_format: str) -> None:
    unread, stderr = socket.socketpair()
    with unread, stderr, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journald:
        journald.bind(str(tmp_path / "socket"))
        process = flood(stderr.fileno(), log_format, tmp_path / "socket")
        dropped, problem = process.communicate(timeout=60)[0].split()
        assert os.get_blocking(stderr.fileno())
    assert process.returncode == 0
    assert problem == "log_blocked"
    assert int(dropped) > 100


def test_log_that_is_read_again_says_what_it_dropped() -> None:
    with flood(subprocess.PIPE) as process:
        assert "log_blocked" in process.stdout.readline()
        output, log = process.communicate("\n\n", timeout=60)
    (dropped,) = output.splitlines()[-1].split()  # without a problem
    lines = [json.loads(line) for line in log.splitlines() if line.startswith("{")]
    assert [line["lines_since_start"] for line in lines if line["event"] == "log.dropped"][-1:] == [
        int(dropped)
    ]
    assert lines[-1]["event"] == "a.last"


def test_closed_pipe_stays_a_problem() -> None:
    closed, stderr = os.pipe()
    os.close(closed)
    process = flood(stderr)
    os.close(stderr)
    output, _ = process.communicate("\n\n\n", timeout=60)
    assert process.returncode == 0
    assert output.count("log_blocked") == 4
