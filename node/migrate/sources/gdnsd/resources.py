"""The resources of gdnsd's plugins, flattened into pools of endpoints.

Every plugin ends in pools. ``simplefo`` and ``metafo`` give them priorities, and ``geoip`` gives them sites.
"""

import math
from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import accumulate

from node.health.service import HostName, endpoint_key, parse_endpoint
from node.migrate.sources.gdnsd.maps import ClientClasses, GeoMap, read_map, without_first
from node.migrate.sources.gdnsd.monitors import Monitor, read_monitor
from node.migrate.sources.gdnsd.syntax import BadConfiguration, ConfigurationFiles, Value
from node.migrate.sources.source import Loss

LEVELS_MAX = 8
"""Maximum depth of resources that refer to others."""
PARTS_MAX = 1_000
"""Maximum number of resources and datacenters in one resource."""
_FAMILY_KEYS = ("addrs_v4", "addrs_v6")
_OPTIONS = {
    "simplefo": ("service_types",),
    "multifo": ("service_types", "up_thresh", "ignore_health"),
    "weighted": ("service_types", "up_thresh", "multi"),
    "static": (),
}
"""The keys that a resource inherits from its plugin. All others are resources or addresses."""
_SUBSETS = "gdnsd answers with random groups of addresses, the cluster with one address by weight"
_THRESHOLD = "gdnsd leaves a datacenter below its up_thresh, the cluster only when all its addresses are down"
_FAMILIES = "gdnsd leaves a datacenter if IPv4 or IPv6 is down, the cluster decides for each family"
_MISSING_FAMILY = "a datacenter lacks IPv4 or IPv6 addresses, so the cluster answers with those of another one"
_NESTED = "sites cannot be combined with other failover: only the first datacenter is used"
_SHORT_LIST = "if all datacenters of a client's list are down, the cluster also answers with the others"
_UNDEFINED = (
    "some clients have no datacenter in this resource, or their first datacenter differs from the map's"
)
_ALL_DOWN = "if all datacenters are down, gdnsd answers with the client's first one, the cluster with all"


class UnknownPlugin(BadConfiguration):
    """The cluster has nothing like this plugin."""


@dataclass(frozen=True, slots=True)
class Pool:
    """Addresses of one family, or CNAME targets, that share one threshold."""

    weights: dict[str, int]
    """The weight of each address or host name."""
    monitor: Monitor
    place: str
    up_share: float = 0.5
    """The pool is down if less than this share of its weight is up."""
    is_weighted: bool = False
    """Whether an answer has one endpoint instead of all."""
    ignores_health: bool = False
    priority: int = 1
    site: str = ""

    @property
    def family(self) -> str:
        """The type of its records."""
        return family_of(next(iter(self.weights)))

    def needed_counts(self) -> tuple[int, int]:
        """Return how many of the heaviest, and how many of the lightest endpoints keep the pool up."""
        weights = sorted(self.weights.values())
        needed = math.ceil(self.up_share * sum(weights))
        heaviest = bisect_left(list(accumulate(reversed(weights))), needed) + 1
        return heaviest, bisect_left(list(accumulate(weights)), needed) + 1


def family_of(endpoint: str) -> str:
    """Return the type of an endpoint's record."""
    if isinstance(parse_endpoint(endpoint), HostName):
        return "CNAME"
    return "AAAA" if ":" in endpoint else "A"


@dataclass(slots=True)
class Resource:
    """What a DYNA or DYNC record answers with."""

    pools: list[Pool] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    parts: int = 0


class Plugins:
    """Looks up resources in a configuration. Only those that a zone uses are read."""

    def __init__(self, configuration: Value, files: ConfigurationFiles) -> None:
        self._plugins = configuration.get("plugins", {})
        self._service_types = configuration.get("service_types", {})
        self._files = files
        self._resources: dict[str, Resource] = {}
        """Cache of resources by ``plugin!name``, because hundreds of zones may use the same one."""

    @cached_property
    def client_classes(self) -> ClientClasses:
        """The classes for all resources of ``geoip``, whichever zones are imported. Raises ``BadConfiguration``."""
        geoip = self._plugins.get("geoip")
        resources = [self._settings("geoip", name, geoip.place) for name in geoip.get("resources").table()]
        uses = {(settings.get("map").text(), settings.flag("skip_first")) for settings in resources}
        maps = {name: read_map(name, geoip.get("maps").get(name), self._files) for name, _ in sorted(uses)}
        return ClientClasses(maps, uses)

    def read(self, reference: str, place: str) -> Resource:
        """Return the resource ``plugin!name``. Raises ``BadConfiguration``."""
        if reference not in self._resources:
            resource = Resource()
            plugin, _, name = reference.partition("!")
            resource.pools = self._read_named(resource, plugin, name, place, 0)
            self._resources[reference] = resource
        return self._resources[reference]

    def _settings(self, plugin: str, name: str, place: str) -> Value:
        """Return the settings of a resource with those that it inherits."""
        top = self._plugins.get(plugin, {})
        if plugin in _OPTIONS:
            resources, defaults = top.without(*_OPTIONS[plugin]), _options_of(plugin, top)
        else:
            resources = top.get("resources", {}).table()
            defaults = top.without("resources", "maps", "undefined_datacenters_ok")
        if name not in resources:
            raise BadConfiguration(place, f"the plugin {plugin} has no resource {name}")
        return resources[name] if plugin == "static" else _as_table(resources[name]).inherit(defaults)

    def _read_named(self, resource: Resource, plugin: str, name: str, place: str, level: int) -> list[Pool]:
        if plugin == "null":
            return [Pool({address: 1}, Monitor(), place) for address in ("0.0.0.0", "::")]  # noqa: S104
        if plugin in ("metafo", "geoip") and "/" in name:
            name, _, datacenter = name.partition("/")
            return self._read_datacenter(resource, self._settings(plugin, name, place), datacenter, level)
        _require_known(plugin, place)
        return self._read_settings(resource, plugin, self._settings(plugin, name, place), level)

    def _read_settings(self, resource: Resource, plugin: str, settings: Value, level: int) -> list[Pool]:
        if plugin == "static":
            return [Pool({_read_endpoint(settings): 1}, Monitor(), settings.place)]
        if plugin == "metafo":
            return self._read_metafo(resource, settings, level)
        if plugin == "geoip":
            return self._read_geoip(resource, settings, level)
        _require_known(plugin, settings.place)
        options = _options_of(plugin, settings)
        families = [
            _as_table(settings.get(key)).inherit(options) for key in _FAMILY_KEYS if key in settings.table()
        ]
        pools = []
        for family in families or [settings]:
            names = family.get("service_types", "up")
            monitor = read_monitor(self._service_types, names, resource.losses, resource.notes)
            if plugin == "simplefo":
                for priority, key in enumerate(("primary", "secondary"), 1):
                    pools.append(
                        Pool({_read_endpoint(family.get(key)): 1}, monitor, family.place, priority=priority)
                    )
            elif plugin == "multifo":
                weights = dict.fromkeys(map(_read_endpoint, family.without(*_OPTIONS[plugin]).values()), 1)
                pools.append(
                    replace(_make_pool(family, weights, monitor), ignores_health=family.flag("ignore_health"))
                )
            else:
                pools.append(_read_weighted(resource, family, monitor))
        return pools

    def _read_datacenter(self, resource: Resource, settings: Value, name: str, level: int) -> list[Pool]:
        value = settings.get("dcmap").get(name)
        resource.parts += 1
        if level == LEVELS_MAX or resource.parts > PARTS_MAX:
            raise BadConfiguration(value.place, "too many resources refer to each other: check for a loop")
        defaults = settings.without("dcmap", "datacenters", "map", "skip_first")
        plugin = settings.get("plugin", "multifo").text()
        if isinstance(value.content, str) and value.content.startswith(("%", "!")):
            named_plugin, _, resource_name = value.content.removeprefix("%").partition("!")
            return self._read_named(resource, named_plugin or plugin, resource_name, value.place, level + 1)
        # The short forms are pools of multifo. A CNAME target behaves like a pool of one address.
        plugin = value.get("plugin", plugin).text() if isinstance(value.content, dict) else "multifo"
        own_settings = Value(_as_table(value).inherit(defaults).without("plugin"), value.place)
        if plugin in _OPTIONS:
            own_settings = own_settings.inherit(_options_of(plugin, self._plugins.get(plugin, {})))
        return self._read_settings(resource, plugin, own_settings, level + 1)

    def _read_metafo(self, resource: Resource, settings: Value, level: int) -> list[Pool]:
        names = settings.get("datacenters").texts()
        names = without_first(names) if settings.flag("skip_first") else names
        datacenters = []
        for name in names:
            datacenter = self._read_datacenter(resource, settings, name, level)
            datacenters.append(datacenter)
            if not any(pool.monitor.probes or pool.monitor.is_always_down for pool in datacenter):
                break  # it is never down, so the others are never used
        if not datacenters:
            raise BadConfiguration(settings.place, "the list of datacenters is empty")
        datacenters = [pools for pools in datacenters if not _is_always_down(pools)] or datacenters[:1]
        if len(datacenters) > 1 and any(pool.site for pools in datacenters for pool in pools):
            resource.losses.append(Loss(_NESTED, settings.place, ", ".join(names)))
            return datacenters[0]
        resource.losses += _iter_failover_losses(datacenters)
        pools: list[Pool] = []
        for datacenter in datacenters:
            last_priority = max((pool.priority for pool in pools), default=0)
            pools += [replace(pool, priority=last_priority + pool.priority) for pool in datacenter]
        return pools

    def _read_geoip(self, resource: Resource, settings: Value, level: int) -> list[Pool]:
        classes, skips_first = self.client_classes, settings.flag("skip_first")
        geo_map = classes.maps.get(settings.get("map").text())
        if geo_map is None:
            raise BadConfiguration(settings.place, "only the plugin geoip can define a resource with a map")
        lists = _effective_lists(resource, geo_map, settings)
        datacenters = {}
        for name in settings.get("dcmap").table():
            if any(name in names for names in lists):
                datacenters[name] = self._read_datacenter(resource, settings, name, level)
        if not datacenters:
            raise BadConfiguration(settings.place, "the resource has none of the datacenters of its map")
        usable = {
            name: pools for name, pools in datacenters.items() if not _is_always_down(pools)
        } or datacenters
        is_monitored = any(pool.monitor.probes for pools in usable.values() for pool in pools)
        if not all(
            usable.keys() <= set(names) if is_monitored else usable.keys() & set(names) for names in lists
        ):
            resource.losses.append(Loss(_SHORT_LIST, settings.place, f"map {geo_map.name}"))
        resource.losses += [*geo_map.losses, *classes.losses, *_iter_failover_losses(list(usable.values()))]
        if len(usable) == 1:
            return next(iter(usable.values()))
        if is_monitored:
            resource.losses.append(Loss(_ALL_DOWN, settings.place, f"map {geo_map.name}"))
        pools = []
        for name, datacenter in usable.items():
            if any(pool.site or pool.priority > 1 for pool in datacenter):
                resource.losses.append(Loss(_NESTED, datacenter[0].place, f"datacenter {name}"))
            site = classes.site(geo_map.name, name, skips_first=skips_first)
            first = (datacenter[0].site, 1)
            pools += [replace(pool, site=site) for pool in datacenter if (pool.site, pool.priority) == first]
        return pools


def _require_known(plugin: str, place: str) -> None:
    if plugin not in (*_OPTIONS, "metafo", "geoip"):
        raise UnknownPlugin(place, f"the plugin {plugin}")


def _options_of(plugin: str, settings: Value) -> dict[str, Value]:
    return {key: value for key, value in settings.table().items() if key in _OPTIONS[plugin]}


def _as_table(value: Value) -> Value:
    """Expand the short form of a pool: an address, or an array of them."""
    if isinstance(value.content, dict):
        return value
    return Value({str(number): member for number, member in enumerate(value.array(), 1)}, value.place)


def _read_endpoint(value: Value) -> str:
    try:
        return endpoint_key(value.text())
    except ValueError as error:
        raise BadConfiguration(value.place, str(error)) from None


def _make_pool(settings: Value, weights: dict[str, int], monitor: Monitor) -> Pool:
    if len(set(map(family_of, weights))) != 1:
        raise BadConfiguration(settings.place, "expected addresses of one family")
    threshold = settings.get("up_thresh", "0.5")
    try:
        up_share = float(threshold.text())
    except ValueError:
        up_share = 0
    if not 0 < up_share <= 1:
        raise BadConfiguration(threshold.place, "up_thresh must be above 0, and at most 1")
    return Pool(weights, monitor, settings.place, up_share)


def _read_weighted(resource: Resource, settings: Value, monitor: Monitor) -> Pool:
    """Read one family. An address outside a group counts as a group of its own."""
    groups = []
    weights: dict[str, int] = {}
    for entry in settings.without(*_OPTIONS["weighted"]).values():
        members = list(entry.table().values()) if isinstance(entry.content, dict) else [entry]
        groups.append(members)
        for member in members:
            if len(member.array()) != 2 or not member.array()[1].number():
                raise BadConfiguration(member.place, "expected [ ADDRESS, WEIGHT ] with a positive weight")
            endpoint = _read_endpoint(member.array()[0])
            weights[endpoint] = weights.get(endpoint, 0) + member.array()[1].number()
    pool = _make_pool(settings, weights, monitor)
    # gdnsd takes one group and several of its members, or with "multi" several groups and one member of each.
    has_single_members, has_single_group = all(len(members) == 1 for members in groups), len(groups) == 1
    is_multi = settings.flag("multi") and pool.family != "CNAME"
    takes_one = has_single_group if is_multi else has_single_members
    takes_several = has_single_members if is_multi else has_single_group
    if not takes_one and takes_several and len(set(weights.values())) == 1:
        return pool  # with equal weights, "several" means all
    if not takes_one:
        resource.losses.append(Loss(_SUBSETS, settings.place, ", ".join(weights)))
    return replace(pool, is_weighted=True)


def _is_always_down(datacenter: list[Pool]) -> bool:
    return any(pool.monitor.is_always_down for pool in datacenter)


def _iter_failover_losses(datacenters: list[list[Pool]]) -> Iterator[Loss]:
    """Yield the reasons why the cluster would go from one datacenter to the next at another time than gdnsd."""
    if len(datacenters) < 2:
        return
    all_families = {pool.family for pools in datacenters for pool in pools}
    for pools in datacenters:
        detail = ", ".join(endpoint for pool in pools for endpoint in pool.weights)
        families = {pool.family for pool in pools}
        monitored = [pool for pool in pools if pool.monitor.probes]
        if families != all_families and "CNAME" not in all_families:
            yield Loss(_MISSING_FAMILY, pools[0].place, detail)
        if monitored and len(families) > 1:
            yield Loss(_FAMILIES, pools[0].place, detail)
        if any(pool.needed_counts() != (1, 1) for pool in monitored):
            yield Loss(_THRESHOLD, pools[0].place, detail)


def _effective_lists(resource: Resource, geo_map: GeoMap, settings: Value) -> set[tuple[str, ...]]:
    """Return the lists of datacenters that clients have for a resource, which need not define all of them."""
    defined = settings.get("dcmap").table()
    lists, is_exact = set(), True
    for names in filter(None, geo_map.lists()):
        theirs = ours = tuple(name for name in names if name in defined)
        if settings.flag("skip_first"):
            # gdnsd skips the first datacenter of the resource; a class lacks the first one of the map.
            theirs, ours = (
                without_first(theirs),
                tuple(name for name in without_first(names) if name in defined),
            )
        is_exact &= bool(ours) and ours == theirs
        lists.add(ours)
    if not is_exact:
        resource.losses.append(Loss(_UNDEFINED, settings.place, f"map {geo_map.name}"))
    return lists - {()}
