/* Do not edit: scripts/make_native_constants.py writes this file. The Python modules explain the constants. */
#ifndef CONSTANTS_H
#define CONSTANTS_H

/* node.dns.table.layout */
enum {
    WORD_SLOTS = 2,
    WORD_ZONES = 3,
    WORD_CONSTANTS = 4,
    WORD_EPOCH = 5,
    WORD_NOTICES = 6,
    WORD_LEASES = 7,
    WORD_CLASSES = 8,
    WORD_HASH_MODULUS = 10,
    WORD_HASH_MULTIPLIER = 11,
    SLOTS_WORD_BITS_SHIFT = 56,
    SLOT_HASH_SHIFT = 32,
    NODE_CUT = 1,
    NODE_DNAME = 2,
    NODE_LEASED = 4,
    NODE_CLASSES = 8,
    ANSWER_HAS_SIGNED = 1,
    ANSWER_SOA_SIGNED = 2,
    ANSWER_HAS_SIGNATURES = 4,
    ANSWER_HAS_SLOTS = 64,
    ANSWER_STICKY = 128,
    TYPE_DEFAULT = 0,
    SIGNATURE_AFTER_SERIAL = 32,
    SIGNER_AT = 18,
    TABLE_FORMAT = 10,
    UNIT_SHIFT = 4,
    SLOT_EMPTY = 0,
    BLOCK_HEAD_BYTES = 4,
    NODE_HEAD_BYTES = 4,
    VARIANTS_HEAD_BYTES = 3,
    ZONES_HEAD_BYTES = 4,
    SIGNATURE_HEAD_BYTES = 2,
    ANSWER_POINTER_BYTES = 2,
};

#define SLOT_OFFSET_MASK 0xffffffffu

/* node.dns.worker.native */
enum {
    PACKET_BYTES_MAX = 4096,
    BATCH = 64,
    TYPES = 258,
    TURNS = 4096,
};

/* node.dns.worker.stats */
enum {
    TIMES = 139,
    TIME_BUCKETS = 24,
    RCODES = 8,
    COUNT_SHORT = 128,
    COUNT_ANSWER = 129,
    COUNT_OVERSIZED = 130,
    COUNT_UNSENT = 131,
    COUNT_SHED = 133,
    COUNT_BATCHES = 135,
    COUNT_LIMITED = 136,
    COUNT_CUT = 137,
    COUNT_NATIVE = 138,
};

/* node.dns.worker.backlog */
enum {
    ZONE_GROUPS = 64,
    ADDRESS_GROUPS = 16,
    PLACES = 400,
    NO_TICKET = 0,
    TICKET_GENERATION_SHIFT = 16,
    HASHED_ADDRESS_BYTES = 8,
    KINDS = 6,
};

enum kind {
    KIND_QUERY = 0,
    KIND_SIGNED_QUERY = 1,
    KIND_TRANSFER = 2,
    KIND_NOTIFY = 3,
    KIND_UPDATE = 4,
    KIND_OTHER = 5,
};

/* node.dns.rate_limit */
enum {
    ACCOUNT_PLACE_BITS = 16,
};

/* node.dns.slots */
enum {
    SLOTS = 1024,
    SLOT_BITS = 10,
    STICKY_IPV4_PREFIX_BITS = 24,
    STICKY_IPV6_PREFIX_BITS = 56,
};

#define GOLDEN_MULTIPLIER 0x9e3779b97f4a7c15u

/* node.dns.cookie */
enum {
    AGE_S_MAX = 3600,
    AHEAD_S_MAX = 300,
    RENEWED_AFTER_S = 1800,
    COOKIE_SECRET_BYTES = 16,
};

/* node.dns.client_subnet */
enum {
    SCOPE_MIN = 1,
};

/* node.dns.respond */
enum {
    PADDING_BLOCK_BYTES = 468,
};

/* node.stats.memory */
enum {
    ZONES_MAX = 65536,
    SAMPLES_BYTES = 524288,
    DNSTAP_BYTES = 33554432,
    SAMPLES_PER_S = 200,
    INDEX_BITS = 17,
};

/* node.stats.recorder */
enum {
    INTERVAL_MAX = 16777216,
};

/* node.stats.samples */
enum {
    UDP = 0,
    TCP = 1,
    TLS = 2,
};

#endif
