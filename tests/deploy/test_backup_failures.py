"""The backup unit counts its failures, and the node warns of them. Its commands run here without systemd."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from node.api_types.status import ClusterStatus
from node.cli.errors import ExitCode
from node.daemon import conditions
from node.util.faults import Faults
from tests.support.repository import ROOT

FAILED = 1


@pytest.fixture(autouse=True)
def _machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    failed_file = tmp_path / conditions.BACKUP_FAILED_FILE.relative_to("/var/lib")
    failed_file.parent.mkdir()
    (tmp_path / "timer").touch()
    monkeypatch.setattr(conditions, "BACKUP_FAILED_FILE", failed_file)
    monkeypatch.setattr(conditions, "BACKUP_TIMER_LINK", tmp_path / "timer")
    monkeypatch.setattr(conditions, "faults", Faults())


def run_command(folder: Path, setting: str, **environ: str) -> "subprocess.CompletedProcess[str]":
    """Run a command of the unit, with the folder in place of the machine's directories."""
    unit = (ROOT / "deploy/quorumdns-backup.service").read_text().replace("\\\n", " ")
    (command,) = re.findall(rf"^{setting}=-?(.*)$", unit, re.MULTILINE)
    command = re.sub("/usr/bin|/var/lib|/var/backups", ".", command).replace("$$", "$").replace("%%", "%")
    environ["PATH"] = f"{folder}:{os.defpath}"
    words = ["/bin/sh", "-c", command]
    return subprocess.run(
        words, cwd=folder, env=environ, check=False, capture_output=True, text=True, timeout=60
    )


def warns_after(folder: Path, *exit_statuses: int | str) -> bool:
    for status in exit_statuses:
        run_command(folder, "ExecStopPost", EXIT_STATUS=str(status)).check_returncode()
    conditions.check_backups()
    return conditions.faults.has("backup_failing")


@pytest.mark.parametrize(
    ("exit_statuses", "warns"),
    [
        ((FAILED,), False),
        ((FAILED, FAILED), True),
        (("TERM", "KILL"), True),
        ((FAILED, ExitCode.DONE, FAILED), False),
        ((FAILED, ExitCode.NO_QUORUM), False),
        ((FAILED, ExitCode.NO_QUORUM, FAILED, ExitCode.NO_QUORUM), True),
    ],
)
def test_two_failures_in_a_row(tmp_path: Path, exit_statuses: tuple[int | str, ...], warns: bool) -> None:
    assert warns_after(tmp_path, *exit_statuses) == warns


def test_good_backup_ends_the_warning(tmp_path: Path) -> None:
    assert warns_after(tmp_path, FAILED, FAILED)
    assert not warns_after(tmp_path, ExitCode.DONE)


def test_disabling_the_timer_ends_the_warning(tmp_path: Path) -> None:
    assert warns_after(tmp_path, FAILED, FAILED)
    (tmp_path / "timer").unlink()
    assert not warns_after(tmp_path)


@pytest.mark.parametrize(
    ("has_folder", "error"), [(False, "missing or not writable"), (True, "qdns backup failed")]
)
@pytest.mark.parametrize(
    ("status", "warns"),
    [('{"quorum": true}', True), ('{"quorum": false, "nodes": [{"quorum": true}]}', False), ("", False)],
)
@pytest.mark.parametrize("code", [ExitCode.UNREACHABLE, ExitCode.FORBIDDEN, ExitCode.NO_QUORUM])
def test_failure_counts_only_with_a_quorum(
    tmp_path: Path, has_folder: bool, error: str, code: int, status: str, warns: bool
) -> None:
    programs = {"qdns": f"echo '{status}'; echo qdns $1 failed >&2; exit {code:d}", "df": "echo 1000000"}
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    if has_folder:
        (tmp_path / "quorumdns").mkdir()
    done = run_command(tmp_path, "ExecStart")
    assert error in done.stderr
    assert warns_after(tmp_path, done.returncode, done.returncode) == warns


def test_status_has_its_own_quorum_before_those_of_the_nodes() -> None:
    """The unit reads the first field of that name."""
    fields = ClusterStatus.__struct_fields__
    assert fields.index("quorum") < fields.index("nodes")
