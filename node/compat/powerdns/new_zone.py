"""The commands that create a zone."""

from msgspec.structs import replace

from node.api.context import ApiContext
from node.api.http.names import default_settings, require_zone_name
from node.api.http.problem_details import Problem
from node.compat.powerdns.bodies import ZoneCreation
from node.compat.powerdns.changes import as_deleted, read_absolute_name, read_rrsets
from node.compat.powerdns.zone_settings import DEFAULTS, changed_settings, settings_steps
from node.state.model.command import PutZone, Step, ZoneSettings
from node.state.model.zone_settings import apex_rrsets, nameservers_of
from node.state.state import State
from node.util.cancellation import raise_if_cancelled
from node.zone.files import zone_file
from node.zone.name import Name, to_text
from node.zone.rrset import DEFAULT_TTL, NS, RRSIG, SOA, RRset, rrsets_at
from node.zone.zone import soa_with_serial

_GENERATED_RECORDS_MAX = 100_000


def creation_steps(context: ApiContext, apex: Name, body: ZoneCreation) -> list[Step]:
    """Return the commands that create a zone with its settings. Raises ``Problem``."""
    state = context.state()
    require_zone_name(state, apex)
    changed = {"soa_edit_api": "DEFAULT"} | changed_settings(DEFAULTS | {"name": to_text(apex)}, body)
    if changed.get("kind") == "Slave":
        if body.rrsets or body.zone or body.nameservers:
            raise Problem("invalid", "a zone of kind Slave gets its records from its masters")
        if apex in state.zones:
            raise Problem("exists", "Conflict")
        return settings_steps(context, apex, changed)
    if apex in state.zones:
        raise Problem("exists", "Conflict")
    create = _put_zone(state, apex, body, context.default_name_servers(apex))
    if any(rrset.type == RRSIG for rrset in create.rrsets):
        changed.pop("presigned", None)
    return [create, *settings_steps(context, apex, changed)]


def _put_zone(state: State, apex: Name, body: ZoneCreation, default_names: tuple[Name, ...]) -> PutZone:
    if body.zone and body.rrsets:
        raise Problem("invalid", "You cannot give rrsets AND zone data as text")
    rrsets = _read_zone_text(apex, body.zone) if body.zone else read_rrsets(state, apex, body.rrsets or [])
    at_apex = rrsets_at(rrsets, apex)
    servers = tuple(map(read_absolute_name, body.nameservers or []))
    if NS in at_apex:
        if servers:
            raise Problem("invalid", "Nameservers list MUST NOT be mixed with zone-level NS in rrsets")
        servers = nameservers_of(at_apex[NS])
    defaults = default_settings(apex, default_names)
    settings = ZoneSettings(nameservers=servers or defaults.nameservers, contact=defaults.contact)
    default_soa, default_servers = apex_rrsets(apex, settings)
    if SOA not in at_apex:
        rrsets.append(soa_with_serial(default_soa, body.serial or 1))
    else:
        settings = replace(settings, default_ttl=at_apex[SOA].ttl)
    if not servers:  # PowerDNS-Admin and octoDNS may add them later
        rrsets.append(as_deleted(default_servers))
    elif NS not in at_apex:  # as in PowerDNS, they do not get the TTL of the SOA
        rrsets.append(default_servers)
    return PutZone(apex, settings, tuple(rrsets), if_index=0)


def _read_zone_text(apex: Name, text: str) -> list[RRset]:
    generated = 0

    def limit_generated(count: int) -> None:
        nonlocal generated
        generated += count
        if generated > _GENERATED_RECORDS_MAX:
            raise Problem("invalid", f"zone: $GENERATE can make at most {_GENERATED_RECORDS_MAX} records")

    try:
        contents = zone_file.parse(
            text, apex, DEFAULT_TTL, pause=raise_if_cancelled, before_generate=limit_generated
        )
    except zone_file.BadZoneFile as error:
        raise Problem("invalid", f"zone: {'; '.join(map(str, error.problems[:10]))}") from None
    for warning in contents.warnings:
        if warning.kind.is_loss or warning.kind is zone_file.ProblemKind.OUTSIDE:
            raise Problem("invalid", f"zone: {warning}")
    return list(contents.rrsets)
