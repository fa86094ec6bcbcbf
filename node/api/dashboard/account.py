"""The page with the own password, sessions and tokens, and for administrators the users."""

from functools import partial

from starlette.responses import Response

from node.api.authentication import new_user_token, require_scope
from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, redirect_after, render_page
from node.api.dashboard.login import count_attempt, find_user_by_password
from node.api.http_types import Compute, Proposal, Reply, Request
from node.api.problem_details import Problem
from node.api.request_body import invalid_body
from node.api.rows import DAY_MS, format_time
from node.api.v1.responses import write_response
from node.api.v1.tokens import has_no_other_way, token_rows
from node.api.v1.users import user_rows
from node.passwords import hash_password, password_problem
from node.state.command import Command
from node.state.command_types import AddUserToken, DeleteUser, PutUser, RevokeUserTokens
from node.state.state import Accepted, State
from node.state.token_scopes import WORDS

PATH = "/account"
DAYS = ("30", "90", "365")
"""Durations of new tokens."""


@page(PATH)
def get_account(context: ApiContext, request: Request) -> Response:
    """Show the own sessions and tokens, and the users."""
    return _account_page(context, request)


def _account_page(context: ApiContext, request: Request, secret: str = "") -> Response:
    identity, state = request.identity, context.state()
    user = state.users.get(identity.user)
    sessions = [each for each in user.tokens if not each.token.scopes] if user is not None else []
    return render_page(
        "account.html.j2", context, request, part="account", command="qdns user list",
        user=identity.user, scopes=identity.scopes, new_secret=secret, scope_words=WORDS, days=DAYS,
        may_create=user is not None and not user.subject,
        has_password=user is not None and bool(user.password),
        sessions=[
            {"started_at": format_time(each.at_ms), "ends_at": format_time(each.token.expires_ms)}
            for each in reversed(sessions)
            if each.token.expires_ms > context.now_ms()
        ],
        tokens=[each for each in token_rows(context) if each["name"].startswith(f"{identity.user}/")],
        users=user_rows(context) if identity.has_scope("cluster:admin") else [],
    )  # fmt: skip


@form(PATH, "read")
def post_account(context: ApiContext, request: Request) -> Reply:
    """Change the own password, manage own tokens and sessions, or manage users."""
    sent, user = request.form, request.identity.user
    is_log_out = sent.get("action") == "log-out" and sent.get("user", user) == user
    if is_log_out or sent.get("action") in ("create-token", "revoke-token"):
        count_attempt(context, f"to change the account of {user}")
    match sent.get("action"):
        case "password":
            return Compute(partial(_change_password, context, request), kind="passwords")
        case "create-token":
            return _create_token(context, request)
        case "revoke-token":
            return _propose(RevokeUserTokens(user, (sent.get("name", ""),)))
        case "log-out":
            return _propose(RevokeUserTokens(sent.get("user", user)))
        case "put-user":
            return Compute(partial(_put_user, context, request), kind="passwords")
        case "delete-user":
            guarded = has_no_other_way(context, request)
            return _propose(DeleteUser(sent.get("user", ""), keeps_administrator=guarded))
        case action:
            raise Problem("bad_request", f"{action!r} is no action of this page")


def _propose(command: Command) -> Proposal:
    return redirect_after(Proposal(command, write_response), PATH)


def _change_password(context: ApiContext, request: Request) -> Proposal:
    """Change the own password, which ends all sessions."""
    user = find_user_by_password(context, request, request.identity.user, request.form.get("current", ""))
    if user is None:
        raise invalid_body([("/current", "this is not your password")])
    return _propose(PutUser(user.name, password=_read_password(request), if_index=user.index))


def _read_password(request: Request) -> str:
    password = request.form.get("password", "")
    problem = password_problem(password)
    if problem is not None:
        raise invalid_body([("/password", problem)])
    return hash_password(password)


def _create_token(context: ApiContext, request: Request) -> Proposal:
    """Create a token of the own user and show its secret once."""
    sent, user = request.form, request.identity.user
    scopes = _read_scopes(sent.get("scopes", ""))
    if not scopes:
        raise invalid_body([("/scopes", "enter at least one scope")])
    days = sent.get("days", "")
    if days not in ("", *DAYS):
        raise invalid_body([("/days", "choose a duration of the list")])
    expires_ms = context.now_ms() + int(days) * DAY_MS if days else 0
    secret, token = new_user_token(user, sent.get("name", ""), scopes, expires_ms)

    def answer(_state: State, _accepted: Accepted) -> Response:
        response = _account_page(context, request, secret)
        response.headers["Cache-Control"] = "no-store"
        return response

    return Proposal(AddUserToken(user, token), answer)


def _put_user(context: ApiContext, request: Request) -> Proposal:
    """Create or change a user; empty fields keep what is there."""
    require_scope(request.identity, "cluster:admin")  # else any session could set a password
    sent = request.form
    scopes = _read_scopes(sent.get("scopes", "")) or None
    password = _read_password(request) if sent.get("password") else None
    guarded = has_no_other_way(context, request)
    return _propose(PutUser(sent.get("user", ""), scopes, password, keeps_administrator=guarded))


def _read_scopes(text: str) -> tuple[str, ...]:
    return tuple(" ".join(each.split()) for each in text.split(";") if each.strip())
