"""The Debian package restarts a running node unless the upgrade check refuses the new version."""

import os
import subprocess
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from scripts.build_deb import LIBRARIES
from tests.support.repository import ROOT


def run_postinst(folder: Path, *arguments: str, check_code: int = 0, python: str = "3.11") -> tuple[int, bool]:
    """Run the script among fake programs. Return its exit code, and whether it has restarted the node."""
    restarted = folder / "restarted"
    restarted.unlink(missing_ok=True)
    programs = dict.fromkeys(("getent", "install"), "")
    programs["python3"] = f"echo {python}"
    programs["systemctl"] = f'[ "$1" != try-restart ] || touch {restarted}'
    programs["qdns"] = f'[ "$1" != upgrade ] || exit {check_code:d}'
    for name, body in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (folder / name).chmod(0o755)
    script = (ROOT / "deploy/debian/postinst").read_text()
    for path in ("/usr/bin/", "/usr/lib/quorumdns/bin/", f"/{LIBRARIES}", "/run/systemd/system"):
        script = script.replace(path, f"{folder}/")
    words = ["/bin/sh", "-c", script, "postinst", *arguments]
    return subprocess.call(words, env={"PATH": f"{folder}:{os.defpath}"}, timeout=60), restarted.exists()


@pytest.mark.parametrize("arguments", [("configure", "1.0.0"), ("triggered", "/usr/bin/python3")])
@pytest.mark.parametrize(
    ("check_code", "outcome"),
    [(0, (0, True)), (ExitCode.UNCONFIRMED, (0, True)), (ExitCode.CONFIG, (1, False))],
)
def test_restart_follows_the_upgrade_check(
    tmp_path: Path, arguments: tuple[str, str], check_code: int, outcome: tuple[int, bool]
) -> None:
    assert outcome == run_postinst(tmp_path, *arguments, check_code=check_code)


def test_only_another_version_of_python_restarts_the_node(tmp_path: Path) -> None:
    assert run_postinst(tmp_path, "configure") == (0, False)
    assert run_postinst(tmp_path, "triggered") == (0, False)
    assert run_postinst(tmp_path, "triggered", python="3.13") == (0, True)
    assert run_postinst(tmp_path, "triggered", python="3.13") == (0, False)
