"""Zones in responses and pages."""

import msgspec

from node.api_types.field_types import Row
from node.api_types.times import format_time
from node.api_types.zones import ZoneKind, ZoneRow, ZoneSource
from node.state.apply.catalogs import catalog_of
from node.state.apply.secondary_zones import expiry_ms
from node.state.model.command import ZoneSettings
from node.state.state import State
from node.state.texts.problems import describe_transfer_problem
from node.state.zone_defaults import allows_private, present_settings, settings_index
from node.state.zone_queries import count_rrsets, is_catalog, is_served
from node.zone.name import Name, format_name, to_text
from node.zone.zone import Zone


def zone_row(state: State, zone: Zone) -> ZoneRow:
    """Show a zone with its settings."""
    catalog = catalog_of(state, zone.name)
    source = source_row(state, zone.name)
    kind: ZoneKind = "secondary" if source else "primary"
    return ZoneRow(
        zone=format_name(zone.name),
        serial=zone.serial,
        rrsets=count_rrsets(state, zone),
        is_served=is_served(state, zone.name),
        index=settings_index(state, zone),
        serial_policy=state.serial_policies.get(zone.name, "increment"),
        allow_private=allows_private(state, zone.name),
        kind="catalog" if is_catalog(state, zone.name) else kind,
        source=source,
        catalog=format_name(catalog.name) if catalog else None,
        **settings_row(present_settings(state, zone)),
    )


def source_row(state: State, name: Name) -> ZoneSource | None:
    """Show the source and timers of a secondary zone; None for another zone."""
    stored = state.secondary_zones.get(name)
    if stored is None:
        return None
    return ZoneSource(
        primaries=list(stored.spec.primaries),
        tsig=stored.spec.tsig,
        tls=stored.spec.tls,
        is_catalog=stored.spec.is_catalog,
        catalog=format_name(stored.catalog) if stored.catalog else None,
        status=stored.status,
        is_pending=bool(stored.requested),
        refreshed_at=format_time(stored.refreshed_ms),
        next_at=format_time(stored.due_ms),
        expires_at=None if stored.status == "empty" else format_time(expiry_ms(state, stored)),
        failures=stored.failures,
        problem=describe_transfer_problem(stored.problem),
        index=stored.index,
    )


def settings_row(settings: ZoneSettings) -> Row:
    """Show the settings of a zone."""
    return msgspec.structs.asdict(settings) | {
        "nameservers": [to_text(name) for name in settings.nameservers],
        "contact": to_text(settings.contact),
    }
