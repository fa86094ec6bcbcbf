"""List the types of all that nodes store or exchange in the log, for ``release.json``.

The list has only the names that are encoded. So renaming a class or moving it does not change the list.
"""

from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import inspect

from node.config.schema import NotifyTable, TsigTable
from node.state import snapshot
from node.state.all_kinds import KINDS, later_tables
from node.state.apply.members import MemberNote
from node.state.model.command import Entry
from node.util.fields import keys_of
from node.util.since import type_in_format


def list_types(format_: int) -> dict[str, str]:
    """Return the types that a format has by the marks ``since``, such as ``{"kind token.expires_ms": "int = 0"}``."""
    roots: dict[str, Any] = {"entry": Entry, "membership": MemberNote, "zone": snapshot.ZoneHead}
    roots |= {f"kind {name}": kind.spec for name, kind in sorted(KINDS.items()) if kind.since <= format_}
    tables = sorted(set(snapshot.ROW_KINDS) - later_tables(format_))
    roots |= {f"table {table}": snapshot.rows_type(table) for table in tables}
    listing = _Listing()
    for path, hint in roots.items():
        listing.add(path, inspect.type_info(type_in_format(hint, format_)))
    return dict(sorted((*listing.types.items(), *_iter_sealed_keys(format_))))


def _iter_sealed_keys(format_: int) -> Iterator[tuple[str, str]]:
    """Yield the keys of encrypted tables. They are stored as people write them."""
    for kind, table in (("receiver", NotifyTable), ("tsig", TsigTable)):
        for name, field in keys_of(table).items():
            if field.key.since <= format_:
                info = inspect.type_info(type_in_format(field.annotation, format_))
                choices = sorted(getattr(getattr(info, "type", info), "values", ()))
                yield f"sealed {kind}.{name}", f"{'|'.join(choices) or 'key'} = {field.default!r}"


class _Listing:
    """A struct is listed at the first path that leads to it; other paths refer to that one."""

    def __init__(self) -> None:
        self.types: dict[str, str] = {}
        self._paths: dict[Any, str] = {}

    def add(self, path: str, info: inspect.Type, default: str = "") -> None:
        self.types[path] = self._describe(path, info) + default

    def _describe(self, path: str, info: inspect.Type) -> str:
        match info:
            case inspect.Metadata():
                return self._describe(path, info.type)
            case inspect.StructType():
                return self._describe_struct(path, info)
            case inspect.UnionType():
                members = sorted(info.types, key=lambda member: str(getattr(member, "tag", "")))
                return "|".join(sorted({self._describe(path, member) for member in members}))
            case inspect.LiteralType():
                return "|".join(sorted(map(repr, info.values)))
            case inspect.VarTupleType() | inspect.ListType():
                return f"[{self._describe(path, info.item_type)}, ...]"
            case inspect.TupleType():
                items = (self._describe(f"{path}.{place}", item) for place, item in enumerate(info.item_types))
                return f"[{', '.join(items)}]"
            case inspect.DictType():
                return f"{{{self._describe(path, info.key_type)}: {self._describe(path, info.value_type)}}}"
        limits = {
            name: getattr(info, name, None) for name in ("ge", "gt", "le", "lt", "min_length", "max_length")
        }
        words = (f"{name} {limit}" for name, limit in limits.items() if limit is not None)
        return " ".join((type(info).__name__.removesuffix("Type").lower(), *words))

    def _describe_struct(self, path: str, info: inspect.StructType) -> str:
        if info.cls not in self._paths:
            own_path = self._paths[info.cls] = f"{path}:{info.tag}" if info.tag else path
            if info.tag:
                self.types[own_path] = "struct"
            for place, field in enumerate(info.fields):
                name = place if info.array_like else field.encode_name
                self.add(f"{own_path}.{name}", field.type, _describe_default(field))
        if info.tag:
            return "tagged"  # each has a line of its own
        return "struct" if self._paths[info.cls] == path else f"as {self._paths[info.cls]}"


def _describe_default(field: inspect.Field) -> str:
    if field.required:
        return ""
    if field.default is msgspec.NODEFAULT:
        return " = empty"
    # The fields of a default struct have their own lines.
    return " = struct" if isinstance(field.default, msgspec.Struct) else f" = {field.default!r}"
