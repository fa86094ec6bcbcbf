"""The files of a release cannot be recorded again."""

import sys

import pytest

from node.util.version import version
from scripts import freeze_release


@pytest.mark.parametrize(
    ("own", "tags", "forbidding"),
    [
        ("1.0.0rc1", [], None),
        ("1.0.0rc1", ["v1.0.0rc1"], "v1.0.0rc1"),
        ("1.0.0rc2", ["v1.0.0rc1"], None),
        ("1.0.0", ["v1.0.0rc1", "v1.0.0"], "v1.0.0"),
        ("1.0.1", ["v1.0.0"], "v1.0.0"),
        ("1.1.0", ["v1.0.0", "v1.10.0", "v11.1.0"], None),
    ],
)
def test_tags_that_forbid_recording(own: str, tags: list[str], forbidding: str | None) -> None:
    assert freeze_release.find_release_tag(own, tags) == forbidding


@pytest.mark.parametrize(("tags", "message"), [([f"v{version()}"], "is released"), (None, "in a git clone")])
def test_script_refuses(
    tags: list[str] | None, message: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["freeze_release", "--replace"])
    monkeypatch.setattr(freeze_release, "list_tags", lambda: tags)
    monkeypatch.setattr(freeze_release, "record_histories", lambda: pytest.fail("it records"))
    with pytest.raises(SystemExit):
        freeze_release.main()
    assert message in capsys.readouterr().err
