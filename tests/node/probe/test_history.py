"""The history of latency and uptime, and its files."""

import asyncio
import threading

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.health.service import Maintenance, Override
from node.probe import history as history_module
from node.probe import history_recorder
from node.probe.history import LATENCY_SPANS, Cell, History, uptime_percent
from node.probe.history_recorder import HistoryRecorder
from node.state.model.command import CastVotes, DeleteService, HealthVote
from node.state.name_health import assess_name
from node.state.state import EndpointState
from node.util.faults import Fault, faults
from node.zone.name import from_text
from tests.support.probe.probers import run_probers
from tests.support.probe.virtual_time import ALONE, REFUSED, UP, World, service
from tests.support.state.hosts import alias, unchecked
from tests.support.state.regions import APP, CUSTOMER, EU, EU_1, EU_2, US, TwoRegions

WWW = from_text("www.example.test")
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"
DAY_S = 86_400


class Observer:
    """A history with a clock that starts at midnight, and a service with two endpoints."""

    def __init__(self, now_s=20_000 * DAY_S):
        self.now_s = now_s
        self.history = History(lambda: self.now_s)
        self.world = World(service("www", FIRST, SECOND))

    def state(self, first, second, **fields):
        endpoints = ((FIRST, EndpointState(verdict=first)), (SECOND, EndpointState(verdict=second)))
        state = self.world.state
        published = tuple(key for key, row in endpoints if row.verdict != "down")
        is_down = first == second == "down"
        stored = replace(
            state.services[WWW], endpoints=endpoints, published=published, is_down=is_down, **fields
        )
        return replace(state, services=state.services.set(WWW, stored))

    def watch(self, seconds, state):
        self.history.observe(state)
        for _ in range(seconds // 10):
            self.now_s += 10
            self.history.observe(state)

    def restart(self, data_dir):
        """Start and stop a recorder, which loads and saves."""

        async def run():
            recorder = HistoryRecorder(self.history, lambda: None, data_dir)
            await recorder.start()
            await recorder.stop()

        asyncio.run(run())


@given(
    st.lists(st.tuples(st.integers(0, 70), st.booleans(), st.integers(0, 70_000)), max_size=30),
    st.sampled_from(list(LATENCY_SPANS)),
    st.integers(0, 100),
)
def test_latency_agrees_with_a_list_of_all_probes(steps, span, last_pause):
    observer = Observer()
    probes = []
    slots, step_s = LATENCY_SPANS[span]
    for pause, up, latency_ms in steps:
        observer.now_s += pause * step_s // 3
        observer.history.add(WWW, FIRST, up=up, latency_ms=latency_ms)
        probes.append((observer.now_s // step_s, up, min(latency_ms, 65_535)))
    observer.now_s += last_pause * step_s
    expected = []
    for period in range(observer.now_s // step_s - slots + 1, observer.now_s // step_s + 1):
        count = sum(probe[0] == period for probe in probes)
        good = [latency_ms for at, up, latency_ms in probes if up and at == period]
        mean_ms = round(sum(good) / len(good)) if good else 0
        expected.append(Cell(count, len(good), mean_ms, max(good, default=0)) if count else None)
    assert observer.history.cells(WWW, FIRST, span) == expected


def test_name_without_an_address_is_down_although_its_endpoints_are_up():
    observer = Observer()
    state = observer.state(
        "up", "up", overrides=((FIRST, Override("drain", 1, 1)), (SECOND, Override("drain", 1, 1)))
    )
    observer.watch(
        60, replace(state, services=state.services.set(WWW, replace(state.services[WWW], published=())))
    )
    assert observer.history.availability(WWW)[-1].state == "down"


def test_bars_show_the_worst_state_and_unseen_time_is_unknown():
    observer = Observer()
    up = observer.state("up", "up")
    observer.watch(1800, observer.state("undecided", "undecided"))
    observer.watch(1800, up)
    observer.watch(1800, observer.state("up", "down"))
    observer.watch(60, observer.state("down", "down"))
    observer.watch(1740, up)
    observer.now_s += 1800 + 900  # the process is paused
    observer.watch(900, up)
    observer.watch(1800, None)  # no quorum
    observer.watch(1790, observer.state("down", "down", maintenance=Maintenance(1, 1)))
    bars = observer.history.availability(WWW)
    expected = ["unknown", "up", "degraded", "down", "unknown", "partial", "unknown", "maintenance"]
    assert [bar.state for bar in bars] == ["unknown"] * 40 + expected
    assert (
        100 * 6240 / 6300
        == uptime_percent(bars)
        == uptime_percent(observer.history.availability(WWW, span="90d"))
    )
    assert [observer.history.availability(WWW, address)[42].state for address in (FIRST, SECOND)] == [
        "up",
        "down",
    ]


def test_days_last_90_days():
    observer = Observer()
    observer.watch(60, observer.state("down", "down"))
    observer.now_s += 89 * DAY_S
    assert observer.history.availability(WWW, span="90d")[0].down_s == 60
    observer.now_s += DAY_S
    observer.watch(60, observer.state("up", "up"))
    assert uptime_percent(observer.history.availability(WWW, span="90d")) == 100


def test_recording_continues_after_the_clock_was_wrong():
    observer = Observer()
    observer.watch(60, observer.state("down", "down"))
    observer.now_s -= 400 * DAY_S
    observer.watch(60, observer.state("up", "up"))
    assert uptime_percent(observer.history.availability(WWW)) == 100


def test_deleted_service_loses_its_history():
    observer = Observer()
    observer.watch(60, observer.state("up", "up"))
    observer.history.add(WWW, FIRST, up=True, latency_ms=1)
    observer.world.do(DeleteService(WWW))
    observer.watch(60, observer.world.state)
    assert uptime_percent(observer.history.availability(WWW)) is None
    assert not any(observer.history.cells(WWW, FIRST, "1h"))


def test_number_of_endpoints_is_limited(monkeypatch):
    monkeypatch.setattr(history_module, "TRACKS_MAX", 1)
    history = History()
    for address in (FIRST, SECOND):
        history.add(WWW, address, up=True, latency_ms=1)
    assert [any(history.cells(WWW, address, "1h")) for address in (FIRST, SECOND)] == [True, False]


def test_files_survive_a_restart_and_damage_and_do_not_grow(tmp_path, monkeypatch):
    writers = set()
    replace_file = history_recorder.replace_file
    monkeypatch.setattr(
        history_recorder,
        "replace_file",
        lambda *arguments: (writers.add(threading.current_thread()), replace_file(*arguments)),
    )
    before = Observer()
    path = tmp_path / "history" / "latency"
    before.watch(600, before.state("up", "down"))
    for address in (FIRST, SECOND):
        before.history.add(WWW, address, up=True, latency_ms=7)
    before.restart(tmp_path)
    content = path.read_bytes()
    assert writers
    assert threading.current_thread() not in writers

    path.write_bytes(content[:700] + b"\xff" + content[701:] + b"rest")
    after = Observer(before.now_s + 29 * DAY_S)
    after.restart(tmp_path)
    assert after.history.availability(WWW, span="90d")[-30].degraded_s == 600
    assert not any(after.history.cells(WWW, FIRST, "30d"))
    assert Cell(1, 1, 7, 7) in after.history.cells(WWW, SECOND, "30d")
    assert "history_damaged" in [fault.code for fault in faults.present()]
    faults.end_all("history_damaged")

    for _ in range(200):
        after.now_s += DAY_S // 2
        after.history.add(WWW, FIRST, up=True, latency_ms=7)
    after.restart(tmp_path)
    assert len(content) == path.stat().st_size


def test_failed_save_is_a_problem_until_one_succeeds(tmp_path):
    (tmp_path / "history").touch()
    Observer().restart(tmp_path)
    assert "history_not_saved" in [fault.code for fault in faults.present()]
    faults.end_all("history_damaged")
    (tmp_path / "history").unlink()
    Observer().restart(tmp_path)
    assert "history_not_saved" not in [fault.code for fault in faults.present()]


@pytest.mark.parametrize("cause", ["disk_low", "halt"])
def test_failed_save_is_retried_when_its_cause_ends(tmp_path, monkeypatch, cause):
    observer = Observer()
    rounds = []
    faults.begin(Fault("history_not_saved", "warning", "no space left"))
    if cause == "disk_low":
        faults.begin(Fault("disk_low", "warning", "its disk is full"))

    def current_state():
        return None if cause == "halt" and len(rounds) < 2 else observer.world.state

    async def run():
        done = asyncio.Event()

        async def next_round(_period_s):
            rounds.append(faults.has("history_not_saved"))
            if len(rounds) == 2:
                faults.end("disk_low")
            if len(rounds) == 3:
                done.set()
                await asyncio.Future()

        monkeypatch.setattr(history_recorder, "next_period", next_round)
        recorder = HistoryRecorder(observer.history, current_state, tmp_path)
        await recorder.start()
        await asyncio.wait_for(done.wait(), 60)
        await recorder.stop()

    asyncio.run(run())
    assert rounds == [True, True, False]


@pytest.mark.parametrize("has_file_of_aliases", [True, False])
def test_a_restart_keeps_the_days_also_from_a_release_without_aliases(tmp_path, has_file_of_aliases):
    state = TwoRegions().state
    before = Observer()
    before.watch(100, state)
    before.restart(tmp_path)
    if not has_file_of_aliases:
        (tmp_path / "history" / "aliases").unlink()

    after = Observer(before.now_s)
    after.restart(tmp_path)

    today = range(20_000, 20_001)
    assert after.history.read_days(from_text(APP), today) == ((100, 0, 0),)
    assert after.history.read_days(from_text(CUSTOMER), today) == ((100 if has_file_of_aliases else 0, 0, 0),)


def test_a_drained_pool_is_in_maintenance_while_nobody_visits_it():
    regions = TwoRegions(pool=True)
    regions.override("drain", EU, EU_1, EU_2)
    observer = Observer()
    observer.watch(100, regions.state)

    regions.do(alias("direct.example.com", EU))
    observer.watch(30, regions.state)

    assert observer.history.read_days(from_text(EU), range(20_000, 20_001)) == ((0, 30, 100),)


def test_only_the_names_above_a_change_are_judged_again(monkeypatch):
    regions = TwoRegions()
    regions.do(unchecked("other.example.org", US))
    regions.do(alias("other.example.com", "other.example.org"))
    regions.fail(EU_1)
    observer = Observer()
    observer.watch(10, regions.state)
    judged = set()

    def note_and_assess(state, publisher):
        judged.add(publisher.definition.fqdn)
        return assess_name(state, publisher)

    monkeypatch.setattr(history_module, "assess_name", note_and_assess)

    regions.do(CastVotes("ns1", (HealthVote(from_text(EU), EU_2, False),)))
    observer.watch(10, regions.state)
    assert judged == {from_text(EU)}

    regions.fail(EU_2)
    observer.watch(10, regions.state)
    assert judged == set(map(from_text, (EU, APP, CUSTOMER)))


def test_prober_records_results():
    world = World(service("www", FIRST, SECOND, interval_ms=2000), nodes=ALONE)
    world.answers = {FIRST: UP, SECOND: REFUSED}

    async def script(prober):
        await asyncio.sleep(150)
        return [prober.history.cells(WWW, address, "1h")[-2] for address in (FIRST, SECOND)]

    good, bad = run_probers(world, script)
    assert good.probes == good.good
    assert good.mean_ms == 3
    assert good.longest_ms == 3
    assert 29 <= good.probes <= 31
    assert bad.good == 0
    assert bad.mean_ms == 0
    assert bad.probes >= 29
