/* The result of a call in application_driver.c, kept while later calls replace the last error. */
#ifndef APPLICATION_FAILURE_H
#define APPLICATION_FAILURE_H

#include <stdbool.h>
#include <stdio.h>

#include <quorate.h>

typedef struct {
  quorate_status_t status;
  uint8_t outcome;
  char text[1024];
} failure_t;

static const failure_t NO_FAILURE = {.status = QUORATE_OK};

static bool has_failed(const failure_t *failure) { return failure->status < 0; }

static bool is_nothing_yet(quorate_status_t status) {
  return status == QUORATE_E_WAIT_TIMEOUT || status == QUORATE_E_WOULD_BLOCK;
}

/* `status` is the result of the thread's last call that can fail. */
static failure_t failure_of(quorate_status_t status) {
  if (status >= 0) {
    return NO_FAILURE;
  }

  failure_t failure = {.status = status, .outcome = quorate_last_error_outcome()};
  snprintf(failure.text, sizeof failure.text, "%s", quorate_last_error());
  return failure;
}

static void keep_first(failure_t *failure, quorate_status_t status) {
  if (!has_failed(failure)) {
    *failure = failure_of(status);
  }
}

#endif
