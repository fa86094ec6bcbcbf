"""Cached responses by packet and by question.

There are three levels: by the bytes of a packet after its ID, in lower case; by what all missing names below an
existing name share; and by question. A query for a new random name costs a check that the name does not exist,
and adds nothing to the cache. Negative answers have a cache of their own, so that random queries do not evict
popular names.
"""

from collections import deque
from zlib import crc32

from node.dns.client_subnet import MAPPED
from node.dns.table import layout
from node.dns.table.reader import MissingNames, Prepared, Reader
from node.dns.worker import stats
from node.dns.worker.cache_entry import (
    HEAD_BYTES,
    TURNS,
    Entry,
    Kind,
    Known,
    ReadyAnswers,
    increment_additional,
    is_for_packet,
    is_name,
    response_heads,
    set_dnssec_ok,
)

ANSWERS_MAX = 4_096
PROVEN_MAX = 16_384
_LABEL_BYTES_MAX = 63
_SECOND_LABEL = HEAD_BYTES + 1
"""Its offset in a packet without ID, minus the length of the first label."""
_LEVELS = tuple(range(8))
"""Maximum number of labels below the closest encloser; deeper names are looked up each time."""

_Answer = tuple[Known, int, bytes, int, Entry]
"""The answer, where the name ends, the zone's part of a key, the checksum of the key before the name, and the entry."""


class SharedAnswers:
    """Answers for names that do not exist, shared by all names of one length. All bytes are lower case."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._lacks = reader.lacks
        self._known: dict[bytes, dict[int, dict[bytes, _Answer]]] = {}
        """By the packet from the closest encloser on, the offset of that, and the header."""
        self._count = 0
        self._proven: dict[tuple[int, Entry], Known] = {}
        """Finished answers, by the record that denies a name, and the shared answer."""
        self._odd: set[bytes] = set()
        self._odd_of_zones: frozenset[bytes] = frozenset()
        self._added: set[bytes] = set()
        """Both together are ``_odd``. Every change of a record clears it, so the names of all zones must stay."""
        self.clear()

    def clear(self) -> None:
        """Remove everything. Call it after ``Reader.refresh``, too."""
        self._known.clear()
        self._proven.clear()
        self._count = 0
        if self._odd_of_zones is not self._reader.odd:
            self._odd_of_zones, self._odd = self._reader.odd, set(self._reader.odd)
        self._odd -= self._added - self._odd_of_zones
        self._added.clear()

    def find(self, packet: bytes) -> Known | None:
        """Return the answer to a packet without its ID, or None."""
        get, start = self._known.get, HEAD_BYTES
        try:
            for _ in _LEVELS:
                start += 1 + packet[start]
                places = get(packet[start:])
                if places is not None:
                    known, end, zone_key, seed, entry = places[start][packet[:HEAD_BYTES]]
                    name = packet[HEAD_BYTES:end]
                    if start - packet[HEAD_BYTES] != _SECOND_LABEL:
                        is_missing = self._are_missing(packet, start, end, zone_key, seed)
                    elif name in self._odd or not 0 < name[0] <= _LABEL_BYTES_MAX:
                        return None
                    else:  # most have one label below the closest encloser
                        is_missing = not zone_key or self._lacks(zone_key, name, crc32(name, seed))
                    if is_missing and entry.proof_at:
                        return self._prove(known, entry, name)
                    return known if is_missing else None
        except (IndexError, KeyError):  # no name ends there, or no such answer is stored
            pass
        return None

    def _prove(self, known: Known, entry: Entry, name: bytes) -> Known | None:
        """Return a shared answer with the record that denies this name; names between the same two names share it."""
        missing = entry.missing_names
        proof = missing.find_proof(name) if missing else 0
        proven = self._proven.get((proof, entry))
        if proven is not None or missing is None or missing.chain is None or not proof:
            return proven
        head, end, tail, turns, place, source, outside = known
        head, body = entry.add_proof(head, tail or next(turns), name, proof)
        proven = head, end, body, turns, place, source, outside
        owner = missing.chain.owner(proof)
        # Others cannot use an answer with rotating addresses, or with an owner that is compressed with this name.
        if tail and not name.endswith(owner):
            if len(self._proven) >= PROVEN_MAX:
                self.clear()
            self._proven[proof, entry] = proven
            self._odd.add(owner)
            self._added.add(owner)
        return proven

    def keep(self, packet: bytes, missing: MissingNames, entry: Entry, end: int) -> None:
        """Store the answer to a packet without its ID for all of these missing names; ``end`` is the end of the name."""
        base = end - len(missing.base)
        if self._count >= ANSWERS_MAX:
            self.clear()
        self._odd.update(missing.odd)
        self._added.update(missing.odd)
        seed = crc32(missing.zone_key + bytes((end - HEAD_BYTES,)))
        if self._are_missing(packet, base, end, missing.zone_key, seed):
            places = self._known.setdefault(packet[base:], {}).setdefault(base, {})
            places[packet[:HEAD_BYTES]] = entry.known(packet, end + 4), end, missing.zone_key, seed, entry
            self._count += 1

    def _are_missing(self, packet: bytes, base: int, end: int, zone_key: bytes, seed: int) -> bool:
        """Say whether all names from the packet's name up to ``base`` are missing and share the answer.

        ``seed`` is the checksum of the first key before the name.
        """
        start, lacks, odd = HEAD_BYTES, self._lacks, self._odd
        while start < base:
            name, length = packet[start:end], packet[start]
            if name in odd or not 0 < length <= _LABEL_BYTES_MAX:
                return False
            if zone_key and not lacks(zone_key, name, crc32(name, seed)):
                return False
            start += 1 + length
            if start < base:
                seed = crc32(zone_key + bytes((end - start,)))
        return True


EXACT_MAX = 24_000
LOOSE_MAX = 12_000
_PACKETS_PER_QUESTION_MAX = 6
_KINDS_MAX = 4_096
"""Maximum number of combinations of response size and flags, so that clients cannot use up the memory."""
_OPTS_MAX = 512
_PLAIN_BYTES_MAX = 512
_PLAIN = b"\x00\x01\x00\x00\x00\x00\x00\x00"
_WITH_OPT = b"\x00\x01\x00\x00\x00\x00\x00\x01"
_OPT_BYTES = 11
_CLASS_IN = b"\x00\x01"
_NOTICES_SAFE = layout.NOTICES - 16


class AnswerCache:
    """Answers packets from one table. It counts in ``line``."""

    def __init__(self, reader: Reader, line: memoryview) -> None:
        self.reader = reader
        self.line = line
        self.ready_answers = ReadyAnswers()
        self.source = b""
        """The name that the last answer came from; empty without one, or if ``account`` is off."""
        self._is_accounted = False
        self.forwards_outside = False
        """Forward queries outside our zones to the main process."""
        self._plain = Kind(_PLAIN_BYTES_MAX, has_opt=False, dnssec_ok=False)
        self._kinds: dict[tuple[int, bool, int], Kind] = {}
        self._opts: dict[bytes, Kind] = {}
        self._names: dict[bytes, list[Entry]] = {}
        self._cells: dict[int, set[Entry]] = {}
        self._loose: set[Entry] = set()
        self._leased: set[Entry] = set()
        self._turn = 0
        self._asked: set[bytes] = set()
        """Negative questions that were asked once."""
        self._exact_order: deque[Entry] = deque()
        self._loose_order: deque[Entry] = deque()
        self.noticed = reader.words[layout.WORD_NOTICES]
        """Number of the table's notices that were processed."""
        self.is_ready = reader.refresh()
        self.shared_answers = SharedAnswers(reader)
        self.refreshes = 0
        """Number of times that zones and constants were read again."""

    def ready(self, packet: bytes, sender: bytes = b"") -> bytes | None:
        """Return the cached response to a packet, both without ID, or None. Answers by class need the sender."""
        ready_answers = self.ready_answers
        ready = ready_answers.whole.get(packet)
        if ready is not None and ready[-1] != TURNS:
            self.line[ready[-1]] += 1
            self.source = b""
            return ready[:-1]
        lowered = packet.lower()
        tail = ready_answers.tails.get(lowered)
        if tail is not None:
            head, place, behind = ready_answers.plans[tail[-1]]
            self.line[place] += 1
            self.source = b""
            return head + packet[HEAD_BYTES : len(packet) - behind] + tail[:-1]
        if sender and lowered in ready_answers.by_class:
            known = self.for_sender(lowered, sender)
        else:
            known = ready_answers.known.get(lowered) or self.shared_answers.find(lowered)
        if known is None or not is_for_packet(known, packet):
            return None
        head, end, tail, turns, place, self.source, _ = known
        self.line[place] += 1
        return head + packet[HEAD_BYTES:end] + (tail or next(turns))

    def for_sender(self, lowered: bytes, sender: bytes) -> Known | None:
        """Return the answer to a packet of ``ReadyAnswers.by_class`` from this address."""
        return self.ready_answers.by_class[lowered].get(self.reader.client.find(sender.removeprefix(MAPPED))[0])

    def account(self, *, is_accounted: bool) -> None:
        """Set whether ``source`` is needed; without it most answers take less memory."""
        if self._is_accounted != is_accounted:
            self._is_accounted = is_accounted
            self.forget_all()

    def answer(self, packet: bytes) -> bytes | None:
        """Return the response without ID, None to forward the packet, or ``b""`` to drop it."""
        self.source = b""
        if len(packet) < 12:
            self.line[stats.SHORT] += 1
            return b""
        flags = packet[2]
        if flags & 0xF8:
            if flags & 0x80:
                self.line[stats.ANSWER] += 1
                return b""
            return None
        counts = packet[4:12]
        if counts == _PLAIN:
            end, kind = len(packet), self._plain
        elif counts == _WITH_OPT:
            end = len(packet) - _OPT_BYTES
            opt = packet[end:]
            known = self._opts.get(opt) or self._kind_of(opt)
            if known is None:
                return None
            kind = known
        else:
            return None
        lowered = packet[12 : end - 4].lower()
        key = lowered + packet[end - 4 : end]
        entry = kind.entries.get(key) or self._of_class(kind, key)
        ways = flags & 1 | packet[3] >> 3 & 2
        if entry is None:
            self.line[stats.MISSES] += 1
            entry = self._load(kind, key, lowered) if end >= 17 and self.is_ready else None
            if entry is None:
                return None
            self.line[entry.place] += 1
            self.source = entry.source
            if not entry.is_kept:
                if entry.missing_names is not None and entry.class_number is None:
                    self.shared_answers.keep(packet[2:].lower(), entry.missing_names, entry, end - 6)
                return self._passing(entry, ways, packet[12:end])
        else:
            self.line[stats.QUESTION_HITS] += 1
            self.line[entry.place] += 1
            self.source = entry.source
            if len(entry.packets) < _PACKETS_PER_QUESTION_MAX:
                return self._keep_packet(packet[2:], end - 2, entry)
        return entry.heads[ways] + packet[12:end] + next(entry.turns)

    def answer_without_options(self, packet: bytes, reserved: int) -> bytes | None:
        """Answer a query with an OPT record without options; reserve this number of bytes in the response.

        Return None to forward the query. The packet itself is not cached, as its options were removed.
        """
        self.source = b""
        end = len(packet) - _OPT_BYTES
        kind = None if packet[2] & 0xF8 or end < 17 else self._kind_of(packet[end:], reserved)
        if kind is None:
            return None
        lowered = packet[12 : end - 4].lower()
        key = lowered + packet[end - 4 : end]
        entry = kind.entries.get(key) or self._of_class(kind, key)
        if entry is not None:
            self.line[stats.QUESTION_HITS] += 1
        else:
            self.line[stats.MISSES] += 1
            entry = self._load(kind, key, lowered) if self.is_ready else None
        if entry is None:
            return None
        self.line[entry.place] += 1
        self.source, self.reader.client.matters = entry.source, entry.class_number is not None
        ways = packet[2] & 1 | packet[3] >> 3 & 2
        if not entry.is_kept:
            return self._passing(entry, ways, packet[12:end])
        return entry.heads[ways] + packet[12:end] + next(entry.turns)

    def _of_class(self, kind: Kind, key: bytes) -> Entry | None:
        entries, client = kind.by_class.get(key), self.reader.client
        return entries.get(client.find(client.address)[0]) if entries else None

    def cut(self, packet: bytes) -> bytes:
        """Return a truncated response with the question only, without ID."""
        end = 12
        while packet[end]:
            end += 1 + packet[end]
        end += 5
        flags = 0x8200 | (packet[2] & 1) << 8 | packet[3] & 0x10
        opt = self.reader.opt if packet[11] else b""
        if opt and packet[end + layout.OPT_FLAGS_BYTE] & 0x80:
            opt = set_dnssec_ok(opt)
        counts = _WITH_OPT if opt else _PLAIN
        return flags.to_bytes(2, "big") + counts + packet[12:end] + opt

    def _passing(self, entry: Entry, ways: int, question: bytes) -> bytes | None:
        """Return an answer that is not cached; addresses rotate over all such answers."""
        self._turn += 1
        parts = entry.heads[ways], entry.tails[self._turn % len(entry.tails)]
        if entry.proof_at and entry.missing_names:
            proof = entry.missing_names.find_proof(entry.name)
            if not proof:
                return None
            parts = entry.add_proof(*parts, entry.name, proof)
        return parts[0] + question + parts[1]

    def _keep_packet(self, packet: bytes, end: int, entry: Entry) -> bytes:
        """Cache the answer to a packet whose question was repeated, and return it; ``end`` is the end of the question."""
        known, lowered = entry.known(packet, end), packet.lower()
        answer = known[0] + packet[HEAD_BYTES:end] + next(entry.turns)
        if entry.class_number is not None:
            self.ready_answers.by_class.setdefault(lowered, {})[entry.class_number] = known
            entry.packets.append(lowered)
            return answer
        is_lower = packet[HEAD_BYTES : end - 4] == lowered[HEAD_BYTES : end - 4]
        is_short = not self._is_accounted and len(entry.tails) == 1
        if is_short and is_lower and self.ready_answers.put_whole(packet, answer, entry.place):
            entry.packets.append(packet)
            return answer
        if is_lower or not (is_short and self.ready_answers.put_tail(lowered, known)):
            self.ready_answers.put_known(lowered, known, comes_so=packet == lowered)
        entry.packets.append(lowered)
        return answer

    # --- filling ---------------------------------------------------------------------------------

    def _kind_of(self, opt: bytes, reserved: int = 0) -> Kind | None:
        """Return the kind of queries with this OPT record, or None if it has options or another version.

        ``reserved`` bytes of the response stay free.
        """
        if opt[:3] != b"\x00\x00\x29" or opt[6] or opt[9:] != b"\x00\x00" or len(opt) != _OPT_BYTES:
            return None
        asked = int.from_bytes(opt[3:5], "big")
        limit = max(_PLAIN_BYTES_MAX, min(asked, self.reader.payload_bytes)) - reserved
        dnssec_ok = bool(opt[7] & 0x80)
        kind = self._kinds.get((limit, dnssec_ok, reserved))
        if kind is None:
            if len(self._kinds) >= _KINDS_MAX:
                return None
            kind = self._kinds[limit, dnssec_ok, reserved] = Kind(limit, has_opt=True, dnssec_ok=dnssec_ok)
        if not reserved and len(self._opts) < _OPTS_MAX:
            self._opts[opt] = kind
        return kind

    def _load(self, kind: Kind, key: bytes, name: bytes) -> Entry | None:
        """Load a question's answer from the table, or return None."""
        if key[-2:] != _CLASS_IN or not is_name(name):
            return None
        type_ = key[-4] << 8 | key[-3]
        prepared = self.reader.resolve(name, type_, dnssec=kind.dnssec_ok)
        if prepared is None:
            return None
        if self.forwards_outside and prepared.error:
            return None
        if prepared.is_leased and not self.reader.are_leases_valid():
            return None
        source = bytes((prepared.flags & 15,)) + (name if prepared.exact else prepared.source)
        place = stats.answer_place(type_, prepared.flags & 15)
        made = self._heads_and_tails(kind, prepared, len(key))
        if made is None:
            return None
        self.ready_answers.note_place(place)
        entry = Entry(kind, key, name, *made, place)
        entry.source = source
        if (client := self.reader.client).matters:
            entry.class_number = number = client.find(client.address)[0]
            entry.source += bytes((number,))
        entry.missing_names = prepared.missing_names
        if prepared.missing_names and prepared.missing_names.chain and not entry.is_truncated():
            entry.proof_at = len(prepared.body)
        if prepared.exact or (prepared.missing_names is None and self._is_repeated(key)):
            entry.exact, entry.cell = prepared.exact, prepared.cell
            self._keep(entry)
            if prepared.is_leased:
                self._leased.add(entry)
        return entry

    def _is_repeated(self, key: bytes) -> bool:
        """Say whether a negative question was asked recently; one that is asked once is not cached."""
        if key in self._asked:
            return True
        if len(self._asked) >= LOOSE_MAX:
            self._asked.clear()
        self._asked.add(key)
        return False

    def _heads_and_tails(
        self, kind: Kind, prepared: Prepared, key_bytes: int
    ) -> tuple[tuple[bytes, ...], list[bytes]] | None:
        """Return the parts of the response for this kind, or None if only some records fit."""
        opt = self._opt(kind, prepared)
        space = kind.limit - len(opt) - 12 - key_bytes
        flags, counts, bodies = prepared.flags, prepared.counts, [b""]
        if prepared.required_bytes > space:
            flags, counts = flags | 0x0200, _PLAIN
        elif prepared.total_bytes > space:
            return None
        else:
            bodies = prepared.bodies()
        if opt:
            counts = increment_additional(counts)
        return response_heads(flags, counts), [body + opt for body in bodies]

    def _opt(self, kind: Kind, prepared: Prepared) -> bytes:
        if not kind.has_opt:
            return b""
        opt = prepared.error or self.reader.opt
        if not kind.dnssec_ok:
            return opt
        return set_dnssec_ok(opt)

    def _keep(self, entry: Entry) -> None:
        """Cache an answer; the oldest one of its class is removed if the cache is full."""
        entry.is_kept = True
        entry.kind.add(entry)
        self._names.setdefault(entry.name, []).append(entry)
        if entry.cell:
            self._cells.setdefault(entry.cell, set()).add(entry)
        if entry.exact:
            order, most = self._exact_order, EXACT_MAX
        else:
            order, most = self._loose_order, LOOSE_MAX
            self._loose.add(entry)
        order.append(entry)
        if len(order) > most:
            self._forget(order.popleft())

    # --- forgetting ------------------------------------------------------------------------------

    def check_notices(self) -> None:
        """Process new notices. Call it after a batch was received and before it is answered.

        A client that queries after a successful write must get the new answer.
        """
        if self.reader.words[layout.WORD_NOTICES] != self.noticed:
            self.catch_up()

    def catch_up(self) -> None:
        """Remove the answers that changed in the table since the last call. Call it between batches."""
        if self._leased and not self.reader.are_leases_valid():
            self._forget_each(self._leased)
        self.reader.refresh_slots()
        words = self.reader.words
        count = words[layout.WORD_NOTICES]
        if count == self.noticed:
            return
        notices = [self._notice(number) for number in range(max(self.noticed, count - layout.NOTICES), count)]
        is_overrun = words[layout.WORD_NOTICES] - self.noticed > _NOTICES_SAFE
        self.noticed = count
        if is_overrun or any(kind == layout.NOTICE_ALL for kind, _ in notices):
            self.forget_all()
            return
        for kind, data in notices:
            self._apply(kind, data)

    def forget_all(self) -> None:
        """Clear the cache and read the zones again."""
        for each in (self._plain, *self._kinds.values()):
            each.entries.clear()
            each.by_class.clear()
        self.line[stats.FORGOTTEN] += len(self._exact_order) + len(self._loose_order)
        self.ready_answers.clear()
        for kept in (
            self._names,
            self._cells,
            self._loose,
            self._leased,
            self._opts,
            self._kinds,
        ):
            kept.clear()
        self._exact_order.clear()
        self._loose_order.clear()
        self.is_ready = self.reader.refresh()
        self.shared_answers.clear()
        self.refreshes += 1

    def _notice(self, number: int) -> tuple[int, bytes]:
        place = layout.NOTICES_OFFSET + number % layout.NOTICES * layout.NOTICE_BYTES
        kind, length = layout.NOTICE_HEAD.unpack_from(self.reader.buffer, place)
        place += layout.NOTICE_HEAD.size
        return kind, self.reader.buffer[place : place + length]

    def _apply(self, kind: int, data: bytes) -> None:
        if kind == layout.NOTICE_SERIAL:
            self.shared_answers.clear()
            self._forget_each(self._cells.get(int.from_bytes(data, "little"), ()))
            return
        self._forget_each(self._names.get(data, ()))
        if kind == layout.NOTICE_SHAPE:
            self.shared_answers.clear()
            self._forget_each(self._loose)

    def _forget_each(self, entries: "set[Entry] | list[Entry] | tuple[()]") -> None:
        for entry in list(entries):
            self._forget(entry)
            self.line[stats.FORGOTTEN] += 1

    def _forget(self, entry: Entry) -> None:
        """Remove an answer from all indexes; it stays in the eviction order until its turn."""
        if not entry.kind.remove(entry):
            return
        for packet in entry.packets:
            self.ready_answers.pop(packet, entry.class_number)
        entry.packets.clear()
        named = self._names[entry.name]
        named.remove(entry)
        if not named:
            del self._names[entry.name]
        self._loose.discard(entry)
        self._leased.discard(entry)
        if entry.cell:
            users = self._cells[entry.cell]
            users.discard(entry)
            if not users:
                del self._cells[entry.cell]
