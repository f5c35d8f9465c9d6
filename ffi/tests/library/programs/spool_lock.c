/* Checks that the lock of a spool belongs to the process that has opened it. */
#define _DEFAULT_SOURCE
#include <fcntl.h>
#include <sys/file.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"

static char directory[4096], lock_file[4200];
static int to_daemon[2], from_daemon[2];

static quorate_status_t open_and_close(void) {
  quorate_spool_t *spool;
  const quorate_status_t status = quorate_spool_open(NULL, directory, "readings", &spool);
  return status == QUORATE_OK ? quorate_spool_close(spool) : status;
}

/* Locks the spool as version 0.3 does. Returns the descriptor, or -1 if it is locked. */
static int lock_as_before(void) {
  const int file = open(lock_file, O_RDWR);
  CHECK(file >= 0);
  if (flock(file, LOCK_EX | LOCK_NB) == 0) return file;
  close(file);
  return -1;
}

static void tell(const int *pipe) { CHECK(write(pipe[1], "", 1) == 1); }

static void hear(const int *pipe) {
  char byte;
  CHECK(read(pipe[0], &byte, 1) == 1);
}

/* Opens the spool, forks a daemon, and ends without closing the spool. */
static void open_and_detach(void) {
  quorate_spool_t *spool;
  int started[2];
  OK(quorate_spool_open(NULL, directory, "readings", &spool));
  IS(open_and_close(), QUORATE_E_SPOOL_LOCKED);
  CHECK(pipe(started) == 0);
  if (fork() == 0) {
    IS(quorate_spool_close(spool), QUORATE_E_FORKED);
    IS(open_and_close(), QUORATE_E_SPOOL_LOCKED);
    tell(started);
    hear(to_daemon);
    OK(open_and_close());
    tell(from_daemon);
    _exit(0);
  }
  close(started[1]);
  hear(started);
  /* Neither the fork nor the refused attempts have released the lock. */
  CHECK(lock_as_before() == -1);
  _exit(0);
}

int main(void) {
  int status, locked;
  pid_t pid;
  snprintf(directory, sizeof directory, "%s/locked", getenv("XDG_CONFIG_HOME"));
  snprintf(lock_file, sizeof lock_file, "%s/lock", directory);
  CHECK(pipe(to_daemon) == 0 && pipe(from_daemon) == 0);
  pid = fork();
  if (pid == 0) {
    close(to_daemon[1]);
    open_and_detach();
  }
  close(from_daemon[1]);
  CHECK(pid > 0 && waitpid(pid, &status, 0) == pid && status == 0);

  /* The daemon is still running. */
  OK(open_and_close());
  CHECK((locked = lock_as_before()) >= 0);
  IS(open_and_close(), QUORATE_E_SPOOL_LOCKED);
  close(locked);
  tell(to_daemon);
  hear(from_daemon);
  return 0;
}
