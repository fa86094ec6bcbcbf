"""The command ``qdns notify``."""

from typing import Any

import click

from node.cli.errors import usage
from node.cli.kind_commands import command_group, create, object_path
from node.cli.options import (
    SECRET_FILE,
    client_options,
    complete_receivers,
    read_secret,
)
from node.cli.output import Column, Json, age_column, report, state_column
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, public_options
from node.cli.writes import write_options
from node.state.apply.sealed_tables import RECEIVER
from node.util.addresses import parse_url

_STATES = {"ok": "● ok", "failing": "✕ failing", "new": "◐ new", "unreadable": "✕ unreadable"}


COLUMNS = (
    Column("RECEIVER", "name"),
    Column("KIND", "kind"),
    Column("DESTINATION", "destination"),
    Column("FROM", "source"),
    state_column(_STATES),
    age_column("LAST", "last_at"),
    Column("DELIVERED", "delivered", right=True),
    Column("FAILURES", "failures", right=True),
    Column("ABANDONED", "abandoned", right=True, wide=True),
    Column("NODE", "node", wide=True),
    Column("DETAIL", "detail", flexible=True),
)


notify = command_group(
    RECEIVER,
    COLUMNS,
    about="Manage notification receivers.",
    example="ops",
    verbs=("list", "delete"),  # add reads secrets from files or prompts, and they are never shown again
)


def _add_options() -> list[click.Option]:
    from node.config.schema import NotifyTable

    return public_options(NotifyTable, without=("type",))


@notify.command(
    "add",
    cls=SpecCommand,
    load_options=_add_options,
    example=(
        "qdns notify add team chat --url-file slack-url --severity critical\n"
        "qdns notify add ops webhook --url https://hooks.example.net/dns --secret-file hook-secret\n"
        "qdns notify add night mail --server mail.example.net --sender dns@example.net --to ops@example.net"
    ),
)
@click.argument("receiver")
@click.argument("type_", metavar="TYPE", type=click.Choice(["chat", "webhook", "mail"]))
@click.option("--url", metavar="URL", help="URL of a webhook, if it contains no secret.")
@click.option(
    "--url-file", type=SECRET_FILE, metavar="FILE", help="File with the URL (prompt); - is standard input."
)
@click.option(
    "--secret-file", type=SECRET_FILE, metavar="FILE", help="File with the secret that signs webhooks."
)
@click.option(
    "--password-file", type=SECRET_FILE, metavar="FILE", help="File with the user's password (prompt)."
)
@write_options
def add_notify(session: Session, receiver: str, type_: str, **options: Any) -> None:
    """Add a notification receiver.

    The cluster stores it encrypted. TYPE chat sends to Slack, Teams, Telegram, Matrix, ntfy, PagerDuty and others.
    """
    secrets = _take_secrets(type_, options)
    body = given_keys(options) | secrets | {"type": type_}
    hint = f"qdns notify delete {receiver}   or choose another name"
    reply = create(session, RECEIVER, receiver, body, hint=hint)
    report(session.out, "added", f"receiver {receiver}", reply)
    if session.out.is_for_people:
        click.echo(f"test it: {session.out.commands(f'qdns notify test {receiver}')}", err=True)


def _take_secrets(type_: str, options: dict[str, Any]) -> Json:
    """Take the secrets out of the options, from files or prompts. Raises ``Failure``."""
    url_file, secret_file, password_file = (options.pop(f"{key}_file") for key in ("url", "secret", "password"))
    secrets: Json = {}
    if options["url"]:
        try:
            parse_url(options["url"])
        except ValueError as error:
            raise usage(f"--url: {error}", "keep a URL with a secret in a file: --url-file FILE") from None
    elif type_ != "mail" or url_file:
        secrets["url"] = read_secret(url_file, "--url-file", "URL")
    if secret_file:
        secrets["secret"] = read_secret(secret_file, "--secret-file", "Secret")
    if options["user"] or password_file:
        secrets["password"] = read_secret(password_file, "--password-file", "Password")
    return secrets


@notify.command("test", example="qdns notify test ops")
@click.argument("receiver", shell_complete=complete_receivers)
@client_options
def test_notify(session: Session, receiver: str) -> None:
    """Send a test notification."""
    reply = session.client.write("POST", f"{object_path(RECEIVER, receiver)}/test")
    line = f"{receiver} accepted a test notification from {reply['node']}: {reply['detail']}"
    session.out.result(reply, line)
