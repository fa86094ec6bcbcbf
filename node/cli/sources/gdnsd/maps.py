"""The maps of gdnsd's plugin ``geoip`` as client classes.

A client has a list of datacenters in each map, but only one class. So a class stands for one combination of lists,
and its sites are these lists in a row. With several maps, a site is named after its map and its datacenter.
"""

import hashlib
import ipaddress
import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from node.cli.sources.gdnsd.syntax import BadConfiguration, ConfigurationFiles, Value
from node.cli.sources.source import Loss

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Datacenters = tuple[str, ...]
"""Names of datacenters, the nearest first."""
_EVERYBODY: tuple[Network, ...] = (ipaddress.IPv4Network("0.0.0.0/0"), ipaddress.IPv6Network("::/0"))
_IPV4_IN_IPV6 = ipaddress.IPv6Network("::/96")
_TOO_FINE = "classes know countries, but no regions, cities or distances: the enclosing area's default is used"
_NO_ANSWER = "these clients get no address from gdnsd, but all addresses from the cluster"
_MIXED = "a client has one class: in the other maps, the clients of this network get the default"


@dataclass(slots=True)
class GeoMap:
    """The datacenters for each group of clients."""

    name: str
    default: Datacenters
    has_database: bool = False
    networks: dict[Network, Value] = field(default_factory=dict)
    continents: dict[str, Datacenters] = field(default_factory=dict)
    countries: dict[tuple[str, str], Datacenters] = field(default_factory=dict)
    """By the codes of continent and country."""
    losses: list[Loss] = field(default_factory=list)

    def lists(self) -> set[Datacenters]:
        """Return all lists that a client can have."""
        of_networks = (value.texts() for value in self.networks.values())
        return {self.default, *of_networks, *self.continents.values(), *self.countries.values()}

    def for_area(self, continent: str, country: str = "") -> Datacenters:
        """Return the list for a continent or one of its countries."""
        return self.countries.get((continent, country), self.continents.get(continent, self.default))

    def for_network(self, network: Network) -> Datacenters | None:
        """Return the list of the longest prefix in ``nets`` that contains a network."""
        for length in range(network.prefixlen, -1, -1):
            if value := self.networks.get(network.supernet(new_prefix=length)):
                return value.texts()
        return None


def read_map(name: str, settings: Value, files: ConfigurationFiles) -> GeoMap:
    """Read one entry of ``maps``. Raises ``BadConfiguration``."""
    geo_map = GeoMap(name, settings.get("datacenters").texts())
    if "auto_dc_coords" in settings.table():
        geo_map.losses.append(Loss(_TOO_FINE, settings.get("auto_dc_coords").place, "auto_dc_coords"))
    world = settings.get("map", {})
    geo_map.default = _read_area(geo_map, world, geo_map.default)
    for continent, area in _parts_of(world).items():
        continent_default = geo_map.continents[continent] = _read_area(geo_map, area, geo_map.default)
        for country, part in _parts_of(area).items():
            geo_map.countries[continent, country] = _read_area(geo_map, part, continent_default)
            if regions := _parts_of(part):
                geo_map.losses.append(Loss(_TOO_FINE, part.place, f"{country}: {' '.join(regions)}"))
    geo_map.has_database = bool(geo_map.continents)
    nets = settings.get("nets", {})
    if isinstance(nets.content, str):
        nets = files.parse(files.locate(nets.content, files.folder / "geoip"), nets.place)
    for text, value in nets.table().items():
        geo_map.networks[_read_network(text, value.place)] = value
        if not value.texts():
            geo_map.losses.append(Loss(_NO_ANSWER, value.place, text))
    return geo_map


def _parts_of(area: Value) -> dict[str, Value]:
    parts = area.without("default") if isinstance(area.content, dict) else {}
    return {code.upper(): part for code, part in parts.items()}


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

    ``uses`` has the name of each such map, and whether the resource has ``skip_first``. That makes a map of its own.
    """

    def __init__(self, maps: dict[str, GeoMap], uses: Iterable[tuple[str, bool]]) -> None:
        self.maps = maps
        self.losses: list[Loss] = []
        self._uses = sorted(set(uses))
        self._networks: dict[tuple[str, ...], list[str]] = defaultdict(list)
        """By the sites of a class."""
        self._load_commands: list[str] = []
        self._add_networks()
        self._add_areas()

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
        """Yield the commands that load the countries and continents."""
        for command in self._load_commands:
            yield f"geoip needs maps; run with a database of countries: {command}"

    def _add_class(self, lists: dict[str, Datacenters], networks: Iterable[Network] = ()) -> str:
        """Add the class for one list of each map, and return its name."""
        sites = []
        for map_name, skips_first in self._uses:
            datacenters = without_first(lists[map_name]) if skips_first else lists[map_name]
            sites += [self.site(map_name, name, skips_first=skips_first) for name in datacenters]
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
        """Add classes for countries, continents and all others. Maps of the cluster count in the order of their names."""
        countries: dict[str, list[str]] = defaultdict(list)
        for continent, country in sorted({key for geo_map in self.maps.values() for key in geo_map.countries}):
            countries[self._add_area(continent, country)].append(country)
        continents: dict[str, list[str]] = defaultdict(list)
        for continent in sorted({key for geo_map in self.maps.values() for key in geo_map.continents}):
            continents[self._add_area(continent)].append(continent)
        for number, by, groups in ((1, "country", countries), (2, "continent", continents)):
            if groups:
                options = (
                    f"--group {shlex.quote(name + '=' + ','.join(codes))}" for name, codes in groups.items()
                )
                self._load_commands.append(f"qdns class load gdnsd-{number} FILE --by {by} {' '.join(options)}")
        if continents:
            # As networks of a class, these two would come before all countries.
            default = self._add_area("")
            rows = "".join(rf"{network},{default}\n" for network in _EVERYBODY)
            self._load_commands.append(
                f"printf '{rows}' > rest.csv; qdns class load gdnsd-3 rest.csv --by class"
            )

    def _add_area(self, continent: str, country: str = "") -> str:
        return self._add_class(
            {name: geo_map.for_area(continent, country) for name, geo_map in self.maps.items()}
        )


def without_first(datacenters: Datacenters) -> Datacenters:
    """Apply ``skip_first``, which leaves a single datacenter alone."""
    return datacenters[1:] or datacenters


def _class_name(sites: tuple[str, ...]) -> str:
    """Return a name that stays the same in the next import, also if other lists change."""
    return f"gdnsd-{hashlib.sha256(repr(sites).encode()).hexdigest()[:8]}"
