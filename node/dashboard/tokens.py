"""Create, change and revoke the cluster's API tokens and users' personal tokens."""

import hashlib

import msgspec
from starlette.responses import Response

from node.api.auth.authentication import new_user_token, require_scope
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.responses import write_response
from node.api.v1.tokens import (
    EXPIRES_S_MAX,
    TOKENS,
    delete_token,
    has_no_other_way,
    iter_token_statuses,
    put_token,
)
from node.api_types.times import DAY_MS
from node.dashboard.layout import form, page, render_page
from node.dashboard.login import count_attempt
from node.dashboard.object_forms import report_deleted
from node.dashboard.paging import read_page
from node.dashboard.preview import call_api, propose_or_preview, read_numbers, show_after
from node.dashboard.roles import read_scopes, role_of, role_picker
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import AddUserToken
from node.state.state import TokenState
from node.util.shell import quote_word
from node.util.token_secrets import new_token_secret

PATH = "/settings/tokens"
DAY_S = 86_400
DAYS_MAX = EXPIRES_S_MAX // DAY_S


@page(PATH, accepts_zone_scopes=True)
def get_tokens(context: ApiContext, request: Request) -> Response:
    """Show the tokens without their secrets, or the form for one: ``?add`` or ``?edit=NAME``."""
    sent = request.form  # of a form that was refused, or came back from its preview
    if sent.get("action") == "change" or "edit" in request.query:
        require_scope(request.identity, "cluster:admin")
        name = sent.get("name") or request.query.get("edit", "")
        if token := context.state().tokens.get(name):
            return _form_page(context, request, token)
        report_deleted(request, f"token {name}")
    elif (sent and "action" not in sent) or "add" in request.query:
        if not _may_own(context, request):
            require_scope(request.identity, "cluster:admin")
        return _form_page(context, request, None)
    return _tokens_page(context, request)


def _may_own(context: ApiContext, request: Request) -> bool:
    user = context.state().users.get(request.identity.user)
    return user is not None and not user.subject


def _find_token(context: ApiContext, name: str) -> TokenState:
    stored = context.state().tokens.get(name)
    if stored is None:
        raise Problem("not_found", f"there is no token {name[:100]}", TOKEN.list_command)
    return stored


def _form_page(context: ApiContext, request: Request, token: TokenState | None) -> Response:
    command = f"qdns token set {quote_word(token.spec.name)}" if token else "qdns token create NAME"
    return render_page(
        "token.html.j2",
        context,
        request,
        part="settings",
        tab="tokens",
        command=f"{command} --scope SCOPE",
        token=token,
        may_own=_may_own(context, request),
        picker=role_picker(context, request, token.spec.scopes if token else (), is_token=True),
    )


def _tokens_page(context: ApiContext, request: Request, new_secret: str = "") -> Response:
    identity = request.identity
    state = context.state()
    text = request.query.get("q", "").strip()
    # A token of the configuration file is its own key.
    names = {key: key if isinstance(key, str) else key.name for key in TOKENS.indexes(context, state)}
    if not identity.has_scope("cluster:admin"):
        names = {key: name for key, name in names.items() if name.startswith(f"{identity.user}/")}
    keys = [key for key, name in names.items() if text.lower() in name.lower()]
    paging = read_page(request.query, len(keys))
    tokens = iter_token_statuses(context, state, keys[paging.start : paging.end])
    return render_page(
        "tokens.html.j2",
        context,
        request,
        part="settings",
        tab="tokens",
        command=TOKEN.list_command,
        rows=[(token, role_of(token.scopes)) for token in tokens],
        total=len(names),
        text=text,
        paging=paging,
        may_own=_may_own(context, request),
        new_secret=new_secret,
    )


@form(PATH, "read", accepts_zone_scopes=True)
def post_token(context: ApiContext, request: Request) -> Reply:
    """Preview or make a change: ``action`` is revoke, change or none. The secret of a new token is shown once."""
    sent = request.form
    user = request.identity.user
    name = sent.get("name", "")
    action = sent.get("action")
    is_own = name.startswith(f"{user}/") if action == "revoke" else not action and "own" in sent
    if not (user and is_own):
        require_scope(request.identity, "cluster:admin")
    elif sent.get("step") == "commit":
        count_attempt(context, f"to change the account of {user}")
    if not name:
        raise invalid_body([("/name", "enter a name")])
    secret = ""
    if action == "revoke":
        title = f"Revoke token {name}"
        command = f"qdns token delete {quote_word(name)}"
        proposal = call_api(delete_token, context, request, {"name": name})
    elif action == "change":
        title = f"Change token {name}"
        command = f"qdns token set {quote_word(name)} --scope SCOPE"
        proposal = _change(context, request, name)
    else:
        title = f"Add token {name}"
        command = f"qdns token create {quote_word(name)} --scope SCOPE"
        secret, proposal = _create(context, request, name, user if is_own else "")
    reply = propose_or_preview(
        context,
        request,
        proposal,
        part="settings",
        title=title,
        command=command,
        next_path=PATH,
        message=f"Token {name} {'revoked' if action == 'revoke' else 'changed'}.",
        no_undo="A revoked token cannot be restored.",
        way_back="" if action == "revoke" else "You can change or revoke the token later.",
    )
    return show_after(reply, request, lambda done: _tokens_page(context, done, secret)) if secret else reply


def _create(context: ApiContext, request: Request, name: str, user: str) -> tuple[str, Proposal]:
    """Return the secret and the proposal of a new token of a user, or of the cluster. Raises ``Problem``."""
    scopes = read_scopes(request)
    days = read_numbers(request.form, "days").get("days")
    if days is not None and not 0 < days <= DAYS_MAX:
        raise invalid_body([("/days", f"enter 1 to {DAYS_MAX} days, or leave it empty")])
    is_short = bool(request.form.get("short"))
    if user and is_short:
        raise invalid_body([("/short", "a personal token cannot have a short secret")])
    if user:
        secret, token = new_user_token(
            user, name, scopes, context.cluster.now_ms() + days * DAY_MS if days else 0
        )
        return secret, Proposal(AddUserToken(user, token), write_response)
    request.form = {**request.form, "index": "0"}
    secret = new_token_secret(name, is_short=is_short)
    body = {
        "sha256": hashlib.sha256(secret.encode()).hexdigest(),
        "scopes": scopes,
        "expires_in_s": days and days * DAY_S,
    }
    return secret, call_api(put_token, context, request, {"name": name}, body)


def _change(context: ApiContext, request: Request, name: str) -> Proposal:
    """Change the scopes of a token, and keep its secret and expiry. Raises ``Problem``."""
    stored = _find_token(context, name)
    token = msgspec.structs.replace(stored.spec, scopes=read_scopes(request))
    index = read_numbers(request.form, "index").get("index", stored.index)
    return Proposal(TOKEN.put(token, index, force=not has_no_other_way(context, request)), write_response)
