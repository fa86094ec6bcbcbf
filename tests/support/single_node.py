"""A node in its own process, for tests of backups."""

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import requests

from tests.support.nodes import ask
from tests.support.repository import ROOT
from tests.support.wait import wait_until


class Node:
    """A real node process."""

    def __init__(
        self,
        folder: Path,
        name: str,
        words: list[str],
        api: int,
        dns: int,
        code: Path = ROOT,
        program: Sequence[str] = ("-m", "node"),
    ) -> None:
        """``program`` are the arguments of Python that run ``qdns``, ``words`` those of ``qdns``."""
        self.url = f"http://127.0.0.1:{api}"
        self.dns = dns
        self.name = name
        self._log_path = folder / f"{name}.log"
        with self._log_path.open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, *program, *words],
                stdout=log,
                stderr=log,
                cwd=folder,
                env={**os.environ, "PYTHONPATH": str(code), "NO_COLOR": "1"},
            )

    def stop(self) -> int:
        self._process.terminate()
        return self._process.wait(60)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait(60)

    def wait(self) -> int:
        return self._process.wait(60)

    def log(self) -> str:
        return self._log_path.read_text()

    def status(self) -> dict[str, Any]:
        """Return the local status; empty without a response."""
        try:
            answer = requests.get(f"{self.url}/v1/status?scope=local", timeout=2)
        except requests.RequestException:
            return {}
        return dict(answer.json())

    def wait_answer(self, name: str, type_: str, expected: set[str]) -> None:
        """Wait until the node gives the expected answer. A ``*`` in the name is replaced by a label."""
        asked = name.replace("*", "x")
        wait_until(lambda: ask("127.0.0.1", self.dns, asked, type_) == expected, f"{self.name} answers {name}")

    def wait_ready(self) -> None:
        wait_until(lambda: self.status().get("state") == "ready", f"{self.name} is ready\n{self.log()}")
