"""withdrawal_percent_max: a push that removes most of a zone waits for an operator."""

import asyncio
from dataclasses import dataclass, field

import pytest

from node.push.withdrawal_limit import WINDOW_S, Withdrawals
from node.state.apply.push_targets import TARGET
from node.state.model.command import DeleteService, PutService
from node.state.model.command_types import ControlPush, HoldPush
from node.state.state import Accepted, Delivery, Refused
from node.state.texts.problems import describe_delivery
from node.zone.name import from_text
from tests.node.push.memory_target import (
    NODES,
    WWW,
    ZONE,
    A,
    Log,
    MemoryServer,
    addresses,
    run_virtually,
    service,
    state_of,
    target,
    until,
)
from tests.support.push.nodes import PusherNodes

API = from_text("api.example.org")
ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")


@dataclass
class ObservedLog:
    """A log whose state is observed at chosen times."""

    log: Log = field(default_factory=lambda: Log(PutService(service(*ADDRESSES)), TARGET.put(target())))
    withdrawals: Withdrawals = field(default_factory=Withdrawals)

    def put(self, *addresses: str, at_s: float) -> None:
        if addresses:
            self.log.do(PutService(service(*addresses)))
        else:
            self.log.do(DeleteService(WWW))
        self.withdrawals.observe(self.log.state, [WWW], at_s)


@pytest.fixture
def observed() -> ObservedLog:
    observed_ = ObservedLog()
    observed_.withdrawals.observe(observed_.log.state, None, 0.0)
    return observed_


def test_limit_is_exceeded_above_half(observed):
    observed.put(*ADDRESSES[:2], at_s=1.0)
    assert None is observed.withdrawals.check_zone(ZONE, 50, 0, 1.0)
    observed.put(ADDRESSES[0], at_s=2.0)
    excess = observed.withdrawals.check_zone(ZONE, 50, 0, 2.0)
    assert (3, 4, observed.log.state.index) == (excess.withdrawn, excess.total, excess.index)


def test_withdrawals_outside_window_do_not_count(observed):
    for number, count in enumerate((3, 2, 1)):
        observed.put(*ADDRESSES[:count], at_s=number * WINDOW_S)
    assert None is observed.withdrawals.check_zone(ZONE, 50, 0, 2 * WINDOW_S)


def test_replaced_addresses_do_not_count(observed):
    observed.put(at_s=1.0)
    assert observed.withdrawals.check_zone(ZONE, 50, 0, 1.0) is not None
    observed.put(*ADDRESSES, at_s=2.0)
    assert None is observed.withdrawals.check_zone(ZONE, 50, 0, 2.0)
    observed.put("192.0.2.11", "192.0.2.12", "192.0.2.13", "192.0.2.14", at_s=3.0)
    assert None is observed.withdrawals.check_zone(ZONE, 50, 0, 3.0)


def test_limit_of_target(observed):
    observed.put(at_s=1.0)
    assert None is observed.withdrawals.check_zone(ZONE, 100, 0, 1.0)
    assert None is observed.withdrawals.check_zone(ZONE, 50, observed.log.state.index, 1.0)
    assert observed.withdrawals.check_zone(ZONE, 99, 0, 1.0) is not None


def test_withdrawals_after_full_comparison(observed):
    observed.log.do(DeleteService(WWW))
    observed.withdrawals.observe(observed.log.state, None, 1.0)
    assert 4 == observed.withdrawals.check_zone(ZONE, 50, 0, 1.0).withdrawn


def test_small_zone_has_no_limit():
    observed = ObservedLog(Log(PutService(service(*ADDRESSES[:3])), TARGET.put(target())))
    observed.withdrawals.observe(observed.log.state, None, 0.0)
    observed.put(at_s=1.0)
    assert None is observed.withdrawals.check_zone(ZONE, 1, 0, 1.0)


# --- in the log -----------------------------------------------------------------------------------


def test_released_hold_is_not_repeated():
    log = Log(PutService(service(*ADDRESSES)), TARGET.put(target()))
    hold = HoldPush("far", "ns1", log.state.index, ZONE, 3, 4)
    log.do(hold)
    assert describe_delivery(log.state.deliveries["far"], 1)[1].startswith(
        "3 of 4 service records of example.org."
    )
    refused = log.do(ControlPush("far", "refresh")).result
    assert isinstance(refused, Refused)
    assert refused.code == "precondition"
    log.do(ControlPush("far", "release"))
    assert isinstance(log.do(hold).result, Accepted)
    assert log.state.deliveries["far"].held is None
    assert isinstance(log.do(ControlPush("far", "release")).result, Refused)


def test_control_push_events():
    log = Log(TARGET.put(target()))
    before = log.state.events_next
    log.do(ControlPush("far", "pause"), ControlPush("far", "pause"), ControlPush("far", "resume"))
    kinds = [log.state.events[n].kind for n in range(before, log.state.events_next)]
    assert ["push.paused", "push.resumed"] == kinds
    assert "not-found" == log.do(ControlPush("near", "pause")).result.code
    assert not log.state.deliveries.get("far", Delivery()).is_stopped


# --- in the pusher --------------------------------------------------------------------------------


def test_mass_withdrawal_waits_for_release():
    async def scenario() -> None:
        log = Log(PutService(service(*ADDRESSES)), TARGET.put(target(withdrawal_percent_max=50)))
        server = MemoryServer()
        async with PusherNodes(log, server).running() as team:
            await until(
                lambda: server.rdatas(WWW, A) == addresses(*ADDRESSES), "the server has what was decided"
            )
            log.do(PutService(service(ADDRESSES[0])))
            await until(lambda: log.state.deliveries["far"].held is not None, "the target is held")
            await asyncio.sleep(30)
            assert addresses(*ADDRESSES) == server.rdatas(WWW, A)
            assert "held" == state_of(team.pushers[NODES[0]])
            log.do(ControlPush("far", "release"))
            await until(
                lambda: server.rdatas(WWW, A) == addresses(ADDRESSES[0]), "the server has what was decided"
            )

    run_virtually(scenario())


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
