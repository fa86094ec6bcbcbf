"""The offers to drain a server in all its services, and to undrain it in all."""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from node.api.auth.authorization import needed_scopes
from node.api.http.http_types import Identity, Proposal, Request
from node.api.http.problem_details import Problem
from node.api.v1.overrides import find_endpoints
from node.api.v1.responses import write_response
from node.api.v1.selected_writes import all_skipped_problem
from node.dashboard.results import redirect_with_message
from node.health.selection import WITHDRAWN
from node.health.service import Override
from node.health.terms import OverrideKind
from node.state.changes.earlier_overrides import describe_skipped, explain_cut, find_cut_overrides, format_end
from node.state.changes.service_kinds import OVERRIDE
from node.state.endpoint_patterns import without_covered
from node.state.endpoints import effective_overrides, endpoint_names
from node.state.event_values import format_some
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.model.token_scopes import allows
from node.state.state import ServiceState, State
from node.util import format_rules
from node.util.cancellation import until_cancelled
from node.util.text import pluralize
from node.zone.name import format_name


class DrainOffer(NamedTuple):
    """The other services of a drained server."""

    address: str
    drain: Override
    """The drain whose end and reason the others get."""
    remaining: list[EndpointKey]
    """The server's endpoints that are not drained.

    Before format 5, an endpoint that is forced down is left out because a drain would replace that override, and the
    server would return to DNS when the drain ends.
    """
    permitted: tuple[EndpointKey, ...]
    """Where the client may change that."""

    def describe(self) -> str:
        """Return the sentence that names the other services."""
        return f"It is still in {_name_services(self.remaining, 'other service')}."


class UndrainOffer(NamedTuple):
    """The endpoints that have a drain of their own.

    An address that is drained only through its host name is left out, because that drain also applies to the
    other addresses of the name.
    """

    drained: list[EndpointKey]
    permitted: tuple[EndpointKey, ...]
    """Where the client may end it."""
    longest: Override | None
    """The drain that ends last. Further drains of the server get its end and reason."""

    def describe(self) -> str:
        """Return the sentence that names the services."""
        return f"It is still drained in {_name_services(self.drained, 'service')}."


def find_undrain_offer(state: State, identity: Identity, addresses: Collection[str]) -> UndrainOffer:
    """Return where a server with these addresses or host names is drained."""
    keys: list[EndpointKey] = []
    for fqdn, stored in until_cancelled(state.services.items()):
        public = (key for (_, key), address in stored.class_addresses.items() if address in addresses)
        keys += (EndpointKey(fqdn, key) for key in (*addresses, *public))
    return _select_drains(state, identity, keys)


def _select_drains(state: State, identity: Identity, keys: Iterable[EndpointKey]) -> UndrainOffer:
    overrides = ((key, OVERRIDE.find(state, (key.fqdn, key.address))) for key in keys)
    drains = {key: override for key, override in overrides if override and override.kind == "drain"}
    permitted = tuple(key for key in drains if _may_drain(state, identity, key))
    longest = max(drains.values(), key=lambda drain: (drain.until_ms or math.inf, drain.index), default=None)
    return UndrainOffer(list(drains), permitted, longest)


def propose_undrain(state: State, request: Request, patterns: list[str]) -> Proposal:
    """End the drains of the endpoints that match, where the client may. Forced verdicts stay. Raises ``Problem``."""
    offer = _select_drains(state, request.identity, find_endpoints(state, patterns))
    if not offer.permitted:
        raise Problem("conflict", "none of these endpoints has a drain that you can end")
    return Proposal(ClearOverrides(offer.permitted, ("drain",)), write_response)


def find_drain_offer(state: State, identity: Identity, stored: ServiceState, address: str) -> DrainOffer | None:
    """Return the offer for an endpoint; None unless it is drained in this service."""
    if _override_kind(effective_overrides(stored), address) != "drain":
        return None

    keys = [
        EndpointKey(fqdn, address)
        for fqdn, other in until_cancelled(state.services.items())
        if any(key == address and health.presence != "gone" for key, health in other.endpoints)
    ]
    left_out = ("drain",) if format_rules.combines_overrides(state.format) else WITHDRAWN
    remaining = [
        key
        for key in without_covered(state, keys)
        if _override_kind(effective_overrides(state.services[key.fqdn]), address) not in left_out
    ]
    permitted = tuple(key for key in remaining if _may_drain(state, identity, key))
    return DrainOffer(address, effective_overrides(stored)[address], remaining, permitted)


def _override_kind(overrides: Mapping[str, Override], address: str) -> OverrideKind | None:
    return overrides[address].kind if address in overrides else None


def _name_services(keys: Iterable[EndpointKey], noun: str) -> str:
    fqdns = sorted({format_name(key.fqdn) for key in keys})
    return f"{pluralize(len(fqdns), noun)}: {format_some(fqdns)}"


def _may_drain(state: State, identity: Identity, key: EndpointKey) -> bool:
    return all(allows(identity.scopes, need) for need in needed_scopes(SetOverrides((key,), "drain"), state))


def propose_drain_everywhere(
    state: State, request: Request, stored: ServiceState, address: str, next_path: str
) -> Proposal:
    """Extend a drain to the server's other services, with the same end time.

    Drains that those services already have stay as they are. Raises ``Problem`` if the endpoint is no longer
    drained, or if there is no other service in which the client can drain it.
    """
    offer = find_drain_offer(state, request.identity, stored, address)
    label = endpoint_names([stored]).get(address, address)
    if offer is None:
        raise Problem("conflict", f"{label} is no longer drained in this service", "drain it again")
    if not offer.permitted:
        raise Problem("conflict", f"there is no other service in which you can drain {label}")

    command = _drain_others(state, request, offer.permitted, offer.drain.until_ms)
    message = f"{label} drained in {pluralize(len(command.endpoints), 'more service')}."
    return Proposal(command, lambda _state, accepted: redirect_with_message(next_path, accepted.index, message))


def propose_server_drain(state: State, request: Request, patterns: list[str]) -> Proposal:
    """Drain the endpoints that match and are not drained, until their other drains end. Raises ``Problem``."""
    keys = find_endpoints(state, patterns)
    drains = _select_drains(state, request.identity, keys)
    drained = set(drains.drained)
    remaining = [key for key in without_covered(state, keys) if key not in drained]
    if not remaining:
        raise Problem("conflict", "this server is already drained in all its services")
    until_ms = drains.longest.until_ms if drains.longest else 0
    if until_ms:
        request.warnings.append(
            f"the new drains end at {format_end(until_ms)}, like the one that the server has"
        )
    return Proposal(_drain_others(state, request, remaining, until_ms), write_response)


def _drain_others(state: State, request: Request, keys: Sequence[EndpointKey], until_ms: int) -> SetOverrides:
    """Return the drain of those endpoints whose force it would not end, and warn of the others. Raises ``Problem``."""
    cut = find_cut_overrides(state, [SetOverrides(tuple(keys), "drain", until_ms)])
    if len(cut) == len(keys):
        raise all_skipped_problem("all endpoints keep their earlier overrides", explain_cut(cut))
    request.warnings += describe_skipped(explain_cut(cut))
    return SetOverrides(tuple(key for key in keys if key not in cut), "drain", until_ms)
