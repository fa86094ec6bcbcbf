"""Zones that came signed change as a whole or not at all: any other change would make a signature invalid."""

import msgspec
import pytest

from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    PutService,
    PutZone,
    StageImport,
    ZoneSettings,
)
from node.state.model.command_types import AddRdatas, Change, DeleteRRset, LeaseRequest, PutRRset, RemoveRdatas
from node.state.state import Accepted, Applied, Refused
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import ANY, MX, RRSIG, SOA, A, RRset
from node.zone.zone import serial_of
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset, service
from tests.support.state.restore import restore

HOST_A = rrset("host", "A", "192.0.2.7")
MAIL = rrset("@", "MX", "1 Mail")
HOST = HOST_A.name


def version(serial: int) -> tuple[RRset, RRset]:
    """Return the SOA of a version and a signature of it."""
    signature = f"SOA 13 2 60 20300101000000 20200101000000 1 example.org. {serial:04d}"
    return rrset("@", "SOA", f"ns1 host {serial} 3600 600 604800 60"), rrset("@", "RRSIG", signature)


def bring(cluster: MemoryCluster, changes: tuple[Change, ...], serial: int, *, is_large: bool) -> Applied:
    """Import a version of the whole zone, in one entry or in parts."""
    if not is_large:
        return cluster.do(ChangeZone(ZONE, changes, serial=serial))
    cluster.do(StageImport("x", ZONE, 0, changes, cluster.state.zones[ZONE].serial))
    return cluster.do(CommitImport(ZONE, "x", 1, serial))


@pytest.fixture(name="signed")
def _signed() -> MemoryCluster:
    cluster = MemoryCluster()
    created = cluster.do(PutZone(ZONE, SETTINGS, (*version(70), HOST_A, MAIL)))
    assert created.result == Accepted(1, True, 70)
    return cluster


@pytest.mark.parametrize(
    "command",
    [
        ChangeZone(ZONE, (PutRRset(rrset("new", "A", "192.0.2.7")),)),
        ChangeZone(ZONE, (PutRRset(version(71)[0]),)),
        ChangeZone(ZONE, (AddRdatas(rrset("host", "A", "192.0.2.8")),)),
        ChangeZone(ZONE, (RemoveRdatas(HOST_A),)),
        ChangeZone(ZONE, (DeleteRRset(HOST, ANY),)),
        ChangeZone(ZONE, (DeleteRRset(ZONE, RRSIG),)),
        ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, HOST, A), 30),)),
        ChangeZone(ZONE, (), leases=(LeaseRequest(LeaseKey(ZONE, HOST), 30),)),
        PutZone(ZONE, ZoneSettings((from_text("ns2.example.org"),), from_text("host.example.org"))),
        PutService(service("192.0.2.1")),
        PutService(service()),
        BatchCommand((ChangeZone(ZONE, (DeleteRRset(HOST, A),)), PutZone(from_text("example.net"), SETTINGS))),
    ],
)
def test_a_signed_zone_takes_no_single_change(signed: MemoryCluster, command: Command) -> None:
    """Whatever would change a record, now or one day, is refused with what to do instead."""
    before = signed.state.zones
    result = signed.do(command).result
    assert isinstance(result, Refused)
    assert (
        "example.org. is signed elsewhere, and a change here would make its signatures invalid" in result.detail
    )
    assert "qdns zone import example.org." in result.hint
    assert signed.state.zones == before


def test_what_changes_nothing_in_a_signed_zone_is_accepted(signed: MemoryCluster) -> None:
    """A program that repeats itself or cleans up what is not there gets no error."""
    nothing = ChangeZone(ZONE, (PutRRset(HOST_A), DeleteRRset(from_text("gone.example.org"), ANY)))
    assert signed.do(nothing).result == Accepted(2, False, 70)


@pytest.mark.parametrize("is_large", [False, True])
def test_a_whole_version_replaces_a_signed_zone(signed: MemoryCluster, is_large: bool) -> None:
    """An import takes the signer's serial, which the signature covers, whatever the zone's policy."""
    changes = (*(PutRRset(each) for each in version(90)), DeleteRRset(HOST, A))
    bring(signed, changes, 90, is_large=is_large)
    zone = signed.state.zones[ZONE]
    soa = zone.get(ZONE, SOA)
    assert soa is not None
    assert zone.serial == 90
    assert serial_of(soa) == 90
    assert zone.get(ZONE, RRSIG) == version(90)[1]
    assert zone.get(HOST, A) is None
    assert restore(signed.state).state.zones[ZONE].serial == 90


def test_settings_of_a_signed_zone_are_no_difference(signed: MemoryCluster) -> None:
    """The signer decides the SOA; a plan that wants another one could never be applied."""
    wanted = PutZone(ZONE, msgspec.structs.replace(SETTINGS, refresh_s=9), (*version(70), HOST_A, MAIL))
    assert make_plan(signed.state, DesiredState((wanted,), (), ())).differences == ()


@pytest.mark.parametrize("is_large", [False, True])
def test_a_signed_version_takes_no_zone_with_a_service(cluster: MemoryCluster, is_large: bool) -> None:
    """Health checks could not change its addresses any more."""
    changes = tuple(PutRRset(each) for each in version(90))
    result = bring(cluster, changes, 90, is_large=is_large).result
    assert isinstance(result, Refused)
    assert "the service www.example.org. changes its records" in result.detail


@pytest.mark.parametrize("is_large", [False, True])
def test_leases_end_when_a_signed_version_comes(is_large: bool) -> None:
    """What is signed cannot expire."""
    cluster = MemoryCluster()
    cluster.do(PutZone(ZONE, SETTINGS))
    cluster.do(ChangeZone(ZONE, (PutRRset(MAIL),), leases=(LeaseRequest(LeaseKey(ZONE, ZONE, MX), 30),)))
    changes = tuple(PutRRset(each) for each in version(90))
    bring(cluster, changes, 90, is_large=is_large)
    assert cluster.state.zones[ZONE].serial == 90
    assert len(cluster.state.leases) == 0
