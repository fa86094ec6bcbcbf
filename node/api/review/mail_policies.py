"""The harms ``mail_policy_doubled`` and ``mail_policy_invalid``: a name loses its working SPF or DMARC record."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.state.model.command import ChangeZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.util.cancellation import until_cancelled
from node.zone.mail_records import count_policies, find_policy_error, policy_kind
from node.zone.name import Name, format_name
from node.zone.rrset import TXT, RRset


def may_break_policy(intent: Intent) -> bool:
    """Return whether a name with one policy may get a second, or an invalid one."""
    return any(_iter_policy_names(intent))


def iter_doubled_policy_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the names that had one SPF or DMARC record, and now have more (RFC 7208 section 4.5)."""
    for name, rrset in find_broken_policies(outcome).items():
        if count_policies(rrset) > 1:
            yield (
                f"{format_name(name)} gets a second {policy_kind(name)} record, so receivers of mail use neither; "
                "merge both into one record"
            )


def iter_invalid_policy_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the names whose valid SPF or DMARC record is replaced with an invalid one."""
    for name, rrset in find_broken_policies(outcome).items():
        if count_policies(rrset) <= 1:
            error = find_policy_error(rrset)
            yield f"the valid {policy_kind(name)} record of {format_name(name)} becomes invalid: {error}"


def find_broken_policies(outcome: Outcome) -> dict[Name, RRset]:
    """Return the names that had one policy, and now have more or an invalid one, each with its TXT records."""
    broken = {}
    for apex, name in dict.fromkeys(_iter_policy_names(outcome.intent)):
        old = outcome.before.zones[apex].get(name, TXT)
        new = outcome.after.zones[apex].get(name, TXT) if apex in outcome.after.zones else None
        if old and new and (count_policies(new) > 1 or (find_policy_error(new) and not find_policy_error(old))):
            broken[name] = new
    return broken


def _iter_policy_names(intent: Intent) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the TXT RRsets that have one policy, which the write may break."""
    for step in intent.steps:
        if isinstance(step, ChangeZone | StageImport) and (zone := intent.before.zones.get(step.zone)):
            for change in until_cancelled(step.changes):
                if not isinstance(change, PutRRset | AddRdatas) or change.rrset.type != TXT:
                    continue
                if _may_break(zone.get(change.rrset.name, TXT), change):
                    yield step.zone, change.rrset.name


def _may_break(old: RRset | None, change: PutRRset | AddRdatas) -> bool:
    if old is None or count_policies(old) != 1:
        return False
    kept_count = 1 if isinstance(change, AddRdatas) else 0
    if kept_count + count_policies(change.rrset) > 1:
        return True
    return bool(find_policy_error(change.rrset)) and not find_policy_error(old)
