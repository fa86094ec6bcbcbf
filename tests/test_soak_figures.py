"""The verdict of ``make soak`` on its figures."""

import os
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from tests.live.soak.figures import (
    FILL_SAMPLE_WRITES,
    FILL_WRITES,
    SAMPLES_MIN,
    WARM_UP_WRITES,
    MemorySample,
    Sample,
    compare_samples,
    read_usage,
)
from tests.support.gvisor import skip_under_gvisor

STEADY = Sample(
    WARM_UP_WRITES, main_mb=100, workers_mb=20, files=60, threads=12, cpu_ms_per_write=20, achieved_share=0.95
)


def complaints(samples: Sequence[MemorySample]) -> list[str]:
    return [line.partition(":")[0] for is_flat, line in compare_samples(samples) if not is_flat]


@pytest.mark.parametrize(
    ("figure", "step"),
    [
        ("main_mb", 0.3),
        ("workers_mb", 0.1),
        ("files", 1),
        ("threads", 1),
        ("cpu_ms_per_write", 0.5),
        ("achieved_share", -0.005),
    ],
)
def test_steady_change_fails_only_for_the_worse(figure: str, step: float) -> None:
    samples = [replace(STEADY, **{figure: getattr(STEADY, figure) + number * step}) for number in range(60)]
    assert complaints(samples) == [figure]
    assert complaints(samples[::-1]) == []


def test_growth_during_the_warm_up_passes() -> None:
    warm_up = [replace(STEADY, writes=400 * number, main_mb=50 + number) for number in range(30)]
    assert complaints(warm_up + [STEADY] * 30) == []


def test_memory_at_full_speed_must_level_off() -> None:
    steps = range(0, FILL_WRITES + 1, FILL_SAMPLE_WRITES)
    assert complaints([MemorySample(writes, 80 + min(writes, 10_000) / 1_000, 20) for writes in steps]) == []
    assert complaints([MemorySample(writes, 80 + writes / 1_000, 20) for writes in steps]) == ["main_mb"]


def test_a_few_bad_samples_pass() -> None:
    busy = replace(STEADY, main_mb=150, cpu_ms_per_write=90, achieved_share=0.2)
    assert complaints([STEADY] * 27 + [busy] * 3) == []


def test_short_run_does_not_pass() -> None:
    assert complaints([]) == ["too short"]
    assert complaints([replace(STEADY, writes=100)] * 50 + [STEADY] * (SAMPLES_MIN - 1)) == ["too short"]
    assert complaints([STEADY] * SAMPLES_MIN) == []


@skip_under_gvisor("does not report the memory of a process as Linux does")
def test_usage_of_a_process_is_read() -> None:
    start_s = time.process_time()
    usage = read_usage(os.getpid())
    assert start_s - 0.1 <= usage.cpu_s <= time.process_time() + 0.1
    assert 10 < usage.memory_mb < 10_000
    with Path(__file__).open():
        assert read_usage(os.getpid()).files > 3
