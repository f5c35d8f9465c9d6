/* Consumer groups: each answer and setting of "group.commit", closing, administration and
 * misuse. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <pthread.h>

#include "check.h"

static const char *const ORDERS[] = {"orders"};

/* Publishes messages in one batch, so that a consumer receives them together. */
static void publish(quorate_client_t *client, size_t count) {
  quorate_config_t *config = quorate_config_new();
  quorate_producer_t *producer;
  quorate_message_t messages[8];
  size_t i, accepted;
  OK(quorate_config_set(config, "producer.linger_us", "10s"));
  OK(quorate_producer_open(client, "orders", config, &producer));
  for (i = 0; i < count; i++) {
    messages[i] = text("an order");
  }
  OK(quorate_producer_send_batch(producer, messages, count, NULL, &accepted, WAIT));
  OK(quorate_producer_flush(producer, WAIT));
  OK(quorate_producer_close(producer, WAIT, NULL));
  quorate_config_free(config);
}

static quorate_consumer_t *join(quorate_client_t *client, const char *group, const char *option,
                                const char *value) {
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *consumer;
  OK(quorate_config_set(config, "group.retry_backoff_ms", "1"));
  OK(quorate_config_set(config, option, value));
  OK(quorate_group_join(client, group, ORDERS, 1, config, &consumer));
  quorate_config_free(config);
  return consumer;
}

static quorate_batch_t *take(quorate_consumer_t *consumer, size_t max, uint64_t offset,
                             uint32_t attempt) {
  quorate_batch_t *batch;
  OK(quorate_consumer_next(consumer, max, WAIT, &batch));
  CHECK(quorate_batch_at(batch, 0)->offset == offset);
  CHECK(quorate_batch_at(batch, 0)->attempt == attempt);
  return batch;
}

/* A new member gets its first records one at a time. This one is past them. */
static quorate_consumer_t *join_for_batches(quorate_client_t *client, const char *group,
                                            const char *option, const char *value) {
  const char *const topics[] = {"orders", "first"};
  quorate_message_t message = text("one of the first");
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *consumer;
  uint64_t i;
  OK(quorate_topic_create(client, "orders", NULL, WAIT));
  OK(quorate_config_set(config, "group.retry_backoff_ms", "1"));
  OK(quorate_config_set(config, option, value));
  OK(quorate_group_join(client, group, topics, 2, config, &consumer));
  for (i = 0; i < 16; i++) {
    quorate_batch_t *batch;
    OK(quorate_publish(client, "first", &message, WAIT, NULL));
    batch = take(consumer, 1, i, 1);
    OK(quorate_batch_ack_wait(batch, WAIT));
    quorate_batch_free(batch);
  }
  quorate_config_free(config);
  return consumer;
}

/* Whether the description of a group contains a text. */
static int shows(quorate_client_t *client, const char *group, const char *part) {
  char *json;
  int found;
  OK(quorate_group_describe(client, group, WAIT, &json));
  found = strstr(json, part) != NULL;
  quorate_string_free(json);
  return found;
}

/* A record has one id for each number, and no other record has it. */
static void derived_ids(quorate_batch_t *batch) {
  uint8_t ids[4][16];
  OK(quorate_batch_derived_id_at(batch, 0, 0, ids[0]));
  OK(quorate_batch_derived_id_at(batch, 0, 0, ids[1]));
  OK(quorate_batch_derived_id_at(batch, 0, 1, ids[2]));
  OK(quorate_batch_derived_id_at(batch, 1, 0, ids[3]));
  CHECK(memcmp(ids[0], ids[1], 16) == 0);
  CHECK(memcmp(ids[0], ids[2], 16) != 0);
  CHECK(memcmp(ids[0], ids[3], 16) != 0);
  IS(quorate_batch_derived_id_at(batch, 6, 0, ids[0]), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_derived_id_at(batch, 0, 0, NULL), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_batch_topic_id_at(batch, 0, ids[0]));
  OK(quorate_batch_topic_id_at(batch, 5, ids[1]));
  CHECK(memcmp(ids[0], ids[1], 16) == 0);
  IS(quorate_batch_topic_id_at(batch, 6, ids[0]), QUORATE_E_INVALID_ARGUMENT);
}

static void settings(quorate_client_t *client) {
  quorate_config_t *config = quorate_config_new();
  char *json;
  OK(quorate_config_set(config, "group.retry_attempts_max", "3"));
  IS(quorate_group_alter(client, "early", config, WAIT, &json), QUORATE_E_UNKNOWN_GROUP);
  CHECK(json == NULL);
  OK(quorate_group_create(client, "early", NULL, WAIT, NULL));
  IS(quorate_group_create(client, "early", config, WAIT, NULL), QUORATE_E_ALREADY_EXISTS);
  OK(quorate_group_alter(client, "early", config, WAIT, &json));
  CHECK(strstr(json, "\"retry_attempts_max\":\"3\"") != NULL);
  quorate_string_free(json);
  IS(quorate_group_alter(client, "early", NULL, WAIT, NULL), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_group_delete(client, "early", WAIT));
  quorate_config_free(config);
}

static void answers(quorate_client_t *client, quorate_consumer_t *consumer) {
  quorate_batch_t *batch = take(consumer, 100, 0, 1);
  CHECK(quorate_batch_len(batch) == 6);
  derived_ids(batch);
  IS(quorate_batch_ack_at(batch, 6), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "the batch has 6") != NULL);
  IS(quorate_batch_nack_at(batch, 0, -2), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_reject_at(batch, 0, NULL), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_ack_wait(batch, 0), QUORATE_E_WOULD_BLOCK);
  OK(quorate_batch_ack_at(batch, 0));
  IS(quorate_batch_ack_at(batch, 0), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "answered before") != NULL);
  OK(quorate_batch_reject_at(batch, 1, "it has no price"));
  OK(quorate_batch_nack_at(batch, 2, 0));
  OK(quorate_batch_nack_at(batch, 3, -1));
  OK(quorate_batch_extend_at(batch, 4));
  IS(quorate_batch_extend_at(batch, 3), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_extend_at(batch, 6), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_batch_ack(batch)); /* the others */
  OK(quorate_batch_ack(batch));
  IS(quorate_batch_nack_at(batch, 4, 0), QUORATE_E_INVALID_ARGUMENT);
  quorate_batch_free(batch);
  IS(quorate_batch_ack(batch), QUORATE_E_CLOSED);
  IS(quorate_batch_extend_at(batch, 0), QUORATE_E_CLOSED);

  batch = take(consumer, 1, 2, 2);
  OK(quorate_batch_ack_wait(batch, WAIT));
  OK(quorate_batch_ack_wait(batch, WAIT));
  quorate_batch_free(batch);
  quorate_batch_free(take(consumer, 1, 3, 2)); /* no answer */
  batch = take(consumer, 1, 3, 3);
  OK(quorate_batch_ack_wait(batch, -1));
  quorate_batch_free(batch);
  CHECK(shows(client, "billing", "\"committed\":6,\"tail\":6,\"lag\":0"));
  CHECK(shows(client, "billing", "\"aside\":1"));
  CHECK(quorate_consumer_lag(consumer) == 0);
}

/* Waits in an event loop. */
static quorate_batch_t *polled(quorate_consumer_t *consumer, struct pollfd *waiter, uint64_t offset,
                               uint32_t attempt) {
  quorate_batch_t *batch;
  quorate_status_t status;
  do {
    CHECK(poll(waiter, 1, WAIT) == 1);
    status = quorate_consumer_next(consumer, 1, 0, &batch);
  } while (status == QUORATE_E_WOULD_BLOCK);
  OK(status);
  CHECK(quorate_batch_at(batch, 0)->offset == offset);
  CHECK(quorate_batch_at(batch, 0)->attempt == attempt);
  return batch;
}

static void waiting(quorate_client_t *client, quorate_consumer_t *consumer) {
  struct pollfd waiter;
  quorate_batch_t *batch;
  int tries = 0;
  IS(quorate_consumer_next(consumer, 1, 0, &batch), QUORATE_E_WOULD_BLOCK);
  IS(quorate_consumer_next(consumer, 1, 5, &batch), QUORATE_E_WAIT_TIMEOUT);
  waiter.fd = quorate_consumer_event_fd(consumer);
  waiter.events = POLLIN;
  CHECK(waiter.fd >= 0);
  do {
    CHECK(tries++ < 100); /* an event loop must come to rest */
    IS(quorate_consumer_next(consumer, 1, 0, &batch), QUORATE_E_WOULD_BLOCK);
  } while (poll(&waiter, 1, 0) != 0);
  publish(client, 2);
  batch = polled(consumer, &waiter, 6, 1);
  CHECK(poll(&waiter, 1, 0) == 1 && quorate_consumer_lag(consumer) == 1);
  OK(quorate_batch_nack_at(batch, 0, 30)); /* holds back the next record */
  quorate_batch_free(batch);
  batch = polled(consumer, &waiter, 6, 2);
  IS(quorate_consumer_seek(consumer, "earliest"), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "quorate_group_reset()") != NULL);

  /* the next member gets what has no answer, and it does not count as failed */
  OK(quorate_consumer_close(consumer, WAIT));
  IS(quorate_consumer_close(consumer, WAIT), QUORATE_E_CLOSED);
  IS(quorate_batch_ack(batch), QUORATE_E_CLOSED);
  CHECK(same(quorate_batch_at(batch, 0)->payload, 8, "an order"));
  quorate_batch_free(batch);
  consumer = join(client, "billing", "group.commit", "on_ack");
  batch = take(consumer, 1, 6, 2);
  OK(quorate_batch_ack(batch));
  quorate_batch_free(batch);
  OK(quorate_consumer_close(consumer, WAIT)); /* stores the answer */
  CHECK(shows(client, "billing", "\"committed\":7,"));
}

static void commits(quorate_client_t *client) {
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *consumer = join(client, "ledger", "group.commit", "manual");
  quorate_batch_t *batch = take(consumer, 1, 0, 1);
  OK(quorate_batch_ack(batch));
  quorate_batch_free(batch);
  CHECK(shows(client, "ledger", "\"committed\":0,"));
  OK(quorate_consumer_commit(consumer, WAIT));
  CHECK(shows(client, "ledger", "\"committed\":1,"));
  OK(quorate_consumer_commit(consumer, 0)); /* there is nothing to store */
  OK(quorate_consumer_close(consumer, WAIT));

  consumer = join(client, "ledger", "group.commit", "on_next");
  quorate_batch_free(take(consumer, 1, 1, 1));
  quorate_batch_free(take(consumer, 1, 2, 1));
  quorate_batch_free(take(consumer, 1, 3, 1)); /* acknowledges the record before */
  OK(quorate_consumer_commit(consumer, WAIT));
  CHECK(shows(client, "ledger", "\"committed\":3,"));
  OK(quorate_consumer_close(consumer, WAIT));

  /* the option of the client */
  OK(quorate_config_load(config, NULL));
  OK(quorate_config_set(config, "group.commit", "on_next"));
  OK(quorate_connect(config, WAIT, &client));
  OK(quorate_group_join(client, "ledger", ORDERS, 1, NULL, &consumer));
  quorate_batch_free(take(consumer, 1, 3, 1));
  batch = take(consumer, 1, 4, 1);
  OK(quorate_consumer_commit(consumer, WAIT));
  CHECK(shows(client, "ledger", "\"committed\":4,"));
  OK(quorate_close(client, WAIT, NULL));
  IS(quorate_batch_ack(batch), QUORATE_E_CLOSED);
  IS(quorate_batch_ack_wait(batch, WAIT), QUORATE_E_CLOSED);
  OK(quorate_consumer_close(consumer, WAIT));
  quorate_batch_free(batch); /* the last handle of the client */
  quorate_config_free(config);
}

static void newer_member(quorate_client_t *client) {
  quorate_consumer_t *older = join(client, "named", "group.member", "till-7"), *newer;
  quorate_batch_t *batch = take(older, 1, 0, 1), *other = take(older, 1, 1, 1), *none;
  newer = join(client, "named", "group.member", "till-7");
  while (quorate_consumer_next(older, 1, WAIT, &none) == QUORATE_OK) {
    quorate_batch_free(none);
  }
  IS(quorate_consumer_next(older, 1, WAIT, &none), QUORATE_E_STALE_GENERATION);
  IS(quorate_batch_ack_at(batch, 0), QUORATE_E_STALE_GENERATION);
  CHECK(strstr(quorate_last_error(), "orders/0@0") != NULL);
  IS(quorate_batch_ack(other), QUORATE_E_STALE_GENERATION);
  quorate_batch_free(other);
  quorate_batch_free(batch);
  quorate_batch_free(take(newer, 1, 0, 1));
  OK(quorate_consumer_close(older, WAIT));
  OK(quorate_consumer_close(newer, WAIT));
}

static void *worker(void *argument) {
  quorate_consumer_t *consumer = argument;
  quorate_batch_t *batch;
  quorate_status_t status;
  while ((status = quorate_consumer_next(consumer, 100, -1, &batch)) == QUORATE_OK) {
    OK(quorate_batch_ack(batch));
    quorate_batch_free(batch);
  }
  IS(status, QUORATE_E_CLOSED);
  return NULL;
}

/* Other threads can commit while one waits for records, and closing ends its call. */
static void threads(quorate_client_t *client) {
  quorate_consumer_t *consumer = join(client, "threads", "group.commit", "on_ack");
  pthread_t thread;
  CHECK(pthread_create(&thread, NULL, worker, consumer) == 0);
  while (!shows(client, "threads", "\"lag\":0,")) {
    OK(quorate_consumer_commit(consumer, WAIT));
    poll(NULL, 0, 1);
  }
  OK(quorate_consumer_commit(consumer, WAIT));
  OK(quorate_consumer_close(consumer, WAIT));
  pthread_join(thread, NULL);
}

struct held {
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
};

static void on_reports(const quorate_delivery_t *reports, size_t n, void *ctx) {
  struct held *held = ctx;
  (void)reports;
  (void)n;
  IS(quorate_batch_ack_wait(held->batch, -1), QUORATE_E_WOULD_BLOCK);
  OK(quorate_batch_ack_at(held->batch, 0)); /* the refused call has changed nothing */
  IS(quorate_consumer_commit(held->consumer, -1), QUORATE_E_WOULD_BLOCK);
  OK(quorate_consumer_close(held->consumer, -1)); /* does not wait */
}

static void callback(quorate_client_t *client) {
  quorate_message_t message = text("an order");
  quorate_producer_t *producer;
  struct held held;
  held.consumer = join(client, "callback", "group.commit", "on_ack");
  held.batch = take(held.consumer, 1, 0, 1);
  OK(quorate_producer_open(client, "orders", NULL, &producer));
  OK(quorate_producer_set_callback(producer, on_reports, &held));
  OK(quorate_producer_send(producer, &message, &held, -1));
  OK(quorate_producer_flush(producer, WAIT));
  OK(quorate_producer_close(producer, WAIT, NULL));
  IS(quorate_consumer_close(held.consumer, 0), QUORATE_E_CLOSED);
  quorate_batch_free(held.batch);
  held.consumer = join(client, "callback", "group.commit", "on_ack");
  quorate_batch_free(take(held.consumer, 1, 1, 1));
  OK(quorate_consumer_close(held.consumer, WAIT));
}

static void administration(quorate_client_t *client) {
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
  uint64_t records;
  char *json;
  int again;
  OK(quorate_group_list(client, WAIT, &json));
  CHECK(strstr(json, "{\"groups\":[{\"name\":\"billing\",\"state\":\"empty\"") == json);
  quorate_string_free(json);
  IS(quorate_group_list(client, 0, &json), QUORATE_E_WOULD_BLOCK);
  OK(quorate_group_reset(client, "billing", "orders", "offset:2", 1, WAIT, &json));
  CHECK(strstr(json, "{\"name\":\"billing\",\"changed\":false,") == json);
  CHECK(strstr(json, "\"from\":7,\"to\":2,\"counts\":{\"repeated\":5,") != NULL);
  quorate_string_free(json);
  OK(quorate_group_replay(client, "billing", "orders", 0, "offset:3", 1, WAIT, &json));
  CHECK(strstr(json, "\"repeated\":4,") != NULL);
  quorate_string_free(json);
  IS(quorate_group_reset_partition(client, "billing", "orders", 9, "latest", 0, WAIT, NULL),
     QUORATE_E_UNKNOWN_PARTITION);
  CHECK(shows(client, "billing", "\"committed\":7,"));
  OK(quorate_group_reset(client, "billing", NULL, "offset:2", 0, WAIT, NULL));
  CHECK(shows(client, "billing", "\"committed\":2,"));
  IS(quorate_group_reset(client, "billing", NULL, "there", 0, WAIT, &json),
     QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_reset(client, "billing", "none", "earliest", 0, WAIT, &json),
     QUORATE_E_UNKNOWN_TOPIC);
  CHECK(json == NULL);

  consumer = join(client, "billing", "group.commit", "on_ack");
  batch = take(consumer, 1, 2, 1);
  quorate_batch_reject_at(batch, 0, "not an order");
  quorate_batch_free(batch);
  OK(quorate_consumer_commit(consumer, WAIT));
  settings(client);
  OK(quorate_group_aside(client, "billing", NULL, WAIT, &json));
  CHECK(strstr(json, "{\"topic\":\"orders\",\"partition\":0,\"offset\":2,") != NULL);
  CHECK(strstr(json, "\"reason\":\"not an order\"") != NULL);
  quorate_string_free(json);
  OK(quorate_group_aside_page(client, "billing", NULL, "orders/0@2", 1, WAIT, &json));
  CHECK(strstr(json, "\"records\":[]") != NULL);
  quorate_string_free(json);
  IS(quorate_group_drop(client, "billing", "orders/0@2,orders/0@1", WAIT, &records),
     QUORATE_E_PRECONDITION_FAILED);
  IS(quorate_group_redrive_dead_letters(client, "billing", 1, WAIT, &records),
     QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_group_redrive(client, "billing", "orders", 1, WAIT, &records));
  CHECK(records == 1);
  OK(quorate_group_redrive(client, "billing", NULL, 0, WAIT, NULL));
  /* Later records may come before the broker asks the member for the partition. */
  do {
    OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
    again = quorate_batch_at(batch, 0)->offset == 2;
    OK(quorate_batch_ack(batch));
    quorate_batch_free(batch);
  } while (!again);
  IS(quorate_group_redrive(client, "billing", "none", 0, WAIT, &records),
     QUORATE_E_UNKNOWN_TOPIC);
  CHECK(records == 0);
  OK(quorate_group_delete(client, "billing", WAIT));
  IS(quorate_group_delete(client, "billing", WAIT), QUORATE_E_UNKNOWN_GROUP);
  IS(quorate_group_describe(client, "billing", WAIT, &json), QUORATE_E_UNKNOWN_GROUP);
  while (quorate_consumer_next(consumer, 1, WAIT, &batch) == QUORATE_OK) {
    quorate_batch_free(batch);
  }
  IS(quorate_consumer_next(consumer, 1, WAIT, &batch), QUORATE_E_UNKNOWN_GROUP);
  OK(quorate_consumer_close(consumer, WAIT));
}

static void misuse(quorate_client_t *client) {
  const char *const holes[] = {"orders", NULL};
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
  IS(quorate_group_join(client, "g", ORDERS, 0, NULL, &consumer), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_join(client, "g", ORDERS, SIZE_MAX, NULL, &consumer),
     QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_join(client, "g", NULL, 1, NULL, &consumer), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_join(client, "g", holes, 2, NULL, &consumer), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "topics[1] is NULL") != NULL);
  IS(quorate_group_join(client, NULL, ORDERS, 1, NULL, &consumer), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_group_join(client, "g", ORDERS, 1, NULL, NULL), QUORATE_E_INVALID_ARGUMENT);
  CHECK(consumer == NULL);
  OK(quorate_config_set(config, "group.retry_backoff_ms", "2"));
  IS(quorate_group_join(client, "billing", ORDERS, 1, config, &consumer),
     QUORATE_E_ALREADY_EXISTS);

  /* records of a subscription or a page need no answer */
  OK(quorate_config_set(config, "subscribe.from", "earliest"));
  OK(quorate_subscribe(client, "orders", config, &consumer));
  IS(quorate_consumer_commit(consumer, WAIT), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  IS(quorate_batch_ack(batch), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "not of a consumer group") != NULL);
  IS(quorate_batch_ack_wait(batch, WAIT), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_nack_at(batch, 0, -1), QUORATE_E_INVALID_ARGUMENT);
  quorate_batch_free(batch);
  OK(quorate_consumer_close(consumer, WAIT));
  OK(quorate_read(client, "orders", NULL, WAIT, &batch, NULL));
  IS(quorate_batch_reject_at(batch, 0, "why"), QUORATE_E_INVALID_ARGUMENT);
  quorate_batch_free(batch);
  quorate_config_free(config);
}

int main(void) {
  quorate_client_t *client = connected();
  quorate_consumer_t *consumer;
  consumer = join_for_batches(client, "billing", "group.commit", "on_ack");
  publish(client, 6);
  answers(client, consumer);
  waiting(client, consumer);
  commits(client);
  newer_member(client);
  threads(client);
  callback(client);
  misuse(client);
  administration(client);
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
