"""The wait for an ACME challenge asks each server in the NS records for the record itself."""

import asyncio
from typing import Any

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from node.api.waiting import all_servers, listed_servers
from node.api.waiting.progress import ServerProgress
from node.cluster.delegation_checks import DelegationChecks
from node.dns.server.notify import NotifySettings
from node.dns.server.secondary_monitor import SecondaryMonitor
from node.dns_client import LookupFailed
from node.state.model.command import PutZone
from node.util.egress import EgressPolicy
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api, FakeCluster
from tests.support.state.machine import rrset

CHALLENGE = rrset("_acme-challenge.example.org.", "TXT", "proof")
NODE = "198.51.100.1"
PROVIDER = "name server ns.provider.test"
FOUR = "192.88.99.50"
SIX = "3ffe:99::50"


class Internet:
    """The resolver and the name servers. No packet is sent."""

    def __init__(self) -> None:
        self.addresses: list[str] | None = [FOUR, SIX]
        self.texts: dict[str, str] = {}
        """The TXT record of each address that answers; an empty text for none, and REFUSED if it lacks the zone."""
        self.asked: set[str] = set()

    async def resolve(self, _host: str) -> list[str]:
        if self.addresses is None:
            raise LookupFailed("timed out")
        return self.addresses

    async def exchange(self, packet: bytes, server: tuple[str, int], _timeout_s: float) -> bytes:
        self.asked.add(server[0])
        text = self.texts.get(server[0])
        if text is None:
            raise TimeoutError
        response = dns.message.make_response(dns.message.from_wire(packet))
        response.set_rcode({"": dns.rcode.NXDOMAIN, "REFUSED": dns.rcode.REFUSED}.get(text, dns.rcode.NOERROR))
        if text != "REFUSED":
            response.flags |= dns.flags.AA
        if response.rcode() == dns.rcode.NOERROR:
            response.answer.append(dns.rrset.from_text(response.question[0].name, 1, "IN", "TXT", text))
        return response.to_wire()


@pytest.fixture(name="internet")
def _internet(monkeypatch: pytest.MonkeyPatch) -> Internet:
    async def ask_no_others(*_arguments: Any) -> tuple[ServerProgress, ...]:
        return (ServerProgress(),) * 3

    internet = Internet()
    monkeypatch.setattr(listed_servers, "resolve_addresses", internet.resolve)
    monkeypatch.setattr("node.dns_client.exchange_udp", internet.exchange)
    monkeypatch.setattr(all_servers, "_ask_servers", ask_no_others)
    return internet


def wait(primary_address: str = NODE) -> ServerProgress:
    cluster = FakeCluster()
    records = (
        rrset("example.org.", "NS", "ns1.example.org.", "ns.provider.test."),
        rrset("ns1.example.org.", "A", primary_address),
    )
    cluster.do(PutZone(ZONE, SETTINGS, records))
    settings = NotifySettings(own_addresses=frozenset([NODE]))
    monitor = SecondaryMonitor(
        lambda: cluster.state, lambda: settings, lambda: cluster.now_ms, EgressPolicy(), DelegationChecks()
    )
    return asyncio.run(
        all_servers.wait_for_records(Api(cluster, dns__monitor=monitor).context, {ZONE: [CHALLENGE]})
    )


@pytest.mark.parametrize("texts", [{FOUR: ""}, {FOUR: "other"}, {FOUR: "proof", SIX: ""}])
def test_provider_without_the_record_is_outdated(internet: Internet, texts: dict[str, str]) -> None:
    internet.texts = texts
    assert wait().outdated == {PROVIDER}


def test_one_address_that_answers_is_enough(internet: Internet) -> None:
    internet.texts = {FOUR: "proof"}
    assert wait().unconfirmed == {}


@pytest.mark.parametrize(("addresses", "texts"), [([FOUR], {}), ([FOUR], {FOUR: "REFUSED"}), (None, {})])
def test_server_that_gives_no_answer_is_not_outdated(
    internet: Internet, addresses: list[str] | None, texts: dict[str, str]
) -> None:
    internet.addresses = addresses
    internet.texts = texts
    progress = wait()
    assert set(progress.unconfirmed) == {PROVIDER}
    assert progress.outdated == set()


def test_primary_of_the_soa_is_asked_too(internet: Internet) -> None:
    internet.texts = {FOUR: "proof", "192.88.99.51": ""}
    assert wait("192.88.99.51").outdated == {"name server ns1.example.org"}


def test_nodes_and_private_results_of_lookups_are_not_asked(internet: Internet) -> None:
    internet.addresses = [NODE, "10.0.0.1"]
    assert wait().unconfirmed == {}
    assert internet.asked == set()
