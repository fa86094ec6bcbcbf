"""Imports, transfers and leases leave no zone that validators reject."""

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.apply.signing import SIGNED_NAMES_MAX, signing_work
from node.state.apply.zones import apex_rrsets
from node.state.changes.staging import PART_CHANGES, stage_changes
from node.state.model.command import (
    ChangeZone,
    Command,
    CommitImport,
    DeleteZone,
    ExpireLeases,
    LeasePeriod,
    PutZone,
    RestorePieces,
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
from node.zone.dnssec.key_algorithms import ED25519
from node.zone.dnssec.keys import ZSK_FLAGS, ZoneKey
from node.zone.dnssec.signer import RECOMMENDED_NSEC3, Nsec3Settings, Signer
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text
from node.zone.rrset import DNSKEY, DS, NS, NSEC3, NSEC3PARAM, RRset, make_rrset
from node.zone.zone import Replacement, new_zone
from tests.support.state.commands import refusal
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset
from tests.support.state.restore import START, pieces, restore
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
ZSK = replace(NEW_KEY, flags=ZSK_FLAGS)
SALTED = Nsec3Settings(iterations=2, salt=b"salt")
LONG_ZONE = from_text(".".join(["a" * 60] * 4))
"""It leaves no room for the label of an NSEC3 record."""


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


def signed_elsewhere(
    *keys: ZoneKey, nsec3: Nsec3Settings | None = None, others: Sequence[RRset] = (), apex: Name = ZONE
) -> MemoryCluster:
    """Return a cluster with a zone that another server has signed with these keys.

    ``others`` are added before signing, and may replace the DNSKEY and NSEC3PARAM records.
    """
    rrsets = [make_rrset(apex, DNSKEY, 60, [key.dnskey for key in keys])]
    if nsec3 is not None:
        rrsets.append(make_rrset(apex, NSEC3PARAM, 60, [nsec3.encode()]))
    changes = [Replacement(added.name, added.type, added) for added in (*rrsets, *others)]
    pairs = [(key, KEYRING.signer(apex, key)) for key in keys]
    signer = Signer(apex, pairs, pairs, TIME_S, is_hashed=nsec3 is not None, nsec3=nsec3 or RECOMMENDED_NSEC3)
    zone = signer.with_changes(new_zone(apex, apex_rrsets(apex, SETTINGS), 1), changes, 2)
    cluster = MemoryCluster(KEYRING)
    accept(cluster, PutZone(apex, SETTINGS, tuple(zone.iter_rrsets())))
    return cluster


@pytest.mark.parametrize("has_opt_out", [False, True])
def test_an_imported_zone_keeps_its_nsec3_settings(has_opt_out: bool) -> None:
    """With ``has_opt_out``, a record other than that of the apex has the flag."""
    cluster = signed_elsewhere(KEY, nsec3=SALTED)
    accept(cluster, SignZone(ZONE, KEY, TIME_S, nsec3=True, has_opt_out=has_opt_out), ChangeZone(ZONE, many(1)))
    zone = cluster.state.zones[ZONE]
    head = SALTED.encode(flags=has_opt_out)
    assert [denial.rdatas[0][: len(head)] for denial in zone.iter_rrsets() if denial.type == NSEC3] == [
        head
    ] * 2
    assert findings(zone) == []


@pytest.mark.parametrize(
    ("nsec3", "other"),
    [
        pytest.param(SALTED, rrset("@", "NSEC", "example.org. NS SOA"), id="an NSEC is left"),
        pytest.param(RECOMMENDED_NSEC3, rrset("@", "NSEC3PARAM", "1 0 0 -", "1 0 0 AB"), id="two salts"),
        pytest.param(SALTED, rrset("@", "NSEC3PARAM", "1 0 0 AB"), id="no chain for the salt"),
        pytest.param(SALTED, rrset("@", "NSEC3PARAM", "2 0 0 -"), id="unknown hash"),
    ],
)
def test_a_zone_that_changes_its_nsec3_settings_is_refused(nsec3: Nsec3Settings, other: RRset) -> None:
    cluster = signed_elsewhere(KEY, nsec3=nsec3, others=[other])
    assert "exactly one NSEC or NSEC3 chain" in refusal(cluster, SignZone(ZONE, KEY, TIME_S, nsec3=True))


@pytest.mark.parametrize(("nsec3", "present"), [(None, "uses NSEC,"), (SALTED, "uses NSEC3,")])
def test_an_import_cannot_change_the_denial_of_existence(nsec3: Nsec3Settings | None, present: str) -> None:
    cluster = signed_elsewhere(KEY, nsec3=nsec3)
    assert present in refusal(cluster, SignZone(ZONE, KEY, TIME_S, nsec3=nsec3 is None))


def test_a_zone_that_changes_its_algorithm_is_refused() -> None:
    cluster = signed_elsewhere(KEY, KEYRING.new_key(ZONE, ED25519))
    assert "keys of several algorithms" in refusal(cluster, SignZone(ZONE, KEY, TIME_S))


def test_the_zsk_alone_is_refused() -> None:
    """It has signed the DNSKEY records, as with BIND, but the DS does not name it."""
    result = signed_elsewhere(KEY, ZSK).do(SignZone(ZONE, ZSK, TIME_S)).result
    assert isinstance(result, Refused)
    assert "is a ZSK" in result.detail
    assert f"its KSK, which has the tag {KEY.tag};" in result.hint


def test_the_only_key_of_a_zone_need_not_have_the_flag_of_a_ksk() -> None:
    """The flag is only a hint, and a DS may name any key (RFC 4034 section 2.1.1)."""
    cluster = signed_elsewhere(ZSK)
    accept(cluster, SignZone(ZONE, ZSK, TIME_S), ChangeZone(ZONE, many(1)))
    assert findings(cluster.state.zones[ZONE]) == []


def test_signatures_without_dnskey_records_are_refused() -> None:
    rrsets = tuple(present for present in signed().zone.iter_rrsets() if present.type != DNSKEY)
    cluster = MemoryCluster(KEYRING)
    accept(cluster, PutZone(ZONE, SETTINGS, rrsets))
    assert "do not include this key" in refusal(cluster, SignZone(ZONE, KEY, TIME_S))


def test_a_name_that_is_too_long_for_nsec3_is_signed_with_nsec() -> None:
    cluster = MemoryCluster(KEYRING)
    key = KEYRING.new_key(LONG_ZONE)
    accept(cluster, PutZone(LONG_ZONE, SETTINGS))
    assert "use NSEC" in refusal(cluster, SignZone(LONG_ZONE, key, TIME_S, nsec3=True))
    accept(cluster, SignZone(LONG_ZONE, key, TIME_S))
    assert findings(cluster.state.zones[LONG_ZONE]) == []


def test_a_child_is_signed_below_a_zone_that_is_signed_elsewhere() -> None:
    """The cluster could not sign a DS in that zone, so the operator adds it on the other server."""
    cluster = signed_elsewhere(KEY, others=[SUB_NS])
    accept(cluster, PutZone(SUB, SETTINGS), SignZone(SUB, KEYRING.new_key(SUB), TIME_S))
    accept(cluster, *filter(None, signing_work(cluster.state, SUB, TIME_S + DAY_S)))
    assert cluster.state.zones[ZONE].get(SUB, DS) is None
    assert cluster.state.signing[SUB].ds_tags == ()


def test_a_leased_delegation_does_not_keep_other_zones_from_being_signed() -> None:
    cluster = SigningCluster()
    other = from_text("example.net")
    accept(cluster, ChangeZone(ZONE, (PutRRset(SUB_NS),), leases=(LeaseRequest(LeaseKey(ZONE, SUB, NS), 60),)))
    accept(cluster, PutZone(other, SETTINGS), SignZone(other, KEYRING.new_key(other), TIME_S))
    assert cluster.state.zones[other].is_signed


def test_a_backup_may_be_made_while_the_new_key_signs_the_zone() -> None:
    cluster = signed()
    accept(cluster, RollKey(ZONE, NEW_KEY, TIME_S, emergency=True))
    assert restore(cluster.state, keyring=KEYRING).state.signing[ZONE].step == "resign"


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        ({"keys": ()}, "its signing settings do not fit"),
        ({"keys": (replace(KEY, algorithm=3),)}, "algorithm 3 is not supported"),
    ],
)
def test_a_backup_without_a_usable_key_is_refused(damage: dict[str, Any], reason: str) -> None:
    state = signed().state
    damaged = replace(state, signing=state.signing.set(ZONE, replace(state.signing[ZONE], **damage)))
    cluster = MemoryCluster(KEYRING)
    accept(cluster, START)
    assert reason in refusal(cluster, RestorePieces("f11e", 0, tuple(pieces(damaged))))


@pytest.mark.parametrize(
    ("key", "reason"),
    [(KEY, "has keys, but no signatures"), (KEYRING.new_key(SUB), "was not made for this zone")],
    ids=["no signatures", "key of another zone"],
)
def test_a_restored_zone_needs_its_own_key_and_signatures(key: ZoneKey, reason: str) -> None:
    signing = msgspec.msgpack.encode(replace(signed().state.signing[ZONE], keys=(key,)))
    cluster = MemoryCluster(KEYRING)
    accept(cluster, StageImport("x", ZONE, 0, many(1), create=SETTINGS))
    assert reason in refusal(cluster, CommitImport(ZONE, "x", 1, signing=signing))
