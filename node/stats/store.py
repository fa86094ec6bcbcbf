"""Writes the traffic of a node to disk. Memory and file have a limit, whatever is queried."""

# ruff: noqa: S608  # statements are composed of constants and numbers only

import contextlib
import json
import sqlite3
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from pathlib import Path

from node.stats import database
from node.stats.database import ALL_ZONES, OPEN, OPEN_STEP_S, RECENT_MAX, TIERS, Topic
from node.stats.samples import DAY_S, NO_ZONE, Counts, Sample
from node.stats.top_keys import KEYS_MAX, TopKeys, fair_share
from node.util.paths import exists

ZONE_KEYS_MAX = 20_000
"""Keys that the tables of all zones share in one period."""
_PAUSE_S_MAX = 30
"""A longer time between two flushes is a gap in the charts."""
_SAMPLES_PER_TRIM = 5_000
_PAGE_BYTES = 4_096
_DAMAGE_CODES = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)

Tables = defaultdict[tuple[str, Topic], TopKeys]
"""By zone and topic."""


class StoreError(Exception):
    """A flush failed, and the figures since the previous one are lost. The message is for operators.

    If the file was damaged, all figures are lost.
    """


class _Batch:
    """What has arrived since the previous flush."""

    def __init__(self) -> None:
        self.tables: Tables = defaultdict(TopKeys)
        self.counts: Counter[tuple[str, str]] = Counter()
        self.recent: deque[Sample] = deque(maxlen=RECENT_MAX)
        self.sample_count = 0


class Store:
    """Collects figures in memory, and writes them at each ``flush``.

    Flush every second or two, in a thread of its own: once a minute that can take a second. Another thread
    may call the ``add_`` methods meanwhile.
    """

    def __init__(self, directory: Path, bytes_max: int = database.BYTES_MAX) -> None:
        """The first flush creates or opens the file."""
        self._path = directory / database.FILE_NAME
        self._pages_max = bytes_max // _PAGE_BYTES
        self._connection: sqlite3.Connection | None = None
        self._lock = threading.Lock()
        self._batch = _Batch()

    def add_samples(self, samples: Iterable[Sample]) -> None:
        with self._lock:
            batch = self._batch
            for sample in samples:
                batch.recent.append(sample)
                keys: tuple[tuple[Topic, str], ...] = (
                    ("name", f"{sample.rcode} {sample.name}"),
                    ("client", f"{sample.rcode} {sample.network}"),
                    ("class", f"{sample.rcode} {sample.client_class}"),
                    ("type", f"{sample.rcode} {sample.type}"),
                )
                for topic, key in keys:
                    batch.tables[ALL_ZONES, topic].add(key, sample.weight)
                if sample.zone != NO_ZONE:
                    for topic, key in keys:
                        batch.tables[sample.zone, topic].add(key, sample.weight)
                    pair = f"{sample.rcode} {sample.name} {sample.network}"
                    batch.tables[sample.zone, "name-client"].add(pair, sample.weight)
                batch.sample_count += 1
                if batch.sample_count % _SAMPLES_PER_TRIM == 0:
                    _trim(batch.tables)

    def add_counts(self, counts: Counts) -> None:
        with self._lock:
            for (zone, rcode), queries in counts.items():
                if queries > 0:
                    self._batch.counts[zone, rcode] += queries
                    self._batch.counts[ALL_ZONES, rcode] += queries
                    self._batch.tables[ALL_ZONES, "zone"].add(f"{rcode} {zone}", queries)

    def flush(self, now_s: float) -> None:
        """Write all that was added, as traffic of the time ``now_s``.

        Raises ``StoreError``. The next flush tries again, with a new file if this one was damaged.
        """
        with self._lock:
            batch, self._batch = self._batch, _Batch()
        try:
            if not exists(self._path):  # a deleted file would take writes without an error
                self.close()
            if self._connection is None:
                self._open()
            assert self._connection is not None
            with self._connection:
                self._write(self._connection, batch, now_s)
        except (sqlite3.Error, OSError, ValueError) as error:
            self.close()
            # Errors of reads and writes have an extended code, whose low byte is the primary one.
            if isinstance(error, ValueError) or getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE_CODES:
                self._remove_files()
                raise StoreError(f"{self._path} was damaged, so the traffic history starts again") from error
            raise StoreError(f"cannot write {self._path}: {error}") from error

    def close(self) -> None:
        """Close the file without a flush."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _open(self) -> None:
        """Raises ``ValueError`` for a file that is damaged or has another layout."""
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        connection = self._connection = sqlite3.connect(self._path, check_same_thread=False)
        # With a write-ahead log, readers never wait, and a power failure loses only the last flushes.
        connection.executescript(
            f"PRAGMA page_size = {_PAGE_BYTES}; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;"
            f"PRAGMA journal_size_limit = {8 * 2**20}; PRAGMA max_page_count = {self._pages_max};"
            "PRAGMA temp_store = MEMORY;"
        )
        version = _read_pragma(connection, "user_version")
        if version == 0:
            connection.executescript(database.SCHEMA)
        elif version != database.VERSION or connection.execute("PRAGMA quick_check(1)").fetchone() != ("ok",):
            raise ValueError("unusable file")

    def _remove_files(self) -> None:
        for suffix in ("-wal", "-shm", ""):
            with contextlib.suppress(OSError):  # the next flush reports the file again
                Path(f"{self._path}{suffix}").unlink()

    def _write(self, connection: sqlite3.Connection, batch: _Batch, now_s: float) -> None:
        start_s = int(now_s) // OPEN_STEP_S * OPEN_STEP_S
        open_starts = connection.execute("SELECT start_s FROM recorded WHERE tier = ?", (OPEN,)).fetchall()
        for (open_start_s,) in open_starts:
            if open_start_s != start_s:
                self._drop_old_periods(connection, now_s)
                _close_minute(connection, open_start_s)
        connection.execute(_ADD_SECONDS, (OPEN, start_s, _advance_progress(connection, now_s)))
        rows = [(OPEN, start_s, zone, rcode, queries) for (zone, rcode), queries in batch.counts.items()]
        connection.executemany(_ADD_COUNT, rows)
        zones = {zone for zone, _ in batch.counts}
        connection.executemany(_NOTE_ZONE, [(zone, int(now_s), int(now_s) // DAY_S) for zone in zones])
        _merge_tables(connection, OPEN, start_s, batch.tables)
        _append_recent(connection, batch.recent, now_s)

    def _drop_old_periods(self, connection: sqlite3.Connection, now_s: float) -> None:
        """Delete what has expired. If the file is nearly full, also delete the oldest top keys, and then counts."""
        for tier in TIERS:
            for table in ("counts", "recorded", "tops"):
                statement = f"DELETE FROM {table} WHERE tier = ? AND start_s < ?"
                connection.execute(statement, (tier.span_s, tier.first_s(now_s, tier.span_s)))
        first_day = TIERS[-1].first_s(now_s, TIERS[-1].span_s) // DAY_S
        connection.execute("DELETE FROM zones WHERE last_day < ?", (first_day,))
        for tables in (("tops",), ("counts", "recorded")):
            while _used_pages(connection) > self._pages_max * 0.75:
                oldest = f"SELECT tier, start_s FROM {tables[0]} WHERE tier != {OPEN} ORDER BY start_s LIMIT 1"
                period = connection.execute(oldest).fetchone()
                if period is None:
                    break
                for table in tables:
                    connection.execute(f"DELETE FROM {table} WHERE tier = ? AND start_s = ?", period)


_ADD_COUNT = (
    "INSERT INTO counts VALUES (?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET queries = queries + excluded.queries"
)
_NOTE_ZONE = (
    "INSERT INTO zones VALUES (?, ?, ?)"
    " ON CONFLICT DO UPDATE SET last_day = excluded.last_day WHERE last_day < excluded.last_day"
)
_ADD_SECONDS = (
    "INSERT INTO recorded VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET seconds = seconds + excluded.seconds"
)


def _read_pragma(connection: sqlite3.Connection, name: str) -> int:
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])


def _used_pages(connection: sqlite3.Connection) -> int:
    return _read_pragma(connection, "page_count") - _read_pragma(connection, "freelist_count")


def _advance_progress(connection: sqlite3.Connection, now_s: float) -> float:
    """Note the time of this flush, and return the seconds that it covers."""
    (flushed_s,) = connection.execute("SELECT flushed_s FROM progress").fetchone() or (now_s,)
    passed_s = float(now_s - flushed_s)
    connection.execute("REPLACE INTO progress VALUES (1, ?)", (now_s,))
    return passed_s if 0 < passed_s <= _PAUSE_S_MAX else 1.0


def _close_minute(connection: sqlite3.Connection, start_s: int) -> None:
    """Move the figures of a minute from the tier ``OPEN`` to all others."""
    where = f"WHERE tier = {OPEN} AND start_s = {start_s}"
    (seconds,) = connection.execute(f"SELECT seconds FROM recorded {where}").fetchone()
    counts = connection.execute(f"SELECT zone, rcode, queries FROM counts {where}").fetchall()
    tables: Tables = defaultdict(TopKeys)
    for zone, topic, text in connection.execute(f"SELECT zone, topic, counts FROM tops {where}"):
        tables[zone, topic] = TopKeys(_decode_counts(text))
    for table in ("counts", "recorded", "tops"):
        connection.execute(f"DELETE FROM {table} {where}")
    for tier in TIERS:
        step = (tier.span_s, start_s - start_s % tier.count_step_s)
        connection.execute(_ADD_SECONDS, (*step, seconds))
        connection.executemany(_ADD_COUNT, [(*step, *row) for row in counts])
        _merge_tables(connection, tier.span_s, start_s - start_s % tier.top_step_s, tables)


def _merge_tables(connection: sqlite3.Connection, tier: int, start_s: int, additions: Tables) -> None:
    """Add keys to the tables of a period, and cut each to its share."""
    if not additions:
        return
    where = f"WHERE tier = {tier} AND start_s = {start_s}"
    sizes = {
        (zone, topic): size
        for zone, topic, size in connection.execute(f"SELECT zone, topic, size FROM tops {where}")
    }

    def load(place: tuple[str, Topic]) -> TopKeys:
        statement = f"SELECT counts, credits, floor FROM tops {where} AND zone = ? AND topic = ?"
        row = connection.execute(statement, place).fetchone()
        return TopKeys() if row is None else TopKeys(_decode_counts(row[0]), json.loads(row[1]), row[2])

    changed = {place: load(place) for place in additions}
    for place, table in changed.items():
        table.update(additions[place].counts)
        sizes[place] = len(table.counts)
    share = _zone_share(sizes)
    for place, size in sizes.items():
        if place not in changed and size > _keys_max(place, share):
            changed[place] = load(place)
    for place, table in changed.items():
        table.trim(_keys_max(place, share))
        row = (
            tier,
            start_s,
            *place,
            len(table.counts),
            table.floor,
            _encode_counts(table.counts),
            json.dumps(table.credits),
        )
        connection.execute("REPLACE INTO tops VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)


def _encode_counts(counts: dict[str, int]) -> str:
    """Write the column ``tops.counts``: ``{"NOERROR www": 5}`` becomes ``{"NOERROR": {"www": 5}}``."""
    by_rcode = defaultdict[str, dict[str, int]](dict)
    for key, queries in counts.items():
        rcode, _, value = key.partition(" ")
        by_rcode[rcode][value] = queries
    return json.dumps(by_rcode)


def _decode_counts(text: str) -> dict[str, int]:
    by_rcode = json.loads(text)
    return {f"{rcode} {value}": queries for rcode in by_rcode for value, queries in by_rcode[rcode].items()}


def _zone_share(sizes: dict[tuple[str, Topic], int]) -> int:
    return fair_share([size for (zone, _), size in sizes.items() if zone != ALL_ZONES], ZONE_KEYS_MAX)


def _keys_max(place: tuple[str, Topic], zone_share: int) -> int:
    zone, topic = place
    if topic == "zone":  # clients cannot invent zones, and each needs a key for each rcode
        return 5 * KEYS_MAX
    return KEYS_MAX if zone == ALL_ZONES else zone_share


def _trim(tables: Tables) -> None:
    share = _zone_share({place: len(table.counts) for place, table in tables.items()})
    for place, table in tables.items():
        table.trim(_keys_max(place, share))


def _append_recent(connection: sqlite3.Connection, samples: deque[Sample], now_s: float) -> None:
    if not samples:
        return
    (last,) = connection.execute("SELECT max(number) FROM recent").fetchone()
    # A new file starts at the time in microseconds, so that its numbers are above those that clients have seen.
    first = int(now_s * 1e6) if last is None else last + 1
    rows = [(number, *sample) for number, sample in enumerate(sorted(samples), first)]
    connection.execute("DELETE FROM recent WHERE number < ?", (first + len(rows) - RECENT_MAX,))
    connection.executemany("INSERT INTO recent VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
