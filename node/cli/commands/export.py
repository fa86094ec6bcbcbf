"""The command ``qdns export``."""

from pathlib import Path

import click

from node.api_types.plans import ExportedFile
from node.cli.commands.plan import preview
from node.cli.errors import ConfigFailure, ExitCode, Failure, usage
from node.cli.export_folder import folder_option, read_replaced, write_folder, zone_file_name
from node.cli.main import Command
from node.cli.options import client_options, complete_zones
from node.cli.session import Session
from node.cli.writes import change_line
from node.util.progress import show_progress
from node.util.text import pluralize

COMMON_FILE = "@common.toml"
"""For all that belongs to no zone. The file of a zone has no @ in its name."""
_EXAMPLE = """\
qdns export > dns.toml
qdns export --zone example.org > example.org.toml
qdns export --folder dns"""


@click.command(cls=Command, example=_EXAMPLE)
@click.option("--zone", metavar="ZONE", shell_complete=complete_zones, help="Only this zone and its services.")
@folder_option
@client_options
def export(session: Session, zone: str | None, folder: Path | None) -> None:
    """Print the cluster as a file for qdns apply.

    The file has the zones, records, services and other objects that qdns apply manages.
    It has no keys or tokens, but health checks are printed in full. Warnings name what the file lacks.

    Names that routers and DHCP servers update with their own token or TSIG key go into the zone's ignore list.
    --folder keeps ignore and dnssec of the files that it replaces.

    The command then tests the file with qdns plan. Exit code 3 if it is refused, and 12 if there are differences.
    """
    if zone and folder:
        raise usage("--folder is for all zones, so it cannot be combined with --zone", _EXAMPLE.splitlines()[1])
    with show_progress("Exporting"):
        exported = session.client.read(ExportedFile, "/v1/export", zone=zone, split="true" if folder else None)
    texts = {"exported file": exported.text}
    if folder:
        texts = _with_former_keys(folder, exported.zones)
        texts[COMMON_FILE] = exported.text
        write_folder(folder, ".toml", {name: text.encode() for name, text in texts.items()})
        session.out.result(exported, f"exported  {pluralize(len(exported.zones), 'zone')}  to {folder}")
    elif session.out.is_for_people:
        click.echo(exported.text.encode(), nl=False)  # TOML is UTF-8 in every locale
    else:
        session.out.document(exported)
    session.warnings += exported.warnings
    _require_no_differences(session, texts)


def _with_former_keys(folder: Path, zones: dict[str, str]) -> dict[str, str]:
    """Return the texts by file name, with the keys that only the former files have. Raises ``Failure``."""
    from node.config.errors import ConfigError
    from node.config.kept_keys import read_kept_keys, with_kept_keys
    from node.config.parse import FILE_BYTES_MAX, make_source

    names = {zone: zone_file_name(zone, ".toml") for zone in zones}
    paths = (folder / name for name in (*names.values(), COMMON_FILE))
    try:
        kept = read_kept_keys(
            make_source(str(path), read_replaced(path, FILE_BYTES_MAX + 1), folder) for path in paths
        )
    except ConfigError as error:
        advice = (
            "nothing was exported, because ignore and dnssec of that file would be lost: correct or delete it"
        )
        raise ConfigFailure(f"{error.render()}\n{advice}") from None
    return {
        names[zone]: with_kept_keys(text, kept[zone]) if zone in kept else text for zone, text in zones.items()
    }


def _require_no_differences(session: Session, texts: dict[str, str]) -> None:
    """Raise ``Failure`` unless the files match the cluster. The reader of files is stricter than the cluster."""
    from node.config.errors import ConfigError
    from node.config.parse import Source
    from node.config.reader import load_source

    first, *others = (Source(name, text, Path.cwd()) for name, text in texts.items())
    try:
        with show_progress("Checking the export"):
            config = load_source(first, {}, None, needs_node=False, others=others, is_for_plan=True)
    except ConfigError as error:
        reasons = ConfigError(error.errors, error.sources).render()
        raise ConfigFailure(f"qdns plan refuses the exported file:\n{reasons}") from None
    planned = preview(session, config, prune=False)
    if differences := [change_line(change).strip() for change in planned.changes if change.change != "left"]:
        hint = "if somebody has just changed the cluster, export it again"
        if any(change.kind == "dnssec" for change in planned.changes):
            hint = "if a zone must stay unsigned, remove dnssec from its file"
        raise Failure(
            "applying this file would change the cluster", ExitCode.DIFFERENT, facts=differences, hint=hint
        )
