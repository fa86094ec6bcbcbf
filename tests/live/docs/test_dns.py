"""Run the examples of docs/reference/dns.md: one node serves secondaries, parent zones and resolvers."""

import contextlib
import os
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import pytest

from tests.support.documents import ROOT, titled
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.servers import TSIG_SECRET
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "dns.md"
NET = f"127.{random.randint(64, 250)}.{random.randint(1, 250)}"
PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"
CONFIG = f"""
[dns]
listen         = ["{NET}.1:53", "{NET}.2:53"]
allow_transfer = ["key:ns-xfr"]

[[zones]]
name        = "example.com"
nameservers = ["ns.example.net"]
records     = "www A 192.0.2.81"

[[zones]]
name        = "dyn.example.com"
nameservers = ["ns1.dyn.example.com", "ns2.dyn.example.com"]
records     = '''
ns1 A {NET}.1
ns2 A {NET}.2
www A 192.0.2.80
'''
"""


def printed(title: str) -> str:
    """Return a block with the node's addresses instead of those of the page."""
    return titled(PAGE, title).replace("198.51.100", NET)


def needs(*programs: str) -> pytest.MarkDecorator:
    missing = [program for program in programs if not shutil.which(program, path=PATH)]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")


def resolves(address: str, port: int, name: str, expected: str) -> bool:
    try:
        query = dns.message.make_query(name, "A")
        response = dns.query.udp(query, address, port=port, timeout=1)
    except OSError, dns.exception.DNSException:
        return False
    return [expected] == [rdata.to_text() for rrset in response.answer for rdata in rrset]


@pytest.fixture(scope="module", autouse=True)
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Process]:
    """Start a node with the keys of both examples."""
    folder = tmp_path_factory.mktemp("node")
    subprocess.run(printed("a secret"), shell=True, check=True, cwd=folder, timeout=10)
    keys = [
        "[[tsig]]" + titled(PAGE, f"cluster.toml for {use}").partition("[[tsig]]")[2]
        for use in ("updates", "secondaries")
    ]
    with Process(folder, CONFIG + "\n".join(keys), {"tsig-xfr": TSIG_SECRET}) as started:
        wait_until(lambda: resolves(f"{NET}.1", 53, "www.dyn.example.com", "192.0.2.80"), "the node answers")
        yield started


@contextlib.contextmanager
def running(folder: Path, *command: str) -> Iterator[None]:
    """Run a server in the foreground."""
    with (folder / f"{command[0]}.log").open("wb") as log:
        process = subprocess.Popen(
            command, stdout=log, stderr=log, cwd=folder, env={**os.environ, "PATH": PATH}
        )
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(10)


def named(folder: Path, port: int, block: str, options: str = "recursion no;") -> list[str]:
    """Complete a block to a configuration of BIND; return the command that starts it."""
    (folder / "named.conf").write_text(
        f"""options {{ directory "{folder}"; pid-file none; session-keyfile none; dnssec-validation no;
    listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; notify no; empty-zones-enable no; {options}
}};
controls {{ }};
{block}"""
    )
    return ["named", "-g", "-n", "1", "-c", f"{folder}/named.conf"]


def knotd(folder: Path, port: int, block: str) -> list[str]:
    (folder / "knot.conf").write_text(
        f'server:\n    rundir: "{folder}"\n    listen: 127.0.0.1@{port}\n    udp-workers: 1\n    tcp-workers: 1\n'
        f'database:\n    storage: "{folder}"\ntemplate:\n  - id: default\n    storage: "{folder}"\n{block}'
    )
    return ["knotd", "-c", f"{folder}/knot.conf"]


def nsd(folder: Path, port: int, block: str) -> list[str]:
    (folder / "nsd.conf").write_text(
        f'server:\n    ip-address: 127.0.0.1@{port}\n    username: ""\n    zonesdir: "{folder}"\n    pidfile: ""\n'
        f'    database: ""\n    xfrdfile: ""\n    xfrdir: "{folder}"\n    zonelistfile: "{folder}/zones.list"\n'
        f"remote-control:\n    control-enable: no\n{block}"
    )
    return ["nsd", "-d", "-c", f"{folder}/nsd.conf"]


def unbound(folder: Path, port: int, block: str) -> list[str]:
    (folder / "unbound.conf").write_text(
        f"""server:
    interface: 127.0.0.1
    port: {port}
    do-not-query-localhost: no
    do-ip6: no
    directory: "{folder}"
    chroot: ""
    username: ""
    pidfile: ""
    use-syslog: no
    module-config: "iterator"
remote-control:
    control-enable: no
{block}"""
    )
    return ["unbound", "-d", "-p", "-c", f"{folder}/unbound.conf"]


@pytest.mark.safety
@pytest.mark.parametrize(
    ("program", "title"),
    [
        pytest.param(named, "named.conf of a secondary", marks=needs("named")),
        pytest.param(knotd, "knot.conf of a secondary", marks=needs("knotd")),
        pytest.param(nsd, "nsd.conf of a secondary", marks=needs("nsd")),
    ],
)
def test_a_secondary_transfers_the_zone(
    program: Callable[[Path, int, str], list[str]], title: str, tmp_path: Path
) -> None:
    port = free_port()
    tmp_path.chmod(0o755)
    with running(tmp_path, *program(tmp_path, port, printed(title))):
        wait_until(lambda: resolves("127.0.0.1", port, "www.example.com", "192.0.2.81"), "it has the zone")


@needs("named", "unbound")
def test_a_resolver_follows_the_delegation(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "example.com.zone").write_text(
        "$TTL 300\n@ SOA ns hostmaster 1 7200 900 1209600 60\n@ NS ns\nns A 127.0.0.1\n"
        + printed("the delegation")
    )
    parent = free_port()
    resolver = free_port()
    stub = f'stub-zone:\n    name: "example.com"\n    stub-addr: 127.0.0.1@{parent}\n'
    zone = 'zone "example.com" { type primary; file "example.com.zone"; };\n'
    with (
        running(tmp_path, *named(tmp_path, parent, zone)),
        running(tmp_path, *unbound(tmp_path, resolver, stub)),
    ):
        wait_until(lambda: resolves("127.0.0.1", resolver, "www.dyn.example.com", "192.0.2.80"), "it resolves")


@needs("unbound")
def test_unbound_uses_the_cluster_for_a_zone(tmp_path: Path) -> None:
    port = free_port()
    with running(tmp_path, *unbound(tmp_path, port, printed("unbound.conf"))):
        wait_until(lambda: resolves("127.0.0.1", port, "www.dyn.example.com", "192.0.2.80"), "it resolves")


@needs("named")
def test_bind_uses_the_cluster_for_a_zone(tmp_path: Path) -> None:
    port = free_port()
    options = "recursion yes; query-source address 127.0.0.1; allow-recursion { 127.0.0.0/8; };"
    with running(tmp_path, *named(tmp_path, port, printed("named.conf of a resolver"), options)):
        wait_until(lambda: resolves("127.0.0.1", port, "www.dyn.example.com", "192.0.2.80"), "it resolves")
