"""The handlers that receivers and TSIG keys share.

The usual handlers for writes do not fit: the State has these tables only in encrypted form, and a table in the
file of this node cannot be changed through the API.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

import msgspec

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_named, read_object
from node.api.table_sealing import change_table, seal_table
from node.api.v1.responses import propose_write, require_seen_version
from node.api_types.field_types import Row, Source
from node.state.apply.sealed_tables import SEALED_KINDS
from node.state.model.command_types import SealedKind
from node.state.state import State


def list_tables(context: ApiContext, state: State, kind: SealedKind, usable: Iterable[str]) -> dict[str, int]:
    """Return the names in ``usable`` and those that this node cannot use, each with its log index; 0 for the file."""
    unreadable = [name for table_kind, name in context.unreadable() if table_kind == kind]
    indexes = {}
    for name in sorted({*usable, *unreadable}):
        is_in_file = context.tables.is_in_file(kind, name)
        indexes[name] = 0 if is_in_file else SEALED_KINDS[kind].index_of(state, name)
    return indexes


def source_of(context: ApiContext, state: State, kind: SealedKind, name: str) -> Source:
    """Return where the table that this node uses is defined. The file has priority."""
    if name in SEALED_KINDS[kind].rows(state) and not context.tables.is_in_file(kind, name):
        return "cluster"
    return "file"


def put_table(context: ApiContext, request: Request, kind: SealedKind) -> Proposal:
    """Create or replace the receiver or TSIG key that the path names. Raises ``Problem``."""
    table = seal_table(context.cluster.keyring, kind, read_named(request, request.values["name"]))
    require_not_in_file(context, kind, table.name)
    return propose_write(
        context, request, SEALED_KINDS[kind].put(table), partial(_show_table, kind, table.name)
    )


def patch_table(context: ApiContext, request: Request, kind: SealedKind, name: str) -> Proposal:
    """Change some keys of a receiver or TSIG key; null removes a key. Raises ``Problem``."""
    require_not_in_file(context, kind, name)
    row = SEALED_KINDS[kind].rows(context.state()).get(name)
    if row is None:
        detail = f"there is no {SEALED_KINDS[kind].noun} {name[:100]}"
        raise Problem("not_found", detail, SEALED_KINDS[kind].list_command)
    require_seen_version(request, row.index)
    table = change_table(context.cluster.keyring, row.spec, read_object(request))
    proposal = propose_write(context, request, SEALED_KINDS[kind].put(table), partial(_show_table, kind, name))
    if "if-match" in request.headers or "if-none-match" in request.headers:
        return proposal
    # The kept keys are those of this version, so another client's change in between must not be overwritten.
    return replace(
        proposal, command=msgspec.structs.replace(proposal.command, if_index=row.index), can_replan=True
    )


def delete_table(context: ApiContext, request: Request, kind: SealedKind, name: str) -> Proposal:
    """Delete a receiver or TSIG key. Raises ``Problem``."""
    require_not_in_file(context, kind, name)
    return propose_write(context, request, SEALED_KINDS[kind].delete(name), partial(_show_table, kind, name))


def require_not_in_file(context: ApiContext, kind: SealedKind, name: str) -> None:
    """Raise ``Problem`` if the configuration of this node has the secret."""
    if context.tables.is_in_file(kind, name):
        detail = f"{name} is in the configuration file of {context.node}"
        raise Problem("conflict", detail, "change the file on all nodes and reload them")


def _show_table(kind: SealedKind, name: str, state: State) -> Row | None:
    stored = SEALED_KINDS[kind].rows(state).get(name)
    return None if stored is None else {"name": name, "text": stored.spec.about, "index": stored.index}
