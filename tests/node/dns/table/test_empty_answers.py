"""While a service lacks addresses, resolvers may cache that only for its TTL."""

from itertools import product

import dns.message
import pytest
from msgspec.structs import replace

from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import AAAA, ANY, DS, NSEC, NSEC3, SOA, TXT, A
from tests.support.cluster.leases import Node
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.validator import validate
from tests.support.state.classes import KEYRING, SIGN
from tests.support.state.hosts import unchecked
from tests.support.state.machine import ZONE, rrset

DNSKEY = 48
HTTPS = 65
IPV4 = "192.0.2.1"
IPV6 = "2001:db8::1"


@pytest.mark.usefixtures("reader")
@pytest.mark.parametrize("denial", [None, NSEC, NSEC3])
@pytest.mark.parametrize("fqdn", ["shop.example.org", "example.org", "*.eu.example.org"])
def test_empty_answer_has_the_ttl_of_the_service(fqdn: str, denial: int | None) -> None:
    node = Node(keyring=KEYRING)
    asked = from_text(fqdn.replace("*", "any"))
    if denial is not None:
        node.do(replace(SIGN, nsec3=denial == NSEC3))
    table = AnswerTable(node.served.zones)
    node.served.subscribe(table.change)

    def negative_ttls(type_: int) -> set[int]:
        """Return the TTLs of the SOA and of the proof for the name, after a check of the answer table."""
        for other, dnssec in product((A, AAAA, TXT, HTTPS, DS, SOA, ANY), (False, True)):
            query = packet(asked, other, edns=1232, dnssec=dnssec)
            prepared = table.answer(query)
            assert prepared is None or table.is_expected(query, prepared)
        query = packet(asked, type_, edns=1232, dnssec=True)
        assert "*" in fqdn or table.answer(query) is not None
        response = dns.message.from_wire(table.expected(query)[0])
        assert response.rcode() == 0
        assert response.answer == []
        if denial is not None:
            keys = dns.message.from_wire(table.expected(packet(ZONE, DNSKEY, edns=1232))[0]).answer[0]
            validate(
                response, response.question[0].name, type_, keys.name, keys, node.state.signing[ZONE].time_s
            )
        proofs = [rrset.ttl for rrset in response.authority if rrset.rdtype == denial]
        return {response.authority[0].ttl, min(proofs, default=response.authority[0].ttl)}

    node.do(unchecked(fqdn, IPV4, ttl=7))
    assert negative_ttls(AAAA) == {60}  # it never had any
    node.do(unchecked(fqdn, IPV6, ttl=7))
    assert negative_ttls(A) == {7}
    node.do(ChangeZone(ZONE, (PutRRset(rrset("other", "A", IPV4)),)))  # a new serial
    assert negative_ttls(A) == {7}
    rebuilt = AnswerTable(node.served.zones)
    missing = packet(from_text("missing.example.org"), A)
    assert rebuilt.is_expected(missing, rebuilt.answer(missing) or b"")
    node.do(unchecked(fqdn, IPV4, ttl=9))
    assert negative_ttls(AAAA) == {9}
    node.do(unchecked(fqdn, IPV6, ttl=900))
    assert negative_ttls(A) == {60}  # never more than the zone's negative TTL
    node.do(unchecked(fqdn, IPV4, IPV6, ttl=9))
    assert negative_ttls(TXT) == {60}
    assert node.served.zones is node.state.zones
