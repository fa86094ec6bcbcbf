"""The command ``qdns config``."""

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from node.cli.api_address import config_path, load_config
from node.cli.errors import ConfigFailure, ExitCode, Failure, os_reason, usage
from node.cli.machine.atomic_files import open_new
from node.cli.machine.certificate_check import certificate_problems
from node.cli.main import Group
from node.cli.options import CONFIG, output_options
from node.cli.output import Column, write_stderr
from node.cli.session import Session
from node.util.text import pluralize

if TYPE_CHECKING:
    from node.config.errors import Diagnostic
    from node.config.model import Config

NODE = click.option(
    "--node", metavar="NAME", help="Node to load the configuration for (LOCAL_NODE, or by address)."
)


@click.group(cls=Group, example="qdns config check")
def config() -> None:
    """Check and show the configuration."""


@config.command(example="qdns config check -c /etc/quorumdns/cluster.toml")
@NODE
@CONFIG
@output_options
def check(session: Session, node: str | None) -> int:
    """Check the configuration file.

    Exit code 3 if it has errors.
    """
    from node.config.errors import ConfigError, render, to_json
    from node.config.reader import load

    wants_json = session.out.format in ("json", "jsonl")
    path = session.settings.require_one_config("run it once for each file")
    try:
        loaded = load(path, os.environ, node, needs_node=False)
        diagnostics = _with_certificates(loaded)
    except ConfigError as error:
        if not wants_json:
            raise ConfigFailure(error.render()) from None
        session.out.write(to_json(error.diagnostics))
        return ExitCode.CONFIG
    if wants_json:
        session.out.write(to_json(diagnostics))
        return ExitCode.DONE
    session.out.line(_summary(loaded, len(diagnostics)))
    if diagnostics:
        click.echo(f"\n{render(diagnostics, loaded.sources)}", err=True)
    return ExitCode.DONE


def _with_certificates(loaded: "Config") -> tuple["Diagnostic", ...]:
    """Return all warnings, those on certificates first. Raises ``ConfigError``."""
    from node.config.errors import ConfigError

    diagnostics = (*certificate_problems(loaded, os.environ), *loaded.warnings)
    if any(diagnostic.level == "error" for diagnostic in diagnostics):
        raise ConfigError(diagnostics, loaded.sources)
    return diagnostics


def _summary(loaded: "Config", warnings: int) -> str:
    endpoints = sum(len(service.endpoints) for service in loaded.services)
    services = pluralize(len(loaded.services), "service")
    counts = (
        pluralize(len(loaded.nodes), "node"),
        pluralize(len(loaded.zones), "zone"),
        f"{services} ({pluralize(endpoints, 'endpoint')})" if endpoints else services,
        pluralize(len(loaded.targets), "push target"),
    )
    own_name = "unknown" if loaded.node_source == "unknown" else loaded.node.name
    result = pluralize(warnings, "warning") if warnings else "ok"
    return f"{loaded.path}  {result}   {', '.join(counts)}   this node: {own_name}"


@config.command(example="qdns config show --origin")
@click.option("--origin", is_flag=True, help="Source of each value.")
@NODE
@CONFIG
@output_options
def show(session: Session, origin: bool, node: str | None) -> None:
    """Show all settings in effect.

    Secrets are shown as references.
    """
    loaded = load_config(session.settings.config, os.environ, node, needs_node=False)
    from node.config.origin import dump_with_origin

    rows = [
        {"path": setting.path, "value": setting.value, "source": setting.source, "where": setting.where}
        for setting in dump_with_origin(loaded, os.environ)
    ]
    columns = (
        Column("KEY", "path"),
        Column("VALUE", lambda row: " ".join(row["value"].split("\n")), flexible=True),
        Column("SOURCE", lambda row: f"{row['source']} {row['where']}".strip(), wide=not origin),
    )
    session.out.rows(rows, columns, lambda row: str(row["path"]))


@config.command(example="qdns config path")
@CONFIG
@output_options
def path(session: Session) -> None:
    """Print the path of the configuration file."""
    config_file = config_path(session.settings.config, os.environ)
    if config_file is None:
        raise Failure(
            "no configuration file found",
            ExitCode.NOT_FOUND,
            hint="use --config FILE, or start without one: qdns dev",
        )
    session.out.line(str(config_file.absolute()))


@config.command(example="qdns config schema > cluster.schema.json")
@output_options
def schema(session: Session) -> None:
    """Print the JSON Schema of cluster.toml.

    Editors use it for completion and validation.
    """
    from node.config.schema import config_schema

    session.out.document(config_schema())


@config.command("import", example="qdns config import /etc/rrdnsd.json > cluster.toml")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--credentials-file",
    "credentials",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File for update_credentials (update-credentials).",
)
@output_options
def import_(session: Session, file: Path, credentials: Path | None) -> None:
    """Convert an rrdnsd configuration.

    Writes cluster.toml to standard output.
    """
    from node.config.errors import ConfigError
    from node.config.parse import read
    from node.config.rrdnsd_convert import convert

    secret_path = credentials or Path("update-credentials")
    try:
        converted = convert(read(file), str(secret_path))
    except ConfigError as error:
        raise ConfigFailure(error.render()) from None
    if converted.credentials is not None:
        _write_secret(secret_path, converted.credentials)
        write_stderr(f"the credentials are in {secret_path}; keep this file next to cluster.toml")
    elif credentials is not None:
        raise usage(f"--credentials-file has no effect: {file} has no update_credentials", "remove the option")
    session.out.write(converted.text.rstrip("\n"))
    if converted.local_node:
        write_stderr(f"set this environment variable on this machine: LOCAL_NODE={converted.local_node}")
    for name in converted.to_provide:
        write_stderr(
            f"set the environment variable {name} on all machines; generate a value with openssl rand -hex 32"
        )


def _write_secret(path: Path, secret: bytes) -> None:
    """Write a secret to a new file with mode 0600. Raises ``Failure``."""
    try:
        with open_new(path) as file:
            file.write(secret)
    except OSError as error:
        message = f"cannot write the credentials to {path}: {os_reason(error)}"
        raise Failure(message, ExitCode.USAGE, hint="use another path: --credentials-file FILE") from None
