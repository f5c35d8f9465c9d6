/* Dead letters with their reasons, delayed jobs, notices about partitions, and tables. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <pthread.h>
#include <time.h>

#include "check.h"

static quorate_client_t *client;

/* `options` are pairs of a key and a value, and end with NULL. */
static quorate_config_t *configured(const char *const *options) {
  quorate_config_t *config = quorate_config_new();
  for (; *options != NULL; options += 2) OK(quorate_config_set(config, options[0], options[1]));
  return config;
}

static void create(const char *topic, const char *key, const char *value) {
  const char *const options[] = {key, value, NULL};
  quorate_config_t *config = configured(options);
  OK(quorate_topic_create(client, topic, config, WAIT));
  quorate_config_free(config);
}

/* The group has the name of its topic. */
static quorate_consumer_t *join(const char *topic, const char *const *options) {
  quorate_config_t *config = configured(options);
  quorate_consumer_t *member;
  OK(quorate_group_join(client, topic, &topic, 1, config, &member));
  quorate_config_free(config);
  return member;
}

static void publish(const char *topic, const char *key, const char *value) {
  quorate_message_t message = text(value);
  message.key = key;
  message.key_len = strlen(key);
  OK(quorate_publish(client, topic, &message, WAIT, NULL));
}

static quorate_batch_t *take(quorate_consumer_t *consumer, const char *value) {
  quorate_batch_t *batch;
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  CHECK(quorate_batch_notice(batch) == NULL);
  CHECK(same(quorate_batch_at(batch, 0)->payload, quorate_batch_at(batch, 0)->payload_len, value));
  return batch;
}

static int has_header(const quorate_batch_t *batch, const char *name, const char *value) {
  const quorate_record_t *record = quorate_batch_at(batch, 0);
  size_t i;
  for (i = 0; i < record->headers_len; i++) {
    const quorate_header_t *header = &record->headers[i];
    if (strcmp(header->name, name) == 0) return same(header->value, header->value_len, value);
  }
  return 0;
}

/* Each of these runs in a thread that has never called the library before. */
static void *reject(void *batch) {
  OK(quorate_batch_reject_at(batch, 0, "no price"));
  quorate_batch_free(batch);
  return NULL;
}

static void *fail(void *batch) {
  IS(quorate_batch_nack_because_at(batch, 0, NULL, -1), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_batch_nack_because_at(batch, 0, "why", -2), QUORATE_E_INVALID_ARGUMENT);
  CHECK(quorate_batch_is_owned_at(batch, 0) && !quorate_batch_is_owned_at(batch, 1));
  OK(quorate_batch_nack_because_at(batch, 0, "no \xff database", -1));
  CHECK(!quorate_batch_is_owned_at(batch, 0));
  quorate_batch_free(batch);
  return NULL;
}

static void *drop(void *batch) {
  quorate_batch_free(batch);
  return NULL;
}

static void dead_letters(const char *topic, const char *order) {
  const char *const options[] = {
      "group.order", order, "group.dead_letter", "failed", "group.retry_attempts_max", "1", NULL};
  void *(*const answers[])(void *) = {reject, fail, drop};
  const char *const reasons[] = {"no price", "no \xef\xbf\xbd database",
                                 "the program dropped it without an answer"};
  quorate_consumer_t *member = join(topic, options), *failed;
  int i;
  OK(quorate_subscribe(client, "failed", NULL, &failed));
  for (i = 0; i < 3; i++) {
    quorate_batch_t *letter;
    pthread_t thread;
    publish(topic, "k", "job");
    CHECK(pthread_create(&thread, NULL, answers[i], take(member, "job")) == 0);
    CHECK(pthread_join(thread, NULL) == 0);
    letter = take(failed, "job");
    CHECK(has_header(letter, "quorate-why", reasons[i]));
    CHECK(has_header(letter, "quorate-attempts", "1"));
    quorate_batch_free(letter);
  }
  OK(quorate_consumer_close(failed, 0));
  OK(quorate_consumer_close(member, WAIT));
}

static void delayed(void) {
  const char *const options[] = {"group.order", "none", NULL};
  quorate_message_t message = text("tomorrow");
  quorate_consumer_t *member = join("delayed", options);
  quorate_batch_t *batch;
  message.deliver_at_us = ((int64_t)time(NULL) + 86400) * 1000000;
  OK(quorate_publish(client, "delayed", &message, WAIT, NULL));
  message = text("due");
  message.deliver_at_us = 5;
  OK(quorate_publish(client, "delayed", &message, WAIT, NULL));
  batch = take(member, "due");
  CHECK(has_header(batch, "quorate-deliver-at", "5"));
  OK(quorate_batch_ack_wait_at(batch, 0, WAIT));
  IS(quorate_batch_ack_wait_at(batch, 0, WAIT), QUORATE_E_INVALID_ARGUMENT);
  quorate_batch_free(batch);
  OK(quorate_consumer_close(member, WAIT));
}

static void independent(void) {
  const char *const options[] = {"group.commit", "on_next", "group.retry_backoff_ms", "1", NULL};
  quorate_consumer_t *member = join("independent", options);
  quorate_batch_t *batch, *other;
  publish("independent", "k", "first");
  publish("independent", "k", "second");
  OK(quorate_consumer_next_independent(member, WAIT, &batch));
  IS(quorate_consumer_next_independent(member, 200, &other), QUORATE_E_WAIT_TIMEOUT);
  quorate_batch_free(batch);
  OK(quorate_consumer_next_independent(member, WAIT, &batch));
  CHECK(quorate_batch_at(batch, 0)->offset == 0 && quorate_batch_at(batch, 0)->attempt == 2);
  quorate_batch_free(batch);
  OK(quorate_consumer_close(member, WAIT));
}

static void advanced(void) {
  const char *const options[] = {NULL};
  const char *const values[] = {"first", "second", "third"};
  const quorate_record_t *record;
  quorate_consumer_t *member;
  quorate_batch_t *batch;
  const char *topic;
  uint8_t id[16];
  size_t i;
  for (i = 0; i < 3; i++) publish("advanced", "k", values[i]);
  member = join("advanced", options);
  batch = take(member, "first");
  topic = quorate_batch_at(batch, 0)->topic;
  CHECK(quorate_batch_advance(batch) == NULL && quorate_batch_advance(NULL) == NULL);
  OK(quorate_batch_requeue_at(batch, 0));
  for (i = 1; i <= 3; i++) {
    while ((record = quorate_batch_advance(batch)) == NULL) poll(NULL, 0, 1);
    CHECK(same(record->payload, record->payload_len, values[i - 1]));
    CHECK(record->attempt == 1 && record->topic == topic && record == quorate_batch_at(batch, i));
    CHECK(quorate_batch_len(batch) == i + 1 && quorate_batch_at(batch, i - 1) == NULL);
    IS(quorate_batch_ack_at(batch, i - 1), QUORATE_E_INVALID_ARGUMENT);
    IS(quorate_batch_ack_at(batch, i + 1), QUORATE_E_INVALID_ARGUMENT);
    OK(quorate_batch_topic_id_at(batch, i, id));
    OK(quorate_batch_ack_at(batch, i));
  }
  OK(quorate_consumer_close(member, WAIT));
  CHECK(quorate_batch_advance(batch) == NULL);
  quorate_batch_free(batch);
}

static void polled(void) {
  const char *const options[] = {"group.order", "none", NULL};
  quorate_consumer_t *member;
  quorate_batch_t *batch;
  int i;
  for (i = 0; i < 11; i++) publish("polled", "k", "job");
  member = join("polled", options);
  IS(quorate_consumer_fetch(member, 0, WAIT, &batch), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_consumer_fetch(member, 10, WAIT, &batch));
  CHECK(quorate_batch_len(batch) == 10);
  OK(quorate_batch_ack(batch));
  quorate_batch_free(batch);
  while (quorate_consumer_next(member, 10, 0, &batch) == QUORATE_E_WOULD_BLOCK) poll(NULL, 0, 1);
  OK(quorate_batch_ack_wait(batch, WAIT));
  quorate_batch_free(batch);
  /* The member gets a job ready for the next poll without being asked. */
  poll(NULL, 0, 600);
  publish("polled", "k", "job");
  while (quorate_consumer_lag(member) == 0) poll(NULL, 0, 1);
  OK(quorate_consumer_fetch(member, 10, WAIT, &batch));
  OK(quorate_batch_ack(batch));
  quorate_batch_free(batch);
  IS(quorate_consumer_fetch(member, 10, WAIT, &batch), QUORATE_END);
  OK(quorate_consumer_close(member, WAIT));
}

static quorate_batch_t *notice(quorate_consumer_t *member, uint32_t change) {
  quorate_batch_t *batch;
  OK(quorate_consumer_next(member, 10, WAIT, &batch));
  CHECK(quorate_batch_len(batch) == 0 && quorate_batch_notice(batch) != NULL);
  CHECK(quorate_batch_notice(batch)->change == change);
  CHECK(strcmp(quorate_batch_notice(batch)->topic, "shared") == 0);
  OK(quorate_batch_ack(batch));
  return batch;
}

static void notices(void) {
  const char *const unnamed[] = {"group.session_timeout_ms", "1h", NULL};
  const char *const named[] = {"group.session_timeout_ms", "1h", "group.member", "second", NULL};
  quorate_consumer_t *first, *second;
  quorate_batch_t *batch, *other;
  uint32_t moved;
  char *json;
  create("shared", "topic.partitions", "2");
  first = join("shared", unnamed);
  OK(quorate_consumer_enable_notices(first));
  OK(quorate_consumer_enable_notices(first));
  batch = notice(first, QUORATE_PARTITION_ASSIGNED);
  IS(quorate_consumer_next(first, 1, 200, &other), QUORATE_E_WAIT_TIMEOUT);
  quorate_batch_free(batch);
  quorate_batch_free(notice(first, QUORATE_PARTITION_ASSIGNED));
  OK(quorate_consumer_assignment(first, &json));
  CHECK(strstr(json, "\"order\":\"partition\"") && strstr(json, "\"partition\":1"));
  quorate_string_free(json);

  second = join("shared", named);
  OK(quorate_consumer_enable_notices(second));
  batch = notice(first, QUORATE_PARTITION_REVOKED);
  moved = quorate_batch_notice(batch)->partition;
  IS(quorate_consumer_next(second, 1, 200, &other), QUORATE_E_WAIT_TIMEOUT);
  OK(quorate_consumer_commit(first, WAIT));
  quorate_batch_free(batch);
  batch = notice(second, QUORATE_PARTITION_ASSIGNED);
  CHECK(quorate_batch_notice(batch)->partition == moved);
  quorate_batch_free(batch);

  /* After a close, the partition would stay with its name for an hour. */
  OK(quorate_consumer_leave(second, WAIT));
  IS(quorate_consumer_leave(second, WAIT), QUORATE_E_CLOSED);
  IS(quorate_consumer_close_checked(second, 1, WAIT), QUORATE_E_CLOSED);
  quorate_batch_free(notice(first, QUORATE_PARTITION_ASSIGNED));
  OK(quorate_consumer_close(first, WAIT));

  OK(quorate_subscribe(client, "shared", NULL, &first));
  IS(quorate_consumer_enable_notices(first), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_consumer_assignment(first, &json), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_consumer_next_independent(first, 0, &batch), QUORATE_E_INVALID_ARGUMENT);
  OK(quorate_consumer_close(first, 0));
}

static void table(void) {
  quorate_table_t *prices;
  quorate_batch_t *batch;
  struct pollfd event = {0, POLLIN, 0};
  IS(quorate_table_open(client, "failed", WAIT, &prices), QUORATE_E_INVALID_ARGUMENT);
  create("prices", "topic.storage", "compacted");
  publish("prices", "pears", "1");
  publish("prices", "pears", "2");
  OK(quorate_table_open(client, "prices", WAIT, &prices));
  OK(quorate_table_get(prices, "pears", 5, &batch));
  CHECK(quorate_batch_len(batch) == 1 && quorate_batch_at(batch, 0)->offset == 1);
  quorate_batch_free(batch);
  OK(quorate_table_changed(prices, WAIT));
  IS(quorate_table_changed(prices, 0), QUORATE_E_WOULD_BLOCK);
  event.fd = quorate_table_event_fd(prices);
  CHECK(poll(&event, 1, 0) == 0);
  publish("prices", "apples", "3");
  CHECK(poll(&event, 1, WAIT) == 1);
  OK(quorate_table_changed(prices, 0));
  OK(quorate_table_records(prices, &batch));
  CHECK(quorate_table_len(prices) == 2 && same(quorate_batch_at(batch, 0)->key, 6, "apples"));
  quorate_batch_free(batch);
  OK(quorate_table_close(prices));
  IS(quorate_table_get(prices, "pears", 5, &batch), QUORATE_E_CLOSED);
}

int main(void) {
  client = connected();
  create("failed", "topic.partitions", "1");
  dead_letters("queue", "none");
  dead_letters("ordered", "partition");
  delayed();
  independent();
  advanced();
  polled();
  table();
  notices();
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
