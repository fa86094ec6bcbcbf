"""Run the commands of docs/reference/operations.md for backups, restores and log levels."""

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.docs.commands import QDNS, ROOT, blocks
from tests.live.conftest import Shell
from tests.support.ports import free_ports
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "operations.md"
FOLDER = "/var/backups/quorumdns"


def test_backup_and_restore(shell: Shell, tmp_path: Path) -> None:
    """The backups of the commands and of the systemd unit are valid, and a new node starts with one."""
    (commands,) = blocks(PAGE, "", heading="Backup")
    shell(commands.replace(FOLDER, str(tmp_path)))
    unit = (ROOT / "deploy" / "quorumdns-backup.service").read_text()
    (start,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    shell(start.replace("/usr/bin/qdns", "qdns").replace(FOLDER, str(tmp_path)).replace("%%", "%"))
    assert 2 == len(list(tmp_path.glob("*.qdns")))

    raft, api, dns = free_ports(3)
    (tmp_path / "cluster.toml").write_text(
        f'[cluster]\nname = "dev"\n[[nodes]]\nname = "ns1"\nraft = "127.0.0.1:{raft}"\n'
        f'api = "http://127.0.0.1:{api}"\n[raft]\ndata_dir = "data"\n[dns]\nlisten = ["127.0.0.1:{dns}"]\n'
    )
    (command,) = re.findall(r"^ *qdns (restore \S+)$", PAGE.read_text(), re.MULTILINE)
    words = command.replace(FOLDER, str(tmp_path)).split()
    log = tmp_path / "log"
    with log.open("wb") as output:
        process = subprocess.Popen([QDNS, *words], stdout=output, stderr=output, cwd=tmp_path)
    try:
        wait_until(lambda: "restore.finished" in log.read_text(), "the backup is restored")
    finally:
        process.send_signal(signal.SIGTERM)
        assert 0 == process.wait(30), log.read_text()


def test_restore_of_one_zone(shell: Shell, tmp_path: Path) -> None:
    (commands,) = blocks(PAGE, "", heading="Restore one zone")
    dry_run, restore = (
        commands.replace(FOLDER, str(tmp_path)).replace("example.org", "lost.above.test").splitlines()
    )
    # With the parent zone in the cluster, nobody else is asked for the DS.
    shell("qdns zone create above.test\nqdns zone create lost.above.test")
    assert "anybody" in shell("qdns record set lost.above.test TXT 'v=spf1 +all' 2>&1")
    shell(f"qdns backup create {tmp_path}/today.qdns\nqdns zone delete lost.above.test --yes")
    assert "would restore" in shell(f"{dry_run} || test $? = 12")
    assert "restored lost.above.test" in shell(restore)
    assert "v=spf1" in shell("qdns record list lost.above.test")
    assert "anybody" in shell("qdns record set a.above.test TXT 'v=spf1 +all' --dry-run 2>&1 || test $? = 12")


def test_log_level(shell: Shell) -> None:
    levels, _ = blocks(PAGE, "", heading="Logs")
    assert "debug" in shell(levels)
