"""The account page: a user's own password and sessions, and for administrators all users."""

from functools import partial
from shlex import quote

from starlette.responses import Response

from node.api.auth.authentication import find_user_by_password, require_scope
from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, redirect_after, render_page
from node.api.dashboard.login import count_attempt
from node.api.dashboard.preview import propose_or_preview, read_scopes
from node.api.http.http_types import Compute, Proposal, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.responses import write_response
from node.api.v1.rows import format_time
from node.api.v1.tokens import has_no_other_way
from node.api.v1.users import USERS
from node.state.apply.users import USER
from node.state.model.command import Command
from node.state.model.command_types import Delete, PutUser, RevokeUserTokens
from node.util.passwords import hash_password, password_problem

PATH = "/account"


@page(PATH)
def get_account(context: ApiContext, request: Request) -> Response:
    """Show the client's sessions, and to administrators the users."""
    identity, state = request.identity, context.state()
    user = state.users.get(identity.user)
    # A session is stored as a token without scopes.
    sessions = [token for token in user.tokens if not token.spec.scopes] if user is not None else []
    return render_page(
        "account.html.j2", context, request, part="account", command="qdns user list",
        user=identity.user, scopes=identity.scopes,
        has_password=user is not None and bool(user.password),
        sessions=[
            {"started_at": format_time(session.at_ms), "ends_at": format_time(session.spec.expires_ms)}
            for session in reversed(sessions)
            if session.spec.expires_ms > context.cluster.now_ms()
        ],
        users=USERS.show_all(context, context.state()) if identity.has_scope("cluster:admin") else [],
    )  # fmt: skip


@form(PATH, "read")
def post_account(context: ApiContext, request: Request) -> Reply:
    """Change the client's password, end sessions, or manage users.

    No limit that a stolen session can use up may prevent the first two. Both end the client's session, and log-ins are limited.
    """
    sent, user = request.form, request.identity.user
    match sent.get("action"):
        case "password":
            return Compute(partial(_change_password, context, request), kind="passwords")
        case "log-out":
            return _propose(RevokeUserTokens(sent.get("user", user)))
        case "put-user":
            return Compute(partial(_put_user, context, request), kind="passwords")
        case "delete-user":
            keeps_administrator = has_no_other_way(context, request)
            return _preview(context, request, USER.delete(sent.get("user", ""), force=not keeps_administrator))
        case action:
            raise Problem("bad_request", f"{action!r} is not an action of this page")


def _propose(command: Command) -> Proposal:
    return redirect_after(Proposal(command, write_response), PATH)


def _change_password(context: ApiContext, request: Request) -> Proposal:
    """Change the client's password, which ends all sessions."""
    user = find_user_by_password(context, request, request.identity.user, request.form.get("current", ""))
    if user is None:
        raise invalid_body([("/current", "this is not your password")])
    count_attempt(context, f"to log in as {user.name}")
    request.is_confirmed = True  # the current password is the confirmation
    return _propose(PutUser(user.name, password=_read_password(request), if_index=user.index))


def _read_password(request: Request) -> str:
    password = request.form.get("password", "")
    problem = password_problem(password)
    if problem is not None:
        raise invalid_body([("/password", problem)])
    return hash_password(password)


def _put_user(context: ApiContext, request: Request) -> Proposal | Response:
    """Create or change a user; empty fields keep what is there."""
    require_scope(request.identity, "cluster:admin")  # else any session could set a password
    sent = request.form
    scopes = read_scopes(sent) or None
    password = _read_password(request) if sent.get("password") else None
    keeps_administrator = has_no_other_way(context, request)
    return _preview(
        context,
        request,
        PutUser(sent.get("user", ""), scopes, password, keeps_administrator=keeps_administrator),
    )


def _preview(context: ApiContext, request: Request, command: PutUser | Delete) -> Proposal | Response:
    name = request.form.get("user", "")
    user = context.state().users.get(name)
    before = user.scopes if user else ()
    if isinstance(command, Delete):
        verb = "delete"
        details = [f"-{scope}" for scope in before]
    else:
        verb = "change" if user else "create"
        after = command.scopes or before
        details = [f"-{scope}" for scope in before if scope not in after]
        details += [f"+{scope}" for scope in after if scope not in before]
    return propose_or_preview(
        context, request, Proposal(command, write_response), part="account", next_path=PATH,
        title=f"{verb.capitalize()} user {name}", command=f"qdns user {verb} {quote(name)}",
        details=details,
        no_undo="The cluster keeps no previous passwords or sessions.",
    )  # fmt: skip
