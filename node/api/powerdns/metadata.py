"""Metadata of zones. Kinds that begin with ``X-`` are stored; those with an effect in PowerDNS are refused with a hint."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.powerdns.bodies import PowerDnsBody, Texts
from node.api.powerdns.handlers import find_zone, no_content, powerdns_route
from node.api.powerdns.rows import SERVER, Row
from node.api.powerdns.zone_settings import TRANSFER_HINT, zone_row
from node.state.model.command import SetZoneMetadata
from node.state.state import Accepted, State
from node.zone.zone import Zone

_METADATA = f"{SERVER}/zones/{{id}}/metadata"
_ONE_KIND = f"{_METADATA}/{{kind}}"
_UPDATE_HINT = "updates need a TSIG key with a grant: qdns tsig create NAME --grant GRANT"
_HINTS = {
    "ALLOW-AXFR-FROM": "set allow_transfer in [dns] of cluster.toml",
    "ALSO-NOTIFY": "set also_notify in [dns] of cluster.toml",
    "TSIG-ALLOW-AXFR": TRANSFER_HINT,
    "ALLOW-DNSUPDATE-FROM": _UPDATE_HINT,
    "TSIG-ALLOW-DNSUPDATE": _UPDATE_HINT,
    "AXFR-MASTER-TSIG": "set slave_tsig_key_ids of the zone",
    "SOA-EDIT-API": "set soa_edit_api of the zone",
    "API-RECTIFY": "set api_rectify of the zone",
    "NSEC3PARAM": "set nsec3param of the zone",
}
"""Kinds that can be read, each with what to do in place of writing it."""


class MetadataBody(PowerDnsBody):
    """The values of one kind."""

    echoed = frozenset({"type"})

    metadata: Texts
    kind: str = ""


@powerdns_route("GET", _METADATA, "read")
def list_metadata(context: ApiContext, request: Request) -> Response:
    """PowerDNS: list the metadata of a zone."""
    state = context.state()
    metadata = _metadata_of(state, find_zone(state, request))
    return json_response([_row(kind, values) for kind, values in sorted(metadata.items())])


@powerdns_route("GET", _ONE_KIND, "read")
def get_metadata(context: ApiContext, request: Request) -> Response:
    """PowerDNS: show one kind of metadata."""
    state, kind = context.state(), request.values["kind"]
    zone = find_zone(state, request)
    if kind not in _HINTS:
        _require_custom(kind)
    return json_response(_row(kind, _metadata_of(state, zone).get(kind, [])))


@powerdns_route("POST", _METADATA, "records:write")
def post_metadata(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: add values to one kind of metadata."""
    zone = find_zone(context.state(), request).name
    body = read_model(MetadataBody, request)
    _require_custom(body.kind)

    def answer(state: State, _accepted: Accepted) -> Response:
        values = dict(state.zone_metadata.get(zone, ())).get(body.kind, ())
        return json_response(_row(body.kind, list(values)), status=201)

    return Proposal(SetZoneMetadata(zone, ((body.kind, tuple(body.metadata)),), is_added=True), answer)


@powerdns_route("PUT", _ONE_KIND, "records:write")
def put_metadata(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: replace the values of one kind of metadata."""
    zone, kind = find_zone(context.state(), request), request.values["kind"]
    body = read_model(MetadataBody, request)
    _require_custom(kind)
    if body.kind not in ("", kind):
        raise Problem("invalid", "/kind must be the kind in the path")
    response = json_response(_row(kind, body.metadata))
    return Proposal(
        SetZoneMetadata(zone.name, ((kind, tuple(body.metadata)),)), lambda _state, _accepted: response
    )


@powerdns_route("DELETE", _ONE_KIND, "records:write")
def delete_metadata(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: delete one kind of metadata."""
    zone, kind = find_zone(context.state(), request), request.values["kind"]
    _require_custom(kind)
    return Proposal(SetZoneMetadata(zone.name, ((kind, ()),)), no_content)


def _is_custom(kind: str) -> bool:
    return kind.upper().startswith("X-") and kind.isascii() and kind.isprintable()


def _require_custom(kind: str) -> None:
    if not _is_custom(kind):
        hint = _HINTS.get(kind, "only kinds that begin with X- are stored")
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
