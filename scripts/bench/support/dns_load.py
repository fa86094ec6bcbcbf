"""Load for name servers: Debian's dnsperf where it is installed, and a small generator of our own."""

import base64
import contextlib
import hmac
import itertools
import random
import re
import shutil
import socket
import struct
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from scripts.bench.support.dns_servers import ORIGIN, UPDATE_KEYS, UPDATE_SECRET

_update_numbers = itertools.count()
_SOCKETS = 8
_SO_TIMESTAMPNS = 35
_SENT_AT_ONCE_MAX = 16
_TYPES = {"A": 1, "AAAA": 28}
PLAIN = ""
"""The option of dnsperf for queries without an OPT record."""
EDNS = "-e"
"""The option of dnsperf for queries with an OPT record."""
DNSSEC = "-D"
"""The option of dnsperf for queries with the DO bit."""
COOKIE = f"-E10:{b'a client'.hex()}"
"""The option of dnsperf for queries with a client cookie."""
MODES = {"udp": "udp", "tcp": "tcp", "tls": "dot"}
"""Transports, and dnsperf's names for them."""
_OPTS = {
    PLAIN: b"",
    EDNS: b"\x00\x00\x29\x04\xd0" + bytes(6),
    COOKIE: b"\x00\x00\x29\x04\xd0" + bytes(5) + b"\x0c\x00\x0a\x00\x08a client",
    DNSSEC: b"\x00\x00\x29\x04\xd0\x00\x00\x80" + bytes(3),
}


@dataclass(frozen=True)
class Load:
    """The results of a run; times are in microseconds."""

    rate: float
    lost: int
    p50_us: float = 0.0
    p99_us: float = 0.0


def write_zone(path: Path, names: int) -> None:
    """Write a zone with address records, and a tenth as many aliases."""
    lines = [
        f"$ORIGIN {ORIGIN}",
        "$TTL 300",
        "@ SOA ns1 hostmaster 1 7200 900 1209600 60",
        "@ NS ns1",
        "ns1 A 127.0.0.1",
    ]
    lines += [
        f"h{number} A 10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}" for number in range(names)
    ]
    lines += [f"c{number} CNAME h{number}" for number in range(names // 10)]
    path.write_text("\n".join(lines) + "\n")


def write_queries(path: Path, names: int, kind: str, count: int = 100_000) -> None:
    """Write a file with ``count`` queries of the given kind.

    With ``mixed``, 85 % of the queries are hits, and the rest get negative responses or aliases. ``spelled`` is
    the same mix in random case. ``flood`` asks for random names that do not exist, and ``half`` alternates
    between ``mixed`` and ``flood``.
    """
    chance = random.Random(7)
    rows = []
    for _ in range(count):
        number = chance.randrange(names)
        die = chance.random()
        name = f"h{number}"
        type_ = "A"
        if kind == "flood" or (kind == "half" and len(rows) % 2):
            name = f"x{chance.getrandbits(48):x}"
        elif die < 0.05:
            name = f"none{number % 500}"
        elif die < 0.10:
            type_ = "AAAA"
        elif die < 0.15:
            name = f"c{number % max(1, names // 10)}"
        name = f"{name}.{ORIGIN}"
        if kind == "spelled":
            name = "".join(chance.choice((letter, letter.upper())) for letter in name)
        rows.append(f"{name} {type_}")
    path.write_text("\n".join(rows) + "\n")


def has_dnsperf() -> bool:
    return shutil.which("dnsperf") is not None


def saturate(
    port: int, queries: Path, seconds: float, *, opt: str, core: int, over: str = "udp", is_timed: bool = False
) -> Load:
    """Send queries as fast as they are answered, over connections that stay open.

    With ``is_timed``, dnsperf reports the time of each query, which slows it down.
    """
    if not has_dnsperf():
        return closed_loop(port, queries, seconds, opt=opt)
    words = ["taskset", "-c", str(core), "dnsperf", "-s", "127.0.0.1", "-p", str(port), "-d", str(queries)]
    words += ["-l", str(seconds), "-c", str(_SOCKETS), "-q", "400", "-T", "1", "-m", MODES[over]]
    words += [opt] if opt else []
    words += ["-v"] if is_timed else []
    with tempfile.TemporaryFile("w+") as output:
        subprocess.run(words, check=True, stdout=output, stderr=subprocess.DEVNULL)
        output.seek(0)
        text = output.read()
    rate = re.search(r"Queries per second:\s+([\d.]+)", text)
    lost = re.search(r"Queries lost:\s+(\d+)", text)
    times = [float(seconds_text) * 1e6 for seconds_text in re.findall(r"^> .* ([\d.]+)$", text, re.MULTILINE)]
    return Load(float(rate[1]) if rate else 0.0, int(lost[1]) if lost else 0, *_quantiles(times or [0.0]))


def _quantiles(times: list[float]) -> tuple[float, float]:
    times.sort()
    return times[len(times) // 2], times[len(times) * 99 // 100]


def send_updates(port: int, clients: int, seconds: float, keys: int = 1) -> Load:
    """Let each client add one name after the other, by signed updates over UDP. The keys take turns."""
    sent_s: dict[bytes, float] = {}
    times: list[float] = []
    with _client(port) as client:
        client.settimeout(10)
        began_s = time.perf_counter()
        while sent_s or not times or time.perf_counter() < began_s + seconds:
            while len(sent_s) < clients and (not sent_s or time.perf_counter() < began_s + seconds):
                number = next(_update_numbers)
                packet = _signed_update(number, UPDATE_KEYS[number % keys])
                sent_s[packet[:2]] = time.perf_counter()
                client.send(packet)
            answer = client.recv(4096)
            if answer[3] & 15:
                raise SystemExit(f"an update was refused with rcode {answer[3] & 15}")
            times.append((time.perf_counter() - sent_s.pop(answer[:2])) * 1e6)
    return Load(len(times) / (time.perf_counter() - began_s), 0, *_quantiles(times))


def _signed_update(number: int, key_name: str) -> bytes:
    """Return an update with TSIG (RFC 8945 section 4.3); a library would need longer than the servers."""
    head = struct.pack("!5H", number & 0xFFFF, 5 << 11, 1, 0, 1)
    body = b"\x05bench\x07example\x00\x00\x06\x00\x01\x09u%08d\xc0\x0c" % number
    body += struct.pack("!HHIHI", 1, 1, 300, 4, number)
    key = bytes((len(key_name),)) + key_name.encode() + b"\x00"
    fields = b"\x0bhmac-sha256\x00" + struct.pack("!HIH", 0, int(time.time()), 300)
    signed = head + bytes(2) + body + key + struct.pack("!HI", 255, 0) + fields + bytes(4)
    mac = hmac.digest(base64.b64decode(UPDATE_SECRET), signed, "sha256")
    rdata = fields + b"\x00\x20" + mac + head[:2] + bytes(4)
    return head + b"\x00\x01" + body + key + struct.pack("!HHIH", 250, 255, 0, len(rdata)) + rdata


def closed_loop(port: int, queries: Path, seconds: float, *, opt: str, window: int = 64) -> Load:
    """Keep ``window`` queries in flight on one socket."""
    packets = read_packets(queries, opt)
    got = sent = 0
    with _client(port) as client:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            while sent - got < window:
                client.send(packets[sent % len(packets)])
                sent += 1
            try:
                client.recv(4096)
                got += 1
            except TimeoutError:
                got = sent
    return Load(got / seconds, sent - got)


def at_rate(port: int, queries: Path, seconds: float, rate: int) -> Load:
    """Query at a steady rate, and time each query from its sending until the kernel has the response.

    So the time that the generator waits for a processor does not count. Overdue queries are sent in a burst.
    """
    packets = read_packets(queries, PLAIN)
    times: list[float] = []
    sent_ns: dict[int, int] = {}
    with _client(port) as client:
        client.setblocking(False)
        client.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * 2**20)
        began = time.perf_counter()
        number = 0
        total = int(rate * seconds)
        while number < total or (sent_ns and time.perf_counter() < began + seconds + 1):
            now = time.perf_counter()
            while number < total and began + number / rate <= now:
                sent_ns[number & 0xFFFF] = time.time_ns()
                with contextlib.suppress(BlockingIOError):
                    client.send((number & 0xFFFF).to_bytes(2, "big") + packets[number % len(packets)][2:])
                number += 1
                if number % _SENT_AT_ONCE_MAX == 0:
                    break
            with contextlib.suppress(BlockingIOError):
                while True:
                    answer, told, _, _ = client.recvmsg(4096, socket.CMSG_SPACE(16))
                    left = sent_ns.pop(int.from_bytes(answer[:2], "big"), None)
                    if left is not None:
                        seconds_ns, rest_ns = struct.unpack("qq", told[0][2])
                        times.append((seconds_ns * 10**9 + rest_ns - left) / 1000)
    return Load(len(times) / seconds, total - len(times), *_quantiles(times))


def read_packets(queries: Path, opt: str) -> list[bytes]:
    """Read a file of questions as packets."""
    head = struct.pack("!6H", 1, 0, 1, 0, 0, int(bool(opt)))
    packets = []
    for line in queries.read_text().splitlines():
        name, type_ = line.split()
        wire = b"".join(bytes((len(label),)) + label.encode() for label in name.split("."))
        packets.append(head + wire + struct.pack("!HH", _TYPES[type_], 1) + _OPTS[opt])
    return packets


def _client(port: int) -> socket.socket:
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(1)
    client.connect(("127.0.0.1", port))
    return client
