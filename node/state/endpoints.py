"""The endpoints of a service, with an endpoint for each address of its host names.

``ServiceState.endpoints`` has a row for each endpoint of the definition. The row of a host name is followed by those
of its addresses, unless the service answers with a CNAME. ``node.state.apply.host_addresses`` maintains them.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from node.health.selection import WITHDRAWN, Selection, select, split_families
from node.health.service import ENDPOINTS_MAX, Endpoint, IpAddress, Override, Service
from node.health.terms import Reason
from node.state.state import EndpointState, ServiceState, addresses_of

_REASONS: tuple[Reason, ...] = (
    "up",
    "forced up",
    "undecided",
    "kept",
    "standby",
    "waiting",
    "flapping",
    "new",
    "down",
    "drained",
    "forced down",
    "unresolved",
)
"""A host name has the first of these reasons that one of its addresses has."""


def has_address_rows(stored: ServiceState) -> bool:
    """Return whether the service has host names whose addresses it publishes."""
    return bool(stored.hosts) and stored.service.answer == "addresses"


def iter_endpoints(stored: ServiceState) -> Iterator[tuple[Endpoint, EndpointState]]:
    """Yield each row with its settings.

    An address inherits the settings of its host name, including the full weight.
    """
    defined = {endpoint.key: endpoint for endpoint in (*stored.service.endpoints, *stored.replaced)}
    for key, state in stored.endpoints:
        yield replace(defined[state.host], address=IpAddress(key)) if state.host else defined[key], state


def checked_service(stored: ServiceState) -> Service:
    """Return the service from which answers are selected: it has the addresses in place of each host name.

    A host name without addresses stays. A fallback that is a host name is followed by its addresses.
    """
    if not has_address_rows(stored):
        service = stored.service
        return replace(service, endpoints=service.endpoints + stored.replaced) if stored.replaced else service
    with_addresses = {key for key, host in stored.hosts.items() if host.addresses}
    endpoints = tuple(
        endpoint
        for endpoint, state in iter_endpoints(stored)
        if endpoint.key not in with_addresses and state.presence != "gone"
    )
    fallback = (*stored.service.fallback, *map(IpAddress, _fallback_hosts(stored)))
    return replace(stored.service, endpoints=endpoints, fallback=fallback)


def hosts_by_address(stored: ServiceState) -> dict[str, str]:
    """Return the host name of each address that ``checked_service`` has from one."""
    if not has_address_rows(stored):
        return {}
    hosts = {key: state.host for key, state in stored.endpoints if state.host and state.presence != "gone"}
    return _fallback_hosts(stored) | hosts


def _fallback_hosts(stored: ServiceState) -> dict[str, str]:
    """Return the host name of each address of the fallbacks. They get equal parts of the limit of a service."""
    names = [key for key in stored.service.fallback_keys if key in stored.hosts]
    hosts: dict[str, str] = {}
    for name in names:
        for addresses in split_by_family(stored.hosts[name].addresses):
            for address in addresses[: ENDPOINTS_MAX // len(stored.service.fallback)]:
                hosts.setdefault(address, name)
    return hosts


def split_by_family(addresses: tuple[str, ...]) -> tuple[list[str], list[str]]:
    """Return the IPv4 and the IPv6 addresses."""
    return (
        [address for address in addresses if ":" not in address],
        [address for address in addresses if ":" in address],
    )


def is_checked_by_address(service: Service, endpoint: Endpoint) -> bool:
    """Return whether the nodes vote on each address of this endpoint, which is a host name or one of its addresses.

    Otherwise the addresses have the verdict of the name: heartbeats and a ``probe_address`` say nothing about one of them.
    """
    is_probed = service.check.kind not in ("none", "push") and not endpoint.probe_address
    return is_probed and service.answer == "addresses"


def iter_voted_endpoints(stored: ServiceState) -> Iterator[tuple[Endpoint, EndpointState]]:
    """Yield the rows that the nodes check and vote on."""
    service = stored.service
    if service.check.kind == "none":
        return
    for endpoint, state in iter_endpoints(stored):
        if state.host:
            if state.presence != "gone" and is_checked_by_address(service, endpoint):
                yield endpoint, state
        elif not (endpoint.key in stored.hosts and is_checked_by_address(service, endpoint)):
            yield endpoint, state


def effective_overrides(stored: ServiceState) -> dict[str, Override]:
    """Return the override that applies to each row: its own, or that of its host name.

    If there are both, one that withdraws the address wins.
    """
    overrides = dict(stored.overrides)
    for key, state in stored.endpoints if overrides and stored.hosts else ():
        if state.host in overrides and (key not in overrides or overrides[key].kind == "up"):
            overrides[key] = overrides[state.host]
    return overrides


def drained_keys(stored: ServiceState) -> set[str]:
    """Return the rows that are drained, by themselves or through their host name."""
    return {key for key, override in effective_overrides(stored).items() if override.kind == "drain"}


def count_endpoints(stored: ServiceState) -> int:
    """Return the number of endpoints for limits and quotas. A host name counts as its addresses, but at least once."""
    if not stored.hosts:
        return len(stored.service.endpoints)
    hosts = [state.host for _, state in stored.endpoints if state.host and state.presence == "current"]
    return len(stored.service.endpoints) + len(hosts) - len(set(hosts))


def is_uncheckable(state: EndpointState) -> bool:
    """Return whether nodes have failed to check an endpoint that has no verdict, as an IPv6 address without a route."""
    return state.verdict == "undecided" and bool(state.withdrawn_votes)


def current_selection(stored: ServiceState, part: Service | None = None) -> Selection:
    """Return the selection that follows from the service's present state, with its host names.

    ``part`` is one of the ``split_families`` of the ``checked_service``. With it, the result has only its endpoints.
    """
    service, states = part or checked_service(stored), dict(stored.endpoints)
    verdicts = {key: state.verdict for key, state in stored.endpoints} | stored.frozen_verdicts
    holds = {
        key: state.hold
        for key, state in stored.endpoints
        if state.hold is not None and key not in stored.frozen_verdicts
    }
    new = [key for key, state in stored.endpoints if state.is_new]
    hosts, overrides = hosts_by_address(stored), effective_overrides(stored)
    for address, host in hosts.items():
        if host in holds:
            holds[address] = holds[host]
        # If the nodes have no IPv6, the AAAA records must not keep a dead host name from failing over.
        if verdicts.get(host) == "down" and address in states and is_uncheckable(states[address]):
            verdicts[address] = "down"
    # Clients follow a CNAME themselves, so its target needs no address that we know. It only must not be empty.
    empty = [
        key
        for key, host in stored.hosts.items()
        if key in verdicts and (host.is_empty if service.answer == "cname" else not host.addresses)
    ]
    accepting = _find_accepting(stored) if "down" in verdicts.values() else ()
    selection = select(
        service, verdicts, overrides, stored.published, holds, empty, new, hosts, accepting, stored.unproven
    )
    if part is not None or not has_address_rows(stored):
        return selection
    return _with_host_names(stored, selection, overrides)


def _find_accepting(stored: ServiceState) -> set[str]:
    """Return the rows that are down but accept connections. During maintenance, probes must not change the answer."""
    accepting = {key for key, state in stored.endpoints if state.accepts_connections}
    frozen = stored.frozen_verdicts.keys()
    return (accepting - frozen) | (frozen & stored.published)


def _shared_addresses(stored: ServiceState, endpoint: Endpoint, selected: Iterable[Endpoint]) -> list[str]:
    """Return those of the selected addresses that a host name would publish too, whichever endpoint they belong to."""
    service, host = stored.service, stored.hosts[endpoint.key]
    addresses = set(() if host.is_down else host.addresses)
    return [
        other.key
        for other in selected
        if other.key in addresses
        and (service.mode == "active-active" or endpoint.priority <= other.priority)
        and (service.selection == "all" or endpoint.weight or not other.weight)
    ]


def iter_shared_addresses(stored: ServiceState) -> Iterator[tuple[Endpoint, str]]:
    """Yield each published host name with those of its addresses that belong to another host name.

    They have one verdict, but count for the weight and the site of each name. An address that is an endpoint itself
    has only its own settings.
    """
    if not has_address_rows(stored):
        return
    states = dict(stored.endpoints)
    for endpoint in stored.service.endpoints:
        if endpoint.key in stored.hosts and endpoint.key in stored.published:
            for address in stored.hosts[endpoint.key].addresses:
                if address in states and states[address].host not in ("", endpoint.key):
                    yield endpoint, address


def _with_host_names(stored: ServiceState, selection: Selection, overrides: dict[str, Override]) -> Selection:
    """Add the rows that ``checked_service`` lacks. A host name is published if one of its addresses is."""
    reasons, published = dict(selection.reasons), set(selection.published)
    rows: dict[str, list[str]] = {}
    for key, state in stored.endpoints:
        if state.presence == "gone":
            reasons[key] = WITHDRAWN.get(overrides[key].kind if key in overrides else "", "unresolved")
        elif state.host:
            rows.setdefault(state.host, []).append(key)
    keys = [key for key, _ in stored.endpoints]
    selected = [endpoint for endpoint, _ in iter_endpoints(stored) if endpoint.key in published]
    for endpoint in stored.service.endpoints:
        name = endpoint.key
        if name in overrides and overrides[name].kind in WITHDRAWN:
            reasons[name] = WITHDRAWN[overrides[name].kind]
        elif name not in reasons:
            addresses = [*rows.get(name, ()), *_shared_addresses(stored, endpoint, selected)]
            reasons[name] = min(map(reasons.__getitem__, addresses), key=_REASONS.index, default="standby")
            if stored.hosts[name].is_down and not addresses:
                reasons[name] = "down"
            if not published.isdisjoint(addresses):
                published.add(name)
    # With ``separate_families``, only the IPv6 addresses of a fallback may have been selected.
    fallbacks = [
        name for key, name in _fallback_hosts(stored).items() if key in published and key not in reasons
    ]
    published.update(fallbacks)
    return replace(
        selection,
        published=tuple(
            key for key in dict.fromkeys((*keys, *fallbacks, *selection.published)) if key in published
        ),
        reasons=tuple((key, reasons[key]) for key in keys),
    )


def describe_replacement(stored: ServiceState) -> str:
    """Say that the service still waits for an endpoint that replaces others; an empty text if it does not."""
    published = [state for key, state in stored.endpoints if key in stored.published]
    if not stored.replaced and not (published and all(state.is_new for state in published)):
        return ""
    kept = ", ".join(endpoint.key for endpoint in stored.replaced if endpoint.key in stored.published)
    return f"it keeps {kept} in DNS until a new endpoint is up" if kept else "no new endpoint is up yet"


def counted_states(stored: ServiceState) -> dict[str, EndpointState]:
    """Return the rows that summaries count. A host name is represented by its addresses."""
    rows = {key: state for key, state in stored.endpoints if state.presence != "gone"}
    with_addresses = {state.host for state in rows.values()}
    return {key: state for key, state in rows.items() if key not in with_addresses}


def dead_published(stored: ServiceState) -> list[str]:
    """Return the endpoints that are published although they are down, and that no operator has forced up."""
    published = set(stored.published).difference(effective_overrides(stored))
    return [
        key for key, state in counted_states(stored).items() if state.verdict == "down" and key in published
    ]


def find_certificate_warnings(stored: ServiceState) -> dict[str, str]:
    """Return a warning for each endpoint at which a node has seen a certificate that expires within ``warn_expiry``."""
    return {key: vote.warning for key, state in stored.endpoints for _, vote in state.votes if vote.warning}


def unhealthy_keys(stored: ServiceState) -> set[str]:
    """Return the rows that are down or new, and that no operator has forced up."""
    forced_up = {key for key, override in effective_overrides(stored).items() if override.kind == "up"}
    rows = dict(stored.endpoints)
    keys = {key for key, state in rows.items() if state.verdict == "down" or state.is_new} - forced_up
    # A host name is not new itself when its addresses are.
    return keys | {host for key in keys if (host := rows[key].host) and rows[host].verdict != "up"}


def keys_of_server(stored: ServiceState, names: set[str]) -> set[str]:
    """Return the endpoints and fallbacks that lead to a server with these addresses and host names."""
    keys = (*stored.service.fallback_keys, *(key for key, _ in stored.endpoints))
    own_keys = {key for key in keys if key in names or not names.isdisjoint(addresses_of(stored, key))}
    return own_keys | {key for key, state in stored.endpoints if state.host in names}


def why_needed(stored: ServiceState, keys: set[str]) -> str:
    """Return why a service still depends on the server with these ``keys_of_server``; empty if it does not."""
    if not keys.isdisjoint(stored.service.fallback_keys):
        return "it is the fallback"
    overrides = {key: override.kind for key, override in effective_overrides(stored).items()}
    verdicts = {key: state.verdict for key, state in counted_states(stored).items() if key in keys}
    if any(overrides.get(key) not in WITHDRAWN for key in verdicts):
        return "it is not drained, so it can return to DNS at any time"
    if set(verdicts.values()) == {"down"}:
        return ""  # it could not help, and the repair may need a reboot
    failed = unhealthy_keys(stored)
    # As for the refusal of a drain, a fallback counts as healthy. A host name counts by its addresses.
    healthy = set(stored.published).difference(failed, stored.hosts if has_address_rows(stored) else ())
    for part in split_families(checked_service(stored)):
        part_keys = {*part.fallback_keys, *(endpoint.key for endpoint in part.endpoints)}
        if verdicts and part_keys.isdisjoint(verdicts):
            continue  # the server has no address of this family
        if part_keys & (failed - keys) and not part_keys & healthy:
            return "no other endpoint is healthy"
        if verdicts and current_selection(stored, part).fail_open:
            return "too few other endpoints are healthy, so the service fails open"
    return ""
