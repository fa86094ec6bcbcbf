"""DNSSEC keys: their records, and their encryption in the replicated State.

The private half of a key is encrypted with a key that only nodes with the secret of the configuration can derive.
Passwords and other secrets in the State are encrypted in the same way, but only voters can derive their keys: see
``node.util.replica_secret``.
"""

import base64
import functools
import hashlib
from collections.abc import Iterable
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from node.util.replica_secret import is_replica_secret, replica_secret
from node.zone.dnssec.key_algorithms import (
    BY_NUMBER,
    ED25519,
    P256,
    BadKey,
    PrivateKey,
    Sign,
    algorithms_of,
    decode_private,
    encode_private,
    encode_public,
    generate,
    is_signature,
    key_bits,
    public_key_problem,
    secret_bytes,
    sign_function,
    signature_steps,
)
from node.zone.dnssec.key_files import read_dnskey, read_private_key, write_private_key
from node.zone.name import Name, to_text

ALGORITHMS: Final = {"p256": P256, "ed25519": ED25519}
"""The algorithms that a zone can be given; the others only come with imported keys."""
KSK_FLAGS = 257
"""Flags of a DNSKEY with the bit SEP, which marks a key for the DS (RFC 4034 section 2.1.1)."""
ZSK_FLAGS = 256
"""Flags of a DNSKEY without the bit SEP."""
SECRET_BYTES_MIN: Final = 32
_ID_BYTES: Final = 8
_AUTHENTICATOR_BYTES: Final = 16
_NONCE: Final = bytes(12)
"""A fixed nonce is safe for private keys: each has an encryption key of its own, derived from its public key."""
_SIGNERS_MAX: Final = 10_000
"""Maximum number of decrypted keys in memory."""
_NO_SECRET: Final = "[encryption] secret is missing in its configuration"  # noqa: S105
_OTHER_SECRET: Final = "[encryption] secret differs from that of the other nodes, or lacks a previous one"  # noqa: S105
_ONLY_VOTERS: Final = "only voters have the key, and this node has the [encryption] secret of a replica"

_EXAMPLE_KEY: Final = 0xC9AFA9D845BA75166B5C215767B1D6934E50C3DB36E89B127B8A622B120F6721
_EXAMPLE_SIGNATURE: Final = bytes.fromhex(
    "efd48b2aacb6a8fd1140dd9cd45e81d69d2c877b56aaf991c34d0ea84eaf3716"
    "f7cb1c942d657c41d436c7a1b6e29f65f3e900dbb9aff4064dc4ab2f843acda8"
)
"""The example key's signature of the text "sample", from RFC 6979 appendix A.2.5."""

DS_DIGESTS = {1: "sha1", 2: "sha256", 4: "sha384"}
"""Hash functions by the digest type of a DS."""


class CannotSign(Exception):
    """The node cannot sign as the other nodes do; the message says why."""


class CannotDecrypt(Exception):
    """The node cannot encrypt or decrypt a secret of the State; the message says why."""


class ZoneKey(msgspec.Struct, frozen=True, array_like=True):
    """A key of a zone, without its secret in clear."""

    algorithm: int
    public: bytes
    """The public key, as the DNSKEY has it."""
    encrypted: bytes
    """The ID of the secret, and the encrypted private key."""
    flags: int = KSK_FLAGS

    @property
    def dnskey(self) -> bytes:
        """Record data of the DNSKEY (RFC 4034 section 2.1)."""
        return self.flags.to_bytes(2, "big") + bytes((3, self.algorithm)) + self.public

    @property
    def tag(self) -> int:
        """The key tag (RFC 4034 appendix B)."""
        return key_tag(self.dnskey)

    @property
    def secret_id(self) -> str:
        """ID of the secret that encrypts it."""
        return self.encrypted[:_ID_BYTES].hex()

    @property
    def bits(self) -> int:
        """The size of the key."""
        return key_bits(self.algorithm, self.public)

    @property
    def signature_steps(self) -> int:
        """Budget steps for one signature."""
        return signature_steps(self.algorithm, self.public)

    def verifies(self, signature: bytes, data: bytes) -> bool:
        """Return whether the key made this signature, as an RRSIG has it."""
        return is_signature(self.algorithm, self.public, signature, data)

    def ds(self, zone: Name) -> bytes:
        """Return the record data of the DS and of the CDS, with SHA-256 (RFC 4509)."""
        digest = hashlib.sha256(zone + self.dnskey).digest()
        return self.tag.to_bytes(2, "big") + bytes((self.algorithm, 2)) + digest


@functools.lru_cache(maxsize=1024)
def key_tag(dnskey: bytes) -> int:
    """Return the tag of a DNSKEY's record data (RFC 4034 appendix B)."""
    total = sum(dnskey[::2]) * 256 + sum(dnskey[1::2])
    return (total + (total >> 16)) & 0xFFFF


def is_ds_of(zone: Name, dnskey: bytes, ds: bytes) -> bool:
    """Return whether the record data of a DS names that of a DNSKEY (RFC 4034 section 5.1)."""
    if ds[:3] != key_tag(dnskey).to_bytes(2, "big") + dnskey[3:4] or ds[3] not in DS_DIGESTS:
        return False
    return ds[4:] == hashlib.new(DS_DIGESTS[ds[3]], zone + dnskey).digest()


def key_problem(key: ZoneKey) -> str | None:
    """Return why the State cannot hold the key, or None; needs no secret."""
    if problem := public_key_problem(key.algorithm, key.public):
        return problem
    if key.flags not in (KSK_FLAGS, ZSK_FLAGS):
        return f"the key has the flags {key.flags}; a KSK has {KSK_FLAGS}, and a ZSK {ZSK_FLAGS}"
    if len(key.encrypted) != _ID_BYTES + secret_bytes(key.algorithm, key.public) + _AUTHENTICATOR_BYTES:
        return "the key has the wrong length"
    return None


class Keyring:
    """Encrypts and decrypts the private keys of zones with the secrets of this node's configuration."""

    def __init__(self, *secrets: bytes) -> None:
        """Use these secrets, of which the first encrypts new keys.

        Without any secret, this node cannot sign. Raises ``ValueError`` if a secret is too short.
        """
        for secret in secrets:
            if len(secret) < SECRET_BYTES_MIN:
                raise ValueError(f"it has {len(secret)} bytes, and at least {SECRET_BYTES_MIN} are needed")
        self._secrets: dict[str, bytes] = {}
        """The secrets by ID. A secret has the same ID as the form of it that replicas get."""
        for secret in secrets:
            self._secrets.setdefault(_derive(replica_secret(secret), b"dnssec id", _ID_BYTES).hex(), secret)
        self._zone_secrets = {secret_id: replica_secret(secret) for secret_id, secret in self._secrets.items()}
        self.problem = _library_problem() if secrets else _NO_SECRET
        """Why this node cannot sign, or an empty text."""
        self.secret_id = "" if self.problem else next(iter(self._secrets))
        """Equal on nodes with the same first secret; empty if this node cannot sign."""
        self._signers: dict[tuple[Name, ZoneKey], Sign] = {}

    def _cipher(self, secret_id: str, zone: Name, algorithm: int, public: bytes) -> ChaCha20Poly1305:
        # The zone is part of the encryption key. So a client that copies the encrypted key of a.example into a
        # command for b.example cannot sign with it: decrypting fails.
        purpose = b"dnssec key " + zone + bytes((algorithm,)) + public
        return ChaCha20Poly1305(_derive(self._zone_secrets[secret_id], purpose, 32))

    def encrypt(self, purpose: bytes, secret: bytes) -> bytes:
        """Encrypt a secret that only ``decrypt`` with the same purpose returns. Raises ``CannotDecrypt``."""
        if not self._secrets:
            raise CannotDecrypt(_NO_SECRET)
        secret_id = next(iter(self._secrets))
        nonce = ChaCha20Poly1305.generate_key()[: len(_NONCE)]  # random, as one purpose may have many secrets
        ciphertext = self._secret_cipher(secret_id, purpose).encrypt(nonce, secret, None)
        return bytes.fromhex(secret_id) + nonce + ciphertext

    def decrypt(self, purpose: bytes, encrypted: bytes) -> bytes:
        """Return the secret. Raises ``CannotDecrypt``."""
        secret_id = encrypted[:_ID_BYTES].hex()
        if secret_id not in self._secrets:
            raise CannotDecrypt(_OTHER_SECRET if self._secrets else _NO_SECRET)
        nonce = encrypted[_ID_BYTES:][: len(_NONCE)]
        data = encrypted[_ID_BYTES + len(_NONCE) :]
        try:
            return self._secret_cipher(secret_id, purpose).decrypt(nonce, data, None)
        except InvalidTag, ValueError:  # ValueError: the nonce is too short
            raise CannotDecrypt("it was encrypted for something else") from None

    def _secret_cipher(self, secret_id: str, purpose: bytes) -> ChaCha20Poly1305:
        if is_replica_secret(self._secrets[secret_id]):
            raise CannotDecrypt(_ONLY_VOTERS)
        return ChaCha20Poly1305(_derive(self._secrets[secret_id], b"secret " + purpose, 32))

    def require_secret_of(self, key: ZoneKey) -> None:
        """Raise ``CannotSign`` unless this node has the secret that encrypts the key."""
        if self.problem:
            raise CannotSign(self.problem)
        if key.secret_id not in self._secrets:
            raise CannotSign(_OTHER_SECRET)

    def new_key(self, zone: Name, algorithm: int = P256, rsa_bits: int = 0) -> ZoneKey:
        """Return a new random key; an RSA key can take seconds. Raises ``CannotSign``."""
        return self._encrypt(zone, generate(algorithm, rsa_bits), algorithm, KSK_FLAGS)

    def with_first_secret(self, zone: Name, key: ZoneKey) -> ZoneKey:
        """Return the key encrypted like a new one. Raises ``CannotSign`` and ``BadKey``."""
        return self._encrypt(zone, self._decrypt(zone, key), key.algorithm, key.flags)

    def _encrypt(self, zone: Name, private: PrivateKey, algorithm: int, flags: int) -> ZoneKey:
        if self.problem:
            raise CannotSign(self.problem)
        _checked_sign_function(algorithm, private)
        public = encode_public(private)
        cipher = self._cipher(self.secret_id, zone, algorithm, public)
        encrypted = cipher.encrypt(_NONCE, encode_private(private), None)
        return ZoneKey(algorithm, public, bytes.fromhex(self.secret_id) + encrypted, flags)

    def _decrypt(self, zone: Name, key: ZoneKey) -> PrivateKey:
        """Decrypt a private key.

        Raises ``BadKey`` if it was not encrypted for this zone. All nodes with the same secret get the same
        result.
        """
        self.require_secret_of(key)
        cipher = self._cipher(key.secret_id, zone, key.algorithm, key.public)
        try:
            secret = cipher.decrypt(_NONCE, key.encrypted[_ID_BYTES:], None)
            # Only a node can have encrypted it, and that node has checked it.
            private = decode_private(key.algorithm, secret, key.public)
        except InvalidTag, ValueError:
            raise BadKey("the key was not made for this zone") from None
        if encode_public(private) != key.public:
            raise BadKey("the private key does not match the public key")
        return private

    def signer(self, zone: Name, key: ZoneKey, *, is_cached: bool = False) -> Sign:
        """Return the function that signs bytes with the key. Raises ``CannotSign`` and ``BadKey``.

        ``is_cached`` is for responses, which need the same signatures again and again.
        """
        sign = self._signers.get((zone, key))
        if sign is None:
            if len(self._signers) >= _SIGNERS_MAX:
                self._signers.clear()
            sign = self._signers[zone, key] = _checked_sign_function(key.algorithm, self._decrypt(zone, key))
        return functools.partial(_cached_signature, sign) if is_cached else sign

    def import_key(self, zone: Name, private: str, public: str = "", dnskeys: Iterable[bytes] = ()) -> ZoneKey:
        """Read a key of BIND, PowerDNS or Knot DNS. Raises ``BadKey`` and ``CannotSign``.

        Flags and algorithm come from the DNSKEY in ``public`` (BIND's ``K*.key``), or else from the zone's ``dnskeys``.
        A key that neither has is a KSK.
        """
        key, algorithm = read_private_key(private)
        flags = KSK_FLAGS
        public_key = encode_public(key)
        for dnskey in [read_dnskey(public, zone)] if public else dnskeys:
            if dnskey[4:] == public_key and dnskey[3] in algorithms_of(key):
                flags = int.from_bytes(dnskey[:2])
                algorithm = dnskey[3]
                break
        else:
            if public:
                raise BadKey("the private key does not match the public key")
        if algorithm is None:
            raise BadKey("the zone has no DNSKEY of this RSA key, and PEM does not include its algorithm")
        return self._encrypt(zone, key, algorithm, flags)

    def export_key(self, zone: Name, key: ZoneKey) -> tuple[str, str, str]:
        """Return the name of BIND's files without suffix, and the texts of ``.key`` and ``.private``.

        Raises ``CannotSign`` and ``BadKey``.
        """
        owner = to_text(zone)
        public = base64.b64encode(key.public).decode()
        record = f"{owner} IN DNSKEY {key.flags} 3 {key.algorithm} {public}\n"
        text = write_private_key(key.algorithm, self._decrypt(zone, key))
        return f"K{owner}+{key.algorithm:03}+{key.tag:05}", record, text


def _derive(secret: bytes, purpose: bytes, length: int) -> bytes:
    info = b"quorumdns " + purpose
    return HKDF(algorithm=hashes.SHA256(), length=length, salt=None, info=info).derive(secret)


NO_KEYRING = Keyring()
"""For clusters without encrypted data."""


@functools.cache
def _library_problem() -> str:
    """Return why this installation cannot sign, or an empty text: all nodes must make the same bytes."""
    try:
        signature = sign_function(P256, decode_private(P256, _EXAMPLE_KEY.to_bytes(32)))(b"sample")
    except UnsupportedAlgorithm, TypeError:
        signature = b""
    if signature != _EXAMPLE_SIGNATURE:
        return "its OpenSSL cannot make deterministic signatures; version 3.2 or later is needed"
    return ""


@functools.lru_cache(maxsize=4096)
def _cached_signature(sign: Sign, data: bytes) -> bytes:
    return sign(data)


def _checked_sign_function(algorithm: int, private: PrivateKey) -> Sign:
    """Raise ``CannotSign`` if this system forbids the key, as FIPS mode does with short RSA keys."""
    sign = sign_function(algorithm, private)
    try:
        sign(b"")
    except UnsupportedAlgorithm, ValueError:
        raise CannotSign(f"its OpenSSL does not sign with {BY_NUMBER[algorithm].mnemonic}") from None
    return sign
