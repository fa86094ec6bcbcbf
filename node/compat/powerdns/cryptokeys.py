"""Keys of signed zones. The ID of a key is its tag."""

from collections.abc import Iterator
from typing import Annotated, Literal

from msgspec import Meta
from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.auth.confirmation import require_confirmation
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.v1.dnssec import SignBody, export_key, sign, sign_with_keys, unsign
from node.api.v1.models import KEY_CHARACTERS_MAX, KeyFile
from node.api_types.builders.dnssec import ds_texts
from node.compat.powerdns.bodies import PowerDnsBody
from node.compat.powerdns.contents import record_content
from node.compat.powerdns.handlers import find_zone, no_content, powerdns_route
from node.compat.powerdns.rows import Row
from node.compat.powerdns.zone_settings import find_ending_signing, refuse_while_ending
from node.state.state import Accepted, State
from node.util.shell import quote_word
from node.zone.dnssec.key_algorithms import BY_NUMBER
from node.zone.dnssec.keys import ZoneKey
from node.zone.name import Name, format_name
from node.zone.rrset import DNSKEY

_ALGORITHMS = {
    "13": "p256",
    "ecdsa256": "p256",
    "ecdsap256sha256": "p256",
    "15": "ed25519",
    "ed25519": "ed25519",
}


_KEYS = "/api/v1/servers/localhost/zones/{id}/cryptokeys"
_KEY = f"{_KEYS}/{{key}}"


class CryptokeyState(PowerDnsBody):
    """Whether a key is in use."""

    echoed = frozenset(
        {"type", "id", "dnskey", "ds", "cds", "flags", "keytype", "algorithm", "bits", "privatekey"}
    )

    active: bool = True
    published: bool = True

    def problems(self) -> Iterator[tuple[str, str]]:
        """Refuse a key that is not in use."""
        for key, value in (("active", self.active), ("published", self.published)):
            if not value:
                yield (
                    key,
                    f"must be true, because the keys of a zone are always {key}; delete a key to stop signing",
                )


class CryptokeyBody(CryptokeyState):
    """A new key, which signs everything."""

    echoed = frozenset({"type", "id", "dnskey", "ds", "cds", "flags"})

    active: Annotated[bool, Meta(description="must be true; as in PowerDNS, that is not the default")] = False
    keytype: Literal["ksk", "csk"] = "csk"
    bits: Annotated[int, Meta(description="of a new key")] = 0
    algorithm: str | int = "ecdsa256"
    privatekey: Annotated[str, Meta(max_length=KEY_CHARACTERS_MAX)] = ""
    content: Annotated[str, Meta(max_length=KEY_CHARACTERS_MAX, description="privatekey of older clients")] = ""


@powerdns_route("GET", _KEYS, "read", accepts_zone_scopes=True)
def list_cryptokeys(context: ApiContext, request: Request) -> Response:
    """PowerDNS: List the keys without their private parts."""
    state = context.state()
    zone = find_zone(state, request).name
    return json_response([_row(state, zone, key) for key in _list_keys(state, zone)])


@powerdns_route("GET", _KEY, "cluster:admin", accepts_zone_scopes=True)
def get_cryptokey(context: ApiContext, request: Request) -> Response:
    """PowerDNS: Show a key with its private part."""
    require_confirmation(context, request)
    state = context.state()
    zone = find_zone(state, request).name
    key = _key(state, zone, request)
    row = _row(state, zone, key) | {"privatekey": export_key(context, zone, key)[2]}
    return json_response(row, headers={"Cache-Control": "no-store"})


@powerdns_route("POST", _KEYS, "records:write", accepts_zone_scopes=True)
def post_cryptokey(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: Sign the zone with a new or an imported key."""
    zone = find_zone(context.state(), request).name
    body = read_model(CryptokeyBody, request)
    if find_ending_signing(context.state(), zone) is not None:  # ``SignZone`` would bring the deleted key back
        raise refuse_while_ending(zone, "a new key")

    def answer(state: State, _accepted: Accepted) -> Response:
        return json_response(_row(state, zone, state.signing[zone].keys[-1]), status=201)

    if body.privatekey or body.content:  # a client that knows the key can sign after its token is revoked
        require_scope(request.identity, "cluster:admin")
        imported = SignBody(keys=(KeyFile(private_key=body.privatekey or body.content),))
        return Proposal(sign_with_keys(context, zone, imported)[0], answer)
    if body.bits not in (0, 256):
        raise Problem("invalid", f"a new key has 256 bits, not {body.bits}")
    algorithm = _ALGORITHMS.get(str(body.algorithm).lower())
    if algorithm is None:
        raise Problem(
            "invalid", f"algorithm {str(body.algorithm)[:40]} is not supported", "ecdsa256 or ed25519"
        )
    return Proposal(sign(context, zone, SignBody(algorithm=algorithm)), answer)


@powerdns_route("PUT", _KEY, "records:write", accepts_zone_scopes=True)
def put_cryptokey(context: ApiContext, request: Request) -> Response:
    """PowerDNS: Accept that a key stays active."""
    state = context.state()
    zone = find_zone(state, request).name
    key = _key(state, zone, request)
    if request.body:
        read_model(CryptokeyState, request)
    if key not in state.signing[zone].published_keys:
        hint = f"qdns dnssec status {quote_word(format_name(zone))}"
        raise Problem(
            "conflict", f"a change of the algorithm decides when the key {key.tag} is published", hint
        )
    return Response(status_code=204)


@powerdns_route("DELETE", _KEY, "records:write", accepts_zone_scopes=True)
def delete_cryptokey(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: Delete the only key, which stops signing when the DS is gone."""
    state = context.state()
    zone = find_zone(state, request).name
    key = _key(state, zone, request)
    if len(state.signing[zone].keys) > 1:
        raise Problem(
            "conflict",
            f"{format_name(zone)} has several keys, of which {key.tag} cannot be deleted alone",
            "to stop signing, set dnssec to false; a roll-over removes old keys by itself: "
            f"qdns dnssec status {quote_word(format_name(zone))}",
        )
    return Proposal(unsign(context, zone), no_content)


def _list_keys(state: State, zone: Name) -> tuple[ZoneKey, ...]:
    is_signed = zone in state.signing and find_ending_signing(state, zone) is None
    return state.signing[zone].keys if is_signed else ()


def _key(state: State, zone: Name, request: Request) -> ZoneKey:
    """Return the key of the path. Raises ``Problem``."""
    keys = {str(key.tag): key for key in _list_keys(state, zone)}
    key = keys.get(request.values["key"])
    if key is None:
        raise Problem("not_found", "Not Found")
    return key


def _row(state: State, zone: Name, key: ZoneKey) -> Row:
    ds = []
    if zone in state.zones:
        ds = [text for text in ds_texts(state, zone) if text.startswith(f"{key.tag} ")]
    return {
        "type": "Cryptokey",
        "id": key.tag,
        "keytype": state.signing[zone].role_of(key),
        "active": True,
        "published": key in state.signing[zone].published_keys,
        "flags": key.flags,
        "algorithm": BY_NUMBER[key.algorithm].mnemonic,
        "bits": key.bits,
        "dnskey": record_content(DNSKEY, key.dnskey),
        "ds": ds,
        "cds": ds,
    }
