"""Objects of the State as JSON rows."""

import functools
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from itertools import islice
from typing import Any, get_type_hints

import msgspec

from node.api.v1 import schemas
from node.health.check import describe_check, write_check
from node.health.flap_damping import Hold
from node.health.service import Endpoint, Maintenance, Override, Service
from node.state.apply.catalogs import catalog_of
from node.state.apply.health_evaluation import current_selection
from node.state.apply.secondary_zones import expiry_ms
from node.state.apply.tokens import DAY_MAX
from node.state.changes.older_events import iter_kept_events
from node.state.model.command import ZoneSettings
from node.state.model.secondary_types import SecondaryZone
from node.state.model.zone_settings import settings_index, zone_settings
from node.state.state import (
    EndpointState,
    Event,
    ServiceState,
    State,
    is_catalog,
    is_served,
)
from node.util.fields import hide_secrets, to_data
from node.zone.name import Name, plain, to_text
from node.zone.rrset import AAAA, A, RRset, rdata_to_text, type_to_text
from node.zone.zone import Zone

Row = dict[str, Any]
DAY_MS = 86_400_000


@functools.cache
def _keys(schema: Any) -> tuple[str, ...]:
    return tuple(key for key in get_type_hints(schema) if key in schema.__required_keys__)


def make_row(schema: Any, source: object, /, **values: Any) -> Row:
    """Return an object of this type of ``schemas``; keys without a value are attributes of ``source``."""
    return {key: values[key] if key in values else getattr(source, key) for key in _keys(schema)}


def format_time(at_ms: int) -> str | None:
    """Write a time as RFC 3339 in UTC with milliseconds; 0 is no time."""
    if at_ms <= 0:
        return None
    when = datetime.fromtimestamp(at_ms / 1000, UTC)
    return f"{when:%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03d}Z"


def format_day(number: int) -> str | None:
    """Write a day, counted from 1970-01-01, as RFC 3339 does; 0 is no day."""
    return None if number <= 0 else f"{date(1970, 1, 1) + timedelta(days=min(number, DAY_MAX))}"


def parse_time(text: object) -> int | None:
    """Read such a time into ms since 1970; None for anything else."""
    if not isinstance(text, str):
        return None
    try:
        return round(datetime.fromisoformat(text).timestamp() * 1000)
    except (ValueError, OverflowError):
        return None


def zone_row(state: State, zone: Zone) -> Row:
    """Show a zone with its settings."""
    settings = settings_row(zone_settings(zone))
    policy = state.serial_policies.get(zone.name, "increment")
    catalog = catalog_of(state, zone.name)
    source = source_row(state, zone.name)
    return make_row(
        schemas.Zone, zone, **settings, zone=plain(zone.name), rrsets=zone.rrset_count,
        index=settings_index(zone), serial_policy=policy, catalog=plain(catalog.name) if catalog else None,
        kind="catalog" if is_catalog(state, zone.name) else "secondary" if source else "primary", source=source,
        is_served=is_served(state, zone.name),
    )  # fmt: skip


def source_definition(source: SecondaryZone) -> Row:
    """Show where a secondary zone comes from."""
    return {
        "primaries": list(source.primaries),
        "tsig": source.tsig,
        "tls": source.tls,
        "is_catalog": source.is_catalog,
    }


def source_row(state: State, name: Name) -> Row | None:
    """Show the source and timers of a secondary zone; None for another zone."""
    known = state.secondary_zones.get(name)
    if known is None:
        return None
    return make_row(
        schemas.ZoneSource, known, **source_definition(known.spec), catalog=known.catalog and plain(known.catalog),
        is_pending=bool(known.requested), refreshed_at=format_time(known.refreshed_ms), next_at=format_time(known.due_ms),
        expires_at=None if known.status == "empty" else format_time(expiry_ms(state, known)),
    )  # fmt: skip


def settings_row(settings: ZoneSettings) -> Row:
    """Show the settings of a zone."""
    return msgspec.structs.asdict(settings) | {
        "nameservers": [to_text(name) for name in settings.nameservers],
        "contact": to_text(settings.contact),
    }


def rrset_row(state: State, rrset: RRset, index: int) -> Row:
    """Show an RRset; ``managed_by`` names the service whose verdicts decide it."""
    return {
        "name": to_text(rrset.name),
        "type": type_to_text(rrset.type),
        "ttl": rrset.ttl,
        "rdatas": [rdata_to_text(rrset.type, rdata) for rdata in rrset.rdatas],
        "comment": rrset.comment,
        "disabled": rrset.disabled,
        "managed_by": plain(rrset.name) if rrset.type in (A, AAAA) and rrset.name in state.services else None,
        "index": index,
    }


def service_row(known: ServiceState) -> Row:
    """Show a service with its endpoints and their votes."""
    service, overrides = known.service, dict(known.overrides)
    reasons = dict(current_selection(known).reasons)
    endpoints = [
        endpoint_row(
            endpoint,
            each,
            published=address in known.published,
            reason=reasons.get(address, ""),
            override=override_row(overrides.get(address)),
        )
        for endpoint, (address, each) in zip(service.endpoints, known.endpoints, strict=True)
    ]
    return make_row(
        schemas.ServiceSummary,
        service,
        fqdn=plain(service.fqdn),
        zone=plain(service.zone),
        types=sorted({"AAAA" if ":" in each.address else "A" for each in service.endpoints}),
        ttl_now=known.ttl,
        fail_open=known.fail_open,
        published=known.published,
        changed_at=format_time(max((each.at_ms for _, each in known.endpoints), default=0)),
        endpoints=endpoints,
        maintenance=maintenance_row(known.maintenance),
    )


def endpoint_row(endpoint: Endpoint, known: EndpointState, **values: Any) -> Row:
    """Show an endpoint with health votes and verdict; ``values`` are its publication."""
    return to_data(endpoint) | make_row(
        schemas.Endpoint,
        endpoint,
        verdict=known.verdict,
        since_at=format_time(known.at_ms),
        votes=[
            make_row(schemas.Vote, vote, node=node, at=format_time(vote.at_ms)) for node, vote in known.votes
        ],
        withdrawn_votes=[
            {"node": node, "evidence": each.evidence, "at": format_time(each.at_ms)}
            for node, each in known.withdrawn_votes
        ],
        hold=_hold_row(known.hold),
        **values,
    )


def override_row(override: Override | None) -> Row | None:
    """Show a drain or a forced verdict."""
    if override is None:
        return None
    since_at, until_at = format_time(override.at_ms), format_time(override.until_ms)
    return make_row(schemas.Override, override, since_at=since_at, until_at=until_at)


def _hold_row(hold: Hold | None) -> Row | None:
    if hold is None:
        return None
    return make_row(schemas.Hold, hold, since_at=format_time(hold.at_ms), until_at=format_time(hold.until_ms))


def maintenance_row(maintenance: Maintenance | None) -> Row | None:
    """Show an active or planned maintenance."""
    if maintenance is None:
        return None
    from_at = format_time(maintenance.from_ms or maintenance.at_ms)
    return make_row(
        schemas.Maintenance, maintenance, from_at=from_at, until_at=format_time(maintenance.until_ms)
    )


def definition_row(service: Service, *, with_secrets: bool) -> Row:
    """Show a service as PUT takes it, and its check in one line. Headers and paths of a check may be secrets."""
    definition = to_data(service)
    del definition["fqdn"]
    if with_secrets:
        return {"definition": definition, "check_text": write_check(service.check)}
    return {"definition": hide_secrets(Service, definition), "check_text": describe_check(service.check)}


def newest_event_rows(state: State, count: int, is_wanted: Callable[[Event], bool]) -> list[Row]:
    """Show the newest events that are wanted, newest first."""
    return [event_row(each) for each in islice(filter(is_wanted, iter_kept_events(state)), count)]


def event_row(event: Event) -> Row:
    """Show one committed event."""
    return make_row(schemas.Event, event, at=format_time(event.at_ms))
