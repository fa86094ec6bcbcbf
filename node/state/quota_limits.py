"""The limits that apply to a zone or client."""

from collections.abc import Mapping

from node.state.model.quota_types import ALL, DEFAULTS
from node.state.state import State
from node.state.terms import QuotaKind
from node.zone.name import Name, format_name


def limits_of(state: State, kind: QuotaKind, name: str) -> dict[str, int]:
    """Return all limits of a zone or client: its own, else those for all, else the defaults."""
    limits = dict(DEFAULTS[kind])
    for key in ((kind, ALL), (kind, name)):
        quota = state.whole.quotas.get(key)
        if quota is not None:
            limits.update(quota.spec.limits)
    return limits


def zone_limits(state: State, zone: Name) -> Mapping[str, int]:
    """Return all limits of a zone."""
    return limits_of(state, "zone", format_name(zone)) if state.whole.quotas else DEFAULTS["zone"]
