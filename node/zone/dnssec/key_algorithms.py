"""The DNSSEC algorithms that RFC 8624 allows for signing: their keys as bytes, their signatures, and their cost.

All signatures are deterministic, so all nodes make the same bytes. RSA with PKCS #1 v1.5 and EdDSA always are, and
ECDSA follows RFC 6979.
"""

import hashlib
from collections.abc import Callable
from math import lcm
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import NoDigestInfo, Prehashed, encode_dss_signature
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

RSASHA1 = 5
RSASHA1_NSEC3 = 7
RSASHA256 = 8
RSASHA512 = 10
P256 = 13
P384 = 14
ED25519 = 15
ED448 = 16
RSA_BITS_MIN = 1_024
RSA_BITS_MAX = 4_096
_NEW_RSA_BITS_MIN: Final = 2_048
_EXPONENT_BYTES_MAX: Final = 8
_TRIAL_SIGNATURES: Final = 24

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey
Sign = Callable[[bytes], bytes]


class Algorithm(NamedTuple):
    """A DNSSEC algorithm. Sizes and steps are 0 for RSA, where they depend on the key."""

    name: str
    """Its name in commands and in the API."""
    mnemonic: str
    """Its name in zone files and key files (IANA, DNSSEC algorithm numbers)."""
    secret_bytes: int = 0
    public_bytes: int = 0
    steps: int = 0
    """Budget steps for one signature."""


BY_NUMBER: Final = {
    RSASHA1: Algorithm("rsasha1", "RSASHA1"),
    RSASHA1_NSEC3: Algorithm("nsec3rsasha1", "NSEC3RSASHA1"),
    RSASHA256: Algorithm("rsasha256", "RSASHA256"),
    RSASHA512: Algorithm("rsasha512", "RSASHA512"),
    P256: Algorithm(name="p256", mnemonic="ECDSAP256SHA256", secret_bytes=32, public_bytes=64, steps=60),
    P384: Algorithm(name="p384", mnemonic="ECDSAP384SHA384", secret_bytes=48, public_bytes=96, steps=400),
    ED25519: Algorithm(name="ed25519", mnemonic="ED25519", secret_bytes=32, public_bytes=32, steps=60),
    ED448: Algorithm(name="ed448", mnemonic="ED448", secret_bytes=57, public_bytes=57, steps=300),
}
RSA_ALGORITHMS: Final = (RSASHA1, RSASHA1_NSEC3, RSASHA256, RSASHA512)
_SHA1_ALGORITHMS: Final = (RSASHA1, RSASHA1_NSEC3)
_SHA1_PREFIX: Final = bytes.fromhex("3021300906052b0e03021a05000414")
CURVES: Final[dict[int, ec.EllipticCurve]] = {P256: ec.SECP256R1(), P384: ec.SECP384R1()}
_HASHES: Final[dict[int, hashes.HashAlgorithm]] = {
    RSASHA256: hashes.SHA256(),
    RSASHA512: hashes.SHA512(),
    P256: hashes.SHA256(),
    P384: hashes.SHA384(),
}


class BadKey(ValueError):
    """The text is not a key that can sign the zone; the message says why."""


def algorithm_problem(algorithm: int) -> str | None:
    """Return why the nodes do not sign with an algorithm, or None."""
    if algorithm in BY_NUMBER:
        return None
    return f"algorithm {algorithm} is not supported; RFC 8624 allows {', '.join(map(str, BY_NUMBER))}"


def public_key_problem(algorithm: int, public: bytes) -> str | None:
    """Return why the nodes do not sign with a key of this algorithm and size, or None."""
    if algorithm not in BY_NUMBER:
        return algorithm_problem(algorithm)
    if algorithm not in RSA_ALGORITHMS:
        return None if len(public) == BY_NUMBER[algorithm].public_bytes else "the key has the wrong length"
    if not public or not 1 <= public[0] <= _EXPONENT_BYTES_MAX:
        return f"the exponent of an RSA key can have at most {8 * _EXPONENT_BYTES_MAX} bits"
    bits = key_bits(algorithm, public)
    if not RSA_BITS_MIN <= bits <= RSA_BITS_MAX:
        return f"an RSA key needs {RSA_BITS_MIN} to {RSA_BITS_MAX} bits, not {bits}"
    return None


def key_bits(algorithm: int, public: bytes) -> int:
    """Return the size of a key in bits. For RSA, this is the size of the modulus, rounded up to whole bytes."""
    return 8 * secret_bytes(algorithm, public)


def secret_bytes(algorithm: int, public: bytes) -> int:
    """Return the length of what ``encode_private`` returns for this key."""
    return BY_NUMBER[algorithm].secret_bytes or len(public) - 1 - public[0]


def signature_steps(algorithm: int, public: bytes) -> int:
    """Return the budget steps for one signature."""
    if algorithm not in RSA_ALGORITHMS:
        return BY_NUMBER[algorithm].steps
    # The time grows with the third power of the size. OpenSSL has faster code for multiples of 1,024 bits, so a
    # size in between takes nearly as long as the next multiple.
    kilobits = -(-key_bits(algorithm, public) // 1_024)
    return 100 + 80 * kilobits**3


def generate(algorithm: int, rsa_bits: int = 0) -> PrivateKey:
    """Return a random key. An RSA key has at least 2,048 bits, and can take seconds."""
    if algorithm in RSA_ALGORITHMS:
        return rsa.generate_private_key(65_537, max(rsa_bits, _NEW_RSA_BITS_MIN))
    if algorithm in CURVES:
        return ec.generate_private_key(CURVES[algorithm])
    return ed25519.Ed25519PrivateKey.generate() if algorithm == ED25519 else ed448.Ed448PrivateKey.generate()


def algorithms_of(private: object) -> tuple[int, ...]:
    """Return the algorithms that a key of the library can sign with."""
    if isinstance(private, rsa.RSAPrivateKey):
        return RSA_ALGORITHMS
    if isinstance(private, ec.EllipticCurvePrivateKey):
        return tuple(number for number, curve in CURVES.items() if curve.name == private.curve.name)
    if isinstance(private, ed25519.Ed25519PrivateKey):
        return (ED25519,)
    return (ED448,) if isinstance(private, ed448.Ed448PrivateKey) else ()


def integer_bytes(number: int) -> bytes:
    """Return a number in big-endian order, without leading zeros."""
    return number.to_bytes((number.bit_length() + 7) // 8, "big")


def encode_rsa_public(exponent: int, modulus: int) -> bytes:
    """Return an RSA key as a DNSKEY has it (RFC 3110 section 2); an exponent that is too long gets the length 0."""
    exponent_bytes = integer_bytes(exponent)
    length = len(exponent_bytes) if len(exponent_bytes) <= 255 else 0
    return bytes((length,)) + exponent_bytes + integer_bytes(modulus)


def _decode_rsa_public(public: bytes) -> rsa.RSAPublicNumbers:
    modulus_at = 1 + public[0]
    return rsa.RSAPublicNumbers(int.from_bytes(public[1:modulus_at]), int.from_bytes(public[modulus_at:]))


def encode_public(private: PrivateKey) -> bytes:
    """Return the public key as a DNSKEY has it (RFC 3110, RFC 6605, RFC 8080)."""
    if isinstance(private, rsa.RSAPrivateKey):
        numbers = private.public_key().public_numbers()
        return encode_rsa_public(numbers.e, numbers.n)
    if isinstance(private, ec.EllipticCurvePrivateKey):
        point_format = serialization.PublicFormat.UncompressedPoint
        return private.public_key().public_bytes(serialization.Encoding.X962, point_format)[1:]
    return private.public_key().public_bytes_raw()


def encode_private(private: PrivateKey) -> bytes:
    """Return the secret part of a key. Each public key has only one such encoding.

    Of an RSA key this is the larger prime: all other numbers follow from it and the public key.
    """
    if isinstance(private, rsa.RSAPrivateKey):
        numbers = private.private_numbers()
        return max(numbers.p, numbers.q).to_bytes((private.key_size + 7) // 8, "big")
    if isinstance(private, ec.EllipticCurvePrivateKey):
        return private.private_numbers().private_value.to_bytes(private.key_size // 8, "big")
    return private.private_bytes_raw()


def decode_private(algorithm: int, secret: bytes, public: bytes = b"") -> PrivateKey:
    """Return the key of ``encode_private``; only RSA needs ``public``. Raises ``ValueError``.

    It does not check that the primes of an RSA key are prime: see ``signs_correctly``.
    """
    if algorithm in CURVES:
        return ec.derive_private_key(int.from_bytes(secret), CURVES[algorithm])
    if algorithm == ED25519:
        return ed25519.Ed25519PrivateKey.from_private_bytes(secret)
    if algorithm == ED448:
        return ed448.Ed448PrivateKey.from_private_bytes(secret)
    numbers = _decode_rsa_public(public)
    p = int.from_bytes(secret)
    # Primes of very different sizes would sign several times slower than ``signature_steps`` says.
    if abs(2 * p.bit_length() - numbers.n.bit_length()) > 128 or p < 2 or numbers.n % p:
        raise ValueError("the prime does not match the modulus")
    if numbers.e < 3 or numbers.n % 2 == 0:
        raise ValueError("this is not an RSA key")
    q = numbers.n // p
    d = pow(numbers.e, -1, lcm(p - 1, q - 1))
    private = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), numbers)
    return private.private_key(unsafe_skip_rsa_key_validation=True)


def _sha1_digest_info(data: bytes) -> bytes:
    """Return what an RSA key signs with the algorithms 5 and 7 (RFC 3110 section 3).

    Some builds of OpenSSL, such as Red Hat's, refuse to sign or verify when they are asked for SHA-1. A node with one
    could not follow the others. So OpenSSL gets these bytes, and only pads them.
    """
    return _SHA1_PREFIX + hashlib.sha1(data, usedforsecurity=False).digest()


def sign_function(algorithm: int, private: PrivateKey) -> Sign:
    """Return the function that makes the signature field of an RRSIG."""
    if isinstance(private, rsa.RSAPrivateKey):
        if algorithm in _SHA1_ALGORITHMS:
            return lambda data: private.sign(_sha1_digest_info(data), padding.PKCS1v15(), NoDigestInfo())
        return lambda data: private.sign(data, padding.PKCS1v15(), _HASHES[algorithm])
    if not isinstance(private, ec.EllipticCurvePrivateKey):
        return private.sign
    ecdsa = ec.ECDSA(Prehashed(_HASHES[algorithm]), deterministic_signing=True)  # hashlib is faster
    new_hash = getattr(hashlib, _HASHES[algorithm].name)
    size = BY_NUMBER[algorithm].secret_bytes

    def sign(data: bytes) -> bytes:
        der = private.sign(new_hash(data).digest(), ecdsa)
        # DER is 0x30, a length, and then twice 0x02, a length and a number. A number may have a leading zero byte, or
        # be short. DNSSEC wants exactly 32 or 48 bytes of each (RFC 6605 section 4).
        r_end = 4 + der[3]
        r = der[4:r_end]
        s = der[r_end + 2 :]
        return r[-size:].rjust(size, b"\0") + s[-size:].rjust(size, b"\0")

    return sign


def is_signature(algorithm: int, public: bytes, signature: bytes, data: bytes) -> bool:
    """Return whether this is the key's signature of the data, as an RRSIG has it."""
    try:
        if algorithm in RSA_ALGORITHMS:
            rsa_key = _decode_rsa_public(public).public_key()
            if algorithm in _SHA1_ALGORITHMS:
                signed = rsa_key.recover_data_from_signature(signature, padding.PKCS1v15(), NoDigestInfo())
                return signed == _sha1_digest_info(data) and len(signature) == (rsa_key.key_size + 7) // 8
            rsa_key.verify(signature, data, padding.PKCS1v15(), _HASHES[algorithm])
        elif algorithm in CURVES:
            point = ec.EllipticCurvePublicKey.from_encoded_point(CURVES[algorithm], b"\x04" + public)
            size = BY_NUMBER[algorithm].secret_bytes
            der = encode_dss_signature(int.from_bytes(signature[:size]), int.from_bytes(signature[size:]))
            point.verify(der, data, ec.ECDSA(_HASHES[algorithm]))
        elif algorithm == ED25519:
            ed25519.Ed25519PublicKey.from_public_bytes(public).verify(signature, data)
        else:
            ed448.Ed448PublicKey.from_public_bytes(public).verify(signature, data)
    except InvalidSignature, UnsupportedAlgorithm, ValueError:
        return False
    return True


def signs_correctly(private: PrivateKey) -> bool:
    """Return whether an RSA key from a file makes valid signatures; takes up to 0.2 s.

    If a factor is not prime, signatures are wrong, and differ by node. The library's own check would find that,
    but it stops all threads for 0.3 s. Such a key signs at least half of all messages wrongly, so a few test
    signatures detect it, too.
    """
    sign = sign_function(RSASHA256, private)
    public = encode_public(private)
    texts = (ChaCha20Poly1305.generate_key() for _ in range(_TRIAL_SIGNATURES))  # random bytes
    return all(is_signature(RSASHA256, public, sign(text), text) for text in texts)
