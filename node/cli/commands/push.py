"""The command ``qdns push``."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from node.api_types.push import Attempt, PushChange, PushDiff, PushFailure, Records, TargetRow
from node.cli.errors import ExitCode
from node.cli.kind_commands import changed_spec, command_group, create, object_path
from node.cli.options import (
    SECRET_FILE,
    client_options,
    complete_targets,
    read_secret,
)
from node.cli.output import (
    Column,
    Printer,
    age_column,
    field_column,
    message_column,
    report,
    state_column,
    write_stderr,
)
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, public_options, require_changes
from node.cli.status_view import PUSH_STATES
from node.cli.times import ago
from node.cli.writes import write_options
from node.state.apply.push_targets import TARGET
from node.state.model.target_types import TARGET_TYPES

COLUMNS: Sequence[Column[TargetRow]] = (
    field_column("TARGET", lambda row: row.name),
    field_column("KIND", lambda row: row.type),
    Column("SERVER", lambda row: row.server or row.url),
    field_column("ZONES", lambda row: row.zones, flexible=True),
    state_column(PUSH_STATES, lambda row: row.state),
    age_column("LAST PUSH", lambda row: row.done_at),
    message_column("DETAIL", lambda row: row.detail),
    field_column("APPLIED", lambda row: row.applied_index, right=True, wide=True),
    field_column("DESIRED", lambda row: row.desired_index, right=True, wide=True),
)

ATTEMPT_COLUMNS: Sequence[Column[Attempt]] = (
    field_column("NODE", lambda row: row.node),
    Column("RESULT", lambda row: "▲ ok" if row.ok else "▼ failed"),
    field_column("INDEX", lambda row: row.index, right=True, wide=True),
    Column("WHEN", lambda row: ago(row.at)),
    message_column("DETAIL", lambda row: row.detail),
)

FAILURE_COLUMNS: Sequence[Column[PushFailure]] = (
    field_column("NAME", lambda row: row.name),
    Column("TYPE", lambda row: row.type or "whole zone"),
    message_column("REASON", lambda row: row.detail),
)


def _describe_records(row: TargetRow) -> str:
    records = "all, including apex NS" if row.apex_ns else row.records
    fence = ", fenced" if row.fence else ""
    return f"{records}, ownership {row.ownership}{fence}"


def _show(row: TargetRow, out: Printer) -> None:
    state = PUSH_STATES.get(row.state, row.state)
    if row.detail:
        state += f": {row.detail}"
    out.heading("   ".join((row.name, row.type, row.server or row.url or "-")))
    out.fields(
        (
            ("state", state),
            ("records", _describe_records(row)),
            ("zones", " ".join(row.zones) or "-"),
            ("last push", ago(row.done_at) if row.applied_index else "never"),
            ("changes", "waiting to be pushed" if row.desired_index > row.applied_index else None),
        )
    )
    if row.failures:
        out.line()
        out.line(f"not delivered: {row.failed}")
        out.table(row.failures, FAILURE_COLUMNS)
    if row.attempts:
        out.line()
        out.table(row.attempts, ATTEMPT_COLUMNS)


push = command_group(
    TARGET,
    COLUMNS,
    shape=TargetRow,
    about=(
        "Manage push targets.\n\n"
        "A push target is another name server or DNS provider that receives the cluster's records."
    ),
    example="knot-eu",
    verbs=("list", "show", "delete"),  # create and set read the token from a file or a prompt
    notes={
        "show": "Includes each node's last attempt.",
        "delete": "Records that were pushed stay on the target.",
    },
    write=_show,
)


@push.command(
    "create",
    cls=SpecCommand,
    load_options=lambda: public_options(TARGET.spec, without=("type",)),
    example=(
        "qdns push create knot-eu rfc2136 --server 192.0.2.53 --tsig push --zone example.org\n"
        "qdns push create dns desec --secret-file desec-token --zone example.org"
    ),
)
@click.argument("target")
@click.argument("type_", metavar="TYPE", type=click.Choice(TARGET_TYPES))
@click.option("--secret-file", type=SECRET_FILE, metavar="FILE", help="File with the API token (prompt).")
@write_options
def create_target(
    session: Session,
    target: str,
    type_: str,
    secret_file: Path | None,
    **options: Any,
) -> None:
    """Create a push target.

    The cluster stores its token encrypted. Check the differences with qdns push diff.
    """
    body = given_keys(options) | {"type": type_}
    if type_ != "rfc2136" or secret_file:
        body["token"] = read_secret(secret_file, "--secret-file", "API token")
    hint = f"qdns push delete {target}   or choose another name"
    reply = create(session, TARGET, target, body, hint=hint)
    report(session.out, "created", f"push target {target}", reply)


@push.command(
    "set",
    cls=SpecCommand,
    load_options=lambda: public_options(TARGET.spec, without=("type",), is_change=True),
    example="qdns push set knot-eu --min-interval 10s",
)
@click.argument("target", shell_complete=complete_targets)
@click.option("--secret-file", type=SECRET_FILE, metavar="FILE", help="File with a new API token.")
@write_options
def set_target(session: Session, target: str, secret_file: Path | None, **options: Any) -> None:
    """Change a push target.

    Other settings are kept. --zone replaces all zones. A new --url requires the API token again.
    """
    changes = given_keys(options)
    if secret_file:
        changes["token"] = read_secret(secret_file, "--secret-file", "API token")
    path = object_path(TARGET, target)
    row = session.client.get(path)
    row.pop("token", None)  # a placeholder; the node keeps the token if the request has none
    body = changed_spec(TARGET, row, require_changes(changes))
    reply = session.client.write("PUT", path, body, unchanged_since=row["index"])
    report(session.out, "changed", f"push target {target}", reply)


def _records(rrset: Records | None) -> str:
    return "-" if rrset is None else f"{rrset.ttl} {' '.join(rrset.records)}"


def _desired(row: PushChange) -> str:
    return f"{_records(row.after)}   ({row.problem})" if row.problem else _records(row.after)


DIFF_COLUMNS: Sequence[Column[PushChange]] = (
    field_column("NAME", lambda row: row.name),
    field_column("TYPE", lambda row: row.type),
    Column("CURRENT", lambda row: _records(row.before), flexible=True),
    Column("DESIRED", _desired, flexible=True, footnote=lambda row: row.problem),
)


@push.command("diff", example="qdns push diff knot-eu")
@click.argument("target", shell_complete=complete_targets)
@client_options
def diff_push(session: Session, target: str) -> int:
    """Show differences on a push target.

    Exit code 12 if there are any. Other addresses at the names of services and ALIAS records are listed, too, but
    do not count as differences.
    """
    reply = session.client.read(PushDiff, f"{object_path(TARGET, target)}/diff")
    out = session.out
    if out.is_for_people and reply.note:
        out.line(f"note: {reply.note}")
    if out.is_for_people and not reply.changes:
        out.line(f"{target} has no differences")
    else:
        out.rows(reply.changes, DIFF_COLUMNS, lambda row: f"{row.name}/{row.type}")

    if reply.other_addresses:
        write = out.line if out.is_for_people else write_stderr
        write(f"note: {target} also has these addresses, which the cluster neither checks nor removes:")
        for row in reply.other_addresses:
            write(f"  {row.name} {row.type} {' '.join(row.records)}")
        write("If one is out of use, delete it at the target.")
    return ExitCode.DIFFERENT if reply.changes else ExitCode.DONE


def _add_action(action: str, verb: str, about: str, example: str, opposite: str = "") -> None:
    """Add a command that sends an action to a push target."""

    @push.command(action, help=about, example=example)
    @click.argument("target", shell_complete=complete_targets)
    @write_options
    def send_action(session: Session, target: str) -> None:
        reply = session.client.write("POST", f"{object_path(TARGET, target)}/{action}")
        report(session.out, verb, f"push target {target}", reply)
        if opposite:
            session.undo_command = f"qdns push {opposite} {target}"


_add_action(
    "refresh",
    "refreshed",
    "Check and repair all records of a target.",
    "qdns push refresh knot-eu",
)
_add_action(
    "pause",
    "paused",
    "Pause a push target.",
    "qdns push pause knot-eu --reason migration",
    opposite="resume",
)
_add_action(
    "resume",
    "resumed",
    "Resume a paused push target.\n\nIt receives all changes made in the meantime.",
    "qdns push resume knot-eu",
    opposite="pause",
)
