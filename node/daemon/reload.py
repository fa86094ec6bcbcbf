"""SIGHUP: reads the configuration again, applies what can change at run time, and logs the rest."""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import msgspec
import structlog

from node.config.errors import ConfigError, render
from node.config.model import Config
from node.config.reader import load
from node.daemon.settings import Reloaded, StartError, reloaded
from node.faults import Fault, faults
from node.logs import set_level


@dataclass(frozen=True, slots=True)
class Difference:
    """The changed sections and keys, by what makes them effective."""

    restart: tuple[str, ...] = ()
    """A restart of this node."""
    reload: tuple[str, ...] = ()
    """A reload."""
    apply: tuple[str, ...] = ()
    """``qdns apply``: the cluster has its own copy since it was seeded."""

    def __bool__(self) -> bool:
        return bool(self.restart or self.reload or self.apply)


_DNS_RESTART = ("listen", "tls_listen", "udp_workers")


def compare(old: Config, new: Config) -> Difference:
    """Compare two configurations of one node."""
    restart = {
        "cluster": (old.cluster, new.cluster),
        "nodes": (old.nodes, new.nodes),
        "node": (old.node.name, new.node.name),
        "raft": ((old.raft, old.data_dir), (new.raft, new.data_dir)),
        **{f"dns.{key}": (getattr(old.dns, key), getattr(new.dns, key)) for key in _DNS_RESTART},
        "encryption": (old.encryption, new.encryption),
        "zones.dnssec": (old.signed_zones, new.signed_zones),
        "api.listen": (old.api.listen, new.api.listen),
        "api.socket": (old.api.socket, new.api.socket),
        "api.tls": (old.api.tls and (old.api.tls.ca,), new.api.tls and (new.api.tls.ca,)),
        # These two decide when a silent node loses its votes; the others are copied to services.
        "health.interval": (
            (old.service_defaults.interval_ms, old.service_defaults.timeout_ms),
            (new.service_defaults.interval_ms, new.service_defaults.timeout_ms),
        ),
        "checks": (old.checks, new.checks),
        "egress": (old.egress, new.egress),
        "statsd": (old.statsd, new.statsd),
        "log.format": (old.log.format, new.log.format),
    }
    same = {key: getattr(old.dns, key) for key in _DNS_RESTART}
    reload = {
        "dns": (old.dns, msgspec.structs.replace(new.dns, **same)),
        "tsig": (old.tsig, new.tsig),
        "api.tokens": (old.api.tokens, new.api.tokens),
        "api.oidc": (old.api.oidc, new.api.oidc),
        "api.status_page": (old.api.status_page, new.api.status_page),
        "api.certificate": (_certificate(old), _certificate(new)),
        "push.token": (old.push_tokens, new.push_tokens),
        "notify": (old.notify, new.notify),
        "log": (old.log.level, new.log.level),
    }
    apply = {
        "zones": ((old.zones, old.secondary_zones), (new.zones, new.secondary_zones)),
        "catalogs": (old.catalogs, new.catalogs),
        "defaults of services": (old.service_defaults, new.service_defaults),
        "services": (old.services, new.services),
        "push": (old.targets, new.targets),
        "classes": (old.classes, new.classes),
    }
    return Difference(_differing(restart), _differing(reload), _differing(apply))


def _certificate(config: Config) -> tuple[object, object] | None:
    tls = config.api.tls
    return (tls.cert, tls.key) if tls is not None else None


def _differing(parts: Mapping[str, tuple[object, object]]) -> tuple[str, ...]:
    return tuple(name for name, (before, after) in parts.items() if before != after)


logger = structlog.get_logger()


class Reloader:
    """Reads the configuration file of the running node again."""

    def __init__(self, config: Config, apply: Callable[[Reloaded], None], cluster_secret: bytes | None) -> None:
        self._started = self.config = config
        self._apply = apply
        self._secret = cluster_secret
        """The cluster's secret at the start; a new one needs a restart."""

    def reload(self) -> bool:
        """Read the file again; return False if it is invalid. Never raises."""
        path = self.config.path
        try:
            fresh = load(path, os.environ, self.config.node.name)
            settings = reloaded(fresh)
        except (ConfigError, StartError) as error:
            # Without the lines of the file: they may contain secrets.
            detail = render(error.diagnostics, {}) if isinstance(error, ConfigError) else str(error)
            logger.error("config.invalid", path=str(path), detail=detail)
            text = f"it runs with its former configuration, because {path} is invalid; see qdns config check"
            faults.begin(Fault("reload_failed", "warning", text))
            return False
        faults.end("reload_failed")
        self._log_unapplied(fresh, settings.cluster_secret)
        self._apply(settings)
        if fresh.log.level != self.config.log.level:
            set_level(fresh.log.level)
        taken = list(compare(self.config, fresh).reload)
        logger.info("config.reloaded", path=str(path), keys=taken, secrets="read again")
        self.config = fresh
        return True

    def _log_unapplied(self, fresh: Config, secret: bytes | None) -> None:
        difference = compare(self._started, fresh)
        restart = [*difference.restart, *(["cluster.secret"] if secret != self._secret else ())]
        faults.end("restart_needed")
        if restart:
            text = f"these changed settings take effect only after a restart: {', '.join(restart)}"
            faults.begin(Fault("restart_needed", "warning", text))
            logger.warning("config.restart_needed", path=str(fresh.path), keys=restart)
        if difference.apply:
            logger.warning(
                "config.not_applied",
                path=str(fresh.path),
                keys=list(difference.apply),
                hint="they belong to the cluster: qdns plan, qdns apply",
            )
