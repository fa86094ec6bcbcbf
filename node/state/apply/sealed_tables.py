"""Apply changes of receivers, TSIG keys and tokens of push targets that the cluster holds, encrypted."""

from functools import partial

from node.state.apply.notification_progress import RECEIVERS_MAX
from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store, write_row
from node.state.model.command_types import SealedKind, SealedTable
from node.state.state import Refused
from node.util.text import is_printable
from node.zone.name import format_name

TABLES_MAX = 1_000
NAME_CHARACTERS_MAX = 255
ABOUT_CHARACTERS_MAX = 500
SEALED_BYTES_MAX = 16 * 1024


def table_problem(kind: SealedKind, table: SealedTable) -> str | None:
    """Return why the State cannot hold the table among those of this kind, or None; needs no secret."""
    if table.kind != kind:  # nodes decrypt and use a table by its own kind
        return f"its kind is {table.kind}, not {kind}"
    if not 0 < len(table.name) <= NAME_CHARACTERS_MAX or not is_printable(table.name):
        return f"a name must have 1 to {NAME_CHARACTERS_MAX} printable characters"
    if not 0 < len(table.sealed) <= SEALED_BYTES_MAX:
        return f"it has {len(table.sealed)} bytes; the limit is {SEALED_BYTES_MAX}"
    if len(table.about) > ABOUT_CHARACTERS_MAX:
        return f"its description has more than {ABOUT_CHARACTERS_MAX} characters"
    return None


def _apply_receiver(draft: Draft, edit: Edit[SealedTable]) -> None:
    """Store a receiver. A deleted one takes its progress with it."""
    store(draft, edit)
    if edit.after is None and edit.key in draft.state.receivers:
        draft.update(receivers=draft.state.receivers.delete(edit.key))


RECEIVER = Kind(
    name="receiver",
    noun="receiver",
    spec=SealedTable,
    table="sealed_receivers",
    count_max=RECEIVERS_MAX,  # more would push each other out of ``State.receivers``, with a log entry each time
    list_command="qdns notify list",
    path="/v1/notify",
    describe=lambda table: table.about,
    event_values=lambda table: {"about": table.about},
    problem=partial(table_problem, "receiver"),
    apply=_apply_receiver,
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=("put",),
    has_secret=True,
)


def _apply_key(draft: Draft, edit: Edit[SealedTable]) -> Refused | None:
    """Refuse to delete a key that is in use."""
    if edit.after is None:
        state = draft.state
        targets = [name for name, row in state.targets.items() if row.spec.tsig.lower().rstrip(".") == edit.key]
        if targets:
            return draft.refused("conflict", f"the push target {min(targets)} uses this key", "qdns push list")
        zones = [name for name, row in state.secondary_zones.items() if row.spec.tsig == edit.key]
        if zones:
            detail = f"the secondary zone {format_name(min(zones))} uses this key"
            return draft.refused("conflict", detail, "qdns zone list")
        for row in state.settings.values():
            if any(key == edit.key for _, key in row.spec.secondaries):
                return draft.refused("conflict", "also_notify uses this key", "qdns settings show")
    store(draft, edit)
    return None


TSIG_KEY = Kind(
    name="tsig",
    noun="TSIG key",
    spec=SealedTable,
    table="tsig_keys",
    count_max=TABLES_MAX,
    list_command="qdns tsig list",
    path="/v1/tsig",
    describe=lambda table: table.about,
    event_values=lambda table: {"about": table.about},
    problem=partial(table_problem, "tsig"),
    apply=_apply_key,
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=("put",),
    has_secret=True,
    # A former key may be stolen, so it never comes back. A hash is enough to undo its creation.
    can_undo=lambda change, _before, _after: change.before is None,
    hashed_field="sealed",
)


def _apply_push_token(draft: Draft, edit: Edit[SealedTable]) -> None:
    """Store the token of a push target.

    Users see the token as a part of the target, so it has no events of its own.
    """
    if edit.before == edit.after:
        return
    write_row(draft, edit)
    if edit.before is not None and edit.after is not None:
        draft.add_event("target.changed", edit.key, changed="token")


PUSH_TOKEN = Kind(
    name="push-token",
    noun="push token",
    spec=SealedTable,
    table="push_tokens",
    count_max=TABLES_MAX,
    list_command="qdns push list",
    describe=lambda _table: "its token",
    problem=partial(table_problem, "push"),
    apply=_apply_push_token,
    read_scope="cluster:admin",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_batch=("put",),
    shown_as="target",
    has_secret=True,
)

SEALED_KINDS: dict[SealedKind, Kind[SealedTable]] = {"receiver": RECEIVER, "tsig": TSIG_KEY, "push": PUSH_TOKEN}
"""The kinds of sealed tables that a configuration file can have too, by ``SealedTable.kind``."""
