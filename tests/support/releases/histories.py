"""The histories that ``scripts/freeze_release.py`` records."""

import io
import random
from collections.abc import Iterable
from typing import Any

import msgspec

from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import ServiceDefaults
from node.health.verdict import Rule
from node.imports.zone_backup import extract_zone
from node.imports.zone_restore import ZoneRestore
from node.state import joined_writes
from node.state.all_kinds import KINDS
from node.state.apply.members import MemberNote, encode_note
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import QUOTA
from node.state.apply.restore import pieces_for_log
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.signing import signing_work
from node.state.backup import BackupReader, iter_pieces, make_header
from node.state.backup import encode as encode_backup
from node.state.model.command import (
    AddressReport,
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    Entry,
    ExpireFormerRecords,
    HealthVote,
    Member,
    Purpose,
    PutZone,
    ReportAddresses,
    RestorePieces,
    Seed,
    SetFormat,
    SetServiceDefaults,
    StageImport,
    StartRestore,
    encode,
)
from node.state.model.command_types import (
    AddRdatas,
    ApplySchedule,
    DeleteRRset,
    EndHolds,
    EndpointKey,
    NoteDs,
    PutRRset,
    ReportNode,
    ReportProblem,
    RollKey,
    SetMaintenance,
    SetOverrides,
    SignZone,
    Target,
    UnsignZone,
)
from node.state.model.quota_types import Quota
from node.state.model.secondary_types import (
    FinishRefresh,
    FollowCatalog,
    PromoteZone,
    SecondaryZone,
    SerialConfirmation,
    UpdateTimers,
)
from node.state.model.settings_types import ClusterSettings
from node.state.state import Accepted, Applied, State
from node.util.version import version
from node.zone.catalog import version_rrset
from node.zone.dnssec.key_algorithms import BY_NUMBER, ED25519, RSA_ALGORITHMS, RSA_BITS_MIN
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import DNSKEY, RRset
from raft.consensus.pysyncobj_adapter import REGULAR
from raft.formats import FORMAT
from raft.membership import MemberRole, Membership, RaftMember, encode_membership
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.files import CLUSTER, KEYRING, NODE, Branch, apply_record, describe
from tests.support.releases.generator import ZONES, Generator
from tests.support.state.classes import for_class
from tests.support.state.examples import ENTRIES, HISTORY
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, WWW, ZONE, rrset, service

START_MS = 1_700_000_000_000
_DAY_MS = 86_400_000
_MEMBERS = (Member("ns1", site="fra"), Member("ns2", site="ams"), Member("ns3", site="ams"))
_VOTERS: dict[str, MemberRole] = {member.name: "voter" for member in _MEMBERS}

WEIGHTS = {
    "records": {"change-zone": 60, "batch": 8, "put-zone": 5, "stage-import": 8, "commit-import": 5}
    | {"expire-leases": 4, "put-service": 4, "set-zone-metadata": 3, "delete-service": 2},
    "services": {"cast-votes": 70, "put-service": 22, "put-endpoint": 8, "delete-endpoint": 3, "batch": 4}
    | {"set-overrides": 8, "clear-overrides": 6, "set-maintenance": 4, "apply-schedule": 10, "end-holds": 4}
    | {"withdraw-votes": 4, "delete-service": 3, "put-zone": 2},
    "hosts": {"report-addresses": 40, "change-zone": 30, "put-service": 20, "cast-votes": 15, "put-zone": 3}
    | {"change-class-rrset": 20, "put-class-map": 3, "delete-service": 5, "batch": 5, "put": 4},
    "signed": {"change-zone": 35, "sign-zone": 8, "roll-key": 4, "note-ds": 12, "unsign-zone": 2, "put-zone": 5}
    | {"keep-signatures": 3, "put-service": 4, "stage-import": 4, "commit-import": 3, "batch": 4},
    "objects": {"put": 60, "delete": 14, "put-user": 12, "add-user-token": 10, "try-totp-code": 10, "batch": 4}
    | {"finish-refresh": 12, "follow-catalog": 5, "update-timers": 5, "report-push": 6, "control-push": 5}
    | {"report-notification": 8, "change-zone": 8, "put-zone": 3, "record-token-uses": 3},
}
"""For each generated history, how often its commands come."""
GENERATED_ENTRIES = 600


class Recorder:
    """A log with its State, and what each entry did."""

    def __init__(self) -> None:
        self.state = State()
        self.states = [State(format=FORMAT)]
        """The States from which branches start, by index."""
        self.records: list[bytes] = []
        self.lines: list[str] = []
        self.branches: list[Branch] = []
        """Those of ``try_each``, without their lines."""
        self.now_ms = START_MS
        self.change_members(_VOTERS)
        self.do(SetFormat(FORMAT))
        self.snapshot_state = self.state

    def add(self, record: bytes) -> Applied:
        applied = apply_record(self.state, record)
        self.state = applied.state
        self.states.append(applied.state)
        self.records.append(record)
        self.lines.append(describe(record, applied))
        return applied

    def _record(self, command: Command | Entry) -> bytes:
        return REGULAR + encode(command if isinstance(command, Entry) else Entry(command, self.now_ms, "test"))

    def do(self, *commands: Command | Entry) -> None:
        for command in commands:
            self.add(self._record(command))

    def try_each(self, *commands: Command | Entry, after: Iterable[Command | Entry] = ()) -> None:
        """Add a branch for each command, which first applies those in ``after``. The State stays as it is."""
        before = tuple(map(self._record, after))
        self.branches += (Branch(self.state.index, (*before, self._record(command))) for command in commands)

    def try_joined(self, *commands: Command) -> None:
        """Add a branch with one entry that joins these commands."""
        data = joined_writes.join([self._record(command)[1:] for command in commands])
        self.branches.append(Branch(self.state.index, (REGULAR + data,)))

    def require(self, *commands: Command) -> None:
        """Apply commands without which the rest of a history would only record refusals."""
        for command in commands:
            result = self.add(self._record(command)).result
            assert isinstance(result, Accepted), result

    def change_members(self, roles: dict[str, MemberRole], port: int = 7300) -> None:
        members = tuple(RaftMember(name, f"{name}.test:{port}", role) for name, role in roles.items())
        note = encode_note(
            MemberNote("alice", "planned", Member(members[-1].name, api="https://api.test:7380"))
        )
        self.add(encode_membership(Membership("c1", members, note, self.now_ms)))

    def keep_signatures(self) -> None:
        """Do the leader's work for all signed zones."""
        for zone in sorted(self.state.signing):
            self.do(*filter(None, signing_work(self.state, zone, self.now_ms // 1000)))

    def take_snapshot(self) -> None:
        self.snapshot_state = self.state


def record_examples() -> Recorder:
    """Record a State with something of everything, then a command with all fields of each kind, and bad entries."""
    log = Recorder()
    log.do(*HISTORY)
    log.change_members(_VOTERS | {"ns4": "learner", "edge": "replica"})
    log.take_snapshot()
    log.change_members(_VOTERS | {"ns4": "voter"}, port=7301)
    log.change_members({"ns1": "voter", "ns4": "voter"})
    for entry in ENTRIES:
        log.add(REGULAR + encode(entry))
    for name, kind in KINDS.items():
        spec = EXAMPLES[name].spec
        log.do(kind.put(spec, force=True), kind.put(EXAMPLES[name].other_spec, force=True))
        log.do(kind.delete(kind.key(spec), force=True))
    # The first corrects rows from the future, and the second drops them.
    zones = tuple(sorted(log.state.former_records))
    log.do(ExpireFormerRecords(0, zones), ExpireFormerRecords(log.now_ms, zones))
    valid = encode(ENTRIES[0])
    for unreadable in (b"", valid[:-3], b"\x00" + valid[1:], b"\xff" + valid[1:], valid[:1] + b"\x91" * 900):
        log.add(REGULAR + unreadable)
    return log


def restore_commands(backup: bytes, pieces_per_entry: int) -> list[Command]:
    """Return the commands that restore a backup file."""
    reader = BackupReader(io.BytesIO(backup))
    pieces = tuple(pieces_for_log(reader.pieces()))
    start = StartRestore(reader.checksum, _MEMBERS, reader.header.state_format, 1_000, "old")
    firsts = range(0, len(pieces), pieces_per_entry)
    parts = [
        RestorePieces(reader.checksum, first, pieces[first : first + pieces_per_entry]) for first in firsts
    ]
    return [start, *parts]


def record_restore(backup: bytes) -> Recorder:
    """Record a restore with a snapshot shortly before its end, and changes of the restored State."""
    log = Recorder()
    start, *parts, last = restore_commands(backup, 2)
    log.do(parts[0], start, parts[0], parts[2], PutZone(ZONE, SETTINGS), *parts)
    log.take_snapshot()
    log.do(last, last, start)
    _generate(log, Generator(0, {}, log.now_ms), 200)
    return log


def make_backup(state: State) -> bytes:
    """Return a backup file that was taken at ``START_MS``."""
    return b"".join(encode_backup(make_header(state, CLUSTER, NODE, version(), START_MS), iter_pieces(state)))


def record_zone_restore() -> Recorder:
    """Record how a zone comes back in a rollover, between two signed zones, with its quota and a service."""
    log = Recorder()
    now_s = START_MS // 1000
    above = from_text("org")
    below = from_text("sub", ZONE)
    up, held, down, undecided = (f"192.0.2.{number}" for number in range(1, 5))
    www = service(up, held, down, undecided, failback=Failback("manual"))
    quota = Quota("zone", "example.org", (("records", 500),))
    log.require(Seed(_MEMBERS, (PutZone(above, SETTINGS), PutZone(ZONE, SETTINGS)), (www,)), QUOTA.put(quota))
    log.require(*(SignZone(zone, KEYRING.new_key(zone), now_s) for zone in (above, ZONE)))
    key = KEYRING.new_key(ZONE)
    log.require(RollKey(ZONE, key, now_s))
    for address, is_up in ((up, True), (held, False), (held, True), (down, False)):
        log.require(*(CastVotes(member.name, (HealthVote(WWW, address, is_up),)) for member in _MEMBERS))
    saved = extract_zone(BackupReader(io.BytesIO(make_backup(log.state))), ZONE)
    assert saved is not None
    log.require(DeleteService(WWW), DeleteZone(ZONE), QUOTA.delete(quota.key))
    log.require(PutZone(below, SETTINGS), SignZone(below, KEYRING.new_key(below), now_s))
    log.now_ms += 90 * _DAY_MS
    restore = ZoneRestore(log.state, saved, KEYRING, log.now_ms, 1_000)
    log.require(*restore.staging)
    log.take_snapshot()
    log.do(Entry(BatchCommand(tuple(restore.steps)), log.now_ms, "test", purpose=Purpose("restore")))
    _pass_days(log, (key.tag,))
    assert log.state.signing[ZONE].keys == (key,)
    return log


def record_generated(seed: int, weights: dict[str, int]) -> Recorder:
    log = Recorder()
    log.require(Seed(_MEMBERS, tuple(PutZone(zone, SETTINGS) for zone in ZONES[:2])))
    log.do(*(KINDS[name].put(EXAMPLES[name].spec) for name in ("target", "class")))
    generator = Generator(seed, weights, log.now_ms)
    _generate(log, generator, GENERATED_ENTRIES * 4 // 5)
    log.take_snapshot()
    log.change_members(_VOTERS | {"ns4": "voter"})
    _generate(log, generator, GENERATED_ENTRIES // 5)
    return log


def _generate(log: Recorder, generator: Generator, count: int) -> None:
    for _ in range(count):
        log.add(REGULAR + encode(generator.entry(log.state)))
        if generator.now_ms - log.now_ms > 600_000:
            log.now_ms = generator.now_ms
            log.keep_signatures()


def record_keys() -> Recorder:
    """Record the life of signed zones: a rollover to each algorithm with NSEC, one with NSEC3, and the end."""
    log = Recorder()
    records = (rrset("*.a", "TXT", "x"), rrset("sub", "NS", "ns.sub"), rrset("ns.sub", "A", "192.0.2.5"))
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS, records),), (service("192.0.2.1"),)))
    for is_nsec3, algorithms in ((False, list(BY_NUMBER)), (True, [13, 13])):
        for number, algorithm in enumerate(algorithms):
            key = KEYRING.new_key(ZONE, algorithm)
            now_s = log.now_ms // 1000
            log.require(RollKey(ZONE, key, now_s) if number else SignZone(ZONE, key, now_s, is_nsec3))
            _pass_days(log, (key.tag,))
        log.take_snapshot()
        log.require(UnsignZone(ZONE, log.now_ms // 1000))
        _pass_days(log, ())
    return log


def _pass_days(log: Recorder, tags: tuple[int, ...]) -> None:
    for wait_ms in (0, 60_000, 3_600_000, 3_600_000, _DAY_MS, _DAY_MS, 3 * _DAY_MS, 9 * _DAY_MS):
        log.now_ms += wait_ms
        log.keep_signatures()
        log.do(NoteDs(ZONE, log.now_ms // 1000, tags, 3600))


def record_adoption(signed: State) -> Recorder:
    """Record how a zone that another signer has signed is taken over."""
    log = Recorder()
    zone = signed.zones[ZONE]
    signing = signed.signing[ZONE]
    log.now_ms = signing.time_s * 1000
    key = signing.keys[0]
    other_key = KEYRING.new_key(ZONE)
    log.require(
        Seed(_MEMBERS), StageImport("one", ZONE, 0, tuple(map(PutRRset, zone.iter_rrsets())), create=SETTINGS)
    )
    log.require(CommitImport(ZONE, "one", 1, zone.serial))
    for candidate, is_nsec3 in ((other_key, True), (key, False), (key, True)):
        log.do(SignZone(ZONE, candidate, signing.time_s, is_nsec3))
    log.take_snapshot()
    _pass_days(log, (key.tag,))
    return log


def record_signed_elsewhere() -> Recorder:
    """Record how the signature of each algorithm is verified when a zone is taken over."""
    log = Recorder()
    log.require(Seed(_MEMBERS))
    log.take_snapshot()
    for algorithm in BY_NUMBER:
        signer = Recorder()
        key = KEYRING.new_key(ZONE, algorithm, RSA_BITS_MIN * (algorithm in RSA_ALGORITHMS))
        sign = SignZone(ZONE, key, log.now_ms // 1000)
        signer.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),)), sign)
        zone = signer.state.zones[ZONE]
        staged = StageImport("one", ZONE, 0, tuple(map(PutRRset, zone.iter_rrsets())), create=SETTINGS)
        log.try_each(sign, after=[staged, CommitImport(ZONE, "one", 1, zone.serial)])
    return log


def record_joined() -> Recorder:
    """Record writes that share a version, and each reason to apply them one by one."""

    def put(label: str, type_: str = "A", text: str = "192.0.2.1", **fields: Any) -> ChangeZone:
        return ChangeZone(ZONE, (PutRRset(rrset(label, type_, text)),), **fields)

    log = Recorder()
    other = from_text("example.net")
    log.require(
        Seed(_MEMBERS, (PutZone(ZONE, SETTINGS), PutZone(other, SETTINGS))),
        put("old"),
        put("same"),
        put("target"),
    )
    log.take_snapshot()
    companions = (
        put("old", text="192.0.2.2"),
        put("same"),
        ChangeZone(other, (PutRRset(rrset("a.example.net.", "A", "192.0.2.1")),)),
        put("a", text="192.0.2.2"),
        put("c", if_index=1),
        put("c", if_serial=4),
        put("ns1"),
        put("target", text="192.0.2.2"),
        put("sub", "NS", "ns.example.net."),
    )
    for step in (
        TARGET.put(Target("t1", "rfc2136", "192.0.2.53:53", zones=(ZONE,), records="all")),
        put_alias(from_text("alias", ZONE), ZONE, "target.example.org"),
        SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000),
        QUOTA.put(Quota("zone", "example.org", (("records", 10),))),
    ):
        log.require(step)
        for companion in companions:
            log.try_joined(put("a"), companion, put("b"))
    for count in (1, joined_writes.WRITES_MAX, joined_writes.WRITES_MAX + 1):
        log.try_joined(*(put(f"n{number}") for number in range(count)))
    return log


def record_signals() -> Recorder:
    """Record a zone that signals its key below its name server (RFC 9615), and has a former server's key."""
    log = Recorder()
    home = from_text("_signal.ns1.example.com")
    settings = msgspec.structs.replace(SETTINGS, nameservers=(from_text("ns1.example.com"),))
    log.require(Seed(_MEMBERS, (PutZone(ZONE, settings), PutZone(home, settings))))
    log.require(*(SignZone(zone, KEYRING.new_key(zone), log.now_ms // 1000) for zone in (home, ZONE)))
    log.now_ms += _DAY_MS
    log.keep_signatures()
    log.take_snapshot()
    log.try_each(DeleteZone(ZONE), PutZone(ZONE, SETTINGS), UnsignZone(ZONE, log.now_ms // 1000))
    foreign = RRset(ZONE, DNSKEY, 3600, (KEYRING.new_key(ZONE).dnskey,), "of the former server")
    log.do(ChangeZone(ZONE, (AddRdatas(foreign),)))
    _pass_days(log, (log.state.signing[ZONE].keys[0].tag,))
    key = KEYRING.new_key(ZONE, ED25519)
    log.require(RollKey(ZONE, key, log.now_ms // 1000))
    _pass_days(log, (key.tag,))
    return log


def record_failover() -> Recorder:
    """Record endpoints that fail and recover again and again, in services with different settings."""
    log = Recorder()
    addresses = ("192.0.2.1", "192.0.2.2", "2001:db8::1")
    settings: tuple[dict[str, Any], ...] = (
        {"flap_limit": FlapLimit(3, 60_000, 30_000), "ttl": 30, "ttl_min": 5},
        {"failback": Failback("after", 10_000), "when_down": "fallback", "fallback": ("192.0.2.99",)},
        {"failback": Failback("manual"), "when_down": "last_good", "separate_families": True},
        {"when_down": "nodata", "rule": Rule("all"), "fail_open": FailOpen(2, "endpoints")},
        {"fail_open": FailOpen(100), "rule": Rule("regions")},
        {"mode": "active-standby", "rule": Rule("any")},
    )
    names = [from_text(f"s{number}", ZONE) for number in range(len(settings))]
    services = tuple(service(*addresses, fqdn=name, **keys) for name, keys in zip(names, settings, strict=True))
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),), services))
    chance = random.Random(1)
    for number in range(120):
        address = chance.choice(addresses)
        is_up = chance.random() < 0.55
        for member in chance.sample(_MEMBERS, chance.choice((2, 3, 3))):
            log.do(CastVotes(member.name, tuple(HealthVote(name, address, is_up) for name in names)))
        log.now_ms += chance.choice((1_000, 5_000, 10_000, 30_000)) if number % 40 != 39 else -_DAY_MS
        log.do(ApplySchedule(log.now_ms))
        endpoint = EndpointKey(chance.choice(names), address)
        if number % 5 == 0:
            log.do(EndHolds((endpoint,)))
        if number % 10 == 8:
            log.do(SetOverrides((endpoint,), chance.choice(("drain", "up", "down")), log.now_ms + 40_000))
            log.do(SetMaintenance(chance.choice(names), True, log.now_ms + 5_000, log.now_ms + 35_000))
        if number == 99:
            log.take_snapshot()
    return log


def record_aliases() -> Recorder:
    """Record an ALIAS that is resolved, changed and removed, in a signed zone and with a class."""
    log = Recorder()
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),)), KINDS["class"].put(EXAMPLES["class"].spec))
    log.require(SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000))
    for target in ("lb.cloud.example", "other.cloud.example", "lb.example.org"):
        log.require(ChangeZone(ZONE, (PutRRset(rrset("www", "ALIAS", f"{target}.")),)))
        for addresses in (("192.0.2.1", "2001:db8::1"), ("192.0.2.2",), (), None, ("192.0.2.3",)):
            log.now_ms += 20_000
            for member in _MEMBERS:
                log.do(ReportAddresses(member.name, (AddressReport(WWW, target, addresses),)))
        for records in (("A", "192.0.2.7"), ("CNAME", "lb.cloud.example."), ("CNAME", "www"), ("ALIAS", "www")):
            log.do(ChangeZone(ZONE, (DeleteRRset(from_text("lb", ZONE), 255), PutRRset(rrset("lb", *records)))))
            log.do(for_class("office", "lb", "A", "10.0.0.1"), for_class("office", "lb", "A"))
        log.take_snapshot()
        log.do(DeleteService(WWW), ChangeZone(ZONE, (PutRRset(rrset("www", "A", "192.0.2.9")),)))
        log.require(ChangeZone(ZONE, (DeleteRRset(from_text("lb", ZONE), 255),)))
    log.require(ChangeZone(ZONE, (DeleteRRset(WWW, 255), PutRRset(rrset("www", "A", "192.0.2.9")))))
    return log


def record_secondaries() -> Recorder:
    """Record a catalog of another server, and a member that is transferred, confirmed, expires and returns."""
    log = Recorder()
    catalog = ZONES[-1]
    log.require(Seed(_MEMBERS), SECONDARY_ZONE.put(SecondaryZone(catalog, ("192.0.2.53:53",), is_catalog=True)))

    def transfer(zone: Name, serial: int | None, *others: RRset) -> None:
        soa = rrset(to_text(zone), "SOA", f"ns1 host {serial or 0} 600 60 7200 30")
        changes = tuple(map(PutRRset, (soa, rrset(to_text(zone), "NS", "ns1"), *others))) if serial else ()
        log.require(FinishRefresh(zone, log.state.index, log.state.zones[zone].serial, serial, changes))

    def follow(label: bytes) -> None:
        log.do(FollowCatalog(catalog, log.state.index, log.state.zones[catalog].serial, (ZONE,), (label,)))

    transfer(catalog, 5, version_rrset(catalog))
    follow(b"one")
    transfer(ZONE, 10, rrset("www", "A", "192.0.2.1"))
    for serial, wait_s in enumerate((600, 7_199, 7_200, 60, -90_000, 600), 11):
        log.now_ms += wait_s * 1000
        log.do(UpdateTimers(overdue=(ZONE,)))
        transfer(ZONE, None)
        confirmation = SerialConfirmation(ZONE, log.state.index, log.state.zones[ZONE].serial, log.now_ms)
        log.do(UpdateTimers((confirmation,)))
        transfer(ZONE, serial, rrset("www", "A", f"192.0.2.{serial}"))
    log.take_snapshot()
    for label in (b"two", b"", b"three"):
        follow(label)
    targets = {"good": "lb.cloud.example.", "loop": "loop", "bad": "192.0.2.1."}
    transfer(ZONE, 20, *(rrset(label, "ALIAS", target) for label, target in targets.items()))
    log.require(PromoteZone(catalog))
    return log


def record_conflicts() -> Recorder:
    """Record refusals that need several objects: a TSIG key in use, and a quota without space for signatures."""
    log = Recorder()
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),)))
    users_of_key = {
        "target": Target("far", "rfc2136", "192.0.2.53:53", tsig="key"),
        "secondary-zone": SecondaryZone(ZONES[1], ("192.0.2.53:53",), "key"),
        "settings": ClusterSettings(("192.0.2.53:53 key:key",)),
    }
    tsig = KINDS["tsig"]
    for name, spec in users_of_key.items():
        log.require(tsig.put(EXAMPLES["tsig"].spec), KINDS[name].put(spec))
        log.do(tsig.delete("key"), KINDS[name].delete(KINDS[name].key(spec), force=True), tsig.delete("key"))
    log.take_snapshot()
    key = KEYRING.new_key(ZONE)
    for size in range(100, 3_000, 100):
        log.do(KINDS["quota"].put(Quota("zone", "example.org", (("bytes", size),))))
        log.do(SignZone(ZONE, key, log.now_ms // 1000))
    return log


def record_limits() -> Recorder:
    """Record what only large entries reach: budgets, postponed host names, and events that are pushed out."""
    log = Recorder()
    log.require(Seed(_MEMBERS, (PutZone(ZONE, SETTINGS),), (service("192.0.2.1", "192.0.2.2"),)))
    log.do(ReportProblem("no_quorum", "", "ns3 has no quorum", 1_000, 61_000))
    log.do(ReportNode("ns3", is_up=False), CastVotes("ns1", (HealthVote(WWW, "192.0.2.1", up=False),)))
    for count in (500, 2_000, 16_000):
        changes = tuple(PutRRset(rrset(f"n{number}", "TXT", str(count))) for number in range(count))
        log.add(REGULAR + encode(Entry(ChangeZone(ZONE, changes), log.now_ms, "ci", has_small_budget=True)))
    for ttl in range(1, 14):  # each step has an event
        log.do(
            BatchCommand(tuple(SetServiceDefaults(ServiceDefaults(ttl=ttl + step % 2)) for step in range(800)))
        )
    for first in range(0, 400, 50):
        names = (from_text(f"alias{number}", ZONE) for number in range(first, first + 50))
        log.do(BatchCommand(tuple(put_alias(name, ZONE, "lb.example.org") for name in names)))
    log.do(ChangeZone(ZONE, (PutRRset(rrset("lb", "A", *(f"192.0.2.{last}" for last in range(1, 9)))),)))
    log.take_snapshot()
    log.do(*[ApplySchedule(log.now_ms)] * 4)
    return log
