"""The commands of ``qdns record`` that change many records at once, and ``qdns undo``."""

import sys

import click

from node.cli.commands.plan import change_line, request_plan
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.options import Duration, LogIndex, client_options, complete_zones, reason_option, yes_option
from node.cli.output import Json
from node.cli.session import Session
from node.cli.times import grouped
from node.util.text import pluralize

CHANGES_SHOWN_MAX = 60
_zone_option = click.option(
    "--zone", default="", metavar="ZONE", shell_complete=complete_zones, help="Only this zone (all zones)."
)
_name_option = click.option("--name", default="", metavar="PATTERN", help="Name pattern; * matches anything.")
_dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show the changes only; exit code 12 if there are any."
)


@click.command("replace", cls=Command, example="qdns record replace A 192.0.2.80 192.0.2.81 --dry-run")
@click.argument("type_", metavar="TYPE")
@click.argument("old")
@click.argument("new")
@_zone_option
@_name_option
@_dry_run_option
@yes_option
@reason_option
@client_options
def replace_records(
    session: Session,
    type_: str,
    old: str,
    new: str,
    zone: str,
    name: str,
    dry_run: bool,
    yes: bool,
    reason: str,
) -> int:
    """Replace a record in all zones.

    Shows the changes and asks before it makes them. Up to 10,000 RRsets change at once: all of them, or none.
    Services, leased records and zones that are signed elsewhere are listed, but not changed.
    """
    body: Json = {"type": type_, "data": old, "new_data": new, "zone": zone, "name": name}
    return _change(session, body, dry_run=dry_run, yes=yes, reason=reason)


@click.command(
    "ttl",
    cls=Command,
    example="qdns record ttl 60s --data 192.0.2.80\nqdns record ttl 1h --zone example.org --type MX",
)
@click.argument("ttl", type=Duration(), metavar="TIME")
@click.option("--data", default="", metavar="DATA", help="Only names with this record, such as an address.")
@click.option("--type", "type_", default="", metavar="TYPE", help="Record type.")
@_zone_option
@_name_option
@_dry_run_option
@yes_option
@reason_option
@client_options
def set_ttl(
    session: Session,
    ttl: float,
    data: str,
    type_: str,
    zone: str,
    name: str,
    dry_run: bool,
    yes: bool,
    reason: str,
) -> int:
    """Set the TTL of many records.

    Lower it before you move a server. Afterwards, qdns undo restores the former TTLs and keeps the new addresses.
    """
    body: Json = {"new_ttl": int(ttl), "data": data, "type": type_, "zone": zone, "name": name}
    return _change(session, body, dry_run=dry_run, yes=yes, reason=reason)


@click.command("undo", cls=Command, example="qdns undo 48240 --dry-run")
@click.argument("indexes", metavar="INDEX...", type=LogIndex(), nargs=-1, required=True)
@_dry_run_option
@yes_option
@reason_option
@client_options
def undo(session: Session, indexes: tuple[int, ...], dry_run: bool, yes: bool, reason: str) -> int:
    """Undo changes by their log index.

    Undoes changes of records, zones, services and most other objects. Revoked tokens and former keys never return.
    Later changes stay: what was changed again is listed with the reason, and not changed.
    qdns event audit shows the indexes.
    """
    # The newest change is undone first, because an object that was changed again later is left alone.
    newest_first = sorted(set(indexes), reverse=True)
    return max(_undo(session, index, dry_run=dry_run, yes=yes, reason=reason) for index in newest_first)


def _undo(session: Session, index: int, *, dry_run: bool, yes: bool, reason: str) -> int:
    path = f"/v1/audit/{index}/undo"
    plan = session.client.get(path)
    left = [change_line(change).strip() for change in plan["changes"] if change["change"] == "left"]
    if left and len(left) == len(plan["changes"]):
        raise Failure(f"index {index} cannot be undone", ExitCode.CONFLICT, facts=left[:CHANGES_SHOWN_MAX])
    return _make_changes(session, plan, path, {}, dry_run=dry_run, yes=yes, reason=reason)


def _change(session: Session, body: Json, *, dry_run: bool, yes: bool, reason: str) -> int:
    plan = request_plan(session, "/v1/records/plan", body)
    return _make_changes(session, plan, "/v1/records/apply", body, dry_run=dry_run, yes=yes, reason=reason)


def _make_changes(
    session: Session, plan: Json, path: str, body: Json, *, dry_run: bool, yes: bool, reason: str
) -> int:
    """Show a plan, ask for confirmation, and make its changes. Raises ``Failure``."""
    out = session.out
    count = len(plan["changes"]) - plan["counts"]["left"]
    if out.is_for_people:
        for change in plan["changes"][:CHANGES_SHOWN_MAX]:
            out.line(change_line(change))
        more = len(plan["changes"]) - CHANGES_SHOWN_MAX
        if more > 0:
            out.line(f"  ... and {more} more")
        out.line(f"{grouped(count)} to change, all at once" if count else "no changes")
    elif dry_run or not count:
        out.document(plan)
    if dry_run or not count:
        return ExitCode.DIFFERENT if count else ExitCode.DONE
    if not yes:
        _confirm(count)
    # "plan" identifies the changes that were shown. The node refuses the write if they would differ now.
    reply = session.client.write("POST", path, body | {"plan": plan["plan"]}, reason=reason)
    out.result(reply, f"changed, index {reply['index']}. Undo: qdns undo {reply['index']}")
    return ExitCode.DONE


def _confirm(count: int) -> None:
    if not sys.stdin.isatty():
        raise usage("nothing was changed: confirmation needs a terminal", "add --yes, or --dry-run")
    if not click.confirm(f"Make {pluralize(count, 'change')}?", err=True, default=False):
        raise usage("nothing was changed")
