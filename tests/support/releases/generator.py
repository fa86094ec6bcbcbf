"""Random commands for a State, most of which make sense in it.

A command is built from the types of its fields, so a new command or field is generated without a change here.
``_field_makers`` gives values that fit the State, by the name of a field. Rarely, a value is at a limit or invalid.
"""

import random
import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import msgspec
from msgspec import inspect

from node.health.check import Check, Part, read_check
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import Endpoint, host_names, parse_endpoint
from node.health.verdict import Rule
from node.state.all_kinds import KINDS
from node.state.model.command import (
    BatchCommand,
    Command,
    Entry,
    LeasePeriod,
    RequestId,
    Seed,
    SetFormat,
    ZoneSettings,
    encode,
)
from node.state.model.command_base import command_classes
from node.state.model.command_types import Delete, DeleteRRset, Put, PutRRset
from node.state.model.quota_types import DEFAULTS, Quota
from node.state.state import Accepted, Applied, Refused, State
from node.zone.catalog import Catalog
from node.zone.dnssec.key_algorithms import BY_NUMBER
from node.zone.dnssec.keys import ZoneKey
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from raft.consensus.pysyncobj_adapter import REGULAR
from tests.support.kind_examples import EXAMPLES
from tests.support.releases.files import KEYRING, apply_record
from tests.support.state.classes import put_map

ZONES = tuple(map(from_text, ("example.org", "example.com", "sub.example.org", "example.net", "cat.invalid")))
_LABELS = ("@", "www", "www", "api", "lb", "a", "b.a", "*", "sub", "ns.sub", "_x._tcp")
_ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4", "2001:db8::1", "2001:db8::2")
_HOSTS = ("lb.cloud.example", "lb.example.org", "api.example.com", "www.example.org")
_RECORDS = {
    "A": _ADDRESSES[:4],
    "AAAA": (*_ADDRESSES[4:], "::ffff:192.0.2.1"),
    "TXT": ('"one"', '"two" "three"', r'"\255"'),
    "CNAME": ("www", "LB", "lb.cloud.example.", "a.sub", "lb.example.com."),
    "ALIAS": tuple(f"{host}." for host in _HOSTS),
    "NS": ("ns.sub", "ns1.example.org.", "NS1.example.org."),
    "MX": ("10 a", "10 A", "20 www"),
    "SRV": ("0 5 443 www", "1 0 80 api"),
    "HTTPS": ("1 . ipv4hint=auto ipv6hint=auto", "1 www alpn=h2 ipv4hint=auto", "0 api"),
    "DNAME": ("example.com.",),
    "CAA": ('0 issue "ca.example"',),
    "DS": ("1 13 2 " + "ab" * 32,),
    "SOA": ("ns1 host 50 3600 600 86400 30", "ns1 host 4000000000 60 10 120 300"),
    "DNSKEY": ("256 3 13 " + "AAAA" * 21 + "AA==",),
    "NSEC": ("www A",),
}
_TYPES = (*_RECORDS, *["A"] * 8, "AAAA", "TXT", "TXT", "ALIAS", "HTTPS")
_CHECKS = ("http://{}/health", "https://{}/secret", "tcp://{}:22", "dns://{}/a.test?type=MX", "icmp://{}")
_SCOPES = (
    "admin",
    "admin",
    "read",
    "write",
    "records:write zone=example.org type=TXT",
    "acme zone=example.com",
)
_PASSWORD = "$argon2id$v=19$m=19456,t=2,p=1$" + "A" * 22 + "$" + "B" * 43
_NUMBERS_AT_LIMITS = (
    -1,
    0,
    1,
    99,
    100,
    101,
    255,
    256,
    3600,
    65_535,
    65_536,
    86_400,
    86_401,
    2**31 - 1,
    2**31,
    2**32,
)
_LENGTHS_AT_LIMITS = (0, 1, 63, 64, 65, 100, 101, 200, 201, 255, 256, 257, 500, 501, 1_001)
ODD_TEXTS = ("Bücher", "\U0001fae8", "a\nb", "a b", "::ffff:192.0.2.1", "192.0.2.01", "2001:DB8::1", "local")
_WAITS_MS = (0, 1, 300, 1_000, 1_000, 2_500, 9_000, 31_000)

_JUMPS_MS = (3_600_000, 3_600_000, 3 * 86_400_000, 3 * 86_400_000, -60_000, -2 * 86_400_000)
_CANDIDATES = 8

_type_info = cache(inspect.type_info)


@cache
def _zone_key(zone: Name, algorithm: int) -> ZoneKey:
    return KEYRING.new_key(zone, algorithm)


def _result_pattern(class_: type, applied: Applied) -> str:
    """Return the kinds of events, or the words of a refusal without names and numbers."""
    if isinstance(applied.result, Refused):
        return class_.__name__ + re.sub(r"\S*[.\d]\S*|x{9,}", "", applied.result.detail)
    return class_.__name__ + " ".join(sorted({event.kind for event in applied.changed.events}))


class Generator:
    """Makes entries. ``weights`` says how often a command comes, by its tag; the others have the weight 1."""

    def __init__(self, seed: int, weights: dict[str, int], now_ms: int) -> None:
        self.now_ms = now_ms
        self._random = random.Random(seed)
        self._pick = self._random.choice
        self._classes = sorted(set(command_classes()) - {SetFormat}, key=lambda class_: class_.__name__)
        self._weights = [weights.get(str(class_.__struct_config__.tag), 1) for class_ in self._classes]
        self._makers = self._field_makers()
        self._state = State()
        self._previous: Entry | None = None
        self._seen_patterns: set[str] = set()

    def entry(self, state: State) -> Entry:
        """Return the next entry: of a few candidates one with a new kind of result, else mostly one with an effect."""
        if self._previous is not None and self._chance(0.02):
            return self._previous  # a retry, or a command without effect
        self._state = state
        self.now_ms += self._pick(_JUMPS_MS if self._chance(0.04) else _WAITS_MS)
        class_ = self._random.choices(self._classes, self._weights)[0]
        effective = None
        for _ in range(_CANDIDATES):
            chosen = self._candidate(class_)
            applied = apply_record(state, REGULAR + encode(chosen))
            pattern = _result_pattern(class_, applied)
            if pattern not in self._seen_patterns:
                self._seen_patterns.add(pattern)
                break
            if effective is None and isinstance(applied.result, Accepted) and applied.result.changed:
                effective = chosen
        else:
            chosen = effective if effective is not None and self._chance(0.85) else chosen
        self._previous = chosen
        return chosen

    def any_entry(self, state: State, now_ms: int, class_: type) -> Entry:
        """Return an entry with a command of this class, whatever its result."""
        self._state = state
        self.now_ms = now_ms
        return self._candidate(class_)

    def _candidate(self, class_: type) -> Entry:
        command = self._command(class_)
        return Entry(
            command,
            self.now_ms,
            self._pick(("alice", "alice", "ci", "bob")),
            self._pick(("", "planned")),
            self._request_id() if self._chance(0.15) else None,
            writable_zones=(self._zone,) if self._chance(0.2) else None,
            has_small_budget=self._chance(0.2),
            is_quick=self._chance(0.1),
            long_after_index=self._state.index - self._pick((0, 1, 20)) if self._chance(0.1) else None,
        )

    def _request_id(self) -> RequestId:
        number = self._random.randrange(300)
        if self._chance(0.5):
            return RequestId("ns1", number, b"", self._state.index)
        return RequestId("ci", f"key {number}", self._pick((b"one", b"two")), self._state.index)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _some(self, values: Iterable[Any], count_max: int = 2) -> tuple[Any, ...]:
        different = list(dict.fromkeys(values))
        return tuple(self._random.sample(different, self._random.randint(1, min(count_max, len(different)))))

    def _existing(self, keys: Iterable[Any], others: Iterable[Any]) -> Any:
        """Return one of the keys of a table, and sometimes one of the others."""
        present = sorted(keys)
        return self._pick(present if present and self._chance(0.9) else list(others))

    # --- commands ---------------------------------------------------------------------------------

    def _command(self, class_: type) -> Command:
        """Choose what the command is about, so that its fields fit together, and build it."""
        state, tag = self._state, class_.__struct_config__.tag  # type: ignore[attr-defined]
        if tag in ("roll-key", "unsign-zone", "note-ds", "keep-signatures"):
            self._zone = self._existing(state.signing, ZONES)
        elif tag in ("finish-refresh", "follow-catalog", "promote-zone", "request-refresh", "update-timers"):
            self._zone = self._existing(state.secondary_zones, ZONES)
        elif tag == "commit-import":
            self._zone = self._existing((staged.zone.name for staged in state.imports.values()), ZONES)
        elif tag == "put-zone":
            self._zone = self._pick(ZONES[:3] if self._chance(0.9) else ZONES)
        else:
            self._zone = self._existing(state.zones, ZONES)
        self._name = from_text(self._pick(_LABELS), self._zone)
        self._type = self._pick(_TYPES)
        if tag == "change-zone" and self._zone in state.zones and self._chance(0.4):
            self._name = self._pick(sorted(name for name in state.zones[self._zone].nodes if len(name) < 30))
        is_new = tag == "put-service" and self._chance(0.6)
        self._fqdn = self._name if is_new else self._existing(state.services, [self._name])
        row = state.services.get(self._fqdn)
        self._service = row and row.service
        if self._service and "service" in tag:
            self._zone = self._service.zone
        self._user = self._existing(state.users, ("alice", "bob")) if self._chance(0.9) else "bob"
        self._node = self._pick([*(member.name for member in state.members)] * 8 + ["stranger"])
        if class_ is BatchCommand:
            pairs = [pair for pair in zip(self._classes, self._weights, strict=True) if pair[0].is_step]
            steps = self._random.choices(*zip(*pairs, strict=True), k=self._pick((0, 1, 2, 2, 2, 3)))
            return BatchCommand(tuple(map(self._command, steps)))
        if class_ in (Put, Delete):
            return self._put_or_delete(is_put=class_ is Put)
        if class_ is Seed:
            return Seed(state.members)
        return self._build(_type_info(class_))  # type: ignore[no-any-return]

    def _put_or_delete(self, *, is_put: bool) -> Command:
        kind = KINDS[self._pick([*sorted(KINDS), "secondary-zone", "catalog", "quota", "token", "class"])]
        spec = self._pick((EXAMPLES[kind.name].spec, EXAMPLES[kind.name].other_spec))
        if isinstance(spec, Quota):
            owner, name = self._pick((("zone", format_name(self._zone)), ("zone", "*"), ("client", "ci")))
            limits = [
                (key, self._pick((3, 12, 60, 900, 90_000))) for key in sorted(self._some(DEFAULTS[owner]))
            ]
            spec = Quota(owner, name, tuple(limits))
        elif isinstance(spec, Catalog) and self._chance(0.5):
            spec = Catalog(spec.name, self._some(("*", "*.org", "!sub.*")), (("*.com", "shops"),))
        elif kind.name == "secondary-zone" and self._chance(0.5):
            spec = msgspec.structs.replace(spec, name=self._pick(ZONES[2:]), is_catalog=self._chance(0.3))
        elif self._chance(0.6):
            field = self._pick(_type_info(kind.spec).fields)
            value = self._field(kind.spec, field) if self._chance(0.6) else self._odd_value(field.type)
            spec = msgspec.structs.replace(spec, **{field.name: value})
        if_index = self._if_index() if self._chance(0.15) else None
        force = self._chance(0.4)
        if is_put:
            return kind.put(spec, if_index, force=force)
        return kind.delete(self._existing(kind.rows(self._state), [kind.key(spec)]), if_index, force=force)

    # --- values by their types --------------------------------------------------------------------

    def _build(self, info: inspect.StructType) -> Any:
        if info.cls in self._makers and self._chance(0.97):
            return self._makers[info.cls]()
        optional_count = sum(not field.required for field in info.fields)
        probability = 0.2 if optional_count > 4 else 0.35
        values = {}
        for field in info.fields:
            is_usual = f"{info.cls.__name__}.{field.name}" in self._makers
            if field.required or self._chance(0.9 if is_usual else probability):
                values[field.name] = self._field(info.cls, field)
        return info.cls(**values)

    def _field(self, struct: type, field: inspect.Field) -> Any:
        if self._chance(0.015):
            return self._odd_value(field.type)
        maker = self._makers.get(f"{struct.__name__}.{field.name}") or self._makers.get(field.name)
        if maker is not None:
            return maker()
        if isinstance(field.type, inspect.IntType) and not field.required and field.default > 10:
            return self._pick((field.default // 2, field.default + 1, field.default * 2))
        return self._value(field.type)

    def _value(self, info: inspect.Type) -> Any:
        match info:
            case inspect.Metadata():
                return self._value(info.type)
            case inspect.StructType():
                return self._build(info)
            case inspect.UnionType():
                return self._value(self._pick(info.types))
            case inspect.LiteralType():
                return self._pick(info.values)
            case inspect.VarTupleType():
                return tuple(self._value(info.item_type) for _ in range(self._pick((1, 1, 1, 2))))
            case inspect.TupleType():
                return tuple(map(self._value, info.item_types))
            case inspect.DictType():
                return {self._value(info.key_type): self._value(info.value_type)}
            case inspect.BoolType():
                return self._chance(0.6)
            case inspect.IntType():
                return self._pick((0, 1, 2, 3, 60))
            case inspect.StrType():
                return self._pick(("one", "two", "ops"))
            case inspect.BytesType():
                return self._name
            case inspect.NoneType():
                return None
        raise NotImplementedError(info)

    def _odd_value(self, info: inspect.Type) -> Any:
        """Return a value that is at a limit or invalid."""
        match info:
            case inspect.Metadata():
                return self._odd_value(info.type)
            case inspect.UnionType(types=(inspect.StrType() as text, inspect.StructType())):  # an endpoint
                return self._odd_value(text)
            case inspect.IntType():
                return self._pick(_NUMBERS_AT_LIMITS)
            case inspect.StrType():
                return self._pick(ODD_TEXTS) if self._chance(0.4) else "x" * self._pick(_LENGTHS_AT_LIMITS)
            case inspect.BytesType():
                return self._pick((b"", b"\x00", b"\x03WWW" + self._zone, from_text("other.test"), bytes(33)))
            case inspect.VarTupleType():
                return (self._value(info.item_type),) * self._pick((0, 2))
        return self._value(info)

    # --- values that fit the State ----------------------------------------------------------------

    def _field_makers(self) -> dict[Any, Callable[[], Any]]:
        """Return the functions that generate values.

        A key is a struct, a ``field`` name, or ``Struct.field``. Fields that are listed in the last way are
        seldom left out of a command.
        """
        pick = self._pick
        some = self._some

        def near_now_ms() -> int:
            return self.now_ms + pick((-1, 0, 1, 1_000, 10_000, 60_000, 60_000, 4_000_000))

        return {
            RRset: self._rrset,
            DeleteRRset: lambda: DeleteRRset(self._name, pick((255, type_from_text(self._type)))),
            LeaseKey: self._lease_key,
            LeasePeriod: self._lease_period,
            Check: self._check,
            ZoneKey: lambda: _zone_key(self._zone, pick((13, 13, 15, *BY_NUMBER))),
            ZoneSettings: lambda: ZoneSettings(some(ZONES[:2]), ZONES[0], pick((60, 3600)), pick((5, 60))),
            Rule: lambda: pick(
                (Rule("any"), Rule("all"), Rule("count", 2), Rule("fraction", 34, 2), Rule("regions"))
            ),
            Failback: lambda: pick((Failback("manual"), Failback("after", 10_000))),
            FlapLimit: lambda: FlapLimit(pick((2, 3)), pick((60_000, 600_000)), 30_000),
            "format": lambda: 1,
            "zone": lambda: self._zone,
            "zones": lambda: (self._zone,),
            "fqdn": lambda: self._fqdn,
            "type": lambda: type_from_text(self._type),
            "rdatas": lambda: self._rrset().rdatas,
            "address": self._address,
            "Endpoint.address": lambda: parse_endpoint(self._address()),
            "probe_address": lambda: pick(_ADDRESSES),
            "addresses": lambda: pick(
                (None, (), *[tuple(sorted(some(_ADDRESSES, 3)))] * 2, *[_ADDRESSES[:1]] * 3)
            ),
            "host": lambda: self._existing(host_names(self._service) if self._service else (), _HOSTS),
            "first_addresses": lambda: ((pick(_HOSTS), (pick(_ADDRESSES),)),),
            "fallback": lambda: (parse_endpoint(pick(("192.0.2.99", "192.0.2.99", *_HOSTS))),),
            "node": lambda: self._node,
            "probe_from": lambda: some(("ns1", "ns2", "ns3")),
            "site": lambda: pick(("fra", "ams")),
            "target": lambda: self._existing(self._state.targets, ["unknown"]),
            "user": lambda: self._user,
            "scopes": lambda: some(_SCOPES),
            "password": lambda: pick((_PASSWORD, "")),
            "if_index": self._if_index,
            "if_serial": self._serial,
            "SerialConfirmation.serial": self._serial,
            "priority": lambda: pick((1, 2, 2, 3)),
            "weight": lambda: pick((0, 2, 5, 100)),
            "PutUser.totp": lambda: pick((None, b"", b"one", b"one")),
            "serial": lambda: self._serial() + pick((0, 1, 1, 1_000, 2**31)),
            "index": lambda: self._state.index - pick((0, 0, 1, 5)),
            "since": lambda: self._state.index - pick((0, 0, 0, 20)),
            "next": lambda: self._state.events_next - pick((-1, 0, 1, 5)),
            "ttl_s": lambda: pick((None, 0, 5, 30, 30, 600)),
            "now_s": lambda: self.now_ms // 1000,
            "day": lambda: self.now_ms // 86_400_000 + pick((-2, 0, 1, 2)),
            "id": lambda: "import-" + format_name(self._zone).replace(".", "-"),
            "part": lambda: self._import_parts() - pick((0, 0, 0, 1)),
            "parts": self._import_parts,
            "rise": lambda: pick((1, 3)),
            "fall": lambda: pick((1, 2)),
            **dict.fromkeys(
                ("sha256", "token_sha256", "attempt_sha256"), lambda: bytes([pick(range(1, 9))]) * 32
            ),
            **dict.fromkeys(("now_ms", "at_ms", "from_ms", "until_ms", "expires_ms"), near_now_ms),
            **dict.fromkeys(
                ("CastVotes.epoch", "WithdrawVotes.epoch"), lambda: self._state.vote_epochs.get(self._node, 0)
            ),
            "Check.parts": tuple,
            "Service.endpoints": self._endpoints,
            "PutUser.name": lambda: self._user,
            "PutUser.scopes": lambda: some(_SCOPES),
            "TryTotpCode.if_index": lambda: KINDS["user"].index_of(self._state, self._user),
            "TryTotpCode.step": lambda: pick((None, None, None, self.now_ms // 30_000)),
            "RecordTokenUses.names": lambda: (self._existing(self._state.tokens, ["unknown"]),),
            "ExpireImports.imports": lambda: tuple(
                (id_, row.index) for id_, row in sorted(self._state.imports.items())
            ),
            "KeepSignatures.index": lambda: getattr(self._state.signing.get(self._zone), "index", 0),
            "NoteDs.index": lambda: pick((None, getattr(self._state.signing.get(self._zone), "index", 0))),
            "NoteDs.tags": lambda: some([0, *(key.tag for key in self._keys())], 3),
            "FinishRefresh.serial": lambda: pick((None, (self._serial() + 1) % 2**32, 50, 50)),
            "FinishRefresh.changes": self._transfer,
            "FollowCatalog.members": lambda: (from_text(pick(("a.test", "b.test", "example.org"))),),
            "FollowCatalog.labels": lambda: (pick((b"one", b"two", b"")),),
            "PutClassMap.map": lambda: (
                put_map(pick(("one", "two")), eu=pick(("10.1.0.0/16", "2001:db8::/32"))).map
            ),
            "ChangeClassRRset.key": self._class_key,
            "ClientClass.networks": lambda: some(("10.0.0.0/8", "10.1.0.0/16", "2001:db8::/32", "10.0.0.1/8")),
        }

    def _if_index(self) -> int | None:
        node = self._state.zones[self._zone].nodes.get(self._name) if self._zone in self._state.zones else None
        row = self._state.services.get(self._fqdn)
        return self._pick((None, None, None, None, 0, node.index if node else 0, row.index if row else 1))

    def _serial(self) -> int:
        zone = self._state.zones.get(self._zone)
        return (zone.serial if zone else 0) + self._chance(0.05)

    def _import_parts(self) -> int:
        staged = self._state.imports.get(self._makers["id"]())
        return staged.parts if staged else 0

    def _keys(self) -> tuple[ZoneKey, ...]:
        signing = self._state.signing.get(self._zone)
        return signing.keys if signing else ()

    def _rrset(self) -> RRset:
        return self._rrset_at(self._name, self._type)

    def _rrset_at(self, name: Name, mnemonic: str) -> RRset:
        type_ = type_from_text(mnemonic)
        count_max = 1 if mnemonic in ("CNAME", "ALIAS", "SOA") and self._chance(0.9) else 3
        rdatas = [
            rdata_from_text(type_, text, self._zone) for text in self._some(_RECORDS[mnemonic], count_max)
        ]
        rrset = make_rrset(name, type_, self._pick((0, 60, 60, 300, 86_400)), rdatas)
        if self._chance(0.1):
            changes = self._pick(({"comments": "why"}, {"disabled": True}, {"disabled_rdatas": (bytes(4),)}))
            return msgspec.structs.replace(rrset, **changes)
        return rrset

    def _transfer(self) -> tuple[PutRRset, ...]:
        owners_and_types = ((self._zone, "SOA"), (self._zone, "NS"), (self._name, self._type))
        return tuple(PutRRset(self._rrset_at(name, type_)) for name, type_ in owners_and_types)

    def _lease_key(self) -> LeaseKey:
        rrset = self._rrset()
        extent = self._pick(((), (rrset.type,), (rrset.type,), (rrset.type, rrset.rdatas[0])))
        return LeaseKey(self._zone, self._name, *extent)

    def _lease_period(self) -> LeasePeriod:
        key = self._existing(self._state.leases, [self._lease_key()])
        return LeasePeriod(key, getattr(self._state.leases.get(key), "index", 0) - self._chance(0.1))

    def _class_key(self) -> tuple[Name, Name, int, str]:
        class_name = self._existing(self._state.classes, ["unknown"])
        return self._zone, self._name, type_from_text(self._type), class_name

    def _check(self) -> Check:
        check = read_check(self._pick(_CHECKS), "tcp")
        composite = Check("composite", 0, parts=(Part(check), Part(Check("tcp", 25))), min_passing=1)
        return self._pick((check, check, check, check, composite, Check("none", 0), Check("push", 0)))

    def _address(self) -> str:
        addresses = [endpoint.key for endpoint in self._service.endpoints] if self._service else []
        return self._pick(addresses[:3] if addresses and self._chance(0.85) else (*_ADDRESSES, *_HOSTS))

    def _endpoints(self) -> tuple[Any, ...]:
        addresses = self._some((*_ADDRESSES, *_HOSTS) if self._chance(0.4) else _ADDRESSES, 4)
        return tuple(
            msgspec.structs.replace(self._build(_type_info(Endpoint)), address=parse_endpoint(address))
            for address in addresses
        )
