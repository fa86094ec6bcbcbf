"""Read the DNSSEC key files of BIND, PowerDNS and Knot DNS, and write those of BIND.

BIND and PowerDNS write fields such as ``Algorithm: 13``. Knot DNS writes PEM, which has neither the flags of the DNSKEY
nor, for RSA, the algorithm.
"""

import base64
import re
from contextlib import suppress
from typing import Final, NamedTuple, cast

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from node.zone.dnssec.key_algorithms import (
    BY_NUMBER,
    CURVES,
    P256,
    P384,
    RSA_ALGORITHMS,
    RSASHA256,
    BadKey,
    PrivateKey,
    algorithm_problem,
    algorithms_of,
    decode_private,
    encode_private,
    encode_public,
    encode_rsa_public,
    integer_bytes,
    public_key_problem,
    signs_correctly,
)
from node.zone.name import BadName, Name, from_text, to_text

_CURVE_IDS: Final = {P256: b"\x2a\x86\x48\xce\x3d\x03\x01\x07", P384: b"\x2b\x81\x04\x00\x22"}
_CURVE_KEY_START: Final = rb"\x04.{1,3}\x30.{1,2}\x02\x01\x01\x04([\x01-\x31])"
"""What follows the ID of the curve, up to the length of the private key (RFC 5208, RFC 5915)."""
_DNSKEY: Final = re.compile(
    r"^([^\s;]+)[ \t]+(?:\d+\s+)?(?:IN\s+)?(?:\d+\s+)?DNSKEY\s+(\d{1,5})\s+3\s+(\d{1,3})\s+([^;\n]+)",
    re.MULTILINE | re.IGNORECASE,
)


class PrivateKeyFile(NamedTuple):
    """The content of a file with a private key."""

    key: PrivateKey
    algorithm: int | None
    """None if the file does not say it."""


def read_private_key(text: str) -> PrivateKeyFile:
    """Read and check a private key, which takes up to 0.2 s for RSA. Raises ``BadKey``."""
    if "-----BEGIN" not in text:
        return _read_fields(text)
    private = _read_pem(text)
    algorithms = algorithms_of(private)
    return PrivateKeyFile(private, algorithms[0] if len(algorithms) == 1 else None)


def _read_pem(text: str) -> PrivateKey:
    try:
        # An RSA key is checked below, once its size is known: a huge one would take minutes.
        private = _read_gnutls(text) or serialization.load_pem_private_key(
            text.encode(), None, unsafe_skip_rsa_key_validation=True
        )
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise BadKey("it is not a private key in PEM without a password") from None
    if isinstance(private, rsa.RSAPrivateKey):
        numbers = private.private_numbers()
        return _checked_rsa_key(numbers.public_numbers.e, numbers.public_numbers.n, numbers.p)
    if not algorithms_of(private):
        raise BadKey("it is not an RSA, P-256, P-384, Ed25519 or Ed448 key")
    return cast("PrivateKey", private)


def _read_gnutls(text: str) -> PrivateKey | None:
    """Read an ECDSA key of Knot DNS, None if it is another one. Raises ``ValueError``.

    GnuTLS writes the number of P-256 with 31 to 33 bytes, and the library wants exactly 32 (RFC 5915).
    """
    body = text.partition("-----BEGIN PRIVATE KEY-----")[2].partition("-----END")[0]
    data = base64.b64decode(body)
    for algorithm, curve_id in _CURVE_IDS.items():
        match = re.search(re.escape(curve_id) + _CURVE_KEY_START, data, re.DOTALL)
        if match is not None:
            private = decode_private(algorithm, data[match.end() : match.end() + match[1][0]])
            # The file has the public key, too. That proves that the right bytes were taken.
            return private if encode_public(private) in data else None
    return None


def _read_fields(text: str) -> PrivateKeyFile:
    fields = dict(re.findall(r"^([\w-]+):[ \t]*(\S*)", text, re.MULTILINE))
    if not re.fullmatch("[0-9]{1,3}", fields.get("Algorithm", "")):
        raise BadKey("it is neither a K*.private file of BIND, a key of PowerDNS, nor a key in PEM")
    algorithm = int(fields["Algorithm"])
    if problem := algorithm_problem(algorithm):
        raise BadKey(problem)
    if "Label" in fields or "Engine" in fields:
        raise BadKey("the key is in a hardware security module, and the file only names it")
    if algorithm in RSA_ALGORITHMS:
        numbers = (int.from_bytes(_field(fields, name)) for name in ("PublicExponent", "Modulus", "Prime1"))
        return PrivateKeyFile(_checked_rsa_key(*numbers), algorithm)
    secret = _field(fields, "PrivateKey")
    size = BY_NUMBER[algorithm].secret_bytes
    # The number of ECDSA may lack leading zeros. More than two are so rare that the file is probably cut off.
    if algorithm in CURVES and not size - 2 <= len(secret) <= size:
        raise BadKey("its PrivateKey is damaged")
    try:
        return PrivateKeyFile(decode_private(algorithm, secret), algorithm)
    except ValueError:
        raise BadKey("its PrivateKey is damaged") from None


def _field(fields: dict[str, str], name: str) -> bytes:
    try:
        return base64.b64decode(fields[name], validate=True)
    except KeyError, ValueError:
        raise BadKey(f"its {name} is damaged") from None


def _checked_rsa_key(exponent: int, modulus: int, prime: int) -> PrivateKey:
    public = encode_rsa_public(exponent, modulus)
    if problem := public_key_problem(RSASHA256, public):
        raise BadKey(problem)
    with suppress(ValueError):
        private = decode_private(RSASHA256, integer_bytes(prime), public)
        if signs_correctly(private):
            return private
    raise BadKey("the numbers of this RSA key are inconsistent")


def read_dnskey(text: str, zone: Name) -> bytes:
    """Return the record data of a zone's DNSKEY in zone file syntax, as in ``K*.key``. Raises ``BadKey``."""
    match = _DNSKEY.search(text)
    if match is None:
        raise BadKey("the public file has no DNSKEY record")
    owner, flags, algorithm, public = match.groups()
    try:
        is_of_zone = from_text(owner) == zone
    except BadName:
        is_of_zone = False
    if not is_of_zone:
        raise BadKey(f"it is a key of {owner[:255]} and not of {to_text(zone)}")
    try:
        head = int(flags).to_bytes(2, "big") + bytes((3, int(algorithm)))
        return head + base64.b64decode("".join(public.split()), validate=True)
    except ValueError, OverflowError:
        raise BadKey("the DNSKEY record of the public file is damaged") from None


def write_private_key(algorithm: int, private: PrivateKey) -> str:
    """Return the text of BIND's ``K*.private``."""
    if isinstance(private, rsa.RSAPrivateKey):
        numbers = private.private_numbers()
        integers = {
            "Modulus": numbers.public_numbers.n,
            "PublicExponent": numbers.public_numbers.e,
            "PrivateExponent": numbers.d,
            "Prime1": numbers.p,
            "Prime2": numbers.q,
            "Exponent1": numbers.dmp1,
            "Exponent2": numbers.dmq1,
            "Coefficient": numbers.iqmp,
        }
        fields = {name: integer_bytes(number) for name, number in integers.items()}
    else:
        fields = {"PrivateKey": encode_private(private)}
    lines = ["Private-key-format: v1.3", f"Algorithm: {algorithm} ({BY_NUMBER[algorithm].mnemonic})"]
    lines += [f"{name}: {base64.b64encode(value).decode()}" for name, value in fields.items()]
    return "\n".join(lines) + "\n"
