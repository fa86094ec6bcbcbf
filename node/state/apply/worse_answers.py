"""Refuse a client's entry that makes the answer of a service worse, unless it has ``allow_empty``.

This is decided in the log, so exactly one of two simultaneous drains of the last two endpoints succeeds.

Only commands for services are checked. Votes and timers are never refused, and neither are writes of records: a server
that removes its address from a host name reports that it is leaving, and the end of its lease would do the same.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from node.health.endpoint_texts import words_of
from node.health.hosts import LEVELS_MAX
from node.health.selection import Selection, split_families
from node.health.service import Service
from node.health.terms import ALLOW_EMPTY_OPTION, HealthVerdict
from node.state.apply.health_evaluation import format_some
from node.state.draft import Draft
from node.state.endpoints import checked_service, current_selection, effective_overrides, has_address_rows
from node.state.model.command import Entry, named_services
from node.state.state import Refused, ServiceState, State, find_publisher
from node.zone.budget import try_charge
from node.zone.name import Name, plain


class WorseAnswer(NamedTuple):
    """Why an entry is refused for one service."""

    detail: str
    hint: str


def refuse_worse_answers(draft: Draft) -> Refused | None:
    """Refuse an entry for the first service whose answer it makes worse. Call it after ``follow_changes``."""
    entry = draft.entry
    if not draft.changed_services or entry.command.is_automatic or entry.allow_empty:
        return None
    worse = find_worse_answers(draft.base, draft.state, entry, draft.changed_publishers)
    return make_refusal(draft.index, worse) if worse else None


def make_refusal(index: int, worse: list[WorseAnswer]) -> Refused:
    """Return the refusal that names the first of these services, and counts the others."""
    detail, hint = worse[0]
    if len(worse) > 1:
        detail += f" (1 of {len(worse)} problems; a dry run lists all)"
    return Refused(index, "worse-answer", detail, hint)


def find_worse_answers(
    before: State, after: State, entry: Entry, changed: Collection[Name]
) -> list[WorseAnswer]:
    """Return all reasons to refuse an entry. ``changed`` has the services and ALIAS records that it changed."""
    worse: list[WorseAnswer] = []
    for fqdn in sorted(_checked_publishers(after, entry, changed), key=plain):
        old, new = before.services.get(fqdn), after.services.get(fqdn)
        if old is not None and new is not None and not _is_down(old):
            # The evaluation has cost more, and is paid for. Services that follow must not exhaust the budget.
            try_charge(5 + len(new.endpoints))
            worse += dict.fromkeys(_iter_worse(old, new))
    return worse


def _is_down(service_state: ServiceState) -> bool:
    if service_state.is_down and service_state.is_in_maintenance:
        selection = _selection_after_maintenance(service_state)
        return selection.down == selection.counted
    return service_state.is_down


def _selection_after_maintenance(service_state: ServiceState) -> Selection:
    return current_selection(replace(service_state, frozen_verdicts={}))


def _checked_publishers(state: State, entry: Entry, changed: Collection[Name]) -> set[Name]:
    """Return the changed services that the command names, and the publishers that have them as host names.

    A client must not learn of a service in a zone of somebody else, nor be stopped by it.
    """
    checked = {fqdn for fqdn in named_services(entry.command) if fqdn in changed and fqdn in state.services}
    if not checked:
        return checked
    zones = {state.services[fqdn].zone for fqdn in checked}.union(entry.own_zones or ())
    others = [
        publisher
        for publisher in (find_publisher(state, fqdn) for fqdn in changed if fqdn not in checked)
        if publisher is not None and (entry.own_zones is None or publisher.zone in zones)
    ]
    for _ in range(LEVELS_MAX):
        checked |= {
            publisher.definition.fqdn
            for publisher in others
            if any(host.publisher in checked for host in publisher.hosts.values())
        }
    return checked


def _iter_worse(old: ServiceState, new: ServiceState) -> Iterator[WorseAnswer]:
    answers = [(old.published, new.published)]
    if new.is_in_maintenance:
        # A maintenance ends by its timer, and that is never refused.
        answers.append(
            (_selection_after_maintenance(old).published, _selection_after_maintenance(new).published)
        )
    for before, after in answers:
        for part, family in zip(split_families(checked_service(new)), _family_names(new.service), strict=True):
            was, now = _answered(old, before, family), _answered(new, after, family)
            if new.service.answer == "cname":  # a name whose addresses were published counts as published
                was = list(before)
            if problem := _compare(old, new, part, family, was, now):
                yield problem


def _family_names(service: Service) -> tuple[str, ...]:
    return ("IPv4", "IPv6") if service.separate_families else ("",)


def _answered(service_state: ServiceState, published: Collection[str], family: str) -> list[str]:
    """Return what is published in a family, without the host names whose addresses are listed themselves."""
    hosts = service_state.hosts if has_address_rows(service_state) else {}
    keys = (key for key in published if key not in hosts or not hosts[key].addresses)
    return [key for key in keys if not family or (":" in key) == (family == "IPv6")]


def _compare(
    old: ServiceState, new: ServiceState, part: Service, family: str, was: list[str], now: list[str]
) -> WorseAnswer | None:
    """Compare what ``part``, which is the service or one of its families, publishes before and after."""
    old_health, new_health = _health(old), _health(new)
    was_good = [key for key in was if old_health.get(key, "down") != "down"]
    if not was_good:
        return None  # as for a service that is down, any change may be the repair
    keys = [endpoint.key for endpoint in part.endpoints]
    # A host name that is looked up again for another ``family`` gets other addresses.
    former = dict(old.endpoints).keys() - {key for key in new.hosts if _is_looked_up_again(old, new, key)}
    is_replaced = former.isdisjoint(keys) and effective_overrides(new).keys().isdisjoint(keys)
    if is_replaced and any(new_health.get(key, "down") != "down" for key in keys):
        return None  # all endpoints are replaced: they are published unchecked, and the response says so
    if was == now and (old.hosts is new.hosts or all(_has_addresses(new, key) for key in now)):
        return None  # such as the end of "force up" for the only endpoint, which fail-open keeps
    name = plain(new.service.fqdn)
    if not any(
        new_health.get(key) == "up" or (new_health.get(key) == "undecided" and key in was) for key in now
    ):
        noun = f"{family} endpoint" if family else "endpoint"
        return _without_healthy(new, f"{name} without a healthy {noun}", keys, was_good)
    down = [key for key in now if new_health.get(key) == "down" and key not in was]
    if down:
        verb, pronoun = ("is", "it") if len(down) == 1 else ("are", "them")
        effect = "fail open and publish" if new.fail_open or not new.is_in_maintenance else "publish"
        detail = f"this would make {name} {effect} {format_some(down)}, which {verb} down"
        return WorseAnswer(detail, f"repair or drain {pronoun} first, or add {ALLOW_EMPTY_OPTION}")
    return None


def _is_looked_up_again(old: ServiceState, new: ServiceState, name: str) -> bool:
    return (
        old.service.family != new.service.family
        and bool(new.hosts[name].lookup)
        and not new.hosts[name].addresses
    )


def _health(service_state: ServiceState) -> dict[str, HealthVerdict]:
    """Return the verdicts of the endpoints and fallbacks that have addresses. Fallbacks and "force up" are up."""
    health: dict[str, HealthVerdict] = dict.fromkeys(checked_service(service_state).fallback_keys, "up")
    states = dict(service_state.endpoints)
    for key, state in service_state.endpoints:
        # The standby of an inner service cannot be checked here before that service publishes it.
        is_inner = (
            bool(state.host and service_state.hosts[state.host].publisher) and not states[state.host].is_new
        )
        health[key] = "up" if is_inner and state.verdict == "undecided" else state.verdict
    health |= {
        key: "up" for key, override in effective_overrides(service_state).items() if override.kind == "up"
    }
    return {key: verdict for key, verdict in health.items() if _has_addresses(service_state, key)}


def _has_addresses(service_state: ServiceState, key: str) -> bool:
    host = service_state.hosts.get(key)
    if host is None or host.addresses:
        return True
    if service_state.service.answer == "cname":
        return not host.is_empty
    return bool(host.lookup) and not host.unresolved_ms  # a dry run looks nothing up


def _without_healthy(new: ServiceState, subject: str, keys: list[str], was_good: list[str]) -> WorseAnswer:
    """Say why none of the endpoints ``keys`` takes over from those that were good."""
    reasons, health = dict(current_selection(new).reasons), _health(new)
    overridden = {key for key, override in effective_overrides(new).items() if override.kind != "up"}
    others = [key for key in keys if key not in was_good or key not in overridden]
    states: dict[str, str] = {}
    for key in others:
        if key in overridden or key not in health:
            states[key] = reasons[key]
        else:
            states[key] = "standby" if health[key] == "up" else health[key]
    texts = [words_of(state).why.replace("it", key, 1) for key, state in states.items()]
    detail = f"this would leave {subject}" + (f": {format_some(texts)}" if texts else "")
    if "down" in states.values():
        advice = "repair it first" if list(states.values()).count("down") == 1 else "repair one first"
    elif "undecided" in states.values():
        advice = "wait for the first verdict"
    elif "standby" in states.values():
        advice = "end the maintenance first"
    elif overridden.intersection(others):
        advice = "undrain another endpoint first"
    else:
        advice = "keep one endpoint in DNS"
    return WorseAnswer(detail, f"{advice}, or add {ALLOW_EMPTY_OPTION}")
