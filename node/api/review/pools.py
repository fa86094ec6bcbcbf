"""Advice about services that have other services as their endpoints."""

from collections.abc import Iterator

from node.api.review.outcome import Outcome
from node.api.review.services import find_redefined
from node.health.service import Service
from node.state.endpoints import serving_keys
from node.state.event_values import format_some
from node.state.publishers import find_followers
from node.state.state import AliasState, ServiceState, State
from node.state.tree import find_pools, find_users, iter_services
from node.util import format_rules
from node.util.cancellation import until_cancelled
from node.util.shell import quote_word
from node.zone.name import Name, format_name, from_text


def iter_shifted_load_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if an outer service now answers with one server of a pool, beside all servers of another.

    Visitors pick any address of an answer. So the weights of eu take visitors from eu as a whole, and give them to us.
    """
    redefined = find_redefined(outcome.intent.steps)
    state = outcome.visible
    # A pool shifts load only when it gets its selection, so most writes need no look at the services above.
    reweighted = [fqdn for fqdn in redefined if _is_weighted(state, fqdn) != _is_weighted(outcome.before, fqdn)]
    outer_names = find_followers(state.whole, *reweighted).union(redefined)
    for outer in filter(None, map(state.services.get, until_cancelled(sorted(outer_names)))):
        weighted = _find_outnumbered_pools(state, outer)
        if weighted and (old := outcome.before.services.get(outer.service.fqdn)):
            weighted -= _find_outnumbered_pools(outcome.before, old)
        if weighted:
            name = format_name(outer.service.fqdn)
            yield (
                f"each answer of {name} has only one server of {format_some(sorted(weighted))}, because of the "
                "weights there, so its other endpoints get more of the visitors; to set their shares, run "
                f"qdns service set {quote_word(name)} --selection weighted"
            )


def _is_weighted(state: State, fqdn: Name) -> bool:
    stored = state.services.get(fqdn)
    return stored is not None and stored.service.selection != "all"


def _find_outnumbered_pools(state: State, outer: ServiceState) -> set[str]:
    """Return the pools with weights that can be in one answer with an endpoint that has none."""
    service = outer.service
    if not outer.hosts or service.selection != "all" or service.answer == "cname":
        return set()
    weighted = {
        key
        for key, pool in find_pools(state, outer).items()
        if any(inner.service.selection != "all" for inner in iter_services(state, pool))
    }

    together: dict[int, set[str]] = {}
    for endpoint in service.endpoints:
        together.setdefault(endpoint.priority if service.mode == "active-standby" else 1, set()).add(
            endpoint.key
        )
    return {key for keys in together.values() if keys - weighted for key in keys & weighted}


def iter_short_pool_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if a write makes a pool short, and so takes its visitors, as the replacement of a server can."""
    subjects = (event.subject for event in outcome.events if event.kind == "service.records_changed")
    users: dict[str, list[Service]] = {}
    for fqdn in until_cancelled(map(from_text, dict.fromkeys(subjects))):
        old = outcome.before.services.get(fqdn)
        new = outcome.visible.services.get(fqdn)
        if old is not None and new is not None:
            for key in _find_left_short_pools(old, new):
                users.setdefault(key, []).append(new.service)

    for key, services in users.items():
        names = format_some([format_name(service.fqdn) for service in services])
        text = f"{key} has fewer working servers than its min_up, so the visitors of {names} leave it"
        if manual := [service for service in services if service.failback.kind == "manual"]:
            place = quote_word(f"{format_name(manual[0].fqdn)}/{key}")
            text += (
                f"; when it has enough again, they wait for a manual failback: qdns endpoint failback {place}"
            )
        yield text


def _find_left_short_pools(old: ServiceState, new: ServiceState) -> list[str]:
    """An empty pool is left out: whoever drains all of it wants the visitors to leave."""
    short = {key for key, host in new.hosts.items() if host.is_short and not host.is_empty}
    if not short:
        return []
    left = short.intersection(serving_keys(old)).difference(serving_keys(new))
    return sorted(key for key in left if not old.hosts[key].is_short)


def iter_mark_suggestions(outcome: Outcome) -> Iterator[str]:
    """Suggest the key ``pool`` for the pools of a service that a client has just created."""
    state = outcome.visible
    if outcome.intent.is_planned or not format_rules.sees_through_pools(state.format):
        return
    created = (fqdn for fqdn in find_redefined(outcome.intent.steps) if fqdn not in outcome.before.services)
    for outer in filter(None, map(state.services.get, created)):
        keys = {endpoint.key for endpoint in outer.service.endpoints}
        # A service with one endpoint is usually just a second name, as the bare domain is for www.
        pools = [pool for key, pool in find_pools(state, outer).items() if key in keys and len(keys) > 1]
        names = [format_name(pool.service.fqdn) for pool in pools if _may_be_private(state, pool)]
        if names:
            yield (
                f"if nobody visits {format_some(names)} directly, say so for each, and only "
                f"{format_name(outer.service.fqdn)} will decide about pages and drains: "
                f"qdns service set {quote_word(names[0])} --pool"
            )


def _may_be_private(state: State, pool: ServiceState) -> bool:
    """Return whether a service lacks the mark, and would not be public with it."""
    return not pool.service.pool and not any(isinstance(user, AliasState) for user in find_users(state, pool))
