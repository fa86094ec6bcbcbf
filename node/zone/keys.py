"""DNSSEC keys: their records, and their encryption in the replicated State.

A zone has one combined signing key (CSK). Its private half is encrypted with a key that only nodes with the secret of
the configuration can derive. Passwords and other secrets in the State are encrypted in the same way.
"""

import base64
import functools
import hashlib
import re
from collections.abc import Callable
from typing import Final

import msgspec
from cryptography.exceptions import InvalidSignature, InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed, encode_dss_signature
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from node.zone.name import BadName, Name, from_text, to_text

P256, ED25519 = 13, 15
ALGORITHMS: Final = {"p256": P256, "ed25519": ED25519}
MNEMONICS: Final = {P256: "ECDSAP256SHA256", ED25519: "ED25519"}
"""Names in zone files and key files (IANA, DNSSEC algorithm numbers)."""
SECRET_BYTES_MIN: Final = 32
_ID_BYTES: Final = 8
_PRIVATE_BYTES: Final = 32
_NONCE: Final = bytes(12)
"""A fixed nonce is safe for private keys: each has an encryption key of its own, derived from its public key."""
_CSK_FLAGS: Final = 257
_SIGNERS_MAX: Final = 10_000
"""Maximum number of decrypted keys in memory."""
_NO_SECRET: Final = "[encryption] secret is missing in its configuration"  # noqa: S105
_OTHER_SECRET: Final = "[encryption] secret is not the one of the other nodes, or lacks a former one"  # noqa: S105

_EXAMPLE_KEY: Final = 0xC9AFA9D845BA75166B5C215767B1D6934E50C3DB36E89B127B8A622B120F6721
_EXAMPLE_SIGNATURE: Final = bytes.fromhex(
    "efd48b2aacb6a8fd1140dd9cd45e81d69d2c877b56aaf991c34d0ea84eaf3716"
    "f7cb1c942d657c41d436c7a1b6e29f65f3e900dbb9aff4064dc4ab2f843acda8"
)
"""The example key's signature of the text "sample", from RFC 6979 appendix A.2.5."""

_P256_KEY: Final = re.compile(
    rb"\x2a\x86\x48\xce\x3d\x03\x01\x07\x04.{1,3}\x30.\x02\x01\x01\x04([\x01-\x21])", re.DOTALL
)
"""The curve, and the start of the private key up to its length (RFC 5208, RFC 5915)."""

PrivateKey = ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
Sign = Callable[[bytes], bytes]
DS_DIGESTS = {1: "sha1", 2: "sha256", 4: "sha384"}
"""Hash functions by the digest type of a DS."""


class CannotSign(Exception):
    """The node cannot sign as the other nodes do; the message says why."""


class CannotDecrypt(Exception):
    """The node cannot encrypt or decrypt a secret of the State; the message says why."""


class BadKey(ValueError):
    """The text is not a key that can sign the zone; the message says why."""


class ZoneKey(msgspec.Struct, frozen=True, array_like=True):
    """A combined signing key, without its secret in clear."""

    algorithm: int
    public: bytes
    """The public key, as the DNSKEY has it."""
    encrypted: bytes
    """The ID of the secret, and the encrypted private key."""

    @property
    def dnskey(self) -> bytes:
        """Record data of the DNSKEY (RFC 4034 section 2.1)."""
        return _CSK_FLAGS.to_bytes(2, "big") + bytes((3, self.algorithm)) + self.public

    @property
    def tag(self) -> int:
        """The key tag (RFC 4034 appendix B)."""
        return key_tag(self.dnskey)

    @property
    def secret_id(self) -> str:
        """ID of the secret that encrypts it."""
        return self.encrypted[:_ID_BYTES].hex()

    def verifies(self, signature: bytes, data: bytes) -> bool:
        """Return whether the key made this signature, as an RRSIG has it (RFC 6605, RFC 8080)."""
        try:
            if self.algorithm == ED25519:
                ed25519.Ed25519PublicKey.from_public_bytes(self.public).verify(signature, data)
            else:
                point = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), b"\x04" + self.public)
                r, s = (int.from_bytes(half, "big") for half in (signature[:32], signature[32:]))
                point.verify(encode_dss_signature(r, s), data, ec.ECDSA(hashes.SHA256()))
        except (InvalidSignature, ValueError):
            return False
        return True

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
    sizes = {P256: 64, ED25519: 32}
    if key.algorithm not in sizes:
        return f"algorithm {key.algorithm} is not supported; use {' or '.join(ALGORITHMS)}"
    if len(key.public) != sizes[key.algorithm] or len(key.encrypted) != _ID_BYTES + _PRIVATE_BYTES + 16:
        return "the key has a wrong length"
    return None


class Keyring:
    """Encrypts and decrypts the private keys of zones with the secrets of this node's configuration."""

    def __init__(self, *secrets: bytes) -> None:
        """The first secret encrypts new keys; without one this node cannot sign. Raises ``ValueError`` for a short one."""
        for secret in secrets:
            if len(secret) < SECRET_BYTES_MIN:
                raise ValueError(f"it has {len(secret)} bytes, and at least {SECRET_BYTES_MIN} are needed")
        self._secrets = {_derive(secret, b"dnssec id", _ID_BYTES).hex(): secret for secret in secrets}
        self.problem = _library_problem() if secrets else _NO_SECRET
        """Why this node cannot sign, or an empty text."""
        self.secret_id = "" if self.problem else next(iter(self._secrets))
        """Equal on nodes with the same first secret; empty if this node cannot sign."""
        self._signers: dict[tuple[Name, ZoneKey], Sign] = {}

    def _cipher(self, secret_id: str, zone: Name, algorithm: int, public: bytes) -> ChaCha20Poly1305:
        # The zone is part of the encryption key. So a client that copies the encrypted key of a.example into a
        # command for b.example cannot sign with it: decrypting fails.
        purpose = b"dnssec key " + zone + bytes((algorithm,)) + public
        return ChaCha20Poly1305(_derive(self._secrets[secret_id], purpose, 32))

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
        nonce, data = encrypted[_ID_BYTES:][: len(_NONCE)], encrypted[_ID_BYTES + len(_NONCE) :]
        try:
            return self._secret_cipher(secret_id, purpose).decrypt(nonce, data, None)
        except (InvalidTag, ValueError):  # ValueError: the nonce is too short
            raise CannotDecrypt("it was encrypted for something else") from None

    def _secret_cipher(self, secret_id: str, purpose: bytes) -> ChaCha20Poly1305:
        return ChaCha20Poly1305(_derive(self._secrets[secret_id], b"secret " + purpose, 32))

    def require_secret_of(self, key: ZoneKey) -> None:
        """Raise ``CannotSign`` unless this node has the secret that encrypts the key."""
        if self.problem:
            raise CannotSign(self.problem)
        if key.secret_id not in self._secrets:
            raise CannotSign(_OTHER_SECRET)

    def new_key(self, zone: Name, algorithm: int = P256) -> ZoneKey:
        """Return a new random key. Raises ``CannotSign``."""
        private: PrivateKey
        if algorithm == P256:
            private = ec.generate_private_key(ec.SECP256R1())
        else:
            private = ed25519.Ed25519PrivateKey.generate()
        return self._encrypt(zone, private)

    def _encrypt(self, zone: Name, private: PrivateKey) -> ZoneKey:
        if self.problem:
            raise CannotSign(self.problem)
        algorithm, public, secret = _key_bytes(private)
        encrypted = self._cipher(self.secret_id, zone, algorithm, public).encrypt(_NONCE, secret, None)
        return ZoneKey(algorithm, public, bytes.fromhex(self.secret_id) + encrypted)

    def _decrypt(self, zone: Name, key: ZoneKey) -> PrivateKey:
        """Raise ``BadKey`` if the key was not encrypted for this zone: on all nodes with the same secret."""
        self.require_secret_of(key)
        try:
            cipher = self._cipher(key.secret_id, zone, key.algorithm, key.public)
            private = _private_key(key.algorithm, cipher.decrypt(_NONCE, key.encrypted[_ID_BYTES:], None))
        except InvalidTag:
            raise BadKey("the key was not made for this zone") from None
        if _key_bytes(private)[1] != key.public:
            raise BadKey("the private key does not fit the public key")
        return private

    def signer(self, zone: Name, key: ZoneKey, *, is_cached: bool = False) -> Sign:
        """Return the function that signs bytes with the key. Raises ``CannotSign`` and ``BadKey``.

        ``is_cached`` is for responses, which need the same signatures again and again.
        """
        sign = self._signers.get((zone, key))
        if sign is None:
            if len(self._signers) >= _SIGNERS_MAX:
                self._signers.clear()
            sign = self._signers[zone, key] = _sign_function(self._decrypt(zone, key))
        return functools.partial(_cached_signature, sign) if is_cached else sign

    def import_key(self, zone: Name, private: str, public: str = "") -> ZoneKey:
        """Read a key of BIND (``K*.private``, and ``K*.key`` if given) or in PEM. Raises ``BadKey`` and ``CannotSign``."""
        key = self._encrypt(zone, _read_pem(private) if "-----BEGIN" in private else _read_bind(private))
        if public:
            _require_public(zone, key, public)
        return key

    def export_key(self, zone: Name, key: ZoneKey) -> tuple[str, str, str]:
        """Return the name of BIND's files without suffix, and the texts of ``.key`` and ``.private``.

        Raises ``CannotSign`` and ``BadKey``.
        """
        secret = _key_bytes(self._decrypt(zone, key))[2]
        owner = to_text(zone)
        public = base64.b64encode(key.public).decode()
        record = f"{owner} IN DNSKEY {_CSK_FLAGS} 3 {key.algorithm} {public}\n"
        algorithm = f"{key.algorithm} ({MNEMONICS[key.algorithm]})"
        private = base64.b64encode(secret).decode()
        text = f"Private-key-format: v1.3\nAlgorithm: {algorithm}\nPrivateKey: {private}\n"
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
        signature = _sign_function(ec.derive_private_key(_EXAMPLE_KEY, ec.SECP256R1()))(b"sample")
    except (UnsupportedAlgorithm, TypeError):
        signature = b""
    if signature != _EXAMPLE_SIGNATURE:
        return "its OpenSSL cannot make deterministic signatures; version 3.2 or later is needed"
    return ""


@functools.lru_cache(maxsize=4096)
def _cached_signature(sign: Sign, data: bytes) -> bytes:
    return sign(data)


def _sign_function(private: PrivateKey) -> Sign:
    if isinstance(private, ed25519.Ed25519PrivateKey):
        return private.sign
    algorithm = ec.ECDSA(Prehashed(hashes.SHA256()), deterministic_signing=True)  # hashlib is faster

    def sign(data: bytes) -> bytes:
        der = private.sign(hashlib.sha256(data).digest(), algorithm)
        # DER is 0x30, a length, and then twice 0x02, a length and a number. A number may have a leading zero byte, or
        # be short. DNSSEC wants exactly 32 bytes of each (RFC 6605 section 4).
        r_end = 4 + der[3]
        r, s = der[4:r_end], der[r_end + 2 :]
        return r[-32:].rjust(32, b"\0") + s[-32:].rjust(32, b"\0")

    return sign


def _key_bytes(private: PrivateKey) -> tuple[int, bytes, bytes]:
    """Return algorithm, public and private key as DNS and BIND write them (RFC 6605, RFC 8080)."""
    if isinstance(private, ed25519.Ed25519PrivateKey):
        return ED25519, private.public_key().public_bytes_raw(), private.private_bytes_raw()
    point = private.public_key().public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    )
    return P256, point[1:], private.private_numbers().private_value.to_bytes(_PRIVATE_BYTES, "big")


def _private_key(algorithm: int, secret: bytes) -> PrivateKey:
    if algorithm == ED25519:
        return ed25519.Ed25519PrivateKey.from_private_bytes(secret)
    return ec.derive_private_key(int.from_bytes(secret, "big"), ec.SECP256R1())


# --- import -----------------------------------------------------------------------------------------


def _require_algorithm(algorithm: int) -> None:
    if algorithm not in MNEMONICS:
        raise BadKey(f"its algorithm {algorithm} is not supported; roll it over to P-256 or Ed25519 first")


def _read_pem(text: str) -> PrivateKey:
    try:
        private = _read_gnutls(text) or serialization.load_pem_private_key(text.encode(), None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise BadKey("it is no private key in PEM without a password") from None
    if isinstance(private, ed25519.Ed25519PrivateKey) or (
        isinstance(private, ec.EllipticCurvePrivateKey) and isinstance(private.curve, ec.SECP256R1)
    ):
        return private
    raise BadKey("it is no P-256 or Ed25519 key; roll the zone over to such a key first")


def _read_gnutls(text: str) -> PrivateKey | None:
    """Read a P-256 key of Knot DNS, None if it is another one. Raises ``ValueError``.

    GnuTLS writes the number with 31 to 33 bytes, and the library wants exactly 32 (RFC 5915).
    """
    body = text.partition("-----BEGIN PRIVATE KEY-----")[2].partition("-----END")[0]
    data = base64.b64decode(body)
    match = _P256_KEY.search(data)
    if match is None:
        return None
    number = data[match.end() : match.end() + match[1][0]]
    private = ec.derive_private_key(int.from_bytes(number, "big"), ec.SECP256R1())
    # The file has the public key, too. That proves that the right bytes were taken.
    return private if _key_bytes(private)[1] in data else None


def _read_bind(text: str) -> PrivateKey:
    fields = dict(re.findall(r"^([\w-]+):[ \t]*(\S*)", text, re.MULTILINE))
    if not fields.get("Algorithm", "").isdecimal():
        raise BadKey("it is neither a K*.private file of BIND nor a key in PEM")
    algorithm = int(fields["Algorithm"])
    _require_algorithm(algorithm)
    try:
        secret = base64.b64decode(fields.get("PrivateKey", ""), validate=True)
        return _private_key(algorithm, secret if len(secret) == _PRIVATE_BYTES else b"")
    except ValueError:
        raise BadKey("its PrivateKey is damaged") from None


def _require_public(zone: Name, key: ZoneKey, text: str) -> None:
    """Check a DNSKEY record in zone file syntax against the private key."""
    pattern = r"^(\S+)\s+(?:\d+\s+)?(?:IN\s+)?(?:\d+\s+)?DNSKEY\s+(\d+)\s+3\s+(\d+)\s+([^;\n]+)"
    match = re.search(pattern, text, re.MULTILINE | re.IGNORECASE)
    if match is None:
        raise BadKey("the public file has no DNSKEY record")
    owner, flags, algorithm, public = match.groups()
    try:
        is_of_zone = from_text(owner) == zone
    except BadName:
        is_of_zone = False
    if not is_of_zone:
        raise BadKey(f"it is a key of {owner} and not of {to_text(zone)}")
    if int(flags) != _CSK_FLAGS:
        raise BadKey(f"it has the flags {flags}; a key that signs the whole zone has {_CSK_FLAGS}")
    _require_algorithm(int(algorithm))
    try:
        is_same = base64.b64decode("".join(public.split()), validate=True) == key.public
    except ValueError:
        is_same = False
    if not is_same:
        raise BadKey("the private key does not fit the public key")
