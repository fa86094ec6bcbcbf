"""Remove each rule that protects visitors, and expect the model to find the promise that it breaks."""

import warnings
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from node.api import changed_answers
from node.cluster import freshness, lease_ttl
from node.dns import classes, explain, transfer
from node.health import selection
from node.health.hosts import HostState
from node.push import desired_rrsets
from node.state import endpoints, former_records, publishers, service_health, state, write_caches
from node.state.apply import (
    health_evaluation,
    holds,
    host_addresses,
    hosts,
    outages,
    overrides,
    pools,
    services,
    votes,
    worse_answers,
)
from node.state.changes import undo
from node.zone import address_hints
from node.zone.rrset import ALIAS, CNAME
from tests.visitors.oracle import BrokenPromise
from tests.visitors.run import UPGRADE_SEEDS, USUAL_SEEDS, HistoryKind, run_seed

SEARCHED_SEEDS = range(100)


class Mutation(NamedTuple):
    """``replacement`` stands in for an attribute of ``owner``. A function gets the original as its first argument."""

    owner: Any
    attribute: str
    replacement: Callable[..., Any] | property
    promise: str
    """A part of ``BrokenPromise.promise``."""
    seed: int
    """A seed that finds it. It only saves the search."""
    kind: HistoryKind = "random"


def _without_rows_of(type_: int) -> Callable[..., Any]:
    return lambda original, *arguments: [row for row in original(*arguments) if row[0] != type_]


def _ignore_lower_ttl(original, old, new):
    return original(old, new and replace(new, ttl=max(old.ttl, new.ttl)))


def _ignore_removed_records(original, old, new):
    return original(old, new) if new is not None and new.ttl < old.ttl else []


def _allow(words: str) -> Callable[..., Any]:
    return lambda original, *arguments: [worse for worse in original(*arguments) if words not in worse.detail]


def _share_verdict_of_name(original, draft, stored, name, addresses, states, sites, **options):
    original(draft, stored, name, addresses, states, sites, **options)
    for address in addresses if states[name].verdict == "up" else ():
        if not states[address.key].is_new:
            states[address.key] = replace(states[address.key], verdict="up")


def _stay_behind(node, note_majority=freshness.Freshness._note_majority):
    return lambda: None if node.is_behind and not node._cluster.status().has_quorum else note_majority(node)


def _transfer_stored_ttl(original, rrset):
    return replace(original(rrset), ttl=rrset.ttl)


def _freeze_answer(original, stored):
    chosen = original(stored)
    kept = tuple(key for key in stored.published if key in dict(stored.endpoints))
    return replace(chosen, published=kept) if stored.is_in_maintenance else chosen


def _ignore_hold_of_ipv4(original, service, eligible):
    ready = original(service, eligible)
    steady = [endpoint for endpoint in ready if not endpoint.is_on_hold]
    return steady if len(steady) >= max(1, service.fail_open.count) else ready


def _forget_outage(original, before, *arguments, **options):
    # A deleted pool is distrusted anyway, which would hide the forgotten outage from visitors.
    return original(replace(before, is_down=False, unresolved_ms=0), *arguments, **options)


def _trust_no_pool(original, *arguments, **options):
    return replace(original(*arguments, **options), awaits_verdict=True)


def _skip_timed_failback(original, draft, stored, key, row):
    is_timed = stored.service.failback.kind == "after"
    return replace(row, has_failed=False) if is_timed else original(draft, stored, key, row)


def _count_every_blind_outage(_original, stored):
    return {key: replace(row, has_failed=row.has_failed or row.is_blind) for key, row in stored.endpoints}


def _drop_every_dead_fallback(_original, service, switched_off, *_):
    return replace(service, fallback=tuple(key for key in service.fallback if str(key) not in switched_off))


def _drop_every_stranger(_original, eligible, _last):
    return {endpoint.key: "down" for endpoint in eligible if endpoint.is_foreign}


def _in_format_4(original, old, new):
    return original(old, replace(new, format=4))


def _keep_last_override(original, parts):
    return original(list(parts)[-1:])


def _add_ipv4_of_all_priorities(original, service, eligible, chosen):
    return original(replace(service, mode="active-active"), eligible, chosen)


def _ignore_when_down(original, service, family):
    part = original(service, family)
    return part if service.separate_families else replace(part, when_down="all", fallback=())


MUTATIONS = {
    # What follows a name has at most its TTL.
    "ttl of an alias": Mutation(
        state.AliasState, "ttl", property(lambda alias: alias.definition.ttl), "ALIAS outlives", 1
    ),
    "ttl of a service with host names": Mutation(
        state.ServiceState, "ttl", property(lambda stored: stored.own_ttl), "outlives its host", 0
    ),
    "ttl of a foreign name": Mutation(HostState, "ttl", property(lambda host: host.own_ttl), "outlives", 2),
    "ttl of a name in our zones": Mutation(
        HostState, "ttl", property(lambda host: host.lookup_ttl), "outlives", 0
    ),
    "ttl behind a cname service": Mutation(hosts, "published_hosts", lambda _, _inner: {}, "outlives", 14),
    "ttl of hints": Mutation(address_hints, "limit_by_hints", lambda _, ttl, _rdatas: ttl, "hint outlives", 0),
    "ttl of class records at an alias": Mutation(
        classes, "with_ttl_limit", lambda _, rrset, _ttl: rrset, "ALIAS outlives", 11
    ),
    # No wait ends early.
    "row for a removed record": Mutation(former_records, "rrset_losses", _ignore_removed_records, "wait", 0),
    "row for a lower ttl": Mutation(former_records, "rrset_losses", _ignore_lower_ttl, "wait", 0),
    "row for a hint": Mutation(former_records, "iter_literal_hints", lambda _, _rdata: (), "wait", 1),
    "row for a class record": Mutation(
        former_records,
        "_iter_losses_outside_zones",
        lambda original, before, after, _names, publishers: original(before, after, (), publishers),
        "wait",
        3,
    ),
    "row for a cname by weight": Mutation(
        former_records, "servers_outside_zone", _without_rows_of(CNAME), "wait", 1
    ),
    "row for a host name": Mutation(former_records, "servers_outside_zone", _without_rows_of(ALIAS), "wait", 0),
    "wait for a new name": Mutation(write_caches, "_iter_absent_answers", lambda *_: (), "write waits", 0),
    "wait for an added record": Mutation(write_caches, "_iter_additions", lambda *_: (), "write waits", 0),
    # No write makes an answer worse.
    "last healthy endpoint": Mutation(
        worse_answers, "_iter_worse", _allow("without a healthy"), "write takes", 0
    ),
    "write starts fail-open": Mutation(worse_answers, "_iter_worse", _allow("fail open"), "write publishes", 4),
    "new endpoint": Mutation(
        services,
        "_redefined_rows",
        lambda original, *arguments: tuple(
            (key, replace(row, is_new=row.is_new and bool(row.host))) for key, row in original(*arguments)
        ),
        "is new",
        1,
    ),
    "new address": Mutation(
        host_addresses,
        "_current_row",
        lambda original, *arguments, **options: original(*arguments, **(options | {"is_new": False})),
        "is new",
        0,
    ),
    "drained site": Mutation(
        services, "_drain_joining_endpoints", lambda _, _draft, _old, after: after, "is drained", 2
    ),
    "dry run of an alias": Mutation(
        changed_answers,
        "_affected_names",
        lambda original, before, after, changed: {
            row for row in original(before, after, changed) if row[1] not in after.aliases
        },
        "dry run",
        0,
    ),
    # Each published address is checked.
    "verdict for each address": Mutation(
        health_evaluation, "_update_host_verdicts", _share_verdict_of_name, "is down", 0
    ),
    "dead family": Mutation(selection, "_find_dead_ipv6", lambda *_: {}, "is down", 3),
    "drain of a host name": Mutation(
        endpoints, "effective_overrides", lambda _, stored: dict(stored.overrides), "is drained", 0
    ),
    "old addresses stay": Mutation(host_addresses, "_waiting_families", lambda *_: [], "drops", 0),
    "deleted name goes": Mutation(
        health_evaluation, "without_deleted_names", lambda _, stored: stored, "former address", 0
    ),
    "cname over a drained pool": Mutation(
        hosts,
        "_read_host",
        lambda original, *arguments: replace(original(*arguments), is_empty=False),
        "without an address",
        2,
    ),
    "short negative ttl": Mutation(lease_ttl, "_iter_negative_limits", lambda *_: (), "empty answer", 0),
    # IPv6 is no substitute for IPv4.
    "priority without ipv4": Mutation(selection, "_needs_ipv4", lambda *_: False, "healthy over IPv4", 2),
    "ipv4 on hold": Mutation(selection, "_find_ready", _ignore_hold_of_ipv4, "healthy over IPv4", 2),
    "dead ipv4 stays": Mutation(selection, "_find_ipv4_to_add", lambda *_: [], "no IPv4 address", 0),
    "dead ipv4 of a standby": Mutation(
        selection, "_find_ipv4_to_add", _add_ipv4_of_all_priorities, "mixes", 17
    ),
    "when_down for ipv4": Mutation(selection, "_of_family", _ignore_when_down, "is down", 2),
    "status without ipv4": Mutation(selection, "_is_ipv4_missing", lambda *_: False, "loss of IPv4", 3),
    "inner service without ipv4": Mutation(
        selection.Selection, "is_down", property(lambda chosen: chosen.is_all_down), "is down", 0
    ),
    # An outage ends only with a verdict.
    "outage waits for a verdict": Mutation(
        outages, "_find_awaited", lambda *_: (), "outage ends without a verdict", 1
    ),
    "pool that waits for a verdict": Mutation(
        endpoints, "_with_awaited_pools", lambda _, _stored, facts: facts, "gives", 7
    ),
    "outage waits outside dns": Mutation(outages, "_find_waiting", lambda *_: (), "outage ends", 2, "scenes"),
    "failed newcomers": Mutation(selection, "_find_failed", lambda *_: [], "failed newcomers", 1, "scenes"),
    # A pool without evidence wins no visitors.
    "evidence of a pool": Mutation(pools, "_has_evidence", lambda *_: True, "is new", 1, "scenes"),
    "drain repairs no pool": Mutation(pools, "_without_evidence", _forget_outage, "outage ends", 8, "scenes"),
    "fallback of a pool": Mutation(pools, "_publishes_fallback", lambda *_: False, "is new", 2, "scenes"),
    "trusted pool": Mutation(pools, "_without_evidence", _trust_no_pool, "waits without", 0, "scenes"),
    "pool behind an alias": Mutation(
        pools, "_behind_aliases", lambda _, _state, inner: inner, "waits without", 1, "scenes"
    ),
    # A failure is followed by its failback, and nothing else is.
    "failback of a host name": Mutation(
        holds, "has_host_failed", lambda *_: False, "without a failback", 1, "scenes"
    ),
    "timed failback after a drain": Mutation(
        holds, "await_failback", _skip_timed_failback, "without a failback", 3, "scenes"
    ),
    "failback after a power cut": Mutation(
        holds, "with_takeovers", lambda _, stored: dict(stored.endpoints), "without a failback", 12, "scenes"
    ),
    "no failback after a lost uplink": Mutation(
        holds, "with_takeovers", _count_every_blind_outage, "waits without", 13, "scenes"
    ),
    "failback after an undo": Mutation(
        undo, "_find_returning", lambda *_: (), "without a failback", 3, "scenes"
    ),
    # In an outage, no visitor gets a wrong server, and no name is empty without need.
    "fallback that is switched off": Mutation(
        endpoints, "without_dead_fallbacks", lambda _, service, *_rest: service, "switched off", 0, "scenes"
    ),
    "last fallback stays": Mutation(
        endpoints, "without_dead_fallbacks", _drop_every_dead_fallback, "withholds", 1, "scenes"
    ),
    "replica": Mutation(selection, "_has_replica", lambda *_: False, "may be a replica", 8, "scenes"),
    "newcomer beside a replica": Mutation(
        selection, "_find_new_servers", lambda *_: {}, "may be a replica", 8, "scenes"
    ),
    "last_good without a replica": Mutation(
        selection, "_has_replica", lambda *_: True, "without a replica", 3, "scenes"
    ),
    "dead ipv4 and fail-open": Mutation(
        selection, "_works_only_over_ipv6", lambda *_: False, "is down", 0, "scenes"
    ),
    "foreign certificate": Mutation(selection, "_find_strangers", lambda *_: {}, "stranger", 0, "scenes"),
    "wrong name in the check": Mutation(
        selection, "_find_strangers", _drop_every_stranger, "certificate empties", 3, "scenes"
    ),
    # The right writes are refused.
    "write that empties last_good": Mutation(
        worse_answers, "_find_replicas", lambda *_: [], "write empties", 8, "scenes"
    ),
    "batch that ends a maintenance": Mutation(
        worse_answers, "_iter_worse", _in_format_4, "write takes", 2, "scenes"
    ),
    "missing cname fallback": Mutation(
        worse_answers, "_has_addresses", lambda *_: True, "write takes", 0, "scenes"
    ),
    "repair of a pool": Mutation(
        worse_answers, "_repairs_pool", lambda *_: False, "repair is refused", 0, "scenes"
    ),
    # Overrides and maintenances end alone.
    "drained and forced down": Mutation(
        overrides, "join_overrides", _keep_last_override, "is drained", 6, "scenes"
    ),
    "planned and running maintenance": Mutation(
        overrides,
        "split_maintenance",
        lambda original, both: (None, original(both)[1]),
        "maintenance is lost",
        0,
        "scenes",
    ),
    # The new rules apply from the end of the upgrade.
    "evaluation after an upgrade": Mutation(
        votes, "reevaluate_older_services", lambda *_: None, "gives", 42, "upgrade"
    ),
    # Maintenance freezes verdicts and nothing else, hides nothing, and ends.
    "frozen verdicts": Mutation(health_evaluation, "_freeze_verdicts", lambda *_: {}, "check acts", 4),
    "drain during maintenance": Mutation(
        health_evaluation, "current_selection", _freeze_answer, "is drained", 1
    ),
    "dead address during maintenance": Mutation(
        service_health, "dead_published", lambda *_: [], "status hides", 3
    ),
    "end of maintenance": Mutation(overrides, "_update_maintenance", lambda *_: None, "does not end", 0),
    # A push target follows.
    "push of a drain": Mutation(
        desired_rrsets, "publisher_change_index", lambda _, publisher: publisher.index, "push target", 0
    ),
    "push of a removed endpoint": Mutation(
        desired_rrsets,
        "owned_values",
        lambda _, publisher: publishers.possible_values(publisher),
        "push target",
        0,
    ),
    "push of a deleted service": Mutation(
        desired_rrsets, "_with_removed", lambda _, desired, _removed: desired, "push target", 0
    ),
    # A node that is behind does not answer, unless nobody else can.
    "node that is behind": Mutation(freshness, "is_in_contact", lambda *_: True, "behind answers", 0),
    "majority is lost later": Mutation(
        freshness.Freshness,
        "_note_majority",
        property(_stay_behind),
        "ends DNS",
        0,
    ),
    # All views agree.
    "explain on the answering node": Mutation(
        explain, "ClassViews", lambda original, _node: original(), "explain", 6
    ),
    "ttl of hints in a transfer": Mutation(transfer, "served_rrset", _transfer_stored_ttl, "secondary", 0),
}


def _find_seed(mutation: Mutation) -> int | None:
    """Return a seed whose run breaks the mutation's promise."""
    original = getattr(mutation.owner, mutation.attribute)
    replacement = mutation.replacement
    if not isinstance(replacement, property):
        replacement = partial(replacement, original)
    with patch.object(mutation.owner, mutation.attribute, replacement):
        for seed in dict.fromkeys((mutation.seed, *SEARCHED_SEEDS)):
            try:
                run_seed(seed, mutation.kind)
            except BrokenPromise as error:
                if mutation.promise in error.promise:
                    return seed
    return None


@pytest.mark.release
@pytest.mark.parametrize("rule", MUTATIONS)
def test_model_fails_without_the_rule(rule: str) -> None:
    seed = _find_seed(MUTATIONS[rule])
    assert seed is not None
    if seed != MUTATIONS[rule].seed:
        warnings.warn(f"the seed of {rule!r} is now {seed}; enter it to save the search", stacklevel=1)


def test_usual_run_has_the_known_seeds() -> None:
    for mutation in MUTATIONS.values():
        assert mutation.seed in (UPGRADE_SEEDS if mutation.kind == "upgrade" else USUAL_SEEDS)
