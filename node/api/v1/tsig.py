"""/v1/tsig.

``add_routes`` does not fit: the State has the keys only in sealed form, and the list includes those of this node's file.
"""

from starlette.responses import Response

from node.api.cluster_tables import TsigKey
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.query_params import list_page
from node.api.http.routes import Route
from node.api.v1 import schemas
from node.api.v1.responses import delete_table, put_table
from node.api.v1.rows import Row, sealed_index
from node.config.schema import TsigTable
from node.state.apply.sealed_tables import TSIG_KEY


@Route("GET", "/v1/tsig", TSIG_KEY.read_scope, returns=list[schemas.TsigKey])
def list_tsig(context: ApiContext, request: Request) -> Response:
    """List the TSIG keys, without their secrets."""
    return json_response(list_page(request, tsig_rows(context), "name"), context.state().index)


@Route("PUT", "/v1/tsig/{name}", TSIG_KEY.write_scope, TsigTable, has_secrets=True)
def put_tsig(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a TSIG key."""
    return put_table(context, request, "tsig")


@Route("DELETE", "/v1/tsig/{name}", TSIG_KEY.write_scope)
def delete_tsig(context: ApiContext, request: Request) -> Proposal:
    """Delete a TSIG key."""
    return delete_table(context, request, "tsig", request.values["name"].lower().rstrip("."))


@Route("POST", "/v1/tsig/{name}/test", "cluster:admin", returns=schemas.TsigTest)
async def test_tsig(context: ApiContext, request: Request) -> Response:
    """Send a signed query to the push targets and primaries that use a TSIG key."""
    servers = await context.tables.test_tsig(request.values["name"].lower().rstrip("."))
    return json_response({"node": context.node, "servers": servers}, context.state().index)


def tsig_rows(context: ApiContext) -> list[Row]:
    """Show the TSIG keys, also those that this node cannot use."""
    unreadable = {name: why for (kind, name), why in context.unreadable().items() if kind == "tsig"}
    keys = [*context.tsig_keys(), *(TsigKey(name, "", (), transfer=False) for name in unreadable)]
    return [
        _row(context, each, unreadable.get(each.name, "")) for each in sorted(keys, key=lambda each: each.name)
    ]


def _row(context: ApiContext, key: TsigKey, problem: str) -> Row:
    index = sealed_index(context, "tsig", key.name)
    return {
        "name": key.name,
        "algorithm": key.algorithm,
        "grant": list(key.grant),
        "transfer": key.transfer,
        "source": "cluster" if index else "file",
        "problem": problem,
        "index": index,
    }
