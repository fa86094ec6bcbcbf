"""The command ``qdns user``."""

import sys
from collections.abc import Sequence

import click

from node.api_types.access import UserStatus
from node.cli.errors import usage
from node.cli.kind_commands import command_group, create, object_path
from node.cli.output import Column, Json, age_column, field_column, report
from node.cli.session import Session
from node.cli.writes import write_options
from node.state.apply.users import USER
from node.util.shell import quote_word

COLUMNS: Sequence[Column[UserStatus]] = (
    field_column("NAME", lambda row: row.name),
    Column("SCOPES", lambda row: "; ".join(row.scopes), flexible=True),
    Column("PASSWORD", lambda row: "yes" if row.password else "no", raw=lambda row: row.password),
    Column("TOTP", lambda row: "yes" if row.totp else "no", raw=lambda row: row.totp),
    field_column("SESSIONS", lambda row: row.sessions),
    age_column("CHANGED", lambda row: row.changed_at),
    field_column("BY", lambda row: row.changed_by),
)


user = command_group(
    USER,
    COLUMNS,
    shape=UserStatus,
    about="Manage users who log in with a password.",
    example="alice",
    verbs=("list", "show", "delete"),  # create and set ask for the password
    notes={"delete": "The user is logged out, and their tokens are revoked."},
)
list_users = user.commands["list"]


@user.command("create", takes_secret=True, example="qdns user create alice --scope write")
@click.argument("name")
@click.option(
    "--scope",
    "scopes",
    multiple=True,
    required=True,
    metavar="SCOPE",
    help="Permission, as in qdns token create; repeatable.",
)
@write_options
def create_user(session: Session, name: str, scopes: tuple[str, ...]) -> None:
    """Create a user; asks for the password.

    Without a terminal, standard input is the password.
    """
    body: Json = {"scopes": list(scopes), "password_hash": _read_password_hash(name)}
    hint = f"qdns user set {quote_word(name)}   or choose another name"
    reply = create(session, USER, name, body, hint=hint)
    report(session.out, "created", f"user {name}", reply)


@user.command("set", takes_secret=True, example="qdns user set alice --scope read")
@click.argument("name")
@click.option(
    "--scope",
    "scopes",
    multiple=True,
    metavar="SCOPE",
    help="New scope, replacing the current ones; repeatable.",
)
@click.option(
    "--password", "has_password", is_flag=True, help="Ask for a new password, which ends all sessions."
)
@click.option("--reset-totp", is_flag=True, help="Remove the second factor, which ends all sessions.")
@write_options
def set_user(
    session: Session, name: str, scopes: tuple[str, ...], has_password: bool, reset_totp: bool
) -> None:
    """Change a user's scopes or credentials."""
    if not scopes and not has_password and not reset_totp:
        raise usage("nothing to change", f"qdns user set {quote_word(name)} --password")
    body: Json = {"scopes": list(scopes)} if scopes else {}
    if has_password:
        body["password_hash"] = _read_password_hash(name)
    if reset_totp:
        body["reset_totp"] = True
    path = object_path(USER, name)
    present = session.client.get(path)
    reply = session.client.write("PUT", path, body, unchanged_since=present["index"])
    report(session.out, "changed", f"user {name}", reply)


@user.command("logout", example="qdns user logout alice")
@click.argument("name")
@write_options
def log_out_user(session: Session, name: str) -> None:
    """End all sessions of a user."""
    reply = session.client.write("DELETE", f"{object_path(USER, name)}/sessions")
    report(session.out, "logged out", f"user {name}", reply)


def _read_password_hash(name: str) -> str:
    from node.util.passwords import hash_password, password_problem

    if sys.stdin.isatty():
        password = click.prompt(f"Password of {name}", hide_input=True, confirmation_prompt=True, err=True)
    else:
        password = sys.stdin.readline()
    problem = password_problem(password)
    if problem is not None:
        raise usage(problem)
    return hash_password(password)
