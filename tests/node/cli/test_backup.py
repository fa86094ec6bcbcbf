"""``qdns backup``."""

import errno
import os
import re
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from node.api_types.status import ClusterStatus
from node.state.apply.sealed_tables import RECEIVER
from node.state.model.command_types import SealedTable
from tests.node.cli.fake import Serve, complete
from tests.support.cli.backups import backup
from tests.support.cli.results import Qdns, RunCommands, require_golden
from tests.support.state.backups import backup_of, small_backup
from tests.support.state.machine import seeded


def normalized(text: str) -> str:
    """Replace digest and size, which change with the format of the state."""
    text = re.sub(r"\b[0-9a-f]{32}\b", "0123456789abcdef0123456789abcdef", text)
    return re.sub(r'\d+\.\d kB|(?<="bytes": )\d+', "1000", text)


def test_backup(qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    node = serve(backup(small_backup()))
    result = qdns("backup", "create", "prod.qdns")
    assert result.code == 0
    assert result.err == ""
    require_golden("backup", normalized(result.out))
    path = tmp_path / "prod.qdns"
    assert small_backup() == path.read_bytes()
    assert path.stat().st_mode & 0o777 == 0o600
    assert node.requests[-1].target == "/v1/backup?consistency=leader"
    assert list(tmp_path.iterdir()) == [path]


def test_stale(qdns: Qdns, serve: Serve) -> None:
    node = serve(backup(small_backup()))
    assert qdns("backup", "create", "--stale", "prod.qdns").code == 0
    assert node.requests[-1].target == "/v1/backup"


def test_only_a_current_backup_replaces_another(qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    serve(backup(small_backup()))
    path = tmp_path / "prod.qdns"
    path.write_bytes(b"the old one")
    assert qdns("backup", "create", "--stale", "prod.qdns").code == 7
    assert path.read_bytes() == b"the old one"
    assert qdns("backup", "create", "prod.qdns").code == 0
    assert path.read_bytes() == small_backup()


def test_secret_is_mentioned_without_signed_zones(qdns: Qdns, tmp_path: Path) -> None:
    cluster = seeded()
    cluster.do(RECEIVER.put(SealedTable("receiver", "team", bytes(64))))
    (tmp_path / "prod.qdns").write_bytes(backup_of(cluster.state))
    assert "secret: 1 receiver cannot be restored without it" in qdns("backup", "verify", "prod.qdns").out


def test_check(qdns: Qdns, tmp_path: Path) -> None:
    (tmp_path / "prod.qdns").write_bytes(small_backup())
    result = qdns("backup", "verify", "prod.qdns", "-o", "json")
    assert result.code == 0
    require_golden("backup_check_json", normalized(result.out))


def test_standard_output(serve: Serve, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """A dash sends the backup to standard output and messages to standard error."""
    from node.cli.main import main

    serve(backup(small_backup()))
    assert main(["backup", "create", "-"]) == 0
    captured = capfdbinary.readouterr()
    assert small_backup() == captured.out
    assert b"verified" in captured.err


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (small_backup()[:-1], "cut off after"),
        (small_backup()[:300], "cut off after"),
        (small_backup().replace(b"ns2", b"ns8"), "damaged"),
        (b"", "not a quorumdns backup"),
        (small_backup().replace(b"backup 1", b"backup 3"), "has format 3"),
    ],
)
def test_invalid_backup_does_not_replace_old_one(
    qdns: Qdns, serve: Serve, tmp_path: Path, data: bytes, reason: str
) -> None:
    path = tmp_path / "prod.qdns"
    path.write_bytes(b"the old one")
    serve(backup(data))
    result = qdns("backup", "create", "prod.qdns")
    assert result.code == 4
    assert "the node sent an invalid backup" in result.err
    assert reason in result.err
    assert path.read_bytes() == b"the old one"
    assert list(tmp_path.iterdir()) == [path]


def test_errors_of_node(qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    problem = {"code": "no_quorum", "detail": "no linearizable read: 1 of 3", "hint": "x"}
    for body, status, code in (
        (problem, 503, 8),
        (problem | {"code": "forbidden"}, 403, 5),
        (problem | {"code": "not_found"}, 404, 6),
    ):
        node = serve({"GET /v1/backup": {"body": body, "status": status}})
        assert qdns("backup", "create", "--api", node.url, "prod.qdns").code == code
    assert list(tmp_path.iterdir()) == []


def test_next_node_after_unreachable_one(qdns: Qdns, serve: Serve, free_url: str) -> None:
    node = serve(backup(small_backup()))
    assert qdns("backup", "create", "--api", f"{free_url},{node.url}", "prod.qdns").code == 0


def test_node_option(qdns: Qdns, serve: Serve) -> None:
    second = serve(backup(small_backup()))
    nodes = [{"name": "ns2", "member_role": "voter", "api": second.url}]
    first = serve({"GET /v1/status": {"body": complete(ClusterStatus, nodes=nodes, node="ns1")}})
    assert qdns("backup", "create", "--api", first.url, "--node", "ns2", "prod.qdns").code == 0
    assert qdns("backup", "create", "--api", first.url, "--node", "ns9", "prod.qdns").code == 6


def test_full_disk(qdns: Qdns, serve: Serve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    serve(backup(small_backup()))

    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", full)
    result = qdns("backup", "create", "prod.qdns")
    assert result.code == 2
    assert "no space left on device" in result.err
    assert list(tmp_path.iterdir()) == []


def test_invalid_paths(qdns: Qdns, serve: Serve, tmp_path: Path) -> None:
    serve(backup(small_backup()))
    assert "is a directory" in qdns("backup", "create", str(tmp_path)).err
    assert "no such file or directory" in qdns("backup", "create", "nowhere/prod.qdns").err
    assert qdns("backup", "verify", "nothing").code == 6
    assert qdns("backup", "verify", str(tmp_path)).code == 2
    assert qdns("backup", "verify", "--stale", "x").code == 2


@pytest.mark.parametrize("damage", [lambda data: data[:-9], lambda data: data.replace(b"ns2", b"ns8")])
def test_check_of_damaged_file(qdns: Qdns, tmp_path: Path, damage: Any) -> None:
    (tmp_path / "prod.qdns").write_bytes(damage(small_backup()))
    result = qdns("backup", "verify", "prod.qdns")
    assert result.code == 2
    assert "prod.qdns is not a valid backup: it is" in result.err


def test_exit_codes_of_a_zone_restore(run_commands: RunCommands, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.api.v1.zone_restore._check_ds", AsyncMock())
    delete = "zone delete example.org -y"
    restore = "restore prod.qdns --zone example.org"
    results = run_commands(
        *(
            "service delete www.example.org -y",
            "backup create prod.qdns",
            delete,
            f"{restore} --dry-run",
            restore,
        ),
        *(delete, "push delete knot -y", restore),
    )
    assert [result.code for result in results] == [0, 0, 0, 12, 0, 0, 0, 10], results
    assert "! the zone is no longer pushed to knot" in results[-1].out
