// Preloaded into a broker: shows it the memory limit of a container, and gives its disk a rate.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NANOS_PER_SECOND UINT64_C(1000000000)

static const char *limit_file;
static uint64_t bytes_per_second;
// Mapped from a file that the test reads.
static uint64_t *flushed_bytes;

static void require(int holds, const char *what) {
    if (!holds) {
        perror(what);
        abort();
    }
}

static const char *variable(const char *name) {
    const char *value = getenv(name);
    require(value != NULL, name);
    return value;
}

static int open_file(const char *path, int flags, int mode) {
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

__attribute__((constructor)) static void set_up(void) {
    limit_file = variable("QRT_LIMIT_FILE");
    bytes_per_second = strtoull(variable("QRT_DISK_RATE"), NULL, 10);
    int file = open_file(variable("QRT_FLUSHED_FILE"), O_RDWR, 0);
    flushed_bytes = mmap(NULL, sizeof *flushed_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(flushed_bytes != MAP_FAILED, "QRT_FLUSHED_FILE");
    close(file);
}

int open64(const char *path, int flags, ...) {
    int mode = 0;
    if ((flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE) {
        va_list more;
        va_start(more, flags);
        mode = va_arg(more, int);
        va_end(more);
    }
    int is_limit = strstr(path, "/sys/fs/cgroup/") == path &&
                   (strstr(path, "/memory.max") || strstr(path, "/memory.limit_in_bytes"));
    return open_file(is_limit ? limit_file : path, flags, mode);
}

// The kernel counts them, because the broker writes without the C library.
static uint64_t bytes_written_by_thread(void) {
    char text[256] = {0};
    int file = open_file("/proc/thread-self/io", O_RDONLY, 0);
    require(file >= 0 && read(file, text, sizeof text - 1) > 0, "/proc/thread-self/io");
    close(file);
    const char *field = strstr(text, "wchar:");
    require(field != NULL, "wchar");
    return strtoull(field + strlen("wchar:"), NULL, 10);
}

// The disk serves flushes in their order. Each takes the time for the bytes that its thread has
// written since its last one. The real flush runs meanwhile, so it does not lower the rate.
static int flush(long call, int file) {
    static pthread_mutex_t queue = PTHREAD_MUTEX_INITIALIZER;
    static uint64_t idle_at;
    static __thread uint64_t counted;
    uint64_t bytes = bytes_written_by_thread() - counted;
    if (bytes == 0) {
        return (int)syscall(call, file);
    }
    counted += bytes;

    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    uint64_t now = (uint64_t)time.tv_sec * NANOS_PER_SECOND + (uint64_t)time.tv_nsec;
    pthread_mutex_lock(&queue);
    idle_at = (idle_at > now ? idle_at : now) + bytes * NANOS_PER_SECOND / bytes_per_second;
    time.tv_sec = (time_t)(idle_at / NANOS_PER_SECOND);
    time.tv_nsec = (long)(idle_at % NANOS_PER_SECOND);
    pthread_mutex_unlock(&queue);

    if (syscall(call, file) != 0) {
        return -1;
    }
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {
    }
    __atomic_fetch_add(flushed_bytes, bytes, __ATOMIC_RELAXED);
    return 0;
}

int fdatasync(int file) { return flush(SYS_fdatasync, file); }

int fsync(int file) { return flush(SYS_fsync, file); }
