"""The endpoints that a write puts back, and that ``wait=all`` still waits for."""

from collections.abc import Iterable, Iterator, Sequence

from node.health.endpoint_texts import OVERRIDE_TEXTS
from node.state.changes.earlier_overrides import (
    label_endpoint,
)
from node.state.endpoints import (
    effective_overrides,
    unhealthy_keys,
)
from node.state.model.command import Command, steps_of
from node.state.model.command_types import ClearOverrides, EndpointKey
from node.state.state import State


def find_unready(state: State, commands: Sequence[Command]) -> dict[str, str]:
    """Return the endpoints that these commands put back but that are not ready, like ``Confirmation.unconfirmed``."""
    unready: dict[str, str] = {}
    for command in commands:
        for step in steps_of(command):
            if isinstance(step, ClearOverrides):
                # The end of a failover, or an undo, is complete although another override stays. An undrain is not.
                is_undrain = step is command and "drain" in step.kinds
                unready |= dict(_iter_unready(state, step.endpoints, is_undrain=is_undrain))
    return unready


def _iter_unready(state: State, keys: Iterable[EndpointKey], *, is_undrain: bool) -> Iterator[tuple[str, str]]:
    for key in keys:
        stored = state.services.get(key.fqdn)
        if stored is None:
            continue
        subject = f"endpoint {label_endpoint(key)}"
        override = effective_overrides(stored).get(key.address)
        if override is None or override.kind == "up":
            if key.address in unhealthy_keys(stored):
                yield subject, "it is not up yet"
        elif is_undrain:
            yield subject, f"it is still {OVERRIDE_TEXTS[override.kind]}"
