"""``qdns doctor`` warns of a failed hourly backup. ``make check-deploy`` tests this with a real systemd."""

import json
from pathlib import Path

import pytest

from node.cli.commands import doctor
from tests.support.cli.results import Qdns


@pytest.fixture(name="systemctl")
def _systemctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the only path at which systemctl is looked for."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(doctor, "TIMEOUT_S", 30)
    return tmp_path / "systemctl"


def install(systemctl: Path, *, is_failed: str = "echo failed", is_enabled: str = "echo enabled") -> None:
    """Write a systemctl that runs these shell commands for its two verbs."""
    systemctl.write_text(f"""#!/bin/sh
case "$*" in
    "is-failed quorumdns-backup") {is_failed} ;;
    "is-enabled quorumdns-backup.timer") {is_enabled} ;;
    *) exit 4 ;;
esac
""")
    systemctl.chmod(0o755)


def test_failed_backup_is_reported_even_without_a_cluster(qdns: Qdns, systemctl: Path) -> None:
    install(systemctl)
    rows = {row["subject"]: row for row in json.loads(qdns("doctor", "--json").out)}
    assert rows["backups"]["verdict"] == "warning"
    assert "journalctl -u quorumdns-backup" in rows["backups"]["hint"]
    assert "systemctl start quorumdns-backup" in rows["backups"]["hint"]


@pytest.mark.parametrize("state", ["inactive", "activating"])
def test_no_warning_without_a_failure(systemctl: Path, state: str) -> None:
    install(systemctl, is_failed=f"echo {state}; exit 1")
    assert list(doctor.check_backups()) == []


@pytest.mark.parametrize(("state", "code"), [("disabled", 1), ("masked", 1), ("not-found", 4)])
def test_no_warning_unless_the_timer_is_enabled(systemctl: Path, state: str, code: int) -> None:
    install(systemctl, is_enabled=f"echo {state}; exit {code}")
    assert list(doctor.check_backups()) == []


@pytest.mark.usefixtures("systemctl")
def test_no_warning_without_systemctl() -> None:
    assert list(doctor.check_backups()) == []


@pytest.mark.parametrize(
    ("message", "code"), [("System has not been booted with systemd", 1), ("Running in chroot, ignoring", 0)]
)
def test_no_warning_if_systemd_is_not_running(systemctl: Path, message: str, code: int) -> None:
    install(systemctl, is_failed=f"echo {message} >&2; exit {code}")
    assert list(doctor.check_backups()) == []


def test_hanging_systemctl_is_given_up(systemctl: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "TIMEOUT_S", 0.01)
    install(systemctl, is_failed="exec /bin/sleep 3600")
    assert list(doctor.check_backups()) == []
