"""Computes how long resolvers may keep former answers. The client sleeps that long; the node does not."""

import asyncio
import time
from collections.abc import Collection, Iterable, Sequence
from math import ceil, inf

from node.api.context import ApiContext
from node.api.waiting import all_servers
from node.api_types.caches import CacheWait, ServedRecord, ServerUse
from node.api_types.confirmations import Confirmation
from node.api_types.times import format_time
from node.health.selection import SERVICE_TYPES, WITHDRAWN
from node.health.service import HostName, parse_server
from node.state.endpoints import counted_states, why_needed
from node.state.event_values import format_some
from node.state.exposure import (
    Exposure,
    find_bypasses,
    find_exposure,
    find_publications,
    iter_former_records,
    may_be_withdrawn,
    server_bytes,
)
from node.state.model.command import Command
from node.state.publishers import find_publisher
from node.state.state import FormerRecord, ServiceState, State
from node.state.write_caches import WriteScope, find_scope, find_write_records
from node.util.capacity import Holder
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import AAAA, ANY, A, type_to_text
from raft.consensus.clocks import AGREEMENT_S, OFFSET_S_MAX
from raft.proposal import Committed

RECORDS_MAX = 20
"""Records in a response."""
MARGIN_MS = 1_000
"""Resolvers count whole seconds, and servers get a change a moment after the time of its entry."""
RETURN_MARGIN_MS = 60_000
"""A server whose drain ends sooner than this is not safe to switch off."""
LATE_S = 3.0
"""A confirmation that takes longer has waited for a server that was behind."""


async def confirm(
    context: ApiContext,
    client: str,
    zones: Collection[Name] | None,
    services: Collection[Name] = (),
    wait_s: float = inf,
) -> Confirmation:
    """Call ``all_servers.confirm``, and remember for later waits whether a server was behind."""
    state = context.state()
    started_s = time.monotonic()
    confirmation = await all_servers.confirm(context, client, zones, services, wait_s)
    known = {*state.zones, *state.former_records} if zones is None else zones
    if confirmation.unconfirmed or time.monotonic() - started_s > LATE_S:
        context.delays.note_unconfirmed(known)
    if not confirmation.unconfirmed:
        context.delays.note_confirmed(state.whole, known, context.cluster.now_ms())
    return confirmation


def _measure(
    context: ApiContext,
    rows: Iterable[FormerRecord],
    *,
    own_index: int = 0,
    margin_ms: int = MARGIN_MS,
) -> CacheWait:
    """Return how long resolvers may keep these rows. Those from ``own_index`` on count with their whole TTL."""
    now_ms = context.cluster.now_ms()
    clock = context.cluster.status().clock
    # A node whose clock is 4 s behind dates its entries 4 s early. One that is far off uses the time of the majority.
    lags_s = [-offset_s for offset_s in clock.offsets_s.values() if -offset_s <= AGREEMENT_S + OFFSET_S_MAX]
    lag_ms = int(1000 * max([0, *lags_s]))
    ends_ms: dict[tuple[Name, int], tuple[int, int]] = {}
    for row in rows:
        # No row lasts longer than its TTL from now, whatever a clock said.
        end_ms = now_ms + 1000 * row.ttl
        if clock.is_agreed and not 0 < own_index <= row.index:
            late_ends_ms = (at_ms + 1000 * row.ttl for at_ms in context.delays.iter_arrivals_ms(row))
            end_ms = min(end_ms, lag_ms + max([row.until_ms, *late_ends_ms]))
        key = row.name, row.type
        ends_ms[key] = max((end_ms + margin_ms, row.ttl), ends_ms.get(key, (0, 0)))
    until_ms = max((end_ms for end_ms, _ in ends_ms.values()), default=0)
    cached = sorted((-end_ms, *key, ttl) for key, (end_ms, ttl) in ends_ms.items() if end_ms > now_ms)
    records = [
        ServedRecord(format_name(name), type_to_text(type_), ttl)
        for _, name, type_, ttl in cached[:RECORDS_MAX]
    ]
    return CacheWait(max(0, ceil((until_ms - now_ms) / 1000)), format_time(until_ms), records)


def find_use(context: ApiContext, server: str, after_index: int = 0) -> ServerUse:
    """Return where an address or host name is in use; if ``server`` is empty, all cached former records.

    Run it in a thread.

    Changes up to ``after_index`` are left out. Raises ``ValueError``.
    """
    state = context.state()
    all_rows = [] if server else [row for _, row in iter_former_records(state)]
    exposure = (
        find_exposure(state, server)
        if server
        else Exposure(published=[], former=all_rows, zones=set(), services={}, own_addresses=[], twins=[])
    )

    published = exposure.published[:RECORDS_MAX]
    services = sorted(exposure.services.items())
    rows = [row for row in exposure.former if row.index > after_index]
    folded_zones = {row.name for row in exposure.former if row.type == ANY}
    hosts = {
        format_name(row.name)
        for row in published
        if row.type in (A, AAAA) and not find_publisher(state, row.name)
    }

    ends_ms = {fqdn: _find_return_ms(state.services[fqdn], keys) for fqdn, keys in services}
    now_ms = context.cluster.now_ms()

    return ServerUse(
        str(parse_server(server)) if server else "",
        state.index,
        [ServedRecord(format_name(row.name), type_to_text(row.type), row.ttl) for row in published],
        published_count=len(exposure.published),
        is_remembered=any(row.type != ANY for row in rows),
        cached=_measure(context, rows),
        own_addresses=exposure.own_addresses,
        zones=sorted(map(format_name, exposure.zones | folded_zones)) if exposure.zones else [],
        registrations={host: format_name(fqdn) for fqdn, keys in services for host in keys & hosts},
        needed_by={
            format_name(fqdn): reason
            for fqdn, keys in services
            if (
                reason := why_needed(state.services[fqdn], keys)
                or _describe_early_return(ends_ms[fqdn], now_ms)
            )
        },
        twins=exposure.twins,
        unchecked=_describe_unchecked(context, exposure.zones),
        returns_at=format_time(min(filter(None, ends_ms.values()), default=0)),
    )


def _find_return_ms(stored: ServiceState, keys: Collection[str]) -> int:
    """Return when the first of these endpoints is no longer withdrawn by any override; 0 if no timer does that."""
    overrides = dict(stored.overrides)
    returns_ms = []
    for key, health in counted_states(stored).items():
        applying = filter(None, map(overrides.get, (key, health.host))) if key in keys else ()
        ends_ms = [part.until_ms for override in applying for part in override.parts if part.kind in WITHDRAWN]
        if ends_ms and all(ends_ms):
            returns_ms.append(max(ends_ms))
    return min(returns_ms, default=0)


def _describe_early_return(return_ms: int, now_ms: int) -> str:
    """Return a reason for ``ServerUse.needed_by`` if there is too little time to switch the server off."""
    if not 0 < return_ms < now_ms + RETURN_MARGIN_MS:
        return ""
    return (
        f"its drain or force ends at {format_time(return_ms)}, in under a minute, and then it can return to DNS"
    )


def _describe_unchecked(context: ApiContext, zones: Iterable[Name]) -> str:
    """Return where else a server may be published; empty if nowhere."""
    sentences = []
    if context.has_zone_view:  # whether other zones exist or use the server must not show
        sentences.append("Only your zones were checked; others may still use it.")
    if context.state().whole.targets:
        sentences.append("The other records of the push targets, and their secondaries, were not checked.")
    if warning := all_servers.describe_unchecked_servers(context, zones):
        sentences.append(f"{warning.capitalize()}.")
    return " ".join(sentences)


def find_withdrawn_use(context: ApiContext, words: str) -> ServerUse | None:
    """Return the use of the server that a search names, if it is out of DNS. Run it in a thread.

    Most host names in a search are not servers, so they count only if former records led to them.
    """
    try:
        is_host = isinstance(parse_server(words), HostName)
    except ValueError:
        return None
    former_servers = (row.server for _, row in iter_former_records(context.state()))
    if is_host and server_bytes(words) not in former_servers:
        return None
    if not is_host and not may_be_withdrawn(context.state(), words):
        return None
    use = find_use(context, words)
    return use if use.zones and not use.published else None


async def confirm_unused(
    context: ApiContext, holder: Holder, use: ServerUse, wait_s: float = inf
) -> dict[str, str] | None:
    """Catch up with the leader, and confirm the changes of a server. Read its use again afterwards.

    Returns ``Confirmation.unconfirmed``, or None if it asked nobody.
    """
    if context.confirmations.take(holder):  # the search has its results also without a confirmation
        return None
    try:
        outcome = await context.main_loop.run(context.cluster.read_index(LATE_S))
        if not isinstance(outcome, Committed):
            return {"the leader": outcome.detail}
        zones = set(map(from_text, use.zones))
        return (await confirm(context, holder.name, zones, wait_s=wait_s)).unconfirmed
    finally:
        context.confirmations.release(holder)


def measure_endpoint(context: ApiContext, stored: ServiceState, key: str) -> CacheWait:
    """Return how long resolvers may keep an endpoint under the names of its service's zone."""
    state = context.state()
    former = state.former_records.get(stored.zone)
    servers = {server_bytes(address) for address, row in stored.endpoints if key in (address, row.host)}
    rows = () if former is None else former.rows
    direct = (row for row in rows if row.server in servers or row.type == ANY)
    return _measure(context, (*direct, *find_bypasses(state, [(stored, key)])))


def seconds_until_noticed(context: ApiContext, index: int, command: Command) -> int:
    """Return the seconds until resolvers have forgotten the answers from before a command; see ``find_scope``."""
    state = context.state()
    scope = find_scope(state, index, [command], context.dns.monitor.has_secondaries)
    rows = find_write_records(state, scope, context.cluster.now_ms())
    return _measure(context, rows, own_index=index, margin_ms=0).left_s


def seconds_of_longer_ttl(context: ApiContext, fqdn: Name) -> int:
    """Return for how many seconds resolvers may keep the name of a service with more than its present TTL."""
    state = context.state()
    stored = state.services.get(fqdn)
    if stored is None or stored.zone not in state.former_records:
        return 0
    rows = state.former_records[stored.zone].rows
    longer = [row for row in rows if row.name == fqdn and row.ttl > stored.service.ttl]
    left_s = _measure(context, longer, margin_ms=0).left_s
    return left_s if left_s > stored.service.ttl else 0


def seconds_of_former_addresses(context: ApiContext, zone: Name, name: Name) -> int:
    """Return for how many seconds resolvers may keep former A, AAAA or CNAME records of a name."""
    former = context.state().former_records.get(zone)
    rows = () if former is None else former.rows
    cached = (row for row in rows if row.type == ANY or (row.name == name and row.type in SERVICE_TYPES))
    return _measure(context, cached, margin_ms=0).left_s


async def measure_write(
    context: ApiContext, index: int, commands: Sequence[Command]
) -> tuple[CacheWait, dict[str, str], list[str]]:
    """Return how long caches may keep old answers after a write that all servers have just confirmed.

    See ``find_scope`` for ``index``. An endpoint that the write withdraws may still be published. The second
    value gives the reason for each of its own services that still publishes it, and the third has warnings
    about other names.
    """

    def measure() -> tuple[CacheWait, dict[str, str], list[str]]:
        state = context.state()
        scope = find_scope(state, index, commands, context.dns.monitor.has_secondaries)
        rows = find_write_records(state, scope, context.cluster.now_ms())
        cached = _measure(context, rows, own_index=index)
        return cached, *_find_remaining(state, scope)

    return await asyncio.to_thread(measure)


def _find_remaining(state: State, scope: WriteScope) -> tuple[dict[str, str], list[str]]:
    addresses = {server_bytes(key.address): key.address for key in scope.withdrawn}
    withdrawn = {(key.fqdn, key.address) for key in scope.withdrawn}
    unconfirmed = {}
    warnings = []
    for server, publications in sorted(find_publications(state, addresses).items()):
        address = addresses[server]
        names = sorted({row.name for row in publications})
        others = [format_name(name) for name in names if (name, address) not in withdrawn]
        for name in names:
            if (name, address) in withdrawn:
                unconfirmed[f"service {format_name(name)}"] = f"it still publishes {address}"
        if others:
            warnings.append(f"{address} is still published at {format_some(others)}")
    return unconfirmed, warnings
