/* Checks that no thread of the library takes a signal, also if the program blocks it only later. */
#define _POSIX_C_SOURCE 200809L
#include <dirent.h>
#include <signal.h>
#include <unistd.h>

#include "check.h"

#define BIT(signal) (UINT64_C(1) << ((signal) - 1))

static uint64_t blocked_in(const char *thread) {
  char text[300];
  uint64_t mask = 0;
  FILE *status;
  snprintf(text, sizeof text, "/proc/self/task/%s/status", thread);
  status = fopen(text, "r");
  if (status == NULL) return UINT64_MAX; /* it has ended */
  while (fgets(text, sizeof text, status) && sscanf(text, "SigBlk: %" SCNx64, &mask) != 1) continue;
  fclose(status);
  return mask;
}

int main(void) {
  const uint64_t sent = BIT(SIGTERM) | BIT(SIGINT) | BIT(SIGCHLD) | BIT(SIGPIPE) | BIT(SIGRTMIN);
  const quorate_message_t message = text("21.5");
  quorate_client_t *client;
  quorate_spool_t *spool;
  struct dirent *entry;
  int threads = 0, see_faults = 0, signal;
  char directory[4096];
  sigset_t set;
  DIR *tasks;

  sigemptyset(&set);
  CHECK(pthread_sigmask(SIG_SETMASK, &set, NULL) == 0);
  client = connected();
  snprintf(directory, sizeof directory, "%s/signals", getenv("XDG_CONFIG_HOME"));
  OK(quorate_spool_open(NULL, directory, "readings", &spool));
  OK(quorate_spool_send(spool, &message, 1, -1, NULL));

  CHECK((tasks = opendir("/proc/self/task")) != NULL);
  while ((entry = readdir(tasks)) != NULL) {
    uint64_t blocked;
    if (entry->d_name[0] == '.') continue;
    blocked = blocked_in(entry->d_name);
    if (atoi(entry->d_name) == getpid()) {
      CHECK(blocked == 0);
      continue;
    }
    CHECK((blocked & sent) == sent);
    threads++;
    see_faults += (blocked & BIT(SIGSEGV)) == 0;
  }
  closedir(tasks);
  /* The client's thread, the spool's, and one for its files. */
  CHECK(threads >= 3 && see_faults >= 3);

  sigaddset(&set, SIGTERM);
  CHECK(pthread_sigmask(SIG_BLOCK, &set, NULL) == 0 && kill(getpid(), SIGTERM) == 0);
  OK(quorate_spool_close(spool));
  OK(quorate_close(client, -1, NULL));
  CHECK(sigwait(&set, &signal) == 0 && signal == SIGTERM);
  return 0;
}
