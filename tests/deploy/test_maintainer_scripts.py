"""The scripts that dpkg runs when it installs, upgrades and removes the package."""

import os
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest

from node.cli.errors import ExitCode
from scripts.build_deb import LIBRARIES, PYTHON, maintainer_scripts


class Outcome(NamedTuple):
    code: int
    output: str
    systemctl_calls: list[str]


def run_script(
    folder: Path,
    name: str,
    *arguments: str,
    check_code: int = 0,
    usable_pythons: tuple[str, ...] = ("local", "system"),
    unit_state: str = "enabled",
) -> Outcome:
    """Run a script among fake programs, with the folder in place of the machine's directories."""
    calls = folder / "calls"
    calls.write_text("")
    programs = dict.fromkeys(("getent", "id", "install", "python3"), "")
    programs["ln"] = f'echo "$2" >{folder}/linked'
    programs["setpriv"] = 'shift 3; exec "$@"'
    for python in ("local", "system"):
        programs[f"{python}-python"] = "" if python in usable_pythons else "echo it is broken >&2; exit 1"
    programs["systemctl"] = f'echo "$*" >>{calls}; [ "$1" != is-enabled ] || echo {unit_state}'
    programs["qdns"] = f'[ "$1" != upgrade ] || exit {check_code:d}'
    for program, body in programs.items():
        (folder / program).write_text(f"#!/bin/sh\n{body}\n")
        (folder / program).chmod(0o755)
    script = maintainer_scripts("x86_64")[name]
    script = script.replace(f"/usr/local/bin/python{PYTHON}", f"{folder}/local-python")
    script = script.replace(f"/usr/bin/python{PYTHON}", f"{folder}/system-python")
    for path in ("/etc/quorumdns", "/var/lib/quorumdns", "/var/backups/quorumdns"):
        script = script.replace(path, f"{folder}{path}")
    for path in (
        "/usr/bin/",
        "/usr/lib/quorumdns/bin/",
        f"/{LIBRARIES}",
        "/usr/lib/quorumdns",
        "/run/systemd/system",
    ):
        script = script.replace(path, f"{folder}/")
    words = ["/bin/sh", "-c", script, name, *arguments]
    environ = {"PATH": f"{folder}:{os.defpath}"}
    done = subprocess.run(words, env=environ, check=False, stdout=subprocess.PIPE, text=True, timeout=60)
    return Outcome(done.returncode, done.stdout.replace(str(folder), ""), calls.read_text().splitlines())


def run_postinst(folder: Path, *arguments: str, check_code: int = 0) -> tuple[int, bool]:
    """Return the script's exit code, and whether it has restarted the node."""
    outcome = run_script(folder, "postinst", *arguments, check_code=check_code)
    return outcome.code, "try-restart quorumdns.service" in outcome.systemctl_calls


def create_file(path: Path) -> None:
    path.parent.mkdir(parents=True)
    path.touch()


@pytest.mark.parametrize(
    ("check_code", "outcome"),
    [(0, (0, True)), (ExitCode.UNCONFIRMED, (0, True)), (ExitCode.CONFIG, (1, False))],
)
def test_restart_follows_the_upgrade_check(tmp_path: Path, check_code: int, outcome: tuple[int, bool]) -> None:
    assert run_postinst(tmp_path, "configure", "1.0.0", check_code=check_code) == outcome


def test_first_installation_restarts_no_node(tmp_path: Path) -> None:
    assert run_postinst(tmp_path, "configure") == (0, False)


@pytest.mark.parametrize("action", ["install", "upgrade"])
@pytest.mark.parametrize(("usable_pythons", "code"), [(("local",), 0), (("system",), 0), ((), 1)])
def test_nothing_is_unpacked_without_a_usable_python(
    tmp_path: Path, action: str, usable_pythons: tuple[str, ...], code: int
) -> None:
    assert run_script(tmp_path, "preinst", action, usable_pythons=usable_pythons) == (code, "", [])


def test_failed_upgrade_is_undone_without_a_python(tmp_path: Path) -> None:
    assert run_script(tmp_path, "preinst", "abort-upgrade", "1.0.0", usable_pythons=()).code == 0


@pytest.mark.parametrize("usable_pythons", [("local", "system"), ("system",)])
def test_environment_gets_the_first_usable_python(tmp_path: Path, usable_pythons: tuple[str, ...]) -> None:
    run_script(tmp_path, "postinst", "configure", usable_pythons=usable_pythons)
    assert (tmp_path / "linked").read_text() == f"{tmp_path}/{usable_pythons[0]}-python\n"


def test_node_is_not_restarted_without_a_usable_python(tmp_path: Path) -> None:
    assert run_script(tmp_path, "postinst", "configure", "1.0.0", usable_pythons=()) == (1, "", [])


@pytest.mark.parametrize("arguments", [("configure",), ("configure", "1.0.0")])
@pytest.mark.parametrize(
    ("has_config", "unit_state", "is_advised"),
    [(True, "disabled", True), (True, "enabled", False), (True, "masked", False), (False, "disabled", False)],
)
def test_installation_says_how_to_enable_a_disabled_node(
    tmp_path: Path, arguments: tuple[str, ...], has_config: bool, unit_state: str, is_advised: bool
) -> None:
    if has_config:
        create_file(tmp_path / "etc/quorumdns/cluster.toml")
    outcome = run_script(tmp_path, "postinst", *arguments, unit_state=unit_state)
    assert outcome.code == 0
    for unit in ("quorumdns", "quorumdns-backup.timer"):
        assert (f"  systemctl enable --now {unit}\n" in outcome.output) == is_advised
    assert not any(call.startswith(("enable", "start")) for call in outcome.systemctl_calls)


def test_removal_ends_the_workers_after_it_has_stopped_the_node(tmp_path: Path) -> None:
    outcome = run_script(tmp_path, "prerm", "remove")
    assert outcome.code == 0
    assert outcome.systemctl_calls == [
        "disable --now quorumdns.service quorumdns-backup.timer",
        "kill quorumdns.service",
    ]


@pytest.mark.parametrize("action", ["upgrade", "failed-upgrade"])
def test_upgrade_leaves_the_node_and_its_workers_running(tmp_path: Path, action: str) -> None:
    bytecode = tmp_path / "__pycache__/module.pyc"
    create_file(bytecode)
    outcome = run_script(tmp_path, "prerm", action, "1.0.0")
    assert outcome.code == 0
    assert outcome.systemctl_calls == []
    assert not bytecode.exists()


@pytest.mark.parametrize(
    "kept", [["/etc/quorumdns"], ["/var/lib/quorumdns"], ["/etc/quorumdns", "/var/lib/quorumdns"], []]
)
def test_purge_names_the_keys_and_the_data_that_stay(tmp_path: Path, kept: list[str]) -> None:
    contents = {"/etc/quorumdns": "keys", "/var/lib/quorumdns": "zones"}
    for directory in contents:
        Path(f"{tmp_path}{directory}").mkdir(parents=True)
    for directory in kept:
        Path(f"{tmp_path}{directory}/file").touch()
    assert run_script(tmp_path, "postrm", "remove").output == ""
    outcome = run_script(tmp_path, "postrm", "purge")
    assert outcome.code == 0
    for directory, line in zip(kept, outcome.output.splitlines(), strict=True):
        assert line.startswith(f"kept: {directory} ")
        assert contents[directory] in line
    assert [directory for directory in contents if Path(f"{tmp_path}{directory}").exists()] == kept
