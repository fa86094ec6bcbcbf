"""API tokens and their headers."""

import hashlib
from typing import Any

SECRET = "qdns_ci_" + "5" * 64
ADMIN = "qdns_admin_" + "6" * 64


def digest_of(secret: str) -> str:
    """Return the hash of a secret in hexadecimal."""
    return hashlib.sha256(secret.encode()).hexdigest()


def body(*scopes: str, secret: str = SECRET, **more: Any) -> dict[str, Any]:
    """Return the body of a request that creates a token."""
    return {"sha256": digest_of(secret), "scopes": list(scopes), **more}


def bearer(secret: str) -> dict[str, str]:
    """Return the headers that send a secret as a bearer token."""
    return {"Authorization": f"Bearer {secret}"}
