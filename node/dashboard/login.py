"""Log-in, log-out and the static files of the dashboard."""

import re
import secrets
import time
from collections.abc import Callable
from functools import partial
from urllib.parse import parse_qs

import msgspec
import structlog
from starlette.responses import RedirectResponse, Response

from node.api.auth import authentication
from node.api.auth.authentication import BadToken
from node.api.auth.token_sessions import SESSION_MS, end_token_session, start_token_session
from node.api.auth.totp import WrongCode, use_code
from node.api.context import ATTEMPTS_MAX, ApiContext
from node.api.http.http_types import Compute, Identity, Proposal, Reply, Request
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.certificates.files import BadCertificate, read_certificates
from node.dashboard.layout import as_sentence, render_login, render_problem_page, render_template, static_file
from node.state.model.command_types import AddUserToken, PutUser, RevokeUserTokens
from node.state.state import State, UserState
from node.zone.dnssec.keys import CannotDecrypt, Keyring

logger = structlog.get_logger()
_COOKIE_FLAGS = "Path=/; HttpOnly; SameSite=Strict"
OWN_PAGE = re.compile(r"/(?![/\\])[\x21-\x7e]{0,2000}")
"""Matches a path on this site. Two leading slashes are refused, because they would name another site."""
_LINKED_PAGE = re.compile(r"/nodes|/activity\?at=[0-9]{1,20}|/services/[\w.%-]{1,1000}", re.ASCII)
"""The pages of ``node.notify.links``. Any site can open them with the user's session, so they must change nothing."""
_ENDING_SESSIONS = {"user": "choose Log out everywhere on your account page", "token": "revoke your token"}
TICKET_MS = 300_000
_TICKET = b"login ticket"


class _Ticket(msgspec.Struct):
    """Proof of a right password, which the form for the code carries. Only this process can encrypt and read it."""

    user: str
    index: int
    """The version of the user, so a new password makes it invalid."""
    expires_ms: int


@Route("GET", "/static/{name}", None, documented=False)
def get_static(_context: ApiContext, request: Request) -> Response:
    """Return a static file of the dashboard."""
    response = static_file(request.values["name"])
    if response is None:
        raise Problem("not_found", "there is no such file")
    return response


@Route("GET", "/ca.pem", None, documented=False, answers_early=True)
def get_ca(context: ApiContext, _request: Request) -> Response:
    """Return the CA certificates of the API. ``qdns login`` shows their fingerprints before it trusts them."""
    from cryptography.hazmat.primitives.serialization import Encoding  # noqa: PLC0415

    if context.file.ca is None:
        raise Problem("not_found", "[api] tls has no ca")
    try:
        certificates = read_certificates(context.file.ca)
    except BadCertificate:
        raise Problem("not_found", "this node cannot read its CA certificates", "qdns config check") from None
    # The file itself is not sent: it could also contain a key.
    content = b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
    return Response(content, media_type="application/x-pem-file")


@Route("GET", "/login", None, documented=False)
def open_login(context: ApiContext, request: Request) -> Response:
    """Show the form after a change of the password, or after a log-out that did not end its session.

    A typed or bookmarked address leads to Home, which shows the form if there is no session.
    """
    if "new-password" in request.query:
        sentence = "Log in with your new password."
        return render_login(Problem("unauthorized", sentence), context.state(), sentence, "ok")
    if remedy := _ENDING_SESSIONS.get(request.query.get("still-valid", "")):
        sentence = (
            "This browser is logged out, but your session is still valid: ending it needs a majority of the nodes. "
            f"It expires within {SESSION_MS // 3_600_000} hours. "
            f"To end it sooner, {remedy} once the cluster works again."
        )
        problem = Problem("unauthorized", sentence)
        problem.members["quorum"] = context.cluster.status().has_quorum
        if context.state().oidc:
            problem.members["login"] = "/login/oidc"
        return render_login(problem, context.state(), sentence, "warn")
    return RedirectResponse("/", 303)


@Route("GET", "/open", None, documented=False)
def open_linked_page(_context: ApiContext, request: Request) -> Response:
    """Open the page that a notification links to.

    A redirect would still belong to the site of the chat, and the browser would not send the session's cookie.
    """
    page = request.query.get("page", "")
    target = page if _LINKED_PAGE.fullmatch(page) else "/"
    return Response("Opening the dashboard.", media_type="text/plain", headers={"Refresh": f"0; url={target}"})


def _render_login_problem(problem: Problem, state: State) -> Response:
    """Show the form again. It offers a token if the node could not store the session of a user."""
    if problem.code == "not_ready":
        sentence = "This node is starting. Try again in a moment, or use another node."
    elif problem.code in ("too_many", "busy"):
        sentence = as_sentence(problem.detail)
    elif problem.status == 503:
        sentence = ""
        problem.members["quorum"] = False
    else:
        return render_problem_page(problem, state)
    return render_login(problem, state, sentence, "bad")


@Route("POST", "/login", None, render_problem=_render_login_problem, documented=False)
def log_in(context: ApiContext, request: Request) -> Reply:
    """Start a session of a user or of a token; only the dashboard uses the cookie."""
    try:
        fields = parse_qs(request.body.decode("utf-8", "replace"), max_num_fields=10)
    except ValueError:
        raise Problem("bad_request", "this is not the form to log in") from None
    user, password, secret = (fields.get(key, [""])[0].strip() for key in ("user", "password", "token"))
    request.login_fields = {"user": user, "page": asked_page(request, fields.get("page", [""])[0])}
    if "ticket" in fields:
        return _log_in_with_code(context, request, fields["ticket"][0], fields.get("code", [""])[0])
    if user:
        return Compute(partial(_log_in_user, context, request, user, password), kind="passwords")
    identity = authentication.find_identity(context, secret)
    if identity is None or identity.is_session:  # else a stolen session could confirm its own requests
        raise BadToken("unauthorized", "Unknown or expired token.")
    return _log_in_token(context, request, secret, identity.name)


async def _log_in_token(context: ApiContext, request: Request, token: str, name: str) -> Response:
    return _enter(request, await start_token_session(context, token, name))


def _log_in_user(context: ApiContext, request: Request, name: str, password: str) -> Proposal | Response:
    user = authentication.find_user_by_password(context, request, name, password)
    if user is None:
        raise BadToken("unauthorized", "Wrong name or password.")
    count_attempt(context, f"to log in as {name}")
    if user.totp is None:
        return start_session(context, request, user, partial(_enter, request))
    ticket = _Ticket(user.name, user.index, context.cluster.now_ms() + TICKET_MS)
    return _ask_for_code(request, Keyring(context.form_key).encrypt(_TICKET, msgspec.json.encode(ticket)).hex())


def _ask_for_code(request: Request, sealed_ticket: str, error: str = "") -> Response:
    fields = {"ticket": sealed_ticket, **request.login_fields}
    return render_template("login_code.html.j2", status_code=401, fields=fields, error=error)


async def _log_in_with_code(
    context: ApiContext, request: Request, sealed_ticket: str, code: str
) -> Proposal | Response:
    expired = BadToken("unauthorized", "This login has expired. Enter your password again.")
    try:
        text = Keyring(context.form_key).decrypt(_TICKET, bytes.fromhex(sealed_ticket))
    except CannotDecrypt, ValueError:
        raise expired from None
    ticket = msgspec.json.decode(text, type=_Ticket)
    user = context.state().users.get(ticket.user)
    if user is None or user.index != ticket.index or context.cluster.now_ms() >= ticket.expires_ms:
        raise expired
    try:
        await use_code(context, request, user, code)
    except WrongCode as problem:
        return _ask_for_code(request, sealed_ticket, problem.detail)
    return start_session(context, request, user, partial(_enter, request))


def start_session(
    context: ApiContext,
    request: Request,
    user: UserState,
    respond: Callable[[str], Response],
    account: PutUser | None = None,
) -> Proposal:
    """Propose a session of an authenticated user; ``respond`` takes its secret.

    ``account`` creates or changes the user first, as the identity provider wants it.
    """
    # Empty scopes mark the token as a session.
    secret, token = authentication.new_user_token(
        user.name, secrets.token_hex(8), (), context.cluster.now_ms() + SESSION_MS
    )
    # The route needs no token, so the dispatcher has not set an identity. The command is checked and audited as
    # this user's.
    request.identity = Identity(user.name, user.scopes, is_from_log=True, user=user.name)
    # With the user's index, the log refuses the session if the password was changed while it was being checked.
    command = AddUserToken(user.name, token, user.index if account is None else None, account)
    return Proposal(command, lambda _state, _accepted: respond(secret))


def count_attempt(context: ApiContext, what: str, limit: int = ATTEMPTS_MAX) -> None:
    """Count an attempt, such as ``to log in as alice``. Raises ``Problem`` after ``limit`` in a minute.

    Otherwise somebody who may only read could push everything out of the event list and the audit log.
    """
    attempts = context.login_attempts
    now_s = time.monotonic()
    wait_s = attempts.wait_s(what, now_s, limit)
    if wait_s:
        raise authentication.too_many_logins(what, wait_s)
    attempts.add(what, now_s)


def _enter(request: Request, secret: str) -> Response:
    cookie = login_cookie(secret, is_https=is_https(request))
    return RedirectResponse(request.login_fields["page"], 303, {"Set-Cookie": cookie})


def login_cookie(secret: str, *, is_https: bool) -> str:
    """Return the cookie that holds a session."""
    return f"{authentication.COOKIE}={secret}; {_COOKIE_FLAGS}{'; Secure' if is_https else ''}"


def is_https(request: Request) -> bool:
    """Return whether the browser uses TLS. Behind a proxy, only the browser knows this."""
    page = authentication.own_url(request, "origin") or authentication.own_url(request, "referer")
    return request.is_tls or (page is not None and page.scheme == "https")


def asked_page(request: Request, remembered: str = "") -> str:
    """Return the page that showed the login form. After a refusal that is /login, so the form remembers the first."""
    if OWN_PAGE.fullmatch(remembered):
        return remembered
    came_from = authentication.own_url(request, "referer")
    if came_from is None:
        return "/"
    path = came_from.path + (f"?{came_from.query}" if came_from.query else "")
    if OWN_PAGE.fullmatch(path) and not came_from.path.startswith("/login"):
        return path
    return "/"


@Route("POST", "/logout", None, render_problem=render_problem_page, documented=False)
async def log_out(context: ApiContext, request: Request) -> Response:
    """End the session and delete the cookie. Without a quorum, only the cookie is deleted, and the page says so."""
    secret = authentication.cookie_secret(request) or ""
    path = "/" if await end_token_session(context, secret) else "/login?still-valid=token"
    identity = authentication.find_identity(context, secret)
    if identity is not None and identity.user:
        request.identity = identity
        try:
            await request.submit(
                request, RevokeUserTokens(identity.user, (authentication.session_name(secret),)), None
            )
        except Problem as problem:
            logger.warning("logout.failed", user=identity.user, detail=problem.detail)
            path = "/login?still-valid=user"
    return leave(path)


def leave(path: str) -> Response:
    """Delete the cookie of a session that has ended, and go to a page."""
    return RedirectResponse(path, 303, {"Set-Cookie": f"{authentication.COOKIE}=; {_COOKIE_FLAGS}; Max-Age=0"})
