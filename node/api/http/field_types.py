"""Types for the fields of JSON responses, with their descriptions in OpenAPI."""

from typing import Annotated

from msgspec import Meta


def doc(text: str) -> Meta:
    """Return the description of a field, for use in ``Annotated``."""
    return Meta(description=text)


Index = Annotated[int, Meta(description="index of the log", ge=0)]
Timestamp = Annotated[str | None, doc("RFC 3339 in UTC, null for none")]
