"""Zones whose served records differ from the replicated ones."""

import dns.dnssec
import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from node.dns.explain import explain
from node.dns.lookup import lookup
from node.dns.query_types import QueryClient, RespondSettings, Send, Stream, View
from node.dns.respond import respond
from node.health.check import Check
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service
from node.state.model.command import CastVotes, ChangeZone, DeleteService, HealthVote, PutService
from node.state.model.command_types import DeleteRRset, PutRRset, SignZone
from node.zone.dnssec.keys import Keyring
from node.zone.name import Name, from_text
from node.zone.rrset import DNSKEY, SOA, A, make_rrset
from node.zone.zone import Replacement, new_zone, with_served_rrsets
from tests.support.cluster.leases import Node
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import query
from tests.support.state.hosts import unchecked
from tests.support.state.machine import ZONE as ORG
from tests.support.state.machine import rrset

ZONE = from_text("example")
DOWN = "192.0.2.66"
HOST = from_text("host.example")


def test_transfer_has_replicated_records() -> None:
    """Queries get the served ones. So all nodes transfer the same zone for a serial."""
    host = make_rrset(HOST, A, 60, [b"\xc0\x00\x02\x07"])
    zone = new_zone(ZONE, [make_rrset(ZONE, SOA, 5, [b"\x00\x00" + bytes(20)]), host], 1)
    served = with_served_rrsets(zone, [Replacement(HOST, A, None)])
    assert served.serial == zone.serial
    assert served.history == zone.history
    assert served.node(HOST) is None
    assert with_served_rrsets(served, [Replacement(HOST, A, host)]).digest == zone.digest
    view = View({ZONE: served}, True, "n1", RespondSettings(), {ZONE: zone})
    answer = respond(query("host.example. A"), QueryClient("127.0.0.1", "tcp"), view)
    assert isinstance(answer, Send)
    assert answer.rcode == 3
    transfer = respond(query("example. AXFR"), QueryClient("127.0.0.1", "tcp"), view)
    assert isinstance(transfer, Stream)
    assert host.rdatas[0] in b"".join(transfer.messages)


def lookup_kind(node: Node, table: AnswerTable, name: Name) -> str:
    """Return the kind of result for an A query; table, ``lookup`` and ``explain`` must agree."""
    kind = lookup(node.served.zones, name, A).kind.value[0]
    assert explain(node.state, name, A).kind == kind
    response = table.answer(packet(name, A))
    assert response is not None
    assert table.is_expected(packet(name, A), response)
    return kind


@pytest.mark.usefixtures("reader")
def test_service_without_addresses_gets_nodata() -> None:
    """RFC 8020: NXDOMAIN would hold for all types and all names below."""
    node = Node()
    table = AnswerTable(node.served.zones)
    node.served.subscribe(table.change)

    def kinds(*names: str) -> list[str]:
        return [lookup_kind(node, table, from_text(name)) for name in names]

    deep = "a.b.example.org"
    for name, addresses in ((deep, ()), ("*.wild.example.org", (DOWN,)), ("down.example.org", (DOWN,))):
        endpoints = tuple(map(Endpoint, addresses))
        service = Service(from_text(name), ORG, Check("tcp", 80), endpoints, fail_open=FailOpen(0))
        node.do(PutService(service))
    assert kinds(deep, "b.example.org") == ["nodata", "nodata"]
    assert kinds("x.wild.example.org", "down.example.org") == ["answer", "answer"]
    names = [from_text(each) for each in ("*.wild.example.org", "down.example.org")]
    node.do(CastVotes("ns1", tuple(HealthVote(each, DOWN, up=False) for each in names)))
    node.do(CastVotes("ns2", tuple(HealthVote(each, DOWN, up=False) for each in names)))
    assert kinds("x.wild.example.org", "down.example.org") == ["nodata", "nodata"]
    assert kinds("x.down.example.org") == ["nxdomain"]
    node.do(ChangeZone(ORG, (PutRRset(rrset("*", "A", "192.0.2.9")),)))
    assert kinds("down.example.org", "other.example.org") == ["nodata", "answer"]
    node.do(ChangeZone(ORG, (DeleteRRset(from_text("*.example.org"), A),)))
    for name in (deep, "*.wild.example.org", "down.example.org"):
        node.do(DeleteService(from_text(name)))
    assert set(kinds(deep, "b.example.org", "wild.example.org", "down.example.org")) == {"nxdomain"}
    assert node.served.zones is node.state.zones


@pytest.mark.usefixtures("reader")
@pytest.mark.parametrize("nsec3", [False, True])
def test_followers_of_a_lease_are_signed_in_the_table(nsec3: bool) -> None:
    """The workers answer with the falling TTL, and the signatures match it."""
    keyring = Keyring(b"0123456789abcdef0123456789abcdef")
    now_s = 1_900_000_000
    node = Node(keyring=keyring)
    node.do(SignZone(ORG, keyring.new_key(ORG), now_s, nsec3=nsec3))
    table = AnswerTable(node.served.zones)
    node.served.subscribe(table.change)
    node.put(20, ttl=600)
    node.do(unchecked("shop.example.org", "host.example.org", ttl=600))
    records = [("apex", "ALIAS", "shop"), ("apex", "HTTPS", "1 . ipv4hint=auto")]
    node.do(ChangeZone(ORG, tuple(PutRRset(rrset(*row, ttl=600)) for row in records)))

    def ask(name: str, type_: int) -> list[dns.rrset.RRset]:
        response = table.answer(packet(from_text(name), type_, edns=1232, dnssec=True))
        assert response is not None
        return dns.message.from_wire(response).answer

    ttls = []
    for step in range(6):
        node.pass_time(3)
        node.do(ChangeZone(ORG, (PutRRset(rrset("other", "TXT", f"step{step}")),)))
        keys = ask("example.org", DNSKEY)[0]
        ttls.append(ask("host.example.org", A)[0].ttl)
        for label, type_ in (("shop", A), ("apex", A), ("apex", dns.rdatatype.HTTPS)):
            answer, signatures = ask(f"{label}.example.org", type_)
            assert ttls[-1] == answer.ttl == signatures.ttl
            dns.dnssec.validate(answer, signatures, {keys.name: keys}, now=now_s)
    assert 1 == ttls[-1] < ttls[0]
