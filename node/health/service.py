"""Services, endpoints, health checks and operator overrides, as commands and the State hold them.

An operator's override comes before one set by an automation, and both before the votes. ``service_problem``
validates a service when a command is applied; all other code relies on that.
"""

import ipaddress
import re
from typing import Literal, get_args

import msgspec

from node.health.flap_damping import Failback, FlapLimit, flap_problem
from node.health.verdict import Rule, rule_problem
from node.zone.name import Name, is_wildcard, is_within

OverrideKind = Literal["drain", "up", "down"]


class Override(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operator's decision that replaces an endpoint's verdict or withdraws it (drain)."""

    kind: OverrideKind
    index: int
    at_ms: int
    author: str = ""
    reason: str = ""
    until_ms: int = 0
    """End in milliseconds since 1970 UTC; 0 if an operator ends it."""
    automated: bool = False


class Maintenance(msgspec.Struct, frozen=True, omit_defaults=True):
    """Meanwhile a service's records stay as they are, and no alarms are sent."""

    index: int
    at_ms: int
    author: str = ""
    reason: str = ""
    from_ms: int = 0
    """Start in milliseconds since 1970 UTC; 0 for at once."""
    until_ms: int = 0
    """End in milliseconds since 1970 UTC; 0 if an operator ends it."""
    active: bool = True


PORTLESS_KINDS = ("icmp", "exec", "composite", "push")
ENDPOINTS_MAX = 256
FALLBACKS_MAX = 16
TAGS_MAX = 16
_TAG = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A method or a header's name (RFC 9110 section 5.6.2)."""
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._*-]+)(:[0-9]{1,5})?|[0-9A-Fa-f:.]+")
"""A name or an address, perhaps with a port."""
REQUEST_BODY_BYTES_MAX = 16 * 1024
REQUEST_HEAD_CHARACTERS_MAX = 16 * 1024
"""Of the method, path, host and headers of a check together."""
TEXT_CHARACTERS_MAX = 64 * 1024
STATUS_RANGES_MAX = 64
PARTS_MAX = 8
"""Of a composite check."""
SelectionMode = Literal["all", "weighted", "weighted-one", "sticky", "site", "nearest"]
CheckKind = Literal["http", "https", "tcp", "tls", "dns", "udp", "icmp", "grpc", "exec", "composite", "push"]
CHECK_KINDS: tuple[CheckKind, ...] = get_args(CheckKind)
Mode = Literal["active-active", "active-standby"]
WhenDown = Literal["auto", "nodata", "all", "last_good", "fallback"]


class Check(msgspec.Struct, frozen=True, omit_defaults=True):
    """How to probe an endpoint; intervals and timeouts belong to the service."""

    kind: CheckKind
    port: int
    """0 where the kind has none: icmp, exec, composite."""
    path: str = "/"
    method: str = "GET"
    host: str = ""
    """Host header and TLS server name; empty means the service's own name."""
    expect_status: tuple[tuple[int, int], ...] = ((200, 399),)
    expect_body: str = ""
    """A regular expression searched in the first 256 KiB of the body; empty matches everything."""
    headers: tuple[tuple[str, str], ...] = ()
    verify: bool = True
    send: str = ""
    expect: str = ""
    """Text that the response must contain (tcp, udp); for dns a record that the answers must contain."""
    warn_expiry_days: int = 0
    """Warn if the certificate expires within so many days (https, tls); 0 for never."""
    query_name: Name = Name(b"")
    """Name in the query of a dns check; empty for the service's own."""
    query_type: int = 1
    expect_rcodes: tuple[int, ...] = (0,)
    tls: bool = False
    """Whether grpc goes over TLS."""
    grpc_service: str = ""
    """Service name in the gRPC health request; empty for the whole server."""
    command: str = ""
    """Name of a command in each node's configuration (exec)."""
    parts: tuple["Part", ...] = ()
    """Checks of a composite check."""
    min_passing: int = 0
    """Number of parts of a composite check that must pass; 0 for all."""
    lease_s: int = 60
    """How long a heartbeat counts (push)."""
    body: str = ""
    """Content of the HTTP request."""
    follow_redirects: bool = False
    """Whether redirects that stay on the endpoint are followed."""
    credentials: str = ""
    """Name of a password, token or client certificate in each node's configuration."""


class Part(msgspec.Struct, frozen=True, omit_defaults=True):
    """One check of a composite check."""

    check: Check
    must_pass: bool = False
    """The composite check fails if this part fails."""
    observe_only: bool = False
    """The part does not count; its result is only shown."""


class Endpoint(msgspec.Struct, frozen=True, omit_defaults=True):
    """An address that can be published for the service."""

    address: str
    """Canonical text of an IPv4 or IPv6 address."""
    name: str = ""
    priority: int = 1
    weight: int = 1
    probe_from: tuple[str, ...] = ()
    """Names of the nodes that probe it; empty means all."""
    probe_address: str = ""
    """Address to probe instead of the published one; empty for the same."""
    site: str = ""
    """Site of the endpoint, to be compared with the sites of nodes."""
    tags: tuple[str, ...] = ()
    """Labels by which operators select several endpoints."""

    @property
    def target(self) -> str:
        """The address that is probed."""
        return self.probe_address or self.address


class Service(msgspec.Struct, frozen=True, omit_defaults=True):
    """A name, the addresses behind it, and the rules for publishing them."""

    fqdn: Name
    zone: Name
    check: Check
    endpoints: tuple[Endpoint, ...]
    ttl: int = 5
    interval_ms: int = 2000
    timeout_ms: int = 1000
    recheck_ms: int = 500
    """Probe interval while the latest result differs from the node's vote."""
    rise: int = 2
    fall: int = 3
    fail_open_percent: int = 50
    """Publish all endpoints if a smaller share is up; 0 turns fail-open off."""
    mode: Mode = "active-active"
    rule: Rule = Rule()
    """How votes become a verdict."""
    when_down: WhenDown = "auto"
    """What to publish when every endpoint is down. ``auto`` leaves it to fail-open; the others come before it."""
    fallback: tuple[str, ...] = ()
    """Addresses to publish when all endpoints are down and ``when_down`` is ``fallback``."""
    min_up: int = 0
    """Publish all endpoints if fewer are up, as with fail-open."""
    max_answers: int = 0
    """Publish at most so many endpoints, the best by priority and weight; 0 for all."""
    flap_limit: FlapLimit | None = None
    """Flap damping; None turns it off."""
    failback: Failback = Failback()
    ttl_min: int = 0
    """TTL while an endpoint is undecided, down or changing; 0 for always ``ttl``."""
    separate_families: bool = False
    """Whether IPv4 and IPv6 endpoints are selected separately."""
    selection: SelectionMode = "all"
    """Which published addresses a response has: all in rotation, all in weighted random order, one by weight, always the
    same one for a client's network, those at the node's site, or those at the site nearest to the client's class.
    """


def canonical_address(text: str) -> str:
    """Return the canonical text of an IP address. Raises ``ValueError``."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise ValueError(f"{text} is not an IPv4 or IPv6 address") from None
    if isinstance(address, ipaddress.IPv6Address) and address.scope_id:
        raise ValueError(f"{text}: an address in DNS cannot carry a zone index")
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped:
        # Python 3.12 and 3.13 write these differently, so nodes would not agree on the canonical text.
        raise ValueError(f"{text} stands for an IPv4 address; write {address.ipv4_mapped}")
    return str(address)


def find_endpoint(service: Service, address: str) -> Endpoint | None:
    """Return the endpoint with this canonical address, or None."""
    return next((each for each in service.endpoints if each.address == address), None)


def redefined_endpoints(old: Service | None, new: Service) -> list[Endpoint]:
    """Return the endpoints whose probes are new or differ: in what is sent, where to, from where or how often."""
    if old is None or _probe_settings(old) != _probe_settings(new):
        return list(new.endpoints)
    before = {(endpoint.address, endpoint.target, endpoint.probe_from) for endpoint in old.endpoints}
    return [
        endpoint
        for endpoint in new.endpoints
        if (endpoint.address, endpoint.target, endpoint.probe_from) not in before
    ]


def _probe_settings(service: Service) -> tuple[Check, int, int, int]:
    return service.check, service.interval_ms, service.timeout_ms, service.recheck_ms


def service_problem(service: Service) -> str | None:
    """Return why the service is invalid, or None."""
    addresses = [endpoint.address for endpoint in service.endpoints]
    checks = (
        (not is_within(service.fqdn, service.zone), "the service's name is not inside its zone"),
        (len(addresses) > ENDPOINTS_MAX, f"a service can have at most {ENDPOINTS_MAX} endpoints"),
        (len(set(addresses)) != len(addresses), "an address is listed twice"),
        (not 1 <= service.ttl <= 604_800, "the ttl must be between 1 second and 7 days"),
        (service.selection != "all" and is_wildcard(service.fqdn), "a wildcard is answered with all addresses"),
        (not 0 <= service.ttl_min <= service.ttl, "ttl_min must be between 0 and the ttl"),
        (not 100 <= service.interval_ms <= 86_400_000, "the interval must be between 100 ms and 1 day"),
        (not 10 <= service.timeout_ms <= 60_000, "the timeout must be between 10 ms and 60 s"),
        (not 10 <= service.recheck_ms <= 86_400_000, "the recheck must be between 10 ms and 1 day"),
        (not 1 <= service.rise <= 100, "rise must be between 1 and 100"),
        (not 1 <= service.fall <= 100, "fall must be between 1 and 100"),
        (not 0 <= service.fail_open_percent <= 100, "fail_open must be between 0 and 100 percent"),
    )
    for error, sentence in checks:
        if error:
            return sentence
    return (
        rule_problem(service.rule)
        or flap_problem(service.flap_limit, service.failback)
        or check_problem(service.check)
        or _endpoints_problem(service.endpoints)
        or _push_problem(service)
        or _fallback_problem(service)
    )


def _fallback_problem(service: Service) -> str | None:
    if service.when_down == "fallback" and not service.fallback:
        return "when_down = fallback needs fallback addresses"
    if service.fallback and service.when_down != "fallback":
        return f"fallback has no effect with when_down = {service.when_down}; remove one of them"
    if len(service.fallback) > FALLBACKS_MAX:
        return f"a service can have at most {FALLBACKS_MAX} fallback addresses"
    if not 0 <= service.min_up <= ENDPOINTS_MAX or not 0 <= service.max_answers <= ENDPOINTS_MAX:
        return f"min_up and max_answers must be between 0 and {ENDPOINTS_MAX}"
    return next(filter(None, map(_address_problem, service.fallback)), None)


def _address_problem(text: str) -> str | None:
    try:
        canonical = canonical_address(text)
    except ValueError as error:
        return str(error)
    return None if canonical == text else f"the address {text} must be written {canonical}"


def check_problem(check: Check) -> str | None:
    """Return why the check is invalid, or None."""
    if check.kind == "composite":
        return _parts_problem(check)
    if check.parts or check.min_passing:
        return "only a composite check has parts"
    if check.kind in PORTLESS_KINDS:
        if check.port:
            return f"a check of kind {check.kind} has no port"
    elif not 1 <= check.port <= 65_535:
        return "the check's port must be between 1 and 65535"
    if len(check.expect_status) > STATUS_RANGES_MAX:
        return f"expect_status can have at most {STATUS_RANGES_MAX} codes or ranges"
    if any(low > high or not 100 <= low <= 599 or high > 599 for low, high in check.expect_status):
        return "expect_status holds codes from 100 to 599, each range from low to high"
    texts = (check.path, check.method, check.host, *(part for pair in check.headers for part in pair))
    if sum(map(len, texts)) > REQUEST_HEAD_CHARACTERS_MAX:
        return f"the check's path and headers can have at most {REQUEST_HEAD_CHARACTERS_MAX // 1024} KiB"
    if any(char in text for text in texts for char in "\r\n\x00"):
        return "the check's path, method, host and headers cannot hold line breaks"
    if not check.path.startswith("/") or "#" in check.path:
        return "the check's path begins with / and has no #"
    if check.host and not _HOST.fullmatch(check.host):
        return f'"{check.host}" is not a host; write it like "www.example.org" or "www.example.org:8080"'
    for token in (check.method, *(name for name, _ in check.headers)):
        if not _TOKEN.fullmatch(token):
            return f'"{token}" cannot be the method or the name of a header'
    return _kind_problem(check)


def _kind_problem(check: Check) -> str | None:
    if (check.kind == "exec") != bool(check.command):
        needs = check.kind == "exec"
        return "an exec check needs the name of a command" if needs else "only an exec check has a command"
    checks = (
        (not 0 <= check.warn_expiry_days <= 3650, "warn_expiry must be between 0 and 3650 days"),
        (not 1 <= check.query_type <= 65_535, "the query type must be between 1 and 65535"),
        (not 1 <= check.lease_s <= 86_400, "the lease of heartbeats must be between 1 second and 1 day"),
        (
            len(check.body.encode("utf-8", "replace")) > REQUEST_BODY_BYTES_MAX,
            f"the check's body can have at most {REQUEST_BODY_BYTES_MAX // 1024} KiB",
        ),
        (
            max(len(check.expect_body), len(check.send), len(check.expect)) > TEXT_CHARACTERS_MAX,
            f"the check's expect_body, send and expect can each have at most {TEXT_CHARACTERS_MAX} characters",
        ),
        (
            check.credentials and not _TAG.fullmatch(check.credentials),
            "credentials is the name of a table [checks.credentials.NAME], not the secret itself",
        ),
        (not check.expect_rcodes, "at least one rcode must be expected"),
        (any(not 0 <= rcode <= 15 for rcode in check.expect_rcodes), "an rcode is between 0 and 15"),
    )
    return next((sentence for error, sentence in checks if error), None)


def _push_problem(service: Service) -> str | None:
    if service.check.kind != "push":
        return None
    narrowed = next((each for each in service.endpoints if each.probe_from or each.probe_address), None)
    if narrowed is None:
        return None
    return f"endpoint {narrowed.address} reports by itself: it has no probe_from and no probe_address"


def _parts_problem(check: Check) -> str | None:
    if not 1 <= len(check.parts) <= PARTS_MAX:
        return f"a composite check has 1 to {PARTS_MAX} parts"
    if any(part.check.kind == "composite" for part in check.parts):
        return "a composite check cannot be part of another"
    if any(part.check.kind == "push" for part in check.parts):
        return "heartbeats cannot be part of a composite check"
    if any(part.must_pass and part.observe_only for part in check.parts):
        return "a part that must pass cannot be there for observation only"
    counted = sum(not part.observe_only for part in check.parts)
    if not 0 <= check.min_passing <= counted or not counted:
        return f"the composite check needs {check.min_passing} of {counted} parts that count"
    if check.port:
        return "a check of kind composite has no port"
    return next(filter(None, (check_problem(part.check) for part in check.parts)), None)


def _endpoints_problem(endpoints: tuple[Endpoint, ...]) -> str | None:
    for endpoint in endpoints:
        problem = _address_problem(endpoint.address) or _address_problem(endpoint.target)
        if problem:
            return problem
        if not 0 <= endpoint.weight < 2**20 or not 1 <= endpoint.priority <= 1000:
            return f"endpoint {endpoint.address}: weight is 0 to 1048575, priority 1 to 1000"
        if len(endpoint.tags) > TAGS_MAX or not all(map(_TAG.fullmatch, endpoint.tags)):
            return f"endpoint {endpoint.address}: a tag is 1 to 63 letters, digits, dots and hyphens, at most {TAGS_MAX} of them"
    return None
