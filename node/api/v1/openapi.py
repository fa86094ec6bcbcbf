"""/openapi.json from the routes."""

import functools
import re
from types import UnionType
from typing import Any, get_args, get_origin

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Request, json_response
from node.api.http.json_encoding import PROBLEM
from node.api.http.problem_details import render_problem
from node.api.http.routes import KEY_CHARACTERS_MAX, ROUTES, Route
from node.api.http.spec_rows import SPEC_IN_ROW
from node.state.all_kinds import KINDS
from node.util.fields import Spec, json_schemas, keys_of
from node.zone.dnssec.key_algorithms import BY_NUMBER

Schema = dict[str, Any]
_REFERENCE = "#/components/schemas/{name}"

_VARIABLE = re.compile(r"\{([a-z]+)(?:\.\.\.)?\}")
_EXAMPLES = {
    "zone": "example.org",
    "name": "www.example.org.",
    "type": "A",
    "class": "office",
    "map": "regions",
    "client": "ci",
    "fqdn": "www.example.org",
    "address": "192.0.2.1",
    "index": "48190",
}
_KEY: Schema = {
    "name": "Idempotency-Key",
    "in": "header",
    "schema": {"type": "string", "minLength": 1, "maxLength": KEY_CHARACTERS_MAX + 2},
    "description": "makes retries safe: a request repeated with the same key, on any node, "
    "returns the first response and changes nothing",
}
_TEXT_PATHS = ("/", "/healthz", "/readyz", "/health", "/metrics")
_BINARY_PATHS = ("/v1/backup",)
_FILE_PATH = "/v1/zones/{zone}/file"
_POWERDNS_ZONES = "/api/v1/servers/localhost/zones"
_POWERDNS_ZONE = f"{_POWERDNS_ZONES}/{{id}}"
_OTHER_BODIES = {
    **dict.fromkeys(("/v1/plan", "/v1/apply", "/v1/zone-files"), "application/jsonl"),
    _FILE_PATH: "text/dns",
}
"""Content types of bodies without a model."""
_PROBLEM: Schema = {
    "type": "object",
    "required": ["type", "title", "status", "code", "detail"],
    "properties": {
        "type": {"type": "string"},
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "code": {"type": "string", "description": "machine-readable code"},
        "detail": {"type": "string", "description": "human-readable explanation"},
        "hint": {"type": "string", "description": "what to do next"},
        "errors": {
            "type": "array",
            "items": {
                "type": "object",
                "properties": {"pointer": {"type": "string"}, "message": {"type": "string"}},
            },
        },
    },
}


_UNCONFIRMED: Schema = {
    "type": "object",
    "required": ["unconfirmed"],
    "properties": {
        "unconfirmed": {
            "type": "object",
            "additionalProperties": {"type": "string"},
            "description": "why a node, secondary or push target has not confirmed, by its name",
        }
    },
}


@Route("GET", "/openapi.json", None)
def get_openapi(context: ApiContext, _request: Request) -> Response:
    """Description of this API."""
    return _response(context.version)


@functools.cache
def _response(version: str) -> Response:
    return json_response(describe(version))


def describe(version: str) -> Schema:
    """Return the description of all documented routes."""
    documented = [route for route in ROUTES if route.documented]
    paths: dict[str, Schema] = {}
    for route in documented:
        path = _VARIABLE.sub(r"{\1}", route.pattern)
        paths.setdefault(path, {})[route.method.lower()] = _operation(route)

    types = dict.fromkeys(each for route in documented for each in (route.body, *_types(route.returns)) if each)
    specs: list[Any] = [kind for kind in types if issubclass(kind, Spec)]
    others = [kind for kind in types if kind not in specs]
    _, schemas = msgspec.json.schema_components(others, ref_template=_REFERENCE)
    for spec in specs:
        schemas |= _spec_schemas(spec)
    for row, spec in SPEC_IN_ROW.items():
        schemas[row.__name__]["properties"] |= schemas[f"{spec.__name__}Spec"]["properties"]

    # The struct cannot list them: importing the algorithms would slow down the start of ``qdns dnssec``.
    schemas["DnssecKey"]["properties"]["algorithm"]["enum"] = [
        algorithm.name for algorithm in BY_NUMBER.values()
    ]
    for kind in KINDS.values():
        if kind.force_put:
            force = {"type": "boolean", "default": False, "description": kind.force_put}
            schemas[f"{kind.spec.__name__}Spec"]["properties"]["force"] = force

    return {
        "openapi": "3.1.0",
        "info": {"title": "quorumdns", "version": version, "license": {"name": "Apache-2.0"}},
        "paths": paths,
        "components": {
            "schemas": {**schemas, "Problem": _PROBLEM},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _spec_schemas(spec: type[Spec]) -> dict[str, Schema]:
    """Return the schemas of a body that is a ``Spec``.

    Their names end in ``Spec``, because the schemas of responses already use the names without that suffix.
    """
    schemas = json_schemas(spec, f"{_REFERENCE}Spec")
    own = schemas[spec.__name__]
    own["required"] = [
        name for name in own["required"] if not keys_of(spec)[name].key.is_id
    ]  # it is in the path
    return {f"{name}Spec": schema for name, schema in schemas.items()}


def _types(returns: Any) -> tuple[Any, ...]:
    """Return the types that a route answers with."""
    if returns is dict:
        return ()
    return get_args(returns) if get_origin(returns) in (list, UnionType) else (returns,)


def _operation(route: Route) -> Schema:
    operation: Schema = {
        "summary": (route.handler.__doc__ or "").partition("\n")[0].removesuffix("."),
        "operationId": f"{route.method.lower()}{re.sub(r'[^a-z0-9]+', '_', route.pattern.lower()).rstrip('_')}",
        "parameters": _parameters(route),
        "responses": _successes(route),
    }
    operation["responses"]["default"] = {
        "description": "error",
        "content": _refusals(route),
    }
    if route.scope is not None:
        operation["security"] = [{"token": []}, {}]
        scope = "admin" if route.scope == "cluster:admin" else route.scope  # the name that operators grant
        operation["description"] = f"Scope: `{scope}`."
    if route.body is not None:
        name = route.body.__name__ + ("Spec" if issubclass(route.body, Spec) else "")
        schema = {"$ref": _REFERENCE.format(name=name)}
        operation["requestBody"] = {"required": True, "content": {"application/json": {"schema": schema}}}
    elif route.method != "GET" and route.pattern in _OTHER_BODIES:
        kind = _OTHER_BODIES[route.pattern]
        plain: Schema = {"type": "object" if kind == "application/json" else "string"}
        operation["requestBody"] = {"required": True, "content": {kind: {"schema": plain}}}
    return operation


def _refusals(route: Route) -> Schema:
    """Return the content of error responses: by RFC 9457, or as clients of PowerDNS and etcd expect it."""
    problems: Schema = {PROBLEM: {"schema": {"$ref": "#/components/schemas/Problem"}}}
    if route.render_problem is render_problem:
        return problems
    return problems | {"application/json": {"schema": {}}, "text/plain": {"schema": {"type": "string"}}}


def _parameters(route: Route) -> list[Schema]:
    parameters: list[Schema] = [
        {
            "name": name,
            "in": "path",
            "required": True,
            "schema": {"type": "string", "minLength": 1} | _example(name),
        }
        for name in _VARIABLE.findall(route.pattern)
    ]
    if route.accepts_key:
        parameters.append(_KEY)
    return parameters + [
        {"name": each.name, "in": "query", "schema": each.schema, "description": each.text}
        for each in route.parameters
    ]


def _example(name: str) -> Schema:
    return {"examples": [_EXAMPLES[name]]} if name in _EXAMPLES else {}


def _successes(route: Route) -> Schema:
    """Return the successful responses of a route."""
    if route.pattern == _POWERDNS_ZONE and route.method != "GET":
        return {"204": {"description": "done"}}
    if route.pattern == _POWERDNS_ZONES and route.method == "POST":
        return {"201": _success(route)}
    done: Schema = {"200": _success(route)}
    if route.can_wait:
        description = "done, but not all servers answer from it yet"
        done["202"] = {"description": description, "content": {"application/json": {"schema": _UNCONFIRMED}}}
    if route.pattern.startswith("/v2/") and route.method in ("PUT", "POST"):
        done["201"] = _success(route)
    return done


def _success(route: Route) -> Schema:
    if route.pattern in _TEXT_PATHS:
        content = {"text/html" if route.pattern == "/" else "text/plain": {"schema": {"type": "string"}}}
        if route.pattern == "/health":
            content["application/json"] = {"schema": {"type": "object"}}
    elif route.pattern in _BINARY_PATHS:
        content = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
    elif route.method == "GET" and route.pattern == _FILE_PATH:
        content = {"text/dns": {"schema": {"type": "string"}}}
    elif not route.pattern.startswith("/v1/"):
        content = {kind: {"schema": {}} for kind in ("application/json", "text/plain", "text/html")}
    else:
        content = {"application/json": {"schema": _response_schema(route.returns)}}
        if route.pattern == "/v1/events":
            content["text/event-stream"] = {"schema": {"type": "string"}}
    return {"description": "done", "content": content}


def _response_schema(returns: Any) -> Schema:
    if returns is dict:
        return {"type": "object", "additionalProperties": True}
    references = [{"$ref": _REFERENCE.format(name=each.__name__)} for each in _types(returns)]
    if get_origin(returns) is not list:
        return references[0] if len(references) == 1 else {"anyOf": references}
    after: Schema = {
        "type": ["string", "null"],
        "description": "the value to send as `after` to get the next page",
    }
    notes: Schema = {
        "type": "array",
        "items": {"type": "string"},
        "description": "notes about items that were dropped from the list, or left out after an internal error",
    }
    return {
        "type": "object",
        "required": ["items", "next"],
        "properties": {"items": {"type": "array", "items": references[0]}, "next": after, "notes": notes},
    }
