/* What the C files share: the question, its options, the zone, and the proofs that a name or a type does not exist. */
#ifndef NATIVE_H
#define NATIVE_H

#include <stdbool.h>
#include <stdint.h>

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "the words of the table are little-endian"
#endif

__extension__ typedef unsigned __int128 uint128_t;

enum { HEADER_BYTES = 12, NAME_BYTES_MAX = 255, OPT_BYTES = 11, PROOFS_MAX = 3, PACKET_BYTES_MAX = 4096 };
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

enum transport { UDP, TCP, TLS };

/* How EDNS options are answered, set by native.py. */
struct option_policy {
    const uint8_t (*secrets)[16]; /* of cookies; the first one makes new ones */
    const uint8_t *nsid;          /* the whole option; NULL: the main process answers */
    uint32_t secret_count, now_s;
    uint16_t idle_tenths; /* the idle timeout of connections */
    uint8_t transport, uses_subnet, requires_cookies;
};

/* The EDNS options of a response. */
struct options {
    uint8_t *scope;      /* in `data`, if a client subnet decides about the class */
    const uint8_t *nsid; /* the option that comes before `data`, if the client wants it */
    int bytes;
    bool is_trusted, is_padded; /* the query has a valid cookie, or padding */
    uint8_t subnet_address[16];
    const uint8_t *resolver; /* the sender's address and its size, if a client subnet has taken its place */
    int resolver_width;
    uint8_t data[28 + 24 + 6]; /* cookie, client subnet and idle timeout, each with code and length */
};

struct question {
    uint8_t name[NAME_BYTES_MAX + 1]; /* in lower case */
    int bytes, labels, end;           /* `end` is the end of the question */
    uint8_t starts[129];              /* where each label starts, the root last */
    uint16_t type;
    int limit_bytes;
    bool has_opt, wants_dnssec;
    const uint8_t *address; /* whose class counts, and its size */
    int width;
    struct options options;
};

/* The class of the client, and the prefix length for which it holds; known once it `matters` for the answer. */
struct client {
    int scope;
    uint8_t sticky_scope; /* the prefix length that chose a sticky endpoint, else 0 */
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

enum kind { KIND_QUERY, KIND_SIGNED_QUERY, KIND_TRANSFER, KIND_NOTIFY, KIND_UPDATE, KIND_OTHER, KINDS };
enum { ZONE_GROUPS = 64, ADDRESS_GROUPS = 16 };

/* The numbers of datagrams that wait for the main process; backlog.py frees their places. */
struct backlog {
    uint16_t generation, by_kind[KINDS], by_flow[KINDS * ZONE_GROUPS * ADDRESS_GROUPS];
};

/* The head of a record in a ring of the collector (RECORD of stats/memory.py). */
struct __attribute__((packed)) ring_record {
    uint16_t first_bytes, second_bytes;
    uint32_t weight;
    uint64_t time_ns;
    uint16_t port, type;
    uint8_t protocol, rcode, client_class, zone_bytes, address_bytes, address[16];
};

/* Where responses are recorded, set by native.py, and the state of the sampling. */
struct capture {
    struct capture_memory *memory; /* NULL: nowhere */
    uint64_t random;
    uint32_t line, second, queries, samples, interval, since_dnstap;
    uint16_t port; /* of the client, in network order; 0: unknown */
    struct ring_record pending;
};

struct answered_query {
    const struct question *question;
    const struct zone *zone; /* NULL: none of ours */
    const uint8_t *packet, *address;
    const uint8_t *classes; /* the classes of all addresses, or NULL */
    int packet_bytes, address_bytes;
    uint8_t transport, rcode; /* at most 7 */
};

#pragma GCC visibility push(hidden)
bool capture_query(struct capture *capture, const struct answered_query *answered, uint32_t now_s);
void capture_response(struct capture *capture, const uint8_t *response, int bytes);
void find_class(const uint8_t *stack, const struct question *q, struct client *client);
uint32_t admit(struct backlog *backlog, const uint8_t *packet, int bytes, const struct question *q, uint32_t zone,
               const uint8_t *address, int address_bytes);
int write_shed_response(uint8_t *packet, int bytes, const struct question *q);
bool prove(const uint8_t *table, uint64_t root, const struct question *q, const struct zone *zone, int encloser,
           enum denied denied, struct proofs *proofs);
int write_records(const struct packed_records *packed, const struct zone *zone, int first_at, int owner_at,
                  uint8_t *message, int length);
int write_proofs(const struct proofs *proofs, const struct zone *zone, uint8_t *message, int length);
uint32_t find_variant(const uint8_t *stack, const uint8_t *head, const struct question *q, uint16_t type,
                      struct client *client);
const uint8_t *choose_variant(const uint8_t *slots, bool is_sticky, const struct question *q, struct client *client);
bool read_options(const struct option_policy *policy, const uint8_t *at, int bytes, struct question *q);
int options_bytes_max(const struct options *options);
int write_opt(const struct options *options, const struct client *client, const uint8_t *opt, int opt_bytes,
              uint8_t *message, int length);
#pragma GCC visibility pop

static inline uint16_t read16(const uint8_t *at)
{
    return (uint16_t)(at[0] | at[1] << 8);
}

static inline uint32_t read32(const uint8_t *at)
{
    return read16(at) | (uint32_t)read16(at + 2) << 16;
}

static inline void write16(uint8_t *at, uint32_t value)
{
    at[0] = (uint8_t)(value >> 8), at[1] = (uint8_t)value;
}

#endif
