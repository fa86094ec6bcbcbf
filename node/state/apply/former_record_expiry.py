"""Drop former records that have long ended; ``node.state.former_records`` describes them."""

from node.state.draft import Draft
from node.state.former_records import after_expiry, needs_expiry
from node.state.model.command import ExpireFormerRecords
from node.state.model.command_base import applies
from node.state.state import Result
from node.zone.budget import charge

EXPIRED_ZONES_MAX = 200
"""Maximum number of zones in one entry."""


@applies(ExpireFormerRecords)
def expire_former_records(draft: Draft, command: ExpireFormerRecords) -> Result:
    """Drop or correct the rows of these zones, if they still need it."""
    for zone in command.zones[:EXPIRED_ZONES_MAX]:
        former = draft.state.former_records.get(zone)
        if former is not None and needs_expiry(former, command.now_ms):
            charge(5 + 2 * len(former.rows))
            draft.put_row("former_records", zone, after_expiry(former, command.now_ms))
    return draft.accepted()
