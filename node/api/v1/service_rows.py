"""Services and their endpoints in responses and pages."""

from collections.abc import Iterator
from typing import Annotated, Any

import msgspec
from msgspec import Struct

from node.api.http.field_types import SPEC_IN_ROW, Index, Timestamp, doc, reference
from node.api.http.json_encoding import as_dict
from node.api.v1.rows import format_time
from node.health.check import describe_check, write_check
from node.health.flap_damping import Hold
from node.health.hosts import HostState
from node.health.service import Endpoint, Maintenance, Mode, Override, OverrideKind, Service
from node.health.verdict import HealthVerdict
from node.state.apply.health_evaluation import current_selection
from node.state.host_explanation import HostStatus, describe_host, describe_report, host_status, is_outvoted
from node.state.state import ServiceState, addresses_of
from node.util.fields import hide_secrets, to_data
from node.zone.name import plain


class VoteRow(Struct):
    """Health vote of a node."""

    node: str
    up: bool
    latency_ms: Annotated[int, doc("of the probe that changed the vote, not the latest")]
    evidence: str
    at: Timestamp


class WithdrawnVoteRow(Struct):
    """Why a node cannot check an endpoint, and so does not vote on it."""

    node: str
    evidence: str
    at: Timestamp


class OverrideRow(Struct):
    """Drain or forced verdict of an endpoint."""

    kind: OverrideKind
    author: str
    reason: str
    since_at: Timestamp
    until_at: Timestamp
    automated: bool
    index: Index


class HoldRow(Struct):
    """Why an endpoint that is up is not published yet."""

    kind: str
    since_at: Timestamp
    until_at: Timestamp
    index: Index


class MaintenanceRow(Struct):
    """An active or planned maintenance."""

    active: bool
    author: str
    reason: str
    from_at: Timestamp
    until_at: Timestamp
    index: Index


class EndpointRow(Endpoint, frozen=True, kw_only=True, omit_defaults=False):
    """An endpoint: the keys of its definition, and health votes, verdict and publication."""

    verdict: HealthVerdict
    published: bool
    reason: Annotated[str, doc("one word for why it is published or not")]
    since_at: Timestamp
    votes: list[VoteRow]
    withdrawn_votes: list[WithdrawnVoteRow]
    override: OverrideRow | None
    hold: HoldRow | None


SPEC_IN_ROW[EndpointRow] = Endpoint


class LookupRow(Struct):
    """What one node found for a host name."""

    node: str
    addresses: list[str]
    text: Annotated[str, doc("the addresses, or why there are none")]
    outvoted: Annotated[bool, doc("whether a majority found something else")]
    at: Annotated[Timestamp, doc("when the result last changed")]


class HostRow(Struct):
    """An endpoint or fallback that is a host name."""

    name: str
    state: HostStatus
    addresses: Annotated[list[str], doc("those that count; an unresolved name keeps its last ones for an hour")]
    text: Annotated[str, doc("where they come from, or why there are none")]
    unresolved_at: Timestamp
    lookups: list[LookupRow]


class ServiceSummary(Struct):
    """A service in the status."""

    fqdn: str
    zone: str
    types: list[str]
    ttl: int
    ttl_now: int
    mode: Mode
    fail_open: bool
    published: Annotated[list[str], doc("the endpoints or fallbacks that are in DNS: addresses and host names")]
    changed_at: Timestamp
    checked: Annotated[bool, doc("false with the health check `none`: the nodes do not vote")]
    endpoints: list[EndpointRow]
    hosts: list[HostRow]
    maintenance: MaintenanceRow | None


class ServiceRow(ServiceSummary):
    """A service with its definition."""

    definition: Annotated[dict[str, Any], reference("ServiceSpec")]
    check_text: Annotated[str, doc("the health check in one line")]
    index: Index


def service_row(stored: ServiceState) -> ServiceSummary:
    """Show a service with its endpoints and their votes."""
    service = stored.service
    return ServiceSummary(
        fqdn=plain(service.fqdn),
        zone=plain(service.zone),
        types=_record_types(stored),
        ttl=service.ttl,
        ttl_now=stored.ttl,
        mode=service.mode,
        fail_open=stored.fail_open,
        published=list(stored.published),
        changed_at=format_time(max((health.at_ms for _, health in stored.endpoints), default=0)),
        checked=service.check.kind != "none",
        endpoints=list(_iter_endpoint_rows(stored)),
        hosts=[_host_row(name, host) for name, host in stored.hosts.items()],
        maintenance=maintenance_row(stored.maintenance),
    )


def _record_types(stored: ServiceState) -> list[str]:
    if stored.service.answer == "cname":
        return ["CNAME"]
    addresses = (address for key, _ in stored.endpoints for address in addresses_of(stored, key))
    return sorted({"AAAA" if ":" in address else "A" for address in addresses})


def _host_row(name: str, host: HostState) -> HostRow:
    lookups = [
        LookupRow(
            node,
            list(report.addresses),
            describe_report(report),
            is_outvoted(host, report),
            format_time(report.at_ms),
        )
        for node, report in host.reports
    ]
    return HostRow(
        name,
        host_status(host),
        list(host.addresses),
        describe_host(name, host),
        format_time(host.unresolved_ms),
        lookups,
    )


def full_row(stored: ServiceState, *, with_secrets: bool = True) -> ServiceRow:
    """Show a service with its definition, as PUT takes it. Headers and paths of its check may be secrets."""
    definition = to_data(stored.service)
    del definition["fqdn"]
    if with_secrets:
        check_text = write_check(stored.service.check)
    else:
        definition, check_text = hide_secrets(Service, definition), describe_check(stored.service.check)
    return ServiceRow(
        **as_dict(service_row(stored)), definition=definition, check_text=check_text, index=stored.index
    )


def _iter_endpoint_rows(stored: ServiceState) -> Iterator[EndpointRow]:
    overrides, reasons = dict(stored.overrides), dict(current_selection(stored).reasons)
    for endpoint, (address, health) in zip(stored.service.endpoints, stored.endpoints, strict=True):
        yield EndpointRow(
            **msgspec.structs.asdict(endpoint),
            verdict=health.verdict,
            published=address in stored.published,
            reason=reasons.get(address, ""),
            since_at=format_time(health.at_ms),
            votes=[
                VoteRow(node, vote.up, vote.latency_ms, vote.evidence, format_time(vote.at_ms))
                for node, vote in health.votes
            ],
            withdrawn_votes=[
                WithdrawnVoteRow(node, vote.evidence, format_time(vote.at_ms))
                for node, vote in health.withdrawn_votes
            ],
            override=override_row(overrides.get(address)),
            hold=_hold_row(health.hold),
        )


def override_row(override: Override | None) -> OverrideRow | None:
    """Show a drain or a forced verdict."""
    if override is None:
        return None
    return OverrideRow(
        kind=override.kind,
        author=override.author,
        reason=override.reason,
        since_at=format_time(override.at_ms),
        until_at=format_time(override.until_ms),
        automated=override.automated,
        index=override.index,
    )


def _hold_row(hold: Hold | None) -> HoldRow | None:
    if hold is None:
        return None
    return HoldRow(hold.kind, format_time(hold.at_ms), format_time(hold.until_ms), hold.index)


def maintenance_row(maintenance: Maintenance | None) -> MaintenanceRow | None:
    """Show an active or planned maintenance."""
    if maintenance is None:
        return None
    return MaintenanceRow(
        active=maintenance.active,
        author=maintenance.author,
        reason=maintenance.reason,
        from_at=format_time(maintenance.from_ms or maintenance.at_ms),
        until_at=format_time(maintenance.until_ms),
        index=maintenance.index,
    )
