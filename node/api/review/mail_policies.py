"""The harm ``mail_policy_doubled``: receivers ignore two SPF records (RFC 7208 section 4.5), or two DMARC records."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.state.model.command import ChangeZone, StageImport
from node.state.model.command_types import AddRdatas, PutRRset
from node.util.cancellation import until_cancelled
from node.zone.mail_records import count_policies, policy_kind
from node.zone.name import Name, format_name
from node.zone.rrset import TXT


def may_double_policy(intent: Intent) -> bool:
    """Return whether a name with one policy may get a second. Other protocols get their records as written."""
    return intent.request.route.can_confirm and any(_iter_policy_names(intent))


def iter_doubled_policy_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the names that had one SPF or DMARC record, and now have more."""
    for name in find_doubled_names(outcome):
        yield (
            f"{format_name(name)} gets a second {policy_kind(name)} record, so receivers of mail use neither; "
            "merge both into one record"
        )


def find_doubled_names(outcome: Outcome) -> list[Name]:
    """Return the names that had one policy, and now have more."""
    zones = outcome.after.zones
    places = dict.fromkeys(_iter_policy_names(outcome.intent))
    return [name for apex, name in places if apex in zones and count_policies(zones[apex].get(name, TXT)) > 1]


def _iter_policy_names(intent: Intent) -> Iterator[tuple[Name, Name]]:
    """Yield zone and name of the TXT RRsets that have one policy, and may have more after the write."""
    for step in intent.steps:
        if isinstance(step, ChangeZone | StageImport) and (zone := intent.before.zones.get(step.zone)):
            for change in until_cancelled(step.changes):
                if isinstance(change, PutRRset | AddRdatas) and change.rrset.type == TXT:
                    name = change.rrset.name
                    kept_count = 1 if isinstance(change, AddRdatas) else 0
                    if (
                        kept_count + count_policies(change.rrset) > 1
                        and count_policies(zone.get(name, TXT)) == 1
                    ):
                        yield step.zone, name
