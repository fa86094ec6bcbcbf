"""Sessions of people who logged in to the dashboard with a token.

The cookie must not hold the token itself: a stolen one would outlive the log-out. A session is in the log, so all nodes
accept it. If the log does not take it, it is valid on one node until that stops: people need the dashboard most when
there is no quorum.
"""

import hashlib
import secrets
import time

import structlog

from node.api.context import ApiContext
from node.state.apply.tokens import with_session
from node.state.model.command_types import AddTokenSession, EndTokenSession
from node.state.shares import owner_of
from node.state.state import Accepted, TokenSession
from raft.proposal import Committed

SESSION_MS = 12 * 3_600_000
_TIMEOUT_S = 4.0
logger = structlog.get_logger()


async def start_token_session(context: ApiContext, token: str, name: str) -> str:
    """Return the secret of a new session for a valid token. The secret contains the token's name."""
    secret = f"qdns_{name}_{secrets.token_hex(32)}"
    now_ms = context.cluster.now_ms()
    session = TokenSession(hash_secret(secret), hash_secret(token), now_ms + SESSION_MS)
    attempts = context.login_attempts
    attempt_key = f"to log in with {owner_of(name)}"
    now_s = time.monotonic()
    if not attempts.wait_s(attempt_key, now_s):  # else a token that may only read could keep the log busy
        attempts.add(attempt_key, now_s)
        if await _commit(context, AddTokenSession(session.sha256, session.token_sha256, session.expires_ms)):
            return secret
    # There is no quorum, or there were too many log-ins: only this node knows the session.
    context.local_sessions.by_hash = with_session(context.local_sessions.by_hash, session, now_ms)
    return secret


def find_token_session(context: ApiContext, secret: str) -> TokenSession | None:
    """Return the session with this secret, unless it has ended."""
    sha256 = hash_secret(secret)
    session = context.state().whole.token_sessions.get(sha256) or context.local_sessions.by_hash.get(sha256)
    return session if session is not None and context.cluster.now_ms() < session.expires_ms else None


async def end_token_session(context: ApiContext, secret: str) -> bool:
    """End the session with this secret, if any. Return False if it stays valid: one in the log needs a quorum."""
    sha256 = hash_secret(secret)
    local = context.local_sessions
    if sha256 in local.by_hash:
        local.by_hash = local.by_hash.delete(sha256)
    if sha256 in context.state().whole.token_sessions and not await _commit(context, EndTokenSession(sha256)):
        logger.warning("logout.failed", detail="the session of a token stays valid: there is no quorum")
        return False
    return True


async def _commit(context: ApiContext, command: AddTokenSession | EndTokenSession) -> bool:
    if not context.cluster.status().has_quorum:
        return False
    outcome = await context.main_loop.run(
        context.cluster.propose(command, actor=context.node, reason="", timeout_s=_TIMEOUT_S, request_id=None)
    )
    return isinstance(outcome, Committed) and isinstance(outcome.result, Accepted)


def hash_secret(secret: str) -> bytes:
    """Return the SHA-256 of a token or session."""
    return hashlib.sha256(secret.encode()).digest()
