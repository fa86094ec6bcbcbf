"""The checks before a restart find what would keep the new process from starting, and nothing else."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from raft.storage.journal import WalJournal
from tests.node.cluster.stored_node import CONFIG
from tests.node.config.helpers import write_certificate

_NOBODY = 65534
_NOTHING_COMPARED = 13
"""The exit code for an empty journal, if all other checks pass."""


def write_node(folder: Path, tables: str) -> Path:
    (folder / "data").mkdir(0o700)
    WalJournal(folder / "data" / "journal", "test", "ns1").close()
    (folder / "cluster.toml").write_text(CONFIG + tables)
    return folder / "cluster.toml"


def run_check(config: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "node", "upgrade", "check", "-c", str(config), *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_secrets_come_from_the_running_process(tmp_path: Path) -> None:
    """The Debian package runs the check outside the service, and so without its credentials."""
    config = write_node(tmp_path, '[encryption]\nsecret = "credential:encryption"\n')
    (tmp_path / "encryption").write_text("0123456789abcdef" * 4)
    assert "CREDENTIALS_DIRECTORY" in run_check(config).stderr
    before = set(tmp_path.rglob("*"))
    environ = {"CREDENTIALS_DIRECTORY": str(tmp_path)}
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, env=environ) as service:
        result = run_check(config, "--pid", str(service.pid))
    assert result.returncode == _NOTHING_COMPARED, result.stderr
    assert set(tmp_path.rglob("*")) == before


def test_files_are_read_with_the_rights_of_the_running_process() -> None:
    """The Debian package runs the check as root, who can also read a certificate that the node cannot."""
    user = _NOBODY if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as name:  # only its owner can enter tmp_path
        folder = Path(name)
        config = write_node(folder, '[api.tls]\ncert = "api.pem"\nkey = "file:api.key"\n')
        write_certificate(folder / "api.pem", folder / "api.key")
        for path in (folder, *folder.rglob("*")):
            os.chown(path, user or -1, -1)
        with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, user=user) as service:
            before = run_check(config, "--pid", str(service.pid))
            (folder / "api.pem").chmod(0)
            after = run_check(config, "--pid", str(service.pid))
    assert before.returncode == _NOTHING_COMPARED, before.stderr
    assert after.returncode == 3
    assert "api.pem" in after.stderr


def test_bad_certificate_is_found_before_the_old_process_stops(tmp_path: Path) -> None:
    config = write_node(tmp_path, '[api.tls]\ncert = "api.pem"\nkey = "file:api.key"\n')
    write_certificate(tmp_path / "api.pem", tmp_path / "api.key")
    assert run_check(config).returncode == _NOTHING_COMPARED
    write_certificate(tmp_path / "api.pem", tmp_path / "another.key")
    result = run_check(config)
    assert result.returncode == 3
    assert "do not match" in result.stderr
