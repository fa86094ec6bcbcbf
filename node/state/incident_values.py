"""Sum up a group of faults as the values of an event. ``node.state.texts.incidents`` turns them into words.

Only the first items of each list are kept, so the size does not depend on the number of faults.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

from node.state.apply.health_events import vote_values
from node.state.endpoints import iter_voted_endpoints
from node.state.event_values import LISTED_MAX, list_values
from node.state.incident_faults import FailingTree, Fault
from node.state.name_health import assess_name
from node.state.publishers import find_publisher, published_addresses
from node.state.state import EndpointState, ServiceState, State
from node.state.terms import Severity
from node.state.tree import find_sites, iter_services
from node.zone.name import Name, format_name, from_text

_SAMPLE_MAX = 100
"""The number of servers that are asked for the reason of their failure."""
_REASONS_MAX = 2


def severity_of(faults: Iterable[Fault]) -> Severity:
    """Return ``critical`` if there is an outage among the faults."""
    return "critical" if any(not fault.server for fault in faults) else "warning"


def describe_faults(
    state: State, faults: Sequence[Fault], zones: Collection[Name] | None = None
) -> dict[str, str]:
    """Return the severity, the names that are down and those that are served, and the servers with their sites.

    With ``zones``, the servers of the services in other zones are only counted.
    """
    outages = [fault for fault in faults if not fault.server]
    servers = [fault for fault in faults if fault.server]
    down = _list_trees(outages)
    served = [tree for tree in _list_trees(servers) if tree.is_served]
    if not servers:  # for example, a drain has left a name with a server that failed long ago
        servers = [
            Fault(cause.service, cause.key, cause.site, [], False) for tree in down for cause in tree.servers
        ]

    values: dict[str, str] = {"severity": severity_of(faults)}
    down_names = {fault.name for fault in outages}
    values |= _name_values("down", [name for tree in down for name in tree.names if name in down_names])
    kinds = {tree.outage for tree in down if tree.outage}
    if len(kinds) == 1:
        values["outage"] = kinds.pop()
    if down and all(_has_only_failed_endpoints(state.services.get(tree.top)) for tree in down):
        values["cause"] = "all_endpoints"
    if any(_is_held_open(state.services.get(tree.top)) for tree in down):
        values["fail_open"] = "active"
    values |= _name_values("served", [name for tree in served for name in tree.names])

    shown = [fault for fault in servers if zones is None or state.services[fault.name].zone in zones]
    values |= _server_values(state, shown)
    if len(shown) < len(servers):
        return values | {"servers_count": str(len({fault.server for fault in servers}))}

    failed_sites = {fault.site for fault in servers}
    if failed_sites and "" not in failed_sites:
        values |= _site_values("sites", sorted(failed_sites))
        values |= _site_values("sites_in_use", _find_other_sites(state, served, failed_sites))
    return values


def _is_held_open(stored: ServiceState | None) -> bool:
    """Return whether a service is in a fail-open that its first working server may not end."""
    return (
        stored is not None
        and stored.fail_open
        and stored.service.fail_open.is_too_few(1, len(stored.endpoints))
    )


def describe_fail_open_end(state: State, former_values: Mapping[str, str]) -> dict[str, str]:
    """Return the value that says that the fail-open of a former description has ended; none if a name was deleted."""
    if "fail_open" not in former_values:
        return {}
    publishers = [find_publisher(state, from_text(name)) for name in former_values["down"].split()]
    has_ended = all(publisher and not assess_name(state, publisher).has_outage for publisher in publishers)
    return {"fail_open": "ended"} if has_ended else {}


def describe_end(state: State, worst_values: Mapping[str, str]) -> dict[str, str]:
    """Return the description of an incident that has ended, with ``recovered`` if its servers are known to be up.

    They may have been drained or deleted instead. Of a large incident, the description has too few to tell.
    """
    names = f"{worst_values.get('down', '')} {worst_values.get('served', '')}".split()
    publishers = [publisher for name in names if (publisher := find_publisher(state, from_text(name)))]
    services = [stored for publisher in publishers for stored in iter_services(state, publisher)]
    verdicts = {
        (endpoint.key, row.verdict) for stored in services for endpoint, row in iter_voted_endpoints(stored)
    }
    servers = worst_values.get("servers", "").split()
    has_recovered = (
        str(len(servers)) == worst_values.get("servers_count")
        and all((key, "up") in verdicts and (key, "down") not in verdicts for key in servers)
        and len(publishers) == len(names)
        and all(assess_name(state, publisher).impact in ("served", "degraded") for publisher in publishers)
    )
    values = {key: value for key, value in worst_values.items() if key != "fail_open"}
    return values | {"recovered": "true"} if has_recovered else values


def _has_only_failed_endpoints(stored: ServiceState | None) -> bool:
    return stored is not None and {row.verdict for _, row in stored.endpoints} == {"down"}


def find_main_name(values: Mapping[str, str]) -> str:
    """Return the best-known name in the result of ``describe_faults``; empty if it has none."""
    return (values.get("down") or values.get("served", "")).partition(" ")[0]


def _list_trees(faults: Iterable[Fault]) -> list[FailingTree]:
    """Return the trees that the faults affect. Those with the most names and servers are the best known."""
    trees = {tree.top: tree for fault in faults for tree in fault.trees}
    return sorted(
        trees.values(), key=lambda tree: (-len(tree.names), -len(tree.servers), format_name(tree.top))
    )


def _name_values(key: str, names: Sequence[Name]) -> dict[str, str]:
    values = list_values(key, [format_name(name) for name in names[:LISTED_MAX]])
    return values | {f"{key}_count": str(len(names))} if names else {}


def _site_values(key: str, sites: Sequence[str]) -> dict[str, str]:
    """Like ``list_values``, but with commas, because the name of a site may have spaces."""
    return list_values(key, sites) | {key: ",".join(sites[:LISTED_MAX])} if sites else {}


def _server_values(state: State, faults: Iterable[Fault]) -> dict[str, str]:
    """Return the servers, the display names of the first ones, and the most common reasons of their failures."""
    services = {fault.server: state.whole.services[fault.name] for fault in faults}
    keys = sorted(services)
    values = list_values("servers", keys)
    names = {
        endpoint.key: endpoint.name
        for key in keys[:LISTED_MAX]
        for endpoint in services[key].service.endpoints
        if endpoint.name and endpoint.key == key
    }
    values |= {f"name.{key}": name for key, name in names.items()}

    rows = [dict(services[key].endpoints)[key] for key in keys[:_SAMPLE_MAX]]
    if rows and all(row.is_flapping for row in rows):
        values["hold"] = "flapping"
    if reasons := [reason for reason, _ in Counter(filter(None, map(_find_evidence, rows))).most_common()]:
        others = ["another reason"] if len(reasons) > _REASONS_MAX else []
        values["evidence"] = " or ".join(reasons[:_REASONS_MAX] + others)
    return values


def _find_evidence(row: EndpointState) -> str:
    return vote_values(row, dict(row.votes))["evidence"]


def _find_other_sites(state: State, served: Iterable[FailingTree], failed_sites: Collection[str]) -> list[str]:
    """Return the sites to which all visitors go now; none if some stay, or go to a server without a site."""
    in_use: set[str] = set()
    for tree in served:
        stored = state.services.get(tree.top)
        if stored is None:  # a view may have only the ALIAS
            return []
        sites = find_sites(state, stored)
        in_use.update(sites.get(address, "") for address in published_addresses(stored))
        if "" in in_use or not in_use.isdisjoint(failed_sites):
            return []
    return sorted(in_use)
