"""After a drain in one service, the offer to drain the same server in all others."""

from typing import NamedTuple

from node.api.auth.authorization import needed_scopes
from node.api.http.http_types import Identity, Proposal, Request
from node.api.http.problem_details import Problem
from node.api.v1.overrides import without_covered
from node.dashboard.layout import redirect_with_message
from node.health.selection import WITHDRAWN
from node.state.endpoints import effective_overrides
from node.state.event_values import format_some
from node.state.model.command_types import EndpointKey, SetOverrides
from node.state.model.token_scopes import allows
from node.state.state import ServiceState, State
from node.util.cancellation import until_cancelled
from node.util.text import pluralize
from node.zone.name import plain


class DrainOffer(NamedTuple):
    """The other services of a drained server."""

    address: str
    remaining: list[EndpointKey]
    """Where it is neither drained nor forced down. A drain would replace the latter, and return the server at its end."""
    permitted: tuple[EndpointKey, ...]
    """Where the client may change that."""

    def describe(self) -> str:
        """Return the sentence that names the other services."""
        fqdns = sorted(plain(key.fqdn) for key in self.remaining)
        return f"It is still in {pluralize(len(fqdns), 'other service')}: {format_some(fqdns)}."


def find_drain_offer(state: State, identity: Identity, stored: ServiceState, address: str) -> DrainOffer | None:
    """Return the offer for an endpoint; None unless it is drained in this service."""
    if not _is_drained(stored, address):
        return None

    keys = [
        EndpointKey(fqdn, address)
        for fqdn, other in until_cancelled(state.services.items())
        if any(key == address and health.presence != "gone" for key, health in other.endpoints)
    ]
    remaining = [
        key for key in without_covered(state, keys) if not _is_withdrawn(state.services[key.fqdn], address)
    ]
    return DrainOffer(address, remaining, tuple(key for key in remaining if _may_drain(state, identity, key)))


def _is_drained(stored: ServiceState, address: str) -> bool:
    override = effective_overrides(stored).get(address)
    return override is not None and override.kind == "drain"


def _is_withdrawn(stored: ServiceState, address: str) -> bool:
    override = effective_overrides(stored).get(address)
    return override is not None and override.kind in WITHDRAWN


def _may_drain(state: State, identity: Identity, key: EndpointKey) -> bool:
    return all(allows(identity.scopes, need) for need in needed_scopes(SetOverrides((key,), "drain"), state))


def propose_drain_everywhere(
    state: State, request: Request, stored: ServiceState, address: str, next_path: str
) -> Proposal:
    """Extend a drain to the other services, with the same end. Their own drains stay as they are. Raises ``Problem``."""
    offer = find_drain_offer(state, request.identity, stored, address)
    if offer is None:
        raise Problem("conflict", f"{address} is no longer drained in this service", "drain it again")
    if not offer.permitted:
        raise Problem("conflict", f"there is no other service in which you can drain {address}")

    command = SetOverrides(offer.permitted, "drain", effective_overrides(stored)[address].until_ms)
    message = f"{address} drained in {pluralize(len(offer.permitted), 'more service')}."
    return Proposal(command, lambda _state, accepted: redirect_with_message(next_path, accepted.index, message))
