"""The server needs neither ``node.dashboard``, ``node.compat`` nor ``node.migrate``."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import dns.message
import dns.query
import pytest
import requests

from tests.support.process import Process
from tests.support.repository import ROOT
from tests.support.wait import wait_until

OUTER_PACKAGES = ("dashboard", "compat", "migrate")
ROUTE_LIST = "node/daemon/outer_routes.py"
COMMAND_LIST = "node/cli/outer_commands.py"
IMPORT_ALL = """
import importlib, pkgutil, node
for module in pkgutil.walk_packages(node.__path__, "node."):
    if not module.name.endswith(("__main__", "libnative")):  # the compiled reader is a library for ctypes
        importlib.import_module(module.name)
print(node.__file__)
"""


def test_only_the_two_lists_name_outer_modules_in_code() -> None:
    """The import linter does not see the names in strings, which ``qdns`` imports when it needs them."""
    pattern = re.compile(rf"""(?:import |["'])node\.(?:{"|".join(OUTER_PACKAGES)})\b""")
    naming_files = {
        str(path.relative_to(ROOT))
        for path in (ROOT / "node").rglob("*.py")
        if path.relative_to(ROOT).parts[1] not in OUTER_PACKAGES and pattern.search(path.read_text())
    }
    assert naming_files == {ROUTE_LIST, COMMAND_LIST}


@pytest.fixture(name="inner_tree")
def _inner_tree(tmp_path: Path) -> Path:
    """A copy of the program without the outer packages, and with empty lists."""
    for package in ("node", "raft"):
        shutil.copytree(ROOT / package, tmp_path / package)
    for package in OUTER_PACKAGES:
        shutil.rmtree(tmp_path / "node" / package)
    (tmp_path / ROUTE_LIST).write_text("")
    (tmp_path / COMMAND_LIST).write_text("OUTER_COMMANDS = {}\nETCD_IMPORT = OTHER_FORMAT_IMPORT = ''\n")
    return tmp_path


@pytest.mark.live
def test_all_other_modules_import_without_them(inner_tree: Path) -> None:
    command = [sys.executable, "-c", IMPORT_ALL]
    result = subprocess.run(command, cwd=inner_tree, capture_output=True, text=True, timeout=120, check=False)
    assert str(inner_tree / "node" / "__init__.py") == result.stdout.strip(), result.stderr


@pytest.mark.live
def test_node_serves_without_them(inner_tree: Path) -> None:
    # The node runs in this folder, so ``python -m node`` finds the copy first.
    with Process(inner_tree, '[dns]\nlisten = ["127.0.0.1:{port}"]\n') as process:
        api = f"http://127.0.0.1:{process.api}"
        body = {"ttl": 60, "rdatas": ["192.0.2.1"]}
        written = requests.put(f"{api}/v1/zones/example.org/rrsets/www.example.org/A", json=body, timeout=30)
        assert written.ok, written.text

        def read_addresses() -> list[str]:
            query = dns.message.make_query("www.example.org", "A")
            response = dns.query.udp(query, "127.0.0.1", port=process.port, timeout=30)
            return [rrset[0].to_text() for rrset in response.answer]

        wait_until(lambda: read_addresses() == ["192.0.2.1"], "the record is served")
        expected = {"/v1/status": 200, "/metrics": 200, "/": 404, "/v2/keys/helix": 404}
        assert {path: requests.get(api + path, timeout=30).status_code for path in expected} == expected
