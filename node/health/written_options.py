"""The options of a written health check, one by one."""

import re
from collections.abc import Mapping
from typing import Any

from node.health.check import Check, Part
from node.util.fields import hide_secrets, keys_of


def list_options(written: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a written check that differ from their defaults, by names for people.

    Each header is an option of its own, such as ``header Accept``, and so is ``expect_body of part 2``.
    """
    table = dict(written)
    url = table.pop("url", "")
    parts = table.pop("parts", ())
    headers = table.pop("headers", {})
    table |= table.pop("tls", {})
    defaults = {name: key.default for name, key in keys_of(Part).items()}
    options = {name: value for name, value in table.items() if value != defaults.get(name)}
    options |= {f"header {name}": value for name, value in headers.items()}
    if with_query := re.fullmatch(r"https?://[^?]*\?(.*)", url):
        options["query string"] = with_query[1]
    for number, part in enumerate(parts, 1):
        options |= {f"{name} of part {number}": value for name, value in list_options(part).items()}
    return options


def list_public_options(written: Mapping[str, Any]) -> dict[str, Any]:
    """Like ``list_options``, as clients see them that may only read."""
    return list_options(hide_secrets(Check, written))
