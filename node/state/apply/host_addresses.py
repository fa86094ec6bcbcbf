"""Give each address of a service's host names a row in ``ServiceState.endpoints``; see ``node.state.endpoints``.

The rows follow ``HostState.addresses``. The definition of the service, and so its index, stays as it is.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, zip_longest

from msgspec.structs import replace

from node.health.hosts import NO_ADDRESS, HostState
from node.health.service import ENDPOINTS_MAX, Endpoint, Override
from node.state.draft import Draft
from node.state.endpoints import (
    count_endpoints,
    effective_overrides,
    has_address_rows,
    is_checked_by_address,
    split_by_family,
)
from node.state.quota_limits import zone_limits
from node.state.state import EndpointState, ServiceState
from node.zone.budget import charge

Row = tuple[str, EndpointState]


def with_address_rows(draft: Draft, stored: ServiceState, *, is_created: bool = False) -> ServiceState:
    """Return the service with a row for each endpoint and each address, and without the overrides of other rows.

    ``stored.endpoints`` must have the defined and the replaced endpoints, in any order. An address keeps its row when it
    moves to another host name. With ``is_created``, no address is new: nothing else could be published meanwhile.
    """
    service, states, overrides = stored.service, dict(stored.endpoints), dict(stored.overrides)
    charge(3 * len(states) + 3 * sum(len(host.addresses) for host in stored.hosts.values()))
    if is_created:
        draft.added_endpoints[service.zone] += len(service.endpoints)
    owned = _assign_addresses(stored) if has_address_rows(stored) else {}
    admitted = _admit(owned, states, _endpoint_limit(draft, stored) - len(service.endpoints) + len(owned))
    left: dict[str, list[Row]] = {}
    for key, state in stored.endpoints:
        if state.host in owned and key not in admitted:
            left.setdefault(state.host, []).append((key, state))
    rows: list[Row] = []
    for endpoint in service.endpoints:
        name = endpoint.key
        rows.append((name, states[name]))
        if name not in owned:
            continue
        # Another service has its own rules for when an address is good, and its drains must take effect at once.
        publisher = stored.hosts[name].publisher
        inner = None if publisher is None else draft.state.services.get(publisher)
        is_checked = is_checked_by_address(service, endpoint)
        is_proven = inner is not None and inner.service.check.kind != "none" and not states[name].is_new
        is_new = is_checked and not is_created and not is_proven
        current = [
            (address, _current_row(states.get(address), name, draft.entry.at_ms, is_new=is_new))
            for address in owned[name]
            if address in admitted
        ]
        rows += current
        waiting = _waiting_families(current, overrides) if is_checked and inner is None else ()
        for address, state in left.get(name, ()):
            # A deleted name loses an address only because another endpoint has taken over.
            is_dropped = state.presence == "current" and _is_deleted(stored.hosts[name])
            if state.verdict == "up" and (":" in address) in waiting and not is_dropped:
                rows.append((address, replace(state, presence="replaced")))
            elif address in overrides:  # a drained server that registers again after a reboot is still drained
                rows.append((address, EndpointState(host=name, presence="gone")))
    kept = _limit_former_rows(rows, overrides)
    replaced = _still_needed(replace(stored, endpoints=kept)) if stored.replaced else ()
    kept += tuple((row.key, replace(states[row.key], host="", presence="replaced")) for row in replaced)
    keys = {key for key, _ in kept}
    after = replace(
        stored,
        endpoints=kept,
        replaced=replaced,
        limited=tuple(key for key in stored.limited if key in keys),
        overrides=tuple(row for row in stored.overrides if row[0] in keys),
        omitted=sum(map(len, owned.values())) - len(admitted),
    )
    draft.added_endpoints[service.zone] += count_endpoints(after) - count_endpoints(stored)
    return after


def _assign_addresses(stored: ServiceState) -> dict[str, list[str]]:
    """Return the addresses of each endpoint that is a host name, each address once.

    An address that is an endpoint itself belongs to no name. If several names have the same address, it belongs
    to the name that would publish it.
    """
    withdrawn = {key for key, override in stored.overrides if override.kind != "up"}

    def rank(endpoint: Endpoint) -> tuple[bool, bool, bool, int, bool]:
        host = stored.hosts[endpoint.key]
        return (
            endpoint.key in withdrawn,
            host.is_down,
            _is_deleted(host),
            endpoint.priority,
            not endpoint.weight,
        )

    taken = {endpoint.key for endpoint in stored.service.endpoints}
    owned = {}
    for endpoint in sorted((row for row in stored.service.endpoints if row.key in stored.hosts), key=rank):
        addresses = stored.hosts[endpoint.key].addresses
        owned[endpoint.key] = [address for address in addresses if address not in taken]
        taken.update(addresses)
    return owned


def _endpoint_limit(draft: Draft, stored: ServiceState) -> int:
    """Return the highest ``count_endpoints`` that the service may have. A lower quota takes no address away."""
    zone = stored.zone
    used = draft.base.usage.get((zone, "endpoints"), 0) + draft.added_endpoints[zone]
    free = zone_limits(draft.state, zone)["endpoints"] - used
    return min(ENDPOINTS_MAX, count_endpoints(stored) + max(0, free))


def _admit(owned: Mapping[str, list[str]], states: Mapping[str, EndpointState], limit: int) -> set[str]:
    """Return the addresses that get a row. Names and families take turns, so that a large pool cannot displace its standby."""
    limit -= sum(not addresses for addresses in owned.values())
    if sum(map(len, owned.values())) <= limit:
        return set(chain.from_iterable(owned.values()))

    def has_no_row(address: str) -> bool:
        return address not in states or states[address].presence != "current"

    queues = (
        _take_turns(sorted(family, key=has_no_row) for family in split_by_family(tuple(addresses)))
        for addresses in owned.values()
    )
    return set(_take_turns(queues)[:limit])


def _take_turns(queues: Iterable[list[str]]) -> list[str]:
    return [address for turn in zip_longest(*queues) for address in turn if address is not None]


def _current_row(state: EndpointState | None, name: str, now_ms: int, *, is_new: bool) -> EndpointState:
    if state is None or state.presence == "gone":
        return EndpointState(at_ms=now_ms if is_new else 0, host=name, is_new=is_new)
    if (state.host, state.presence) == (name, "current"):
        return state  # the prober compares rows by identity
    return replace(state, host=name, presence="current")


def _waiting_families(current: Sequence[Row], overrides: Mapping[str, Override]) -> list[bool]:
    """Return the families (True for IPv6) in which a name has new addresses, and none that is up and not drained.

    A family without addresses waits for the other one: the name may be moving from IPv4 to IPv6.
    """
    waiting = []
    for is_ipv6 in (False, True):
        rows = [row for row in current if (":" in row[0]) == is_ipv6] or current
        states = (overrides[key].kind if key in overrides else state.verdict for key, state in rows)
        if any(state.is_new for _, state in rows) and "up" not in states:
            waiting.append(is_ipv6)
    return waiting


def _still_needed(stored: ServiceState) -> tuple[Endpoint, ...]:
    """Return the replaced endpoints in whose family no other endpoint works yet, also if they are down now.

    ``stored`` has only the rows of the other endpoints. A family without endpoints waits for the other one.
    """
    overrides, rows = effective_overrides(stored), dict(stored.endpoints)

    def works(key: str) -> bool:
        if key in overrides:
            return overrides[key].kind == "up"
        state = rows[key]
        return state.verdict != "down" and not state.is_new and not rows.get(state.host, state).is_new

    successors = [
        key for key, state in stored.endpoints if key not in stored.hosts and state.presence == "current"
    ]
    if not successors and not any(host.lookup for host in stored.hosts.values()):
        return ()  # there is nothing to wait for
    needed = []
    for is_ipv6 in (False, True):
        if not any(map(works, [key for key in successors if (":" in key) == is_ipv6] or successors)):
            needed += [row for row in stored.replaced if (":" in row.key) == is_ipv6 and row.key not in rows]
    return tuple(needed[:ENDPOINTS_MAX])


def _limit_former_rows(rows: Sequence[Row], overrides: Mapping[str, Override]) -> tuple[Row, ...]:
    """Keep at most ``ENDPOINTS_MAX`` replaced addresses, and as many absent ones: those with the latest overrides."""
    replaced = [key for key, state in rows if state.presence == "replaced"]
    gone = [key for key, state in rows if state.presence == "gone"]
    gone.sort(key=lambda key: -overrides[key].index)
    dropped = {*replaced[ENDPOINTS_MAX:], *gone[ENDPOINTS_MAX:]}
    return tuple(row for row in rows if row[0] not in dropped)


def without_deleted_names(stored: ServiceState) -> ServiceState:
    """Drop the last addresses of host names that were deleted from our zones, if another endpoint is up.

    They are kept for an hour in case the deletion is a mistake, but a server that signs off must not get clients that long.
    """
    service = stored.service
    deleted = {
        endpoint.key for endpoint in service.endpoints if _is_deleted(stored.hosts.get(endpoint.key, None))
    }
    if not deleted:
        return stored
    overrides = effective_overrides(stored)
    up_families = {
        ":" in key
        for key, state in stored.endpoints
        if key not in stored.hosts and state.host not in deleted and state.presence != "gone"
        if (overrides[key].kind if key in overrides else state.verdict) == "up"
    }
    # Clients follow a CNAME themselves, so kept addresses would only hide that it leads nowhere.
    if service.answer == "cname" or (up_families and not service.separate_families):
        up_families = {False, True}
    hosts = {
        key: replace(host, addresses=tuple(text for text in host.addresses if (":" in text) not in up_families))
        if key in deleted
        else host
        for key, host in stored.hosts.items()
    }
    return stored if hosts == stored.hosts else replace(stored, hosts=hosts)


def _is_deleted(host: HostState | None) -> bool:
    return host is not None and bool(host.addresses) and not host.lookup and host.problem == NO_ADDRESS
