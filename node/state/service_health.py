"""How a service is, judged by what DNS answers. The status, lists, metrics, explanations and pages all show this.

``ServiceState.is_down`` is only one of the inputs. It says whether the log has an outage open, and so is false for a
name whose servers are all drained. Nothing here runs the selection again, so a caller may ask for all services.
"""

from collections.abc import Collection, Iterable

from node.health.endpoint_texts import endpoint_labels
from node.health.selection import WITHDRAWN
from node.health.terms import is_ipv6
from node.state.endpoints import (
    counted_states,
    dead_published,
    drained_keys,
    effective_overrides,
    endpoint_names,
    is_uncheckable,
    iter_shared_addresses,
    unhealthy_keys,
)
from node.state.event_values import format_some
from node.state.explanation_types import SEVERITY_OF_CONDITION, Condition, ServiceHealth
from node.state.host_explanation import host_status
from node.state.state import EndpointState, ServiceState, addresses_of, published_addresses, published_hosts
from node.util.text import pluralize
from node.zone.name import format_name

_STATEMENTS: dict[Condition, str] = {
    "maintenance": "is in maintenance",
    "degraded": "is degraded",
    "unused": "has no endpoints",
    "fallback": "is not served by its endpoints",
    "overridden": "has drained or forced endpoints",
    "checking": "is not checked yet",
    "up": "is up",
}


def assess_service(stored: ServiceState) -> ServiceHealth:
    """Return how a service is."""
    fqdn = format_name(stored.service.fqdn)
    if is_plainly_up(stored):
        return ServiceHealth("up", "ok", f"{fqdn} is up")

    facts = _Facts(stored)
    condition, statement = _find_outage(facts) or _find_lesser_condition(facts)
    return ServiceHealth(
        condition,
        SEVERITY_OF_CONDITION[condition],
        f"{fqdn} {statement}",
        has_address=bool(facts.answer),
        fallback=facts.fallback,
        failed=facts.failed,
        dead=facts.dead,
        awaited=facts.awaited,
    )


def is_plainly_up(stored: ServiceState) -> bool:
    """Return whether all endpoints are up, and nothing else needs a look. This shortcut covers most services."""
    if stored.overrides or stored.maintenance or stored.is_down or not stored.endpoints:
        return False
    for _, row in stored.endpoints:
        if row.verdict != "up" or row.hold or row.is_new:
            return False
    for host in stored.hosts.values():
        if host.unresolved_ms or host.awaits_verdict or not host.addresses:
            return False
    may_withhold_ipv4 = stored.service.mode == "active-standby" and stored.hosts
    return not (may_withhold_ipv4 and all(map(is_ipv6, published_addresses(stored))))


class _Facts:
    """What visitors get from a service, and what its endpoints have to do with that."""

    def __init__(self, stored: ServiceState) -> None:
        self.stored = stored
        self.rows = counted_states(stored)
        self.overrides = effective_overrides(stored)
        self.withdrawn = {key for key, override in self.overrides.items() if override.kind in WITHDRAWN}
        self.judged = {key: row for key, row in self.rows.items() if key not in self.overrides}
        # The addresses of a pool that is down and waits have no verdict.
        self.failed = tuple(
            key for key, row in self.judged.items() if row.verdict == "down" or self._is_of_dead_pool(row)
        )
        self.answer = _find_answer(stored)
        self.fallback = self._find_fallback()
        self.dead = tuple(dead_published(stored)) if self.failed else ()
        # No verdict makes the fallback of a pool count as up.
        pools = {name for name, host in stored.hosts.items() if host.is_fallback}
        self.awaited = stored.awaited or tuple(
            key
            for key, row in self.judged.items()
            if row.verdict == "undecided" and not is_uncheckable(row) and (row.host or key) not in pools
        )

    def _is_of_dead_pool(self, row: EndpointState) -> bool:
        return row.verdict == "undecided" and row.host != "" and self.stored.hosts[row.host].is_down

    def _find_fallback(self) -> tuple[str, ...]:
        """Return the part of the answer that is a fallback: the service's own, or that of a pool."""
        stored = self.stored
        keys: set[str] = set()
        if stored.service.fallback and not stored.fail_open:
            for key in stored.service.fallback_keys:
                keys.update((key, *addresses_of(stored, key)))
            # A fallback that is also an endpoint may be in DNS because it works.
            keys -= self.rows.keys() - self.withdrawn - unhealthy_keys(stored)
        for name, host in published_hosts(stored).items():
            if host.is_fallback:
                keys.update((name, *host.addresses))
        return tuple(key for key in self.answer if key in keys)

    def name(self, keys: Iterable[str]) -> str:
        """Write the first of these endpoints, by their names if they have any."""
        return format_some(endpoint_labels(keys, endpoint_names([self.stored])))


def _find_answer(stored: ServiceState) -> tuple[str, ...]:
    """Return the addresses in DNS, or those targets of the CNAME that lead to any."""
    if stored.service.answer != "cname":
        return published_addresses(stored)
    # Kept addresses do not help: clients look the name up themselves.
    hosts = published_hosts(stored)
    return tuple(name for name, host in hosts.items() if not (host.unresolved_ms or host.is_empty))


def _find_outage(facts: _Facts) -> tuple[Condition, str] | None:
    """Return the condition and the words for it, if visitors get no address, or not one that works."""
    stored = facts.stored
    if stored.is_in_maintenance:
        # Failures are expected then. Only the answer counts.
        if facts.dead:
            kept = facts.name(facts.dead)
            return "failing", f"is in maintenance, which keeps endpoints in DNS that are down: {kept}"
    elif stored.is_down:
        return "ipv4_down" if stored.is_only_ipv4_down else "down", _describe_outage(facts)
    elif facts.dead or stored.fail_open:  # ``when_down`` can keep dead IPv6 addresses
        return "failing", f"is failing: {_count_failed(facts)}; fail-open keeps {facts.name(facts.dead)} in DNS"
    elif not facts.answer and (name := _find_failed_lookup(facts)):
        return "down", f"has no address for its clients, because {name} has none"
    elif text := _describe_withheld_ipv4(facts):
        return "ipv4_down", f"is down for IPv4: {text}"

    if facts.answer or not stored.endpoints:
        return None
    is_deliberate = facts.withdrawn.issuperset(facts.rows)
    cause = "every endpoint is drained or forced down" if is_deliberate else "no endpoint in use has one in DNS"
    return "no_address", f"has no address: {cause}"


def _describe_outage(facts: _Facts) -> str:
    stored = facts.stored
    answer = facts.answer
    for_ipv4 = ""
    nothing = "no address is published"
    # Endpoints that an operator has withdrawn may be up.
    cause = "every endpoint in use is down" if facts.overrides else "every endpoint is down"
    if stored.is_only_ipv4_down:
        answer = tuple(key for key in answer if not is_ipv6(key))
        for_ipv4 = " for IPv4"
        nothing = "A queries get no address"
        cause = "no healthy IPv4 endpoint is in DNS"
    elif stored.service.when_down == "last_good" and any(addresses_of(stored, key) for key in facts.failed):
        nothing += ", because last_good does not move to a server that may be a replica"

    unchecked = [key for key in stored.awaited if key in answer and key not in facts.fallback]
    if unchecked:
        wait = f"it publishes {facts.name(unchecked)} unchecked, and waits for a first verdict"
        return f"is still down{for_ipv4}: {wait}"

    effect = nothing
    if not set(facts.fallback).isdisjoint(answer):
        effect = describe_fallback(facts.fallback)
    elif answer:
        effect = f"{facts.name(answer)} {'stays' if len(answer) == 1 else 'stay'} published"
    if awaited := [key for key in stored.awaited if key not in facts.fallback]:
        return f"is still down{for_ipv4}: it waits for a first verdict on {facts.name(awaited)}; {effect}"
    return f"is down{for_ipv4}: {cause}; {effect}"


def _find_failed_lookup(facts: _Facts) -> str:
    """Return a host name that should give the service addresses, but does not resolve; empty if there is none."""
    stored = facts.stored
    hosts = published_hosts(stored) if stored.service.answer == "cname" else stored.hosts
    failing = (name for name, host in hosts.items() if host_status(host) != "resolved")
    return next((name for name in failing if name not in facts.withdrawn), "")


def _describe_withheld_ipv4(facts: _Facts) -> str:
    """Say that there is no A record because the IPv4 address of the active host name is a standby endpoint.

    Before format 5, the selection takes such a name for one that has only IPv6 by design, so it is not ``is_down``.
    """
    stored = facts.stored
    if stored.service.mode != "active-standby" or not all(map(is_ipv6, facts.answer)):
        return ""
    priorities = {endpoint.key: endpoint.priority for endpoint in stored.service.endpoints}
    for endpoint, address in iter_shared_addresses(stored):
        is_standby = priorities.get(address, 0) > endpoint.priority
        if is_standby and not is_ipv6(address) and address not in drained_keys(stored):
            return (
                f"{address} of {endpoint.key} is not published, as it is also a standby; "
                f"remove the endpoint {address}, or drain {endpoint.key}"
            )
    return ""


def _find_lesser_condition(facts: _Facts) -> tuple[Condition, str]:
    """Return the condition and the words for it, if there is no outage."""
    stored = facts.stored
    remarks = []
    if facts.failed:
        remarks.append(_count_failed(facts))
    if facts.fallback:
        remarks.append(describe_fallback(facts.fallback))
    unresolved = [name for name, host in stored.hosts.items() if host.unresolved_ms]
    if unresolved:
        remarks.append(f"{unresolved[0]} does not resolve")
    # Other holds end by themselves. This one leaves the service on its other endpoints until somebody acts.
    held = [key for key, row in facts.judged.items() if row.is_waiting and row.verdict != "down"]
    needs_operator = bool(held) and stored.service.failback.kind == "manual"
    if needs_operator:
        remarks.append(f"an operator must fail back to {facts.name(held)}")
    if facts.awaited:
        remarks.append(f"it waits for a first verdict on {facts.name(facts.awaited)}")

    condition: Condition = "up"
    if stored.is_in_maintenance:
        condition = "maintenance"
    elif facts.failed or unresolved or needs_operator:
        condition = "degraded"
    elif not stored.endpoints:
        condition = "unused"
    elif facts.fallback:
        condition = "fallback"
    elif facts.overrides:
        condition = "overridden"
    elif not any(row.verdict == "up" for key, row in facts.rows.items() if key in facts.answer):
        condition = "checking"
    statement = _STATEMENTS[condition]
    return condition, f"{statement}: {'; '.join(remarks)}" if remarks else statement


def describe_fallback(fallback: Collection[str]) -> str:
    """Say that the ``fallback`` of a ``ServiceHealth`` is in DNS."""
    return f"the fallback {format_some(list(fallback))} answers"


def _count_failed(facts: _Facts) -> str:
    return f"{len(facts.failed)} of {pluralize(len(facts.judged), 'endpoint is', 'endpoints are')} down"
