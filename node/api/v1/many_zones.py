"""One change in many zones: records of one name, settings, and signing."""

from collections.abc import Iterator
from functools import partial
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, field

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.http.names import read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.v1.dnssec import NewKeyBody, require_few_names
from node.api.v1.models import BatchOperation, Comment, LeaseSeconds, ZoneSettingsBody
from node.api.v1.selected_writes import SelectedWrite, SelectionBody, path_of
from node.api.v1.selectors import SPLIT_HINT, ZoneSelectors, select_zones
from node.api_types.builders.zones import settings_row
from node.api_types.field_types import Row
from node.api_types.writes import SelectionWritten
from node.state.apply.classes import find_class_rrset
from node.state.apply.rrset_edits import RRsetEdit
from node.state.apply.signing import describe_present_signing, find_own_rrset
from node.state.apply.zone_import import IMPORTS_MAX
from node.state.model.class_types import ChangeClassRRset
from node.state.model.command import ChangeZone, PutZone, Step
from node.state.model.command_types import AddRdatas, PutRRset, RemoveRdatas
from node.state.state import State
from node.state.zone_defaults import allows_private, present_settings, settings_index
from node.zone.name import BadName, Name, format_name, from_text, is_full_name, to_text
from node.zone.octal_escapes import refuse_octal_escapes
from node.zone.rrset import RDATAS_MAX, RRset

_Zones = Annotated[ZoneSelectors, Meta(min_length=1)]
_ZonePlan = tuple[tuple[Step, ...], object]


class ZoneRRsetsBody(SelectionBody, kw_only=True):
    """A change of the records with one relative name and type in many zones."""

    zones: _Zones
    action: Annotated[
        Literal["add", "set", "delete"],
        Meta(
            description="`set` replaces the records of the name and type; `delete` without `rdatas` deletes all"
        ),
    ]
    name: Annotated[str, Meta(min_length=1, description="relative to each zone; @ is its apex", examples=["@"])]
    type: Annotated[str, Meta(examples=["CAA"])]
    rdatas: Annotated[
        list[str],
        Meta(
            max_length=RDATAS_MAX,
            description="a name without a dot lies in each zone",
            examples=[['0 issue "letsencrypt.org"']],
        ),
    ] = field(default_factory=list)
    ttl: Annotated[int | None, Meta(description="seconds; omitted: the present TTL, or the zone's default")] = (
        None
    )
    comment: Comment | None = None
    disabled: Annotated[bool, Meta(description="these records are not served; the others stay")] = False
    lease_s: LeaseSeconds | None = None
    replace: Annotated[
        bool, Meta(description="`set` also deletes the A, AAAA, CNAME or ALIAS records that exclude this type")
    ] = False
    class_name: (
        Annotated[str, Meta(min_length=1, description="change the records of this client class")] | None
    ) = None

    def problems(self) -> Iterator[tuple[str, str]]:
        """Refuse keys that the action would ignore."""
        if self.action != "delete" and not self.rdatas:
            yield "rdatas", "enter at least one record"
        if self.action == "delete" and (self.disabled or {self.ttl, self.comment, self.lease_s} != {None}):
            yield "action", "delete takes no ttl, comment, disabled or lease_s"
        if self.replace and (self.action != "set" or self.class_name):
            yield "replace", "works only with the action set, and without class_name"


class ZoneSettingsChange(ZoneSettingsBody, kw_only=True):
    """Settings for many zones. An omitted key keeps its value in each."""

    zones: _Zones
    plan: Annotated[
        str, Meta(description="refuse if the zones are not those of the dry run with this plan")
    ] = ""


class SignZonesBody(NewKeyBody, kw_only=True):
    """How to sign many zones. Each gets a key of its own."""

    zones: _Zones
    plan: Annotated[
        str, Meta(description="refuse if the zones are not those of the dry run with this plan")
    ] = ""


@Route(
    "POST", "/v1/rrsets", "records:write", ZoneRRsetsBody, returns=SelectionWritten, accepts_zone_scopes=True
)
def post_rrsets(context: ApiContext, request: Request) -> Reply:
    """Add, set or delete records in many zones, all or nothing."""
    body = read_model(ZoneRRsetsBody, request)
    write = SelectedWrite(context, request, "zones")
    state = write.state
    zones = select_zones(state, body.zones)
    type_ = read_type(body.type)
    # The parts of a large change are staged, and a staged part has neither leases nor a class.
    leased = {(key.zone, key.name) for key in state.leases if key.type == type_}
    has_leases = body.lease_s is not None or any((apex, _name_in(apex, body.name)) in leased for apex in zones)
    can_stage = not (has_leases or body.class_name)
    if can_stage:
        write.count_max = IMPORTS_MAX
    write.add_zones(zones, partial(_plan_rrset, write, state, body, type_, has_leases=has_leases))
    return write.propose(body.plan, can_stage=can_stage)


def _name_in(apex: Name, text: str) -> Name:
    """Read a name that is relative to a zone. Raises ``Problem``."""
    if is_full_name(text, apex):
        raise invalid_body([("/name", f"{text} is a full name; with several zones, write it like www or @")])
    try:
        refuse_octal_escapes(text)
        return from_text(text, apex)
    except BadName as error:
        raise Problem(
            "invalid", f"{text[:255]!r} is not a valid name in {format_name(apex)}: {error}"
        ) from None


def _plan_rrset(
    write: SelectedWrite, state: State, body: ZoneRRsetsBody, type_: int, apex: Name, *, has_leases: bool
) -> _ZonePlan:
    name = _name_in(apex, body.name)
    path = path_of("zones", to_text(apex), "rrsets", to_text(name), body.type)
    if body.class_name is None:
        present = find_own_rrset(state, state.zones[apex], name, type_)
    else:
        path += path_of("for", body.class_name).removeprefix("/v1")
        stored = find_class_rrset(state, (apex, name, type_, body.class_name))
        present = None if stored is None else stored.rrset
    if body.action == "delete" and present is None:
        return (), None
    query = {"replace": "true"} if body.replace else None
    steps = write.plan(format_name(apex), _rrset_operation(body, path, present), query)
    # Writing the same records again renews or ends a lease.
    return (steps if has_leases or _would_change(steps[0], present) else ()), present


def _would_change(step: Step, present: RRset | None) -> bool:
    assert isinstance(step, ChangeZone | ChangeClassRRset)
    edit = RRsetEdit(present)
    match step.changes:
        case [PutRRset(rrset)]:
            return rrset != present
        case [AddRdatas(rrset)]:
            edit.add(rrset)
        case [RemoveRdatas(rrset)]:
            edit.remove(rrset)
        case _:
            return True
    return edit.finish() != present


def _rrset_operation(body: ZoneRRsetsBody, path: str, present: RRset | None) -> BatchOperation:
    """Return the write that ``qdns record`` sends for one zone."""
    if body.action == "delete":
        return (
            BatchOperation("PATCH", path, {"remove": body.rdatas})
            if body.rdatas
            else BatchOperation("DELETE", path)
        )
    ttl = present.ttl if body.ttl is None and present is not None else body.ttl
    options = {"ttl": ttl, "comment": body.comment, "disabled": body.disabled, "lease_s": body.lease_s}
    if body.action == "add" or (body.disabled and present is not None):
        return BatchOperation("PATCH", path, {"add": body.rdatas} | options)
    return BatchOperation("PUT", path, {"rdatas": body.rdatas} | options)


@Route(
    "PATCH",
    "/v1/zones",
    "records:write",
    ZoneSettingsChange,
    returns=SelectionWritten,
    accepts_zone_scopes=True,
)
def patch_zones(context: ApiContext, request: Request) -> Reply:
    """Change settings of many zones, all or nothing."""
    body = read_model(ZoneSettingsChange, request)
    write = SelectedWrite(context, request, "zones")
    state = write.state
    values = {key: getattr(body, key) for key in ZoneSettingsBody.__struct_fields__}
    given: Row = {key: value for key, value in values.items() if value not in (None, "", [])}
    if not given:
        raise Problem("invalid", "enter at least one setting", "for example default_ttl")

    def plan_zone(apex: Name) -> _ZonePlan:
        zone = state.zones[apex]
        present = present_settings(state, zone)
        operation = BatchOperation(
            "PUT",
            path_of("zones", to_text(apex)),
            settings_row(present) | given,
            f'"{settings_index(state, zone)}"',
        )
        (step,) = write.plan(format_name(apex), operation)
        assert isinstance(step, PutZone)
        keeps_private = step.allow_private in (None, allows_private(state, apex))
        is_same = step.settings == present and step.serial_policy is None and keeps_private
        return (() if is_same else (step,)), present

    write.add_zones(select_zones(state, body.zones), plan_zone)
    return write.propose(body.plan)


@Route("POST", "/v1/dnssec", "records:write", SignZonesBody, returns=SelectionWritten, accepts_zone_scopes=True)
def post_dnssec(context: ApiContext, request: Request) -> Reply:
    """Sign many zones with new keys, all or nothing."""
    body = read_model(SignZonesBody, request)
    write = SelectedWrite(context, request, "zones")
    state = write.state
    zones = select_zones(state, body.zones)
    options = msgspec.structs.asdict(NewKeyBody(body.nsec3, body.algorithm))

    def plan_zone(apex: Name) -> _ZonePlan:
        label = format_name(apex)
        # Signing again would cancel a ``dnssec unsign`` that is under way, which only a named zone can mean.
        if apex in state.signing and not zones[apex]:
            write.skipped[label] = f"it {describe_present_signing(state.signing[apex])}"
            return (), None
        return write.plan(
            label, BatchOperation("PUT", path_of("zones", to_text(apex), "dnssec"), options)
        ), None

    write.add_zones(zones, plan_zone)
    signed = (apex for apex in zones if format_name(apex) not in write.skipped)
    require_few_names(state, {apex: len(state.zones[apex].nodes) for apex in signed}, SPLIT_HINT)
    return write.propose(body.plan)
