"""Apply changes of users, their sessions and their tokens.

A session has the rights that its user has now. A user's token keeps only the scopes that the user's current
scopes cover.

``PutUser`` creates and changes users, and says why. Their kind deletes, restores and compares them.
"""

import re

import msgspec

from node.state.apply.settings import oidc_index
from node.state.apply.tokens import RESERVED, lockout, scopes_problem, token_problem
from node.state.apply.zones import check_index
from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store
from node.state.model.command_base import applies, length_problem
from node.state.model.command_types import AddUserToken, ApiToken, PutUser, RevokeUserTokens, TryTotpCode
from node.state.model.token_scopes import covers
from node.state.state import Refused, Result, State, TokenState, Totp, User, UserState
from node.util import format_rules
from node.util.passwords import HASH
from node.util.shell import quote_word

USERS_MAX = 1_000
SESSIONS_MAX = 10
"""Maximum sessions of one user. A further one ends the oldest."""
USER_TOKENS_MAX = 10
WRONG_CODES_MAX = 5
"""Number of wrong codes in a row after which a user must wait. Each further one doubles the wait."""
LOCK_MS_MIN = 30_000
LOCK_MS_MAX = 3_600_000
_LETTERS = r"A-Za-z\xc0-\xd6\xd8-\xf6\xf8-\u024f\u1e00-\u1eff"
"""Only Latin ones, like Keycloak's default: with a Cyrillic "a", a name would pass for another in the audit log."""
_NAME = re.compile(rf"[{_LETTERS}0-9_][{_LETTERS}0-9_.@+'!#^~-]{{0,99}}")
"""What identity providers allow. A slash or a colon would make the name that of a user's token or of a TSIG key."""
_NARROW_NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.@+-]{0,98}[A-Za-z0-9])?")


def user_problem(user: User) -> str | None:
    """Return why the user is invalid, or None."""
    if not _NAME.fullmatch(user.name) or user.name in RESERVED:
        return (
            f"{user.name[:100]!r} is not a valid user name: "
            "use up to 100 Latin letters, digits and underscores, and after the first also . - + @ ' ! # ^ ~"
        )
    if user.password and not HASH.fullmatch(user.password):
        return "the password hash must be Argon2id with m=19456, t=2, p=1"
    token_problems = filter(None, map(token_problem, user.tokens))
    return scopes_problem(user.scopes) or next(token_problems, None)


def setup_refusal(state: State, link_sha256: str) -> str | None:
    """Return why a setup link cannot create the first account, or None."""
    if link_sha256 in state.used_setup_links:
        return "this link has already been used"
    if state.restored:  # the backup may be older than the use of the link
        return "this link does not work after a restore from a backup"
    return "the first account already exists" if state.users else None


@applies(PutUser)
def put_user(draft: Draft, command: PutUser) -> Result:
    """Create or change the user; another password or second factor ends the sessions."""
    state = draft.state
    name = command.name
    if command.setup_link:
        if used := setup_refusal(state, command.setup_link):
            return draft.refused("conflict", used)
        draft.update(used_setup_links=state.used_setup_links.set(command.setup_link, name))

    old = state.users.get(name)
    if conflict := _find_conflict(draft, command, old):
        return conflict

    before = old or UserState(name, (), subject=command.subject or "")
    after = msgspec.structs.replace(
        before,
        scopes=before.scopes if command.scopes is None else command.scopes,
        password=before.password if command.password is None else command.password,
        totp=_changed_totp(before, command),
    )
    reason = user_problem(after.spec) or length_problem(command)
    if reason is not None:
        return draft.refused("invalid", reason)
    if not format_rules.accepts_names_of_providers(state.format) and not _NARROW_NAME.fullmatch(name):
        return draft.refused("invalid", f"the user name {name} needs a finished upgrade", "qdns upgrade finish")
    if after == old:
        return draft.accepted()

    _store_change(draft, before, after, command, is_new=old is None)
    refusal = lockout(draft, name) if command.keeps_administrator else None
    return refusal or draft.accepted()


def _find_conflict(draft: Draft, command: PutUser, old: UserState | None) -> Result | None:
    """Return the refusal if the command does not fit the present users, tokens, nodes or single sign-on."""
    state = draft.state
    name = command.name
    if command.oidc_index is not None and command.oidc_index != oidc_index(state):
        return draft.refused("conflict", "single sign-on was changed during this login", "log in again")
    error = check_index(draft, "user", command.if_index, old.index if old is not None else 0)
    if error:
        return error

    if old is None and command.scopes is None:
        return USER.not_found(draft, name)
    if name in state.tokens or any(name == member.name for member in state.members):
        return draft.refused("conflict", f"{name} is the name of a token or node", "choose another name")
    if old is None and len(state.users) >= USERS_MAX:
        return draft.refused("conflict", f"there are {USERS_MAX} users, which is the limit", "qdns user list")
    if old is not None and command.subject not in (None, old.subject):
        text = f"{name} already exists and is not linked to this account at the identity provider"
        return draft.refused("conflict", text, f"qdns user delete {quote_word(name)}")
    return None


def _store_change(draft: Draft, before: UserState, after: UserState, command: PutUser, *, is_new: bool) -> None:
    """Store the user without the sessions that the change ends, and add the event."""
    has_new_password = after.password != before.password
    has_new_totp = after.spec.totp != before.spec.totp
    if has_new_password or has_new_totp:
        kept = tuple(row for row in after.tokens if row.spec.scopes or row.spec.name == command.kept_session)
        after = msgspec.structs.replace(after, tokens=kept)

    _store(draft, after, is_definition=True)
    draft.add_event(
        "user.created" if is_new else "user.changed",
        command.name,
        scopes=", ".join(after.scopes) if after.scopes != before.scopes else "",
        password_changed="true" if has_new_password else "",
        second_factor=("set" if after.totp else "removed") if has_new_totp else "",
    )


def _changed_totp(user: UserState, command: PutUser) -> Totp | None:
    if command.totp is not None:
        return Totp(command.totp, command.totp_step) if command.totp else None
    if user.totp is not None and command.password not in (None, user.password):
        return Totp(user.totp.sealed, user.totp.used_step)  # the wrong codes came with the former password
    return user.totp


@applies(TryTotpCode)
def try_totp_code(draft: Draft, command: TryTotpCode) -> Result:
    """Use up a right code, or count a wrong one. Both are accepted, as a refusal would store nothing."""
    user = draft.state.users.get(command.user)
    now_ms = draft.entry.at_ms
    if user is None or user.totp is None or user.index != command.if_index:
        return draft.refused("conflict", f"the user {command.user} has changed")
    if now_ms < user.totp.locked_until_ms:
        return draft.refused("forbidden", "too many wrong codes")
    if command.step is None:
        failures = user.totp.failures + 1
        totp = Totp(user.totp.sealed, user.totp.used_step, failures, _lock_end_ms(failures, now_ms))
    elif command.step > user.totp.used_step:
        totp = Totp(user.totp.sealed, command.step)
    else:
        return draft.refused("forbidden", "this code has already been used")
    _store(draft, msgspec.structs.replace(user, totp=totp))
    return draft.accepted()


def _lock_end_ms(failures: int, now_ms: int) -> int:
    if failures < WRONG_CODES_MAX:
        return 0
    doublings = min(failures - WRONG_CODES_MAX, 16)
    return now_ms + min(LOCK_MS_MIN << doublings, LOCK_MS_MAX)


def _apply(draft: Draft, edit: Edit[User]) -> Refused | None:
    """Delete the user with the sessions and tokens. ``force`` allows this for the last administrator."""
    if edit.after is not None:
        return draft.refused("invalid", "a user is changed by the command put-user")
    store(draft, edit)
    return None if edit.force else lockout(draft, edit.key)


def without_sessions(rows: dict[str, UserState], index: int) -> dict[str, UserState]:
    """Return the users of a backup with only their tokens, which get this log index."""
    users = {}
    for name, user in rows.items():
        tokens = tuple(msgspec.structs.replace(row, index=index) for row in user.tokens if row.spec.scopes)
        users[name] = msgspec.structs.replace(user, tokens=tokens)
    return users


USER = Kind(
    name="user",
    noun="user",
    spec=User,
    table="users",
    count_max=USERS_MAX,
    list_command="qdns user list",
    path="/v1/users",
    describe=lambda user: ", ".join(user.scopes),
    problem=user_problem,
    apply=_apply,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=(),
    has_secret=True,
    can_undo=lambda _change, _before, _after: False,  # former passwords are not kept
)


@applies(AddUserToken)
def add_user_token(draft: Draft, command: AddUserToken) -> Result:
    """Add a session or a token, and remove expired ones."""
    if command.account is not None:
        result = put_user(draft, command.account)
        if isinstance(result, Refused):
            return result

    user = draft.state.users.get(command.user)
    token = command.token
    if user is None:
        return USER.not_found(draft, command.user)
    error = check_index(draft, "user", command.if_index, user.index)
    if error:
        return error

    reason = token_problem(token, is_session=not token.scopes)
    if reason is not None:
        return draft.refused("invalid", reason)
    if token.scopes and user.subject:
        text = (
            f"{user.name} logs in with single sign-on and cannot have tokens: "
            "the identity provider could not revoke them"
        )
        return draft.refused("forbidden", text, "ask an administrator for a token")
    lacking = next((scope for scope in token.scopes if not covers(user.scopes, scope)), None)
    if lacking is not None:
        return draft.refused(
            "forbidden", f"{user.name} lacks the scope {lacking}", f"scopes: {', '.join(user.scopes)}"
        )

    entry = draft.entry
    kept = [row for row in user.tokens if not _gives_way(row.spec, token, entry.at_ms)]
    if any(token.name == row.spec.name for row in kept):
        return draft.refused(
            "conflict", f"{user.name} already has a token named {token.name}", "choose another name"
        )

    same_kind = [row for row in kept if bool(row.spec.scopes) == bool(token.scopes)]
    if token.scopes and len(same_kind) >= USER_TOKENS_MAX:
        return draft.refused("conflict", f"{user.name} has {USER_TOKENS_MAX} tokens, which is the limit")
    if not token.scopes:
        # The newest SESSIONS_MAX - 1 sessions stay, so that this one fits.
        for row in same_kind[: 1 - SESSIONS_MAX]:
            kept.remove(row)

    added = TokenState(token, draft.index, entry.at_ms, entry.actor)
    _store(draft, msgspec.structs.replace(user, tokens=(*kept, added)))
    if token.scopes:
        draft.add_event("token.created", f"{user.name}/{token.name}", scopes=", ".join(token.scopes))
    else:
        draft.add_event("user.logged_in", user.name)
    return draft.accepted()


@applies(RevokeUserTokens)
def revoke_user_tokens(draft: Draft, command: RevokeUserTokens) -> Result:
    """Revoke these sessions and tokens; unknown ones are skipped."""
    user = draft.state.users.get(command.user)
    if user is None:
        return USER.not_found(draft, command.user)
    kept: list[TokenState] = []
    revoked: list[TokenState] = []
    for row in user.tokens:
        is_chosen = row.spec.name in command.names if command.names else not row.spec.scopes
        if is_chosen:
            revoked.append(row)
        else:
            kept.append(row)
    if not revoked:
        return draft.accepted()
    _store(draft, msgspec.structs.replace(user, tokens=tuple(kept)))
    for row in revoked:
        if row.spec.scopes:
            draft.add_event("token.revoked", f"{user.name}/{row.spec.name}")
    sessions = sum(not row.spec.scopes for row in revoked)
    if sessions:
        draft.add_event("user.logged_out", user.name, sessions="" if command.names else "all")
    return draft.accepted()


def token_rights(user: UserState, token: ApiToken) -> tuple[str, ...]:
    """Return the scopes that a session or token of the user has now."""
    if not token.scopes:
        return user.scopes
    return tuple(scope for scope in token.scopes if covers(user.scopes, scope))


def _gives_way(present: ApiToken, new: ApiToken, now_ms: int) -> bool:
    """Return whether an expired token or session is removed for a new one.

    A login removes only sessions. Otherwise it would delete valid tokens whenever the clock is ahead.
    """
    is_expired = 0 < present.expires_ms <= now_ms
    return is_expired and (bool(new.scopes) or not present.scopes or present.name == new.name)


def _store(draft: Draft, user: UserState, *, is_definition: bool = False) -> None:
    if is_definition:
        entry = draft.entry
        user = msgspec.structs.replace(user, index=draft.index, at_ms=entry.at_ms, actor=entry.actor)
    draft.put_row("users", user.name, user)
