"""Log in at an OpenID Connect provider: authorization code flow with PKCE.

The browser keeps the state, nonce and code verifier in a cookie for a few minutes. Metadata and keys of the
provider are read for each log-in, so new keys are known at once.
"""

from collections.abc import Callable
from fnmatch import fnmatchcase
from functools import partial
from typing import Any
from urllib.parse import parse_qsl, urlencode

import requests
import structlog
from starlette.responses import PlainTextResponse, RedirectResponse, Response

from node.api.auth.authentication import own_url, read_cookie
from node.api.auth.confirmation import COOKIE_S, confirmation_cookie
from node.api.context import ApiContext
from node.api.http.http_types import Compute, Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.v1.tokens import has_no_other_way
from node.cluster.oidc_client import OidcClient, read_client
from node.dashboard.layout import render_problem_page
from node.dashboard.login import OWN_PAGE, asked_page, count_attempt, is_https, login_cookie, start_session
from node.state.model.command_types import PutUser
from node.state.model.token_scopes import covers
from node.state.state import UserState
from node.util.http_client import Limits, fetch
from node.zone.dnssec.keys import CannotDecrypt

PATH = "/login/oidc"
COOKIE = "qdns_oidc"
LIMITS = Limits(deadline_s=10.0, body_bytes=1024 * 1024, silence_s=5.0)
CLOCK_SKEW_S = 60
REQUESTS_MAX = 60
"""Maximum number of requests from one address in a minute.

A log-in takes two requests, and a whole office may share the address.
"""
_COOKIE_FLAGS = f"Path={PATH}; HttpOnly; SameSite=Lax"
"""SameSite must be Lax, because the browser comes back from the provider's site."""
_ALGORITHMS = [
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
    "EdDSA",
    "Ed25519",
]
"""Signatures that only the provider can make."""
logger = structlog.get_logger()


@Route("GET", PATH, None, render_problem=render_problem_page, documented=False)
def begin_login(context: ApiContext, request: Request) -> Compute:
    """Redirect to the provider."""
    return Compute(partial(_begin, _admit(context, request), request), kind="oidc")


def _begin(settings: OidcClient, request: Request) -> Response:
    page = own_url(request, "referer")
    host = page.netloc if page else request.headers.get("host", "")
    redirect_uri = f"{'https' if is_https(request) else 'http'}://{host}{PATH}/callback"
    # With max_age, the provider must tell when the user has logged in (OpenID Connect Core section 3.1.2.1).
    options = {"prompt": "login", "max_age": CLOCK_SKEW_S} if "confirm" in request.query else {}
    authorization = _ask_provider(lambda: _client(settings).create_authorization_url(redirect_uri, **options))
    login = {key: authorization[key] for key in ("state", "nonce", "code_verifier")}
    if options:
        login["confirm"] = "yes"
    cookie = urlencode(login | {"redirect_uri": redirect_uri, "page": asked_page(request)})
    flags = f"{_COOKIE_FLAGS}; Max-Age=600" + ("; Secure" if is_https(request) else "")
    return RedirectResponse(authorization["url"], 303, {"Set-Cookie": f"{COOKIE}={cookie}; {flags}"})


@Route("GET", f"{PATH}/callback", None, render_problem=render_problem_page, documented=False)
def finish_login(context: ApiContext, request: Request) -> Compute:
    """Start a session for the user whom the provider names."""
    return Compute(partial(_finish, context, _admit(context, request), request), kind="oidc")


def _finish(context: ApiContext, settings: OidcClient, request: Request) -> Proposal | Response:
    login = dict(parse_qsl(read_cookie(request, COOKIE) or ""))
    # Only the browser that began the log-in has its state. So nobody can log a victim in to another account
    # with a link.
    if not login.get("state") or request.query.get("state") != login["state"]:
        raise Problem("forbidden", "this login was started elsewhere or has expired", "log in again")
    if "error" in request.query:
        text = request.query.get("error_description") or request.query["error"]
        raise Problem(
            "forbidden", f"{settings.provider.issuer} refused the login: {text[:200]}", "log in again"
        )
    claims = _ask_provider(partial(_read_claims, settings, login, request.query.get("code", "")))
    name, scopes = read_user(settings, claims)
    if any(name == token.name for token in context.file.tokens):
        raise Problem("conflict", f"{name} is a token of this node's configuration")
    count_attempt(context, f"to log in as {name[:100]}")
    subject = f"{settings.provider.issuer} {claims['sub']}"
    keeps_administrator = has_no_other_way(context, request)
    # The settings may have changed while the provider answered, or this node may be behind.
    account = PutUser(
        name, scopes, subject=subject, keeps_administrator=keeps_administrator, oidc_index=settings.index
    )
    user = context.state().users.get(name) or UserState(name, scopes)

    is_tls = request.is_tls or login.get("redirect_uri", "").startswith("https:")
    if "confirm" in login:
        _require_fresh_login(context, user, subject, claims)
        # A confirmed session can create tokens, which outlive the scopes that its user has lost since the log-in.
        if not all(covers(scopes, scope) for scope in user.scopes):
            raise Problem("forbidden", "your roles have changed since you logged in", "log out and in again")
        text = f"Confirmed for {COOKIE_S // 60} minutes. Close this tab, and continue in the other one."
        return PlainTextResponse(
            text, headers={"Set-Cookie": confirmation_cookie(context, user, is_https=is_tls)}
        )

    def respond(secret: str) -> Response:
        # A redirect would still belong to the provider's site, and the browser would not send the new cookie.
        page = login.get("page", "")
        response = Response(
            "Logged in.", headers={"Refresh": f"0; url={page if OWN_PAGE.fullmatch(page) else '/'}"}
        )
        response.headers.append("Set-Cookie", login_cookie(secret, is_https=is_tls))
        response.headers.append("Set-Cookie", f"{COOKIE}=; {_COOKIE_FLAGS}; Max-Age=0")
        return response

    return start_session(context, request, user, respond, account)


def _require_fresh_login(context: ApiContext, user: UserState, subject: str, claims: dict[str, Any]) -> None:
    """Refuse a confirmation by somebody else, or by an earlier log-in at the provider. Raises ``Problem``."""
    if user.subject != subject:
        raise Problem("forbidden", f"you are not logged in here as {user.name[:100]}", "log in first")
    logged_in_s = claims.get("auth_time")
    if (
        not isinstance(logged_in_s, int | float)
        or context.cluster.now_ms() / 1000 - logged_in_s > 2 * CLOCK_SKEW_S
    ):
        detail = "the identity provider did not ask you to log in again"
        raise Problem("forbidden", detail, "it must support prompt=login and max_age; or use a token")


def read_user(settings: OidcClient, claims: dict[str, Any]) -> tuple[str, tuple[str, ...]]:
    """Return the name and scopes for the claims of an ID token. Raises ``Problem`` if they have none."""
    # At some providers, users can enter any address. An unverified one must give neither a name nor a role.
    if claims.get("email_verified") is not True:
        claims = {key: value for key, value in claims.items() if key != "email"}
    name = claims.get(settings.provider.user_claim)
    if not isinstance(name, str):
        raise Problem(
            "forbidden",
            f"{settings.provider.issuer} sent no {settings.provider.user_claim}",
            "qdns oidc set --user-claim CLAIM",
        )
    scopes: dict[str, None] = {}
    for role in settings.provider.roles:
        values = claims.get(role.claim)
        texts = values if isinstance(values, list) else [values]
        if any(isinstance(text, str) and fnmatchcase(text, role.value) for text in texts):
            scopes |= dict.fromkeys(role.scopes)
    if not scopes:
        raise Problem(
            "forbidden",
            f"{name[:100]} has no role here",
            "ask an administrator to give one of your groups a role",
        )
    return name, tuple(scopes)


def _admit(context: ApiContext, request: Request) -> OidcClient:
    """Count a request that makes this node call the provider, and return the settings. Raises ``Problem``."""
    try:
        settings = read_client(context.state().whole, context.cluster.keyring)
    except CannotDecrypt:
        raise Problem("not_ready", "single sign-on has no usable client secret", "qdns oidc show") from None
    if settings is None:
        raise Problem("not_found", "this cluster has no single sign-on")
    count_attempt(context, f"of single sign-on from {request.network}", REQUESTS_MAX)
    return settings


def _ask_provider(ask: Callable[[], Any]) -> Any:
    """Call the provider. Raises ``Problem`` for whatever goes wrong there."""
    try:
        return ask()
    except Exception as error:
        logger.warning("oidc.failed", detail=f"{type(error).__name__}: {error}"[:500])
        raise Problem(
            "unreachable", "login at the identity provider failed; see the log of this node"
        ) from None


def _client(settings: OidcClient) -> Any:
    """Return a client with the provider's metadata. Authlib is imported by the first log-in."""
    from authlib.integrations.base_client import BaseApp, OAuth2Mixin, OpenIDMixin  # noqa: PLC0415
    from authlib.integrations.requests_client import OAuth2Session  # noqa: PLC0415

    class Session(OAuth2Session):  # type: ignore[misc]
        def send(self, request: requests.PreparedRequest, **_options: object) -> requests.Response:
            return _send(request)

    class Client(OAuth2Mixin, OpenIDMixin, BaseApp):  # type: ignore[misc]
        client_cls = Session

    client = Client(
        None,
        client_id=settings.provider.client_id,
        client_secret=settings.secret,
        server_metadata_url=f"{settings.provider.issuer}/.well-known/openid-configuration",
        # With trust_env, requests would add credentials from ~/.netrc.
        client_kwargs={
            "scope": settings.provider.request_scope,
            "code_challenge_method": "S256",
            "trust_env": False,
        },
    )
    metadata = client.load_server_metadata()
    if metadata["issuer"].rstrip("/") != settings.provider.issuer:
        raise ValueError(f"the provider calls itself {metadata['issuer']}, not {settings.provider.issuer}")
    return client


def _send(request: requests.PreparedRequest) -> requests.Response:
    """Send a request that Authlib has prepared. Raises ``HttpError``."""
    headers: Any = request.headers
    body: Any = request.body
    return fetch(request.method or "GET", request.url or "", LIMITS, headers=headers, body=body)


def _read_claims(settings: OidcClient, login: dict[str, str], code: str) -> dict[str, Any]:
    """Exchange the code for an ID token, verify it, and add what only the UserInfo endpoint tells."""
    client = _client(settings)
    token = client.fetch_access_token(login["redirect_uri"], code=code, code_verifier=login["code_verifier"])
    metadata = client.server_metadata
    # The provider's own list may have "none", or HS256, whose key is the client secret.
    metadata["id_token_signing_alg_values_supported"] = _ALGORITHMS
    options = {
        "iss": {"essential": True, "value": metadata["issuer"]},
        "aud": {"essential": True, "value": settings.provider.client_id},
        "nonce": {"essential": True, "value": login["nonce"]},
    }
    claims = dict(client.parse_id_token(token, login["nonce"], claims_options=options, leeway=CLOCK_SKEW_S))
    user_info = dict(client.userinfo(token=token)) if "userinfo_endpoint" in metadata else claims
    if user_info.get("sub") != claims["sub"]:  # OpenID Connect Core section 5.3.2
        raise ValueError("the UserInfo endpoint returned a different user")
    return user_info | claims  # the signed claims have priority
