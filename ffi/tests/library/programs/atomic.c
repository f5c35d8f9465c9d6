/* Publishes atomic batches, and checks who learns of one that has failed. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <pthread.h>

#include "check.h"

static quorate_producer_t *producer;
static quorate_message_t pair[2];

static quorate_status_t publish(const quorate_message_t *messages, size_t n, uint64_t end) {
  return quorate_producer_publish_atomic(producer, messages, n, end, WAIT, NULL);
}

static void refusals(void) {
  static char body[8 << 20];
  quorate_message_t large[9];
  uint32_t partition;
  size_t i;
  IS(publish(pair, 0, QUORATE_ANY_END), QUORATE_E_INVALID_ARGUMENT);
  IS(publish(NULL, 2, QUORATE_ANY_END), QUORATE_E_INVALID_ARGUMENT);
  for (i = 0; i < 9; i++) {
    large[i] = text("");
    large[i].payload = body;
    large[i].payload_len = i < 8 ? sizeof body : 1;
  }
  IS(publish(large, 9, QUORATE_ANY_END), QUORATE_E_BATCH_TOO_LARGE);
  CHECK(strstr(quorate_last_error(), "more than 67108864 bytes") != NULL);
  IS(quorate_producer_partition_of(producer, NULL, 0, &partition), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_producer_partition_of(producer, "k", 1, NULL), QUORATE_E_INVALID_ARGUMENT);
}

static void *flush_and_recover(void *unused) {
  IS(quorate_producer_flush(producer, WAIT), QUORATE_E_PRECONDITION_FAILED);
  OK(quorate_producer_flush(producer, WAIT));
  OK(publish(pair, 2, QUORATE_ANY_END));
  OK(quorate_producer_flush(producer, WAIT));
  return unused;
}

static void cancel_complete_flush(void) {
  quorate_completions_t *queue = quorate_completions_new();
  struct pollfd ready = {0, POLLIN, 0};
  ready.fd = quorate_completions_event_fd(queue);
  quorate_defer(queue, 1);
  IS(quorate_producer_flush(producer, WAIT), QUORATE_PENDING);
  CHECK(poll(&ready, 1, WAIT) == 1);
  quorate_completions_free(queue);
}

static void flush_after_another_thread(int cancels) {
  pthread_t other;
  IS(publish(pair, 2, 0), QUORATE_E_PRECONDITION_FAILED);
  if (cancels) cancel_complete_flush();
  CHECK(pthread_create(&other, NULL, flush_and_recover, NULL) == 0);
  CHECK(pthread_join(other, NULL) == 0);
  flush_and_recover(NULL);
}

int main(void) {
  quorate_client_t *client = connected();
  quorate_delivery_t receipts[2];
  pair[0] = text("debit");
  pair[1] = text("credit");
  OK(quorate_producer_open(client, "accounts", NULL, &producer));
  refusals();
  OK(quorate_producer_publish_atomic(producer, pair, 2, 0, 0, receipts));
  CHECK(receipts[0].offset == 0 && receipts[1].offset == 1);
  flush_after_another_thread(0);
  flush_after_another_thread(1);
  OK(publish(pair, 2, 10)); /* the failed batches have stored nothing */
  OK(quorate_producer_close(producer, WAIT, NULL));
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
