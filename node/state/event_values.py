"""Write lists and changed fields as short texts, for events, plans and messages."""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from node.health.check import Check, describe_check
from node.health.fail_open import FailOpen, write_fail_open
from node.health.service import Service
from node.health.verdict import Rule, write_rule
from node.util.text import and_more
from node.zone.name import Name, format_name

LISTED_MAX = 4
"""Maximum number of items of a list that events store and texts show."""
_VALUE_CHARACTERS_MAX = 200
_NO_VALUE = "-"
"""What events store for an empty field."""


def describe_changes(before: Any, after: Any) -> str:
    """Write the fields that differ between two values: ``ttl 5 -> 10, rise 2 -> 3``."""
    if before is None or after is None:
        return ""
    return ", ".join(describe_field_change(*change) for change in _changed_fields(before, after))


def describe_field_change(field: str, before: str, after: str) -> str:
    """Write ``ttl 5 -> 10``, ``site set to fra``, ``site fra removed`` or ``named web1``.

    The values are equal if only hidden parts differ, such as the headers of a check.
    """
    if before == after:
        return f"options of {field}"
    if before == _NO_VALUE:
        return f"named {after}" if field == "name" else f"{field} set to {after}"
    if after == _NO_VALUE:
        return f"{field} {before} removed"
    return f"{field} {before} -> {after}"


def field_values(before: Any, after: Any, prefix: str = "") -> dict[str, str]:
    """Return the fields that differ, as the values of an event.

    For example, a changed ``ttl`` gives ``before.ttl`` and ``after.ttl``. ``prefix`` goes in front of ``ttl``.
    """
    values = {}
    for field, old, new in _changed_fields(before, after):
        values[f"before.{prefix}{field}"] = old[:_VALUE_CHARACTERS_MAX]
        values[f"after.{prefix}{field}"] = new[:_VALUE_CHARACTERS_MAX]
    return values


def service_change_values(before: Service, after: Service) -> dict[str, str]:
    """Return the differences between two definitions of a service, with its endpoints, as values of an event."""
    old = {endpoint.key: endpoint for endpoint in before.endpoints}
    new = {endpoint.key: endpoint for endpoint in after.endpoints}
    changed = [address for address, endpoint in new.items() if address in old and old[address] != endpoint]
    values = field_values(before, after)
    values |= list_values("added", [address for address in new if address not in old])
    values |= list_values("removed", [address for address in old if address not in new])
    values |= list_values("changed", changed)
    for address in changed[:LISTED_MAX]:
        values |= field_values(old[address], new[address], f"{address}/")
    return values


def list_values(key: str, items: Sequence[str]) -> dict[str, str]:
    """Return the first items and their total number as values of an event; nothing without items."""
    return {key: " ".join(items[:LISTED_MAX]), f"{key}_count": str(len(items))} if items else {}


def format_some(texts: list[str]) -> str:
    """Write the first texts of many: ``a, b, c, d and 3 more``."""
    more = len(texts) - LISTED_MAX
    return ", ".join(texts[:LISTED_MAX]) + and_more(more)


def _changed_fields(before: Any, after: Any) -> Iterator[tuple[str, str, str]]:
    """Yield the fields that differ, except the endpoints, with both values in the notation of the configuration."""
    for field in after.__struct_fields__:
        old = getattr(before, field)
        new = getattr(after, field)
        if field != "endpoints" and old != new:
            yield field, _format_value(old), _format_value(new)


def _format_value(value: Any) -> str:
    if isinstance(value, Check):
        return describe_check(value)
    if isinstance(value, Rule):
        return write_rule(value)
    if isinstance(value, FailOpen):
        return str(write_fail_open(value))
    if isinstance(value, bytes):
        return format_name(Name(value))
    if isinstance(value, tuple):
        return " ".join(map(_format_value, value)) or _NO_VALUE
    if isinstance(value, msgspec.Struct):
        return "/".join(
            _format_value(field) if isinstance(field, bytes | tuple | msgspec.Struct) else str(field)
            for field in msgspec.structs.astuple(value)
        )
    return _NO_VALUE if value is None or value == "" else str(value)
