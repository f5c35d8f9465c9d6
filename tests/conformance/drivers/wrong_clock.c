/* Preloaded into a program: shifts its wall clock by the seconds in the file WRONG_CLOCK_FILE, which
 * may change while it runs. It makes the system call itself, because a lookup of the C library's
 * function would deadlock with AddressSanitizer.
 *
 * The client reads its coarse clock without the C library, so that one stays right. A producer then
 * ends its batches as after a jump of the clock, unless it lingers for longer than the shift. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Other libraries may read the clock before the constructor has run. */
static const int64_t none;
static const volatile int64_t *ahead_s = &none;

__attribute__((constructor)) static void read_setting(void) {
  const char *path = getenv("WRONG_CLOCK_FILE");
  int file = path == NULL ? -1 : open(path, O_RDONLY);
  void *mapped = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
  if (mapped == MAP_FAILED) abort();
  close(file);
  ahead_s = mapped;

  /* The children of this process then have the right clock. */
  if (getenv("WRONG_CLOCK_ALONE") != NULL) unsetenv("LD_PRELOAD");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int status = (int)syscall(SYS_clock_gettime, clock, now);
  if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += *ahead_s;
  return status;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
  int status = (int)syscall(SYS_gettimeofday, now, zone);
  now->tv_sec += *ahead_s;
  return status;
}

time_t time(time_t *out) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (out != NULL) *out = now.tv_sec;
  return now.tv_sec;
}
