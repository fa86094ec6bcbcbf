"""Test the check of a service from all nodes, also before it is saved.

The token of the nodes only reads, and must not be able to define a probe. So the node that has authorized the test
only tells the others an ID, and they fetch the trial from the API URL that they know for that voter.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Mapping
from urllib.parse import urlencode

import msgspec
import structlog
from starlette.responses import Response

from node.api.auth.authorization import require_allowed
from node.api.auth.check_permissions import require_permitted_checks, with_author
from node.api.auth.confirmation import require_confirmation
from node.api.context import ApiContext
from node.api.http.holding import hold
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.v1.bulk import state_after
from node.api.v1.services import find_service, put_service
from node.api_types.probes import NodeOutcomes, ProbeOutcome, ServiceTestRow
from node.cluster.peers import DEADLINE_S, PeerAnswer
from node.health.service import Service, endpoint_name
from node.probe.result import ProbeResult
from node.probe.trials import Trial
from node.state.model.command import Command, PutService
from node.util.text import format_seconds
from node.zone.name import Name, format_name

LIMITED_ENDPOINTS_MAX = 16
"""Maximum number of endpoints in a test of a client without the scope ``admin``."""
TESTS_PER_MINUTE = 10
"""Maximum tests per minute on each node for a client without the scope ``admin``."""
_ID = Parameter("id", {"type": "string", "maxLength": 64}, "the test")
logger = structlog.get_logger()


@Route(
    "POST",
    "/v1/services/{fqdn}/test",
    "services:write",
    Service,
    returns=ServiceTestRow,
    makes_entry=False,
    accepts_zone_scopes=True,
)
def post_test(context: ApiContext, request: Request) -> Awaitable[Response]:
    """Probe the endpoints once from all nodes: those of the service, or of a definition in the body."""
    command = put_service(context, request).command if request.body else None
    trial = plan_trial(context, request, read_name(request.values["fqdn"]), command)

    async def respond() -> Response:
        return json_response(await run_trial(context, request, trial), context.state().index)

    return respond()


def plan_trial(context: ApiContext, request: Request, fqdn: Name, command: Command | None) -> Trial:
    """Return the trial for a service as it is, or as it would be after a command. Raises ``Problem``.

    The command must pass the same checks as for a commit, so a test can send nothing that the client could not
    save.
    """
    identity = request.identity
    state = context.state().whole
    if command is None:
        # The view of a client hides where the addresses of host names come from, and the egress policy needs that.
        stored = state.services[find_service(context.state(), format_name(fqdn)).service.fqdn]
        require_allowed(identity, PutService(stored.service), state)
    else:
        require_allowed(identity, command, state)
        require_permitted_checks(context, identity, command, state)
        require_confirmation(context, request, command)
        stored = state_after(state, with_author(identity, command), request, context).services[fqdn]
    service = stored.service
    if service.check.kind in ("none", "push"):
        raise Problem("invalid", "there is nothing to test: the nodes send nothing for this kind of check")
    if not service.endpoints:
        raise Problem("invalid", "there is nothing to test: add an endpoint first")
    if identity.is_limited and len(service.endpoints) > LIMITED_ENDPOINTS_MAX:
        raise Problem(
            "forbidden", f"only administrators can test more than {LIMITED_ENDPOINTS_MAX} endpoints at once"
        )
    return Trial.of(stored)


async def run_trial(context: ApiContext, request: Request, trial: Trial) -> ServiceTestRow:
    """Run a trial on all voters. Raises ``Problem`` if the client or the node has too many."""
    actor = request.identity.name
    fqdn = format_name(trial.service.fqdn)
    if request.identity.is_limited:
        client = actor.partition("/")[0]  # a user and all their tokens count as one
        now_s = time.monotonic()
        if wait_s := context.trial_counts.wait_s(client, now_s, TESTS_PER_MINUTE):
            detail = f"you can run {TESTS_PER_MINUTE} tests a minute; try again in {format_seconds(wait_s)}"
            raise Problem("too_many_writes", detail, headers={"Retry-After": str(wait_s)})
        context.trial_counts.add(client, now_s)
    with hold(context.trial_slots, request.holder):
        targets = [str(endpoint.target) for endpoint in trial.service.endpoints]
        logger.info("service.tested", fqdn=fqdn, actor=actor, port=trial.service.check.port, targets=targets)
        return ServiceTestRow(fqdn, await run_on_voters(context, trial))


async def run_on_voters(context: ApiContext, trial: Trial) -> list[NodeOutcomes]:
    """Run a trial that the caller has authorized, and return the outcomes in the order of the nodes' names."""
    names = sorted(context.state().whole.voter_names)
    return await asyncio.gather(*(_run_on(context, name, trial) for name in names))


async def _run_on(context: ApiContext, node: str, trial: Trial) -> NodeOutcomes:
    if node == context.node:
        return _outcomes(node, trial, await context.main_loop.run(context.prober.run_trial(trial)))
    trial_id = secrets.token_hex(16)
    context.offered_trials[trial_id] = trial
    try:
        path = "/v1/trial-run?" + urlencode({"node": context.node, "id": trial_id})
        return _read_outcomes(node, await context.peers.ask_node(node, path, trial.duration_s + 2 * DEADLINE_S))
    finally:
        context.offered_trials.pop(trial_id, None)


def _outcomes(node: str, trial: Trial, results: Mapping[str, ProbeResult]) -> NodeOutcomes:
    probes = []
    for address, result in results.items():
        evidence = "; ".join(filter(None, (result.evidence, result.warning)))
        name = endpoint_name(trial.service, address)
        probe = ProbeOutcome(
            address, "up" if result.up else "down", result.latency_ms, evidence, result.host, name
        )
        if not result.tried:
            probe.result = "untested"
        probes.append(probe)
    return NodeOutcomes(node, probes)


def _read_outcomes(node: str, answer: PeerAnswer) -> NodeOutcomes:
    try:
        return msgspec.convert({**(answer.row or {}), "name": node}, NodeOutcomes)
    except msgspec.ValidationError:
        return NodeOutcomes(node, [], f"cannot ask the node: {answer.error or 'unexpected answer'}")


@Route(
    "GET",
    "/v1/trial-run",
    "read",
    query=(Parameter("node", {"type": "string"}, "the requesting node"), _ID),
    documented=False,
)
async def get_trial_run(context: ApiContext, request: Request) -> Response:
    """Fetch a trial from a voter, and run it."""
    origin = request.query.get("node", "")
    if all(member.name != origin for member in context.state().members):
        return json_response(NodeOutcomes(context.node, [], "start the test on a voting node"))
    answer = await context.peers.ask_node(origin, "/v1/trial?" + urlencode({"id": request.query.get("id", "")}))
    try:
        trial = msgspec.json.decode((answer.row or {}).get("trial", ""), type=Trial)
    except msgspec.DecodeError, TypeError:
        return json_response(
            NodeOutcomes(context.node, [], f"it cannot get the test from {origin}: {answer.error}")
        )
    return json_response(
        _outcomes(context.node, trial, await context.main_loop.run(context.prober.run_trial(trial)))
    )


@Route("GET", "/v1/trial", "read", query=(_ID,), documented=False)
async def get_trial(context: ApiContext, request: Request) -> Response:
    """Hand out a trial, once, to the node that was told its ID."""
    trial = context.offered_trials.pop(request.query.get("id", ""), None)
    if trial is None:
        raise Problem("not_found", "there is no such test")
    return json_response({"name": context.node, "trial": msgspec.json.encode(trial).decode()})
