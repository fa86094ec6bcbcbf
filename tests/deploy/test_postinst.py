"""The Debian package restarts a running node unless the upgrade check refuses the new version."""

import os
import subprocess
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from tests.support.repository import ROOT


@pytest.mark.parametrize(
    ("check_code", "is_restarted"), [(0, True), (ExitCode.UNCONFIRMED, True), (ExitCode.CONFIG, False)]
)
def test_restart_follows_the_upgrade_check(tmp_path: Path, check_code: int, *, is_restarted: bool) -> None:
    programs = dict.fromkeys(("getent", "install", "python3"), "")
    programs["systemctl"] = f'[ "$1" != try-restart ] || touch {tmp_path}/restarted'
    programs["qdns"] = f'[ "$1" != upgrade ] || exit {check_code:d}'
    for name, body in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    script = (ROOT / "deploy/debian/postinst").read_text()
    for folder in ("/usr/bin/", "/usr/lib/quorumdns/bin/", "/run/systemd/system"):
        script = script.replace(folder, f"{tmp_path}/")
    done = subprocess.run(
        ["/bin/sh", "-c", script, "postinst", "configure", "1.0.0"],
        env={"PATH": f"{tmp_path}:{os.defpath}"},
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert (is_restarted, is_restarted) == (done.returncode == 0, (tmp_path / "restarted").exists()), (
        done.stderr
    )
