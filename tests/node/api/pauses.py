"""Measure how long each request blocks the event loop: ``python -m tests.node.api.pauses [PATTERN]``.

Every route is requested on a State with many zones, records and services. Routes that take a body get the
largest one that they accept.

For each request, the program prints the longest pause of the event loop, in milliseconds of processor time so
that other processes do not count. It also prints the longest time that the loop's own thread worked during a
pause; the rest is noise, or another thread that holds the interpreter lock. Other columns show the response
time and the growth of the process's memory.
"""

import argparse
import asyncio
import hashlib
import http.client
import json
import multiprocessing
import sys
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from node.api.http.http_types import SAFE_METHODS
from node.api.http.routes import ROUTES
from node.api.http.sockets import ApiSettings
from node.api.server import ApiServer
from node.api.v1.zone_files import FILE_BYTES_MAX
from node.daemon.interpreter import tune_interpreter
from node.monitoring.context import Token
from node.state.changes.plan import DesiredState, encode
from node.state.model.command import BatchCommand, Command, PutService, PutZone
from node.util.text import Glob
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from raft.proposal import Committed, Outcome
from tests.support.api.fake_cluster import SEED, SETTINGS, FakeCluster, service

NAMES = 50_000
ZONES = 10_000
SERVICES = 1_000
TICK_S = 0.001
SLOW_S = 5.0
"""What takes longer is not tried again."""
NOTED_MS = 10.0
"""The place of a longer pause is printed."""
TRIES = 3
"""The best one counts, as other processes of the machine make some of them slower."""
ADDRESSES = [bytes((192, 0, 2, each)) for each in range(250)]
TOKENS = (
    Token("ops", hashlib.sha256(b"admin").hexdigest(), ("admin",)),
    Token("reader", hashlib.sha256(b"read").hexdigest(), ("read",)),
)


class ThreadedCluster(FakeCluster):
    """A ``FakeCluster`` that applies commands outside the event loop, as a real node does."""

    async def propose(
        self, command: Command, *, actor: str, reason: str, timeout_s: float, **more: Any
    ) -> Outcome:
        """Apply the command in another thread, then call the listeners in the event loop."""
        listeners, self.listeners = self.listeners, []  # they belong to the event loop
        result = await asyncio.to_thread(self.do, command, actor, reason, **more)
        self.listeners = listeners
        for listener in listeners:
            listener(self.state, None)
        return Committed(self.state.index, result)


def filled() -> ThreadedCluster:
    """Return a cluster with many zones, records and services."""
    cluster = ThreadedCluster()
    cluster.do(SEED)
    cluster.do(BatchCommand(tuple(PutZone(from_text(f"z{each}.test"), SETTINGS) for each in range(ZONES))))
    rrsets = tuple(
        make_rrset(from_text(f"n{each}.big.test"), A, 60, [ADDRESSES[each % 250]]) for each in range(NAMES)
    )
    cluster.do(PutZone(from_text("big.test"), SETTINGS, rrsets))
    names = (from_text(f"s{each}.example.org") for each in range(SERVICES))
    addresses = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
    cluster.do(BatchCommand(tuple(PutService(service(*addresses, fqdn=name)) for name in names)))
    return cluster


class Ticks:
    """Measures the longest time for which the event loop was blocked."""

    def __init__(self) -> None:
        self.longest_s = 0.0
        self.own_s = 0.0
        """The most that the event loop's own thread worked in one go."""
        self.last = (time.perf_counter(), time.process_time())
        self.last_own_s = time.thread_time()
        self.where = ""
        """What other threads did right after the longest pause: the call before it held the interpreter."""

    async def run(self) -> None:
        """Sleep for ``TICK_S`` in a loop, and record the longest delay in waking up."""
        while True:
            await asyncio.sleep(TICK_S)
            now = (time.perf_counter(), time.process_time())
            pause_s = min(after - before for after, before in zip(now, self.last, strict=True)) - TICK_S
            if pause_s > self.longest_s:
                self.longest_s, self.where = pause_s, places()
            self.last = now
            own_s = time.thread_time()
            self.own_s = max(self.own_s, own_s - self.last_own_s)
            self.last_own_s = own_s


def places() -> str:
    """Return the current file and line of every other thread that is not idle."""
    frames = [frame for thread, frame in sys._current_frames().items() if thread != threading.get_ident()]
    files = [(Path(each.f_code.co_filename).name, each.f_lineno) for each in frames]
    return " ".join(f"{name}:{line}" for name, line in files if name not in ("threading.py", "thread.py"))


def peak_mib(*, restart: bool = False) -> float:
    """Return the peak resident memory of this process; ``restart`` resets the peak first."""
    status = Path("/proc/self/status").read_text()
    if restart:
        Path("/proc/self/clear_refs").write_text("5")
        status = Path("/proc/self/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) / 1024


def serve(pipe: Connection) -> None:
    """Run the API server, and answer each request on the pipe with the figures since the last one."""
    tune_interpreter()

    async def go() -> None:
        server = ApiServer(ApiSettings(listen=("127.0.0.1:0",)), filled().context(tokens=TOKENS))
        await server.start()
        ticks = Ticks()
        before_mib = peak_mib(restart=True)
        ticking = asyncio.create_task(ticks.run())
        pipe.send(server.addresses[0])
        while True:
            while not pipe.poll():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            if not pipe.recv():
                break
            pipe.send((ticks.longest_s * 1000, ticks.own_s * 1000, ticks.where, peak_mib() - before_mib))
            before_mib = peak_mib(restart=True)
            ticks.longest_s = 0.0
            ticks.own_s = 0.0
        ticking.cancel()
        await server.stop()

    asyncio.run(go())


def cut(make_body: Callable[[int], bytes], limit: int) -> bytes:
    """Return a body of just under ``limit`` bytes; ``make_body`` takes a number of rows."""
    row_bytes = (len(make_body(1_000)) - len(make_body(100))) / 900
    return make_body(int(limit * 0.95 / row_bytes))


def desired(count: int) -> bytes:
    """Return what ``qdns plan`` sends for a file with so many records."""
    rrsets = tuple(make_rrset(from_text(f"n{each}.big.test"), A, 30, [ADDRESSES[1]]) for each in range(count))
    return encode(DesiredState((PutZone(from_text("big.test"), SETTINGS, rrsets),)))


def patch(count: int) -> bytes:
    """Return changes as PowerDNS' clients send them."""
    record = {"content": "192.0.2.9", "disabled": False}
    rows = [
        {"name": f"p{each}.big.test.", "type": "A", "ttl": 60, "changetype": "REPLACE", "records": [record]}
        for each in range(count)
    ]
    return json.dumps({"rrsets": rows}).encode()


def creation(count: int) -> bytes:
    """Return a new zone as PowerDNS' clients send it."""
    rows = json.loads(patch(count).replace(b".big.test", b".new.test"))["rrsets"]
    return json.dumps({"name": "new.test.", "kind": "Native", "nameservers": [], "rrsets": rows}).encode()


def batch(count: int) -> bytes:
    """Return the body of a batch request with ``count`` writes, but at most 1,000."""
    texts = [f'"{"x" * 250}{each}"' for each in range(12)]
    rows = [
        {"method": "PUT", "path": f"/v1/zones/big.test/rrsets/b{each}.big.test/TXT", "body": {"rdatas": texts}}
        for each in range(min(count, 1_000))
    ]
    return json.dumps({"operations": rows}).encode()


def zone_file(count: int) -> bytes:
    """Return a zone file."""
    return "".join(f"n{each}.big.test. 60 IN A 192.0.2.7\n" for each in range(min(count, 200_000))).encode()


def hostile(limit: int) -> Iterator[tuple[str, bytes]]:
    """Yield meaningless JSON bodies that are as costly to parse as possible, with their labels."""
    yield "lists", b"[" + b"[]," * min((limit - 4) // 3, 290_000) + b"1]"
    yield "numbers", b'{"rrsets":[' + b"1," * min((limit - 30) // 2, 290_000) + b'1],"rdatas":[]}'
    yield "rdatas", b'{"rdatas":[' + b'"",' * ((limit - 30) // 3) + b'""]}'


def small_file(count: int) -> bytes:
    """Return the file of a new zone with ``count`` address records."""
    return b"@ NS ns1.example.org.\n" + b"".join(b"n%d A 192.0.2.7\n" % each for each in range(count))


def long_files(limit: int) -> Iterator[tuple[str, bytes]]:
    """Yield zone files of about ``limit`` bytes, most of them invalid, with their labels."""
    row = b"; a comment of some length, as the records of a real file would take even longer to read\n"
    yield "comments", row * (limit // len(row)) + b"n1.big.test. 60 IN A 192.0.2.7\n"
    yield "one line", b"a" * limit
    yield "one entry", b"n1.big.test. 60 IN TXT (\n" + b'"0123456789"\n' * ((limit - 100) // 13) + b")\n"
    yield "not UTF-8", b"\xff" * limit


def overrides(count: int) -> bytes:
    """Return the body of a drain whose patterns must be matched against every endpoint."""
    places = [f"s*{each % 1_000}.example.org/192.0.2.*" for each in range(min(count, 1_000))]
    return json.dumps({"endpoints": places, "action": "drain"}).encode()


def etcd_value(count: int) -> bytes:
    """Return the value of a key in etcd's form."""
    return b"value=" + b"x" * min(count, 60_000)


VALUES = {
    "{zone}": "big.test",
    "{id}": "big.test.",
    "{name}": "n1.big.test",
    "{type}": "A",
    "{fqdn}": "www.example.org",
    "{address}": "192.0.2.10",
    "{index}": "1000",
    "{key...}": "helix/test/z1",
    "{rest...}": "x",
}
LARGEST: dict[str, tuple[Callable[[int], bytes], int]] = {
    "POST /v1/plan": (desired, 15_000_000),
    "POST /v1/apply": (desired, 1_000_000),
    "POST /v1/batch": (batch, 4_000_000),
    "PUT /v1/zones/{zone}/file": (zone_file, 5_000_000),
    "POST /v1/overrides": (overrides, 500_000),
    "PUT /v2/keys/{key...}": (etcd_value, 500_000),
    "PATCH /api/v1/servers/localhost/zones/{id}": (patch, 4_000_000),
    "POST /api/v1/servers/localhost/zones": (creation, 4_000_000),
}
QUERIES = {
    "/v1/explain": "?name=n1.big.test",
    "/v1/probe-history": "?service=www.example.org",
    "/api/v1/servers/localhost/search-data": "?q=*x*",
    "/v2/keys/{key...}": "?recursive=true",
    "/v1/zones/{zone}/rrsets": "?limit=1000",
    "/v1/events": "?limit=1000",
}


def cases(wanted: Glob) -> Iterator[tuple[str, str, str, bytes | None]]:
    """Yield a name, a method, a path and a body for each request."""
    for route in ROUTES:
        key = f"{route.method} {route.pattern}"
        path = route.pattern
        for part, value in VALUES.items():
            path = path.replace(part, value)
        path += QUERIES.get(route.pattern, "")
        if route.method in SAFE_METHODS:
            yield key, route.method, path, None
        elif key in LARGEST and wanted.matches(key):
            yield key, route.method, path, cut(*LARGEST[key])
        if key == "POST /v1/overrides":
            for name, places in (
                ("short", ["s1*/*"]),
                ("many short", [f"s1*/*{'*' * each}" for each in range(80)]),
            ):
                body = json.dumps({"endpoints": places, "action": "drain"}).encode()
                yield f"{key} ({name})", route.method, f"{path}?allow_empty=true", body
        if key in ("POST /v1/plan", "POST /v1/apply"):
            yield f"{key} (nothing, prune)", route.method, path, encode(DesiredState(), prune=True)
        if key == "DELETE /v2/keys/{key...}":
            yield key, route.method, "/v2/keys/helix/test/big?recursive=true", b""
        if key == "PUT /v1/zones/{zone}/file" and wanted.matches(key):
            yield f"{key} (small, new zone)", route.method, path.replace("big", "new"), cut(small_file, 64_000)
            for name, body in long_files(FILE_BYTES_MAX - 1_000):
                yield f"{key} ({name})", route.method, f"{path}?dry_run=true", body
        if route.method not in SAFE_METHODS and route.method != "DELETE":
            for name, body in hostile(4_000_000):
                yield f"{key} ({name})", route.method, path, body


def ask(address: str, method: str, path: str, body: bytes | None) -> tuple[int | str, float, int]:
    """Send one request; return its status, how many seconds it took, and the length of the answer."""
    host, _, port = address.rpartition(":")
    connection = http.client.HTTPConnection(host, int(port), timeout=120)
    began_s = time.perf_counter()
    try:
        connection.request(method, path, body, {"Authorization": "Bearer admin"})
        answer = connection.getresponse()
        return answer.status, time.perf_counter() - began_s, len(answer.read())
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__, time.perf_counter() - began_s, 0
    finally:
        connection.close()


def main() -> None:
    """Send all requests and print a line for each, the longest pause first."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="*", help="which routes, such as 'POST /v1/*'")
    wanted = Glob(parser.parse_args().pattern)
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=serve, args=(theirs,))
    process.start()
    address = ours.recv()
    rows: list[tuple[float, str]] = []
    print(" pause ms |   own ms | status | took s | sent bytes | answer bytes | MiB more | request")
    for name, method, path, body in cases(wanted):
        if not wanted.matches(name):
            continue
        found: list[Any] = []
        for _ in range(TRIES):
            answer = ask(address, method, path, body)
            ours.send(True)
            found.append((*ours.recv(), answer))
            if answer[1] > SLOW_S:
                break
        pause_ms, own_ms, where, mib, (status, took_s, length) = min(found, key=lambda each: each[0])
        rows.append((pause_ms, name))
        print(
            f"{pause_ms:9.1f} | {own_ms:8.1f} | {status:>6} | {took_s:6.2f} | {len(body or b''):10} | {length:12} "
            f"| {mib:8.0f} | {name}{f' ({where})' if pause_ms > NOTED_MS else ''}",
            flush=True,
        )
    ours.send(False)
    rows.sort(reverse=True)
    if rows:
        print(f"the longest: {rows[0][0]:.1f} ms, {rows[0][1]}")


if __name__ == "__main__":
    main()
