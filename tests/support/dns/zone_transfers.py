"""Asks a name server for the serial and the records of a zone, or transfers a zone without a server."""

import dns.exception
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsigkeyring
import dns.update
import dns.xfr
import dns.zone

from node.dns.query import parse
from node.dns.transfer import axfr, ixfr
from node.zone.name import to_text
from node.zone.rrset import SOA
from node.zone.zone import Zone
from tests.support.nodes import DNS_PORT, ask
from tests.support.servers import TSIG_NAME, TSIG_SECRET

ZONE = "example.org."

KEYRING = dns.tsigkeyring.from_text({TSIG_NAME: ("hmac-sha256", TSIG_SECRET)})


def serial(address: str, port: int) -> int | None:
    found = ask(address, port, "example.org", "SOA")
    return int(next(iter(found)).split()[2]) if found else None


def transfer(address: str, port: int) -> dns.zone.Zone:
    zone = dns.zone.Zone(ZONE)
    query = dns.message.make_query(ZONE, "AXFR")
    if port == DNS_PORT:
        query.use_tsig(KEYRING, TSIG_NAME)
    dns.query.inbound_xfr(address, zone, query=query, port=port, timeout=10)
    return zone


def secondary_records(zone: dns.zone.Zone) -> set[tuple[str, str, int, str]]:
    return {
        (str(name), dns.rdatatype.to_text(rdata.rdtype), ttl, rdata.to_text())
        for name, ttl, rdata in zone.iterate_rdatas()
    }


def transfer_in_memory(zone: Zone, secondary: dns.zone.Zone, serial: int | None, limit: int = 700) -> None:
    """Transfer the zone to dnspython's, by IXFR from a serial or by AXFR."""
    type_ = dns.rdatatype.AXFR if serial is None else dns.rdatatype.IXFR
    request = dns.message.make_query(to_text(zone.name), type_)
    parsed = parse(request.to_wire())
    assert parsed is not None
    soa = zone.get(zone.name, SOA)
    assert soa is not None
    messages = axfr(parsed, zone, soa, limit) if serial is None else ixfr(parsed, zone, soa, serial, limit)
    inbound = dns.xfr.Inbound(secondary, type_, serial)
    done = False
    with inbound:
        for data in messages:
            assert not done, "messages follow the end"
            assert len(data) <= limit
            done = inbound.process_message(dns.message.from_wire(data, xfr=True, one_rr_per_rrset=True))
    assert done, "the transfer has no end"
