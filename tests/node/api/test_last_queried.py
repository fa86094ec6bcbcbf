"""The references between names follow the changes of a zone."""

import random
from collections.abc import Iterator

import pytest

from node.api import last_queried
from node.api.last_queried import _find_references, _find_sources
from node.state.model.command import ChangeZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.zone.name import Name, from_text
from node.zone.rrset import RRset
from node.zone.zone import Zone
from tests.node.api.conftest import ZONE, FakeCluster
from tests.support.api.rrsets import rrset

NAMES = [f"{label}.example.org" for label in ("a", "b", "c", "x.a", "y.a", "*.a", "*")]


def test_changes_give_the_same_as_reading_the_zone(cluster: FakeCluster) -> None:
    chance, references, most_sources = random.Random(1), None, 0
    for step in range(400):
        type_, data = chance.choice((("CNAME", ""), ("MX", "1 "), ("SRV", "1 1 1 "), ("NS", ""), ("DNAME", "")))
        new = rrset(chance.choice(NAMES), type_, f"{data}{chance.choice(NAMES[:5])}.")
        cluster.do(ChangeZone(ZONE, (chance.choice((PutRRset(new), DeleteRRset(new.name, new.type))),)))
        if step % 3 == 0:
            continue
        zone = cluster.state.zones[ZONE]
        references, fresh = _find_references(zone, references), _find_references(zone, None)
        assert (fresh.owners, fresh.dnames) == (references.owners, references.dnames)
        for name in map(from_text, NAMES):
            sources = set(_find_sources(zone, references, name))
            assert set(_find_sources(zone, fresh, name)) == sources
            most_sources = max(most_sources, len(sources))
    assert most_sources > 3


def test_only_changed_names_are_read(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = (rrset(name, "CNAME", "www.example.org.") for name in NAMES[:2])
    cluster.do(ChangeZone(ZONE, (PutRRset(first),)))
    references = _find_references(cluster.state.zones[ZONE], None)
    cluster.do(ChangeZone(ZONE, (PutRRset(second),)))
    read, iter_targets = [], last_queried._iter_targets

    def note_and_iter(zone: Zone, stored: RRset) -> Iterator[Name]:
        read.append(stored.name)
        return iter_targets(zone, stored)

    monkeypatch.setattr(last_queried, "_iter_targets", note_and_iter)
    references = _find_references(cluster.state.zones[ZONE], references)
    assert {first.name, second.name} == references.owners[from_text("www.example.org")]
    assert {second.name} == set(read) - {ZONE}
