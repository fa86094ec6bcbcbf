"""The command ``qdns service history``."""

import click

from node.api_types.outage_texts import (
    describe_answers,
    describe_duration,
    describe_endpoints,
    describe_missing_end,
)
from node.api_types.outages import OutagePage, OutageRow
from node.cli.main import Command
from node.cli.options import client_options, complete_services, complete_zones
from node.cli.output import Column, wrapped_column, write_stderr
from node.cli.period import read_period, since_option, until_option
from node.cli.session import Session
from node.cli.times import clock

_PAGE_ITEMS = 1000
_COLUMNS: tuple[Column[OutageRow], ...] = (
    Column("START", lambda row: clock(row.start) if row.start else "unknown", raw=lambda row: row.start),
    Column(
        "END", lambda row: clock(row.end) if row.end else describe_missing_end(row), raw=lambda row: row.end
    ),
    Column("DURATION", describe_duration, right=True, raw=lambda row: row.duration_s),
    wrapped_column("SERVICE", lambda row: row.service),
    wrapped_column("ZONE", lambda row: row.zone, "zone: ", wide=True),
    wrapped_column("OUTCOME", lambda row: row.outcome, "outcome: ", wide=True),
    wrapped_column("ENDPOINTS", describe_endpoints, "down: "),
    wrapped_column("VISITORS GOT", describe_answers, "visitors got: "),
)


@click.command(
    "history",
    cls=Command,
    example="qdns service history www.example.org\nqdns service history --since 7d -o csv > outages.csv",
)
@click.argument("fqdn", required=False, shell_complete=complete_services)
@since_option
@until_option
@click.option("--zone", metavar="ZONE", shell_complete=complete_zones, help="Only names of this zone.")
@client_options
def history(session: Session, fqdn: str | None, since: str | None, until: str | None, zone: str | None) -> None:
    """List the outages of services.

    An outage is a time in which a service had no working endpoint, at least for IPv4. One that reaches into the
    period is shown whole. For failures of single endpoints, use qdns event list --kind endpoint.down.

    With a name or --zone, an ALIAS has the outages of its service since it was set.
    """
    params = read_period(since, until, "qdns service history").params | {"service": fqdn, "zone": zone}
    page = session.client.read(OutagePage, "/v1/outages", limit=_PAGE_ITEMS, **params)
    rows = page.items
    while page.next:
        page = session.client.read(OutagePage, "/v1/outages", limit=_PAGE_ITEMS, after=page.next, **params)
        rows += page.items

    out = session.out
    if rows or not out.is_for_people:
        out.rows(rows, _COLUMNS, lambda row: row.service)
    else:
        out.line("No outages found.")
    out.flush()
    write_stderr(f"note: the list reaches back to {clock(page.complete_since)}; earlier outages may be missing")
