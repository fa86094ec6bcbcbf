"""Compares a push target with its desired records for ``qdns push diff``. It changes nothing."""

import asyncio
import itertools
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import msgspec

from node.push.delivery import (
    WHOLE_ZONE,
    DeliveryOptions,
    Own,
    PushClient,
    PushReplacement,
    RecordKey,
    find_foreign_rdatas,
    find_replacements,
    normalize_rrsets,
    read_present,
    whole_zone,
)
from node.push.desired_rrsets import DesiredRRset, Key, ZonePlan
from node.push.errors import PushError
from node.push.planning import find_size_errors, plan_zones
from node.state.model.command_types import Target
from node.state.publishers import iter_publishers
from node.state.state import State
from node.zone.name import Name
from node.zone.rrset import (
    AAAA,
    A,
    RRset,
    make_rrset,
)


class Comparison(NamedTuple):
    """The result of comparing a target with its desired records. Each item comes with its zone."""

    changes: list[tuple[Name, PushReplacement]]
    """The replacements that a delivery would make or could not make."""
    other_addresses: list[tuple[Name, RRset]]
    """The addresses of other writers at the names of services and ALIAS records. A delivery leaves them there."""


async def _compare_zone(client: PushClient, zone_plan: ZonePlan, own: Own, names: Iterable[Name]) -> Comparison:
    """Compare one zone, whose services and ALIAS records have these names. Raises ``PushError``."""
    zone = zone_plan.zone
    rrsets = await normalize_rrsets(client, zone_plan)
    planned = {desired.key: desired for desired in rrsets}
    # The plan lacks an address family that a service does not use, but clients get such addresses, too.
    address_keys = sorted(itertools.product(names, (A, AAAA)))
    unplanned = [DesiredRRset(*key, 0, ()) for key in address_keys if key not in planned]

    options = DeliveryOptions(0, own)
    failed: dict[Key, PushError] = {}
    present = await read_present(client, zone, (*rrsets, *unplanned), options, failed)
    due = find_replacements(zone, rrsets, present, options, failed)

    other_addresses = []
    for key in address_keys:
        if rrset := present.get(key):
            foreign = find_foreign_rdatas(planned[key], rrset.rdatas, own) if key in planned else rrset.rdatas
            if foreign:
                other_addresses.append((zone, msgspec.structs.replace(rrset, rdatas=foreign)))

    blocked = []
    for desired in rrsets:
        if desired.key in failed:
            wanted = make_rrset(desired.name, desired.type, desired.ttl, desired.rdatas)
            blocked.append(
                PushReplacement(
                    desired.name, desired.type, before=None, after=wanted, problem=str(failed[desired.key])
                )
            )
    return Comparison([(zone, change) for change in (*due, *blocked)], other_addresses)


@contextmanager
def _collect_zone_errors(failed: dict[RecordKey, PushError], zone: Name) -> Iterator[None]:
    """Add errors of one zone to ``failed`` so that other zones continue."""
    try:
        yield
    except PushError as error:
        if error.scope == "target":
            raise
        failed[whole_zone(zone)] = error


async def compare(client: PushClient, state: State, target: Target, seconds: float) -> Comparison:
    """Compare the zones of a target with their desired records. Raises ``PushError``.

    The zones for which ``seconds`` are not enough are listed with that problem.
    """
    names: dict[Name, list[Name]] = {}
    for fqdn, publisher in iter_publishers(state):
        names.setdefault(publisher.zone, []).append(fqdn)

    changes: list[tuple[Name, PushReplacement]] = []
    other_addresses: list[tuple[Name, RRset]] = []
    failed = find_size_errors(state, target)
    zone_plans = await plan_zones(state, target, 0)
    waiting = deque(zone_plans)
    try:
        async with asyncio.timeout(seconds):
            while waiting:
                zone = waiting[0].zone
                with _collect_zone_errors(failed, zone):
                    comparison = await _compare_zone(client, waiting[0], target.ownership, names.get(zone, ()))
                    changes += comparison.changes
                    other_addresses += comparison.other_addresses
                waiting.popleft()
            if not failed and not any(zone_plan.rrsets for zone_plan in zone_plans):
                await _check_reachable(client, state, target)
    except TimeoutError:
        late = PushError("retryable", "deadline", f"it could not be read within {seconds:g} s")
        if not 0 < len(waiting) < len(zone_plans):
            raise late from None
        failed |= {whole_zone(zone_plan.zone): late for zone_plan in waiting}

    if failed and not changes and not waiting:
        raise next(iter(failed.values()))
    changes += [
        (key.zone, PushReplacement(name=key.zone, type=WHOLE_ZONE, before=None, after=None, problem=str(error)))
        for key, error in failed.items()
    ]
    return Comparison(changes, other_addresses)


async def _check_reachable(client: PushClient, state: State, target: Target) -> None:
    """Read from one zone, so that a dead server does not pass for one without differences. Raises ``PushError``."""
    zones = target.zones or sorted(state.zones)
    if not zones:
        raise PushError("permanent", "no-zone", "there are no zones to compare; create one first")
    zone = zones[0]
    try:
        if await client.serial(zone) is None:  # most APIs have no serial, and return None without a request
            await client.read(zone, {(zone, A)})
    except PushError as error:
        # A target without a list of zones need not have this one. Its refusal shows that it is reachable.
        if error.scope == "target" or target.zones:
            raise
