"""Generated catalog zones (RFC 9432)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.api_types.builders.secondaries import Serial, find_lag
from node.push.desired_rrsets import zones_of
from node.state import snapshot
from node.state.apply.catalogs import CATALOG, members_of
from node.state.changes.plan import DesiredState, decode, encode, make_plan
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    PutZone,
    StageImport,
)
from node.state.model.command_types import PutRRset, Row, SignZone, Target
from node.zone.catalog import Catalog, iter_members, new_owner
from node.zone.name import ROOT, Name, from_text
from node.zone.rrset import TXT
from tests.support.state.commands import ONE, SHOP, TWO, accept, refusal, restored, undo_last
from tests.support.state.examples import _ZONE_KEY, KEYRING
from tests.support.state.machine import SETTINGS, WWW, ZONE, MemoryCluster, rrset, seeded

ALL = Catalog(ONE, ("*",), (("shop.*", "shops"),), ("192.0.2.53:53",))


_ZONES = st.sampled_from([SHOP, from_text("a.test"), TWO])
_NAMES = st.sampled_from([ONE, TWO])
_PATTERNS = st.sampled_from([("*",), ("*.test",), ("*", "!*.test"), ("shop.*",)])
_STEPS = st.one_of(
    _ZONES.map(lambda zone: PutZone(zone, SETTINGS)),
    _ZONES.map(lambda zone: ChangeZone(zone, (), create=SETTINGS)),
    _ZONES.map(DeleteZone),
    st.builds(lambda name, zones: CATALOG.put(Catalog(name, zones), force=True), _NAMES, _PATTERNS),
    _NAMES.map(lambda name: CATALOG.delete(name, force=True)),
)


@given(st.lists(st.lists(_STEPS, min_size=1, max_size=3), max_size=15))
def test_a_catalog_lists_each_selected_zone_once(entries: list[list[Command]]) -> None:
    cluster = seeded()
    for steps in entries:
        state = cluster.do(BatchCommand(tuple(steps))).state
        for name, known in state.catalogs.items():
            selected = {zone for zone in state.zones if zone not in state.catalogs and known.spec.selects(zone)}
            assert set(members_of(state, name)) == selected
            listed = [zone for zone, _ in iter_members(state.zones[name])]
            assert len(listed) == len(set(listed))
            assert set(listed) <= set(state.zones)


def test_a_zone_that_is_created_again_has_another_label(cluster: MemoryCluster) -> None:
    accept(
        cluster, CATALOG.put(ALL), StageImport("id", SHOP, 0, (), create=SETTINGS), CommitImport(SHOP, "id", 1)
    )
    before = members_of(cluster.state, ONE)
    group = cluster.state.zones[ONE].get(from_text(f"group.{before[SHOP].decode()}.zones", ONE), TXT)
    assert group.rdatas == (b"\x05shops",)
    accept(cluster, BatchCommand((DeleteZone(SHOP), PutZone(SHOP, SETTINGS))))
    after = members_of(cluster.state, ONE)
    assert after[ZONE] == before[ZONE]
    assert after[SHOP] != before[SHOP]
    assert (SHOP, before[SHOP]) not in iter_members(cluster.state.zones[ONE])


def test_a_moved_zone_keeps_its_label(cluster: MemoryCluster) -> None:
    accept(cluster, CATALOG.put(ALL), PutZone(SHOP, SETTINGS))
    label = members_of(cluster.state, ONE)[SHOP]
    rest = CATALOG.put(Catalog(ONE, ("*", "!shop.*")))
    accept(cluster, BatchCommand((CATALOG.put(Catalog(TWO, ("shop.*",))), rest)))
    assert members_of(cluster.state, TWO) == {SHOP: label}
    assert new_owner(cluster.state.zones[ONE], label) == TWO
    assert list(members_of(cluster.state, ONE)) == [ZONE]
    accept(cluster, CATALOG.put(Catalog(TWO, ("shop.*", "*.test"))))
    assert new_owner(cluster.state.zones[ONE], label) == TWO
    accept(cluster, rest)  # the old catalog lists the moved zone until that catalog is put again
    assert list(dict(iter_members(cluster.state.zones[ONE]))) == [ZONE]


@pytest.mark.parametrize(("old", "new"), [(ONE, TWO), (TWO, ONE)])
def test_a_move_changes_the_old_catalog_first(cluster: MemoryCluster, old: Name, new: Name) -> None:
    """A secondary ignores a member of the new catalog while the old one still owns it (RFC 9432 section 5.2)."""
    accept(cluster, PutZone(SHOP, SETTINGS), CATALOG.put(Catalog(old, ("*",))))
    accept(cluster, CATALOG.put(Catalog(new, ("*.test",)), force=True))
    move = (CATALOG.put(Catalog(new, ("shop.*",))), CATALOG.put(Catalog(old, ("*", "!shop.*"))))
    assert cluster.do(BatchCommand(move)).changed.zones == (old, new)


def test_a_catalog_of_all_zones_needs_no_force_in_an_empty_cluster() -> None:
    cluster = MemoryCluster()
    accept(cluster, CATALOG.put(ALL))
    assert members_of(cluster.state, ONE) == {}
    accept(cluster, CATALOG.delete(ONE))
    assert ONE not in cluster.state.zones


def test_deleted_zones_do_not_count_as_removed_by_the_patterns() -> None:
    cluster = MemoryCluster()
    accept(cluster, PutZone(SHOP, SETTINGS), CATALOG.put(ALL))
    accept(cluster, BatchCommand((DeleteZone(SHOP), CATALOG.put(Catalog(ONE, ("*.test",))))))
    assert members_of(cluster.state, ONE) == {}


_WRITE = ChangeZone(ONE, (PutRRset(rrset("a.one.invalid.", "TXT", "a")),))


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (CATALOG.put(Catalog(TWO, ("two.invalid",))), "its own member"),
        (CATALOG.put(Catalog(ROOT, ("*.test",)), force=True), "the name of a catalog must have 1 to"),
        (CATALOG.put(Catalog(WWW, ("*",))), "the service www"),
        (CATALOG.put(Catalog(TWO, ("*.org",))), "would be in the catalogs one.invalid and two.invalid"),
        (CATALOG.put(Catalog(ZONE, ("*",))), "is already a zone"),
        (CATALOG.put(Catalog(TWO, ("*.net",))), "match no zone"),
        (CATALOG.put(Catalog(ONE, ("*.net",))), "would delete 1 of 1"),
        (CATALOG.put(Catalog(ONE, ("*",), (), ("0.0.0.0:53",))), "IP address"),
        (CATALOG.delete(ONE), "lists 1 zone"),
        (DeleteZone(ONE), "is a catalog"),
        (PutZone(ONE, SETTINGS), "is a catalog"),
        (_WRITE, "is a catalog"),
        (BatchCommand((CATALOG.put(ALL), _WRITE)), "is a catalog"),
    ],
)
def test_refusals(cluster: MemoryCluster, command: Command, words: str) -> None:
    accept(cluster, CATALOG.put(ALL))
    assert words in refusal(cluster, command)


def test_a_signed_zone_does_not_delegate_a_catalog(cluster: MemoryCluster) -> None:
    cluster.keyring = KEYRING
    name = from_text("catalog", ZONE)
    accept(cluster, SignZone(ZONE, _ZONE_KEY, 1_700_000_000), CATALOG.put(Catalog(name, ("*",))))
    assert cluster.state.zones[ZONE].node(name) is None


def test_plan_backup_and_undo(cluster: MemoryCluster) -> None:
    desired = decode(encode(DesiredState(objects=(CATALOG.put(ALL),)))).desired
    accept(cluster, BatchCommand(make_plan(cluster.state, desired).steps))
    assert make_plan(cluster.state, desired).steps == ()
    assert DeleteZone(ONE) not in make_plan(cluster.state, desired, prune=True).steps
    for state in (restored(cluster.state), snapshot.load(snapshot.dump(cluster.state))):
        assert state.catalogs[ONE].spec == ALL
        assert list(members_of(cluster.state, ONE).items()) == list(iter_members(state.zones[ONE]))
    for command in (CATALOG.delete(ONE, force=True), PutZone(SHOP, SETTINGS)):
        accept(cluster, command)
        undo_last(cluster)
        assert list(members_of(cluster.state, ONE)) == [ZONE]


@pytest.mark.parametrize(
    ("serial", "now_s", "expected"),
    [
        (2, 900, ("current", None, False)),
        (1, 105, ("behind", 5, False)),
        (1, 200, ("behind", 100, True)),
        (3, 105, ("ahead", None, True)),
        ("missing", 200, ("missing", None, True)),
        ("unreachable", 105, ("unreachable", None, True)),
    ],
)
def test_lag(cluster: MemoryCluster, serial: Serial, now_s: int, expected: object) -> None:
    accept(cluster, CATALOG.put(ALL), PutZone(SHOP, SETTINGS))
    cluster.do(ChangeZone(SHOP, (PutRRset(rrset("shop.example.", "TXT", "a")),)), 100_000)
    lag = find_lag(cluster.state, SHOP, "192.0.2.53:53", serial, 1000 * now_s)
    assert (lag.state, lag.behind_s, bool(lag.warning)) == expected


def test_push_targets_get_no_catalog() -> None:
    cluster = seeded()
    target = Target("all", "rfc2136", "127.0.0.1:1", records="all")
    cluster.state = replace(cluster.state, targets=cluster.state.targets.set(target.name, Row(target, 1)))
    accept(cluster, CATALOG.put(ALL), PutZone(SHOP, SETTINGS), DeleteZone(SHOP))
    pushed_zones = set(zones_of(cluster.state, target))
    assert ZONE in pushed_zones
    assert ONE not in pushed_zones
