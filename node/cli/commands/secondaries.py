"""The commands of ``qdns zone`` about other name servers.

They do not use ``command_group``: ``qdns zone`` lists, shows and deletes secondary zones with all others.
"""

import time
from collections.abc import Sequence

import click

from node.api_types.secondaries import SecondaryLag
from node.api_types.writes import Written
from node.api_types.zones import ZoneRow, ZoneSource
from node.cli.api_address import segment
from node.cli.decoding import decode_result
from node.cli.errors import ExitCode, Failure
from node.cli.main import Command
from node.cli.options import client_options, complete_tsig_keys, complete_zones
from node.cli.output import Column, Json, field_column, report, state_column, write_stderr
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, public_options
from node.cli.times import ago, until
from node.cli.writes import write_options
from node.util.shell import quote_word
from node.util.text import format_duration, pluralize

_STATES = {
    "current": "● current",
    "behind": "◐ behind",
    "ahead": "✕ ahead",
    "missing": "◐ missing",
    "unsigned": "✕ unsigned",
    "unreachable": "✕ unreachable",
}
_WARNINGS_SHOWN_MAX = 10
WAIT_S = 15.0
COLUMNS: Sequence[Column[SecondaryLag]] = (
    field_column("ZONE", lambda row: row.zone),
    field_column("SECONDARY", lambda row: row.secondary),
    state_column(_STATES, lambda row: row.state),
    field_column("SERIAL", lambda row: row.serial, right=True),
    field_column("CLUSTER", lambda row: row.cluster_serial, right=True),
    Column("BEHIND", lambda row: "-" if row.behind_s is None else format_duration(row.behind_s), right=True),
)


@click.command("secondaries", cls=Command, example="qdns zone secondaries example.org")
@click.argument("name", metavar="[ZONE]", required=False, shell_complete=complete_zones)
@client_options
def list_secondaries(session: Session, name: str | None) -> None:
    """Show which serial each secondary has.

    It checks the servers in also_notify and in catalogs, and name servers whose addresses are in your zones.
    Exit code 10 if there are warnings.
    """
    rows = list(session.client.read_items(SecondaryLag, "/v1/secondaries", zone=name))
    session.out.rows(rows, COLUMNS, lambda row: row.secondary)
    if not rows:
        write_stderr(
            "no secondaries to check: list their addresses in a catalog, or with qdns settings set --also-notify"
        )
    warnings = list(dict.fromkeys(row.warning for row in rows if row.warning))
    for warning in warnings[:_WARNINGS_SHOWN_MAX]:
        write_stderr(f"warning: {warning}")
    if len(warnings) > _WARNINGS_SHOWN_MAX:
        write_stderr(f"and {len(warnings) - _WARNINGS_SHOWN_MAX} more warnings")
    if warnings:
        raise click.exceptions.Exit(ExitCode.DEGRADED)


def source_fields(source: ZoneSource | None) -> list[tuple[str, object]]:
    """Return the lines of ``qdns zone show`` about a secondary zone."""
    if source is None:
        return []
    expires_at = source.expires_at if source.status == "loaded" else None
    return [
        ("primaries", " ".join(source.primaries)),
        ("tsig", source.tsig or None),
        ("tls", source.tls or None),
        ("added by", source.catalog),
        (
            "status",
            f"● loaded, expires {until(expires_at)}" if expires_at else f"✕ {source.status}",
        ),
        ("refreshed", source.refreshed_at and ago(source.refreshed_at)),
        ("next check", "now" if source.is_pending or source.next_at is None else until(source.next_at)),
        ("problem", source.problem or None),
    ]


def _await_refresh(session: Session, name: str, index: int) -> None:
    """Show the result of the refresh that a write requested. Raises ``Failure`` if it failed."""
    end_s = time.monotonic() + WAIT_S
    hint = f"qdns zone show {quote_word(name)}"
    while True:
        row = session.client.read(ZoneRow, f"/v1/zones/{segment(name)}", min_index=index)
        source = row.source
        if source is None or not source.is_pending:
            break
        if time.monotonic() > end_s:
            write_stderr(f"the transfer is still running: {hint}")
            return
        time.sleep(0.1)
    if source and source.failures:
        raise Failure(
            f"the transfer of {name} failed and will be retried",
            ExitCode.DEGRADED,
            facts=[source.problem],
            hint=hint,
        )
    if session.out.is_for_people:
        session.out.line(f"Loaded zone {name}   serial {row.serial}   {pluralize(row.rrsets, 'RRset')}")
    if source and source.problem:
        write_stderr(f"warning: {source.problem}")


def _follow_options() -> list[click.Option]:
    from node.state.model.secondary_types import SecondaryZone

    return public_options(SecondaryZone, without=("tsig",))  # that one completes the names of keys


@click.command(
    "follow",
    cls=SpecCommand,
    load_options=_follow_options,
    example="qdns zone follow example.net --primary 192.0.2.53 --tsig ns-xfr",
)
@click.argument("name", metavar="ZONE")
@click.option("--tsig", metavar="KEY", shell_complete=complete_tsig_keys, help="Name of the TSIG key.")
@click.option("--replace", is_flag=True, help="Replace an existing primary zone and its records.")
@write_options
def follow_zone(session: Session, name: str, replace: bool, **given: object) -> None:
    """Serve another server's zone as a secondary.

    Run it again to change the primaries; --tsig and --tls are kept unless you set them to ''. Exit code 10 if the
    transfer fails.
    """
    path = f"/v1/zones/{segment(name)}"
    zone = session.client.read_optional(ZoneRow, path)
    source = zone.source if zone else None
    kept: Json = {"tsig": source.tsig, "tls": source.tls, "catalog": source.is_catalog} if source else {}
    query = "?replace=true" if replace else ""
    reply = session.client.write("PUT", f"{path}/source{query}", kept | given_keys(given))
    report(session.out, "saved", f"secondary zone {name}", reply)
    _await_refresh(session, name, decode_result(Written, reply).index)


@click.command("refresh", cls=Command, example="qdns zone refresh example.net")
@click.argument("name", metavar="ZONE", shell_complete=complete_zones)
@click.option(
    "--force", is_flag=True, help="Transfer the whole zone, even if it is older or an emptied catalog."
)
@write_options
def refresh_zone(session: Session, name: str, force: bool) -> None:
    """Refresh a secondary zone now.

    Exit code 10 if the transfer fails.
    """
    reply = session.client.write("POST", f"/v1/zones/{segment(name)}/refresh{'?force=true' if force else ''}")
    report(session.out, "requested", f"refresh of {name}", reply)
    _await_refresh(session, name, decode_result(Written, reply).index)


@click.command("promote", cls=Command, example="qdns zone promote example.net")
@click.argument("name", metavar="ZONE", shell_complete=complete_zones)
@write_options
def promote_zone(session: Session, name: str) -> None:
    """Turn a secondary zone into a primary zone.

    Transfers end, and the records stay. For a catalog, all its members are promoted, and the catalog is deleted.
    """
    session.confirm("promote zone", name)
    reply = session.client.write("POST", f"/v1/zones/{segment(name)}/promote")
    report(session.out, "promoted", f"zone {name}", reply)
