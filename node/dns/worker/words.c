/* Ordered access to shared memory for util/shared_words.py. table/layout.py lists the words. */
#include <stdint.h>

uint64_t native_load(const uint64_t *word)
{
    return __atomic_load_n(word, __ATOMIC_ACQUIRE);
}

void native_store(uint64_t *word, uint64_t value)
{
    __atomic_store_n(word, value, __ATOMIC_RELEASE);
}

void native_fence(void)
{
    __atomic_thread_fence(__ATOMIC_SEQ_CST);
}
