"""The OpenAPI description as pages for people: a list of all routes, and the details of one route."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Request
from node.api.http.problem_details import Problem
from node.api.v1.openapi import Schema, get_openapi
from node.dashboard.layout import page, render_page

_TOPICS = {
    "Zones and records": r"/v1/(zone|records|batch|plan|apply|search|dnssec)",
    "Services and endpoints": r"/v1/(services|overrides|probe-history|uptime|cached)",
    "Client classes": r"/v1/class",
    "Secondaries and push targets": r"/v1/(secondaries|catalogs|push|tsig)",
    "Users, tokens and quotas": r"/v1/(users|tokens|oidc|quotas|clients)",
    "Monitoring and history": r"/v1/(status|stats|events|audit|explain|notify|log)|/metrics|/health|/readyz",
    "Cluster": r"/v1/",
    "Compatible APIs and other routes": r"/",
}
"""A route belongs to the first topic whose pattern matches the beginning of its path."""


@dataclass(frozen=True)
class DescribedRoute:
    """One method on one path, with its part of the OpenAPI description."""

    method: str
    path: str
    details: Schema

    @property
    def scope(self) -> str:
        """The scope that a token needs; empty if the route requires none."""
        match = re.search(r"Scope: `(.+?)`", self.details.get("description", ""))
        return match[1] if match else ""


def operations_by_topic(description: Schema) -> dict[str, list[DescribedRoute]]:
    """Return all operations of an OpenAPI description, sorted by path within each topic."""
    topics: dict[str, list[DescribedRoute]] = {topic: [] for topic in _TOPICS}
    for path, methods in sorted(description["paths"].items()):
        topic = next(topic for topic, pattern in _TOPICS.items() if re.match(pattern, path))
        topics[topic] += [DescribedRoute(method.upper(), path, details) for method, details in methods.items()]
    return topics


@page("/api-reference", accepts_zone_scopes=True)
def get_api_reference(context: ApiContext, request: Request) -> Compute:
    """List the routes of the API, or describe the route whose ``operationId`` is in the parameter ``route``."""
    return Compute(lambda: _reference_page(context, request))


def _reference_page(context: ApiContext, request: Request) -> Response:
    description = json.loads(bytes(get_openapi(context, request).body))
    topics = operations_by_topic(description)
    by_id = {operation.details["operationId"]: operation for topic in topics.values() for operation in topic}
    selected = by_id.get(request.query.get("route", ""))
    if selected is None and "route" in request.query:
        raise Problem("not_found", "the API has no such route", "see /api-reference")
    return render_page(
        "api_reference.html.j2",
        context,
        request,
        part="api",
        command="qdns token create --help",
        topics=topics,
        selected=selected,
        split_at_code=_split_at_code,
        types=_used_types(selected.details, description["components"]["schemas"]) if selected else {},
    )


def _used_types(operation: Schema, schemas: dict[str, Schema]) -> dict[str, Schema]:
    """Return the named schemas that an operation refers to, directly or through others. The request's come first."""
    used: dict[str, Schema] = {}
    pending = list(_references([operation.get("requestBody"), operation["responses"]]))
    while pending:
        name = pending.pop(0)
        if name not in used:
            used[name] = schemas[name]
            pending = [*_references(schemas[name]), *pending]
    return used


def _references(value: object) -> Iterator[str]:
    """Yield the name in each ``$ref`` of a JSON value."""
    if isinstance(value, dict):
        if "$ref" in value:
            yield value["$ref"].rpartition("/")[2]
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from _references(item)


def _split_at_code(markdown: str) -> list[str]:
    """Return plain text and code spans in turns. Links become text, because nodes do not serve the documentation."""
    return re.split("`+", re.sub(r"\[([^][]+)\]\([^)]+\)", r"\1", markdown))
