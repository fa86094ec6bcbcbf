"""The command ``qdns schedule``."""

import click

from node.api_types.schedule import ScheduledRow
from node.cli.api_address import segment
from node.cli.main import Group
from node.cli.options import client_options, make_completer
from node.cli.output import Column, report, wrapped_column
from node.cli.session import Session
from node.cli.times import clock_with_zone
from node.cli.writes import write_options
from node.util.text import and_more

_PATH = "/v1/schedule"
_TARGETS_SHOWN = 2


def _describe_targets(row: ScheduledRow) -> str:
    return ", ".join(row.targets[:_TARGETS_SHOWN]) + and_more(len(row.targets) - _TARGETS_SHOWN)


_COLUMNS: tuple[Column[ScheduledRow], ...] = (
    Column("ID", lambda row: row.id),
    Column("ACTION", lambda row: row.action),
    Column("START", lambda row: clock_with_zone(row.from_at), raw=lambda row: row.from_at),
    Column("END", lambda row: clock_with_zone(row.until_at), raw=lambda row: row.until_at),
    Column("TARGETS", _describe_targets, raw=lambda row: " ".join(row.targets), label_below=""),
    wrapped_column("AUTHOR", lambda row: row.author, "by "),
    wrapped_column("REASON", lambda row: row.reason, "reason: "),
    wrapped_column("BLOCKED", lambda row: row.blocked, "blocked: "),
)


@click.group(cls=Group, example="qdns schedule list")
def schedule() -> None:
    """Manage planned drains and maintenances.

    To plan one, give --start to qdns endpoint drain or qdns service maintenance.
    """


@schedule.command("list", example="qdns schedule list")
@client_options
def list_plans(session: Session) -> None:
    """List planned drains and maintenances.

    A plan leaves the list when it begins. One that is due but refused shows why, and is tried again until its end.
    """
    session.show_list(ScheduledRow, _PATH, _COLUMNS, lambda row: row.id)


@schedule.command("cancel", example="qdns schedule cancel 3fa81c20")
@click.argument("plan_id", metavar="ID", shell_complete=make_completer(_PATH, "id"))
@write_options
def cancel_plan(session: Session, plan_id: str) -> None:
    """Cancel a planned drain or maintenance.

    To end one that has begun, use qdns endpoint undrain or qdns service maintenance SERVICE off.
    """
    reply = session.client.write("DELETE", f"{_PATH}/{segment(plan_id)}")
    report(session.out, "cancelled", f"plan {plan_id}", reply)
