"""Compare two backups, for ``qdns backup diff``.

Zones may be larger than the memory of the client, so their RRsets are compared while the sorted pieces are read.
Everything else comes from the States of ``snapshot.summarize``.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Literal

import msgspec

from node.health.selection import SERVICE_TYPES
from node.health.service import Service
from node.state.all_kinds import KINDS, changes
from node.state.apply.classes import describe_key, iter_class_rrsets
from node.state.changes.plan_difference import change_word
from node.state.model.class_types import ClassMap
from node.state.snapshot import ZoneHead, decode_value, split_piece
from node.state.state import State
from node.zone.name import Name, sort_key, to_text
from node.zone.rdata_text import iter_record_texts
from node.zone.rrset import GENERATED_TYPES, SOA, RRset, is_same, type_to_text
from node.zone.zone import soa_with_serial

PLURALS = {
    "zone": "zones",
    "rrset": "RRsets",
    "service": "services",
    "class-map": "maps of classes",
    **{kind.name: kind.plural for kind in KINDS.values()},
}
"""The values of ``Difference.kind``, each with the words for several such objects."""
CHANGES = ("added", "removed", "changed")


class Difference(msgspec.Struct, frozen=True):
    """One difference; ``before`` and ``after`` are texts, empty if the object does not exist."""

    change: Literal["added", "removed", "changed"]
    kind: str
    name: str
    before: str
    after: str


def compare(
    before: State, after: State, pieces_before: Iterable[bytes], pieces_after: Iterable[bytes]
) -> Iterator[Difference]:
    """Yield the differences between two States, each given with its sorted pieces.

    Addresses of services and ALIAS records, serials, signatures, leases and sessions are not compared.
    Raises ``msgspec.DecodeError`` for invalid pieces.
    """
    rows_before = _zone_rows(pieces_before, {*before.services, *before.aliases})
    rows_after = _zone_rows(pieces_after, {*after.services, *after.aliases})
    yield from _compare_zones(rows_before, rows_after)
    yield from _compare_tables("zone", _serial_policies(before), _serial_policies(after), str)
    yield from _compare_tables("zone", _metadata(before), _metadata(after), str)
    yield from _compare_tables("service", _services(before), _services(after), _service_text)
    if before.service_defaults != after.service_defaults:
        old = before.service_defaults
        new = after.service_defaults
        yield _difference("service", "defaults", old, new, lambda _defaults: "")
    yield from _compare_tables("rrset", _class_rrsets(before), _class_rrsets(after), _rrset_text)
    yield from _compare_tables(
        "class-map", _class_maps(before), _class_maps(after), lambda loaded: loaded.source
    )
    for change in changes(before, after):
        yield _difference(change.kind.name, change.name, change.before, change.after, change.kind.describe)


def _difference(kind: str, name: str, before: Any, after: Any, describe: Callable[[Any], str]) -> Difference:
    old_text = "" if before is None else describe(before)
    new_text = "" if after is None else describe(after)
    if old_text == new_text and isinstance(before, msgspec.Struct) and after is not None:
        # Name the fields, but not their values, which may be secret.
        fields = [
            field for field in before.__struct_fields__ if getattr(before, field) != getattr(after, field)
        ]
        new_text = f"differs in: {', '.join(fields)}"
    return Difference(change_word(before, after), kind, name, before=old_text, after=new_text)


def _compare_tables(
    kind: str, before: Mapping[str, Any], after: Mapping[str, Any], describe: Callable[[Any], str]
) -> Iterator[Difference]:
    for name in sorted({*before, *after}):
        if before.get(name) != after.get(name):
            yield _difference(kind, name, before.get(name), after.get(name), describe)


def _metadata(state: State) -> dict[str, str]:
    texts: dict[str, str] = {}
    for zone, metadata in state.zone_metadata.items():
        texts |= {f"{to_text(zone)} metadata {key}": ", ".join(values) for key, values in metadata}
    return texts


def _serial_policies(state: State) -> dict[str, str]:
    return {f"{to_text(zone)} serial policy": policy for zone, policy in state.serial_policies.items()}


def _services(state: State) -> dict[str, Service]:
    return {to_text(fqdn): service_state.service for fqdn, service_state in state.services.items()}


def _class_rrsets(state: State) -> dict[str, RRset]:
    return {describe_key(class_rrset.key): class_rrset.rrset for class_rrset in iter_class_rrsets(state)}


def _class_maps(state: State) -> dict[str, ClassMap]:
    return {name: msgspec.structs.replace(loaded, index=0) for name, loaded in state.class_maps.items()}


def _service_text(service: Service) -> str:
    addresses = " ".join(endpoint.key for endpoint in service.endpoints)
    return f"{service.check.kind} port {service.check.port}, {service.mode}, ttl {service.ttl}: {addresses}"


def _rrset_text(rrset: RRset) -> str:
    return f"{rrset.ttl} {', '.join(iter_record_texts(rrset))}"


# --- zones ----------------------------------------------------------------------------------------


class _ZoneRow(msgspec.Struct, frozen=True):
    """An RRset, or the zone itself if ``rrset`` is None. The keys ascend in the order of a sorted snapshot."""

    key: tuple[object, ...]
    name: str
    rrset: RRset | None = None

    @property
    def kind(self) -> str:
        return "zone" if self.rrset is None else "rrset"

    @property
    def text(self) -> str:
        return "" if self.rrset is None else _rrset_text(self.rrset)


def _compare_zones(olds: Iterator[_ZoneRow], news: Iterator[_ZoneRow]) -> Iterator[Difference]:
    # Both streams are sorted by key, so this is a merge: the smaller key is missing from the other side.
    old = next(olds, None)
    new = next(news, None)
    while old is not None or new is not None:
        if new is None or (old is not None and old.key < new.key):
            assert old is not None
            yield Difference(change="removed", kind=old.kind, name=old.name, before=old.text, after="")
            old = next(olds, None)
        elif old is None or new.key < old.key:
            yield Difference(change="added", kind=new.kind, name=new.name, before="", after=new.text)
            new = next(news, None)
        else:
            if old.rrset is not None and new.rrset is not None and not is_same(old.rrset, new.rrset):
                yield Difference("changed", new.kind, new.name, before=old.text, after=new.text)
            old = next(olds, None)
            new = next(news, None)


def _zone_rows(pieces: Iterable[bytes], publishers: Collection[Name]) -> Iterator[_ZoneRow]:
    zone = b""
    for piece in pieces:
        kind, value = split_piece(piece)
        if kind == "zone":
            head = decode_value(value, ZoneHead)
            zone = head.name
            yield _ZoneRow((zone,), to_text(head.name))
        elif kind == "rrsets":
            for _, rrset in decode_value(value, list[tuple[int, RRset]]):
                is_published = rrset.type in SERVICE_TYPES and rrset.name in publishers
                if not is_published and rrset.type not in GENERATED_TYPES:
                    yield _rrset_row(zone, rrset)


def _rrset_row(zone: bytes, rrset: RRset) -> _ZoneRow:
    name = f"{to_text(rrset.name)} {type_to_text(rrset.type)}"
    if rrset.type == SOA:
        return _ZoneRow((zone, 0), name, soa_with_serial(rrset, 0))
    return _ZoneRow((zone, 1, sort_key(rrset.name), rrset.type), name, rrset)
