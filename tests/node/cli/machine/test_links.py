"""Root writes its output files through no link that another user controls."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.cli.errors import ExitCode, Failure
from node.cli.machine import atomic_files
from node.cli.machine.atomic_files import NewFile, keep_copy, open_new, remove_files, replacing, write_new
from node.cli.stored_login import write_login
from tests.node.cli.fake import Serve
from tests.support.cli.results import Qdns, Result, RunCommands
from tests.support.repository import ROOT

DATA = b"new content"
DATA_FOLDER = ROOT / "tests/node/cli/data"
STRANGER = 1234
WRITERS = pytest.mark.parametrize("open_file", [replacing, open_new])
REFUSAL = "another user's symbolic link"


@pytest.fixture(name="backups")
def _backups(open_folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder of another user. Beside it is root's folder ``etc`` with the file ``shadow``."""
    monkeypatch.chdir(open_folder)
    Path("etc").mkdir(0o755)
    Path("etc/shadow").write_bytes(b"precious")
    Path("backups").mkdir()
    os.chown("backups", STRANGER, STRANGER)
    return open_folder / "backups"


def make_link(path: str, target: str, owner: int = STRANGER) -> None:
    Path(path).symlink_to(target)
    os.lchown(path, owner, owner)


def write(open_file: Callable[[Path], Any], path: str) -> None:
    with open_file(Path(path)) as file:
        file.write(DATA)


@WRITERS
@pytest.mark.usefixtures("backups")
@pytest.mark.parametrize(
    ("target", "path"),
    [
        ("../etc/shadow", "backups/link"),
        ("../etc/new", "backups/link"),
        ("../etc", "backups/link/new"),
        ("../etc/shadow", "own"),
        ("../etc", "own/new"),
        ("/dev/null", "backups/link"),
        ("/dev/stdout", "own"),
    ],
)
def test_link_of_another_user_is_refused(open_file: Callable[[Path], Any], target: str, path: str) -> None:
    make_link("backups/link", target)
    make_link("own", "backups/link", owner=0)
    with pytest.raises(PermissionError, match=REFUSAL):
        write(open_file, path)
    assert {file.name: file.read_bytes() for file in Path("etc").iterdir()} == {"shadow": b"precious"}


@pytest.mark.parametrize("command", ["backup create", "zone export example.org", "bugreport --out"])
def test_command_refuses_the_link_of_another_user(
    run_commands: RunCommands, command: str, backups: Path
) -> None:
    make_link(f"{backups}/link", "../etc")
    (result,) = run_commands(f"{command} {backups}/link/new")
    assert result.code == ExitCode.USAGE
    assert REFUSAL in result.err
    assert not (backups / "link/new").exists()


def test_init_refuses_the_link_of_another_user(qdns: Qdns, backups: Path) -> None:
    make_link(f"{backups}/link", "../etc")
    result = qdns("init", "--node=ns1=192.0.2.1", "--out", f"{backups}/link/new")
    assert REFUSAL in result.err
    assert not (backups / "link/new").exists()


def test_config_import_refuses_the_link_of_another_user(qdns: Qdns, backups: Path) -> None:
    make_link(f"{backups}/link", "../etc")
    result = qdns(
        "config", "import", str(DATA_FOLDER / "rrdnsd.json"), "--credentials-file", f"{backups}/link/new"
    )
    assert result.code == ExitCode.USAGE
    assert REFUSAL in result.err
    assert not (backups / "link/new").exists()


def test_new_ca_refuses_the_link_of_another_user_before_any_change(qdns: Qdns, backups: Path) -> None:
    nodes = ["--node=ns1=192.0.2.1", "--node=ns2=192.0.2.2", "--node=ns3=192.0.2.3"]
    assert qdns("init", *nodes, "--out", f"{backups}/own").code == 0
    (backups / "own/offline").rename(backups / "stick")
    make_link(f"{backups}/own/offline", "../stick")
    os.chown(backups / "own", STRANGER, STRANGER)
    before = read_files(backups)
    result = qdns("cert", "new-ca", "--directory", f"{backups}/own")
    assert REFUSAL in result.err
    assert read_files(backups) == before


def test_new_ca_puts_the_old_key_behind_no_link_of_another_user(qdns: Qdns, backups: Path) -> None:
    nodes = ["--node=ns1=192.0.2.1", "--node=ns2=192.0.2.2", "--node=ns3=192.0.2.3"]
    assert qdns("init", *nodes, "--out", f"{backups}/own").code == 0
    os.chown(backups / "own/offline", STRANGER, STRANGER)
    make_link(f"{backups}/own/offline/old", f"{backups.parent}/etc")
    before = read_files(backups.parent)
    result = qdns("cert", "new-ca", "--directory", f"{backups}/own")
    assert REFUSAL in result.err
    assert read_files(backups.parent) == before


@pytest.mark.usefixtures("backups")
def test_link_to_the_original_is_no_copy() -> None:
    make_link("backups/copy", "../etc/shadow")
    with pytest.raises(Failure, match=REFUSAL):
        keep_copy(Path("etc/shadow"), Path("backups/copy"))


@pytest.mark.usefixtures("backups")
def test_nothing_is_removed_behind_the_link_of_another_user() -> None:
    make_link("backups/link", "../etc")
    with pytest.raises(PermissionError, match=REFUSAL):
        remove_files([Path("backups/link/shadow")], None)


@pytest.mark.usefixtures("backups")
def test_refused_login_keeps_the_former_one() -> None:
    make_link("backups/link", "../etc")
    with pytest.raises(Failure, match=REFUSAL):
        write_login(Path("backups/link/shadow"), ("https://192.0.2.1",), "token", None)
    assert Path("etc/shadow").exists()


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture(name="export_keys")
def _export_keys(qdns: Qdns, serve: Serve) -> Callable[[str], Result]:
    key = {"name": "Kexample", "tag": 1, "public_key": "public", "private_key": "private"}
    serve({"GET /v1/zones/example.org/dnssec/keys": {"zone": "example.org", "keys": [key]}})
    return lambda folder: qdns("dnssec", "export", "example.org", "--out", folder)


@pytest.mark.parametrize("folder", ["link", "link/new/keys"])
def test_key_export_refuses_the_link_of_another_user(
    export_keys: Callable[[str], Result], backups: Path, folder: str
) -> None:
    make_link(f"{backups}/link", "../etc")
    result = export_keys(f"{backups}/{folder}")
    assert result.code == ExitCode.USAGE
    assert REFUSAL in result.err
    assert list((backups / "link").iterdir()) == [backups / "link/shadow"]


def test_key_export_creates_folders_behind_a_link_of_root(
    export_keys: Callable[[str], Result], backups: Path
) -> None:
    make_link(f"{backups}/link", "../etc", owner=0)
    assert export_keys(f"{backups}/link/new/secrets").code == 0
    assert (backups / "link/new/secrets/Kexample.private").read_text() == "private"
    assert (backups / "link/new/secrets").stat().st_mode & 0o777 == 0o700


@pytest.mark.usefixtures("backups")
def test_refusal_removes_the_output_that_was_already_written() -> None:
    make_link("backups/link", "../etc")
    with pytest.raises(Failure, match=REFUSAL):
        write_new({Path("backups/first"): NewFile(DATA), Path("backups/link/second"): NewFile(DATA)})
    assert list(Path("backups").iterdir()) == [Path("backups/link")]


@pytest.mark.usefixtures("backups")
def test_key_goes_into_no_pipe_that_appears_after_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(atomic_files, "_refuse_existing", lambda _paths: None)
    os.mkfifo("backups/key")
    reader = os.open("backups/key", os.O_RDONLY | os.O_NONBLOCK)
    with os.fdopen(reader, "rb") as pipe:
        write_new({Path("backups/key"): NewFile(DATA)})
        assert not pipe.read()


@pytest.mark.parametrize("mode", [0o775, 0o1777])
def test_folder_of_root_protects_no_link_if_others_may_write_there(backups: Path, mode: int) -> None:
    os.chown(backups, 0, STRANGER)
    backups.chmod(mode)
    make_link("backups/link", "../etc/shadow")
    with pytest.raises(PermissionError, match=REFUSAL):
        write(replacing, "backups/link")


@WRITERS
@pytest.mark.usefixtures("backups")
@pytest.mark.parametrize(
    ("link", "owner"),
    [("backups/link", 0), ("backups/link", 4321), ("etc/link", STRANGER)],
    ids=["of root", "of the caller of sudo", "in a folder of root"],
)
def test_harmless_link_is_followed(
    open_file: Callable[[Path], Any], link: str, owner: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SUDO_UID", "4321")
    make_link(link, "../etc", owner)
    write(open_file, f"{link}/new")
    assert Path("etc/new").read_bytes() == DATA
    assert Path("etc/new").stat().st_uid == 0


@pytest.mark.usefixtures("backups")
def test_other_users_follow_any_link(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 4321)
    make_link("backups/folder", "../etc")
    make_link("backups/link", "folder/new")
    write(replacing, "backups/link")
    assert Path("etc/new").read_bytes() == DATA


@WRITERS
def test_folder_that_becomes_a_link_after_its_check_is_not_left(
    open_file: Callable[[Path], Any], backups: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("backups/daily").mkdir()
    real_open = os.open

    def open_and_swap(name: str, flags: int, *arguments: Any, **options: Any) -> int:
        if flags & os.O_CREAT:
            Path("backups/daily").rename("backups/moved")
            make_link("backups/daily", "../etc")
        return real_open(name, flags, *arguments, **options)

    monkeypatch.setattr(os, "open", open_and_swap)
    write(open_file, "backups/daily/new")
    assert (backups / "moved/new").read_bytes() == DATA
    assert not Path("etc/new").exists()


@WRITERS
@pytest.mark.usefixtures("backups")
@pytest.mark.parametrize("make", [os.symlink, os.link])
def test_pipe_that_becomes_a_link_after_its_check_is_not_written(
    open_file: Callable[[Path], Any], make: Callable[[Path, str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    os.mkfifo("backups/pipe")
    real_open = os.open

    def open_and_swap(name: str, flags: int, *arguments: Any, **options: Any) -> int:
        if flags & os.O_WRONLY:
            Path("backups/pipe").unlink()
            make(Path("etc/shadow").absolute(), "backups/pipe")
        return real_open(name, flags, *arguments, **options)

    monkeypatch.setattr(os, "open", open_and_swap)
    with pytest.raises(OSError, match=r"symbolic links|was replaced"):
        write(open_file, "backups/pipe")
    assert Path("etc/shadow").read_bytes() == b"precious"


@WRITERS
def test_pipe_of_the_shell_is_written(open_file: Callable[[Path], Any]) -> None:
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as received:
        with os.fdopen(writer, "wb"):
            write(open_file, f"/dev/fd/{writer}")
        assert received.read() == DATA


def test_new_file_is_not_created_behind_a_link(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("missing")
    with pytest.raises(FileExistsError):
        write(open_new, str(tmp_path / "link"))
    assert not (tmp_path / "missing").exists()
