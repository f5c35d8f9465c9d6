/* While threads wait for records without a limit, another one makes each call of the consumer. */
#define _POSIX_C_SOURCE 200809L
#include <pthread.h>
#include <time.h>

#include "check.h"

enum { READERS = 2 };

static quorate_client_t *client;
static quorate_consumer_t *consumer;
static pthread_t readers[READERS];

/* Takes one record, or ends with the consumer. */
static void *reader(void *result) {
  quorate_batch_t *batch = NULL;
  *(quorate_status_t *)result = quorate_consumer_next(consumer, 1, -1, &batch);
  quorate_batch_free(batch);
  return NULL;
}

static void start_readers(quorate_status_t *results) {
  /* Nothing shows that a thread waits. If it does not yet, the calls succeed all the same. */
  const struct timespec moment = {0, 200000000};
  int i;
  for (i = 0; i < READERS; i++) CHECK(pthread_create(&readers[i], NULL, reader, &results[i]) == 0);
  nanosleep(&moment, NULL);
}

static void expect_readers(const quorate_status_t *results, quorate_status_t expected) {
  int i;
  for (i = 0; i < READERS; i++) {
    CHECK(pthread_join(readers[i], NULL) == 0);
    IS(results[i], expected);
  }
}

static void call_what_both_have(void) {
  quorate_batch_t *batch = NULL;
  CHECK(quorate_consumer_lag(consumer) == 0);
  IS(quorate_consumer_next(consumer, 1, 0, &batch), QUORATE_E_WOULD_BLOCK);
  IS(quorate_consumer_next(consumer, 1, 50, &batch), QUORATE_E_WAIT_TIMEOUT);
  CHECK(quorate_consumer_event_fd(consumer) >= 0);
}

static void beside_a_subscription(void) {
  quorate_status_t results[READERS], status;
  char *position = NULL;
  OK(quorate_subscribe(client, "quiet", NULL, &consumer));
  start_readers(results);

  call_what_both_have();
  status = quorate_consumer_position(consumer, &position);
  CHECK(status == QUORATE_OK || status == QUORATE_E_WOULD_BLOCK);
  if (status == QUORATE_OK) quorate_string_free(position);
  IS(quorate_consumer_seek(consumer, "offset:99"), QUORATE_E_OFFSET_OUT_OF_RANGE);
  OK(quorate_consumer_seek(consumer, "latest"));

  OK(quorate_consumer_seek(consumer, "earliest"));
  expect_readers(results, QUORATE_OK);
  OK(quorate_consumer_close(consumer, WAIT));
}

static void beside_a_member(void) {
  quorate_status_t results[READERS];
  quorate_batch_t *batch = NULL;
  quorate_message_t message = text("new");
  const char *topics[] = {"idle"};
  int i;
  OK(quorate_topic_create(client, "idle", NULL, WAIT));
  OK(quorate_group_join(client, "workers", topics, 1, NULL, &consumer));
  start_readers(results);

  call_what_both_have();
  OK(quorate_consumer_commit(consumer, WAIT));
  IS(quorate_consumer_next_independent(consumer, 50, &batch), QUORATE_E_WAIT_TIMEOUT);
  IS(quorate_consumer_fetch(consumer, 10, 50, &batch), QUORATE_E_WAIT_TIMEOUT);

  for (i = 0; i < READERS; i++) OK(quorate_publish(client, "idle", &message, WAIT, NULL));
  expect_readers(results, QUORATE_OK);
  OK(quorate_consumer_close(consumer, WAIT));
}

int main(void) {
  quorate_message_t message = text("old");
  int i;
  client = connected();
  for (i = 0; i < READERS; i++) OK(quorate_publish(client, "quiet", &message, WAIT, NULL));

  beside_a_subscription();
  beside_a_member();
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
