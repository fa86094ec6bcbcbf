"""``qdns init`` that is killed at any of its steps on disk ends well when it is run again."""

import itertools
from pathlib import Path

import pytest

from node.cli.main import main
from tests.support.cli.kills import run_until_killed


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("options", ["--name=ns1 --address=127.0.0.1 --no-start", "--node=ns1=127.0.0.1"])
def test_init_continues(tmp_path_factory: pytest.TempPathFactory, options: str) -> None:
    root = tmp_path_factory.mktemp("init")  # short, for the Unix socket

    def init(out: Path) -> int:
        return main(["init", *options.split(), f"--out={out}"])

    def names(out: Path) -> set[Path]:
        return {path.relative_to(out) for path in out.rglob("*")}

    assert init(root / "whole") == 0
    for step in itertools.count():
        out = root / str(step)
        if not run_until_killed(lambda out=out: init(out), step):
            break
        config = out / "cluster.toml"
        written = config.read_text() if config.exists() else None
        assert init(out) == 0, step
        assert names(root / "whole") == names(out), step
        assert written in (None, config.read_text()), "a node may have used these files"
    assert step > 10


@pytest.mark.parametrize("options", ["--name=ns1 --address=127.0.0.1 --no-start", "--node=ns1=127.0.0.1"])
def test_secrets_stay_if_the_configuration_was_moved(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    """The first run was killed at its very end, and its cluster may have been in use since."""
    out = tmp_path_factory.mktemp("init")
    words = ["init", *options.split(), f"--out={out}"]
    with monkeypatch.context() as patch:
        patch.setattr("node.cli.commands.init._end_attempt", lambda *_: None)
        assert main(words) == 0
    secret = (out / "secrets/encryption").read_bytes()
    (out / "cluster.toml").rename(out / "moved.toml")
    assert main(words) != 0
    assert (out / "secrets/encryption").read_bytes() == secret
