"""/v1/tsig."""

from starlette.responses import Response

from node.api import schemas
from node.api.cluster_tables import TsigKey
from node.api.context import ApiContext
from node.api.http_types import Proposal, Request, json_response
from node.api.models import TsigBody
from node.api.query_params import list_page
from node.api.request_body import read_model
from node.api.routes import Route
from node.api.rows import Row, sealed_index
from node.api.v1.responses import delete_table, put_table


@Route("GET", "/v1/tsig", "read", returns=list[schemas.TsigKey])
def list_tsig(context: ApiContext, request: Request) -> Response:
    """List the TSIG keys, without their secrets."""
    return json_response(list_page(request, tsig_rows(context), "name"), context.state().index)


@Route("PUT", "/v1/tsig/{name}", "cluster:admin", TsigBody, has_secrets=True)
def put_tsig(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a TSIG key."""
    return put_table(context, request, "tsig", read_model(TsigBody, request))


@Route("DELETE", "/v1/tsig/{name}", "cluster:admin")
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
