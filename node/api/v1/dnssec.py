"""/v1/dnssec and /v1/zones/{zone}/dnssec: signed zones, their keys and DS records."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Annotated

from msgspec import Meta
from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.auth.confirmation import require_confirmation
from node.api.context import ApiContext
from node.api.http.http_types import Compute, Parameter, Proposal, Request, json_response
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem, translate_import_refusal
from node.api.http.query_params import list_page, read_flag
from node.api.http.request_body import Body, read_model
from node.api.http.routes import FLAG, Route
from node.api.v1.models import KeyFile
from node.api.v1.responses import write_response
from node.api_types.builders.dnssec import replica_warnings, signing_row
from node.api_types.dnssec import PrivateKey, PrivateKeys, SignedZone, ZoneSigned
from node.imports.keys import GivenKey, choose_keys, opt_out_flags, require_one_nsec3_chain
from node.state.apply.signing import SIGNED_NAMES_MAX, describe_present_signing, roll_problem
from node.state.draft import CHANGED_NAMES_MAX
from node.state.model.command_types import NoteDs, RollKey, SignZone, UnsignZone
from node.state.state import Accepted, State, ZoneSigning
from node.util import format_rules
from node.util.shell import quote_word
from node.zone.check import iter_signing_findings
from node.zone.dnssec.key_algorithms import RSA_ALGORITHMS
from node.zone.dnssec.keys import ALGORITHMS, CannotSign, Keyring, ZoneKey
from node.zone.name import Name, format_name
from node.zone.rrset import NSEC3PARAM
from node.zone.zone import sort_names

KEY_FILES_MAX = 12

DS_SEEN_TTL_S = 86_400
"""The TTL in seconds that is assumed for a DS that a person has confirmed."""
_DNSSEC = "/v1/zones/{zone}/dnssec"
_FORCE = Parameter("force", FLAG, "true: remove the signatures at once, although the parent zone has a DS")


_KEY_RECORDS_WEIGHT = 2
"""The signer counts the new records at the apex as this many further names."""


class NewKeyBody(Body):
    """How to sign a zone with a new key."""

    nsec3: Annotated[
        bool, Meta(description="use NSEC3; a zone that was signed elsewhere with NSEC3 keeps it in any case")
    ] = False
    algorithm: Annotated[str, Meta(pattern="^(p256|ed25519)$", description="the algorithm of a new key")] = (
        "p256"
    )


class SignBody(NewKeyBody):
    """How to sign a zone. Without ``keys`` the node makes a new key."""

    keys: Annotated[
        tuple[KeyFile, ...],
        Meta(max_length=KEY_FILES_MAX, description="keys to import: the KSK, and the ZSK if there is one"),
    ] = ()


class RollBody(Body):
    """How to replace a zone's key."""

    emergency: Annotated[
        bool,
        Meta(description="replace the key immediately; resolvers refuse the zone until the DS is replaced"),
    ] = False
    algorithm: Annotated[
        str, Meta(pattern="^(p256|ed25519|)$", description="change to this algorithm (RFC 6781 section 4.1.4)")
    ] = ""


class DsSeenBody(Body):
    """A DS record that the parent zone has."""

    tag: Annotated[int, Meta(ge=0, le=65_535, description="key tag, the first number of the DS")]


@Route("GET", "/v1/dnssec", "read", returns=list[SignedZone], accepts_zone_scopes=True)
def list_signed(context: ApiContext, request: Request) -> Response:
    """List the signed zones."""
    state = context.state()
    warnings = replica_warnings(context.cluster.status())
    rows = request.failures.build_rows(
        sort_names(state.signing), lambda zone: signing_row(state, zone, warnings), format_name
    )
    return json_response(list_page(request, rows, "zone"), state.index)


@Route("GET", _DNSSEC, "read", returns=SignedZone, accepts_zone_scopes=True)
def get_dnssec(context: ApiContext, request: Request) -> Response:
    """Show keys, DS records and the present step of a zone."""
    state = context.state()
    zone, _ = _signed_zone(state, request)
    row = signing_row(state, zone, replica_warnings(context.cluster.status()))
    return json_response(row, state.index)


@Route("PUT", _DNSSEC, "records:write", SignBody, returns=ZoneSigned, accepts_zone_scopes=True)
def put_dnssec(context: ApiContext, request: Request) -> Proposal | Compute:
    """Sign a zone with a new key or imported ones."""
    zone = named_zone(context.state(), request.values["zone"]).name
    body = read_model(SignBody, request)
    if not body.keys:
        return _signing_proposal(context, sign(context, zone, body), [])
    require_scope(
        request.identity, "cluster:admin"
    )  # a client that knows a key can sign after its token is revoked
    return Compute(lambda: _signing_proposal(context, *sign_with_keys(context, zone, body)))


def _signing_proposal(context: ApiContext, command: SignZone, key_warnings: list[str]) -> Proposal:
    zone = command.zone

    def answer(state: State, accepted: Accepted) -> Response:
        apex = state.zones[zone].nodes[zone].rrsets  # qdns zone check looks at all TTLs
        warnings = key_warnings + [finding.text for finding in iter_signing_findings(apex, zone)]
        warnings += replica_warnings(context.cluster.status())
        is_signing = zone in state.signing and state.signing[zone].step == "signing"
        return write_response(state, accepted, ZoneSigned, is_signing=is_signing, warnings=warnings)

    return Proposal(command, answer)


def sign(context: ApiContext, zone: Name, body: SignBody) -> SignZone:
    """Return the command to sign a zone with a new key. Raises ``Problem`` if a node of the cluster cannot sign."""
    with _usable_keyring(context) as keyring:
        return SignZone(zone, keyring.new_key(zone, ALGORITHMS[body.algorithm]), _now_s(context), body.nsec3)


def require_few_names(state: State, sizes: Mapping[Name, int], hint: str) -> None:
    """Raise ``Problem`` if one change cannot sign zones with these numbers of names, and say how many fit.

    The log enforces the limit of the older formats, but it would blame a single zone.
    """
    if format_rules.queues_signing(state.format):
        return
    names = 0
    for count, (apex, size) in enumerate(sizes.items()):
        # A small zone is signed at once, and of a larger one only the apex.
        names += _KEY_RECORDS_WEIGHT + (size if size <= SIGNED_NAMES_MAX else 1)
        if names > CHANGED_NAMES_MAX:
            detail = (
                f"one change can sign at most {CHANGED_NAMES_MAX} names, "
                f"which is enough only for the {count} zones before {format_name(apex)}"
            )
            raise Problem("too_large", detail, f"{hint}; this limit ends with qdns upgrade finish")


def sign_with_keys(context: ApiContext, zone: Name, body: SignBody) -> tuple[SignZone, list[str]]:
    """Return the command to sign a zone with the keys of the body, and warnings. Slow for RSA; raises ``Problem``."""
    state = context.state()
    if zone in state.signing:
        raise Problem(
            "conflict",
            f"{format_name(zone)} {describe_present_signing(state.signing[zone])}",
            f"qdns dnssec status {quote_word(format_name(zone))}",
        )
    present = named_zone(state, format_name(zone))
    given = [GivenKey(file.name, file.private_key, file.public_key) for file in body.keys]
    with translate_import_refusal():
        with _usable_keyring(context) as keyring:
            ksk, zsk, warnings = choose_keys(keyring, present, given)
        require_one_nsec3_chain(present)
    nsec3 = body.nsec3 or (present.is_signed and present.get(zone, NSEC3PARAM) is not None)
    flags = opt_out_flags(present)
    if len(flags) > 1:
        warnings.append("only some NSEC3 records have the opt-out flag; all new and changed ones will have it")
    return SignZone(zone, ksk, _now_s(context), nsec3, zsk, has_opt_out=True in flags), warnings


@Route("DELETE", _DNSSEC, "records:write", query=(_FORCE,), accepts_zone_scopes=True)
def delete_dnssec(context: ApiContext, request: Request) -> Proposal:
    """Stop signing a zone, either after its DS is removed or immediately."""
    zone, _ = _signed_zone(context.state(), request)
    return Proposal(unsign(context, zone, force=bool(read_flag(request, "force"))), write_response)


def unsign(context: ApiContext, zone: Name, *, force: bool = False) -> UnsignZone:
    """Return the command to stop signing. Raises ``Problem`` if the configuration would sign the zone again."""
    if zone in context.signed_by_file:
        raise Problem(
            "conflict",
            f"the configuration signs {format_name(zone)}: [[zones]] dnssec",
            "remove dnssec there on all nodes and restart them",
        )
    return UnsignZone(zone, _now_s(context), force)


@Route("POST", f"{_DNSSEC}/roll", "records:write", RollBody, accepts_zone_scopes=True)
def post_roll(context: ApiContext, request: Request) -> Proposal | Compute:
    """Replace the key of a zone in steps, or at once."""
    _, signing = _signed_zone(context.state(), request)
    propose = partial(propose_roll, context, request)
    # An RSA key takes long to make. A batch, which could ask for a thousand, refuses a ``Compute``.
    return Compute(propose) if signing.keys[-1].algorithm in RSA_ALGORITHMS else propose()


def propose_roll(context: ApiContext, request: Request) -> Proposal:
    """Make the new key for a request to replace the present one. Raises ``Problem``."""
    zone, signing = _signed_zone(context.state(), request)
    body = read_model(RollBody, request)
    algorithm = signing.keys[-1].algorithm
    if body.algorithm:
        if ALGORITHMS[body.algorithm] == algorithm and signing.step == "signed":
            hint = f"to replace only the key: qdns dnssec roll {quote_word(format_name(zone))}"
            raise Problem("conflict", f"{format_name(zone)} already uses the algorithm {body.algorithm}", hint)
        algorithm = ALGORITHMS[body.algorithm]
    # An RSA key takes seconds, in threads that all clients share, and emergency roll-overs can be repeated at once.
    if algorithm in RSA_ALGORITHMS and request.identity.is_limited:
        command = f"qdns dnssec roll {quote_word(format_name(zone))} --algorithm p256"
        hint = f"ask an administrator, or change to P-256: {command}"
        raise Problem("forbidden", f"a new RSA key for {format_name(zone)} needs the scope admin", hint)
    # Applying checks this, too, but only after the key is made.
    if problem := roll_problem(zone, signing, is_emergency=body.emergency):
        raise Problem("conflict", problem, f"qdns dnssec status {quote_word(format_name(zone))}")
    with _usable_keyring(context, needs_all=False) as keyring:
        # The new key signs everything, so it gets the size of the ZSK: that of the KSK would be slower.
        key = keyring.new_key(zone, algorithm, signing.keys[0].bits)
    return Proposal(RollKey(zone, key, _now_s(context), body.emergency), write_response)


@Route("POST", f"{_DNSSEC}/ds-seen", "records:write", DsSeenBody, accepts_zone_scopes=True)
def post_ds_seen(context: ApiContext, request: Request) -> Proposal:
    """Confirm that the parent zone has a DS, if the leader cannot query it."""
    zone, _ = _signed_zone(context.state(), request)
    tag = read_model(DsSeenBody, request).tag
    return Proposal(NoteDs(zone, _now_s(context), (tag,), DS_SEEN_TTL_S), write_response)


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
        PrivateKeys(zone=format_name(zone), keys=items), state.index, headers={"Cache-Control": "no-store"}
    )


@contextmanager
def _usable_keyring(context: ApiContext, *, needs_all: bool = True) -> Iterator[Keyring]:
    """Yield the keyring for new keys. Raises ``Problem`` if this node or another could not use them."""
    problem = context.cluster.signing_problem(needs_all=needs_all)
    if problem:
        hint = 'start all nodes with the same file: [encryption] secret = "file:secrets/encryption"'
        raise Problem("conflict", problem, hint)
    try:
        yield context.cluster.keyring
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
    zone = present.name
    signing = state.signing.get(present.name)
    if signing is not None:
        return zone, signing
    if present.is_signed:
        text = f"{format_name(zone)} is signed elsewhere; to sign it here, import its key"
        key_prefix = quote_word(f"K{format_name(zone)}")
        raise Problem(
            "not_found", text, f"qdns dnssec import {quote_word(format_name(zone))} {key_prefix}.*.private"
        )
    raise Problem(
        "not_found", f"{format_name(zone)} is not signed", f"qdns dnssec sign {quote_word(format_name(zone))}"
    )


def _now_s(context: ApiContext) -> int:
    return context.cluster.now_ms() // 1000
