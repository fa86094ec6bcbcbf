"""A cluster grows with ``qdns join``, and that command is killed."""

import contextlib
import fcntl
import os
import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

from tests.live.failures.incident import ADDRESS, PATIENCE_S, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.live.machines import Machines, create_cluster, roles, started_machines
from tests.support.netns import Lab
from tests.support.nodes import ask


@contextlib.contextmanager
def start(folder: Path) -> Iterator[SimpleNamespace]:
    """Start two machines without nodes; the scenario's commands create the nodes."""
    with started_machines(folder, 2) as machines, machines.lab.entered():
        yield SimpleNamespace(machines=machines, nodes=SimpleNamespace(folder=machines.home(1), numbers=()))


def _kill_at_the_end(machines: Machines, number: int, command: str) -> None:
    """Kill a join that has only its result left to print. A full pipe keeps it from ending first."""
    reader, writer = os.pipe()
    os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
    process = machines.spawn(number, command, stdout=writer)
    try:
        attempt = machines.home(number) / "join-attempt"
        wait_for(lambda: machines.config(number).exists() and not attempt.exists(), "the node has joined")
        assert process.poll() is None
    finally:
        process.kill()
        process.wait(PATIENCE_S)
        os.close(reader)
        os.close(writer)


@scenario("`qdns join` is killed at its very end")
def killed_join(incident: Incident) -> None:
    machines: Machines = incident.cluster.machines
    command, with_other_token = (f"{line} --name ns2" for line in create_cluster(machines))
    machines.run(1, "qdns zone create example.org")
    machines.run(1, f"qdns record set a.example.org A {ADDRESS}")
    _kill_at_the_end(machines, 2, command)

    def expect_answer() -> None:
        wait_for(lambda: ask(Lab.address(2), 53, "a.example.org") == {ADDRESS}, "ns2 answers")

    expect_answer()
    machines.stop(2)  # as after a power cut; without ns2, the cluster has no majority
    assert "ns2 has joined the cluster prod as a voter" in machines.run(2, command)
    expect_answer()

    # An operator who takes the token for used up tries another one.
    machines.stop(2)
    advice = re.search(r"to keep using it: (qdns [^;]+);", machines.run(2, with_other_token, 7))
    assert advice is not None
    machines.run(2, advice[1])
    expect_answer()
    wait_for(lambda: machines.status(2)["health"] == "healthy", "the cluster is healthy")
    assert roles(machines.status(1)) == {"ns1": "voter", "ns2": "voter"}
    assert not (machines.home(2) / "data/ns2/set-aside").exists()


STEPS: Steps = [[killed_join]]
