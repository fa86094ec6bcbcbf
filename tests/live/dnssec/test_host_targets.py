"""Three nodes point at host names of Knot DNS, behind a validating Unbound and with BIND as a secondary.

Nodes look a name up at most every 10 seconds, so each step changes several things at once.
"""

import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rrset
import dns.tsigkeyring
import dns.update
import pytest
import requests

from tests.live.cluster.local_cluster import LocalCluster
from tests.live.cluster.secondaries import NamedSecondary
from tests.live.dnssec.validators import TIMEOUT_S, Unbound
from tests.support.nodes import ask, encryption_table
from tests.support.ports import free_port
from tests.support.servers import TSIG_NAME, TSIG_SECRET, Knot, WebServer
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(
        any(kind.missing() for kind in (Knot, NamedSecondary, Unbound)),
        reason="knotd, named and unbound are needed",
    ),
]

ZONE = "example.org"
CLOUD = "cloud.example"
LB = f"lb.{CLOUD}"
NODES = ("ns1", "ns2", "ns3")
PORT = 5300
WEB_PORT = 8080
LIE = "203.0.113.66"


class NodeResolver(socketserver.UDPServer):
    """The resolver of one node. It asks Knot DNS, but has its own addresses for some names, and can hang."""

    def __init__(self, address: str, upstream: str) -> None:
        super().__init__((address, PORT), socketserver.BaseRequestHandler)
        self.upstream = upstream
        self.own_addresses: dict[str, str] = {}
        self.is_hanging = False
        self.failures: list[str] = []
        """The names of the queries that got SERVFAIL."""

    def finish_request(self, request: Any, client_address: Any) -> None:
        if not self.is_hanging:
            response = self._resolve(dns.message.from_wire(request[0]))
            response.flags |= dns.flags.RA
            self.socket.sendto(response.to_wire(), client_address)

    def _resolve(self, query: dns.message.Message) -> dns.message.Message:
        (question,) = query.question
        name = question.name.to_text(omit_final_dot=True)
        response = dns.message.make_response(query)
        if name in self.own_addresses and question.rdtype == 1:
            response.answer.append(dns.rrset.from_text(question.name, 1, "IN", "A", self.own_addresses[name]))
            return response
        try:
            # Connected, so that a stopped server is an error at once.
            with socket.socket(type=socket.SOCK_DGRAM) as upstream:
                upstream.settimeout(1)
                upstream.connect((self.upstream, PORT))
                upstream.send(query.to_wire())
                return dns.message.from_wire(upstream.recv(4096))
        except OSError:
            self.failures.append(name)
            response.set_rcode(dns.rcode.SERVFAIL)
            return response


class World:
    """The cluster with a signed zone, and all servers around it."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.cluster = LocalCluster(folder)
        net = self.cluster.net
        self.knot = Knot(folder / "knot", f"{net}.10", PORT, CLOUD)
        self.resolvers = {name: NodeResolver(f"{net}.1{name[2]}", self.knot.address) for name in NODES}
        self.webs = [WebServer(f"{net}.{number}", WEB_PORT) for number in (21, 22)]
        primaries = [(self.cluster.address(name), PORT) for name in NODES]
        # BIND listens only on addresses that an interface has.
        self.named = NamedSecondary(folder / "named", "127.0.0.1", free_port(), ZONE, primaries)
        for resolver in self.resolvers.values():
            threading.Thread(target=stack.enter_context(resolver).serve_forever, daemon=True).start()
            stack.callback(resolver.shutdown)
        for server in (self.knot, *self.webs):
            server.start()
            stack.callback(server.stop)
        stack.callback(self.cluster.stop)
        self._start_nodes(folder)
        self.put(f"zones/{ZONE}/dnssec", {})
        ds = self.get(f"zones/{ZONE}/dnssec")["ds"][0]
        servers = [f"{host}@{port}" for host, port in primaries]
        self.unbound = Unbound(folder / "unbound", f"{net}.31", PORT, ZONE, ds, servers)
        for daemon in (self.named, self.unbound):
            stack.callback(daemon.stop)
            daemon.start()
        wait_until(lambda: ask(self.knot.address, PORT, CLOUD, "SOA"), "Knot DNS answers")

    def _start_nodes(self, folder: Path) -> None:
        (folder / "tsig").write_text(TSIG_SECRET)
        (folder / "tsig").chmod(0o600)
        (folder / "keys").mkdir()
        tables = f'{encryption_table(folder / "keys")}[[tsig]]\nname = "{TSIG_NAME}"\nsecret = "file:{folder}/tsig"\n'
        dns_lines = (
            f'allow_transfer = ["key:{TSIG_NAME}"]\n[settings]\n'
            f'also_notify = ["{self.named.address}:{self.named.port}"]\n'
        )
        for name, resolver in self.resolvers.items():
            checks = f'[checks]\nresolvers = ["{resolver.server_address[0]!s}:{PORT}"]\n'
            self.cluster.configure(name, *NODES, more=tables + checks, dns=dns_lines)
            self.cluster.start(name)
        self.cluster.wait_for("ns2", **dict.fromkeys(NODES, "voter"))

    def get(self, path: str) -> Any:
        response = requests.get(f"{self.cluster.url('ns2')}/v1/{path}", timeout=30)
        assert response.ok, response.text
        return response.json()

    def put(self, path: str, body: dict[str, Any]) -> None:
        response = requests.put(f"{self.cluster.url('ns2')}/v1/{path}", json=body, timeout=30)
        assert response.ok, response.text

    def point(self, label: str, *addresses: str) -> None:
        """Set the addresses of a name in Knot DNS; without any, delete the name."""
        update = dns.update.UpdateMessage(CLOUD, keyring=dns.tsigkeyring.from_text({TSIG_NAME: TSIG_SECRET}))
        update.delete(label)
        for address in addresses:
            update.add(label, 1, "AAAA" if ":" in address else "A", address)
        assert dns.query.tcp(update, self.knot.address, TIMEOUT_S, PORT).rcode() == dns.rcode.NOERROR

    def resolve(self, name: str, type_: str) -> set[str]:
        """Return the records that Unbound has validated; fail on any other response."""
        query = dns.message.make_query(name, type_, want_dnssec=True)
        response = dns.query.udp(query, self.unbound.address, TIMEOUT_S, PORT)
        assert response.rcode() == dns.rcode.NOERROR, f"{response}\n{self.unbound.log()}"
        assert response.flags & dns.flags.AD, response
        return {
            str(rdata)
            for rrset in response.answer
            if rrset.rdtype == query.question[0].rdtype
            for rdata in rrset
        }

    def wait_for(self, name: str, type_: str, *expected: str) -> None:
        """Wait until all nodes and the secondary have these records, and Unbound has validated them."""
        servers = (*self.named.primaries, (self.named.address, self.named.port))

        def is_everywhere() -> bool:
            return all(set(expected) == ask(*server, name, type_) for server in servers)

        wait_until(is_everywhere, f"{name} {type_} is {expected}", every_s=0.2)
        # Even without a cache, Unbound repeats an answer for the rest of a second.
        wait_until(lambda: set(expected) == self.resolve(name, type_), f"Unbound has {expected}", every_s=0.2)

    def wait_for_problem(self, code: str, subject: str, *, is_present: bool = True) -> None:
        def is_listed() -> bool:
            problems = self.cluster.status("ns2")["problems"]
            return any((code, subject) == (problem["code"], problem["subject"]) for problem in problems)

        wait_until(lambda: is_listed() == is_present, f"{code} of {subject} is {is_present}", every_s=0.3)


@pytest.fixture(name="world")
def _world(tmp_path: Path) -> Iterator[World]:
    with ExitStack() as stack:
        yield World(tmp_path, stack)


def watch_answers(world: World, is_over: Callable[[float], bool]) -> set[str]:
    """Query until the end; fail on an empty or bogus answer. Return all addresses that the ALIAS had."""
    addresses = set()
    while not is_over(0.1):
        for name, type_ in ((ZONE, "A"), (ZONE, "HTTPS"), (f"geo.{ZONE}", "A"), (f"img.{ZONE}", "CNAME")):
            validated = world.resolve(name, type_)
            transferred = ask(world.named.address, world.named.port, name, type_)
            assert validated, f"Unbound has no {name} {type_}"
            assert transferred, f"BIND has no {name} {type_}"
            if (name, type_) == (ZONE, "A"):
                addresses |= validated | transferred
    return addresses


def test_targets_change_fail_and_vanish(world: World) -> None:
    world.point("lb", "192.0.2.1", "2001:db8::1")
    world.point("geo", "198.51.100.9")
    for label, web in zip("ab", world.webs, strict=True):
        world.point(label, web.address)
    world.put(f"zones/{ZONE}/rrsets/{ZONE}/ALIAS", {"ttl": 30, "rdatas": [f"{LB}."]})
    world.put(f"zones/{ZONE}/rrsets/{ZONE}/HTTPS", {"ttl": 30, "rdatas": ["1 . ipv4hint=auto"]})
    world.put(f"zones/{ZONE}/rrsets/geo.{ZONE}/ALIAS", {"ttl": 30, "rdatas": [f"geo.{CLOUD}."]})
    failover = {"endpoints": [f"a.{CLOUD}", f"b.{CLOUD}"], "answer": "cname", "mode": "active-standby"}
    world.put(f"services/img.{ZONE}", failover | {"healthcheck": f"http://{{}}:{WEB_PORT}/", "interval": "2s"})
    world.wait_for(ZONE, "A", "192.0.2.1")
    world.wait_for(ZONE, "AAAA", "2001:db8::1")
    world.wait_for(f"geo.{ZONE}", "A", "198.51.100.9")
    world.wait_for(f"img.{ZONE}", "CNAME", f"a.{CLOUD}.")
    is_over = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        watcher = pool.submit(watch_answers, world, is_over.wait)
        try:
            change_with_a_liar(world)
            change_with_a_hanging_resolver(world)
            fail_and_vanish(world)
        finally:
            is_over.set()
        seen = watcher.result()
    assert {"192.0.2.3"} <= seen <= {"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}


def change_with_a_liar(world: World) -> None:
    """Change a target's address while the resolver of ns1 returns a wrong one.

    ns1 comes first by name, so its addresses would win if the other nodes did not outvote it.
    """
    world.point("lb", "192.0.2.2")
    world.resolvers["ns1"].own_addresses[LB] = LIE
    for name, resolver in world.resolvers.items():
        resolver.own_addresses[f"geo.{CLOUD}"] = f"198.51.100.{name[2]}"
    world.webs[0].stop()
    world.wait_for(f"img.{ZONE}", "CNAME", f"b.{CLOUD}.")
    world.wait_for(ZONE, "A", "192.0.2.2")
    world.wait_for(ZONE, "AAAA")
    world.wait_for(ZONE, "HTTPS", '1 . ipv4hint="192.0.2.2"')
    world.wait_for_problem("resolver_disagrees", "ns1")


def change_with_a_hanging_resolver(world: World) -> None:
    world.resolvers["ns1"].is_hanging = True
    world.point("lb", "192.0.2.3")
    world.wait_for(ZONE, "A", "192.0.2.3")
    world.resolvers["ns1"].is_hanging = False
    del world.resolvers["ns1"].own_addresses[LB]


def fail_and_vanish(world: World) -> None:
    world.knot.stop()
    resolvers = world.resolvers.values()
    wait_until(lambda: all(LB in resolver.failures for resolver in resolvers), "all look-ups fail")
    world.wait_for(ZONE, "A", "192.0.2.3")
    world.knot.start()
    wait_until(lambda: ask(world.knot.address, PORT, CLOUD, "SOA"), "Knot DNS answers")
    world.point("lb")
    world.wait_for_problem("host_unresolved", ZONE)
    world.wait_for(ZONE, "A", "192.0.2.3")
    events = world.get("events?kind=endpoint.unresolved")["items"]
    assert [event["subject"].replace(". ", " ") for event in events] == [f"{ZONE} {LB}"]
    world.wait_for(f"geo.{ZONE}", "A", "198.51.100.1")
    world.wait_for_problem("resolver_disagrees", "ns1", is_present=False)
    world.point("lb", "192.0.2.4")
    world.wait_for(ZONE, "A", "192.0.2.4")
    world.wait_for_problem("host_unresolved", ZONE, is_present=False)
