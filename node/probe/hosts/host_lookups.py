"""Looks up the host names of all services and ALIAS records, each name once and again after its TTL.

Only voters look up names. The addresses for each publisher (a service or an ALIAS) are derived from the answers
on demand. A publisher of a limited client gets only the addresses that the client may reach. A publisher gets
no addresses from a name that leads back to itself, and one in a public zone gets no private addresses.
"""

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse, islice
from typing import Literal, NamedTuple

import structlog

from node.cluster.private_addresses import describe_cures, discards_private, find_private, is_private
from node.health.hosts import RECORD_TYPES, Family, HostState, in_family, limit_addresses, lowest_ttl
from node.health.terms import is_ipv6
from node.probe.hosts.lookup_turns import LookupTurns
from node.probe.hosts.resolver import AddressAnswer, Resolver
from node.probe.hosts.rotation import RotationFilter
from node.probe.hosts.ttl_estimate import TtlEstimate
from node.probe.permissions import has_limited_writer
from node.state.host_targets import find_target
from node.state.publishers import find_publisher, get_publisher, has_publisher
from node.state.state import State
from node.util.addresses import NAT64, is_in
from node.util.egress import EgressPolicy
from node.util.faults import Fault, faults
from node.util.text import and_more
from node.zone.name import Name, format_name, from_text
from node.zone.rrset import AAAA, A

INTERVAL_S_MIN = 10.0
INTERVAL_S_MAX = 300.0
TIMEOUT_S = 4.0
LOOKUPS_MAX = 64
"""Maximum number of names of each ``_Queue`` that are looked up at once. One zone gets at most half.

Limited clients have as many again, so that their names cannot delay those of administrators.
"""
_LOOP_NAMES_MAX = 64
"""Maximum number of names that are searched for a loop, the nearest first."""
_COMPARE_S = 60.0
"""Seconds after which an unchanged answer is passed on again: other services may have closed a loop through it."""
_CONTRADICTION_S = 2 * INTERVAL_S_MAX
"""Seconds for which NXDOMAIN for one family is ignored while the other has addresses."""

NO_PERMITTED_ADDRESS = "it has no address that [egress] permits for names that limited clients can write"

_Queue = Literal["new", "working", "failing"]
"""Names are queued by the outcome of their earlier lookups, so that hanging names do not delay working ones."""

logger = structlog.get_logger()


class HostResult(NamedTuple):
    """The result of looking up a host name, as it applies to one service or ALIAS."""

    addresses: tuple[str, ...] | None
    """As ``limit_addresses`` returns them; empty if the name has none, None if this node does not know."""
    problem: str = ""
    """Why there is no address, if CNAME records form a loop or lead to forbidden addresses."""
    error: str = ""
    """Why the last lookup gave no result. ``addresses`` are then from an earlier one."""
    failing_s: float = 0.0
    """Seconds for which there has been an ``error``."""
    ttl: int | None = None
    """The TTL of the addresses in seconds, as ``TtlEstimate`` finds it."""
    nat64_addresses: tuple[str, ...] = ()
    """Addresses that a resolver with DNS64 has made up. They work only in this network, so they are never reported."""
    private_address: str = ""
    """After ``without_private``: a private address, if the ``error`` is that the name has no other to use."""

    @property
    def reachable_addresses(self) -> tuple[str, ...]:
        """The addresses at which this node probes the target of a CNAME. A node without IPv4 needs NAT64 for that."""
        return (*(self.addresses or ()), *self.nat64_addresses)

    def without_private(self) -> "HostResult":
        """Return the result for a public zone.

        With only private addresses, this node's resolver says nothing about the name, as with link-local ones. So the
        other voters decide, or the former addresses stay. Public IPv6 is no substitute: many visitors lack it.
        """
        addresses = self.addresses or ()
        deciding = in_family(addresses, "ipv4") or addresses
        if deciding and all(map(is_private, deciding)):
            error = f"it has only private addresses, such as {deciding[0]}"
            return HostResult(None, error=error, failing_s=math.inf, private_address=deciding[0])
        return self._replace(addresses=self.addresses and tuple(filterfalse(is_private, addresses)))


class _Outage(NamedTuple):
    error: str
    since_s: float


@dataclass(slots=True)
class HostLookup:
    """A name that is looked up, and its answers so far."""

    name: Name
    is_limited: bool = False
    """Whether only limited clients have asked for it."""
    publishers: dict[Name, Name] = field(default_factory=dict)
    """The services and ALIAS records that use it, with their zones."""
    waits_in: frozenset[Name] = frozenset()
    """The zones in whose queues this lookup is waiting."""
    families: dict[int, RotationFilter] = field(default_factory=dict)
    """By record type. A family is missing until it has had a result."""
    ttls: dict[int, TtlEstimate] = field(default_factory=dict)
    """By record type. A family is missing until it has had addresses."""
    cnames: tuple[Name, ...] = ()
    is_loop: bool = False
    no_ipv6_until_s: float = 0.0
    error: str = ""
    """Why the last lookup failed in one family or both."""
    failures: int = 0
    """Number of lookups in a row with an ``error``."""
    outages: dict[Family, _Outage] = field(default_factory=dict)
    """The current outages, by the ``family`` setting of services. In an outage, lookups fail and find no address."""

    @property
    def queue(self) -> _Queue:
        if self.failures:
            return "failing"
        return "working" if self.families else "new"

    @property
    def findings(self) -> tuple[object, ...]:
        """All that results are derived from, to see whether a lookup has changed anything."""
        addresses = {type_: family.addresses for type_, family in self.families.items()}
        ttls = [estimate.ttl() for estimate in self.ttls.values()]
        return addresses, ttls, self.cnames, self.is_loop, self.error

    def update(self, ipv4: AddressAnswer, ipv6: AddressAnswer, now_s: float) -> None:
        """Process a lookup. A family that fails keeps its addresses."""
        for type_, answer, other in ((A, ipv4, ipv6), (AAAA, ipv6, ipv4)):
            # A host that has lost its IPv6 prefix may register fe80::1. If it still has IPv4, the old address must go.
            if answer.error and not (answer.is_link_local and other.addresses):
                continue
            if answer.addresses:
                self.ttls.setdefault(type_, TtlEstimate()).update(answer.ttl_s, now_s)

            # A resolver caches each type on its own. If a name is deleted and its A records expire first, the AAAA
            # records alone must not become the last addresses, which are kept for an hour.
            is_contradicted = answer.is_nxdomain and bool(other.addresses) and type_ in self.families
            if not is_contradicted or now_s - self.families[type_].updated_s > _CONTRADICTION_S:
                self.families.setdefault(type_, RotationFilter()).update(answer.addresses, now_s)

        if not (ipv4.error and ipv6.error):
            self.cnames = (*ipv4.cnames, *ipv6.cnames)
            self.is_loop = ipv4.is_loop or ipv6.is_loop

        ipv6_error = ipv6.error and f"AAAA: {ipv6.error}"
        self.error = ipv4.error or ipv6_error
        self.failures = self.failures + 1 if self.error else 0

        self._update_outage("both", "" if ipv4.addresses or ipv6.addresses else self.error, now_s)
        self._update_outage("ipv4", ipv4.error, now_s)
        self._update_outage("ipv6", ipv6_error, now_s)

    def ttl_of(self, addresses: Iterable[str], former_ttl: int | None) -> int | None:
        """Return the lowest TTL of the families of these addresses; see ``TtlEstimate.ttl`` for ``former_ttl``."""
        types = {AAAA if is_ipv6(address) else A for address in addresses}
        return lowest_ttl(
            *(self.ttls[type_].ttl(former_ttl) if type_ in self.ttls else former_ttl for type_ in types)
        )

    def _update_outage(self, family: Family, error: str, now_s: float) -> None:
        before = self.outages.pop(family, None)
        if error:
            self.outages[family] = _Outage(error, now_s if before is None else before.since_s)


def _hides_failures(stored: HostState) -> bool:
    """Return whether a failed lookup must look like NXDOMAIN.

    SERVFAIL would reveal to a limited client that an internal zone exists. A name that has addresses is exempt,
    because an outage of the resolvers must not remove its addresses.
    """
    return stored.is_limited and not stored.addresses


class HostLookups:
    """The names that this node looks up. Use it in one event loop."""

    def __init__(
        self,
        node: str,
        state: Callable[[], State],
        resolver: Resolver,
        egress: EgressPolicy,
        clock_s: Callable[[], float],
        on_result: Callable[[Iterable[Name]], None],
    ) -> None:
        """``on_result`` gets the publishers of a name whose results may have changed."""
        self.resolver = resolver
        self._node = node
        self._state = state
        self._egress = egress
        self._clock_s = clock_s
        self._on_result = on_result
        self._is_voter = False
        self._hosts: dict[str, HostLookup] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._names: dict[Name, set[str]] = {}
        """The keys of ``_hosts`` that each publisher uses."""
        self._failing: dict[str, None] = {}
        """Names whose last two lookups failed; a single failure is no problem of the node."""
        self._discarded: dict[tuple[Name, str], str] = {}
        """By publisher and name: a private address that leaves this node without a result."""
        self._metadata: object = None
        self._targets: object = None
        """``State.zone_metadata`` and ``State.targets`` at the last review."""
        self._turns: dict[tuple[_Queue, bool], LookupTurns] = defaultdict(lambda: LookupTurns(LOOKUPS_MAX))
        """By queue, and by whether only limited clients use the names."""

    def __len__(self) -> int:
        return len(self._hosts)

    @property
    def failing_count(self) -> int:
        return len(self._failing)

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)
        faults.end("lookup_failed")
        faults.end("lookup_private")

    def refresh(self, fqdns: Iterable[Name] | None = None) -> None:
        """Start and end the lookups for these publishers, or for all."""
        state = self._state()
        was_voter = self._is_voter
        self._is_voter = any(member.name == self._node for member in state.members)
        if fqdns is None or was_voter != self._is_voter:
            fqdns = (*self._names, *sorted(state.services), *state.aliases)
        for fqdn in fqdns:
            stored = find_publisher(state, fqdn)
            before = self._names.pop(fqdn, set())
            names = set()
            if stored is not None and stored.hosts and self._is_voter:
                names = self._names[fqdn] = {host.lookup for host in stored.hosts.values() if host.lookup}
                for host in stored.hosts.values():
                    if host.lookup:
                        self._add(host.lookup, fqdn, stored.zone, is_limited=host.is_limited)
                self._on_result((fqdn,))
            for name in before - names:
                self._remove(name, fqdn)

    def review(self) -> None:
        """Follow a change of this node's role, and report failing lookups. Call it about once a second."""
        self.refresh(())
        self._follow_zone_settings()
        self._report_discarded()
        first = next(iter(self._failing), None)
        if first is None:
            faults.end("lookup_failed")
            return
        more = and_more(len(self._failing) - 1)
        text = f"it cannot look up {first}{more} ({self._hosts[first].error}); check the name and [checks] resolvers"
        faults.begin(Fault("lookup_failed", "warning", text))

    def _follow_zone_settings(self) -> None:
        """Let a zone that now allows private addresses get them without waiting for the next lookup."""
        state = self._state()
        if state.zone_metadata is not self._metadata or state.targets is not self._targets:
            self._metadata = state.zone_metadata
            self._targets = state.targets
            self._on_result([fqdn for fqdn, _ in self._discarded])

    def _report_discarded(self) -> None:
        if not self._discarded:
            faults.end("lookup_private")
            return
        (fqdn, name), address = next(iter(self._discarded.items()))
        more = and_more(len(self._discarded) - 1)
        cures = describe_cures(self._state(), self._hosts[name].publishers[fqdn])
        text = (
            f"its resolvers give the private address {address} for {name}{more}, "
            f"which {format_name(fqdn)} does not publish; {cures}"
        )
        faults.begin(Fault("lookup_private", "warning", text))

    def result(self, fqdn: Name, stored: HostState) -> HostResult:
        """Return what this node has found for a host name of a publisher."""
        host = self._hosts.get(stored.lookup)
        if host is None:
            return HostResult(None)
        # After a restart, a family that fails at once has the addresses that this node or the cluster had before.
        own_report = dict(stored.reports).get(self._node)
        former = stored.addresses if own_report is None else own_report.addresses
        former_ttl = stored.lookup_ttl if own_report is None else own_report.ttl
        publisher = find_publisher(self._state(), fqdn)
        family = "both" if publisher is None else publisher.definition.family
        result = self.derive_result(
            host,
            fqdn,
            former,
            former_ttl,
            family=family,
            is_limited=stored.is_limited,
            sources=stored.sources,
        )
        if result.error and not result.addresses and _hides_failures(stored):
            result = HostResult((), result.problem)
        has_private = find_private(result.addresses or ()) is not None
        if has_private and publisher and discards_private(self._state(), publisher.definition, stored.lookup):
            result = result.without_private()
        if result.private_address and fqdn in host.publishers:
            self._discarded[fqdn, stored.lookup] = result.private_address
        else:
            self._discarded.pop((fqdn, stored.lookup), None)
        return result

    # --- schedule ----------------------------------------------------------------------------------

    def _add(self, name: str, fqdn: Name, zone: Name, *, is_limited: bool) -> None:
        if name not in self._hosts:
            self._hosts[name] = HostLookup(from_text(name), is_limited)
        host = self._hosts[name]
        if host.waits_in and (zone not in host.waits_in or (host.is_limited and not is_limited)):
            self._tasks.pop(name).cancel()  # it may wait behind thousands of names of its first zone
            host.waits_in = frozenset()
        host.publishers[fqdn] = zone
        host.is_limited &= is_limited
        if name not in self._tasks:
            self._tasks[name] = asyncio.create_task(self._follow(name, host))

    def _remove(self, name: str, fqdn: Name) -> None:
        del self._hosts[name].publishers[fqdn]
        self._discarded.pop((fqdn, name), None)
        if not self._hosts[name].publishers:
            del self._hosts[name]
            self._failing.pop(name, None)
            self._tasks.pop(name).cancel()

    async def _follow(self, name: str, host: HostLookup) -> None:
        compare_at_s = 0.0
        while True:
            findings_before = host.findings
            try:
                next_s = await self.run(host, TIMEOUT_S)
            except Exception:
                logger.exception("lookup.internal_error", host=name)
                next_s = self._clock_s() + INTERVAL_S_MAX
            if host.failures >= 2 and self._may_show_failure(name):
                self._failing[name] = None
            else:
                self._failing.pop(name, None)
            if host.failures == 2:
                logger.warning("lookup.failed", host=name, detail=host.error)
            if host.error or host.findings != findings_before or self._clock_s() >= compare_at_s:
                compare_at_s = self._clock_s() + _COMPARE_S
                self._on_result(host.publishers)
            # Lookups that start at the same full second share the turns of the event loop, which saves time.
            await asyncio.sleep(round(next_s) - self._clock_s())

    def _may_show_failure(self, name: str) -> bool:
        """Return whether the status may name a failing lookup. Limited clients can read the status, too."""
        state = self._state()
        for fqdn in self._hosts[name].publishers:
            publisher = find_publisher(state, fqdn)
            hosts = () if publisher is None else publisher.hosts.values()
            if any(stored.lookup == name and not _hides_failures(stored) for stored in hosts):
                return True
        return False

    async def run(self, host: HostLookup, timeout_s: float) -> float:
        """Look up a host name when its turn comes, and return when to look it up again.

        The lookups of IPv4 and IPv6 may each take ``timeout_s``. The result is in seconds of ``clock_s``.
        """
        host.waits_in = frozenset(host.publishers.values())
        async with self._turns[host.queue, host.is_limited].turn(host.waits_in):
            host.waits_in = frozenset()
            started_s = self._clock_s()
            ipv4, ipv6 = await self._ask(host, timeout_s)
        host.update(ipv4, ipv6, self._clock_s())
        # A family without records has no say: its negative TTL may be missing, and must not cause more queries.
        ttls_s = [answer.ttl_s for answer in (ipv4, ipv6) if answer.addresses or answer.error]
        ttl_s = min(ttls_s or (ipv4.ttl_s, ipv6.ttl_s))
        # Resolvers round down, and still answer from their cache in the last second.
        return started_s + min(max(ttl_s + 1, INTERVAL_S_MIN), INTERVAL_S_MAX)

    async def _ask(self, host: HostLookup, timeout_s: float) -> tuple[AddressAnswer, AddressAnswer]:
        """Return the answers for A and AAAA. Most names lack AAAA records, and that result holds for its own TTL."""
        if self._clock_s() < host.no_ipv6_until_s:
            ipv4 = await self.resolver.look_up(host.name, A, timeout_s)
            if ipv4.addresses:
                return ipv4, AddressAnswer()
            ipv6 = await self.resolver.look_up(host.name, AAAA, timeout_s)
        else:
            ipv4, ipv6 = await asyncio.gather(
                self.resolver.look_up(host.name, A, timeout_s),
                self.resolver.look_up(host.name, AAAA, timeout_s),
            )
        lacks_ipv6 = bool(ipv4.addresses) and not (ipv6.addresses or ipv6.error or ipv6.is_nxdomain)
        host.no_ipv6_until_s = self._clock_s() + min(ipv6.ttl_s, INTERVAL_S_MAX) if lacks_ipv6 else 0.0
        return ipv4, ipv6

    # --- results -----------------------------------------------------------------------------------

    def derive_result(
        self,
        host: HostLookup,
        fqdn: Name,
        former: tuple[str, ...] = (),
        former_ttl: int | None = None,
        *,
        family: Family = "both",
        is_limited: bool,
        sources: Sequence[Name],
    ) -> HostResult:
        """Return the result of a lookup for one publisher.

        ``former`` has the addresses to use for a family that has had no result yet.

        ``sources`` are the names of our zones whose CNAME, DNAME or delegation led to the name.
        """
        addresses: list[str] = []
        for type_ in RECORD_TYPES[family]:
            if type_ in host.families:
                addresses += host.families[type_].addresses
            else:
                addresses += in_family(former, "ipv4" if type_ == A else "ipv6")
        nat64_addresses = [address for address in in_family(addresses, "ipv6") if is_in(address, [NAT64])]
        addresses = [address for address in addresses if address not in nat64_addresses]
        has_results = [type_ in host.families for type_ in RECORD_TYPES[family]]
        is_conclusive = all(has_results) or (any(has_results) and bool(addresses))

        is_writable = not is_limited and has_limited_writer(self._egress.is_writable, self._state(), sources)

        def is_permitted(address: str) -> bool:
            # A name with forbidden addresses must look like one that does not exist.
            if is_limited or is_writable:
                return self._egress.refusal(address, 0) is None
            return not sources or self._egress.registration_refusal(address) is None

        addresses = [address for address in addresses if is_permitted(address)]

        if self._leads_back(host, fqdn):
            result = HostResult((), f"its CNAME records lead back to {format_name(fqdn)}")
        elif host.is_loop and not is_limited:
            result = HostResult((), "its CNAME records form a loop or too long a chain")
        elif is_conclusive and is_writable and not addresses:
            result = HostResult((), NO_PERMITTED_ADDRESS)
        elif is_conclusive:
            result = HostResult(
                limit_addresses(addresses),
                ttl=host.ttl_of(addresses, former_ttl),
                nat64_addresses=tuple(address for address in nat64_addresses if is_permitted(address)),
            )
        else:
            result = HostResult(None)

        outage = host.outages.get(family)
        if outage is None:
            return result
        return result._replace(error=outage.error, failing_s=self._clock_s() - outage.since_s)

    def _leads_back(self, host: HostLookup, fqdn: Name) -> bool:
        """Return whether a name gets its addresses from the publisher itself, perhaps through others.

        A resolver sees no loop there, as the publisher answers with addresses. These would confirm themselves forever.
        """
        state = self._state()
        names = list(dict.fromkeys((host.name, *host.cnames)))
        for name in islice(names, _LOOP_NAMES_MAX):  # the list grows
            publisher = (
                name if has_publisher(state, name) else find_target(state, format_name(name), None).publisher
            )
            if fqdn in (name, publisher):
                return True
            if publisher is None:
                continue
            for inner in get_publisher(state, publisher).hosts.values():
                if len(names) >= _LOOP_NAMES_MAX:
                    break
                names += [further for further in self._next_names(inner) if further not in names]
        return False

    def _next_names(self, stored: HostState) -> tuple[Name, ...]:
        """Return the names from which a host name gets its addresses."""
        if stored.publisher is not None:
            return (stored.publisher,)
        host = self._hosts.get(stored.lookup)
        return () if host is None else tuple(dict.fromkeys((host.name, *host.cnames)))
