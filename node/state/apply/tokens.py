"""Apply changes of API tokens."""

import re
from collections.abc import Iterator

import msgspec
from immutables import Map

from node.state.draft import Draft
from node.state.kinds import Change, Edit, Kind, store
from node.state.model.command_base import applies
from node.state.model.command_types import AddTokenSession, ApiToken, EndTokenSession, RecordTokenUses
from node.state.model.token_scopes import SCOPES_MAX, BadScope, Need, allows, read_scope
from node.state.state import Refused, Result, State, TokenSession, TokenState
from node.util.times import is_in_future

SESSIONS_MAX = 2_000
SESSIONS_OF_TOKEN_MAX = 100
"""Maximum sessions of one token. A further one ends the oldest."""
TOKENS_MAX = 1_000
DAY_MAX = 2_932_896
"""The last day that has a date, 9999-12-31, in days since 1970."""
DAYS_APART_MAX = 1
"""Correct clocks differ by at most a day, around midnight."""
_NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.-]{0,61}[A-Za-z0-9])?")
_DIGEST_BYTES = 32
RESERVED = ("local", "node")
"""Names that events use for clients without a token."""
_ADMIN = Need("cluster:admin")


def token_problem(token: ApiToken, *, is_session: bool = False) -> str | None:
    """Return why the token is invalid, or None."""
    if not _NAME.fullmatch(token.name):
        return f"{token.name[:63]!r} is not a valid token name: use up to 63 letters, digits, dots and hyphens"
    if token.name in RESERVED:
        return f"{token.name} is a reserved name and cannot be used for a token"
    if len(token.sha256) != _DIGEST_BYTES:
        return f"a SHA-256 has {_DIGEST_BYTES} bytes, not {len(token.sha256)}"
    return None if is_session else scopes_problem(token.scopes)


def scopes_problem(scopes: tuple[str, ...]) -> str | None:
    """Return why a token or user cannot have these scopes, or None."""
    if not 0 < len(scopes) <= SCOPES_MAX:
        return f"a token or user must have 1 to {SCOPES_MAX} scopes, not {len(scopes)}"
    try:
        for scope in scopes:
            read_scope(scope)
    except BadScope as error:
        return str(error)
    return None


def _apply(draft: Draft, edit: Edit[ApiToken]) -> Refused | None:
    """Keep names and secrets unique. ``force`` allows a change after which nobody could create tokens."""
    name = edit.key
    tokens = draft.state.tokens
    if edit.after is not None:
        if any(row.spec.sha256 == edit.after.sha256 for row in tokens.values() if row.spec.name != name):
            return draft.refused("conflict", "another token has this secret", "generate a new secret")
        if name in draft.state.users:
            return draft.refused("conflict", f"{name} is the name of a user", "choose another name")
    store(draft, edit, used_day=tokens[name].used_day if _keeps_secret(edit) else 0)
    return None if edit.force else lockout(draft, name)


def _keeps_secret(change: Change[ApiToken]) -> bool:
    return (
        change.before is not None and change.after is not None and change.before.sha256 == change.after.sha256
    )


TOKEN = Kind(
    name="token",
    noun="token",
    spec=ApiToken,
    table="tokens",
    count_max=TOKENS_MAX,
    list_command="qdns token list",
    path="/v1/tokens",
    describe=lambda token: ", ".join(token.scopes),
    event_values=lambda token: {"scopes": ", ".join(token.scopes)},
    problem=token_problem,
    apply=_apply,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=(),
    deletion_verb="revoked",
    has_secret=True,
    # A former secret may be stolen, so it never comes back.
    can_undo=lambda change, _before, _after: change.before is None or _keeps_secret(change),
)


@applies(RecordTokenUses)
def record_uses(draft: Draft, command: RecordTokenUses) -> Result:
    """Store the latest day of use, or a corrected one; unknown tokens are skipped."""
    if not 0 < command.day <= DAY_MAX or len(command.names) > TOKENS_MAX:
        return draft.refused("invalid", f"the day must be from 1 to {DAY_MAX}, for at most {TOKENS_MAX} tokens")
    for name in command.names:
        old = find_token(draft.state, name)
        if old is None:
            continue
        is_ahead = command.corrects and old.used_day > command.day + DAYS_APART_MAX
        if old.used_day < command.day or is_ahead:
            _replace_token(draft, name, msgspec.structs.replace(old, used_day=command.day))
    return draft.accepted()


@applies(AddTokenSession)
def add_session(draft: Draft, command: AddTokenSession) -> Result:
    """Start the session, and remove expired ones."""
    session = TokenSession(command.sha256, command.token_sha256, command.expires_ms)
    sessions = with_session(draft.state.token_sessions, session, draft.entry.at_ms)
    if len(sessions) > SESSIONS_MAX:
        return draft.refused("conflict", f"there are {SESSIONS_MAX} sessions of tokens, which is the limit")
    draft.update(token_sessions=sessions)
    return draft.accepted()


def with_session(
    sessions: "Map[bytes, TokenSession]", new: TokenSession, now_ms: int
) -> "Map[bytes, TokenSession]":
    """Return the sessions with a new one, without expired ones and those beyond the limit of its token."""
    current = {key: session for key, session in sessions.items() if now_ms < session.expires_ms}
    same_token = [
        (session.expires_ms, key)
        for key, session in current.items()
        if session.token_sha256 == new.token_sha256
    ]
    if len(same_token) >= SESSIONS_OF_TOKEN_MAX:
        _, oldest = min(same_token)
        del current[oldest]
    return Map(current).set(new.sha256, new)


@applies(EndTokenSession)
def end_session(draft: Draft, command: EndTokenSession) -> Result:
    """End the session; an unknown one is skipped."""
    if command.sha256 in draft.state.token_sessions:
        draft.update(token_sessions=draft.state.token_sessions.delete(command.sha256))
    return draft.accepted()


def has_future_tokens(state: State, now_ms: int) -> bool:
    """Return whether an expiring token or session was created while the clock was ahead."""
    return next(_future_tokens(state, now_ms), None) is not None


def _future_tokens(state: State, now_ms: int) -> Iterator[tuple[str, TokenState]]:
    """Yield the tokens and sessions that expire and were made in the future, with their names as in ``find_token``."""
    for name, row in state.tokens.items():
        if row.spec.expires_ms and is_in_future(row.at_ms, now_ms):
            yield name, row
    for user in state.users.values():
        for row in user.tokens:
            if row.spec.expires_ms and is_in_future(row.at_ms, now_ms):
                yield f"{user.name}/{row.spec.name}", row


def correct_future_tokens(draft: Draft, now_ms: int) -> None:
    """Restart the lifetimes of tokens and sessions that were created while the clock was ahead."""
    for name, row in sorted(_future_tokens(draft.state, now_ms), key=lambda pair: pair[0]):
        lifetime_ms = max(0, row.spec.expires_ms - row.at_ms)
        token = msgspec.structs.replace(row.spec, expires_ms=now_ms + lifetime_ms)
        _replace_token(draft, name, msgspec.structs.replace(row, spec=token, at_ms=now_ms))


def find_token(state: State, name: str) -> TokenState | None:
    """Return a token, ``USER/NAME`` for one of a user, or None."""
    user_name, slash, own_name = name.partition("/")
    if not slash:
        return state.tokens.get(name)
    user = state.users.get(user_name)
    tokens = user.tokens if user is not None else ()
    return next((row for row in tokens if row.spec.scopes and row.spec.name == own_name), None)


def _replace_token(draft: Draft, name: str, changed: TokenState) -> None:
    user_name, slash, _ = name.partition("/")
    if not slash:
        draft.put_row("tokens", name, changed)
        return
    user = draft.state.users[user_name]
    tokens = tuple(changed if row.spec.name == changed.spec.name else row for row in user.tokens)
    draft.put_row("users", user_name, msgspec.structs.replace(user, tokens=tokens))


def lockout(draft: Draft, name: str) -> Refused | None:
    """Refuse a change after which nobody could create tokens, unless nobody could before.

    This also covers two administrators who are removed at the same time: their entries are applied in order.
    """
    before = draft.base
    after = draft.state
    was_open = not before.tokens and not before.users
    is_open = not after.tokens and not after.users
    if is_open or has_administrator(after) or not (was_open or has_administrator(before)):
        return None
    if was_open:
        return draft.refused(
            "conflict",
            "the first token or user needs the scope admin and no expiry date, "
            "because clients on this machine must log in from then on",
            "qdns token create admin --scope admin",
        )
    return draft.refused(
        "conflict",
        f"{name[:63]} is the last administrator without an expiry date",
        "create another administrator first (qdns token create NAME --scope admin), or do this over the Unix socket",
    )


def has_administrator(state: State) -> bool:
    """Return whether there is an administrator: a token that never expires, or a user with a password."""
    if any(is_administrator(row.spec) and not row.spec.expires_ms for row in state.tokens.values()):
        return True
    return any(user.password and allows(user.scopes, _ADMIN) for user in state.users.values())


def is_administrator(token: ApiToken) -> bool:
    """Return whether a token can create others."""
    return allows(token.scopes, _ADMIN)
