"""Kea's DHCP-DDNS server and dnsdist, which both change the ID of signed messages."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import pytest

from tests.support.nodes import ask
from tests.support.ports import free_port
from tests.support.servers import TSIG_SECRET
from tests.support.single_node import Node
from tests.support.wait import wait_until

HOST = "127.0.0.1"
REVERSE = "2.0.192.in-addr.arpa"
KEY = dns.tsig.Key("dhcp", TSIG_SECRET)
CONFIG = """
[[nodes]]
name = "ns1"
raft = "127.0.0.1:{raft}"
api = "http://127.0.0.1:{api}"
[raft]
data_dir = "data"
[dns]
listen = ["127.0.0.1:{dns}"]
allow_update = ["key:dhcp"]
allow_transfer = ["key:dhcp"]
[[tsig]]
name = "dhcp"
secret = "file:secret"
grant = ["**.lan.example.com A AAAA DHCID", "**.2.0.192.in-addr.arpa PTR DHCID"]
[[zones]]
name = "example.com"
nameservers = ["ns.example.net"]
[[zones]]
name = "2.0.192.in-addr.arpa"
nameservers = ["ns.example.net"]
"""
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(
        not (shutil.which("kea-dhcp-ddns") and shutil.which("dnsdist")), reason="Kea or dnsdist is missing"
    ),
]


@pytest.fixture(name="node", scope="module")
def fixture_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("node")
    api = free_port()
    port = free_port()
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text(TSIG_SECRET)
    (folder / "cluster.toml").write_text(CONFIG.format(raft=free_port(), api=api, dns=port))
    node = Node(folder, "ns1", ["run", "--node", "ns1"], api, port)
    try:
        for zone in ("example.com", REVERSE):
            node.wait_answer(zone, "NS", {"ns.example.net."})
        yield node
    finally:
        node.stop()


@contextlib.contextmanager
def running(folder: Path, config: str, *words: str) -> Iterator[Path]:
    """Run a program whose last argument is its configuration, and yield its log."""
    (folder / "config").write_text(config)
    environment = os.environ | {"KEA_PIDFILE_DIR": str(folder), "KEA_LOCKFILE_DIR": str(folder)}
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen([*words, folder / "config"], stdout=log, stderr=log, env=environment)
    try:
        yield folder / "log"
    finally:
        process.kill()
        process.wait(60)


def test_kea_adds_and_removes_lease(node: Node, tmp_path: Path) -> None:
    port = free_port()
    name = "pc.lan.example.com."
    server = {"key-name": "dhcp", "dns-servers": [{"ip-address": HOST, "port": node.dns}]}
    config = {
        "port": port,
        "dns-server-timeout": 30_000,
        "tsig-keys": [{"name": "dhcp", "algorithm": "HMAC-SHA256", "secret": TSIG_SECRET}],
        "forward-ddns": {"ddns-domains": [{"name": "example.com.", **server}]},
        "reverse-ddns": {"ddns-domains": [{"name": f"{REVERSE}.", **server}]},
        "loggers": [
            {
                "name": "kea-dhcp-ddns",
                "severity": "DEBUG",
                "debuglevel": 99,
                "output_options": [{"output": "stdout"}],
            }
        ],
    }
    lease = {
        "forward-change": True,
        "reverse-change": True,
        "fqdn": name,
        "ip-address": "192.0.2.7",
        "dhcid": "000101" + "5A" * 32,
        "lease-expires-on": "20991231000000",
        "lease-length": 600,
    }

    def send_change(change_type: int, result: str) -> None:
        """Send what Kea's DHCP server would."""
        request = json.dumps(lease | {"change-type": change_type}).encode()
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(len(request).to_bytes(2, "big") + request, (HOST, port))
        wait_until(lambda: result in log.read_text(), f"{log} has {result}")

    with running(tmp_path, json.dumps({"DhcpDdns": config}), "kea-dhcp-ddns", "-c") as log:
        wait_until(lambda: "QUEUE_MGR_STARTED" in log.read_text(), "Kea listens")
        send_change(0, "DHCP_DDNS_ADD_SUCCEEDED")
        node.wait_answer(name, "A", {"192.0.2.7"})
        node.wait_answer(f"7.{REVERSE}", "PTR", {name})
        send_change(1, "DHCP_DDNS_REMOVE_SUCCEEDED")
        node.wait_answer(name, "A", set())
        node.wait_answer(f"7.{REVERSE}", "PTR", set())


def test_queries_updates_and_transfers_through_dnsdist(node: Node, tmp_path: Path) -> None:
    port = free_port()
    config = f"""
        setSecurityPollSuffix("")
        setUDPTimeout(30)
        setLocal("{HOST}:{port}")
        newServer("{HOST}:{node.dns}"):setUp()
    """
    with running(tmp_path, config, "dnsdist", "--supervised", "--disable-syslog", "-C"):
        wait_until(lambda: ask(HOST, port, "example.com", "NS"), "dnsdist answers")
        # The second update makes the zone too large for one message.
        for send, hosts in ((dns.query.udp, 1), (dns.query.tcp, 300)):
            query = dns.message.make_query("example.com", "SOA")
            update = dns.update.UpdateMessage("example.com")
            for number in range(hosts):
                update.add(f"{number:060}.lan", 60, "A", "192.0.2.8")
            for request in (update, query):
                request.use_tsig(KEY)
                response = send(request, HOST, 30, port)
                assert response.rcode() == dns.rcode.NOERROR
                assert response.had_tsig is True
        serial = response.answer[0][0].serial
        for type_ in ("AXFR", "IXFR"):
            messages = list(
                dns.query.xfr(
                    HOST, "example.com", type_, port=port, keyring=KEY, serial=serial - 2, lifetime=30
                )
            )
            assert len(messages) > 1
            assert all(message.had_tsig for message in messages)
            assert sum(message.to_text().count("192.0.2.8") for message in messages) == 300
