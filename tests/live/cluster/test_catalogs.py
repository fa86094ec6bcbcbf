"""docs/reference/secondaries.md with three nodes and real name servers. The tests build on each other."""

import json
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import dns.xfr
import dns.zone
import pytest
import trustme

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
from tests.support.documents import ROOT, blocks
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, Nodes, three_nodes
from tests.support.servers import TSIG_NAME, TSIG_SECRET, Daemon, Knot, Named
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("catalogs"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(not ARE_INSTALLED, reason="named, knotd, nsd, pdns_server and sqlite3 are needed"),
]

AUTHORITY = trustme.CA()
KEY = dns.tsig.Key(TSIG_NAME, TSIG_SECRET)
PRIMARY = Lab.extra(8)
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
    script = blocks(ROOT / "docs" / "reference" / "secondaries.md", "sh", heading=heading)[number]
    script = script.replace("203.0.113.53", ADDRESSES["bind"]).replace("192.0.2.53", PRIMARY)
    api = f"http://{Lab.address(nodes.leader())}:{API_PORT}"
    return user_shell(nodes.folder)(f"export QDNS_API={api} QDNS_TOKEN={API_TOKEN}\n{script}")


def rcode(name: str, number: int = 1) -> str:
    return dns.rcode.to_text(
        dns.query.udp(dns.message.make_query(name, "SOA"), Lab.address(number), 10).rcode()
    )


def wait_for_zone(nodes: Nodes, servers: list[CatalogSecondary], zone: str) -> None:
    """Wait for less than the catalog's refresh, so that only NOTIFY can explain a success."""
    serial = serial_at(Lab.address(nodes.leader()), zone)
    for each in servers:
        wait_until(lambda each=each: each.serial(zone) == serial, f"{each.kind} has {zone} {serial}", 45)


def test_secondaries_follow_the_catalog(nodes: Nodes) -> None:
    run_example(nodes, "Catalogs")
    qdns(
        nodes,
        f"catalog set {CATALOG} --group example.*=own "
        + " ".join(f"--secondary {each}" for each in ADDRESSES.values()),
    )
    assert [rcode(name) for name in (CATALOG, f"version.{CATALOG}")] == ["REFUSED"] * 2
    servers = [CatalogSecondary(nodes, *each) for each in ADDRESSES.items()]
    following = servers if nsd_has_catalogs() else servers[:-1]
    with running(servers):
        wait_for_zone(nodes, servers, "example.org")
        assert "2 members" in run_example(nodes, "Catalogs", 1)
        wait_for_zone(nodes, following, "shop.example")
        assert len(following) == run_example(nodes, "Serials of secondaries").count("current")
        qdns(nodes, "record set new.example.org A 192.0.2.1")
        wait_for_zone(nodes, servers, "example.org")
        qdns(nodes, "zone delete shop.example --yes")
        wait_for_zone(nodes, following, "shop.example")
        servers[0].stop()
        rows = json.loads(qdns(nodes, "zone secondaries -o json", code=10))
        assert [row["state"] for row in rows] == ["unreachable", "current", "current", "current"]


def records_at(address: str, zone: str) -> set[str]:
    messages = dns.query.xfr(address, zone, keyring=KEY, relativize=False, lifetime=20)
    return {line for message in messages for rrset in message.answer for line in rrset.to_text().splitlines()}


def update(primary: Daemon, name: str, *record: str) -> None:
    change = dns.update.UpdateMessage(primary.zone, keyring=KEY)
    change.replace(name, 60, *record)
    assert dns.query.tcp(change, primary.address, 10).rcode() == dns.rcode.NOERROR


def wait_for_copy(nodes: Nodes, primary: Daemon) -> None:
    serial = serial_at(primary.address, primary.zone)
    for address in map(Lab.address, nodes.numbers):
        wait_until(
            lambda address=address: serial_at(address, primary.zone) == serial, f"{address} has {serial}"
        )
        assert records_at(primary.address, primary.zone) == records_at(address, primary.zone)


def test_hidden_primary_with_signed_zone_and_catalog(nodes: Nodes) -> None:
    """Knot DNS notifies one follower; the SOA refresh is an hour."""
    follower = nodes.followers()[0]
    knot = Knot(nodes.folder.parent / "hidden", PRIMARY, 53, "example.net")
    (knot.folder / "zones" / "member.test.zone").write_text(
        "@ 60 SOA ns. host. 7 3600 600 86400 5\n@ 60 NS ns.\n"
    )
    config = knot.folder / "knot.conf"
    config.write_text(
        config.read_text()
        .partition("zone:\n")[0]
        .replace(f"    key: {TSIG_NAME}", f"    key: [{TSIG_NAME}, hidden]")
        .replace("key:\n", f"key:\n  - id: hidden\n    algorithm: hmac-sha256\n    secret: {TSIG_SECRET}\n")
        + f"""    acl: update
remote:
  - id: follower
    address: {Lab.address(follower)}
    via: {PRIMARY}
zone:
  - domain: example.net
    notify: follower
    dnssec-signing: on
  - domain: catalog.example
    catalog-role: generate
  - domain: member.test
    catalog-role: member
    catalog-zone: catalog.example
log:
  - target: stderr
    any: info
"""
    )
    (nodes.folder / "hidden.secret").write_text(TSIG_SECRET)
    with running([knot]):
        wait_until(lambda: serial_at(PRIMARY, "example.net"), "Knot DNS has signed the zone")
        assert "● loaded" in run_example(nodes, "Secondary zones")
        for address in ("192.0.2.1", "192.0.2.2"):
            update(knot, "www", "A", address)
            wait_for_copy(nodes, knot)
        assert len(re.findall(r"IXFR, outgoing.*started", knot.log())) == 2
        denial = dns.query.udp(
            dns.message.make_query("no.example.net", "A", want_dnssec=True), Lab.address(1), 10
        )
        assert {each.rdtype.name for each in denial.authority} == {"SOA", "NSEC", "RRSIG"}
        assert "member.test" in run_example(nodes, "Catalogs of other servers")
        wait_until(lambda: serial_at(Lab.address(1), "member.test") == 7, "the member is served")
        assert rcode("catalog.example") == "REFUSED"
        assert "promoted" in run_example(nodes, "Migration")
        assert "Loaded" in run_example(nodes, "Migration", 1)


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
    started = re.compile(r"transfer.started.*tls\W+true", re.IGNORECASE)
    wait_until(lambda: started.search("".join(map(nodes.log, nodes.numbers))), "a transfer over TLS is logged")


def test_timers_of_a_zone_from_bind_over_tls_survive_the_leader(nodes: Nodes) -> None:
    """BIND sends no NOTIFY, and requires the certificate that the test before has set up."""
    named = Named(nodes.folder.parent / "named", PRIMARY, 53, "short.test")
    issue(named.folder)
    config = named.folder / "named.conf"
    zone = named.folder / "zone"
    tls = 'tls own { ca-file "ca.pem"; cert-file "cert.pem"; key-file "key.pem"; };\n'
    config.write_text(
        tls + config.read_text().replace("notify no;", f"notify no; listen-on tls own {{ {PRIMARY}; }};")
    )
    zone.write_text(zone.read_text().replace("3600 600 86400", "2 2 3") + "$GENERATE 1-1200 h$ TXT $\n")
    leader = nodes.leader()
    others = [number for number in nodes.numbers if number != leader]
    follow = f"zone follow short.test --primary {PRIMARY} --tsig {TSIG_NAME} --tls"
    with running([named]):
        wait_until(lambda: serial_at(PRIMARY, "short.test"), "BIND answers")
        qdns(nodes, f"{follow} wrong.example.org", code=10)
        assert rcode("short.test", leader) == "SERVFAIL"
        assert "1202 RRsets" in qdns(nodes, f"{follow} ns.example.org")
        nodes.signal(leader, signal.SIGTERM)
        nodes.wait_ended(leader)
        update(named, "www", "A", "192.0.2.1")
        wait_until(
            lambda: nodes.everywhere({"192.0.2.1"}, *others, name="www.short.test"), "the change arrives"
        )
    wait_until(
        lambda: {rcode("www.short.test", number) for number in others} == {"SERVFAIL"}, "the zone expires"
    )
    assert "zone_expired" in nodes.api("GET", others[0], "/v1/status").text
    qdns(nodes, "zone promote short.test --yes")
    wait_until(lambda: nodes.everywhere({"192.0.2.1"}, *others, name="www.short.test"), "it is served again")
    qdns(nodes, "record set www.short.test A 192.0.2.2")
