"""The second factor of a password: codes of an authenticator app (TOTP, RFC 6238).

The node that gets a code compares it, and then proposes ``TryTotpCode``, whether it is right or wrong. The
client learns the result only after the commit. So all nodes share one count of wrong codes, a code works once
in the whole cluster, and a node without a quorum cannot be used for guessing.
"""

import hmac
from math import ceil

import structlog

from node.api.auth.authentication import too_many_logins
from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem, outcome_problem
from node.api.table_sealing import cannot_encrypt
from node.state.model.command_types import TryTotpCode, purpose
from node.state.state import Accepted, UserState
from node.util.shell import quote_word
from node.zone.dnssec.keys import CannotDecrypt
from raft.proposal import Committed

STEP_MS = 30_000
TIMEOUT_S = 4.0
_USED = "this code has already been used; wait for the next one"
logger = structlog.get_logger()


class WrongCode(Problem):
    """A code is wrong, or has been used."""

    def __init__(self, detail: str = "wrong code; enter the one that your authenticator app shows now") -> None:
        super().__init__("forbidden", detail)


def new_secret() -> str:
    """Return 160 random bits in base32."""
    import pyotp  # noqa: PLC0415 - few nodes need its memory

    return pyotp.random_base32()


def qr_code(secret: str, user: str, cluster: str) -> str:
    """Return the picture that an authenticator app scans, as a ``data:`` URL."""
    import pyotp  # noqa: PLC0415
    import segno  # noqa: PLC0415

    address = pyotp.TOTP(secret).provisioning_uri(user, issuer_name=f"quorumdns {cluster}")
    return segno.make_qr(address).svg_data_uri(light="white", omitsize=True)


def seal_secret(context: ApiContext, user: str, secret: str) -> bytes:
    """Encrypt a secret for the log; it is useless for another user. Raises ``Problem``."""
    try:
        return context.cluster.keyring.encrypt(purpose("totp", user), secret.encode())
    except CannotDecrypt as error:
        raise cannot_encrypt(error) from None


def find_step(secret: str, code: str, now_ms: int) -> int | None:
    """Return the time step of a code, or None. It may be one step early or late (RFC 6238 section 5.2)."""
    import pyotp  # noqa: PLC0415

    digits = "".join(code.split()).encode("ascii", "replace")  # apps show "123 456"
    generator = pyotp.HOTP(secret)
    now = now_ms // STEP_MS
    steps = [
        step for step in (now - 1, now, now + 1) if hmac.compare_digest(generator.at(step).encode(), digits)
    ]
    return max(steps, default=None)


async def use_code(context: ApiContext, request: Request, user: UserState, code: str) -> None:
    """Use up a code of a user whose password was right. Raises ``WrongCode``, or another ``Problem``."""
    assert user.totp is not None
    _require_unlocked(context, user)
    try:
        secret = context.cluster.keyring.decrypt(purpose("totp", user.name), user.totp.sealed).decode()
    except CannotDecrypt as error:
        hint = (
            f"use another node, or ask an administrator for: qdns user set {quote_word(user.name)} --reset-totp"
        )
        raise Problem("conflict", f"this node cannot check your code: {error}", hint) from None
    step = find_step(secret, code, context.cluster.now_ms())
    if step is not None and step <= user.totp.used_step:
        raise WrongCode(_USED)
    outcome = await context.main_loop.run(
        context.cluster.propose(
            TryTotpCode(user.name, step, user.index),
            actor=user.name,
            reason="",
            timeout_s=TIMEOUT_S,
            request_id=None,
        )
    )
    if not isinstance(outcome, Committed):
        raise outcome_problem(outcome)
    if step is not None and isinstance(outcome.result, Accepted):
        return
    logger.warning("login.wrong_code", user=user.name, client=request.client, path=request.path)
    # One answer for a wrong code and a refused one: else guesses that arrive during a lock would learn which is right.
    raise WrongCode


def _require_unlocked(context: ApiContext, user: UserState) -> None:
    assert user.totp is not None
    wait_ms = user.totp.locked_until_ms - context.cluster.now_ms()
    if wait_ms > 0:
        raise too_many_logins(f"with wrong codes for {user.name}", ceil(wait_ms / 1000))
