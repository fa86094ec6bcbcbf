"""A DNS server with client classes."""

import ipaddress
import struct

import dns.edns
import dns.message
import dns.name
from msgspec.structs import replace

from node.dns.classes import ClassViews
from node.dns.query_types import QueryClient, RespondSettings, Send, View
from node.dns.respond import respond
from node.dns.slots import SLOTS
from node.dns.worker.native import StreamReader
from node.dns.worker.policy import Policy
from node.health.check import Check
from node.health.service import Endpoint, SelectionMode, Service, SitePreference
from node.state.model.command import CastVotes, ChangeZone, Command, HealthVote, PutService
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.config_tables import dns_table
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.validator import validate
from tests.support.state.classes import KEYRING, with_classes
from tests.support.state.machine import WWW, ZONE, rrset

OFFICE = "10.1.2.3"
EU = "198.51.100.7"
US = "203.0.113.9"
OTHER = "192.0.2.99"
FRA = "192.0.2.1"
NYC = "192.0.2.2"
SIN = "192.0.2.3"


def by_site(prefer: SitePreference) -> PutService:
    endpoints = Endpoint(FRA, site="fra"), Endpoint(NYC, site="nyc"), Endpoint(SIN, site="sin")
    return PutService(Service(WWW, ZONE, Check("tcp", 80), endpoints, prefer=prefer))


def by_weight(label: str, selection: SelectionMode, prefer: SitePreference = "none") -> PutService:
    """Return a service with two IPv4 endpoints at fra, two at nyc, and two IPv6 endpoints without a site."""
    endpoints = (
        Endpoint(FRA, weight=3, site="fra"),
        Endpoint("192.0.2.11", weight=1, site="fra"),
        Endpoint(NYC, weight=2, site="nyc"),
        Endpoint("192.0.2.12", weight=2, site="nyc"),
        Endpoint("2001:db8::a", weight=1),
        Endpoint("2001:db8::b", weight=4),
    )
    fqdn = from_text(label, ZONE)
    return PutService(Service(fqdn, ZONE, Check("tcp", 80), endpoints, prefer=prefer, selection=selection))


def put(label: str, type_: str, text: str) -> ChangeZone:
    return ChangeZone(ZONE, (PutRRset(rrset(label, type_, text)),))


def question(label: str, type_: int = A, option: bytes | None = None, *, dnssec: bool = False) -> bytes:
    query = packet(from_text(label, ZONE), type_, edns=1232, dnssec=dnssec)
    return (
        query if option is None else query[:-2] + struct.pack("!3H", 4 + len(option), 8, len(option)) + option
    )


class Server:
    """A State, its table, and all ways to get an answer from them."""

    def __init__(self, *commands: Command, client_subnet: bool = True) -> None:
        self.cluster = with_classes(*commands)
        self.views = ClassViews("ns1", KEYRING)
        self.table = AnswerTable({})
        self.view = View({}, True, "ns1", RespondSettings(dns_table(client_subnet=client_subnet)))
        self.stream = StreamReader()
        self.stream.use_table(self.table.writer.heap.buffer)
        for reader in (self.table.native, self.stream):
            reader.set_policy(Policy(client_subnet=client_subnet))
        self.forwarded = 0
        self.do(None)

    def do(self, command: Command | None) -> None:
        changed = None if command is None else self.cluster.do(command).changed
        self.view = replace(
            self.view, zones=self.cluster.state.zones, classes=self.views.of(self.cluster.state)
        )
        self.table.writer.publish(self.view.zones, changed, classes=self.view.classes)

    def vote(self, address: str, *, up: bool) -> None:
        for node in ("ns1", "ns2"):
            self.do(CastVotes(node, (HealthVote(WWW, address, up),)))

    def respond(self, query: bytes, client: str, turn: int = 0) -> Send:
        outcome = respond(query, QueryClient(client, "udp"), self.view, turn)
        assert isinstance(outcome, Send)
        return outcome

    def ask(self, query: bytes, client: str) -> dns.message.Message:
        return dns.message.from_wire(self.compare(query, client))

    def compare(self, query: bytes, client: str) -> bytes:
        """Return the response after the compiled reader has agreed on it, over UDP and TCP."""
        address = ipaddress.ip_address(client).packed
        expected = self.respond(query, client).packet
        framed = bytearray(len(query).to_bytes(2) + query)
        answers = [self.table.answer(query, address), self.stream.answer_stream(framed, address, "tcp")[1][2:]]
        self.forwarded += not all(answers)
        for answer in filter(None, answers):
            # Each has its own counter for rotation and weights, so any turn may match.
            others = (self.respond(query, client, turn).packet for turn in range(1, 2 * SLOTS))
            assert answer == expected or answer in others, (query, client)
        return expected

    def data(self, label: str, client: str) -> str:
        response = self.ask(question(label), client)
        return " ".join(sorted(map(str, response.answer[-1]))) if response.answer else response.rcode().name

    def validate(self, response: dns.message.Message) -> None:
        keys = self.ask(question("@", 48), OTHER).answer[0]
        (asked,) = response.question
        validate(response, asked.name, asked.rdtype, keys.name, keys, self.cluster.state.signing[ZONE].time_s)
