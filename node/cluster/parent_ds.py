"""Find the DS records of a zone at the servers of its parent zone."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from node.dns_client import (
    NOERROR,
    NXDOMAIN,
    BadResponse,
    LookupFailed,
    ask,
    rcode_to_text,
    resolve_parent_servers,
)
from node.util.addresses import host_of, join, port_of
from node.util.egress import EgressPolicy
from node.zone.name import Name, format_name
from node.zone.rdata_text import rdata_from_wire
from node.zone.rrset import DS, BadRdata

SERVERS_MAX = 16
ADDRESSES_MAX = 4
"""Maximum number of addresses of one server; they are tried one after the other."""
QUERY_TIMEOUT_S = 3.0
LOOKUP_TIMEOUT_S = 30.0
RESOLVER_TTL_S = 86_400
"""The TTL that is assumed for DS records from a resolver, which does not show the original one."""


@dataclass(frozen=True, slots=True)
class ParentDs:
    """The DS records that all servers of the parent zone have."""

    rdatas: frozenset[bytes] = frozenset()
    ttl: int = 0


class DsUnknown(Exception):
    """The servers do not answer, or they disagree; the message says which."""

    def __init__(self, message: str, answers: Sequence[ParentDs] = ()) -> None:
        super().__init__(message)
        self.answers = answers
        """The DS records of each server that did answer."""


async def find_parent_ds(
    zone: Name, servers: Sequence[str] = (), egress: EgressPolicy | None = None
) -> ParentDs:
    """Query ``servers`` (``ip:port``), by default the name servers of the parent zone.

    The owner of the parent zone chooses the addresses of its name servers, so ``egress`` applies to them.
    Servers that disagree are an error: some resolvers still see the old records. Raises ``DsUnknown``.
    """
    try:
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            hosts = [[server] for server in servers] or await find_parent_servers(zone)
            policy = None if servers else egress or EgressPolicy()
            results = await asyncio.gather(*(_ask_host(zone, host, policy) for host in hosts[:SERVERS_MAX]))
    except TimeoutError:
        raise DsUnknown(f"the name servers above {format_name(zone)} took too long") from None
    except LookupFailed as error:
        raise DsUnknown(f"cannot find the name servers above {format_name(zone)}: {error}") from None
    answers = [result for result in results if isinstance(result, ParentDs)]
    if failures := [result for result in results if isinstance(result, str)]:
        raise DsUnknown(failures[0], answers)
    if len({answer.rdatas for answer in answers}) != 1:
        raise DsUnknown(f"the name servers above {format_name(zone)} have different DS records", answers)
    return ParentDs(answers[0].rdatas, max(answer.ttl for answer in answers))


async def find_parent_servers(zone: Name) -> list[list[str]]:
    """Return the addresses (``ip:port``) of each name server of the parent zone. Raises ``LookupFailed``."""
    hosts = []
    for addresses in await resolve_parent_servers(zone, SERVERS_MAX):
        # IPv4 comes first, because many machines have no IPv6 route to the Internet.
        addresses.sort(key=lambda address: ":" in address)
        hosts.append([join(address, 53) for address in addresses[:ADDRESSES_MAX]])
    return hosts


async def _ask_host(zone: Name, addresses: Sequence[str], egress: EgressPolicy | None) -> ParentDs | str:
    """Return the answer of the first address that gives one, or else why there is none."""
    reason = "it has no address"
    for address in addresses:
        if egress is not None and (refusal := egress.refusal(host_of(address), port_of(address))):
            reason = refusal
            continue
        try:
            return await ask_ds(zone, address)
        except TimeoutError:
            reason = "timed out"
        except (BadResponse, BadRdata, OSError) as error:
            reason = str(error) or type(error).__name__
    return f"the name server {', '.join(addresses)} did not say whether {format_name(zone)} has a DS: {reason}"


async def ask_ds(zone: Name, address: str) -> ParentDs:
    """Return the DS records at one address. Raises ``BadResponse``, ``BadRdata`` or ``OSError``."""
    response = await ask((host_of(address), port_of(address)), zone, DS, QUERY_TIMEOUT_S, edns=True)
    sections = response.read_sections()
    is_answer = response.has_question and (response.is_authoritative or response.offers_recursion)
    if sections.rcode not in (NOERROR, NXDOMAIN) or not is_answer:
        raise BadResponse(f"it answers {rcode_to_text(sections.rcode)}")
    records = [record for record in sections.answer if (record.name, record.type) == (zone, DS)]
    if not records:
        return ParentDs()
    rdatas = frozenset(rdata_from_wire(DS, record.rdata, 0, len(record.rdata)) for record in records)
    ttl = min(record.ttl for record in records) if response.is_authoritative else RESOLVER_TTL_S
    return ParentDs(rdatas, ttl)
