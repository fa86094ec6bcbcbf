"""How many probes the checks of all services send to each server."""

from collections import Counter
from collections.abc import Collection, Iterable

from node.state.endpoints import iter_voted_endpoints
from node.state.state import ServiceState, State
from node.util.cancellation import until_cancelled
from node.util.object_cache import cache_on_argument
from node.util.text import pluralize
from node.zone.name import Name

PROBES_PER_SECOND_MAX = 10
"""Above this rate from several services, the probes are a burden for a small web server."""


def describe_probe_load(state: State, fqdns: Collection[Name] | None = None) -> str:
    """Return a warning about the addresses that get too many probes; empty if none does.

    With ``fqdns``, only the addresses of these services count. This visits all services.
    """
    rates: dict[str, float] = {}
    service_counts: Counter[str] = Counter()
    for stored in until_cancelled(state.services.values()):
        for address, rate in _probe_rates(stored).items():
            rates[address] = rates.get(address, 0.0) + rate
            service_counts[address] += 1

    addresses: Iterable[str] = rates
    if fqdns is not None:
        addresses = {address for fqdn in fqdns for address in _probe_rates(state.services[fqdn])}
    # Without rounding, the sum of 30 rates of 1/3 could be above 10.
    busy = [
        address
        for address in sorted(addresses)
        if round(rates[address], 1) > PROBES_PER_SECOND_MAX and service_counts[address] > 1
    ]
    if not busy:
        return ""

    address = max(busy, key=rates.__getitem__)
    text = (
        f"{address} gets {round(rates[address], 1):g} probes a second from {service_counts[address]} services"
    )
    if len(busy) > 1:
        text += (
            f" (the rate is also above {PROBES_PER_SECOND_MAX} "
            f"at {pluralize(len(busy) - 1, 'other address', 'other addresses')})"
        )
    return (
        f"{text}; sites on the same servers need only one check: keep one service, "
        "and make each other name an ALIAS to it with qdns record set NAME ALIAS SERVICE"
    )


@cache_on_argument
def _probe_rates(stored: ServiceState) -> dict[str, float]:
    """Return the probes per second of a service, by the address or host name that gets them."""
    check = stored.service.check
    if check.kind == "push":
        return {}
    rate = max(1, len(check.parts)) * 1000 / stored.service.interval_ms
    rates: dict[str, float] = {}
    for endpoint, _ in iter_voted_endpoints(stored):
        address = str(endpoint.target)
        rates[address] = rates.get(address, 0.0) + rate
    return rates
