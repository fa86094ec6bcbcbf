/* Limits the datagrams that wait for the main process. backlog.py is the reference, and describes the rules. */
#include <string.h>

#include "native.h"

/*
 * Return whether an OPT record follows the question. If so, its first OPT_BYTES are within the packet.
 *
 * Bounds: `read_name_and_type` has checked that q->end <= bytes. This function checks the rest.
 */
static bool has_opt(const uint8_t *packet, int bytes, const struct question *q)
{
    static const uint8_t name_and_type[] = {0, BYTES_BE16(TYPE_OPT)};
    return bytes - q->end >= OPT_BYTES && !memcmp(packet + q->end, name_and_type, sizeof name_and_type);
}

/* Bounds: those of `admit_datagram`. Without `q`, nothing is read. */
static enum kind classify_message(const uint8_t *packet, int bytes, const struct question *q)
{
    if (!q || !EQUALS_BE16(packet, q->end - QCLASS_FROM_END, CLASS_IN)) {
        return KIND_OTHER;
    }
    int opcode = (packet[HEADER_FLAGS1_AT] >> FLAGS1_OPCODE_SHIFT) & (FLAGS1_OPCODE_MASK >> FLAGS1_OPCODE_SHIFT);
    int additional = READ_BE16(packet, HEADER_ARCOUNT_AT);
    if (opcode == OPCODE_NOTIFY) {
        return KIND_NOTIFY;
    }
    if (opcode != OPCODE_QUERY) {
        return opcode == OPCODE_UPDATE && additional ? KIND_UPDATE : KIND_OTHER;
    }
    if (q->type == TYPE_SOA || q->type == TYPE_IXFR || q->type == TYPE_AXFR) {
        return KIND_TRANSFER;
    }
    return additional > (int)has_opt(packet, bytes, q) ? KIND_SIGNED_QUERY : KIND_QUERY;
}

/*
 * Return a ticket, or NO_TICKET if the datagram must be shed. `q` is NULL if it has no well-formed question.
 *
 * Bounds: if `q` is given, `read_name_and_type` has checked that the header and the question are within `bytes`.
 */
uint32_t admit_datagram(struct backlog *backlog, const uint8_t *packet, int bytes, const struct question *q,
                        uint32_t zone, const uint8_t *address, int address_bytes)
{
    uint32_t kind = classify_message(packet, bytes, q);
    uint32_t address_hash = 0;
    for (int i = 0; i < address_bytes && i < HASHED_ADDRESS_BYTES; i++) {
        address_hash = (address_hash * 31 + address[i]) % ADDRESS_GROUPS;
    }
    uint32_t flow = (kind * ZONE_GROUPS + zone % ZONE_GROUPS) * ADDRESS_GROUPS + address_hash;
    if (backlog->by_flow[flow] && backlog->by_flow[flow] + backlog->by_kind[kind] >= PLACES) {
        return NO_TICKET;
    }
    backlog->by_flow[flow]++;
    backlog->by_kind[kind]++;
    return (uint32_t)backlog->generation << TICKET_GENERATION_SHIFT | flow;
}

/*
 * Turn a query into a truncated response; return its size.
 *
 * Bounds: `read_name_and_type` has checked that the header and the question are within `bytes`, and `has_opt` checks
 * the OPT record. So the response is never longer than the query.
 */
int write_shed_response(uint8_t *packet, int bytes, const struct question *q)
{
    bool adds_opt = has_opt(packet, bytes, q);
    packet[HEADER_FLAGS1_AT] = (uint8_t)(FLAGS1_QR | FLAGS1_AA | FLAGS1_TC | (packet[HEADER_FLAGS1_AT] & FLAGS1_RD));
    packet[HEADER_FLAGS2_AT] &= FLAGS2_CD;
    /* ANCOUNT, NSCOUNT and the high byte of ARCOUNT; then its low byte */
    memset(packet + HEADER_ANCOUNT_AT, 0, HEADER_ARCOUNT_AT + 1 - HEADER_ANCOUNT_AT);
    packet[HEADER_ARCOUNT_AT + 1] = adds_opt;
    if (!adds_opt) {
        return q->end;
    }
    uint8_t *opt = packet + q->end;
    memcpy(opt + OPT_UDP_PAYLOAD_AT,
           (uint8_t[]){
               BYTES_BE16(UDP_PAYLOAD_MIN),
               0, /* EXTENDED-RCODE */
               0, /* VERSION */
               opt[OPT_FLAGS1_AT] & OPT_FLAGS1_DO,
               0,             /* the rest of Z */
               BYTES_BE16(0), /* RDLEN */
           },
           OPT_BYTES - OPT_UDP_PAYLOAD_AT);
    return q->end + OPT_BYTES;
}
