"""The page on which administrators manage users."""

from functools import partial

from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.context import ApiContext
from node.api.http.http_types import Compute, Proposal, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.responses import write_response
from node.api.v1.tokens import has_no_other_way, require_not_file_token
from node.api.v1.users import iter_user_statuses
from node.dashboard.account import read_password
from node.dashboard.layout import form, page, render_page
from node.dashboard.object_forms import report_deleted
from node.dashboard.paging import read_page
from node.dashboard.preview import propose_or_preview, read_numbers
from node.dashboard.results import redirect_after
from node.dashboard.roles import read_scopes, role_of, role_picker
from node.state.apply.users import USER
from node.state.model.command_types import PutUser, RevokeUserTokens
from node.util.shell import quote_word

PATH = "/settings/users"


@page(PATH)
def get_users(context: ApiContext, request: Request) -> Response:
    """Show the users, or the form for one: ``?add`` or ``?edit=NAME``."""
    require_scope(request.identity, USER.read_scope)
    state = context.state()
    sent = request.form
    render = partial(render_page, context=context, request=request, part="settings", tab="users")
    name: str | None
    if sent.get("action") == "put-user":  # it was refused, or came back from its preview
        name = "" if sent.get("index") == "0" else sent.get("user", "")
    else:
        name = request.query.get("edit", "" if "add" in request.query else None)
    if name and name not in state.users:
        report_deleted(request, f"user {name}")
        name = None
    if name is None:
        text = request.query.get("q", "").strip()
        names = sorted(name for name in state.users if text.lower() in name.lower())
        paging = read_page(request.query, len(names))
        users = iter_user_statuses(context, state, names[paging.start : paging.end])
        return render(
            "users.html.j2",
            command=USER.list_command,
            text=text,
            paging=paging,
            total=len(state.users),
            rows=[(user, role_of(user.scopes), bool(state.users[user.name].subject)) for user in users],
        )
    user = state.users.get(name)
    return render(
        "user.html.j2",
        user=user,
        picker=role_picker(context, request, user.scopes if user else (), is_token=False),
        command=f"qdns user set {quote_word(name)} --scope SCOPE"
        if user
        else "qdns user create NAME --scope SCOPE",
    )


@form(PATH, USER.write_scope)
def post_user(context: ApiContext, request: Request) -> Reply:
    """Create, change, log out or delete a user."""
    name = request.form.get("user", "")
    match request.form.get("action"):
        case "put-user":
            return Compute(partial(_put_user, context, request, name), kind="passwords")
        case "log-out":
            return redirect_after(
                Proposal(RevokeUserTokens(name), write_response), PATH, f"{name} is logged out."
            )
        case "delete-user":
            command = USER.delete(name, force=not has_no_other_way(context, request))
            return propose_or_preview(
                context,
                request,
                Proposal(command, write_response),
                part="settings",
                next_path=PATH,
                title=f"Delete user {name}",
                command=f"qdns user delete {quote_word(name)}",
                message=f"User {name} deleted.",
                no_undo="The user is logged out, and their tokens are revoked.",
            )
        case action:
            raise Problem("bad_request", f"{action!r} is not an action of this page")


def _put_user(context: ApiContext, request: Request, name: str) -> Proposal | Response:
    """Create or change a user; an empty password keeps the present one."""
    sent = request.form
    user = context.state().users.get(name)
    index = read_numbers(sent, "index").get("index")
    require_not_file_token(context, name)
    if index == 0 and user is not None:
        raise invalid_body([("/user", f"there is already a user {name}")])
    scopes = read_scopes(request)
    before = user.scopes if user else ()
    password = read_password(request) if sent.get("password") or user is None else None
    command = PutUser(
        name,
        scopes,
        password,
        if_index=index,
        keeps_administrator=has_no_other_way(context, request),
        totp=b"" if "reset_totp" in sent else None,
    )
    # The event of the change names only what the user gets.
    lost_scopes = [f"-{scope}" for scope in before if scope not in scopes]
    return propose_or_preview(
        context,
        request,
        Proposal(command, write_response),
        part="settings",
        next_path=PATH,
        title=f"{'Change' if user else 'Add'} user {name}",
        command=f"qdns user {'set' if user else 'create'} {quote_word(name)}",
        message=f"User {name} {'changed' if user else 'added'}.",
        lines=lost_scopes,
        no_undo="The cluster keeps no previous passwords or sessions.",
        way_back="" if user else "You can delete the user later.",
    )
