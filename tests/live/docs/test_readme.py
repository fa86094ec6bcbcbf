"""Run the commands of the README."""

import contextlib
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.dns.worker.process import read_state, still_running
from tests.docs.transcripts import GuideCommand, read_commands, shows_output
from tests.support.documents import QDNS, README, ROOT, blocks
from tests.support.shell import Shell, user_shell
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


ADDRESSES = ["127.0.0.11", "127.0.0.12", "127.0.0.13"]
DIG = "dig +short www.demo.test @127.0.0.1 -p 9000"


@pytest.fixture(name="trial")
def _trial(tmp_path: Path) -> Iterator[Shell]:
    """Return a shell beside a copy of cluster.toml; at the end, stop what it has started."""
    shutil.copy(ROOT / "cluster.toml", tmp_path)
    shell = user_shell(tmp_path)
    yield shell
    shell("qdns cluster down")


def wait_for_output(shell: Shell, command: GuideCommand) -> None:
    shown_lines = command.shown_lines or []
    wait_until(lambda: shows_output(shown_lines, shell(command.text)), f"{command.text} prints {shown_lines}")


@pytest.mark.safety
def test_three_nodes_on_one_machine(trial: Shell, tmp_path: Path) -> None:
    """Two of three nodes withdraw a failed web server, and publish it again."""
    for command in read_commands(README.read_text()):
        if command.text.startswith(("dig", "qdns service show")):
            wait_for_output(trial, command)
        else:
            output = trial(command.text.partition("&& sleep")[0])
            assert shows_output(command.shown_lines or [], output), output
    wait_until(lambda: sorted(trial(DIG).split()) == ADDRESSES, "the web server is back")

    def status() -> str:
        return trial("qdns cluster status || echo exit $?")

    # A node that takes a second to reply is shown as unreachable, too.
    wait_until(
        lambda: re.search(r"degraded.*ns3 .* unreachable.*exit 10", status(), re.DOTALL), "ns3 is missed"
    )
    assert (tmp_path / ".dev-cluster/ns1.pid").read_text().strip() in status().split()

    workers = read_state(tmp_path / ".dev-cluster/ns3/udp_workers")
    trial("qdns cluster down")
    wait_until(lambda: not still_running(workers), "the UDP workers of the killed node have ended")
    assert trial("curl -s http://127.0.0.11:8778/ || echo exit $?") == "exit 7\n"
    assert re.search(r"stopped .*ns1\.log.*exit 4", status(), re.DOTALL)


def test_doctor_finds_no_problem_in_the_three_nodes(trial: Shell) -> None:
    trial("qdns cluster up --with-demo --detach")
    wait_until(lambda: trial("qdns doctor; echo exit $?").endswith("exit 0\n"), "qdns doctor exits with 0")


@pytest.mark.safety
def test_three_nodes_have_a_secret_and_add_the_demo_to_existing_data(trial: Shell, tmp_path: Path) -> None:
    trial("qdns cluster up --detach")
    trial(
        "qdns zone create example.com --sign; qdns tsig create dhcp; qdns notify create chat webhook --url http://127.0.0.1:1/"
    )
    trial("qdns zone delete demo.test --yes; qdns cluster down")

    assert "▲ up" in trial("qdns cluster up --with-demo --detach")
    trial("qdns cluster kill ns1; qdns cluster restart ns1")
    assert sorted(trial(DIG).split()) == ADDRESSES
    assert "RRSIG" in trial("dig +dnssec example.com SOA @127.0.0.1 -p 9000")
    assert (ROOT / "cluster.toml").read_text() == (tmp_path / "cluster.toml").read_text()


def test_edited_zones_take_effect_only_after_a_reset(trial: Shell, tmp_path: Path) -> None:
    dig = "dig +short mail.demo.test @127.0.0.1 -p 9000"
    assert "stored data" not in trial("qdns cluster up --detach")
    trial("qdns cluster down; sed -i s/192.0.2.25/192.0.2.26/ cluster.toml")

    assert re.search("stored data.*: qdns plan", trial("qdns cluster up --detach"))
    assert trial(dig) == "192.0.2.25\n"
    assert "192.0.2.26" in trial("qdns plan || test $? = 12")

    (reset,) = blocks(README, "sh", heading="Three nodes on one machine")
    trial(f"export TMPDIR={tmp_path}\n{reset}")
    assert "stored data" not in trial("qdns cluster up --detach")
    assert trial(dig) == "192.0.2.26\n"


def test_one_node_adds_the_demo_to_existing_data_and_prints_only_failovers(
    trial: Shell, tmp_path: Path
) -> None:
    output = tmp_path / "output"

    @contextlib.contextmanager
    def running(*options: str) -> Iterator[None]:
        with output.open("wb") as file:
            process = subprocess.Popen(
                [QDNS, "dev", "--data", tmp_path / "data", *options], stdout=file, stderr=file
            )
        try:
            wait_until(lambda: "Ctrl-C" in output.read_text(), "the node has started")
            yield
        finally:
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0

    with running():
        trial("qdns zone create example.com")
    with running("--with-demo"):
        wait_until(lambda: "3 up" in trial("qdns service list"), "the web servers are up")
        trial("curl -s -X POST http://127.0.0.11:8778/fail")
        wait_until(lambda: "127.0.0.11 withdrawn" in output.read_text(), "the failover is printed")
    lines = output.read_text().partition("Ctrl-C stops everything.\n")[2].splitlines()
    # On a busy machine, the node rightly warns that its probes start late.
    (line,) = [line for line in lines if not re.search(r"probe\.(behind|schedule_recovered)", line)]
    assert line.endswith("www.demo.test: 127.0.0.11 withdrawn (down); 2 addresses are in DNS")


def test_quick_start(shell: Shell) -> None:
    """The printed commands create what they say."""
    (own,) = blocks(README, "", heading="Quick start")
    *create, query_apex = own.splitlines()
    shell("\n".join(create))
    assert sorted(shell(query_apex).split()) == ADDRESSES[1:]
    assert shell("dig +short mail.example.com @127.0.0.1 -p 9000") == "192.0.2.7\n"
    assert sorted(shell("dig +short www.example.com @127.0.0.1 -p 9000").split()) == ADDRESSES[1:]


def test_query_without_dig(shell: Shell, tmp_path: Path) -> None:
    """The command finds the demo, also beside the cluster.toml of the source tree."""
    shutil.copy(ROOT / "cluster.toml", tmp_path)
    (command,) = re.findall(r"`(qdns query [^`]+)`", README.read_text())

    def shows_all_addresses() -> bool:
        output = shell(f"cd {tmp_path} && {command}")
        return all(address in output for address in ADDRESSES)

    wait_until(shows_all_addresses, f"{command} prints the addresses of the demo")
