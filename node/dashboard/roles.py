"""Roles: the scopes of a user or token as a form offers them, one word for all zones or for some."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.problem_details import invalid_body
from node.api.v1.tokens import normalize_scopes
from node.state.model.token_scopes import SCOPES_MAX, covers, zones_of
from node.util.text import split_lines
from node.zone.name import format_name

ZONES_MAX = 2_000
"""Maximum number of zones that a form offers. Others can be entered as custom scopes."""
ROLES = {
    "read": ("Viewer", "Can view zones, services and traffic."),
    "records:write": ("Record editor", "Can change zones and records."),
    "endpoints:operate": ("Operator", "Can drain endpoints, fail over and plan maintenance."),
    "services:write": ("Service editor", "Can change and operate services."),
    "write": ("Editor", "Can change records and services."),
    "admin": ("Administrator", "Full access, including users, tokens and nodes."),
    "acme": ("Certificates", "Can change TXT records at _acme-challenge."),
    "heartbeat": ("Heartbeats", "Can only send heartbeats."),
}
"""Title and explanation, by the word of the scope."""
_FOR_PROGRAMS = ("acme", "heartbeat")
_CUSTOM = "custom"


@dataclass(frozen=True, slots=True)
class Role:
    """A key of ``ROLES`` with its zones, none for all; or scopes that no role describes."""

    word: str
    zones: tuple[str, ...]
    scopes: tuple[str, ...]

    @property
    def title(self) -> str:
        """The display name of the role."""
        return "Custom" if self.word == _CUSTOM else ROLES[self.word][0]


@dataclass(frozen=True, slots=True)
class RolePicker:
    """The choices of a form; see ``role_fields`` in role_parts.html.j2."""

    options: Sequence[tuple[str, str, str]]
    zones: Sequence[str]
    has_all_zones: bool
    chosen: Role


def role_of(scopes: Sequence[str]) -> Role:
    """Return the role that has exactly these scopes."""
    word = scopes[0].partition(" ")[0] if scopes else ""
    zones = tuple(scope.removeprefix(f"{word} zone=") for scope in scopes if scope != word)
    has_other_conditions = any(" " in zone for zone in zones)
    if word in ROLES and not has_other_conditions and tuple(scopes) == _scopes_of(word, zones):
        return Role(word, zones, tuple(scopes))
    return Role(_CUSTOM, (), tuple(scopes))


def _scopes_of(word: str, zones: Sequence[str]) -> tuple[str, ...]:
    return tuple(f"{word} zone={zone}" for zone in zones) or (word,)


def role_picker(context: ApiContext, request: Request, present: Sequence[str], *, is_token: bool) -> RolePicker:
    """Return the roles and zones that the client can give, with the ``present`` scopes chosen."""
    own = request.identity.scopes
    state = context.state()
    # The first user or token of a cluster must be an administrator.
    chosen = role_of(present or ("read" if state.users or state.tokens or context.file.tokens else "admin",))
    # A chosen zone may have been deleted. It stays in the form, so that saving does not drop it unseen.
    zones = sorted({*sorted(map(format_name, state.zones))[:ZONES_MAX], *chosen.zones})
    options = [
        (word, title, text)
        for word, (title, text) in ROLES.items()
        if word == chosen.word or ((is_token or word not in _FOR_PROGRAMS) and _has_role_somewhere(own, word))
    ]
    options.append((_CUSTOM, "Custom", "Combine roles, or limit them to names and types."))
    return RolePicker(options, zones, zones_of(own, "read") is None, chosen)


def _has_role_somewhere(scopes: tuple[str, ...], word: str) -> bool:
    conditions = [condition for scope in scopes for condition in scope.split() if condition.startswith("zone=")]
    return any(covers(scopes, f"{word} {condition}") for condition in ("", *conditions))


def read_scopes(request: Request) -> tuple[str, ...]:
    """Read the fields of a role picker. Raises ``Problem``."""
    word = request.form.get("role", _CUSTOM)
    if word == _CUSTOM:
        lines = split_lines(request.form.get("scopes", ""))
        if not 1 <= len(lines) <= SCOPES_MAX:
            raise invalid_body([("/scopes", f"enter at least one scope, and at most {SCOPES_MAX}")])
        return normalize_scopes(lines)
    if request.form.get("where") != "some":
        return (word,)
    zones = request.form_lists.get("zones", ())
    if not 1 <= len(zones) <= SCOPES_MAX:
        raise invalid_body([("/where", f"select 1 to {SCOPES_MAX} zones, or all zones")])
    return _scopes_of(word, zones)
