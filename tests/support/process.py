"""A real node on loopback."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

import requests

from tests.support.ports import free_port
from tests.support.wait import wait_until

CONFIG = """
[[nodes]]
name = "ns1"
raft = "127.0.0.1:{raft}"
api  = "{scheme}://127.0.0.1:{api}"

[raft]
data_dir = "{folder}/data"

[[zones]]
name        = "example.org"
nameservers = ["ns1.example.org"]
records     = "ns1 A 127.0.0.53"

[log]
format = "json"

"""


class Process:
    program: tuple[str, ...] = ("-m", "node")
    """Python's arguments before those of qdns."""
    start_timeout_s = 60

    def __init__(
        self, folder: Path, more: str, secrets: Mapping[str, str] | None = None, scheme: str = "http"
    ) -> None:
        self.folder = folder
        self.scheme = scheme
        self.port = free_port()
        self.tls_port = free_port()
        self.raft = free_port()
        self.api = free_port()
        for name, text in (secrets or {}).items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o600)
        self.write(more)
        self.process: subprocess.Popen[bytes] | None = None

    def write(self, more: str) -> None:
        """Write the configuration; ``{port}``, ``{tls_port}`` and ``{folder}`` are replaced."""
        names = {"port": self.port, "tls_port": self.tls_port, "raft": self.raft, "api": self.api}
        names["scheme"] = self.scheme
        text = CONFIG + more
        for name, value in {**names, "folder": self.folder}.items():
            text = text.replace(f"{{{name}}}", str(value))
        (self.folder / "cluster.toml").write_text(text)

    def __enter__(self) -> Self:
        words = [sys.executable, *self.program, "run", "-c", str(self.folder / "cluster.toml")]
        environ = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
        # A crash in an earlier start must stay visible, but ``events`` is only about the last one.
        with suppress(FileNotFoundError):
            (self.folder / "log").rename(self.folder / f"log{time.monotonic_ns()}")
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(words, stdout=log, stderr=log, cwd=self.folder, env=environ)
        try:
            self.wait_for("node.started")
            wait_until(self._is_ready, "the node is ready", timeout_s=self.start_timeout_s)
        except BaseException:
            self.__exit__()
            raise
        return self

    def _is_ready(self) -> bool:
        try:
            return requests.get(f"{self.scheme}://127.0.0.1:{self.api}/readyz", verify=False, timeout=30).ok
        except requests.ConnectionError:
            return False

    def __exit__(self, *_: object) -> None:
        assert self.process is not None
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(10)

    def reload(self, more: str) -> None:
        """Write the configuration and reload it."""
        assert self.process is not None
        seen = len(self.events("config.reloaded")) + len(self.events("config.invalid"))
        self.write(more)
        self.process.send_signal(signal.SIGHUP)
        wait_until(
            lambda: len(self.events("config.reloaded")) + len(self.events("config.invalid")) > seen, "reloaded"
        )

    def events(self, name: str) -> list[dict[str, Any]]:
        """Return the log lines with this event."""
        lines = (self.folder / "log").read_text(errors="replace").splitlines()
        rows = [json.loads(line) for line in lines if line.startswith("{") and line.endswith("}")]
        return [row for row in rows if row.get("event") == name]

    def wait_for(self, event: str) -> dict[str, Any]:
        """Wait for a log event; return the first one."""

        def seen() -> list[dict[str, Any]]:
            assert self.process is not None
            assert self.process.poll() is None, (self.folder / "log").read_text(errors="replace")[-3000:]
            return self.events(event)

        wait_until(seen, f"the log has {event}", timeout_s=self.start_timeout_s)
        return self.events(event)[0]
