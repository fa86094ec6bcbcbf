"""Scopes that each command needs.

``node.api.dispatch`` checks every command here, whichever API it came from. A command declares its ``scope``.
"""

from collections.abc import Container, Iterable, Iterator

from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.state.all_kinds import KINDS, read_command
from node.state.apply.schedule import SCHEDULE
from node.state.model.class_types import ChangeClassRRset
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteZone,
    PutService,
    SetZoneMetadata,
    StageImport,
)
from node.state.model.command_base import ZoneCommand
from node.state.model.command_types import (
    AddRdatas,
    AddUserToken,
    Delete,
    DeleteRRset,
    Put,
    PutRRset,
    PutUser,
    RevokeUserTokens,
)
from node.state.model.token_scopes import Need, allows
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.zone_queries import find_apex
from node.zone.lease import SUBTREE
from node.zone.name import Name
from node.zone.rrset import KEY_TYPES

_RECORDS = "records:write"


def require_allowed(identity: Identity, command: Command, state: State) -> None:
    """Refuse a command that the identity's scopes are not enough for. Raises ``Problem``.

    This only reads its arguments, so any thread may call it.
    """
    if isinstance(command, AddUserToken) and command.user != identity.user:
        raise Problem("forbidden", f"only {command.user} can log in or create tokens as {command.user}")
    if identity.user and _is_own(identity.user, command):
        return
    for need in needed_scopes(command, state):
        if not allows(identity.scopes, need):
            raise missing_scope(identity, need)


def missing_scope(identity: Identity, need: Need) -> Problem:
    """Return the refusal of a client that lacks a scope, in the words in which an administrator grants it."""
    client = f"the {'user' if identity.user else 'token'} {identity.name}"
    if need.word == "cluster:admin":
        return Problem("forbidden", f"{client} lacks the scope admin", "ask an administrator to do this")
    return Problem("forbidden", f"{client} lacks the scope {need}", "an administrator can grant it")


def needed_scopes(command: Command, state: State) -> Iterable[Need]:
    """Return each scope that a command needs, with those for the DNSSEC keys in it."""
    return dict.fromkeys((*required_scopes(command, state), *_key_scopes(command, state.signing)))


def _is_own(user: str, command: Command) -> bool:
    """Return whether users may do this for themselves: log in and out, manage tokens, change the password.

    A user's tokens may not, because a thief could use a token with few scopes to create one with more.
    """
    match command:
        case AddUserToken() | RevokeUserTokens():
            return command.user == user
        case PutUser():
            return command.name == user and command.scopes is None
        case _:
            return False


def required_scopes(command: Command, state: State) -> Iterable[Need]:
    """Return the scopes that a command needs: its ``scope``, unless that depends on what it contains."""
    if isinstance(command, BatchCommand):
        needs: list[Need] = []
        for step in command.steps:
            needs += required_scopes(step, state)
        return needs
    if isinstance(command, Put | Delete) and command.kind == SCHEDULE.name:
        return (Need(SCHEDULE.write_scope, _zone_of_plan(command, state)),)
    if isinstance(command, Put | Delete):
        return (Need(KINDS[command.kind].write_scope),)
    if isinstance(command, ChangeClassRRset):
        return (Need(_RECORDS, *command.key[:3]),)
    if isinstance(command, ChangeZone):
        return _record_scopes(command)
    if isinstance(command, DeleteZone) and command.zone in state.secondary_zones:
        return (Need("cluster:admin"),)  # deleting it and creating it again would make us its primary
    if isinstance(command, SetZoneMetadata) and command.zone in state.secondary_zones:
        return (Need("cluster:admin"),)
    if command.scope is None:
        return ()
    return [Need(command.scope, zone) for zone in _affected_zones(command, state)]


def _affected_zones(command: Command, state: State) -> list[Name | None]:
    """Return the zone of a command, or the zones in which its services are or would be. None stands for all zones."""
    if isinstance(command, ZoneCommand | StageImport):
        return [command.zone]
    if isinstance(command, PutService):
        zone = command.service.zone
        present = find_publisher(state, command.service.fqdn)
        return [zone] if present is None else [zone, present.zone]
    return [_zone_of(state, fqdn) for fqdn in command.own_services()] or [None]


def _zone_of_plan(command: Put | Delete, state: State) -> Name | None:
    try:
        _, (fqdn, _), _ = read_command(command)
    except ValueError:  # the log refuses it as invalid
        return None
    return _zone_of(state, fqdn)


def _zone_of(state: State, fqdn: Name) -> Name | None:
    if publisher := find_publisher(state, fqdn):
        return publisher.zone
    return find_apex(state, fqdn)


def _key_scopes(command: Command, signed: Container[Name]) -> Iterator[Need]:
    """Return the scopes needed for the DNSSEC keys in a command.

    Only administrators may add keys, because the holder of a key can still sign after their token is revoked.

    Other clients may import keys as part of a whole zone that is signed elsewhere. If the cluster starts to
    sign that zone in the meantime, the import is refused.
    """
    if isinstance(command, BatchCommand):
        for step in command.steps:
            yield from _key_scopes(step, signed)
    elif isinstance(command, ChangeZone | StageImport):
        if command.zone not in signed and (isinstance(command, StageImport) or command.serial is not None):
            return
        for change in command.changes:
            rrset = change.rrset if isinstance(change, PutRRset | AddRdatas) else None
            if rrset is not None and rrset.type in KEY_TYPES and rrset.name == command.zone:
                yield Need("cluster:admin")


def _record_scopes(command: ChangeZone) -> Iterator[Need]:
    if command.create is not None or command.serial is not None:
        yield Need(_RECORDS, command.zone)
    for change in command.changes:
        target = change if isinstance(change, DeleteRRset) else change.rrset
        yield Need(_RECORDS, command.zone, target.name, target.type)
    for request in command.leases:
        key = request.key
        yield Need(_RECORDS, key.zone) if key.type == SUBTREE else Need(_RECORDS, key.zone, key.name, key.type)
