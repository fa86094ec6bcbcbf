"""Zones and their records."""

import sys
from types import FrameType

import msgspec
import pytest

from node.health.service import Endpoint
from node.state.model.command import (
    ChangeZone,
    DeleteService,
    DeleteZone,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
)
from node.state.model.command_types import AddRdatas, DeleteRRset, Prerequisite, PutRRset, RemoveRdatas
from node.state.state import Accepted, Refused
from node.zone.name import from_text
from node.zone.rrset import ANY, CNAME, MX, NS, SOA, A, RRset, make_rrset
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service


def put(*rrsets: object) -> ChangeZone:
    return ChangeZone(ZONE, tuple(PutRRset(each) for each in rrsets))  # type: ignore[arg-type]


def test_change_increments_serial(cluster: MemoryCluster) -> None:
    before = cluster.state.zones[ZONE].serial
    applied = cluster.do(put(rrset("mail", "A", "192.0.2.25")))
    assert applied.result == Accepted(2, True, before + 1)
    assert cluster.state.zones[ZONE].serial == before + 1
    soa = cluster.state.zones[ZONE].get(ZONE, SOA)
    assert soa is not None
    assert (before + 1).to_bytes(4, "big") == soa.rdatas[0][-20:-16]


def test_same_records_change_nothing(cluster: MemoryCluster) -> None:
    cluster.do(put(rrset("mail", "A", "192.0.2.25")))
    before = cluster.state
    applied = cluster.do(put(rrset("mail", "A", "192.0.2.25")))
    assert applied.result == Accepted(3, False, before.zones[ZONE].serial)
    assert before.zones[ZONE] is cluster.state.zones[ZONE]
    assert cluster.state.events_next == before.events_next


TWO_CONFLICTS = (
    rrset("a", "A", "192.0.2.1"),
    rrset("b", "CNAME", "c"),
    rrset("b", "A", "192.0.2.1"),
    rrset("a", "CNAME", "c"),
)
"""What is told of it stands in the State, and so must be the same on every version: the first name in the entry."""


@pytest.mark.parametrize(
    ("command", "code", "fragment"),
    [
        (put(make_rrset(from_text("x.example.org"), A, 5, [b"\x01\x02"])), "invalid", "has 4 bytes, not 2"),
        (
            put(make_rrset(from_text("x.example.net"), A, 5, [b"\x01\x02\x03\x04"])),
            "invalid",
            "not inside the zone",
        ),
        (
            put(make_rrset(from_text("x.example.org"), 255, 5, [b"x"])),
            "invalid",
            "not a type that a zone can hold",
        ),
        (put(make_rrset(from_text("x.example.org"), A, -1, [b"\x01\x02\x03\x04"])), "invalid", "ttl"),
        (
            put(make_rrset(from_text("x.example.org"), CNAME, 5, [b"\x09nodot"])),
            "invalid",
            "ends too early",
        ),
        (put(rrset("@", "CNAME", "other")), "conflict", "CNAME beside"),
        (put(rrset("a", "A", "192.0.2.1"), rrset("a", "CNAME", "b")), "conflict", "CNAME beside A"),
        (put(*TWO_CONFLICTS), "conflict", "a.example.org. cannot have a CNAME beside A"),
        (put(rrset("www", "A", "192.0.2.9")), "conflict", "belongs to the service"),
        (put(rrset("www", "CNAME", "elsewhere")), "conflict", "belongs to the service"),
        (put(rrset("sub", "SOA", "ns1 host 1 2 3 4 5")), "invalid", "only allowed at the top"),
        (put(rrset("@", "DS", "1 13 2 " + "ab" * 32)), "invalid", "belongs in the parent zone"),
        (put(rrset("a", "NSEC", "b A")), "invalid", "with a whole signed zone"),
        (
            put(*(make_rrset(WWW, type_, 5, [b"x"]) for type_ in range(300, 401))),
            "invalid",
            "at most 100 types",
        ),
        (ChangeZone(ZONE, (DeleteRRset(ZONE, SOA),)), "conflict", "must keep its SOA"),
        (ChangeZone(ZONE, (DeleteRRset(ZONE, NS),)), "conflict", "must keep its NS"),
        (ChangeZone(from_text("example.net"), ()), "not-found", "there is no zone example.net."),
        (DeleteZone(ZONE), "conflict", "the service www.example.org. is still in the zone"),
        (PutZone(ZONE, SETTINGS, if_index=0), "precondition", "the zone already exists"),
    ],
)
def test_refused_commands(cluster: MemoryCluster, command: object, code: str, fragment: str) -> None:
    before = cluster.state
    result = cluster.do(command).result  # type: ignore[arg-type]
    assert isinstance(result, Refused)
    assert result.code == code
    assert fragment in result.detail
    assert before.zones is cluster.state.zones
    assert before.events is cluster.state.events


def test_change_is_atomic(cluster: MemoryCluster) -> None:
    cluster.do(put(rrset("good", "A", "192.0.2.1"), rrset("www", "A", "192.0.2.9")))
    assert cluster.state.zones[ZONE].get(from_text("good.example.org"), A) is None


def test_add_and_remove_rdatas(cluster: MemoryCluster) -> None:
    """RFC 2136 section 2.5."""
    name = from_text("m.example.org")
    cluster.do(put(rrset("m", "A", "192.0.2.1", ttl=5)))
    cluster.do(ChangeZone(ZONE, (AddRdatas(rrset("m", "A", "192.0.2.2", ttl=77)),)))
    rrset_ = cluster.state.zones[ZONE].get(name, A)
    assert rrset_ is not None
    assert rrset_.ttl == 77
    assert rrset_.rdatas == (b"\xc0\x00\x02\x01", b"\xc0\x00\x02\x02")
    cluster.do(ChangeZone(ZONE, (RemoveRdatas(rrset("m", "A", "192.0.2.1", "192.0.2.2")),)))
    assert cluster.state.zones[ZONE].node(name) is None


def test_names_in_rdata_ignore_case(cluster: MemoryCluster) -> None:
    """RFC 4343."""
    written = rrset("@", "MX", "1 Mail")
    other = rrset("@", "MX", "1 mAIL")
    cluster.do(put(written))
    before = cluster.state.zones[ZONE]
    cluster.do(ChangeZone(ZONE, (AddRdatas(other),)))
    assert before is cluster.state.zones[ZONE]
    equal = Prerequisite("rrset-equals", ZONE, MX, other.rdatas)
    cluster.do(ChangeZone(ZONE, (RemoveRdatas(other),), (equal,)))
    assert cluster.state.zones[ZONE].get(ZONE, MX) is None
    cluster.do(put(written))
    cluster.do(put(other))
    assert cluster.state.zones[ZONE].get(ZONE, MX) == other


def test_delete_at_apex_keeps_soa_and_ns(cluster: MemoryCluster) -> None:
    """RFC 2136 section 3.4.2.3."""
    cluster.do(put(rrset("@", "TXT", "hello")))
    cluster.do(ChangeZone(ZONE, (DeleteRRset(ZONE, ANY),)))
    node = cluster.state.zones[ZONE].node(ZONE)
    assert node is not None
    assert [each.type for each in node.rrsets] == [NS, SOA]


def test_delete_at_service_is_refused(cluster: MemoryCluster) -> None:
    result = cluster.do(ChangeZone(ZONE, (DeleteRRset(WWW, ANY),))).result
    assert isinstance(result, Refused)
    assert "belongs to the service" in result.detail


@pytest.mark.parametrize(
    ("prerequisite", "met"),
    [
        (Prerequisite("name-exists", WWW), True),
        (Prerequisite("name-absent", WWW), False),
        (Prerequisite("name-absent", from_text("nothing.example.org")), True),
        (Prerequisite("rrset-exists", WWW, A), True),
        (Prerequisite("rrset-absent", WWW, A), False),
        (Prerequisite("rrset-absent", WWW, 16), True),
        (
            Prerequisite(
                "rrset-equals", WWW, A, (b"\xc0\x00\x02\x03", b"\xc0\x00\x02\x01", b"\xc0\x00\x02\x02")
            ),
            True,
        ),
        (Prerequisite("rrset-equals", WWW, A, (b"\xc0\x00\x02\x01",)), False),
    ],
)
def test_prerequisites(cluster: MemoryCluster, prerequisite: Prerequisite, met: bool) -> None:
    """RFC 2136 section 2.4."""
    change = PutRRset(rrset("new", "A", "192.0.2.7"))
    result = cluster.do(ChangeZone(ZONE, (change,), (prerequisite,))).result
    assert isinstance(result, Accepted) == met
    if isinstance(result, Refused):
        assert result.code == "precondition"


def test_if_index(cluster: MemoryCluster) -> None:
    cluster.do(put(rrset("x", "A", "192.0.2.1")))
    index = cluster.state.index
    first = ChangeZone(ZONE, (PutRRset(rrset("x", "A", "192.0.2.2")),), if_index=index)
    second = ChangeZone(ZONE, (PutRRset(rrset("x", "A", "192.0.2.3")),), if_index=index)
    assert isinstance(cluster.do(first).result, Accepted)
    assert isinstance(cluster.do(second).result, Refused)


def test_first_record_creates_zone(cluster: MemoryCluster) -> None:
    zone = from_text("example.com")
    record = make_rrset(from_text("foo.example.com"), A, 5, [b"\x7b\x7b\x7b\x7b"])
    assert isinstance(cluster.do(ChangeZone(zone, (PutRRset(record),), create=SETTINGS)).result, Accepted)
    assert cluster.state.zones[zone].get(record.name, A) == record
    bad = make_rrset(from_text("foo.example.info"), A, 5, [b""])
    cluster.do(ChangeZone(from_text("example.info"), (PutRRset(bad),), create=SETTINGS))
    assert from_text("example.info") not in cluster.state.zones


def test_changed_settings_change_soa_and_ns(cluster: MemoryCluster) -> None:
    other = from_text("ns9.example.org")
    settings = type(SETTINGS)(nameservers=(other,), contact=SETTINGS.contact)
    cluster.do(PutZone(ZONE, settings))
    ns = cluster.state.zones[ZONE].get(ZONE, NS)
    assert ns is not None
    assert ns.rdatas == (bytes(other),)
    assert len(cluster.addresses()) == 3


def test_new_zone_keeps_serial_of_soa(cluster: MemoryCluster) -> None:
    zone = from_text("moved.test")
    soa = make_rrset(
        zone, SOA, 300, [b"\x02ns\x00" + b"\x04host\x00" + (2026112501).to_bytes(4, "big") + bytes(16)]
    )
    cluster.do(PutZone(zone, SETTINGS, (soa,)))
    assert cluster.state.zones[zone].serial == 2026112501


def test_new_serial_does_not_change_index_of_apex(cluster: MemoryCluster) -> None:
    cluster.do(put(rrset("@", "MX", "10 mail")))
    index = cluster.state.index
    cluster.do(put(rrset("mail", "A", "192.0.2.25")))
    change = ChangeZone(ZONE, (PutRRset(rrset("@", "MX", "20 mail")),), if_index=index)
    assert isinstance(cluster.do(change).result, Accepted)


def test_soa_and_apex_ns_cannot_be_disabled(cluster: MemoryCluster) -> None:
    for type_ in (SOA, NS):
        present = cluster.state.zones[ZONE].get(ZONE, type_)
        assert present is not None
        result = cluster.do(put(msgspec.structs.replace(present, disabled=True))).result
        assert isinstance(result, Refused)
        assert result.code == "conflict"


def test_added_records_are_validated_with_existing_ones(cluster: MemoryCluster) -> None:
    """RFC 2181 section 10.1."""
    cluster.do(put(rrset("a", "CNAME", "b")))
    assert isinstance(cluster.do(ChangeZone(ZONE, (AddRdatas(rrset("a", "CNAME", "c")),))).result, Refused)
    many = [bytes((10, 0, each >> 8, each & 255)) for each in range(1_200)]
    name = from_text("many.example.org")
    assert isinstance(cluster.do(put(make_rrset(name, A, 5, many[:1_000]))).result, Accepted)
    more = cluster.do(ChangeZone(ZONE, (AddRdatas(make_rrset(name, A, 5, many[1_000:])),))).result
    assert isinstance(more, Refused)
    assert "at most 1000" in more.detail


def test_older_serial_in_soa_is_ignored(cluster: MemoryCluster) -> None:
    old = rrset("@", "SOA", "ns1 host 1 3600 600 604800 60", ttl=SETTINGS.default_ttl)
    before = cluster.state.zones[ZONE]
    cluster.do(put(old))
    assert before is cluster.state.zones[ZONE]


def test_newer_serial_in_soa_is_used(cluster: MemoryCluster) -> None:
    cluster.do(put(rrset("@", "SOA", "ns1 host 2026122201 3600 600 604800 60"), rrset("a", "A", "192.0.2.1")))
    assert cluster.state.zones[ZONE].serial == 2026122201
    cluster.do(put(rrset("b", "A", "192.0.2.1")))
    assert cluster.state.zones[ZONE].serial == 2026122202


def test_new_zone_has_records_of_services(new_cluster: type[MemoryCluster]) -> None:
    cluster = new_cluster()
    cluster.do(Seed((Member("ns1"),), (), (service("192.0.2.1"),)))
    put_x = PutRRset(rrset("x", "A", "192.0.2.9"))
    result = cluster.do(ChangeZone(ZONE, (put_x,), create=SETTINGS)).result
    assert cluster.addresses() == (b"\xc0\x00\x02\x01",)
    assert isinstance(result, Accepted)
    assert cluster.state.zones[ZONE].serial == result.serial


@pytest.mark.parametrize(
    "record",
    [rrset("www", "NS", "ns.elsewhere."), rrset("@", "DNAME", "elsewhere.")],
    ids=["delegation", "DNAME"],
)
def test_delegation_cannot_hide_service(cluster: MemoryCluster, record: RRset) -> None:
    result = cluster.do(put(record)).result
    assert isinstance(result, Refused)
    assert "hide the service www.example.org." in result.detail
    cluster.do(DeleteService(WWW))
    assert isinstance(cluster.do(put(record)).result, Accepted)
    again = cluster.do(PutService(service("192.0.2.1"))).result
    assert isinstance(again, Refused)
    assert "hide the service" in again.detail


def test_service_below_delegation_has_no_records(cluster: MemoryCluster) -> None:
    fqdn = from_text("www.sub.example.org")
    below = from_text("sub.example.org")
    elsewhere = msgspec.structs.replace(service("192.0.2.1", fqdn=fqdn), zone=below)
    assert isinstance(cluster.do(PutService(elsewhere)).result, Refused)
    cluster.do(put(rrset("sub", "NS", "ns.elsewhere.")))
    assert isinstance(cluster.do(PutService(elsewhere)).result, Accepted)
    assert cluster.state.zones[ZONE].get(fqdn, A) is None


def test_service_of_child_zone_can_be_changed(new_cluster: type[MemoryCluster]) -> None:
    fqdn = from_text("www.sub.example.org")
    below = from_text("sub.example.org")
    elsewhere = msgspec.structs.replace(service("192.0.2.1", fqdn=fqdn), zone=below)
    cluster = new_cluster()
    cluster.do(Seed((Member("ns1"),), (), (elsewhere,)))
    cluster.do(PutZone(ZONE, SETTINGS))
    assert isinstance(cluster.do(PutEndpoint(fqdn, Endpoint("192.0.2.2"))).result, Accepted)


def test_cost_of_delegations_is_linear(cluster: MemoryCluster) -> None:
    for each in range(400):
        cluster.do(PutService(service("192.0.2.1", fqdn=from_text(f"s{each}.example.org"))))
    names = [from_text(f"d{each}.example.org") for each in range(1_000)]
    calls = 0

    def count(_frame: FrameType, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        result = cluster.do(put(*(make_rrset(name, NS, 5, [b"\x01a\x00"]) for name in names))).result
    finally:
        sys.setprofile(None)
    assert isinstance(result, Accepted)
    assert calls < 100 * len(names)


def test_largest_change_is_accepted(cluster: MemoryCluster) -> None:
    names = [from_text(f"h{number}", ZONE) for number in range(10_000)]
    applied = cluster.do(put(*(make_rrset(name, A, 60, [b"\xc0\x00\x02\x01"]) for name in names)))
    assert isinstance(applied.result, Accepted)
    assert set(names) == {name for _, name in applied.changed.names} - {ZONE}
    assert cluster.state.zones[ZONE].history == ()
