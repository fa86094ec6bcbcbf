"""Binary layout of the answer table. ``writer.py`` writes it, and the C files in ``node/dns/worker`` read it.

The table is one buffer of little-endian words: 4 KiB of header words, and the heap of blocks. Readers cannot
write it. A published block never changes: a change writes a new block and stores its offset in one aligned word.

``lookup`` and ``message`` render all answers when they are written. A reader only adjusts compression pointers to
the length of the question, inserts the zone's current serial, rotates addresses, and adds NSEC or NSEC3 records.

In this package, a *node* is the block with the answers for one name, not a member of the cluster. A *reader* is
a worker process that answers from the table.

Example: zone number 1 is ``example.``, and has ``www 300 A 192.0.2.1``. A query for this name takes three steps.

1. The list at ``WORD_ZONES`` has the longest apex that the name ends with, and its number.
2. The hash of that number and the name selects a slot of the array at ``WORD_SLOTS``. That slot, or one of the next
   before an empty one, has the offset of this block::

    50000000                     BLOCK_HEAD: 80 bytes, with the padding at the end
    01000000 0d                  NODE_KEY_HEAD: zone 1, a name of 13 bytes
    03777777 076578616d706c65 00 www.example.
    00 00 01 00                  NODE_HEAD: no flags, entry 0 answers ANY, 1 entry, no referral
    0100 2f00                    ANSWER: type A, 47 bytes in all
    1000 1000 1000               body, all records and the required ones have 16 bytes
    0084 0100 0000 0000          flags QR and AA; 1 answer, no authority, no additional record
    00000000 0000                no serial to insert
    0000 00 00                   nothing to rotate
    00 00 00                     no pointers to adjust, no options, no labels to avoid
    c00c 0001 0001 0000012c      the body, as it is sent: owner, type, class, TTL,
    0004 c0000201                and rdata

3. The response is the query's header and question with these flags and counts, and the body.

If there is no such block, the reader looks for the names above, then for the wildcard of the closest one. Without
that, the response comes from a template in the zone's row: the negative answer that shares the longest suffix with
the question. Referrals have such templates, too. ``respond`` answers whatever is not prepared.

These are all words that processes share. Each is aligned, and is loaded and stored in one piece.

**Stored with release, loaded with acquire**, in Python through ``node.util.shared_words``. A process that sees
the value also sees what is named on the right. The only writer of a word may load it plainly, and so may a
process that only looks for a change::

    word                           writer     what comes before it
    WORD_SLOTS                     main       the whole array
    each slot                      main       the node
    WORD_ZONES, WORD_CLASSES       main       the block
    WORD_CONSTANTS                 main       the block, and the first content of the table
    WORD_HASH_*                    main       nothing; they are set once
    first word of the zones' list  main       the added rows
    a zone's serial word           main       the SOA's RRSIG
    a zone's chain word            main       the chain and its names; readers load it again after the names
    WORD_NOTICES                   main       the list of zones and WORD_CONSTANTS
    WORD_LEASES                    main       the removal of expired answers; readers load it before the names
    WORD_EPOCH (*)                 main       the replacement of all blocks that were retired
    a reader's epoch (*)           worker     the end of its earlier reads
    in node/stats/memory.py:
    head of a ring                 its line   the records
    tail of a ring                 collector  the end of its reads
    LINE_ZONES                     its line   the name in the row
    LINE_ANSWERS                   its line   the counts in the rows

(*) A full fence separates the store from later loads: of the readers' epochs, and of the table.

**Relaxed**, because no other memory depends on them. Python loads and stores them through a ``memoryview``:

- ``WORD_EXPIRY``, ``WORD_BEHIND``, and the words in the header of ``node/stats/memory.py``, such as ``WORD_PAUSED``
- the counters of ``node/dns/worker/stats.py``, the counts by zone, and the numbers of dropped records
- the accounts of ``node/dns/rate_limit.py``, where one word has both the second and its count

**Ordered by the kernel**, as a message or the end of a process lies between the store and the load:

- ``WORD_MAGIC`` and ``WORD_FORMAT``: workers get each new table as a descriptor
- the cleared epoch of a worker that has ended, and the index of its line
- what a collector leaves for the next: the counts that it saw
"""

import struct

MAGIC = int.from_bytes(b"qdnstabl", "little")
FORMAT = 10
"""Increase it with every change of the layout: a worker with another format is replaced, not adopted."""

# --- header words (indexes into the buffer seen as 64-bit words) ----------------------------------
WORD_MAGIC = 0
WORD_FORMAT = 1
WORD_SLOTS = 2
"""Slot array: log2 of its length in the highest byte, its offset in the others."""
WORD_ZONES = 3
"""Offset of the list of zones."""
WORD_CONSTANTS = 4
"""Offset of the constants for all answers; 0 while workers must not answer from the table."""
WORD_EPOCH = 5
"""The current epoch, which increases after each change; ``heap.py`` explains it."""
WORD_NOTICES = 6
"""Number of changes of the list of zones and of the constants. After each one, readers read these again."""
WORD_LEASES = 7
"""The time until which leased answers are valid, in milliseconds of the monotonic clock."""
WORD_CLASSES = 8
"""Offset of the block with the classes of all addresses: a stack of ``node.zone.class_map``."""
WORD_EXPIRY = 9
"""When workers stop answering from the table, in milliseconds of the monotonic clock; or ``NEVER``."""
NEVER = 0
WORD_HASH_MODULUS = 10
"""The secret modulus of ``Slots.hash``."""
WORD_HASH_MULTIPLIER = 11
"""The secret multiplier of ``Slots.hash``."""
WORD_BEHIND = 12
"""The time until which workers do not use the table because the node is behind.

It is in milliseconds of the monotonic clock.
"""

READERS_MAX = 64
READER_WORDS = 8
EPOCHS_BYTES = READERS_MAX * READER_WORDS * 8
"""Size of a second buffer, with a cache line per reader. Its first word is the epoch that the reader uses."""
IDLE = 2**64 - 1
"""Epoch of a reader that uses no part of the table."""

HEAP_OFFSET = 4096

MAPPED_BYTES = 16 * 2**30
"""Reserved address space; memory is allocated as the heap grows.

Many ARM kernels give a process only 39 bits, or 512 GiB. That is enough: a second table is mapped only to replace one.
"""

# --- slots: 32 bits of hash, 32 bits of offset in units -------------------------------------------
UNIT_BYTES = 16
EMPTY = 0
DELETED = 1
SLOT_OFFSET_MASK = 0xFFFF_FFFF
SLOT_HASH_SHIFT = 32
SLOTS_WORD_BITS_SHIFT = 56

# --- blocks ---------------------------------------------------------------------------------------
BLOCK_HEAD = struct.Struct("<I")
"""Size of the block with this head, a multiple of ``UNIT_BYTES``."""
NODE_KEY_HEAD = struct.Struct("<IB")
"""Zone number and size of the name, which follows. Together they are the key of a node."""
NODE_HEAD = struct.Struct("<BBBB")
"""Flags, index of the entry that answers ANY, number of entries, number of referral templates."""
NODE_CUT = 1
NODE_DNAME = 2
NODE_LEASED = 4
"""The answers depend on a lease: they are valid until ``WORD_LEASES``."""
NO_ENTRY = 255
NODE_CLASSES = 8
"""The answers differ by client class: the node has ``VARIANTS_HEAD`` instead."""
VARIANTS_HEAD = struct.Struct("<BBB")
"""Flags, number of classes, number of types whose answers differ (0: all). Then follow the types (16 bits each), the
classes (a byte each), the offset of each one's node from this one (32 bits; 0: no such name), and these nodes.

The first class is 0. It stands for all that are not listed.
"""

TURNED_MAX = 255
"""Maximum number of rotated addresses, as their count is one byte."""
ANSWER = struct.Struct("<HHHHHHHHHIHHBBBB")
"""One prepared answer. Its fields, with sizes in bytes and offsets from the start of the body:

- the type, and the size of this record with all that follows
- the size of the body, which is 0 if it fits into no datagram
- the size of all DNS records, and of those that must fit or else the response is truncated (0: not prepared)
- the flags of the response, and the numbers of its answer, authority and additional records
- the index of the word with the serial (0: none), and the offset of the serial
- the offset of the first rotated rdata, the distance to the next, and their number
- the number of pointers, and the options below

Then follow the offsets of the compression pointers that move with the length of the question (16 bits each), the
labels to avoid (size, bytes), a zero, and the body. A wildcard's answer does not fit a question with such a label
below the wildcard's parent, because compression would use it.
"""
POINTER = struct.Struct("<H")
ANSWER_HAS_SIGNED = 1
"""Clients that want DNSSEC records get another answer: the record between the zero and the body."""
ANSWER_HAS_SIGNATURES = 4
"""Clients that want DNSSEC records also get signatures: the packed records between the zero and the body."""
ANSWER_SOA_SIGNED = 2
"""After the SOA comes its RRSIG, whose rdata readers replace with the current one."""
ANSWER_HAS_SLOTS = 64
"""The answer has a variant for each endpoint; see ``node.dns.slots``."""
ANSWER_STICKY = 128
"""The client's network chooses the variant of an answer with slots."""
SLOTS_OFFSET = struct.Struct("<I")
"""All that follows the head of an answer with slots: the distance from its start to the slots, at the end of the node.

There are 1,024 slots, each a byte with the number of a variant. Then follow the offset of each variant from the
slots (32 bits), and the variants, which are ordinary answers.
"""

TYPE_DEFAULT = 0
"""Type of the entry for all types without an entry of their own."""

ZONES_HEAD = struct.Struct("<I")
"""Number of zones that follow. Unlike other blocks, this one changes in place: new zones are appended."""
ZONE_HEAD = struct.Struct("<IIBBHHBBHB")
"""Zone number, serial word, whether workers answer for it, apex size, flags of NODATA and of NXDOMAIN, number of
templates, whether the chain is NSEC3, its iterations, size of its salt. Then follow the apex, the salt, and the
templates: a suffix (size, bytes) and an answer each.

The serial word has the serial in its low half. The high half is the offset of the SOA's RRSIG in units, or 0. The next
word is the offset of the chain's root, or 0 while names of the zone change.
"""

# --- packed records: DNSSEC records without what readers know ---------------------------------------
PACKED_HEAD = struct.Struct("<HB")
"""Size of the records in a response, with pointers as owners, and their number."""
PACKED_RECORD = struct.Struct("!HBIH")
"""A record's type, number of omitted bytes, TTL, and size of the whole rdata.

The rdata follows. In that of an RRSIG, the name of the zone is omitted.
"""
SIGNER_AT = 18
"""Offset of the signer's name, which is that of the zone, in the rdata of an RRSIG (RFC 4034 section 3.1)."""

# --- chains: the NSEC or NSEC3 records of a zone in canonical order --------------------------------
ENTRIES_HEAD = struct.Struct("<I")
"""Number of entries in a root or leaf. Then follow the entries' prefixes (64 bits each), and their
offsets in units (32 bits each). Entries of the root are leaves, with the prefix of their first entry; entries of a leaf
are proofs.

A prefix is the first 8 bytes of the key as a big-endian number, padded with zeros.
"""
LEAF_ENTRIES_MAX = 512
PROOF_HEAD = struct.Struct("<H")
"""Size of the key. Then follow the key, and packed records: the NSEC or NSEC3 record first, then its RRSIGs.

The key has the labels of the owner below the apex, the highest first. A 0 byte follows each label; in labels byte 0
becomes 1 1, and byte 1 becomes 1 2. So keys sort as bytes.
"""
SIGNATURE_HEAD = struct.Struct("<H")
"""Size of the rdata of an SOA's RRSIG, which follows."""
SIGNATURE_AFTER_SERIAL = 32
"""Distance in an answer from the SOA's serial to the rdata of the SOA's RRSIG.

It spans the five numbers of the SOA, the pointer that is the RRSIG's owner, and the RRSIG's fixed fields.
"""

CONSTANTS = struct.Struct("<HHBB")
"""Maximum UDP payload, flags of REFUSED, size of the OPT record, size of REFUSED's OPT record."""


def slots_word(offset: int, bits: int) -> int:
    """Return the header word for a slot array."""
    return bits << SLOTS_WORD_BITS_SHIFT | offset


def slot_word(hash_: int, offset: int) -> int:
    """Return the slot word for a block."""
    return hash_ << SLOT_HASH_SHIFT | offset // UNIT_BYTES


def padded_size(size: int) -> int:
    """Round a size up to whole units."""
    return -(-size // UNIT_BYTES) * UNIT_BYTES
