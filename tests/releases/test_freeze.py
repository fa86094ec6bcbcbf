"""The files of a release cannot be recorded again."""

import sys
from pathlib import Path

import pytest

from node.util.version import version
from scripts import freeze_release


def test_only_the_folder_of_this_version_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("1.0", "1.0.0rc7", "1.0.0rc8"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "old.txt").touch()
    monkeypatch.setattr(sys, "argv", ["freeze_release", "--replace"])
    monkeypatch.setattr(freeze_release, "RELEASES", tmp_path)
    monkeypatch.setattr(freeze_release, "version", lambda: "1.0.0rc8")
    monkeypatch.setattr(freeze_release, "list_tags", lambda: ["v1.0.0rc7"])
    monkeypatch.setattr(freeze_release, "record_release", lambda: ({}, {}, b""))
    freeze_release.main()
    assert {path.parent.name for path in tmp_path.glob("*/old.txt")} == {"1.0", "1.0.0rc7"}
    assert (tmp_path / "1.0.0rc8/release.json").exists()


@pytest.mark.parametrize(("tags", "message"), [([f"v{version()}"], "is released"), (None, "in a git clone")])
def test_script_refuses(
    tags: list[str] | None, message: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["freeze_release", "--replace"])
    monkeypatch.setattr(freeze_release, "list_tags", lambda: tags)
    monkeypatch.setattr(freeze_release, "record_release", lambda: pytest.fail("it records"))
    with pytest.raises(SystemExit):
        freeze_release.main()
    assert message in capsys.readouterr().err
