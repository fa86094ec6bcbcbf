"""Start and end the failover of a service."""

from typing import Annotated

from msgspec import Meta

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.http.routes import ALLOW_EMPTY, Route
from node.api.v1.overrides import FORCES, propose_overrides, select_forced
from node.api.v1.selectors import Selector, find_failover_targets
from node.api.v1.services import find_service
from node.api.v1.timed_bodies import TimedBody
from node.api_types.overrides import (
    OverridesChanged,
)
from node.health.endpoint_texts import endpoint_labels
from node.state.changes.earlier_overrides import (
    describe_override,
    label_endpoint,
)
from node.state.endpoints import (
    effective_overrides,
    endpoint_names,
)
from node.state.event_values import format_some
from node.state.model.command import BatchCommand, Step
from node.state.model.command_types import ClearOverrides, EndpointKey, SetOverrides
from node.state.state import EndpointState, ServiceState, State
from node.util import format_rules
from node.util.selectors import selects_endpoints
from node.util.shell import quote_word
from node.zone.name import format_name


class FailoverBody(TimedBody, kw_only=True):
    """The endpoints to fail over to: an address, a name, a pattern of these, a network, tag:TAG or site:SITE."""

    to: Annotated[Selector, Meta(min_length=1, examples=["198.51.100.20"])]


@Route(
    "PUT",
    "/v1/services/{fqdn}/failover",
    "endpoints:operate",
    FailoverBody,
    returns=OverridesChanged,
    query=(ALLOW_EMPTY,),
    accepts_zone_scopes=True,
)
def put_failover(context: ApiContext, request: Request) -> Proposal:
    """Publish only some endpoints of a service."""
    body = read_model(FailoverBody, request)
    stored = find_service(context.state(), request.values["fqdn"])
    service = stored.service
    rows = {key: health for key, health in stored.endpoints if health.presence != "gone"}
    drained = {key for key, override in effective_overrides(stored).items() if override.kind == "drain"}

    # A drained server may be switched off, so its drain ends only if it is named, and there is no other target.
    matching = _require_targets(context.state(), stored, rows, body.to)
    if matching <= drained and selects_endpoints(body.to):
        first = EndpointKey(service.fqdn, min(matching))
        detail = f"{label_endpoint(first)} is {describe_override(effective_overrides(stored)[first.address])}"
        command_line = (
            f"qdns service failover {quote_word(format_name(service.fqdn))} --to {quote_word(first.address)}"
        )
        raise Problem("conflict", detail, f"to end the drain, name the endpoint: {command_line}")
    chosen, unchosen = _split_for_failover(stored, rows, matching - drained or matching, body.to)
    chosen_keys = tuple(EndpointKey(service.fqdn, key) for key in rows if key in chosen)

    # A named endpoint that stays drained is to return after its drain.
    spared = drained & matching
    if not format_rules.combines_overrides(context.state().format):
        # A force would replace the drain, and its end would bring the server back.
        spared = drained
        if labels := endpoint_labels([key for key in unchosen if key in drained], endpoint_names([stored])):
            request.warnings.append(
                f"still drained: {format_some(labels)}; "
                "when a drain ends, the failover does not keep its endpoint out of DNS"
            )
    others = tuple(EndpointKey(service.fqdn, key) for key in unchosen if key not in spared)

    until_ms = body.until_ms(context.cluster.now_ms())
    # The chosen endpoints are not forced up: they lose their overrides, and their health checks still decide.
    step: Step = (
        SetOverrides(others, "down", until_ms, cleared=chosen_keys) if others else ClearOverrides(chosen_keys)
    )
    # Those that are named but stay drained lose the force of an earlier failover.
    left = rows.keys() - chosen
    unforced = tuple(
        EndpointKey(service.fqdn, key)
        for key, override in stored.overrides
        if "down" in override.kinds and key in left and matching & {key, rows[key].host}
    )
    command = BatchCommand((ClearOverrides(unforced, FORCES), step)) if unforced else step
    return propose_overrides(context, command, (*chosen_keys, *others))


def _require_targets(
    state: State, stored: ServiceState, rows: dict[str, EndpointState], pattern: str
) -> set[str]:
    """Return the keys of the rows that match. Raises ``Problem`` if there are none."""
    if matching := rows.keys() & find_failover_targets(state, stored, pattern):
        return matching

    service = stored.service
    listing = ", ".join(f"{endpoint.key} {endpoint.name}".strip() for endpoint in service.endpoints)
    detail = f"{format_name(service.fqdn)} has no endpoint {pattern}; it has {listing or 'none'}"
    raise Problem("not_found", detail, "qdns service show NAME")


def _split_for_failover(
    stored: ServiceState, rows: dict[str, EndpointState], targets: set[str], pattern: str
) -> tuple[set[str], list[str]]:
    """Return the keys that lose their overrides, and those that are to leave DNS.

    Of a host name with a chosen address, the other addresses are forced down. A chosen host name gets back those that
    an earlier failover has forced down.
    """
    partly_chosen = {rows[key].host for key in targets} - targets - {""}
    chosen = targets | partly_chosen
    for key, override in stored.overrides:
        if override.kind == "drain" and key in partly_chosen:  # ending it would bring back all its addresses
            detail = f"{pattern} is an address of {key}, which is drained as a whole"
            place = f"{format_name(stored.service.fqdn)}/{key}"
            raise Problem("conflict", detail, f"qdns endpoint undrain {quote_word(place)}")
        if override.kind == "down" and key in rows and rows[key].host in targets:
            chosen.add(key)

    unchosen = [
        key
        for key, health in rows.items()
        if key not in chosen and (not health.host or health.host in partly_chosen)
    ]
    return chosen, unchosen


@Route(
    "DELETE",
    "/v1/services/{fqdn}/failover",
    "endpoints:operate",
    returns=OverridesChanged,
    query=(ALLOW_EMPTY,),
    accepts_zone_scopes=True,
)
def delete_failover(context: ApiContext, request: Request) -> Reply:
    """End a failover."""
    stored = find_service(context.state(), request.values["fqdn"])
    keys = (EndpointKey(stored.service.fqdn, address) for address, _ in stored.overrides)
    forced = select_forced(context.state(), keys)
    if forced:
        return propose_overrides(context, ClearOverrides(forced, FORCES), forced)
    index = context.state().index
    return json_response(
        OverridesChanged(index=index, serial=None, changed=False, endpoints=[], cached_s=0), index
    )
