"""The shared secret of a cluster: its required strength, and the keys derived from it."""

import base64
import re
from typing import Final

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

SECRET_BYTES_MIN: Final = 32
SECRET_COMMAND: Final = f"openssl rand -hex {SECRET_BYTES_MIN}"
_KEY_BYTES: Final = 32
_HEXADECIMAL: Final = re.compile(rb"[0-9A-Fa-f]*")
_DISTINCT_BYTES_MIN: Final = 20
"""32 random bytes have 30 different values on average."""
_COMMON_LETTERS: Final = b"etaoinshrl"
_COMMON_LETTERS_SHARE_MAX: Final = 0.55
"""These letters are 16 % of random base64, and about 70 % of English words."""


def derive_key(secret: bytes, purpose: str) -> bytes:
    """Return 32 bytes that reveal neither the secret nor the key of another purpose (HKDF, RFC 5869)."""
    return HKDF(SHA256(), _KEY_BYTES, salt=None, info=f"quorumdns {purpose}".encode()).derive(secret)


def find_weakness(secret: bytes) -> str | None:
    """Return why the text is not 32 random bytes in hexadecimal or base64, to follow "the secret"; else None.

    Everyone who can connect sees a public key derived from the secret, and can test guesses against it. No test
    proves randomness: this one catches mistakes. It rejects fewer than one in 100 million random secrets.
    """
    text = b"".join(secret.splitlines())  # openssl wraps long base64
    decoded = _decode(text)
    if decoded is None:
        return "is neither hexadecimal nor base64"
    if len(decoded) < SECRET_BYTES_MIN:
        return f"encodes only {len(decoded)} bytes"
    if len(set(decoded)) < _DISTINCT_BYTES_MIN:
        return "repeats itself"
    if decoded.isascii() or _is_like_words(text):
        return "looks like a passphrase"
    return None


def _is_like_words(text: bytes) -> bool:
    if _HEXADECIMAL.fullmatch(text):
        return False
    if text.islower() or text.isupper():  # one in 3 billion random secrets in base64 has only one case
        return True
    common_letters = sum(character in _COMMON_LETTERS for character in text)
    return common_letters > _COMMON_LETTERS_SHARE_MAX * len(text)


def _decode(text: bytes) -> bytes | None:
    if _HEXADECIMAL.fullmatch(text):
        return bytes.fromhex(text[: len(text) // 2 * 2].decode())
    if not re.fullmatch(rb"[0-9A-Za-z+/_-]+={0,2}", text):
        return None
    try:
        standard = text.replace(b"-", b"+").replace(b"_", b"/")  # both alphabets are accepted
        return base64.b64decode(standard + b"==")  # extra padding is ignored
    except ValueError:
        return None
