"""The command ``qdns class``."""

import base64
from collections.abc import Sequence
from pathlib import Path

import click

from node.api_types.classes import ClassMapRow, ClassRow, ClassRRsetRow, ClientRow
from node.cli.api_address import segment
from node.cli.commands.record import write_rrsets
from node.cli.decoding import as_sent
from node.cli.errors import os_reason, usage
from node.cli.kind_commands import command_group, create, object_path
from node.cli.options import client_options, combine_options, complete_classes
from node.cli.output import Column, Json, Printer, field_column, report, write_stderr
from node.cli.session import Session
from node.cli.times import grouped
from node.cli.writes import write_options
from node.state.apply.classes import CLASS
from node.util.progress import show_progress
from node.util.text import split_list

COLUMNS: Sequence[Column[ClassRow]] = (
    field_column("NAME", lambda row: row.name),
    Column("NETWORKS", lambda row: " ".join(row.networks) or "-", flexible=True),
    Column("MAPS", lambda row: " ".join(row.maps) or "-"),
    Column("SITES", lambda row: " ".join(row.sites) or "-"),
    field_column("RRSETS", lambda row: row.rrsets, right=True),
)
MAP_COLUMNS: Sequence[Column[ClassMapRow]] = (
    field_column("NAME", lambda row: row.name),
    Column("RANGES", lambda row: grouped(row.ranges), right=True),
    Column("CLASSES", lambda row: " ".join(row.classes), flexible=True),
    field_column("SOURCE", lambda row: row.source),
    field_column("INDEX", lambda row: row.index, right=True, wide=True),
)
_SET = "qdns class set office 10.0.0.0/8 2001:db8::/32\nqdns class set eu --sites fra,nyc"


_ABOUT = """Give groups of clients their own answers.

A class has networks. It gets its own records (qdns record set --class CLASS), and the nearest site of services with
--prefer nearest."""

# The other commands differ from the usual ones: show also takes an address, and networks are arguments.
class_ = command_group(CLASS, COLUMNS, shape=ClassRow, about=_ABOUT, example="office", verbs=("list",))


@class_.command("show", example="qdns class show office\nqdns class show 203.0.113.9")
@click.argument("name", metavar="CLASS|ADDRESS", shell_complete=complete_classes)
@client_options
def show_class(session: Session, name: str) -> None:
    """Show a class, or the class of an address."""
    if "." in name or ":" in name:
        client = session.client.read(ClientRow, f"/v1/clients/{segment(name)}")
        session.out.show(client, lambda row, out: out.line(row.text))
        return
    row = session.client.read(ClassRow, object_path(CLASS, name))
    records = list(session.client.read_items(ClassRRsetRow, "/v1/class-rrsets", class_name=name))
    if session.out.is_for_people:
        _write_class(row, records, session.out)
    else:
        session.out.document(as_sent(row) | {"records": records})


def _write_class(row: ClassRow, records: list[ClassRRsetRow], out: Printer) -> None:
    out.heading(f"class {row.name}")
    for title, values in (("networks", row.networks), ("maps", row.maps), ("sites", row.sites)):
        out.line(f"  {title:<9} {' '.join(values) or '-'}")
    if records:
        out.line()
        write_rrsets(out, records)


_class_options = combine_options(
    click.argument("name", shell_complete=complete_classes),
    click.argument("networks", nargs=-1, metavar="[NETWORK]..."),
    click.option("--sites", metavar="SITE,...", help="Sites, nearest first; '' for none."),
)


@class_.command("create", example="qdns class create office 10.0.0.0/8 2001:db8::/32")
@_class_options
@write_options
def create_class(session: Session, name: str, networks: tuple[str, ...], sites: str | None) -> None:
    """Create a class.

    If several networks contain a client, the longest prefix decides. A class's own networks take priority over
    maps.
    """
    body = {"networks": list(networks), "sites": split_list(sites or "")}
    report(
        session.out,
        "created",
        f"class {name}",
        create(session, CLASS, name, body, hint=f"qdns class show {name}"),
    )


@class_.command("set", example=_SET)
@_class_options
@click.option("--no-networks", is_flag=True, help="Remove its own networks.")
@write_options
def set_class(
    session: Session, name: str, networks: tuple[str, ...], sites: str | None, no_networks: bool
) -> None:
    """Change a class, or create it.

    NETWORKs replace its own networks. Other settings are kept.
    """
    if networks and no_networks:
        raise usage("--no-networks cannot be combined with a NETWORK", "use only one of them")
    path = object_path(CLASS, name)
    present = session.client.read_optional(ClassRow, path)
    before = {"networks": present.networks if present else [], "sites": present.sites if present else []}
    body: Json = {
        "networks": list(networks) if networks or no_networks else before["networks"],
        "sites": before["sites"] if sites is None else split_list(sites),
    }
    replaced = [f"{key} were: {' '.join(before[key])}" for key in body if before[key] not in ([], body[key])]
    note = "; ".join(replaced)
    reply = session.client.write("PUT", path, body)
    report(session.out, "saved", f"class {name}", reply, note=note)


@class_.command("delete", example="qdns class delete office")
@click.argument("name", shell_complete=complete_classes)
@write_options
def delete_class(session: Session, name: str) -> None:
    """Delete a class that no record or map uses."""
    session.confirm("delete class", name)
    reply = session.client.write("DELETE", object_path(CLASS, name))
    report(session.out, "deleted", f"class {name}", reply)


@class_.command("load", example="qdns class load regions world.mmdb --assign eu=DE,FR --assign us=US,CA")
@click.argument("name", metavar="MAP")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--by",
    type=click.Choice(("country", "continent", "region", "asn", "class")),
    default="country",
    help="Value to read from the file (country).",
)
@click.option(
    "--assign",
    "groups",
    multiple=True,
    metavar="CLASS=VALUE,...",
    help="Values of a class, * for all others; repeatable (a class for each value).",
)
@write_options
def load_map(session: Session, name: str, file: Path, by: str, groups: tuple[str, ...]) -> None:
    """Load class networks from a file.

    FILE is an MMDB database, a geofeed (RFC 8805), a CSV file of GeoLite2, IP2Location or IPinfo, or CSV with
    lines NETWORK,VALUE or FIRST,LAST,VALUE. The file is compiled on this machine, so the nodes do not need it.
    This replaces the map of the same name, and creates missing classes.
    """
    from node.cli.class_sources import compile_map

    try:
        with show_progress(f"Reading {file.name}"):
            compiled = compile_map(file, by, groups)
    except OSError as error:
        raise usage(f"cannot read {file}: {os_reason(error)}") from None
    except ValueError as error:
        raise usage(f"cannot load {file}: {error}") from None
    body = {
        "classes": compiled.classes,
        "data": base64.b64encode(compiled.data).decode(),
        "source": f"{file.name[:200]} by {by}",
    }
    with show_progress(f"Loading the map {name}"):
        reply = session.client.write("PUT", f"/v1/class-maps/{segment(name)}", body)
    note = f"ranges: {grouped(compiled.ranges)}, classes: {len(compiled.classes)}"
    report(session.out, "loaded", f"map {name}", reply, note=note)
    if compiled.unused_regions:
        regions = ", ".join(compiled.unused_regions)
        advice = "check the codes, and that no group has a larger region around them"
        write_stderr(f"warning: these places got no networks: {regions}; {advice}")


@class_.command("maps", example="qdns class maps")
@client_options
def list_maps(session: Session) -> None:
    """List maps in order of priority."""
    session.show_list(ClassMapRow, "/v1/class-maps", MAP_COLUMNS, lambda row: row.name)


@class_.command("unload", example="qdns class unload regions --yes")
@click.argument("name", metavar="MAP")
@write_options
def unload_map(session: Session, name: str) -> None:
    """Delete a map; its classes stay."""
    session.confirm("delete map", name)
    reply = session.client.write("DELETE", f"/v1/class-maps/{segment(name)}")
    report(session.out, "deleted", f"map {name}", reply)
