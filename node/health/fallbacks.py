"""Leave out the fallbacks that are switched off. This applies from format 5 on, before ``node.health.selection``.

A fallback is not checked, unless it is also an endpoint. It is *switched off* if that endpoint is drained, is down and
accepts no connections.

1. Such a fallback is left out, if other fallbacks have its family.
2. If no fallback remains, the service acts as ``last_good``, provided that endpoints in use are in DNS for each family
   of the fallbacks. Fail-open in its place could publish a replica.
3. Otherwise the fallbacks stay, because a dead address is better than an empty answer.

For example, A and B are endpoints, and B is also the fallback. B is drained and switched off, and then A fails. By rule
2, A stays in DNS, as it may only be overloaded.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from node.health.service import Service
from node.health.terms import AddressFamily, family_of


def without_dead_fallbacks(
    service: Service, switched_off: Collection[str], serving: Iterable[str], names: Collection[str]
) -> Service:
    """Apply the rules. ``serving`` has the endpoints in use that are in DNS.

    ``names`` are the host names whose addresses follow them in the service. Only these addresses have a family.
    """

    def families(keys: Iterable[str]) -> set[AddressFamily]:
        return {family_of(key) for key in keys if key not in names}

    rest = replace(service, fallback=tuple(key for key in service.fallback if str(key) not in switched_off))
    needed = families(service.fallback_keys)
    left = families(rest.fallback_keys)
    if left == needed:
        return rest
    if not left and needed <= families(serving):
        return replace(service, fallback=(), when_down="last_good")
    return service
