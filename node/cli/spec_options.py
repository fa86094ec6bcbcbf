"""Options of a command that come from the keys of a ``Spec``."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

import click

from node.cli.errors import usage
from node.cli.main import Command
from node.cli.output import Json

if TYPE_CHECKING:
    from node.util.fields import Field, Spec


LoadOptions = Callable[[], list[click.Option] | dict[str, list[click.Option]]]
"""Returns options, or options by their heading in the help."""


class SpecCommand(Command):
    """A command whose ``load_options`` is called only when the command is used: the structs are slow to import."""

    def __init__(self, *args: Any, load_options: LoadOptions, **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self._load_options: LoadOptions | None = load_options

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the parameters, with the loaded options first."""
        if self._load_options is not None:
            loaded = self._load_options()
            groups = loaded if isinstance(loaded, dict) else {"Options": loaded}
            self.option_headings = {option: heading for heading in groups for option in groups[heading]}
            self.params[:0] = self.option_headings
            self._load_options = None
        return super().get_params(ctx)


class _Written(click.ParamType[Any]):
    """Converts the text of an option to the value that its key has in the configuration or the API."""

    name = "value"

    def __init__(self, field: "Field") -> None:
        self._field = field

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Read and check the text."""
        from node.util.validation import DocumentErrors, read_value

        try:
            written = self._field.read_typed(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        faults = DocumentErrors()
        read_value(self._field.readers, written, (), faults)
        if faults:
            self.fail(faults[0].message, param, ctx)
        return written


def make_options(fields: Iterable["Field"], *, is_change: bool = False) -> list[click.Option]:
    """Return an option for each key. The command gets its value under the name of the key; see ``given_keys``.

    With ``is_change``, the command keeps what is not given. So the help shows no defaults, and a flag has its opposite.
    """
    from node.util.fields import write_typed

    options = []
    for field in fields:
        is_repeatable = field.is_list or (dict in field.readers and field.nested is None)
        text = field.help + ("; repeatable" if is_repeatable else "")
        attributes: dict[str, Any]
        flag = field.flag
        if field.is_flag and is_change:
            word = flag.removeprefix("--no-").removeprefix("--")
            flag = f"--{word}/--no-{word}"
            attributes = {"default": None}
        elif field.is_flag:
            # The default None tells a flag that is not given from one that sets its key to False.
            attributes = {"is_flag": True, "flag_value": not field.default, "default": None}
            if field.default:  # the flag turns the setting off
                text = f"Do not {field.label[0].lower()}{field.label[1:]}"
        elif field.choices:
            attributes = {"type": click.Choice(field.choices)}
        else:
            attributes = {"type": _Written(field), "metavar": field.metavar, "multiple": is_repeatable}
        default = write_typed(field.default)
        if not is_change and default and not field.is_flag:
            text += f" ({default})"
        options.append(click.Option([flag, field.name], help=f"{text}.", **attributes))
    return options


def public_options(
    spec: "type[Spec]", *, without: tuple[str, ...] = (), is_change: bool = False
) -> list[click.Option]:
    """Return the options of a command that creates or changes an object.

    Secrets get no options, because other users could see them in ``ps``.
    """
    from node.util.fields import options

    fields = [field for field in options(spec) if field.key.public and field.name not in without]
    made_options = make_options(fields, is_change=is_change)
    for field, option in zip(fields, made_options, strict=True):
        option.required = field.is_required and not is_change
    return made_options


def given_keys(values: dict[str, Any]) -> Json:
    """Return the written form of the options that were given. Raises ``Failure`` if they contradict each other."""
    written: Json = {}
    for name, value in values.items():
        if isinstance(value, tuple):  # a repeatable option: each use gives a list or a table
            for items in value:
                if isinstance(items, dict):
                    _merge_table(written.setdefault(name, {}), items)
                else:
                    written.setdefault(name, []).extend(items)
        elif value is not None:
            written[name] = value
    return written


def _merge_table(table: Json, items: Json) -> None:
    for key, value in items.items():
        if table.setdefault(key, value) != value:
            raise usage(f'"{key}" is given twice, with different values', "give it once")


def require_changes(keys: Json) -> Json:
    """Return the keys that a ``set`` command was given. Raises ``Failure`` if there are none."""
    if not keys:
        raise usage("nothing to change", f"{click.get_current_context().command_path} --help")
    return keys
