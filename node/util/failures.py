"""Keeps a failure in one part of a result, such as a row of a list, from stopping the other parts.

This is only for what people and monitoring read. An export, a backup, or a list that another program synchronizes with
must fail as a whole, because a missing item would count as deleted.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import structlog

from node.util.cancellation import RequestCancelled, TimeLimitExceeded
from node.util.text import and_more

logger = structlog.get_logger()

_PARTS_NAMED = 3


class Failures:
    """The parts of one result that have failed. Whoever shows the result must show ``describe``, too.

    The first failure is logged as ``event``, which also makes it a problem of this node; see ``node.util.logs``.
    """

    def __init__(self, event: str = "row.failed") -> None:
        self._event = event
        self.parts: dict[str, None] = {}
        """Their names, as an ordered set."""

    @contextmanager
    def isolate(self, part: str) -> Iterator[None]:
        """Note an exception in the block, and continue after the block."""
        try:
            yield
        except Exception as error:
            self._note(part, error)

    def build_rows[T, R](
        self, items: Iterable[T], build: Callable[[T], R], name_of: Callable[[T], str]
    ) -> list[R]:
        """Return the rows that can be built. For long lists, this is cheaper than ``isolate``."""
        rows = []
        for item in items:
            try:
                rows.append(build(item))
            except Exception as error:
                self._note(name_of(item), error)
        return rows

    def _note(self, part: str, error: Exception) -> None:
        if isinstance(error, RequestCancelled | TimeLimitExceeded):
            raise error
        if not self.parts:  # thousands of rows may fail in the same way
            logger.error(self._event, part=part, exc_info=error)
        self.parts[part] = None

    def describe(self) -> list[str]:
        """Return one sentence about all failures, or none. It lacks their messages, which may have secrets."""
        if not self.parts:
            return []
        names = ", ".join(list(self.parts)[:_PARTS_NAMED]) + and_more(len(self.parts) - _PARTS_NAMED)
        return [f'left out after an internal error: {names}; see "{self._event}" in the log of the node']
