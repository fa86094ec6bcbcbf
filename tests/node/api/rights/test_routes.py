"""Tries each cell of ``routes.txt``. The handlers are replaced, so that a request needs no valid path or body."""

import asyncio
import re
from typing import NoReturn

import pytest

from node.api.dispatch import Dispatcher
from node.api.http.problem_details import Problem
from node.api.http.routes import ROUTES, Route
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.rights import NODE_TOKEN, first_state, read_table, send

TABLE = {
    f"{method} {title.split()[1]}": marks
    for title, marks in read_table("routes.txt").items()
    for method in title.split()[0].split(",")
}
BY_TITLE = {f"{route.method} {route.pattern}": route for route in ROUTES}


def test_each_route_has_a_row() -> None:
    assert BY_TITLE.keys() == TABLE.keys()


async def try_route(dispatcher: Dispatcher, route: Route, *, in_batch: bool) -> dict[str, str]:
    """Return the mark of each client, or the status if no mark fits."""
    path = re.sub(r"\{.*?\}", "1", route.pattern)
    calls = []
    marks = {}

    def handler(*_: object) -> NoReturn:
        calls.append(route)
        raise Problem("bad_request", "the handler has run")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(route, "handler", handler)
        patch.setattr(route, "form", None)
        patch.setattr(route, "before_body", None)
        # To render an error page takes longer than all the rest.
        patch.setattr(route, "render_problem", BY_TITLE["POST /v1/batch"].render_problem)
        for client in TABLE["GET /healthz"]:
            calls.clear()
            if in_batch:
                body = {"operations": [{"method": route.method, "path": path}]}
                response = await send(dispatcher, client, "POST", "/v1/batch", body)
            else:
                response = await send(dispatcher, client, route.method, path)
            refusal = "." if response.status_code in (401, 403) else str(response.status_code)
            marks[client] = "x" if calls else refusal
    return marks


def is_operation(route: Route) -> bool:
    """Return whether a batch passes an operation to the handler of this route."""
    return route.accepts_key and route.scope is not None and route.pattern != "/v1/batch"


@pytest.mark.parametrize("in_batch", [False, True])
def test_rows(in_batch: bool) -> None:
    cluster = FakeCluster(first_state())
    titles = [title for title in TABLE if not in_batch or is_operation(BY_TITLE[title])]

    async def try_all() -> dict[str, dict[str, str]]:
        dispatcher = Dispatcher(cluster.context(node_token=NODE_TOKEN))
        found = {title: await try_route(dispatcher, BY_TITLE[title], in_batch=in_batch) for title in titles}
        dispatcher.close()
        return found

    assert {title: TABLE[title] for title in titles} == asyncio.run(try_all())
    assert cluster.state is first_state()
