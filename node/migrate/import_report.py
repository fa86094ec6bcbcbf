"""Prints the preview of ``qdns import``."""

from collections.abc import Sequence
from dataclasses import asdict

from node.api_types.imports import ImportReport
from node.cli.output import Column, Json, field_column
from node.cli.session import Session
from node.cli.times import grouped
from node.cli.writes import show_answers
from node.cli.zone_files import DIFF_SHOWN_MAX, describe_counts
from node.migrate.import_preview import Preview
from node.util.text import and_more, pluralize

ZONES_SHOWN_MAX = 20
"""With more zones than this, the table leaves out the unchanged ones."""
NAMES_SHOWN_MAX = 3
_LOAD_MAPS = "until you load these maps, clients get the addresses of the wrong sites, or of all sites:"
_RELOAD_MAPS = "the cluster has these maps; load them again if the locations have changed:"
_DATABASES = "replace the .mmdb files with your own; a city database also works for countries"


def change_of(row: ImportReport) -> str:
    if row.is_new:
        return "new"
    return "changed" if row.has_changes or row.service_diff else "unchanged"


def _details(row: ImportReport) -> str:
    if change_of(row) != "changed":
        return ""
    return f"RRsets: {describe_counts(row)}"


COLUMNS: Sequence[Column[ImportReport]] = (
    field_column("ZONE", lambda row: row.zone),
    Column("CHANGE", change_of),
    field_column("RECORDS", lambda row: row.records, right=True),
    Column("DETAILS", _details),
)


def show_preview(session: Session, preview: Preview) -> None:
    """Print the changes of each zone, what is not imported, and totals."""
    out = session.out
    if not out.is_for_people:
        out.document(_document(preview))
        return

    _show_changes(session, preview)
    _show_remarks(session, preview)
    _show_losses(session, preview)
    out.line(_describe_totals(preview))


def _show_changes(session: Session, preview: Preview) -> None:
    out = session.out
    rows = [
        row for row in preview.rows if len(preview.rows) <= ZONES_SHOWN_MAX or change_of(row) != "unchanged"
    ]
    if rows:
        out.table(rows, COLUMNS)

    lines = []
    for row in preview.rows:
        lines += [f"{row.zone}: {line}" for line in (*(row.service_diff or ()), *row.diff)]
    for line in lines[:DIFF_SHOWN_MAX]:
        out.line(f"  {line}")
    if len(lines) > DIFF_SHOWN_MAX:
        out.line(f"  ... {len(lines) - DIFF_SHOWN_MAX} more: -o json")

    if session.settings.dry_run:
        show_answers(out, [answer for row in preview.rows for answer in row.answers or ()])


def _show_remarks(session: Session, preview: Preview) -> None:
    """Print the skipped zones, the notes, and the commands that the operator has to run."""
    out = session.out
    by_reason: dict[str, list[str]] = {}
    for zone in preview.skipped:
        sign = "!" if zone.is_error else "-"
        by_reason.setdefault(f"{sign} skipped: {zone.reason}", []).append(zone.name)
    for text, names in sorted(by_reason.items()):
        out.line(f"{text}: {_listed(names)}")

    for text, subjects in preview.notes.items():
        out.line(f"# {text}: {_listed(subjects)}")

    if preview.commands:
        out.line(f"! {_LOAD_MAPS}" if preview.missing_maps else f"# {_RELOAD_MAPS}")
        for command in preview.commands:
            out.line(f"    {command}")
        out.line(f"# {_DATABASES}")


def _describe_totals(preview: Preview) -> str:
    changes = [change_of(row) for row in preview.rows]
    counts = [f"{changes.count(what)} {what}" for what in ("new", "changed", "unchanged") if what in changes]
    records = sum(row.records for row in preview.rows)
    if preview.refused:
        counts.append(f"{len(preview.refused)} refused")
    if preview.skipped:
        counts.append(f"{len(preview.skipped)} skipped")
    return f"{pluralize(len(changes), 'zone')}: {', '.join(counts) or 'none'}; {grouped(records)} records"


def _show_losses(session: Session, preview: Preview) -> None:
    """Print all losses, grouped by kind, and the zones that are refused for them."""
    by_kind: dict[str, list[str]] = {}
    for zone, losses in preview.losses.items():
        for loss in losses:
            by_kind.setdefault(loss.kind, []).append(f"{zone}: {loss.place}: {loss.detail}")
    for kind, lines in by_kind.items():
        session.out.line(f"! loss: {kind}")
        for line in lines:
            session.out.line(f"    {line}")
    if preview.refused:
        session.out.line(f"! refused: {', '.join(preview.refused)}")


def _document(preview: Preview) -> Json:
    skipped = [
        {"name": zone.name, "reason": zone.reason, "is_error": zone.is_error} for zone in preview.skipped
    ]
    losses = []
    for zone, zone_losses in preview.losses.items():
        losses += [{"zone": zone, **asdict(loss)} for loss in zone_losses]
    return {
        "zones": preview.rows,
        "refused": preview.refused,
        "losses": losses,
        "skipped": skipped,
        "notes": preview.notes,
        "commands": preview.commands,
        "missing_maps": preview.missing_maps,
    }


def _listed(names: list[str]) -> str:
    more = len(names) - NAMES_SHOWN_MAX
    return ", ".join(names[:NAMES_SHOWN_MAX]) + and_more(more)
