"""The ``service_types`` of gdnsd as health checks."""

from dataclasses import dataclass
from typing import Any

from node.migrate.sources.gdnsd.syntax import BadConfiguration, Value
from node.migrate.sources.source import Loss

PROBES_IN_A_ROW_MAX = 100
"""The limit of ``rise`` and ``fall``."""
_TIMEOUT_MAX_S = 60
_NO_EQUIVALENT = "the cluster has no such monitor, so the endpoints count as up: give the service a check"
_OTHER_TIMING = "a service has one interval, timeout, rise and fall, of at most 60 seconds and 100 probes"
_HOST = "HTTP checks without vhost send the name of the service as Host"


@dataclass(frozen=True, slots=True)
class Probe:
    """A service type that sends probes."""

    url: str
    host: str
    statuses: tuple[int, ...]
    interval_s: int
    timeout_s: int
    rise: int
    fall: int

    def check(self) -> dict[str, Any]:
        """Return the written form of the health check."""
        check: dict[str, Any] = {"url": self.url}
        if self.host:
            check["host"] = self.host
        if self.statuses:
            check["expect_status"] = list(self.statuses)
        return check

    def timing(self) -> dict[str, Any]:
        """Return the keys of a service that say when to probe. gdnsd does not probe sooner after a failure."""
        return {
            "interval": f"{self.interval_s}s",
            "recheck": f"{self.interval_s}s",
            "timeout": f"{min(self.timeout_s, _TIMEOUT_MAX_S)}s",
            "rise": min(self.rise, PROBES_IN_A_ROW_MAX),
            "fall": min(self.fall, PROBES_IN_A_ROW_MAX),
        }


@dataclass(frozen=True, slots=True)
class Monitor:
    """All service types of an address; it is up if all of them are."""

    probes: tuple[Probe, ...] = ()
    is_always_down: bool = False
    ttl_max: int | None = None
    """Seconds that gdnsd needs to detect the failure of a healthy address. It limits its TTLs to this value."""

    def settings(self) -> dict[str, Any]:
        """Return the keys of a service for the check."""
        if not self.probes:
            return {"healthcheck": "none"}
        checks = [probe.check() for probe in self.probes]
        return {"healthcheck": checks[0] if len(checks) == 1 else {"parts": checks}, **self.probes[0].timing()}


def read_monitor(service_types: Value, names: Value, losses: list[Loss], notes: list[str]) -> Monitor:
    """Combine the service types with these names, and add their losses and notes. Raises ``BadConfiguration``."""
    probes, ttls = [], []
    is_always_down = "down" in names.texts()
    for name in sorted(set(names.texts()) - {"up", "down"}):
        if name not in service_types.table():
            raise BadConfiguration(names.place, f"the service type {name} is not defined")
        settings = service_types.get(name)
        plugin = settings.get("plugin").text()
        if plugin == "null":
            is_always_down = True
        elif plugin == "static":
            is_always_down |= settings.get("state", "up").text().lower() == "down"
            if "ttl" in settings.table():
                ttls.append(settings.get("ttl").number())
        elif plugin in ("http_status", "tcp_connect"):
            probe = _read_probe(settings)
            probes.append(probe)
            ttls.append(probe.interval_s * probe.fall)
            is_too_slow = max(probe.rise, probe.fall) > PROBES_IN_A_ROW_MAX or probe.timeout_s > _TIMEOUT_MAX_S
            if is_too_slow or probe.timing() != probes[0].timing():
                losses.append(Loss(_OTHER_TIMING, settings.place, f"service type {name}"))
            if probe.statuses and not probe.host:
                notes.append(_HOST)
        else:
            losses.append(Loss(_NO_EQUIVALENT, settings.place, f"service type {name} with the plugin {plugin}"))
    return Monitor(tuple(dict.fromkeys(probes)), is_always_down, min(ttls, default=None))


def _read_probe(settings: Value) -> Probe:
    interval_s = settings.get("interval", "10").number()
    timeout_s = settings.get("timeout", str(max(1, interval_s // 2))).number()
    rise, fall = settings.get("up_thresh", "20").number(), settings.get("down_thresh", "10").number()
    if settings.get("plugin").text() == "tcp_connect":
        return Probe(f"tcp://{{}}:{settings.get('port').number()}", "", (), interval_s, timeout_s, rise, fall)
    url = f"http://{{}}:{settings.get('port', '80').number()}{settings.get('url_path', '/').text()}"
    statuses = tuple(code.number() for code in settings.get("ok_codes", "200").array())
    return Probe(url, settings.get("vhost", "").text(), statuses, interval_s, timeout_s, rise, fall)
