"""Metadata of zones.

Kinds that begin with ``X-`` are stored. A few others are settings of the zone. The rest is refused with the reason.
"""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.compat.powerdns.bodies import PowerDnsBody, Texts
from node.compat.powerdns.handlers import as_command, find_zone, no_content, powerdns_route
from node.compat.powerdns.rows import SERVER, Row
from node.compat.powerdns.zone_settings import TRANSFER_HINT, settings_steps, zone_id, zone_row
from node.state.model.command import SetZoneMetadata
from node.state.state import Accepted, State
from node.zone.zone import Zone

_METADATA = f"{SERVER}/zones/{{id}}/metadata"
_ONE_KIND = f"{_METADATA}/{{kind}}"
_SETTINGS = {
    "SOA-EDIT-API": "soa_edit_api",
    "API-RECTIFY": "api_rectify",
    "AXFR-MASTER-TSIG": "slave_tsig_key_ids",
}
"""Kinds that are another name for a field of the zone."""
_SERIAL_HINT = "soa_edit_api of the zone decides the serial of every change"
_CDS_HINT = "a signed zone publishes CDS and CDNSKEY records by itself"
_LUA_HINT = "the nodes do not run Lua"
_HINTS = {
    "ALLOW-AXFR-FROM": "transfers are allowed for all zones or none: set allow_transfer in [dns] of cluster.toml",
    "ALSO-NOTIFY": "secondaries are notified of all zones: qdns settings set --also-notify ADDRESS",
    "TSIG-ALLOW-AXFR": TRANSFER_HINT,
    "ALLOW-DNSUPDATE-FROM": (
        "updates need a TSIG key with a grant; allow_update in [dns] of cluster.toml limits addresses"
    ),
    "TSIG-ALLOW-DNSUPDATE": "a TSIG key is granted names, not zones: qdns tsig create NAME --grant GRANT",
    "NOTIFY-DNSUPDATE": "secondaries are notified of every change",
    "FORWARD-DNSUPDATE": "every node accepts updates of the cluster's own zones, and none for secondary zones",
    "SOA-EDIT": _SERIAL_HINT,
    "SOA-EDIT-DNSUPDATE": _SERIAL_HINT,
    "PUBLISH-CDS": _CDS_HINT,
    "PUBLISH-CDNSKEY": _CDS_HINT,
    "ENABLE-LUA-RECORDS": _LUA_HINT,
    "LUA-AXFR-SCRIPT": _LUA_HINT,
    "NSEC3PARAM": "set nsec3param of the zone in the request that turns dnssec on",
}
"""Kinds that can only be read, each with the reason."""


class MetadataBody(PowerDnsBody):
    """The values of one kind."""

    echoed = frozenset({"type"})

    metadata: Texts
    kind: str = ""


@powerdns_route("GET", _METADATA, "read", accepts_zone_scopes=True)
def list_metadata(context: ApiContext, request: Request) -> Response:
    """PowerDNS: list the metadata of a zone."""
    state = context.state()
    metadata = _metadata_of(state, find_zone(state, request))
    return json_response([_row(kind, values) for kind, values in sorted(metadata.items())])


@powerdns_route("GET", _ONE_KIND, "read", accepts_zone_scopes=True)
def get_metadata(context: ApiContext, request: Request) -> Response:
    """PowerDNS: show one kind of metadata."""
    state = context.state()
    kind = request.values["kind"]
    zone = find_zone(state, request)
    if kind not in _HINTS and kind not in _SETTINGS:
        _require_custom(kind)
    return json_response(_row(kind, _metadata_of(state, zone).get(kind, [])))


@powerdns_route("POST", _METADATA, "records:write", accepts_zone_scopes=True)
def post_metadata(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: add values to one kind of metadata."""
    state = context.state()
    zone = find_zone(state, request)
    body = read_model(MetadataBody, request)
    if body.kind in _SETTINGS:
        values = list(dict.fromkeys([*_metadata_of(state, zone).get(body.kind, []), *body.metadata]))
        response = json_response(_row(body.kind, values), status=201)
        return _replace_values(context, zone, body.kind, values, response)
    _require_custom(body.kind)

    def answer(after: State, _accepted: Accepted) -> Response:
        stored = dict(after.zone_metadata.get(zone.name, ())).get(body.kind, ())
        return json_response(_row(body.kind, list(stored)), status=201)

    return Proposal(SetZoneMetadata(zone.name, ((body.kind, tuple(body.metadata)),), is_added=True), answer)


@powerdns_route("PUT", _ONE_KIND, "records:write", accepts_zone_scopes=True)
def put_metadata(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: replace the values of one kind of metadata."""
    zone = find_zone(context.state(), request)
    kind = request.values["kind"]
    body = read_model(MetadataBody, request)
    if body.kind not in ("", kind):
        raise Problem("invalid", "/kind must be the kind in the path")
    return _replace_values(context, zone, kind, body.metadata, json_response(_row(kind, body.metadata)))


@powerdns_route("DELETE", _ONE_KIND, "records:write", accepts_zone_scopes=True)
def delete_metadata(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: delete one kind of metadata."""
    zone = find_zone(context.state(), request)
    kind = request.values["kind"]
    return _replace_values(context, zone, kind, [], None)


def _replace_values(
    context: ApiContext, zone: Zone, kind: str, values: list[str], response: Response | None
) -> Proposal | Response:
    """Propose to give a kind these values. Without a ``response``, the status is 204. Raises ``Problem``."""
    if kind in _SETTINGS:
        field = _SETTINGS[kind]
        value = _setting_value(kind, values)
        if value == zone_row(context.state(), zone)[field]:
            return response or Response(status_code=204)
        command = as_command(settings_steps(context, zone.name, {field: value}))
    else:
        _require_custom(kind)
        command = SetZoneMetadata(zone.name, ((kind, tuple(values)),))
    return Proposal(command, lambda state, accepted: response or no_content(state, accepted))


def _setting_value(kind: str, values: list[str]) -> str | bool | list[str]:
    """Return the values of a kind in ``_SETTINGS`` as its field has them. Raises ``Problem``."""
    if len(values) > 1:
        raise Problem("invalid", f"{kind} can have only one value", "replace it with PUT")
    if kind == "AXFR-MASTER-TSIG":
        return [zone_id(read_name(name)) for name in values]
    text = values[0] if values else ""
    if kind == "SOA-EDIT-API":
        return text
    if text not in ("", "0", "1"):
        raise Problem("invalid", f"{kind} must be 0 or 1, not {text[:40]}")
    return text == "1"


def _is_custom(kind: str) -> bool:
    return kind.upper().startswith("X-") and kind.isascii() and kind.isprintable()


def _require_custom(kind: str) -> None:
    if not _is_custom(kind):
        hint = _HINTS.get(kind, f"only {', '.join(_SETTINGS)} and kinds that begin with X- can be set")
        raise Problem("invalid", f"Unsupported metadata kind '{kind[:80]}'", hint)


def _metadata_of(state: State, zone: Zone) -> dict[str, list[str]]:
    """Return the stored kinds, and the settings that PowerDNS keeps as metadata."""
    row = zone_row(state, zone)
    settings = {
        "SOA-EDIT-API": row["soa_edit_api"],
        "NSEC3PARAM": row["nsec3param"],
        "API-RECTIFY": "1" if row["api_rectify"] else "",
        "AXFR-MASTER-TSIG": "".join(row["slave_tsig_key_ids"]),
    }
    stored = {kind: list(values) for kind, values in state.zone_metadata.get(zone.name, ()) if _is_custom(kind)}
    return stored | {kind: [value] for kind, value in settings.items() if value}


def _row(kind: str, values: list[str]) -> Row:
    return {"type": "Metadata", "kind": kind, "metadata": values}
