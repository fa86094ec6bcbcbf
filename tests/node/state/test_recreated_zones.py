"""A zone continues above the serials of deleted zones of its name, which secondaries may still have."""

from collections.abc import Callable

import pytest

from node.state.apply.catalogs import CATALOG
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    Member,
    PutZone,
    Seed,
    StageImport,
)
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import FinishRefresh, PromoteZone, SecondaryZone
from node.state.state import Accepted, Applied
from node.zone.catalog import Catalog
from node.zone.rrset import SOA, RRset
from node.zone.zone import serial_of
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset

SIGNATURE = rrset("@", "RRSIG", "SOA 13 2 60 20300101000000 20200101000000 1 example.org. AAAA")
FOLLOW = SECONDARY_ZONE.put(SecondaryZone(ZONE, ("192.0.2.53:53",)))


def soa(serial: int) -> RRset:
    return rrset("@", "SOA", f"ns1 host {serial} 3600 600 86400 60")


def accept(cluster: MemoryCluster, *commands: Command) -> Applied:
    for command in commands:
        applied = cluster.do(command)
        assert isinstance(applied.result, Accepted), applied.result
    return applied


def deleted_at(serial: int) -> MemoryCluster:
    """Return a cluster whose zone was deleted with this serial."""
    cluster = MemoryCluster()
    accept(cluster, Seed((Member("ns1"),), (PutZone(ZONE, SETTINGS, (soa(serial),)),), ()), DeleteZone(ZONE))
    return cluster


def transfer(cluster: MemoryCluster, serial: int, *rrsets: RRset) -> None:
    """Create a secondary zone, and load it."""
    accept(cluster, FOLLOW)
    changes = tuple(map(PutRRset, (soa(serial), *rrsets)))
    accept(cluster, FinishRefresh(ZONE, cluster.state.index, 1, serial, changes))


def served_serial(cluster: MemoryCluster) -> int:
    served = cluster.state.zones[ZONE].get(ZONE, SOA)
    assert served is not None
    return serial_of(served)


def at_once(serial: int, *rrsets: RRset) -> list[Command]:
    return [PutZone(ZONE, SETTINGS, (soa(serial), *rrsets))]


def in_parts(serial: int, *rrsets: RRset) -> list[Command]:
    changes = tuple(map(PutRRset, (soa(serial), *rrsets)))
    return [StageImport("id", ZONE, 0, changes, create=SETTINGS), CommitImport(ZONE, "id", 1, serial)]


@pytest.mark.parametrize("create", [at_once, in_parts])
@pytest.mark.parametrize(
    ("last", "given", "expected"),
    [
        (500, 1, 501),
        (500, 500, 501),
        (500, 600, 600),
        (0, 0, 1),
        (2_701_011_451, 1, 2_701_011_452),
        (2**32 - 1, 2**32 - 5, 0),
        (2**32 - 1, 7, 7),
        (500, 2**31 + 600, 501),
    ],
)
def test_given_serial_counts_only_if_it_is_newer(
    create: Callable[[int], list[Command]], last: int, given: int, expected: int
) -> None:
    cluster = deleted_at(last)
    applied = accept(cluster, *create(given))
    assert served_serial(cluster) == expected
    assert applied.result == Accepted(cluster.state.index, True, expected)
    # A default TTL that differs from that of the SOA has an event of its own.
    events = [event for event in applied.changed.events if event.kind != "zone.metadata_changed"]
    assert [event.data["serial"] for event in events] == [str(expected)]


@pytest.mark.parametrize(
    "command",
    [
        PutZone(ZONE, SETTINGS),
        PutZone(ZONE, SETTINGS, serial_policy="keep"),
        ChangeZone(ZONE, (), create=SETTINGS),
        CATALOG.put(Catalog(ZONE), force=True),
    ],
)
def test_zone_without_a_given_serial_continues(command: Command) -> None:
    cluster = deleted_at(500)
    accept(cluster, command)
    assert served_serial(cluster) == 501


def test_zone_continues_within_one_entry() -> None:
    cluster = deleted_at(500)
    accept(cluster, *at_once(600), BatchCommand((DeleteZone(ZONE), PutZone(ZONE, SETTINGS))))
    assert served_serial(cluster) == 601


def test_passed_serial_is_forgotten() -> None:
    """By RFC 1982, the first zone's 500 is newer than the 3 billion at which the second is deleted."""
    cluster = deleted_at(500)
    accept(cluster, *at_once(2_000_000_000), ChangeZone(ZONE, (PutRRset(soa(3_000_000_000)),)))
    accept(cluster, DeleteZone(ZONE), *at_once(2_000_000_000))
    assert served_serial(cluster) == 3_000_000_001


@pytest.mark.parametrize("create", [at_once, in_parts])
def test_zone_that_is_signed_elsewhere_keeps_its_serial(create: Callable[..., list[Command]]) -> None:
    cluster = deleted_at(500)
    accept(cluster, *create(10, SIGNATURE))
    assert served_serial(cluster) == 10


def test_secondary_zone_keeps_its_serial() -> None:
    cluster = deleted_at(500)
    transfer(cluster, 10)
    assert served_serial(cluster) == 10


@pytest.mark.parametrize(("transferred", "expected"), [(10, 501), (600, 601)])
def test_zone_continues_above_a_secondary_zone_and_the_one_before(transferred: int, expected: int) -> None:
    cluster = deleted_at(500)
    transfer(cluster, transferred)
    accept(cluster, DeleteZone(ZONE), PutZone(ZONE, SETTINGS))
    assert served_serial(cluster) == expected


@pytest.mark.parametrize(
    ("transferred", "rrsets", "expected"), [(10, (), 501), (600, (), 600), (10, (SIGNATURE,), 10)]
)
def test_promoted_zone_continues_unless_it_is_signed(
    transferred: int, rrsets: tuple[RRset, ...], expected: int
) -> None:
    cluster = deleted_at(500)
    transfer(cluster, transferred, *rrsets)
    accept(cluster, PromoteZone(ZONE))
    assert served_serial(cluster) == expected


def test_secondary_zone_that_is_not_loaded_yet_passes_no_serial() -> None:
    """It has the serial 1, which is newer than 2.7 billion by RFC 1982."""
    cluster = deleted_at(2_701_011_452)
    transfer(cluster, 2_701_011_451)
    accept(cluster, PromoteZone(ZONE))
    assert served_serial(cluster) == 2_701_011_453


def test_zone_continues_above_one_that_a_secondary_zone_has_replaced() -> None:
    cluster = deleted_at(1)
    accept(cluster, *at_once(500), SECONDARY_ZONE.put(SecondaryZone(ZONE, ("192.0.2.53:53",)), force=True))
    accept(cluster, FinishRefresh(ZONE, cluster.state.index, 500, 10, (PutRRset(soa(10)),)))
    assert served_serial(cluster) == 10

    accept(cluster, PromoteZone(ZONE))
    assert served_serial(cluster) == 501


def test_promoted_zone_offers_no_changes_from_a_reused_serial() -> None:
    """A secondary that has the deleted zone's serial 10 would apply them to the wrong records."""
    cluster = deleted_at(500)
    transfer(cluster, 10)
    accept(cluster, FinishRefresh(ZONE, cluster.state.index, 10, 11, (PutRRset(soa(11)),)), PromoteZone(ZONE))
    assert [delta.serial_from for delta in cluster.state.zones[ZONE].history] == [501]
