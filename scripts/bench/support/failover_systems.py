"""The systems that ``scripts.bench.failover`` compares: three nodes of ours, gdnsd and PowerDNS with Lua records.

Each sends an endpoint the same number of probes: one in two seconds, the most that gdnsd allows. One failure is enough.
Further clusters of ours show the default settings.
"""

import contextlib
import os
import secrets
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import requests

from node.certificates.issuing import KeyPair, create_ca, issue_server_certificate
from node.util.addresses import join

ROOT = Path(__file__).resolve().parents[3]
NAME = "www.failover.test"
SECRET = secrets.token_hex(32)

ENDPOINT = """
import asyncio, sys
ANSWER = b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\nConnection: close\\r\\n\\r\\nok"
async def answer(reader, writer):
    try:
        await reader.readuntil(b"\\r\\n\\r\\n")
        writer.write(ANSWER)
    except (OSError, asyncio.IncompleteReadError):
        pass
    writer.close()
async def main():
    server = await asyncio.start_server(answer, sys.argv[1], int(sys.argv[2]), backlog=1024)
    await server.serve_forever()
asyncio.run(main())
"""

NGINX = """
daemon off;
master_process off;
pid {folder}/pid;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    client_body_temp_path {folder}; proxy_temp_path {folder}; fastcgi_temp_path {folder};
    uwsgi_temp_path {folder}; scgi_temp_path {folder};
    gzip on;
    {settings}
    ssl_certificate {folder}/server.pem;
    ssl_certificate_key {folder}/server.pem;
{servers}
}}
"""
NGINX_SERVER = """
    server {{ listen {http}; return 301 https://$host:{tls_port}$request_uri; }}
    server {{ listen {tls} ssl; location / {{ proxy_pass http://{app}; }} }}
"""
NGINX_PLAIN_SERVER = """
    server {{ listen {plain}; location / {{ proxy_pass http://{app}; }} }}
"""

OURS = """
[cluster]
name   = "failover"
secret = "file:{folder}/secret"
{nodes}
[raft]
data_dir = "{folder}/data/{{node}}"
[dns]
listen     = ["{{address}}:{dns}"]
rate_limit = {{ exempt = ["127.0.0.0/8"] }}
[[zones]]
name        = "failover.test"
nameservers = ["ns1.failover.test"]
{health}
"""
SERVICE = """
[[services]]
fqdn        = "{name}"
zone        = "failover.test"
ttl         = 1
healthcheck = "{scheme}://{{}}:{port}/"
endpoints   = [{endpoints}]
"""
QUICK_CHECKS = """[health]
interval = "1s"
timeout  = "900ms"
recheck  = "500ms"
rise     = 1
fall     = {fall}
"""
COMPARED_CHECKS = """[health]
interval = "2s"
timeout  = "1s"
rise     = 1
fall     = 1
"""
NODE = """
[[nodes]]
name = "ns{number}"
raft = "127.0.0.{number}:{raft}"
api  = "http://127.0.0.{number}:{api}"
"""

GDNSD = """options => {{ listen => 127.0.0.1:{dns}, run_dir => {folder}/run, state_dir => {folder}/state }}
service_types => {{ web => {{ plugin => http_status, port => {port}, url_path => /, interval => 2, timeout => 1,
    up_thresh => 1, ok_thresh => 1, down_thresh => 1 }} }}
plugins => {{ multifo => {{ www => {{ service_types => web, {endpoints} }} }} }}
"""
GDNSD_ZONE = """@ SOA ns1 host (1 3600 600 86400 5)
@ NS ns1
ns1 A 192.0.2.53
www 1 DYNA multifo!www
"""

PDNS = """launch=bind
security-poll-suffix=
bind-config={folder}/named.conf
local-address=127.0.0.1
local-port={dns}
socket-dir={folder}
enable-lua-records=yes
lua-health-checks-interval=2
cache-ttl=0
query-cache-ttl=0
negquery-cache-ttl=0
guardian=no
daemon=no
"""
PDNS_ZONE = """$ORIGIN failover.test.
$TTL 1
@ SOA ns1 host 1 3600 600 86400 5
@ NS ns1
ns1 A 192.0.2.53
www LUA A "ifurlup('http://www.failover.test:{port}/', {{ {{ {endpoints} }} }}, {{ timeout=1, selector='all' }})"
"""

BIND = """options {{
    directory "{folder}"; listen-on port {dns} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
    recursion no; dnssec-validation no; notify no; pid-file none; session-keyfile none;
}};
controls {{ }};
zone "failover.test" {{ type primary; file "zone"; allow-update {{ any; }}; allow-transfer {{ any; }}; }};
"""
BIND_ZONE = """$TTL 5
@ SOA ns1 host 1 3600 600 86400 5
@ NS ns1
ns1 A 192.0.2.53
"""

UNBOUND = """server:
    interface: 127.0.0.1@{dns}
    directory: "{folder}"
    pidfile: ""
    chroot: ""
    username: ""
    use-syslog: no
    do-not-query-localhost: no
    module-config: "iterator"
    local-zone: "test." nodefault
stub-zone:
    name: "failover.test"
"""


class Endpoint:
    """A web server in a process of its own, which can be killed or hung."""

    def __init__(self, address: str, port: int) -> None:
        self.address = address
        self._words = [sys.executable, "-c", ENDPOINT, address, str(port)]
        self._where = address, port
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the web server, and wait until it answers."""
        self.process = subprocess.Popen(self._words, stderr=subprocess.DEVNULL)
        wait_until(self._is_there, f"the endpoint {self.address}")

    def stop(self) -> None:
        """Stop the web server, even if it hangs."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(10)
            self.process = None

    def _is_there(self) -> bool:
        with socket.socket() as probe:
            probe.settimeout(1)
            return probe.connect_ex(self._where) == 0


@dataclass
class System:
    """A system under test: its DNS servers, and the processes behind them."""

    title: str
    servers: list[tuple[str, int]]
    words: list[list[str]]
    folder: Path
    api: str = ""
    """URL of the API of our first node."""
    tree: Path = ROOT
    """The source tree that our nodes run from."""
    names: Sequence[str] = (NAME,)
    """The names with health checks."""
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def start(self) -> None:
        """Start the system's processes."""
        for number, words in enumerate(self.words):
            log = (self.folder / f"log{number}").open("wb")
            environment = {**os.environ, "PYTHONPATH": str(self.tree)}
            process = subprocess.Popen(words, stdout=log, stderr=log, cwd=self.folder, env=environment)
            self.processes.append(process)

    def stop(self) -> None:
        """Stop the system's processes."""
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(10)
        self.processes.clear()


def ours(
    folder: Path,
    addresses: list[str],
    port: int,
    fall: int = 1,
    size: int = 3,
    *,
    tables: str = "",
    health: str = QUICK_CHECKS,
    scheme: str = "http",
    services: int = 1,
) -> System:
    """Return a cluster of our nodes, in which a majority decides. ``tables`` is more text for its configuration.

    ``health`` is its table ``[health]``; an empty text gives the defaults. All ``services`` have the same endpoints.
    """
    health = health.format(fall=fall)
    numbers = range(1, size + 1)
    raft, api, dns = (free_port() for _ in range(3))
    folder.mkdir(parents=True)
    secret = folder / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    nodes = "".join(NODE.format(number=number, raft=raft, api=api) for number in numbers)
    endpoints = ", ".join(f'"{address}"' for address in addresses)
    config = folder / "cluster.toml"
    names = [NAME, *(f"site{number}.failover.test" for number in range(1, services))]
    checked = "".join(
        SERVICE.format(name=name, scheme=scheme, port=port, endpoints=endpoints) for name in names
    )
    config.write_text(OURS.format(folder=folder, nodes=nodes, dns=dns, health=health) + checked + tables)
    run = [sys.executable, "-m", "node", "run", "-c", str(config), "--node"]
    words = [[*run, f"ns{number}"] for number in numbers]
    servers = [(f"127.0.0.{number}", dns) for number in numbers]
    return System("ours", servers, words, folder, f"http://127.0.0.1:{api}", names=names)


def is_serving(cluster: System) -> bool:
    """Return whether all of our nodes have the zone."""
    urls = [cluster.api.replace("127.0.0.1", address) for address, _ in cluster.servers]
    with contextlib.suppress(requests.RequestException):
        return all(requests.get(f"{url}/v1/zones/failover.test", timeout=10).ok for url in urls)
    return False


def gdnsd(folder: Path, addresses: list[str], port: int) -> System:
    """Return one gdnsd; it probes every two seconds at most."""
    dns = free_port()
    for part in ("run", "state", "zones"):
        (folder / part).mkdir(parents=True)
    endpoints = ", ".join(f"e{number} => {address}" for number, address in enumerate(addresses))
    (folder / "config").write_text(GDNSD.format(folder=folder, dns=dns, port=port, endpoints=endpoints))
    (folder / "zones" / "failover.test").write_text(GDNSD_ZONE)
    return System("gdnsd", [("127.0.0.1", dns)], [[find_program("gdnsd"), "-c", str(folder), "start"]], folder)


def pdns(folder: Path, addresses: list[str], port: int) -> System:
    """Return one PowerDNS that probes every two seconds. Its caches are off, as they would hide changes."""
    dns = free_port()
    folder.mkdir(parents=True)
    endpoints = ", ".join(f"'{address}'" for address in addresses)
    (folder / "pdns.conf").write_text(PDNS.format(folder=folder, dns=dns))
    (folder / "named.conf").write_text(f'zone "failover.test" {{ type master; file "{folder}/zone"; }};\n')
    (folder / "zone").write_text(PDNS_ZONE.format(port=port, endpoints=endpoints))
    words = [[find_program("pdns_server"), f"--config-dir={folder}"]]
    return System("PowerDNS Lua", [("127.0.0.1", dns)], words, folder)


def unbound(folder: Path, servers: list[tuple[str, int]]) -> System:
    """Return an Unbound with default settings of its cache, which asks these servers for the zone."""
    dns = free_port()
    folder.mkdir(parents=True)
    stubs = "".join(f"    stub-addr: {address}@{port}\n" for address, port in servers)
    (folder / "unbound.conf").write_text(UNBOUND.format(folder=folder, dns=dns) + stubs)
    words = [[find_program("unbound"), "-d", "-c", str(folder / "unbound.conf")]]
    return System("Unbound", [("127.0.0.1", dns)], words, folder)


def trust_new_authority(folder: Path) -> KeyPair:
    """Return a certificate authority that nodes and curl trust as they would a public one."""
    authority = create_ca("visitors")
    path = folder / "ca.pem"
    path.write_bytes(authority.certificate)
    os.environ["SSL_CERT_FILE"] = os.environ["CURL_CA_BUNDLE"] = str(path)
    return authority


def bind(folder: Path) -> System:
    """Return a BIND that accepts all updates and transfers of the zone."""
    dns = free_port()
    folder.mkdir(parents=True)
    (folder / "named.conf").write_text(BIND.format(folder=folder, dns=dns))
    (folder / "zone").write_text(BIND_ZONE)
    return System(
        "BIND", [("127.0.0.1", dns)], [[find_program("named"), "-g", "-c", str(folder / "named.conf")]], folder
    )


def nginx(
    folder: Path,
    addresses: list[str],
    app_port: int,
    http_port: int,
    tls_port: int,
    authority: KeyPair,
    settings: str = "",
    plain_port: int | None = None,
) -> System:
    """Return an nginx that redirects to HTTPS, and there passes requests to ``app_port`` of the same address.

    Its certificate is for all names in the zone, and comes from ``authority``. ``settings`` are for its ``http`` block.
    At ``plain_port``, it passes requests on without a redirect.
    """
    folder.mkdir(parents=True)
    server = issue_server_certificate(authority, "nginx", ["*.failover.test"])
    (folder / "server.pem").write_bytes(server.certificate + server.key)
    servers = "".join(
        NGINX_SERVER.format(
            http=join(host, http_port), tls=join(host, tls_port), tls_port=tls_port, app=join(host, app_port)
        )
        for host in addresses
    )
    if plain_port is not None:
        servers += "".join(
            NGINX_PLAIN_SERVER.format(plain=join(host, plain_port), app=join(host, app_port))
            for host in addresses
        )
    (folder / "nginx.conf").write_text(NGINX.format(folder=folder, servers=servers, settings=settings))
    return System(
        "nginx", [], [[find_program("nginx"), "-e", "stderr", "-c", str(folder / "nginx.conf")]], folder
    )


def free_port() -> int:
    """Return a port that is free on loopback."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def wait_until(is_so: Callable[[], bool], what: str, timeout_s: float = 60.0) -> None:
    """Wait until the condition holds. Raises ``TimeoutError``."""
    end_s = time.monotonic() + timeout_s
    while not is_so():
        if time.monotonic() > end_s:
            raise TimeoutError(f"after {timeout_s:g} s still not there: {what}")
        time.sleep(0.02)


def find_program(program: str) -> str:
    """Return the path of a program; an empty text if it is not installed."""
    return shutil.which(program, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin") or ""
