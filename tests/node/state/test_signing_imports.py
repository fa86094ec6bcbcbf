"""Imports, transfers and leases leave no zone that validators reject."""

import pytest
from msgspec.structs import replace

from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.signing import SIGNED_NAMES_MAX, signing_work
from node.state.changes.staging import PART_CHANGES, stage_changes
from node.state.model.command import (
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutZone,
    StageImport,
)
from node.state.model.command_types import (
    DeleteRRset,
    KeepSignatures,
    LeaseRequest,
    PutRRset,
    RollKey,
    SignZone,
    UnsignZone,
)
from node.state.model.secondary_types import FinishRefresh, SecondaryZone
from node.state.state import Accepted, Refused
from node.zone.lease import LeaseKey
from node.zone.rrset import DS, NS
from tests.support.state.commands import refusal
from tests.support.state.machine import SETTINGS, ZONE, rrset
from tests.support.state.signing import (
    DAY_S,
    KEY,
    KEYRING,
    NEW_KEY,
    TIME_S,
    SigningCluster,
    findings,
    many,
    signed,
)

SUB_NS = rrset("sub", "NS", "ns.example.net.")
SUB_DS = rrset("sub", "DS", f"1 13 2 {'0A' * 32}")
SUB = SUB_NS.name


def accept(cluster: SigningCluster, *commands: Command) -> None:
    for command in commands:
        result = cluster.do(command).result
        assert isinstance(result, Accepted), result


@pytest.mark.parametrize("step", ["signing", "resign"])
def test_import_during_a_pass_starts_it_again(step: str) -> None:
    """Its copy of the zone lacks the signatures that were made meanwhile."""
    cluster = SigningCluster() if step == "signing" else signed()
    start = SignZone(ZONE, KEY, TIME_S) if step == "signing" else RollKey(ZONE, NEW_KEY, TIME_S, emergency=True)
    accept(cluster, ChangeZone(ZONE, many(SIGNED_NAMES_MAX)), start)
    *parts, last = filter(None, signing_work(cluster.state, ZONE, TIME_S))
    accept(cluster, StageImport("x", ZONE, 0, (PutRRset(SUB_NS),)), *parts, CommitImport(ZONE, "x", 1))
    cluster.do(last)
    assert cluster.step == step
    cluster.keep(TIME_S)
    assert cluster.step != step
    assert findings(cluster.zone) == []


@pytest.mark.parametrize("step", ["signing", "resign", "unsigning"])
def test_import_does_not_undo_the_end_of_a_pass(step: str) -> None:
    """Its copy of the zone lacks the last signatures, or still has the removed ones."""
    cluster = SigningCluster() if step == "signing" else signed()
    start = {
        "signing": SignZone(ZONE, KEY, TIME_S),
        "resign": RollKey(ZONE, NEW_KEY, TIME_S, emergency=True),
        "unsigning": UnsignZone(ZONE, TIME_S, force=True),
    }[step]
    accept(cluster, ChangeZone(ZONE, many(SIGNED_NAMES_MAX)), start)
    *earlier, last_part, end = filter(None, signing_work(cluster.state, ZONE, TIME_S))
    accept(cluster, *earlier, StageImport("x", ZONE, 0, (PutRRset(SUB_NS),)), last_part, end)
    assert "changed in the meantime" in refusal(cluster, CommitImport(ZONE, "x", 1))


def test_import_brings_no_signatures_from_the_future_back() -> None:
    cluster = signed()
    correction = KeepSignatures(ZONE, TIME_S - 100 * DAY_S, cluster.state.signing[ZONE].index)
    accept(cluster, StageImport("x", ZONE, 0, (PutRRset(SUB_NS),)), correction)
    assert "changed in the meantime" in refusal(cluster, CommitImport(ZONE, "x", 1))


def test_parts_may_end_between_ns_and_ds() -> None:
    cluster = SigningCluster()
    for pair in ((PutRRset(SUB_DS), PutRRset(SUB_NS)), (DeleteRRset(SUB, NS), DeleteRRset(SUB, DS))):
        parts = stage_changes("x", ZONE, (*many(PART_CHANGES - 1), *pair), None, None, signing=None)
        accept(cluster, *parts, CommitImport(ZONE, "x", 2))
    assert SUB not in cluster.zone.nodes


def test_stray_ds_does_not_stop_transfers() -> None:
    """Nobody here could remove it, and the zone would expire."""
    cluster = SigningCluster()
    accept(cluster, SECONDARY_ZONE.put(SecondaryZone(ZONE, ("127.0.0.1:53",)), force=True))
    accept(cluster, FinishRefresh(ZONE, cluster.state.index, cluster.zone.serial, 9, (PutRRset(SUB_DS),)))
    assert cluster.zone.get(SUB, DS) == SUB_DS


def test_import_brings_no_ds_to_the_apex() -> None:
    result = signed().do(StageImport("x", ZONE, 0, (PutRRset(replace(SUB_DS, name=ZONE)),))).result
    assert isinstance(result, Refused)
    assert "parent zone" in result.detail


def test_ds_ends_with_a_leased_delegation() -> None:
    cluster = SigningCluster()
    key = LeaseKey(ZONE, SUB, NS)
    accept(cluster, ChangeZone(ZONE, (PutRRset(SUB_NS), PutRRset(SUB_DS)), leases=(LeaseRequest(key, 60),)))
    accept(cluster, ExpireLeases((LeasePeriod(key, cluster.state.index),)))
    assert SUB not in cluster.zone.nodes


def test_disabled_delegation_gets_no_ds() -> None:
    cluster = SigningCluster()
    accept(cluster, PutZone(SUB, SETTINGS), ChangeZone(ZONE, (PutRRset(replace(SUB_NS, disabled=True)),)))
    accept(cluster, SignZone(SUB, KEYRING.new_key(SUB), TIME_S))
    cluster.keep(TIME_S + DAY_S, SUB)
    assert cluster.zone.get(SUB, DS) is None


@pytest.mark.parametrize(
    ("label", "type_", "is_signed"),
    [("zz", "NSEC3", False), ("zz", "NSEC3", True), ("0" * 32, "NSEC3", False), ("@", "NSEC", False)],
)
def test_stray_denial_is_not_signed(label: str, type_: str, is_signed: bool) -> None:
    """It would break the chain. An owner that is no hash cannot even be linked."""
    stray = rrset(label, type_, "zz.example.org. A" if type_ == "NSEC" else f"1 0 0 - {'1' * 32} A")
    cluster = SigningCluster()
    rrsets = signed(nsec3=True).zone.iter_rrsets() if is_signed else ()
    accept(cluster, DeleteZone(ZONE), PutZone(ZONE, SETTINGS, (*rrsets, stray)))
    result = cluster.do(SignZone(ZONE, KEY, TIME_S, type_ == "NSEC3")).result
    assert isinstance(result, Refused), findings(cluster.zone)
    assert "stray" in result.detail


def test_import_brings_no_removed_signatures_back() -> None:
    cluster = signed()
    accept(cluster, ChangeZone(ZONE, many(SIGNED_NAMES_MAX)), UnsignZone(ZONE, TIME_S, force=True))
    accept(cluster, StageImport("x", ZONE, 0, (PutRRset(SUB_NS),)))
    cluster.keep(TIME_S)
    cluster.do(CommitImport(ZONE, "x", 1))
    assert not cluster.zone.nsec_owners
