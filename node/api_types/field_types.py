"""Types for the fields of JSON responses, with their descriptions in OpenAPI."""

from typing import Annotated, Any, Literal

from msgspec import Meta


def doc(text: str) -> Meta:
    """Return the description of a field, for use in ``Annotated``."""
    return Meta(description=text)


def reference(name: str) -> Meta:
    """Return a reference to a schema of OpenAPI, for a field that is a dictionary with the keys of a ``Spec``."""
    return Meta(extra_json_schema={"$ref": f"#/components/schemas/{name}"})


Index = Annotated[int, Meta(description="index of the log", ge=0)]
Timestamp = Annotated[str | None, doc("RFC 3339 in UTC, null for none")]


Row = dict[str, Any]
"""A JSON object that is not a struct."""


Source = Annotated[
    Literal["cluster", "file"], Meta(description="cluster: in the log; file: in this node's configuration")
]
