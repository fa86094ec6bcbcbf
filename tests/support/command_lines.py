"""Checks that ``qdns`` understands a command line."""

import click

from node.cli.errors import Failure
from node.cli.main import cli
from node.cli.session import Session


def understood(words: list[str]) -> str:
    """Parse a command line without running it; return the error, or "" if there is none."""
    group = cli
    context = click.Context(cli, info_name="qdns", obj=Session())
    while words and isinstance(group, click.Group):
        if words[0].startswith("-") or words[0].isupper() or words[0] in ("...", "…"):
            return ""  # the group itself is meant
        try:
            _, command, words = group.resolve_command(context, words)
        except (Failure, click.UsageError) as error:
            return str(error)
        assert command is not None
        group = command
        context = click.Context(command, parent=context, info_name=command.name)
    known = {
        option
        for param in group.get_params(click.Context(group))
        for option in (*param.opts, *param.secondary_opts)
    }
    common = {option for param in cli.params for option in param.opts} | {"-h", "--help"}
    asked = {word.partition("=")[0] for word in words if word.startswith("--") and len(word) > 2}
    unknown = sorted(asked - known - common)
    return f"{context.command_path} has no option {', '.join(unknown)}" if unknown else ""
