"""Random writes through every interface lose nothing unasked. ``QDNS_LOSS_SEEDS=100-199`` runs other seeds.

The oracle knows only the records before and after a write, and what its author has asked for:

1. Of the name servers that a zone had and that were ours, the best one is as easy to find as before. Only a deletion
   with ``accept_loss`` is exempt, and an undo that takes name servers back. If none is ours before or after, those
   inside the zone count, if one has an address of its own. One that a dynamic update has entered from outside its zone
   protects nothing.
2. A record disappears from a zone only if the request names it, or if it is the cluster's own.
3. A new subzone hides no address of its parent, unless its author accepts that.

A failure shows the writes that led to it.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from hashlib import sha256
from random import Random

import httpx
import pytest

from node.monitoring.context import Token
from node.state.model.command import Seed
from node.state.name_server_index import with_server_index
from node.state.state import State
from node.zone.name import format_name
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import RRset, split_records, type_to_text
from raft.formats import FORMAT
from tests.support.api.every_interface import (
    CHILD,
    FIRST,
    FOREIGN_DS,
    NODES,
    SECOND,
    SECRET,
    EveryInterface,
    Intent,
)
from tests.support.api.fake_cluster import SEED, Api, FakeCluster
from tests.support.api.internet import set_nodes
from tests.support.seeds import read_seeds

ROUNDS = 6
"""Each round uses every interface once."""
NOTHING, INDIRECT, ONLY_IPV6, IPV4 = range(4)
_WRITTEN_TYPES = ("A", "AAAA", "ALIAS", "CNAME", "NS", "DS", "TXT")

Key = tuple[str, str, str]
"""The zone, name and type of an RRset."""
Listing = tuple[str, str]
"""A zone and one of its name servers."""


@dataclass
class History:
    """What has happened in a run."""

    writes: list[Intent] = field(default_factory=list)
    effective: Counter[str] = field(default_factory=Counter)
    """How many writes of each interface have changed a zone."""
    losses: list[str] = field(default_factory=list)


def is_below(name: str, above: str) -> bool:
    return name.endswith(f".{above}")


@dataclass
class Records:
    """All records at one moment, as texts."""

    zones: set[str]
    rrsets: dict[Key, RRset]
    services: set[tuple[str, str]]
    """Their zones and names."""

    @classmethod
    def of(cls, state: State) -> "Records":
        rrsets = {
            (format_name(apex), format_name(rrset.name), type_to_text(rrset.type)): rrset
            for apex, zone in state.zones.items()
            for node in zone.nodes.values()
            for rrset in node.rrsets
            if type_to_text(rrset.type) in _WRITTEN_TYPES
        }
        services = {(format_name(row.zone), format_name(fqdn)) for fqdn, row in state.services.items()}
        return cls(set(map(format_name, state.zones)), rrsets, services)

    def served(self, zone: str, name: str, type_: str) -> set[str]:
        rrset = self.rrsets.get((zone, name, type_))
        rdatas = () if rrset is None else split_records(rrset)[0]
        return {rdata_to_text(rrset.type, rdata).rstrip(".").lower() for rdata in rdatas if rrset}

    def listings(self) -> set[Listing]:
        return {(zone, server) for zone in self.zones for server in self.served(zone, zone, "NS")}

    def zone_of(self, name: str) -> str:
        return max((zone for zone in self.zones if name == zone or is_below(name, zone)), key=len, default="")

    def is_delegated(self, zone: str, name: str) -> bool:
        cuts = (cut for home, cut, type_ in self.rrsets if home == zone != cut and self.served(zone, cut, "NS"))
        return any(name == cut or is_below(name, cut) for cut in cuts)

    def rank(self, name: str) -> int:
        """IPv4 or a service; only IPv6; only a wildcard or CNAME; nothing. An ALIAS is followed."""
        zone = self.zone_of(name)
        if not zone or self.is_delegated(zone, name):
            return NOTHING
        if (zone, name) in self.services:
            return IPV4
        for target in self.served(zone, name, "ALIAS"):
            return self._rank_of_target(target)
        for type_, rank in (("A", IPV4), ("AAAA", ONLY_IPV6), ("CNAME", INDIRECT)):
            if self.served(zone, name, type_):
                return rank
        return INDIRECT if self._has_wildcard(zone, name) else NOTHING

    def _rank_of_target(self, name: str, depth: int = 0) -> int:
        """The target of an ALIAS counts with the addresses that it resolves to. Other servers may have any."""
        zone = self.zone_of(name)
        if not zone or self.is_delegated(zone, name):
            return IPV4
        for target in self.served(zone, name, "CNAME") | self.served(zone, name, "ALIAS"):
            return self._rank_of_target(target, depth + 1) if depth < 8 else NOTHING
        rank = self.rank(name)
        return IPV4 if rank == INDIRECT else rank  # the wildcards have only A records

    def _has_wildcard(self, zone: str, name: str) -> bool:
        """A wildcard answers only below the closest name that exists."""
        owners = {key[1] for key in self.rrsets if key[0] == zone and self.served(*key)}
        owners |= {service for home, service in self.services if home == zone}
        above = name
        while not any(owner == above or is_below(owner, above) for owner in owners):
            above = above.partition(".")[2]
        return above != name and bool(self.served(zone, f"*.{above}", "A"))

    def addresses(self, name: str) -> set[str]:
        return self.served(self.zone_of(name), name, "A") | self.served(self.zone_of(name), name, "AAAA")

    def ours(self, servers: set[str], intent: Intent) -> set[str]:
        """A name server is ours if it is a default name server, or has the address of one, or of a node.

        The nodes do not count for a limited client.
        """
        defaults = self.served(FIRST, FIRST, "NS")
        addresses = set(() if intent.is_limited else NODES).union(*map(self.addresses, defaults))
        return {server for server in servers if server in defaults or self.addresses(server) & addresses}

    def is_derived(self, zone: str, name: str, type_: str) -> bool:
        """Return whether an RRset has the addresses of a service or an ALIAS."""
        return type_ in ("A", "AAAA") and (
            (zone, name) in self.services or bool(self.served(zone, name, "ALIAS"))
        )


def find_borrowed(before: Records, after: Records, intent: Intent, borrowed: set[Listing]) -> set[Listing]:
    """Return the name servers that a limited client has entered from outside its zone, and that are still listed."""
    listed = after.listings()
    entered = listed - before.listings() if intent.is_limited else set()
    defaults = before.served(FIRST, FIRST, "NS")
    foreign = {
        (zone, server) for zone, server in entered if after.zone_of(server) != zone and server not in defaults
    }
    return (borrowed & listed) | foreign


def find_protected(before: Records, after: Records, intent: Intent, zone: str) -> set[str]:
    """Return the name servers of a zone whose best rank must stay."""
    servers = before.served(zone, zone, "NS")
    ours = before.ours(servers, intent)
    if ours or after.ours(after.served(zone, zone, "NS"), intent):
        return ours
    inside = {server for server in servers if before.zone_of(server) == zone}
    return inside if any(before.rank(server) > INDIRECT for server in inside) else set()


def iter_lost_name_servers(
    before: Records, after: Records, intent: Intent, borrowed: set[Listing]
) -> Iterator[str]:
    for zone in () if intent.is_deletion and intent.accepts_loss else before.zones & after.zones:
        protected = find_protected(before, after, intent, zone)
        best = max(map(before.rank, protected), default=NOTHING)
        fallen = {server for server in protected if after.rank(server) < before.rank(server)}
        is_pinned = any((zone, server) not in borrowed for server in fallen)
        is_taken_back = intent.undone_index is not None and fallen.isdisjoint(after.served(zone, zone, "NS"))
        if max(map(after.rank, protected), default=NOTHING) < best and is_pinned and not is_taken_back:
            yield f"{zone} has lost {sorted(fallen)}"


def may_remove_delegation(before: Records, after: Records, intent: Intent, type_: str, gone: set[str]) -> bool:
    """Return whether these NS or DS records of the subzone are the cluster's to remove from the parent."""
    servers = before.served(FIRST, CHILD, "NS")
    delegation = before.rrsets.get((FIRST, CHILD, "NS"))
    is_clusters = delegation is not None and "added by the cluster" in delegation.comment_texts
    is_clusters = is_clusters and servers == before.served(CHILD, CHILD, "NS")
    if type_ == "DS" and FOREIGN_DS not in gone:
        return True
    if CHILD in after.zones:  # the cluster's delegation follows the subzone's NS records
        return type_ == "NS" and is_clusters
    # A name that has no address in our zones leads to no other server.
    others = {
        server
        for server in servers - before.ours(servers, intent)
        if before.rank(server) or not before.zone_of(server)
    }
    has_consent = intent.accepts_loss or intent.undone_index is not None
    return is_clusters and (not others or (has_consent and FOREIGN_DS not in before.served(FIRST, CHILD, "DS")))


def iter_lost_records(before: Records, after: Records, intent: Intent, named: set[Key]) -> Iterator[str]:
    for key in before.rrsets.keys() - named:
        zone, name, type_ = key
        gone = before.served(*key) - after.served(*key)
        if not gone or zone not in after.zones or zone in intent.replaced_zones or before.is_derived(*key):
            continue
        is_delegation = key in ((FIRST, CHILD, "NS"), (FIRST, CHILD, "DS"))
        if not (is_delegation and may_remove_delegation(before, after, intent, type_, gone)):
            yield f"{name} {type_} {sorted(gone)} is gone from {zone}"


def iter_hidden_addresses(before: Records, after: Records, intent: Intent) -> Iterator[str]:
    if (
        CHILD in before.zones
        or CHILD not in after.zones
        or intent.accepts_loss
        or intent.undone_index is not None
    ):
        return
    for zone, name, type_ in after.rrsets:
        was_answered = before.served(zone, name, type_) and not before.is_delegated(zone, name)
        is_answered = any(key[:2] == (CHILD, name) for key in after.rrsets) or after.rank(name)
        if zone == FIRST and type_ == "A" and is_below(name, CHILD) and was_answered and not is_answered:
            yield f"the subzone hides {name}"


async def play(seed: int, cluster: FakeCluster, client: httpx.AsyncClient) -> History:
    random = Random(seed)
    client.headers["Authorization"] = f"Bearer {SECRET}"
    for zone in (FIRST, SECOND):
        (await client.put(f"/v1/zones/{zone}", json={"sign": random.random() < 0.5})).raise_for_status()
    (await client.put("/v1/settings", json={"nameservers_from": FIRST})).raise_for_status()
    writes = EveryInterface(random, cluster, client)
    changed_keys: dict[int | None, set[Key]] = {}
    borrowed: set[Listing] = set()
    history = History()

    before = Records.of(cluster.state)
    for _ in range(ROUNDS):
        for interface in random.sample(list(writes.interfaces), len(writes.interfaces)):
            zones = cluster.state.zones
            intent = await writes.write(interface)
            history.writes.append(intent)
            history.effective[interface] += cluster.state.zones is not zones
            after = Records.of(cluster.state)
            rebuilt = with_server_index(cluster.state)
            assert rebuilt.server_users == cluster.state.server_users
            assert rebuilt.servers_below == cluster.state.servers_below
            # An undo names what its change has changed. The changes of the setup may have touched anything.
            undone = changed_keys.get(intent.undone_index, set(before.rrsets)) if intent.undone_index else set()
            losses = [
                *iter_lost_name_servers(before, after, intent, borrowed),
                *iter_lost_records(before, after, intent, intent.named | undone),
                *iter_hidden_addresses(before, after, intent),
            ]
            history.losses += (f"write {len(history.writes)}: {loss}" for loss in losses)
            keys = before.rrsets.keys() | after.rrsets.keys()
            changed = {key for key in keys if before.rrsets.get(key) != after.rrsets.get(key)}
            changed_keys.setdefault(cluster.state.index, changed)
            borrowed = find_borrowed(before, after, intent, borrowed)
            before = after
    return history


def play_history(seed: int, format_: int = FORMAT) -> History:
    cluster = FakeCluster(State(format=format_))
    cluster.do(Seed(SEED.members))
    api = Api(cluster, tokens=(Token("admin", sha256(SECRET.encode()).hexdigest(), ("admin",)),))
    set_nodes(api, *NODES)
    history: History = api.run(lambda client: play(seed, cluster, client))
    return history


@pytest.mark.parametrize("seed", read_seeds("QDNS_LOSS_SEEDS", range(8)))
def test_no_write_loses_a_name_server_or_a_record_unasked(seed: int) -> None:
    history = play_history(seed)
    writes = (f"{number} {write.interface}:{write.text}" for number, write in enumerate(history.writes, 1))
    assert history.losses == [], "\n".join(writes)


def test_every_interface_gets_writes_through_and_some_are_refused() -> None:
    histories = [play_history(seed) for seed in (100, 101)]
    writes = [write for history in histories for write in history.writes]
    effective = sum((history.effective for history in histories), Counter[str]())
    assert set(effective) == {write.interface for write in writes}
    assert effective.total() > 0.4 * len(writes)
    assert sum("this would take away" in write.text for write in writes) >= 5


@pytest.mark.parametrize("text", ["has lost", f"is gone from {FIRST}"])
def test_oracle_finds_losses_in_format_4_which_lacks_the_rules(text: str) -> None:
    assert any(text in loss for seed in range(9, 40) for loss in play_history(seed, format_=4).losses)


def test_oracle_finds_losses_in_format_5_which_protects_only_our_name_servers() -> None:
    assert any("has lost" in loss for seed in range(18, 40) for loss in play_history(seed, format_=5).losses)
