"""Types for the fields of JSON responses, with their descriptions in OpenAPI."""

from typing import Annotated

from msgspec import Meta

from node.util.fields import Spec


def doc(text: str) -> Meta:
    """Return the description of a field, for use in ``Annotated``."""
    return Meta(description=text)


def reference(name: str) -> Meta:
    """Return a reference to a schema of OpenAPI, for a field that is a dictionary with the keys of a ``Spec``."""
    return Meta(extra_json_schema={"$ref": f"#/components/schemas/{name}"})


Index = Annotated[int, Meta(description="index of the log", ge=0)]
Timestamp = Annotated[str | None, doc("RFC 3339 in UTC, null for none")]

SPEC_IN_ROW: dict[type, type[Spec]] = {}
"""Responses that have the keys of a ``Spec`` beside their own."""
