"""Request bodies, changes and response rows.

A change of a service's RRset changes the endpoints of the service. It cannot be combined with other changes.

A service's RRset contains all its endpoints, the withdrawn ones as disabled. So tools that manage zones as files see no
difference when endpoints are withdrawn.
"""

from collections.abc import Iterator, Sequence
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from node.api.auth.authentication import require_scope
from node.api.etcd.keys import plain_comment
from node.api.http.http_types import Identity
from node.api.http.names import default_settings, default_ttl, read_name, read_rdatas, read_type
from node.api.http.problem_details import Problem
from node.api.http.request_body import Body
from node.api.name_order import NameOrder
from node.health.service import Endpoint, Service, canonical_address
from node.state.apply.signing import find_own_rrset, own_rrsets
from node.state.apply.zones import CHANGES_MAX
from node.state.model.command import ChangeZone, Command, PutService
from node.state.model.command_types import AddRdatas, Change, DeleteRRset, PutRRset, RemoveRdatas
from node.state.state import ServiceState, State, is_service, listed_services
from node.zone.name import Name, plain, to_text
from node.zone.rrset import (
    AAAA,
    NS,
    RDATAS_MAX,
    SOA,
    TXT,
    A,
    RRset,
    make_rrset,
    rdata_to_text,
    type_to_text,
)
from node.zone.zone import Zone


class PowerDnsBody(Body, forbid_unknown_fields=False):
    """A body of PowerDNS' API."""


class Record(PowerDnsBody):
    """One record in zone file format."""

    content: str
    disabled: bool = False


class Comment(PowerDnsBody):
    """A comment of an RRset; the account is ignored."""

    content: str = ""


class RRsetChange(PowerDnsBody):
    """A change of an RRset."""

    name: str
    type: str
    changetype: str = "REPLACE"
    ttl: int | None = None
    records: Annotated[list[Record], Meta(max_length=RDATAS_MAX)] | None = None
    comments: Annotated[list[Comment], Meta(max_length=RDATAS_MAX)] | None = None


class ZonePatch(PowerDnsBody):
    """Changes of one zone, all or nothing."""

    rrsets: Annotated[list[RRsetChange], Meta(max_length=CHANGES_MAX)]


class ZoneSettings(PowerDnsBody):
    """Settings of a zone, of which only kind, dnssec and account have an effect."""

    kind: str | None = None
    dnssec: bool | None = None
    account: Annotated[str, Meta(max_length=40)] | None = None


class ZoneCreation(ZoneSettings, kw_only=True):
    """A new zone."""

    name: str
    nameservers: Annotated[list[str], Meta(max_length=RDATAS_MAX)] | None = None
    rrsets: Annotated[list[RRsetChange], Meta(max_length=10 * CHANGES_MAX)] | None = None


COMMENT_CHARACTERS_MAX = 255
_ACCOUNT = "account: "
"""The comment of a zone's SOA record ends with this and the account. PowerDNS-Admin gives rights by accounts."""


def with_account(soa: RRset, account: str) -> RRset:
    """Return an SOA record that names this account, or none if it is empty."""
    suffix = f" {_ACCOUNT}{account}" if account else ""
    text = soa.comment.partition(_ACCOUNT)[0].rstrip()[: COMMENT_CHARACTERS_MAX - len(suffix)]
    return msgspec.structs.replace(soa, comment=(text + suffix).lstrip())


def account_of(zone: Zone) -> str:
    """Return the account of a zone, empty without one."""
    soa = zone.get(zone.name, SOA)
    return "" if soa is None else soa.comment.partition(_ACCOUNT)[2]


def build_command(state: State, zone: Name, given: Sequence[RRsetChange], identity: Identity) -> Command | None:
    """Return the command for the changes, None without any. Raises ``Problem``."""
    changes: list[Change] = []
    services: dict[Name, Service] = {}
    for position, rrset_change in enumerate(given):
        name, type_ = read_name(rrset_change.name), read_type(rrset_change.type)
        stored = state.services[name] if type_ in (A, AAAA) and _shows_endpoints(state, name) else None
        if stored is None:
            changes.append(_change(state, zone, rrset_change, name, type_, f"/rrsets/{position}"))
            continue
        _require_change_type(rrset_change, f"/rrsets/{position}")
        service = _with_addresses(services.get(name, stored.service), rrset_change, type_)
        if service != stored.service:
            services[name] = service
    if not services:
        return ChangeZone(zone, tuple(changes)) if changes else None
    return _service_command(state, services, changes, identity)


def read_rrset(state: State, zone: Name, rrset_change: RRsetChange, position: int) -> RRset:
    """Return an RRset of a new zone. Raises ``Problem``."""
    change = _change(
        state,
        zone,
        rrset_change,
        read_name(rrset_change.name),
        read_type(rrset_change.type),
        f"/rrsets/{position}",
    )
    if isinstance(change, PutRRset):
        return change.rrset
    raise Problem(
        "invalid", f"{rrset_change.name} {rrset_change.type}: a new zone starts with records, not with changes"
    )


def _require_change_type(rrset_change: RRsetChange, where: str) -> None:
    """Refuse an unknown ``changetype``. Raises ``Problem``."""
    given = rrset_change.changetype
    if given.upper() not in ("REPLACE", "DELETE", "EXTEND", "PRUNE"):
        raise Problem("invalid", f"{where}/changetype {given} is none of REPLACE, DELETE, EXTEND, PRUNE")


def _change(state: State, zone: Name, rrset_change: RRsetChange, name: Name, type_: int, where: str) -> Change:
    change_type = rrset_change.changetype.upper()
    records = rrset_change.records or []
    present = find_own_rrset(state, state.zones[zone], name, type_) if zone in state.zones else None
    # Without the key ``records``, only the comments change. An empty list deletes the RRset.
    if change_type == "REPLACE" and rrset_change.records is None and present is not None:
        return PutRRset(msgspec.structs.replace(present, comment=_comment(rrset_change, present)))
    if change_type == "DELETE" or (change_type == "REPLACE" and not records):
        # PowerDNS-Admin creates a zone without name servers, then deletes all that its template lacks.
        if present and (name, type_) == (zone, NS) and present.rdatas == default_settings(zone).nameservers:
            return PutRRset(present)
        return DeleteRRset(name, type_)
    _require_change_type(rrset_change, where)
    rdatas = read_rdatas(type_, [record.content for record in records], None, f"{where}/records")
    rrset = make_rrset(name, type_, _ttl(state, zone, rrset_change, name, type_), rdatas)
    if change_type == "EXTEND":
        return AddRdatas(rrset)
    if change_type == "PRUNE":
        return RemoveRdatas(rrset)
    return PutRRset(
        msgspec.structs.replace(
            rrset, comment=_comment(rrset_change, present), disabled=_is_disabled(rrset_change)
        )
    )


def _ttl(state: State, zone: Name, rrset_change: RRsetChange, name: Name, type_: int) -> int:
    """Return the ttl given, else the present one, else the zone's default."""
    if rrset_change.ttl is not None:
        return rrset_change.ttl
    present_zone = state.zones.get(zone)
    present = present_zone.get(name, type_) if present_zone is not None else None
    return present.ttl if present is not None else default_ttl(state, zone)


def _comment(rrset_change: RRsetChange, present: RRset | None) -> str:
    """Return the comments as one; some programs send empty ones. Without the key, the comment stays."""
    if rrset_change.comments is None and present is not None:
        return plain_comment(present)
    texts = [comment.content for comment in rrset_change.comments or [] if comment.content]
    return "; ".join(texts)[:COMMENT_CHARACTERS_MAX]


def _is_disabled(rrset_change: RRsetChange) -> bool:
    flags = {record.disabled for record in rrset_change.records or []}
    if len(flags) > 1:
        raise Problem(
            "invalid",
            f"{rrset_change.name} {rrset_change.type}: either all records of an RRset are disabled or none is",
        )
    return flags == {True}


def _with_addresses(service: Service, rrset_change: RRsetChange, type_: int) -> Service:
    """Return the service with these addresses of one family; present endpoints stay as they are."""
    given = [_address(record.content) for record in rrset_change.records or []]
    present = {endpoint.address: endpoint for endpoint in service.endpoints if _is_of(endpoint.address, type_)}
    change_type = rrset_change.changetype.upper()
    if change_type == "REPLACE" and rrset_change.records is None:
        return service  # only the comments were sent, and a service has none of its own
    if change_type == "EXTEND":
        addresses = [*present, *given]
    elif change_type == "PRUNE":
        addresses = [address for address in present if address not in given]
    else:
        addresses = [] if change_type == "DELETE" else given
    kept = [
        endpoint
        for endpoint in service.endpoints
        if not _is_of(endpoint.address, type_) or endpoint.address in addresses
    ]
    added = [Endpoint(address) for address in dict.fromkeys(addresses) if address not in present]
    ttl = rrset_change.ttl if rrset_change.ttl is not None and change_type == "REPLACE" else service.ttl
    return msgspec.structs.replace(service, endpoints=(*kept, *added), ttl=ttl)


def _is_of(address: str, type_: int) -> bool:
    return (":" in address) == (type_ == AAAA)


def _address(text: str) -> str:
    try:
        return canonical_address(text)
    except ValueError as error:
        raise Problem("invalid", str(error)) from None


def _service_command(
    state: State, services: dict[Name, Service], changes: list[Change], identity: Identity
) -> PutService:
    name, service = next(iter(services.items()))
    if changes or len(services) > 1:
        text = f"{to_text(name)} A/AAAA belongs to the service {plain(name)}"
        raise Problem("invalid", f"{text}: change its endpoints in a request of their own")
    try:
        require_scope(identity, "services:write")
    except Problem as problem:
        text = f"{to_text(name)} belongs to the service {plain(name)}: {problem.detail}"
        raise Problem("invalid", text) from None
    return PutService(service, state.services[name].index)


Row = dict[str, Any]

SERVER = "/api/v1/servers/localhost"


def zone_row(zone: Zone) -> Row:
    """Show a zone without its records; unsupported keys have empty values of the right type."""
    name = to_text(zone.name)
    return {
        "id": "=2E" if name == "." else name.replace("/", "=2F"),
        "name": name,
        "type": "Zone",
        "url": f"{SERVER}/zones/{name}",
        "kind": "Native",
        "serial": zone.serial,
        "edited_serial": zone.serial,
        "notified_serial": zone.serial,
        "masters": [],
        "dnssec": zone.is_signed,
        "nsec3param": "",
        "nsec3narrow": False,
        "presigned": False,
        "soa_edit": "",
        "soa_edit_api": "",
        "api_rectify": False,
        "account": account_of(zone),
        "catalog": "",
        "last_check": 0,
        "master_tsig_key_ids": [],
        "slave_tsig_key_ids": [],
    }


def iter_rrset_rows(state: State, order: NameOrder, zone: Zone) -> Iterator[Row]:
    """Show every RRset of a zone in canonical order, those of services with all their endpoints."""
    services = {name for name, stored in listed_services(state).items() if stored.service.zone == zone.name}
    for name in order.after(zone, None):
        services.discard(name)
        yield from name_rows(state, zone, name)
    # These services have no record in the zone, for example because all their endpoints are withdrawn.
    for name in sorted(services):
        yield from name_rows(state, zone, name)


def _shows_endpoints(state: State, name: Name) -> bool:
    """Return whether the records at a name stand for endpoints. Host names cannot, so their records are read-only."""
    return is_service(state, name) and not state.services[name].hosts


def name_rows(state: State, zone: Zone, name: Name) -> Iterator[Row]:
    """Show the RRsets of one name."""
    stored = state.services[name] if _shows_endpoints(state, name) else None
    for rrset in own_rrsets(state, zone, name):
        if stored is None or rrset.type not in (A, AAAA):
            yield _rrset_row(rrset)
    if stored is not None:
        yield from _service_rows(stored)


def _rrset_row(rrset: RRset) -> Row:
    records = [
        {"content": record_content(rrset.type, rdata), "disabled": rrset.disabled} for rdata in rrset.rdatas
    ]
    comment = plain_comment(rrset)
    return _row(rrset.name, rrset.type, rrset.ttl, records, comment)


def record_content(type_: int, rdata: bytes) -> str:
    """Write a record. A text that was cut only for its length is one string, as PowerDNS keeps it."""
    # A long text is stored as strings of 255 bytes, each after a length byte. It was cut only for its length if
    # every piece of 256 bytes is exactly one string.
    pieces = [rdata[start : start + 256] for start in range(0, len(rdata), 256)]
    if type_ != TXT or len(pieces) < 2 or any(len(piece) != piece[0] + 1 for piece in pieces):
        return rdata_to_text(type_, rdata)
    return f'"{"".join(rdata_to_text(type_, piece)[1:-1] for piece in pieces)}"'


def _service_rows(stored: ServiceState) -> Iterator[Row]:
    service = stored.service
    comment = f"decided by the health of the service {plain(service.fqdn)}"
    for type_ in (A, AAAA):
        addresses = [endpoint.address for endpoint in service.endpoints if _is_of(endpoint.address, type_)]
        if addresses:
            records = [
                {"content": address, "disabled": address not in stored.published} for address in addresses
            ]
            yield _row(service.fqdn, type_, service.ttl, records, comment)


def _row(name: Name, type_: int, ttl: int, records: list[Row], comment: str) -> Row:
    comments = [{"content": comment, "account": "", "modified_at": 0}] if comment else []
    return {
        "name": to_text(name),
        "type": type_to_text(type_),
        "ttl": ttl,
        "records": records,
        "comments": comments,
    }
