"""/v1/export."""

from collections.abc import Iterator

from starlette.responses import Response

from node.api.auth.authorization import missing_scope
from node.api.context import ApiContext
from node.api.http.http_types import Identity, Parameter, Request, json_response
from node.api.http.names import named_zone
from node.api.http.query_params import read_flag
from node.api.http.routes import FLAG, Route
from node.api_types.plans import ExportedFile
from node.cluster.cluster_tables import decrypt_tables
from node.config.dynamic_names import UpdateRight
from node.config.export import export
from node.health.check import Check
from node.monitoring.context import Token
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.model.token_scopes import Need, iter_valid
from node.state.state import State, ZoneView
from node.state.zone_view import update_view
from node.util.cancellation import until_cancelled
from node.util.fields import hide_secrets, to_data
from node.zone.grant import Grant
from node.zone.name import format_name

_UNREADABLE_KEY_WARNING = (
    "this node cannot read the grants of all TSIG keys, so qdns apply may revert their updates; "
    "export from a node that can"
)


@Route(
    "GET",
    "/v1/export",
    "read",
    returns=ExportedFile,
    query=(
        Parameter("zone", {"type": "string", "examples": ["example.org"]}, "only this zone and its services"),
        Parameter("split", FLAG, "true: give each zone a file of its own, in zones"),
    ),
    accepts_zone_scopes=True,
)
def get_export(context: ApiContext, request: Request) -> Response:
    """Show the cluster as a configuration file.

    The client must be allowed to change each service whose check may have a secret.
    """
    state = context.state()
    if "zone" in request.query:
        zone = named_zone(state, request.query["zone"])
        state = update_view(ZoneView(readable=frozenset({zone.name})), state.whole)
    for stored in until_cancelled(state.services.values()):
        check = to_data(stored.service.check)
        if hide_secrets(Check, check) != check and not request.identity.may_change(stored.service):
            problem = missing_scope(request.identity, Need("services:write", stored.zone))
            problem.detail += f", which it needs to read the whole check of {format_name(stored.service.fqdn)}"
            raise problem
    key_rights, warnings = _read_key_rights(context, state.whole)
    rights = (*key_rights, *_iter_token_rights(context, state.whole, request.identity))
    exported = export(state, rights, split=bool(read_flag(request, "split")))
    body = ExportedFile(state.index, exported.text, warnings + exported.warnings, dict(exported.zones))
    return json_response(body, state.index)


def _read_key_rights(context: ApiContext, state: State) -> tuple[list[UpdateRight], list[str]]:
    """Return the grants of the TSIG keys in the cluster and in this node's file, and a warning if some are unknown."""
    file_keys = context.file.config.tsig if context.file.config else ()
    decrypted = decrypt_tables(state, context.cluster.keyring, {("tsig", key.name) for key in file_keys})
    rights: list[UpdateRight] = []
    for key in (*file_keys, *decrypted.tsig_tables):
        holder = "a TSIG key" if context.has_zone_view else f"the TSIG key {key.name}"
        rights += (UpdateRight(holder, grant) for grant in key.grant)
    has_unreadable_key = any(kind == "tsig" for kind, _ in decrypted.unreadable)
    return rights, [_UNREADABLE_KEY_WARNING] if has_unreadable_key else []


def _iter_token_rights(context: ApiContext, state: State, identity: Identity) -> Iterator[UpdateRight]:
    """Yield the rights of tokens to certain names. Users and their tokens are left out: they change records by hand."""
    now_ms = context.cluster.now_ms()
    current = [row.spec for row in state.tokens.values() if not 0 < row.spec.expires_ms <= now_ms]
    tokens: list[ApiToken | Token] = [*current, *context.file.tokens]
    may_list_tokens = identity.has_scope(TOKEN.read_scope)
    for token in until_cancelled(tokens):
        holder = f"the token {token.name}" if may_list_tokens else "a token"
        for scope in iter_valid(token.scopes):
            if scope.word == "records:write" and scope.names is not None:
                yield UpdateRight(holder, Grant(scope.names.pattern, scope.types), scope.zone)
