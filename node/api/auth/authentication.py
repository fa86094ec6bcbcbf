"""Finds out who a client is, limits log-in attempts, and records the use of tokens.

``docs/security.md`` describes the threats.

A browser on this machine is a client on loopback, too, and any page can make it send requests here. So a client without
a token must name this server by address or as localhost (DNS rebinding), and a write must not come from a page of
another site.

If a request has a token, only that token determines its rights. Without one, users of the Unix socket are
administrators, and so are clients on this machine while there are no tokens at all.

A secret is one of these:

- a token from the configuration file, or one from the log;
- a token that a user made, limited by the user's own scopes;
- the session of a user, which the log stores as a token of that user without scopes;
- the session of a token (``node.api.auth.token_sessions``);
- the token with which nodes read each other's status.
"""

import asyncio
import base64
import hashlib
import hmac
import ipaddress
import random
import secrets
import time
from dataclasses import replace
from functools import lru_cache
from urllib.parse import SplitResult, quote, unquote, urlsplit

from node.api.auth.authorization import missing_scope
from node.api.auth.token_sessions import find_token_session, hash_secret
from node.api.auth.zone_access import identity_on
from node.api.context import ATTEMPTS_MAX, ApiContext
from node.api.http.http_types import LOCAL, Identity, Request
from node.api.http.problem_details import Problem, outcome_problem
from node.api.http.sockets import UNIX
from node.api_types.times import DAY_MS
from node.cluster.peers import TOKEN_PREFIX
from node.state.apply.tokens import DAYS_APART_MAX, find_token
from node.state.apply.users import token_rights
from node.state.model.command_types import ApiToken, RecordTokenUses
from node.state.model.token_scopes import Need, zones_of
from node.state.state import Accepted, UserState
from node.util.passwords import BYTES_MAX, TOO_LONG, is_password
from node.util.tasks import is_pending
from node.util.text import format_seconds
from raft.proposal import Committed

LOCAL_READER = Identity("local", ("read",), is_from_log=True)
"""The identity of a client on this machine until this node has caught up.

It may only read, because the log may hold a token that this node has not seen yet.
"""
COOKIE = "qdns_token"
"""Cookie with the session of a dashboard user; it permits reading and the dashboard's forms."""
LEADER_CONTACT_S_MAX = 0.25
"""A node counts as up to date if it has had contact with the leader within this many seconds."""
READ_INDEX_TIMEOUT_S = 4.0
OTHER_NODE = Identity("node", ("read",))
"""A client with the cluster's internal token."""
_NODE_PATHS = (
    "/v1/replication-history",
    "/v1/stats/node",
    "/v1/uptime/node",
    "/v1/probe-history",
    "/v1/trial",
    "/v1/trial-run",
)
"""The paths that nodes request from each other, besides their status."""
_CHALLENGE = {"WWW-Authenticate": 'Bearer realm="quorumdns"'}
_HINT = "send: Authorization: Bearer qdns_..."


class BadToken(Problem):
    """The token of a request is unknown. The caller counts these."""


class EndedSession(BadToken):
    """The unknown token is that of the dashboard's cookie, so the user has typed nothing wrong."""


def identify(context: ApiContext, request: Request, *, has_caught_up: bool = False) -> Identity:
    """Authenticate the client. Raises ``Problem``; ``BadToken`` for an unknown token.

    While there are no tokens, clients on this machine may send any: many programs always send one. ``has_caught_up``
    means that a read index was just reached.
    """
    is_open = context.trusted_loopback and not has_tokens(context) and is_loopback(request.client)
    secret = request_secret(request)
    if request.route.is_get_write:
        if secret is None:
            raise Problem("unauthorized", "a token is required", _HINT, headers=_CHALLENGE)
        return _identify_token(context, request, secret)
    if secret is not None and not is_open:
        return _identify_token(context, request, secret)
    if request.client.startswith(UNIX):
        return Identity(f"local:{request.client.removeprefix(UNIX)}", ("admin",))
    if is_open:
        host = request.headers.get("host", "localhost")
        # A page of evil.example whose name now resolves to 127.0.0.1 comes from loopback, but sends its own
        # name as Host.
        if is_local_host(host):
            return LOCAL if has_caught_up or context.cluster.status().ready else LOCAL_READER
        detail = f"without a token, use the address of this node or localhost, not {host!r}"
        raise Problem("forbidden", detail, _HINT)
    if is_loopback(request.client) or has_tokens(context):
        raise Problem("unauthorized", "a token is required", _HINT, headers=_CHALLENGE)
    raise Problem(
        "forbidden",
        f"no tokens are configured, so only clients on this machine are served, not {request.client}",
        "on that machine: qdns token create admin --scope admin; or add [[api.tokens]] to the configuration",
    )


def credentials(context: ApiContext) -> object:
    """Return all that ``identify`` reads, except the time. While that is unchanged, comparing it costs nothing."""
    state = context.state().whole
    return state.tokens, state.users, state.token_sessions, context.local_sessions.by_hash, context.file.tokens


def _is_node_token(context: ApiContext, secret: str) -> bool:
    if context.node_token and hmac.compare_digest(secret.encode(), context.node_token.encode()):
        return True
    return secret.startswith(TOKEN_PREFIX) and context.peer_tokens.accepts(secret, context.cluster.status())


def _identify_token(context: ApiContext, request: Request, secret: str) -> Identity:
    if _is_node_token(context, secret):
        # The status of the whole cluster is not included: it names zones and services.
        is_local_scope = request.query.get("scope") in ("local", "monitor")
        is_own_status = request.route.pattern == "/v1/status" and is_local_scope
        if not is_own_status and request.route.pattern not in _NODE_PATHS:
            raise Problem(
                "forbidden", "the cluster's internal token can only read a node's status and statistics", _HINT
            )
        return OTHER_NODE
    identity = find_identity(context, secret)
    if identity is None:
        refusal = EndedSession if secret == cookie_secret(request) else BadToken
        raise refusal("unauthorized", "unknown or expired token", _HINT, headers=_CHALLENGE)
    return identity


async def authenticate_again(context: ApiContext, request: Request) -> None:
    """Authenticate again after a read index if this node may be behind. Raises ``Problem``.

    Otherwise a node that was offline would accept tokens that have been revoked since.
    """
    replica = context.cluster.status()
    scope = request.route.scope
    has_leader_contact = (
        replica.has_quorum and replica.stale_s is not None and replica.stale_s <= LEADER_CONTACT_S_MAX
    )
    is_current = replica.ready and has_leader_contact and replica.applied_index >= replica.commit_index
    # Tokens from the file and users of the Unix socket do not depend on the log.
    if scope is None or not request.identity.is_from_log or is_current:
        return
    outcome = await context.main_loop.run(context.cluster.read_index(READ_INDEX_TIMEOUT_S))
    if not isinstance(outcome, Committed):
        raise outcome_problem(outcome)
    request.identity = identity_on(request.route, identify(context, request, has_caught_up=True))
    require_scope(request.identity, scope)


def require_same_site(request: Request) -> None:
    """Refuse writes that a browser sends for a page of another site. Raises ``Problem``."""
    if not request.is_write:
        return
    is_foreign = "origin" in request.headers and own_url(request, "origin") is None
    # "same-site" is refused, too: it covers other subdomains and ports, which may belong to somebody else.
    if is_foreign or request.headers.get("sec-fetch-site") in ("cross-site", "same-site"):
        hint = "if a proxy is in front of this node, use HTTPS or let the proxy pass on the Host header"
        raise Problem("forbidden", "cross-site requests are not allowed", hint)
    # A GET for <img src="http://ns1:7380/nic/update?..."> has neither header, but has the Basic credentials that the
    # browser remembers. Nothing tells it from an address that the user has typed.
    if request.route.is_get_write and _is_browser(request):
        raise Problem("forbidden", "browsers cannot send this request; use a program such as curl")


def _is_browser(request: Request) -> bool:
    """Return whether a request has two headers that all browsers send, and that a page cannot remove.

    The name alone is not enough, as simple clients may also call themselves Mozilla.
    """
    return request.headers.get("user-agent", "").startswith("Mozilla/") and "accept-encoding" in request.headers


def own_url(request: Request, header: str) -> SplitResult | None:
    """Return the URL in the header ``origin`` or ``referer``, if it is that of one of our pages.

    A proxy may replace the Host header. But over HTTPS, browsers also send Sec-Fetch-Site, which no page can set.
    """
    text = request.headers.get(header, "")
    if not text.isascii():  # no browser sends that, and ``urlsplit`` would normalize it in quadratic time
        return None
    try:
        url = urlsplit(text)
    except ValueError:
        return None
    is_same_origin = request.headers.get("sec-fetch-site") == "same-origin"
    has_our_host = url.netloc.lower() == request.headers.get("host", "").lower()
    return url if url.netloc and (is_same_origin or has_our_host) else None


def require_leader_for_local_write(context: ApiContext, request: Request) -> None:
    """Give the real reason if a node without a leader cannot tell whether a write needs a token. Raises ``Problem``."""
    if request.identity != LOCAL_READER or not request.is_write or context.cluster.status().has_quorum:
        return
    if context.dns.freshness.outdated_reason() or context.dns.freshness.is_expired():
        raise Problem("no_quorum", "not changed: this node has had no contact with a leader since it started")


def require_scope(identity: Identity, scope: str) -> None:
    """Refuse a client without this scope. Raises ``Problem``.

    ``node.api.auth.authorization`` checks the conditions of scopes.
    """
    if identity.has_scope(scope):
        return
    if identity == LOCAL_READER:
        detail = "this node is starting and does not know the API tokens yet"
        raise Problem("not_ready", detail, "ask another node, or use the Unix socket")
    raise missing_scope(identity, Need(scope))


def require_same_zones(context: ApiContext, request: Request) -> None:
    """Refuse a waiting client that may not read the same zones as at the start. Raises ``Problem``."""
    identity = identify(context, request)
    require_scope(identity, "read")
    if zones_of(identity.scopes, "read") != zones_of(request.identity.scopes, "read"):
        raise Problem("forbidden", f"the scopes of {identity.name} have changed", "send the request again")


def may_still_read(context: ApiContext, request: Request) -> bool:
    """Return whether a waiting client may read the same zones as at the start."""
    try:
        require_same_zones(context, request)
    except Problem:
        return False
    return True


def request_secret(request: Request) -> str | None:
    """Return the token of ``Authorization``, ``X-API-Key`` or, for reads and dashboard forms, the cookie.

    Some programs can only send ``Basic`` (RFC 7617): the token is the password of any user.
    """
    scheme, _, secret = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "basic":
        return _password(secret)
    if scheme:
        # Another scheme gives an empty secret, not None: the client must not pass as one without a token.
        return secret.strip() if scheme.lower() == "bearer" else ""
    if "x-api-key" in request.headers:
        return request.headers["x-api-key"]
    if request.is_write and not request.route.is_form:
        return None  # browsers add the cookie by themselves, and only forms have a CSRF token
    return cookie_secret(request)


def _password(credentials: str) -> str:
    try:
        return base64.b64decode(credentials.strip(), validate=True).decode().partition(":")[2]
    except ValueError:
        return ""


def cookie_secret(request: Request) -> str | None:
    """Return the token in the dashboard's cookie, or None."""
    return read_cookie(request, COOKIE)


def read_cookie(request: Request, name: str) -> str | None:
    """Return the value of a cookie, or None."""
    for pair in request.headers.get("cookie", "").split(";"):
        key, _, value = pair.strip().partition("=")
        if key == name:
            return value
    return None


def find_identity(context: ApiContext, secret: str) -> Identity | None:
    """Return whose token or session this is; None if it is unknown or has expired.

    All hashes are compared, each in constant time, so the time does not depend on the token.
    """
    user_name = unquote(token_name(secret).partition("/")[0])
    session = find_token_session(context, secret)
    if session is None:
        return _find_by_hash(context, hash_secret(secret), user_name)
    # The session has no rights of its own: it stops working as soon as its token is revoked or expires.
    identity = _find_by_hash(context, session.token_sha256, user_name)
    return None if identity is None else replace(identity, is_session=True, is_from_log=True)


def _find_by_hash(context: ApiContext, digest: bytes, user_name: str) -> Identity | None:
    identity = None
    now_ms = context.cluster.now_ms()
    # Neither loop ends at a match, so the time does not tell which token it was.
    for token in context.file.tokens:
        if hmac.compare_digest(digest.hex(), token.sha256.lower()):
            identity = Identity(token.name, token.scopes)
    for stored in context.state().whole.tokens.values():
        spec = stored.spec
        if hmac.compare_digest(digest, spec.sha256) and (not spec.expires_ms or now_ms < spec.expires_ms):
            identity = Identity(spec.name, spec.scopes, is_from_log=True)
    return identity or _find_user_identity(context, user_name, digest)


def _find_user_identity(context: ApiContext, user_name: str, digest: bytes) -> Identity | None:
    user = context.state().whole.users.get(user_name)
    if user is None:
        return None
    for stored in user.tokens:
        token = stored.spec
        is_current = not token.expires_ms or context.cluster.now_ms() < token.expires_ms
        if not is_current or not hmac.compare_digest(digest, token.sha256):
            continue
        if not token.scopes:  # a session, which has whatever scopes its user has now
            return Identity(user.name, user.scopes, is_from_log=True, user=user.name, is_session=True)
        return Identity(f"{user.name}/{token.name}", token_rights(user, token), is_from_log=True)
    return None


def token_name(secret: str) -> str:
    """Return the name in a secret: ``USER/NAME`` for a user's token or session."""
    return secret.removeprefix("qdns_").rpartition("_")[0]


def session_name(secret: str) -> str:
    """Return the name that a user's session has in the log."""
    return token_name(secret).partition("/")[2]


def new_user_token(user: str, name: str, scopes: tuple[str, ...], expires_ms: int) -> tuple[str, ApiToken]:
    """Return the secret of a new session or token of a user, and what the log stores of it."""
    # The secret must fit into a cookie, a header and the quotes of a shell.
    secret = f"qdns_{quote(user, safe='@+')}/{name}_{secrets.token_hex(32)}"
    return secret, ApiToken(name, hashlib.sha256(secret.encode()).digest(), scopes, expires_ms)


def has_tokens(context: ApiContext) -> bool:
    """Return whether there is any user or token, even an expired one: then clients on this machine need one, too."""
    return bool(context.file.tokens or context.state().whole.tokens or context.state().whole.users)


@lru_cache(maxsize=256)
def is_loopback(client: str) -> bool:
    """Return whether the client's address is one of this machine."""
    try:
        address = ipaddress.ip_address(client)
    except ValueError:
        return False
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback


@lru_cache(maxsize=16)
def is_local_host(host: str) -> bool:
    """Return whether a Host header is an address or localhost, which no foreign DNS name can replace."""
    name = host.rpartition(":")[0] if not host.endswith("]") and ":" in host else host
    name = name.removeprefix("[").removesuffix("]").lower().removesuffix(".")
    if name == "localhost" or name.endswith(".localhost"):
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def too_many_logins(who: str, wait_s: int) -> Problem:
    """Return the problem of a client or user after too many attempts."""
    text = f"too many attempts {who}; try again in {format_seconds(wait_s)}"
    return Problem("too_many", text, headers={"Retry-After": str(wait_s)})


DELAY_S = (0.5, 3.0)
"""A use is recorded after a random delay in this range, so that two nodes seldom record the same one."""
RETRY_S = 600.0
TIMEOUT_S = 4.0


class TokenUses:
    """Writes the day of the last use of tokens to the log, once a day. Use it in the event loop.

    A future day was written by a node with a wrong clock. The leader corrects it, at most once a day, so that two nodes
    with different clocks do not correct each other without end.
    """

    def __init__(self, context: ApiContext, settle_s: tuple[float, float] = DELAY_S) -> None:
        self._context = context
        self._settle_s = settle_s
        self._pending: set[str] = set()
        self._not_before_s: dict[str, float] = {}
        self._corrected: dict[str, int] = {}
        """The day on which this node corrected a token."""
        self._task: asyncio.Task[None] | None = None

    def record(self, identity: Identity) -> None:
        """Record the use of a token."""
        name = identity.name
        if not identity.is_from_log or name in self._pending or not self._is_unrecorded(name):
            return
        if time.monotonic() < self._not_before_s.get(name, 0.0):
            return
        self._pending.add(name)
        if not is_pending(self._task):
            self._task = asyncio.create_task(self._record_pending())

    def close(self) -> None:
        """Record nothing more."""
        if self._task is not None:
            self._task.cancel()

    def _today(self) -> int:
        return self._context.cluster.now_ms() // DAY_MS

    def _is_unrecorded(self, name: str) -> bool:
        token = find_token(self._context.state(), name)
        today = self._today()
        if token is None or token.used_day == today or not self._context.cluster.status().ready:
            return False
        return token.used_day < today or self._is_ahead(name)

    def _is_ahead(self, name: str) -> bool:
        """Return whether this node must correct a future day."""
        today = self._today()
        token = find_token(self._context.state(), name)
        is_later = token is not None and token.used_day > today + DAYS_APART_MAX
        is_leader = self._context.cluster.status().leader == self._context.node
        return is_later and is_leader and self._corrected.get(name) != today

    async def _record_pending(self) -> None:
        while self._pending:
            await asyncio.sleep(random.uniform(*self._settle_s))  # noqa: S311
            # Another node may have recorded some during the delay. Names that arrive during the write stay for
            # the next round.
            batch = frozenset(self._pending)
            names = tuple(sorted(filter(self._is_unrecorded, batch)))
            if names and not await self._write_uses(names):
                self._delay(names)
            self._pending -= batch

    async def _write_uses(self, names: tuple[str, ...]) -> bool:
        today = self._today()
        ahead = [name for name in names if self._is_ahead(name)]
        self._corrected = {name: day for name, day in self._corrected.items() if day == today}
        self._corrected |= dict.fromkeys(ahead, today)
        command = RecordTokenUses(today, names, corrects=bool(ahead))
        outcome = await self._context.main_loop.run(
            self._context.cluster.propose(
                command, actor=self._context.node, reason="", timeout_s=TIMEOUT_S, request_id=None
            )
        )
        return isinstance(outcome, Committed) and isinstance(outcome.result, Accepted)

    def _delay(self, names: tuple[str, ...]) -> None:
        now_s = time.monotonic()
        kept = {name: until_s for name, until_s in self._not_before_s.items() if until_s > now_s}
        self._not_before_s = kept | dict.fromkeys(names, now_s + RETRY_S)


def find_user_by_password(context: ApiContext, request: Request, name: str, password: str) -> UserState | None:
    """Return the user if the password is right. Raises ``Problem`` after too many attempts.

    Takes as long for an unknown user. Call it in the thread for passwords. If the user has a second factor, the caller
    must also call ``node.api.auth.totp.use_code``.

    While many addresses guess the password of a user, each has one try a minute. So nobody can lock the user out.
    """
    if len(password) > BYTES_MAX:
        raise Problem("invalid", TOO_LONG)
    attempts = context.login_attempts
    now_s = time.monotonic()
    # Failures are counted twice: for the user from all addresses, and for the user from this one.
    user_key = f"wrong {name[:100]}"
    user_and_network_key = f"{request.network} {name[:100]}"
    tries = 1 if attempts.wait_s(user_key, now_s) else ATTEMPTS_MAX
    wait_s = attempts.wait_s(request.network, now_s) or attempts.wait_s(user_and_network_key, now_s, tries)
    if wait_s:
        raise too_many_logins(f"from {request.network}", wait_s)
    user = context.state().users.get(name)
    if is_password(password, user.password if user is not None else ""):
        return user
    attempts.add(user_key, now_s)
    attempts.add(user_and_network_key, now_s)
    return None
