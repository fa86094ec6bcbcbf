"""Computes the desired RRsets for an attempt or a comparison, without stalling the event loop."""

from collections.abc import Collection
from functools import partial

from node.push.delivery import RecordKey, whole_zone
from node.push.desired_rrsets import RRSETS_MAX, ZonePlan, desired_rrsets, too_large
from node.push.errors import PushError
from node.state.model.command_types import Target
from node.state.publishers import count_publishers
from node.state.state import State
from node.util.threads import run_in_own_thread
from node.zone.name import Name
from node.zone.zone import Zone

_LARGE = 200
"""Number of RRsets and services above which the plan is computed in a thread."""


async def plan_zones(
    state: State, target: Target, since: int, again: Collection[Name] = (), zones: Collection[Name] = ()
) -> tuple[ZonePlan, ...]:
    """Return the desired RRsets by zone; large states are processed in a thread."""
    size = sum(zone.rrset_count for zone in state.zones.values()) if target.records == "all" else 0
    plan = partial(desired_rrsets, state, target, since, again, zones)
    if size + count_publishers(state) > _LARGE:
        return await run_in_own_thread(target.name, plan)
    return plan()


def find_size_errors(state: State, target: Target) -> dict[RecordKey, PushError]:
    """Return an error for each zone with more RRsets than can be pushed."""
    return {whole_zone(zone): _too_large_error(state.zones[zone]) for zone in too_large(state, target)}


def _too_large_error(zone: Zone) -> PushError:
    text = (
        f"the zone has {zone.rrset_count} RRsets, but at most {RRSETS_MAX} can be pushed; "
        "use a zone transfer instead"
    )
    return PushError("permanent", "too-many", text, scope="zone")
