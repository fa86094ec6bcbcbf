"""``qdns run`` and ``qdns dev`` pass their options to the node."""

import shutil
import socket
from pathlib import Path
from typing import Any

import pytest

from node.cli import demo
from node.cli.errors import ExitCode
from node.cli.machine.local_cluster import unavailable_addresses
from node.cli.session import Session, Settings
from node.cli.stored_login import write_login
from node.daemon.run import RunInfo
from node.daemon.settings import DevSettings
from tests.node.cli.fake import DATA
from tests.support.cli.results import Qdns


@pytest.fixture(autouse=True)
def _free_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pretend that the demo's ports are free, because a real demo may run on this machine."""
    monkeypatch.setattr(demo, "unavailable_addresses", lambda _name, _listens: [])


@pytest.fixture(name="arguments")
def fixture_arguments(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Arguments of a fake node that becomes ready and ends with exit code 70."""
    arguments: list[Any] = []

    def run(what: Any, *, ready: Any = None, **options: Any) -> int:
        chosen = {key: value for key, value in options.items() if value}
        arguments.extend([what, chosen] if chosen else [what])
        if ready is not None:
            ready(RunInfo(("127.0.0.1:9000",), "http://127.0.0.1:7380"))
        return 70

    monkeypatch.setattr("node.daemon.run.run", run)
    monkeypatch.setattr("node.daemon.run.run_dev", run)
    return arguments


def test_run(qdns: Qdns, arguments: list[Any]) -> None:
    result = qdns("run", "-c", str(DATA / "cluster.toml"), "--node", "ns2")
    assert result.code == 70
    assert result.out == ""
    assert result.err == ""
    assert arguments[0].node.name == "ns2"


def test_restore(qdns: Qdns, arguments: list[Any]) -> None:
    words = ("restore", "-c", str(DATA / "cluster.toml"), "--node", "ns2")
    qdns(*words, "prod.qdns", "--cluster", "prod")
    assert arguments[1] == {"restore": Path("prod.qdns"), "restore_cluster": "prod"}
    assert qdns(*words, "--cluster", "prod").code == 2


def test_dev(qdns: Qdns, arguments: list[Any]) -> None:
    result = qdns("dev")
    assert result.code == 70
    assert result.out.splitlines()[0] == "  Dashboard  http://127.0.0.1:7380/"
    assert arguments == [DevSettings(None)]


@pytest.mark.usefixtures("arguments")
@pytest.mark.parametrize("options", [(), ("--with-demo",)])
def test_dev_instructions_leave_room_in_a_small_terminal(qdns: Qdns, options: tuple[str, ...]) -> None:
    lines = qdns("dev", *options).out.splitlines()
    assert len(lines) <= 12
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(
    ("port_options", "advice"),
    [
        ("--dns-port {} --api-port 0", "choose other ports with --dns-port and --api-port"),
        ("--dns-port 0 --api-port {}", "choose other ports with --dns-port and --api-port"),
        ("--dns-port 0 --api-port 0", "leave out --with-demo, or stop the program on port {}"),
    ],
)
def test_dev_explains_a_port_in_use(
    qdns: Qdns, arguments: list[Any], monkeypatch: pytest.MonkeyPatch, port_options: str, advice: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other_program:
        port = other_program.getsockname()[1]
        monkeypatch.setattr(demo, "unavailable_addresses", unavailable_addresses)
        monkeypatch.setattr(demo, "ADDRESSES", ("127.0.0.1",))
        monkeypatch.setattr(demo, "PORT", port)
        result = qdns("dev", "--with-demo", *port_options.format(port).split())
    assert result.code == ExitCode.CONFLICT
    assert arguments == []
    assert f"127.0.0.1:{port}  in use by another program" in result.err
    assert advice.format(port) in result.err


@pytest.mark.usefixtures("arguments")
def test_dev_warns_of_login_elsewhere(qdns: Qdns, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = tmp_path / "quorumdns/login.json"
    write_login(path, ("https://192.0.2.1:7380",), "qdns_secret", None)
    warning = qdns("dev").err
    assert "https://192.0.2.1:7380" in warning
    assert "QDNS_API=http://127.0.0.1:7380" in warning
    write_login(path, ("http://127.0.0.1:7380",), "qdns_secret", None)
    assert qdns("dev").err == ""


@pytest.mark.usefixtures("arguments")
def test_commands_beside_dev_need_address(qdns: Qdns, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = tmp_path / "quorumdns/login.json"
    stored_url = "http://127.0.0.1:1"

    def run_dev(_settings: DevSettings, **_options: Any) -> int:
        write_login(path, (stored_url,), "qdns_secret", None)
        result = qdns("zone", "delete", "example.org", "--yes")
        assert result.code == 2
        assert "QDNS_API=http://127.0.0.1:7380" in result.err
        assert Session(Settings(api=stored_url)).client.urls == (stored_url,)
        Path("cluster.toml").write_text(f'[[nodes]]\napi = "{stored_url}"\n')
        assert "qdns dev is running" in qdns("zone", "list").err
        (marker,) = set(path.parent.iterdir()) - {path}
        shutil.copy(marker, f"{marker}-killed")  # a killed process leaves its file without the lock
        return 0

    monkeypatch.setattr("node.daemon.run.run_dev", run_dev)
    assert qdns("dev").code == 0
    assert Session().client.urls == (stored_url,)
    assert list(path.parent.iterdir()) == [path]


def test_dev_options(qdns: Qdns, arguments: list[Any]) -> None:
    qdns("dev", "--with-demo", "--data", "data", "--dns-port", "0", "--api-port", "1234")
    assert arguments == [DevSettings(Path("data"), 0, 1234, with_demo=True)]
