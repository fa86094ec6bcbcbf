"""Asks the servers in a zone's NS records for a record.

A provider may serve a change long after its API has accepted it, and it has serials of its own. So only the record
itself shows that it has the change.
"""

import asyncio
from collections.abc import Sequence

from node.api.context import ApiContext
from node.api.waiting.progress import ServerProgress
from node.dns.sockets import ListenAddress
from node.dns_client import BadResponse, LookupFailed, encode_query, resolve_addresses, send_encoded
from node.state.name_servers import name_servers_at, own_addresses
from node.zone.name import Name, format_name, to_text
from node.zone.rrset import RRset

ANSWER_S = 2.0


async def ask_listed_servers(context: ApiContext, zone: Name, rrsets: Sequence[RRset]) -> ServerProgress:
    """Ask once whether the name servers of a zone, other than the nodes, serve these records."""
    state = context.state().whole
    progress = ServerProgress()
    hosts = name_servers_at(state.zones[zone], zone) if zone in state.zones else ()
    outside: dict[Name, list[str]] = {}

    async def look_up(host: Name) -> None:
        try:
            outside[host] = await resolve_addresses(to_text(host))
        except LookupFailed:
            progress.add_lagging(format_name(host), "its address cannot be looked up")

    async def ask(host: str, addresses: list[ListenAddress]) -> None:
        answers = await asyncio.gather(*(_serves(address, rrset) for address in addresses for rrset in rrsets))
        if False in answers:
            progress.add_lagging(host, f"it lacks the record, but is in the NS records of {format_name(zone)}")
            progress.outdated.add(host)
        elif True not in answers:  # one address is enough, as the node may lack IPv6
            progress.add_lagging(host, f"it does not answer for {format_name(zone)}")

    await asyncio.gather(*(look_up(host) for host in hosts if own_addresses(state, host) is None))
    servers = context.dns.monitor.find_listed_servers(state, zone, outside)
    await asyncio.gather(*(ask(format_name(host), addresses) for host, addresses in servers.items()))
    return progress


async def _serves(address: ListenAddress, rrset: RRset) -> bool | None:
    """Return whether a server has the records; None if a resolver would turn to another server."""
    query = encode_query(rrset.name, rrset.type)
    try:
        response = await send_encoded((address.host, address.port), query, rrset.name, rrset.type, ANSWER_S)
        served = {record.rdata for record in response.read_answer()}
    except OSError, BadResponse:
        return None
    return served.issuperset(rrset.rdatas) if response.is_authoritative else None
