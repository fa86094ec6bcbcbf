"""The command ``qdns notify``."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from node.api_types.notify import NotifyStatus, ReceiverTest
from node.cli.decoding import decode_result
from node.cli.errors import usage
from node.cli.first_results import TEST_TIMEOUT_S
from node.cli.kind_commands import command_group, create, object_path, patch
from node.cli.options import (
    SECRET_FILE,
    client_options,
    combine_options,
    complete_receivers,
    read_secret,
)
from node.cli.output import (
    Column,
    Json,
    age_column,
    field_column,
    message_column,
    report,
    state_column,
    write_stderr,
)
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, public_options
from node.cli.writes import write_options
from node.state.apply.sealed_tables import RECEIVER
from node.util.addresses import parse_url

_STATES = {
    "ok": "● ok",
    "failing": "✕ failing",
    "alert_lost": "! alert lost",
    "new": "◐ new",
    "unused": "◐ unused",
    "unreadable": "✕ unreadable",
}


COLUMNS: Sequence[Column[NotifyStatus]] = (
    field_column("RECEIVER", lambda row: row.name),
    field_column("KIND", lambda row: row.kind),
    field_column("DESTINATION", lambda row: row.destination),
    field_column("SOURCE", lambda row: row.source),
    state_column(_STATES, lambda row: row.state),
    age_column("LAST SENT", lambda row: row.last_at),
    field_column("DELIVERED", lambda row: row.delivered, right=True),
    field_column("FAILURES", lambda row: row.failures, right=True),
    field_column("ABANDONED", lambda row: row.abandoned, right=True, wide=True),
    field_column("ALERTS", lambda row: row.alerts, wide=True),
    field_column("NODE", lambda row: row.node, wide=True),
    message_column("DETAIL", lambda row: row.detail),
)


notify = command_group(
    RECEIVER,
    COLUMNS,
    shape=NotifyStatus,
    about="Manage notification receivers.",
    example="ops",
    notes={"list": "The counts and times leave out alerts about problems, nodes and the quorum."},
    verbs=(
        "list",
        "show",
        "delete",
    ),  # create reads secrets from files or prompts, and they are never shown again
)


_secret_options = combine_options(
    click.option("--url", metavar="URL", help="URL of a webhook, if it contains no secret."),
    click.option(
        "--url-file", type=SECRET_FILE, metavar="FILE", help="File with the URL (prompt); - is standard input."
    ),
    click.option(
        "--secret-file", type=SECRET_FILE, metavar="FILE", help="File with the webhook signing secret."
    ),
    click.option(
        "--password-file", type=SECRET_FILE, metavar="FILE", help="File with the user's password (prompt)."
    ),
)


def _receiver_options(*, is_change: bool = False) -> list[click.Option]:
    from node.config.schema import NotifyTable

    return public_options(NotifyTable, without=("type",), is_change=is_change)


@notify.command(
    "create",
    cls=SpecCommand,
    load_options=_receiver_options,
    example=(
        "qdns notify create team chat --url-file slack-url --severity critical\n"
        "qdns notify create ops webhook --url https://hooks.example.net/dns --secret-file hook-secret\n"
        "qdns notify create night mail --server mail.example.net --sender dns@example.net --recipient ops@example.net"
    ),
)
@click.argument("receiver")
@click.argument("type_", metavar="TYPE", type=click.Choice(["chat", "webhook", "mail"]))
@_secret_options
@write_options
def create_receiver(session: Session, receiver: str, type_: str, **options: Any) -> None:
    """Create a notification receiver.

    The cluster stores it encrypted. TYPE chat sends to Slack, Teams, Telegram, Matrix, ntfy, PagerDuty and others.
    """
    secrets = _take_secrets(options, needs_url=type_ != "mail")
    body = given_keys(options) | secrets | {"type": type_}
    hint = f"qdns notify delete {receiver}   or choose another name"
    reply = create(session, RECEIVER, receiver, body, hint=hint)
    report(session.out, "created", f"receiver {receiver}", reply)
    if session.out.is_for_people:
        write_stderr(f"test it: {session.out.commands(f'qdns notify test {receiver}')}")


@notify.command(
    "set",
    cls=SpecCommand,
    load_options=partial(_receiver_options, is_change=True),
    example="qdns notify set team --severity warning",
)
@click.argument("receiver", shell_complete=complete_receivers)
@_secret_options
@write_options
def set_receiver(session: Session, receiver: str, **options: Any) -> None:
    """Change a notification receiver.

    Other settings and the secrets are kept. If you change the mail server, user or encryption, enter the
    password again. If you change the URL, enter the signing secret again.
    """
    secrets = _take_secrets(options, needs_url=False)
    patch(session, RECEIVER, receiver, given_keys(options) | secrets)


def _take_secrets(options: dict[str, Any], *, needs_url: bool) -> Json:
    """Take the secrets out of the options, from files or prompts. Raises ``Failure``."""
    url_file, secret_file, password_file = (options.pop(f"{key}_file") for key in ("url", "secret", "password"))
    secrets: Json = {}
    if options["url"]:
        try:
            parse_url(options["url"])
        except ValueError as error:
            raise usage(f"--url: {error}", "keep a URL with a secret in a file: --url-file FILE") from None
    elif needs_url or url_file:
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
    client = session.new_client(timeout_s=session.settings.timeout or TEST_TIMEOUT_S)
    reply = decode_result(ReceiverTest, client.write("POST", f"{object_path(RECEIVER, receiver)}/test"))
    line = f"{receiver} accepted a test notification from {reply.node}: {reply.detail}"
    session.out.result(reply, line)
    if session.out.is_for_people:
        session.out.line(f"Real events must pass its filters ({reply.filters})")
