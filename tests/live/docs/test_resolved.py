"""Use port 53 beside a real systemd-resolved, as docs/reference/dns.md describes.

systemd-resolved gets its own network, /etc and /run.
"""

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.dns.sockets import ListenAddress, ListenFailed, open_pair
from tests.support.documents import QDNS, ROOT, titled
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import ask
from tests.support.process import Process
from tests.support.shell import user_shell
from tests.support.wait import wait_until

PAGE = ROOT / "docs" / "reference" / "dns.md"
UNPACKED = ROOT / ".ci" / "resolved" / "root"
"""The files of Debian's packages systemd-resolved and libsystemd-shared."""
STUB = "127.0.0.53"
UPSTREAM = "10.99.100.9"
ANSWER = {"127.0.0.53"}

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(not UNPACKED.exists(), reason="needs systemd-resolved, which .ci/run unpacks"),
]


@pytest.fixture(autouse=True)
def _own_network() -> Iterator[None]:
    lab = Lab(0)
    try:
        lab.start()
        with lab.entered():
            yield
    finally:
        lab.stop()


@pytest.fixture(name="machine")
def _machine(tmp_path: Path) -> Path:
    """Return a folder with the /etc and /run of a machine."""
    machine = tmp_path / "machine"
    (machine / "etc" / "systemd").mkdir(parents=True)
    (machine / "run" / "systemd").mkdir(parents=True)
    (machine / "etc" / "passwd").write_text("root:x:0:0::/:\nsystemd-resolve:x:990:990::/:\n")
    (machine / "etc" / "machine-id").write_text("0123456789abcdef" * 2 + "\n")
    (machine / "etc" / "systemd" / "resolved.conf").write_text(f"[Resolve]\nDNS={UPSTREAM}\nLLMNR=no\n")
    (machine / "etc" / "resolv.conf").write_text(f"nameserver {STUB}\n")
    return machine


@contextlib.contextmanager
def resolved(machine: Path) -> Iterator[None]:
    """Run systemd-resolved during the block."""
    (libraries,) = UNPACKED.glob("usr/lib/*-linux-*/systemd")
    (program,) = UNPACKED.glob("**/lib/systemd/systemd-resolved")
    script = f"mount --bind etc /etc; mount --bind run /run; LD_LIBRARY_PATH={libraries} exec {program}"
    written = machine / "run" / "systemd" / "resolve" / "resolv.conf"
    written.unlink(missing_ok=True)
    with subprocess.Popen(["unshare", "--mount", "sh", "-ec", script], cwd=machine) as process:
        try:
            wait_until(lambda: written.exists() or process.poll() is not None, "systemd-resolved has started")
            assert process.poll() is None
            yield
        finally:
            process.kill()


def test_own_address_beside_resolved(tmp_path: Path, machine: Path) -> None:
    with resolved(machine), Process(tmp_path, f'[dns]\nlisten = ["{UPSTREAM}:53"]\nudp_workers = 1\n'):
        assert ask(UPSTREAM, 53, "ns1.example.org") == ANSWER
        wait_until(lambda: {"127.0.0.1"} == ask(STUB, 53, "localhost"), "systemd-resolved answers")


def test_all_addresses_need_the_recipe(tmp_path: Path, machine: Path) -> None:
    node = Process(tmp_path, '[dns]\nlisten = ["0.0.0.0:53"]\nudp_workers = 1\n')
    with resolved(machine):
        wait_until(lambda: ask(STUB, 53, "localhost"), "systemd-resolved answers")
        command = [QDNS, "run", "-c", "cluster.toml"]
        refused = subprocess.run(command, cwd=tmp_path, check=False, capture_output=True, text=True, timeout=60)
    assert refused.returncode == 75
    assert "systemd-resolved listens on 127.0.0.53:53" in refused.stderr
    assert "DNSStubListener=no" in refused.stderr

    *changes, restart = titled(PAGE, "free port 53").splitlines()
    assert restart == "systemctl restart systemd-resolved"
    user_shell(tmp_path)("\n".join(changes).replace(" /", f" {machine}/"))
    with resolved(machine), node:
        # dnspython refuses a response from another address than the one that it asked.
        assert ANSWER == ask(Lab.extra(1), 53, "ns1.example.org") == ask(Lab.extra(2), 53, "ns1.example.org")
        assert f"nameserver {UPSTREAM}" in (machine / "etc" / "resolv.conf").read_text()


def test_another_program_is_not_taken_for_resolved() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("0.0.0.0", 53))
        with pytest.raises(ListenFailed, match=r"another program listens there.*ss -lntup sport = :53"):
            open_pair(ListenAddress("0.0.0.0", 53))
