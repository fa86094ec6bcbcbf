"""The command ``qdns zone``."""

import functools
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from node.cli import terminal
from node.cli.api_address import segment
from node.cli.atomic_files import is_standard_output, replacing, unwritable
from node.cli.commands.quota import describe_usage
from node.cli.commands.secondaries import (
    follow_zone,
    list_secondaries,
    promote_zone,
    refresh_zone,
    source_fields,
)
from node.cli.errors import ExitCode, Failure, os_reason, usage
from node.cli.main import Command, Group
from node.cli.options import Duration, client_options, complete_zones, reason_option, yes_option
from node.cli.output import Column, Json, Printer, Progress, confirm, report
from node.cli.session import Session
from node.text import pluralize

if TYPE_CHECKING:
    from node.zone.name import Name
    from node.zone.zone_file import ZoneFileContents

FILE_BYTES_MAX = 256 * 1024 * 1024
FACTS_MAX = 50
_INCLUDE = re.compile(r"^\s*\$INCLUDE\b", re.MULTILINE | re.IGNORECASE)
_SOA = re.compile(r"^[^;\n]*\sSOA\s+\S+\s+\S+\s+[(0-9]", re.MULTILINE | re.IGNORECASE)
_PREFIXES = ("db.", "named.", "pri.", "zone.", "master.")
_SUFFIXES = (".zone", ".db", ".txt", ".dns", ".hosts", ".signed", ".bind", ".axfr", ".bak", ".old", ".orig")
"""Common prefixes and suffixes of zone file names."""


def _read(path: Path) -> str:
    """Read a zone file. Raises ``OSError``."""
    from node.zone.zone_file import open_text

    with path.open("rb") as opened:
        content = opened.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(0, f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    return open_text(content).read()


def read_text(path: Path) -> str:
    """Read a zone file. Raises ``Failure``."""
    try:
        return _read(path)
    except OSError as error:
        raise usage(f"cannot read {path}: {os_reason(error)}") from None


def zone_files(folder: Path) -> list[Path]:
    """Return the files of a folder that have an SOA record. Raises ``Failure``."""
    try:
        paths = sorted(path for path in folder.iterdir() if path.is_file() and not path.name.startswith("."))
    except OSError as error:
        raise usage(f"cannot read {folder}: {os_reason(error)}") from None
    return [path for path in paths if has_soa(path)]


def has_soa(path: Path) -> bool:
    """Return whether a file has an SOA record. Raises ``Failure``."""
    return _SOA.search(read_text(path)) is not None


def zone_of(path: Path, text: str, given: str | None) -> str:
    """Return the zone of a file: the given one, the owner of its SOA, or from the file name. Raises ``Failure``."""
    from node.zone.zone_file import find_soa_owner

    name = given or find_soa_owner(text) or _zone_of_file_name(path.name)
    if name is None:
        raise usage(f"{path} does not name its zone", "add --zone NAME")
    return name.rstrip(".") or "."


def _zone_of_file_name(name: str) -> str | None:
    """Return the zone in a file name, None if there is none."""
    # A name can have several of them: db.example.org.signed is the file of example.org.
    before = ""
    while name != before:
        before = name
        for suffix in _SUFFIXES:
            name = name.removesuffix(suffix)
        for prefix in _PREFIXES:
            name = name.removeprefix(prefix)
    # A name such as db.192.168.1 is short for a reverse zone, and not the name of one.
    return name if "." in name and not name.rpartition(".")[2].isdigit() else None


def parse_file(path: Path, text: str, origin: "Name", default_ttl: int) -> "ZoneFileContents":
    """Parse a zone file with its $INCLUDE files. Raises ``Failure`` with all errors."""
    from node.zone.zone_file import BadZoneFile, parse

    try:
        include = functools.partial(_read_include, path.resolve().parent)
        return parse(text, origin, default_ttl, file=str(path), include=include)
    except BadZoneFile as bad:
        raise bad_lines(
            path, [f"{problem.place.file}:{problem.place.line}: {problem.text}" for problem in bad.problems]
        ) from None


def bad_lines(path: Path, lines: list[str]) -> Failure:
    """Return the failure for a file with errors."""
    more = len(lines) - FACTS_MAX
    shown = lines[:FACTS_MAX] + ([f"and {more} more"] if more > 0 else [])
    count = pluralize(len(lines), "line")
    return Failure(f"{path} has errors: {count}", ExitCode.CONFIG, facts=shown)


def _read_include(base: Path, name: str) -> str:
    """Read an $INCLUDE file in the directory of the zone file or below it. Raises ``OSError``."""
    if "\0" in name:
        raise OSError(0, "a file name cannot contain a NUL character")
    path = (base / name).resolve()
    if not path.is_relative_to(base):
        raise OSError(0, f"it is outside of {base}")
    return _read(path)


DIFF_SHOWN_MAX = 60
ZONE_FILE_TYPE = "text/dns"
_IMPORT = """\
qdns zone import example.org ./example.org.zone
qdns zone import example.org.zone --dry-run
qdns zone import --etcd http://127.0.0.1:4001 --yes"""

zone_option = click.option("--zone", "zone", metavar="ZONE", help="Zone name ($ORIGIN or the file name).")


@click.command("import", cls=Command, example=_IMPORT)
@click.argument("what", metavar="[ZONE] FILE", nargs=-1)
@zone_option
@click.option("--etcd", metavar="URL|FILE", help="URL of an etcd v2 API with HelixDNS data, or a dump of it.")
@click.option("--dry-run", is_flag=True, help="Show the changes only; exit code 12 if there are any.")
@yes_option
@reason_option
@client_options
def import_zone(
    session: Session,
    what: tuple[str, ...],
    zone: str | None,
    etcd: str | None,
    dry_run: bool,
    yes: bool,
    reason: str,
) -> None:
    """Replace a zone with a zone file.

    Shows the differences and asks for confirmation. Records that are not in the file are deleted, except those of services
    and leases, and the NS and DS records that the cluster wrote for its other zones.

    A missing zone is created with the SOA and NS records of the file. $INCLUDE reads files in the directory of
    the zone file and below it. qdns import takes several zones.
    """
    if etcd is not None:
        if what:
            raise usage("--etcd cannot be combined with FILE", _IMPORT.splitlines()[-1])
        from node.cli.commands.etcd_import import import_tree

        import_tree(session, etcd, zone, dry_run=dry_run, yes=yes, reason=reason)
        return
    if any(Path(name).is_dir() for name in what) or len(_files(what, zone)) > 1:
        raise usage("name one zone file", "qdns import FOLDER")
    _import_all(session, what, zone, dry_run=dry_run, yes=yes, reason=reason)


@click.command("diff", cls=Command, example="qdns zone diff example.org ./example.org.zone")
@click.argument("what", metavar="[ZONE] FILE|FOLDER...", nargs=-1)
@zone_option
@client_options
def diff_zone(session: Session, what: tuple[str, ...], zone: str | None) -> None:
    """Compare zone files with the cluster.

    Exit code 12 if they differ.
    """
    _import_all(session, what, zone, dry_run=True, yes=True, reason="")


def _import_all(
    session: Session, what: tuple[str, ...], zone: str | None, *, dry_run: bool, yes: bool, reason: str
) -> None:
    """Import or compare all files. Raises ``Failure``."""

    def import_file(path: Path, given: str | None) -> None:
        text = read_text(path)
        name = zone_of(path, text, given)
        whole = _with_includes(session, path, text, name)
        import_text(session, name, path, whole, dry_run=dry_run, yes=yes, reason=reason)

    _for_each(_files(what, zone), import_file)


def _for_each(files: list[tuple[Path, str | None]], work: Callable[[Path, str | None], None]) -> None:
    """Process all files, also after an error. Raises the first error."""
    first: Failure | click.exceptions.Exit | None = None
    for path, zone in files:
        try:
            work(path, zone)
        except (Failure, click.exceptions.Exit) as failure:
            if len(files) == 1:
                raise
            if isinstance(failure, Failure):
                print(*map(terminal.printable, failure.render().split("\n")), sep="\n", file=sys.stderr)
            first = first or failure
    if first is not None:
        raise click.exceptions.Exit(first.code if isinstance(first, Failure) else first.exit_code)


def _files(what: tuple[str, ...], zone: str | None) -> list[tuple[Path, str | None]]:
    """Return the files, with those of folders, and the given zone. Raises ``Failure``."""
    # Two arguments are ZONE FILE, unless the first one is a file or folder, too.
    if len(what) == 2 and zone is None and not Path(what[0]).exists():
        return [(Path(what[1]), what[0])]
    paths = []
    for path in map(Path, what):
        paths += zone_files(path) if path.is_dir() else [path]
    if not paths or (zone is not None and len(paths) > 1):
        raise usage("name one zone file, or several without --zone", "qdns zone import ZONE FILE")
    return [(path, zone) for path in paths]


def _with_includes(session: Session, path: Path, text: str, zone: str) -> str:
    """Return the text with its $INCLUDE files inserted, as a node does not read them."""
    if not _INCLUDE.search(text):
        return text
    from node.zone.name import from_text
    from node.zone.rrset import DEFAULT_TTL
    from node.zone.zone_file import format_zone_file

    existing = session.client.find(_path(zone)) or {}
    origin = from_text(zone)
    contents = parse_file(path, text, origin, int(existing.get("default_ttl") or DEFAULT_TTL))
    if session.out.is_for_people:
        for warning in contents.warnings:
            session.out.line(f"# warning: {warning}")
    return format_zone_file(contents.rrsets, origin)


def import_text(
    session: Session, zone: str, path: Path, text: str, *, dry_run: bool, yes: bool, reason: str
) -> None:
    """Show the changes, ask for confirmation, and import a zone file. Raises ``Failure``."""
    content = text.encode()
    if yes and not dry_run:  # without a question the node reads the file only once
        reply = _put(session, zone, path, content, {}, reason)
        if session.out.is_for_people:
            _show(session, zone, reply)
        report(session.out, "imported", f"{zone}  {pluralize(reply['records'], 'record')}", reply)
        return
    plan = _put(session, zone, path, content, {"dry_run": "true"}, "")
    changes = plan["rrsets_added"] + plan["rrsets_changed"] + plan["rrsets_removed"]
    is_for_people = session.out.is_for_people
    if is_for_people:
        _show(session, zone, plan)
    if dry_run:
        if not is_for_people:
            session.out.document(plan)
        if changes:
            raise click.exceptions.Exit(ExitCode.DIFFERENT)
        return
    if changes or plan["is_new"]:
        _ask(zone)
    # With the serial of the preview, the node refuses the import if the zone has changed since.
    condition = {} if plan["base_serial"] is None else {"if_serial": str(plan["base_serial"])}
    reply = _put(session, zone, path, content, condition, reason)
    report(session.out, "imported", f"{zone}  {pluralize(plan['records'], 'record')}", reply)


def _ask(zone: str) -> None:
    if not sys.stdin.isatty():
        raise usage(
            f"{zone} was not changed: confirmation needs a terminal",
            "add --yes, or --dry-run to see the changes",
        )
    if not click.confirm(f"Apply these changes to {zone}?", err=True, default=False):
        raise usage(f"{zone} was not changed")


def _show(session: Session, zone: str, plan: Json) -> None:
    lines = plan["diff"]
    for line in lines[:DIFF_SHOWN_MAX]:
        session.out.line(line)
    if len(lines) > DIFF_SHOWN_MAX or plan["diff_is_cut"]:
        session.out.line(f"... and more: -o json shows {len(lines)} lines")
    for finding in plan["findings"]:
        session.out.line(f"# {finding}")
    state = "new" if plan["is_new"] else f"serial {plan['base_serial']}"
    counts = ", ".join(f"{plan[f'rrsets_{what}']} {what}" for what in ("added", "changed", "removed"))
    session.out.line(f"{zone}   {state}   {pluralize(plan['records'], 'record')} in the file; RRsets: {counts}")


def _put(
    session: Session, zone: str, path: Path, content: bytes, params: dict[str, str], reason: str
) -> dict[str, Any]:
    _, stream = terminal.standard_streams()
    progress = Progress("sending" if "dry_run" in params else "importing", stream)
    try:
        return session.client.upload(
            f"{_path(zone)}/file", content, ZONE_FILE_TYPE, params=params, reason=reason, sent=progress.add
        )
    except Failure as failure:
        if failure.code is ExitCode.CONFIG:
            raise bad_lines(path, [f"{path}:{line}" for line in failure.facts]) from None
        raise
    finally:
        progress.end()


@click.command("export", cls=Command, example="qdns zone export example.org > example.org.zone")
@click.argument("zone", shell_complete=complete_zones)
@click.argument("file", type=click.Path(path_type=Path, allow_dash=True), default="-")
@client_options
def export_zone(session: Session, zone: str, file: Path) -> None:
    """Write a zone file.

    FILE is replaced in one step. Comments of RRsets are written behind their records, and disabled RRsets as comments; an
    import reads both back.
    """
    if is_standard_output(file):
        stream = sys.stdout.buffer
        session.client.download(f"{_path(zone)}/file", stream.write, content_type=ZONE_FILE_TYPE)
        stream.flush()
        return
    try:
        with replacing(file) as opened:
            session.client.download(f"{_path(zone)}/file", opened.write, content_type=ZONE_FILE_TYPE)
    except OSError as error:
        raise unwritable(error, file) from None
    session.out.line(f"exported  {zone}  to {file}")


@click.command("check", cls=Command, example="qdns zone check\nqdns zone check ./example.org.zone")
@click.argument("what", metavar="[ZONE|FILE|FOLDER/]...", nargs=-1, shell_complete=complete_zones)
@zone_option
@client_options
def check_zone(session: Session, what: tuple[str, ...], zone: str | None) -> None:
    """Check zones or zone files for errors.

    Without arguments all zones of the cluster are checked. Finds missing glue, misplaced CNAME records, targets without
    addresses, names without a final dot, records hidden by a delegation, unusual SOA times and invalid signatures. Files
    are checked without a node. Exit code 3: the file cannot be read; 10: there are errors.
    """

    def check(path: Path, given: str | None) -> None:
        name = str(path)
        is_file = path.is_file()
        rows = _check_file(path, given) if is_file else session.client.get_slow(f"{_path(name)}/check")["items"]
        if not session.out.is_for_people:
            session.out.document(rows)
        else:
            for row in rows:
                kind = f" {row['type']}" if row["type"] else ""
                session.out.line(f"{row['level']}: {row['name']}{kind}: {row['text']}")
            session.out.line(f"{name}  {_counted(rows)}")
        if any(row["level"] == "error" for row in rows):
            raise click.exceptions.Exit(ExitCode.DEGRADED)

    names = what or tuple(row["zone"] or "." for row in session.client.items("/v1/zones"))
    paths: list[Path] = []
    for name in names:  # a folder needs a slash, to tell it from a zone
        is_folder = "/" in name and Path(name).is_dir()
        paths += zone_files(Path(name)) if is_folder else [Path(name)]
    _for_each([(path, zone) for path in paths], check)


def _counted(rows: list[Json]) -> str:
    errors = sum(row["level"] == "error" for row in rows)
    return f"{pluralize(errors, 'error')}, {pluralize(len(rows) - errors, 'warning')}" if rows else "ok"


def _check_file(path: Path, zone: str | None) -> list[Json]:
    from node.zone.check import check_zone
    from node.zone.name import from_text

    text = read_text(path)
    origin = from_text(zone_of(path, text, zone))
    contents = parse_file(path, text, origin, 5)
    warnings = [
        _row("warning", warning.name or origin, warning.type, f"{warning.text} ({warning.place})")
        for warning in contents.warnings
    ]
    findings = []
    for finding in check_zone(contents.rrsets, origin, now_s=int(time.time()), signatures_max=sys.maxsize):
        place = contents.places.get((finding.name, finding.type))
        message = f"{finding.text} ({place})" if place else finding.text
        findings.append(_row(finding.level, finding.name, finding.type, message))
    return warnings + findings


def _row(level: str, name: "Name", type_: int, text: str) -> Json:
    from node.zone.name import to_text
    from node.zone.rrset import type_to_text

    kind = type_to_text(type_) if type_ else None
    return {"level": level, "name": to_text(name).removesuffix(".") or ".", "type": kind, "text": text}


def _path(zone: str) -> str:
    return f"/v1/zones/{segment(zone)}"


_CREATE = """\
qdns zone create example.org --ns ns1.example.org --ns ns2.example.org
qdns zone create customer.example --template customer.template"""


def _kind(row: Json) -> str:
    status = (row.get("source") or {}).get("status", "loaded")
    kind = str(row.get("kind", "primary"))
    return kind if status == "loaded" else f"{kind}, {status}"


COLUMNS = (
    Column("ZONE", lambda row: row["zone"] or "."),
    Column("KIND", _kind),
    Column("SERIAL", "serial", right=True),
    Column("RRSETS", "rrsets", right=True),
    Column("NAMESERVERS", lambda row: " ".join(row.get("nameservers") or ()) or "-"),
    Column("CONTACT", "contact", wide=True),
    Column("TTL", "default_ttl", right=True, wide=True),
)


@click.group(cls=Group, example=_CREATE)
def zone() -> None:
    """Manage zones."""


@zone.command("list", example="qdns zones")
@client_options
def list_zones(session: Session) -> None:
    """List zones."""
    session.show_list("/v1/zones", COLUMNS, "zone")


@zone.command("show", example="qdns zone show example.org")
@click.argument("name", metavar="ZONE", shell_complete=complete_zones)
@client_options
def show_zone(session: Session, name: str) -> None:
    """Show the settings and quota of a zone.

    For its records use qdns record list ZONE.
    """
    session.out.show(session.client.get(_path(name)), _show_settings)


def _show_settings(row: Json, out: Printer) -> None:
    if (row.get("source") or {}).get("status") == "empty":
        out.heading(f"{row['zone']}   not transferred yet")
        out.fields(source_fields(row["source"]))
        return
    out.heading(f"{row['zone']}   serial {row['serial']}   {pluralize(row['rrsets'], 'RRset')}")
    times = (f"{key} {row[f'{key}_s']} s" for key in ("refresh", "retry", "expire") if f"{key}_s" in row)
    out.fields(
        (
            *source_fields(row.get("source")),
            ("nameservers", " ".join(row.get("nameservers") or ()) or None),
            ("catalog", row.get("catalog")),
            ("contact", row.get("contact")),
            ("default ttl", _seconds(row.get("default_ttl"))),
            ("negative ttl", _seconds(row.get("negative_ttl"))),
            ("secondaries", "   ".join(times) or None),
            ("serials", None if row.get("serial_policy", "increment") == "increment" else row["serial_policy"]),
            ("quota", describe_usage(row.get("usage", {}), row.get("quota", {})) or None),
        )
    )


def _seconds(value: int | None) -> str | None:
    return None if value is None else f"{value} s"


@zone.command("create", example=_CREATE)
@click.argument("name", metavar="ZONE")
@click.option("--ns", "nameservers", multiple=True, metavar="NAME", help="Name server; repeatable.")
@click.option(
    "--template",
    metavar="ZONE",
    shell_complete=complete_zones,
    help="Zone whose records and settings are copied.",
)
@click.option("--contact", metavar="MAILBOX", help="Mailbox of the administrator (hostmaster@ZONE).")
@click.option("--default-ttl", type=Duration(), metavar="TIME", help="TTL of records without their own (1h).")
@click.option(
    "--negative-ttl",
    type=Duration(),
    metavar="TIME",
    help="TTL of negative responses (60s).",
)
@click.option(
    "--serial-policy",
    type=click.Choice(["increment", "unixtime", "date", "keep"]),
    help="How the serial number changes (increment).",
)
@reason_option
@client_options
def create_zone(
    session: Session,
    name: str,
    nameservers: tuple[str, ...],
    template: str | None,
    contact: str | None,
    default_ttl: float | None,
    negative_ttl: float | None,
    serial_policy: str | None,
    reason: str,
) -> None:
    """Create a zone with SOA and NS records.

    With --template, the new zone gets the records and settings of another zone. Names in that zone become names in the new one,
    and {zone} in a record becomes the name of the new zone.
    """
    if not nameservers and not template:
        raise usage("a zone needs name servers", "add --ns NAME, or --template ZONE")
    body: Json = {"nameservers": list(nameservers)} if nameservers else {}
    texts = {"template": template, "contact": contact, "serial_policy": serial_policy}
    body |= {key: text for key, text in texts.items() if text}
    ttls = {"default_ttl": default_ttl, "negative_ttl": negative_ttl}
    body |= {key: int(ttl) for key, ttl in ttls.items() if ttl is not None}
    hint = f"qdns zone show {name}"
    reply = session.client.create(f"zone {name}", _path(name), body, reason=reason, hint=hint)
    report(session.out, "created", f"zone {name}", reply)


@zone.command("delete", example="qdns zone delete example.org --yes")
@click.argument("name", metavar="ZONE", shell_complete=complete_zones)
@yes_option
@reason_option
@client_options
def delete_zone(session: Session, name: str, yes: bool, reason: str) -> None:
    """Delete a zone and all its records."""
    confirm("delete zone", name, yes=yes)
    reply = session.client.write("DELETE", _path(name), reason=reason)
    report(session.out, "deleted", f"zone {name} and all its records", reply)


for command in (
    import_zone,
    export_zone,
    check_zone,
    diff_zone,
    list_secondaries,
    follow_zone,
    refresh_zone,
    promote_zone,
):
    zone.add_command(command)
