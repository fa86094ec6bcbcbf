"""The former values of members and services, which events hold for ``node.state.changes.history``."""

from collections.abc import Iterable
from typing import Any

import msgspec

from node.health.service import Endpoint
from node.state.model.command import Member
from node.state.state import EndpointState, ServiceState, State
from node.zone.name import Name

UNDO_BYTES_MAX = 32 * 1024
"""Limit for the former values of one service: events hold them, so longer ones are dropped."""


class _FormerService(msgspec.Struct, frozen=True, omit_defaults=True):
    fqdn: Name
    fields: dict[str, msgspec.Raw] = {}
    """The former values of the changed fields. Endpoints are shortened by ``_different_part``."""
    is_new: bool = False
    is_lost: bool = False


class Undo(msgspec.Struct, frozen=True, omit_defaults=True):
    """What ``Event.undo`` holds."""

    services: tuple[_FormerService, ...] = ()
    members: tuple[Member, ...] | None = None
    """The former members; None if they did not change."""


_encode = msgspec.msgpack.Encoder().encode
read_undo = msgspec.msgpack.Decoder(Undo).decode
_read_field = {
    field.name: msgspec.msgpack.Decoder(field.type).decode for field in msgspec.structs.fields(ServiceState)
} | {
    "endpoints": msgspec.msgpack.Decoder(tuple[int, int, tuple[tuple[str, EndpointState], ...]]).decode,
    "definitions": msgspec.msgpack.Decoder(tuple[int, int, tuple[Endpoint, ...]]).decode,
}


def make_undo(before: State, after: State, fqdns: Iterable[Name]) -> bytes:
    """Return the former values of the members and of these services; empty if none differs."""
    if before.services is after.services and before.members is after.members:
        return b""
    pairs = [(fqdn, before.services.get(fqdn), after.services.get(fqdn)) for fqdn in fqdns]
    services = tuple(_former_service(fqdn, old, new) for fqdn, old, new in pairs if old is not new)
    members = None if before.members == after.members else before.members
    return _encode(Undo(services, members)) if services or members is not None else b""


def _former_service(fqdn: Name, old: ServiceState | None, new: ServiceState | None) -> _FormerService:
    if old is None:
        return _FormerService(fqdn, is_new=True)
    fields: dict[str, Any] = {}
    for name in ServiceState.__struct_fields__:
        value = getattr(old, name)
        if new is None or (value is not getattr(new, name) and value != getattr(new, name)):
            fields[name] = value
    if "endpoints" in fields:
        fields["endpoints"] = _different_part(old.endpoints, new.endpoints if new else ())
    if "service" in fields:
        fields["service"] = msgspec.structs.replace(old.service, endpoints=())
        fields["definitions"] = _different_part(old.service.endpoints, new.service.endpoints if new else ())
    encoded = {name: msgspec.Raw(_encode(value)) for name, value in fields.items()}
    if sum(len(memoryview(value)) for value in encoded.values()) > UNDO_BYTES_MAX:
        return _FormerService(fqdn, is_lost=True)
    return _FormerService(fqdn, encoded)


def _different_part(old: tuple[Any, ...], new: tuple[Any, ...]) -> tuple[int, int, tuple[Any, ...]]:
    """Return the lengths of the common start and end, and the old items between them.

    For old (a, b, c, d) and new (a, x, d) this is (1, 1, (b, c)). So a vote stores one endpoint, not all of them.
    """
    first = _common_length(old, new)
    last = _common_length(old[first:][::-1], new[first:][::-1])
    return first, last, old[first : len(old) - last]


def _common_length(old: tuple[Any, ...], new: tuple[Any, ...]) -> int:
    pairs = enumerate(zip(old, new, strict=False))
    return next((number for number, (left, right) in pairs if left != right), min(len(old), len(new)))


def undo_service(now: ServiceState | None, former: _FormerService) -> ServiceState | None:
    """Return a service as it was before an entry; None if the entry created it."""
    if former.is_new:
        return None
    fields: dict[str, Any] = {name: _read_field[name](value) for name, value in former.fields.items()}
    if "endpoints" in fields:
        fields["endpoints"] = _put_back(now.endpoints if now else (), fields["endpoints"])
    if "service" in fields:
        endpoints = _put_back(now.service.endpoints if now else (), fields.pop("definitions"))
        fields["service"] = msgspec.structs.replace(fields["service"], endpoints=endpoints)
    return msgspec.structs.replace(now, **fields) if now else ServiceState(**fields)


def _put_back(now: tuple[Any, ...], part: tuple[int, int, tuple[Any, ...]]) -> tuple[Any, ...]:
    first, last, between = part
    return (*now[:first], *between, *now[len(now) - last :])
