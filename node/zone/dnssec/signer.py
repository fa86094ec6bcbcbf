"""Sign a zone: RRSIG records (RFC 4034), and NSEC or NSEC3 records (RFC 5155) for denial of existence.

All nodes make the same bytes: they depend on the zone, its keys and its signing time only.

A change is signed in the same version of the zone, in four steps (``Signer._sign_changes``):

1. Find the affected names: the changed ones, those that a delegation or DNAME now hides or reveals, and with NSEC3 the
   names above them.
2. Make their NSEC or NSEC3 records, and those of the names before them in the chain.
3. Plan the signatures of each name. A valid signature of an unchanged RRset stays.
4. Compute all new signatures, and put them into the tree.

The code reads RRSIG records by offset (RFC 4034 section 3.1). Numbers are big-endian, so comparing their bytes
gives the same result as comparing their values. The offsets are:

    0:2 covered type    2 algorithm    3 labels    4:8 TTL    8:12 end    12:16 begin    16:18 key tag    18: signer
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import chain, islice
from math import inf
from operator import attrgetter
from struct import Struct
from typing import Final
from zlib import crc32

import msgspec

from node.zone.budget import charge, charge_for_loop
from node.zone.dnssec.key_algorithms import Sign
from node.zone.dnssec.keys import ZoneKey
from node.zone.dnssec.name_hash import hash_label
from node.zone.lease import LeaseKey
from node.zone.name import (
    NAME_BYTES_MAX,
    Name,
    is_within,
    parent,
    sort_key,
)
from node.zone.name_tree import NO_NODE, NameNode, Nodes, TreeEditor, node_steps
from node.zone.rrset import (
    DNAME,
    DS,
    GENERATED_TYPES,
    KEY_TYPES,
    NS,
    NSEC,
    NSEC3,
    NSEC3PARAM,
    RRSIG,
    SOA,
    RRset,
    canonical_rdatas,
    comparison_steps,
    hashing_problem,
    served_ttl,
)
from node.zone.serial import add
from node.zone.zone import (
    Delta,
    Replacement,
    Zone,
    negative_ttl,
    next_version,
    put_all,
    set_serial,
    sort_names,
    with_edits,
    with_serial,
)

SIGNING_TYPES: Final = GENERATED_TYPES | KEY_TYPES | {NSEC3PARAM}

CLOCK_ERROR_S: Final = 3600
"""Signatures begin this long before the signing time, for resolvers whose clock is behind."""
VALIDITY_S: Final = 21 * 86_400
SPREAD_S: Final = 5 * 86_400
"""Signatures end up to this much earlier, by name and type, so that not all are renewed at once."""
RENEWAL_S: Final = 10 * 86_400
"""A signature is renewed when it expires within this many seconds."""
EXCESS_S: Final = 30 * 86_400
"""A signature that ends this much later than a new one is replaced: it could be replayed for too long."""
_EXTRA_S_MAX: Final = 50 * 365 * 86_400
"""The times of a signature must be less than 68 years apart (RFC 4034 section 3.1.5)."""

_HEAD: Final = Struct(">HBBIIIH")
"""An RRSIG up to the signer's name (RFC 4034 section 3.1)."""
_shape: Final = attrgetter("name", "type", "ttl", "disabled")
_KEY_ID: Final = Struct(">BH")
"""Algorithm and key tag."""

_Unsigned = tuple[bytes, Sign, bytes]
"""The record data of an RRSIG without the signature, the signing function, and the bytes to sign."""
_Pending = tuple[RRset, list[bytes], list[_Unsigned]]
"""The RRSIG records of a name: an RRset with their owner and TTL, those that stay, and new ones."""

_STEPS_PER_WEIGHT: Final = 100
_COUNTED_WEIGHT_MAX: Final = 25
"""Even with the slowest keys, one entry must be able to add a name of ip6.arpa with the NSEC3 records above it."""
SIGNATURES_PER_NAME: Final = 4
"""A name that needs more new signatures than this counts as several names."""
_SEARCHED_PER_NAME: Final = 5_000
"""Number of names that can be searched in the time that it takes to sign one."""

_PARAMETERS_READ_MAX = 8
"""Maximum number of NSEC3PARAM records that a query reads. A zone has two while its salt changes."""


class Nsec3Settings(msgspec.Struct, frozen=True, omit_defaults=True):
    """How NSEC3 records are made. The defaults are those of RFC 9276; an imported zone keeps its own."""

    iterations: int = 0
    salt: bytes = b""
    opt_out: bool = False
    """Whether the records have this flag. Delegations without a DS get an NSEC3 all the same."""

    def encode(self, flags: int = 0) -> bytes:
        """Return the record data of the NSEC3PARAM; an NSEC3 begins alike (RFC 5155 sections 3.2 and 4.2)."""
        return bytes((1, flags)) + self.iterations.to_bytes(2, "big") + bytes((len(self.salt),)) + self.salt


RECOMMENDED_NSEC3: Final = Nsec3Settings()


def signing_weight(keys: Iterable[ZoneKey]) -> int:
    """Return the relative cost of signing a name with these keys: 1 for P-256, 8 for 2,048-bit RSA."""
    return -(-sum(key.signature_steps for key in keys) // _STEPS_PER_WEIGHT)


def read_parameters(parameters: RRset | None) -> tuple[int, bytes] | None:
    """Return iterations and salt of an NSEC3PARAM (section 4.2); algorithm 1 is the only one."""
    if parameters is None:
        return None
    for rdata in parameters.rdatas[:_PARAMETERS_READ_MAX]:
        # Algorithm, flags, two bytes of iterations, the length of the salt, and the salt.
        if len(rdata) >= 5 and rdata[0] == 1 and len(rdata) == 5 + rdata[4] and not hashing_problem(rdata):
            return int.from_bytes(rdata[2:4], "big"), rdata[5:]
    return None


def hashed_owner(name: Name, apex: Name, iterations: int, salt: bytes) -> Name | None:
    """Return the owner of a name's NSEC3 (section 5), None if it would be too long."""
    owner = b"\x20" + hash_label(name, iterations, salt) + apex
    return Name(owner) if len(owner) <= NAME_BYTES_MAX else None


def signed_names(name: Name, zone: Name, *, is_hashed: bool) -> int:
    """Return how many names a change at this one may sign: with NSEC3 also those above, as in ip6.arpa."""
    return max(1, len(sort_key(name)) - len(sort_key(zone))) if is_hashed else 1


class TooManyNames(Exception):
    """A change would sign more names than one log entry may."""


class _Key:
    """A key with the parts of its signatures."""

    def __init__(self, key: ZoneKey, sign: Sign) -> None:
        self.algorithm = key.algorithm
        self.tag = key.tag
        self.id = _KEY_ID.pack(self.algorithm, self.tag)
        self.sign = sign
        self.steps = key.signature_steps


class Signer:
    """Signs the RRsets of one zone at its signing time."""

    def __init__(
        self,
        zone: Name,
        ksks: Collection[tuple[ZoneKey, Sign]],
        zsks: Collection[tuple[ZoneKey, Sign]],
        time_s: int,
        *,
        is_hashed: bool,
        nsec3: Nsec3Settings = RECOMMENDED_NSEC3,
        ahead_s: int = 0,
    ) -> None:
        """``ksks`` sign the key RRsets at the apex, and ``zsks`` everything else. A combined key is in both.

        ``time_s`` is the signing time in seconds since 1970 UTC; ``is_hashed`` selects NSEC3. Signatures are valid at
        the later time ``ahead_s``, too.
        """
        self._zone = zone
        self._ksks = tuple([_Key(key, sign) for key, sign in ksks])
        self._zsks = tuple([_Key(key, sign) for key, sign in zsks])
        self.name_weight = min(signing_weight([key for key, _ in zsks]), _COUNTED_WEIGHT_MAX)
        """The amount by which signing one name reduces ``names_left``."""
        self._begin_s = time_s - CLOCK_ERROR_S
        self._last_end_s = min(max(time_s, ahead_s), time_s + _EXTRA_S_MAX) + VALIDITY_S
        # The limits of a signature that may stay, as bytes that compare with its fields.
        self._latest_begin = time_s.to_bytes(4, "big")
        self._latest_end = (self._last_end_s + EXCESS_S).to_bytes(4, "big")
        self._renewed_end = (time_s + RENEWAL_S).to_bytes(4, "big")
        self._is_hashed = is_hashed
        self._nsec3 = nsec3
        self._nsec3_head = nsec3.encode(flags=nsec3.opt_out) + b"\x14"  # a hash has 20 bytes
        self._denial_type = NSEC3 if is_hashed else NSEC
        self._last_parent: tuple[Nodes, Name, bool] = {}, zone, False
        """The parent of the last name, and whether names below it are hidden. Most names share their parent."""
        self.names_left: float = inf
        """How many more names may be signed."""

    def sign(self, rrset: RRset) -> RRset:
        """Return the RRSIG records of an RRset, with its owner and TTL."""
        [signatures] = _complete([(rrset, [], [self._prepare(key, rrset) for key in self._keys_for(rrset)])])
        return signatures

    def _keys_for(self, rrset: RRset) -> tuple[_Key, ...]:
        # In a roll-over the parent's DS may name either key, so each must sign the DNSKEY records.
        return self._ksks if rrset.type in KEY_TYPES and rrset.name == self._zone else self._zsks

    def _prepare(self, key: _Key, rrset: RRset) -> _Unsigned:
        """Return an RRSIG without its signature (RFC 4034 section 3.1)."""
        name = rrset.name
        type_ = rrset.type
        ttl = served_ttl(rrset)
        charge(key.steps + covering_steps(rrset))
        labels = len(sort_key(name))
        if name[:2] == b"\x01*":
            labels -= 1  # a wildcard's asterisk does not count
        # A checksum in place of a random number, so that all nodes get the same end.
        end_s = self._last_end_s - crc32(name + type_.to_bytes(2, "big")) % SPREAD_S
        head = _HEAD.pack(type_, key.algorithm, labels, ttl, end_s, self._begin_s, key.tag) + self._zone
        return head, key.sign, _covered_bytes(head, rrset)

    # --- after a change ---------------------------------------------------------------------------

    def with_changes(
        self,
        zone: Zone,
        replacements: Collection[Replacement],
        index: int,
        *,
        serial: int | None = None,
        expired: tuple[LeaseKey, ...] = (),
        renewed: Collection[Name] = (),
    ) -> Zone:
        """Return the next version of the zone, signed.

        This works like ``node.zone.zone.with_changes``, and returns the same object if nothing changes.
        At the names in ``renewed``, it also adds missing signatures and replaces those that expire
        soon. May raise ``TooManyNames``.
        """
        editor = TreeEditor(zone.name, zone.nodes)
        put_all(editor, replacements, index)
        is_changed = editor.removed or editor.added
        if not is_changed and all(self.is_current(zone, name) for name in renewed):
            return zone
        # Ask before set_serial adds the SOA. A new SOA from the change itself may alter the TTL of all NSEC records.
        keeps_chain = not renewed and _has_new_data_only(editor)
        next_serial = add(zone.serial, 1) if serial is None else serial
        set_serial(zone, editor, next_serial)
        if not (keeps_chain and self._replace_signatures(editor)):
            names = dict.fromkeys((zone.name, *(replacement.name for replacement in replacements)))
            self._sign_changes(zone, editor, names, renewed=renewed)
        return next_version(zone, editor, next_serial, index, expired)

    def _replace_signatures(self, editor: TreeEditor) -> bool:
        """Sign the editor's new RRsets in place of the old ones: the fast path for a change of record data.

        Return False, and leave the editor as it is, if an old RRset had no signature or a name has several changes.
        """
        pending: dict[Name, _Pending] = {}
        for rrset in editor.added:
            present = editor.get(rrset.name).get(RRSIG)
            covering = rrset.type.to_bytes(2, "big")
            if present is None or rrset.name in pending:
                return False
            kept = [rdata for rdata in present.rdatas if rdata[:2] != covering]
            if len(kept) == len(present.rdatas):  # glue, the NS of a delegation, or not signed yet
                return False
            pending[rrset.name] = present, kept, [self._prepare(key, rrset) for key in self._keys_for(rrset)]
        self._count(len(pending) - 1)  # the apex does not count
        for signatures in _complete(pending.values()):
            editor.put(signatures.name, RRSIG, signatures)
        return True

    def with_serial(self, zone: Zone, serial: int, history: tuple[Delta, ...]) -> Zone:
        """Return the signed zone with another serial and history, like ``node.zone.zone.with_serial``."""
        after = with_serial(zone, serial, history)
        editor = TreeEditor(zone.name, after.nodes)
        self._sign_changes(zone, editor, [zone.name])
        return with_edits(after, editor)

    def with_served_rrsets(
        self, zone: Zone, replacements: Collection[Replacement], kept: Collection[Name] = ()
    ) -> Zone:
        """Return the signed zone with other RRsets, like ``node.zone.zone.with_served_rrsets``."""
        editor = TreeEditor(zone.name, zone.nodes)
        for replacement in replacements:
            editor.put(replacement.name, replacement.type, replacement.rrset)
        for name in kept:
            editor.keep_name(name)
        names = dict.fromkeys((*(replacement.name for replacement in replacements), *kept))
        self._sign_changes(zone, editor, names, empty=kept)
        return with_edits(zone, editor)

    def _sign_changes(
        self,
        before: Zone,
        editor: TreeEditor,
        touched: Iterable[Name],
        *,
        renewed: Collection[Name] = (),
        empty: Collection[Name] = (),
    ) -> None:
        """Change the generated RRsets that follow from the editor's changes at the names ``touched``.

        At the names ``renewed`` signatures may be missing or old. The names ``empty`` exist without records.
        """
        nodes = editor.finish()
        names = self._affected(before.nodes, nodes, touched)
        self._count(len(renewed))
        names |= dict.fromkeys(renewed)
        if self._is_hashed:  # the signatures of removed records would make the names above exist
            for name in names:
                if _is_stale(nodes.get(name, NO_NODE)):
                    editor.put(name, RRSIG, None)
            nodes = editor.finish()
        for name in names:
            charge(20 + len(name) // 2 + 4 * node_steps(nodes.get(name, NO_NODE)))
        own = {name: self._own_rrsets(nodes, name) for name in names}
        denials = self._denials(before, nodes, own, empty)
        # ``denials`` also has names that did not change: the one before a new name, and with NSEC3 the hashed owners.
        pending: dict[Name, _Pending] = {}
        for name in own | denials:
            if name not in denials:  # put_generated would remove a record that it does not get
                denials[name] = nodes.get(name, NO_NODE).get(self._denial_type)
            rrsets = own[name] if name in own else self._own_rrsets(nodes, name)
            rrsets = self._signed(name, rrsets)
            denial = denials[name]
            if denial is not None:
                rrsets = [*rrsets, denial]
            if rrsets:
                pending[name] = self._plan_signatures(before.nodes.get(name, NO_NODE), rrsets)
        signatures = dict(zip(pending, _complete(pending.values()), strict=True))
        for name in own | denials:
            editor.put_generated(name, signatures.get(name), self._denial_type, denials[name])

    def _affected(self, before: Nodes, after: Nodes, touched: Iterable[Name]) -> dict[Name, None]:
        """Add the names below a new or removed delegation or DNAME, and for NSEC3 the names above."""
        names = dict.fromkeys(touched)
        self._count(len(names) - 1 or 1)  # the apex changes with each other name
        cuts = tuple(name for name in names if self._has_changed_cut(before, after, name))
        if cuts:
            names |= dict.fromkeys(self._names_below(after, cuts))
        if self._is_hashed:
            # Empty non-terminals have an NSEC3, too (RFC 5155 section 7.1). They come and go with the names below.
            charge(sum(map(len, names)) // 6)
            above: dict[Name, None] = {}
            for name in names:
                for ancestor in self._names_above(name):
                    if ancestor not in names:
                        above[ancestor] = None
            self._count(len(above) // 2)  # most have only an NSEC3
            names |= above
        return names

    def _has_changed_cut(self, before: Nodes, after: Nodes, name: Name) -> bool:
        """Return whether a new or removed delegation or DNAME at this name hides or reveals unchanged names."""
        # Without children before or after, all names below are in this change.
        old = before.get(name, NO_NODE)
        if not old.children:
            return False
        new = after.get(name, NO_NODE)
        return bool(new.children) and self._hides(old, name) != self._hides(new, name)

    def _names_below(self, nodes: Nodes, cuts: tuple[Name, ...]) -> list[Name]:
        """Return the names at and below the cuts.

        A node does not list its children, so this searches the whole zone.
        """
        self._count(len(nodes) // (_SEARCHED_PER_NAME * self.name_weight))
        charge(len(nodes) * (8 + len(cuts)) // 64)
        # endswith() is much faster than is_within(), but may match in the middle of a label.
        candidates = [name for name in nodes if name.endswith(cuts)]
        charge(len(candidates) * len(cuts) // 4 + sum(map(len, candidates)) // 20)
        below = [name for name in candidates if any(is_within(name, cut) for cut in cuts)]
        self._count(len(below))
        return sorted(below)  # the order of the map differs by node

    def _count(self, names: int) -> None:
        """Take names from ``names_left``. Raises ``TooManyNames``."""
        self.names_left -= names * self.name_weight
        if self.names_left < 0:
            raise TooManyNames

    def _names_above(self, name: Name) -> Iterator[Name]:
        while name != self._zone:
            name = parent(name)
            yield name

    def _hides(self, node: NameNode, name: Name) -> bool:
        """Return whether a delegation or a DNAME hides the names below."""
        for rrset in node.plain:
            if (rrset.type == DNAME or (rrset.type == NS and name != self._zone)) and not rrset.disabled:
                return True
        return False

    def _is_hidden(self, nodes: Nodes, name: Name) -> bool:
        """Return whether a name is below a delegation or a DNAME. Such a name, like glue, is not signed."""
        if name == self._zone:
            return False
        above = Name(name[1 + name[0] :])
        last_nodes, last_parent, hides = self._last_parent
        if nodes is not last_nodes or above != last_parent:
            hides = self._hides(nodes.get(above, NO_NODE), above) or self._is_hidden(nodes, above)
            self._last_parent = nodes, above, hides
        return hides

    def _own_rrsets(self, nodes: Nodes, name: Name) -> list[RRset]:
        """Return the RRsets of a name without generated and hidden ones; of a delegation only NS and DS."""
        rrsets = []
        is_delegated = False
        for rrset in nodes.get(name, NO_NODE).plain:
            if rrset.type not in GENERATED_TYPES and rrset.is_served:
                rrsets.append(rrset)
                is_delegated |= rrset.type == NS and name != self._zone
        if rrsets and self._is_hidden(nodes, name):
            return []
        return [rrset for rrset in rrsets if rrset.type in (NS, DS)] if is_delegated else rrsets

    def _signed(self, name: Name, rrsets: list[RRset]) -> list[RRset]:
        """Return the RRsets that need signatures: not the NS of a delegation (RFC 4035 section 2.2)."""
        return rrsets if name == self._zone else [rrset for rrset in rrsets if rrset.type != NS]

    def _plan_signatures(self, before: NameNode, rrsets: list[RRset]) -> _Pending:
        """Return the RRSIG records of a name; valid ones of unchanged RRsets stay."""
        present = before.get(RRSIG)
        usable = self._usable_signatures(present) if present else {}
        former = {rrset.type: rrset for rrset in before.plain} if usable else {}
        kept = []
        new = []
        for rrset in rrsets:
            for key in self._keys_for(rrset):
                is_unchanged = rrset == (former.get(rrset.type) or before.get(rrset.type))
                signature = usable.get(rrset.type.to_bytes(2, "big") + key.id) if is_unchanged else None
                if signature:
                    kept.append(signature)
                else:
                    new.append(self._prepare(key, rrset))
        if len(new) >= SIGNATURES_PER_NAME:
            self._count(len(new) // SIGNATURES_PER_NAME)
        return rrsets[0], kept, new

    def _usable_signatures(self, signatures: RRset | None) -> dict[bytes, bytes]:
        """Return the signatures that have begun and need no renewal, by type and key."""
        if signatures is None:
            return {}
        # The key is covered type, algorithm and key tag: two bytes of a type followed by ``_Key.id``.
        return {
            rdata[:3] + rdata[16:18]: rdata
            for rdata in signatures.rdatas
            if self._renewed_end <= rdata[8:12] <= self._latest_end and rdata[12:16] <= self._latest_begin
        }

    # --- what is left to do -----------------------------------------------------------------------

    def in_order(self, zone: Zone) -> Iterator[Name]:
        """Yield the zone's names in the order in which the NSEC or NSEC3 chain grows at its end."""
        return sort_names(zone.nodes, self._hashed_label if self._is_hashed else sort_key)

    def _hashed_label(self, name: Name) -> tuple[bytes, ...]:
        return (self._owner(name) or name,)

    def is_current(self, zone: Zone, name: Name) -> bool:
        """Return whether a name has all signatures and its NSEC or NSEC3, and none needs renewal or must go."""
        rrsets = self._own_rrsets(zone.nodes, name)
        signed = self._signed(name, rrsets)
        signatures = zone.get(name, RRSIG)
        if signed and signatures is None:
            return False
        needs_denial = self._bitmap(zone.nodes, name, rrsets, is_empty=False) is not None
        owner = self._owner(name) if needs_denial else None
        if owner is not None:
            present = zone.get(owner, self._denial_type)
            if present is None or present.ttl != self._denial_ttl(zone.nodes):
                return False
        # A hashed owner is a name of the zone, too: the signature of an NSEC3 is checked when its owner is.
        denial = zone.get(name, self._denial_type)
        if denial is not None:
            signed = [*signed, denial]
        usable = self._usable_signatures(signatures)
        for rrset in signed:
            for key in self._keys_for(rrset):
                if rrset.type.to_bytes(2, "big") + key.id not in usable:
                    return False
        # After a change of the algorithm, the signatures of the old key are left over.
        return signatures is None or len(signatures.rdatas) == sum(
            len(self._keys_for(rrset)) for rrset in signed
        )

    # --- denial of existence ----------------------------------------------------------------------

    def _denials(
        self, before: Zone, after: Nodes, own: Mapping[Name, list[RRset]], empty: Collection[Name]
    ) -> dict[Name, RRset | None]:
        """Return the NSEC or NSEC3 records, by owner, of these names and of names whose successor changed."""
        bitmaps: dict[Name, bytes | None] = {}
        for name, rrsets in own.items():
            owner = self._owner(name)
            if owner is not None:
                bitmaps[owner] = self._bitmap(after, name, rrsets, is_empty=name in empty)

        type_ = self._denial_type
        old = {owner: before.get(owner, type_) for owner in bitmaps}
        new = [owner for owner, bitmap in bitmaps.items() if bitmap is not None and old[owner] is None]
        gone = [owner for owner, bitmap in bitmaps.items() if bitmap is None and old[owner] is not None]
        owners = before.nsec3_owners if self._is_hashed else before.nsec_owners
        # With the chain a -> c, a new name b gives the links a -> b and b -> c.
        links = owners.links_after(new, gone)

        ttl = self._denial_ttl(after)
        denials: dict[Name, RRset | None] = dict.fromkeys(gone)
        for owner in dict.fromkeys((*bitmaps, *links)):
            present = old[owner] if owner in old else before.get(owner, type_)
            # A record has two parts, the next owner and the types. Each stays unless this change has a new one.
            next_, old_bitmap = self._split(present) if present is not None else (b"", b"")
            bitmap = bitmaps.get(owner, old_bitmap)
            if bitmap is None:
                continue
            if owner in links:
                next_ = self._encode_next(links[owner])
            denials[owner] = RRset(owner, type_, ttl, (next_ + bitmap,))
        return denials

    def find_denial(self, zone: Zone, name: Name) -> RRset | None:
        """Return the NSEC or NSEC3 record that lists the types of a name, or None."""
        owner = self._owner(name)
        return None if owner is None else zone.get(owner, self._denial_type)

    def _denial_ttl(self, nodes: Nodes) -> int:
        """Return the TTL of negative responses (RFC 9077)."""
        soa = nodes[self._zone].get(SOA)
        assert soa is not None
        return negative_ttl(soa)

    def _owner(self, name: Name) -> Name | None:
        """Return the owner of the NSEC or NSEC3 record of a name; None if it would be too long."""
        if not self._is_hashed:
            return name
        charge(self._nsec3.iterations)
        return hashed_owner(name, self._zone, self._nsec3.iterations, self._nsec3.salt)

    def _bitmap(self, nodes: Nodes, name: Name, own: list[RRset], *, is_empty: bool) -> bytes | None:
        """Return the types that the name's NSEC or NSEC3 lists; None if it has no such record."""
        types = [rrset.type for rrset in own]
        if not self._is_hashed:
            return _encode_types((*types, RRSIG, NSEC)) if types or is_empty else None
        if not types and not is_empty:  # an empty non-terminal has an NSEC3 without types
            node = nodes.get(name, NO_NODE)
            return b"" if node.visible_children > 0 and not self._is_hidden(nodes, name) else None
        # An NSEC3 is at another owner, so it does not list itself. A delegation without DS has no RRSIG either.
        return _encode_types((*types, RRSIG) if self._signed(name, own) else tuple(types))

    def _encode_next(self, owner: Name) -> bytes:
        if not self._is_hashed:
            return owner
        # The first label is the hash in base32hex, whose digits are those of int() with base 32.
        return self._nsec3_head + int(owner[1:33], 32).to_bytes(20, "big")

    def _split(self, denial: RRset) -> tuple[bytes, bytes]:
        """Return the record data up to the next owner, and the types."""
        rdata = denial.rdatas[0]
        if self._is_hashed:
            end = 6 + rdata[4] + 20  # the fixed fields, the salt, and the hash
        else:
            end = 1
            while rdata[end - 1]:
                end += 1 + rdata[end - 1]
        return rdata[:end], rdata[end:]


def _complete(pending: Collection[_Pending]) -> list[RRset]:
    """Return the RRSIG records of each name.

    All signatures are made in one loop. If signing alternated with other work, the tables of the curve and the
    data of that work would push each other out of the processor's caches.
    """
    unsigned = chain.from_iterable([new for _, _, new in pending])
    signatures = iter([head + sign(data) for head, sign, data in unsigned])
    # The signatures are in the order of the names, so each name takes as many as it asked for.
    return [
        RRset(model.name, RRSIG, model.ttl, tuple(sorted([*kept, *islice(signatures, len(new))])))
        for model, kept, new in pending
    ]


def _covered_bytes(head: bytes, rrset: RRset) -> bytes:
    """Return what a signature covers (RFC 4034 section 3.1.8.1); ``head`` is its record data without the signature."""
    owner = rrset.name + head[:2] + b"\x00\x01" + head[4:8]  # name, type, class IN, TTL
    return head + b"".join([owner + len(rdata).to_bytes(2, "big") + rdata for rdata in canonical_rdatas(rrset)])


def covering_steps(rrset: RRset) -> int:
    """Return the steps that the records of an RRset add to its signature."""
    return comparison_steps(rrset.type, rrset.rdatas) + len(rrset.rdatas) * (50 + len(rrset.name)) // 200


def sign_like(model: bytes, rrset: RRset, zone: Name, key: ZoneKey, sign: Sign) -> bytes:
    """Return the record data of an RRSIG with the times of ``model``, which is one of the same name and type."""
    _, _, labels, _, end_s, begin_s, _ = _HEAD.unpack_from(model)
    head = _HEAD.pack(rrset.type, key.algorithm, labels, rrset.ttl, end_s, begin_s, key.tag) + zone
    return head + sign(_covered_bytes(head, rrset))


def has_signed(key: ZoneKey, rrset: RRset, signatures: RRset | None) -> bool:
    """Return whether one of these RRSIG records is the key's signature of an RRset at the apex.

    The expiry time is ignored.
    """
    rdatas = () if signatures is None else signatures.rdatas
    start = rrset.type.to_bytes(2, "big") + bytes((key.algorithm,))
    end = 18 + len(rrset.name)  # at the apex, the owner is the signer
    tag = key.tag.to_bytes(2, "big")
    candidates = [rdata for rdata in charge_for_loop(rdatas) if rdata.startswith(start) and rdata[16:18] == tag]
    charge_for_loop(candidates, 4 * key.signature_steps + covering_steps(rrset))
    return any(
        key.verifies(rdata[end:], _covered_bytes(rdata[:18] + rrset.name, rrset)) for rdata in candidates
    )


def _has_new_data_only(editor: TreeEditor) -> bool:
    """Return whether names, types and TTLs stay, as when an endpoint fails. Then NSEC and NSEC3 records stay, too."""
    shapes = list(map(_shape, editor.added))
    return shapes == list(map(_shape, editor.removed)) and SOA not in [rrset.type for rrset in editor.added]


def _is_stale(node: NameNode) -> bool:
    """Return whether the signatures of removed records are left."""
    if node.get(RRSIG) is None or node.get(NSEC3) is not None:
        return False
    return all(rrset.type in GENERATED_TYPES or not rrset.is_served for rrset in node.plain)


@lru_cache(maxsize=1024)
def _encode_types(types: tuple[int, ...]) -> bytes:
    """Return the type bitmap (RFC 4034 section 4.1.2)."""
    windows: dict[int, bytearray] = {}
    # The high byte of a type selects a window, and the low byte a bit in it, from the left. A (1) and MX (15) are
    # window 0 with the bytes 0x40 and 0x01.
    for type_ in sorted(types):
        bits = windows.setdefault(type_ >> 8, bytearray())
        position = (type_ & 0xFF) >> 3
        bits.extend(bytes(position + 1 - len(bits)))
        bits[position] |= 0x80 >> (type_ & 7)
    return b"".join(bytes((window, len(bits))) + bits for window, bits in windows.items())
