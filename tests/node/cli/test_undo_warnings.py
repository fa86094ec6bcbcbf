"""Plans warn beforehand of what an undo cannot bring back."""

from pathlib import Path

import pytest

from node.api.dispatch import WARNINGS_MAX
from node.api.v1 import audit as audit_routes
from node.cli.session import Session
from node.state.changes import audit
from node.state.model.command import PutZone
from node.zone.name import from_text
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import SETTINGS, Api, FakeCluster
from tests.support.cli.results import RunCommands

SHOP = from_text("shop.test")
NO_UNDO = "warning: once it is made, this change cannot be undone"


@pytest.fixture(name="file")
def _file(cluster: FakeCluster, tmp_path: Path) -> Path:
    """Export the cluster, and then create a zone that the file lacks."""
    file = tmp_path / "dns.toml"
    file.write_text(Api(cluster).get("/v1/export").json()["text"])
    cluster.do(PutZone(SHOP, SETTINGS))
    return file


def test_plan_that_can_be_undone_has_no_warning(file: Path, run_commands: RunCommands) -> None:
    (result,) = run_commands(f"plan -f {file} --prune")
    assert "1 to delete" in result.out
    assert NO_UNDO not in result.err


def test_plan_warns_of_deleting_a_signed_zone(
    cluster: FakeCluster, file: Path, run_commands: RunCommands
) -> None:
    sign(cluster, SHOP)
    (result,) = run_commands(f"plan -f {file} --prune")
    assert f"{NO_UNDO}, because it deletes a signed zone" in result.err


def test_plan_warns_of_a_large_change(
    file: Path, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 10)
    (result,) = run_commands(f"plan -f {file} --prune")
    assert f"{NO_UNDO}, because it is too large" in result.err


@pytest.mark.parametrize("command", ["apply -f {file} --prune --yes", "undo {creation} --yes"])
def test_warning_comes_before_the_write(
    cluster: FakeCluster, file: Path, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    printed_before = []

    def print_error(_session: Session, text: str) -> None:
        if SHOP in cluster.state.zones:
            printed_before.append(text.partition(", because")[0])

    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 200)
    monkeypatch.setattr(Session, "print_error", print_error)
    run_commands(command.format(file=file, creation=cluster.state.index))
    assert SHOP not in cluster.state.zones
    assert printed_before == [NO_UNDO]


def test_other_warnings_do_not_hide_it(
    cluster: FakeCluster, run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_commands("zone create shop.test --ns ns.example.net")
    creation = cluster.state.index
    others = [f"other warning {number}" for number in range(WARNINGS_MAX)]
    monkeypatch.setattr(audit_routes, "_iter_failback_warnings", lambda *_: others)
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", 200)

    page = Api(cluster).get(f"/undo/{creation}").text.lower()
    assert page.index("cannot be undone") < page.index(others[0])
    (result,) = run_commands(f"undo {creation} --yes")
    assert result.err.startswith(NO_UNDO)
