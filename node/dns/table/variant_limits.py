"""Limits on the time and memory for answers that vary by class or weight.

One vote can make many of them outdated: 1,000 ALIAS records to a signed service with 256 endpoints need 256,000
signatures. A change renders only some of these names. The others get a block that leaves them to ``respond``, so no
outdated answer stays and no other change waits. They are rendered later, and the zones take turns.
"""

from node.util.faults import Fault, faults
from node.zone.name import Name, plain

CHANGE_STEPS_MAX = 500_000
"""Steps of a ``Budget`` after which a change defers all further names with variants."""
TURN_STEPS_MAX = 100_000
"""Steps after which the rendering of deferred names makes way for new changes."""
ZONE_BYTES_MAX = 64 * 2**20
"""Size of a zone's blocks with variants from which it gets no further ones."""
_ZONE_FULL = "table_lacks_variants"


class VariantsRefused(Exception):
    """The name has variants, and there is no time or memory for them."""


class VariantLimits:
    """Counts the variants of one table. Call ``begin_name``, then ``charge`` for each piece of work, then ``end_name``."""

    def __init__(self) -> None:
        self.steps_left = CHANGE_STEPS_MAX
        self.deferred: dict[Name, dict[Name, None]] = {}
        """The names that wait, by zone; both in the order of their turns."""
        self._sizes: dict[Name, dict[Name, int]] = {}
        """The size in bytes of each block with variants, by zone and name."""
        self._zone_bytes: dict[Name, int] = {}
        self._crowded_out: dict[Name, dict[Name, None]] = {}
        """The names that wait until their zone needs less memory, by zone."""
        self._has_time = self._has_memory = True
        self._has_variants = False

    def begin_name(self, zone: Name, name: Name) -> None:
        """Forget the name's block, and decide whether the next one may have variants.

        A name that has begun is finished, or an expensive one would never be rendered.
        """
        if zone in self._sizes:
            self._zone_bytes[zone] -= self._sizes[zone].pop(name, 0)
        _discard(self.deferred, zone, name)
        self._has_time = self.steps_left > 0
        self._has_memory = self._zone_bytes.get(zone, 0) < ZONE_BYTES_MAX
        self._has_variants = False

    def charge(self, steps: int) -> None:
        """Count work on variants. Raises ``VariantsRefused``."""
        self._has_variants = True
        if not (self._has_time and self._has_memory):
            raise VariantsRefused
        self.steps_left -= steps

    def end_name(self, zone: Name, name: Name, block_bytes: int) -> None:
        """Note the new block of a name, or that the name must be rendered again."""
        if self._has_variants and not self._has_memory:
            self._crowded_out.setdefault(zone, {})[name] = None
            _report_full(zone)
            return
        if self._has_variants and self._has_time:
            self._sizes.setdefault(zone, {})[name] = block_bytes
            self._zone_bytes[zone] = self._zone_bytes.get(zone, 0) + block_bytes
        elif self._has_variants:
            self.deferred.setdefault(zone, {})[name] = None
        if zone in self._crowded_out:
            _discard(self._crowded_out, zone, name)
            if zone not in self._crowded_out:
                faults.end(_ZONE_FULL, plain(zone))
            elif self._zone_bytes[zone] < ZONE_BYTES_MAX:
                self.deferred.setdefault(zone, {})[next(iter(self._crowded_out[zone]))] = None

    def take_deferred(self) -> tuple[Name, Name]:
        """Remove and return the zone and name whose turn it is."""
        zone = next(iter(self.deferred))
        self.deferred[zone] = self.deferred.pop(zone)
        name = next(iter(self.deferred[zone]))
        _discard(self.deferred, zone, name)
        return zone, name

    def forget_zone(self, zone: Name) -> None:
        """Forget a zone that is removed or written again."""
        for by_zone in (self.deferred, self._sizes, self._zone_bytes):
            by_zone.pop(zone, None)
        if self._crowded_out.pop(zone, None):
            faults.end(_ZONE_FULL, plain(zone))

    def report_full_zones(self) -> None:
        """Replace the problems that an earlier table has reported with those of this one."""
        faults.end_all(_ZONE_FULL)
        for zone in self._crowded_out:
            _report_full(zone)


def _discard(names_by_zone: dict[Name, dict[Name, None]], zone: Name, name: Name) -> None:
    if zone in names_by_zone:
        names_by_zone[zone].pop(name, None)
        if not names_by_zone[zone]:
            del names_by_zone[zone]


def _report_full(zone: Name) -> None:
    text = (
        f"some names of {plain(zone)} are answered slowly: "
        f"its answers by class or weight need more than {ZONE_BYTES_MAX // 2**20} MiB"
    )
    faults.begin(Fault(_ZONE_FULL, "warning", text, plain(zone)), plain(zone))
