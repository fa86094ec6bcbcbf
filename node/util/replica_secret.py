"""What a replica gets in place of ``[encryption] secret`` and ``[cluster] secret``.

The keys that answering needs are derived from this form: those for the private keys of zones and for DNS cookies. All
other keys are derived from the secret itself, which a replica cannot compute.
"""

import re

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

_PREFIX = b"replica:"
_FORM = re.compile(_PREFIX + rb"[0-9a-f]{64}")


def is_replica_secret(secret: bytes) -> bool:
    """Return whether a secret is a result of ``replica_secret``."""
    return _FORM.fullmatch(secret) is not None


def replica_secret(secret: bytes) -> bytes:
    """Return a replica's form of a secret, as text (HKDF, RFC 5869). That form itself is returned as it is."""
    if is_replica_secret(secret):
        return secret
    return _PREFIX + HKDF(SHA256(), 32, salt=None, info=b"quorumdns replica").derive(secret).hex().encode()
