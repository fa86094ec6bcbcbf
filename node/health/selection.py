"""Selection of the endpoints that are published.

While any endpoint is up, the result depends on the verdicts alone, not on the order in which endpoints failed.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from fractions import Fraction
from types import MappingProxyType
from typing import Final

import msgspec

from node.health.flap_damping import Hold
from node.health.hosts import pack_address
from node.health.service import Alias, Endpoint, HostName, Override, RecordValue, Service
from node.health.terms import HealthVerdict, Reason
from node.zone.name import from_text
from node.zone.rrset import AAAA, CNAME, A, RRset, make_rrset

SERVICE_TYPES = (A, AAAA, CNAME)
"""The record types that a service manages at its name."""

WITHDRAWN: Final[dict[str, Reason]] = {"drain": "drained", "down": "forced down"}
_WAITING: Final[dict[str, Reason]] = {"flapping": "flapping", "failback": "waiting"}


class Selection(msgspec.Struct, frozen=True):
    """The addresses to publish, in the service's order, and the reason for every endpoint."""

    published: tuple[str, ...]
    fail_open: bool
    reasons: tuple[tuple[str, Reason], ...]
    counted: int
    """Number of endpoints that no operator withdrew."""
    down: int
    """Number of counted endpoints that are down."""


def select(
    service: Service,
    verdicts: Mapping[str, HealthVerdict],
    overrides: Mapping[str, Override] = MappingProxyType({}),
    last: Collection[str] = (),
    holds: Mapping[str, Hold] = MappingProxyType({}),
    empty: Collection[str] = (),
    new: Collection[str] = (),
    hosts: Mapping[str, str] = MappingProxyType({}),
    accepting: Collection[str] = (),
    unproven: Collection[str] = (),
) -> Selection:
    """Choose the endpoints to publish from verdicts and overrides, both by address.

    - An undecided endpoint counts as good: nothing is withdrawn before the nodes have voted it down.
    - Endpoints that are drained or forced down are in no count.
    - The endpoints in ``new`` have never been up. While another one is up, or a fallback can answer, they are
      left out and in no count.
    - If fewer of the others are up than ``fail_open`` requires, all of them are kept.
    - If none is up, fail-open prefers the endpoints in ``accepting``, which still accept connections. A standby
      among them counts only if it has taken over: it is in ``last``, and not in ``unproven``.
    - If all are down, a ``when_down`` other than ``auto`` decides. ``last`` has the addresses that were published before.
    - Endpoints on hold are left out while enough others are up.
    - The host names in ``empty`` have no address, so they are never published. They count only if they are down.
    - ``hosts`` has the host name of each endpoint that is an address of one. Fail-open keeps no address of a name that
      is down in this family and up in the other.
    - ``answer = "cname"`` publishes the best endpoint alone; with ``prefer`` or ``selection``, all of its priority.
    - With a ``selection`` by weight, endpoints of weight 0 are standbys for the others of their priority.

    With ``separate_families``, these rules apply to IPv4 and to IPv6 separately.
    """
    families = split_families(service)
    selections = [
        _select(part, verdicts, overrides, last, holds, empty, new, hosts, accepting, unproven)
        for part in families
    ]
    if any(selection.down < selection.counted for selection in selections):
        # A family without endpoints is not down: its fallback waits until the other family needs one too.
        selections = [selection for selection, part in zip(selections, families, strict=True) if part.endpoints]
    published: set[str] = set()
    reasons: dict[str, Reason] = {}
    for selection in selections:
        published.update(selection.published)
        reasons.update(selection.reasons)
    keys = [endpoint.key for endpoint in service.endpoints]
    addresses = (*keys, *service.fallback_keys)
    return Selection(
        published=tuple(dict.fromkeys(address for address in addresses if address in published)),
        fail_open=any(selection.fail_open for selection in selections),
        reasons=tuple((key, reasons[key]) for key in keys),
        counted=sum(selection.counted for selection in selections),
        down=sum(selection.down for selection in selections),
    )


def split_families(service: Service) -> tuple[Service, ...]:
    """Return the parts of a service with their own selection: all of it, or IPv4 and IPv6."""
    if not service.separate_families:
        return (service,)
    return tuple(_of_family(service, is_ipv6=is_ipv6) for is_ipv6 in (False, True))


def family_service(service: Service, address: str) -> Service:
    """Return the part of a service that an endpoint is selected in; see ``split_families``."""
    if not service.separate_families:
        return service
    return _of_family(service, is_ipv6=":" in address)


def _of_family(service: Service, *, is_ipv6: bool) -> Service:
    return msgspec.structs.replace(
        service,
        endpoints=tuple(endpoint for endpoint in service.endpoints if (":" in endpoint.key) == is_ipv6),
        fallback=tuple(address for address in service.fallback if (":" in str(address)) == is_ipv6),
        separate_families=False,
    )


def _select(
    service: Service,
    verdicts: Mapping[str, HealthVerdict],
    overrides: Mapping[str, Override],
    last: Collection[str],
    holds: Mapping[str, Hold],
    empty: Collection[str],
    new: Collection[str],
    hosts: Mapping[str, str],
    accepting: Collection[str],
    unproven: Collection[str],
) -> Selection:
    withdrawn = {
        address: WITHDRAWN[override.kind] for address, override in overrides.items() if override.kind != "up"
    }
    forced_up = {address for address, override in overrides.items() if override.kind == "up"}
    keys = {endpoint.key for endpoint in service.endpoints} if empty else ()
    empty_down = sum(verdicts.get(host) == "down" for host in empty if host in keys and host not in withdrawn)
    for host in empty:
        withdrawn.setdefault(host, "unresolved")
    if new and (
        _has_fallen_back(service, last, hosts)
        or _can_wait_for_new(service, last, new)
        or any(
            endpoint.key not in withdrawn and (endpoint.key in forced_up or verdicts.get(endpoint.key) == "up")
            for endpoint in service.endpoints
        )
    ):
        # If they counted, two new servers that answer 503 beside a healthy one would start fail-open.
        for address in new:
            if address not in forced_up:
                withdrawn.setdefault(address, "new")
    eligible = tuple(endpoint for endpoint in service.endpoints if endpoint.key not in withdrawn)
    down = frozenset(
        endpoint.key
        for endpoint in eligible
        if verdicts.get(endpoint.key) == "down" and endpoint.key not in forced_up
    )
    counted, counted_down = len(eligible) + empty_down, len(down) + empty_down
    if dead := _in_dead_families(eligible, down, hosts):
        withdrawn.update(dict.fromkeys(dead, "down"))
        eligible, down = tuple(endpoint for endpoint in eligible if endpoint.key not in dead), down - dead
    fail_open = _is_fail_open(service, eligible, down, hosts)
    # A hold matters only for an endpoint that is up by its verdict.
    outside = forced_up | withdrawn.keys() | down
    waiting = {address: _WAITING[hold.kind] for address, hold in holds.items() if address not in outside}
    ready = _remove_unready(service, eligible, down, waiting)
    published = _without_standbys(service, eligible if fail_open else ready, ready, hosts, down)
    # A share, as in rrdnsd, says that a few endpoints could not carry the load, so it keeps all.
    if fail_open and not ready and service.fail_open.unit == "endpoints":
        # A standby that fails its check may refuse on purpose, like a read-only copy. It must not be promoted.
        in_use = _find_equals(eligible, published) | set(last).difference(unproven)
        if preferred := tuple(
            endpoint for endpoint in eligible if endpoint.key in in_use and endpoint.key in accepting
        ):
            withdrawn.update(dict.fromkeys(set(published).difference(accepting), "down"))
            published = _without_standbys(service, preferred, ready, hosts, down)
    # With a healthy standby in DNS, for example, fail-open keeps nothing and must not be reported.
    fail_open = fail_open and not down.isdisjoint(published)
    if not published:
        published = _all_down_addresses(service, eligible, last, hosts)
    left_out = withdrawn | {address: reason for address, reason in waiting.items() if address not in published}
    published_set = frozenset(published)
    reasons = tuple(
        (
            endpoint.key,
            _reason(endpoint.key, verdicts, published_set, left_out, forced_up, fail_open),
        )
        for endpoint in service.endpoints
    )
    return Selection(published, fail_open, reasons, counted, counted_down)


def _without_standbys(
    service: Service,
    chosen: tuple[Endpoint, ...],
    ready: tuple[Endpoint, ...],
    hosts: Mapping[str, str],
    down: Collection[str],
) -> tuple[str, ...]:
    """Return the keys of the chosen endpoints that come first by priority, weight and ``max_answers``."""
    if service.mode == "active-standby":
        # The best priority comes from the ready endpoints, so that fail-open does not prefer a dead one to its standby.
        best = min((endpoint.priority for endpoint in ready or chosen), default=0)
        chosen = tuple(endpoint for endpoint in chosen if endpoint.priority == best)
    chosen = _apply_zero_weights(service, chosen, ready)
    return tuple(endpoint.key for endpoint in _limit_answers(service, chosen, hosts, down))


def _find_equals(eligible: tuple[Endpoint, ...], published: tuple[str, ...]) -> set[str]:
    """Return the published endpoints, and those that only ``max_answers`` leaves out. The others are standbys."""
    keys = set(published)
    kept = [endpoint for endpoint in eligible if endpoint.key in keys]
    worst_priority = max(endpoint.priority for endpoint in kept)
    weight_min = 1 if all(endpoint.weight for endpoint in kept) else 0
    return {
        endpoint.key
        for endpoint in eligible
        if endpoint.priority <= worst_priority and endpoint.weight >= weight_min
    }


def _has_fallen_back(service: Service, last: Collection[str], hosts: Mapping[str, str]) -> bool:
    """Return whether ``last`` has a fallback.

    A fallback that is also an endpoint may have been published as an endpoint.
    """
    keys = {endpoint.key for endpoint in service.endpoints}
    keys.update([hosts[key] for key in keys if key in hosts])
    return any(key in last and key not in keys for key in service.fallback_keys)


def _can_wait_for_new(service: Service, last: Collection[str], new: Collection[str]) -> bool:
    """Return whether a fallback can answer until a new endpoint is up.

    Those that are published already stay.
    """
    if service.when_down != "fallback":
        return False
    # A host name among the fallbacks is followed by its addresses, if it has any.
    has_records = service.answer == "cname" or not all(isinstance(key, HostName) for key in service.fallback)
    keys = {endpoint.key for endpoint in service.endpoints}
    return has_records and keys.intersection(new).isdisjoint(last)


def _in_dead_families(
    eligible: tuple[Endpoint, ...], down: Collection[str], hosts: Mapping[str, str]
) -> set[str]:
    """Return the addresses of host names that are down in one family and up in the other."""
    if not hosts:
        return set()
    up = [endpoint.key for endpoint in eligible if endpoint.key in hosts and endpoint.key not in down]
    up_families = {(hosts[address], ":" in address) for address in up}
    return {
        address
        for address in down
        if (hosts.get(address), ":" in address) not in up_families
        and (hosts.get(address), ":" not in address) in up_families
    }


def _remove_unready(
    service: Service, eligible: tuple[Endpoint, ...], down: Collection[str], waiting: Collection[str]
) -> tuple[Endpoint, ...]:
    """Remove endpoints that are down, and those on hold unless they are needed."""
    up = tuple(endpoint for endpoint in eligible if endpoint.key not in down)
    rested = tuple(endpoint for endpoint in up if endpoint.key not in waiting)
    return rested if len(rested) >= max(1, service.fail_open.count) else up


def _apply_zero_weights(
    service: Service, chosen: tuple[Endpoint, ...], ready: tuple[Endpoint, ...] = ()
) -> tuple[Endpoint, ...]:
    """Keep the endpoints with a positive weight, or those with weight 0 if no others are ready."""
    if service.selection == "all":
        return chosen
    ready_addresses = {endpoint.key for endpoint in ready}
    deciding = [endpoint for endpoint in chosen if endpoint.key in ready_addresses] or chosen
    has_weight = any(endpoint.weight for endpoint in deciding)
    return tuple(endpoint for endpoint in chosen if bool(endpoint.weight) == has_weight)


def _is_fail_open(
    service: Service, eligible: tuple[Endpoint, ...], down: Collection[str], hosts: Mapping[str, str]
) -> bool:
    """Return whether endpoints that are down stay in DNS."""
    up = len(eligible) - len(down)
    if not down or (not up and service.when_down != "auto"):
        return False
    if not service.fail_open.is_too_few(up, len(eligible)):
        return False
    if not hosts or service.fail_open.unit == "endpoints":
        return True
    # The share must also be too low if each host name counts once. Otherwise a dead load balancer with four addresses
    # would outweigh a healthy server, and stay in DNS.
    sizes = Counter(hosts.get(endpoint.key, endpoint.key) for endpoint in eligible)
    names_down = sum(Fraction(1, sizes[hosts.get(address, address)]) for address in down)
    return service.fail_open.is_too_few(len(sizes) - names_down, len(sizes))


def _limit_answers(
    service: Service, chosen: tuple[Endpoint, ...], hosts: Mapping[str, str], down: Collection[str] = ()
) -> tuple[Endpoint, ...]:
    """Keep the best endpoints by health, then priority, then weight, in the service's order.

    A host name counts once, so that it keeps both families. The limit then applies to the addresses of each family.
    """
    limit = 1 if service.answer == "cname" else service.max_answers
    if not limit or len(chosen) <= limit:
        return chosen
    ranked = sorted(chosen, key=lambda endpoint: (endpoint.key in down, endpoint.priority, -endpoint.weight))
    names = set(list(dict.fromkeys(hosts.get(endpoint.key, endpoint.key) for endpoint in ranked))[:limit])
    named = [endpoint for endpoint in ranked if hosts.get(endpoint.key, endpoint.key) in names]
    best = [endpoint for endpoint in named if ":" not in endpoint.key][:limit]
    best += [endpoint for endpoint in named if ":" in endpoint.key][:limit]
    if service.answer == "cname" and service.chooses_endpoints:
        rank = best[0].key in down, best[0].priority
        best = [endpoint for endpoint in ranked if (endpoint.key in down, endpoint.priority) == rank]
    best_keys = {endpoint.key for endpoint in best}
    return tuple(endpoint for endpoint in chosen if endpoint.key in best_keys)


def _all_down_addresses(
    service: Service, eligible: tuple[Endpoint, ...], last: Collection[str], hosts: Mapping[str, str]
) -> tuple[str, ...]:
    """Return the addresses to publish when all endpoints are down; none if operators withdrew all of them."""
    if service.when_down == "fallback":
        return service.fallback_keys
    if service.when_down in ("auto", "nodata"):
        return ()
    if service.when_down == "last_good":
        eligible = tuple(endpoint for endpoint in eligible if endpoint.key in last) or eligible
    eligible = _apply_zero_weights(service, eligible)
    return tuple(endpoint.key for endpoint in _limit_answers(service, eligible, hosts))


def _reason(
    address: str,
    verdicts: Mapping[str, HealthVerdict],
    published: Collection[str],
    left_out: Mapping[str, Reason],
    forced_up: Collection[str],
    fail_open: bool,
) -> Reason:
    if address in left_out:
        return left_out[address]
    verdict = verdicts.get(address, "undecided")
    if address not in published:
        return "down" if verdict == "down" and address not in forced_up and not fail_open else "standby"
    if address in forced_up:
        return "forced up"
    return "kept" if verdict == "down" else verdict


def address_rrsets(definition: Service | Alias, values: tuple[RecordValue, ...], ttl: int) -> tuple[RRset, ...]:
    """Return the A and AAAA RRsets of IP addresses, or the CNAME of a host name."""
    by_type: dict[int, list[bytes]] = {A: [], AAAA: [], CNAME: []}
    for type_, rdata in map(record_of, values):
        by_type[type_].append(rdata)
    return tuple(make_rrset(definition.fqdn, type_, ttl, rdatas) for type_, rdatas in by_type.items() if rdatas)


def record_of(value: RecordValue) -> tuple[int, bytes]:
    """Return type and data of the record for an IP address or a host name."""
    if isinstance(value, HostName):
        return CNAME, from_text(value.text)
    return AAAA if ":" in value else A, pack_address(value)


def managed_types(definition: Service | Alias) -> tuple[int, ...]:
    """Return the types of the records that a service or ALIAS writes at its name."""
    return (CNAME,) if definition.answer == "cname" else (A, AAAA)
