"""/v1/dnssec and /v1/zones/{zone}/dnssec: signed zones, their keys and DS records."""

from typing import Annotated

from msgspec import Meta, Struct
from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.auth.confirmation import require_confirmation
from node.api.context import ApiContext
from node.api.http.field_types import doc
from node.api.http.http_types import Parameter, Proposal, Request, Written, json_response
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.http.query_params import list_page, read_flag
from node.api.http.request_body import Body, read_model
from node.api.http.routes import FLAG, Route
from node.api.v1.responses import write_response
from node.api.v1.signed_zones import ALGORITHM_NAMES, SignedZone, replica_warnings, signing_row
from node.state.model.command_types import NoteDs, RollKey, SignZone, UnsignZone
from node.state.state import Accepted, State, ZoneSigning
from node.zone.check import iter_signing_findings
from node.zone.keys import ALGORITHMS, BadKey, CannotSign, ZoneKey
from node.zone.name import Name, plain
from node.zone.zone import sort_names

DS_SEEN_TTL_S = 86_400
"""The TTL in seconds that is assumed for a DS that a person has confirmed."""
KEY_CHARACTERS_MAX = 10_000
_DNSSEC = "/v1/zones/{zone}/dnssec"
_FORCE = Parameter("force", FLAG, "true: remove the signatures at once, although the parent zone has a DS")


class SignBody(Body):
    """How to sign a zone. Without ``private_key`` the node makes a new key."""

    nsec3: bool = False
    algorithm: Annotated[str, Meta(pattern="^(p256|ed25519)$", description="of a new key")] = "p256"
    private_key: Annotated[
        str, Meta(max_length=KEY_CHARACTERS_MAX, description="a key to import: BIND's K*.private, or PEM")
    ] = ""
    public_key: Annotated[
        str, Meta(max_length=KEY_CHARACTERS_MAX, description="BIND's K*.key, to check the private key")
    ] = ""


class RollBody(Body):
    """How to replace a zone's key."""

    emergency: Annotated[
        bool, Meta(description="without waiting; resolvers refuse the zone until the DS is replaced")
    ] = False


class DsSeenBody(Body):
    """A DS record that the parent zone has."""

    tag: Annotated[int, Meta(ge=0, le=65_535, description="key tag, the first number of the DS")]


@Route("GET", "/v1/dnssec", "read", returns=list[SignedZone])
def list_signed(context: ApiContext, request: Request) -> Response:
    """List the signed zones."""
    state = context.state()
    warnings = replica_warnings(context.cluster.status())
    rows = [signing_row(state, zone, warnings) for zone in sort_names(state.signing)]
    return json_response(list_page(request, rows, "zone"), state.index)


@Route("GET", _DNSSEC, "read", returns=SignedZone)
def get_dnssec(context: ApiContext, request: Request) -> Response:
    """Show keys, DS records and the present step of a zone."""
    state = context.state()
    zone, _ = _signed_zone(state, request)
    row = signing_row(state, zone, replica_warnings(context.cluster.status()))
    return json_response(row, state.index)


class ZoneSigned(Written):
    """Result of signing a zone."""

    warnings: Annotated[list[str], doc("times in the SOA that do not suit a signed zone")]


@Route("PUT", _DNSSEC, "records:write", SignBody, returns=ZoneSigned)
def put_dnssec(context: ApiContext, request: Request) -> Proposal:
    """Sign a zone with a new key or an imported one."""
    zone = named_zone(context.state(), request.values["zone"]).name
    body = read_model(SignBody, request)
    if body.private_key:  # a client that knows the key can sign after its token is revoked
        require_scope(request.identity, "cluster:admin")

    def answer(state: State, accepted: Accepted) -> Response:
        apex = state.zones[zone].nodes[zone].rrsets  # qdns zone check looks at all TTLs
        warnings = [finding.text for finding in iter_signing_findings(apex, zone)]
        warnings += replica_warnings(context.cluster.status())
        if zone in state.signing and state.signing[zone].step == "signing":
            warnings.append(
                "the nodes are still signing the names of the zone; its status shows when they are done"
            )
        return write_response(state, accepted, ZoneSigned, warnings=warnings)

    return Proposal(sign(context, zone, body), answer)


def sign(context: ApiContext, zone: Name, body: SignBody) -> SignZone:
    """Return the command to sign a zone. Raises ``Problem`` if a node of the cluster cannot sign."""
    if body.private_key and zone in context.state().signing:  # without a key this takes ``unsign`` back
        raise Problem("conflict", f"{plain(zone)} is signed already", f"qdns dnssec status {plain(zone)}")
    return SignZone(zone, _make_key(context, zone, body), _now_s(context), body.nsec3)


@Route("DELETE", _DNSSEC, "records:write", query=(_FORCE,))
def delete_dnssec(context: ApiContext, request: Request) -> Proposal:
    """Stop signing a zone, when its DS is gone or at once."""
    zone, _ = _signed_zone(context.state(), request)
    return Proposal(unsign(context, zone, force=bool(read_flag(request, "force"))), write_response)


def unsign(context: ApiContext, zone: Name, *, force: bool = False) -> UnsignZone:
    """Return the command to stop signing. Raises ``Problem`` if the configuration would sign the zone again."""
    if zone in context.signed_by_file:
        raise Problem(
            "conflict",
            f"the configuration signs {plain(zone)}: [[zones]] dnssec",
            "remove dnssec there on all nodes and restart them",
        )
    return UnsignZone(zone, _now_s(context), force)


@Route("POST", f"{_DNSSEC}/roll", "records:write", RollBody)
def post_roll(context: ApiContext, request: Request) -> Proposal:
    """Replace the key of a zone in steps, or at once."""
    zone, signing = _signed_zone(context.state(), request)
    body = read_model(RollBody, request)
    algorithm = ALGORITHM_NAMES[signing.keys[0].algorithm]
    key = _make_key(context, zone, SignBody(algorithm=algorithm), needs_all=False)
    return Proposal(RollKey(zone, key, _now_s(context), body.emergency), write_response)


@Route("POST", f"{_DNSSEC}/ds-seen", "records:write", DsSeenBody)
def post_ds_seen(context: ApiContext, request: Request) -> Proposal:
    """Confirm that the parent zone has a DS, if the leader cannot query it."""
    zone, _ = _signed_zone(context.state(), request)
    tag = read_model(DsSeenBody, request).tag
    return Proposal(NoteDs(zone, _now_s(context), (tag,), DS_SEEN_TTL_S), write_response)


class PrivateKey(Struct):
    """A key in the format of BIND."""

    name: Annotated[str, doc("of the files, without .key and .private")]
    tag: int
    public_key: str
    private_key: str


class PrivateKeys(Struct):
    """The keys of a zone with their private parts."""

    zone: str
    keys: list[PrivateKey]


@Route("GET", f"{_DNSSEC}/keys", "cluster:admin", returns=PrivateKeys)
def get_keys(context: ApiContext, request: Request) -> Response:
    """Show the keys with their private parts, in the format of BIND."""
    require_confirmation(context, request)
    state = context.state()
    zone, signing = _signed_zone(state, request)
    items = []
    for key in signing.keys:
        name, public, private = export_key(context, zone, key)
        items.append(PrivateKey(name=name, tag=key.tag, public_key=public, private_key=private))
    return json_response(
        PrivateKeys(zone=plain(zone), keys=items), state.index, headers={"Cache-Control": "no-store"}
    )


def _make_key(context: ApiContext, zone: Name, body: SignBody, *, needs_all: bool = True) -> ZoneKey:
    """Make a key or import the one of the body. Raises ``Problem``, also if another node could not use it."""
    problem = context.cluster.signing_problem(needs_all=needs_all)
    if problem:
        hint = 'start all nodes with the same file: [encryption] secret = "file:secrets/encryption"'
        raise Problem("conflict", problem, hint)
    try:
        if body.private_key:
            return context.cluster.keyring.import_key(zone, body.private_key, body.public_key)
        return context.cluster.keyring.new_key(zone, ALGORITHMS[body.algorithm])
    except BadKey as error:
        raise Problem("invalid", f"the key cannot sign {plain(zone)}: {error}") from None
    except CannotSign as error:
        raise Problem("conflict", f"this node cannot sign: {error}") from None


def export_key(context: ApiContext, zone: Name, key: ZoneKey) -> tuple[str, str, str]:
    """Return the file name without suffix, and BIND's public and private file. Raises ``Problem``."""
    try:
        return context.cluster.keyring.export_key(zone, key)
    except CannotSign as error:
        raise Problem("conflict", f"this node cannot read the key: {error}") from None


def _signed_zone(state: State, request: Request) -> tuple[Name, ZoneSigning]:
    """Return the zone of the path and how it is signed. Raises ``Problem``."""
    present = named_zone(state, request.values["zone"])
    zone, signing = present.name, state.signing.get(present.name)
    if signing is not None:
        return zone, signing
    if present.is_signed:
        text = f"{plain(zone)} is signed elsewhere; to sign it here, import its key"
        raise Problem("not_found", text, f"qdns dnssec import {plain(zone)} K{plain(zone)}.*.private")
    raise Problem("not_found", f"{plain(zone)} is not signed", f"qdns dnssec sign {plain(zone)}")


def _now_s(context: ApiContext) -> int:
    return context.cluster.now_ms() // 1000
