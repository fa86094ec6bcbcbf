"""Prepares the answers of a name for each client class. They are in one block, so they change together."""

import struct

from node.dns.classes import ClassView
from node.dns.lookup import is_followed
from node.dns.table import layout
from node.dns.table.dependencies import DependencyTracker, exists
from node.dns.table.render import RenderedNode, Renderer, Zones, unprepared_block
from node.dns.tree_walk import enabled_rrset
from node.zone.name import Name
from node.zone.rrset import ANY, CNAME
from node.zone.zone import Zone

_CLASS_STEPS = 300
"""Steps of a ``Budget`` to render and sign a name for one class."""


def render_classes(
    renderer: Renderer, view: ClassView, zones: Zones, number: int, zone: Zone, name: Name
) -> RenderedNode | None:
    """Return the block of a name as ``Renderer.node`` does, with variants if classes get other answers.

    Raises ``VariantsRefused``.
    """
    if (zone.name, name) not in view:
        plain = renderer.plain_node(number, zone, name)
        if plain is not None:
            return plain
    classes_by_type = view.own_types(zone.name, name)
    # The types whose answers differ by class; empty stands for all types.
    types: list[int] = []
    depends: frozenset[Name] = frozenset()
    if not exists(zone, name):
        classes = view.creating(zone, name)
    elif cname := enabled_rrset(zone.node(name), CNAME):
        tracker = DependencyTracker(zones, zone, name)
        target = Name(cname.rdatas[0].lower())
        is_fixed = not classes_by_type and (zone.name, name) not in view.services
        if is_fixed and is_followed(tracker, zone, target, ANY):
            renderer.variant_limits.admit_cname(zone.name, target)
        # The target of the alias may differ by class, now or after a later change. So the block depends on it.
        classes = view.differing(tracker, name, ANY)
        depends = tracker.depends()
    else:
        classes = set().union(*classes_by_type.values())
        if CNAME not in classes_by_type:
            types = [*sorted(classes_by_type), ANY]
    if classes or (zone.name, name) in view.services:
        renderer.variant_limits.charge(_CLASS_STEPS * (1 + len(classes)))
    variants: dict[int, RenderedNode | None] = {}
    renderer.known_slots.clear()
    for class_number in (0, *sorted(classes)):
        class_zones = view.zones_for(zones, class_number)
        class_zone = view.zone_for(zone, class_number)
        variants[class_number] = renderer.node(class_zones, number, class_zone, name)
    if not classes:
        return variants[0]
    return _join(layout.NODE_KEY_HEAD.pack(number, len(name)) + name, variants, types, depends)


def unprepared_class_name(view: ClassView, number: int, zone: Zone, name: Name) -> RenderedNode | None:
    """Return a block for a name that the zone lacks, or None if no class has the name either.

    The block leaves the queries of the classes that have the name to the main process.
    """
    classes = view.creating(zone, name)
    if not classes:
        return None
    # Other clients must not see the name at all: it would keep a wildcard from answering for the names below it.
    variants: dict[int, RenderedNode | None] = {0: None}
    variants.update(dict.fromkeys(sorted(classes), unprepared_block(number, name, 0)))
    return _join(layout.NODE_KEY_HEAD.pack(number, len(name)) + name, variants, [], frozenset())


def _join(
    key: bytes, variants: dict[int, RenderedNode | None], types: list[int], depends: frozenset[Name]
) -> RenderedNode:
    """Return one block with the variants of a name by class; None is for a class that lacks the name."""
    flags = layout.NODE_CLASSES | (variants[0].flags if variants[0] else 0)
    head = key + layout.VARIANTS_HEAD.pack(flags, len(variants), len(types))
    head += struct.pack(f"<{len(types)}H", *types) + bytes(variants)
    present = [variant for variant in variants.values() if variant is not None]
    # A variant has no head of its own. So its place here, after the block's head, is the offset that readers need.
    places = {}
    end = len(head) + 4 * len(variants)
    for block in dict.fromkeys(variant.block for variant in present):  # classes with equal answers share one
        places[block], end = end, end + len(block)
    offsets = [0 if variant is None else places[variant.block] for variant in variants.values()]
    return RenderedNode(
        b"".join((head, struct.pack(f"<{len(offsets)}I", *offsets), *places)),
        flags,
        depends.union(*(variant.depends for variant in present)),
        any(variant.has_soa for variant in present),
        tuple(places.values()),
    )
