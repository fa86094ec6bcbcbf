"""Log entries that make the state machine work hard, each in any size.

A shape gets a size, and returns the commands that prepare a cluster, followed by the command to be measured.
"""

from collections.abc import Callable, Iterable
from ipaddress import IPv4Address
from itertools import chain

from node.health.check import Check
from node.health.service import Endpoint, Service
from node.state.apply.classes import CLASS
from node.state.apply.push_targets import TARGET
from node.state.changes.staging import stage_changes
from node.state.machine import apply_entry
from node.state.model.class_types import ChangeClassRRset, ClientClass
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    Entry,
    ExpireLeases,
    LeasePeriod,
    Member,
    PutEndpoint,
    PutService,
    PutZone,
    Seed,
    StageImport,
    ZoneSettings,
)
from node.state.model.command_types import (
    AddRdatas,
    Change,
    DeleteRRset,
    EndpointKey,
    LeaseRequest,
    Prerequisite,
    PutRRset,
    RemoveRdatas,
    SetOverrides,
    SignZone,
    Target,
)
from node.state.state import Refused, State
from node.zone.dnssec.keys import Keyring
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import ANY, CNAME, MX, NS, NSEC3, RRSIG, TXT, A, RRset
from raft.formats import FORMAT

ZONE = from_text("tenant.test")
SETTINGS = ZoneSettings((from_text("ns1.example.net"),), from_text("hostmaster.example.net"))
KEYRING = Keyring(bytes(range(32)))
NOW_S = 1_900_000_000
_KEY = KEYRING.new_key(ZONE)
_TARGET = TARGET.put(Target("target", "rfc2136", "192.0.2.53:53", records="all"))
_HTTPS = 65

Shape = Callable[[int], list[Command]]
SHAPES: dict[str, Shape] = {}


def prepare(commands: Iterable[Command]) -> State:
    """Return a cluster with the zone, after these commands of an administrator. Raises ``ValueError``."""
    state = State(format=FORMAT)
    members = tuple(Member(name) for name in ("ns1", "ns2", "ns3"))
    for command in (Seed(members, (PutZone(ZONE, SETTINGS),)), *commands):
        applied = apply_entry(state, state.index + 1, Entry(command, 1000 * NOW_S), KEYRING)
        if isinstance(applied.result, Refused):
            raise ValueError(applied.result.detail)  # noqa: TRY004 - the size is too large
        state = applied.state
    return state


def limited_entry(command: Command) -> Entry:
    """Return the entry of a client that may write one zone."""
    return Entry(command, 1000 * NOW_S, "tenant", has_small_budget=True)


def _shape(shape: Shape) -> Shape:
    SHAPES[shape.__name__.replace("_", "-")] = shape
    return shape


def _name(number: int, labels: int = 0) -> Name:
    """Return a name with ``labels`` additional labels, which it shares with no other name."""
    return from_text("a." * labels + f"host{number}", ZONE)


def _address(name: Name, number: int = 1) -> RRset:
    return RRset(name, A, 60, (number.to_bytes(4, "big"),))


def _mail_servers(name: Name, count: int, first: int = 0, labels: int = 0) -> RRset:
    host = b"\x01A" * labels + ZONE
    return RRset(
        name, MX, 60, tuple(number.to_bytes(2, "big") + host for number in range(first, first + count))
    )


def _types(name: Name, count: int = 99) -> list[RRset]:
    return [RRset(name, 1000 + number, 60, (b"x",)) for number in range(count)]


def _change(changes: Iterable[Change]) -> ChangeZone:
    return ChangeZone(ZONE, tuple(changes))


def _put(rrsets: Iterable[RRset]) -> ChangeZone:
    return _change(map(PutRRset, rrsets))


def _addresses(count: int, labels: int = 0, number: int = 1) -> list[RRset]:
    return [_address(_name(host, labels), number) for host in range(count)]


def _full_rrsets(count: int) -> list[RRset]:
    return [_mail_servers(_name(number), 999) for number in range(count)]


def _import(rrsets: Iterable[RRset]) -> list[Command]:
    parts = list(stage_changes("import", ZONE, map(PutRRset, rrsets), None, None, signing=None))
    return [*parts, CommitImport(ZONE, "import", len(parts))]


def _sign(*, nsec3: bool = False) -> SignZone:
    return SignZone(ZONE, _KEY, NOW_S, nsec3)


def _service(number: int, endpoints: int) -> PutService:
    addresses = tuple(Endpoint(str(IPv4Address("10.0.0.1") + offset)) for offset in range(endpoints))
    return PutService(Service(fqdn=_name(number), zone=ZONE, check=Check("http", 80), endpoints=addresses))


# --- records --------------------------------------------------------------------------------------


@_shape
def new_names(size: int) -> list[Command]:
    return [_put(_addresses(size))]


@_shape
def changed_addresses(size: int) -> list[Command]:
    return [_put(_addresses(size)), _put(_addresses(size, number=2))]


@_shape
def new_aliases(size: int) -> list[Command]:
    return [_put(RRset(_name(number), CNAME, 60, (_name(0),)) for number in range(1, size + 1))]


@_shape
def changed_aliases(size: int) -> list[Command]:
    return [*new_aliases(size), _put(RRset(_name(number), CNAME, 60, (ZONE,)) for number in range(1, size + 1))]


@_shape
def deep_names(size: int) -> list[Command]:
    return [_put(_addresses(size, labels=115))]


@_shape
def deleted_names(size: int) -> list[Command]:
    return [_put(_addresses(size)), _change(DeleteRRset(_name(number), ANY) for number in range(size))]


@_shape
def deleted_deep_names(size: int) -> list[Command]:
    deletions = (DeleteRRset(_name(number, 115), ANY) for number in range(size))
    return [_put(_addresses(size, labels=115)), _change(deletions)]


@_shape
def many_types(size: int) -> list[Command]:
    return [_put(chain.from_iterable(_types(_name(number)) for number in range(size)))]


@_shape
def beside_many_types(size: int) -> list[Command]:
    return [*(_put(_types(_name(number))) for number in range(size)), _put(_addresses(size))]


@_shape
def same_record_again(size: int) -> list[Command]:
    return [_put(_full_rrsets(1)), _change([AddRdatas(_mail_servers(_name(0), 1, 999))] * size)]


@_shape
def added_and_removed(size: int) -> list[Command]:
    record = _mail_servers(_name(0), 1, 999, labels=115)
    return [_put(_full_rrsets(1)), _change([AddRdatas(record), RemoveRdatas(record)] * size)]


@_shape
def added_to_full_rrsets(size: int) -> list[Command]:
    additions = (AddRdatas(_mail_servers(_name(number), 1, 999)) for number in range(size))
    return [_put(_full_rrsets(size)), _change(additions)]


@_shape
def full_rrsets(size: int) -> list[Command]:
    return [_put(_full_rrsets(size))]


@_shape
def tiny_records(size: int) -> list[Command]:
    rdatas = tuple(b"\x02" + number.to_bytes(2, "big") for number in range(1000))
    return [_put(RRset(_name(number), TXT, 60, rdatas) for number in range(size))]


@_shape
def deep_names_in_records(size: int) -> list[Command]:
    return [_put(_mail_servers(_name(number), 240, labels=115) for number in range(size))]


@_shape
def empty_strings(size: int) -> list[Command]:
    return [_put(RRset(_name(number), TXT, 60, (bytes(65_000),)) for number in range(size))]


@_shape
def svc_parameters(size: int) -> list[Command]:
    rdata = b"\x00\x01\x00" + b"".join(key.to_bytes(2, "big") + bytes(2) for key in range(100, 10_000))
    return [_put(RRset(_name(number), _HTTPS, 60, (rdata,)) for number in range(size))]


@_shape
def deleted_large_records(size: int) -> list[Command]:
    rdatas = (bytes(65_000),)
    large = _put(RRset(_name(number), 1000, 60, rdatas) for number in range(size))
    return [large, _change(DeleteRRset(_name(number), 1000) for number in range(size))]


@_shape
def prerequisites(size: int) -> list[Command]:
    conditions = (Prerequisite("name-absent", from_text("\\000." * 110 + f"n{n}", ZONE)) for n in range(size))
    return [ChangeZone(ZONE, (), tuple(conditions))]


@_shape
def pushed_deletions(size: int) -> list[Command]:
    rdatas = tuple(number.to_bytes(2, "big") for number in range(1000))
    rrsets = [RRset(_name(number), 1000, 60, rdatas) for number in range(size)]
    return [_TARGET, _put(rrsets), _change(DeleteRRset(rrset.name, rrset.type) for rrset in rrsets)]


@_shape
def class_records(size: int) -> list[Command]:
    key = (ZONE, _name(0), MX, "office")
    additions = (AddRdatas(_mail_servers(_name(0), 1, 999)),) * size
    full = ChangeClassRRset(key, (PutRRset(_full_rrsets(1)[0]),))
    return [CLASS.put(ClientClass("office")), full, ChangeClassRRset(key, additions)]


# --- batches, zones and imports -------------------------------------------------------------------


@_shape
def batch_of_changes(size: int) -> list[Command]:
    return [BatchCommand(tuple(_put([rrset]) for rrset in _addresses(size)))]


@_shape
def batch_on_full_rrset(size: int) -> list[Command]:
    record = _mail_servers(_name(0), 1, 999)
    steps = (_change([AddRdatas(record)]), _change([RemoveRdatas(record)]))
    return [_put(_full_rrsets(1)), BatchCommand(steps * size)]


@_shape
def zone_again_and_again(size: int) -> list[Command]:
    return [BatchCommand((DeleteZone(ZONE), PutZone(ZONE, SETTINGS)) * size)]


@_shape
def deleted_zone(size: int) -> list[Command]:
    return [_TARGET, *_import(_addresses(size)), DeleteZone(ZONE)]


@_shape
def committed_import(size: int) -> list[Command]:
    return [_TARGET, *_import(_addresses(size)), *_import(_addresses(size, number=2))]


@_shape
def imported_nsec3(size: int) -> list[Command]:
    def denial(number: int) -> list[Change]:
        owner = from_text(f"{number * 7919 % 10_007:032}", ZONE)
        nsec3 = RRset(owner, NSEC3, 60, (b"\x01\x00\x00\x00\x00\x14" + bytes(20),))
        return [PutRRset(nsec3), PutRRset(RRset(owner, RRSIG, 60, (bytes(18) + ZONE + bytes(64),)))]

    return [StageImport("import", ZONE, 0, tuple(chain.from_iterable(map(denial, range(size)))))]


# --- signed zones ---------------------------------------------------------------------------------


@_shape
def signed_names(size: int) -> list[Command]:
    return [_sign(), _put(_addresses(size))]


@_shape
def hashed_names(size: int) -> list[Command]:
    return [_sign(nsec3=True), _put(_addresses(size))]


@_shape
def signed_deep_names(size: int) -> list[Command]:
    return [_sign(), _put(_addresses(size, labels=115))]


@_shape
def hashed_deep_names(size: int) -> list[Command]:
    return [_sign(nsec3=True), _put(_addresses(size, labels=30))]


@_shape
def signed_types(size: int) -> list[Command]:
    return [_sign(), _put(chain.from_iterable(_types(_name(number)) for number in range(size)))]


@_shape
def signed_beside_many_types(size: int) -> list[Command]:
    return [_sign(), *(_put(_types(_name(number))) for number in range(size)), _put(_addresses(size))]


@_shape
def signed_full_rrsets(size: int) -> list[Command]:
    return [_sign(), _put(_full_rrsets(size))]


@_shape
def signed_batch(size: int) -> list[Command]:
    return [_sign(nsec3=True), *batch_of_changes(size)]


@_shape
def first_signatures(size: int) -> list[Command]:
    return [_put(_full_rrsets(min(size, 100))), _sign(nsec3=True)]  # larger zones are signed in parts


@_shape
def signed_with_many_servers(size: int) -> list[Command]:
    servers = tuple(from_text(f"ns{number}.example.net") for number in range(size))
    return [_put([RRset(ZONE, NS, 60, servers)]), _sign()]


# --- leases and services --------------------------------------------------------------------------


def _leases(rrsets: Iterable[RRset], *, of_records: bool) -> tuple[LeaseRequest, ...]:
    requests: list[LeaseRequest] = []
    for rrset in rrsets:
        rdatas = rrset.rdatas if of_records else (b"",)
        requests += [LeaseRequest(LeaseKey(ZONE, rrset.name, rrset.type, rdata), 60) for rdata in rdatas]
    return tuple(requests)


def _lease_and_expire(change: ChangeZone, requests: tuple[LeaseRequest, ...]) -> list[Command]:
    grants = tuple(LeasePeriod(request.key, 2) for request in requests[:500])
    return [ChangeZone(ZONE, change.changes, leases=requests), ExpireLeases(grants)]


@_shape
def leased_names(size: int) -> list[Command]:
    rrsets = _addresses(size)
    return [ChangeZone(ZONE, _put(rrsets).changes, leases=_leases(rrsets, of_records=False))]


@_shape
def leased_records(size: int) -> list[Command]:
    rrsets = _full_rrsets(1 + size // 999)
    return [_put(rrsets), ChangeZone(ZONE, (), leases=_leases(rrsets, of_records=True)[:size])]


@_shape
def expired_full_rrsets(size: int) -> list[Command]:
    rrsets = _full_rrsets(size)
    return _lease_and_expire(_put(rrsets), _leases(rrsets, of_records=False))


@_shape
def expired_records(size: int) -> list[Command]:
    rrsets = _full_rrsets(1)
    return _lease_and_expire(_put(rrsets), _leases(rrsets, of_records=True)[:size])


@_shape
def expired_hashed_names(size: int) -> list[Command]:
    rrsets = _addresses(size)
    grant, expiry = _lease_and_expire(_put(rrsets), _leases(rrsets, of_records=False))
    return [grant, _sign(nsec3=True), expiry]


@_shape
def new_services(size: int) -> list[Command]:
    return [BatchCommand(tuple(_service(number, 2) for number in range(size)))]


@_shape
def large_services(size: int) -> list[Command]:
    return [BatchCommand(tuple(_service(number, 255) for number in range(size)))]


@_shape
def drained_endpoints(size: int) -> list[Command]:
    endpoints = tuple(EndpointKey(_name(number), "10.0.0.1") for number in range(size))
    return [_sign(), *(_service(number, 2) for number in range(size)), SetOverrides(endpoints, "drain")]


@_shape
def changed_endpoints(size: int) -> list[Command]:
    steps = (PutEndpoint(_name(0), Endpoint("10.0.0.1", weight=2 + number % 2)) for number in range(size))
    return [_service(0, 255), BatchCommand(tuple(steps))]
