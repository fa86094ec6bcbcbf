"""``qdns init`` and ``qdns join`` on machines that are network namespaces."""

import json
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import tomli

from node.cli.machine import local_cluster
from node.config.toml import toml_document
from tests.live.machines import Machines, create_cluster, roles, started_machines
from tests.support.netns import Lab, namespace_problem, run_ip
from tests.support.nodes import ask
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

DIES_BEFORE_START = """
import os, runpy, signal
from node.cli.machine.installation import Installation
Installation.start = lambda _: os.kill(os.getpid(), signal.SIGKILL)
runpy.run_module("node", run_name="__main__")
"""


@pytest.fixture(name="machines")
def _machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    with started_machines(tmp_path_factory.mktemp("join"), 5) as machines:  # short, for the Unix sockets
        yield machines


def test_cluster_commands_find_the_node_after_a_restart(machines: Machines) -> None:
    create_cluster(machines)
    (node,) = local_cluster.load(machines.config(1), {}, local_cluster.NODE_COMMAND).members
    old_pid = node.program.pid()
    assert "reads the data in" in machines.run(1, "qdns upgrade check")
    assert "ns1 is ready" in machines.run(1, "qdns cluster restart ns1")
    assert node.program.pid() not in (None, old_pid)
    assert "stopped ns1" in machines.run(1, "qdns cluster down")


def test_init_and_join_take_the_lasting_ipv6_address(machines: Machines) -> None:
    """A replica must also connect from that address, or the voter refuses it."""
    lab = machines.lab
    lab.inside(lambda: Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1"))
    for number in (1, 2):
        namespace = lab.namespace(number)
        with lab.entered(namespace):
            Path(f"/proc/sys/net/ipv6/conf/v{number}/use_tempaddr").write_text("2")
            Path(f"/proc/sys/net/ipv6/conf/v{number}/accept_dad").write_text("0")
        run_ip("-n", lab.router, "addr", "add", f"2a00:{number}::1/64", "dev", f"r{number}", "nodad")
        run_ip("-n", namespace, "addr", "add", f"2a00:{number}::2/64", "dev", f"v{number}", "mngtmpaddr")
        run_ip("-n", namespace, "route", "del", "default")
        run_ip("-n", namespace, "route", "add", "default", "via", f"2a00:{number}::1")
        route = lab.command(number, "ip", "route", "get", "2001:db8::1")
        wait_until(
            lambda route=route: re.search(r"src 2a00:\d:\S{8}", subprocess.check_output(route, text=True)),
            "the system prefers a temporary address",
        )

    machines.run(1, "qdns init --name ns1")
    assert 'raft = "[2a00:1::2]:7300"' in machines.config(1).read_text()
    machines.run(2, f"{machines.join_command(1, '--replica')} --name edge")
    assert 'raft = "[2a00:2::2]:7300"' in machines.config(2).read_text()


def passes_doctor(machines: Machines, number: int) -> bool:
    """Return whether there is no warning. A node that takes a second to answer causes one."""
    process = machines.spawn(number, "qdns doctor")
    output, _ = process.communicate(timeout=240)
    print(output)
    return process.returncode == 0 and "warning" not in output


def test_machines_join_and_one_is_replaced(machines: Machines) -> None:
    second, third = create_cluster(machines)
    machines.run(1, "qdns zone create example.org --sign --ns a.example.net --ns b.example.net")
    joins = [machines.spawn(2, f"{second} --name ns2"), machines.spawn(3, f"{third} --name ns3")]
    for process in joins:
        output, _ = process.communicate(timeout=240)
        assert process.returncode == 0, output
        assert "has joined the cluster prod as a voter" in output, output
    wait_until(lambda: machines.status(1)["health"] == "healthy", "healthy with three nodes", every_s=0.5)
    machines.run(2, "qdns zone create example.com --sign --wait all")
    for number in (1, 3):  # this is the cluster of the tutorial
        wait_until(lambda number=number: passes_doctor(machines, number), "doctor finds nothing", every_s=0.5)
    assert "already used by ns2" in machines.run(4, f"{second} --name ns4", 5)

    def replace(name: str) -> str:
        return json.loads(machines.run(2, f"qdns node replace {name} -o json"))["command"]

    assert "--url does not apply" in machines.run(2, "qdns node replace ns1 --url https://192.0.2.1:7380", 2)
    assert "ns1 is still running" in machines.run(4, replace("ns1"), 7)
    assert machines.files(4) == []

    # The advice for a damaged journal works on the first node, whose configuration lists no other.
    machines.stop(1)
    (machines.home(1) / "data/ns1/journal").write_bytes(b"damaged" * 100)
    assert "`qdns node replace ns1` on another one" in machines.run(1, "qdns run", 70)
    replacing = replace("ns1")
    prepare_again(machines, 1, replacing)
    assert "ns1 has joined the cluster prod as a voter" in machines.run(1, replacing)

    machines.stop(1)
    machines.run(4, replace("ns1"))

    # The new machine has got the key of the CA, so it can admit another one.
    machines.run(2, "qdns tsig create dhcp --grant **.example.org")
    assert "as a replica" in machines.run(5, f"{machines.join_command(4, '--replica')} --name edge")
    assert "ca.key" in machines.files(4)
    assert "ca.key" not in machines.files(5)
    wait_until(lambda: machines.status(2)["health"] == "healthy", "healthy with the new machines", every_s=0.5)
    assert roles(machines.status(3)) == {"ns1": "voter", "ns2": "voter", "ns3": "voter", "edge": "replica"}
    machines.run(4, "qdns record set a.example.org A 192.0.2.1 --wait all")
    with machines.lab.entered():
        assert [ask(Lab.address(number), 53, "a.example.org") for number in (2, 3, 4, 5)] == [{"192.0.2.1"}] * 4
        assert ask(Lab.address(2), 53, "ns1.example.com") == {Lab.address(4)}
    assert "only voters have the key" in machines.run(5, "qdns tsig list -o json")
    wait_until(
        lambda: '"state": "ready"' in machines.run(2, "qdns node show edge -o json"),
        "ns2 reads the status of the replica",
        every_s=0.5,
    )

    # A removed node comes back only with a new key.
    machines.run(2, "qdns node delete ns3 --yes")
    machines.stop(3)
    machines.run(2, f"qdns node create ns3 --raft {Lab.address(3)}:7300")
    machines.run(3, "qdns node set-aside")
    starting = machines.spawn(3, "qdns cluster up --detach")
    wait_until(lambda: "removed or replaced" in str(machines.status(2)), "the refusal", every_s=0.5)
    machines.run(3, "qdns cert renew ns3")
    wait_until(lambda: roles(machines.status(2))["ns3"] == "voter", "ns3 votes again", every_s=0.5)
    starting.communicate(timeout=240)


def prepare_again(machines: Machines, number: int, command: str) -> None:
    """Run the commands with which ``qdns join`` refuses a machine that has a node."""
    set_aside, move = re.findall(r"`(.+?)`", machines.run(number, command, 7))
    machines.stop(number)
    assert set_aside.startswith("qdns node set-aside")
    machines.run(number, set_aside)
    subprocess.run(shlex.split(move), check=True)


def restore_and_start(machines: Machines, number: int, backup: Path) -> None:
    with machines.spawn(number, f"qdns restore {backup}") as restore:
        assert restore.stdout is not None
        log = ""
        for line in restore.stdout:
            log += line
            if "restore.finished" in line:
                break
        restore.send_signal(signal.SIGINT)
        restore.communicate(timeout=240)
    assert "restore.finished" in log, log
    machines.run(number, "qdns cluster up --detach")


def test_machines_are_used_again_after_a_mishap(machines: Machines) -> None:
    """The steps of the documentation for a lost majority and a restore."""
    second, _ = create_cluster(machines)
    machines.run(2, f"{second} --name ns2")
    machines.run(1, "qdns zone create example.org --sign")
    machines.run(1, "qdns record set a.example.org A 192.0.2.1 --wait all")
    backup = machines.folder / "today.qdns"
    machines.run(1, f"qdns backup create {backup}")

    def join_again(number: int, through: int) -> None:
        command = f"{machines.join_command(through)} --name ns{number}"
        prepare_again(machines, number, command)
        machines.run(number, command)
        with machines.lab.entered():
            wait_until(lambda: ask(Lab.address(number), 53, "a.example.org") == {"192.0.2.1"}, "its answer")

    for number in (1, 2):
        machines.stop(number)
    machines.run(2, "qdns node force-new-cluster --yes")
    machines.run(2, "qdns cluster up --detach")
    join_again(1, through=2)

    for number in (1, 2):
        machines.stop(number)
        machines.run(number, "qdns node set-aside")
    config = tomli.loads(machines.config(1).read_text())
    machines.config(1).write_text(toml_document(config | {"nodes": config["nodes"][:1]}))
    restore_and_start(machines, 1, backup)
    join_again(2, through=1)
    assert len(list(machines.folder.glob("2.old/data/ns2/set-aside/*/journal"))) == 2


def test_replica_has_changes_that_no_voter_has(machines: Machines) -> None:
    """The steps of the documentation for the replicas after a lost majority, and for a restore from a replica."""
    create_cluster(machines)
    machines.run(2, f"{machines.join_command(1, '--replica')} --name edge")
    machines.run(1, "qdns zone create example.org --sign")
    (digest,) = re.findall(r"[0-9a-f]{64}", machines.run(1, "qdns dnssec ds example.org"))
    # This copy stands for a voter that was down while the others confirmed a write.
    data = machines.home(1) / "data/ns1"
    lagging = machines.folder / "lagging"
    machines.stop(1)
    shutil.copytree(data, lagging, ignore=shutil.ignore_patterns("*.sock"))
    machines.run(1, "qdns cluster up --detach")
    machines.run(1, "qdns record set late.example.org A 192.0.2.1")
    with machines.lab.entered():
        wait_until(lambda: ask(Lab.address(2), 53, "late.example.org") == {"192.0.2.1"}, "the replica has it")
    machines.stop(1)
    shutil.rmtree(data)
    lagging.rename(data)

    advice = machines.run(1, "qdns node force-new-cluster --yes")
    assert "Removed replicas: edge." in advice
    assert "backup create FILE --data DIR" in advice
    assert "qdns cluster up --detach" in advice
    machines.run(1, "qdns cluster up --detach")
    backup = machines.folder / "edge.qdns"
    machines.run(2, f"qdns backup create {backup} --data {machines.home(2) / 'data/edge'}")
    assert "+ late.example.org." in machines.run(1, f"qdns backup diff {backup}", 12)

    machines.stop(1)
    machines.run(3, f"qdns init --name ns3 --address {Lab.address(3)} --no-start")
    shutil.copy(machines.home(1) / "secrets/encryption", machines.home(3) / "secrets")
    restore_and_start(machines, 3, backup)
    assert digest in machines.run(3, "qdns dnssec ds example.org")
    command = f"{machines.join_command(3, '--replica')} --name edge"
    prepare_again(machines, 2, command)
    machines.run(2, command)
    machines.run(3, "qdns record set after.example.org A 192.0.2.1 --wait all")
    with machines.lab.entered():
        for name in ("late.example.org", "after.example.org"):
            assert [ask(Lab.address(number), 53, name) for number in (2, 3)] == [{"192.0.2.1"}] * 2


def test_failed_joins_change_nothing_and_can_be_repeated(machines: Machines) -> None:
    command, revoked = create_cluster(machines)
    machines.run(1, f"qdns node join-token --revoke {revoked.split('_')[1]}")
    other_ca = command[:-64] + "0" * 64
    for wrong, code, message in (
        (f"{revoked} --name ns2", 5, "does not know the join token"),
        (f"{other_ca} --name ns2", 5, "does not have the CA that the token expects"),
        (f"{command} --name ns1", 7, "already has a node named ns1"),
    ):
        assert message in machines.run(2, wrong, code)
        assert machines.files(2) == []
    assert "unused" in machines.run(1, "qdns node join-token --list")

    # The node cannot start, because a file is in the place of its data directory.
    obstacle = machines.home(2) / "data/ns2"
    obstacle.parent.mkdir()
    obstacle.touch()
    output = machines.run(2, f"{command} --name ns2", 4)
    assert "The join was undone" in output, output
    assert str(obstacle) in output, output
    assert roles(machines.status(1)) == {"ns1": "voter"}
    assert not {"cluster.toml", "ca.key", "encryption"} & set(machines.files(2))

    # The machine dies after the cluster has added it. It has no vote yet, so the first node goes on alone.
    obstacle.unlink()
    machines.spawn(2, f"{command} --name ns2", program=("-c", DIES_BEFORE_START)).communicate(timeout=240)
    assert machines.config(2).exists()
    machines.run(1, "qdns zone create example.org")
    assert roles(machines.status(1)) == {"ns1": "voter", "ns2": "learner"}
    assert "already used by ns2" in machines.run(3, f"{command} --name ns2", 5)
    assert "ns2 has joined the cluster prod as a voter" in machines.run(2, f"{command} --name ns2")
    assert "join-attempt" not in machines.files(2)


def test_first_node_that_was_started_by_hand_creates_no_second_cluster(machines: Machines) -> None:
    machines.run(1, f"qdns init --name ns1 --address {Lab.address(1)} --no-start")
    machines.run(1, "qdns cluster up --detach")
    machines.stop(1)
    shutil.rmtree(machines.home(1) / "data/ns1")
    output = machines.run(1, "qdns cluster up --detach", 4)
    assert "ns1 has lost its data" in output
    assert "`qdns node replace ns1`" in output
