"""Advice about records that are not served as they were written, or that the zone check finds fault with."""

from collections.abc import Iterator

from node.api.review.mail_policies import find_broken_policies
from node.api.review.name_servers import find_missing_servers
from node.api.review.outcome import Outcome
from node.api.review.rrsets import has_address, iter_changed_rrsets, iter_written_rrsets
from node.api.review.wildcards import find_lost_hosts
from node.state.auto_hints import iter_hint_omissions
from node.state.draft import KEY_TTL
from node.state.model.command import (
    ChangeZone,
    StageImport,
)
from node.state.state import (
    State,
)
from node.util.cancellation import raise_if_cancelled
from node.zone.address_hints import SVCB_TYPES
from node.zone.check import ONE_SERVER_TEXT, SpotCheck
from node.zone.name import Name, format_name
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, KEY_TYPES, NS, TXT, A, RRset, type_to_text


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
    explained = _find_explained(outcome) if check.findings else set()
    for finding in check.findings:
        if (finding.name, finding.type) in explained and finding.text != ONE_SERVER_TEXT:
            continue
        type_text = f" {type_to_text(finding.type)}" if finding.type else ""
        yield f"{format_name(finding.name)}{type_text}: {finding.text}"
    if check.is_exhausted:
        yield "the change is too large to check all its records; run qdns zone check"


def _find_explained(outcome: Outcome) -> set[tuple[Name, int]]:
    """Return name and type of the findings of the zone check for which the review has a rule of its own."""
    return {
        *((name, TXT) for name in find_broken_policies(outcome)),
        *((apex, NS) for apex, _ in find_missing_servers(outcome)),
        *((host, 0) for host in find_lost_hosts(outcome)),
    }
