"""Numbered pages of long lists."""

from collections.abc import Mapping
from dataclasses import dataclass

from node.util.text import is_whole_number

PAGE_ROWS = 100


@dataclass(frozen=True, slots=True)
class Paging:
    """One page of a list of ``total`` rows. Pages count from 1."""

    number: int
    total: int
    size: int = PAGE_ROWS

    @property
    def start(self) -> int:
        """The number of rows before the page."""
        return (self.number - 1) * self.size

    @property
    def end(self) -> int:
        """The number of rows up to the end of a full page."""
        return self.start + self.size


def read_page(query: Mapping[str, str], total: int) -> Paging:
    """Return the page that the parameter ``page`` names; the last one if the list has become shorter."""
    text = query.get("page", "")
    number = int(text) if is_whole_number(text, digits_max=9) else 1
    return Paging(max(1, min(number, (total + PAGE_ROWS - 1) // PAGE_ROWS)), total)
