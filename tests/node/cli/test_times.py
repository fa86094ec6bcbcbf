"""Times and durations."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.api_types.times import parse_time
from node.cli import times
from node.util.text import format_duration, format_further_wait, format_seconds, format_wait
from node.util.times import parse_datetime


@pytest.mark.parametrize(
    ("expected", "seconds"),
    [
        ("0s", 0),
        ("41s", 41.9),
        ("1m", 60),
        ("2m 10s", 130),
        ("1h 1m", 3660),
        ("3d 4h", 273_600),
        ("1d", 86_430),
    ],
)
def test_format_duration(expected: str, seconds: float) -> None:
    assert format_duration(seconds) == expected


@pytest.mark.parametrize(
    ("expected", "text"),
    [("4m ago", "2026-11-22T14:08:00.000Z"), ("0s ago", "2027-01-01T00:00:00Z"), ("-", None)],
)
def test_ago(expected: str, text: str | None) -> None:
    assert times.ago(text) == expected


@pytest.mark.parametrize(
    ("expected", "text"),
    [
        ("14:08:00", "2026-11-22T14:08:00.000Z"),
        ("2026-11-21 14:08:00", "2026-11-21T14:08:00Z"),
        ("soon", "soon"),
    ],
)
def test_clock(expected: str, text: str) -> None:
    assert times.clock(text) == expected


@pytest.mark.parametrize(
    ("expected", "text"), [(0.25, "250ms"), (5, "5s"), (5, "5"), (120, "2m"), (5400, "1.5h"), (604_800, "7d")]
)
def test_durations(expected: float, text: str) -> None:
    assert times.duration_s(text) == expected


@pytest.mark.parametrize("text", ["", "soon", "-5s", "5y", "1e3", "5 5", "inf", "nan"])
def test_invalid_durations(text: str) -> None:
    with pytest.raises(ValueError, match="is not a duration"):
        times.duration_s(text)


@given(st.integers(0, 10**12))
def test_grouped(number: int) -> None:
    text = times.grouped(number)
    assert number == int(text.replace(" ", ""))
    assert all(len(group) <= 3 for group in text.split(" "))


def test_since() -> None:
    assert parse_datetime("2026-11-22T14:02:03Z") == times.since("10m")
    assert parse_datetime("2026-11-22T14:00:00+01:00") == times.since("2026-11-22T13:00:00Z")


@pytest.mark.usefixtures("fixed_environment")
def test_api_reads_a_time_without_offset_as_utc(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, nodes in different time zones would answer the same request differently."""
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    assert parse_time("1970-01-02") == 86_400_000


def test_sentences_have_whole_units() -> None:
    assert list(map(format_seconds, (0, 0.25, 1.0, 3600))) == [
        "0 seconds",
        "0.25 seconds",
        "1 second",
        "3,600 seconds",
    ]
    assert list(map(format_wait, (90, 3600, 3541))) == ["90 seconds", "1 hour", "59 minutes 1 second"]


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (1, "another second"),
        (11, "another 11 seconds"),
        (3600, "another hour"),
        (3660, "another 1 hour 1 minute"),
    ],
)
def test_further_wait(seconds: int, text: str) -> None:
    assert format_further_wait(seconds) == text
