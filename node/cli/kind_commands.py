"""The commands of a kind of plain object: list, show, create, set and delete.

    label = command_group(LABEL, COLUMNS, about="Manage labels.", example="shop --colour red")

The ``Kind`` gives the words, the path in the API and the options. Add further commands with ``@label.command``.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click

from node.cli.api_address import segment
from node.cli.errors import usage
from node.cli.main import Group
from node.cli.options import client_options, make_completer, reason_option, yes_option
from node.cli.output import Column, Json, Printer, confirm, or_dash, report
from node.cli.session import Session
from node.cli.spec_options import given_keys, make_options
from node.state.kinds import Kind
from node.util import fields

Writer = Callable[[Json, Printer], None]


def _write_fields(row: Json, out: Printer) -> None:
    out.fields([(key, or_dash(value)) for key, value in row.items()])


def command_group(
    kind: Kind[Any],
    columns: Sequence[Column],
    *,
    about: str,
    example: str,
    verbs: Sequence[str] = ("list", "show", "create", "set", "delete"),
    notes: Mapping[str, str] | None = None,
    write: Writer = _write_fields,
) -> Group:
    """Return the group with the commands in ``verbs``. The cell of the first column is the key of the name.

    ``about`` is the help of the group, and ``notes`` has a second paragraph for the help of some commands. ``example`` is a
    name, followed by options for ``create`` and ``set``. ``write`` prints an object for ``show``.
    """
    _, word, _ = kind.list_command.split()
    group = Group(word, help=about, example=kind.list_command)
    name_key, example_name = str(columns[0].cell), example.split(maxsplit=1)[0]
    name_argument = click.Argument(
        ["name"], metavar=name_key.upper(), shell_complete=make_completer(kind.path, name_key)
    )

    def command(verb: str, summary: str, arguments: str, params: list[click.Parameter]) -> Callable[..., Any]:
        help_text = f"{summary}\n\n{(notes or {}).get(verb, '')}".rstrip()
        return group.command(
            verb, help=help_text, params=params, example=f"qdns {word} {verb} {arguments}".rstrip()
        )

    if "list" in verbs:

        @command("list", f"List {kind.plural}.", "", [])
        @client_options
        def list_objects(session: Session) -> None:
            session.show_list(kind.path, columns, name_key)

    if "show" in verbs:

        @command("show", f"Show a {kind.noun}.", example_name, [name_argument])
        @client_options
        def show_object(session: Session, name: str) -> None:
            session.out.show(session.client.get(object_path(kind, name)), write)

    if "create" in verbs:
        options = make_options(fields.options(kind.spec)) + _force_option(kind.force_put)

        @command("create", f"Create a {kind.noun}.", example, [click.Argument(["name"]), *options])
        @reason_option
        @client_options
        def create_object(session: Session, name: str, reason: str, **given: Any) -> None:
            what, hint = f"{kind.noun} {name}", f"qdns {word} show {name}"
            reply = session.client.create(
                what, object_path(kind, name), given_keys(given), reason=reason, hint=hint
            )
            report(session.out, "created", what, reply)

    if "set" in verbs:
        options = make_options(fields.options(kind.spec), show_defaults=False) + _force_option(kind.force_put)

        @command("set", f"Change a {kind.noun}.", example, [name_argument, *options])
        @reason_option
        @client_options
        def set_object(session: Session, name: str, reason: str, **given: Any) -> None:
            path = object_path(kind, name)
            row = session.client.get(path)
            body = changed_spec(kind, row, given_keys(given))
            reply = session.client.write("PUT", path, body, reason=reason, unchanged_since=row["index"])
            report(session.out, "changed", f"{kind.noun} {name}", reply)

    if "delete" in verbs:

        @command(
            "delete",
            f"Delete a {kind.noun}.",
            f"{example_name} --yes",
            [name_argument, *_force_option(kind.force_delete)],
        )
        @yes_option
        @reason_option
        @client_options
        def delete_object(session: Session, name: str, yes: bool, reason: str, force: bool = False) -> None:
            confirm(f"delete {kind.noun}", name, yes=yes)
            path = object_path(kind, name) + ("?force=true" if force else "")
            report(
                session.out,
                "deleted",
                f"{kind.noun} {name}",
                session.client.write("DELETE", path, reason=reason),
            )

    return group


def _force_option(meaning: str) -> list[click.Option]:
    if not meaning:
        return []
    return [click.Option(["--force"], is_flag=True, help=f"{meaning[0].upper()}{meaning[1:]}.")]


def object_path(kind: Kind[Any], name: str) -> str:
    """Return the path of an object in the API."""
    return f"{kind.path}/{segment(name)}"


def changed_spec(kind: Kind[Any], row: Json, given: Json) -> Json:
    """Return the body that gives the object in a response the given keys, and keeps its others. Raises ``Failure``."""
    body = dict(given)
    for name, field in fields.keys_of(kind.spec).items():
        if name in given or name not in row or field.key.is_id:
            continue
        if not field.key.public and row[name] != field.default:
            # The response has a placeholder, which must not replace the secret.
            raise usage(f"{name} is secret, so it cannot be kept", f"give {field.flag} again")
        body[name] = row[name]
    return body
