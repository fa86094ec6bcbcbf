"""The DYNA and DYNC records of a zone as plain records, services and ALIAS records."""

from collections import defaultdict
from dataclasses import replace
from typing import Any

from node.health.service import HostName, parse_endpoint
from node.migrate.sources.gdnsd.maps import CLASS_PREFIX
from node.migrate.sources.gdnsd.resources import Plugins, Pool, UnknownPlugin, family_of
from node.migrate.sources.gdnsd.syntax import BadConfiguration
from node.migrate.sources.gdnsd.zone_file import DynamicRecord
from node.migrate.sources.source import Loss, SourceService, SourceZoneBuilder
from node.zone import name as names

_BAD_RESOURCE = "gdnsd would not load this resource"
_UNKNOWN_PLUGIN = "the cluster has no equivalent of this plugin: the record is left out"
_MIXED_ANSWERS = "a name has either addresses or a CNAME: the kind of the first datacenter is kept"
_MIXED_CHECKS = "a service has one check for all its addresses: the first one is used"
_MIXED_SELECTIONS = "a service answers either with all addresses or by weight: this one will answer with all"
_IGNORED_HEALTH = (
    "with ignore_health, gdnsd also answers with addresses that are down, but the cluster does not"
)
_SHARED_ADDRESS = "an endpoint has one site: it stays in its first datacenter"
_THRESHOLD = "up_thresh counts weights for each family, but fail_open is one share of the endpoints"
_ECS = "gdnsd uses the client's subnet for geoip by default: set [dns] client_subnet = true"


def add_dynamic_records(zone: SourceZoneBuilder, records: list[DynamicRecord], plugins: Plugins) -> None:
    """Add records that never change as plain records. Each other resource becomes one service with ALIAS records.

    An ALIAS stays within its zone, so that a zone does not depend on one that is refused.
    """
    by_resource: dict[str, list[DynamicRecord]] = defaultdict(list)
    for record in records:
        by_resource[record.resource].append(record)
    for reference, users in by_resource.items():
        try:
            resource = plugins.read(reference, users[0].place)
        except BadConfiguration as error:
            kind = _UNKNOWN_PLUGIN if isinstance(error, UnknownPlugin) else _BAD_RESOURCE
            reason = error.problem if error.place == users[0].place else str(error)
            zone.losses += [Loss(kind, record.place, f"{reference}: {reason}") for record in users]
            continue
        zone.losses += resource.losses
        zone.notes += resource.notes
        pools = _of_one_kind(zone, resource.pools)
        if pools[0].family == "CNAME":
            for record in users:
                if not record.allows_cname:
                    zone.losses.append(Loss(_BAD_RESOURCE, record.place, f"{reference}: a CNAME needs DYNC"))
        if any(pool.site for pool in pools) and not zone.classes:
            zone.classes = dict(plugins.client_classes.tables)
            zone.class_prefix = CLASS_PREFIX
            zone.needed_maps = plugins.client_classes.needed_maps
            zone.notes += [_ECS, *plugins.client_classes.notes()]
        _add_resource(zone, users, _without_unused(pools))
    zone.losses = list(dict.fromkeys(zone.losses))
    zone.notes = list(dict.fromkeys(zone.notes))


def _of_one_kind(zone: SourceZoneBuilder, pools: list[Pool]) -> list[Pool]:
    kept = []
    for pool in pools:
        if (pool.family == "CNAME") == (pools[0].family == "CNAME"):
            kept.append(pool)
        else:
            zone.losses.append(Loss(_MIXED_ANSWERS, pool.place, ", ".join(pool.weights)))
    return kept


def _without_unused(pools: list[Pool]) -> list[Pool]:
    """Remove the standbys of pools that are never down. If all pools are always down, gdnsd uses the first."""
    used = []
    for family in dict.fromkeys(pool.family for pool in pools):
        of_family = [pool for pool in pools if pool.family == family]
        usable = [pool for pool in of_family if not pool.monitor.is_always_down]
        if not usable:
            usable = [replace(pool, monitor=replace(pool.monitor, probes=())) for pool in of_family]
        last = min((pool.priority for pool in usable if not pool.monitor.probes), default=usable[-1].priority)
        used += [pool for pool in usable if pool.priority <= last]
    return used


def _add_resource(zone: SourceZoneBuilder, records: list[DynamicRecord], pools: list[Pool]) -> None:
    is_constant = not any(
        pool.site
        or (pool.monitor.probes and not pool.ignores_health)
        or (pool.is_weighted and len(pool.weights) > 1)
        for pool in pools
    ) and len(pools) == len({pool.family for pool in pools})
    if is_constant:
        for record in records:
            for endpoint in (endpoint for pool in pools for endpoint in pool.weights):
                data = f"{endpoint}." if family_of(endpoint) == "CNAME" else endpoint
                _add_record(zone, record, _healthy_ttl(record, pools), f"{family_of(endpoint)} {data}")
        return
    settings = _service_settings(zone, pools)
    # An ALIAS would flatten a CNAME, and it cannot point to a wildcard.
    allows_alias = "answer" not in settings
    targets = [record for record in records if allows_alias and _can_be_target(record)]
    target = max(targets, key=lambda record: _healthy_ttl(record, pools), default=None)
    for record in records:
        ttl = _healthy_ttl(record, pools)
        # An ALIAS has at most the TTL of its target, so a wildcard with a longer one needs a service of its own.
        if target is not None and record is not target and ttl <= _healthy_ttl(target, pools):
            _add_record(zone, record, ttl, f"ALIAS {names.to_text(target.name)}")
            continue
        table = {"fqdn": names.plain(record.name), "ttl": ttl, **settings}
        if record.ttl_min < ttl and any(pool.monitor.probes for pool in pools):
            table["ttl_min"] = record.ttl_min
        zone.services.append(SourceService(table, record.place))


def _add_record(zone: SourceZoneBuilder, record: DynamicRecord, ttl: int, type_and_data: str) -> None:
    zone.add(f"{names.to_text(record.name)} {ttl} IN {type_and_data}", record.place)


def _can_be_target(record: DynamicRecord) -> bool:
    try:
        return isinstance(parse_endpoint(names.plain(record.name)), HostName)
    except ValueError:
        return False


def _healthy_ttl(record: DynamicRecord, pools: list[Pool]) -> int:
    """Return gdnsd's TTL while all addresses are up: its time to detect a failure, within the TTL limits."""
    first_priority = min(pool.priority for pool in pools)
    limits = [pool.monitor.ttl_max for pool in pools if pool.priority == first_priority]
    return max(record.ttl_min, min([record.ttl_max, *(limit for limit in limits if limit is not None)]))


def _service_settings(zone: SourceZoneBuilder, pools: list[Pool]) -> dict[str, Any]:
    """Return the keys of the service, except its name and TTLs."""
    monitor = next((pool.monitor for pool in pools if pool.monitor.probes), pools[0].monitor)
    settings = monitor.settings()
    last_priority = max(pool.priority for pool in pools)
    last = [pool for pool in pools if pool.priority == last_priority]
    has_fallback = (
        bool(monitor.probes)
        and len(last) < len(pools)
        and not any(pool.monitor.probes or len(set(pool.weights.values())) > 1 for pool in last)
    )
    is_weighted = _is_weighted(zone, pools)
    if has_fallback:
        settings["fallback"] = [endpoint for pool in last for endpoint in pool.weights]
        pools = [pool for pool in pools if pool.priority < last_priority]
    for pool in pools:
        if pool.monitor.probes != monitor.probes:
            zone.losses.append(Loss(_MIXED_CHECKS, pool.place, ", ".join(pool.weights)))
        if pool.monitor.probes and pool.ignores_health and len(pool.weights) > 1:
            zone.losses.append(Loss(_IGNORED_HEALTH, pool.place, ", ".join(pool.weights)))
    endpoints = settings["endpoints"] = _endpoints(zone, pools, is_weighted=is_weighted)
    has_sites = any(pool.site for pool in pools)
    has_standby = any("priority" in endpoint for endpoint in endpoints)
    if has_sites:
        settings["prefer"] = "nearest"
    if has_standby:
        settings["mode"] = "active-standby"
    if is_weighted:
        settings["selection"] = "weighted"
    if pools[0].family == "CNAME":
        settings["answer"] = "cname"
    if monitor.probes:
        settings["separate_families"] = len({pool.family for pool in pools}) > 1
        if has_fallback:
            settings["fail_open"] = "0%"
        elif has_sites or has_standby:
            settings["fail_open"] = 1
        else:
            settings["fail_open"] = f"{_fail_open_percent(zone, pools)}%"
    return settings


def _is_weighted(zone: SourceZoneBuilder, pools: list[Pool]) -> bool:
    choices = [pool for pool in pools if len(pool.weights) > 1]
    weighted = [pool for pool in choices if pool.is_weighted]
    if 0 < len(weighted) < len(choices):
        zone.losses += [Loss(_MIXED_SELECTIONS, pool.place, ", ".join(pool.weights)) for pool in weighted]
    return 0 < len(weighted) == len(choices)


def _endpoints(zone: SourceZoneBuilder, pools: list[Pool], *, is_weighted: bool) -> list[dict[str, Any]]:
    endpoints: dict[str, dict[str, Any]] = {}
    for pool in pools:
        for address, weight in pool.weights.items():
            if address in endpoints:
                # As a standby it is never used: it is down if its first datacenter is.
                if pool.site:
                    zone.losses.append(Loss(_SHARED_ADDRESS, pool.place, address))
                continue
            endpoint = endpoints[address] = {"address": address}
            if pool.priority > 1:
                endpoint["priority"] = pool.priority
            if pool.site:
                endpoint["site"] = pool.site
            if is_weighted:
                endpoint["weight"] = weight
    return list(endpoints.values())


def _fail_open_percent(zone: SourceZoneBuilder, pools: list[Pool]) -> int:
    """Return a share that needs as many endpoints of each family as ``up_thresh``, and is closest to it."""
    wanted = max(1, round(pools[0].up_share * 100))
    needed = [(len(pool.weights), pool.needed_counts()) for pool in pools]
    for percent in sorted(range(1, 101), key=lambda percent: abs(percent - wanted)):
        if all(counts == (-(-percent * size // 100),) * 2 for size, counts in needed):
            return percent
    zone.losses.append(Loss(_THRESHOLD, pools[0].place, f"up_thresh {pools[0].up_share}"))
    return wanted
