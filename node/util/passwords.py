"""Hash and verify passwords with Argon2id (RFC 9106).

The parameters are those that OWASP recommends. They are fixed, so no stored hash can make a log-in cost more. Both
functions take about 50 ms and 19 MiB: call them in a thread.
"""

import re
import secrets
import unicodedata
from typing import Any

CHARACTERS_MIN = 12
BYTES_MAX = 1_024
"""Check it before ``_encode``, whose time grows with the square of the number of combining marks."""
TOO_LONG = f"a password can have at most {BYTES_MAX} bytes"
HASH = re.compile(r"\$argon2id\$v=19\$m=19456,t=2,p=1\$[A-Za-z0-9+/]{22}\$[A-Za-z0-9+/]{43}")
_NOBODY = f"$argon2id$v=19$m=19456,t=2,p=1${'A' * 22}${'A' * 43}"


def password_problem(password: str) -> str | None:
    """Return why this cannot be a password, or None."""
    if len(password.strip()) < CHARACTERS_MIN:
        return f"a password must have at least {CHARACTERS_MIN} characters"
    if len(password) > BYTES_MAX or len(_encode(password)) > BYTES_MAX:
        return TOO_LONG
    return None


def hash_password(password: str) -> str:
    """Return the hash in PHC string format."""
    salt = secrets.token_bytes(16)
    hasher = _argon2().Argon2id(salt=salt, length=32, iterations=2, lanes=1, memory_cost=19_456)
    return str(hasher.derive_phc_encoded(_encode(password)))


def is_password(password: str, hashed: str) -> bool:
    """Return whether the password matches the hash. The check takes just as long if the hash is empty."""
    from cryptography.exceptions import InvalidKey  # noqa: PLC0415

    if len(password) > BYTES_MAX:
        return False
    try:
        _argon2().Argon2id.verify_phc_encoded(_encode(password), hashed or _NOBODY)
    except InvalidKey:
        return False
    return bool(hashed)


def _encode(password: str) -> bytes:
    """Return the same bytes for the same text from any keyboard, without spaces around it (RFC 8265)."""
    return unicodedata.normalize("NFC", password.strip()).encode("utf-8", "surrogateescape")


def _argon2() -> Any:
    """Import Argon2 only when it is used, because it needs cryptography 45 and OpenSSL 3.2."""
    from cryptography.hazmat.primitives.kdf import argon2  # noqa: PLC0415

    return argon2
