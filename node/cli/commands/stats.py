"""The command ``qdns stats``."""

import math
import time
from collections.abc import Iterable, Sequence

import click

from node.api_types.stats import MissingNode, QueryRow, RecentQueries, Statistics, TopRow
from node.cli.errors import ExitCode, usage
from node.cli.main import Group
from node.cli.options import Duration, client_options, complete_zones
from node.cli.output import Column, Printer, write_stderr
from node.cli.session import Session
from node.stats.samples import DAY_S, RCODES

POLL_S = 1.0
_ZONE = click.option("--zone", metavar="ZONE", shell_complete=complete_zones, help="Only queries in this zone.")
_NAME = click.option("--name", metavar="PATTERN", help="Name pattern; * matches anything.")
_RCODE = click.option(
    "--rcode",
    type=click.Choice(RCODES, case_sensitive=False),
    metavar="CODE",
    help="Response code, such as NXDOMAIN.",
)
_OWN_OPTIONS = ("by", "since", "zone", "name", "rcode", "limit")


@click.group(
    cls=Group,
    invoke_without_command=True,
    no_args_is_help=False,
    example="qdns stats --by name --since 1h\nqdns stats --by client --rcode NXDOMAIN",
)
@click.option(
    "--by",
    type=click.Choice(("name", "zone", "client", "class", "type", "rcode", "node")),
    default="name",
    metavar="KEY",
    help="name (default), zone, client, class, type, rcode or node.",
)
@click.option("--since", type=Duration(), default="1h", metavar="TIME", help="Period, up to 30d (1h).")
@_ZONE
@_NAME
@_RCODE
@click.option("--limit", type=click.IntRange(1, 1000), default=20, metavar="NUMBER", help="Rows to show (20).")
@client_options
def stats(
    session: Session, by: str, since: float, zone: str | None, name: str | None, rcode: str | None, limit: int
) -> int | None:
    """Show the most queried names and top clients.

    Covers the queries of all nodes. Counts by zone, rcode and node are exact; the others come from samples.
    """
    context = click.get_current_context()
    if context.invoked_subcommand is not None:
        for option in _OWN_OPTIONS:
            if context.get_parameter_source(option) is click.core.ParameterSource.COMMANDLINE:
                raise usage(f"--{option} has no effect before follow", "qdns stats follow --help")
        return None
    if not 0 < since <= 30 * DAY_S:
        raise usage("--since must be between 1s and 30d", "qdns stats --since 30d")
    reply = session.client.read(
        Statistics, "/v1/stats", by=by, since_s=math.ceil(since), zone=zone, name=name, rcode=rcode, limit=limit
    )
    if session.out.format in ("name", "csv"):
        session.out.rows(reply.items, _columns(by, reply.queries), lambda row: row.key)
    else:
        session.out.show(reply, lambda reply, out: _show_table(reply, out, by))
    if len(reply.items) == limit and session.out.is_for_people:
        write_stderr(f"note: these are the top {limit}; --limit shows more")
    _warn_of_missing(reply.missing)
    return ExitCode.DEGRADED if reply.missing else ExitCode.DONE


def _show_table(reply: Statistics, out: Printer, by: str) -> None:
    total = reply.queries
    since = (reply.since or "")[:16].replace("T", " ")
    estimate = "; the rows are estimated from samples" if reply.is_estimate and reply.items else ""
    out.line(f"{total:,} {'query' if total == 1 else 'queries'} since {since} UTC{estimate}")
    if reply.items:
        out.table(reply.items, _columns(by, total))


def _columns(by: str, total: int) -> Sequence[Column[TopRow]]:
    return (
        Column(by.upper(), lambda row: row.key or "(none)", flexible=True),
        Column("QUERIES", lambda row: f"{row.queries:,}", right=True, raw=lambda row: row.queries),
        Column("SHARE", lambda row: f"{min(100, 100 * row.queries / max(1, total)):.1f}%", right=True),
    )


def _warn_of_missing(missing: Iterable[MissingNode]) -> None:
    for row in missing:
        write_stderr(f"warning: queries to {row.node} are missing: {row.reason}")


@stats.command("follow", example="qdns stats follow --name '*.example.org'")
@_NAME
@_ZONE
@_RCODE
@client_options
def follow(session: Session, name: str | None, zone: str | None, rcode: str | None) -> None:
    """Show queries as they arrive.

    Starts with the last ten, and runs until you press Ctrl-C. A busy node shows a sample: "1 of 50"
    stands for 50 queries.
    """
    out = session.out
    after = None
    missing_nodes = set()
    while True:
        limit = 10 if after is None else 1000
        reply = session.client.read(
            RecentQueries, "/v1/stats/recent", name=name, zone=zone, rcode=rcode, after=after, limit=limit
        )
        _warn_of_missing(row for row in reply.missing if row.node not in missing_nodes)
        after = reply.next
        missing_nodes = {row.node for row in reply.missing}
        if reply.has_gap:
            write_stderr("warning: too many queries to show them all; narrow them down with --name")
        for row in reply.items:
            if out.is_for_people or out.format == "name":
                out.line(_query_line(row) if out.is_for_people else row.name)
            else:
                out.item(row)
        out.flush()
        time.sleep(POLL_S)


def _query_line(row: QueryRow) -> str:
    sampled = f"1 of {row.weight}" if row.weight > 1 else ""
    parts = (
        (row.time or "")[11:19],
        row.node,
        row.client,
        row.protocol,
        row.name,
        row.type,
        row.rcode,
        sampled,
    )
    return "  ".join(filter(None, parts))
