"""A pytest plug-in: hides the user's proxy, and the environment variables that the program reads, from all tests."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

CA_VARIABLES = {"CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "SSL_CERT_DIR", "SSL_CERT_FILE"}
PROGRAM_VARIABLES = CA_VARIABLES | {
    "CONF",
    "LOCAL_NODE",
    "QDNS_API",
    "QDNS_ASCII",
    "QDNS_CA",
    "QDNS_JOIN_TOKEN",
    "QDNS_LOG_FORMAT",
    "QDNS_LOG_LEVEL",
    "QDNS_OUTPUT",
    "QDNS_TIMEOUT",
    "QDNS_TOKEN",
    "QDNS_TOKEN_FILE",
    "QDNS_TRUST_REPLICAS",
    "_QDNS_COMPLETE",
    # A converted configuration of rrdnsd refers to these.
    "QDNS_ADMIN_TOKEN",
    "QDNS_RAFT_SECRET",
    # The user's session sets these.
    "COLUMNS",
    "EDITOR",
    "FORCE_COLOR",
    "LINES",
    "NO_COLOR",
    "SUDO_UID",
    "TERM",
    "VISUAL",
    "XDG_CONFIG_HOME",
    "XDG_STATE_HOME",
    # systemd sets these, also for a CI runner or a terminal that is a service.
    "CREDENTIALS_DIRECTORY",
    "JOURNAL_STREAM",
    "LISTEN_FDNAMES",
    "LISTEN_FDS",
    "LISTEN_PID",
    "NOTIFY_SOCKET",
    "RUNTIME_DIRECTORY",
    "STATE_DIRECTORY",
    "SYSTEMD_EXEC_PID",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
}
_SAVED_VARIABLE = "QDNS_DOWNLOAD_VARIABLES"
"""Holds the user's proxy and CA variables as JSON, because xdist workers inherit an environment without them."""


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart() -> None:
    """Remove the proxy variables and the program's own variables from the environment.

    By now pytest has chosen its own colors, but has neither started workers nor imported test modules.
    """
    proxy_names = {name for name in os.environ if name.lower().endswith("_proxy")}  # the rule of urllib
    saved = {name: value for name, value in os.environ.items() if name in proxy_names | CA_VARIABLES}
    os.environ.setdefault(_SAVED_VARIABLE, json.dumps(saved))
    for name in proxy_names | PROGRAM_VARIABLES:
        os.environ.pop(name, None)


@pytest.fixture(scope="session", autouse=True)
def _hide_folders_of_user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Point the XDG folders at temporary ones.

    The defaults are below HOME, so after ``qdns login``, commands would go to the developer's real cluster.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@contextmanager
def allow_downloads() -> Iterator[None]:
    """Give the user's proxy and CA variables to the programs that the block starts."""
    saved = json.loads(os.environ.get(_SAVED_VARIABLE, "{}"))
    with pytest.MonkeyPatch.context() as patch:
        for name, value in saved.items():
            patch.setenv(name, value)
        yield
