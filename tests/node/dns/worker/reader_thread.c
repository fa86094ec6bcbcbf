/* A worker as a thread, for test_ordering.py. It takes no lock, so only the shared words order it with Python. */
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <unistd.h>

struct reader;
uint32_t native_refresh(struct reader *r);
int native_answer_stream(struct reader *r, const uint8_t *in, int bytes, const uint8_t *address, int address_bytes,
                         uint8_t *out, int out_bytes, int *written);

static pthread_t thread;
static const uint8_t *queries;
static int queries_bytes, rounds;
static bool is_ending;

static void *answer_queries(void *reader)
{
    static uint8_t out[8192];
    while (!__atomic_load_n(&is_ending, __ATOMIC_RELAXED)) {
        for (int at = 0, bytes, written; at < queries_bytes; at += bytes) {
            bytes = 2 + (queries[at] << 8 | queries[at + 1]);
            while (native_answer_stream(reader, queries + at, bytes, (uint8_t[]){127, 0, 0, 1}, 4, out, sizeof out,
                                        &written) < 0) {
                native_refresh(reader);
            }
        }
        __atomic_fetch_add(&rounds, 1, __ATOMIC_RELAXED);
        usleep(100);
    }
    return NULL;
}

void start_reader(struct reader *reader, const uint8_t *stream, int bytes)
{
    queries = stream, queries_bytes = bytes;
    pthread_create(&thread, NULL, answer_queries, reader);
}

/* Wait until each query was answered anew. The counter is relaxed, so the sanitizer derives no order from it. */
void await_round(void)
{
    int before = __atomic_load_n(&rounds, __ATOMIC_RELAXED);
    while (__atomic_load_n(&rounds, __ATOMIC_RELAXED) < before + 2) {
        usleep(50);
    }
}

void stop_reader(void)
{
    __atomic_store_n(&is_ending, true, __ATOMIC_RELAXED);
    pthread_join(thread, NULL);
}
