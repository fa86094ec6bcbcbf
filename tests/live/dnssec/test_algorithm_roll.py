"""A zone moves here from BIND, changes from RSA to P-256, and gets a new key: a caching resolver accepts it all."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import dns.query
import dns.zone
import pytest
from dns.rdatatype import DNSKEY, RRSIG

from node.state.apply.signing import PASS_STEPS
from node.zone.dnssec.key_algorithms import P256, RSASHA256
from tests.live.dnssec.old_servers import TEXT, bind, run
from tests.live.dnssec.validators import Unbound, missing, write_zone
from tests.live.loaded_cluster import Clocks
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import DNS_PORT, Nodes, ask, encryption_table, three_nodes
from tests.support.servers import Named
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("dnssec"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
]

PARENT = "example.org"
CHILD = "sub.example.org"
PORT = 5303
RESOLVER = 9
"""Number of the resolver's clock."""
HOSTS = 60
JUMP_S = 2_500
"""Less than the TTL of keys, DS and hosts, so that the resolver combines cached records with new ones."""
CLUSTER = [f"{Lab.address(number)}@{DNS_PORT}" for number in (1, 2, 3)]


class StrictUnbound(Unbound):
    """An Unbound that requires a signature for each algorithm of the DS records.

    It can be pointed at other servers without losing its cache.
    """

    def write(self) -> None:
        super().write()
        with (self.folder / "unbound.conf").open("a") as file:
            file.write("server:\n  harden-algo-downgrade: yes\n  aggressive-nsec: no\n")
            file.write(f"remote-control:\n  control-enable: yes\n  control-interface: {self.folder}/socket\n")

    def control(self, *words: str) -> None:
        run("unbound-control", "-c", str(self.folder / "unbound.conf"), *words)


@dataclass
class World:
    """Three nodes with the signed parent zone, a resolver, and their clocks."""

    nodes: Nodes
    unbound: StrictUnbound
    clocks: Clocks
    offset_s: int = 0
    checks: int = 0

    def call(self, method: str, path: str, **arguments: Any) -> Any:
        response = self.nodes.api(method, 1, f"/v1/zones/{path}", **arguments)
        assert response.ok, response.text
        return response.json()

    def jump(self, seconds: int) -> None:
        self.offset_s += seconds
        for number in (*self.nodes.numbers, RESOLVER):
            self.clocks.move(number, self.offset_s)

    def settle(self) -> str:
        """Wait until no step is due and all nodes answer with the latest versions; return the child's step."""

        def find_step() -> str:
            status = self.call("GET", f"{CHILD}/dnssec")
            now = datetime.fromtimestamp(time.time() + self.offset_s, UTC).isoformat()
            is_due = bool(status["next_at"]) and status["next_at"] <= now
            return "" if is_due or status["step"] in PASS_STEPS else str(status["step"])

        wait_until(find_step, "no step of the keys is due", 30)
        self.wait_answered()
        return find_step()

    def wait_answered(self) -> None:
        def has_serial_everywhere(zone: str) -> bool:
            serial = self.call("GET", zone)["serial"]
            answers = [self.nodes.answer(number, zone, "SOA") for number in self.nodes.numbers]
            return all(answer and int(answer.pop().split()[2]) == serial for answer in answers)

        wait_until(lambda: all(map(has_serial_everywhere, (PARENT, CHILD))), "all nodes have the serials")

    def check(self, when: str) -> None:
        """Ask for a name that the resolver has cached, and for some that it has not."""
        self.checks += 1
        for host, type_ in (("h0", "A"), (f"h{self.checks}", "A"), (f"h{self.checks}", "TXT")):
            assert self.unbound.ask(f"{host}.{CHILD}", type_) == "secure", f"{when}: {host} {type_}"
        # With opt-out, resolvers verify these responses, but do not call them secure (RFC 5155 section 9.2).
        for host in (f"no{self.checks}", f"x{self.checks}.wild"):
            assert self.unbound.ask(f"{host}.{CHILD}", "A") == "insecure", f"{when}: {host}"
        assert "validation failure" not in self.unbound.log(), when

    def transfer(self) -> dns.zone.Zone:
        return dns.zone.from_xfr(dns.query.xfr(Lab.address(1), CHILD, port=DNS_PORT, lifetime=20))

    def roll(self, folder: Path, **body: str) -> list[str]:
        """Replace the key, and check each step more often than caches expire; return the steps."""
        self.call("POST", f"{CHILD}/dnssec/roll", json=body)
        steps: list[str] = []
        while "signed" not in steps:
            steps.append(self.settle())
            self.check(steps[-1])
            if steps.count(steps[-1]) == 1:
                write_zone(folder / "transferred", self.transfer())
                verify = (*self.clocks.command_prefix(RESOLVER), "dnssec-verify", "-z", "-q", "-o", CHILD)
                run(*verify, str(folder / "transferred"))
            self.jump(JUMP_S)
        self.check("at the end")
        return list(dict.fromkeys(steps))


@pytest.fixture(name="world")
def _world(tmp_path: Path) -> Iterator[World]:
    tmp_path.chmod(0o755)
    clocks = Clocks(tmp_path)
    with three_nodes(
        tmp_path,
        around=clocks.command_prefix,
        dns='allow_transfer = ["0.0.0.0/0"]',
        more=encryption_table(tmp_path),
    ) as nodes:
        assert nodes.api("PUT", 1, f"/v1/zones/{PARENT}/dnssec", json={}).ok
        ds = nodes.api("GET", 1, f"/v1/zones/{PARENT}/dnssec").json()["ds"][0]
        around = clocks.command_prefix(RESOLVER)
        unbound = StrictUnbound(tmp_path / "unbound", Lab.extra(8), PORT, PARENT, ds, CLUSTER, around=around)
        try:
            unbound.start()
            yield World(nodes, unbound, clocks)
        finally:
            unbound.stop()
            print("--- unbound", *unbound.log().splitlines()[-15:], sep="\n")


@pytest.mark.parametrize("key_count", [1, 2], ids=["ksk", "ksk and zsk"])
def test_no_response_is_bogus(world: World, tmp_path: Path, key_count: int) -> None:
    old = Named(tmp_path / "named", Lab.extra(7), PORT, CHILD)
    hosts = "".join(f"h{number} 3600 A 192.0.2.7\n" for number in range(HOSTS))
    signed = bind(old.folder, RSASHA256, CHILD, TEXT + hosts)
    (old.folder / "zone").write_text(signed.text)
    ds = run("dnssec-dsfromkey", "-2", str(signed.key_files[0].with_suffix(".key"))).split(" DS ")[1].strip()
    for type_, text in (("NS", f"ns1.{PARENT}."), ("DS", ds)):
        world.call("PUT", f"{PARENT}/rrsets/{CHILD}./{type_}", json={"rdatas": [text], "ttl": 3600})
    world.call("PUT", f"{CHILD}/file", data=signed.text)
    world.wait_answered()

    def check_both_servers(when: str) -> None:
        """Verify the answers of each server with the keys of the other one."""
        for servers in ([f"{old.address}@{PORT}"], CLUSTER, [f"{old.address}@{PORT}"]):
            world.unbound.control("stub_add", CHILD, *servers)
            world.check(when)
            world.unbound.control("flush_type", CHILD, "DNSKEY")
            assert world.unbound.ask(CHILD, "DNSKEY") == "secure", when

    old.start()
    try:
        wait_until(lambda: ask(old.address, PORT, CHILD, "SOA"), "BIND answers")
        check_both_servers("before the import of the keys")
        keys = [{"private_key": file.read_text()} for file in signed.key_files[:key_count]]
        world.call("PUT", f"{CHILD}/dnssec", json={"keys": keys})
        assert world.settle() == "signed"
        check_both_servers("after the import of the keys")
        world.call("PUT", f"{CHILD}/file", data=signed.text)
        world.wait_answered()
        check_both_servers("after the second import")
    finally:
        old.stop()
    world.unbound.control("stub_add", CHILD, *CLUSTER)
    world.call("PUT", f"{CHILD}/rrsets/new.{CHILD}./A", json={"rdatas": ["192.0.2.9"]})
    world.wait_answered()
    assert world.unbound.ask(f"new.{CHILD}", "A") == "secure"

    steps = world.roll(tmp_path, algorithm="p256")
    assert steps == ["spread-signatures", "publish", "replace-ds", "withdraw-key", "signed"]
    zone = world.transfer()
    assert {key.algorithm for _, _, key in zone.iterate_rdatas(DNSKEY)} == {P256}
    rdatasets = [rdataset for _, rdataset in zone.iterate_rdatasets() if rdataset.rdtype == RRSIG]
    assert {signature.algorithm for rdataset in rdatasets for signature in rdataset} == {P256}

    if key_count == 1:  # by now, both cases have one combined key
        (old_key,) = world.call("GET", f"{CHILD}/dnssec")["keys"]
        assert world.roll(tmp_path) == ["publish", "replace-ds", "retire", "signed"]
        (new_key,) = world.call("GET", f"{CHILD}/dnssec")["keys"]
        assert new_key["tag"] != old_key["tag"]
        (ds,) = world.nodes.answer(1, CHILD, "DS")
        assert ds.startswith(f"{new_key['tag']} ")
