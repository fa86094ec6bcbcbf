"""Requests of a tenant over every way to write, and a cluster in this process that serves them.

``requests(size)`` generates them, ``TenantCluster.send`` sends one. The handlers, the transfer client and the
state machine are the real ones. ``TenantCluster.entries`` has the log entries that were made.
"""

import asyncio
import json
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import Any
from unittest.mock import patch
from urllib.parse import urlencode

import dns.message
import dns.rrset
import dns.update
from hypothesis import strategies as st

from node.dns.access import Access
from node.dns.server.refresher import Refresher
from node.dns.server.transfer_client import IncomingTransfer
from node.dns.update import BadUpdate, read_update
from node.state.apply import secondary_zones
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.signing import signing_work
from node.state.apply.tokens import TOKEN
from node.state.changes import plan
from node.state.model.class_types import ClientClass
from node.state.model.command import Command, ExpireLeases, LeasePeriod, PutZone, Seed, ZoneSettings
from node.state.model.command_types import ApiToken, SignZone
from node.state.model.secondary_types import SecondaryZone
from node.state.state import Accepted, State
from node.zone.catalog import Catalog
from node.zone.dnssec.keys import ALGORITHMS
from node.zone.grant import grant_from_text
from node.zone.name import ROOT, Name, format_name, from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import RRset, make_rrset, type_from_text
from raft.proposal import Committed
from tests.support.api.fake_cluster import KEYRING, NOW_MS, SEED, Api, FakeCluster
from tests.support.api.tokens import bearer, digest_of

OWN_ZONES = ("tenant.test", "team.corp.test", "new.corp.test", "www.victim.test")
"""The zones in the tenant's scopes. The last two do not exist at first, and the victim has records at the last one."""
SECONDARY_ZONE = "copy.corp.test"
FOLLOWED_CATALOG = "followed.invalid"
"""The tenant runs the primary of these two, and of the members of the catalog."""
OWN_CATALOG = "catalog.invalid"
"""The cluster lists all its zones in it."""
OTHER_ZONES: dict[str, tuple[str, ...]] = {
    "victim.test": (
        "ns1 A 203.0.113.1",
        "* A 203.0.113.2",
        "www CNAME ns1",
        "_acme-challenge NS ns.elsewhere.example.",
    ),
    "corp.test": ("mail A 203.0.113.3", "partner NS ns.partner", "ns.partner A 203.0.113.4"),
    "inner.tenant.test": ("www A 203.0.113.5",),
    "2.0.192.in-addr.arpa": ("1 PTR mail.corp.test.",),
}
"""Zones of others with their records. The first two are signed."""
ACTOR = "tenant"
_DAY_S = 86_400
_TOKEN = "qdns_tenant_1"
_TSIG_KEY = from_text("tenant-key")
_GRANTS = ("**.team.corp.test", "tenant.test", "www.tenant.test", "ns.tenant.test")
"""Not ``**.tenant.test``, with which an administrator would also give away inner.tenant.test."""
_ACCESS = Access({_TSIG_KEY: tuple(map(grant_from_text, _GRANTS))})
_SETTINGS = ZoneSettings((from_text("ns1.victim.test"),), from_text("hostmaster.victim.test"))
_POWERDNS = "/api/v1/servers/localhost/zones"


@dataclass(frozen=True)
class Records:
    """An RRset as text. The name is absolute, without the final dot."""

    name: str
    type: str
    values: tuple[str, ...]

    def as_rrset(self) -> RRset:
        type_ = type_from_text(self.type)
        rdatas = [rdata_from_text(type_, value, ROOT) for value in self.values]
        return make_rrset(from_text(self.name), type_, 60, rdatas)

    def as_lines(self) -> str:
        return "".join(f"{self.name}. 60 IN {self.type} {value}\n" for value in self.values)


@dataclass(frozen=True)
class HttpRequest:
    """A request with the tenant's token. A body that is not bytes is sent as JSON."""

    method: str
    path: str
    body: Any = None
    content_type: str = "application/json"


@dataclass(frozen=True)
class Undo:
    """Undoes the newest change that the audit log shows to the tenant."""


@dataclass(frozen=True)
class Update:
    """An UPDATE with the tenant's TSIG key. ``action`` is ``add``, ``replace`` or ``delete``."""

    zone: str
    action: str
    rrsets: tuple[Records, ...]


@dataclass(frozen=True)
class Transfer:
    """The tenant's primary has a new version of a zone, and the cluster transfers it."""

    zone: str
    rrsets: tuple[Records, ...]


TenantRequest = HttpRequest | Undo | Update | Transfer


@dataclass
class TenantCluster(FakeCluster):
    """A cluster with the zones of a tenant and of others."""

    state: State = field(default_factory=lambda: _first_state())  # noqa: PLW0108 - it is defined below

    def send(self, request: TenantRequest) -> bool:
        """Send a request; return whether it was accepted."""
        match request:
            case HttpRequest():
                return self._call(request).is_success
            case Undo():
                newest = self._call(HttpRequest("GET", f"/v1/audit?limit=1&actor={ACTOR}")).json()["items"]
                if not newest:
                    return False
                return self.send(HttpRequest("POST", f"/v1/audit/{newest[0]['index']}/undo", {}))
            case Update():
                return self._update(request)
            case Transfer():
                return self._transfer(request)

    def pass_time(self, seconds: int = _DAY_S) -> None:
        """Do what the cluster does by itself later: end leases, take the next steps of signing, vote on endpoints."""
        self.now_ms += 1000 * seconds
        periods = [LeasePeriod(key, lease.index) for key, lease in sorted(self.state.leases.items())]
        self.do(ExpireLeases(tuple(periods)), "ns1")
        for zone in sorted(self.state.signing):
            for command in filter(None, signing_work(self.state, zone, self.now_ms // 1000)):
                self.do(command, "ns1")
        for fqdn, service_state in sorted(self.state.services.items()):
            for address, _ in service_state.endpoints[:2]:
                self.vote(address, True, fqdn=fqdn)

    def _call(self, request: HttpRequest) -> Any:
        body = request.body
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
        headers = {**bearer(_TOKEN), "Content-Type": request.content_type}
        response = Api(self).call(request.method, request.path, content=body, headers=headers)
        assert response.status_code != 500, response.text
        return response

    def _update(self, request: Update) -> bool:
        zone = self.state.zones.get(from_text(request.zone))
        if zone is None:
            return False
        message = dns.update.UpdateMessage(f"{request.zone}.")
        for records in request.rrsets:
            ttl = () if request.action == "delete" else (60,)
            getattr(message, request.action)(f"{records.name}.", *ttl, records.type, records.values[0])
            for value in records.values[1:] if ttl else ():
                message.add(f"{records.name}.", 60, records.type, value)
        access = _ACCESS.in_zone(_TSIG_KEY, zone.name, self.state.zones)
        try:
            update = read_update(message.to_wire(max_size=65_535), zone, access, _TSIG_KEY)
        except BadUpdate, dns.exception.TooBig:
            return False
        return isinstance(self.do(update.command, f"tsig:{format_name(_TSIG_KEY)}"), Accepted)

    def _transfer(self, request: Transfer) -> bool:
        name = from_text(request.zone)
        if name not in self.state.secondary_zones:
            return False
        serial = self.state.zones[name].serial + 1
        soa = Records(request.zone, "SOA", (f"ns.example. host.example. {serial} 3600 600 604800 60",))
        servers = Records(request.zone, "NS", ("ns.example.",))

        async def receive(transfer: IncomingTransfer, *_: object) -> IncomingTransfer:
            for records in (soa, servers, *request.rrsets, soa):
                for first in range(0, len(records.values), 100):
                    response = dns.message.make_response(transfer.query)
                    values = records.values[first : first + 100]
                    response.answer = [dns.rrset.from_text(f"{records.name}.", 60, "IN", records.type, *values)]
                    transfer.read(response.to_wire(max_size=65_535))
            return transfer

        async def propose(command: Command, actor: str) -> Committed:
            result = self.do(command, actor)
            return Committed(result.index, result)

        refresher = Refresher(
            lambda: self.state, propose, lambda: True, dict, ssl.create_default_context, lambda: self.now_ms
        )
        with patch("node.dns.server.refresher.receive", receive):
            asyncio.run(refresher.refresh(self.state, name))
        return self.state.zones[name].serial == serial


@cache
def _first_state() -> State:
    cluster = FakeCluster(now_ms=NOW_MS - 1000 * _DAY_S)
    commands: list[Command] = [Seed(SEED.members), CLASS.put(ClientClass("office", ("10.0.0.0/8",)))]
    for zone, lines in OTHER_ZONES.items():
        apex = from_text(zone)
        commands.append(PutZone(apex, _SETTINGS, tuple(_read_line(apex, line) for line in lines)))
    for apex in map(from_text, list(OTHER_ZONES)[:2]):
        key = KEYRING.new_key(apex, ALGORITHMS["ed25519"])
        commands.append(SignZone(apex, key, cluster.now_ms // 1000))
    commands += [PutZone(from_text(zone), _SETTINGS) for zone in OWN_ZONES[:2]]
    primaries = ("192.0.2.53:53",)
    commands += [
        secondary_zones.SECONDARY_ZONE.put(SecondaryZone(from_text(SECONDARY_ZONE), primaries)),
        secondary_zones.SECONDARY_ZONE.put(
            SecondaryZone(from_text(FOLLOWED_CATALOG), primaries, is_catalog=True)
        ),
        CATALOG.put(Catalog(from_text(OWN_CATALOG), ("*",))),
        TOKEN.put(
            ApiToken(
                ACTOR, bytes.fromhex(digest_of(_TOKEN)), tuple(f"write zone={zone}" for zone in OWN_ZONES)
            ),
            force=True,
        ),
    ]
    for command in commands:
        result = cluster.do(command, "admin")
        assert isinstance(result, Accepted), result
    later = TenantCluster(cluster.state, now_ms=cluster.now_ms)
    later.pass_time(_DAY_S)  # the signed zones have reached their last step
    return later.state


def _read_line(apex: Name, line: str) -> RRset:
    label, type_text, value = line.split()
    type_ = type_from_text(type_text)
    return make_rrset(from_text(label, apex), type_, 60, [rdata_from_text(type_, value, apex)])


# --- strategies -------------------------------------------------------------------------------------

_FOREIGN_NAMES = (
    "www.victim.test",
    "shop.victim.test",
    "ns1.victim.test",
    "_acme-challenge.victim.test",
    "below._acme-challenge.victim.test",
    "mail.corp.test",
    "partner.corp.test",
    "www.inner.tenant.test",
    "1.2.0.192.in-addr.arpa",
    "victim.test",
    "test",
)
_MEMBERS = ("member.example", "sub.member.example")
_zones = st.sampled_from((*OWN_ZONES[:2] * 4, *OWN_ZONES[2:], "victim.test", "inner.tenant.test"))
_hosts = st.sampled_from((*_FOREIGN_NAMES, "ns.tenant.test", "ns.team.corp.test"))
_VALUES: dict[str, Callable[[int, str], str]] = {
    "A": lambda number, _host: f"192.0.{2 + number // 250}.{1 + number % 250}",
    "NS": lambda number, host: f"n{number}.{host}." if number else f"{host}.",
    "TXT": lambda number, _host: f'"text {number}"',
    "MX": lambda number, host: f"{number} {host}.",
    "CNAME": lambda _number, host: f"{host}.",
    "DNAME": lambda _number, host: f"{host}.",
    "PTR": lambda _number, host: f"{host}.",
    "DS": lambda number, _host: f"{number} 13 2 {'ab' * 32}",
    "CDS": lambda number, _host: f"{number} 13 2 {'ab' * 32}",
}
"""Makes the record with a number, which may point to a host."""


def _counts(size: int) -> st.SearchStrategy[int]:
    return st.sampled_from((1, size)) | st.integers(1, size)


def _names(zone: str) -> st.SearchStrategy[str]:
    labels = ("", "www.", "*.", "ns.", "inner.", "www.inner.", "_acme-challenge.")
    return st.sampled_from([label + zone for label in labels] * 6 + list(_FOREIGN_NAMES))


@st.composite
def _records(draw: st.DrawFn, zone: str, size: int) -> Records:
    name = draw(_names(zone))
    type_ = draw(st.sampled_from(("A", "NS", *_VALUES)))
    host = draw(_hosts)
    if type_ == "NS" and draw(st.booleans()):
        name = zone
    values = (_VALUES[type_](number, host) for number in range(draw(_counts(size))))
    return Records(name, type_, tuple(dict.fromkeys(values)))


@st.composite
def _rrsets(draw: st.DrawFn, zone: str, size: int) -> tuple[Records, ...]:
    """Draw an RRset with up to ``size`` records.

    Up to ``size`` single records follow, at the same name or at others.
    """
    first = draw(_records(zone, size))
    count = draw(_counts(size))
    shape = draw(st.sampled_from(("alone", "same name", "other names")))
    if shape == "alone":
        return (first,)
    if shape == "same name":
        return first, *[Records(first.name, first.type, first.values[:1])] * count
    return first, *(Records(f"n{number}.{zone}", first.type, first.values[:1]) for number in range(count))


def _rrset_path(zone: str, records: Records) -> str:
    return f"/v1/zones/{zone}/rrsets/{records.name}./{records.type}"


def _zone_file(zone: str, host: str, rrsets: tuple[Records, ...]) -> str:
    head = f"{zone}. 60 IN SOA {host}. host.{zone}. 1 3600 600 604800 60\n{zone}. 60 IN NS {host}.\n"
    return head + "".join(records.as_lines() for records in rrsets)


@st.composite
def _v1_records(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    records = draw(_records(zone, size))
    path = _rrset_path(draw(st.sampled_from((zone, "-"))), records)
    choices = (
        HttpRequest("PUT", path, {"rdatas": records.values}),
        HttpRequest("PUT", path, {"rdatas": records.values, "lease_s": 60}),
        HttpRequest("PUT", f"{path}/for/office", {"rdatas": records.values}),
        HttpRequest("PATCH", path, {"add": records.values}),
        HttpRequest("PATCH", path, {"add": records.values, "lease_s": 60}),
        HttpRequest("DELETE", path),
    )
    return draw(st.sampled_from(choices))


@st.composite
def _v1_zones(draw: st.DrawFn, _size: int) -> HttpRequest:
    path = f"/v1/zones/{draw(st.sampled_from((*OWN_ZONES, 'victim.test')))}"
    put = HttpRequest("PUT", path, {"nameservers": [f"{draw(_hosts)}."]})
    return draw(st.sampled_from((put, put, HttpRequest("DELETE", path))))


@st.composite
def _v1_batch(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    operations = [
        {"method": "PATCH", "path": _rrset_path(zone, records), "body": {"add": records.values}}
        for records in draw(_rrsets(zone, size))
    ]
    return HttpRequest("POST", "/v1/batch", {"operations": operations})


@st.composite
def _v1_apply(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    rrsets = {(records.name, records.type): records.as_rrset() for records in draw(_rrsets(zone, size))[::-1]}
    settings = ZoneSettings((from_text(draw(_hosts)),), _SETTINGS.contact)
    desired = plan.DesiredState((PutZone(from_text(zone), settings, tuple(rrsets.values())),))
    return HttpRequest("POST", "/v1/apply", plan.encode(desired, prune=draw(st.booleans())))


@st.composite
def _v1_bulk(draw: st.DrawFn, _size: int) -> HttpRequest:
    choices = (
        {"type": "NS", "data": "ns1.victim.test.", "new_data": f"{draw(_hosts)}."},
        {"name": "*", "type": draw(st.sampled_from(("NS", "A"))), "new_ttl": 77},
    )
    return HttpRequest("POST", "/v1/records/apply", draw(st.sampled_from(choices)))


@st.composite
def _v1_services(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    path = f"/v1/services/{draw(_names(zone))}"
    addresses = [_VALUES["A"](number, "") for number in range(min(draw(_counts(size)), 256))]
    body = {"healthcheck": "tcp://{}:80", "endpoints": addresses}
    choices = (
        HttpRequest("PUT", path, body),
        HttpRequest("PUT", path, body | {"zone": zone}),
        HttpRequest("DELETE", path),
    )
    return draw(st.sampled_from(choices))


@st.composite
def _v1_dnssec(draw: st.DrawFn, _size: int) -> HttpRequest:
    path = f"/v1/zones/{draw(_zones)}/dnssec"
    sign = HttpRequest("PUT", path, {"nsec3": draw(st.booleans())})
    others = (
        HttpRequest("POST", f"{path}/roll", {"emergency": draw(st.booleans())}),
        HttpRequest("DELETE", path),
        HttpRequest("DELETE", f"{path}?force=true"),
    )
    return draw(st.sampled_from((sign, sign, sign, *others)))


@st.composite
def _imports(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    text = _zone_file(zone, draw(_hosts), draw(_rrsets(zone, size)))
    if draw(st.booleans()):
        text += f"$GENERATE 1-{draw(_counts(size))} host$.{zone}. 60 IN A 192.0.2.1\n"
    if draw(st.booleans()):
        line = json.dumps({"zone": zone, "file": text})
        return HttpRequest("PUT", "/v1/zone-files", line.encode(), "application/jsonl")
    return HttpRequest("PUT", f"/v1/zones/{zone}/file", text.encode(), "text/dns")


@st.composite
def _powerdns(draw: st.DrawFn, size: int) -> HttpRequest:
    zone = draw(_zones)
    change = draw(st.sampled_from(("REPLACE", "REPLACE", "DELETE")))
    rows = [
        {"name": f"{records.name}.", "type": records.type, "ttl": 60, "changetype": change}
        | {"records": [{"content": value, "disabled": False} for value in records.values]}
        for records in draw(_rrsets(zone, size))
    ]
    path = f"{_POWERDNS}/{zone}."
    choices = (
        HttpRequest("PATCH", path, {"rrsets": rows}),
        HttpRequest("POST", _POWERDNS, {"name": f"{zone}.", "kind": "Native", "nameservers": ["ns.example."]}),
        HttpRequest("POST", f"{path}/cryptokeys", {"keytype": "csk", "active": True}),
        HttpRequest("DELETE", path),
    )
    return draw(st.sampled_from((choices[0], *choices)))


@st.composite
def _etcd(draw: st.DrawFn, _size: int) -> HttpRequest:
    records = draw(_records(draw(_zones), 1))
    labels = records.name.split(".")[::-1]
    directory = "/v2/keys/helix/" + "/".join(labels)
    above = "/v2/keys/helix/" + "/".join(labels[: draw(st.integers(1, len(labels)))])

    def form(method: str, path: str, **fields: str) -> HttpRequest:
        return HttpRequest(method, path, urlencode(fields).encode(), "application/x-www-form-urlencoded")

    choices = (
        form("PUT", f"{directory}/{records.type}", value=records.values[0]),
        form("POST", f"{directory}/{records.type}", value=records.values[0], ttl="60"),
        form("PUT", above, dir="true", ttl="60", prevExist=draw(st.sampled_from(("true", "false")))),
        HttpRequest("DELETE", f"{above}?recursive=true"),
    )
    return draw(st.sampled_from(choices))


@st.composite
def _external_dns(draw: st.DrawFn, size: int) -> HttpRequest:
    rows = [
        {"dnsName": records.name, "recordType": records.type, "targets": records.values}
        for records in draw(_rrsets(draw(_zones), size))
    ]
    action = draw(st.sampled_from(("create", "updateNew", "delete")))
    return HttpRequest("POST", "/external-dns/records", {action: rows})


@st.composite
def _acme(draw: st.DrawFn, _size: int) -> HttpRequest:
    body = {"fqdn": f"_acme-challenge.{draw(_names(draw(_zones)))}.", "value": draw(st.sampled_from("ab"))}
    return HttpRequest("POST", f"/v1/acme/{draw(st.sampled_from(('present', 'cleanup')))}", body)


@st.composite
def _updates(draw: st.DrawFn, size: int) -> Update:
    zone = draw(_zones)
    addressed = draw(st.sampled_from((zone, zone, zone, "corp.test")))
    return Update(addressed, draw(st.sampled_from(("add", "replace", "delete"))), draw(_rrsets(zone, size)))


@st.composite
def _transfers(draw: st.DrawFn, size: int) -> Transfer:
    zone = draw(st.sampled_from((SECONDARY_ZONE, SECONDARY_ZONE, _MEMBERS[0], "_acme-challenge.victim.test")))
    return Transfer(zone, draw(_rrsets(zone, size)))


def catalog_transfer(*members: str) -> Transfer:
    """Return a version of the followed catalog with these members."""
    pointers = [
        Records(f"m{number}.zones.{FOLLOWED_CATALOG}", "PTR", (f"{member}.",))
        for number, member in enumerate(members)
    ]
    return Transfer(FOLLOWED_CATALOG, (Records(f"version.{FOLLOWED_CATALOG}", "TXT", ('"2"',)), *pointers))


@st.composite
def _catalogs(draw: st.DrawFn, size: int) -> Transfer:
    members = draw(st.lists(st.sampled_from((*_MEMBERS, *_FOREIGN_NAMES)), max_size=5, unique=True))
    return catalog_transfer(*members, *(f"zone{number}.example" for number in range(draw(_counts(size)) - 1)))


WAYS: dict[str, Callable[[int], st.SearchStrategy[TenantRequest]]] = {
    "records": _v1_records,
    "zones": _v1_zones,
    "batch": _v1_batch,
    "apply": _v1_apply,
    "bulk": _v1_bulk,
    "undo": lambda _size: st.just(Undo()),
    "services": _v1_services,
    "dnssec": _v1_dnssec,
    "imports": _imports,
    "powerdns": _powerdns,
    "etcd": _etcd,
    "external-dns": _external_dns,
    "acme": _acme,
    "update": _updates,
    "transfer": _transfers,
    "catalog": _catalogs,
}
"""The strategy of each way to write, by the size of its requests."""


def requests(size: int = 2) -> st.SearchStrategy[TenantRequest]:
    """Generate a request of any way, with up to ``size`` records in an RRset and ``size`` further changes."""
    return st.one_of([way(size) for way in WAYS.values()])
