"""Apply changes of services and endpoints, and health votes."""

import heapq
from collections.abc import Collection

import msgspec

from node.health.flap_damping import Hold, allows_hold
from node.health.selection import managed_types
from node.health.service import (
    Alias,
    Endpoint,
    EndpointAddress,
    Override,
    Service,
    find_endpoint,
    redefined_endpoints,
    service_problem,
)
from node.health.terms import EVIDENCE_CHARACTERS_MAX
from node.state.apply import health_evaluation, hosts
from node.state.apply.health_events import (
    endpoint_event,
    report_deleted_service,
    report_left_endpoints,
    report_published,
)
from node.state.apply.host_addresses import with_address_rows
from node.state.apply.leases import describe_lease, subtree_above
from node.state.apply.zones import check_index, closest_zone, find_hiding_rrset
from node.state.auto_hints import evaluation_cost
from node.state.draft import Draft, services_in
from node.state.endpoints import effective_overrides, is_uncheckable, iter_endpoints, iter_voted_endpoints
from node.state.event_values import field_values, list_values, service_change_values
from node.state.model.command import (
    CastVotes,
    ClearVotes,
    DeleteEndpoint,
    DeleteService,
    FirstHealth,
    HealthVote,
    PutEndpoint,
    PutService,
    SetServiceDefaults,
)
from node.state.model.command_base import applies
from node.state.model.command_types import WithdrawnVote, WithdrawVotes
from node.state.state import (
    EndpointState,
    MissingVote,
    Refused,
    Result,
    ServiceState,
    Vote,
    find_publisher,
    is_read_only,
    iter_publishers,
    record_values,
)
from node.util import stable_msgpack
from node.util.fields import find_problem
from node.zone.budget import charge, scan
from node.zone.name import Name, is_within, to_text
from node.zone.rrset import AAAA, BESIDE_CNAME, CNAME, A, type_to_text
from node.zone.zone import Zone

VOTES_MAX = 10_000
EVALUATED_MAX = 250
"""Services that one entry evaluates after a change of the members: no heartbeats are sent while it is applied.

An RRset whose automatic hints change counts as a service.
"""
_SERVICE_STEPS = 100
_ENDPOINT_STEPS = 30


@applies(PutService)
def put_service(draft: Draft, command: PutService) -> Result:
    """Create or replace the service; the state of remaining endpoints is kept."""
    service = command.service
    charge(_SERVICE_STEPS + _ENDPOINT_STEPS * len(service.endpoints) + len(stable_msgpack.encode(service)) // 8)
    old = draft.state.services.get(service.fqdn)
    error = check_index(draft, "service", command.if_index, old.index if old else 0) or _service_problem(
        draft, service
    )
    if error:
        return error
    for host, first_addresses in command.first_addresses:
        if problem := hosts.addresses_problem(first_addresses):
            return draft.refused("invalid", f"{host[:255]}: {problem}")
    if old is not None and old.service == service:
        return draft.accepted()
    if old is not None and old.service.answer != service.answer:
        health_evaluation.remove_rrsets(draft, old)
    if old is not None and old.service.zone != service.zone:
        health_evaluation.remove_rrsets(draft, old)
        health_evaluation.remember_removed(draft, old.service, health_evaluation.owned_values(old))
    endpoints, replaced = _redefined_rows(service, old), _find_replaced(draft, service, old)
    if old is None:
        after = ServiceState(
            service, endpoints, (), fail_open=False, index=draft.index, published_index=draft.index
        )
    else:
        after = msgspec.structs.replace(old, service=service, endpoints=endpoints, index=draft.index)
    after = msgspec.structs.replace(
        after,
        replaced=replaced,
        limited=_limited_addresses(old, command, replaced),
        has_limited_check=_has_limited_check(old, command),
        hosts=hosts.define_hosts(draft, old, command),
    )
    after = _without_former_voters(draft, with_address_rows(draft, after, is_created=old is None))
    if old is None and command.first_health:
        after = _with_first_health(draft, after, command.first_health)
    if old is not None:
        after = health_evaluation.with_retired(draft, old, after)
        after = _drain_joining_endpoints(draft, old, after)
        hosts.report_removed_hosts(draft, old, after.hosts)
    health_evaluation.store_service(draft, after)
    hosts.update_watches(draft, service.fqdn, old)
    if draft.state.watchers or after.hosts:
        draft.defined_publishers[service.fqdn] = None
    text = to_text(service.fqdn)
    if old is None:
        draft.add_event("service.created", text, service=text, endpoints=str(len(service.endpoints)))
    else:
        changes = service_change_values(old.service, service)
        draft.add_event("service.changed", text, service=text, **changes)
        report_left_endpoints(draft, old, after.endpoints)
    health_evaluation.evaluate_service(draft, service.fqdn, None if old is None else record_values(old))
    health_evaluation.write_rrsets(draft, draft.state.services[service.fqdn])  # the zone may be another one
    return draft.accepted()


def _with_first_health(
    draft: Draft, stored: ServiceState, first_health: tuple[FirstHealth, ...]
) -> ServiceState:
    by_address = {health.address: health for health in scan(first_health)}
    index, at_ms, service = draft.index, draft.entry.at_ms, stored.service
    rows = {}
    for key, row in stored.endpoints:
        health = by_address.get(key, FirstHealth(key))
        is_up = health.verdict == "up"
        hold = Hold(health.hold, index, at_ms) if health.hold and (is_up or health.hold == "flapping") else None
        rows[key] = msgspec.structs.replace(
            row,
            verdict=health.verdict,
            index=0 if health.verdict == "undecided" else index,
            at_ms=at_ms,
            is_new=health.is_new and not is_up,
            hold=hold if hold and allows_hold(hold, service.flap_limit, service.failback) else None,
        )
    return msgspec.structs.replace(stored, endpoints=tuple(rows.items()))


def _redefined_rows(service: Service, old: ServiceState | None) -> tuple[tuple[str, EndpointState], ...]:
    """Return the states of a definition's endpoints, and all former ones; ``with_address_rows`` drops the needless."""
    states = dict(old.endpoints) if old else {}
    for endpoint in service.endpoints:
        state = states.get(endpoint.key)
        if state is None or state.presence == "gone":
            state = EndpointState(is_new=old is not None and not _is_beyond_checks(old, endpoint))
        elif state.host or state.presence == "replaced":  # it becomes an endpoint of the definition
            state = msgspec.structs.replace(state, host="", presence="current")
        states[endpoint.key] = state
    for key, state in states.items():
        if state.is_new and service.check.kind == "none":
            states[key] = msgspec.structs.replace(state, is_new=False)
    return tuple(
        (key, health_evaluation.redefine_endpoint(state, service, old)) for key, state in states.items()
    )


def _is_beyond_checks(old: ServiceState, endpoint: Endpoint) -> bool:
    """Return whether this is an IPv6 address, and no node can check those that the service has. It would stay new."""
    states = [state for key, state in old.endpoints if ":" in key]
    return ":" in endpoint.key and bool(states) and all(map(is_uncheckable, states))


def _find_replaced(draft: Draft, service: Service, old: ServiceState | None) -> tuple[Endpoint, ...]:
    """Return the addresses that may have to stay until the endpoints of a new definition are up.

    Where none can stay, ``worse_answers`` refuses an entry that leaves no healthy endpoint.
    """
    # The target of a CNAME is not an address, and the old servers may fail a new check although they work.
    if old is None or "cname" in (old.service.answer, service.answer):
        return ()
    base = draft.base.services.get(service.fqdn, old).service
    if {row.key for row in service.endpoints} <= {
        row.key for row in base.endpoints
    } and service.family == base.family:
        return old.replaced  # the entry brings no successor to wait for
    if service.check != base.check and base.check.kind != "none":
        return ()
    overrides = {key: override.kind for key, override in effective_overrides(old).items()}
    # The drains of an inner service must take effect at once, so its addresses cannot stay here.
    inner = {key for key, host in old.hosts.items() if host.publisher}
    return tuple(
        endpoint
        for endpoint, state in iter_endpoints(old)
        if endpoint.key not in old.hosts and state.host not in inner and state.presence != "gone"
        if overrides.get(endpoint.key, state.verdict) in ("up", "undecided") and not state.is_new
    )


@applies(SetServiceDefaults)
def set_defaults(draft: Draft, command: SetServiceDefaults) -> Result:
    """Store the defaults of services."""
    problem = find_problem(command.defaults)
    if problem:
        return draft.refused("invalid", f"defaults of services: {problem}")
    changes = field_values(draft.state.service_defaults, command.defaults)
    if changes:
        draft.update(service_defaults=command.defaults)
        draft.add_event("cluster.defaults_changed", "cluster", **changes)
    return draft.accepted()


@applies(DeleteService)
def delete_service(draft: Draft, command: DeleteService) -> Result:
    """Delete the service and its RRsets, unless these are to stay as ordinary records."""
    old = draft.state.services.get(command.fqdn)
    if old is None:
        return _service_not_found(draft, command.fqdn)
    error = check_index(draft, "service", command.if_index, old.index)
    if error:
        return error
    text = to_text(command.fqdn)
    values = record_values(old)
    if command.keep_records and not values:
        hint = "qdns service delete, without --keep-records"
        return draft.refused("conflict", f"{text} has no published address to keep as a record", hint)
    draft.update(services=draft.state.services.delete(command.fqdn))
    draft.mark_service(command.fqdn)
    hosts.update_watches(draft, command.fqdn, old)
    hosts.report_removed_hosts(draft, old, ())
    if command.keep_records:
        down = [key for key, row in old.endpoints if row.verdict == "down" and key in old.published]
        draft.add_event(
            "service.deleted",
            text,
            service=text,
            **list_values("kept", list(map(str, values))),
            **list_values("down", down),
        )
        report_deleted_service(draft, old)
        # The records get the ordinary TTL, not ``ttl_min`` or that of a host name: nothing would raise it again.
        health_evaluation.write_rrsets(draft, old, old.service.ttl)
        gone = tuple(address for address in health_evaluation.owned_values(old) if address not in values)
        health_evaluation.remember_removed(draft, old.service, gone)
        return draft.accepted()
    draft.add_event("service.deleted", text, service=text)
    report_deleted_service(draft, old)
    nothing = msgspec.structs.replace(old.service, endpoints=())
    report_published(
        draft, old, msgspec.structs.replace(old, service=nothing, endpoints=(), published=()), old.own_ttl
    )
    health_evaluation.remove_rrsets(draft, old)
    health_evaluation.remember_removed(draft, old.service, health_evaluation.owned_values(old))
    return draft.accepted()


@applies(PutEndpoint)
def put_endpoint(draft: Draft, command: PutEndpoint) -> Result:
    """Add or replace an endpoint."""
    old = draft.state.services.get(command.fqdn)
    if old is None:
        return _service_not_found(draft, command.fqdn)
    others = old.service.endpoints
    if find_endpoint(old.service, command.endpoint.key) is None:
        endpoints: tuple[Endpoint, ...] = (*others, command.endpoint)
    else:
        endpoints = tuple(
            command.endpoint if endpoint.key == command.endpoint.key else endpoint for endpoint in others
        )
    service = msgspec.structs.replace(old.service, endpoints=endpoints)
    return put_service(
        draft,
        PutService(
            service,
            command.if_index,
            command.is_limited,
            first_addresses=command.first_addresses,
            first_ttls=command.first_ttls,
        ),
    )


@applies(DeleteEndpoint)
def delete_endpoint(draft: Draft, command: DeleteEndpoint) -> Result:
    """Remove an endpoint."""
    old = draft.state.services.get(command.fqdn)
    if old is None:
        return _service_not_found(draft, command.fqdn)
    if find_endpoint(old.service, command.address) is None:
        return draft.refused("not-found", f"{to_text(command.fqdn)} has no endpoint {command.address}")
    endpoints = tuple(endpoint for endpoint in old.service.endpoints if endpoint.key != command.address)
    service = msgspec.structs.replace(old.service, endpoints=endpoints)
    return put_service(draft, PutService(service, command.if_index))


@applies(CastVotes, WithdrawVotes)
def cast_votes(draft: Draft, command: CastVotes | WithdrawVotes) -> Result:
    """Store a node's changed or withdrawn votes, and evaluate their services."""
    error = _votes_problem(draft, command.node, command.epoch, len(command.votes))
    if error:
        return error
    by_service: dict[Name, list[HealthVote | WithdrawnVote]] = {}
    for vote in command.votes:
        by_service.setdefault(vote.fqdn, []).append(vote)
    touched = [fqdn for fqdn, votes in by_service.items() if _record_votes(draft, command.node, fqdn, votes)]
    for fqdn in touched:
        health_evaluation.evaluate_service(draft, fqdn)
    return draft.accepted()


@applies(ClearVotes)
def clear_votes(draft: Draft, command: ClearVotes) -> Result:
    """Clear all votes and reports of a node. Verdicts and addresses stay until a majority decides otherwise."""
    cleared = 0
    services = draft.state.services.mutate()
    for fqdn in sorted(draft.state.services):
        service_state = draft.state.services[fqdn]
        endpoints = tuple(
            (address, _without_votes_of(state, command.node)) for address, state in service_state.endpoints
        )
        host_states = {
            key: hosts.without_report(host, command.node) for key, host in service_state.hosts.items()
        }
        if host_states != service_state.hosts:
            draft.stale_publishers.add(fqdn)
        if (endpoints, host_states) != (service_state.endpoints, service_state.hosts):
            services[fqdn] = msgspec.structs.replace(service_state, endpoints=endpoints, hosts=host_states)
            draft.mark_service(fqdn)
            cleared += 1
    for fqdn, alias in sorted(draft.state.aliases.items()):
        host = hosts.without_report(alias.host, command.node)
        if host != alias.host:
            draft.put_alias(msgspec.structs.replace(alias, host=host))
            draft.stale_publishers.add(fqdn)
            cleared += 1
    if not cleared:
        return draft.accepted()
    # The new epoch voids votes that the node sent before this entry and that are still on their way.
    epochs = draft.state.vote_epochs.set(command.node, draft.state.vote_epochs.get(command.node, 0) + 1)
    draft.update(services=services.finish(), vote_epochs=epochs)
    why = draft.entry.reason
    draft.add_event("node.votes_cleared", command.node, node=command.node, services=str(cleared), why=why)
    return draft.accepted()


def publish_zone(draft: Draft, zone: Name) -> None:
    """Write the RRsets of services that were defined before their zone."""
    for fqdn in sorted(services_in(draft, zone)):
        health_evaluation.write_rrsets(draft, draft.state.services[fqdn])


def update_voters(draft: Draft, begin: Name) -> None:
    """The members changed: remove the votes and reports of former ones, and evaluate the publishers again.

    One entry handles a limited number of publishers, starting at the name ``begin``. ``ApplySchedule``
    continues with the rest.
    """
    later = (fqdn for fqdn, _ in iter_publishers(draft.state) if fqdn >= begin)
    fqdns = heapq.nsmallest(EVALUATED_MAX + 1, later)
    draft.update(evaluate_from=None)
    cost = 0
    for fqdn in fqdns:
        if cost >= EVALUATED_MAX:
            draft.update(evaluate_from=fqdn)
            break
        if fqdn in draft.state.services:
            service_state = _without_former_voters(draft, draft.state.services[fqdn])
            if service_state != draft.state.services[fqdn]:
                health_evaluation.store_service(draft, service_state)
            health_evaluation.evaluate_service(draft, fqdn)
        hosts.refresh_hosts(draft, fqdn)
        cost += evaluation_cost(draft.state, fqdn, draft.index)


def _without_former_voters(draft: Draft, service_state: ServiceState) -> ServiceState:
    voters = {
        endpoint.key: health_evaluation.endpoint_voters(draft, endpoint)
        for endpoint, _ in iter_voted_endpoints(service_state)
    }
    endpoints = tuple(
        (key, _keep_votes_of(state, voters.get(key, ()))) for key, state in service_state.endpoints
    )
    return msgspec.structs.replace(service_state, endpoints=endpoints)


# --- definitions ----------------------------------------------------------------------------------


def _drain_joining_endpoints(draft: Draft, old: ServiceState, after: ServiceState) -> ServiceState:
    """Drain endpoints that join a drained site.

    This applies if the site was drained as a whole and all of its endpoints are still drained.
    """
    old_overrides = dict(old.overrides)
    drains: dict[str, Override] = {}
    in_use = set()
    for endpoint in old.service.endpoints if old_overrides else ():
        override = old_overrides.get(endpoint.key)
        if override is None or override.kind == "up":
            in_use.add(endpoint.site)
        elif override.site and override.site == endpoint.site:
            drains.setdefault(endpoint.site, override)
    if drains.keys() <= in_use:
        return after
    old_sites = {endpoint.key: endpoint.site for endpoint in old.service.endpoints}
    overrides = dict(after.overrides)
    for endpoint in after.service.endpoints:
        is_joining = old_sites.get(endpoint.key) != endpoint.site and endpoint.key not in overrides
        if is_joining and endpoint.site in drains and endpoint.site not in in_use:
            drain = overrides[endpoint.key] = drains[endpoint.site]
            until_ms = str(drain.until_ms or "")
            endpoint_event(
                draft, "endpoint.drained", after.service, endpoint.key, site=endpoint.site, until_ms=until_ms
            )
    return msgspec.structs.replace(after, overrides=tuple(sorted(overrides.items())))


def _has_limited_check(old: ServiceState | None, command: PutService) -> bool:
    if old is not None and old.service.check == command.service.check:
        return old.has_limited_check
    return command.is_limited


def _limited_addresses(
    old: ServiceState | None, command: PutService, replaced: tuple[Endpoint, ...]
) -> tuple[str, ...]:
    """Return ``ServiceState.limited`` after the command.

    An endpoint stays limited while it has the same target. An administrator who changes the interval, adds an endpoint
    or applies an exported file does not approve the path and headers that another client wrote.
    """
    endpoints = command.service.endpoints + replaced
    if _has_limited_check(old, command):
        return tuple(dict.fromkeys(endpoint.key for endpoint in endpoints))
    limited: set[tuple[str, EndpointAddress]] = set()
    if old is not None:
        addresses = set(old.limited)
        limited = {
            (endpoint.key, endpoint.target)
            for endpoint, state in iter_endpoints(old)
            if (state.host or endpoint.key) in addresses and (not state.host or endpoint in replaced)
        }
    if command.is_limited or command.limited:
        for endpoint in redefined_endpoints(None if old is None else old.service, command.service):
            if command.is_limited or endpoint.key in command.limited:
                limited.add((endpoint.key, endpoint.target))
    return tuple(dict.fromkeys(row.key for row in endpoints if (row.key, row.target) in limited))


def _service_problem(draft: Draft, service: Service) -> Refused | None:
    sentence = service_problem(service) or _probe_from_problem(draft, service)
    if sentence:
        return draft.refused("invalid", f"{to_text(service.fqdn)}: {sentence}")
    return name_problem(draft, service)


def name_problem(draft: Draft, definition: Service | Alias) -> Refused | None:
    """Refuse a service or ALIAS at a name where it cannot publish addresses."""
    text = to_text(definition.fqdn)
    zone = closest_zone(draft, definition.fqdn)
    if zone is None or _is_in_foreign_zone(draft, zone, definition):
        return None  # the service is only pushed to other servers
    if zone.name != definition.zone:
        return draft.refused(
            "invalid", f"{text} belongs to the zone {to_text(zone.name)}, not {to_text(definition.zone)}"
        )
    if is_read_only(draft.state, zone):
        return draft.refuse_read_only(zone.name)
    hidden_by = find_hiding_rrset(zone, definition.fqdn)
    if hidden_by is not None:
        what = f"{to_text(hidden_by.name)} {type_to_text(hidden_by.type)}"
        noun = "ALIAS" if isinstance(definition, Alias) else "service"
        return draft.refused("conflict", f"{what} would hide the {noun} {text}")
    lease = subtree_above(draft, zone.name, definition.fqdn)
    if lease is not None:
        what = f"{text} would be deleted when the lease on {describe_lease(lease)} expires"
        return draft.refused("conflict", what, "choose a name outside the lease")
    return _records_problem(draft, zone, definition)


def _records_problem(draft: Draft, zone: Zone, definition: Service | Alias) -> Refused | None:
    """Refuse a service if existing records at its name conflict with those that it would publish."""
    text, old = to_text(definition.fqdn), find_publisher(draft.state, definition.fqdn)
    node = zone.node(definition.fqdn)
    types = set() if node is None else {rrset.type for rrset in scan(node.plain)}
    if old is not None:
        types -= set(managed_types(old.definition))
    for type_ in (A, AAAA, CNAME):
        if old is None and type_ in types:
            what = f"{text} already has a record of type {type_to_text(type_)}"
            return draft.refused("conflict", what, "let the service replace it: qdns service create --replace")
    if definition.answer == "cname" and not types <= BESIDE_CNAME:
        others = ", ".join(map(type_to_text, sorted(types - BESIDE_CNAME)))
        hint = "remove these records, or remove answer = cname to publish addresses"
        return draft.refused("conflict", f"{text} cannot have a CNAME beside {others}", hint)
    return None


def _is_in_foreign_zone(draft: Draft, above: Zone, definition: Service | Alias) -> bool:
    """Return whether the service's zone is below ours and not ours: delegated, or older than our zone."""
    if above.name == definition.zone or not is_within(definition.zone, above.name):
        return False
    service_state = draft.state.services.get(definition.fqdn)
    is_known = service_state is not None and service_state.zone == definition.zone
    return is_known or find_hiding_rrset(above, definition.zone) is not None


def _probe_from_problem(draft: Draft, service: Service) -> str | None:
    names = {member.name for member in draft.state.members}
    for endpoint in service.endpoints:
        for name in endpoint.probe_from:
            if name not in names:
                return f"endpoint {endpoint.key}: {name} in probe_from is not a node of the cluster"
    return None


def _service_not_found(draft: Draft, fqdn: Name) -> Refused:
    return draft.refused("not-found", f"there is no service {to_text(fqdn)}", "qdns service list")


# --- votes and verdicts ---------------------------------------------------------------------------


def _votes_problem(draft: Draft, node: str, epoch: int, count: int) -> Refused | None:
    if not any(member.name == node for member in draft.state.members):
        return draft.refused("forbidden", f"{node} is not a node of the cluster")
    if epoch != draft.state.vote_epochs.get(node, 0):
        return draft.refused("precondition", f"the votes of {node} are from before its lease ended")
    if count > VOTES_MAX:
        return draft.refused("invalid", f"one entry can hold at most {VOTES_MAX} votes")
    return None


def _record_votes(draft: Draft, node: str, fqdn: Name, votes: list[HealthVote | WithdrawnVote]) -> bool:
    """Store a node's votes on one service, or why it has none; return whether anything changed."""
    service_state = draft.state.services.get(fqdn)
    if service_state is None:
        return False
    definitions = {endpoint.key: endpoint for endpoint, _ in iter_voted_endpoints(service_state)}
    endpoints = dict(service_state.endpoints)
    is_changed = False
    for vote in votes:
        endpoint = definitions.get(vote.address)
        if endpoint is None or (endpoint.probe_from and node not in endpoint.probe_from):
            continue
        before = endpoints[vote.address]
        if isinstance(vote, WithdrawnVote):
            after = _with_withdrawn_vote(draft, node, vote, before)
        elif vote.if_undrained_index not in (None, before.undrained_index):
            continue
        else:
            after = _with_vote(draft, node, vote, before)
            if vote.up and service_state.service.check.kind == "push":
                after = _without_down_votes(after)
        endpoints[vote.address] = after
        is_changed = is_changed or after is not before
    if is_changed:
        health_evaluation.store_service(
            draft, msgspec.structs.replace(service_state, endpoints=tuple(endpoints.items()))
        )
    return is_changed


def _with_withdrawn_vote(
    draft: Draft, node: str, withdrawn: WithdrawnVote, endpoint_state: EndpointState
) -> EndpointState:
    reasons, vote = dict(endpoint_state.withdrawn_votes), dict(endpoint_state.votes).get(node)
    if node in reasons:
        return endpoint_state
    evidence = withdrawn.evidence[:EVIDENCE_CHARACTERS_MAX]
    reasons[node] = MissingVote(draft.index, draft.entry.at_ms, evidence)
    _add_vote_event(draft, "vote.withdrawn", withdrawn, node, before=_vote_text(vote))
    return msgspec.structs.replace(
        _without_votes_of(endpoint_state, node), withdrawn_votes=tuple(sorted(reasons.items()))
    )


def renew_vote(stored: Vote, new_vote: HealthVote) -> Vote:
    """Return a stored vote with all that ``new_vote`` says, but with its own time and latency."""
    return msgspec.structs.replace(
        stored,
        up=new_vote.up,
        evidence=new_vote.evidence[:EVIDENCE_CHARACTERS_MAX],
        is_blind=new_vote.is_blind,
        accepts_connections=new_vote.accepts_connections,
        warning=new_vote.warning[:EVIDENCE_CHARACTERS_MAX],
    )


def _with_vote(draft: Draft, node: str, new_vote: HealthVote, endpoint_state: EndpointState) -> EndpointState:
    votes = dict(endpoint_state.votes)
    old_vote = votes.get(node)
    before = _vote_text(old_vote)
    if old_vote is not None and old_vote.up == new_vote.up:
        votes[node] = renew_vote(old_vote, new_vote)
        if votes[node] == old_vote:
            return endpoint_state
        return msgspec.structs.replace(endpoint_state, votes=tuple(votes.items()))

    votes[node] = renew_vote(Vote(new_vote.up, draft.index, draft.entry.at_ms, new_vote.latency_ms), new_vote)
    text = _vote_text(votes[node])
    latency = str(new_vote.latency_ms or "")
    _add_vote_event(draft, "vote.cast", new_vote, node, vote=text, before=before, latency_ms=latency)
    return msgspec.structs.replace(_without_votes_of(endpoint_state, node), votes=tuple(sorted(votes.items())))


def _vote_text(vote: Vote | None) -> str:
    if vote is None:
        return ""
    return "up" if vote.up else "down"


def _add_vote_event(
    draft: Draft, kind: str, vote: HealthVote | WithdrawnVote, node: str, /, **data: str
) -> None:
    fqdn, evidence = to_text(vote.fqdn), vote.evidence[:EVIDENCE_CHARACTERS_MAX]
    draft.add_event(
        kind,
        f"{fqdn} {vote.address}",
        service=fqdn,
        endpoint=vote.address,
        node=node,
        evidence=evidence,
        **data,
    )


def _without_down_votes(endpoint_state: EndpointState) -> EndpointState:
    """Remove the down votes on an endpoint whose heartbeat went to another node."""
    votes = tuple((name, vote) for name, vote in endpoint_state.votes if vote.up)
    if votes == endpoint_state.votes:
        return endpoint_state
    return msgspec.structs.replace(endpoint_state, votes=votes)


def _without_votes_of(endpoint_state: EndpointState, node: str) -> EndpointState:
    voters = {name for name, _ in (*endpoint_state.votes, *endpoint_state.withdrawn_votes)}
    return _keep_votes_of(endpoint_state, voters - {node})


def _keep_votes_of(endpoint_state: EndpointState, names: Collection[str]) -> EndpointState:
    """Remove the votes and withdrawn votes of all other nodes."""
    votes = tuple((name, vote) for name, vote in endpoint_state.votes if name in names)
    withdrawn = tuple((name, vote) for name, vote in endpoint_state.withdrawn_votes if name in names)
    if (votes, withdrawn) == (endpoint_state.votes, endpoint_state.withdrawn_votes):
        return endpoint_state
    return msgspec.structs.replace(endpoint_state, votes=votes, withdrawn_votes=withdrawn)
