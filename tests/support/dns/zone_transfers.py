"""Asks a name server for the serial and the records of a zone."""

import dns.exception
import dns.message
import dns.query
import dns.rcode
import dns.tsigkeyring
import dns.update
import dns.zone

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
