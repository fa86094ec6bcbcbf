"""A node moves to another machine with the steps that ``qdns node move`` prints."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import ask
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

ROOT = Path(__file__).parents[3]
HOME = "/etc/quorumdns"
OLD_MACHINE = 3
NEW_MACHINE = 4
OLD = Lab.address(OLD_MACHINE)
NEW = Lab.address(NEW_MACHINE)
FUNCTIONS = f"""
if test -f cluster.toml; then export CONF=cluster.toml; fi
qdns() {{ {sys.executable} -m node "$@"; }}
chown() {{ :; }}
ssh() {{ test "$1" = root@{NEW} && eval "$2"; }}
"""
"""There is no user quorumdns here, and the folder of the new machine is reached without ssh."""


class Machines:
    """Four machines. Each has a folder that stands for /etc/quorumdns; the operator works in ``desk``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.desk = folder / "desk"
        self.lab = Lab(4)
        self.last_status: dict[str, Any] = {}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def home(self, machine: int) -> Path:
        """Return the folder of a machine. The new one has that of the old one, as its files move to the same paths."""
        return self.folder / f"machine{OLD_MACHINE if machine == NEW_MACHINE else machine}"

    def _environment(self, machine: int) -> dict[str, str]:
        return os.environ | {
            "PYTHONPATH": str(ROOT),
            "STATE_DIRECTORY": str(self.home(machine) / "state"),
            "QDNS_TOKEN_FILE": str(self.desk / "admin-token"),
        }

    def shell(self, script: str, *, machine: int = 1, cwd: Path | None = None, code: int | None = 0) -> str:
        """Run a script on a machine, by default at the desk; return its output."""
        done = subprocess.run(
            self.lab.command(machine, "bash", "-eo", "pipefail", "-c", FUNCTIONS + script),
            check=False,
            capture_output=True,
            text=True,
            cwd=cwd or self.desk,
            env=self._environment(machine),
            timeout=120,
        )
        assert code in (None, done.returncode), f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def start(self, machine: int) -> None:
        with (self.folder / f"machine{machine}.log").open("ab") as log:
            self._processes[machine] = subprocess.Popen(
                self.lab.command(machine, sys.executable, "-m", "node", "run"),
                stdout=log,
                stderr=log,
                cwd=self.home(machine),
                env=self._environment(machine),
            )

    def stop(self, machine: int) -> None:
        process = self._processes.pop(machine)
        process.terminate()
        process.wait(60)

    def close(self) -> None:
        for process in self._processes.values():
            process.terminate()
        for process in self._processes.values():
            process.wait(60)
        self.lab.stop()

    def get(self, machine: int, path: str) -> Any:
        """Return a document of a node's API; None if there is no valid response."""
        token = (self.desk / "admin-token").read_text().strip()
        with self.lab.entered(), requests.Session() as session, contextlib.suppress(requests.RequestException):
            session.trust_env = False
            response = session.get(
                f"https://{Lab.address(machine)}:7380{path}",
                headers={"Authorization": f"Bearer {token}"},
                verify=str(self.desk / "tls/ca.pem"),
                timeout=30,
            )
            return response.json() if response.ok else None
        return None

    def wait_ready(self, *names: str) -> None:
        """Wait until ns1 reaches the API of these nodes, or of all three, and they are ready."""
        for name in names or ("ns1", "ns2", "ns3"):
            wait_until(
                lambda name=name: (self.get(1, f"/v1/nodes/{name}") or {}).get("state") == "ready",
                f"{name} is ready",
                every_s=0.2,
            )

    def wait_healthy(self, machine: int) -> None:
        def is_healthy() -> bool:
            self.last_status = self.get(machine, "/v1/status") or {}
            return self.last_status.get("health") == "healthy"

        wait_until(is_healthy, f"the status of machine {machine} is healthy", every_s=0.2)


@pytest.fixture(name="machines")
def _machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    machines = Machines(tmp_path_factory.mktemp("move"))  # short, for the Unix sockets
    machines.desk.mkdir()
    try:
        machines.lab.start()
        yield machines
    finally:
        print(machines.last_status.get("problems"))
        machines.close()


def create_with_offline_ca(machines: Machines) -> None:
    nodes = " ".join(f"--node ns{number}={Lab.address(number)}" for number in (1, 2, 3))
    machines.shell(f"qdns init --cluster prod {nodes} --zone example.org --out .")
    for machine in (1, 2, 3):
        shutil.copytree(machines.desk, machines.home(machine), ignore=shutil.ignore_patterns("offline"))
        machines.start(machine)


def create_with_online_ca(machines: Machines, role_option: str) -> None:
    """Join two machines to the first one, where the operator works."""
    machines.desk = machines.home(1)
    options = "--out {0} --name ns{1} --no-start"
    machines.shell(
        f"qdns init --address {Lab.address(1)} {options.format(machines.home(1), 1)}", cwd=machines.folder
    )
    machines.start(1)
    machines.wait_ready("ns1")
    for machine, option in ((2, ""), (3, role_option)):
        command = json.loads(machines.shell(f"qdns node join-token -o json {option}"))["command"]
        machines.shell(f"{command} {options.format(machines.home(machine), machine)}", machine=machine)
        machines.start(machine)
    machines.wait_ready()
    machines.shell("qdns zone create example.org")
    if role_option:  # only voters are name servers by default
        machines.shell(
            f"qdns record set ns3.example.org A {OLD}; qdns record add example.org NS ns3.example.org."
        )


def read_steps(output: str) -> list[tuple[str, list[str]]]:
    """Return the text and the commands of each numbered step."""
    steps: list[tuple[str, list[str]]] = []
    for line in output.splitlines():
        if match := re.match(r" ?\d+\. (.*)", line):
            steps.append((match[1], []))
        elif line.startswith(" " * 6):
            steps[-1][1].append(line.strip())
    return steps


def finish_move(machines: Machines, command: str, code: int) -> str:
    """Return the output of the second run. It prints the first steps again if the status of ns3 takes over a second."""
    output = ""

    def has_seen_node() -> bool:
        nonlocal output
        output = machines.shell(f'set +e; {command}; echo "exit code $?"')
        return "ns3 is not ready at" not in output

    wait_until(has_seen_node, "the command finds ns3 ready")
    assert f"exit code {code}" in output.splitlines(), output
    return output


def follow_steps(machines: Machines, output: str) -> str:
    """Do what the steps say; return the output of the last command."""
    machine = OLD_MACHINE
    last_output = ""
    for text, commands in read_steps(output):
        if text.startswith(f"Give the machine the address {NEW}."):
            machine = NEW_MACHINE
        for command in commands:
            local_command = command.replace(HOME, str(machines.home(machine)))
            if command == "systemctl stop quorumdns":
                machines.stop(machine)
            elif command == "systemctl start quorumdns":
                machines.start(machine)
            elif text.endswith("On its machine:"):
                machines.shell(local_command, machine=machine, cwd=machines.home(machine))
            elif text.endswith("On each of them:"):
                for other in (1, 2):
                    if command == "systemctl restart quorumdns":
                        machines.wait_ready()
                        machines.stop(other)
                        machines.start(other)
                    else:
                        machines.shell(command.replace(HOME, str(machines.home(other))))
            elif text.endswith("Beside each copy:"):
                machines.shell(command)
            elif text.endswith("when ns3 is ready:"):
                machines.wait_ready()
                assert "would replace" in finish_move(machines, f"{command} --dry-run", code=12)
                last_output = finish_move(machines, command, code=0)
            else:
                assert text.endswith("Here:"), text
                machines.shell(local_command)
    return last_output


@pytest.mark.parametrize(("ca", "role"), [("offline", "voter"), ("online", "voter"), ("online", "replica")])
def test_printed_steps_move_a_node(machines: Machines, ca: str, role: str) -> None:
    if ca == "offline":
        create_with_offline_ca(machines)
        machines.wait_ready()
    else:
        create_with_online_ca(machines, "--replica" if role == "replica" else "")
    machines.shell(f"qdns record set shop.example.org A {OLD}")
    if ca == "offline":
        assert "is the address of ns2" in machines.shell(f"qdns node move ns3 {Lab.address(2)}", code=7)
        assert "qdns node move ns3 ADDRESS" in machines.shell(f"qdns node add ns3 --raft {NEW}:7300", code=7)

    first_output = machines.shell(f"qdns node move ns3 {NEW}", code=12)
    assert f"allow TCP ports 7300, 7380 in both directions between {NEW} and the other nodes" in first_output
    assert machines.get(1, "/v1/nodes/ns3")["raft"] == f"{OLD}:7300"
    assert (ca == "offline") == ("tls/api/ns3.pem" in first_output) == ("systemctl restart" in first_output)
    last_output = follow_steps(machines, first_output)

    assert f"change the glue records of ns3.example.org to {NEW}" in last_output
    assert f"still have the address {OLD}: shop.example.org" in last_output
    for machine in (1, 2, NEW_MACHINE):
        machines.wait_healthy(machine)
    assert OLD not in json.dumps(machines.last_status)
    with machines.lab.entered():
        wait_until(lambda: ask(NEW, 53, "ns3.example.org") == {NEW}, "the new address is in the zone")
        assert ask(NEW, 53, "shop.example.org") == {OLD}
    assert "already has the address" in machines.shell(f"qdns node move ns3 {NEW}")
