"""Which zones have which name servers, so that a write need not read all zones to learn whom it concerns."""

from collections import defaultdict

from immutables import Map
from msgspec.structs import replace

from node.state.name_servers import name_servers_at
from node.state.state import State
from node.util import format_rules
from node.zone.budget import charge, charge_for_loop
from node.zone.name import Name, is_within, iter_ancestors
from node.zone.rrset import NS, RRset

_SERVER_STEPS = 25
_LEVELS_MAX = 6
"""``State.servers_below`` has keys for this many levels, from the root down. Long names would fill the memory."""


def listed_servers(state: State, apex: Name) -> tuple[Name, ...]:
    """Return the name servers of a zone as they are indexed; none if it is missing."""
    return name_servers_at(state.zones[apex], apex) if apex in state.zones else ()


def find_servers_below(state: State, name: Name) -> list[Name]:
    """Return the name servers at or below a name, in any order."""
    nearby = charge_for_loop(state.servers_below.get(_upper_levels(name)[0], Map()))
    return [server for server in nearby if is_within(server, name)]


def with_server_index(state: State) -> State:
    """Return a State from a snapshot with its index."""
    users: dict[Name, dict[Name, None]] = defaultdict(dict)
    below: dict[Name, dict[Name, None]] = defaultdict(dict)
    for apex in state.zones:
        for server in listed_servers(state, apex):
            users[server][apex] = None
    for server in users:
        for level in _upper_levels(server):
            below[level][server] = None
    return replace(state, server_users=_frozen(users), servers_below=_frozen(below))


def with_changed_servers(before: State, after: State, apex: Name) -> State:
    """Return ``after`` with an index that follows the change of a zone's name servers since ``before``."""
    if _ns_records(before, apex) is _ns_records(after, apex):
        return after
    users = after.server_users
    below = after.servers_below
    servers = listed_servers(after, apex)
    changed = set(listed_servers(before, apex)).symmetric_difference(servers)
    charge(_SERVER_STEPS * len(changed) if format_rules.protects_name_servers(after.format) else 0)
    for server in changed:
        was_used = server in users
        users = _with_member(users, server, apex, is_member=server in servers)
        for level in () if was_used == (server in users) else _upper_levels(server):
            below = _with_member(below, level, server, is_member=not was_used)
    return replace(after, server_users=users, servers_below=below)


def without_server_index(state: State) -> State:
    """Return a State on which to try one step of an entry. Only the whole entry must leave name servers an address."""
    return replace(state, server_users=Map(), servers_below=Map())


def _ns_records(state: State, apex: Name) -> RRset | None:
    return state.zones[apex].get(apex, NS) if apex in state.zones else None


def _frozen(sets: dict[Name, dict[Name, None]]) -> "Map[Name, Map[Name, None]]":
    return Map({key: Map(members) for key, members in sets.items()})


def _upper_levels(name: Name) -> list[Name]:
    return list(iter_ancestors(name))[-_LEVELS_MAX:]


def _with_member(
    sets: "Map[Name, Map[Name, None]]", key: Name, member: Name, *, is_member: bool
) -> "Map[Name, Map[Name, None]]":
    """Add a member to one of the sets, or remove it. Empty sets are dropped."""
    members = sets.get(key, Map()).set(member, None)  # also before a removal, which fails for an absent member
    members = members if is_member else members.delete(member)
    sets = sets.set(key, members)
    return sets if members else sets.delete(key)
