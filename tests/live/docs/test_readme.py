"""Run the commands of the README."""

import re
import shutil
from pathlib import Path

import pytest

from node.dns.worker.process import read_state, still_running
from tests.docs.commands import README, ROOT, blocks
from tests.docs.transcripts import read_commands
from tests.live.conftest import Shell, user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


def test_three_nodes_on_one_machine(tmp_path: Path) -> None:
    """A killed node is reported; the other nodes answer."""
    (script,) = blocks(README, "", heading="Three nodes on one machine")
    up, status, kill, _, down = script.splitlines()
    shutil.copy(ROOT / "cluster.toml", tmp_path)
    shell = user_shell(tmp_path)
    try:
        shell(up)
        wait_until(lambda: "exit 0" in shell(f"{status} && echo exit 0 || true"), "the cluster is healthy")
        healthy = shell(status)
        assert (3, True) == (healthy.count("ready"), "healthy" in healthy), healthy
        shell(kill)
        reported = re.compile(r"unreachable.*exit 10", re.DOTALL)
        wait_until(lambda: reported.search(shell(f"{status} || echo exit $?")), "ns2 is reported")
        assert shell("dig +short ns1.demo.test @127.0.0.3 -p 9000") == "127.0.0.1\n"
    finally:
        workers = read_state(tmp_path / ".dev-cluster/ns2/udp_workers")
        shell(down)
    wait_until(lambda: not still_running(workers), "the UDP workers of the killed node have ended")


def test_quick_start(shell: Shell) -> None:
    """A failed web server leaves DNS and returns; the printed commands create what they say."""
    demo, own = blocks(README, "", heading="Quick start")
    show, recover = demo.splitlines()
    before, fail, after = read_commands(README.read_text())
    addresses = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]

    def answer() -> list[str]:
        return sorted(shell(before.text).split())

    wait_until(lambda: before.shown_lines == answer(), "three addresses")
    shell(fail.text.partition("&& sleep")[0])
    wait_until(lambda: after.shown_lines == answer(), "the failed web server is withdrawn")
    assert "✕ down" in shell(show)
    shell(recover)
    wait_until(lambda: addresses == answer(), "the web server is back")

    *create, query_apex = own.splitlines()
    shell("\n".join(create))
    assert addresses[1:] == sorted(shell(query_apex).split())
    assert "192.0.2.7\n" == shell("dig +short mail.example.com @127.0.0.1 -p 9000")
    assert addresses[1:] == sorted(shell("dig +short www.example.com @127.0.0.1 -p 9000").split())
