"""Undo of log entries."""

import msgspec

from node.state.changes.audit_log import find_entry
from node.state.changes.plan import Plan
from node.state.changes.undo import plan_undo
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    CommitImport,
    DeleteZone,
    HealthVote,
    PutService,
    PutZone,
    StageImport,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import Refused
from node.zone.name import from_text
from node.zone.rrset import MX, make_rrset
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service


def plan(cluster: MemoryCluster, index: int) -> Plan:
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    return plan_undo(cluster.state, entry, lambda: None)


def undo(cluster: MemoryCluster, index: int) -> None:
    applied = cluster.do(BatchCommand(plan(cluster, index).steps))
    assert not isinstance(applied.result, Refused), applied.result


def test_a_new_zone_stays_if_it_got_other_records_at_the_name_of_its_service(cluster: MemoryCluster) -> None:
    name = from_text("example.net")
    new = msgspec.structs.replace(service("192.0.2.1", fqdn=name), zone=name)
    index = cluster.do(BatchCommand((PutZone(name, SETTINGS), PutService(new)))).result.index
    cluster.do(CastVotes("ns1", (HealthVote(name, "192.0.2.1", up=False),)))
    assert plan(cluster, index).steps[-1] == DeleteZone(name)
    cluster.do(ChangeZone(name, (PutRRset(make_rrset(name, MX, 60, [b"\0\1" + WWW])),)))
    undo(cluster, index)
    assert cluster.state.zones[name].get(name, MX) is not None


def test_another_serial_policy_leaves_the_ttl_of_the_name_servers(cluster: MemoryCluster) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("@", "NS", "ns1", ttl=86_400)),)))
    before = cluster.state.zones[ZONE].digest
    index = cluster.do(PutZone(ZONE, SETTINGS, serial_policy="date")).result.index
    assert dict(cluster.state.serial_policies) == {ZONE: "date"}
    undo(cluster, index)
    assert not cluster.state.serial_policies
    assert cluster.state.zones[ZONE].digest == before


def test_undo_of_an_address_keeps_a_later_ttl(cluster: MemoryCluster) -> None:
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.1", ttl=60)),)))
    index = cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.2", ttl=60)),))).result.index
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.2", ttl=5)),)))
    undo(cluster, index)
    expected = rrset("host", "A", "192.0.2.1", ttl=5)
    assert cluster.state.zones[ZONE].get(expected.name, expected.type) == expected


def test_undo_of_an_import_in_parts_brings_back_a_deleted_record(cluster: MemoryCluster) -> None:
    host = rrset("host", "A", "192.0.2.1")
    cluster.do(ChangeZone(ZONE, (PutRRset(host),)))
    cluster.do(StageImport("i", ZONE, 0, (DeleteRRset(host.name, host.type),)))
    index = cluster.do(CommitImport(ZONE, "i", 1)).result.index
    assert cluster.state.zones[ZONE].get(host.name, host.type) is None

    undo(cluster, index)
    assert cluster.state.zones[ZONE].get(host.name, host.type) == host
