"""Key files, the secrets that encrypt keys, and DS records that name them."""

import base64
from unittest.mock import Mock

import pytest
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, x25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from msgspec.structs import replace

from node.zone.dnssec import keys
from node.zone.dnssec.delegation_signer import matches_no_key
from node.zone.dnssec.key_algorithms import ED448, ED25519, P256, P384, BadKey
from node.zone.dnssec.keys import CannotDecrypt, CannotSign, Keyring, is_ds_of
from node.zone.dnssec.signer import has_signed
from node.zone.rrset import DNSKEY, RRSIG
from node.zone.zone import Replacement, with_changes
from tests.support.zone.signer import APEX, KEY, KEYRING, zone_and_signer

_, PUBLIC, PRIVATE = KEYRING.export_key(APEX, KEY)
DS = KEY.ds(APEX)
GOST_DS = DS[:3] + b"\x03" + bytes(32)
FOREIGN_DS = DS[:4] + bytes(32)


def pem(key: ec.EllipticCurvePrivateKey | x25519.X25519PrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def pem_with_damaged_number() -> str:
    """Return a key whose private number no longer belongs to the public key in the same file."""
    number = bytes(range(1, 33))
    key = ec.derive_private_key(int.from_bytes(number), ec.SECP256R1())
    der = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()).replace(number, number[::-1])
    return f"-----BEGIN PRIVATE KEY-----\n{base64.encodebytes(der).decode()}-----END PRIVATE KEY-----\n"


BAD_FILES = {
    "a key for encryption": (pem(x25519.X25519PrivateKey.generate()), "", "not an RSA, P-256"),
    "another curve": (pem(ec.generate_private_key(ec.SECP521R1())), "", "not an RSA, P-256"),
    "DSA": (PRIVATE.replace("Algorithm: 13", "Algorithm: 3"), "", "algorithm 3 is not supported"),
    "in a hardware module": (PRIVATE + "Engine: cGtjczExAA==\n", "", "hardware security module"),
    "cut off": (PRIVATE[:-9], "", "PrivateKey is damaged"),
    "damaged PEM": (pem_with_damaged_number(), "", "not a private key"),
    "the private file twice": (PRIVATE, PRIVATE, "no DNSKEY record"),
    "another algorithm in the public file": (PRIVATE, PUBLIC.replace(" 3 13 ", " 3 14 "), "does not match"),
}


@pytest.mark.parametrize("case", BAD_FILES)
def test_unusable_key_file_is_refused(case: str) -> None:
    """Any number is a key of ECDSA, so a damaged file could sign the zone with a key that no DS names."""
    private, public, reason = BAD_FILES[case]
    with pytest.raises(BadKey, match=reason):
        KEYRING.import_key(APEX, private, public)


@pytest.mark.parametrize("algorithm", [P256, P384, ED25519, ED448])
def test_key_recognizes_its_own_signature(algorithm: int) -> None:
    """An import accepts DNSKEY records only if the key-signing key has signed them."""
    zone, _ = zone_and_signer(is_hashed=False, algorithm=algorithm)
    dnskeys = zone.get(APEX, DNSKEY)
    assert dnskeys is not None
    key = replace(KEY, algorithm=algorithm, public=dnskeys.rdatas[0][4:])
    forged = replace(dnskeys, rdatas=(KEYRING.new_key(APEX).dnskey,))
    assert has_signed(key, dnskeys, zone.get(APEX, RRSIG))
    assert not has_signed(key, forged, zone.get(APEX, RRSIG))
    assert not has_signed(key, dnskeys, None)


def test_short_secret_is_refused() -> None:
    with pytest.raises(ValueError, match="at least 32"):
        Keyring(bytes(31))


@pytest.mark.parametrize(("secrets", "reason"), [((), "is missing"), ((bytes(32),), "differs")])
def test_node_without_the_secret_says_why_it_cannot_decrypt(secrets: tuple[bytes, ...], reason: str) -> None:
    """The node reports this error as ``table_unreadable``, and goes on."""
    with pytest.raises(CannotDecrypt, match=reason):
        Keyring(*secrets).decrypt(b"receiver", KEYRING.encrypt(b"receiver", b"password"))


def test_node_without_a_secret_encrypts_nothing() -> None:
    with pytest.raises(CannotDecrypt, match="is missing"):
        Keyring().encrypt(b"receiver", b"password")
    with pytest.raises(CannotSign, match="is missing"):
        Keyring().new_key(APEX)


@pytest.mark.parametrize(
    "sign", [Mock(side_effect=UnsupportedAlgorithm("")), Mock(return_value=bytes(64))], ids=["fails", "differs"]
)
def test_node_with_an_old_openssl_does_not_sign(sign: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    """All nodes must make the same bytes (RFC 6979)."""
    monkeypatch.setattr(keys, "_library_problem", keys._library_problem.__wrapped__)  # without its cache
    assert Keyring(bytes(32)).problem == ""
    monkeypatch.setattr(keys, "sign_function", Mock(return_value=sign))
    with pytest.raises(CannotSign, match="deterministic"):
        Keyring(bytes(32)).new_key(APEX)


def test_repeated_queries_cost_one_signature(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise anybody could use up the processor with queries for a name that is signed as it is answered."""
    sign = Mock(return_value=b"signature")
    keyring = Keyring(bytes(32))
    key = keyring.new_key(APEX)
    monkeypatch.setattr(keys, "sign_function", lambda *_: sign)
    keyring.signer(APEX, key, is_cached=True)(b"answer")
    sign.reset_mock()
    keyring.signer(APEX, key, is_cached=True)(b"answer")
    sign.assert_not_called()


def test_keys_of_past_roll_overs_do_not_fill_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keys, "_SIGNERS_MAX", 2)
    keyring = Keyring(bytes(32))
    for _ in range(5):
        keyring.signer(APEX, keyring.new_key(APEX))
    assert len(keyring._signers) <= 2


@pytest.mark.parametrize(
    ("ds", "is_key_disabled", "is_refused"),
    [
        ([DS], False, False),
        ([FOREIGN_DS], False, True),
        ([FOREIGN_DS, DS], False, False),
        ([GOST_DS], False, False),
        ([GOST_DS, FOREIGN_DS], False, True),
        ([DS], True, True),
    ],
)
def test_resolvers_need_one_usable_ds_that_matches(
    ds: list[bytes], is_key_disabled: bool, is_refused: bool
) -> None:
    """They ignore a DS with an unknown digest type (RFC 4035 section 5.2, RFC 6840 section 5.2)."""
    zone, _ = zone_and_signer(is_hashed=False)
    dnskeys = zone.get(APEX, DNSKEY)
    assert dnskeys is not None
    zone = with_changes(zone, [Replacement(APEX, DNSKEY, replace(dnskeys, disabled=is_key_disabled))], 2)
    assert matches_no_key(zone, ds) == is_refused


def test_ds_with_an_unknown_digest_type_names_no_key() -> None:
    assert not is_ds_of(APEX, KEY.dnskey, GOST_DS)
