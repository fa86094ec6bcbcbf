"""``qdns join`` with a voter that is hostile, and on a machine whose node has left symbolic links."""

import base64
import itertools
import os
import pwd
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.cli.commands import join
from node.cli.errors import ExitCode
from node.cli.machine import installation
from node.cli.main import main
from tests.support.cli.kills import run_until_killed

TOKEN = f"qdnsjoin_{'0' * 8}_{'0' * 32}_{'0' * 64}"
CONFIGURATION = """
[cluster]
name = "lab"
tls = { ca = "tls/ca.pem", ca_key = "tls/ca.key", cert = "tls/{node}.pem", key = "file:tls/{node}.key" }
[api]
tls = { cert = "tls/api/{node}.pem", key = "file:tls/api/{node}.key", ca = "tls/ca.pem" }
"""
SERVICE_ID = 1234


class FakeVoter:
    dns_port = 5353
    own_address = None

    def __init__(self) -> None:
        self.paths: list[str] = []
        self.admission: dict[str, Any] = {
            "role": "voter",
            "site": "",
            "nodes": [{"name": "ns1", "raft": "127.0.0.1:7300"}],
            "configuration": CONFIGURATION,
            "files": {"tls/ca.pem": base64.b64encode(b"the CA").decode()},
            "raft_certificate": "chosen by the voter",
            "api_certificate": "chosen by the voter",
        }

    def request(self, _method: str, path: str, _body: object, _own_host: str = "") -> dict[str, Any]:
        self.paths.append(path)
        return self.admission


@pytest.fixture(name="voter")
def _voter(monkeypatch: pytest.MonkeyPatch) -> FakeVoter:
    voter = FakeVoter()
    monkeypatch.setattr(join, "ContactVoter", lambda _address, _token: voter)
    return voter


@pytest.fixture(name="root")
def _root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("join")  # short, for the Unix socket


def run_join(out: Path) -> int:
    return main(["join", "127.0.0.1", TOKEN, "--name=ns2", "--address=127.0.0.2", "--no-start", f"--out={out}"])


def files_in(folder: Path) -> set[str]:
    return {path.name for path in folder.rglob("*") if path.is_file()}


def test_honest_voter(voter: FakeVoter, root: Path) -> None:
    assert run_join(root / "etc") == 0
    assert voter.paths == ["/v1/join"]
    assert files_in(root) == {"cluster.toml", "ca.pem", "ns2.pem", "ns2.key"}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('"tls/{node}.pem"', '"ROOT/cron.d/job"'),
        ('"tls/api/{node}.pem"', '"tls/../../job"'),
        ("file:tls/{node}.key", "file:../job"),
        ('"tls/{node}.pem"', '"data/ns2/journal"'),
        ("file:tls/{node}.key", "env:KEY"),
        ("[api]\ntls", "[api]\n#"),
        ("[cluster]", "[cluster"),
    ],
)
def test_configuration_of_the_voter_writes_nothing_elsewhere(
    voter: FakeVoter, root: Path, old: str, new: str
) -> None:
    voter.admission["configuration"] = CONFIGURATION.replace(old, new.replace("ROOT", str(root)))
    assert run_join(root / "etc") in (ExitCode.CONFLICT, ExitCode.CONFIG)
    assert files_in(root) == {join.ATTEMPT_NAME}
    assert voter.paths[-1] == "/v1/join/cancel"


@pytest.mark.parametrize(
    "changes",
    [
        {"files": {"../job": ""}},
        {"files": {"data/ns2/journal": ""}},
        {"files": {"a\0b": ""}},
        {"files": {"a": "not Base64"}},
        {"files": None},
        {"nodes": 1},
    ],
)
def test_bad_admission_is_undone(voter: FakeVoter, root: Path, changes: dict[str, Any]) -> None:
    voter.admission |= changes
    assert run_join(root / "etc") == ExitCode.CONFLICT
    assert files_in(root) == {join.ATTEMPT_NAME}
    assert voter.paths[-1] == "/v1/join/cancel"


@pytest.fixture(name="home")
def _home(voter: FakeVoter, open_folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return what stands for /etc/quorumdns, on a machine with the user of the service."""
    monkeypatch.setattr(installation, "HOME", open_folder / "etc")
    monkeypatch.setattr(installation, "DATA_HOME", open_folder / "var")
    monkeypatch.setattr(pwd, "getpwnam", lambda _: SimpleNamespace(pw_uid=SERVICE_ID, pw_gid=SERVICE_ID))
    return open_folder / "etc"


def test_service_owns_all_but_its_configuration(home: Path) -> None:
    assert run_join(home) == 0
    assert [path for path in home.rglob("*") if path.stat().st_uid != SERVICE_ID] == [home / "cluster.toml"]
    assert (home / "tls/api/ns2.key").stat().st_mode & 0o777 == 0o600


def test_link_of_the_service_gives_it_no_folder_of_root(home: Path) -> None:
    (home / "tls").mkdir(parents=True)
    os.chown(home / "tls", SERVICE_ID, SERVICE_ID)
    protected = home.with_name("cron.d")
    protected.mkdir()
    (home / "tls/api").symlink_to(protected)
    assert run_join(home) == ExitCode.USAGE
    assert protected.stat().st_uid == 0
    assert files_in(protected) == set()


def test_interrupted_writing_leaves_no_files(
    voter: FakeVoter, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(_descriptor: int) -> None:
        if "ns2.key" in files_in(root):
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", interrupt)
        assert run_join(root / "etc") != 0
    assert files_in(root) == {join.ATTEMPT_NAME}
    assert voter.paths[-1] == "/v1/join/cancel"
    assert run_join(root / "etc") == 0


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_killed_join_continues(voter: FakeVoter, root: Path) -> None:
    """The last round repeats a join that has ended."""
    for step in itertools.count():
        out = root / str(step)
        was_killed = run_until_killed(lambda out=out: run_join(out), step)
        assert run_join(out) == 0, step
        assert files_in(out) == {"cluster.toml", "ca.pem", "ns2.pem", "ns2.key"}, step
        if not was_killed:
            break
    assert step > 10
