"""A pytest plug-in: decides whether ``.ci/repeat.sh`` may run the failed files of a live run once more.

With ``--list-repeatable=FILE``, it writes the IDs of the failed tests to that file, or prints why it does not.
"""

import os
import re
import time
from collections.abc import Generator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.time_limit import has_exceeded_limit

FILES_MAX = 3
_SIGNS_OF_CRASH = re.compile(
    r"""
      Traceback\ \(most\ recent\ call\ last\):\s+(File\ .*\n(\ {4}.*\n)*\s+)*?File\ "[^"]*/(node|raft)/
    | "exc_type":                       # the same in a JSON log
    | most\ recent\ call\ last\):\\n    # the same from a worker or the collector, quoted in a JSON log
    | Fatal\ Python\ error              # such as a segmentation fault
    | error:\ internal\ error:          # a command of qdns
    | ended\ by\ signal\ (4|6|7|8|11|31)\b  # a worker, but not one that a test has killed
    | ended\ with\ exit\ code\ 70 | udp_worker\.failed | tcp_worker\.stderr
    | "detail":\ "ended"                # an adopted worker, whose exit code the node cannot know
    | state\.diverged                   # no crash, but as serious
    """,
    re.VERBOSE,
)
_LOG_NAME = re.compile(r"(.*\.)?(log\d*|output)")

_FOLDER = pytest.StashKey[Path]()
_STARTED_AT_S = pytest.StashKey[float]()
_excused_bytes: dict[Path, int] = {}


def excuse_crashes(log: Path) -> None:
    """Declare that a test has caused the crashes that are in a log so far. Later ones still count."""
    _excused_bytes[log] = log.stat().st_size


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--list-repeatable", type=Path, help="write the failed tests here if they may run again")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("list_repeatable"):
        os.environ["PYTHONFAULTHANDLER"] = "1"  # a node that dies of a signal then says so in its log
        config.pluginmanager.register(_FailureInspector())
        is_xdist_worker = hasattr(config, "workerinput")
        if not is_xdist_worker:
            config.pluginmanager.register(_ListWriter(path))


class _FailureInspector:
    """Adds ``objection`` to the report of each failure: why the test must not be repeated, or an empty string."""

    @pytest.fixture(scope="module", autouse=True)
    def _note_start(self, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> None:
        """Tests of a module may share a node, which can have crashed before the test that fails began."""
        request.node.stash[_FOLDER] = tmp_path_factory.getbasetemp()
        request.node.stash[_STARTED_AT_S] = time.time() - 0.02  # the times of files lag by a tick of the kernel

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed:
            report.objection = _find_objection(item, call, report)
        return report


def _find_objection(item: pytest.Item, call: pytest.CallInfo[None], report: pytest.TestReport) -> str:
    if item.get_closest_marker("safety"):
        return "it is a test of safety"
    if item.get_closest_marker("hypothesis"):
        return "it has generated input"
    if has_exceeded_limit(item):
        return "it exceeded the time limit"
    if report.when == "teardown":
        return "its clean-up failed, which checks for leaks and crashes"
    if call.excinfo and _is_warning(call.excinfo.value):
        return "a thread crashed, or a resource leaked"
    module = item.getparent(pytest.Module)
    if _FOLDER not in module.stash:
        return "it did not start"
    # pytest puts an E before each line of an exception's message, which may quote the output of a program.
    failure = re.sub(r"(?m)^E", " ", report.longreprtext)
    if _SIGNS_OF_CRASH.search(failure + report.capstdout + report.capstderr):
        return "its output shows a crash"
    for path, text in _read_logs(module.stash[_FOLDER], module.stash[_STARTED_AT_S]):
        if crash := _SIGNS_OF_CRASH.search(text):
            report.sections.append((f"Crash in {path}", text[crash.start() :][:5_000]))
            return f"{path} shows a crash"
    return ""


def _is_warning(error: BaseException) -> bool:
    """pytest reports an exception of another thread or of a finalizer as a warning, and several as a group."""
    if isinstance(error, BaseExceptionGroup):
        return error.subgroup(Warning) is not None
    return isinstance(error, Warning)


def _read_logs(top: Path, since_s: float) -> Iterator[tuple[Path, str]]:
    for folder, _, names in os.walk(top):
        for name in filter(_LOG_NAME.fullmatch, names):
            path = Path(folder, name)
            with suppress(OSError):
                if path.is_file() and path.stat().st_mtime >= since_s:
                    start = _excused_bytes.get(path, 0)
                    yield path, path.read_bytes()[start:].decode(errors="replace")


class _ListWriter:
    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        self._has_finished = exitstatus == pytest.ExitCode.TESTS_FAILED and not session.shouldfail

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        failures = terminalreporter.getreports("failed") + terminalreporter.getreports("error")
        if not failures:
            return
        objections = []
        if not self._has_finished:
            objections.append("pytest has not finished")
        if len({report.fspath for report in failures}) > FILES_MAX:
            objections.append(f"more than {FILES_MAX} files have failed")
        for report in failures:
            objection = getattr(report, "objection", "its process crashed, or it could not be imported")
            if objection:
                objections.append(f"{report.nodeid}: {objection}")
        for objection in objections:
            terminalreporter.write_line(f"No second run: {objection}")
        if not objections:
            self._path.write_text("".join(f"{report.nodeid}\n" for report in failures))
