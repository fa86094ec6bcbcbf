"""``qdns init`` and ``qdns join`` turn on the hourly backups. ``make check-deploy`` tests this with a real systemd."""

from pathlib import Path
from subprocess import CompletedProcess
from unittest.mock import Mock

import pytest

from node.cli.machine import installation
from node.cli.machine.installation import Installation
from node.cli.machine.systemd import BACKUP_TIMER
from tests.support.cli.results import Qdns

COMMAND = f"systemctl enable --now {BACKUP_TIMER}"


class Machine:
    """Has the folder for backups, and a systemd with the timer."""

    def __init__(self, folder: Path) -> None:
        self.config_folder = folder / "etc"
        self.backups = folder / "backups"
        self.backups.mkdir()
        self.timer_state = "disabled"

    def systemctl(self, verb: str, *words: str) -> "CompletedProcess[str]":
        assert words[-1] == BACKUP_TIMER
        if self.timer_state == "missing" or (verb, self.timer_state) == ("enable", "masked"):
            return CompletedProcess(words, 1, "")
        if verb == "enable":
            self.timer_state = "enabled"
        return CompletedProcess(words, 0, f"{self.timer_state}\n")

    def init(self, *options: str) -> list[str]:
        return ["init", "--name=ns1", "--address=127.0.0.1", f"--out={self.config_folder}", *options]


@pytest.fixture(name="machine")
def _machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    machine = Machine(tmp_path)
    monkeypatch.setattr(installation, "BACKUP_HOME", machine.backups)
    monkeypatch.setattr(installation, "systemctl", machine.systemctl)
    monkeypatch.setattr(installation, "is_run_by_systemd", lambda _: True)
    for method in ("require_free_ports", "start", "wait_ready", "remove"):
        monkeypatch.setattr(Installation, method, Mock())
    monkeypatch.setattr("node.cli.commands.init.create_join_token", Mock(return_value=[Mock(text="token")]))
    return machine


def test_init_enables_the_timer(qdns: Qdns, machine: Machine) -> None:
    (machine.backups / "lost+found").mkdir()
    result = qdns(*machine.init())
    assert machine.timer_state == "enabled"
    assert f"Hourly backups to {machine.backups} are turned on." in result.out
    assert "Copy the backups and /etc/quorumdns to another machine" in result.out


@pytest.mark.parametrize("state", ["enabled", "disabled"])
def test_timer_stays_as_it_is_if_there_are_backups(qdns: Qdns, machine: Machine, state: str) -> None:
    machine.timer_state = state
    (machine.backups / "Mon-14.qdns").write_bytes(b"backup")
    result = qdns(*machine.init())
    assert machine.timer_state == state
    assert f"The backup timer stays {state}" in result.out
    assert "all that is left of a cluster" in result.out


def test_no_start_only_prints_the_command(qdns: Qdns, machine: Machine) -> None:
    assert COMMAND in qdns(*machine.init("--no-start")).out
    assert machine.timer_state == "disabled"


def test_interrupted_init_leaves_the_timer(
    qdns: Qdns, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Installation, "wait_ready", Mock(side_effect=KeyboardInterrupt))
    assert qdns(*machine.init()).code == 130
    assert machine.timer_state == "disabled"


def test_timer_that_cannot_be_enabled_is_reported(qdns: Qdns, machine: Machine) -> None:
    machine.timer_state = "masked"
    result = qdns(*machine.init())
    assert "warning: hourly backups could not be turned on" in result.err
    assert "are turned on" not in result.out


def test_missing_timer_is_no_error(qdns: Qdns, machine: Machine) -> None:
    machine.timer_state = "missing"
    result = qdns(*machine.init())
    assert result.code == 0
    assert "hourly backups" not in (result.out + result.err).lower()


def test_timer_needs_its_folder(qdns: Qdns, machine: Machine) -> None:
    machine.backups.rmdir()
    assert qdns(*machine.init()).code == 0
    assert machine.timer_state == "disabled"


@pytest.mark.parametrize(("role", "state"), [("voter", "enabled"), ("replica", "disabled")])
def test_join_enables_the_timer_only_on_a_voter(
    qdns: Qdns, machine: Machine, monkeypatch: pytest.MonkeyPatch, role: str, state: str
) -> None:
    machine.config_folder.mkdir()
    (machine.config_folder / "cluster.toml").touch()
    monkeypatch.setattr(installation, "check_config", lambda *_: Mock(node=Mock(role=role)))
    for name in ("_read_token", "ContactVoter", "_join", "_show_joined"):
        monkeypatch.setattr(f"node.cli.commands.join.{name}", Mock())
    assert qdns("join", "127.0.0.1", "token", f"--out={machine.config_folder}").code == 0
    assert machine.timer_state == state
