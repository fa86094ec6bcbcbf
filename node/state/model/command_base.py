"""The base class of log commands, and the functions that apply them.

A command is a subclass of ``BaseCommand`` and a function with ``@applies``. Its class variables say how the log, the
budget and the API treat it.
"""

import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, ClassVar, Self, TypeVar, get_args, get_type_hints

import msgspec

from node.zone.budget import charge
from node.zone.name import Name

TEXT_CHARACTERS_MAX = 2_048
LIST_ITEMS_MAX = 10_000


def _kebab_case(class_name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "-", class_name).lower()


class BaseCommand(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="op", tag=_kebab_case):
    """A command in the log."""

    since_format: ClassVar[int] = 1
    """The format that added the command; see ``node.util.since``."""
    scope: ClassVar[str | None] = "cluster:admin"
    """The scope that a client needs for it, or None; see ``node.api.auth.authorization``."""
    is_step: ClassVar[bool] = False
    """It may be part of a batch."""
    is_automatic: ClassVar[bool] = False
    """Whether nodes propose the command on their own. If so, it is not audited and may exceed its budget."""
    has_budget: ClassVar[bool] = True
    """It is refused if it is too much work; see ``node.zone.budget``."""
    has_quota: ClassVar[bool] = False
    """It is refused if a zone outgrows its quota. Failover, new signatures and restores must work in a full zone."""
    has_signing_limit: ClassVar[bool] = False
    """It is refused if it changes too many names of signed zones."""
    works_during_restore: ClassVar[bool] = False
    """It is accepted while a backup is being restored."""
    is_for_all_zones: ClassVar[bool] = False
    """It may change every zone. Only nodes propose such commands."""
    gives_access: ClassVar[bool | None] = None
    """Whether the command can grant access that outlives a session, so that a person must confirm it.

    None means that this is true if the command needs an administrator.
    """

    def own_zones(self) -> Iterable[Name]:
        """Return the zones that it may change, besides those of its services; see ``node.state.apply.effects``."""
        return ()

    def own_services(self) -> Iterable[Name]:
        """Return the services whose zones it may change."""
        return ()

    def from_limited_client(self) -> Self:
        """Return the command with the marks that put its health checks under the egress policy."""
        return self


class ZoneCommand(BaseCommand, frozen=True):
    """The base of commands that change one zone."""

    zone: Name

    def own_zones(self) -> Iterable[Name]:
        """Return the zone."""
        return (self.zone,)


class ServiceCommand(BaseCommand, frozen=True):
    """The base of commands that change one existing service."""

    fqdn: Name

    def own_services(self) -> Iterable[Name]:
        """Return the service."""
        return (self.fqdn,)


def command_classes(base: type[BaseCommand] = BaseCommand) -> list[type[BaseCommand]]:
    """Return the commands that are defined so far. A class with subclasses is only a base."""
    classes = []
    for subclass in base.__subclasses__():
        classes += command_classes(subclass) or [subclass]
    return classes


HANDLERS: dict[type[BaseCommand], Callable[..., Any]] = {}
"""The function of each command. It takes the ``Draft`` and the command, and returns the ``Result``."""


def applies[F: Callable[..., Any]](*commands: type[BaseCommand]) -> Callable[[F], F]:
    """Return a decorator for the function that applies these commands."""

    def register(handler: F) -> F:
        HANDLERS.update(dict.fromkeys(commands, handler))
        return handler

    return register


def length_problem(value: object, field: str = "") -> str | None:
    """Return which text or list in a struct is too long, or None. ``field`` is the name of the value.

    These limits hold for fields that have no lower one of their own, also if a client sends the stored form.
    """
    parts: Iterable[tuple[str, object]] = ()
    if isinstance(value, str) and len(value) > TEXT_CHARACTERS_MAX:
        return f"{field} can have at most {TEXT_CHARACTERS_MAX} characters, not {len(value)}"
    if isinstance(value, tuple):
        if len(value) > LIST_ITEMS_MAX:
            return f"{field} can have at most {LIST_ITEMS_MAX} items, not {len(value)}"
        parts = ((field, item) for item in value)
    elif isinstance(value, msgspec.Struct):
        parts = msgspec.structs.asdict(value).items()

    for name, part in parts:
        if problem := length_problem(part, name):
            return problem
    return None


def names_in(struct: object) -> dict[Name, None]:
    """Return the different domain names in a struct or key, which are found by the type ``Name`` of its fields."""
    names: dict[Any, None] = {}
    values: list[Any] = [struct]
    # The list grows while it is read. Recursion could raise, as a client chooses how deeply checks are nested.
    for value in values:
        if type(value) is bytes:
            names[value] = None
        elif type(value) is tuple:
            charge(len(value) // 2)  # before the work, so that a huge command is refused early
            values += value
        else:
            struct_type: type = type(value)
            for field, default in _fields_with_names(struct_type):
                inner = getattr(value, field)
                if inner != default:  # an optional name is empty by default
                    values.append(inner)
    return names


@cache
def _fields_with_names(struct: type) -> list[tuple[str, object]]:
    """Return the fields that can hold names, each with its default."""
    if not issubclass(struct, msgspec.Struct):
        return []
    hints = get_type_hints(struct)
    fields = msgspec.structs.fields(struct)
    return [(field.name, field.default) for field in fields if _can_hold_names(hints[field.name])]


def _can_hold_names(hint: Any) -> bool:
    if hint is Name or isinstance(hint, TypeVar):
        return True
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return True
    return any(map(_can_hold_names, get_args(hint)))
