"""The rule that a selector neither ends nor shortens an override: its author has not seen what it matches."""

from collections.abc import Container, Iterable, Iterator, Mapping

from msgspec.structs import replace

from node.health.endpoint_texts import OVERRIDE_TEXTS
from node.health.service import Override, find_endpoint
from node.state.changes.service_kinds import OVERRIDE
from node.state.model.command import Command
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.state import State
from node.util import format_rules
from node.util.times import to_datetime
from node.zone.name import format_name


def label_endpoint(key: EndpointKey) -> str:
    """Write ``www.example.org/192.0.2.1``."""
    return f"{format_name(key.fqdn)}/{key.address}"


def format_end(until_ms: int) -> str:
    """Write ``2026-11-22 22:00:00 UTC``."""
    return f"{to_datetime(until_ms):%Y-%m-%d %H:%M:%S} UTC"


def describe_override(override: Override) -> str:
    """Write ``drained by alice until 2026-11-22 22:00:00 UTC (damaged data)``."""
    author = f" by {override.author}" if override.author else ""
    end = f" until {format_end(override.until_ms)}" if override.until_ms else ""
    reason = f" ({override.reason})" if override.reason else ""
    return f"{OVERRIDE_TEXTS[override.kind]}{author}{end}{reason}"


def explain_cut(cut: Mapping[EndpointKey, Override]) -> dict[str, str]:
    """Return the reason for skipping each endpoint of ``find_cut_overrides``."""
    return {label_endpoint(key): f"it is {describe_override(override)}" for key, override in cut.items()}


def describe_skipped(skipped: Mapping[str, str]) -> list[str]:
    """Return the result of ``explain_cut`` as warnings."""
    return [f"{label} is skipped: {reason}" for label, reason in skipped.items()]


def find_cut_overrides(
    state: State, steps: Iterable[Command], *, ends_joint_failover: bool = False
) -> dict[EndpointKey, Override]:
    """Return the endpoints whose override these steps would end or shorten, each with that override."""
    pairs = (pair for step in steps for pair in _iter_cut(state, step))
    return {key: part for key, part in pairs if not (ends_joint_failover and part.is_joint_failover)}


def _iter_cut(state: State, step: Command) -> Iterator[tuple[EndpointKey, Override]]:
    if isinstance(step, ClearOverrides):
        for key in step.endpoints:
            yield from ((key, part) for part in _parts_of(state, key) if part.kind in step.kinds)
    elif isinstance(step, SetOverrides):
        for key in step.cleared:
            yield from ((key, part) for part in _parts_of(state, key))
        for key in step.endpoints:
            yield from ((key, part) for part in _parts_of(state, key) if _is_cut(state, part, step))


def _parts_of(state: State, key: EndpointKey) -> tuple[Override, ...]:
    override = OVERRIDE.find(state, (key.fqdn, key.address))
    return override.parts if override else ()


def _is_cut(state: State, earlier: Override, step: SetOverrides) -> bool:
    if earlier.kind != step.kind:
        return "up" in (earlier.kind, step.kind) or not format_rules.combines_overrides(state.format)
    return bool(step.until_ms) and not 0 < earlier.until_ms <= step.until_ms


def without_repetitions(state: State, step: SetOverrides, named: Container[EndpointKey] = ()) -> SetOverrides:
    """Leave out the endpoints that have this override already and are not ``named``, so that it keeps its reason."""
    endpoints = tuple(key for key in step.endpoints if key in named or not _is_repeated(state, key, step))
    # Without any other endpoint, the step must still reach the log, as this node may be behind. An automated override
    # leaves that of an operator as it is.
    return replace(step, endpoints=endpoints) if endpoints else replace(step, automated=True)


def as_joint_failover(state: State, step: SetOverrides) -> SetOverrides:
    """Return the step of a failover by selector. If it prolongs somebody's force, that stays protected."""
    step = without_repetitions(state, replace(step, is_joint_failover=True))
    forces = (part for key in step.endpoints for part in _parts_of(state, key) if part.kind == step.kind)
    can_mark = format_rules.marks_joint_failovers(state.format) and all(
        part.is_joint_failover for part in forces
    )
    return replace(step, is_joint_failover=can_mark)


def _is_repeated(state: State, key: EndpointKey, step: SetOverrides) -> bool:
    # The drain of a site adds something: it extends to the endpoints that join the site.
    endpoint = find_endpoint(state.services[key.fqdn].service, key.address) if step.sites else None
    site = endpoint.site if endpoint and endpoint.site in step.sites else ""
    return any(
        (part.kind, part.until_ms) == (step.kind, step.until_ms)
        and not part.automated
        and (step.is_joint_failover or not part.is_joint_failover)  # an operator makes that force their own
        and site in ("", part.site)
        for part in _parts_of(state, key)
    )
