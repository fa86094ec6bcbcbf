"""The routes of a kind of plain object: list, get, put and delete.

    LABELS = add_routes(LABEL, status=LabelStatus)

The ``Kind`` gives the path and the scopes. A request has the keys of the spec. A response has these keys with secrets
hidden, the fields of the status, and ``index``.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial, update_wrapper
from typing import Any, Self

import msgspec

from node.api.context import ApiContext
from node.api.http.body_data import read_data
from node.api.http.field_types import Index
from node.api.http.http_types import (
    Handler,
    Parameter,
    Proposal,
    Reply,
    Request,
    compute_if_large,
    json_response,
)
from node.api.http.names import read_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import list_page, read_flag
from node.api.http.request_body import read_object
from node.api.http.routes import FLAG, Route
from node.api.v1.responses import live_object_response, propose_write
from node.api.v1.rows import Row
from node.api.v1.schemas import SPEC_IN_ROW
from node.state.kinds import Kind, key_text
from node.state.state import TABLES, State
from node.util.fields import hide_secrets, to_data
from node.zone.name import Name


class Status(msgspec.Struct):
    """What a response says about an object besides its spec. Subclasses add the fields."""

    @classmethod
    def of(cls, _context: ApiContext, _state: State, rows: Sequence[Any]) -> Iterator[Self]:
        """Yield the status of each row. It gets all rows at once, so that it can share work between them."""
        for _ in rows:
            yield cls()

    @staticmethod
    def work(_state: State) -> int:
        """Return how many rows of other tables ``of`` reads. If they are many, it runs in a thread."""
        return 0


@dataclass(frozen=True)
class KindRoutes:
    """The handlers of a kind. The dashboard calls them, too."""

    kind: Kind[Any]
    status: type[Status]
    shows_spec: bool

    def show_all(self, context: ApiContext, state: State) -> list[Row]:
        """Show all objects, in the order of their names."""
        return self._show(context, state, sorted(self.kind.rows(state), key=key_text))

    def show(self, context: ApiContext, key: Any, state: State) -> Row | None:
        """Show an object; None if it does not exist."""
        if key not in self.kind.rows(state):
            return None
        return self._show(context, state, [key])[0]

    def _show(self, context: ApiContext, state: State, keys: list[Any]) -> list[Row]:
        rows = [self.kind.rows(state)[key] for key in keys]
        shown = []
        for row, status in zip(rows, self.status.of(context, state, rows), strict=True):
            spec = hide_secrets(self.kind.spec, to_data(row.spec)) if self.shows_spec else {}
            shown.append({**spec, **msgspec.structs.asdict(status), "index": row.index})
        return shown

    def find_key(self, state: State, name: str) -> Any:
        """Return the key of the object with this name. Raises ``Problem`` if there is none."""
        key = self._read_key(name)
        if key not in self.kind.rows(state):
            detail = f"there is no {self.kind.noun} {key_text(key)[:100]}"
            raise Problem("not_found", detail, self.kind.list_command)
        return key

    def _read_key(self, name: str) -> Any:
        key_type, _ = TABLES[self.kind.table]
        return read_name(name) if key_type is Name else name

    def get_all(self, context: ApiContext, request: Request) -> Reply:
        """Answer with a page of the objects."""
        state = context.state()
        return compute_if_large(
            self.status.work(state),
            lambda: json_response(list_page(request, self.show_all(context, state), "name"), state.index),
        )

    def get(self, context: ApiContext, request: Request) -> Reply:
        """Answer with the object that the path names."""
        state = context.state()
        key = self.find_key(state, request.values["name"])
        index = self.kind.index_of(state, key)
        return compute_if_large(
            self.status.work(state),
            lambda: live_object_response(self.show(context, key, state), index, state.index),
        )

    def put(self, context: ApiContext, request: Request) -> Proposal:
        """Create or replace the object that the path names."""
        key = self._read_key(request.values["name"])
        body = read_object(request)
        force = body.pop("force", False) if self.kind.force_put else False
        if not isinstance(force, bool):
            raise invalid_body([("/force", "must be true or false")])
        spec = read_data(self.kind.spec, {"name": request.values["name"]} | body)
        if self.kind.key(spec) != key:
            raise invalid_body([("/name", "must be the name in the path")])
        return propose_write(
            context, request, self.kind.put(spec, force=force), partial(self.show, context, key)
        )

    def delete(self, context: ApiContext, request: Request) -> Proposal:
        """Delete the object that the path names."""
        key = self._read_key(request.values["name"])
        force = bool(self.kind.force_delete and read_flag(request, "force"))
        command = self.kind.delete(key, force=force)
        return propose_write(context, request, command, partial(self.show, context, key))


def add_routes(kind: Kind[Any], *, status: type[Status] = Status, only_reads: bool = False) -> KindRoutes:
    """Add the routes of a kind whose spec is a ``Spec`` with the key ``name``.

    ``only_reads`` is for a kind whose spec must not be shown, and which has its own handlers for writes. Its responses
    have only the status, which must include ``name``.
    """
    routes = KindRoutes(kind, status, shows_spec=not only_reads)
    response: Any = msgspec.defstruct(
        kind.spec.__name__, [("index", Index)], bases=(status,), namespace={"__doc__": f"A {kind.noun}."}
    )
    one = f"{kind.path}/{{name}}"
    _add(
        Route("GET", kind.path, kind.read_scope, returns=list[response]),
        routes.get_all,
        f"List the {kind.plural}.",
    )
    _add(Route("GET", one, kind.read_scope, returns=response), routes.get, f"Show a {kind.noun}.")
    if only_reads:
        return routes
    SPEC_IN_ROW[response] = kind.spec
    put = Route("PUT", one, kind.write_scope, kind.spec, has_secrets=kind.has_secret)
    _add(put, routes.put, f"Create or replace a {kind.noun}.")
    query = (Parameter("force", FLAG, kind.force_delete),) if kind.force_delete else ()
    _add(Route("DELETE", one, kind.write_scope, query=query), routes.delete, f"Delete a {kind.noun}.")
    return routes


def _add(route: Route, method: Handler, summary: str) -> None:
    """Register a method. OpenAPI takes the summary from the docstring, which a method cannot have for each kind."""
    handler = update_wrapper(partial(method), method)
    handler.__doc__ = summary
    route(handler)
