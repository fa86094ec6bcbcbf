"""Advice about records that are not served as they were written, or that the zone check finds fault with."""

from collections.abc import Iterator, Mapping

from node.api.review.mail_policies import find_doubled_names
from node.api.review.outcome import Outcome
from node.state.auto_hints import iter_hint_omissions
from node.state.draft import KEY_TTL
from node.state.model.command import (
    ChangeZone,
    Command,
    DeleteService,
    PutService,
    PutZone,
    StageImport,
    steps_of,
)
from node.state.model.command_types import (
    AddRdatas,
    DeleteRRset,
    PutRRset,
)
from node.state.state import (
    State,
)
from node.util.cancellation import raise_if_cancelled
from node.zone.address_hints import SVCB_TYPES
from node.zone.check import SpotCheck
from node.zone.mail_records import SEVERAL_POLICIES
from node.zone.name import Name, format_name, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, KEY_TYPES, A, RRset, type_to_text
from node.zone.zone import Zone


def iter_adjustment_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of written RRsets that are served with other hints or another TTL."""
    for step in outcome.intent.steps:
        if not isinstance(step, ChangeZone | StageImport):
            continue
        for rrset in iter_written_rrsets(step):
            for text in _iter_rrset_warnings(outcome.after, step.zone, rrset):
                yield f"{format_name(rrset.name)} {type_to_text(rrset.type)}: {text}"


def _iter_rrset_warnings(state: State, zone: Name, rrset: RRset) -> Iterator[str]:
    if rrset.type in SVCB_TYPES and not rrset.disabled:
        yield from iter_hint_omissions(state, zone, rrset)
    if rrset.type in KEY_TYPES and rrset.name == zone and zone in state.signing and rrset.ttl != KEY_TTL:
        yield f"the TTL is {KEY_TTL}, not {rrset.ttl}: the key roll-overs of a signed zone depend on it"


def iter_check_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield what the zone check finds at the written RRsets, and at the records that point to them."""
    if outcome.intent.has_purpose("import", "restore"):  # these report a check of the whole zone
        return
    zones = outcome.visible.zones
    commands = outcome.intent.commands
    check = SpotCheck(zones, raise_if_cancelled)
    targets = {}
    for apex, name, type_ in (place for command in commands for place in iter_changed_rrsets(zones, command)):
        if apex not in zones:
            continue
        check.check_rrset(apex, name, type_)
        # The search is the expensive part. A name that has an address is a good target, and needs none.
        if type_ in (A, AAAA, ALIAS, CNAME, ANY) and not has_address(zones[apex], name):
            targets[name] = apex
    if targets:
        check.check_references(targets)
    doubled = find_doubled_names(outcome) if check.findings else []
    for finding in check.findings:
        if finding.name in doubled and finding.text in SEVERAL_POLICIES.values():
            continue  # ``mail_policy_doubled`` has said it
        type_text = f" {type_to_text(finding.type)}" if finding.type else ""
        yield f"{format_name(finding.name)}{type_text}: {finding.text}"
    if check.is_exhausted:
        yield "the change is too large to check all its records; run qdns zone check"


def has_address(zone: Zone, name: Name) -> bool:
    """Return whether a name has an A, AAAA or ALIAS record that is served."""
    rrsets = (zone.get(name, type_) for type_ in (A, AAAA, ALIAS))
    return any(rrset is not None and not rrset.disabled for rrset in rrsets)


def iter_changed_rrsets(zones: Mapping[Name, Zone], command: Command) -> Iterator[tuple[Name, Name, int]]:
    """Yield zone, name and type of the RRsets that a command writes or deletes."""
    for step in steps_of(command):
        if isinstance(step, ChangeZone | StageImport):
            for change in step.changes:
                place = change if isinstance(change, DeleteRRset) else change.rrset
                yield step.zone, place.name, place.type
        elif isinstance(step, PutZone):
            yield from ((step.zone, rrset.name, rrset.type) for rrset in step.rrsets)
        elif isinstance(step, PutService) and step.service.answer == "cname":
            yield step.service.zone, step.service.fqdn, CNAME
        elif isinstance(step, DeleteService):
            yield next((name for name in iter_ancestors(step.fqdn) if name in zones), step.fqdn), step.fqdn, ANY


def iter_written_rrsets(step: ChangeZone | StageImport) -> Iterator[RRset]:
    """Yield the RRsets that a step replaces or adds records to."""
    return (change.rrset for change in step.changes if isinstance(change, PutRRset | AddRdatas))
