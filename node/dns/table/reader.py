"""Finds prepared answers in the answer table.

``lookup`` and ``message`` rendered all answers when they were written. A reader only adjusts compression
pointers to the length of the question, inserts the zone's current serial, and rotates address records.
"""

import mmap
import struct
import time
from dataclasses import dataclass, replace
from zlib import crc32

from node.dns.table import layout
from node.dns.table.chain import TableChain, ends_with
from node.dns.table.client import TableClient
from node.dns.table.packed_records import unpack_records

COUNTS = struct.Struct("!HHHH")
_QUERIED_NAME = b"\xc0\x0c"


@dataclass(frozen=True, slots=True)
class MissingNames:
    """Names of one length below ``base`` that do not exist and share an answer, except ``odd``."""

    base: bytes
    zone_key: bytes
    """Key of their zone; empty outside all zones."""
    odd: tuple[bytes, ...]
    """Names with another answer, although they do not exist."""
    chain: TableChain | None = None
    """Has the record that each name needs to prove that it does not exist."""
    root: int = 0

    def find_proof(self, name: bytes) -> int:
        """Return the offset of this record, or 0 if the zone has changed."""
        chain, child = self.chain, name
        assert chain is not None
        while len(child) > len(self.base) + 1 + child[0]:
            child = child[1 + child[0] :]
        return chain.at_or_before(child, self.root) if chain.newest_root() == self.root else 0


@dataclass(slots=True)
class Prepared:
    """An answer for names of one length."""

    flags: int
    counts: bytes
    """The four counts of the header, without an OPT record."""
    body: bytes
    """The records; empty if they do not fit into any datagram."""
    total_bytes: int
    """Size of all records."""
    required_bytes: int
    """Size of the records that must fit, else the response is truncated."""
    exact: bool
    """The answer belongs to one name only."""
    cell: int = 0
    """Word with the serial in the answer, 0 for none."""
    turn: tuple[int, int, int] = (0, 0, 0)
    """Offset of the first rotated rdata, distance to the next, number of rdatas."""
    error: bytes = b""
    """OPT record that replaces the usual one."""
    is_leased: bool = False
    avoid: tuple[bytes, ...] = ()
    """Labels below a wildcard's parent that this answer is not for."""
    source: bytes = b""
    """The name that the answer comes from, if it is not the queried one."""
    missing_names: "MissingNames | None" = None
    """The names that do not exist and share this answer."""
    lacks_proof: bool = False
    """The answer needs NSEC or NSEC3 records for its name."""

    def bodies(self) -> list[bytes]:
        """Return the records in each rotation."""
        place, stride, count = self.turn
        if not self.body or count < 2:
            return [self.body]
        width = stride - 12
        rdatas = [self.body[place + stride * k : place + stride * k + width] for k in range(count)]
        found = []
        for start in range(count):
            turned = bytearray(self.body)
            for k in range(count):
                turned[place + stride * k : place + stride * k + width] = rdatas[(start + k) % count]
            found.append(bytes(turned))
        return found


@dataclass(slots=True)
class Stored:
    """An answer's record, before it is fitted to a question."""

    template: Prepared
    serial_at: int
    pointers: tuple[int, ...]
    avoid: tuple[bytes, ...]
    end: int
    is_signed: bool = False
    """The answer is for clients that want DNSSEC records, and differs from the other one."""
    has_soa_signature: bool = False


def read_answer(buffer: mmap.mmap, position: int, *, signer: bytes = b"") -> Stored:
    """Parse an answer's record; ``signer``, the name of its zone, selects the answer with DNSSEC records."""
    fields = layout.ANSWER.unpack_from(buffer, position)
    _, record, body_bytes, total, required, flags, answers, authorities, additionals, cell = fields[:10]
    serial_at, turn_at, stride, turned, pointers, options = fields[10:]
    end = position + record
    place = position + layout.ANSWER.size
    moved = struct.unpack_from(f"<{pointers}H", buffer, place)
    place += 2 * pointers
    avoid = []
    while length := buffer[place]:
        avoid.append(buffer[place + 1 : place + 1 + length])
        place += 1 + length
    if signer and options & layout.ANSWER_HAS_SIGNED:
        stored = read_answer(buffer, place + 1)
        stored.is_signed = True
        return stored
    body = buffer[end - body_bytes : end]
    if signer and options & layout.ANSWER_HAS_SIGNATURES:
        signatures = unpack_records(buffer, place + 1, signer)
        body = _QUERIED_NAME.join((body, *signatures))
        answers, total, required = answers + len(signatures), len(body), len(body)
    template = Prepared(
        flags,
        COUNTS.pack(1, answers, authorities, additionals),
        body,
        total,
        required,
        False,
        cell,
        (turn_at, stride, turned),
    )
    has_soa_signature = bool(options & layout.ANSWER_SOA_SIGNED)
    return Stored(template, serial_at, moved, tuple(avoid), end, has_soa_signature=has_soa_signature)


def fit_answer(stored: Stored, shift: int, buffer: mmap.mmap, words: memoryview) -> Prepared | None:
    """Add ``shift`` to compression pointers, and insert the serial and its signature; None if that has another size."""
    template = stored.template
    body = template.body
    if body:
        fresh = bytearray(body)
        for place in stored.pointers if shift else ():
            pointer = (fresh[place] << 8 | fresh[place + 1]) + shift
            fresh[place], fresh[place + 1] = pointer >> 8, pointer & 255
        if template.cell:
            word = words[template.cell]
            fresh[stored.serial_at : stored.serial_at + 4] = (word & 0xFFFF_FFFF).to_bytes(4, "big")
            if stored.has_soa_signature:
                signature = _read_signature(buffer, (word >> 32) * layout.UNIT_BYTES)
                place = stored.serial_at + layout.SIGNATURE_AFTER_SERIAL
                if fresh[place - 2 : place] != len(signature).to_bytes(2, "big"):
                    return None
                fresh[place : place + len(signature)] = signature
        body = bytes(fresh)
    return Prepared(
        template.flags,
        template.counts,
        body,
        template.total_bytes,
        template.required_bytes,
        template.exact,
        template.cell,
        template.turn,
        avoid=stored.avoid,
    )


def _read_signature(buffer: mmap.mmap, block: int) -> bytes:
    start = block + layout.BLOCK_HEAD.size + layout.SIGNATURE_HEAD.size
    (size,) = layout.SIGNATURE_HEAD.unpack_from(buffer, start - layout.SIGNATURE_HEAD.size) if block else (0,)
    return buffer[start : start + size]


_ANY, _DS = 255, 43
_UNPREPARED = frozenset({0, 41, 46, 47, 50, *range(128, 255)})
"""Types that are not zone data, RRSIG, NSEC and NSEC3: the main process answers these queries."""
_WORD_ZONES = layout.WORD_ZONES
_ROOT = b"\x00"
_BYTES = [bytes((byte,)) for byte in range(256)]
_NAME_BYTES_MAX = 255
_HEADER_BYTES = 12


class BadTable(Exception):
    """The buffer is not a table in this program's format; the message says why."""


class _Zone:
    """A zone in the reader's memory."""

    __slots__ = ("apex", "cell", "chain", "flags", "key", "row", "served", "signed_templates", "templates")

    def __init__(self, number: int, cell: int, served: int, flags: tuple[int, int], chain: TableChain) -> None:
        self.key = number.to_bytes(4, "little")
        self.served = bool(served)
        self.cell = cell
        self.apex = chain.apex
        self.flags = flags
        self.chain = chain
        self.row = b""
        """The bytes that it was read from."""
        self.templates: dict[bytes, Stored] = {}
        """Negative answers by the suffix of the question."""
        self.signed_templates: dict[bytes, Stored] = {}
        """The same for clients that want DNSSEC records."""


class Reader:
    """Reads one table through the shared mapping ``buffer``."""

    def __init__(self, buffer: mmap.mmap) -> None:
        self.buffer = buffer
        self.words = memoryview(buffer).cast("Q")
        if self.words[layout.WORD_MAGIC] != layout.MAGIC:
            raise BadTable("the shared memory holds no serving table")
        if self.words[layout.WORD_FORMAT] != layout.FORMAT:
            raise BadTable(
                f"the serving table has format {self.words[layout.WORD_FORMAT]}, this program reads {layout.FORMAT}"
            )
        self.zones: dict[bytes, _Zone] = {}
        self.odd: frozenset[bytes] = frozenset()
        """Names that do not exist but have an answer of their own: other zones, and suffixes with templates."""
        self.client = TableClient(buffer, self.words)
        self.payload_bytes = 512
        self.refusal_flags = 0
        self.opt = self.refusal_opt = b""
        self._slots = self._mask = self._base = 0
        self._signer = b""
        """The zone of the current query if its client wants DNSSEC records."""
        self.zones_word = 0
        """Offset of the list from which ``zones`` was read."""

    def close(self) -> None:
        """Release the mapping."""
        self.words.release()
        self.buffer.close()

    def are_leases_valid(self) -> bool:
        """Say whether leased answers are valid now: the main process has extended them recently."""
        return self.words[layout.WORD_LEASES] > time.monotonic_ns() // 1_000_000

    def refresh(self) -> bool:
        """Read zones and constants again; return whether workers may answer from the table."""
        self.client.refresh()
        constants = self.words[layout.WORD_CONSTANTS]
        if constants:
            self._read_constants(constants)
        self.zones_word = self.words[layout.WORD_ZONES]
        self.zones = self._read_zones(self.zones_word)
        self.odd = frozenset(self.zones).union(*(zone.templates for zone in self.zones.values()))
        return constants != 0

    def lacks(self, zone_key: bytes, name: bytes, hash_: int) -> bool:
        """Say whether a zone has no such name now, nor had one when ``refresh_slots`` was called.

        ``hash_`` is the hash of the name's key.
        """
        words, mask, base = self.words, self._mask, self._base
        position = hash_ & mask
        while word := words[base + position]:
            if word >> 32 == hash_:  # search once: an attacker can make many names with one hash
                if self._find(zone_key, name):
                    return False
                break
            position = (position + 1) & mask
        return words[_WORD_ZONES] == self.zones_word

    def refresh_slots(self) -> None:
        """Read the address of the slot array, which may have grown. Call it in each epoch."""
        slots = self.words[layout.WORD_SLOTS]
        if slots != self._slots:
            self._slots = slots
            self._mask = (1 << (slots >> 56)) - 1
            self._base = (slots & 0xFF_FFFF_FFFF_FFFF) >> 3

    def resolve(self, name: bytes, type_: int, *, dnssec: bool = False) -> Prepared | None:
        """Return the prepared answer for a lower-case wire name, or None if the main process must answer.

        ``dnssec``: the client wants DNSSEC records.
        """
        self.client.matters = False
        if type_ in _UNPREPARED:
            return None
        zone = self._zone_of(name, type_)
        if zone is None:
            refusal = Prepared(self.refusal_flags, COUNTS.pack(1, 0, 0, 0), b"", 0, 0, False)
            refusal.error, refusal.source, refusal.missing_names = (
                self.refusal_opt,
                _ROOT,
                MissingNames(_ROOT, b"", ()),
            )
            return refusal
        if not zone.served:
            return None
        self._signer, zone.chain.root = zone.apex if dnssec else b"", zone.chain.newest_root()
        found = self._search(zone, name, type_)
        if dnssec and zone.chain.newest_root() != zone.chain.root:
            return None  # names of the zone have changed meanwhile
        # If a zone was rebuilt meanwhile, its names under the old number are being deleted.
        return found if self.words[layout.WORD_ZONES] == self.zones_word else None

    # --- walking ---------------------------------------------------------------------------------

    def _zone_of(self, name: bytes, type_: int) -> _Zone | None:
        """Return the closest enclosing zone; for a DS at an apex the parent zone, if there is one."""
        zones = self.zones
        zone = _closest_zone(zones, name)
        if type_ == _DS and zone is not None and len(zone.apex) == len(name) > 1:
            return _closest_zone(zones, name[1 + name[0] :]) or zone
        return zone

    def _search(self, zone: _Zone, name: bytes, type_: int) -> Prepared | None:
        """Find the node of the name and the topmost delegation or DNAME above it."""
        buffer, find, key = self.buffer, self._find, zone.key
        found = stop = 0
        is_cut = False
        stop_name = encloser = child = b""
        step = name
        end = len(zone.apex)
        self.refresh_slots()
        while len(step) > end:
            node = find(key, step)
            if node and buffer[node + 9 + len(step)]:
                node = self.client.choose(node, step, type_ if step == name else 0)
            if node:
                if not encloser:
                    encloser, found = step, node
                flags = buffer[node + 9 + len(step)]
                if flags:
                    if flags & layout.NODE_CUT and not (type_ == _DS and step == name):
                        stop, stop_name, is_cut = node, step, True
                    elif flags & layout.NODE_DNAME and step != name:
                        stop, stop_name, is_cut = node, step, False
            elif not encloser:
                child = step
            step = step[1 + step[0] :]
        if stop:
            self.client.matters = False
            return self._refer(stop, stop_name, name, zone.key, encloser) if is_cut else None
        if encloser == name:
            return self._entry(zone, found, name, type_, name, b"")
        if not child:
            found = self.client.choose(find(key, name), name, type_)
            return self._entry(zone, found, name, type_, name, b"") if found else None
        return self._expand(zone, encloser or zone.apex, child, name, type_)

    def _expand(self, zone: _Zone, encloser: bytes, child: bytes, name: bytes, type_: int) -> Prepared | None:
        """Answer from the wildcard of the closest encloser, or deny the name (RFC 4592 section 3.3)."""
        if type_ == _DS and name in self.zones:
            return None  # a child zone of ours without a delegation
        wildcard = b"\x01*" + encloser
        source = 0 if len(wildcard) > _NAME_BYTES_MAX else self._find(zone.key, wildcard)
        source = self.client.choose(source, wildcard, type_)
        if not source:
            found = self._negative(zone, name, 1)
        elif self.buffer[source + 9 + len(wildcard)]:
            return None
        else:
            found = self._entry(zone, source, wildcard, type_, name, child)
        if found is None:
            return None
        found.source = found.source or wildcard
        avoided = tuple(bytes((len(label),)) + label + encloser for label in found.avoid)
        found.missing_names = MissingNames(encloser, zone.key, avoided)
        return self._prove(zone, found, name, encloser) if found.lacks_proof else found

    def _prove(self, zone: _Zone, found: Prepared, name: bytes, encloser: bytes) -> Prepared | None:
        """Add the NSEC or NSEC3 records for a name; ``encloser`` is empty if the name exists.

        ``MissingNames.find_proof`` finds the record that differs between missing names.
        """
        chain = zone.chain
        if not chain.root:
            return None
        questions, answers, authorities, additionals = COUNTS.unpack(found.counts)
        if answers:
            proofs = chain.prove_expansion(name, encloser)
        elif found.flags & 15:
            proofs = chain.prove_nxdomain(name, encloser)
        else:
            proofs = chain.prove_wildcard_nodata(name, encloser) if encloser else chain.prove_nodata(name)
        missing = found.missing_names
        if missing is not None:
            has_own = not chain.is_hashed or bool(chain.find(encloser, is_exact=True))
            shared = proofs[:-1] if has_own else proofs
            odd = (*missing.odd, *map(chain.owner, shared))
            found.missing_names = replace(missing, odd=odd, chain=chain if has_own else None, root=chain.root)
            proofs = shared
        start = _HEADER_BYTES + len(name) + 4
        for proof in proofs:
            if found.total_bytes > self.payload_bytes:
                break
            records, count = chain.records(proof, name, start + found.total_bytes, found.body)
            found.body += records
            found.total_bytes += len(records)
            found.required_bytes = found.total_bytes
            authorities += count
        found.counts = COUNTS.pack(questions, answers, authorities, additionals)
        found.cell = zone.cell
        return found

    def _find(self, zone_key: bytes, name: bytes) -> int:
        """Return the offset of a node's block, or 0."""
        key = zone_key + _BYTES[len(name)] + name
        hash_ = crc32(key)
        words, mask, base = self.words, self._mask, self._base
        position = hash_ & mask
        while word := words[base + position]:
            if word >> 32 == hash_:
                offset = (word & layout.SLOT_OFFSET_MASK) << 4
                if offset and self.buffer[offset + 4 : offset + 4 + len(key)] == key:
                    return offset
            position = (position + 1) & mask
        return 0

    # --- copying ---------------------------------------------------------------------------------

    def _entry(
        self, zone: _Zone, node: int, owner: bytes, type_: int, name: bytes, child: bytes
    ) -> Prepared | None:
        """Return a node's answer for a type; ``child`` is the name below the encloser if a wildcard answers."""
        shift = len(name) - len(owner)
        position = node + 9 + len(owner)
        flags, any_entry, entries, _ = layout.NODE_HEAD.unpack_from(self.buffer, position)
        position += layout.NODE_HEAD.size
        is_leased = bool(flags & layout.NODE_LEASED)
        chosen = default = 0
        for number in range(entries):
            entry_type, size = struct.unpack_from("<HH", self.buffer, position)
            if entry_type == type_ or (number == any_entry and type_ == _ANY):
                chosen = position
                break
            if entry_type == layout.TYPE_DEFAULT:
                default = position
            position += size
        if not chosen and type_ == _ANY and entries:
            return None
        if not chosen and not default:
            found = self._negative(zone, name, 0)
            if found is None or child or not found.lacks_proof:
                return found
            return self._prove(zone, found, name, b"")
        if not chosen and type_ == _DS:
            return None
        return self._fitted(chosen or default, shift, child, exact=not child, is_leased=is_leased)

    def _refer(
        self, cut: int, cut_name: bytes, name: bytes, zone_key: bytes, encloser: bytes
    ) -> Prepared | None:
        """Return the referral from the template with the longest suffix of the name."""
        position = cut + 9 + len(cut_name)
        flags, _, entries, templates = layout.NODE_HEAD.unpack_from(self.buffer, position)
        if flags & layout.NODE_LEASED:
            return None
        position += layout.NODE_HEAD.size
        for _ in range(entries):
            position += struct.unpack_from("<HH", self.buffer, position)[1]
        best, best_bytes, suffixes = 0, 0, []
        for _ in range(templates):
            size = self.buffer[position]
            suffix = self.buffer[position + 1 : position + 1 + size]
            suffixes.append(suffix)
            position += 1 + size
            if size > best_bytes and ends_with(name, suffix):
                best, best_bytes = position, size
            position += struct.unpack_from("<HH", self.buffer, position)[1]
        found = self._fitted(best, len(name) - best_bytes, b"", exact=False) if best else None
        if found is not None:
            found.source = cut_name
            found.missing_names = (
                None if encloser == name else MissingNames(encloser, zone_key, tuple(suffixes))
            )
        return found

    def _negative(self, zone: _Zone, name: bytes, kind: int) -> Prepared | None:
        """Return the zone's negative answer: ``kind`` 0 for NODATA, 1 for NXDOMAIN."""
        suffix = name
        templates = zone.signed_templates if self._signer else zone.templates
        while suffix not in templates:
            if len(suffix) <= len(zone.apex):
                return None
            suffix = suffix[1 + suffix[0] :]
        stored = templates[suffix]
        ready = fit_answer(stored, len(name) - len(suffix), self.buffer, self.words)
        if ready is None:
            return None
        ready.exact, ready.lacks_proof = False, stored.is_signed
        ready.flags = zone.flags[kind]
        ready.source = zone.apex
        return ready

    def _fitted(
        self, position: int, shift: int, child: bytes, *, exact: bool, is_leased: bool = False
    ) -> Prepared | None:
        """Parse an answer's record and fit it to the question; None if compression would differ."""
        stored = read_answer(self.buffer, position, signer=self._signer)
        if child and child[1 : 1 + child[0]] in stored.avoid:
            return None
        ready = fit_answer(stored, shift, self.buffer, self.words)
        if ready is not None:
            ready.exact, ready.is_leased = exact, is_leased
            ready.lacks_proof = stored.is_signed and bool(child)
        return ready

    def _read_constants(self, offset: int) -> None:
        position = offset + layout.BLOCK_HEAD.size
        payload, flags, opt, refusal = layout.CONSTANTS.unpack_from(self.buffer, position)
        position += layout.CONSTANTS.size
        self.payload_bytes, self.refusal_flags = payload, flags
        self.opt = self.buffer[position : position + opt]
        self.refusal_opt = self.buffer[position + opt : position + opt + refusal]

    def _read_zones(self, offset: int) -> dict[bytes, _Zone]:
        if not offset:
            return {}
        position = offset + layout.BLOCK_HEAD.size
        (count,) = layout.ZONES_HEAD.unpack_from(self.buffer, position)
        position += layout.ZONES_HEAD.size
        zones = {}
        known = {zone.key: zone for zone in self.zones.values()}
        for _ in range(count):
            begin, zone = position, known.get(self.buffer[position : position + 4])
            if zone is not None and self.buffer[begin : begin + len(zone.row)] == zone.row:
                zones[zone.apex] = zone  # no query is answered meanwhile, and there may be thousands
                position += len(zone.row)
                continue
            fields = layout.ZONE_HEAD.unpack_from(self.buffer, position)
            number, cell, served, size, nodata, nxdomain, templates, is_hashed, iterations, salt_size = fields
            position += layout.ZONE_HEAD.size
            apex = self.buffer[position : position + size]
            position += size
            salt = self.buffer[position : position + salt_size]
            position += salt_size
            parameters = (iterations, salt) if is_hashed else None
            chain = TableChain(self.buffer, self.words, cell + 1, apex, parameters)
            zone = _Zone(number, cell, served, (nodata, nxdomain), chain)
            for _ in range(templates):
                length = self.buffer[position]
                suffix = self.buffer[position + 1 : position + 1 + length]
                position += 1 + length
                stored = zone.templates[suffix] = read_answer(self.buffer, position)
                zone.signed_templates[suffix] = read_answer(self.buffer, position, signer=apex)
                position = stored.end
            zones[zone.apex], zone.row = zone, self.buffer[begin:position]
        return zones


def _closest_zone(zones: dict[bytes, _Zone], name: bytes) -> _Zone | None:
    """Return the closest enclosing zone."""
    while True:
        zone = zones.get(name)
        if zone is not None or name == b"\x00":
            return zone
        name = name[1 + name[0] :]
