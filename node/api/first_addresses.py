"""Looks up the new host names of a write before it is proposed, so that its names are answered from the start.

The dispatcher does this for every command, after it has checked the client's rights. Handlers need not know of it.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from node.api.context import ApiContext
from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.api_types.writes import MissingAddresses
from node.cluster.private_addresses import describe_cures, discards_private, find_private
from node.health.service import Alias, Service, host_names
from node.probe.hosts.host_lookups import NO_PERMITTED_ADDRESS, HostLookup, HostResult
from node.state.apply.aliases import LIMITED_ALIASES_MAX, iter_written_aliases, read_alias
from node.state.host_targets import find_target, names_to_look_up
from node.state.machine import apply_entry
from node.state.model.command import BatchCommand, Command, Entry, PutEndpoint, PutService, RecordsCommand
from node.state.model.token_scopes import whole_zones
from node.state.publishers import find_publisher, published_addresses
from node.state.state import State
from node.zone.name import Name, format_name, from_text, iter_ancestors
from node.zone.rrset import AAAA, CNAME, A

TIMEOUT_S = 1.8
"""Seconds for one name."""
DEADLINE_S = 2.0
"""Seconds for all names of a command. They are part of the time that a write waits for its commit."""


class _NewNames(NamedTuple):
    """A step that names hosts for the first time."""

    position: int
    step: PutService | PutEndpoint | RecordsCommand
    definition: Service | Alias
    """For ``PutEndpoint``, the service with only that endpoint. For records, one ALIAS."""
    names: tuple[str, ...]

    @property
    def is_limited(self) -> bool:
        """Whether the step itself limits its host names, even if an administrator sends it."""
        return self.step.is_limited or (not isinstance(self.step, PutEndpoint) and bool(self.step.limited))


async def add_first_addresses(
    context: ApiContext, identity: Identity, command: Command, *, brings_data_back: bool = False
) -> tuple[Command, list[MissingAddresses]]:
    """Return the command with the addresses of its new host names, and the names that lack some.

    Raises ``Problem`` for a loop, for too many ALIAS records, if a name that has addresses now would lose them, and if
    a public zone would get only private ones. An undo or a restore (``brings_data_back``) keeps those.
    """
    steps = list(command.steps) if isinstance(command, BatchCommand) else [command]
    state = context.state().whole
    writable_zones = whole_zones(identity.scopes)
    if identity.has_small_budget:
        _require_few_aliases(state, steps)

    changes = list(_iter_new_names(state, steps, writable_zones))
    if not changes:
        return command, []

    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + DEADLINE_S
    lookups = await _look_up_all(context, changes, is_limited=identity.is_limited)

    # The zones of the same write will answer for their names, which no resolver knows yet.
    new_zones = {zone for step in steps for zone in step.own_zones() if zone not in state.zones}
    missing: list[MissingAddresses] = []
    refusals = []
    first: dict[int, dict[str, HostResult]] = {}
    zones_after = state
    if any(map(_has_private, lookups.values())):  # that is rare, and the trial is not free
        zones_after = await asyncio.to_thread(_with_zones_after, context, state, command)
    for change in changes:
        is_limited = identity.is_limited or change.is_limited
        results = _derive_results(context, change, lookups, is_limited=is_limited)
        for name, public in _find_public_results(zones_after, change.definition, results).items():
            if not public.private_address:
                results[name] = public
            elif not brings_data_back:
                zone = change.definition.zone
                cures = describe_cures(state, zone, is_new=zone in new_zones and zone in zones_after.zones)
                refusals.append(_refuse_private(change.definition, name, public.private_address, cures))
        first.setdefault(change.position, {}).update(
            (name, result) for name, result in results.items() if result.addresses
        )
        failures = list(_iter_failures(change.definition, results, lookups, new_zones, is_limited=is_limited))
        missing += failures
        if refusal := _find_refusal(state, change, results, failures, writable_zones):
            refusals.append(refusal)

    if identity.is_limited and (missing or refusals):
        # An internal name is answered sooner than one that does not exist. The client must not see that.
        await asyncio.sleep(deadline_s - loop.time())
    if refusals:
        raise refusals[0]

    for position, results in first.items():
        addresses = tuple((name, result.addresses) for name, result in results.items())
        ttls = tuple((name, result.ttl) for name, result in results.items() if result.ttl is not None)
        steps[position] = replace(steps[position], first_addresses=addresses, first_ttls=ttls)
    return replace(command, steps=tuple(steps)) if isinstance(command, BatchCommand) else steps[0], missing


def _has_private(lookup: HostLookup) -> bool:
    return any(find_private(family.addresses) for family in lookup.families.values())


def _find_public_results(
    state: State, definition: Service | Alias, results: Mapping[str, HostResult]
) -> dict[str, HostResult]:
    """Return those results that have private addresses which the zone must not get, each without them."""
    return {
        name: result.without_private()
        for name, result in results.items()
        if find_private(result.addresses or ()) and discards_private(state, definition, name)
    }


def _with_zones_after(context: ApiContext, state: State, command: Command) -> State:
    """Return the State with the zones and targets that a command leaves: it may create one, or change its setting."""
    entry = Entry(command, context.cluster.now_ms(), allow_empty=True)
    after = apply_entry(state, state.index + 1, entry, context.cluster.keyring).state
    return replace(state, zones=after.zones, zone_metadata=after.zone_metadata, targets=after.targets)


def _refuse_private(definition: Service | Alias, name: str, address: str, cures: str) -> Problem:
    detail = (
        f"{format_name(definition.fqdn)} cannot point to {name}: the resolvers of the nodes give it "
        f"the private address {address}, which visitors from the Internet cannot reach"
    )
    return Problem("conflict", detail, cures)


def _require_few_aliases(state: State, steps: list[Command]) -> None:
    """Raise ``Problem`` before thousands of names are looked up for a change that its budget would refuse."""
    aliases = (
        alias
        for step in steps
        if isinstance(step, RecordsCommand)
        for alias in iter_written_aliases(state, step)
    )
    if next(islice(aliases, LIMITED_ALIASES_MAX, None), None) is not None:
        detail = f"this client can add or change at most {LIMITED_ALIASES_MAX} ALIAS records at once"
        raise Problem("invalid", detail, "add them in several changes or imports, or ask an administrator")


def _iter_new_names(
    state: State, steps: list[Command], writable_zones: tuple[Name, ...] | None
) -> Iterator[_NewNames]:
    written: dict[Name, Service] = {}
    definitions: Iterable[Service | Alias]
    for position, step in enumerate(steps):
        if isinstance(step, PutService):
            written[step.service.fqdn] = step.service
            definitions = [step.service]
        elif isinstance(step, PutEndpoint) and (step.fqdn in written or step.fqdn in state.services):
            present = written.get(step.fqdn) or state.services[step.fqdn].service
            definitions = [replace(present, endpoints=(step.endpoint,), fallback=())]
        elif isinstance(step, RecordsCommand):
            aliases = iter_written_aliases(state, step)
            definitions = filter(None, (read_alias(step.zone, alias) for alias in aliases))
        else:
            continue
        for definition in definitions:
            if host_names(definition) and (names := names_to_look_up(state, definition, writable_zones)):
                yield _NewNames(position, step, definition, names)


async def _look_up_all(
    context: ApiContext, changes: list[_NewNames], *, is_limited: bool
) -> dict[str, HostLookup]:
    """Look up each name once. Those that do not get their turn within the deadline have an error."""
    lookups = {
        name: HostLookup(
            from_text(name),
            is_limited,
            {change.definition.fqdn: change.definition.zone},
            error="the lookup took too long",
        )
        for change in changes
        for name in change.names
    }
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(DEADLINE_S):
            await asyncio.gather(
                *(
                    context.main_loop.run(context.prober.lookups.run(lookup, TIMEOUT_S))
                    for lookup in lookups.values()
                )
            )
    return lookups


def _derive_results(
    context: ApiContext, change: _NewNames, lookups: Mapping[str, HostLookup], *, is_limited: bool
) -> dict[str, HostResult]:
    """Return what the service or ALIAS of a change may use of each lookup."""
    sources: dict[str, tuple[Name, ...]] = {}
    for host in () if is_limited else host_names(change.definition):
        target = find_target(context.state().whole, host, None)
        sources[target.lookup] = (*sources.get(target.lookup, ()), *target.names)
    return {
        name: context.prober.lookups.derive_result(
            lookups[name],
            change.definition.fqdn,
            family=change.definition.family,
            is_limited=is_limited,
            sources=sources.get(name, ()),
        )
        for name in change.names
    }


def _iter_failures(
    definition: Service | Alias,
    results: Mapping[str, HostResult],
    lookups: Mapping[str, HostLookup],
    new_zones: set[Name],
    *,
    is_limited: bool,
) -> Iterator[MissingAddresses]:
    for name, result in results.items():
        # A service of one family does not need the lookup of the other one.
        error = lookups[name].error if definition.family == "both" or result.addresses is None else ""
        if (error or not result.addresses) and new_zones.isdisjoint(iter_ancestors(from_text(name))):
            yield _describe_failure(definition, name, result, error, is_limited=is_limited)


def _find_refusal(
    state: State,
    change: _NewNames,
    results: Mapping[str, HostResult],
    failures: list[MissingAddresses],
    writable_zones: tuple[Name, ...] | None,
) -> Problem | None:
    """Return the error for a change that makes a loop, or loses the present addresses."""
    definition = change.definition
    for name, result in results.items():
        if result.problem not in ("", NO_PERMITTED_ADDRESS):
            detail = f"{format_name(definition.fqdn)} cannot point to {name}: {result.problem}"
            return Problem("conflict", detail, "point to a name that has its own addresses")
    if (
        failures
        and not isinstance(change.step, PutEndpoint)
        and _leaves_gap(state, definition, results, writable_zones)
    ):
        detail = f"{failures[0].fqdn}: {failures[0].text}, so the current addresses would be lost"
        return Problem("conflict", detail, "correct the name, or try again when it resolves")
    return None


def _describe_failure(
    definition: Service | Alias, name: str, result: HostResult, error: str, *, is_limited: bool
) -> MissingAddresses:
    """Describe why a host name lacks addresses.

    For a limited client every cause counts as a failure, because it must not learn why a name has no address.
    """
    if is_limited and result.addresses:
        text = f"not all addresses of {name} could be looked up"
    elif is_limited:
        text = f"no address was found for {name} that this client may use"
    elif error:
        text = f"{name} could not be looked up ({error})"
    elif result.problem:
        text = f"{name}: {result.problem}"
    else:
        text = f"{name} has no address" + (
            "" if definition.family == "both" else f" in the family {definition.family}"
        )
    return MissingAddresses(format_name(definition.fqdn), name, text, is_failure=is_limited or bool(error))


def _leaves_gap(
    state: State,
    definition: Service | Alias,
    results: Mapping[str, HostResult],
    writable_zones: tuple[Name, ...] | None,
) -> bool:
    """Return whether the name has records now, and after failed lookups would have none, or lose a family."""
    parts: Iterable[Service | Alias] = [definition]
    if isinstance(definition, Service):
        parts = (replace(definition, endpoints=(endpoint,), fallback=()) for endpoint in definition.endpoints)
    addresses: list[str] = []
    for part in parts:
        names = names_to_look_up(state, part, writable_zones)
        if not names:  # an IP address, a name of our own, or one that it already has
            return False
        addresses += results[names[0]].addresses or ()
    zone = state.zones.get(definition.zone)
    stored = find_publisher(state, definition.fqdn)
    present = set()
    if stored is not None:  # its zone may be on a push target only
        present = _record_types(published_addresses(stored))
    elif zone is not None:
        present = {type_ for type_ in (A, AAAA, CNAME) if zone.get(definition.fqdn, type_) is not None}
    if not addresses:
        return bool(present)
    return not present - {CNAME} <= _record_types(addresses)


def _record_types(addresses: Iterable[str]) -> set[int]:
    return {AAAA if ":" in address else A for address in addresses}
