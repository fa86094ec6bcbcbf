"""Builds a zone from parts."""

import msgspec

from node.zone.builder import ZoneBuilder, ZonePart, iter_parts
from node.zone.zone import Zone
from tests.support.zone.changes import APEX


def from_parts(zone: Zone, former: Zone, step: int) -> Zone:
    builder = ZoneBuilder(APEX, zone.serial, zone.digest, zone.history, former.nodes)
    for part in iter_parts(zone, step):
        builder.add_part(msgspec.msgpack.decode(msgspec.msgpack.encode(part), type=ZonePart))
    return builder.finish()
