// Preloaded into brokers, this library slows the reads of partitions until the broker is ready, as
// if the partitions were large.
//
// Each read takes READ_DELAY_US longer. In the first restart of any broker, one partition cannot be
// read for LONG_READ_S, while the others are open already. That broker creates the file which
// QRT_LONG_START names.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { READ_DELAY_US = 10000, LONG_READ_S = 25 };

static atomic_bool has_started;

ssize_t write(int file, const void *bytes, size_t length) {
    static const char ready[] = "\"event\":\"ready\"";
    if (file == STDOUT_FILENO && memmem(bytes, length, ready, strlen(ready))) {
        has_started = true;
    }
    return syscall(SYS_write, file, bytes, length);
}

static bool is_segment_of_partition(int file) {
    char link[32];
    char path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) {
        return false;
    }
    path[length] = '\0';

    // Group 0 is the metadata.
    const char *group = strstr(path, "/data/g/");
    return group && strtoull(group + strlen("/data/g/"), NULL, 10) != 0 && strstr(group, ".seg");
}

static bool claim_long_read(void) {
    const char *marker = getenv("QRT_LONG_START");
    int file = marker ? open(marker, O_WRONLY | O_CREAT | O_EXCL, 0600) : -1;
    return file >= 0 && close(file) == 0;
}

ssize_t pread64(int file, void *bytes, size_t length, off64_t position) {
    if (!has_started && is_segment_of_partition(file)) {
        usleep(READ_DELAY_US);
        if (claim_long_read()) {
            sleep(LONG_READ_S);
        }
    }
    return syscall(SYS_pread64, file, bytes, length, position);
}
