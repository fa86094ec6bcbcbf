"""Which zones have which name servers, so that a write need not read all zones to learn whom it concerns."""

from collections.abc import Iterable

from immutables import Map
from msgspec.structs import replace

from node.state.name_servers import name_servers_at
from node.state.state import State
from node.zone.budget import charge_for_loop
from node.zone.name import Name, is_within, iter_ancestors

_LEVELS_MAX = 6
"""``State.servers_below`` has keys for this many levels, from the root down. Long names would fill the memory."""


def listed_servers(state: State, apex: Name) -> tuple[Name, ...]:
    """Return the name servers of a zone as they are indexed; none if it is missing."""
    return name_servers_at(state.zones[apex], apex) if apex in state.zones else ()


def find_servers_below(state: State, name: Name) -> list[Name]:
    """Return the name servers at or below a name, in any order."""
    nearby = charge_for_loop(state.servers_below.get(_upper_levels(name)[0], Map()))
    return [server for server in nearby if is_within(server, name)]


def with_server_index(before: State, after: State, zones: Iterable[Name]) -> State:
    """Return ``after`` with an index that follows the changes of these zones since ``before``."""
    users = after.server_users
    below = after.servers_below
    for apex in zones:
        servers = listed_servers(after, apex)
        for server in set(listed_servers(before, apex)).symmetric_difference(servers):
            was_used = server in users
            users = _with_member(users, server, apex, is_member=server in servers)
            for level in () if was_used == (server in users) else _upper_levels(server):
                below = _with_member(below, level, server, is_member=not was_used)
    return after if users is after.server_users else replace(after, server_users=users, servers_below=below)


def without_server_index(state: State) -> State:
    """Return a State on which to try one step of an entry. Only the whole entry must leave name servers an address."""
    return replace(state, server_users=Map(), servers_below=Map())


def _upper_levels(name: Name) -> list[Name]:
    return list(iter_ancestors(name))[-_LEVELS_MAX:]


def _with_member(
    sets: "Map[Name, Map[Name, None]]", key: Name, member: Name, *, is_member: bool
) -> "Map[Name, Map[Name, None]]":
    """Add a member to one of the sets, or remove it. Empty sets are dropped."""
    members = sets.get(key, Map()).set(member, None)
    members = members if is_member else members.delete(member)
    sets = sets.set(key, members)
    return sets if members else sets.delete(key)
