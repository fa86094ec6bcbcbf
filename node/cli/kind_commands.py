"""The commands of a kind of plain object: list, show, create, set and delete.

    label = command_group(LABEL, COLUMNS, about="Manage labels.", example="shop --colour red")

The ``Kind`` gives the words, the path in the API and the options. Add further commands with ``@label.command``.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

import click

from node.cli.api_address import segment
from node.cli.decoding import as_sent
from node.cli.errors import usage
from node.cli.main import Group
from node.cli.options import client_options, make_completer
from node.cli.output import Column, Json, Printer, or_dash, report
from node.cli.session import Session
from node.cli.spec_options import given_keys, make_options, require_changes
from node.cli.writes import write_options
from node.state.kinds import Kind
from node.util import fields
from node.util.shell import quote_word

Verb = Literal["list", "show", "create", "set", "delete"]


def _write_fields(row: object, out: Printer) -> None:
    out.fields([(key, or_dash(value)) for key, value in as_sent(row).items()])


def command_group[T](
    kind: Kind[Any],
    columns: Sequence[Column[T]],
    *,
    shape: type[T] | None = None,
    about: str,
    example: str,
    verbs: Sequence[Verb] = get_args(Verb),
    notes: Mapping[Verb, str] | None = None,
    write: Callable[[T, Printer], None] = _write_fields,
) -> Group:
    """Return the group with the commands in ``verbs``.

    The title of the first column stands for the name in usage lines. ``about`` is the help of the group, and
    ``notes`` has a second paragraph for the help of some commands. ``example`` is a name, followed by options
    for ``create`` and ``set``. ``write`` prints an object for ``show``. It and the columns get a struct of
    ``shape``; without that, a dictionary.
    """
    _, group_name, _ = kind.list_command.split()
    group = Group(group_name, help=about, example=kind.list_command)
    builder = _GroupBuilder(group, kind, shape or dict, columns, example, notes or {})
    for verb in verbs:
        match verb:
            case "list":
                builder.add_list()
            case "show":
                builder.add_show(write)
            case "create":
                builder.add_create()
            case "set":
                builder.add_set()
            case "delete":
                builder.add_delete()
    return group


@dataclass(frozen=True)
class _GroupBuilder:
    """Adds commands to a group. The fields are the arguments of ``command_group``."""

    group: Group
    kind: Kind[Any]
    shape: type[Any]
    columns: Sequence[Column[Any]]
    example: str
    notes: Mapping[Verb, str]

    def add_list(self) -> None:
        @self._command("list", f"List {self.kind.plural}.", "", [])
        @client_options
        def list_objects(session: Session) -> None:
            session.show_list(self.shape, self.kind.path, self.columns, lambda row: str(as_sent(row)["name"]))

    def add_show(self, write: Callable[[Any, Printer], None]) -> None:
        @self._command("show", f"Show {self._one()}.", self._example_name(), [self._name_argument()])
        @client_options
        def show_object(session: Session, name: str) -> None:
            session.out.show(session.client.read(self.shape, object_path(self.kind, name)), write)

    def add_create(self) -> None:
        kind = self.kind
        options = make_options(fields.options(kind.spec)) + _force_option(kind.force_put)

        @self._command("create", f"Create {self._one()}.", self.example, [click.Argument(["name"]), *options])
        @write_options
        def create_object(session: Session, name: str, **given: Any) -> None:
            hint = f"qdns {self.group.name} show {quote_word(name)}"
            reply = create(session, kind, name, given_keys(given), hint=hint)
            report(session.out, "created", f"{kind.noun} {name}", reply)

    def add_set(self) -> None:
        kind = self.kind
        options = make_options(fields.options(kind.spec), is_change=True) + _force_option(kind.force_put)

        @self._command("set", f"Change {self._one()}.", self.example, [self._name_argument(), *options])
        @write_options
        def set_object(session: Session, name: str, **given: Any) -> None:
            path = object_path(kind, name)
            keys = require_changes(given_keys(given))
            row = session.client.get(path)
            body = changed_spec(kind, row, keys)
            reply = session.client.write("PUT", path, body, unchanged_since=row["index"])
            report(session.out, "changed", f"{kind.noun} {name}", reply)

    def add_delete(self) -> None:
        kind = self.kind
        params = [self._name_argument(), *_force_option(kind.force_delete)]

        @self._command("delete", f"Delete {self._one()}.", f"{self._example_name()} --yes", params)
        @write_options
        def delete_object(session: Session, name: str, force: bool = False) -> None:
            session.confirm(f"delete {kind.noun}", name)
            path = object_path(kind, name) + ("?force=true" if force else "")
            reply = session.client.write("DELETE", path)
            report(session.out, kind.deletion_verb, f"{kind.noun} {name}", reply)

    def _command(
        self, verb: Verb, summary: str, example_arguments: str, params: list[click.Parameter]
    ) -> Callable[..., Any]:
        """Return the decorator that makes a function a command of the group."""
        help_text = f"{summary}\n\n{self.notes.get(verb, '')}".rstrip()
        example = f"qdns {self.group.name} {verb} {example_arguments}".rstrip()
        return self.group.command(verb, help=help_text, params=params, example=example)

    def _one(self) -> str:
        """Return the noun with its article: ``a catalog``, ``an object``, but ``a user``."""
        return f"{'an' if self.kind.noun[0] in 'aeio' else 'a'} {self.kind.noun}"

    def _name_argument(self) -> click.Parameter:
        completer = make_completer(self.kind.path, "name")
        return click.Argument(["name"], metavar=self.columns[0].title, shell_complete=completer)

    def _example_name(self) -> str:
        return self.example.split()[0]


def create(session: Session, kind: Kind[Any], name: str, body: Json, *, hint: str) -> Json:
    """Create an object and return the response. Raises ``Failure``, with ``hint`` if it exists already."""
    return session.client.create(f"{kind.noun} {name}", object_path(kind, name), body, hint=hint)


def patch(session: Session, kind: Kind[Any], name: str, keys: Json) -> None:
    """Change some keys of an object that has secrets, and print the result.

    Only the node knows the secrets, so it has to merge the changes into the object. Raises ``Failure``.
    """
    reply = session.client.write("PATCH", object_path(kind, name), require_changes(keys))
    report(session.out, "changed", f"{kind.noun} {name}", reply)


def _force_option(meaning: str) -> list[click.Option]:
    if not meaning:
        return []
    return [click.Option(["--force"], is_flag=True, help=f"{meaning[0].upper()}{meaning[1:]}.")]


def object_path(kind: Kind[Any], name: str) -> str:
    """Return the path of an object in the API."""
    return f"{kind.path}/{segment(name)}"


def changed_spec(kind: Kind[Any], row: Json, given: Json) -> Json:
    """Return a request body that changes the given keys of an object and keeps the rest. Raises ``Failure``."""
    body = dict(given)
    for name, field in fields.keys_of(kind.spec).items():
        if name in given or name not in row or field.key.is_id:
            continue
        if not field.key.public and row[name] != field.default:
            # The response has a placeholder, which must not replace the secret.
            raise usage(f"{name} is a secret and must be entered again", f"give {field.flag} again")
        body[name] = row[name]
    return body
