"""The records of a zone as the dashboard lists them: in natural order, and searchable by parts of their text.

An index has one line of text for each record. It is built when a zone is first listed, and then follows the zone's
history. The lines are kept in blocks: a change rewrites one block, and a search skips blocks without the word.
"""

import contextlib
import re
import threading
from bisect import bisect_left, bisect_right
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import Struct

from node.health.selection import SERVICE_TYPES
from node.state.apply.signing import own_rrsets
from node.state.state import State
from node.util.cancellation import TimeLimitExceeded, require_thread, start_work, until_cancelled
from node.util.text import has_any
from node.util.threads import start_thread
from node.zone.name import (
    Name,
    format_name,
    iter_labels,
    relative_text,
    search_spellings,
    sort_key,
    try_encode_labels,
)
from node.zone.rdata_text import is_plain_text, rdata_to_text
from node.zone.rrset import (
    ALIAS,
    CNAME,
    DNAME,
    GENERATED_TYPES,
    MX,
    NS,
    PTR,
    SOA,
    SRV,
    STRING_BYTES_MAX,
    TXT,
    A,
    RRset,
    join_strings,
    split_records,
)
from node.zone.zone import Zone, deltas_since, sort_names

BLOCK_LINES = 256
INDEXES_MAX = 64
CHARACTERS_MAX = 50_000_000
"""Beyond this much text in all indexes, the oldest are dropped. 100,000 usual records have 4 million characters."""
PREPARED_RECORDS_MIN = 5_000
"""``prepare`` indexes only zones with at least this many records."""
PREPARED_RECORDS_MAX = 250_000
"""Maximum total number of records in the zones that ``prepare`` indexes."""
WORDS_MAX = 4
"""Maximum number of words in a filter. In a longer filter, the remaining text counts as the last word."""
_ENDS_WITH_NAME = frozenset({ALIAS, CNAME, DNAME, MX, NS, PTR, SRV})
_NUMBER = re.compile(rb"0*([0-9]+)")


class IndexedRecord(Struct, frozen=True, gc=False):
    """One record of an RRset. The records of a service count as one, whose ``rdata`` is None."""

    rrset: RRset
    rdata: bytes | None
    is_disabled: bool = False

    @property
    def comment(self) -> str:
        """The comment of this record."""
        return self.rrset.comment_of(self.rdata or b"")


def records_of(rrset: RRset) -> list[IndexedRecord]:
    """Return the enabled records of an RRset, and then the disabled ones."""
    enabled, disabled = split_records(rrset)
    records = [IndexedRecord(rrset, rdata) for rdata in enabled]
    if disabled:
        records += [IndexedRecord(rrset, rdata, True) for rdata in disabled]
    return records


def data_text(type_: int, rdata: bytes) -> str:
    """Write record data without the quotes and the final dot that ``rdata_from_input`` does not need."""
    if type_ == TXT and (text := _unquoted_text(rdata)):
        return text
    text = rdata_to_text(type_, rdata)
    # A name of one label keeps its dot: without it, "localhost." would be read as a name in the zone.
    if type_ in _ENDS_WITH_NAME and "\\" not in text and text.count(".") > 1:
        return text.removesuffix(".")
    return text


def _unquoted_text(rdata: bytes) -> str:
    """Return the joined strings of a TXT record, if typing that gives the same record; else an empty text."""
    strings = [
        rdata[start : start + 1 + STRING_BYTES_MAX] for start in range(0, len(rdata), 1 + STRING_BYTES_MAX)
    ]
    # A string begins with its length.
    if any(string[0] == 0 or string[0] != len(string) - 1 for string in strings):
        return ""
    try:
        text = b"".join(string[1:] for string in strings).decode()
    except UnicodeDecodeError:
        return ""
    is_plain = text.isprintable() and text == text.strip() and is_plain_text(text)
    return text if is_plain else ""


def joined_text(type_: int, rdata: bytes) -> str:
    """Return the text of a TXT record that has several strings, as its receivers read it; else an empty text."""
    return join_strings(rdata) if type_ == TXT and len(rdata) > 1 + rdata[0] else ""


def record_text(record: IndexedRecord) -> str:
    """Return the data of a record; for a service all its records."""
    if record.rdata is not None:
        return data_text(record.rrset.type, record.rdata)
    return ", ".join([data_text(record.rrset.type, rdata) for rdata in record.rrset.rdatas])


def natural_key(name: Name, *, from_left: bool = False) -> tuple[bytes, ...]:
    """Return a key that sorts names label by label, and numbers by value: app2 comes before app10."""
    labels = b"\0".join(iter_labels(name) if from_left else sort_key(name))
    # A number gets its length in front. The name itself tells app02 from app2.
    parts = _NUMBER.split(labels)
    for position in range(1, len(parts), 2):
        parts[position] = b"0%c%s" % (len(parts[position]), parts[position])
    return b"".join(parts), name


class _Block(Struct, frozen=True, gc=False):
    """Consecutive records; a name is never split across blocks.

    Each record has an owner, a type and a line in ``text``.
    """

    owners: tuple[Name, ...]
    types: tuple[int, ...]
    text: str


_Line = tuple[Name, int, str]


def _iter_blocks(lines: Iterable[_Line]) -> Iterator[_Block]:
    waiting: list[_Line] = []
    for line in lines:
        if len(waiting) >= BLOCK_LINES and line[0] != waiting[-1][0]:
            yield _make_block(waiting)
            waiting = []
        waiting.append(line)
    if waiting:
        yield _make_block(waiting)


def _make_block(lines: list[_Line]) -> _Block:
    owners, types, texts = zip(*lines, strict=True)
    return _Block(owners, types, "\n".join(texts))


class _Source:
    """One version of a zone, with the other data that determines its listed records."""

    def __init__(self, state: State, zone: Zone, services: Iterable[Name] | None = None) -> None:
        """``services`` are those of the zone, if the caller knows them."""
        self.state = state
        self.zone = zone
        self.is_signing = zone.name in state.signing
        if services is None:
            services = (fqdn for fqdn, stored in state.services.items() if stored.service.zone == zone.name)
        self.services = frozenset(services)

    def records_at(self, name: Name) -> list[IndexedRecord]:
        """Return the records of a name. The SOA is left out: it is edited as the settings of the zone."""
        records: list[IndexedRecord] = []
        is_service = name in self.services
        for rrset in own_rrsets(self.state, self.zone, name):
            if is_service and rrset.type in SERVICE_TYPES:
                records.append(IndexedRecord(rrset, None))
            elif rrset.type != SOA:
                records += records_of(rrset)
        if is_service and all(record.rdata is not None for record in records):
            records.insert(0, IndexedRecord(RRset(name, A, 0, ()), None))  # it publishes nothing at the moment
        return records

    def lines_at(self, name: Name) -> list[_Line]:
        """Return what a filter searches. Only the name is followed by a tab."""
        short_name = relative_text(name, self.zone.name)
        lines = []
        for record in self.records_at(name):
            text = record_text(record)
            joined = joined_text(record.rrset.type, record.rdata) if record.rdata else ""
            # A long text, such as a DKIM key, is shown joined, and need not be there twice.
            more = " ".join(f"{record.comment} {'' if joined == text else joined}".split())
            lines.append((name, record.rrset.type, f"{short_name}\t{text} {more}".lower()))
        return lines


def group_services(state: State) -> dict[Name, list[Name]]:
    """Return the names of the services by zone."""
    by_zone: dict[Name, list[Name]] = {}
    for fqdn, stored in until_cancelled(state.services.items()):
        by_zone.setdefault(stored.service.zone, []).append(fqdn)
    return by_zone


def count_records(state: State, zone: Zone, services: Mapping[Name, Collection[Name]]) -> int:
    """Return the length of a zone's list of records without building it. Another signer's signatures do not count.

    ``services`` is from ``group_services``, so that a list of zones visits each service once.
    """
    source = _Source(state, zone, services.get(zone.name, ()))
    count = zone.record_count
    # Only at these names does the list differ from what is stored: it hides the SOA and the keys, and joins addresses.
    for name in until_cancelled({zone.name, *source.services, *zone.aliases}):
        node = zone.nodes.get(name)
        for rrset in node.rrsets if node else ():
            if rrset.type not in GENERATED_TYPES:
                count -= len(rrset.rdatas) + len(rrset.disabled_rdatas)
        count += sum(record.rrset.type not in GENERATED_TYPES for record in source.records_at(name))
    return count


@dataclass(frozen=True, slots=True)
class _Index:
    """The lines of a zone at a log index."""

    blocks: list[_Block]
    type_counts: Counter[int]
    log_index: int
    digest: int
    is_signing: bool
    services: frozenset[Name]


def _build(source: _Source) -> tuple[list[_Block], Counter[int]]:
    keys = {name: natural_key(name) for name in until_cancelled(source.services.union(source.zone.nodes))}
    names = until_cancelled(sort_names(until_cancelled(keys), keys.__getitem__))
    blocks = list(_iter_blocks(line for name in names for line in source.lines_at(name)))
    type_counts = Counter[int]()
    for block in until_cancelled(blocks):
        type_counts.update(block.types)
    return blocks, type_counts


def _changed_names(index: _Index, source: _Source) -> set[Name] | None:
    """Return the names whose lines may be outdated; None if the zone's history does not tell."""
    deltas = deltas_since(source.zone, index.log_index, index.digest)
    if deltas is None or index.is_signing != source.is_signing:
        return None
    names = {source.zone.name, *(index.services ^ source.services)}
    for delta in until_cancelled(deltas):
        for rrset in (*delta.removed, *delta.added):
            if not (source.is_signing and rrset.type in GENERATED_TYPES):
                names.add(rrset.name)
    return names


def _update(index: _Index, source: _Source, names: set[Name]) -> tuple[list[_Block], Counter[int]]:
    # Work on copies, because other threads may still read the old index.
    blocks = list(index.blocks)
    type_counts = index.type_counts.copy()
    for name in until_cancelled(names):
        key = natural_key(name)
        new_lines = source.lines_at(name)
        position = max(0, bisect_right(blocks, key, key=lambda block: natural_key(block.owners[0])) - 1)
        block = blocks[position] if blocks else _Block((), (), "")
        lines = list(zip(block.owners, block.types, block.text.split("\n"), strict=False))
        start = bisect_left(block.owners, key, key=natural_key)
        end = start + block.owners.count(name)
        type_counts.subtract(block.types[start:end])
        type_counts.update(type_ for _, type_, _ in new_lines)
        lines[start:end] = new_lines
        # Splitting only at twice the size keeps a series of additions from leaving blocks of one line.
        is_one_block = 0 < len(lines) < 2 * BLOCK_LINES
        blocks[position : position + 1] = [_make_block(lines)] if is_one_block else _iter_blocks(lines)
    return blocks, +type_counts


class RecordList:
    """The records of one version of a zone."""

    def __init__(self, source: _Source, index: _Index) -> None:
        self._source = source
        self._blocks = index.blocks
        self.state = source.state
        self.zone = source.zone
        self.type_counts = index.type_counts

    def search(self, text: str, type_: int | None) -> "Matches":
        """Find the records of a type, or of all, that have each word of the text in name, data or comment."""
        words = text.split(maxsplit=WORDS_MAX - 1)
        spellings = list({self._spellings_of(word) for word in words})
        numbers = [_matching_lines(block, spellings, type_) for block in until_cancelled(self._blocks)]
        return Matches(self._source, list(zip(self._blocks, numbers, strict=True)))

    def iter_names(self, words: Sequence[str], or_types: Collection[int] = ()) -> Iterator[Name]:
        """Yield in order the names with a line that has all words, or that is of one of these types."""
        spellings = [frozenset([word]) for word in words]
        for block in until_cancelled(self._blocks):
            numbers = set(_matching_lines(block, spellings, None))
            for type_ in or_types:
                numbers.update(_matching_lines(block, [], type_))
            yield from dict.fromkeys(block.owners[number] for number in sorted(numbers))

    def _spellings_of(self, word: str) -> frozenset[str]:
        return search_spellings(word) | {self._as_short_name(try_encode_labels(word).lower())}

    def _as_short_name(self, word: str) -> str:
        """Return the indexed form of a word that ends in part of the zone's name, and other words as they are.

        For example, ``mail.exam`` becomes ``mail`` followed by a tab.
        """
        zone_text = f"{format_name(self.zone.name)}."
        if word in (zone_text, zone_text[:-1]):
            return "@\t"
        short_name = cut_zone_name(word, zone_text)
        return f"{short_name}\t" if short_name != word else word


def cut_zone_name(word: str, zone_text: str) -> str:
    """Remove the start of a zone's name from the end of a word: ``mail.exam`` gives ``mail`` in ``example.org.``."""
    for position, character in enumerate(word):
        if position and character == "." and zone_text.startswith(word[position + 1 :]):
            return word[:position]
    return word


def _matching_lines(block: _Block, spellings: list[frozenset[str]], type_: int | None) -> Sequence[int]:
    """Return the numbers of the lines of a type that have each word in one of its spellings."""
    if not all(has_any(block.text, of_word) for of_word in spellings):
        return ()

    numbers: Sequence[int] = range(len(block.types))
    if type_ is not None and block.types.count(type_) < len(numbers):
        numbers = [number for number, line_type in enumerate(block.types) if line_type == type_]

    lines = block.text.split("\n") if spellings else []
    for of_word in spellings:
        # A call of ``has_any`` for each line would be several times slower.
        numbers = sorted({number for spelling in of_word for number in numbers if spelling in lines[number]})
    return numbers


class Matches:
    """The result of a search. Only the records that are asked for are looked up."""

    def __init__(self, source: _Source, lines: list[tuple[_Block, Sequence[int]]]) -> None:
        self._source = source
        self._lines = lines
        self.count = sum(len(numbers) for _, numbers in lines)

    def records(self, start: int, count: int) -> list[IndexedRecord]:
        """Return up to ``count`` records, without the first ``start``."""
        records: list[IndexedRecord] = []
        by_name: dict[Name, list[IndexedRecord]] = {}
        for block, numbers in self._lines:
            for number in numbers[start : start + count - len(records)]:
                name = block.owners[number]
                if name not in by_name:
                    by_name[name] = self._source.records_at(name)
                records.append(by_name[name][number - block.owners.index(name)])
            start = max(0, start - len(numbers))
        return records


@dataclass(slots=True)
class _Slot:
    lock: threading.Lock = field(default_factory=threading.Lock)
    index: _Index | None = None
    characters: int = 0


class RecordIndexes:
    """Keeps the indexes of the most recently listed zones.

    Use it in worker threads, because the first use of a zone reads all of its records.
    """

    def __init__(self) -> None:
        self._slots: OrderedDict[Name, _Slot] = OrderedDict()
        self._lock = threading.Lock()
        self._prepared: dict[Name, int] = {}
        """Numbers of records, by zone."""

    def prepare(self, read_state: Callable[[], State]) -> None:
        """Start a thread that builds the indexes of the largest zones, so that their first view need not wait.

        It does that once for each zone: otherwise it could push out the indexes that are in use again and again.
        """
        zones = read_state().zones.values()
        large = [zone for zone in zones if zone.record_count >= PREPARED_RECORDS_MIN]
        apexes = []
        with self._lock:
            for zone in sorted(large, key=lambda zone: -zone.record_count):
                fits = sum(self._prepared.values()) + zone.record_count <= PREPARED_RECORDS_MAX
                if fits and zone.name not in self._prepared:
                    self._prepared[zone.name] = zone.record_count
                    apexes.append(zone.name)

        def build() -> None:
            start_work(threading.Event())  # makes it pause for the event loop
            with contextlib.suppress(TimeLimitExceeded):
                for apex in apexes:
                    self.list_records(apex, read_state)

        if apexes:
            start_thread(build)

    def list_records(self, apex: Name, read_state: Callable[[], State]) -> RecordList | None:
        """Return the records of a zone in the newest State; None if the zone does not exist."""
        with self._lock:
            slot = self._slots.setdefault(apex, _Slot())
            self._slots.move_to_end(apex)
        require_thread()
        with slot.lock:
            # The State is read only now. An older one, of a request that had to wait, would need a new index.
            state = read_state()
            if apex not in state.zones:
                return None
            source = _Source(state, state.zones[apex])
            old = slot.index
            names = None if old is None else _changed_names(old, source)
            blocks, counts = _build(source) if old is None or names is None else _update(old, source, names)
            index = _Index(
                blocks,
                type_counts=counts,
                log_index=state.index,
                digest=source.zone.digest,
                is_signing=source.is_signing,
                services=source.services,
            )
            slot.index, slot.characters = index, sum(len(block.text) for block in blocks)
        self._drop_oldest()
        return RecordList(source, index)

    def has_index(self, apex: Name) -> bool:
        """Return whether a zone was listed lately, so that listing it again usually costs little."""
        slot = self._slots.get(apex)
        return slot is not None and slot.index is not None

    def _drop_oldest(self) -> None:
        with self._lock:
            characters = sum(slot.characters for slot in self._slots.values())
            while len(self._slots) > INDEXES_MAX or (characters > CHARACTERS_MAX and len(self._slots) > 1):
                characters -= self._slots.popitem(last=False)[1].characters
