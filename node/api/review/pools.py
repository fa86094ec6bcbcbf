"""Advice about fallbacks and pools that would publish what the operator does not expect."""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.health.service import Endpoint
from node.state.endpoints import (
    checked_service,
    current_selection,
    drained_keys,
    is_checked_by_address,
)
from node.state.event_values import format_some
from node.state.model.command import (
    named_services,
)
from node.state.state import (
    ServiceState,
    State,
)
from node.util.cancellation import until_cancelled
from node.util.shell import quote_word
from node.zone.name import Name, format_name


def iter_fallback_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if a command drains an endpoint that is also the fallback, or makes a drained one the fallback."""
    for fqdn in until_cancelled(sorted(named_services(outcome.command))):
        if keys := _find_drained_fallbacks(outcome.after, fqdn) - _find_drained_fallbacks(outcome.before, fqdn):
            yield (
                f"{format_name(fqdn)}: in spite of the drain, {format_some(sorted(keys))} will be published as the "
                "fallback whenever no other endpoint is up; to prevent that, change the fallback"
            )


def _find_drained_fallbacks(state: State, fqdn: Name) -> set[str]:
    stored = state.services.get(fqdn)
    if stored is None:
        return set()
    return drained_keys(stored).intersection(checked_service(stored).fallback_keys)


def iter_pool_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if a command lets a pool (a service that is an endpoint of another) displace a healthy standby.

    A risk that was there before is not repeated.
    """
    visible = outcome.visible
    fqdns: set[Name] = set()
    for fqdn in named_services(outcome.command):
        fqdns.add(fqdn)
        fqdns.update(visible.whole.watchers.get((fqdn, "name"), ()))
    for fqdn in until_cancelled(sorted(fqdns)):
        yield from sorted(set(_iter_pool_risks(visible, fqdn)) - set(_iter_pool_risks(outcome.before, fqdn)))


def _iter_pool_risks(state: State, fqdn: Name) -> Iterator[str]:
    outer = state.services.get(fqdn)
    if outer is None:
        return
    for endpoint, pool in _iter_pools_with_standby(state, outer):
        name = format_name(fqdn)
        if pool.service.when_down == "fallback":
            yield (
                f"if all endpoints of {endpoint.key} are drained, {name} publishes that pool's fallback even "
                f"though it has other healthy endpoints; set the fallback on {name} instead"
            )
            if endpoint.key in outer.published and not current_selection(pool).in_use:
                yield (
                    f"{name} now publishes the fallback of {endpoint.key}, which has no endpoint in use; "
                    f"if another endpoint is up, run: qdns endpoint drain {quote_word(f'{name}/{endpoint.key}')}"
                )
        # A pool without a check adds no addresses when it recovers, and needs the check of the outer service.
        is_checked_twice = pool.service.check.kind != "none" and is_checked_by_address(outer.service, endpoint)
        if outer.service.failback.kind == "manual" and is_checked_twice:
            yield (
                f"{name} can return to {endpoint.key} without the manual failback, because both have a check; "
                f"put all its servers into pools with checks, and give {name} --check none"
            )


def _iter_pools_with_standby(state: State, outer: ServiceState) -> Iterator[tuple[Endpoint, ServiceState]]:
    """Yield the endpoints that are services, except one that is the last resort."""
    endpoints = outer.service.endpoints
    for endpoint in endpoints:
        host = outer.hosts.get(endpoint.key)
        if host is None or host.publisher is None or host.publisher not in state.services:
            continue
        if sum(other.priority >= endpoint.priority for other in endpoints) > 1:
            yield endpoint, state.services[host.publisher]
