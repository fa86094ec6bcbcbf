"""The command ``qdns zone import --etcd``."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from node.api_types.zones import ZoneRow
from node.cli.api_address import segment
from node.cli.errors import ExitCode, Failure, usage
from node.cli.session import Session
from node.cli.zone_files import ZONE_FILE_TYPE, import_text, read_text
from node.util.http_client import HttpError, Limits, fetch
from node.util.shell import quote_word
from node.util.text import format_seconds, hide_url_passwords
from node.zone.files.helix import BadKeyOrValue, EtcdKey, key_text, parse_key, parse_value, srv_order_problem
from node.zone.files.zone_file import format_zone_file, parse
from node.zone.name import Name, from_text, iter_ancestors, to_text
from node.zone.rrset import CNAME, NS, SOA, RRset, make_rrset, rrset_problem, type_to_text

if TYPE_CHECKING:
    from node.cli.client import Client

DNS_TTL_S = 5
"""The TTL in seconds that HelixDNS gives all records."""
DEPTH_MAX = 300


@dataclass(slots=True)
class Tree:
    """Records and leases of an etcd tree."""

    rrsets: dict[tuple[Name, int], RRset] = field(default_factory=dict)
    leases: dict[tuple[Name, int], int] = field(default_factory=dict)
    """Seconds left for an RRset, or for a name and everything below it (type 0)."""
    skipped: list[str] = field(default_factory=list)
    """``key: reason`` for keys that cannot be imported."""


def read_tree(dump: Any) -> Tree:
    """Parse the response to ``GET /v2/keys/helix?recursive=true``. Raises ``ValueError``."""
    node = dump.get("node") if isinstance(dump, dict) else None
    if not isinstance(node, dict) or not str(node.get("key", "")).startswith("/helix"):
        raise ValueError(
            'it is not a response to GET /v2/keys/helix?recursive=true: no "node" with the key /helix'
        )
    tree = Tree()
    rdatas_by_key: dict[tuple[Name, int], list[bytes]] = {}
    for leaf in _iter_nodes(node, tree, 0):
        _add_leaf(leaf, tree, rdatas_by_key)
    for (name, type_), rdatas in rdatas_by_key.items():
        rrset = make_rrset(name, type_, DNS_TTL_S, rdatas)
        problem = rrset_problem(rrset)
        if problem:
            tree.skipped.append(f"{_shown(name, type_)}: {problem}")
        else:
            tree.rrsets[(name, type_)] = rrset
    _drop_conflicting_cnames(tree)
    return tree


def _iter_nodes(node: dict[str, Any], tree: Tree, depth: int) -> Iterator[dict[str, Any]]:
    """Yield the leaves; add the leases of directories to the tree."""
    if depth > DEPTH_MAX:
        tree.skipped.append(f"{node.get('key')}: too many levels")
        return
    if not node.get("dir"):
        yield node
        return
    if node.get("ttl"):
        _note_lease(node, tree)
    children = node.get("nodes") or []
    if not isinstance(children, list):
        return
    for child in children:
        if isinstance(child, dict):
            yield from _iter_nodes(child, tree, depth + 1)


def _add_leaf(leaf: dict[str, Any], tree: Tree, rdatas_by_key: dict[tuple[Name, int], list[bytes]]) -> None:
    text = str(leaf.get("key", ""))
    try:
        key = _key(text)
        if key.type is None:
            tree.skipped.append(f"{text}: the last part is not a record type in upper case")
            return
        problem = srv_order_problem(key)
        if problem:
            tree.skipped.append(problem)
            return
        rdatas = parse_value(key.type, str(leaf.get("value", "")))
    except BadKeyOrValue as error:
        tree.skipped.append(str(error) if str(error).startswith("/") else f"{text}: {error}")
        return
    place = (key.name, key.type)
    rdatas_by_key.setdefault(place, []).extend(rdatas)
    if leaf.get("ttl"):
        tree.leases[place] = max(int(leaf["ttl"]), tree.leases.get(place, 0))


def _note_lease(node: dict[str, Any], tree: Tree) -> None:
    try:
        key = _key(str(node["key"]))
        tree.leases[(key.name, key.type or 0)] = int(node["ttl"])
    except (ValueError, TypeError) as error:
        tree.skipped.append(f"{node['key']}: {error}")


def _key(text: str) -> EtcdKey:
    return parse_key("/".join(quote(step, safe="") for step in text.strip("/").split("/")))


def _drop_conflicting_cnames(tree: Tree) -> None:
    """Remove CNAME records of names with other data (RFC 1034 section 3.6.2); HelixDNS allows them."""
    names: dict[Name, list[int]] = {}
    for name, type_ in tree.rrsets:
        names.setdefault(name, []).append(type_)
    for name, types in names.items():
        others = [type_to_text(type_) for type_ in sorted(types) if type_ != CNAME]
        if CNAME in types and others:
            del tree.rrsets[(name, CNAME)]
            tree.skipped.append(f"{_shown(name, CNAME)}: conflicts with {', '.join(others)}")


def apexes(tree: Tree) -> list[Name]:
    """Return the names with an SOA record."""
    return sorted(name for name, type_ in tree.rrsets if type_ == SOA)


def _shown(name: Name, type_: int) -> str:
    return f"{to_text(name)} {type_to_text(type_)}"


FETCH_LIMITS = Limits(deadline_s=600.0, body_bytes=256 * 1024 * 1024, silence_s=30.0)
SKIPPED_SHOWN_MAX = 100


def import_tree(session: Session, source: str, zone: str | None) -> None:
    """Import the records by zone and list the keys that cannot be imported. Raises ``Failure``."""
    try:
        tree = read_tree(_fetch(source))
    except (ValueError, RecursionError) as error:
        raise Failure(f"cannot import {source}: {error}", ExitCode.CONFIG) from None

    existing = {from_text(row.zone or ".") for row in session.client.read_items(ZoneRow, "/v1/zones")}
    candidates = {*existing, *apexes(tree)}
    if zone:
        candidates.add(from_text(zone))

    by_zone: dict[Name, list[RRset]] = {}
    for rrset in tree.rrsets.values():
        apex = next((ancestor for ancestor in iter_ancestors(rrset.name) if ancestor in candidates), None)
        if apex is None or (zone and apex != from_text(zone)):
            tree.skipped.append(f"{_shown(rrset.name, rrset.type)}: not in any zone")
        else:
            by_zone.setdefault(apex, []).append(rrset)
    _report(session, tree)

    is_different = False
    for apex, rrsets in sorted(by_zone.items()):
        text = _merge_zone(session.client, apex, rrsets, is_new=apex not in existing)
        try:
            name = to_text(apex).removesuffix(".") or "."
            import_text(session, name, Path(hide_url_passwords(source)), text)
        except click.exceptions.Exit as ended:
            is_different = is_different or ended.exit_code == ExitCode.DIFFERENT

    if session.settings.dry_run:
        if is_different:
            raise click.exceptions.Exit(ExitCode.DIFFERENT)
        return

    imported_names: set[Name] = set()
    for rrsets in by_zone.values():
        imported_names.update(rrset.name for rrset in rrsets)
    _set_leases(session, tree, imported_names)


def _fetch(source: str) -> Any:
    """Return the JSON from a file or from etcd. Raises ``Failure`` and ``ValueError``."""
    if not source.startswith(("http://", "https://")):
        return json.loads(read_text(Path(source)))
    url = source.rstrip("/")
    if "/v2/keys" not in url:
        url += "/v2/keys/helix"
    query = {"recursive": "true", "sorted": "true", "quorum": "true"}
    try:
        response = fetch("GET", url, FETCH_LIMITS, query=query)
    except HttpError as error:
        raise Failure(f"cannot reach etcd at {url}: {error}", ExitCode.UNREACHABLE) from None
    if not response.ok:
        raise Failure(f"{url} answered {response.status_code}: no etcd data", ExitCode.NOT_FOUND)
    return json.loads(response.content)


def _report(session: Session, tree: Tree) -> None:
    """Print the skipped keys."""
    if not session.out.is_for_people:
        return
    for line in tree.skipped[:SKIPPED_SHOWN_MAX]:
        session.out.line(f"# skipped: {line}")
    more = len(tree.skipped) - SKIPPED_SHOWN_MAX
    if more > 0:
        session.out.line(f"# skipped: {more} more")


def _merge_zone(client: "Client", apex: Name, rrsets: list[RRset], *, is_new: bool) -> str:
    """Return the zone file with the records of the tree; existing SOA and NS records stay."""
    present: dict[tuple[Name, int], RRset] = {}
    if is_new:
        present |= _apex_ns(apex, rrsets)
    else:
        pieces: list[bytes] = []
        name = to_text(apex).removesuffix(".") or "."
        client.download(f"/v1/zones/{segment(name)}/file", pieces.append, content_type=ZONE_FILE_TYPE)
        for rrset in parse(b"".join(pieces).decode(), apex, DNS_TTL_S).rrsets:
            present[(rrset.name, rrset.type)] = rrset
    for rrset in rrsets:
        if is_new or not (rrset.name == apex and rrset.type in (SOA, NS)):
            present[(rrset.name, rrset.type)] = rrset
    return format_zone_file(present.values(), apex)


def _apex_ns(apex: Name, rrsets: list[RRset]) -> dict[tuple[Name, int], RRset]:
    """Return an NS record from the SOA for a new zone without one; HelixDNS does not need it."""
    soa = next((rrset for rrset in rrsets if rrset.type == SOA and rrset.name == apex), None)
    if any(rrset.type == NS and rrset.name == apex for rrset in rrsets):
        return {}
    if soa is None:
        name = to_text(apex)
        raise usage(
            f"{name} does not exist and etcd has no SOA record for it",
            f"qdns zone create {quote_word(name)} --ns NAME",
        )
    # The SOA data begins with the name of the primary server: labels after their lengths, up to a zero.
    rdata = soa.rdatas[0]
    end = 0
    while rdata[end]:
        end += 1 + rdata[end]
    return {(apex, NS): make_rrset(apex, NS, DNS_TTL_S, [rdata[: end + 1]])}


def _set_leases(session: Session, tree: Tree, names: set[Name]) -> None:
    """Set leases with the remaining TTL of etcd."""
    for (name, type_), ttl_s in sorted(tree.leases.items()):
        text = to_text(name)
        if type_ == 0:
            if any(name in iter_ancestors(imported) for imported in names):
                session.client.put_etcd_key(
                    name_key(name), {"dir": "true", "prevExist": "true", "ttl": str(ttl_s)}
                )
                session.out.line(f"leased  everything at and below {text} for {format_seconds(ttl_s)}")
            continue
        rrset = tree.rrsets.get((name, type_))
        if rrset is None or name not in names:
            continue
        key = f"{name_key(name)}/{type_to_text(type_)}"
        session.client.put_etcd_key(key, {"refresh": "true", "prevExist": "true", "ttl": str(ttl_s)})
        session.out.line(f"leased  {text} {type_to_text(type_)} for {format_seconds(ttl_s)}")


def name_key(name: Name) -> str:
    """Return the path of a name's key, percent-encoded."""
    return "/".join(quote(step, safe="") for step in key_text(name).split("/"))
