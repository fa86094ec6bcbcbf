/* Client classes and EDNS Client Subnet. zone/class_map.py, dns/client_subnet.py and table/layout.py describe them. */
#include <string.h>

#include "native.h"

__extension__ typedef unsigned __int128 address_t;

static uint32_t read32(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, 4);
    return value;
}

static address_t read_address(const uint8_t *at, int width)
{
    uint64_t halves[2];
    if (width == 4) return __builtin_bswap32(read32(at));
    memcpy(halves, at, 16);
    return (address_t)__builtin_bswap64(halves[0]) << 64 | __builtin_bswap64(halves[1]);
}

/* Lengthen the scope until it excludes an address that differs from the client's in these bits. */
static void exclude(struct client *client, int width, address_t bits)
{
    uint64_t high = (uint64_t)(bits >> 64), low = (uint64_t)bits;
    int scope = 8 * width + 1 - (high ? 128 - __builtin_clzll(high) : 64 - __builtin_clzll(low | 1));
    if (scope > client->scope) client->scope = scope;
}

static void find_class(const uint8_t *stack, const struct question *q, struct client *client)
{
    int width = q->width;
    address_t address = read_address(q->address, width);
    const uint8_t *at = stack + 1;
    client->scope = 1; /* SCOPE_MIN */
    for (int part = 0; part < 2 * stack[0] && !client->number; part++) {
        size_t size = part % 2 ? 16 : 4, count = read32(at), after = 1, end = count;
        const uint8_t *starts = at + 4;
        at = starts + count * (size + 1);
        if (size != (size_t)width) continue;
        while (after < end) {
            size_t middle = (after + end) / 2;
            if (address < read_address(starts + middle * size, width)) end = middle;
            else after = middle + 1;
        }
        if (after > 1) exclude(client, width, address ^ (read_address(starts + (after - 1) * size, width) - 1));
        if (after < count) exclude(client, width, address ^ read_address(starts + after * size, width));
        client->number = starts[count * size + after - 1];
    }
}

/*
 * Return the offset of the client's variant from the start of a node, or 0 if the name does not exist for it. `head` follows
 * the node's name. `type` is 0 for a name above the queried one, of which only the existence matters.
 */
uint32_t find_variant(const uint8_t *stack, const uint8_t *head, const struct question *q, uint16_t type,
                      struct client *client)
{
    const uint8_t *classes = head + 3 + 2 * head[2], *offsets = classes + head[1];
    bool differs = !read32(offsets) || (type && !head[2]);
    for (const uint8_t *at = head + 3; at < classes; at += 2) differs |= read16(at) == type;
    if (!differs) return read32(offsets);
    if (!client->matters) find_class(stack, q, client);
    client->matters = true;
    const uint8_t *own = memchr(classes, client->number, head[1]);
    return read32(offsets + (own ? 4 * (own - classes) : 0));
}

/* If a query ends with an OPT record whose only option is a valid client subnet, keep it in the question. */
void read_subnet(const uint8_t *packet, int bytes, struct question *q)
{
    int at = HEADER_BYTES;
    while (at < bytes && packet[at]) at += 1 + packet[at];
    int size = bytes - (at + 5 + 11);
    if (size < 8 || size > (int)sizeof q->subnet) return;
    const uint8_t *option = packet + bytes - size;
    int family = option[4] << 8 | option[5], bits = option[6];
    if (option[0] || option[1] != 8 || option[2] || option[3] != size - 4 || option[7]) return;
    if ((family != 1 && family != 2) || bits > (family == 1 ? 32 : 128) || size != 8 + (bits + 7) / 8) return;
    if (bits % 8 && option[size - 1] & 0xFF >> bits % 8) return;
    memset(q->subnet, 0, sizeof q->subnet);
    memcpy(q->subnet, option, (size_t)size);
    q->subnet_bytes = size;
    if (bits) q->address = q->subnet + 8, q->width = family == 1 ? 4 : 16;
}

/* Add the question's client subnet to an OPT record without options, which ends at `end`. */
void write_subnet(const struct question *q, const struct client *client, uint8_t *end)
{
    write16(end - 2, (uint32_t)q->subnet_bytes);
    memcpy(end, q->subnet, (size_t)q->subnet_bytes);
    if (client->matters && q->subnet[6]) end[7] = (uint8_t)client->scope;
}
