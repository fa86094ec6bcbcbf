"""A pytest plug-in: with ``QDNS_FORBID_SKIPS=1``, as in ``.ci/run``, a skipped test or module fails.

With ``--list-skipped``, the skipped ones are written to a file, so that a user with more rights can run them.
"""

import os
from collections.abc import Generator
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--list-skipped", type=Path, help="write the skipped test functions and modules to this file"
    )


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if path := config.getoption("list_skipped"):
        functions = {report.nodeid.partition("[")[0] for report in terminalreporter.stats.get("skipped", ())}
        path.write_text("".join(f"{function}\n" for function in sorted(functions)))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_if_skipped(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_if_skipped(report)
    return report


def _fail_if_skipped(report: pytest.TestReport | pytest.CollectReport) -> None:
    """Turn a skip into a failure if ``QDNS_FORBID_SKIPS`` is set.

    An expected failure also counts as skipped, but only a real skip has a tuple of file, line and reason.
    """
    if os.environ.get("QDNS_FORBID_SKIPS") and report.skipped and isinstance(report.longrepr, tuple):
        path, line, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason} ({path}:{line}); QDNS_FORBID_SKIPS forbids that"
