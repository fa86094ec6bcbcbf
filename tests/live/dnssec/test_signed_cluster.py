"""A real cluster signs its zone while it changes: validators accept every node, secondaries hold the same zone."""

import base64
import itertools
import os
import random
import re
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import dns.zone
import pytest

from node.zone.dnssec.keys import Keyring
from node.zone.name import from_text
from tests.live.cluster.secondaries import KINDS, Secondary
from tests.live.dnssec.validators import (
    Root,
    Unbound,
    delv,
    dnsviz,
    missing,
    write_anchor,
    write_zone,
    zone_problems,
)
from tests.support.dns.zone_transfers import serial, transfer
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, DNS_PORT, ENDPOINT, Nodes, three_nodes
from tests.support.servers import TSIG_NAME
from tests.support.wait import wait_until

CHANGES = int(os.environ.get("QDNS_DNSSEC_CHANGES", "60"))
MINUTES = int(os.environ.get("QDNS_DNSSEC_MINUTES", "0"))
"""The changes are spread over this time."""
BATCH = 20 if CHANGES < 1_000 else 100
"""Changes between two validations."""
SNAPSHOT_ENTRIES = 100
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.timeout(600 + CHANGES + 60 * MINUTES),
    pytest.mark.xdist_group("dnssec"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
    pytest.mark.skipif(any(kind.missing() for kind in KINDS), reason="named, knotd and nsd are needed"),
]

ZONE = "example.org"
PATH = f"/v1/zones/{ZONE}"
PORT = 5303
RECORDS = {
    "A": ENDPOINT,
    "TXT": '"x"',
    "MX": f"10 Mail.b.{ZONE}.",
    "CNAME": f"ns1.{ZONE}.",
    "NS": f"ns1.{ZONE}.",
    "DS": f"1 13 2 {'0A' * 32}",
    "DNAME": f"ns1.{ZONE}.",
}
CUT_LABELS = ("sub", "b", "r", "zz")
LABELS = (*CUT_LABELS, "a", "x.b", "y.x.b", "*.b", "*", "p.q.r", "_x._tcp.b", "ns.sub", "y.x.a", "*.a")
DNAME_LABEL = "dn"
"""Knot DNS and NSD refuse zones with records below a DNAME."""
DENIED = ("no", "no.b", "n.o.r", "q.r", "www", "k.a", "x.dn")
NEVER_DELEGATED = ("no", "www", "a", "k.a", "x.a", "y.x.a", "x.dn")


@dataclass
class World:
    """A cluster with a signed zone, validators and secondaries."""

    nodes: Nodes
    secondaries: list[Secondary]
    unbound: Unbound
    anchor: Path


@pytest.fixture(name="world", scope="module", params=[False, True], ids=["nsec", "nsec3"])
def _world(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Iterator[World]:
    folder = tmp_path_factory.mktemp("dnssec")
    folder.chmod(0o755)
    secret = folder / "secret"
    secret.write_text("s" * 40)
    secret.chmod(0o600)
    addresses = [Lab.extra(number) for number in (5, 6, 7)]
    listed = ", ".join(f'"{address}:{PORT}"' for address in addresses)
    dns_lines = f'allow_transfer = ["key:{TSIG_NAME}"]\n[settings]\nalso_notify = [{listed}]\n'
    more = f'[encryption]\nsecret = "file:{secret}"\n'
    with three_nodes(folder, f"snapshot_every = {SNAPSHOT_ENTRIES}", dns=dns_lines, more=more) as nodes:
        signed = nodes.api("PUT", 1, f"{PATH}/dnssec", json={"nsec3": request.param})
        assert signed.status_code == 200, signed.text
        ds = nodes.api("GET", 1, f"{PATH}/dnssec").json()["ds"][0]
        anchor = folder / "anchor"
        write_anchor(anchor, ZONE, ds)
        primaries = [(Lab.address(number), DNS_PORT) for number in nodes.numbers]
        servers = [f"{host}@{port}" for host, port in primaries]
        unbound = Unbound(folder / "unbound", Lab.extra(8), PORT, ZONE, ds, servers)
        secondaries = [
            kind(folder / kind.program, address, PORT, ZONE, primaries)
            for kind, address in zip(KINDS, addresses, strict=True)
        ]
        try:
            for each in (*secondaries, unbound):
                each.start()
            yield World(nodes, secondaries, unbound, anchor)
        finally:
            for each in (*secondaries, unbound):
                each.stop()
                print(f"--- {each.program}", *each.log().splitlines()[-15:], sep="\n")


def change(world: World, numbers: random.Random) -> bool:
    """Change one RRset or the health of an endpoint, through any node; return whether the cluster accepted it."""
    node = numbers.choice(world.nodes.numbers)
    if numbers.random() < 0.3:
        path = f"/v1/services/www.{ZONE}/endpoints/{ENDPOINT}/force?allow_empty=true"
        done = world.nodes.api("PUT", node, path, json={"verdict": numbers.choice(["up", "down"])})
        assert done.status_code == 200, done.text
        return True
    type_ = numbers.choice(sorted(RECORDS))
    label = numbers.choice({"NS": CUT_LABELS, "DS": CUT_LABELS, "DNAME": (DNAME_LABEL,)}.get(type_, LABELS))
    path = f"{PATH}/rrsets/{label}.{ZONE}/{type_}"
    if numbers.random() < 0.35:
        done = world.nodes.api("DELETE", node, path)
    else:
        body = {"ttl": numbers.choice([30, 300]), "rdatas": [RECORDS[type_]]}
        if type_ == "TXT":
            body["rdatas"] = [f'"{numbers.random()}"']
        done = world.nodes.api("PUT", node, f"{path}?accept_loss=true", json=body)  # a cut may hide names
    assert done.ok or done.status_code == 404 or re.search("CNAME beside|DS without", done.text), done.text
    return done.ok


def change_while_resolving(world: World, numbers: random.Random) -> None:
    """Make one change while the resolver validates names."""

    def resolve(labels: list[str]) -> list[str]:
        return [world.unbound.ask(f"{label}.{ZONE}", "A") for label in labels]

    with ThreadPoolExecutor(1) as pool:
        results = pool.submit(resolve, numbers.sample(NEVER_DELEGATED, 5))
        assert any(change(world, numbers) for _ in range(100))
        assert set(results.result()) == {"secure"}, world.unbound.log()[-2000:]


def wait_for_one_serial(world: World) -> list[tuple[str, int]]:
    """Wait until all servers have one serial; return their addresses and ports."""
    places = [(Lab.address(number), DNS_PORT) for number in world.nodes.numbers]
    places += [(each.address, each.port) for each in world.secondaries]
    wait_until(lambda: len({serial(*place) for place in places}) == 1, "one serial everywhere", 60, every_s=0.1)
    return places


def zones(world: World) -> list[dns.zone.Zone]:
    """Wait until all servers have one serial, and transfer the zone from each."""
    return [transfer(*place) for place in wait_for_one_serial(world)]


def is_delegated(zone: dns.zone.Zone, label: str) -> bool:
    """Return whether the name is at or below a delegation."""
    names = [".".join(label.split(".")[at:]) for at in range(label.count(".") + 1)]
    return any(zone.get_rdataset(name, "NS") is not None for name in names)


def test_validators_accept_a_changing_zone(world: World, tmp_path: Path) -> None:
    """Names, wildcards, delegations, DNAMEs and services come and go."""
    numbers = random.Random(CHANGES)
    begun_s = time.monotonic()
    for type_ in ("NS", "DS"):  # a short run may not make this pair by chance
        put = world.nodes.api("PUT", 1, f"{PATH}/rrsets/zz.{ZONE}/{type_}", json={"rdatas": [RECORDS[type_]]})
        assert put.ok, put.text
    for done in itertools.count(0, BATCH):
        found = zones(world)
        assert all(each == found[0] for each in found)
        file = tmp_path / "zone"
        write_zone(file, found[0])
        assert zone_problems(file, ZONE) == []
        for label in (*LABELS, *DENIED):
            name = f"{label}.{ZONE}"
            types = ("DS",) if is_delegated(found[0], label) else ("A", "TXT", "DS")
            if label.count(".") and is_delegated(found[0], label):
                continue  # the child zone does not exist
            for type_ in types:
                assert world.unbound.ask(name, type_) == "secure", f"{name} {type_}\n{file.read_text()}"
        name = f"{numbers.choice(DENIED)}.{ZONE}"
        if not is_delegated(found[0], name.removesuffix(f".{ZONE}")):
            node = numbers.choice(world.nodes.numbers)
            text = delv(Lab.address(node), DNS_PORT, world.anchor, ZONE, name, "TXT")
            assert "fully validated" in text, text
        if done >= CHANGES or done % 1000 == 500:
            servers = {
                f"ns{number}.{ZONE}": f"{Lab.address(number)}:{DNS_PORT}" for number in world.nodes.numbers
            }
            assert dnsviz(servers, ZONE, (f"{label}.{ZONE}" for label in ("no", "www", "k.a", "y.x.a"))) == []
        if done >= CHANGES:
            break
        for number in range(done + 1, done + BATCH + 1):
            change_while_resolving(world, numbers)
            time.sleep(max(0.0, begun_s + 60 * MINUTES * number / CHANGES - time.monotonic()))
        if (done // BATCH) % 5 == 4:  # in long runs only: a node restarts from its snapshot and journal
            node = numbers.choice(world.nodes.numbers)
            world.nodes.kill(node)
            world.nodes.start(node)
            world.nodes.wait_ready()
    assert sum(label in found[0] for label in LABELS) > 1
    assert "IXFR" in next(each.log() for each in world.secondaries if each.program == "knotd")


only_once = pytest.mark.parametrize("world", [False], ids=["nsec"], indirect=True)


def test_a_deleted_zone_comes_back_from_a_backup(world: World, tmp_path: Path) -> None:
    """The old DS validates it, secondaries follow, and an endpoint that died after the backup is never published."""
    nodes = world.nodes
    file = tmp_path / "backup"
    shop = f"shop.{ZONE}"
    dead = Lab.extra(6)
    living = Lab.extra(5)
    with socket.create_server((living, 8099), backlog=4096):
        with socket.create_server((dead, 8099)):
            body = {"healthcheck": "tcp://{}:8099", "endpoints": [living, dead]}
            nodes.api("PUT", 1, f"/v1/services/{shop}", json=body).raise_for_status()
            file.write_bytes(nodes.api("GET", 1, "/v1/backup").content)
            for name in (shop, f"www.{ZONE}"):
                nodes.api("DELETE", 1, f"/v1/services/{name}").raise_for_status()
        wait_for_one_serial(world)
        nodes.api("DELETE", 1, f"{PATH}?force=true").raise_for_status()
        words = [sys.executable, "-m", "node", "restore", str(file), "--zone", ZONE]
        environ = os.environ | {"QDNS_API": f"http://{Lab.address(2)}:{API_PORT}", "QDNS_TOKEN": API_TOKEN}
        query = dns.message.make_query(shop, "A", want_dnssec=True)
        with subprocess.Popen(words, env=environ) as restore:

            def is_restored() -> bool:
                has_ended = restore.poll() is not None
                response = dns.query.tcp(query, Lab.address(1), 30, DNS_PORT)
                if response.rcode() != dns.rcode.REFUSED:
                    addresses, _signatures = response.answer
                    assert [str(address) for address in addresses] == [living]
                    assert "fully validated" in delv(Lab.address(1), DNS_PORT, world.anchor, ZONE, shop, "A")
                return has_ended

            wait_until(is_restored, "the command ends", 120)
        assert restore.returncode == 0
        copies = zones(world)
        assert all("shop" in copy for copy in copies)
        write_zone(tmp_path / "zone", copies[-1])
        assert zone_problems(tmp_path / "zone", ZONE) == []
        assert {world.unbound.ask(name, "A") for name in (shop, f"no.{ZONE}")} == {"secure"}
        nodes.api("DELETE", 1, f"/v1/services/{shop}").raise_for_status()


def encodings(private: bytes) -> list[bytes]:
    """Return a key as bytes, in hexadecimal, and in base64 at each position in a longer text."""
    shifted = [base64.b64encode(bytes(skipped) + private)[4:-4] for skipped in (0, 1, 2)]
    return [private, private.hex().encode(), private.hex().upper().encode(), *shifted]


@only_once
def test_no_private_key_is_in_clear(world: World, tmp_path: Path) -> None:
    """Not in journals, snapshots, logs, backups and bug reports, for a new key and an imported one."""
    nodes = world.nodes
    other = from_text("example.net")
    _, public, private = Keyring(bytes(32)).export_key(other, Keyring(bytes(32)).new_key(other))
    body = {"keys": [{"private_key": private, "public_key": public}]}
    for path, content in (("", {"nameservers": ["ns1.example.org"]}), ("/dnssec", body)):
        assert nodes.api("PUT", 1, f"/v1/zones/example.net{path}", json=content).status_code in (200, 201)
    secrets = []
    for zone in (ZONE, "example.net"):
        for key in nodes.api("GET", 1, f"/v1/zones/{zone}/dnssec/keys").json()["keys"]:
            secrets += encodings(base64.b64decode(key["private_key"].split("PrivateKey: ")[1].split()[0]))
    assert len(secrets) >= 12
    for number in range(SNAPSHOT_ENTRIES):
        assert nodes.api(
            "PUT", 1, f"{PATH}/rrsets/_key{number % 2}.{ZONE}/TXT", json={"rdatas": [f'"{number}"']}
        ).ok
    wait_until(lambda: "snapshot.written" in nodes.log(1), "a snapshot")
    report = tmp_path / "report.tar.gz"
    config = str(nodes.folder / "cluster.toml")
    words = [sys.executable, "-m", "node", "bugreport", "-c", config, "--out", str(report)]
    subprocess.run(
        words, check=True, capture_output=True, timeout=60, env={**os.environ, "QDNS_TOKEN": API_TOKEN}
    )
    contents = {}
    for path in filter(Path.is_file, nodes.folder.rglob("*")):
        with suppress(FileNotFoundError):  # a running node has renamed its temporary file
            contents[str(path)] = path.read_bytes()
    for name in ("backup", "status", "events", "zones/example.net/dnssec"):
        response = nodes.api("GET", 1, f"/v1/{name}")
        assert response.ok, response.text
        contents[name] = response.content
    with tarfile.open(report) as archive:
        contents |= {
            f"report: {each.name}": archive.extractfile(each).read() for each in archive if each.isfile()
        }
    assert any(secret in private.encode() for secret in secrets)
    assert [name for name, content in contents.items() if any(secret in content for secret in secrets)] == []


def test_zonemaster_accepts_the_zone(world: World, tmp_path: Path) -> None:
    """It finds nothing but private addresses."""
    nodes = world.nodes
    servers = {f"ns{number}.{ZONE}": Lab.address(number) for number in nodes.numbers}
    for name, address in servers.items():
        assert nodes.api("PUT", 1, f"{PATH}/rrsets/{name}./A", json={"rdatas": [address]}).status_code < 300
    rdatas = [f"{name}." for name in servers]
    assert nodes.api("PUT", 1, f"{PATH}/rrsets/{ZONE}./NS", json={"rdatas": rdatas}).status_code < 300
    ds = nodes.api("GET", 1, f"{PATH}/dnssec").json()["ds"][0]
    wait_for_one_serial(world)
    root = Root(tmp_path, Lab.extra(9), ZONE, ds, servers)
    root.start()
    try:
        assert [line for line in root.zonemaster() if "ADDRESS0" not in line] == []
    finally:
        root.stop()


@only_once
def test_a_new_secret_comes_node_by_node(world: World, tmp_path: Path) -> None:
    """Resolvers accept the zone all the time. A new key waits until all nodes have the secret."""
    nodes = world.nodes
    secret = world.nodes.folder / "new-secret"
    secret.write_text("n" * 40)
    secret.chmod(0o600)
    config = nodes.folder / "cluster.toml"
    listed = re.sub(r"(\[encryption\]\nsecret = )(.+)", rf'\1["file:{secret}", \2]', config.read_text())
    config.write_text(listed)

    def roll(number: int) -> int:
        return nodes.api("POST", number, f"{PATH}/dnssec/roll", json={}).status_code

    for number in nodes.numbers:
        nodes.kill(number)
        nodes.start(number)
        nodes.wait_ready()
        nodes.wait_connected(number)  # only the secrets of connected nodes can prevent a rollover
        if number == nodes.numbers[-1]:
            wait_until(lambda n=number: roll(n) == 200, "the key rollover starts", every_s=0.2)
        else:
            assert roll(number) == 409
        assert world.unbound.ask(f"ns1.{ZONE}", "A") == "secure"
    found = zones(world)
    assert all(each == found[0] for each in found)
    write_zone(tmp_path / "zone", found[0])
    # kzonecheck wants signatures by all keys, also by one that is only published.
    assert {"kzonecheck"} >= {each.partition(":")[0] for each in zone_problems(tmp_path / "zone", ZONE)}
