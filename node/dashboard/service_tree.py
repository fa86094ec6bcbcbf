"""The tree on the page of a service: the names above it, its pools and their servers, with the share of the visitors.

It has only what the client may read, and a bounded number of rows, however many names share the service.
"""

import heapq
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial

from node.api_types.builders.services import service_row
from node.api_types.services import EndpointRow, ServiceSummary
from node.dashboard.badges import Badge
from node.dashboard.layout import service_path, url_part
from node.dashboard.service_texts import summarize_endpoint
from node.dns.visitor_shares import find_visitor_shares
from node.health.endpoint_texts import shown_state, words_of
from node.health.terms import is_ipv6
from node.state.explanation_types import Impact
from node.state.name_health import assess_name, is_resting_pool
from node.state.state import AliasState, Publisher, ServiceState, State
from node.state.tree import find_names_above, find_pool, find_pools, iter_services
from node.zone.name import Name, format_name, sort_key

SERVICES_ABOVE_MAX = 5
ALIASES_MAX = 3
"""They all look alike, and would push the servers off the screen."""
CHILDREN_MAX = 12
ROWS_MAX = 60
"""Once this many rows are drawn, pools are no longer opened."""
_IMPACT_BADGES: Mapping[Impact, Badge] = {
    "served": ("Served", "ok"),
    "degraded": ("Degraded", "warn"),
    "fallback": ("Fallback answers", "warn"),
    "down": ("Down", "bad"),
    "unknown": ("Not checked", ""),
}


@dataclass(slots=True)
class TreeRow:
    """A name, pool or server."""

    label: str
    path: str
    """The page that says more; empty if there is none."""
    badges: list[Badge]
    share: float | None
    """From 0 to 1; None if the client may not know it."""
    notes: list[str] = field(default_factory=list)
    is_server: bool = False
    children: list[TreeRow] = field(default_factory=list)
    omitted: int = 0
    """The number of children that are left out."""

    @property
    def share_text(self) -> str:
        """The share in percent. A canary never rounds to 0%, and neither do the others to 100%."""
        if not self.share:
            return "" if self.share is None else "0%"
        percent = 100 * self.share
        return "<0.1%" if percent < 0.05 else f"{round(percent, 1 if percent < 10 or percent > 99 else 0):g}%"

    @property
    def is_failing(self) -> bool:
        """Whether its visitors get a dead server, or none."""
        return any(tone == "bad" for _, tone in self.badges)


@dataclass(frozen=True, slots=True)
class ServiceTree:
    """What the page draws."""

    above: list[TreeRow]
    omitted_above: int
    root: TreeRow
    has_pools: bool


def build_tree(state: State, stored: ServiceState) -> ServiceTree | None:
    """Return the tree of a service; None if it has neither names above it nor pools."""
    above = find_names_above(state, stored)
    has_pools = bool(find_pools(state, stored))
    if not above and not has_pools:
        return None

    root = TreeRow(format_name(stored.service.fqdn), "", _rate_name(state, stored), None)
    _Branches(state, stored).add_children(root, stored, {})
    shown = _list_above(state, stored, above)
    return ServiceTree(shown, len(above) - len(shown), root, has_pools)


def _rate_name(state: State, publisher: Publisher) -> list[Badge]:
    health = assess_name(state, publisher)
    badge = _IMPACT_BADGES[health.impact]
    if is_resting_pool(state, publisher, health):
        badge = "No servers in use", "info"
    elif health.is_emptied:
        badge = "No address", "warn"
    return [badge, ("Maintenance", "info")] if health.is_in_maintenance else [badge]


def _service_path(fqdn: Name) -> str:
    return service_path(format_name(fqdn))


def _list_above(state: State, stored: ServiceState, above: Sequence[Publisher]) -> list[TreeRow]:
    """Return the first names above a service, each with the share of its visitors that the service gets."""
    find_share = cache(partial(_find_share_in, state, stored))
    aliases = (name for name in above if isinstance(name, AliasState))
    services = (name for name in above if isinstance(name, ServiceState))
    first: list[Publisher] = [
        *heapq.nsmallest(ALIASES_MAX, aliases, key=_order_by_name),
        *heapq.nsmallest(SERVICES_ABOVE_MAX, services, key=_order_by_name),
    ]
    rows = []
    for publisher in first:
        fqdn = publisher.definition.fqdn
        row = TreeRow(format_name(fqdn), _service_path(fqdn), _rate_name(state, publisher), None)
        if isinstance(publisher, AliasState):
            service = find_pool(state, publisher.host)
            row.path = f"/query?name={url_part(row.label)}"
            row.notes.append(f"ALIAS of {publisher.definition.target}")
            row.share = None if service is None else find_share(service.service.fqdn)
        else:
            row.share = find_share(fqdn)
        rows.append(row)
    return rows


def _order_by_name(publisher: Publisher) -> tuple[bytes, ...]:
    return sort_key(publisher.definition.fqdn)


def _find_share_in(state: State, pool: ServiceState, top: Name) -> float:
    """Return the share of the visitors of the service ``top`` that reach a pool."""
    if top == pool.service.fqdn:
        return 1.0
    shares = find_visitor_shares(state, state.services[top])
    total = sum(
        shares.get((user.service.fqdn, key), 0.0)
        for user in iter_services(state, state.services[top])
        for key, inner in find_pools(state, user).items()
        if inner.service.fqdn == pool.service.fqdn
    )
    return min(1.0, total)  # a server that two ways lead to counts for both


@dataclass(frozen=True, slots=True)
class _Standing:
    """A row of a service's table of endpoints."""

    stored: ServiceState
    service: ServiceSummary
    endpoint: EndpointRow

    @property
    def overrules_pool(self) -> bool:
        """Whether this service has withdrawn an address that its pool publishes."""
        endpoint = self.endpoint
        has_own_override = endpoint.override is not None and not endpoint.inherits_override
        return has_own_override or (endpoint.verdict == "down" and any(not vote.up for vote in endpoint.votes))


class _Branches:
    """Draws all that is below one service."""

    def __init__(self, state: State, top: ServiceState) -> None:
        self._state = state
        self._shares = find_visitor_shares(state, top)
        self._opened = {top.service.fqdn}
        self._rows_left = ROWS_MAX

    def add_children(self, parent: TreeRow, stored: ServiceState, outer: Mapping[str, _Standing]) -> None:
        """Add the endpoints and fallbacks of a service. ``outer`` has the addresses that a service above overrules."""
        service = service_row(self._state, stored)
        standings = {endpoint.address: _Standing(stored, service, endpoint) for endpoint in service.endpoints}
        pools = find_pools(self._state, stored)
        rows = {
            key: self._draw_endpoint(standing, pools.get(key), outer)
            for key, standing in standings.items()
            if not standing.endpoint.host
        }
        for key in stored.service.fallback_keys:
            rows.setdefault(key, self._draw_fallback(stored, key, pools.get(key)))

        overruled = {key: standing for key, standing in standings.items() if standing.overrules_pool} | dict(
            outer
        )
        for key in self._attach(parent, rows):
            if key in pools:
                self._open_pool(rows[key], pools[key], overruled)
            elif key in standings:
                addresses = service.addresses_of(standings[key].endpoint)
                children = {
                    row.address: self._draw_endpoint(standings[row.address], None, outer) for row in addresses
                }
                self._attach(rows[key], children)

    def _attach(self, parent: TreeRow, rows: Mapping[str, TreeRow]) -> list[str]:
        """Give a row its children, and return their keys. Of too many, those that fail or have visitors stay."""
        count = CHILDREN_MAX if self._rows_left > 0 else 0
        kept = set(sorted(rows, key=lambda key: (not rows[key].is_failing, -(rows[key].share or 0)))[:count])
        keys = [key for key in rows if key in kept]
        parent.children = [rows[key] for key in keys]
        parent.omitted = len(rows) - len(keys)
        self._rows_left -= len(keys)
        return keys

    def _open_pool(self, row: TreeRow, pool: ServiceState, outer: Mapping[str, _Standing]) -> None:
        if pool.service.fqdn in self._opened:
            row.notes.append("its servers are shown above")
        elif self._rows_left <= 0:
            row.omitted = len(pool.service.endpoints)
        else:
            self._opened.add(pool.service.fqdn)
            self.add_children(row, pool, outer)

    def _draw_endpoint(
        self, standing: _Standing, pool: ServiceState | None, outer: Mapping[str, _Standing]
    ) -> TreeRow:
        endpoint = standing.endpoint
        service = standing.stored.service
        notes = [] if endpoint.host else [endpoint.name, endpoint.site and f"site {endpoint.site}"]
        if service.selection != "all" and not endpoint.host:
            notes.append(f"weight {endpoint.weight}")
        row = TreeRow(endpoint.address, "", [], self._shares.get((service.fqdn, endpoint.address), 0.0))

        if pool is not None:
            row.path = _service_path(pool.service.fqdn)
            row.badges = _rate_name(self._state, pool) + _rate_use_of_pool(endpoint)
        else:
            deciding = outer.get(endpoint.address, standing) if endpoint.published else standing
            summary = summarize_endpoint(deciding.stored, deciding.service, deciding.endpoint)
            row.path = f"{_service_path(deciding.stored.service.fqdn)}/endpoints/{url_part(endpoint.address)}"
            row.badges = [(summary.badge, summary.tone)]
            row.is_server = endpoint.address not in standing.stored.hosts
            notes.append("share of IPv6" if row.share and is_ipv6(endpoint.address) else "")
            notes.append(summary.cause if summary.tone == "bad" else "")
            notes.append("" if deciding is standing else f"in {deciding.service.fqdn}")
        row.notes = list(filter(None, notes))
        return row

    def _draw_fallback(self, stored: ServiceState, key: str, pool: ServiceState | None) -> TreeRow:
        badges = [("Fallback", "warn" if key in stored.published else "")]
        row = TreeRow(key, "", badges, self._shares.get((stored.service.fqdn, key), 0.0))
        row.is_server = key not in stored.hosts
        if pool is not None:
            row.path = _service_path(pool.service.fqdn)
            row.badges += _rate_name(self._state, pool)
        return row


def _rate_use_of_pool(endpoint: EndpointRow) -> list[Badge]:
    """Return how the outer service treats a pool, such as "Standby". The pool's own badge says whether it works."""
    state = shown_state(endpoint.verdict, endpoint.reason, endpoint.override_kind)
    if state in ("up", "down", "undecided", "not in use"):
        return []
    words = words_of(state)
    return [(words.badge, words.tone)]
