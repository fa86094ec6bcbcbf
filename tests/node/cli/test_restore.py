"""``qdns backup diff``."""

import json
from pathlib import Path

import pytest

from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.apply.tokens import TOKEN
from node.state.model.class_types import ClientClass
from node.state.model.command import ChangeZone
from node.state.model.command_types import ApiToken, DeleteRRset, PutRRset, PutUser, Target
from node.zone.name import from_text
from tests.node.cli.fake import Serve
from tests.support.cli.backups import backup
from tests.support.cli.results import Qdns, require_golden
from tests.support.state.backups import backup_of, small_backup
from tests.support.state.machine import ZONE, rrset, seeded


@pytest.fixture(name="path")
def _path(tmp_path: Path) -> Path:
    """A backup with a few records."""
    cluster = seeded()
    for name in ("a", "b", "c"):
        cluster.do(ChangeZone(ZONE, (PutRRset(rrset(name, "A", "192.0.2.1")),)))
    path = tmp_path / "prod.qdns"
    path.write_bytes(backup_of(cluster.state))
    return path


def later_backup() -> bytes:
    cluster = seeded()
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("a", "A", "192.0.2.2", ttl=5)),)))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("b", "A", "192.0.2.1")),)))
    cluster.do(ChangeZone(ZONE, (DeleteRRset(from_text("c", ZONE), 1),)))
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("d", "TXT", "x" * 255, "y" * 255)),)))
    cluster.do(TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53")))
    return backup_of(cluster.state)


def test_dry_run(qdns: Qdns, serve: Serve, path: Path) -> None:
    node = serve(backup(later_backup()))
    result = qdns("backup", "diff", path.name)
    assert result.code == 12
    assert result.err == ""
    require_golden("restore_dry_run", result.out)
    assert node.requests[-1].target == "/v1/backup?consistency=leader"


def test_dry_run_reports_a_class_a_token_and_a_user(qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    cluster = seeded()
    (tmp_path / "prod.qdns").write_bytes(backup_of(cluster.state))
    cluster.do(CLASS.put(ClientClass("office", ("10.0.0.0/8",))))
    cluster.do(TOKEN.put(ApiToken("boss", b"\x01" * 32, ("admin",))))
    cluster.do(PutUser("alice", ("read",)))
    serve(backup(backup_of(cluster.state)))
    result = qdns("backup", "diff", "prod.qdns")
    assert result.code == 12
    assert result.out.splitlines()[2:] == [
        "- class office  1 own network",
        "- token boss  admin",
        "- user alice  read",
        "classes: 1 removed; tokens: 1 removed; users: 1 removed",
    ]


def test_lines_option(qdns: Qdns, serve: Serve, path: Path) -> None:
    serve(backup(later_backup()))
    result = qdns("backup", "diff", path.name, "--stale", "--lines", "1")
    assert result.code == 12
    require_golden("restore_dry_run_few", result.out)


def test_json(qdns: Qdns, serve: Serve, path: Path) -> None:
    serve(backup(later_backup()))
    result = qdns("backup", "diff", path.name, "-o", "json", "--lines", "2")
    assert result.code == 12
    value = json.loads(result.out)
    assert value["counts"]["rrset"] == {"added": 1, "removed": 1, "changed": 1}
    assert value["counts"]["target"] == {"added": 0, "removed": 1, "changed": 0}
    assert len(value["differences"]) == 2
    assert value["more"] == 2
    assert {"change": "changed", "kind": "rrset", "name": "a.example.org. A"}.items() <= value["differences"][
        0
    ].items()
    assert value["backup"]["file"] == "prod.qdns"


def test_no_difference(qdns: Qdns, serve: Serve, path: Path) -> None:
    serve(backup(path.read_bytes()))
    result = qdns("backup", "diff", path.name)
    assert result.code == 0
    assert "no difference" in result.out


def test_invalid_files_and_unreachable_cluster(qdns: Qdns, serve: Serve, path: Path, free_url: str) -> None:
    (path.parent / "cut.qdns").write_bytes(small_backup()[:-1])
    assert qdns("backup", "diff", "cut.qdns").code == 2
    assert qdns("backup", "diff", "nothing").code == 6
    assert qdns("backup", "diff", path.name, "--api", free_url).code == 4
    serve(backup(small_backup()[:-1]))
    result = qdns("backup", "diff", path.name)
    assert result.code == 4
    assert "invalid backup" in result.err
