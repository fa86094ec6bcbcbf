"""How plans, dry runs and the audit log show a changed health check."""

from collections.abc import Iterator, Mapping
from typing import Any

from node.health.check import Check, describe_check
from node.health.written_options import list_options, list_public_options
from node.state.changes.plan_difference import change_word
from node.util.fields import to_data, write_typed


def describe_check_changes(before: Check, after: Check, *, may_read: bool) -> list[str]:
    """Name what differs, without values that may be secret: ``method (default) -> HEAD``, ``expect_body removed``.

    ``may_read`` is for a client that may read both checks in full. It sees the paths, and which secret value has
    changed. Others must not learn that, because they could then guess the secrets one by one with plans.
    """
    if before == after:
        return []
    old_url = describe_check(before, with_path=may_read)
    new_url = describe_check(after, with_path=may_read)
    changes = [] if old_url == new_url else [f"check {old_url} -> {new_url}"]
    changes += _iter_option_changes(to_data(before), to_data(after), may_read=may_read)
    return changes or ["options of check"]


def _iter_option_changes(
    before: Mapping[str, Any], after: Mapping[str, Any], *, may_read: bool
) -> Iterator[str]:
    public_old = list_public_options(before)
    public_new = list_public_options(after)
    old = list_options(before)
    new = list_options(after)
    compared_old, compared_new = (old, new) if may_read else (public_old, public_new)
    for name in compared_old | compared_new:
        if compared_old.get(name) == compared_new.get(name):
            continue
        values = old.get(name), new.get(name)
        if values == (public_old.get(name), public_new.get(name)):
            old_text = write_typed(old.get(name, "(default)"))
            new_text = write_typed(new.get(name, "(default)"))
            yield f"{name} {old_text} -> {new_text}"
        else:
            yield f"{name} {change_word(*values)}"


def show_paths(hidden: dict[str, Any], check: Check) -> None:
    """Put the paths back into a written check whose secrets are hidden."""
    for table, part in zip(hidden.get("parts", ()), check.parts, strict=True):
        show_paths(table, part.check)
    if "url" in hidden:
        hidden["url"] = describe_check(check, with_path=True)
