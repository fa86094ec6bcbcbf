"""The ``health`` of a service as the API, the status and the pages show it: its own level, and what its pools add."""

from msgspec.structs import replace

from node.state.event_values import format_some
from node.state.explanation_types import (
    SEVERITY_OF_CONDITION,
    CauseRow,
    Condition,
    HealthSeverity,
    ServiceHealth,
)
from node.state.name_health import NameHealth, assess_name
from node.state.publishers import addresses_of
from node.state.service_health import assess_level, describe_fallback, find_answer
from node.state.state import AliasState, ServiceState, State
from node.state.tree import is_public
from node.util.object_cache import cache_on_argument
from node.zone.name import format_name

_STILL_SERVED: tuple[Condition, ...] = ("degraded", "overridden", "checking", "up")
_EMPTY_STATE = State()


def health_of_service(state: State, stored: ServiceState) -> ServiceHealth:
    """Return how a service is. The status asks this for thousands of services, so results are kept."""
    if not stored.hosts and not stored.service.pool:
        return _report_flat(stored)
    return _report(stored, assess_name(state, stored), is_public(state, stored))


@cache_on_argument
def _report_flat(stored: ServiceState) -> ServiceHealth:
    """Without host names, nothing else in the State matters."""
    return _build_report(stored, assess_name(_EMPTY_STATE, stored), True)


def _build_report(stored: ServiceState, health: NameHealth, has_visitors: bool) -> ServiceHealth:
    own = assess_level(stored)
    causes = tuple(
        CauseRow(format_name(cause.service), cause.key, cause.site, cause.is_planned, not cause.is_down)
        for cause in health.causes
    )
    report = replace(own, impact=health.impact, causes=causes)
    if any(host.publisher for host in stored.hosts.values()):
        report = _with_pools(stored, report, health)
    return report if has_visitors else replace(report, severity=_rate_unvisited(report))


_report = cache_on_argument(_build_report)


def _with_pools(stored: ServiceState, report: ServiceHealth, health: NameHealth) -> ServiceHealth:
    """Return the report with what only the pools know."""
    answer = find_answer(stored)
    dead = tuple(key for key in answer if not health.dead.isdisjoint((key, *addresses_of(stored, key))))
    fallback = tuple(key for key in answer if not health.fallback.isdisjoint((key, *addresses_of(stored, key))))
    report = replace(report, dead=dead, fallback=fallback)

    fqdn = format_name(stored.service.fqdn)
    if report.severity != "critical" and (dead or (health.has_outage and not health.is_in_maintenance)):
        effect = _describe_dead(health) if dead else _describe_effect(health)
        return _restate(report, "failing", f"{fqdn} is failing: {effect}")
    if report.state == "failing" and stored.is_in_maintenance and health.impact != "down":
        # The rows of a pool that counts as down are down with it, even if their servers work.
        return _restate(report, "maintenance", f"{fqdn} is in maintenance")
    if health.has_weak_pool and health.impact == "degraded" and report.state in _STILL_SERVED:
        own_faults = report.summary.partition(": ")[2] if report.state == "degraded" else ""
        faults = own_faults or describe_causes(health) or "one of its pools is degraded"
        return _restate(report, "degraded", f"{fqdn} is degraded, but its visitors are served: {faults}")
    return report


def _restate(report: ServiceHealth, condition: Condition, summary: str) -> ServiceHealth:
    return replace(report, state=condition, severity=SEVERITY_OF_CONDITION[condition], summary=summary)


def _rate_unvisited(report: ServiceHealth) -> HealthSeverity:
    """Return the severity for a pool that nobody visits. If its state hurts visitors, the names above it say so."""
    if report.state == "no_address":
        return "note"
    return "warning" if report.severity == "critical" else report.severity


def _describe_dead(health: NameHealth) -> str:
    keeper = "a maintenance" if health.is_in_maintenance else "a pool"
    verb = "is" if len(health.dead) == 1 else "are"
    return f"{format_some(sorted(health.dead))} {verb} down, but {keeper} keeps that in DNS"


def describe_causes(health: NameHealth) -> str:
    """Return a text such as "192.0.2.1 of eu.example.org is down"; empty if the reader may see no such server."""
    servers = [f"{cause.key} of {format_name(cause.service)}" for cause in health.causes if cause.is_down]
    return f"{format_some(servers)} {'is' if len(servers) == 1 else 'are'} down" if servers else ""


def describe_alias_outage(alias: AliasState, health: NameHealth) -> str:
    """Return one sentence about an ALIAS whose service has an outage. It names nothing of that service's zone."""
    fqdn = format_name(alias.definition.fqdn)
    target = alias.definition.target
    maintenance = " during a maintenance" if health.is_in_maintenance else ""
    return f"{fqdn} is an ALIAS of {target}, which has an outage{maintenance}: {_describe_effect(health)}"


def _describe_effect(health: NameHealth) -> str:
    if health.dead:
        verb = "is" if len(health.dead) == 1 else "are"
        return f"{format_some(sorted(health.dead))} {verb} down, but still in DNS"
    if health.impact == "fallback":
        return describe_fallback(sorted(health.fallback))
    return "no address in DNS is known to work"
