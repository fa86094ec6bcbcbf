"""The command ``qdns backup``.

A backup is written to a temporary file with mode 0600, which replaces FILE after it was verified.
"""

import contextlib
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from node.api_types.status import ClusterStatus
from node.cli import terminal
from node.cli.api_address import load_config
from node.cli.errors import ExitCode, Failure, os_reason, usage
from node.cli.machine.atomic_files import PRIVATE, is_standard_output, replacing
from node.cli.main import Group
from node.cli.options import client_options, output_options
from node.cli.output import Printer, size, write_stderr
from node.cli.session import Session
from node.cli.times import grouped
from node.util.paths import is_dir, is_file
from node.util.progress import show_progress
from node.util.shell import quote_word
from node.util.times import to_datetime

if TYPE_CHECKING:
    from node.state.backup import BackupHeader, BackupReader
    from node.state.changes.comparison import Difference
    from node.state.snapshot import SnapshotSummary
    from node.state.state import State

Fetch = Callable[[Callable[[bytes], object]], object]
"""Passes the pieces of a backup to a function. Raises ``Failure``."""


def save(path: Path, fetch: Fetch) -> "tuple[BackupHeader, SnapshotSummary, int]":
    """Save a verified backup, and return its header, summary and size in bytes.

    Raises ``Failure`` if that fails. A regular file at ``path`` then stays unchanged.
    """
    if is_dir(path):
        raise usage(f"{path} is a directory", "qdns backup create FILE")
    with _write_errors(path), replacing(path, PRIVATE) as file:
        if not file.readable():  # a device or pipe
            return send(fetch, file)
        return _fetch_verified(file, fetch)


def send(fetch: Fetch, to: BinaryIO) -> "tuple[BackupHeader, SnapshotSummary, int]":
    """Write a verified backup to a pipe or device. Raises ``Failure``."""
    if to.isatty():
        raise usage(
            "a backup is binary data and cannot be written to a terminal", "qdns backup create - > FILE"
        )
    with _write_errors(Path(tempfile.gettempdir())), tempfile.TemporaryFile() as file:
        # What a pipe has received cannot be taken back, so the backup is verified in a file first.
        verified = _fetch_verified(file, fetch)
        file.seek(0)
        shutil.copyfileobj(file, to)
        to.flush()
    return verified


@contextlib.contextmanager
def fetch_temporary(fetch: Fetch) -> Iterator[BinaryIO]:
    """Open a verified backup in a temporary file. Raises ``Failure``."""
    with _write_errors(Path(tempfile.gettempdir())), tempfile.TemporaryFile() as file:
        _fetch_verified(file, fetch)
        file.seek(0)
        yield file


@contextlib.contextmanager
def open_backup(path: Path) -> "Iterator[BackupReader]":
    """Open a backup. Raises ``Failure``, also for errors while it is read."""
    from node.state.backup import BackupReader, BadBackup

    try:
        with path.open("rb") as file:
            yield BackupReader(file)
    except BadBackup as error:
        raise Failure(
            f"{path} is not a valid backup: {error}", ExitCode.USAGE, hint="use another backup"
        ) from None
    except FileNotFoundError:
        raise Failure(f"{path} does not exist", ExitCode.NOT_FOUND) from None
    except OSError as error:
        raise Failure(f"cannot read {path}: {os_reason(error)}", ExitCode.USAGE) from None


def _fetch_verified(file: BinaryIO, fetch: Fetch) -> "tuple[BackupHeader, SnapshotSummary, int]":
    from node.state.backup import BackupReader, BadBackup

    fetch(file.write)
    file.flush()
    file.seek(0)
    try:
        with show_progress("Verifying the backup"):
            reader = BackupReader(file)
            return reader.header, reader.survey(), reader.size
    except BadBackup as error:
        message = f"the node sent an invalid backup: {error}"
        raise Failure(message, ExitCode.UNREACHABLE, hint="try again, or use another node: --api URL") from None


@contextlib.contextmanager
def _write_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except BrokenPipeError:
        raise
    except OSError as error:
        message = f"cannot write {path}: {os_reason(error)}"
        raise Failure(message, ExitCode.USAGE, hint="use another path: qdns backup create FILE") from None


_CREATE = """\
qdns backup create /var/backups/quorumdns/today.qdns
qdns backup create - | ssh vault 'cat > prod.qdns'"""
_node_option = click.option("--node", metavar="NAME", help="Node to ask (the first that answers).")
_stale_option = click.option("--stale", is_flag=True, help="Use the node's own copy without asking the leader.")


@click.group(cls=Group, example=_CREATE)
def backup() -> None:
    """Create, verify and compare backups.

    qdns restore starts an empty cluster from a backup, or brings one zone back.
    """


@backup.command("create", example=_CREATE)
@click.argument("file", type=click.Path(path_type=Path, allow_dash=True))
@_node_option
@_stale_option
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Read this folder instead of asking a node.",
)
@client_options
def create_backup(session: Session, file: Path, node: str | None, stale: bool, data: Path | None) -> int:
    """Back up the cluster to a file.

    FILE has mode 0600 and is replaced only after the new backup was verified; use - for standard output. The
    token needs the scope admin. With --stale or --data, FILE must be new.

    With --data, no node has to run. DIR is a data directory, or a copy in its set-aside folder. If files are
    damaged, the backup contains the changes up to the damage, and the exit code is 10. The last changes may
    never have been confirmed.
    """
    to_pipe = is_standard_output(file)
    losses: list[str] = []
    if data is None:
        fetch = backup_fetch(session, node, stale=stale)
    elif stale or node is not None or session.settings.api is not None:
        raise usage("--data cannot be combined with --node, --stale or --api")
    else:
        fetch = _folder_fetch(session, data, losses)
    if (stale or data is not None) and not to_pipe:
        _refuse_overwrite(file)
    header, survey, size_bytes = send(fetch, sys.stdout.buffer) if to_pipe else save(file, fetch)
    out = _error_printer(session) if to_pipe else session.out
    show(out, str(file), header, survey, size_bytes)
    for loss in losses:
        write_stderr(f"warning: the latest changes may be missing: {loss}")
    return ExitCode.DEGRADED if losses else ExitCode.DONE


def _refuse_overwrite(file: Path) -> None:
    """Raise ``Failure`` if the file has content: after a mishap, it may be the last good copy of the data."""
    with _write_errors(file):
        if is_file(file) and file.stat().st_size:
            message = f"{file} already exists, and may have data that the new backup lacks"
            raise Failure(message, ExitCode.CONFLICT, hint="with --stale or --data, use a new file name")


def _folder_fetch(session: Session, folder: Path, losses: list[str]) -> Fetch:
    """Return a function that makes a backup from a folder, and adds to ``losses`` what it could not read."""
    from node.cli.machine.stored_data import write_backup

    config = load_config(session.settings.config, session.environ, None, needs_node=False)
    return lambda write: losses.extend(write_backup(folder, config, session.environ, write))


@backup.command("verify", example="qdns backup verify /var/backups/quorumdns/today.qdns")
@click.argument("file", type=click.Path(path_type=Path))
@output_options
def verify_backup(session: Session, file: Path) -> None:
    """Verify a backup and show its contents.

    This works without a running node.
    """
    with open_backup(file) as reader, show_progress("Verifying the backup"):
        survey = reader.survey()
    show(session.out, str(file), reader.header, survey, reader.size)


def restore_zone(session: Session, file: Path, zone: str, cluster: str | None) -> int:
    """Send one zone of a backup to the running cluster, and return the exit code. Raises ``Failure``."""
    import msgspec

    from node.api_types.imports import ZoneRestored
    from node.cli.api_address import segment
    from node.cli.client import BINARY
    from node.cli.decoding import decode
    from node.imports.errors import ImportRefused
    from node.imports.zone_backup import extract_zone
    from node.zone.name import BadName, format_name, from_text

    with open_backup(file) as reader, show_progress("Reading the backup"):
        try:
            saved = extract_zone(reader, from_text(zone))
        except BadName as error:
            raise usage(f"--zone: {error}") from None
        except ImportRefused as error:
            raise usage(error.detail, error.hint) from None
    if saved is None:
        raise Failure(
            f"{file} has no zone {zone}", ExitCode.NOT_FOUND, hint="use a backup from before it was deleted"
        )
    origin = reader.header.cluster
    expected = cluster or session.client.read(ClusterStatus, "/v1/status").cluster
    if origin != expected:
        raise usage(
            f"{file} is from the cluster {origin}, not {expected}",
            f"to use it, add --cluster {quote_word(origin)}",
        )
    path = f"/v1/zones/{segment(format_name(saved.zone))}/backup"
    params = {"dry_run": "true"} if session.settings.dry_run else {}
    with show_progress("Restoring the zone") as progress:
        reply = session.client.upload(
            path, msgspec.msgpack.encode(saved), BINARY, params=params, sent=progress.add_bytes
        )
    restored = decode(ZoneRestored, reply)

    def show_restored(row: ZoneRestored, out: Printer) -> None:
        counts = [
            _count(row.records, "record"),
            _count(row.services, "service"),
            _count(len(row.key_tags), "DNSSEC key"),
        ]
        verb = "restored" if row.changed else "dry run: would restore"
        out.line(f"{verb} {row.zone} as of {backup_time(reader.header)}: {', '.join(counts)}")
        for problem in row.problems:
            out.line(f"  ! {problem}")

    session.out.show(restored, show_restored)
    if not restored.changed:
        return ExitCode.DIFFERENT
    return ExitCode.DEGRADED if restored.problems else ExitCode.DONE


def backup_fetch(session: Session, node: str | None, *, stale: bool) -> Fetch:
    """Return a function that downloads a backup from a node and shows the progress."""
    client = session.client if node is None else session.client.at(_api_url(session, node))

    def fetch(write: Callable[[bytes], object]) -> None:
        with show_progress("Downloading the backup") as progress:

            def take(piece: bytes) -> None:
                write(piece)
                progress.add_bytes(len(piece))

            client.download("/v1/backup", take, consistency=None if stale else "leader")

    return fetch


def _api_url(session: Session, node: str) -> str:
    from node.cli.node_lookup import find_node

    row = find_node(session.client.read(ClusterStatus, "/v1/status"), node)
    if row.member_role == "replica":  # it announces any URL that it likes, and would get the token there
        raise usage(f"{node} is a replica", "choose a voter, or run this on its machine without --node")
    url = row.api
    if not url:
        raise usage(f"the API address of {node} is unknown", "use --api URL")
    if session.client.withholds_token(url):
        raise usage(
            f"your token is sent only to addresses that you specify, and {node} is at {url}",
            f"use --api {quote_word(url)}",
        )
    return url


def show(out: Printer, name: str, header: "BackupHeader", survey: "SnapshotSummary", size_bytes: int) -> None:
    """Print the contents of a verified backup."""
    if not out.is_for_people:
        out.document(row(name, header, survey, size_bytes))
        return
    counts = (
        _count(header.zones, "zone"),
        f"{_count(survey.rrsets, 'RRset')} ({_count(survey.records, 'record')})",
        _count(header.services, "service"),
        _count(header.targets, "push target"),
    )
    out.line(f"{header.cluster}   {', '.join(counts)}   {size(size_bytes)}")
    out.line(f"created {backup_time(header)} by {header.node}, version {header.version}")
    out.line("verified: the backup is complete and undamaged")
    if encrypted := _list_encrypted(survey.state):
        out.line(f"also keep the [encryption] secret: {', '.join(encrypted)} cannot be restored without it")


def _list_encrypted(state: "State") -> list[str]:
    """Return what a backup has only in encrypted form, such as ``2 TSIG keys``."""
    counts = {
        "signed zone": len(state.signing),
        "TSIG key": len(state.tsig_keys),
        "push token": len(state.push_tokens),
        "receiver": len(state.sealed_receivers),
        "single sign-on secret": len(state.oidc_secret),
        "two-factor secret": sum(user.totp is not None for user in state.users.values()),
    }
    return [_count(count, noun) for noun, count in counts.items() if count]


def row(name: str, header: "BackupHeader", survey: "SnapshotSummary", size_bytes: int) -> dict[str, object]:
    """Return the contents of a backup for JSON."""
    return {
        "file": name,
        "cluster": header.cluster,
        "node": header.node,
        "version": header.version,
        "taken_at": backup_time(header),
        "index": header.index,
        "state_digest": header.digest,
        "format": header.state_format,
        "zones": header.zones,
        "rrsets": survey.rrsets,
        "records": survey.records,
        "services": header.services,
        "targets": header.targets,
        "bytes": size_bytes,
    }


def backup_time(header: "BackupHeader") -> str:
    """Return the time of a backup, RFC 3339 in UTC."""
    return f"{to_datetime(header.taken_at_ms):%Y-%m-%dT%H:%M:%SZ}"


def _count(number: int, noun: str) -> str:
    return f"{grouped(number)} {noun}{'' if number == 1 else 's'}"


def _error_printer(session: Session) -> Printer:
    """Return a printer for standard error, as standard output has the backup."""
    _, stream = terminal.standard_streams()
    screen = terminal.detect(stream, session.environ, no_color=session.settings.no_color)
    return Printer(screen, session.out.format, write=lambda text: print(text, file=sys.stderr))


LINES = 100
TEXT_CHARACTERS_MAX = 160
_SIGNS = {"added": "+", "removed": "-", "changed": "~"}


@backup.command("diff", example="qdns backup diff /var/backups/quorumdns/today.qdns")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--lines",
    type=click.IntRange(0),
    default=LINES,
    metavar="N",
    help=f"Maximum number of differences shown ({LINES}).",
)
@_node_option
@_stale_option
@client_options
def diff_backup(session: Session, file: Path, lines: int, node: str | None, stale: bool) -> int:
    """Compare a backup with the cluster.

    Exit code 12 if they differ.
    """
    with open_backup(file) as reader, show_progress("Verifying the backup"):
        header = reader.header
        survey = reader.survey()
    with fetch_temporary(backup_fetch(session, node, stale=stale)) as current:
        return _compare(session, file, header, survey.state, current, lines)


def _compare(
    session: Session, file: Path, header: "BackupHeader", saved: "State", current: BinaryIO, lines: int
) -> int:
    from node.state.backup import BackupReader
    from node.state.changes.comparison import compare

    with open_backup(file) as backup, show_progress("Comparing the backup with the cluster"):
        running = BackupReader(current)
        present = running.survey().state
        # Each backup is read twice: the survey gives its state, and the pieces its records.
        current.seek(0)
        differences = compare(present, saved, BackupReader(current).pieces(), backup.pieces())
        shown = list(islice(differences, lines))
        counts: Counter[tuple[str, str]] = Counter((difference.kind, difference.change) for difference in shown)
        # The iterator continues after the shown differences. The rest is counted without being kept.
        counts.update((difference.kind, difference.change) for difference in differences)
    if session.out.is_for_people:
        _write(session, file, header, running.header, shown, counts)
    else:
        session.out.document(_document(file, header, running.header, shown, counts))
    return ExitCode.DIFFERENT if counts else ExitCode.DONE


def _write(
    session: Session,
    file: Path,
    header: "BackupHeader",
    running: "BackupHeader",
    shown: list["Difference"],
    counts: "Counter[tuple[str, str]]",
) -> None:
    out = session.out
    out.line(f"cluster  {running.cluster}   now, from {running.node}")
    out.line(f"backup   {header.cluster}   {backup_time(header)}, {file}")
    for difference in shown:
        values = " -> ".join(_cut(text) for text in (difference.before, difference.after) if text)
        label = "" if difference.kind == "rrset" else f"{difference.kind} "  # the name of an RRset has its type
        out.line(f"{_SIGNS[difference.change]} {label}{difference.name}  {values}".rstrip())
    rest = counts.total() - len(shown)
    if rest:
        out.line(f"  and {grouped(rest)} more: --lines {counts.total()}")
    out.line("; ".join(_summaries(counts)) if counts else "no differences")


def _cut(text: str) -> str:
    return text if len(text) <= TEXT_CHARACTERS_MAX else f"{text[: TEXT_CHARACTERS_MAX - 3]}..."


def _summaries(counts: "Counter[tuple[str, str]]") -> Iterable[str]:
    from node.state.changes.comparison import CHANGES, PLURALS

    for kind in PLURALS:
        parts = [f"{grouped(counts[kind, change])} {change}" for change in CHANGES if counts[kind, change]]
        if parts:
            yield f"{PLURALS[kind]}: {', '.join(parts)}"


def _document(
    file: Path,
    header: "BackupHeader",
    running: "BackupHeader",
    shown: list["Difference"],
    counts: "Counter[tuple[str, str]]",
) -> dict[str, object]:
    import msgspec

    from node.state.changes.comparison import CHANGES, PLURALS

    return {
        "backup": {"file": str(file), **_head(header)},
        "cluster": _head(running),
        "counts": {kind: {change: counts[kind, change] for change in CHANGES} for kind in PLURALS},
        "differences": [msgspec.to_builtins(difference) for difference in shown],
        "more": counts.total() - len(shown),
    }


def _head(header: "BackupHeader") -> dict[str, object]:
    return {
        "name": header.cluster,
        "index": header.index,
        "state_digest": header.digest,
        "taken_at": backup_time(header),
    }
