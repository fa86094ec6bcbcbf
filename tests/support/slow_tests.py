"""A pytest plug-in: marks the tests in ``tests/slow_tests.txt`` as ``slow``, so that ``make test`` leaves them out.

``make durations`` measures all tests and writes that file. A new or renamed test is not in it, so it runs.
The tests in ``RULE_TESTS`` always run.
"""

from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

import pytest

LIST_FILE = "tests/slow_tests.txt"
QUICK_SHARE = 0.06
"""The share of the whole duration that ``make test`` gets. A share, unlike seconds, is the same on every machine."""
RULE_TESTS = (
    "tests/incidents/",
    "tests/node/health/",
    "tests/node/state/test_health_evaluation.py::",
    "tests/node/state/test_host_addresses.py::test_a_large_pool_leaves_room_for_its_standby_and_the_rest_is_a_problem",
    "tests/node/state/test_overrides.py::",
    "tests/node/state/test_tokens.py::",
    "tests/node/state/test_users.py::",
    "tests/node/probe/",
    "tests/failover/",
    "tests/node/push/",
    "tests/node/notify/",
    "tests/node/api/rights/",
    "tests/node/api/test_authentication.py::",
    "tests/node/api/test_check_permissions.py::",
    "tests/node/api/test_confirmation.py::test_check_does_not_carry_secrets_away",
    "tests/node/api/test_confirmation.py::test_confirmation_counts_for_one_request",
    "tests/node/api/test_confirmation.py::test_session_does_not_open_the_api",
    "tests/node/api/test_confirmation.py::test_session_of_a_token_is_valid_on_all_nodes",
    "tests/node/api/test_isolation.py::test_a_new_zone_takes_only_unused_names",
    "tests/node/api/test_server.py::test_revoked_token_ends_stream_and_waits",
    "tests/node/api/test_service_tests.py::",
    "tests/node/api/test_starting.py::test_no_admin_without_token",
    "tests/node/api/test_tokens.py::",
    "tests/node/api/test_totp.py::test_code_works_once",
    "tests/node/api/test_users.py::",
    "tests/node/dashboard/test_oidc.py::",
    "tests/raft/storage/test_journal_power_loss.py::test_power_loss_keeps_what_a_start_has_read",
    "tests/sim/test_heartbeats.py::",
    "tests/node/dns/test_access.py::",
    "tests/node/dns/test_tsig.py::",
    "tests/node/dns/test_update.py::",
    "tests/node/daemon/test_problem_monitor.py::",
    *(f"tests/visitors/test_model.py::test_promises_hold_after_every_step[{seed}]" for seed in range(4)),
)
"""The beginnings of the IDs of tests that are never slow: they guard failover, access, alerts and pushes."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", action="store_true", help=f"write the slow tests to {LIST_FILE}")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"slow: is in {LIST_FILE}; run by make check, but not by make test")
    is_xdist_worker = hasattr(config, "workerinput")
    if config.getoption("record_durations") and not is_xdist_worker:
        config.pluginmanager.register(_Recorder(config.rootpath / LIST_FILE))


@pytest.hookimpl(tryfirst=True)  # before pytest selects by marker
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    lines = (config.rootpath / LIST_FILE).read_text().splitlines()
    slow_functions = {line.split()[-1] for line in lines}
    for item in items:
        if _function_of(item.nodeid) in slow_functions and not item.nodeid.startswith(RULE_TESTS):
            item.add_marker("slow")


def select_slow(durations_s: Mapping[str, float]) -> list[str]:
    """Return the tests that remain when the fastest ones have used up ``QUICK_SHARE``, sorted by name."""
    remaining_s = QUICK_SHARE * sum(durations_s.values())
    slow_functions = []
    for function in sorted(durations_s, key=durations_s.__getitem__):
        remaining_s -= durations_s[function]
        if remaining_s < 0:
            slow_functions.append(function)
    return sorted(slow_functions)


def _function_of(node_id: str) -> str:
    """Return the ID without its parameters: all cases of a test function count together."""
    return node_id.partition("[")[0]


class _Recorder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._durations_s: dict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._durations_s[_function_of(report.nodeid)] += report.duration

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
            lines = [f"{self._durations_s[name]:5.1f} s  {name}\n" for name in select_slow(self._durations_s)]
            self._path.write_text("".join(lines))
