"""Histories that go through a table of cases: types of records, quotas, scopes, serials and holds."""

import itertools
from typing import Any

import msgspec

from node.health.flap_damping import Failback, FlapLimit
from node.state.all_kinds import KINDS
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    HealthVote,
    Member,
    PutService,
    PutZone,
    Seed,
)
from node.state.model.command_types import (
    AddRdatas,
    AddUserToken,
    ApiToken,
    ApplySchedule,
    DeleteRRset,
    LeaseRequest,
    PutRRset,
    PutUser,
    RemoveRdatas,
    SignZone,
    TryTotpCode,
)
from node.state.model.quota_types import DEFAULTS, Quota
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import RRset, type_from_text
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.files import KEYRING
from tests.support.releases.histories import Recorder
from tests.support.state.classes import for_class
from tests.support.state.machine import SETTINGS, WWW, ZONE, rrset, service

_MEMBERS = (Member("ns1"), Member("ns2"), Member("ns3"))
_RECORDS = r"""
A 192.0.2.1
AAAA 2001:db8::1
AAAA ::ffff:192.0.2.1
PTR Host\.\255\032x
MX 10 Mail
SRV 0 5 443 Www
TXT "one" "" "t\"w\\o\010"
SPF "v=spf1 -all"
HINFO "cpu" "os"
RP Admin Text
PX 10 One Two
NAPTR 100 10 "u" "sip" "!^.*$!sip:a@b!" Next
CAA 128 issue "ca.example"
SSHFP 4 2 abcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcd
TLSA 3 1 1 abcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcdabcd
CDS 1 13 1 abcdabcdabcdabcdabcdabcdabcdabcdabcdabcd
CDNSKEY 257 3 13 AAAA
URI 1 1 "https://example.org/"
LOC 52 22 23.000 N 4 53 32.000 E -2.00m
CSYNC 1 3 A NS AAAA CAA
NSEC Next A RRSIG NSEC CAA
NSEC3 1 1 5 abcd 2t7b4g4vsa5smi47k61mv5bv1a22bojr A RRSIG
NSEC3PARAM 1 0 5 abcd
RRSIG A 13 3 60 20300101000000 20200101000000 1 Example.org. AAAA
SVCB 1 . mandatory=alpn,port alpn=h2,h3 no-default-alpn port=443 ipv4hint=192.0.2.1 ipv6hint=2001:db8::1 key999=x
HTTPS 1 www mandatory=alpn,ipv4hint,ipv6hint alpn=h2 ipv4hint=auto ipv6hint=auto
HTTPS 1 www mandatory=ipv6hint ipv6hint=auto
HTTPS 1 . ipv4hint=auto
DNAME Example.com.
TYPE999 \# 3 010203
"""
_SCOPES = (
    "admin",
    "read zone=example.org",
    "write zone=example.org",
    "acme zone=example.org",
    "heartbeat zone=example.org name=www.example.org",
    "records:write",
    "records:write zone=example.com",
    "records:write zone=example.org type=A,txt,TYPE999",
    "records:write zone=example.org type=A",
    "records:write name=*.example.org",
    r"records:write zone=example.org. name=**.a\.b\065.example.org",
)
_BAD_SCOPES = (
    "",
    "read name=a",
    "read zone=",
    "read zone=a zone=b",
    r"read zone=a\25",
    r"read zone=a\256",
    "read zone=a..b",
)


def _seeded() -> Recorder:
    log = Recorder()
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),), (service("192.0.2.1", "192.0.2.2"),)))
    return log


def _put(*rrsets: RRset, **fields: Any) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)), **fields)


def record_types() -> Recorder:
    """Record each type of record: valid, in other letter case, cut short, too long, and signed."""
    log = _seeded()
    log.take_snapshot()
    cases = [line.split(" ", 1) for line in _RECORDS.strip().splitlines()]
    for mnemonic, text in cases:
        valid = rrset("host", mnemonic, text)
        (rdata,) = valid.rdatas
        log.do(
            _put(valid), _put(valid, leases=(LeaseRequest(LeaseKey(ZONE, valid.name, valid.type, rdata), 30),))
        )
        lower = msgspec.structs.replace(valid, rdatas=(rdata.lower(),))
        log.do(ChangeZone(ZONE, (AddRdatas(lower),)), ChangeZone(ZONE, (RemoveRdatas(lower),)))
        for other in dict.fromkeys((rdata[:-1], rdata[: len(rdata) // 2], rdata[:4], rdata + b"\0")):
            log.do(_put(msgspec.structs.replace(valid, rdatas=(other,))))
        log.do(ChangeZone(ZONE, (DeleteRRset(valid.name, 255),)))
    log.do(SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000))
    log.do(*(_put(rrset(f"n{number}", *case)) for number, case in enumerate(cases)))
    return log


def record_quotas() -> Recorder:
    """Record writes up to and beyond each limit of a zone's quota.

    Then record writes with a quota that is already exceeded.
    """
    log = Recorder()
    log.require(Seed(_MEMBERS), KINDS["class"].put(EXAMPLES["class"].spec))
    log.take_snapshot()

    def write(limit: str, number: int) -> Command:
        label = f"n{number}"
        name = from_text(label, ZONE)
        address = rrset(label, "A", "192.0.2.1")
        commands = {
            "services": PutService(service("192.0.2.1", fqdn=name)),
            "endpoints": PutService(service("192.0.2.1", fqdn=name)),
            "aliases": _put(rrset(label, "ALIAS", "lb.cloud.example.")),
            "leases": _put(address, leases=(LeaseRequest(LeaseKey(ZONE, name, address.type), 30),)),
            "class_records": for_class("office", label, "A", "10.0.0.1"),
        }
        return commands.get(limit, _put(address))

    for limit in DEFAULTS["zone"]:
        log.do(PutZone(ZONE, SETTINGS), _put(*(rrset(f"n{number}", "TXT", "x") for number in range(5))))
        for value in {"records": (9, 1), "bytes": (700, 1)}.get(limit, (2, 1)):
            log.do(KINDS["quota"].put(Quota("zone", "example.org", ((limit, value),))))
            log.do(*(write(limit, number) for number in range(4)))
            log.do(ChangeZone(ZONE, (DeleteRRset(from_text("n0", ZONE), type_from_text("A")),)))
        log.do(KINDS["quota"].delete(("zone", "example.org")))
        log.do(*map(DeleteService, sorted(log.state.services)), DeleteZone(ZONE))
    return log


def record_users() -> Recorder:
    """Record tokens with each scope for users with each scope, and the waits after wrong codes."""
    log = _seeded()
    for number, own in enumerate(_SCOPES):
        log.do(PutUser("alice", (own,)))
        for place, scope in enumerate(_SCOPES):
            log.do(AddUserToken("alice", ApiToken(f"t{place}", bytes((number, place)) * 16, (scope,))))
        log.do(KINDS["user"].delete("alice", force=True))
    log.do(*(PutUser("bob", (scope,)) for scope in _BAD_SCOPES), PutUser("bob", ("admin",), totp=b"one"))
    log.take_snapshot()
    for _ in range(14):
        index = KINDS["user"].index_of(log.state, "bob")
        log.do(TryTotpCode("bob", None, index))
        totp = log.state.users["bob"].totp
        assert totp is not None
        log.now_ms = max(log.now_ms, totp.locked_until_ms)
    return log


def record_serials() -> Recorder:
    """Record each policy with serials around the ends of their range (RFC 1982)."""
    log = Recorder()
    log.require(Seed(_MEMBERS))
    log.take_snapshot()
    serials = (
        2**31,
        2**31 - 1,
        2**31 + 2,
        2**32 - 2,
        0,
        5,
        2**31 + 5,
        2**32 - 1,
        None,
        2**32,
        -1,
        2**31 - 2,
        2**32,
    )
    for policy in ("keep", "date", "unixtime", "increment"):
        log.do(PutZone(ZONE, SETTINGS, serial_policy=policy))
        log.do(*(_put(rrset("a", "TXT", str(number)), serial=serial) for number, serial in enumerate(serials)))
        log.do(DeleteZone(ZONE))
    return log


def record_holds() -> Recorder:
    """Record how an endpoint on hold follows each change of the settings that hold it."""
    log = _seeded()
    log.take_snapshot()
    settings: tuple[dict[str, Any], ...] = (
        {"flap_limit": FlapLimit(2, 60_000, 30_000)},
        {"failback": Failback("after", 10_000)},
        {"failback": Failback("manual")},
        {},
    )
    for before, after in itertools.permutations(settings, 2):
        log.do(PutService(service("192.0.2.2")), PutService(service("192.0.2.1", "192.0.2.2", **before)))
        for is_up in (True, False, True, False, True):
            log.now_ms += 1_000
            log.do(*(CastVotes(node, (HealthVote(WWW, "192.0.2.1", is_up),)) for node in ("ns1", "ns2")))
        log.do(PutService(service("192.0.2.1", "192.0.2.2", **after)))
        for wait_ms in (9_999, 1, 19_999, 1):
            log.now_ms += wait_ms
            log.do(ApplySchedule(log.now_ms))
    return log
