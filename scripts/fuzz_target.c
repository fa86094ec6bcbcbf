/*
 * The libFuzzer target for the compiled reader; fuzz_guided.py builds it and writes its tables.
 *
 * An input is a byte for the table, a byte for the entry point, a byte of policy bits, 16 bytes of the client's
 * address, and then the packet or stream. Besides the sanitizers, `check_response` checks each response.
 */
#define _GNU_SOURCE
#include <sanitizer/asan_interface.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>

static int receive_input(struct mmsghdr *messages);
static int check_output(struct mmsghdr *messages);
#define recvmmsg(fd, messages, count, flags, timeout) receive_input(messages)
#define sendmmsg(fd, messages, count, flags) check_output(messages)
#define SOURCE ""
#include "native.c"
#include "capture.c"

enum {
    TABLES_MAX = 16,
    ADDRESS_AT = 3,
    PACKET_AT = 19,
    STREAM_BYTES = 12 * 1024,
    ROWS = 2,
    NOW_S = 1900000000,
};
enum {
    SINGLE,
    SOCKET,
    OVER_TCP,
    OVER_TLS,
    ENTRY_POINTS,
};
enum {
    IPV6 = 1,
    SUBNET = 2,
    COOKIES = 4,
    REQUIRED_COOKIES = 8,
    LIMITED = 16,
    SLIP = 32,
    NETWORKS = 64,
    FORWARDS = 128
};

static struct reader readers[TABLES_MAX];
static int tables;
static uint64_t line[256];
static uint64_t accounts[65536 * ROWS];
static const uint8_t secrets[2][16] = {{0}, {1}};
static const struct network networks[] = {{{10}, 4, 7}, {{0x20, 0x01, 0x0d, 0xb8}, 16, 32}};
static struct capture_memory *capture_memory;
static const uint8_t *input;
static size_t input_bytes;
/* Counters for the test of this file. */
int fuzz_responses;
int fuzz_samples_wraps;
int fuzz_dnstap_wraps;

static void require(bool condition, const char *problem)
{
    if (!condition) {
        fprintf(stderr, "%s\n", problem);
        abort();
    }
}

/* Return the end of a name, whose pointers must lead backwards. */
static int skip_name(const uint8_t *message, int bytes, int at)
{
    int end = 0;
    int length = 0;
    for (;;) {
        require(at < bytes, "a name is cut off");
        if (!message[at]) {
            return end ? end : at + 1;
        }
        if (message[at] < 64) {
            length += 1 + message[at];
            at += 1 + message[at];
            require(length < NAME_BYTES_MAX, "a name is too long");
            continue;
        }
        require(message[at] >= 0xC0 && at + 1 < bytes, "a pointer is broken");
        int target = (message[at] & 63) << 8 | message[at + 1];
        require(target >= HEADER_BYTES && target < at, "a pointer does not lead backwards");
        if (!end) {
            end = at + 2;
        }
        at = target;
    }
}

/* A response has exactly the records that its header counts, so it leaks no other bytes. */
static void check_response(const uint8_t *message, int bytes)
{
    require(bytes > HEADER_BYTES && bytes <= PACKET_BYTES_MAX && message[2] & 0x80, "this is no response");
    int at = skip_name(message, bytes, HEADER_BYTES) + 4;
    int records = 0;
    for (int i = 6; i < HEADER_BYTES; i += 2) {
        records += message[i] << 8 | message[i + 1];
    }
    for (; records; records--) {
        at = skip_name(message, bytes, at) + 10;
        require(at <= bytes, "a record is cut off");
        at += message[at - 2] << 8 | message[at - 1];
    }
    require(at == bytes, "the records do not end with the response");
    fuzz_responses++;
}

static int receive_input(struct mmsghdr *messages)
{
    size_t bytes = input_bytes < PACKET_BYTES_MAX ? input_bytes : PACKET_BYTES_MAX;
    memcpy(messages->msg_hdr.msg_iov->iov_base, input, bytes);
    messages->msg_len = (unsigned)bytes;
    return 1;
}

static int check_output(struct mmsghdr *messages)
{
    check_response(messages->msg_hdr.msg_iov->iov_base, (int)messages->msg_hdr.msg_iov->iov_len);
    return 1;
}

/* A file has the size of the table, the table, and pairs of offset and size of the padding of its blocks. */
static void load_table(struct reader *r, FILE *file)
{
    uint64_t bytes;
    uint64_t padding[2];
    require(fread(&bytes, sizeof bytes, 1, file) == 1, "a table has no size");
    uint8_t *table = malloc(bytes);
    require(fread(table, bytes, 1, file) == 1, "a table is cut off");
    while (fread(padding, sizeof padding, 1, file) == 1) {
        ASAN_POISON_MEMORY_REGION(table + padding[0], padding[1]);
    }
    *r = (struct reader){.table = table, .line = line, .rows = ROWS, .ipv4_prefix = 23, .ipv6_prefix = 56};
    r->modulus = (1ull << 55) - 55;
    r->multiplier = 0x9E3779B97F4A7C15u;
    r->exempt = networks;
    r->forward = networks;
    for (uint32_t places; (places = native_refresh(r)); r->zones_mask = places - 1) {
        r->zones = calloc(places, 4);
    }
    require(r->constants, "a table is not ready");
}

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    (void)argc;
    (void)argv;
    capture_memory = calloc(native_capture_size(1), 1);
    for (tables = 0; tables < TABLES_MAX; tables++) {
        char path[4096];
        snprintf(path, sizeof path, "%s/%d", getenv("QDNS_FUZZ_TABLES"), tables);
        FILE *file = fopen(path, "rb");
        if (!file) {
            break;
        }
        load_table(&readers[tables], file);
        fclose(file);
    }
    require(tables, "QDNS_FUZZ_TABLES names no folder with tables");
    return 0;
}

static void answer_single(struct reader *r, const uint8_t *address, int width)
{
    uint8_t out[PACKET_BYTES_MAX];
    int bytes = native_answer(r, input, (int)input_bytes, address, width, out);
    if (bytes > 0) {
        check_response(out, bytes);
    }
}

/* As a UDP worker does: the response overwrites the query. */
static void answer_socket(struct reader *r, const uint8_t *address, int width)
{
    static struct mmsghdr received[BATCH];
    static struct mmsghdr replies[BATCH];
    uint8_t packet[PACKET_BYTES_MAX];
    uint64_t control[8];
    struct sockaddr_in ipv4 = {.sin_family = AF_INET};
    struct sockaddr_in6 ipv6 = {.sin6_family = AF_INET6};
    memcpy(&ipv4.sin_addr, address, 4);
    memcpy(&ipv6.sin6_addr, address, 16);
    struct iovec vector = {packet, sizeof packet};
    replies->msg_hdr = (struct msghdr){.msg_name = &ipv6, .msg_iov = &vector, .msg_control = control};
    if (width == 4) {
        replies->msg_hdr.msg_name = &ipv4;
    }
    *received = *replies;
    static struct backlog backlog;
    memset(&backlog, address[15] & 1 ? 0x7F : 0, sizeof backlog); /* full or empty */
    backlog.generation = 1;
    struct batch batch = {
        .received = received, .replies = replies, .backlog = &backlog, .forgets_interface = width == 4};
    native_serve(r, &batch, 1);
}

static void answer_stream(struct reader *r, const uint8_t *address, int width)
{
    uint8_t out[STREAM_BYTES];
    int written;
    int read = native_answer_stream(r, input, (int)input_bytes, address, width, out, sizeof out, &written);
    require(read >= 0 && (size_t)read <= input_bytes, "more was answered than asked");
    for (int at = 0, bytes; at < written; at += 2 + bytes) {
        bytes = out[at] << 8 | out[at + 1];
        check_response(out + at + 2, bytes);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t bytes)
{
    if (bytes < PACKET_AT) {
        return 0;
    }
    struct reader *r = &readers[data[0] % tables];
    int entry_point = data[1] % ENTRY_POINTS;
    int policy = data[2];
    int width = policy & IPV6 ? 16 : 4;
    bool is_stream = entry_point >= OVER_TCP;
    r->options = (struct option_policy){.secrets = secrets, .now_s = NOW_S, .idle_tenths = 100};
    r->options.secret_count = policy & COOKIES ? 2 : 0;
    r->options.nsid = policy & SUBNET ? (const uint8_t *)"\0\3\0\3ns1" : NULL;
    r->options.uses_subnet = (policy & SUBNET) != 0;
    r->options.requires_cookies = (policy & REQUIRED_COOKIES) != 0;
    r->options.transport = UDP;
    if (is_stream) {
        r->options.transport = entry_point == OVER_TCP ? TCP : TLS;
    }
    r->accounts = policy & LIMITED && !is_stream ? accounts : NULL;
    r->limit = policy & REQUIRED_COOKIES ? UINT64_MAX : 0; /* no value between: an input must repeat its result */
    r->slip = (policy & SLIP) != 0;
    r->exempt_count = policy & NETWORKS ? 2 : 0;
    r->forward_count = policy & FORWARDS ? 2 : 0;
    /* dnstap is on, and both rings are empty just before their ends, or one is corrupt. */
    struct line_words *words = capture_memory->words;
    uint64_t bytes_to_end = 1 + data[ADDRESS_AT];
    capture_memory->dnstap_interval = 1;
    words->samples.head = SAMPLES_BYTES - bytes_to_end;
    words->samples.tail = words->samples.head;
    words->dnstap.head = DNSTAP_BYTES - bytes_to_end;
    words->dnstap.tail = words->dnstap.head;
    words->dnstap.tail += data[ADDRESS_AT + 1] == 255;
    r->capture = (struct capture){.memory = capture_memory};
    input = data + PACKET_AT;
    input_bytes = bytes - PACKET_AT;
    if (is_stream) {
        answer_stream(r, data + ADDRESS_AT, width);
    } else if (entry_point == SOCKET) {
        answer_socket(r, data + ADDRESS_AT, width);
    } else {
        answer_single(r, data + ADDRESS_AT, width);
    }
    fuzz_samples_wraps += words->samples.head > SAMPLES_BYTES;
    fuzz_dnstap_wraps += words->dnstap.head > DNSTAP_BYTES;
    return 0;
}
