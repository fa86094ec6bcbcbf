"""Limits on the time and memory for answers that vary by class or weight.

One vote can make many of them outdated: 1,000 ALIAS records to a signed service with 256 endpoints need 256,000
signatures. A change renders only some of these names. The others get a block that leaves them to ``respond``, so no
outdated answer stays and no other change waits. They are rendered later, and the zones take turns.

Deferring spreads the work but does not end it: 100,000 CNAMEs to one service with 31 classes would take half an
hour, and again after each failover. So only some CNAMEs to one target get variants. ``respond`` answers for the others,
whose blocks depend on nothing. CNAMEs from other zones do not count: their responses end before the target.
"""

from dataclasses import dataclass, field

from node.util.faults import ANSWERS_SLOW, Fault, faults
from node.zone.name import Name, format_name

CHANGE_STEPS_MAX = 500_000
"""Steps of a ``Budget`` after which a change defers all further names with variants."""
TURN_STEPS_MAX = 100_000
"""Steps after which the rendering of deferred names makes way for new changes."""
ZONE_BYTES_MAX = 64 * 2**20
"""Once a zone's blocks with variants reach this total size, no more of its names get variants."""
TARGET_STEPS_MAX = 10_000_000
"""Once the CNAMEs to one target have cost this many steps, further CNAMEs to it get no variants."""
_READMISSION_STEPS = 300
"""Steps charged for rendering a CNAME that was refused earlier.

They count even if the CNAME no longer has variants, so that every turn ends.
"""
_FAULT_PREFIX = "variants "
"""The keys of this module's faults begin with it."""


class VariantsRefused(Exception):
    """The name has variants, and there is no time or memory for them."""


@dataclass(slots=True)
class _Target:
    """The CNAMEs of a zone to one of its names whose answers vary."""

    zone: Name
    name: Name
    total_steps: int = 0
    admitted: dict[Name, int] = field(default_factory=dict)
    """The steps of each CNAME that has variants or is deferred."""
    refused: dict[Name, None] = field(default_factory=dict)

    @property
    def is_full(self) -> bool:
        return self.total_steps >= TARGET_STEPS_MAX

    @property
    def fault_key(self) -> str:
        """A key that differs from that of a zone, as the target may be an apex."""
        return f"{_FAULT_PREFIX}CNAME {format_name(self.zone)} {format_name(self.name)}"


class VariantLimits:
    """Counts the variants of one table.

    For each name, call ``begin_name``, then ``charge`` for each piece of work, and finally ``end_name``.
    """

    def __init__(self) -> None:
        self.steps_left = CHANGE_STEPS_MAX
        self.deferred: dict[Name, dict[Name, None]] = {}
        """The names that wait, by zone; both in the order of their turns."""
        self._sizes: dict[Name, dict[Name, int]] = {}
        """The size in bytes of each block with variants, by zone and name."""
        self._zone_bytes: dict[Name, int] = {}
        self._crowded_out: dict[Name, dict[Name, None]] = {}
        """The names that wait until their zone needs less memory, by zone."""
        self._targets: dict[Name, dict[Name, _Target]] = {}
        """By zone and name."""
        self._cname_targets: dict[Name, dict[Name, _Target]] = {}
        """The target of each admitted or refused CNAME, by zone and name."""
        # The rest is about the name between ``begin_name`` and ``end_name``.
        self._has_time = self._has_memory = True
        self._name_steps = 0
        self._target: _Target | None = None
        self._former_target: _Target | None = None

    def begin_name(self, zone: Name, name: Name) -> None:
        """Forget the name's block, and decide whether the next one may have variants.

        Once started, a name is always rendered completely. Otherwise an expensive name would never be finished.
        """
        if zone in self._sizes:
            self._zone_bytes[zone] -= self._sizes[zone].pop(name, 0)
        _discard(self.deferred, zone, name)
        self._has_time = self.steps_left > 0
        self._has_memory = self._zone_bytes.get(zone, 0) < ZONE_BYTES_MAX
        self._name_steps = 0
        self._target = None
        self._former_target = self._forget_cname(zone, name)

    def admit_cname(self, zone: Name, target_name: Name) -> None:
        """Count the name's variants for the target of its CNAME. Raises ``VariantsRefused``."""
        self._target = self._targets.get(zone, {}).get(target_name) or _Target(zone, target_name)
        if self._target.is_full:
            raise VariantsRefused

    def charge(self, steps: int) -> None:
        """Count work on variants. Raises ``VariantsRefused``."""
        self._name_steps += steps
        if not (self._has_time and self._has_memory):
            raise VariantsRefused
        self.steps_left -= steps

    def end_name(self, zone: Name, name: Name, block_bytes: int) -> None:
        """Note the new block of a name, or that the name must be rendered again."""
        if self._target is not None:
            self._note_cname(name, self._target)
        if self._former_target is not None:
            self._readmit_cname(self._former_target)
        has_variants = self._name_steps > 0
        if has_variants and not self._has_memory:
            self._crowded_out.setdefault(zone, {})[name] = None
            _report_full(zone)
            return
        if has_variants and self._has_time:
            self._sizes.setdefault(zone, {})[name] = block_bytes
            self._zone_bytes[zone] = self._zone_bytes.get(zone, 0) + block_bytes
        elif has_variants:
            self.deferred.setdefault(zone, {})[name] = None
        if zone in self._crowded_out:
            _discard(self._crowded_out, zone, name)
            if zone not in self._crowded_out:
                faults.end(ANSWERS_SLOW, _FAULT_PREFIX + format_name(zone))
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
        for by_zone in (self.deferred, self._sizes, self._zone_bytes, self._cname_targets):
            by_zone.pop(zone, None)
        for target in self._targets.pop(zone, {}).values():
            faults.end(ANSWERS_SLOW, target.fault_key)
        if self._crowded_out.pop(zone, None):
            faults.end(ANSWERS_SLOW, _FAULT_PREFIX + format_name(zone))

    def report_full_zones(self) -> None:
        """Replace the problems that an earlier table has reported with those of this one."""
        faults.end_all(ANSWERS_SLOW, _FAULT_PREFIX)
        for zone in self._crowded_out:
            _report_full(zone)
        for targets in self._targets.values():
            for target in targets.values():
                if target.refused:
                    _report_full_target(target)

    def _note_cname(self, name: Name, target: _Target) -> None:
        if target.is_full:
            if not target.refused:
                _report_full_target(target)
            target.refused[name] = None
        elif self._name_steps and self._has_memory:
            target.admitted[name] = self._name_steps
            target.total_steps += self._name_steps
        else:
            return
        self._targets.setdefault(target.zone, {})[target.name] = target
        self._cname_targets.setdefault(target.zone, {})[name] = target

    def _forget_cname(self, zone: Name, name: Name) -> _Target | None:
        """Return the target that the name was counted for, or None."""
        target = self._cname_targets.get(zone, {}).pop(name, None)
        if target is not None:
            target.total_steps -= target.admitted.pop(name, 0)
            target.refused.pop(name, None)
        return target

    def _readmit_cname(self, target: _Target) -> None:
        """Defer one refused CNAME if its target is no longer full. When that one is rendered, it defers the next."""
        if target.refused and not target.is_full:
            name, _ = target.refused.popitem()
            self.deferred.setdefault(target.zone, {})[name] = None
            self.steps_left -= _READMISSION_STEPS
        if not target.refused:
            faults.end(ANSWERS_SLOW, target.fault_key)
            if not target.admitted:
                self._targets[target.zone].pop(target.name, None)


def _discard(names_by_zone: dict[Name, dict[Name, None]], zone: Name, name: Name) -> None:
    if zone in names_by_zone:
        names_by_zone[zone].pop(name, None)
        if not names_by_zone[zone]:
            del names_by_zone[zone]


def _report_full(zone: Name) -> None:
    text = (
        f"some names of {format_name(zone)} are answered slowly: "
        f"its answers by class or weight need more than {ZONE_BYTES_MAX // 2**20} MiB"
    )
    faults.begin(Fault(ANSWERS_SLOW, "warning", text, format_name(zone)), _FAULT_PREFIX + format_name(zone))


def _report_full_target(target: _Target) -> None:
    text = (
        f"some CNAMEs to {format_name(target.name)} are answered slowly: "
        "its answers vary by class or weight, and too many names of its zone lead to it"
    )
    faults.begin(Fault(ANSWERS_SLOW, "warning", text, format_name(target.name)), target.fault_key)
