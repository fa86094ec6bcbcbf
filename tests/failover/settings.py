"""Random settings of a cluster and its services."""

import dataclasses
from random import Random

from msgspec.structs import replace

from node.health.flap_damping import Failback
from node.health.service import Service, parse_endpoint
from tests.support.probe.virtual_time import service

SERVERS = tuple(f"192.0.2.{number}" for number in range(1, 17))
HOST_NAMES = {f"web{number}.example.net": address for number, address in enumerate(SERVERS, 1)}
"""Each server has one."""
_NAME_OF = {address: name for name, address in HOST_NAMES.items()}


@dataclasses.dataclass(frozen=True)
class ClusterSettings:
    """All that a run starts with."""

    nodes: tuple[str, ...]
    services: tuple[Service, ...]
    servers: tuple[str, ...]
    is_limited: bool
    """Whether a limited client writes the services, so that their probes get only the share of a zone."""
    has_host_names: bool = False
    response_s: float = 0.02
    """Duration of a probe that gets a response."""
    intervals_ms: tuple[int, ...] = ()
    """The intervals that an edit may choose."""
    step_count: int = 0

    def endpoint_for(self, server: str) -> str:
        """Return what a service lists for a server."""
        return _NAME_OF[server] if self.has_host_names else server


def draw_settings(random: Random) -> ClusterSettings:
    """Return settings. Hundreds of services and long intervals are costly, so they are rare and never come together."""
    size = random.choices(("usual", "large", "slow"), (94, 2, 4))[0]
    nodes = tuple(f"ns{number}" for number in range(1, random.choice((1, 2, 3, 3, 3, 4, 5)) + 1))
    service_count = random.choice((1, 2, 2, 3, 5, 12))
    step_count = 4
    intervals_ms: tuple[int, ...] = (1_000, 2_000, 2_000, 5_000, 10_000, 30_000)
    if size == "large":
        service_count = random.randint(100, 500)
        step_count = 1
        intervals_ms = (5_000, 10_000)
        if len(nodes) >= 3:  # fewer would need more than the share of a limited client's zone
            intervals_ms = (2_000, 5_000)
    elif size == "slow":
        service_count = random.randint(1, 3)
        step_count = 2
        intervals_ms = (10_000, 300_000, 3_600_000)

    settings = ClusterSettings(
        nodes,
        services=(),
        servers=SERVERS[: random.randint(2, 3 if size == "large" else 6)],
        is_limited=random.random() < (0.7 if size == "large" else 0.2),
        has_host_names=size == "usual" and random.random() < 0.2,
        intervals_ms=intervals_ms,
        step_count=step_count,
    )
    # Most operators give all services the same timing.
    timings = [_draw_timing(random, intervals_ms) for _ in range(random.choice((1, 1, 2)))]
    services = [
        _draw_service(random, settings, number, random.choice(timings)) for number in range(service_count)
    ]
    if service_count == 1 and random.random() < 0.5:  # a pool, of which a short blackout meets only some
        endpoints = [
            replace(services[0].endpoints[1], address=parse_endpoint(settings.endpoint_for(server)))
            for server in SERVERS[6:12]
        ]
        services = [replace(services[0], endpoints=(*services[0].endpoints, *endpoints))]
    is_patient = all(timing["timeout_ms"] != 500 for timing in timings)
    if size == "usual" and is_patient and random.random() < 0.15:
        settings = dataclasses.replace(settings, response_s=1.5)
    return dataclasses.replace(settings, services=tuple(services))


def _draw_timing(random: Random, intervals_ms: tuple[int, ...]) -> dict[str, int | None]:
    return {
        "interval_ms": random.choice(intervals_ms),
        "timeout_ms": random.choice((None, None, None, 500, 2_000, 10_000)),
        "recheck_ms": random.choice((1_000, 1_000, 1_000, 250, 3_000)),
        "rise": random.choice((1, 2, 2, 2, 3)),
        "fall": random.choice((1, 2, 2, 2, 2, 3, 5)),
    }


def _draw_service(
    random: Random, settings: ClusterSettings, number: int, timing: dict[str, int | None]
) -> Service:
    probe_from: tuple[str, ...] = ()
    if random.random() < 0.15:
        probe_from = tuple(sorted(random.sample(settings.nodes, random.randint(1, len(settings.nodes)))))
    endpoints = map(settings.endpoint_for, random.sample(settings.servers, 2))
    definition = service(f"s{number}", *endpoints, probe_from=probe_from, **timing)
    if random.random() < 0.5:
        return definition
    primary, standby = definition.endpoints
    return replace(
        definition,
        endpoints=(primary, replace(standby, priority=2)),
        mode="active-standby",
        failback=Failback("manual"),
    )
