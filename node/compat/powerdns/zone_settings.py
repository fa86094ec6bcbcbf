"""The settings of a zone as PowerDNS names them, and the commands that change them.

Settings that change no answer, such as the account, are stored in the zone's metadata, so that clients read them back.
"""

import re
from collections.abc import Mapping

from msgspec.structs import asdict, replace

from node.api.context import ApiContext
from node.api.http.body_data import read_data
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.v1.dnssec import SignBody, sign, unsign
from node.compat.powerdns.bodies import ZoneUpdate
from node.compat.powerdns.rows import SERVER, Row, is_loaded
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.command import SetZoneMetadata, Step
from node.state.model.secondary_types import PromoteZone, SecondaryZone
from node.state.state import State, ZoneSigning
from node.util.addresses import parse_endpoint
from node.util.shell import quote_word
from node.zone.name import Name, format_name, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import NSEC3PARAM
from node.zone.serial import Policy
from node.zone.zone import Zone

_KINDS = {"native": "Native", "master": "Master", "primary": "Master", "slave": "Slave", "secondary": "Slave"}
_POLICIES: Mapping[str, Policy] = {
    "DEFAULT": "date",
    "INCREASE": "increment",
    "EPOCH": "unixtime",
    "": "keep",
    "OFF": "keep",
    "SOA-EDIT": "keep",
    "SOA-EDIT-INCREASE": "increment",
}
"""The serial policy for each ``soa_edit_api``. The first name of a policy is its usual one."""
TRANSFER_HINT = "a TSIG key may transfer all zones or none: qdns tsig create NAME --transfer"
_FIXED_SETTINGS = {
    "name": "a zone cannot be renamed",
    "master_tsig_key_ids": TRANSFER_HINT,
    "soa_edit": "new signatures raise the serial anyway; leave it empty",
    "nsec3narrow": "leave it false",
    "presigned": "a zone is presigned if it is created with its signatures",
    "catalog": "catalogs choose their zones: qdns catalog --help",
}
"""The settings that cannot be changed, each with a hint."""
_NSEC3_PARAMETERS = "1 0 0 -"
DEFAULTS: Row = {
    "kind": "Native",
    "account": "",
    "masters": [],
    "slave_tsig_key_ids": [],
    "master_tsig_key_ids": [],
    "soa_edit": "",
    "api_rectify": False,
    "dnssec": False,
    "nsec3param": "",
    "nsec3narrow": False,
    "presigned": False,
    "catalog": "",
}


def zone_id(name: Name) -> str:
    """Return the ID of a zone or key, in which ``=XX`` stands for a special character."""
    text = to_text(name)
    return "=2E" if text == "." else re.sub(r"[^A-Za-z0-9.-]", lambda match: f"={ord(match[0]):02X}", text)


def read_id(text: str) -> Name:
    """Read what ``zone_id`` wrote; the final dot may be left out. Raises ``Problem``."""
    return read_name(re.sub(r"=([0-9A-Fa-f]{2})", lambda match: chr(int(match[1], 16)), text))


def find_ending_signing(state: State, zone: Name) -> ZoneSigning | None:
    """Return how a zone is signed if that is being turned off, or else None.

    PowerDNS stops at once, and clients expect to read that back. DNS keeps the keys for as long as resolvers need them.
    """
    signing = state.signing.get(zone)
    return signing if signing is not None and signing.step in ("withdraw-ds", "unsign") else None


def refuse_while_ending(zone: Name, wanted: str) -> Problem:
    """Return the refusal of what needs a zone whose former signatures are gone."""
    return Problem(
        "conflict",
        f"{format_name(zone)} cannot get {wanted} yet, because it is still signed with its former key",
        f"wait until that has ended: qdns dnssec status {quote_word(format_name(zone))}; "
        "while the zone waits for the removal of its DS, setting dnssec to true keeps that key",
    )


def _format_nsec3(state: State, zone: Zone) -> str:
    """Return the NSEC3PARAM that a zone has, or gets when its turn to be signed comes; empty for NSEC."""
    signing = state.signing.get(zone.name)
    if signing is not None:
        return rdata_to_text(NSEC3PARAM, signing.nsec3_settings.encode()) if signing.nsec3 else ""
    rrset = zone.get(zone.name, NSEC3PARAM)
    return "" if rrset is None else rdata_to_text(NSEC3PARAM, rrset.rdatas[0])


def zone_row(state: State, zone: Zone) -> Row:
    """Show a zone without its records."""
    stored = {key: values[0] for key, values in state.zone_metadata.get(zone.name, ()) if values}
    serial = zone.serial if is_loaded(state, zone.name) else 0
    # In PowerDNS, "dnssec" means that the zone has keys. So it is true for a queued zone, and false turns that off.
    has_keys = (zone.is_signed or zone.name in state.signing) and find_ending_signing(state, zone.name) is None
    row: Row = DEFAULTS | {
        "id": zone_id(zone.name),
        "name": to_text(zone.name),
        "type": "Zone",
        "url": f"{SERVER}/zones/{zone_id(zone.name)}",
        "kind": stored.get("kind", "Native"),
        "serial": serial,
        "edited_serial": serial,
        "notified_serial": serial,
        "last_check": 0,
        "dnssec": has_keys,
        "presigned": zone.is_signed and zone.name not in state.signing,
        "nsec3param": _format_nsec3(state, zone) if has_keys else "",
        "soa_edit_api": stored.get("soa_edit_api", ""),
        "api_rectify": "api_rectify" in stored,
        "account": stored.get("account", ""),
    }
    secondary = state.secondary_zones.get(zone.name)
    if secondary is not None:
        source = secondary.spec
        return row | {
            "kind": "Consumer" if source.is_catalog else "Slave",
            "masters": [_master_text(primary) for primary in source.primaries],
            "slave_tsig_key_ids": [zone_id(read_name(source.tsig))] if source.tsig else [],
            "last_check": secondary.refreshed_ms // 1000,
        }
    policy = state.serial_policies.get(zone.name, "increment")
    if _POLICIES.get(row["soa_edit_api"].upper()) != policy:  # it was set through another interface
        row["soa_edit_api"] = next(word for word, meaning in _POLICIES.items() if meaning == policy)
    return row


def _master_text(primary: str) -> str:
    address, port = parse_endpoint(primary)
    return address if port == 53 else primary


def changed_settings(present: Row, body: ZoneUpdate) -> Row:
    """Return the settings in a body that differ from those of a ``zone_row``. Raises ``Problem``."""
    given = asdict(body) | {
        "name": to_text(read_name(body.name)) if body.name else None,
        "kind": _KINDS.get(body.kind.lower(), body.kind) or None,
    }
    keys = (*DEFAULTS, "name", "soa_edit_api")
    return {key: given[key] for key in keys if given[key] is not None and given[key] != present.get(key)}


def settings_steps(context: ApiContext, zone: Name, changed: Row) -> list[Step]:
    """Return the commands that change these settings of a zone, which may be new. Raises ``Problem``."""
    for key, hint in _FIXED_SETTINGS.items():
        if key in changed:
            raise Problem("invalid", f"{key} cannot be set to {str(changed[key])[:80]}", hint)
    if changed.get("kind", "Native") not in _KINDS.values():
        raise Problem(
            "invalid", f"a zone of kind {changed['kind'][:40]} is not supported", "Native, Master or Slave"
        )
    was_secondary = zone in context.state().secondary_zones
    is_secondary = changed["kind"] == "Slave" if "kind" in changed else was_secondary
    steps: list[Step] = []
    if is_secondary:
        steps += _source_steps(context, zone, changed)
    elif changed.get("masters") or changed.get("slave_tsig_key_ids"):
        raise Problem("invalid", "only a zone of kind Slave has masters and slave_tsig_key_ids")
    elif was_secondary:
        steps.append(PromoteZone(zone))
        stored = dict(context.state().zone_metadata.get(zone, ())).get("soa_edit_api", ("",))
        changed = {"soa_edit_api": stored[0]} | changed  # from now on it decides about serials
    steps += _metadata_steps(zone, changed, is_secondary=is_secondary)
    return steps + _signing_steps(context, zone, changed)


def _source_steps(context: ApiContext, zone: Name, changed: Row) -> list[Step]:
    if not changed.keys() & {"kind", "masters", "slave_tsig_key_ids"}:
        return []

    state = context.state()
    present = SECONDARY_ZONE.find(state, zone)
    if present is not None and present.is_catalog and "kind" in changed:
        raise Problem("invalid", f"{to_text(zone)} is a catalog", "delete the zone first")

    masters = changed.get("masters", [] if present is None else list(present.primaries))
    if not masters:
        raise Problem("invalid", "a zone of kind Slave needs masters")
    source = read_data(SecondaryZone, {"name": format_name(zone), "primary": masters})
    if present is not None:
        source = replace(present, primaries=source.primaries)

    if "slave_tsig_key_ids" in changed:
        keys = [format_name(read_id(key_id)) for key_id in changed["slave_tsig_key_ids"]]
        if len(keys) > 1:
            raise Problem("invalid", "a secondary zone has only one key in slave_tsig_key_ids")
        # A client of one zone must not learn which keys exist. It is refused for its scopes later.
        if keys and not context.has_zone_view and keys[0] not in {key.name for key in context.tsig_keys()}:
            raise Problem("invalid", f"there is no TSIG key {keys[0]}")
        source = replace(source, tsig=keys[0] if keys else "")

    exists = zone in state.zones
    return [SECONDARY_ZONE.put(source, None if exists else 0, force=exists)]


def _metadata_steps(zone: Name, changed: Row, *, is_secondary: bool) -> list[Step]:
    policy = None
    if "soa_edit_api" in changed:
        policy = _POLICIES.get(changed["soa_edit_api"].upper())
        if policy is None:
            detail = f"soa_edit_api {changed['soa_edit_api']} is not supported"
            raise Problem("invalid", detail, "DEFAULT, INCREASE or EPOCH")
    values: Row = {key: changed[key] for key in ("account", "soa_edit_api", "api_rectify") if key in changed}
    if "kind" in changed:  # Native and Master mean the same: configured secondaries get NOTIFY
        values["kind"] = "Master" if changed["kind"] == "Master" else ""
    metadata = tuple((key, (str(value),) if value else ()) for key, value in values.items())
    return [SetZoneMetadata(zone, metadata, None if is_secondary else policy)] if metadata else []


def _signing_steps(context: ApiContext, zone: Name, changed: Row) -> list[Step]:
    nsec3 = changed.get("nsec3param")
    if changed.get("dnssec") is False and not nsec3:
        return [unsign(context, zone)]
    if nsec3 and nsec3 != _NSEC3_PARAMETERS:
        raise Problem(
            "invalid", f"nsec3param {nsec3[:80]} is not supported", f"{_NSEC3_PARAMETERS}, as RFC 9276 says"
        )
    if changed.get("dnssec"):
        ending = find_ending_signing(context.state(), zone)
        if ending is not None and ending.step == "unsign":
            raise refuse_while_ending(zone, "new signatures")
        if ending is not None and nsec3 and not ending.nsec3:
            raise refuse_while_ending(zone, "NSEC3")
        return [sign(context, zone, SignBody(nsec3=bool(nsec3)))]
    if nsec3 is not None:
        raise Problem("invalid", "nsec3param can only be set in the request that turns dnssec on")
    return []
