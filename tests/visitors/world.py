"""What operators have defined and what voters have seen. It follows the accepted commands, not the State."""

from collections import Counter
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from node.health.service import Service

ZONES = ("example.org", "example.com")
PUBLISHERS = ("eu.example.org", "us.wild.example.com", "www.example.org", "shop.example.com", "example.org")
"""The names of services and ALIAS records. Each may follow those before it."""
OWN_HOSTS = ("in.fra.example.org", "in.nyc.example.com")
FOREIGN_HOSTS = ("a.cdn.example", "b.cdn.example")
LINK = "link.example.org"
"""A CNAME to a host name or to one of the first two publishers."""
WILDCARD = "*.wild.example.com"
HINTED = ("svc.example.org", "svc.example.com")
"""The names of HTTPS records with automatic hints."""
NEGATIVE_TTL = 45
SERVERS = (
    *(f"192.0.2.{number}" for number in range(1, 11)),
    *(f"2001:db8::{number}" for number in range(1, 5)),
)
LITERAL_HINT = "2001:db8:9::1"
"""An address that only hints have. Automatic hints alone would leave DNS together with their targets."""
CLASS_SERVERS = ("10.9.0.1", "10.9.0.2")
"""The addresses in records of classes, which nobody checks."""


def zone_of(name: str) -> str:
    return ".".join(name.split(".")[-2:])


class Pointer(NamedTuple):
    """An ALIAS, a CNAME, or an HTTPS record."""

    target: str
    ttl: int


class Standing(Enum):
    """What a service or ALIAS can know of a host name. Only a pool can be other than trusted."""

    TRUSTED = "trusted"
    UNPROVEN = "unproven"
    """It has no evidence that a server works, but has not failed."""
    FAILED = "failed"
    """It was down, and has had no evidence since."""
    DOWN = "down"


class Failure(NamedTuple):
    """How a server fails its check."""

    accepts_connections: bool = False
    is_foreign: bool = False
    is_blind: bool = False
    """Whether nothing else answers the nodes either."""


@dataclass
class Override:
    kind: str
    until_ms: int = 0
    site: str = ""
    """The site that was drained as a whole."""
    endpoints: set[str] = field(default_factory=set)
    """The endpoints through which the service has had this address since."""


@dataclass
class Target:
    """An address or host name that the nodes probe for a service."""

    host: str
    """The endpoint through which the service has it, or had it last."""
    is_new: bool
    is_up: bool | None = None
    """What the voters have reported last."""
    undrained_index: int = 0
    is_inner_down: bool = False
    """Whether its endpoint is a service that is down."""
    failure: Failure = field(default_factory=Failure)
    """What the voters have reported with their last "down"."""
    verdict_index: int = 0
    """The last log index before the votes that changed ``is_up``."""
    is_frozen_up: bool = False
    """Whether it has been up during the running maintenance."""
    has_stale_verdict: bool = False
    """Whether its "down" is from before the end of a drain."""


@dataclass
class Pool:
    """A service with its overrides and targets, both by address or host name."""

    service: Service
    overrides: dict[tuple[str, str], Override] = field(default_factory=dict)
    """By key and kind, as an endpoint can be drained and forced down at once."""
    hosts: dict[str, str] = field(default_factory=dict)
    """The endpoint to which each address belongs."""
    priorities: dict[str, int] = field(default_factory=dict)
    """The priority of each endpoint and address, also of former ones, which may stay until a successor is up."""
    keepers: set[str] = field(default_factory=set)
    """The host names that have or keep an address, even if it belongs to another endpoint."""
    dead_hosts: set[str] = field(default_factory=set)
    """The host names whose addresses are all down, or were when they last had any."""
    targets: dict[str, Target] = field(default_factory=dict)
    proven: set[str] = field(default_factory=set)
    """The endpoints that it was created with, and those that have had an address that was up."""
    is_created: bool = True
    """Whether it was created by the last entry."""
    maintenance_until_ms: int = 0
    """0 outside maintenance."""
    planned_ms: tuple[int, int] | None = None
    """The start and end of a maintenance that is still to come."""
    given: set[str] = field(default_factory=set)
    """What it published at the last check."""
    given_hosts: set[str] = field(default_factory=set)
    """The endpoints of those addresses."""
    types_beside_replica: set[str] = field(default_factory=set)
    """The record types for which ``last_good`` has been without an answer ever since a replica was in sight."""
    was_down: bool = False
    """Whether the status said at the last check that it is down."""
    working: set[str] = field(default_factory=set)
    """The endpoints and addresses that were healthy when they were last in DNS, and have not been drained since."""
    may_be_held: set[str] = field(default_factory=set)
    """The endpoints and addresses that have failed since their last failback. Only these can be on hold."""
    just_failed: set[str] = field(default_factory=set)
    """The endpoints of which an address in DNS has been voted down since the last check. It may be gone by now."""
    owed_failbacks: dict[str, int] = field(default_factory=dict)
    """The endpoints and addresses that must wait for a failback, each with the last time when it did not work."""
    is_reported_down: bool = False
    """Whether the status says that it is down. During maintenance, services that follow it go by that."""
    is_in_ipv4_outage: bool = False
    """Whether the status says that it is down only for IPv4."""
    is_reported_waiting: bool = False
    """Whether the status says that its outage waits for a first verdict. This counts only during maintenance."""
    was_all_down: bool = False
    """Whether the status said before the last entry that it is down, and not only for IPv4."""
    was_down_for_ipv4: bool = False
    """Whether it was down before the last entry, and had lost IPv4."""
    has_lost_ipv4: bool = False
    """Whether it is down, and has lost IPv4. Beside drained or new addresses, that depends on its past."""

    @property
    def is_checked(self) -> bool:
        return self.service.check.kind != "none"

    @property
    def keys(self) -> list[str]:
        return [endpoint.key for endpoint in self.service.endpoints]

    @property
    def has_one_priority(self) -> bool:
        """Whether A and AAAA must come from the same priority."""
        return self.service.mode == "active-standby" and not self.service.separate_families

    def is_withdrawn(self, key: str) -> bool:
        return (key, "drain") in self.overrides or (key, "down") in self.overrides

    def is_forced_up(self, key: str) -> bool:
        return (key, "up") in self.overrides

    def takes(self, address: str) -> bool:
        """Return whether its ``family`` allows this address of a host name."""
        return self.service.family in ("both", "ipv6" if ":" in address else "ipv4")


@dataclass
class World:
    now_ms: int = 1_900_000_000_000
    dead: set[str] = field(default_factory=set)
    """The servers whose probes fail."""
    hosts: dict[str, dict[str, int]] = field(default_factory=dict)
    """The addresses of plain names, also foreign ones, each with the TTL of its RRset."""
    pools: dict[str, Pool] = field(default_factory=dict)
    aliases: dict[str, Pointer] = field(default_factory=dict)
    cnames: dict[str, Pointer] = field(default_factory=dict)
    hints: dict[str, Pointer] = field(default_factory=dict)
    signed: set[str] = field(default_factory=set)
    still_down: set[tuple[str, str]] = field(default_factory=set)
    """Pairs of a publisher and a host name that was down when it stopped resolving. The State says which."""
    standings: dict[tuple[str, str], Standing] = field(default_factory=dict)
    """The standing of each publisher's host names at the last check. A new publisher starts with trust."""
    failures: dict[str, Failure] = field(default_factory=dict)
    """How some of the dead servers fail."""
    has_old_format: bool = False
    """Whether the cluster still has format 4, for which the oracle makes no promises."""
    reached: Counter[str] = field(default_factory=Counter)
    """How often each of the rarer rules had something to decide."""

    def failure_of(self, key: str) -> Failure:
        """Return how a dead server fails. Unless a step has said otherwise, some answer 503 and others are gone."""
        failure = self.failures.get(key, Failure(accepts_connections=key.endswith(("1", "3", "5"))))
        return failure._replace(is_foreign=False) if self.has_old_format else failure

    def set_override(self, pool: Pool, key: str, override: Override) -> None:
        """Only a drain and a "force down" stand side by side. Any other override replaces the former ones."""
        for kind in ("drain", "down", "up"):
            if kind != override.kind and (self.has_old_format or "up" in (kind, override.kind)):
                pool.overrides.pop((key, kind), None)
        pool.overrides[key, override.kind] = override
        self.reached["drained and forced down"] += {(key, "drain"), (key, "down")} <= pool.overrides.keys()

    def is_publisher(self, name: str) -> bool:
        return name in self.pools or name in self.aliases

    def follow(self, name: str) -> str:
        """Return the name or wildcard that answers at the end of a CNAME record."""
        name = self.cnames[name].target if name in self.cnames else name
        is_missing = not self.is_publisher(name) and not self.hosts.get(name)
        return WILDCARD if is_missing and name.endswith(WILDCARD[1:]) else name


def is_address(key: str) -> bool:
    return ":" in key or key[-1].isdigit()
