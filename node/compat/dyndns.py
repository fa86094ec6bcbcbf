"""``/nic/update``: the DynDNS2 protocol of routers, ddclient and inadyn (https://help.dyn.com/remote-access-api/).

A response has one line for each host name. Clients search its body for words such as ``good``, so the reasons of errors
are in the header ``Qdns-Warning``.
"""

import json
from ipaddress import IPv4Address, IPv6Address, ip_address

from starlette.responses import PlainTextResponse, Response

from node.api.auth.authentication import is_loopback
from node.api.context import ApiContext
from node.api.http import names
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.http.sockets import DYNDNS_PATH, UNIX
from node.state.apply.signing import find_own_rrset
from node.state.model.command import BatchCommand, ChangeZone
from node.state.model.command_types import PutRRset
from node.state.model.token_scopes import Need, allows
from node.state.state import Refused, State
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, iter_labels
from node.zone.rrset import AAAA, ALIAS, CNAME, A, make_rrset, with_rdatas
from node.zone.zone import Zone

HOSTS_MAX = 20
NEW_TTL_S = 60
_UNSUPPORTED = ("wildcard", "mx", "backmx", "offline")
_ADDRESS_PARAMETERS = ("myip", "myipv4", "myipv6")
_PARAMETERS = frozenset(("hostname", "system", *_ADDRESS_PARAMETERS, *_UNSUPPORTED))
"""ddclient always sends ``system``, which has no meaning in the protocol any more."""
_PROXY_HEADERS = ("forwarded", "via", "x-forwarded-for", "x-real-ip")
_WORDS = {"unauthorized": "badauth", "forbidden": "badauth", "bad_request": "badagent", "too_large": "numhost"}

Address = IPv4Address | IPv6Address


def _render_problem(problem: Problem, _state: State) -> Response:
    """Return the failure of a whole request.

    After ``911`` and ``dnserr``, clients try again later. inadyn does so only if the status is 5xx, and else exits.
    """
    is_temporary = problem.status == 429 or problem.status >= 500
    word = _WORDS.get(problem.code, "911" if is_temporary else "dnserr")
    headers = problem.headers | {"Qdns-Warning": json.dumps([problem.detail])}
    if problem.code == "unauthorized":  # many routers send the password only after this challenge
        headers["WWW-Authenticate"] = 'Basic realm="quorumdns"'
    status = problem.status if problem.code in _WORDS else 503
    return PlainTextResponse(f"{word}\n", status, headers)


def _refuse(refused: Refused, _state: State) -> Problem:
    """Return ``dnserr`` for any refusal. That of a full zone would be ``badauth``, after which a router gives up."""
    return Problem("conflict", refused.detail)


@Route(
    "GET",
    DYNDNS_PATH,
    "records:write",
    render_problem=_render_problem,
    documented=False,
    is_get_write=True,
    accepts_zone_scopes=True,
)
def update_hosts(context: ApiContext, request: Request) -> Response | Proposal:
    """Set the addresses of host names, in one log entry."""
    _require_supported(request)
    hosts = request.query.get("hostname", "").split(",")
    if len(hosts) > HOSTS_MAX:
        raise Problem("too_large", f"a request can have at most {HOSTS_MAX} host names")
    state = context.state()
    addresses = _read_addresses(request)
    lines = []
    warnings = []
    steps: list[ChangeZone] = []
    for host in hosts:
        try:
            name = _read_host(host.strip())
            zone = _writable_zone(state, request, name, addresses)
            changes = [_plan_change(state, zone, name, address) for address in addresses]
        except Problem as problem:
            lines.append("notfqdn" if problem.code == "invalid" else "nohost")
            warnings.append(problem.detail)
            continue
        if any(changes):
            steps.append(ChangeZone(zone.name, tuple(filter(None, changes))))
        lines.append(f"{'good' if any(changes) else 'nochg'} {','.join(map(str, addresses))}")
    request.warnings = warnings  # the handler may run twice
    response = PlainTextResponse("\n".join(lines) + "\n")
    if not steps:
        return response
    return Proposal(
        steps[0] if len(steps) == 1 else BatchCommand(tuple(steps)), lambda _state, _result: response, _refuse
    )


def _require_supported(request: Request) -> None:
    if request.method == "HEAD":
        raise Problem("bad_request", "send GET, not HEAD")
    known = _PARAMETERS.union(parameter.name for parameter in request.route.parameters)
    if unknown := request.query.keys() - known:
        raise Problem("bad_request", f"the parameter {min(unknown)[:40]!r} is unknown; send hostname and myip")
    for option in _UNSUPPORTED:
        if request.query.get(option, "").upper() not in ("", "NO", "OFF", "NOCHG"):
            raise Problem("bad_request", f"the option {option} is not supported; turn it off")


def _read_addresses(request: Request) -> list[Address]:
    """Return at most one address of each IP version. Raises ``Problem``."""
    given = ",".join(request.query.get(key, "") for key in _ADDRESS_PARAMETERS)
    texts = given.replace(",", " ").split()
    if not texts:
        # A proxy on this machine need not add a header. If it connects to the node's public address, which the
        # certificate names, it also comes from that address.
        client = request.client
        is_local = client.startswith(UNIX) or is_loopback(client) or client == request.server
        if is_local or any(header in request.headers for header in _PROXY_HEADERS):
            raise Problem(
                "bad_request", "this node cannot see the public address of the client; send it as myip"
            )
        texts = [request.client]
    by_version: dict[int, Address] = {}
    for text in texts:
        address = _read_address(text)
        if by_version.setdefault(address.version, address) != address:
            raise Problem("bad_request", f"send only one IPv{address.version} address")
    return list(by_version.values())


def _read_address(text: str) -> Address:
    try:
        address = ip_address(text)
    except ValueError:
        raise Problem("bad_request", f"{text[:60]!r} is not an IP address") from None
    if isinstance(address, IPv6Address):
        # A socket for both versions reports IPv4 clients as ::ffff:192.0.2.1. Packing drops a suffix such as %eth0.
        address = address.ipv4_mapped or IPv6Address(address.packed)
    if address.is_unspecified:  # routers send it while they are offline, so they must try again
        raise Problem("invalid", f"{address} is not the address of a host")
    if address.is_multicast:
        raise Problem("bad_request", f"{address} is not the address of a host")
    if address.is_link_local or address.is_loopback:
        raise Problem(
            "bad_request", f"{address} cannot be reached from other networks; send the public address"
        )
    return address


def _record_type(address: Address) -> int:
    return A if address.version == 4 else AAAA


def _read_host(text: str) -> Name:
    if len(text) <= 254:
        name = names.read_name(text or ".")
        if len(list(iter_labels(name))) > 1:
            return name
    raise Problem("invalid", f"{text[:60]!r} is not a full host name")


def _writable_zone(state: State, request: Request, name: Name, addresses: list[Address]) -> Zone:
    """Return the zone in which the client may give the name these addresses. Raises ``Problem``."""
    zone = names.closest_zone(state, name)
    if zone is None:
        raise names.no_zone_problem(state, name)
    for address in addresses:
        need = Need("records:write", zone.name, name, _record_type(address))
        if not allows(request.identity.scopes, need):
            raise Problem("forbidden", f"the token lacks the scope {need}")
    if zone.name in state.secondary_zones:
        raise Problem("conflict", f"{format_name(zone.name)} is a secondary zone; change it on its primary")
    if name in state.services or any(find_own_rrset(state, zone, name, type_) for type_ in (CNAME, ALIAS)):
        raise Problem("conflict", f"{format_name(name)} is a service, CNAME or ALIAS; use another name")
    return zone


def _plan_change(state: State, zone: Zone, name: Name, address: Address) -> PutRRset | None:
    """Return the change that makes this the only address of its type; None if it is already. Raises ``Problem``."""
    type_ = _record_type(address)
    rdata = address.packed
    present = find_own_rrset(state, zone, name, type_)
    if present is None:
        return PutRRset(make_rrset(name, type_, NEW_TTL_S, [rdata]))
    if present.disabled:
        raise Problem("conflict", f"the record of {format_name(name)} is disabled; enable it first")
    # A leased record would expire although the client was told that it is in place. Writing it ends the lease.
    lease_keys = (LeaseKey(zone.name, name, type_), LeaseKey(zone.name, name, type_, rdata))
    if present.rdatas == (rdata,) and not any(key in state.leases for key in lease_keys):
        return None
    return PutRRset(with_rdatas(present, (rdata,), present.ttl))
