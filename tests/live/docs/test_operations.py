"""Run what the guides cannot show: the command of the backup timer, a detail of restores, and the log levels."""

import re
from pathlib import Path

import pytest

from tests.support.documents import ROOT, blocks
from tests.support.shell import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

FOLDER = "/var/backups/quorumdns"


@pytest.mark.safety
def test_backup_of_the_systemd_unit(shell: Shell, tmp_path: Path) -> None:
    unit = (ROOT / "deploy" / "quorumdns-backup.service").read_text()
    (start,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    shell(start.replace("/usr/bin/qdns", "qdns").replace(FOLDER, str(tmp_path)).replace("%%", "%"))
    (backup,) = tmp_path.glob("*.qdns")
    assert "verified" in shell(f"qdns backup verify {backup}")


@pytest.mark.safety
def test_restore_of_one_zone(shell: Shell, tmp_path: Path) -> None:
    """A record that draws a warning comes back, and later writes still get their warnings."""
    restore = f"qdns restore {tmp_path}/today.qdns --zone lost.above.test"
    # With the parent zone in the cluster, nobody else is asked for the DS.
    shell("qdns zone create above.test\nqdns zone create lost.above.test")
    assert "anybody" in shell("qdns record set lost.above.test TXT 'v=spf1 +all' 2>&1")
    shell(f"qdns backup create {tmp_path}/today.qdns\nqdns zone delete lost.above.test --yes")
    assert "would restore" in shell(f"{restore} --dry-run || test $? = 12")
    assert "restored lost.above.test" in shell(restore)
    assert "v=spf1" in shell("qdns record list lost.above.test")
    assert "anybody" in shell("qdns record set a.above.test TXT 'v=spf1 +all' --dry-run 2>&1 || test $? = 12")


def test_log_level(shell: Shell) -> None:
    levels, _ = blocks(ROOT / "docs" / "reference" / "logs.md", "", heading="Logs")
    assert "debug" in shell(levels)
