"""docs/secondaries.md with three nodes and real name servers. The tests build on each other."""

import json
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.xfr
import pytest
import trustme

from tests.docs.commands import ROOT, blocks
from tests.live.conftest import user_shell
from tests.support.catalog_secondaries import (
    ALLOW_KEY,
    ARE_INSTALLED,
    CATALOG,
    PROGRAMS,
    CatalogSecondary,
    nsd_has_catalogs,
    qdns,
    running,
    serial_at,
)
from tests.support.netns import Lab, why_not
from tests.support.nodes import API_PORT, API_TOKEN, Nodes, three_nodes
from tests.support.servers import TSIG_NAME, TSIG_SECRET
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(240),
    pytest.mark.xdist_group("catalogs"),
    pytest.mark.skipif(why_not() is not None, reason=f"{why_not()}"),
    pytest.mark.skipif(not ARE_INSTALLED, reason="named, knotd, nsd, pdns_server and sqlite3 are needed"),
]

AUTHORITY = trustme.CA()
KEY = dns.tsig.Key(TSIG_NAME, TSIG_SECRET)
ADDRESSES = {kind: Lab.extra(number) for number, kind in enumerate(PROGRAMS, 2)}


def issue(folder: Path) -> None:
    certificate = AUTHORITY.issue_cert("ns.example.org")
    AUTHORITY.cert_pem.write_to_path(folder / "ca.pem")
    certificate.cert_chain_pems[0].write_to_path(folder / "cert.pem")
    certificate.private_key_pem.write_to_path(folder / "key.pem")
    (folder / "key.pem").chmod(0o600)


@pytest.fixture(name="nodes", scope="module")
def _nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    folder = tmp_path_factory.mktemp("catalogs")
    issue(folder)
    tls = 'tls_listen = ["{address}:853"]\ntls = { cert = "../cert.pem", key = "file:../key.pem" }\n'
    with three_nodes(folder, dns=ALLOW_KEY + tls, more='[encryption]\nsecret = "file:raft-secret"') as nodes:
        yield nodes


def run_example(nodes: Nodes, heading: str, number: int = 0) -> str:
    script = blocks(ROOT / "docs" / "secondaries.md", "sh", heading=heading)[number]
    script = script.replace("203.0.113.53", ADDRESSES["bind"])
    api = f"http://{Lab.address(nodes.leader() or 1)}:{API_PORT}"
    return user_shell(nodes.folder)(f"export QDNS_API={api} QDNS_TOKEN={API_TOKEN}\n{script}")


def rcode(name: str, number: int = 1) -> str:
    return dns.rcode.to_text(
        dns.query.udp(dns.message.make_query(name, "SOA"), Lab.address(number), 10).rcode()
    )


def wait_for_zone(nodes: Nodes, servers: list[CatalogSecondary], zone: str) -> None:
    """Wait for less than the catalog's refresh, so that only NOTIFY can explain a success."""
    serial = serial_at(Lab.address(nodes.leader() or 1), zone)
    for each in servers:
        wait_until(lambda each=each: each.serial(zone) == serial, f"{each.kind} has {zone} {serial}", 45)


def test_secondaries_follow_the_catalog(nodes: Nodes) -> None:
    run_example(nodes, "Catalogs")
    qdns(
        nodes,
        f"catalog set {CATALOG} --group example.*=own "
        + " ".join(f"--secondary {each}" for each in ADDRESSES.values()),
    )
    assert ["REFUSED"] * 2 == [rcode(name) for name in (CATALOG, f"version.{CATALOG}")]
    servers = [CatalogSecondary(nodes, *each) for each in ADDRESSES.items()]
    following = servers if nsd_has_catalogs() else servers[:-1]
    with running(servers):
        wait_for_zone(nodes, servers, "example.org")
        assert "2 members" in run_example(nodes, "Catalogs", 1)
        wait_for_zone(nodes, following, "shop.example")
        assert len(following) == run_example(nodes, "Serials of secondaries").count("current")
        qdns(nodes, "record set new.example.org A 192.0.2.1")
        qdns(nodes, "zone delete shop.example --yes")
        wait_for_zone(nodes, servers, "example.org")
        wait_for_zone(nodes, following, "shop.example")
        servers[0].stop()
        rows = json.loads(qdns(nodes, "zone secondaries -o json", code=10))
        assert ["unreachable", "current", "current", "current"] == [row["state"] for row in rows]


def test_transfers_with_client_certificates(nodes: Nodes) -> None:
    config = nodes.folder / "cluster.toml"
    config.write_text(config.read_text().replace("tls = {", 'tls = { transfer_ca = "../ca.pem",'))
    for number in nodes.numbers:
        nodes.signal(number, signal.SIGHUP)
        wait_until(lambda number=number: "config.reloaded" in nodes.log(number), "the node reloads")
    with pytest.raises(dns.xfr.TransferError, match="REFUSED"):
        list(dns.query.xfr(Lab.address(1), "example.org", keyring=KEY, lifetime=10))
    with pytest.raises((OSError, EOFError)):
        dns.query.tls(dns.message.make_query("example.org", "SOA"), Lab.address(1), 10, verify=False)
    servers = [
        CatalogSecondary(nodes, kind, ADDRESSES[kind], 54, "--tls ns.example.org") for kind in ("bind", "nsd")
    ]
    for each in servers:
        issue(each.folder)
    with running(servers):
        wait_for_zone(nodes, servers, "example.org")
    assert re.search(r"transfer.started.*tls\W+true", "".join(map(nodes.log, nodes.numbers)), re.IGNORECASE)
