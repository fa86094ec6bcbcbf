"""Problems that say beforehand that the next failure will not be handled.

These can occur while all endpoints are up, so each search visits every service. It begins with a cheap test that
nearly all services fail.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from math import inf
from typing import NamedTuple

from node.api_types.node_status import NodeStatus
from node.api_types.problems import StatusProblem
from node.api_types.times import format_time
from node.health.service import Endpoint
from node.health.terms import HealthVerdict
from node.health.verdict import Rule, evaluate_votes
from node.monitoring.context import Token, list_client_scopes
from node.monitoring.problem_rows import problem_row
from node.state.apply.health_evaluation import verdict_without_votes
from node.state.endpoints import effective_overrides, iter_voted_endpoints
from node.state.model.token_scopes import zones_of
from node.state.publishers import find_followers
from node.state.state import EndpointState, ServiceState, State
from node.util.cancellation import until_cancelled
from node.util.faults import FaultSeverity
from node.util.object_cache import cache_on_argument
from node.util.text import and_more, pluralize
from node.zone.name import Name, format_name
from node.zone.zone import sort_names

DISSENT_MS = 30_000
DISSENT_TURNS = 3
"""A lone down vote is reported when it has lasted ``DISSENT_MS`` and this many turns of its node."""
_ENOUGH_VOTERS = 3
_DEFAULT_RULE = Rule()
_STATES_WITHOUT_VOTES = ("unreachable", "halted", "behind")

Voters = tuple[tuple[str, str], ...]
"""The name and the site of each node that checks an endpoint."""


class _Dissent(NamedTuple):
    """A node's lasting down vote on an endpoint that others reach."""

    since_ms: int
    endpoint: str
    evidence: str
    other_voters: int
    """Number of the endpoint's voters that do not vote down."""
    is_limited: bool
    """Whether a limited client defined the endpoint or its check."""


def _iter_probed(state: State, stored: ServiceState) -> Iterator[tuple[str, EndpointState, Voters]]:
    """Yield the key, the state and the voters of each endpoint that probes can withdraw or publish."""
    # Nodes that get no heartbeat have no vote, and need none.
    if stored.is_in_maintenance or stored.service.check.kind == "push":
        return
    overridden = effective_overrides(stored)
    for endpoint, health in iter_voted_endpoints(stored):
        # For example, a host name without an address is down whatever the votes.
        fixed_verdict, _ = verdict_without_votes(stored, health.host or endpoint.key)
        if fixed_verdict is None and endpoint.key not in overridden:
            yield endpoint.key, health, _voters_of(state, endpoint)


def _voters_of(state: State, endpoint: Endpoint) -> Voters:
    return tuple(
        (member.name, member.site)
        for member in state.members
        if not endpoint.probe_from or member.name in endpoint.probe_from
    )


@lru_cache(maxsize=1024)  # thousands of services have the same rule and voters
def _can_change(rule: Rule, voters: Voters, missing: frozenset[str], verdict: HealthVerdict) -> bool:
    """Return whether a verdict changes if all voters but the ``missing`` ones vote against it."""
    against = {name: verdict == "down" for name, _ in voters if name not in missing}  # true means up
    return evaluate_votes(rule, against, dict(voters), verdict) != verdict


# --- a node that always votes down ----------------------------------------------------------------


def find_dissent_problems(state: State, file_tokens: Sequence[Token], now_ms: int) -> Iterator[StatusProblem]:
    """Yield one warning for each node that keeps voting down on endpoints that other nodes reach.

    The endpoints of customers get a separate note, because the operator cannot change their firewalls.
    """
    customer_zones = _find_customer_zones(state, file_tokens)
    groups: dict[tuple[str, FaultSeverity], list[_Dissent]] = defaultdict(list)
    for stored in until_cancelled(state.services.values()):
        if now_ms - _split_since_ms(stored) >= DISSENT_MS:
            for node, dissent in _iter_dissents(state, stored, now_ms):
                is_of_customer = dissent.is_limited and stored.zone in customer_zones
                groups[node, "note" if is_of_customer else "warning"].append(dissent)
    for (node, severity), dissents in sorted(groups.items()):
        yield _dissent_problem(node, severity, dissents)


def _find_customer_zones(state: State, file_tokens: Sequence[Token]) -> set[Name]:
    """Return the zones in which a token or user that is limited to zones may drain or define endpoints.

    Lesser rights do not count: the operator's own zones often have such tokens, for example for ACME.
    """
    zones: set[Name] = set()
    for scopes in until_cancelled(list_client_scopes(state, file_tokens)):
        zones.update(zones_of(scopes, "endpoints:operate") or ())
    return zones


@cache_on_argument
def _split_since_ms(stored: ServiceState) -> float:
    """Return since when an endpoint has both up and down votes; infinity if none has. Each failover splits them."""
    since_ms = inf
    for _, health in stored.endpoints:
        if down_times_ms := [vote.at_ms for _, vote in health.votes if not vote.up]:
            first_up_ms = min((vote.at_ms for _, vote in health.votes if vote.up), default=inf)
            since_ms = min(since_ms, max(min(down_times_ms), first_up_ms))
    return since_ms


def _iter_dissents(state: State, stored: ServiceState, now_ms: int) -> Iterator[tuple[str, _Dissent]]:
    service = stored.service
    for key, health, voters in _iter_probed(state, stored):
        up_times_ms = [vote.at_ms for _, vote in health.votes if vote.up]
        votes = {node: vote.up for node, vote in health.votes}
        # The verdict would not do here: it stays "down" when this very vote keeps a recovered server out of DNS.
        if not up_times_ms or evaluate_votes(service.rule, votes, dict(voters), "up") == "down":
            continue
        patience_ms = max(DISSENT_MS, DISSENT_TURNS * len(voters) * service.interval_ms)
        down_votes = {node: vote for node, vote in health.votes if not vote.up}
        for node, vote in down_votes.items():
            # After an outage, the down vote is old, but its node has had no time to notice the recovery.
            since_ms = max(vote.at_ms, min(up_times_ms))
            if now_ms - since_ms >= patience_ms:
                endpoint = f"{format_name(service.fqdn)} {key}"
                other_voters = len(voters) - len(down_votes)
                is_limited = (health.host or key) in stored.limited
                yield node, _Dissent(since_ms, endpoint, vote.evidence, other_voters, is_limited)


def _dissent_problem(node: str, severity: FaultSeverity, dissents: list[_Dissent]) -> StatusProblem:
    oldest = min(dissents)
    text = (
        f"{node} keeps voting down on {oldest.endpoint}{and_more(len(dissents) - 1)}, which other nodes reach "
        f"({oldest.evidence}); while another node is down, a server that restarts may not return to DNS; "
        f"let the probes of {node} through"
    )
    if all(dissent.other_voters >= _ENOUGH_VOTERS for dissent in dissents):
        text += ", or leave it out with probe_from"
    fqdn = oldest.endpoint.partition(" ")[0]
    command = ["qdns", "service", "show", fqdn]
    return StatusProblem(
        code="node_votes_down",
        subject=node,
        severity=severity,
        text=text,
        since_at=format_time(oldest.since_ms),
        next=command,
    )


# --- failover that has stopped --------------------------------------------------------------------


def find_frozen_problems(state: State, nodes: Collection[NodeStatus]) -> Iterator[StatusProblem]:
    """Yield a problem for each service with verdicts that too few nodes are left to change."""
    lost = _describe_lost_nodes(state, nodes)
    is_majority_lost = 2 * len(lost) >= len(state.members)
    suspects = [
        fqdn
        for fqdn, stored in state.services.items()
        if is_majority_lost or _has_own_voting(stored) or _has_withdrawn_vote(stored)
    ]
    for fqdn in until_cancelled(sort_names(suspects)):
        yield from _frozen_problems(state, state.services[fqdn], lost)


def _describe_lost_nodes(state: State, nodes: Collection[NodeStatus]) -> dict[str, str]:
    """Return why nodes cannot vote, by name. Any other node without a vote is about to cast one."""
    lost = {}
    for row in nodes:
        if row.state in _STATES_WITHOUT_VOTES:
            lost[row.name] = f"it is {row.state}"
        elif row.probes is not None and row.probes.isolated and len(state.members) > 1:
            lost[row.name] = "nothing answers its probes"
    return {member.name: lost[member.name] for member in state.members if member.name in lost}


@cache_on_argument
def _has_own_voting(stored: ServiceState) -> bool:
    """Return whether something other than a majority of all voters may decide."""
    service = stored.service
    return service.rule != _DEFAULT_RULE or any(endpoint.probe_from for endpoint in service.endpoints)


@cache_on_argument
def _has_withdrawn_vote(stored: ServiceState) -> bool:
    return any(health.withdrawn_votes for _, health in stored.endpoints)


def _frozen_problems(state: State, stored: ServiceState, lost: Mapping[str, str]) -> Iterator[StatusProblem]:
    causes: dict[str, str] = {}
    withdrawn_times_ms: list[int] = []
    for key, health, voters in _iter_probed(state, stored):
        if health.verdict == "undecided":
            continue
        missing = _explain_missing_votes(health, voters, lost)
        if not voters:
            causes[key] = "its probe_from names no voter"
        elif missing and not _can_change(stored.service.rule, voters, frozenset(missing), health.verdict):
            node = next(iter(missing))
            causes[key] = f"{node}: {missing[node]}"
            withdrawn_times_ms += (vote.at_ms for _, vote in health.withdrawn_votes)
    if not causes:
        return

    fqdn = format_name(stored.service.fqdn)
    first = next(iter(causes))
    text = (
        f"{fqdn}: failover is frozen: too few nodes can check {first}{and_more(len(causes) - 1)}, "
        f"so the last verdict stays ({causes[first]})"
    )
    since_at = format_time(max(withdrawn_times_ms)) if withdrawn_times_ms else None
    severity: FaultSeverity = "critical" if _can_fail_over(state, stored) else "warning"
    yield problem_row("failover_frozen", severity, text, "qdns service show", fqdn, since_at=since_at)


def _can_fail_over(state: State, stored: ServiceState) -> bool:
    """Return whether a service has another endpoint or a fallback, or another service depends on it."""
    service = stored.service
    checked = list(iter_voted_endpoints(stored))  # a single host name may have several addresses
    if len(service.endpoints) > 1 or len(checked) > 1 or service.fallback:
        return True
    # A view has no watchers, and its client must not learn of services in other zones.
    return any(fqdn in state.services for fqdn in find_followers(state.whole, service.fqdn))


def _explain_missing_votes(health: EndpointState, voters: Voters, lost: Mapping[str, str]) -> dict[str, str]:
    """Return why voters of an endpoint have no vote and will cast none, by name."""
    missing = {node: withdrawal.evidence for node, withdrawal in health.withdrawn_votes}
    # A node that only this one cannot reach keeps its votes.
    voting = dict(health.votes)
    for node, _ in voters:
        if node in lost and node not in voting:
            missing.setdefault(node, lost[node])
    return missing


# --- failover that stops with the next node -------------------------------------------------------


def find_spare_voter_problems(state: State) -> Iterator[StatusProblem]:
    """Yield a note if the loss of one node stops failover. A single node is not meant to survive that."""
    if len(state.members) == 2:
        text = (
            "failover stops while one of the two voters is down, so dead servers stay in DNS; add a third voter"
        )
        yield problem_row("no_spare_voter", "note", text, "qdns node list")
    elif len(state.members) > 2 and (fragile := sorted(_iter_fragile_endpoints(state))):
        yield _fragile_endpoints_note(fragile)


def _iter_fragile_endpoints(state: State) -> Iterator[tuple[str, str, str]]:
    """Yield the service and the key of each endpoint that cannot be withdrawn without a certain node, and that node."""
    for stored in until_cancelled(state.services.values()):
        service = stored.service
        has_substitute = len(stored.endpoints) > 1 or service.fallback
        if not has_substitute or not _has_own_voting(stored):
            continue
        for key, _, voters in _iter_probed(state, stored):
            if node := _find_needed_voter(service.rule, voters):
                yield format_name(service.fqdn), key, node


@lru_cache(maxsize=1024)
def _find_needed_voter(rule: Rule, voters: Voters) -> str | None:
    if not _can_change(rule, voters, frozenset(), "up"):
        return None  # setting_without_effect says so
    return next((node for node, _ in voters if not _can_change(rule, voters, frozenset({node}), "up")), None)


def _fragile_endpoints_note(fragile: list[tuple[str, str, str]]) -> StatusProblem:
    fqdn, key, node = fragile[0]
    text = (
        f"failover of {pluralize(len(fragile), 'endpoint')} stops while one node is down: {fqdn} {key} needs the "
        f"vote of {node}; let three or more nodes check it (probe_from), with a rule that can do without one"
    )
    return problem_row("no_spare_voter", "note", text, "qdns service show", fqdn)
