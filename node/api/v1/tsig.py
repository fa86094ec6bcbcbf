"""/v1/tsig. ``node.api.v1.sealed_tables`` says why the writes have their own handlers."""

from collections.abc import Iterator, Sequence

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.routes import Route
from node.api.tsig_check import check_tsig_key
from node.api.v1.kinds import Status, add_routes
from node.api.v1.sealed_tables import delete_table, list_tables, patch_table, put_table, source_of
from node.api_types.tsig import TsigKeyStatus, TsigTest
from node.cluster.cluster_tables import TsigKey
from node.config.schema import TsigTable
from node.state.apply.sealed_tables import TSIG_KEY
from node.state.state import State
from node.zone.name import fold_name


def _iter_statuses(context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[TsigKeyStatus]:
    """Yield the status of each key. Of an unreadable one, only the name and the problem are known."""
    usable = {key.name: key for key in context.tsig_keys()}
    for name in keys:
        key = usable.get(name) or TsigKey(name, "", (), transfer=False)
        yield TsigKeyStatus(
            name=name,
            algorithm=key.algorithm,
            grant=key.grant,
            transfer=key.transfer,
            source=source_of(context, state, "tsig", name),
            problem=context.unreadable().get(("tsig", name), ""),
        )


def _list_keys(context: ApiContext, state: State) -> dict[str, int]:
    return list_tables(context, state, "tsig", (key.name for key in context.tsig_keys()))


TSIG_KEYS = add_routes(
    TSIG_KEY, status=Status(TsigKeyStatus, _iter_statuses), verbs=("list", "get"), indexes=_list_keys
)


@Route("PUT", "/v1/tsig/{name}", TSIG_KEY.write_scope, TsigTable, has_secrets=True)
def put_tsig(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a TSIG key."""
    return put_table(context, request, "tsig")


@Route("PATCH", "/v1/tsig/{name}", TSIG_KEY.write_scope, has_secrets=True)
def patch_tsig(context: ApiContext, request: Request) -> Proposal:
    """Change a TSIG key; the body has some of the keys of PUT."""
    return patch_table(context, request, "tsig", fold_name(request.values["name"]))


@Route("DELETE", "/v1/tsig/{name}", TSIG_KEY.write_scope)
def delete_tsig(context: ApiContext, request: Request) -> Proposal:
    """Delete a TSIG key."""
    return delete_table(context, request, "tsig", fold_name(request.values["name"]))


@Route("POST", "/v1/tsig/{name}/test", "cluster:admin", returns=TsigTest)
async def test_tsig(context: ApiContext, request: Request) -> Response:
    """Send a signed query to the push targets and primaries that use a TSIG key."""
    servers = await check_tsig_key(context, fold_name(request.values["name"]))
    return json_response(TsigTest(context.node, servers), context.state().index)
