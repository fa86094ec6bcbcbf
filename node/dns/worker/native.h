/* What native.c and denial.c share: the question, the zone, and the proofs that a name or a type does not exist. */
#ifndef NATIVE_H
#define NATIVE_H

#include <stdbool.h>
#include <stdint.h>

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "the words of the table are little-endian"
#endif

enum { HEADER_BYTES = 12, NAME_BYTES_MAX = 255, PROOFS_MAX = 3 };
enum { NODE_CUT = 1, NODE_DNAME = 2, NODE_LEASED = 4, NODE_CLASSES = 8 };

/* One zone of the list (layout.ZONE_HEAD); its apex, its salt and its templates follow. */
struct __attribute__((packed)) zone {
    uint32_t number, cell;
    uint8_t is_served, apex_bytes;
    uint16_t flags[2]; /* of NODATA and of NXDOMAIN */
    uint8_t templates, is_hashed;
    uint16_t iterations;
    uint8_t salt_bytes, apex[];
};

struct question {
    uint8_t name[NAME_BYTES_MAX + 1]; /* in lower case */
    int bytes, labels, end;           /* `end` is the end of the question */
    uint8_t starts[129];              /* where each label starts, the root last */
    uint16_t type;
    int limit_bytes;
    bool has_opt, wants_dnssec;
    const uint8_t *address; /* whose class counts, and its size */
    int width, subnet_bytes;
    uint8_t subnet[24]; /* the option EDNS Client Subnet with its code and length */
};

/* The class of the client, and the prefix length for which it holds; known once it `matters` for the answer. */
struct client {
    int scope;
    uint8_t number;
    bool matters;
};

/* Records of one owner (layout.PACKED_HEAD); `bytes` is their size in a response. */
struct __attribute__((packed)) packed_records {
    uint16_t bytes;
    uint8_t count, records[];
};

/* The NSEC or NSEC3 records that a reader adds to an answer, unless they are among those that are `present`. */
struct proofs {
    const uint8_t *present;
    int present_bytes;
    int count, bytes;
    uint32_t records;
    struct {
        const struct proof *proof;
        int own_bytes, shared_at; /* size of the owner's labels that are not in the question; offset of the others */
    } each[PROOFS_MAX];
};

enum denied { NODATA, NXDOMAIN, EXPANSION };

#pragma GCC visibility push(hidden)
bool prove(const uint8_t *table, uint64_t root, const struct question *q, const struct zone *zone, int encloser,
           enum denied denied, struct proofs *proofs);
int write_records(const struct packed_records *packed, const struct zone *zone, int first_at, int owner_at,
                  uint8_t *message, int length);
int write_proofs(const struct proofs *proofs, const struct zone *zone, uint8_t *message, int length);
uint32_t find_variant(const uint8_t *stack, const uint8_t *head, const struct question *q, uint16_t type,
                      struct client *client);
void read_subnet(const uint8_t *packet, int bytes, struct question *q);
void write_subnet(const struct question *q, const struct client *client, uint8_t *end);
#pragma GCC visibility pop

static inline uint16_t read16(const uint8_t *at) { return (uint16_t)(at[0] | at[1] << 8); }

static inline void write16(uint8_t *at, uint32_t value) { at[0] = (uint8_t)(value >> 8), at[1] = (uint8_t)value; }

#endif
