"""End the outage of a service only with evidence, so that one outage sends one alert.

1. From format 5 on, a service has *evidence* for each family in which it publishes an endpoint that is up, forced up,
   cannot be checked, or has been passed by its pool. A fallback is no evidence. A CNAME counts for both families.
2. From format 4 on, an outage lasts while a published endpoint has no verdict and no published one is up. So does
   fail-open, and likewise a loss of IPv4. An endpoint that a node cannot check is not waited for.
3. From format 5 on, an outage without evidence also lasts while a new endpoint waits for its verdict outside DNS.

For example, the only server is dead, and a replacement is added that still boots. The selection counts it as up,
because it is the visitors' best chance. But if that closed the alert, its first verdict would page again (rule 2).
The same holds if it waits behind a fallback (rule 3).
"""

from collections.abc import Mapping, Sequence

import msgspec

from node.health.selection import Selection
from node.health.terms import FAMILIES, AddressFamily, family_of
from node.state.endpoints import awaited_pool_keys, checked_service, is_uncheckable, split_by_family
from node.state.state import EndpointState, ServiceState
from node.util import format_rules
from node.zone.budget import charge, charge_for_loop


def find_evidence(stored: ServiceState, selection: Selection) -> tuple[AddressFamily, ...]:
    """Rule 1: return ``ServiceState.proven`` for a new selection."""
    charge(len(selection.reasons))
    states = dict(stored.endpoints)
    working = [
        key
        for key, reason in selection.reasons
        if reason in ("up", "forced up") or (reason == "undecided" and _needs_no_verdict(stored, states, key))
    ]
    if stored.service.answer == "cname":
        return FAMILIES if working else ()
    return tuple(sorted({family_of(key) for key in working if key not in stored.hosts}))


def _needs_no_verdict(stored: ServiceState, states: Mapping[str, EndpointState], key: str) -> bool:
    """When a pool fails over, its own check has found the standby up before this service can."""
    state = states[key]
    host = stored.hosts.get(state.host)
    is_passed_by_pool = host is not None and host.publisher is not None and not host.awaits_verdict
    return (is_passed_by_pool and not state.is_new) or _cannot_be_checked(states, key)


def _cannot_be_checked(states: Mapping[str, EndpointState], key: str) -> bool:
    """With a ``probe_address``, only the row of a host name shows that its addresses cannot be checked."""
    state = states[key]
    return is_uncheckable(state) or is_uncheckable(states.get(state.host, state))


def prolong_outage(before: ServiceState, after: ServiceState, selection: Selection) -> ServiceState:
    """Rules 2 and 3: return the service with the outage that it had ``before``, unless its ``selection`` ends that."""
    keys = tuple(endpoint.key for endpoint in checked_service(after).endpoints)
    ipv4_keys, _ = split_by_family(keys)
    awaited: tuple[str, ...] = ()
    if not before.is_only_ipv4_down:
        awaited = _find_awaited(after, selection, keys) or _find_waiting(after, selection, keys)
    awaited_ipv4 = _find_awaited(after, selection, ipv4_keys) if before.has_lost_ipv4 else ()
    if not awaited and not awaited_ipv4:
        return after

    return msgspec.structs.replace(
        after,
        awaited=awaited or awaited_ipv4,
        fail_open=before.fail_open or after.fail_open,
        is_down=True,
        is_only_ipv4_down=not awaited and selection.has_ipv6_left,
        has_lost_ipv4=after.has_lost_ipv4 or bool(awaited_ipv4),
    )


def _find_awaited(stored: ServiceState, selection: Selection, keys: Sequence[str]) -> tuple[str, ...]:
    """Rule 2: return those of these rows that are published and can get a verdict; none if a published one is up."""
    reasons = dict(selection.reasons)
    states = dict(stored.endpoints)
    awaited = []
    for key in keys:
        if reasons[key] in ("up", "forced up"):
            return ()
        if reasons[key] == "undecided" and not _cannot_be_checked(states, key):
            awaited.append(key)
    return tuple(awaited)


def _find_waiting(stored: ServiceState, selection: Selection, keys: Sequence[str]) -> tuple[str, ...]:
    """Rule 3: return those of these rows that stay out of DNS until they get a verdict.

    A verdict from before an undrain does not count.
    """
    if not format_rules.needs_evidence(stored.format) or stored.proven:
        return ()
    reasons = dict(selection.reasons)
    failed = {
        key
        for key, state in charge_for_loop(stored.endpoints, 2)
        if state.verdict == "down" and state.index >= state.undrained_index
    }
    failed -= awaited_pool_keys(stored)
    return tuple(key for key in keys if reasons[key] == "new" and key not in failed)
