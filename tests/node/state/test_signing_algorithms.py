"""Imported keys of all algorithms, their cost, and the change to another algorithm."""

import base64
import hashlib
from functools import cache

import pytest
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from msgspec.structs import replace

from node.state.apply.signing import SLACK_S, signing_work
from node.state.draft import KEY_TTL
from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import (
    ApplySchedule,
    EndpointKey,
    NoteDs,
    PutRRset,
    RollKey,
    SetOverrides,
    SignZone,
    UnsignZone,
)
from node.state.state import Accepted, Refused
from node.zone.dnssec.key_algorithms import (
    BY_NUMBER,
    ED25519,
    P256,
    RSASHA1,
    RSASHA1_NSEC3,
    RSASHA256,
    BadKey,
    encode_public,
    generate,
    integer_bytes,
    is_signature,
    sign_function,
)
from node.zone.dnssec.keys import ZSK_FLAGS, Keyring, ZoneKey
from node.zone.dnssec.signer import Signer
from node.zone.name import from_text
from node.zone.rrset import DNSKEY, DS, RRSIG, make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.state.machine import SETTINGS, ZONE, rrset, service
from tests.support.state.restore import restore
from tests.support.state.signing import DAY_S, KEY, KEYRING, NEW_KEY, TIME_S, SigningCluster, findings, many


@cache
def rsa_pair() -> tuple[ZoneKey, ZoneKey]:
    return KEYRING.new_key(ZONE, RSASHA256), replace(KEYRING.new_key(ZONE, RSASHA256), flags=ZSK_FLAGS)


def rsa_cluster(names: int = 3) -> SigningCluster:
    """Return a zone with a KSK and a ZSK, and with the DS of the KSK."""
    ksk, zsk = rsa_pair()
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(names)))
    assert isinstance(cluster.do(SignZone(ZONE, ksk, TIME_S - 2 * DAY_S, zsk=zsk)).result, Accepted)
    cluster.keep(TIME_S - 2 * DAY_S)
    cluster.keep(TIME_S)
    cluster.do(NoteDs(ZONE, TIME_S, (ksk.tag,), DAY_S))
    return cluster


def algorithms(cluster: SigningCluster) -> tuple[set[int], set[int]]:
    """Return the algorithms of the DNSKEY records, and those of the signatures of one host."""
    keys = cluster.zone.get(ZONE, DNSKEY)
    signatures = cluster.zone.get(rrset("n0001", "A", "192.0.2.1").name, RRSIG)
    assert keys is not None
    assert signatures is not None
    return {rdata[3] for rdata in keys.rdatas}, {rdata[2] for rdata in signatures.rdatas}


@pytest.mark.parametrize("algorithm", BY_NUMBER)
def test_all_nodes_make_the_same_valid_signatures(algorithm: int) -> None:
    key = KEYRING.new_key(ZONE, algorithm)
    first = SigningCluster()
    second = SigningCluster(Keyring(b"0123456789abcdef" * 2))
    for cluster in (first, second):
        assert isinstance(cluster.do(SignZone(ZONE, key, TIME_S)).result, Accepted)
    assert first.zone.is_signed
    assert first.zone.digest == second.zone.digest
    assert findings(first.zone) == []
    _, public, private = KEYRING.export_key(ZONE, key)
    assert KEYRING.import_key(ZONE, private, public) == key


def test_entries_with_slow_keys_sign_fewer_names() -> None:
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, many(50)))
    cluster.do(SignZone(ZONE, rsa_pair()[0], TIME_S))
    assert cluster.step == "signing"
    commands = list(filter(None, signing_work(cluster.state, ZONE, TIME_S)))
    assert max(len(command.names) for command in commands) == 13
    too_many = replace(commands[0], names=commands[0].names + commands[1].names)
    assert isinstance(cluster.do(too_many).result, Refused)
    assert cluster.do(commands[0]).steps > 13 * 2 * 700
    refused = cluster.do(ChangeZone(ZONE, many(200)[100:])).result
    assert isinstance(refused, Refused)
    assert "at most 62 names" in refused.detail


@pytest.mark.parametrize("names", [3, 30])
def test_the_algorithm_changes_in_the_order_of_rfc_6781(names: int) -> None:
    cluster = rsa_cluster(names)
    old = {RSASHA256}
    new = {P256}
    cluster.do(RollKey(ZONE, KEY, TIME_S))
    assert isinstance(cluster.do(UnsignZone(ZONE, TIME_S)).result, Refused)

    def wait_for(step: str) -> int:
        now_s = cluster.state.signing[ZONE].next_s
        former = cluster.step
        cluster.keep(now_s - 1)
        assert cluster.step == former
        cluster.keep(now_s)
        assert cluster.step == step
        assert findings(cluster.zone, now_s) == []
        return now_s

    cluster.keep(TIME_S)
    assert cluster.step == "spread-signatures"
    assert algorithms(cluster) == (old, old | new)
    assert wait_for("publish") == TIME_S + KEY_TTL + SLACK_S
    assert algorithms(cluster) == (old | new, old | new)
    now_s = wait_for("replace-ds")
    cluster.do(NoteDs(ZONE, now_s, (rsa_pair()[0].tag, KEY.tag), 60))
    assert not cluster.state.signing[ZONE].next_s, "the old DS must go, too"
    cluster.do(NoteDs(ZONE, now_s, (KEY.tag,), DAY_S))
    assert cluster.state.signing[ZONE].has_usable_ds
    assert wait_for("withdraw-key") == now_s + DAY_S
    assert algorithms(cluster) == (new, old | new)
    cluster.keep(wait_for("resign"))
    assert cluster.step == "signed"
    assert algorithms(cluster) == (new, new)
    assert cluster.state.signing[ZONE].keys == (KEY,)


@pytest.mark.parametrize("new_tags", [(), (KEY.tag,)], ids=["alone", "beside the new one"])
def test_the_old_algorithm_returns_with_its_ds(new_tags: tuple[int, ...]) -> None:
    cluster = rsa_cluster()
    cluster.do(RollKey(ZONE, KEY, TIME_S))
    for day in range(3):
        cluster.keep(TIME_S + day * DAY_S)
    cluster.do(NoteDs(ZONE, TIME_S + 2 * DAY_S, (KEY.tag,), 60))
    cluster.keep(TIME_S + 3 * DAY_S)
    assert algorithms(cluster)[0] == {P256}
    cluster.do(NoteDs(ZONE, TIME_S + 3 * DAY_S, (rsa_pair()[0].tag, *new_tags), 60))
    assert cluster.step == "replace-ds"
    assert algorithms(cluster)[0] == {RSASHA256, P256}


def test_an_emergency_interrupts_a_change_of_the_algorithm() -> None:
    cluster = rsa_cluster()
    cluster.do(RollKey(ZONE, KEY, TIME_S))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S, emergency=True))
    for _ in range(2):
        cluster.keep(TIME_S)
    assert cluster.step == "signed"
    assert algorithms(cluster) == ({P256}, {P256})
    assert findings(cluster.zone) == []


def test_one_key_replaces_a_ksk_and_a_zsk() -> None:
    cluster = rsa_cluster()
    new = KEYRING.new_key(ZONE, RSASHA256)
    cluster.do(RollKey(ZONE, new, TIME_S))
    assert cluster.step == "publish"
    assert cluster.state.signing[ZONE].ds_key == rsa_pair()[0]
    cluster.keep(TIME_S + DAY_S)
    cluster.do(NoteDs(ZONE, TIME_S + DAY_S, (new.tag,), 60))
    for day in (2, 3, 4):
        cluster.keep(TIME_S + day * DAY_S)
        assert findings(cluster.zone, TIME_S + day * DAY_S) == []
    assert cluster.step == "signed"
    assert [record.rdatas for record in cluster.zone.iter_rrsets() if record.type == DNSKEY] == [(new.dnskey,)]


def test_a_restore_goes_on_with_a_change_of_the_algorithm() -> None:
    cluster = rsa_cluster()
    cluster.do(RollKey(ZONE, KEY, TIME_S))
    cluster.keep(TIME_S)
    restored = restore(cluster.state, keyring=KEYRING).state
    before = cluster.state.signing[ZONE]
    after = restored.signing[ZONE]
    assert after.step == "spread-signatures"
    assert after.ksks == before.ksks
    assert after.active_keys == before.active_keys
    assert findings(restored.zones[ZONE]) == []


def test_the_parent_keeps_a_ds_with_another_digest_while_the_zone_is_signed() -> None:
    cluster = SigningCluster()
    child = from_text("sub", ZONE)
    key = KEYRING.new_key(child, RSASHA256)
    ds = f"{key.tag} 8 4 {hashlib.sha384(child + key.dnskey).hexdigest()}"
    cluster.do(
        ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns.example.net.")), PutRRset(rrset("sub", "DS", ds))))
    )
    cluster.do(PutZone(child, SETTINGS))
    assert isinstance(cluster.do(SignZone(child, key, TIME_S)).result, Accepted)
    assert cluster.state.signing[child].ds_tags == (key.tag,)
    assert cluster.zone.get(child, DS) is not None


def test_hostile_keys_in_commands_are_refused() -> None:
    ksk, zsk = rsa_pair()
    keys = [
        replace(ksk, public=public) for public in (b"", b"\0", b"\x08", b"\x01\x03" + bytes(256), bytes(9_999))
    ]
    keys += [replace(ksk, algorithm=number) for number in (-1, 3, 10, 13, 300)]
    keys += [replace(ksk, flags=flags) for flags in (-1, 385, 2**20)]
    keys += [replace(ksk, encrypted=zsk.encrypted), replace(ksk, encrypted=b"")]
    commands = [SignZone(ZONE, key, TIME_S) for key in keys] + [
        SignZone(ZONE, ksk, TIME_S, zsk=key) for key in (*keys, KEY, ksk)
    ]
    commands.append(SignZone(ZONE, KEYRING.new_key(ZONE, RSASHA1), TIME_S, nsec3=True))
    cluster = SigningCluster()
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("host", "A", "192.0.2.1")),)))
    for command in commands:
        assert isinstance(cluster.do(command).result, Refused), command


@pytest.mark.parametrize(
    ("field", "number", "text"),
    [
        ("Modulus", 2**512 - 1, "1024 to 4096 bits"),
        ("Modulus", 2**20_000 - 1, "1024 to 4096 bits"),
        ("Modulus", 2**2048 - 1, "are inconsistent"),
        ("PublicExponent", 2**3000, "exponent"),
        ("PublicExponent", 0, "exponent"),
        ("PublicExponent", 1, "are inconsistent"),
        ("PublicExponent", 4, "are inconsistent"),
        ("Prime1", 0, "are inconsistent"),
        ("Prime1", 1, "are inconsistent"),
        ("Label", 1, "hardware security module"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_hostile_key_files_are_refused(field: str, number: int, text: str) -> None:
    private = KEYRING.export_key(ZONE, rsa_pair()[0])[2]
    with pytest.raises(BadKey, match=text):
        KEYRING.import_key(ZONE, f"{private}{field}: {base64.b64encode(integer_bytes(number)).decode()}\n")


def test_an_rsa_key_whose_factors_are_not_prime_is_refused() -> None:
    """Its signatures would differ by node."""
    p = (2**521 - 1) * 101
    q = (2**521 - 3) * 103
    numbers = {"Modulus": p * q, "PublicExponent": 65_537, "Prime1": p}
    text = "".join(
        f"{name}: {base64.b64encode(integer_bytes(number)).decode()}\n" for name, number in numbers.items()
    )
    with pytest.raises(BadKey, match="are inconsistent"):
        KEYRING.import_key(ZONE, f"Algorithm: 8\n{text}")


@pytest.mark.parametrize("is_roll", [True, False], ids=["roll", "unsign"])
def test_waits_last_for_the_ttl_that_the_ds_had_before(is_roll: bool) -> None:
    """The cluster writes the DS with a shorter TTL, but resolvers still have the former record."""
    cluster = SigningCluster()
    child = from_text("sub", ZONE)
    key = KEYRING.new_key(child)
    ds = make_rrset(child, DS, 2 * DAY_S, [key.ds(child)])
    cluster.do(ChangeZone(ZONE, (PutRRset(rrset("sub", "NS", "ns.example.net.")), PutRRset(ds))))
    cluster.do(PutZone(child, SETTINGS))
    cluster.do(SignZone(child, key, TIME_S))
    cluster.do(NoteDs(child, TIME_S, (key.tag,), KEY_TTL))
    cluster.do(
        RollKey(child, KEYRING.new_key(child, ED25519), TIME_S) if is_roll else UnsignZone(child, TIME_S)
    )

    def has_key_after(hours: range) -> bool:
        for hour in hours:
            if child in cluster.state.signing:
                cluster.keep(TIME_S + hour * 3600, child)
        keys = cluster.state.zones[child].get(child, DNSKEY)
        return keys is not None and key.dnskey in keys.rdatas

    assert has_key_after(range(48))
    assert not has_key_after(range(48, 96))


def test_a_roll_over_waits_for_the_dnskey_ttl_of_the_old_server() -> None:
    """A resolver with the old server's DNSKEY records would find no key for the new DS."""
    cluster = SigningCluster()
    zone = with_changes(
        cluster.zone, [Replacement(ZONE, DNSKEY, make_rrset(ZONE, DNSKEY, DAY_S, [KEY.dnskey]))], 2
    )
    keys = [(KEY, KEYRING.signer(ZONE, KEY))]
    zone = Signer(ZONE, keys, keys, TIME_S, is_hashed=False).with_changes(
        zone, [], 3, renewed=sorted(zone.nodes)
    )
    cluster.state = replace(cluster.state, zones=cluster.state.zones.set(ZONE, zone))
    cluster.do(SignZone(ZONE, KEY, TIME_S))
    cluster.do(RollKey(ZONE, NEW_KEY, TIME_S))
    assert cluster.step == "publish"
    assert cluster.state.signing[ZONE].next_s == TIME_S + DAY_S + SLACK_S


def test_a_schedule_signs_fewer_services_with_slow_keys() -> None:
    cluster = rsa_cluster()
    fqdns = [from_text(f"s{number}", ZONE) for number in range(40)]
    for fqdn in fqdns:
        cluster.do(PutService(service("192.0.2.1", "192.0.2.2", fqdn=fqdn)))
    endpoints = tuple(EndpointKey(fqdn, "192.0.2.1") for fqdn in fqdns)
    assert isinstance(cluster.do(SetOverrides(endpoints, "drain", until_ms=1000 * TIME_S)).result, Accepted)
    for expected in (25, 40):
        cluster.do(ApplySchedule(1000 * TIME_S))
        assert sum(len(cluster.state.services[fqdn].published) == 2 for fqdn in fqdns) == expected


@pytest.mark.parametrize("algorithm", [RSASHA1, RSASHA1_NSEC3])
def test_sha1_signatures_do_not_depend_on_the_policy_of_openssl(
    algorithm: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Red Hat's OpenSSL refuses to sign and verify when it is asked for SHA-1. All nodes must make the same bytes."""
    private = generate(algorithm)
    assert isinstance(private, rsa.RSAPrivateKey)
    public = encode_public(private)
    expected = private.sign(b"data", padding.PKCS1v15(), hashes.SHA1())
    monkeypatch.setattr(hashes.SHA1, "name", "forbidden")
    with pytest.raises(UnsupportedAlgorithm):
        private.sign(b"data", padding.PKCS1v15(), hashes.SHA1())
    assert sign_function(algorithm, private)(b"data") == expected
    assert is_signature(algorithm, public, expected, b"data")
    assert not is_signature(algorithm, public, expected, b"other")
    for wrong in (b"", expected[1:], b"\0" + expected, sign_function(RSASHA256, private)(b"data")):
        assert not is_signature(algorithm, public, wrong, b"data")
