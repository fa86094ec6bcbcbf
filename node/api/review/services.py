"""Advice about services and endpoints that are not published as a client may expect."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from node.api.review.outcome import Outcome
from node.health.endpoint_texts import describe_overrides
from node.health.fail_open import write_fail_open
from node.health.terms import PUBLISHED_UNCHECKED
from node.state.endpoints import (
    current_selection,
    describe_replacement,
)
from node.state.event_values import format_some
from node.state.model.command import (
    Command,
    DeleteEndpoint,
    PutEndpoint,
    PutService,
    named_services,
    steps_of,
)
from node.state.model.command_types import (
    ClearOverrides,
    EndpointKey,
    SetOverrides,
)
from node.state.preference import describe_idle_preference
from node.state.probe_load import describe_probe_load
from node.state.service_explanation import describe_families
from node.state.state import (
    EndpointState,
    ServiceState,
    State,
)
from node.state.texts.events import event_text
from node.state.tree import is_public, reaches_visitors
from node.util.cancellation import until_cancelled
from node.util.shell import quote_word
from node.zone.name import Name, format_name, from_text, to_text


def iter_service_warnings(outcome: Outcome) -> Iterator[str]:
    """Yield the warnings about the services that a write names."""
    state = outcome.after
    command = outcome.command
    services = set(map(to_text, named_services(command)))
    if not services:
        return

    steps = steps_of(command)
    yield from _iter_definition_warnings(state, steps)
    for step in steps:
        if isinstance(step, SetOverrides | ClearOverrides):
            yield from _iter_override_warnings(state, step)
        if isinstance(step, ClearOverrides):
            yield from _iter_waiting_warnings(state, step)
        if isinstance(step, SetOverrides) and step.kind != "up":
            # One family may be left without an address: IPv6 by any drain, and IPv4 with ``allow_empty``.
            for stored in filter(None, map(state.services.get, dict.fromkeys(step.own_services()))):
                texts = describe_families(stored, stored.published)
                yield from (f"{format_name(stored.service.fqdn)}: {text}" for text in texts)

    unchecked = []
    drained = []
    for event in outcome.events:
        service = event.data.get("service", "")
        if service not in services:
            continue
        if event.kind == "service.records_changed":
            is_unchecked = "undecided" in event.data.get("published_reasons", "").split(",")
            if is_unchecked and not _is_unvisited(outcome, from_text(service)):
                unchecked.append(service.removesuffix("."))
        elif event.kind == "service.deleted" and "down" in event.data:
            yield f"{service.removesuffix('.')}: {event_text(event)}; remove dead ones with qdns record delete"
        elif event.kind == "endpoint.drained" and "site" in event.data:
            drained.append(f"{service.removesuffix('.')}/{event.data['endpoint']}")

    # A restore probes its endpoints before it commits, but its trial does not.
    if unchecked and not (outcome.is_preview and outcome.intent.has_purpose("restore")):
        yield f"{format_some(list(dict.fromkeys(unchecked)))}: {PUBLISHED_UNCHECKED}"
    if drained:
        yield f"{format_some(drained)}: drained, because the site is drained"


def _is_unvisited(outcome: Outcome, fqdn: Name) -> bool:
    stored = outcome.after.services.get(fqdn)
    return stored is not None and stored.service.pool and not reaches_visitors(outcome.visible, stored)


def iter_load_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn if the servers of the services that a write defines get too many probes."""
    state = outcome.visible  # the client must learn nothing of the services of others
    steps = outcome.intent.steps
    fqdns = [fqdn for fqdn in find_redefined(steps) if fqdn in state.services]
    if fqdns and (text := describe_probe_load(state, fqdns)):
        yield text


def iter_replacement_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the services of a command that still have replaced endpoints."""
    for stored in filter(None, map(outcome.after.services.get, sorted(named_services(outcome.command)))):
        if stored.replaced and not outcome.is_waiting:
            yield f"{format_name(stored.service.fqdn)}: {describe_replacement(stored)}"


def _iter_override_warnings(state: State, command: SetOverrides | ClearOverrides) -> Iterator[str]:
    """Warn of addresses for which the command has no effect, because the override of their host name applies."""
    if isinstance(command, SetOverrides) and command.kind != "up":
        return
    named = set(command.endpoints)
    for stored in filter(None, map(state.services.get, dict.fromkeys(key.fqdn for key in command.endpoints))):
        fqdn = stored.service.fqdn
        overrides = dict(stored.overrides)
        for address, health in stored.endpoints:
            override = overrides.get(health.host)
            is_wanted = isinstance(command, SetOverrides) and override is not None and override.kind == "up"
            if override is not None and not is_wanted and EndpointKey(fqdn, address) in named:
                yield (
                    f"{format_name(fqdn)}: {address} stays {describe_overrides(override.kinds)}, "
                    f"as its host name {health.host} is"
                )


def _iter_waiting_warnings(state: State, command: ClearOverrides) -> Iterator[str]:
    """Warn of endpoints that do not return when their override ends, because they wait for a manual failback."""
    for key in command.endpoints:
        stored = state.services.get(key.fqdn)
        if stored is None or stored.service.failback.kind != "manual" or key.address in stored.published:
            continue
        rows = (row for address, row in stored.endpoints if key.address in (address, row.host))
        if any(row.is_waiting or row.has_failed for row in rows):
            place = f"{format_name(key.fqdn)}/{key.address}"
            yield (
                f"{place} has failed, so it stays out of DNS while another endpoint works; "
                f"when it is up, run: qdns endpoint failback {quote_word(place)}"
            )


def iter_drill_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of services in which fail-open would keep the endpoints of an applied drain if they failed instead.

    A drain takes endpoints out of the count for ``fail_open``, so its dry run can look better than a real outage.
    """
    if not outcome.intent.request.is_dry_run:
        return
    drained: dict[Name, set[str]] = {}
    for step in outcome.intent.steps:
        if isinstance(step, SetOverrides) and step.kind == "drain":
            for key in step.endpoints:
                drained.setdefault(key.fqdn, set()).add(key.address)
    names_by_setting: dict[str | int, list[str]] = {}
    for fqdn, keys in until_cancelled(drained.items()):
        stored = outcome.after.services.get(fqdn)
        if stored is not None and _would_fail_open(outcome, stored, keys):
            names_by_setting.setdefault(write_fail_open(stored.service.fail_open), []).append(format_name(fqdn))
    for setting, names in names_by_setting.items():
        yield (
            f"{format_some(names)}: if these endpoints fail instead of being drained, fail-open keeps them in DNS, "
            f"because fail_open is {setting}; to withdraw them, lower it with qdns service set --fail-open"
        )


def _would_fail_open(outcome: Outcome, stored: ServiceState, keys: set[str]) -> bool:
    """Return whether fail-open would give visitors any of these endpoints if they were down and had no override."""
    if stored.service.check.kind == "none":
        return False
    failed = keys | {key for key, row in stored.endpoints if row.host in keys}
    rows = tuple(
        (key, replace(row, verdict="down", hold=None) if key in failed else row)
        for key, row in stored.endpoints
    )
    overrides = tuple((key, override) for key, override in stored.overrides if key not in keys)
    selection = current_selection(replace(stored, endpoints=rows, overrides=overrides))
    if selection.is_all_down and stored.service.pool and not is_public(outcome.visible, stored):
        return False  # the names above leave a pool that is down
    return selection.fail_open and not failed.isdisjoint(selection.published)


def find_redefined(steps: Sequence[Command]) -> list[Name]:
    """Return the names of the services whose definition these steps write, each once."""
    definitions = (step for step in steps if isinstance(step, PutService | PutEndpoint | DeleteEndpoint))
    fqdns = (step.service.fqdn if isinstance(step, PutService) else step.fqdn for step in definitions)
    return list(dict.fromkeys(fqdns))


def _iter_definition_warnings(state: State, steps: Sequence[Command]) -> Iterator[str]:
    for fqdn in find_redefined(steps):
        if stored := state.services.get(fqdn):
            # Verdicts are left out: the warning is about the definition, and an added endpoint is not up yet.
            rows = tuple(
                (key, EndpointState(host=row.host))
                for key, row in stored.endpoints
                if row.presence == "current"
            )
            published = current_selection(replace(stored, endpoints=rows, overrides=())).published
            yield from (f"{format_name(fqdn)}: {text}" for text in describe_families(stored, published))
            if text := describe_idle_preference(state, stored.service):
                yield f"{format_name(fqdn)}: {text}"
