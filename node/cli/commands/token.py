"""The command ``qdns token``."""

import hashlib
from collections.abc import Sequence
from functools import partial

import click

from node.api_types.access import TokenStatus
from node.cli.kind_commands import command_group, create, patch
from node.cli.options import Duration, complete_tokens, for_option
from node.cli.output import Column, Json, age_column, field_column, or_dash, write_stderr
from node.cli.session import Session
from node.cli.times import until
from node.cli.writes import write_options
from node.state.apply.tokens import TOKEN
from node.util.token_secrets import new_token_secret


def _expiry(row: TokenStatus) -> str:
    if row.expires_at is None:
        return "never"
    return "✕ expired" if row.expired else until(row.expires_at)


COLUMNS: Sequence[Column[TokenStatus]] = (
    field_column("NAME", lambda row: row.name),
    Column("SCOPES", lambda row: "; ".join(row.scopes), flexible=True),
    field_column("SOURCE", lambda row: row.source),
    age_column("CREATED", lambda row: row.created_at),
    field_column("BY", lambda row: row.created_by),
    Column("USED", lambda row: or_dash(row.last_used_on), raw=lambda row: row.last_used_on),
    Column("EXPIRES", _expiry, raw=lambda row: row.expires_at),
)


token = command_group(
    TOKEN,
    COLUMNS,
    shape=TokenStatus,
    about="Manage API tokens.",
    example="ci",
    verbs=("list", "show", "delete"),  # create makes the secret and prints it
    notes={"list": "Their secrets are not shown.", "delete": "The token stops working immediately."},
)
list_tokens = token.commands["list"]
_scope_option = partial(
    click.option,
    "--scope",
    "scopes",
    multiple=True,
    metavar="SCOPE",
    help=(
        "Permission: read, records:write [zone= name= type=], acme [zone=], heartbeat [zone= name=], "
        "endpoints:operate, services:write, write or admin; repeatable."
    ),
)


@token.command(
    "create",
    example="(umask 077; qdns token create ci --scope 'records:write zone=example.org' --for 90d > token-ci)",
)
@click.argument("name")
@_scope_option(required=True)
@for_option
@click.option("--short", is_flag=True, help="Make a secret of 31 characters, for routers.")
@write_options
def create_token(
    session: Session, name: str, scopes: tuple[str, ...], for_s: float | None, short: bool
) -> None:
    """Create an API token and print its secret.

    The secret cannot be shown again.
    """
    secret = new_token_secret(name, is_short=short)
    body: Json = {"sha256": hashlib.sha256(secret.encode()).hexdigest(), "scopes": list(scopes)}
    if for_s is not None:
        body["expires_in_s"] = max(1, round(for_s))
    hint = f"qdns token delete {name}   or choose another name"
    reply = create(session, TOKEN, name, body, hint=hint)
    if not session.out.is_for_people:
        session.out.document({"name": name, "token": secret, **reply})
        return
    session.prints_secret = True
    session.out.line(secret)
    write_stderr(f"Token {name} created")
    write_stderr(
        "save it now; it will not be shown again; use it with QDNS_TOKEN_FILE=FILE or Authorization: Bearer"
    )


@token.command("set", example="qdns token set ci --for 90d")
@click.argument("name", shell_complete=complete_tokens)
@_scope_option()
@click.option("--for", "for_s", type=Duration(), metavar="TIME", help="New duration, counted from now.")
@write_options
def set_token(session: Session, name: str, scopes: tuple[str, ...], for_s: float | None) -> None:
    """Change the scopes or expiry of a token.

    Its secret does not change. --scope replaces all scopes.
    """
    changes: Json = {"scopes": list(scopes)} if scopes else {}
    if for_s is not None:
        changes["expires_in_s"] = max(1, round(for_s))
    patch(session, TOKEN, name, changes)
