"""Teach Schemathesis to send bodies in the JSON Lines format."""

import json
from typing import Any

import schemathesis


@schemathesis.serializer("application/jsonl")
def write_lines(_context: Any, value: Any) -> bytes:
    """Write each element of a list on a line of its own, anything else on one."""
    rows = value if isinstance(value, list) else [value]
    return "".join(f"{json.dumps(row)}\n" for row in rows).encode()
