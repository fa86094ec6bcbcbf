"""TSIG keys. As in ``/v1/tsig``, a secret cannot be read: only the response to a write has it."""

import base64
import secrets
from typing import Annotated

from msgspec import Meta
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.table_sealing import seal_table
from node.api.v1.sealed_tables import require_not_in_file
from node.cluster.cluster_tables import TsigKey
from node.compat.powerdns.bodies import PowerDnsBody
from node.compat.powerdns.handlers import no_content, powerdns_route, render_powerdns_problem
from node.compat.powerdns.rows import SERVER, Row
from node.compat.powerdns.zone_settings import read_id, zone_id
from node.state.apply.sealed_tables import TSIG_KEY
from node.zone.name import format_name

_KEYS = f"{SERVER}/tsigkeys"
_KEY = f"{_KEYS}/{{key}}"
_SECRET_BYTES = 64


class TsigKeyBody(PowerDnsBody):
    """A TSIG key."""

    echoed = frozenset({"id", "type"})

    name: str = ""
    algorithm: str = ""
    key: Annotated[str, Meta(description="secret in base64; a new key without it gets a random one")] = ""


@powerdns_route("GET", _KEYS, TSIG_KEY.read_scope)
def list_tsigkeys(context: ApiContext, _request: Request) -> Response:
    """PowerDNS: list the TSIG keys without their secrets."""
    return json_response([_row(key) for key in context.tsig_keys()])


@powerdns_route("GET", _KEY, TSIG_KEY.read_scope)
def get_tsigkey(context: ApiContext, request: Request) -> Response:
    """PowerDNS: show a TSIG key without its secret."""
    return json_response(_row(_find_key(context, request)))


@Route("POST", _KEYS, TSIG_KEY.write_scope, render_problem=render_powerdns_problem, has_secrets=True)
def post_tsigkey(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: create a TSIG key that may neither transfer nor update zones."""
    body = read_model(TsigKeyBody, request)
    if not body.name or not body.algorithm:
        raise Problem("invalid", "a TSIG key needs a name and an algorithm")
    name = format_name(read_name(body.name))
    if name in TSIG_KEY.rows(context.state()) or context.tables.is_in_file("tsig", name):
        raise Problem("exists", "Conflict")
    secret = body.key or base64.b64encode(secrets.token_bytes(_SECRET_BYTES)).decode()
    return _propose_key(context, TsigKey(name, _algorithm(body), (), transfer=False), secret, 0)


@Route("PUT", _KEY, TSIG_KEY.write_scope, render_problem=render_powerdns_problem, has_secrets=True)
def put_tsigkey(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: give a TSIG key another secret; its permissions stay."""
    present = _find_key(context, request)
    body = read_model(TsigKeyBody, request)
    if body.name and format_name(read_name(body.name)) != present.name:
        raise Problem("invalid", "a TSIG key cannot be renamed", "create another one")
    key = TsigKey(present.name, _algorithm(body) or present.algorithm, present.grant, present.transfer)
    if not body.key:
        if key != present:
            raise Problem("invalid", "the secret is required to change the algorithm", "send it in key")
        return json_response(_row(present))
    require_not_in_file(context, "tsig", key.name)
    return _propose_key(context, key, body.key, TSIG_KEY.index_of(context.state(), key.name))


@powerdns_route("DELETE", _KEY, TSIG_KEY.write_scope)
def delete_tsigkey(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: delete a TSIG key that nothing uses."""
    name = _find_key(context, request).name
    require_not_in_file(context, "tsig", name)
    return Proposal(TSIG_KEY.delete(name), no_content)


def _algorithm(body: TsigKeyBody) -> str:
    return body.algorithm.lower().removesuffix(".")


def _propose_key(context: ApiContext, key: TsigKey, secret: str, index: int) -> Proposal:
    """Store a key in place of the one from this log index; 0 creates it."""
    table = {"name": key.name, "algorithm": key.algorithm, "grant": list(key.grant), "transfer": key.transfer}
    command = TSIG_KEY.put(seal_table(context.cluster.keyring, "tsig", table | {"secret": secret}), index)
    row = _row(key) | {"key": secret}
    response = json_response(row, status=200 if index else 201, headers={"Cache-Control": "no-store"})
    return Proposal(command, lambda _state, _accepted: response)


def _find_key(context: ApiContext, request: Request) -> TsigKey:
    name = format_name(read_id(request.values["key"]))
    for key in context.tsig_keys():
        if key.name == name:
            return key
    raise Problem("not_found", "Not Found")


def _row(key: TsigKey) -> Row:
    key_id = zone_id(read_name(key.name))
    return {"type": "TSIGKey", "id": key_id, "name": key.name, "algorithm": key.algorithm, "key": ""}
