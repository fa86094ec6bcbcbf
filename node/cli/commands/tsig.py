"""The command ``qdns tsig``."""

import base64
import hashlib
import secrets
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from node.api_types.tsig import TsigKeyStatus, TsigTest
from node.cli.decoding import decode_result
from node.cli.errors import ExitCode, usage
from node.cli.kind_commands import command_group, create, object_path, patch
from node.cli.options import (
    SECRET_FILE,
    client_options,
    complete_tsig_keys,
    read_secret,
)
from node.cli.output import Column, Json, field_column, message_column, write_stderr
from node.cli.session import Session
from node.cli.spec_options import SpecCommand, given_keys, public_options
from node.cli.writes import write_options
from node.state.apply.sealed_tables import TSIG_KEY
from node.util.shell import quote_word
from node.zone.name import fold_name, try_encode_labels


def _rights(row: TsigKeyStatus) -> str:
    rights = ["transfer"] if row.transfer else []
    return "; ".join([*rights, *row.grant]) or "-"


COLUMNS: Sequence[Column[TsigKeyStatus]] = (
    field_column("NAME", lambda row: row.name),
    field_column("ALGORITHM", lambda row: row.algorithm),
    field_column("SOURCE", lambda row: row.source),
    Column("PERMISSIONS", _rights, flexible=True),
    message_column("PROBLEM", lambda row: row.problem),
)


tsig = command_group(
    TSIG_KEY,
    COLUMNS,
    shape=TsigKeyStatus,
    about="Manage TSIG keys.\n\nOther name servers and clients sign updates, transfers and pushes with them.",
    example="ns-xfr",
    verbs=("list", "show", "delete"),  # create makes the secret and prints it
    notes={"list": "Their secrets are not shown."},
)


def _key_options(*, is_change: bool = False) -> list[click.Option]:
    from node.config.schema import TsigTable

    secret_file = click.Option(
        ["--secret-file"],
        type=SECRET_FILE,
        metavar="FILE",
        help="Existing key: its secret in base64, or a key file of BIND, which also sets the algorithm.",
    )
    return [*public_options(TsigTable, is_change=is_change), secret_file]


@tsig.command(
    "create",
    cls=SpecCommand,
    load_options=_key_options,
    example="(umask 077; qdns tsig create ns-xfr --transfer > ns-xfr.key)",
)
@click.argument("name")
@write_options
def create_tsig(session: Session, name: str, secret_file: Path | None, **options: Any) -> None:
    """Create a TSIG key.

    A new secret is printed once, as a key clause for BIND, dig -k and nsupdate -k. A given one is never printed.
    """
    body = given_keys(options)
    if secret_file is not None:
        body |= _read_key(secret_file, name, options["algorithm"])
    algorithm = body.setdefault("algorithm", "hmac-sha256")
    if secret_file is None:
        # The secret is as long as the digest, as RFC 8945 section 6 recommends.
        digest_bytes = hashlib.new(algorithm.removeprefix("hmac-")).digest_size
        body["secret"] = base64.b64encode(secrets.token_bytes(digest_bytes)).decode()
    name = try_encode_labels(name)  # the programs that read the printed key do not convert its name
    hint = f"qdns tsig delete {quote_word(name)}   or choose another name"
    reply = create(session, TSIG_KEY, name, body, hint=hint)
    if secret_file is not None:
        session.out.result({"name": name, "algorithm": algorithm, **reply}, f"TSIG key {name} created")
        return
    secret = body["secret"]
    if not session.out.is_for_people:
        session.out.document({"name": name, "algorithm": algorithm, "secret": secret, **reply})
        return
    session.prints_secret = True
    session.out.verbatim(f'key "{name}" {{ algorithm {algorithm}; secret "{secret}"; }};')
    write_stderr(f"TSIG key {name} created")
    write_stderr("save it now; it will not be shown again")


@tsig.command(
    "set",
    cls=SpecCommand,
    load_options=partial(_key_options, is_change=True),
    example="qdns tsig set ns-xfr --no-transfer",
)
@click.argument("name", shell_complete=complete_tsig_keys)
@write_options
def set_tsig(session: Session, name: str, secret_file: Path | None, **options: Any) -> None:
    """Change a TSIG key.

    Other settings and the secret are kept. --grant replaces all grants.
    """
    changes = given_keys(options)
    if secret_file is not None:
        changes |= _read_key(secret_file, name, options["algorithm"])
    patch(session, TSIG_KEY, name, changes)


def _read_key(path: Path, name: str, given_algorithm: str | None) -> Json:
    """Return the secret in a file, and its algorithm if the file names one. Raises ``Failure``."""
    text = read_secret(path, "--secret-file", "Secret")
    if "{" not in text:
        return {"secret": text}
    algorithm, secret = _read_clause(text, path, name)
    if given_algorithm not in (None, algorithm):
        raise usage(
            f"the key in {path} has the algorithm {algorithm}, not {given_algorithm}", "remove --algorithm"
        )
    return {"secret": secret, "algorithm": algorithm}


def _read_clause(text: str, path: Path, name: str) -> tuple[str, str]:
    """Return the algorithm and the secret of a key clause. Raises ``Failure``."""
    from node.cli.key_files import parse_key

    key = parse_key(text, path)
    name_in_file = str(key.name).rstrip(".")
    if name_in_file.lower() != fold_name(name):
        raise usage(
            f"the key in {path} is called {name_in_file}, not {name}", "both servers must use the same name"
        )
    return str(key.algorithm).rstrip(".").lower(), base64.b64encode(key.secret).decode()


@tsig.command("test", example="qdns tsig test ns-xfr")
@click.argument("name", shell_complete=complete_tsig_keys)
@client_options
def test_tsig(session: Session, name: str) -> None:
    """Test a TSIG key with the servers that use it.

    The node sends a signed query to these push targets and primaries. The exit code is 10 if one of them fails.
    """
    reply = decode_result(TsigTest, session.client.write("POST", f"{object_path(TSIG_KEY, name)}/test"))
    if session.out.is_for_people:
        for server in reply.servers:
            session.out.line(server.detail)
    else:
        session.out.document(reply)
    if not all(server.ok for server in reply.servers):
        raise click.exceptions.Exit(ExitCode.DEGRADED)
