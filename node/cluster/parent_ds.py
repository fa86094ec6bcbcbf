"""Find the DS records of a zone at the servers of its parent zone."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import dns.exception
import dns.flags
import dns.name
import dns.rcode
import dns.rdataclass
import dns.rdatatype

from node.addresses import host_of, join, port_of
from node.egress import EgressPolicy
from node.zone.name import Name, plain
from node.zone.rrset import dnspython_name

SERVERS_MAX = 16
ADDRESSES_MAX = 4
"""Of one server; they are tried one after the other."""
QUERY_TIMEOUT_S = 3.0
LOOKUP_TIMEOUT_S = 30.0
RESOLVER_TTL_S = 86_400
"""Assumed for DS records from a resolver, which does not show the original TTL."""


class DsUnknown(Exception):
    """The servers do not answer, or they disagree; the message says which."""


@dataclass(frozen=True, slots=True)
class ParentDs:
    """The DS records that all servers of the parent zone have."""

    rdatas: frozenset[bytes] = frozenset()
    ttl: int = 0


async def find_parent_ds(
    zone: Name, servers: Sequence[str] = (), egress: EgressPolicy | None = None
) -> ParentDs:
    """Query ``servers`` (``ip:port``), by default the name servers of the parent zone.

    The owner of the parent zone chooses the addresses of its name servers, so ``egress`` applies to them.
    Servers that disagree are an error: some resolvers still see the old records. Raises ``DsUnknown``.
    """
    try:
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            hosts = [[each] for each in servers] or await _parent_servers(zone)
            policy = None if servers else egress or EgressPolicy()
            answers = await asyncio.gather(*(_ask_host(zone, host, policy) for host in hosts[:SERVERS_MAX]))
    except TimeoutError:
        raise DsUnknown(f"the name servers above {plain(zone)} took too long") from None
    except (dns.exception.DNSException, OSError) as error:
        raise DsUnknown(f"cannot find the name servers above {plain(zone)}: {error}") from None
    if len({answer.rdatas for answer in answers}) != 1:
        raise DsUnknown(f"the name servers above {plain(zone)} have different DS records")
    return ParentDs(answers[0].rdatas, max(answer.ttl for answer in answers))


async def _parent_servers(zone: Name) -> list[list[str]]:
    """Return the addresses of each name server of the parent zone. Raises ``DNSException``."""
    import dns.asyncresolver  # noqa: PLC0415 - few nodes need its memory

    resolver = dns.asyncresolver.Resolver()
    above = dnspython_name(zone).parent()
    parent = await dns.asyncresolver.zone_for_name(above, resolver=resolver)
    names = [record.target for record in await resolver.resolve(parent, "NS")]
    found = await asyncio.gather(*(resolver.resolve_name(name) for name in names[:SERVERS_MAX]))
    return [[join(address, 53) for address in _ipv4_first(answers.addresses())] for answers in found]


def _ipv4_first(addresses: Iterable[str]) -> list[str]:
    """Many machines have no IPv6 route to the Internet."""
    return sorted(addresses, key=lambda address: ":" in address)[:ADDRESSES_MAX]


async def _ask_host(zone: Name, addresses: Sequence[str], egress: EgressPolicy | None) -> ParentDs:
    """Return the answer of the first address that gives one. Raises ``DsUnknown``."""
    reason = "it has no address"
    for address in addresses:
        if egress is not None and (refusal := egress.refusal(host_of(address), port_of(address))):
            reason = refusal
            continue
        try:
            return await _ask(zone, address)
        except (dns.exception.DNSException, OSError, EOFError) as error:
            reason = str(error) or type(error).__name__
    raise DsUnknown(f"the name server {', '.join(addresses)} does not say if {plain(zone)} has a DS: {reason}")


async def _ask(zone: Name, address: str) -> ParentDs:
    """Raises ``DNSException``, ``OSError``, ``EOFError``."""
    import dns.asyncquery  # noqa: PLC0415 - few nodes need its memory
    import dns.message  # noqa: PLC0415

    name = dnspython_name(zone)
    query = dns.message.make_query(
        name, dns.rdatatype.DS, use_edns=True
    )  # recursion desired: it may be a resolver
    response, _ = await dns.asyncquery.udp_with_fallback(
        query, host_of(address), QUERY_TIMEOUT_S, port_of(address)
    )
    is_authoritative = bool(response.flags & dns.flags.AA)
    is_answer = is_authoritative or bool(response.flags & dns.flags.RA)
    if response.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN) or not is_answer:
        raise EOFError(f"it answers {dns.rcode.to_text(response.rcode())}")
    rrset = response.get_rrset(response.answer, name, dns.rdataclass.IN, dns.rdatatype.DS)
    if rrset is None:
        return ParentDs()
    ttl = rrset.ttl if is_authoritative else RESOLVER_TTL_S
    return ParentDs(frozenset(record.to_wire() for record in rrset), ttl)
