"""The events about verdicts, holds and published addresses. Nothing here changes an answer."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping

from node.health.flap_damping import Hold
from node.health.service import Alias, Service
from node.health.terms import is_ipv6
from node.health.verdict import write_rule
from node.state.draft import Draft
from node.state.endpoints import (
    checked_service,
    current_selection,
    drained_keys,
    iter_voted_endpoints,
)
from node.state.event_values import (
    LISTED_MAX,
    list_values,
)
from node.state.publishers import record_values
from node.state.state import AliasState, EndpointState, Publisher, ServiceState, published_hosts
from node.util import format_rules
from node.zone.name import to_text


def endpoint_event(draft: Draft, kind: str, service: Service | Alias, address: str, /, **data: str) -> None:
    """Add an event about an endpoint, or the target of an ALIAS."""
    fqdn = to_text(service.fqdn)
    draft.add_event(kind, f"{fqdn} {address}", service=fqdn, endpoint=address, **data)


def maintenance_values(stored: ServiceState) -> dict[str, str]:
    """Return the mark of an event that receivers do not get, because its service is in maintenance."""
    return {"maintenance": "true"} if stored.is_in_maintenance else {}


def report_verdict(
    draft: Draft, stored: ServiceState, key: str, before: str, after: str, grounds: Mapping[str, str]
) -> None:
    """Add the event for a changed verdict. ``grounds`` are the values that say why.

    ``stored`` has the addresses that the host names have after this entry; the draft may still have the former ones.
    """
    service = stored.service
    rule = write_rule(service.rule)
    if (
        format_rules.needs_evidence(draft.state.format)
        and grounds.get("cause") == "no_check"
        and _is_pool(stored, key)
    ):
        grounds = {**grounds, "cause": "service_up"}
    if after != "up":
        grounds = {**grounds, **maintenance_values(stored)}
        if key in drained_keys(stored):
            grounds["drained"] = "true"  # receivers do not get this event
    endpoint_event(draft, "verdict.changed", service, key, before=before, after=after, rule=rule, **grounds)


def _is_pool(stored: ServiceState, key: str) -> bool:
    return key in stored.hosts and stored.hosts[key].publisher is not None


def vote_values(state: EndpointState, voters: Collection[str]) -> dict[str, str]:
    """Return the votes for a verdict as values of an event, with the failure that most nodes saw."""
    is_up = state.verdict == "up"
    agreeing = [vote for name, vote in state.votes if name in voters and vote.up == is_up]

    failures = Counter(vote.evidence for vote in agreeing if vote.evidence and not vote.up).most_common(1)
    evidence = failures[0][0] if failures else ""
    return {"votes": str(len(agreeing)), "voters": str(len(voters)), "evidence": evidence}


def report_hold(draft: Draft, service: Service, address: str, hold: Hold) -> None:
    """Add the event for a hold that starts."""
    limit = service.flap_limit
    failback = service.failback
    if hold.kind == "flapping" and limit is not None:
        values = {"changes": str(limit.changes), "per_ms": str(limit.per_ms), "wait_ms": str(limit.hold_ms)}
    else:
        values = {"wait_ms": str(failback.after_ms) if failback.kind == "after" else ""}
    endpoint_event(draft, "endpoint.hold_started", service, address, hold=hold.kind, **values)


def find_held_recoveries(rows: Mapping[str, EndpointState]) -> set[str]:
    """Return the endpoints that have recovered, but whose alerts stay open because of a hold for flapping.

    They are up, or undecided since the end of a drain.
    A host name has no hold of its own. It follows the address with which it has come up.
    """
    held = {key for key, state in rows.items() if state.is_flapping and state.verdict != "down"}
    for key in tuple(held):
        address = rows[key]
        host = rows.get(rows[key].host)
        if host is not None and (host.verdict, host.index) == ("up", address.index):
            held.add(address.host)
    return held


def report_held_recoveries(draft: Draft, before: ServiceState, after: ServiceState) -> None:
    """Report the recoveries that a hold for flapping no longer keeps from the receivers."""
    released = find_held_recoveries(dict(before.endpoints))
    if not released:
        return

    released -= find_held_recoveries(dict(after.endpoints))
    for key, state in after.endpoints:
        if key in released and state.verdict != "down" and state.presence != "gone":
            report_verdict(draft, after, key, "up", "up", {"cause": "hold_ended", "host": state.host})


def report_service(draft: Draft, before: ServiceState, after: ServiceState, outage: Mapping[str, str]) -> None:
    """Add events about fail-open and about the service as a whole. ``outage`` has the values that describe one."""
    text = to_text(after.service.fqdn)
    if before.fail_open != after.fail_open:
        if after.fail_open:
            draft.add_event("service.fail_open_started", text, service=text, **maintenance_values(after))
        else:
            draft.add_event("service.fail_open_ended", text, service=text)

    # When a server dies, its IPv4 address may be voted down first. That alert must not be the last word.
    has_widened = before.is_only_ipv4_down and not after.is_only_ipv4_down
    if after.is_down and (has_widened or not before.is_down):
        widened = "true" if has_widened and format_rules.describes_outages(draft.state.format) else ""
        _report_down(draft, after, widened=widened, **maintenance_values(after), **outage)
    elif before.is_down and not after.is_down:
        draft.add_event("service.up", text, service=text, cause=_why_outage_ended(before, after))


def _why_outage_ended(before: ServiceState, after: ServiceState) -> str:
    """Return the cause if the dead endpoints were only drained or removed; an empty text for a recovery."""
    if not current_selection(after).counted:
        return "unused"
    lacks_ipv4 = before.is_only_ipv4_down and all(is_ipv6(str(value)) for value in record_values(after))
    return "no_ipv4" if lacks_ipv4 else ""


def iter_failed_endpoints(stored: ServiceState) -> Iterator[tuple[str, EndpointState]]:
    """Yield the rows that are down and not drained."""
    drained = drained_keys(stored)
    return ((key, state) for key, state in _iter_down_endpoints(stored) if key not in drained)


def answer_values(stored: ServiceState) -> dict[str, str]:
    """Return what DNS answers to the visitors whom an outage affects, as values of an event."""
    records = list(map(str, record_values(stored)))
    if stored.is_only_ipv4_down:
        records = [record for record in records if not is_ipv6(record)]
    return {"visitors": _classify_answer(stored) if records else "nothing"} | list_values("served", records)


def _classify_answer(stored: ServiceState) -> str:
    published = set(stored.published)
    has_own_fallback = not stored.fail_open and not published.isdisjoint(checked_service(stored).fallback_keys)
    if has_own_fallback or any(host.is_fallback for host in published_hosts(stored).values()):
        return "fallback"
    return "failed" if published.isdisjoint(stored.awaited) else "unchecked"


def report_lasting_outage(draft: Draft, before: ServiceState) -> None:
    """Report the failures that outlast a maintenance, which may have kept them from the receivers."""
    after = draft.state.services[before.service.fqdn]
    drained = drained_keys(after)
    for key, state in _iter_down_endpoints(after):
        # A verdict from before the end of a drain is reported when new probes confirm it.
        if key not in drained and state.index >= state.undrained_index:
            grounds = {"cause": "maintenance_ended", "host": state.host}
            report_verdict(draft, after, key, "down", "down", grounds)

    text = to_text(after.service.fqdn)
    if before.fail_open and after.fail_open:
        draft.add_event("service.fail_open_started", text, service=text, cause="maintenance_ended")
    if before.is_down and after.is_down:
        _report_down(draft, after, cause="maintenance_ended")


def _report_down(draft: Draft, stored: ServiceState, **data: str) -> None:
    text = to_text(stored.service.fqdn)
    family = "IPv4" if stored.is_only_ipv4_down else ""
    draft.add_event("service.down", text, service=text, family=family, **data)


def report_published(draft: Draft, before: Publisher, after: Publisher, former_ttl: int, **values: str) -> None:
    """Add an event with the withdrawn and published addresses, the reasons, and a changed TTL."""
    withdrawn = [address for address in before.published if address not in after.published]
    published = [address for address in after.published if address not in before.published]
    reasons = _selection_reasons(after)
    fqdn = to_text(after.definition.fqdn)
    records = record_values(after)
    is_cname = after.definition.answer == "cname"
    has_new_ttl = former_ttl != after.ttl
    draft.add_event(
        "service.records_changed",
        fqdn,
        service=fqdn,
        withdrawn=" ".join(withdrawn),
        withdrawn_reasons=",".join(reasons.get(address, "removed") for address in withdrawn[:LISTED_MAX]),
        published=" ".join(published),
        published_reasons=",".join(reasons.get(address, "fallback") for address in published[:LISTED_MAX]),
        ttl_before=str(former_ttl) if has_new_ttl else "",
        ttl=str(after.ttl) if has_new_ttl else "",
        answer="cname" if is_cname else "",
        # Without host names, the records are the published endpoints.
        records=" ".join(map(str, records[:LISTED_MAX])) if is_cname or after.hosts else "",
        records_count=str(len(records)),
        **values,
    )


def _selection_reasons(publisher: Publisher) -> dict[str, str]:
    """Return for each endpoint, or the target of an ALIAS, why it is published or not."""
    if isinstance(publisher, AliasState):
        reason = "kept" if publisher.is_down else "up"
        return {publisher.definition.target: reason if publisher.published else "unresolved"}
    return dict(current_selection(publisher).reasons) if publisher.service.endpoints else {}


def report_left_endpoints(
    draft: Draft, before: ServiceState, rows: Iterable[tuple[str, EndpointState]]
) -> None:
    """End the problems of the endpoints and addresses that are not among these rows, so that receivers close them."""
    # A row without an index has never had a verdict.
    left = {key for key, state in before.endpoints if state.verdict != "up" and state.index}
    held = find_held_recoveries(dict(before.endpoints))
    left |= held
    if not left:
        return

    left -= {key for key, state in rows if state.presence != "gone"}
    if not left:
        return

    voted = {endpoint.key for endpoint, _ in iter_voted_endpoints(before)}
    for key, state in before.endpoints:
        # Of a host name whose addresses are checked, only "down" is reported.
        if key in left and (key in voted or (not state.host and (state.verdict == "down" or key in held))):
            endpoint_event(draft, "endpoint.left", before.service, key, host=state.host)


def report_deleted_service(draft: Draft, before: ServiceState) -> None:
    """End the problems of a deleted service and of its endpoints."""
    report_left_endpoints(draft, before, ())
    text = to_text(before.service.fqdn)
    if before.fail_open:
        draft.add_event("service.fail_open_ended", text, service=text, cause="removed")
    if before.is_down:
        draft.add_event("service.up", text, service=text, cause="removed")


def report_undrained_failures(draft: Draft, before: ServiceState) -> None:
    """Report the endpoints that are down at the end of their drain, which has kept failures from the receivers.

    Those that are probed again are left to ``health_evaluation``: after a deploy, their verdict is usually out of date.
    """
    after = draft.state.services[before.service.fqdn]
    undrained = drained_keys(before) - drained_keys(after)
    if not undrained:
        return

    for key, state in _iter_down_endpoints(after):
        if key in undrained and state.undrained_index != draft.index:
            report_verdict(draft, after, key, "down", "down", {"cause": "undrained", "host": state.host})


def _iter_down_endpoints(stored: ServiceState) -> Iterator[tuple[str, EndpointState]]:
    """Yield the rows whose verdict "down" can be reported again.

    A host name whose addresses are checked is reported through them, because it stays down until one of them is up.
    """
    voted = {endpoint.key: state.host for endpoint, state in iter_voted_endpoints(stored)}
    checked_hosts = set(voted.values())
    for key, state in stored.endpoints:
        if state.verdict == "down" and key not in checked_hosts and (key in voted or not state.host):
            yield key, state
