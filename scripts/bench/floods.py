"""Floods of messages for the main process: its share of a core, and the latency of writes, probes and queries.

One node gets each flood in turn, at the same rate. Compare each row with that of plain queries, which workers answer.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import multiprocessing
import socket
import struct
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import dns.message
import dns.opcode
import dns.tsig
import dns.update

from scripts.bench.support.dns_load import send_updates
from scripts.bench.support.dns_servers import ORIGIN, QUERY
from scripts.bench.support.http_client import HttpConnection
from scripts.bench.support.probe_targets import ANSWER
from scripts.bench.support.process_usage import processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.raft_quorumdns import OursHttp

HOST = "127.0.0.1"
ZONE = f"""$ORIGIN {ORIGIN}
$TTL 300
@ SOA ns1 hostmaster 1 7200 900 1209600 60
@ NS ns1
ns1 A 127.0.0.1
h1 A 10.0.0.1
old DNAME elsewhere.example.
"""
OTHER_ZONE_QUERY = dns.message.make_query("z0.example.", "RRSIG").to_wire()
ENDPOINTS = 20
CONNECTIONS = 20
WARM_UP_S = 3.0
"""The sender starts, and the main process uses up the time that it has saved."""
TIMEOUT_S = 1.0
PAUSE_S = 0.05
_PACKETS_AT_ONCE = 50


@dataclass(frozen=True)
class Flood:
    """A message, and how it is sent: ``udp``, ``forged`` (UDP from many addresses), ``tcp`` or ``connections``."""

    packet: bytes
    way: str = "udp"


def make_floods() -> dict[str, Flood]:
    below_dname = dns.message.make_query(f"a.old.{ORIGIN}", "A").to_wire()
    rrsig = dns.message.make_query(f"h1.{ORIGIN}", "RRSIG").to_wire()
    notify = dns.message.make_query(ORIGIN, "SOA")
    notify.set_opcode(dns.opcode.NOTIFY)
    update = dns.update.UpdateMessage(ORIGIN, keyring=dns.tsig.Key("bench", b"wrong"))
    return {
        "plain": Flood(QUERY),
        "dname": Flood(below_dname),
        "rrsig-forged": Flood(rrsig, "forged"),
        "chaos": Flood(dns.message.make_query("version.bind.", "TXT", "CH").to_wire()),
        "malformed": Flood(QUERY + b"more"),
        "notify": Flood(notify.to_wire()),
        "bad-tsig": Flood(update.to_wire()),
        "tcp": Flood(rrsig, "tcp"),
        "connections": Flood(rrsig, "connections"),
    }


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--floods", default=",".join(make_floods()), help="(default %(default)s)")
    parser.add_argument("--rate", type=int, default=20_000, help="messages a second (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=5.0, help="for each flood (default %(default)s)")
    parser.add_argument("--no-workers", action="store_true", help="as without the compiled reader")


def send_flood(flood: Flood, port: int, rate: int) -> None:
    """Send until this process is ended; over TCP, as far as the node reads."""
    datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    framed = len(flood.packet).to_bytes(2) + flood.packet
    streams = [socket.create_connection((HOST, port)) for _ in range(CONNECTIONS * (flood.way == "tcp"))]
    unsent = dict.fromkeys(streams, b"")
    began_s = time.monotonic()
    for number in itertools.count():
        if number % _PACKETS_AT_ONCE == 0:
            time.sleep(max(0.0, began_s + number / rate - time.monotonic()))
        with contextlib.suppress(OSError):
            if flood.way == "connections":
                with socket.create_connection((HOST, port), source_address=("127.1.0.1", 0)) as stream:
                    stream.send(framed)
            elif flood.way != "tcp":
                source = bytes(
                    (127, 1, number >> 8 & 255, number & 255) if flood.way == "forged" else (127, 1, 0, 1)
                )
                sender = (socket.IPPROTO_IP, socket.IP_PKTINFO, struct.pack("=I4s4x", 0, source))
                datagrams.sendmsg([flood.packet], [sender], 0, (HOST, port))
            elif number % _PACKETS_AT_ONCE == 0:
                stream = streams[number // _PACKETS_AT_ONCE % CONNECTIONS]
                data = unsent[stream] or framed * _PACKETS_AT_ONCE
                unsent[stream] = data[stream.send(data, socket.MSG_DONTWAIT) :]
                stream.recv(2**20, socket.MSG_DONTWAIT)


def ask(port: int, query: bytes) -> None:
    """Ask over UDP. Raises ``OSError`` unless the response is complete and in time."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(TIMEOUT_S)
        client.sendto(query, (HOST, port))
        if client.recv(4096)[2] & 2:
            raise OSError("truncated")


async def time_repeatedly(action: Callable[[], Awaitable[object]], seconds: float) -> str:
    times_s = []
    failures = 0
    ends_at_s = time.monotonic() + seconds
    while (began_s := time.monotonic()) < ends_at_s:
        try:
            await action()
            times_s.append(time.monotonic() - began_s)
        except OSError:
            failures += 1
        await asyncio.sleep(PAUSE_S)
    return describe(times_s) + (f", {failures} lost" if failures else "")


def describe(times_s: list[float]) -> str:
    return f"{1000 * median(times_s):.1f} ({1000 * max(times_s):.0f})" if times_s else "none"


async def measure(node: OursHttp, arguments: argparse.Namespace) -> None:
    probes_s: list[float] = []
    numbers = itertools.count()

    async def serve_probe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        began_s = time.monotonic()
        # At the end, asyncio would print a traceback for each cancelled handler.
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(ANSWER)
            await reader.read()
        probes_s.append(time.monotonic() - began_s)

    async def write() -> None:
        body = json.dumps({"ttl": 300, "rdatas": ["192.0.2.1"]}).encode()
        await api.request("PUT", f"/v1/zones/{ORIGIN}/rrsets/w{next(numbers)}.{ORIGIN}/A", body)

    api = HttpConnection(HOST, node.api_port)
    addresses = [f"127.2.0.{number + 1}" for number in range(ENDPOINTS)]
    target_port = node.tls_port  # it is free on these addresses
    targets = await asyncio.start_server(serve_probe, addresses, target_port)
    service = {
        "healthcheck": f"http://{{}}:{target_port}/",
        "endpoints": addresses,
        "interval": "1s",
        "timeout": "900ms",
    }
    await api.request("PUT", f"/v1/services/www.{ORIGIN}", json.dumps(service).encode())
    actions: tuple[Callable[[], Awaitable[object]], ...] = (
        write,
        lambda: asyncio.to_thread(ask, node.port, QUERY),
        lambda: asyncio.to_thread(ask, node.port, OTHER_ZONE_QUERY),
        lambda: asyncio.to_thread(send_updates, node.port, 1, 0),
    )
    print("Latencies are the median and the maximum, in ms.")
    print("| flood | main process | probe | write | plain query | RRSIG query, other zone | update |")
    print("|---|---|---|---|---|---|---|")
    for name in counted(arguments.floods.split(","), "flood"):
        sender = multiprocessing.get_context("spawn").Process(
            target=send_flood, args=(make_floods()[name], node.port, arguments.rate), daemon=True
        )
        sender.start()
        await asyncio.sleep(WARM_UP_S)
        probes_s.clear()
        began_s = time.monotonic()
        used_s = processor_s(node.pids[0], with_children=False)
        latencies = await asyncio.gather(*(time_repeatedly(action, arguments.seconds) for action in actions))
        share = (processor_s(node.pids[0], with_children=False) - used_s) / (time.monotonic() - began_s)
        sender.kill()
        sender.join()
        print(f"| {name} | {share:.0%} | {describe(probes_s)} | {' | '.join(latencies)} |", flush=True)
    targets.close()
    api.close()


async def start_and_measure(folder: Path, arguments: argparse.Namespace) -> None:
    node = OursHttp(folder / "node", 1, dns_keys="udp_workers = 0" if arguments.no_workers else "")
    try:
        await node.start()
        await node.import_zone(ZONE.encode())
        await node.add_zones(range(1))
        await measure(node, arguments)
    finally:
        node.stop()


def run(arguments: argparse.Namespace) -> int:
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(start_and_measure(Path(folder), arguments))
    return 0
