"""How ``qdns compare`` asks a server."""

import asyncio
import socketserver
import threading
from unittest.mock import Mock

import dns.message
import dns.name
import dns.rcode
import dns.rrset
import pytest
from msgspec import convert

from node.api_types.services import ServiceRow
from node.cli.output import Printer
from node.cli.terminal import Terminal
from node.migrate.compare import _answer, _read_variations, _Server, _show_differences, _Variation
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.ports import free_port


class _ShortConnection(socketserver.StreamRequestHandler):
    """Echoes two queries in reverse order, then closes."""

    def handle(self) -> None:
        queries = [self.rfile.read(int.from_bytes(self.rfile.read(2))) for _ in range(2)]
        self.wfile.write(b"".join(len(each).to_bytes(2) + each for each in reversed(queries)))


class _Datagram(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        self.wfile.write(self.rfile.read())


@pytest.mark.parametrize("has_tcp", [True, False])
def test_every_question_gets_its_response(has_tcp: bool) -> None:
    address = ("127.0.0.1", free_port())
    names = [dns.name.from_text(f"n{number}.test") for number in range(6)]
    server = (
        socketserver.TCPServer(address, _ShortConnection)
        if has_tcp
        else socketserver.UDPServer(address, _Datagram)
    )
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        responses = asyncio.run(_Server(address).ask([(name, 1) for name in names]))
        server.shutdown()
    assert [dns.name.from_wire(each, 12)[0] for each in responses] == names


def read_answer(rcode: int, *records: tuple[str, str, str]) -> object:
    response = dns.message.make_response(dns.message.make_query("www.a.test.", "A"))
    response.set_rcode(dns.rcode.Rcode(rcode))
    response.answer = [dns.rrset.from_text(name, 60, "IN", type_, data) for name, type_, data in records]
    return _answer(response.to_wire(), (dns.name.from_text("www.a.test."), 1))


def test_server_may_follow_a_cname_into_another_zone() -> None:
    cname = ("www.a.test.", "CNAME", "host.b.test.")
    ours = read_answer(dns.rcode.NOERROR, cname)
    assert read_answer(dns.rcode.NOERROR, cname, ("host.b.test.", "A", "192.0.2.1")) == ours
    assert read_answer(dns.rcode.NXDOMAIN, cname) == ours
    assert read_answer(dns.rcode.NOERROR, ("www.a.test.", "CNAME", "other.b.test.")) != ours


@pytest.mark.parametrize("key_length", [4, 400])
def test_differences_fit_the_terminal(key_length: int) -> None:
    theirs, ours = (f"300 257 3 8 {'A' * key_length}{end}" for end in "xy")
    lines: list[str] = []
    row = {"name": "example.org.", "type": "DNSKEY", "theirs": theirs, "ours": ours}
    _show_differences(Printer(Terminal(width=80), write=lines.append), [row])
    text = "\n".join(lines)
    assert max(map(len, lines)) <= 80
    assert (key_length == 4) == text.startswith("NAME")
    for answer in (theirs, ours):
        assert "".join(answer.split()) in "".join(text.split())


def test_cluster_without_zones_is_no_success(run_commands: RunCommands) -> None:
    *_, compared = run_commands(
        "service delete www.example.org --yes", "zone delete example.org --yes", "compare 192.0.2.53"
    )
    assert compared.code == 6
    assert "the cluster has no zones to compare" in compared.err


@pytest.mark.parametrize(
    ("ttl_min", "theirs", "ours", "is_allowed"),
    [(0, 60, 30, False), (10, 60, 10, True), (10, 30, 60, True), (10, 5, 60, False), (10, 60, 30, False)],
)
def test_lowered_ttl_is_no_difference(ttl_min: int, theirs: int, ours: int, is_allowed: bool) -> None:
    assert _Variation(ttl_min=ttl_min).allows_ttls(theirs, ours) == is_allowed


def test_names_above_a_weighted_pool_are_sampled(cluster: FakeCluster) -> None:
    api = Api(cluster)
    services = {
        "eu": {"endpoints": ["192.0.2.1", "192.0.2.2"], "selection": "weighted"},
        "region": {"endpoints": ["eu.example.org"]},
        "app": {"endpoints": ["region.example.org", "www.example.org"]},
    }
    for label, keys in services.items():
        api.put(f"/v1/services/{label}.example.org", json=keys | {"healthcheck": "none"}).raise_for_status()
    session = Mock()
    session.client.read_items.return_value = convert(api.get("/v1/services").json()["items"], list[ServiceRow])
    variations = _read_variations(session)
    assert {name[0].decode() for name in variations if variations[name].is_weighted} == set(services)
