"""Ask the parent zones where they delegate our zones, and whether those servers run.

Each voter asks for itself and keeps the results in memory, so they cost no log entries.
"""

import asyncio
import errno
import heapq
import ipaddress
import time
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from typing import Any, TypeVar

from node.cluster.cluster import Cluster
from node.cluster.parent_ds import LOOKUP_TIMEOUT_S, QUERY_TIMEOUT_S, ask_ds, find_parent_servers
from node.dns_client import NOERROR, NXDOMAIN, BadResponse, LookupFailed, ask, resolve_addresses
from node.state.name_servers import (
    ADDRESSES_MAX,
    SERVERS_MAX,
    NodeRecord,
    all_name_servers,
    is_reserved,
    iter_node_records,
    name_servers_at,
    node_addresses,
    own_addresses,
)
from node.state.state import State, is_served, parent_zone
from node.util.addresses import host_of, is_host_name, port_of
from node.util.egress import EgressPolicy
from node.util.threads import run_in_own_thread
from node.util.timers import next_period
from node.zone.name import ROOT, BadName, Name, from_wire, is_within, parent, plain
from node.zone.rrset import AAAA, NS, SOA, A, BadRdata

PERIOD_S = 5.0
ZONES_PER_ROUND = 8
INTERVAL_S = 600.0
"""Minimum seconds between two checks of a zone, unless a node leaves its address."""
SHARED_S = 300.0
"""Seconds for which zones share what was learned about a parent or a name server."""
PROBES_MAX = 32
"""Maximum number of addresses that are probed for a zone. Each takes a socket, and a zone could name 300."""
ATTEMPTS = 3
PORT = 53
_DS_MAX = 16
_REMEMBERED_MAX = 10_000
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ParentView:
    """What a check has seen of a zone."""

    error: str = ""
    """Why nothing is known."""
    glue: Mapping[Name, list[str]] = field(default_factory=dict)
    """The name servers in the parent zone, each with its addresses there."""
    ds: frozenset[bytes] = frozenset()
    resolved: Mapping[Name, list[str]] = field(default_factory=dict)
    """The addresses of name servers outside our zones, if the resolver answered."""
    nodes: frozenset[str] = frozenset()
    """The addresses of the nodes."""
    dead: frozenset[str] = frozenset()
    """Addresses at which no DNS server runs."""
    faulty: tuple[Name, ...] = ()
    """The name servers that have a dead address, or none."""
    checked_s: float = 0.0
    """Monotonic time."""

    def addresses(self, state: State, server: Name) -> list[str] | None:
        """Return the addresses of a name server without the glue; None if they are unknown."""
        addresses = own_addresses(state, server)
        return self.resolved.get(server) if addresses is None else addresses


def why_internal(state: State, apex: Name) -> str:
    """Return why the Internet cannot delegate a zone; empty if it can."""
    if apex == ROOT or is_reserved(apex):
        return "its name is reserved, so no registrar has it"
    if parent(apex) == ROOT and apex not in state.signing:  # a template or a local name, not a top-level domain
        return "its name has only one label, so no registrar has it"
    by_server = [own_addresses(state, server) for server in name_servers_at(state.zones[apex], apex)]
    if all(addresses and not any(map(_is_public, addresses)) for addresses in by_server):
        return "its name servers have no public address"
    return ""


def _is_public(address: str) -> bool:
    return ipaddress.ip_address(address).is_global


class DelegationChecks:
    """Runs in the main loop. Any thread may read ``views``, which is replaced and never changed."""

    def __init__(self) -> None:
        self.views: Mapping[Name, ParentView] = {}
        self.has_tenant: Callable[[Name], bool] = lambda _name: False
        """Whether a client that is limited to some zones or names can write the addresses of a name."""
        self._shared: dict[Hashable, asyncio.Future[Any]] = {}
        self._shared_until_s = 0.0
        self._running: set[str] = set()
        self._has_answered: set[str] = set()
        self._servers: tuple[object, dict[Name, list[Name]], list[NodeRecord]] = (None, {}, [])
        self._node_hosts: set[str] = set()
        self._node_left_s = float("-inf")
        """When a node last left an address. Earlier checks took for granted that a server runs there."""

    def name_servers(self, state: State) -> tuple[dict[Name, list[Name]], list[NodeRecord]]:
        """Return ``all_name_servers`` and their records that name a node. Both are kept while no zone changes."""
        cached = self._servers
        if cached[0] is not state.zones:
            servers = all_name_servers(state)
            cached = self._servers = (state.zones, servers, list(iter_node_records(state, servers)))
        return cached[1:]

    async def run(self, cluster: Cluster, egress: EgressPolicy) -> None:
        """Check the zones in turn. Replicas do not, as there may be hundreds of them."""
        try:
            while True:
                await next_period(PERIOD_S)
                status = cluster.status()
                if status.node in status.voters:
                    await self.check_once(cluster.state, egress, time.monotonic())
        finally:
            self._forget_shared()

    async def check_once(self, state: State, egress: EgressPolicy, now_s: float) -> None:
        """Check the zones that have waited longest.

        ``egress`` applies, because third parties choose the addresses.
        """
        hosts = set(node_addresses(state).values())
        if self._node_hosts - hosts:
            self._node_left_s = self._shared_until_s = now_s
        self._node_hosts = hosts
        if now_s >= self._shared_until_s:
            self._forget_shared()
            self._shared_until_s = now_s + SHARED_S
        views, due = await run_in_own_thread(self, partial(self._find_due, state, now_s))
        results = await asyncio.gather(*(self._check(state, apex, egress) for apex in due))
        self.views = views | {
            apex: replace(view, checked_s=now_s) for apex, view in zip(due, results, strict=True)
        }

    def _find_due(self, state: State, now_s: float) -> tuple[dict[Name, ParentView], list[Name]]:
        """Return the views of the zones that still exist, and the zones to check now."""
        views = {apex: view for apex, view in self.views.items() if apex in state.zones}
        waiting = [
            (view.checked_s, apex)
            for apex, view in views.items()
            if now_s - view.checked_s >= INTERVAL_S or view.checked_s < self._node_left_s
        ]
        waiting += [(float("-inf"), apex) for apex in state.zones if apex not in views]
        heapq.heapify(waiting)
        skipped = ParentView("it has not been checked yet", checked_s=now_s)
        due: list[Name] = []
        while waiting and len(due) < ZONES_PER_ROUND:
            _, apex = heapq.heappop(waiting)
            if not is_served(state, apex) or why_internal(state, apex) or parent_zone(state, apex):
                views[apex] = skipped
            else:
                due.append(apex)
        return views, due

    def _forget_shared(self) -> None:
        for future in self._shared.values():
            future.cancel()
        self._shared = {}
        self._running = set()

    async def _share(self, key: Hashable, work: Callable[[], Awaitable[T]]) -> T:
        if key not in self._shared:
            self._shared[key] = asyncio.ensure_future(work())
        result: T = await asyncio.shield(self._shared[key])  # the timeout of one zone must not end it for all
        return result

    async def _check(self, state: State, apex: Name, egress: EgressPolicy) -> ParentView:
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                parents = await self._share(("parent", parent(apex)), partial(_find_parents, apex))
                allowed = [server for server in parents if not egress.refusal(host_of(server), port_of(server))]
                if parents and not allowed:
                    refusal = egress.refusal(host_of(parents[0]), port_of(parents[0]))
                    return ParentView(f"this node may not ask the name servers above {plain(apex)}: {refusal}")
                for server in allowed[:ATTEMPTS]:
                    try:
                        view = await _ask_parent(apex, server)
                    except (BadResponse, BadName, BadRdata, OSError):
                        continue
                    return await self._check_servers(state, apex, view, egress)
        except TimeoutError:
            return ParentView("the check took too long")
        return ParentView(f"this node gets no answer from the name servers above {plain(apex)}")

    async def _resolve(self, hosts: Iterable[str]) -> list[list[str] | None]:
        return await asyncio.gather(*(self._share(("host", host), partial(_look_up, host)) for host in hosts))

    async def _is_running(self, address: str, apex: Name) -> bool | None:
        """Return whether a DNS server runs at an address.

        Only positive results are reused for other zones, because some servers, such as tinydns, ignore queries
        for zones that they do not serve.
        """
        is_running = address in self._running or await _probe(address, apex)
        if is_running:
            self._running.add(address)
        return is_running

    async def _check_servers(
        self, state: State, apex: Name, view: ParentView, egress: EgressPolicy
    ) -> ParentView:
        """Add the addresses of the name servers, and which of them are dead."""
        own = name_servers_at(state.zones[apex], apex)
        if not view.glue:
            return view
        servers = {*own, *view.glue}
        outside = [server for server in servers if own_addresses(state, server) is None]
        answers = zip(outside, await self._resolve(map(plain, outside)), strict=True)
        hosts = node_addresses(state).values()
        nodes = {host for host in hosts if not is_host_name(host)}
        nodes.update(*filter(None, await self._resolve(filter(is_host_name, hosts))))
        resolved = {server: addresses for server, addresses in answers if addresses is not None}
        view = replace(view, resolved=resolved, nodes=frozenset(nodes))
        if view.glue.keys().isdisjoint(own):
            return view  # the servers of another provider are not our problem
        by_server = {server: view.addresses(state, server) for server in servers}
        current = set(chain.from_iterable(filter(None, by_server.values())))
        # The status knows by itself whether a node runs.
        others = [
            address
            for address in sorted(current.union(*view.glue.values()) - nodes)
            if not egress.refusal(address, PORT)
        ][:PROBES_MAX]
        probes = (self._is_running(address, apex) for address in others)
        is_behind_nat = not nodes or not all(map(_is_public, nodes))
        dead = set()
        for address, is_running in zip(others, await asyncio.gather(*probes), strict=True):
            # Many machines cannot reach their own public address through NAT, or have a broken route for IPv6.
            is_doubtful = address in current and (is_behind_nat or ":" in address)
            if is_running and is_doubtful and len(self._has_answered) < _REMEMBERED_MAX:
                self._has_answered.add(address)
            elif is_running is False and (not is_doubtful or address in self._has_answered):
                dead.add(address)
        faulty = tuple(
            server
            for server, addresses in by_server.items()
            if addresses == [] or not dead.isdisjoint(chain(addresses or (), view.glue.get(server, ())))
        )
        return replace(view, dead=frozenset(dead), faulty=faulty)


async def _find_parents(apex: Name) -> list[str]:
    """Return ``ip:port`` of the parent's servers: one address of each of the first two, then all others."""
    try:
        hosts = [addresses for addresses in await find_parent_servers(apex) if addresses]
    except LookupFailed:
        return []
    # IPv6 addresses come last in each list. The third attempt takes one, for machines without IPv4.
    first = [addresses[0] for addresses in hosts[:2]]
    return first + [address for addresses in hosts for address in reversed(addresses)]


async def _look_up(host: str) -> list[str] | None:
    try:
        return (await resolve_addresses(host))[: 2 * ADDRESSES_MAX]
    except LookupFailed:
        return None


async def _ask_parent(apex: Name, server: str) -> ParentView:
    """Read the referral (RFC 1034 section 4.3.2) and the DS.

    Raises ``BadResponse``, ``BadName``, ``BadRdata`` or ``OSError``.
    """
    response = await ask((host_of(server), port_of(server)), apex, NS, QUERY_TIMEOUT_S, edns=True)
    sections = response.read_sections()
    # A firewall may send all queries to a resolver, which shows the zone's own NS records and not the parent's.
    if sections.rcode not in (NOERROR, NXDOMAIN) or (sections.answer and not response.is_authoritative):
        raise BadResponse("the response is not from the parent zone")
    records = [
        record for record in (*sections.answer, *sections.authority) if (record.name, record.type) == (apex, NS)
    ]
    if not records and not response.is_authoritative:
        raise BadResponse("the server does not have the parent zone")
    glue: dict[Name, list[str]] = {from_wire(record.rdata): [] for record in records[:SERVERS_MAX]}
    for record in response.read_additional():
        # A client may run the parent of its zone, which must not speak for the name servers of other zones.
        if not is_within(record.name, parent(apex)):
            continue
        is_address = (record.type, len(record.rdata)) in ((A, 4), (AAAA, 16))
        if is_address and record.name in glue and len(glue[record.name]) < ADDRESSES_MAX:
            glue[record.name].append(str(ipaddress.ip_address(record.rdata)))
    ds = sorted((await ask_ds(apex, server)).rdatas) if glue else []
    return ParentView(glue=glue, ds=frozenset(ds[:_DS_MAX]))


async def _probe(address: str, apex: Name) -> bool | None:
    """Return whether any DNS server responds at an address; None if this machine cannot send to it."""
    for _ in range(ATTEMPTS):
        try:
            await ask((address, PORT), apex, SOA, QUERY_TIMEOUT_S)
        except BadResponse:
            return True
        except OSError as error:
            if isinstance(error, TimeoutError | ConnectionRefusedError) or error.errno == errno.EHOSTUNREACH:
                continue
            return None
        return True
    return False
