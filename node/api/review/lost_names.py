"""Warnings about working names that a new zone, delegation or DNAME takes out of DNS.

Each of these is a *cut*: the zone above keeps its records there, but no longer answers with them. A name is
lost if it resolved before the write and does not afterwards. Names that the write deletes are not listed: the
client asked for that.

A deleted subzone takes its DS along, so that record gets a warning too. Before format 5, the cluster
also deletes records in a parent zone when a subzone is delegated or signed.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice

from node.api.review.outcome import Advice, Intent, Outcome
from node.api.review.rrsets import iter_changed_rrsets, iter_written_rrsets
from node.api.review.subzones import APEX_TYPES
from node.dns.lookup import zone_for
from node.dns.tree_walk import NameStatus, locate, targets_of
from node.state.event_values import format_some
from node.state.model.command import ChangeZone, Command, StageImport
from node.state.name_servers import other_name_servers
from node.state.state import Event, State
from node.state.zone_queries import zone_above
from node.util import format_rules
from node.util.cancellation import require_thread, until_cancelled
from node.util.text import pluralize
from node.zone.name import ROOT, Name, format_name, from_text, iter_ancestors
from node.zone.name_tree import NO_NODE
from node.zone.rrset import ANY, CNAME, DNAME, DS, GENERATED_TYPES, NS
from node.zone.zone import Zone

CHECKED_NAMES_MAX = 20_000
"""Names below the cuts of one zone that are looked up, before and after a write."""
_CUT_TYPES = GENERATED_TYPES | {NS, DS}
_NO_ZONE = Zone(ROOT, 0)

_ZONE_TEXTS = {
    "zone.created": "with the zone {cut}, {names}; {advice}",
    "zone.primaries_changed": "with the secondary zone {cut}, {names}; they resolve only if its primary has them",
    "catalog.created": "with the catalog {cut}, {names}; give it another name, such as catalog.invalid",
}
"""The warnings about new zones, by the kind of their event."""
_RECORD_TEXTS = {
    NS: "with the delegation of {cut}, {names}; they resolve only if its name servers have them",
    DNAME: "with the DNAME at {cut}, {names}; they resolve only if they exist below its target",
}
_COPY_ADVICE = 'to keep them, follow the steps under "Names that a new zone hides" in docs/reference/zones.md'
_WILDCARD_ADVICE = "to keep them, give both the records of the wildcard in {zone} that has answered for them"

Cuts = dict[Name, str]
"""The names of new cuts, each with the template of its warning."""


def covers_names(intent: Intent) -> bool:
    """Return whether a new zone, delegation or DNAME lies on names that exist. A wildcard above does not count."""
    for cut in (*intent.new_zones, *_iter_written_cuts(intent)):
        zone = zone_for(intent.before.zones, cut, ANY)
        if zone is not None and zone.name != cut and zone.nodes.get(cut, NO_NODE).is_visible:
            return True
    return False


def _iter_written_cuts(intent: Intent) -> Iterator[Name]:
    for step in intent.steps:
        if isinstance(step, ChangeZone | StageImport) and (zone := intent.before.zones.get(step.zone)):
            for rrset in until_cancelled(iter_written_rrsets(step)):
                if rrset.type in _RECORD_TEXTS and rrset.type not in _served_types(zone, rrset.name):
                    yield rrset.name


def describe_lost_names(outcome: Outcome) -> list[str]:
    """Return the warnings about the names and records that a write takes out of DNS without naming them."""
    visible = outcome.visible
    before = outcome.before
    after = outcome.after
    cuts_by_zone: dict[Name, Cuts] = {}
    for apex, cut, template in _iter_new_cuts(before, after, outcome.intent.commands, outcome.events):
        if apex in visible.zones and apex in after.zones:
            cuts_by_zone.setdefault(apex, {}).setdefault(cut, template)

    warnings = list(_iter_parent_warnings(outcome))
    for apex, cuts in cuts_by_zone.items():
        warnings += _iter_warnings(before.zones, after.zones, apex, cuts)
    return warnings


def _find_affected_zones(before: State, events: Iterable[Event]) -> set[Name]:
    """Return the zones whose delegation the cluster may have changed with these events, and perhaps a few more."""
    zones: set[Name] = set()
    parents: set[Name] = set()
    for event in events:
        if event.kind in _ZONE_TEXTS:
            zones.add(from_text(event.subject))
        elif event.kind in ("zone.deleted", "dnssec.step_changed"):  # both also delegate the zones below
            parents.add(from_text(event.subject))
    if endings := tuple(parents):
        zones.update(name for name in until_cancelled(before.zones) if name.endswith(endings))
    return zones


def _iter_parent_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield the warnings about records that a zone loses because a subzone is delegated, signed or deleted."""
    before = outcome.before
    after = outcome.after
    for name in until_cancelled(sorted(_find_affected_zones(before, outcome.events))):
        new = zone_above(after, name)
        if new is None or new.name not in outcome.visible.zones:
            continue
        old = before.zones.get(new.name, _NO_ZONE)
        lost_types = (_served_types(old, name) - _served_types(new, name)) & {CNAME, NS, DS}
        # A CNAME in place of the delegation was asked for, as by an undo.
        if not lost_types or new.get(name, CNAME):
            continue

        # A dry run and a committed write share these warnings, so their advice must fit both.
        place = f"{format_name(name)} in {format_name(new.name)}"
        # From format 5 on, a CNAME or DS beside a zone that stays is gone only if the client has deleted it.
        if not format_rules.spares_parent_records(after.format) and CNAME in lost_types and new.get(name, NS):
            yield f"the CNAME of {place} is deleted, because the delegation of that zone takes its place"
        others = other_name_servers(before, old, name, outcome.node_hosts)
        if not others or NS in lost_types:  # that is ``delegation_lost``
            continue
        # The name was delegated, so it had no CNAME: it has lost only its DS.
        servers = format_some(sorted(map(format_name, others)))
        if name not in after.zones:
            yield Advice(
                f"the DS of {place} is deleted too; if the zone is signed at {servers}, "
                "add the DS again after the deletion"
            )
        elif not format_rules.spares_parent_records(after.format) and name not in before.signing:
            # Not for a zone that was signed: to stop signing is to ask for this deletion.
            yield (
                f"the DS of {place} is deleted to make way for that of the cluster's key; "
                f"to keep it, leave the zone unsigned here while it is delegated to {servers}"
            )


def _iter_new_cuts(
    before: State, after: State, commands: Iterable[Command], events: Iterable[Event]
) -> Iterator[tuple[Name, Name, str]]:
    """Yield the zone that answered for each new cut so far, and the cut's name and warning. New zones come first."""
    for event in events:
        if event.kind in _ZONE_TEXTS:
            cut = from_text(event.subject)
            above = zone_for(before.zones, cut, ANY)
            if above is not None and above.name != cut:
                yield above.name, cut, _ZONE_TEXTS[event.kind]

    for command in commands:
        for apex, name, type_ in iter_changed_rrsets(after.zones, command):
            if type_ not in _RECORD_TEXTS:
                continue
            old = before.zones.get(apex, _NO_ZONE)
            new = after.zones.get(apex, _NO_ZONE)
            added_types = _served_types(new, name) - _served_types(old, name)
            # The delegation of a zone that this cluster already has changes no answer.
            if type_ in added_types and zone_for(before.zones, name, ANY) is old:
                yield apex, name, _RECORD_TEXTS[type_]


def _iter_warnings(
    before: Mapping[Name, Zone], after: Mapping[Name, Zone], apex: Name, cuts: Cuts
) -> Iterator[str]:
    """Yield the warnings about the new cuts in one zone."""
    require_thread()
    old = before[apex]
    new = after[apex]
    below = list(islice(_iter_names_below(old, cuts), CHECKED_NAMES_MAX + 1))
    candidates = dict(below)
    glue: set[Name] = set()
    for cut in until_cancelled(cuts):
        # A wildcard further up may have answered for these two, although the zone has neither.
        candidates |= {cut: cut, Name(b"\x01*" + cut): cut}
        location = locate(new, cut, ANY)
        # Glue does not help in a zone of the cluster: resolvers prefer that zone's answer, even if it has no address.
        if location.status is NameStatus.CUT and cut not in after:
            servers = location.node.get(NS)
            assert servers is not None
            glue.update(targets_of(servers))

    lost: dict[Name, list[str]] = {}
    for name, cut in until_cancelled(candidates.items()):
        # The client has deleted the records itself, perhaps to put the delegation in their place.
        kept_types = _served_types(new, name) - (_CUT_TYPES if name == cut else set())
        is_deleted = bool(_served_types(old, name)) and not kept_types
        # A zone further down goes on answering. It may be missing in ``after``, which is a view in some dry runs.
        is_elsewhere = zone_for(before, name, ANY) is not old
        if is_deleted or is_elsewhere or name in glue:
            continue
        if _resolves(before, name, cut) and not _resolves(after, name, cut):
            lost.setdefault(cut, []).append(format_name(name))

    for cut, names in sorted(lost.items()):
        # A dry run and a committed write share this warning, so it must not say "would".
        zone = format_name(apex)
        names_stop = pluralize(len(names), f"name in {zone} stops", f"names in {zone} stop")
        listed = f"{names_stop} resolving: {format_some(sorted(names))}"
        describe = partial(cuts[cut].format, cut=format_name(cut), names=listed)
        if old.nodes.get(cut, NO_NODE).is_visible:
            yield describe(advice=_COPY_ADVICE)
        else:  # every new name hides a wildcard
            yield Advice(describe(advice=_WILDCARD_ADVICE.format(zone=zone)))
    if len(below) > CHECKED_NAMES_MAX:
        yield Advice(
            f"more names in {format_name(apex)} may stop resolving: only {CHECKED_NAMES_MAX:,} were checked"
        )


def _iter_names_below(zone: Zone, cuts: Collection[Name]) -> Iterator[tuple[Name, Name]]:
    """Yield the zone's names at and below the cuts, each with the nearest one."""
    # A node only counts its children. Finding them takes a pass over the whole zone, so most cuts must do without it.
    parents = {cut for cut in cuts if zone.nodes.get(cut, NO_NODE).visible_children}
    if not parents:
        return

    # One comparison rules out nearly every name, however many cuts there are.
    length = min(map(len, parents))
    endings = {cut[-length:] for cut in parents}
    for name in until_cancelled(zone.nodes):
        if name[-length:] in endings:
            for above in iter_ancestors(name):
                if above in parents:
                    yield name, above
                    break


def _served_types(zone: Zone, name: Name) -> set[int]:
    return {rrset.type for rrset in zone.nodes.get(name, NO_NODE).plain if rrset.is_served}


def _resolves(zones: Mapping[Name, Zone], name: Name, cut: Name) -> bool:
    """Return whether a name at or below a new cut has records in DNS, or is a delegation further down."""
    zone = zone_for(zones, name, ANY)
    assert zone is not None
    location = locate(zone, name, ANY)
    if location.status is NameStatus.CUT:
        return location.owner == name and name != cut
    has_data = not _served_types(zone, location.owner) <= APEX_TYPES
    return has_data and location.status in (NameStatus.EXACT, NameStatus.WILDCARD)
