/* Slows the clocks of a process under Callgrind by FACTOR, so that as few timers fire for each
 * message as at full speed. Also makes Callgrind write its counts at the end of each period of
 * PERIOD_S real seconds, which is the same moment in all processes.
 *
 * The duration and the rate of a run stay in real time. So the clocks of `quorate bench` itself keep
 * their speed, and so does the monotonic clock that its load generators read through rustix. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#define NANOS 1000000000

static int slowed = 1;

__attribute__((constructor)) static void choose_speed(int count, char **arguments) {
    if (count > 1 && strcmp(arguments[1], "bench") != 0) slowed = FACTOR;
}

static void end_period_before(time_t seconds) {
    static atomic_long current;
    long period = seconds / PERIOD_S;
    if (period <= atomic_load(&current)) return;

    long ended = atomic_exchange(&current, period);
    if (ended == 0 || ended == period) return;
    char label[32];
    snprintf(label, sizeof label, "period %ld", ended);
    CALLGRIND_DUMP_STATS_AT(label);
}

/* counts.py subtracts the calls of this function: without Valgrind, they make no system call. */
__attribute__((noipa)) static int read_clock(clockid_t clock, struct timespec *time, int factor) {
    if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    if (clock == CLOCK_MONOTONIC) end_period_before(time->tv_sec);

    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    int64_t origin = is_wall ? ORIGIN_S : 0;
    int64_t elapsed = ((time->tv_sec - origin) * NANOS + time->tv_nsec) / factor;
    time->tv_sec = origin + elapsed / NANOS;
    time->tv_nsec = elapsed % NANOS;
    return 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    return read_clock(clock, time, slowed);
}

/* rustix bypasses the C library. Valgrind hides the vDSO, so it calls this function of its own. */
int I_REPLACE_SONAME_FNNAME_ZZ(NONE, Za25clockZugettimeZuviaZusyscallZa)(clockid_t clock, struct timespec *time) {
    return read_clock(clock, time, clock == CLOCK_MONOTONIC ? 1 : slowed);
}

int epoll_wait(int poll, struct epoll_event *events, int count, int wait_ms) {
    int real_ms = wait_ms < 0 || wait_ms > INT_MAX / slowed ? -1 : wait_ms * slowed;
    return epoll_pwait(poll, events, count, real_ms, NULL);
}
