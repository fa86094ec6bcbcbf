"""Every kind of command with every field filled, and a log; ``scripts/freeze_release.py`` records both."""

from node.health.check import Check, Part
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, Service, ServiceDefaults
from node.state.all_kinds import KINDS
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.apply.quotas import QUOTA
from node.state.apply.sealed_tables import RECEIVER, TSIG_KEY
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.tokens import TOKEN
from node.state.apply.users import USER
from node.state.model.class_types import (
    ChangeClassRRset,
    ClassMap,
    ClientClass,
    DeleteClassMap,
    PutClassMap,
)
from node.state.model.command import (
    AddressReport,
    BatchCommand,
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    CommitImport,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    Entry,
    ExpireFormerRecords,
    ExpireImports,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    RecordRefusal,
    ReportAddresses,
    RequestId,
    RestorePieces,
    Seed,
    SetFormat,
    SetServiceDefaults,
    SetZoneMetadata,
    StageImport,
    StartRestore,
    ZoneSettings,
)
from node.state.model.command_types import (
    AddRdatas,
    AddTokenSession,
    AddUserToken,
    ApiToken,
    ApplySchedule,
    ClearOverrides,
    ControlPush,
    DeleteRRset,
    EndHolds,
    EndpointKey,
    EndTokenSession,
    KeepSignatures,
    LeaseRequest,
    NoteDs,
    Prerequisite,
    PutRRset,
    PutUser,
    RecordFailure,
    RecordTokenUses,
    RemoveRdatas,
    ReportNode,
    ReportNotification,
    ReportProblem,
    ReportPush,
    RevokeUserTokens,
    RollKey,
    SealedTable,
    SetMaintenance,
    SetOverrides,
    SignZone,
    Target,
    TryTotpCode,
    UnsignZone,
    UseJoinToken,
    WithdrawnVote,
    WithdrawVotes,
)
from node.state.model.incident_types import AlertChoice, AlertSwitch, Incident, IncidentChange, ReportIncident
from node.state.model.quota_types import Quota
from node.state.model.schedule_types import ReportSchedule
from node.state.model.secondary_types import (
    FinishRefresh,
    FollowCatalog,
    PromoteZone,
    RequestRefresh,
    SecondaryZone,
    SerialConfirmation,
    UpdateTimers,
)
from node.zone.catalog import Catalog
from node.zone.dnssec.keys import Keyring
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import A, RRset
from tests.support.kind_examples import EXAMPLES, put
from tests.support.state.hosts import put_alias
from tests.support.state.machine import SETTINGS, WWW, ZONE, rrset, service

_SETTINGS = ZoneSettings((from_text("ns1.example.org"),), from_text("host.example.org"), 1, 2, 3, 4, 5)
_RRSET = RRset(WWW, 1, 60, (b"\xc0\x00\x02\x01", b"\xc0\x00\x02\x02"), "a comment", disabled=True)
_PART = Part(Check("tcp", 22, send="a", expect="b"), must_pass=True)
_CHECK = Check("https", 443, "/health", "HEAD", "host.test", ((200, 299),), "ok", (("X-A", "b"),), verify=False)
_ENDPOINT = Endpoint("192.0.2.1", "one", 2, 3, ("ns1",), "198.51.100.1")
_SERVICE = Service(
    WWW,
    ZONE,
    _CHECK,
    (_ENDPOINT,),
    "active-standby",
    ttl=7,
    interval_ms=3000,
    timeout_ms=500,
    recheck_ms=250,
    rise=3,
    fall=4,
    fail_open=FailOpen(75),
)
_COMPOSITE = Service(
    WWW, ZONE, Check("composite", 0, parts=(_PART,), min_passing=1), (Endpoint("2001:db8::1"),)
)
_TARGET = Target("knot", "rfc2136", "192.0.2.53:53", (ZONE,), "all", "key", "u", "t", 9, "name", fence=True)
_KEY = LeaseKey(ZONE, WWW, 1, b"\xc0\x00\x02\x01")
KEYRING = Keyring(b"0123456789abcdef0123456789abcdef")
_ZONE_KEY = KEYRING.import_key(ZONE, "Algorithm: 13 (ECDSAP256SHA256)\nPrivateKey: " + "A" * 42 + "E=\n")
_MEMBER = Member("ns1", "192.0.2.11:7300", "http://192.0.2.11:7380", "fra")

_CLASSES = (
    CLASS.put(ClientClass("office", ("10.0.0.0/8",), ("fra",)), 0),
    PutClassMap(
        ClassMap("regions", ("eu",), bytes.fromhex("789c6366800346206602928c0c580000011b0009"), "world.csv"), 0
    ),
    ChangeClassRRset((ZONE, WWW, 1, "office"), (PutRRset(rrset("www", "A", "10.0.0.5")),), 0),
)
_OUTAGE = {"severity": "critical", "down": "www.example.org", "down_count": "1"}
_INCIDENT = Incident(1_000, 7, ("*.example.org",), bytes(8), bytes(16), _OUTAGE, _OUTAGE, 70_000)
_INCIDENT_REPORTS = (
    ReportIncident(0, switches=(AlertSwitch("ops", AlertChoice(True), replaces_all=True),), events_seen=2**31),
    ReportIncident(1, 5, (IncidentChange("7-1", _INCIDENT, _OUTAGE), IncidentChange("7-2", _INCIDENT))),
    ReportIncident(
        2,
        6,
        (IncidentChange("7-1", None, _OUTAGE),),
        (AlertSwitch("ops", AlertChoice(False, ("www.*",))),),
        2**31,
    ),
)
COMMANDS: tuple[Command, ...] = (
    Seed((_MEMBER,), (PutZone(ZONE, _SETTINGS, (_RRSET,), 1),), (_SERVICE,), (TARGET.put(_TARGET),)),
    PutZone(ZONE, _SETTINGS, (_RRSET,), 0),
    DeleteZone(ZONE, 7),
    ChangeZone(
        ZONE,
        (PutRRset(_RRSET), AddRdatas(_RRSET), RemoveRdatas(_RRSET), DeleteRRset(WWW, 255)),
        (Prerequisite("rrset-equals", WWW, 1, (b"\xc0\x00\x02\x01",)),),
        _SETTINGS,
        3,
        (LeaseRequest(_KEY, 300),),
        keep_leases=True,
    ),
    PutService(_SERVICE, 1),
    PutService(_COMPOSITE),
    DeleteService(WWW, 2),
    PutEndpoint(WWW, _ENDPOINT, 3),
    DeleteEndpoint(WWW, "192.0.2.1", 4),
    CastVotes("ns1", (HealthVote(WWW, "192.0.2.1", up=False, latency_ms=12, evidence="HTTP 503"),), 5),
    ClearVotes("ns2"),
    ExpireLeases((LeasePeriod(_KEY, 6),)),
    ReportPush("knot", "ns1", 8, ok=False, detail="timed out"),
    TARGET.put(_TARGET, 9),
    TARGET.delete("knot", 10),
    SetFormat(1),
    StartRestore("f11e", (_MEMBER,), 1, 65_536, "prod at index 7"),
    RestorePieces("f11e", 3, (b"\x92\xa3end\xa0", b"\x00\xff")),
    RecordRefusal("conflict", "why", "hint"),
    StageImport("id", ZONE, 1, (PutRRset(_RRSET),), 7, _SETTINGS),
    CommitImport(ZONE, "id", 2, 8),
    ExpireImports((("id", 9),)),
    SetOverrides((EndpointKey(WWW, "192.0.2.1"),), "drain", 5, automated=True, sites=("fra",)),
    ExpireFormerRecords(5_000, (ZONE,)),
    ClearOverrides((EndpointKey(WWW, "192.0.2.1"),)),
    SetMaintenance(WWW, True, 5, 6),
    ApplySchedule(7),
    ReportSchedule("3fa81c20", (WWW,), "blocked", "no endpoint matches"),
    ControlPush("knot", "pause"),
    SetOverrides(
        (EndpointKey(WWW, "192.0.2.1"),),
        "down",
        cleared=(EndpointKey(WWW, "192.0.2.2"),),
        is_joint_failover=True,
    ),
    ReportNotification("ops", "ns1", "failed", 7, "HTTP 503", ahead=(9,)),
    TOKEN.put(ApiToken("ci", b"\x01" * 32, ("records:write zone=example.org", "acme"), 5), 9, force=True),
    TOKEN.delete("ci", 10),
    EndHolds((EndpointKey(WWW, "192.0.2.1"),)),
    BatchCommand((PutZone(ZONE, _SETTINGS), DeleteService(WWW, 2))),
    TOKEN.put(ApiToken("ci", b"\x01" * 32, ("admin",)), 9),
    TOKEN.delete("ci", 10),
    RecordTokenUses(20_000, ("ci", "gone")),
    WithdrawVotes("ns1", (WithdrawnVote(WWW, "192.0.2.1", "not tried for 7 s"),), 5),
    RecordTokenUses(20_000, ("ci",), corrects=True),
    SignZone(ZONE, _ZONE_KEY, 1_700_000_000, nsec3=True),
    RollKey(ZONE, _ZONE_KEY, 1_700_000_000, emergency=True),
    UnsignZone(ZONE, 1_700_000_000, force=True),
    NoteDs(ZONE, 1_700_000_000, (_ZONE_KEY.tag,), 3600),
    KeepSignatures(ZONE, 1_700_000_000, 7, (WWW,), complete=True, longest_ttl=60, valid_until_s=1_701_000_000),
    ReportPush("knot", "ns1", 8, ok=True, failures=(RecordFailure(ZONE, WWW, 1, "refused", "why"),), failed=1),
    PutUser("alice", ("write",), "hash", if_index=9, keeps_administrator=True),
    USER.delete("alice", 10),
    AddUserToken(
        "alice", ApiToken("0a1b", b"\x01" * 32, (), 5), 9, PutUser("alice", ("read",), subject="issuer 1")
    ),
    RevokeUserTokens("alice", ("0a1b",)),
    RECEIVER.put(SealedTable("receiver", "ops", b"encrypted", "webhook hooks.example.net"), 4),
    TSIG_KEY.delete("ns-xfr", 5),
    CATALOG.put(Catalog(WWW, ("*", "!a.*"), (("b.*", "group"),), ("192.0.2.53:53",)), 6, force=True),
    CATALOG.delete(WWW, 7, force=True),
    SECONDARY_ZONE.put(
        SecondaryZone(ZONE, ("192.0.2.53:853",), "key", "ns.test", is_catalog=True), 8, force=True
    ),
    PromoteZone(ZONE, 9),
    SetZoneMetadata(ZONE, (("account", ("acme",)),), "date"),
    RequestRefresh((ZONE,), force=True),
    FinishRefresh(ZONE, 9, 1, 2, (PutRRset(_RRSET),), "id", "why"),
    FollowCatalog(ZONE, 9, 1, (WWW,), (b"label",)),
    *_CLASSES,
    DeleteClassMap("regions", 3),
    CLASS.delete("office", 2),
    ReportProblem("node_halted", "ns3", "ns3 has halted", 1_000, 61_000),
    ReportNode("ns3", False, "ns3 is down"),
    *_INCIDENT_REPORTS,
    UpdateTimers((SerialConfirmation(ZONE, 9, 1, 5_000),), (ZONE,)),
    QUOTA.put(Quota("zone", "example.org", (("records", 10),))),
    AddTokenSession(b"\x01" * 32, b"\x02" * 32, 5),
    EndTokenSession(b"\x01" * 32),
    UseJoinToken(b"\x03" * 32, b"\x04" * 32, "ns9", "192.0.2.9:7300"),
    SetServiceDefaults(ServiceDefaults(ttl=30, interval_ms=10_000)),
    ReportAddresses("ns1", (AddressReport(WWW, "lb.cloud.example", (), "a loop"),)),
    PutUser("alice", totp=b"encrypted", totp_step=7, kept_session="0a1b"),
    TryTotpCode("alice", 8, 9),
)
ENTRIES = tuple(
    Entry(command, 1_700_000_000_000 + number, "actor", "reason", RequestId("client", number, b"\x01" * 8, 4))
    for number, command in enumerate(COMMANDS)
)


_HOST = rrset("host", "A", "192.0.2.7")
_LEASE = LeaseKey(ZONE, _HOST.name, A)
HISTORY: tuple[Command, ...] = (
    Seed(
        (Member("ns1"), Member("ns2"), Member("ns3")),
        (PutZone(ZONE, SETTINGS, serial_policy="date"),),
        (service("192.0.2.1", "192.0.2.2", "192.0.2.3"),),
    ),
    ChangeZone(
        ZONE,
        (PutRRset(_HOST),),
        leases=(LeaseRequest(_LEASE, 30), LeaseRequest(LeaseKey(ZONE, _HOST.name), 60)),
    ),
    ExpireLeases((LeasePeriod(_LEASE, 2),)),
    ChangeZone(ZONE, (PutRRset(_HOST),), leases=(LeaseRequest(_LEASE, 30),), serial=9),
    StageImport("one", ZONE, 0, (PutRRset(rrset("one", "A", "192.0.2.1")),)),
    CommitImport(ZONE, "one", 1),
    StageImport("two", ZONE, 0, (PutRRset(rrset("two", "A", "192.0.2.1")),)),
    StageImport("three", ZONE, 0, ()),
    ExpireImports((("three", 8),)),
    CastVotes("ns1", (HealthVote(WWW, "192.0.2.1", up=False, latency_ms=12, evidence="refused"),)),
    CastVotes(
        "ns2",
        (
            HealthVote(WWW, "192.0.2.1", up=False),
            HealthVote(WWW, "192.0.2.2", up=True, warning="certificate ends 2024-01-01"),
        ),
    ),
    WithdrawVotes("ns2", (WithdrawnVote(WWW, "192.0.2.2", "not tried for 7 s"),)),
    ClearVotes("ns1"),
    SetOverrides((EndpointKey(WWW, "192.0.2.3"),), "drain"),
    TARGET.put(Target("knot", "rfc2136", "192.0.2.53:53", (ZONE,))),
    ReportPush("knot", "ns1", 4, ok=True),
    DeleteEndpoint(WWW, "192.0.2.3"),
    ReportNotification("ops", "ns1", "started"),
    *_INCIDENT_REPORTS,
    TOKEN.put(ApiToken("admin", b"\x04" * 32, ("admin",))),
    PutUser("alice", ("write",), totp=b"encrypted", totp_step=7, setup_link="5a" * 32),
    AddUserToken("alice", ApiToken("0a1b", b"\x02" * 32, (), 5_000)),
    AddUserToken("alice", ApiToken("laptop", b"\x03" * 32, ("read",))),
    SetZoneMetadata(ZONE, (("account", ("acme",)),)),
    SignZone(ZONE, _ZONE_KEY, 1_700_000_000),
    *_CLASSES,
    SetServiceDefaults(ServiceDefaults(fall=5)),
    put_alias(ZONE, ZONE, "lb.cloud.example", first_addresses=(("lb.cloud.example", ("192.0.2.8",)),)),
    ReportAddresses("ns2", (AddressReport(ZONE, "lb.cloud.example", ("192.0.2.9",), ttl=30),)),
    put_alias(from_text("shop", ZONE), ZONE, "lb.example.org"),
    ChangeZone(ZONE, (PutRRset(rrset("lb", "A", "192.0.2.8")),)),
    KINDS["schedule"].put(EXAMPLES["schedule"].spec),
    ReportSchedule("3fa81c20", (WWW,), "missed"),
    KINDS["schedule"].put(EXAMPLES["schedule"].spec),
    BatchCommand((ReportSchedule("3fa81c20", (WWW,), "started", seen_index=2**40),)),
    *(put(kind, EXAMPLES[name].spec) for name, kind in KINDS.items()),
    ReportSchedule("3fa81c20", (WWW,), "blocked", "no endpoint matches"),
    UseJoinToken(b"\x03" * 32, b"\x04" * 32, "ns9", "192.0.2.9:7300"),
)
"""A log that leads to a State with something of everything."""
