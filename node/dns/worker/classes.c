/*
 * Client classes and the slots of weighted answers. zone/class_map.py, dns/slots.py and table/layout.py describe them.
 */
#include <string.h>

#include "native.h"

typedef uint128_t address_t;

static address_t read_address(const uint8_t *at, int width)
{
    uint64_t halves[2];
    if (width == 4) {
        return __builtin_bswap32(read32(at));
    }
    memcpy(halves, at, 16);
    return (address_t)__builtin_bswap64(halves[0]) << 64 | __builtin_bswap64(halves[1]);
}

/* Lengthen the scope until it excludes an address that differs from the client's in these bits. */
static void exclude(struct client *client, int width, address_t bits)
{
    uint64_t high = (uint64_t)(bits >> 64), low = (uint64_t)bits;
    int scope = 8 * width + 1 - (high ? 128 - __builtin_clzll(high) : 64 - __builtin_clzll(low | 1));
    if (scope > client->scope) {
        client->scope = scope;
    }
}

static void search_stack(const uint8_t *stack, address_t address, int width, struct client *client)
{
    const uint8_t *at = stack + 1;
    client->scope = 1; /* SCOPE_MIN */
    for (int part = 0; part < 2 * stack[0] && !client->number; part++) {
        size_t size = part % 2 ? 16 : 4, count = read32(at), after = 1, end = count;
        const uint8_t *starts = at + 4;
        at = starts + count * (size + 1);
        if (size != (size_t)width) {
            continue;
        }
        while (after < end) {
            size_t middle = (after + end) / 2;
            if (address < read_address(starts + middle * size, width)) {
                end = middle;
            } else {
                after = middle + 1;
            }
        }
        if (after > 1) {
            exclude(client, width, address ^ (read_address(starts + (after - 1) * size, width) - 1));
        }
        if (after < count) {
            exclude(client, width, address ^ read_address(starts + after * size, width));
        }
        client->number = starts[count * size + after - 1];
    }
}

/* _PRIVATE_NETWORKS of dns/client_subnet.py */
static const struct {
    uint8_t first[16];
    int width, prefix_bits;
} PRIVATE_NETWORKS[] = {
    {{10}, 4, 8},       {{100, 64}, 4, 10},  {{127}, 4, 8},   {{169, 254}, 4, 16},
    {{172, 16}, 4, 12}, {{192, 168}, 4, 16}, {{0xFC}, 16, 7}, {{0xFE, 0x80}, 16, 10},
};

/* A private subnet without a class has that of its resolver; see classify_client in dns/client_subnet.py. */
void find_class(const uint8_t *stack, const struct question *q, struct client *client)
{
    address_t address = read_address(q->address, q->width);
    search_stack(stack, address, q->width, client);
    if (client->number || !q->options.resolver) {
        return;
    }
    for (size_t i = 0; i < sizeof PRIVATE_NETWORKS / sizeof *PRIVATE_NETWORKS; i++) {
        if (PRIVATE_NETWORKS[i].width != q->width) {
            continue;
        }
        int prefix_bits = PRIVATE_NETWORKS[i].prefix_bits;
        address_t difference = address ^ read_address(PRIVATE_NETWORKS[i].first, q->width);
        if (difference >> (8 * q->width - prefix_bits)) {
            exclude(client, q->width, difference);
            continue;
        }
        struct client resolver = {0};
        int width = q->options.resolver_width;
        search_stack(stack, read_address(q->options.resolver, width), width, &resolver);
        client->number = resolver.number;
        if (prefix_bits > client->scope) {
            client->scope = prefix_bits;
        }
        return;
    }
}

/*
 * Return the offset of the client's variant from the start of a node, or 0 if the name does not exist for it. `head`
 * follows the node's name. `type` is 0 for a name above the queried one, of which only the existence matters.
 */
uint32_t find_variant(const uint8_t *stack, const uint8_t *head, const struct question *q, uint16_t type,
                      struct client *client)
{
    const uint8_t *classes = head + 3 + 2 * head[2], *offsets = classes + head[1];
    bool differs = !read32(offsets) || (type && !head[2]);
    for (const uint8_t *at = head + 3; at < classes; at += 2) {
        differs |= read16(at) == type;
    }
    if (!differs) {
        return read32(offsets);
    }
    if (!client->matters) {
        find_class(stack, q, client);
    }
    client->matters = true;
    const uint8_t *own = memchr(classes, client->number, head[1]);
    return read32(offsets + (own ? 4 * (own - classes) : 0));
}

enum { SLOT_BITS = 10, SLOTS = 1 << SLOT_BITS, COUNTER_BITS = 14 };

/* Return evenly spread numbers of this many bits; `_spread` of dns/slots.py. */
static uint32_t spread(uint64_t number, int bits)
{
    return (uint32_t)(number * 0x9E3779B97F4A7C15u >> (64 - bits));
}

/* Return the record of the variant for this response; see `slot_of_turn` and `slot_of_client` in dns/slots.py. */
const uint8_t *choose_variant(const uint8_t *slots, bool is_sticky, const struct question *q, struct client *client)
{
    /* The place of the slots selects a counter, so each name, type and class has its own, except by chance. */
    static uint32_t turns[1 << COUNTER_BITS];
    uint32_t slot;
    if (is_sticky) {
        int prefix_bits = q->width == 4 ? 24 : 56;
        slot = spread((uint64_t)(read_address(q->address, q->width) >> (8 * q->width - prefix_bits)), SLOT_BITS);
        client->sticky_scope = (uint8_t)prefix_bits;
    } else {
        /* Counters start in different rounds, or the first responses for all names would use the same few slots. */
        uint32_t counter = spread((uintptr_t)slots, COUNTER_BITS), turn = turns[counter]++ + counter * SLOTS;
        slot = (turn + spread(turn >> SLOT_BITS, SLOT_BITS)) % SLOTS;
    }
    return slots + read32(slots + SLOTS + 4 * slots[slot]);
}
