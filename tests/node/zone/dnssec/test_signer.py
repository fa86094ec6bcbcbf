"""Signed zones: every change gives the zone that signing from scratch gives, and validators accept it."""

import shutil
import subprocess
import time
from itertools import combinations
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.zone.dnssec.key_algorithms import ED25519, P256
from node.zone.dnssec.signatures import SignatureCheck
from node.zone.dnssec.signer import RENEWAL_S, VALIDITY_S, read_parameters
from node.zone.files.zone_file import iter_lines
from node.zone.name import Name, from_text
from node.zone.rrset import (
    DNAME,
    DS,
    MX,
    NS,
    NSEC,
    NSEC3,
    NSEC3PARAM,
    RRSIG,
    TXT,
    A,
    RRset,
    type_from_text,
)
from node.zone.zone import Replacement, Zone, new_zone, with_served_rrsets
from tests.support.zone.signer import APEX, RDATAS, TIME_S, replacement, rrset, zone_and_signer

NAMES = [
    from_text(text, APEX)
    for text in [
        "a",
        "b",
        "x.b",
        "y.x.b",
        "z.y.x.b",
        "*",
        "*.b",
        "p.q.r",
        "q.r",
        "0",
        "zz",
        "\\000.b",
        "_dmarc",
    ]
]
CHANGES = st.lists(
    st.tuples(st.sampled_from(NAMES), st.sampled_from(sorted(RDATAS)), st.booleans()), min_size=1, max_size=12
)


def unsigned(zone: Zone) -> Zone:
    """Return the zone without generated records."""
    return new_zone(
        APEX, [each for each in zone.iter_rrsets() if each.type not in (RRSIG, 47, 50)], 1, zone.serial
    )


def findings(zone: Zone, now_s: int = TIME_S) -> list[str]:
    """Verify all signatures and the chain."""
    names = {
        name: {each.type: each for each in node.rrsets} for name, node in zone.nodes.items() if node.rrsets
    }
    return [str(each) for each in SignatureCheck(names, APEX, now_s, 10_000).findings(lambda: None)]


@pytest.mark.parametrize("is_hashed", [False, True])
@settings(deadline=None, max_examples=25)
@given(changes=st.lists(CHANGES, min_size=1, max_size=6))
def test_changed_zone_equals_zone_signed_from_scratch(
    changes: list[list[tuple[Name, int, bool]]], is_hashed: bool
) -> None:
    """Delegations, DNAMEs, wildcards and empty non-terminals come and go."""
    zone, signer = zone_and_signer(is_hashed=is_hashed)
    for step in changes:
        before = zone
        unique = {(name, type_): replacement(name, type_, is_put=put) for name, type_, put in step}
        zone = signer.with_changes(zone, list(unique.values()), 2)
        assert zone is before or zone.serial == before.serial + 1
        scratch = unsigned(zone)
        scratch = signer.with_changes(scratch, [], 2, serial=zone.serial, renewed=list(scratch.nodes))
        assert list(zone.iter_rrsets()) == list(scratch.iter_rrsets())
        assert zone.digest == scratch.digest
        assert zone.rrset_count == scratch.rrset_count
        assert zone.nsec_owners == scratch.nsec_owners
        assert zone.nsec3_owners == scratch.nsec3_owners
    assert findings(zone) == []


@pytest.mark.parametrize("is_hashed", [False, True])
def test_new_data_gives_the_zone_signed_from_scratch(is_hashed: bool) -> None:
    """At ordinary names, wildcards, the apex, delegations, and below them."""
    zone, signer = zone_and_signer(is_hashed=is_hashed)
    places = [("a", A), ("a", TXT), ("*", A), ("@", A), ("b", NS), ("b", DS), ("b", A), ("x.b", A)]
    first = [replacement(from_text(text, APEX), type_, is_put=True) for text, type_ in places]
    zone = signer.with_changes(zone, first, 2)
    texts = {A: "192.0.2.2", TXT: '"y"', NS: "other", DS: "2 13 2 " + "00" * 32}
    others = [
        Replacement(each.name, each.type, rrset(each.name, each.type, texts[each.type])) for each in first
    ]
    for changes in (*combinations(others, 1), *combinations(others, 2)):
        after = signer.with_changes(zone, changes, 3)
        scratch = unsigned(after)
        scratch = signer.with_changes(scratch, [], 3, serial=after.serial, renewed=list(scratch.nodes))
        assert list(after.iter_rrsets()) == list(scratch.iter_rrsets())


@pytest.mark.parametrize("is_hashed", [False, True])
@pytest.mark.parametrize(("label", "type_"), [("b", NS), ("b", DNAME), ("p.q.r", A)])
def test_disabled_rrset_is_signed_like_a_deleted_one(label: str, type_: int, is_hashed: bool) -> None:
    """It hides no name below it, and keeps no empty non-terminal above it."""
    zone, signer = zone_and_signer(is_hashed=is_hashed)
    name = from_text(label, APEX)
    enabled = rrset(name, type_, RDATAS[type_])
    host = replacement(from_text("x.b", APEX), A, is_put=True)
    zone = signer.with_changes(zone, [Replacement(name, type_, enabled), host], 2)
    disabled = signer.with_changes(zone, [Replacement(name, type_, replace(enabled, disabled=True))], 3)
    deleted = signer.with_changes(zone, [Replacement(name, type_, None)], 3)
    assert [rrset for rrset in disabled.iter_rrsets() if not rrset.disabled] == list(deleted.iter_rrsets())


def test_delegation_that_goes_with_its_glue_counts_as_two_names() -> None:
    """No other name is below it, so the size of the zone does not matter."""
    zone, signer = zone_and_signer(is_hashed=False)
    places = [(from_text("b", APEX), NS), (from_text("x.b", APEX), A)]
    zone = signer.with_changes(zone, [replacement(*place, is_put=True) for place in places], 2)
    signer.names_left = 2
    zone = signer.with_changes(zone, [replacement(*place, is_put=False) for place in places], 3)
    assert findings(zone) == []


def test_comment_on_a_signature_keeps_no_deleted_name_in_the_chain() -> None:
    """The signatures of a zone that another server has signed may have comments."""
    empty, signer = zone_and_signer(is_hashed=True)
    name = from_text("x.b", APEX)
    zone = signer.with_changes(empty, [replacement(name, A, is_put=True)], 2)
    signatures = zone.get(name, RRSIG)
    assert signatures is not None
    zone = with_served_rrsets(zone, [Replacement(name, RRSIG, replace(signatures, comments="old key"))])
    zone = signer.with_changes(zone, [replacement(name, A, is_put=False)], 3)
    assert zone.nsec3_owners == empty.nsec3_owners


def test_record_at_the_owner_of_an_nsec3_needs_its_own_nsec3() -> None:
    """A hash is a valid name for other records (RFC 5155 section 7.2.8)."""
    zone, signer = zone_and_signer(is_hashed=True)
    denial = signer.find_denial(zone, APEX)
    assert denial is not None
    zone = with_served_rrsets(zone, [replacement(denial.name, A, is_put=True)])
    assert any("NSEC3: there is none" in finding for finding in findings(zone))


@pytest.mark.parametrize(("is_hashed", "types"), [(False, b"\0\6\0\0\0\0\0\3"), (True, b"")])
def test_name_that_is_kept_without_records_is_proven_to_exist(is_hashed: bool, types: bytes) -> None:
    """A service without addresses gets NODATA. Its NSEC lists only RRSIG and NSEC, and its NSEC3 nothing."""
    zone, signer = zone_and_signer(is_hashed=is_hashed)
    name = from_text("shop", APEX)
    assert signer.find_denial(zone, name) is None
    denial = signer.find_denial(signer.with_served_rrsets(zone, [], [name]), name)
    assert denial is not None
    next_end = 26 if is_hashed else len(APEX)
    assert denial.rdatas[0][next_end:] == types


@pytest.mark.parametrize(
    ("types", "has_opt_out", "is_error"),
    [
        ((A,), False, True),
        ((A,), True, True),
        ((NS,), False, True),
        ((NS,), True, False),
        ((NS, DS), True, True),
    ],
)
def test_only_an_unsigned_delegation_may_lack_its_nsec3(
    types: tuple[int, ...], has_opt_out: bool, is_error: bool
) -> None:
    """With opt-out, so may the empty non-terminal above it (RFC 5155 section 7.1)."""
    zone, signer = zone_and_signer(is_hashed=True)
    denial = signer.find_denial(zone, APEX)
    assert denial is not None
    denial = replace(denial, rdatas=(bytes((1, has_opt_out)) + denial.rdatas[0][2:],))
    changes = [Replacement(denial.name, NSEC3, denial), Replacement(denial.name, RRSIG, signer.sign(denial))]
    changes += [replacement(from_text("x.b", APEX), type_, is_put=True) for type_ in types]
    errors = findings(with_served_rrsets(zone, changes))
    assert any("b.example.com. NSEC3: there is none" in finding for finding in errors) == is_error


@pytest.mark.parametrize(("is_hashed", "lost"), [(False, NSEC), (True, NSEC3PARAM)])
def test_zone_without_a_chain_is_one_finding(is_hashed: bool, lost: int) -> None:
    zone, _ = zone_and_signer(is_hashed=is_hashed)
    (finding,) = findings(with_served_rrsets(zone, [Replacement(APEX, lost, None)]))
    assert "there is none and no usable NSEC3PARAM" in finding


@pytest.mark.parametrize(
    "unusable",
    [b"\1\0", b"\1\0\0\0\4ab", b"\1\0\xff\xff\0", b"\2\0\0\0\0"],
    ids=["too short", "salt cut off", "65,535 iterations", "unknown hash"],
)
def test_unusable_nsec3param_is_skipped(unusable: bytes) -> None:
    """Each negative response would hash names with these parameters (RFC 5155 section 4.2, RFC 9276)."""
    assert read_parameters(RRset(APEX, NSEC3PARAM, 0, (unusable, b"\1\0\0\1\2ab"))) == (1, b"ab")


def test_history_leads_from_one_signed_version_to_the_next() -> None:
    """IXFR removes what a secondary has, and adds what it lacks."""
    zone, signer = zone_and_signer(is_hashed=False)
    for name in NAMES:
        before = set(zone.iter_rrsets())
        zone = signer.with_changes(zone, [replacement(name, A, is_put=True)], 2)
        delta = zone.history[-1]
        assert before - set(delta.removed) | set(delta.added) == set(zone.iter_rrsets())
        assert set(delta.removed) <= before


def test_only_signatures_that_end_soon_are_renewed() -> None:
    """A renewal changes the serial; without work it changes nothing."""
    zone, _ = zone_and_signer(is_hashed=False)
    _, later = zone_and_signer(is_hashed=False, time_s=TIME_S + 86_400)
    assert later.with_changes(zone, [], 3, renewed=[APEX]) is zone
    days = (VALIDITY_S - RENEWAL_S) // 86_400
    _, much_later = zone_and_signer(is_hashed=False, time_s=TIME_S + days * 86_400 + 1)
    renewed = much_later.with_changes(zone, [], 3, renewed=[APEX])
    assert renewed.serial == zone.serial + 1
    assert findings(renewed, TIME_S + VALIDITY_S) == []
    assert renewed.nodes[APEX].index == zone.nodes[APEX].index


@pytest.mark.parametrize("algorithm", [P256, ED25519])
@pytest.mark.parametrize("is_hashed", [False, True])
def test_other_validators_accept_the_zone(tmp_path: Path, algorithm: int, is_hashed: bool) -> None:
    """BIND, NLnet Labs' ldns and Knot check all signatures and the chain."""
    zone, signer = zone_and_signer(is_hashed=is_hashed, algorithm=algorithm, time_s=int(time.time()))
    more = [rrset(name, A, "192.0.2.1") for name in NAMES]
    more += [rrset(from_text("sub", APEX), NS, "Ns.sub"), rrset(from_text("ns.sub", APEX), A, "192.0.2.2")]
    more += [rrset(from_text("safe", APEX), type_, RDATAS[type_]) for type_ in (NS, DS)]
    more += [
        rrset(from_text("m", APEX), MX, "10 Mail.Example.COM."),
        rrset(from_text("dn", APEX), DNAME, "X.example."),
    ]
    more += [rrset(from_text("s", APEX), type_from_text("HTTPS"), '1 Foo.example. alpn="h2"')]
    zone = signer.with_changes(zone, [Replacement(each.name, each.type, each) for each in more], 2)
    path = tmp_path / "zone"
    path.write_text("".join(f"{line}\n" for line in iter_lines(zone.iter_rrsets(), APEX)))
    commands = [
        ["dnssec-verify", "-z", "-o", "example.com.", path],
        ["ldns-verify-zone", path],
        ["kzonecheck", "-d", "on", "-o", "example.com", path],
    ]
    for command in commands:
        if shutil.which(str(command[0])) is None:
            pytest.skip(f"{command[0]} is not installed")
        result = subprocess.run(command, check=False, capture_output=True, text=True)
        assert result.returncode == 0, result.stdout + result.stderr
