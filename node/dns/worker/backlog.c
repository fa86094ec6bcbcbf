/* Limits the datagrams that wait for the main process. backlog.py is the reference, and describes the rules. */
#include <string.h>

#include "native.h"

enum { PLACES = 400, OPCODE_NOTIFY = 4, OPCODE_UPDATE = 5, TYPE_SOA = 6, TYPE_IXFR = 251, TYPE_AXFR = 252 };

static bool has_opt(const uint8_t *packet, int bytes, const struct question *q)
{
    return bytes - q->end >= OPT_BYTES && !memcmp(packet + q->end, "\0\0\x29", 3);
}

static enum kind classify(const uint8_t *packet, int bytes, const struct question *q)
{
    if (!q || packet[q->end - 2] || packet[q->end - 1] != 1) {
        return KIND_OTHER;
    }
    int opcode = packet[2] >> 3 & 15, additional = packet[10] << 8 | packet[11];
    if (opcode == OPCODE_NOTIFY) {
        return KIND_NOTIFY;
    }
    if (opcode) {
        return opcode == OPCODE_UPDATE && additional ? KIND_UPDATE : KIND_OTHER;
    }
    if (q->type == TYPE_SOA || q->type == TYPE_IXFR || q->type == TYPE_AXFR) {
        return KIND_TRANSFER;
    }
    return additional > (int)has_opt(packet, bytes, q) ? KIND_SIGNED_QUERY : KIND_QUERY;
}

/* Return a ticket, or 0 if the datagram must be shed. `q` is NULL if it has no well-formed question. */
uint32_t admit(struct backlog *backlog, const uint8_t *packet, int bytes, const struct question *q, uint32_t zone,
               const uint8_t *address, int address_bytes)
{
    uint32_t kind = classify(packet, bytes, q), address_hash = 0;
    for (int i = 0; i < address_bytes && i < 8; i++) {
        address_hash = (address_hash * 31 + address[i]) % ADDRESS_GROUPS;
    }
    uint32_t flow = (kind * ZONE_GROUPS + zone % ZONE_GROUPS) * ADDRESS_GROUPS + address_hash;
    if (backlog->by_flow[flow] && backlog->by_flow[flow] + backlog->by_kind[kind] >= PLACES) {
        return 0;
    }
    backlog->by_flow[flow]++;
    backlog->by_kind[kind]++;
    return (uint32_t)backlog->generation << 16 | flow;
}

/* Turn a query into a truncated response; return its size. */
int write_shed_response(uint8_t *packet, int bytes, const struct question *q)
{
    bool adds_opt = has_opt(packet, bytes, q);
    packet[2] = (uint8_t)(0x86 | (packet[2] & 1)); /* QR, AA, TC, and the query's RD */
    packet[3] &= 0x10;
    memset(packet + 6, 0, 5);
    packet[11] = adds_opt;
    if (!adds_opt) {
        return q->end;
    }
    uint8_t *opt = packet + q->end;
    memcpy(opt + 3, (uint8_t[]){2, 0, 0, 0, opt[7] & 0x80, 0, 0, 0}, 8);
    return q->end + OPT_BYTES;
}
