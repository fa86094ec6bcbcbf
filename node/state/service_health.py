"""How one service is, judged by what DNS answers, without a look into its pools.

This is a step of ``node.state.name_health``. Whatever shows the health of a service asks ``node.state.health_report``.

``ServiceState.is_down`` is only one of the inputs. It says whether the log has an outage open, and so is false for a
name whose servers are all drained. The selection is hardly ever run again, so a caller may ask for all services.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from node.health.endpoint_texts import endpoint_labels
from node.health.selection import WITHDRAWN
from node.health.terms import family_of, is_ipv6
from node.state.apply.hosts import is_meant_for_ipv4
from node.state.endpoints import (
    counted_states,
    current_selection,
    dead_published,
    effective_overrides,
    endpoint_names,
    is_uncheckable,
    iter_shared_addresses,
    split_by_family,
    unhealthy_keys,
)
from node.state.event_values import format_some
from node.state.explanation_types import SEVERITY_OF_CONDITION, Condition, ServiceHealth
from node.state.host_explanation import host_status
from node.state.publishers import addresses_of, published_addresses
from node.state.state import ServiceState, published_hosts
from node.util.object_cache import cache_on_argument
from node.util.text import pluralize
from node.zone.name import format_name


class _Finding(NamedTuple):
    """A condition with its words, as in "www.example.org STATEMENT: REMARK; REMARK"."""

    condition: Condition
    statement: str
    remarks: Sequence[str]


@cache_on_argument
def assess_level(stored: ServiceState) -> ServiceHealth:
    """Return how a service is by its own verdicts. The result has neither ``impact`` nor ``causes``."""
    fqdn = format_name(stored.service.fqdn)
    if is_plainly_up(stored):
        return ServiceHealth("up", "ok", f"{fqdn} is up")

    facts = _Facts(stored)
    condition, statement, remarks = (
        _find_failure(facts) or _find_missing_address(facts) or _find_lesser_condition(facts)
    )
    if facts.fallback:
        remarks = [*remarks, describe_fallback(facts.fallback)]
    text = f"{fqdn} {statement}"
    return ServiceHealth(
        condition,
        SEVERITY_OF_CONDITION[condition],
        f"{text}: {'; '.join(remarks)}" if remarks else text,
        has_address=bool(facts.answer),
        fallback=facts.fallback,
        failed=facts.failed,
        dead=facts.dead,
        awaited=facts.awaited,
    )


def has_only_verdicts(stored: ServiceState) -> bool:
    """Return whether each endpoint has a verdict, and no override, hold or wait stands between that and DNS."""
    if stored.overrides or stored.maintenance:
        return False
    return not any(row.verdict == "undecided" or row.hold or row.is_new for _, row in stored.endpoints)


def is_plainly_up(stored: ServiceState) -> bool:
    """Return whether all endpoints are up, and nothing else needs a look. This shortcut covers most services."""
    if (
        {row.verdict for _, row in stored.endpoints} != {"up"}
        or stored.is_down
        or not has_only_verdicts(stored)
    ):
        return False
    for host in stored.hosts.values():
        if host.unresolved_ms or host.awaits_verdict or host.is_short or not host.addresses:
            return False
    return not all(map(is_ipv6, published_addresses(stored)))


def awaiting_failback(stored: ServiceState) -> list[str]:
    """Return the endpoints that have recovered, but stay on hold until somebody acts. Other holds end by themselves."""
    if stored.service.failback.kind != "manual":
        return []
    overrides = effective_overrides(stored)
    return [
        key
        for key, row in stored.endpoints
        if row.is_waiting and row.verdict != "down" and key not in overrides
    ]


class _Facts:
    """What visitors get from a service, and what its endpoints have to do with that."""

    def __init__(self, stored: ServiceState) -> None:
        self.stored = stored
        self.rows = counted_states(stored)
        self.overrides = effective_overrides(stored)
        self.withdrawn = {key for key, override in self.overrides.items() if override.kind in WITHDRAWN}
        self.judged = {key: row for key, row in self.rows.items() if key not in self.overrides}
        self.answer = find_answer(stored)

        # The addresses of a pool that is down and waits have no verdict, so that of their host name counts.
        all_rows = dict(stored.endpoints)
        self.failed = tuple(
            key
            for key, row in self.judged.items()
            if row.verdict != "up" and "down" in (row.verdict, all_rows[row.host or key].verdict)
        )
        self.dead = () if set(self.failed).isdisjoint(stored.published) else tuple(dead_published(stored))

        # What stands for a pool that is empty or publishes a fallback. No verdict makes that count as up.
        idle_pools: set[str] = set()
        for name, host in stored.hosts.items():
            if host.is_fallback or host.is_empty:
                idle_pools.update((name, *host.addresses))
        fallbacks = self._find_own_fallbacks() | idle_pools
        self.fallback = tuple(key for key in self.answer if key in fallbacks)
        self.awaited = stored.awaited or tuple(
            key
            for key, row in self.judged.items()
            if row.verdict == "undecided" and not is_uncheckable(row) and key not in idle_pools
        )

    def _find_own_fallbacks(self) -> set[str]:
        """Return the keys that can be in DNS only as a fallback. One that is also an endpoint may be there as such."""
        stored = self.stored
        keys: set[str] = set()
        if stored.fail_open or not stored.service.fallback:
            return keys
        for key in stored.service.fallback_keys:
            keys.update((key, *addresses_of(stored, key)))
        return keys - (self.rows.keys() - self.withdrawn - unhealthy_keys(stored))

    def name(self, keys: Iterable[str]) -> str:
        """Write the first of these endpoints, by their names if they have any."""
        return format_some(endpoint_labels(keys, endpoint_names([self.stored])))


def find_answer(stored: ServiceState) -> tuple[str, ...]:
    """Return the addresses in DNS, or those targets of the CNAME that lead to any."""
    if stored.service.answer != "cname":
        return published_addresses(stored)
    # Kept addresses do not help: clients look the name up themselves.
    hosts = published_hosts(stored)
    return tuple(name for name, host in hosts.items() if not (host.unresolved_ms or host.is_empty))


def _find_failure(facts: _Facts) -> _Finding | None:
    """Return the finding if visitors get no address, or one that does not work, because something has failed."""
    stored = facts.stored
    if stored.is_in_maintenance:  # failures are expected then, so only the answer counts
        statement = "is in maintenance, which keeps endpoints in DNS that are down"
        return _Finding("failing", statement, [facts.name(facts.dead)]) if facts.dead else None
    if stored.is_down:
        return _describe_outage(facts)
    if facts.dead or stored.fail_open:  # ``when_down`` can keep dead IPv6 addresses
        kept = f"fail-open keeps {facts.name(facts.dead)} in DNS"
        return _Finding("failing", "is failing", [_count_failed(facts), kept])
    if not facts.answer:
        for name, host in stored.hosts.items():
            if host_status(host) != "resolved" and name not in facts.withdrawn:
                return _Finding("down", f"has no address for its clients, because {name} has none", [])
    return None


def _describe_outage(facts: _Facts) -> _Finding:
    stored = facts.stored
    answer = set(facts.answer)
    condition: Condition = "down"
    extent = "down"
    nothing = "no address is published"
    # Endpoints that an operator has withdrawn may be up.
    cause = "every endpoint in use is down" if facts.overrides else "every endpoint is down"
    if stored.is_only_ipv4_down:
        answer = set(split_by_family(facts.answer)[0])
        condition = "ipv4_down"
        extent = "down for IPv4"
        nothing = "A queries get no address"
        cause = "no healthy IPv4 endpoint is in DNS"
    elif stored.service.when_down == "last_good" and any(addresses_of(stored, key) for key in facts.failed):
        nothing += ", because last_good does not move to a server that may be a replica"

    endpoints = sorted(answer.difference(facts.fallback), key=facts.answer.index)
    if awaited := [key for key in stored.awaited if key not in facts.fallback]:
        extent = f"still {extent}"
        cause = f"it waits for a first verdict on {facts.name(awaited)}"
    remarks = [cause]
    if unchecked := [key for key in endpoints if key in awaited]:
        remarks = [f"it publishes {facts.name(unchecked)} unchecked, and waits for a first verdict"]
    elif endpoints:
        remarks.append(f"{facts.name(endpoints)} {'stays' if len(endpoints) == 1 else 'stay'} published")
    elif not answer:
        remarks.append(nothing)
    return _Finding(condition, f"is {extent}", remarks)


def _find_missing_address(facts: _Facts) -> _Finding | None:
    """Return the finding if the name has no address, or none for IPv4, without a failure that explains it."""
    stored = facts.stored
    cause = "no endpoint in use has one in DNS"
    if stored.endpoints and not facts.answer:
        if facts.withdrawn.issuperset(facts.rows):
            cause = "every endpoint is drained or forced down"
        return _Finding("no_address", "has no address", [cause])

    addresses = published_addresses(stored)
    if set(map(family_of, addresses)) != {"IPv6"} or not is_meant_for_ipv4(stored):
        return None
    if not stored.is_in_maintenance and (remarks := _describe_withheld_ipv4(stored)):
        return _Finding("ipv4_down", "is down for IPv4", remarks)
    return _Finding("no_address", "has no IPv4 address", [cause, "many visitors have no IPv6"])


def _describe_withheld_ipv4(stored: ServiceState) -> list[str]:
    """Say that there is no A record because the IPv4 address of the active host name is a standby endpoint.

    Before format 5, the selection takes such a name for one that has only IPv6 by design, so it is not ``is_down``.
    """
    reasons = dict(current_selection(stored).reasons)
    for endpoint, address in iter_shared_addresses(stored):
        if not is_ipv6(address) and reasons[address] in ("standby", "down", "waiting", "flapping"):
            return [
                f"{address} of {endpoint.key} is not published, as it is also a standby",
                f"remove the endpoint {address}, or drain {endpoint.key}",
            ]
    return []


def _find_lesser_condition(facts: _Facts) -> _Finding:
    """Return the finding if visitors get addresses, and none of them is known to be dead."""
    stored = facts.stored
    faults = [f"{name} does not resolve" for name, host in stored.hosts.items() if host.unresolved_ms][:1]
    if facts.failed:
        faults.insert(0, _count_failed(facts))
    if held := awaiting_failback(stored):
        faults.append(f"an operator must fail back to {facts.name(held)}")
    waits = [f"it waits for a first verdict on {facts.name(facts.awaited)}"] if facts.awaited else []

    verdicts = {facts.rows[key].verdict for key in facts.rows.keys() & facts.answer}
    rules: tuple[tuple[bool, Condition, str], ...] = (
        (stored.is_in_maintenance, "maintenance", "is in maintenance"),
        (bool(faults), "degraded", "is degraded"),
        (not stored.endpoints, "unused", "has no endpoints"),
        (bool(facts.fallback), "fallback", "is not served by its endpoints"),
        (bool(facts.overrides), "overridden", "has drained or forced endpoints"),
        ("up" not in verdicts, "checking", "is not checked yet"),
    )
    for applies, condition, statement in rules:
        if applies:
            return _Finding(condition, statement, faults + waits)
    return _Finding("up", "is up", waits)


def describe_fallback(fallback: Collection[str]) -> str:
    """Say that the ``fallback`` of a ``ServiceHealth`` is in DNS."""
    return f"the fallback {format_some(list(fallback))} answers"


def _count_failed(facts: _Facts) -> str:
    return f"{len(facts.failed)} of {pluralize(len(facts.judged), 'endpoint is', 'endpoints are')} down"
