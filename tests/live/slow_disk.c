/* Preloaded into a node: fdatasync takes longer by the milliseconds in the file that SYNC_FILE names. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int descriptor)
{
    const char *path = getenv("SYNC_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    unsigned milliseconds = 0;

    if (file) {
        if (fscanf(file, "%u", &milliseconds) != 1) {
            milliseconds = 0;
        }
        fclose(file);
    }
    usleep(1000 * milliseconds);
    return syscall(SYS_fdatasync, descriptor);
}
