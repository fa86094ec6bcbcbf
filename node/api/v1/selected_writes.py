"""One change of all zones, services or endpoints that selectors stand for.

The handler of the single write plans the step for each object, so both forms have the same rules. Unlike in a batch,
all steps are planned on the same State, because each concerns another object.
"""

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from itertools import chain
from typing import Annotated
from urllib.parse import quote
from uuid import uuid4

import msgspec
from msgspec import Meta

from node.api.auth.authorization import missing_scope, needed_scopes
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import Body
from node.api.v1.bulk import plan_operation, with_state
from node.api.v1.models import OPERATIONS_MAX, BatchOperation
from node.api.v1.responses import write_response
from node.api.v1.selectors import SPLIT_HINT
from node.api_types.field_types import Row
from node.api_types.plans import DryRun
from node.api_types.writes import SelectionWritten
from node.state.changes.staging import split_steps
from node.state.event_values import format_some
from node.state.model.command import ENTRY_BYTES_MAX, BatchCommand, Step, steps_of
from node.state.model.token_scopes import allows
from node.state.zone_queries import is_read_only, why_read_only
from node.util.cancellation import raise_if_cancelled, until_cancelled
from node.zone.name import Name, format_name

OBJECTS_MAX = OPERATIONS_MAX
"""Maximum objects of a write that is one log entry, as in a batch."""
AgreedPlan = Annotated[
    str, Meta(description="refuse if the objects are not those of the dry run with this plan")
]


class SelectionBody(Body, kw_only=True):
    """A change of many objects, all or nothing."""

    plan: AgreedPlan = ""


def path_of(*segments: str) -> str:
    """Return a path of /v1."""
    return "/v1/" + "/".join(quote(segment, safe="") for segment in segments)


class SelectedWrite:
    """Collects the steps for the selected objects, and why some are skipped."""

    def __init__(self, context: ApiContext, request: Request, noun: str) -> None:
        self.state = context.state()
        """The State on which all objects are selected and planned."""
        self._context = with_state(context, self.state)
        self._request = request
        self._noun = noun
        self.count_max = OBJECTS_MAX
        self._steps: dict[str, tuple[Step, ...]] = {}
        self._bytes = 0
        self._digest = hashlib.blake2b(digest_size=8)
        self.skipped: dict[str, str] = {}
        self.is_partial = False
        self.notes: dict[str, str] = {}

    def plan(
        self, label: str, operation: BatchOperation, query: dict[str, str] | None = None
    ) -> tuple[Step, ...]:
        """Return the steps of the single write for one object. Raises ``Problem``, which names the object."""
        raise_if_cancelled()
        try:
            reply = plan_operation(self._context, self._request, operation, query or {})
        except Problem as problem:
            if label in problem.detail:
                raise
            raise Problem(problem.code, f"{label}: {problem.detail}", problem.hint, problem.errors) from None
        return steps_of(reply.command) if isinstance(reply, Proposal) else ()

    def add(self, label: str, steps: tuple[Step, ...], present: object = None) -> None:
        """Add the steps for one object. Raises ``Problem`` past a limit.

        ``present`` is what they overwrite, if the write must be refused when that has changed since its dry run.
        """
        if not steps:
            return
        self._steps[label] = steps
        self._digest.update(msgspec.msgpack.encode((label, present)))
        self._bytes += len(msgspec.msgpack.encode(steps))
        if len(self._steps) > self.count_max:
            detail = f"at most {self.count_max:,} {self._noun} can change at once, but more are selected"
            raise Problem("too_large", detail, SPLIT_HINT)
        if self._bytes > ENTRY_BYTES_MAX:
            raise Problem("too_large", f"the change is larger than {ENTRY_BYTES_MAX // 2**20} MiB", SPLIT_HINT)

    def add_zones(
        self, zones: Mapping[Name, bool], plan_zone: Callable[[Name], tuple[tuple[Step, ...], object]]
    ) -> None:
        """Add the steps for the result of ``select_zones``. ``plan_zone`` returns the last two arguments of ``add``.

        A zone that only a pattern has selected is skipped if it cannot be written. Raises ``Problem`` if all are.
        """
        whole = self.state.whole
        identity = self._request.identity
        unwritable = {}
        for apex, is_named in until_cancelled(zones.items()):
            label = format_name(apex)
            if not is_named and is_read_only(whole, whole.zones[apex]):
                unwritable[label] = f"it is {why_read_only(whole, apex)}"
                continue
            steps, present = plan_zone(apex)
            needs = needed_scopes(BatchCommand(steps), whole)
            missing = next((need for need in needs if not allows(identity.scopes, need)), None)
            if missing is None:
                self.add(label, steps, present)
            elif is_named:
                raise missing_scope(identity, missing)
            else:
                unwritable[label] = f"you lack the scope {missing}"
        if len(unwritable) == len(zones):
            raise all_skipped_problem("no zone that matches can be written", unwritable)
        self.skipped |= unwritable

    def propose(self, agreed_digest: str, *, can_stage: bool = False) -> Reply:
        """Propose all steps as one change. Raises ``Problem`` if ``agreed_digest`` is that of other objects."""
        state = self.state
        digest = self._digest.hexdigest()
        if agreed_digest and agreed_digest != digest:
            raise Problem("precondition", "the cluster changed since the plan was made", "make the plan again")
        outcome: Row = {"selected": list(self._steps), "skipped": self.skipped}
        preview: Row = outcome | {"plan": digest}
        outcome |= {"is_partial": self.is_partial, "notes": self.notes}
        if not self._steps:
            if self._request.is_dry_run:
                return json_response(DryRun(changed=False, **preview), state.index)
            return json_response(SelectionWritten(state.index, None, False, **outcome), state.index)
        steps = tuple(chain.from_iterable(self._steps.values()))
        staging, command = split_steps(state, steps, uuid4().hex) if can_stage else ((), BatchCommand(steps))
        answer = partial(write_response, returns=SelectionWritten, **outcome)
        return Proposal(command, answer, can_replan=True, staging=staging, preview_fields=preview)


def all_skipped_problem(summary: str, skipped: Mapping[str, str]) -> Problem:
    """Return the refusal of a write that must skip all its objects. The client would take "no changes" for success."""
    reasons = format_some([f"{label} ({reason})" for label, reason in skipped.items()])
    return Problem("conflict", f"{summary}: {reasons}")
