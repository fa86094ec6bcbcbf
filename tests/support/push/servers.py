"""Name servers on loopback that accept signed updates of example.org."""

import contextlib
import os
import shutil
import signal
import sqlite3
import subprocess
import time
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import pytest

from tests.support.ports import free_port

KEY_NAME = "push"
SECRET = "4DgtOFuxTrbrSIuWSYKyoQ0ckSIV1AlEcw5m4u1rm9k="
WRONG_SECRET = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
PROGRAM_PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
POWERDNS_SCHEMA = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
ZONE_TEXT = """$ORIGIN example.org.
$TTL 60
@ SOA ns.elsewhere.test. host.elsewhere.test. 1 3600 600 86400 5
@ NS ns.elsewhere.test.
*.wild A 192.0.2.200
*.alias CNAME elsewhere.test.
"""


class NameServer:
    """A name server in a directory of its own."""

    program = ""
    types: tuple[str, ...] = ()
    """The types that the key may change; all when empty."""
    transfers = True

    def __init__(self, folder: Path, zone_text: str = ZONE_TEXT, host: str = "127.0.0.1") -> None:
        self.folder = folder
        self.host = host
        self.port = free_port()
        self.zone_text = zone_text
        self._process: subprocess.Popen[bytes] | None = None
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o755)
        self.write()

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def write(self) -> None:
        """Write configuration and zone file."""
        raise NotImplementedError

    def arguments(self) -> list[str]:
        raise NotImplementedError

    def start(self) -> None:
        """Start it and wait until it answers."""
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(self.arguments(), stdout=log, stderr=log, cwd=self.folder)
        deadline = time.monotonic() + 30
        while not self._answers():
            if time.monotonic() > deadline or self._process.poll() is not None:
                raise AssertionError((self.folder / "log").read_text(errors="replace")[-2000:])

    def stop(self) -> None:
        if self._process is None:
            return
        self._process.send_signal(signal.SIGTERM)
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait(10)
        self._process = None

    def reset(self) -> None:
        """Restore the zone file and lose everything else."""
        shutil.rmtree(self.folder)
        self.folder.mkdir(mode=0o755)
        self.write()

    def ask(self, name: str, type_: str = "A", timeout_s: float = 30.0) -> list[str]:
        """Return the records of the response, sorted. Raise ``DNSException`` for SERVFAIL and other errors."""
        query = dns.message.make_query(name, type_)
        response = dns.query.udp(query, self.host, port=self.port, timeout=timeout_s)
        if response.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            raise dns.exception.DNSException(dns.rcode.to_text(response.rcode()))
        return sorted(rdata.to_text() for rrset in response.answer for rdata in rrset)

    def ttl(self, name: str, type_: str = "A") -> int:
        query = dns.message.make_query(name, type_)
        return dns.query.udp(query, self.host, port=self.port, timeout=30).answer[0].ttl

    def _answers(self) -> bool:
        try:
            return bool(self.ask("example.org.", "SOA", timeout_s=0.05))
        except dns.exception.DNSException, OSError:
            return False


class Knot(NameServer):
    program = "knotd"

    def write(self) -> None:
        """Write configuration and zone file."""
        (self.folder / "zones").mkdir(exist_ok=True)
        (self.folder / "zones" / "example.org.zone").write_text(self.zone_text)
        (self.folder / "knot.conf").write_text(
            f"""server:
    rundir: "{self.folder}"
    listen: {self.host}@{self.port}
database:
    storage: "{self.folder}"
key:
  - id: {KEY_NAME}
    algorithm: hmac-sha256
    secret: {SECRET}
acl:
  - id: update
    key: {KEY_NAME}
    action: update
{f"    update-type: [{', '.join(self.types)}]" if self.types else ""}
  - id: transfer
    key: {KEY_NAME}
    action: transfer
{"" if self.transfers else "    deny: on"}
zone:
  - domain: example.org
    storage: "{self.folder}/zones"
    acl: [update, transfer]
log:
  - target: stderr
    any: info
"""
        )

    def arguments(self) -> list[str]:
        return [program_path("knotd"), "-c", str(self.folder / "knot.conf")]


class KnotSecondary(Knot):
    """Knot DNS as a secondary. ``start`` returns when it has transferred the zone."""

    def __init__(self, folder: Path, primary: NameServer) -> None:
        self._primary = primary
        super().__init__(folder)

    def write(self) -> None:
        """Write the configuration."""
        (self.folder / "knot.conf").write_text(
            f"""server:
    rundir: "{self.folder}"
    listen: {self.host}@{self.port}
database:
    storage: "{self.folder}"
remote:
  - id: primary
    address: {self._primary.host}@{self._primary.port}
acl:
  - id: notify
    address: 127.0.0.0/8
    action: notify
zone:
  - domain: example.org
    storage: "{self.folder}"
    master: primary
    acl: notify
log:
  - target: stderr
    any: info
"""
        )


class Named(NameServer):
    """BIND."""

    program = "named"

    def write(self) -> None:
        """Write configuration and zone file."""
        (self.folder / "zone").write_text(self.zone_text)
        policy = f"update-policy {{ grant {KEY_NAME} subdomain example.org {' '.join(self.types)}; }}"
        (self.folder / "named.conf").write_text(
            f"""options {{
    directory "{self.folder}";
    pid-file none;
    session-keyfile none;
    listen-on port {self.port} {{ {self.host}; }};
    listen-on-v6 {{ none; }};
    recursion no;
    notify no;
    dnssec-validation no;
}};
controls {{ }};
key {KEY_NAME} {{ algorithm hmac-sha256; secret "{SECRET}"; }};
zone "example.org" {{
    type primary;
    file "{self.folder}/zone";
    {policy if self.types else f"allow-update {{ key {KEY_NAME}; }}"};
    allow-transfer {{ {f"key {KEY_NAME}" if self.transfers else "none"}; }};
}};
"""
        )

    def arguments(self) -> list[str]:
        return [program_path("named"), "-g", "-c", str(self.folder / "named.conf")]


def program_path(program: str) -> str:
    """Return the program's path; skip the test if it is not installed."""
    path = shutil.which(program, path=PROGRAM_PATH)
    if path is None:
        pytest.skip(f"{program} is not installed")
    return path


class PowerDns(NameServer):
    """PowerDNS with SQLite and its HTTP API."""

    program = "pdns_server"
    api_key = "only-for-tests"

    def __init__(self, folder: Path, zone_text: str = ZONE_TEXT, host: str = "127.0.0.1") -> None:
        program_path(self.program)
        if not POWERDNS_SCHEMA.exists():
            pytest.skip("PowerDNS' backend for SQLite is not installed")
        self.api_port = free_port()
        super().__init__(folder, zone_text, host)

    def write(self) -> None:
        """Write configuration and zone file."""
        self.folder.joinpath("pdns.conf").write_text(
            f"""launch=gsqlite3
security-poll-suffix=
gsqlite3-database={self.folder}/db
gsqlite3-dnssec=yes
local-address={self.host}
local-port={self.port}
dnsupdate=yes
{"" if self.transfers else "disable-axfr=yes"}
allow-dnsupdate-from=127.0.0.0/8,10.0.0.0/8
api=yes
api-key={self.api_key}
webserver=yes
webserver-address=127.0.0.1
webserver-port={self.api_port}
socket-dir={self.folder}
daemon=no
guardian=no
disable-syslog=yes
security-poll-suffix=
"""
        )
        with contextlib.closing(sqlite3.connect(self.folder / "db")) as database:
            database.executescript(POWERDNS_SCHEMA.read_text())
        self.folder.joinpath("zone").write_text(self.zone_text)
        self.tool("load-zone", "example.org", str(self.folder / "zone"))
        self.tool("import-tsig-key", KEY_NAME, "hmac-sha256", SECRET)
        self.tool("set-meta", "example.org", "TSIG-ALLOW-DNSUPDATE", KEY_NAME)

    def arguments(self) -> list[str]:
        return [program_path("pdns_server"), f"--config-dir={self.folder}"]

    def tool(self, *arguments: str) -> None:
        subprocess.run(
            [program_path("pdnsutil"), f"--config-dir={self.folder}", *arguments],
            check=True,
            capture_output=True,
        )
