"""The list of outages on the History tab of a service."""

from typing import NamedTuple

from node.api.v1.outages import complete_since, outage_row
from node.api_types.outage_texts import (
    describe_answers,
    describe_duration,
    describe_endpoints,
    describe_missing_end,
)
from node.state.outage_history import find_outages
from node.state.state import State

OUTAGES_SHOWN = 50


class OutageLine(NamedTuple):
    """An outage in the words of ``qdns service history``."""

    start: str | None
    end: str | None
    missing_end: str
    duration: str
    endpoints: str
    answers: str


class OutageList(NamedTuple):
    """The latest outages of a service, newest first."""

    lines: list[OutageLine]
    is_cut: bool
    complete_since: str | None


def list_outages(state: State, service: str, now_ms: int) -> OutageList:
    """Return the outages of a service, whose name has the final dot."""
    outages = find_outages(state, service)
    rows = (outage_row(state, outage, now_ms) for outage in reversed(outages[-OUTAGES_SHOWN:]))
    lines = [
        OutageLine(
            row.start,
            row.end,
            describe_missing_end(row),
            describe_duration(row),
            describe_endpoints(row),
            describe_answers(row),
        )
        for row in rows
    ]
    return OutageList(lines, len(outages) > OUTAGES_SHOWN, complete_since(state, service))
