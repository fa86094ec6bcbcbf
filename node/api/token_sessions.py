"""Sessions of people who logged in to the dashboard with a token.

The cookie must not hold the token itself: a stolen one would outlive the log-out. These sessions are not in the log, so
they also begin without a quorum. They are valid on one node, until it stops.
"""

import hashlib
import secrets
from dataclasses import dataclass

SESSION_MS = 12 * 3_600_000
SESSIONS_MAX = 100
"""For each token; a further one ends the oldest."""


@dataclass(frozen=True, slots=True)
class _Session:
    token_sha256: bytes
    expires_ms: int


class TokenSessions:
    """Sessions by the hash of their secret. Change it in the event loop only."""

    def __init__(self) -> None:
        self._sessions: dict[bytes, _Session] = {}

    def start(self, token: str, name: str, now_ms: int) -> str:
        """Return the secret of a new session for a valid token. Like that of a token, it has the name in it."""
        token_sha256 = hash_secret(token)
        sessions = {key: session for key, session in self._sessions.items() if now_ms < session.expires_ms}
        same_token = [key for key, session in sessions.items() if session.token_sha256 == token_sha256]
        if len(same_token) >= SESSIONS_MAX:
            del sessions[same_token[0]]
        secret = f"qdns_{name}_{secrets.token_hex(32)}"
        sessions[hash_secret(secret)] = _Session(token_sha256, now_ms + SESSION_MS)
        self._sessions = sessions
        return secret

    def find_token(self, secret: str, now_ms: int) -> bytes | None:
        """Return the SHA-256 of the token of a session; None if there is no such session."""
        session = self._sessions.get(hash_secret(secret))
        if session is None or now_ms >= session.expires_ms:
            return None
        return session.token_sha256

    def end(self, secret: str) -> None:
        """End a session, if there is one with this secret."""
        self._sessions.pop(hash_secret(secret), None)


def hash_secret(secret: str) -> bytes:
    """Return the SHA-256 of a token or session."""
    return hashlib.sha256(secret.encode()).digest()
