"""Finds services whose IPv4 and IPv6 clients are treated very differently.

A and AAAA queries are answered independently, each from the endpoints that have such an address. So an endpoint
with 5 % of the weight gets all IPv6 clients if no other one has IPv6, and most clients that have IPv6 prefer it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from node.health.endpoint_texts import endpoint_label
from node.health.service import Endpoint, HostName, Service
from node.health.terms import family_of

_RATIO_MIN = 2
"""Two shares are very different only if one is at least twice the other."""
_DIFFERENCE_MIN = 0.1
"""The larger share must also exceed the smaller one by at least 10 percentage points."""
_TYPES = {"IPv4": "A", "IPv6": "AAAA"}


def describe_uneven_families(
    service: Service, published: Collection[str], addresses: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    """Yield at most one sentence for each family.

    ``published`` has IP addresses. ``addresses`` has those of each endpoint by its key, published or not.
    """
    if service.answer == "cname":
        return

    in_dns = {key: [address for address in own if address in published] for key, own in addresses.items()}
    answered = [endpoint for endpoint in service.endpoints if in_dns[endpoint.key]]
    if not answered:
        return

    by_family = {family: _having(family, answered, in_dns) for family in _TYPES}
    for family, type_ in _TYPES.items():
        unused = _having(family, service.endpoints, addresses)
        # With ``separate_families``, a fallback can answer for one family.
        if unused and not any(_is_of(family, address) for address in published):
            key = unused[0].key
            address = next(address for address in addresses[key] if _is_of(family, address))
            label = endpoint_label(address, "" if key == address else key)
            yield f"{type_} queries get no address: no published endpoint has {family}, and {label} is not published"

    if service.selection != "all" and all(by_family.values()):
        yield from _describe_shares(answered, by_family)


def _is_of(family: str, address: str) -> bool:
    return family_of(address) == family


def _having(
    family: str, endpoints: Sequence[Endpoint], addresses: Mapping[str, Sequence[str]]
) -> list[Endpoint]:
    return [
        endpoint
        for endpoint in endpoints
        if any(_is_of(family, address) for address in addresses[endpoint.key])
    ]


def _describe_shares(
    answered: Sequence[Endpoint], by_family: Mapping[str, Sequence[Endpoint]]
) -> Iterator[str]:
    """Yield a sentence for each family in which one server gets far more than its expected share."""
    shares = {family: _shares(endpoints) for family, endpoints in by_family.items()}
    of_all = _shares(answered)
    hosts = {_server(endpoint) for endpoint in answered if isinstance(endpoint.address, HostName)}
    for family, other in (("IPv4", "IPv6"), ("IPv6", "IPv4")):
        for server, share in shares[family].items():
            if server in shares[other]:
                expected = shares[other][server]
                measure = f"of the {_TYPES[other]} answers"
            elif server in hosts:
                expected = of_all[server]
                measure = "of the weight"
            else:
                continue  # the weight of an IP address is meant for its family
            # Two host names of equal weight with one family each have 100 % instead of 50 %, as intended.
            is_pair = server not in shares[other] and share == _RATIO_MIN * expected
            if share >= max(_RATIO_MIN * expected, expected + _DIFFERENCE_MIN) and not is_pair:
                yield (
                    f"{server} gets {share:.0%} of the {_TYPES[family]} answers, but {expected:.0%} {measure}: "
                    f"weights apply only among the endpoints that have {family}"
                )
                break


def _server(endpoint: Endpoint) -> str:
    """An IPv4 and an IPv6 endpoint with the same name are one server."""
    return endpoint.key if isinstance(endpoint.address, HostName) else endpoint.name or endpoint.key


def _shares(endpoints: Sequence[Endpoint]) -> dict[str, float]:
    total = sum(endpoint.weight for endpoint in endpoints)
    shares: dict[str, float] = {}
    for endpoint in endpoints:
        share = endpoint.weight / total if total else 1 / len(endpoints)
        shares[_server(endpoint)] = shares.get(_server(endpoint), 0.0) + share
    return shares
