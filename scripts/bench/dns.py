"""Answers over UDP, TCP and TLS: ours beside named, knotd, nsd and gdnsd where they are installed, in one run.

The servers share one set of cores, the generator has its own; rounds are interleaved and their order turns.
"""

import argparse
import os
import statistics
import tempfile
from pathlib import Path

from scripts.bench.support import dns_load, dns_servers
from scripts.bench.support.progress import counted
from tests.live.interop.signing import signed

KINDS = {
    "mixed": ("mixed", dns_load.PLAIN),
    "spelled": ("spelled", dns_load.EDNS),
    "half": ("half", dns_load.PLAIN),
    "flood": ("flood", dns_load.PLAIN),
    "with cookies": ("mixed", dns_load.COOKIE),
}
"""Workloads by title: the kind of query file, and the EDNS options.

EDNS and names in random case defeat caches of whole packets. A flood asks for names that do not exist.
With cookies, each response needs a new one.
"""
SIGNED_KINDS = {
    "mixed": ("mixed", dns_load.EDNS),
    "flood": ("flood", dns_load.EDNS),
    "mixed with DO": ("mixed", dns_load.DNSSEC),
    "flood with DO": ("flood", dns_load.DNSSEC),
}
_SIGN_OPTIONS = {"nsec": (), "nsec3": ("-3", "-", "-H", "0")}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--names", type=int, default=10_000, help="addresses in the zone (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=3.0, help="length of one run (default %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each kind (default %(default)s)")
    parser.add_argument(
        "--rate", type=int, default=3_000, help="questions a second for the latency (default %(default)s)"
    )
    parser.add_argument(
        "--workers", type=int, default=1, help="answering processes or threads (default %(default)s)"
    )
    parser.add_argument("--over", choices=dns_load.MODES, default="udp", help="default: %(default)s")
    parser.add_argument("--servers", default="|".join(dns_servers.installed()), help="default: %(default)s")
    parser.add_argument("--signed", choices=_SIGN_OPTIONS, help="sign the zone, and ask with and without DO")
    parser.add_argument(
        "--memory-only", action="store_true", help="start the servers one by one, and weigh them"
    )


def run(arguments: argparse.Namespace) -> int:
    cores = sorted(os.sched_getaffinity(0))
    generator = cores[-1]
    serving = set(cores[:-1] or cores)
    if arguments.memory_only:
        weigh(arguments, set(cores))
        return 0
    results: dict[str, dict[str, list[float]]] = {}
    kinds = SIGNED_KINDS if arguments.signed else KINDS
    if arguments.over != "udp" and not dns_load.has_dnsperf():
        raise SystemExit("TCP and TLS are measured with dnsperf: install it")
    unfit = set()
    if arguments.signed:
        unfit = {"gdnsd"}
    elif arguments.over == "tls":
        unfit = {"gdnsd", "knot"}
    names = [name for name in arguments.servers.split("|") if name not in unfit]
    over = arguments.over
    with tempfile.TemporaryDirectory(prefix="bench-dns-") as home:
        folder = Path(home)
        zone = write_zone(folder, arguments)
        for kind in {kind for kind, _ in kinds.values()}:
            dns_load.write_queries(folder / kind, arguments.names, kind)
        os.sched_setaffinity(0, {generator})
        servers: list[dns_servers.Server] = []
        try:
            servers.extend(
                dns_servers.start(name, zone, folder / name, arguments.workers, serving) for name in names
            )
            warm_ups = [(kind, opt) for kind, opt in kinds.values() if kind in ("mixed", "spelled")]
            for server in counted(servers, "warm-up"):  # caches are filled before anything counts
                for kind, opt in warm_ups:
                    port = server.port_for(over)
                    dns_load.saturate(port, folder / kind, 1.0, opt=opt, core=generator, over=over)
            for number in counted(range(arguments.rounds), "round"):
                turned = servers[number % len(servers) :] + servers[: number % len(servers)]
                for server in counted(turned, "server"):
                    measure(server, folder, arguments, generator, results.setdefault(server.name, {}))
            for server in servers:
                results[server.name]["memory, MiB"] = [server.memory_mib()]
        finally:
            for server in servers:
                server.stop()
    show(results)
    return 0


def write_zone(folder: Path, arguments: argparse.Namespace) -> Path:
    """Write the zone file; return its path."""
    zone = folder / "zone"
    dns_load.write_zone(zone, arguments.names)
    if arguments.signed:
        return signed(zone, dns_servers.ORIGIN.rstrip("."), folder / "keys", *_SIGN_OPTIONS[arguments.signed])
    return zone


def weigh(arguments: argparse.Namespace, cores: set[int]) -> None:
    """Print the memory that each server needs for the zone."""
    results: dict[str, dict[str, list[float]]] = {}
    with tempfile.TemporaryDirectory(prefix="bench-dns-") as home:
        zone = write_zone(Path(home), arguments)
        for name in counted(arguments.servers.split("|"), "server"):
            server = dns_servers.start(name, zone, Path(home) / name, arguments.workers, cores)
            results[name] = {f"{arguments.names:,} addresses: memory, MiB": [server.memory_mib()]}
            server.stop()
    show(results)


def measure(
    server: dns_servers.Server,
    folder: Path,
    arguments: argparse.Namespace,
    core: int,
    rows: dict[str, list[float]],
) -> None:
    """Add one round's figures of a server."""
    over = arguments.over
    port = server.port_for(arguments.over)
    for name, (kind, opt) in counted((SIGNED_KINDS if arguments.signed else KINDS).items(), "load"):
        before = server.cpu_s()
        load = dns_load.saturate(port, folder / kind, arguments.seconds, opt=opt, core=core, over=over)
        used = server.cpu_s() - before
        rows.setdefault(f"{name}, answers/s", []).append(load.rate)
        rows.setdefault(f"{name}, processor us/answer", []).append(used / (load.rate * arguments.seconds) * 1e6)
    if over != "udp":
        return
    steady = dns_load.at_rate(server.port, folder / "mixed", arguments.seconds, arguments.rate)
    rows.setdefault(f"p50 us at {arguments.rate}/s", []).append(steady.p50_us)
    rows.setdefault(f"p99 us at {arguments.rate}/s", []).append(steady.p99_us)


def show(results: dict[str, dict[str, list[float]]]) -> None:
    """Print the medians, with their ratio to ours in brackets."""
    names = list(results)
    print("| " + " | ".join(["", *names]) + " |")
    print("|---" * (len(names) + 1) + "|")
    for row in next(iter(results.values())):
        cells = []
        ours = statistics.median(results[names[0]][row])
        for name in names:
            value = statistics.median(results[name][row])
            cells.append(f"{value:,.1f} ({value / ours:.2f})" if ours and name != names[0] else f"{value:,.1f}")
        print("| " + " | ".join([row, *cells]) + " |")
