"""The command ``qdns catalog``."""

import base64
import re
import zlib
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

import click

from node.api_types.secondaries import CatalogRow
from node.api_types.status import ClusterStatus
from node.api_types.zones import ZoneRow
from node.cli.api_address import segment
from node.cli.decoding import as_sent
from node.cli.errors import usage
from node.cli.kind_commands import changed_spec, command_group, object_path
from node.cli.node_lookup import external_dns_addresses
from node.cli.options import client_options, complete_zones
from node.cli.output import Column, Json, Printer, field_column, report, write_stderr
from node.cli.session import Session
from node.cli.status_view import split_replicas
from node.cli.writes import write_options
from node.state.apply.catalogs import CATALOG
from node.util.addresses import is_any, is_loopback, join, parse_endpoint
from node.util.shell import quote_word
from node.util.text import pluralize

Address = tuple[str, int]
DIRECTORIES = {
    "bind": "/var/cache/bind",
    "knot": "/var/lib/knot",
    "nsd": "/var/lib/nsd",
    "powerdns": "/var/lib/powerdns",
}
COLUMNS: Sequence[Column[CatalogRow]] = (
    field_column("CATALOG", lambda row: row.name),
    field_column("SERIAL", lambda row: row.serial, right=True),
    Column("MEMBERS", lambda row: len(row.members), right=True),
    field_column("ZONES", lambda row: row.zones),
    field_column("SECONDARIES", lambda row: row.secondaries, flexible=True),
)
_ABOUT = """Manage catalog zones for secondaries.

A catalog lists zones (RFC 9432). Secondaries that follow it add and delete these zones automatically."""


def _show(row: CatalogRow, out: Printer) -> None:
    out.heading(f"{row.name}   serial {row.serial}   {pluralize(len(row.members), 'member')}")
    first, *others = row.members or ["none: no zone matches the patterns"]
    out.fields(
        (
            ("zones", " ".join(row.zones)),
            ("groups", " ".join(map("=".join, row.group.items())) or None),
            ("secondaries", " ".join(row.secondaries) or "only the servers in also_notify"),
            ("members", first),
            *(("", member) for member in others),
        )
    )


catalog = command_group(
    CATALOG,
    COLUMNS,
    shape=CatalogRow,
    about=_ABOUT,
    example="catalog.invalid --secondary 203.0.113.53",
    notes={
        "create": "If several patterns match a zone, the last one wins.",
        "set": "Each option replaces its whole list; '' clears it. Secondaries delete the zones that no longer match.",
        "delete": "Its members stay in the cluster. Secondaries delete them when they drop the catalog.",
    },
    write=_show,
)


@catalog.command("move", example="qdns catalog move example.org second.invalid")
@click.argument("zone", shell_complete=complete_zones)
@click.argument("name", metavar="CATALOG")
@write_options
def move_zone(session: Session, zone: str, name: str) -> None:
    """Move a zone to another catalog.

    The old catalog points to the new one with a change-of-ownership (coo) record until you run qdns catalog set
    on it.
    """
    member = session.client.read(ZoneRow, f"/v1/zones/{segment(zone)}")
    new = session.client.read(CatalogRow, object_path(CATALOG, name))
    zone = member.zone
    steps = [(new, zone)]
    if member.catalog is not None and member.catalog != new.name:
        steps.insert(0, (session.client.read(CatalogRow, object_path(CATALOG, member.catalog)), f"!{zone}"))
    operations = []
    for row, pattern in steps:
        others = [present for present in row.zones if present.lstrip("!") != zone]
        body = changed_spec(CATALOG, as_sent(row), {"zones": [*others, pattern], "force": True})
        operations.append(
            {
                "method": "PUT",
                "path": object_path(CATALOG, row.name),
                "if_match": f'"{row.index}"',
                "body": body,
            }
        )
    reply = session.client.write("POST", "/v1/batch", {"operations": operations})
    report(session.out, f"moved to {name}", f"zone {zone}", reply)


@catalog.command("config", example="qdns catalog config catalog.invalid --software bind --key ns-xfr.key")
@click.argument("name")
@click.option(
    "--software",
    "server",
    type=click.Choice(list(DIRECTORIES)),
    required=True,
    help="Software of the secondary.",
)
@click.option(
    "--key", type=click.Path(path_type=Path), metavar="FILE", help="TSIG key file from qdns tsig create."
)
@click.option("--listen", metavar="ADDRESS", help="Address of the secondary (all, port 53).")
@click.option("--primary", multiple=True, metavar="ADDRESS", help="Address of a node; repeatable (all nodes).")
@click.option("--directory", metavar="DIR", help="Data directory of the secondary (as on Debian).")
@click.option("--tls", metavar="NAME", help="Use TLS; the name in the nodes' certificates (bind, nsd).")
@click.option("--static", is_flag=True, help="List the current members, for NSD before 4.9.")
@client_options
def print_config(
    session: Session,
    name: str,
    server: str,
    key: Path | None,
    listen: str | None,
    primary: tuple[str, ...],
    directory: str | None,
    tls: str | None,
    static: bool,
) -> None:
    """Print the configuration of a secondary.

    For PowerDNS it is a shell script. With --key the output contains the secret. With --tls the secondary needs ca.pem,
    cert.pem and key.pem in its data directory.
    """
    if tls and server not in ("bind", "nsd"):
        raise usage(f"--tls is for bind and nsd, not for {server}")
    if static and server != "nsd":
        raise usage(f"--static is for nsd; {server} follows the catalog")

    row = session.client.read(CatalogRow, object_path(CATALOG, name))
    primaries = [_read_address(text, 853 if tls else 53) for text in primary]
    primaries = primaries or [(host, 853 if tls else port) for host, port in _node_addresses(session)]
    first = zlib.crc32((listen or "").encode()) % len(primaries)  # secondaries prefer different nodes

    values = {
        "catalog": _plain_name(row.name),
        "members": row.members if static else None,
        "groups": sorted(set(row.group.values())),
        "primaries": primaries[first:] + primaries[:first],
        "senders": sorted({host for host, _ in primaries}),
        "listen": listen and _read_address(listen, 53),
        "directory": directory or DIRECTORIES[server],
        "key": _read_key(key),
        "tls": tls and _plain_name(tls),
    }

    text = _render(server, values)
    session.out.show({"config": text}, lambda _, out: out.write(text))
    if key is None:
        write_stderr("without --key, [dns] allow_transfer must list the address of the secondary")


def _render(server: str, values: Json) -> str:
    import jinja2

    templates = jinja2.Environment(loader=jinja2.PackageLoader("node.cli", "secondaries"), trim_blocks=True)  # noqa: S701 - not HTML
    templates.filters |= {"quote": quote_word, "endpoint": lambda address: join(*address)}
    return templates.get_template(f"{server}.j2").render(values).rstrip()


def _plain_name(name: str) -> str:
    """Return a name that needs no escapes in any of the formats. Raises ``Failure``."""
    if not re.fullmatch(r"[A-Za-z0-9_.-]+", name):
        raise usage(f"{name} cannot be used in a configuration file", "use letters, digits, dots and hyphens")
    return name


def _read_key(path: Path | None) -> Json | None:
    from node.cli.key_files import read_key

    key = read_key(path)
    if key is None:
        return None
    name, algorithm = (_plain_name(str(part).rstrip(".")) for part in (key.name, key.algorithm))
    return {"name": name, "algorithm": algorithm, "secret": base64.b64encode(key.secret).decode()}


def _read_address(text: str, port: int) -> Address:
    try:
        return parse_endpoint(text, port)
    except ValueError as error:
        raise usage(str(error)) from None


def _node_addresses(session: Session) -> list[Address]:
    """Return the DNS addresses of the voters and learners. Raises ``Failure``.

    For a node that listens on all addresses, the host of its API is used.
    """
    addresses: list[Address] = []
    nodes, _ = split_replicas(session.client.read(ClusterStatus, "/v1/status").nodes)
    for node in nodes:
        api = urlsplit(node.api).hostname or ""
        try:
            own = [
                parse_endpoint(api if is_any(host) else host, port)
                for host, port in map(parse_endpoint, external_dns_addresses(node))
            ]
        except ValueError:
            own = []
        if not own:
            raise usage(f"the DNS address of {node.name} is unknown", "add --primary ADDRESS for each node")
        addresses += [(host, port) for host, port in own if not is_loopback(host)] or own
    return list(dict.fromkeys(addresses))
