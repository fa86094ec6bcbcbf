"""Which records a bulk change selects, and what becomes of their data."""

from collections.abc import Callable, Collection

import msgspec

from node.util.text import Glob
from node.zone.name import Name, format_name, is_full_name, relative_text
from node.zone.rrset import lowercase_names
from node.zone.text_words import replace_word


class RecordSelection(msgspec.Struct, frozen=True):
    """RRsets to change; None and an empty pattern select all."""

    zones: Collection[Name] | None = None
    names: str = ""
    """Pattern of full names. With ``zones``, it may also be relative to each."""
    type: int | None = None

    def matcher(self) -> Callable[[Name, Name], bool]:
        """Return a test of whether a name in a zone matches ``names``."""
        # With empty variables, "$HOST.$ZONE" is a dot. It must not become the empty pattern, which matches all names.
        pattern = Glob(self.names.removesuffix(".") or self.names)

        def is_named(name: Name, apex: Name) -> bool:
            if not self.names or pattern.matches(format_name(name)):
                return True
            may_be_relative = self.zones is not None and pattern.matches(relative_text(name, apex))
            return may_be_relative and not is_full_name(self.names, apex)

        return is_named


class DataChange(msgspec.Struct, frozen=True):
    """The record that an RRset must have, and the one that replaces it; None selects all, and keeps them."""

    old: bytes | None = None
    new: bytes | None = None
    is_word: bool = False
    """Whether the two are words inside TXT records."""

    def apply(self, type_: int, rdata: bytes) -> bytes | None:
        """Return what becomes of a record; None if it is not selected."""
        if self.old is None:
            return rdata
        if self.is_word:
            return replace_word(rdata, self.old, self.new or self.old)
        is_equal = rdata == self.old or lowercase_names(type_, rdata) == lowercase_names(type_, self.old)
        return (self.new or rdata) if is_equal else None
