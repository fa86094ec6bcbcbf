"""In the gate, a skip is a failure."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
SKIPS = {
    "mark": "@pytest.mark.skipif(True, reason='no knotd')\ndef test_it(): pass",
    "call": "def test_it(): pytest.skip('no knotd')",
    "module": "pytest.importorskip('knotd', reason='no knotd')",
}


@pytest.mark.parametrize("kind", SKIPS)
def test_skip_fails_only_if_forbidden(kind: str, tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(f"import pytest\n{SKIPS[kind]}\n")
    (tmp_path / "test_other.py").write_text("def test_other(): pass\n")
    words = [sys.executable, "-m", "pytest", "-p", "tests.support.forbidden_skips"]
    environ = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    for value, passes in (("", True), ("1", False)):
        environ["QDNS_FORBID_SKIPS"] = value
        done = subprocess.run(words, cwd=tmp_path, env=environ, check=False, capture_output=True, text=True)
        assert passes == (done.returncode == 0), done.stdout + done.stderr
        assert passes or "no knotd" in done.stdout
