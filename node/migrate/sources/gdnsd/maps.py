"""The maps of gdnsd's plugin ``geoip`` as client classes.

A client has a list of datacenters in each map, but only one class. So a class stands for one combination of
lists, and its sites are these lists joined together. With several maps, a site is named after its map and its
datacenter.
"""

import hashlib
import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import maxminddb

from node.migrate.sources.gdnsd.syntax import BadConfiguration, ConfigurationFiles, Value
from node.migrate.sources.geography import (
    NeededMap,
    is_region_code,
    map_of_all_clients,
    map_of_places,
    site_of_location,
)
from node.migrate.sources.source import Loss

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Datacenters = tuple[str, ...]
"""Names of datacenters, the nearest first."""
Area = tuple[str, ...]
"""The codes of a continent, a country and a region, such as NA, US, CA. The last ones may be left out."""
CLASS_PREFIX = "gdnsd-"
_LEVELS = ("continent", "country", "region")
_UNNESTED_REGIONS = ("AU", "BR", "CA", "US")
"""Countries in which no region is known to lie inside another one, as GB-LND does in GB-ENG."""
_EVERYBODY: tuple[Network, ...] = (ipaddress.IPv4Network("0.0.0.0/0"), ipaddress.IPv6Network("::/0"))
_IPV4_IN_IPV6 = ipaddress.IPv6Network("::/96")
_TOO_FINE = "classes do not support cities, parts of regions or distances: the enclosing area's default is used"
_OVERLAP = (
    "maps name different regions of a country: a client in two of them gets only the class of the larger one"
)
_NO_ANSWER = "these clients get no address from gdnsd, but all addresses from the cluster"
_MIXED = "a client has one class: in the other maps, the clients of this network get the default"


@dataclass(slots=True)
class GeoMap:
    """The datacenters for each group of clients."""

    name: str
    place: str
    default: Datacenters
    has_database: bool = False
    networks: dict[Network, Value] = field(default_factory=dict)
    areas: dict[Area, Datacenters] = field(default_factory=dict)
    losses: list[Loss] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def lists(self) -> set[Datacenters]:
        """Return all lists that a client can have."""
        of_networks = (value.texts() for value in self.networks.values())
        return {self.default, *of_networks, *self.areas.values()}

    def for_area(self, area: Area) -> Datacenters:
        """Return the list of the smallest area in the map that contains this one."""
        while area and area not in self.areas:
            area = area[:-1]
        return self.areas.get(area, self.default)

    def for_network(self, network: Network) -> Datacenters | None:
        """Return the list of the longest prefix in ``nets`` that contains a network."""
        for length in range(network.prefixlen, -1, -1):
            if value := self.networks.get(network.supernet(new_prefix=length)):
                return value.texts()
        return None


def read_map(name: str, settings: Value, files: ConfigurationFiles) -> GeoMap:
    """Read one entry of ``maps``. Raises ``BadConfiguration``."""
    geo_map = GeoMap(name, settings.place, settings.get("datacenters").texts())
    if "auto_dc_coords" in settings.table():
        geo_map.losses.append(Loss(_TOO_FINE, settings.get("auto_dc_coords").place, "auto_dc_coords"))
    world = settings.get("map", {})
    geo_map.default = _read_area(geo_map, world, geo_map.default)
    countries = []
    for continent, part in _parts_of(world).items():
        if site_of_location(continent.upper()) is None:
            geo_map.notes.append(f"{part.place}: {continent} is left out: gdnsd finds no such continent")
            continue
        if not _add_area(geo_map, (continent.upper(),), part):
            continue
        for country, country_part in _parts_of(part).items():
            if not re.fullmatch("[A-Za-z]{2}", country):
                geo_map.notes.append(
                    f"{country_part.place}: {country} is left out: gdnsd finds no such country"
                )
                continue
            area = (continent.upper(), country.upper())
            if _add_area(geo_map, area, country_part):
                countries.append((area, country_part))
    if any(_parts_of(part) for _, part in countries) and _reads_regions(geo_map, settings, files):
        for area, part in countries:
            _add_regions(geo_map, area, part)
    geo_map.has_database = bool(geo_map.areas)
    nets = settings.get("nets", {})
    if isinstance(nets.content, str):
        nets = files.parse(files.locate(nets.content, files.folder / "geoip"), nets.place)
    for text, value in nets.table().items():
        geo_map.networks[_read_network(text, value.place)] = value
        if not value.texts():
            geo_map.losses.append(Loss(_NO_ANSWER, value.place, text))
    return geo_map


def _parts_of(area: Value) -> dict[str, Value]:
    return area.without("default") if isinstance(area.content, dict) else {}


def _add_area(geo_map: GeoMap, area: Area, value: Value) -> bool:
    """Return whether the area is new. gdnsd ignores the case of codes, and looks only into the first match."""
    if area in geo_map.areas:
        geo_map.notes.append(
            f"{value.place}: {area[-1]} is left out: gdnsd uses the earlier entry with this code"
        )
        return False
    geo_map.areas[area] = _read_area(geo_map, value, geo_map.for_area(area))
    return True


def _add_regions(geo_map: GeoMap, country: Area, value: Value) -> None:
    for key, part in _parts_of(value).items():
        # gdnsd also compares these keys with the name of the client's city. "Ulm" is as short as a code.
        if not is_region_code(key) or key not in (key.upper(), key.lower()):
            geo_map.losses.append(Loss(_TOO_FINE, part.place, f"{country[1]}: {key}"))
            continue
        if _add_area(geo_map, (*country, key.upper()), part) and (inner := _parts_of(part)):
            geo_map.losses.append(Loss(_TOO_FINE, part.place, f"{country[1]}-{key}: {', '.join(inner)}"))


def _reads_regions(geo_map: GeoMap, settings: Value, files: ConfigurationFiles) -> bool:
    """Return whether gdnsd uses the regions of a map. It does so only if the type of its database has "City"."""
    name = settings.get("geoip2_db").text()
    try:
        path = files.server_files.confine(files.locate(name, files.folder / "geoip"))
        if not path.is_file():  # opening a pipe would block
            raise FileNotFoundError(path)
        with maxminddb.open_database(path) as database:
            kind = database.metadata().database_type
    except (OSError, ValueError, maxminddb.InvalidDatabaseError):
        geo_map.notes.append(f"cannot read {name}: the regions of map {geo_map.name} assume that it has cities")
        return True
    if "City" not in kind:
        geo_map.notes.append(f"the regions of map {geo_map.name} are left out: gdnsd ignores them with {kind}")
    return "City" in kind


def _read_area(geo_map: GeoMap, area: Value, inherited: Datacenters) -> Datacenters:
    value = area.table().get("default") if isinstance(area.content, dict) else area
    if value is None or value.content == "auto":
        return inherited
    if not value.texts():
        geo_map.losses.append(Loss(_NO_ANSWER, value.place, "an empty list of datacenters"))
    return value.texts()


def _read_network(text: str, place: str) -> Network:
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise BadConfiguration(place, "a key of nets is not a network") from None
    if isinstance(network, ipaddress.IPv6Network) and network.subnet_of(_IPV4_IN_IPV6):
        return ipaddress.IPv4Network((int(network.network_address), network.prefixlen - 96))
    return network


class ClientClasses:
    """The classes for all maps that resources use.

    ``uses`` has the name of each such map, and whether the resource has ``skip_first``. A map with
    ``skip_first`` counts as a separate map.
    """

    def __init__(self, maps: dict[str, GeoMap], uses: Iterable[tuple[str, bool]]) -> None:
        self.maps = maps
        self.losses: list[Loss] = []
        self.needed_maps: list[NeededMap] = []
        self._uses = sorted(set(uses))
        self._networks: dict[tuple[str, ...], list[str]] = defaultdict(list)
        """The networks of each class, keyed by the sites of the class."""
        self._add_networks()
        self._add_areas()
        self.losses += self._iter_overlaps()

    def site(self, map_name: str, datacenter: str, *, skips_first: bool) -> str:
        """Return the site of a datacenter's endpoints."""
        prefix = f"{map_name}-" if len(self.maps) > 1 else ""
        return f"{prefix}{datacenter}{'-next' if skips_first else ''}"

    @cached_property
    def tables(self) -> dict[str, dict[str, Any]]:
        """The classes in the form of ``[[classes]]``, by name."""
        return {
            _class_name(sites): {"name": _class_name(sites), "networks": networks, "sites": list(sites)}
            for sites, networks in self._networks.items()
        }

    def notes(self) -> Iterator[str]:
        """Yield the notes of the maps."""
        for geo_map in self.maps.values():
            yield from geo_map.notes

    def _add_class(self, lists: dict[str, Datacenters], networks: Iterable[Network] = ()) -> str:
        """Add the class for one list of each map, and return its name."""
        sites = []
        for map_name, skips_first in self._uses:
            datacenters = without_first(lists[map_name]) if skips_first else lists[map_name]
            # gdnsd accepts a list that repeats a datacenter, but a class has each site once.
            sites += [self.site(map_name, name, skips_first=skips_first) for name in dict.fromkeys(datacenters)]
        self._networks[tuple(sites)] += map(str, networks)
        return _class_name(tuple(sites))

    def _add_networks(self) -> None:
        places = {
            network: value.place
            for geo_map in self.maps.values()
            for network, value in geo_map.networks.items()
        }
        if not any(geo_map.has_database for geo_map in self.maps.values()):
            places = dict.fromkeys(_EVERYBODY, "") | places
        for network, place in places.items():
            lists = {}
            for name, geo_map in self.maps.items():
                datacenters = geo_map.for_network(network)
                if datacenters is None and geo_map.has_database and network.is_global:
                    self.losses.append(Loss(_MIXED, place, str(network)))
                lists[name] = geo_map.default if datacenters is None else datacenters
            self._add_class(lists, [network])

    def _add_areas(self) -> None:
        """Add classes for the areas and for all other clients, and the maps that fill them."""
        areas = sorted({area for geo_map in self.maps.values() for area in geo_map.areas})
        if not areas:
            return
        # Maps of the cluster count in the order of their names, so the smallest areas come first.
        for number, by in enumerate(reversed(_LEVELS), 1):
            groups: dict[str, list[str]] = defaultdict(list)
            for area in areas:
                if _LEVELS[len(area) - 1] == by:
                    # With its continent: gdnsd ignores a country that the database has on another one.
                    groups[self._add_area_class(area)].append("-".join(area))
            if groups:
                self.needed_maps.append(map_of_places(f"gdnsd-{number}", by, groups))
        # As own networks of a class, 0.0.0.0/0 and ::/0 would come before all areas.
        self.needed_maps.append(map_of_all_clients(f"gdnsd-{len(_LEVELS) + 1}", self._add_area_class(())))

    def _add_area_class(self, area: Area) -> str:
        return self._add_class({name: geo_map.for_area(area) for name, geo_map in self.maps.items()})

    def _iter_overlaps(self) -> Iterator[Loss]:
        """Yield the countries whose regions may need more classes than there are regions.

        If one map has GB-ENG and another one has GB-LND, a client in London matches both.
        """
        first_codes: dict[Area, set[str]] = {}
        for geo_map in self.maps.values():
            codes_by_country: dict[Area, set[str]] = defaultdict(set)
            for area in geo_map.areas:
                if len(area) == len(_LEVELS) and area[1] not in _UNNESTED_REGIONS:
                    codes_by_country[area[:2]].add(area[2])
            for country, codes in codes_by_country.items():
                if first_codes.setdefault(country, codes) != codes:
                    yield Loss(_OVERLAP, geo_map.place, f"map {geo_map.name}: {country[1]}")


def without_first(datacenters: Datacenters) -> Datacenters:
    """Apply ``skip_first``, which leaves a single datacenter alone."""
    return datacenters[1:] or datacenters


def _class_name(sites: tuple[str, ...]) -> str:
    """Return a name that stays the same in the next import, also if other lists change."""
    return f"{CLASS_PREFIX}{hashlib.sha256(repr(sites).encode()).hexdigest()[:8]}"
