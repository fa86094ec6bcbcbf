"""Messages get a fixed share of the time, and each flow its part. The clock is simulated."""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest

from node.dns.time_share import BURST_S, SHARE, TURN_S, WAIVED_S, TimeShare
from node.dns.worker.backlog import GROUPS
from node.dns.worker.batch import Sender
from node.dns.worker.process import Replies

CHEAP_S = 0.0001
EXPENSIVE_S = 0.005


class Simulation:
    """An event loop with one timer, and clients that always have a message waiting."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = 1000.0
        self.share = TimeShare(clock_s=lambda: self.now_s)
        self.used_us: Counter[int] = Counter()
        """Microseconds by flow."""
        self.longest_turn_s = 0.0
        self._timers: list[tuple[float, Callable[[], None]]] = []
        monkeypatch.setattr(asyncio, "get_running_loop", lambda: self)

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self._timers.append((delay_s, callback))

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.call_later(0, callback)

    def flood(self, flow: int, cost_s: float, then: Callable[[], None] = lambda: None) -> None:
        def answer() -> None:
            self.now_s += cost_s
            self.used_us[flow] += round(cost_s * 1e6)
            then()
            self.flood(flow, cost_s, then)

        self.share.submit(flow, answer)

    def run(self, seconds: float) -> None:
        ends_at_s = self.now_s + seconds
        while self.now_s < ends_at_s and self._timers:
            ((delay_s, callback),) = self._timers
            self._timers = []
            began_s = self.now_s = self.now_s + delay_s
            callback()
            self.longest_turn_s = max(self.longest_turn_s, self.now_s - began_s)


@pytest.fixture
def simulation(monkeypatch: pytest.MonkeyPatch) -> Simulation:
    return Simulation(monkeypatch)


@pytest.mark.parametrize("flows", [1, 3_000])
@pytest.mark.parametrize("cost_s", [CHEAP_S, EXPENSIVE_S])
def test_flood_gets_the_share_in_short_turns(simulation: Simulation, flows: int, cost_s: float) -> None:
    for flow in range(flows):
        simulation.flood(flow, cost_s)
    simulation.run(10)
    assert simulation.used_us.total() / 1e6 == pytest.approx(10 * SHARE + BURST_S, abs=0.02)
    assert simulation.longest_turn_s <= TURN_S + cost_s


def test_flows_get_equal_time_whatever_their_messages_cost(simulation: Simulation) -> None:
    simulation.flood(0, CHEAP_S)
    simulation.flood(1, EXPENSIVE_S)
    simulation.run(4)
    assert simulation.used_us[1] == pytest.approx(simulation.used_us[0], rel=0.02)


def test_many_flows_of_one_kind_get_as_much_as_another_kind(simulation: Simulation) -> None:
    for flow in (*range(200), GROUPS):
        simulation.flood(flow, CHEAP_S)
    simulation.run(4)
    assert simulation.used_us[GROUPS] / simulation.used_us.total() == pytest.approx(0.5, abs=0.02)


def test_message_of_another_flow_overtakes_a_flood(simulation: Simulation) -> None:
    for _ in range(200):
        simulation.flood(0, CHEAP_S)
    simulation.run(4)
    before_us = simulation.used_us[0]
    seen_us = []
    simulation.share.submit(1, lambda: seen_us.append(simulation.used_us[0]))
    simulation.run(1)
    assert seen_us == [before_us]


def test_the_loop_is_free_after_a_long_job_even_in_a_burst(simulation: Simulation) -> None:
    simulation.flood(0, 0.04)
    simulation.run(0.19)
    assert not simulation.share.budget.wait_s()
    assert simulation.used_us[0] == 120_000


def test_long_work_is_not_waived(simulation: Simulation) -> None:
    simulation.flood(0, 10 * WAIVED_S, simulation.share.waive_cost)
    simulation.run(10)
    assert simulation.used_us[0] / 1e6 == pytest.approx((10 * SHARE + BURST_S) / 0.9, rel=0.05)


def test_later_work_counts_and_waived_work_does_not(simulation: Simulation) -> None:
    simulation.flood(0, CHEAP_S, partial(simulation.share.add_cost, 9 * CHEAP_S))
    simulation.run(10)
    assert simulation.used_us[0] / 1e6 == pytest.approx((10 * SHARE + BURST_S) / 10, rel=0.02)
    simulation.share = TimeShare(clock_s=lambda: simulation.now_s)
    simulation._timers.clear()
    simulation.flood(1, EXPENSIVE_S, simulation.share.waive_cost)
    simulation.run(10)
    assert simulation.used_us[1] / 1e6 == pytest.approx(10, rel=0.01)


def test_failing_job_does_not_stop_the_others(simulation: Simulation) -> None:
    simulation.share.submit(0, partial(int, "no number"))  # type: ignore[arg-type]
    simulation.flood(0, CHEAP_S)
    with pytest.raises(ValueError, match="no number"):
        simulation.run(1)
    simulation.run(0.01)
    assert simulation.used_us[0]


def test_debt_ends_with_the_flood(simulation: Simulation) -> None:
    """Reading from the workers is charged, but does not wait."""
    budget = simulation.share.budget
    assert not budget.is_low()
    for _ in range(6_000):
        simulation.now_s += 0.01
        budget.charge(0.01)
    assert 0 < budget.wait_s() < 0.25
    assert budget.is_low()
    simulation.now_s += 1
    assert not budget.is_low()


def test_flood_from_many_workers_leaves_places_to_others(simulation: Simulation) -> None:
    answered: list[bytes] = []
    replies = Replies(lambda packet, _: answered.append(packet), simulation.share)
    address = socket.AF_INET.to_bytes(2, "little") + bytes(14)
    with socket.socket(socket.AF_UNIX) as link:
        for number in range(20_000):
            replies.ask(link, 0, Sender(address, b"", number % 16), b"flood")
        replies.ask(link, 0, Sender(address, b"", 16), b"other zone")
        for _ in range(200):
            replies.ask(link, 0, Sender(address, b"", GROUPS), b"other kind")
        simulation.run(1)
    assert answered.count(b"other zone") == 1
    assert answered.count(b"other kind") == 200
    assert 20_000 - simulation.share.shed == answered.count(b"flood") < 3_000
