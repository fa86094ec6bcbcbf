"""Says how a changed setting takes effect, and compares two configurations.

Each field of ``Config`` has an ``Effect`` in its annotation. The keys of a table inherit the effect of that
table, unless they have their own:

    dns: Annotated[DnsTable, RELOAD]                     # in Config
    udp_workers: Annotated[int, Key("..."), RESTART]     # in DnsTable
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Literal, get_type_hints

from node.config.fields import Table


@dataclass(frozen=True, slots=True)
class Effect:
    """An annotation that says how a change to the setting takes effect."""

    action: Literal["restart", "reload", "apply"]
    """A restart of the node, a reload, or ``qdns apply`` for settings that the cluster stores after seeding."""
    name: str = ""
    """Name of the setting in the log, if it is not that of the field."""
    per_key: bool = False
    """The field is a mapping, and each of its keys is the name of a setting."""


RESTART = Effect("restart")
RELOAD = Effect("reload")
APPLY = Effect("apply")


def iter_changes(old: Any, new: Any, prefix: str = "", inherited: Effect | None = None) -> Iterator[Effect]:
    """Yield an effect for each setting that differs in two configurations, named like ``dns.rate_limit.slip``."""
    for field, hint in get_type_hints(type(old), include_extras=True).items():
        marks = (mark for mark in getattr(hint, "__metadata__", ()) if isinstance(mark, Effect))
        effect = next(marks, inherited)
        before = getattr(old, field)
        after = getattr(new, field)
        if effect is None or before == after:
            continue
        name = prefix + (effect.name or field)
        if effect.per_key:
            yield from (Effect(effect.action, key) for key in before if before[key] != after[key])
        elif isinstance(before, Table) and isinstance(after, Table):
            yield from iter_changes(before, after, f"{name}.", Effect(effect.action))
        else:
            yield Effect(effect.action, name)
