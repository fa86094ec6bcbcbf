"""Turns the dynamic records of octoDNS into services.

A rule sends locations to a pool. A pool answers with one healthy value by weight, or else as its fallback pool does.
After the last pool come the record's own values.
"""

from typing import Any

from node.migrate.sources import geography
from node.migrate.sources.policies import ALL_DOWN, Inexact, Table, pool_name, read_endpoints
from node.migrate.sources.route53_checks import probe_keys, web_check


def dynamic_services(record: Any, name: str, type_: str) -> tuple[Table, ...]:
    """Return the service of a record, then the services that are its endpoints. Raises ``Inexact``."""
    pools = {key: pool.data for key, pool in record.dynamic.pools.items()}
    pool_by_site = _read_rules(record)
    default = read_endpoints([record.value] if type_ == "CNAME" else record.values)
    base = {"fqdn": name, "ttl": record.ttl, "fail_open": "0%", "fallback": default}
    base |= _check_keys(record, pools)
    if type_ == "CNAME":
        base["answer"] = "cname"
    chains = {site: _chain(pools, pool) for site, pool in pool_by_site.items()}
    if list(chains) == [geography.ELSEWHERE]:
        return (_chain_service(base, [pools[key] for key in chains[geography.ELSEWHERE]]),)
    if _follows_locations(chains, has_check=base["healthcheck"] != "none"):
        endpoints = [
            endpoint for site, chain in chains.items() for endpoint in _endpoints(pools[chain[0]], site=site)
        ]
        has_site = {endpoint["site"] for endpoint in endpoints} == set(chains)
        if has_site and len({endpoint["address"] for endpoint in endpoints}) == len(endpoints):
            return (_with_endpoints(base | {"prefer": "nearest"}, endpoints, "site"),)
    return _nested_services(base, {site: [pools[key] for key in chain] for site, chain in chains.items()})


def _nested_services(base: Table, chains: dict[str, list[Table]]) -> tuple[Table, ...]:
    """Return a service whose endpoints are services, one for each site. Raises ``Inexact``."""
    name = base["fqdn"]
    unchecked = {"ttl": base["ttl"], "healthcheck": "none", **ALL_DOWN}
    services: list[Table] = []
    endpoints = []
    for site, chain in chains.items():
        service = _chain_service(base | {"fqdn": pool_name(name, len(services) + 1)}, chain)
        if "answer" in service or "selection" in service:
            raise Inexact(
                "with weights or CNAME records, each pool needs one location, and the pool of the enclosing location as its fallback"
            )
        services.append(service)
        if service["healthcheck"] != "none":
            # A service that answers with its fallback counts as down, and its clients would go to another site.
            # So the record's own values are standbys in a further service, where they are always up.
            standbys = [{"address": address, "priority": 2} for address in service.pop("fallback")]
            keys = {"mode": "active-standby", "endpoints": [{"address": service["fqdn"]}, *standbys]}
            service |= ALL_DOWN
            services.append({"fqdn": pool_name(name, len(services) + 1)} | unchecked | keys)
        endpoints.append({"address": services[-1]["fqdn"], "site": site})
    return ({"fqdn": name, "prefer": "nearest", "endpoints": endpoints} | unchecked, *services)


def _read_rules(record: Any) -> dict[str, str]:
    """Return the pool of each site."""
    pool_by_site: dict[str, str] = {}
    for rule in record.dynamic.rules:
        if rule.data.get("subnets"):
            raise Inexact("a rule has subnets")
        for code in rule.data.get("geos") or [""]:
            site = geography.site_of_location(*code.split("-")) if code else geography.ELSEWHERE
            if site is None:
                raise Inexact(f"the location {code} is unknown")
            # The first rule that matches wins in octoDNS, and the smallest location here.
            if not pool_by_site.keys().isdisjoint(geography.enclosing_sites(site)):
                raise Inexact(f"an earlier rule includes {code or 'all clients'}")
            pool_by_site[site] = rule.data["pool"]
    if geography.ELSEWHERE not in pool_by_site:
        raise Inexact("it has no rule for all other clients")
    return pool_by_site


def _chain(pools: dict[str, Table], first: str) -> list[str]:
    chain = [first]
    while fallback := pools[chain[-1]]["fallback"]:
        if fallback in chain:
            raise Inexact("its fallback pools form a loop")
        chain.append(fallback)
    return chain


def _follows_locations(chains: dict[str, list[str]], *, has_check: bool) -> bool:
    """Return whether the clients of a failed pool go where their class sends them: to the enclosing location."""
    for site, chain in chains.items():
        enclosing = [chains[other][0] for other in geography.enclosing_sites(site) if other in chains]
        if has_check and chain != enclosing:
            return False
    return True


def _endpoints(pool: Table, **keys: object) -> list[Table]:
    values = [value for value in pool["values"] if value["status"] != "down"]
    addresses = read_endpoints(value["value"] for value in values)
    return [
        {"address": address, "weight": value["weight"] if len(values) > 1 else 1, **keys}
        for address, value in zip(addresses, values, strict=True)
    ]


def _chain_service(base: Table, chain: list[Table]) -> Table:
    endpoints: dict[str, Table] = {}
    for priority, pool in enumerate(chain, 1):
        for endpoint in _endpoints(pool, priority=priority):
            endpoints.setdefault(endpoint["address"], endpoint)  # in a later pool, it is down as well
    if not endpoints:
        raise Inexact("all values of a rule have the status down")
    if len({endpoint["priority"] for endpoint in endpoints.values()}) > 1:
        return _with_endpoints(base | {"mode": "active-standby"}, [*endpoints.values()], "priority")
    return _with_endpoints(base, [endpoint | {"priority": 1} for endpoint in endpoints.values()], "priority")


def _with_endpoints(service: Table, endpoints: list[Table], pool_key: str) -> Table:
    """Add endpoints; those of a pool have the same value of ``pool_key``."""
    if len({endpoint[pool_key] for endpoint in endpoints}) < len(endpoints):
        return service | {"endpoints": endpoints, "selection": "weighted"}
    return service | {"endpoints": [endpoint | {"weight": 1} for endpoint in endpoints]}


def _check_keys(record: Any, pools: dict[str, Table]) -> Table:
    statuses = {value["status"] for pool in pools.values() for value in pool["values"]}
    if "obey" not in statuses:
        return {"healthcheck": "none"}
    if "up" in statuses:
        raise Inexact("only some of its values have the status up, but a service checks all endpoints")
    protocol, port = record.healthcheck_protocol, record.healthcheck_port
    check: Table
    if protocol in ("HTTP", "HTTPS"):
        if not record.healthcheck_host():
            raise Inexact("its health check sends each value as Host")
        check = web_check(protocol.lower(), port, record.healthcheck_path)
        check["host"] = record.healthcheck_host().removeprefix("*.")
    elif protocol == "TCP":
        check = {"tcp": f"{{}}:{port}"}
    elif protocol == "ICMP":
        check = {"icmp": True}
    else:
        raise Inexact(f"its health check has the protocol {protocol}")
    # octoDNS leaves the timing to each provider. These are the settings and defaults of that for Route 53.
    timing = (record.octodns.get("route53") or {}).get("healthcheck") or {}
    return {"healthcheck": check} | probe_keys(
        timing.get("request_interval", 10), timing.get("failure_threshold", 6)
    )
