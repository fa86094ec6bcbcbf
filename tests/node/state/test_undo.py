"""Undo of log entries."""

from typing import Any

import msgspec
from hypothesis import assume, given
from hypothesis import strategies as st

from node.state.apply.push_targets import TARGET
from node.state.changes.audit import zone_definition
from node.state.changes.audit_log import find_entry
from node.state.changes.plan import Plan
from node.state.changes.undo import plan_undo
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    HealthVote,
    PutService,
    PutZone,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import Refused, State
from node.zone.name import from_text
from node.zone.rrset import ANY, MX, SOA, A, make_rrset
from tests.support.state.machine import COMMANDS, SETTINGS, WWW, ZONE, MemoryCluster, rrset, seeded, service
from tests.support.state.strategies import interventions

ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
CHANGES = st.one_of(
    COMMANDS,
    interventions(ADDRESSES, st.integers(0, 200_000)),
    st.builds(DeleteService, st.just(WWW), keep_records=st.booleans()),
    st.just(BatchCommand((DeleteService(WWW), DeleteZone(ZONE)))),
    st.just(PutZone(ZONE, SETTINGS, serial_policy="date")),
    st.just(PutZone(ZONE, msgspec.structs.replace(SETTINGS, nameservers=(WWW,), negative_ttl=9))),
    st.just(TARGET.delete("t1")),
    st.builds(
        lambda last: BatchCommand(
            (ChangeZone(ZONE, (DeleteRRset(WWW, ANY),)), PutService(service(f"192.0.2.{last}")))
        ),
        st.integers(1, 9),
    ),
)


def definitions(state: State) -> dict[str, Any]:
    """Return the parts of a State that operators define, such as zones, records and overrides."""
    services = state.services.values()
    managed = {each.service.fqdn for each in services}
    return {
        "zones": {name: zone_definition(state, name) for name in state.zones},
        "records": {
            rrset
            for zone in state.zones.values()
            for rrset in zone.iter_rrsets()
            if rrset.type != SOA and not (rrset.type == A and rrset.name in managed)
        },
        "services": {each.service.fqdn: each.service for each in services},
        "overrides": {
            (each.service.fqdn, address, override.kind, override.until_ms)
            for each in services
            for address, override in each.overrides
        },
        "maintenance": {each.service.fqdn for each in services if each.maintenance},
        "targets": {name: row.spec for name, row in state.targets.items()},
    }


def plan(cluster: MemoryCluster, index: int) -> Plan:
    entry = find_entry(cluster.state.audit, index)
    assert entry is not None
    return plan_undo(cluster.state, entry, lambda: None)


def undo(cluster: MemoryCluster, index: int) -> None:
    applied = cluster.do(BatchCommand(plan(cluster, index).steps))
    assert not isinstance(applied.result, Refused), applied.result


@given(st.lists(CHANGES, max_size=6), CHANGES)
def test_undo_restores_the_former_state(history: list[Command], command: Command) -> None:
    cluster = seeded()
    for each in history:
        cluster.do(each)
    services = cluster.state.services.values()
    # Undo does not delete a new zone if an older service belongs to it, so skip services whose zone is missing.
    assume(all(each.service.zone in cluster.state.zones for each in services))
    before = definitions(cluster.state)
    index = cluster.do(command).result.index
    after = definitions(cluster.state)
    entry = find_entry(cluster.state.audit, index)
    if entry is None or not entry.changes:
        return
    undo(cluster, index)
    assert before == definitions(cluster.state)
    undo(cluster, cluster.state.index)
    assert after == definitions(cluster.state)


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
