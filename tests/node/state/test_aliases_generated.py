"""Random commands keep ALIAS records, their rows and their addresses consistent."""

import random
from collections.abc import Iterable

import pytest
from msgspec.structs import replace

from node.dns.transfer import _change_records, _zone_records, changes_since
from node.state import snapshot
from node.state.apply.aliases import read_alias
from node.state.apply.quotas import with_usage
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.changes.audit import read_changes
from node.state.changes.audit_log import find_entry
from node.state.changes.undo import plan_undo
from node.state.model.command import (
    AddressReport,
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutZone,
    ReportAddresses,
    StageImport,
    Step,
)
from node.state.model.command_types import (
    AddRdatas,
    Change,
    DeleteRRset,
    LeaseRequest,
    PutRRset,
    RemoveRdatas,
    SignZone,
)
from node.state.model.secondary_types import FinishRefresh, PromoteZone, SecondaryZone
from node.state.publishers import find_publisher, get_publisher, record_values
from node.state.state import Accepted, State
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, DNAME, NS, SOA, A, RRset
from node.zone.zone import Zone
from tests.support.state import signing
from tests.support.state.commands import restored
from tests.support.state.hosts import COM, KEYRING, NODES, ORG, SETTINGS, HostCluster, pool, record

CHILD = from_text("b.example.org")
ZONES = (ORG, ORG, ORG, COM, COM, CHILD)
OUTSIDE = (("one.example.net", ("198.51.100.1", "2001:db8::1")), ("two.example.net", ("198.51.100.2",)))
WRITTEN = "written by a client"
"""The comment of all records that commands bring. So addresses without it are derived."""


class _Commands:
    """Makes commands for a few names, so that they often collide."""

    def __init__(self, seed: int, cluster: HostCluster) -> None:
        self.random = random.Random(seed)
        self.cluster = cluster

    def name(self, zone: Name) -> Name:
        return from_text(self.random.choice(("@", "a", "a", "a", "b", "c.b", "*")), zone)

    def rrset(self, zone: Name) -> RRset:
        choice = self.random.choice
        type_ = choice(("ALIAS",) * 8 + ("A", "A", "AAAA", "CNAME", "NS", "DNAME", "TXT", "HTTPS"))
        own_target = format_name(self.name(choice(ZONES))).replace("*", "any")
        target = choice(
            ("one.example.net", "one.example.net", "two.example.net", "none.example.net", own_target)
        )
        text = {"A": "192.0.2.1", "AAAA": "2001:db8::80", "HTTPS": "1 . ipv4hint=auto"}.get(type_, target)
        (change,) = record(format_name(self.name(zone)), type_, text).changes
        is_disabled = self.random.random() < 0.1
        return replace(change.rrset, ttl=choice((60, 60, 30)), comments=WRITTEN, disabled=is_disabled)

    def changes(self, zone: Name) -> tuple[Change, ...]:
        changes: list[Change] = []
        for _ in range(self.random.choice((1, 1, 2, 3))):
            rrset = self.rrset(zone)
            deleted_type = self.random.choice((A, AAAA, ALIAS, ALIAS, ANY, CNAME, NS, DNAME))
            if self.random.random() < 0.5:
                changes.append(DeleteRRset(rrset.name, deleted_type))
            if self.random.random() < 0.7:
                changes.append(self.random.choice((PutRRset, PutRRset, AddRdatas, RemoveRdatas))(rrset))
        return tuple(changes)

    def step(self) -> Step:
        zone = self.random.choice(ZONES)
        name = self.name(zone)
        changes = self.changes(zone)
        lease = LeaseRequest(self.random.choice((LeaseKey(zone, name), LeaseKey(zone, name, A))), 5)
        staged = self.cluster.state.imports.get(format_name(zone))
        parts = 0 if staged is None else staged.parts
        create = None if zone in self.cluster.state.zones else SETTINGS
        service = replace(pool(format_name(name), "192.0.2.2").service, zone=zone)
        weights = {
            ChangeZone(zone, changes, first_addresses=OUTSIDE): 16,
            ChangeZone(zone, changes, leases=(lease,), first_addresses=OUTSIDE): 2,
            PutZone(zone, SETTINGS, (self.rrset(zone),), first_addresses=OUTSIDE): 4,
            DeleteZone(zone): 1,
            StageImport(format_name(zone), zone, parts, changes, create=create): 10,
            CommitImport(zone, format_name(zone), parts, first_addresses=OUTSIDE): 5,
            replace(pool(format_name(name)), service=service): 1,
            DeleteService(name): 2,
            SECONDARY_ZONE.put(SecondaryZone(COM, ("192.0.2.53:53",))): 2,
            PromoteZone(COM): 2,
        }
        return self.random.choices(list(weights), list(weights.values()))[0]

    def command(self) -> Command:
        state = self.cluster.state
        draw = self.random.random()
        if draw < 0.15:
            return BatchCommand((self.step(), self.step()))
        if draw < 0.4 and COM in state.secondary_zones:
            serial = state.zones[COM].serial
            return FinishRefresh(COM, state.index, serial, serial + 1, self.changes(COM))
        if draw > 0.99:
            return SignZone(ORG, KEYRING.new_key(ORG), self.cluster.now_ms // 1000, self.random.random() < 0.5)
        return self.step()

    def let_time_pass(self) -> None:
        """Let all voters find another address for the outside names, and let all leases expire."""
        leases = self.cluster.state.leases
        self.cluster.do(ExpireLeases(tuple(LeasePeriod(key, leases[key].index) for key in sorted(leases))))
        addresses = (f"198.51.100.{self.random.randrange(1, 9)}",)
        fqdns = sorted(self.cluster.state.aliases)
        reports = tuple(AddressReport(fqdn, host, addresses) for fqdn in fqdns for host, _ in OUTSIDE)
        for node in NODES:
            self.cluster.do(ReportAddresses(node, reports))


def _check_aliases(state: State) -> None:
    expected = {}
    for zone in state.zones.values():
        rrsets = list(zone.iter_rrsets())
        enabled = {rrset.name: rrset for rrset in rrsets if rrset.type == ALIAS and not rrset.disabled}
        assert dict(zone.aliases) == enabled
        if zone.name not in state.secondary_zones:
            expected |= {name: read_alias(zone.name, alias) for name, alias in enabled.items()}
        for rrset in rrsets:
            if rrset.type in (A, AAAA):
                publisher = find_publisher(state, rrset.name)
                assert (publisher is not None and publisher.zone == zone.name) == (rrset.comments != WRITTEN), (
                    rrset
                )
    assert {fqdn: stored.definition for fqdn, stored in state.aliases.items()} == expected
    assert expected.keys().isdisjoint(state.services)
    for name, alias in expected.items():
        addresses = filter(None, (state.zones[alias.zone].get(name, type_) for type_ in (A, AAAA)))
        answer = {
            (rdata_to_text(rrset.type, rdata), rrset.ttl) for rrset in addresses for rdata in rrset.rdatas
        }
        stored = state.aliases[name]
        assert {(value, stored.ttl) for value in record_values(stored)} == answer
        assert stored.ttl <= alias.ttl
        if stored.host.publisher is not None and not stored.host.unresolved_ms and not state.stale_publishers:
            assert stored.ttl <= get_publisher(state, stored.host.publisher).ttl
    assert with_usage(state).usage == state.usage


def _check_marks(before: State, after: State, undone: State | None) -> None:
    """Check that a new target is limited: a limited client wrote it, or undo brought it back from ``undone``."""
    for fqdn, stored in after.aliases.items():
        for target, host in stored.hosts.items():
            is_new = fqdn not in before.aliases or target not in before.aliases[fqdn].hosts
            former = (
                None if undone is None or fqdn not in undone.aliases else undone.aliases[fqdn].hosts.get(target)
            )
            if is_new and (undone is None or (former is not None and former.is_limited)):
                assert host.is_limited, (fqdn, target)
                assert host.zones is not None


def _check_audit(state: State) -> None:
    entry = find_entry(state.audit, state.index)
    for _, *versions in () if entry is None else read_changes(entry).records:
        assert all(rrset.comments == WRITTEN for rrset in versions if rrset and rrset.type in (A, AAAA))


def _check_ixfr(before: Zone, after: Zone) -> None:
    """Check that a secondary with one version gets the other, and is never told to remove what it lacks."""

    def flatten(rrsets: Iterable[RRset]) -> list[tuple[Name, int, int, tuple[bytes, ...]]]:
        return [(rrset.name, rrset.type, rrset.ttl, rrset.rdatas) for rrset in rrsets]

    deltas = changes_since(after, before.serial)
    soa = after.get(after.name, SOA)
    if deltas is None or before.serial == after.serial:
        return
    records = set(flatten(_zone_records(before, before.get(before.name, SOA))))
    is_adding = True
    for row in flatten(_change_records(deltas, soa))[1:-1]:
        is_adding ^= row[1] == SOA
        assert (row in records) != is_adding, row
        records ^= {row}
    assert set(flatten(_zone_records(after, soa))) == records


@pytest.mark.parametrize("seed", range(6))
def test_random_commands(seed: int) -> None:
    cluster = HostCluster()
    commands = _Commands(seed, cluster)
    changes = 0
    states = {}
    for _ in range(400):
        before = states[cluster.state.index + 1] = cluster.state
        entry = find_entry(before.audit, before.index - commands.random.randrange(3))
        undone = states.get(entry.index) if entry and commands.random.random() < 0.15 else None
        command = BatchCommand(plan_undo(before, entry, lambda: None).steps) if undone else commands.command()
        is_limited = not undone and not command.is_automatic and commands.random.random() < 0.5
        result = cluster.try_(command, (ORG, COM, CHILD) if is_limited else None).result
        if isinstance(command, PromoteZone) and COM in before.secondary_zones:
            assert isinstance(result, Accepted) or before.secondary_zones[COM].status == "empty", result
        if not isinstance(result, Accepted):
            continue
        changes += before.aliases is not cluster.state.aliases
        _check_aliases(cluster.state)
        _check_audit(cluster.state)
        for apex in set(before.zones) & set(cluster.state.zones):
            _check_ixfr(before.zones[apex], cluster.state.zones[apex])
        if is_limited or undone:
            _check_marks(before, cluster.state, undone)
        if commands.random.random() < 0.1:
            zones = cluster.state.zones
            commands.let_time_pass()
            for apex, zone in zones.items():
                _check_ixfr(zone, cluster.state.zones[apex])
            _check_aliases(cluster.state)
            for apex in cluster.state.signing:
                assert signing.findings(cluster.state.zones[apex], cluster.now_ms // 1000) == []
    assert changes >= 10
    _check_aliases(snapshot.load(snapshot.dump(cluster.state)))
    if not cluster.state.signing:  # the other cluster lacks the keyring
        _check_aliases(restored(cluster.state))
