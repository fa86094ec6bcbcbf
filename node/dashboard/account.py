"""The account page: a user's own password, second factor and sessions."""

from functools import partial

from starlette.responses import Response

from node.api.auth import totp
from node.api.auth.authentication import request_secret, session_name
from node.api.auth.confirmation import missing_confirmation, require_confirmation
from node.api.context import ApiContext
from node.api.http.http_types import Compute, Proposal, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.responses import write_response
from node.api_types.field_types import Row
from node.api_types.times import format_time
from node.dashboard.layout import form, page, render_page
from node.dashboard.login import count_attempt, leave
from node.dashboard.results import redirect_after
from node.dashboard.roles import role_of
from node.dashboard.sent_forms import form_token
from node.state.model.command_types import PutUser, RevokeUserTokens
from node.state.state import UserState
from node.util.passwords import hash_password, password_problem
from node.zone.dnssec.keys import CannotDecrypt, Keyring

PATH = "/account"


@page(PATH, accepts_zone_scopes=True)
def get_account(context: ApiContext, request: Request) -> Response:
    """Show the client's role, second factor and sessions."""
    identity = request.identity
    state = context.state()
    user = state.users.get(identity.user)
    # A session is stored as a token without scopes.
    sessions = [token for token in user.tokens if not token.spec.scopes] if user is not None else []
    has_password = user is not None and bool(user.password) and not user.subject
    wants_setup = "two-factor" in request.query or "pending" in request.form
    return render_page(
        "account.html.j2",
        context,
        request,
        part="account",
        command="qdns user list",
        user=identity.user,
        role=role_of(identity.scopes),
        has_password=has_password,
        has_totp=user is not None and user.totp is not None,
        setup=_setup(context, request) if has_password and wants_setup else None,
        confirmation=missing_confirmation(context, request),
        sessions=[
            {
                "started_at": format_time(session.at_ms),
                "ends_at": format_time(session.spec.expires_ms),
                "is_own": session.spec.name == _own_session(request),
            }
            for session in reversed(sessions)
            if session.spec.expires_ms > context.cluster.now_ms()
        ],
    )


def _setup(context: ApiContext, request: Request) -> Row:
    """Return a new secret for an authenticator app.

    After a wrong code, return the same secret again, because the app has already stored it.
    """
    totp.seal_secret(
        context, request.identity.user, ""
    )  # a node that cannot store it says so before the user scans it
    pending = _pending_secret(context, request)
    secret = pending or totp.new_secret()
    return {
        "is_replaced": "pending" in request.form and not pending,
        "secret": secret,
        "qr_code": totp.qr_code(secret, request.identity.user, context.cluster_name),
        "pending": Keyring(context.form_key).encrypt(_pending_purpose(context, request), secret.encode()).hex(),
    }


def _pending_secret(context: ApiContext, request: Request) -> str:
    """Return the secret that this node has shown to this session; empty after a restart or a new login."""
    try:
        sealed = bytes.fromhex(request.form.get("pending", ""))
        return Keyring(context.form_key).decrypt(_pending_purpose(context, request), sealed).decode()
    except CannotDecrypt, ValueError:
        return ""


def _pending_purpose(context: ApiContext, request: Request) -> bytes:
    return f"totp {form_token(context, request)}".encode()


# A stolen session must not use up the quota that its user needs to end it.
@form(PATH, "read", accepts_zone_scopes=True, counts_for_quota=False)
def post_account(context: ApiContext, request: Request) -> Reply:
    """Change the client's password or second factor, or end all sessions.

    This form does not count towards the quota, because a stolen session could use that up and so prevent a new
    password or a log-out. Both of these end the client's session, and log-ins have a limit of their own.
    """
    match request.form.get("action"):
        case "password":
            return Compute(partial(_change_password, context, request), kind="passwords")
        case "totp-on":
            return _turn_on_totp(context, request)
        case "totp-off":
            return _change_totp(request, _confirmed_user(context, request), b"", 0)
        case "log-out":
            return Proposal(RevokeUserTokens(request.identity.user), lambda _state, _accepted: leave("/"))
        case action:
            raise Problem("bad_request", f"{action!r} is not an action of this page")


def _confirmed_user(context: ApiContext, request: Request) -> UserState:
    """Return the client's user, who has just entered the password and, if there is one, a code. Raises ``Problem``."""
    user = context.state().users.get(request.identity.user)
    if user is None or user.subject:
        raise Problem("forbidden", "only users who log in with a password can do this")
    # A new password ends the session. So if this version of the user has it, the confirmation was for this version.
    if all(row.spec.name != _own_session(request) for row in user.tokens):
        raise Problem("unauthorized", "your session has ended")
    require_confirmation(context, request)  # first, so that a stolen session cannot use up the limit
    count_attempt(context, f"to log in as {user.name}")
    return user


def _own_session(request: Request) -> str:
    return session_name(request_secret(request) or "")


def _change_password(context: ApiContext, request: Request) -> Proposal:
    """Change the client's password, which ends all sessions."""
    user = _confirmed_user(context, request)
    command = PutUser(user.name, password=read_password(request), if_index=user.index)
    return Proposal(command, lambda _state, _accepted: leave("/login?new-password=1"))


def _turn_on_totp(context: ApiContext, request: Request) -> Proposal:
    user = _confirmed_user(context, request)
    secret = _pending_secret(context, request)
    if not secret:
        raise Problem("bad_request", "this form has expired")
    step = totp.find_step(secret, request.form.get("code", ""), context.cluster.now_ms())
    if step is None:
        raise invalid_body([("/code", "wrong code; enter the one that the app shows now")])
    return _change_totp(request, user, totp.seal_secret(context, user.name, secret), step)


def _change_totp(request: Request, user: UserState, sealed: bytes, step: int) -> Proposal:
    """Set or remove the second factor, which ends all other sessions."""
    command = PutUser(
        user.name, if_index=user.index, totp=sealed, totp_step=step, kept_session=_own_session(request)
    )
    message = f"Two-factor authentication is {'on' if sealed else 'off'}."
    return redirect_after(Proposal(command, write_response), PATH, message)


def read_password(request: Request) -> str:
    """Return the hash of the new password in a form. Raises ``Problem``. Call it in the thread for passwords."""
    password = request.form.get("password", "")
    problem = password_problem(password)
    if problem is not None:
        raise invalid_body([("/password", problem)])
    return hash_password(password)
