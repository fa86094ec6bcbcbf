"""What a node does next for a push target, when, and whether it reports the result."""

from typing import Any

import pytest

from node.push.delivery import POSTPONED, RecordKey
from node.push.errors import PushError
from node.push.schedule import TargetSchedule, assignment_order, back_off_s, next_step, should_report_success
from node.push.settings import PusherSettings
from node.push.zone_progress import ZoneProgress
from node.state.model.command_types import ControlPush, ReportPush
from node.state.state import Delivery, PushAttempt
from tests.support.push.memory_target import NODES, WWW, ZONE, A, target, with_target
from tests.support.push.nodes import FIRST, SECOND

ERROR = PushError("permanent", "refused", "the server refuses it")
REFUSED = {RecordKey(ZONE, WWW, A): ERROR}
SUCCESS = PushAttempt(7, ok=True, at_ms=2)


def make_schedule(**fields: Any) -> TargetSchedule:
    return TargetSchedule(target(min_interval_ms=5000), next_verify_at=160, next_serial_at=110, **fields)


@pytest.mark.parametrize(
    ("node", "is_behind", "fields", "expected"),
    [
        ("removed", True, {}, ("none", 100)),
        (FIRST, True, {"sent_at": 99}, ("push", 99 + 5)),
        (SECOND, True, {"behind_since": 50}, ("push", 100 + 3 + 5)),  # the delivery restarts the wait
        (FIRST, False, {}, ("verify", 110)),
        (FIRST, False, {"retry_at": 120}, ("verify", 120)),
        (FIRST, False, {"problem": ERROR, "retry_at": 101}, ("verify", 101)),
        (FIRST, False, {"failed": REFUSED, "failed_retry_at": 102}, ("verify", 102)),
        (SECOND, False, {}, ("none", 100)),
        (SECOND, False, {"sent_plan": 1, "retry_at": 101}, ("verify", 101)),
    ],
)
def test_next_step_after_a_delivery(
    node: str, is_behind: bool, fields: dict[str, Any], expected: object
) -> None:
    log = with_target("192.0.2.1", "192.0.2.2")
    log.do(ReportPush("far", FIRST, log.state.index, ok=True))
    if is_behind:
        log.vote("192.0.2.1", up=False)
    assert next_step(make_schedule(**fields), log.state, node, None, PusherSettings(), now=100) == expected


@pytest.mark.parametrize(
    ("attempts", "fields", "is_news"),
    [
        ({FIRST: SUCCESS}, {}, False),
        ({FIRST: SUCCESS}, {"failed": REFUSED}, True),
        ({FIRST: SUCCESS}, {"created_names": {WWW: 7}}, True),
        ({FIRST: SUCCESS}, {"negative_ttls": {ZONE: 60}}, True),
        ({FIRST: SUCCESS, SECOND: PushAttempt(7, ok=False, at_ms=3)}, {}, True),
        ({SECOND: SUCCESS}, {}, True),
        ({SECOND: SUCCESS, FIRST: PushAttempt(7, ok=False, at_ms=1)}, {}, True),
        ({SECOND: SUCCESS, FIRST: PushAttempt(6, ok=True, at_ms=1)}, {}, True),
    ],
)
def test_success_is_reported_if_it_is_news(
    attempts: dict[str, PushAttempt], fields: dict[str, Any], is_news: bool
) -> None:
    delivery = Delivery(applied_index=7, attempts=tuple(attempts.items()))
    assert should_report_success(make_schedule(**fields), delivery, FIRST, plan=7) == is_news


def test_node_with_the_newest_delivery_is_assigned() -> None:
    delivery = Delivery(
        applied_index=7, attempts=((FIRST, PushAttempt(6, ok=True, at_ms=1)), (SECOND, SUCCESS))
    )
    assert assignment_order(NODES, "far", delivery)[0] == SECOND


def test_wait_for_refused_records_starts_again_with_new_or_postponed_ones() -> None:
    other_key = RecordKey(ZONE, ZONE, A)
    two_refused = REFUSED | {other_key: ERROR}
    one_postponed = REFUSED | {other_key: PushError("retryable", POSTPONED, "not tried yet")}
    schedule = make_schedule()
    waits_s = []
    for failed in [REFUSED] * 8 + [two_refused, two_refused, one_postponed]:
        schedule.set_failed(failed, PusherSettings(), now=0)
        waits_s.append(schedule.failed_retry_at)
    assert waits_s == [0.5, 1, 2, 4, 8, 16, 32, 60, 0.5, 1, 0.5]


def test_lost_report_is_repeated_at_growing_intervals() -> None:
    assert [back_off_s(failures, PusherSettings(), random=1) for failures in (1, 2)] == [0.5, 1]


def test_paused_target_has_no_next_step() -> None:
    log = with_target("192.0.2.1")
    log.do(ControlPush("far", "pause"))
    assert next_step(make_schedule(), log.state, FIRST, None, PusherSettings(), now=100) == ("none", 100)


def test_reset_keeps_refused_records_until_they_are_tried_again() -> None:
    progress = ZoneProgress(pushed=7, read=7, read_at=160, failed=REFUSED)
    schedule = make_schedule(zones={ZONE: progress}, failures=9, retry_at=130, rest_until=200)
    schedule.reset()
    assert schedule.retry_at == 0
    assert schedule.rest_until == 0
    assert progress.due_at == 0
    assert progress.list_refusals() == REFUSED
