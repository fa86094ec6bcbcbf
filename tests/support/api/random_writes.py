"""Random writes of the API. They use few names, so that they often meet each other's objects."""

from collections.abc import Iterator
from random import Random
from typing import Any, NamedTuple

import httpx

from node.state.state import State
from node.zone.name import format_name, from_text

PARENT = "example.org"
CHILD = "lab.example.org"
ZONES = (PARENT, CHILD)
HOSTS = tuple(f"web.{zone}" for zone in ZONES)
SERVICES = (f"www.{PARENT}", f"pool.{PARENT}", f"www.{CHILD}")
NAMES = (*ZONES, *HOSTS, *SERVICES, f"alias.{PARENT}")
ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1")
SERVERS = ("ns1.example.net.", "ns2.example.net.", "ns3.example.net.")
_FILLER = "".join(f"t{number} 60 TXT filler\n" for number in range(5))
"""An IXFR sends the whole zone if that is shorter than the changes."""


class Write(NamedTuple):
    """A request with a JSON body, a zone file, or neither."""

    method: str
    path: str
    body: dict[str, Any] | str | None = None

    async def send(self, client: httpx.AsyncClient, **query: str) -> httpx.Response:
        url = httpx.URL(self.path).copy_merge_params(query)
        if isinstance(self.body, str):
            return await client.request(self.method, url, content=self.body)
        return await client.request(self.method, url, json=self.body)


def _batch(writes: list[Write]) -> Write:
    return Write("POST", "/v1/batch", {"operations": [write._asdict() for write in writes]})


class RandomWrites:
    """Draws writes. Many are refused, for example because their zone is deleted at that moment."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._state = State()

    def first(self) -> Iterator[Write]:
        """Yield the writes that give a history something to change."""
        yield Write("PUT", f"/v1/zones/{PARENT}", {"nameservers": [SERVERS[0]], "sign": self._chance(0.4)})
        yield self._import_zone(PARENT)
        yield self._import_zone(CHILD)
        yield Write("PUT", f"/v1/services/{SERVICES[0]}", {"healthcheck": "none", "endpoints": [HOSTS[0]]})

    def next(self, state: State) -> Write:
        """Return a write that is likely to suit this State."""
        self._state = state
        if not state.services and self._chance(0.7):
            return self._put_service()
        rare = (self._import_zone, self._delete_zone, self._delete_zone_with_services, self._make_batch)
        return self._random.choice(rare)() if self._chance(0.25) else self._make_step()

    def _make_step(self) -> Write:
        weights = {
            self._put_zone: 5,
            self._change_record: 4,
            self._change_delegation: 2,
            self._put_service: 3,
            self._delete_service: 2,
            self._change_endpoint: 1,
            self._override: 5,
            self._change_maintenance: 1,
            self._change_target: 1,
        }
        (make,) = self._random.choices(list(weights), list(weights.values()))
        return make()

    def _make_batch(self) -> Write:
        return _batch([self._make_step() for _ in range(self._random.randint(2, 3))])

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _some(self, values: tuple[str, ...]) -> list[str]:
        return self._random.sample(values, self._random.randint(1, 2))

    def _service(self) -> str:
        return self._random.choice(sorted(map(format_name, self._state.services)) or SERVICES)

    def _put_zone(self) -> Write:
        body = {
            "nameservers": self._some(SERVERS),
            "default_ttl": self._random.choice((60, 300)),
            "refresh_s": self._random.choice((3_600, 7_200)),
            "serial_policy": self._random.choice((None, "increment", "unixtime", "date", "keep")),
        }
        return Write("PUT", f"/v1/zones/{self._random.choice(ZONES)}", body)

    def _import_zone(self, zone: str = "") -> Write:
        lines = [
            self._random.choice(("", "$TTL 60", "$TTL 300")),
            f"@ 60 SOA {SERVERS[0]} host {self._random.choice((1, 20, 1_000))} 3600 600 604800 60",
            *(f"@ 60 NS {server}" for server in self._some(SERVERS)),
            *(f"web 60 A {address}" for address in self._random.sample(ADDRESSES[:3], 2)),
        ]
        return Write("PUT", f"/v1/zones/{zone or self._random.choice(ZONES)}/file", _FILLER + "\n".join(lines))

    def _delete_zone(self) -> Write:
        return Write("DELETE", f"/v1/zones/{self._random.choice(ZONES)}")

    def _delete_zone_with_services(self) -> Write:
        zone = self._random.choice(ZONES)
        services = (stored.service for stored in self._state.services.values())
        names = sorted(format_name(service.fqdn) for service in services if format_name(service.zone) == zone)
        paths = [*(f"/v1/services/{name}" for name in names), f"/v1/zones/{zone}"]
        return _batch([Write("DELETE", path) for path in paths])

    def _change_record(self) -> Write:
        values = {
            "A": self._some(ADDRESSES[:3]),
            "AAAA": [ADDRESSES[3]],
            "TXT": self._some(("one", "two")),
            "CNAME": [f"{self._random.choice(HOSTS + SERVICES)}."],
            "ALIAS": [f"{self._random.choice(HOSTS + SERVICES)}."],
        }
        type_ = self._random.choice(("A", "A", *values))
        name = self._random.choice(HOSTS if type_ in ("A", "AAAA") and self._chance(0.7) else NAMES)
        return self._change_rrset(f"/v1/zones/-/rrsets/{name}/{type_}", values[type_])

    def _change_delegation(self) -> Write:
        return self._change_rrset(f"/v1/zones/{PARENT}/rrsets/{CHILD}/NS", self._some(SERVERS))

    def _change_rrset(self, path: str, rdatas: list[str]) -> Write:
        if self._chance(0.2):
            return Write("DELETE", path)
        if self._chance(0.2):
            return Write("PATCH", path, {self._random.choice(("add", "remove")): rdatas[:1]})
        body = {"rdatas": rdatas, "ttl": self._random.choice((30, 60)), "disabled": self._chance(0.1)}
        return Write("PUT", path, body)

    def _put_service(self) -> Write:
        body = {
            "healthcheck": "none",
            "endpoints": self._some((*ADDRESSES, *HOSTS, *HOSTS, SERVICES[1])),
            "ttl": self._random.choice((5, 30)),
        }
        return Write("PUT", f"/v1/services/{self._random.choice(SERVICES)}", body)

    def _delete_service(self) -> Write:
        query = "?keep_records=true" if self._chance(0.25) else ""
        return Write("DELETE", f"/v1/services/{self._service()}{query}")

    def _change_endpoint(self) -> Write:
        path = f"/v1/services/{self._service()}/endpoints/{self._random.choice(ADDRESSES + HOSTS)}"
        return Write("DELETE", path) if self._chance(0.4) else Write("PUT", path, {})

    def _override(self) -> Write:
        service = self._service()
        stored = self._state.services.get(from_text(service))
        keys = [key for key, _ in stored.endpoints] if stored and self._chance(0.9) else ADDRESSES
        path = f"/v1/services/{service}/endpoints/{self._random.choice(keys or ADDRESSES)}"
        if self._chance(0.2):
            return Write("DELETE", f"{path}/drain")
        if self._chance(0.2):
            return Write("PUT", f"{path}/force", {"verdict": self._random.choice(("up", "down"))})
        return Write("PUT", f"{path}/drain", {"for_s": 3_600} if self._chance(0.3) else {})

    def _change_maintenance(self) -> Write:
        path = f"/v1/services/{self._service()}/maintenance"
        return Write("DELETE", path) if self._chance(0.5) else Write("PUT", path, {})

    def _change_target(self) -> Write:
        body = {"type": "rfc2136", "server": "192.0.2.53:53", "zones": self._some(ZONES)}
        return Write("DELETE", "/v1/push/knot") if self._chance(0.6) else Write("PUT", "/v1/push/knot", body)
