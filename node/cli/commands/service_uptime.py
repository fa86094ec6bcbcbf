"""The command ``qdns service uptime``."""

import re
from collections.abc import Callable
from datetime import timedelta

import click

from node.api_types.uptime import UptimePage, UptimeRow
from node.cli.main import Command
from node.cli.options import client_options, complete_services, complete_zones
from node.cli.output import Column, write_stderr
from node.cli.period import read_period
from node.cli.session import Session
from node.util.text import format_duration
from node.util.times import is_date

_PAGE_ITEMS = 1000
_WHOLE_DAYS = re.compile(r"[1-9]\d*[dw]", re.IGNORECASE)


def _duration_column(title: str, seconds: Callable[[UptimeRow], int]) -> Column[UptimeRow]:
    return Column(
        title, lambda row: format_duration(seconds(row)) if seconds(row) else "-", right=True, raw=seconds
    )


def _list_columns(page: UptimePage) -> tuple[Column[UptimeRow], ...]:
    return (
        Column("NAME", lambda row: row.name),
        Column("UPTIME", lambda row: row.uptime_text, right=True, raw=lambda row: row.uptime),
        _duration_column("SERVED", lambda row: row.served_s),
        _duration_column("DOWN", lambda row: row.down_s),
        _duration_column("MAINTENANCE", lambda row: row.maintenance_s),
        _duration_column("UNKNOWN", lambda row: row.unknown_s),
        Column("ZONE", lambda row: row.zone, wide=True),
        Column("FIRST DAY", lambda _: page.first_day, wide=True),
        Column("LAST DAY", lambda _: page.last_day, wide=True),
    )


@click.command(
    "uptime",
    cls=Command,
    example="qdns service uptime www.example.org\n"
    "qdns service uptime --zone example.org --since 2026-11-01 --until 2026-11-30 -o csv > uptime.csv",
)
@click.argument("name", required=False, shell_complete=complete_services)
@click.option(
    "--since", metavar="TIME", help="First day: 2026-11-01, a time, or 7d for 7 days with today (30d)."
)
@click.option("--until", metavar="TIME", help="Last day, or the end of the period (today).")
@click.option("--zone", metavar="ZONE", shell_complete=complete_zones, help="Only names of this zone.")
@client_options
def uptime(session: Session, name: str | None, since: str | None, until: str | None, zone: str | None) -> None:
    """Report the uptime of services and aliases.

    The report covers whole UTC days among the last 90. A name is served while its visitors get only working addresses,
    also after a failover. UPTIME is the share of SERVED in SERVED and DOWN. CSV has percent and seconds.
    """
    times = {"since": since, "until": until}
    dates = {key: text for key, text in times.items() if text and is_date(text)}
    period = read_period(
        None if "since" in dates else since,
        None if "until" in dates else until,
        "qdns service uptime",
        ("2026-11-01", "30d"),
    )
    if period.since and _WHOLE_DAYS.fullmatch(since or ""):  # today is one of them, as in the default
        period = period._replace(since=period.since + timedelta(days=1))
    params = period.params | dates | {"name": name, "zone": zone}

    page = session.client.read(UptimePage, "/v1/uptime", limit=_PAGE_ITEMS, **params)
    rows = page.items
    missing = {node.node: node.reason for node in page.missing}
    params |= {"since": page.first_day, "until": page.last_day}  # midnight may pass between two pages
    while page.next:
        page = session.client.read(UptimePage, "/v1/uptime", limit=_PAGE_ITEMS, after=page.next, **params)
        rows += page.items
        missing |= {node.node: node.reason for node in page.missing}

    out = session.out
    if rows or not out.is_for_people:
        out.rows(rows, _list_columns(page), lambda row: row.name)
    else:
        out.line("No services or ALIAS records found.")
    out.flush()
    for node, error in missing.items():
        write_stderr(f"warning: the history of {node} is left out: {error}")
    write_stderr(f"note: the report covers the whole UTC days from {page.first_day} to {page.last_day}")
