"""The description of the API is complete, and every reference in it leads somewhere."""

from typing import Any

from node.api.http.routes import ROUTES
from tests.support.api.fake_cluster import Api


def walk(value: Any) -> list[str]:
    """Return every ``$ref`` below a value."""
    if isinstance(value, dict):
        found = [value["$ref"]] if isinstance(value.get("$ref"), str) else []
        return found + [each for part in value.values() for each in walk(part)]
    return [each for part in value for each in walk(part)] if isinstance(value, list) else []


def test_complete(api: Api) -> None:
    """Every documented route is described, with a unique id, its scope and its body."""
    described = api.get("/openapi.json").json()
    assert described["openapi"] == "3.1.0"
    operations = [
        (method, path, operation)
        for path, methods in described["paths"].items()
        for method, operation in methods.items()
    ]
    assert len([route for route in ROUTES if route.documented]) == len(operations)
    assert len(operations) == len({operation["operationId"] for _, _, operation in operations})
    put = described["paths"]["/v1/services/{fqdn}"]["put"]
    assert put["description"] == "Scope: `services:write`."
    schemas = described["components"]["schemas"]
    check = schemas["ServiceSpec"]["properties"]["healthcheck"]
    assert check["anyOf"] == [{"type": "string"}, {"$ref": "#/components/schemas/CheckSpec"}]


def test_references(api: Api) -> None:
    """No reference is broken."""
    described = api.get("/openapi.json").json()
    references = walk(described)
    assert references
    for reference in references:
        target = described
        for step in reference.removeprefix("#/").split("/"):
            target = target[step]
