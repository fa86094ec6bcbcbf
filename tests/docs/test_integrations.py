"""docs/reference/integrations.md: converted configurations. tests/live/docs/test_integrations.py runs the other programs."""

from pathlib import Path

import pytest

from node.cli.main import main
from node.config.reader import load
from tests.docs.commands import ROOT, blocks
from tests.node.config.helpers import MINIMAL

PAGE = ROOT / "docs" / "reference" / "integrations.md"


def test_a_gdnsd_resource_as_a_service(tmp_path: Path) -> None:
    (text,) = blocks(PAGE, "toml", heading="Migration from gdnsd")
    (tmp_path / "cluster.toml").write_text(MINIMAL + text)
    (service,) = load(tmp_path / "cluster.toml", {}).services
    assert ["192.0.2.10", "192.0.2.11"] == [endpoint.address for endpoint in service.endpoints]
    assert (50, "/health") == (service.fail_open.minimum, service.check.path)


def test_an_rrdnsd_configuration_is_converted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LOCAL_NODE", "127.0.0.1:3333")
    _, convert, check = blocks(PAGE, "sh", heading="Migration from rrdnsd")[0].splitlines()
    source = ROOT / "tests" / "node" / "config" / "data" / "rrdnsd.json"
    command, _, target = convert.replace("/etc/rrdnsd.json", str(source)).partition(" > ")
    assert 0 == main(command.split()[1:])
    Path(target).write_text(capsys.readouterr().out)
    assert 0 == main(check.split()[1:])
