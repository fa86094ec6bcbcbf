"""A cluster state with three members, one zone and one service."""

from typing import get_args

from hypothesis import strategies as st

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.apply.push_targets import TARGET
from node.state.machine import apply
from node.state.model.command import (
    AddressReport,
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    DeleteService,
    Entry,
    HealthVote,
    Member,
    PutService,
    PutZone,
    ReportAddresses,
    Seed,
    ZoneSettings,
    encode,
)
from node.state.model.command_types import (
    DeleteRRset,
    NotificationOutcome,
    PutRRset,
    ReportNotification,
    ReportPush,
    Target,
)
from node.state.state import Applied, State
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.name import Name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from raft.formats import FORMAT
from tests.support.state.hosts import put_alias, unvalidated

ZONE = from_text("example.org")
WWW = from_text("www.example.org")
SETTINGS = ZoneSettings(nameservers=(from_text("ns1.example.org"),), contact=from_text("host.example.org"))


def rrset(name: str, type_: str, *texts: str, ttl: int = 60) -> RRset:
    number = type_from_text(type_)
    owner = from_text(name, ZONE)
    return make_rrset(owner, number, ttl, [rdata_from_text(number, text, ZONE) for text in texts])


def service(*addresses: str, fqdn: Name = WWW, **fields: object) -> Service:
    endpoints = tuple(Endpoint(unvalidated(address)) for address in addresses)
    return Service(fqdn=fqdn, zone=ZONE, check=Check("http", 80), endpoints=endpoints, **fields)  # type: ignore[arg-type]


class MemoryCluster:
    """The state of one replica, and the log entries that it applied."""

    def __init__(self, keyring: Keyring = NO_KEYRING) -> None:
        self.keyring = keyring
        self.state = State(format=FORMAT)
        self.log: list[bytes] = []

    def do(self, command: Command, at_ms: int = 1_000) -> Applied:
        """Apply a command as the next entry."""
        data = encode(Entry(command, at_ms, actor="test"))
        self.log.append(data)
        applied = apply(self.state, self.state.index + 1, data, keyring=self.keyring)
        self.state = applied.state
        return applied

    def addresses(self, type_: int = 1, name: Name = WWW) -> tuple[bytes, ...]:
        known = self.state.zones[ZONE].get(name, type_)
        return known.rdatas if known is not None else ()


def seeded() -> MemoryCluster:
    """Return a cluster with a zone and a service."""
    cluster = MemoryCluster()
    members = tuple(Member(name) for name in ("ns1", "ns2", "ns3"))
    endpoints = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
    cluster.do(Seed(members, (PutZone(ZONE, SETTINGS),), (service(*endpoints),)))
    return cluster


_LABELS = st.sampled_from(["a", "b", "a.b", "c.a.b", "*", "www", "@"])
_NODES = st.sampled_from(["ns1", "ns2", "ns3", "stranger"])
_ADDRESSES = st.sampled_from(["192.0.2.1", "192.0.2.2", "192.0.2.3"])
COMMANDS: st.SearchStrategy[Command] = st.one_of(
    st.builds(
        lambda n, i: ChangeZone(ZONE, (PutRRset(rrset(n, "A", f"192.0.2.{i}")),)), _LABELS, st.integers(1, 9)
    ),
    st.builds(lambda n: ChangeZone(ZONE, (PutRRset(rrset(n, "CNAME", "target")),)), _LABELS),
    st.builds(lambda n: ChangeZone(ZONE, (DeleteRRset(from_text(n, ZONE), 255),)), _LABELS),
    st.builds(lambda n, a, up: CastVotes(n, (HealthVote(WWW, a, up),)), _NODES, _ADDRESSES, st.booleans()),
    st.builds(ClearVotes, _NODES),
    st.builds(lambda k: PutService(service(*(f"192.0.2.{each}" for each in range(1, k)))), st.integers(1, 4)),
    st.just(DeleteService(WWW)),
    st.builds(
        lambda label, target: put_alias(from_text(label, ZONE), ZONE, target),
        _LABELS,
        st.sampled_from(["lb.cloud.example", "a.example.org", "www.example.org"]),
    ),
    st.builds(
        lambda node, addresses: ReportAddresses(
            node, (AddressReport(ZONE, "lb.cloud.example", tuple(addresses)),)
        ),
        _NODES,
        st.lists(_ADDRESSES, max_size=2),
    ),
    st.builds(lambda n: TARGET.put(Target(n, "rfc2136", "192.0.2.53:53")), st.sampled_from(["t1", "t2"])),
    st.builds(
        ReportNotification,
        st.sampled_from(["r1", "r2"]),
        _NODES,
        st.sampled_from(get_args(NotificationOutcome)),
        st.integers(0, 40),
    ),
    st.builds(lambda n, p, ok: ReportPush("t1", n, p, ok, "why"), _NODES, st.integers(0, 99), st.booleans()),
)
"""Any change of the seeded cluster."""
