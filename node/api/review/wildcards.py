"""The harm ``wildcard_ended``: a wildcard answers only for names that do not exist (RFC 4592 section 2.2).

A record such as ``_dmarc.www`` makes ``www`` exist, and so takes that host out of DNS.
"""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.dns.tree_walk import NameStatus, locate
from node.state.event_values import format_some
from node.state.model.command import ChangeZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.publishers import has_publisher
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name, is_within, iter_ancestors, parent
from node.zone.name_tree import NO_NODE
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, A
from node.zone.zone import Zone

_IPV4_TYPES = (A, ALIAS, CNAME)
_ACME_LABEL = b"\x0f_acme-challenge"
"""A challenge is gone after a minute, and its client cannot be asked. The zone check warns of it."""


def may_end_wildcard(intent: Intent) -> bool:
    """Return whether a write adds a record for a host that has its address from a wildcard."""
    return bool(_find_hosts(intent))


def iter_ended_wildcard_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield one warning for each wildcard that no longer gives hosts their address."""
    hosts_by_wildcard: dict[Name, list[str]] = {}
    for host, wildcard in find_lost_hosts(outcome).items():
        hosts_by_wildcard.setdefault(wildcard, []).append(format_name(host))
    for wildcard, hosts in sorted(hosts_by_wildcard.items()):
        yield (
            f"with the new records, the wildcard {format_name(wildcard)} stops answering for "
            f"{format_some(sorted(hosts))}, because it answers only for names without any record at or below them "
            "(RFC 4592 section 2.2); to keep that answer, copy the wildcard's records there"
        )


def find_lost_hosts(outcome: Outcome) -> dict[Name, Name]:
    """Return the hosts that have lost their addresses, or those for IPv4, each with the wildcard that gave them."""
    after = outcome.after
    lost = {}
    for (apex, host), wildcard in until_cancelled(_find_hosts(outcome.intent).items()):
        zone = after.zones.get(apex)
        if zone is None or locate(zone, host, ANY).status is not NameStatus.EXACT:
            continue
        if _rank(after, zone, host) < _rank(after, zone, wildcard):
            lost[host] = wildcard
    return lost


def _find_hosts(intent: Intent) -> dict[tuple[Name, Name], Name]:
    """Return zone and name of the hosts that the written records are about, with the wildcards that answer for them."""
    before = intent.before
    hosts = {}
    for step in intent.steps:
        if not isinstance(step, ChangeZone | StageImport) or (zone := before.zones.get(step.zone)) is None:
            continue
        for change in until_cancelled(step.changes):
            if not isinstance(change, PutRRset | AddRdatas) or change.rrset.name.startswith(_ACME_LABEL):
                continue
            rrset = change.rrset
            # An address for the host itself takes the place of the wildcard's.
            if rrset.type in _IPV4_TYPES and rrset.name.find(b"_") < 0:
                continue
            host = _host_of(rrset.name, zone.name)
            if not is_within(host, zone.name):
                continue
            location = locate(zone, host, ANY)
            if location.status is NameStatus.WILDCARD and _rank(before, zone, location.owner):
                hosts[zone.name, host] = location.owner
    return hosts


def _host_of(name: Name, apex: Name) -> Name:
    """Return the name that a record is about: the part after its last label with an underscore (RFC 8552)."""
    attributes = [above for above in iter_ancestors(name) if above[1:2] == b"_" and len(above) > len(apex)]
    return parent(attributes[-1]) if attributes else name


def _rank(state: State, zone: Zone, name: Name) -> int:
    """Return 2 if a name may have an IPv4 address, 1 if it has only IPv6 addresses, and 0 if it has none."""
    types = {rrset.type for rrset in (zone.node(name) or NO_NODE).plain if not rrset.disabled}
    return 2 if has_publisher(state, name) or not types.isdisjoint(_IPV4_TYPES) else int(AAAA in types)
