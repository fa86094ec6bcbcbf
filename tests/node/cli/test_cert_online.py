"""``qdns cert`` and ``qdns config check`` on a voter of a cluster with an online CA."""

import datetime as dt
import os
import re
import shutil
import tomllib
from pathlib import Path

import pytest

from node.certificates.issuing import create_ca, issue
from node.cli.errors import ExitCode
from node.cli.main import main
from node.config.machine import LocalMachine, for_machine, shared_files
from node.config.reader import load
from raft.identity import NodeIdentity

CONFIG = """
nodes = [{ name = "ns1", raft = "127.0.0.1:7300" }]
[cluster]
name = "lab"
tls = { ca = "tls/ca.pem", ca_key = "tls/ca.key", cert = "tls/{node}.pem", key = "file:tls/{node}.key" }
"""


@pytest.fixture(autouse=True)
def _voter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("cluster.toml").write_text(CONFIG)
    Path("tls").mkdir()
    ca = create_ca("lab")
    for name, pair in (("ca", ca), ("ns1", issue(ca, NodeIdentity("lab", "ns1", "voter")))):
        Path(f"tls/{name}.pem").write_bytes(pair.certificate)
        Path(f"tls/{name}.key").touch(0o600)
        Path(f"tls/{name}.key").write_bytes(pair.key)


def test_revoke_names_the_steps_that_work(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["cert", "revoke", "ns1"]) == ExitCode.CONFLICT
    assert "qdns node delete ns1" in capsys.readouterr().err


def test_new_ca_does_not_sign_yet_and_is_not_overwritten() -> None:
    old_key = Path("tls/ca.key").read_bytes()
    assert main(["cert", "new-ca"]) == 0
    new_key = Path("tls/new-ca.key").read_bytes()
    assert main(["cert", "new-ca"]) == ExitCode.CONFLICT
    assert Path("tls/ca.key").read_bytes() == old_key
    assert Path("tls/new-ca.key").read_bytes() == new_key


def test_renewal_on_the_node_itself_needs_no_copy(capsys: pytest.CaptureFixture[str]) -> None:
    Path("cluster.toml").write_text(f'{CONFIG}node = "ns1"\n')
    assert main(["cert", "renew", "ns1"]) == 0
    printed = capsys.readouterr().out
    assert "nothing to copy" in printed
    assert "by itself" in printed
    valid_until = dt.date.fromisoformat(re.findall(r"valid until (\S+)", printed)[0])
    assert (valid_until - dt.datetime.now(dt.UTC).date()).days in (89, 90)  # midnight may pass


@pytest.fixture(name="service_id")
def _service_id(open_folder: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Give ``tls`` to another user, as ``qdns init`` does."""
    shutil.copytree(".", open_folder / "etc")
    monkeypatch.chdir(open_folder / "etc")
    Path().chmod(0o755)
    for path in (Path("tls"), *Path("tls").iterdir()):
        os.chown(path, 1234, 1234)
    return 1234


def test_new_key_belongs_to_the_owner_of_the_folder(service_id: int) -> None:
    old_key = Path("tls/ns1.key").read_bytes()
    assert main(["cert", "renew", "ns1"]) == 0
    assert Path("tls/ns1.key").read_bytes() != old_key
    assert Path("tls/ns1.key").stat().st_uid == service_id


@pytest.mark.usefixtures("service_id")
@pytest.mark.parametrize(("link", "command"), [("new-ca.key", ["new-ca"]), ("ns1.key", ["renew", "ns1"])])
def test_link_of_the_node_gives_it_no_file_of_root(link: str, command: list[str]) -> None:
    protected = Path("shadow").absolute()
    protected.touch(0o600)
    protected.write_text("of root")
    Path("tls", link).unlink(missing_ok=True)
    Path("tls", link).symlink_to(protected)
    code = main(["cert", *command])
    assert protected.stat().st_uid == 0
    assert protected.read_text() == "of root"
    assert code == ExitCode.USAGE
    assert os.geteuid() == 0
    assert os.getegid() == 0


def test_missing_ca_key_is_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    Path("tls/ca.key").unlink()
    assert main(["config", "check", "-c", "cluster.toml"]) == 0
    assert "cannot renew certificates" in "".join(capsys.readouterr())


def test_public_certificate_needs_the_own_one(capsys: pytest.CaptureFixture[str]) -> None:
    Path("cluster.toml").write_text(CONFIG + '[api]\npublic_tls = { cert = "a.pem", key = "file:tls/ns1.key" }')
    assert main(["config", "check", "-c", "cluster.toml"]) == ExitCode.CONFIG
    assert "needs [api] tls" in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ('{ names = "a.example.com" }', "needs [api] tls"),
        ('{ names = ["192.0.2.1"] }', "not a host name"),
        ('{ names = ["{name}.example.com"] }', "not a host name"),
        ('{ names = ["a.example.com"], directory = "http://ca.example" }', "must begin with"),
        ('{ names = ["a.example.com"] }\npublic_tls = { cert = "a", key = "file:b" }', "either acme or"),
    ],
)
def test_wrong_acme_setting(setting: str, error: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("cluster.toml").write_text(f"{CONFIG}[api]\nacme = {setting}")
    assert main(["config", "check", "-c", "cluster.toml"]) == ExitCode.CONFIG
    assert error in "".join(capsys.readouterr())


def test_only_voters_that_join_get_acme(tmp_path: Path) -> None:
    tables = tomllib.loads(CONFIG + '[api]\nacme = { names = ["{node}.example.com"] }')
    machine = LocalMachine("new", "127.0.0.2:7300", 7380, None, "", tmp_path, has_runtime_directory=True)
    assert tables["api"] == tomllib.loads(for_machine(tables, machine, 53, "voter", ()))["api"]
    assert "acme" not in tomllib.loads(for_machine(tables, machine, 53, "replica", ())).get("api", {})


def test_public_certificate_stays_on_its_machine(tmp_path: Path) -> None:
    text = f"""{CONFIG}[api]
tls = {{ cert = "tls/{{node}}.pem", key = "file:tls/{{node}}.key" }}
public_tls = {{ cert = "public.pem", key = "file:public.key" }}
"""
    for name, content in (("cluster.toml", text), ("public.pem", "certificate"), ("public.key", "key")):
        Path(name).touch(0o600)
        Path(name).write_text(content)
    config = load(tmp_path / "cluster.toml", {})
    assert config.api.public_tls is not None
    assert tmp_path / "public.pem" == config.api.public_tls.cert
    assert shared_files(config, "replica") == [tmp_path / "tls/ca.pem"]
    machine = LocalMachine("r1", "127.0.0.2:7300", 7380, None, "", tmp_path, has_runtime_directory=False)
    assert "public" not in for_machine(tomllib.loads(text), machine, 53, "replica", ()).replace(
        str(tmp_path), ""
    )
