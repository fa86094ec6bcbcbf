"""Which configuration is that of the systemd service."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from node.cli.machine import systemd
from node.cli.machine.installation import HOME, Installation


@pytest.mark.parametrize(
    ("directory", "is_service"),
    [("/etc/quorumdns", True), ("/etc/../etc/quorumdns", True), ("link", True), ("/etc/quorumdns.old", False)],
)
def test_service_is_found_by_any_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, directory: str, is_service: bool
) -> None:
    Path("link").symlink_to(HOME)
    monkeypatch.setattr(systemd, "Path", lambda _: tmp_path)  # /run/systemd/system exists
    monkeypatch.setattr(systemd, "systemctl", lambda *_: Mock(returncode=0))
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert systemd.is_run_by_systemd(Path(directory)) == is_service
    assert Installation(Path(directory), {}).is_system_wide == is_service
