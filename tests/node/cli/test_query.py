"""``qdns query``: real DNS messages to small servers on loopback."""

import json
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from node.api_types.node_status import NodeStatus
from node.cli.node_lookup import dns_server
from node.cli.session import Session
from tests.node.cli.fake import Serve, scene
from tests.support.cli.results import Qdns
from tests.support.ports import free_port


class NameServer:
    """Answers with these addresses over UDP and TCP. With ``truncated``, only over TCP."""

    def __init__(self, addresses: tuple[str, ...], *, truncated: bool = False) -> None:
        self.addresses = addresses
        self.truncated = truncated
        self.port = free_port()
        self._tcp = socket.create_server(("127.0.0.1", self.port))
        self._udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._udp.bind(("127.0.0.1", self.port))
        self._stopping = False
        for each in (self._udp, self._tcp):
            each.settimeout(0.05)
        works = (self._serve_udp, self._serve_tcp)
        self._threads = [threading.Thread(target=work, daemon=True) for work in works]
        for thread in self._threads:
            thread.start()

    def _answer(self, packet: bytes, *, truncated: bool) -> bytes:
        query = dns.message.from_wire(packet)
        answer = dns.message.make_response(query)
        answer.flags |= dns.flags.AA | (dns.flags.TC if truncated else 0)
        question = query.question[0]
        if question.rdtype.name == "SOA":
            soa = "ns1.example.com. hostmaster.example.com. 2026112207 3600 600 604800 60"
            answer.answer.append(dns.rrset.from_text(question.name, 5, "IN", "SOA", soa))
        elif not self.addresses:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        elif not truncated:
            answer.answer.append(dns.rrset.from_text(question.name, 5, "IN", "A", *self.addresses))
        return answer.to_wire()

    def _while_running(self, serve: Callable[[], None]) -> None:
        while not self._stopping:
            try:
                serve()
            except TimeoutError:
                continue
            except OSError:
                return

    def _serve_udp(self) -> None:
        def once() -> None:
            packet, client = self._udp.recvfrom(4096)
            self._udp.sendto(self._answer(packet, truncated=self.truncated), client)

        self._while_running(once)

    def _serve_tcp(self) -> None:
        def once() -> None:
            stream, _ = self._tcp.accept()
            with stream:
                size = int.from_bytes(stream.recv(2))
                data = self._answer(stream.recv(size), truncated=False)
                stream.sendall(len(data).to_bytes(2) + data)

        self._while_running(once)

    def stop(self) -> None:
        self._stopping = True
        for thread in self._threads:
            thread.join(5)
        self._udp.close()
        self._tcp.close()


@pytest.fixture(name="name_servers")
def fixture_name_servers() -> Iterator[Callable[..., NameServer]]:
    started: list[NameServer] = []

    def start(*addresses: str, truncated: bool = False) -> NameServer:
        started.append(NameServer(addresses, truncated=truncated))
        return started[-1]

    yield start
    for each in started:
        each.stop()


def with_dns(*servers: NameServer | None) -> dict[str, Any]:
    """Return a status whose nodes answer DNS at these servers."""
    status = scene("healthy")["GET /v1/status"]["body"]
    nodes = [
        row | {"dns": [f"127.0.0.1:{server.port}"] if server is not None else [], "error": "connection refused"}
        for row, server in zip(status["nodes"], servers, strict=False)
    ]
    return {"GET /v1/status": {"body": status | {"nodes": nodes}}}


def test_query_of_one_node(qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]) -> None:
    serve(with_dns(name_servers("192.0.2.10", "192.0.2.11"), None, None))
    result = qdns("query", "www.example.com")
    head, *records = result.out.splitlines()
    assert head.startswith(";; NOERROR   qr aa rd   ns1 127.0.0.1:")
    expected = ["www.example.com.  5  A  192.0.2.10", "www.example.com.  5  A  192.0.2.11"]
    assert sorted(records) == expected


def test_order_of_node_and_type(qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]) -> None:
    serve(with_dns(None, name_servers("192.0.2.10"), None))
    for words in (("@ns2", "soa"), ("SOA", "@ns2")):
        row = json.loads(qdns("query", "example.com", *words, "--json").out)
        assert row["node"] == "ns2"
        assert row["answer"][0]["type"] == "SOA"


def test_truncated_response(qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]) -> None:
    """RFC 7766 section 5."""
    serve(with_dns(name_servers("192.0.2.10", truncated=True)))
    assert "192.0.2.10" in qdns("query", "www.example.com").out
    assert "192.0.2.10" in qdns("query", "www.example.com", "--tcp").out


def test_all_nodes_agree(qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]) -> None:
    serve(with_dns(name_servers("192.0.2.10", "192.0.2.11"), name_servers("192.0.2.11", "192.0.2.10"), None))
    result = qdns("query", "www.example.com", "--all", "--no-headers")
    assert result.code == 0
    first, second, third, verdict = result.out.splitlines()
    for name, line in (("ns1", first), ("ns2", second)):
        words = line.split()
        assert words[:3] == [name, "NOERROR", "2026112207"]
        assert set(words[3:5]) == {"192.0.2.10", "192.0.2.11"}
    assert third.split() == ["ns3", "-", "-", "connection", "refused"]
    assert verdict == "all nodes that answered agree"


def test_all_nodes_differ(qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]) -> None:
    serve(with_dns(name_servers("192.0.2.10"), name_servers(), None))
    result = qdns("query", "www.example.com", "--all")
    assert result.code == 12
    assert result.out.splitlines()[-1] == "! the answers differ"


@pytest.mark.parametrize(
    ("code", "words", "message"),
    [
        (4, ("www.example.com",), "error: ns1 did not answer: "),
        (4, ("www.example.com", "--all"), "error: no node answered"),
        (6, ("www.example.com", "@ns9"), 'error: no node "ns9" in this cluster'),
        (2, ("www.example.com", "A", "AAAA"), "error: a query has one name, one type and one @NODE"),
    ],
)
def test_query_errors(code: int, words: tuple[str, ...], message: str, qdns: Qdns, serve: Serve) -> None:
    serve(with_dns(None, None, None))
    result = qdns("query", *words)
    assert message in result.err
    assert result.code == code


@pytest.mark.parametrize("words", [(f"{'x' * 64}.example.com",), ("www.example.com", "BOGUS")])
def test_invalid_queries(
    words: tuple[str, ...], qdns: Qdns, serve: Serve, name_servers: Callable[..., NameServer]
) -> None:
    serve(with_dns(name_servers("192.0.2.10")))
    result = qdns("query", *words)
    assert result.code == 2
    assert "error: invalid query " in result.err


@pytest.mark.parametrize(
    ("listen", "api", "expected"),
    [
        ("192.0.2.1:53", "https://192.0.2.9:7380", "192.0.2.1:53"),
        ("0.0.0.0:53", "https://192.0.2.9:7380", "192.0.2.9:53"),
        ("[::]:53", "https://[2001:db8::9]:7380", "[2001:db8::9]:53"),
        ("0.0.0.0:53", "", "127.0.0.1:53"),
    ],
)
def test_address_of_a_node_that_listens_everywhere(listen: str, api: str, expected: str) -> None:
    assert dns_server(Session(), NodeStatus("ns1", dns=[listen], api=api)) == expected
