"""Random things that operators and servers do. A step has its text, its command, and its effect on the ``World``."""

import random
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.health.check import NO_CHECK, Check
from node.health.fail_open import FailOpen
from node.health.flap_damping import Failback
from node.health.hosts import limit_addresses
from node.health.service import Endpoint, Service, parse_endpoint
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteEndpoint,
    DeleteService,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
    ZoneSettings,
)
from node.state.model.command_types import (
    ClearOverrides,
    DeleteRRset,
    EndpointKey,
    PutRRset,
    SetMaintenance,
    SetOverrides,
    SignZone,
)
from node.util.fields import to_data
from node.zone.name import ROOT, format_name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import A, make_rrset, type_from_text
from tests.visitors.messages import ADDRESS_TYPES, type_of
from tests.visitors.nodes import KEYRING, RESOLVERS
from tests.visitors.push_target import SPEC as PUSH_TARGET
from tests.visitors.world import (
    CLASS_SERVERS,
    FOREIGN_HOSTS,
    HINTED,
    LINK,
    LITERAL_HINT,
    NEGATIVE_TTL,
    OWN_HOSTS,
    PUBLISHERS,
    SERVERS,
    WILDCARD,
    ZONES,
    Override,
    Pointer,
    Pool,
    Standing,
    World,
    is_address,
    zone_of,
)

TTLS = (5, 5, 30, 60, 300, 3600)
SITES = ("fra", "nyc", "")
FAIL_OPEN = (FailOpen(0), FailOpen(1, "endpoints"), FailOpen(50), FailOpen(60), FailOpen(2, "endpoints"))
FAILBACKS = (Failback(), Failback("manual"), Failback("after", 60_000))
CHECK = Check("tcp", 443)
CLASS_SITES = {"us": ("nyc", "fra"), "office": ("fra",)}
_KEYS = {zone: KEYRING.new_key(from_text(zone)) for zone in ZONES}


class Step(NamedTuple):
    text: str
    command: Command | None = None
    """None for what happens outside the cluster."""
    effect: Callable[[], object] = lambda: None
    """Changes the world, if the command is accepted."""
    is_guarded: bool = False
    """Whether it must be refused if it makes an answer worse. Records and whole services may always go."""
    withdrawn: tuple[tuple[str, str], ...] = ()
    """The services and endpoints that it drains or forces down."""
    insistence: float = 0.3
    """The probability that the operator adds ``--allow-empty`` after a refusal."""
    is_repair: bool = False
    """Whether it adds a server to a pool that is down. That needs no ``--allow-empty``."""

    @property
    def is_withdrawal(self) -> bool:
        if isinstance(self.command, SetOverrides):
            return self.command.kind != "up"
        return isinstance(self.command, DeleteEndpoint)


def seed_command() -> Seed:
    settings = ZoneSettings(
        (from_text("ns.example.net"),), from_text("host.example.net"), negative_ttl=NEGATIVE_TTL
    )
    classes = (
        CLASS.put(ClientClass(name, (f"{network}.0.0.0/8",), CLASS_SITES[name]))
        for _, _, name, network in RESOLVERS
        if name
    )
    members = tuple(Member(resolver.node, site=resolver.site) for resolver in RESOLVERS)
    objects = (*classes, TARGET.put(PUSH_TARGET))
    return Seed(members, tuple(PutZone(from_text(zone), settings) for zone in ZONES), objects=objects)


def _change(name: str, type_: str, ttl: int = 0, *texts: str) -> PutRRset | DeleteRRset:
    owner = from_text(name)
    number = type_from_text(type_)
    rdatas = [rdata_from_text(number, text, ROOT) for text in texts]
    return PutRRset(make_rrset(owner, number, ttl, rdatas)) if texts else DeleteRRset(owner, number)


def _describe_endpoint(endpoint: Endpoint) -> str:
    usual = Endpoint(endpoint.address)
    fields = [
        name for name in ("priority", "weight", "site") if getattr(endpoint, name) != getattr(usual, name)
    ]
    return endpoint.key + "".join(f",{name}={getattr(endpoint, name)}" for name in fields)


def _describe_changes(before: Service, after: Service) -> str:
    old = to_data(before)
    return " ".join(f"{key}={value}" for key, value in to_data(after).items() if old.get(key) != value)


class Steps:
    """Makes the steps of one run. A method returns None if the world has nothing that it could act on."""

    def __init__(self, rng: random.Random, world: World, addresses_of: Callable[[str], list[str]]) -> None:
        self._rng = rng
        self._world = world
        self._addresses_of = addresses_of
        self._focus: str | None = None
        self._weights = {
            self.fail_or_recover: 10,
            self.override: 6,
            self.drain_site: 3,
            self.drain_service: 1.5,
            self.end_override: 5,
            self.put_endpoint: 6,
            self.delete_endpoint: 2,
            self.set_service: 4,
            self.register: 6,
            self.change_foreign_host: 2,
            self.define_publisher: 2,
            self.delete_publisher: 0.5,
            self.set_hint: 1,
            self.set_link: 0.5,
            self.set_class_record: 1.5,
            self.sign: 0.3,
        }

    def opening(self) -> list[Callable[[], Step | None]]:
        """Return the first steps of a run, which fill the zones."""
        hosts = [lambda name=name: self.change_foreign_host(name) for name in FOREIGN_HOSTS]
        hosts += [lambda name=name: self.register(name) for name in (*OWN_HOSTS, *OWN_HOSTS, WILDCARD)]
        publishers = [lambda name=name: self.define_publisher(name) for name in PUBLISHERS]
        return [
            *hosts,
            self.set_link,
            *publishers,
            self.set_hint,
            self.set_class_record,
            *[self.sign] * self._is_chosen(0.2),
        ]

    def closing(self) -> list[Callable[[], Step | None]]:
        """Return the last steps of a run, which take all servers out of DNS.

        Waits matter only for servers that no name publishes any more.
        """
        weights = [lambda name=name: self._select_cname_by_weight(name) for name in PUBLISHERS]
        return [*weights, *(lambda name=name: self.delete_publisher(name) for name in reversed(PUBLISHERS))]

    def maintenance(self) -> list[Callable[[], Step | None]]:
        """Return a maintenance with failures and other steps in it. It may end by its timer before them."""
        steps = [self.fail_or_recover, self.override, self.random_step] * 3
        return [self.start_maintenance, self.fail_in_maintenance, *steps, self.end_maintenance]

    def dual_stack(self) -> list[Callable[[], Step | None]]:
        """Return a service whose two servers lose one family in turn, and a service that has it as its primary.

        It needs the names that ``closing`` frees. Random endpoints seldom have both families at both priorities.
        """
        free_names = [name for name in PUBLISHERS if not self._world.is_publisher(name)]
        if len(free_names) < 2:
            return []
        inner, outer, *_ = free_names
        ipv4, ipv6 = (
            self._rng.sample([server for server in SERVERS if type_of(server) == type_], 3)
            for type_ in ADDRESS_TYPES
        )
        primary, standby, outer_standby = zip(ipv4, ipv6, strict=True)
        first, second = self._rng.sample(self._rng.choice([ipv4, ipv4, ipv4, ipv6])[:2], 2)
        dead = self._world.dead
        return [
            lambda: Step("all servers recover", effect=dead.clear),
            lambda: self._create_with_standby(inner, primary, standby),
            lambda: self._create_with_standby(outer, (inner,), outer_standby),
            lambda: Step(f"{first} fails", effect=lambda: dead.add(first)),
            self.random_step,
            lambda: Step(f"{first} recovers", effect=lambda: dead.discard(first)),
            lambda: Step(f"{second} fails", effect=lambda: dead.add(second)),
            lambda: Step(f"{first} fails", effect=lambda: dead.add(first)),
            *[self.random_step] * 3,
        ]

    def _create_with_standby(self, name: str, primary: Sequence[str], standby: Sequence[str]) -> Step:
        endpoints = tuple(
            Endpoint(parse_endpoint(key), priority=priority, site=site)
            for priority, site, keys in ((1, "fra", primary), (2, "nyc", standby))
            for key in keys
        )
        service = Service(from_text(name), from_text(zone_of(name)), CHECK, endpoints, mode="active-standby")
        service = replace(service, failback=self._rng.choice(FAILBACKS))
        for _ in range(self._rng.randrange(6)):
            service = self._with_random_setting(service)
        return self._create(name, service)

    def _select_cname_by_weight(self, name: str) -> Step | None:
        pool = self._world.pools.get(name)
        if pool is None or pool.service.answer != "cname":
            return None
        endpoints = tuple(replace(endpoint, priority=1, weight=1) for endpoint in pool.service.endpoints)
        service = replace(pool.service, selection="weighted", ttl=max(TTLS), endpoints=endpoints)
        text = f"service set {name} {' '.join(pool.keys)} {_describe_changes(pool.service, service)}"
        return _redefine(text, PutService(service), pool, service)

    def random_step(self) -> Step | None:
        return self._rng.choices(list(self._weights), list(self._weights.values()))[0]()

    def _is_chosen(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _pick_server(self) -> str:
        """Return an address for a host name, as often of IPv6 as of IPv4."""
        type_ = self._rng.choice(ADDRESS_TYPES)
        return self._rng.choice([server for server in SERVERS if type_of(server) == type_])

    def _pick_pool(self) -> tuple[str, Pool] | tuple[None, None]:
        """Often return the same service as last time: many faults need several steps in a row on one."""
        pools = self._world.pools
        if self._focus not in pools or self._is_chosen(0.4):
            self._focus = self._rng.choice([*pools] or [None])
        return self._focus, pools.get(self._focus)

    # --- servers and records ----------------------------------------------------------------------

    def fail_or_recover(self) -> Step:
        dead = self._world.dead
        if dead and self._is_chosen(len(dead) / 8):
            server = self._rng.choice(sorted(dead))
            return Step(f"{server} recovers", effect=lambda: dead.remove(server))
        _, pool = self._pick_pool()
        alive = [server for server in SERVERS if server not in dead]
        if pool and self._is_chosen(0.25):
            type_ = self._rng.choice(ADDRESS_TYPES)
            servers = [server for server in alive if server in pool.targets and type_of(server) == type_]
            if servers:
                return Step(f"{', '.join(servers)} fail", effect=lambda: dead.update(servers))
        server = self._rng.choice([server for server in alive if pool and server in pool.targets] or alive)
        return Step(f"{server} fails", effect=lambda: dead.add(server))

    def register(self, name: str = "") -> Step:
        """Add, remove or replace addresses of a name in our zones."""
        name = name or self._rng.choice(OWN_HOSTS)
        addresses = list(self._world.hosts.get(name, ()))
        action = self._rng.choice(["add", "add", "remove", "replace", "delete"]) if addresses else "add"
        if action == "remove":
            addresses.remove(self._rng.choice(addresses))
        elif action == "delete":
            addresses = []
        else:
            addresses = [*addresses[-2:] * (action == "add"), self._pick_server()]
        return self._set_addresses(name, addresses)

    def _set_addresses(self, name: str, addresses: Sequence[str]) -> Step:
        ttls = {type_: self._rng.choice(TTLS) for type_ in ADDRESS_TYPES}
        records = {address: ttls[type_of(address)] for address in addresses}
        changes = tuple(
            _change(name, type_, ttl, *(address for address in records if type_of(address) == type_))
            for type_, ttl in ttls.items()
        )
        return Step(
            f"record set {name} {records}",
            ChangeZone(from_text(zone_of(name)), changes),
            lambda: self._world.hosts.update({name: records}),
        )

    def change_foreign_host(self, name: str = "") -> Step:
        name = name or self._rng.choice(FOREIGN_HOSTS)
        kept = list(self._world.hosts.get(name, ()))[: self._rng.randrange(3)]
        addresses = [*kept, *(self._pick_server() for _ in range(self._rng.randint(not kept, 2)))]
        records = dict.fromkeys(addresses, self._rng.choice(TTLS))
        return Step(f"{name} resolves to {records}", effect=lambda: self._world.hosts.update({name: records}))

    def _set_pointer(
        self, table: dict[str, Pointer], name: str, type_: str, target: str, form: str = "{}."
    ) -> Step:
        pointer = Pointer(target, self._rng.choice(TTLS))
        change = _change(name, type_, pointer.ttl, form.format(target))
        command = ChangeZone(from_text(zone_of(name)), (change,), **self._first_lookups())
        return Step(
            f"record set {name} {pointer.ttl} {type_} {target}", command, lambda: table.update({name: pointer})
        )

    def set_link(self) -> Step:
        target = self._rng.choice([*OWN_HOSTS, *FOREIGN_HOSTS, *PUBLISHERS[:2]])
        return self._set_pointer(self._world.cnames, LINK, "CNAME", target)

    def set_hint(self) -> Step:
        name = self._rng.choice(HINTED)
        target = self._rng.choice(
            [other for other in (*PUBLISHERS, *OWN_HOSTS) if zone_of(other) == zone_of(name)]
        )
        ipv6_hint = LITERAL_HINT if target in OWN_HOSTS else "auto"
        return self._set_pointer(
            self._world.hints, name, "HTTPS", target, f"1 {{}}. ipv4hint=auto ipv6hint={ipv6_hint}"
        )

    def set_class_record(self) -> Step | None:
        name, _ = self._pick_pool()
        if name is None:
            return None
        ttl = self._rng.choice(TTLS)
        addresses = self._rng.sample(CLASS_SERVERS, self._is_chosen(0.7))
        key = from_text(zone_of(name)), from_text(name), A, "office"
        command = ChangeClassRRset(key, (_change(name, "A", ttl, *addresses),))
        return Step(f"record set {name} {ttl} A {addresses} --class office", command)

    def sign(self) -> Step:
        zone = self._rng.choice(ZONES)
        command = SignZone(from_text(zone), _KEYS[zone], self._world.now_ms // 1000, nsec3=self._is_chosen(0.5))
        return Step(f"dnssec sign {zone}", command, lambda: self._world.signed.add(zone))

    def _first_lookups(self) -> dict[str, Any]:
        """Return what the node that gets a write has looked up."""
        hosts = {name: self._world.hosts[name] for name in FOREIGN_HOSTS}
        return {
            "first_addresses": tuple((name, limit_addresses(records)) for name, records in hosts.items()),
            "first_ttls": tuple((name, min(records.values())) for name, records in hosts.items()),
        }

    # --- services ---------------------------------------------------------------------------------

    def _pick_host(self, name: str) -> str:
        inner = [other for other in PUBLISHERS[: PUBLISHERS.index(name)] if self._world.is_publisher(other)]
        if inner and self._is_chosen(0.55):
            return self._rng.choice(inner)
        return self._rng.choice(
            [*OWN_HOSTS, *OWN_HOSTS, *FOREIGN_HOSTS, *[LINK] * (name not in PUBLISHERS[:2])]
        )

    def _make_endpoint(self, name: str, service: Service) -> Endpoint:
        if service.answer == "cname" or self._is_chosen(0.4 if service.check == CHECK else 0.8):
            key = self._pick_host(name)
        else:
            key = self._rng.choice([server for server in SERVERS if Pool(service).takes(server)])
        priority = self._rng.choice([1, 1, 2])
        weight = self._rng.choice([1, 1, 1, 3, 0])
        return Endpoint(parse_endpoint(key), priority=priority, weight=weight, site=self._rng.choice(SITES))

    def _make_endpoints(self, name: str, service: Service) -> tuple[Endpoint, ...]:
        endpoints = [self._make_endpoint(name, service) for _ in range(self._rng.randint(2, 4))]
        return tuple({endpoint.key: endpoint for endpoint in endpoints}.values())

    def _with_random_setting(self, service: Service) -> Service:
        choose = self._rng.choice
        settings: list[dict[str, Any]] = [
            {"ttl": choose(TTLS), "ttl_min": 0},
            {"ttl": choose(TTLS), "ttl_min": choose([0, 2])},
            {"mode": choose(["active-active", "active-standby"])},
            {"prefer": choose(["none", "site", "nearest"])},
            {"selection": choose(["all", "weighted", "sticky"])},
            {"fail_open": choose(FAIL_OPEN)},
            {"failback": choose(FAILBACKS)},
            {"when_down": choose(["auto", "nodata", "all", "last_good"]), "fallback": ()},
        ]
        if service.answer == "addresses":
            settings += [
                {
                    "when_down": "fallback",
                    "fallback": (parse_endpoint(f"198.51.100.{PUBLISHERS.index(format_name(service.fqdn))}"),),
                },
                choose([{"max_answers": choose([0, 1, 2])}, {"separate_families": self._is_chosen(0.7)}]),
            ]
        return replace(service, **choose(settings))

    def _make_service(self, name: str) -> Service:
        check = NO_CHECK if self._is_chosen(0.1 if name == PUBLISHERS[0] else 0.35) else CHECK
        service = Service(from_text(name), from_text(zone_of(name)), check, (), ttl=self._rng.choice(TTLS))
        if check == NO_CHECK and self._is_chosen(0.25):  # it passes on the answers of its target, like an ALIAS
            return replace(service, endpoints=(Endpoint(parse_endpoint(self._pick_host(name))),))
        service = replace(service, fail_open=self._rng.choice(FAIL_OPEN))
        if name not in (*ZONES, PUBLISHERS[0]) and self._is_chosen(0.15 if check == CHECK else 0.6):
            service = replace(service, answer="cname")
        elif self._is_chosen(0.1):
            service = replace(service, family="ipv4")
        for _ in range(self._rng.randrange(7)):
            service = self._with_random_setting(service)
        return replace(service, endpoints=self._make_endpoints(name, service))

    def define_publisher(self, name: str = "") -> Step | None:
        """Create a service, or create or change an ALIAS. A service may replace an ALIAS."""
        name = name or self._rng.choice(PUBLISHERS)
        world = self._world
        if name in world.pools:
            return None
        if self._is_chosen(0.7 if name in (*ZONES, *world.aliases) else 0.15):
            return self._set_pointer(world.aliases, name, "ALIAS", self._pick_host(name))
        return self._create(name, self._make_service(name))

    def _create(self, name: str, service: Service) -> Step:
        world = self._world
        command: Command = PutService(service, **self._first_lookups())
        if name in world.aliases:
            command = BatchCommand((ChangeZone(service.zone, (_change(name, "ALIAS"),)), command))

        def create() -> None:
            world.aliases.pop(name, None)
            world.pools[name] = Pool(service)
            world.standings = {pair: standing for pair, standing in world.standings.items() if pair[0] != name}
            world.standings |= {(name, key): Standing.TRUSTED for key in world.pools[name].keys}

        endpoints = " ".join(map(_describe_endpoint, service.endpoints))
        settings = _describe_changes(Service(service.fqdn, service.zone, CHECK, service.endpoints), service)
        return Step(f"service create {name} {endpoints} {settings}", command, create)

    def delete_publisher(self, name: str = "") -> Step | None:
        name = name or self._rng.choice(PUBLISHERS)
        world = self._world
        if name in world.pools:
            return Step(f"service delete {name}", DeleteService(from_text(name)), lambda: world.pools.pop(name))
        if name in world.aliases:
            command = ChangeZone(from_text(zone_of(name)), (_change(name, "ALIAS"),))
            return Step(f"record delete {name} ALIAS", command, lambda: world.aliases.pop(name))
        return None

    def set_service(self) -> Step | None:
        name, pool = self._pick_pool()
        if name is None:
            return None
        if self._is_chosen(0.1):
            service = replace(pool.service, endpoints=self._make_endpoints(name, pool.service))
            text = " ".join(map(_describe_endpoint, service.endpoints))
        else:
            service = self._with_random_setting(pool.service)
            text = _describe_changes(pool.service, service)
        if service == pool.service:
            return None
        return _redefine(
            f"service set {name} {text}", PutService(service, **self._first_lookups()), pool, service
        )

    def put_endpoint(self) -> Step | None:
        name, pool = self._pick_pool()
        if name is None or len(pool.keys) > 4:
            return None
        endpoint = self._make_endpoint(name, pool.service)
        drained_sites = [override.site for override in pool.overrides.values() if override.site]
        if drained_sites and self._is_chosen(0.7):
            endpoint = replace(endpoint, site=self._rng.choice(drained_sites))
        return self._put_endpoint(name, endpoint)

    def _put_endpoint(self, name: str, endpoint: Endpoint) -> Step:
        pool = self._world.pools[name]
        endpoints = {other.key: other for other in (*pool.service.endpoints, endpoint)}
        service = replace(pool.service, endpoints=tuple(endpoints.values()))
        command = PutEndpoint(service.fqdn, endpoint, **self._first_lookups())
        return _redefine(f"endpoint put {name}/{_describe_endpoint(endpoint)}", command, pool, service)

    def delete_endpoint(self) -> Step | None:
        name, pool = self._pick_pool()
        if name is None or not pool.keys:
            return None
        return self._delete_endpoint(name, self._rng.choice(pool.keys))

    def _delete_endpoint(self, name: str, key: str) -> Step:
        pool = self._world.pools[name]
        service = replace(
            pool.service, endpoints=tuple(other for other in pool.service.endpoints if other.key != key)
        )
        return _redefine(f"endpoint delete {name}/{key}", DeleteEndpoint(service.fqdn, key), pool, service)

    # --- overrides --------------------------------------------------------------------------------

    def override(self) -> Step | None:
        """Drain or force an endpoint, or one address of a host name."""
        name, pool = self._pick_pool()
        if name is None or not pool.keys:
            return None
        key = self._rng.choice(pool.keys)
        if not is_address(key) and pool.service.answer == "addresses" and self._is_chosen(0.5):
            key = self._rng.choice(self._addresses_of(key) or [key])
        kind = self._rng.choice(["drain"] * 6 + ["down", "up"])
        return self._override(name, key, kind, self._rng.choice([0, 0, 0, 100]))

    def _override(self, name: str, key: str, kind: str, seconds: int = 0) -> Step:
        pool = self._world.pools[name]
        until_ms = seconds and self._world.now_ms + 1000 * seconds
        return Step(
            f"endpoint {kind if kind == 'drain' else f'force {kind}'} {name}/{key}"
            + f" --for {seconds}s" * bool(seconds),
            SetOverrides((EndpointKey(pool.service.fqdn, key),), kind, until_ms),
            lambda: self._world.set_override(pool, key, Override(kind, until_ms)),
            is_guarded=True,
            withdrawn=() if kind == "up" else ((name, key),),
        )

    def drain_site(self) -> Step | None:
        site = self._rng.choice(SITES[:2])
        pools = self._world.pools
        pattern = self._rng.choice(["*", *pools])
        endpoints = [
            (pool, endpoint.key)
            for name, pool in pools.items()
            for endpoint in pool.service.endpoints
            if endpoint.site == site and pattern in ("*", name)
        ]
        if not endpoints:
            return None

        def drain() -> None:
            for pool, key in endpoints:
                self._world.set_override(pool, key, Override("drain", site=site))

        keys = tuple(EndpointKey(pool.service.fqdn, key) for pool, key in endpoints)
        command = SetOverrides(keys, "drain", sites=(site,))
        return Step(f"endpoint drain {pattern}/site:{site}", command, drain, is_guarded=True)

    def drain_service(self) -> Step | None:
        """Drain all endpoints of a service that others have as an endpoint."""
        pools = self._world.pools
        inner = [key for pool in pools.values() for key in pool.keys if key in pools and pools[key].keys]
        if not inner:
            return None
        name = self._rng.choice(inner)
        pool = pools[name]
        until_ms = self._world.now_ms + 100_000
        return Step(
            f"endpoint drain {name}/* --for 100s",
            SetOverrides(tuple(EndpointKey(pool.service.fqdn, key) for key in pool.keys), "drain", until_ms),
            lambda: [self._world.set_override(pool, key, Override("drain", until_ms)) for key in pool.keys],
            is_guarded=True,
            insistence=0.9,
        )

    def end_override(self) -> Step | None:
        overrides = [(name, *row) for name, pool in self._world.pools.items() for row in pool.overrides]
        return self._end_override(*self._rng.choice(overrides)) if overrides else None

    def _end_override(self, name: str, key: str, kind: str) -> Step:
        is_drain = kind == "drain"
        return Step(
            f"endpoint undrain {name}/{key}" if is_drain else f"endpoint force {name}/{key} auto",
            ClearOverrides((EndpointKey(from_text(name), key),), ("drain",) if is_drain else ("up", "down")),
            lambda: self._world.pools[name].overrides.pop((key, kind), None),
            is_guarded=True,
        )

    # --- maintenance ------------------------------------------------------------------------------

    def start_maintenance(self) -> Step | None:
        names = [name for name, pool in self._world.pools.items() if pool.is_checked] or [*self._world.pools]
        if not names:
            return None
        name = self._focus = self._rng.choice(names)
        return self._start_maintenance(name, self._rng.choice([30, 3600]))

    def _start_maintenance(self, name: str, seconds: int) -> Step:
        pool = self._world.pools[name]
        until_ms = self._world.now_ms + 1000 * seconds
        return Step(
            f"service maintenance {name} on --for {seconds}s",
            SetMaintenance(pool.service.fqdn, True, 0, until_ms),
            lambda: setattr(pool, "maintenance_until_ms", until_ms),
        )

    def fail_in_maintenance(self) -> Step | None:
        targets = {
            key for pool in self._world.pools.values() if pool.maintenance_until_ms for key in pool.targets
        }
        alive = [server for server in SERVERS if server in targets and server not in self._world.dead]
        if not alive:
            return None
        server = self._rng.choice(alive)
        return Step(f"{server} fails", effect=lambda: self._world.dead.add(server))

    def end_maintenance(self) -> Step | None:
        for name, pool in self._world.pools.items():
            if pool.maintenance_until_ms:
                return Step(
                    f"service maintenance {name} off",
                    SetMaintenance(pool.service.fqdn, False),
                    lambda pool=pool: setattr(pool, "maintenance_until_ms", 0),
                    insistence=1,
                )
        return None


def _redefine(text: str, command: Command, pool: Pool, service: Service) -> Step:
    """Return a step that gives a service another definition. An endpoint that joins a drained site is drained."""

    def effect() -> None:
        old_sites = {endpoint.key: endpoint.site for endpoint in pool.service.endpoints}
        drained = {
            site
            for key, site in old_sites.items()
            if site and (key, "drain") in pool.overrides and pool.overrides[key, "drain"].site == site
            if all(pool.is_withdrawn(other) for other in old_sites if old_sites[other] == site)
        }
        pool.service = service
        for endpoint in service.endpoints:
            has_override = pool.is_withdrawn(endpoint.key) or pool.is_forced_up(endpoint.key)
            if endpoint.site in drained and old_sites.get(endpoint.key) != endpoint.site and not has_override:
                pool.overrides[endpoint.key, "drain"] = Override("drain", site=endpoint.site)

    return Step(text, command, effect, is_guarded=True)
