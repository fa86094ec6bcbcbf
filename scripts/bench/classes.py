"""Client classes: loading a world map, the cost of answers, and the regions beside gdnsd and Knot's geoip module.

All servers get the same database and the same random client subnets. gdnsd reads only the layout of GeoIP2, so
a database of ip-location-db is first converted into a file beside it.
"""

import argparse
import ipaddress
import itertools
import os
import random
import resource
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import maxminddb
import requests
from mmdb_writer import MMDBWriter
from netaddr import IPSet

from scripts.bench.dns import show
from scripts.bench.support import dns_load, dns_servers
from scripts.bench.support.progress import counted
from tests.support.process import Process

GROUPS = {"eu": "DE,FR,GB,NL,IT,ES,PL,SE", "us": "US,CA,MX,BR", "asia": "CN,JP,KR,IN,SG,AU"}
ADDRESSES = {"rest": "192.0.2.1", "eu": "192.0.2.2", "us": "192.0.2.3", "asia": "192.0.2.4"}
NAMES = 100
"""Names g0, g1 and so on differ by region; h0, h1 and so on do not."""
ZONE = dns_servers.ORIGIN.rstrip(".")
_LANGUAGES = ("de", "en", "es", "fr", "ja", "pt-BR", "ru", "zh-CN")
_WINDOW = 64


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("database", type=Path, help="MMDB file of countries")
    parser.add_argument("--addresses", type=int, default=100_000, help="random clients (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=2.0, help="length of one run (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each kind (default %(default)s)")
    parser.add_argument("--servers", default="ours|ours, Python|gdnsd|knot", help="default: %(default)s")


def run(arguments: argparse.Namespace) -> int:
    database = in_geoip2_layout(arguments.database.resolve())
    clients = random_clients(database, arguments.addresses)
    results: dict[str, dict[str, list[float]]] = {}
    with tempfile.TemporaryDirectory(prefix="bench-classes-") as home, ExitStack() as stack:
        servers = []
        for number, name in enumerate(arguments.servers.split("|")):
            (folder := Path(home) / str(number)).mkdir()
            start = ours if name == "ours" else other
            servers.append(stack.enter_context(start(name, folder, database)))
        answers = {server.name: ask_all(server.port, "g", clients) for server in servers}
        for _ in counted(range(arguments.rounds), "round"):
            for server in counted(servers, "server"):
                measure(server, Path(home), clients, arguments.seconds, results.setdefault(server.name, {}))
    show(results)
    first = answers[servers[0].name]
    print("regions:", {name: first.count(socket.inet_aton(address)) for name, address in ADDRESSES.items()})
    for name, rows in results.items():
        ratios = [
            statistics.median(
                a / b for a, b in zip(rows[f"without classes{how}"], rows[f"with classes{how}"], strict=True)
            )
            for how in (", us/answer", " and subnets, us/answer")
        ]
        same = sum(a == b for a, b in zip(first, answers[name], strict=True))
        print(
            f"{name}: same region for {same:,} of {len(clients):,}; "
            f"rate with classes {ratios[0]:.2f}, with subnets {ratios[1]:.2f}"
        )
    return int(any(addresses != first for addresses in answers.values()))


def in_geoip2_layout(path: Path) -> Path:
    """Return the database, or a copy with records as large as those of GeoLite2."""
    copy = path.with_suffix(".geoip2.mmdb")
    with maxminddb.open_database(path) as database:
        if "country_code" not in next(iter(database))[1]:
            return path
        if not copy.exists():
            writer = MMDBWriter(6, "GeoIP2-Country", ipv4_compatible=True)
            records = {}
            for network, record in database:
                code = record["country_code"]
                country = {"iso_code": code, "names": dict.fromkeys(_LANGUAGES, code)}
                whole = {
                    "continent": country | {"code": "EU"},
                    "country": country,
                    "registered_country": country,
                }
                writer.insert_network(IPSet([str(network)]), records.setdefault(code, whole))
            writer.to_db_file(str(copy))
    return copy


def random_clients(path: Path, count: int) -> list[bytes]:
    """Return addresses; every fourth is IPv6, from the small part of that space that the database knows."""
    chance = random.Random(7)
    clients = []
    with maxminddb.open_database(path) as database:
        while len(clients) < count // 4:
            address = (
                chance.choice((0x200, 0x240, 0x260, 0x280, 0x2A0, 0x2C0)) << 116 | chance.getrandbits(116)
            ).to_bytes(16)
            if database.get(ipaddress.ip_address(address)):
                clients.append(address)
    clients += [chance.randbytes(4) for _ in range(count - len(clients))]
    chance.shuffle(clients)
    return clients


def write_zone(folder: Path, data: str) -> Path:
    dns_load.write_zone(folder / "zone", NAMES)
    with (folder / "zone").open("a") as file:
        file.writelines(f"g{number} {data}\n" for number in range(NAMES))
    return folder / "zone"


@contextmanager
def ours(name: str, folder: Path, database: Path) -> Iterator[dns_servers.Server]:
    """Run a whole node, and load the map as operators do."""
    config = '[dns]\nlisten = "127.0.0.1:{port}"\nclient_subnet = true\nudp_workers = 1\n'
    config += f'rate_limit = false\n[[zones]]\nname = "{ZONE}"\nfile = "{write_zone(folder, "A " + ADDRESSES["rest"])}"'
    with Process(folder, config) as node:
        api = f"http://127.0.0.1:{node.api}"
        server = dns_servers.Server(name, node.port, 0, node.process, folder)

        def used_s() -> float:
            return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) + server.cpu_s()

        words = [
            "class",
            "load",
            "regions",
            str(database),
            *(f"--assign={group}={GROUPS[group]}" for group in GROUPS),
        ]
        began_s = time.monotonic()
        before_s = used_s()
        before_mib = server.memory_mib()
        subprocess.run([sys.executable, "-m", "node", *words, "--api", api], check=True)
        took = f"{time.monotonic() - began_s:.1f} s, {used_s() - before_s:.1f} s of processor time"
        print(
            f"{name}: the map took {took}, and {server.memory_mib() - before_mib:.1f} MiB in table and worker"
        )
        operations = [
            {
                "method": "PUT",
                "path": f"/v1/zones/-/rrsets/g{number}.{ZONE}/A/for/{group}",
                "body": {"rdatas": [ADDRESSES[group]]},
            }
            for number, group in itertools.product(range(NAMES), GROUPS)
        ]
        requests.post(
            f"{api}/v1/batch?wait=all", json={"operations": operations}, timeout=60
        ).raise_for_status()
        for pid in dns_servers.process_tree(server.process.pid):
            os.sched_setaffinity(pid, {min(os.sched_getaffinity(0))})
        yield server


@contextmanager
def other(name: str, folder: Path, database: Path) -> Iterator[dns_servers.Server]:
    """Run gdnsd or knotd."""
    countries = []
    for group, codes in GROUPS.items():
        countries += [(code, group) for code in codes.split(",")]
    if name == "gdnsd":
        zone = write_zone(folder, "DYNA geoip!web")
        by_country = " ".join(f"{code} => [{group}]" for code, group in countries)
        continents = " ".join(
            f"{continent} => {{ {by_country} }}" for continent in ("AF", "AS", "EU", "NA", "OC", "SA")
        )
        more = f"""plugins => {{ geoip => {{
          maps => {{ world => {{ geoip2_db => {database}, \
datacenters => [{", ".join(ADDRESSES)}], map => {{ {continents} }} }} }}
          resources => {{ web => {{ map => world, dcmap => {{ {" ".join(map(" => ".join, ADDRESSES.items()))} }} }} }}
        }} }}"""
    else:
        zone = write_zone(folder, f"A {ADDRESSES['rest']}")
        views = "".join(f'  - geo: "{code}"\n    A: {ADDRESSES[group]}\n' for code, group in countries)
        (folder / "geo").write_text("".join(f"g{number}.{ZONE}:\n{views}" for number in range(NAMES)))
        more = f"""\
server:
  edns-client-subnet: on
mod-geoip:
  - id: world
    config-file: {folder}/geo
    mode: geodb
    geodb-file: {database}
    geodb-key: country/iso_code
template:
  - id: default
    module: mod-geoip/world
"""
    server = dns_servers.start(name, zone, folder / name, 1, {min(os.sched_getaffinity(0))}, more + "\n")
    try:
        yield server
    finally:
        server.stop()


def ask_all(port: int, letter: str, clients: list[bytes]) -> list[bytes]:
    """Send a query for each client subnet; return the addresses in the answers."""
    packets = []
    for number, address in enumerate(clients):
        name = b"".join(
            bytes((len(label),)) + label.encode() for label in f"{letter}{number % NAMES}.{ZONE}.".split(".")
        )
        size = len(address)
        opt = (
            struct.pack("!BHHI4HBB", 0, 41, 1232, 0, 8 + size, 8, 4 + size, 1 + size // 16, 8 * size, 0)
            + address
        )
        packets.append(struct.pack("!6H", number % _WINDOW, 0, 1, 0, 0, 1) + name + b"\0\1\0\1" + opt)
    responses = []
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(10)
        client.connect(("127.0.0.1", port))
        for first in range(0, len(packets), _WINDOW):
            sent = [client.send(packet) for packet in packets[first : first + _WINDOW]]
            responses += sorted(client.recv(512) for _ in sent)
    # The address follows the end of the name (1 byte), type and class (4), and the head of the record (12).
    return [response[response.index(0, 12) + 17 :][:4] for response in responses]


def measure(
    server: dns_servers.Server, folder: Path, clients: list[bytes], seconds: float, rows: dict[str, list[float]]
) -> None:
    """Add one round of processor time per answer: for one resolver, and for another subnet in each query."""
    for kind, letter in (("without classes", "h"), ("with classes", "g")):
        (folder / letter).write_text("".join(f"{letter}{number}.{ZONE}. A\n" for number in range(NAMES)))
        before_s = server.cpu_s()
        core = max(os.sched_getaffinity(0))
        load = dns_load.saturate(server.port, folder / letter, seconds, opt=dns_load.EDNS, core=core)
        rows.setdefault(f"{kind}, us/answer", []).append(
            (server.cpu_s() - before_s) / (load.rate * seconds) * 1e6
        )
        before_s = server.cpu_s()
        ask_all(server.port, letter, clients)
        rows.setdefault(f"{kind} and subnets, us/answer", []).append(
            (server.cpu_s() - before_s) / len(clients) * 1e6
        )
