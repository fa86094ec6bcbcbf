"""Patterns for the endpoints of a service, such as ``192.0.2.*`` or ``site:eu``.

Requests use them, and so does the leader when it starts a planned drain. Applying a log entry does not.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from node.health.service import Endpoint, endpoint_key, find_endpoint, split_class_address
from node.state.endpoints import iter_endpoints
from node.state.model.command_types import EndpointKey
from node.state.state import ServiceState, State
from node.util.text import Glob
from node.zone.name import try_encode_labels


def matching_keys(stored: ServiceState, pattern: str) -> Iterator[str]:
    """Yield the keys of the endpoints that match a pattern.

    An address resolved from a host name matches only by address. A name, tag or site selects the host name
    itself.
    """
    for endpoint, health in iter_endpoints(stored):
        if matches_endpoint(Endpoint(endpoint.address) if health.host else endpoint, pattern):
            yield endpoint.key


def matches_endpoint(endpoint: Endpoint, pattern: str) -> bool:
    """Return whether an address, a name, a pattern of these, a network, ``tag:`` or ``site:`` matches the endpoint.

    An address for a class names the same server, but no pattern or network matches it: a command for all internal
    endpoints must not reach the public ones.
    """
    kind, colon, value = pattern.partition(":")
    if colon and kind == "tag":
        return any(map(Glob(value.lower()).matches, map(str.lower, endpoint.tags)))
    if colon and kind == "site":
        return bool(endpoint.site) and Glob(value.lower()).matches(endpoint.site.lower())
    if "/" in pattern:
        return _is_in_network(endpoint.key, pattern)
    if any(split_class_address(text)[1] == _read_key(pattern) for text in endpoint.class_addresses):
        return True
    key_glob, name_glob = _endpoint_globs(pattern)
    return key_glob.matches(endpoint.key) or name_glob.matches(endpoint.name.lower())


@lru_cache(maxsize=16)  # one pattern is compared with all endpoints, and IDNA is slow
def _endpoint_globs(pattern: str) -> tuple[Glob, Glob]:
    """Return the pattern for addresses and host names, which are in ASCII, and the one for display names."""
    return Glob(_read_key(pattern)), Glob(pattern.lower())


@lru_cache(maxsize=16)
def _read_key(pattern: str) -> str:
    """Return a pattern as the keys of endpoints are written."""
    try:
        return endpoint_key(pattern.removeprefix("[").removesuffix("]"))
    except ValueError:
        return try_encode_labels(pattern).lower()


def _is_in_network(address: str, text: str) -> bool:
    try:
        return ipaddress.ip_address(address) in ipaddress.ip_network(text, strict=False)
    except ValueError:
        return False


def without_covered(state: State, keys: Sequence[EndpointKey]) -> list[EndpointKey]:
    """Leave out the addresses of host names that follow another of these endpoints.

    Otherwise ``*/192.0.2.1`` would drain a server both in a pool and in each service that uses the pool. It
    would then stay drained in those services when the operator undrains it in the pool.
    """
    named = set(keys)
    covered = set()
    for fqdn in {key.fqdn for key in keys}:
        stored = state.services[fqdn]
        for address, health in stored.endpoints:
            pool = stored.hosts[health.host].publisher if health.host else None
            if EndpointKey(fqdn, health.host) in named or (pool and EndpointKey(pool, address) in named):
                covered.add(EndpointKey(fqdn, address))
    return [key for key in keys if key not in covered]


def named_sites(state: State, keys: Iterable[EndpointKey], patterns: Iterable[str]) -> tuple[str, ...]:
    """Return the sites of these endpoints that a pattern names with ``site:``."""
    site_patterns = {pattern for pattern in patterns if pattern.startswith("site:")}
    endpoints = (find_endpoint(state.services[key.fqdn].service, key.address) for key in keys)
    by_site = {endpoint.site: endpoint for endpoint in endpoints if endpoint is not None}
    return tuple(
        site
        for site in sorted(by_site)
        if any(matches_endpoint(by_site[site], pattern) for pattern in site_patterns)
    )
