"""The command ``qdns dnssec``."""

import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

from node.api_types.dnssec import PrivateKeys, SignedZone, ZoneSigned
from node.cli.api_address import segment
from node.cli.decoding import decode_result
from node.cli.errors import os_reason, usage
from node.cli.machine.atomic_files import PRIVATE, NewFile, write_new
from node.cli.main import Group
from node.cli.options import client_options, complete_signed_zones, complete_zones
from node.cli.output import Column, Json, Printer, field_column, report, write_stderr
from node.cli.selections import confirm_selection, names_one
from node.cli.session import Session
from node.cli.times import until, utc_minute
from node.cli.writes import write_options, yes_option
from node.util.paths import exists
from node.util.progress import show_progress
from node.util.shell import quote_word
from node.util.text import format_seconds

KEY_BYTES_MAX = 10_000
_PUBLIC_SUFFIX = ".key"
_PRIVATE_SUFFIX = ".private"

zone_argument = click.argument("zone", shell_complete=complete_signed_zones)


def _tags(row: SignedZone) -> str:
    return " ".join(str(key.tag) for key in row.keys)


def _advice(row: SignedZone) -> str:
    """Return the state of a zone unless it is signed and has its DS, when there is nothing to do or to wait for."""
    return "" if row.step == "signed" and row.ds_seen else row.text


COLUMNS: Sequence[Column[SignedZone]] = (
    field_column("ZONE", lambda row: row.zone),
    Column("KEYS", _tags),
    field_column("STEP", lambda row: row.step),
    Column(
        "NEXT",
        lambda row: utc_minute(row.next_at) if row.next_at else "-",
        raw=lambda row: row.next_at,
    ),
    field_column("DS SEEN", lambda row: row.ds_seen),
    Column(
        "SIGNATURES EXPIRE",
        lambda row: until(row.signatures_end_at) if row.signatures_end_at else "-",
        raw=lambda row: row.signatures_end_at,
    ),
    Column("STATE", lambda row: row.text, flexible=True, footnote=_advice),
)

POLL_S = 0.3
STALL_S = 60


def _path(zone: str) -> str:
    return f"/v1/zones/{segment(zone)}/dnssec"


@click.group(cls=Group, example="qdns dnssec sign example.org")
def dnssec() -> None:
    """Sign zones and manage their keys."""


@dnssec.command("sign", example="qdns dnssec sign example.org\nqdns dnssec sign '*.example'")
@click.argument("zones", metavar="ZONE...", nargs=-1, required=True, shell_complete=complete_zones)
@click.option("--nsec3", is_flag=True, help="Use NSEC3, which makes the zone harder to enumerate.")
@click.option("--algorithm", type=click.Choice(["p256", "ed25519"]), help="Algorithm of the key (p256).")
@write_options
def sign_zone(session: Session, zones: tuple[str, ...], nsec3: bool, algorithm: str | None) -> None:
    """Sign zones, each with a new key.

    With a pattern or several zones, the command lists them, asks, and signs all of them or none. A pattern skips
    the zones that are signed already.
    """
    body: Json = {"nsec3": nsec3}
    if algorithm:
        body["algorithm"] = algorithm
    if not names_one(session, "zones", zones):
        body["zones"] = list(zones)
        confirm_selection(session, "POST", "/v1/dnssec", body, noun="zone", verb="set up for signing")
        session.undo_command = "qdns dnssec unsign ZONE   for each of them"
        session.remark("next: qdns dnssec status   shows which zones are ready for their DS record")
        return
    zone = zones[0]
    with show_progress(f"Signing {zone}"):
        reply = session.client.write("PUT", _path(zone), body)
    session.undo_command = f"qdns dnssec unsign {quote_word(zone)}"
    _report_signed(session, zone, reply)
    session.remark(f"next: qdns dnssec ds {quote_word(zone)}   shows the DS record for the parent zone")


def _report_signed(session: Session, zone: str, reply: Json, key_files: str = "") -> None:
    """Print the result. The nodes sign in the background; only a person at a terminal waits for that."""
    signed = decode_result(ZoneSigned, reply)
    is_signing = signed.is_signing
    if is_signing and sys.stderr.isatty():
        is_signing = not _wait_until_signed(session, zone)
    verb = "is being signed" if is_signing else "signed"
    report(session.out, verb, f"zone {zone}", reply, note=key_files and f"with {key_files}")
    _warn(signed)


def _wait_until_signed(session: Session, zone: str) -> bool:
    """Show the progress, and return whether the zone is signed. Gives up after ``STALL_S`` without progress."""
    deadline_s = time.monotonic() + STALL_S
    most_signed = 0
    with show_progress(f"Signing {zone} (Ctrl-C stops waiting)") as progress:
        while time.monotonic() < deadline_s:
            time.sleep(POLL_S)
            row = session.client.read(SignedZone, _path(zone))
            if row.step != "signing":
                return True
            counts = row.progress
            if counts and counts.signed_names > most_signed:
                deadline_s = time.monotonic() + STALL_S
                most_signed = counts.signed_names
                progress.detail = f"{most_signed:,} of {counts.total_names:,} names"
    hint = session.out.commands(f"qdns dnssec status {quote_word(zone)}")
    write_stderr(
        f"warning: stopped waiting after {format_seconds(STALL_S)} without progress; check later with {hint}"
    )
    return False


def _warn(*rows: SignedZone | ZoneSigned) -> None:
    """Print each warning of these rows once."""
    warnings: list[str] = []
    for row in rows:
        warnings += row.warnings
    for text in dict.fromkeys(warnings):
        write_stderr(f"warning: {text}")


@dnssec.command("status", example="qdns dnssec status")
@click.argument("zone", required=False, shell_complete=complete_signed_zones)
@client_options
def show_status(session: Session, zone: str | None) -> None:
    """Show keys, DS records and signatures."""
    if zone is None:
        rows = list(session.client.read_shown_items(SignedZone, "/v1/dnssec"))
        session.out.rows(rows, COLUMNS, lambda row: row.zone)
        _warn(*rows)
        return
    signed = session.client.read(SignedZone, _path(zone))
    session.out.show(signed, _show)
    _warn(signed)


def _show(row: SignedZone, out: Printer) -> None:
    seen = " ".join(map(str, row.ds_seen)) or "none"
    out.heading(f"{row.zone}   {row.text}")
    out.fields(
        (
            *(("key", f"{key.tag}   {key.algorithm}, {key.bits} bits, {key.role.upper()}") for key in row.keys),
            *(("other key", f"{tag}   from another server") for tag in row.other_keys),
            ("denial", "NSEC3" if row.nsec3 else "NSEC"),
            ("next step", row.next_at and utc_minute(row.next_at)),
            *(("expected DS", text) for text in row.ds),
            ("DS seen", f"{seen}, at {row.ds_seen_at[:16]}Z" if row.ds_seen_at else "not checked yet"),
            (
                "signatures",
                row.signatures_end_at and f"expire {until(row.signatures_end_at)} at the earliest",
            ),
        )
    )
    if text := _confirmation(row):
        out.line(out.commands(text))


def _confirmation(row: SignedZone) -> str:
    """Return advice on how to continue if a step is waiting for a parent zone that has not answered yet."""
    # The API writes all times in one format and in UTC, so they can be compared as text.
    if row.next_at or (row.ds_seen_at or "") >= (row.since_at or ""):
        return ""
    if row.step == "withdraw-ds":
        return (
            "if the nodes cannot query the parent zone, wait until the DS has been gone for its TTL plus the key's "
            f"(usually 1 hour); then: qdns dnssec unsign {quote_word(row.zone)} --force"
        )
    if row.step == "replace-ds":
        command = f"qdns dnssec ds-seen {quote_word(row.zone)} {row.keys[-1].tag}"
        return f"if the nodes cannot query the parent zone and it has the expected DS: {command}"
    return ""


_UNSIGNED = "until then, resolvers may have cached unsigned answers and would reject them"


@dnssec.command("ds", example="qdns dnssec ds example.org")
@zone_argument
@client_options
def show_ds(session: Session, zone: str) -> None:
    """Show the DS record for the registrar."""
    row = session.client.read(SignedZone, _path(zone))
    _warn(row)
    if not session.out.is_for_people:
        session.out.document({"zone": row.zone, "ds": row.ds, "keys": row.keys})
        return
    if not row.ds:
        when = "yet" if row.step == "signing" else "now"
        raise usage(
            f"{row.zone} should have no DS {when}: {row.text}", f"qdns dnssec status {quote_word(zone)}"
        )
    if row.step == "signed" and row.next_at and not row.ds_seen:
        write_stderr(f"warning: {row.zone} is {row.text}; {_UNSIGNED}")
    for text in row.ds:
        session.out.verbatim(f"{row.zone.removesuffix('.')}. IN DS {text}")


@dnssec.command("ds-seen", example="qdns dnssec ds-seen example.org 12345")
@zone_argument
@click.argument("tag", type=click.IntRange(0, 65_535))
@write_options
def confirm_ds(session: Session, zone: str, tag: int) -> None:
    """Confirm that the parent zone has a DS.

    Use it if the nodes cannot query the parent zone. TAG is the first number of the DS record.
    """
    reply = session.client.write("POST", f"{_path(zone)}/ds-seen", {"tag": tag})
    report(session.out, "confirmed", f"DS {tag} of {zone}", reply)


_EMERGENCY = "validation fails until the parent zone has the new DS and the old one has expired from caches"


@dnssec.command("roll", example="qdns dnssec roll example.org")
@zone_argument
@click.option(
    "--emergency", is_flag=True, help="Replace a stolen key immediately; the zone fails until the DS changes."
)
@click.option(
    "--algorithm",
    type=click.Choice(["p256", "ed25519"]),
    is_flag=False,
    flag_value="p256",
    help="New algorithm (p256 if no value follows).",
)
@write_options
def roll_key(session: Session, zone: str, emergency: bool, algorithm: str | None) -> None:
    """Replace the key of a zone.

    This takes days and needs one action: replace the DS at the registrar when qdns dnssec status asks for it.
    """
    if emergency:
        write_stderr(f"warning: {_EMERGENCY}")
        session.confirm("replace the key of", zone)
    body: Json = {"emergency": emergency}
    if algorithm:
        body["algorithm"] = algorithm
    reply = session.client.write("POST", f"{_path(zone)}/roll", body)
    report(session.out, "started", f"key rollover of {zone}", reply)
    session.remark(f"next: qdns dnssec status {quote_word(zone)}")


@dnssec.command("unsign", example="qdns dnssec unsign example.org")
@zone_argument
@click.option("--force", is_flag=True, help="Remove the signatures immediately, even if the DS exists.")
@write_options
def unsign_zone(session: Session, zone: str, force: bool) -> None:
    """Stop signing a zone.

    Remove the DS at the registrar. The signatures are removed once it and the key have expired from caches.
    """
    if force:
        write_stderr(
            "warning: validation fails as long as the parent zone has a DS, and until that has expired from caches"
        )
    session.confirm("stop signing", zone)
    reply = session.client.write("DELETE", _path(zone) + ("?force=true" if force else ""))
    if force:
        report(session.out, "removed", f"signatures of {zone}", reply)
    else:
        report(session.out, "started", f"unsigning of {zone}", reply)
        session.remark(f"next: qdns dnssec status {quote_word(zone)}")


@dnssec.command("import", example="qdns dnssec import example.org Kexample.org.+013+12345.private")
@click.argument("zone", shell_complete=complete_zones)
@click.argument("files", metavar="FILE...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("--nsec3", is_flag=True, help="Use NSEC3, which makes the zone harder to enumerate.")
@write_options
def import_key(session: Session, zone: str, files: tuple[Path, ...], nsec3: bool) -> None:
    """Sign a zone with existing keys.

    FILE is BIND's K*.private, the output of pdnsutil export-zone-key, or a PEM file of Knot DNS. Give the KSK, and the
    ZSK if the zone has one. A signed zone keeps its NSEC or NSEC3 settings.
    """
    # Either of BIND's two files may be given. The other one is then taken from beside it.
    paths = dict.fromkeys(path.with_suffix(_PRIVATE_SUFFIX) if _is_public(path) else path for path in files)
    keys = []
    for path in paths:
        private_key = _read_key(path)
        beside = path.with_suffix(_PUBLIC_SUFFIX)
        has_public = path.suffix == _PRIVATE_SUFFIX and exists(beside)
        keys.append(
            {
                "name": path.name,
                "private_key": private_key,
                "public_key": _read_key(beside) if has_public else "",
            }
        )
    reply = session.client.write("PUT", _path(zone), {"keys": keys, "nsec3": nsec3})
    _report_signed(session, zone, reply, ", ".join(path.name for path in paths))


def _is_public(path: Path) -> bool:
    """Return whether this is BIND's K*.key. People also give this suffix to the private keys of other servers."""
    return path.suffix == _PUBLIC_SUFFIX and "DNSKEY" in _read_key(path)


def _read_key(path: Path) -> str:
    """Return the text of a key file, cut at ``KEY_BYTES_MAX``. Raises ``Failure``."""
    try:
        with path.open("rb") as file:
            return file.read(KEY_BYTES_MAX).decode("ascii", "replace")
    except OSError as error:
        raise usage(f"cannot read {path}: {os_reason(error)}") from None


@dnssec.command("export", example="qdns dnssec export example.org --out keys")
@zone_argument
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Directory for the key files.",
)
@yes_option
@client_options
def export_keys(session: Session, zone: str, out: Path | None) -> None:
    """Export the private keys of a zone.

    The files are in BIND's format: K*.key and K*.private. Without --out the private keys are printed.
    """
    if out is None:
        session.confirm("show the private keys of", zone)
    exported = session.client.read(PrivateKeys, f"{_path(zone)}/keys")
    if out is not None:
        files = {}
        for key in exported.keys:
            stem = key.name.replace("/", "_")  # the name of a zone can have a slash (RFC 2317)
            files[out / f"{stem}{_PUBLIC_SUFFIX}"] = NewFile(key.public_key.encode(), PRIVATE)
            files[out / f"{stem}{_PRIVATE_SUFFIX}"] = NewFile(key.private_key.encode(), PRIVATE)
        write_new(files)
        for path in files:
            session.out.line(f"created  {path}")
    elif not session.out.is_for_people:
        session.out.document(exported)
    else:
        for key in exported.keys:
            for line in f"; {key.name}\n{key.public_key}{key.private_key}".splitlines():
                session.out.verbatim(line)
