"""Our nodes as the benchmarks measure them: the log with its state alone, and whole nodes."""

import asyncio
import contextlib
import ipaddress
import json
import os
import secrets
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from scripts.bench.support import http_client
from scripts.bench.support.dns_servers import (
    UPDATE_KEYS,
    UPDATE_SECRET,
    await_answer,
    stay_on,
    write_certificate,
)
from scripts.bench.support.raft_cluster import NODES, READY_S, BenchmarkCluster, Load, free_ports, http_loop

ROOT = Path(__file__).resolve().parents[3]
CONFIG = """
[cluster]
name   = "bench"
secret = "file:{folder}/cluster-secret"
{nodes}
[raft]
data_dir = "{folder}/{{node}}"
[dns]
{dns_keys}
listen = ["{{address}}:{dns_port}"]
tls_listen = ["{{address}}:{tls_port}"]
tls = {{ cert = "{folder}/cert.pem", key = "file:{folder}/key.pem" }}
[encryption]
secret = "file:{folder}/encryption-secret"
{keys}
[[zones]]
name        = "bench.example"
nameservers = ["ns1.bench.example"]
records     = "ns1 300 A 127.0.0.1"
"""
KEY = """[[tsig]]
name   = "{name}"
secret = "file:{folder}/secret"
grant  = ["**.bench.example A"]
"""


def address_of(number: int) -> str:
    """Return the loopback address of a whole node."""
    return f"127.0.0.{number + 1}"


class Ours(BenchmarkCluster):
    """The log with the state it drives; writers run in the leader's process."""

    name = "ours"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._members = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(free_ports(NODES))}

    async def start(self) -> None:
        """Start all nodes and create the zone: a node is ready only when it has data."""
        self._folder.mkdir(parents=True)
        for number in range(self._size):
            self._launch(number)
        for number in range(self._size):
            await self._answer(number)
        await self._ask(await self.leader(), do="seed")
        for number in range(self._size):
            await self._until_ready(number)

    async def write(self, writers: int, seconds: float, records: int = 1) -> Load:
        """Let writers in the leader's process put records."""
        leader = await self.leader()
        order = {"do": "write", "writers": writers, "seconds": seconds, "records": records}
        return await self._loaded(lambda: self._ask(leader, **order))

    async def read(self, readers: int, seconds: float) -> Load:
        """Let readers in the leader's process wait for read barriers."""
        leader = await self.leader()
        return await self._loaded(lambda: self._ask(leader, do="read", readers=readers, seconds=seconds))

    async def leader(self) -> int:
        """Return the number of the leader."""
        until_s = time.monotonic() + READY_S
        while time.monotonic() < until_s:
            for number in range(self._size):
                if (await self._ask(number, do="status"))["leads"]:
                    return number
        raise TimeoutError("no node of ours leads")

    def _launch(self, number: int) -> None:
        order = {"node": f"n{number}", "members": self._members, "folder": str(self._folder / f"n{number}")}
        script = Path(__file__).with_name("raft_member.py")
        self._processes[number] = subprocess.Popen(
            [sys.executable, str(script), json.dumps(order)],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    async def _wait_ready(self, number: int) -> None:
        await self._answer(number)
        await self._until_ready(number)

    async def _until_ready(self, number: int) -> None:
        until_s = time.monotonic() + READY_S
        while time.monotonic() < until_s:
            if (await self._ask(number, do="status"))["is_ready"]:
                return
        raise TimeoutError(f"n{number} is not ready")

    async def _first_write(self, numbers: list[int]) -> float:
        answers = await asyncio.gather(*(self._ask(number, do="first") for number in numbers))
        return min(float(answer["at_s"]) for answer in answers)

    async def _ask(self, number: int, **order: Any) -> dict[str, Any]:
        stdin = self._processes[number].stdin
        assert stdin is not None
        stdin.write(json.dumps(order) + "\n")
        stdin.flush()
        return await self._answer(number)

    async def _answer(self, number: int) -> dict[str, Any]:
        stdout = self._processes[number].stdout
        assert stdout is not None
        line = await asyncio.to_thread(stdout.readline)
        if not line:
            raise RuntimeError(f"n{number} has ended")
        answer: dict[str, Any] = json.loads(line)
        return answer


class OursHttp(BenchmarkCluster):
    """Complete nodes that get their writes through the HTTP API."""

    name = "ours"

    def __init__(
        self,
        folder: Path,
        size: int = NODES,
        cores: set[int] | None = None,
        dns_keys: str = "",
        *,
        tree: Path = ROOT,
    ) -> None:
        """``tree`` is the folder with the source code that the nodes run."""
        super().__init__(folder, size)
        self._tree = tree
        self._dns_keys = dns_keys
        self._cores = cores or os.sched_getaffinity(0)
        self._log, self.api_port, self.port, self.tls_port = free_ports(4)
        self._number = 0

    async def start(self) -> None:
        """Write their configuration and start them."""
        self._folder.mkdir(parents=True)
        files = {name: secrets.token_hex(32) for name in ("cluster-secret", "encryption-secret")}
        for name, secret in (files | {"secret": UPDATE_SECRET}).items():
            (self._folder / name).write_text(secret)
            (self._folder / name).chmod(0o600)
        write_certificate(self._folder)
        nodes = "".join(map(self._node_table, range(self._size)))
        text = CONFIG.format(
            folder=self._folder,
            nodes=nodes,
            keys="".join(KEY.format(name=name, folder=self._folder) for name in UPDATE_KEYS),
            dns_port=self.port,
            tls_port=self.tls_port,
            dns_keys=self._dns_keys,
        )
        (self._folder / "cluster.toml").write_text(text)
        await self._start_all()
        for number in range(self._size):
            await self._wait_zone(number)

    def _node_table(self, number: int) -> str:
        host = address_of(number)
        return f'[[nodes]]\nname = "n{number}"\nraft = "{host}:{self._log}"\napi = "http://{host}:{self.api_port}"\n'

    async def import_zone(self, file: bytes) -> None:
        """Replace the zone by a zone file."""
        with contextlib.closing(http_client.HttpConnection(address_of(0), self.api_port)) as client:
            await client.request("PUT", "/v1/zones/bench.example/file", file, "text/dns")

    async def lift_write_quota(self) -> None:
        """Let the TSIG keys send any number of updates per second. A version without quotas needs nothing."""
        if await self._get(0, "/v1/quotas") is None:
            return
        with contextlib.closing(http_client.HttpConnection(address_of(0), self.api_port)) as client:
            for key in UPDATE_KEYS:
                await client.request("PUT", f"/v1/quotas/clients/tsig:{key}", b'{"writes_per_s": 1000000}')

    async def sign_zone(self) -> None:
        """Sign the zone with one key of P-256 and NSEC, and wait until all of its names are signed."""
        path = "/v1/zones/bench.example/dnssec"
        with contextlib.closing(http_client.HttpConnection(address_of(0), self.api_port)) as client:
            await client.request("PUT", path, b"{}")
            until_s = time.monotonic() + READY_S
            while json.loads(await client.request("GET", path, b""))["progress"] is not None:
                if time.monotonic() > until_s:
                    raise TimeoutError("the zone is not signed")
                await asyncio.sleep(0.05)

    async def add_zones(self, numbers: range) -> None:
        """Create empty zones, one after the other."""
        with contextlib.closing(http_client.HttpConnection(address_of(0), self.api_port)) as client:
            for number in numbers:
                await client.request("PUT", f"/v1/zones/z{number}.example", b'{"nameservers": ["localhost."]}')

    async def _first_read(self) -> None:
        if not await asyncio.to_thread(await_answer, self.port, self._processes[0]):
            raise RuntimeError("n0 does not answer")

    async def write_http(self, connections: int, seconds: float) -> Load:
        """Put records through the leader's HTTP API."""
        address = address_of(await self.leader())

        async def put(client: http_client.HttpConnection) -> None:
            self._number += 1
            path = f"/v1/zones/bench.example/rrsets/w{self._number}.bench.example/A"
            body = {"ttl": 300, "rdatas": [str(ipaddress.IPv4Address(self._number))]}
            await client.request("PUT", path, json.dumps(body).encode())

        return await self._loaded(lambda: http_loop(address, self.api_port, connections, seconds, put))

    async def leader(self) -> int:
        """Return the number of the leader."""
        until_s = time.monotonic() + READY_S
        while time.monotonic() < until_s:
            for number in range(self._size):
                status = await self._status(number)
                if status is not None and status["leader"] is not None:
                    return int(status["leader"].removeprefix("n"))
            await asyncio.sleep(0.05)
        raise TimeoutError("no node leads")

    def _launch(self, number: int) -> None:
        config = str(self._folder / "cluster.toml")
        self._processes[number] = subprocess.Popen(
            [sys.executable, "-m", "node", "run", "-c", config, "--node", f"n{number}"],
            cwd=self._tree,
            preexec_fn=lambda: stay_on(self._cores),  # noqa: PLW1509 - other threads only wait
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            text=True,
        )

    async def _wait_ready(self, number: int) -> None:
        until_s = time.monotonic() + READY_S
        while time.monotonic() < until_s:
            status = await self._status(number)
            if status is not None and status["state"] == "ready":
                return
            if (code := self._processes[number].poll()) is not None:
                raise RuntimeError(f"n{number} has ended with the exit code {code}")
            await asyncio.sleep(0.05)
        raise TimeoutError(f"n{number} is not ready")

    async def _wait_zone(self, number: int) -> None:
        """Wait until the node knows of the zone that the file seeds."""
        until_s = time.monotonic() + READY_S
        while time.monotonic() < until_s:
            if await self._get(number, "/v1/zones/bench.example") is not None:
                return
            await asyncio.sleep(0.05)
        raise TimeoutError(f"n{number} has no zone")

    async def _status(self, number: int) -> dict[str, Any] | None:
        return await self._get(number, "/v1/status?scope=local")

    async def _get(self, number: int, path: str) -> dict[str, Any] | None:
        client = http_client.HttpConnection(address_of(number), self.api_port)
        try:
            document: dict[str, Any] = json.loads(await client.request("GET", path, b""))
            return document
        except OSError, http_client.RequestFailed:
            return None
        finally:
            client.close()
