"""Records that an undo brings back expire as they did before."""

import pytest
from msgspec.structs import replace

from node.state.changes.audit_log import find_entry
from node.state.changes.staging import split_steps
from node.state.changes.undo import plan_undo
from node.state.model.command import ChangeZone, Command, DeleteZone, PutZone
from node.state.model.command_types import AddRdatas, DeleteRRset, LeaseRequest, PutRRset, RemoveRdatas
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.state.commands import accept
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset

VM = from_text("vm.lab", ZONE)
LEASED = rrset("vm.lab", "A", "192.0.2.7")
OTHER = rrset("vm.lab", "A", "192.0.2.8")
WHOLE = LeaseKey(ZONE, VM, A)
RECORD = LeaseKey(ZONE, VM, A, LEASED.rdatas[0])
DIRECTORY = LeaseKey(ZONE, from_text("lab", ZONE))
DELETION = ChangeZone(ZONE, (DeleteRRset(VM, A),))


def with_lease(key: LeaseKey) -> MemoryCluster:
    cluster = MemoryCluster()
    accept(cluster, PutZone(ZONE, SETTINGS))
    accept(cluster, ChangeZone(ZONE, (PutRRset(LEASED),), leases=(LeaseRequest(key, 90),)))
    return cluster


def change(cluster: MemoryCluster, command: Command) -> int:
    accept(cluster, command)
    return cluster.state.index


def undo(cluster: MemoryCluster, index: int) -> dict[LeaseKey, int]:
    """Undo an entry, and return the durations of all leases."""
    plan = plan_undo(cluster.state, find_entry(cluster.state.audit, index), lambda: None)
    staging, last = split_steps(cluster.state, plan.steps, "undo")
    for command in (*staging, last):
        accept(cluster, command)
    return {key: lease.ttl_s for key, lease in cluster.state.leases.items()}


@pytest.mark.parametrize("key", [WHOLE, RECORD])
@pytest.mark.parametrize(
    "command",
    [
        DeleteZone(ZONE),
        DELETION,
        ChangeZone(ZONE, (RemoveRdatas(LEASED),)),
        ChangeZone(ZONE, (PutRRset(OTHER),)),
        ChangeZone(ZONE, (PutRRset(rrset("vm.lab", "A", "192.0.2.7", "192.0.2.8")),)),
    ],
)
def test_lease_returns_with_its_record(key: LeaseKey, command: Command) -> None:
    cluster = with_lease(key)
    assert undo(cluster, change(cluster, command)) == {key: 90}


@pytest.mark.parametrize("hosts", [0, 1500])
def test_directory_returns_with_its_zone(hosts: int) -> None:
    cluster = with_lease(DIRECTORY)
    accept(cluster, ChangeZone(ZONE, tuple(PutRRset(rrset(f"h{n}", "A", "192.0.2.1")) for n in range(hosts))))
    assert undo(cluster, change(cluster, DeleteZone(ZONE))) == {DIRECTORY: 90}
    assert cluster.state.leases[DIRECTORY].rrsets == ((VM, A),)


def test_later_name_in_the_directory_does_not_expire() -> None:
    cluster = with_lease(DIRECTORY)
    index = change(cluster, replace(DELETION, leases=(LeaseRequest(DIRECTORY, None),)))
    accept(cluster, ChangeZone(ZONE, (PutRRset(rrset("db.lab", "A", "192.0.2.9")),)))
    assert undo(cluster, index) == {WHOLE: 90}


def test_later_record_in_the_rrset_does_not_expire() -> None:
    cluster = with_lease(WHOLE)
    index = change(cluster, ChangeZone(ZONE, (PutRRset(OTHER),)))
    accept(cluster, ChangeZone(ZONE, (AddRdatas(rrset("vm.lab", "A", "192.0.2.9")),)))
    assert undo(cluster, index) == {RECORD: 90}


def test_record_that_was_made_permanent_since_stays_so() -> None:
    cluster = with_lease(WHOLE)
    edited = PutRRset(replace(LEASED, comments="a note"))
    index = change(cluster, ChangeZone(ZONE, (edited,), keep_leases=True))
    accept(cluster, ChangeZone(ZONE, (edited,)))
    assert undo(cluster, index) == {}


def test_audit_log_has_no_leases_before_format_6() -> None:
    cluster = with_lease(WHOLE)
    cluster.state = replace(cluster.state, format=5)
    assert undo(cluster, change(cluster, DELETION)) == {}
