"""Zones and their records."""

import sys
from types import FrameType

import msgspec
import pytest

from node.health.service import Endpoint
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.machine import apply_entry
from node.state.model.command import (
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    Entry,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
    SetZoneMetadata,
)
from node.state.model.command_types import (
    AddRdatas,
    DeleteRRset,
    LeaseRequest,
    Prerequisite,
    PutRRset,
    RemoveRdatas,
    SignZone,
)
from node.state.model.secondary_types import FinishRefresh, PromoteZone, SecondaryZone
from node.state.state import Accepted, Refused
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import (
    ANY,
    CNAME,
    DS,
    MX,
    NS,
    NSEC3,
    SOA,
    TXT,
    A,
    RRset,
    WrittenComment,
    WrittenForm,
    make_rrset,
)
from tests.support.state.commands import accept, refusal
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, service
from tests.support.state.signing import KEY, KEYRING, TIME_S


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


SUB = from_text("sub", ZONE)
SUB_NS = rrset("sub", "NS", "ns.example.net.")
SUB_DS = rrset("sub", "DS", "1 13 2 " + "ab" * 32)
SUB_A = rrset("sub", "A", "192.0.2.1")
PRIVATE_TYPE = 65_280


def stored(cluster: MemoryCluster, record: RRset) -> RRset | None:
    """Return what example.org has with the name and type of this RRset."""
    return cluster.state.zones[ZONE].get(record.name, record.type)


def refused(cluster: MemoryCluster, command: Command) -> Refused:
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    return result


def secondary_with(zone: Name, *rrsets: RRset) -> MemoryCluster:
    """Return a cluster that has transferred a zone with these records."""
    cluster = MemoryCluster(KEYRING)
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(zone, ("192.0.2.53:53",))))
    accept(cluster, FinishRefresh(zone, cluster.state.index, 1, 7, tuple(map(PutRRset, rrsets))))
    return cluster


@pytest.mark.parametrize(
    "record",
    [
        rrset("www", "DNAME", "example.net."),
        msgspec.structs.replace(rrset("www", "NS", "ns.example.net."), disabled=True),
        msgspec.structs.replace(SUB_DS, disabled=True),
        msgspec.structs.replace(rrset("sub", "HTTPS", "1 example.net. ipv4hint=auto"), type=PRIVATE_TYPE),
    ],
    ids=[
        "DNAME at a service",
        "disabled NS at a service",
        "disabled DS without NS",
        "unknown type with the bytes of an automatic hint",
    ],
)
def test_record_without_effect_on_others_is_accepted(cluster: MemoryCluster, record: RRset) -> None:
    """A DNAME leaves its own name alone (RFC 6672 section 2.3), and unknown data is opaque (RFC 3597 section 3)."""
    accept(cluster, put(record))
    assert stored(cluster, record) == record
    assert len(cluster.addresses()) == 3


@pytest.mark.parametrize(
    ("command", "code", "fragment"),
    [
        (PutZone(ZONE, SETTINGS, (RRset(ZONE, SOA, 60, ()),)), "invalid", "cannot be empty"),
        (PutZone(ZONE, SETTINGS, (SUB_A, rrset("sub", "CNAME", "a"))), "conflict", "CNAME beside A"),
        (PutZone(ZONE, SETTINGS, if_index=7), "precondition", "does not exist"),
        (
            ChangeZone(ZONE, (), create=msgspec.structs.replace(SETTINGS, nameservers=())),
            "invalid",
            "at least one name server",
        ),
    ],
)
def test_refused_new_zones(command: Command, code: str, fragment: str) -> None:
    result = refused(MemoryCluster(), command)
    assert result.code == code
    assert fragment in result.detail


@pytest.mark.parametrize(("writable", "code"), [((WWW,), "forbidden"), ((WWW, ZONE), "conflict")])
def test_new_zone_over_a_service_is_forbidden_only_without_rights_to_the_parent(
    cluster: MemoryCluster, writable: tuple[Name, ...], code: str
) -> None:
    entry = Entry(PutZone(WWW, SETTINGS), 0, writable_zones=writable)
    result = apply_entry(cluster.state, cluster.state.index + 1, entry).result
    assert isinstance(result, Refused)
    assert result.code == code


def test_zone_with_an_asterisk_as_first_label_can_change_its_name_servers(cluster: MemoryCluster) -> None:
    """RFC 4592 section 4.1."""
    servers = rrset("*.example.net.", "NS", "ns.example.com.")
    accept(cluster, PutZone(servers.name, SETTINGS), ChangeZone(servers.name, (PutRRset(servers),)))
    assert cluster.state.zones[servers.name].get(servers.name, NS) == servers


def test_name_has_at_most_100_types(cluster: MemoryCluster) -> None:
    records = [make_rrset(SUB, PRIVATE_TYPE + number, 60, [b"x"]) for number in range(101)]
    assert "at most 100 types" in refusal(cluster, put(*records))
    first, *others, last = records
    accept(cluster, put(first, *others))
    assert "at most 100 types" in refusal(cluster, put(last))
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(SUB, first.type), PutRRset(last))))
    assert stored(cluster, last) == last


def large_text(name: Name) -> RRset:
    """Return a TXT record of 10,240 bytes."""
    return make_rrset(name, TXT, 60, [(b"\xff" + b"x" * 255) * 40])


def test_name_that_loses_its_nsec3_can_get_large_records(cluster: MemoryCluster) -> None:
    label = "0" * 32
    nsec3 = rrset(label, "NSEC3", f"1 0 0 - {label} A")
    text = large_text(nsec3.name)
    accept(cluster, ChangeZone(ZONE, (PutRRset(nsec3),), serial=2))
    assert "8192 bytes" in refusal(cluster, put(text))
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(nsec3.name, NSEC3), PutRRset(text))))
    assert stored(cluster, text) == text


def test_zone_whose_only_nsec3_is_disabled_takes_large_records_beside_it(cluster: MemoryCluster) -> None:
    """The name shares no block with others, also if the change has a delegation and so gets further checks."""
    label = "0" * 32
    nsec3 = msgspec.structs.replace(rrset(label, "NSEC3", f"1 0 0 - {label} A"), disabled=True)
    text = large_text(nsec3.name)
    accept(cluster, ChangeZone(ZONE, (PutRRset(nsec3),), serial=2), put(text, SUB_NS))
    assert stored(cluster, text) == text


def test_records_can_be_deleted_from_a_large_name_that_signing_gave_an_nsec3() -> None:
    owner = from_text("8um1kjcjmofvvmq7cb0op7jt39lg8r9j", ZONE)  # the hash of example.org
    address = msgspec.structs.replace(SUB_A, name=owner)
    cluster = MemoryCluster(KEYRING)
    accept(cluster, PutZone(ZONE, SETTINGS, (large_text(owner), address)))
    accept(cluster, SignZone(ZONE, KEY, TIME_S, nsec3=True))
    assert cluster.state.zones[ZONE].get(owner, NSEC3) is not None
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(owner, A),)))
    assert stored(cluster, address) is None


def test_refusal_of_a_ds_says_what_to_do(cluster: MemoryCluster) -> None:
    assert "add the NS records first" in refused(cluster, put(SUB_DS)).hint
    accept(cluster, put(SUB_NS, SUB_DS), PutZone(SUB, SETTINGS))
    assert "remove sub.example.org. DS" in refused(cluster, ChangeZone(ZONE, (DeleteRRset(SUB, NS),))).hint
    assert "--zone example.org" in refused(cluster, ChangeZone(SUB, (PutRRset(SUB_DS),))).hint


def test_ds_without_ns_from_a_former_primary_does_not_block_other_records() -> None:
    cluster = secondary_with(ZONE, SUB_DS)
    accept(cluster, PromoteZone(ZONE), put(SUB_A, rrset("other", "NS", "ns.example.net.")))
    assert stored(cluster, SUB_A) == SUB_A
    assert stored(cluster, SUB_DS) == SUB_DS


def test_deleting_a_signed_zone_leaves_its_ds_in_a_secondary_parent() -> None:
    parent = from_text("org")
    ds = msgspec.structs.replace(SUB_DS, name=ZONE)
    cluster = secondary_with(parent, rrset("@", "NS", "ns.example.net."), ds)
    accept(cluster, PutZone(ZONE, SETTINGS), SignZone(ZONE, KEY, TIME_S), DeleteZone(ZONE))
    assert ZONE not in cluster.state.zones
    assert cluster.state.zones[parent].get(ZONE, DS) == ds


def test_glue_can_have_the_name_of_a_service_in_the_child_zone(cluster: MemoryCluster) -> None:
    glue = rrset("ns.sub", "A", "192.0.2.53")
    server = msgspec.structs.replace(service("192.0.2.53", fqdn=glue.name), zone=SUB)
    accept(cluster, PutZone(SUB, SETTINGS), PutService(server))
    accept(cluster, put(rrset("sub", "NS", "ns.sub"), glue))
    assert stored(cluster, glue) == glue


def test_cname_service_allows_a_key_record_and_deletions(cluster: MemoryCluster) -> None:
    """RFC 4035 section 2.5 allows the type KEY, number 25, beside a CNAME."""
    key = make_rrset(SUB, 25, 60, [b"\x02\x00\x03\x0d" + bytes(64)])
    accept(cluster, PutService(service("lb.example.net", fqdn=SUB, answer="cname")))
    assert "beside the CNAME of its service" in refusal(cluster, put(rrset("sub", "TXT", "x")))
    accept(cluster, ChangeZone(ZONE, (DeleteRRset(SUB, TXT), PutRRset(key))))
    assert stored(cluster, key) == key


def test_edited_soa_follows_the_serial_policy(cluster: MemoryCluster) -> None:
    accept(cluster, PutZone(ZONE, SETTINGS, serial_policy="unixtime"))
    serial = cluster.state.zones[ZONE].serial
    cluster.do(put(rrset("@", "SOA", f"ns1 other {serial} 3600 600 604800 60")), at_ms=1_700_000_000_000)
    assert cluster.state.zones[ZONE].serial == 1_700_000_000


def test_metadata_without_values_is_deleted(cluster: MemoryCluster) -> None:
    accept(cluster, SetZoneMetadata(ZONE, (("X-Site", ("berlin",)), ("X-Team", ("web",)))))
    accept(cluster, SetZoneMetadata(ZONE, (("X-Site", ()),)))
    assert cluster.state.zone_metadata[ZONE] == (("X-Team", ("web",)),)


def test_if_index_holds_for_a_lease_without_changes(cluster: MemoryCluster) -> None:
    accept(cluster, put(SUB_A))
    index = cluster.state.index
    lease = LeaseRequest(LeaseKey(ZONE, SUB, A), 600)
    outdated = ChangeZone(ZONE, (), leases=(lease,), if_index=index - 1)
    assert "changed in the meantime" in refusal(cluster, outdated)
    accept(cluster, ChangeZone(ZONE, (), leases=(lease,), if_index=index))
    assert lease.key in cluster.state.leases


@pytest.mark.parametrize(
    ("prerequisite", "detail"),
    [
        (Prerequisite("name-absent", WWW), "www.example.org. has records"),
        (Prerequisite("name-exists", SUB), "sub.example.org. has no records"),
        (Prerequisite("rrset-absent", WWW, A), "www.example.org. A exists"),
        (Prerequisite("rrset-exists", WWW, TXT), "www.example.org. TXT does not exist"),
        (Prerequisite("rrset-single", WWW, A), "www.example.org. A has several records"),
    ],
)
def test_unmet_prerequisite_says_what_the_zone_has(
    cluster: MemoryCluster, prerequisite: Prerequisite, detail: str
) -> None:
    assert refusal(cluster, ChangeZone(ZONE, (), (prerequisite,))) == detail


@pytest.mark.parametrize("record", [SUB_A, rrset("sub", "SRV", "0 0 80 a", "0 0 80 b")], ids=["A", "SRV"])
def test_one_record_or_several_srv_records_are_a_single_value(cluster: MemoryCluster, record: RRset) -> None:
    is_single = Prerequisite("rrset-single", SUB, record.type)
    accept(cluster, put(record), ChangeZone(ZONE, (DeleteRRset(SUB, record.type),), (is_single,)))
    assert stored(cluster, record) is None


def test_record_keeps_its_written_text_when_another_is_added(cluster: MemoryCluster) -> None:
    """Clients of the PowerDNS API expect to read back exactly what they wrote."""
    first = rrset("sub", "AAAA", "2001:db8::1")
    written = WrittenForm(texts=((first.rdatas[0], "2001:DB8:0::1"),))
    accept(cluster, put(msgspec.structs.replace(first, written=written)))
    accept(cluster, ChangeZone(ZONE, (AddRdatas(rrset("sub", "AAAA", "2001:db8::2")),)))
    both = rrset("sub", "AAAA", "2001:db8::1", "2001:db8::2")
    assert stored(cluster, first) == msgspec.structs.replace(both, written=written)


def test_comment_of_an_rrset_ends_with_its_last_record(cluster: MemoryCluster) -> None:
    written = WrittenForm(comments=(WrittenComment("rack 4", "alice", 1),))
    new = rrset("sub", "A", "192.0.2.2")
    accept(cluster, put(msgspec.structs.replace(SUB_A, comments="rack 4", written=written)))
    accept(cluster, ChangeZone(ZONE, (RemoveRdatas(SUB_A), AddRdatas(new))))
    assert stored(cluster, new) == new
