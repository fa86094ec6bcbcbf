"""Looks up the IP addresses of host names at recursive resolvers, as a stub resolver (RFC 1034 section 5.3.1).

Names are absolute: search domains and ``/etc/hosts`` do not apply, as they would not for the clients of a zone.
"""

import asyncio
import os
import time
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from node.dns_client import (
    NOERROR,
    NXDOMAIN,
    BadResponse,
    ReceivedResponse,
    ResponseRecord,
    Sections,
    ServerAddress,
    ask,
    rcode_to_text,
    read_system_resolvers,
)
from node.util.addresses import host_of, join, port_of
from node.util.threads import run_in_own_thread
from node.zone.name import Name, from_text, is_within
from node.zone.rrset import AAAA, CNAME, NS, SOA, A

CNAMES_MAX = 16
"""Maximum number of CNAME records in a chain."""
RECORDS_MAX = 256
"""Maximum number of records in a response. Its author may be hostile, and reading 4,000 would block the event loop."""
_ATTEMPTS_MIN = 2
_ATTEMPTS_MAX = 3
_REREAD_S = 10.0
"""Seconds after which ``resolv.conf`` is read again: DHCP clients and VPNs rewrite it."""
_IN = 1
_LOCALHOST = from_text("localhost")
_LOOPBACK = {A: "127.0.0.1", AAAA: "::1"}
_ADDRESS_BYTES = {A: 4, AAAA: 16}
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_BROADCAST = IPv4Address("255.255.255.255")
_NO_TTL = 2**31


class AddressAnswer(NamedTuple):
    """The result of a lookup of one address family."""

    addresses: tuple[str, ...] = ()
    """Sorted; empty if the name has none, or with an ``error``."""
    ttl_s: int = 0
    """The lowest TTL of the records that lead to the result; without addresses, the negative TTL (RFC 2308)."""
    cnames: tuple[Name, ...] = ()
    """The targets of the CNAME records that were followed."""
    is_nxdomain: bool = False
    is_loop: bool = False
    """Whether the CNAME records form a loop, or are more than ``CNAMES_MAX``."""
    error: str = ""
    """Why there is no result, such as a timeout or SERVFAIL."""
    is_link_local: bool = False
    """Whether the ``error`` is that a resolver had only link-local addresses."""


class _NoResult(Exception):
    """A resolver gave no usable response; the message says why."""


class _LinkLocal(_NoResult):
    """The response has only link-local addresses."""


class Resolver:
    """Asks the configured resolvers, or those of the system. Use it in one event loop."""

    def __init__(self, servers: Sequence[str] = ()) -> None:
        self._configured: list[ServerAddress] = []
        self._system: list[ServerAddress] = []
        self._reread_at_s = 0.0
        self._reading = asyncio.Lock()
        self._last_good: ServerAddress | None = None
        self.set_servers(servers)

    def set_servers(self, servers: Sequence[str]) -> None:
        """Use these ``ip:port`` from now on; without any, the resolvers of the system."""
        self._configured = [(host_of(server), port_of(server)) for server in servers]
        self._reread_at_s = 0.0
        self._last_good = None

    async def look_up(self, name: Name, type_: int, timeout_s: float) -> AddressAnswer:
        """Return the records of type A or AAAA within ``timeout_s``. Never raises for a fault of a resolver."""
        if is_within(name, _LOCALHOST):  # resolvers are not asked for these names (RFC 6761 section 6.3)
            return AddressAnswer((_LOOPBACK[type_],), _NO_TTL)
        errors = []
        is_link_local = False
        servers = await self._servers()
        if not servers:
            return AddressAnswer(error="the system has no resolver")
        # A single server is asked twice, since a datagram may be lost.
        attempts = min(max(len(servers), _ATTEMPTS_MIN), _ATTEMPTS_MAX)
        for server in (servers * attempts)[:attempts]:
            try:
                async with asyncio.timeout(timeout_s / attempts):
                    answer = await _follow_chain(server, name, type_, timeout_s)
            except TimeoutError:
                reason = "no response"
            except OSError as error:
                reason = os.strerror(error.errno).lower() if error.errno else str(error)
            except (BadResponse, _NoResult) as error:
                reason = str(error)
                is_link_local |= isinstance(error, _LinkLocal)
            else:
                self._last_good = server
                return answer
            errors.append(f"{join(*server)}: {reason}")
        return AddressAnswer(error="; ".join(dict.fromkeys(errors)), is_link_local=is_link_local)

    async def _servers(self) -> list[ServerAddress]:
        """Return the resolvers, first the one that answered last: a dead one must not delay every lookup."""
        if not self._configured:
            async with self._reading:
                if time.monotonic() >= self._reread_at_s:
                    self._system = await run_in_own_thread(self, read_system_resolvers)
                    self._reread_at_s = time.monotonic() + _REREAD_S
        return sorted(self._configured or self._system, key=lambda server: server != self._last_good)


async def _follow_chain(server: ServerAddress, name: Name, type_: int, timeout_s: float) -> AddressAnswer:
    """Ask one server, and again for the end of a chain that it left unfinished.

    Only records of the names in the chain count (RFC 5452 section 6). A chain that comes back to one of its names,
    or is too long, has no addresses. Raises ``OSError``, ``TimeoutError``, ``BadResponse`` or ``_NoResult``.
    """
    chain = [name]
    ttl_s = _NO_TTL
    while True:
        asked = chain[-1]
        response = await ask(server, asked, type_, timeout_s, edns=True)
        sections = _read_result(response)

        cnames = {record.name: record for record in _records_of(sections, CNAME)}
        while cname := cnames.get(chain[-1]):
            target = Name(cname.rdata.lower())
            ttl_s = min(ttl_s, cname.ttl)
            if target in chain or len(chain) > CNAMES_MAX:
                return AddressAnswer((), ttl_s, (*chain[1:], target), is_loop=True)
            chain.append(target)

        matching = [record for record in _records_of(sections, type_) if record.name == chain[-1]]
        if matching:
            ttl_s = min(ttl_s, *(record.ttl for record in matching))
            return AddressAnswer(_read_addresses(matching), ttl_s, tuple(chain[1:]))

        negative_ttl_s = _find_negative_ttl(sections.authority)
        is_nxdomain = sections.rcode == NXDOMAIN
        if negative_ttl_s is None and not is_nxdomain:  # the server does not say that there are no addresses
            if chain[-1] != asked:
                continue
            if _is_referral(response, sections.authority):
                raise _NoResult("the server does not resolve names")
        return AddressAnswer((), min(ttl_s, negative_ttl_s or 0), tuple(chain[1:]), is_nxdomain)


def _read_result(response: ReceivedResponse) -> Sections:
    """Return the sections of a complete answer or negative response. Raises ``BadResponse`` or ``_NoResult``."""
    if response.record_count > RECORDS_MAX:
        raise _NoResult(f"the response has more than {RECORDS_MAX} records")
    sections = response.read_sections()
    if sections.rcode not in (NOERROR, NXDOMAIN):
        raise _NoResult(rcode_to_text(sections.rcode))
    if not response.has_question or response.is_truncated:
        raise _NoResult("the response is incomplete")
    return sections


def _records_of(sections: Sections, type_: int) -> list[ResponseRecord]:
    return [record for record in sections.answer if record.class_ == _IN and record.type == type_]


def _find_negative_ttl(authority: list[ResponseRecord]) -> int | None:
    """Return the lower of the SOA's TTL and its minimum field (RFC 2308 section 5); None without an SOA."""
    for record in authority:
        if record.type == SOA:
            return min(record.ttl, int.from_bytes(record.rdata[-4:]))
    return None


def _is_referral(response: ReceivedResponse, authority: list[ResponseRecord]) -> bool:
    """Return whether a response without answer and SOA record says nothing about the name (RFC 2308 section 2.2.1)."""
    if response.is_authoritative:
        return False
    return not response.offers_recursion or any(record.type == NS for record in authority)


def _read_addresses(records: list[ResponseRecord]) -> tuple[str, ...]:
    """Return the sorted addresses, without IPv4 addresses in IPv6 form and those that no server can have.

    Raises ``BadResponse``, or ``_NoResult`` if there are only the latter: a filtering resolver answers 0.0.0.0 and ::
    for a name on its lists, which says nothing about the name's addresses.
    """
    if any(len(record.rdata) != _ADDRESS_BYTES[record.type] for record in records):
        raise BadResponse("an address of the response has the wrong length")
    rdatas = sorted({record.rdata for record in records if not record.rdata.startswith(_IPV4_MAPPED)})
    addresses = list(map(ip_address, rdatas))
    usable = tuple(str(address) for address in addresses if _is_usable(address))
    if addresses and not usable:
        failure = _LinkLocal if all(address.is_link_local for address in addresses) else _NoResult
        raise failure(f"the answer {addresses[0]} is not the address of a server")
    return usable


def _is_usable(address: IPv4Address | IPv6Address) -> bool:
    return not (
        address.is_unspecified or address.is_multicast or address.is_link_local or address == _BROADCAST
    )
