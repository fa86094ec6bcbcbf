"""Machines for ``qdns init`` and ``qdns join``, as network namespaces."""

import contextlib
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from node.cli.machine import local_cluster
from tests.support.netns import Lab
from tests.support.repository import ROOT


class Machines:
    """Each machine has a folder that stands for /etc/quorumdns."""

    def __init__(self, folder: Path, count: int) -> None:
        self.folder = folder
        self.lab = Lab(count)

    def home(self, number: int) -> Path:
        return self.folder / str(number)

    def spawn(
        self,
        number: int,
        command: str,
        stdout: int = subprocess.PIPE,
        program: tuple[str, str] = ("-m", "node"),
    ) -> "subprocess.Popen[str]":
        """Start a command line that begins with qdns. ``program`` has the arguments with which Python runs qdns."""
        words = shlex.split(command)[1:]
        own = ["--out", self.home(number)] if words[0] in ("init", "join") else ["-c", self.config(number)]
        if words[0] == "cert":
            own = ["--directory", self.home(number)]
        return subprocess.Popen(
            self.lab.command(number, sys.executable, *program, *words, *map(str, own)),
            stdout=stdout,
            stderr=subprocess.STDOUT,
            text=True,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
        )

    def run(self, number: int, command: str, code: int | None = 0) -> str:
        process = self.spawn(number, command)
        output, _ = process.communicate(timeout=240)
        assert code in (None, process.returncode), f"{command}\n{output}"
        return output

    def config(self, number: int) -> Path:
        return self.home(number) / "cluster.toml"

    def files(self, number: int) -> list[str]:
        return sorted(path.name for path in self.home(number).rglob("*") if path.is_file())

    def status(self, number: int) -> dict[str, Any]:
        return json.loads(self.run(number, "qdns status -o json", None))

    def join_command(self, number: int, options: str = "") -> str:
        return json.loads(self.run(number, f"qdns node join-token -o json {options}"))["command"]

    def stop(self, number: int) -> None:
        if self.config(number).exists():
            local_cluster.load(self.config(number), {}, local_cluster.NODE_COMMAND).stop()


@contextlib.contextmanager
def started_machines(folder: Path, count: int) -> Iterator[Machines]:
    """Yield machines without nodes; stop the nodes that they have at the end."""
    machines = Machines(folder, count)
    try:
        machines.lab.start()
        yield machines
    finally:
        for number in range(1, count + 1):
            machines.stop(number)
        machines.lab.stop()


def create_cluster(machines: Machines) -> list[str]:
    output = machines.run(1, f"qdns init --name ns1 --address {Lab.address(1)}")
    assert f"https://{Lab.address(1)}:7380/setup#" in output
    return [line.strip() for line in output.splitlines() if line.startswith("  qdns join ")]


def roles(status: dict[str, Any]) -> dict[str, str]:
    return {row["name"]: row["member_role"] for row in status["nodes"]}
