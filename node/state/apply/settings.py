"""Apply changes of the settings that the cluster stores once for all nodes."""

import msgspec

from node.state.apply.sealed_tables import table_problem
from node.state.apply.tokens import has_administrator
from node.state.draft import Draft
from node.state.kinds import Edit, SingleKind, store_setting
from node.state.model.command_types import SealedTable
from node.state.model.settings_types import ClusterSettings, FirstZone, Oidc
from node.state.state import Refused, State
from node.state.terms import SINGLE_KEY
from node.util.fields import find_problem
from node.zone.name import format_name


def _settings_values(settings: ClusterSettings) -> dict[str, str]:
    values = {"also_notify": ", ".join(settings.also_notify)[:200]}
    if settings.nameservers_from:
        values["nameservers_from"] = format_name(settings.nameservers_from)
    return values


def _describe_settings(settings: ClusterSettings) -> str:
    text = f"also notify {', '.join(settings.also_notify) or 'nobody'}"[:200]
    source = settings.nameservers_from
    return f"new zones get the name servers of {format_name(source)}; {text}" if source else text


SETTINGS = SingleKind(
    name="settings",
    noun="cluster settings",
    spec=ClusterSettings,
    table="settings",
    list_command="qdns settings show",
    path="/v1/settings",
    describe=_describe_settings,
    event_values=_settings_values,
    problem=find_problem,
    apply=store_setting,
    read_scope="read",
    write_scope="cluster:admin",
    in_file=True,
)

# It is kept apart from ``nameservers_from``, which says that the operator trusts all clients that may write that zone.
FIRST_ZONE = SingleKind(
    name="first-zone",
    noun="first zone",
    spec=FirstZone,
    table="first_zone",
    list_command="qdns zone list",
    describe=lambda first: format_name(first.zone),
    problem=find_problem,
    apply=store_setting,
    event_values=lambda first: {
        "tenant_zone" if first.has_had_tenant else "first_zone": format_name(first.zone)
    },
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=(),
)


def _lockout(draft: Draft, edit: Edit[Oidc] | Edit[SealedTable]) -> Refused | None:
    """Refuse to change single sign-on while it is the only way to log in: a typing error would shut everybody out."""
    state = draft.state
    if edit.force or edit.before in (None, edit.after) or has_administrator(state):
        return None
    if not any(user.subject for user in state.users.values()):
        return None
    detail = "no administrator can log in without single sign-on, so a mistake would lock everyone out"
    return draft.refused("conflict", detail, "first run: qdns token create NAME --scope admin")


def oidc_index(state: State) -> int:
    """Return the log index of the last change of single sign-on; 0 if it is off."""
    row = state.oidc.get(SINGLE_KEY)
    return 0 if row is None else row.index


def _grants(provider: Oidc | None) -> set[tuple[str, str, str, str]]:
    """Return who gets what: the issuer, a claim, its value and one scope."""
    if provider is None:
        return set()
    return {
        (provider.issuer, role.claim, role.value, scope) for role in provider.roles for scope in role.scopes
    }


def _apply_oidc(draft: Draft, edit: Edit[Oidc]) -> Refused | None:
    """Store the provider. A deleted one takes its secret with it.

    If somebody may have lost a scope, the sessions of all its users end: only a log-in tells who has which claims.
    """
    if refusal := _lockout(draft, edit):
        return refusal
    store_setting(draft, edit)
    if edit.after is None and edit.key in draft.state.oidc_secret:
        draft.put_row(OIDC_SECRET.table, edit.key, None)
    if _grants(edit.before) - _grants(edit.after):
        for name, user in sorted(draft.state.users.items()):
            sessions = [row for row in user.tokens if not row.spec.scopes]
            if user.subject and sessions:  # such a user has no tokens besides the sessions
                draft.put_row("users", name, msgspec.structs.replace(user, tokens=()))
    return None


OIDC = SingleKind(
    name="oidc",
    noun="single sign-on",
    spec=Oidc,
    table="oidc",
    list_command="qdns oidc show",
    path="/v1/oidc",
    describe=lambda oidc: oidc.issuer,
    event_values=lambda oidc: {"issuer": oidc.issuer},
    problem=find_problem,
    apply=_apply_oidc,
    read_scope="read",
    write_scope="cluster:admin",
    in_file=True,
)


def _apply_secret(draft: Draft, edit: Edit[SealedTable]) -> Refused | None:
    if refusal := _lockout(draft, edit):
        return refusal
    store_setting(draft, edit)
    return None


OIDC_SECRET = SingleKind(
    name="oidc-secret",
    noun="client secret",
    spec=SealedTable,
    table="oidc_secret",
    list_command="qdns oidc show",
    describe=lambda _table: "for single sign-on",
    problem=lambda table: table_problem("oidc", table),
    apply=_apply_secret,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    has_secret=True,
)


def cluster_settings(state: State) -> ClusterSettings:
    """Return the settings of the cluster, or their defaults."""
    return SETTINGS.get(state) or ClusterSettings()
