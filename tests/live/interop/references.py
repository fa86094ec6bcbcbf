"""BIND, Knot DNS and NSD on 127.0.0.1."""

import contextlib
import shutil
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Self

import dns.exception
import dns.message
import dns.query

from tests.support.ports import free_port

READY_S = 60.0
PROGRAMS = {"named": "/usr/sbin/named", "knotd": "/usr/sbin/knotd", "nsd": "/usr/sbin/nsd"}


def missing_programs(*names: str) -> list[str]:
    return [name for name in names if not shutil.which(PROGRAMS.get(name, name))]


class ReferenceServer:
    """A server with zone files by origin. With ``primary_port``, it transfers the zones, and nobody waits for them."""

    def __init__(self, program: str, folder: Path, zones: Mapping[str, Path], primary_port: int = 0) -> None:
        self.primary_port = primary_port
        self.program = program
        self.folder = folder
        self.zones = zones
        self.port = free_port()
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.folder.mkdir(parents=True, exist_ok=True)
        words = {"named": self._named, "knotd": self._knotd, "nsd": self._nsd}[self.program]()
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(words, stdout=log, stderr=log, cwd=self.folder)
        if not self.primary_port:
            self._wait()
        return self

    def __exit__(self, *_: object) -> None:
        assert self.process is not None
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(10)

    def _wait(self) -> None:
        """Wait until every zone is answered."""
        assert self.process is not None
        deadline = time.monotonic() + READY_S
        for origin in self.zones:
            asked = dns.message.make_query(origin, "SOA")
            while True:
                try:
                    if dns.query.udp(asked, "127.0.0.1", timeout=0.2, port=self.port).answer:
                        break
                except OSError, dns.exception.DNSException:
                    pass
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self.process.wait(0.05)
                if self.process.returncode is not None or time.monotonic() > deadline:
                    self.process.kill()
                    log = (self.folder / "log").read_text(errors="replace")[-3000:]
                    raise AssertionError(f"{self.program} does not serve {origin}:\n{log}")

    def _named(self) -> list[str]:
        role = (
            f"secondary; primaries {{ 127.0.0.1 port {self.primary_port}; }}"
            if self.primary_port
            else "primary"
        )
        zones = "".join(
            f'zone "{origin}" {{ type {role}; file "{path}"; check-names ignore; }};\n'
            for origin, path in self.zones.items()
        )
        (self.folder / "named.conf").write_text(
            f"""options {{
    directory "{self.folder}"; pid-file none; session-keyfile none; managed-keys-directory "{self.folder}";
    listen-on port {self.port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
    recursion no; notify no; empty-zones-enable no; dnssec-validation no; allow-transfer {{ none; }};
    max-udp-size 1232; edns-udp-size 1232; minimal-responses no-auth; minimal-any yes;
    check-integrity no; check-wildcard no; check-mx ignore; check-mx-cname ignore; check-srv-cname ignore;
    version "quorumdns"; server-id "ns1"; hostname "ns1";
    serial-query-rate 1000; transfers-per-ns 10;
}};
controls {{ }};
{zones}"""
        )
        return [PROGRAMS["named"], "-g", "-n", "1", "-c", str(self.folder / "named.conf")]

    def _knotd(self) -> list[str]:
        role = "    master: primary\n" if self.primary_port else ""
        zones = "".join(
            f'  - domain: "{origin}"\n    file: "{path}"\n{role}' for origin, path in self.zones.items()
        )
        (self.folder / "knot.conf").write_text(
            f"""server:
    rundir: "{self.folder}"
    listen: 127.0.0.1@{self.port}
    udp-max-payload: 1232
    udp-workers: 1
    tcp-workers: 1
    background-workers: 1
    version: "quorumdns"
    identity: "ns1"
    nsid: "ns1"
database:
    storage: "{self.folder}"
remote:
  - id: primary
    address: 127.0.0.1@{self.primary_port or 53}
template:
  - id: default
    storage: "{self.folder}"
    semantic-checks: off
    zonefile-sync: -1
    journal-content: none
log:
  - target: stderr
    any: warning
zone:
{zones}"""
        )
        return [PROGRAMS["knotd"], "-c", str(self.folder / "knot.conf")]

    def _nsd(self) -> list[str]:
        role = f"    request-xfr: AXFR 127.0.0.1@{self.primary_port} NOKEY\n" if self.primary_port else ""
        zones = "".join(
            f'zone:\n    name: "{origin}"\n    zonefile: "{path}"\n{role}'
            for origin, path in self.zones.items()
        )
        (self.folder / "nsd.conf").write_text(
            f"""server:
    ip-address: 127.0.0.1
    port: {self.port}
    server-count: 1
    username: ""
    chroot: ""
    database: ""
    pidfile: ""
    zonesdir: "{self.folder}"
    zonelistfile: "{self.folder}/zone.list"
    xfrdfile: "{self.folder}/xfrd.state"
    xfrdir: "{self.folder}"
    ipv4-edns-size: 1232
    identity: "ns1"
    nsid: "ascii_ns1"
    version: "quorumdns"
    rrl-ratelimit: 0
    rrl-whitelist-ratelimit: 0
    minimal-responses: no
    refuse-any: no
    xfrd-reload-timeout: 0
    verbosity: 2
remote-control:
    control-enable: no
{zones}"""
        )
        return [PROGRAMS["nsd"], "-d", "-c", str(self.folder / "nsd.conf")]
