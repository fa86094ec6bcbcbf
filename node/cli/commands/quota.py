"""The command ``qdns quota``.

It does not use ``command_group``: options name a quota, and every zone and client has one from the start.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import click

from node.api_types.access import QuotaRow
from node.cli.api_address import segment
from node.cli.errors import usage
from node.cli.main import Group
from node.cli.options import client_options, complete_tokens, complete_zones
from node.cli.output import Column, Printer, field_column, report, size
from node.cli.session import Session
from node.cli.writes import write_options

_UNITS = {"": 1, "B": 1, "kB": 10**3, "MB": 10**6, "GB": 10**9, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30}
_COUNT = click.IntRange(min=0)
_SET = """\
qdns quota set --zone example.org --records 3000000 --bytes 1GB
qdns quota set --zone '*' --records 50000
qdns quota set --client tsig:dhcp --writes-per-s 1000"""


class Size(click.ParamType[int]):
    """A number of bytes, written ``4096``, ``64MB``, ``1GiB``."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Read the text."""
        match = re.fullmatch(r"([0-9]{1,16}) ?(|B|kB|MB|GB|KiB|MiB|GiB)", str(value))
        if match is None:
            self.fail(f'"{value}" is not a size such as 4096, 64MB or 1GiB', param, ctx)
        return int(match[1]) * _UNITS[match[2]]


def _amount(limit: str, value: int) -> str:
    return size(value) if limit == "bytes" else f"{value:,} {limit.replace('_per_', '/').replace('_', ' ')}"


def describe_usage(usage_row: Mapping[str, int], limits: Mapping[str, int]) -> str:
    """Return how much of its quota a zone uses; limits of which it uses nothing are left out."""
    parts = []
    for limit, used in usage_row.items():
        if used:
            mark = " (exceeded)" if used > limits[limit] else ""
            parts.append(
                f"{size(used) if limit == 'bytes' else f'{used:,}'} of {_amount(limit, limits[limit])}{mark}"
            )
    return "   ".join(parts)


def _describe_limits(row: QuotaRow) -> str:
    limits = row.limits if row.name == "*" else row.own
    return "; ".join(_amount(limit, value) for limit, value in limits.items())


COLUMNS: Sequence[Column[QuotaRow]] = (
    field_column("KIND", lambda row: row.kind),
    field_column("NAME", lambda row: row.name),
    Column("LIMITS", _describe_limits),
)

zone_option = click.option(
    "--zone", metavar="ZONE", shell_complete=complete_zones, help="Zone, or * for the default."
)
client_option = click.option(
    "--client",
    metavar="NAME",
    shell_complete=complete_tokens,
    help="Token, user, tsig:NAME for a TSIG key, primary:ADDRESS, or * for the default.",
)


@click.group(cls=Group, example="qdns quota list")
def quota() -> None:
    """Manage quotas of zones and clients."""


@quota.command("list", example="qdns quota list")
@client_options
def list_quotas(session: Session) -> None:
    """List the defaults and all other quotas.

    qdns zone show ZONE shows how much a zone uses.
    """
    session.show_list(QuotaRow, "/v1/quotas", COLUMNS, lambda row: row.id)


@quota.command("show", example="qdns quota show --zone example.org")
@zone_option
@client_option
@client_options
def show_quota(session: Session, zone: str | None, client: str | None) -> None:
    """Show the limits of a zone or client."""
    path, what = _subject(zone, client)

    def write(row: QuotaRow, out: Printer) -> None:
        out.heading(what)
        for limit, value in row.limits.items():
            out.line(f"  {_amount(limit, value)}{'' if limit in row.own else ' (default)'}")

    session.out.show(session.client.read(QuotaRow, path), write)


@quota.command("set", example=_SET)
@zone_option
@client_option
@click.option("--records", type=_COUNT, metavar="N", help="Records in a zone, excluding DNSSEC records.")
@click.option("--bytes", type=Size(), metavar="SIZE", help="Size of a zone, including signatures and comments.")
@click.option("--services", type=_COUNT, metavar="N", help="Services in a zone.")
@click.option("--endpoints", type=_COUNT, metavar="N", help="Endpoints in a zone, across all services.")
@click.option("--aliases", type=_COUNT, metavar="N", help="ALIAS records in a zone.")
@click.option("--leases", type=_COUNT, metavar="N", help="Leases in a zone.")
@click.option("--class-records", type=_COUNT, metavar="N", help="Client class records in a zone.")
@click.option(
    "--writes-per-s",
    type=click.IntRange(min=1),
    metavar="N",
    help="Writes per second from a client to each node.",
)
@click.option(
    "--generated-records", type=_COUNT, metavar="N", help="Records from $GENERATE in a client's import."
)
@write_options
def set_quota(session: Session, zone: str | None, client: str | None, **given: int | None) -> None:
    """Raise or lower limits of a zone or client.

    Other limits are kept. The zone or client need not exist yet. Administrators have no write quota.
    """
    path, what = _subject(zone, client)
    limits = {limit: value for limit, value in given.items() if value is not None}
    if not limits:
        raise usage("specify at least one limit", _SET.splitlines()[0])
    present = session.client.read(QuotaRow, path)
    for limit in limits.keys() - present.limits.keys():
        raise usage(f"a {present.kind} has no limit --{limit.replace('_', '-')}", "qdns quota set --help")
    report(session.out, "set", what, session.client.write("PUT", path, present.own | limits))


@quota.command("delete", example="qdns quota delete --zone example.org")
@zone_option
@client_option
@write_options
def delete_quota(session: Session, zone: str | None, client: str | None) -> None:
    """Reset a zone or client to the default quota."""
    path, what = _subject(zone, client)
    report(session.out, "reset", what, session.client.write("PUT", path, {}))


def _subject(zone: str | None, client: str | None) -> tuple[str, str]:
    """Return the path of a quota, and its name for people. Raises ``Failure``."""
    if zone and not client:
        return f"/v1/quotas/zones/{segment(zone)}", f"quota of zone {zone}"
    if client and not zone:
        return f"/v1/quotas/clients/{segment(client)}", f"quota of client {client}"
    raise usage("use either --zone or --client", "qdns quota list")
