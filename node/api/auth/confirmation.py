"""A session alone cannot give access that outlives it: the person must confirm such a request.

The confirmation is what the session began with: the token, or the password with a code of its second factor, if
it has one. It comes with the request and counts only for that one, so there is no time in which a stolen
session has more rights. Users of an identity provider log in there again. Their browser then gets a second
cookie for a few minutes, which is useless without the session.

The dispatcher calls ``confirm`` before the handler if a secret came with the request, and ``require_confirmation`` for
each command. Handlers that give access without a command, such as the download of a backup, call it themselves. Clients
that send a token never confirm: the token already outlives any session.
"""

import hashlib
import hmac
import time
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from node.api.auth.authentication import find_user_by_password, read_cookie, request_secret, too_many_logins
from node.api.auth.authorization import needed_scopes
from node.api.auth.check_permissions import has_privileged_probe
from node.api.auth.token_sessions import find_token_session, hash_secret
from node.api.auth.totp import WrongCode, use_code
from node.api.context import ApiContext
from node.api.http.http_types import Identity, Request
from node.api.http.problem_details import ConfirmationMethod, Unconfirmed
from node.state.all_kinds import KINDS
from node.state.apply.tokens import TOKEN
from node.state.apply.users import USER
from node.state.model.command import Command, CommitImport, steps_of
from node.state.model.command_types import Delete, Put
from node.state.state import State, UserState

HEADER = "qdns-confirmation"
CODE_HEADER = "qdns-confirmation-code"
COOKIE = "qdns_confirmed"
COOKIE_S = 300
logger = structlog.get_logger()


def gives_access(context: ApiContext, identity: Identity, command: Command) -> bool:
    """Return whether a command can let somebody read or change data after the session has ended."""
    state = context.state().whole
    # Such a probe keeps running after the session, and could send a node's secrets to an address of a thief.
    if identity.has_scope("cluster:admin") and has_privileged_probe(context, command, state):
        return True
    steps = steps_of(command)
    deletions = [step for step in steps if isinstance(step, Delete) and step.kind in (TOKEN.name, USER.name)]
    deleted = {KINDS[step.kind].decode_key(step.key) for step in deletions}
    if deleted and not context.file.tokens and deleted >= {*state.tokens, *state.users}:
        return True  # then all clients on the machine are administrators, and so are those of a reverse proxy
    return any(_step_gives_access(step, state) for step in steps)


def _step_gives_access(command: Command, state: State) -> bool:
    if isinstance(command, Put | Delete):
        return command.verb in KINDS[command.kind].needs_confirmation
    if isinstance(command, CommitImport) and command.signing:
        return True  # an old backup may have a key that the sender knows
    if command.gives_access is not None:
        return command.gives_access
    # A command that does not declare it is assumed to give access if only an administrator may send it.
    return any(need.word == "cluster:admin" for need in needed_scopes(command, state))


def missing_confirmation(context: ApiContext, request: Request) -> ConfirmationMethod | None:
    """Return how the client would have to confirm the request; None if it has, or has no session."""
    if not request.identity.is_session or request.is_confirmed:
        return None
    user = context.state().whole.users.get(request.identity.user)
    if user is None:  # the session of a token has no user
        return "token"
    if not user.subject:  # only users of an identity provider have one
        return "password and code" if user.totp else "password"
    return None if _has_logged_in_again(context, request, user) else "oidc"


def require_confirmation(context: ApiContext, request: Request, command: Command | None = None) -> None:
    """Refuse a session without a confirmation, unless the command gives no access. Raises ``Unconfirmed``."""
    method = missing_confirmation(context, request)
    if method is not None and (command is None or gives_access(context, request.identity, command)):
        raise Unconfirmed(method)


async def confirm(
    context: ApiContext,
    request: Request,
    run: Callable[[Callable[[], UserState | None]], Awaitable[UserState | None]],
) -> None:
    """Check the confirmation that came with a request, if any, with the limits of a log-in. Raises ``Problem``.

    ``run`` calls a function in the thread for passwords.
    """
    secret = request.confirmation or request.headers.get(HEADER, "")
    method = missing_confirmation(context, request) if secret else None
    if method is None:
        return
    if method == "oidc":
        raise Unconfirmed(method)  # such a user has no password here; only the cookie confirms
    user = await run(partial(_check_secret, context, request, method, secret))
    if user is not None and user.totp is not None:
        code = request.confirmation_code or request.headers.get(CODE_HEADER, "")
        if not code:
            raise Unconfirmed("password and code")
        try:
            await use_code(context, request, user, code)
        except WrongCode as problem:
            raise Unconfirmed("password and code", error=problem.detail) from None
    request.is_confirmed = True


def _check_secret(
    context: ApiContext, request: Request, method: ConfirmationMethod, secret: str
) -> UserState | None:
    """Return the user of a right password, or None for a right token. Raises ``Problem``."""
    attempts = context.login_attempts
    now_s = time.monotonic()
    wait_s = attempts.wait_s(request.network, now_s)
    if wait_s:
        raise too_many_logins(f"from {request.network}", wait_s)
    if method == "token":
        session = find_token_session(context, request_secret(request) or "")
        if session is not None and hmac.compare_digest(hash_secret(secret), session.token_sha256):
            return None
    elif user := find_user_by_password(context, request, request.identity.user, secret):
        return user
    attempts.add(request.network, now_s)
    logger.warning("login.failed", client=request.client, path=request.path)
    noun = "token" if method == "token" else "password"
    raise Unconfirmed(method, error=f"this is not the {noun} you logged in with")


def confirmation_cookie(context: ApiContext, user: UserState, *, is_https: bool) -> str:
    """Return the cookie of a user who has just logged in at the identity provider again."""
    expires_ms = str(context.cluster.now_ms() + COOKIE_S * 1000)
    flags = f"Path=/; HttpOnly; SameSite=Strict; Max-Age={COOKIE_S}{'; Secure' if is_https else ''}"
    return f"{COOKIE}={expires_ms}.{_sign(context, user, expires_ms)}; {flags}"


def _has_logged_in_again(context: ApiContext, request: Request, user: UserState) -> bool:
    expires_ms, _, signature = (read_cookie(request, COOKIE) or "").partition(".")
    is_ours = hmac.compare_digest(signature.encode(), _sign(context, user, expires_ms).encode())
    # The signature is checked first, so ``int`` only reads a text that this node wrote.
    return is_ours and context.cluster.now_ms() < int(expires_ms)


def _sign(context: ApiContext, user: UserState, expires_ms: str) -> str:
    """Return the signature of a confirmation cookie; it is valid only in this process."""
    # CSRF tokens have the same key and begin with a name. The empty first field keeps them from passing as signatures.
    fields = ("", user.name, user.subject, expires_ms)
    return hmac.new(context.form_key, "\0".join(fields).encode(), hashlib.sha256).hexdigest()
