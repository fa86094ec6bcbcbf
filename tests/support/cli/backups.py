"""The responses of a node that sends a backup."""

from typing import Any

BINARY = {"type": "application/octet-stream"}


def backup(data: bytes) -> dict[str, Any]:
    """Return the responses of a node that sends this backup."""
    return {"GET /v1/backup": {"body": data, **BINARY}}
