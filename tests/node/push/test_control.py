"""Pausing, resuming and refreshing a push target."""

import asyncio

from node.state.apply.push_targets import TARGET
from node.state.model.command import PutService
from node.state.model.command_types import ControlPush, RecordFailure, ReportPush
from node.state.state import Delivery
from tests.support.push.memory_target import (
    WWW,
    ZONE,
    A,
    Log,
    MemoryServer,
    addresses,
    run_virtually,
    service,
    target,
    until,
)
from tests.support.push.nodes import PusherNodes

ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")


def test_control_push_events():
    log = Log(TARGET.put(target()))
    before = log.state.events_next
    log.do(ControlPush("far", "pause"), ControlPush("far", "pause"), ControlPush("far", "resume"))
    kinds = [log.state.events[n].kind for n in range(before, log.state.events_next)]
    assert kinds == ["push.paused", "push.resumed"]
    assert log.do(ControlPush("near", "pause")).result.code == "not-found"
    assert not log.state.deliveries.get("far", Delivery()).paused


def test_paused_target():
    async def scenario() -> None:
        log = Log(PutService(service(*ADDRESSES)), TARGET.put(target()))
        server = MemoryServer()
        async with PusherNodes(log, server).running():
            await until(
                lambda: server.rdatas(WWW, A) == addresses(*ADDRESSES), "the server has what was decided"
            )
            log.do(ControlPush("far", "pause"), PutService(service(ADDRESSES[1])))
            await asyncio.sleep(30)
            assert addresses(*ADDRESSES) == server.rdatas(WWW, A)
            log.do(ControlPush("far", "resume"))
            await until(
                lambda: server.rdatas(WWW, A) == addresses(ADDRESSES[1]), "the server has what was decided"
            )

    run_virtually(scenario())


def test_refresh_command():
    async def scenario() -> None:
        log = Log(PutService(service(*ADDRESSES)), TARGET.put(target()))
        server = MemoryServer()
        async with PusherNodes(log, server).running():
            await until(
                lambda: server.rdatas(WWW, A) == addresses(*ADDRESSES), "the server has what was decided"
            )
            await until(lambda: log.delivered() > 0, "it is reported")
            server.rrsets.clear()  # without another serial: nothing tells that it changed
            log.do(ControlPush("far", "refresh"))
            index = log.state.index
            await until(lambda: log.delivered() >= index, "the refresh is done")
            assert addresses(*ADDRESSES) == server.rdatas(WWW, A)

    run_virtually(scenario())


def test_paused_target_is_not_refreshed():
    log = Log(TARGET.put(target()), ControlPush("far", "pause"))
    assert log.do(ControlPush("far", "refresh")).result.code == "precondition"


def test_late_report_does_not_replace_a_newer_one():
    log = Log(TARGET.put(target()), ReportPush("far", "ns1", 2, True), ReportPush("far", "ns2", 1, True))
    assert log.delivered() == 2


def test_only_a_change_of_the_result_is_an_event():
    log = Log(TARGET.put(target()))
    before = log.state.events_next
    log.do(*(ReportPush("far", "ns1", 2, is_ok) for is_ok in (False, False, True, True, False)))
    kinds = [log.state.events[n].kind for n in range(before, log.state.events_next)]
    assert kinds == ["push.failed", "push.succeeded", "push.failed"]


def test_deleted_target_leaves_nothing_to_a_new_one():
    log = Log(TARGET.put(target()), ControlPush("far", "pause"), TARGET.delete("far"))
    assert log.do(ReportPush("far", "ns1", 2, True)).result.code == "not-found"
    log.do(TARGET.put(target()))
    assert "far" not in log.state.deliveries


def test_target_needs_a_name():
    assert Log().do(TARGET.put(target(""))).result.code == "invalid"


def test_event_about_a_refused_zone_names_no_record():
    log = Log(TARGET.put(target()))
    failures = (RecordFailure(ZONE, ZONE, 0, "NOTAUTH"),)
    (event,) = log.do(ReportPush("far", "ns1", 2, True, failures=failures, failed=1)).changed.events
    assert event.data["failed_zone"] == "example.org."
    assert "name" not in event.data
    assert "type" not in event.data
