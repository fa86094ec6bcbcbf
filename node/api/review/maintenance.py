"""Advice about a maintenance that also freezes the names above its service."""

from collections.abc import Iterable, Iterator

from node.api.review.outcome import Outcome
from node.state.all_kinds import read_command
from node.state.apply.schedule import SCHEDULE
from node.state.event_values import format_some
from node.state.model.command import Command
from node.state.model.command_types import Put, SetMaintenance
from node.state.state import ServiceState, State
from node.state.tree import find_names_above, find_pools
from node.util.shell import quote_word
from node.zone.name import Name, format_name
from node.zone.zone import sort_names


def iter_maintenance_warnings(outcome: Outcome) -> Iterator[str]:
    """Name the services and ALIAS records that would keep the dead servers of a service in maintenance."""
    state = outcome.visible
    fqdns = set(_iter_maintained(outcome.intent.steps))
    for fqdn in sort_names(fqdn for fqdn in fqdns if fqdn in state.services):
        above = {user.definition.fqdn for user in find_names_above(state, state.services[fqdn])} - fqdns
        if not above:
            continue
        services = list(sort_names(name for name in above if name in state.services))
        aliases = sort_names(name for name in above if name in state.aliases)
        names = format_some([format_name(name) for name in (*services, *aliases)])
        drain = _suggest_drain(state, fqdn, [state.services[name] for name in services])
        yield (
            f"during the maintenance of {format_name(fqdn)}, its dead servers also stay in DNS for {names}; "
            f"to move their visitors away, drain instead: {drain}"
        )


def _iter_maintained(steps: Iterable[Command]) -> Iterator[Name]:
    """Yield the services whose maintenance these steps start or plan."""
    for step in steps:
        if isinstance(step, SetMaintenance) and step.on:
            yield step.fqdn
        elif isinstance(step, Put) and step.kind == SCHEDULE.name:
            _, _, change = read_command(step)
            if change.action == "maintenance":
                yield change.fqdn


def _suggest_drain(state: State, fqdn: Name, users: list[ServiceState]) -> str:
    """Return the command that drains the pool where it has an alternative, or else one of its servers."""
    selectors = [
        (format_name(user.service.fqdn), key)
        for user in users
        for key, pool in find_pools(state, user).items()
        if pool.service.fqdn == fqdn
        and len(user.service.endpoints) > 1
        and key not in user.service.fallback_keys
    ]
    if not selectors:
        return f"qdns endpoint drain {quote_word(format_name(fqdn))}/ADDRESS"
    user, key = selectors[0]
    return f"qdns endpoint drain {quote_word(f'{user}/{key}' if len(selectors) == 1 else f'*/{key}')}"
