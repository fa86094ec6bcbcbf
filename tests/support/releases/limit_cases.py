"""Entries on both sides of limits that the search does not find: inside record data or a text, or too far away."""

from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from node.health import check
from node.health import service as service_limits
from node.health.check import Check, Part
from node.health.terms import MEMBERS_MAX
from node.health.verdict import Rule
from node.state.all_kinds import KINDS
from node.state.apply import classes, hosts, leases, signing, tokens, zones
from node.state.apply.deduplication import NODE_REQUESTS_MAX
from node.state.apply.votes import VOTES_MAX
from node.state.changes import audit, audit_log
from node.state.draft import REPEATED_EVENTS_MAX
from node.state.model import token_scopes
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    STEPS_MAX,
    AddressReport,
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    Entry,
    HealthVote,
    Member,
    PutService,
    PutZone,
    ReportAddresses,
    RequestId,
    RestorePieces,
    Seed,
)
from node.state.model.command_types import (
    SIGNING_TIME_MAX,
    SIGNING_TIME_MIN,
    AddRdatas,
    AddTokenSession,
    DeleteRRset,
    LeaseRequest,
    PutRRset,
    PutUser,
    RemoveRdatas,
    SignZone,
    Target,
)
from node.state.model.quota_types import Quota
from node.state.model.secondary_types import SecondaryZone
from node.state.removed_records import REMOVED_RECORDS_MAX
from node.state.shares import RESERVE_DIVISOR
from node.state.state import State
from node.zone import address_hints
from node.zone import rrset as rrset_limits
from node.zone.class_map import CLASSES_MAX
from node.zone.dnssec.key_algorithms import RSA_BITS_MAX, RSA_BITS_MIN
from node.zone.dnssec.signer import Nsec3Settings
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import RRset, WrittenForm, type_from_text
from node.zone.zone import HISTORY_RRSETS_MAX
from tests.support.releases.files import KEYRING
from tests.support.releases.histories import Recorder
from tests.support.state.classes import for_class
from tests.support.state.machine import SETTINGS, ZONE, rrset, service
from tests.support.state.restore import START, pieces

_MEMBERS = (Member("ns1"), Member("ns2"), Member("ns3"))
_HOST = from_text("host", ZONE)
_DAY_MS = 86_400_000


def _around(limit: int) -> tuple[int, int, int]:
    return limit - 1, limit, limit + 1


def _put(*rrsets: RRset, **fields: Any) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)), **fields)


def _raw(mnemonic: str, *rdatas: bytes, name: Name = _HOST, **fields: Any) -> RRset:
    """Return an RRset without validating it."""
    return RRset(name, type_from_text(mnemonic), 60, rdatas, **fields)


def _wire_name(size: int, tail: bytes = b"\0") -> Name:
    """Return a name of this many bytes."""
    while (missing := size - len(tail)) > 0:
        length = missing - 1 if missing <= 64 else 50
        tail = bytes((length,)) + b"x" * length + tail
    return Name(tail)


def _texts(count: int) -> list[RRset]:
    return [rrset(f"n{number}", "TXT", "x") for number in range(count)]


def record_sizes() -> Recorder:
    """Record branches at the limits of records, texts and counts."""
    log = Recorder()
    log.try_each(*(Seed(tuple(Member(f"ns{n}") for n in range(size))) for size in _around(MEMBERS_MAX)))
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),), (service("192.0.2.1"),)))
    log.require(KINDS["class"].put(ClientClass("office", ("10.0.0.0/8",))))
    log.take_snapshot()
    _try_restores(log)
    for case in _iter_rrsets():
        log.try_each(_put(case, serial=9))  # with a serial, it may also bring records that signing makes
    for case in _iter_odd_rdatas():
        key = LeaseKey(ZONE, case.name, case.type, case.rdatas[0])
        log.try_each(_put(case, serial=9), _put(leases=(LeaseRequest(key, 30),)))
        log.try_each(ChangeZone(ZONE, (AddRdatas(case), RemoveRdatas(case))))
    log.try_each(*_iter_texts(), *_iter_checks(), *_iter_counts(), *_iter_keys(log.now_ms // 1000))
    _try_large_zones(log)
    _try_full_tables(log)
    return log


def _iter_rrsets() -> Iterator[RRset]:
    yield from (_raw(f"TYPE{number}", b"x") for number in (127, 128, 255, 256, 65_535))
    for count in _around(rrset_limits.RDATAS_MAX):
        yield _raw("A", *(number.to_bytes(4) for number in range(count)))
    for size in _around(rrset_limits.MESSAGE_BYTES_MAX - 28 - len(_HOST)):  # 28: header, question, record
        yield _raw("TYPE999", bytes(size))
    for size in _around(rrset_limits.WRITTEN_BYTES_MAX):
        overhead = len(msgspec.msgpack.encode(WrittenForm(((b"x", "x" * size),)))) - size
        yield _raw("TYPE999", b"x", written=WrittenForm(((b"x", "x" * (size - overhead)),)))
    for count in _around(address_hints.RECORDS_MAX):
        yield rrset("host", "HTTPS", *(f"{number + 1} . ipv4hint=auto" for number in range(count)))
    (shortest,) = rrset("host", "HTTPS", "1 . ipv4hint=auto key999=x").rdatas
    for size in _around(address_hints.RRSET_BYTES_MAX - 12 - address_hints.largest_size(shortest) + 1):
        yield rrset("host", "HTTPS", f"1 . ipv4hint=auto key999={'x' * size}")
    yield rrset("host", "HTTPS", "1 www.example.com. ipv4hint=auto")
    (signature,) = rrset("host", "RRSIG", "A 13 3 60 20300101000000 20200101000000 1 example.org. AAAA").rdatas
    yield _raw("RRSIG", *(bytes((0, type_)) + signature[2:] + bytes(40_000) for type_ in (1, 2)))
    for iterations in _around(rrset_limits.NSEC3_ITERATIONS_MAX):
        yield rrset("@", "NSEC3PARAM", f"1 0 {iterations} -")
    for size in _around(rrset_limits.NSEC3_SALT_BYTES_MAX):
        yield rrset("@", "NSEC3PARAM", f"1 0 0 {'ab' * size}")
    yield from (rrset("host", "ALIAS", "lb.example.net.", ttl=ttl) for ttl in _around(service_limits.TTL_MAX))
    for size in _around(63):
        yield _raw("TXT", b"\x01x", name=Name(bytes((size,)) + b"x" * size + ZONE))


def _iter_odd_rdatas() -> Iterator[RRset]:
    names = [bytes((size,)) + b"x" * size + b"\0" for size in _around(63)]
    names += [*map(_wire_name, _around(255)), b"\x01x", b"\x02x", b"\x01x\0\0"]
    for name in names:
        yield from (_raw(mnemonic, name) for mnemonic in ("PTR", "NS", "CNAME", "ALIAS"))
    yield _raw("MX", b"\0\1\x01A\0", b"\0\1\x01a\0")
    yield from (_raw("NAPTR", bytes(size), bytes(size) + b"A") for size in range(3, 9))
    yield from (_raw("RP", name, name + b"A") for name in (b"\x01A", b"\x01A\0"))
    for bitmap in (
        b"\0\1\1\0\1\1",
        b"\0\1\1\1\1\1",
        *(bytes((0, size)) + b"\1" * size for size in _around(32)),
    ):
        yield _raw("NSEC", b"\0" + bitmap)
    yield from (_raw("SVCB", b"\0\1\0\1\1\0\0\1" + bytes((key, 0, 0))) for key in _around(1))


def _iter_texts() -> Iterator[Command]:
    """Yield commands with scopes, addresses and names that the state machine parses or writes."""
    zones_ = ("@", r"a\255", r"a\256", "a\\\x7f", *("x" * size for size in _around(63)))
    scopes = [f"read zone={zone}" for zone in zones_]
    scopes += (f"records:write type=TYPE{number}" for number in _around(65_535))
    scopes += ("read".ljust(size) for size in _around(token_scopes.CHARACTERS_MAX))
    yield from (PutUser("alice", (scope,)) for scope in scopes)
    for count in _around(token_scopes.SCOPES_MAX):
        yield PutUser("alice", tuple(f"read zone=z{number}" for number in range(count)))
    servers = [f"192.0.2.1:{port}" for port in (0, 1, 65_535, 65_536)]
    for server in (*servers, "192.0.2.1", "2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:53", "host:53"):
        yield KINDS["target"].put(Target("far", "rfc2136", server))
        yield KINDS["secondary-zone"].put(SecondaryZone(from_text("example.com"), (server,)))
    yield PutZone(Name(b"\x04\x20\x21\x7e\x7f\0"), SETTINGS)
    yield from (PutService(service(address)) for address in ("a.example:80", "a:80", "http://a", "localhost"))


def _iter_checks() -> Iterator[Command]:
    http = Check("http", 80)
    checks = [replace(http, expect_status=((code, code),)) for code in (99, 100, 599, 600)]
    checks += (replace(http, path="/" * (size - 3)) for size in _around(check.REQUEST_HEAD_CHARACTERS_MAX))
    checks += (Check("dns", 53, query_name=ZONE, query_type=type_) for type_ in (0, 1, 65_535, 65_536))
    checks += (replace(http, command="run"), Check("exec", 0, command="run"))
    checks += (Check("grpc", 443, tls=True), Check("tcp", 443, tls=True))
    for count in (0, 1, *_around(check.PARTS_MAX)):
        parts = tuple(Part(Check("tcp", port + 1)) for port in range(count))
        checks += (Check("composite", 0, parts=parts, min_passing=needed) for needed in (0, count, count + 1))
    yield from (PutService(replace(service("192.0.2.1"), check=variant)) for variant in checks)
    for number in (0, 1, 99, 100, 101):
        for rule in (Rule("count", number), Rule("fraction", number), Rule("any", min_voters=number)):
            yield PutService(service("192.0.2.1", rule=rule))


def _iter_counts() -> Iterator[Command]:
    deletion = DeleteRRset(_HOST, 1)
    for more in (0, 1):
        yield ChangeZone(ZONE, (deletion,) * (zones.CHANGES_MAX + more))
        yield BatchCommand((ChangeZone(ZONE, ()),) * (STEPS_MAX + more))
        yield CastVotes("ns1", (HealthVote(_HOST, "192.0.2.1", up=True),) * (VOTES_MAX + more))
        yield ReportAddresses("ns1", (AddressReport(_HOST, "a.example", ()),) * (hosts.REPORTS_MAX + more))
        networks = (f"10.{number // 256}.{number % 256}.0/24" for number in range(classes.NETWORKS_MAX + more))
        yield KINDS["class"].put(ClientClass("office", tuple(networks)))
        names = [from_text(f"z{number}.test") for number in range(token_scopes.SCOPES_MAX + more)]
        yield BatchCommand(tuple(PutZone(name, SETTINGS) for name in names))
        types = range(1_000, 1_000 + zones.TYPES_MAX + more)
        yield BatchCommand(tuple(for_class("office", "host", f"TYPE{type_}", r"\# 1 00") for type_ in types))
        rrsets = _texts(REPEATED_EVENTS_MAX + more)
        yield BatchCommand(tuple(map(_put, rrsets)))
        requests = tuple(LeaseRequest(LeaseKey(ZONE, leased.name, leased.type), 30) for leased in rrsets)
        yield _put(*rrsets, leases=requests)
    beside_cname = (
        ("CNAME", "www"),
        ("RRSIG", "A 13 3 60 20300101000000 20200101000000 1 example.org. AAAA"),
        ("NSEC", "next A"),
        ("NSEC3", "1 1 5 abcd 2t7b4g4vsa5smi47k61mv5bv1a22bojr A"),
        ("TYPE25", r"\# 5 0100030d00"),
    )
    yield _put(*(rrset("host", *record) for record in beside_cname), serial=9)


def _iter_keys(now_s: int) -> Iterator[Command]:
    """Yield RSA keys at the limits of their sizes. Those within them are refused later, after more steps."""
    key = KEYRING.new_key(ZONE, 8, RSA_BITS_MIN)
    yield SignZone(ZONE, key, now_s)
    for exponent_bytes in (0, 1, 8, 9):
        for bits in (RSA_BITS_MIN - 8, RSA_BITS_MIN, RSA_BITS_MAX, RSA_BITS_MAX + 8):
            modulus = (2**bits - 1).to_bytes((bits + 7) // 8)
            public = bytes((exponent_bytes,)) + b"\3" * exponent_bytes + modulus
            yield SignZone(ZONE, replace(key, public=public), now_s)


def _try_restores(log: Recorder) -> None:
    """Restore backups with a row at a limit into the empty cluster that the history began with."""
    source = Recorder()
    source.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),), (service("lb.cloud.example"),)))
    source.require(KINDS["class"].put(ClientClass("office")), _put(rrset("host", "ALIAS", "lb.cloud.example.")))
    source.require(SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000))

    def changed(table: str, **fields: Any) -> State:
        rows = getattr(source.state, table)
        return replace(source.state, **{table: rows.set(min(rows), replace(rows[min(rows)], **fields))})

    states = [source.state, changed("services", hosts={}), changed("services", endpoints=())]
    states += (changed("classes", number=number) for number in (0, 1, *_around(CLASSES_MAX)))
    nsec3s = [Nsec3Settings(iterations) for iterations in _around(rrset_limits.NSEC3_ITERATIONS_MAX)]
    nsec3s += (Nsec3Settings(salt=bytes(size)) for size in _around(rrset_limits.NSEC3_SALT_BYTES_MAX))
    states += (changed("signing", nsec3_settings=nsec3) for nsec3 in nsec3s)
    for time_s in (*_around(SIGNING_TIME_MIN), *_around(SIGNING_TIME_MAX)):
        states += (changed("signing", time_s=time_s), changed("signing", ahead_s=time_s))
    empty = Recorder()
    for state in states:
        empty.try_each(RestorePieces(START.checksum, 0, tuple(pieces(state))), after=[START])
    log.branches += empty.branches


def _try_large_zones(log: Recorder) -> None:
    key = KEYRING.new_key(ZONE)
    now_s = log.now_ms // 1000
    for count in range(signing.SIGNED_NAMES_MAX - 3, signing.SIGNED_NAMES_MAX + 1):
        log.try_each(SignZone(ZONE, key, now_s), after=[_put(*_texts(count))])
    for count in _around(signing.DELEGATIONS_MAX):
        children = [from_text(f"n{number}", ZONE) for number in range(count)]
        created = BatchCommand(tuple(PutZone(child, SETTINGS) for child in children))
        undelegated = ChangeZone(ZONE, tuple(DeleteRRset(child, 255) for child in children))
        log.try_each(SignZone(ZONE, key, now_s), after=[created, undelegated])
    for count in range(997, 1_001):  # the audit log keeps the records of a new zone with up to 1,000 RRsets
        sub = from_text("sub", ZONE)
        log.try_each(PutZone(sub, SETTINGS, tuple(rrset(f"n{n}.sub", "TXT", "x") for n in range(count))))
    target = KINDS["target"].put(Target("far", "rfc2136", "192.0.2.53:53", records="all"))
    addresses = [number.to_bytes(4) for number in range(REMOVED_RECORDS_MAX + 1)]
    rrsets = [
        _raw("A", *addresses[first : first + 1_000], name=from_text(f"n{first}", ZONE))
        for first in range(0, len(addresses), 1_000)
    ]
    deletions = tuple(DeleteRRset(removed.name, removed.type) for removed in rrsets)
    log.try_each(ChangeZone(ZONE, deletions[:-1]), ChangeZone(ZONE, deletions), after=[target, _put(*rrsets)])
    large = [
        _raw("TYPE999", bytes(60_000), name=text.name) for text in _texts(audit.ENTRY_BYTES_MAX // 60_000 + 1)
    ]
    log.try_each(_put(*large[1:]), _put(*large))


def _try_full_tables(log: Recorder) -> None:
    """Fill the request IDs, and ask for results that are just forgotten or just kept."""
    nothing = ChangeZone(ZONE, ())

    def request(number: int, since: int) -> Entry:
        return Entry(nothing, log.now_ms, request_id=RequestId("ns1", number, b"", since))

    first = log.state.index + 1
    requests = [request(number, first + number - 1) for number in range(NODE_REQUESTS_MAX + 1)]
    log.try_each(requests[-2], after=requests[:-2])
    log.try_each(*(request(-1, since) for since in _around(first)), after=requests)


def record_counts() -> Recorder:
    """Record branches that fill a table which all zones or clients share, and at the ends of serials and times."""
    log = Recorder()
    other = from_text("example.com")
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS), PutZone(other, SETTINGS))))
    log.require(KINDS["class"].put(ClientClass("office")))
    limits = (("class_records", 50_000), ("leases", 50_000))
    log.require(*(KINDS["quota"].put(Quota("zone", zone, limits)) for zone in ("example.org", "example.com")))
    log.take_snapshot()

    def lease(zone: Name, numbers: range) -> Command:
        keys = (LeaseKey(zone, from_text(f"n{number}", zone)) for number in numbers)
        return ChangeZone(zone, (), leases=tuple(LeaseRequest(key, 30) for key in keys))

    def put_for_class(zone: Name, numbers: range) -> Command:
        rrsets = (_raw("A", bytes(4), name=from_text(f"n{number}", zone)) for number in numbers)
        steps = (ChangeClassRRset((zone, new.name, new.type, "office"), (PutRRset(new),)) for new in rrsets)
        return BatchCommand(tuple(steps))

    for add, limit in ((lease, leases.LEASES_MAX), (put_for_class, classes.NAMES_MAX)):
        reserve = limit // RESERVE_DIVISOR
        log.try_each(
            *(add(ZONE, range(limit - 1, end)) for end in (limit, limit + 1)),
            *(add(other, range(count)) for count in (reserve, reserve + 1)),
            after=[add(ZONE, range(limit - 1))],
        )

    # The last of these writes finds the history of the zone, the events and the actor's share of the audit log full.
    writes = [_put(rrset("host", "TXT", str(number))) for number in range(audit_log.ACTOR_ENTRIES_MAX + 1)]
    requests = [
        Entry(write, log.now_ms, "ci", request_id=RequestId("ci", str(number), b"x", 10**6))
        for number, write in enumerate(writes)
    ]
    sessions = [
        AddTokenSession(number.to_bytes(32), (number // 50).to_bytes(32), log.now_ms + _DAY_MS)
        for number in range(tokens.SESSIONS_MAX + 1)
    ]
    for entries in (requests, sessions):
        log.try_each(entries[-2], after=entries[:-2])
        log.try_each(entries[-1], after=entries[:-1])
    log.try_each(*(_put(*_texts(count)) for count in _around(HISTORY_RRSETS_MAX - 2)))  # 2: both SOA records

    text = rrset("host", "TXT", "x")
    for serial in _around(2**31 + log.state.zones[ZONE].serial + 1):
        log.try_each(_put(text, serial=serial), after=[PutZone(ZONE, SETTINGS, (_texts(1)[0],), None, "keep")])
    for at_ms in (-1, 0, 253_402_300_799_999, 253_402_300_800_000):  # the end of the year 9999
        log.try_each(Entry(_put(text), at_ms), after=[PutZone(ZONE, SETTINGS, serial_policy="date")])

    nsec3 = rrset("2t7b4g4vsa5smi47k61mv5bv1a22bojr", "NSEC3", "1 0 0 - 2t7b4g4vsa5smi47k61mv5bv1a22bojr A")
    overhead = len(msgspec.msgpack.encode([nsec3, _raw("TYPE999", bytes(1_000), name=nsec3.name)])) - 1_000
    for size in _around(zones.NSEC3_OWNER_BYTES_MAX - overhead):
        log.try_each(_put(nsec3, _raw("TYPE999", bytes(size), name=nsec3.name), serial=9))
    return log


def record_audit() -> Recorder:
    """Record how long reasons fill the shares of the audit log, and then all of it, over more than ``KEPT_DAYS``."""
    log = Recorder()
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),)))

    def write(actor: str, reason_size: int) -> None:
        change = _put(rrset("host", "TXT", str(1_000 + log.state.index)))
        log.do(Entry(change, log.now_ms, actor, "x" * reason_size))

    def fill(actor: str, missing: int) -> None:
        """Add this many bytes to the log."""
        before = log.state.audit.shares.size
        write(actor, 0)
        write(actor, missing - 2 * (log.state.audit.shares.size - before))

    write("alice", 0)
    fill("alice", audit_log.ACTOR_BYTES_MAX - log.state.audit.shares.by_owner["alice"].size)
    for wait_ms in (0, 0, _DAY_MS, audit_log.KEPT_DAYS * _DAY_MS, 1):
        log.now_ms += wait_ms
        write("alice", audit_log.ACTOR_BYTES_MAX // 2 if wait_ms else 0)
        write("alice", 0)
    for actor in ("bob/one", "tsig:0/26", "carol"):
        write(actor, audit_log.ACTOR_BYTES_MAX - 10_000)
    fill("dave", audit_log.BYTES_MAX - log.state.audit.shares.size)
    for actor in ("erin", "bob/two", "tsig:0/27"):
        write(actor, 20_000)
        log.now_ms += audit_log.KEPT_DAYS * _DAY_MS // 2
    write("erin", audit_log.ACTOR_BYTES_MAX + 1)
    return log
