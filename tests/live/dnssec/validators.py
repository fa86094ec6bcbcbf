"""Programs that validate signed zones: resolvers, and checkers of whole zones."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.zone
from dns.rdatatype import RRSIG, SOA

from tests.support.nodes import ask
from tests.support.servers import Daemon
from tests.support.wait import wait_until

PROGRAMS = ("delv", "unbound", "dnssec-verify", "ldns-verify-zone", "kzonecheck", "zonemaster-cli", "dnsviz")
TIMEOUT_S = 20


def missing() -> list[str]:
    """Return the programs that are not installed."""
    return [each for each in PROGRAMS if shutil.which(each) is None]


class Unbound(Daemon):
    """A validating resolver. Without ``around`` it keeps nothing, so that it validates each response."""

    program = "unbound"

    def __init__(
        self,
        folder: Path,
        address: str,
        port: int,
        zone: str,
        ds: str,
        servers: list[str],
        more_zones: Sequence[str] = (),
        around: Sequence[str] = (),
    ) -> None:
        """``ds`` is the zone's trust anchor; ``servers`` are ``address@port``; ``around`` are words that run it."""
        self._ds = ds
        self._zones = (zone, *more_zones)
        self._around = around
        self._servers = servers
        super().__init__(folder, address, port, zone)

    def write(self) -> None:
        servers = "".join(f"  stub-addr: {each}\n" for each in self._servers)
        stubs = "".join(f"stub-zone:\n  name: {each}\n{servers}" for each in self._zones)
        cache = (
            "" if self._around else "  cache-max-ttl: 0\n  cache-max-negative-ttl: 0\n  aggressive-nsec: no\n"
        )
        (self.folder / "unbound.conf").write_text(
            f"""server:
  interface: {self.address}
  port: {self.port}
  access-control: 0.0.0.0/0 allow
  chroot: ""
  username: ""
  directory: "{self.folder}"
  pidfile: ""
  use-syslog: no
  do-daemonize: no
  do-not-query-localhost: no
  num-threads: 1
  module-config: "validator iterator"
  trust-anchor: "{self.zone}. DS {self._ds}"
{cache}  infra-host-ttl: 1
  qname-minimisation: no
  val-log-level: 2
{stubs}"""
        )

    def command(self) -> list[str]:
        return [*self._around, "unbound", "-d", "-c", str(self.folder / "unbound.conf")]

    def start(self) -> None:
        super().start()
        wait_until(lambda: ask(self.address, self.port, self.zone, "SOA"), "unbound answers")

    def ask(self, name: str, type_: str) -> str:
        """Return ``secure``, ``insecure`` or the rcode of a failure."""
        query = dns.message.make_query(name, type_, use_edns=0, want_dnssec=True)
        response = dns.query.udp(query, self.address, port=self.port, timeout=TIMEOUT_S)
        if response.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            return dns.rcode.to_text(response.rcode())
        return "secure" if response.flags & dns.flags.AD else "insecure"


class Root(Daemon):
    """A private root zone that delegates one zone, for ``zonemaster-cli``."""

    program = "named"

    def __init__(self, folder: Path, address: str, zone: str, ds: str, servers: Mapping[str, str]) -> None:
        """``servers`` are the addresses of the zone's name servers by name."""
        self._ds = ds
        self._servers = servers
        super().__init__(folder, address, 53, zone)

    def write(self) -> None:
        glue = "".join(f"{self.zone}. NS {name}.\n{name}. A {host}\n" for name, host in self._servers.items())
        root = f". 300 NS a.root.\na.root. 300 A {self.address}\n"
        (self.folder / "hints").write_text(root)
        soa = "$TTL 300\n. SOA a.root. a.root. 1 3600 600 604800 60\n"
        (self.folder / "zone").write_text(f"{soa}{root}{self.zone}. DS {self._ds}\n{glue}")
        (self.folder / "named.conf").write_text(
            f"""options {{ directory "{self.folder}"; pid-file none; session-keyfile none; recursion no;
    listen-on {{ {self.address}; }}; listen-on-v6 {{ none; }}; dnssec-validation no; }};
controls {{ }};
zone "." {{ type primary; file "zone"; }};
"""
        )

    def command(self) -> list[str]:
        return ["/usr/sbin/named", "-g", "-n", "1", "-c", str(self.folder / "named.conf")]

    def zonemaster(self) -> list[str]:
        """Return the warnings and errors of Zonemaster."""
        wait_until(lambda: ask(self.address, self.port, ".", "SOA"), "the root zone answers")
        words = ["zonemaster-cli", "--no-ipv6", "--no-progress", "--show-testcase", "--level", "WARNING"]
        hints = str(self.folder / "hints")
        done = subprocess.run(
            [*words, "--hints", hints, self.zone], check=True, capture_output=True, text=True, timeout=120
        )
        return [line for line in done.stdout.splitlines() if re.match(r" *[0-9.]+ ", line)]


def delv(address: str, port: int, anchor: Path, zone: str, name: str, type_: str) -> str:
    """Return what BIND's validator says of a response."""
    words = ["delv", f"@{address}", "-p", str(port), "-a", str(anchor), f"+root={zone}", name, type_]
    done = subprocess.run(words, check=False, capture_output=True, text=True, timeout=TIMEOUT_S)
    return done.stdout + done.stderr


def dnsviz(servers: Mapping[str, str], zone: str, names: Iterable[str]) -> list[str]:
    """Return the errors and warnings of DNSViz about a zone and names in it.

    ``servers`` maps the name of each server to query to its ``address:port``. DNSViz checks signatures and
    denial of existence, but not the DS.
    """
    listed = ",".join(f"{name}={place}" for name, place in servers.items())
    output = ""
    for words in (
        ("probe", "-A", "-4", "-a", zone, "-x", f"{zone}+:{listed}", zone, *names),
        ("grok",),
    ):
        output = subprocess.run(
            ["dnsviz", *words], input=output, check=True, capture_output=True, text=True, timeout=60
        ).stdout
    assert set(re.findall(r'"status": *"(\w+)"', output)) - {"NOERROR", "NXDOMAIN"} == {"VALID"}
    found: list[str] = []

    def collect(item: dict[str, Any]) -> dict[str, Any]:
        found.extend(each["description"] for kind in ("errors", "warnings") for each in item.get(kind, ()))
        return item

    json.loads(output, object_hook=collect)
    return found


def write_anchor(path: Path, zone: str, ds: str) -> None:
    """Write a trust anchor for ``delv``."""
    tag, algorithm, digest_type, digest = ds.split(maxsplit=3)
    digest = digest.replace(" ", "")
    path.write_text(f'trust-anchors {{ {zone}. static-ds {tag} {algorithm} {digest_type} "{digest}"; }};\n')


def write_zone(path: Path, zone: dns.zone.Zone) -> None:
    """Write a zone file: the SOA first, and signatures last, as ``ldns-verify-zone`` needs."""
    texts = [
        (
            rdataset.rdtype != SOA,
            rdataset.rdtype == RRSIG,
            rdataset.to_text(name, zone.origin, relativize=False),
        )
        for name, rdataset in zone.iterate_rdatasets()
    ]
    path.write_text(f"$ORIGIN {zone.origin}\n" + "".join(f"{text}\n" for _, _, text in sorted(texts)))


def zone_problems(file: Path, zone: str) -> list[str]:
    """Return what the checkers of whole zones reject."""
    commands = (
        ["dnssec-verify", "-z", "-q", "-o", zone, str(file)],
        ["ldns-verify-zone", str(file)],
        ["kzonecheck", "-o", zone, "-d", "on", str(file)],
    )
    problems = []
    for words in commands:
        done = subprocess.run(words, check=False, capture_output=True, text=True, timeout=120)
        if done.returncode != 0:
            problems.append(f"{words[0]}: {done.stdout}{done.stderr}")
    return problems
