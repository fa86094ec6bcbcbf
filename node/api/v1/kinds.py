"""The routes of a kind of plain object: list, get, put and delete.

    LABELS = add_routes(LABEL, status=Status(LabelStatus, iter_label_statuses))

The ``Kind`` gives the path and the scopes. A request has the keys of the spec. A response has these keys with secrets
hidden, the fields of the status, and ``index``.

A spec that is not a ``Spec``, such as a token, has no keys that say what is public. It is never shown, so the status of
such a kind must have ``name``.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial, update_wrapper
from typing import Any, Literal

import msgspec

from node.api.context import ApiContext
from node.api.http.body_data import read_data
from node.api.http.http_types import (
    Handler,
    Parameter,
    Proposal,
    Reply,
    Request,
    json_response,
)
from node.api.http.names import read_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import list_page, read_flag
from node.api.http.request_body import read_object
from node.api.http.routes import FLAG, Route
from node.api.http.spec_rows import SPEC_IN_ROW
from node.api.v1.responses import live_object_response, propose_write
from node.api_types.builders.kinds import object_row
from node.api_types.field_types import Index, Row
from node.state.apply.sealed_tables import TSIG_KEY
from node.state.kinds import Kind, key_text
from node.state.model.command import Command
from node.state.state import TABLES, State
from node.util.cancellation import until_cancelled
from node.util.failures import Failures
from node.util.fields import Spec
from node.zone.name import Name, fold_name

Verb = Literal["list", "get", "put", "delete"]
Indexes = Callable[[ApiContext, State], Mapping[Any, int]]


@dataclass(frozen=True)
class Status:
    """The fields of a response besides the spec and ``index``."""

    struct: type[msgspec.Struct]
    """From ``node.api_types``."""
    build: Callable[[ApiContext, State, Sequence[Any]], Iterable[msgspec.Struct]]
    """Yields the struct for each key. It gets all keys at once, so that it can share work between them."""


class _NoFields(msgspec.Struct):
    pass


_NO_STATUS = Status(_NoFields, lambda _context, _state, keys: [_NoFields()] * len(keys))


@dataclass(frozen=True)
class KindRoutes:
    """The handlers of a kind. The dashboard and the handlers that are written by hand call them, too."""

    kind: Kind[Any]
    status: Status
    indexes: Indexes

    def show_all(self, context: ApiContext, state: State, failures: Failures) -> list[Row]:
        """Show all objects, except for those that end up in ``failures``."""
        indexes = self.indexes(context, state)
        # All at once is much cheaper for some kinds. After a failure, each is tried alone, which reports it.
        with suppress(Exception):
            return self._show(context, state, indexes)
        return failures.build_rows(
            until_cancelled(indexes), lambda key: self._show(context, state, {key: indexes[key]})[0], key_text
        )

    def show(self, context: ApiContext, key: Any, state: State) -> Row | None:
        """Show an object; None if it does not exist."""
        index = self.indexes(context, state).get(key)
        if index is None:
            return None
        return self._show(context, state, {key: index})[0]

    def _show(self, context: ApiContext, state: State, indexes: Mapping[Any, int]) -> list[Row]:
        keys = list(indexes)
        statuses = zip(keys, self.status.build(context, state, keys), strict=True)
        return [object_row(self.kind.find(state, key), status, indexes[key]) for key, status in statuses]

    def find_key(self, context: ApiContext, state: State, name: str) -> Any:
        """Return the key of the object with this name. Raises ``Problem`` if there is none."""
        key = self._read_key(name)
        if key not in self.indexes(context, state):
            detail = f"there is no {self.kind.noun} {key_text(key)[:100]}"
            raise Problem("not_found", detail, self.kind.list_command)
        return key

    def _read_key(self, name: str) -> Any:
        if self.kind is TSIG_KEY:  # its name is a domain name, but is stored as text
            return fold_name(name)
        key_type, _ = TABLES[self.kind.table]
        return read_name(name) if key_type is Name else name

    def propose(self, context: ApiContext, request: Request, key: Any, command: Command) -> Proposal:
        """Propose a command that changes an object, with the request's condition. Raises ``Problem``."""
        # A status can be much work. So the condition gets only the index, and only a failed one shows the object.
        index = self.indexes(context, context.state()).get(key, 0)
        return propose_write(context, request, command, partial(self.show, context, key), index=index)

    def get_all(self, context: ApiContext, request: Request) -> Reply:
        """Answer with a page of the objects."""
        state = context.state()
        return json_response(
            list_page(request, self.show_all(context, state, request.failures), "name"), state.index
        )

    def get(self, context: ApiContext, request: Request) -> Reply:
        """Answer with the object that the path names."""
        state = context.state()
        key = self.find_key(context, state, request.values["name"])
        row = self.show(context, key, state)
        assert row is not None
        return live_object_response(row, row["index"], state.index)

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
        return self.propose(context, request, key, self.kind.put(spec, force=force))

    def delete(self, context: ApiContext, request: Request) -> Proposal:
        """Delete the object that the path names."""
        key = self._read_key(request.values["name"])
        force = bool(self.kind.force_delete and read_flag(request, "force"))
        return self.propose(context, request, key, self.kind.delete(key, force=force))


def add_routes(
    kind: Kind[Any],
    *,
    status: Status = _NO_STATUS,
    verbs: Sequence[Verb] = ("list", "get", "put", "delete"),
    indexes: Indexes | None = None,
    list_accepts_zone_scopes: bool = False,
) -> KindRoutes:
    """Add the routes in ``verbs``. ``put`` needs a ``Spec`` with the key ``name``.

    ``indexes`` is for a kind that also has objects outside its table, such as those in the file of a
    node. It returns all keys in the order of the list, each with the log index of its last change, or 0
    if it is not in the log.

    Only the list can be open to clients that are limited to zones; see ``Operation.accepts_zone_scopes``.
    """
    routes = KindRoutes(kind, status, indexes or partial(_indexes_in_table, kind))
    response: Any = _define_response(kind, status)
    object_path = f"{kind.path}/{{name}}"
    if "list" in verbs:
        route = Route(
            "GET",
            kind.path,
            kind.read_scope,
            returns=list[response],
            accepts_zone_scopes=list_accepts_zone_scopes,
        )
        _add(route, routes.get_all, f"List the {kind.plural}.")
    if "get" in verbs:
        route = Route("GET", object_path, kind.read_scope, returns=response)
        _add(route, routes.get, f"Show a {kind.noun}.")
    if "put" in verbs:
        route = Route("PUT", object_path, kind.write_scope, kind.spec, has_secrets=kind.has_secret)
        _add(route, routes.put, f"Create or replace a {kind.noun}.")
    if "delete" in verbs:
        query = (Parameter("force", FLAG, kind.force_delete),) if kind.force_delete else ()
        route = Route("DELETE", object_path, kind.write_scope, query=query)
        _add(route, routes.delete, f"Delete a {kind.noun}.")
    return routes


def _indexes_in_table(kind: Kind[Any], _context: ApiContext, state: State) -> dict[Any, int]:
    rows = kind.rows(state)
    return {key: rows[key].index for key in sorted(rows, key=key_text)}


def _define_response(kind: Kind[Any], status: Status) -> Any:
    """Return the type of a response, for OpenAPI and ``?fields=``. The noun "push target" gives ``PushTarget``."""
    name = kind.noun.title().replace(" ", "")
    response = msgspec.defstruct(
        name, [("index", Index)], bases=(status.struct,), namespace={"__doc__": f"A {kind.noun}."}
    )
    if issubclass(kind.spec, Spec):
        SPEC_IN_ROW[response] = kind.spec
    return response


def _add(route: Route, method: Handler, summary: str) -> None:
    """Register a method. OpenAPI takes the summary from the docstring, which a method cannot have for each kind."""
    handler = update_wrapper(partial(method), method)
    handler.__doc__ = summary
    route(handler)
