/* Checks that log messages go to the function that was set last, and to no other. */
#include "check.h"

struct messages {
  int count, replaced;
  int32_t worst;
};

static void on_message(int32_t level, const char *target, const char *text, void *ctx) {
  struct messages *messages = ctx;
  CHECK(!messages->replaced && level >= QUORATE_LOG_ERROR && level <= QUORATE_LOG_TRACE);
  CHECK(strlen(target) > 0 && text != NULL);
  IS(quorate_set_log(NULL, NULL, 0), QUORATE_E_WOULD_BLOCK);
  messages->count++;
  if (level > messages->worst) {
    messages->worst = level;
  }
}

int main(void) {
  static struct messages first, second;
  quorate_client_t *client;
  IS(quorate_set_log(on_message, &first, 0), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_set_log(on_message, &first, 6), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_set_log(on_message, &first, QUORATE_LOG_TRACE));
  client = connected();
  OK(quorate_close(client, WAIT, NULL));
  CHECK(first.count > 0 && first.worst == QUORATE_LOG_TRACE);
  OK(quorate_set_log(on_message, &second, QUORATE_LOG_ERROR));
  first.replaced = 1;
  client = connected();
  OK(quorate_close(client, WAIT, NULL));
  CHECK(second.worst <= QUORATE_LOG_ERROR);
  OK(quorate_set_log(NULL, NULL, 0));
  second.replaced = 1;
  client = connected();
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
