"""The commands of ``qdns zone`` about other name servers."""

import click

from node.cli.errors import ExitCode
from node.cli.main import Command
from node.cli.options import client_options, complete_zones
from node.cli.output import Column, state_column
from node.cli.session import Session
from node.cli.times import span

_STATES = {
    "current": "● current",
    "behind": "◐ behind",
    "ahead": "✕ ahead",
    "missing": "◐ missing",
    "unreachable": "✕ unreachable",
}
_WARNINGS_SHOWN_MAX = 10
COLUMNS = (
    Column("ZONE", "zone"),
    Column("SECONDARY", "secondary"),
    state_column(_STATES),
    Column("SERIAL", "serial", right=True),
    Column("CLUSTER", "cluster_serial", right=True),
    Column("BEHIND", lambda row: "-" if row["behind_s"] is None else span(row["behind_s"]), right=True),
)


@click.command("secondaries", cls=Command, example="qdns zone secondaries example.org")
@click.argument("name", metavar="[ZONE]", required=False, shell_complete=complete_zones)
@client_options
def list_secondaries(session: Session, name: str | None) -> None:
    """Show which serial each secondary has.

    A node asks all servers that get NOTIFY. Exit code 10 if there are warnings.
    """
    rows = list(session.client.items("/v1/secondaries", zone=name))
    session.out.rows(rows, COLUMNS, lambda row: str(row["secondary"]))
    if not rows:
        click.echo("no secondaries: name them in a catalog, or in [dns] also_notify", err=True)
    warnings = list(dict.fromkeys(row["warning"] for row in rows if row["warning"]))
    for warning in warnings[:_WARNINGS_SHOWN_MAX]:
        click.echo(f"warning: {warning}", err=True)
    if warnings:
        raise click.exceptions.Exit(ExitCode.DEGRADED)
