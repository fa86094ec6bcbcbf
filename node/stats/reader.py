"""Reads the traffic of one node from the file that its collector writes."""

import contextlib
import json
from collections.abc import Iterator
from functools import lru_cache
from heapq import nlargest
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta, Struct

from node.stats.database import ALL_ZONES, FILE_NAME, OPEN, TIERS, Tier, Topic
from node.stats.samples import DAY_S, Sample
from node.stats.top_keys import KEYS_MAX
from node.util.paths import exists
from node.util.text import PATTERN_CHARACTERS_MAX, Glob, pluralize

if TYPE_CHECKING:
    import sqlite3

STALE_S = 60
"""Figures are out of date if the collector has not written for this long."""
SAMPLES_MAX = 500
_CHARACTERS_MAX = 90_000
"""Space for the keys of a report, and half as much for its samples: other nodes accept only short responses."""
_FLUSH_DELAY_S = 30
"""Maximum seconds between a query and its flush. Traffic is recorded under the time of the flush."""
_COUNTS = msgspec.json.Decoder(dict[str, dict[str, int]])


class TrafficQuestion(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The parts of its traffic that a node is asked for. All nodes get the same ``now_s``, so their steps match."""

    now_s: Annotated[int, Meta(ge=0, le=2**40)]
    span_s: Annotated[int, Meta(ge=0, le=30 * DAY_S)] = 0
    """The period for counts and top keys; 0 for none."""
    zones: tuple[str, ...] | None = None
    """None for all traffic."""
    created_s: dict[str, int] = {}
    """When some of ``zones`` were created. The traffic of a former zone with such a name is left out."""
    name: Annotated[str, Meta(max_length=PATTERN_CHARACTERS_MAX)] = ""
    """A pattern. It works for counts, samples and the topics ``name`` and ``client``; the last needs ``zones``."""
    rcode: str = ""
    tops: Annotated[tuple[tuple[Topic, str], ...], Meta(max_length=8)] = ()
    """Topics, each with an rcode or an empty text."""
    limit: Annotated[int, Meta(ge=1, le=KEYS_MAX)] = KEYS_MAX
    after: dict[str, Annotated[int, Meta(ge=0, le=2**62)]] | None = None
    """Asks for samples: by node, the ``last_sample`` of its previous report."""

    @property
    def tier(self) -> Tier:
        return next(tier for tier in TIERS if tier.span_s >= self.span_s)

    @property
    def starts_s(self) -> range:
        """The starts of the steps of the counts. Those of a name come from top keys, so they are coarser."""
        step_s = self.tier.top_step_s if self.name else self.tier.count_step_s
        return range(self.tier.first_s(self.now_s, self.span_s), self.now_s + 1, step_s)


class Report(Struct):
    """One node's answer to a question."""

    name: str
    error: str = ""
    """Why the figures are missing or out of date."""
    seconds: dict[int, float] = {}
    """The time in which the node has counted, by start of the step."""
    counts: dict[str, dict[int, int]] = {}
    """Queries by rcode and start of the step."""
    tops: list[dict[str, int]] = []
    samples: list[Sample] = []
    last_sample: int = 0
    skipped_samples: bool = False


def read_report(directory: Path, node: str, question: TrafficQuestion, *, is_paused: bool = False) -> Report:
    """Answer a question. This reads the disk, so call it in a thread. An unusable file gives a report with an error.

    While the collector ``is_paused``, the time since its last flush counts as time without queries.
    """
    import sqlite3  # noqa: PLC0415 - an idle node does not need it

    path = directory / FILE_NAME
    try:
        with contextlib.closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)) as connection:
            connection.execute("BEGIN")  # a minute that moves between tiers meanwhile would count twice
            return _Reader(connection, question).read(node, is_paused=is_paused)
    except (sqlite3.Error, OSError, ValueError) as error:
        reason = f"its statistics cannot be read: {error}" if exists(path) else "it has no statistics yet"
        return Report(node, error=reason)


class _Reader:
    def __init__(self, connection: "sqlite3.Connection", question: TrafficQuestion) -> None:
        self._execute = connection.execute
        self._question = question
        # Periods share names, and the counts and the top names read the same 31 periods.
        self._matches = lru_cache(32 * KEYS_MAX)(Glob(question.name or "*").matches)
        self._starts_s = question.starts_s
        self._zones = json.dumps((ALL_ZONES,) if question.zones is None else question.zones)
        self._period_values = (OPEN, question.tier.span_s, self._starts_s.start)
        self._own_from_s = self._find_recreated_zones()

    def _find_recreated_zones(self) -> dict[str, int]:
        """Return for each zone that was deleted and created again the time from which the traffic is its own."""
        created_s = self._question.created_s
        statement = "SELECT zone, first_s FROM zones WHERE zone IN (SELECT value FROM json_each(?))"
        rows = self._execute(statement, (json.dumps(list(created_s)),))
        return {zone: created_s[zone] + _FLUSH_DELAY_S for zone, first_s in rows if first_s < created_s[zone]}

    def read(self, node: str, *, is_paused: bool) -> Report:
        question = self._question
        progress = self._execute("SELECT flushed_s FROM progress").fetchone()
        if progress is None:
            return Report(node, error="it has no statistics yet")
        report = Report(node)
        flushed_s = progress[0]
        if question.now_s - flushed_s > STALE_S and not is_paused:
            report.error = (
                f"its statistics ended {pluralize(round((question.now_s - flushed_s) / 60), 'minute')} ago"
            )
        if question.span_s:
            self._add_counts(report)
            if is_paused:
                self._add_pause(report, flushed_s)
            report.tops = [self._read_top(topic, rcode) for topic, rcode in question.tops]
        if question.after is not None:
            self._add_samples(report, question.after.get(node))
        return report

    def _step_of(self, start_s: int) -> int:
        return start_s - start_s % self._starts_s.step

    def _add_counts(self, report: Report) -> None:
        statement = "SELECT start_s, seconds FROM recorded WHERE tier IN (?, ?) AND start_s >= ?"
        for start_s, seconds in self._execute(statement, self._period_values):
            step = self._step_of(start_s)
            report.seconds[step] = report.seconds.get(step, 0) + seconds
        for start_s, rcode, queries in self._iter_counts():
            if self._question.rcode in ("", rcode):
                by_step = report.counts.setdefault(rcode, {})
                step = self._step_of(start_s)
                by_step[step] = by_step.get(step, 0) + queries

    def _add_pause(self, report: Report, began_s: float) -> None:
        for start_s in self._starts_s:
            seconds = min(start_s + self._starts_s.step, self._question.now_s) - max(start_s, began_s)
            if seconds > 0:
                report.seconds[start_s] = report.seconds.get(start_s, 0) + seconds

    def _select_counts(self) -> Iterator[tuple[int, str, str, int]]:
        # With all starts listed, SQLite jumps to the rows of the zones. With a range it would read those of all zones.
        statement = (
            "SELECT start_s, zone, rcode, queries FROM counts WHERE tier IN (?, ?)"
            " AND start_s IN (SELECT start_s FROM recorded WHERE start_s >= ?)"
            " AND zone IN (SELECT value FROM json_each(?))"
        )
        for start_s, zone, rcode, queries in self._execute(statement, (*self._period_values, self._zones)):
            if start_s >= self._own_from_s.get(zone, 0):
                yield start_s, zone, rcode, queries

    def _iter_counts(self) -> Iterator[tuple[int, str, int]]:
        if not self._question.name:
            yield from ((start_s, rcode, queries) for start_s, _, rcode, queries in self._select_counts())
            return
        for start_s, rcode, counts in self._iter_tables("name"):
            if queries := sum(counts[name] for name in filter(self._matches, counts)):
                yield start_s, rcode, queries

    def _iter_tables(self, topic: Topic) -> Iterator[tuple[int, str, dict[str, int]]]:
        """Yield the start of a period, an rcode, and the queries by value."""
        if topic == "zone" and self._question.zones is not None:
            for start_s, zone, rcode, queries in self._select_counts():
                yield start_s, rcode, {zone: queries}
            return
        # A period of top keys can begin before the first step in which the node has counted.
        step_s = self._question.tier.top_step_s
        starts_s = [*range(self._starts_s.start, self._starts_s.stop, step_s)]
        starts_s += [row[0] for row in self._execute("SELECT start_s FROM recorded WHERE tier = ?", (OPEN,))]
        # The plus sign keeps SQLite from using the range, with which it would read the rows of all zones.
        statement = (
            "SELECT start_s, zone, counts FROM tops WHERE tier IN (?, ?) AND +start_s >= ? AND topic = ?"
            " AND start_s IN (SELECT value FROM json_each(?)) AND zone IN (SELECT value FROM json_each(?))"
        )
        for start_s, zone, text in self._execute(
            statement, (*self._period_values, topic, json.dumps(starts_s), self._zones)
        ):
            if start_s >= self._own_from_s.get(zone, 0):
                for rcode, counts in _COUNTS.decode(text).items():
                    yield start_s, rcode, counts

    def _sum_tables(self, topic: Topic, wanted_rcode: str) -> dict[str, int]:
        """Return the queries by value over all periods; an empty rcode stands for all."""
        totals: dict[str, int] = {}
        for _, rcode, counts in self._iter_tables(topic):
            if wanted_rcode in ("", rcode):
                for value, queries in counts.items():
                    totals[value] = totals.get(value, 0) + queries
        return totals

    def _sum_matching(self, topic: Topic, wanted_rcode: str) -> dict[str, int]:
        """Return the queries for the names that match the pattern, by name or by client."""
        if topic != "client":
            by_name = self._sum_tables(topic, wanted_rcode)
            return {name: by_name[name] for name in filter(self._matches, by_name)}
        by_network: dict[str, int] = {}
        for pair, queries in self._sum_tables("name-client", wanted_rcode).items():
            name, _, network = pair.partition(" ")
            if self._matches(name):
                by_network[network] = by_network.get(network, 0) + queries
        return by_network

    def _read_top(self, topic: Topic, rcode: str) -> dict[str, int]:
        question = self._question
        totals = self._sum_matching(topic, rcode) if question.name else self._sum_tables(topic, rcode)
        top = {}
        characters_left = _CHARACTERS_MAX // len(question.tops)
        for value, queries in nlargest(question.limit, totals.items(), key=itemgetter(1)):
            characters_left -= len(value)
            if characters_left < 0:
                break
            top[value] = queries
        return top

    def _add_samples(self, report: Report, after: int | None) -> None:
        """Add the newest samples, oldest first."""
        question = self._question
        characters_left = _CHARACTERS_MAX // 2
        first, last = self._execute("SELECT min(number), max(number) FROM recent").fetchone()
        report.last_sample = last or 0
        report.skipped_samples = bool(after and first and first > after + 1)
        zones = None if question.zones is None else set(question.zones)
        for row in self._execute("SELECT * FROM recent WHERE number > ? ORDER BY number DESC", (after or 0,)):
            sample = Sample(*row[1:])
            is_wanted = (zones is None or sample.zone in zones) and question.rcode in ("", sample.rcode)
            is_former = sample.time_s < question.created_s.get(sample.zone, 0)
            if is_former or not is_wanted or not self._matches(sample.name):
                continue
            characters_left -= len(sample.name) + len(sample.zone)
            if len(report.samples) == min(question.limit, SAMPLES_MAX) or characters_left < 0:
                report.skipped_samples = after is not None
                break
            report.samples.append(sample)
        report.samples.reverse()
