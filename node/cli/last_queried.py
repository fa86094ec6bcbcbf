"""Asks when names were last queried, and tells people before they delete something."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from node.cli import terminal
from node.cli.errors import Failure
from node.cli.session import Session
from node.stats.samples import DAY_S

if TYPE_CHECKING:
    from node.cli.client import Client
    from node.responses.stats import LastQueried

_CHARACTERS_PER_REQUEST = 4_000
"""Maximum total length of the names in one request, because proxies refuse long URLs."""


def iter_last_queried(client: "Client", zone: str | None, names: Sequence[str]) -> Iterator[LastQueried]:
    """Yield the API's row for each name of a zone. Raises ``Failure``."""
    from node.responses.stats import LastQueriedList

    batch = ""
    for position, name in enumerate(names, 1):
        batch += f" {name}"
        if len(batch) > _CHARACTERS_PER_REQUEST or position == len(names):
            yield from client.read(
                LastQueriedList, "/v1/stats/last-queried", zone=zone, names=batch.strip()
            ).items
            batch = ""


def _is_watched() -> bool:
    """Return whether a person reads the remarks. Scripts should not wait for the statistics of all nodes."""
    return terminal.standard_streams()[1].isatty()


def remark_last_query(session: Session, name: str, zone: str | None = None) -> None:
    """Say when a name was last queried."""
    if _is_watched():
        with contextlib.suppress(Failure):  # the deletion itself reports a wrong name
            for row in iter_last_queried(session.client, zone, [name]):
                session.remark(row.sentence)


def remark_zone_traffic(session: Session, zone: str) -> None:
    """Say how often a zone was queried in the last day, if it was."""
    from node.responses.stats import Statistics

    if _is_watched():
        with contextlib.suppress(Failure):
            queries = session.client.read(Statistics, "/v1/stats", by="node", zone=zone, since_s=DAY_S).queries
            if queries:
                session.remark(
                    f"{zone} had {queries:,} {'query' if queries == 1 else 'queries'} in the last day."
                )
