"""Dynamic updates (RFC 2136) from the wire to the state machine."""

import asyncio
import socket
import struct
import time
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace

import dns.asyncquery
import dns.edns
import dns.message
import dns.name
import dns.rcode
import dns.rdata
import dns.rdataset
import dns.rdatatype
import dns.tsig
import dns.update
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.access import Access
from node.dns.query import parse
from node.dns.query_types import Propose, QueryClient, Send
from node.dns.respond import respond
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import read_address
from node.dns.tsig import SharedKey
from node.dns.update import BadUpdate, read_update
from node.state.apply.quotas import QUOTA
from node.state.model.command import ChangeZone, Command, DeleteZone, PutZone
from node.state.model.command_types import DeleteRRset, KeepSignatures, PutRRset, SignZone
from node.state.model.quota_types import Quota
from node.state.model.zone_settings import zone_settings
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.grant import grant_from_text
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import (
    ALIAS,
    ANY,
    CDS,
    DNSKEY,
    GENERATED_TYPES,
    RRSIG,
    SOA,
    RRset,
    make_rrset,
    type_from_text,
    with_comments,
)
from raft.proposal import Unknown
from tests.support.dns.log import ACCESS, KEYS, ZONE, Log
from tests.support.dns.server import until
from tests.support.dns.tsig import dnspython_key
from tests.support.dns.zones import lines

Build = Callable[[dns.update.UpdateMessage], None]
CLIENT = QueryClient("192.0.2.9", "udp")


def rrset(name: str, type_: str, *texts: str) -> RRset:
    number = type_from_text(type_)
    return make_rrset(from_text(name), number, 300, [rdata_from_text(number, text, ZONE) for text in texts])


def new_log(keyring: Keyring = NO_KEYRING) -> Log:
    """A log with a zone that has records of several types."""
    return Log(
        rrset("www.example.", "A", "192.0.2.1", "192.0.2.2"),
        rrset("www.example.", "TXT", "text"),
        rrset("alias.example.", "CNAME", "www.example."),
        keyring=keyring,
    )


def send_update(
    log: Log, build: Build, key: str | None = "all", zone: str = "example."
) -> tuple[dns.rcode.Rcode, str]:
    """Send an update; return the rcode and the text of the extended error."""
    message = dns.update.UpdateMessage(zone)
    build(message)
    message.use_edns(0)
    if key is not None:
        message.use_tsig(dnspython_key(KEYS[from_text(key)]))
    outcome = respond(message.to_wire(), CLIENT, log.view(), 0, int(time.time()))
    if isinstance(outcome, Propose):
        result = asyncio.run(log.propose(outcome.command, actor=outcome.actor))
        outcome = outcome.finish(result, log.view(), int(time.time()))
    assert isinstance(outcome, Send)
    keyring = dnspython_key(KEYS[from_text(key)]) if key else False
    answer = dns.message.from_wire(outcome.packet, keyring=keyring, request_mac=message.mac or b"")
    assert key is None or answer.had_tsig
    text = next((option.text for option in answer.options if isinstance(option, dns.edns.EDEOption)), "")
    return answer.rcode(), text or ""


def records_at(log: Log, name: str) -> list[str]:
    node = log.state.zones[ZONE].node(from_text(name))
    return [] if node is None else lines(each for each in node.rrsets if each.type not in GENERATED_TYPES)


UPDATES: list[tuple[str, Build, str, list[str]]] = [
    ("2.5.1 add", lambda u: u.add("new", 60, "A", "192.0.2.9"), "new.example.", ["new.example. A 192.0.2.9"]),
    (
        "2.5.1 add to an RRset",
        lambda u: u.add("www", 60, "A", "192.0.2.3"),
        "www.example.",
        [
            "www.example. A 192.0.2.1",
            "www.example. A 192.0.2.2",
            "www.example. A 192.0.2.3",
            'www.example. TXT "text"',
        ],
    ),
    ("2.5.2 delete an RRset", lambda u: u.delete("www", "A"), "www.example.", ['www.example. TXT "text"']),
    ("2.5.3 delete a name", lambda u: u.delete("www"), "www.example.", []),
    (
        "2.5.4 delete a record",
        lambda u: u.delete("www", "A", "192.0.2.2"),
        "www.example.",
        ["www.example. A 192.0.2.1", 'www.example. TXT "text"'],
    ),
    (
        "1.1.1 a record is deleted in any case",
        lambda u: u.delete("alias", "CNAME", "WWW"),
        "alias.example.",
        [],
    ),
    (
        "3.4.2.2 a CNAME replaces a CNAME",
        lambda u: u.add("alias", 60, "CNAME", "mail"),
        "alias.example.",
        ["alias.example. CNAME mail.example."],
    ),
    (
        "delete and add in one message",
        lambda u: u.replace("www", 60, "A", "192.0.2.7"),
        "www.example.",
        ["www.example. A 192.0.2.7", 'www.example. TXT "text"'],
    ),
    (
        "3.4.2.4 the apex keeps SOA and NS",
        lambda u: (u.delete("@"), u.delete("@", "NS"), u.delete("@", "SOA"), u.delete("@", "NS", "ns1")),
        "example.",
        [
            "example. NS ns1.example.",
            "example. SOA ns1.example. host.example. 1 3600 600 604800 60",
        ],
    ),
    ("an SOA elsewhere is ignored", lambda u: u.add("x", 60, "SOA", "a. b. 9 9 9 9 9"), "x.example.", []),
]


@pytest.mark.parametrize(("case", "build", "name", "expected"), UPDATES, ids=[case[0] for case in UPDATES])
def test_update_changes_records(case: str, build: Build, name: str, expected: list[str]) -> None:
    """RFC 2136 sections 2.5 and 3.4."""
    log = new_log()
    assert send_update(log, build)[0] == dns.rcode.NOERROR, case
    assert records_at(log, name) == expected


@pytest.mark.parametrize(
    ("steps", "removed", "added"),
    [
        (["delete @ NS ns2"], ["example. NS ns2.example."], []),
        (["delete @ NS ns2", "delete @ NS ns1"], ["example. NS ns2.example."], []),
        (
            ["add @ NS ns3", "delete @ NS ns1", "delete @ NS ns2"],
            ["example. NS ns1.example.", "example. NS ns2.example."],
            ["example. NS ns3.example."],
        ),
        (["delete @ TXT text"], ['example. TXT "text"'], []),
        (["delete @ SOA ns1 host 1 3600 600 604800 60", "delete @ TXT"], ['example. TXT "text"'], []),
        (["delete sub NS ns1"], ["sub.example. NS ns1.example."], []),
        (["delete sub NS"], ["sub.example. NS ns1.example."], []),
        (["delete shop TXT"], ['shop.example. TXT "text"'], []),
        (["delete www A 192.0.2.1", "add www CNAME shop"], ["www.example. A 192.0.2.1"], []),
        (
            ["delete www", "add www CNAME shop"],
            ["www.example. A 192.0.2.1", "www.example. A 192.0.2.2"],
            ["www.example. CNAME shop.example."],
        ),
    ],
)
def test_deletion_spares_only_what_the_zone_needs(
    steps: list[str], removed: list[str], added: list[str]
) -> None:
    """RFC 2136 section 3.4.2: the SOA and the last NS of the apex stay, and a CNAME needs an empty name."""
    log = Log(
        rrset("example.", "TXT", "text"),
        rrset("sub.example.", "NS", "ns1"),
        rrset("shop.example.", "ALIAS", "lb.example.net."),
        rrset("shop.example.", "TXT", "text"),
        rrset("www.example.", "A", "192.0.2.1", "192.0.2.2"),
    )
    log.apply(ChangeZone(ZONE, (PutRRset(rrset("example.", "NS", "ns1", "ns2")),)))

    def build(update: dns.update.UpdateMessage) -> None:
        for step in steps:
            verb, name, *fields = step.split(maxsplit=3)
            if verb == "add":
                update.add(name, 60, *fields)
            else:
                update.delete(name, *fields)

    def read_records() -> set[str]:
        return set(lines(each for each in log.state.zones[ZONE].iter_rrsets() if each.type != SOA))

    before = read_records()
    assert send_update(log, build)[0] == dns.rcode.NOERROR
    assert sorted(before - read_records()) == removed
    assert sorted(read_records() - before) == added


def test_records_that_stay_keep_their_comments() -> None:
    addresses = rrset("www.example.", "A", "192.0.2.1", "192.0.2.2")
    alias = rrset("a.example.", "CNAME", "www")
    log = Log(
        with_comments(addresses, dict(zip(addresses.rdatas, ("one", "two"), strict=True))),
        with_comments(alias, {alias.rdatas[0]: "alias"}),
    )

    def build(message: dns.update.UpdateMessage) -> None:
        message.replace("www", 60, "A", "192.0.2.2", "192.0.2.3")
        message.add("a", 60, "CNAME", "www.example.")

    assert send_update(log, build)[0] == dns.rcode.NOERROR
    zone = log.state.zones[ZONE]
    assert zone.get(addresses.name, addresses.type).comments == ((addresses.rdatas[1], "two"),)
    assert zone.get(alias.name, alias.type).comments == "alias"


def test_update_without_effect_keeps_serial() -> None:
    """RFC 2136 section 3.7."""
    log = new_log()
    serial = log.state.zones[ZONE].serial
    assert send_update(log, lambda u: u.add("www", 300, "A", "192.0.2.1"))[0] == dns.rcode.NOERROR
    assert send_update(log, lambda u: u.delete("nothing"))[0] == dns.rcode.NOERROR
    assert log.state.zones[ZONE].serial == serial


PREREQUISITES: list[tuple[str, Build, str]] = [
    ("2.4.1 RRset exists", lambda u: u.present("www", "A"), "NOERROR"),
    ("2.4.1 RRset exists", lambda u: u.present("www", "MX"), "NXRRSET"),
    (
        "2.4.2 RRset equals",
        lambda u: (u.present("www", "A", "192.0.2.2"), u.present("www", "A", "192.0.2.1")),
        "NOERROR",
    ),
    ("2.4.2 RRset equals", lambda u: u.present("www", "A", "192.0.2.2"), "NXRRSET"),
    ("2.4.2 RRset equals in any case", lambda u: u.present("alias", "CNAME", "WWW"), "NOERROR"),
    ("2.4.3 RRset does not exist", lambda u: u.absent("www", "MX"), "NOERROR"),
    ("2.4.3 RRset does not exist", lambda u: u.absent("www", "A"), "YXRRSET"),
    ("2.4.4 name is in use", lambda u: u.present("www"), "NOERROR"),
    ("2.4.4 name is in use", lambda u: u.present("nothing"), "NXDOMAIN"),
    ("2.4.5 name is not in use", lambda u: u.absent("nothing"), "NOERROR"),
    ("2.4.5 name is not in use", lambda u: u.absent("www"), "YXDOMAIN"),
    ("3.2.5 the one that fails counts", lambda u: (u.present("www"), u.absent("www", "A")), "YXRRSET"),
]


@pytest.mark.parametrize(("case", "build", "rcode"), PREREQUISITES)
def test_prerequisites(case: str, build: Build, rcode: str) -> None:
    """RFC 2136 section 2.4."""
    log = new_log()

    def with_change(update: dns.update.UpdateMessage) -> None:
        build(update)
        update.add("new", 60, "A", "192.0.2.9")

    assert dns.rcode.to_text(send_update(log, with_change)[0]) == rcode, case
    assert bool(records_at(log, "new.example.")) == (rcode == "NOERROR")


@pytest.mark.parametrize(
    ("build", "key", "zone", "rcode", "reason"),
    [
        (lambda u: u.add("x", 60, "A", "192.0.2.9"), None, "example.", "REFUSED", "must be signed"),
        (
            lambda u: u.add("x", 60, "A", "192.0.2.9"),
            "none",
            "example.",
            "REFUSED",
            "the key none has no grant",
        ),
        (
            lambda u: u.add("x", 60, "A", "192.0.2.9"),
            "acme",
            "example.",
            "REFUSED",
            "no grant of the key acme covers x.example. A",
        ),
        (lambda u: u.add("_acme-challenge.www", 60, "TXT", "token"), "acme", "example.", "NOERROR", ""),
        (lambda u: u.delete("_acme-challenge.www"), "acme", "example.", "NOERROR", ""),
        (lambda u: u.delete("www"), "acme", "example.", "REFUSED", "covers www.example. ANY"),
        (
            lambda u: u.add("x", 60, "NSEC3PARAM", "1 0 0 -"),
            "all",
            "example.",
            "REFUSED",
            "can only be imported with a whole signed zone",
        ),
        (lambda u: u.delete("_acme-challenge.www", "TXT"), "acme", "example.", "NOERROR", ""),
        (lambda u: u.add("x", 60, "A", "192.0.2.9"), "all", "other.", "NOTAUTH", "other. is not a zone"),
        (lambda u: u.add("x.other.", 60, "A", "192.0.2.9"), "all", "example.", "NOTZONE", "is not inside"),
        (
            lambda u: u.add("www", 60, "CNAME", "x"),
            "all",
            "example.",
            "NOERROR",
            "www.example. CNAME was ignored",
        ),
        (lambda u: u.add("alias", 60, "A", "192.0.2.9"), "all", "example.", "NOERROR", "coexist with a CNAME"),
        (lambda u: u.delete("@", "NS"), "all", "example.", "NOERROR", "a zone keeps its SOA and NS"),
    ],
)
def test_rejected_update_has_rcode_and_reason(
    build: Build, key: str | None, zone: str, rcode: str, reason: str
) -> None:
    """RFC 2136 section 3, RFC 8914."""
    log = new_log()
    answer = send_update(log, build, key, zone)
    assert dns.rcode.to_text(answer[0]) == rcode
    assert reason in answer[1]


def test_key_for_some_types_can_delete_name() -> None:
    """DHCP servers delete all records of a name when a lease ends. It is refused if the name has other types."""
    log = new_log(KEYRING)
    log.apply(SignZone(ZONE, OWN, TIME_S))
    grants = (grant_from_text("*.example A AAAA DHCID TXT"),)
    access = Access(updates={from_text("acme"): grants})
    log.settings = replace(log.settings, access=access)
    assert send_update(log, lambda u: u.delete("www"), "acme")[0] == dns.rcode.NOERROR
    assert records_at(log, "www.example.") == []
    send_update(log, lambda u: u.add("www", 60, "A", "192.0.2.1"), "acme")
    log.apply(ChangeZone(ZONE, (PutRRset(rrset("www.example.", "MX", "1 mail")),)))
    refused = send_update(log, lambda u: u.delete("www"), "acme")
    assert refused == (dns.rcode.REFUSED, "no grant of the key acme covers www.example. MX")
    assert records_at(log, "www.example.") == ["www.example. A 192.0.2.1", "www.example. MX 1 mail.example."]


TIME_S = 1_900_000_000
KEYRING = Keyring(bytes(32))
OWN = KEYRING.new_key(ZONE)
OTHER = KEYRING.new_key(ZONE)


def add(type_: int, rdata: bytes) -> Build:
    return lambda u: u.add(
        "@", dns.rdataset.from_rdata(60, dns.rdata.from_wire(1, type_, rdata, 0, len(rdata)))
    )


def delete(type_: int, rdata: bytes) -> Build:
    return lambda u: u.delete("@", dns.rdata.from_wire(1, type_, rdata, 0, len(rdata)))


@pytest.mark.parametrize(
    ("build", "rcode", "reason", "added"),
    [
        (add(DNSKEY, OTHER.dnskey), "NOERROR", "", {(DNSKEY, OTHER.dnskey)}),
        (delete(DNSKEY, OWN.dnskey), "NOERROR", "", set()),
        (lambda u: u.delete("@", "DNSKEY"), "NOERROR", "", set()),
        (add(CDS, OTHER.ds(ZONE)), "NOERROR", "", {(CDS, OTHER.ds(ZONE))}),
        (lambda u: u.delete("@", "CDS"), "NOERROR", "", set()),
        (
            lambda u: u.add("@", 0, "NSEC3PARAM", "1 0 0 -"),
            "REFUSED",
            "the cluster creates these records",
            set(),
        ),
        (lambda u: u.delete("@", "NSEC3PARAM"), "NOERROR", "", set()),
        (
            lambda u: u.add("@", 60, "RRSIG", "A 13 1 60 20300101000000 20200101000000 1 example. AAAA"),
            "REFUSED",
            "the cluster creates these records",
            set(),
        ),
        (lambda u: u.delete("@", "RRSIG"), "NOERROR", "", set()),
        (lambda u: u.delete("@"), "NOERROR", "", set()),
        (lambda u: u.add("*", 60, "NS", "ns1"), "REFUSED", "a wildcard cannot delegate", set()),
    ],
)
def test_updates_leave_the_cluster_s_signatures_and_keys(
    build: Build, rcode: str, reason: str, added: set[tuple[int, bytes]]
) -> None:
    """Like BIND, which ignores the deletion of a key in use. Other operators add their keys (RFC 8901)."""
    access = Access(
        updates={from_text("all"): tuple(map(grant_from_text, ("**.example", "example DNSKEY CDS")))}
    )
    log = Log(access=access, keyring=KEYRING)
    log.apply(SignZone(ZONE, OWN, TIME_S))
    log.apply(KeepSignatures(ZONE, TIME_S + 86_400, log.index))
    assert log.state.zones[ZONE].get(ZONE, CDS)

    def records() -> set[tuple[int, bytes]]:
        rrsets = [each for each in log.state.zones[ZONE].iter_rrsets() if each.type not in (SOA, RRSIG)]
        return {(each.type, rdata) for each in rrsets for rdata in each.rdatas}

    before = records()
    answer = send_update(log, build)
    assert dns.rcode.to_text(answer[0]) == rcode
    assert reason in answer[1]
    assert records() == before | added


def test_a_grant_for_keys_names_their_type() -> None:
    """Who adds a key can sign the zone, even after his TSIG key was removed."""
    refused = send_update(new_log(), add(DNSKEY, OTHER.dnskey))
    assert refused[0] == dns.rcode.REFUSED
    assert refused[1][:45] == "no grant of the key all names the type DNSKEY"


@pytest.mark.parametrize(
    ("serials", "expected"), [((7,), 7), ((7, 5), 7), ((5, 7), 7), ((1,), 1), ((2**31 + 1,), 1), ((0,), 1)]
)
def test_update_of_soa_sets_newer_serial(serials: tuple[int, ...], expected: int) -> None:
    """RFC 2136 section 3.4.2.2, with any serial policy."""
    log = new_log()
    log.apply(PutZone(ZONE, zone_settings(log.state.zones[ZONE]), serial_policy="unixtime"))

    def set_soa(update: dns.update.UpdateMessage) -> None:
        for serial in serials:
            data = rdata_from_text(SOA, f"ns1 host {serial} 9 9 9 9", ZONE)
            soa = dns.rdata.from_wire(1, SOA, data, 0, len(data))
            update.update.append(dns.rrset.from_rdata("example.", 60, soa))

    assert send_update(log, set_soa)[0] == dns.rcode.NOERROR
    assert log.state.zones[ZONE].serial == expected


def raw_record(section: int, type_: int, class_: int, ttl: int, rdata: bytes) -> Build:
    def build(update: dns.update.UpdateMessage) -> None:
        rrset_ = dns.rrset.RRset(
            dns.name.from_text("x.example."),
            dns.rdataclass.RdataClass.make(class_),
            dns.rdatatype.RdataType.make(type_),
        )
        rrset_.add(dns.rdata.GenericRdata(rrset_.rdclass, rrset_.rdtype, rdata), ttl)
        update.sections[section].append(rrset_)

    return build


@pytest.mark.parametrize(
    ("section", "type_", "class_", "ttl", "rdata"),
    [
        (1, 1, 1, 5, bytes(4)),
        (1, 1, 255, 0, bytes(4)),
        (1, 1, 3, 0, b""),
        (1, 1, 1, 0, b""),
        (2, 1, 1, 5, b""),
        (2, 255, 1, 0, b""),
        (2, 252, 1, 0, b""),
        (2, 1, 1, 5, bytes(3)),
        (2, 1, 255, 5, b""),
        (2, 1, 255, 0, bytes(4)),
        (2, 1, 254, 5, bytes(4)),
        (2, 255, 254, 0, b""),
        (2, 1, 3, 0, bytes(4)),
    ],
)
def test_invalid_update_gets_formerr(section: int, type_: int, class_: int, ttl: int, rdata: bytes) -> None:
    """RFC 2136 sections 3.2.4 and 3.4.1.3."""
    log = new_log()
    assert send_update(log, raw_record(section, type_, class_, ttl, rdata))[0] == dns.rcode.FORMERR
    assert log.proposals == []


@pytest.mark.parametrize(
    "rdata", [bytes((1, 0, 0, 51, 0)), bytes((1, 0, 0, 0, 33, *range(33)))], ids=["iterations", "salt"]
)
def test_well_formed_data_beyond_a_limit_is_not_formerr(rdata: bytes) -> None:
    rcode, text = send_update(new_log(), raw_record(2, 51, 1, 5, rdata))
    assert rcode == dns.rcode.REFUSED
    assert "can only be imported" in text
    assert send_update(new_log(), raw_record(1, 51, 1, 0, rdata))[0] == dns.rcode.NXRRSET
    assert send_update(new_log(), raw_record(2, 51, 1, 5, rdata + b"x"))[0] == dns.rcode.FORMERR


def test_update_without_quorum_gets_servfail() -> None:
    """RFC 2136 section 3.5."""
    log = new_log()
    log.has_quorum = False
    rcode, text = send_update(log, lambda u: u.add("x", 60, "A", "192.0.2.9"))
    assert rcode == dns.rcode.SERVFAIL
    assert text == "only 1 of 3 nodes is here"


def propose_update(log: Log) -> Propose:
    """Return the pending proposal of an update that adds a name unless it is in use."""
    update = dns.update.UpdateMessage("example.")
    update.absent("www")
    update.add("www", 60, "A", "192.0.2.9")
    update.use_tsig(dnspython_key(KEYS[from_text("all")]))
    outcome = respond(update.to_wire(), CLIENT, log.view(), 0, int(time.time()))
    assert isinstance(outcome, Propose)
    return outcome


def test_update_with_an_unknown_outcome_gets_servfail() -> None:
    """RFC 2136 section 4.6: the client then asks another server."""
    log = new_log()
    response = propose_update(log).finish(Unknown("the leader has failed"), log.view(), int(time.time()))
    assert response.rcode == dns.rcode.SERVFAIL


@pytest.mark.parametrize(
    ("before", "after", "rcode"),
    [
        ([DeleteZone(ZONE)], [], "NOTAUTH"),
        ([], [DeleteZone(ZONE)], "YXDOMAIN"),
        ([], [ChangeZone(ZONE, (DeleteRRset(from_text("www.example."), ANY),))], "YXDOMAIN"),
    ],
)
def test_rcode_is_that_of_the_moment_at_which_the_update_was_applied(
    before: list[Command], after: list[Command], rcode: str
) -> None:
    """RFC 2136 sections 3.1.1 and 3.2.5. Other clients change the zone while the update is pending."""
    log = new_log()
    pending = propose_update(log)
    outcomes = [log.apply(command) for command in (*before, pending.command, *after)]
    response = pending.finish(outcomes[len(before)], log.view(), int(time.time()))
    assert dns.rcode.to_text(response.rcode) == rcode


def test_update_is_atomic() -> None:
    """RFC 2136 section 3.7. The zone changes after the server checked the message."""
    log = new_log()
    update = dns.update.UpdateMessage("example.")
    update.add("before", 60, "A", "192.0.2.9")
    update.add("later", 60, "CNAME", "x")
    update.use_tsig(dnspython_key(KEYS[from_text("all")]))
    outcome = respond(update.to_wire(), CLIENT, log.view(), 0, int(time.time()))
    assert isinstance(outcome, Propose)
    send_update(log, lambda u: u.add("later", 60, "A", "192.0.2.9"))
    result = asyncio.run(log.propose(outcome.command, actor=outcome.actor))
    assert outcome.finish(result, log.view(), int(time.time())).rcode == dns.rcode.REFUSED
    assert records_at(log, "before.example.") == []


def test_update_applies_records_in_order() -> None:
    """RFC 2136 section 3.4.2."""
    log = new_log()

    def build(update: dns.update.UpdateMessage) -> None:
        update.delete("alias", "CNAME")
        update.add("alias", 60, "A", "192.0.2.9")
        update.delete("www", "A", "192.0.2.1")
        update.delete("www", "A", "192.0.2.2")
        update.delete("www", "TXT")
        update.add("www", 60, "CNAME", "alias")
        update.add("@", 60, "NS", "ns2")
        update.delete("@", "NS", "ns1")
        update.delete("@", "NS", "ns2")

    assert send_update(log, build)[0] == dns.rcode.NOERROR
    assert records_at(log, "alias.example.") == ["alias.example. A 192.0.2.9"]
    assert records_at(log, "www.example.") == ["www.example. CNAME alias.example."]
    assert "example. NS ns2.example." in records_at(log, "example.")


@given(st.binary(max_size=12), st.integers(12, 200), st.booleans())
def test_mutated_update_is_parsed_or_refused(data: bytes, position: int, insert: bool) -> None:
    update = dns.update.UpdateMessage("example.", id=1)
    update.present("www", "A", "192.0.2.1")
    update.absent("x")
    update.add("new", 60, "MX", "1 mail")
    update.add("@", 60, "SOA", "a. b. 9 9 9 9 9")
    update.delete("www", "A", "192.0.2.1")
    update.delete("alias")
    packet = update.to_wire()
    position %= len(packet)
    mutated = packet[:position] + data + packet[position + (0 if insert else len(data)) :]
    query = parse(mutated)
    if query is None or query.fault is not None:
        return
    zone = new_log().state.zones[ZONE]
    rcode = 0
    try:
        update_ = read_update(mutated, zone, ACCESS, from_text("all"))
        assert zone.name == update_.command.zone
    except BadUpdate as bad:
        rcode = bad.rcode
    assert rcode in (0, 1, 5, 10)


def test_query_is_answered_before_pending_update() -> None:
    """RFC 7766 section 7, on one connection."""

    async def run() -> None:
        log = new_log()
        may_propose = asyncio.Event()

        async def propose(command: object, /, *, actor: str, has_small_budget: bool) -> object:
            await may_propose.wait()
            return await log.propose(command, actor=actor, has_small_budget=has_small_budget)  # type: ignore[arg-type]

        server = DnsServer(DnsSettings(("127.0.0.1:0",)), log.view, propose)  # type: ignore[arg-type]
        await server.start()
        address = read_address(server.addresses[0])
        update = dns.update.UpdateMessage("example.")
        update.add("new", 60, "A", "192.0.2.9")
        update.use_tsig(dnspython_key(KEYS[from_text("all")]))
        reader, writer = await asyncio.open_connection(address.host, address.port)
        for packet in (update.to_wire(), dns.message.make_query("www.example.", "A").to_wire()):
            writer.write(len(packet).to_bytes(2, "big") + packet)
        writer.write_eof()
        async with asyncio.timeout(30):
            first = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
            assert dns.message.from_wire(first).answer
            may_propose.set()
            second = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
            assert dns.message.from_wire(second, keyring=False).rcode() == dns.rcode.NOERROR
            answer = await dns.asyncquery.udp(
                dns.message.make_query("new.example.", "A"), address.host, port=address.port, timeout=30
            )
            assert answer.answer[0][0].address == "192.0.2.9"
        assert await reader.read() == b""
        assert dict(server.counters.responses) == {"NOERROR": 3}
        writer.close()
        await server.stop()

    asyncio.run(run())


def test_retransmitted_update_is_proposed_once() -> None:
    async def run() -> None:
        log = new_log()
        may_propose = asyncio.Event()

        async def propose(command: object, /, *, actor: str, has_small_budget: bool) -> object:
            await may_propose.wait()
            return await log.propose(command, actor=actor, has_small_budget=has_small_budget)  # type: ignore[arg-type]

        server = DnsServer(DnsSettings(()), log.view, propose)  # type: ignore[arg-type]
        update = dns.update.UpdateMessage("example.")
        update.add("new", 60, "A", "192.0.2.9")
        update.use_tsig(dnspython_key(KEYS[from_text("all")]))
        packet = update.to_wire()
        waiting = server.answer_datagram(packet, "192.0.2.9")
        assert None is server.answer_datagram(packet, "192.0.2.9")
        may_propose.set()
        assert waiting is not None
        assert not isinstance(waiting, bytes)
        assert isinstance(await waiting, bytes)
        assert len(log.proposals) == 1
        assert log.proposals[0][1].removeprefix("tsig:") == "all"

    asyncio.run(run())


def test_update_is_applied_after_client_disconnects() -> None:
    async def run() -> None:
        log = new_log()
        may_propose = asyncio.Event()

        async def propose(command: object, /, *, actor: str, has_small_budget: bool) -> object:
            await may_propose.wait()
            return await log.propose(command, actor=actor, has_small_budget=has_small_budget)  # type: ignore[arg-type]

        server = DnsServer(DnsSettings(("127.0.0.1:0",)), log.view, propose)  # type: ignore[arg-type]
        await server.start()
        address = read_address(server.addresses[0])
        update = dns.update.UpdateMessage("example.")
        update.add("new", 60, "A", "192.0.2.9")
        update.use_tsig(dnspython_key(KEYS[from_text("all")]))
        packet = update.to_wire()
        _, writer = await asyncio.open_connection(address.host, address.port)
        writer.write(len(packet).to_bytes(2, "big") + packet)
        async with asyncio.timeout(30):
            await until(lambda: len(server._proposals) == 1)
            reset = struct.pack("ii", 1, 0)
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, reset)
            writer.transport.abort()
            await until(lambda: server.counters.connections_closed == 1)
            may_propose.set()
            await until(lambda: not server._proposals)
        assert records_at(log, "new.example.") == ["new.example. A 192.0.2.9"]
        await server.stop()

    asyncio.run(run())


def test_repr_of_key_has_no_secret() -> None:
    shown = repr(SharedKey(from_text("k"), from_text("hmac-sha256"), b"hidden-secret"))
    assert "hidden" not in shown


def test_update_beyond_the_quota_of_the_zone() -> None:
    log = new_log()
    log.apply(QUOTA.put(Quota("zone", "example", (("records", 1),))))
    rcode, text = send_update(log, lambda u: u.add("new", 60, "A", "192.0.2.9"))
    assert rcode == dns.rcode.REFUSED
    assert "its quota is 1; an administrator can raise it" in text


def test_updates_beyond_the_quota_of_the_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "node.dns.server.dns_server.time", SimpleNamespace(time=time.time, monotonic=lambda: 0.0)
    )
    log = new_log()
    log.apply(QUOTA.put(Quota("client", "tsig:all", (("writes_per_s", 1),))))

    async def run() -> list[int]:
        view = msgspec.structs.replace(log.view(), state=log.state)
        server = DnsServer(DnsSettings(("127.0.0.1:0",)), lambda: view, log.propose)
        await server.start()
        rcodes = []
        for number in range(11):
            update = dns.update.UpdateMessage("example.")
            update.add(f"n{number}", 60, "A", "192.0.2.9")
            update.use_tsig(dnspython_key(KEYS[from_text("all")]))
            port = int(server.addresses[0].rpartition(":")[2])
            rcodes.append((await dns.asyncquery.tcp(update, "127.0.0.1", 60, port)).rcode())
        await server.stop()
        return rcodes

    assert asyncio.run(run()) == [dns.rcode.NOERROR] * 9 + [dns.rcode.REFUSED] * 2
    assert len(log.proposals) == 9


@pytest.mark.parametrize(
    "build",
    [
        lambda update: update.delete("shop"),
        lambda update: update.delete("shop", "A"),
        lambda update: update.delete("shop", "TYPE65401"),
        lambda update: update.add("shop", 60, "A", "192.0.2.9"),
    ],
)
def test_an_alias_stays(build: Build) -> None:
    log = Log(rrset("www.example.", "A", "192.0.2.1"), rrset("shop.example.", "ALIAS", "www.example."))
    assert send_update(log, build)[0] == dns.rcode.REFUSED
    assert records_at(log, "shop.example.") == ["shop.example. A 192.0.2.1", "shop.example. ALIAS www.example."]


def test_update_cannot_add_an_alias() -> None:
    log = new_log()
    assert send_update(log, raw_record(2, ALIAS, 1, 60, from_text("www.example.")))[0] == dns.rcode.REFUSED
    assert log.proposals == []


def test_an_alias_stays_if_the_key_lists_its_type() -> None:
    access = Access(updates={from_text("all"): (grant_from_text("**.example A ALIAS"),)})
    log = Log(rrset("shop.example.", "ALIAS", "lb.example.net."), access=access)
    assert send_update(log, lambda update: update.delete("shop"))[0] == dns.rcode.REFUSED
    assert records_at(log, "shop.example.") == ["shop.example. ALIAS lb.example.net."]


def test_pending_updates_of_one_key() -> None:
    """A key has half of the places, also from several addresses; an update with another key is still proposed."""
    log = new_log()

    async def run() -> None:
        can_commit = asyncio.Event()
        actors = []

        async def propose(command: ChangeZone, *, actor: str, has_small_budget: bool) -> object:
            actors.append(actor)
            await can_commit.wait()
            return await log.propose(command, actor=actor, has_small_budget=has_small_budget)

        server = DnsServer(DnsSettings(("127.0.0.1:0",), proposals_max=2), log.view, propose)
        await server.start()

        async def send(key: str, source: str) -> int:
            update = dns.update.UpdateMessage("example.")
            update.add("_acme-challenge.www", 60, "TXT", source)
            update.use_tsig(dnspython_key(KEYS[from_text(key)]))
            port = read_address(server.addresses[0]).port
            return (await dns.asyncquery.tcp(update, "127.0.0.1", 30, port, source)).rcode()

        first = asyncio.create_task(send("all", "127.0.0.1"))
        await until(lambda: len(actors) == 1)
        assert await send("all", "127.0.0.2") == dns.rcode.SERVFAIL
        other = asyncio.create_task(send("acme", "127.0.0.3"))
        await until(lambda: len(actors) == 2)
        can_commit.set()
        assert [await first, await other, await send("all", "127.0.0.2")] == [dns.rcode.NOERROR] * 3
        await server.stop()

    asyncio.run(asyncio.wait_for(run(), 60))


def test_planning_does_not_read_a_large_rrset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.dns.update._PLANNING_STEPS_MAX", 100)
    log = Log(
        rrset("full.example.", "MX", *(f"{number} mail.example." for number in range(500))), access=ACCESS
    )

    def change(update: dns.update.UpdateMessage) -> None:
        update.add("full", 60, "MX", "500 mail.example.")
        update.delete("full", "MX", "0 MAIL.example.", "1 mail.example.")

    assert send_update(log, change)[0] == dns.rcode.NOERROR
    assert len(log.state.zones[ZONE].get(from_text("full.example."), dns.rdatatype.MX).rdatas) == 499


def test_large_rrset_with_a_comment_can_be_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients delete an RRset, and add all of its records again."""
    monkeypatch.setattr("node.dns.update._PLANNING_STEPS_MAX", 1_500)
    texts = [f"{number} mail.example." for number in range(60)]
    log = Log(msgspec.structs.replace(rrset("full.example.", "MX", *texts), comments="relays"))

    assert send_update(log, lambda u: u.replace("full", 60, "MX", *texts)) == (dns.rcode.NOERROR, "")


def test_work_for_names_in_an_update_is_limited() -> None:
    """Each pointer of two bytes stands for 120 labels."""
    long_name = from_text("a." * 119 + "a", ZONE)
    first = b"\xc0\x0c" + struct.pack("!HHIH", 12, 1, 60, len(long_name)) + long_name
    question = ZONE + struct.pack("!HH", SOA, 1)
    pointer = 0xC000 + 12 + len(question) + 12
    repeated = b"\xc0\x0c" + struct.pack("!HHIHH", 12, 1, 60, 2, pointer)
    packet = struct.pack("!6H", 0, 0x2800, 1, 0, 4_001, 0) + question + first + repeated * 4_000
    with pytest.raises(BadUpdate, match=r"record 1\d\d of .* too many long names"):
        read_update(packet, new_log().state.zones[ZONE], ACCESS, next(iter(KEYS)))


def test_new_record_that_secondaries_reject_is_refused() -> None:
    rcode, text = send_update(new_log(), lambda update: update.add("a", 60, "NAPTR", '1 1 u a "!a!b" .'))
    assert rcode == dns.rcode.REFUSED
    assert "secondaries would reject" in text


def test_stored_record_that_secondaries_reject_can_be_sent_again() -> None:
    log = Log(rrset("a.example.", "NAPTR", '1 1 u a "!a!b" .'))
    rcode, _ = send_update(
        log, lambda update: update.replace("a", 60, "NAPTR", '1 1 u a "!a!b" .', '1 1 u a "" .')
    )
    assert rcode == dns.rcode.NOERROR
