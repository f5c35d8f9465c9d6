/* Patterns, one order, messages that expire, deleted records, and positions within a batch. */
#include "check.h"

/* The messages of a program that was compiled with the header of version 0.1.0. */
typedef struct first_message_t {
  size_t struct_size;
  const void *payload;
  size_t payload_len;
  const void *key;
  size_t key_len;
  const uint8_t *id;
  const quorate_header_t *headers;
  int64_t timestamp_us;
  uint32_t headers_len, partition, flags, reserved;
} first_message_t;

static void publish(quorate_client_t *client, const char *topic, const char *payload) {
  quorate_message_t message = text(payload);
  OK(quorate_publish(client, topic, &message, WAIT, NULL));
}

static quorate_consumer_t *subscribed(quorate_client_t *client, const char *topic, const char *key,
                                      const char *value) {
  quorate_config_t *config = quorate_config_new();
  quorate_consumer_t *consumer;
  OK(quorate_config_set(config, key, value));
  OK(quorate_subscribe(client, topic, config, &consumer));
  quorate_config_free(config);
  return consumer;
}

static void expect(quorate_consumer_t *consumer, const char *payload, uint32_t flags) {
  quorate_batch_t *batch;
  const quorate_record_t *record;
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  record = quorate_batch_at(batch, 0);
  CHECK(same(record->payload, record->payload_len, payload) && record->flags == flags);
  quorate_batch_free(batch);
}

static void pattern(quorate_client_t *client) {
  quorate_config_t *crowd = quorate_config_new();
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
  OK(quorate_topic_create(client, "audit", NULL, WAIT));
  consumer = subscribed(client, "audit,p.*", "subscribe.ordered_within_ms", "50");
  publish(client, "other", "unwanted");
  publish(client, "p.first", "of a new topic");
  expect(consumer, "of a new topic", 0);

  /* While too many partitions match, no topic joins: its record comes late. */
  OK(quorate_config_set(crowd, "topic.partitions", "1024"));
  OK(quorate_config_set(crowd, "topic.storage", "memory"));
  OK(quorate_config_set(crowd, "topic.retention_bytes", "1024"));
  OK(quorate_topic_create(client, "p.crowd", crowd, WAIT));
  IS(quorate_consumer_next(consumer, 1, WAIT, &batch), QUORATE_E_INVALID_ARGUMENT);
  CHECK(strstr(quorate_last_error(), "at most 1024") != NULL);
  publish(client, "p.second", "earlier");
  publish(client, "audit", "later");
  expect(consumer, "later", 0);
  OK(quorate_topic_delete(client, "p.crowd", WAIT));
  expect(consumer, "earlier", QUORATE_RECORD_LATE);
  OK(quorate_consumer_close(consumer, 0));
  quorate_config_free(crowd);
}

static void expiry(quorate_client_t *client) {
  static const quorate_header_t origin = {"origin", "till-7", 6};
  quorate_message_t old = text("old"), fresh = text("fresh");
  quorate_producer_t *producer;
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
  const quorate_record_t *record;
  old.expires_at_us = 1700000000000000;
  fresh.expires_at_us = 7258118400000000;
  fresh.headers = &origin;
  fresh.headers_len = 1;
  OK(quorate_publish(client, "offers", &old, WAIT, NULL));
  OK(quorate_producer_open(client, "offers", NULL, &producer));
  OK(quorate_producer_send(producer, &old, NULL, -1));
  OK(quorate_producer_send(producer, &fresh, NULL, -1));
  OK(quorate_producer_close(producer, WAIT, NULL));
  consumer = subscribed(client, "offers", "subscribe.from", "earliest");
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  record = quorate_batch_at(batch, 0);
  CHECK(record->offset == 2 && record->headers_len == 2);
  CHECK(strcmp(record->headers[1].name, "quorate-expires") == 0);
  CHECK(same(record->headers[1].value, record->headers[1].value_len, "7258118400000000"));
  quorate_batch_free(batch);
  OK(quorate_consumer_close(consumer, 0));
}

static void publisher_and_durations(quorate_client_t *client) {
  static const quorate_header_t forged = {"publisher", "client/lathe", 12};
  quorate_config_t *config = quorate_config_new();
  quorate_message_t reading = text("7");
  quorate_consumer_t *consumer;
  quorate_batch_t *batch;
  const quorate_record_t *record;
  const quorate_origin_t *origin;
  OK(quorate_config_set(config, "topic.store_publisher", "true"));
  OK(quorate_topic_create(client, "readings", config, WAIT));
  quorate_config_free(config);

  reading.headers = &forged;
  reading.headers_len = 1;
  reading.timestamp_us = 1700000000000000;
  reading.ttl_us = 3600000000;
  OK(quorate_publish(client, "readings", &reading, WAIT, NULL));
  reading.expires_at_us = 7258118400000000;
  IS(quorate_publish(client, "readings", &reading, WAIT, NULL), QUORATE_E_INVALID_ARGUMENT);

  consumer = subscribed(client, "readings", "subscribe.from", "earliest");
  OK(quorate_consumer_next(consumer, 1, WAIT, &batch));
  record = quorate_batch_at(batch, 0);
  origin = quorate_batch_origin_at(batch, 0);
  CHECK(origin->publisher != NULL && strncmp(origin->publisher, "admin/", 6) == 0);
  CHECK(origin->producer_timestamp_us == 1700000000000000);
  CHECK(quorate_batch_origin_at(batch, 1) == NULL);
  CHECK(strcmp(record->headers[1].name, "quorate-expires") == 0);
  CHECK(record->headers[1].value_len == 16);
  quorate_batch_free(batch);
  OK(quorate_consumer_close(consumer, 0));
}

/* Publishes "a" to "d" in one batch. */
static void first_version(quorate_client_t *client) {
  first_message_t *messages = calloc(4, sizeof *messages);
  quorate_producer_t *producer;
  size_t accepted, at;
  CHECK(messages != NULL);
  for (at = 0; at < 4; at++) {
    messages[at].struct_size = sizeof *messages;
    messages[at].payload = &"abcd"[at];
    messages[at].payload_len = 1;
  }
  OK(quorate_producer_open(client, "letters", NULL, &producer));
  OK(quorate_producer_send_batch(producer, (void *)messages, 4, NULL, &accepted, -1));
  OK(quorate_producer_close(producer, WAIT, NULL));
  CHECK(accepted == 4);
  free(messages);
}

static void position_in_a_batch(quorate_client_t *client) {
  quorate_consumer_t *consumer = subscribed(client, "letters", "subscribe.from", "earliest");
  quorate_batch_t *batch;
  char *before, *after;
  OK(quorate_consumer_position(consumer, &before));
  OK(quorate_consumer_next(consumer, 4, WAIT, &batch));
  OK(quorate_consumer_close(consumer, 0));
  IS(quorate_position_advance(before, batch, 4, &after), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_position_advance("0:1", batch, 0, &after), QUORATE_E_INVALID_ARGUMENT);
  IS(quorate_position_advance(NULL, batch, 0, &after), QUORATE_E_INVALID_ARGUMENT);
  CHECK(after == NULL);
  OK(quorate_position_advance(before, batch, 0, &after));
  quorate_batch_free(batch);
  consumer = subscribed(client, "letters", "subscribe.position", after);
  expect(consumer, "b", 0);
  OK(quorate_consumer_close(consumer, 0));
  quorate_string_free(before);
  quorate_string_free(after);
}

static void expect_first(quorate_client_t *client, const char *payload) {
  quorate_consumer_t *consumer = subscribed(client, "letters", "subscribe.from", "earliest");
  expect(consumer, payload, 0);
  OK(quorate_consumer_close(consumer, 0));
}

static void deletion(quorate_client_t *client) {
  char *json;
  OK(quorate_topic_delete_records(client, "letters", "offset:3", -1, 1, WAIT, &json));
  CHECK(strstr(json, "\"changed\":false") != NULL && strstr(json, "\"from\":0,\"to\":3") != NULL);
  quorate_string_free(json);
  expect_first(client, "a");
  OK(quorate_topic_delete_records(client, "letters", "offset:3", 0, 0, WAIT, NULL));
  expect_first(client, "d");
  IS(quorate_topic_delete_records(client, "letters", "noon", -1, 0, WAIT, &json),
     QUORATE_E_INVALID_ARGUMENT);
  CHECK(json == NULL);
}

int main(void) {
  quorate_client_t *client = connected();
  expiry(client);
  publisher_and_durations(client);
  first_version(client);
  position_in_a_batch(client);
  deletion(client);
  pattern(client);
  OK(quorate_close(client, WAIT, NULL));
  return 0;
}
