"""The list of rules, and the functions that run it. docs/reference/harmful-writes.md describes the harms."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from node.api.http.http_types import Request
from node.api.review import (
    check_secrets,
    default_servers,
    effects,
    fixed_records,
    hidden_names,
    internal_zones,
    lost_names,
    mail_policies,
    maintenance,
    manual_failback,
    name_servers,
    no_undo,
    other_cluster,
    other_servers,
    pools,
    pruning,
    queued_signing,
    receivers,
    records,
    returning_endpoints,
    rights,
    services,
    subzones,
    wildcards,
)
from node.api.review.outcome import Advice, Intent, Outcome
from node.api_types.plans import FAILBACK_SKIPPED, WriteFinding, harms_of
from node.zone.rrset import ALIAS, ANY, DNAME, DNSKEY, DS, NS, TXT


class ReviewRule(NamedTuple):
    """One kind of finding."""

    code: str
    find: Callable[[Outcome], Iterable[str]]
    gate: Callable[[Intent], bool] | None = None
    """Whether the write may do this harm. None for a rule that only gives advice."""
    stops_any_new_zone: bool = False
    """Whether the harm also refuses a zone from the API of another system, whose client cannot be asked."""
    is_for_records: bool = False
    """Whether the rule can find anything if a write changes only records. Most writes do, and skip the others."""
    record_types: frozenset[int] = frozenset()
    """If there are any, such a write must also change a record of one of these types."""

    def is_open(self, intent: Intent) -> bool:
        """Return whether the findings about this write are harms."""
        request = intent.request
        can_ask = request.route.can_confirm or not request.is_write  # a page that only shows a preview
        can_refuse = can_ask or (self.stops_any_new_zone and bool(intent.new_zones))
        return self.gate is not None and can_refuse and self.gate(intent)


RULES = (
    # This comes first, because it would explain all other findings.
    ReviewRule(
        "other_cluster",
        other_cluster.iter_other_cluster_warnings,
        other_cluster.names_other_cluster,
        is_for_records=True,
    ),
    ReviewRule(
        "names_lost",
        lost_names.describe_lost_names,
        lost_names.covers_names,
        stops_any_new_zone=True,
        is_for_records=True,
        record_types=frozenset((NS, DNAME)),
    ),
    ReviewRule(
        "wildcard_ended",
        wildcards.iter_ended_wildcard_warnings,
        wildcards.may_end_wildcard,
        is_for_records=True,
    ),
    ReviewRule("delegation_overridden", subzones.iter_overridden_warnings, subzones.creates_delegated_zone),
    ReviewRule("delegation_lost", subzones.iter_lost_delegation_warnings, subzones.deletes_delegated_zone),
    ReviewRule(
        "ds_mismatch",
        subzones.iter_ds_warnings,
        subzones.touches_ds,
        is_for_records=True,
        record_types=frozenset((DS, DNSKEY, NS, ANY)),
    ),
    ReviewRule(
        "name_server_missing",
        name_servers.iter_missing_server_warnings,
        name_servers.changes_name_servers,
        is_for_records=True,
        record_types=frozenset((NS,)),
    ),
    ReviewRule(
        "endpoint_returns",
        returning_endpoints.iter_returning_endpoint_warnings,
        returning_endpoints.replaces_service,
    ),
    ReviewRule("keys_deleted", pruning.iter_deleted_key_warnings, pruning.prunes_signed_zone),
    ReviewRule("name_server_pruned", pruning.iter_pruned_server_warnings, pruning.prunes_name_server),
    ReviewRule(
        "internal_zone_public",
        internal_zones.iter_internal_zone_warnings,
        internal_zones.creates_first_private_zone,
        stops_any_new_zone=True,
    ),
    ReviewRule(
        "class_without_failover",
        fixed_records.iter_covered_record_warnings,
        fixed_records.covers_fixed_records,
        is_for_records=True,
        record_types=frozenset((ALIAS,)),
    ),
    ReviewRule("secret_in_check", check_secrets.iter_secret_warnings, check_secrets.adds_secret),
    ReviewRule(
        "mail_policy_doubled",
        mail_policies.iter_doubled_policy_warnings,
        mail_policies.may_break_policy,
        is_for_records=True,
        record_types=frozenset((TXT,)),
    ),
    ReviewRule(
        "mail_policy_invalid",
        mail_policies.iter_invalid_policy_warnings,
        mail_policies.may_break_policy,
        is_for_records=True,
        record_types=frozenset((TXT,)),
    ),
    # Only the first few findings fit into the header, so an outage comes before a risk.
    ReviewRule("no_undo", no_undo.iter_no_undo_warnings, is_for_records=True),
    ReviewRule(FAILBACK_SKIPPED, manual_failback.iter_early_return_warnings),
    ReviewRule("hold_lost", manual_failback.iter_lost_hold_warnings),
    ReviewRule("signing_queued", queued_signing.iter_queue_warnings),
    ReviewRule("record_hidden", hidden_names.iter_hidden_name_warnings, is_for_records=True),
    ReviewRule("default_servers_lost", default_servers.iter_default_server_warnings),
    ReviewRule("rights_too_wide", rights.iter_rights_warnings),
    ReviewRule("receiver_filter", receivers.iter_receiver_warnings),
    ReviewRule("record_adjusted", records.iter_adjustment_warnings, is_for_records=True),
    ReviewRule("service_note", services.iter_service_warnings),
    ReviewRule("class_record_fixed", fixed_records.iter_fixed_record_warnings),
    ReviewRule("pool_short", pools.iter_short_pool_warnings, is_for_records=True),
    ReviewRule("pool_load_shifted", pools.iter_shifted_load_warnings),
    ReviewRule("pool_unmarked", pools.iter_mark_suggestions),
    ReviewRule("maintenance_above", maintenance.iter_maintenance_warnings),
    ReviewRule("drill", services.iter_drill_warnings),
    ReviewRule("probe_load", services.iter_load_warnings),
    ReviewRule("replacing", services.iter_replacement_warnings),
    ReviewRule("push_behind", other_servers.iter_push_warnings, is_for_records=True),
    ReviewRule("empty_name_elsewhere", other_servers.iter_wildcard_warnings, is_for_records=True),
    ReviewRule("service_affected", effects.effect_warnings, is_for_records=True),
    ReviewRule("last_good", effects.iter_last_good_warnings, is_for_records=True),
    ReviewRule("zone_check", records.iter_check_warnings, is_for_records=True),
)


def _select_rules(intent: Intent) -> Sequence[ReviewRule]:
    types = intent.record_types
    if types is None:
        return RULES
    return [
        rule for rule in RULES if rule.is_for_records and (not rule.record_types or rule.record_types & types)
    ]


def _select_open_rules(intent: Intent) -> list[ReviewRule]:
    return [rule for rule in _select_rules(intent) if rule.gate is not None and rule.is_open(intent)]


def may_harm(intent: Intent) -> bool:
    """Return whether a write must be tried before it is proposed."""
    return bool(_select_open_rules(intent))


def review(outcome: Outcome, rules: Iterable[ReviewRule]) -> list[WriteFinding]:
    """Return what these rules find about a write."""
    findings: list[WriteFinding] = []
    for rule in rules:
        if texts := list(rule.find(outcome)):
            is_open = rule.is_open(outcome.intent)
            findings += (
                WriteFinding(rule.code, str(text), is_open and not isinstance(text, Advice)) for text in texts
            )
    return findings


def find_harms(outcome: Outcome) -> list[WriteFinding]:
    """Return only the harms of a write."""
    return [finding for finding in review(outcome, _select_open_rules(outcome.intent)) if finding.is_harm]


def report_findings(outcome: Outcome) -> list[WriteFinding]:
    """Review a write, add the findings to the warnings of its request, and return them."""
    findings = review(outcome, _select_rules(outcome.intent))
    request = outcome.intent.request
    request.warnings += (finding.text for finding in findings)
    request.harms += harms_of(findings)
    return findings


def sort_warnings(request: Request) -> list[str]:
    """Return each warning of a request once. Harms and a missing undo come first, as only the first few are shown."""
    final = [warning for warning in request.warnings if warning.startswith(no_undo.NO_UNDO)]
    return list(dict.fromkeys((*final, *request.harms, *request.warnings)))
