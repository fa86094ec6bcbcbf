"""Histories of rules that only matter where several objects or settings meet."""

import itertools
import random
from typing import Any

from msgspec.structs import replace

from node.health.check import NO_CHECK, Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, Service
from node.health.verdict import Rule
from node.state.all_kinds import KINDS
from node.state.apply.secondary_zones import MEMBERS_PER_ENTRY
from node.state.apply.votes import EVALUATED_MAX
from node.state.model.command import (
    AddressReport,
    BatchCommand,
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    CommitImport,
    DeleteService,
    DeleteZone,
    Entry,
    ExpireLeases,
    HealthVote,
    LeasePeriod,
    Member,
    PutService,
    PutZone,
    ReportAddresses,
    Seed,
    StageImport,
)
from node.state.model.command_types import (
    AddRdatas,
    AddUserToken,
    ApiToken,
    ApplySchedule,
    DeleteRRset,
    EndpointKey,
    JoinToken,
    LeaseRequest,
    Prerequisite,
    PutRRset,
    PutUser,
    RecordTokenUses,
    RemoveRdatas,
    ReportPush,
    SetMaintenance,
    SetOverrides,
    SignZone,
    Target,
    UseJoinToken,
    WithdrawnVote,
    WithdrawVotes,
)
from node.state.model.quota_types import Quota
from node.state.model.secondary_types import FinishRefresh, FollowCatalog, SecondaryZone
from node.zone.catalog import Catalog, version_rrset
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text, to_text
from node.zone.rrset import RRset
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.files import KEYRING
from tests.support.releases.histories import Recorder
from tests.support.state.classes import for_class
from tests.support.state.hosts import unvalidated
from tests.support.state.machine import SETTINGS, ZONE, rrset, service

_NODES = ("ns1", "ns2", "ns3")
_OTHER = from_text("example.com")
_ADDRESSES = ("192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2")
_HOSTS = ("a.cloud.example", "b.cloud.example", "c.cloud.example")
_SETTINGS: dict[str, tuple[Any, ...]] = {
    "selection": ("weighted", "sticky"),
    "max_answers": (1, 2),
    "mode": ("active-standby",),
    "when_down": ("nodata", "all", "last_good"),
    "rule": (Rule("any"), Rule("count", 2), Rule("count", 3), Rule("all")),
    "fail_open": (FailOpen(2, "endpoints"), FailOpen(60)),
    "failback": (Failback("after", 10_000), Failback("manual")),
    "flap_limit": (None, FlapLimit(9, 60_000, 30_000)),
}


def _seeded() -> Recorder:
    log = Recorder()
    zones = (PutZone(ZONE, SETTINGS), PutZone(_OTHER, SETTINGS))
    log.require(Seed(tuple(map(Member, _NODES)), zones), KINDS["class"].put(EXAMPLES["class"].spec))
    log.take_snapshot()
    return log


def _put(*rrsets: RRset, **fields: Any) -> ChangeZone:
    return ChangeZone(ZONE, tuple(map(PutRRset, rrsets)), **fields)


def _random_service(chance: random.Random, fqdn: Name) -> Service:
    keys = {key: chance.choice(values) for key, values in _SETTINGS.items() if chance.random() < 0.35}
    has_hosts = chance.random() < 0.4
    if has_hosts:
        keys |= chance.choice(
            (
                {},
                {"separate_families": True},
                {"family": "ipv4"},
                {"family": "ipv6"},
                {"answer": "cname", "max_answers": 0},
            )
        )
    else:
        keys["separate_families"] = chance.random() < 0.6
    if chance.random() < 0.3:
        fallback = ("z.cloud.example",) if has_hosts else ("192.0.2.99", "2001:db8::99")
        keys |= {"when_down": "fallback", "fallback": tuple(map(unvalidated, fallback))}
    weights = (0, 1, 5) if "selection" in keys else (1,)
    endpoints = tuple(
        Endpoint(unvalidated(address), priority=chance.choice((1, 2)), weight=chance.choice(weights))
        for address in chance.sample(_HOSTS if has_hosts else _ADDRESSES, chance.choice((1, 2, 3, 3)))
    )
    return Service(fqdn, ZONE, Check("tcp", 80), endpoints, **keys)


def record_selection() -> Recorder:
    """Record services with random combinations of settings, on whose endpoints the voters disagree."""
    log = _seeded()
    chance = random.Random(1)
    names = [from_text(f"s{number}", ZONE) for number in range(12)]
    log.require(_put(*(rrset(to_text(name), "HTTPS", "1 . ipv4hint=auto ipv6hint=auto") for name in names[:4])))
    for _ in range(8):
        log.do(*(PutService(_random_service(chance, name)) for name in names))
        for up_share, node in itertools.product((0.9, 0.1, 0.6), _NODES):
            log.now_ms += 5_000
            reports = (
                AddressReport(
                    name,
                    host,
                    tuple(sorted(chance.sample(_ADDRESSES, chance.choice((1, 2, 3))))),
                    ttl=chance.choice((None, 0, 10, 60, 86_400)),
                )
                for name, host in itertools.product(names, (*_HOSTS, "z.cloud.example"))
            )
            log.do(ReportAddresses(node, tuple(reports)))
            endpoints = [
                EndpointKey(name, key)
                for name in names
                if name in log.state.services
                for key, _ in log.state.services[name].endpoints
            ]
            votes = (
                HealthVote(
                    key.fqdn, key.address, chance.random() < up_share, accepts_connections=chance.random() < 0.5
                )
                for key in endpoints
            )
            log.do(CastVotes(node, tuple(votes)))
        log.try_each(*(SetOverrides((endpoint,), "drain") for endpoint in endpoints))
        drain_all = SetOverrides(tuple(endpoints), "drain")
        log.try_each(drain_all, Entry(drain_all, log.now_ms, allow_empty=True))
    return log


def record_pools() -> Recorder:
    """Record trees with random settings: their servers fail and are drained, also in a maintenance at the top."""
    log = _seeded()
    chance = random.Random(1)
    top, middle, *pools = (from_text(label, ZONE) for label in ("top", "middle", "eu", "us"))
    class_name = EXAMPLES["class"].spec.name
    servers = [
        EndpointKey(pool, f"192.0.{number}.{last}") for number, pool in enumerate(pools) for last in (1, 2)
    ]

    def put_pool(fqdn: Name) -> PutService:
        endpoints = tuple(
            Endpoint(
                key.address, class_addresses=(f"{class_name}=10{key.address[3:]}",) * chance.choice((0, 0, 1))
            )
            for key in servers
            if key.fqdn == fqdn
        )
        keys = chance.choice(
            ({}, {"selection": "weighted"}, {"when_down": "fallback", "fallback": ("192.0.2.99",)})
        )
        marks = {"pool": chance.random() < 0.7, "min_up": chance.choice((1, 2))}
        return PutService(Service(fqdn, ZONE, Check("tcp", 80), endpoints, **keys, **marks))

    def put_outer(fqdn: Name, *inner: Name, **keys: Any) -> PutService:
        endpoints = tuple(
            Endpoint(unvalidated(format_name(name)), priority=place) for place, name in enumerate(inner, 1)
        )
        return PutService(Service(fqdn, ZONE, NO_CHECK, endpoints, mode="active-standby", **keys))

    log.require(_put(rrset("top", "HTTPS", "1 . ipv4hint=auto")))
    for _ in range(12):
        failback = chance.choice((Failback(), Failback("manual"), Failback("after", 10_000)))
        log.do(*map(put_pool, pools), put_outer(middle, pools[0], pool=True))
        log.do(put_outer(top, middle, pools[1], failback=failback))
        for up_share in (1.0, 0.6, 0.3, 0.8):
            log.now_ms += 5_000
            votes = tuple(HealthVote(key.fqdn, key.address, chance.random() < up_share) for key in servers)
            log.do(*(CastVotes(node, votes) for node in _NODES), ApplySchedule(log.now_ms))
            log.try_each(SetOverrides(tuple(servers[:1]), "drain"), SetOverrides(tuple(servers[:2]), "drain"))
            log.do(SetMaintenance(top, chance.random() < 0.4))
        log.try_each(KINDS["class"].delete(class_name))
    return log


def record_many_services() -> Recorder:
    """Record changes that concern more services than one entry evaluates; some have automatic hints."""
    log = _seeded()
    names = sorted(from_text(f"s{number:03}", ZONE) for number in range(EVALUATED_MAX + 10))
    log.require(BatchCommand(tuple(PutService(service(*_ADDRESSES[:2], fqdn=name)) for name in names)))
    log.require(_put(*(rrset(to_text(name), "HTTPS", "1 . ipv4hint=auto") for name in names[:5])))
    for node in _NODES[:2]:
        log.require(
            CastVotes(node, tuple(HealthVote(name, _ADDRESSES[0], node == "ns2") for name in names[:20]))
        )
    log.change_members({"ns1": "voter"})
    log.do(ApplySchedule(log.now_ms))
    log.require(BatchCommand(tuple(SetMaintenance(name, True, 0, log.now_ms + 1_000) for name in names)))
    log.now_ms += 1_000
    log.do(ApplySchedule(log.now_ms), ApplySchedule(log.now_ms))
    return log


def record_neighbors() -> Recorder:
    """Record branches in which zones, catalogs, leases, host names and tokens affect each other."""
    log = _seeded()
    for add_branches in (
        _try_cleared_votes,
        _try_takeovers,
        _try_catalogs,
        _try_leases,
        _try_hosts,
        _try_registrations,
        _try_imports,
        _try_others,
    ):
        add_branches(log)
    _try_members(log)
    _try_joins(log)
    return log


def _try_cleared_votes(log: Recorder) -> None:
    """Clear the votes of the only node that cannot check an IPv6 address, with and without a verdict on it."""
    ipv4, _, ipv6, _ = _ADDRESSES
    definition = service(*_ADDRESSES[:3])
    fqdn = definition.fqdn
    for dead in (_ADDRESSES[:2], (ipv4, ipv6)):
        votes = tuple(HealthVote(fqdn, address, False) for address in dead)
        outage = [
            PutService(definition),
            *(CastVotes(node, votes) for node in _NODES),
            WithdrawVotes("ns1", (WithdrawnVote(fqdn, ipv6, "no route"),)),
        ]
        log.try_each(ClearVotes("ns1"), ClearVotes("ns2"), after=outage)


def _try_takeovers(log: Recorder) -> None:
    sub = from_text("sub", ZONE)
    uses = (
        _put(rrset("sub", "NS", "ns1")),
        _put(rrset("sub", "NS", "ns.example.net.")),
        _put(rrset("sub", "DNAME", "ns1")),
        *(for_class("office", label, "A", "10.0.0.1") for label in ("*", "a.sub", "other")),
        for_class("office", "sub", "A", "10.0.0.1"),
    )
    for use, name in itertools.product(uses, (sub, from_text("a", sub))):
        log.try_each(Entry(PutZone(name, SETTINGS), log.now_ms, writable_zones=(name,)), after=[use])
    follow = KINDS["secondary-zone"].put
    log.try_each(
        *(follow(SecondaryZone(zone, ("192.0.2.53:53",)), force=True) for zone in (ZONE, _OTHER)),
        after=[uses[-1]],
    )
    signals = PutZone(from_text("_signal.ns1", ZONE), SETTINGS)
    signed = [SignZone(zone, KEYRING.new_key(zone), log.now_ms // 1000) for zone in (signals.zone, _OTHER)]
    log.try_each(signed[1], DeleteZone(_OTHER), after=[signals, signed[0]])
    log.try_each(DeleteZone(_OTHER), after=[signals, *signed])


def _try_catalogs(log: Recorder) -> None:
    for pattern in (
        "example.org",
        "example.???",
        "e*.?rg",
        "e*a*org",
        "*e*e*",
        "*x*x*",
        "example*.org",
        "*le*le*",
    ):
        log.try_each(KINDS["catalog"].put(Catalog(from_text("catalog.invalid"), (pattern,))))


def _try_leases(log: Recorder) -> None:
    texts = [rrset(f"n{number}.dir", "TXT", "x") for number in range(1_001)]
    directory = LeaseKey(ZONE, from_text("dir", ZONE))
    keys = [LeaseKey(ZONE, text.name, text.type) for text in texts]
    mixed = replace(rrset("host", "MX", "1 a", "2 b"), disabled_rdatas=rrset("host", "MX", "3 c").rdatas)
    record = LeaseKey(ZONE, mixed.name, mixed.type, mixed.rdatas[0])

    def expire(*expired: LeaseKey) -> ExpireLeases:
        return ExpireLeases(tuple(LeasePeriod(key, log.state.index + 2) for key in expired))

    def lease(*leased: LeaseKey, ttl_s: int = 30) -> tuple[LeaseRequest, ...]:
        return tuple(LeaseRequest(key, ttl_s) for key in leased)

    nothing = _put()
    sign = SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000)
    log.try_each(expire(directory), after=[nothing, _put(*texts, leases=lease(directory))])
    log.try_each(expire(*keys), after=[nothing, _put(*texts, leases=lease(*keys))])
    log.try_each(expire(*keys[:200]), after=[sign, _put(*texts[:200], leases=lease(*keys[:200]))])
    for count in (40, 41):  # from here on, a small change does not search the leases
        other_zone = ChangeZone(_OTHER, (PutRRset(rrset("a.example.com.", "TXT", "x")),))
        log.try_each(other_zone, after=[_put(*texts[:count], leases=lease(*keys[:count]))])
    log.try_each(
        expire(record),
        ChangeZone(ZONE, (RemoveRdatas(rrset("host", "MX", "1 a")),)),
        ChangeZone(ZONE, (DeleteRRset(mixed.name, mixed.type),)),
        _put(rrset("host", "TXT", "x")),
        after=[nothing, _put(mixed, leases=lease(record, LeaseKey(ZONE, mixed.name)))],
    )
    for before_s, after_s in itertools.product((0, 30), repeat=2):
        log.try_each(
            _put(leases=lease(directory, ttl_s=after_s)), after=[_put(leases=lease(directory, ttl_s=before_s))]
        )
    log.try_each(
        _put(leases=lease(LeaseKey(ZONE, ZONE), ttl_s=0)), _put(leases=lease(LeaseKey(ZONE, ZONE, 2), ttl_s=0))
    )
    for rdatas in ((), mixed.rdatas):
        expected = (Prerequisite("rrset-equals", mixed.name, mixed.type, rdatas),)
        log.try_each(_put(prerequisites=expected))
        log.try_each(_put(prerequisites=expected), after=[_put(mixed)])


def _try_registrations(log: Recorder) -> None:
    """Try servers that come and go at a host name of our zone, with each setting that changes what follows."""
    definition = service("in.example.org", "192.0.2.9", mode="active-standby")
    fqdn = definition.fqdn

    def register(*addresses: str) -> ChangeZone:
        return _put(rrset("in", "A", *addresses))

    def votes(address: str, *, up: bool) -> list[Command]:
        return [CastVotes(node, (HealthVote(fqdn, address, up),)) for node in _NODES]

    name, first = (EndpointKey(fqdn, key) for key in ("in.example.org", "192.0.2.1"))
    start = [
        register("192.0.2.1"),
        PutService(definition),
        *votes("192.0.2.1", up=True),
        *votes("192.0.2.9", up=True),
    ]
    deletion = ChangeZone(ZONE, (DeleteRRset(from_text("in", ZONE), 1),))
    crowd = register(*(f"10.0.{number // 200}.{number % 200}" for number in range(257)))
    settings: list[list[Command]] = [
        [],
        [SetOverrides((name,), "drain")],
        [SetOverrides((first,), "drain")],
        [SetMaintenance(fqdn, True)],
        [PutService(replace(definition, failback=Failback("manual"))), *votes("192.0.2.1", up=False)],
        [KINDS["quota"].put(Quota("zone", "example.org", (("endpoints", 3),)))],
    ]
    for setting in settings:
        log.try_each(
            deletion, crowd, SetOverrides((EndpointKey(fqdn, "192.0.2.5"),), "drain"), after=[*start, *setting]
        )
        *earlier, deciding, _ = votes("192.0.2.2", up=True)
        log.try_each(deciding, after=[*start, *setting, register("192.0.2.2"), *earlier])


def _try_hosts(log: Recorder) -> None:
    def alias(label: str, target: str) -> ChangeZone:
        return _put(rrset(label, "ALIAS", target))

    address = rrset("lb", "A", "192.0.2.1")
    for count in (7, 8, 9):
        chain = [rrset(f"c{number}", "CNAME", f"c{number - 1}" if number else "lb") for number in range(count)]
        log.try_each(alias("www", f"c{count - 1}"), after=[_put(address, *chain)])
    below = PutService(service("192.0.2.9", fqdn=from_text("x.b", ZONE)))
    wildcard: list[Command] = [_put(rrset("*", "A", "192.0.2.1")), alias("www", "a.b")]
    log.try_each(below, after=wildcard)
    log.try_each(DeleteService(below.service.fqdn), after=[*wildcard, below])
    log.try_each(ChangeZone(ZONE, (AddRdatas(rrset("www", "A", "192.0.2.7")),)), after=wildcard)
    long_target = ".".join(("x" * 60,) * 3)
    for size in (58, 59, 60):  # the DNAME makes a name of 254 to 256 bytes
        renamed = _put(rrset("old", "DNAME", long_target))
        log.try_each(alias("www", f"{'x' * (size - 1)}.old"), after=[renamed])
    weighted = service("192.0.2.1", "192.0.2.2", fqdn=address.name, selection="weighted")
    plain = PutService(replace(weighted, selection="all"))
    hints = _put(rrset("www", "HTTPS", "1 . ipv4hint=auto"))
    for targets, when_down in itertools.product(
        (("lb.example.org",), ("lb.example.org", _HOSTS[0])), ("auto", "all")
    ):
        mirror = PutService(replace(service(*targets, when_down=when_down), check=NO_CHECK))
        log.try_each(mirror, after=[hints, PutService(weighted)])
        log.try_each(
            PutService(weighted), for_class("office", "lb", "A", "10.0.0.1"), after=[hints, plain, mirror]
        )
    for count in (3, 4, 5):
        chain_steps = [alias(f"a{number}", f"a{number + 1}") for number in range(count)]
        last = alias(f"a{count}", "lb")
        log.try_each(
            *(Entry(last, log.now_ms, writable_zones=(zone,)) for zone in (ZONE, _OTHER)), after=chain_steps
        )


def _try_imports(log: Recorder) -> None:
    alias = rrset("a.sub", "ALIAS", "lb.cloud.example.")
    address = rrset("a.sub", "A", "192.0.2.1")
    removal = DeleteRRset(alias.name, 255)
    delegation = PutRRset(rrset("sub", "NS", "ns.example.net."))
    reports = [
        ReportAddresses(node, (AddressReport(alias.name, "lb.cloud.example", ("192.0.2.5",)),))
        for node in _NODES
    ]
    owners = (_put(alias), PutService(service("192.0.2.1", fqdn=alias.name)))
    for owner, changes in itertools.product(
        owners,
        (
            (delegation,),
            (removal, delegation),
            (removal, PutRRset(address)),
            (PutRRset(rrset("b", "TXT", "x")),),
        ),
    ):
        staged = StageImport("one", ZONE, 0, changes)
        log.try_each(CommitImport(ZONE, "one", 1), after=[owner, staged])
        log.try_each(CommitImport(ZONE, "one", 1), after=[owner, staged, *reports])


def _try_others(log: Recorder) -> None:
    """Add branches with push targets, quotas, classes and tokens."""
    target = KINDS["target"].put(Target("far", "rfc2136", "192.0.2.53:53", records="all"))
    pushed: list[Command] = [
        target,
        _put(rrset("a", "TXT", "x")),
        ReportPush("far", "ns1", log.state.index + 2, True),
    ]
    log.try_each(pushed[-1], KINDS["target"].delete("far", force=True), after=pushed)
    recreated = [PutZone(zone, SETTINGS) for zone in (ZONE, _OTHER)]
    log.try_each(*recreated, after=[*pushed, DeleteZone(ZONE)])
    log.try_each(*recreated, after=[*pushed, DeleteZone(ZONE), DeleteZone(_OTHER)])
    sign = SignZone(ZONE, KEYRING.new_key(ZONE), log.now_ms // 1000)
    log.try_each(_put(rrset("a", "TXT", "y")), after=[*pushed, sign])
    many = _put(*(rrset(f"n{number}", "TXT", "x") for number in range(120)))
    for size in (30_000, 50_000, 80_000):
        quota = KINDS["quota"].put(Quota("zone", "example.org", (("bytes", size),)))
        log.try_each(sign, after=[many, quota])
        log.try_each(BatchCommand((many, sign)), after=[quota])
    log.try_each(for_class("office", "a", "CNAME", "b"), after=[for_class("office", "a", "A", "10.0.0.1")])
    tokens = [AddUserToken("alice", ApiToken(name, name.encode() * 32, ("read",))) for name in "ab"]
    log.try_each(RecordTokenUses(20_000, ("alice/b", "bob/b")), after=[PutUser("alice", ("admin",)), *tokens])


def _try_members(log: Recorder) -> None:
    """Let a catalog of another server name members that conflict with what the cluster has."""
    catalog = from_text("catalog.invalid")
    source = ("192.0.2.53:53",)
    follow = KINDS["secondary-zone"].put
    member = from_text("member.test")
    log.require(follow(SecondaryZone(catalog, source, is_catalog=True)))
    apex = (
        rrset("catalog.invalid.", "SOA", "ns1 host 5 600 60 7200 30"),
        rrset("catalog.invalid.", "NS", "ns1"),
    )
    changes = tuple(map(PutRRset, (*apex, version_rrset(catalog))))
    log.require(FinishRefresh(catalog, log.state.index, log.state.zones[catalog].serial, 5, changes))

    def add(*members: Name) -> FollowCatalog:
        return FollowCatalog(catalog, log.state.index, 5, members, (b"label",) * len(members))

    conflicts = (
        add(member),
        follow(SecondaryZone(member, source)),
        follow(SecondaryZone(member, ("192.0.2.54:53",))),
        PutZone(member, SETTINGS),
        PutZone(from_text("a.b", member), SETTINGS),
        KINDS["target"].put(Target("far", "rfc2136", source[0], zones=(member,))),
        PutService(replace(service("192.0.2.1", fqdn=from_text("www", member)), zone=member)),
    )
    for conflict in conflicts:
        log.try_each(add(member), add(from_text("test")), add(from_text("sub", member)), after=[conflict])
    for count in (MEMBERS_PER_ENTRY, MEMBERS_PER_ENTRY + 1):
        log.try_each(add(*(from_text(f"m{number}.test") for number in range(count))))
    for zone in (catalog, ZONE):
        soa = PutRRset(rrset(to_text(zone), "SOA", "ns1 host 6 600 60 7200 30"))
        log.try_each(
            FinishRefresh(catalog, log.state.index, 5, 6, staged="one"),
            after=[StageImport("one", zone, 0, (soa,))],
        )


def _try_joins(log: Recorder) -> None:
    log.change_members(dict.fromkeys(_NODES, "voter") | {"edge": "replica"})
    expires_ms = log.now_ms + 60_000

    def token(name: str, role: Any = "voter", replaces: str = "", lasts_ms: int = 0) -> Command:
        return KINDS["join-token"].put(
            JoinToken(name, name.encode() * 32, expires_ms + lasts_ms, role, replaces)
        )

    def use(name: str, node: str, raft: str) -> UseJoinToken:
        return UseJoinToken(name.encode() * 32, name.upper().encode() * 32, node, raft)

    machines = [
        (node, f"{host}.test:{port}")
        for node in ("ns1", "edge", "new")
        for host, port in (("ns1", 7300), ("ns1", 1), ("edge", 1), ("new", 1))
    ]
    for role, replaces in itertools.product(("voter", "replica"), ("", "ns1", "edge")):
        log.try_each(*(use("a", *machine) for machine in machines), after=[token("a", role, replaces)])
    rival = [token("a"), token("b", lasts_ms=1_000), use("a", "new", "new.test:1")]
    log.try_each(*(Entry(use("b", "new", "new.test:1"), expires_ms + ms) for ms in (-1, 0)), after=rival)
    log.require(token("a", replaces="ns3"))
    log.change_members(dict.fromkeys(_NODES[:2], "voter"))
