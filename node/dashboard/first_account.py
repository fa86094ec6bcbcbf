"""``/setup``: the page on which the link from ``qdns init`` creates the first account.

The link's secret is its fragment, which browsers send neither to servers nor in ``Referer``. A script moves it into the
form. Nodes have only its hash.

The secret ends with ``_`` and the Unix time at which it expires. The hash covers that time, so it cannot be changed.
"""

import hmac
from functools import partial
from urllib.parse import parse_qs

from starlette.responses import RedirectResponse, Response

from node.api.auth.authentication import BadToken
from node.api.auth.token_sessions import hash_secret
from node.api.context import ApiContext
from node.api.http.http_types import Compute, Proposal, Reply, Request
from node.api.http.problem_details import Problem
from node.api.http.routes import SHORT_BYTES_MAX, Route
from node.dashboard.layout import as_sentence, render_problem_page, render_template
from node.dashboard.login import is_https, login_cookie, start_session
from node.state.apply.users import setup_refusal, user_problem
from node.state.model.command_types import PutUser
from node.state.state import State, UserState
from node.util.passwords import CHARACTERS_MIN, hash_password, password_problem


def _render_setup_problem(problem: Problem, state: State) -> Response:
    """Show a page that takes another link. A browser loads nothing when only the part after # changes."""
    if isinstance(problem, BadToken):
        return _render_form("", problem.members["typed"]["user"], {"code": problem.detail}, problem.status)
    problem.members["setup"] = True
    return render_problem_page(problem, state)


_route = partial(Route, pattern="/setup", scope=None, render_problem=_render_setup_problem, documented=False)


@_route("GET")
def show_setup(context: ApiContext, _request: Request) -> Response:
    """Show the form for the first account."""
    _require_open(context)
    return _render_form("", "", {})


@_route("POST", body_bytes_max=4 * SHORT_BYTES_MAX)
def create_first_account(context: ApiContext, request: Request) -> Reply:
    """Create an administrator and log the browser in. The secret makes a CSRF token unnecessary."""
    _require_open(context)
    try:
        fields = parse_qs(request.body.decode(), max_num_fields=10)
    except ValueError:
        raise Problem("bad_request", "this is not the form for the first account") from None
    code, name, password, repeated = (
        fields.get(key, [""])[0].strip() for key in ("code", "user", "password", "repeated")
    )
    code = code.rpartition("#")[2]  # the field may have the whole link
    request.login_fields = {"user": name}
    if not hmac.compare_digest(hash_secret(code).hex(), context.file.setup_sha256):
        raise BadToken("unauthorized", "This setup link is wrong. Open the whole link that qdns init printed.")
    expires_s = code.rpartition("_")[2]
    if not expires_s.isdecimal() or context.cluster.now_ms() >= int(expires_s) * 1000:
        raise Problem("gone", "this link has expired", "create a user with qdns user create")
    user = UserState(name, ("admin",))
    reasons = {
        "user": user_problem(user.spec) or _name_conflict(context, name),
        "password": password_problem(password),
        "repeated": None if repeated == password else "the passwords do not match",
    }
    errors = {field: as_sentence(reason, {name}) for field, reason in reasons.items() if reason}
    if errors:
        return _render_form(code, name, errors, 422)
    return Compute(partial(_propose_account, context, request, user, password), kind="passwords")


def _require_open(context: ApiContext) -> None:
    """Raise ``Problem`` unless the link works now. The log checks this again, as this node may be behind."""
    if not context.file.setup_sha256:
        raise Problem("not_found", "this cluster has no setup link", "create a user with qdns user create")
    if not context.state().seeded:
        raise Problem("not_ready", "the cluster has not started yet", "start the other nodes, then reload")
    if reason := setup_refusal(context.state(), context.file.setup_sha256):
        raise Problem("gone", reason, "log in, or create a user with qdns user create")


def _name_conflict(context: ApiContext, name: str) -> str | None:
    state = context.state()
    taken = {
        *state.tokens,
        *(token.name for token in context.file.tokens),
        *(node.name for node in state.members),
    }
    return f"a token or node has the name {name}; choose another one" if name in taken else None


def _propose_account(context: ApiContext, request: Request, user: UserState, password: str) -> Proposal:
    def enter(secret: str) -> Response:
        return RedirectResponse("/", 303, {"Set-Cookie": login_cookie(secret, is_https=is_https(request))})

    account = PutUser(user.name, user.scopes, hash_password(password), setup_link=context.file.setup_sha256)
    return start_session(context, request, user, enter, account)


def _render_form(code: str, name: str, errors: dict[str, str], status: int = 200) -> Response:
    return render_template(
        "first_account.html.j2",
        status_code=status,
        code=code,
        user_name=name,
        object_names={name},
        field_errors=errors,
        characters_min=CHARACTERS_MIN,
    )
