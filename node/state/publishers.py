"""Questions about the services and ALIAS records of a State: what they publish, and which follow which."""

from collections.abc import Iterator
from itertools import chain

import msgspec

from node.health.hosts import LEVELS_MAX, HostState
from node.health.service import (
    HostName,
    RecordValue,
    mirrored_host,
)
from node.health.terms import is_ipv6
from node.state.state import AliasState, Publisher, ServiceState, State
from node.zone.name import Name, to_text
from node.zone.rrset import ALIAS, RRset, served_ttl


def find_publisher(state: State, name: Name) -> Publisher | None:
    """Return the service or ALIAS of a name, or None."""
    return state.services.get(name) or state.aliases.get(name)


def get_publisher(state: State, name: Name) -> Publisher:
    """Return the service or ALIAS of a name that has one. Raises ``KeyError``."""
    return state.services.get(name) or state.aliases[name]


def has_publisher(state: State, name: Name) -> bool:
    """Return whether a service or ALIAS writes the addresses of a name."""
    return name in state.services or name in state.aliases


def has_publisher_in(state: State, zone: Name, name: Name) -> bool:
    """Return whether a service or ALIAS writes the addresses of a name in this zone, and not in a subzone."""
    publisher = find_publisher(state, name)
    return publisher is not None and publisher.zone == zone


def iter_publishers(state: State) -> Iterator[tuple[Name, Publisher]]:
    """Yield all services and ALIAS records with their names, in any order."""
    return chain(state.services.items(), state.aliases.items())


def count_publishers(state: State) -> int:
    """Return the number of services and ALIAS records."""
    return len(state.services) + len(state.aliases)


def with_hosts[AnyPublisher: Publisher](publisher: AnyPublisher, hosts: dict[str, HostState]) -> AnyPublisher:
    """Return the service or ALIAS with other states of the same host names."""
    if isinstance(publisher, AliasState):
        return msgspec.structs.replace(publisher, host=hosts[publisher.definition.target])
    return msgspec.structs.replace(publisher, hosts=hosts)


def addresses_of(publisher: Publisher, key: str) -> tuple[str, ...]:
    """Return the IP addresses of an endpoint or fallback: those of a host name, else the address itself."""
    host = publisher.hosts.get(key)
    return (key,) if host is None else host.addresses


def published_addresses(publisher: Publisher) -> tuple[str, ...]:
    """Return the IP addresses of the published endpoints, each once. With ``answer = "cname"`` they are no records."""
    if isinstance(publisher, AliasState):
        return publisher.host.addresses
    if not publisher.hosts:
        return publisher.published
    if publisher.service.answer == "addresses":
        return tuple(key for key in publisher.published if key not in publisher.hosts)
    addresses = (address for key in publisher.published for address in addresses_of(publisher, key))
    return tuple(dict.fromkeys(addresses))


def current_ttl(state: State, rrset: RRset) -> int:
    """Return the TTL with which an RRset is served now.

    For an ALIAS, this is the TTL of its addresses. The result is never higher than the stored TTL.
    """
    if rrset.disabled:
        return rrset.ttl
    if rrset.type != ALIAS:
        return served_ttl(rrset)
    alias = state.aliases.get(rrset.name)
    return rrset.ttl if alias is None else min(rrset.ttl, alias.ttl)


def record_values(publisher: Publisher) -> tuple[RecordValue, ...]:
    """Return what a service or ALIAS has in DNS: IP addresses, or the target of its CNAME."""
    if publisher.definition.answer == "cname":
        return tuple(map(HostName, publisher.published[:1]))
    return published_addresses(publisher)


def possible_values(publisher: Publisher) -> tuple[RecordValue, ...]:
    """Return the ``record_values`` of all fallbacks and endpoints, published or not."""
    if isinstance(publisher, AliasState):
        return publisher.host.addresses
    keys = (*publisher.service.fallback_keys, *(key for key, _ in publisher.endpoints))
    if publisher.service.answer == "cname":
        return tuple(map(HostName, keys))
    if not publisher.hosts:
        return keys
    return tuple(dict.fromkeys(address for key in keys for address in addresses_of(publisher, key)))


def lacks_addresses(publisher: Publisher) -> bool:
    """Return whether a service or ALIAS has no record, no IPv4 address, or has lost its IPv6 addresses."""
    values = record_values(publisher)
    if publisher.definition.answer == "cname":
        return not values
    if all(map(_is_ipv6, values)):
        return True
    known = (*publisher.retired, *possible_values(publisher))
    return any(map(_is_ipv6, known)) and not any(map(_is_ipv6, values))


def _is_ipv6(value: RecordValue) -> bool:
    return is_ipv6(str(value))


def answering_publisher(state: State, publisher: Publisher) -> Publisher:
    """Follow ``mirrored_host`` to the publisher that supplies the answers, often the argument itself.

    Whenever the answers at that end may change, the argument is in ``Changed.publishers``, too.
    """
    return (publisher, *_iter_mirrored(state, publisher))[-1]


def _iter_mirrored(state: State, publisher: Publisher) -> Iterator[Publisher]:
    """Yield the publishers whose answers this one passes on, the nearest first."""
    for _ in range(LEVELS_MAX):
        target = mirrored_host(publisher.definition)
        host = None if target is None else publisher.hosts.get(target)
        if host is None or host.publisher is None or host.unresolved_ms:
            break
        overrides = publisher.overrides if isinstance(publisher, ServiceState) else ()
        if any(override.kind != "up" and key in (target, *host.addresses) for key, override in overrides):
            break  # the inner answers would have the withdrawn addresses
        inner = find_publisher(state.whole, host.publisher)
        if inner is None or inner.definition.answer == "cname":
            break
        yield inner
        publisher = inner


def mirrored_names(state: State, publisher: Publisher) -> list[Name]:
    """Return the names from which a publisher inherits the addresses of classes. An earlier name takes precedence."""
    return [inner.definition.fqdn for inner in _iter_mirrored(state, publisher)]


def find_followers(state: State, *names: Name) -> set[Name]:
    """Return the other services and ALIAS records whose host names lead to one of the names, at any depth."""
    reached = set(names)
    unvisited = list(names)
    while unvisited:
        followers = set(state.watchers.get((unvisited.pop(), "name"), ())) - reached
        reached |= followers
        unvisited += followers
    return reached.difference(names)


def find_service_targets(state: State, stored: ServiceState) -> list[str]:
    """Return the push targets that get the addresses of a service, under its name or under one that follows it."""
    zones = {stored.zone}
    zones.update(get_publisher(state, fqdn).zone for fqdn in find_followers(state, stored.service.fqdn))
    return sorted(name for name, target in state.targets.items() if any(map(target.spec.covers, zones)))


def describe_owner(state: State, name: Name) -> str:
    """Return the service or ALIAS that decides the addresses of a name, for messages."""
    return f"the {'ALIAS' if name in state.aliases else 'service'} {to_text(name)}"
