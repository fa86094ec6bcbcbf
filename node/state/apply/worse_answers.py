"""Refuse a client's entry that makes the answer of a service worse, unless it has ``allow_empty``.

The rule: if an answer has a working endpoint, a write must leave one in it, and must add none that is down. An endpoint
works if it is up, or if it was published before and has no verdict yet. The rule applies to each answer that the write
changes: that of each separate family, and that which follows a maintenance.

This is decided in the log, so exactly one of two simultaneous drains of the last two endpoints succeeds.

Only commands for services are checked. Votes and timers are never refused, and neither are writes of records: a server
that removes its address from a host name reports that it is leaving, and the end of its lease would do the same.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from node.health.endpoint_texts import words_of
from node.health.hosts import LEVELS_MAX
from node.health.selection import split_families
from node.health.service import Service
from node.health.terms import ALLOW_EMPTY_OPTION, HealthVerdict
from node.state.apply.health_evaluation import format_some
from node.state.draft import Draft
from node.state.endpoints import (
    checked_service,
    current_selection,
    effective_overrides,
    has_address_rows,
    hosts_by_address,
)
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
        if old is not None and new is not None:
            # The evaluation has cost more, and is paid for. Services that follow must not exhaust the budget.
            try_charge(5 + len(new.endpoints))
            worse += dict.fromkeys(_iter_worse(old, new))
    return worse


def _checked_publishers(state: State, entry: Entry, changed: Collection[Name]) -> set[Name]:
    """Return the changed services that the command names, and the publishers that have them as host names.

    A client must not learn of a service in a zone of somebody else, nor be stopped by it.
    """
    checked = {fqdn for fqdn in named_services(entry.command) if fqdn in changed and fqdn in state.services}
    if not checked:
        return checked
    zones = {state.services[fqdn].zone for fqdn in checked}.union(entry.writable_zones or ())
    others = [
        publisher
        for publisher in (find_publisher(state, fqdn) for fqdn in changed if fqdn not in checked)
        if publisher is not None and (entry.writable_zones is None or publisher.zone in zones)
    ]
    for _ in range(LEVELS_MAX):
        checked |= {
            publisher.definition.fqdn
            for publisher in others
            if any(host.publisher in checked for host in publisher.hosts.values())
        }
    return checked


def _iter_worse(old: ServiceState, new: ServiceState) -> Iterator[WorseAnswer]:
    selections = [(old.published, new.published)]
    if new.is_in_maintenance:
        # A maintenance ends by its timer, and that is never refused.
        selections.append((_published_after_maintenance(old), _published_after_maintenance(new)))
    families = ("IPv4", "IPv6") if new.service.separate_families else ("",)
    # When ``answer`` changes, a host name and its addresses stand for each other.
    hosts = hosts_by_address(new) if old.service.answer == "cname" else {}
    for before, after in selections:
        for part, family in zip(split_families(checked_service(new)), families, strict=True):
            was, now = _find_answer(old, before, family), _find_answer(new, after, family)
            had_working = [key for key, verdict in was.items() if verdict != "down"]
            if not had_working or was.keys() == now.keys():
                continue
            added = {key for key in now if key not in before and hosts.get(key) not in before}
            has_working = any(
                verdict == "up" or (verdict == "undecided" and key not in added) for key, verdict in now.items()
            )
            if not has_working:
                yield _explain_loss(old, new, part, family, had_working)
            elif down := [key for key, verdict in now.items() if verdict == "down" and key in added]:
                yield _explain_down(new, down)


def _published_after_maintenance(service_state: ServiceState) -> tuple[str, ...]:
    return current_selection(replace(service_state, frozen_verdicts={})).published


def _find_answer(
    service_state: ServiceState, published: Collection[str], family: str
) -> dict[str, HealthVerdict]:
    """Return the verdicts of what is published in a family. A host name whose addresses are listed is left out."""
    health = _health(service_state)
    hosts = service_state.hosts if has_address_rows(service_state) else {}
    keys = (key for key in published if key in health and not (key in hosts and hosts[key].addresses))
    return {key: health[key] for key in keys if not family or (":" in key) == (family == "IPv6")}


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


def _explain_down(new: ServiceState, down: list[str]) -> WorseAnswer:
    verb, pronoun = ("is", "it") if len(down) == 1 else ("are", "them")
    effect = "fail open and publish" if new.fail_open or not new.is_in_maintenance else "publish"
    detail = f"this would make {plain(new.service.fqdn)} {effect} {format_some(down)}, which {verb} down"
    return WorseAnswer(detail, f"repair or drain {pronoun} first, or add {ALLOW_EMPTY_OPTION}")


def _explain_loss(
    old: ServiceState, new: ServiceState, part: Service, family: str, was_good: list[str]
) -> WorseAnswer:
    """Say why no endpoint of ``part``, which is the service or one of its families, takes over from ``was_good``."""
    keys = [endpoint.key for endpoint in part.endpoints]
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
    noun = f"{family} endpoint" if family else "endpoint"
    detail = f"this would leave {plain(new.service.fqdn)} without a healthy {noun}"
    detail += f": {format_some(texts)}" if texts else ""
    if states.keys() - dict(old.endpoints).keys() and "undecided" in states.values():
        advice = "add the new endpoint in a change of its own, and wait until it is up"
    elif "down" in states.values():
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
