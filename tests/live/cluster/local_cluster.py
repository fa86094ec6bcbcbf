"""Real nodes on loopback addresses, each with a configuration of its own."""

import itertools
import os
import signal
import subprocess
import sys
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import dns.rcode
import requests

from node.dns.server.component import WORKERS_DIRECTORY
from node.dns.worker.process import stop_orphans
from tests.support.secrets import CLUSTER_SECRET
from tests.support.wait import wait_until

ROOT = Path(__file__).parent.parent.parent.parent
NUMBERS = itertools.count()
ANY_HEALTH = (0, 10, 11)
"""The exit codes of a ``qdns status`` that has reached a node."""

CONFIG = """
[cluster]
name   = "lab"
secret = "file:{folder}/secret"

{nodes}
[raft]
data_dir = "{folder}/data/{{node}}"

[dns]
listen = ["{{address}}:5300"]
{dns}

[[zones]]
name        = "example.org"
nameservers = ["ns1.example.org"]
records     = "ns1 300 A 127.0.0.53"
"""


class LocalCluster:
    """Nodes on their own loopback addresses."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.net = f"127.{20 + os.getpid() % 200}.{100 + next(NUMBERS) % 100}"
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        (folder / "secret").write_text(CLUSTER_SECRET)
        (folder / "secret").chmod(0o600)

    def address(self, name: str) -> str:
        return f"{self.net}.{name[2:]}"

    def url(self, name: str) -> str:
        return f"http://{self.address(name)}:7380"

    def configure(
        self, name: str, *known: str, replicas: Collection[str] = (), more: str = "", dns: str = ""
    ) -> None:
        """Write the configuration of a node: the nodes that it knows, ``more`` tables, and lines of ``[dns]``."""
        tables = [
            f'[[nodes]]\nname = "{each}"\nraft = "{self.address(each)}:7300"\n'
            + ('role = "replica"\n' if each in replicas else "")
            for each in known
        ]
        text = CONFIG.format(folder=self.folder, nodes="\n".join(tables), dns=dns)
        (self.folder / f"{name}.toml").write_text(text + more)

    def start(
        self, name: str, program: Sequence[str] = ("-m", "node"), command: Sequence[str] = ("run",)
    ) -> None:
        """Start a node; ``program`` are the arguments of Python that run ``qdns``, ``command`` those of ``qdns``."""
        with (self.folder / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [
                    sys.executable,
                    *program,
                    *command,
                    "-c",
                    str(self.folder / f"{name}.toml"),
                    "--node",
                    name,
                ],
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
            )

    def pid(self, name: str) -> int:
        return self._processes[name].pid

    def reload(self, name: str) -> None:
        self._processes[name].send_signal(signal.SIGHUP)

    def kill(self, name: str) -> None:
        process = self._processes.pop(name)
        process.kill()
        process.wait()

    def terminate(self, name: str) -> None:
        """Stop a node with its UDP workers, which would outlive a killed one."""
        process = self._processes.pop(name)
        process.terminate()
        assert process.wait(60) == 0

    def exit_code(self, name: str) -> int:
        return self._processes.pop(name).wait(60)

    def qdns(self, *words: str, by: str = "", code: int | tuple[int, ...] = 0) -> str:
        """Run a command that must end with this exit code, or one of these; return its output."""
        done = subprocess.run(
            [sys.executable, "-m", "node", *words, *(("--api", self.url(by)) if by else ())],
            check=False,
            capture_output=True,
            text=True,
            cwd=self.folder,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            timeout=30,
        )
        assert done.returncode in (code if isinstance(code, tuple) else (code,)), done.stdout + done.stderr
        return done.stdout + done.stderr

    def status(self, by: str, scope: str = "cluster") -> dict[str, Any]:
        return dict(requests.get(f"{self.url(by)}/v1/status?scope={scope}", timeout=10).json())

    def wait_for_api(self, name: str) -> None:
        """Wait until a node has started; it need not be ready."""

        def is_answering() -> bool:
            try:
                return bool(self.status(name))
            except requests.RequestException:
                return False

        wait_until(is_answering, f"the API of {name} answers", every_s=0.1)

    def wait_for(self, by: str, **parts: str) -> dict[str, Any]:
        """Wait until a node sees exactly these members with these roles, ready and with the same state."""
        found: dict[str, Any] = {}

        def is_so() -> bool:
            nonlocal found
            try:
                found = self.status(by, "all")
            except requests.RequestException:
                return False
            rows = {row["name"]: row for row in found.get("nodes", ())}
            return (
                parts == {name: row["member_role"] for name, row in rows.items()}
                and all(row["state"] == "ready" for row in rows.values())
                and len({row["state_digest"] for row in rows.values()}) == 1
            )

        wait_until(is_so, f"{parts} as {by} sees it", every_s=0.1)
        return found

    def ask(self, name: str, question: str) -> dns.message.Message:
        """Query a node once over UDP. It listens for DNS by the time its API answers."""
        query = dns.message.make_query(question, "A")
        return dns.query.udp(query, self.address(name), 3, 5300)

    def stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
        for process in self._processes.values():
            process.wait(60)
        # The workers of killed nodes would keep their addresses, which another test may choose.
        for directory in self.folder.glob(f"data/*/{WORKERS_DIRECTORY}"):
            stop_orphans(directory)
