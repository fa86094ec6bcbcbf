"""Queries to the servers of the parent zone."""

import asyncio
import contextlib
from ipaddress import ip_network
from typing import Any
from unittest.mock import AsyncMock

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from node.cluster.parent_ds import DsUnknown, ParentDs, find_parent_ds
from node.util.egress import EgressPolicy
from node.zone.name import from_text

ZONE = from_text("example.org")
DS = "12345 13 2 " + "ab" * 32


class Server(asyncio.DatagramProtocol):
    """Answers each query with these DS records."""

    def __init__(
        self, *records: str, rcode: dns.rcode.Rcode = dns.rcode.NOERROR, flags: dns.flags.Flag = dns.flags.AA
    ) -> None:
        self._records = records
        self._rcode = rcode
        self._flags = flags

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        response = dns.message.make_response(dns.message.from_wire(data))
        response.flags |= self._flags
        response.set_rcode(self._rcode)
        if self._records:
            response.answer.append(dns.rrset.from_text("example.org.", 600, "IN", "DS", *self._records))
        self._transport.sendto(response.to_wire(), addr)


def with_servers(*servers: Server) -> ParentDs:
    """Query these servers."""

    async def query() -> ParentDs:
        loop = asyncio.get_running_loop()
        addresses = []
        for server in servers:
            transport, _ = await loop.create_datagram_endpoint(lambda each=server: each, ("127.0.0.1", 0))
            addresses.append("{}:{}".format(*transport.get_extra_info("sockname")))
        return await find_parent_ds(ZONE, addresses)

    return asyncio.run(query())


def test_parent_servers_from_dns_get_no_query_on_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    async def query() -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(Server, local_addr=("127.0.0.1", 0))
        addresses = [[f"127.0.0.1:{transport.get_extra_info('sockname')[1]}"]]
        monkeypatch.setattr("node.cluster.parent_ds.find_parent_servers", AsyncMock(return_value=addresses))
        zone = from_text("example.org")
        with contextlib.closing(transport):
            with pytest.raises(DsUnknown, match="is a loopback address"):
                await find_parent_ds(zone)
            assert await find_parent_ds(zone, egress=EgressPolicy([ip_network("127.0.0.1")])) == ParentDs()

    asyncio.run(query())


def test_all_servers_have_the_same_ds() -> None:
    found = with_servers(Server(DS), Server(DS))
    assert {int.from_bytes(rdata[:2]) for rdata in found.rdatas} == {12345}
    assert found.ttl == 600
    assert with_servers(Server(), Server(rcode=dns.rcode.NXDOMAIN)) == ParentDs()


def test_remaining_ttl_of_a_resolver_is_not_believed() -> None:
    """Other caches may have fetched the DS later, and keep it for much longer."""
    assert with_servers(Server(DS, flags=dns.flags.RA)).ttl == 86_400


@pytest.mark.parametrize(
    ("other", "reason"), [(Server(), "different DS records"), (Server(rcode=dns.rcode.REFUSED), "REFUSED")]
)
def test_a_different_answer_decides_nothing(other: Server, reason: str) -> None:
    with pytest.raises(DsUnknown, match=reason):
        with_servers(Server(DS), other)


@pytest.mark.parametrize(("other", "sizes"), [(Server(), [1, 0]), (Server(rcode=dns.rcode.REFUSED), [1])])
def test_error_has_the_answers_that_came(other: Server, sizes: list[int]) -> None:
    with pytest.raises(DsUnknown) as raised:
        with_servers(Server(DS), other)
    assert [len(answer.rdatas) for answer in raised.value.answers] == sizes
