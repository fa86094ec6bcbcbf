"""Reads and watches of the etcd API: shows a State as a tree of keys (see ``node.zone.files.helix``).

etcd's indexes are our log indexes. The State keeps one index for each name, not for each RRset, so all keys of
a name share their ``modifiedIndex``. A watch finds its changes in the histories of the zones.

An answer to a write describes that write and nothing that other clients did before the answer was made: a client
that takes another one's ``modifiedIndex`` for its own would believe that it holds a lock.
"""

import time
from bisect import bisect_left
from datetime import UTC, datetime
from functools import cached_property
from math import ceil
from typing import Any

from starlette.responses import PlainTextResponse, Response

from node.api.auth.authentication import require_same_zones
from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request, json_response
from node.api.http.json_encoding import JSON
from node.api.http.names import closest_zone
from node.api.v1.rrsets import lease_left_s
from node.compat.etcd import keys
from node.compat.etcd.keys import EtcdProblem, Form
from node.state.apply.signing import find_own_rrset, own_rrsets
from node.state.event_queries import has_gap, iter_events_after
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.util.times import to_datetime
from node.zone.files.helix import EtcdKey, key_text, write_records
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import (
    ROOT,
    Name,
    from_labels,
    from_text,
    is_within,
    iter_ancestors,
    iter_labels,
    parent,
    sort_key,
)
from node.zone.rrset import GENERATED_TYPES, SOA, RRset
from node.zone.zone import Delta, Zone, sort_names, zone_at

Node = dict[str, Any]
Change = dict[str, object]
"""A change as etcd reports it: ``action``, ``node`` and perhaps ``prevNode``."""

NODES_MAX = 50_000


class KeyTree:
    """A State as a tree of keys, with a limit on the nodes of one answer."""

    def __init__(self, context: ApiContext, state: State) -> None:
        self._context = context
        self._state = state
        self._shown = 0

    def find(self, key: EtcdKey, *, recursive: bool = False) -> Node:
        """Return the node of a key, a directory with its children. Raises ``EtcdProblem``."""
        if key.type is None:
            node = self._directory(key.name, recursive=recursive)
            if not node["nodes"] and key.name != ROOT and not self.is_made(key.name):
                raise EtcdProblem(keys.NOT_FOUND, str(key))
            return node
        rrset, index = self.rrset(key)
        if rrset is None:
            raise EtcdProblem(keys.NOT_FOUND, str(key))
        zone = closest_zone(self._state, key.name)
        assert zone is not None
        if key.member is None:
            return self._rrset_node(zone.name, rrset, index)
        if not is_directory(rrset):
            raise EtcdProblem(keys.NOT_DIR, key_text(key.name, key.type))
        by_key = keys.members(rrset)
        if key.member not in by_key:
            raise EtcdProblem(keys.NOT_FOUND, str(key))
        leaf = _leaf(str(key), write_records(rrset.type, (by_key[key.member],)), index)
        return leaf | self._lease(LeaseKey(zone.name, key.name, key.type, by_key[key.member]))

    def is_made(self, name: Name) -> bool:
        """Return whether a client created the directory, so that it exists even if it is empty."""
        zone = closest_zone(self._state, name)
        # Such a directory is stored as a lease of its subtree, even if it never expires.
        return zone is not None and LeaseKey(zone.name, name) in self._state.leases

    def _lease(self, key: LeaseKey) -> Node:
        """Return the fields that a lease adds to a node; none without a lease."""
        lease = lease_left_s(self._context, self._state, key)
        if lease is None:
            return {}
        _, left_s = lease
        return expiration(left_s, self._context.cluster.now_ms())

    def _rrset_node(self, zone: Name, rrset: RRset, index: int) -> Node:
        """Show an RRset with its leases."""
        node = rrset_node(rrset, index, with_children=True)
        if not self._state.leases:
            return node
        node |= self._lease(LeaseKey(zone, rrset.name, rrset.type))
        if "nodes" in node:
            lease_keys = (
                LeaseKey(zone, rrset.name, rrset.type, rdata) for rdata in keys.members(rrset).values()
            )
            for child, key in zip(node["nodes"], lease_keys, strict=True):
                child.update(self._lease(key))
        else:
            # A value has no children, so it shows the lease of its record itself.
            node |= self._lease(LeaseKey(zone, rrset.name, rrset.type, rrset.rdatas[0]))
        return node

    def rrset(self, key: EtcdKey) -> tuple[RRset | None, int]:
        """Return the RRset of a key, unless it is disabled, and the index of its name's last change."""
        zone = closest_zone(self._state, key.name)
        node = zone.node(key.name) if zone is not None else None
        rrset = None
        if zone is not None and key.type is not None:
            rrset = find_own_rrset(self._state, zone, key.name, key.type)
        if node is None or rrset is None or rrset.disabled:
            return None, 0
        return rrset, node.index

    def _directory(self, name: Name, *, recursive: bool) -> Node:
        index, nodes = self._own_nodes(name)
        children = self._children(name)
        self._count(len(nodes) + len(children))  # before they are built
        for child in children:
            if recursive:
                nodes.append(self._directory(child, recursive=True))
            else:
                nodes.append(self._head(child, self._index(child)))
        return self._head(name, index) | {"nodes": nodes}

    def _head(self, name: Name, index: int) -> Node:
        """Show a directory without its children."""
        zone = closest_zone(self._state, name) if self._state.leases else None
        fields = {} if zone is None else self._lease(LeaseKey(zone.name, name))
        return {"key": key_text(name), "dir": True} | indexes(index) | fields

    def _own_nodes(self, name: Name) -> tuple[int, list[Node]]:
        zone = closest_zone(self._state, name)
        node = zone.node(name) if zone is not None else None
        if node is None:
            return 0, []
        assert zone is not None
        shown = [rrset for rrset in own_rrsets(self._state, zone, name) if rrset.is_served]
        return node.index, [self._rrset_node(zone.name, rrset, node.index) for rrset in shown]

    def _children(self, name: Name) -> list[Name]:
        """Return the names with one more label that have records or names below them."""
        depth = len(sort_key(name)) + 1
        children = set(self._made_children.get(name, ()))
        for zone in self._state.zones.values():
            if is_within(name, zone.name):
                children.update(
                    child
                    for child in self._context.order.children(zone, name)
                    if zone.nodes[child].children or own_rrsets(self._state, zone, child)
                )
            elif is_within(zone.name, name):
                # A zone further down makes the names above it directories: example.org gives /helix the child
                # "org".
                children.add(from_labels(list(iter_labels(zone.name))[-depth:]))
        return list(until_cancelled(sort_names(children)))

    @cached_property
    def _made_children(self) -> dict[Name, set[Name]]:
        """Return the created directories and those above them, by parent."""
        children: dict[Name, set[Name]] = {}
        for key in self._state.leases:
            name = key.name
            while key.type == SUBTREE and name != ROOT:
                siblings = children.setdefault(parent(name), set())
                if name in siblings:
                    break  # an earlier directory has added all names further up
                siblings.add(name)
                name = parent(name)
        return children

    def _index(self, name: Name) -> int:
        zone = closest_zone(self._state, name)
        node = zone.node(name) if zone is not None else None
        return node.index if node is not None else 0

    def _count(self, nodes: int) -> None:
        self._shown += nodes
        if self._shown > NODES_MAX:
            raise EtcdProblem(keys.INVALID_FIELD, f"more than {NODES_MAX} keys; ask for a part of the tree")


def expiration(left_s: float, now_ms: int) -> Node:
    """Return etcd's ``ttl`` and ``expiration`` of a lease that ends in ``left_s`` seconds."""
    seconds, milliseconds = divmod(now_ms + int(left_s * 1000), 1000)
    moment = f"{to_datetime(1000 * seconds):%Y-%m-%dT%H:%M:%S}.{milliseconds:03d}000000Z"
    return {"expiration": moment, "ttl": max(1, ceil(left_s))}


def is_directory(rrset: RRset) -> bool:
    """Return whether an RRset is a directory of records."""
    return keys.has_keys(rrset) or not keys.is_one_value(rrset)


def rrset_node(rrset: RRset, index: int, *, with_children: bool) -> Node:
    """Show an RRset as a key with a value, or as a directory of records."""
    text = key_text(rrset.name, rrset.type)
    if not is_directory(rrset):
        return _leaf(text, keys.write_value(rrset), index)
    node = {"key": text, "dir": True} | indexes(index)
    if with_children:
        node["nodes"] = [
            _leaf(f"{text}/{key}", write_records(rrset.type, (rdata,)), index)
            for key, rdata in keys.members(rrset).items()
        ]
    return node


def _leaf(key: str, value: str, index: int) -> Node:
    return {"key": key, "value": value} | indexes(index)


def indexes(index: int) -> Node:
    """Return etcd's two indexes of a node; the index of its creation is not kept."""
    return {"createdIndex": index, "modifiedIndex": index}


def etcd_response(context: ApiContext, body: Change, index: int, status: int = 200) -> Response:
    """Answer with a JSON body; ``index`` is that of the State or of the write that the body describes."""
    return json_response(body, status=status, headers=headers(context, index))


def headers(context: ApiContext, index: int) -> dict[str, str]:
    """Return etcd's headers. Clients watch from ``X-Etcd-Index`` + 1 on, so it must not be newer than the body."""
    replica = context.cluster.status()
    return {
        "X-Etcd-Index": str(index),
        "X-Raft-Index": str(replica.commit_index),
        "X-Raft-Term": str(replica.term),
    }


def written_node(
    context: ApiContext, state: State, key: EtcdKey, value: str, index: int, ttl_s: int | None
) -> Node:
    """Return the node of a key after the write at this log index."""
    # A write that changed nothing leaves the earlier index of the name in place.
    node: Node = {"key": str(key), "value": value} | indexes(rrset_at(state, key, index)[1] or index)
    return node | (expiration(ttl_s, context.cluster.now_ms()) if ttl_s else {})


def rrset_at(state: State, key: EtcdKey, index: int) -> tuple[RRset | None, int]:
    """Return the RRset of a key and the index of its name's last change, right after the entry at this log index.

    (None, 0) if there was none, or if the zone's history is too short.
    """
    assert key.type is not None
    zone = closest_zone(state, key.name)
    node = None if zone is None else zone_at(zone, index).node(key.name)
    rrset = None if node is None else node.get(key.type)
    if node is None or rrset is None or rrset.disabled:
        return None, 0
    return rrset, min(node.index or index, index)


def find_change(state: State, key: EtcdKey, searched_index: int, *, recursive: bool) -> Change | None:
    """Return the first change of the key after a log index, or None. Raises ``EtcdProblem`` if one may be missing."""
    for event in iter_events_after(state, searched_index):
        if event.kind == "zone.deleted" and _can_have(from_text(event.subject), key, recursive):
            raise EtcdProblem(keys.CLEARED, f"the zone {event.subject} was deleted; read the key again")

    if has_gap(state, searched_index):  # the event of a deletion may be forgotten
        raise EtcdProblem(
            keys.CLEARED, f"the events do not reach back to {searched_index + 1}; read the key again"
        )

    zones = sorted(name for name in state.zones if _can_have(name, key, recursive))
    earliest: tuple[int, Change] | None = None
    for name in zones:
        change = _in_zone(state.zones[name], key, searched_index, recursive)
        if change is not None and (earliest is None or change[0] < earliest[0]):
            earliest = change
    return earliest[1] if earliest is not None else None


def _can_have(zone: Name, key: EtcdKey, recursive: bool) -> bool:
    return is_within(key.name, zone) or (recursive and is_within(zone, key.name))


def _in_zone(zone: Zone, key: EtcdKey, searched_index: int, recursive: bool) -> tuple[int, Change] | None:
    if searched_index < zone.forgotten_index:
        text = f"the history of this zone does not reach back to {searched_index + 1}; read it again"
        raise EtcdProblem(keys.CLEARED, text)
    start = bisect_left(zone.history, searched_index + 1, key=lambda delta: delta.index)
    for delta in zone.history[start:]:
        change = _in_delta(delta, key, recursive)
        if change is not None:
            return delta.index, change
    return None


def _in_delta(delta: Delta, key: EtcdKey, recursive: bool) -> Change | None:
    """Return the first watched change in a delta.

    The delta lists a replaced RRset as both removed and added. Such a change is reported as "set".
    """
    if delta.expired:
        return _expired(delta, key, recursive)
    removed = {(rrset.name, rrset.type): rrset for rrset in delta.removed}
    for rrset in delta.added:
        if _is_watched(rrset, key, recursive):
            before = removed.get((rrset.name, rrset.type))
            return _change("set", rrset_node(rrset, delta.index, with_children=True), before, delta.index)
    added = {(rrset.name, rrset.type) for rrset in delta.added}
    for rrset in delta.removed:
        if (rrset.name, rrset.type) not in added and _is_watched(rrset, key, recursive):
            return _change("delete", {"key": key_text(rrset.name, rrset.type)}, rrset, delta.index)
    return None


def _expired(delta: Delta, key: EtcdKey, recursive: bool) -> Change | None:
    """Return the first watched lease that expired: of a key, or of a directory above or below it."""
    before = {(rrset.name, rrset.type): rrset for rrset in delta.removed}
    for lease in delta.expired:
        if lease.type == SUBTREE:
            is_watched = is_within(key.name, lease.name) or (recursive and is_within(lease.name, key.name))
            if is_watched and (key.type is None or (key.name, key.type) in before):
                node: Node = {"key": key_text(lease.name), "dir": True}
                return _change("expire", node, None, delta.index)
            continue

        rrset = before.get((lease.name, lease.type))
        if rrset is None or not _is_watched(rrset, key, recursive):
            continue

        by_key = {rdata: member for member, rdata in keys.members(rrset).items()} if is_directory(rrset) else {}
        member = by_key.get(lease.rdata)
        if key.member is None or key.member == member or not lease.rdata:
            node = {"key": key_text(lease.name, lease.type, member)}
            return _change("expire", node, rrset if member is None else None, delta.index)
    return None


def _is_watched(rrset: RRset, key: EtcdKey, recursive: bool) -> bool:
    if rrset.type in GENERATED_TYPES:
        return False
    if key.type is not None:
        return (rrset.name, rrset.type) == (key.name, key.type)
    if rrset.type == SOA:  # its serial changes with every write, which would wake all watches of directories
        return False
    return is_within(rrset.name, key.name) if recursive else rrset.name == key.name


def _change(action: str, node: Node, before: RRset | None, index: int) -> Change:
    change: Change = {"action": action, "node": indexes(index) | node}
    if before is not None:
        change["prevNode"] = rrset_node(before, index, with_children=False)
    return change


WATCH_S = 300.0


@keys.etcd_route("GET", "/v2/keys/{key...}", "read", accepts_zone_scopes=True)
def get_key(context: ApiContext, request: Request) -> Reply:
    """Show or watch a key (etcd v2)."""
    key = keys.read_key(request.values["key"])
    form = keys.read_form(request)
    if not form.wait:
        state = context.state()
        node = KeyTree(context, state).find(key, recursive=form.recursive)
        return etcd_response(context, {"action": "get", "node": node}, state.index)
    return _watch(context, request, key, form)


async def _watch(context: ApiContext, request: Request, key: EtcdKey, form: Form) -> Response:
    """Answer with the first change, or without a body after ``WATCH_S``. Raises ``Problem``."""
    since = form.wait_index or context.state().index + 1  # as in etcd, 0 stands for the next change
    ends_s = time.monotonic() + WATCH_S
    zones, below = _watched_zones(request.identity.readable_zones, key, recursive=form.recursive)
    searched_index = since - 1
    with context.watchers.watch(request.holder, zones, after_index=searched_index, below=below) as watch:
        has_time = True
        while True:
            with watch.charging():
                state = context.state()
                change = find_change(state, key, searched_index, recursive=form.recursive)
            if change is not None:
                return etcd_response(context, change, state.index)
            if not has_time:
                return Response(headers=headers(context, state.index), media_type=JSON)
            searched_index = max(searched_index, state.index)
            has_time = await watch.wait(ends_s - time.monotonic())
            require_same_zones(context, request)  # the token may have been revoked or changed during the wait


def _watched_zones(
    readable: frozenset[Name] | None, key: EtcdKey, *, recursive: bool
) -> tuple[list[Name], Name | None]:
    """Return the zones that can have a key, also future ones, and the name below which all zones can."""
    if readable is None:
        return list(iter_ancestors(key.name)), key.name if recursive else None
    return [zone for zone in readable if _can_have(zone, key, recursive)], None


@keys.etcd_route("GET", "/version", None)
def get_version(_context: ApiContext, _request: Request) -> Response:
    """Show the etcd version that this API imitates (etcd v2)."""
    return json_response({"etcdserver": "2.3.8", "etcdcluster": "2.3.0"})


@keys.etcd_route("GET", "/v2/members", "read", accepts_zone_scopes=True)
def list_members(context: ApiContext, request: Request) -> Response:
    """The nodes (etcd v2)."""
    state = context.state()
    return etcd_response(context, {"members": _members(state, context, request)}, state.index)


@keys.etcd_route("GET", "/v2/members/leader", "read", accepts_zone_scopes=True)
def get_leader(context: ApiContext, request: Request) -> Response:
    """The leader (etcd v2)."""
    state = context.state()
    leader = context.cluster.status().leader
    for member in _members(state, context, request):
        if member["name"] == leader:
            return etcd_response(context, member, state.index)
    raise EtcdProblem(keys.LEADER_ELECT, "no leader: an election is in progress, or this node is cut off")


@keys.etcd_route("GET", "/v2/machines", "read", accepts_zone_scopes=True)
def list_machines(context: ApiContext, request: Request) -> Response:
    """The nodes' URLs (etcd v2)."""
    state = context.state()
    urls = []
    for member in _members(state, context, request):
        urls += member["clientURLs"]
    return PlainTextResponse(", ".join(urls), headers=headers(context, state.index))


@keys.etcd_route("GET", "/v2/stats/self", "read", accepts_zone_scopes=True)
def get_statistics(context: ApiContext, _request: Request) -> Response:
    """Role of this node (etcd v2)."""
    replica = context.cluster.status()
    started = datetime.fromtimestamp(context.started_at_ms // 1000, UTC).isoformat()
    role = "StateLeader" if replica.role == "leader" else "StateFollower"
    body = {"id": context.node, "name": context.node, "state": role, "startTime": started}
    return etcd_response(
        context, body | {"leaderInfo": {"leader": replica.leader or ""}}, context.state().index
    )


def _members(state: State, context: ApiContext, request: Request) -> list[dict[str, Any]]:
    """Return the nodes as etcd's members; this node has the URL of the request if it has no other."""
    scheme = "https" if request.is_tls else "http"
    here = f"{scheme}://{request.headers['host']}" if "host" in request.headers else ""
    rows: list[dict[str, Any]] = []
    for member in state.members:
        url = member.api or (here if member.name == context.node else "")
        rows.append(
            {"id": member.name, "name": member.name, "peerURLs": [], "clientURLs": [url] if url else []}
        )
    return rows
