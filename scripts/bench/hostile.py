"""Failover while a client of another zone sends its worst reads and writes to all three nodes, and without it.

The exit code is 1 if the client delays the median or the slowest failover by more than a second.
"""

import argparse
import asyncio
import base64
import contextlib
import hashlib
import json
import os
import random
import re
import resource
import socket
import statistics
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import dns.tsig
import dns.update
import requests

from node.util.passwords import hash_password
from scripts.bench.failover import measure_round, wait_all_present
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.failover_pollers import ADDRESSES, Poller
from scripts.bench.support.http_client import HttpConnection, RequestFailed
from scripts.bench.support.progress import counted

DELAY_S_MAX = 1.0
_ADMIN = "qdns_admin_" + "1" * 64
_CLIENT = "qdns_hostile_" + "2" * 64
_ZONE = "/v1/zones/hostile.test"
_FULL_RRSET = f"{_ZONE}/rrsets/full.hostile.test/MX"
_SERVICES = 200
_TSIG_KEY = dns.tsig.Key("hostile", bytes(range(32)))
_UPDATED_NAMES = [f"u{number}" for number in range(10)]
_REST_S = 5.0
"""Seconds between two attacks, in which the client regains some of its processor time."""
_UPDATE_TIMEOUT_S = 10.0
_RETRY_S = 1.0
"""Seconds before a refused request is repeated. Without them, the client would take the processors of the nodes."""


class Attack(NamedTuple):
    """A request that some connections to each node send again and again."""

    title: str
    connections: int
    method: str
    path: str
    body: object = None
    """JSON, or the bytes to send."""
    token: str = _CLIENT


_CHANGES = [
    {"method": "PATCH", "path": _FULL_RRSET, "body": {action: ["999 mail.example."]}}
    for action in ("add", "remove")
]
# They match 160 endpoints. With more than 500, the request would be refused before the dry run.
_PATTERNS = {"endpoints": [f"s*{number}.*/192.0.2.{number}*" for number in range(1, 9)], "action": "drain"}
_WAITING = Attack("waits for a change", 390, "GET", f"{_ZONE}/rrsets?limit=1&index=999999999&wait=10m")
_REPEATED = (
    Attack("lists 70 CSYNC records with all types", 4, "GET", f"{_ZONE}/rrsets"),
    Attack("dry run with 8 patterns", 4, "POST", "/v1/overrides?dry_run=true&allow_empty=true", _PATTERNS),
    Attack("searches the dashboard", 4, "GET", "/search?q=*a*"),
    Attack("reads the status", 4, "GET", "/v1/status"),
    Attack("changes a full RRset 41 times", 4, "POST", "/v1/batch", {"operations": (_CHANGES * 21)[:41]}),
    Attack("writes a wildcard", 4, "PUT", f"{_ZONE}/rrsets/*.hostile.test/A", {"rdatas": ["192.0.2.1"]}),
)
_MARKS = "\u0315\u0316"
"""Combining marks in the wrong order. Normalization sorts them in quadratic time."""
_GENERATE = b"$GENERATE 1-9 g$ TXT " + b"${" * 250_000
_OVERSIZED = (
    Attack("$GENERATE with 500 KB of ${", 1, "PUT", f"{_ZONE}/file?dry_run=true", _GENERATE),
    Attack(
        "dry run of an import of 60 MiB",
        1,
        "PUT",
        "/v1/zone-files?dry_run=true",
        b'{"zone": "hostile.test", "file": "", "services": [' + b"{}," * (20 * 1024 * 1024) + b"{}]}",
    ),
)
_CONFIRMATION = Attack("confirms with 1 MB of combining marks", 1, "POST", "/new-zone")
"""Its session and its form differ from node to node."""
_PASSWORD = "a hostile password"
_HTTP_ATTACKS = (_WAITING, *_REPEATED, *_OVERSIZED)
_UPDATES = Attack(f"changes {len(_UPDATED_NAMES)} full RRsets by a dynamic update", 20, "UPDATE", "")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=10, help="failovers of each kind (default %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="of the pauses (default %(default)s)")


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(descriptors_max, 8_192), descriptors_max))
    chance = random.Random(arguments.seed)
    quiet: dict[str, list[list[float]]] = {"ours": []}
    attacked: dict[str, list[list[float]]] = {"ours": []}
    outcomes: Counter[tuple[str, bool]] = Counter()
    with tempfile.TemporaryDirectory(prefix="bench-hostile-") as home, contextlib.ExitStack() as stack:
        port = systems.free_port()
        endpoints = [systems.Endpoint(address, port) for address in ADDRESSES]
        cluster = systems.ours(Path(home) / "ours", list(ADDRESSES), port, tables=_tsig_table(Path(home)))
        for endpoint in endpoints:
            stack.callback(endpoint.stop)
            endpoint.start()
        stack.callback(cluster.stop)
        cluster.start()
        systems.wait_until(lambda: systems.is_serving(cluster), "the cluster", 120)
        _prepare(cluster.api)
        api_port = cluster.api.rpartition(":")[2]
        attacks = {
            address: (*_HTTP_ATTACKS, _confirmation_attack(f"http://{address}:{api_port}"))
            for address, _ in cluster.servers
        }
        pollers = {"ours": [Poller(server) for server in cluster.servers]}
        for poller in pollers["ours"]:
            stack.callback(poller.stop)
        wait_all_present(pollers, 120)
        # A pause lets the attack begin, and varies the time since the last probe.
        rounds = [
            (endpoints[number % len(endpoints)], chance.uniform(1.0, 4.0)) for number in range(arguments.rounds)
        ]
        # These come first, so that no work of an attack is left over.
        for endpoint, pause_s in counted(rounds, "quiet round"):
            time.sleep(pause_s)
            measure_round(endpoint, endpoint.stop, pollers, quiet)
        for endpoint, pause_s in counted(rounds, "round"):
            time.sleep(_REST_S)
            with _attacking(cluster, attacks, outcomes):
                time.sleep(pause_s)
                measure_round(endpoint, endpoint.stop, pollers, attacked)
    return _show(list(map(max, quiet["ours"])), list(map(max, attacked["ours"])), outcomes)


def _tsig_table(home: Path) -> str:
    """Write the secret of the client's TSIG key, and return its table of the configuration."""
    path = home / "tsig"
    path.touch(0o600)
    path.write_bytes(base64.b64encode(_TSIG_KEY.secret))
    return f'[[tsig]]\nname = "hostile"\nsecret = "file:{path}"\ngrant = ["**.hostile.test"]\n'


def _prepare(api: str) -> None:
    """Create the client with its zone and its data."""

    def call(token: str, method: str, path: str, body: object) -> None:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        response = requests.request(method, api + path, json=body, headers=headers, timeout=120)
        if not response.ok:
            raise RuntimeError(f"{method} {path}: {response.text}")

    def token(secret: str, scope: str) -> object:
        return {"sha256": hashlib.sha256(secret.encode()).hexdigest(), "scopes": [scope]}

    call("", "PUT", "/v1/tokens/admin", token(_ADMIN, "admin"))
    call(_ADMIN, "PUT", "/v1/tokens/hostile", token(_CLIENT, "write zone=hostile.test"))
    user = {"password_hash": hash_password(_PASSWORD), "scopes": ["write zone=hostile.test"]}
    call(_ADMIN, "PUT", "/v1/users/customer", user)
    call(_CLIENT, "PUT", _ZONE, {"nameservers": ["ns.example."]})
    full_rrset = {"rdatas": [f"{number} mail.example." for number in range(999)]}
    for name in ("full", *_UPDATED_NAMES):
        call(_CLIENT, "PUT", f"{_ZONE}/rrsets/{name}.hostile.test/MX", full_rrset)
    all_types = bytes(6) + b"".join(bytes((window, 32)) + b"\xff" * 32 for window in range(1, 256))
    for number in range(70):
        body = {"rdatas": [f"\\# {len(all_types)} {all_types.hex()}"]}
        call(_CLIENT, "PUT", f"{_ZONE}/rrsets/c{number}.hostile.test/CSYNC", body)
    service = {"healthcheck": "none", "endpoints": [f"192.0.2.{number}" for number in range(1, 10)]}
    for number in range(_SERVICES):
        call(_ADMIN, "PUT", f"/v1/services/s{number}.hostile.test", service)
    for attack in _REPEATED:  # a request that is always refused would attack nothing
        call(_CLIENT, attack.method, attack.path, attack.body)


def _confirmation_attack(api: str) -> Attack:
    """Log in to a node, and return a form of the session with a very long confirmation."""
    with requests.Session() as browser:
        browser.post(f"{api}/login", {"user": "customer", "password": _PASSWORD}, timeout=30).raise_for_status()
        page = browser.get(api + _CONFIRMATION.path, timeout=30).text
        session = browser.cookies["qdns_token"]
    form_token = re.findall(r'name="form_token" value="(\w+)"', page)[0]
    body = f"form_token={form_token}&confirmation={_MARKS * 250_000}".encode()
    return _CONFIRMATION._replace(body=body, token=session or "")


async def _repeat_update(server: tuple[str, int], outcomes: Counter[tuple[str, bool]]) -> None:
    """Send short updates that take long to apply, until cancelled."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.setblocking(False)
        udp.connect(server)
        while True:
            update = dns.update.UpdateMessage("hostile.test", keyring=_TSIG_KEY)
            for name in _UPDATED_NAMES:  # a new TTL changes all records of the RRset
                update.add(name, 1 + update.id, "MX", "0 mail.example.")
            udp.send(update.to_wire())
            try:
                response = await asyncio.wait_for(loop.sock_recv(udp, 4_096), _UPDATE_TIMEOUT_S)
                is_accepted = response[3] & 0x0F == 0
            except TimeoutError:
                is_accepted = False
            outcomes[_UPDATES.title, is_accepted] += 1
            if not is_accepted:
                await asyncio.sleep(_RETRY_S)


@contextlib.contextmanager
def _attacking(
    cluster: systems.System, attacks: dict[str, tuple[Attack, ...]], outcomes: Counter[tuple[str, bool]]
) -> Iterator[None]:
    """Send each node its attacks during the block, and count the responses by title and success."""
    has_ended = threading.Event()
    port = int(cluster.api.rpartition(":")[2])

    async def repeat(address: str, attack: Attack, delay_s: float) -> None:
        given = attack.body or b""
        body = given if isinstance(given, bytes) else json.dumps(given).encode()
        await asyncio.sleep(delay_s)
        while True:
            with contextlib.closing(HttpConnection(address, port, attack.token)) as connection:
                try:
                    while True:
                        await connection.request(attack.method, attack.path, body)
                        outcomes[attack.title, True] += 1
                except RequestFailed, OSError, asyncio.IncompleteReadError:
                    outcomes[attack.title, False] += 1
            await asyncio.sleep(_RETRY_S)

    async def attack_all() -> None:
        # Connections that arrive at the same moment would be closed before they could show their token.
        tasks = [
            asyncio.create_task(repeat(address, attack, number / attack.connections))
            for address, _ in cluster.servers
            for attack in attacks[address]
            for number in range(attack.connections)
        ]
        tasks += [
            asyncio.create_task(_repeat_update(server, outcomes))
            for server in cluster.servers
            for _ in range(_UPDATES.connections)
        ]
        await asyncio.to_thread(has_ended.wait)
        for task in tasks:
            task.cancel()

    thread = threading.Thread(target=lambda: asyncio.run(attack_all()), daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def _show(quiet_s: list[float], attacked_s: list[float], outcomes: Counter[tuple[str, bool]]) -> int:
    print("| | rounds | median s | max s |\n|---|---|---|---|")
    for title, times_s in (("without the client", quiet_s), ("with the client", attacked_s)):
        print(f"| {title} | {len(times_s)} | {statistics.median(times_s):.2f} | {max(times_s):.2f} |")
    print("\n| request | connections to each node | answered | refused |\n|---|---|---|---|")
    for title, connections, *_ in (*_HTTP_ATTACKS, _CONFIRMATION, _UPDATES):
        print(f"| {title} | {connections} | {outcomes[title, True]} | {outcomes[title, False]} |")
    delay_s = max(max(attacked_s) - max(quiet_s), statistics.median(attacked_s) - statistics.median(quiet_s))
    print(f"\nfailover took {delay_s:.2f} s more; the goal is at most {DELAY_S_MAX:g} s")
    print(f"load of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return int(delay_s > DELAY_S_MAX)
