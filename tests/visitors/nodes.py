"""The code under test: the state machine, and all that answers from its State. There are no sockets and no clocks."""

import ipaddress
import socket
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from types import SimpleNamespace
from typing import NamedTuple

import dns.message
import dns.rcode
import dns.rdata
from dns.rdatatype import CNAME, RRSIG

from node.api.changed_answers import find_changed_answers
from node.cluster.lease_ttl import LeaseAwareZones
from node.dns.classes import ClassView, ClassViews
from node.dns.explain import explain
from node.dns.lookup import Answer
from node.dns.query_types import QueryClient, RespondSettings, Stream, View
from node.dns.respond import look_up_for_client, respond
from node.dns.slots import SLOTS, slot_of_client
from node.dns.worker import native
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.machine import apply
from node.state.model.command import BatchCommand, Command, Entry, encode
from node.state.state import Accepted, Changed, Result, State
from node.state.write_caches import find_scope, find_write_records
from node.zone.dnssec.keys import Keyring
from node.zone.dnssec.signer import Signer
from node.zone.name import Name, from_text
from node.zone.rrset import type_from_text
from node.zone.zone import Zone
from tests.support.dns.answer_table import AnswerTable
from tests.support.dns.validator import validate
from tests.visitors.messages import Response, iter_records, make_query, read_response
from tests.visitors.world import zone_of

KEYRING = Keyring(bytes(32))
_SETTINGS = RespondSettings()
_read_name = cache(from_text)
_read_type = cache(type_from_text)

Question = tuple[str, str]
"""Name and type."""


class Resolver(NamedTuple):
    """A resolver that always asks the same node, from some address of its /8."""

    node: str
    site: str
    """The site of the node."""
    class_name: str
    network: int
    """The first byte of its addresses."""

    def client(self, slot: int) -> str:
        """Return an address of the resolver that gets this slot with ``selection = "sticky"``."""
        return _clients_by_slot(self.network)[slot]

    def __str__(self) -> str:
        return f"{self.node} for {self.class_name or 'other'} clients"


RESOLVERS = (
    Resolver("ns1", "fra", "us", 10),
    Resolver("ns2", "nyc", "office", 11),
    Resolver("ns3", "", "", 12),
)


@cache
def _clients_by_slot(network: int) -> dict[int, str]:
    clients: dict[int, str] = {}
    address = ipaddress.ip_address(f"{network}.0.0.1")
    while len(clients) < SLOTS:
        clients.setdefault(slot_of_client(address.packed)[0], str(address))
        address += 256
    return clients


def _look_up(view: View, resolver: Resolver, name: str, type_: str) -> Answer:
    question = (_read_name(name), _read_type(type_))
    address = socket.inet_aton(resolver.client(0))
    return look_up_for_client(view.zones, view.classes, *question, lambda: address).answer


def _pick_slots(answer: Answer) -> list[int]:
    """Return one slot for each variant of an answer by weight, as asking for all 1,024 would take too long."""
    slots = b"\0" if answer.choice is None else answer.choice.slots
    return [slots.index(variant) for variant in sorted(set(slots))]


def _respond(view: View, resolver: Resolver, query: bytes, answer: Answer) -> list[bytes]:
    """Return a response for each variant. The turn decides with ``weighted``, and the client with ``sticky``."""
    return [
        respond(query, QueryClient(resolver.client(slot), "udp"), view, slot).packet
        for slot in _pick_slots(answer)
    ]


class _Asked(NamedTuple):
    zone: Zone
    classes: ClassView
    answer: Answer
    packets: list[bytes]


class Nodes:
    """Three nodes that have applied the same log. The first one also has an answer table."""

    def __init__(self, format_: int) -> None:
        self.state = State(format=format_)
        self._before, self._changed = self.state, Changed()
        """The State before the last entry, and what that has changed."""
        self._is_changed = False
        self._zones = LeaseAwareZones(self, lambda: 0.0)
        self._class_views = {resolver: ClassViews(resolver.node, KEYRING) for resolver in RESOLVERS}
        self._table = None if native.load_library() is None else AnswerTable({})
        self._asked: dict[tuple[Resolver, Question], _Asked] = {}
        self._zones.subscribe(self._publish)

    def signer(self, zone: Name) -> Signer:
        """Stand in for ``Cluster.signer``."""
        return self.state.signing[zone].signer(zone, KEYRING, is_cached=True)

    def status(self) -> SimpleNamespace:
        """Stand in for ``Cluster.status``."""
        return SimpleNamespace(role="leader")

    def apply(self, command: Command, at_ms: int, *, allow_empty: bool = False) -> Result:
        data = encode(Entry(command, at_ms, allow_empty=allow_empty))
        applied = apply(self.state, self.state.index + 1, data, keyring=KEYRING)
        self._before, self.state, self._changed = self.state, applied.state, applied.changed
        self._is_changed = isinstance(applied.result, Accepted) and applied.result.changed
        self._zones.state_changed(self.state, applied.changed)
        return applied.result

    def _publish(self, zones: Mapping[Name, Zone], changed: Changed | None) -> None:
        if self._table is not None:
            self._table.writer.publish(zones, changed, classes=self._class_views[RESOLVERS[0]].of(self.state))

    def view(self, resolver: Resolver) -> View:
        classes = self._class_views[resolver].of(self.state)
        zones = self._zones.zones
        state = self.state
        return View(zones, True, resolver.node, _SETTINGS, state.zones, state=state, classes=classes)

    def ask_all(self, resolver: Resolver, questions: Iterable[Question]) -> dict[Question, set[Response]]:
        """Return every response that the resolver can get for each name and type."""
        view = self.view(resolver)
        responses = {}
        for question in questions:
            asked = self._ask(view, resolver, question)
            packets = list(asked.packets)
            if self._table is not None and resolver is RESOLVERS[0]:
                clients = (socket.inet_aton(resolver.client(slot)) for slot in _pick_slots(asked.answer))
                packets += (self._table.answer(make_query(*question), client) for client in clients)
            responses[question] = set(map(read_response, filter(None, packets)))
        return responses

    def _ask(self, view: View, resolver: Resolver, question: Question) -> _Asked:
        """Ask ``respond``, unless its inputs are the same as last time: most steps change few answers."""
        zone = view.zones[_read_name(zone_of(question[0]))]
        last = self._asked.get((resolver, question))
        if last is not None and last.zone is zone and last.classes is view.classes:
            return last
        answer = _look_up(view, resolver, *question)
        is_same = last is not None and last.answer == answer
        packets = last.packets if is_same else _respond(view, resolver, make_query(*question), answer)
        self._asked[resolver, question] = _Asked(zone, view.classes, answer, packets)
        return self._asked[resolver, question]

    def validate(self, resolver: Resolver, zone: str, name: str, type_: str) -> None:
        """Verify the signatures and denials of the responses from a signed zone. Raises ``Bogus``."""
        view = self.view(resolver)
        now_s = self.state.signing[from_text(zone)].time_s
        sent = respond(make_query(zone, "DNSKEY"), QueryClient(resolver.client(0), "udp"), view)
        keys = dns.message.from_wire(sent.packet).answer[0]
        query = make_query(name, type_, dnssec=True)
        for packet in _respond(view, resolver, query, _look_up(view, resolver, name, type_)):
            response = dns.message.from_wire(packet)
            (question,) = response.question
            # A response ends at a CNAME that a service selects, so it proves nothing about the target.
            is_cut = not response.authority and {rrset.rdtype for rrset in response.answer} == {CNAME, RRSIG}
            validate(response, question.name, CNAME if is_cut else question.rdtype, keys.name, keys, now_s)

    def list_changed_names(self) -> set[str]:
        """Return the names whose answers a dry run of the last entry lists."""
        return {row.name for row in find_changed_answers(self._before, self._before, self.state, self._changed)}

    def find_write_end_ms(self, command: Command, now_ms: int) -> int:
        """Return when ``--wait expired`` ends for the last entry, whose command this is."""
        scope = find_scope(self.state, self.state.index if self._is_changed else 0, [command])
        return max([now_ms, *(row.until_ms for row in find_write_records(self.state, scope, now_ms))])

    def plan_undo(self, index: int) -> Command:
        """Return the command with which ``qdns undo`` takes back the entry with this index."""
        return BatchCommand(plan_undo(self.state, find_entry(self.state.audit, index), lambda: None).steps)

    def transfer(self, query: bytes) -> Iterator[bytes]:
        outcome = respond(query, QueryClient("127.0.0.1", "tcp"), self.view(RESOLVERS[0]))
        assert isinstance(outcome, Stream), outcome
        return outcome.messages

    def explain(self, resolver: Resolver, name: str, type_: str) -> tuple[set[Response], Response]:
        """Return the responses for one client of the resolver, and what ``qdns explain`` says of them."""
        view = self.view(resolver)
        client = resolver.client(0)
        turns = _pick_slots(_look_up(view, resolver, name, type_))
        sent = (respond(make_query(name, type_), QueryClient(client, "udp"), view, turn) for turn in turns)
        explanation = explain(self.state, from_text(name), type_from_text(type_), client, node=resolver.node)
        records = (
            record
            for (owner, kind, text), ttl in zip(
                (row.split(" ", 2) for row in explanation.records), explanation.ttls, strict=True
            )
            for record in iter_records(owner[:-1], ttl, dns.rdata.from_text("IN", kind, text))
        )
        explained = Response(dns.rcode.to_text(explanation.rcode), frozenset(records))
        return {read_response(response.packet) for response in sent}, explained
