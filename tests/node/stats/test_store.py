"""The history of traffic on disk."""

from pathlib import Path
from typing import Any

import pytest

from node.stats.database import FILE_NAME
from node.stats.reader import Report, TrafficQuestion, read_report
from node.stats.samples import DAY_S, Sample
from node.stats.store import Store, StoreError
from node.stats.top_keys import TopKeys, fair_share

NOW_S = 1_700_000_000


def sample(name: str, zone: str = "big.example", weight: int = 1) -> Sample:
    return Sample(NOW_S, name, 1, "NOERROR", zone, "", "192.0.2.0/24", "udp", weight)


def read(directory: Path, now_s: int, span_s: int = 3_600, **parts: Any) -> Report:
    return read_report(directory, "ns1", TrafficQuestion(now_s, span_s, tops=(("name", ""),), **parts))


@pytest.mark.parametrize("span_s", [3_600, DAY_S, 7 * DAY_S, 30 * DAY_S])
def test_history_survives_restarts_and_expires(tmp_path: Path, span_s: int) -> None:
    for now_s in (NOW_S, NOW_S + 1, NOW_S + 600):
        store = Store(tmp_path)
        store.add_samples([sample("www", weight=5)])
        store.add_counts({("big.example", "NOERROR"): 5})
        store.flush(now_s)
        store.close()
    for zones in (None, ("big.example",)):
        report = read(tmp_path, NOW_S + 600, span_s, zones=zones)
        assert report.tops == [{"www": 15}]
        assert sum(report.counts["NOERROR"].values()) == 15
    for now_s in (NOW_S + 700, NOW_S + 2 * span_s):
        store.flush(now_s)
    store.close()
    assert read(tmp_path, NOW_S + 600, span_s).tops == [{}]


def test_flood_fills_no_disk_and_hides_no_small_zone(tmp_path: Path) -> None:
    store = Store(tmp_path, bytes_max=3 * 2**20)
    for step in range(16):
        store.add_samples(sample(f"{step}-{number}-{'x' * 40}") for number in range(1_500))
        store.add_samples([sample("www", weight=50), sample("rare", zone="small.example")])
        store.flush(NOW_S + 300 * step)
    store.close()
    assert (tmp_path / FILE_NAME).stat().st_size <= 3 * 2**20
    now_s = NOW_S + 300 * 15
    assert next(iter(read(tmp_path, now_s).tops[0])) == "www"
    assert list(read(tmp_path, now_s, zones=("small.example",)).tops[0]) == ["rare"]


def test_damaged_file_is_reported_and_replaced(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes(b"damage" * 1_000)
    assert "cannot be read" in read(tmp_path, NOW_S).error
    store = Store(tmp_path)
    with pytest.raises(StoreError, match="was damaged"):
        store.flush(NOW_S)
    store.flush(NOW_S + 1)
    report = read(tmp_path, NOW_S + 1)
    store.close()
    assert report.error == ""


def test_key_that_gets_popular_late_enters_a_full_table() -> None:
    table = TopKeys({f"early{number}": 20 for number in range(10)})
    for _ in range(100):
        table.add("late", 1)
        table.trim(10)
    assert len(table.counts) == 10
    assert table.counts["late"] == 80


def test_small_tables_leave_their_share_to_large_ones() -> None:
    assert fair_share([900, 20, 500], 620) == 300
