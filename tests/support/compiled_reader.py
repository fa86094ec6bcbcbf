"""A pytest plug-in: without the compiled reader, the tests that need it are skipped, and the run ends by saying why."""

import pytest

from node.dns.worker import native
from scripts import build_native


@pytest.fixture
def reader() -> None:
    """Skip the test without the compiled reader. ``AnswerTable`` does that by itself."""
    if reason := native.rejection_reason():
        pytest.skip(reason)


def pytest_unconfigure(config: pytest.Config) -> None:
    """Explain the skips below pytest's last line, where the long list of them does not hide the sentence."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or hasattr(config, "workerinput"):
        return
    reason = native.rejection_reason()
    if reason and any(reason in report.longrepr[-1] for report in reporter.stats.get("skipped", ())):
        reporter.write_line(f"The tests of the compiled DNS reader were skipped, because {_find_cause()}.")


def _find_cause() -> str:
    if not build_native.is_supported():
        return "it runs only on x86-64 and aarch64"
    if not build_native.compiler():
        return "there is no C compiler (on Debian: apt install build-essential)"
    return "it could not be built or loaded (make native shows the compiler's errors)"
